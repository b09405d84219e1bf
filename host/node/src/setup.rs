//! Advanced options, which few nodes need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_engine::{BlsKey, settings};
use eigenshift_ledger::Settings;
use eigenshift_ledger::queue::DEFAULT_DEADLINE_MS;
use eigenshift_ledger::settings::Expiry;
use eigenshift_types::join::{OUTBOUND_HTTP_URL, OUTBOUND_RAFT_URL};
use eigenshift_types::{Address, B256, ClusterId, NodeId, SignedJoin};

use crate::node::{AvsOptions, NodeOptions};

impl NodeOptions {
    /// Makes the node a member that accepts no connections from the others. It signs responses and provides observations, but never votes,
    /// leads or aggregates.
    ///
    /// Replaces both URLs with reserved ones. The node ignores the `raft` address, and listens on the `http` address only for its own
    /// operator's use.
    #[must_use]
    pub fn outbound_only(self) -> Self {
        Self { raft_url: Some(OUTBOUND_RAFT_URL.to_owned()), http_url: Some(OUTBOUND_HTTP_URL.to_owned()), ..self }
    }

    pub(crate) fn is_outbound_only(&self) -> bool {
        self.raft_url.as_deref() == Some(OUTBOUND_RAFT_URL)
    }
}

/// [`AvsOptions`] plus advanced options. Callers build [`AvsOptions`] with a struct literal, so a new field there would break them, and new
/// options are added here instead. Create an `AvsSetup` with `from`, then set its fields.
#[non_exhaustive]
pub struct AvsSetup {
    /// The options that every AVS needs.
    pub options: AvsOptions<BlsKey>,
    /// If set, the node joins only the cluster with this id.
    pub cluster_id: Option<ClusterId>,
    /// Overrides the Raft URLs that members advertise.
    pub raft_urls: BTreeMap<NodeId, String>,
    /// Cooldown after a change of the cluster's settings, during which the node does not sign another change.
    pub settings_pause: Duration,
    /// The join authorization, if the operator's key is not on this machine. See [`Draft`](crate::statement::Draft).
    pub statement: Option<SignedJoin>,
    /// If true, the node signs only tasks that were triggered by contract events. As leader it rejects manual triggers, and a timer may
    /// only send a transaction that creates a task on chain. All operators of the AVS should use the same value.
    pub events_only: bool,
    /// The lowest threshold in percent that this node pins when it first joins, if the contract has no `thresholdPercentage()`. `None` and
    /// values above 67 count as 67. Later, only the operator's approval of the cluster's settings lowers it.
    pub min_threshold: Option<u8>,
    /// The settings of a successor that this node bootstraps with [`Node::recover_captured`](crate::Node::recover_captured). `None` selects
    /// those of [`Entrance::Found`](crate::Entrance::Found), or else [`Settings::recommended`].
    pub cluster_settings: Option<Settings>,
    /// The deadline of questions in a cluster that this node bootstraps.
    pub deadline: Deadline,
    /// If true, a cluster that this node bootstraps starts before its start block, at the oldest question that
    /// `is-answered` reports as open. That needs a contract that assigns the task indexes.
    pub takes_open_questions: bool,
    /// If true, a cluster that this node bootstraps chooses its `confirmations`: it waits for finality if the logic answers events of a
    /// contract that does not check the block's hash, or that has mirrors.
    pub chooses_confirmations: bool,
    /// The digest of the cluster's first bundle, which no publisher signed. A node that is configured with a later version needs it to run
    /// the first one, for example after a rollback. The operator must still approve any additional permissions that it requests.
    pub first_bundle: Option<B256>,
    /// How many of [`AvsOptions::publishers`] must have signed a version before this node runs it, whatever the cluster's settings say.
    pub publisher_threshold: u32,
    /// How many of the settings' publishers must sign a version in a cluster that this node bootstraps.
    pub cluster_publisher_threshold: u32,
    /// The other chains that the plugin may read, by chain id. A version that declares a chain without an entry here waits. Native logic
    /// does not use them.
    pub source_chains: BTreeMap<u64, Arc<dyn Chain>>,
    /// The operator's former signing keys. Each signs the tasks whose operator set still lists it. Keep a replaced key
    /// here until the questions from its time have ended.
    pub retired_keys: Vec<BlsKey>,
    /// The `RewardsCoordinator` whose submissions the admin listener's overview shows, on the chain where operators register. `None`
    /// selects EigenLayer's own on Ethereum and Sepolia. Only operator sets use it.
    pub rewards_coordinator: Option<Address>,
    /// Caps on the plugin's time limit, concurrent calls and HTTP requests per day. `None` selects the defaults.
    #[cfg(feature = "wasm")]
    pub plugin_limits: Option<eigenshift_plugin::TenantLimits>,
}

/// How long a question is retried, measured from the block that contains its event. Ledger versions before 4 give each question one
/// attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deadline {
    /// One day, unless the settings count `expiry` (the time limit of one attempt) in blocks.
    #[default]
    Default,
    /// A question gets one attempt.
    Expiry,
    /// From one second to 365 days. The settings' `expiry` must be a duration.
    After(Duration),
}

impl Deadline {
    /// Returns the deadline in milliseconds that the ledger of a new cluster with these settings stores. 0 means a single attempt.
    #[must_use]
    pub fn millis(self, settings: &Settings) -> u64 {
        match self {
            Self::Default if matches!(settings.expiry, Expiry::Ms(_)) => DEFAULT_DEADLINE_MS,
            Self::Default | Self::Expiry => 0,
            Self::After(time) => u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1),
        }
    }
}

impl AvsSetup {
    /// Creates a setup from options whose BLS key may be in a remote signer. The advanced options get their defaults.
    #[must_use]
    pub const fn new(options: AvsOptions<BlsKey>) -> Self {
        Self {
            options,
            cluster_id: None,
            raft_urls: BTreeMap::new(),
            settings_pause: settings::DEFAULT_COOLDOWN,
            statement: None,
            events_only: false,
            min_threshold: None,
            cluster_settings: None,
            deadline: Deadline::Default,
            takes_open_questions: false,
            chooses_confirmations: false,
            first_bundle: None,
            publisher_threshold: 1,
            cluster_publisher_threshold: 1,
            source_chains: BTreeMap::new(),
            retired_keys: Vec::new(),
            rewards_coordinator: None,
            #[cfg(feature = "wasm")]
            plugin_limits: None,
        }
    }

    /// Adds a chain to [`AvsSetup::source_chains`].
    #[must_use]
    pub fn with_source_chain(mut self, chain: Arc<dyn Chain>) -> Self {
        self.source_chains.insert(chain.chain_id(), chain);
        self
    }
}

impl From<AvsOptions> for AvsSetup {
    fn from(options: AvsOptions) -> Self {
        Self::new(AvsOptions {
            bls: BlsKey::local(options.bls),
            service: options.service,
            entrance: options.entrance,
            share_bls_key: options.share_bls_key,
            wallet: options.wallet,
            transactions: options.transactions,
            chain: options.chain,
            source: options.source,
            logic: options.logic,
            publishers: options.publishers,
            timers: options.timers,
        })
    }
}
