//! `eigenshift avs`: join an AVS; list, add, pause, resume and remove the AVSs of a running node, and show their logs.

use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use eigenshift_api::logs::Page;
use eigenshift_engine::status::AvsStatus;
use eigenshift_env::Env;
use eigenshift_node::{AvsEntry, Phase};
use eigenshift_service::join::one_line;
use eigenshift_types::AvsId;

use crate::client::{AdminClient, NodeArgs, NodeClient};
use crate::leaving::{self, Step};
use crate::{CliError, join, overview};

#[derive(Subcommand, Debug)]
pub enum AvsCommand {
    /// Join an AVS from its descriptor: check it, ask for your consent, make keys, write the configuration, register, and start the AVS.
    /// Run it again to continue after an interruption.
    Join(Box<join::JoinArgs>),
    /// Write the descriptor of a running cluster, for operators to join with.
    Describe(Box<join::DescribeArgs>),
    /// List the node's AVSs and their phases: starting, running, stopping, paused, or failed (with the reason). In a terminal, also say whether each answers its questions.
    List(ListArgs),
    /// Start an AVS that you added to the configuration after the node started, or one that you removed earlier.
    Add(AddArgs),
    /// Stop an AVS on this node. It stays stopped after a restart, until you resume it.
    Pause(NameArgs),
    /// Restart a paused or failed AVS with the current configuration.
    Resume(NameArgs),
    /// Leave the cluster of a paused or failed AVS, and erase the AVS's data on this node. The records of the signing guard (slashing
    /// protection) are kept.
    Remove(RemoveArgs),
    /// Show the newest log lines of an AVS.
    Logs(LogsArgs),
}

#[derive(Args, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub struct NameArgs {
    /// The AVS's id in the configuration.
    name: AvsId,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args, Debug)]
pub struct AddArgs {
    #[command(flatten)]
    avs: NameArgs,
    /// Bootstrap the AVS's cluster, as `eigenshift run --bootstrap` does. Do this once, on one node.
    #[arg(long)]
    bootstrap: bool,
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    #[command(flatten)]
    avs: NameArgs,
    /// Do not ask the cluster to remove this node. Use it when the cluster no longer exists, or this node is its last
    /// member. Implies --ignore-questions.
    #[arg(long)]
    force: bool,
    /// Leave even if the other members have too little stake to answer the open questions.
    #[arg(long)]
    ignore_questions: bool,
}

#[derive(Args, Debug)]
pub struct LogsArgs {
    #[command(flatten)]
    avs: NameArgs,
    /// Keep running, and print new lines as they appear.
    #[arg(long)]
    follow: bool,
}

/// Why an AVS that was added or resumed does not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("{0} was removed during startup")]
    Removed(AvsId),
    /// Holds the error code and the message that the node reported.
    #[error("{avs} failed ({code}): {message}")]
    Failed { avs: AvsId, code: String, message: String },
}

/// Interval between requests for an AVS's phase or for new log lines.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long `add` and `resume` wait for the AVS to start running. An AVS that waits for its cluster may need longer.
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(command: AvsCommand) -> Result<(), CliError> {
    match command {
        AvsCommand::Join(args) => Box::pin(join::run(*args)).await,
        AvsCommand::Describe(args) => join::describe(*args).await,
        AvsCommand::List(args) => list(&args).await,
        AvsCommand::Add(args) => {
            if start(&args.avs, add_operation(args.bootstrap)).await? && args.bootstrap {
                print_start_block(&args.avs.node.config, &args.avs.name).await;
            }
            Ok(())
        }
        AvsCommand::Pause(args) => pause(&args.node, &args.name).await,
        AvsCommand::Resume(args) => start(&args, "resume").await.map(drop),
        AvsCommand::Remove(args) => {
            let NameArgs { name, node } = args.avs;
            let path = format!("/v1/avs/{name}/remove?force={}", args.force);
            let admin = AdminClient::new(&node.config)?;
            leaving::check(&node.config, &name, None, Step::Remove, args.force || args.ignore_questions).await?;
            let () = admin.post(&path, &()).await?;
            println!("{name} is removed; now delete its [[avs]] section from the configuration");
            Ok(())
        }
        AvsCommand::Logs(args) => logs(&args).await,
    }
}

async fn list(args: &ListArgs) -> Result<(), CliError> {
    let admin = AdminClient::new(&args.node.config)?;
    let entries: Vec<AvsEntry> = admin.get("/v1/avs").await?;
    if args.json {
        crate::json::print(&entries);
        return Ok(());
    }
    // Scripts may expect a line to end with the phase.
    let overview = if std::io::stdout().is_terminal() { overview::fetch(&admin).await.ok() } else { None };
    let rows = overview.map(|overview| overview.avss).unwrap_or_default();
    for entry in entries {
        let headline = rows.iter().find(|row| row.avs == entry.avs).and_then(|row| row.headline.as_ref());
        let why = match (entry.failure, headline) {
            (Some(why), _) => format!("  {}: {}", why.code, why.message),
            (None, Some(headline)) => format!("  {}", one_line(&headline.text)),
            (None, None) => String::new(),
        };
        println!("{:<24} {:<8}{why}", entry.avs, entry.phase.as_str());
    }
    Ok(())
}

pub async fn pause(node: &NodeArgs, avs: &AvsId) -> Result<(), CliError> {
    let admin = AdminClient::new(&node.config)?;
    // A removal begins with a pause, which can still be undone.
    leaving::warn(&node.config, avs, None, Step::Pause).await;
    let () = admin.post(&format!("/v1/avs/{avs}/pause"), &()).await?;
    println!("{avs} is paused");
    Ok(())
}

/// Returns the end of the admin path that adds an AVS.
pub const fn add_operation(is_bootstrap: bool) -> &'static str {
    if is_bootstrap { "add?found=true" } else { "add" }
}

/// Adds or resumes an AVS, and waits until it runs or fails. Returns whether it is running.
async fn start(args: &NameArgs, operation: &str) -> Result<bool, CliError> {
    let admin = AdminClient::new(&args.node.config)?;
    let avs = &args.name;
    let () = admin.post(&format!("/v1/avs/{avs}/{operation}"), &()).await?;
    wait_until_started(&admin, avs).await
}

pub fn say_start_block(avs: &AvsId, block: u64) {
    println!("{avs} answers no question from before block {block}");
}

/// Prints the start block of a cluster that the running node has just bootstrapped. The bootstrap has succeeded, so a
/// failure to read the block is no error.
pub async fn print_start_block(config: &Path, avs: &AvsId) {
    let Ok(node) = NodeClient::new(config) else { return };
    let clock = Env::real().clock;
    let deadline = clock.monotonic() + START_TIMEOUT;
    while let Ok(status) = node.get::<AvsStatus>(&format!("/v1/avs/{avs}/status")).await {
        if let Some(block) = status.start_block {
            say_start_block(avs, block);
        }
        // The settings come with the cluster's first entry.
        if status.settings.is_some() || clock.monotonic() >= deadline {
            return;
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a starting AVS runs or fails, and prints the outcome. Returns whether it is running.
pub async fn wait_until_started(admin: &AdminClient, avs: &AvsId) -> Result<bool, CliError> {
    let clock = Env::real().clock;
    let deadline = clock.monotonic() + START_TIMEOUT;
    loop {
        let entries: Vec<AvsEntry> = admin.get("/v1/avs").await?;
        let Some(entry) = entries.into_iter().find(|entry| entry.avs == *avs) else {
            return Err(StartError::Removed(avs.clone()).into());
        };
        match (entry.phase, entry.failure) {
            (Phase::Failed, Some(failure)) => {
                return Err(
                    StartError::Failed { avs: avs.clone(), code: failure.code, message: failure.message }.into()
                );
            }
            (Phase::Starting, _) if clock.monotonic() < deadline => clock.sleep(POLL_INTERVAL).await,
            (Phase::Starting, _) => {
                println!("{avs} is still starting: `eigenshift avs logs {avs}` shows what it waits for");
                return Ok(false);
            }
            (phase, _) => {
                println!("{avs} is {}", phase.as_str());
                return Ok(phase == Phase::Running);
            }
        }
    }
}

async fn logs(args: &LogsArgs) -> Result<(), CliError> {
    let NameArgs { name, node } = &args.avs;
    let admin = AdminClient::new(&node.config)?;
    let clock = Env::real().clock;
    let mut after = 0;
    loop {
        let page: Page = admin.get(&format!("/v1/avs/{name}/logs?after={after}")).await?;
        if page.lost > 0 {
            println!("... {} older lines are no longer kept", page.lost);
        }
        for line in &page.lines {
            println!("{}", line.text);
        }
        after = page.lines.last().map_or(after, |line| line.number);
        if !args.follow {
            return Ok(());
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}
