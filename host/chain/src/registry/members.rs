//! Registers an operator with EigenLayer and with an operator set, and reports the missing steps.
//!
//! An operator is in the next operator table once it is an EigenLayer operator, has a key for the set, has allocated stake to the set,
//! and has joined it. This module is stateless: every query reads the chain, so an interrupted registration resumes where it stopped.

use alloy_primitives::{Address, B256, Bytes, keccak256};
use alloy_sol_types::{SolCall, SolValue};
use eigenshift_bls::{ContractKey, PublicKey, Scheme, SecretKey, Signature};
use eigenshift_types::{OperatorId, Stake, TableRegistry};

use super::enrol::{abi as core, become_operator};
use super::table::{self, Table};
use super::{KeyProof, ecdsa, operator_set as abi, read};
use crate::{Chain, Error, Signer, TransactionRequest, Wallet};

/// `CurveType.ECDSA` of `KeyRegistrar`.
const ECDSA: u8 = 1;
/// `CurveType.BN254` of `KeyRegistrar`.
const BN254: u8 = 2;

/// An operator's on-chain registration status for an operator set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrationStatus {
    /// Whether the account is an operator of EigenLayer.
    pub is_operator: bool,
    /// The hash of the public key that the operator has registered for the set.
    pub key: Option<OperatorId>,
    /// The operator's allocation from each of the set's strategies.
    pub allocations: Vec<Allocation>,
    /// Whether the operator has joined the set.
    pub is_member: bool,
    /// The operator's weights in a table computed now. Empty if it has no stake in the set.
    pub weights: Vec<Stake>,
    /// The latest operator table in the certificate verifier contract.
    pub table: Option<Table>,
    /// Whether the operator is in that table. `None` if the source chain's endpoint has pruned the necessary state.
    pub is_in_table: Option<bool>,
}

/// A fraction of an operator's stake, in units of 1e-18.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allocation {
    pub strategy: Address,
    pub magnitude: u64,
    /// The change to `magnitude` that takes effect at `effect_block`. 0 if no change is pending.
    pub pending: i128,
    pub effect_block: u32,
}

/// The EigenLayer contracts on the source chain that manage an operator set.
pub struct OperatorSetContracts<'a> {
    source: &'a dyn Chain,
    operator_set: TableRegistry,
    key_registrar: Address,
    allocation_manager: Address,
    delegation: Address,
    at: B256,
}

impl<'a> OperatorSetContracts<'a> {
    /// Finds the contracts. All reads of the source chain see the state after its block `at`.
    pub async fn find(source: &'a dyn Chain, set: TableRegistry, at: B256) -> Result<Self, Error> {
        let key_registrar = read(source, set.registry, &abi::keyRegistrarCall {}, at).await?;
        let allocation_manager = read(source, set.registry, &abi::allocationManagerCall {}, at).await?;
        let delegation = read(source, allocation_manager, &abi::delegationCall {}, at).await?;
        Ok(Self { source, operator_set: set, key_registrar, allocation_manager, delegation, at })
    }

    /// Returns the address of the allocation manager, which stores the operators' allocations.
    #[must_use]
    pub const fn allocation_manager(&self) -> Address {
        self.allocation_manager
    }

    fn abi_set(&self) -> abi::OperatorSet {
        (&self.operator_set).into()
    }

    async fn query<C: SolCall>(&self, contract: Address, call: C) -> Result<C::Return, Error> {
        read(self.source, contract, &call, self.at).await
    }

    /// Reads an operator's registration status. `chain` is the AVS's chain, where the certificate verifier contract is deployed.
    pub async fn registration_status(&self, chain: &dyn Chain, operator: Address) -> Result<RegistrationStatus, Error> {
        let table = table::newest(chain, &self.operator_set, chain.head().await?.block.hash).await?;
        let is_in_table = match &table {
            None => Some(false),
            Some(table) => match table::operators(self.source, &self.operator_set, table).await {
                Ok(set) => Some(set.by_address(operator).is_some()),
                Err(Error::ForgottenState { .. }) => None,
                Err(error) => return Err(error),
            },
        };
        let calculator =
            self.query(self.operator_set.registry, abi::getOperatorTableCalculatorCall { set: self.abi_set() }).await?;
        let weights = self.query(calculator, abi::getOperatorWeightsCall { set: self.abi_set(), operator }).await?;
        let weights = weights.into_iter().map(Stake::from).collect();
        Ok(RegistrationStatus { weights, table, is_in_table, ..self.core_status(operator).await? })
    }

    /// Like [`Self::registration_status`], without weights and tables.
    pub async fn core_status(&self, operator: Address) -> Result<RegistrationStatus, Error> {
        Ok(RegistrationStatus {
            is_operator: self.query(self.delegation, core::isOperatorCall { operator }).await?,
            key: self.registered_key(operator).await?,
            allocations: self.allocations(operator).await?,
            is_member: table::is_member(self.source, &self.operator_set, operator, self.at).await?,
            weights: Vec::new(),
            table: None,
            is_in_table: None,
        })
    }

    /// Fails if the AVS has configured its set for keys of the other scheme.
    pub async fn check_scheme(&self, is_ecdsa: bool) -> Result<(), Error> {
        match self.curve_type().await? {
            found @ (ECDSA | BN254) if (found == ECDSA) != is_ecdsa => Err(Error::OtherScheme { is_ecdsa: !is_ecdsa }),
            _ => Ok(()),
        }
    }

    async fn curve_type(&self) -> Result<u8, Error> {
        self.query(self.key_registrar, abi::getOperatorSetCurveTypeCall { set: self.abi_set() }).await
    }

    /// A key of zeros is none. While anvil mines a registration, two reads at one block can disagree on whether it exists.
    async fn registered_key(&self, operator: Address) -> Result<Option<OperatorId>, Error> {
        if !self.query(self.key_registrar, abi::isRegisteredCall { set: self.abi_set(), operator }).await? {
            return Ok(None);
        }
        if self.curve_type().await? == ECDSA {
            let key =
                self.query(self.key_registrar, abi::getECDSAAddressCall { set: self.abi_set(), operator }).await?;
            return Ok((!key.is_zero()).then(|| ContractKey::Ecdsa(key).operator_id()));
        }
        let key = self.query(self.key_registrar, abi::getBN254KeyCall { set: self.abi_set(), operator }).await?;
        let point = key.g1.abi_encode();
        Ok(point.iter().any(|byte| *byte != 0).then(|| OperatorId(keccak256(point))))
    }

    async fn strategies(&self) -> Result<Vec<Address>, Error> {
        self.query(self.allocation_manager, abi::getStrategiesInOperatorSetCall { set: self.abi_set() }).await
    }

    async fn allocations(&self, operator: Address) -> Result<Vec<Allocation>, Error> {
        let mut allocations = Vec::new();
        for strategy in self.strategies().await? {
            let call = abi::getAllocationCall { operator, set: self.abi_set(), strategy };
            let found = self.query(self.allocation_manager, call).await?;
            let magnitude = found.currentMagnitude;
            let pending = found.pendingDiff;
            let effect_block = found.effectBlock;
            allocations.push(Allocation { strategy, magnitude, pending, effect_block });
        }
        Ok(allocations)
    }

    /// The transaction that makes the account an operator of EigenLayer.
    #[must_use]
    pub fn become_operator(&self, metadata_uri: &str) -> TransactionRequest {
        become_operator(self.delegation, metadata_uri)
    }

    /// The transaction that registers the operator's key for the set. EigenLayer accepts each key only once, for one operator and one set.
    pub async fn register_key(&self, operator: Address, key: &SecretKey) -> Result<TransactionRequest, Error> {
        let proof = self.prove_key(operator, key).await?;
        Ok(self.register_proven_key(operator, &proof))
    }

    /// Like [`Self::register_key`], for an ECDSA key that may be in a remote signer.
    pub async fn register_ecdsa_key(&self, operator: Address, key: &dyn Signer) -> Result<TransactionRequest, Error> {
        let proof = self.prove_ecdsa_key(operator, key).await?;
        Ok(self.register_proven_key(operator, &proof))
    }

    /// Like [`Self::register_key`], without the secret key.
    #[must_use]
    pub fn register_proven_key(&self, operator: Address, proof: &KeyProof) -> TransactionRequest {
        let data = key_data(&proof.key, &proof.public);
        let signature = proof.signature.encode();
        let call = abi::registerKeyCall { operator, set: self.abi_set(), keyData: data, signature };
        TransactionRequest::call(self.key_registrar, call.abi_encode())
    }

    /// Signs the registration of a key for this operator and this set.
    pub async fn prove_key(&self, operator: Address, key: &SecretKey) -> Result<KeyProof, Error> {
        match key {
            SecretKey::Bn254(_) => {
                let data = key_data(&key.contract_key(), &key.public_key());
                let call = abi::getBN254KeyRegistrationMessageHashCall { operator, set: self.abi_set(), keyData: data };
                Ok(KeyProof::new(key, self.query(self.key_registrar, call).await?))
            }
            SecretKey::Ecdsa(key) => {
                let wallet = Wallet::from_bytes(&key.to_bytes())?;
                self.prove_ecdsa_key(operator, &wallet).await
            }
            SecretKey::Bls12381(_) => {
                Err(Error::InvalidInput("operator sets support only BN254 and ECDSA keys".to_owned()))
            }
        }
    }

    /// Like [`Self::prove_key`], for an ECDSA key that may be in a remote signer.
    pub async fn prove_ecdsa_key(&self, operator: Address, key: &dyn Signer) -> Result<KeyProof, Error> {
        let TableRegistry { avs, id, .. } = self.operator_set;
        let address = key.address();
        let registration = abi::ECDSAKeyRegistration { operator, avs, operatorSetId: id, keyAddress: address };
        let message = ecdsa::typed_message(self.source, self.key_registrar, &registration, self.at).await?;
        let bytes = key.sign(&message).await?.as_bytes();
        let signature = Signature::decode(Scheme::Ecdsa, &bytes).map_err(|error| Error::Signer(error.to_string()))?;
        Ok(KeyProof { key: ContractKey::Ecdsa(address), public: PublicKey::Ecdsa(address), signature })
    }

    /// The transaction that allocates `percent` of the operator's stake in each of the set's strategies to the set. The AVS
    /// can slash this part.
    pub async fn allocate(&self, operator: Address, percent: u8) -> Result<TransactionRequest, Error> {
        let strategies = self.strategies().await?;
        let max_magnitudes_call = abi::getMaxMagnitudesCall { operator, strategies: strategies.clone() };
        let part = |whole: u64| whole / 100 * u64::from(percent.min(100));
        let magnitudes =
            self.query(self.allocation_manager, max_magnitudes_call).await?.into_iter().map(part).collect();
        let params = abi::AllocateParams { set: self.abi_set(), strategies, newMagnitudes: magnitudes };
        let call = abi::modifyAllocationsCall { operator, params: vec![params] };
        Ok(TransactionRequest::call(self.allocation_manager, call.abi_encode()))
    }

    /// The transaction with which an operator joins the set. `data` is for the AVS's own registrar, and usually empty.
    #[must_use]
    pub fn join(&self, operator: Address, data: Bytes) -> TransactionRequest {
        let params =
            core::RegisterParams { avs: self.operator_set.avs, operatorSetIds: vec![self.operator_set.id], data };
        TransactionRequest::call(
            self.allocation_manager,
            core::registerForOperatorSetsCall { operator, params }.abi_encode(),
        )
    }

    /// The transaction with which an operator leaves the set.
    #[must_use]
    pub fn leave(&self, operator: Address) -> TransactionRequest {
        let params =
            core::DeregisterParams { operator, avs: self.operator_set.avs, operatorSetIds: vec![self.operator_set.id] };
        TransactionRequest::call(self.allocation_manager, core::deregisterFromOperatorSetsCall { params }.abi_encode())
    }
}

/// Encodes a key for the `KeyRegistrar`: an ECDSA key's address, or both points of a BLS key.
fn key_data(key: &ContractKey, public: &PublicKey) -> Bytes {
    match key {
        ContractKey::Ecdsa(_) => key.encode(),
        _ => Bytes::from([key.encode().to_vec(), public.encode().to_vec()].concat()),
    }
}
