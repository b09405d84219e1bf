//! The setup of a cluster that answers a contract's questions, with or without a malicious member.

use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::{Expiry, Mode, Order as Rotate, Policy, RotationSettings};
use eigenshift_node::{AvsSetup, Logic};
use eigenshift_types::{Address, Registry};

use super::{Cluster, LARGE_CAPACITY, Operator, SHORT_EXPIRY, settings};
use crate::notes::Shape;
use crate::questions::Style;
use crate::releases::Manifest;
use crate::slow_service::CallLimits;

/// What a malicious leader falsifies in the tasks that it creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// Any fields, drawn from the seed.
    Random,
    /// Each task gets the index of an answered task, if there is one.
    Index,
    /// Each task gets the largest batch size.
    BatchSize,
    /// Each event of the source chain gets a later position.
    Position,
}

/// An AVS that a mode brings itself.
pub trait CustomAvs: std::fmt::Debug + Sync {
    fn logic(&self, cluster: &Cluster, operator: &Operator, env: &Env) -> Logic;
    fn adjust(&self, settings: &mut Settings);
    fn configure(&self, setup: &mut AvsSetup, cluster: &Cluster, operator: &Operator);

    /// If set, the contract is that of `notes`, with this response window.
    fn response_window(&self) -> Option<Duration> {
        None
    }

    /// By how many blocks the cluster's start block follows its bootstrap.
    fn start_delay(&self) -> u64 {
        0
    }

    /// In blocks. `None` selects the usual depth.
    fn finality_depth(&self) -> Option<u64> {
        None
    }
}

impl PartialEq for dyn CustomAvs {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::addr_eq(self, other)
    }
}

impl Eq for dyn CustomAvs {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attack {
    pub style: Style,
    /// If `None`, it is drawn from the seed.
    pub rotation: Option<(Mode, Policy)>,
    /// Whether a script chooses the commands.
    pub is_scripted: bool,
    /// Whether the leader stays honest for the whole run, with one malicious follower. In that case, no question's task expires.
    pub has_honest_leader: bool,
    /// Whether there are no malicious members, only outages.
    pub is_honest: bool,
    pub observes: bool,
    /// Whether the logic looks up answers only by task index.
    pub keys_by_task: bool,
    /// Whether the logic reads the contract at the task's reference block.
    pub reads_state: bool,
    pub forgery: Forgery,
    /// How many ended tasks the ledger keeps. It also limits how many questions may wait.
    pub retention: u32,
    /// The deadline of questions. `None` selects the default.
    pub deadline: Option<Duration>,
    /// If set, the AVS's logic is that of `releases`.
    pub manifest: Option<Manifest>,
    /// If set, that logic calls the slow service.
    pub call_limits: Option<CallLimits>,
    /// If set, the AVS is that of `notes`.
    pub state: Option<Shape>,
    pub custom: Option<&'static dyn CustomAvs>,
    /// The limit of open tasks, if tasks are assigned.
    pub capacity: u32,
    /// Otherwise the number of confirmations is drawn from the seed.
    pub waits_for_finality: bool,
    /// Whether the registry has operator tables. Only for ECDSA.
    pub has_tables: bool,
    pub max_voters: u32,
    /// Whether `[batch]` has no `wait`, and `window` is `"auto"`.
    pub has_default_waits: bool,
}

impl Attack {
    /// With more than four operators, some are learners.
    pub fn draw(dice: &Dice, operators: u64) -> Self {
        let style = Style::ALL.get(dice.below(4) as usize).copied().unwrap_or(Style::Ignores);
        Self { is_honest: false, max_voters: if operators > 7 { 7 } else { 4 }, ..Self::honest(style) }
    }

    pub const fn honest(style: Style) -> Self {
        Self {
            style,
            rotation: None,
            is_scripted: false,
            has_honest_leader: false,
            is_honest: true,
            observes: false,
            keys_by_task: false,
            reads_state: false,
            forgery: Forgery::Random,
            retention: 1024,
            deadline: None,
            manifest: None,
            call_limits: None,
            state: None,
            custom: None,
            capacity: 8,
            waits_for_finality: false,
            has_tables: false,
            max_voters: 7,
            has_default_waits: false,
        }
    }

    /// The cluster of a scenario: its operators are honest, and its tasks are assigned.
    pub const fn scripted(policy: Policy) -> Self {
        Self { rotation: Some((Mode::Assignment, policy)), is_scripted: true, ..Self::honest(Style::Ignores) }
    }

    /// An honest cluster with the logic of `releases`, and the capacity for this many questions.
    pub fn with_releases(manifest: Manifest, questions: u32) -> Self {
        let style = if manifest.is_cluster_numbered { Style::ClusterNumbered } else { Style::Ignores };
        let capacity = questions.saturating_mul(4).clamp(16, 256);
        Self { manifest: Some(manifest), capacity, ..Self::honest(style) }
    }

    pub(super) const fn is_large(self) -> bool {
        self.capacity >= LARGE_CAPACITY
    }

    pub(super) fn settings(self, registry: Registry, publisher: Address, dice: &Dice) -> Settings {
        let drawn = settings(registry, publisher, dice);
        let policy = if dice.once_in(4) { Policy::IntervalMs(20_000) } else { drawn.rotation.policy };
        let (mode, policy) = self.rotation.unwrap_or((drawn.rotation.mode, policy));
        let order =
            [Rotate::BlockHash, Rotate::Stake].get(dice.below(6) as usize).copied().filter(|_| !self.is_scripted);
        let mut settings = Settings {
            rotation: RotationSettings { policy, mode, order: order.unwrap_or(Rotate::RoundRobin) },
            max_open_tasks: if mode == Mode::Assignment { self.capacity } else { 1 },
            max_voters: self.max_voters,
            retention: self.retention,
            expiry: match self.manifest.is_some() || self.state.is_some() {
                true => Expiry::Ms(SHORT_EXPIRY.as_secs() * 1000),
                false if dice.once_in(4) && !self.is_honest => Expiry::Blocks(60),
                false => Expiry::Ms(60_000),
            },
            confirmations: drawn.confirmations.filter(|_| !self.waits_for_finality),
            ..drawn
        };
        if self.has_default_waits {
            settings = settings.with_auto_window();
        }
        if let Some(avs) = self.custom {
            avs.adjust(&mut settings);
        }
        settings
    }
}
