//! Returns a node to its group, under its own id, after [watermarks](super::watermark) have proved that its log has reverted.
//!
//! The node has forgotten votes and acknowledgements on which the others rely. So it recovers in steps:
//! 1. It neither votes, campaigns nor acknowledges. It waits until its forgotten votes have been counted, or have lapsed.
//! 2. It asks the other voters for their votes. A majority of intact voters overlaps every quorum that this node was part of, so their
//!    votes bound all leaders that it has helped to elect. From then on it follows leaders from that bound on.
//! 3. It votes again once it has applied an entry of such a leader, all that the leader had committed, and all that its watermarks cover.
//!
//! Meanwhile it leaves no watermarks, and watches those that the witnesses hold. One that was signed after the recovery began proves that
//! a copy of the node is running. Each start repeats an unfinished recovery from step 1, because that state may be from a backup too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eigenshift_types::NodeId;
use eigenshift_types::recovery::{Recovery, RecoveryStage};
use futures::StreamExt;
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Group;
use super::leadership::step_down;
use super::query::Query;
use super::watermark::{EXCHANGE_INTERVAL, ReversionCheck};
use crate::record::{LogIdRecord, VoteRecord};
use crate::transport::Lane;
use crate::transport::rpc::{Call, CallReply, Refusal, code};

/// Within this time, a copy that has applied an entry or signed a response leaves a watermark.
const WATERMARK_DELAY: Duration = EXCHANGE_INTERVAL.saturating_add(Duration::from_secs(2));
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A leader's term and node id.
type LeaderId = (u64, u64);

/// Keeps a node out of elections and replication while its log may have reverted.
pub(crate) struct Fence {
    /// See [`Group::reverted`].
    verdict: watch::Receiver<Option<bool>>,
    pub(super) recovery: watch::Sender<Option<Recovery>>,
    /// Whether the witnesses have had their time to prove a reversion since the start.
    pub(super) is_checked: AtomicBool,
    /// The lowest leader that this node may follow in the current recovery. `None` in step 1.
    bound: Mutex<Option<LeaderId>>,
}

fn recovering() -> Refusal {
    Refusal::new(code::BEHIND, "this node may have forgotten votes and log entries; try again later")
}

impl Fence {
    pub(super) fn new(verdict: watch::Receiver<Option<bool>>, is_recovering: bool, now_ms: u64) -> Self {
        let recovery = is_recovering.then(|| Recovery::new(RecoveryStage::Waiting, now_ms, 0));
        Self {
            verdict,
            recovery: watch::Sender::new(recovery),
            is_checked: AtomicBool::new(false),
            bound: Mutex::default(),
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.recovery.borrow().is_some_and(Recovery::is_pending)
    }

    pub(super) fn may_vote(&self) -> bool {
        self.is_checked.load(Ordering::Acquire) && !self.is_recovering()
    }

    fn set_stage(&self, stage: RecoveryStage) {
        self.recovery.send_modify(|recovery| *recovery = recovery.map(|recovery| Recovery { stage, ..recovery }));
    }

    /// Refuses the calls of other members whose reply depends on what this node may have forgotten.
    pub(super) async fn admit(&self, own: NodeId, call: &Call) -> Result<(), Refusal> {
        let is_admitted = match call {
            Call::Vote(_) | Call::PreVote(_) => self.may_vote(),
            Call::LastVote => !self.is_recovering(),
            Call::Transfer { to, .. } => *to != own.0 || !self.is_recovering(),
            Call::Append(append) => self.may_follow(append.vote).await,
            Call::Snapshot(chunk) => self.may_follow(chunk.vote).await,
            _ => true,
        };
        if is_admitted { Ok(()) } else { Err(recovering()) }
    }

    async fn may_follow(&self, leader: VoteRecord) -> bool {
        // After a refusal the leader would back off, which takes longer than the first verdict usually does.
        let mut verdict = self.verdict.clone();
        let has_verdict = verdict.wait_for(Option::is_some).await.is_ok();
        has_verdict && (!self.is_recovering() || self.bound.lock().is_some_and(|bound| leader.leader() >= bound))
    }
}

/// The highest watermarks that the witnesses have returned during a recovery.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Seen {
    log: Option<u64>,
    guard: Option<u64>,
    /// The latest time at which one of them was signed.
    signed_ms: u64,
}

/// The lowest vote that a majority of each set of voters has not exceeded. A voter that claims a high term raises it only if no such majority
/// has replied without it.
fn vote_bound(configs: &[BTreeSet<u64>], votes: &BTreeMap<u64, LeaderId>) -> Option<LeaderId> {
    let mut bound: Option<LeaderId> = None;
    for voters in configs {
        let mut known: Vec<LeaderId> = voters.iter().filter_map(|voter| votes.get(voter).copied()).collect();
        known.sort_unstable();
        bound = bound.max(Some(*known.get(voters.len() / 2)?));
    }
    bound
}

impl ReversionCheck {
    /// Begins a recovery, or moves the beginning of the current one to now. An intact log needs none of the steps. `signed_ms` is the
    /// time of a verified watermark, or zero.
    pub(super) async fn begin_recovery(&self, is_log_intact: bool, witnessed_writes: u64, signed_ms: u64) {
        let client = &self.client;
        let fence = &client.fence;
        let current = *fence.recovery.borrow();
        let stage = if is_log_intact {
            current.map_or(RecoveryStage::Done, |current| current.stage)
        } else {
            *fence.bound.lock() = None;
            RecoveryStage::Waiting
        };
        let known_writes = self.store.guard_writes().max(witnessed_writes);
        let began_ms = client.env.clock.unix_ms().max(signed_ms).max(current.map_or(0, |current| current.began_ms));
        let recovery = Recovery::new(stage, began_ms, known_writes);
        fence.recovery.send_replace(Some(recovery));
        // A store that has failed stops the group.
        self.store.save_guard_writes(&client.identity, recovery.guard_writes).await.ok();
        self.store.save_recovering(&client.identity, recovery.is_pending()).await.ok();
    }

    /// Runs a recovery that has begun. Returns the log index that no earlier watermark exceeds, or `None` if a copy of this node runs.
    #[eigenshift_env::boxed]
    pub(super) async fn recover(&self) -> Option<u64> {
        let client = &self.client;
        tracing::warn!(group = %client.group, "this node runs on an old copy of its data directory, and begins to recover");
        // Whoever began the recovery may have been cancelled before this write.
        self.store.save_recovering(&client.identity, true).await.ok();
        let mut seen = Seen::default();
        self.survey(&mut seen).await;
        loop {
            self.begin_recovery(false, seen.guard.unwrap_or_default(), seen.signed_ms).await;
            let began = client.env.clock.monotonic();
            let began_ms = client.env.clock.unix_ms();
            let before = seen;
            let advancing = async {
                while seen == before {
                    client.env.clock.sleep(POLL_INTERVAL).await;
                    self.survey(&mut seen).await;
                }
            };
            let applied = tokio::select! {
                biased;
                () = advancing => None,
                applied = self.catch_up(before.log) => Some(applied),
            };
            self.survey(&mut seen).await;
            if let Some(applied) = applied
                && seen == before
                // This also makes the applied entries and the commit index durable.
                && self.store.save_recovering(&client.identity, false).await.is_ok()
            {
                client.fence.set_stage(RecoveryStage::Done);
                tracing::info!(group = %client.group, "this node has recovered from the reversion of its log");
                return Some(applied);
            }
            // Otherwise the watermark is an old one that a witness has withheld, or that of a copy of release 0.5. Begin again.
            // One from the future shows only that this node's clock has reverted too.
            let elapsed = client.env.clock.monotonic().saturating_sub(began) + WATERMARK_DELAY;
            let is_later = seen.signed_ms > began_ms.max(before.signed_ms);
            if is_later && Duration::from_millis(seen.signed_ms - began_ms) <= elapsed {
                return None;
            }
        }
    }

    /// Reads the witnesses' watermarks without replacing them.
    async fn survey(&self, seen: &mut Seen) {
        for (query, highest) in [(Query::Watermark, &mut seen.log), (Query::GuardWatermark, &mut seen.guard)] {
            let mut replies = self.exchange(query, &self.sign(query, None), self.client.timing.election_max);
            while let Some(reply) = replies.next().await {
                if let Some(mark) = reply
                    && mark.index > *highest
                    && self.is_own(query, &mark)
                {
                    *highest = mark.index;
                    seen.signed_ms = seen.signed_ms.max(mark.signed_ms().unwrap_or_default());
                }
            }
        }
    }

    /// Takes all steps. Returns the index of an applied entry that covers everything which this node has helped to commit.
    /// `witnessed` is the log's highest watermark: the leader may understate its commit index.
    async fn catch_up(&self, witnessed: Option<u64>) -> u64 {
        let clock = &self.client.env.clock;
        let bound = self.find_leader().await;
        // The leader's entries reach this node now, and no copy. One that has received earlier entries still has to report them.
        clock.sleep(WATERMARK_DELAY).await;
        let mut target = u64::MAX;
        loop {
            target = target.min(self.heartbeater.claimed_commit().unwrap_or(u64::MAX));
            let applied = self.raft.metrics().borrow_watched().last_applied.map(LogIdRecord::from);
            let min_index = target.max(witnessed.unwrap_or_default());
            if let Some(applied) = applied.filter(|id| (id.term, id.node) >= bound && id.index >= min_index) {
                return applied.index;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Steps 1 and 2. Returns the bound once this node has accepted a leader's message.
    async fn find_leader(&self) -> LeaderId {
        let client = &self.client;
        let clock = &client.env.clock;
        let wait = (client.timing.election_max * 2).max(WATERMARK_DELAY);
        let mut repliers: Option<BTreeSet<u64>> = None;
        let mut bound: Option<LeaderId> = None;
        loop {
            // A machine that was reverted with its memory may still lead.
            step_down(&self.raft).await;
            let configs = self.raft.metrics().borrow_watched().membership_config.get_joint_config().clone();
            let mut votes = self.poll_votes(&configs).await;
            // A voter that has just started may not know yet that it has reverted too. So it must have replied to the last poll as well.
            if let Some(earlier) = repliers.replace(votes.keys().copied().collect()) {
                votes.retain(|voter, _| earlier.contains(voter));
                bound = bound.into_iter().chain(vote_bound(&configs, &votes)).min();
                *client.fence.bound.lock() = bound;
                let stage = if bound.is_some() { RecoveryStage::CatchingUp } else { RecoveryStage::NoMajority };
                client.fence.set_stage(stage);
            }
            let since = clock.monotonic();
            while clock.monotonic() < since + wait {
                clock.sleep(POLL_INTERVAL).await;
                if let Some(bound) = bound.filter(|_| self.heartbeater.has_heard_since(since)) {
                    return bound;
                }
            }
        }
    }

    /// The votes of the other voters. One that is recovering does not reply.
    async fn poll_votes(&self, configs: &[BTreeSet<u64>]) -> BTreeMap<u64, LeaderId> {
        let client = &self.client;
        let mut voters = client.book.members();
        voters.retain(|peer| peer.node != client.identity.node && configs.iter().any(|set| set.contains(&peer.node.0)));
        let replies = voters.into_iter().map(|peer| async move {
            let node = peer.node;
            match client.call(node, &peer.into(), Lane::Control, Call::LastVote, client.timing.election_max).await {
                Ok(CallReply::LastVote(vote)) => Some((node.0, vote.leader())),
                _ => None,
            }
        });
        join_all(replies).await.into_iter().flatten().collect()
    }
}

impl Group {
    /// Whether this node has proof that its log has reverted, and that a copy of it is running. The host must then stop it for good.
    /// `None` for up to a second after the start, until [`Self::recovery`] shows what the witnesses have proved.
    #[must_use]
    pub fn reverted(&self) -> watch::Receiver<Option<bool>> {
        self.0.client.fence.verdict.clone()
    }

    /// The latest recovery since the group started. There is one if this node has proof that its log or its
    /// [signing guard](Self::check_guard) lacks something that it once stored. The host must sign nothing until it is done, and then
    /// nothing that it may have signed before it began.
    #[must_use]
    pub fn recovery(&self) -> watch::Receiver<Option<Recovery>> {
        self.0.client.fence.recovery.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::rpc::{AppendCall, VoteCall};

    #[test]
    fn only_a_majority_of_every_set_of_voters_bounds_the_forgotten_votes() {
        let bound = |configs: &[&[u64]], terms: &[(u64, u64)]| {
            let configs: Vec<BTreeSet<u64>> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
            let votes: BTreeMap<u64, LeaderId> = terms.iter().map(|(voter, term)| (*voter, (*term, 2))).collect();
            vote_bound(&configs, &votes).map(|(term, _)| term)
        };
        assert_eq!(bound(&[&[1, 2, 3, 4]], &[(2, 5), (3, 7), (4, 6)]), Some(7));
        assert_eq!(bound(&[&[1, 2, 3, 4]], &[(3, 7), (4, 7), (9, 7)]), None, "two of four have reverted");
        assert_eq!(bound(&[&[1, 2, 3, 4, 5]], &[(2, 5), (3, 5), (4, 5), (5, u64::MAX)]), Some(5));
        assert_eq!(bound(&[&[1, 2, 3], &[1, 2, 3, 4]], &[(2, 5), (3, 5)]), None);
        assert_eq!([bound(&[&[1]], &[]), bound(&[], &[(2, 5)])], [None; 2]);
    }

    #[tokio::test]
    async fn a_recovering_node_does_not_vote_and_follows_no_leader_below_the_bound() {
        let verdict = watch::Sender::new(Some(false));
        let fence = Fence::new(verdict.subscribe(), true, 1);
        let vote = |term| VoteRecord { term, node: 2, committed: true };
        let append =
            |term| Call::Append(AppendCall { vote: vote(term), prev: None, entries: Vec::new(), commit: None });
        let ballot = Call::Vote(VoteCall { vote: vote(9), last: None, transfer: false });
        let calls = [append(4), append(5), ballot, Call::LastVote];
        let admitted = async || {
            let replies = join_all(calls.iter().map(|call| fence.admit(NodeId(1), call))).await;
            replies.iter().map(Result::is_ok).collect::<Vec<bool>>()
        };
        assert_eq!(admitted().await, [false; 4]);
        *fence.bound.lock() = Some((5, 2));
        assert_eq!(admitted().await, [false, true, false, false]);
        fence.set_stage(RecoveryStage::Done);
        assert_eq!(admitted().await, [true, true, false, true], "the witnesses have not replied yet");
        fence.is_checked.store(true, Ordering::Release);
        assert_eq!(admitted().await, [true; 4]);
    }
}
