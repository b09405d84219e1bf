//! Registers an operator with EigenLayer and with an AVS's middleware, and reports the missing steps.
//!
//! This module is stateless: it reads the registration status from the chain, so an interrupted registration resumes where it stopped.

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_bls::{ContractKey, PublicKey, SecretKey, Signature};
use eigenshift_types::OperatorId;

use super::{KeyProof, REGISTERED, read};
use crate::{Chain, Error, TransactionRequest};

pub(super) mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]
    use super::sol;

    sol! {
        // Registry coordinator.
        function avs() external view returns (address);
        function allocationManager() external view returns (address);
        function stakeRegistry() external view returns (address);
        function socketRegistry() external view returns (address);
        function getOperatorId(address operator) external view returns (bytes32);
        function getOperatorStatus(address operator) external view returns (uint8);
        function quorumCount() external view returns (uint8);
        function getCurrentQuorumBitmap(bytes32 id) external view returns (uint192);
        function calculatePubkeyRegistrationMessageHash(address operator) external view returns (bytes32);
        function updateSocket(string socket) external;
        function getOperatorSocket(bytes32 id) external view returns (string);

        // Stake registry.
        function delegation() external view returns (address);
        function weightOfOperatorForQuorum(uint8 quorum, address operator) external view returns (uint96);
        function minimumStakeForQuorum(uint8 quorum) external view returns (uint96);

        // Delegation manager.
        function isOperator(address operator) external view returns (bool);
        function registerAsOperator(address delegationApprover, uint32 allocationDelay, string metadataUri) external;

        // Allocation manager.
        struct RegisterParams { address avs; uint32[] operatorSetIds; bytes data; }
        struct DeregisterParams { address operator; address avs; uint32[] operatorSetIds; }
        function registerForOperatorSets(address operator, RegisterParams params) external;
        function deregisterFromOperatorSets(DeregisterParams params) external;

        struct G1Point { uint256 X; uint256 Y; }
        struct G2Point { uint256[2] X; uint256[2] Y; }
        struct KeyParams { G1Point signature; G1Point g1; G2Point g2; }
    }
}

/// The middleware's registration type `NORMAL`. The other type, churn, replaces an existing operator in a full quorum.
const NORMAL: U256 = U256::ZERO;

/// An account's registration status with EigenLayer and with an AVS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrationStatus {
    /// Whether the account is an operator of EigenLayer.
    pub is_operator: bool,
    /// Whether the operator is registered with the AVS.
    pub is_registered: bool,
    /// The id (hash) of the operator's BLS public key in the registry.
    pub key: Option<OperatorId>,
    /// The operator's socket: a URL or other text that it has published in the registry.
    pub socket: String,
    pub quorums: Vec<QuorumStatus>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    pub number: u8,
    pub is_member: bool,
    /// The operator's stake that would count if it registered now.
    pub stake: u128,
    pub minimum_stake: u128,
}

/// An AVS's registry coordinator, and the contracts that it references.
pub struct Coordinator<'a> {
    chain: &'a dyn Chain,
    address: Address,
    avs: Address,
    allocations: Address,
    stakes: Address,
    sockets: Address,
    delegation: Address,
    at: B256,
}

impl<'a> Coordinator<'a> {
    /// Finds the contracts of an AVS. All reads see the state after the block `at`.
    pub async fn find(chain: &'a dyn Chain, address: Address, at: B256) -> Result<Self, Error> {
        let stakes = read(chain, address, &abi::stakeRegistryCall {}, at).await?;
        Ok(Self {
            chain,
            address,
            avs: read(chain, address, &abi::avsCall {}, at).await?,
            allocations: read(chain, address, &abi::allocationManagerCall {}, at).await?,
            stakes,
            sockets: read(chain, address, &abi::socketRegistryCall {}, at).await?,
            delegation: read(chain, stakes, &abi::delegationCall {}, at).await?,
            at,
        })
    }

    async fn query<C: SolCall>(&self, contract: Address, call: C) -> Result<C::Return, Error> {
        read(self.chain, contract, &call, self.at).await
    }

    pub async fn quorum_count(&self) -> Result<u8, Error> {
        self.query(self.address, abi::quorumCountCall {}).await
    }

    /// Reads an operator's registration status.
    pub async fn registration_status(&self, operator: Address, quorums: &[u8]) -> Result<RegistrationStatus, Error> {
        let key_id = self.query(self.address, abi::getOperatorIdCall { operator }).await?;
        let bitmap = U256::from(self.query(self.address, abi::getCurrentQuorumBitmapCall { id: key_id }).await?);
        let mut entries = Vec::with_capacity(quorums.len());
        for number in quorums {
            let quorum = *number;
            let stake = self.query(self.stakes, abi::weightOfOperatorForQuorumCall { quorum, operator }).await?;
            let minimum = self.query(self.stakes, abi::minimumStakeForQuorumCall { quorum }).await?;
            entries.push(QuorumStatus {
                number: quorum,
                is_member: bitmap.bit(quorum.into()),
                stake: stake.to(),
                minimum_stake: minimum.to(),
            });
        }
        Ok(RegistrationStatus {
            is_operator: self.query(self.delegation, abi::isOperatorCall { operator }).await?,
            is_registered: self.query(self.address, abi::getOperatorStatusCall { operator }).await? == REGISTERED,
            key: Some(OperatorId(key_id)).filter(|key| !key.0.is_zero()),
            socket: self.query(self.sockets, abi::getOperatorSocketCall { id: key_id }).await?,
            quorums: entries,
        })
    }

    /// The transaction that makes the account an operator of EigenLayer.
    #[must_use]
    pub fn become_operator(&self, metadata_uri: &str) -> TransactionRequest {
        become_operator(self.delegation, metadata_uri)
    }

    /// The transaction that registers an operator for quorums, with its BLS key and its socket.
    pub async fn register(
        &self,
        operator: Address,
        key: &SecretKey,
        socket: &str,
        quorums: &[u8],
    ) -> Result<TransactionRequest, Error> {
        let proof = self.prove_key(operator, key).await?;
        self.register_proven(operator, &proof, socket, quorums)
    }

    /// Signs the registration of a BLS key for this operator.
    pub async fn prove_key(&self, operator: Address, key: &SecretKey) -> Result<KeyProof, Error> {
        let digest = self.query(self.address, abi::calculatePubkeyRegistrationMessageHashCall { operator }).await?;
        Ok(KeyProof::new(key, digest))
    }

    /// Like [`Self::register`], without the secret key.
    pub fn register_proven(
        &self,
        operator: Address,
        key: &KeyProof,
        socket: &str,
        quorums: &[u8],
    ) -> Result<TransactionRequest, Error> {
        let points = (key.signature, key.key, key.public);
        let (Signature::Bn254(proof), ContractKey::Bn254(g1), PublicKey::Bn254(g2)) = points else {
            return Err(Error::InvalidInput("EigenLayer's middleware supports only BN254 keys".to_owned()));
        };
        let decoded = |error| Error::InvalidInput(format!("a BLS key: {error}"));
        let key = abi::KeyParams {
            signature: abi::G1Point::abi_decode(&proof.encode()).map_err(decoded)?,
            g1: abi::G1Point::abi_decode(&g1.encode()).map_err(decoded)?,
            g2: abi::G2Point::abi_decode(&g2.encode()).map_err(decoded)?,
        };
        let call = abi::registerForOperatorSetsCall {
            operator,
            params: abi::RegisterParams {
                avs: self.avs,
                operatorSetIds: sets(quorums),
                data: (NORMAL, socket.to_owned(), key).abi_encode_params().into(),
            },
        };
        Ok(TransactionRequest::call(self.allocations, call.abi_encode()))
    }

    /// The transaction with which an operator leaves quorums.
    #[must_use]
    pub fn deregister(&self, operator: Address, quorums: &[u8]) -> TransactionRequest {
        let params = abi::DeregisterParams { operator, avs: self.avs, operatorSetIds: sets(quorums) };
        TransactionRequest::call(self.allocations, abi::deregisterFromOperatorSetsCall { params }.abi_encode())
    }

    /// The transaction that changes the operator's published socket.
    #[must_use]
    pub fn update_socket(&self, socket: &str) -> TransactionRequest {
        let data: Bytes = abi::updateSocketCall { socket: socket.to_owned() }.abi_encode().into();
        TransactionRequest::call(self.address, data)
    }
}

/// The transaction that makes its sender an EigenLayer operator, with an allocation delay of zero.
pub(super) fn become_operator(delegation: Address, metadata_uri: &str) -> TransactionRequest {
    let call = abi::registerAsOperatorCall {
        delegationApprover: Address::ZERO,
        allocationDelay: 0,
        metadataUri: metadata_uri.to_owned(),
    };
    TransactionRequest::call(delegation, call.abi_encode())
}

/// Returns the ids of EigenLayer's operator sets that belong to the middleware's quorums. A set's id equals its quorum's number.
fn sets(quorums: &[u8]) -> Vec<u32> {
    quorums.iter().map(|quorum| u32::from(*quorum)).collect()
}
