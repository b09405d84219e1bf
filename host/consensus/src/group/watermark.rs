//! Detects that this node's log has reverted, as after a restore from a backup.
//!
//! A *watermark* is this node's signature over the index of an entry that it has stored and applied. Its log never ends before that entry
//! again. The node leaves watermarks with a few other members, its *witnesses*, which return the highest one that they had. One that
//! exceeds what the node remembers is proof: a witness can withhold it, but cannot forge it.
//!
//! Each voter has all other voters among its witnesses, so the exchange also tells it which of them are absent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::{B256, NodeId, NodeKey, NodeSignature, frame};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::Group;
use super::network::GroupClient;
use super::query::Query;
use crate::peers::{Peer, PeerBook};
use crate::store::GroupStore;
use crate::transport::Lane;
use crate::transport::rpc::CallReply;

/// The members that follow a node in the order of ids are its witnesses.
const NEIGHBOURS: usize = 3;
/// Time between two exchanges while the log grows.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(5);
/// The same for an idle group. A witness that restarts loses its watermarks.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A silent witness delays the start of an AVS by this long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Watermark {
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
    pub(super) reverted: watch::Sender<Option<bool>>,
}

impl ReversionCheck {
    /// Returns once it has proof of a reversion.
    pub(super) async fn run(self) {
        let clock = &self.client.env.clock;
        let run = B256::from(self.client.env.random_32());
        let mut earlier = None;
        let mut index = None;
        loop {
            let returned =
                self.exchange(&Watermark { index, run, signature: self.key.sign(&self.message(index, run)) }).await;
            // A virtual machine can also be reverted with its memory, and so within one run.
            let is_forgotten = |mark: &Watermark| mark.index > if mark.run == run { earlier } else { self.found };
            let is_own =
                |mark: &Watermark| self.key.public().verifies(&self.message(mark.index, mark.run), &mark.signature);
            // A witness could return the watermark that it has just received.
            let is_echo = |mark: &Watermark| (mark.run, mark.index) == (run, index);
            let is_reverted = returned.iter().any(|mark| !is_echo(mark) && is_forgotten(mark) && is_own(mark));
            self.reverted.send_replace(Some(is_reverted));
            if is_reverted {
                return;
            }
            earlier = index;
            let due = clock.monotonic() + IDLE_INTERVAL;
            while index == earlier && clock.monotonic() < due {
                clock.sleep(EXCHANGE_INTERVAL).await;
                let applied = *self.applied.borrow();
                // Until the commit index is durable too, a leader could make this node drop the entry after a crash.
                if applied > index && self.store.flush().await.is_ok() {
                    index = applied;
                }
            }
        }
    }

    fn message(&self, index: Option<u64>, run: B256) -> Vec<u8> {
        let identity = &self.client.identity;
        frame::canonical(&("eigenshift watermark v1", identity.cluster, identity.epoch, identity.node, index, run))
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

    async fn exchange(&self, own: &Watermark) -> Vec<Watermark> {
        let call = &Query::Watermark.with(frame::canonical(own).into());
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
    /// Whether this node has proof that its log lacks entries which it once stored. It may then have forgotten votes and signatures too,
    /// and the host must stop it for good. `None` for up to a second after the start.
    #[must_use]
    pub fn reverted(&self) -> watch::Receiver<Option<bool>> {
        self.0.reverted.clone()
    }
}
