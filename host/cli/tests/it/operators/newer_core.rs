//! Registration on a stand-in for EigenLayer 1.13.

use alloy_primitives::Address;
use alloy_sol_types::SolCall;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier};
use eigenshift_env::Env;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::newer_core::abi::{OperatorSet, migrateSlashersCall, updateSlasherCall};
use eigenshift_testing::chain::newer_core::{ALLOCATIONS, upgrade};

use super::{config, operator_command, start_chain, write, write_keys};

/// The blocks until a new slasher is in force. On core 1.8.1, a new operator waits as long before it can allocate.
const CONFIGURATION_DELAY: u32 = 1_000;
const NEXT_SLASHER: Address = Address::repeat_byte(0x33);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_operator_sees_both_slashers_and_allocates_without_waiting() {
    let env = Env::real();
    let (node, chain, owner, operator) = start_chain(&env).await;
    let owner = setup(&chain, &env, &owner);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let source = Source::deploy_with(&deployer, [0, CONFIGURATION_DELAY]).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 5, vec![source.core.strategy], 3600).await.unwrap();
    source.core.deposit(&setup(&chain, &env, &operator), 1_000).await.unwrap();

    let manager = source.core.allocations;
    upgrade(&chain, &owner, manager, ALLOCATIONS).await;
    let id = || OperatorSet { avs: set.avs, id: set.id };
    owner.send(manager, migrateSlashersCall { sets: vec![id()] }.abi_encode()).await.unwrap();
    let update = updateSlasherCall { set: id(), slasher: NEXT_SLASHER };
    let updated = owner.send(manager, update.abi_encode()).await.unwrap();
    let effect_block = updated.block.number + u64::from(CONFIGURATION_DELAY) + 1;

    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| operator_command(folder.path(), words);
    let registry = format!(
        "registry-kind = \"operator-set\"\nregistry = \"{}\"\nverifier = \"{}\"\noperator-set = 5\nallocate = 10",
        set.registry, set.verifier
    );
    write(folder.path(), "eigenshift.toml", &config(node.url(), set.avs, &registry, 8101));
    write_keys(folder.path());
    let said = run(&["register"]).success();
    assert!(said.contains(&format!("without evidence: {}", set.avs)), "{said}");
    assert!(said.contains(&format!("{NEXT_SLASHER} becomes the slasher at block {effect_block}")), "{said}");
    assert!(said.contains("allocate stake to the AVS: done") && said.contains("register with the AVS: done"), "{said}");
    assert_eq!(run(&["register"]).success(), "The operator is registered.\n");
}
