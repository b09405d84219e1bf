//! Copies what the authority needs out of the ledger. Do not call these inside a ledger read.

use eigenshift_engine_authority::candidate::{Candidate, Claims};
use eigenshift_engine_authority::guard::locks::Question;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_authority::terms::{FREE_REFERENCE_LAG, Terms};
use eigenshift_engine_reads::operator_sets::Scope;
use eigenshift_ledger::state::CLUSTER_INDEX_FLAG;
use eigenshift_ledger::{Settings, State, Task};

use super::AvsContext;

/// The terms that a cluster's settings offer.
#[must_use]
pub fn terms_of(settings: &Settings) -> Terms {
    let Settings { confirmations, ledger_version, .. } = *settings;
    let max_reference_lag = settings.reference_lag.max(FREE_REFERENCE_LAG);
    Terms { quorums: settings.quorums.clone(), confirmations, ledger_version, max_reference_lag }
}

/// Which operators a cluster's settings name.
pub(crate) fn scope_of(settings: &Settings) -> Scope {
    let Settings { registry, curve, .. } = *settings;
    Scope { registry, curve, quorums: settings.quorums.numbers.clone() }
}

/// A task's question, as the signing guard identifies it.
pub(crate) fn guarded_question(task: &Task) -> Question {
    Question::new(&task.trigger, &task.spec, task.first_created_at)
}

impl AvsContext {
    fn claims_in(&self, state: &State) -> Result<Claims, NoResponse> {
        let settings = state.settings.as_ref();
        let settings = settings.ok_or_else(|| NoResponse::later("it has not received the cluster's settings yet"))?;
        Ok(Claims {
            terms: terms_of(settings),
            is_member: state.members.contains_key(&self.identity.node),
            registry: settings.registry,
            scheme: settings.scheme(),
            keys_per_task: settings.keys_per_task as usize,
            reference_lag: settings.reference_lag,
            start_block: state.start_block(),
            time: Some(self.env.clock.unix_ms()),
        })
    }

    /// The claims have this node's own time.
    pub fn claims(&self) -> Result<Claims, NoResponse> {
        self.ledger.read(|state| self.claims_in(state))
    }

    pub fn candidate(&self, task: &Task) -> Result<Candidate, NoResponse> {
        let Task { submits, batch_size, created_at, first_created_at, .. } = *task;
        let index = task.spec.index;
        let is_later_attempt = created_at != first_created_at;
        self.ledger.read(|state| {
            let listed = state.sets.get(&task.spec.set_digest).and_then(|set| set.by_address(self.authority.account()));
            Ok(Candidate {
                trigger: task.trigger.clone(),
                spec: task.spec.clone(),
                submits,
                batch_size,
                created_at,
                first_created_at,
                is_later_attempt,
                is_retry: is_later_attempt && state.queue.waiting_for(task).is_some(),
                has_split_indexes: state.unflagged(CLUSTER_INDEX_FLAG) == 0,
                has_recycled_index: state.has_recycled_index(index)
                    && state.tasks.get(&index).is_some_and(|known| known.trigger == task.trigger),
                listed_key: listed.map(|record| record.id),
                age: self.age(task.id()),
                claims: self.claims_in(state)?,
            })
        })
    }
}
