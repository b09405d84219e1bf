//! Read `avs.toml`, the manifest of a bundle: its name, the imports it needs, and how much it may use.
//!
//! ```toml
//! name = "price-oracle"
//! version = "1.2.0"
//! world = "0.1"
//! imports = ["chain", "log"]
//!
//! [limits]
//! fuel = 1_000_000_000
//! ```
//!
//! - this module: the keys with their limits and descriptions.
//! - `triggers`: the timers, schedules and events that create tasks.
//! - `batch`: answers that share a transaction.
//! - `chains`: the source chains.
//! - `shared_state`: the map that operators share.
//! - `subscriptions`: the blocks in which a contract's events count.
//! - `time`: the time limit, and the defaults and ranges that follow it.
//! - `values`: the kinds of values.
//! - `read`: reads the file, checks the rules that concern more than one key, and generates the JSON schema for editors.
//! - `transactions`: the rules for a plugin's transactions.
//! - `asks`: the permissions and limits that a bundle requests from an operator, and which of them are new.

mod asks;
mod batch;
mod chains;
mod event;
mod read;
#[cfg(feature = "schema")]
mod schema;
mod shared_state;
mod subscriptions;
mod time;
mod transactions;
mod triggers;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use eigenshift_types::logic::{
    ApplicationSettings, DEFAULT_CALL_TIME, MAX_CALL_TIME, Numbering, ObserveSettings, Subscription,
};
use eigenshift_types::{B256, Bytes, CollectTree, TaskIndex};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::egress::Rule;
pub use asks::Ask;
pub use batch::BatchTable;
pub use chains::SourceChain;
pub use event::EventSignature;
#[cfg(feature = "schema")]
pub use schema::schema;
pub use shared_state::{StateEvents, StateTable};
use transactions::GasFloor;
pub use transactions::{Function, Receiver, TransactionRule};
pub(crate) use transactions::{delegates_privileges, signature};
pub use triggers::Trigger;
pub use values::{ConfigValue, InvalidValue, parse_duration};
use values::{Fixed, Hex, Line, List, Name, Number, One, Period, entries};

pub const MAX_MANIFEST_BYTES: usize = 64 * 1024;
/// Highest value of `[limits] fuel`. A node accepts less, depending on `time`.
pub const MAX_FUEL: u64 = 10_000_000_000_000;
/// Highest value of `call-gas`, and geth's default cap. It also applies to a bundle without the key, whose answers another limit could
/// change.
const MAX_CALL_GAS: u64 = 50_000_000;
/// The `call-gas` of a newly built plugin. Under Amsterdam, some clients give a call at most 2^24 gas.
pub const PORTABLE_CALL_GAS: u64 = 16_000_000;

const DEFAULT_CALL_MS: u64 = DEFAULT_CALL_TIME.as_secs() * 1000;
const MAX_CALL_MS: u64 = MAX_CALL_TIME.as_secs() * 1000;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * 1024;

/// An interface that a plugin may import when the operator grants it. `Chain` reads the AVS's chain, and `Chains` its source chains.
/// `Keyvalue` is each operator's own store, and `State` the map that they share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Import {
    Chain,
    Log,
    Config,
    Keyvalue,
    Http,
    Secrets,
    Chains,
    State,
}

impl Import {
    pub const ALL: [Self; 8] =
        [Self::Chain, Self::Log, Self::Config, Self::Keyvalue, Self::Http, Self::Secrets, Self::Chains, Self::State];

    /// Returns the name in `avs.toml` and in the operator's grants.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl fmt::Display for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Resource limits of one plugin call. They are the same on every operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Limits {
    /// How much one call may compute. A WebAssembly instruction costs about 1 unit of fuel. For every 10 s of `time`,
    /// the default is 1,000,000,000, and nodes accept up to 100,000,000,000.
    #[serde(with = "Number::<1_000, MAX_FUEL>")]
    pub fuel: u64,
    /// Maximum memory of one call, in bytes: all WebAssembly memories and tables together. Nodes accept up to 268,435,456.
    #[serde(with = "Number::<{ 64 * KIB }, { 1024 * MIB }>")]
    pub memory_bytes: u64,
    /// Maximum number of responses that an operator may sign for one task. Each has its own response key.
    #[serde(with = "Number::<1, 64>")]
    pub keys_per_task: u32,
    /// How long `on-task-request` and `observe` may take, including their requests: 10 s to 15 minutes. All other
    /// functions have 10 s.
    #[serde(with = "Period::<DEFAULT_CALL_MS, MAX_CALL_MS>")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = "10s")))]
    pub time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { fuel: 1_000_000_000, memory_bytes: 64 * MIB, keys_per_task: 1, time: DEFAULT_CALL_TIME }
    }
}

/// Limits on HTTP requests to other hosts. Needs `http` in `imports`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Http {
    /// Where requests may go: scheme, host and, if it is not the default, port. `https://*.example.org` allows every name below
    /// example.org.
    #[serde(with = "List::<Rule, 64>")]
    pub allow: Vec<Rule>,
    /// Maximum size of a request body, in bytes.
    #[serde(with = "Number::<0, { 16 * MIB }>")]
    pub request_bytes: u64,
    /// Maximum size of a response body, in bytes.
    #[serde(with = "Number::<1, { 16 * MIB }>")]
    pub response_bytes: u64,
    /// Timeout of a request, from the DNS lookup to the last byte of the response. A request also ends with its call.
    /// If `limits.time` exceeds 10 s, that is the default.
    #[serde(with = "Period::<100, MAX_CALL_MS>")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = "5s")))]
    pub timeout: Duration,
    /// Maximum number of concurrent requests in one call.
    #[serde(with = "Number::<1, 16>")]
    pub concurrency: u32,
    /// Maximum number of requests in one call.
    #[serde(with = "Number::<1, 64>")]
    pub requests_per_call: u32,
    /// Whether the host asks servers for gzip and decompresses their responses. `response-bytes` then limits the decompressed body.
    pub gzip: bool,
    /// Maximum number of redirects that the host follows for one request. With 0, the plugin gets the redirect itself. Each redirect
    /// must match `allow`, and counts towards `requests-per-call` and `timeout`.
    #[serde(with = "Number::<0, 10>")]
    pub redirects: u32,
}

impl Default for Http {
    fn default() -> Self {
        Self {
            allow: Vec::new(),
            request_bytes: 64 * KIB,
            response_bytes: MIB,
            timeout: Duration::from_secs(5),
            concurrency: 4,
            requests_per_call: 8,
            gzip: false,
            redirects: 0,
        }
    }
}

/// Limits on the AVS's key-value store. Every operator has its own store. Needs `keyvalue` in `imports`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Keyvalue {
    /// Maximum total size of all keys and values, in bytes.
    #[serde(with = "Number::<{ 4 * KIB }, { 1024 * MIB }>")]
    pub bytes: u64,
    /// Maximum number of keys.
    #[serde(with = "Number::<1, 1_000_000>")]
    pub keys: u64,
    /// Maximum size of a value, in bytes.
    #[serde(with = "Number::<1, MIB>")]
    pub value_bytes: u64,
    /// Maximum number of store operations in one call.
    #[serde(with = "Number::<1, 10_000>")]
    pub operations_per_call: u32,
}

impl Default for Keyvalue {
    fn default() -> Self {
        Self { bytes: 16 * MIB, keys: 10_000, value_bytes: 64 * KIB, operations_per_call: 256 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
pub enum ConfigType {
    // Text without control characters.
    String,
    // A signed 64-bit number. The plugin reads it in decimal.
    Integer,
    Boolean,
}

/// `[config.KEY]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "ConfigTable")]
pub struct ConfigKey {
    pub kind: ConfigType,
    /// The default, as the text that the plugin reads. If this is `None`, the operator has to set a value.
    pub default: Option<String>,
    pub doc: Option<String>,
}

/// One configuration value.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline))]
struct ConfigTable {
    /// Type of the value.
    #[serde(rename = "type")]
    kind: ConfigType,
    /// The value when the operator sets none. Without a default the operator has to set one. `combine`, `on-submit-task-to-leader` and
    /// `on-leader-process-task-response` always get the default, because their results must be equal on every operator.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "ConfigValue"))]
    default: Option<ConfigValue>,
    /// Explains the value to operators.
    #[serde(default, with = "One::<Line<KIB>>")]
    doc: Option<String>,
}

impl TryFrom<ConfigTable> for ConfigKey {
    type Error = InvalidValue;

    fn try_from(ConfigTable { kind, default, doc }: ConfigTable) -> Result<Self, Self::Error> {
        match (kind, &default) {
            (_, None)
            | (ConfigType::Integer, Some(ConfigValue::Number(_)))
            | (ConfigType::Boolean, Some(ConfigValue::Flag(_))) => {}
            (ConfigType::String, Some(ConfigValue::Text(text)))
                if text.len() > 4096 || text.contains(char::is_control) =>
            {
                return Err(InvalidValue::DefaultText);
            }
            (ConfigType::String, Some(ConfigValue::Text(_))) => {}
            _ => return Err(InvalidValue::DefaultType),
        }
        Ok(Self { kind, default: default.map(|value| value.to_string()), doc })
    }
}

/// The name of a configuration key.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
struct ConfigName(String);

impl TryFrom<String> for ConfigName {
    type Error = InvalidValue;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
        let is_valid = (1..=64).contains(&name.len()) && name.bytes().all(is_allowed);
        if is_valid { Ok(Self(name)) } else { Err(InvalidValue::ConfigName) }
    }
}

fn config<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, ConfigKey>, D::Error> {
    let keys = BTreeMap::<ConfigName, ConfigKey>::deserialize(deserializer)?;
    if keys.len() > 64 {
        return Err(D::Error::custom(format_args!("{} keys are too many: write at most 64", keys.len())));
    }
    Ok(keys.into_iter().map(|(ConfigName(name), key)| (name, key)).collect_tree())
}

/// `[[golden]]`: a task with a known result.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline, description = ""))]
pub struct Golden {
    /// Index of the task.
    #[serde(default, with = "Number::<0, { u32::MAX as u64 }>")]
    pub index: TaskIndex,
    /// Request of the task.
    #[serde(with = "One::<Hex<{ 16 * KIB }>>")]
    pub request: Bytes,
    /// A digest that the plugin has to return for signing. The task runs without a chain and with the default configuration.
    #[serde(with = "One::<Fixed<32>>")]
    pub digest: B256,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
struct ObserveTable {
    /// Maximum size of a value that `observe` returns, in bytes. The values of all operators are logged with the task.
    #[serde(with = "Number::<1, 4096>")]
    max_bytes: u32,
    /// How long the leader waits for more observations once enough stake has reported: 0 to `limits.time`. Without a
    /// wait, the fastest operators alone determine the result.
    #[serde(with = "Period::<0, MAX_CALL_MS>")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = "300ms")))]
    wait: Duration,
}

impl Default for ObserveTable {
    fn default() -> Self {
        let ObserveSettings { max_bytes, wait } = ObserveSettings::default();
        Self { max_bytes, wait }
    }
}

fn observe<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ObserveSettings>, D::Error> {
    let ObserveTable { max_bytes, wait } = ObserveTable::deserialize(deserializer)?;
    Ok(Some(ObserveSettings { max_bytes, wait }))
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
struct ApplicationsTable {
    /// Maximum rate of the tasks that applications request, for the whole cluster.
    #[serde(with = "Number::<1, 60_000>")]
    tasks_per_minute: u32,
}

impl Default for ApplicationsTable {
    fn default() -> Self {
        Self { tasks_per_minute: ApplicationSettings::default().tasks_per_minute }
    }
}

fn applications<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ApplicationSettings>, D::Error> {
    let ApplicationsTable { tasks_per_minute } = ApplicationsTable::deserialize(deserializer)?;
    Ok(Some(ApplicationSettings { tasks_per_minute }))
}

/// How the host runs calls.
#[derive(Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
struct Runtime {
    /// How many calls one instance of the component serves. With 0 every call gets a fresh instance: that costs a Rust plugin almost
    /// no time, but other languages must start their runtime. A reused instance still has the memory of earlier calls, and
    /// results must not depend on it.
    #[serde(with = "Number::<0, 10_000>")]
    reuse_calls: u32,
}

fn reuse_calls<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    Runtime::deserialize(deserializer).map(|runtime| runtime.reuse_calls)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(inline))]
enum World {
    #[serde(rename = "0.1")]
    V01,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
enum NumberingName {
    Cluster,
    Contract,
}

fn numbering<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Numbering>, D::Error> {
    Ok(Some(match NumberingName::deserialize(deserializer)? {
        NumberingName::Cluster => Numbering::Cluster,
        NumberingName::Contract => Numbering::Contract,
    }))
}

const fn default_rollback() -> bool {
    true
}

const fn default_call_gas() -> u64 {
    MAX_CALL_GAS
}

/// A parsed and checked `avs.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(title = "avs.toml", description = ""))]
pub struct Manifest {
    /// Name of the plugin. Operators see it.
    #[serde(with = "One::<Line<64>>")]
    pub name: String,
    /// Version of the plugin. Operators see it.
    #[serde(with = "One::<Line<64>>")]
    pub version: String,
    /// Version of the EigenShift WIT package that the component was built with.
    world: World,
    /// Who publishes the bundle. Operators see it. It does not decide which key may sign the bundle: the cluster's `publishers` do.
    #[serde(default, with = "One::<Line<128>>")]
    pub publisher: Option<String>,
    /// Who assigns task indexes. With `cluster`, the plugin returns none. With `contract`, its indexes must be below
    /// 2^31, and the cluster numbers all other tasks from there. If the key is missing and the plugin has triggers, the
    /// commands add it with `contract`. For a stored bundle without it, nodes infer it.
    #[serde(default, deserialize_with = "numbering")]
    #[cfg_attr(feature = "schema", schemars(with = "NumberingName", extend("default" = null)))]
    pub numbering: Option<Numbering>,
    /// The lowest index that the plugin returns. It must exceed those that the cluster assigned under earlier
    /// versions. Needs `numbering = "contract"`.
    #[serde(default, rename = "first-index", with = "Number::<0, 2_147_483_647>")]
    pub first_index: TaskIndex,
    /// Whether the cluster may return to the previous version automatically, if this one fails its trial. With false, operators sign
    /// nothing new under earlier versions once it is active. If the key is missing, the commands add it with false.
    #[serde(default = "default_rollback")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = null)))]
    pub rollback: bool,
    /// Whether operators compare the results of `respond` first, and sign only one that the threshold's stake has reported.
    /// A response may then have 4,096 bytes. Only for plugins of `AvsBase`. It is the default for those that use `http` or
    /// `keyvalue`.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "bool", extend("default" = null)))]
    pub agree: Option<bool>,
    /// Whether the plugin gets the errors of the operator's endpoint, storage and HTTP policy, so that it can fall back.
    /// By default, the node discards such a call and retries it, except in `observe`.
    #[serde(default, rename = "handles-node-errors")]
    pub handles_node_errors: bool,
    /// The gas limit of each contract call that the plugin makes, on every chain. Operators need an endpoint that grants this much, and
    /// some clients grant no more than 16 million. If the key is missing, the commands add it with that value. Needs `chain` or `chains`
    /// in `imports`.
    #[serde(default = "default_call_gas", rename = "call-gas", with = "Number::<1_000_000, MAX_CALL_GAS>")]
    pub call_gas: u64,
    #[serde(default)]
    pub limits: Limits,
    /// The interfaces that the plugin uses. The operator has to grant all of them. Calls to any other interface return access-denied.
    #[serde(default, with = "List::<Import, 8>")]
    pub imports: BTreeSet<Import>,
    #[serde(default)]
    pub http: Http,
    #[serde(default)]
    pub keyvalue: Keyvalue,
    /// The map that operators share, and whose Merkle root the service manager keeps. Needs `state` in `imports`, and the export `fold`.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "StateTable", extend("default" = null)))]
    pub state: Option<StateTable>,
    /// Names of the secrets that the operator has to provide, such as API keys. Needs `secrets` in `imports`.
    #[serde(default, with = "List::<Name<64>, 16>")]
    pub secrets: BTreeSet<String>,
    /// Configuration values that an operator may set: one table `[config.NAME]` for each. Needs `config` in `imports`.
    #[serde(default, deserialize_with = "config")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, ConfigTable>", extend("maxProperties" = 64)))]
    pub config: BTreeMap<String, ConfigKey>,
    /// Source chains: other chains that the plugin reads, or whose events create tasks. Needs `chains` in `imports`. Every operator
    /// needs an endpoint for each of them.
    #[serde(default, rename = "chain", deserialize_with = "chains::deserialize")]
    #[cfg_attr(feature = "schema", schemars(length(max = 8)))]
    pub chains: Vec<SourceChain>,
    /// Timers, schedules and contract events that create tasks. For each of them the leader calls `on-trigger`, so the component has to
    /// export `task-source`.
    #[serde(default, rename = "trigger", deserialize_with = "triggers::deserialize")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<triggers::TriggerTable>", length(max = 16)))]
    pub triggers: Vec<Trigger>,
    /// Limits the events that `[[trigger]]` or `event-filters` select to a range of blocks. Without bounds, a new
    /// version also gets earlier events whose deadline has not passed.
    #[serde(default, rename = "subscription", deserialize_with = "subscriptions::deserialize")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<subscriptions::SubscriptionTable>", length(max = 16)))]
    pub subscriptions: Vec<Subscription>,
    /// Transactions that the plugin may send from the operator's account. Without this key, it may call the service manager, without
    /// value. The operator has to allow everything else under `[[avs.transactions]]` in the node's configuration.
    #[serde(default = "TransactionRule::default_rules", deserialize_with = "entries::<16, _, _>")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<transactions::TransactionTable>", length(max = 16), extend("default" = null)))]
    pub transactions: Vec<TransactionRule>,
    #[serde(skip)]
    gas_floors: Vec<GasFloor>,
    /// How many calls one instance serves. 0: every call gets a fresh instance.
    #[serde(default, rename = "runtime", deserialize_with = "reuse_calls")]
    #[cfg_attr(feature = "schema", schemars(with = "Runtime", description = "How the host runs calls.", extend("default" = null)))]
    pub reuse_calls: u32,
    /// Tasks with known results. Every operator runs them when it loads the bundle, and refuses the bundle if a result differs.
    #[serde(default, deserialize_with = "entries::<16, _, _>")]
    #[cfg_attr(feature = "schema", schemars(length(max = 16)))]
    pub golden: Vec<Golden>,
    /// For operators that observe different values. Required if and only if the component exports `observer`. The table may be empty.
    #[serde(default, deserialize_with = "observe")]
    #[cfg_attr(feature = "schema", schemars(with = "ObserveTable", extend("default" = null)))]
    pub observe: Option<ObserveSettings>,
    /// Lets many answers share one transaction and one signature check. The service manager must inherit `Batches.sol`. The table may be
    /// empty.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "BatchTable", extend("default" = null)))]
    pub batch: Option<BatchTable>,
    /// Lets applications request tasks through the operators' application listeners. Every operator works for these tasks, and pays for
    /// their transactions. The table may be empty.
    #[serde(default, deserialize_with = "applications")]
    #[cfg_attr(feature = "schema", schemars(with = "ApplicationsTable", extend("default" = null)))]
    pub applications: Option<ApplicationSettings>,
}

/// Why an `avs.toml` is refused. Lines are counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The file `avs.toml` is longer than 64 KiB.
    #[error("avs.toml has {len} bytes, but at most {MAX_MANIFEST_BYTES} are allowed: shorten it")]
    TooLarge { len: usize },
    /// The file `avs.toml` is not valid TOML, for example because of a missing quote or bracket, or a duplicate key.
    #[error("avs.toml line {line}: {message}")]
    Syntax { line: usize, message: String },
    /// `avs.toml` has a key that does not exist. It may be misspelt or in the wrong table.
    #[error("avs.toml line {line}: there is no key {key}; {hint}", hint = read::hint(key, known))]
    UnknownKey {
        line: usize,
        key: String,
        /// The keys that the same table may have.
        known: String,
    },
    /// `avs.toml` lacks a required key.
    #[error("avs.toml line {line}: {key} is missing; add it")]
    MissingKey {
        /// The first line of the table that lacks the key.
        line: usize,
        key: String,
    },
    /// A value in `avs.toml` has the wrong type, is outside its limits, or contradicts another key. The message reports the key and
    /// states the expected value.
    #[error("avs.toml line {line} ({key}): {fix}")]
    Value { line: usize, key: String, fix: String },
}

impl ManifestError {
    /// The message without the name `avs.toml`, for callers that prefix it with the file's path.
    #[must_use]
    pub fn without_file(&self) -> String {
        self.to_string().trim_start_matches("avs.toml ").to_owned()
    }

    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::TooLarge { .. } => "manifest-too-large",
            Self::Syntax { .. } => "manifest-syntax",
            Self::UnknownKey { .. } => "manifest-unknown-key",
            Self::MissingKey { .. } => "manifest-missing-key",
            Self::Value { .. } => "manifest-value",
        }
    }
}
