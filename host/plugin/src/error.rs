//! Errors from starting a plugin host and from loading a bundle (a plugin's component and its manifest).

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use eigenshift_types::B256;
use eigenshift_types::logic::CallError;

use crate::limits::Limit;
use crate::manifest::{Import, ManifestError};

/// Why a host failed to start.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// A field of `HostOptions` is outside its range.
    #[error("{option} is out of range: set it to {range}")]
    Option { option: &'static str, range: &'static str },
    /// At startup the WebAssembly engine reserves address space for all call slots. The system refused that reservation.
    #[error("the WebAssembly engine failed to start: {0}; check whether address space is limited (ulimit -v)")]
    Engine(String),
    /// The system refuses to start a thread.
    #[error("cannot start the plugin host's threads: {0}; check the limit on threads (ulimit -u)")]
    Threads(#[source] io::Error),
    /// The host cannot use the directory in which it keeps compiled plugins.
    #[error("cannot use the directory for compiled plugins, {}: {source}", .directory.display())]
    Cache { directory: PathBuf, source: io::Error },
}

/// Why the host refuses a bundle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The bundle's `avs.toml` is invalid.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// `avs.toml` declares a `[[trigger]]`, but the component does not export the interface `task-source`, which turns
    /// triggers into tasks. The triggers would never create a task.
    #[error(
        "avs.toml has [[trigger]], but the component does not export `task-source`: export it, or remove [[trigger]]"
    )]
    TriggerWithoutSource,
    /// `avs.toml` has a `[[trigger]]` for the events of a source chain, but the component does not export the interface
    /// `eigenshift:chains/events`, which turns them into tasks.
    #[error(
        "avs.toml has a [[trigger]] with `chain`, but the component does not export `eigenshift:chains/events`: export it (in Rust: `export!(MyAvs; TaskSource, ChainEvents)`), or remove the trigger"
    )]
    ChainTriggerWithoutEvents,
    /// A `[[chain]]` in `avs.toml` has the id of the chain on which the AVS runs. `[[chain]]` lists only other chains.
    #[error(
        "avs.toml has [[chain]] with id = {id}, which is the AVS's own chain: remove the table, and use the import `chain` and triggers without the key `chain`"
    )]
    SourceChainIsOwn { id: u64 },
    /// `avs.toml` has the table `[observe]`, but the component does not export the interface `observer`.
    #[error(
        "avs.toml has [observe], but the component does not export `observer`: export it (in Rust: `export!(MyAvs; Observe)`), or remove [observe]"
    )]
    ObserveWithoutObserver,
    /// The component exports the interface `observer`, but `avs.toml` has no table `[observe]`. The table is required because it makes
    /// nodes of release 0.1 refuse the bundle. Otherwise those nodes would call `on-task-request`.
    #[error("the component exports `observer`, but avs.toml has no [observe]: add the line [observe] at its end")]
    ObserverWithoutObserve,
    /// A plugin with shared state needs both the table `[state]` in `avs.toml`, and the export `eigenshift:state/fold`.
    #[error(
        "avs.toml must have [state] if and only if the component exports `fold` (in Rust: `export_state!`): add what is missing, or remove the other"
    )]
    StateMismatch,
    /// Operators agree before the task has an index, and on one response. Only the plugins for `AvsBase` are known to allow that.
    #[error(
        "operators can agree only for a plugin with the bindings of AvsBase: set `agree = false`, or write `observe`"
    )]
    AgreeWithoutBase,
    /// The component has more bytes than the host accepts (`HostOptions::max_component_bytes`).
    #[error(
        "the component has {len} bytes, but this host accepts at most {max}: remove debug information with `wasm-tools strip`, or make it smaller; no setting of a node raises the limit"
    )]
    TooLarge { len: usize, max: usize },
    /// The file does not start with a WebAssembly header.
    #[error("this is not a WebAssembly component: check which file the bundle was made from")]
    NotWasm,
    /// The file is a core WebAssembly module, the usual output of a compiler. The host runs components, which also describe
    /// their interfaces.
    #[error(
        "this is a core WebAssembly module, not a component: build it with `eigenshift plugin build`, or convert it with `wasm-tools component new`"
    )]
    CoreModule,
    /// The file is machine code that wasmtime compiled earlier (`.cwasm`). The host cannot check machine code, so it
    /// accepts only the component.
    #[error(
        "this is precompiled machine code (.cwasm), which the host cannot check: deploy the .wasm component instead"
    )]
    Precompiled,
    /// The component has too many functions, types, instances or other parts. The limits are fixed and the same on
    /// every operator. They bound the compiler's time and memory.
    #[error("the component is too complex: {limit} is {found}, but at most {max} is allowed; simplify the component")]
    TooComplex {
        limit: Limit,
        /// The count at the moment the limit was exceeded. Counting stops there, so the total may be higher.
        found: u64,
        max: u64,
    },
    /// The component does not follow the WebAssembly specification, for example because the file is truncated.
    #[error("the component is malformed: {0}; build it again")]
    Malformed(String),
    /// `avs.toml` requests more fuel, memory or time (in seconds) per call than the host allows. The operator sets
    /// the limit on time with `max-time`. The other two are the same on all nodes.
    #[error(
        "limits.{limit} is {wanted} in avs.toml, but this host gives at most {granted}{advice}",
        advice = limit_advice(limit)
    )]
    LimitNotGranted {
        /// The key in `avs.toml`.
        limit: &'static str,
        wanted: u64,
        granted: u64,
    },
    /// The component does not export an interface that every plugin needs, or it exports the interface without one of
    /// its functions.
    #[error("the component does not export {name}: implement it with the WIT package `eigenshift:avs`")]
    MissingExport {
        /// `interface`, or `interface#function`.
        name: String,
    },
    /// The component was built against a version of an interface that the host does not implement.
    #[error("the component has {found}, but this host has {expected}: build the component against that version")]
    OtherTrack { found: String, expected: String },
    /// The component imports an interface that the host does not implement. For example, plugins have no sockets: they reach servers
    /// through `wasi:http`.
    #[error("the component imports {name}, which this host does not have: {advice}", advice = import_advice(name))]
    UnknownImport { name: String },
    /// `avs.toml` lists an import that the operator does not grant the AVS.
    #[error(
        "avs.toml lists `{import}`, but the operator does not grant it: add it to the AVS's grants, or do not run this bundle"
    )]
    ImportNotGranted { import: Import },
    /// `avs.toml` lists transactions to a contract, or with a value, that the operator does not allow.
    #[error(
        "avs.toml lists transactions that the operator does not allow ({rule}): add them to `[[avs.transactions]]` in the configuration, or do not run this bundle"
    )]
    TransactionsNotGranted { rule: String },
    /// The operator's configuration for the plugin does not match the keys that `avs.toml` declares in `[config]`.
    #[error("the configuration value `{key}` {fix}")]
    Config { key: String, fix: &'static str },
    /// `avs.toml` lists `keyvalue`, but the program that loads the bundle has not opened a store for it
    /// (`TenantOptions::keyvalue`). A node opens the store itself when the AVS's grants contain `keyvalue`.
    #[error("avs.toml lists `keyvalue`, but the AVS has no store: open one for it, or do not run this bundle")]
    NoStore,
    /// `avs.toml` lists a secret that the operator has not set for the AVS.
    #[error("avs.toml lists the secret `{name}`, but the operator has not set it: set it, or do not run this bundle")]
    SecretMissing { name: String },
    /// The component has an interface with the right name, but its function types differ from the WIT package.
    #[error("the component's types differ from the WIT package: {0}; build it against the original WIT files")]
    WrongTypes(String),
    /// The compiler rejected the component: a function is invalid, it uses a WebAssembly feature that the host has
    /// disabled, or its initial memories and tables do not fit into a call slot.
    #[error("the component does not compile: {0}")]
    Compile(String),
    /// The compiler used up the processor time that the host allows for one component.
    #[error(
        "compiling needs more than the {cpu:?} of processor time that this host allows: raise `compile-cpu-time` under [node], or split the largest functions"
    )]
    CompileTooSlow { time: Duration, cpu: Duration },
    /// The compiler timed out before it had used its processor time. The bundle may be fine.
    #[error(
        "the machine was short of processor time, so compiling did not finish within {time:?}: reduce the load, or raise the CPU quota of this container or service"
    )]
    CompilerLacksTime { time: Duration },
    /// The compiler used up the memory that the host allows for one component.
    #[error(
        "compiling needs more than the {max} bytes of memory that this host allows: raise `compile-memory-bytes` under [node], or split the largest functions"
    )]
    CompileTooMuchMemory { max: u64 },
    /// The host's budget or cgroup leaves too little for the compiler. The bundle may be fine.
    #[error(
        "compiling needs more memory than the {free_mib} MiB that this container or service can spare: raise its memory limit, and `max-memory-bytes` under [node] if that is set"
    )]
    CompilerLacksMemory { free_mib: u64 },
    /// The compiler received the signal that the kernel sends when memory runs out. The bundle may be fine.
    #[error(
        "the compiler was killed (signal 9), probably because the machine was short of memory: free some, or raise the memory limit of this container or service"
    )]
    CompilerKilled,
    /// The component compiles to more machine code than the host accepts. The limit is fixed.
    #[error("the component compiles to more than {max} bytes of machine code: make it smaller")]
    CodeTooLarge { max: usize },
    /// The compiler process crashed. The component may be nested too deeply, it may hit a bug in the compiler, or the
    /// machine has no memory left.
    #[error(
        "the compiler crashed ({0}): check free memory, load the bundle again, and report the bundle as a bug if it crashes each time"
    )]
    CompilerCrashed(String),
    /// The program that the host starts as its compiler cannot compile any component: it is missing, is not a compiler,
    /// or its version differs from the host's.
    #[error("the compiler cannot be used: {0}; check the program that the host starts for it")]
    CompilerUnusable(String),
    /// The host calls `describe` once when it loads a plugin, and this call failed. Other calls would fail too.
    #[error("the call of `describe` failed: {0}")]
    Describe(CallError),
    /// `avs.toml` has a `[[golden]]` task, a self-test with a known result. The plugin returned a different result, or its call failed.
    #[error("golden task {number} of avs.toml (counted from 0) failed: {why}; correct the plugin or the task")]
    Golden { number: usize, why: GoldenError },
    /// The host is shutting down, or one of its threads died. The bundle may be fine.
    #[error("the host could not finish loading: {0}; try again")]
    Internal(String),
}

fn limit_advice(limit: &str) -> &'static str {
    if limit == "time" {
        " seconds: raise `max-time` under [[avs]], or do not run this bundle"
    } else {
        ": lower it; no setting of a node raises the limit"
    }
}

fn import_advice(name: &str) -> &'static str {
    if name.starts_with("wasi:sockets/") {
        "plugins have no sockets; replace the library that opens connections (such as `std::net`, tokio's `net` or `reqwest`) with the SDK's HTTP client, or another that uses wasi:http"
    } else {
        "build the component without it"
    }
}

/// Why a golden task failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GoldenError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// The plugin returned `found` digests to sign, and none of them matches the digest in the manifest.
    #[error("the plugin returned {found} digests, and {expected} is not among them")]
    Digest { expected: B256, found: usize },
}

impl LoadError {
    /// Whether the machine was short of processor time or memory, so that the same bundle may load later.
    #[must_use]
    pub const fn is_shortage(&self) -> bool {
        matches!(
            self,
            Self::CompilerLacksTime { .. }
                | Self::CompilerLacksMemory { .. }
                | Self::CompilerKilled
                | Self::Describe(CallError::Busy | CallError::Deadline)
                | Self::Golden { why: GoldenError::Call(CallError::Busy), .. }
        )
    }

    /// Whether the bundle needs more of a resource than it gets.
    pub(crate) const fn is_limit(&self) -> bool {
        matches!(
            self,
            Self::Manifest(ManifestError::TooLarge { .. })
                | Self::TooLarge { .. }
                | Self::TooComplex { .. }
                | Self::LimitNotGranted { .. }
                | Self::CompileTooSlow { .. }
                | Self::CompileTooMuchMemory { .. }
                | Self::CompilerLacksMemory { .. }
                | Self::CodeTooLarge { .. }
        )
    }

    /// Returns the stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Manifest(error) => error.code(),
            Self::TriggerWithoutSource => "trigger-without-source",
            Self::ChainTriggerWithoutEvents => "chain-trigger-without-events",
            Self::SourceChainIsOwn { .. } => "source-chain-is-own",
            Self::ObserveWithoutObserver => "observe-without-observer",
            Self::ObserverWithoutObserve => "observer-without-observe",
            Self::StateMismatch => "state-mismatch",
            Self::AgreeWithoutBase => "agree-without-base",
            Self::TooLarge { .. } => "component-too-large",
            Self::NotWasm => "component-not-wasm",
            Self::CoreModule => "component-core-module",
            Self::Precompiled => "component-precompiled",
            Self::TooComplex { .. } => "component-too-complex",
            Self::Malformed(_) => "component-malformed",
            Self::LimitNotGranted { .. } => "limit-not-granted",
            Self::MissingExport { .. } => "export-missing",
            Self::OtherTrack { .. } => "other-track",
            Self::UnknownImport { .. } => "import-unknown",
            Self::ImportNotGranted { .. } => "import-not-granted",
            Self::TransactionsNotGranted { .. } => "transactions-not-granted",
            Self::Config { .. } => "config-invalid",
            Self::SecretMissing { .. } => "secret-missing",
            Self::NoStore => "keyvalue-no-store",
            Self::WrongTypes(_) => "types-differ",
            Self::Compile(_) => "compile-failed",
            Self::CompileTooSlow { .. } | Self::CompilerLacksTime { .. } => "compile-too-slow",
            Self::CompileTooMuchMemory { .. } | Self::CompilerLacksMemory { .. } => "compile-too-much-memory",
            Self::CodeTooLarge { .. } => "compiled-too-large",
            Self::CompilerCrashed(_) | Self::CompilerKilled => "compiler-crashed",
            Self::CompilerUnusable(_) => "compiler-unusable",
            Self::Describe(_) => "describe-failed",
            Self::Golden { .. } => "golden-failed",
            Self::Internal(_) => "host-internal",
        }
    }
}
