//! The errors of the commands for plugin authors, each with a stable code.

use std::path::PathBuf;

use eigenshift_build::BuildError;
use eigenshift_build::go::GoError;
use eigenshift_plugin::{HostError, LoadError, ManifestError};
use eigenshift_types::B256;
use eigenshift_types::ids::InvalidId;
use eigenshift_types::logic::CallError;

use eigenshift_env::files::FileError;

use super::bindings::{ArtifactError, BindingsError};

/// Why a command for plugin authors failed. Printed as `eigenshift: CODE: MESSAGE`, with exit code 1.
#[derive(Debug, thiserror::Error)]
pub enum AuthorError {
    /// The name given to `eigenshift plugin new` cannot be the name of a plugin, or of a crate in Rust.
    #[error("{name:?} cannot be a plugin's name: {fix}")]
    Name { name: String, fix: &'static str },
    /// `eigenshift plugin new` found files in the folder of the new project. It never overwrites files.
    #[error("{} exists and is not empty: choose another name, or another folder with --path", .0.display())]
    NotEmpty(PathBuf),
    /// `eigenshift plugin library` found files in the library's folder. It never overwrites files.
    #[error("{} exists and is not empty: run `eigenshift plugin update` for an older copy of the library, or name another folder", .0.display())]
    LibraryExists(PathBuf),
    /// The project has a form that this release neither builds nor updates.
    #[error("{0}")]
    OldProject(&'static str),
    /// `eigenshift plugin update` would have to replace or remove files that the author has edited.
    #[error(
        "{0} files conflict with your edits, so nothing was written: add --discard-edits to get this release's (as after a formatter has changed them), or --keep-edits to merge"
    )]
    UpdateConflicts(usize),
    /// `eigenshift plugin update` found a symbolic link or a special file in the SDK or the library. Other projects may share its target.
    #[error("{} is a link or a special file, so nothing was written: replace it with a copy, or update its target's project", .0.display())]
    UpdateLink(PathBuf),
    /// `eigenshift plugin update` found an SDK or a library of a later release.
    #[error("{} is from a later release, so nothing was written: upgrade this program", .0.display())]
    UpdateFromNewer(PathBuf),
    /// A file or folder is missing, cannot be read or written, or is too long.
    #[error(transparent)]
    File(#[from] FileError),
    /// The folder given to `eigenshift plugin build` has none of the files by which the command recognises a project.
    #[error(
        "{} has no Cargo.toml, package.json, requirements.txt or go.mod: go to your project's folder, or create a project with `eigenshift plugin new`",
        .0.display()
    )]
    NoProject(PathBuf),
    /// The build needs a program that is not installed, or is too old.
    #[error("{what}; {advice}")]
    Tool { what: String, advice: &'static str },
    /// A program of the plugin's language ended with an error, for example because the code does not compile.
    #[error("{what} failed ({status}): its own messages above say why")]
    Failed { what: &'static str, status: String },
    /// The Rust sources could not be built into a component. The code is that of the step that failed.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The Go sources could not be built into a component. The code is that of the step that failed.
    #[error(transparent)]
    Go(#[from] GoError),
    /// The project's compiled contract or its bindings cannot be used. The code is that of the underlying error.
    #[error(transparent)]
    Bindings(#[from] BindingsError),
    /// The plugin's `avs.toml` is not valid. The code is that of the underlying error.
    #[error("{path}: {why}", path = path.display(), why = error.without_file())]
    Manifest { path: PathBuf, error: ManifestError },
    /// A node would not load the plugin. The code is the one that the node would report.
    #[error("{path}: {error}", path = path.display())]
    Refused { path: PathBuf, error: LoadError },
    /// `eigenshift dev` could not load a new build of the plugin. The code is the one that a node would report.
    #[error(transparent)]
    Load(LoadError),
    /// The plugin sends its answers to a contract, and `eigenshift dev` was started without one.
    #[error("the plugin sends its answers to a contract: give the contract's compiled JSON with --contract")]
    NeedsContract,
    /// The file given with `--contract` is not a compiled contract, or the arguments do not suit its constructor.
    #[error("the contract cannot be deployed: {0}")]
    Contract(FileError),
    /// An entry under `[[before]]` or `[[after]]` in `contract.toml` is invalid, or its transaction has failed.
    #[error("the setup failed: {0}")]
    Setup(FileError),
    /// `eigenshift dev` has no request for the plugin, and nothing else creates tasks.
    #[error(
        "there are no requests for the plugin: give them with --payload or --stdin, record tasks in tasks.toml, or add triggers to avs.toml"
    )]
    NoRequests,
    /// The plugin host did not start on this machine.
    #[error(transparent)]
    Host(#[from] HostError),
    /// The file of recorded tasks is invalid.
    #[error("the recorded tasks are not valid: {0}")]
    Tasks(FileError),
    /// `eigenshift plugin test` has no tasks to run: there is no file of recorded tasks, and `avs.toml` has no golden
    /// task.
    #[error("there is no {}, and avs.toml has no [[golden]] task: write a task into the file, for example\n\n[[task]]\nname = \"first\"\nrequest = \"0x\"\n\nand run the command again with --record", .0.display())]
    NoTasks(PathBuf),
    /// In `eigenshift plugin test`, the plugin crashed, rejected its own response, gave no response when one observer sent garbage,
    /// or requested data that `tasks.toml` lacks. Nothing is recorded.
    #[error("{0} tasks failed: the lines above say why. Such results are never recorded")]
    TasksFailed(usize),
    /// The file given with `--map` is damaged, or is not an export of a shared map.
    #[error("{} is not a shared map: {error}; write it again with `eigenshift state export`", path.display())]
    MapInvalid { path: PathBuf, error: eigenshift_state::FileError },
    /// A replayed step of shared state starts from another map than that of `--map`. The file is missing, altered, or was exported
    /// before or after another step.
    #[error("{0}: get the step's map with `eigenshift state export FILE --root ROOT`, and give --map FILE")]
    MapMismatch(String),
    /// `--record` with `--map` would replace the results for the empty map in `tasks.toml`.
    #[error("these results hold only for the map of --map: record them in a file of their own, with --tasks FILE")]
    MapNeedsTasks,
    /// `--map` was given for a plugin without shared state.
    #[error("avs.toml has no [state]: run the command without --map")]
    MapWithoutState,
    /// Some tasks have no expected result in `tasks.toml`, so nothing was compared.
    #[error("{0} tasks have no recorded result: if the results above are right, record them with --record")]
    NotRecorded(usize),
    /// The endpoint given with `--rpc` does not respond.
    #[error("the endpoint of --rpc: {0}")]
    Endpoint(eigenshift_chain::Error),
    /// The endpoint given with `--rpc` does not return the events of a step of shared state.
    #[error("{0}; give --rpc an endpoint that has the step's logs")]
    StepUnread(String),
    /// An endpoint given with `--chain-rpc` does not respond.
    #[error("an endpoint of --chain-rpc: {0}")]
    ChainEndpoint(eigenshift_chain::Error),
    /// An endpoint given with `--chain-rpc` serves a chain that the plugin's `avs.toml` does not list.
    #[error(
        "an endpoint of --chain-rpc serves chain {0}: add [[chain]] with this id to avs.toml, or use another endpoint"
    )]
    ChainNotListed(u64),
    /// The endpoint has no receipt for the transaction given with `--tx`: the transaction is pending, unknown, or on another chain.
    #[error(
        "transaction {tx} is not in a block of chain {chain_id}: if it is pending, wait until it is mined; otherwise check the hash and --rpc"
    )]
    TransactionNotMined { tx: B256, chain_id: u64 },
    /// The transaction given with `--tx` reverted, so it has no events.
    #[error("transaction {0} reverted, so it has no events: give one that succeeded")]
    TransactionReverted(B256),
    /// The plugin's event filters select no event of the transaction given with `--tx`.
    #[error(
        "the plugin's event filters select none of the {events} events of transaction {tx}: check the hash, the filters, and --service-manager"
    )]
    NoMatchingEvent { tx: B256, events: usize },
    /// `--tx` was given for a plugin that does not export `task-source`.
    #[error("the plugin creates no tasks from events: export `task-source`, or run the command without --tx")]
    NoTaskSource,
    /// The plugin failed when it was asked for its event filters. The code is that of the failure.
    #[error("the plugin returned no event filters: {0}")]
    EventFilters(CallError),
    /// The name of the AVS in tests is invalid.
    #[error(transparent)]
    AvsId(InvalidId),
    /// `avs.toml` lists a secret that is neither in `tasks.toml` nor given with `--secret`.
    #[error(
        "avs.toml lists the secret `{name}`, which has no value: give --secret {name}=FILE, or write a test value into tasks.toml:\n\n[secrets]\n{name} = \"not-a-real-one\""
    )]
    SecretMissing { name: String },
    /// The file given with `--secret` does not exist.
    #[error(
        "the file of the secret `{name}` does not exist: write the value into a file, and give --secret {name}=FILE"
    )]
    SecretFile { name: String },
    /// `eigenshift plugin test --record` would have written a real secret, for example as part of a contract call. The file is unchanged.
    #[error(
        "the recording would contain the secret `{name}`, so nothing was written: use the secret only in HTTP requests"
    )]
    SecretInRecording { name: String },
    /// With the new recordings, `tasks.toml` would be too long to be read again. The file is unchanged.
    #[error(
        "the recording would have more than {max_bytes} bytes: request less data, or split the tasks with --tasks FILE"
    )]
    RecordingTooLarge { max_bytes: u64 },
    /// In `eigenshift dev --tasks`, the operators rejected a contract's event, or created no task for it within `--timeout`.
    #[error("the event of transaction {tx} gets no task: {reason}")]
    EventWithoutTask { tx: B256, reason: String },
    /// In `eigenshift dev --tasks`, the operators failed several times in a row to observe for a timer's task.
    #[error("the timer `{name}` gets no task: {reason}")]
    TimerWithoutTask { name: String, reason: String },
    /// The plugin gave two different responses to the same task, or used different amounts of fuel. Operators that run it would
    /// sign conflicting responses.
    #[error(
        "{0} tasks gave different results in two runs: a response must not depend on time, on random numbers, or on data from other tasks"
    )]
    Nondeterministic(usize),
    /// The plugin's results differ from the recorded ones.
    #[error(
        "{0} tasks gave results that differ from the recorded ones: if the new results are right, record them with --record"
    )]
    Unexpected(usize),
    /// Several versions of the plugin were tested, and their results for the same task differ.
    #[error("{0} tasks have different results in different versions: see the table above")]
    Versions(usize),
    /// `eigenshift plugin new` was given the template `plain` or `state` together with another template, or `state` with `--contract`.
    #[error(
        "the templates `plain` and `state` cannot be combined with another, nor `state` with --contract: remove one of them"
    )]
    PlainWithOthers,
    /// `eigenshift plugin new` was given the template `paid` together with another template.
    #[error(
        "the template `paid` cannot be combined with another: give it alone. To charge for observations, give \
         `--template onchain,observe`, and let the contract inherit `Fees`, as docs/teams/fees.md shows"
    )]
    PaidWithOthers,
    /// `eigenshift plugin new` was given the template `keeper` with another language than Rust, another template, or `--contract`.
    #[error(
        "the template `keeper` exists only in Rust, and cannot be combined: give `--lang rust`, one template, and no --contract"
    )]
    KeeperWithOthers,
    /// `eigenshift plugin test` was given more plugins than it can compare.
    #[error("there are {count} plugins: give at most {max}")]
    TooManyPlugins { count: usize, max: usize },
    /// `eigenshift plugin test` was given several plugins with `--record` or `--tx`.
    #[error("--record and --tx work with one plugin only")]
    RecordNeedsOnePlugin,
    /// The environment names no folder in which the build can cache its downloads.
    #[error("neither XDG_CACHE_HOME nor HOME is set, so there is no cache folder: set one")]
    NoCacheFolder,
    /// The program cannot find its own executable, which it runs as a child process to compile plugins.
    #[error("cannot find the path of this program: {0}")]
    OwnPath(std::io::Error),
}

impl From<ArtifactError> for AuthorError {
    fn from(error: ArtifactError) -> Self {
        Self::Bindings(error.into())
    }
}

impl AuthorError {
    /// The stable code, for scripts.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Name { .. } => "name-invalid",
            Self::NotEmpty(_) | Self::LibraryExists(_) => "folder-not-empty",
            Self::OldProject(_) => "sdk-too-old",
            Self::UpdateConflicts(_) => "update-conflict",
            Self::UpdateLink(_) => "update-link",
            Self::UpdateFromNewer(_) => "update-from-newer",
            Self::File(_) => "file",
            Self::NoProject(_) => "no-project",
            Self::Tool { .. } => "tool-missing",
            Self::Failed { .. } => "build-failed",
            Self::Build(error) => error.code(),
            Self::Bindings(error) => error.code(),
            Self::Go(error) => error.code(),
            Self::Manifest { error, .. } => error.code(),
            Self::Refused { error, .. } => error.code(),
            Self::Load(error) => error.code(),
            Self::NeedsContract => "contract-missing",
            Self::Contract(_) => "contract-invalid",
            Self::Setup(_) => "contract-setup",
            Self::NoRequests => "nothing-to-ask",
            Self::Host(_) => "plugin-host",
            Self::Tasks(_) => "tasks-invalid",
            Self::NoTasks(_) => "no-tasks",
            Self::TasksFailed(_) => "tasks-failed",
            Self::MapInvalid { .. } => "map-invalid",
            Self::MapMismatch(_) => "map-mismatch",
            Self::NotRecorded(_) => "not-recorded",
            Self::Endpoint(_) | Self::StepUnread(_) => "endpoint",
            Self::ChainEndpoint(_) => "chain-rpc-failed",
            Self::ChainNotListed(_) => "chain-rpc-not-listed",
            Self::TransactionNotMined { .. } => "transaction-not-mined",
            Self::TransactionReverted(_) | Self::NoMatchingEvent { .. } | Self::NoTaskSource => "no-matching-event",
            Self::EventFilters(error) => error.code(),
            Self::AvsId(_) => "name-invalid",
            Self::SecretMissing { .. } => "secret-missing",
            Self::SecretFile { .. } => "file",
            Self::SecretInRecording { .. } => "secret-in-recording",
            Self::RecordingTooLarge { .. } => "recording-too-large",
            Self::EventWithoutTask { .. } => "event-without-task",
            Self::TimerWithoutTask { .. } => "timer-without-task",
            Self::Nondeterministic(_) => "nondeterministic",
            Self::Unexpected(_) => "unexpected-answers",
            Self::Versions(_) => "versions-differ",
            Self::PlainWithOthers
            | Self::PaidWithOthers
            | Self::KeeperWithOthers
            | Self::TooManyPlugins { .. }
            | Self::RecordNeedsOnePlugin
            | Self::MapNeedsTasks
            | Self::MapWithoutState
            | Self::NoCacheFolder
            | Self::OwnPath(_) => "usage",
        }
    }
}
