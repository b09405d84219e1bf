//! A finalized answer, and the interface to whatever receives it.

use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_chain::{Chain, EthereumOptions};
use eigenshift_env::Env;
use eigenshift_types::avs_base::Question;
use eigenshift_types::{Address, B256, BlockRef, Bytes};
use serde::{Deserialize, Serialize};

/// The place of a log on the home chain. Positions sort in chain order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub block: u64,
    /// The log's index in its block.
    pub log: u32,
}

/// An answer in a finalized block of the home chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub index: u32,
    pub question: Question,
    pub response: Bytes,
    pub transaction: B256,
    pub block: BlockRef,
    /// Of the event `Answered`.
    pub position: Position,
    /// `None` unless the contract logs certificates.
    pub certificate: Option<Certificate>,
    /// Whether request, response and certificate have been freed: see [`Destination::has_verdict`].
    pub is_released: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// The proof over the answer's own digest.
    Single(Bytes),
    /// All answers of a batch share one `Arc`.
    Batch(Arc<Batch>),
}

/// The event `BatchCertified`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub reference_block: u32,
    pub digests: Vec<B256>,
    pub proof: Bytes,
}

/// The AVS whose answers are delivered, and what a destination needs to connect to others.
#[derive(Clone)]
pub struct Home {
    pub env: Env,
    pub chain: Arc<dyn Chain>,
    pub contract: Address,
    /// The descriptor's `registry`, or its follower on the home chain. That of operator tables may be on another chain.
    pub registry: Address,
    /// For `EthereumChain::connect`. It has the proxies.
    pub options: EthereumOptions,
}

/// What became of an answer, for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Delivered,
    /// No retry can help. Holds the reason, which `eigenshift relay status` shows.
    Refused(String),
}

/// A failure that a retry may fix. Its text is logged and shown, so it must have no URL and no secret.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

#[async_trait]
pub trait Destination: Send {
    /// Works on `answers`: the consecutive answers after the cursor, if any. Returns the outcomes of as many leading answers as
    /// are final, and the cursor passes those.
    ///
    /// The next call gets the remaining answers again, followed by newer ones, up to a bound on memory. It follows at once if there
    /// was an outcome, after a second if there was none, and after a backoff if the call failed. The future may be dropped at any
    /// time, and `eigenshift relay skip` may remove the first answer between two calls.
    async fn deliver(&mut self, answers: &[Answer]) -> Result<Vec<Outcome>, Failure>;

    /// Whether an answer's outcome is known, and only waits for finality. Later calls get that answer without its content. If a reorg
    /// removes the verdict, the answer is read again after that call.
    fn has_verdict(&self, _index: u32) -> bool {
        false
    }

    /// What holds up some answers while others go on. It is logged and shown like a [`Failure`].
    fn problem(&self) -> Option<String> {
        None
    }
}
