//! Judges a run with `--state` from the chain's logs, the operators' files, their signatures and their proofs. It shares no code with
//! `eigenshift-state`, or with the logic's fold.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_chain::{Chain, LogFilter};
use eigenshift_engine::status::StateProof;
use eigenshift_env::Disk;
use eigenshift_types::avs_base::Asked;
use eigenshift_types::{B256, Bytes, EventLog, keccak256};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::cluster::{BLOCK_INTERVAL, Cluster, Operator};
use crate::notes::{
    BALLAST_KEYS, BALLAST_WORDS, Checkpoint, DIRECTORY, Erased, HISTORY_KEY, KEYS, StateAdvanced, StateReset, Step,
    Written, decode, file_of, stateContainsCall,
};
use crate::report::{self, fail, required};

const VALID_PROOFS: &str = "members serve valid proofs";

fn leaf(key: &[u8], value: &[u8]) -> B256 {
    keccak256(keccak256((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)).abi_encode_params()))
}

fn pair(one: B256, other: B256) -> B256 {
    keccak256([one.min(other), one.max(other)].concat())
}

/// A node of OpenZeppelin's tree, whose array ends with `leaves` in reverse order.
fn node(leaves: &[B256], at: usize) -> B256 {
    let leaf = leaves.get(2 * leaves.len() - 2 - at).copied();
    leaf.unwrap_or_else(|| pair(node(leaves, 2 * at + 1), node(leaves, 2 * at + 2)))
}

/// The replay of the final blocks.
#[derive(Default)]
pub struct Replay {
    /// The number of each event, and whether it writes, by block and log index.
    events: BTreeMap<(u64, u32), (u64, bool)>,
    /// The transaction of each of these events.
    transactions: BTreeMap<(u64, u32), B256>,
    /// The first event that `map` does not include.
    next: (u64, u32),
    /// Each value, with its leaf.
    map: BTreeMap<Vec<u8>, (Vec<u8>, B256)>,
    pub root: B256,
    pub unread_block: u64,
}

impl Replay {
    /// How many events the checkpoint does not include.
    pub fn backlog(&self) -> usize {
        self.events.range(self.next..).count()
    }

    /// Whether one transaction has events before this position, and from it on.
    fn is_inside_transaction(&self, position: (u64, u32)) -> bool {
        let before = self.transactions.range(..position).next_back();
        before.zip(self.transactions.range(position..).next()).is_some_and(|((_, one), (_, other))| one == other)
    }

    fn advance(&mut self, to: (u64, u32), is_large: bool) {
        for ((block, index), (number, writes)) in self.events.range(self.next..to) {
            let hash = |old: &[u8]| keccak256([old, &(*number, *block, *index).abi_encode()].concat()).to_vec();
            let ballast = (0..BALLAST_KEYS).filter(|_| is_large && self.map.is_empty());
            let mut changes: Vec<_> =
                ballast.map(|key| (vec![0xfe, key], hash(&[key]).repeat(BALLAST_WORDS))).collect();
            let own = vec![(number % KEYS) as u8];
            for key in [HISTORY_KEY.to_vec(), own.clone()] {
                let value = hash(self.map.get(&key).map_or(&[], |(value, _)| value));
                changes.push((key, value));
            }
            for (key, value) in changes {
                let leaf = leaf(&key, &value);
                self.map.insert(key, (value, leaf));
            }
            self.map.retain(|key, _| *writes || *key != own);
        }
        let mut leaves: Vec<B256> = self.map.values().map(|(_, leaf)| *leaf).collect();
        leaves.sort();
        self.root = if leaves.is_empty() { B256::ZERO } else { node(&leaves, 0) };
        self.next = to;
    }

    fn file(&self) -> Vec<u8> {
        let length = |bytes: &[u8]| (bytes.len() as u16).to_be_bytes();
        let entries = self.map.iter().map(|(key, (value, _))| [&length(key), &length(value), &key[..], value].concat());
        [vec![1]].into_iter().chain(entries).collect::<Vec<_>>().concat()
    }
}

pub struct Judge<'a> {
    pub cluster: &'a Cluster,
    pub is_large: bool,
    pub has_whole_transactions: bool,
    pub replay: Mutex<Replay>,
}

impl Judge<'_> {
    pub fn count(&self, what: &'static str) {
        self.cluster.notebook.lock().count(what);
    }

    pub async fn logs(&self, from: u64, to: u64) -> Vec<EventLog> {
        let filter = LogFilter { address: self.cluster.service.service_manager, topics0: Vec::new(), from, to };
        if from > to { Vec::new() } else { required(self.cluster.chain.logs(&filter).await) }
    }

    /// Checks each final checkpoint, and the proofs that members serve, until the future is dropped.
    pub async fn watch_chain(&self) {
        loop {
            let from = self.replay.lock().unread_block;
            let to = required(self.cluster.chain.finalized().await).block.number;
            self.logs(from, to).await.iter().for_each(|log| self.read(log));
            self.replay.lock().unread_block = to + 1;
            for operator in &self.cluster.operators {
                let Some(StateProof { root, key, value, proof, .. }) = prove(operator, &HISTORY_KEY) else { continue };
                if proof.into_iter().fold(leaf(&key, &value), pair) != root {
                    fail(VALID_PROOFS, format_args!("that of operator {} does not lead to {root}", operator.number));
                }
            }
            sleep(BLOCK_INTERVAL).await;
        }
    }

    fn read(&self, log: &EventLog) {
        let mut replay = self.replay.lock();
        let position = (log.block.number, log.index);
        if let Some(Written { number }) = decode(log) {
            replay.events.insert(position, (number, true));
            replay.transactions.insert(position, log.tx);
        } else if let Some(Erased { number }) = decode(log) {
            replay.events.insert(position, (number, false));
            replay.transactions.insert(position, log.tx);
        } else if let Some(StateReset { firstBlock: block }) = decode(log) {
            replay.map.clear();
            replay.root = B256::ZERO;
            replay.next = (block, 0);
        } else if let Some(step) = decode::<Asked>(log).and_then(|asked| Step::abi_decode(&asked.question.request).ok())
        {
            report::note(format_args!("block {}: step {} is asked, {} misses", position.0, step.number, step.misses));
            if step.misses > 0 {
                self.count("expired");
            }
        } else if let Some(StateAdvanced { number, checkpoint }) = decode(log) {
            report::note(format_args!("block {}: step {number} reaches {checkpoint:?}", position.0));
            let Checkpoint { root, nextBlock: block, nextLog: index } = checkpoint;
            replay.advance((block, index), self.is_large);
            if root != replay.root {
                let what = format_args!("step {number} has {checkpoint:?}, but the replay gives {}", replay.root);
                fail("each checkpoint is the fold of all earlier events", what);
            }
            if self.has_whole_transactions && replay.is_inside_transaction((block, index)) {
                fail("no checkpoint splits a transaction", format_args!("step {number} has {checkpoint:?}"));
            }
            self.count("steps");
            if index > 0 && replay.events.range((block, index)..(block + 1, 0)).next().is_some() {
                self.count("ended inside a block");
            }
        }
    }

    /// Checks that an operator has the file of each new root that it signs, until the future is dropped. The simulated disk lists an
    /// atomically written file only once it is durable.
    pub async fn watch_signatures(&self) {
        let cluster = self.cluster;
        let mut signatures = cluster.truth.signatures();
        let mut checked = BTreeSet::new();
        while signatures.changed().await.is_ok() {
            let roots = cluster.notebook.lock().roots.clone();
            for operator in &cluster.operators {
                let signed = cluster.truth.digests_of(&operator.id().to_string());
                for (digest, root) in &roots {
                    let id = (operator.number, *digest);
                    if checked.contains(&id) || !signed.contains(&cluster.signed_digest(*digest).to_string()) {
                        continue;
                    }
                    checked.insert(id);
                    self.count("signatures over new roots");
                    if matches!(file_of(&operator.disk(), *root), Ok(None)) {
                        let what = format_args!("operator {} has no file for {root}", operator.number);
                        fail("an operator stores a map before it signs its root", what);
                    }
                }
            }
        }
    }

    /// Names an operator that does not serve the replay's map, or has no intact file of it.
    pub fn lacks_map(&self) -> Option<String> {
        let replay = self.replay.lock();
        let lacks = |operator: &&Operator| {
            let disk = operator.disk();
            let file = || disk.read(&file_of(&disk, replay.root).ok()??, u64::MAX).ok()?;
            prove(operator, &HISTORY_KEY).is_none_or(|proof| proof.root != replay.root) || file() != Some(replay.file())
        };
        let operator = self.cluster.operators.iter().find(lacks)?;
        let status = operator.handle().map(|avs| avs.status().state);
        Some(format!("operator {} lacks {}: {status:?}", operator.number, replay.root))
    }

    /// Names an operator that has more than one file.
    pub fn has_old_files(&self) -> Option<String> {
        self.cluster.operators.iter().find_map(|operator| {
            let files = operator.disk().list(Path::new(DIRECTORY)).unwrap_or_default();
            (files.len() > 1).then(|| format!("operator {} has {files:?}", operator.number))
        })
    }

    /// Has the contract verify each member's proofs. The root must not change any more.
    pub async fn check_proofs(&self) {
        let cluster = self.cluster;
        for operator in &cluster.operators {
            for key in (0..KEYS as u8).map(|key| [key]).chain([HISTORY_KEY]) {
                let expected = self.replay.lock().map.contains_key(key.as_slice());
                let mut is_proven = false;
                if let Some(StateProof { value, proof, .. }) = prove(operator, &key) {
                    let call = stateContainsCall { key: key.into(), value, proof }.abi_encode().into();
                    let head = cluster.head().hash;
                    let reply = required(cluster.chain.call(cluster.service.service_manager, call, head).await);
                    is_proven = bool::abi_decode(&reply).unwrap_or_default();
                }
                if is_proven != expected {
                    fail(VALID_PROOFS, format_args!("operator {} proves {key:?}: {is_proven}", operator.number));
                }
            }
        }
    }
}

fn prove(operator: &Operator, key: &[u8]) -> Option<StateProof> {
    operator.handle()?.prove_state(Bytes::copy_from_slice(key)).ok()
}
