//! The node ids that this node's key has used. They are stored beside the key, and outlive the AVS's other files.
//!
//! A node that reused an id would have forgotten the Raft votes that it cast under that id. The node must check this itself: no other
//! member can stop a bootstrap node from reusing an id, and a Byzantine member can offer a used id to a joining node.

use std::path::{Path, PathBuf};

use eigenshift_env::Env;
use eigenshift_types::{AvsId, ClusterId, NodeId};

use crate::error::{NodeError, directory_error};

/// Maximum number of stored ids. The oldest are dropped first.
const MAX_IDS: usize = 256;
const MAX_BYTES: u64 = 1024 * 1024;

#[derive(Clone)]
pub(crate) struct UsedIds {
    path: PathBuf,
    /// Newest first.
    lines: Vec<String>,
}

impl UsedIds {
    pub fn read(env: &Env, data_dir: &Path, avs: &AvsId) -> Result<Self, NodeError> {
        let path = data_dir.join("ids").join(avs.as_str());
        let bytes = env.disk.read(&path, MAX_BYTES).map_err(|error| directory_error(&path, &error))?;
        let lines = String::from_utf8_lossy(&bytes.unwrap_or_default()).lines().map(str::to_owned).collect();
        Ok(Self { path, lines })
    }

    pub fn has(&self, cluster: ClusterId, node: NodeId) -> bool {
        self.lines.contains(&format!("{cluster} {node}"))
    }

    /// Persists an id. Call it before the node can vote.
    pub fn add(mut self, env: &Env, cluster: ClusterId, node: NodeId) -> Result<(), NodeError> {
        if self.has(cluster, node) {
            return Ok(());
        }
        self.lines.insert(0, format!("{cluster} {node}"));
        self.lines.truncate(MAX_IDS);
        let folder = self.path.parent().map_or(Ok(()), |folder| env.disk.create_dir_all(folder));
        let written = folder.and_then(|()| env.disk.write_atomic(&self.path, self.lines.join("\n").as_bytes()));
        written.map_err(|error| directory_error(&self.path, &error))
    }
}
