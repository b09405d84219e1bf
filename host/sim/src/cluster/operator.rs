//! One operator: its machine, its keys, and what it can be told to do.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::{Machine, SimDisk};
use eigenshift_env::{Disk, Env};
use eigenshift_node::{Node, OperatorKeys};
use eigenshift_types::{ClusterId, NodeKey, SignedJoin};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::DATA;
use crate::endpoint::Endpoint;
use crate::observer::Sight;
use crate::report::untested;

/// What a node can lose. With its key, its operator's old statement still fits it.
pub const EVERYTHING: &[&str] = &[DATA];
pub const LOG: &[&str] = &["/data/raft"];
pub const ALL_BUT_KEY: &[&str] = &["/data/raft", "/data/avs", "/data/ids"];

/// What an operator's node is told to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Order {
    /// The power fails, and comes back.
    Crash,
    /// The process ends at once, and the service manager starts it again.
    Kill,
    /// The operator stops the process properly, and starts it again.
    Restart,
    /// The operator stops the process properly, and starts it with another Raft port.
    Move,
    /// The same, with the former port.
    MoveBack,
    /// The operator leaves the cluster, and joins again.
    Leave,
    /// The power fails. When it comes back, these folders are gone.
    Lose(&'static [&'static str]),
    /// The power fails, and the disk is gone, however many voters are left.
    Wipe,
    /// The operator stops the process properly, makes a backup, and starts it again.
    BackUp,
    /// The operator stops the process properly, takes one file from the last backup, and starts it again. If the node refuses the
    /// file, the operator takes the newer one again.
    Restore { file: usize },
}

/// Whether the others can connect to a node. A change takes effect when the node starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    Open,
    /// Connections to its URLs are refused.
    Closed,
    OutboundOnly,
}

pub struct Operator {
    /// From 1 on.
    pub number: u64,
    pub keys: OperatorKeys,
    pub endpoint: Endpoint,
    pub(super) machine: Mutex<Machine>,
    /// How far the machine's clock is ahead, in milliseconds.
    pub(super) clock_error: Mutex<i64>,
    pub(super) running: Mutex<Option<AvsHandle>>,
    /// Its process, while that runs.
    pub node: Mutex<Option<Node>>,
    /// Why the node does not run.
    pub(super) obstacle: Mutex<String>,
    /// The cluster that its configuration names.
    pub cluster_id: Mutex<Option<ClusterId>>,
    pub(super) raft_port: Mutex<u16>,
    pub ports: Mutex<Ports>,
    pub sight: Arc<Mutex<Sight>>,
    /// Whether its account's key stays in a wallet, and what it has signed there.
    pub is_keyless: AtomicBool,
    pub statement: Mutex<Option<SignedJoin>>,
    pub backup: Mutex<Vec<(PathBuf, Vec<u8>)>>,
    /// The file that was replaced last, as it was before.
    pub(super) replaced: Mutex<Option<(PathBuf, Vec<u8>)>>,
    pub(super) orders: mpsc::UnboundedSender<Order>,
}

impl Operator {
    pub fn order(&self, order: Order) {
        // The receiver lives as long as the simulation.
        let _ = self.orders.send(order);
    }

    /// The operator's handle, while its node runs.
    pub fn handle(&self) -> Option<AvsHandle> {
        self.running.lock().clone()
    }

    /// The handle of a node that a scenario needs.
    pub fn avs(&self) -> AvsHandle {
        self.handle().unwrap_or_else(|| untested("the operator's node runs"))
    }

    /// Gives an order, and waits until the node has ended.
    pub async fn end(&self, order: Order) {
        self.order(order);
        while self.handle().is_some() {
            sleep(Duration::from_millis(1)).await;
        }
    }

    pub fn env(&self) -> Env {
        self.machine.lock().env()
    }

    pub fn node_key(&self) -> Option<NodeKey> {
        eigenshift_node::identity::node_key(&self.env(), Path::new(DATA)).ok()
    }

    pub fn disk(&self) -> SimDisk {
        self.machine.lock().disk.clone()
    }

    /// Sets the operator's clock. `error` is how far it is ahead, in milliseconds.
    pub fn set_clock(&self, error: i64) {
        let before = std::mem::replace(&mut *self.clock_error.lock(), error);
        self.machine.lock().clock.jump(error.saturating_sub(before));
    }

    pub fn has_wrong_clock(&self) -> bool {
        *self.clock_error.lock() != 0
    }

    pub(super) fn write(&self, path: &Path, bytes: &[u8]) {
        if let Err(error) = self.disk().write_atomic(path, bytes) {
            tracing::warn!("{} is not replaced: {error}", path.display());
        }
    }

    pub(super) fn restore(&self, file: usize) {
        let Some((path, old)) = self.backup.lock().get(file).cloned() else { return };
        let newest = self.disk().files().into_iter().find(|(newest, _)| *newest == path);
        self.write(&path, &old);
        *self.replaced.lock() = newest;
    }

    pub(super) fn missing(&self) -> Option<String> {
        let why = || format!("operator {} does not run: {}", self.number, self.obstacle.lock());
        self.handle().is_none().then(why)
    }
}
