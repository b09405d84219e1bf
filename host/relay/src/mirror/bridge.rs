//! Brings a `StakeRegistry`'s snapshots to the `FollowerRegistry` of a mirror. The relay's account pays on both chains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::networks::Network;
use eigenshift_chain::registry::follower::Follower;
use eigenshift_chain::registry::snapshots::Job;
use eigenshift_chain::{Chain, Error, TransactionRequest, Wallet};
use eigenshift_types::Address;

use super::reverts::Reverts;
use super::sender::{Sender, Turn};

/// How long the deposit of a skipped snapshot may take before it is repeated.
const DEPOSIT_TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) struct Bridge {
    home: Arc<dyn Chain>,
    follower: Address,
    /// For the home chain.
    sender: Sender,
    reverts: Reverts,
    /// When each skipped snapshot was announced, in monotonic time, by its number. Ends after [`DEPOSIT_TIMEOUT`].
    announced: BTreeMap<u32, Duration>,
    /// The skipped snapshot that the transaction in flight announces.
    announcing: Option<u32>,
}

pub(super) enum Need {
    /// The follower has every snapshot that it can still get.
    Nothing,
    /// An announcement is being mined, or on its way.
    Deposit,
    /// On the follower's chain.
    Transaction(TransactionRequest),
}

impl Bridge {
    pub(super) fn new(home: Arc<dyn Chain>, follower: Address, wallet: Wallet) -> Self {
        let sender = Sender::new(wallet, Network::of(home.chain_id()).max_fee_per_gas.into());
        Self { home, follower, sender, reverts: Reverts::default(), announced: BTreeMap::new(), announcing: None }
    }

    /// Announces the newest snapshot, and those of the home `blocks`, as far as the follower lacks them.
    pub(super) async fn advance(
        &mut self,
        chain: &dyn Chain,
        blocks: &BTreeSet<u32>,
        now: Duration,
    ) -> Result<Need, Error> {
        let home = Arc::clone(&self.home);
        let turn = self.sender.turn(&*home, home.head().await?.block.number, now).await?;
        match &turn {
            Turn::Send(Some(receipt)) if receipt.success => {
                self.announced.extend(self.announcing.map(|number| (number, now)))
            }
            Turn::Send(Some(receipt)) => self.reverts.add(None, receipt.tx, now),
            _ => {}
        }
        self.announced.retain(|_, time| now < *time + DEPOSIT_TIMEOUT);
        let follower = Follower::read(&*home, chain, self.follower).await?;
        // The newest snapshot comes first: its announcement also ends the previous one.
        let (skipped, job) = match follower.job(&*home, chain).await? {
            None if follower.is_current() => match self.backfill(&follower, chain, blocks).await? {
                Some((number, job)) => (Some(number), job),
                None => return Ok(Need::Nothing),
            },
            None => return Ok(Need::Deposit),
            Some(job) => (None, job),
        };
        if job.chain_id == chain.chain_id() {
            return Ok(Need::Transaction(job.request));
        }
        if matches!(turn, Turn::Send(_)) && !skipped.is_some_and(|number| self.announced.contains_key(&number)) {
            self.reverts.check(None, now)?;
            self.announcing = skipped;
            self.sender.send(&*home, &job.request, now).await?;
        }
        Ok(Need::Deposit)
    }

    /// Returns a skipped snapshot's number and its next transaction. One that is on its way comes last.
    async fn backfill(
        &self,
        follower: &Follower,
        chain: &dyn Chain,
        blocks: &BTreeSet<u32>,
    ) -> Result<Option<(u32, Job)>, Error> {
        let mut on_its_way = None;
        let mut next = blocks.first();
        while let Some(block) = next {
            let span = follower.span_at(&*self.home, *block).await?;
            match follower.backfill(&*self.home, chain, span).await? {
                Some(job) if job.chain_id != chain.chain_id() && self.announced.contains_key(&span.number) => {
                    on_its_way = Some((span.number, job));
                }
                Some(job) => return Ok(Some((span.number, job))),
                None => {}
            }
            next = blocks.range(span.untilBlock..).next().filter(|_| span.untilBlock > *block);
        }
        Ok(on_its_way)
    }
}
