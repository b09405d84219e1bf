//! Parked questions on ledger version 6.

use eigenshift_ledger::Command;
use eigenshift_ledger::queue::{MAX_REASON_BYTES, QueueChange};
use eigenshift_testing::ledger::{Sim, outcome};

use crate::queue::{create, expire, question};
use crate::table::must;
use crate::version_5::{attempt, cluster, defer, event, flood, task, update};

fn open(sim: &mut Sim, number: u32) -> String {
    let command = Command::creating(task(sim, event(number), number), 0);
    outcome(&sim.log_as(0, &command)).to_owned()
}

#[test]
fn beyond_either_quota_a_question_is_parked_and_intake_continues() {
    for (waiting, bytes) in [(256, 0), (0, 8 << 20), (0, 24 << 20)] {
        let mut sim = cluster(6);
        update(&mut sim, (100..100 + waiting).map(defer));
        let mut state = sim.state().clone();
        state.queue.durable.waiting_bytes = bytes;
        sim.machine.restore(&state.snapshot()).unwrap();
        assert_eq!(open(&mut sim, 0), "accepted");
        let first = sim.state().tasks[&0].first_created_at;
        expire(&mut sim, 0);
        assert_eq!(sim.state().queue.waiting[&question(0)].task, None);
        flood(&mut sim);
        assert!(!sim.state().tasks.contains_key(&0));
        let command = attempt(&sim, event(0), 0, |_| {});
        must(&mut sim, 0, &command);
        assert_eq!(sim.state().tasks[&0].first_created_at, first);
    }
}

#[test]
fn a_crowd_of_failing_questions_costs_no_other_its_certificate() {
    let mut sim = cluster(6);
    update(&mut sim, (100..400).map(defer));
    create(&mut sim, 0);
    let command = sim.certify(0, "k", &[0, 1, 2], 1);
    must(&mut sim, 0, &command);
    expire(&mut sim, 0);
    flood(&mut sim);
    assert_eq!(sim.state().task_of(&question(0)).unwrap().certificates.len(), 1);
}

#[test]
fn parked_questions_are_small_and_bounded() {
    let mut sim = cluster(6);
    let failing = |number| QueueChange::Defer { id: question(number), time: 0, reason: "é".repeat(MAX_REASON_BYTES) };
    update(&mut sim, (0..256).map(failing));
    let before = sim.state().snapshot().len();
    update(&mut sim, (256..2000).map(failing));
    assert_eq!((sim.state().queue.waiting.len(), sim.state().queue.closings), (1024, 0));
    assert!(sim.state().snapshot().len() - before < 768 * 300);
    assert_eq!(open(&mut sim, 2000), "too-many-open-tasks");
}
