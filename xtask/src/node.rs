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
use eigenshift_testing::setup::place::{self, Place};

/// The chain's port. The usual one may belong to another program.
const CHAIN: &str = "18545";
/// The node's public listener, as in its configuration.
const NODE: &str = "127.0.0.1:8101";

/// Longest wait for one step.
const LIMIT: Duration = Duration::from_secs(60);
/// Pause before the idle node is measured, and for how long it is.
const SETTLE: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(30);

/// A program that ends with this value.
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
        place::run(Command::new("kill").arg(self.0.id().to_string()), "stopping the node")?;
        ensure!(self.0.wait()?.success(), "the node did not stop well");
        Ok(())
    }

    /// Field of `/proc/PID/NAME`, in which the program's name is in parentheses.
    fn field(&self, name: &str, at: usize) -> Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/{name}", self.0.id()))?;
        let fields = text.rsplit_once(')').map_or(text.as_str(), |(_, fields)| fields);
        fields.split_whitespace().nth(at).and_then(|field| field.parse().ok()).context("an unknown form of /proc")
    }

    /// Processor time, in seconds.
    fn cpu(&self) -> Result<f64> {
        Ok((self.field("stat", 11)? + self.field("stat", 12)?) / 100.0)
    }
}

fn wait(what: &str, holds: impl Fn() -> bool) -> Result<()> {
    let start = Instant::now();
    while !holds() {
        ensure!(start.elapsed() < LIMIT, "{what}: not within {LIMIT:?}");
        sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Whether the node says that it can do its duty.
fn is_ready() -> bool {
    let ask = || {
        let mut stream = TcpStream::connect(NODE).ok()?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        answer.starts_with("HTTP/1.1 200 ").then_some(())
    };
    ask().is_some()
}

/// Builds the program as it is released, and returns its path.
pub fn build_release(place: &Place) -> Result<PathBuf> {
    let mut build = place.cargo(&place.root);
    build.args(["build", "--quiet", "--release", "--locked", "--package", "eigenshift"]);
    place::run(&mut build, "building eigenshift")?;
    Ok(place.target().join("release/eigenshift"))
}

pub fn bench(place: &Place) -> Result<()> {
    let program = build_release(place)?;
    println!("binary_mib {:.1} MiB", fs::metadata(&program)?.len() as f64 / f64::from(1 << 20));

    let folder = place.root.join("target/xtask/node");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let example = place.root.join("examples/price-oracle");
    let keys = example.join("keys");
    let text = fs::read_to_string(example.join("operator-1.toml"))?
        .replace("../..", &place.root.to_string_lossy())
        .replace("\"keys", &format!("\"{}", keys.display()))
        .replace(":8545", &format!(":{CHAIN}"));
    fs::write(folder.join("node.toml"), text)?;

    let mut anvil = Command::new(chain_tools::install(place)?.anvil);
    anvil.args(["--port", CHAIN, "--hardfork", "prague", "--block-time", "1"]);
    let _anvil = Running::start(&mut anvil, &folder.join("chain.log"))?;
    wait("the chain answers", || TcpStream::connect(format!("127.0.0.1:{CHAIN}")).is_ok())?;
    let mut deploy = Command::new(&program);
    deploy.current_dir(&place.root).args(["develop", "--rpc", &format!("http://127.0.0.1:{CHAIN}"), "--keys"]);
    place::run_quietly(deploy.arg(&keys), "deploying the contracts")?;

    let node = || {
        let mut node = Command::new(&program);
        node.current_dir(&folder).args(["run", "--config", "node.toml"]);
        node
    };
    let first = Running::start(node().args(["--found", "price-oracle"]), &folder.join("first.log"))?;
    wait("the cluster is founded", is_ready)?;
    first.stop()?;

    let start = Instant::now();
    let node = Running::start(&mut node(), &folder.join("node.log"))?;
    wait("the node is ready", is_ready)?;
    println!("start_ready_ms {} ms", start.elapsed().as_millis());
    sleep(SETTLE);
    let before = node.cpu()?;
    sleep(IDLE);
    println!("idle_cpu_percent {:.2} %", (node.cpu()? - before) / IDLE.as_secs_f64() * 100.0);
    println!("idle_rss_mib {:.1} MiB", node.field("statm", 1)? * 4096.0 / f64::from(1 << 20));
    node.stop()
}
