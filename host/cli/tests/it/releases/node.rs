//! A member of a cluster, with the program of any release.

use std::path::Path;
use std::time::Duration;

use eigenshift_chain::Wallet;
use eigenshift_testing::nodes::Node;
use eigenshift_testing::process::{Finished, compiled, finish, private_folder};
use eigenshift_testing::wait::Wait;
use eigenshift_types::B256;
use serde_json::Value;

use super::COMMAND_TIMEOUT;

const WAIT: Wait = Wait { timeout: COMMAND_TIMEOUT, interval: Duration::from_millis(100) };

pub struct Member {
    pub node: Node,
    avs: &'static str,
}

impl Member {
    /// Keeps any data that `folder` has. The caller writes the configuration.
    pub fn new(program: &Path, folder: &Path, avs: &'static str) -> Self {
        Self::on(Node::new(program, folder), avs)
    }

    pub fn on(node: Node, avs: &'static str) -> Self {
        private_folder(&node.data);
        std::os::unix::fs::symlink(compiled(), node.data.join("plugins")).unwrap();
        Self { node, avs }
    }

    pub fn command(&self, words: &[&str]) -> Finished {
        finish(&mut self.node.prepare(words), COMMAND_TIMEOUT)
    }

    /// Writes `join.json`, the join authorization with which the node bootstraps its cluster.
    pub fn authorize_join(&self, signer: &Wallet) {
        let said = self.command(&["operator", "authorize", "join.json", "--bootstrap"]).success();
        let hash: B256 = said.split_once("signing hash  ").unwrap().1[..66].parse().unwrap();
        let signature = signer.sign_hash(hash).unwrap().to_string();
        self.command(&["operator", "authorize", "join.json", "--signature", &signature]).success();
    }

    pub fn get(&self, what: &str) -> Value {
        self.node.get(&format!("/v1/avs/{}/{what}", self.avs)).unwrap_or_default()
    }

    pub fn status(&self) -> Value {
        self.get("status")
    }

    pub fn leads(&self) -> bool {
        self.status()["leads"] == true
    }

    /// Returns the tasks, newest first, without their times: a node forgets these when it ends.
    pub fn tasks(&self) -> Vec<Value> {
        let mut tasks: Vec<Value> = serde_json::from_value(self.get("tasks?limit=100")).unwrap_or_default();
        tasks.iter_mut().for_each(|task| task["times"] = Value::Null);
        tasks
    }

    /// Waits for a condition. A failure shows the log.
    pub fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        WAIT.until(what, || holds().then_some(())).unwrap_or_else(|error| panic!("{error}\n{}", self.node.logged()));
    }
}
