//! `team status`. The rules themselves are tested in `src/status/tests.rs`.

use std::io::Write;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_team::file::Operator;
use eigenshift_team::status::Verdict::{CheckYourself, Failure, Warning};
use eigenshift_team::status::{OwnerKind, Verdict, collect, judge};
use eigenshift_team::{Delivery, Team, launch};
use eigenshift_testing::nodes::{Anvil, Testbed};
use eigenshift_types::RegistryKind;

use crate::world::World;

async fn expect(team: &Team, descriptor: &Path, expected: &[(&str, Verdict)]) {
    let findings = judge(&collect(team, Some(descriptor)).await.unwrap());
    for (name, verdict) in expected {
        let finding = findings.iter().find(|finding| finding.name == *name).unwrap();
        assert_eq!(finding.verdict, *verdict, "{finding:?}");
    }
}

/// Writes the descriptor of a launch with this project's registry. `more` are further lines.
fn describe(world: &World, team: &Team, more: &str) -> PathBuf {
    let lock = team.lock().unwrap();
    let text = format!(
        "format = 1\nid = \"{}\"\nchain-id = {}\nservice-manager = \"{}\"\nregistry = \"{}\"\npublishers = [\"{}\"]\n\
         plugin = \"oci://registry.example.org/avs@sha256:{}\"\n{more}\n",
        team.file.id,
        team.file.chain_id,
        lock.service_manager.unwrap(),
        lock.checker.unwrap(),
        team.file.publishers[0],
        "1".repeat(64),
    );
    let path = world.folder.path().join("published.toml");
    std::fs::write(&path, text).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_the_checklist_follows_an_operator_set_from_its_launch_to_a_stale_table() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorSet, 2).await;
    let missing = world.folder.path().join("missing.toml");
    let holding = ["launch", "checker", "contract-owner", "answers", "fees", "quorums", "thresholds", "deadline"];
    expect(&team, &missing, &holding.map(|name| (name, Verdict::Ok))).await;
    let open = [("owner", Warning), ("operators", Failure), ("table", Failure), ("descriptor", Failure)];
    expect(&team, &missing, &open).await;

    world.enrol(&team, 0, 10_000).await;
    world.transport(&team).await;
    world.enrol(&team, 1, 10_000).await;
    let facts = collect(&team, Some(missing.as_path())).await.unwrap();
    assert_eq!(facts.owner.chains, [(team.file.chain_id, OwnerKind::Key)]);
    assert!(!facts.slashing.is_empty());
    assert_eq!(facts.operators.len(), 2);
    for operator in &facts.operators {
        assert!(
            operator.is_listed && operator.is_allowed && operator.is_registered && operator.has_key,
            "{operator:?}"
        );
        assert_eq!(operator.is_in_table, Some(operator.address == world.operator(0)));
    }
    expect(&team, &missing, &[("operators", Warning), ("table", Verdict::Ok), ("refunds", Warning)]).await;

    world.pass(Duration::from_secs(facts.table.unwrap().staleness_seconds + 1)).await;
    expect(&team, &missing, &[("table", Failure)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_descriptor_and_the_launch_file_are_compared_with_the_contracts() {
    let world = World::start().await;
    let mut team = world.launched(RegistryKind::OperatorRegistry, 4).await;
    for index in 0..4 {
        world.enrol(&team, index, 100).await;
    }
    let path = describe(&world, &team, "events-only = true\n[cluster]\nconfirmations = 3");
    let holding = ["launch", "descriptor", "operators", "table", "thresholds", "confirmations"];
    expect(&team, &path, &holding.map(|name| (name, Verdict::Ok))).await;

    let path = describe(&world, &team, "[cluster]\nthresholds = [60]\ndeadline = \"1h\"");
    let broken = [("descriptor", Failure), ("events-only", Failure), ("thresholds", Failure), ("deadline", Warning)];
    expect(&team, &path, &broken).await;

    team.file.operators.push(Operator { address: world.operator(4), sender: Some(world.operator(5)), stake: Some(1) });
    expect(&team, &path, &[("launch", Failure), ("refunds", Failure)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_status_fails_one_item_and_cannot_control_the_terminal() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 4\r\n\r\n\x1b[2J");
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorRegistry, 1).await;
    let path = describe(&world, &team, &format!("events-only = true\njoin = [\"http://{address}\"]"));
    let facts = collect(&team, Some(path.as_path())).await.unwrap();
    assert_eq!(facts.member_problems.len(), 1);
    assert!(!facts.member_problems[0].contains(char::is_control));
    let findings = judge(&facts);
    let verdict = |name: &str| findings.iter().find(|finding| finding.name == name).unwrap().verdict;
    assert_eq!(["members", "thresholds", "descriptor"].map(verdict), [Failure, CheckYourself, Verdict::Ok]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_artifact_is_not_launched_and_changed_structs_fail_the_checklist() {
    let testbed = Testbed::start(Anvil::FAST_FINALITY).await;
    let folder = testbed.folder.path();
    let owner = development_wallet().unwrap();
    let example = eigenshift_testing::root().join("plugins/flights/rust/contracts");
    let [source, artifact] =
        ["FlightDelay.sol", "out/FlightDelay.json"].map(|name| std::fs::read_to_string(example.join(name)).unwrap());
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
    std::fs::create_dir(folder.join("contracts")).unwrap();
    write("contracts/FlightDelay.sol", &format!("{source}// edited"));
    write("artifact.json", &artifact);
    let keys =
        "id = 'flights'\nchain-id = 31337\nregistry-kind = 'operator-registry'\ncontract.artifact = 'artifact.json'";
    write("launch.toml", &format!("{keys}\nowner = '{0}'\npublishers = ['{0}']", owner.address()));
    let rpc = testbed.chain_node.url().parse().unwrap();
    let team = Team::connect(&testbed.env, &folder.join("launch.toml"), &rpc, None, |_| {}).await.unwrap();
    let delivery = Delivery::Key(std::sync::Arc::new(owner));
    assert_eq!(launch::run(&team, &delivery).await.unwrap_err().code(), "artifact-stale");

    write("contracts/FlightDelay.sol", &source);
    launch::run(&team, &delivery).await.unwrap();
    expect(&team, folder, &[("schema", Warning)]).await;
    let questions = collect(&team, Some(folder)).await.unwrap().questions;
    assert_eq!(questions.counts.as_ref().map(|counts| counts.asked), Some(0), "{questions:?}");
    write(
        "artifact.json",
        &artifact.replace("\"note\"", "\"remark\"").replace("\"bytecode\": \"0x", "\"bytecode\": \"0x5b"),
    );
    launch::run(&team, &delivery).await.unwrap();
    expect(&team, folder, &[("schema", Failure)]).await;
}
