//! Files with only their required keys are safe, so no command warns of a default value.

use std::path::Path;

use eigenshift_testing::nodes::{Anvil, Node, Testbed};
use eigenshift_testing::process::share_compiled;
use eigenshift_testing::{components, root};

use crate::operators::write;
use crate::program::PROGRAM;

/// Checks that concern the keys and accounts that the files name, the missing descriptor, and the machine.
const UNRELATED: [&str; 4] = ["owner:", "timelock:", "members:", "disk:"];

fn warnings(output: &str) -> Vec<&str> {
    let is_warning = |line: &&str| line.to_lowercase().split_whitespace().any(|word| word.starts_with("warn"));
    output.lines().filter(is_warning).filter(|line| !UNRELATED.iter().any(|name| line.contains(name))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_launch_file_and_a_configuration_with_only_their_required_keys_get_no_warning() {
    let testbed = Testbed::start_with(Anvil::FAST_FINALITY, &["--chain-id", "1"]).await;
    let folder = testbed.folder.path();
    let rpc = testbed.chain_node.url();
    let mut node = Node::new(Path::new(PROGRAM), folder);
    let run = |node: &Node, line: &str| {
        let finished = node.command(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(warnings(&format!("{}{}", finished.out, finished.err)), [""; 0], "{line}");
        finished
    };
    let [owner, operator] = ["owner", "operator"].map(|name| {
        let said = run(&node, &format!("keys new ecdsa {name}.key --plain")).success();
        let account = said.split_whitespace().find(|word| word.starts_with("0x")).unwrap()[..42].to_owned();
        testbed.chain_node.fund(&account, 10);
        account
    });
    run(&node, "keys new bls operator.bls --plain").success();

    let artifact = root().join("plugins/templates/paid/contracts/out/Squares.json");
    let launch = format!(
        "id = 'a'\nchain-id = 1\nowner = '{owner}'\nregistry-kind = 'operator-registry'\npublishers = ['{owner}', '{operator}']\n\
         contract = {{ artifact = {artifact:?}, arguments = ['$checker', '$owner'] }}\n\
         operators = [{{ address = '{operator}', sender = '{operator}', stake = 1 }}]\n"
    );
    write(folder, "launch.toml", &launch);
    run(&node, &format!("team launch launch.toml --key owner.key --rpc {rpc}")).success();
    let status = run(&node, &format!("team status launch.toml --rpc {rpc}"));
    assert!(status.out.contains("confirmations: operators wait for 2 more blocks"), "{status:#?}");
    assert!(status.out.contains("a release needs 2 of 2 publishers"), "{status:#?}");

    let lock: toml::Table = node.read("launch.lock").parse().unwrap();
    let [component, manifest] = ["wasm", "avs.toml"].map(|end| components().join(format!("squares-avs.{end}")));
    node.configure(&format!(
        "[[avs]]\nid = 'a'\nrpc = '{rpc}'\nchain-id = 1\nservice-manager = {}\nregistry = {}\ncomponent = {component:?}\n\
         manifest = {manifest:?}\ngrants = ['chain', 'log']\noperator-key = 'operator.key'\nbls-key = 'operator.bls'\n",
        lock["service-manager"], lock["checker"]
    ));
    share_compiled(&node.data);
    run(&node, "config check").success();
    run(&node, "operator register").success();
    node.start(&["--bootstrap", "a"]);
    testbed.until("the node is a voter", async || (!node.voters("a").is_empty()).then_some(())).await;
    assert!(run(&node, "status").success().contains("confirmations 2"));
    assert!(run(&node, "doctor").out.contains("a margin"));
    // A node that stops warns that it no longer leads.
    assert_eq!(warnings(&node.logged()), [""; 0]);
    node.stop();
}
