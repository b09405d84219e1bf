//! Run the node of an operator whose AVS has native logic: an answer is the task's request.
//!
//! Tests build these sources twice: with the crates of this checkout, and with those of a release (`xtask/src/releases`). So use
//! only what release 0.1 has.
//!
//! The only argument has the [`Options`]. The node is controlled like any other, through its HTTP listeners. It also proposes each command
//! that it reads from standard input, a line in hexadecimal, and prints the result. So a test can log a command that no operator could sign
//! alone.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::hex;
use async_trait::async_trait;
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, RpcUrl, Wallet};
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::{AvsHandle, Callbacks};
use eigenshift_env::Env;
use eigenshift_ledger::{Command, Settings};
use eigenshift_node::local::loopback;
use eigenshift_node::{AvsOptions, Entrance, Logic, Node, NodeOptions, Snapshots, TransactionOptions};
use eigenshift_types::logic::{AggregateKey, CallError, PeerResponse, ProcessError, Signable, Task};
use eigenshift_types::{Address, B256, Bytes, ResponseKey, Service, frame, keccak256};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::signal::unix::{SignalKind, signal};

/// The options of a node, as JSON.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    data: PathBuf,
    /// The chain's endpoint.
    rpc: String,
    registry: Address,
    /// The operator's account key and BLS key: 32 times this byte.
    operator: u8,
    raft: SocketAddr,
    http: SocketAddr,
    admin: SocketAddr,
    /// Where the others reach this node, if that is not its listener.
    raft_url: Option<String>,
    http_url: Option<String>,
    /// Whether nodes talk without TLS, so that a test can read their messages.
    plain: bool,
    /// Public URLs of members. A node without them bootstraps the cluster.
    join: Vec<String>,
    /// Log entries between two snapshots.
    snapshot_every: u64,
    /// Of the cluster that this node bootstraps. Default: the newest.
    ledger_version: Option<u32>,
}

/// Answers each task with its request.
struct Echo;

fn key() -> Result<ResponseKey, CallError> {
    ResponseKey::new(b"echo".to_vec()).map_err(|error| CallError::Internal(error.to_string()))
}

fn digest(task: &Task, payload: &Bytes) -> B256 {
    keccak256([task.index.to_be_bytes().as_slice(), payload].concat())
}

#[async_trait]
impl Callbacks for Echo {
    fn bundle_digest(&self) -> B256 {
        keccak256("echo")
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        Ok(vec![task.request.clone()])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let sign = |payload: &Bytes| {
            Ok(Signable {
                key: key()?,
                payload: payload.clone(),
                digest: digest(task, payload),
                extension: Bytes::new(),
            })
        };
        responses.iter().map(sign).collect()
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        Ok(AggregateKey { task_index: task.index, key: key()?, digest: digest(task, &response.payload) })
    }
}

async fn propose(avs: &AvsHandle, line: &str) -> Result<String, Box<dyn Error>> {
    let command: Command = frame::from_canonical(&hex::decode(line)?)?;
    Ok(format!("{:?}", avs.propose(&command).await?))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let options: Options =
        serde_json::from_str(&std::env::args().nth(1).ok_or("the argument with the options is missing")?)?;
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).with_env_filter("info,openraft=off").init();
    // All TLS connections of this process use this provider. A second call would have no effect.
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but it is the only provider in this build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let env = Env::real();
    let url: RpcUrl = options.rpc.parse()?;
    let poll = EthereumOptions { poll_interval: Duration::from_millis(100), ..EthereumOptions::default() };
    let chain: Arc<dyn Chain> = Arc::new(EthereumChain::connect(&url, poll, &env).await?);
    let defaults = Settings::new(options.registry);
    let ledger_version = options.ledger_version.unwrap_or(defaults.ledger_version);
    let settings = Settings { ledger_version, confirmations: Some(0), ..defaults };
    let entrance = if options.join.is_empty() {
        Entrance::Found { settings: Box::new(settings), start_block: chain.head().await?.block.number }
    } else {
        Entrance::Join { urls: options.join, registry: options.registry.into() }
    };
    let node = NodeOptions {
        raft: options.raft,
        http: options.http,
        admin: Some(options.admin),
        raft_url: options.raft_url,
        http_url: options.http_url,
        insecure_dev: options.plain,
        snapshots: Snapshots { every: options.snapshot_every, keep_logs: 16 },
        ..loopback(&options.data)
    };
    let node = Node::start(env, node).await?;
    let secret = [options.operator; 32];
    let avs = AvsOptions {
        service: Service { avs: "echo".parse()?, chain_id: chain.chain_id(), service_manager: options.registry },
        entrance,
        bls: Arc::new(SecretKey::from_bytes(Curve::Bn254, &secret)?),
        share_bls_key: false,
        publishers: Vec::new(),
        wallet: Arc::new(Wallet::from_bytes(&secret)?),
        transactions: TransactionOptions::default(),
        chain,
        source: None,
        logic: Logic::Native(Arc::new(Echo)),
        timers: Vec::new(),
    };
    let avs = node.add(avs).await?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut terminated = signal(SignalKind::terminate())?;
    loop {
        tokio::select! {
            line = lines.next_line() => match line? {
                Some(line) => println!("{}", propose(&avs, &line).await.unwrap_or_else(|error| error.to_string())),
                None => break,
            },
            _ = terminated.recv() => break,
        }
    }
    // Like the program on SIGTERM, transfer leadership first.
    node.retire().await;
    drop(avs);
    node.shutdown().await;
    Ok(())
}
