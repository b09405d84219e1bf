//! A team that has launched its AVS with an earlier release.

use eigenshift_chain::Chain;
use eigenshift_testing::process::alone;
use eigenshift_testing::releases::{self, Release};
use eigenshift_types::RegistryKind;

use super::operator::Operator;
use super::rehearsal::Rehearsal;
use super::{ALLOW, DAY_SECONDS, EJECT, LAUNCH, ask_and_wait, launch_and_join, pay_rewards};
use crate::operators::write;
use crate::program::PROGRAM;

async fn start_with_selected_release() -> Rehearsal {
    let mut rehearsal = Rehearsal::start(RegistryKind::OperatorSet).await;
    rehearsal.program = releases::program("eigenshift");
    rehearsal
}

/// The chain is not frozen, because it has EigenLayer's code. The tests of `host/team` read the files.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
async fn leaves_the_files_of_a_team() {
    let _alone = alone();
    let (mut rehearsal, operators) = launch_and_join(start_with_selected_release().await).await;
    let first_day = rehearsal.chain.head().await.unwrap().timestamp / DAY_SECONDS;
    for number in [12, 13] {
        ask_and_wait(&rehearsal, number).await;
    }
    pay_rewards(&mut rehearsal, &operators, first_day, true).await;
    rehearsal.set("operator", operators[3].account);
    rehearsal.follow_with_safe(EJECT).await;

    let frozen = Release::selected().frozen().join("team");
    std::fs::create_dir_all(&frozen).unwrap();
    std::fs::copy(operators[0].folder.join("my-avs.avs/wallet.json"), frozen.join("wallet.json")).unwrap();
    for file in ["launch.toml", "launch.lock", "my-avs.toml", "plan.json"] {
        std::fs::copy(rehearsal.team.join(file), frozen.join(file)).unwrap();
    }
}

/// Today's program would derive other addresses if its contracts have changed, so it must follow the lock file.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn mixed_a_launch_of_the_previous_release_is_not_repeated_and_admits_another_operator() {
    let _alone = alone();
    let mut rehearsal = start_with_selected_release().await;
    // Today's `Fees` would count as an upgrade, whose prices the launch sets.
    write(&rehearsal.team, "out/MyAvs.sol/MyAvs.json", include_str!("../geth/PaidSquares-0.4.json"));
    let operators = Operator::prepare_four(&rehearsal).await;
    rehearsal.write_launch_file(&operators[..3]);
    rehearsal.follow_with_safe(LAUNCH).await;
    let addresses =
        |rehearsal: &Rehearsal| ["registrar", "checker", "service-manager"].map(|key| rehearsal.locked(key));
    let before = addresses(&rehearsal);

    rehearsal.program = PROGRAM.into();
    let said = rehearsal.run(LAUNCH).success();
    assert!(!rehearsal.has_batch(), "a finished launch has no transactions: {said}");
    rehearsal.set("operator", operators[3].account);
    rehearsal.set("sender", operators[3].sender.address());
    rehearsal.follow_with_safe(ALLOW).await;
    let said = rehearsal.follow(ALLOW).success();
    assert!(!rehearsal.has_batch(), "the operator is admitted: {said}");
    assert_eq!(addresses(&rehearsal), before);
}
