//! Registration with an `ECDSAStakeRegistry`.

use eigenshift_chain::registry::stake_enrol::{RegistrationStatus, StakeRegistryContracts};
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_types::Address;

use super::steps::{BECOME_OPERATOR, REGISTER};
use super::{Operator, OperatorError, Shortfall};
use crate::ServiceError;

/// How long the operator's consent to its registration stays valid, in seconds.
const CONSENT_LIFETIME_SECONDS: u64 = 3600;

const REPLACE_KEY: &str = "replace the signing key";

pub(super) fn shortfall(status: &RegistrationStatus) -> Option<Shortfall> {
    if !status.is_registered || !status.weight.get().is_zero() {
        return None;
    }
    Some(Shortfall::BelowMinimumWeight(status.minimum_weight))
}

impl Operator {
    pub(super) async fn stake_contracts(&self) -> Result<StakeRegistryContracts<'_>, ServiceError> {
        Ok(StakeRegistryContracts {
            chain: &self.chain,
            registry: self.avs.registry,
            service_manager: self.avs.eigenlayer_avs.unwrap_or(self.avs.service_manager),
            at: self.chain.head().await?.block.hash,
        })
    }

    /// Reads the operator's entry in a stake registry.
    pub async fn stake_status(&self) -> Result<RegistrationStatus, ServiceError> {
        Ok(self.stake_contracts().await?.registration_status(self.wallet.address()).await?)
    }

    fn signing_address(&self) -> Address {
        self.key.contract_key().address().unwrap_or_default()
    }

    /// Does the same as `next_step` for a stake registry.
    pub(super) async fn stake_registry_step(
        &self,
        metadata_url: &str,
    ) -> Result<Option<(&'static str, TransactionRequest)>, ServiceError> {
        let contracts = self.stake_contracts().await?;
        let account = self.wallet.address();
        let key = self.signing_address();
        let status = contracts.registration_status(account).await?;
        if !status.is_registered {
            if let Some(request) = contracts.become_operator(account, metadata_url).await? {
                return Ok(Some((BECOME_OPERATOR, request)));
            }
            if self.wallet.is_elsewhere() {
                return Err(OperatorError::ConsentNeedsKey { key }.into());
            }
            let expiry = self.chain.head().await?.timestamp.saturating_add(CONSENT_LIFETIME_SECONDS);
            let request = contracts.register(self.wallet.as_ref(), key, self.env.random_32().into(), expiry).await?;
            return Ok(Some((REGISTER, request)));
        }
        match status.key.filter(|registered| *registered != key) {
            // Hello World's script registers the operator's own account, which a node never signs with.
            Some(registered) if registered != account && !self.replace_key => {
                return Err(OperatorError::OtherStakeKey(registered).into());
            }
            None if status.key.is_some() => {}
            _ => return Ok(Some((REPLACE_KEY, contracts.replace_key(key)))),
        }
        // Nobody updates weights automatically. Small differences are left to the AVS's team.
        let is_missing_weight = status.weight.get().is_zero() && !status.current_weight.get().is_zero();
        Ok(is_missing_weight.then(|| ("update the operator's weight", contracts.update_weight(account))))
    }
}
