//! Proposes commands on the leader, and forwards them to it.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::watch;

use super::{Applied, Group, Leadership};
use crate::applier::Raft;
use crate::error::ProposeError;
use crate::machine::{Machine, MachineError};
use crate::raft::Command;
use crate::transport::rpc::{Call, CallReply, ProposeReply};
use crate::transport::{CallError, Lane};

/// How long a request still waits for a leader that has been replaced. Its reply may be on the way.
const REPLACED_LEADER_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) raft: Raft,
    pub(crate) env: Env,
    pub(super) timeout: Duration,
    /// True during a leadership transfer. Proposals wait meanwhile, so that the target can catch up.
    pub(super) paused: watch::Receiver<bool>,
    /// [`StateMachine::check`](crate::StateMachine::check) of the group's state machine.
    pub(super) check: fn(&[u8]) -> Result<(), MachineError>,
    pub(super) machine: Machine,
}

impl Proposer {
    /// Whether this node leads, and its state includes everything that earlier leaders have accepted.
    pub(super) fn has_applied_own_entry(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader() && metrics.last_applied.is_some_and(|id| id.leader_id == metrics.vote.leader_id)
    }

    /// Proposes a command that another member has sent.
    pub(crate) async fn propose_forwarded(&self, command: Bytes) -> Result<Applied, ProposeError> {
        // Under load the state machine handles many entries at once, which is cheaper.
        let is_idle = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.state.is_leader() && metrics.last_applied.map(|id| id.index) == metrics.last_log_index
        };
        if is_idle && command.len() <= crate::MAX_COMMAND_BYTES {
            self.machine.anticipate(command.clone());
        }
        self.propose(command).await
    }

    pub(crate) async fn propose(&self, command: Bytes) -> Result<Applied, ProposeError> {
        if command.len() > crate::MAX_COMMAND_BYTES {
            return Err(ProposeError::TooLarge { bytes: command.len() });
        }
        (self.check)(&command).map_err(|error| ProposeError::Invalid { why: error.to_string() })?;
        let mut paused = self.paused.clone();
        match self.env.timeout(self.timeout, paused.wait_for(|paused| !*paused)).await {
            None => return Err(ProposeError::NotLeader { leader: None }),
            Some(Err(_)) => return Err(ProposeError::Stopped),
            Some(Ok(_)) => {}
        }
        match self.env.timeout(self.timeout, self.raft.client_write(Command(command))).await {
            None => Err(ProposeError::Uncertain),
            Some(Ok(written)) => Ok(Applied { index: written.log_id.index, reply: written.data.0 }),
            Some(Err(RaftError::Fatal(_))) => Err(ProposeError::Stopped),
            Some(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(ProposeError::NotLeader { leader: forward.leader_id.map(NodeId) })
            }
            // Another node was elected after this one had written the entry. The new leader may still commit it.
            Some(Err(RaftError::APIError(_))) => Err(ProposeError::Uncertain),
        }
    }
}

impl Group {
    /// Proposes a command locally if this node is the leader, and otherwise forwards it to the leader.
    #[eigenshift_env::boxed]
    pub async fn propose_at_leader(&self, command: Bytes) -> Result<Applied, ProposeError> {
        let leader = match self.propose(command.clone()).await {
            Err(ProposeError::NotLeader { leader: Some(leader) }) if leader != self.0.node => leader,
            other => return other,
        };
        let forwarded = Box::pin(self.propose_at(leader, command.clone()));
        match self.unless_replaced(leader, forwarded).await.unwrap_or(Err(ProposeError::Uncertain)) {
            // After a URL change, no leader can reach this node, so the leader that it knows may be stale. Follow the redirect.
            Err(ProposeError::NotLeader { leader: Some(next) })
                if next != leader && next != self.0.node && !self.hears_leader() =>
            {
                self.propose_at(next, command).await
            }
            result => result,
        }
    }

    /// Proposes a command through any member that replies. Use this when the leader cannot reach this node, because the leader does not
    /// know this node's new address yet.
    #[eigenshift_env::boxed]
    pub async fn propose_anywhere(&self, command: Bytes) -> Result<Applied, ProposeError> {
        let mut last = ProposeError::NotLeader { leader: None };
        for peer in self.peers().members().into_iter().filter(|peer| peer.node != self.0.node) {
            last = match self.propose_at(peer.node, command.clone()).await {
                Err(ProposeError::NotLeader { leader: Some(leader) }) => {
                    return self.propose_at(leader, command).await;
                }
                Err(error @ (ProposeError::NotLeader { .. } | ProposeError::Unreachable { .. })) => error,
                done => return done,
            };
        }
        Err(last)
    }

    async fn propose_at(&self, leader: NodeId, command: Bytes) -> Result<Applied, ProposeError> {
        let member = self.member(leader).ok_or(ProposeError::NotLeader { leader: None })?;
        let call = Call::Propose(command.clone());
        match self.0.client.call(leader, &member, Lane::Application, call, self.0.timeout).await {
            Ok(CallReply::Propose(ProposeReply::Applied { index, reply })) => Ok(Applied { index, reply }),
            Ok(CallReply::Propose(ProposeReply::NotLeader { leader })) => Err(ProposeError::NotLeader { leader }),
            Ok(CallReply::Propose(ProposeReply::Stopped)) => Err(ProposeError::Stopped),
            Ok(CallReply::Propose(ProposeReply::TooLarge)) => Err(ProposeError::TooLarge { bytes: command.len() }),
            Ok(CallReply::Propose(ProposeReply::Invalid { why })) => Err(ProposeError::Invalid { why }),
            Err(CallError::Unreachable(why) | CallError::NotListening(why)) => {
                Err(ProposeError::Unreachable { leader, why })
            }
            Err(CallError::Refused(refusal)) => Err(ProposeError::Unreachable { leader, why: refusal.message }),
            Ok(_) | Err(CallError::Timeout(_) | CallError::Broken(_)) => Err(ProposeError::Uncertain),
        }
    }

    /// Waits for a request to the current leader. Returns `None` once another node has replaced that leader, because a silent one would
    /// hold the request until its connection times out. The request may have taken effect. A leader that hands over still replies.
    pub async fn unless_replaced<T>(&self, leader: NodeId, request: impl Future<Output = T>) -> Option<T> {
        let mut leadership = self.leadership();
        let term = leadership.borrow().term;
        let replaced = async {
            let is_successor =
                move |seen: &Leadership| seen.term > term && seen.leader.is_some_and(|node| node != leader);
            let has_successor = leadership.wait_for(is_successor).await.is_ok();
            if !has_successor || self.0.client.has_seen_transfer_in(term) {
                std::future::pending::<()>().await;
            }
            self.0.env.clock.sleep(REPLACED_LEADER_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            reply = request => Some(reply),
            () = replaced => None,
        }
    }
}
