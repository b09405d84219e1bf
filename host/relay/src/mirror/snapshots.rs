//! Simulates a delivery to a mirror whose checker has snapshots of the home's operators: a `FollowerRegistry` or a `RegistryCopy`.

use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_chain::source::search::header;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Bytes, Registry, U256, keccak256};

use super::{Mirror, MirrorError, Refusal, Simulation, abi, proof, read};

const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// The errors that another snapshot could avoid.
const STAKE_ERRORS: [&str; 7] = [
    "EmptyQuorum(uint8)",
    "InvalidSignature()",
    "NoSigners()",
    "StakeExpired()",
    "TableSuperseded(uint32,uint32)",
    "ThresholdNotMet(uint96,uint96)",
    "UnknownNonSigner(bytes32)",
];

fn is_about_stake(refusal: &Refusal) -> bool {
    let Refusal::Reverted(data) = refusal else { return false };
    STAKE_ERRORS.iter().any(|error| data.get(..4) == keccak256(error).get(..4))
}

impl Mirror {
    pub(super) async fn snapshot_at(&self, block: u32) -> Result<u32, MirrorError> {
        read(&self.chain, self.checker, abi::snapshotAtCall { homeBlock: block }, self.judged_at.hash).await
    }

    pub(super) async fn simulate_with_snapshots(&self, call: abi::deliverCall) -> Result<Simulation, MirrorError> {
        let block = call.batchBlock;
        let mut snapshots = vec![self.snapshot_at(block).await?];
        if self.is_former_copy {
            // Release 0.6 posted a change under a later block.
            snapshots.push(self.snapshot_at(u32::MAX).await?);
            snapshots.dedup();
        }
        for snapshot in snapshots.into_iter().filter(|snapshot| *snapshot != 0) {
            let mut trimmed = call.proof.clone();
            // The home of a follower accepts no non-signers without stake.
            if self.bridge.is_none() {
                let stakes = abi::hasStakeCall { snapshot, keys: proof::non_signers(&call.proof) };
                trimmed =
                    proof::with_stake(&trimmed, &read(&self.chain, self.checker, stakes, self.judged_at.hash).await?);
            }
            if let Some(simulation) = self.try_snapshot(&call, snapshot, &trimmed).await? {
                return Ok(simulation);
            }
            // A follower gets the change within minutes.
            if self.bridge.is_none()
                && let Some(completed) = proof::with_non_signers(&trimmed, self.departed(snapshot, block).await)
                && let Some(simulation) = self.try_snapshot(&call, snapshot, &completed).await?
            {
                return Ok(simulation);
            }
        }
        Ok(Err(Refusal::NoSnapshot(block)))
    }

    /// Returns `None` if the snapshot does not fit.
    async fn try_snapshot(
        &self,
        call: &abi::deliverCall,
        snapshot: u32,
        proof: &Bytes,
    ) -> Result<Option<Simulation>, MirrorError> {
        let number = snapshot.to_be_bytes();
        let proof = if self.is_former_copy { [&number[..], proof].concat().into() } else { proof.clone() };
        let simulation = self.try_delivery(&abi::deliverCall { proof, ..call.clone() }).await?;
        Ok(Some(simulation).filter(|simulation| !simulation.as_ref().is_err_and(is_about_stake)))
    }

    /// Returns the keys that the snapshot has, and the home had no longer at `block`. As non-signers, they let an answer count before the
    /// owner has posted their departure.
    async fn departed(&self, snapshot: u32, block: u32) -> Vec<[U256; 2]> {
        let keys = async {
            let present = self.home_keys(block).await?;
            let mut keys = self.home_keys(snapshot).await?;
            keys.retain(|key| !present.contains(key));
            Ok::<_, Error>(keys)
        };
        // The answer waits instead, so that it holds up no other. The next search of the history continues this one.
        self.home.env.timeout(HISTORY_TIMEOUT, Box::pin(keys)).await.and_then(Result::ok).unwrap_or_default()
    }

    async fn home_keys(&self, block: u32) -> Result<Vec<[U256; 2]>, Error> {
        let home: &dyn Chain = &*self.home.chain;
        let at = header(home, block.into()).await?.block;
        let registry = Registry::OperatorRegistry(self.home.registry);
        let set = self.history.answer(home, registry, Default::default(), &[0], at).await?.operators(at)?;
        Ok(set.operators.iter().filter_map(|operator| SolValue::abi_decode(&operator.g1).ok()).collect())
    }
}
