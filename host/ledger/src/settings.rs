//! The cluster settings: the only configuration that `apply` reads.

use std::ops::RangeInclusive;
use std::time::Duration;

use alloy_primitives::{Address, B256};
use eigenshift_bls::{Curve, Scheme};
pub use eigenshift_types::ledger_version::LEDGER_VERSION;
use eigenshift_types::{Quorums, Registry, RegistryKind};
use serde::{Deserialize, Serialize};

use crate::rules::Rules;

/// When the rotation moves on to the next operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Policy {
    AfterTask,
    /// After this number of tasks.
    Every(u32),
    /// After this number of milliseconds, which the leader measures.
    IntervalMs(u64),
    /// Only when the current operator is down or has left, or an administrator requests a rotation.
    Sticky,
}

/// What rotates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Raft leadership. The leader aggregates, and one task is open at a time.
    Leadership,
    /// The aggregator role. Each new task is assigned an aggregator, and Raft leadership does not move. Many tasks can be open.
    Assignment,
}

/// How the rotation selects the next operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// The operator with the next higher id, wrapping around from the highest id to the lowest.
    RoundRobin,
    /// Chosen pseudorandomly, seeded with the hash of the task's reference block.
    BlockHash,
    /// Like `BlockHash`, but weighted by stake.
    Stake,
    /// The plugin chooses. Every member can repeat the choice and check it.
    Plugin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RotationSettings {
    pub policy: Policy,
    pub mode: Mode,
    pub order: Order,
}

/// How long a task may stay open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Expiry {
    /// This number of blocks after the task's reference block.
    Blocks(u64),
    /// This number of milliseconds, measured by the leader from when it applied the task or became leader.
    Ms(u64),
}

impl Expiry {
    /// Whether half of the lifetime of a task with this reference block and age is over at the block `head`.
    #[must_use]
    pub fn is_half_over(self, reference_block: u64, age: Duration, head: u64) -> bool {
        match self {
            Self::Ms(ms) => age >= Duration::from_millis(ms) / 2,
            Self::Blocks(blocks) => head >= reference_block.saturating_add(blocks / 2),
        }
    }
}

/// The trial period of a newly activated plugin bundle. If members' responses differ too often during it, the cluster rolls back to the
/// previous bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrialSettings {
    /// Length of the trial, in tasks after the bundle's activation. If 0, differing responses never cause a rollback.
    pub tasks: u32,
    /// Number of these tasks in which a member's response must differ before its stake counts against the bundle.
    pub disagreements: u32,
}

/// The settings of a cluster. They are replaced as a whole, by a command that a majority of voters has signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Version of the ledger's rules.
    pub ledger_version: u32,
    /// Curve of the operators' BLS keys. It never changes, because the registry contract supports only one. ECDSA clusters keep the
    /// default.
    pub curve: Curve,
    /// Quorums that must certify each task, and the lowest threshold that a task may set in each.
    pub quorums: Quorums,
    /// Allows thresholds of 50 percent or less. Two different results can then both meet the thresholds; the first one committed counts.
    pub allow_minority_thresholds: bool,
    /// How long the aggregator waits for more signatures once the thresholds are met, in milliseconds.
    pub window_ms: u64,
    /// The aggregator stops waiting when at most this many operators have not signed. Each non-signer costs gas on chain.
    /// The highest value, with a `window_ms` of 250, stands for `window = "auto"`.
    pub window_non_signers: u32,
    pub expiry: Expiry,
    /// Number of blocks that must follow an event or a receipt before it is confirmed. If 0, inclusion in a block is enough. If `None`, the
    /// chain must have finalized the block.
    pub confirmations: Option<u64>,
    /// Distance of a task's reference block from the newest block, in blocks.
    pub reference_lag: u64,
    /// Number of blocks that a new aggregator waits for the previous aggregator's transaction before it sends its own.
    pub reassign_grace: u64,
    pub rotation: RotationSettings,
    /// Number of ended tasks that the ledger retains.
    pub retention: u32,
    /// Maximum number of Raft voters. Further members are learners: they replicate the log but do not vote.
    pub max_voters: u32,
    /// Maximum number of concurrently open tasks. Must be 1 when leadership rotates.
    pub max_open_tasks: u32,
    pub max_request_bytes: u32,
    /// Maximum size of a response's payload.
    pub max_response_bytes: u32,
    /// Maximum number of response keys per task. A response key identifies one of a task's results.
    pub keys_per_task: u32,
    /// Accounts that may sign proposals of new bundles.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<eigenshift_types::schemas::Address>))]
    pub publishers: Vec<Address>,
    pub trial: TrialSettings,
    /// Version of the limits of a plugin call: the fuel that each instruction costs, and the number of host calls.
    /// These limits must be equal on every node, so that a call fails on all nodes or on none.
    pub fuel_schedule: String,
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Registry))]
    pub registry: Registry,
}

/// Bounds the number of disagreements in the state.
const MAX_TRIAL_TASKS: u32 = 1024;

/// The values of `window_ms` and `window_non_signers` that stand for `window = "auto"`. The settings cannot gain a field, and
/// this pair has no other use: with so many non-signers allowed, earlier releases do not wait at all.
const AUTO_WINDOW: (u64, u32) = (250, u32::MAX);

/// The ledger versions that this software supports. `docs/reference/compatibility.md` says what each one adds.
pub const LEDGER_VERSIONS: RangeInclusive<u32> = 2..=LEDGER_VERSION;

/// The supported fuel schedule: the instruction costs of wasmtime 48, and at most 65,536 host calls of every kind per plugin call.
pub const FUEL_SCHEDULE: &str = "wasmtime-48";

impl Settings {
    /// Returns the defaults: one quorum (number 0) with a threshold of 67 percent, and BN254 keys. Leadership
    /// rotates, and one task is open at a time. Most clusters want [`Settings::recommended`].
    #[must_use]
    pub fn new(registry: impl Into<Registry>) -> Self {
        Self {
            ledger_version: LEDGER_VERSION,
            curve: Curve::default(),
            quorums: Quorums { numbers: vec![0], thresholds: vec![67] },
            allow_minority_thresholds: false,
            window_ms: 0,
            window_non_signers: 0,
            expiry: Expiry::Ms(60_000),
            confirmations: Some(0),
            reference_lag: 1,
            reassign_grace: 5,
            rotation: RotationSettings { policy: Policy::AfterTask, mode: Mode::Leadership, order: Order::RoundRobin },
            retention: 1024,
            max_voters: 7,
            max_open_tasks: 1,
            max_request_bytes: 64 * 1024,
            max_response_bytes: 16 * 1024,
            keys_per_task: 16,
            publishers: Vec::new(),
            trial: TrialSettings { tasks: 128, disagreements: 3 },
            fuel_schedule: FUEL_SCHEDULE.to_owned(),
            registry: registry.into(),
        }
    }

    /// Returns the defaults of the `eigenshift` program: those of [`Settings::new`], except that the aggregator rotates
    /// instead of the leader, and 256 tasks may be open. With BLS keys, the program adds [`Settings::with_auto_window`].
    #[must_use]
    pub fn recommended(registry: impl Into<Registry>) -> Self {
        let mut settings = Self::new(registry);
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 256;
        settings
    }

    /// Makes the aggregator wait up to 250 ms for the last signers, but only where that saves gas: for a result that goes on
    /// chain with BLS signatures, and for members that are up. Overwrites both `window_ms` and `window_non_signers`.
    #[must_use]
    pub fn with_auto_window(self) -> Self {
        let (window_ms, window_non_signers) = AUTO_WINDOW;
        Self { window_ms, window_non_signers, ..self }
    }

    /// See [`Settings::with_auto_window`].
    #[must_use]
    pub fn has_auto_window(&self) -> bool {
        (self.window_ms, self.window_non_signers) == AUTO_WINDOW
    }

    #[must_use]
    pub const fn rules(&self) -> Rules {
        Rules::of(self.ledger_version)
    }

    /// Returns the signature scheme of the operators' keys.
    #[must_use]
    pub const fn scheme(&self) -> Scheme {
        Scheme::of(self.registry.kind(), self.curve)
    }

    /// Returns the first ledger version whose nodes can decode these settings.
    #[must_use]
    pub const fn since(&self) -> u32 {
        match self.registry.kind() {
            RegistryKind::StakeRegistry => 8,
            kind if kind.is_ecdsa() => 4,
            _ => 2,
        }
    }

    /// If this software does not support the settings' ledger version or fuel schedule, returns a description of the unsupported value.
    #[must_use]
    pub fn unknown_rules(&self) -> Option<String> {
        if !LEDGER_VERSIONS.contains(&self.ledger_version) {
            Some(format!("ledger version {}", self.ledger_version))
        } else if self.fuel_schedule != FUEL_SCHEDULE {
            Some(format!("fuel schedule {:?}", self.fuel_schedule))
        } else {
            None
        }
    }

    /// Returns the first validation error, or `None` if the settings are valid. The text becomes part of a reply, so it must not change.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        let ascending = self.quorums.numbers.is_sorted_by(|a, b| a < b);
        let thresholds = &self.quorums.thresholds;
        let has_forbidden_threshold =
            thresholds.iter().any(|threshold| *threshold <= 50) && !self.allow_minority_thresholds;
        let plugin_order = self.rotation.order == Order::Plugin;
        let has_snapshots = self.registry.kind() == RegistryKind::StakeRegistry;
        let rules: [(bool, &'static str); 23] = [
            (self.unknown_rules().is_none(), "this software does not support this ledger-version or fuel-schedule"),
            (
                !self.quorums.numbers.is_empty() && self.quorums.numbers.len() <= 16 && ascending,
                "quorums must be 1 to 16 numbers in strictly ascending order",
            ),
            (
                self.registry.kind() == RegistryKind::OperatorRegistry || self.curve == Curve::Bn254,
                "EigenLayer's contracts have keys over bn254 only",
            ),
            (!has_snapshots || self.rules().includes(self.since()), "stake-registry needs ledger-version 8"),
            (!has_snapshots || self.quorums.numbers == [0], "stake-registry has only the quorum 0"),
            (self.rules().includes(self.since()), "ECDSA registries need ledger-version 4"),
            (
                self.registry.kind() != RegistryKind::EcdsaStakeRegistry || self.quorums.numbers == [0],
                "an ECDSA stake registry has only the quorum 0",
            ),
            (thresholds.len() == self.quorums.numbers.len(), "each quorum needs one threshold"),
            (thresholds.iter().all(|threshold| (1..=100).contains(threshold)), "thresholds must be 1 to 100 percent"),
            (
                !has_forbidden_threshold,
                "two answers can reach a threshold of 50 or less; set allow-minority-thresholds if you accept that",
            ),
            (self.window_ms <= 600_000, "window must be at most ten minutes"),
            (!matches!(self.expiry, Expiry::Blocks(0) | Expiry::Ms(0)), "expiry must not be zero"),
            (self.confirmations.is_none_or(|blocks| blocks <= 10_000), "confirmations must be at most 10,000 blocks"),
            (
                self.reference_lag <= 10_000 && self.reassign_grace <= 10_000,
                "reference-lag and reassign-grace must be at most 10,000 blocks",
            ),
            (
                !matches!(self.rotation.policy, Policy::Every(0) | Policy::IntervalMs(0)),
                "rotation-every and rotation-interval must not be zero",
            ),
            ((1..=65_536).contains(&self.retention), "retention must be 1 to 65,536 tasks"),
            ((1..=15).contains(&self.max_voters), "max-voters must be 1 to 15"),
            ((1..=65_536).contains(&self.max_open_tasks), "max-open-tasks must be 1 to 65,536"),
            (
                self.rotation.mode == Mode::Assignment || self.max_open_tasks == 1,
                "max-open-tasks must be 1 with rotation-mode leadership",
            ),
            (
                self.rotation.mode == Mode::Leadership || !plugin_order,
                "rotation-order plugin needs rotation-mode leadership",
            ),
            (
                self.max_request_bytes <= 256 * 1024 && self.max_response_bytes <= 64 * 1024,
                "requests must be at most 256 KiB and responses at most 64 KiB",
            ),
            (
                (1..=256).contains(&self.keys_per_task) && self.publishers.len() <= 64,
                "keys-per-task must be 1 to 256, and publishers at most 64",
            ),
            (
                self.trial.tasks <= MAX_TRIAL_TASKS && (1..=64).contains(&self.trial.disagreements),
                "trial-tasks must be at most 1,024, and trial-disagreements 1 to 64",
            ),
        ];
        rules.iter().find(|(holds, _)| !holds).map(|(_, problem)| *problem)
    }

    /// Returns keccak256 of the canonical encoding. Voters sign it to approve the settings.
    #[must_use]
    pub fn digest(&self) -> B256 {
        alloy_primitives::keccak256(eigenshift_types::frame::canonical(self))
    }
}
