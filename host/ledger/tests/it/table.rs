//! Runs the cases of a table, and brings a task into the phase in which a case begins.

use alloy_primitives::B256;
use eigenshift_ledger::Command;
use eigenshift_ledger::settings::Mode;
use eigenshift_testing::ledger::{Sim, block, outcome};
use eigenshift_types::Outcome;

/// Name of the case; function that prepares the cluster and returns an operator and its command; expected result.
pub type Case = (&'static str, fn(&mut Sim) -> (usize, Command), &'static str);

pub fn run(mode: Mode, cases: &[Case]) {
    for (name, prepare, expected) in cases {
        let mut sim = Sim::on_version_2(mode);
        let (operator, command) = prepare(&mut sim);
        let before = sim.machine.snapshot();
        let reply = sim.log_as(operator, &command);
        assert_eq!(outcome(&reply), *expected, "{name}: {reply:?}");
        if *expected != "accepted" && *expected != "conflicting-certificate" {
            // A refused command changes nothing but the log position and the author's used ids.
            let mut after = eigenshift_ledger::State::restore(&sim.machine.snapshot()).unwrap();
            let mut before = eigenshift_ledger::State::restore(&before).unwrap();
            for state in [&mut before, &mut after] {
                state.applied = 0;
                for member in state.members.values_mut() {
                    member.commands = Default::default();
                }
            }
            assert_eq!(before, after, "{name}");
        }
    }
}

pub fn must(sim: &mut Sim, operator: usize, command: &Command) {
    let reply = sim.log_as(operator, command);
    assert_eq!(outcome(&reply), "accepted", "{command:?}: {reply:?}");
}

/// Creates task 0. Operator 0 leads and aggregates.
pub fn open(sim: &mut Sim, submits: bool) {
    let create = sim.create(0, submits);
    must(sim, 0, &create);
}

pub fn certified(sim: &mut Sim, submits: bool) {
    open(sim, submits);
    let certify = sim.certify(0, "k", &[0, 1, 2], 1);
    must(sim, 0, &certify);
}

pub fn submitting(sim: &mut Sim) {
    certified(sim, true);
    let intent = sim.intent(0, 5, 0xaa);
    must(sim, 0, &intent);
}

pub fn close(outcome: Outcome) -> Command {
    Command::Close { task: 0, outcome, at: None }
}

pub fn finalized(tx: u8) -> Command {
    close(Outcome::Finalized { tx: B256::repeat_byte(tx), block: block(3) })
}

pub fn failed() -> Command {
    close(Outcome::Failed { reason: "because".into() })
}
