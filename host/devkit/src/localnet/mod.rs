//! `eigenshift team localnet`: a launched AVS with four node processes, on one machine.
//!
//! This process serves the chain and an OCI registry. For everything else, it runs the commands of a real team and real operators, so the
//! network cannot drift from production.
//!
//! - `launch_file` derives the local launch file. `operator` joins one node. `registry` serves the channel.
//! - `process` runs the commands, and ends them when this one ends. `folder` has their files.
//! - `stage` serves only two chains and the registry, for `team rehearse --serve`.

mod error;
mod folder;
mod launch_file;
mod operator;
mod process;
mod registry;
mod stage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use alloy_primitives::{Address, U256};
use clap::Args;
use eigenshift_chain::ethereum::anvil::{DEVELOPMENT_ACCOUNTS, development_wallet};
use eigenshift_chain::{EmbeddedChain, EmbeddedOptions, RpcUrl, TransactionRequest, Wallet};
use eigenshift_env::Env;
use eigenshift_env::files::file_io_error;
use eigenshift_env::real::termination;
use eigenshift_node::local::setup;
use eigenshift_types::RegistryKind;
use futures::future::LocalBoxFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::block_in_place;

pub use self::error::LocalnetError;
use self::launch_file::LaunchFile;
use self::operator::{Node, Operator};
use self::process::Process;
use crate::author::contract::{Contract, Names, Phase, sender};
use crate::author::project::Project;
use crate::author::{self, AuthorError};
use crate::cluster::embedded_options;
use crate::dev::endpoint;
use crate::rehearsal::{Rehearsal, RehearseArgs};
use crate::{Error, download, note};

const CHAIN_ID: u32 = 31_337;
/// The fewest equal operators that tolerate one failure at the default threshold.
const OPERATORS: u8 = 4;
/// One ether.
const UPKEEP_WEI: u64 = 1_000_000_000_000_000_000;
const BLOCK_INTERVAL: Duration = Duration::from_millis(500);
const FIRST_CHAIN: (u32, Duration) = (CHAIN_ID, BLOCK_INTERVAL);
/// More than a day, the default response window: an open question needs the state of its block.
const HISTORY_BLOCKS: u64 = 200_000;
/// The creation code of the standard CREATE2 factory, which public chains and anvil already have.
const FACTORY_ARTIFACT: &str = "{\"bytecode\":\"0x604580600e600039806000f350fe\
    7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffe0\
    3601600081602082378035828234f58015156039578182fd5b8082525050506014600cf3\"}";

#[derive(Args, Debug)]
pub struct LocalnetArgs {
    /// The launch file. The network uses a copy with local accounts. [default: the project's launch.toml, if it has one]
    #[arg(value_name = "LAUNCH_FILE")]
    file: Option<PathBuf>,
    /// The folder of the built plugin.
    #[arg(long, value_name = "DIR", default_value = ".")]
    project: String,
    /// Folder for the network's keys, configurations and logs. Each start empties it.
    #[arg(long, value_name = "DIR", default_value = "localnet")]
    dir: String,
    /// Give each operator's plugin the secret NAME, which is in FILE. May be repeated.
    #[arg(long = "secret", value_name = "NAME=FILE")]
    secrets: Vec<String>,
    /// Further flags for each operator's `avs join`, such as --set and --chain-rpc.
    #[arg(last = true, value_name = "JOIN_FLAGS")]
    join_flags: Vec<String>,
}

struct Network {
    env: Env,
    /// An absolute path.
    folder: String,
    id: String,
    chain: EmbeddedChain,
    rpc: String,
    channel: String,
    rehearsal: Option<Rehearsal>,
    /// The owner and publisher.
    team: Wallet,
}

/// Runs until the process receives a signal. `factory` is where a launch expects the CREATE2 factory.
pub fn run(args: LocalnetArgs, factory: Address) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move { until_signal(serve(&args, factory)).await })
}

/// Like [`run`], for `team rehearse --serve`.
pub fn run_rehearsal(args: RehearseArgs, factory: Address) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move { until_signal(stage::serve(&args, factory)).await })
}

async fn until_signal(serving: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    // Nodes ignore SIGHUP, so they would outlive a closed terminal.
    let mut hangups = signal(SignalKind::hangup()).map_err(LocalnetError::System)?;
    tokio::select! {
        // Installs the handlers before the first child starts. Dropping the last branch ends all children.
        biased;
        () = termination() => Ok(()),
        _ = hangups.recv() => Ok(()),
        ended = serving => ended,
    }
}

async fn serve(args: &LocalnetArgs, factory: Address) -> Result<(), Error> {
    let env = Env::real();
    let project = Path::new(&args.project);
    let plugin = block_in_place(|| Project::at(project).bundle())?;
    let file = block_in_place(|| {
        let path = args.file.clone().or_else(|| Some(project.join("launch.toml")).filter(|path| path.exists()));
        LaunchFile::read(path.as_deref(), project, &plugin.manifest.name)
    })?;
    let own = block_in_place(|| Contract::with_setup(project))?.inspect(Contract::explain_reverts);
    // The setup's addresses depend on its sender, and its calls need the owner's rights.
    let team = if own.is_some() { sender()? } else { development_wallet()? };
    let dir = std::path::absolute(&args.dir).map_err(|error| file_io_error(Path::new(&args.dir), &error))?;
    let _lock = block_in_place(|| folder::claim(&env, &dir))?;

    println!("compiling {} {}", plugin.manifest.name, plugin.manifest.version);
    let host = block_in_place(|| author::host(&env))?;
    host.precompile(plugin.bundle.component().to_vec()).await.map_err(AuthorError::Load)?;
    let channel = registry::start(&env, Some(host)).await.map_err(LocalnetError::System)?;

    let operators = (1..=OPERATORS).map(|number| Operator::new(number, &env)).collect::<Result<Vec<_>, _>>()?;
    let faucet = Wallet::random(&env)?;
    let chain = start_chain(&env, FIRST_CHAIN, &operators, team.address(), &faucet, factory).await?;
    let address = endpoint::serve(&env, chain.clone(), endpoint::PORT, None).await?;
    let rpc = format!("http://{address}");
    let kinds = [RegistryKind::StakeRegistry, RegistryKind::OperatorSet, RegistryKind::EcdsaOperatorSet];
    let rehearsal = match kinds.into_iter().find(|kind| kind.name() == file.text("registry-kind")) {
        Some(kind) => rehearse(&rpc, kind, faucet).await?,
        None => None,
    };
    let id = file.text("id").to_owned();
    let mut network = Network { env, folder: dir.display().to_string(), id, chain, rpc, channel, rehearsal, team };

    let fork = file.fork();
    let contract = match &own {
        Some(own) => network.launch_with_setup(own, file, &operators, &args.project).await?,
        None => network.launch(file, &operators, &args.project).await?,
    };
    println!("launched {} at {contract}", network.id);
    let mut flags: Vec<&str> = args.join_flags.iter().map(String::as_str).collect();
    for secret in &args.secrets {
        flags.extend(["--secret", secret.as_str()]);
    }
    let mut nodes: Vec<Node> = Vec::new();
    for operator in &operators {
        let member = nodes.first().map(|node| node.url.clone());
        let node = operator.join(&mut network, member.as_deref(), &flags).await?;
        let number = operator.number;
        let log = format!("{}/node-{number}/node.log", args.dir);
        println!("node {number} has joined: process {}, log {log}, id {} in diagnostics", node.process.id(), node.id);
        nodes.push(node);
    }
    let page = nodes.first().map(|node| node.url.clone()).unwrap_or_default();
    network.publish(&page, &contract).await?;
    network.play_eigenlayer().await?;
    if network.rehearsal.as_ref().is_some_and(|rehearsal| rehearsal.kind() == RegistryKind::StakeRegistry) {
        network.count_stake(&nodes).await?;
    }
    // Only now, so that the setup is the same for every project.
    network.chain.set_fork(fork).await?;
    println!("gas prices of {fork:?}");
    println!("chain   {}\npage    {page}", network.rpc);
    println!("`source {}/env` sets ETH_RPC_URL, CONTRACT, TEAM_KEY, DESCRIPTOR and CHANNEL.", args.dir);
    println!("The network is ready. Ctrl-C stops it.");
    loop {
        network.env.clock.sleep(BLOCK_INTERVAL).await;
        // The team may kill a node to see the others continue.
        for node in nodes.extract_if(.., |node| node.process.has_ended()) {
            note(&format!("a node has stopped: see {}", node.process.log.display()));
        }
        if let Err(error) = network.play_eigenlayer().await {
            note(&error.to_string());
        }
    }
}

async fn start_chain(
    env: &Env,
    (chain_id, block_interval): (u32, Duration),
    operators: &[Operator],
    team: Address,
    faucet: &Wallet,
    factory: Address,
) -> Result<EmbeddedChain, Error> {
    let mut funded = DEVELOPMENT_ACCOUNTS.to_vec();
    funded.extend([team, faucet.address()]);
    for operator in operators {
        funded.extend([operator.account.address(), operator.sender.address()]);
    }
    let options = EmbeddedOptions {
        chain_id: chain_id.into(),
        block_interval,
        history: HISTORY_BLOCKS,
        ..embedded_options(env, funded)
    };
    let chain = EmbeddedChain::start(options, env)?;
    chain.set_automine(true).await?;
    let deployed = setup(&chain, env, faucet).deploy(FACTORY_ARTIFACT, &[]).await?;
    chain.copy_contract(deployed, factory).await?;
    Ok(chain)
}

/// Deploys EigenLayer's contracts, if the user has them or agrees to their download.
async fn rehearse(rpc: &str, kind: RegistryKind, faucet: Wallet) -> Result<Option<Rehearsal>, Error> {
    let contracts = match download::contracts(false).await {
        Err(Error::NoEigenLayer) => {
            note("EIGENSHIFT_EIGENLAYER is not set, so `operator-registry` stands in for the operator set");
            return Ok(None);
        }
        read => read?,
    };
    println!("deploying EigenLayer's contracts");
    let rpc: RpcUrl = rpc.parse()?;
    Rehearsal::deploy(&rpc, &contracts, kind, Some(faucet)).await.map(Some)
}

impl Network {
    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder)
    }

    fn descriptor(&self) -> String {
        self.path(&format!("{}.toml", self.id))
    }

    /// Runs a command to its successful end. The next command overwrites its output.
    async fn run(&self, args: &[&str]) -> Result<Process, LocalnetError> {
        let mut process = Process::start(&self.folder, args, Path::new(&self.path("command.log")))?;
        if process.wait(&self.env).await?.success() { Ok(process) } else { Err(process.failure()) }
    }

    /// Refreshes the stake registry before any node can, so that all stake counts from the first question on. Then funds their upkeep.
    async fn count_stake(&self, nodes: &[Node]) -> Result<(), Error> {
        let descriptor = self.descriptor();
        let key = self.path("team.key");
        self.run(&["registry", "refresh", "--for", &descriptor, "--rpc", &self.rpc, "--key", &key, "--yes"]).await?;
        for node in nodes {
            let account = node.process.value("upkeep ")?;
            let transfer = TransactionRequest {
                to: account.parse().ok(),
                value: U256::from(UPKEEP_WEI),
                ..TransactionRequest::default()
            };
            setup(&self.chain, &self.env, &self.team).run(&transfer).await?;
        }
        Ok(())
    }

    async fn play_eigenlayer(&mut self) -> Result<(), Error> {
        match &mut self.rehearsal {
            Some(rehearsal) => rehearsal.catch_up().await,
            None => Ok(()),
        }
    }

    /// Launches between the entries `[[before]]` and `[[after]]` of `contract.toml`.
    async fn launch_with_setup(
        &self,
        own: &Contract,
        mut file: LaunchFile,
        operators: &[Operator],
        project: &str,
    ) -> Result<String, Error> {
        let mut names = Names::before_launch();
        own.set_up(Phase::Before, &self.chain, &self.env, &mut names).await?;
        file.resolve(&names);
        let contract = self.launch(file, operators, project).await?;
        let mut names = block_in_place(|| launch_file::launched(names, Path::new(&self.path("launch.lock"))))?;
        own.set_up(Phase::After, &self.chain, &self.env, &mut names).await?;
        own.describe_setup(&names).iter().for_each(|line| println!("{line}"));
        Ok(contract)
    }

    /// Deploys the contracts, and publishes the first release. Returns the address of the team's contract.
    async fn launch(&self, file: LaunchFile, operators: &[Operator], project: &str) -> Result<String, Error> {
        let team = &self.team;
        let eigenlayer = self.rehearsal.as_ref().map(Rehearsal::launch_section);
        let text = file.localize(team.address(), &self.channel, operators, eigenlayer.as_deref());
        let path = self.path("launch.toml");
        let key = self.path("team.key");
        block_in_place(|| folder::write(&path, &text))?;
        block_in_place(|| folder::write_key(&key, team))?;

        let launched = self.run(&["team", "launch", &path, "--rpc", &self.rpc, "--key", &key]).await?;
        let contract = launched.value("# service manager ")?;
        let chain_id = CHAIN_ID.to_string();
        let first = self.path("first-release.wasm");
        let mut release: Vec<&str> = vec!["plugin", "release", project, "--sequence", "0", "--out", &first];
        release.extend_from_slice(&["--id", &self.id, "--chain-id", &chain_id, "--service-manager", &contract]);
        release.extend_from_slice(&["--publisher-key", &key]);
        self.run(&release).await?;
        self.run(&["team", "launch", &path, "--rpc", &self.rpc, "--release", &first]).await?;
        Ok(contract)
    }

    /// Adds the cluster to the descriptor, and writes the variables for the team's shell.
    async fn publish(&self, member: &str, contract: &str) -> Result<(), Error> {
        let Self { id, rpc, channel, .. } = self;
        let descriptor = self.descriptor();
        self.run(&["avs", "describe", "--member", member, "--id", id, "--channel", channel, "--out", &descriptor])
            .await?;
        let quoted = descriptor.replace('\'', r"'\''");
        let key = hex::encode(self.team.to_bytes().as_slice());
        let variables = format!(
            "export ETH_RPC_URL={rpc}\nexport CONTRACT={contract}\nexport TEAM_KEY=0x{key}\n\
             export DESCRIPTOR='{quoted}'\nexport CHANNEL={channel}"
        );
        Ok(block_in_place(|| folder::write(self.path("env"), &variables))?)
    }
}
