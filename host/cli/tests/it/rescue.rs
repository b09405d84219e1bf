//! A fix, a rollback or an unlock answers the questions that a bug hit: four processes, judged at the contract.

mod contract;
mod diagnosis;
pub mod team;

use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_engine::status::{AvsStatus, Cause};
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::nodes::Anvil;
use eigenshift_testing::process::alone;
use eigenshift_testing::targets::report;
use eigenshift_testing::wait::Wait;

use self::team::{HIT, NO_BUG, OBSERVER, PLAIN, SHORT_ATTEMPTS, Team};
use crate::nodes::{OPERATORS, Workspace};
use crate::questions::troubleshooting_commands;

/// The cursor stays 64 blocks behind the final block, and moves in steps of 256.
const BLOCKS_TO_MOVE_CURSOR: usize = 330;

/// The versions' manifests omit `rollback`, so only a fix can help.
async fn without_rollbacks(plugin: &str, settings: &str) -> Team {
    Team::start(Workspace::new().await, plugin, NO_BUG, settings).await
}

/// Ships a bug, and asks questions that it leaves open.
async fn strand(team: &mut Team, bug: &str) {
    team.ship(bug).await;
    team.ask(HIT).await;
    team.until_open(HIT + usize::from(bug == "wrong-filter")).await;
}

async fn fix(team: &mut Team, bug: &str) -> Duration {
    team.ship(NO_BUG).await;
    let latency = team.until_rescued(&format!("{bug}, from the fix's activation")).await;
    assert_eq!(team.max_digests_per_task(), 1, "{bug}");
    latency
}

async fn until_attempts_failed(team: &Team) {
    let have_failed = |status: &AvsStatus| status.questions.waiting + status.questions.declined >= HIT;
    team.until_all("the questions are listed as waiting or declined", have_failed).await;
}

/// Ships each bug and then its fix, with default settings. Returns the longest time to a first rescued answer.
async fn fix_at_once(plugin: &str, bugs: &[&str]) -> Duration {
    let mut team = without_rollbacks(plugin, "").await;
    let mut slowest = Duration::ZERO;
    for bug in bugs {
        strand(&mut team, bug).await;
        slowest = slowest.max(fix(&mut team, bug).await);
    }
    slowest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fix_answers_the_questions_that_its_bug_hit() {
    let _alone = alone();
    let mut team = without_rollbacks(PLAIN, "").await;
    strand(&mut team, "trap-in-on-task-request").await;
    let tx = diagnosis::find_and_replay_the_panic(&team).await;
    fix(&mut team, "trap-in-on-task-request").await;
    diagnosis::find_the_answer(&team, tx).await;
    strand(&mut team, "wrong-submit").await;
    fix(&mut team, "wrong-submit").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_the_first_rescued_answer_is_on_chain_within_30_seconds_of_the_activation() {
    let _alone = alone();
    let bugs = ["wrong-filter", "wrong-submit", "trap-in-on-trigger", "trap-in-on-task-request"];
    let slowest = fix_at_once(PLAIN, &bugs).await.max(fix_at_once(OBSERVER, &["trap-in-observe"]).await);
    report("the slowest first answer after a fix", slowest, Duration::from_secs(30));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_fix_answers_questions_that_wait_were_declined_or_are_behind_the_cursor() {
    let _alone = alone();
    let mut team = without_rollbacks(PLAIN, SHORT_ATTEMPTS).await;
    for bug in ["trap-in-on-trigger", "trap-in-on-task-request", "wrong-submit", "refused-event", "refused-submit"] {
        strand(&mut team, bug).await;
        until_attempts_failed(&team).await;
        fix(&mut team, bug).await;
    }

    strand(&mut team, "wrong-filter").await;
    let workspace = &team.cluster.workspace;
    let asked_at = workspace.chain.head().await.unwrap().block.number;
    (0..BLOCKS_TO_MOVE_CURSOR).for_each(|_| workspace.chain_node.mine());
    let has_passed = |status: &AvsStatus| status.questions.sweep.as_ref().is_some_and(|sweep| sweep.cursor > asked_at);
    team.until_all("the cursor has passed the questions", has_passed).await;
    // The first fix is itself broken.
    team.ship("trap-in-on-task-request").await;
    team.until_open(HIT).await;
    fix(&mut team, "wrong-filter, then a trap").await;
}

async fn roll_back_automatically(team: &mut Team, bug: &str) {
    let working = team.active_bundle().await;
    team.manifest.insert("rollback".to_owned(), true.into());
    team.ship(bug).await;
    team.manifest.remove("rollback");
    team.ask(HIT).await;
    assert_eq!(team.until_activation().await, working, "{bug}");
    team.until_rescued(&format!("{bug}, from the rollback")).await;
    assert_eq!(team.max_digests_per_task(), 1, "{bug}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_an_automatic_rollback_answers_the_questions_that_caused_it() {
    let _alone = alone();
    let mut team = Team::start(Workspace::new().await, PLAIN, NO_BUG, "").await;
    for bug in ["trap-in-on-task-request", "trap-in-on-trigger"] {
        roll_back_automatically(&mut team, bug).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_rollback_or_a_fix_answers_the_questions_whose_observation_trapped() {
    let _alone = alone();
    let bug = "trap-in-observe";
    let mut team = Team::start(Workspace::new().await, OBSERVER, NO_BUG, "").await;
    roll_back_automatically(&mut team, bug).await;
    strand(&mut team, bug).await;
    until_attempts_failed(&team).await;
    fix(&mut team, bug).await;
}

/// Waits until an operator has signed each open question, and so has locked its answer.
async fn until_signed(team: &Team, number: usize) {
    let workspace = &team.cluster.workspace;
    for index in team.contract.open.keys().copied() {
        let is_signature = |line: &serde_json::Value| line["event"] == "signature" && line["task"] == index;
        let has_signed = async || workspace.audit(number).iter().any(is_signature).then_some(());
        workspace.until(&format!("operator {number} signs task {index}"), has_signed).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_operators_unlock_a_wrong_digest_and_a_wrong_response_as_the_page_says() {
    const PAGE: &str = include_str!("../../../../docs/operators/troubleshoot.md");
    let _alone = alone();
    let commands = troubleshooting_commands("Unlock a question");
    let (unlock, previews) = commands.split_last().unwrap();
    // The window lets every operator sign, so that each has a lock.
    let mut team = without_rollbacks(PLAIN, &format!("{SHORT_ATTEMPTS}\nwindow = '5s'")).await;
    for bug in ["wrong-digest", "wrong-response"] {
        strand(&mut team, bug).await;
        let faulty = team.active_bundle().await.to_string();
        let run = |team: &Team, number: usize, command: &str| {
            let line = command.replace("BUNDLE", &faulty);
            team.cluster.workspace.command(number, &line.split(' ').skip(1).collect::<Vec<_>>()).success()
        };
        for number in 1..=OPERATORS {
            until_signed(&team, number).await;
        }
        team.ship(NO_BUG).await;
        let is_locked =
            |status: &AvsStatus| serde_json::to_string(&status.questions).unwrap().contains("locked-answer");
        team.until_all("the status names the cause", is_locked).await;
        for number in 1..=OPERATORS {
            let said: String = previews.iter().map(|command| run(&team, number, command)).collect();
            assert!(said.contains(&faulty) && said.contains("--accept-two-answers"), "{said}");
            assert_shown(PAGE, "task unlock", &said);
        }

        // Neither the previews nor half of the stake release the questions.
        assert_shown(PAGE, "--accept-two-answers", &run(&team, 1, unlock));
        run(&team, 2, unlock);
        team.ask(0).await;
        team.until_open(HIT).await;
        run(&team, 3, unlock);
        team.until_rescued(&format!("{bug}, from the third unlock")).await;
    }
    assert_eq!(team.max_digests_per_task(), 2);
}

/// Starts a cluster whose first version traps on [`HIT`] questions, and waits until only those are open.
async fn with_waiting_questions() -> Team {
    let mut team = Team::start(Workspace::new().await, PLAIN, "trap-in-on-task-request", SHORT_ATTEMPTS).await;
    team.ask(HIT).await;
    team.until_open(HIT).await;
    team.until_all("the questions wait", |status| status.questions.waiting == HIT && status.questions.open == HIT)
        .await;
    team
}

async fn rejoin_without_disk(team: &mut Team, number: usize) {
    let cluster = &mut team.cluster;
    assert_eq!(cluster.operators.remove(&number).unwrap().stop(), Some(0));
    let workspace = &cluster.workspace;
    workspace.lose_disk(number);
    cluster.operators.insert(number, workspace.start(number));
    let node = workspace.until("the new node runs", async || workspace.status(number).await).await.node;
    let votes = |status: &AvsStatus| {
        status.members.len() == OPERATORS && status.members.iter().any(|member| member.node == node && member.voter)
    };
    team.until_all("the new node has replaced the old one", votes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_operators_that_lost_their_guards_sign_earlier_questions_only_after_an_unlock() {
    const UNLOCK: [&str; 4] = ["task", "unlock", "--lost-guard", "--accept-two-answers"];
    let _alone = alone();
    let mut team = with_waiting_questions().await;
    for number in [3, 4] {
        rejoin_without_disk(&mut team, number).await;
    }
    team.ship(NO_BUG).await;
    assert!(team.deploy_output.contains(&format!("will reopen: {HIT} ")), "{}", team.deploy_output);
    let workspace = &team.cluster.workspace;
    let is_blocked = |status: &AvsStatus| {
        status.questions.groups.iter().any(|group| group.diagnosis.cause == Cause::LostGuard && group.count == HIT)
    };
    workspace.until("the status names the cause", async || workspace.status(3).await.filter(is_blocked)).await;
    assert!(workspace.command(3, &["task", "questions"]).success().contains("task unlock --lost-guard"));
    assert!(workspace.command(1, &UNLOCK).refused().contains("no open question needs this unlock"));
    assert!(workspace.command(3, &UNLOCK[..3]).success().contains("nothing has changed"));

    // A new question needs no unlock, and the preview has released no earlier one.
    team.ask(0).await;
    team.until_open(HIT).await;
    let said = team.cluster.workspace.command(3, &UNLOCK).success();
    assert!(said.contains(&format!("unlocked {HIT} questions")), "{said}");
    team.until_rescued("lost guards, from the unlock").await;
    assert_eq!(team.cluster.workspace.audit(3).iter().filter(|line| line["event"] == "unlock").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_leaving_operator_is_warned_and_a_majority_abandons_the_questions_before_a_block() {
    let _alone = alone();
    let team = with_waiting_questions().await;
    let workspace = &team.cluster.workspace;
    let abandon = |number, block: u64| workspace.command(number, &["task", "abandon", "--before", &block.to_string()]);
    let next = workspace.chain.head().await.unwrap().block.number + 1;
    for (block, expected) in [(0, "no waiting question"), (next, "2 more of the voters"), (next, "no waiting question")]
    {
        let said = abandon(1, block).success();
        assert!(said.contains(expected), "{expected}: {said}");
    }
    for step in ["pause", "remove"] {
        let said = workspace.command(4, &["avs", step, "price-oracle"]);
        assert!(said.code == Some(0) && said.err.contains("open questions need this operator"), "{said:#?}");
    }
    // The leader may be changing.
    for number in [2, 3] {
        workspace.until("a vote", async || abandon(number, next).code.filter(|code| *code == 0)).await;
    }
    let are_closed = async || workspace.status(1).await.filter(|status| status.questions.waiting == 0);
    workspace.until("the questions are abandoned", are_closed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_version_adds_a_second_instance_of_the_contract_and_both_get_their_answers() {
    let _alone = alone();
    let mut team = Team::start(Workspace::new().await, PLAIN, NO_BUG, "").await;
    team.contract.ask(&team.cluster.workspace, 2).await;
    team.until_open(0).await;
    // These have the indexes of the first contract's past and future questions.
    team.second_contract.ask(&team.cluster.workspace, 4).await;
    team.manifest.insert("numbering".to_owned(), "contract".into());
    team.manifest["config"]["second-contract"]["default"] = team.second_contract.address.to_string().into();
    team.ship(NO_BUG).await;
    for contract in [&mut team.second_contract, &mut team.contract] {
        contract.ask(&team.cluster.workspace, 5).await;
        contract.until_at_most_open(&team.cluster.workspace, 0).await;
    }
    assert_eq!(team.max_digests_per_task(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: `cargo xtask test extra-long`"]
async fn extra_long_1100_questions_that_arrive_while_a_web_service_is_down_are_all_answered() {
    /// The simulator has larger backlogs. Here, each question takes a second of CPU time.
    const QUESTIONS: usize = 1_100;
    /// Ledger version 4 evicts the questions beyond this number.
    const FORMER_LIMIT: usize = 1_024;
    /// Twice the longest backoff of a question.
    const PROGRESS: Wait = Wait { timeout: Duration::from_secs(600), interval: Duration::from_secs(1) };
    let _alone = alone();
    let workspace = Workspace::with_chain(Anvil::FAST_FINALITY, Duration::from_secs(1)).await;
    let mut team = Team::start(workspace, OBSERVER, NO_BUG, "").await;
    let Team { cluster, contract, is_service_up, .. } = &mut team;
    let workspace = &cluster.workspace;
    is_service_up.store(false, Ordering::SeqCst);
    contract.ask(workspace, QUESTIONS).await;
    let mut waiting = 0;
    while waiting <= FORMER_LIMIT {
        let more = async || workspace.status(1).await.filter(|status| status.questions.waiting > waiting);
        waiting = workspace.until(&format!("more than {waiting} questions wait"), more).await.questions.waiting;
    }
    assert_eq!(contract.count_open(workspace).await, QUESTIONS);

    is_service_up.store(true, Ordering::SeqCst);
    while !contract.open.is_empty() {
        let open = contract.open.len();
        let fewer = async || (contract.count_open(workspace).await < open).then_some(());
        let progress = PROGRESS.until_async(&format!("fewer than {open} questions are open"), fewer).await;
        progress.unwrap_or_else(|error| panic!("{error}\n{}", workspace.logs()));
    }
    assert_eq!(team.max_digests_per_task(), 1);
}
