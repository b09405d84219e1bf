//! A contract beyond the chain's size limits.

use std::sync::Arc;

use eigenshift_chain::Chain;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_team::{Delivery, Team, launch};
use eigenshift_testing::nodes::{Anvil, Testbed};

#[tokio::test(flavor = "multi_thread")]
async fn a_contract_beyond_a_size_limit_is_refused_with_its_size_before_anything_is_sent() {
    let testbed = Testbed::start(Anvil::FAST_FINALITY).await;
    let folder = testbed.folder.path();
    let wallet = Arc::new(development_wallet().unwrap());
    let owner = wallet.address();
    let keys = "id = 'large'\nchain-id = 31337\nregistry-kind = 'operator-registry'\ncontract.artifact = 'Large.json'";
    let path = folder.join("launch.toml");
    std::fs::write(&path, format!("{keys}\nowner = '{owner}'\npublishers = ['{owner}']")).unwrap();
    let rpc = testbed.chain_node.url().parse().unwrap();
    let team = Team::connect(&testbed.env, &path, &rpc, None, |_| {}).await.unwrap();
    let delivery = Delivery::Key(wallet);
    let before = testbed.chain.transaction_count(owner).await.unwrap();
    for (code, expected) in [
        // Returns 0x6001 zeros.
        ("6160015ff3".to_owned(), "code has 24577 bytes, but the chain allows 24576"),
        ("00".repeat(50_000), "creation code has 50086 bytes, but the chain allows 49152"),
    ] {
        std::fs::write(folder.join("Large.json"), format!(r#"{{"abi": [], "bytecode": "0x{code}"}}"#)).unwrap();
        let error = launch::run(&team, &delivery).await.unwrap_err();
        assert!(error.code() == "launch-contract-too-large" && error.to_string().contains(expected), "{error}");
    }
    assert_eq!(testbed.chain.transaction_count(owner).await.unwrap(), before);
}
