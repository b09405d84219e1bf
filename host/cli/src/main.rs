//! The `eigenshift` command: run a node, send requests to it, develop plugins, and show a demo.
//!
//! This crate parses arguments, prompts and prints. The configured node is in `eigenshift-service`.

/// Prints a line. The standard macro panics on a broken pipe, for example when the output is piped to `head`.
macro_rules! println {
    ($($text:tt)*) => { crate::say(&format!($($text)*)) };
}

mod ask;
mod authorize;
mod avs;
mod check;
mod client;
mod confirm;
mod doctor;
#[cfg(test)]
#[path = "../tests/forms/mod.rs"]
mod forms;
mod help;
mod join;
mod json;
mod keys;
mod leaving;
mod members;
mod operator;
mod overview;
mod plugin;
mod provided;
mod questions;
mod ready;
mod recover;
mod registry;
mod relay;
mod removed;
mod rpc;
mod run;
mod settings;
mod shutdown;
mod status;
mod systemd;
mod task;
mod team;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use eigenshift_devkit::{demo, dev, say};
use eigenshift_env::confine::forbid_core_dumps;
use eigenshift_env::memory::pin_mmap_threshold;
use eigenshift_logs::stderr as logs;
use eigenshift_plugin::compile;
use eigenshift_service::ServiceError;
use eigenshift_service::config::edit::EditError;
use eigenshift_service::join::{JoinError, one_line};
use eigenshift_service::keys::KeyError;
use eigenshift_service::operator::OperatorError;

/// How long a stopped node waits for its runtime's threads. One may be stuck in a DNS lookup.
const RUNTIME_EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Run the operators of an EigenLayer AVS as one cluster, without a central aggregator.
#[derive(Parser, Debug)]
#[command(version, about, long_about = None)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a demo in which a cluster of operators publishes prices on chain. Everything runs in this process.
    Demo(demo::DemoArgs),
    /// Set up a running development chain (anvil) for the example configurations: deploy the price oracle's contracts.
    Devnet(demo::DevelopArgs),
    /// Run your plugin with three operators in this process, and reload the plugin after each build.
    Dev(dev::DevArgs),
    /// Run a node.
    Run(run::RunArgs),
    /// Validate a configuration.
    Config {
        #[command(subcommand)]
        command: check::ConfigCommand,
    },
    /// Check everything that a node needs, and suggest fixes: disk, ports, keys, plugin, chain, clock, registration, and
    /// reachability from other members.
    Doctor(doctor::DoctorArgs),
    /// Check that the running node is ready to serve each of its AVSs. Otherwise, print the reasons and fail. Use it for health checks.
    Ready(client::NodeArgs),
    /// Write completions for bash, zsh and fish, and manual pages.
    #[command(hide = true)]
    HelpFiles(help::HelpFilesArgs),
    /// Manage the AVSs of a running node: join, describe, list, add, pause, resume, remove, logs.
    Avs {
        #[command(subcommand)]
        command: avs::AvsCommand,
    },
    /// Manage an AVS's cluster: its members, its settings and its ledger version.
    Cluster {
        #[command(subcommand)]
        command: members::ClusterCommand,
    },
    /// Show an AVS on a running node: members, leader, newest tasks. With several AVSs, show their health and costs in one table.
    Status(status::StatusArgs),
    /// Create, build and test plugins, release them, and deploy them to a cluster.
    Plugin {
        #[command(subcommand)]
        command: plugin::PluginCommand,
    },
    /// Launch an AVS on chain, admit and eject its operators, and pay them.
    Team {
        #[command(subcommand)]
        command: team::TeamCommand,
    },
    /// Register the configured operator with EigenLayer and with its AVS.
    Operator {
        #[command(subcommand)]
        command: operator::OperatorCommand,
    },
    /// Generate and inspect key files, encrypt unencrypted keys, and generate API keys.
    Keys {
        #[command(subcommand)]
        command: keys::KeysCommand,
    },
    /// Read the map that an AVS's operators share.
    State {
        #[command(subcommand)]
        command: questions::entry::StateCommand,
    },
    /// Ask an AVS's contract a question, pay its fee, and print the answer or why there is none.
    Ask(ask::AskArgs),
    /// Create tasks, verify their results, and find out why questions have no answer.
    Task {
        #[command(subcommand)]
        command: task::TaskCommand,
    },
    /// Keep an AVS's stake registry fresh. Anybody can.
    Registry {
        #[command(subcommand)]
        command: registry::RegistryCommand,
    },
    /// Deliver an AVS's finalized answers to webhooks, and to mirrors on other chains. Anybody can run it.
    Relay {
        #[command(subcommand)]
        command: relay::RelayCommand,
    },
}

/// Why a command failed. Printed after `eigenshift: `, with exit code 1.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error(transparent)]
    File(#[from] eigenshift_env::files::FileError),
    #[error("the chain: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Node(#[from] eigenshift_node::NodeError),
    #[error("{code}: {0}", code = .0.code())]
    Key(#[from] KeyError),
    #[error(transparent)]
    Devkit(Box<eigenshift_devkit::Error>),
    /// The node refused a request, or sent an unexpected reply.
    #[error(transparent)]
    Refused(eigenshift_engine::http::PostError),
    #[error(transparent)]
    Client(#[from] client::ClientError),
    #[error(transparent)]
    Run(#[from] run::RunError),
    #[error(transparent)]
    Start(#[from] avs::StartError),
    #[error(transparent)]
    Task(#[from] task::TaskError),
    #[error(transparent)]
    Change(#[from] settings::ChangeError),
    #[error(transparent)]
    Service(Box<ServiceError>),
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error("{code}: {0}", code = .0.code())]
    Ask(#[from] ask::AskingError),
    #[error("{code}: {0}", code = .0.code())]
    Confirm(#[from] confirm::ConfirmError),
    #[error("{code}: {0}", code = .0.code())]
    Plugin(#[from] plugin::PluginError),
    #[error("{code}: {0}", code = .0.code())]
    Leave(#[from] leaving::LeaveError),
    #[error("{code}: {0}", code = .0.code())]
    Lookup(#[from] questions::LookupError),
    #[error("{code}: {0}", code = .0.code())]
    State(#[from] questions::StateError),
    #[error("{code}: {0}", code = .0.code())]
    Release(#[from] eigenshift_release::ReleaseError),
    #[error("{code}: {0}", code = .0.code())]
    Source(#[from] eigenshift_release::SourceError),
    #[error("{code}: {0}", code = .0.code())]
    Join(#[from] JoinError),
    #[error("{code}: {0}", code = .0.code())]
    Descriptor(#[from] eigenshift_release::DescriptorError),
    #[error("{code}: {0}", code = .0.code())]
    Edit(#[from] EditError),
    #[error("{code}: {0}", code = .0.code())]
    Team(#[from] eigenshift_team::TeamError),
    #[error("{code}: {0}", code = .0.code())]
    Sync(#[from] eigenshift_team::sync::SyncError),
    #[error("{code}: {0}", code = .0.code())]
    Roster(#[from] eigenshift_team::operators::RosterError),
    #[error("{code}: {0}", code = .0.code())]
    Rewards(#[from] eigenshift_team::rewards::RewardsError),
    #[error("{code}: {0}", code = .0.code())]
    Relay(#[from] eigenshift_relay::RelayError),
    #[error("{code}: {0}", code = .0.code())]
    Mirror(#[from] eigenshift_team::mirror::MirrorError),
    /// Holds one line for each configuration error.
    #[error("{}", .0.join("\neigenshift: "))]
    InvalidConfig(Vec<String>),
    /// Holds the reasons that the node reported.
    #[error("{}", .0.join("\neigenshift: "))]
    NotReady(Vec<String>),
    #[error("{count} {} failed", if *count == 1 { "check" } else { "checks" })]
    ChecksFailed { count: usize },
    #[error("no other member can take over: `eigenshift cluster status` shows their health issues")]
    NoHealthyMember,
    #[error("no member has sent a valid proof: try again, or ask other members")]
    InvalidProof,
    #[error("there is no previous version to roll back to")]
    NoPreviousVersion,
}

impl From<eigenshift_devkit::Error> for CliError {
    fn from(error: eigenshift_devkit::Error) -> Self {
        Self::Devkit(Box::new(error))
    }
}

impl From<ServiceError> for CliError {
    fn from(error: ServiceError) -> Self {
        Self::Service(Box::new(error))
    }
}

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    // A node re-executes this program to compile a plugin.
    if args.next().is_some_and(|first| first == compile::CHILD) {
        // The compiler's limits must be set before any other thread starts.
        return compile::child(args);
    }
    pin_mmap_threshold();
    if let Err(error) = forbid_core_dumps() {
        eprintln!("eigenshift: cannot disable core dumps, which would contain the node's keys: {error}");
        return ExitCode::FAILURE;
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("eigenshift: cannot start threads: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(command());
    if logs::is_installed() {
        runtime.shutdown_timeout(RUNTIME_EXIT_TIMEOUT);
        logs::flush(logs::FLUSH_TIMEOUT);
    }
    code
}

async fn command() -> ExitCode {
    let cli = Cli::try_parse().unwrap_or_else(|error| removed::explain(error).exit());
    eigenshift_service::logs::redirect_warnings(logs::warn);
    let is_service = matches!(cli.command, Command::Run(_) | Command::Relay { command: relay::RelayCommand::Run(_) });
    // Their errors can quote a member, or a contract that a descriptor names.
    let quotes_others =
        matches!(cli.command, Command::Avs { command: avs::AvsCommand::Join(_) | avs::AvsCommand::Describe(_) });
    let result = match cli.command {
        Command::Demo(args) => match demo::run(args).await {
            Ok(summary) if summary.passed() => Ok(()),
            Ok(_) => return ExitCode::FAILURE,
            Err(error) => Err(error.into()),
        },
        Command::Devnet(args) => demo::develop(args, keys::open_example_keys).await.map_err(Into::into),
        Command::Dev(args) => dev::dev(args).await.map_err(Into::into),
        Command::Run(args) => run::run(args).await,
        Command::Config { command } => tokio::task::block_in_place(|| check::run(&command)),
        Command::Doctor(args) => doctor::run(&args).await,
        Command::Ready(args) => ready::run(&args).await,
        Command::HelpFiles(args) => help::write(&args),
        Command::Avs { command } => avs::run(command).await,
        Command::Plugin { command } => plugin::run(command).await,
        Command::Team { command } => team::run(command).await,
        Command::Operator { command } => operator::run(command).await,
        Command::Keys { command } => tokio::task::block_in_place(|| keys::run(command)),
        Command::Cluster { command } => members::run(command).await,
        Command::Status(args) => status::status(args).await,
        Command::State { command } => questions::entry::run(command).await,
        Command::Ask(args) => ask::run(args).await,
        Command::Task { command } => task::run(command).await,
        Command::Registry { command } => registry::run(command).await,
        Command::Relay { command } => relay::run(command).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if is_service {
                logs::print_error(&format!("eigenshift: {error}"));
            } else if quotes_others {
                eprintln!("eigenshift: {}", one_line(&error.to_string()));
            } else {
                eprintln!("eigenshift: {error}");
            }
            systemd::set_status(&error.to_string());
            ExitCode::FAILURE
        }
    }
}
