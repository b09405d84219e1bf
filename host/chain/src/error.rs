//! The error of this crate.

use alloy_primitives::{Address, B256, Bytes, U256};
use eigenshift_env::http::HttpError;
use eigenshift_types::Printable;

use crate::revert::explain;

/// The JSON-RPC code with which geth refuses expired history (EIP-4444).
pub(crate) const PRUNED_HISTORY: i64 = 4444;

/// How clients name an exceptional halt of the EVM, in lower case and without separators. They share no error code for it. Only the
/// outermost frame's halt reaches the caller, so the failures of contract creation are absent.
const HALTS: [&str; 24] = [
    "accessviolation",
    "badinstruction",
    "evmerror",
    "executionhalted",
    "gasuintoverflow",
    "invalidinstruction",
    "invalidjump",
    "invalidopcode",
    "maxcalldepth",
    "outofgas",
    "precompileerror",
    "precompilefailure",
    "programexpired",
    "programneedsupgrade",
    "programnotactivated",
    "returndataoutofbounds",
    "revert",
    "stacklimit",
    "stackoverflow",
    "stackunderflow",
    "staticcallviolation",
    "transactionprocessingcouldnotbecompleted",
    "vmexecutionerror",
    "writeprotection",
];

/// A client's own failures and limits, which it reports with the words of a halt.
const NOT_HALTS: [&str; 6] = [
    "FatalExternalError",
    "MemoryLimit",
    "Revm error",
    "TX_MAX_GAS_LIMIT",
    "gas required exceeds allowance",
    "ibs fatal error",
];

/// Separates an endpoint's text from its URL, which may contain any word.
const ENDPOINT_MARK: &str = " [endpoint: ";

fn is_halt(message: &str) -> bool {
    let message = message.rsplit_once(ENDPOINT_MARK).map_or(message, |(text, _)| text);
    let letters: String = message.to_lowercase().chars().filter(char::is_ascii_alphabetic).collect();
    HALTS.iter().any(|halt| letters.contains(halt)) && !NOT_HALTS.iter().any(|text| message.contains(text))
}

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
            Self::Refused { message, .. } => is_halt(message),
            // A reply with an ambiguous code. Other texts are the node's own, and may contain a host name or a probe's failure.
            Self::Unavailable(message) => message.starts_with("code ") && is_halt(message),
            _ => false,
        }
    }

    /// Returns whether [`Chain::logs`](crate::Chain::logs) failed because the endpoint has pruned the range's logs.
    #[must_use]
    pub const fn is_pruned_logs(&self) -> bool {
        matches!(self, Self::Refused { code: PRUNED_HISTORY, .. })
    }

    /// Adds the endpoints to an error that names none. A deterministic error stays the same on every node.
    pub(crate) fn naming(mut self, urls: &[String]) -> Self {
        if !self.is_deterministic()
            && let Self::Unavailable(why) | Self::Malformed(why) | Self::Refused { message: why, .. } = &mut self
            && !urls.iter().any(|url| why.contains(url))
        {
            *why = format!("{why}{ENDPOINT_MARK}{}]", urls.join(" or "));
        }
        self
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

/// Truncates untrusted text to 256 characters, and makes it safe to log.
pub(crate) fn sanitize_message(text: &str) -> String {
    Printable::Blanked.prefix(text, 256)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BESU: &str = "Transaction processing could not be completed due to an exception";

    /// For each client: the messages of its halts, and those of its other failures. op-geth and Nitro also have those of geth.
    const MESSAGES: [(&str, &[&str], &[&str]); 8] = [
        (
            "geth",
            &[
                "execution reverted",
                "execution reverted: ERC20: transfer amount exceeds allowance",
                "gas uint64 overflow",
                "invalid jump destination",
                "invalid opcode: INVALID",
                "max call depth exceeded",
                "out of gas",
                "return data out of bounds",
                "stack limit reached 1024 (1023)",
                "stack underflow (0 <=> 1)",
                "write protection",
            ],
            &[
                "err: intrinsic gas too low: have 20000, want 21000 (supplied gas 20000)",
                "execution aborted (timeout = 5s)",
                "gas required exceeds allowance (5000000)",
                "header for hash not found",
                "missing trie node",
            ],
        ),
        (
            "Erigon",
            &[
                "invalid opcode: DUPN (operand: 0x5b)",
                "out of gas: write protection",
                "return stack limit reached",
                "runtime: out of gas",
            ],
            &["ibs fatal error", "out of gas: ibs fatal error"],
        ),
        (
            "Nitro",
            &["error ProgramExpired(31536001)", "error ProgramNeedsUpgrade(1, 2)", "error ProgramNotActivated()"],
            &[],
        ),
        (
            "reth",
            &[
                "EVM error: InvalidFEOpcode",
                "EVM error: InvalidJump",
                "EVM error: NotActivated",
                "EVM error: OpcodeNotFound",
                "EVM error: OutOfOffset",
                "EVM error: PrecompileError",
                "out of gas: gas exhausted during memory expansion: 50000000",
                "out of gas: gas required exceeds: 50000000",
                "out of gas: invalid operand to an opcode: 50000000",
            ],
            &[
                "Revm error: database error",
                "gas limit too high",
                "internal blocking task error",
                "intrinsic gas too high",
                "out of memory: memory limit exceeded during memory expansion",
                "pruned history unavailable",
            ],
        ),
        (
            "anvil",
            &["EVM error InvalidFEOpcode", "EVM error InvalidJump", "EVM error OutOfGas", "EVM error StackUnderflow"],
            &[
                "BlockOutOfRangeError: block height is 1 but requested was 2",
                "EVM error FatalExternalError",
                "EVM error MemoryLimitOOG",
                "Out of gas: gas required exceeds allowance: 0",
                "Required data unavailable",
            ],
        ),
        (
            "Nethermind",
            &[
                "AccessViolation",
                "BadInstruction",
                "InvalidJumpDestination",
                "OutOfGas",
                "PrecompileFailure",
                "StackOverflow",
                "StaticCallViolation",
                "VM execution error.",
                "invalid instruction",
                "precompile error",
            ],
            &[
                "GasLimit value is too large, max value 5000000",
                "Internal error",
                "No state available for block 7",
                "error",
            ],
        ),
        (
            "Besu",
            &["Execution reverted"],
            &[
                "Block not found",
                "Internal error",
                "Intrinsic gas exceeds gas limit",
                "Timeout expired",
                "Transaction gas limit exceeds block gas limit",
                "World state unavailable",
            ],
        ),
        (
            "the embedded chain, and providers",
            &["execution halted: OutOfGas(Basic)"],
            &["", "Unauthorized", "block range out of bounds", "monthly quota exceeded"],
        ),
    ];

    #[test]
    fn only_what_the_evm_reports_is_a_fact_about_the_chain() {
        for (client, halts, others) in MESSAGES {
            for (messages, is_fact) in [(halts, true), (others, false)] {
                for message in messages {
                    for error in
                        [Error::refused(-32000, message), Error::Unavailable(format!("code -32603: {message}"))]
                    {
                        assert_eq!(error.is_deterministic(), is_fact, "{client}: {error}");
                    }
                }
            }
        }
    }

    #[test]
    fn besus_prefix_marks_a_halt_unless_it_wraps_a_gas_cap() {
        let is_fact = |reason: &str| Error::refused(-32000, &format!("{BESU}{reason}")).is_deterministic();
        for reason in [
            "Bad instruction",
            "Bad jump destination",
            "Illegal state change",
            "Invalid opcode: 0xc8",
            "Out of bounds",
            "Out of gas",
            "Out of stack",
            "Precompile error",
            "Stack underflow",
        ] {
            assert!(is_fact(&format!(" ({reason})")), "{reason}");
        }
        assert!(is_fact(": INVALID_OPERATION"));
        assert!(!is_fact(" (Regular gas consumption exceeds TX_MAX_GAS_LIMIT)"));
    }

    #[test]
    fn the_nodes_own_messages_are_never_a_halt() {
        for message in ["cannot resolve rpc.revert.example", "the probe failed: code -32603: EVM error OutOfGas"] {
            assert!(!Error::Unavailable(message.to_owned()).is_deterministic(), "{message}");
        }
        assert!(!Error::Malformed("null".to_owned()).is_deterministic());
    }

    #[test]
    fn only_an_endpoints_own_failure_gets_its_url_which_never_makes_it_a_halt() {
        let urls = ["https://no-revert.example".to_owned()];
        let lagging = Error::refused(-32000, "header not found").naming(&urls);
        assert!(lagging.to_string().contains(&urls[0]) && !lagging.is_deterministic(), "{lagging}");
        let halt = Error::refused(-32000, "out of gas");
        assert_eq!(halt.clone().naming(&urls), halt);
    }
}
