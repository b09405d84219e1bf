//! `team init`, and a `team launch` that runs to the first release, with a mishap at each step.

use std::fs::{self, File};
use std::time::Duration;

use alloy_primitives::Address;
use eigenshift_testing::docs::markdown;
use eigenshift_testing::docs::output::{assert_shown, has_line};
use eigenshift_testing::process::{Running, finish};
use eigenshift_testing::wait::STEP_TIMEOUT;
use serde_json::json;

use super::operator::Operator;
use super::rehearsal::{PAGE, Rehearsal, publisher};
use super::{LAUNCH, assert_undersigned};
use crate::operators::write;
use crate::program::eigenshift;

const WAITING: &str = "Waiting for these transactions";

pub fn init(rehearsal: &Rehearsal, operators: &[Operator]) {
    let network = format!(
        "chain-id = 31337\nregistry-kind = {}\ncluster.confirmations = 2\n{}",
        json!(rehearsal.kind),
        rehearsal.section
    );
    write(&rehearsal.team, "network.toml", &network);
    write(&rehearsal.team, "contract.toml", "artifact = 'out/MyAvs.sol/MyAvs.json'");
    let owner = rehearsal.safe.address;
    let mut line =
        format!("eigenshift team init --network network.toml --id my-avs --channel $channel --owner {owner}");
    for number in 0..3 {
        line += &format!(" --publisher {}", publisher(number).address());
    }
    for operator in operators {
        line += &format!(" --operator {}", operator.account);
    }
    assert_shown(PAGE, "eigenshift team init", &rehearsal.run(&line).success());
}

pub async fn launch(rehearsal: &Rehearsal) {
    let asking = format!("{LAUNCH} --wait");
    let line = format!("{asking} --yes");
    let before = rehearsal.folder_listing();
    assert!(rehearsal.run(&format!("{LAUNCH} --dry-run")).success().contains("nothing was sent"));
    let unconfirmed = rehearsal.follow(&asking);
    assert!(unconfirmed.out.contains("cost on chain") && unconfirmed.err.contains("--yes"), "{unconfirmed:?}");
    assert_eq!(rehearsal.folder_listing(), before, "neither run writes anything");

    assert_shown(PAGE, &asking, &deploy(rehearsal, &line).await);
    let said = rehearsal.run(LAUNCH).success();
    assert!(!rehearsal.has_batch(), "a finished launch has no transactions: {said}");
    sign(rehearsal, &line);
}

/// Returns the output of a run that ends for lack of signatures.
async fn deploy(rehearsal: &Rehearsal, line: &str) -> String {
    let log = rehearsal.folder.path().join("interrupted.log");
    let mut interrupted = Running::start(&mut rehearsal.command(line), &log);
    interrupted.until(&log, "the launch waits for the Safe", |said| said.contains(WAITING).then_some(()));
    interrupted.kill();
    let stale = rehearsal.folder.path().join("stale.json");
    fs::rename(rehearsal.team.join("batch.json"), &stale).unwrap();

    let log = rehearsal.folder.path().join("resumed.log");
    let mut resumed = Running::start(&mut rehearsal.command(line), &log);
    let mut rounds = 0;
    let play_safe = async || {
        let has_ended = resumed.wait(Duration::ZERO).is_some();
        let said = fs::read_to_string(&log).unwrap();
        if said.matches(WAITING).count() > rounds {
            rehearsal.execute_batch().await;
            rounds += 1;
        }
        has_ended.then_some(said)
    };
    let said = rehearsal.until("the launch needs signatures", play_safe).await;
    assert!(said.contains("release-undersigned") && said.contains("--signature"), "{said}");
    let late = rehearsal.safe.execute_file(&rehearsal.payer(), &stale).await;
    assert!(late.is_err(), "the batch of the interrupted run reverts as a whole");
    said
}

fn sign(rehearsal: &Rehearsal, line: &str) {
    let stranger = rehearsal.signature(3);
    let half = rehearsal.run(&format!("{line} --signature {stranger} --signature {}", rehearsal.signature(0)));
    assert_undersigned(&half);
    assert!(half.err.contains("is not a publisher") && half.out.contains("1 of 2"), "{half:?}");
    let publish = "eigenshift team launch launch.toml --rpc $rpc --source-rpc $source_rpc --release release.wasm";
    assert_undersigned(&rehearsal.run(publish));

    let manifest = rehearsal.text("avs.toml");
    write(&rehearsal.team, "avs.toml", &manifest.replace("version = \"0.1.0\"", "version = \"0.1.1\""));
    let changed = rehearsal.run(line);
    assert!(changed.err.contains("release-plugin-changed"), "{changed:?}");
    write(&rehearsal.team, "avs.toml", &manifest);

    write(&rehearsal.team, "pasted", &format!("rejected\n\n{stranger}\n{}\n", rehearsal.signature(2)));
    let log = rehearsal.folder.path().join("signed.log");
    let mut command = rehearsal.command(line);
    command.stdin(File::open(rehearsal.team.join("pasted")).unwrap()).stdout(File::create(&log).unwrap());
    assert_eq!(Running::spawn(&mut command).exit_code(), Some(0));
    let said = fs::read_to_string(&log).unwrap();
    let shown =
        markdown::blocks(PAGE).into_iter().find(|block| block.lines.iter().any(|line| line.contains("which pins")));
    assert!(shown.unwrap().lines.iter().all(|line| has_line(&said, line)), "{said}");

    let descriptor = rehearsal.text("my-avs.toml");
    assert!(rehearsal.run(&format!("{LAUNCH} --wait")).success().contains("team sync"), "nothing is left to confirm");
    rehearsal.run(publish).success();
    assert_eq!(rehearsal.text("my-avs.toml"), descriptor);
}

#[test]
fn without_a_terminal_init_names_each_missing_flag() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "contract.toml", "artifact = 'Squares.json'\nconstructor = ['$checker', '$sender']");
    let address = Address::repeat_byte(0x11).to_string();
    let mut words = vec!["team", "init", "--network", "base", "--id", "my-avs"];
    for (flag, value) in [
        ("--owner", address.as_str()),
        ("--publisher", address.as_str()),
        ("--channel", "oci://registry.example.org/team/my-avs:stable"),
        ("--strategy", address.as_str()),
        ("--min-stake", "1 ether"),
        ("--slasher", "none"),
        ("--metadata-url", "https://example.org/my-avs.json"),
        ("--operator", address.as_str()),
    ] {
        let said = finish(&mut eigenshift(folder.path(), &words), STEP_TIMEOUT).refused();
        assert!(said.contains("init-missing-value") && said.contains(flag), "{said}");
        words.extend([flag, value]);
    }
    let said = finish(&mut eigenshift(folder.path(), &words), STEP_TIMEOUT).success();
    assert!(said.contains("team launch launch.toml --rpc URL --source-rpc URL"), "{said}");
}
