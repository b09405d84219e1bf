//! Runs proposed plugin bundles alongside the active one, and compares what they would sign.
//!
//! A proposed bundle that runs this way is called a shadow. It gets one task at a time, after the operator has signed its real response,
//! and uses only idle CPU time. Its writes go to a disposable copy of the AVS's key-value store. The node never signs or sends what a
//! shadow returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::versions::ShadowLogic;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::State;
use eigenshift_ledger::command::Shadow;
use eigenshift_types::logic::{CallError, Observation, Signable, Task};
use eigenshift_types::{B256, CollectTree, ResponseKey, SignedResponse, SigningDomain, TaskIndex, TaskSpec};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::Bundles;
use super::sources::are_readable;
use crate::context::AvsContext;
use crate::status::ShadowStatus;

/// Maximum number of tasks queued for comparison. Further tasks are skipped.
const MAX_QUEUED_SAMPLES: usize = 64;
const MAX_COMPARED: usize = 1024;

/// A task with the active bundle's responses.
struct Sample {
    task: Task,
    seen: Vec<Observation>,
    domain: SigningDomain,
    bundle: B256,
    responses: BTreeSet<(ResponseKey, B256)>,
}

struct RunningShadow {
    /// Number of bundle activations before this bundle was proposed. A bundle that is proposed again gets a new shadow run.
    sequence: u64,
    logic: Arc<dyn ShadowLogic>,
    status: ShadowStatus,
}

/// The result of all comparisons of one bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShadowVerdict {
    Passed,
    /// States how many responses differed, and describes the first difference.
    Failed(String),
}

/// The bundles that run as shadows on this node.
pub(crate) struct Shadows {
    running: Mutex<BTreeMap<B256, RunningShadow>>,
    samples: mpsc::Sender<Sample>,
    /// Consumed by [`run`].
    queue: tokio::sync::Mutex<mpsc::Receiver<Sample>>,
}

impl Shadows {
    pub fn new() -> Self {
        let (samples, queue) = mpsc::channel(MAX_QUEUED_SAMPLES);
        Self { running: Mutex::default(), samples, queue: queue.into() }
    }

    pub fn start(&self, digest: B256, logic: Arc<dyn ShadowLogic>, terms: Shadow, state: &State) {
        let Shadow { tasks, differences } = terms;
        let status = ShadowStatus { tasks, differences, compared: 0, different: 0, example: None };
        self.running.lock().insert(digest, RunningShadow { sequence: state.activations, logic, status });
    }

    /// Stops the shadows that are no longer proposed.
    pub fn retain(&self, state: &State) {
        let is_proposed =
            |digest: &B256, sequence: u64| state.activations == sequence && state.proposals.contains_key(digest);
        self.running
            .lock()
            .retain(|digest, shadow| is_proposed(digest, shadow.sequence) && !super::is_revoked(state, *digest));
    }

    pub fn digests(&self) -> BTreeSet<B256> {
        self.running.lock().keys().copied().collect_tree()
    }

    pub fn progress(&self) -> BTreeMap<B256, ShadowStatus> {
        self.running.lock().iter().map(|(digest, shadow)| (*digest, shadow.status.clone())).collect_tree()
    }

    /// The verdicts on shadows that have finished.
    pub fn verdicts(&self) -> BTreeMap<B256, ShadowVerdict> {
        let running = self.running.lock();
        running.iter().filter_map(|(digest, shadow)| Some((*digest, verdict(&shadow.status)?))).collect_tree()
    }

    /// Queues a task for comparison, if any shadow run is still unfinished.
    pub fn offer(&self, ctx: &AvsContext, spec: &TaskSpec, signed: &[SignedResponse]) {
        if self.unfinished().is_empty() {
            return;
        }
        let responses = signed.iter().map(|signed| (signed.key.clone(), signed.digest)).collect_tree();
        let domain = ctx.signing_domain(spec);
        let bundle = spec.bundle_digest;
        let sample = Sample { task: ctx.task(spec), seen: ctx.observations(spec), domain, bundle, responses };
        if self.samples.try_send(sample).is_err() {
            ctx.counters().add(Counter::Shadow, "left-out");
        }
    }

    fn unfinished(&self) -> Vec<(B256, Arc<dyn ShadowLogic>)> {
        let running = self.running.lock();
        let unfinished = running.iter().filter(|(_, shadow)| verdict(&shadow.status).is_none());
        unfinished.map(|(digest, shadow)| (*digest, Arc::clone(&shadow.logic))).collect()
    }

    async fn until_stopped(&self, ctx: &AvsContext, digest: B256) {
        while self.digests().contains(&digest) {
            ctx.env.clock.sleep(ctx.timeouts.tick * 10).await;
        }
    }

    /// Counts a comparison. Returns whether the shadow run now has a verdict.
    fn record(&self, digest: B256, difference: Option<String>) -> bool {
        let mut running = self.running.lock();
        let Some(shadow) = running.get_mut(&digest) else { return false };
        let status = &mut shadow.status;
        status.compared += 1;
        if let Some(difference) = difference {
            status.different += 1;
            status.example.get_or_insert(difference);
        }
        verdict(status).is_some()
    }
}

fn verdict(status: &ShadowStatus) -> Option<ShadowVerdict> {
    let ShadowStatus { tasks, differences, compared, different, example } = status;
    if different > differences {
        let example = example.as_deref().unwrap_or_default();
        let why = format!("in the shadow run, its responses to {different} of {compared} tasks differ; {example}");
        return Some(ShadowVerdict::Failed(why));
    }
    (compared >= tasks).then_some(ShadowVerdict::Passed)
}

/// Describes the first difference between a shadow's responses and the real ones. Returns an error if this node could not run the shadow
/// properly, for example because it is busy. Such an error says nothing about the bundle.
fn difference(sample: &Sample, responses: Result<Vec<Signable>, CallError>) -> Result<Option<String>, CallError> {
    let index = sample.task.index;
    let responses: BTreeSet<(ResponseKey, B256)> = match responses {
        Ok(responses) => {
            let signed = |response: Signable| (response.key, sample.domain.signed_digest(response.digest));
            responses.into_iter().map(signed).collect()
        }
        Err(
            error @ (CallError::Busy
            | CallError::Deadline
            | CallError::Internal(_)
            | CallError::RetryAfter(_)
            | CallError::Unavailable(_)),
        ) => {
            return Err(error);
        }
        Err(error) => return Ok(Some(format!("it has no response to task {index}: {error}"))),
    };
    let first = responses.symmetric_difference(&sample.responses).next();
    Ok(first.map(|(key, _)| format!("the first difference is in task {index}, under key {key}")))
}

/// Runs a shadow on a sample. A plugin may turn a failed read into any result, so a difference counts only if its source chains were
/// readable before and after the call.
async fn compare(
    ctx: &AvsContext,
    digest: B256,
    logic: &dyn ShadowLogic,
    sample: &Sample,
) -> Result<Option<String>, CallError> {
    let time = sample.task.reference_time;
    let unreadable = || CallError::Unavailable("a source chain has halted, or its endpoint is down".to_owned());
    if !are_readable(ctx, digest, time).await {
        return Err(unreadable());
    }
    let difference = difference(sample, logic.answers_to_observed(&sample.task, &sample.seen).await)?;
    if difference.is_some() && !are_readable(ctx, digest, time).await {
        return Err(unreadable());
    }
    Ok(difference)
}

/// Runs the shadows on the queued tasks until the AVS stops.
pub(crate) async fn run(bundles: Arc<Bundles>) {
    let Bundles { ctx, shadows, .. } = &*bundles;
    let mut samples = shadows.queue.lock().await;
    // Each attempt at a question offers its sample again, and a long call may cost money.
    let compared = Cache::<(B256, TaskIndex), (), MAX_COMPARED>::default();
    while let Some(sample) = samples.recv().await {
        // Skip the sample if another bundle has been activated since: it holds only the old bundle's responses.
        if ctx.ledger.read(|state| state.bundle != sample.bundle) {
            continue;
        }
        for (digest, logic) in shadows.unfinished() {
            let is_slow = !ctx.extra_time(digest).is_zero();
            if is_slow && compared.lock().put((digest, sample.task.index), ()).is_some() {
                continue;
            }
            let result = tokio::select! {
                biased;
                result = compare(ctx, digest, logic.as_ref(), &sample) => result,
                () = shadows.until_stopped(ctx, digest), if is_slow => continue,
            };
            match result {
                Ok(difference) => {
                    let outcome = if difference.is_some() { "different" } else { "same" };
                    ctx.counters().add(Counter::Shadow, outcome);
                    if shadows.record(digest, difference) {
                        ctx.ledger.notify_watchers();
                    }
                }
                Err(error) => {
                    ctx.counters().add(Counter::Shadow, "not-compared");
                    tracing::debug!(bundle = %digest, "not compared: {error}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{BlockRef, Bytes, Service};

    use super::*;

    fn signable(name: &str, digest: u8) -> Signable {
        Signable {
            key: ResponseKey::new(name.as_bytes().to_vec()).unwrap(),
            payload: Bytes::new(),
            digest: B256::repeat_byte(digest),
            extension: Bytes::new(),
        }
    }

    fn sample(responses: &[Signable]) -> Sample {
        let task = Task {
            index: 7,
            request: Bytes::new(),
            service: Service { avs: "a".parse().unwrap(), chain_id: 1, service_manager: Default::default() },
            reference_block: BlockRef::default(),
            reference_time: 0,
        };
        let responses = responses.iter().map(|response| (response.key.clone(), response.digest)).collect();
        Sample { task, seen: Vec::new(), domain: SigningDomain::Plain, bundle: B256::ZERO, responses }
    }

    #[test]
    fn responses_are_compared_by_key_and_digest_regardless_of_order() {
        let a = signable("a", 1);
        let b = signable("b", 2);
        let signed = sample(&[a.clone(), b.clone()]);
        assert_eq!(difference(&signed, Ok(vec![b.clone(), a.clone()])), Ok(None));
        let missing = difference(&signed, Ok(vec![a.clone()])).unwrap().unwrap();
        assert!(missing.contains("task 7") && missing.contains("key b"), "{missing}");
        assert!(difference(&signed, Ok(vec![a, signable("b", 3)])).unwrap().is_some());
        let trapped = difference(&signed, Err(CallError::Trap("unreachable".to_owned()))).unwrap().unwrap();
        assert!(trapped.contains("unreachable"), "{trapped}");
        assert_eq!(difference(&signed, Err(CallError::Busy)), Err(CallError::Busy), "says nothing about the bundle");
        assert!(difference(&signed, Err(CallError::Unavailable("down".to_owned()))).is_err());
    }

    #[test]
    fn a_slow_shadow_skips_tasks_when_its_queue_is_full() {
        let shadows = Shadows::new();
        assert_eq!((0..100).filter(|_| shadows.samples.try_send(sample(&[])).is_ok()).count(), 64);
    }

    #[test]
    fn a_shadow_passes_after_its_number_of_tasks_and_fails_when_it_has_too_many_differences() {
        let status =
            |compared, different| ShadowStatus { tasks: 3, differences: 1, compared, different, example: None };
        assert_eq!(verdict(&status(2, 1)), None);
        assert_eq!(verdict(&status(3, 1)), Some(ShadowVerdict::Passed));
        assert!(matches!(verdict(&status(2, 2)), Some(ShadowVerdict::Failed(why)) if why.contains("2 of 2 tasks")));
    }
}
