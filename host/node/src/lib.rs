//! Run EigenShift in a process: one node, many AVSs.
//!
//! For the `eigenshift` binary, and for Rust programs that embed the node.
//!
//! # Example
//! One operator starts a node on an embedded chain, bootstraps a cluster, and certifies the square of 7.
//! [`native::TaskConsensusCallbacks`] describes each callback.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//!
//! use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions};
//! use eigenshift_node::local::{deploy_registry, loopback, register_operators, setup};
//! use eigenshift_node::native::{NativeAvs, OperatorRaftConfig, SignedTaskResponse, TaskConsensusCallbacks, new_avs_consensus_engine};
//! use eigenshift_node::{Curve, NodeOptions, OperatorKeys, Settings};
//! use eigenshift_types::{ResponseKey, Service, keccak256};
//! use futures::{FutureExt, StreamExt};
//!
//! # #[tokio::main(worker_threads = 2)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! fn key() -> ResponseKey {
//!     ResponseKey::new(b"square".to_vec()).expect("the key has 1 to 64 bytes")
//! }
//! let digest = |task: u32, square: u64| keccak256(format!("{task}:{square}"));
//! let callbacks = TaskConsensusCallbacks::<u32, u64> {
//!     version: "squares 1".into(),
//!     max_keys: 1,
//!     on_task_request: Box::new(|task| async move { Ok(vec![u64::from(task.request).pow(2)]) }.boxed()),
//!     on_submit_task_to_leader: Box::new(move |task, squares, signer| {
//!         let signed = SignedTaskResponse { response: squares[0] };
//!         async move { signer.sign(key(), &signed, digest(task.index, signed.response)).await.map(drop) }.boxed()
//!     }),
//!     on_leader_process_task_response: Box::new(move |task, _, signed| Ok((task.index, key(), digest(task.index, signed.response)))),
//!     // A real AVS asks its operator registry.
//!     is_registered_operator: Box::new(|_, _| async { Ok(true) }.boxed()),
//!     fetch_operator_url: Box::new(|_, _| async { Ok(None) }.boxed()),
//!     reports_submissions: false,
//! };
//!
//! // Start a chain, and register the operator on it.
//! let env = eigenshift_env::Env::real();
//! let keys = OperatorKeys::random(&env, Curve::Bn254)?;
//! let operator = keys.wallet.address();
//! let options = EmbeddedOptions { funded: vec![operator], block_interval: Duration::from_millis(50), ..Default::default() };
//! let chain: Arc<dyn Chain> = Arc::new(EmbeddedChain::start(options, &env)?);
//! let owner = setup(chain.as_ref(), &env, &keys.wallet);
//! let registry = deploy_registry(&owner, Curve::Bn254).await?;
//! register_operators(&owner, registry, &[keys.clone()]).await?;
//!
//! // Start the node, and bootstrap its cluster.
//! let directory = tempfile::tempdir()?;
//! let NodeOptions { raft, http, data_dir, timing, timeouts, .. } = loopback(directory.path());
//! let config = OperatorRaftConfig { raft, http, storage: data_dir, timing, timeouts };
//! let service = Service { avs: "squares".parse()?, chain_id: chain.chain_id(), service_manager: registry };
//! // Tasks read the newest block, because the operator has only just registered.
//! let avs = NativeAvs { service, settings: Settings { reference_lag: 0, ..Settings::recommended(registry) } };
//! let manager = new_avs_consensus_engine(env.clone(), callbacks, config, avs, keys.clone(), Arc::clone(&chain));
//! manager.initialize_raft_rpc_server(true, operator).await?;
//!
//! manager.leader_send_task_request_to_followers("first", &7).await?;
//! let mut certificates = manager.certificates().await?.boxed();
//! let certified = tokio::time::timeout(Duration::from_secs(60), certificates.next()).await?;
//! assert_eq!(certified.and_then(|certified| certified.response), Some(49));
//! drop(certificates);
//! manager.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Layout
//! - [`node`]: options and startup: listeners, stores, threads. `setup`: advanced options.
//! - `hosting`: adds, pauses, resumes and removes AVSs. `launch` starts one AVS, and `lifecycle` watches and closes it.
//!   `leave` takes this node out of an
//!   AVS's cluster.
//! - [`membership`]: bootstraps a cluster, or joins one. [`statement`]: the join authorization that an operator signs in a wallet.
//! - [`identity`]: a node's persistent identity and memberships.
//! - [`plugins`] (feature `wasm`): an AVS's plugin versions, stored on disk as bundles (manifest and component). `requests` detects
//!   requests that a plugin cannot decode. `load_failure` decides whether a version that does not load waits or is refused.
//!   `quarantine` stops loading a version that kills the node.
//! - `totals`: what each AVS has cost, across restarts. `rewards`: what it has submitted for this operator.
//! - [`applications`]: the listener through which applications request tasks.
//! - [`native`]: native Rust callbacks instead of a plugin.
//! - [`control`]: the admin listener's operations; [`local`]: a cluster on one machine; [`error`]: the error type.
//!
//! # Features
//! - `wasm` (default): runs plugins. Without it, wasmtime is not built.
//! - `embedded-chain` (default): a chain in this process for tests and demos, `eigenshift_chain::EmbeddedChain`.
//!   Without it, revm is not built.
//!
//! # Guarantees
//! - Only one process uses a data directory at a time. Startup fails, and overwrites nothing, if the directory is in use, is corrupt, or
//!   belongs to a removed member.
//! - A cluster is bootstrapped once. After a crash during bootstrap, the next start continues with the same cluster.
//! - An operation on one AVS does not wait for operations on other AVSs. An operation that fails leaves no file open.
//! - A node that leaves an AVS's cluster keeps its signing guard, the record of what it signed (slashing protection). If the operator
//!   rejoins on this host, the new node never signs a conflicting response.
//! - A joining node trusts a member's node key only if a registered operator signed that key. The node reads the operator registry
//!   through its own chain endpoint.
//!
//! # Not here
//! The configuration file (`eigenshift-service`) and the commands (`eigenshift`).
#![warn(missing_docs)]

pub mod applications;
pub mod control;
pub mod error;
mod hosting;
pub mod identity;
mod key_claim;
mod launch;
mod leave;
mod lifecycle;
#[cfg(feature = "wasm")]
mod load_failure;
pub mod local;
pub mod membership;
pub mod native;
pub mod node;
#[cfg(feature = "wasm")]
pub mod plugins;
#[cfg(feature = "wasm")]
mod quarantine;
mod recovery;
#[cfg(feature = "wasm")]
mod requests;
mod reversion;
mod rewards;
mod setup;
pub mod statement;
mod totals;
mod used_ids;

pub use control::Source;
pub use eigenshift_api::Logs;
pub use eigenshift_api::avss::{AvsEntry, Phase};
pub use eigenshift_api::hosting::{CapturedStart, RecoverRequest, Recovering};
pub use eigenshift_bls::{Curve, Scheme};
pub use eigenshift_engine::{BlsKey, BlsSigner};
pub use eigenshift_ledger::{Publishers, Settings};
pub use error::NodeError;
pub use local::OperatorKeys;
pub use node::{AvsOptions, Entrance, JoinMode, Logic, Node, NodeOptions, Snapshots, TransactionOptions};
#[cfg(feature = "wasm")]
pub use plugins::{Approval, PluginHost, PluginOptions, Provided};
pub use setup::{AvsSetup, Deadline};
