//! The node as a service: its standard streams, signals, systemd, and the files that the packages ship.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use eigenshift_plugin::compile;
use eigenshift_testing::process::free_port;
use eigenshift_testing::root;
use eigenshift_types::sha256;
use rustix::process::{Pid, Signal, kill_process};

use crate::commands::config;
use crate::program::eigenshift;

/// Only ends a test that hangs.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A process whose standard streams the test chooses. Dropping it kills the process.
struct Process(Child);

impl Process {
    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    fn exit_code(&mut self) -> Option<i32> {
        until("the process exits", || self.0.try_wait().unwrap()).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the command for a node whose AVS waits for its chain, and the address of its public listener.
fn node(folder: &Path) -> (Command, SocketAddr) {
    let text = config();
    fs::write(folder.join("eigenshift.toml"), &text).unwrap();
    let table: toml::Table = text.parse().unwrap();
    (eigenshift(folder, ["run"]), table["node"]["http"].as_str().unwrap().parse().unwrap())
}

/// Returns the whole reply to a GET request. Each of the `headers` ends with CRLF.
fn get(address: SocketAddr, path: &str, headers: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).ok()?;
    Some(reply)
}

fn until_healthy(address: SocketAddr) {
    until("/healthz replies", || get(address, "/healthz", "").filter(|reply| reply.starts_with("HTTP/1.1 200")));
}

/// Gives a command output streams on which every write blocks, as long as the returned reader lives.
fn stall_output(command: &mut Command) -> UnixStream {
    let (mut writer, reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    let full = std::iter::repeat_with(|| writer.write(&[b'\n'; 4096])).find_map(Result::err).unwrap();
    assert_eq!(full.kind(), ErrorKind::WouldBlock);
    writer.set_nonblocking(false).unwrap();
    command.stdout(OwnedFd::from(writer.try_clone().unwrap())).stderr(OwnedFd::from(writer));
    reader
}

#[test]
fn a_node_whose_output_nobody_reads_serves_requests_and_shuts_down() {
    let folder = tempfile::tempdir().unwrap();
    let (mut run, http) = node(folder.path());
    let _reader = stall_output(&mut run);
    let mut process = Process(run.spawn().unwrap());
    until_healthy(http);
    process.signal(Signal::TERM);
    assert_eq!(process.exit_code(), Some(0));
}

#[test]
fn a_node_that_cannot_start_exits_although_nobody_reads_why() {
    let folder = tempfile::tempdir().unwrap();
    let mut run = eigenshift(folder.path(), ["run", "--config", "missing.toml"]);
    let _reader = stall_output(&mut run);
    assert_eq!(Process(run.spawn().unwrap()).exit_code(), Some(1));
}

#[test]
fn a_node_keeps_running_after_sighup() {
    let folder = tempfile::tempdir().unwrap();
    let (mut run, http) = node(folder.path());
    let log = folder.path().join("log");
    let mut process = Process(run.stderr(File::create(&log).unwrap()).spawn().unwrap());
    until_healthy(http);
    process.signal(Signal::HUP);
    until("the signal is logged", || {
        assert_eq!(process.0.try_wait().unwrap(), None);
        fs::read_to_string(&log).unwrap().contains("SIGHUP").then_some(())
    });
    until_healthy(http);
    process.signal(Signal::TERM);
    assert_eq!(process.exit_code(), Some(0));
    assert!(fs::read_to_string(&log).unwrap().contains("stopping"), "the last lines are lost");
}

#[test]
fn sighup_replaces_the_api_keys_unless_the_configuration_is_invalid() {
    let folder = tempfile::tempdir().unwrap();
    let (mut run, _) = node(folder.path());
    let listener = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let path = folder.path().join("eigenshift.toml");
    let base = fs::read_to_string(&path).unwrap();
    let allow = |key: &str| {
        let hash = hex::encode(sha256(key.as_bytes()));
        let client = format!("name = \"shop\"\nkey-sha256 = \"{hash}\"\navs = [\"price-oracle\"]");
        let text = format!("{base}\n[applications]\nlisten = \"{listener}\"\n[[applications.client]]\n{client}\n");
        fs::write(&path, text).unwrap();
    };
    let is_accepted = |key: &str| {
        let header = format!("authorization: Bearer {key}\r\n");
        let reply = until("the listener replies", || get(listener, "/v1/avs/price-oracle/results/0", &header));
        !reply.starts_with("HTTP/1.1 401")
    };
    allow("old");
    let log = folder.path().join("log");
    let process = Process(run.stderr(File::create(&log).unwrap()).spawn().unwrap());
    let reload = |message: &str| {
        process.signal(Signal::HUP);
        until(message, || fs::read_to_string(&log).unwrap().contains(message).then_some(()));
    };
    assert_eq!(["old", "new"].map(is_accepted), [true, false]);

    allow("new");
    reload("reloaded the clients");
    assert_eq!(["old", "new"].map(is_accepted), [false, true]);

    fs::write(&path, "[applications").unwrap();
    reload("the previous API keys stay valid");
    assert_eq!(["old", "new"].map(is_accepted), [false, true]);
}

#[test]
fn a_node_feeds_the_watchdog_while_its_chain_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut run, _) = node(folder.path());
    run.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", "100000").env_remove("WATCHDOG_PID");
    let _process = Process(run.stderr(Stdio::null()).spawn().unwrap());
    for _ in 0..3 {
        let mut message = [0; 256];
        let length = systemd.recv(&mut message).unwrap();
        assert_eq!(String::from_utf8_lossy(&message[..length]), "WATCHDOG=1");
    }
}

#[test]
fn the_kernel_kills_the_compiler_first_when_memory_runs_out() {
    let folder = tempfile::tempdir().unwrap();
    let mut compiler = eigenshift(folder.path(), [compile::CHILD, "3221225472", "60", "1024", "0"]);
    // It waits for a component on its standard input.
    let process = Process(compiler.stdin(Stdio::piped()).spawn().unwrap());
    let score = format!("/proc/{}/oom_score_adj", process.0.id());
    until("the highest score", || (fs::read_to_string(&score).unwrap().trim() == "1000").then_some(()));
}

fn shipped(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap()
}

#[test]
fn the_unit_has_a_watchdog_and_outlives_a_compiler_that_runs_out_of_memory() {
    let unit = shipped("packaging/eigenshift.service");
    for setting in ["WatchdogSec=", "NotifyAccess=main", "Restart=always", "OOMPolicy=continue"] {
        assert!(unit.lines().any(|line| line.starts_with(setting)), "{setting}");
    }
}

#[test]
fn no_shipped_configuration_takes_the_port_of_node_exporter() {
    for name in ["packaging/eigenshift.toml", "docs/run-a-node.md", "docs/new-avs.md", "docs/move-an-avs.md"] {
        assert!(!shipped(name).contains(":9100\""), "{name}");
    }
}

#[test]
fn the_manual_says_how_to_sign_with_a_ledger_and_with_a_trezor() {
    let page = shipped("docs/keys.md");
    for term in ["Blind signing", "--trezor", "--browser"] {
        assert!(page.contains(term), "{term}");
    }
}
