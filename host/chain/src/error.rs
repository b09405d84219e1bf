//! The error of this crate.

use alloy_primitives::{Address, B256, Bytes, U256};
use eigenshift_env::http::HttpError;

use crate::revert::explain;

/// The JSON-RPC code with which geth refuses expired history (EIP-4444).
pub(crate) const PRUNED_HISTORY: i64 = 4444;

/// How endpoints name an exceptional halt of the EVM, in lower case and without separators. They share no error code for it.
const HALTS: [&str; 15] = [
    "badinstruction",
    "evmerror",
    "executionhalted",
    "gasuintoverflow",
    "invalidjump",
    "invalidopcode",
    "maxcalldepth",
    "outofgas",
    "returndataoutofbounds",
    "revert",
    "stacklimit",
    "stackoverflow",
    "stackunderflow",
    "vmexecutionerror",
    "writeprotection",
];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The contract reverted, with this data: the ABI-encoded error, or nothing. The same call fails again.
    #[error("the contract reverted: {}", explain(.0))]
    Reverted(Bytes),
    /// The block is not on this endpoint's canonical chain, or its state has been pruned. A lagging endpoint may get the block later, so
    /// callers retry until the task expires.
    #[error("the endpoint does not know block {0}: it has not arrived yet, is orphaned, or is too old")]
    UnknownBlock(B256),
    /// The endpoint of EigenLayer's chain has pruned the state from which the operator table was computed. The operators have changed
    /// since then, so the latest state cannot reproduce the table.
    #[error("the endpoint of EigenLayer's chain no longer has the state of block {block}; use an archive endpoint")]
    ForgottenState { block: u64 },
    /// The Merkle root of the operators on EigenLayer's chain differs from the root in the certificate verifier contract.
    #[error(
        "the operators at block {block} do not match the operator table on the AVS's chain; check the endpoint of \
         EigenLayer's chain and the contracts' addresses"
    )]
    OtherTable { block: u64 },
    /// The AVS's chain has no operator table of the set, or only one that is too old or disabled.
    #[error("the AVS's chain has no valid operator table; wait until EigenLayer transports the next one")]
    NoTable,
    /// The operator set's keys are not of the scheme that the configuration states.
    #[error("{}", if *is_ecdsa {
        "the operator set has ECDSA keys: set registry-kind = \"ecdsa-operator-set\", with the ECDSACertificateVerifier and an ECDSA signing-key"
    } else {
        "the operator set has BN254 keys: set registry-kind = \"operator-set\", with the BN254CertificateVerifier and a BLS key"
    })]
    OtherScheme { is_ecdsa: bool },
    /// Operators would sign digests that the verifier does not accept.
    #[error(
        "the verifier {verifier} does not have the EIP-712 domain of version 1: check its address, or upgrade EigenShift"
    )]
    OtherDomain { verifier: Address },
    /// The events of a stake registry do not account for its total weight.
    #[error(
        "the stake registry's operators have the weight {total}, but its events since block {block} account for {found}: set \
         registry-block to the block of its deployment, and use an endpoint that serves old logs"
    )]
    MissingWeight { found: U256, total: U256, block: u64 },
    #[error("the chain has no final block yet; try again later")]
    NotFinalized,
    /// Another transaction of the account was mined with this nonce. Check the chain before resending.
    #[error("another transaction of {from} has used nonce {nonce}")]
    NonceUsed { from: Address, nonce: u64 },
    /// The chain refused the request without revert data: fees too low, out of gas, or malformed. The same
    /// request fails again.
    #[error("the chain refused the request (code {code}): {message}")]
    Refused {
        /// JSON-RPC error code, or HTTP status.
        code: i64,
        /// At most 256 characters of the endpoint's text.
        message: String,
    },
    /// The endpoint did not reply, or is overloaded.
    #[error("the chain cannot be reached: {0}; try again later, or use another endpoint")]
    Unavailable(String),
    /// The connection will keep failing until the configuration is changed. The message says what to change.
    #[error("the endpoint cannot be used: {0}")]
    Unusable(String),
    #[error("{what} took too long; try again")]
    Timeout { what: &'static str },
    #[error("the reply has more than {max} {unit}; request less, for example fewer blocks, or raise the limit")]
    TooLarge { max: usize, unit: &'static str },
    #[error("the endpoint serves chain {found}, not {expected}; correct the URL or the chain id")]
    WrongChain { expected: u64, found: u64 },
    /// The reply does not match the request. The endpoint is faulty, or the address holds a different contract.
    #[error("the endpoint returned an invalid reply: {0}; check the endpoint and the contract's address")]
    Malformed(String),
    #[error("invalid input: {0}")]
    InvalidInput(String),
    #[error("a transaction costs {fee} wei per gas now; `max-fee-per-gas` is {max}: raise it, or wait")]
    FeeTooHigh { fee: u128, max: u128 },
    /// The account cannot pay for the transaction. Both amounts are in wei.
    #[error("account {account} has {have} wei, and the transaction may cost {need}; send ether to the account")]
    NoFunds { account: Address, have: U256, need: U256 },
    /// The account's key is not in this process, and no remote signer gave a valid signature. The endpoint is not at fault.
    #[error("{0}")]
    Signer(String),
    #[error("transaction {0} was mined, but it reverted")]
    TransactionFailed(B256),
    /// The embedded chain's thread has ended, because the host is shutting down.
    #[error("the embedded chain has stopped")]
    Stopped,
}

impl Error {
    /// Returns whether a retry can succeed.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Timeout { .. } | Self::NotFinalized)
    }

    /// Returns whether a read failed because of what it asked for, as it would at any endpoint: the contract reverted or
    /// halted, or the request or its result is too large. Any other error says nothing about the chain.
    #[must_use]
    pub fn is_deterministic(&self) -> bool {
        match self {
            Self::Reverted(_) | Self::InvalidInput(_) | Self::TooLarge { .. } => true,
            Self::Refused { message, .. } | Self::Unavailable(message) => {
                let letters: String = message.to_lowercase().chars().filter(char::is_ascii_alphabetic).collect();
                HALTS.iter().any(|halt| letters.contains(halt))
            }
            _ => false,
        }
    }

    /// Returns whether [`Chain::logs`](crate::Chain::logs) failed because the endpoint has pruned the range's logs.
    #[must_use]
    pub const fn is_pruned_logs(&self) -> bool {
        matches!(self, Self::Refused { code: PRUNED_HISTORY, .. })
    }

    pub(crate) fn refused(code: i64, message: &str) -> Self {
        Self::Refused { code, message: sanitize_message(message) }
    }

    pub(crate) fn malformed(what: impl std::fmt::Display) -> Self {
        Self::Malformed(sanitize_message(&what.to_string()))
    }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::TooLarge(max) => Self::TooLarge { max, unit: "bytes" },
            error if error.is_transient() => Self::Unavailable(sanitize_message(&error.to_string())),
            error => Self::Unusable(sanitize_message(&error.to_string())),
        }
    }
}

/// Truncates untrusted text to 256 characters and replaces control characters, so that it is safe to log.
pub(crate) fn sanitize_message(text: &str) -> String {
    text.chars().take(256).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_evm_reports_is_a_fact_about_the_chain() {
        for message in
            ["out of gas", "invalid opcode: INVALID", "execution reverted", "execution halted: OutOfGas(Basic)"]
        {
            assert!(Error::refused(-32000, message).is_deterministic(), "{message}");
        }
        assert!(Error::Unavailable("code -32603: EVM error InvalidFEOpcode".to_owned()).is_deterministic());
        for message in
            ["execution aborted (timeout = 5s)", "missing trie node", "monthly quota exceeded", "Unauthorized", ""]
        {
            assert!(!Error::refused(-32000, message).is_deterministic(), "{message}");
        }
        assert!(!Error::Malformed("null".to_owned()).is_deterministic());
    }
}
