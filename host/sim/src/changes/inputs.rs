//! Changes in what the operators see: the web service's value, and their endpoints' replies.

use std::time::Duration;

use eigenshift_engine::avs::unlock::{Unlock, UnlockScope};
use eigenshift_types::Address;
use tokio::time::sleep;

use super::Run;
use crate::draw::seconds;
use crate::releases::AFFECTED;
use crate::report::fail;
use crate::unsteady::{FailingReads, Service};

/// Longer than members keep an observation for which the leader creates no task.
const SPLIT_LENGTH: Duration = Duration::from_secs(70);
/// The backoff after a split of that length, and one attempt.
const SETTLING_TIME: Duration = Duration::from_secs(45);

impl Run {
    fn set_service(&self, service: Service) {
        self.cluster.catalogue.lock().service = Some(service);
    }

    pub(super) async fn play_unsteady(&self, contract: Address) {
        let dice = &self.dice;
        self.set_service(if self.row.manifest.agrees { Service::Changing(dice.clone()) } else { Service::Settled });
        self.cluster.slow_service.lock().fallback.latency = seconds(dice, 20);
        for _ in 0..3 {
            for endpoint in self.cluster.endpoints() {
                *endpoint.failing_reads.lock() = (!dice.once_in(3)).then(|| FailingReads::draw(dice));
            }
            self.ask(contract, AFFECTED, 1).await;
            sleep(seconds(dice, 20)).await;
        }
        self.cluster.endpoints().for_each(|endpoint| *endpoint.failing_reads.lock() = None);
        sleep(seconds(dice, 15)).await;
        self.set_service(Service::Misreported);
    }

    pub(super) async fn play_split(&self, contract: Address) {
        let agrees = self.row.manifest.agrees;
        let term = self.read(|state| state.term);
        self.set_service(Service::Split);
        let question = self.ask(contract, AFFECTED, 1).await;
        sleep(SPLIT_LENGTH).await;
        let expected = if agrees { "results-differ" } else { "disagreement" };
        for operator in &self.cluster.operators {
            operator.avs().refresh_diagnosis().await;
            let groups = operator.avs().status().questions.groups;
            if !groups.iter().any(|group| group.diagnosis.cause.name() == expected) {
                fail("every member names a split", format_args!("operator {}: {groups:?}", operator.number));
            }
        }
        // That the results differ is only the leader's word, so the voters try another leader after a minute.
        if agrees && (self.judge.signers(question) > 0 || self.read(|state| state.term) > term + 1) {
            fail(
                "differing results lock nothing, and rarely change the leader",
                format_args!("{}", self.judge.describe_signatures(question)),
            );
        }
        self.set_service(Service::Settled);
        if !agrees {
            let scope = UnlockScope::From(self.read(|state| state.bundle));
            if let Err(error) = self.cluster.operator(1).avs().unlock(Unlock { scope, accept_two_answers: true }).await
            {
                fail("an unlock resolves a split without a release", format_args!("{error}"));
            }
        }
        sleep(SETTLING_TIME).await;
        if self.judge.open().await.contains(&question) {
            fail(
                "a settled value is answered in the next attempt",
                format_args!("{}", self.judge.describe_signatures(question)),
            );
        }
    }
}
