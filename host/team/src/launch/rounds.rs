//! Waits for a Safe or a wallet to execute the steps that it was given.

use std::time::Duration;

use eigenshift_env::Env;

use crate::{Step, TeamError};

/// The interval grows by this much after each look, because a look takes dozens of requests, and a Safe may take days.
const INTERVAL_STEP: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// A look spans several blocks, so it can fail merely because the steps were mined meanwhile.
const MAX_FAILURES: u32 = 3;

/// Returns when `look` finds none of these steps missing. To hand over the rest any earlier would duplicate what is already in a queue.
pub(super) async fn wait<F>(env: &Env, handed_over: &[Step], mut look: impl FnMut() -> F) -> Result<(), TeamError>
where
    F: Future<Output = Result<Vec<Step>, TeamError>>,
{
    let was_handed_over =
        |step: &Step| handed_over.iter().any(|other| other.chain_id == step.chain_id && other.what == step.what);
    let mut interval = Duration::ZERO;
    let mut failures = 0;
    loop {
        interval = MAX_INTERVAL.min(interval + INTERVAL_STEP);
        env.clock.sleep(interval).await;
        match look().await {
            Ok(missing) if !missing.iter().any(was_handed_over) => return Ok(()),
            Ok(_) => failures = 0,
            Err(TeamError::Chain(error)) if error.is_transient() => {}
            Err(error) if failures + 1 == MAX_FAILURES => return Err(error),
            Err(_) => failures += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use eigenshift_chain::TransactionRequest;
    use eigenshift_env::Clock;
    use futures::FutureExt;
    use futures::future::{BoxFuture, ready};

    use super::*;

    struct NoDelay;

    impl Clock for NoDelay {
        fn unix_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            ready(()).boxed()
        }
    }

    fn steps(names: &str) -> Vec<Step> {
        let step = |name: char| Step { what: name.to_string(), chain_id: 1, request: TransactionRequest::default() };
        names.chars().map(step).collect()
    }

    /// Each look finds the named steps missing, or fails. Returns whether the wait succeeds, and how many looks it leaves.
    async fn outcome(looks: &[Option<&'static str>]) -> (bool, usize) {
        let env = Env { clock: Arc::new(NoDelay), ..Env::real() };
        let mut looks = looks.iter().copied();
        let look = || ready(looks.next().unwrap().map(steps).ok_or(TeamError::Outdated));
        let is_done = wait(&env, &steps("ab"), look).await.is_ok();
        (is_done, looks.count())
    }

    #[tokio::test]
    async fn a_round_ends_when_all_its_steps_are_mined_and_only_a_lasting_error_stops_it() {
        assert_eq!(outcome(&[Some("abc"), Some("bc"), Some("c"), Some("")]).await, (true, 1));
        assert_eq!(outcome(&[None, None, Some("a"), None, None, Some("")]).await, (true, 0));
        assert_eq!(outcome(&[None, None, None, Some("")]).await, (false, 1));
    }
}
