//! `cargo xtask bench node`: the size of the program, how fast a node starts, and what an idle one costs.
//!
//! The node is operator 1 of the price oracle, alone, on a local chain.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::{self, Workspace};

/// The chain's port. The default one may be in use by another program.
const CHAIN_PORT: &str = "18545";
/// The address of the node's public API, as in its configuration.
const NODE_ADDRESS: &str = "127.0.0.1:8101";

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The wait before the idle node is measured, and the duration of the measurement.
const SETTLE_DELAY: Duration = Duration::from_secs(10);
const IDLE_DURATION: Duration = Duration::from_secs(30);

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Fails only if the program has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Running {
    fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = fs::File::create(log)?;
        let command = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(Self(command.spawn().with_context(|| format!("cannot start {:?}", command.get_program()))?))
    }

    /// Stops the program as a service manager does.
    fn stop(mut self) -> Result<()> {
        workspace::run(Command::new("kill").arg(self.0.id().to_string()), "stopping the node")?;
        ensure!(self.0.wait()?.success(), "the node did not shut down cleanly");
        Ok(())
    }

    /// Returns field `at` of `/proc/PID/NAME`, a file that has the program's name in parentheses.
    fn field(&self, name: &str, at: usize) -> Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/{name}", self.0.id()))?;
        let fields = text.rsplit_once(')').map_or(text.as_str(), |(_, fields)| fields);
        fields.split_whitespace().nth(at).and_then(|field| field.parse().ok()).context("unexpected format in /proc")
    }

    /// Processor time, in seconds.
    fn cpu(&self) -> Result<f64> {
        Ok((self.field("stat", 11)? + self.field("stat", 12)?) / 100.0)
    }
}

fn wait(what: &str, holds: impl Fn() -> bool) -> Result<()> {
    let start = Instant::now();
    while !holds() {
        ensure!(start.elapsed() < STEP_TIMEOUT, "{what}: not within {STEP_TIMEOUT:?}");
        sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Whether the node reports that it is ready.
fn is_ready() -> bool {
    let ask = || {
        let mut stream = TcpStream::connect(NODE_ADDRESS).ok()?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n").ok()?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).ok()?;
        reply.starts_with("HTTP/1.1 200 ").then_some(())
    };
    ask().is_some()
}

/// Builds the program as it is released, and returns its path.
pub fn build_release(workspace: &Workspace) -> Result<PathBuf> {
    let mut build = workspace.cargo(&workspace.root);
    build.args(["build", "--quiet", "--release", "--locked", "--package", "eigenshift"]);
    workspace::run(&mut build, "building eigenshift")?;
    Ok(workspace.target().join("release/eigenshift"))
}

pub fn bench(workspace: &Workspace) -> Result<()> {
    let program = build_release(workspace)?;
    println!("binary_mib {:.1} MiB", fs::metadata(&program)?.len() as f64 / f64::from(1 << 20));

    let folder = workspace.root.join("target/xtask/node");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let example = workspace.root.join("examples/price-oracle");
    let keys = example.join("keys");
    let text = fs::read_to_string(example.join("operator-1.toml"))?
        .replace("../..", &workspace.root.to_string_lossy())
        .replace("\"keys", &format!("\"{}", keys.display()))
        .replace(":8545", &format!(":{CHAIN_PORT}"));
    fs::write(folder.join("node.toml"), text)?;

    let mut anvil = Command::new(chain_tools::install(workspace)?.anvil);
    anvil.args(["--port", CHAIN_PORT, "--hardfork", "prague", "--block-time", "1"]);
    let _anvil = Running::start(&mut anvil, &folder.join("chain.log"))?;
    wait("the chain accepts connections", || TcpStream::connect(format!("127.0.0.1:{CHAIN_PORT}")).is_ok())?;
    let mut deploy = Command::new(&program);
    deploy.current_dir(&workspace.root).args(["devnet", "--rpc", &format!("http://127.0.0.1:{CHAIN_PORT}"), "--keys"]);
    workspace::run_quietly(deploy.arg(&keys), "deploying the contracts")?;

    let node = || {
        let mut node = Command::new(&program);
        node.current_dir(&folder).args(["run", "--config", "node.toml"]);
        node
    };
    let first = Running::start(node().args(["--bootstrap", "price-oracle"]), &folder.join("first.log"))?;
    wait("the cluster is bootstrapped", is_ready)?;
    first.stop()?;

    let start = Instant::now();
    let node = Running::start(&mut node(), &folder.join("node.log"))?;
    wait("the node is ready", is_ready)?;
    println!("start_ready_ms {} ms", start.elapsed().as_millis());
    sleep(SETTLE_DELAY);
    let before = node.cpu()?;
    sleep(IDLE_DURATION);
    println!("idle_cpu_percent {:.2} %", (node.cpu()? - before) / IDLE_DURATION.as_secs_f64() * 100.0);
    println!("idle_rss_mib {:.1} MiB", node.field("statm", 1)? * 4096.0 / f64::from(1 << 20));
    node.stop()
}
