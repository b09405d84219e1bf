//! `eigenshift avs join` and `eigenshift avs describe`, with a real anvil and a web server on loopback.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use eigenshift_bls::Curve;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_chain::{Chain, TransactionRequest, Wallet, registry};
use eigenshift_node::local::{deploy_registry, setup};
use eigenshift_release::Release;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::nodes::{Anvil, Testbed};
use eigenshift_testing::process::{Finished, Running, finish, free_port, share_compiled};
use eigenshift_testing::registry::Server;
use eigenshift_testing::sandbox::shipped;
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, root};
use eigenshift_types::{Address, B256, Bundle, Service, Stake, U256, sha256};

use crate::machines::AvsTestbed;
use crate::operators::{printed, write};
use crate::program::eigenshift;

const LOOPBACK: [&str; 2] = ["--channel-addresses", "127.0.0.1=127.0.0.1"];

fn guide() -> String {
    fs::read_to_string(root().join("docs/operators/join.md")).unwrap()
}

fn publisher() -> Wallet {
    Wallet::from_bytes(&[9; 32]).unwrap()
}

/// Returns the rest of the last complete line that starts with `name`.
pub fn shown<'a>(said: &'a str, name: &str) -> Option<&'a str> {
    said.split_inclusive('\n').rev().find_map(|line| line.strip_prefix(name)?.strip_suffix('\n')).map(str::trim)
}

/// An AVS's chain and web server, and the folders of its operators.
struct Team {
    testbed: AvsTestbed,
    operator: Wallet,
    registry: Address,
    server: Server,
}

impl Team {
    async fn new() -> Self {
        Self::on(AvsTestbed::new("squares").await).await
    }

    async fn on(testbed: AvsTestbed) -> Self {
        let operator = Wallet::from_bytes(&[2; 32]).unwrap();
        testbed.chain_node.fund(&operator.address().to_string(), 1000);
        let by_owner = setup(&testbed.chain, &testbed.env, &testbed.owner);
        let registry = deploy_registry(&by_owner, Curve::Bn254).await.unwrap();
        Self { testbed, operator, registry, server: Server::registry() }
    }

    fn service(&self) -> Service {
        Service { avs: "squares".parse().unwrap(), chain_id: 31_337, service_manager: self.registry }
    }

    /// Serves a release whose manifest has `imports`, and returns its pinned URL.
    fn publish(&self, signer: &Wallet, service: Service, imports: &str) -> String {
        let component = fs::read(components().join("incredible-squaring.wasm")).unwrap();
        let manifest = fs::read_to_string(components().join("incredible-squaring.avs.toml")).unwrap();
        self.serve(signer, service, Bundle::new(component, manifest.replace("imports = [\"log\"]", imports)))
    }

    fn serve(&self, signer: &Wallet, service: Service, bundle: Bundle) -> String {
        let file = Release::sign(bundle, service, 0, None, |hash| signer.sign_hash(hash)).unwrap().encode();
        let digest = hex::encode(sha256(&file));
        let path = format!("/{digest}.wasm");
        self.server.put(&path, file);
        format!("{}#sha256={digest}", self.server.url(&path))
    }

    fn release(&self) -> String {
        self.publish(&publisher(), self.service(), "imports = [\"log\"]")
    }

    fn descriptor(&self, plugin: &str) -> String {
        format!(
            "format = 1\nid = \"squares\"\nchain-id = 31337\nservice-manager = \"{0}\"\nregistry = \"{0}\"\npublishers = [\"{1}\"]\n\
             plugin = \"{plugin}\"\n",
            self.registry,
            publisher().address()
        )
    }

    fn machine(&self, name: &str) -> Machine {
        let folder = self.testbed.folder.path().join(name);
        fs::create_dir(&folder).unwrap();
        let [raft, http, admin] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let url = format!("http://{http}");
        let operator = self.operator.address().to_string();
        let rpc = self.testbed.chain_node.url();
        let flags = ["--rpc", rpc, "--operator", &operator, "--raft", &raft, "--http", &http, "--admin", &admin];
        Machine { folder, url, flags: flags.map(str::to_owned).to_vec() }
    }

    /// Waits until `probe` finds something in the log of `command`.
    fn wait_for<T>(&self, machine: &Machine, command: &mut Running, probe: impl Fn(&str) -> Option<T>) -> T {
        command.until(&machine.folder.join("log"), "the next step of `avs join`", |said| {
            // A node reads the operators at a block behind the newest one.
            self.testbed.chain_node.mine();
            probe(said)
        })
    }
}

struct Machine {
    folder: PathBuf,
    url: String,
    flags: Vec<String>,
}

impl Machine {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = eigenshift(&self.folder, words);
        command.args(["--config", "node.toml"]);
        command
    }

    fn join_command(&self, descriptor: &str, more: &[&str]) -> Command {
        let path = self.folder.with_extension("join.toml");
        fs::write(&path, descriptor).unwrap();
        let mut command = self.command(&["avs", "join", path.to_str().unwrap()]);
        command.args(&self.flags).args(more);
        command
    }

    fn join(&self, descriptor: &str, more: &[&str]) -> Finished {
        finish(&mut self.join_command(descriptor, more), STEP_TIMEOUT)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(name)).unwrap()
    }

    /// Checks that joining fails with `expected`, and that the machine's folder gets no file.
    fn refuses(&self, descriptor: &str, more: &[&str], expected: &str) {
        let count = || fs::read_dir(&self.folder).unwrap().count();
        let before = count();
        let finished = self.join(descriptor, more);
        assert!(finished.code == Some(1) && finished.err.contains(expected), "{expected}: {finished:#?}");
        assert_eq!(count(), before, "{expected}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_before_any_write() {
    let team = Team::new().await;
    let machine = team.machine("operator");
    let good = team.descriptor(&team.release());
    let with = |line: &str| format!("{good}{line}\n");
    let signed_by = |signer: &Wallet, service| team.descriptor(&team.publish(signer, service, "imports = [\"log\"]"));
    let needs_secret = "imports = [\"log\", \"secrets\"]\nsecrets = [\"api-key\"]";
    let known_publisher = good.replace(&publisher().address().to_string(), &DEVELOPMENT_ACCOUNTS[0].to_string());
    let bootstrap = [&LOOPBACK[..], &["--bootstrap"]].concat();
    for (descriptor, expected) in [
        (with("bls-key = \"other.key\""), "descriptor-key: descriptor line 8: a descriptor cannot set `bls-key`"),
        (with("max-spending-per-day = \"9 ether\""), "descriptor-key: descriptor line 8"),
        (with("[cluster]\nallocate = 100"), "descriptor-key: descriptor line 9"),
        (team.descriptor(&team.server.oci("team/squares:main")), "descriptor-invalid: descriptor line 7 (plugin)"),
        (good.replace("chain-id = 31337", "chain-id = 1"), "join-endpoint"),
        (known_publisher.replace("chain-id = 31337", "chain-id = 1"), "join-known-publisher"),
        (good.replace(&team.registry.to_string(), &Address::repeat_byte(7).to_string()), "join-no-contract"),
        (signed_by(&team.testbed.owner, team.service()), "release-untrusted"),
        (signed_by(&publisher(), Service { chain_id: 1, ..team.service() }), "release-other-avs"),
        (with(&format!("cluster-id = \"{}\"", B256::repeat_byte(1))), "join-cluster-exists"),
        (team.descriptor(&team.publish(&publisher(), team.service(), needs_secret)), "join-needs"),
        (good.clone(), "join-no-consent"),
    ] {
        machine.refuses(&descriptor, &bootstrap, expected);
    }
    machine.refuses(&good, &LOOPBACK, "join-no-member");
    machine.refuses(&good, &["--channel-every", "1s"], "join-flags: the descriptor names no channel");
    machine.refuses(&good, &[&bootstrap[..], &["--poll", "0s"]].concat(), "give more than 0");

    // Consent covers the descriptor and the release.
    let said = machine.join(&good, &[&bootstrap[..], &["--check"]].concat()).success();
    assert!(said.contains("the import log") && said.contains(&publisher().address().to_string()), "{said}");
    assert_shown(&guide(), "--allocate", &said);
    let accept = [&bootstrap[..], &["--accept", shown(&said, "digest").unwrap()]].concat();
    let wider = team.publish(&publisher(), team.service(), "imports = [\"log\", \"chain\"]");
    for changed in [with("events-only = true"), team.descriptor(&wider)] {
        machine.refuses(&changed, &accept, "join-no-consent: --accept is for another");
    }

    // A descriptor reaches no private address that the operator has not named.
    let requests = team.server.requests().len();
    machine.refuses(&good, &["--bootstrap"], "eigenshift: source-");
    machine.refuses(&with(&format!("join = [\"http://{}\"]", team.server.address())), &[], "join-private-member");
    assert_eq!(team.server.requests().len(), requests);
    assert_eq!(fs::read_dir(&machine.folder).unwrap().count(), 0);

    let other_service = include_str!("../../../../examples/price-oracle/operator-2.toml");
    write(&machine.folder, "node.toml", other_service);
    machine.refuses(&good.replace("\"squares\"", "\"price-oracle\""), &accept, "join-id-in-use");
    assert_eq!(machine.read("node.toml"), other_service);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_that_reads_a_questions_block_needs_an_archive_endpoint() {
    let testbed = Testbed::start_with(Anvil::FAST_FINALITY, &["--prune-history", "16"]).await;
    let team = Team::on(AvsTestbed::of(testbed, "squares")).await;
    team.testbed.chain.raw_request("anvil_mine", serde_json::json!([600, 12])).await.unwrap();
    let machine = team.machine("operator");
    // This component reads the chain. Its own manifest has shared state, which reads only logs.
    let bundle = Bundle::new(shipped("points").component().to_vec(), shipped("squares-avs").manifest().to_owned());
    let descriptor = team.descriptor(&team.serve(&publisher(), team.service(), bundle));
    let flags = [&LOOPBACK[..], &["--bootstrap", "--check"]].concat();
    machine.refuses(&descriptor, &flags, "join-pruned-state");
    let accepted = machine.join(&descriptor, &[&flags[..], &["--no-archive"]].concat());
    assert!(accepted.code == Some(0) && format!("{accepted:?}").contains("prunes"), "{accepted:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_an_interrupted_bootstrap_continues_and_its_cluster_describes_itself() {
    let team = Team::new().await;
    let account = team.operator.address();
    let by_owner = setup(&team.testbed.chain, &team.testbed.env, &team.testbed.owner);
    by_owner.send(team.registry, registry::allow_calldata(&[account])).await.unwrap();
    let machine = team.machine("first");
    share_compiled(&machine.folder.join("data"));
    let release = team.release();
    let descriptor = team.descriptor(&release) + "[cluster]\nwindow = \"1s\"\n";
    let flags = [&LOOPBACK[..], &["--bootstrap"]].concat();
    let said = machine.join(&descriptor, &[&flags[..], &["--check"]].concat()).success();
    assert_eq!(shown(&said, "setting"), Some("window = \"1s\""));
    let flags = [&flags[..], &["--accept", shown(&said, "digest").unwrap()]].concat();
    let start = || Running::start(&mut machine.join_command(&descriptor, &flags), &machine.folder.join("log"));

    let mut join = start();
    let request = team.wait_for(&machine, &mut join, |said| printed(said).pop());
    join.kill();
    let written = || ["node.toml", "squares.avs/bls.key", "squares.avs/sender.key"].map(|name| machine.read(name));
    let before = written();
    setup(&team.testbed.chain, &team.testbed.env, &team.operator).run(&request).await.unwrap();
    let stakes = registry::set_stakes_calldata(account, &[(0, Stake::from(100))]);
    by_owner
        .run(&TransactionRequest { gas: Some(2_000_000), ..TransactionRequest::call(team.registry, stakes) })
        .await
        .unwrap();

    let mut join = start();
    let hash = team.wait_for(&machine, &mut join, |said| shown(said, "signing hash")?.parse::<B256>().ok());
    let signature = team.operator.sign_hash(hash).unwrap().to_string();
    let mut sign = machine.command(&["operator", "authorize", "squares.avs/join.json", "--signature", &signature]);
    finish(&mut sign, STEP_TIMEOUT).success();
    let describe = ["avs", "describe", "--member", &machine.url, "--id", "squares", "--plugin", &release];
    let describe_with = |more: &[&str]| finish(machine.command(&describe).args(more), STEP_TIMEOUT);
    let described = |_: &str| Some(describe_with(&[])).filter(|done| done.out.contains(&machine.url));
    let published = team.wait_for(&machine, &mut join, described).out;
    assert_shown(&guide(), "--accept", &machine.read("log"));
    assert!(written() == before, "the second run changed the configuration or a key");
    assert!(published.contains("cluster-id") && published.contains("first-bundle"), "{published}");

    // A member does not report `events-only`, so the replaced descriptor decides, unless the flag does.
    for (flag, is_set) in [(Some("--events-only"), true), (None, true), (Some("--events-only=false"), false)] {
        describe_with(&[&["--out", "out.toml"][..], flag.as_slice()].concat()).success();
        assert_eq!(machine.read("out.toml").contains("events-only = true"), is_set, "{flag:?}");
    }
    assert!(describe_with(&["--out", "squares.avs/bls.key"]).refused().contains("not a valid descriptor"));
    assert!(written() == before, "--out replaced a key");

    let second = team.machine("second");
    let said = second.join(&published, &[&LOOPBACK[..], &["--check"]].concat()).success();
    let cluster = shown(&said, "cluster").unwrap();
    second.refuses(&published.replace(cluster, &B256::repeat_byte(1).to_string()), &LOOPBACK, "differ in `cluster-id`");
    let more_publishers = published.replace("publishers = [", &format!("publishers = [\"{account}\", "));
    second.refuses(&more_publishers, &LOOPBACK, "differ in `publishers`");
    second.refuses(&descriptor, &[&flags[..], &["--member", &machine.url]].concat(), "join-cluster-exists");

    // The channel stands in for a pinned release that is gone, but only with the active version of a publisher.
    let url_of = |pinned: &str| pinned.split_once('#').unwrap().0.to_owned();
    let channel = url_of(&release);
    assert!(describe_with(&["--channel", &channel]).err.contains("replaces the pinned file"));
    let inactive = url_of(&team.publish(&publisher(), team.service(), "imports = [\"log\", \"chain\"]"));
    let untrusted = url_of(&team.publish(&team.testbed.owner, team.service(), "imports = [\"log\"]"));
    for (url, code) in [(channel.clone(), "source-invalid"), (team.server.url("/deleted"), "source-unavailable")] {
        let outdated = published.replace(&release, &format!("{url}#sha256={}", "01".repeat(32)));
        let following = |channel: &str| format!("channel = \"{channel}\"\n{outdated}");
        let checked = second.join(&following(&channel), &[&LOOPBACK[..], &["--check"]].concat()).success();
        assert_eq!(shown(&checked, "plugin"), shown(&said, "plugin"));
        second.refuses(&following(&inactive), &LOOPBACK, code);
        second.refuses(&following(&untrusted), &LOOPBACK, "release-untrusted");
        second.refuses(&following(&channel), &flags, code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wallet_step_refuses_bad_input_resumes_and_pays_nothing_twice() {
    let team = Team::new().await;
    let account = team.operator.address();
    let chain = &team.testbed.chain;
    let machine = team.machine("operator");
    let descriptor = team.descriptor(&team.release());
    let flags = [&LOOPBACK[..], &["--bootstrap", "--no-run"]].concat();
    let said = machine.join(&descriptor, &[&flags[..], &["--check"]].concat()).success();
    let flags = [&flags[..], &["--accept", shown(&said, "digest").unwrap()]].concat();
    // The operator is not admitted, so the command ends after it has written the wallet file.
    let unadmitted = machine.join(&descriptor, &flags);
    assert!(unadmitted.code == Some(1) && unadmitted.out.contains("eigenshift operator sign"), "{unadmitted:#?}");

    let desk = team.testbed.folder.path().join("wallet");
    fs::create_dir(&desk).unwrap();
    let file = machine.read("squares.avs/wallet.json");
    write(&desk, "wallet.json", &file);
    write(&desk, "cut.json", &file[..file.len() / 2]);
    write(&desk, "mainnet.json", &file.replace(": 31337", ": 1"));
    write(&desk, "own.key", &hex::encode(team.operator.to_bytes().as_slice()));
    write(&desk, "other.key", &hex::encode([3; 32]));
    let sign = |words: &str| {
        let line = format!("operator sign --rpc {} {words}", team.testbed.chain_node.url());
        finish(eigenshift(&desk, line.split(' ')).env("PATH", &desk), STEP_TIMEOUT)
    };
    let refuses = |words: &str, code: &str| {
        let finished = sign(words);
        assert!(finished.code == Some(1) && finished.err.contains(code), "{code}: {finished:#?}");
    };
    refuses("cut.json --key own.key --yes", "wallet-file");
    refuses("mainnet.json --key own.key --yes", "wallet-endpoint");
    refuses("wallet.json --key other.key --yes", "wallet-other-account");
    refuses("wallet.json --key own.key --yes --fund 5000ether", "wallet-no-funds");
    refuses("wallet.json --key own.key --yes", "wallet-refused");
    let by_owner = setup(chain, &team.testbed.env, &team.testbed.owner);
    by_owner.send(team.registry, registry::allow_calldata(&[account])).await.unwrap();
    refuses("wallet.json --key own.key", "--yes");
    refuses("wallet.json --yes -- --ledger", "wallet-cast");
    let mut proxied = eigenshift(&desk, ["operator", "sign", "wallet.json", "--key", "own.key", "--yes", "--rpc"]);
    proxied.arg(team.testbed.chain_node.url()).env("https_proxy", "ftp://127.0.0.1:1");
    assert!(
        finish(proxied.env("HTTPS_PROXY", "ftp://127.0.0.1:1"), STEP_TIMEOUT).refused().contains("wallet-endpoint")
    );
    let burner = Address::repeat_byte(0xb0);
    let mut hostile: serde_json::Value = serde_json::from_str(&file).unwrap();
    hostile["contracts"] = serde_json::json!([burner]);
    write(&desk, "burner.json", &hostile.to_string());
    hostile["source_chain_id"] = 1.into();
    let set = eigenshift_types::TableRegistry { registry: burner, verifier: burner, avs: burner, id: 0 };
    hostile["registry"] = serde_json::json!(eigenshift_types::Registry::OperatorSet(set));
    write(&desk, "decoy.json", &hostile.to_string());
    refuses("decoy.json --key own.key --yes", "but EigenLayer's is");
    assert_eq!(chain.transaction_count(account).await.unwrap(), 0);

    let said = sign("wallet.json --key own.key --yes --fund 0.05ether").success();
    let sender: Address = shown(&said, "sender ").unwrap().split(' ').next().unwrap().parse().unwrap();
    let sent = chain.transaction_count(account).await.unwrap();
    // The same state as after an interruption just before the signature.
    write(&desk, "wallet.json", &file);
    sign("wallet.json --key own.key --yes --fund 0.05ether").success();
    let again = sign("wallet.json --key own.key").success();
    assert_eq!(shown(&again, "signature"), shown(&said, "signature"));
    assert_eq!(chain.transaction_count(account).await.unwrap(), sent);
    assert_eq!(chain.balance(sender).await.unwrap(), U256::from(5 * 10_u64.pow(16)));

    // Every call expands the memory to 512 KiB, for more than 500,000 gas, and returns zero.
    team.testbed.chain_node.rpc("anvil_setCode", serde_json::json!([burner, "0x62080000515060205ff3"])).unwrap();
    refuses("burner.json --key own.key --yes", "needs a gas limit of");
    assert_eq!(chain.transaction_count(account).await.unwrap(), sent);

    // The operator has no stake, which is a finding and no failure.
    fs::copy(desk.join("wallet.json"), machine.folder.join("squares.avs/wallet.json")).unwrap();
    let said = machine.join(&descriptor, &flags).success();
    assert!(said.contains("join.json is signed") && said.contains("BAD   squares stake"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_on_loopback_gets_a_warning_until_the_operator_allows_it() {
    let team = Team::new().await;
    let imports = format!("imports = [\"log\", \"http\"]\n[http]\nallow = [\"{}\"]", team.server.url(""));
    let descriptor = team.descriptor(&team.publish(&publisher(), team.service(), &imports));
    let machine = team.machine("operator");
    let allow = ["--http-addresses", "127.0.0.1=127.0.0.1"];
    for flags in [&allow[..0], &allow[..]] {
        let checked = machine.join(&descriptor, &[&LOOPBACK[..], &["--bootstrap", "--check"], flags].concat());
        assert_eq!(checked.code, Some(0), "{checked:#?}");
        assert_eq!(checked.err.contains(&allow.join(" ")), flags.is_empty(), "{checked:#?}");
    }
}
