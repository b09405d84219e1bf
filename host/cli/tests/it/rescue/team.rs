//! A team that ships versions of the plugin `test-faults` to four node processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use alloy_primitives::B256;
use eigenshift_chain::Wallet;
use eigenshift_engine::status::AvsStatus;
use eigenshift_testing::chain::web3signer::serve;
use eigenshift_testing::components;

use super::contract::Contract;
use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};
use crate::operators::write;

pub const PLAIN: &str = "test-faults";
pub const OBSERVER: &str = "test-faults-observer";
pub const NO_BUG: &str = "";
/// Settings with which a failing attempt ends soon.
pub const SHORT_ATTEMPTS: &str = "expiry = '10s'\ndeadline = '1d'";
/// How many questions each bug hits.
pub const HIT: usize = 2;

const PUBLISHER_KEY: [u8; 32] = [0x51; 32];

pub struct Team {
    pub cluster: Cluster,
    pub contract: Contract,
    /// Operators may call this instance, but the first version does not subscribe to it.
    pub second_contract: Contract,
    /// The next version starts from this manifest.
    pub manifest: toml::Table,
    /// While this is false, the web service of [`OBSERVER`] replies with an error.
    pub is_service_up: Arc<AtomicBool>,
    /// What the last `plugin deploy` printed.
    pub deploy_output: String,
    /// How many activations the test expects so far, including rollbacks.
    activations: u64,
}

impl Team {
    /// `bug` is that of the first version, and `settings` is the text of `[avs.cluster]`.
    pub async fn start(workspace: Workspace, plugin: &str, bug: &str, settings: &str) -> Self {
        let contract = Contract::deploy(&workspace).await;
        let second_contract = Contract::deploy(&workspace).await;
        let transactions = Vec::from(
            ["service-manager".to_owned(), second_contract.address.to_string()]
                .map(|receiver| toml::Table::from_iter([("contract".to_owned(), receiver.into())])),
        );
        let mut manifest: toml::Table =
            std::fs::read_to_string(components().join(format!("{plugin}.avs.toml"))).unwrap().parse().unwrap();
        manifest["config"]["bug"]["default"] = bug.into();
        manifest.insert("transactions".to_owned(), transactions.clone().into());
        let is_service_up = Arc::new(AtomicBool::new(true));
        if plugin == OBSERVER {
            let is_up = Arc::clone(&is_service_up);
            let address =
                serve(move |_, _| (if is_up.load(Ordering::SeqCst) { 200 } else { 503 }, "1".to_owned())).await;
            manifest["config"]["service"]["default"] = format!("http://{address}/").into();
            manifest["http"]["allow"] = vec![format!("http://{address}")].into();
            (1..=OPERATORS).for_each(|number| workspace.set(number, "http-addresses", vec!["127.0.0.1=127.0.0.1"]));
        }

        let folder = workspace.folder.path();
        std::fs::copy(components().join(format!("{plugin}.wasm")), folder.join("plugin.wasm")).unwrap();
        write(folder, "first.toml", &manifest.to_string());
        write(folder, "publisher.key", &hex::encode(PUBLISHER_KEY));
        let publishers = vec![Wallet::from_bytes(&PUBLISHER_KEY).unwrap().address().to_string()];
        for number in 1..=OPERATORS {
            workspace.set(number, "service-manager", contract.address.to_string());
            workspace.set(number, "component", "plugin.wasm");
            workspace.set(number, "manifest", "first.toml");
            workspace.set(number, "grants", manifest["imports"].clone());
            workspace.set(number, "secrets", toml::Table::new());
            workspace.set(number, "transactions", transactions.clone());
            workspace.set(number, "max-spending-per-day", "1000 ether");
            workspace.set(number, "publishers", publishers.clone());
        }
        let mut settings: toml::Table = settings.parse().unwrap();
        settings.insert("publishers".to_owned(), publishers.into());
        workspace.set(1, "cluster", settings);
        let cluster = Cluster::start_at(workspace).await;
        Self {
            cluster,
            contract,
            second_contract,
            manifest,
            is_service_up,
            deploy_output: String::new(),
            activations: 0,
        }
    }

    pub async fn until_all(&self, what: &str, holds: impl Fn(&AvsStatus) -> bool) {
        let workspace = &self.cluster.workspace;
        for number in 1..=OPERATORS {
            let what = format!("{what}, at operator {number}");
            workspace.until(&what, async || workspace.status(number).await.filter(&holds)).await;
        }
    }

    /// Waits for the next activation, and returns its bundle.
    pub async fn until_activation(&mut self) -> B256 {
        self.activations += 1;
        self.until_all("another version is active", |status| status.bundles.activations >= self.activations).await;
        self.active_bundle().await
    }

    /// Fails after an unexpected rollback, which could have rescued the questions in place of the fix.
    pub async fn active_bundle(&self) -> B256 {
        let bundles = self.cluster.workspace.status(1).await.unwrap().bundles;
        assert_eq!(bundles.activations, self.activations, "{bundles:#?}");
        bundles.active
    }

    /// Deploys a new version, waits until it is active, and returns its digest.
    pub async fn ship(&mut self, bug: &str) -> B256 {
        self.manifest["version"] = format!("1.0.{}", self.activations).into();
        self.manifest["config"]["bug"]["default"] = bug.into();
        let workspace = &self.cluster.workspace;
        write(workspace.folder.path(), "avs.toml", &self.manifest.to_string());
        self.deploy_output =
            workspace.command(2, &["plugin", "deploy", "plugin.wasm", "--publisher-key", "publisher.key"]).success();
        self.until_activation().await
    }

    /// Asks `failing` questions that a bug hits, then one that it spares.
    pub async fn ask(&mut self, failing: usize) {
        self.contract.ask(&self.cluster.workspace, failing + 1).await;
    }

    /// Waits until exactly `count` questions have no answer.
    pub async fn until_open(&mut self, count: usize) {
        self.contract.until_at_most_open(&self.cluster.workspace, count).await;
        assert_eq!(self.contract.open.len(), count, "the bug did not stop a question");
    }

    /// Waits for all answers. Prints and returns the time from now to the first one that a bug had stopped.
    pub async fn until_rescued(&mut self, case: &str) -> Duration {
        let start = Instant::now();
        self.contract.until_at_most_open(&self.cluster.workspace, HIT - 1).await;
        let latency = start.elapsed();
        println!("{case}: the first rescued answer is on chain after {:.1} s", latency.as_secs_f64());
        self.until_open(0).await;
        self.active_bundle().await;
        latency
    }

    /// Returns the largest number of digests that one operator has signed for one task.
    pub fn max_digests_per_task(&self) -> usize {
        let mut signed: BTreeMap<(usize, String), BTreeSet<String>> = BTreeMap::new();
        for number in 1..=OPERATORS {
            for line in self.cluster.workspace.audit(number).iter().filter(|line| line["event"] == "signature") {
                signed.entry((number, line["task"].to_string())).or_default().insert(line["digest"].to_string());
            }
        }
        signed.values().map(BTreeSet::len).max().unwrap_or_default()
    }
}
