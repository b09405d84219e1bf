//! Members of one cluster, each a process of any release, and their chain.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, U256, hex};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, development_wallet, fund};
use eigenshift_chain::{EthereumOptions, Wallet};
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_env::Env;
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::{Command as LedgerCommand, Settings};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_testing::process::{Alone, alone, free_port};
use eigenshift_testing::{anvil_program, releases};
use eigenshift_types::{NodeId, NodeKey, NodeSignature, frame};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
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

struct Process {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

/// An operator's listeners, and its process while it runs.
struct Member {
    /// Raft, public and admin listener.
    ports: [u16; 3],
    process: Option<Process>,
}

/// A client that requests one task after the other, in the background.
pub struct Load {
    is_stopped: Arc<AtomicBool>,
    /// Returns the number of requested tasks.
    client: JoinHandle<usize>,
}

pub struct Cluster {
    env: Env,
    anvil: AnvilNode,
    registry: Address,
    folder: tempfile::TempDir,
    http: HttpClient,
    members: BTreeMap<u8, Member>,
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
        let env = Env::real();
        let anvil = AnvilNode::start(&AnvilOptions::new(anvil_program()), &env).await.unwrap();
        let poll = EthereumOptions { poll_interval: Duration::from_millis(20), ..EthereumOptions::default() };
        let chain = anvil.connect(poll, &env).await.unwrap();
        let keys = |operator| OperatorKeys {
            wallet: Wallet::from_bytes(&[operator; 32]).unwrap(),
            bls: Arc::new(SecretKey::from_bytes(Curve::Bn254, &[operator; 32]).unwrap()),
        };
        let keys: Vec<OperatorKeys> = (1..=operators).map(keys).collect();
        let accounts: Vec<Address> = keys.iter().map(|keys| keys.wallet.address()).collect();
        fund(&chain, &accounts, U256::from(10).pow(U256::from(20))).await.unwrap();
        let wallet = development_wallet().unwrap();
        let owner = setup(&chain, &env, &wallet);
        let registry = deploy_registry(&owner, Curve::Bn254).await.unwrap();
        register_operators(&owner, registry, &keys).await.unwrap();
        // A task's reference block is older than the head, and must know all stakes.
        chain.raw_request("anvil_mine", json!(["0x3"])).await.unwrap();
        chain.raw_request("evm_setIntervalMining", json!([1])).await.unwrap();
        let member = |operator: u8| (operator, Member { ports: [(); 3].map(|()| free_port()), process: None });
        Self {
            http: HttpClient::new(&env),
            env,
            anvil,
            registry,
            folder: tempfile::tempdir().unwrap(),
            members: (1..=operators).map(member).collect(),
            asked: 0,
            options: Box::new(options),
            _alone: permit,
        }
    }

    fn data(&self, operator: u8) -> PathBuf {
        self.folder.path().join(format!("operator-{operator}"))
    }

    fn log(&self, operator: u8) -> PathBuf {
        self.folder.path().join(format!("operator-{operator}.log"))
    }

    pub fn logged(&self, operator: u8) -> String {
        std::fs::read_to_string(self.log(operator)).unwrap_or_default()
    }

    fn url(&self, operator: u8) -> String {
        format!("http://127.0.0.1:{}", self.members[&operator].ports[1])
    }

    /// Starts an operator's node. Operator 1 bootstraps the cluster, and the others join it through operators 1 and 2.
    pub fn start(&mut self, operator: u8, program: &Path) {
        let ports = self.members[&operator].ports;
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let join: Vec<String> = if operator == 1 { Vec::new() } else { vec![self.url(1), self.url(2)] };
        let mut options = json!({
            "data": self.data(operator),
            "rpc": self.anvil.url(),
            "registry": self.registry,
            "operator": operator,
            "raft": address(ports[0]),
            "http": address(ports[1]),
            "admin": address(ports[2]),
            "raft_url": null,
            "http_url": null,
            "plain": false,
            "join": join,
            "snapshot_every": 4096,
        });
        let special = (self.options)(operator, ports);
        special.as_object().unwrap().iter().for_each(|(key, value)| options[key] = value.clone());
        let log = std::fs::File::options().create(true).append(true).open(self.log(operator)).unwrap();
        let mut member = Command::new(program);
        member.arg(options.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = member.spawn().unwrap();
        let input = child.stdin.take();
        let output = BufReader::new(child.stdout.take().unwrap());
        self.members.get_mut(&operator).unwrap().process = Some(Process { child, input, output });
    }

    fn process(&mut self, operator: u8) -> Process {
        self.members.get_mut(&operator).unwrap().process.take().unwrap()
    }

    /// Shuts a node down gracefully, as SIGTERM does.
    pub fn stop(&mut self, operator: u8) {
        let mut process = self.process(operator);
        drop(process.input.take());
        assert!(process.child.wait().unwrap().success(), "{}", self.logged(operator));
    }

    pub fn kill(&mut self, operator: u8) {
        let mut process = self.process(operator);
        process.child.kill().unwrap();
        process.child.wait().unwrap();
    }

    /// Waits until a node has exited on its own, and returns its log.
    pub fn refusal(&mut self, operator: u8) -> String {
        assert!(!self.process(operator).child.wait().unwrap().success());
        self.logged(operator)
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

    pub async fn until<T>(&self, what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
        let deadline = self.env.clock.monotonic() + STEP_TIMEOUT;
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            if self.env.clock.monotonic() > deadline {
                let ends = self.members.keys().map(|operator| {
                    let log = self.logged(*operator);
                    let lines: Vec<&str> = log.lines().collect();
                    format!("== operator {operator}\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
                });
                panic!("{what}: not within {STEP_TIMEOUT:?}\n{}", ends.collect::<Vec<_>>().join("\n"));
            }
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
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
        let token = std::fs::read_to_string(self.data(operator).join("admin.token")).ok()?;
        Some((format!("http://127.0.0.1:{}", self.members[&operator].ports[2]), format!("Bearer {token}")))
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
        let env = self.env.clone();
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
                    env.clock.sleep(POLL_INTERVAL).await;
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

    /// Changes the settings, with the signatures of all members that run, and waits until `knowing` have applied them. The test signs with
    /// the nodes' keys, so the delay between two changes does not apply.
    pub async fn change_settings(&mut self, by: u8, knowing: &[u8], change: impl FnOnce(&mut Settings)) {
        let status = self.status(by).await.unwrap();
        let mut settings = status.settings.unwrap();
        change(&mut settings);
        // Release 0.1 does not report its revision, so try the next ones in turn.
        for revision in status.settings_revision + 1..10 {
            let claim =
                Claim::Settings { revision, digest: settings.digest() }.approval(status.cluster_id, status.epoch);
            let sign = |operator: u8| -> Option<(NodeId, NodeSignature)> {
                let seed = std::fs::read(self.data(operator).join("node.key")).ok()?;
                let key = NodeKey::from_seed(seed.as_slice().try_into().ok()?);
                let account = Wallet::from_bytes(&[operator; 32]).ok()?.address();
                let member = status.members.iter().find(|member| member.operator == account)?;
                Some((member.node, key.sign(&claim)))
            };
            let approvals = self.running().into_iter().filter_map(sign).collect();
            let command = LedgerCommand::ClusterSettings { settings: Box::new(settings.clone()), revision, approvals };
            let process = self.members.get_mut(&by).unwrap().process.as_mut().unwrap();
            writeln!(process.input.as_mut().unwrap(), "{}", hex::encode(frame::canonical(&command))).unwrap();
            let mut answer = String::new();
            process.output.read_line(&mut answer).unwrap();
            // A leader that does not know the new version stops when the members have accepted it.
            // `None` is the reply to a retry whose first attempt was logged, as happens when leadership moves.
            if answer.contains("Plain") || answer.trim() == "None" || answer.contains("refused (halted)") {
                for operator in knowing {
                    let known = async || self.status(*operator).await?.settings.filter(|now| *now == settings);
                    self.until(&format!("operator {operator} has the new settings"), known).await;
                }
                return;
            }
            assert!(answer.contains("revision"), "{answer}");
        }
        panic!("no revision was right");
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

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.members.values_mut().filter_map(|member| member.process.as_mut()) {
            // These fail if the process has ended already.
            let _ = process.child.kill();
            let _ = process.child.wait();
        }
    }
}
