//! Why a node, or an AVS on it, does not run.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use eigenshift_engine::avs::StartError;
use eigenshift_engine::guard::GuardError;
use eigenshift_env::disk::is_corruption;
use eigenshift_types::{AvsId, ClusterId, NodeId};

/// Why a node, or an AVS on it, does not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// Two processes must never share a data directory: they could sign conflicting responses.
    #[error("the data directory {0} is in use by another process; stop that one, or give this one its own directory")]
    InUse(PathBuf),
    /// A file or directory cannot be used: it is corrupt or belongs to another user, or the disk is full or failing.
    #[error("{path}: {why}", path = path.display())]
    Directory {
        /// The file or folder.
        path: PathBuf,
        /// What failed, and what to do.
        why: String,
    },
    /// The same operator rejoined from another machine, or the members removed this node.
    #[error(
        "node {node} was removed from the cluster; to rejoin, remove the AVS here and add it again, or join with an empty data directory"
    )]
    Removed {
        /// The node's id.
        node: NodeId,
    },
    /// The `raft` directory is gone, but the node's membership record remains. The node no longer knows how it voted. If it voted again,
    /// the cluster could elect two leaders and lose tasks.
    #[error(
        "node {node} has lost its log and may not vote again; `eigenshift avs remove {avs} --force`, then `eigenshift avs add {avs}` rejoins under a new node id"
    )]
    LogLost {
        /// The node's id.
        node: NodeId,
        /// The AVS.
        avs: AvsId,
    },
    /// The configured name was previously used for an AVS with a different chain or service manager.
    #[error(
        "this node has an AVS of this name with another chain or service manager; if its contracts were redeployed, `eigenshift avs \
         remove NAME --force` and `eigenshift avs add NAME` join the new cluster; with `--bootstrap`, one node bootstraps it"
    )]
    OtherRecord,
    /// Another program uses the port, or the machine does not have the address.
    #[error("cannot listen on {address}: {why}; stop the other program, or change the address in [node]")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// What failed.
        why: String,
    },
    /// The admin listener is unencrypted, so only programs on the same machine may reach it.
    #[error("the admin listener must be on loopback, but {0} is not; use 127.0.0.1")]
    AdminOffLoopback(SocketAddr),
    /// API keys would cross the network unencrypted.
    #[error("the application listener needs TLS at {0}; set `tls-certificate` and `tls-key`, or use 127.0.0.1")]
    ApplicationsOffLoopback(SocketAddr),
    /// The Raft store or the connections to other nodes could not be set up.
    #[error("consensus: {0}")]
    Consensus(#[from] eigenshift_consensus::Error),
    /// The machine does not meet the requirements for running plugins.
    #[cfg(feature = "wasm")]
    #[error("the plugin host failed to start: {0}")]
    PluginHost(#[from] eigenshift_plugin::HostError),
    /// The configured plugin fails validation or exceeds a limit. The message begins with the reason.
    #[cfg(feature = "wasm")]
    #[error("the plugin does not load: {0}")]
    Plugin(#[from] eigenshift_plugin::LoadError),
    /// The plugin's key-value store cannot be opened.
    #[cfg(feature = "wasm")]
    #[error("the plugin's key-value store {path}: {source}", path = path.display())]
    Keyvalue {
        /// The store's file.
        path: PathBuf,
        /// What failed.
        source: eigenshift_plugin::KeyValueError,
    },
    /// The signing guard or the evidence of the AVS cannot be used.
    #[error(transparent)]
    Engine(#[from] StartError),
    /// The chain endpoint is unreachable, or returns an error.
    #[error("the chain: {0}")]
    Chain(String),
    /// The configured plugin reads another chain, and the operator has given the node no endpoint for it.
    #[error("the plugin reads chain {0}, which has no endpoint: add `[[avs.chain]]` with `id = {0}` and `rpc`")]
    NoSourceChain(u64),
    /// The node died three times in a row while it loaded the configured plugin. Its other AVSs keep running.
    #[error(
        "the plugin is quarantined, because the node died repeatedly while loading it: to try again, delete {0} and run `eigenshift avs resume`"
    )]
    Quarantined(PathBuf),
    /// The bootstrap node's `[avs.cluster]` section has an invalid value.
    #[error("invalid cluster settings: {0}")]
    Settings(&'static str),
    /// No member admitted the node. It keeps retrying.
    #[error("{0}")]
    Join(String),
    /// The member is configured with a different chain or service manager than this node.
    #[error(
        "{url} serves another AVS, chain or service manager under this name; check the join list and the contract's address"
    )]
    OtherService {
        /// The member's public URL.
        url: String,
    },
    /// A member in `join`, the data directory or `--bootstrap` refers to a different cluster than the configured one.
    #[error("cluster {0} is not the one in cluster-id; ask operators that you trust for the id and for their URLs")]
    OtherCluster(ClusterId),
    /// The operator's key is not on this machine, and the join authorization in `operator-join` is missing or invalid for this node.
    #[error(
        "{0}; sign a new join authorization with `eigenshift operator authorize`, and name its file in operator-join"
    )]
    NoStatement(String),
    /// The member that admitted this node may be malicious: its member list does not verify.
    #[error(
        "{url} names member {node}, whose key no registered operator signed; do not trust {url}: join through another member"
    )]
    UntrustedMember {
        /// The public URL of the member that replied.
        url: String,
        /// The listed member that failed verification.
        node: NodeId,
    },
    /// The operating system refuses more threads.
    #[error("cannot start a thread: {0}")]
    Threads(std::io::Error),
    /// The AVS has already been added.
    #[error("this node already has an AVS of that name; resume it if it is not running")]
    Duplicate,
    /// The name is misspelled, or the AVS was removed.
    #[error("this node has no AVS {0}; `eigenshift avs list` lists its AVSs")]
    Unknown(AvsId),
    /// Only AVSs with a section in the configuration can be added or resumed.
    #[error(
        "the node's configuration has no AVS {0}; add its [[avs]] section to the file that the node was started with"
    )]
    NotConfigured(AvsId),
    /// The configuration, or a file that it refers to, is unreadable or has an invalid value.
    #[error("{0}")]
    Configuration(String),
    /// Only one operation on an AVS runs at a time.
    #[error("another operation on this AVS is in progress; retry when it has finished")]
    Busy,
    /// Only a paused or failed AVS can be resumed or removed.
    #[error("the AVS is {0}, so there is nothing to resume; to remove it, pause it first")]
    NotPaused(&'static str),
    /// The operator paused the AVS, possibly before the last restart.
    #[error("the AVS is paused; `eigenshift avs resume` starts it again")]
    Paused,
    /// The operator paused the AVS while it was starting.
    #[error("the start was cancelled")]
    Cancelled,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
    /// A signature for one AVS could be valid for the other.
    #[error(
        "AVS {other} on this node has the same BLS key: a signature for one could be valid for the other; give each its own key, or set share-bls-key = true for both"
    )]
    SharedKey {
        /// The other AVS.
        other: AvsId,
    },
    /// Another AVS on this node has the same ECDSA key. `share-bls-key` does not apply to ECDSA keys.
    #[error(
        "AVS {other} on this node has the same ECDSA key: a signature for one could be valid for the other; give each its own signing-key"
    )]
    SharedSigningKey {
        /// The other AVS.
        other: AvsId,
    },
    /// An ECDSA signing key is also an operator's or a sender's account on this node.
    #[error(
        "{account} is both a signing key and an operator's or sender's account, so a plugin could sign messages in the account's name: create a separate key with `eigenshift keys new`, and register it with `eigenshift operator register`"
    )]
    SigningKeyIsAccount {
        /// The account.
        account: eigenshift_types::Address,
    },
    /// The signing key is BLS and the registry holds ECDSA keys, or the reverse.
    #[error(
        "the signing key is of the scheme {key}, which the AVS's registry does not hold: correct signing-key or registry-kind"
    )]
    KeyScheme {
        /// The scheme of the configured key.
        key: eigenshift_bls::Scheme,
    },
    /// The operator removed the AVS from this node earlier.
    #[error("the AVS was removed from this host; `eigenshift avs add` joins its cluster again")]
    Left,
    /// Bootstrapping a second cluster would lose track of what this operator has signed.
    #[error(
        "this host was in a cluster of this AVS before: start without --bootstrap, and give join = [...] with its members; after a lost majority, use `eigenshift cluster recover`"
    )]
    FoundedBefore,
    /// The first member of a cluster is its leader, so other nodes must be able to reach that member.
    #[error(
        "an outbound-only node cannot bootstrap a cluster; do that on a node with open ports, raft-url and http-url, and let this one join"
    )]
    OutboundOnlyBootstrap,
    /// A successor is allowed only for a cluster that has permanently lost its majority, or is halted. The node has changed nothing.
    #[error("no recovery: {0}")]
    NoRecovery(String),
    /// A cluster is bootstrapped only once. A node that lost its disk must rejoin its cluster.
    #[error(
        "this node has no cluster of {0} yet: give join = [...] with URLs of members; only if there is no cluster yet, bootstrap it with `eigenshift run --bootstrap {0}` on one node"
    )]
    NoCluster(AvsId),
    /// The chain's genesis block has changed since the AVS first started.
    #[error(
        "chain {0} is not the one that {1} started on: its genesis block differs; point `rpc` at the original chain. If that was a \
         development chain and is gone: on each node, run `eigenshift avs remove --force {1}` and delete `avs/{1}` in the data \
         directory, then bootstrap the AVS again"
    )]
    OtherChain(u64, AvsId),
    /// The node was started with `--bootstrap`, but the AVS already has a cluster.
    #[error("{0} already has a cluster, according to {1}; start without --bootstrap, and this node joins it")]
    ClusterExists(AvsId, String),
    /// Removing the last member ends the cluster.
    #[error("this node is the last member of its cluster: removing it ends the cluster; use --force if you want that")]
    LastMember,
    /// The cluster has no leader, or too few voters are up to remove a member.
    #[error(
        "the cluster has not removed this node: {0}; nothing was deleted: try again; with --force \
         this node leaves anyway, and if it was one of two, the other loses its majority"
    )]
    NotLeft(String),
    /// This node cannot apply the cluster's log: its state has diverged, or its release is too old.
    #[error("{0}")]
    Halted(String),
    /// The Raft group of the AVS ended with an error.
    #[error("the Raft group stopped on this node: {0}")]
    GroupStopped(String),
    /// The node runs on an old copy of its data directory while another copy is running, so it stops for good. Keep the other one. An old
    /// copy also gets this error if it asks to leave the cluster before it has recovered.
    #[error(
        "node {node} runs on an old copy of its data directory, and has forgotten what it signed since; unless another copy is running, `eigenshift avs remove {avs} --force`, then `eigenshift avs add {avs}` rejoins under a new node id"
    )]
    Reverted {
        /// The node's id.
        node: NodeId,
        /// The AVS.
        avs: AvsId,
    },
}

impl NodeError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::InUse(_) => "in-use",
            Self::Directory { .. } => "data-directory",
            Self::Removed { .. } => "removed",
            Self::LogLost { .. } => "log-lost",
            Self::Reverted { .. } => "log-reverted",
            Self::OtherRecord => "other-record",
            Self::Listen { .. } => "listen",
            Self::AdminOffLoopback(_) => "admin-off-loopback",
            Self::ApplicationsOffLoopback(_) => "applications-off-loopback",
            Self::Consensus(_) => "consensus",
            #[cfg(feature = "wasm")]
            Self::PluginHost(_) => "plugin-host",
            #[cfg(feature = "wasm")]
            Self::Plugin(_) => "plugin-refused",
            #[cfg(feature = "wasm")]
            Self::Keyvalue { source, .. } => source.code(),
            Self::Engine(StartError::Guard(_)) => "signing-guard",
            Self::Engine(StartError::Evidence(_)) => "evidence",
            Self::Engine(StartError::Closed) => "stopping",
            Self::Chain(_) => "chain",
            Self::NoSourceChain(_) => "source-chain-missing",
            Self::Quarantined(_) => "plugin-quarantined",
            Self::Settings(_) => "settings",
            Self::Join(_) => "join",
            Self::OtherService { .. } => "other-service",
            Self::OtherCluster(_) => "other-cluster",
            Self::NoStatement(_) => "no-statement",
            Self::UntrustedMember { .. } => "untrusted-member",
            Self::Threads(_) => "threads",
            Self::Duplicate => "already-here",
            Self::Unknown(_) => "unknown-avs",
            Self::NotConfigured(_) => "not-configured",
            Self::Configuration(_) => "configuration",
            Self::Busy => "operation-under-way",
            Self::NotPaused(_) => "not-paused",
            Self::Paused => "paused",
            Self::Cancelled => "called-off",
            Self::Stopping => "stopping",
            Self::SharedKey { .. } => "shared-bls-key",
            Self::SharedSigningKey { .. } => "shared-signing-key",
            Self::SigningKeyIsAccount { .. } => "signing-key-is-account",
            Self::KeyScheme { .. } => "key-scheme",
            Self::Left => "left",
            Self::FoundedBefore => "founded-before",
            Self::OutboundOnlyBootstrap => "outbound-only-bootstrap",
            Self::NoRecovery(_) => "no-recovery",
            Self::NoCluster(_) => "no-cluster",
            Self::OtherChain(..) => "other-chain",
            Self::ClusterExists(..) => "cluster-exists",
            Self::LastMember => "last-member",
            Self::NotLeft(_) => "not-left",
            Self::Halted(_) => "halted",
            Self::GroupStopped(_) => "group-stopped",
        }
    }

    /// Whether an AVS that failed with this error may start later without intervention. A node that has a [`Source`](crate::Source)
    /// restarts such an AVS automatically.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Directory { .. }
            | Self::Consensus(_)
            | Self::Engine(StartError::Guard(GuardError::Storage(_)) | StartError::Evidence(_))
            | Self::Chain(_)
            | Self::NoStatement(_)
            | Self::Threads(_)
            | Self::GroupStopped(_) => true,
            #[cfg(feature = "wasm")]
            Self::Keyvalue { .. } => true,
            #[cfg(feature = "wasm")]
            Self::Plugin(error) => error.is_shortage(),
            #[cfg(feature = "wasm")]
            Self::PluginHost(_) => false,
            Self::InUse(_)
            | Self::Removed { .. }
            | Self::LogLost { .. }
            | Self::Reverted { .. }
            | Self::OtherRecord
            | Self::Listen { .. }
            | Self::AdminOffLoopback(_)
            | Self::ApplicationsOffLoopback(_)
            | Self::Engine(_)
            | Self::NoSourceChain(_)
            | Self::Quarantined(_)
            | Self::Settings(_)
            | Self::Join(_)
            | Self::OtherService { .. }
            | Self::OtherCluster(_)
            | Self::UntrustedMember { .. }
            | Self::Duplicate
            | Self::Unknown(_)
            | Self::NotConfigured(_)
            | Self::Configuration(_)
            | Self::Busy
            | Self::NotPaused(_)
            | Self::Paused
            | Self::Cancelled
            | Self::Stopping
            | Self::SharedKey { .. }
            | Self::SharedSigningKey { .. }
            | Self::SigningKeyIsAccount { .. }
            | Self::KeyScheme { .. }
            | Self::Left
            | Self::FoundedBefore
            | Self::OutboundOnlyBootstrap
            | Self::NoRecovery(_)
            | Self::NoCluster(_)
            | Self::OtherChain(..)
            | Self::ClusterExists(..)
            | Self::LastMember
            | Self::NotLeft(_)
            | Self::Halted(_) => false,
        }
    }

    /// HTTP status of the admin listener's reply.
    pub(crate) const fn status(&self) -> u16 {
        match self {
            Self::Unknown(_) | Self::NotConfigured(_) => 404,
            Self::Duplicate | Self::Busy | Self::NotPaused(_) | Self::LastMember | Self::NoRecovery(_) => 409,
            Self::Configuration(_)
            | Self::SharedKey { .. }
            | Self::SharedSigningKey { .. }
            | Self::SigningKeyIsAccount { .. }
            | Self::KeyScheme { .. }
            | Self::OutboundOnlyBootstrap => 422,
            Self::Stopping | Self::NotLeft(_) => 503,
            #[cfg(feature = "wasm")]
            Self::PluginHost(_) | Self::Plugin(_) | Self::Keyvalue { .. } => 500,
            Self::InUse(_)
            | Self::Directory { .. }
            | Self::Removed { .. }
            | Self::LogLost { .. }
            | Self::Reverted { .. }
            | Self::OtherRecord
            | Self::Listen { .. }
            | Self::AdminOffLoopback(_)
            | Self::ApplicationsOffLoopback(_)
            | Self::Consensus(_)
            | Self::Engine(_)
            | Self::Chain(_)
            | Self::NoSourceChain(_)
            | Self::Quarantined(_)
            | Self::Settings(_)
            | Self::Join(_)
            | Self::OtherService { .. }
            | Self::OtherCluster(_)
            | Self::NoStatement(_)
            | Self::UntrustedMember { .. }
            | Self::Threads(_)
            | Self::Paused
            | Self::Cancelled
            | Self::Left
            | Self::FoundedBefore
            | Self::NoCluster(_)
            | Self::OtherChain(..)
            | Self::ClusterExists(..)
            | Self::Halted(_)
            | Self::GroupStopped(_) => 500,
        }
    }
}

/// The error for a corrupt file.
pub(crate) fn corrupt_file_error(path: &Path, why: &dyn std::fmt::Display) -> NodeError {
    let why =
        format!("{why}; nothing was overwritten: repair or restore the file, or rejoin with an empty data directory");
    NodeError::Directory { path: path.to_owned(), why }
}

/// The error for a transient fault, such as a full disk.
pub(crate) fn transient_disk_error(path: &Path, why: &dyn std::fmt::Display) -> NodeError {
    let why = format!("{why}; check the free disk space and the file's owner, then try again");
    NodeError::Directory { path: path.to_owned(), why }
}

/// The error for a file or folder that cannot be read or written.
pub(crate) fn directory_error(path: &Path, error: &std::io::Error) -> NodeError {
    if is_corruption(error) { corrupt_file_error(path, error) } else { transient_disk_error(path, error) }
}
