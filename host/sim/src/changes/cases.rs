//! Named rows: one for each rescue, for large backlogs, and for the rules of the signing guard.

use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::{Mode, Policy};
use eigenshift_types::logic::BatchSettings;

use super::crowds::Crowd;
use super::rows::{Change, Fault, MIN_RETENTION, Phase, Row};
use crate::batches;
use crate::releases::{Bug, EVENTS, Hold, Manifest};
use crate::slow_service::{CallLimits, DEFAULT_CAPACITY};

const OBSERVED: Manifest = Manifest { observes: true, ..EVENTS };
const CLUSTER_NUMBERED: Manifest = Manifest { is_cluster_numbered: true, ..EVENTS };
const ALL_TRIGGERS: Manifest = Manifest { has_slots: true, has_requests: true, ..EVENTS };
const BATCHED: Manifest = Manifest { batch: Some(BatchSettings { size: 4, wait: Duration::from_secs(8) }), ..EVENTS };

const fn row(change: Change, phase: Phase) -> Row {
    Row {
        scheme: Scheme::Ecdsa,
        manifest: EVENTS,
        allows_rollback: false,
        call_limits: None,
        rotation: (Mode::Assignment, Policy::AfterTask),
        changes: [Change::Nothing, change],
        phase,
        fault: None,
        questions: 2,
        bystanders: 0,
        crowd: None,
        retention: 1024,
        is_scripted: true,
    }
}

const fn fix(bug: Bug) -> Row {
    row(Change::Fix(bug), Phase::Unhindered)
}

/// The fix comes after the cursor has passed the questions.
const fn late_fix(bug: Bug) -> Row {
    row(Change::Fix(bug), Phase::Passed)
}

const fn rollback(bug: Bug) -> Row {
    row(Change::Rollback(bug), Phase::Unhindered)
}

const fn crowd(hold: Hold, size: u32, minutes: u32, max_calls: u64) -> Row {
    Row {
        crowd: Some(Crowd { hold, size, minutes, max_calls, is_released: size < 1_000 }),
        // Even a small crowd fills the capacity.
        questions: size / 8,
        rotation: (Mode::Assignment, Policy::Sticky),
        ..row(Change::Nothing, Phase::Unread)
    }
}

const NOT_FINISHED: Hold = Hold::NotYet(Duration::from_secs(15));
const TOMORROW: Hold = Hold::NotYet(Duration::from_secs(43_200));
const SERVICE_DOWN: Row = row(Change::Nothing, Phase::Passed);
const HALF_SIGNED: Row = Row { allows_rollback: true, ..row(Change::OtherAnswer, Phase::PartlySigned(2)) };
const AGREED: Manifest = Manifest { agrees: true, ..OBSERVED };
const SLOW: CallLimits = CallLimits { time: Duration::from_secs(60), capacity: DEFAULT_CAPACITY };
const SPLIT: Row = Row { rotation: (Mode::Assignment, Policy::Sticky), ..row(Change::Split, Phase::Unread) };

/// The scenario whose row is [`unsteady`].
pub const UNSTEADY: &str = "unsteady";

/// Unsteady inputs under attack. Three of four seeds agree before they sign.
pub fn unsteady(seed: u64) -> Row {
    let dice = Dice::new(seed ^ 0x0a9e);
    let agrees = seed % 4 != 3;
    let mode = if dice.once_in(3) { Mode::Leadership } else { Mode::Assignment };
    let batch = (mode == Mode::Assignment && dice.once_in(3)).then(|| batches::draw(seed));
    Row {
        manifest: Manifest { observes: agrees, agrees, batch, is_cluster_numbered: dice.once_in(2), ..EVENTS },
        call_limits: dice.once_in(5).then_some(SLOW),
        rotation: (mode, if dice.once_in(2) { Policy::Sticky } else { Policy::AfterTask }),
        fault: Some(Fault::Adversary),
        is_scripted: false,
        ..row(Change::Unsteady, Phase::Unread)
    }
}

pub const CASES: &[(&str, Row)] = &[
    ("fix-filter", late_fix(Bug::WrongFilter)),
    ("fix-no-filter", late_fix(Bug::NoFilter)),
    ("fix-ignored", late_fix(Bug::TriggerIgnores)),
    ("fix-refused-trigger", late_fix(Bug::TriggerRefuses)),
    ("fix-trigger-trap", fix(Bug::TriggerTraps)),
    ("fix-task-trap", fix(Bug::WorkTraps)),
    ("fix-refused-task", fix(Bug::WorkRefuses)),
    ("fix-observe-trap", Row { manifest: OBSERVED, ..fix(Bug::WorkTraps) }),
    ("fix-combine-trap", Row { manifest: OBSERVED, ..fix(Bug::CombineTraps) }),
    // A fix that bars the former release would discard its observations anyway.
    ("fix-observation", Row { manifest: OBSERVED, allows_rollback: true, ..fix(Bug::WrongObservation) }),
    ("fix-is-answered", Row { manifest: CLUSTER_NUMBERED, ..late_fix(Bug::ClaimsAnswered) }),
    ("fix-submit-failure", fix(Bug::SubmitFails)),
    ("fix-submit-revert", fix(Bug::SubmitReverts)),
    ("fix-slots-and-requests", Row { manifest: ALL_TRIGGERS, ..fix(Bug::WorkTraps) }),
    ("fix-claimed-slots-and-requests", Row { manifest: ALL_TRIGGERS, ..fix(Bug::ClaimsAnswered) }),
    ("fix-refused-request", Row { manifest: ALL_TRIGGERS, ..fix(Bug::WorkRefuses) }),
    ("fix-off-chain", Row { manifest: Manifest { is_off_chain: true, ..ALL_TRIGGERS }, ..fix(Bug::WorkTraps) }),
    ("fix-after-outage", Row { fault: Some(Fault::Outage), ..late_fix(Bug::WrongFilter) }),
    ("fix-broken-fix", row(Change::BrokenFix(Bug::WorkTraps, Bug::SubmitFails), Phase::Unhindered)),
    // Four declined tasks are evicted, so their questions bind the release with the wrong digest.
    (
        "fix-broken-fix-after-eviction",
        Row {
            questions: MIN_RETENTION + 4,
            retention: MIN_RETENTION,
            ..row(Change::BrokenFix(Bug::SubmitFails, Bug::WrongDigest), Phase::Unhindered)
        },
    ),
    ("rollback-trigger-trap", rollback(Bug::TriggerTraps)),
    ("rollback-task-trap", rollback(Bug::WorkTraps)),
    ("rollback-observe-trap", Row { manifest: OBSERVED, ..rollback(Bug::WorkTraps) }),
    ("swaps-during-a-batch", Row { manifest: BATCHED, ..row(Change::RapidSwaps, Phase::Submitted) }),
    ("second-contract", Row { manifest: CLUSTER_NUMBERED, ..row(Change::Subscription, Phase::Passed) }),
    ("unlock-digest", fix(Bug::WrongDigest)),
    ("unlock-response", fix(Bug::WrongResponse)),
    ("guard-minority-signed", row(Change::Fix(Bug::WrongDigest), Phase::PartlySigned(1))),
    ("guard-other-answer", HALF_SIGNED),
    ("replaced-version", Row { allows_rollback: false, ..HALF_SIGNED }),
    ("split-unlocked", SPLIT),
    ("split-avoided", Row { manifest: AGREED, ..SPLIT }),
    ("split-avoided-slowly", Row { manifest: AGREED, call_limits: Some(SLOW), ..SPLIT }),
    ("guard-lost", Row { changes: [Change::OtherAnswer, Change::LostDisk], ..HALF_SIGNED }),
    ("guard-retired-keys", row(Change::Keys, Phase::Passed)),
    // The bystanders evict the older tasks, and last until the guard is pruned.
    ("guard-behind-the-cursor", Row { retention: 4, bystanders: 40, ..late_fix(Bug::TriggerIgnores) }),
    ("backlog-beyond-the-quota", Row { questions: 600, bystanders: 5, retention: MIN_RETENTION, ..SERVICE_DOWN }),
    ("crowd-of-20-delayed", crowd(NOT_FINISHED, 20, 1, 8)),
    ("crowd-of-300-delayed", Row { manifest: AGREED, ..crowd(NOT_FINISHED, 300, 30, 20) }),
    ("crowd-of-5000-delayed", crowd(TOMORROW, 5_000, 120, 1)),
    ("crowd-of-50000-failing", crowd(Hold::ServiceDown, 50_000, 2, 20)),
    ("crowd-without-effect", crowd(Hold::NoEffect, 16, 40, 1)),
    ("backlog-of-3000", Row { questions: 3_000, ..SERVICE_DOWN }),
    ("backlog-of-5000-failing", Row { questions: 5_000, bystanders: 20, ..late_fix(Bug::WorkTraps) }),
];
