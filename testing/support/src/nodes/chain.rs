//! The process of a development chain, with any execution client.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use super::http;
use crate::process::Running;
use crate::wait::Wait;

/// When a client mines blocks without being asked.
#[derive(Clone, Copy, Debug)]
pub enum Mining {
    PerTransaction,
    EverySecond,
    Never,
}

/// What the standard JSON-RPC methods cannot do. `address` is the `host:port` of the running client.
pub trait Client: Sync {
    /// Returns the command that serves chain 31337 on a loopback port, and writes only into `folder`. Unless the
    /// client documents otherwise, the development accounts have ether, and each transaction gets a block.
    fn command(&self, port: u16, folder: &Path) -> Command;
    fn set_mining(&self, address: &str, mining: Mining) -> Result<()>;
    fn mine(&self, address: &str) -> Result<()>;
    fn fund(&self, address: &str, account: &str, ether: u32) -> Result<()>;

    /// Returns the URL that programs get. It is called once.
    fn serve(&self, address: &str) -> String {
        format!("http://{address}")
    }
}

pub struct ChainNode {
    client: &'static dyn Client,
    address: String,
    url: String,
    _process: Running,
}

impl ChainNode {
    /// Starts a chain, and waits until it replies.
    pub fn start(client: &'static dyn Client, port: u16, folder: &Path) -> Self {
        Self::start_with(client, port, folder, &[])
    }

    /// Like [`Self::start`], with further arguments for this particular client.
    pub fn start_with(client: &'static dyn Client, port: u16, folder: &Path, arguments: &[&str]) -> Self {
        let address = format!("127.0.0.1:{port}");
        let log = folder.join("chain.log");
        let mut process = Running::start(client.command(port, folder).args(arguments), &log);
        process.until(&log, "the chain replies", |_| http::rpc(&address, "eth_chainId", json!([])).ok());
        Self { client, url: client.serve(&address), address, _process: process }
    }

    /// The client's `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn rpc(&self, method: &str, parameters: Value) -> Result<Value> {
        http::rpc(&self.address, method, parameters)
    }

    pub fn set_mining(&self, mining: Mining) {
        self.client.set_mining(&self.address, mining).unwrap();
    }

    /// Mines one block.
    pub fn mine(&self) {
        self.client.mine(&self.address).unwrap();
    }

    pub fn fund(&self, account: &str, ether: u32) {
        self.client.fund(&self.address, account, ether).unwrap();
    }

    /// Mines blocks on a timer, in addition to the client's own, until the result is dropped or the chain exits.
    pub fn mine_every(&self, interval: Duration) -> Miner {
        let miner = Miner { is_paused: Arc::default() };
        let flag = Arc::downgrade(&miner.is_paused);
        let client = self.client;
        let address = self.address.clone();
        thread::spawn(move || {
            while let Some(is_paused) = flag.upgrade().map(|flag| flag.load(Ordering::SeqCst)) {
                if !is_paused && client.mine(&address).is_err() {
                    return;
                }
                thread::sleep(if is_paused { Wait::STEP.interval } else { interval });
            }
        });
        miner
    }
}

pub struct Miner {
    is_paused: Arc<AtomicBool>,
}

impl Miner {
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::SeqCst);
    }
}
