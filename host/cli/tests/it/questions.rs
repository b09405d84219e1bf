//! Each question on chain gets one answer: four processes with `onchain-squares`, judged at the contract on anvil.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use alloy_primitives::{Address, U256, keccak256};
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::{Chain, LogFilter};
use eigenshift_node::local::setup;
use eigenshift_testing::docs::markdown;
use eigenshift_testing::nodes::Anvil;
use eigenshift_testing::process::alone;
use eigenshift_testing::targets::report;
use eigenshift_testing::{components, root};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};

const ALL: [usize; OPERATORS] = [1, 2, 3, 4];
/// Questions in one transaction. They take about 13 million gas.
const PER_TRANSACTION: usize = 250;

pub async fn deploy_squares(workspace: &Workspace) -> Address {
    let code = std::fs::read_to_string(root().join("plugins/onchain-squares/contracts/out/Squares.json")).unwrap();
    let owner = development_wallet().unwrap();
    setup(&workspace.chain, &workspace.env, &owner)
        .deploy(&code, workspace.registry.into_word().as_slice())
        .await
        .unwrap()
}

/// Asks `count` questions, with creation code that calls `ask` in a loop. Each transaction's numbers count down to 1.
pub async fn ask_squares(workspace: &Workspace, contract: Address, count: usize) {
    let selector = hex::encode(&keccak256("ask(uint256)")[..4]);
    let from = development_wallet().unwrap().address();
    // Anvil can choose a used nonce while it mines a block, so the whole burst is sent between two blocks.
    workspace.set_mining(false);
    let next_nonce = workspace.chain.pending_count(from).await.unwrap();
    for (first, nonce) in (0..count).step_by(PER_TRANSACTION).zip(next_nonce..) {
        let many = PER_TRANSACTION.min(count - first);
        let to = hex::encode(contract);
        let data = format!("0x63{selector}60e01b5f5261{many:04x}5b806004525f5f60245f5f73{to}5af1506001900380600d5700");
        workspace
            .chain
            .raw_request(
                "eth_sendTransaction",
                json!([{ "from": from, "nonce": format!("{nonce:#x}"), "data": data, "gas": "0xf42400" }]),
            )
            .await
            .unwrap();
    }
    workspace.set_mining(true);
}

/// Returns the commands in a section of the page *Troubleshoot*.
pub fn troubleshooting_commands(heading: &str) -> Vec<String> {
    let page = std::fs::read_to_string(root().join("docs/operators/troubleshoot.md")).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    shell_commands(section)
}

fn shell_commands(text: &str) -> Vec<String> {
    let blocks = markdown::blocks(text).into_iter().filter(|block| block.info == "sh");
    blocks.flat_map(|block| block.lines).map(String::from).collect()
}

struct Squares {
    cluster: Cluster,
    contract: Address,
    asked: usize,
    /// How often the contract has accepted an answer to each question, and the first block that is not counted.
    answers: BTreeMap<usize, usize>,
    next_block: u64,
}

impl Squares {
    async fn start(settings: &str) -> Self {
        Self::start_at(Workspace::new().await, settings).await
    }

    async fn optimised() -> Self {
        // Anvil keeps the states of about 4,000 blocks, and a flood's last question needs that of its own block.
        let mut workspace = Workspace::with_chain(Anvil::FAST_FINALITY, Duration::from_secs(1)).await;
        let program = std::env::var_os("EIGENSHIFT_OPTIMISED").expect("run `cargo xtask bench timing`");
        workspace.set_program(program.as_ref());
        Self::start_at(workspace, "").await
    }

    async fn start_at(workspace: Workspace, settings: &str) -> Self {
        let contract = deploy_squares(&workspace).await;
        let mut manifest: toml::Table =
            std::fs::read_to_string(components().join("onchain-squares.avs.toml")).unwrap().parse().unwrap();
        // Only the test asks.
        manifest.remove("trigger");
        let path = workspace.folder.path().join("squares.toml");
        std::fs::write(&path, manifest.to_string()).unwrap();
        for number in ALL {
            workspace.set(number, "service-manager", contract.to_string());
            workspace.set(number, "component", components().join("onchain-squares.wasm").to_str().unwrap());
            workspace.set(number, "manifest", path.to_str().unwrap());
            workspace.set(number, "max-spending-per-day", "1000 ether");
            workspace.edit(number, |config| drop(config["avs"][0].as_table_mut().unwrap().remove("secrets")));
        }
        workspace.set(1, "cluster", settings.parse::<toml::Table>().unwrap());
        Self {
            cluster: Cluster::start_at(workspace).await,
            contract,
            asked: 0,
            answers: BTreeMap::new(),
            next_block: 0,
        }
    }

    async fn rpc(&self, method: &'static str, parameters: Value) -> Value {
        self.cluster.workspace.chain.raw_request(method, parameters).await.unwrap()
    }

    async fn ask(&mut self, count: usize) {
        ask_squares(&self.cluster.workspace, self.contract, count).await;
        self.asked += count;
    }

    /// Waits until each question has its answer. It fails only if no further answer comes for a long time.
    async fn until_all_answered(&mut self) {
        let Self { cluster: Cluster { workspace, .. }, contract, asked, answers, next_block } = self;
        while answers.len() < *asked {
            let what = format!("more than {} of {asked} questions are answered", answers.len());
            let more = async || {
                let to = workspace.chain.head().await.unwrap().block.number;
                let filter = LogFilter {
                    address: *contract,
                    topics0: vec![keccak256("Answered(uint32,uint256)")],
                    from: *next_block,
                    to,
                };
                let events = if *next_block <= to { workspace.chain.logs(&filter).await.unwrap() } else { Vec::new() };
                *next_block = to + 1;
                Some(events).filter(|events| !events.is_empty())
            };
            for event in workspace.until(&what, more).await {
                *answers.entry(U256::from_be_bytes(event.topics[1].0).to()).or_default() += 1;
            }
        }
        assert!(answers.iter().map(|(index, times)| (*index, *times)).eq((0..*asked).map(|index| (index, 1))));
    }

    /// Checks that no operator has signed two digests for one task, or paid for more than one answer to each question.
    fn check_audit_trails(&self) {
        let mut transactions = 0;
        for number in ALL {
            let lines = self.cluster.workspace.audit(number);
            let mut signed = BTreeMap::new();
            for line in lines.iter().filter(|line| line["event"] == "signature") {
                let first = signed.entry(line["task"].to_string()).or_insert(&line["digest"]);
                assert_eq!(*first, &line["digest"], "operator {number}: {line}");
            }
            let nonces =
                lines.iter().filter(|line| line["event"] == "transaction").map(|line| line["nonce"].to_string());
            transactions += nonces.collect::<BTreeSet<_>>().len();
        }
        assert_eq!(transactions, self.asked);
    }

    async fn set_balances(&self, wei: &str) {
        for member in self.cluster.workspace.status(1).await.unwrap().members {
            self.rpc("anvil_setBalance", json!([member.operator, wei])).await;
        }
    }

    /// Returns how long the answers take, and the largest peak memory of a node in KiB.
    async fn flood(mut self, count: usize) -> (Duration, u64) {
        let start = Instant::now();
        self.ask(count).await;
        self.until_all_answered().await;
        let time = start.elapsed();
        self.check_audit_trails();
        (time, self.cluster.operators.values().map(|operator| operator.memory_kib("VmHWM")).max().unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_questions_wait_visibly_while_operators_have_no_ether_and_are_then_answered_once() {
    let _alone = alone();
    let mut squares = Squares::start("expiry = \"5s\"\ndeadline = \"1h\"").await;
    squares.set_balances("0x0").await;
    squares.ask(3).await;
    let workspace = &squares.cluster.workspace;
    for number in ALL {
        let all_wait = async || {
            workspace.status(number).await.filter(|status| status.questions.open == 3 && status.questions.waiting > 0)
        };
        workspace.until(&format!("operator {number} shows the questions"), all_wait).await;
    }
    let names_cause = async || Some(workspace.command(2, &["status"]).success()).filter(|it| it.contains("(no-funds"));
    let said = workspace.until("the status names the cause", names_cause).await;
    assert!(said.contains("questions: 3 open"), "{said}");
    let is_shown = |page: &String| page.contains("eigenshift_questions_open{avs=\"price-oracle\"} 3");
    workspace.until("the gauge shows them", async || workspace.page(3, "/metrics").filter(is_shown)).await;
    assert!(workspace.command(2, &["task", "questions"]).success().contains("task 0"));
    assert!(workspace.command(2, &["task", "abandon", "0"]).success().contains("2 more of the voters"));
    assert!(workspace.command(2, &["task", "retry", "1:1"]).refused().contains("no such question is waiting"));
    squares.set_balances("0x56bc75e2d63100000").await;
    assert!(squares.cluster.workspace.command(3, &["task", "retry"]).success().contains("due now"));
    squares.until_all_answered().await;
    squares.check_audit_trails();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_flood_beyond_all_limits_of_the_ledger_is_answered_once() {
    let _alone = alone();
    Squares::start("max-open-tasks = 16\nretention = 16").await.flood(150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_a_flood_of_10500_questions_is_answered_once_in_linear_time() {
    let _alone = alone();
    let mut runs = Vec::new();
    for count in [1_050, 10_500] {
        let (time, memory) = Squares::optimised().await.flood(count).await;
        println!("{count} questions: {:.1} s, at most {memory} KiB for a node", time.as_secs_f64());
        runs.push((time, memory));
    }
    report("the time for ten times the questions", runs[1].0, 20 * runs[0].0);
    report("the KiB for ten times the questions", runs[1].1, runs[0].1 * 6 / 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_survivor_recovers_as_the_page_says_and_each_question_is_answered_once() {
    let _alone = alone();
    let mut squares = Squares::start("").await;
    squares.ask(2).await;
    squares.until_all_answered().await;
    for number in ALL {
        let workspace = &squares.cluster.workspace;
        let has_ended = async || workspace.status(number).await.filter(|status| status.ended_tasks == 2);
        workspace.until("the ledger has both answers", has_ended).await;
    }
    let refused = squares.cluster.workspace.command(3, &["cluster", "recover", "--bootstrap"]).refused();
    assert!(refused.contains("has not lost its majority"), "{refused}");
    let captured = ["cluster", "recover", "--captured", "--bootstrap", "--dry-run"];
    let said = squares.cluster.workspace.command(3, &captured).success();
    for part in ["terms: quorums [0]", "start block: ", "must eject the attacker", "epoch 1"] {
        assert!(said.contains(part), "{said}");
    }
    // Three operators lose their disks, and one of them gets its own back.
    for number in [1, 2, 4] {
        squares.cluster.operators.remove(&number).unwrap().kill();
    }
    [1, 2].into_iter().for_each(|number| squares.cluster.workspace.lose_disk(number));
    squares.ask(2).await;
    let Cluster { workspace, operators, .. } = &mut squares.cluster;
    operators.insert(4, workspace.start(4));
    let mut applied = Vec::new();
    for number in [3, 4] {
        let has_no_leader = async || {
            workspace.status(number).await.filter(|status| status.leader.is_none() && status.members.len() == 4)
        };
        applied.push((workspace.until("nobody leads", has_no_leader).await.applied, number));
    }
    applied.sort_unstable();
    let other = applied[0].1;
    let bootstrap_node = applied[1].1;

    let mut done = BTreeSet::new();
    let mut run = |number: usize, command: &'static str, url: &str, id: &str| {
        done.insert(command.to_owned());
        let line = command.replace("URL", url).replace("ID", id);
        workspace.command(number, &line.split(' ').skip(1).collect::<Vec<_>>())
    };
    let said = run(bootstrap_node, "eigenshift status", "", "").success();
    assert!(said.contains("there is no leader") && said.contains("pinned terms: quorums [0]"), "{said}");
    let dry_run = async || {
        Some(run(bootstrap_node, "eigenshift cluster recover --bootstrap --dry-run", "", ""))
            .filter(|said| said.out.contains("open questions: 2."))
    };
    workspace.until("the open questions are listed", dry_run).await;
    let said = run(bootstrap_node, "eigenshift cluster recover --bootstrap", "", "").success();
    let url = workspace.url(bootstrap_node);
    let id = said.split_once("--cluster-id ").unwrap().1[..66].to_owned();
    assert!(said.contains(&url) && said.contains("epoch 1"), "{said}");
    assert!(said.contains("the successor answers no question from before block "), "{said}");
    let said = run(other, "eigenshift cluster recover --join URL --cluster-id ID", &url, &id).success();
    assert!(said.contains(&id), "{said}");
    for number in [1, 2] {
        workspace.set(number, "join", vec![url.clone()]);
        workspace.set(number, "cluster-id", id.clone());
        operators.insert(number, workspace.start(number));
    }
    // Three of the four operators suffice, so one unlock does.
    let preview = ["task", "unlock", "--lost-guard"];
    let covers_both = async || workspace.command(1, &preview).out.contains("unlocks 2 questions").then_some(());
    workspace.until("the open questions need an unlock", covers_both).await;
    let unlock = "eigenshift task unlock --lost-guard --accept-two-answers";
    workspace.command(1, &unlock.split(' ').skip(1).collect::<Vec<_>>()).success();
    done.insert(unlock.to_owned());
    let page = std::fs::read_to_string(root().join("docs/how-to/recover-a-cluster.md")).unwrap();
    assert_eq!(BTreeSet::from_iter(shell_commands(&page)), done);

    squares.ask(1).await;
    squares.until_all_answered().await;
    squares.check_audit_trails();
    let tasks = squares.cluster.workspace.tasks(bootstrap_node).await.unwrap();
    assert!(tasks.iter().all(|task| task.index >= 2), "an answered question has a task again: {tasks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_successor_of_a_live_cluster_creates_no_task_and_can_be_undone() {
    let _alone = alone();
    let mut squares = Squares::start("").await;
    let Cluster { workspace, operators, .. } = &mut squares.cluster;
    let old_id = workspace.status(4).await.unwrap().cluster_id.to_string();
    for number in [1, 2, 3] {
        operators.remove(&number).unwrap().kill();
    }
    let recover = async || {
        Some(workspace.command(4, &["cluster", "recover", "--bootstrap"])).filter(|said| said.out.contains("epoch 1"))
    };
    workspace.until("operator 4 bootstraps a successor", recover).await;
    for number in [1, 2, 3] {
        operators.insert(number, workspace.start(number));
    }
    squares.ask(2).await;
    squares.until_all_answered().await;
    let workspace = &squares.cluster.workspace;
    assert!(workspace.tasks(4).await.unwrap().is_empty());

    workspace.command(4, &["avs", "pause", "price-oracle"]).success();
    workspace.command(4, &["avs", "remove", "price-oracle", "--force"]).success();
    workspace.set(4, "cluster-id", old_id);
    workspace.command(4, &["avs", "add", "price-oracle"]).success();
    let is_back =
        async || workspace.status(4).await.filter(|status| status.members.len() == 4 && status.ended_tasks == 2);
    workspace.until("operator 4 is back", is_back).await;
    squares.check_audit_trails();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_from_before_the_bootstrap_is_answered() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    let artifact = root().join("plugins/templates/squares/rust/contracts/out/Squares.json");
    let code = std::fs::read_to_string(artifact).unwrap();
    let wallet = development_wallet().unwrap();
    let owner = setup(&workspace.chain, &workspace.env, &wallet);
    let contract = owner.deploy(&code, workspace.registry.into_word().as_slice()).await.unwrap();
    let ask = [&keccak256("ask(uint256)")[..4], U256::from(7).to_be_bytes::<32>().as_slice()].concat();
    let from = owner.send(contract, ask).await.unwrap().block.number;
    let is_later = async || workspace.chain.head().await.ok().filter(|head| head.block.number > from + 2);
    workspace.until("the question's block is not the newest", is_later).await;
    for number in ALL {
        workspace.set(number, "service-manager", contract.to_string());
        workspace.set(number, "component", components().join("squares-avs.wasm").to_str().unwrap());
        workspace.set(number, "manifest", components().join("squares-avs.avs.toml").to_str().unwrap());
        workspace.set(number, "max-spending-per-day", "1000 ether");
        workspace.edit(number, |config| drop(config["avs"][0].as_table_mut().unwrap().remove("secrets")));
    }
    workspace.set(1, "cluster", toml::Table::new());

    let cluster = Cluster::start_at(workspace).await;
    let workspace = &cluster.workspace;
    let answer = async || {
        let to = workspace.chain.head().await.unwrap().block.number;
        let filter = LogFilter { address: contract, topics0: vec![keccak256("Answered(uint32,bytes)")], from, to };
        workspace.chain.logs(&filter).await.unwrap().pop()
    };
    workspace.until("the question is answered", answer).await;
}
