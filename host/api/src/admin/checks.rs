//! The health checks behind the overview. They run in the background, so that a member that is down cannot delay a reply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::AvsHandle;
use eigenshift_env::Env;
use eigenshift_types::AvsId;
use futures::future::join3;
use parking_lot::Mutex;
use tokio::sync::watch;

/// An AVS is checked at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long a request waits for running checks.
const CHECK_TIMEOUT: Duration = Duration::from_millis(400);
/// An older result is not shown.
const RESULT_TTL: Duration = Duration::from_secs(60);

const UNFINISHED: &str = "its health check has not finished: a member or the chain's endpoint is slow to reply";

struct Check {
    /// Monotonic.
    started_at: Duration,
    /// Holds the previous result until this check has one. The channel closes when the check ends.
    problems: watch::Receiver<Option<Vec<String>>>,
}

impl Check {
    fn start(env: &Env, avs: AvsHandle, previous: Option<Vec<String>>) -> Self {
        let (sender, problems) = watch::channel(previous);
        env.spawn(async move {
            let check = async {
                let found = avs.problems().await;
                sender.send_replace(Some(found));
            };
            join3(check, avs.refresh_diagnosis(), avs.refresh_tally()).await;
        });
        Self { started_at: env.clock.monotonic(), problems }
    }
}

/// The latest check of each AVS. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Checks(Arc<Mutex<BTreeMap<AvsId, Check>>>);

impl Checks {
    /// Starts the checks that are due, and waits briefly for them.
    pub async fn refresh(&self, env: &Env, avss: Vec<AvsHandle>) {
        let running = self.start_due(env, avss);
        let all_ended = async {
            for mut check in running {
                while check.changed().await.is_ok() {}
            }
        };
        env.timeout(CHECK_TIMEOUT, all_ended).await;
    }

    fn start_due(&self, env: &Env, avss: Vec<AvsHandle>) -> Vec<watch::Receiver<Option<Vec<String>>>> {
        let now = env.clock.monotonic();
        let mut checks = self.0.lock();
        checks.retain(|_, check| now < check.started_at + RESULT_TTL);
        let mut running = Vec::new();
        for avs in avss {
            let id = avs.service().avs.clone();
            let check = match checks.remove(&id) {
                Some(last) if now < last.started_at + CHECK_INTERVAL => last,
                last => Check::start(env, avs, last.and_then(|last| last.problems.borrow().clone())),
            };
            running.push(check.problems.clone());
            checks.insert(id, check);
        }
        running
    }

    /// The health issues of a running AVS.
    pub fn problems(&self, avs: &AvsId) -> Vec<String> {
        let found = self.0.lock().get(avs).and_then(|check| check.problems.borrow().clone());
        found.unwrap_or_else(|| vec![UNFINISHED.to_owned()])
    }
}
