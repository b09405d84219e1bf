//! Checks a task's block and operator set against this node's own endpoint and the configured registry.

use std::sync::Arc;

use eigenshift_bls::Scheme;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::{Chain, Header};
use eigenshift_engine_logic::observed::MAX_LOGGED_AGE;
use eigenshift_engine_reads::operator_sets::{OTHER_REGISTRY, Scope, is_same_registry, missing_stake};
use eigenshift_types::{Address, BlockRef, OperatorSet, Quorums, TaskSpec};

use super::Authority;
use super::candidate::{Candidate, Claims, Cluster};
use super::keys::SigningKey;
use super::refusal::NoResponse;

/// Checks that a reorg has dropped `block`. Call this if an event in `block` created an earlier task with the same index, and this node
/// signed a response to that task. While the block is canonical, a second response would conflict with the first.
pub async fn check_reorged_out(chain: &dyn Chain, block: BlockRef) -> Result<(), NoResponse> {
    match chain.header_by_number(block.number).await.map_err(NoResponse::later)? {
        Some(header) if header.block != block && !chain.is_canonical(block).await.map_err(NoResponse::later)? => Ok(()),
        // This node's endpoint may be behind.
        _ => Err(NoResponse::Unconfirmed(format!(
            "block {block}, for which this operator has already signed a response under the task's index, is still on the chain"
        ))),
    }
}

/// Checks that this node's RPC endpoint has the reference block, and that its timestamp matches.
pub(crate) async fn check_block(chain: &dyn Chain, block: BlockRef, time: u64) -> Result<Header, NoResponse> {
    let header = chain.header_by_hash(block.hash).await.map_err(NoResponse::later)?;
    let header = header.ok_or(NoResponse::UnknownBlock(block))?;
    if header.block != block || header.timestamp != time {
        return Err(NoResponse::invalid(
            "the number or timestamp of the task's reference block does not match the chain",
        ));
    }
    Ok(header)
}

/// Refuses a step of shared state that this operator would certify alone. Later members download the map and never recompute it, so one
/// faulty endpoint would spoil every later root.
pub(crate) fn check_not_alone(
    chain_id: u64,
    set: &OperatorSet,
    quorums: &Quorums,
    account: Address,
) -> Result<(), NoResponse> {
    if is_development_chain(chain_id) || missing_stake(set, quorums, [account].into_iter()).is_some() {
        return Ok(());
    }
    Err(NoResponse::never(
        "this operator would certify the shared map alone: register more operators, or raise the threshold above its share",
    ))
}

impl Authority {
    /// Like [`Self::check_set`], and checks that `key` may sign the task under its table now.
    pub(crate) async fn check_signer(
        &self,
        candidate: &Candidate,
        key: &SigningKey,
        cluster: &dyn Cluster,
    ) -> Result<Arc<OperatorSet>, NoResponse> {
        let spec = &candidate.spec;
        let (scope, header) = self.scope_and_header(spec, &candidate.claims).await?;
        let set = self.read_set(spec, &scope, &header, cluster).await?;
        if spec.table_time.is_some() {
            Box::pin(self.check_table(candidate, &scope, &header)).await?;
        }
        match set.by_address(self.own.account) {
            Some(record) if record.id == key.id => Ok(set),
            Some(record) if key.scheme() == Scheme::Ecdsa => Err(NoResponse::Final(format!(
                "at the task's block, the registry has a different signing key for this operator, {}: if it is a former key, add it to `retired-signing-keys`",
                record.g1
            ))),
            Some(record) => Err(NoResponse::Final(format!(
                "the registry has a different BLS key for this operator, id {}: if it is a former key, add it to `retired-signing-keys`",
                record.id
            ))),
            None => Err(NoResponse::never("this operator has no stake in the task's quorums")),
        }
    }

    /// Rule 3 of the signing guard: several tables may be accepted at once, and their signers need not overlap.
    async fn check_table(&self, candidate: &Candidate, scope: &Scope, header: &Header) -> Result<(), NoResponse> {
        let spec = &candidate.spec;
        let chosen = self.own.reads.operator_sets.for_attempt(scope, header).await.map(|chosen| chosen.table_time);
        if chosen.as_ref().is_ok_and(|chosen| *chosen == spec.table_time) {
            return Ok(());
        }
        let guard = self.own.guard.clone();
        let question = candidate.question();
        let stored = self.own.io_pool.run(move || guard.stored(&question)).await.map_err(NoResponse::later)?;
        if stored.map_err(NoResponse::later)?.permit.table_time == spec.table_time {
            return Ok(());
        }
        // The leader may be honest: nodes see a table expire at different times.
        let chosen = chosen.map_err(NoResponse::later)?.unwrap_or_default();
        let named = spec.table_time.unwrap_or_default();
        Err(NoResponse::later(format!(
            "the task names operator table {named}, but the chain determines table {chosen}"
        )))
    }

    /// The newest table at a task's reference block, if there was one.
    pub(crate) async fn first_table(&self, candidate: &Candidate) -> Result<Option<u32>, NoResponse> {
        let (scope, header) = self.scope_and_header(&candidate.spec, &candidate.claims).await?;
        match self.own.reads.operator_sets.of_table(&scope, &header, None).await {
            Err(error) if error.is_transient() => Err(NoResponse::later(error)),
            read => Ok(read.ok().and_then(|operators| operators.table_time)),
        }
    }

    /// Returns a task's operator set as this node reads it, if the task names that set. The task's table may have expired, so this does
    /// not suffice for a signature.
    #[eigenshift_env::boxed]
    pub async fn check_set(
        &self,
        spec: &TaskSpec,
        claims: &Claims,
        cluster: &dyn Cluster,
    ) -> Result<Arc<OperatorSet>, NoResponse> {
        let (scope, header) = self.scope_and_header(spec, claims).await?;
        self.read_set(spec, &scope, &header, cluster).await
    }

    /// Whether the stakes at a task's block may have changed since, by more than an honest task has to tolerate.
    pub fn is_old(&self, spec: &TaskSpec) -> bool {
        self.own.chain.heads().borrow().timestamp.saturating_sub(spec.reference_time) > MAX_LOGGED_AGE.as_secs()
    }

    /// The operators of these quorums at the newest block.
    #[eigenshift_env::boxed]
    pub(crate) async fn newest_set(&self, quorums: &Quorums, claims: &Claims) -> Result<Arc<OperatorSet>, NoResponse> {
        let head = *self.own.chain.heads().borrow();
        let newest = self.own.reads.operator_sets.of_table(&self.scope(quorums, claims)?, &head, None).await;
        Ok(newest.map_err(NoResponse::later)?.set)
    }

    fn scope(&self, quorums: &Quorums, claims: &Claims) -> Result<Scope, NoResponse> {
        let scheme = self.keys.current.scheme();
        if claims.scheme != scheme {
            return Err(NoResponse::Final(format!(
                "the cluster uses {}, but this node's signing key uses {scheme}: configure the operator's key for the cluster's scheme",
                claims.scheme
            )));
        }
        if !is_same_registry(&claims.registry, &self.own.registry) {
            return Err(NoResponse::never(OTHER_REGISTRY));
        }
        let curve = if let Scheme::Bls(curve) = scheme { curve } else { Default::default() };
        // An open task keeps its quorums when the settings change.
        Ok(Scope { registry: claims.registry, curve, quorums: quorums.numbers.clone() })
    }

    async fn scope_and_header(&self, spec: &TaskSpec, claims: &Claims) -> Result<(Scope, Header), NoResponse> {
        let header = check_block(&*self.own.chain, spec.reference_block, spec.reference_time).await?;
        Ok((self.scope(&spec.quorums, claims)?, header))
    }

    async fn read_set(
        &self,
        spec: &TaskSpec,
        scope: &Scope,
        header: &Header,
        cluster: &dyn Cluster,
    ) -> Result<Arc<OperatorSet>, NoResponse> {
        let sets = &self.own.reads.operator_sets;
        let mut own = sets.of_table(scope, header, spec.table_time).await.map_err(NoResponse::later)?;
        if (own.set.digest, own.table_time) != (spec.set_digest, spec.table_time) {
            sets.forget(header.block.hash);
            own = sets.of_table(scope, header, spec.table_time).await.map_err(NoResponse::later)?;
        }
        if (own.set.digest, own.table_time) != (spec.set_digest, spec.table_time) {
            let table = |time: Option<u32>| time.map_or_else(String::new, |time| format!(" of table {time}"));
            let found = format!("{}{}", own.set.digest, table(own.table_time));
            cluster
                .report_set(spec.index, format!("at block {} this node reads set {found}", spec.reference_block))
                .await;
            return Err(NoResponse::Invalid(format!(
                "the task names operator set {}{}, but this node's chain endpoint returns {found}",
                spec.set_digest,
                table(spec.table_time)
            )));
        }
        Ok(own.set)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::{Sim, block};

    use super::*;

    #[test]
    fn an_operator_that_meets_the_threshold_alone_signs_a_step_only_on_a_development_chain() {
        let set = Sim::empty().ecdsa_set(block(1));
        let share = u8::try_from(100 / set.operators.len()).unwrap();
        let signs = |chain_id, threshold| {
            let quorums = Quorums { numbers: vec![0], thresholds: vec![threshold] };
            check_not_alone(chain_id, &set, &quorums, set.operators[0].address).is_ok()
        };
        assert_eq!([signs(1, share), signs(1, share + 1), signs(31_337, share)], [false, true, true]);
    }
}
