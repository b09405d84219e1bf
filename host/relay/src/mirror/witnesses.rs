//! Rebuilds the witnesses of a BN254 certificate from its operator table.
//!
//! EigenLayer's verifier ignores the witness of a non-signer that it has cached. So a proof can count at home with any witness, while
//! the destination's verifier still needs the true one.

use std::sync::Arc;

use alloy_sol_types::{SolType, SolValue, sol};
use eigenshift_aggregation::eigenlayer::G1Point;
use eigenshift_aggregation::table::{BN254Certificate, BN254OperatorInfo, Tree, leaf};
use eigenshift_chain::calls::try_call;
use eigenshift_chain::registry::table;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{B256, Bytes, OperatorRecord, TableRegistry};

sol! {
    function keyRegistrar() returns (address);
}

pub(super) struct Witnesses {
    home: Arc<dyn Chain>,
    /// With the destination's verifier.
    set: TableRegistry,
    /// The time and the rows of the last table that was read.
    cached: Option<(u32, Vec<BN254OperatorInfo>)>,
}

impl Witnesses {
    pub(super) const fn new(home: Arc<dyn Chain>, set: TableRegistry) -> Self {
        Self { home, set, cached: None }
    }

    /// Returns the proof with its true witnesses. `None` if it has them already, or if neither chain has the table's operators. `at` is
    /// a block of the `destination`.
    pub(super) async fn rebuild(
        &mut self,
        destination: &dyn Chain,
        at: B256,
        proof: &Bytes,
    ) -> Result<Option<Bytes>, Error> {
        let Ok(mut certificate) = <BN254Certificate as SolType>::abi_decode(proof) else { return Ok(None) };
        if certificate.nonSignerWitnesses.is_empty() {
            return Ok(None);
        }
        let time = certificate.referenceTimestamp;
        if self.cached.as_ref().is_none_or(|cached| cached.0 != time) {
            self.cached = self.read(destination, at, time).await?.map(|rows| (time, rows));
        }
        let Some((_, rows)) = &self.cached else { return Ok(None) };
        let tree = Tree::new(rows.iter().map(leaf).collect());
        for witness in &mut certificate.nonSignerWitnesses {
            let position = witness.operatorIndex as usize;
            let Some(row) = rows.get(position) else { return Ok(None) };
            witness.operatorInfo = row.clone();
            witness.operatorInfoProof = tree.proof(position);
        }
        Ok(Some(Bytes::from(certificate.abi_encode())).filter(|rebuilt| rebuilt != proof))
    }

    /// The rows are verified against the root that the destination's verifier has.
    async fn read(
        &self,
        destination: &dyn Chain,
        at: B256,
        time: u32,
    ) -> Result<Option<Vec<BN254OperatorInfo>>, Error> {
        let Some(found) = table::of_time(destination, &self.set, time, at).await? else { return Ok(None) };
        let source = if self.has_registry(self.home.as_ref()).await? {
            self.home.as_ref()
        } else if self.has_registry(destination).await? {
            destination
        } else {
            return Ok(None);
        };
        let mut operators = table::operators(source, &self.set, &found).await?.operators;
        operators.sort_by_key(|operator| operator.table_index);
        Ok(operators.iter().map(row_of).collect())
    }

    async fn has_registry(&self, chain: &dyn Chain) -> Result<bool, Error> {
        let at = chain.head().await?.block.hash;
        Ok(try_call(chain, self.set.registry, keyRegistrarCall {}, at).await?.is_some())
    }
}

fn row_of(operator: &OperatorRecord) -> Option<BN254OperatorInfo> {
    let pubkey = <G1Point as SolType>::abi_decode(&operator.g1).ok()?;
    Some(BN254OperatorInfo { pubkey, weights: operator.stakes.iter().map(|weight| weight.get()).collect() })
}
