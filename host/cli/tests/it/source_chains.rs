//! Each message on a source chain is attested once on the AVS's chain: four processes with `message-attestor` and two anvils,
//! judged at the contracts.

mod lagging;
mod source;

use std::collections::BTreeSet;
use std::time::Duration;

use alloy_primitives::{Address, U64};
use alloy_sol_types::{SolEvent, sol};
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::{Chain, LogFilter};
use eigenshift_node::local::setup;
use eigenshift_testing::process::alone;
use eigenshift_testing::{components, root};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};
use lagging::LaggingEndpoint;
use source::{BLOCK_INTERVAL, CHAIN_ID, Source};

const LAG_SECONDS: u64 = 10;

/// The operator whose endpoint for the source chain lags, and by how many blocks. That is 15 seconds, so it lacks each anchor.
const LAGGING_OPERATOR: usize = 4;
const LAGGING_BLOCKS: u64 = 60;

/// How long orphaned messages are on the source chain. Operators that ignored `lag` would attest them meanwhile.
const ORPHAN_LIFETIME: Duration = Duration::from_secs(2);

/// In blocks, or ten seconds. The default is only 1.25 seconds on this chain, and an aggregator that stalls for longer before it sends a
/// recorded transaction duplicates its successor's.
const REASSIGN_GRACE: i64 = 40;

sol! {
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Message {
        uint64 sourceChain;
        address outbox;
        uint64 sourceBlock;
        bytes32 transactionHash;
        uint32 logIndex;
        address sender;
        bytes data;
    }

    event MessageSent(address indexed sender, bytes message);
    event MessageAttested(bytes32 indexed id, Message message);

    function send(bytes message);
}

fn artifact(contract: &str) -> String {
    std::fs::read_to_string(root().join(format!("plugins/message-attestor/contracts/out/{contract}.json"))).unwrap()
}

/// Parses a JSON-RPC quantity.
fn quantity(value: &Value) -> Option<u64> {
    Some(value.as_str()?.parse::<U64>().ok()?.to())
}

struct Bridge {
    cluster: Cluster,
    source: Source,
    inbox: Address,
    sent: usize,
}

impl Bridge {
    async fn start() -> Self {
        let workspace = Workspace::new().await;
        let source = Source::start(&workspace.env).await;
        let owner = development_wallet().unwrap();
        let inbox = setup(&workspace.chain, &workspace.env, &owner)
            .deploy(&artifact("Inbox"), workspace.registry.into_word().as_slice())
            .await
            .unwrap();
        let mut manifest: toml::Table =
            std::fs::read_to_string(components().join("message-attestor.avs.toml")).unwrap().parse().unwrap();
        manifest["chain"][0]["lag"] = format!("{LAG_SECONDS}s").into();
        manifest["trigger"][0]["address"] = source.outbox.to_string().into();
        let path = workspace.folder.path().join("attestor.toml");
        std::fs::write(&path, manifest.to_string()).unwrap();
        let lagging = LaggingEndpoint::to(source.chain.clone()).await;
        for number in 1..=OPERATORS {
            let rpc = if number == LAGGING_OPERATOR { lagging.url.as_str() } else { source.url() };
            let endpoint: toml::Table = format!("id = {CHAIN_ID}\nrpc = \"{rpc}\"").parse().unwrap();
            workspace.set(number, "chain", vec![endpoint]);
            workspace.set(number, "service-manager", inbox.to_string());
            workspace.set(number, "component", components().join("message-attestor.wasm").to_str().unwrap());
            workspace.set(number, "manifest", path.to_str().unwrap());
            workspace.set(number, "grants", vec!["chain", "chains", "log"]);
            workspace.set(number, "max-spending-per-day", "1000 ether");
            workspace.edit(number, |config| drop(config["avs"][0].as_table_mut().unwrap().remove("secrets")));
        }
        workspace.set(1, "cluster", toml::Table::from_iter([("reassign-grace".to_owned(), REASSIGN_GRACE.into())]));
        let cluster = Cluster::start_at(workspace).await;
        lagging.fall_behind(LAGGING_BLOCKS);
        Self { cluster, source, inbox, sent: 0 }
    }

    fn next_messages(&mut self, count: usize) -> Vec<String> {
        let first = self.sent;
        self.sent += count;
        (first..self.sent).map(|number| format!("message {number}")).collect()
    }

    /// Sends messages, two in each block.
    async fn send(&mut self, count: usize) {
        for pair in self.next_messages(count).chunks(2) {
            self.source.send(pair).await;
            self.cluster.workspace.env.clock.sleep(BLOCK_INTERVAL).await;
        }
    }

    /// Sends messages and orphans, and replaces their blocks. Only the messages are sent again, with the same transaction
    /// hashes in another block.
    async fn send_across_a_reorg(&mut self, count: usize) {
        let messages = self.next_messages(count);
        let workspace = &self.cluster.workspace;
        let mut reorg = Box::pin(async {
            let fork = self.source.send(&messages).await;
            self.source.send(&vec!["orphan".to_owned(); 5]).await;
            workspace.env.clock.sleep(ORPHAN_LIFETIME).await;
            let fork_time = self.source.replace_from(fork).await;
            (fork_time, workspace.chain.head().await.unwrap().timestamp)
        });
        // The lag counts in the time of the AVS's chain, so that chain waits for a slow reorg.
        let early = tokio::time::timeout(Duration::from_secs(LAG_SECONDS / 3), &mut reorg).await;
        let (fork_time, time) = if let Ok(times) = early {
            times
        } else {
            workspace.set_mining(false);
            reorg.await
        };
        workspace.set_mining(true);
        assert!(time < fork_time + LAG_SECONDS, "the machine stalled, so the reorg was not within the lag");
        self.source.send(&messages).await;
    }

    /// Returns the messages that the contract `Inbox` has accepted, with any repeats.
    async fn attested(&self) -> Vec<Message> {
        let chain = &self.cluster.workspace.chain;
        let to = chain.head().await.unwrap().block.number;
        let filter = LogFilter { address: self.inbox, topics0: vec![MessageAttested::SIGNATURE_HASH], from: 0, to };
        let logs = chain.logs(&filter).await.unwrap().into_iter();
        logs.map(|log| MessageAttested::decode_raw_log(log.topics, &log.data).unwrap().message).collect()
    }

    async fn until_attested(&self, count: usize) {
        let has_enough = async || (self.attested().await.len() >= count).then_some(());
        self.cluster.workspace.until(&format!("{count} messages are attested"), has_enough).await;
    }

    /// Returns the leader's number.
    async fn kill_leader(&mut self) -> usize {
        let Cluster { workspace, operators, numbers, .. } = &mut self.cluster;
        let leader = workspace.until("there is a leader", async || workspace.status(2).await?.leader).await;
        let number = numbers[&leader];
        operators.remove(&number).unwrap().kill();
        number
    }

    /// Waits until an operator's metrics and `doctor` report whether its endpoint for the source chain is behind.
    async fn until_diagnosed(&self, number: usize, is_behind: bool) {
        let workspace = &self.cluster.workspace;
        let labels = format!("{{avs=\"price-oracle\",chain=\"{CHAIN_ID}\"}}");
        let waiting = format!("eigenshift_source_chain_waiting{labels} {}\n", u8::from(is_behind));
        let scrape = async || workspace.page(number, "/metrics").filter(|page| page.contains(&waiting));
        let metrics = workspace.until(&waiting, scrape).await;
        assert!(metrics.contains(&format!("eigenshift_source_chain_head_age_seconds{labels} ")), "{metrics}");

        let finding = format!("{}  price-oracle chain {CHAIN_ID}: ", if is_behind { "warn" } else { "good" });
        let is_reported = async || workspace.command(number, &["doctor"]).out.contains(&finding).then_some(());
        workspace.until(&finding, is_reported).await;
    }

    /// Returns whether each transaction to the contract `Inbox` has succeeded.
    async fn submissions(&self) -> Vec<bool> {
        let chain = &self.cluster.workspace.chain;
        let inbox = format!("{:#x}", self.inbox);
        let mut outcomes = Vec::new();
        for number in 1..=chain.head().await.unwrap().block.number {
            let receipts = chain.raw_request("eth_getBlockReceipts", json!([U64::from(number)])).await.unwrap();
            let own = receipts.as_array().unwrap().iter().filter(|receipt| receipt["to"] == inbox);
            outcomes.extend(own.map(|receipt| receipt["status"] == "0x1"));
        }
        outcomes
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_each_message_is_attested_once_despite_a_killed_leader_a_lagging_endpoint_and_reorgs() {
    let _alone = alone();
    let mut bridge = Bridge::start().await;
    bridge.send(20).await;
    bridge.send_across_a_reorg(10).await;
    bridge.send(20).await;
    bridge.until_attested(1).await;

    let killed = bridge.kill_leader().await;
    bridge.send_across_a_reorg(10).await;
    bridge.send(20).await;
    // Each of these needs the signatures of all three survivors.
    bridge.until_attested(60).await;

    let restarted = bridge.cluster.workspace.start(killed);
    bridge.cluster.operators.insert(killed, restarted);
    bridge.send(20).await;
    bridge.until_attested(100).await;
    let workspace = &bridge.cluster.workspace;
    for number in 1..=OPERATORS {
        let is_idle = async || workspace.status(number).await.filter(|status| status.questions.open == 0);
        workspace.until(&format!("operator {number} has no open question"), is_idle).await;
    }

    let sent = bridge.source.messages().await;
    let texts: BTreeSet<&[u8]> = sent.iter().map(|message| &message.data[..]).collect();
    assert!(sent.len() == 100 && texts.len() == 100 && !texts.contains(&b"orphan"[..]), "{sent:?}");
    let mut attested = bridge.attested().await;
    attested.sort();
    // A message includes its block's number, so one from a replaced block differs too.
    assert_eq!(attested, sent);
    assert_eq!(bridge.submissions().await, [true; 100], "an attestation was sent twice");

    bridge.until_diagnosed(1, false).await;
    bridge.until_diagnosed(LAGGING_OPERATOR, true).await;
}
