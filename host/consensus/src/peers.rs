//! The peer book: a group's trust store, which lists the members with their URLs and keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_types::join::OUTBOUND_RAFT_URL;
use eigenshift_types::{CollectTree, NodeId, NodePublicKey};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

pub(crate) const MAX_URL_BYTES: usize = 256;
/// How many removed nodes a book remembers.
const MAX_FORMER: usize = 1024;

/// A member's address and key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// The member's Raft node id. Ids are never reused.
    pub node: NodeId,
    /// Where the member listens for the others: `https://host:port`, or `http://` on loopback in insecure mode.
    pub raft_url: String,
    /// The member's node key, which is also its TLS key.
    pub key: NodePublicKey,
}

impl Peer {
    /// Whether the member has no listener. Peers can call it only over connections that it has opened.
    #[must_use]
    pub fn is_outbound_only(&self) -> bool {
        self.raft_url == OUTBOUND_RAFT_URL
    }
}

#[derive(Debug, Default)]
struct Book {
    as_of: Option<u64>,
    peers: BTreeMap<NodeId, Peer>,
    /// Removed nodes. They may still connect, so that this node can tell them about their removal.
    former: BTreeMap<NodeId, Peer>,
    /// URL overrides from this node's operator. They never enter the log.
    redirects: BTreeMap<NodeId, Arc<str>>,
    /// New member URLs that are not yet part of the membership in the log.
    moves: BTreeMap<NodeId, Arc<str>>,
    /// See [`crate::Group::announce_url`].
    announced: BTreeMap<NodeId, Arc<str>>,
}

/// The trust store of one group: its members as of a log index. An empty book trusts nobody. Clones share it.
///
/// The group updates the book whenever it applies a membership. A node that joins does not have the log yet: the host
/// fills its book from the reply to the join request.
///
/// Invariant: the book never goes back to an earlier log index. A node that catches up applies old memberships; if the book adopted them,
/// the node could refuse the current leader.
#[derive(Clone, Debug, Default)]
pub struct PeerBook(Arc<RwLock<Book>>);

impl PeerBook {
    /// Replaces all members with those at log index `as_of`. Members that are missing in `peers` count as removed.
    /// Returns false and changes nothing if the book already has a later index.
    pub fn set(&self, as_of: u64, peers: Vec<Peer>) -> bool {
        let mut book = self.0.write();
        if book.as_of.is_some_and(|known| known > as_of) {
            return false;
        }
        let peers: BTreeMap<_, _> = peers.into_iter().map(|peer| (peer.node, peer)).collect_tree();
        let old = std::mem::replace(&mut book.peers, peers);
        for (node, peer) in old {
            if !book.peers.contains_key(&node) {
                book.former.insert(node, peer);
                book.announced.remove(&node);
            }
        }
        while book.former.len() > MAX_FORMER {
            book.former.pop_first();
        }
        book.as_of = Some(as_of);
        true
    }

    /// Overrides the URLs that the Raft log has for these members. TLS still verifies each member's key, so a wrong URL can only cause a
    /// failed call.
    pub fn redirect(&self, urls: &BTreeMap<NodeId, String>) {
        self.0.write().redirects = urls.iter().map(|(node, url)| (*node, url.as_str().into())).collect_tree();
    }

    /// Makes this node use these members' new URLs before the leader has committed them to the membership. A malicious leader may never
    /// commit the new URLs, and electing another leader requires reaching these members.
    pub fn anticipate(&self, moved: &[Peer]) {
        self.0.write().moves = moved.iter().map(|peer| (peer.node, peer.raft_url.as_str().into())).collect_tree();
    }

    /// Records the URL that a member has announced for itself. Returns false if it is malformed.
    pub(crate) fn announce(&self, node: NodeId, url: &str) -> bool {
        let is_valid =
            url.starts_with("http") && url.len() <= MAX_URL_BYTES && url.bytes().all(|byte| byte.is_ascii_graphic());
        if is_valid {
            self.0.write().announced.insert(node, url.into());
        }
        is_valid
    }

    pub(crate) fn forget_announcement(&self, node: NodeId, url: &str) {
        self.0.write().announced.retain(|member, announced| (*member, &**announced) != (node, url));
    }

    pub(crate) fn redirected(&self, node: NodeId) -> Option<Arc<str>> {
        let book = self.0.read();
        [&book.redirects, &book.announced, &book.moves].into_iter().find_map(|urls| urls.get(&node)).cloned()
    }

    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<Peer> {
        self.0.read().peers.get(&node).cloned()
    }

    /// Returns the members in the order of their ids.
    #[must_use]
    pub fn members(&self) -> Vec<Peer> {
        self.view().1
    }

    pub(crate) fn len(&self) -> usize {
        self.0.read().peers.len()
    }

    /// Filters and maps the members without copying them. `select` must not use this book.
    pub fn select<T>(&self, select: impl FnMut(&Peer) -> Option<T>) -> Vec<T> {
        self.0.read().peers.values().filter_map(select).collect()
    }

    /// The log index of the membership in this book, or `None` while the book is empty.
    #[must_use]
    pub fn as_of(&self) -> Option<u64> {
        self.0.read().as_of
    }

    /// Returns the removed nodes that this book remembers.
    pub(crate) fn former(&self) -> Vec<Peer> {
        self.0.read().former.values().cloned().collect()
    }

    /// Adds nodes that were removed before this process started, or before this node joined.
    pub(crate) fn remember_former(&self, former: Vec<Peer>) {
        let known = &mut self.0.write().former;
        for peer in former {
            if known.len() < MAX_FORMER {
                known.entry(peer.node).or_insert(peer);
            }
        }
    }

    /// Whether `node` is a former member.
    pub(crate) fn is_former(&self, node: NodeId) -> bool {
        self.0.read().former.contains_key(&node)
    }

    /// Whether the key's owner may connect. Former members may too, so that they can learn about their removal.
    pub(crate) fn may_connect(&self, key: &NodePublicKey) -> bool {
        let book = self.0.read();
        book.peers.values().chain(book.former.values()).any(|peer| peer.key == *key)
    }

    /// Returns the log index and the members, read atomically.
    pub(crate) fn view(&self) -> (Option<u64>, Vec<Peer>) {
        let book = self.0.read();
        (book.as_of, book.peers.values().cloned().collect())
    }
}
