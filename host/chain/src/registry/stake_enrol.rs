//! Registers an operator with an `ECDSAStakeRegistry`, and reports the missing steps.
//!
//! This module is stateless: it reads the registration status from the chain, so an interrupted registration resumes where it stopped.

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolCall, sol};
use eigenshift_types::{CollectTree, Stake};

use super::enrol::{abi as core, become_operator};
use super::stake::Checkpoints;
use super::{ecdsa, read};
use crate::{Chain, Error, Signer, TransactionRequest};

pub(super) mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]
    use super::sol;

    sol! {
        // Stake registry.
        struct SignatureWithSaltAndExpiry { bytes signature; bytes32 salt; uint256 expiry; }
        function registerOperatorWithSignature(SignatureWithSaltAndExpiry signature, address signingKey) external;
        function updateOperatorSigningKey(address signingKey) external;
        function updateOperators(address[] operators) external;
        function deregisterOperator() external;
        function operatorRegistered(address operator) external view returns (bool);
        function getOperatorWeight(address operator) external view returns (uint256);
        function getLastCheckpointOperatorWeight(address operator) external view returns (uint256);
        function minimumWeight() external view returns (uint256);
        function getLastCheckpointThresholdWeight() external view returns (uint256);

        // Service manager.
        function avsDirectory() external view returns (address);

        // AVS directory.
        struct OperatorAVSRegistration { address operator; address avs; bytes32 salt; uint256 expiry; }
    }
}

/// An account's registration status with a stake registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistrationStatus {
    pub is_registered: bool,
    /// Address of the signing key that the operator registered last.
    pub key: Option<Address>,
    /// The weight that counts for new tasks. It changes only when somebody calls `updateOperators`.
    pub weight: Stake,
    /// The weight that the operator's delegated shares are worth now. 0 if they are below `minimum_weight`.
    pub current_weight: Stake,
    pub minimum_weight: Stake,
    pub total_weight: Stake,
    /// The absolute weight that must sign. The registry enforces it in addition to the cluster's threshold.
    pub threshold_weight: Stake,
}

/// An AVS's stake registry and service manager. All reads see the state after the block `at`.
pub struct StakeRegistryContracts<'a> {
    pub chain: &'a dyn Chain,
    pub registry: Address,
    pub service_manager: Address,
    pub at: B256,
}

impl StakeRegistryContracts<'_> {
    async fn query<C: SolCall>(&self, contract: Address, call: C) -> Result<C::Return, Error> {
        read(self.chain, contract, &call, self.at).await
    }

    pub async fn registration_status(&self, operator: Address) -> Result<RegistrationStatus, Error> {
        let mut checkpoints = Checkpoints::default();
        checkpoints.read(self.chain, self.registry, &[operator].into_iter().collect_tree(), self.at).await?;
        let own = checkpoints.accounts.get(&operator);
        Ok(RegistrationStatus {
            is_registered: self.query(self.registry, abi::operatorRegisteredCall { operator }).await?,
            key: own.map(|own| own.key).filter(|key| !key.is_zero()),
            weight: own.map(|own| own.weight.into()).unwrap_or_default(),
            current_weight: self.query(self.registry, abi::getOperatorWeightCall { operator }).await?.into(),
            minimum_weight: self.query(self.registry, abi::minimumWeightCall {}).await?.into(),
            total_weight: checkpoints.total.into(),
            threshold_weight: self.query(self.registry, abi::getLastCheckpointThresholdWeightCall {}).await?.into(),
        })
    }

    async fn directory(&self) -> Result<Address, Error> {
        self.query(self.service_manager, abi::avsDirectoryCall {}).await
    }

    /// Returns the transaction that makes the account an operator of EigenLayer. `None` if it is one already.
    pub async fn become_operator(
        &self,
        operator: Address,
        metadata_uri: &str,
    ) -> Result<Option<TransactionRequest>, Error> {
        let delegation = self.query(self.directory().await?, core::delegationCall {}).await?;
        let is_operator = self.query(delegation, core::isOperatorCall { operator }).await?;
        Ok((!is_operator).then(|| become_operator(delegation, metadata_uri)))
    }

    /// Returns the transaction that registers the operator with this signing key. The operator's account signs its consent, which is valid
    /// until `expiry` (Unix seconds), and must also send the transaction. `salt` must be new.
    pub async fn register(
        &self,
        operator: &dyn Signer,
        key: Address,
        salt: B256,
        expiry: u64,
    ) -> Result<TransactionRequest, Error> {
        let expiry = U256::from(expiry);
        let consent =
            abi::OperatorAVSRegistration { operator: operator.address(), avs: self.service_manager, salt, expiry };
        let message = ecdsa::typed_message(self.chain, self.directory().await?, &consent, self.at).await?;
        let signature = operator.sign(&message).await?.as_bytes().into();
        let signature = abi::SignatureWithSaltAndExpiry { signature, salt, expiry };
        Ok(self.call(&abi::registerOperatorWithSignatureCall { signature, signingKey: key }))
    }

    /// The transaction that replaces its sender's signing key. Tasks with an earlier reference block still need the old key.
    #[must_use]
    pub fn replace_key(&self, key: Address) -> TransactionRequest {
        self.call(&abi::updateOperatorSigningKeyCall { signingKey: key })
    }

    /// The transaction that sets an operator's weight to its current value. Any account may send it.
    #[must_use]
    pub fn update_weight(&self, operator: Address) -> TransactionRequest {
        self.call(&abi::updateOperatorsCall { operators: vec![operator] })
    }

    /// The transaction with which its sender leaves the registry.
    #[must_use]
    pub fn deregister(&self) -> TransactionRequest {
        self.call(&abi::deregisterOperatorCall {})
    }

    fn call(&self, call: &impl SolCall) -> TransactionRequest {
        TransactionRequest::call(self.registry, call.abi_encode())
    }
}
