//! Four node processes on a real chain. Some are killed in the middle of a task.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use eigenshift_engine::status::TaskStatus;
use eigenshift_testing::nodes::Anvil;
use eigenshift_testing::process::{Running, alone};
use eigenshift_testing::targets::report;
use eigenshift_types::{Certificate, NodeId, Outcome};
use serde_json::Value;

use crate::nodes::{BASE_BLOCK_INTERVAL, OPERATORS, Workspace};
use crate::program::{eigenshift, is_healthy_or_slow};

const FEEDS: [&str; 3] = ["EUR/USD", "EUR/GBP", "EUR/JPY"];

/// Leaders that are killed between sending a result and its receipt. `cargo xtask endurance` asks for 50.
const KILLS: usize = 1;

/// How many tasks may end unobserved before a test gives up killing a leader in the middle of one.
const MAX_MISSED_TASKS: usize = 10;

/// How soon a task is confirmed after a leadership transfer. `cargo xtask endurance`, which runs nothing else meanwhile, asks for 10 s.
const MAX_TASK_LATENCY: Duration = Duration::from_secs(20);

/// A running cluster, and the number of tasks that it must complete.
pub struct Cluster {
    pub workspace: Workspace,
    pub operators: BTreeMap<usize, Running>,
    /// The operator of each node.
    pub numbers: BTreeMap<NodeId, usize>,
    pub asked: usize,
}

impl Cluster {
    async fn start() -> Self {
        Self::start_at(Workspace::new().await).await
    }

    pub async fn start_at(workspace: Workspace) -> Self {
        // The bootstrap node starts last: until then the others keep retrying their joins.
        let operators = (1..=OPERATORS).rev().map(|number| (number, workspace.start(number))).collect();
        let mut numbers = BTreeMap::new();
        for number in 1..=OPERATORS {
            let probe = async || {
                let status = workspace.status(number).await?;
                let voters = status.members.iter().filter(|member| member.voter).count();
                (voters == OPERATORS).then_some(status.node)
            };
            numbers.insert(workspace.until(&format!("operator {number} sees four voters"), probe).await, number);
        }
        assert_eq!(numbers.len(), OPERATORS, "two operators with the same node id");
        Self { workspace, operators, numbers, asked: 0 }
    }

    fn any_running(&self) -> usize {
        *self.operators.keys().next().unwrap()
    }

    /// Creates a task, each time through another operator.
    pub async fn ask(&mut self) {
        let running: Vec<usize> = self.operators.keys().copied().collect();
        self.ask_through(running[self.asked % running.len()]).await;
    }

    async fn ask_through(&mut self, operator: usize) {
        self.workspace.send(operator, FEEDS[self.asked % FEEDS.len()], &format!("request-{}", self.asked)).await;
        self.asked += 1;
    }

    /// Waits until an operator knows the last requested task, and all tasks are confirmed on chain. The contract numbers tasks
    /// from 0.
    pub async fn all_answered(&self, number: usize) -> Vec<TaskStatus> {
        let probe = async || {
            let tasks = self.workspace.tasks(number).await?;
            let created = tasks.iter().map(|task| task.index as usize + 1).max().unwrap_or_default();
            (created >= self.asked && tasks.iter().all(|task| matches!(task.outcome, Some(Outcome::Finalized { .. }))))
                .then_some(tasks)
        };
        self.workspace.until(&format!("operator {number} sees the answers to {} tasks", self.asked), probe).await
    }

    /// Creates a task, waits until it is in one of these phases, and kills its aggregator's process. No block brings the
    /// task's result once the task was seen open. If it ends between two polls, another task takes its place.
    async fn kill_leader_of_task(&mut self, phases: &[&str]) -> usize {
        let observer = self.any_running();
        for _ in 0..MAX_MISSED_TASKS {
            self.ask().await;
            let probe = async || {
                let tasks = self.workspace.tasks(observer).await?;
                self.workspace.set_mining(tasks.iter().all(|task| task.phase != "open"));
                let is_missed =
                    tasks.iter().any(|task| task.index as usize + 1 == self.asked && task.outcome.is_some());
                let found = tasks.into_iter().find(|task| phases.contains(&task.phase.as_str()));
                (found.is_some() || is_missed).then_some(found)
            };
            let found = self.workspace.until(&format!("a task is {phases:?}"), probe).await;
            let Some(task) = found else { continue };
            let leader = self.numbers[&task.aggregator];
            self.operators.remove(&leader).unwrap().kill();
            self.workspace.set_mining(true);
            eprintln!("task {} was {}: operator {leader}, its leader, is killed", task.index, task.phase);
            return leader;
        }
        panic!("none of {MAX_MISSED_TASKS} tasks was seen {phases:?}\n{}", self.workspace.report().await);
    }

    /// The operator that leads now.
    async fn leader(&self) -> usize {
        let observer = self.any_running();
        let leader =
            self.workspace.until("there is a leader", async || self.workspace.status(observer).await?.leader).await;
        self.numbers[&leader]
    }

    /// Waits until the others see that an operator can do its duty.
    pub async fn until_healthy(&self, number: usize) {
        let observer = self.operators.keys().copied().find(|other| *other != number).unwrap();
        let probe = async || {
            let status = self.workspace.status(observer).await?;
            status
                .members
                .iter()
                .any(|member| self.numbers.get(&member.node) == Some(&number) && member.fit)
                .then_some(())
        };
        self.workspace.until(&format!("operator {number} is healthy"), probe).await;
    }

    /// Waits until an operator that lost its place has joined again under a new node id, and completes a task.
    async fn until_joined_again(&mut self, number: usize) {
        let joined = async || {
            let status = self.workspace.status(number).await?;
            let all = status.members.len() == OPERATORS && status.members.iter().all(|member| member.voter);
            all.then_some(status.node)
        };
        let node = self.workspace.until(&format!("operator {number} has joined again"), joined).await;
        assert_eq!(self.numbers.insert(node, number), None, "the node id is not new");
        self.until_healthy(number).await;
        self.ask().await;
        self.all_answered(number).await;
    }

    /// Kills the leader's process.
    async fn kill_leader(&mut self) -> usize {
        let leader = self.leader().await;
        self.operators.remove(&leader).unwrap().kill();
        leader
    }

    /// Starts a killed operator again with the same data, and waits until its ledger is up to date.
    pub async fn restart(&mut self, number: usize) {
        let before = self.workspace.status(self.any_running()).await.unwrap();
        self.operators.insert(number, self.workspace.start(number));
        let probe = async || self.workspace.status(number).await.filter(|status| status.applied >= before.applied);
        let status = self.workspace.until(&format!("operator {number} is back"), probe).await;
        assert_eq!(self.numbers[&status.node], number, "it came back as another node: {status:?}");
        assert_eq!(status.halted, None);
        let members = |members: &[eigenshift_engine::status::MemberStatus]| -> Vec<(NodeId, bool)> {
            members.iter().map(|member| (member.node, member.voter)).collect()
        };
        assert_eq!(members(&status.members), members(&before.members), "its return changed the membership");
    }

    /// Checks that each request made one task, confirmed once, in the ledger of every running operator and on chain.
    async fn check(&self) {
        let tasks = self.all_answered(self.any_running()).await;
        for task in &tasks {
            assert!(matches!(task.outcome, Some(Outcome::Finalized { .. })), "{task:?}");
            assert_eq!((task.phase.as_str(), task.disputed), ("finalized", false), "{task:?}");
        }
        let outcomes = |tasks: &[TaskStatus]| -> BTreeMap<u32, Option<Outcome>> {
            tasks.iter().map(|task| (task.index, task.outcome.clone())).collect()
        };
        for number in self.operators.keys().copied() {
            assert_eq!(outcomes(&self.all_answered(number).await), outcomes(&tasks), "operator {number}");
        }
        let once: BTreeMap<usize, usize> = (0..self.asked).map(|index| (index, 1)).collect();
        assert_eq!(
            self.workspace.answers_on_chain().await,
            once,
            "one task per accepted request, with one answer on chain"
        );
        self.check_audit(&tasks).await;
    }

    /// Checks that the audit trails of all operators, also of killed ones, have the signatures, transactions and requests
    /// that made these tasks, the operators' joins, and the plugin that is active.
    async fn check_audit(&self, tasks: &[TaskStatus]) {
        let trails: Vec<Vec<Value>> = (1..=OPERATORS).map(|number| self.workspace.audit(number)).collect();
        let all = |event: &'static str| trails.iter().flatten().filter(move |line| line["event"] == event);
        for task in tasks {
            for Certificate { digest, signers, .. } in &task.certificates {
                let is_signature = |line: &&Value| line["task"] == task.index && line["digest"] == digest.to_string();
                let signed = all("signature").filter(is_signature).count();
                assert!(signed >= signers.count(), "{signed} lines for {task:?}");
            }
            let Some(Outcome::Finalized { tx, .. }) = &task.outcome else { continue };
            let sent = all("transaction").find(|line| line["tx"] == tx.to_string());
            assert_eq!(sent.map(|line| &line["calldata"]), Some(&self.workspace.transaction(*tx).await["input"]));
        }
        let active = self.workspace.status(self.any_running()).await.unwrap().bundles.active.to_string();
        for (number, trail) in (1..).zip(&trails) {
            let count = |event: &str| trail.iter().filter(|line| line["event"] == event).count();
            let nodes = self.numbers.values().filter(|joined| **joined == number).count();
            assert!(count("join") >= nodes, "operator {number} joined with {nodes} nodes");
            for event in ["bundle-approved", "bundle-active"] {
                let is_known = trail.iter().any(|line| line["event"] == event && line["bundle"] == active);
                assert!(is_known, "operator {number} has no line {event}");
            }
            let mut signed = BTreeMap::new();
            for line in trail.iter().filter(|line| line["event"] == "signature") {
                let key = (line["task"].as_u64(), line["key"].as_str());
                assert_eq!(signed.insert(key, &line["digest"]), None, "two signatures for one task and key");
            }
        }
        let is_request = |line: &&Value| line["path"] == "/v1/avs/price-oracle/tasks" && line["status"] == 200;
        assert!(all("admin-call").filter(is_request).count() >= self.asked);
    }
}

/// The result needs the signatures of three of the four.
#[tokio::test(flavor = "multi_thread")]
async fn manifests_that_differ_only_in_line_endings_give_a_verifiable_result() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    workspace.save_manifest_again(2, |text| text.replace('\n', "\r\n"));
    workspace.save_manifest_again(3, |text| format!("\u{feff}{text}\n\n"));
    let mut cluster = Cluster::start_at(workspace).await;
    let refused = cluster.workspace.command(4, &["task", "send", "eur/usd"]).refused();
    assert!(
        refused.contains("422 transaction-reverted: task creation reverted in simulation: UnknownFeed"),
        "{refused}"
    );
    let said = cluster.workspace.command(4, &["task", "send", "EUR/USD", "--wait"]).success();
    assert!(said.contains("\ntask 0\n"), "{said}");
    // Operator 1 verifies the result below, and may learn of it later than operator 4.
    cluster.asked += 1;
    cluster.all_answered(1).await;
    let is_said =
        |number| cluster.workspace.written(number).contains("differs from the cluster's only in line endings");
    cluster.workspace.until("both nodes say so", async || (is_said(2) && is_said(3)).then_some(())).await;
    let answer = said.lines().last().unwrap();
    let verified = cluster.workspace.command(1, &["task", "verify", "0"]).success();
    assert!(verified.starts_with(answer) && verified.contains("signed by a stake of"), "{said}{verified}");
    for part in ["verified: the digest 0x", "The node has derived each digest"] {
        assert!(verified.contains(part), "{verified}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_every_task_is_confirmed_once_although_leaders_are_killed() {
    let _alone = alone();
    let began = Instant::now();
    let step = |what: &str| eprintln!("{:>5.1} s: {what}", began.elapsed().as_secs_f64());
    let mut cluster = Cluster::start().await;
    step("four voters");
    for _ in 0..2 {
        cluster.ask().await;
    }
    let survivor = cluster.any_running();
    cluster.all_answered(survivor).await;
    step("two tasks");

    let killed = cluster.kill_leader_of_task(&["open", "submitting"]).await;
    cluster.ask().await;
    let survivor = cluster.any_running();
    cluster.all_answered(survivor).await;
    step("two more without the killed operator");
    cluster.restart(killed).await;
    step("it is back");

    for _ in 0..std::env::var("EIGENSHIFT_KILLS").map_or(KILLS, |text| text.parse().unwrap()) {
        let killed = cluster.kill_leader_of_task(&["submitting"]).await;
        let survivor = cluster.any_running();
        cluster.all_answered(survivor).await;
        step("another one without the one killed while it submitted");
        cluster.restart(killed).await;
        step("it is back");
    }

    cluster.check().await;
    assert_eq!(cluster.workspace.waiting_transactions().await, 0, "no transaction waits behind a missing nonce");
    for (number, operator) in &mut cluster.operators {
        assert_eq!(operator.stop(), Some(0), "operator {number} at SIGTERM");
    }
    step("all have ended");
}

/// Runs one task in each turn while nobody reaches one operator. Returns the time of the slowest task.
async fn transfer_leadership_with_broken_links(turns: usize) -> Duration {
    let mut slowest = Duration::ZERO;
    let _alone = alone();
    let mut cluster = Cluster::start().await;
    cluster.ask().await;
    cluster.all_answered(1).await;
    for turn in 0..turns {
        // Leadership moves after each task, so each operator's turn comes while nobody reaches it.
        let victim = turn * 3 % OPERATORS + 1;
        let witness = victim % OPERATORS + 1;
        cluster.workspace.set_link(victim, false);
        let asked = Instant::now();
        cluster.ask_through(witness).await;
        cluster.all_answered(witness).await;
        let took = asked.elapsed();
        eprintln!("nobody reaches operator {victim}: answered after {:.1} s", took.as_secs_f64());
        slowest = slowest.max(took);
        cluster.workspace.set_link(victim, true);
    }
    cluster.check().await;
    slowest
}

/// Each operator is unreachable once. Only `cargo xtask endurance`, which asks for 100 leadership transfers, checks how soon.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_task_is_confirmed_soon_after_each_leadership_transfer_despite_one_way_links() {
    let turns = std::env::var("EIGENSHIFT_HAND_OVERS").ok().map(|turns| turns.parse().unwrap());
    let slowest = transfer_leadership_with_broken_links(turns.unwrap_or(OPERATORS)).await;
    assert!(turns.is_none() || slowest < MAX_TASK_LATENCY / 2, "{slowest:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_links_that_break_one_way_delay_no_task_for_long() {
    report("the slowest task", transfer_leadership_with_broken_links(10).await, MAX_TASK_LATENCY);
}

/// Runs a task for each operator while nobody reaches operator 1. Returns the time of the slowest task.
async fn answer_with_an_unreachable_bootstrap_node() -> Duration {
    let mut slowest = Duration::ZERO;
    let _alone = alone();
    let workspace = Workspace::new().await;
    workspace.hide(1);
    let mut cluster = Cluster::start_at(workspace).await;
    let log = cluster.workspace.log(1);
    let warning = "other operators may not reach this node: https://127.0.0.1:";
    let is_told = async || std::fs::read_to_string(&log).unwrap().contains(warning).then_some(());
    cluster.workspace.until("operator 1 is told", is_told).await;
    for _ in 0..OPERATORS {
        let asked = Instant::now();
        cluster.ask_through(2).await;
        cluster.all_answered(2).await;
        slowest = slowest.max(asked.elapsed());
    }
    slowest
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_bootstrap_node_with_a_wrong_url_is_told_and_its_cluster_keeps_working() {
    answer_with_an_unreachable_bootstrap_node().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_a_bootstrap_node_with_a_wrong_url_delays_no_task_for_long() {
    report("the slowest task", answer_with_an_unreachable_bootstrap_node().await, MAX_TASK_LATENCY);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_each_node_stops_before_a_service_manager_would_kill_it() {
    const STOP_TIMEOUT: Duration = Duration::from_secs(20);
    let _alone = alone();
    let mut cluster = Cluster::start().await;
    cluster.ask().await;
    for (number, operator) in &mut cluster.operators {
        let start = Instant::now();
        assert_eq!(operator.stop(), Some(0));
        report(&format!("stopping operator {number}"), start.elapsed(), STOP_TIMEOUT);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_whose_creation_was_sent_by_a_killed_leader_is_created_once() {
    let _alone = alone();
    let mut cluster = Cluster::start_at(Workspace::with_chain(Anvil::FAST_FINALITY, BASE_BLOCK_INTERVAL).await).await;
    // The leader has logged the transaction that creates the task on chain. It dies before a block has the transaction.
    cluster.workspace.set_mining(false);
    cluster.ask().await;
    let killed = cluster.kill_leader().await;
    cluster.workspace.set_mining(true);
    let survivor = cluster.any_running();
    cluster.all_answered(survivor).await;
    cluster.check().await;
    cluster.restart(killed).await;
    cluster.ask().await;
    cluster.all_answered(killed).await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_command_that_waits_follows_the_transaction_that_replaces_a_lost_one() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    // The leader that sends the transaction must be the one that is killed, so a stall must not cause an election.
    for number in 1..=OPERATORS {
        workspace.edit(number, |config| config["node"]["election"] = "1500ms".into());
    }
    let mut cluster = Cluster::start_at(workspace).await;
    let follower = cluster.leader().await % OPERATORS + 1;
    cluster.workspace.set_mining(false);
    let log = cluster.workspace.folder.path().join("send.log");
    let said = || std::fs::read_to_string(&log).unwrap();
    let mut send = eigenshift(cluster.workspace.folder.path(), ["task", "send", "EUR/USD", "--wait", "--config"]);
    let mut send = Running::start(send.arg(cluster.workspace.config(follower)), &log);
    cluster.workspace.until("the transaction is sent", async || said().contains("planned").then_some(())).await;
    cluster.kill_leader().await;
    cluster.workspace.drop_transactions().await;
    cluster.workspace.set_mining(true);
    let ended = cluster.workspace.until("the command ends", async || send.wait(Duration::ZERO)).await;
    assert!(ended.success() && said().contains(" replaces it\ntask 0\n"), "{}", said());

    // The contract's refusal has its name.
    let refused = cluster.workspace.command(follower, &["task", "send", "eur/usd"]).refused();
    assert!(refused.contains("UnknownFeed") && !refused.contains("0x08a47fe2"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_no_task_is_lost_while_an_endpoint_dies_a_node_stops_and_the_bootstrap_node_loses_its_disk() {
    let _alone = alone();
    let mut cluster = Cluster::start().await;
    cluster.ask().await;

    let cut_off = cluster.leader().await;
    cluster.workspace.set_chain(cut_off, false);
    cluster.ask().await;
    cluster.ask().await;
    let other = cluster.operators.keys().copied().find(|number| *number != cut_off).unwrap();
    cluster.all_answered(other).await;
    cluster.workspace.set_chain(cut_off, true);
    cluster.until_healthy(cut_off).await;

    let leader = cluster.leader().await;
    cluster.ask().await;
    assert_eq!(cluster.operators.remove(&leader).unwrap().stop(), Some(0));
    cluster.ask().await;
    cluster.all_answered(cluster.any_running()).await;
    cluster.restart(leader).await;
    cluster.until_healthy(leader).await;

    assert_eq!(cluster.operators.remove(&1).unwrap().stop(), Some(0));
    cluster.workspace.lose_disk(1);
    cluster.ask().await;
    cluster.operators.insert(1, cluster.workspace.start(1));
    cluster.until_joined_again(1).await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_no_task_is_lost_while_stakes_change_all_the_time_and_a_node_loses_its_raft_log() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    // While anvil mines a block, a call at its head can return the next block's stakes, even if it names the head by its hash.
    workspace.edit(1, |config| {
        config["avs"][0]["cluster"].as_table_mut().unwrap().insert("confirmations".to_owned(), 1.into());
    });
    let mut cluster = Cluster::start_at(workspace).await;
    let _changing = cluster.workspace.change_stakes().await;
    // The ledger holds 64 operator sets, and most tasks here bring their own.
    for _ in 0..11 {
        for _ in 0..6 {
            cluster.ask().await;
        }
        cluster.all_answered(1).await;
    }
    while cluster.all_answered(1).await.len() == cluster.asked {
        assert!(cluster.asked < 200, "the oldest tasks are evicted for new operator sets");
        cluster.ask().await;
    }

    assert_eq!(cluster.operators.get_mut(&4).unwrap().stop(), Some(0));
    std::fs::remove_dir_all(cluster.workspace.data(4).join("raft")).unwrap();
    cluster.operators.insert(4, cluster.workspace.start(4));
    let commands = "`eigenshift avs remove price-oracle --force`, then `eigenshift avs add price-oracle` rejoins";
    let refused = async || cluster.workspace.command(4, &["avs", "list"]).out.contains(commands).then_some(());
    cluster.workspace.until("operator 4 may not vote again", refused).await;
    cluster.ask_through(1).await;
    cluster.workspace.command(4, &["avs", "remove", "price-oracle", "--force"]).success();
    cluster.workspace.command(4, &["avs", "add", "price-oracle"]).success();
    cluster.until_joined_again(4).await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_has_one_process_at_a_time() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    let mut bootstrap_node = workspace.start(1);
    let votes = async || workspace.status(1).await?.members.iter().any(|member| member.voter).then_some(());
    workspace.until("the bootstrap node votes", votes).await;
    let said = workspace.command(1, &["run"]).refused();
    assert!(said.contains("is in use by another process"), "{said}");

    // The first process still runs and replies.
    let shown = workspace.command(1, &["status"]).success();
    assert!(shown.contains("price-oracle on chain 31337") && shown.contains("voter"), "{shown}");
    let json: Value = serde_json::from_str(&workspace.command(1, &["status", "--json"]).success()).unwrap();
    assert_eq!(json["status"]["members"].as_array().map(Vec::len), Some(1));
    assert_eq!(bootstrap_node.stop(), Some(0));

    // The node has stopped, but its admin token still exists. The error asks whether the node is running.
    for words in [&["status"][..], &["task", "send", "EUR/USD"]] {
        let said = workspace.command(1, words).refused();
        assert!(said.contains("is the node running"), "{said}");
    }
    // A node must not start without its guard: it would not know what it has signed. With a damaged identity, it would
    // not know which node it is.
    let avs = workspace.data(1).join("avs/price-oracle");
    for (name, damaged) in [("identity", Some("garbage")), ("guard.redb", Some("garbage")), ("guard.redb", None)] {
        let file = avs.join(name);
        let aside = avs.join("aside");
        std::fs::rename(&file, &aside).unwrap();
        if let Some(bytes) = damaged {
            std::fs::write(&file, bytes).unwrap();
        }
        let said = workspace.command(1, &["run"]);
        let what = name.trim_end_matches(".redb");
        let reason = said.err.lines().find(|line| line.starts_with("eigenshift: "));
        assert!(said.code == Some(1) && reason.is_some_and(|line| line.contains(what)), "{said:#?}");
        assert_eq!(std::fs::read_to_string(&file).ok().as_deref(), damaged, "{name} was overwritten");
        std::fs::rename(&aside, &file).unwrap();
    }
    // Nothing in the directory was overwritten: the node comes back with the same id in the same cluster.
    let _again = workspace.start(1);
    let back = workspace
        .until("the bootstrap node leads again", async || workspace.status(1).await.filter(|status| status.leads))
        .await;
    assert_eq!(
        serde_json::to_value((back.node, back.cluster_id)).unwrap(),
        serde_json::json!([json["status"]["node"], json["status"]["cluster_id"]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_a_degraded_cluster_without_leaking_secrets() {
    let _alone = alone();
    let mut cluster = Cluster::start().await;
    cluster.ask().await;
    cluster.all_answered(1).await;
    let workspace = &cluster.workspace;
    let answers = |part: &str| workspace.page(1, "/readyz").filter(|answer| answer.contains(part));
    workspace.until("operator 1 is ready", async || answers("\"ready\":true")).await;
    let is_healthy = async || Some(workspace.command(1, &["doctor"])).filter(is_healthy_or_slow);
    let said = workspace.until("the doctor finds nothing bad", is_healthy).await.out;
    assert!(said.contains("the operator is registered") && said.contains("reaches this node"), "{said}");
    assert!(said.contains("note  price-oracle tally: the service manager is not an AvsBase"), "{said}");

    let gone = workspace.status(4).await.unwrap().node;
    // A stall may have marked the operator as down before.
    cluster.until_healthy(4).await;
    let log = || std::fs::read_to_string(workspace.log(1)).unwrap();
    let killed_at = log().len();
    let since_kill = || log().split_off(killed_at);
    cluster.operators.remove(&4).unwrap().kill();
    let down = format!("node {gone} is down");
    workspace.until("the log names the dead operator", async || since_kill().contains(&down).then_some(())).await;
    cluster.operators.remove(&3).unwrap().kill();
    workspace.until("operator 1 misses two voters", async || answers("it reaches 2 of 4 voters")).await;
    let is_shown = async || {
        let said = workspace.command(1, &["status"]).success();
        let parts = ["there is no leader", "down: the leader does not hear from it", "it does not reply to this node"];
        parts.into_iter().all(|part| said.matches(part).count() == 1).then_some(said)
    };
    let said =
        workspace.until("the status shows no leader, one member that is down and one that is silent", is_shown).await;

    // One line for each event, and the doctor of a dead operator finds what it cannot reach.
    assert_eq!(since_kill().matches(&down).count(), 1, "{}", log());
    assert_eq!(log().matches("result confirmed on chain in transaction").count(), 1, "{}", log());
    let doctor = workspace.command(3, &["doctor"]);
    assert_eq!(doctor.code, Some(1), "{doctor:#?}");
    assert!(doctor.out.contains("BAD ") && doctor.err.contains("1 check failed"), "{doctor:#?}");
    let _again = workspace.start(4);
    let back = format!("node {gone} is back after ");
    workspace
        .until("the log names the operator that is back", async || since_kill().contains(&back).then_some(()))
        .await;

    let mut shown = vec![said, workspace.command(1, &["avs", "logs", "price-oracle"]).success(), workspace.written(1)];
    for path in ["/", "/metrics", "/readyz", "/v1/avs/price-oracle/status", "/v1/avs/price-oracle/tasks"] {
        shown.push(workspace.page(1, path).unwrap());
    }
    for secret in workspace.secrets(1) {
        assert!(secret.len() >= 32 && shown.iter().all(|text| !text.contains(&secret)), "a secret is shown");
    }
}
