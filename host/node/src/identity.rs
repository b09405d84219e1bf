//! A node's persistent identity: its membership in each cluster, its key, and the admin token.

use std::path::{Path, PathBuf};

use eigenshift_consensus::Peer;
use eigenshift_engine::Identity;
use eigenshift_env::Env;
use eigenshift_types::{ClusterId, Epoch, NodeId, NodeKey, Service, frame};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::error::{NodeError, corrupt_file_error, directory_error};
use crate::membership::StartOfLedger;

const VERSION: u8 = 1;
const MAX_RECORD_BYTES: u64 = 1024 * 1024;

/// A node's membership in the cluster of one AVS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Identifies the AVS. The node refuses to start a different AVS under the same name.
    pub service: Service,
    /// Random id of the cluster.
    pub cluster: ClusterId,
    /// Recovering a cluster starts a new epoch.
    pub epoch: Epoch,
    /// This node's id in the cluster.
    pub node: NodeId,
    /// Whether this node bootstrapped the cluster. That node writes the ledger's first entry.
    pub founder: bool,
    /// Whether the node has created its signing guard, the file that records every signed response. Once it has, the node refuses to start
    /// without that file.
    pub guarded: bool,
    /// Whether the cluster removed this node. A removed node does not start again.
    pub removed: bool,
    /// The initial entry of the ledger, if the bootstrap node has not written it yet.
    #[serde(default)]
    pub start: Option<StartOfLedger>,
    /// The other members at the time of joining.
    pub peers: Vec<Peer>,
    /// Whether the node has deleted everything except this record, the signing guard and the evidence. The operator may then rejoin.
    #[serde(default)]
    pub erased: bool,
    /// This operator's previous node on this host, whose signing guard the new node inherits.
    #[serde(default)]
    pub predecessor: Option<Predecessor>,
}

/// A node that was removed from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// Its id in the cluster.
    pub node: NodeId,
    /// Whether it had created its signing guard.
    pub guarded: bool,
}

impl Record {
    /// The ids by which the engine knows this node.
    #[must_use]
    pub const fn identity(&self) -> Identity {
        Identity { node: self.node, cluster: self.cluster, epoch: self.epoch }
    }
}

fn path(directory: &Path) -> PathBuf {
    directory.join("identity")
}

/// Reads the record in an AVS's directory. Returns `None` if the node has never been a member.
pub fn read(env: &Env, directory: &Path) -> Result<Option<Record>, NodeError> {
    let path = path(directory);
    let Some(bytes) = env.disk.read(&path, MAX_RECORD_BYTES).map_err(|error| directory_error(&path, &error))? else {
        return Ok(None);
    };
    frame::decode(VERSION, &bytes, usize::MAX).map(Some).map_err(|error| corrupt_file_error(&path, &error))
}

/// Durably writes the record to an AVS's directory.
pub fn write(env: &Env, directory: &Path, record: &Record) -> Result<(), NodeError> {
    let path = path(directory);
    env.disk.create_dir_all(directory).map_err(|error| directory_error(directory, &error))?;
    env.disk.write_atomic(&path, &frame::encode(VERSION, record)).map_err(|error| directory_error(&path, &error))
}

/// Reads the node's key, or creates it on first start.
pub fn node_key(env: &Env, directory: &Path) -> Result<NodeKey, NodeError> {
    let path = directory.join("node.key");
    let stored = env.disk.read(&path, 64).map_err(|error| directory_error(&path, &error))?.map(Zeroizing::new);
    if let Some(bytes) = stored {
        let seed: &[u8; 32] =
            bytes.as_slice().try_into().map_err(|_| corrupt_file_error(&path, &"expected 32 bytes"))?;
        return Ok(NodeKey::from_seed(seed));
    }
    let seed = Zeroizing::new(env.random_32());
    env.disk.write_atomic(&path, seed.as_slice()).map_err(|error| directory_error(&path, &error))?;
    Ok(NodeKey::from_seed(&seed))
}

/// Reads the admin token, or creates one of 64 hexadecimal digits on first start.
pub fn admin_token(env: &Env, directory: &Path) -> Result<Zeroizing<String>, NodeError> {
    let path = directory.join("admin.token");
    let stored = env.disk.read(&path, 1024).map_err(|error| directory_error(&path, &error))?.map(Zeroizing::new);
    if let Some(bytes) = stored {
        let text = std::str::from_utf8(&bytes).map_err(|error| corrupt_file_error(&path, &error))?;
        return Ok(Zeroizing::new(text.trim().to_owned()));
    }
    let token = Zeroizing::new(hex::encode(*Zeroizing::new(env.random_32())));
    env.disk.write_atomic(&path, token.as_bytes()).map_err(|error| directory_error(&path, &error))?;
    Ok(token)
}
