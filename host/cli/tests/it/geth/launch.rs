//! Launches under the newest fork, where code costs 1,530 gas per byte, with geth's default gas cap.

use alloy_primitives::Address;
use eigenshift_chain::Chain;
use eigenshift_testing::nodes::{Geth, Testbed};
use eigenshift_testing::process::finish;
use eigenshift_testing::root;
use eigenshift_testing::wait::STEP_TIMEOUT;

use crate::machines::wallet;
use crate::operators::write;
use crate::program::eigenshift;

const GETH: &Geth = &Geth::NEWEST_FORK.like_anvil();

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs geth: `cargo xtask test geth`"]
async fn the_page_runs_under_the_newest_fork() {
    crate::launch::follow_page(GETH, false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs geth: `cargo xtask test geth`"]
async fn a_launch_beyond_the_gas_cap_is_checked_first_and_sent_in_parts() {
    let testbed = Testbed::start(GETH).await;
    let folder = testbed.folder.path();
    let owner = wallet(1).address();
    testbed.chain_node.fund(&owner.to_string(), 100);
    write(folder, "owner.key", &hex::encode(wallet(1).to_bytes().as_slice()));
    let launch = |contract: &str| {
        let mut text = format!(
            "id = 'large'\nchain-id = 31337\nowner = '{owner}'\nregistry-kind = 'operator-registry'\npublishers = ['{owner}']\n\
             contract.artifact = '{contract}'\n"
        );
        for number in 1..=64 {
            text += &format!("[[operators]]\naddress = '{0}'\nsender = '{0}'\n", Address::repeat_byte(number));
        }
        write(folder, "launch.toml", &text);
        let words = ["team", "launch", "launch.toml", "--key", "owner.key", "--rpc", testbed.chain_node.url()];
        finish(&mut eigenshift(folder, words), STEP_TIMEOUT)
    };
    // 24,000 bytes of code that returns zero from every function. It does not fit into one call with the registry.
    write(folder, "Ownerless.json", r#"{"abi": [], "bytecode": "0x6360205ff360e01b5f52615dc05ff3"}"#);
    let refused = launch("Ownerless.json");
    assert!(refused.err.contains("launch-no-owner"), "{refused:?}");
    assert_eq!(testbed.chain.transaction_count(owner).await.unwrap(), 0);

    let said = launch(root().join("testing/support/contracts/out/PaidSquares.json").to_str().unwrap()).success();
    assert!(said.contains("The contracts are ready") && !said.contains("warning"), "{said}");
}
