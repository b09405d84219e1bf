//! The configuration file `eigenshift.toml`: one node and its AVSs.
//!
//! The configuration reference is generated from the doc comments of these fields. Unknown keys are rejected.
//!
//! - this module: the keys of the node and of its AVSs.
//! - `applications`: the keys under `[applications]`.
//! - `cluster`: the keys under `[avs.cluster]`, and their conversion to settings.
//! - `connections`: endpoints, their headers, and proxies.
//! - `edit`: changes the file, and keeps its comments.
//! - `file`: locates, reads and validates the file.
//! - `provided`: the values, secrets and permissions that a plugin receives.
//! - `validate`: the rules for valid values.

mod applications;
mod cluster;
mod connections;
mod derived;
pub mod edit;
mod file;
#[cfg(test)]
mod forms_tests;
pub(crate) mod provided;
pub(crate) mod validate;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use eigenshift_bls::Curve;
use eigenshift_chain::RpcUrl;
use eigenshift_config::text;
use eigenshift_node::Approval;
use eigenshift_plugin::Import;
use eigenshift_plugin::egress::Rule;
use eigenshift_plugin::manifest::{ConfigValue, Function, Receiver};
use eigenshift_release::Source;
use eigenshift_types::{Address, Amount, AvsId, B256, ClusterId, RegistryKind};
use serde::{Deserialize, Deserializer, de};

use crate::logs::LogFormat;
pub use applications::{ApplicationsConfig, ClientConfig, client_name};
pub use cluster::{ClusterConfig, ClusterError, contradiction};
pub use connections::{Endpoints, ProxySetting};
pub use derived::RaftUrlError;
use derived::{no_listener, node_section};
#[cfg(test)]
pub(crate) use file::parse;
pub use file::{FILE, has_run, read};
pub(crate) use file::{locate, parse_text, read_unchecked, tolerated_errors};
pub use provided::{AddressException, ExceptionError};

/// A duration in the configuration: `2s`, `500ms`, `1m`, `1h`, `1d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct Span(#[serde(with = "text")] pub Duration);

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    #[serde(deserialize_with = "node_section")]
    pub node: NodeConfig,
    #[serde(default, rename = "avs")]
    pub avss: Vec<AvsConfig>,
    pub applications: Option<ApplicationsConfig>,
}

/// `[node]`: the node's data directory, listen addresses, timing and logging.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct NodeConfig {
    /// Folder for the node's keys, Raft log and state. A relative path is resolved against the folder of this file. Only one process may
    /// use the data directory at a time, and it must never be copied or restored from a backup.
    /// Required.
    /// Example: `data-dir = "data"`
    pub data_dir: PathBuf,
    /// Address and port for the other members' Raft messages, which are protected by mutual TLS. A node with
    /// `outbound-only` does not listen there, and may leave this key out.
    /// Required.
    /// Example: `raft = "0.0.0.0:7100"`
    #[serde(default = "no_listener", with = "text")]
    pub raft: SocketAddr,
    /// Address and port of the public HTTP listener, which serves status and task queries, and receives join requests and the operators'
    /// responses.
    /// Required.
    /// Example: `http = "0.0.0.0:8100"`
    #[serde(with = "text")]
    pub http: SocketAddr,
    /// Address and port of the admin HTTP listener. It must be a loopback address. Commands that change state need it, and
    /// authenticate with the token in `data-dir/admin.token`.
    /// Default: no admin listener.
    /// Example: `admin = "127.0.0.1:7190"`
    #[serde(default, with = "text")]
    pub admin: Option<SocketAddr>,
    /// URL at which the other members reach the Raft listener. Set it when they cannot use the address in `raft`.
    /// Default: `https://` and the address in `raft`.
    /// Example: `raft-url = "https://node.example.org:7100"`
    pub raft_url: Option<String>,
    /// URL at which the other members reach the public listener. Set it when they cannot use the address in `http`.
    /// Default: `http://` and the address in `http`.
    /// Example: `http-url = "http://node.example.org:8100"`
    pub http_url: Option<String>,
    /// Runs the node without an open inbound port; `raft-url` and `http-url` must then be unset. The node signs responses and reports
    /// observations, but never votes, leads or aggregates. No other member connects to `http`, so bind it to loopback.
    /// Default: `false`.
    /// Example: `outbound-only = true`
    #[serde(default)]
    pub outbound_only: bool,
    /// Sends Raft messages without TLS. For development: it works on loopback addresses only.
    /// Default: `false`.
    /// Example: `insecure-dev = true`
    #[serde(default)]
    pub insecure_dev: bool,
    /// How often a leader sends a heartbeat to the other members. Must be the same on all nodes.
    /// Default: `500ms`.
    /// Example: `heartbeat = "100ms"`
    pub heartbeat: Option<Span>,
    /// Election timeout: a member starts an election after 3 to 4 times this value without contact from a leader. Must be the same
    /// on all nodes. Unless it is set, voters on good links replace a silent leader sooner.
    /// Default: `1500ms`, which suits operators on different continents.
    /// Example: `election = "500ms"`
    pub election: Option<Span>,
    /// How long a member may be silent before the leader marks it as down. A member that is down does not become leader
    /// or aggregator. Unless it is set, a leader that was replaced for its silence is marked down at once.
    /// Default: `3s`.
    /// Example: `down-after = "10s"`
    pub down_after: Option<Span>,
    /// How long a voter may be down before a learner is promoted to replace it. Use the same value on all voters.
    /// Default: `10m`.
    /// Example: `replace-after = "1h"`
    pub replace_after: Option<Span>,
    /// Processor time for compiling one plugin, from `1s` to `1h`. On a busy machine, the compiler may take ten times
    /// as long in wall-clock time. A version that needs more waits until you raise this and restart the node.
    /// Default: `2m`.
    /// Example: `compile-cpu-time = "10m"`
    pub compile_cpu_time: Option<Span>,
    /// Memory (address space) for compiling one plugin. The compiler gets less if `max-memory-bytes` or the cgroup has less left. A
    /// version that needs more waits until you raise this and restart the node.
    /// Default: `3221225472`.
    /// Example: `compile-memory-bytes = 6442450944`
    pub compile_memory_bytes: Option<u64>,
    /// Memory for the plugins of all AVSs: calls, HTTP bodies, events, shared maps, kept instances, compiled code and the compiler. At
    /// least 64 MiB.
    /// Default: three quarters of the cgroup's limit, or of the machine's memory.
    /// Example: `max-memory-bytes = 6442450944`
    pub max_memory_bytes: Option<u64>,
    /// Rate of the JSON-RPC requests for all AVSs, which busy AVSs share equally. Submissions and scans for questions may exceed it, so
    /// set it below your RPC provider's limit.
    /// Default: `500`.
    /// Example: `max-chain-reads-per-second = 20`
    pub max_chain_reads_per_second: Option<NonZeroU64>,
    /// Rate at which all plugins may log, which busy AVSs share equally. Further lines are dropped.
    /// Default: `131072`.
    /// Example: `max-log-bytes-per-second = 16384`
    pub max_log_bytes_per_second: Option<NonZeroU64>,
    /// Log level: `error`, `warn`, `info`, `debug`, or a filter of the Rust library `tracing`. The Raft library `openraft` is
    /// silent unless the filter names it. The environment variable `RUST_LOG` overrides this key.
    /// Default: `info`.
    /// Example: `log = "info,eigenshift_engine=debug"`
    pub log: Option<String>,
    /// Format of log lines: `text` or `json`.
    /// Default: `text`.
    /// Example: `log-format = "json"`
    #[serde(default)]
    pub log_format: LogFormat,
}

/// `[[avs]]`: one AVS with its chain, plugin and keys. A node may have several.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct AvsConfig {
    /// Name of the AVS: 1 to 64 of a-z, 0-9 and `-`, a letter first. All operators of the AVS must use the same name.
    /// Required.
    /// Example: `id = "price-oracle"`
    pub id: AvsId,
    /// JSON-RPC endpoint of the chain, `http://` or `https://`, or a list of endpoints: the node fails over to the next one when an
    /// endpoint is unhealthy. An endpoint that needs headers is a table:
    /// `{ url = "...", header-files = { Authorization = "rpc.token" } }`.
    /// Required.
    /// Example: `rpc = ["https://rpc.example.org", "http://10.0.0.9:8545"]`
    pub rpc: Endpoints,
    /// EIP-155 id of the chain. The node refuses an endpoint that serves another chain.
    /// Required.
    /// Example: `chain-id = 1`
    pub chain_id: u64,
    /// How often the node polls the endpoint, and that of each `[[avs.chain]]`, for a new block. If blocks come at a steady,
    /// longer interval, the node waits until the next one is due, and then briefly polls five times as often.
    /// Default: `1s`.
    /// Example: `poll = "200ms"`
    pub poll: Option<Span>,
    /// HTTP proxy for `rpc`, `source-rpc`, `[[avs.chain]]`, `sender-signer`, `signing-signer` and `channel`: its URL, or `environment` to
    /// follow `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`.
    /// Default: none, even if these variables are set.
    /// Example: `proxy = "http://proxy.example.org:3128"`
    pub proxy: Option<ProxySetting>,
    /// Domains, addresses and address ranges that bypass `proxy` and `http-proxy`. Loopback always bypasses them.
    /// Default: empty.
    /// Example: `no-proxy = ["internal.example.org", "10.0.0.0/8"]`
    #[serde(default)]
    no_proxy: Vec<String>,
    /// Address of the contract that the plugin works with: usually the AVS's service manager, or its task manager.
    /// Required.
    /// Example: `service-manager = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512"`
    #[serde(with = "text")]
    pub service_manager: Address,
    /// Address of the contract that holds the operators' keys and stakes: this project's `StakeRegistry` or operator registry, the
    /// `SlashingRegistryCoordinator` or `ECDSAStakeRegistry` of EigenLayer's middleware, or EigenLayer's `CrossChainRegistry`.
    /// Required.
    /// Example: `registry = "0x5FbDB2315678afecb367f032d93F642f64180aa3"`
    #[serde(with = "text")]
    pub registry: Address,
    /// The kind of contract at `registry`: `stake-registry` or `operator-registry` (this project's), `middleware` (EigenLayer's), `operator-set` or
    /// `ecdsa-operator-set` (an operator set of EigenLayer, with BLS or ECDSA keys), or `ecdsa-stake-registry` (as in Hello World).
    /// Default: `operator-registry`
    /// Example: `registry-kind = "middleware"`
    #[serde(default)]
    pub registry_kind: RegistryKind,
    /// The block in which the registry was deployed. Nodes search its events back to this block. Required with
    /// `registry-kind = "ecdsa-stake-registry"`, and not allowed otherwise.
    /// Default: none.
    /// Example: `registry-block = 21000000`
    pub registry_block: Option<u64>,
    /// Address of EigenLayer's `BN254CertificateVerifier` or `ECDSACertificateVerifier` on the AVS's chain, which the kinds with
    /// operator tables require. For a `stake-registry` on another chain than the AVS's, the address of its `FollowerRegistry`.
    /// Default: none.
    /// Example: `verifier = "0x3F55654b2b2b86bB11bE2f72657f9C33bf88120A"`
    #[serde(default, with = "text")]
    pub verifier: Option<Address>,
    /// Number of the operator set within the AVS.
    /// Default: `0`.
    /// Example: `operator-set = 1`
    #[serde(default)]
    pub operator_set: u32,
    /// Address that EigenLayer knows as the AVS of the operator set or stake registry.
    /// Default: the value of `service-manager`.
    /// Example: `eigenlayer-avs = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512"`
    #[serde(default, with = "text")]
    pub eigenlayer_avs: Option<Address>,
    /// EigenLayer's `RewardsCoordinator`, on the chain where operators register. The node reads from it the rewards that were submitted
    /// for its operator. Only for operator sets.
    /// Default: EigenLayer's own on Ethereum and Sepolia; otherwise none.
    /// Example: `rewards-coordinator = "0x7750d328b314EfFa365A0402CcfD489B80B0adda"`
    #[serde(default, with = "text")]
    pub rewards_coordinator: Option<Address>,
    /// JSON-RPC endpoint, or list of endpoints, of the chain where operators register with EigenLayer, if that is not the AVS's chain. For
    /// BLS keys, a node stores each operator table when it appears, and may need an archive node for one that it has missed.
    /// Default: the value of `rpc`.
    /// Example: `source-rpc = "https://rpc.example.org"`
    pub source_rpc: Option<Endpoints>,
    /// Share of the operator's stake that the AVS may slash, in percent. Registration allocates this share to the operator set.
    /// Default: none; registering does not change allocations.
    /// Example: `allocate = 10`
    pub allocate: Option<u8>,
    /// Registers the operator for these quorums, as `eigenshift operator register` does, before the AVS runs in this
    /// data directory for the first time.
    /// Default: empty; the node registers nothing.
    /// Example: `register = [0, 1]`
    #[serde(default)]
    pub register: Vec<u8>,
    /// Path of the plugin: a WebAssembly component, or a release file from `eigenshift plugin release`. A relative path is resolved
    /// against the folder of this file. Once the AVS has run on this node, it runs the cluster's active version whatever this file holds.
    /// Required.
    /// Example: `component = "price-oracle.wasm"`
    pub component: PathBuf,
    /// Path of the plugin's manifest, `avs.toml`. A relative path is resolved against the folder of this file.
    /// Default: none; `component` must then be a release file, which contains the manifest.
    /// Example: `manifest = "price-oracle.avs.toml"`
    pub manifest: Option<PathBuf>,
    /// Digest of the bundle with which the cluster was bootstrapped. No publisher's signature covers that bundle, so a node whose
    /// `component` is a later version needs this key to run it, for example after a rollback. `bundle-approval` still applies.
    /// Default: none; the node trusts the first bundle only if `component` holds it, or once held it.
    /// Example: `first-bundle = "0x3b1f6c0d8e2a4957b6c1d0e9f8a7b6c5d4e3f2a1908f7e6d5c4b3a2918070605"`
    #[serde(default, with = "text")]
    pub first_bundle: Option<B256>,
    /// Where the AVS's team publishes releases: a tag in an OCI registry, or an `https://` URL. The node proposes each new release that
    /// `publisher-threshold` of its `publishers` have signed. A proposal affects the whole cluster, so all members must follow the same
    /// channel, or none. If the channel fails, the AVS keeps running.
    /// Default: none; an operator hands in releases with `eigenshift plugin deploy`.
    /// Example: `channel = "oci://registry.example.org/team/oracle:mainnet"`
    #[serde(default, with = "text")]
    pub channel: Option<Source>,
    /// How often the node polls `channel`, `1s` to `1d`. It adds a random delay of up to a quarter, and backs off after failures.
    /// Default: `5m`.
    /// Example: `channel-every = "1m"`
    pub channel_every: Option<Span>,
    /// File with the credentials for `channel`, in the format of Docker's `config.json`. The node runs no credential helpers. A relative
    /// path is resolved against the folder of this file.
    /// Default: none; the node pulls anonymously.
    /// Example: `channel-credentials = "registry.json"`
    pub channel_credentials: Option<PathBuf>,
    /// Private address ranges that the hosts of `channel`, of its redirects and of its token server may resolve to. All other private
    /// addresses are refused. Only a loopback address that is listed here may use plain HTTP.
    /// Default: none.
    /// Example: `channel-addresses = ["registry.internal=10.1.0.0/16"]`
    #[serde(default, with = "text")]
    pub channel_addresses: Vec<AddressException>,
    /// Host interfaces that the plugin may use: `chain`, `chains`, `log`, `config`, `keyvalue`, `http`, `secrets`, `state`. The node
    /// refuses a plugin whose manifest requests any other interface.
    /// Required.
    /// Example: `grants = ["chain", "log"]`
    pub grants: Vec<Import>,
    /// Which new plugin versions need your approval (`eigenshift plugin approve`) before this node runs them. If set to `automatic`, a
    /// version needs approval only if it requests more than the last approved version, such as another server, another secret or more
    /// memory. If set to `manual`, every version needs approval.
    /// Default: `automatic`.
    /// Example: `bundle-approval = "manual"`
    #[serde(default)]
    pub bundle_approval: Approval,
    /// If `true`, the node signs only tasks triggered by contract events. As leader it refuses manual triggers (`eigenshift task send`),
    /// and a timer may only send a transaction that creates a task on chain. All operators of the AVS should use the same value.
    /// Default: `false`.
    /// Example: `events-only = true`
    #[serde(default)]
    pub events_only: bool,
    /// Values for the configuration keys that the plugin's manifest declares: text, a whole number, true or false. A version of the
    /// plugin receives only the keys that it declares, so you can set a key before the version that needs it arrives.
    /// Default: empty.
    /// Example: `config = { feed = "EUR/USD", depth = 3 }`
    #[serde(default)]
    pub config: BTreeMap<String, ConfigValue>,
    /// A file for each secret that the plugin's manifest lists. A relative path is resolved against the folder of this file.
    /// Default: empty.
    /// Example: `secrets = { api-key = "api.key" }`
    #[serde(default)]
    pub secrets: BTreeMap<String, PathBuf>,
    /// The URLs that the plugin's HTTP requests may reach: scheme, host and port. The plugin's manifest must list them
    /// too.
    /// Default: all URLs that the manifest lists.
    /// Example: `http-allow = ["https://api.example.org"]`
    #[serde(default, with = "text")]
    pub http_allow: Option<Vec<Rule>>,
    /// Private address ranges that a host name may resolve to. The plugin's requests to all other private addresses are
    /// refused.
    /// Default: none.
    /// Example: `http-addresses = ["api.internal=10.1.0.0/16"]`
    #[serde(default, with = "text")]
    pub http_addresses: Vec<AddressException>,
    /// HTTP proxy for the plugin's requests, in the same format as `proxy`. The node still resolves each host name itself, and checks
    /// the resulting addresses.
    /// Default: none.
    /// Example: `http-proxy = "environment"`
    pub http_proxy: Option<ProxySetting>,
    /// Maximum number of concurrent HTTP requests by the plugin, 1 to 16. A lower value in the manifest takes precedence.
    /// Without this key, a plugin whose `[limits] time` exceeds 10 s may have 64.
    /// Default: `16`.
    /// Example: `http-concurrency = 4`
    pub http_concurrency: Option<u32>,
    /// Timeout for one HTTP request by the plugin, `100ms` to `15m`. A lower value in the manifest takes precedence.
    /// Default: `15m`.
    /// Example: `http-timeout = "5s"`
    pub http_timeout: Option<Span>,
    /// Largest request body that the plugin may send, in bytes, at most 16777216. A lower value in the manifest takes precedence.
    /// Default: `16777216`.
    /// Example: `http-request-bytes = 65536`
    pub http_request_bytes: Option<u64>,
    /// Largest response body that the plugin may receive, in bytes, 1 to 16777216. A lower value in the manifest takes precedence.
    /// Default: `16777216`.
    /// Example: `http-response-bytes = 1048576`
    pub http_response_bytes: Option<u64>,
    /// Highest `[limits] time` that a version of the plugin may have, `10s` to `15m`. A version that asks for more
    /// waits until you raise this key and approve it.
    /// Default: `15m`.
    /// Example: `max-time = "3m"`
    pub max_time: Option<Span>,
    /// Maximum number of concurrent calls of `on-task-request` and `observe`, at least 1. Further tasks wait.
    /// Default: none; the AVS gets its share of the node.
    /// Example: `max-concurrent-calls = 8`
    pub max_concurrent_calls: Option<u32>,
    /// Maximum number of HTTP requests by the plugin per UTC day, at least 1. At the limit, the node answers no task
    /// that needs a request. The count survives restarts.
    /// Default: none.
    /// Example: `max-http-requests-per-day = 10000`
    pub max_http_requests_per_day: Option<u64>,
    /// Memory for this AVS's plugin, within the node's `max-memory-bytes`. At least 64 MiB. Further calls wait, but one call of any size
    /// always runs.
    /// Default: half of the node's; all of it if the node has no other AVS.
    /// Example: `max-memory-bytes = 536870912`
    pub max_memory_bytes: Option<u64>,
    /// Rate of the JSON-RPC requests for this AVS, instead of a share of the node's. Beyond it, responses, observations and steps wait.
    /// Default: none; the AVS gets its share of the node.
    /// Example: `max-chain-reads-per-second = 10`
    pub max_chain_reads_per_second: Option<NonZeroU64>,
    /// Rate at which the plugin may log, instead of a share of the node's.
    /// Default: none; the AVS gets its share of the node.
    /// Example: `max-log-bytes-per-second = 4096`
    pub max_log_bytes_per_second: Option<NonZeroU64>,
    /// Address of the operator's account, whose secret key stays in your wallet. Requires `sender-key` or `sender-signer`. Set either
    /// `operator` or `operator-key`, not both.
    /// Default: none.
    /// Example: `operator = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"`
    #[serde(default, with = "text")]
    pub operator: Option<Address>,
    /// File with the signed join authorization from `eigenshift operator authorize`. The node needs it to join the cluster, and to change
    /// its URLs.
    /// Default: none.
    /// Example: `operator-join = "join.json"`
    pub operator_join: Option<PathBuf>,
    /// File with the secret key of the operator's account: a key file (web3 secret storage, which EigenLayer's command line,
    /// geth and Foundry write) when `operator-password` is set, otherwise 64 hexadecimal digits.
    /// Default: none; set `operator` instead, which is safer.
    /// Example: `operator-key = "operator.json"`
    pub operator_key: Option<PathBuf>,
    /// File with the password of the account's key file, on one line.
    /// Default: none; `operator-key` is not encrypted.
    /// Example: `operator-password = "operator.password"`
    pub operator_password: Option<PathBuf>,
    /// File with the secret key of a separate account, which sends and pays for the AVS's transactions. The operator's account then
    /// signs only join authorizations and registrations. Give this sender account a little ether, and no permissions. If a contract accepts
    /// transactions from operators only, authorize the sender with `eigenshift operator name-sender`.
    /// Give each AVS its own sender, and let no other program use it.
    /// Default: the operator's account sends them.
    /// Example: `sender-key = "sender.key"`
    pub sender_key: Option<PathBuf>,
    /// File with the secret key of the account with which the node keeps a `stake-registry` fresh. It needs a little ether, because
    /// refunds come after the gas. Use it for nothing else.
    /// Default: none; the node only watches the registry.
    /// Example: `upkeep-key = "upkeep.key"`
    pub upkeep_key: Option<PathBuf>,
    /// File with the password of the key file in `upkeep-key`, on one line.
    /// Default: none; `upkeep-key` is not encrypted.
    /// Example: `upkeep-password = "upkeep.password"`
    pub upkeep_password: Option<PathBuf>,
    /// Daily (UTC) limit on what `upkeep-key` pays without a refund. It does so only in the last two days before the registry expires,
    /// for a transaction that reverts, and to repeat a deposit that has failed.
    /// Default: `0.02 ether`.
    /// Example: `max-upkeep-per-day = "0.05 ether"`
    #[serde(default, with = "text")]
    pub max_upkeep_per_day: Option<Amount>,
    /// File with the password of the key file in `sender-key`, on one line.
    /// Default: none; `sender-key` is not encrypted.
    /// Example: `sender-password = "sender.password"`
    pub sender_password: Option<PathBuf>,
    /// URL of a web3signer that signs the AVS's transactions, instead of `sender-key`.
    /// Default: none.
    /// Example: `sender-signer = "http://127.0.0.1:9000"`
    #[serde(default, deserialize_with = "signer_url")]
    pub sender_signer: Option<RpcUrl>,
    /// Address of the web3signer account that sends the transactions. Required with `sender-signer`, and not allowed otherwise.
    /// Default: none.
    /// Example: `sender = "0x90F79bf6EB2c4f870365E785982E1f101E93b906"`
    #[serde(default, with = "text")]
    pub sender: Option<Address>,
    /// The highest fee per gas that this node offers, including the tip. As fees rise, it reprices its transactions up
    /// to this limit. While the base fee is at or above it, other members send the transactions.
    /// Default: `1000 gwei` on most chains.
    /// Example: `max-fee-per-gas = "100 gwei"`
    #[serde(default, with = "text")]
    max_fee_per_gas: Option<Amount>,
    /// Daily (UTC) limit on the cost of the AVS's transactions, including their value. Once the limit is reached, other members send
    /// the transactions. A pending transaction counts at the most that it can cost. Its receipt replaces that with the
    /// actual cost, including a rollup's L1 data fee, less the refund.
    /// Default: `1 ether` on most chains.
    /// Example: `max-spending-per-day = "0.2 ether"`
    #[serde(default, with = "text")]
    pub max_spending_per_day: Option<Amount>,
    /// File with the key that signs the operator's responses. For BLS: a key file (EIP-2335, or EigenLayer's format) when `bls-password` is
    /// set, otherwise 64 hexadecimal digits. `signing-key` is another name for this key.
    /// Default: none; set this, `signing-key` or `signing-signer`.
    /// Example: `bls-key = "operator.bls.json"`
    pub bls_key: Option<PathBuf>,
    /// File with the password of the BLS key file, on one line.
    /// Default: none; `bls-key` is not encrypted.
    /// Example: `bls-password = "bls.password"`
    pub bls_password: Option<PathBuf>,
    /// File with the key that signs the operator's responses, of the registry's scheme. An ECDSA key has the format of an account's key. It
    /// must serve this AVS only, and must not be an operator's or a sender's account.
    /// Default: the value of `bls-key`.
    /// Example: `signing-key = "signing.json"`
    pub signing_key: Option<PathBuf>,
    /// File with the password of the key file in `signing-key`, on one line.
    /// Default: the value of `bls-password`.
    /// Example: `signing-password = "signing.password"`
    pub signing_password: Option<PathBuf>,
    /// URL of a web3signer that holds the ECDSA signing key, instead of `signing-key`.
    /// Default: none.
    /// Example: `signing-signer = "http://127.0.0.1:9000"`
    #[serde(default, deserialize_with = "signer_url")]
    pub signing_signer: Option<RpcUrl>,
    /// Address of the signing key in the web3signer. Required with `signing-signer`, and not allowed otherwise.
    /// Default: none.
    /// Example: `signing-address = "0x15d34AAf54267DB7D7c367839AAf71A00a2C6A65"`
    #[serde(default, with = "text")]
    pub signing_address: Option<Address>,
    /// Files with the operator's former signing keys, which open with the signing key's password. Each signs the tasks
    /// whose operator set still lists it. Keep a replaced key here until the questions from its time have ended.
    /// Default: none.
    /// Example: `retired-signing-keys = ["signing-old.json"]`
    #[serde(default)]
    pub retired_signing_keys: Vec<PathBuf>,
    /// Allows several AVSs of this node to use the same BLS key; each of them must set it. Dangerous: a signature made for one AVS
    /// could be accepted by another. ECDSA keys are never shared.
    /// Default: `false`.
    /// Example: `share-bls-key = true`
    #[serde(default)]
    pub share_bls_key: bool,
    /// Curve of the operators' BLS keys: `bn254`, which EigenLayer's contracts check, or `bls12-381`. It cannot change
    /// after the cluster is bootstrapped.
    /// Default: `bn254`.
    /// Example: `curve = "bls12-381"`
    #[serde(default)]
    pub curve: Curve,
    /// Accounts whose plugin versions this node runs, at most 64. The node never runs a version signed by another account, even if the
    /// cluster's settings allow it.
    /// Default: `publishers` in `[avs.cluster]`; if that is not set either, the node runs only the plugin in `component`.
    /// Example: `publishers = ["0x1111111111111111111111111111111111111111"]`
    #[serde(default, with = "text")]
    publishers: Option<Vec<Address>>,
    /// How many of `publishers` must have signed a plugin version before this node runs it, even if the cluster's settings demand fewer.
    /// Default: `publisher-threshold` in `[avs.cluster]`, or else `1`.
    /// Example: `publisher-threshold = 1`
    publisher_threshold: Option<u32>,
    /// Public URLs of members. A node with an empty data directory joins the cluster through one of them. The bootstrap node needs
    /// these URLs too, to rejoin after losing its disk.
    /// Default: empty.
    /// Example: `join = ["http://10.0.0.1:8100", "http://10.0.0.2:8100"]`
    #[serde(default)]
    pub join: Vec<String>,
    /// Id of the cluster, as `eigenshift status` shows it on its members. The node never joins a cluster with another id, even
    /// after losing its disk.
    /// Default: none; the node joins the cluster of the first member in `join` that admits it.
    /// Example: `cluster-id = "0x7c5e3f0b9a1d4c6e8f2a0b3d5c7e9f1a2b4c6d8e0f1a3b5c7d9e1f2a4b6c8d0e"`
    #[serde(default, with = "text")]
    pub cluster_id: Option<ClusterId>,
    /// Overrides the URLs of members' Raft listeners, by node id. Use it after a majority of members changed their addresses at
    /// once.
    /// Default: the URLs that the members have advertised to the cluster.
    /// Example: `raft-urls = { 1 = "https://a.example.org:7100", 5 = "https://b.example.org:7100" }`
    #[serde(default)]
    raft_urls: BTreeMap<String, String>,
    /// Cooldown after a change of the cluster's settings, during which this node signs no further change.
    /// Default: `10m`.
    /// Example: `settings-pause = "1d"`
    pub settings_pause: Option<Span>,
    #[serde(default, rename = "chain")]
    pub chains: Vec<ChainConfig>,
    #[serde(default)]
    pub transactions: Vec<TransactionConfig>,
    pub cluster: Option<ClusterConfig>,
}

/// `[[avs.chain]]`: the endpoints of a source chain, which the plugin's `avs.toml` declares in a `[[chain]]`. An AVS may have 8. A version
/// of the plugin waits until each of its source chains has a section.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ChainConfig {
    /// EIP-155 id of the chain. The node refuses an endpoint that serves another chain.
    /// Required.
    /// Example: `id = 8453`
    pub id: u64,
    /// JSON-RPC endpoint of the chain, or a list of endpoints, written like the AVS's own `rpc`. It must have the state of blocks that are
    /// older than the plugin's `lag`, which usually takes an archive node.
    /// Required.
    /// Example: `rpc = "https://base.example.org"`
    pub rpc: Endpoints,
}

/// `[[avs.transactions]]`: transactions that the plugin may send from the operator's account. Without this section, the plugin may call the
/// functions of the service manager that its `avs.toml` lists, but cannot send ether. The plugin's `avs.toml` must list everything that is
/// allowed here, too.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TransactionConfig {
    /// The contract to call: an address, or `service-manager`.
    /// Required.
    /// Example: `contract = "0x5FbDB2315678afecb367f032d93F642f64180aa3"`
    #[serde(with = "text")]
    pub contract: Receiver,
    /// The functions to call, with the types of their arguments.
    /// Default: all functions that `avs.toml` lists, except those that delegate the account's permissions to another account.
    /// Example: `functions = ["respond(uint32,bytes)"]`
    #[serde(default, with = "text")]
    pub functions: Option<Vec<Function>>,
    /// Maximum amount of ether that one transaction may send.
    /// Default: `0 ether`.
    /// Example: `max-value = "0.1 ether"`
    #[serde(default, with = "text")]
    pub max_value: Amount,
}

fn signer_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<RpcUrl>, D::Error> {
    let to_error = |_| de::Error::custom("write the URL of a web3signer, like http://127.0.0.1:9000");
    String::deserialize(deserializer)?.parse().map(Some).map_err(to_error)
}

#[cfg(test)]
mod tests {
    use eigenshift_types::join::{OUTBOUND_HTTP_URL, OUTBOUND_RAFT_URL};

    use super::*;

    const EXAMPLE: &str = include_str!("../../../examples/price-oracle/operator-2.toml");

    fn in_place_of_raft(lines: &str) -> Result<Config, String> {
        let raft = EXAMPLE.lines().find(|line| line.starts_with("raft =")).unwrap();
        parse(&EXAMPLE.replacen(raft, lines, 1))
    }

    fn with_avs_keys(lines: &str) -> Result<Config, String> {
        parse(&EXAMPLE.replacen("[[avs]]\n", &format!("[[avs]]\n{lines}\n"), 1))
    }

    #[test]
    fn a_channel_is_a_tag_or_url_that_can_change_and_has_publishers() {
        const PUBLISHERS: &str = "publishers = [\"0x1111111111111111111111111111111111111111\"]";
        let with_channel = |source: &str, more: &str| with_avs_keys(&format!("channel = \"{source}\"\n{more}"));
        let tag = "oci://registry.example.org/team/oracle:main";
        for source in [tag, "https://example.org/release.wasm"] {
            assert_eq!(with_channel(source, PUBLISHERS).unwrap().avss[0].channel_interval(), Duration::from_secs(300));
        }
        let pinned = format!("oci://registry.example.org/team/oracle@sha256:{}", "ab".repeat(32));
        for (config, expected) in [
            (with_channel("release.wasm", PUBLISHERS), "(channel): a file is no channel"),
            (with_channel(&pinned, PUBLISHERS), "(channel): a pinned release never changes"),
            (with_channel("oci://127.0.0.1:5000/oracle:main", PUBLISHERS), "(channel): this machine is blocked"),
            (with_channel(tag, ""), "(channel): the node would trust no release"),
            (with_channel(tag, &format!("{PUBLISHERS}\nchannel-every = \"999ms\"")), "(channel-every): give 1s to 1d"),
            (with_channel(tag, &format!("{PUBLISHERS}\nchannel-every = \"2d\"")), "(channel-every): give 1s to 1d"),
            (with_avs_keys("channel-credentials = \"docker.json\""), "(channel-credentials): it needs channel"),
        ] {
            let error = config.unwrap_err();
            assert!(error.starts_with("line ") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn each_source_chain_is_another_chain_and_its_access_key_is_never_shown() {
        let with_chains = |ids: &[u64]| {
            let section = |id: &u64| format!("\n[[avs.chain]]\nid = {id}\nrpc = \"https://a.example/s3cr3t\"\n");
            parse(&format!("{EXAMPLE}{}", ids.iter().map(section).collect::<Vec<_>>().concat()))
        };
        let config = with_chains(&[1, 2, 3, 4, 5, 6, 7, 8]).unwrap();
        assert_eq!(config.avss[0].endpoints().count(), 9);
        assert!(!format!("{config:?}").contains("s3cr3t"));
        for (config, expected) in [
            (with_chains(&[1, 1]), "(id): another [[avs.chain]] has the id 1"),
            (with_chains(&[31_337]), "(id): this is the AVS's own chain"),
            (with_chains(&[0]), "(id): give the chain's number"),
            (with_chains(&[1, 2, 3, 4, 5, 6, 7, 8, 9]), "(id): an AVS has at most 8 source chains"),
        ] {
            let error = config.unwrap_err();
            assert!(error.starts_with("line ") && error.contains(expected) && error.lines().count() == 1, "{error}");
        }
    }

    #[test]
    fn a_plain_component_needs_a_manifest() {
        let folder = tempfile::tempdir().unwrap();
        let component = folder.path().join("plugin.wasm");
        std::fs::write(&component, b"\0asm\x0d\0\x01\0").unwrap();
        let avs = AvsConfig { component, manifest: None, ..parse(EXAMPLE).unwrap().avss.remove(0) };
        assert!(avs.bundle().err().unwrap().to_string().contains("not a release"));
    }

    #[test]
    fn outbound_only_replaces_the_raft_listener_and_both_urls() {
        let node = in_place_of_raft("outbound-only = true").unwrap().node;
        assert_eq!(node.raft_url.as_deref(), Some(OUTBOUND_RAFT_URL));
        assert_eq!(node.http_url.as_deref(), Some(OUTBOUND_HTTP_URL));
        for (lines, fix) in [
            ("outbound-only = false", "`node.raft` is missing: add it"),
            ("outbound-only = true\nraft-url = \"https://node:1\"", "delete raft-url and http-url, or outbound-only"),
            ("outbound-only = true\nhttp-url = \"http://node:1\"", "delete raft-url and http-url, or outbound-only"),
            ("outbound-only = true\ninsecure-dev = true", "delete insecure-dev, or outbound-only"),
        ] {
            let error = in_place_of_raft(lines).unwrap_err();
            assert!(error.starts_with("line ") && error.ends_with(fix), "{lines}: {error}");
        }
    }
}
