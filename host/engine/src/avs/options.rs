//! What starting an AVS needs, and how it can fail.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Chain, Signer};
use eigenshift_consensus::Group;
use eigenshift_engine_authority::bls_key::BlsKey;
use eigenshift_engine_authority::guard::GuardError;
use eigenshift_engine_authority::terms::Terms;
use eigenshift_engine_diagnosis::evidence::EvidenceError;
use eigenshift_engine_logic::versions::BundleStore;
use eigenshift_engine_logic::{Callbacks, Timer};
use eigenshift_env::json_file::JsonFile;
use eigenshift_env::{Env, Pool};
use eigenshift_ledger::Publishers;
use eigenshift_types::{Amount, B256, Identity, NodeKey, Service, SignedJoin};

use super::HostServices;
use super::join::Urls;
use crate::context::Timeouts;
use crate::replication::replica::Replica;

/// The inputs of [`start`](super::start()).
pub struct AvsOptions {
    pub service: Service,
    pub identity: Identity,
    pub node_key: Arc<NodeKey>,
    /// The operator's BLS key for this AVS.
    pub bls: BlsKey,
    /// Its former keys, for the tasks whose operator sets still list them.
    pub retired_keys: Vec<BlsKey>,
    /// The registry that the operator configured. Only its stakes count, and a key signs only in its domain.
    pub registry: eigenshift_types::Registry,
    /// The lowest threshold in percent that a new member pins if the contract states none.
    pub min_threshold: Option<u8>,
    /// The terms of a cluster that this node has just bootstrapped, if its operator has chosen them. They replace the pinned ones.
    pub chosen_terms: Option<Terms>,
    /// The operator's account.
    pub wallet: Arc<dyn Signer>,
    /// The account that signs transactions. It may be the operator's.
    pub sender: Arc<dyn Signer>,
    pub chain: Arc<dyn Chain>,
    /// The chain on which operators register with EigenLayer. Usually the same as `chain`.
    pub source: Arc<dyn Chain>,
    pub callbacks: Arc<dyn Callbacks>,
    /// The store of plugin bundles on this node's disk, which provides other versions of the logic. None for native logic.
    pub bundles: Option<Arc<dyn BundleStore>>,
    /// Trusted publishers: this node runs bundles that enough of them signed, in addition to the bundle that the operator configured.
    pub publishers: Publishers,
    /// One more trusted bundle: the cluster's first, which no publisher signed. Its permissions are still reviewed.
    pub first_bundle: Option<B256>,
    /// How other members reach this node.
    pub urls: Urls,
    /// A join authorization that the operator signed in a wallet. The engine uses it only to publish new URLs.
    pub statement: Option<SignedJoin>,
    /// The running Raft group.
    pub group: Group,
    /// The state machine that the group writes to.
    pub replica: Replica,
    /// The file of the signing guard (slashing protection).
    pub guard: PathBuf,
    /// File for the evidence against operators that signed conflicting responses.
    pub evidence: PathBuf,
    /// Whether this node has just become a member. If false, a missing signing guard file is an error.
    pub fresh: bool,
    /// File that records the daily cost of the AVS's transactions.
    pub spending: PathBuf,
    /// The daily limit on the cost of the AVS's transactions.
    pub max_spending: Amount,
    /// Directory for the AVS's other small files.
    pub directory: PathBuf,
    /// Cooldown after a change of the cluster settings, during which this node does not sign another change.
    pub settings_pause: Duration,
    /// Timers from this node's own configuration.
    pub timers: Vec<Timer>,
    /// Whether only contract events create tasks. If true, the node does not sign other tasks, and rejects manual triggers while it is the
    /// leader.
    pub events_only: bool,
    pub timeouts: Timeouts,
    pub host: HostServices,
    /// Threads for curve arithmetic.
    pub bls_pool: Pool,
    /// Threads for blocking disk I/O.
    pub io_pool: Pool,
}

impl AvsOptions {
    /// One of the AVS's small files.
    pub(super) fn file(&self, env: &Env, name: &str) -> JsonFile {
        JsonFile { env: env.clone(), pool: self.io_pool.clone(), path: self.directory.join(name) }
    }
}

/// Why an AVS did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Guard(#[from] GuardError),
    #[error(transparent)]
    Evidence(#[from] EvidenceError),
    #[error("the BLS thread pool has stopped: the host is shutting down")]
    Closed,
}
