//! The first operator of the price oracle, and its chain.
//!
//! The node uses what its release has. From 0.2 on, its plugin observes, and the operator's key is not on the node.
//! From 0.3 on, it has an application listener.

use std::path::{Path, PathBuf};

use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_KEY;
use eigenshift_testing::components;
use eigenshift_testing::nodes::example;
use eigenshift_testing::process::free_port;
use eigenshift_testing::releases::{Release, V0_1, V0_2};
use eigenshift_types::Bundle;

use super::chain::Chain;
use super::node::Member;

pub const API_KEY: &str = "test";
const API_CLIENT: &str = r#"
[[applications.client]]
name = "shop"
key-sha256 = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
avs = ["price-oracle"]
"#;

/// Writes the files of the plugin that the node in `folder` has run, if it has: an operator keeps them when the program
/// changes. Returns their path without the extension.
fn unpack_plugin(folder: &Path) -> Option<PathBuf> {
    let files = std::fs::read_dir(folder.join("data/avs/price-oracle/bundles")).ok()?;
    let stored = files.map(|file| file.unwrap().path()).find(|path| path.extension() == Some("bundle".as_ref()))?;
    let bundle = Bundle::from_bytes(&std::fs::read(stored).unwrap().into()).unwrap();
    std::fs::write(folder.join("price-oracle.wasm"), bundle.component()).unwrap();
    std::fs::write(folder.join("price-oracle.avs.toml"), bundle.manifest()).unwrap();
    Some(folder.join("price-oracle"))
}

fn operator() -> Wallet {
    Wallet::from_hex(&std::fs::read_to_string(example::keys().join("operator-1.key")).unwrap()).unwrap()
}

pub struct Oracle {
    pub member: Member,
    pub chain: Chain,
    /// The address of the application listener.
    pub applications: Option<String>,
}

impl Oracle {
    /// Writes the configuration, with the features of `release` and the data in `folder`.
    pub fn new(program: &Path, release: Release, folder: &Path, chain: Chain) -> Self {
        let member = Member::new(program, folder, "price-oracle");
        example::configure(&member.node, 1, chain.url());
        let mut text = std::fs::read_to_string(&member.node.config).unwrap();
        let is_from_0_3 = ![V0_1, V0_2].contains(&release);
        let applications = is_from_0_3.then(|| member.node.address(free_port()));
        if let Some(address) = &applications {
            text = format!("{text}\n[applications]\nlisten = {address:?}\n{API_CLIENT}");
        }
        let mut config: toml::Table = text.parse().unwrap();
        let avs = config["avs"][0].as_table_mut().unwrap();
        let name = if release == V0_1 { "price-oracle" } else { "price-oracle-live" };
        let stored = unpack_plugin(folder);
        // A member keeps the key with which it has bootstrapped. Earlier releases do not know it.
        if is_from_0_3 && stored.is_some() {
            let version = i64::from(release.ledger_version - 1);
            avs["cluster"].as_table_mut().unwrap().insert("ledger-version".to_owned(), version.into());
        }
        let plugin = stored.unwrap_or_else(|| components().join(name));
        avs["component"] = format!("{}.wasm", plugin.display()).into();
        avs["manifest"] = format!("{}.avs.toml", plugin.display()).into();
        if release != V0_1 {
            avs.remove("operator-key");
            avs.insert("operator".to_owned(), operator().address().to_string().into());
            avs.insert("operator-join".to_owned(), "join.json".into());
            avs.insert("sender-key".to_owned(), "sender.key".into());
            // Keeps the second proposal open.
            avs.insert("settings-pause".to_owned(), "1d".into());
            avs.insert("http-allow".to_owned(), vec!["https://api.example.org"].into());
            avs["grants"] = vec!["chain", "config", "http", "log"].into();
            // The owner of the contract may send its transactions without being named by an operator.
            std::fs::write(folder.join("sender.key"), DEVELOPMENT_KEY).unwrap();
        }
        std::fs::write(&member.node.config, config.to_string()).unwrap();
        Self { member, chain, applications }
    }

    /// Bootstraps a cluster on a new chain, lets it complete a task, and leaves a proposal open.
    pub fn bootstrap(program: &Path, release: Release, folder: &Path) -> Self {
        let mut oracle = Self::new(program, release, folder, Chain::of_the_example(program));
        oracle.member.authorize_join(&operator());
        oracle.start(&["--bootstrap", "price-oracle"]);
        oracle.answer("request-0");
        let member = &oracle.member;
        member.command(&["cluster", "set", "retention=1500"]).success();
        oracle.until("the settings change", || member.status()["settings_revision"] == 1);
        // The cooldown after that change keeps this proposal open.
        member.command(&["cluster", "set", "expiry=5m"]).success();
        oracle.until_proposal();
        oracle
    }

    /// Starts the node, and waits until it leads.
    pub fn start(&mut self, arguments: &[&str]) {
        self.member.node.start(arguments);
        self.until("it leads", || self.member.leads());
    }

    /// Requests a task, and waits until its result is on chain.
    pub fn answer(&self, key: &str) {
        let before = self.member.tasks().len();
        let send = ["task", "send", "EUR/USD", "--key", key];
        self.until("it takes the request", || self.member.command(&send).code == Some(0));
        self.until("the answer is on chain", || {
            let tasks = self.member.tasks();
            tasks.len() > before && tasks.iter().all(|task| task["phase"] == "finalized")
        });
    }

    pub fn until_proposal(&self) {
        self.until("the proposal is shown", || self.member.status()["proposed_settings"][0].is_object());
    }

    /// Mines blocks until a condition holds.
    pub fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        self.member.until(what, || {
            self.chain.mine();
            holds()
        });
    }
}
