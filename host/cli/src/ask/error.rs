//! The errors of `eigenshift ask`.

use eigenshift_chain::Error;
use eigenshift_service::transactions::SendingError;
use eigenshift_types::{Address, Amount, B256};

/// Why `eigenshift ask` gets no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskingError {
    /// The endpoint has failed before anything was sent.
    #[error("{0}. Nothing was paid: check --rpc, and run the command again")]
    Chain(#[from] Error),
    /// The endpoint cannot find or rebroadcast the transaction that an interrupted run has recorded.
    #[error(
        "cannot check whether this question is open already: {0}. Use another --rpc, or skip the check with --again"
    )]
    Search(Error),
    /// An earlier transaction of the account, which may be the same question, is still pending.
    #[error("{0}")]
    Pending(SendingError),
    /// The endpoint serves another chain than the descriptor names.
    #[error("--rpc serves chain {found}, but the AVS is on chain {expected}: use an endpoint of that chain")]
    WrongChain { expected: u64, found: u64 },
    /// The descriptor's `service-manager` has no code, or does not inherit `AvsBase`.
    #[error(
        "{0} is not a contract on AvsBase: check --for and --rpc. To ask another kind of contract, use `cast send` and \
         `eigenshift task explain`"
    )]
    NoBase(Address),
    /// No member replies, the cluster has no leader, too little stake is running, or the plugin was built for another contract.
    #[error("the operators cannot answer now: {why}. See `{command}`; to pay anyway, add --force")]
    NoOperators { why: String, command: String },
    /// No member reports the types of the request, and `--call` is only a name.
    #[error("the request's types are unknown: give the function's signature, such as --call 'ask(uint256)'")]
    NoTypes,
    /// `--call` is neither a name nor a signature.
    #[error("--call is invalid: write a name such as ask, or a signature such as 'ask(uint256,address)'")]
    InvalidCall,
    /// The number or the types of the arguments do not match the function.
    #[error("wrong arguments for {function}: {why}. For another function, add --call")]
    Arguments { function: String, why: String },
    /// The contract has reverted in a simulation of the question. Without a reason, it probably lacks the function.
    #[error("the contract refuses {function}: {why}. Nothing was paid: check the arguments, --call and --value")]
    Refused { function: String, why: String },
    /// The account's balance does not cover the fee and the gas.
    #[error(
        "account {account} has {have}, but needs at least {need}: send ether to it, and run the command again. Nothing was paid"
    )]
    NoFunds { account: Address, have: Amount, need: Amount },
    /// The endpoint has no transaction with the hash in `--tx`.
    #[error(
        "the endpoint does not know transaction {0}: try again in a minute. If it was never sent, run `eigenshift ask` \
         without --tx"
    )]
    UnknownTransaction(B256),
    /// The transaction is mined, but it has reverted, or has no event `Asked` of the AVS's contract.
    #[error(
        "transaction {0} has reverted, or has asked this contract no question: check --tx and --for, or run `eigenshift ask` \
         without --tx"
    )]
    NotAsked(B256),
    /// The endpoint has failed after the question was signed, so the question may be on chain.
    #[error("{why}. Continue without paying again:\n{command}")]
    Interrupted { why: String, command: String },
    /// The question is pending or open after `--timeout`.
    #[error("there is no answer yet. To see why:\n{explain}\nContinue without paying again:\n{command}")]
    Timeout { explain: String, command: String },
    /// Most members that reply have closed the question without an answer, for example because the plugin has declined it.
    #[error("the operators have closed the question without an answer: {why}. For details:\n{explain}{refund}")]
    Closed { why: String, explain: String, refund: String },
    /// The question's deadline has passed without an answer.
    #[error("the question has expired without an answer. To see why:\n{explain}{refund}")]
    Expired { explain: String, refund: String },
}

impl AskingError {
    /// The stable code, for scripts.
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::Chain(_) | Self::Search(_) => "ask-chain",
            Self::Pending(error) => error.code(),
            Self::WrongChain { .. } => "ask-wrong-chain",
            Self::NoBase(_) => "ask-no-base",
            Self::NoOperators { .. } => "ask-no-operators",
            Self::NoTypes | Self::InvalidCall | Self::Arguments { .. } => "ask-arguments",
            Self::Refused { .. } => "ask-refused",
            Self::NoFunds { .. } => "ask-no-funds",
            Self::UnknownTransaction(_) | Self::NotAsked(_) => "ask-no-question",
            Self::Interrupted { .. } => "ask-interrupted",
            Self::Timeout { .. } => "ask-timeout",
            Self::Closed { .. } => "ask-closed",
            Self::Expired { .. } => "ask-expired",
        }
    }
}
