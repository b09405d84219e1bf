//! A Byzantine member, for tests and the simulator. It is in this crate because the messages are private.
//!
//! It sends what a receiver can recognize as false. It does not equivocate with valid entries, nor lie about what it has stored: Raft
//! cannot detect either.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use eigenshift_env::sim::Dice;
use eigenshift_types::{AvsId, B256, NodeId, NodePublicKey, frame};
use futures::future::{BoxFuture, join_all};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use strum::VariantArray;

use super::query::{Query, answer};
use super::watermark::Watermark;
use super::{Endpoint, Group};
use crate::peers::{Peer, PeerBook};
use crate::raft::{Command, Member};
use crate::record::{EntryRecord, LogIdRecord, MembershipRecord, PayloadRecord, StoredMembershipRecord, VoteRecord};
use crate::store::Identity;
use crate::transport::rpc::{
    AppendCall, AppendReply, CHUNK_BYTES, Call, CallReply, CallResult, ProposeReply, Refusal, SnapshotChunk,
    TransferReply, VoteCall, code,
};
use crate::transport::{Handler, Lane};

/// A kind of forged request. A member that does not lead also forges its election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// A membership in which every quorum needs the sender.
    ExtraVoterSet,
    /// Promotions although all seats are taken.
    Promotion,
    /// Any other membership that an honest leader would not propose.
    Membership,
    /// An append with impossible log ids, or a command that is garbage.
    Entries,
    /// Pre-votes and votes, after which the sender does not lead.
    Campaign,
    Transfer,
    Snapshot,
    /// The calls that change no Raft state.
    Query,
}

impl Forgery {
    pub const ALL: [Self; 8] = [
        Self::ExtraVoterSet,
        Self::Promotion,
        Self::Membership,
        Self::Entries,
        Self::Campaign,
        Self::Transfer,
        Self::Snapshot,
        Self::Query,
    ];
}

fn pick<T>(dice: &Dice, items: impl IntoIterator<Item = T>) -> Option<T> {
    let items = Vec::from_iter(items);
    let at = dice.below(items.len() as u64) as usize;
    items.into_iter().nth(at)
}

/// A number near `truth`, far from it, or at a limit.
fn distort(dice: &Dice, truth: u64) -> u64 {
    let above = [1, 1000, 1 << 24, 1 << 40, u64::MAX].map(|step| truth.saturating_add(step));
    pick(dice, above.into_iter().chain([0, truth.saturating_sub(1)])).unwrap_or(truth)
}

fn distort_id(dice: &Dice, id: LogIdRecord) -> LogIdRecord {
    match dice.below(3) {
        0 => LogIdRecord { term: distort(dice, id.term), ..id },
        1 => LogIdRecord { index: distort(dice, id.index), ..id },
        _ => LogIdRecord { term: distort(dice, id.term), index: distort(dice, id.index), ..id },
    }
}

fn membership(group: &Group) -> MembershipRecord {
    group.metrics().membership_config.membership().into()
}

fn last_entry(group: &Group) -> Option<LogIdRecord> {
    group.0.raft.data_metrics().borrow_watched().last_log.map(Into::into)
}

fn with_extra_voter_set(mut members: MembershipRecord, attacker: u64) -> Option<MembershipRecord> {
    let voters = members.configs.pop()?;
    Some(MembershipRecord { configs: vec![voters.clone(), [attacker].into(), voters], ..members })
}

/// The sets of voters in a node's log. A decision needs a majority of each.
#[must_use]
pub fn voter_sets(group: &Group) -> Vec<BTreeSet<NodeId>> {
    membership(group).configs.into_iter().map(|voters| voters.into_iter().map(NodeId).collect()).collect()
}

/// The candidate or leader that has a node's vote.
#[must_use]
pub fn voted_for(group: &Group) -> Option<NodeId> {
    Some(NodeId(group.0.endpoint.elections.vote().node)).filter(|node| node.0 != 0)
}

/// Makes a follower accept [`Forgery::ExtraVoterSet`] from its leader, as releases up to 0.4 do.
pub async fn accept_extra_voter_set(follower: &Group) -> Option<()> {
    let vote = follower.0.endpoint.elections.vote();
    let prev = last_entry(follower)?;
    let payload = PayloadRecord::Membership(with_extra_voter_set(membership(follower), vote.node)?);
    let entry = EntryRecord { id: LogIdRecord { index: prev.index + 1, ..prev }, payload };
    let entries = vec![entry.into_entry().ok()?];
    let request =
        AppendEntriesRequest { vote: vote.into(), prev_log_id: Some(prev.into()), entries, leader_commit: None };
    follower.0.raft.append_entries(request).await.ok()?.ok().map(drop)
}

/// Makes a leader send no more entries or heartbeats, and refuse all others as leaders and candidates. It still serves requests.
pub fn stop_raft(group: &Group) {
    group.0.stop.send_replace(true);
    let others = group.peers().select(|peer| Some((peer.node, std::time::Duration::MAX)));
    group.0.endpoint.elections.shunned.lock().extend(others);
}

/// Forges the body of a snapshot, or returns `None` if it cannot.
pub type SnapshotEdit = fn(&[u8]) -> Option<Vec<u8>>;

pub struct Attacker {
    pub group: Group,
    pub dice: Dice,
    /// The honest members.
    pub victims: Vec<NodeId>,
    pub max_voters: usize,
}

impl Attacker {
    /// Sends a forgery to most victims. Returns `None` if the situation allows none of this kind.
    #[eigenshift_env::boxed]
    pub async fn forge(&self, forgery: Forgery) -> Option<()> {
        let dice = &self.dice;
        let own = self.group.node().0;
        let leadership = *self.group.leadership().borrow();
        let current = self.group.0.endpoint.elections.vote();
        let last = last_entry(&self.group)?;
        let next_term = if dice.once_in(3) { distort(dice, current.term) } else { current.term + 1 };
        let candidacy = VoteRecord { term: next_term, node: own, committed: dice.once_in(8) };
        let claim = VoteRecord { committed: !dice.once_in(8), ..if leadership.ready { current } else { candidacy } };
        let next = LogIdRecord { term: claim.term, node: own, index: last.index + 1 };
        let append = |prev, entries, commit| Call::Append(AppendCall { vote: claim, prev, entries, commit });
        let call = match forgery {
            Forgery::ExtraVoterSet | Forgery::Promotion | Forgery::Membership => {
                let payload = PayloadRecord::Membership(self.members(forgery)?);
                append(Some(last), vec![EntryRecord { id: next, payload }], None)
            }
            Forgery::Entries if leadership.ready && dice.once_in(3) => {
                let write = self.group.0.raft.client_write(Command(Bytes::from_static(b"garbage")));
                return self.group.0.env.timeout(self.group.0.timing.election_min, write).await.map(drop);
            }
            Forgery::Entries => {
                let forged = distort_id(dice, last);
                let blank = |id| vec![EntryRecord { id, payload: PayloadRecord::Blank }];
                let far = LogIdRecord { index: forged.index.max(last.index + 1000), ..forged };
                match dice.below(4) {
                    0 if leadership.ready => append(Some(forged), Vec::new(), None),
                    1 => append(Some(last), blank(far), None),
                    2 => append(None, blank(LogIdRecord { index: 0, ..next }), None),
                    _ => append(Some(far), Vec::new(), Some(far)),
                }
            }
            Forgery::Campaign => {
                let last = Some(if dice.once_in(2) { last } else { next });
                let request = VoteCall { vote: candidacy, last, transfer: dice.once_in(2) };
                self.send(Call::PreVote(request.clone())).await;
                Call::Vote(request)
            }
            Forgery::Transfer => {
                let to = pick(dice, membership(&self.group).nodes.into_keys().chain([0, u64::MAX]))?;
                Call::Transfer { from: claim, to, last: dice.once_in(2).then(|| distort_id(dice, last)) }
            }
            Forgery::Snapshot => {
                let genuine = self.group.0.raft.get_snapshot().await.ok()?.filter(|_| !dice.once_in(4));
                let bytes = genuine.map_or(Bytes::from_static(b"garbage"), |genuine| genuine.snapshot);
                let last = Some(if dice.once_in(2) { next } else { distort_id(dice, last) });
                let membership = self.members(pick(dice, Forgery::ALL)?)?;
                let field = |truth| if dice.once_in(5) { distort(dice, truth) } else { truth };
                Call::Snapshot(SnapshotChunk {
                    vote: claim,
                    last,
                    membership: StoredMembershipRecord { at: last, membership },
                    offset: field(0),
                    total: field(bytes.len() as u64),
                    checksum: crc32fast::hash(&bytes),
                    bytes,
                })
            }
            Forgery::Query => {
                let number = pick(dice, self.victims.iter().map(|victim| victim.0).chain([own, current.term]))?;
                let body = Bytes::copy_from_slice(&number.to_be_bytes());
                let asks = Query::VARIANTS.iter().map(|query| query.about(number));
                let others = [Call::Propose(body), Call::Probe, Call::Goodbye, Call::LastVote, Call::Approved];
                pick(dice, asks.chain(others))?
            }
        };
        self.send(call).await;
        Some(())
    }

    /// As leader, sends a follower that lacks the newest membership entry an unapproved member, at or below that entry's index. Returns
    /// whether the follower accepts it, or `None` if the situation does not allow the attack.
    #[eigenshift_env::boxed]
    pub async fn backdate_membership(&self, follower: &Group) -> Option<bool> {
        let vote = self.leading_vote()?;
        let genuine = self.group.metrics().committed_membership_config.log_id().map(|id| id.index)?;
        let prev = last_entry(follower).filter(|prev| prev.index < genuine)?;
        let mut members = membership(follower);
        members.configs = vec![members.configs.pop()?];
        members.nodes.insert(u64::MAX, self.group.member(self.group.node())?);
        let id = LogIdRecord { term: vote.term, node: vote.node, index: prev.index + 1 };
        let entries = vec![EntryRecord { id, payload: PayloadRecord::Membership(members) }];
        let call = Call::Append(AppendCall { vote, prev: Some(prev), entries, commit: None });
        self.call(follower.node(), Lane::Application, call).await;
        // The reply proves nothing: the follower ignores the entry if the genuine one has arrived first.
        Some(membership(follower).nodes.contains_key(&u64::MAX))
    }

    /// As leader, sends its newest snapshot with a body that `edit` has changed. Returns whether the follower accepts it, or `None` if the
    /// situation does not allow the attack.
    #[eigenshift_env::boxed]
    pub async fn edit_snapshot(&self, follower: NodeId, edit: SnapshotEdit) -> Option<bool> {
        let vote = self.leading_vote()?;
        let genuine = self.group.0.raft.get_snapshot().await.ok()??;
        let bytes = Bytes::from(edit(&genuine.snapshot).filter(|bytes| bytes.len() <= CHUNK_BYTES)?);
        let chunk = SnapshotChunk {
            vote,
            last: genuine.meta.last_log_id.map(Into::into),
            membership: StoredMembershipRecord::from(&genuine.meta.last_membership),
            offset: 0,
            total: bytes.len() as u64,
            checksum: crc32fast::hash(&bytes),
            bytes,
        };
        let reply = self.call(follower, Lane::Snapshot, Call::Snapshot(chunk)).await;
        Some(matches!(reply, Some(CallReply::Snapshot(own)) if own.leader() == vote.leader()))
    }

    fn leading_vote(&self) -> Option<VoteRecord> {
        let is_leader = self.group.leadership().borrow().ready;
        is_leader.then(|| self.group.0.endpoint.elections.vote())
    }

    async fn call(&self, victim: NodeId, lane: Lane, call: Call) -> Option<CallReply> {
        let client = &self.group.0.client;
        let member = self.group.member(victim)?;
        client.call(victim, &member, lane, call, client.timing.election_max).await.ok()
    }

    fn members(&self, forgery: Forgery) -> Option<MembershipRecord> {
        let dice = &self.dice;
        let own = self.group.node().0;
        let mut members = membership(&self.group);
        let voters = members.configs.last()?.clone();
        let victim = pick(dice, self.victims.iter().filter(|victim| voters.contains(&victim.0)))?.0;
        let mut next = voters.clone();
        match (forgery, dice.below(6)) {
            (Forgery::ExtraVoterSet, _) => return with_extra_voter_set(members, own),
            (Forgery::Promotion, count) => {
                next.extend(members.nodes.keys().filter(|node| !voters.contains(node)).take(1 + count as usize / 3));
                (next.len() > voters.len().max(self.max_voters)).then_some(())?;
            }
            (_, 0) => {
                let configs = pick(dice, [Vec::new(), vec![BTreeSet::new()], vec![[own].into()]])?;
                return Some(MembershipRecord { configs, ..members });
            }
            (_, 1) => next = [own].into(),
            (_, 2) => members.nodes.get_mut(&victim)?.key = NodePublicKey::default(),
            (_, 3) => drop(members.nodes.insert(u64::MAX, members.nodes.get(&own)?.clone())),
            (_, 4) => drop(members.nodes.remove(&pick(dice, &self.victims)?.0)?),
            _ => next.retain(|voter| *voter != victim),
        }
        members.configs = vec![voters, next];
        members.configs.dedup();
        Some(members)
    }

    async fn send(&self, call: Call) {
        let client = &self.group.0.client;
        let mut calls = Vec::new();
        for victim in self.victims.iter().copied().filter(|_| !self.dice.once_in(6)) {
            let Some(member) = self.group.member(victim) else { continue };
            let call = call.clone();
            calls.push(async move { client.call(victim, &member, Lane::Log, call, client.timing.election_min).await });
        }
        join_all(calls).await;
    }

    /// From now on, forges about one in `rarity` of this member's replies.
    pub fn forge_replies(&self, rarity: u64) {
        let endpoint = Arc::clone(&self.group.0.endpoint);
        let transport = &self.group.0.client.transport;
        transport.deregister(&*endpoint);
        // An error means that the replies are forged already.
        let _ = transport.register(Arc::new(ForgedReplies { endpoint, dice: self.dice.clone(), rarity }));
    }
}

struct ForgedReplies {
    endpoint: Arc<Endpoint>,
    dice: Dice,
    rarity: u64,
}

impl ForgedReplies {
    /// The `match` does not compile while a kind of call has no forged reply.
    fn forge(&self, from: NodeId, call: &Call) -> Option<CallResult> {
        let dice = &self.dice;
        if dice.once_in(5) {
            let codes = [code::REMOVED, code::WRONG_RECEIVER, code::NOT_APPROVED, code::STOPPED];
            let refusals = codes.map(|code| Err(Refusal::new(code, "forged")));
            return pick(dice, refusals.into_iter().chain([Ok(CallReply::More)]));
        }
        let own = self.identity().node;
        let term = distort(dice, self.endpoint.elections.vote().term);
        let vote = VoteRecord { term, node: pick(dice, [0, own.0, from.0, u64::MAX])?, committed: dice.once_in(2) };
        let far = Some(LogIdRecord { term, node: own.0, index: u64::MAX });
        Some(Ok(match call {
            Call::Append(call) => {
                let stored = call.prev.map(|prev| LogIdRecord { index: prev.index + 1000, ..prev });
                let partial = AppendReply::Partial(pick(dice, [stored, call.prev, None])?);
                CallReply::Append(pick(dice, [AppendReply::Conflict, AppendReply::HigherVote(vote), partial])?)
            }
            Call::Vote(_) => CallReply::Vote { vote, granted: false, last: far },
            Call::PreVote(_) => CallReply::Vote { vote, granted: dice.once_in(2), last: far },
            Call::Transfer { .. } => CallReply::Transfer(TransferReply::VoteChanged { expected: vote, actual: vote }),
            Call::Snapshot(_) => CallReply::Snapshot(VoteRecord { term: term.max(1 << 30), ..vote }),
            Call::Propose(_) => CallReply::Propose(ProposeReply::NotLeader { leader: Some(NodeId(vote.node)) }),
            Call::Ask { body, .. } => {
                // A watermark is returned as it is, or with a higher index.
                let echo =
                    |mark: Watermark| Watermark { index: pick(dice, mark.index.into_iter().chain([u64::MAX])), ..mark };
                let echo = frame::from_canonical(body).map(|mark| CallReply::Ask(frame::canonical(&echo(mark)).into()));
                echo.unwrap_or_else(|_| answer(dice.once_in(2)))
            }
            Call::Probe => {
                let peer = self.book().get(own)?;
                let former = (0..64).map(|_| Peer { node: NodeId(dice.below(500)), ..peer.clone() }).collect();
                CallReply::Probe { as_of: Some(u64::MAX), members: vec![peer], former }
            }
            Call::Goodbye => CallReply::Goodbye,
            Call::LastVote => CallReply::LastVote(vote),
            Call::Approved => CallReply::Approved {
                applied: Some(u64::MAX),
                digest: B256::ZERO,
                members: StoredMembershipRecord::default(),
            },
        }))
    }
}

impl Handler for ForgedReplies {
    fn group(&self) -> &AvsId {
        self.endpoint.group()
    }

    fn identity(&self) -> &Identity {
        self.endpoint.identity()
    }

    fn book(&self) -> &PeerBook {
        self.endpoint.book()
    }

    fn recheck_members(&self) {
        self.endpoint.recheck_members();
    }

    fn hears_leader(&self) -> bool {
        self.endpoint.hears_leader()
    }

    fn callers(&self) -> Vec<Member> {
        self.endpoint.callers()
    }

    fn connection_closed(&self, key: Option<&NodePublicKey>) {
        self.endpoint.connection_closed(key);
    }

    fn handle(&self, from: NodeId, call: Call) -> BoxFuture<'_, CallResult> {
        match self.dice.once_in(self.rarity).then(|| self.forge(from, &call)).flatten() {
            Some(forged) => Box::pin(std::future::ready(forged)),
            None => self.endpoint.handle(from, call),
        }
    }
}
