//! The `eigenshift run` processes, with default timing and default cluster settings.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use eigenshift_testing::setup::workspace::Workspace;
use serde_json::Value;

use super::NODES;
use super::chain::{self, REGISTRY};
use super::network::{self, HTTP_PORT, RAFT_PORT, RPC_NAME};

/// Ports of the primary and the spare endpoint.
pub const RPC_PORTS: [u16; 2] = [8546, 8547];

/// A private copy of the binary: a build during the run must not change what a killed node restarts with.
const PROGRAM: &str = "/run/eigenshift";
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Nodes {
    folder: PathBuf,
    processes: BTreeMap<u8, Child>,
}

impl Nodes {
    /// Bootstraps a cluster, and waits until all nodes vote.
    pub fn start(workspace: &Workspace, program: &Path, folder: &Path, contract: &str) -> Result<Self> {
        fs::copy(program, PROGRAM).with_context(|| format!("cannot copy {}", program.display()))?;
        let components = eigenshift_testing::components();
        fs::copy(components.join("onchain-squares.wasm"), folder.join("plugin.wasm"))?;
        // Remove the plugin's timer, so that all questions come from the run.
        let manifest = fs::read_to_string(components.join("onchain-squares.avs.toml"))?;
        let sections: Vec<&str> = manifest.split("\n\n").filter(|section| !section.contains("[[trigger]]")).collect();
        fs::write(folder.join("avs.toml"), sections.join("\n\n"))?;

        let mut nodes = Self { folder: folder.to_owned(), processes: BTreeMap::new() };
        for node in 1..=NODES {
            for key in ["key", "bls"].map(|kind| format!("operator-{node}.{kind}")) {
                fs::copy(workspace.root.join("examples/price-oracle/keys").join(&key), folder.join(&key))?;
                fs::set_permissions(folder.join(&key), Permissions::from_mode(0o600))?;
            }
            fs::write(folder.join(format!("node-{node}.toml")), configuration(node, contract))?;
            nodes.spawn(node, if node == 1 { &["--bootstrap", "squares"] } else { &[] })?;
        }
        let sees_all_voters = |node| {
            let members = status(node, "members");
            members.as_array().into_iter().flatten().filter(|member| member["voter"] == true).count()
                == usize::from(NODES)
        };
        chain::wait_for("all nodes to join", || {
            nodes.check_running()?;
            Ok((1..=NODES).all(sees_all_voters).then_some(()))
        })?;
        Ok(nodes)
    }

    pub fn spawn(&mut self, node: u8, arguments: &[&str]) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.folder.join(format!("node-{node}.log")))?;
        let mut run = Command::new("ip");
        run.args(["netns", "exec", &network::name(node), PROGRAM, "run", "--config", &format!("node-{node}.toml")]);
        run.args(arguments).current_dir(&self.folder).env_clear().env("HOME", &self.folder);
        run.envs(std::env::vars_os().filter(|(name, _)| name == "PATH" || name == "RUST_LOG"));
        self.processes.insert(node, run.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    pub fn kill(&mut self, node: u8) -> Result<()> {
        let mut process = self.processes.remove(&node).context("the node is not running")?;
        process.kill()?;
        Ok(process.wait().map(drop)?)
    }

    pub fn signal(&self, node: u8, signal: &str) -> Result<()> {
        let process = self.processes.get(&node).context("the node is not running")?;
        network::shell(&format!("kill -{signal} {}", process.id())).map(drop)
    }

    /// Fails if a node has exited. The contract would not show that, because three nodes suffice.
    pub fn check_running(&mut self) -> Result<()> {
        for (node, process) in &mut self.processes {
            if let Some(status) = process.try_wait()? {
                bail!("node {node} exited unexpectedly ({status})");
            }
        }
        Ok(())
    }
}

pub fn leader() -> Option<u8> {
    (1..=NODES).find(|node| status(*node, "leads") == true)
}

/// Returns a field of a node's status, or null if the node does not reply.
fn status(node: u8, field: &str) -> Value {
    let address = format!("{}:{HTTP_PORT}", network::name(node));
    let status = chain::http(&address, "GET /v1/avs/squares/status", "", STATUS_TIMEOUT);
    status.ok().and_then(|status| status.get(field).cloned()).unwrap_or_default()
}

fn configuration(node: u8, contract: &str) -> String {
    let name = network::name(node);
    let member = network::name(if node == 1 { 2 } else { 1 });
    let rpc = RPC_PORTS.map(|port| format!("http://{RPC_NAME}:{port}"));
    format!(
        r#"[node]
data-dir = "data-{node}"
raft = "0.0.0.0:{RAFT_PORT}"
http = "0.0.0.0:{HTTP_PORT}"
raft-url = "https://{name}:{RAFT_PORT}"
http-url = "http://{name}:{HTTP_PORT}"

[[avs]]
id = "squares"
rpc = {rpc:?}
chain-id = 31337
service-manager = "{contract}"
registry = "{REGISTRY}"
component = "plugin.wasm"
manifest = "avs.toml"
grants = ["chain", "log"]
operator-key = "operator-{node}.key"
bls-key = "operator-{node}.bls"
max-spending-per-day = "1000 ether"
join = ["http://{member}:{HTTP_PORT}"]
"#
    )
}
