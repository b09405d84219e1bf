//! Registration in batches, by an admin, and of a contract.

use std::path::Path;

use alloy_primitives::Bytes;
use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier};
use eigenshift_env::Env;
use eigenshift_node::local::setup;
use serde_json::Value;

use super::{config, operator_command, start_chain, take_key_away, write, write_keys};

sol! {
    function addPendingAdmin(address account, address admin);
    function acceptAdmin(address account);
}

const SIGNER: &str = "0x1111111111111111111111111111111111111111";

/// Sends the calls of `batch.json`, which must be for the account of `sender`. Returns their number.
async fn execute(folder: &Path, sender: &Setup<'_>) -> usize {
    let batch: Value = serde_json::from_slice(&std::fs::read(folder.join("batch.json")).unwrap()).unwrap();
    assert_eq!(batch["meta"]["createdFromSafeAddress"], sender.wallet.address().to_string());
    let calls = batch["transactions"].as_array().unwrap();
    for call in calls {
        let field = |name: &str| call[name].as_str().unwrap().to_owned();
        sender.send(field("to").parse().unwrap(), field("data").parse::<Bytes>().unwrap()).await.unwrap();
    }
    calls.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_batches_register_an_operator_and_its_admin_can_send_the_second() {
    let env = Env::real();
    let (node, chain, owner, operator) = start_chain(&env).await;
    let admin = setup(&chain, &env, &owner);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&admin, &contracts).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 5, vec![source.core.strategy], 3600).await.unwrap();
    let wallet = setup(&chain, &env, &operator);
    source.core.deposit(&wallet, 1_000).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| operator_command(folder.path(), words);
    let registry = format!(
        "registry-kind = \"operator-set\"\nregistry = \"{}\"\nverifier = \"{}\"\noperator-set = 5\nallocate = 10",
        set.registry, set.verifier
    );
    let configure = |account| {
        write(folder.path(), "eigenshift.toml", &config(node.url(), set.avs, &registry, 8101));
        write_keys(folder.path());
        take_key_away(folder.path(), account, "sender-key = \"sender.key\"");
    };
    // Any contract is refused before its first step, unless it has a signer.
    configure(set.verifier);
    let said = run(&["register"]).refused();
    assert!(said.contains("is a contract") && said.contains("--join-signer"), "{said}");

    let account = operator.address();
    configure(account);
    let next_batch = ["register", "--dry-run", "--safe", "batch.json", "--join-signer", SIGNER];
    let said = run(&next_batch).success();
    assert!(said.contains(&format!("without evidence: {}", set.avs)) && said.contains("burned"), "{said}");
    assert_eq!(execute(folder.path(), &wallet).await, 3);

    let adding = addPendingAdminCall { account, admin: owner.address() };
    wallet.send(source.core.permissions, adding.abi_encode()).await.unwrap();
    admin.send(source.core.permissions, acceptAdminCall { account }.abi_encode()).await.unwrap();
    let refused = run(&["register"]);
    assert!(refused.code == Some(1) && refused.err.contains("send it from an admin"), "{refused:?}");
    let from = owner.address().to_string();
    run(&[&next_batch[..], &["--from", from.as_str()][..]].concat()).success();
    assert_eq!(execute(folder.path(), &admin).await, 2);
    assert_eq!(run(&next_batch).success(), "nothing is missing\n");
}
