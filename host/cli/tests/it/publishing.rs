//! The commands that release, transfer, deploy and watch a plugin, without a cluster: a test server plays registry and members.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_ledger::Settings;
use eigenshift_plugin::base::{EmbeddedSchema, QUESTION_FIELDS};
use eigenshift_release::{Release, Shadow};
use eigenshift_testing::process::{Finished, finish, private_folder};
use eigenshift_testing::registry::{Reply, Request, Server};
use eigenshift_testing::{components, root};
use eigenshift_types::{Address, B256, Bytes, Service};
use serde_json::{Value, json};

use crate::program::eigenshift;

/// Only ends a hang.
const TIMEOUT: Duration = Duration::from_secs(180);

const STATUS: &str = "/v1/avs/price-oracle/status";
const MANAGER: Address = Address::repeat_byte(0x11);
const CLUSTER: B256 = B256::repeat_byte(0x22);
const FIRST_BUNDLE: B256 = B256::repeat_byte(0x33);
const KEY: [u8; 32] = [0x51; 32];
const RELEASE: &str = "plugin release --for avs.join.toml --publisher-key key";

fn service() -> Service {
    Service { avs: "price-oracle".parse().unwrap(), chain_id: 8453, service_manager: MANAGER }
}

fn publisher() -> Address {
    Wallet::from_bytes(&KEY).unwrap().address()
}

/// The status of a member of 0.2.
fn status(active: B256, activations: u64) -> Value {
    let settings = Settings { publishers: vec![publisher()], ..Settings::new(Address::repeat_byte(0x44)) };
    let member = |node: u64, down: bool| json!({ "node": node, "operator": Address::ZERO, "http_url": "", "voter": true, "down": down, "fit": true, "obstacles": {} });
    json!({
        "service": service(), "node": 1, "cluster_id": CLUSTER, "epoch": 0, "term": 1, "leads": true, "applied": 1,
        "members": [member(1, false), member(5, false), member(9, true)],
        "settings": settings, "live_tasks": 0, "ended_tasks": 0, "counters": {},
        "bundles": {
            "active": active, "activations": activations, "former": [], "loaded": [], "proposed": [],
            "unapproved": [], "shadows": {}, "no_answers": {}, "disagreements": {},
        },
    })
}

/// A folder with a built plugin, a publisher's key, and a descriptor that lists two members.
struct Team {
    folder: tempfile::TempDir,
    members: [Server; 2],
}

impl Team {
    fn new() -> Self {
        let team = Self { folder: tempfile::tempdir().unwrap(), members: [Server::registry(), Server::registry()] };
        std::fs::copy(components().join("price-oracle.wasm"), team.path("plugin.wasm")).unwrap();
        let manifest = std::fs::read_to_string(components().join("price-oracle.avs.toml")).unwrap();
        team.write("avs.toml", format!("rollback = false\nnumbering = \"contract\"\n{manifest}"));
        team.write("key", hex::encode(KEY));
        let [first, second] = team.members.each_ref().map(Server::address);
        team.write(
            "avs.join.toml",
            format!(
                "format = 1\nid = \"price-oracle\"\nchain-id = 8453\nservice-manager = \"{MANAGER}\"\nregistry = \"{MANAGER}\"\n\
                 cluster-id = \"{CLUSTER}\"\njoin = [\"http://{first}\", \"http://{second}\"]\npublishers = [\"{}\"]\n\
                 plugin = \"oci://registry.invalid/team/oracle@sha256:{}\"\n",
                publisher(),
                "ab".repeat(32)
            ),
        );
        team.serve(&status(FIRST_BUNDLE, 3));
        team
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).unwrap();
        std::fs::set_permissions(self.path(name), std::fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path(name)).unwrap()
    }

    fn serve(&self, status: &Value) {
        for member in &self.members {
            member.put(STATUS, status.to_string().into_bytes());
        }
    }

    fn run(&self, line: &str) -> Finished {
        let mut command = eigenshift(self.folder.path(), line.split(' '));
        // The user's own credentials and password must not take part.
        finish(command.env("DOCKER_CONFIG", self.folder.path()).env_remove("EIGENSHIFT_PASSWORD"), TIMEOUT)
    }

    /// Runs a command that must fail with `code`, and returns its standard error.
    fn fails(&self, line: &str, code: &str) -> String {
        let finished = self.run(line);
        assert!(finished.code == Some(1) && finished.err.contains(&format!("eigenshift: {code}: ")), "{finished:#?}");
        finished.err
    }

    /// Runs `plugin release` with more arguments, and returns the release.
    fn release(&self, more: &str) -> Release {
        self.run(format!("{RELEASE} {more}").trim_end()).success();
        Release::decode(&Bytes::from(self.read("release.wasm"))).unwrap()
    }

    /// Configures a node whose public listener is the first member. The second is its admin listener, and accepts every request.
    fn add_node(&self) {
        let address = self.members[0].address();
        let example = std::fs::read_to_string(root().join("examples/price-oracle/operator-1.toml")).unwrap();
        let mut config: toml::Table = example.parse().unwrap();
        config["node"]["data-dir"] = "data".into();
        config["node"]["http"] = address.to_string().into();
        config["node"]["admin"] = self.members[1].address().to_string().into();
        config["avs"][0].as_table_mut().unwrap().remove("join");
        self.write("eigenshift.toml", config.to_string());
        private_folder(&self.path("data"));
        self.write("data/admin.token", "token");
        self.members[1].intercept(|request: &Request| {
            let is_empty = request.path.ends_with("/approve") || request.path.ends_with("/rollback");
            let reply = if is_empty { Value::Null } else { json!({ "digest": B256::ZERO }) };
            Some(Reply::ok(reply.to_string().into_bytes()))
        });
    }

    /// The requests that the node's admin listener got.
    fn admin_requests(&self) -> Vec<Request> {
        self.members[1].requests().into_iter().filter(|request| request.path != STATUS).collect()
    }
}

#[test]
fn the_first_version_is_released_offline_and_inspect_shows_its_terms() {
    let team = Team::new();
    let line =
        format!("plugin release --id price-oracle --chain-id 8453 --service-manager {MANAGER} --publisher-key key");
    assert_eq!(team.run(&line).code, Some(2), "the sequence is never guessed");
    let finished = team.run(&format!("{line} --sequence 0 --shadow 20 --differences 1"));
    assert_eq!((finished.code, finished.err.as_str()), (Some(0), ""));
    let release = Release::decode(&Bytes::from(team.read("release.wasm"))).unwrap();
    assert_eq!(release.verify(&service(), &[publisher()]).unwrap(), publisher());
    assert_eq!(release.publication.shadow, Some(Shadow { tasks: 20, differences: 1 }));
    assert_eq!(release.bundle.component().to_vec(), team.read("plugin.wasm"));
    let inspected = team.run("plugin inspect release.wasm").success();
    let terms = [release.bundle.digest().to_string(), MANAGER.to_string(), publisher().to_string()];
    for term in terms.iter().map(String::as_str).chain(["sequence         0", "20 tasks", "the import chain"]) {
        assert!(finished.out.contains(term) && inspected.contains(term), "{term}\n{}\n{inspected}", finished.out);
    }
    assert!(team.members.iter().all(|member| member.requests().is_empty()));
}

#[test]
fn files_are_read_although_the_environment_names_an_unsupported_proxy() {
    let team = Team::new();
    let proxy = Server::registry();
    let mut command = eigenshift(team.folder.path(), RELEASE.split(' '));
    finish(command.env("https_proxy", format!("socks5://{}", proxy.address())), TIMEOUT).success();
    assert!(proxy.requests().is_empty());
}

#[test]
fn the_terms_are_shown_before_the_password_is_needed() {
    let team = Team::new();
    let key = root().join("testing/releases/0.2/config/operator.json");
    std::fs::copy(key, team.path("key")).unwrap();
    let finished = finish(
        eigenshift(team.folder.path(), RELEASE.split(' ')).env("EIGENSHIFT_PASSWORD", "not the password"),
        TIMEOUT,
    );
    assert!(finished.code == Some(1) && finished.out.contains("sequence         3"), "{finished:#?}");
    assert!(!team.path("release.wasm").exists());
}

#[test]
fn nothing_is_signed_unless_the_members_confirm_one_sequence_for_this_cluster() {
    let team = Team::new();
    let second = &team.members[1];
    second.put(STATUS, status(FIRST_BUNDLE, 4).to_string().into_bytes());
    let said = team.fails(RELEASE, "sequence-unknown");
    assert!(["reports 3", "reports 4", "--sequence"].iter().all(|part| said.contains(part)), "{said}");
    for (pointer, value) in [("/service/chain_id", json!(1)), ("/cluster_id", json!(B256::ZERO))] {
        let mut other = status(FIRST_BUNDLE, 3);
        *other.pointer_mut(pointer).unwrap() = value;
        second.put(STATUS, other.to_string().into_bytes());
        team.fails(RELEASE, "member-other-cluster");
    }
    second.intercept(|_: &Request| Some(Reply::Endless));
    team.fails(RELEASE, "sequence-unknown");
    assert!(!team.path("release.wasm").exists());
    assert_eq!(team.release("--sequence 3").publication.sequence, 3);
}

#[test]
fn a_manifest_with_only_its_required_keys_is_signed_with_the_safe_values_and_no_warning() {
    let team = Team::new();
    team.write("avs.toml", "name = \"a\"\nversion = \"1\"\nworld = \"0.1\"\nimports = [\"chain\"]\n");
    let finished = team.run(RELEASE);
    assert!(
        finished.code == Some(0) && finished.err.lines().all(|line| line.starts_with("added to ")),
        "{finished:#?}"
    );
    let release = Release::decode(&Bytes::from(team.read("release.wasm"))).unwrap();
    let signed = release.bundle.manifest();
    for line in ["rollback = false", "numbering = \"contract\"", "call-gas = 16000000"] {
        assert!(signed.lines().any(|found| found == line), "{line}: {signed}");
    }
    assert_eq!(
        signed.as_bytes(),
        team.read("avs.toml"),
        "a node that is configured with the files has the same digest"
    );
}

#[test]
fn a_doubtful_sequence_or_key_is_signed_with_a_warning() {
    let team = Team::new();
    let warnings = |more: &str| {
        let finished = team.run(&format!("{RELEASE} {more}"));
        assert_eq!(finished.code, Some(0), "{finished:#?}");
        finished.err
    };
    assert_eq!(warnings("--sequence 3"), "");
    assert!(warnings("--sequence 4").contains("is in the future"));
    assert!(warnings("--sequence 2").contains("is stale"));
    team.write("key", hex::encode(development_wallet().unwrap().to_bytes().as_slice()));
    let said = warnings("--sequence 3");
    assert!(said.contains("not among the AVS's publishers") && said.contains("secret key is public"), "{said}");
}

#[test]
fn an_old_release_is_released_again_whatever_manifest_lies_beside_it() {
    let team = Team::new();
    let old = team.release("");
    team.write("avs.toml", format!("{}\n# newer\n", old.bundle.manifest()));
    team.serve(&status(FIRST_BUNDLE, 5));
    let again = team.release("release.wasm");
    assert_eq!((again.bundle.digest(), again.publication.sequence), (old.bundle.digest(), 5));
    let said = team.run(&format!("{RELEASE} release.wasm --manifest avs.toml")).refused();
    assert!(said.contains("a different manifest"), "{said}");
}

#[test]
fn a_release_replaces_no_other_file_and_has_no_shadow_test_that_the_cluster_refuses() {
    let team = Team::new();
    assert!(team.run(&format!("{RELEASE} --out key")).refused().contains("is not a release"));
    assert_eq!(team.read("key"), hex::encode(KEY).into_bytes());
    for shadow in ["0", "10001", "2 --differences 3"] {
        team.fails(&format!("{RELEASE} --shadow {shadow}"), "shadow-invalid");
    }
}

#[test]
fn a_release_goes_through_a_registry_unchanged_and_only_with_the_password() {
    let team = Team::new();
    team.release("");
    let registry = Server::with_password("team", "the-password");
    let tag = registry.oci("team/oracle:main");
    let push = format!("plugin push release.wasm {tag}");
    team.write("wrong.json", registry.docker_config("team", "a-wrong-password"));
    let said = team.fails(&format!("{push} --credentials wrong.json"), "source-unavailable");
    assert!(!said.contains("a-wrong-password"), "{said}");
    team.write("config.json", registry.docker_config("team", "the-password"));
    let pinned = team.run(&push).success();
    let pinned = pinned.trim_end();
    assert!(pinned.starts_with(&registry.oci("team/oracle@sha256:")), "{pinned}");
    for source in [tag.as_str(), pinned] {
        assert!(team.run(&format!("plugin pull {source} --out pulled.wasm")).success().contains(pinned));
        assert_eq!(team.read("pulled.wasm"), team.read("release.wasm"));
        assert!(team.run(&format!("plugin inspect {source}")).success().contains(&publisher().to_string()));
    }
}

#[test]
fn a_bad_source_is_refused_and_leaves_no_file() {
    let team = Team::new();
    let server = Server::registry();
    server.put("/plugin.wasm", team.read("plugin.wasm"));
    let url = server.url("/plugin.wasm");
    team.fails(&format!("plugin pull {url}"), "no-release");
    team.fails(&format!("plugin pull {url}#sha256={}", "00".repeat(32)), "source-invalid");
    team.fails(&format!("plugin pull {}", server.oci("team/missing:main")), "source-unavailable");
    team.fails(&format!("plugin push plugin.wasm {}", server.oci("team/oracle:main")), "no-release");
    assert!(!team.path("release.wasm").exists());
    assert!(team.run(&format!("plugin inspect {url}")).success().contains("eigenshift:avs/"));
}

#[test]
fn a_release_for_another_avs_is_not_pushed() {
    let team = Team::new();
    let other = format!("--id price-oracle --chain-id 1 --service-manager {MANAGER} --sequence 0");
    team.run(&format!("plugin release {other} --publisher-key key")).success();
    let registry = Server::registry();
    let push = format!("plugin push release.wasm {} --wait", registry.oci("team/oracle:main"));
    assert_eq!(team.run(&push).code, Some(2), "--wait needs --for");
    team.fails(&format!("{push} --for avs.join.toml"), "release-other-avs");
    assert!(registry.requests().is_empty());
}

#[test]
fn the_wait_lasts_until_the_version_is_active() {
    let team = Team::new();
    let digest = team.release("").bundle.digest();
    for member in &team.members {
        let asked = AtomicUsize::new(0);
        member.intercept(move |_: &Request| {
            let is_active = asked.fetch_add(1, Ordering::Relaxed) > 0;
            is_active.then(|| Reply::ok(status(digest, 4).to_string().into_bytes()))
        });
    }
    let registry = Server::registry();
    let push = format!("plugin push release.wasm {} --wait --for avs.join.toml", registry.oci("team/oracle:main"));
    let said = team.run(&push).success();
    assert!(said.contains("no member has proposed it") && said.ends_with(&format!("active    {digest}\n")), "{said}");
}

#[test]
fn a_wait_that_fails_says_who_is_missing_or_that_the_release_is_spent() {
    let team = Team::new();
    let digest = team.release("").bundle.digest();
    let mut proposed = status(FIRST_BUNDLE, 3);
    let members = json!({ "5": { "state": "refused", "why": "no\u{1b}[2J" }, "9": { "state": "down" } });
    proposed["bundles"]["proposed"] =
        json!([{ "digest": digest, "by": 1, "ready": [1], "refused": {}, "members": members }]);
    team.serve(&proposed);
    let member = format!("--member http://{} --id price-oracle", team.members[0].address());
    for arguments in ["release.wasm --for avs.join.toml", member.as_str()] {
        let shown = team.run(&format!("plugin rollout {arguments}")).success();
        let failed = team.fails(&format!("plugin rollout {arguments} --wait --timeout 1ms"), "rollout-timeout");
        for said in [shown, failed] {
            assert!(said.contains("node 5 refuses it") && said.contains("node 9 is down"), "{said}");
            assert!(!said.contains('\u{1b}'), "{said:?}");
        }
    }
    team.serve(&status(FIRST_BUNDLE, 4));
    team.fails("plugin rollout release.wasm --for avs.join.toml --wait", "release-stale");
    team.fails("plugin rollout --for avs.join.toml --wait", "rollout-no-release");
    team.members[0].intercept(|_: &Request| Some(Reply::status(404)));
    team.fails(&format!("plugin rollout {member}"), "members-unreachable");
}

#[test]
fn an_operator_hands_in_only_a_current_release_of_a_publisher_and_needs_no_key() {
    let team = Team::new();
    let release = team.release("--shadow 5");
    team.add_node();
    let deploy = "plugin deploy release.wasm";
    assert!(team.fails("plugin deploy plugin.wasm", "no-release").contains("--publisher-key"));
    for (pointer, value, code) in [
        ("/bundles/activations", json!(2), "release-future"),
        ("/bundles/activations", json!(4), "release-stale"),
        ("/service/chain_id", json!(1), "release-other-avs"),
        ("/settings/publishers", json!([MANAGER]), "release-untrusted"),
    ] {
        let mut changed = status(FIRST_BUNDLE, 3);
        *changed.pointer_mut(pointer).unwrap() = value;
        team.serve(&changed);
        team.fails(deploy, code);
    }
    team.serve(&status(release.bundle.digest(), 4));
    assert!(team.run(deploy).success().contains("is active already"));
    assert!(team.admin_requests().is_empty());

    team.serve(&status(FIRST_BUNDLE, 3));
    team.run(deploy).success();
    // Signing is deterministic, so the old usage sends the same request.
    team.run("plugin deploy plugin.wasm --publisher-key key --shadow 5").success();
    let signature = &release.publication.signature;
    let path =
        format!("/v1/avs/price-oracle/bundles?sequence=3&signature={signature}&shadow_tasks=5&shadow_differences=0");
    let requests = team.admin_requests();
    assert_eq!(requests.len(), 2);
    for request in requests {
        assert_eq!(request.path, path);
        assert!(request.body[..] == release.bundle.to_bytes()[..]);
    }
}

#[test]
fn approving_first_adds_what_the_version_needs_to_the_configuration() {
    let team = Team::new();
    team.add_node();
    let approve = format!("plugin approve {FIRST_BUNDLE} --secret api-key=api.key --set feed=EUR --grant secrets");
    let before = team.read("eigenshift.toml");
    assert!(team.run(&approve).refused().contains("config-secret: --secret api-key"));
    assert!(team.read("eigenshift.toml") == before && team.admin_requests().is_empty());
    team.write("api.key", "a secret that is long enough");
    team.run(&approve).success();
    let config: toml::Table = String::from_utf8(team.read("eigenshift.toml")).unwrap().parse().unwrap();
    let avs = &config["avs"][0];
    assert!(avs["secrets"]["api-key"].as_str().unwrap().ends_with("/api.key"));
    assert_eq!(avs["config"]["feed"].as_str(), Some("EUR"));
    assert!(avs["grants"].as_array().unwrap().contains(&"secrets".into()));
    assert_eq!(team.admin_requests().len(), 1);
}

#[test]
fn the_list_shows_why_a_version_waits_and_the_state_of_the_channel() {
    let team = Team::new();
    team.add_node();
    let mut waiting = status(FIRST_BUNDLE, 3);
    let bundles = &mut waiting["bundles"];
    bundles["waiting"] = json!({ B256::ZERO.to_string(): "the secret api-key is missing" });
    bundles["proposed"] = json!([{
        "digest": B256::ZERO, "by": 1, "ready": [1], "refused": { "5": "no\u{1b}[2J" },
        "stakes": [{ "quorum": 0, "ready_percent": 75, "needed_percent": 77 }],
        "members": { "1": { "state": "ready" }, "9": { "state": "down" } },
    }]);
    bundles["channel"] =
        json!({ "source": "oci://registry.invalid/a:b", "error": { "code": "source-unavailable", "message": "401" } });
    team.serve(&waiting);
    let said = team.run("plugin list").success();
    for part in ["api-key is missing", "75 %", "77 %", "node 9", "oci://registry.invalid/a:b", "source-unavailable"] {
        assert!(said.contains(part), "{part}\n{said}");
    }
    assert!(!said.contains('\u{1b}'), "{said:?}");
}

#[test]
fn two_of_three_publishers_sign_a_release_before_anybody_accepts_it() {
    let team = Team::new();
    team.add_node();
    let [second, third, outsider] = [0x52, 0x53, 0x54].map(|byte| Wallet::from_bytes(&[byte; 32]).unwrap());
    let mut current = status(FIRST_BUNDLE, 3);
    current["settings"]["publishers"] = json!([publisher(), second.address(), third.address()]);
    current["publisher_threshold"] = json!(2);
    team.serve(&current);
    // The second member plays the admin listener, so the descriptor must list only the first.
    let listed = format!(", \"http://{}\"", team.members[1].address());
    let descriptor = String::from_utf8(team.read("avs.join.toml")).unwrap().replace(&listed, "");
    let publishers =
        format!("publisher-threshold = 2\npublishers = [\"{}\", \"{}\", ", second.address(), third.address());
    team.write("avs.join.toml", descriptor.replace("format = 1", "format = 2").replace("publishers = [", &publishers));
    let read = || Release::decode(&Bytes::from(team.read("release.wasm"))).unwrap();
    let sign = "plugin sign release.wasm --for avs.join.toml";
    let deploy = "plugin deploy release.wasm";

    let said = team.run("plugin release --for avs.join.toml --unsigned --shadow 5").success();
    assert!(said.contains("cast wallet sign --data --from-file release.eip712.json"), "{said}");
    assert_eq!(serde_json::from_slice::<Value>(&team.read("release.eip712.json")).unwrap(), read().typed_data());
    team.fails(deploy, "release-undersigned");
    assert!(team.run(&format!("{sign} --publisher-key key")).success().contains("1 of 2, 1 missing"));
    let once = read();
    assert_eq!(team.release("--shadow 5"), once);

    let with = |wallet: &Wallet| format!("{sign} --signature {}", wallet.sign_hash(once.typed_hash()).unwrap());
    team.fails(&format!("{sign} --publisher-key key"), "release-signed-twice");
    team.fails(&with(&outsider), "release-untrusted");
    team.fails(deploy, "release-undersigned");
    team.fails("plugin deploy plugin.wasm --publisher-key key", "release-undersigned");
    let tag = team.members[0].oci("team/oracle:main");
    team.fails(&format!("plugin push release.wasm {tag} --for avs.join.toml"), "release-undersigned");
    current["bundles"]["activations"] = json!(4);
    team.serve(&current);
    team.fails(&with(&second), "release-stale");
    assert_eq!(read(), once);

    current["bundles"]["activations"] = json!(3);
    team.serve(&current);
    assert!(team.run(&with(&second)).success().contains("enough signatures"));
    team.run(deploy).success();
    assert!(team.admin_requests()[0].path.contains(&read().publication.signature.to_string()));
}

#[test]
fn a_rollback_to_other_structs_is_refused() {
    const FORMER: &str = "(uint8 home, uint8 away) -> (string winner)";
    let team = Team::new();
    let described = format!("({QUESTION_FIELDS}, (uint8,uint8) request) -> (string winner)");
    let section = schema_section(FORMER, &described);
    team.write("plugin.wasm", [team.read("plugin.wasm"), section].concat());
    let bundle = team.release("").bundle;
    team.add_node();
    let stored = "data/avs/price-oracle/bundles";
    std::fs::create_dir_all(team.path(stored)).unwrap();
    team.write(&format!("{stored}/{:x}.bundle", bundle.digest()), bundle.to_bytes());
    let rollback = "plugin rollback --publisher-key key";

    let mut active = status(FIRST_BUNDLE, 3);
    active["bundles"]["former"] = json!([bundle.digest()]);
    active["bundles"]["schema"] = json!(described);
    active["bundles"]["schema_fields"] = json!("(uint8 away, uint8 home) -> (string winner)");
    team.serve(&active);
    team.fails(rollback, "schema-changed");
    assert!(team.admin_requests().is_empty());

    active["bundles"]["schema_fields"] = json!(FORMER);
    team.serve(&active);
    team.run(rollback).success();
    assert_eq!(team.admin_requests().len(), 1);
}

/// The custom section that a build appends to a component.
fn schema_section(fields: &str, described: &str) -> Vec<u8> {
    let text = EmbeddedSchema { fields: fields.to_owned(), described: described.to_owned() }.encode();
    let section =
        [&[EmbeddedSchema::SECTION.len() as u8], EmbeddedSchema::SECTION.as_bytes(), text.as_bytes()].concat();
    let header = [0, section.len() as u8 | 0x80, (section.len() >> 7) as u8];
    [&header[..], &section].concat()
}

#[test]
fn changed_structs_are_refused_unless_the_contract_states_its_hash() {
    const OLD: &str = "(uint8 home, uint8 away) -> (string winner)";
    const SWAPPED: &str = "(uint8 away, uint8 home) -> (string winner)";
    let team = Team::new();
    let code = team.read("plugin.wasm");
    let described = format!("({QUESTION_FIELDS}, (uint8,uint8) request) -> (string winner)");
    let build = |fields: &str, described: &str| {
        team.write("plugin.wasm", [code.clone(), schema_section(fields, described)].concat());
    };
    let push = format!("plugin push release.wasm oci://{}/team/avs:stable", team.members[0].address());
    // Members of release 0.4 report only this.
    let mut active = status(FIRST_BUNDLE, 3);
    active["bundles"]["schema"] = json!(described);
    team.serve(&active);
    build(OLD, &described.replace("(string", "(bool extraTime, string"));
    team.fails(RELEASE, "schema-changed");
    build(OLD, &described);
    team.release("");
    team.run(&push).success();

    active["bundles"]["schema_fields"] = json!(OLD);
    team.serve(&active);
    build(SWAPPED, &described);
    assert!(team.fails(RELEASE, "schema-changed").contains(&format!("from {OLD} to {SWAPPED}")));
    let offline = format!(
        "plugin release --id price-oracle --chain-id 8453 --service-manager {MANAGER} --sequence 3 --publisher-key key"
    );
    team.fails(&offline, "schema-changed");
    // Without members and an earlier release, nothing reveals the active structs until the push.
    std::fs::remove_file(team.path("release.wasm")).unwrap();
    team.run(&offline).success();
    team.fails(&push, "schema-changed");
    team.fails(&format!("{push}-2 --for avs.join.toml"), "schema-changed");

    // A contract that states its hash protects itself.
    build(SWAPPED, &format!("{described} // {CLUSTER}"));
    let finished = team.run(RELEASE);
    assert!(finished.code == Some(0) && finished.err.contains("another schema hash"), "{finished:#?}");
}
