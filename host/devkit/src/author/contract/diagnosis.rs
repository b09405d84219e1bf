//! Finds out why a contract would refuse the plugin's transaction.
//!
//! The transaction is simulated with a stub in place of the certificate checker. The stub reverts with its calldata,
//! which reveals the digest that the contract has computed. This needs only `eth_call` with a state override.

use alloy_dyn_abi::{DynSolType, DynSolValue};
use alloy_json_abi::{Function, JsonAbi};
use alloy_primitives::{B256, Bytes, hex};
use alloy_sol_types::SolValue;
use async_trait::async_trait;
use eigenshift_chain::{Error as ChainError, TransactionRequest};

use super::arguments::{declarations, types};
use super::{signatures, writing_functions};

/// Maximum number of argument orders that are simulated.
const MAX_SWAPS: usize = 16;

/// The start of both stubs. A call that is too short to have a certificate, such as `isRegistered`, returns true.
const DISPATCH: [u8; 18] = hex!(
    "60833611601157" // if calldatasize() > 131, jump to the end
    "6001600052" // mstore(0, 1)
    "60206000f3" // return(0, 32)
    "5b"
);

/// Reverts with a zero word, which no contract's error begins with, and the calldata.
const ECHO: [u8; 10] = hex!(
    "366000602037" // calldatacopy(32, 0, calldatasize())
    "596000fd" // revert(0, msize())
);

/// Returns the bytes that follow the code, padded with zeros.
const REPLY: [u8; 10] = hex!(
    "38601c600039" // codecopy(0, 28, codesize())
    "386000f3" // return(0, codesize())
);

/// Why the contract does not accept an answer.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "the digests differ: the plugin signs {plugin}, but the contract checks {contract}; if you have changed the \
         contract, run `eigenshift plugin build`. Otherwise hash the same values in the same order on both sides, and \
         submit the response that was signed"
    )]
    Digest { plugin: String, contract: B256 },
    /// Positions start at 1.
    #[error("`submit` has swapped arguments {first} and {second} of {function}: exchange them")]
    Swapped { first: usize, second: usize, function: String },
    #[error("the contract has no function with the selector {selector}: let `submit` call one of {known}")]
    UnknownSelector { selector: Bytes, known: String },
    #[error("the calldata of `submit` does not match {function}: check the order and the types of the arguments")]
    Calldata { function: String },
    #[error(transparent)]
    Chain(#[from] ChainError),
}

/// A chain on which the checker's code can be replaced.
#[async_trait]
pub trait Simulator: Sync {
    async fn with_checker(&self, code: Bytes, request: TransactionRequest) -> Result<(), ChainError>;
}

/// What the contract does up to its first signature check.
#[derive(Debug)]
pub enum Probe {
    Checks {
        digest: B256,
        quorums: Bytes,
    },
    /// It reverts before the check, or catches the checker's error and reverts with its own.
    Reverts(Bytes),
    /// It succeeds without a valid certificate.
    Succeeds,
}

impl Probe {
    fn checks_one_of(&self, signed: &[B256]) -> bool {
        matches!(self, Self::Checks { digest, .. } if signed.contains(digest))
    }

    /// The quorums that must sign. Assumes quorum 0 if the contract has not revealed them.
    pub fn quorums(&self) -> Vec<u8> {
        match self {
            Self::Checks { quorums, .. } => quorums.to_vec(),
            Self::Reverts(_) | Self::Succeeds => vec![0],
        }
    }
}

async fn probe(chain: &dyn Simulator, request: TransactionRequest) -> Result<Probe, ChainError> {
    let code = Bytes::from([DISPATCH.to_vec(), ECHO.to_vec()].concat());
    let data = match chain.with_checker(code, request).await {
        Ok(()) => return Ok(Probe::Succeeds),
        Err(ChainError::Reverted(data)) => data,
        Err(error) => return Err(error),
    };
    // Both `checkCertificate` and `checkSignatures` begin with the digest and the quorums.
    let arguments = data.get(32 + 4..).filter(|_| data.starts_with(&[0; 32]));
    Ok(match arguments.and_then(|arguments| <(B256, Bytes)>::abi_decode_params(arguments).ok()) {
        Some((digest, quorums)) => Probe::Checks { digest, quorums },
        None => Probe::Reverts(data),
    })
}

/// Returns the code of a checker that reports all stake of these quorums as signed.
pub fn accepting_checker(quorums: &[u8]) -> Bytes {
    let stakes = vec![u64::MAX; quorums.len()];
    let reply = (stakes.clone(), stakes).abi_encode_params();
    [DISPATCH.to_vec(), REPLY.to_vec(), reply].concat().into()
}

/// Checks that the contract computes one of the `signed` digests from this transaction. Fails if the plugin is known
/// to be at fault. `abi` is that of the transaction's recipient.
pub async fn diagnose(
    chain: &dyn Simulator,
    abi: Option<&JsonAbi>,
    request: &TransactionRequest,
    signed: &[B256],
) -> Result<Probe, Refusal> {
    let outcome = probe(chain, request.clone()).await?;
    if outcome.checks_one_of(signed) {
        return Ok(outcome);
    }
    // Swapped arguments can cause any error, and also another digest. If undoing a swap helps, it is the cause.
    let candidates = abi.map(|abi| swaps(abi, &request.data)).unwrap_or_default();
    for (data, cause) in candidates {
        let corrected = probe(chain, TransactionRequest { data, ..request.clone() }).await;
        if corrected.is_ok_and(|corrected| corrected.checks_one_of(signed)) {
            return Err(cause);
        }
    }
    let cause = match &outcome {
        Probe::Checks { digest, .. } => {
            let plugin = signed.iter().map(B256::to_string).collect::<Vec<_>>().join(" and ");
            Some(Refusal::Digest { plugin, contract: *digest })
        }
        // Solidity's dispatcher and decoder revert without data.
        Probe::Reverts(data) if data.is_empty() => abi.and_then(|abi| abi_mismatch(abi, &request.data)),
        Probe::Reverts(_) | Probe::Succeeds => None,
    };
    cause.map_or(Ok(outcome), Err)
}

fn describe(function: &Function) -> String {
    format!("{}({})", function.name, declarations(&function.inputs))
}

/// Decodes calldata, if it is the standard encoding of these types after any selector.
fn decode(kinds: Vec<DynSolType>, calldata: &[u8]) -> Option<Vec<DynSolValue>> {
    let body = calldata.get(4..)?;
    let values = DynSolType::Tuple(kinds).abi_decode_params(body).ok()?;
    values.as_tuple().filter(|_| values.abi_encode_params() == body).map(<[DynSolValue]>::to_vec)
}

/// Returns each way to read the calldata as a call with two arguments swapped: the corrected calldata, and the cause.
fn swaps(abi: &JsonAbi, calldata: &[u8]) -> Vec<(Bytes, Refusal)> {
    let mut found = Vec::new();
    for function in writing_functions(abi) {
        let declared = types(&function.inputs).unwrap_or_default();
        for (first, second) in (0..declared.len()).flat_map(|second| (0..second).map(move |first| (first, second))) {
            let mut kinds = declared.clone();
            kinds.swap(first, second);
            let Some(mut values) = decode(kinds, calldata) else { continue };
            values.swap(first, second);
            let corrected = [function.selector().to_vec(), DynSolValue::Tuple(values).abi_encode_params()].concat();
            // If only the selector changes, the arguments are not the cause.
            if corrected.get(4..) != calldata.get(4..) {
                let cause = Refusal::Swapped { first: first + 1, second: second + 1, function: describe(function) };
                found.push((Bytes::from(corrected), cause));
            }
            if found.len() == MAX_SWAPS {
                return found;
            }
        }
    }
    found
}

fn abi_mismatch(abi: &JsonAbi, calldata: &[u8]) -> Option<Refusal> {
    match abi.functions().find(|function| calldata.starts_with(function.selector().as_slice())) {
        Some(function) => {
            let decoded = decode(types(&function.inputs).ok()?, calldata);
            decoded.is_none().then(|| Refusal::Calldata { function: describe(function) })
        }
        None if abi.fallback.is_some() => None,
        None => Some(Refusal::UnknownSelector {
            selector: Bytes::copy_from_slice(calldata.get(..4).unwrap_or(calldata)),
            known: signatures(writing_functions(abi)),
        }),
    }
}
