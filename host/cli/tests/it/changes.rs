//! The page *Upgrade and change a cluster*, with four processes that begin as an earlier release and process tasks throughout.

mod rescue;

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_chain::Wallet;
use eigenshift_engine::status::AvsStatus;
use eigenshift_ledger::FIRST_RUNNABLE_VERSION;
use eigenshift_testing::docs::markdown;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::process::{alone, finish};
use eigenshift_testing::releases::{self, Release};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, root};

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};
use crate::program::{PROGRAM, eigenshift};

const ALL: [usize; OPERATORS] = [1, 2, 3, 4];
const DEPLOY: &str = "eigenshift plugin deploy plugin.wasm --manifest avs.toml --publisher-key new.key";

/// The publisher's key that is stolen, and its new one: 32 times this byte.
const OLD: u8 = 0x51;
const NEW: u8 = 0x52;

fn account(key: u8) -> String {
    Wallet::from_bytes(&[key; 32]).unwrap().address().to_string()
}

fn page() -> String {
    std::fs::read_to_string(root().join("docs/operators/upgrade.md")).unwrap()
}

/// Operators that follow the page.
struct Readers {
    cluster: Cluster,
    /// The commands that they have run.
    done: BTreeSet<&'static str>,
    /// The proposal that they were shown last.
    digest: String,
}

impl Readers {
    /// Starts them with the previous release, on a ledger that is too old for this one.
    async fn start() -> Self {
        let mut workspace = Workspace::new().await;
        workspace.set_program(&releases::program("eigenshift"));
        workspace.edit(1, |config| {
            let settings = config["avs"][0]["cluster"].as_table_mut().unwrap();
            settings.insert("publishers".to_owned(), vec![account(OLD)].into());
            settings.insert("ledger-version".to_owned(), (FIRST_RUNNABLE_VERSION - 1).into());
        });
        for number in ALL {
            workspace.set(number, "publishers", vec![account(OLD)]);
        }
        let folder = workspace.folder.path();
        std::fs::copy(components().join("price-oracle.wasm"), folder.join("plugin.wasm")).unwrap();
        for (name, key) in [("old.key", OLD), ("new.key", NEW)] {
            std::fs::write(folder.join(name), hex::encode([key; 32])).unwrap();
        }
        // The publisher changes `avs.toml` later. The nodes keep theirs.
        ALL.iter().for_each(|number| workspace.set(*number, "settings-pause", "1s"));
        ALL.iter().for_each(|number| workspace.save_manifest_again(*number, str::to_owned));
        Self { cluster: Cluster::start_at(workspace).await, done: BTreeSet::new(), digest: String::new() }
    }

    fn run(&mut self, number: usize, command: &'static str) -> String {
        self.done.insert(command);
        let line = command.replace("DIGEST", &self.digest).replace("NEW_ACCOUNT", &account(NEW));
        let line = line.replace("NAME", "price-oracle").replace('\'', "");
        self.cluster.workspace.command(number, &line.split(' ').skip(1).collect::<Vec<_>>()).success()
    }

    async fn until_all(&self, what: &str, holds: impl Fn(&AvsStatus) -> bool) {
        let workspace = &self.cluster.workspace;
        for number in ALL {
            workspace
                .until(&format!("{what}, at operator {number}"), async || workspace.status(number).await.filter(&holds))
                .await;
        }
    }

    async fn until_raised(&self) {
        let version = FIRST_RUNNABLE_VERSION;
        let is_raised = |status: &AvsStatus| status.settings.as_ref().is_some_and(|now| now.ledger_version == version);
        self.until_all(&format!("the ledger version is {version}"), is_raised).await;
    }

    fn stop(&mut self, number: usize) {
        assert_eq!(self.cluster.operators.remove(&number).unwrap().stop(), Some(0));
    }

    async fn upgrade_node(&mut self, number: usize) {
        self.cluster.ask().await;
        self.stop(number);
        self.cluster.workspace.set_program(PROGRAM.as_ref());
        self.cluster.restart(number).await;
        self.cluster.until_healthy(number).await;
    }

    /// Operator 1 proposes, and operators 2 and 3 approve what they are shown. Returns the output of the proposal.
    async fn change(&mut self, command: &'static str, shown: &str) -> String {
        let revision = self.cluster.workspace.status(1).await.unwrap().settings_revision + 1;
        let proposed = self.run(1, command);
        for number in [2, 3] {
            self.cluster.ask().await;
            let said = self.run(number, "eigenshift cluster settings");
            assert!(said.contains(shown) && said.contains(&format!("{} more of the voters", 4 - number)), "{said}");
            assert_shown(&page(), "cluster settings", &said);
            said.split_once("cluster approve ").unwrap().1[..66].clone_into(&mut self.digest);
            self.run(number, "eigenshift cluster approve DIGEST");
        }
        let workspace = &self.cluster.workspace;
        let changed = async || workspace.status(1).await.filter(|status| status.settings_revision == revision);
        let settings = workspace.until("the settings change", changed).await.settings;
        self.until_all("the settings are equal", |status| status.settings == settings).await;
        proposed
    }

    async fn replace_publisher(&mut self) {
        self.change("eigenshift cluster set 'publishers=[NEW_ACCOUNT]'", &account(NEW)).await;
        let manifest = self.cluster.workspace.folder.path().join("avs.toml");
        let mut next: toml::Table = std::fs::read_to_string(&manifest).unwrap().parse().unwrap();
        next["version"] = "9.0.0".into();
        std::fs::write(manifest, next.to_string()).unwrap();
        let theft = DEPLOY.replace("new.key", "old.key");
        let said = self.cluster.workspace.command(4, &theft.split(' ').skip(1).collect::<Vec<_>>()).refused();
        assert!(said.contains("no publisher in the cluster settings"), "{said}");
        for number in ALL {
            self.cluster.ask().await;
            self.cluster.workspace.set(number, "publishers", vec![account(OLD), account(NEW)]);
            self.run(number, "eigenshift avs pause NAME");
            self.run(number, "eigenshift avs resume NAME");
            self.cluster.until_healthy(number).await;
        }
        self.run(1, DEPLOY);
        self.until_all("the new key's version is active", |status| status.bundles.activations == 1).await;
        let workspace = &self.cluster.workspace;
        let checks_it = async || workspace.command(1, &["doctor"]).out.find("apply to the active version");
        workspace.until("doctor checks the new version", checks_it).await;
        ALL.iter().for_each(|number| self.cluster.workspace.set(*number, "publishers", vec![account(NEW)]));
    }

    /// Kills all nodes, and starts them with this value of `raft-urls`.
    fn start_all(&mut self, raft_urls: &BTreeMap<String, String>) {
        self.cluster.operators.clear();
        for number in ALL {
            self.cluster.workspace.set(number, "raft-urls", raft_urls.clone());
            self.cluster.operators.insert(number, self.cluster.workspace.start(number));
        }
    }

    async fn move_all(&mut self) {
        self.cluster.ask().await;
        let Cluster { workspace, numbers, .. } = &mut self.cluster;
        let raft_urls = numbers.iter().map(|(node, number)| (node.to_string(), workspace.relocate(*number))).collect();
        self.start_all(&BTreeMap::new());
        let workspace = &self.cluster.workspace;
        workspace
            .until("a node names the fix", async || {
                workspace.page(1, "/readyz").filter(|page| page.contains("raft-urls"))
            })
            .await;
        self.start_all(&raft_urls);
        let urls = ALL.map(|number| self.cluster.workspace.url(number));
        self.until_all("all URLs are new", |status| {
            status.members.iter().all(|member| urls.contains(&member.http_url))
        })
        .await;
        self.cluster.ask().await;
        self.cluster.all_answered(1).await;
        ALL.iter().for_each(|number| {
            self.cluster.workspace.set(*number, "join", vec![urls[usize::from(*number == 1)].clone()])
        });
        self.start_all(&BTreeMap::new());
        self.cluster.ask().await;
    }

    async fn deploy_again(&mut self) {
        let before = self.cluster.workspace.status(1).await.unwrap();
        let saved: toml::Table = self.run(1, "eigenshift cluster settings --toml").parse().unwrap();
        self.cluster.workspace.deploy_again().await;
        for number in ALL {
            self.run(number, "eigenshift avs pause NAME");
            self.run(number, "eigenshift avs remove NAME --force");
        }
        self.cluster.workspace.set(1, "cluster", saved["avs"]["cluster"].clone());
        self.run(1, "eigenshift avs add NAME --bootstrap");
        for number in [2, 3, 4] {
            self.run(number, "eigenshift avs add NAME");
        }
        let thresholds = |status: &AvsStatus| status.settings.clone().map(|settings| settings.quorums);
        let is_new =
            |status: &AvsStatus| status.cluster_id != before.cluster_id && thresholds(status) == thresholds(&before);
        self.until_all("the new cluster has all members", |status| is_new(status) && status.members.len() == OPERATORS)
            .await;
        let workspace = &self.cluster.workspace;
        workspace.send(2, "EUR/USD", "first").await;
        workspace
            .until("the new contract has an answer", async || workspace.answers_on_chain().await.get(&0).copied())
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn operators_upgrade_and_change_threshold_publisher_and_all_addresses_as_the_page_says() {
    let release = Release::selected();
    let old_version = format!("{}.0", release.version);
    let _alone = alone();
    let mut readers = Readers::start().await;
    let said = readers.run(1, "eigenshift cluster upgrade");
    assert_shown(&page(), "cluster upgrade", &said);
    readers.until_raised().await;
    for number in [1, 2, 3] {
        readers.upgrade_node(number).await;
    }
    let workspace = &readers.cluster.workspace;
    let old = |status: &AvsStatus| {
        status.members.iter().filter(|member| member.release.as_deref() != Some(env!("CARGO_PKG_VERSION"))).count()
    };
    workspace
        .until("three releases are new", async || workspace.status(1).await.filter(|status| old(status) == 1))
        .await;
    let said = readers.run(1, "eigenshift cluster status");
    assert_eq!(said.matches(&format!("release {old_version}")).count(), 1, "{said}");
    assert!(said.contains("is active because the cluster began with it"), "{said}");
    assert_shown(&page(), "cluster status", &said);
    // Operator 4 applies these with the old release.
    let said = readers.change("eigenshift cluster set 'thresholds=[75]' expiry=5m", "thresholds: [67] -> [75]").await;
    assert_shown(&page(), "thresholds=[75]", &said);
    readers.replace_publisher().await;

    readers.upgrade_node(4).await;

    readers.move_all().await;
    let tasks = readers.cluster.all_answered(1).await;
    assert_eq!(
        readers.cluster.workspace.answers_on_chain().await,
        (0..readers.cluster.asked).map(|task| (task, 1)).collect()
    );
    assert_eq!(tasks.len(), readers.cluster.asked);
    let trail = readers.cluster.workspace.audit(1);
    let about = |event: &str, field: &str, text: &str| {
        trail.iter().filter(|line| line["event"] == event && line[field].to_string().contains(text)).count()
    };
    assert_eq!(["settings-approval", "settings-active"].map(|event| about(event, "changes", "[67] -> [75]")), [3, 1]);
    assert!(about("member-release", "release", &old_version) > 0);

    readers.deploy_again().await;
    let page = page();
    let blocks = markdown::blocks(&page).into_iter().filter(|block| block.info == "sh");
    assert_eq!(blocks.flat_map(|block| block.lines).collect::<BTreeSet<_>>(), readers.done);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn members_of_the_previous_release_accept_the_raise_and_a_release_that_a_newer_member_proposes() {
    let _alone = alone();
    let mut readers = Readers::start().await;
    readers.upgrade_node(1).await;
    readers.until_raised().await;
    let workspace = &readers.cluster.workspace;
    let manifest = workspace.folder.path().join("avs.toml");
    let mut next: toml::Table = std::fs::read_to_string(&manifest).unwrap().parse().unwrap();
    next["version"] = "9.0.0".into();
    std::fs::write(manifest, next.to_string()).unwrap();
    let service = workspace.status(1).await.unwrap().service;
    let publisher =
        |line: String| finish(&mut eigenshift(workspace.folder.path(), line.split(' ')), STEP_TIMEOUT).success();
    publisher(format!(
        "plugin release --id {} --chain-id {} --service-manager {} --sequence 0 --publisher-key old.key",
        service.avs, service.chain_id, service.service_manager
    ));
    workspace.command(1, &["plugin", "deploy", "release.wasm"]).success();
    // The publisher watches through a member of the old release.
    publisher(format!("plugin rollout release.wasm --member {} --id {} --wait", workspace.url(2), service.avs));
    readers.until_all("the release is active", |status| status.bundles.activations == 1).await;
    readers.cluster.ask().await;
    assert_eq!(readers.cluster.all_answered(2).await.len(), readers.cluster.asked);
}
