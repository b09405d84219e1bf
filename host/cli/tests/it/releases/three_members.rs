//! Clusters of three members that were killed in the middle of their work.
//!
//! Question 0 is answered. The answer to question 1 is in a pending transaction. Only the first member, which led, has signed question 2,
//! and only its log has an entry for question 3, uncommitted. The third member's log ends before question 2. From 0.2 on, the first
//! member has an open proposal, and the second has withdrawn one.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_testing::nodes::{Node, Proxy, example};
use eigenshift_testing::process::{alone, finish};
use eigenshift_testing::releases::{self, Release, V0_1, V0_2, V0_5};
use eigenshift_testing::{root, test_each_release};
use eigenshift_types::Stake;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::chain::Chain;
use super::ecdsa::{Answered, askCall};
use super::node::Member;
use super::questions::pick;
use super::{COMMAND_TIMEOUT, current, includes, pack, raise, read_json, unpack};

const ARCHIVE: &str = "three-members.tar.gz";
const ID: &str = "frozen";

/// Each block adds a copy of the state to a frozen chain, so there are few.
const POLLS_PER_BLOCK: u32 = 15;

struct Cluster {
    members: [Member; 3],
    chain: Chain,
    contract: Address,
}

impl Cluster {
    fn new(program: &Path, folder: &Path, chain: Chain, contract: Address) -> Self {
        let members = [1, 2, 3].map(|number| Member::on(Node::numbered(program, folder, number), ID));
        Self { members, chain, contract }
    }

    /// `rest` continues the section `[[avs]]`.
    fn configure(&self, member: usize, rpc: &str, rest: &str) {
        self.members[member].node.configure(&format!(
            r#"
            heartbeat = "100ms"
            election = "2s"
            down-after = "60s"
            log = "info,eigenshift::ledger_digest=trace"

            [[avs]]
            id = "{ID}"
            rpc = "{rpc}"
            chain-id = 31337
            poll = "100ms"
            service-manager = "{contract}"
            registry = "{registry}"
            component = "plugin.wasm"
            manifest = "avs.toml"
            grants = ["chain", "log"]
            operator-key = "{keys}.key"
            bls-key = "{keys}.bls"
            {rest}
            "#,
            contract = self.contract,
            registry = example::REGISTRY,
            keys = example::keys().join(format!("operator-{}", member + 1)).display(),
        ));
    }

    fn ask(&self) {
        self.chain.send(self.contract, &askCall { number: U256::from(12) }.abi_encode());
    }

    /// The indexes of the questions that the contract has answers to.
    fn answered(&self) -> Vec<u32> {
        let filter = json!([{ "address": self.contract, "topics": [Answered::SIGNATURE_HASH], "fromBlock": "0x0" }]);
        let logs = self.chain.rpc("eth_getLogs", filter);
        let index = |log: &Value| log["topics"][1].as_str().unwrap().parse::<U256>().unwrap().to();
        let mut indexes: Vec<u32> = logs.as_array().unwrap().iter().map(index).collect();
        indexes.sort_unstable();
        indexes
    }

    /// Mines blocks until a condition holds.
    fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let mut polls = 0_u32;
        self.members[0].until(what, || {
            polls += 1;
            if polls.is_multiple_of(POLLS_PER_BLOCK) {
                self.chain.mine();
            }
            holds()
        });
    }
}

/// The digests that a member has signed for a task, according to its audit trail.
fn signed(member: &Member, task: u32) -> Vec<Value> {
    let files = member.node.data.join("audit").read_dir().unwrap();
    let trail: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let lines = trail.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let signatures = lines.filter(|line| line["event"] == "signature" && line["task"] == task);
    let mut digests: Vec<Value> = signatures.map(|line| line["digest"].clone()).collect();
    digests.dedup();
    digests
}

/// Deploys the example's registry with three operators, and the release's contract `Squares`.
fn deploy(program: &Path, release: Release, folder: &Path) -> (Chain, Address) {
    let chain = Chain::in_the_past(31337);
    example::deploy(program, chain.url());
    let registry: Address = example::REGISTRY.parse().unwrap();
    for (operator, stake) in DEVELOPMENT_ACCOUNTS[1..5].iter().zip([100, 100, 100, 0]) {
        chain.send(registry, &set_stakes_calldata(*operator, &[(0, Stake::from(stake))]));
    }
    let artifact = format!("{}:plugins/onchain-squares/contracts/out/Squares.json", release.commit);
    let artifact = finish(Command::new("git").args(["show", &artifact]).current_dir(root()), COMMAND_TIMEOUT).success();
    let contract = chain.create(&init_code(&artifact).unwrap(), &[registry]);
    // Drops the states of the blocks so far.
    chain.save(&folder.join("chain.json"));
    let short = Chain::in_the_past(31337);
    short.resume(&folder.join("chain.json"));
    (short, contract)
}

/// Starts three voters.
fn bootstrap(cluster: &mut Cluster, second_rpc: &str) {
    let join = format!("join = [{:?}]", cluster.members[0].node.url());
    let settings = "[avs.cluster]\nthresholds = [66]\nexpiry = '1h'\ndeadline = '1d'\nconfirmations = 0\nrotation-mode = 'assignment'";
    cluster.configure(0, cluster.chain.url(), settings);
    cluster.configure(1, second_rpc, &join);
    cluster.configure(2, cluster.chain.url(), &join);
    cluster.members[0].node.start(&["--bootstrap", ID]);
    cluster.members[0].until("it leads", || cluster.members[0].leads());
    cluster.members[1..].iter_mut().for_each(|member| member.node.start(&[]));
    cluster.until("all three vote", || cluster.members.iter().all(|member| member.node.voters(ID).len() == 3));
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_three_members() {
    let _alone = alone();
    let release = Release::selected();
    let program = releases::program("eigenshift");
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let plugin = release.frozen().join("plugins/onchain-squares");
    let mut manifest: toml::Table = std::fs::read_to_string(plugin.join("avs.toml")).unwrap().parse().unwrap();
    manifest.remove("trigger");
    std::fs::write(folder.join("avs.toml"), manifest.to_string()).unwrap();
    std::fs::copy(plugin.join("plugin.wasm"), folder.join("plugin.wasm")).unwrap();
    let (chain, contract) = deploy(&program, release, folder);
    let proxy = Proxy::start(chain.url().trim_start_matches("http://"));
    let mut cluster = Cluster::new(&program, folder, chain, contract);
    bootstrap(&mut cluster, &proxy.url);
    let [first, second, _] = &cluster.members;
    second.command(&["cluster", "set", "retention=2000"]).success();
    second.command(&["cluster", "withdraw"]).success();
    first.command(&["cluster", "set", "retention=3000"]).success();
    let phases = || Vec::from_iter(first.tasks().iter().rev().map(|task| task["phase"].clone()));

    cluster.ask();
    cluster.until("question 0 is answered", || cluster.answered() == [0] && phases() == ["finalized"]);

    cluster.chain.hold_transactions();
    cluster.ask();
    first.until("the answer to question 1 is pending", || {
        phases() == ["finalized", "submitting"] && cluster.chain.rpc("txpool_status", json!([]))["pending"] == "0x1"
    });
    assert!(first.leads());
    let nodes = cluster.members.each_ref().map(|member| member.status()["node"].clone());

    cluster.members[2].node.kill();
    proxy.set_delay(Duration::from_secs(3600));
    cluster.chain.rpc("anvil_dropAllTransactions", json!([]));
    cluster.ask();
    let [first, second, _] = &cluster.members;
    first.until("it has signed question 2", || signed(first, 2).len() == 1 && second.tasks().len() == 3);
    let state =
        json!({ "contract": contract, "nodes": nodes, "settings": first.status()["settings"], "tasks": first.tasks() });
    std::fs::write(folder.join("state.json"), state.to_string()).unwrap();

    cluster.members[1].node.kill();
    let [first, second, _] = &cluster.members;
    let log = || std::fs::read(first.node.data.join("raft/raft.journal")).unwrap();
    let committed = log();
    cluster.chain.rpc("anvil_dropAllTransactions", json!([]));
    cluster.ask();
    first.until("its log has an uncommitted entry", || log() != committed);
    assert!(first.leads() && first.tasks().len() == 3 && signed(second, 2).is_empty());
    cluster.members[0].node.kill();

    assert_eq!(cluster.answered(), [0]);
    cluster.chain.save_with_history(&folder.join("chain.json"));
    let files = ["avs.toml", "chain.json", "data-1", "data-2", "data-3", "plugin.wasm", "state.json"];
    pack(folder, &files, &release.frozen().join(ARCHIVE));
}

/// A frozen cluster with today's program, on new ports. No member runs yet.
struct Thawed {
    cluster: Cluster,
    before: Value,
    _folder: TempDir,
}

impl Thawed {
    fn of(release: Release) -> Self {
        let folder = unpack(release, ARCHIVE);
        let mut before = read_json(&folder.path().join("state.json"));
        raise(release, &mut before["settings"]);
        let chain = Chain::in_the_past(31337);
        chain.resume(&folder.path().join("chain.json"));
        let contract = serde_json::from_value(before["contract"].clone()).unwrap();
        let cluster = Cluster::new(current(), folder.path(), chain, contract);
        (0..3).for_each(|member| cluster.configure(member, cluster.chain.url(), ""));
        Self { cluster, before, _folder: folder }
    }

    /// Tells the members each other's new ports.
    fn introduce(&self) {
        let Self { cluster, before, .. } = self;
        let url = |(node, member): (&Value, &Member)| {
            format!("{node} = 'https://{}'", member.node.address(member.node.ports.raft))
        };
        let urls = Vec::from_iter(before["nodes"].as_array().unwrap().iter().zip(&cluster.members).map(url));
        for member in 0..3 {
            cluster.configure(member, cluster.chain.url(), &format!("raft-urls = {{ {} }}", urls.join(", ")));
        }
    }

    fn start(&mut self, members: &[usize]) {
        members.iter().for_each(|member| self.cluster.members[*member].node.start(&[]));
    }

    /// Waits until the contract has one answer to each question, and these members have the raised settings.
    fn until_answered(&self, members: &[usize]) {
        let is_done = |member: &usize| {
            let status = self.cluster.members[*member].status();
            includes(&status["settings"], &self.before["settings"]) && status["questions"]["open"] == 0
        };
        let cluster = &self.cluster;
        cluster.until("each question is answered", || cluster.answered().len() >= 4 && members.iter().all(is_done));
        assert_eq!(cluster.answered(), [0, 1, 2, 3]);
        for (member, task) in cluster.members.iter().flat_map(|member| (0..4).map(move |task| (member, task))) {
            assert!(signed(member, task).len() <= 1, "task {task}: {:?}", signed(member, task));
        }
    }

    fn check_tasks_are_kept(&self, member: &Member) {
        for before in self.before["tasks"].as_array().unwrap() {
            let is_certified = before["certificates"] != json!([]);
            let fields = ["index", "reference_block", "certificates"];
            let before = pick(before, &fields[..2 + usize::from(is_certified)]);
            let is_kept = || member.tasks().iter().any(|now| includes(now, &before));
            member.until(&format!("the member has the task {before:#}"), is_kept);
        }
    }

    fn check_ledgers_are_equal(&self) {
        let members = &self.cluster.members;
        let digests = || members.each_ref().map(ledger_digests);
        let is_level = || digests().map(|own| own.into_keys().max()).windows(2).all(|last| last[0] == last[1]);
        members[0].until("all members have applied the same entries", is_level);
        let mut all = BTreeMap::new();
        for (index, digest) in digests().into_iter().flatten() {
            assert_eq!(*all.entry(index).or_insert_with(|| digest.clone()), digest, "entry {index}");
        }
        assert!(!all.is_empty());
    }
}

/// The digests of a member's ledger, by log index.
fn ledger_digests(member: &Member) -> BTreeMap<u64, String> {
    let parse = |line: &str| {
        let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name));
        Some((field("index=")?.parse().ok()?, field("digest=").filter(|digest| digest.len() == 66)?.to_owned()))
    };
    member.node.logged().lines().filter(|line| line.contains("ledger_digest")).filter_map(parse).collect()
}

/// Two members answer all questions. Then the third returns.
fn two_return(release: Release, first: [usize; 2], last: usize) {
    let _alone = alone();
    let mut thawed = Thawed::of(release);
    thawed.introduce();
    thawed.start(&first);
    thawed.until_answered(&first);
    thawed.start(&[last]);
    thawed.until_answered(&[0, 1, 2]);
    thawed.cluster.members.iter().for_each(|member| thawed.check_tasks_are_kept(member));
    thawed.check_ledgers_are_equal();
}

test_each_release!(V0_1.., the_member_with_a_signed_task_and_a_proposal_answers_together_with_the_one_that_lags);

fn the_member_with_a_signed_task_and_a_proposal_answers_together_with_the_one_that_lags(release: Release) {
    two_return(release, [0, 2], 1);
}

#[test]
fn a_member_that_has_withdrawn_its_approval_raises_the_ledger_without_the_former_leader() {
    two_return(V0_2, [1, 2], 0);
}

fn one_returns(release: Release) {
    let _alone = alone();
    let mut thawed = Thawed::of(release);
    thawed.start(&[0]);
    let [survivor, ..] = &thawed.cluster.members;
    let explanation = format!("ledger version {}, so this node signs and sends nothing", release.ledger_version);
    let readiness = || survivor.node.request(survivor.node.ports.http, "GET /readyz", "");
    survivor.until("it says why it is not ready", || {
        readiness().is_some_and(|reply| reply.status == 503 && reply.body.contains(&explanation))
    });
    let said = survivor.command(&["doctor"]).out;
    assert!(said.contains(&explanation), "{said}");
    assert_eq!(thawed.cluster.answered(), [0]);

    let recover = |member: &Member, role: &[&str]| {
        let words = [&["cluster", "recover"], role].concat();
        member.until("it moves to the successor", || member.command(&words).code == Some(0));
    };
    recover(survivor, &["--bootstrap"]);
    thawed.start(&[2]);
    let [survivor, _, late] = &thawed.cluster.members;
    recover(late, &["--join", &survivor.node.url()]);
    thawed.until_answered(&[0, 2]);
}

#[test]
fn the_only_survivor_on_an_old_ledger_explains_itself_and_bootstraps_a_successor() {
    [V0_1, V0_5].into_iter().for_each(one_returns);
}
