//! Checks the cluster's work against the contract, without trusting the plugin or a reply with logs.
//!
//! An `AvsBase` numbers its questions without gaps, and says which are answered. Each member reads its events with a filter of its own,
//! and `count()` shows those that the endpoint has omitted. An open question that the ledger does not account for is named in a warning.
//! It also holds the [cursor](super::cursor) back until its deadline, or until half the marks are used. No leader is accused of it.
//!
//! # Layout
//! - `book`: a contract's unanswered questions. `reader`: reads them from the chain.
//! - `causes`: compares them with the ledger.
//! - this file: the loop, and what other components read.

mod book;
mod causes;
mod reader;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::{Chain, Error};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_diagnosis::tally::TallyStatus;
use eigenshift_engine_reads::event_log::OVERLAP;
use eigenshift_env::json_file::JsonFile;
use eigenshift_ledger::State;
use eigenshift_ledger::queue::Position;
use eigenshift_types::avs_base::answerCall;
use eigenshift_types::logic::Transaction;
use eigenshift_types::{Address, CollectTree, U256};
use futures::FutureExt;
use tokio::sync::{Notify, watch};

use super::Queue;
use super::cursor::has_many_marks;
use crate::context::AvsContext;
use crate::tasks::errors::StepError;
use book::Checkpoint;
use reader::{Reader, Search};

const MAX_CONTRACTS: usize = 8;
/// How long a caller waits for a new round. The round goes on without it.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// With more open tasks, the cluster is under load.
const MAX_CALM_TASKS: usize = 7;
const MAX_AGE_UNDER_LOAD: Duration = Duration::from_secs(10);
/// The newest blocks of a round may be replaced, so the cursor does not rely on them. It is half of the cursor's own margin, so that
/// voters whose endpoints lag can follow the leader.
const MARGIN_BLOCKS: u64 = OVERLAP / 2;

/// A faulty endpoint is likelier than an upgrade of the contract, so this is a failure.
const NO_LONGER_COUNTS: &str = "the contract no longer replies as an AvsBase (if an upgrade has caused that, stop the node and delete the AVS's tally.json)";

/// The outcome of the last round.
#[derive(Clone, Default)]
struct Summary {
    /// When the round began (monotonic). None before the first has ended.
    began: Option<Duration>,
    /// The ledger's [`activity`] at that time.
    activity: [u64; 3],
    contracts: Vec<TallyStatus>,
    /// The cursor may move up to the first block that was not read, and up to the first question that is not accounted for.
    unread: Position,
    hold: Option<Position>,
    /// The [`contracts`] at that time.
    covered: BTreeSet<Address>,
}

impl Summary {
    /// The first position that was not read for all of `contracts`. A plugin version adds its own once it is loaded and active.
    fn unread_for(&self, contracts: &BTreeSet<Address>) -> Position {
        if contracts.is_subset(&self.covered) { self.unread } else { Position::default() }
    }
}

#[derive(Default)]
pub(crate) struct Tally {
    summary: watch::Sender<Summary>,
    wake: Notify,
}

impl Tally {
    /// One entry for each contract that is an `AvsBase`.
    pub fn status(&self) -> Vec<TallyStatus> {
        self.summary.borrow().contracts.clone()
    }

    /// Refreshes the status for a reader. Anybody may ask for it, so an idle cluster does that less often. Under load, a round
    /// is slow and soon outdated, so the reader gets the last one if it is recent.
    pub async fn refresh_status(&self, ctx: &AvsContext) {
        let Summary { activity: known, contracts, began, .. } = self.summary.borrow().clone();
        let is_idle = known == ctx.ledger.read(activity);
        if contracts.is_empty() {
            return;
        }
        let max_age = if is_idle { ctx.timeouts.scan_interval() } else { ctx.timeouts.audit_interval() / 5 };
        let refresh = self.refresh(ctx, max_age);
        let is_recent = began >= Some(ctx.now().saturating_sub(MAX_AGE_UNDER_LOAD));
        if is_recent && ctx.ledger.read(|state| state.live_tasks().nth(MAX_CALM_TASKS).is_some()) {
            refresh.now_or_never();
        } else {
            refresh.await;
        }
    }

    /// Starts a round unless the last one began within `max_age`, and waits briefly for it.
    async fn refresh(&self, ctx: &AvsContext, max_age: Duration) {
        let oldest = Some(ctx.now().saturating_sub(max_age));
        let mut summary = self.summary.subscribe();
        if summary.borrow().began < oldest {
            self.wake.notify_one();
            let renewed = async { summary.wait_for(|summary| summary.began >= oldest).await.map(drop) };
            ctx.env.timeout(REFRESH_TIMEOUT, renewed).await;
        }
    }
}

/// Changes when the cluster has ended a task or a question, or has activated a plugin version.
const fn activity(state: &State) -> [u64; 3] {
    [state.ends, state.queue.closings, state.activations]
}

/// How far the cursor may move toward `target`.
pub(super) async fn limit(queue: &Queue, target: Position) -> Position {
    let Queue { ctx, tally, .. } = queue;
    if ctx
        .ledger
        .read(|state| has_many_marks(state) || state.queue.cursor.is_none() && target.block <= state.start_block())
    {
        return target;
    }
    let limits = || {
        let contracts = contracts(ctx);
        let summary = tally.summary.borrow();
        (summary.unread_for(&contracts), summary.hold.unwrap_or(target))
    };
    match limits() {
        (unread, hold) if unread < target.min(hold) => tally.refresh(ctx, Duration::ZERO).await,
        (_, hold) if hold < target => tally.refresh(ctx, ctx.timeouts.overdue).await,
        _ => {}
    }
    let (unread, hold) = limits();
    target.min(unread).min(hold)
}

/// Counts the questions of a contract once, without a cluster. Returns `None` if it is not an `AvsBase`.
#[eigenshift_env::boxed]
pub async fn count_questions(chain: &dyn Chain, contract: Address) -> Result<Option<TallyStatus>, Error> {
    let head = *chain.heads().borrow();
    let Some(count) = Reader::probe(chain, contract, head).await? else { return Ok(None) };
    let mut reader = Reader::open(chain, contract, head, count, None, &mut Search::default()).await?;
    while reader.update(chain).await? {
        reader.confirm(chain, |_| true).await?;
        if !reader.book.prune() {
            return Ok(Some(reader.counts()));
        }
    }
    Ok(None)
}

/// The service manager, and the other contracts to which the active logic may send answers.
fn contracts(ctx: &AvsContext) -> BTreeSet<Address> {
    let others = ctx.active_logic().map_or_else(Vec::new, |logic| {
        let answer = |to| Transaction { to, data: answerCall::SELECTOR.into(), value: U256::ZERO };
        let mut others = logic.other_contracts();
        others.retain(|to| logic.check_transaction(&answer(*to)).is_ok());
        others
    });
    [ctx.service.service_manager].into_iter().chain(others).take(MAX_CONTRACTS).collect_tree()
}

/// What the loop remembers about one contract.
#[derive(Default)]
struct Watched {
    reader: Option<Reader>,
    search: Search,
    /// `State::activations` when the causes were found.
    activations: u64,
    /// None until a round has shown that the contract is an `AvsBase`.
    status: Option<TallyStatus>,
    /// See [`Summary`].
    unread: Position,
    hold: Option<Position>,
}

impl Watched {
    /// Returns whether the next round is due at once.
    async fn round(&mut self, queue: &Queue, contract: Address, stored: Option<Checkpoint>) -> Result<bool, StepError> {
        let ctx = &queue.ctx;
        let chain = &*ctx.chain;
        let reader = if let Some(reader) = &mut self.reader {
            reader
        } else {
            let head = *chain.heads().borrow();
            let count = Reader::probe(chain, contract, head).await?;
            if count.is_none() && self.status.is_none() && stored.is_none() {
                *self = Self { unread: Position::start_of(u64::MAX), ..Self::default() };
                return Ok(false);
            }
            self.unread = Position::default();
            self.status.get_or_insert_with(|| TallyStatus { contract, ..TallyStatus::default() });
            let count = count.ok_or_else(|| Error::Malformed(NO_LONGER_COUNTS.to_owned()))?;
            self.reader.insert(Reader::open(chain, contract, head, count, stored, &mut self.search).await?)
        };
        if !reader.update(chain).await? {
            self.reader = None;
            return Ok(true);
        }
        let (activations, accounted) = ctx.ledger.read(|state| {
            let has_entries = !reader.book.entries.is_empty();
            let accounted: Option<BTreeSet<_>> =
                has_entries.then(|| causes::accounted(state, reader.head.block.number).collect_tree());
            (state.activations, accounted.unwrap_or_default())
        });
        if std::mem::replace(&mut self.activations, activations) != activations {
            reader.book.entries.values_mut().for_each(|entry| entry.cause = None);
        }
        let expired = reader.confirm(chain, |entry| !entry.id.is_some_and(|id| accounted.contains(&id))).await?;
        causes::report_expired(ctx, contract, &expired).await;
        let must_reread = reader.book.prune();
        let found = causes::examine(queue, reader, &accounted).await?;
        let status = TallyStatus { missed: found.missed, ..reader.counts() };
        if self.status.as_ref().is_none_or(|known| known.missed != status.missed) {
            status.warnings().for_each(|warning| tracing::warn!("{warning}"));
        }
        self.status = Some(status);
        let newest = reader.head.block.number.saturating_sub(MARGIN_BLOCKS);
        self.unread = Position::start_of(reader.book.complete_before().min(newest));
        self.hold = found.hold;
        reader.settle(chain).await?;
        Ok(must_reread || found.has_more)
    }
}

pub(crate) async fn run(queue: Arc<Queue>, file: JsonFile) {
    let Queue { ctx, tally, .. } = &*queue;
    let mut stored: BTreeMap<Address, Checkpoint> = file.read().await.unwrap_or_default();
    let mut watched: BTreeMap<Address, Watched> = BTreeMap::new();
    let mut failures = Failures::new(Counter::TallyFailure, "failed to count the contract's questions");
    loop {
        let began = ctx.now();
        let activity = ctx.ledger.read(activity);
        let mut delay = ctx.timeouts.tally_interval();
        let contracts = contracts(ctx);
        watched.retain(|contract, _| contracts.contains(contract));
        let before = stored.clone();
        let mut outcome = Ok(());
        for &contract in &contracts {
            let known = watched.entry(contract).or_default();
            let has_more = Box::pin(known.round(&queue, contract, stored.get(&contract).copied())).await;
            match has_more {
                Ok(true) => delay = ctx.timeouts.tick,
                Ok(false) => {}
                Err(error) => {
                    delay = delay.min(ctx.timeouts.scan_interval());
                    known.status.iter_mut().for_each(|status| status.error = Some(error.to_string()));
                    outcome = Err(error);
                }
            }
            stored.extend(known.reader.as_ref().map(|reader| (contract, reader.settled)));
        }
        failures.record(ctx.counters(), ctx.now(), &outcome);
        tally.summary.send_replace(Summary {
            began: Some(began),
            activity,
            contracts: watched.values().filter_map(|known| known.status.clone()).collect(),
            unread: watched.values().map(|known| known.unread).min().unwrap_or_default(),
            hold: watched.values().filter_map(|known| known.hold).min(),
            covered: contracts,
        });
        if stored != before
            && let Err(error) = file.write(&stored).await
        {
            tracing::debug!("the next start will count earlier questions again: {error}");
        }
        ctx.env.clock.sleep(ctx.timeouts.tick).await;
        ctx.env.timeout(delay, tally.wake.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_waits_for_a_contract_that_the_last_round_did_not_know() {
        let contracts = |count: u8| -> BTreeSet<Address> { (0..count).map(Address::repeat_byte).collect_tree() };
        let summary = Summary { unread: Position::start_of(90), covered: contracts(2), ..Summary::default() };
        assert_eq!([1, 2, 3].map(|count| summary.unread_for(&contracts(count)).block), [90, 90, 0]);
    }
}
