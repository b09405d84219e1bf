//! Brings a `StakeRegistry`'s snapshots to the `FollowerRegistry` of a mirror. The relay's account pays on both chains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::networks::Network;
use eigenshift_chain::registry::follower::Follower;
use eigenshift_chain::{Chain, Error, Receipt, TransactionRequest, Wallet};
use eigenshift_types::Address;

use super::reverts::Reverts;
use super::sender::{Sender, Turn};

/// How long the deposit of a skipped snapshot may take before it is repeated.
const DEPOSIT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Between announcements that no answer waits for. Any staker can change the registry in every block, at the relay's cost.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) struct Bridge {
    home: Arc<dyn Chain>,
    follower: Address,
    /// For the home chain.
    sender: Sender,
    reverts: Reverts,
    /// When each skipped snapshot was announced, by its number. Ends after [`DEPOSIT_TIMEOUT`]. Times are monotonic.
    announced: BTreeMap<u32, Duration>,
    /// The skipped snapshot that the transaction in flight announces.
    announcing: Option<u32>,
    next_announcement: Duration,
}

pub(super) enum Need {
    /// The follower has the waiting answers' snapshots, as far as it can get them now.
    Nothing,
    /// An announcement of one is being mined, or on its way.
    Deposit,
    /// On the follower's chain.
    Transaction(TransactionRequest),
}

impl Bridge {
    pub(super) fn new(home: Arc<dyn Chain>, follower: Address, wallet: Wallet) -> Self {
        Self {
            sender: Sender::new(wallet, Network::of(home.chain_id()).max_fee_per_gas.into()),
            home,
            follower,
            reverts: Reverts::default(),
            announced: BTreeMap::new(),
            announcing: None,
            next_announcement: Duration::ZERO,
        }
    }

    /// Brings the snapshots of the home `blocks` for which answers wait, and then the newest one, as far as the follower lacks them.
    pub(super) async fn advance(
        &mut self,
        chain: &dyn Chain,
        blocks: &BTreeSet<u32>,
        now: Duration,
    ) -> Result<Need, Error> {
        let home = Arc::clone(&self.home);
        let turn = self.sender.turn(&*home, home.head().await?.block.number, now).await?;
        if let Turn::Send(Some(receipt)) = &turn {
            self.record(receipt, now);
        }
        self.announced.retain(|_, time| now < *time + DEPOSIT_TIMEOUT);
        let follower = Follower::read(&*home, chain, self.follower).await?;
        if let Some(job) = follower.adoption(&*home, chain).await? {
            return Ok(Need::Transaction(job.request));
        }
        let mut need = Need::Nothing;
        let mut announcement = None;
        let mut next = blocks.first();
        while let Some(block) = next {
            let span = follower.span_at(&*home, *block).await?;
            if let Some(job) = follower.backfill(&*home, chain, span).await? {
                if job.chain_id == chain.chain_id() {
                    return Ok(Need::Transaction(job.request));
                }
                need = Need::Deposit;
                announcement =
                    announcement.or((!self.announced.contains_key(&span.number)).then_some((Some(span.number), job)));
            }
            next = blocks.range(span.untilBlock..).next().filter(|_| span.untilBlock > *block);
        }
        if announcement.is_none() && (!blocks.is_empty() || now >= self.next_announcement) {
            announcement = follower.announcement(&*home, chain).await?.map(|job| (None, job));
        }
        if let (Some((skipped, job)), Turn::Send(_)) = (announcement, turn) {
            self.reverts.check(None, now)?;
            self.announcing = skipped;
            self.sender.send(&*home, &job.request, now).await?;
        }
        Ok(need)
    }

    fn record(&mut self, receipt: &Receipt, now: Duration) {
        if !receipt.success {
            return self.reverts.add(None, receipt.tx, now);
        }
        self.reverts = Reverts::default();
        if let Some(number) = self.announcing {
            self.announced.insert(number, now);
        } else if !is_development_chain(self.home.chain_id()) {
            self.next_announcement = now + ANNOUNCE_INTERVAL;
        }
    }
}
