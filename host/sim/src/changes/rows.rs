//! A row is what a seed selects: features, two changes, the phase in which they hit a question, and a fault.

use eigenshift_bls::Scheme;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::{Mode, Policy};

use super::crowds::Crowd;
use crate::batches;
use crate::cluster::Attack;
use crate::releases::{Bug, DAY, Manifest};
use crate::slow_service::CallLimits;

/// With this retention, the ledger's quotas are at their minimum.
pub const MIN_RETENTION: u32 = 16;
/// More than [`MIN_RETENTION`].
const FLOOD_QUESTIONS: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A release has a bug, and the team ships the fix.
    Fix(Bug),
    /// A release traps, and the cluster rolls it back.
    Rollback(Bug),
    /// The fix for the first bug has the second one.
    BrokenFix(Bug, Bug),
    /// Ten correct releases in a row.
    RapidSwaps,
    /// A release gives the other valid answer.
    OtherAnswer,
    /// A release subscribes to a second contract, which has open questions.
    Subscription,
    /// Half of the operators replace their signing keys, and retire the old ones.
    Keys,
    Stake,
    /// An operator leaves, and joins again.
    Rejoin,
    LostDisk,
    /// The operators raise the threshold.
    Settings,
    /// For a while, endpoints fail. If the operators agree before they sign, the service also gives them different values.
    Unsteady,
    /// For a while, half of the operators get another value.
    Split,
    Nothing,
}

/// How far the affected questions get before the change, unless a bug stops them earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// They are asked during the change.
    Unread,
    /// The web service is down, and the cursor has passed them.
    Passed,
    /// This many operators have signed.
    PartlySigned(u64),
    Certified,
    /// Their transactions are sent, and not mined.
    Submitted,
    /// Only the bug holds them, for longer than one attempt.
    Unhindered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Adversary,
    /// Many questions under the smallest quotas.
    Flood,
    Reorg,
    /// The operators are partitioned until their endpoints have pruned the questions' states.
    Outage,
}

#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub scheme: Scheme,
    pub manifest: Manifest,
    /// Whether correct releases allow a rollback. Otherwise, each bars the earlier ones.
    pub allows_rollback: bool,
    /// If set, the logic makes long calls.
    pub call_limits: Option<CallLimits>,
    pub rotation: (Mode, Policy),
    pub changes: [Change; 2],
    pub phase: Phase,
    /// It accompanies the second change.
    pub fault: Option<Fault>,
    /// The number of affected events for each change.
    pub questions: u32,
    /// The number of further events for each change, which must be answered while the affected ones fail.
    pub bystanders: u32,
    /// If set, it takes the place of the changes.
    pub crowd: Option<Crowd>,
    pub retention: u32,
    /// A scenario must reach its phase.
    pub is_scripted: bool,
}

const CHANGES: [Change; 28] = [
    Change::Fix(Bug::WrongFilter),
    Change::Fix(Bug::NoFilter),
    Change::Fix(Bug::TriggerIgnores),
    Change::Fix(Bug::TriggerRefuses),
    Change::Fix(Bug::TriggerTraps),
    Change::Fix(Bug::WorkTraps),
    Change::Fix(Bug::WorkRefuses),
    Change::Fix(Bug::CombineTraps),
    Change::Fix(Bug::ClaimsAnswered),
    Change::Fix(Bug::SubmitFails),
    Change::Fix(Bug::SubmitTraps),
    Change::Fix(Bug::SubmitReverts),
    Change::Fix(Bug::WrongDigest),
    Change::Fix(Bug::WrongResponse),
    Change::Rollback(Bug::TriggerTraps),
    Change::Rollback(Bug::WorkTraps),
    Change::BrokenFix(Bug::WrongFilter, Bug::WorkTraps),
    Change::BrokenFix(Bug::WorkTraps, Bug::SubmitFails),
    Change::BrokenFix(Bug::SubmitReverts, Bug::TriggerIgnores),
    Change::BrokenFix(Bug::SubmitFails, Bug::WrongDigest),
    Change::RapidSwaps,
    Change::OtherAnswer,
    Change::Subscription,
    Change::Keys,
    Change::Stake,
    Change::Rejoin,
    Change::LostDisk,
    Change::Settings,
];

const PHASES: [Phase; 7] = [
    Phase::Unread,
    Phase::Passed,
    Phase::PartlySigned(1),
    Phase::PartlySigned(2),
    Phase::Certified,
    Phase::Submitted,
    Phase::Unhindered,
];

const FAULTS: [Fault; 4] = [Fault::Adversary, Fault::Flood, Fault::Reorg, Fault::Outage];

/// Each run of this many consecutive seeds, counted from 0, covers change × phase × numbering.
const COMBINATIONS: u64 = (CHANGES.len() * PHASES.len() * 2) as u64;
/// Coprime to [`COMBINATIONS`], so that neighbouring seeds differ in every dimension.
const STRIDE: u64 = 229;

impl Change {
    pub fn bugs(self) -> Vec<Bug> {
        match self {
            Self::Fix(bug) | Self::Rollback(bug) => vec![bug],
            Self::BrokenFix(first, second) => vec![first, second],
            _ => Vec::new(),
        }
    }
}

impl Row {
    /// `scheme` overrides the seed's choice, except in a row that rotates keys.
    pub fn draw(seed: u64, scheme: Option<Scheme>) -> Self {
        let dice = Dice::new(seed ^ 0xc4a9);
        let combination = (seed % COMBINATIONS * STRIDE % COMBINATIONS) as usize;
        let change_at = |at: usize| CHANGES.get(at % CHANGES.len()).copied().unwrap_or(Change::Nothing);
        let change = change_at(combination);
        let phase = PHASES.get(combination / CHANGES.len() % PHASES.len()).copied().unwrap_or(Phase::Unread);
        let is_cluster_numbered = combination >= CHANGES.len() * PHASES.len() || change == Change::Subscription;
        loop {
            let other = change_at(dice.below(CHANGES.len() as u64) as usize);
            let changes = if dice.once_in(2) { [change, other] } else { [other, change] };
            let fault = FAULTS.get(dice.below(5) as usize).copied();
            let is_flood = fault == Some(Fault::Flood);
            let drawn_scheme = if dice.once_in(8) { Scheme::default() } else { Scheme::Ecdsa };
            // Any member may request a task that the logic accepts, and this contract's digest does not cover the
            // request. A reorg may remove the reference block that the leader has chosen.
            let may_have_triggers = !matches!(fault, Some(Fault::Adversary | Fault::Reorg));
            let manifest = Manifest {
                is_cluster_numbered,
                has_slots: may_have_triggers && dice.once_in(2),
                has_requests: may_have_triggers && dice.once_in(2),
                observes: dice.once_in(3),
                agrees: false,
                is_off_chain: dice.once_in(4),
                batch: dice.once_in(3).then(|| batches::draw(seed)),
            };
            let mode = if dice.once_in(3) { Mode::Leadership } else { Mode::Assignment };
            let row = Self {
                // Only the simulator's ECDSA registry replaces keys.
                scheme: if changes.contains(&Change::Keys) { Scheme::Ecdsa } else { scheme.unwrap_or(drawn_scheme) },
                manifest: Manifest { agrees: manifest.observes && seed.is_multiple_of(3), ..manifest },
                allows_rollback: false,
                call_limits: None,
                rotation: (mode, if dice.once_in(2) { Policy::Sticky } else { Policy::AfterTask }),
                changes,
                phase,
                fault,
                questions: if is_flood { FLOOD_QUESTIONS } else { 1 + u32::from(mode == Mode::Assignment) },
                bystanders: 0,
                crowd: None,
                retention: if is_flood { MIN_RETENTION } else { 1024 },
                is_scripted: false,
            };
            if row.is_covered() {
                return row;
            }
        }
    }

    /// Whether the row is possible, and all of its questions must be answered.
    fn is_covered(&self) -> bool {
        use Bug::{ClaimsAnswered, SubmitFails, SubmitReverts, SubmitTraps, WrongDigest, WrongResponse};
        let Manifest { is_cluster_numbered, observes, is_off_chain, batch, .. } = self.manifest;
        let has = |change: Change| self.changes.contains(&change);
        let has_bug = |bug: Bug| self.changes.iter().any(|change| change.bugs().contains(&bug));
        let is_attacked = self.fault == Some(Fault::Adversary);
        let is_flood = self.fault == Some(Fault::Flood);
        let needs_contract = batch.is_some()
            || matches!(self.phase, Phase::Certified | Phase::Submitted)
            || [ClaimsAnswered, SubmitFails, SubmitReverts, SubmitTraps, WrongDigest, WrongResponse]
                .into_iter()
                .any(has_bug);
        let [first, second] = self.changes;
        let exclusions = [
            first == second,
            has_bug(Bug::CombineTraps) && !observes,
            // An off-chain result is final, and can be fetched only while its task is retained.
            is_off_chain && (needs_contract || is_attacked || is_flood),
            self.rotation.0 == Mode::Leadership && (batch.is_some() || is_flood),
            // Both contracts count from 0, and each accepts the other's certificates.
            has(Change::Subscription) && (!is_cluster_numbered || is_attacked),
            // An operator without its guard counts as malicious, and four operators tolerate only one.
            is_attacked && (has(Change::LostDisk) || has(Change::Rejoin)),
        ];
        !exclusions.contains(&true)
    }

    pub fn cluster(&self) -> Attack {
        Attack {
            rotation: Some(self.rotation),
            is_scripted: self.is_scripted,
            is_honest: self.fault != Some(Fault::Adversary),
            retention: self.retention,
            deadline: Some(DAY),
            call_limits: self.call_limits,
            // With this contract's digest, a signature is valid for whichever question has its index after a reorg.
            waits_for_finality: self.fault == Some(Fault::Reorg),
            ..Attack::with_releases(self.manifest, self.questions)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_combine_every_change_with_every_phase_and_numbering() {
        let rows: Vec<Row> = (0..COMBINATIONS).map(|seed| Row::draw(seed, None)).collect();
        for change in CHANGES {
            for phase in PHASES {
                for is_cluster_numbered in [change == Change::Subscription, true] {
                    let mut matching = rows.iter().filter(|row| row.changes.contains(&change) && row.phase == phase);
                    let is_drawn = matching.any(|row| row.manifest.is_cluster_numbered == is_cluster_numbered);
                    assert!(is_drawn, "{change:?}, {phase:?}, {is_cluster_numbered}");
                }
            }
        }
    }
}
