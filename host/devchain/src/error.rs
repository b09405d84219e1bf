//! Errors of the development chain.

use std::convert::Infallible;
use std::io;

use alloy::eips::eip2718::Eip2718Error;
use alloy_primitives::{Address, B256, Bytes};
use revm::context::result::{EVMError, HaltReason};

use crate::pool::{MAX_NONCE_GAP, MAX_PENDING, MAX_TRANSACTION_BYTES};

/// The JSON-RPC error code with which geth reports a refused request.
pub const SERVER_ERROR: i64 = -32000;

/// Why an operation failed. Exhaustive, because `eigenshift-chain` maps each variant to an error of its own.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("block_interval must be at least a millisecond")]
    BlockInterval,
    #[error("the reorg depth must be 1 to {max} blocks, not {depth}")]
    ReorgDepth { depth: u64, max: u64 },
    #[error("cannot start the embedded chain's thread: {0}")]
    NoThread(io::Error),
    #[error("the pool is full: {max} transactions are pending", max = MAX_PENDING)]
    PoolFull,
    /// The contract reverted with this data.
    #[error("execution reverted: {0}")]
    Reverted(Bytes),
    /// The block was replaced or pruned, or has never existed.
    #[error("unknown block {0}")]
    UnknownBlock(B256),
    #[error("nonce {nonce} of {from} is already used")]
    NonceUsed { from: Address, nonce: u64 },
    #[error("more than {max} logs match; request fewer blocks")]
    TooManyLogs { max: usize },
    #[error(transparent)]
    Refused(#[from] RefusalReason),
    #[error("the chain's thread has stopped")]
    Stopped,
}

/// Why the chain refuses a transaction or a read, without revert data. Reported with the code [`SERVER_ERROR`].
///
/// Clients such as ethers and viem recognize a reason by the words of geth, so keep those at the start of a message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RefusalReason {
    #[error("oversized transaction: at most {max} bytes", max = MAX_TRANSACTION_BYTES)]
    Oversized,
    #[error("the bytes are not a signed transaction: {0}")]
    Encoding(Eip2718Error),
    #[error("transaction type not supported: send a legacy, EIP-2930 or EIP-1559 transaction")]
    TransactionType,
    #[error("signed for chain {found}, this is chain {expected}")]
    WrongChain { expected: u64, found: u64 },
    #[error("the signature has a high s value (EIP-2)")]
    HighS,
    #[error("cannot recover the sender from the signature")]
    Signature,
    #[error("the gas limit is above {max}, the cap of a transaction (EIP-7825)")]
    GasLimit { max: u64 },
    #[error("max priority fee per gas higher than max fee per gas")]
    FeeTooLow,
    #[error("insufficient funds for gas and value")]
    InsufficientFunds,
    #[error("nonce too high: it is more than {max} ahead of the account's", max = MAX_NONCE_GAP)]
    NonceGap,
    #[error("replacement transaction underpriced: both fees must be at least 10 % higher")]
    ReplacementUnderpriced,
    /// The EVM rejected the transaction before executing it.
    #[error("{0}")]
    Evm(EVMError<Infallible>),
    #[error("execution halted: {0:?}")]
    Halted(HaltReason),
    #[error("logs before block {first} are not kept")]
    LogsPruned { first: u64 },
}
