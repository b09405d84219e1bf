//! `eigenshift run`: run one node with the AVSs of its configuration.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use eigenshift_env::Env;
use eigenshift_env::real::termination;
use eigenshift_node::{Logs, Node, NodeError, Phase};
use eigenshift_plugin::{Compiler, compile};
use eigenshift_service::{Reloader, Running, ServiceError, Startup, config};
use eigenshift_types::AvsId;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::avs::{POLL_INTERVAL, say_start_block};
use crate::shutdown::Shutdown;
use crate::{CliError, doctor, systemd};

/// How long `--doctor` waits for an AVS that is starting, which includes compiling its plugin.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// After this time, `--doctor` says what it waits for.
const NOTICE_DELAY: Duration = Duration::from_secs(15);
/// How much longer `--doctor` waits for an AVS that does not join its cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Lets a new member catch up before `--doctor` examines it.
const CATCH_UP_DELAY: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct RunArgs {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE", default_value = config::FILE)]
    pub config: PathBuf,
    /// Bootstrap this AVS's cluster with the settings in `[avs.cluster]`. Do this once, on one node. Omit the flag on all other
    /// starts, including that node's restarts.
    #[arg(long, value_name = "ID")]
    pub bootstrap: Vec<AvsId>,
    /// Show the findings of `doctor` once this AVS has joined its cluster. `avs join` ends with this.
    #[arg(long, value_name = "ID", hide = true)]
    pub doctor: Option<AvsId>,
}

/// Why `eigenshift run` cannot start the node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error("cannot handle signals: {0}")]
    Signals(std::io::Error),
    #[error("cannot find the path of this program: {0}")]
    OwnPath(std::io::Error),
}

/// Runs the node until the process receives a signal or a fatal error occurs.
pub async fn run(args: RunArgs) -> Result<(), CliError> {
    // Subscribe before reading the file: SIGHUP must neither end the process, nor be lost while the node starts.
    let hangups = signal(SignalKind::hangup()).map_err(RunError::Signals)?;
    // Start before decrypting the keys: with many AVSs, that takes longer than the watchdog timeout.
    systemd::start_watchdog();
    let startup = Startup::read(&args.config)?.bootstrap(args.bootstrap.clone())?;
    let section = &startup.config().node;
    let logs = Logs::default();
    let filter = section.log.as_deref().unwrap_or("info");
    crate::logs::install(filter, section.log_format, logs.clone(), &section.data_dir).map_err(NodeError::Threads)?;
    if !eigenshift_env::platform::SUPPORTS_PRODUCTION {
        tracing::warn!("the plugin compiler is not isolated on this system; run nodes with real keys on Linux");
    }
    let opened = tokio::task::block_in_place(|| startup.open_files())?;
    let shutdown = Shutdown::on_signal().await.map_err(NodeError::Threads)?;
    let compiler = Compiler::this_executable([compile::CHILD.into()]).map_err(RunError::OwnPath)?;
    let Running { node, serving, reloader, .. } = opened.start(compiler, logs).await?;
    let exit_error = tokio::select! {
        why = serving => Some(why),
        () = shutdown.begun() => None,
        () = reload_on_hangups(hangups, reloader.as_ref()) => None,
        () = print_start_blocks(&node, args.bootstrap) => None,
        () = examine_once_joined(&node, args.doctor, &args.config) => None,
    };
    if matches!(exit_error, Some(ServiceError::Fatal(_))) {
        shutdown.begin();
        node.kill();
    } else {
        shutdown.stop(&Env::real(), node, exit_error.is_none(), termination()).await;
    }
    exit_error.map_or(Ok(()), |why| Err(why.into()))
}

/// Prints the start block of each of these AVSs once its cluster exists. Never returns.
async fn print_start_blocks(node: &Node, mut avss: Vec<AvsId>) {
    let clock = Env::real().clock;
    let start_block =
        |avs: &AvsId| node.running(avs)?.read(|state| state.cluster.as_ref().map(|cluster| cluster.start_block));
    while !avss.is_empty() {
        clock.sleep(POLL_INTERVAL).await;
        avss.retain(|avs| {
            let Some(block) = start_block(avs) else { return true };
            let avs = avs.clone();
            // Output that nobody reads must not block the node.
            let _ = std::thread::Builder::new().name("output".to_owned()).spawn(move || say_start_block(&avs, block));
            false
        });
    }
    std::future::pending().await
}

/// Runs `doctor` in another process, once the AVS has a cluster or has failed to get one. Never returns.
async fn examine_once_joined(node: &Node, avs: Option<AvsId>, config: &Path) {
    if let (Some(avs), Ok(program)) = (avs, std::env::current_exe()) {
        let clock = Env::real().clock;
        let start = clock.monotonic();
        let is_starting = || node.list().iter().any(|entry| entry.avs == avs && entry.phase == Phase::Starting);
        let mut notice = Some(format!(
            "{avs} is still starting: compiling its plugin can take minutes. The checks follow when it has joined. To run them now: \
             eigenshift doctor --config {}",
            config.display()
        ));
        while is_starting() && clock.monotonic() < start + START_TIMEOUT {
            if let Some(text) = notice.take_if(|_| clock.monotonic() >= start + NOTICE_DELAY) {
                // Output that nobody reads must not block the node.
                let _ = std::thread::Builder::new().name("output".to_owned()).spawn(move || println!("{text}"));
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        let deadline = clock.monotonic() + JOIN_TIMEOUT;
        let has_joined = || node.running(&avs).is_some_and(|handle| handle.read(|state| state.cluster.is_some()));
        while !has_joined() && clock.monotonic() < deadline {
            clock.sleep(POLL_INTERVAL).await;
        }
        clock.sleep(CATCH_UP_DELAY).await;
        let config = config.to_owned();
        let examine = move || doctor::run_after_join(Command::new(program), &config);
        let _ = std::thread::Builder::new().name("doctor".to_owned()).spawn(examine);
    }
    std::future::pending().await
}

/// Reloads the clients of applications at each SIGHUP. Never returns.
async fn reload_on_hangups(mut hangups: Signal, reloader: Option<&Reloader>) {
    while hangups.recv().await.is_some() {
        match reloader {
            Some(reloader) => reloader.reload().await,
            None => tracing::info!("ignoring SIGHUP: the node started without [applications]; SIGTERM stops it"),
        }
    }
    std::future::pending().await
}
