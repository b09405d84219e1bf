//! Decides on requests for votes and pre-votes. openraft compares terms and logs, but would vote for any member, any number of times.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;

use super::election_check::{ElectionCheck, Poll};
use super::endpoint::stopped;
use super::query::{Query, verdict};
use crate::raft::Types;
use crate::transport::rpc::{CallReply, CallResult, Refusal, VoteCall, code};

/// When the target of a leadership transfer requests a vote, this node waits this long for the old leader's transfer message.
const TRANSFER_NOTICE_TIMEOUT: Duration = Duration::from_millis(500);
/// Each vote restarts this node's election timer. After this many without a leader, their candidate must leave time for the others.
const MAX_FRUITLESS_VOTES: u32 = 3;

fn vote_request(call: VoteCall) -> VoteRequest<Types> {
    VoteRequest::new(call.vote.into(), call.last.map(Into::into))
}

fn vote_reply(response: VoteResponse<Types>) -> CallReply {
    CallReply::Vote {
        vote: response.vote.into(),
        granted: response.vote_granted,
        last: response.last_log_id.map(Into::into),
    }
}

/// Times are monotonic.
#[derive(Default)]
pub(super) struct Ballot {
    /// The last member that was granted a pre-vote, and when.
    last_pre_vote: Mutex<Option<(NodeId, Duration)>>,
    /// How many votes each candidate has got since this node last heard a leader, and when it got the last one.
    fruitless: Mutex<BTreeMap<NodeId, (u32, Duration)>>,
}

impl Ballot {
    pub(super) async fn vote(&self, elections: &ElectionCheck, from: NodeId, call: VoteCall) -> CallResult {
        self.check_candidate(elections, from, &call).await?;
        let now = elections.client.env.clock.monotonic();
        let bypasses_lease = self.has_pre_voted_for(from, now, elections.client.timing.election_min)
            || elections.failover.has_abandoned_leader()
            || (call.transfer && is_transfer_target(elections, from).await);
        let mut request = vote_request(call);
        if bypasses_lease {
            // openraft waives the lease only if the request names this node's current vote.
            let current = elections.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
            request.leadership_transfer_from = Some(current);
        }
        // Counted first, because the candidate can cancel its request while the vote is being stored.
        let before = self.fruitless.lock().get(&from).copied().unwrap_or_default();
        self.fruitless.lock().insert(from, (before.0.saturating_add(1), now));
        let response = elections.raft.vote(request).await.map_err(stopped)?;
        if !response.vote_granted {
            self.fruitless.lock().entry(from).and_modify(|(count, _)| *count = count.saturating_sub(1));
        }
        Ok(vote_reply(response))
    }

    pub(super) async fn pre_vote(&self, elections: &ElectionCheck, from: NodeId, call: VoteCall) -> CallResult {
        self.check_candidate(elections, from, &call).await?;
        let mut response = elections.raft.pre_vote(vote_request(call.clone())).await.map_err(stopped)?;
        if !response.vote_granted {
            response.vote_granted = elections.failover.supports(&call, response.last_log_id.map(Into::into));
        }
        if response.vote_granted {
            *self.last_pre_vote.lock() = Some((from, elections.client.env.clock.monotonic()));
        }
        Ok(vote_reply(response))
    }

    async fn check_candidate(&self, elections: &ElectionCheck, from: NodeId, call: &VoteCall) -> Result<(), Refusal> {
        // openraft would follow the sender of a committed vote without an election.
        if call.vote.committed {
            return Err(Refusal::new(code::MALFORMED, "a candidate's vote cannot be committed"));
        }
        if !elections.client.is_voter(from) && !is_new_voter(elections, from, call).await {
            return Err(Refusal::new(code::NOT_ELECTED, "only a voter can be elected"));
        }
        let now = elections.client.env.clock.monotonic();
        let mut fruitless = self.fruitless.lock();
        fruitless.retain(|_, (_, at)| !elections.heartbeater.has_heard_since(*at));
        if fruitless.get(&from).is_some_and(|(count, at)| *count >= MAX_FRUITLESS_VOTES && now < *at + elections.ban())
        {
            return Err(Refusal::new(
                code::NOT_ELECTED,
                "you have not led after this node's last votes; try again later",
            ));
        }
        Ok(())
    }

    /// Whether this node has just granted `to` a pre-vote. If so, `to` has already started a new term, and this node must vote even if its
    /// old leader's heartbeat was merely late. Otherwise `to` would be unable to follow any leader for a while. The request for the vote
    /// comes a round trip after the pre-vote, so `ttl` must be longer than that.
    fn has_pre_voted_for(&self, to: NodeId, now: Duration, ttl: Duration) -> bool {
        self.last_pre_vote.lock().is_some_and(|(node, since)| node == to && now.saturating_sub(since) < ttl)
    }
}

/// Whether a candidate was promoted in entries that this node lacks. It may be the only one that can be elected.
async fn is_new_voter(elections: &ElectionCheck, candidate: NodeId, call: &VoteCall) -> bool {
    let own_last = elections.raft.data_metrics().borrow_watched().last_log.map(Into::into);
    if call.last <= own_last || elections.hears_leader() {
        return false;
    }
    // After a long stall, a tie suffices: the voters that know of the promotion may be down.
    let head_start = isize::from(elections.heartbeater.is_stuck());
    // The poll must end while the candidate still waits for this node's reply.
    let timeout = elections.client.timing.election_min / 2;
    let poll = Poll { claimant: candidate, request: Query::IsVoter.about(candidate.0), timeout, head_start };
    elections.voters_confirm(poll, |_, reply| verdict(&reply)).await
}

/// Whether the current leader has transferred leadership to `to`. Only then may `to` be elected while the leader is alive. The leader's
/// message may arrive slightly after the vote request.
async fn is_transfer_target(elections: &ElectionCheck, to: NodeId) -> bool {
    let mut transfers = elections.client.transfer.subscribe();
    let named = transfers
        .wait_for(|last| last.is_some_and(|(by, target)| target == to.0 && by.leader() == elections.vote().leader()));
    matches!(elections.client.env.timeout(TRANSFER_NOTICE_TIMEOUT, named).await, Some(Ok(_)))
}
