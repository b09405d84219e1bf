//! Proposes commands on the leader.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::watch;

use super::Applied;
use crate::applier::Raft;
use crate::error::ProposeError;
use crate::machine::{Machine, MachineError};
use crate::raft::Command;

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
