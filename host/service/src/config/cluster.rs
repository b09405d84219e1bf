//! The keys under `[avs.cluster]`, and their conversion to settings. The configuration reference is generated from these doc
//! comments.

use std::time::Duration;

use eigenshift_bls::Curve;
use eigenshift_config::{FromText, ValueError, text};
use eigenshift_engine::settings::deadline_problem;
use eigenshift_ledger::publishers::threshold_problem;
use eigenshift_ledger::settings::{Expiry, LEDGER_VERSIONS, Mode, Order, Policy};
use eigenshift_ledger::{Rules, Settings};
use eigenshift_node::Deadline;
use eigenshift_types::{Address, Registry};
use serde::Deserialize;

use super::Span;
use crate::block_time::BlockTime;

/// `[avs.cluster]`: the settings of a new cluster. The bootstrap node reads this section during `eigenshift run --bootstrap`; the
/// other members receive the settings from it. `eigenshift cluster set` changes them later.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ClusterConfig {
    /// Numbers of the quorums whose operators must sign, 1 to 16 of them, ascending.
    /// Default: `[0]`.
    /// Example: `quorums = [0, 1]`
    quorums: Option<Vec<u8>>,
    /// Share of the stake that must sign a result, in percent, one value for each quorum. On a new member, it is the lowest
    /// threshold that the node pins at its first join, up to 67, if the contract has no `thresholdPercentage()`.
    /// Default: `[67]`.
    /// Example: `thresholds = [67, 75]`
    thresholds: Option<Vec<u8>>,
    /// Allows thresholds of 50 or less. Two conflicting results can then both reach the threshold, and the first one counts.
    /// Default: `false`.
    /// Example: `allow-minority-thresholds = true`
    allow_minority_thresholds: Option<bool>,
    /// How long the aggregator waits for more signatures after the thresholds are reached, at most `10m`. Each missing
    /// BLS signer costs gas on chain. `"auto"` waits up to 250 ms, only for results that go on chain with BLS signatures, and only
    /// for members that are up. A duration applies to every task and operator.
    /// Default: `"auto"`; `0ms` with `window-non-signers`.
    /// Example: `window = "500ms"`
    window: Option<WindowKey>,
    /// The aggregator stops waiting before the end of `window` once the number of missing signers drops to this value.
    /// It needs a duration in `window`.
    /// Default: `0`.
    /// Example: `window-non-signers = 1`
    window_non_signers: Option<u32>,
    /// Timeout for one attempt at a task. A task triggered by a contract event is then retried until its `deadline`.
    /// Default: `60s`.
    /// Example: `expiry = "5m"`
    expiry: Option<Span>,
    /// How long a task may stay open, in blocks after its reference block. Only clusters that have this setting keep it: it allows no
    /// retries, so a new one refuses it.
    /// Default: none.
    /// Example: `expiry-blocks = 50`
    expiry_blocks: Option<u64>,
    /// How long the cluster retries a question (a contract event that creates a task), counted from the event's block, at most `365d`.
    /// Keep it short if a late answer is harmful. `"expiry"` stands for no deadline, which only stored settings can have.
    /// Default: `1d`. A new cluster that sets `expiry` must set this key too.
    /// Example: `deadline = "10m"`
    deadline: Option<DeadlineKey>,
    /// How many blocks must follow the block of an event or a transaction before it counts as confirmed, at most 10000. If set to
    /// `"finalized"`, the node waits for the chain's finality, about 13 minutes on Ethereum. If a later reorg drops an event or the
    /// transaction that answered it, the event is processed again.
    /// Default: `"finalized"` if the plugin answers events of a contract that does not check the block's hash, or that has mirrors. For
    /// any other `AvsBase`, 4 seconds of blocks and at least 2. Without events, and on a development chain, `0`.
    /// Example: `confirmations = 3`
    confirmations: Option<Confirmations>,
    /// Distance of a task's reference block from the newest block, in blocks, at most 10000. All operators read the
    /// chain at the reference block.
    /// Default: `1`.
    /// Example: `reference-lag = 2`
    reference_lag: Option<u64>,
    /// How many blocks a new aggregator waits for its predecessor's transaction before it sends its own, at most 10000.
    /// Default: `5`; on a faster chain, the blocks of ten seconds, such as `50` on Base.
    /// Example: `reassign-grace = 10`
    reassign_grace: Option<u64>,
    /// When the rotating role (see `rotation-mode`) passes to the next operator: `after-task`, `every` (after `rotation-every` tasks),
    /// `interval` (after `rotation-interval`), or `sticky` (only when the current operator fails). With `after-task`, off-chain tasks that
    /// are created together share one turn.
    /// Default: `after-task`.
    /// Example: `rotation = "sticky"`
    rotation: Option<PolicyName>,
    /// Number of tasks between two rotations. Required with `rotation = "every"`, and not allowed otherwise.
    /// Default: none.
    /// Example: `rotation-every = 10`
    rotation_every: Option<u32>,
    /// Time between two rotations. Required with `rotation = "interval"`, and not allowed otherwise.
    /// Default: none.
    /// Example: `rotation-interval = "1h"`
    rotation_interval: Option<Span>,
    /// Which role rotates. If set to `assignment`, the next operator aggregates the next task, and many tasks may be open. If set to
    /// `leadership`, the next operator becomes the Raft leader, and only one task is open at a time.
    /// Default: `assignment`, or `leadership` with `rotation-order = "plugin"`.
    /// Example: `rotation-mode = "leadership"`
    rotation_mode: Option<Mode>,
    /// How the next operator in the rotation is chosen: `round-robin`, `block-hash` (at random), `stake` (at random, weighted by stake), or
    /// `plugin` (the plugin decides; only with `rotation-mode = "leadership"`).
    /// Default: `round-robin`.
    /// Example: `rotation-order = "stake"`
    rotation_order: Option<Order>,
    /// How many ended tasks the members keep in their state, 1 to 65536. They keep more while answers are not final.
    /// Default: `1024`.
    /// Example: `retention = 10000`
    retention: Option<u32>,
    /// Maximum number of Raft voters, 1 to 15. Further members are learners: they respond to tasks, but do not vote.
    /// Default: `7`.
    /// Example: `max-voters = 5`
    max_voters: Option<u32>,
    /// Maximum number of open tasks, 1 to 65536. It must be 1 with `rotation-mode = "leadership"`.
    /// Default: `256`, or `1` with `rotation-mode = "leadership"`.
    /// Example: `max-open-tasks = 64`
    max_open_tasks: Option<u32>,
    /// Maximum number of response keys per task, 1 to 256. A plugin returns one response for each response key, for example for each price
    /// source.
    /// Default: `16`.
    /// Example: `keys-per-task = 1`
    keys_per_task: Option<u32>,
    /// Accounts that may publish new versions of the plugin, at most 64.
    /// Default: empty; the plugin cannot be replaced while the cluster runs.
    /// Example: `publishers = ["0x1111111111111111111111111111111111111111"]`
    #[serde(default, with = "text")]
    pub(super) publishers: Option<Vec<Address>>,
    /// How many of `publishers` must sign a new version.
    /// Default: `1`.
    /// Example: `publisher-threshold = 1`
    publisher_threshold: Option<u32>,
    /// Length of a new plugin version's trial period, in tasks, at most 1024. If operators with a third of the stake give differing
    /// responses during the trial, the cluster rolls back a version that has `rollback = true`. `0` disables the trial.
    /// Default: `128`.
    /// Example: `trial-tasks = 500`
    trial_tasks: Option<u32>,
    /// Number of trial tasks in which an operator's response must differ before its stake counts against the new version, 1 to 64.
    /// Default: `3`.
    /// Example: `trial-disagreements = 10`
    trial_disagreements: Option<u32>,
    /// The first block whose events create tasks.
    /// Default: the block of the oldest open question, if the contract numbers them; otherwise the newest block.
    /// Example: `start-block = 21000000`
    pub start_block: Option<u64>,
    /// Version of the replicated state machine's rules. A new cluster needs at least 7. Members ignore this key.
    /// Default: `8`, the newest.
    /// Example: `ledger-version = 8`
    ledger_version: Option<LedgerVersion>,
}

/// One of [`LEDGER_VERSIONS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "u32")]
struct LedgerVersion(u32);

#[derive(Debug, thiserror::Error)]
#[error(
    "this release supports ledger versions {} to {}: write one of them, or delete this line",
    LEDGER_VERSIONS.start(),
    LEDGER_VERSIONS.end()
)]
struct UnsupportedLedgerVersion;

impl TryFrom<u32> for LedgerVersion {
    type Error = UnsupportedLedgerVersion;

    fn try_from(version: u32) -> Result<Self, Self::Error> {
        if LEDGER_VERSIONS.contains(&version) { Ok(Self(version)) } else { Err(UnsupportedLedgerVersion) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum PolicyName {
    AfterTask,
    Every,
    Interval,
    Sticky,
}

/// A number of blocks, or `None` for `"finalized"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
struct Confirmations(Option<u64>);

#[derive(Debug, thiserror::Error)]
#[error("confirmations is a number of blocks, or \"finalized\"")]
struct InvalidConfirmations;

impl TryFrom<toml::Value> for Confirmations {
    type Error = InvalidConfirmations;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let blocks = value.as_integer().and_then(|blocks| u64::try_from(blocks).ok());
        match (blocks, value.as_str()) {
            (Some(blocks), _) => Ok(Self(Some(blocks))),
            (None, Some("finalized")) => Ok(Self(None)),
            _ => Err(InvalidConfirmations),
        }
    }
}

/// A duration, or `"expiry"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
struct DeadlineKey(Deadline);

impl TryFrom<String> for DeadlineKey {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text == "expiry" {
            return Ok(Self(Deadline::Expiry));
        }
        Duration::from_text(&text).map(|time| Self(Deadline::After(time)))
    }
}

/// A duration, or `None` for `"auto"`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "toml::Value")]
struct WindowKey(Option<Span>);

#[derive(Debug, thiserror::Error)]
#[error("{0}; or \"auto\"")]
struct InvalidWindow(ValueError);

impl TryFrom<toml::Value> for WindowKey {
    type Error = InvalidWindow;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        if text == "auto" {
            return Ok(Self(None));
        }
        Duration::from_text(&text).map(|time| Self(Some(Span(time)))).map_err(InvalidWindow)
    }
}

fn to_millis(span: Span) -> u64 {
    u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX)
}

/// Replaces a default with a value from the file.
fn set<T>(setting: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *setting = value;
    }
}

/// Detects settings under which valid tasks would expire. The ledger (the replicated state machine) does not reject them.
pub fn contradiction(settings: &Settings) -> Option<&'static str> {
    match settings.expiry {
        Expiry::Blocks(blocks) if blocks <= settings.reference_lag => {
            Some("tasks would expire before they begin: make expiry-blocks larger than reference-lag")
        }
        Expiry::Ms(ms) if ms <= settings.window_ms => {
            Some("tasks would expire while the aggregator waits for signers: make window shorter than expiry")
        }
        _ => None,
    }
}

/// Why the keys of `[avs.cluster]` do not give valid settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    #[error("give expiry or expiry-blocks, not both")]
    TwoExpiries,
    #[error(
        "rotation = \"every\" needs rotation-every, and rotation = \"interval\" needs rotation-interval; other rotations take neither key"
    )]
    RotationKeys,
    /// The settings, the deadline or the publisher threshold fail the ledger's validation. Holds the reason.
    #[error("{0}")]
    Rule(&'static str),
}

impl ClusterConfig {
    /// The lowest of `thresholds`, if that key is set.
    #[must_use]
    pub fn lowest_threshold(&self) -> Option<u8> {
        self.thresholds.iter().flatten().copied().min()
    }

    /// Refuses what only an existing cluster may have.
    pub fn check_new(&self) -> Result<(), ClusterError> {
        let is_old = self.ledger_version.is_some_and(|LedgerVersion(version)| !Rules::of(version).is_runnable());
        let problems = [
            (is_old, "a new cluster needs ledger version 7 or later: delete ledger-version"),
            (self.expiry_blocks.is_some(), "expiry-blocks allows no retries: set expiry and deadline instead"),
            (
                self.deadline() == Deadline::Expiry,
                "a new cluster needs a deadline beside expiry: set deadline = \"1d\", or less if a late answer is harmful",
            ),
        ];
        problems.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, why)| Err(ClusterError::Rule(why)))
    }

    pub fn deadline(&self) -> Deadline {
        let has_expiry = self.expiry.is_some() || self.expiry_blocks.is_some();
        self.deadline
            .map_or(if has_expiry { Deadline::Expiry } else { Deadline::Default }, |DeadlineKey(deadline)| deadline)
    }

    /// The deadline of a cluster that this node creates. A successor cannot refuse the section as [`Self::check_new`]
    /// does, because the operator needs it in an emergency, so `expiry` alone keeps the default.
    pub fn new_deadline(&self) -> Deadline {
        self.deadline.map_or(Deadline::Default, |DeadlineKey(deadline)| deadline)
    }

    pub fn publisher_threshold(&self) -> u32 {
        self.publisher_threshold.unwrap_or(1)
    }

    /// Chooses the counts of blocks that the section omits. A slow chain, or one without a block time, keeps the ledger's defaults.
    #[must_use]
    pub fn for_chain(mut self, block_time: Option<BlockTime>) -> Self {
        let default = Settings::new(Address::ZERO).reassign_grace;
        self.reassign_grace = self.reassign_grace.or(block_time.map(|time| time.reassign_grace().max(default)));
        self
    }

    /// Whether the section sets `confirmations`. Otherwise the bootstrap node chooses them for its plugin.
    #[must_use]
    pub const fn has_confirmations(&self) -> bool {
        self.confirmations.is_some()
    }

    /// Sets `confirmations` if the section omits them. `None` stands for `"finalized"`.
    #[must_use]
    pub fn or_confirmations(mut self, blocks: Option<u64>) -> Self {
        self.confirmations.get_or_insert(Confirmations(blocks));
        self
    }

    /// Returns the settings for a new cluster.
    pub fn settings(self, registry: Registry, curve: Curve) -> Result<Settings, ClusterError> {
        let deadline = self.deadline();
        let publisher_threshold = self.publisher_threshold();
        let mut settings = Settings { curve, ..Settings::recommended(registry) };
        set(&mut settings.ledger_version, self.ledger_version.map(|LedgerVersion(version)| version));
        set(&mut settings.quorums.numbers, self.quorums);
        set(&mut settings.quorums.thresholds, self.thresholds);
        set(&mut settings.allow_minority_thresholds, self.allow_minority_thresholds);
        set(&mut settings.window_non_signers, self.window_non_signers);
        match (self.window, settings.window_non_signers) {
            (Some(WindowKey(Some(span))), _) => settings.window_ms = to_millis(span),
            (Some(WindowKey(None)), 1..) => {
                return Err(ClusterError::Rule("window-non-signers needs a duration in window"));
            }
            (_, 0) if !registry.kind().is_ecdsa() => settings = settings.with_auto_window(),
            _ => {}
        }
        if self.expiry.is_some() && self.expiry_blocks.is_some() {
            return Err(ClusterError::TwoExpiries);
        }
        set(&mut settings.expiry, self.expiry.map(|span| Expiry::Ms(to_millis(span))));
        set(&mut settings.expiry, self.expiry_blocks.map(Expiry::Blocks));
        set(&mut settings.confirmations, self.confirmations.map(|Confirmations(blocks)| blocks));
        set(&mut settings.reference_lag, self.reference_lag);
        set(&mut settings.reassign_grace, self.reassign_grace);
        settings.rotation.policy = match (self.rotation, self.rotation_every, self.rotation_interval) {
            (None, None, None) => settings.rotation.policy,
            (Some(PolicyName::AfterTask), None, None) => Policy::AfterTask,
            (Some(PolicyName::Sticky), None, None) => Policy::Sticky,
            (Some(PolicyName::Every), Some(tasks), None) => Policy::Every(tasks),
            (Some(PolicyName::Interval), None, Some(span)) => Policy::IntervalMs(to_millis(span)),
            _ => return Err(ClusterError::RotationKeys),
        };
        if self.rotation_order == Some(Order::Plugin) {
            settings.rotation.mode = Mode::Leadership;
        }
        set(&mut settings.rotation.mode, self.rotation_mode);
        set(&mut settings.rotation.order, self.rotation_order);
        set(&mut settings.retention, self.retention);
        set(&mut settings.max_voters, self.max_voters);
        if settings.rotation.mode == Mode::Leadership {
            settings.max_open_tasks = 1;
        }
        set(&mut settings.max_open_tasks, self.max_open_tasks);
        set(&mut settings.keys_per_task, self.keys_per_task);
        set(&mut settings.publishers, self.publishers);
        set(&mut settings.trial.tasks, self.trial_tasks);
        set(&mut settings.trial.disagreements, self.trial_disagreements);
        let problem = settings.problem().or(deadline_problem(&settings, deadline.millis(&settings)));
        match problem.or(threshold_problem(&settings, publisher_threshold)) {
            Some(problem) => Err(ClusterError::Rule(problem)),
            None => Ok(settings),
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::StakeRegistry;

    use super::*;

    #[test]
    fn an_empty_section_gives_the_recommended_settings_with_the_auto_window() {
        let registry = Registry::from(Address::repeat_byte(1));
        let expected = Settings::recommended(registry).with_auto_window();
        assert_eq!(ClusterConfig::default().settings(registry, Curve::default()), Ok(expected));
    }

    #[test]
    fn only_a_new_bls_cluster_without_a_window_of_its_own_waits_automatically() {
        let bls = Registry::from(Address::repeat_byte(1));
        let ecdsa = Registry::EcdsaStakeRegistry(StakeRegistry { address: Address::repeat_byte(1), block: 0 });
        let window = |text: &str, registry| {
            let config: ClusterConfig = eigenshift_config::toml::from_str(text).unwrap();
            config.settings(registry, Curve::Bn254).map(|settings| (settings.has_auto_window(), settings.window_ms))
        };
        for (text, registry, expected) in [
            ("", bls, (true, 250)),
            ("window = \"auto\"\nwindow-non-signers = 0", bls, (true, 250)),
            ("window = \"250ms\"", bls, (false, 250)),
            ("window = \"0ms\"", bls, (false, 0)),
            ("window-non-signers = 1", bls, (false, 0)),
            ("", ecdsa, (false, 0)),
        ] {
            assert_eq!(window(text, registry), Ok(expected), "{text}");
        }
        assert!(window("window = \"auto\"\nwindow-non-signers = 1", bls).is_err());
    }

    #[test]
    fn a_fast_chain_raises_the_default_grace_but_not_a_configured_one() {
        for (text, block_ms, grace) in
            [("", 0, 5), ("", 12_000, 5), ("", 2_000, 5), ("", 200, 50), ("reassign-grace = 5", 200, 5)]
        {
            let config: ClusterConfig = eigenshift_config::toml::from_str(text).unwrap();
            let config = config.for_chain(BlockTime::from_ms(block_ms));
            let settings = config.settings(Address::repeat_byte(1).into(), Curve::Bn254).unwrap();
            assert_eq!(settings.reassign_grace, grace, "{text} at {block_ms} ms");
        }
    }

    #[test]
    fn a_new_cluster_assigns_its_tasks_unless_another_mode_is_set_or_required() {
        for (text, mode, open) in [
            ("", Mode::Assignment, 256),
            ("max-open-tasks = 5", Mode::Assignment, 5),
            ("rotation = \"sticky\"", Mode::Assignment, 256),
            ("rotation-mode = \"leadership\"", Mode::Leadership, 1),
            ("rotation-order = \"plugin\"", Mode::Leadership, 1),
        ] {
            let config: ClusterConfig = eigenshift_config::toml::from_str(text).unwrap();
            let settings = config.settings(Address::repeat_byte(1).into(), Curve::Bn254).unwrap();
            assert_eq!((settings.rotation.mode, settings.max_open_tasks), (mode, open), "{text}");
        }
    }

    #[test]
    fn expiry_alone_leaves_a_successor_its_retries() {
        let deadline = |text: &str| eigenshift_config::toml::from_str::<ClusterConfig>(text).unwrap().new_deadline();
        assert_eq!(deadline("expiry = '5m'"), Deadline::Default);
        assert_eq!(deadline("expiry = '5m'\ndeadline = 'expiry'"), Deadline::Expiry);
    }

    #[test]
    fn a_new_cluster_has_a_deadline_and_a_runnable_ledger() {
        for (text, fix) in [
            ("", None),
            ("ledger-version = 7\nexpiry = '5m'\ndeadline = '5m'", None),
            ("ledger-version = 6", Some("delete ledger-version")),
            ("expiry = '5m'", Some("set deadline")),
            ("deadline = 'expiry'", Some("set deadline")),
            ("expiry-blocks = 50", Some("set expiry and deadline")),
        ] {
            let config: ClusterConfig = eigenshift_config::toml::from_str(text).unwrap();
            let error = config.check_new().err().map(|error| error.to_string());
            assert_eq!(error.map(|error| fix.is_some_and(|fix| error.contains(fix))), fix.map(|_| true), "{text}");
            assert!(config.settings(Address::repeat_byte(1).into(), Curve::Bn254).is_ok(), "a member keeps {text}");
        }
    }
}
