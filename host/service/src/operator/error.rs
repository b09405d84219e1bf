//! Why an `eigenshift operator` command cannot take its next step.

use eigenshift_types::{Address, OperatorId};

use crate::ServiceError;

/// Why a step is impossible until the arguments, the configuration or the state on chain change.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    #[error("choose an AVS with --avs; the configuration has {}", .0.join(", "))]
    NoAvsChosen(Vec<String>),
    #[error("with this registry, an operator leaves the whole AVS or nothing: omit --quorums")]
    PartialLeave,
    #[error("set sender-key or sender-signer in the configuration first")]
    NoSender,
    #[error("set http-url in the configuration: other members cannot reach a wildcard address")]
    WildcardUrl,
    #[error("only EigenLayer's middleware publishes sockets; the nodes of this AVS exchange their URLs directly")]
    NoSockets,
    #[error("the operator is not registered with the AVS; run `eigenshift operator register` first")]
    NotRegistered,
    #[error("this AVS has no operator tables: its registry-kind is not operator-set")]
    NoTables,
    #[error("the operator set has no strategies yet: ask the AVS's team")]
    NoStrategies,
    #[error("{0} has no function operatorOf(address): choose another --contract")]
    NoOperatorOf(Address),
    #[error("the operator is registered with another BLS key ({0}); configure that key in bls-key")]
    OtherBlsKey(OperatorId),
    #[error("the operator is registered with another ECDSA key; configure that key in signing-key")]
    OtherEcdsaKey,
    #[error(
        "the operator is registered with the signing key {0}; configure that key, or run `eigenshift operator register --replace-key`"
    )]
    OtherStakeKey(Address),
    #[error(
        "a stake registry needs a signature of the operator's account besides the transaction: register with the AVS's own script and the \
         signing key {key}, or run this command once with `operator-key`, or `eigenshift operator sign` with --key"
    )]
    ConsentNeedsKey { key: Address },
    #[error(
        "with this AVS's registry, only the operator's own key can sign a join, so a contract such as a Safe cannot be an operator, and \
         --join-signer has no use: register an ordinary account"
    )]
    NoDelegates,
    #[error("the operator {0} is a contract, which cannot sign a join: name an ordinary account with --join-signer")]
    NoJoinSigner(Address),
    #[error("{0} is a contract, which cannot sign a join: name an ordinary account with --join-signer")]
    ContractSigner(Address),
    /// A step's transaction was mined, but the step still appears to be missing. Holds the description of the step.
    #[error(
        "the transaction to {0} was mined, but the endpoint still shows this step as missing; it is not sent again: check the \
         endpoint, and run `eigenshift operator status`"
    )]
    RepeatedStep(&'static str),
    /// The registration failed, probably because of the missing stake that `shortfall` describes.
    #[error("{error}\n{shortfall}")]
    TooLittleStake { error: Box<ServiceError>, shortfall: String },
}

/// Why a step is not possible yet. `what` is the condition to wait for.
#[derive(Debug, thiserror::Error)]
pub enum NotYet {
    #[error("{what} from block {block} on, in about {days} days; run `eigenshift operator register` then")]
    Until { what: &'static str, block: u64, days: u64 },
    #[error(
        "the endpoint cannot tell when {what}: it ignores block overrides in `eth_call`, as Besu does; run `eigenshift \
         operator register` with an endpoint of another client in `source-rpc`, or in `rpc` if that is not set"
    )]
    Unknown { what: &'static str },
}
