//! A source chain: a chain that an AVS reads, but does not answer on.
//!
//! For each timestamp of the AVS's chain, a source chain has one *anchor*: its last block that is at least `lag` older. The anchor depends
//! only on the two chains, so all operators find the same block through their own endpoints, unless a reorg is deeper than `lag`.

pub mod search;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{Chain, Error, Header};

const MAX_CACHED_ANCHORS: usize = 256;
/// An endpoint may have served a fork, so anchors are not cached for long.
const ANCHOR_LIFETIME: Duration = Duration::from_secs(30);
/// After this much silence, reads fail without a request. Otherwise each would occupy a plugin's call slot until its timeout.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// What a node knows about a source chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SourceStatus {
    /// The chain id.
    pub id: u64,
    pub lag_seconds: u64,
    /// Number of the newest block of this node's endpoint.
    pub head: u64,
    /// Timestamp of that block, in seconds since 1970.
    pub head_time: u64,
    /// Why new questions and reads of this chain wait. `None` if they do not.
    pub waiting: Option<String>,
}

#[derive(Default)]
struct Cache {
    /// Keyed by the newest timestamp that the anchor may have. The duration is the monotonic time of the search.
    anchors: BTreeMap<u64, (Header, Duration)>,
    finalized: Option<Header>,
}

/// A source chain, as one version of an AVS's logic reads it.
pub struct SourceChain {
    chain: Arc<dyn Chain>,
    lag: Duration,
    finalized: bool,
    clock: Arc<dyn Clock>,
    cache: Mutex<Cache>,
}

impl SourceChain {
    /// With `finalized`, an anchor is known only once a later block is final.
    #[must_use]
    pub fn new(chain: Arc<dyn Chain>, lag: Duration, finalized: bool, clock: Arc<dyn Clock>) -> Self {
        Self { chain, lag, finalized, clock, cache: Mutex::default() }
    }

    #[must_use]
    pub fn id(&self) -> u64 {
        self.chain.chain_id()
    }

    #[must_use]
    pub const fn lag(&self) -> Duration {
        self.lag
    }

    #[must_use]
    pub const fn chain(&self) -> &Arc<dyn Chain> {
        &self.chain
    }

    /// Returns the anchor for a timestamp of the AVS's chain. `None` if the source chain began later. Fails with [`Error::Unavailable`]
    /// until the endpoint has a block after the anchor.
    #[eigenshift_env::boxed]
    pub async fn anchor(&self, time: u64) -> Result<Option<Header>, Error> {
        let Some(limit) = time.checked_sub(self.lag.as_secs()) else { return Ok(None) };
        self.check_silence()?;
        let now = self.clock.monotonic();
        let (low, high) = {
            let anchors = &mut self.cache.lock().anchors;
            anchors.retain(|_, (_, since)| now.saturating_sub(*since) < ANCHOR_LIFETIME);
            if let Some((next, _)) = anchors.range(limit..).next().map(|(_, entry)| entry)
                && next.timestamp <= limit
            {
                return Ok(Some(*next));
            }
            let header = |(_, (header, _)): (&u64, &(Header, Duration))| *header;
            (anchors.range(..limit).next_back().map(header), anchors.range(limit..).next().map(header))
        };
        let high = match high {
            Some(high) => high,
            None => self.newest(time).await?,
        };
        if high.timestamp <= limit {
            return Err(Error::Unavailable(self.describe_wait(&high, time)));
        }
        let found = search::boundary(&*self.chain, limit, low, high).await;
        let anchors = &mut self.cache.lock().anchors;
        let anchor = found.inspect_err(|_| anchors.clear())?.before;
        if anchors.len() >= MAX_CACHED_ANCHORS {
            anchors.pop_first();
        }
        anchors.extend(anchor.map(|anchor| (limit, (anchor, now))));
        Ok(anchor)
    }

    /// Returns the newest timestamp of the AVS's chain, up to `time`, whose anchor is known.
    #[eigenshift_env::boxed]
    pub async fn horizon(&self, time: u64) -> Result<u64, Error> {
        self.check_silence()?;
        Ok(self.horizon_of(&self.newest(time).await?).min(time))
    }

    /// Keeps [`SourceChain::status`] accurate for the next minute after `time`. Nothing else polls the finalized block.
    #[eigenshift_env::boxed]
    pub async fn refresh(&self, time: u64) {
        if self.finalized {
            // A failure shows in the status, as a finalized block that is too old.
            drop(self.horizon(time.saturating_add(60)).await);
        }
    }

    /// The state of the chain, for a timestamp of the AVS's chain. Sends no request.
    #[must_use]
    pub fn status(&self, time: u64) -> SourceStatus {
        let head = *self.chain.heads().borrow();
        let newest = self.cache.lock().finalized.unwrap_or(head);
        let waiting = match self.check_silence() {
            Err(_) => Some(self.describe_silence()),
            Ok(()) => (self.horizon_of(&newest) < time).then(|| self.describe_wait(&newest, time)),
        };
        SourceStatus {
            id: self.id(),
            lag_seconds: self.lag.as_secs(),
            head: head.block.number,
            head_time: head.timestamp,
            waiting,
        }
    }

    fn horizon_of(&self, newest: &Header) -> u64 {
        newest.timestamp.saturating_add(self.lag.as_secs()).saturating_sub(1)
    }

    /// The newest block that may follow an anchor. Sends a request only if the known one does not reveal the anchor for `time`.
    async fn newest(&self, time: u64) -> Result<Header, Error> {
        let known = if self.finalized { self.cache.lock().finalized } else { Some(*self.chain.heads().borrow()) };
        match known.filter(|known| self.horizon_of(known) >= time) {
            Some(known) => Ok(known),
            None if self.finalized => {
                let finalized = self.chain.finalized().await?;
                self.cache.lock().finalized = Some(finalized);
                Ok(finalized)
            }
            None => self.chain.head().await,
        }
    }

    fn check_silence(&self) -> Result<(), Error> {
        if self.chain.silent_for() < MAX_SILENCE { Ok(()) } else { Err(Error::Unavailable(self.describe_silence())) }
    }

    fn describe_silence(&self) -> String {
        format!("the endpoint of chain {} has not replied for {} s", self.id(), self.chain.silent_for().as_secs())
    }

    fn describe_wait(&self, newest: &Header, time: u64) -> String {
        format!(
            "the {} block of chain {}, {}, is {} s old and `lag` is {} s: the chain has halted, or its endpoint is behind",
            if self.finalized { "finalized" } else { "newest" },
            self.id(),
            newest.block.number,
            time.saturating_sub(newest.timestamp),
            self.lag.as_secs()
        )
    }
}
