//! Decides which settings changes a node approves.
//!
//! The ledger accepts any settings that a majority of voters signed. The limits in this module hold because honest
//! voters do not sign settings that violate them.

use std::collections::BTreeMap;

pub use crate::peers::bodies::Proposal;
use crate::rpc::requests::OLD_LEDGER;
use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_ledger::publishers::threshold_problem;
use eigenshift_ledger::queue::MAX_DEADLINE_MS;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{Settings, State};
use eigenshift_types::{B256, NodeId, OperatorSet, frame, keccak256};

/// How far a threshold may fall in one change, in percentage points.
const MAX_THRESHOLD_DROP: u8 = 10;
/// For an automatic upgrade, the stake that supports the new ledger version must exceed the threshold by this many percentage points.
const UPGRADE_STAKE_MARGIN: u8 = 10;

/// Why a node does not approve a settings change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// A proposal and its approvals are valid only until the next settings change.
    #[error(
        "the settings have changed in the meantime: check `eigenshift cluster settings` and propose your change again"
    )]
    Outdated,
    /// The digest is mistyped, its proposal was withdrawn, or the settings have changed since.
    #[error("no reachable member proposes {0}: `eigenshift cluster settings` shows the proposals")]
    Unknown(B256),
    /// The proposal equals the current settings.
    #[error("the cluster has these settings already")]
    Unchanged,
    /// These values are not valid for any cluster.
    #[error("{0}")]
    Invalid(&'static str),
    /// Members' keys, open tasks or contracts depend on this setting.
    #[error("{0} cannot change: that requires a new cluster")]
    Fixed(&'static str),
    /// Thresholds can only be lowered gradually, so that operators and the AVS's users have time to notice.
    #[error(
        "the threshold of quorum {quorum} must be at least {least}: it falls by at most 10 points at a time, and never to 50"
    )]
    TooFar { quorum: u8, least: u8 },
    /// With the new quorums and thresholds, the members could not certify any task.
    #[error("the members could not certify any task: {0}; let more operators join first")]
    TooLittleStake(String),
    /// The chain endpoint or the disk failed.
    #[error("{0}; try again")]
    NotNow(String),
}

impl SettingsError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Outdated => "outdated-proposal",
            Self::Unknown(_) => "unknown-proposal",
            Self::Unchanged => "settings-unchanged",
            Self::Invalid(_) => "invalid-settings",
            Self::Fixed(_) => "fixed-setting",
            Self::TooFar { .. } => "threshold-too-low",
            Self::TooLittleStake(_) => "too-little-stake",
            Self::NotNow(_) => "not-now",
        }
    }

    /// HTTP status of the reply.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::Unknown(_) => 404,
            Self::Outdated | Self::Unchanged => 409,
            Self::Invalid(_) | Self::Fixed(_) | Self::TooFar { .. } | Self::TooLittleStake(_) => 422,
            Self::NotNow(_) => 503,
        }
    }
}

/// Why a voter does not approve the next ledger version automatically.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpgradeBlocker {
    #[error("node {0} has not reported that it supports the version")]
    Unsupported(NodeId),
    /// Describes the quorum that lacks stake.
    #[error("too few members support the version: {0}")]
    TooLittleStake(String),
    /// The operators' stakes could not be read.
    #[error(transparent)]
    Chain(#[from] eigenshift_chain::Error),
    /// The approval could not be persisted.
    #[error(transparent)]
    Store(#[from] SettingsError),
}

/// Returns the reason why this deadline is invalid with these settings, if it is.
#[must_use]
pub fn deadline_problem(settings: &Settings, deadline_ms: u64) -> Option<&'static str> {
    match settings.expiry {
        _ if deadline_ms == 0 => None,
        _ if !(1000..=MAX_DEADLINE_MS).contains(&deadline_ms) => Some("deadline must be 1 second to 365 days"),
        Expiry::Blocks(_) => Some("deadline needs expiry, not expiry-blocks: set expiry too"),
        Expiry::Ms(_) => None,
    }
}

impl Proposal {
    /// A proposal that keeps the deadline and the publisher threshold.
    #[must_use]
    pub const fn new(revision: u64, settings: Settings) -> Self {
        Self { revision, settings, deadline_ms: None, publisher_threshold: None }
    }

    /// Identifies the proposal to operators. It covers the revision, so the same settings have a new digest after another change.
    #[must_use]
    pub fn digest(&self) -> B256 {
        keccak256(frame::canonical(self))
    }

    /// Whether these settings, this deadline and this publisher threshold came from the proposal with `digest`.
    #[must_use]
    pub fn was(&self, digest: B256) -> bool {
        [self.deadline_ms, None].into_iter().any(|deadline_ms| {
            [self.publisher_threshold, None]
                .into_iter()
                .any(|publisher_threshold| Self { deadline_ms, publisher_threshold, ..self.clone() }.digest() == digest)
        })
    }

    /// Returns this proposal, with the deadline and the publisher threshold omitted if they equal those of `before`.
    #[must_use]
    pub fn as_change_of(&self, before: &Self) -> Self {
        Self {
            deadline_ms: self.deadline_ms.filter(|_| self.deadline_ms != before.deadline_ms),
            publisher_threshold: self
                .publisher_threshold
                .filter(|_| self.publisher_threshold != before.publisher_threshold),
            ..self.clone()
        }
    }

    /// Checks that this is valid as the cluster's next change. Returns the current settings.
    pub(super) fn check<'a>(&self, state: &'a State) -> Result<&'a Settings, SettingsError> {
        let now = state.settings.as_ref().filter(|_| self.revision == state.settings_revision + 1);
        let now = now.ok_or(SettingsError::Outdated)?;
        let next = &self.settings;
        let deadline_ms = self.deadline_ms.unwrap_or(state.queue.deadline_ms);
        let current_threshold = state.publisher_threshold.unwrap_or(1);
        let threshold = self.publisher_threshold.unwrap_or(current_threshold);
        if now == next && deadline_ms == state.queue.deadline_ms && threshold == current_threshold {
            return Err(SettingsError::Unchanged);
        }
        // These settings cannot change. All other settings appear in the diff that operators see.
        let fixed = [
            ("rotation-mode", now.rotation.mode == next.rotation.mode),
            ("curve", now.curve == next.curve),
            ("registry", now.registry == next.registry),
            ("the fuel schedule", now.fuel_schedule == next.fuel_schedule),
            ("the size of requests", now.max_request_bytes == next.max_request_bytes),
            ("the size of responses", now.max_response_bytes == next.max_response_bytes),
        ];
        if let Some((name, _)) = fixed.into_iter().find(|(_, stays)| !stays) {
            return Err(SettingsError::Fixed(name));
        }
        if now.ledger_version != next.ledger_version && !self.is_upgrade_of(now) {
            return Err(SettingsError::Invalid("the ledger version can only increase by one, with no other change"));
        }
        if !now.rules().is_runnable() && !self.is_upgrade_of(now) {
            return Err(SettingsError::NotNow(OLD_LEDGER.to_owned()));
        }
        if deadline_ms == 0 && state.queue.deadline_ms > 0 {
            return Err(SettingsError::Invalid(
                "a cluster keeps its deadline: for one attempt, set it to `expiry`'s value",
            ));
        }
        if matches!((now.expiry, next.expiry), (Expiry::Ms(_), Expiry::Blocks(_))) {
            return Err(SettingsError::Invalid("expiry-blocks allows no retries: set expiry and deadline instead"));
        }
        if let Some(why) = next.problem().or(deadline_problem(next, deadline_ms)).or(threshold_problem(next, threshold))
        {
            return Err(SettingsError::Invalid(why));
        }
        check_thresholds(now, next)?;
        Ok(now)
    }

    /// Whether this proposal raises the ledger version by one, and changes nothing else.
    pub(super) fn is_upgrade_of(&self, now: &Settings) -> bool {
        self.deadline_ms.is_none()
            && self.publisher_threshold.is_none()
            && self.settings == Settings { ledger_version: now.ledger_version + 1, ..now.clone() }
    }
}

fn check_thresholds(now: &Settings, next: &Settings) -> Result<(), SettingsError> {
    let current = || now.quorums.numbers.iter().zip(&now.quorums.thresholds);
    let strictest = next.quorums.numbers.iter().zip(&next.quorums.thresholds).max_by_key(|(_, threshold)| **threshold);
    for (quorum, threshold) in next.quorums.numbers.iter().zip(&next.quorums.thresholds) {
        // Compare each added quorum, and the quorum with the highest new threshold, with the highest current threshold. Otherwise, adding
        // one quorum and then removing another could lower the threshold arbitrarily.
        let same = current().find(|(number, _)| *number == quorum).filter(|_| strictest != Some((quorum, threshold)));
        let before = same.or_else(|| current().max_by_key(|(_, was)| **was));
        let least = before.map_or(0, |(_, was)| was.saturating_sub(MAX_THRESHOLD_DROP).max(51).min(*was));
        if *threshold < least {
            return Err(SettingsError::TooFar { quorum: *quorum, least });
        }
    }
    Ok(())
}

/// Returns the reason why a voter does not approve the next ledger version automatically. `support_by_member` maps the members that have just replied
/// to whether they support the version. These members count as up, even if the leader has marked them as down.
pub(super) fn auto_upgrade_blocker(
    state: &State,
    set: &OperatorSet,
    support_by_member: &BTreeMap<NodeId, bool>,
) -> Option<UpgradeBlocker> {
    if let Some((node, _)) =
        state.members.iter().find(|(node, member)| !support_by_member.get(node).unwrap_or(&member.down))
    {
        return Some(UpgradeBlocker::Unsupported(*node));
    }
    let mut quorums = state.settings.as_ref()?.quorums.clone();
    quorums
        .thresholds
        .iter_mut()
        .for_each(|threshold| *threshold = threshold.saturating_add(UPGRADE_STAKE_MARGIN).min(100));
    let operators = support_by_member.keys().filter_map(|node| Some(state.members.get(node)?.operator()));
    missing_stake(set, &quorums, operators).map(UpgradeBlocker::TooLittleStake)
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::Command;
    use eigenshift_ledger::settings::Mode;
    use eigenshift_types::{Address, Quorums};

    use super::*;
    use eigenshift_testing::ledger::Sim;

    fn verdict(sim: &Sim, revision: u64, change: impl FnOnce(&mut Settings)) -> &'static str {
        let mut settings = sim.state().settings.clone().unwrap();
        change(&mut settings);
        Proposal::new(revision, settings).check(sim.state()).map_or_else(|error| error.code(), |_| "valid")
    }

    #[test]
    fn a_threshold_falls_by_ten_points_at_most_and_never_to_half_also_through_another_quorum() {
        for (before, quorum, least) in [(90, 0, 80), (90, 1, 80), (55, 0, 51), (51, 0, 51), (40, 0, 40)] {
            let sim = Sim::with(|settings| {
                settings.quorums.thresholds = vec![before];
                settings.allow_minority_thresholds = true;
            });
            let to = |threshold| {
                let quorums = Quorums { numbers: vec![quorum], thresholds: vec![threshold] };
                verdict(&sim, 1, |settings| (settings.quorums, settings.window_ms) = (quorums, 1))
            };
            assert_eq!([least - 1, least, 100].map(to), ["threshold-too-low", "valid", "valid"], "from {before}");
        }
    }

    #[test]
    fn the_strictest_quorum_can_be_removed_only_if_another_is_nearly_as_strict() {
        let settings = Sim::with(|_| {}).state().settings.clone().unwrap();
        let with = |numbers, thresholds| Settings { quorums: Quorums { numbers, thresholds }, ..settings.clone() };
        let is_valid = |next| check_thresholds(&with(vec![0, 1], vec![90, 51]), &next).is_ok();
        let changes = [with(vec![1], vec![51]), with(vec![1], vec![80]), with(vec![0, 1], vec![80, 51])];
        assert_eq!(changes.map(is_valid), [false, true, true]);
    }

    #[test]
    fn a_proposal_is_for_the_next_revision_and_changes_only_what_operators_are_shown() {
        let sim = Sim::with(|_| {});
        let revisions = [0, 1, 2].map(|revision| verdict(&sim, revision, |settings| settings.window_ms = 1));
        assert_eq!(revisions, ["outdated-proposal", "valid", "outdated-proposal"]);
        type Change = fn(&mut Settings);
        let cases: [(Change, &str); 12] = [
            (|_| {}, "settings-unchanged"),
            (|settings| settings.rotation.mode = Mode::Assignment, "fixed-setting"),
            (|settings| settings.curve = eigenshift_bls::Curve::Bls12381, "fixed-setting"),
            (|settings| settings.registry = Address::repeat_byte(0x77).into(), "fixed-setting"),
            (|settings| settings.fuel_schedule.clear(), "fixed-setting"),
            (|settings| settings.max_request_bytes = 0, "fixed-setting"),
            (|settings| settings.max_response_bytes = 0, "fixed-setting"),
            (|settings| settings.retention = 0, "invalid-settings"),
            (|settings| settings.expiry = Expiry::Blocks(50), "invalid-settings"),
            (|settings| settings.ledger_version += 1, "invalid-settings"),
            (|settings| settings.ledger_version += 2, "invalid-settings"),
            (|settings| (settings.ledger_version, settings.window_ms) = (3, 1), "invalid-settings"),
        ];
        for (case, (change, expected)) in cases.into_iter().enumerate() {
            assert_eq!(verdict(&sim, 1, change), expected, "case {case}");
        }
    }

    #[test]
    fn a_deadline_can_be_set_but_not_removed() {
        let mut state = Sim::with(|_| {}).state().clone();
        let settings = Settings { window_ms: 1, ..state.settings.clone().unwrap() };
        for (before, after, is_valid) in [(0, 0, true), (0, 5_000, true), (9_000, 5_000, true), (9_000, 0, false)] {
            state.queue.deadline_ms = before;
            let proposal = Proposal { deadline_ms: Some(after), ..Proposal::new(1, settings.clone()) };
            assert_eq!(proposal.check(&state).is_ok(), is_valid, "{before} to {after}");
        }
    }

    #[test]
    fn an_old_ledger_takes_only_its_next_version() {
        let sim = Sim::with(|settings| settings.ledger_version = 3);
        assert_eq!(verdict(&sim, 1, |settings| settings.ledger_version = 4), "valid");
        assert_eq!(verdict(&sim, 1, |settings| settings.ledger_version = 5), "invalid-settings");
        assert_eq!(verdict(&sim, 1, |settings| settings.window_ms = 1), "not-now");
    }

    #[test]
    fn a_publisher_threshold_needs_enough_publishers_and_hides_in_no_upgrade() {
        for (now, next, threshold, expected) in [
            (7, 7, 2, "valid"),
            (7, 7, 1, "settings-unchanged"),
            (7, 7, 0, "invalid-settings"),
            (7, 7, 3, "invalid-settings"),
            (6, 7, 2, "invalid-settings"),
        ] {
            let sim = Sim::with(|settings| {
                settings.ledger_version = now;
                settings.publishers = [1, 2, 2].map(Address::repeat_byte).to_vec();
            });
            let settings = Settings { ledger_version: next, ..sim.state().settings.clone().unwrap() };
            let proposal = Proposal { publisher_threshold: Some(threshold), ..Proposal::new(1, settings) };
            let found = proposal.check(sim.state()).map_or_else(|error| error.code(), |_| "valid");
            assert_eq!(found, expected, "version {now} to {next}, threshold {threshold}");
        }
    }

    #[test]
    fn an_upgrade_is_automatic_if_all_live_members_support_it_with_a_stake_margin() {
        for (threshold, is_enough) in [(65, true), (66, false)] {
            let mut sim = Sim::with(|settings| settings.quorums.thresholds = vec![threshold]);
            let agrees = |sim: &Sim, count| {
                let knowing = sim.operators.iter().take(count).map(|operator| (operator.node, true)).collect();
                auto_upgrade_blocker(sim.state(), &sim.set, &knowing).is_none()
            };
            assert!(agrees(&sim, 4) && !agrees(&sim, 3));
            sim.log_as(0, &Command::Down { node: sim.operators[3].node });
            assert_eq!(agrees(&sim, 3), is_enough);
            let answers = sim.operators.iter().map(|operator| operator.node).zip([true, true, true, false]).collect();
            assert!(
                auto_upgrade_blocker(sim.state(), &sim.set, &answers).is_some(),
                "it is up, although a malicious leader marked it as down"
            );
        }
    }
}
