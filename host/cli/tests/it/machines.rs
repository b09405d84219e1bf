//! Node processes that each have a folder of their own. Tests deploy the contracts and write the configurations.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::time::Duration;

use alloy_primitives::keccak256;
use eigenshift_chain::Wallet;
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::AvsStatus;
use eigenshift_testing::nodes::{Anvil, Client, Miner, Node, Testbed};
use eigenshift_testing::process::share_compiled;
use eigenshift_types::NodeId;
use serde::de::DeserializeOwned;

use crate::operators::write;
use crate::program::PROGRAM;

const BLOCK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the account of an operator. Its key has no pattern that a file could have by chance.
pub fn wallet(operator: u8) -> Wallet {
    Wallet::from_bytes(&keccak256(format!("operator {operator}")).0).unwrap()
}

/// A node's machine: a folder with configuration, data and logs.
pub struct Machine {
    pub operator: u8,
    node: Node,
}

impl Deref for Machine {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl DerefMut for Machine {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.node
    }
}

impl Machine {
    pub fn start(&mut self, more: &[&str]) {
        // A node does not let others read its environment in /proc. So note what it gets.
        write(&self.folder, "environment", &format!("{:?}", self.prepare(&["run"]).args(more)));
        self.node.start(more);
    }
}

/// A testbed for the machines of one AVS.
pub struct AvsTestbed {
    /// The AVS's name in the configurations.
    pub id: &'static str,
    /// The account that deploys the contracts.
    pub owner: Wallet,
    pub http: HttpClient,
    testbed: Testbed,
}

impl Deref for AvsTestbed {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.testbed
    }
}

impl AvsTestbed {
    pub async fn new(id: &'static str) -> Self {
        Self::on(Anvil::FAST_FINALITY, id).await
    }

    pub async fn on(client: &'static dyn Client, id: &'static str) -> Self {
        Self::of(Testbed::start(client).await, id)
    }

    pub fn of(testbed: Testbed, id: &'static str) -> Self {
        let owner = Wallet::from_bytes(&[1; 32]).unwrap();
        testbed.chain_node.fund(&owner.address().to_string(), 1000);
        Self { id, owner, http: HttpClient::new(&testbed.env), testbed }
    }

    /// Creates the folder of a machine whose public listener has `port`. It has no keys and no configuration yet.
    pub fn empty_machine(&self, operator: u8, port: u16) -> Machine {
        let mut node = Node::new(Path::new(PROGRAM), &self.folder.path().join(format!("{operator}-{port}")));
        node.ports.http = port;
        share_compiled(&node.data);
        Machine { operator, node }
    }

    /// Makes blocks on a timer, too, until the result is dropped.
    pub fn mine(&self) -> Miner {
        self.chain_node.mine_every(BLOCK_INTERVAL)
    }

    pub async fn get<T: DeserializeOwned>(&self, machine: &Machine, what: &str) -> Option<T> {
        self.http.get(&machine.url(), &format!("/v1/avs/{}/{what}", self.id), Duration::from_secs(5)).await.ok()
    }

    /// Waits until each node sees exactly these machines as voters. Returns the nodes' ids.
    pub async fn voters(&self, machines: &[Machine]) -> Vec<NodeId> {
        let urls: BTreeSet<String> = machines.iter().map(|machine| machine.url()).collect();
        let mut ids = Vec::new();
        for machine in machines {
            let probe = async || {
                let status: AvsStatus = self.get(machine, "status").await?;
                let seen: BTreeSet<String> = status.members.iter().map(|member| member.http_url.clone()).collect();
                (seen == urls && status.members.iter().all(|member| member.voter)).then_some(status.node)
            };
            ids.push(self.until(&format!("operator {} sees the voters {urls:?}", machine.operator), probe).await);
        }
        ids
    }
}
