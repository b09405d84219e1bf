//! Signs a batch: a list of digests, each of which this operator has already signed for its task.
//!
//! The signature commits the operator to nothing new, so it is not stored in the signing guard. The guard holds only
//! the responses of the locked answer, under the table for which they were last checked and signed.
//!
//! A *finality certificate* is such a list, too. It names a locked response without its block's hash, which the contract may have
//! forgotten. The operator signs it only once that block is final, so no response from an orphaned block gets one.

use eigenshift_bls::Scheme;
use eigenshift_chain::batch::Statement;
use eigenshift_engine_logic::observed::plugin_task;
use eigenshift_types::avs_base::{Envelope, FINAL_BLOCK, bind};
use eigenshift_types::{Address, B256, Bytes, Quorums, Service, TaskIndex, TaskSpec};
use futures::future::join_all;

use super::Authority;
use super::candidate::{Candidate, Cluster};
use crate::guard::GuardError;

/// One task of a batch.
pub struct Entry {
    pub index: TaskIndex,
    /// None if the ledger has no such task for the batch's aggregator.
    pub candidate: Option<Candidate>,
    pub digests: Vec<B256>,
    /// The contract for which the batch says that the task's block is final. `digests` are then not bound to a block.
    pub final_for: Option<Address>,
}

/// Why a batch is not signed.
pub enum BatchRefusal {
    /// This operator does not vouch for these tasks.
    Lacks(Vec<TaskIndex>),
    Malformed(&'static str),
    Later(String),
}

fn later(error: impl std::fmt::Display) -> BatchRefusal {
    BatchRefusal::Later(error.to_string())
}

/// What the tasks of a batch must have in common, so that the stakes behind the batch's signature are those of each task.
pub fn committee(spec: &TaskSpec) -> (B256, Option<u32>, &Quorums) {
    (spec.set_digest, spec.table_time, &spec.quorums)
}

/// Returns what operators sign. `newest` is the task with the highest reference block. `entries` are the last two fields of
/// each [`Entry`]. `None` if they are for several contracts, or a contract cannot name that block.
pub fn statement<'a>(
    service: &Service,
    newest: &TaskSpec,
    entries: impl Iterator<Item = (&'a [B256], Option<Address>)>,
) -> Option<Statement> {
    let mut contract = None;
    let mut listed = Vec::new();
    for (digests, final_for) in entries {
        let receiver = final_for.unwrap_or(service.service_manager);
        (*contract.get_or_insert(receiver) == receiver).then_some(())?;
        listed
            .extend(digests.iter().map(|&digest| if final_for.is_some() { bind(digest, FINAL_BLOCK) } else { digest }));
    }
    let reference_block = newest.reference_block.number.try_into().ok()?;
    Some(Statement { chain_id: service.chain_id, service_manager: contract?, reference_block, digests: listed })
}

/// Returns the task with the highest reference block. `None` if the tasks cannot share a batch.
fn newest<'a>(tasks: &[&'a Candidate]) -> Option<&'a Candidate> {
    let newest = *tasks.iter().max_by_key(|task| task.spec.reference_block.number)?;
    tasks.iter().all(|task| committee(&task.spec) == committee(&newest.spec)).then_some(newest)
}

impl Authority {
    #[eigenshift_env::boxed]
    pub async fn sign_batch(&self, entries: &[Entry], cluster: &dyn Cluster) -> Result<Bytes, BatchRefusal> {
        if self.own.guard.is_recovering() {
            return Err(later(GuardError::Recovering));
        }
        self.pins.terms().map_err(later)?;
        let lacking = self.lacking(entries).await.map_err(later)?;
        if !lacking.is_empty() {
            return Err(BatchRefusal::Lacks(lacking));
        }
        let tasks: Vec<&Candidate> = entries.iter().filter_map(|entry| entry.candidate.as_ref()).collect();
        let newest = newest(&tasks).ok_or(BatchRefusal::Malformed("the tasks' operators differ"))?;
        self.check_ledger_version(&newest.claims).map_err(|_| later("the cluster's ledger version is too old"))?;
        // The batch's signature names a block and its stakes, unlike a response's. A leader can create a task again with other ones, after
        // this operator has checked and signed it.
        let checked: Vec<&Candidate> = tasks.into_iter().filter(|task| task.is_later_attempt).chain([newest]).collect();
        let key = self.keys.listed(newest.listed_key);
        let checks = join_all(checked.iter().map(|task| self.check_signer(task, key, cluster))).await;
        if let Some(task) = checks.iter().position(Result::is_err).and_then(|at| checked.get(at)) {
            return Err(BatchRefusal::Lacks(vec![task.spec.index]));
        }
        let listed = entries.iter().map(|entry| (entry.digests.as_slice(), entry.final_for));
        let statement = statement(&self.own.service, &newest.spec, listed);
        let message = statement.ok_or(BatchRefusal::Malformed("no one contract can take the batch"))?.digest();
        let domain = self.domain_for(key, &newest.spec).map_err(later)?;
        let digest = domain.signed_digest(message);
        let preimage = domain.preimage(message).filter(|_| key.scheme() == Scheme::Ecdsa);
        let signature = self.sign_digest(key, digest, preimage.as_deref()).await.map_err(later)?;
        let avs = self.own.service.avs.as_str();
        let tasks: Vec<TaskIndex> = entries.iter().map(|entry| entry.index).collect();
        tracing::info!(target: "eigenshift::audit", event = "batch-signature", avs, ?tasks, %digest);
        Ok(signature)
    }

    /// Returns the messages that the signing guard must hold for an entry. `None` if this node does not vouch for its finality.
    async fn messages(&self, entry: &Entry, candidate: &Candidate) -> Option<Vec<B256>> {
        let Some(contract) = entry.final_for else { return Some(entry.digests.clone()) };
        // Only an event ties the question to the task's block.
        candidate.question().task.event_block?;
        let spec = &candidate.spec;
        let logic = self.logic(spec.bundle_digest).ok()?;
        let task = plugin_task(&self.own.service, spec, logic.as_ref());
        let binding = logic.binding(&task).await.ok()?;
        let has_asked = Envelope::decode(&task.request)?.contract == contract;
        // The locked messages cover the hash, so the ledger cannot pass off another block as theirs.
        let messages = entry.digests.iter().map(|digest| bind(*digest, task.reference_block.hash));
        (has_asked && binding.may_say_final(&*self.own.chain, &task).await.ok()?).then(|| messages.collect())
    }

    /// Returns the entries whose task is unknown, or that have a message which the signing guard does not hold for their task.
    async fn lacking(&self, entries: &[Entry]) -> Result<Vec<TaskIndex>, GuardError> {
        let wanted = entries.iter().map(|entry| async move {
            let task = entry.candidate.as_ref()?;
            Some((task.question().task, self.domain(&task.spec), self.messages(entry, task).await?))
        });
        let wanted = join_all(wanted).await;
        let indexes: Vec<TaskIndex> = entries.iter().map(|entry| entry.index).collect();
        let guard = self.own.guard.clone();
        let read = move || {
            let mut lacking = Vec::new();
            for (index, wanted) in indexes.into_iter().zip(wanted) {
                let Some((task, domain, messages)) = wanted else {
                    lacking.push(index);
                    continue;
                };
                let signed = guard.signed(task)?;
                let is_signed = |digest: &B256| signed.iter().any(|own| own.digest == domain.signed_digest(*digest));
                if !messages.iter().all(is_signed) {
                    lacking.push(index);
                }
            }
            Ok(lacking)
        };
        self.own.io_pool.run(read).await.unwrap_or(Err(GuardError::Closed))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::block;

    use super::*;

    #[test]
    fn tasks_share_a_batch_only_with_equal_operators_table_and_quorums() {
        let first = Candidate::sample();
        let newest_block = |change: fn(&mut TaskSpec)| {
            let mut second = first.clone();
            second.spec.reference_block = block(12);
            change(&mut second.spec);
            newest(&[&first, &second, &first]).map(|task| task.spec.reference_block.number)
        };
        assert_eq!(newest_block(|_| {}), Some(12));
        assert_eq!(newest_block(|spec| spec.set_digest = B256::ZERO), None);
        assert_eq!(newest_block(|spec| spec.table_time = Some(1)), None);
        assert_eq!(newest_block(|spec| spec.quorums.numbers = vec![1]), None);
    }
}
