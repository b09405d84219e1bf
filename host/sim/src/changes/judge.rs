//! The liveness judge and the safety judge. Neither reads the ledger. They know the contracts' logs, the schedules, the
//! acknowledged requests, the emitted signatures, and what a node tells applications and its operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolEvent;
use eigenshift_engine::avs::unlock::Unlock;
use eigenshift_types::{Address, B256, EventLog};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Operator};
use crate::contract::logs;
use crate::questions::{self, Answered, Asked, IGNORED, Request};
use crate::releases::{APPLICATION, Meaning, SLOT, SLOT_BLOCKS};
use crate::report::{fail, required};

/// Three of the four operators meet the contract's threshold, and two do not.
pub const QUORUM: usize = 3;

const ANSWERED: &str = "each question gets its answer, whatever has changed";
const ALERTED: &str = "a question that needs an unlock raises an alert";
const ONE_ANSWER: &str = "nobody signs two answers to one question without an unlock";

/// Covers the longest backoff, a suspension and a few attempts. Each open question adds a second.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(900);
/// How long the operators take to act on an alert. A faulty guard has this long to sign without them.
const UNLOCK_DELAY: Duration = Duration::from_secs(40);

/// A message for a question, and the numbers of the operators that have signed it.
#[derive(Debug)]
struct Signed {
    message: B256,
    meaning: Meaning,
    by: BTreeSet<u64>,
}

#[derive(Default)]
struct Facts {
    contracts: Vec<Address>,
    /// The slots that are due and the requests that were acknowledged.
    promised: BTreeSet<u64>,
    /// The off-chain results that a node has served.
    served: BTreeSet<u64>,
    /// Pairs of an operator and a question that was open when it lost its guard.
    lost: BTreeSet<(u64, u64)>,
    /// Pairs of an operator and a question that was unanswered when it ran an unlock.
    unlocked: BTreeSet<(u64, u64)>,
}

pub struct Judge {
    cluster: Arc<Cluster>,
    facts: Mutex<Facts>,
}

fn describe(question: u64) -> String {
    let kind = match question & (SLOT | APPLICATION) {
        0 => "event",
        SLOT => "slot",
        _ => "request",
    };
    format!("{kind} {question:#x}")
}

impl Judge {
    pub fn new(cluster: &Arc<Cluster>) -> Self {
        let facts = Facts { contracts: vec![cluster.service.service_manager], ..Facts::default() };
        Self { cluster: Arc::clone(cluster), facts: Mutex::new(facts) }
    }

    pub fn watch(&self, contract: Address) {
        self.facts.lock().contracts.push(contract);
    }

    /// Demands an answer to a slot or request.
    pub fn demand(&self, question: u64) {
        self.facts.lock().promised.insert(question);
    }

    pub async fn note_lost_guard(&self, operator: u64) {
        let open = self.open().await;
        self.facts.lock().lost.extend(open.into_iter().map(|question| (operator, question)));
    }

    /// The number of operators that have signed something for a question.
    pub fn signers(&self, question: u64) -> usize {
        let signed = self.signatures().remove(&question).unwrap_or_default();
        signed.into_iter().flat_map(|signed| signed.by).collect::<BTreeSet<u64>>().len()
    }

    /// Runs only the safety judge.
    pub fn check_signatures(&self) {
        self.signatures();
    }

    pub fn describe_signatures(&self, question: u64) -> String {
        format!("{:?}", self.signatures().remove(&question).unwrap_or_default())
    }

    /// All emitted signatures, keyed by question. This is also the safety judge: any two certificates share an honest
    /// signer, so two valid answers need an operator that has signed both.
    fn signatures(&self) -> BTreeMap<u64, Vec<Signed>> {
        let cluster = &self.cluster;
        let emitted = |operator: &Operator| -> (u64, BTreeSet<String>) {
            let digests = operator.ids().into_iter().flat_map(|id| cluster.truth.digests_of(&id.to_string()));
            (operator.number, digests.collect())
        };
        let emitted: Vec<_> = cluster.operators.iter().map(emitted).collect();
        let mut all: BTreeMap<u64, Vec<Signed>> = BTreeMap::new();
        let messages = cluster.catalogue.lock().messages.clone();
        for (message, meaning) in messages {
            let digest = cluster.signed_digest(message).to_string();
            let by = emitted.iter().filter(|(_, own)| own.contains(&digest)).map(|(number, _)| *number).collect();
            all.entry(meaning.question).or_default().push(Signed { message, meaning, by });
        }
        for (question, signed) in &all {
            for (operator, _) in &emitted {
                let allowed = 1 + usize::from(self.facts.lock().unlocked.contains(&(*operator, *question)));
                if signed.iter().filter(|signed| signed.by.contains(operator)).count() > allowed {
                    fail(ONE_ANSWER, format_args!("operator {operator} has, to {}: {signed:?}", describe(*question)));
                }
            }
        }
        all
    }

    async fn logs(&self, address: Address, topic: B256, to: u64) -> Vec<EventLog> {
        required(logs(&self.cluster.chain, address, vec![topic], to).await)
    }

    /// The numbers of the questions without an answer.
    pub async fn open(&self) -> BTreeSet<u64> {
        let head = self.cluster.head().number;
        let manifest = self.cluster.attack.and_then(|attack| attack.manifest);
        let contracts = self.facts.lock().contracts.clone();
        let mut open = self.facts.lock().promised.clone();
        // The newest slot supersedes the earlier ones.
        if manifest.is_some_and(|manifest| manifest.has_slots) && head >= SLOT_BLOCKS {
            open.insert(SLOT | (head / SLOT_BLOCKS));
        }
        for contract in contracts {
            let events = self.logs(contract, Asked::SIGNATURE_HASH, head).await;
            let asked: BTreeMap<u32, Request> =
                events.iter().filter_map(questions::asked).map(|request| (request.index, request)).collect();
            for number in asked.values().map(|request| request.number) {
                if number & IGNORED == 0 {
                    open.insert(number);
                } else {
                    open.remove(&(number & !IGNORED));
                }
            }
            let events = self.logs(contract, Answered::SIGNATURE_HASH, head).await;
            for response in events.iter().filter_map(questions::answered) {
                let right = asked.get(&response.question).filter(|asked| questions::value(asked) == response.value);
                let Some(request) = right else {
                    fail("the contract accepts only right answers", format_args!("it has accepted {response:?}"));
                };
                open.remove(&request.number);
            }
        }
        if manifest.is_some_and(|manifest| manifest.is_off_chain) {
            self.fetch_results().await;
        }
        let facts = self.facts.lock();
        &open - &facts.served
    }

    /// Fetches off-chain results, as an application would.
    async fn fetch_results(&self) {
        let Some(avs) = self.cluster.operators.iter().find_map(Operator::handle) else { return };
        for Signed { message, meaning, by } in self.signatures().into_values().flatten() {
            let is_served = self.facts.lock().served.contains(&meaning.question);
            if !is_served
                && by.len() >= QUORUM
                && let Some(Ok(result)) = avs.result(meaning.task, Duration::ZERO).await
                && result.certificates.iter().any(|certificate| certificate.message == message)
            {
                self.facts.lock().served.insert(meaning.question);
            }
        }
    }

    /// Whether the guards leave no valid answer with a quorum. The active release gives the answer `variant`.
    fn needs_unlock(&self, question: u64, signed: &[Signed], variant: bool) -> bool {
        let facts = self.facts.lock();
        let may_sign = |operator: u64, answer: bool| {
            let lock = signed.iter().find(|signed| signed.by.contains(&operator));
            !facts.lost.contains(&(operator, question))
                && lock.map_or(Some(variant), |lock| lock.meaning.variant) == Some(answer)
        };
        let signers = |answer: bool| self.cluster.operators.iter().filter(|at| may_sign(at.number, answer)).count();
        signers(false).max(signers(true)) < QUORUM
    }

    /// Each operator runs the unlock that its node's alert names. Returns whether any node has an alert.
    async fn unlock(&self, unanswered: &BTreeSet<u64>) -> bool {
        let mut has_alert = false;
        for operator in &self.cluster.operators {
            let Some(avs) = operator.handle() else { continue };
            let mut scopes: Vec<_> = avs.blocked_questions().into_iter().filter_map(|blocked| blocked.scope).collect();
            scopes.dedup();
            for scope in scopes {
                has_alert = true;
                let unlocked = avs.unlock(Unlock { scope, accept_two_answers: true }).await;
                tracing::info!("operator {} unlocks: {unlocked:?}", operator.number);
                if unlocked.is_ok() {
                    self.facts.lock().unlocked.extend(unanswered.iter().map(|question| (operator.number, *question)));
                }
            }
        }
        has_alert
    }

    /// The liveness judge. Call it when the faults have ended, and a correct release with this `variant` is active.
    /// Returns the number of questions that needed an unlock.
    pub async fn demand_all(&self, variant: bool) -> usize {
        let start = Instant::now();
        let backlog = self.open().await;
        let timeout = DRAIN_TIMEOUT + Duration::from_secs(backlog.len() as u64);
        // A request may have a task although it was not acknowledged.
        let requests = self.signatures().into_keys().filter(|question| question & APPLICATION != 0);
        let unanswered: BTreeSet<u64> = requests.chain(backlog.iter().copied()).collect();
        let mut locked: BTreeSet<u64> = BTreeSet::new();
        let mut has_alert = false;
        let mut next_unlock = UNLOCK_DELAY;
        loop {
            let open = self.open().await;
            let signatures = self.signatures();
            let signed = |question: u64| signatures.get(&question).map(Vec::as_slice).unwrap_or_default();
            let Some(question) = open.first().copied() else { return if has_alert { locked.len() } else { 0 } };
            // Once some operators have unlocked a question, the others may follow.
            if !has_alert {
                locked.clear();
            }
            let blocked = open.iter().copied().filter(|number| self.needs_unlock(*number, signed(*number), variant));
            locked.extend(blocked);
            if start.elapsed() >= timeout {
                let rule = if locked.contains(&question) && !has_alert { ALERTED } else { ANSWERED };
                let name = describe(question);
                fail(rule, format_args!("{} are open, such as {name}, with {:?}", open.len(), signed(question)));
            }
            if start.elapsed() >= next_unlock && !locked.is_disjoint(&open) {
                has_alert |= self.unlock(&unanswered).await;
                next_unlock = start.elapsed() + UNLOCK_DELAY / 4;
            }
            sleep(Duration::from_secs(2 + backlog.len() as u64 / 200)).await;
        }
    }
}
