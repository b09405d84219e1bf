//! The node as a service: its standard streams, signals, systemd, and the files that the packages ship.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::process::{Command, Stdio};

use eigenshift_plugin::compile;
use eigenshift_testing::nodes::http;
use eigenshift_testing::process::{Running, free_port};
use eigenshift_testing::root;
use eigenshift_testing::wait::{STEP_TIMEOUT, Wait};
use eigenshift_types::sha256;

use crate::commands::config;
use crate::program::eigenshift;

fn until<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    Wait::STEP.until(what, probe).unwrap()
}

/// Returns the command for a node whose AVS waits for its chain, and the address of its public listener.
fn node(folder: &Path) -> (Command, SocketAddr) {
    let text = config();
    fs::write(folder.join("eigenshift.toml"), &text).unwrap();
    let table: toml::Table = text.parse().unwrap();
    (eigenshift(folder, ["run"]), table["node"]["http"].as_str().unwrap().parse().unwrap())
}

/// Returns the status of the reply to a GET request.
fn get(address: SocketAddr, path: &str, key: Option<&str>) -> Option<u16> {
    Some(http::send(&address.to_string(), &format!("GET {path}"), key, "", STEP_TIMEOUT).ok()?.status)
}

fn until_healthy(address: SocketAddr) {
    until("/healthz replies", || get(address, "/healthz", None).filter(|status| *status == 200));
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
    let mut process = Running::spawn(&mut run);
    until_healthy(http);
    assert_eq!(process.stop(), Some(0));
}

#[test]
fn a_node_that_cannot_start_exits_although_nobody_reads_why() {
    let folder = tempfile::tempdir().unwrap();
    let mut run = eigenshift(folder.path(), ["run", "--config", "missing.toml"]);
    let _reader = stall_output(&mut run);
    assert_eq!(Running::spawn(&mut run).exit_code(), Some(1));
}

#[test]
fn a_node_keeps_running_after_sighup() {
    let folder = tempfile::tempdir().unwrap();
    let (mut run, http) = node(folder.path());
    let log = folder.path().join("log");
    let mut process = Running::spawn(run.stderr(File::create(&log).unwrap()));
    until_healthy(http);
    process.signal("HUP");
    process.until(&log, "the signal is logged", |said| said.contains("SIGHUP").then_some(()));
    until_healthy(http);
    assert_eq!(process.stop(), Some(0));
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
    let is_accepted =
        |key: &str| until("the listener replies", || get(listener, "/v1/avs/price-oracle/results/0", Some(key))) != 401;
    allow("old");
    let log = folder.path().join("log");
    let process = Running::spawn(run.stderr(File::create(&log).unwrap()));
    let reload = |message: &str| {
        process.signal("HUP");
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
    systemd.set_read_timeout(Some(STEP_TIMEOUT)).unwrap();
    let (mut run, _) = node(folder.path());
    run.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", "100000").env_remove("WATCHDOG_PID");
    let _process = Running::spawn(run.stderr(Stdio::null()));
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
    let process = Running::spawn(compiler.stdin(Stdio::piped()));
    until("the highest score", || (process.proc("oom_score_adj").trim() == "1000").then_some(()));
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
    for name in ["packaging/eigenshift.toml", "docs/how-to/configure-by-hand.md", "docs/teams/migrate.md"] {
        assert!(!shipped(name).contains(":9100\""), "{name}");
    }
}

#[test]
fn the_manual_says_how_to_sign_with_a_ledger_and_with_a_trezor() {
    let page = shipped("docs/operators/join.md");
    for term in ["Blind signing", "--trezor", "--browser"] {
        assert!(page.contains(term), "{term}");
    }
}
