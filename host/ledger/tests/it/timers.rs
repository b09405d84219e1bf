//! The ledger remembers the newest slot of each timer, from version 4.

use eigenshift_ledger::command::{ComplaintKind, CreateTask};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::state::{MAX_TIMERS, MIN_SLOT_TIME_MS};
use eigenshift_ledger::{Command, TriggerId};
use eigenshift_testing::ledger::{Sim, outcome};

use crate::table::must;

const DAY_MS: u64 = 86_400_000;
const TODAY: u64 = 20_000 * DAY_MS;

/// Tasks stay open, because ending one needs a certificate or approvals, which are slow to check.
fn on(version: u32) -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 2048;
    })
}

fn slot(name: &str, start: u64) -> TriggerId {
    TriggerId::Timer { name: name.to_owned(), start }
}

/// The leader's attempt to create the next task.
fn fire(sim: &mut Sim, trigger: TriggerId) -> String {
    let create = CreateTask { trigger, spec: sim.spec(sim.state().next_index), submits: false };
    outcome(&sim.log_as(sim.leader_operator(), &Command::creating(create, 0))).to_owned()
}

#[test]
fn a_daily_slot_gets_no_second_task_however_many_tasks_follow() {
    for (version, expected) in [(3, "accepted"), (4, "trigger-used")] {
        let mut sim = on(version);
        assert_eq!(fire(&mut sim, slot("daily", TODAY)), "accepted");
        for second in 0..sim.state().max_triggers() as u64 {
            assert_eq!(fire(&mut sim, slot("often", TODAY + second * 1000)), "accepted");
        }
        sim.elect(1);
        assert_eq!(fire(&mut sim, slot("daily", TODAY)), expected);
        assert_eq!(sim.state().newest_slots.len(), if version == 4 { 2 } else { 0 });
    }
}

#[test]
fn an_older_slot_does_not_replace_the_newest() {
    let mut sim = on(4);
    for start in [TODAY, TODAY - DAY_MS] {
        fire(&mut sim, slot("daily", start));
    }
    assert!(sim.state().newest_slots.contains(&slot("daily", TODAY)));
    fire(&mut sim, slot("daily", TODAY + DAY_MS));
    assert_eq!(sim.state().newest_slots, [slot("daily", TODAY + DAY_MS)]);
}

#[test]
fn invented_timers_neither_grow_the_state_nor_lock_a_timer_out() {
    let mut sim = on(4);
    for number in 0..=MAX_TIMERS {
        assert_eq!(fire(&mut sim, slot(&number.to_string(), TODAY)), "accepted");
    }
    fire(&mut sim, slot("daily", TODAY));
    assert_eq!(sim.state().newest_slots.len(), MAX_TIMERS);
    assert!(sim.state().newest_slots.contains(&slot("daily", TODAY)));
}

#[test]
fn future_times_and_future_blocks_are_freed_separately() {
    let slots = [slot("blocks", 100), slot("blocks", 200), slot("daily", TODAY), slot("daily", TODAY + DAY_MS)];
    for (version, after, expected) in [
        (4, 100, [true, false, true, true]),
        (4, TODAY, [true, true, true, false]),
        (4, MIN_SLOT_TIME_MS, [true, true, false, false]),
        (3, 100, [true, false, false, false]),
    ] {
        let mut sim = on(version);
        for slot in &slots {
            fire(&mut sim, slot.clone());
        }
        must(&mut sim, 0, &Command::FreeTimers { after });
        assert_eq!(slots.each_ref().map(|slot| sim.state().is_used(slot)), expected, "{version}, {after}");
    }
}

#[test]
fn the_slot_of_a_rejected_task_gets_another_task() {
    let mut sim = on(4);
    fire(&mut sim, slot("daily", TODAY));
    let complaint =
        Command::Complaint { term: 1, kind: ComplaintKind::InvalidTask, task: Some(0), evidence: String::new() };
    (1..4).for_each(|operator| must(&mut sim, operator, &complaint));
    assert_eq!(fire(&mut sim, slot("daily", TODAY)), "accepted");
}
