//! Follows "Make a timelock the admin", with OpenZeppelin's `TimelockController`.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use alloy_primitives::hex;
use eigenshift_team::operators::{Admission, Ejection, allow, eject};
use eigenshift_team::status::{Finding, Verdict, collect, judge};
use eigenshift_team::{Delivery, Team};
use eigenshift_testing::docs::markdown;
use eigenshift_testing::process::finish;
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::RegistryKind;

use crate::world::World;

const PAGE: &str = include_str!("../../../../docs/how-to/timelock.md");
const DELAY: Duration = Duration::from_secs(2 * 86_400);

async fn finding(team: &Team, name: &str) -> Finding {
    judge(&collect(team, None).await.unwrap()).into_iter().find(|finding| finding.name == name).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_a_timelock_becomes_the_only_admin_and_the_owner_still_admits_and_ejects() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorSet, 1).await;
    world.enrol(&team, 0, 10_000).await;
    assert_eq!(finding(&team, "timelock").await.verdict, Verdict::Warning);

    let tools = chain_tools::install(&Workspace::find().unwrap()).unwrap();
    let compiled = std::fs::read(tools.modules.join("@openzeppelin/contracts/build/contracts/TimelockController.json"));
    let compiled: serde_json::Value = serde_json::from_slice(&compiled.unwrap()).unwrap();
    let lock = team.lock().unwrap();
    let mut variables = BTreeMap::from([
        ("PATH", format!("{}:{}", tools.cast.parent().unwrap().display(), std::env::var("PATH").unwrap())),
        ("ETH_RPC_URL", world.chain_node.url().to_owned()),
        ("wallet", format!("--private-key {}", hex::encode(world.owner.to_bytes().as_slice()))),
        ("owner", team.file.owner.to_string()),
        ("bytecode", compiled["bytecode"].as_str().unwrap().to_owned()),
        ("delay", DELAY.as_secs().to_string()),
        ("registry", world.network.source.registry.to_string()),
        ("rewards", world.network.rewards.to_string()),
        ("registrar", lock.registrar.unwrap().to_string()),
        ("contract", lock.service_manager.unwrap().to_string()),
    ]);
    let page = PAGE.replace("\\\n", " ");
    let blocks = markdown::blocks(&page);
    let lines = blocks.iter().filter(|block| block.info == "sh").flat_map(|block| block.lines.iter().copied());
    let commands: Vec<&str> = lines.filter(|line| line.starts_with("cast ")).collect();
    for command in commands {
        if command.contains("\"execute(") {
            world.pass(DELAY).await;
        }
        if command.contains("$registrar ") {
            check_routine_commands(&world, &team).await;
        }
        let said = finish(Command::new("sh").args(["-c", command]).envs(&variables), STEP_TIMEOUT).success();
        if command.contains("--create") {
            let address = said.lines().find_map(|line| line.strip_prefix("contractAddress")).unwrap();
            variables.insert("timelock", address.trim().to_owned());
        } else if command.contains("permissionController()") {
            variables.insert("permissions", said.trim().to_owned());
        } else if command.contains("allocationManager()") {
            variables.insert("allocations", said.trim().to_owned());
        }
    }
    for name in ["launch", "timelock", "contract-owner"] {
        assert_eq!(finding(&team, name).await.verdict, Verdict::Ok, "{name}");
    }
    assert!(finding(&team, "timelock").await.text.ends_with("by 2 days"));
    let admission = Admission { operators: [world.operator(2)].into(), ..Admission::default() };
    assert_eq!(allow(&team, &admission, &Delivery::DryRun).await.unwrap_err().code(), "team-would-revert");
}

/// While the owner has the registrar and the contract, it needs no delay for these.
async fn check_routine_commands(world: &World, team: &Team) {
    assert_eq!(finding(team, "timelock").await.verdict, Verdict::Ok);
    let key = Delivery::Key(world.owner.clone());
    allow(team, &Admission { operators: [world.operator(1)].into(), ..Admission::default() }, &key).await.unwrap();
    world.enrol(team, 1, 10_000).await;
    eject(team, &Ejection { operators: [world.operator(0)].into(), ..Ejection::default() }, &key).await.unwrap();
    for operator in collect(team, None).await.unwrap().operators {
        assert_eq!(operator.is_registered, operator.address == world.operator(1), "{operator:?}");
    }
}
