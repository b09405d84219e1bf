//! The exclusive slasher of EigenLayer 1.13, on a stand-in. `launch.rs` and `rewards.rs` each have a further test with it.

use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::Chain;
use eigenshift_chain::registry::slashing::{NO_SLASHER, Slashers, Slashing};
use eigenshift_team::status::collect;
use eigenshift_team::{Delivered, Delivery, Team, TeamError, launch};
use eigenshift_testing::chain::newer_core::abi::{OperatorSet, migrateSlashersCall, updateSlasherCall};
use eigenshift_types::{Address, RegistryKind};

use crate::world::World;

const SLASHER: Address = Address::repeat_byte(0x33);

/// Returns the team of a launch file with one operator. `slasher` is the value of that key.
async fn team_with(world: &World, slasher: &str) -> Team {
    let text = world.launch_file(RegistryKind::OperatorSet, &[world.operator(0)]);
    world.team(&text.replace("\"none\"", &format!("\"{slasher}\""))).await.unwrap()
}

/// Runs the launch, and returns the number of its transactions.
async fn run(world: &World, team: &Team) -> Result<u64, TeamError> {
    let before = world.mined().await;
    assert_eq!(launch::run(team, &Delivery::Key(world.owner.clone())).await?, Delivered::Mined);
    Ok(world.mined().await - before)
}

/// Asserts that the launch is refused, and that the error names the slasher on chain.
async fn assert_differs(world: &World, team: &Team, slasher: &str) {
    let error = run(world, team).await.unwrap_err();
    assert_eq!(error.code(), "launch-set-differs");
    assert!(error.to_string().contains(&format!("slasher = \"{slasher}\"")), "{error}");
}

async fn assert_slasher(world: &World, team: &Team, slasher: Address) {
    let head = world.chain.head().await.unwrap().block.hash;
    let slashing = Slashing::read(&world.chain, team.operator_set().unwrap(), head).await.unwrap();
    assert_eq!(slashing, Slashing { slashers: Slashers::Named { slasher, pending: None }, recipient: None });
}

fn set_of(team: &Team) -> OperatorSet {
    let set = team.operator_set().unwrap();
    OperatorSet { avs: set.avs, id: set.id }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_can_slash_a_new_set_until_its_owner_names_a_slasher() {
    let world = World::start().await;
    world.upgrade().await;
    let team = world.launched(RegistryKind::OperatorSet, 1).await;
    assert_slasher(&world, &team, NO_SLASHER).await;
    assert_eq!(run(&world, &team).await.unwrap(), 0);

    world.enrol(&team, 0, 10_000).await;
    world.transport(&team).await;
    let missing = world.folder.path().join("missing.toml");
    let facts = collect(&team, Some(missing.as_path())).await.unwrap();
    assert!(facts.unfinished.is_empty(), "{:?}", facts.unfinished);
    assert!(facts.slashing[0].starts_with("nobody can slash now"), "{:?}", facts.slashing);
    assert_eq!(facts.operators[0].is_in_table, Some(true));

    // An appointment would have no effect, so the launch must not make one.
    let changed = team_with(&world, &SLASHER.to_string()).await;
    assert_differs(&world, &changed, "none").await;
    let update = updateSlasherCall { set: set_of(&team), slasher: SLASHER };
    world.setup().send(world.network.source.core.allocations, update.abi_encode()).await.unwrap();
    world.pass(Duration::from_secs(1)).await;
    assert_slasher(&world, &changed, SLASHER).await;
    assert_eq!(run(&world, &changed).await.unwrap(), 0);
    assert_differs(&world, &team, &SLASHER.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_from_before_the_upgrade_keeps_its_appointees_until_it_is_migrated() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorSet, 1).await;
    world.upgrade().await;
    assert_slasher(&world, &team, Address::ZERO).await;
    assert_eq!(run(&world, &team).await.unwrap(), 0);

    let changed = team_with(&world, &SLASHER.to_string()).await;
    assert_eq!(run(&world, &changed).await.unwrap(), 1);
    let migration = migrateSlashersCall { sets: vec![set_of(&team)] };
    world.setup().send(world.network.source.core.allocations, migration.abi_encode()).await.unwrap();
    assert_slasher(&world, &changed, SLASHER).await;
    assert_eq!(run(&world, &changed).await.unwrap(), 0);
}
