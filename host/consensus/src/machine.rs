//! The state machine, and the thread that runs it.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::{B256, NodeId};
use futures::FutureExt;
use tokio::sync::{mpsc, oneshot};

use crate::peers::Peer;

/// A state machine's own error, boxed. The group only reports it, and never inspects its type.
pub type MachineError = Box<dyn std::error::Error + Send + Sync>;

/// The state that a group replicates. The group calls it on one thread, which runs nothing else.
///
/// Implementations must be deterministic: two machines that applied the same entries return the same replies and the same snapshot.
/// If a method panics, the group stops on this node.
pub trait StateMachine: Send + 'static {
    /// Rejects a command that is invalid in every state, such as one that cannot be decoded. The leader does not append such a command to
    /// the log. A faulty leader still can, so `apply` must refuse it too.
    fn check(command: &[u8]) -> Result<(), MachineError>
    where
        Self: Sized;

    /// Does expensive work for a command that is about to be replicated, so that `apply` finds it done. It must not change the state. The
    /// leader calls it for a member's command, if no other is being replicated.
    fn anticipate(&mut self, _command: Bytes) {}

    /// Applies committed entries in log order. Returns one reply per entry, which goes to the proposer.
    fn apply(&mut self, entries: Vec<CommittedEntry>) -> Vec<Bytes>;

    /// Encodes the whole state. Equal states have equal bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole state with the one in a snapshot. After an error, the group stops on this node.
    fn restore(&mut self, bytes: &[u8]) -> Result<(), MachineError>;

    /// Returns a new machine that has applied nothing, and shares no state with this one. The group replays its log there, to confirm
    /// another member's snapshot.
    fn blank(&self) -> Box<dyn StateMachine>;

    /// Returns the index of the last applied entry, if the state tracks it. The group uses it to refuse a snapshot with missing entries.
    fn applied(&self) -> Option<u64> {
        None
    }

    /// Returns the membership that the members have approved. If this returns `None`, the leader may change the membership without
    /// approval.
    fn approved_members(&self) -> Option<ApprovedMembers>;

    /// Returns a digest of everything that requires the members' approval, and that a leader cannot change alone.
    fn approved_digest(&self) -> B256;

    /// Returns [`StateMachine::approved_digest`] of the state in a snapshot. Fails if the snapshot is invalid.
    fn approved_digest_in(snapshot: &[u8]) -> Result<B256, MachineError>
    where
        Self: Sized;
}

/// What the members have agreed about the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovedMembers {
    pub members: Vec<Peer>,
    /// The limit of voters. Just after it has changed, the range spans both values, because a leader may have acted on either.
    pub max_voters: RangeInclusive<usize>,
}

/// A function of a [`StateMachine`] that reads a command or a snapshot, and needs no state.
pub(crate) type Inspect<T> = fn(&[u8]) -> Result<T, MachineError>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The log index, starting at 0.
    pub index: u64,
    pub term: u64,
    /// The leader of that term, which wrote the entry.
    pub leader: NodeId,
    pub payload: EntryPayload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// The first entry of a new leader. It has no content.
    Blank,
    Command(Bytes),
    /// The membership from this entry on. A change of voters uses joint consensus, so it takes two entries: the first has the old and the
    /// new voters, the second only the new ones.
    Membership {
        voters: BTreeSet<NodeId>,
        learners: BTreeSet<NodeId>,
    },
}

type Job = Box<dyn FnOnce(&mut dyn StateMachine) + Send>;

/// A handle to the state machine's thread. The thread ends when all handles are dropped.
#[derive(Clone)]
pub(crate) struct Machine(mpsc::Sender<Job>);

/// A snapshot that ends before the log position it claims. A release 0.1 node could write such a snapshot after its state machine had
/// halted.
#[derive(Debug, thiserror::Error)]
#[error("it lacks entries from {first} on; run `eigenshift avs remove NAME --force`, then `eigenshift avs add NAME`")]
struct MissingEntries {
    first: u64,
}

fn thread_ended<E>(_: E) -> io::Error {
    io::Error::other("the state machine's thread ended: it panicked, or the group is stopping")
}

impl Machine {
    pub(crate) fn start(env: &Env, name: &str, mut machine: Box<dyn StateMachine>) -> io::Result<Self> {
        let (sender, mut jobs) = mpsc::channel::<Job>(1);
        let body = async move {
            while let Some(job) = jobs.recv().await {
                job(machine.as_mut());
            }
        };
        env.threads.serve(name, body.boxed())?;
        Ok(Self(sender))
    }

    /// Starts a [`StateMachine::blank`] on a thread of its own.
    pub(crate) async fn start_blank(&self, env: &Env) -> io::Result<Self> {
        let blank = self.run(|machine| machine.blank()).await?;
        Self::start(env, "ledger-replay", blank)
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn StateMachine) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (reply, result) = oneshot::channel();
        // The caller may have stopped waiting. That is not an error: the job has run.
        let job: Job = Box::new(move |machine| drop(reply.send(work(machine))));
        self.0.send(job).await.map_err(thread_ended)?;
        result.await.map_err(thread_ended)
    }

    pub(crate) async fn apply(&self, entries: Vec<CommittedEntry>) -> io::Result<Vec<Bytes>> {
        let expected = entries.len();
        let replies = self.run(move |machine| machine.apply(entries)).await?;
        if replies.len() == expected {
            Ok(replies)
        } else {
            Err(io::Error::other(format!("the state machine gave {} replies to {expected} entries", replies.len())))
        }
    }

    /// Does nothing if other work waits for the thread.
    pub(crate) fn anticipate(&self, command: Bytes) {
        drop(self.0.try_send(Box::new(move |machine| machine.anticipate(command))));
    }

    pub(crate) async fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.run(|machine| machine.snapshot()).await
    }

    pub(crate) async fn approved_members(&self) -> io::Result<Option<ApprovedMembers>> {
        self.run(|machine| machine.approved_members()).await
    }

    pub(crate) async fn approved_digest(&self) -> io::Result<B256> {
        self.run(|machine| machine.approved_digest()).await
    }

    /// Runs expensive work on the state machine's thread, without access to the state.
    pub(crate) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        self.run(|_| work()).await
    }

    /// Restores a snapshot that covers the log up to index `last`.
    pub(crate) async fn restore(&self, bytes: Bytes, last: Option<u64>) -> io::Result<()> {
        let restore = move |machine: &mut dyn StateMachine| -> Result<(), MachineError> {
            machine.restore(&bytes)?;
            match machine.applied() {
                Some(applied) if Some(applied) < last => Err(MissingEntries { first: applied + 1 }.into()),
                _ => Ok(()),
            }
        };
        let restored = self.run(restore).await?;
        restored.map_err(|why| {
            io::Error::new(io::ErrorKind::InvalidData, format!("the state machine refuses the snapshot: {why}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its snapshot is the index of its last entry.
    struct Counter(u64);

    impl StateMachine for Counter {
        fn check(_: &[u8]) -> Result<(), MachineError> {
            Ok(())
        }

        fn apply(&mut self, _: Vec<CommittedEntry>) -> Vec<Bytes> {
            Vec::new()
        }

        fn snapshot(&self) -> Vec<u8> {
            self.0.to_be_bytes().to_vec()
        }

        fn restore(&mut self, bytes: &[u8]) -> Result<(), MachineError> {
            self.0 = u64::from_be_bytes(bytes.try_into().unwrap());
            Ok(())
        }

        fn blank(&self) -> Box<dyn StateMachine> {
            Box::new(Self(0))
        }

        fn applied(&self) -> Option<u64> {
            Some(self.0)
        }

        fn approved_members(&self) -> Option<ApprovedMembers> {
            None
        }

        fn approved_digest(&self) -> B256 {
            B256::ZERO
        }

        fn approved_digest_in(_: &[u8]) -> Result<B256, MachineError> {
            Ok(B256::ZERO)
        }
    }

    #[tokio::test]
    async fn a_snapshot_that_lacks_entries_of_its_log_is_refused() {
        let machine = Machine::start(&Env::real(), "counter", Box::new(Counter(0))).unwrap();
        let snapshot = Bytes::from(Counter(7).snapshot());
        machine.restore(snapshot.clone(), Some(7)).await.unwrap();
        let refused = machine.restore(snapshot, Some(8)).await.unwrap_err();
        assert!(refused.to_string().contains("it lacks entries from 8 on"), "{refused}");
    }
}
