//! Members of one cluster, each a process of any release, and their chain.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, hex};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::{Command as LedgerCommand, Settings};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_testing::nodes::{Anvil, Mining, Node, Testbed};
use eigenshift_testing::process::{Alone, Running, alone};
use eigenshift_testing::releases;
use eigenshift_types::{NodeId, NodeKey, NodeSignature, frame};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of tasks that a node returns at once.
const PAGE_SIZE: usize = 100;

/// This release's program.
pub fn new_release() -> PathBuf {
    env!("CARGO_BIN_EXE_member").into()
}

/// The program of the selected release.
pub fn old_release() -> PathBuf {
    releases::program("member")
}

/// A client that requests one task after the other, in the background.
pub struct Load {
    is_stopped: Arc<AtomicBool>,
    /// Returns the number of requested tasks.
    client: JoinHandle<usize>,
}

pub struct Cluster {
    members: BTreeMap<u8, Node>,
    testbed: Testbed,
    registry: Address,
    http: HttpClient,
    /// Tasks that were asked for.
    pub asked: usize,
    /// Options that differ from test to test: `plain`, `raft_url`, `snapshot_every`.
    options: Box<dyn Fn(u8, [u16; 3]) -> Value>,
    _alone: Alone,
}

impl Cluster {
    /// Registers operators 1 to `operators` on a new chain. Starts none of them.
    pub async fn new(operators: u8, options: impl Fn(u8, [u16; 3]) -> Value + 'static) -> Self {
        let permit = alone();
        let mut testbed = Testbed::start(Anvil::FAST_FINALITY).await;
        testbed.wait.timeout = STEP_TIMEOUT;
        let keys = |operator| OperatorKeys {
            wallet: Wallet::from_bytes(&[operator; 32]).unwrap(),
            bls: Arc::new(SecretKey::from_bytes(Curve::Bn254, &[operator; 32]).unwrap()),
        };
        let keys: Vec<OperatorKeys> = (1..=operators).map(keys).collect();
        keys.iter().for_each(|keys| testbed.chain_node.fund(&keys.wallet.address().to_string(), 100));
        let wallet = development_wallet().unwrap();
        let owner = setup(&testbed.chain, &testbed.env, &wallet);
        let registry = deploy_registry(&owner, Curve::Bn254).await.unwrap();
        register_operators(&owner, registry, &keys).await.unwrap();
        // A task's reference block is older than the head, and must know all stakes.
        (0..3).for_each(|_| testbed.chain_node.mine());
        testbed.chain_node.set_mining(Mining::EverySecond);
        let member = |operator: u8| (operator, Node::numbered(&new_release(), testbed.folder.path(), operator.into()));
        Self {
            members: (1..=operators).map(member).collect(),
            http: HttpClient::new(&testbed.env),
            testbed,
            registry,
            asked: 0,
            options: Box::new(options),
            _alone: permit,
        }
    }

    fn member(&mut self, operator: u8) -> &mut Node {
        self.members.get_mut(&operator).unwrap()
    }

    pub fn logged(&self, operator: u8) -> String {
        self.members[&operator].logged()
    }

    fn url(&self, operator: u8) -> String {
        self.members[&operator].url()
    }

    /// Starts an operator's node. Operator 1 bootstraps the cluster, and the others join it through operators 1 and 2.
    pub fn start(&mut self, operator: u8, program: &Path) {
        let node = &self.members[&operator];
        let join: Vec<String> = if operator == 1 { Vec::new() } else { vec![self.url(1), self.url(2)] };
        let mut options = json!({
            "data": node.data,
            "rpc": self.testbed.chain_node.url(),
            "registry": self.registry,
            "operator": operator,
            "raft": node.address(node.ports.raft),
            "http": node.address(node.ports.http),
            "admin": node.address(node.ports.admin),
            "raft_url": null,
            "http_url": null,
            "plain": false,
            "join": join,
            "snapshot_every": 4096,
        });
        let special = (self.options)(operator, [node.ports.raft, node.ports.http, node.ports.admin]);
        special.as_object().unwrap().iter().for_each(|(key, value)| options[key] = value.clone());
        let log = std::fs::File::options().create(true).append(true).open(&node.log).unwrap();
        let mut member = Command::new(program);
        member.arg(options.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        self.member(operator).process = Some(Running::spawn(&mut member));
    }

    /// Shuts a node down gracefully, as SIGTERM does.
    pub fn stop(&mut self, operator: u8) {
        let mut process = self.member(operator).process.take().unwrap();
        drop(process.child().stdin.take());
        assert_eq!(process.exit_code(), Some(0), "{}", self.logged(operator));
    }

    pub fn kill(&mut self, operator: u8) {
        self.member(operator).kill();
    }

    pub fn running(&self) -> Vec<u8> {
        self.members.iter().filter(|(_, member)| member.process.is_some()).map(|(operator, _)| *operator).collect()
    }

    pub async fn status(&self, operator: u8) -> Option<AvsStatus> {
        self.http.get(&self.url(operator), "/v1/avs/echo/status", REQUEST_TIMEOUT).await.ok()
    }

    async fn tasks(&self, operator: u8) -> Option<Vec<TaskStatus>> {
        let mut tasks: Vec<TaskStatus> = Vec::new();
        loop {
            let before = tasks.last().map_or(String::new(), |task| format!("&before={}", task.index));
            let path = format!("/v1/avs/echo/tasks?limit={PAGE_SIZE}{before}");
            let page: Vec<TaskStatus> = self.http.get(&self.url(operator), &path, REQUEST_TIMEOUT).await.ok()?;
            let is_last = page.len() < PAGE_SIZE;
            tasks.extend(page);
            if is_last {
                return Some(tasks);
            }
        }
    }

    pub async fn until<T>(&self, what: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
        self.testbed.until(what, probe).await
    }

    pub async fn until_voters(&self, count: usize) {
        let all = async || {
            let mut voters = Vec::new();
            for operator in self.running() {
                let status = self.status(operator).await?;
                voters.push(status.members.iter().filter(|member| member.voter && member.fit).count());
            }
            voters.iter().all(|voters| *voters == count).then_some(())
        };
        self.until(&format!("all see {count} voters"), all).await;
    }

    pub async fn leader(&self) -> u8 {
        let probe = async || {
            for operator in self.running() {
                if self.status(operator).await.is_some_and(|status| status.leads) {
                    return Some(operator);
                }
            }
            None
        };
        self.until("somebody leads", probe).await
    }

    /// The URL of an operator's admin listener, and the value of its `authorization` header.
    fn admin(&self, operator: u8) -> Option<(String, String)> {
        let node = &self.members[&operator];
        Some((format!("http://{}", node.address(node.ports.admin)), format!("Bearer {}", node.admin_token()?)))
    }

    async fn administer(&self, operator: u8, path: &str, headers: &[(&str, &str)], body: Value) -> Option<Value> {
        let (admin, bearer) = self.admin(operator)?;
        let headers = [&[("authorization", bearer.as_str())], headers].concat();
        self.http.post_with(&admin, path, &headers, &body, REQUEST_TIMEOUT).await.ok()
    }

    /// Asks for a task through each running operator in turn, and waits until all of them know all answers.
    pub async fn answer(&mut self) {
        let running = self.running();
        let through = running[self.asked % running.len()];
        let key = format!("task-{}", self.asked);
        let body = json!({ "payload": format!("0x{:04x}", self.asked) });
        let ask = async || {
            let headers = [("idempotency-key", key.as_str())];
            self.administer(through, "/v1/avs/echo/tasks", &headers, body.clone()).await
        };
        self.until(&format!("operator {through} takes {key}"), ask).await;
        self.asked += 1;
        self.until_all_answered().await;
    }

    /// Requests tasks through an operator until [`Self::stop_load`]. Each request is retried until it is accepted.
    pub fn start_load(&self, through: u8) -> Load {
        let (admin, bearer) = self.admin(through).unwrap();
        let env = self.testbed.env.clone();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let must_stop = Arc::clone(&is_stopped);
        let first = self.asked;
        let client = tokio::spawn(async move {
            let http = HttpClient::new(&env);
            let mut next = first;
            while !must_stop.load(Ordering::Relaxed) {
                let key = format!("task-{next}");
                let headers = [("authorization", bearer.as_str()), ("idempotency-key", key.as_str())];
                let body = json!({ "payload": format!("0x{next:04x}") });
                while http
                    .post_with::<Value>(&admin, "/v1/avs/echo/tasks", &headers, &body, REQUEST_TIMEOUT)
                    .await
                    .is_err()
                {
                    env.clock.sleep(RETRY_INTERVAL).await;
                }
                next += 1;
            }
            next - first
        });
        Load { is_stopped, client }
    }

    /// Lets the last request finish, and waits until all running operators know a result for each request.
    pub async fn stop_load(&mut self, load: Load) {
        load.is_stopped.store(true, Ordering::Relaxed);
        self.until("the last request is accepted", async || load.client.is_finished().then_some(())).await;
        self.asked += load.client.await.unwrap();
        self.until_all_answered().await;
    }

    /// Waits until each of these operators has seen `count` more tasks end with a certificate.
    pub async fn until_more_answered(&self, operators: &[u8], count: usize) {
        let answered = async |operator: u8| -> Option<usize> {
            Some(self.tasks(operator).await?.iter().filter(|task| task.phase == "done").count())
        };
        let target = self.until("the tasks are listed", async || answered(operators[0]).await).await + count;
        for operator in operators {
            let reached = async || answered(*operator).await.filter(|now| *now >= target);
            self.until(&format!("operator {operator} knows {target} answers"), reached).await;
        }
    }

    /// Waits until all running operators know the same certificate for each requested task.
    async fn until_all_answered(&self) {
        let mut all: Option<Vec<Value>> = None;
        for operator in self.running() {
            let ended = async || {
                let tasks = self.tasks(operator).await?;
                let is_done = |task: &TaskStatus| task.phase == "done" && task.certificates.len() == 1;
                (tasks.len() == self.asked && tasks.iter().all(is_done)).then_some(tasks)
            };
            let tasks = self.until(&format!("operator {operator} knows {} answers", self.asked), ended).await;
            let certificates =
                tasks.iter().map(|task| json!([task.index, task.certificates, task.created_at])).collect();
            assert_eq!(all.get_or_insert_with(|| Clone::clone(&certificates)), &certificates, "operator {operator}");
        }
    }

    /// Asks for the next leader.
    pub async fn rotate(&self, operator: u8) {
        self.until("leadership moves", async || {
            self.administer(operator, "/v1/avs/echo/rotate", &[], json!(null)).await
        })
        .await;
    }

    /// Changes the settings, with the signatures of all members that run, and waits until they have applied them. The test signs with
    /// the nodes' keys, so the delay between two changes does not apply.
    pub async fn change_settings(&mut self, by: u8, change: impl FnOnce(&mut Settings)) {
        let status = self.status(by).await.unwrap();
        let mut settings = status.settings.unwrap();
        change(&mut settings);
        let revision = status.settings_revision + 1;
        let claim = Claim::Settings { revision, digest: settings.digest() }.approval(status.cluster_id, status.epoch);
        let sign = |operator: u8| -> Option<(NodeId, NodeSignature)> {
            let seed = std::fs::read(self.members[&operator].data.join("node.key")).ok()?;
            let key = NodeKey::from_seed(seed.as_slice().try_into().ok()?);
            let account = Wallet::from_bytes(&[operator; 32]).ok()?.address();
            let member = status.members.iter().find(|member| member.operator == account)?;
            Some((member.node, key.sign(&claim)))
        };
        let approvals = self.running().into_iter().filter_map(sign).collect();
        let command = LedgerCommand::ClusterSettings { settings: Box::new(settings.clone()), revision, approvals };
        let process = self.member(by).process.as_mut().unwrap().child();
        writeln!(process.stdin.as_mut().unwrap(), "{}", hex::encode(frame::canonical(&command))).unwrap();
        let mut answer = String::new();
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut answer).unwrap();
        // `None` is the reply to a retry whose first attempt was logged, as happens when leadership moves.
        assert!(answer.contains("Plain") || answer.trim() == "None", "{answer}");
        for operator in self.running() {
            let known = async || self.status(operator).await?.settings.filter(|now| *now == settings);
            self.until(&format!("operator {operator} has the new settings"), known).await;
        }
    }

    /// Checks that no operator has signed two digests for one task.
    pub fn check_signatures(&self) {
        for operator in self.members.keys() {
            let mut signed = BTreeMap::new();
            for line in self.logged(*operator).lines().filter(|line| line.contains("event=\"signature\"")) {
                let field = |name: &str| {
                    let (_, rest) = line.split_once(&format!(" {name}=")).unwrap_or_else(|| panic!("{line}"));
                    rest.split(' ').next().unwrap().to_owned()
                };
                let task = field("task");
                let digest = field("digest");
                let before = signed.insert(task, digest.clone());
                assert!(before.is_none_or(|before| before == digest), "operator {operator}: {line}");
            }
            assert!(!signed.is_empty(), "operator {operator} has signed nothing:\n{}", self.logged(*operator));
        }
    }
}
