//! Joins that another account signs for the operator. The ledger cannot read the chain, so it relies on approvals.

use alloy_primitives::B256;
use eigenshift_ledger::{Command, Settings};
use eigenshift_testing::ledger::{Sim, block, ecdsa_registries, outcome, sign_hash};
use eigenshift_types::{Address, BlockRef, NodeId, Registry, SignedJoin};

use crate::table::must;

pub const MIDDLEWARE: Registry = Registry::Middleware { address: Address::repeat_byte(9) };

fn on(version: u32, registry: Registry) -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.registry = registry;
    })
}

/// A join of operator 1, signed by the account of `signer`.
pub fn signed_by(sim: &Sim, signer: usize, challenge: u8) -> SignedJoin {
    let join = sim.join(1, B256::repeat_byte(challenge)).join;
    SignedJoin { signature: sign_hash(&sim.operators[signer].account, join.signing_hash()), join }
}

pub fn change_urls(sim: &mut Sim, signer: usize) -> String {
    let command = Command::ChangeUrls { join: Box::new(signed_by(sim, signer, 0x98)) };
    outcome(&sim.log_as(1, &command)).to_owned()
}

#[test]
fn a_delegated_join_or_bootstrap_needs_version_5_and_a_registry_with_a_controller() {
    let [operator_set, stake_registry] = ecdsa_registries();
    for (version, registry, expected) in [
        (4, MIDDLEWARE, "invalid-join"),
        (4, operator_set, "invalid-join"),
        (5, MIDDLEWARE, "accepted"),
        (5, operator_set, "accepted"),
        (5, stake_registry, "invalid-join"),
        (5, Registry::OperatorRegistry(Address::repeat_byte(9)), "invalid-join"),
    ] {
        let mut sim = on(version, registry);
        let add = sim.add(signed_by(&sim, 2, 0x99));
        assert_eq!(outcome(&sim.log_as(0, &add)), expected, "{version} {registry:?}");

        let mut sim = Sim::empty();
        sim.operators[0].node = NodeId(1);
        let mut command = sim.bootstrap(Settings { ledger_version: version, ..Settings::new(registry) });
        let Command::Bootstrap(bootstrap) = &mut command else { unreachable!() };
        bootstrap.join.signature = sign_hash(&sim.operators[2].account, bootstrap.join.join.signing_hash());
        assert_eq!(outcome(&sim.log_as(0, &command)), expected, "bootstrap: {version} {registry:?}");
    }
}

#[test]
fn approvals_of_one_signer_admit_no_other() {
    let mut sim = on(5, MIDDLEWARE);
    let Command::AddOperator { approvals, .. } = sim.add(signed_by(&sim, 2, 0x99)) else { unreachable!() };
    let swapped = Command::AddOperator { join: Box::new(signed_by(&sim, 3, 0x99)), approvals };
    assert_ne!(outcome(&sim.log_as(0, &swapped)), "accepted");
}

#[test]
fn new_urls_bring_in_no_other_delegate() {
    let mut sim = on(5, MIDDLEWARE);
    assert_eq!(change_urls(&mut sim, 2), "invalid-join");

    let add = sim.add(signed_by(&sim, 2, 0x99));
    must(&mut sim, 0, &add);
    sim.operators[1].node = NodeId(sim.index);
    let outcomes = [3, 2, 1, 2].map(|signer| change_urls(&mut sim, signer));
    assert_eq!(outcomes, ["invalid-join", "accepted", "accepted", "invalid-join"]);
}

#[test]
fn new_urls_from_a_delegate_supersede_no_later_join() {
    let mut sim = on(5, MIDDLEWARE);
    let add = sim.add(signed_by(&sim, 2, 0x99));
    must(&mut sim, 0, &add);
    sim.operators[1].node = NodeId(sim.index);
    let at_block = |sim: &Sim, signer: usize, number: u64| {
        let mut join = sim.join(1, B256::repeat_byte(0x97)).join;
        join.block = BlockRef { number, ..block(5) };
        SignedJoin { signature: sign_hash(&sim.operators[signer].account, join.signing_hash()), join }
    };
    for number in [0, u64::MAX, u64::MAX] {
        let command = Command::ChangeUrls { join: Box::new(at_block(&sim, 2, number)) };
        must(&mut sim, 1, &command);
        assert_eq!(sim.state().members[&sim.operators[1].node].join_block(), 5);
    }
    for (number, expected) in [(4, "invalid-join"), (6, "accepted")] {
        let add = sim.add(at_block(&sim, 3, number));
        assert_eq!(outcome(&sim.log_as(0, &add)), expected, "block {number}");
    }
}
