//! This node's copy of the ledger, the Raft state machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use eigenshift_consensus::{ApprovedMembers, MachineError, Peer, StateMachine};
use eigenshift_ledger::{Command, Halt, LedgerEntry, Machine, Member, Payload, Refusal, Reply, SignedCommand, State};
use eigenshift_types::{B256, NodeId, keccak256};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::replication::uncommitted::Uncommitted;

/// A leader may have decided on a membership change this many entries before it appends the change.
const MAX_ENTRIES_IN_FLIGHT: u64 = 64;

/// The replicated state machine. The Raft group writes to it; all parts of the AVS read it. Cheap to clone.
#[derive(Clone, Default)]
pub struct Replica {
    machine: Arc<RwLock<Machine>>,
    applied: Arc<watch::Sender<u64>>,
    halted: Arc<watch::Sender<Option<Halt>>>,
    uncertified_tasks: Arc<AtomicUsize>,
    pub(crate) uncommitted: Uncommitted,
    /// How many invalid certificates and operator sets each member has signed, since they were last taken.
    forgeries: Arc<Mutex<BTreeMap<NodeId, u32>>>,
    /// The log index at which `max-voters` last changed, and its earlier value. Only the Raft group's clone has it.
    former_max_voters: Option<(u64, usize)>,
}

eigenshift_env::thread_safe!(Replica: machine, applied, halted, uncertified_tasks, uncommitted, forgeries, former_max_voters);

impl Replica {
    /// Reads the state. Keep `read` short: it blocks the node from applying entries.
    pub fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        read(self.machine.read().state())
    }

    /// Index of the last entry that this node has applied. The receiver wakes after each batch of entries.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Why this node stopped applying entries, if it did.
    #[must_use]
    pub fn halted(&self) -> watch::Receiver<Option<Halt>> {
        self.halted.subscribe()
    }

    /// The open tasks without a certificate, after the last batch of entries. Tasks that wait for the chain are no load.
    pub(crate) fn uncertified_tasks(&self) -> usize {
        self.uncertified_tasks.load(Ordering::Relaxed)
    }

    /// Runs on the state machine's thread. Another thread that waited for the write lock during a pairing check would
    /// block all readers.
    fn learn_own_certificates(&self) {
        for (task, certificate) in self.uncommitted.take_news() {
            if self.read(|state| state.unsettled_task(task).is_some()) {
                let results = self.machine.read().check_own_certificate(&certificate);
                self.machine.write().learn(results);
            }
        }
    }

    pub(crate) fn take_forgeries(&self) -> BTreeMap<NodeId, u32> {
        std::mem::take(&mut self.forgeries.lock())
    }

    fn count_forgeries(&self, entry: &LedgerEntry, reply: &Reply) {
        let count = forgeries_in(reply);
        if count > 0
            && let Payload::Command(bytes) = &entry.payload
            && let Ok(signed) = SignedCommand::decode(bytes)
        {
            let mut forgeries = self.forgeries.lock();
            let total = forgeries.entry(signed.author).or_default();
            *total = total.saturating_add(count);
        }
    }

    /// Wakes all subscribers of [`Replica::changes`] although the ledger has not changed. Call this when other state has changed, such as
    /// the loaded bundles.
    pub fn notify_watchers(&self) {
        self.applied.send_modify(|_| ());
    }
}

impl StateMachine for Replica {
    fn check(command: &[u8]) -> Result<(), MachineError> {
        SignedCommand::decode(command)?.command()?;
        Ok(())
    }

    /// Verifies a certificate while its entry is replicated, instead of afterwards.
    fn anticipate(&mut self, command: Bytes) {
        let decoded = SignedCommand::decode(&command).ok().and_then(|signed| signed.command().ok());
        let entry =
            LedgerEntry { index: 0, term: 0, leader: NodeId::default(), payload: Payload::Command(command.into()) };
        let prepared = self.machine.read().prepare(&[entry]);
        self.machine.write().learn(prepared);
        if let Some(Command::Certificate { certificate, .. }) = decoded
            && let Some(task) = self.machine.read().verified_for(&certificate)
        {
            self.uncommitted.add_verified(task.id(), &certificate);
        }
    }

    fn apply(&mut self, entries: Vec<eigenshift_consensus::CommittedEntry>) -> Vec<Bytes> {
        let entries: Vec<LedgerEntry> = entries.into_iter().map(ledger_entry).collect();
        self.learn_own_certificates();
        // Verify signatures without the write lock, so that readers are not blocked. Only this thread changes the state.
        let prepared = self.machine.read().prepare(&entries);
        let earlier_limit = self.read(max_voters);
        let (replies, halted, applied) = {
            let mut machine = self.machine.write();
            let replies = machine.apply_prepared(prepared, &entries);
            let state = machine.state();
            // Members that have applied the same index must log the same digest. It is computed only if the filter selects the line.
            tracing::trace!(target: "eigenshift::ledger_digest", index = state.applied, digest = %keccak256(state.snapshot()));
            (replies, machine.halted().cloned(), state.applied)
        };
        if earlier_limit != self.read(max_voters) {
            self.former_max_voters = earlier_limit.map(|limit| (applied, limit));
        }
        entries.iter().zip(&replies).for_each(|(entry, reply)| self.count_forgeries(entry, reply));
        let uncertified = self.read(|state| state.live_tasks().filter(|task| task.certificates.is_empty()).count());
        self.uncertified_tasks.store(uncertified, Ordering::Relaxed);
        if let Some(halt) = halted {
            self.halted.send_replace(Some(halt));
        }
        self.applied.send_replace(applied);
        replies.iter().map(|reply| Bytes::from(reply.encode())).collect()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.machine.read().snapshot()
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), MachineError> {
        let applied = {
            let mut machine = self.machine.write();
            machine.restore(bytes)?;
            machine.state().applied
        };
        self.applied.send_replace(applied);
        Ok(())
    }

    fn blank(&self) -> Box<dyn StateMachine> {
        Box::new(Self::default())
    }

    fn applied(&self) -> Option<u64> {
        Some(self.read(|state| state.applied))
    }

    fn approved_members(&self) -> Option<ApprovedMembers> {
        self.read(|state| {
            // Before the bootstrap there are neither settings nor members.
            let limit = max_voters(state)?;
            let recent = self.former_max_voters.filter(|(index, _)| state.applied < index + MAX_ENTRIES_IN_FLIGHT);
            let former = recent.map_or(limit, |(_, former)| former);
            let members = state.members.iter().map(|(node, member)| peer(*node, member)).collect();
            Some(ApprovedMembers { members, max_voters: limit.min(former)..=limit.max(former) })
        })
    }

    fn approved_digest(&self) -> B256 {
        self.read(State::approved_digest)
    }

    fn approved_digest_in(snapshot: &[u8]) -> Result<B256, MachineError> {
        Ok(State::restore(snapshot)?.approved_digest())
    }
}

fn max_voters(state: &State) -> Option<usize> {
    Some(state.settings.as_ref()?.max_voters as usize)
}

/// Counts the commands that were refused only after curve arithmetic.
fn forgeries_in(reply: &Reply) -> u32 {
    let costly =
        [Refusal::InvalidCertificate { why: String::new() }, Refusal::InvalidOperatorSet { why: String::new() }];
    match reply {
        Reply::Refused { code, .. } => costly.iter().any(|refusal| refusal.code() == code).into(),
        Reply::Group(replies) => {
            replies.iter().flat_map(|reply| Reply::decode(reply)).map(|reply| forgeries_in(&reply)).sum()
        }
        Reply::Accepted(_) | Reply::NoOp => 0,
    }
}

/// Converts a ledger member into a Raft peer.
pub(crate) fn peer(node: NodeId, member: &Member) -> Peer {
    Peer { node, raft_url: member.join.join.raft_url.clone(), key: *member.key() }
}

fn ledger_entry(entry: eigenshift_consensus::CommittedEntry) -> LedgerEntry {
    let payload = match entry.payload {
        eigenshift_consensus::EntryPayload::Blank => Payload::Blank,
        eigenshift_consensus::EntryPayload::Command(bytes) => Payload::Command(bytes.into()),
        eigenshift_consensus::EntryPayload::Membership { voters, .. } => Payload::Voters(voters),
    };
    LedgerEntry { index: entry.index, term: entry.term, leader: entry.leader, payload }
}
