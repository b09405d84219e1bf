//! Detects that this node's log or signing guard has reverted, as after a restore from a backup.
//!
//! A *watermark* is this node's signature over the index of an entry that it has stored and applied. Its log never ends before that entry
//! again. The node leaves watermarks with a few other members, its *witnesses*, which return the highest one that they had. One that
//! exceeds what the node remembers is proof: a witness can withhold it, but cannot forge it.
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
use futures::future::{join, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use super::network::GroupClient;
use super::query::Query;
use super::{Group, until_stopped};
use crate::peers::{Peer, PeerBook};
use crate::store::{GroupStore, Identity};
use crate::transport::Lane;
use crate::transport::rpc::CallReply;

/// The members that follow a node in the order of ids are its witnesses.
const NEIGHBOURS: usize = 3;
/// Time between two exchanges while the log grows.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(5);
/// The same for an idle group. A witness that restarts loses its watermarks.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two exchanges of the guard's watermark. After a longer pause, a write is reported at once.
const GUARD_EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Under load, a write to the log for each write of the guard would double the work of the log's writer.
const GUARD_SAVE_INTERVAL: Duration = Duration::from_millis(100);
/// A silent witness delays the start of an AVS by this long for the log, and again for the guard.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Watermark {
    /// A log index, or the guard's write count.
    pub(super) index: Option<u64>,
    /// Random, and new at each start of the group.
    pub(super) run: B256,
    pub(super) signature: NodeSignature,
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
    pub(super) store: GroupStore,
    pub(super) applied: watch::Receiver<Option<u64>>,
    pub(super) key: Arc<NodeKey>,
    /// Index of the last entry that was on disk when the group started.
    pub(super) found: Option<u64>,
    /// See [`Watermark::run`].
    pub(super) run: B256,
    /// Whether the store may hold a write count that is not durable yet.
    pub(super) needs_flush: AtomicBool,
    pub(super) reverted: watch::Sender<Option<bool>>,
}

/// The arguments of [`Group::check_guard`].
pub(super) struct GuardCheck {
    writes: watch::Receiver<u64>,
    /// Dropped without a message if the guard has reverted.
    passed: oneshot::Sender<()>,
}

/// One series of watermarks: those of the log, or those of the signing guard.
struct Series {
    query: Query,
    /// The value on disk when this run began.
    found: Option<u64>,
    /// The value in this run's previous watermark.
    earlier: Option<u64>,
}

fn message(query: Query, identity: &Identity, index: Option<u64>, run: B256) -> Vec<u8> {
    let domain = if query == Query::Watermark { "eigenshift watermark v1" } else { "eigenshift guard watermark v1" };
    frame::canonical(&(domain, identity.cluster, identity.epoch, identity.node, index, run))
}

impl ReversionCheck {
    pub(super) async fn run(self, mut guard: mpsc::Receiver<GuardCheck>, stop: watch::Receiver<bool>) {
        let mut writes = None;
        let watch_guard = async {
            let Some(check) = guard.recv().await else { return };
            // Further checks fail instead of waiting forever.
            drop(guard);
            writes = Some(check.writes.clone());
            self.watch_guard(check).await;
        };
        until_stopped(stop, join(self.watch_log(), watch_guard).map(drop)).await;
        // The last writes may have come within `GUARD_SAVE_INTERVAL`. The group cannot start again while this holds its store.
        let count = writes.map_or(0, |writes| *writes.borrow());
        if count > self.store.guard_writes() && self.store.save_guard_writes(&self.client.identity, count).await.is_ok()
        {
            self.store.flush().await.ok();
        }
    }

    /// Returns once it has proof of a reversion.
    async fn watch_log(&self) {
        let clock = &self.client.env.clock;
        let mut series = Series { query: Query::Watermark, found: self.found, earlier: None };
        let mut index = None;
        loop {
            let is_reverted = self.is_reverted(&mut series, index).await;
            self.reverted.send_modify(|verdict| *verdict = Some(is_reverted || *verdict == Some(true)));
            if is_reverted {
                return;
            }
            let due = clock.monotonic() + IDLE_INTERVAL;
            while index == series.earlier && clock.monotonic() < due {
                clock.sleep(EXCHANGE_INTERVAL).await;
                let applied = *self.applied.borrow();
                // Until the commit index is durable too, a leader could make this node drop the entry after a crash.
                let needs_flush = self.needs_flush.swap(false, Ordering::Relaxed) || applied > index;
                if needs_flush && self.store.flush().await.is_ok() {
                    index = applied;
                }
            }
        }
    }

    /// Returns once it has proof of a reversion.
    async fn watch_guard(&self, GuardCheck { mut writes, passed }: GuardCheck) {
        let clock = &self.client.env.clock;
        let found = *writes.borrow_and_update();
        let mut series = Series { query: Query::GuardWatermark, found: Some(found), earlier: None };
        let is_reverted = found < self.store.guard_writes() || self.is_reverted(&mut series, Some(found)).await;
        if !is_reverted {
            // The caller may have been cancelled. After a reversion, `passed` lives until the verdict is published below.
            passed.send(()).ok();
            let saving = self.save_guard_writes(writes.clone());
            let exchanging = async {
                loop {
                    clock.sleep(GUARD_EXCHANGE_INTERVAL).await;
                    tokio::select! {
                        biased;
                        Ok(()) = writes.changed() => {}
                        () = clock.sleep(IDLE_INTERVAL) => {}
                    }
                    let count = *writes.borrow_and_update();
                    if self.is_reverted(&mut series, Some(count)).await {
                        return;
                    }
                }
            };
            tokio::select! {
                biased;
                () = saving => {}
                () = exchanging => {}
            }
        }
        tracing::warn!(group = %self.client.group, "the signing guard lacks writes that this node has made");
        self.reverted.send_replace(Some(true));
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

    /// Leaves a watermark with the witnesses. Returns whether one of them proves a reversion.
    async fn is_reverted(&self, series: &mut Series, index: Option<u64>) -> bool {
        let Series { query, found, earlier } = *series;
        let run = self.run;
        let identity = &self.client.identity;
        let signature = self.key.sign(&message(query, identity, index, run));
        let returned = self.exchange(query, &Watermark { index, run, signature }).await;
        series.earlier = index;
        // A virtual machine can also be reverted with its memory, and so within one run.
        let is_forgotten = |mark: &Watermark| mark.index > if mark.run == run { earlier } else { found };
        let is_own = |mark: &Watermark| {
            self.key.public().verifies(&message(query, identity, mark.index, mark.run), &mark.signature)
        };
        // A witness could return the watermark that it has just received.
        let is_echo = |mark: &Watermark| (mark.run, mark.index) == (run, index);
        returned.iter().any(|mark| !is_echo(mark) && is_forgotten(mark) && is_own(mark))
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

    async fn exchange(&self, query: Query, own: &Watermark) -> Vec<Watermark> {
        let call = &query.with(frame::canonical(own).into());
        let replies = self.witnesses().into_iter().map(|peer| async move {
            match self.client.call(peer.node, &peer.into(), Lane::Application, call.clone(), REPLY_TIMEOUT).await {
                Ok(CallReply::Ask(reply)) => frame::from_canonical::<Option<Watermark>>(&reply).ok()?,
                _ => None,
            }
        });
        join_all(replies).await.into_iter().flatten().collect()
    }
}

impl Group {
    /// Whether this node has proof that its log or its [signing guard](Self::check_guard) lacks something that it once stored. It may then
    /// have forgotten votes and signatures, and the host must stop it for good. `None` for up to a second after the start.
    #[must_use]
    pub fn reverted(&self) -> watch::Receiver<Option<bool>> {
        self.0.reverted.clone()
    }

    /// Checks the host's signing guard against the write counts that this node has recorded, and records its counts from now on.
    /// [`Self::reverted`] reports a proof, also one that arrives later. Returns false if there is one, or if the group has stopped.
    ///
    /// Call this once, before the guard is written to. `writes` must count only durable writes: otherwise a crash looks like a reversion.
    #[eigenshift_env::boxed]
    pub async fn check_guard(&self, writes: watch::Receiver<u64>) -> bool {
        let (passed, verdict) = oneshot::channel();
        self.0.guard_check.try_send(GuardCheck { writes, passed }).is_ok() && verdict.await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::World;

    use super::*;
    use crate::group::tests::{LATENCY, Told, three};

    /// Sends node 2's guard watermark of an earlier run, with the signature for `signed_as`. Returns the count that the witness had.
    async fn leave_watermark(group: &Group, witness: &Peer, signed_as: Query, count: u64) -> Option<u64> {
        let client = &group.0.client;
        let index = Some(count);
        let run = B256::ZERO;
        let signature = NodeKey::from_seed(&[2; 32]).sign(&message(signed_as, &client.identity, index, run));
        let call = Query::GuardWatermark.with(frame::canonical(&Watermark { index, run, signature }).into());
        let reply = client.call(witness.node, &witness.clone().into(), Lane::Application, call, REPLY_TIMEOUT).await;
        let Ok(CallReply::Ask(reply)) = reply else { panic!("no watermark: {reply:?}") };
        frame::from_canonical::<Option<Watermark>>(&reply).unwrap()?.index
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_higher_signed_count_proves_that_a_guard_has_reverted() {
        let cases = [(Query::GuardWatermark, 5, false), (Query::GuardWatermark, 6, true), (Query::Watermark, 6, false)];
        for (signed_as, witnessed, is_reverted) in cases {
            let world = World::steady(LATENCY);
            let [(_leader, witness), (group, _), _third] = three(&world, &Told::default()).await;
            leave_watermark(&group, &witness, signed_as, witnessed).await;
            let writes = watch::Sender::new(5);
            assert_eq!(group.check_guard(writes.subscribe()).await, !is_reverted);
            // The log's later verdicts must not replace this one.
            tokio::time::sleep(EXCHANGE_INTERVAL * 2).await;
            assert_eq!(*group.reverted().borrow(), Some(is_reverted));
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
            assert_eq!(leave_watermark(&group, &witness, Query::GuardWatermark, 0).await, Some(count));
        }
        assert_eq!(*group.reverted().borrow(), Some(false));
    }
}
