//! Detects that this node's log or signing guard has reverted, as after a restore from a backup.
//!
//! A *watermark* is this node's signature over the index of an entry that it has stored and applied. Its log never ends before that entry
//! again. The node leaves watermarks with a few other members, its *witnesses*, which return the highest one that they had. One that
//! exceeds what the node remembers is proof: a witness can withhold it, but cannot forge it. The node then
//! [recovers](super::recovery).
//!
//! The host's signing guard is a separate file, and can change while the log does not. So its write count has watermarks of its own. The
//! count is also stored with the log, which detects an old guard beside a current log without any witness.
//!
//! Each voter has all other voters among its witnesses, so the exchange also tells it which of them are absent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::{B256, NodeId, NodeKey, NodeSignature, frame};
use futures::FutureExt;
use futures::StreamExt;
use futures::future::{BoxFuture, join3};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use super::Recovery;
use super::network::GroupClient;
use super::query::Query;
use super::{Group, Heartbeater, until_stopped};
use crate::applier::Raft;
use crate::peers::{Peer, PeerBook};
use crate::store::{GroupStore, Identity};
use crate::transport::Lane;
use crate::transport::rpc::CallReply;

/// The members that follow a node in the order of ids are its witnesses.
const NEIGHBOURS: usize = 3;
/// Time between two exchanges while the log grows.
pub(super) const EXCHANGE_INTERVAL: Duration = Duration::from_secs(5);
/// The same for an idle group. A witness that restarts loses its watermarks.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two exchanges of the guard's watermark. After a longer pause, a write is reported at once.
const GUARD_EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Under load, a write to the log for each write of the guard would double the work of the log's writer.
const GUARD_SAVE_INTERVAL: Duration = Duration::from_millis(100);
/// A silent witness delays the first verdict on the log by this long, and each later watermark of the guard.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Watermark {
    /// A log index, or the guard's write count.
    pub(super) index: Option<u64>,
    /// 16 random bytes that are new at each start of the group, 8 zero bytes, and the signer's Unix time in milliseconds. Release 0.5
    /// uses 32 random bytes. Witnesses do not read it.
    pub(super) run: B256,
    pub(super) signature: NodeSignature,
}

impl Watermark {
    pub(super) fn signed_ms(&self) -> Option<u64> {
        u64::try_from(u128::from_be_bytes(*self.run.0.last_chunk()?)).ok()
    }

    fn is_same_run(&self, other: &Self) -> bool {
        self.run.0.first_chunk::<16>() == other.run.0.first_chunk::<16>()
    }
}

/// The highest watermark of each member that has this node as a witness.
#[derive(Default)]
pub(super) struct Witness(Mutex<BTreeMap<NodeId, Watermark>>);

impl Witness {
    /// Returns the member's earlier watermark, or `None` if the new one is malformed.
    pub(super) fn exchange(&self, book: &PeerBook, from: NodeId, body: &[u8]) -> Option<Bytes> {
        let new: Watermark = frame::from_canonical(body).ok()?;
        let mut held = self.0.lock();
        if held.len() > book.len() {
            held.retain(|node, _| book.get(*node).is_some());
        }
        let earlier = held.get(&from).cloned();
        if earlier.as_ref().is_none_or(|earlier| earlier.index < new.index) {
            held.insert(from, new);
        }
        Some(frame::canonical(&earlier).into())
    }
}

pub(super) struct ReversionCheck {
    pub(super) client: Arc<GroupClient>,
    pub(super) raft: Raft,
    pub(super) heartbeater: Arc<Heartbeater>,
    pub(super) store: GroupStore,
    key: Arc<NodeKey>,
    /// See [`Watermark::run`].
    run: B256,
    /// Whether the store may hold a write count that is not durable yet.
    needs_flush: AtomicBool,
    reverted: watch::Sender<Option<bool>>,
}

/// The arguments of [`Group::check_guard`].
pub(super) struct GuardCheck {
    writes: watch::Receiver<u64>,
    checked: oneshot::Sender<()>,
}

/// One series of watermarks: those of the log, or those of the signing guard.
struct Series {
    query: Query,
    /// The value on disk when this run began, or when its last recovery ended.
    found: Option<u64>,
    /// The value in this run's previous watermark.
    earlier: Option<u64>,
}

fn message(query: Query, identity: &Identity, index: Option<u64>, run: B256) -> Vec<u8> {
    let domain = if query == Query::Watermark { "eigenshift watermark v1" } else { "eigenshift guard watermark v1" };
    frame::canonical(&(domain, identity.cluster, identity.epoch, identity.node, index, run))
}

fn stamped(mut run: B256, unix_ms: u64) -> B256 {
    if let Some(time) = run.0.last_chunk_mut() {
        *time = u128::from(unix_ms).to_be_bytes();
    }
    run
}

impl ReversionCheck {
    pub(super) fn new(
        elections: &super::ElectionCheck,
        store: GroupStore,
        key: Arc<NodeKey>,
        reverted: watch::Sender<Option<bool>>,
    ) -> Self {
        Self {
            client: Arc::clone(&elections.client),
            raft: elections.raft.clone(),
            heartbeater: Arc::clone(&elections.heartbeater),
            store,
            key,
            run: B256::from(elections.client.env.random_32()),
            needs_flush: AtomicBool::new(false),
            reverted,
        }
    }

    /// `found` is the index of the last entry that was on disk when the group started.
    pub(super) async fn run(
        self,
        found: Option<u64>,
        applied: watch::Receiver<Option<u64>>,
        mut guard: mpsc::Receiver<GuardCheck>,
    ) {
        let stored = self.store.guard_writes();
        let mut writes = None;
        let watch_guard = async {
            let Some(check) = guard.recv().await else { return };
            // Further checks fail instead of waiting forever.
            drop(guard);
            writes = Some(check.writes.clone());
            self.watch_guard(check).await;
        };
        let stop_waiting = async {
            self.client.env.clock.sleep(REPLY_TIMEOUT).await;
            self.publish_first_verdict();
        };
        let watching = join3(self.watch_log(found, applied), watch_guard, stop_waiting);
        until_stopped(self.client.stop.clone(), watching.map(drop)).await;
        // The last writes may have come within `GUARD_SAVE_INTERVAL`. The group cannot start again while this holds its store.
        let count = writes.map_or(0, |writes| *writes.borrow());
        if count > stored && self.store.save_guard_writes(&self.client.identity, count).await.is_ok() {
            self.store.flush().await.ok();
        }
    }

    /// Timeout for a reply that the node must not miss on a slow link, where a new connection takes three round trips.
    fn slow_reply_timeout(&self) -> Duration {
        self.client.timing.election_max.max(REPLY_TIMEOUT)
    }

    fn publish_first_verdict(&self) {
        self.reverted.send_modify(|verdict| *verdict = verdict.or(Some(false)));
    }

    /// Returns once it has proof that a copy of this node runs.
    async fn watch_log(&self, found: Option<u64>, applied: watch::Receiver<Option<u64>>) {
        let fence = &self.client.fence;
        let mut series = Series { query: Query::Watermark, found, earlier: None };
        // On slow links, a proof may come too late for the first verdict. Votes wait for it.
        if !fence.is_recovering() {
            self.check(&mut series, None, self.slow_reply_timeout()).await;
        }
        fence.is_checked.store(true, Ordering::Release);
        self.publish_first_verdict();
        let mut recoveries = fence.recovery.subscribe();
        loop {
            tokio::select! {
                biased;
                _ = recoveries.wait_for(|recovery| recovery.is_some_and(Recovery::is_pending)) => {}
                () = self.leave_log_watermarks(&mut series, &applied) => {}
            }
            let Some(index) = self.recover().await else {
                self.reverted.send_replace(Some(true));
                return;
            };
            series = Series { query: Query::Watermark, found: Some(index), earlier: Some(index) };
        }
    }

    /// Returns once it has begun a recovery.
    async fn leave_log_watermarks(&self, series: &mut Series, applied: &watch::Receiver<Option<u64>>) {
        let clock = &self.client.env.clock;
        let mut index = series.earlier;
        let mut next = clock.monotonic() + EXCHANGE_INTERVAL;
        while !self.client.fence.is_recovering() {
            let due = clock.monotonic() + IDLE_INTERVAL;
            while index == series.earlier && clock.monotonic() < due {
                clock.sleep(next.saturating_sub(clock.monotonic())).await;
                next = clock.monotonic() + EXCHANGE_INTERVAL;
                let applied = *applied.borrow();
                // Until the commit index is durable too, a leader could make this node drop the entry after a crash.
                let needs_flush = self.needs_flush.swap(false, Ordering::Relaxed) || applied > index;
                if needs_flush && self.store.flush().await.is_ok() {
                    index = index.max(applied);
                }
            }
            self.check(series, index, self.slow_reply_timeout().min(EXCHANGE_INTERVAL)).await;
        }
    }

    /// Never returns.
    async fn watch_guard(&self, GuardCheck { mut writes, checked }: GuardCheck) {
        let client = &self.client;
        let clock = &client.env.clock;
        let found = *writes.borrow_and_update();
        let stored = self.store.guard_writes();
        // A watermark beyond the log's own record shows that the log is an old copy too.
        let mut series = Series { query: Query::GuardWatermark, found: Some(found.max(stored)), earlier: None };
        if !client.fence.is_recovering() {
            self.check(&mut series, Some(found), self.slow_reply_timeout()).await;
        }
        if found < stored {
            tracing::warn!(group = %client.group, "the signing guard lacks writes that this node has made");
            self.begin_recovery(true, stored, 0).await;
        }
        // The caller may have been cancelled.
        checked.send(()).ok();
        let saving = self.save_guard_writes(writes.clone());
        let exchanging = async move {
            let mut recoveries = client.fence.recovery.subscribe();
            loop {
                clock.sleep(GUARD_EXCHANGE_INTERVAL).await;
                tokio::select! {
                    biased;
                    Ok(()) = writes.changed() => {}
                    () = clock.sleep(IDLE_INTERVAL) => {}
                }
                // A raised count would hide the watermarks of a copy.
                drop(recoveries.wait_for(|recovery| !recovery.is_some_and(Recovery::is_pending)).await);
                let raised = recoveries.borrow().map(|recovery| recovery.guard_writes);
                series.found = series.found.max(raised);
                series.earlier = series.earlier.max(raised);
                let count = *writes.borrow_and_update();
                self.check(&mut series, Some(count), REPLY_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            () = saving => {}
            () = exchanging => {}
        }
    }

    /// Never returns.
    async fn save_guard_writes(&self, mut writes: watch::Receiver<u64>) {
        let mut saved = self.store.guard_writes();
        loop {
            let count = *writes.borrow_and_update();
            // A store that has failed stops the group.
            if count > saved && self.store.save_guard_writes(&self.client.identity, count).await.is_ok() {
                saved = count;
                self.needs_flush.store(true, Ordering::Relaxed);
                self.client.env.clock.sleep(GUARD_SAVE_INTERVAL).await;
            }
            if writes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Leaves a watermark with the witnesses. Begins a recovery if one of them proves a reversion.
    async fn check(&self, series: &mut Series, index: Option<u64>, timeout: Duration) {
        let Series { query, found, earlier } = *series;
        let own = self.sign(query, index);
        series.earlier = index;
        let mut replies = self.exchange(query, &own, timeout);
        while let Some(reply) = replies.next().await {
            let Some(mark) = reply else { continue };
            // A virtual machine can also be reverted with its memory, and so within one run.
            let is_forgotten = mark.index > if mark.is_same_run(&own) { earlier } else { found };
            // A witness could return the watermark that it has just received.
            let is_echo = (mark.run, mark.index) == (own.run, index);
            if !is_echo && is_forgotten && self.is_own(query, &mark) {
                return self.begin_recovery(false, 0, mark.signed_ms().unwrap_or_default()).await;
            }
        }
    }

    pub(super) fn sign(&self, query: Query, index: Option<u64>) -> Watermark {
        let run = stamped(self.run, self.client.env.clock.unix_ms());
        Watermark { index, run, signature: self.key.sign(&message(query, &self.client.identity, index, run)) }
    }

    pub(super) fn is_own(&self, query: Query, mark: &Watermark) -> bool {
        self.key.public().verifies(&message(query, &self.client.identity, mark.index, mark.run), &mark.signature)
    }

    fn witnesses(&self) -> Vec<Peer> {
        let client = &self.client;
        let own = client.identity.node;
        let mut others = client.book.select(|peer| (peer.node != own && !peer.is_outbound_only()).then_some(peer.node));
        let before = others.partition_point(|node| *node < own);
        others.rotate_left(before);
        let votes = client.is_voter(own);
        let chosen =
            others.into_iter().enumerate().filter(|(at, node)| *at < NEIGHBOURS || (votes && client.is_voter(*node)));
        chosen.filter_map(|(_, node)| client.book.get(node)).collect()
    }

    /// Yields what each witness returns, unverified.
    pub(super) fn exchange(
        &self,
        query: Query,
        own: &Watermark,
        timeout: Duration,
    ) -> FuturesUnordered<BoxFuture<'static, Option<Watermark>>> {
        let call = query.with(frame::canonical(own).into());
        let ask = |peer: Peer| {
            let client = Arc::clone(&self.client);
            let call = call.clone();
            async move {
                match client.call(peer.node, &peer.into(), Lane::Application, call, timeout).await {
                    Ok(CallReply::Ask(reply)) => frame::from_canonical::<Option<Watermark>>(&reply).ok().flatten(),
                    _ => None,
                }
            }
            .boxed()
        };
        self.witnesses().into_iter().map(ask).collect()
    }
}

impl Group {
    /// Checks the host's signing guard against the write counts that this node has recorded, and records its counts from now on.
    /// [`Self::recovery`] reports a proof, also one that arrives later. Returns false if the group has stopped.
    ///
    /// Call this once, before the guard is written to. `writes` must count only durable writes: otherwise a crash looks like a reversion.
    #[eigenshift_env::boxed]
    pub async fn check_guard(&self, writes: watch::Receiver<u64>) -> bool {
        let (checked, verdict) = oneshot::channel();
        self.0.guard_check.try_send(GuardCheck { writes, checked }).is_ok() && verdict.await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::World;

    use super::*;
    use crate::group::tests::{LATENCY, Told, three, three_with};
    use crate::group::{RecoveryStage, Timing};

    /// Sends a member's guard watermark of another run, with the signature for `signed_as`. Returns the count that the witness had.
    async fn leave_watermark(group: &Group, witness: &Peer, signed_as: Query, count: u64, unix_ms: u64) -> Option<u64> {
        send_watermark(group, witness, Query::GuardWatermark, signed_as, count, unix_ms).await
    }

    async fn send_watermark(
        group: &Group,
        witness: &Peer,
        sent_as: Query,
        signed_as: Query,
        count: u64,
        unix_ms: u64,
    ) -> Option<u64> {
        let client = &group.0.client;
        let index = Some(count);
        let run = stamped(B256::ZERO, unix_ms);
        let key = NodeKey::from_seed(&[u8::try_from(group.node().0).unwrap(); 32]);
        let signature = key.sign(&message(signed_as, &client.identity, index, run));
        let call = sent_as.with(frame::canonical(&Watermark { index, run, signature }).into());
        let reply = client.call(witness.node, &witness.clone().into(), Lane::Application, call, REPLY_TIMEOUT).await;
        let Ok(CallReply::Ask(reply)) = reply else { panic!("no watermark: {reply:?}") };
        frame::from_canonical::<Option<Watermark>>(&reply).unwrap()?.index
    }

    /// Lets a witness prove that a member's guard lacks a write.
    async fn revert(group: &Group, witness: &Peer) {
        leave_watermark(group, witness, Query::GuardWatermark, 6, 0).await;
        assert!(group.check_guard(watch::Sender::new(5).subscribe()).await);
    }

    async fn later_stage(group: &Group) -> Option<RecoveryStage> {
        tokio::time::sleep(IDLE_INTERVAL * 3).await;
        let recovery = *group.recovery().borrow();
        recovery.map(|recovery| recovery.stage)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_higher_signed_count_proves_that_a_guard_has_reverted() {
        let cases = [(Query::GuardWatermark, 5, false), (Query::GuardWatermark, 6, true), (Query::Watermark, 6, false)];
        for (signed_as, witnessed, is_reverted) in cases {
            let world = World::steady(LATENCY);
            let [(_leader, witness), (group, _), _third] = three(&world, &Told::default()).await;
            leave_watermark(&group, &witness, signed_as, witnessed, 0).await;
            let writes = watch::Sender::new(5);
            assert!(group.check_guard(writes.subscribe()).await);
            assert_eq!(group.0.client.fence.is_recovering(), is_reverted);
            // The witness still holds the same watermark, which must not begin another recovery.
            assert_eq!(later_stage(&group).await, is_reverted.then_some(RecoveryStage::Done));
            assert_eq!(*group.reverted().borrow(), Some(false));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_guard_is_not_used_before_a_late_witness_has_replied() {
        let world = World::steady(LATENCY);
        let [(_leader, witness), (group, _), _third] = three_with(&world, &Told::default(), Timing::default()).await;
        leave_watermark(&group, &witness, Query::GuardWatermark, 6, 0).await;
        world.pause(1, true);
        let resume = async {
            tokio::time::sleep(REPLY_TIMEOUT * 2).await;
            world.pause(1, false);
        };
        let writes = watch::Sender::new(5);
        let check = async { group.check_guard(writes.subscribe()).await && group.0.client.fence.is_recovering() };
        assert!(tokio::join!(check, resume).0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_watermark_from_after_the_start_of_a_recovery_stops_a_node() {
        // The last is from the future, as it seems to a machine whose clock has reverted too.
        for (offset_ms, is_copy) in [(-60_000, false), (0, true), (3_600_000, false)] {
            let world = World::steady(LATENCY);
            let [(_leader, witness), (group, _), _third] = three(&world, &Told::default()).await;
            revert(&group, &witness).await;
            tokio::time::sleep(EXCHANGE_INTERVAL).await;
            let signed_ms = group.0.env.clock.unix_ms().saturating_add_signed(offset_ms);
            leave_watermark(&group, &witness, Query::GuardWatermark, 7, signed_ms).await;
            assert_eq!(later_stage(&group).await == Some(RecoveryStage::Done), !is_copy);
            assert_eq!(*group.reverted().borrow(), Some(is_copy));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reverted_clock_does_not_date_a_recovery_before_the_latest_watermark() {
        let world = World::steady(LATENCY);
        let [(_leader, witness), (group, _), _third] = three(&world, &Told::default()).await;
        let began_ms = || group.recovery().borrow().map(|recovery| recovery.began_ms);
        let signed_ms = group.0.env.clock.unix_ms() + 3_600_000;
        leave_watermark(&group, &witness, Query::GuardWatermark, 6, signed_ms).await;
        assert!(group.check_guard(watch::Sender::new(5).subscribe()).await);
        assert_eq!(began_ms(), Some(signed_ms));
        // A later one turns up during the recovery.
        tokio::time::sleep(EXCHANGE_INTERVAL).await;
        leave_watermark(&group, &witness, Query::GuardWatermark, 7, signed_ms + 1_000).await;
        assert_eq!(later_stage(&group).await, Some(RecoveryStage::Done));
        assert_eq!(began_ms(), Some(signed_ms + 1_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_recovery_lasts_until_the_log_reaches_its_watermark_whatever_the_leader_calls_committed() {
        let world = World::steady(LATENCY);
        let [(leader, witness), (group, _), _third] = three(&world, &Told::default()).await;
        let withheld = 10;
        let index = leader.applied_index().borrow().unwrap() + withheld;
        send_watermark(&group, &witness, Query::Watermark, Query::Watermark, index, 0).await;
        assert_eq!(later_stage(&group).await, Some(RecoveryStage::CatchingUp));
        for _ in 0..withheld {
            leader.propose(Bytes::from_static(b"entry")).await.unwrap();
        }
        assert_eq!(later_stage(&group).await, Some(RecoveryStage::Done));
    }

    #[tokio::test(start_paused = true)]
    async fn reverted_voters_without_an_intact_majority_neither_commit_nor_elect() {
        let world = World::steady(LATENCY);
        let [(intact, witness), (second, _), (third, _)] = three(&world, &Told::default()).await;
        let committed = *intact.applied_index().borrow();
        revert(&second, &witness).await;
        revert(&third, &witness).await;
        assert!(intact.propose(Bytes::from_static(b"not acknowledged")).await.is_err());
        for group in [&second, &third] {
            assert_eq!(later_stage(group).await, Some(RecoveryStage::NoMajority));
        }
        for group in [&intact, &second, &third] {
            assert!(!group.leadership().borrow().ready);
            assert_eq!(*group.applied_index().borrow(), committed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_guard_write_reaches_the_witnesses_while_the_log_is_idle() {
        let world = World::steady(LATENCY);
        let [(_leader, witness), (group, _), _third] = three(&world, &Told::default()).await;
        let writes = watch::Sender::new(0);
        assert!(group.check_guard(writes.subscribe()).await);
        for count in 1..=3 {
            tokio::time::sleep(GUARD_EXCHANGE_INTERVAL * 2).await;
            writes.send_replace(count);
            tokio::time::sleep(GUARD_EXCHANGE_INTERVAL / 4).await;
            assert_eq!(leave_watermark(&group, &witness, Query::GuardWatermark, 0, 0).await, Some(count));
        }
        assert_eq!(*group.recovery().borrow(), None);
    }
}
