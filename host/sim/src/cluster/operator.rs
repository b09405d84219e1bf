//! One operator: its machine, its keys, and the orders that it follows.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use eigenshift_bls::SecretKey;
use eigenshift_chain::Wallet;
use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::{Machine, SimDisk};
use eigenshift_env::{Disk, Env};
use eigenshift_node::{Node, OperatorKeys};
use eigenshift_types::{ClusterId, NodeKey, OperatorId, SignedJoin};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::DATA;
use crate::endpoint::Endpoint;
use crate::observer::ObserverMode;
use crate::report::untested;

/// The folders that a node can lose. As long as the node keeps its node key, its operator's old join authorization stays valid.
pub const EVERYTHING: &[&str] = &[DATA];
pub const LOG: &[&str] = &["/data/raft"];
pub const ALL_BUT_KEY: &[&str] = &["/data/raft", "/data/avs", "/data/ids"];

/// What an operator's node is told to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Order {
    /// The power fails, and comes back.
    Crash,
    /// The process is killed, and the service manager restarts it.
    Kill,
    /// A graceful restart.
    Restart,
    /// A graceful restart with a new Raft port.
    Move,
    /// A graceful restart with the previous Raft port.
    MoveBack,
    /// The operator leaves the cluster, and joins again.
    Leave,
    /// The power fails. When it comes back, these folders are gone.
    Lose(&'static [&'static str]),
    /// The power fails and the disk is lost, regardless of how many voters remain.
    Wipe,
    /// A graceful restart, with a backup while the node is down.
    BackUp,
    /// A graceful restart, with one file restored from the last backup. If the node refuses that file, the operator puts the newer one
    /// back.
    Restore { file: usize },
    /// A graceful restart on the whole last backup.
    RestoreAll,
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
    /// Starts at 1.
    pub number: u64,
    pub keys: OperatorKeys,
    /// If set, the node starts with this signing key, and the one in `keys` is retired.
    pub new_key: Mutex<Option<Arc<SecretKey>>>,
    pub endpoint: Endpoint,
    pub(super) machine: Mutex<Machine>,
    /// How far the machine's clock is ahead, in milliseconds.
    pub(super) clock_error: Mutex<i64>,
    pub(super) running: Mutex<Option<AvsHandle>>,
    /// Set while the process runs.
    pub node: Mutex<Option<Node>>,
    /// Why the node is not running.
    pub(super) problem: Mutex<String>,
    /// The cluster id in the operator's configuration.
    pub cluster_id: Mutex<Option<ClusterId>>,
    pub(super) raft_port: Mutex<u16>,
    pub ports: Mutex<Ports>,
    pub observer_mode: Arc<Mutex<ObserverMode>>,
    /// Whether the account key stays in an external wallet. `join_authorization` is signed by that wallet.
    pub is_keyless: AtomicBool,
    pub join_authorization: Mutex<Option<SignedJoin>>,
    /// If set, this account signs the next join authorization instead of the operator.
    pub join_signer: Mutex<Option<Wallet>>,
    pub backup: Mutex<Vec<(PathBuf, Vec<u8>)>>,
    /// The path and the previous content of the file that was restored last.
    pub(super) replaced: Mutex<Option<(PathBuf, Vec<u8>)>>,
    pub(super) orders: mpsc::UnboundedSender<Order>,
}

impl Operator {
    /// The operator's id in operator sets.
    pub fn id(&self) -> OperatorId {
        self.keys.bls.contract_key().id_in_set(self.keys.wallet.address())
    }

    /// The ids under its first key and under its new one.
    pub fn ids(&self) -> Vec<OperatorId> {
        let new = self.new_key.lock().as_ref().map(|key| key.contract_key().id_in_set(self.keys.wallet.address()));
        [self.id()].into_iter().chain(new).collect()
    }

    pub fn order(&self, order: Order) {
        // The receiver lives as long as the simulation.
        let _ = self.orders.send(order);
    }

    /// The operator's handle, while its node runs.
    pub fn handle(&self) -> Option<AvsHandle> {
        self.running.lock().clone()
    }

    /// Like [`Self::handle`], but ends the run as untested if the node is not running.
    pub fn avs(&self) -> AvsHandle {
        self.handle().unwrap_or_else(|| untested("the operator's node runs"))
    }

    /// Gives an order, and waits until the node has stopped.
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
        let why = || format!("operator {} does not run: {}", self.number, self.problem.lock());
        self.handle().is_none().then(why)
    }
}
