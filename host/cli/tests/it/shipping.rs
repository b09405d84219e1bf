//! A team ships a plugin through a real OCI registry, and operators join its AVS, with the commands of the manual.
//!
//! `cargo xtask test shipping` fetches the registry and skopeo, and names them in `EIGENSHIFT_DOCKER_REGISTRY` and `EIGENSHIFT_SKOPEO`.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, B256, U256, keccak256};
use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil;
use eigenshift_engine::status::AvsStatus;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::create_squaring_task;
use eigenshift_testing::components;
use eigenshift_testing::nodes::files;
use eigenshift_testing::process::{Finished, Running, alone, finish, free_port, private_folder, share_compiled};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::{NodeId, sha256};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::joining::shown;
use crate::keyless::{Workspace, files_with_a_key, hash_struct};
use crate::machines::wallet;
use crate::operators::{printed, write};
use crate::program::eigenshift;

const TASK_INTERVAL: Duration = Duration::from_secs(1);

/// The registry's accounts, with bcrypt hashes of `password-of-NAME`.
const ACCOUNTS: &str = "\
team:$2b$04$abcdefghijklmnopqrstuuQ0yXsKpoOQAKkD.MAxUH6RlkRCeVDMC
operator-1:$2b$04$abcdefghijklmnopqrstuubPCEuLjCKV/XWl3PexZp4db7bi4j6.e
operator-2:$2b$04$abcdefghijklmnopqrstuuu//doZB2cygHnP079kSC9xKGRhYav0C
operator-3:$2b$04$abcdefghijklmnopqrstuucKws3tkdftDtXRdi/61Ifh89zN/7QI.
operator-4:$2b$04$abcdefghijklmnopqrstuuko04ZqMOZxLh3fEmEn1WUEKgNm3cZcG
";

/// Where `docker login` would store a party's credentials, within its folder.
const CREDENTIALS: &str = "docker/config.json";

sol! {
    function allTaskResponses(uint32 index) returns (bytes32);
}

fn program(variable: &str) -> Command {
    let path = std::env::var_os(variable);
    Command::new(path.unwrap_or_else(|| panic!("{variable} is not set: run `cargo xtask test shipping`")))
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// The CNCF's reference registry on loopback. It demands a password for everything.
struct Registry {
    address: String,
    folder: PathBuf,
    _process: Running,
}

impl Registry {
    fn start(parent: &Path) -> Self {
        let folder = parent.join("registry");
        private_folder(&folder);
        let address = format!("127.0.0.1:{}", free_port());
        let config = json!({
            "version": "0.1",
            "log": { "level": "error", "accesslog": { "disabled": true } },
            "storage": { "filesystem": { "rootdirectory": folder.join("storage") } },
            "http": { "addr": address },
            "auth": { "htpasswd": { "realm": "tests", "path": "htpasswd" } },
        });
        // JSON is valid YAML.
        write(&folder, "config.yml", &format!("{config:#}"));
        write(&folder, "htpasswd", ACCOUNTS);
        let log = folder.join("log");
        let mut serve = program("EIGENSHIFT_DOCKER_REGISTRY");
        let mut process = Running::start(serve.args(["serve", "config.yml"]).current_dir(&folder), &log);
        process.until(&log, "the registry listens", |_| TcpStream::connect(&address).ok());
        Self { address, folder, _process: process }
    }

    fn reference(&self, scheme: &str, name: &str) -> String {
        format!("{scheme}://{}/team/{name}", self.address)
    }
}

/// The machine of the team or of an operator: a folder, and an account at the registry.
struct Party {
    folder: PathBuf,
}

impl Party {
    fn log_in(parent: &Path, name: &str, registry: &Registry) -> Self {
        let party = Self { folder: parent.join(name) };
        private_folder(&party.folder.join("docker"));
        party.skopeo(&format!("login --tls-verify=false -u {name} -p password-of-{name} {}", registry.address));
        party
    }

    /// Returns `eigenshift` with the arguments in `line`.
    fn command(&self, line: &str) -> Command {
        let mut command = eigenshift(&self.folder, line.split_whitespace());
        command.env("DOCKER_CONFIG", self.folder.join("docker"));
        command
    }

    fn run(&self, line: &str) -> Finished {
        finish(&mut self.command(line), STEP_TIMEOUT)
    }

    fn skopeo(&self, line: &str) {
        let mut skopeo = program("EIGENSHIFT_SKOPEO");
        skopeo.arg("--insecure-policy").args(line.split_whitespace()).args(["--authfile", CREDENTIALS]);
        // Keeps its cache in this folder. As root, it would otherwise use /var/lib/containers.
        skopeo.env("XDG_DATA_HOME", &self.folder).env("_CONTAINERS_ROOTLESS_UID", "1");
        finish(skopeo.current_dir(&self.folder), STEP_TIMEOUT).success();
    }

    fn bytes(&self, name: &str) -> Vec<u8> {
        fs::read(self.folder.join(name)).unwrap()
    }

    fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(&self.bytes(name)).into_owned()
    }

    /// Returns the party's token for the registry, and the contents of its secret files: as written, and decoded if hexadecimal.
    fn secrets(&self, names: &[&str]) -> Vec<Vec<u8>> {
        let credentials = read_json(&self.folder.join(CREDENTIALS));
        let login = credentials["auths"].as_object().unwrap().values().next().unwrap();
        let mut secrets = vec![login["auth"].as_str().unwrap().as_bytes().to_vec()];
        for name in names {
            let bytes = self.bytes(name);
            let written = bytes.trim_ascii();
            let written = written.strip_prefix(b"0x").unwrap_or(written);
            secrets.extend(hex::decode(written));
            secrets.push(written.to_vec());
        }
        secrets
    }
}

/// Returns the files in a folder that contain any of the secrets.
fn files_containing(folder: &Path, secrets: &[Vec<u8>]) -> Vec<PathBuf> {
    // The databases have megabytes. Most offsets need no comparison.
    let prefix = |bytes: &[u8]| usize::from(u16::from_be_bytes([bytes[0], bytes[1]]));
    let mut is_prefix = vec![false; 1 << 16];
    for secret in secrets {
        is_prefix[prefix(secret)] = true;
    }
    let contains_one = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap();
        let mut rests = (0..bytes.len().saturating_sub(1)).map(|at| &bytes[at..]);
        rests.any(|rest| is_prefix[prefix(rest)] && secrets.iter().any(|secret| rest.starts_with(secret)))
    };
    files(folder).into_iter().filter(contains_one).collect()
}

fn publisher() -> Wallet {
    Wallet::from_bytes(&keccak256("publisher").0).unwrap()
}

/// Sets up the team's machine with a built plugin and the publisher's key.
fn team(parent: &Path, registry: &Registry) -> Party {
    let team = Party::log_in(parent, "team", registry);
    fs::copy(components().join("task-manager.wasm"), team.folder.join("plugin.wasm")).unwrap();
    fs::copy(components().join("task-manager.avs.toml"), team.folder.join("avs.toml")).unwrap();
    write(&team.folder, "publisher.key", &hex::encode(publisher().to_bytes().as_slice()));
    team
}

/// Runs `plugin release`, and returns the bundle's digest.
fn release(team: &Party, arguments: &str) -> B256 {
    let said = team.run(&format!("plugin release {arguments} --publisher-key publisher.key")).success();
    shown(&said, "bundle").unwrap().split(' ').next().unwrap().parse().unwrap()
}

/// Makes the plugin ask for a secret. A node loads it only if the secret is set, although the code does not read it.
fn require_secret(team: &Party) {
    let before = team.text("avs.toml");
    let after = before.replace("\"log\"]", "\"log\", \"secrets\"]\nsecrets = [\"api-key\"]");
    assert_ne!(after, before);
    write(&team.folder, "avs.toml", &after.replace("version = \"0.1.0\"", "version = \"0.2.0\""));
}

struct Operator {
    party: Party,
    url: String,
    /// `avs join`, which has become the node.
    process: Running,
}

impl Operator {
    /// Runs `avs join` with the team's current descriptor, and plays the operator's wallet until the command needs nothing more.
    async fn join(workspace: &Workspace, registry: &Registry, team: &Party, number: u8, flags: &str) -> Self {
        let party = Party::log_in(workspace.folder.path(), &format!("operator-{number}"), registry);
        share_compiled(&party.folder.join("data"));
        write(&party.folder, "squares.toml", &team.text("squares.toml"));
        let account = wallet(number);
        let [raft, http, admin] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        // Without --config, the command would use the machine's own configuration in /etc, if there is one.
        let join = format!(
            "avs join squares.toml --rpc {} --operator {} --contract {} {flags} --config node.toml --poll 100ms --channel-every 1s \
             --channel-credentials {CREDENTIALS} --channel-addresses 127.0.0.1=127.0.0.1 --raft {raft} --http {http} --admin {admin} \
             --no-doctor",
            workspace.chain_node.url(),
            account.address(),
            workspace.forwarder,
        );
        // There is no terminal to answer the prompt.
        let terms = party.run(&format!("{join} --check")).success();
        let mut command = party.command(&format!("{join} --accept {}", shown(&terms, "digest").unwrap()));
        let mut process = Running::start(&mut command, &party.folder.join("log"));

        let mut sent = 0;
        let play_wallet = async || {
            let has_ended = process.wait(Duration::ZERO).is_some();
            let said = party.text("log");
            assert!(!has_ended, "{said}");
            for request in printed(&said).into_iter().skip(sent) {
                setup(&workspace.chain, &workspace.env, &account).run(&request).await.unwrap();
                sent += 1;
            }
            said.contains("Waiting for the signature").then_some(said)
        };
        let said = workspace.until("the operator is registered", play_wallet).await;
        assert_eq!(sent, 3, "two registrations, and the sender's name: {said}");
        let sender: Address = shown(&said, "sender ").unwrap().parse().unwrap();
        anvil::fund(&workspace.chain, &[sender], U256::from(10_u128.pow(20))).await.unwrap();

        let typed = read_json(&party.folder.join("squares.avs/join.json"));
        let domain = hash_struct(&typed, "EIP712Domain", &typed["domain"]);
        let message = hash_struct(&typed, typed["primaryType"].as_str().unwrap(), &typed["message"]);
        let hash = keccak256([b"\x19\x01".as_slice(), domain.as_slice(), message.as_slice()].concat());
        let signature = account.sign_hash(hash).unwrap();
        party
            .run(&format!("operator authorize squares.avs/join.json --config node.toml --signature {signature}"))
            .success();
        Self { party, url: format!("http://{http}"), process }
    }

    fn approve(&self, digest: B256, flags: &str) {
        self.party.run(&format!("plugin approve {digest} {flags} --config node.toml")).success();
    }

    fn approve_with_secret(&self, digest: B256) {
        write(&self.party.folder, "api-key", &hex::encode(keccak256(&self.url)));
        self.approve(digest, "--secret api-key=api-key --grant secrets");
    }
}

/// Waits until the public status of each operator's node satisfies `holds`. Returns the nodes' ids.
async fn until_all(
    workspace: &Workspace,
    operators: &[Operator],
    what: &str,
    holds: impl Fn(&AvsStatus) -> bool,
) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for operator in operators {
        let probe = async || {
            let reply = workspace.http.get(&operator.url, "/v1/avs/squares/status", Duration::from_secs(5)).await;
            let status: AvsStatus = reply.ok()?;
            holds(&status).then_some(status.node)
        };
        nodes.push(workspace.until(what, probe).await);
    }
    nodes
}

/// Waits until all these operators are voters, and has the team describe their cluster. Returns the nodes' ids.
async fn describe(workspace: &Workspace, operators: &[Operator], team: &Party, channel: &str) -> Vec<NodeId> {
    let is_complete = |status: &AvsStatus| {
        status.settings.is_some() && status.members.iter().filter(|member| member.voter).count() == operators.len()
    };
    let nodes = until_all(workspace, operators, "all operators are voters", is_complete).await;
    let member = &operators[0].url;
    team.run(&format!("avs describe --member {member} --id squares --channel {channel} --out squares.toml")).success();
    nodes
}

/// Creates tasks at a steady rate, whatever the cluster does.
struct Tasks {
    created: Arc<AtomicU32>,
    is_stopped: Arc<AtomicBool>,
    creator: JoinHandle<()>,
}

impl Tasks {
    fn start(workspace: &Workspace) -> Self {
        let created = Arc::new(AtomicU32::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let (count, must_stop) = (created.clone(), is_stopped.clone());
        let (env, chain, manager) = (workspace.env.clone(), workspace.chain.clone(), workspace.avs.task_manager);
        let owner = Wallet::from_bytes(&workspace.owner.to_bytes()).unwrap();
        let creator = tokio::spawn(async move {
            while !must_stop.load(Ordering::SeqCst) {
                let creation = create_squaring_task(u64::from(count.load(Ordering::SeqCst)) + 5, 60, &[0]);
                setup(&chain, &env, &owner).send(manager, creation).await.unwrap();
                count.fetch_add(1, Ordering::SeqCst);
                env.clock.sleep(TASK_INTERVAL).await;
            }
        });
        Self { created, is_stopped, creator }
    }

    /// Waits until the contract has the response to a task that is created after this call.
    async fn until_a_new_one_is_answered(&self, workspace: &Workspace) {
        // The task with the next index may be on its way already.
        until_answered(workspace, self.created.load(Ordering::SeqCst) + 1).await;
    }

    /// Returns the number of tasks.
    async fn stop(self) -> u32 {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.creator.await.unwrap();
        self.created.load(Ordering::SeqCst)
    }
}

/// Waits until the task manager has accepted a response to a task.
async fn until_answered(workspace: &Workspace, index: u32) {
    let data = format!("0x{}", hex::encode(allTaskResponsesCall { index }.abi_encode()));
    let call = json!([{ "to": workspace.avs.task_manager, "data": data }, "latest"]);
    let probe = async || {
        let reply = workspace.chain.raw_request("eth_call", call.clone()).await.unwrap();
        let response: B256 = reply.as_str().unwrap().parse().unwrap();
        (!response.is_zero()).then_some(())
    };
    workspace.until(&format!("the contract has the response to task {index}"), probe).await;
}

/// Waits until `plugin rollout` says that exactly the nodes in `waiting` wait, and gives `reason`.
async fn until_waiting(workspace: &Workspace, team: &Party, waiting: &[NodeId], reason: &str) {
    let mut last = String::new();
    let probe = async || {
        let said = team.run("plugin rollout second.wasm --for squares.toml").success();
        if said != last {
            eprint!("{said}");
            last.clone_from(&said);
        }
        let names_all = waiting.iter().all(|node| said.contains(&format!("node {node} waits: ")));
        (names_all && said.matches(" waits: ").count() == waiting.len() && said.contains(reason)).then_some(())
    };
    workspace.until(&format!("the nodes {waiting:?} wait: {reason}"), probe).await;
}

fn assert_no_party_holds_the_secrets_of_another(team: &Party, operators: &[Operator], registry: &Registry) {
    const OF_OPERATOR: [&str; 5] =
        ["squares.avs/bls.key", "squares.avs/sender.key", "data/node.key", "data/admin.token", "api-key"];
    let mut parties = vec![(&team.folder, team.secrets(&["publisher.key"])), (&registry.folder, Vec::new())];
    parties.extend(operators.iter().map(|Operator { party, .. }| (&party.folder, party.secrets(&OF_OPERATOR))));
    for (folder, own) in &parties {
        let others = parties.iter().filter(|(other, _)| other != folder);
        let foreign: Vec<Vec<u8>> = others.flat_map(|(_, secrets)| secrets.clone()).collect();
        assert_eq!(files_containing(folder, &foreign), Vec::<PathBuf>::new());
        assert_eq!(files_with_a_key(folder), Vec::<PathBuf>::new(), "a wallet's key is on a machine");
        // The same search finds the party's own secrets.
        assert_eq!(files_containing(folder, own).is_empty(), own.is_empty(), "{}", folder.display());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a registry and skopeo: `cargo xtask test shipping`"]
async fn a_team_without_a_node_upgrades_and_rolls_back_four_operators_and_no_task_is_lost() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    let _mining = workspace.mine();
    let registry = Registry::start(workspace.folder.path());
    let team = team(workspace.folder.path(), &registry);
    let channel = registry.reference("oci", "squares:main");
    let manager = workspace.avs.task_manager;

    // Version 1. There is no cluster to describe yet, so the team writes the descriptor.
    let service = format!("--id squares --chain-id 31337 --service-manager {manager}");
    let first = release(&team, &format!("plugin.wasm {service} --sequence 0 --out first.wasm"));
    let pinned = team.run(&format!("plugin push first.wasm {channel}")).success();
    let descriptor = format!(
        r#"
        format = 1
        id = "squares"
        chain-id = 31337
        service-manager = "{manager}"
        registry = "{coordinator}"
        registry-kind = "middleware"
        publishers = ["{publisher}"]
        plugin = "{pinned}"
        channel = "{channel}"

        [cluster]
        window = "1s"
        "#,
        coordinator = workspace.avs.coordinator,
        publisher = publisher().address(),
        pinned = pinned.trim(),
    );
    write(&team.folder, "squares.toml", &descriptor);

    let mut operators = vec![Operator::join(&workspace, &registry, &team, 1, "--bootstrap").await];
    describe(&workspace, &operators, &team, &channel).await;
    for number in 2..=4 {
        operators.push(Operator::join(&workspace, &registry, &team, number, "").await);
    }
    let nodes = describe(&workspace, &operators, &team, &channel).await;
    let tasks = Tasks::start(&workspace);
    tasks.until_a_new_one_is_answered(&workspace).await;

    // Version 2 waits for each operator, and an approval without the secret is not enough.
    require_secret(&team);
    let second = release(&team, "plugin.wasm --for squares.toml --out second.wasm");
    team.run(&format!("plugin push second.wasm {channel} --for squares.toml")).success();
    until_waiting(&workspace, &team, &nodes, "secret").await;
    operators[3].approve(second, "--grant secrets");
    for operator in &operators[..3] {
        operator.approve_with_secret(second);
    }
    until_waiting(&workspace, &team, &nodes[3..], "waits: the secret `api-key` is not set").await;
    tasks.until_a_new_one_is_answered(&workspace).await;
    let runs = |digest: B256, activations: u64| {
        move |status: &AvsStatus| {
            let bundles = &status.bundles;
            bundles.active == digest && bundles.activations == activations && bundles.loaded.contains(&digest)
        }
    };
    until_all(&workspace, &operators, "version 1 is still active", runs(first, 0)).await;

    operators[3].approve_with_secret(second);
    team.run("plugin rollout second.wasm --for squares.toml --wait --timeout 2m").success();
    until_all(&workspace, &operators, "version 2 is active", runs(second, 1)).await;
    tasks.until_a_new_one_is_answered(&workspace).await;

    // To roll back, the team releases version 1 again. No operator does anything.
    assert_eq!(release(&team, &format!("{} --for squares.toml --out again.wasm", pinned.trim())), first);
    team.run(&format!("plugin push again.wasm {channel} --for squares.toml --wait --timeout 2m")).success();
    until_all(&workspace, &operators, "version 1 is active again", runs(first, 2)).await;
    tasks.until_a_new_one_is_answered(&workspace).await;

    for index in 0..tasks.stop().await {
        until_answered(&workspace, index).await;
    }
    for operator in &mut operators {
        assert!(operator.process.wait(Duration::ZERO).is_none(), "{}", operator.party.text("log"));
        operator.process.kill();
    }
    assert_no_party_holds_the_secrets_of_another(&team, &operators, &registry);
}

#[test]
#[ignore = "needs a registry and skopeo: `cargo xtask test shipping`"]
fn skopeo_pulls_what_we_push_and_we_pull_what_it_pushes() {
    const CONFIG: &str = "application/vnd.wasm.config.v0+json";
    const LAYER: &str = "application/wasm";
    let folder = tempfile::tempdir().unwrap();
    let registry = Registry::start(folder.path());
    let team = team(folder.path(), &registry);
    let terms = format!("--id squares --chain-id 31337 --service-manager {} --sequence 0", Address::repeat_byte(7));
    let digest = |bytes: &[u8]| hex::encode(sha256(bytes));
    let pinned = |name: &str, manifest: &str| {
        registry.reference("oci", &format!("{name}@sha256:{}", digest(&team.bytes(manifest))))
    };

    release(&team, &format!("plugin.wasm {terms} --out ours.wasm"));
    let said = team.run(&format!("plugin push ours.wasm {}", registry.reference("oci", "ours:main"))).success();
    team.skopeo(&format!("copy --src-tls-verify=false {} dir:ours", registry.reference("docker", "ours:main")));
    assert_eq!(said.trim(), pinned("ours", "ours/manifest.json"));
    let manifest = read_json(&team.folder.join("ours/manifest.json"));
    assert_eq!(manifest["config"]["mediaType"], CONFIG);
    let [layer] = manifest["layers"].as_array().unwrap().as_slice() else { panic!("{manifest}") };
    assert_eq!(layer["mediaType"], LAYER);
    let blob = layer["digest"].as_str().unwrap().replace("sha256:", "ours/");
    assert!(team.bytes(&blob) == team.bytes("ours.wasm"), "skopeo pulled other bytes");

    // Skopeo only copies artifacts. This one follows the CNCF's Wasm OCI layout, and shares no blob with ours.
    require_secret(&team);
    release(&team, &format!("plugin.wasm {terms} --out theirs.wasm"));
    let file = team.bytes("theirs.wasm");
    let artifact = team.folder.join("theirs");
    private_folder(&artifact);
    let add_blob = |media_type: &str, bytes: &[u8]| {
        fs::write(artifact.join(digest(bytes)), bytes).unwrap();
        json!({ "mediaType": media_type, "digest": format!("sha256:{}", digest(bytes)), "size": bytes.len() })
    };
    let layer = add_blob(LAYER, &file);
    let config = json!({ "architecture": "wasm", "os": "wasip2", "layerDigests": [layer["digest"]] });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": add_blob(CONFIG, config.to_string().as_bytes()),
        "layers": [layer],
    });
    write(&artifact, "manifest.json", &manifest.to_string());
    let destination = registry.reference("docker", "theirs:main");
    team.skopeo(&format!("copy --preserve-digests --dest-tls-verify=false dir:theirs {destination}"));
    let tag = registry.reference("oci", "theirs:main");
    for (source, out) in [(tag.clone(), "by-tag.wasm"), (pinned("theirs", "theirs/manifest.json"), "by-digest.wasm")] {
        team.run(&format!("plugin pull {source} --out {out}")).success();
        assert!(team.bytes(out) == file, "{source} gave other bytes");
    }

    write(&team.folder, CREDENTIALS, r#"{"auths": {}}"#);
    let refusal = team.run(&format!("plugin pull {tag}")).refused();
    assert!(refusal.contains("source-unavailable"), "{refusal}");
}
