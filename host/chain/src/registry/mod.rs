//! Read operator sets from the AVS's registry contract, and encode the calls that register operators.
//!
//! An AVS registers its operators with EigenLayer's middleware, or with this project's registry. The latter has one contract for each
//! curve: `OperatorRegistry` (BN254) and `OperatorRegistry12381` (BLS12-381).
//!
//! An AVS can also use an EigenLayer operator set without the middleware: see [`members`], and [`snapshots`] with [`follower`],
//! or [`table`]. Its keys may be ECDSA keys, as those of an `ECDSAStakeRegistry` are: see [`ecdsa_table`], [`stake`] and [`stake_enrol`].
//!
//! [`verify`] checks an encoded proof against a registry of any kind. [`history`] reads the operators of blocks whose
//! state is pruned. [`permissions`] reads who acts for an operator, and [`slashing`] who can slash it.

mod bls12381;
mod bn254;
mod changes;
mod ecdsa;
pub mod ecdsa_table;
pub mod enrol;
pub mod follower;
pub mod history;
pub mod members;
mod middleware;
mod operator_set;
pub mod permissions;
mod proof;
pub mod slashing;
pub mod snapshots;
pub mod stake;
pub mod stake_enrol;
mod state;
pub mod table;
pub mod transport;
pub mod verify;
pub mod waits;

use alloy_primitives::{Address, B256, Bytes, aliases::U96};
use alloy_sol_types::{SolCall, sol};
use eigenshift_aggregation::ContractParts;
use eigenshift_aggregation::eigenlayer::CheckSignaturesIndices;
use eigenshift_bls::{ContractKey, Curve, PublicKey, Signature};
use eigenshift_types::{BlockRef, OperatorSet, Registry, Stake, StakeSet};
use serde::Deserialize;

pub use self::proof::KeyProof;
use crate::{Chain, Error};

/// Maximum number of operators in one set. The ledger (the Raft state machine) stores each set that a task uses.
pub const MAX_OPERATORS: usize = 1024;

/// `OperatorStatus.REGISTERED` of the middleware. The other values are 0 (never registered) and 2 (deregistered).
const REGISTERED: u8 = 1;

mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contract's interface")]
    use super::sol;

    sol! {
        function isRegistered(address operator) external view returns (bool);
        function getOperatorStatus(address operator) external view returns (uint8);
        function pubkeyRegistrationDigest(address operator) external view returns (bytes32);
        function allow(address[] operators) external;
        function deregister() external;
        function setStakes(address operator, uint8[] quorums, uint96[] stakes) external;
    }
}

/// The form in which the AVS's contract accepts a certificate.
#[derive(Clone, Debug)]
pub enum ProofForm {
    /// `SignatureParams` of this project's own registry for this curve.
    SignatureParams(Curve),
    /// `NonSignerStakesAndSignature` of EigenLayer's middleware. It includes the indices into the middleware's stake and key histories for
    /// the task's block.
    Middleware(CheckSignaturesIndices),
    /// `signatureData` of an `ECDSAStakeRegistry`, for this reference block.
    StakeRegistry { block: u32 },
    /// `BN254Certificate` or `ECDSACertificate` of EigenLayer's certificate verifier contracts, for operator tables.
    Table {
        /// Reference timestamp of the task's operator table.
        time: u32,
        /// The message from which the signed digest is derived, see [`SigningDomain`](eigenshift_types::SigningDomain).
        message: B256,
    },
}

impl ProofForm {
    /// Chooses the form for a registry. For the middleware, reads the history indices of the block `reference` from the chain. For an
    /// operator set, build a [`ProofForm::Table`] instead.
    #[eigenshift_env::boxed]
    pub async fn read(
        chain: &dyn Chain,
        registry: Registry,
        curve: Curve,
        parts: &ContractParts,
        reference: BlockRef,
    ) -> Result<Self, Error> {
        match registry {
            Registry::OperatorRegistry(_) | Registry::StakeRegistry(_) => Ok(Self::SignatureParams(curve)),
            Registry::Middleware { address } => {
                middleware::indices(chain, address, parts, reference).await.map(Self::Middleware)
            }
            Registry::EcdsaStakeRegistry(_) => match u32::try_from(reference.number) {
                Ok(block) => Ok(Self::StakeRegistry { block }),
                Err(_) => Err(Error::InvalidInput("a stake registry counts blocks with 32 bits".to_owned())),
            },
            Registry::OperatorSet(_) | Registry::EcdsaOperatorSet(_) => Err(needs_table()),
        }
    }

    /// Returns the ABI encoding of the last argument of `checkSignatures`: the signature and the non-signers. Validating a point can take
    /// 0.1 ms, so call this function on the thread pool for curve arithmetic.
    pub fn encode(self, parts: &ContractParts) -> Result<Bytes, Error> {
        match self {
            Self::SignatureParams(Curve::Bn254) => bn254::proof(parts),
            Self::SignatureParams(Curve::Bls12381) => bls12381::proof(parts),
            Self::Middleware(indices) => middleware::proof(parts, indices),
            Self::StakeRegistry { block } => ecdsa::stake_proof(parts, block),
            Self::Table { time, message } if parts.ecdsa_signers.is_empty() => table::proof(parts, time, message),
            Self::Table { time, message } => ecdsa::table_proof(parts, time, message),
        }
    }
}

fn check_quorums(quorums: &[u8]) -> Result<(), Error> {
    if quorums.is_empty() || !quorums.is_sorted_by(|a, b| a < b) {
        return Err(Error::InvalidInput("quorum numbers must be non-empty and strictly ascending".to_owned()));
    }
    Ok(())
}

fn needs_table() -> Error {
    Error::InvalidInput("this function does not support operator sets, which need a specific operator table".to_owned())
}

/// A registry's undecoded operator state. Two reads compare equal as long as the operators have not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    registry: Registry,
    curve: Curve,
    quorums: Vec<u8>,
    bytes: Bytes,
}

/// Reads the undecoded operator state of the given quorums at a block. `curve` is the curve of the operators' keys. For an EigenLayer
/// operator set, use [`table::operators`]; for a stake registry, a [`stake::Reader`].
#[eigenshift_env::boxed]
pub async fn answer(
    chain: &dyn Chain,
    registry: Registry,
    curve: Curve,
    quorums: &[u8],
    at: BlockRef,
) -> Result<Answer, Error> {
    check_quorums(quorums)?;
    // `at` may come from another node. Its block number becomes part of the set, so check that the number matches the hash.
    if chain.header_by_hash(at.hash).await?.is_none_or(|header| header.block != at) {
        return Err(Error::UnknownBlock(at.hash));
    }
    let numbers = quorums.to_vec();
    let bytes = match (registry, curve) {
        (Registry::OperatorRegistry(_) | Registry::StakeRegistry(_), Curve::Bn254) => {
            call_registry(chain, registry.checker(), &bn254::abi::operatorStateCall { quorums: numbers }, at.hash)
                .await?
        }
        (Registry::OperatorRegistry(_) | Registry::StakeRegistry(_), Curve::Bls12381) => {
            call_registry(chain, registry.checker(), &bls12381::abi::operatorStateCall { quorums: numbers }, at.hash)
                .await?
        }
        (Registry::Middleware { address }, _) => middleware::read_state(chain, address, numbers, at).await?,
        (Registry::OperatorSet(_) | Registry::EcdsaOperatorSet(_) | Registry::EcdsaStakeRegistry(_), _) => {
            return Err(needs_table());
        }
    };
    Ok(Answer { registry, curve, quorums: quorums.to_vec(), bytes })
}

impl Answer {
    /// Decodes the operators, as they are at the block `at`.
    ///
    /// The keys have the encodings of [`ContractKey::encode`] (G1) and [`PublicKey::encode`] (G2). Over BN254 a G1 key has
    /// 64 bytes and a G2 key 128. Over BLS12-381 a G1 key has 96 bytes and the G2 key is empty, because the G1 key also
    /// verifies signatures. Over BLS12-381 this function checks that each key is in its group, which takes about 0.1 ms per
    /// key.
    pub fn operators(&self, at: BlockRef) -> Result<OperatorSet, Error> {
        let Self { registry, curve, quorums, bytes } = self;
        match (registry, curve) {
            (Registry::OperatorRegistry(_) | Registry::StakeRegistry(_), Curve::Bn254) => {
                bn254::state(decode::<bn254::abi::operatorStateCall>(registry.checker(), bytes)?).into_set(quorums, at)
            }
            (Registry::OperatorRegistry(_) | Registry::StakeRegistry(_), Curve::Bls12381) => {
                bls12381::state(decode::<bls12381::abi::operatorStateCall>(registry.checker(), bytes)?)?
                    .into_set(quorums, at)
            }
            (Registry::Middleware { .. }, _) => middleware::operators(bytes, quorums, at),
            (Registry::OperatorSet(_) | Registry::EcdsaOperatorSet(_) | Registry::EcdsaStakeRegistry(_), _) => {
                Err(needs_table())
            }
        }
    }
}

/// Reads and decodes the operators of the given quorums at a block, even if its state is pruned. See [`answer`].
#[eigenshift_env::boxed]
pub async fn operators(
    chain: &dyn Chain,
    registry: Registry,
    curve: Curve,
    quorums: &[u8],
    at: BlockRef,
) -> Result<OperatorSet, Error> {
    let history = history::History::default();
    if let Registry::EcdsaStakeRegistry(registry) = &registry {
        return history.stakes(chain, registry, Vec::new(), at).await;
    }
    history.answer(chain, registry, curve, quorums, at).await?.operators(at)
}

/// Returns whether an account is a registered operator at a block. `chain` is the chain of the registry: for an operator
/// set that is the source chain. In a stake registry, an operator without weight does not count.
#[eigenshift_env::boxed]
pub async fn is_registered(chain: &dyn Chain, registry: Registry, operator: Address, at: B256) -> Result<bool, Error> {
    match registry {
        Registry::OperatorRegistry(address) | Registry::StakeRegistry(StakeSet { registry: address, .. }) => {
            read(chain, address, &abi::isRegisteredCall { operator }, at).await
        }
        Registry::Middleware { address } => {
            let status = read(chain, address, &abi::getOperatorStatusCall { operator }, at).await?;
            Ok(status == REGISTERED)
        }
        Registry::OperatorSet(set) | Registry::EcdsaOperatorSet(set) => {
            table::is_member(chain, &set, operator, at).await
        }
        Registry::EcdsaStakeRegistry(registry) => {
            // Any EigenLayer operator can register without stake. Only a registered operator has weight.
            let weight = stake_enrol::abi::getLastCheckpointOperatorWeightCall { operator };
            Ok(!read(chain, registry.address, &weight, at).await?.is_zero())
        }
    }
}

/// Reads the digest that an operator signs with its BLS key, to prove at registration that it has the secret key. Works
/// with this project's registries, not with EigenLayer's middleware.
#[eigenshift_env::boxed]
pub async fn pubkey_registration_digest(
    chain: &dyn Chain,
    registry: Address,
    operator: Address,
    at: B256,
) -> Result<B256, Error> {
    read(chain, registry, &abi::pubkeyRegistrationDigestCall { operator }, at).await
}

/// Returns the calldata with which the registry's owner allows operators to register. Works with this project's
/// registries, not with EigenLayer's middleware.
#[must_use]
pub fn allow_calldata(operators: &[Address]) -> Bytes {
    abi::allowCall { operators: operators.to_vec() }.abi_encode().into()
}

/// Returns the calldata with which an operator registers its BLS key, in the registry of the key's curve.
///
/// `proof` is the signature of [`pubkey_registration_digest`]; the contract checks it. `key` and `public` belong to one
/// [`SecretKey`](eigenshift_bls::SecretKey). Over BLS12-381 they are the same point.
pub fn register_calldata(proof: &Signature, key: &ContractKey, public: &PublicKey) -> Result<Bytes, Error> {
    match (proof, key, public) {
        (Signature::Bn254(proof), ContractKey::Bn254(key), PublicKey::Bn254(public)) => {
            Ok(bn254::register_calldata(proof, key, public))
        }
        (Signature::Bls12381(proof), ContractKey::Bls12381(key), PublicKey::Bls12381(public)) if key == public => {
            Ok(bls12381::register_calldata(proof, key))
        }
        _ => Err(Error::InvalidInput("proof and keys must be of one curve and one secret key".to_owned())),
    }
}

/// Returns the calldata with which an operator leaves the registry. Works with this project's registries, not with
/// EigenLayer's middleware.
#[must_use]
pub fn deregister_calldata() -> Bytes {
    abi::deregisterCall {}.abi_encode().into()
}

/// Returns the calldata with which the registry's owner sets an operator's stakes, as pairs of quorum number and stake.
/// Works with this project's registries, not with EigenLayer's middleware. Stakes saturate at 2^96 - 1.
#[must_use]
pub fn set_stakes_calldata(operator: Address, stakes: &[(u8, Stake)]) -> Bytes {
    let call = abi::setStakesCall {
        operator,
        quorums: stakes.iter().map(|(quorum, _)| *quorum).collect(),
        stakes: stakes.iter().map(|(_, stake)| U96::saturating_from(stake.get())).collect(),
    };
    call.abi_encode().into()
}

#[derive(Deserialize)]
struct Reader {
    code: Bytes,
}

/// Runs a function of an undeployed contract, in the state after the block `at`. `compiled` is the compiler's output for a contract in
/// `contracts/readers`.
async fn run_reader<C: SolCall>(chain: &dyn Chain, compiled: &str, call: &C, at: B256) -> Result<Bytes, Error> {
    let reader: Reader =
        serde_json::from_str(compiled).map_err(|error| Error::InvalidInput(format!("a reader's code: {error}")))?;
    let why = "the registry's contracts do not implement EigenLayer's interfaces";
    map_empty_revert(chain.run_code(reader.code, call.abi_encode().into(), at).await, || Error::malformed(why))
}

async fn read<C: SolCall>(chain: &dyn Chain, registry: Address, call: &C, at: B256) -> Result<C::Return, Error> {
    decode::<C>(registry, &call_registry(chain, registry, call, at).await?)
}

async fn call_registry<C: SolCall>(chain: &dyn Chain, registry: Address, call: &C, at: B256) -> Result<Bytes, Error> {
    map_empty_revert(chain.call(registry, call.abi_encode().into(), at).await, || no_registry::<C>(registry))
}

/// Replaces a revert without a reason by `error()`: a contract that lacks the called function reverts in that way.
fn map_empty_revert(result: Result<Bytes, Error>, error: impl FnOnce() -> Error) -> Result<Bytes, Error> {
    match result {
        Err(Error::Reverted(reason)) if reason.is_empty() => Err(error()),
        result => result,
    }
}

fn decode<C: SolCall>(registry: Address, output: &Bytes) -> Result<C::Return, Error> {
    C::abi_decode_returns_validate(output).map_err(|_| no_registry::<C>(registry))
}

fn no_registry<C: SolCall>(address: Address) -> Error {
    Error::malformed(format_args!("{address} does not respond to {} like a registry", C::SIGNATURE))
}
