//! Good questions among a crowd that fails, waits, or wastes transactions.

use std::time::Duration;

use eigenshift_chain::Chain;
use tokio::time::{Instant, sleep};

use super::{OPERATORS, Run};
use crate::cluster::BLOCK_INTERVAL;
use crate::releases::{AFFECTED, Hold, LARGE};
use crate::report::{fail, required};

/// The crowd arrives in groups of this size, each with ten large questions. A good question follows each group.
const GROUP: u32 = 1_000;
/// It covers the first attempts of a group, or the transactions of a majority of the voters.
const GROUP_TIMEOUT: Duration = Duration::from_secs(400);
const SAMPLES: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crowd {
    pub hold: Hold,
    pub size: u32,
    /// How long it stays after it has arrived.
    pub minutes: u32,
    /// The mean number of calls that an operator may make for one of its questions.
    pub max_calls: u64,
    /// Whether the hold ends, so that all must be answered. Otherwise they must still wait.
    pub is_released: bool,
}

impl Run {
    /// Asks a good question, and returns how long its answer takes.
    async fn time_bystander(&self, limit: Duration) -> Duration {
        let contract = self.cluster.service.service_manager;
        let index = self.ask(contract, 0, 1).await as u32;
        let start = Instant::now();
        loop {
            if required(self.cluster.is_answered(index).await) {
                return start.elapsed();
            }
            if start.elapsed() > limit {
                let status = self.cluster.operator(1).avs().questions_status();
                fail("questions that keep failing starve no others", format_args!("{:?}", status.groups));
            }
            sleep(BLOCK_INTERVAL / 10).await;
        }
    }

    async fn transactions(&self) -> u64 {
        let mut count = 0;
        for operator in &self.cluster.operators {
            count += required(self.cluster.chain.pending_count(operator.keys.wallet.address()).await);
        }
        count
    }

    /// Returns a summary.
    pub(super) async fn play_crowd(&self, crowd: Crowd) -> String {
        let Crowd { hold, size, minutes, max_calls, is_released } = crowd;
        let contract = self.cluster.service.service_manager;
        let alone = self.time_bystander(GROUP_TIMEOUT).await;
        let sent_before = self.transactions().await;
        self.cluster.catalogue.lock().hold = Some(hold);
        let mut behind_group = Duration::ZERO;
        for asked in (0..size).step_by(GROUP as usize) {
            let count = (size - asked).min(GROUP);
            self.ask(contract, AFFECTED | LARGE, count / 100).await;
            self.ask(contract, AFFECTED, count - count / 100).await;
            behind_group = behind_group.max(self.time_bystander(GROUP_TIMEOUT).await);
        }
        let mut times = Vec::new();
        for _ in 0..SAMPLES {
            sleep(Duration::from_secs(60) * minutes / SAMPLES).await;
            times.push(self.time_bystander(BLOCK_INTERVAL * 10).await);
        }
        let calls = self.cluster.catalogue.lock().held_calls / OPERATORS / u64::from(size);
        let wasted = self.transactions().await - sent_before - u64::from(SAMPLES + size.div_ceil(GROUP));
        // Three at once, and then one after 10, 30, 70 and 150 minutes.
        let allowed =
            if hold == Hold::NoEffect { u64::from(size * (3 + (minutes / 10 + 1).ilog2())) * OPERATORS } else { 0 };
        if calls > max_calls || wasted > allowed {
            fail("spending on a question is bounded", format_args!("{calls} calls each, {wasted} wasted transactions"));
        }
        for operator in &self.cluster.operators {
            let status = operator.avs().status();
            let questions = &status.questions;
            let has_incident = questions.groups.iter().any(|group| group.diagnosis.cause.is_incident())
                || ["task/expired", "leader/accused"].iter().any(|name| status.counters.get(*name) > Some(&0));
            if questions.open < size as usize || (matches!(hold, Hold::NotYet(_)) && has_incident) {
                fail(
                    "a waiting question stays open, and a delay is no failure",
                    format_args!("{:?} {:?}", questions.groups, status.counters),
                );
            }
        }
        if is_released {
            self.cluster.catalogue.lock().hold = None;
            self.activate(self.correct()).await;
            self.judge.demand_all(false).await;
        }
        format!(
            "a good question takes {alone:.1?} alone, up to {behind_group:.1?} behind a group, and {times:.1?} later; \
             {calls} calls per operator and question, {wasted} wasted transactions"
        )
    }
}
