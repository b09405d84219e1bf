//! Plays an operator: runs `avs join`, consents, and does what that command asks of a wallet.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes};
use eigenshift_build::cache_folder;
use eigenshift_chain::Wallet;
use eigenshift_env::Env;
use eigenshift_env::files::file_io_error;
use eigenshift_node::local::setup;
use tokio::task::block_in_place;

use super::process::{POLL_INTERVAL, Process};
use super::{LocalnetError, Network, folder};
use crate::Error;

/// The plugin is compiled by then, so only a node that will never be ready takes this long.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);
/// Below the ports that systems give to outgoing connections, one of which could otherwise take a node's port before it listens.
const PORTS: std::ops::Range<u16> = 18_100..19_100;
/// The registry is on loopback, and so may be the team's stand-ins for web services.
const LOCAL_FLAGS: &str = "--no-doctor --poll 250ms --channel-every 1s --channel-addresses 127.0.0.1=127.0.0.1 \
    --http-addresses 127.0.0.1=127.0.0.1 --http-addresses localhost=127.0.0.1 --http-addresses localhost=::1";

pub(super) struct Operator {
    pub(super) number: u8,
    pub(super) account: Wallet,
    pub(super) sender: Wallet,
}

pub(super) struct Node {
    /// Its id in the cluster, by which diagnostics name it.
    pub(super) id: u64,
    pub(super) process: Process,
    /// Of the public listener.
    pub(super) url: String,
}

/// Returns a free address. It stays reserved while its listener is in `reserved`.
fn reserve(reserved: &mut Vec<TcpListener>) -> Result<String, LocalnetError> {
    let mut ports = PORTS;
    let free = ports.find_map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok());
    let listener = free.ok_or_else(|| io::Error::from(io::ErrorKind::AddrInUse))?;
    let address = listener.local_addr()?.to_string();
    reserved.push(listener);
    Ok(address)
}

/// Reads the arguments of a `cast send` line.
fn transaction(arguments: &str) -> Option<(Address, Bytes)> {
    let mut words = arguments.split_whitespace();
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}

impl Operator {
    pub(super) fn new(number: u8, env: &Env) -> Result<Self, Error> {
        Ok(Self { number, account: Wallet::random(env)?, sender: Wallet::random(env)? })
    }

    /// Writes the keys, and makes the author's cache of compiled plugins the node's. Blocks.
    fn prepare(&self, env: &Env, home: &Path) -> Result<(), Error> {
        let data = home.join("data");
        let failed = |error: io::Error| file_io_error(&data, &error);
        env.disk.create_dir_all(&data).map_err(failed)?;
        if let Some(cache) = cache_folder() {
            std::os::unix::fs::symlink(cache.join("compiled"), data.join("plugins")).map_err(failed)?;
        }
        folder::write_key(home.join("operator.key"), &self.account)?;
        Ok(folder::write_key(home.join("sender.key"), &self.sender)?)
    }

    /// Returns once the node is ready. Without a `member`, it bootstraps the cluster.
    pub(super) async fn join(
        &self,
        network: &mut Network,
        member: Option<&str>,
        flags: &[&str],
    ) -> Result<Node, Error> {
        let env = network.env.clone();
        let home = network.path(&format!("node-{}", self.number));
        block_in_place(|| self.prepare(&env, Path::new(&home)))?;
        let config = format!("{home}/eigenshift.toml");
        let sender_key = format!("{home}/sender.key");
        let account = self.account.address().to_string();
        let descriptor = network.descriptor();
        let mut reserved = Vec::new();
        let http = reserve(&mut reserved)?;
        let raft = reserve(&mut reserved)?;
        let admin = reserve(&mut reserved)?;

        let mut join: Vec<&str> = vec!["avs", "join", &descriptor, "--config", &config, "--rpc", &network.rpc];
        join.extend_from_slice(&["--operator", &account, "--sender-key", &sender_key]);
        join.extend_from_slice(&["--http", &http, "--raft", &raft, "--admin", &admin]);
        join.extend(LOCAL_FLAGS.split_whitespace());
        join.extend_from_slice(flags);
        match member {
            Some(url) => join.extend(["--member", url]),
            None => join.push("--bootstrap"),
        }
        if network.rehearsal.is_some() {
            join.extend(["--allocate", "100"]);
        }
        let mut check = join.clone();
        check.push("--check");
        let digest = network.run(&check).await?.value("digest ")?;
        join.extend(["--accept", digest.as_str()]);
        let mut process = Process::start(&network.folder, &join, &Path::new(&home).join("node.log"))?;

        let deadline = env.clock.monotonic() + JOIN_TIMEOUT;
        let mut sent = 0;
        let hash = loop {
            pause(network, &mut process, deadline).await?;
            for line in process.values("  cast send ").iter().skip(sent) {
                let (to, data) = transaction(line).ok_or_else(|| process.failure())?;
                setup(&network.chain, &env, &self.account).send(to, data).await?;
                sent += 1;
            }
            if let Some(hash) = process.values("signing hash ").pop() {
                break hash.parse::<B256>().map_err(|_| process.failure())?;
            }
        };
        let signature = self.account.sign_hash(hash)?.to_string();
        let authorization = format!("{home}/{}.avs/join.json", network.id);
        // With the signature, `avs join` becomes the node.
        drop(reserved);
        network.run(&["operator", "authorize", &authorization, "--config", &config, "--signature", &signature]).await?;
        while network.run(&["ready", "--config", &config]).await.is_err() {
            pause(network, &mut process, deadline).await?;
        }
        let status = network.run(&["status", "--config", &config, "--json"]).await?;
        // The output includes standard error, which may have warnings.
        let json: String = status.output().lines().filter(|line| line.starts_with(['{', ' ', '}'])).collect();
        let json: serde_json::Value = serde_json::from_str(&json).unwrap_or_default();
        let id = json.pointer("/status/node").and_then(serde_json::Value::as_u64).ok_or_else(|| status.failure())?;
        Ok(Node { id, process, url: format!("http://{http}") })
    }
}

/// Waits between two polls. Fails if the process has ended, or the deadline has passed.
async fn pause(network: &mut Network, process: &mut Process, deadline: Duration) -> Result<(), Error> {
    network.env.clock.sleep(POLL_INTERVAL).await;
    if process.has_ended() || network.env.clock.monotonic() > deadline {
        return Err(process.failure().into());
    }
    network.play_eigenlayer().await
}
