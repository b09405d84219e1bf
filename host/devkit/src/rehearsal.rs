//! `eigenshift team rehearse`: play EigenLayer on a local anvil. It deploys the contracts, and delegates stake to each new
//! operator. It either transports operator tables when they change, or pauses their contracts. It also plays the bridge
//! to a second chain. With `--serve`, `localnet` provides the chain.

use std::path::PathBuf;
use std::time::Duration;

use alloy_primitives::{Address, U256};
use clap::Args;
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::registry::table::SetTable;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, RpcUrl, TransactionRequest, Wallet};
use eigenshift_eigenlayer::Contracts;
use eigenshift_eigenlayer::bridge::{Bridge, Rollup};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::network::Network;
use eigenshift_env::Env;
use eigenshift_node::local::setup;
use eigenshift_types::RegistryKind;

use crate::{Error, download, note};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// In the chain's time. Keeps unchanged tables from going stale when the team advances the clock.
const TRANSPORT_INTERVAL_SECONDS: u64 = 86_400;
const ETHER: u128 = 10_u128.pow(18);
const DELEGATED_TOKENS: u128 = 1_000 * ETHER;

#[derive(Args, Debug)]
pub struct RehearseArgs {
    /// JSON-RPC endpoint of a local anvil.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8545")]
    pub rpc: RpcUrl,
    /// JSON-RPC endpoint of a second anvil with --chain-id 1337, which gets the first one's deposits as an OP-stack rollup would.
    #[arg(long, value_name = "URL", conflicts_with = "serve")]
    pub rollup_rpc: Option<RpcUrl>,
    /// Serve two chains and an OCI registry instead of using anvil, and write funded keys for the team and four operators.
    #[arg(long, conflicts_with = "rpc")]
    pub serve: bool,
    /// Folder for the files of --serve. Each start replaces them, and keeps all others.
    #[arg(long, value_name = "DIR", default_value = "rehearsal", requires = "serve")]
    pub dir: PathBuf,
    /// Use `operator-set`, with EigenLayer's operator tables, instead of `stake-registry`.
    #[arg(long, conflicts_with = "ecdsa")]
    pub tables: bool,
    /// Use `ecdsa-operator-set` instead of `stake-registry`.
    #[arg(long)]
    pub ecdsa: bool,
    /// Download EigenLayer's contracts without asking, if they are missing.
    #[arg(long)]
    pub yes: bool,
}

impl RehearseArgs {
    pub(crate) const fn kind(&self) -> RegistryKind {
        match (self.tables, self.ecdsa) {
            (_, true) => RegistryKind::EcdsaOperatorSet,
            (true, _) => RegistryKind::OperatorSet,
            _ => RegistryKind::StakeRegistry,
        }
    }
}

pub(crate) struct Rehearsal {
    env: Env,
    chain: EthereumChain,
    network: Network,
    kind: RegistryKind,
    /// Owns EigenLayer's contracts. It is none of anvil's accounts, whose nonces belong to the team.
    owner: Wallet,
    /// Funds new accounts on a chain that is not anvil.
    faucet: Option<Wallet>,
    /// The first block that has not been searched for new operators.
    next_block: u64,
    transported: Vec<SetTable>,
    transported_at: u64,
    bridge: Option<Bridge>,
}

/// Runs until the process is stopped, or the chain is gone.
pub async fn run(args: RehearseArgs) -> Result<(), Error> {
    let contracts = download::contracts(args.yes).await?;
    let mut rehearsal = Rehearsal::deploy(&args.rpc, &contracts, args.kind(), None).await?;
    if let Some(url) = &args.rollup_rpc {
        let rollup = connect(url, &rehearsal.env).await?;
        if rollup.chain_id() == rehearsal.chain.chain_id() {
            return Err(Error::SameChain);
        }
        anvil::fund(&rollup, &[rehearsal.owner.address()], U256::from(ETHER)).await.map_err(Error::NotAnvil)?;
        rehearsal.bridge_to(Rollup::Anvil(rollup)).await?;
    }
    println!("{}", rehearsal.launch_section());
    println!(
        "# Put this section into your launch file, set registry-kind = \"{}\", and keep this command running.",
        args.kind().name()
    );
    if let Some(bridge) = &rehearsal.bridge {
        println!("# Chain {} gets the deposits of the portal {}", bridge.rollup.chain().chain_id(), bridge.portal);
    }
    println!("# Anybody may call mint(address,uint256) on the token {}", rehearsal.network.source.core.token);
    loop {
        rehearsal.env.clock.sleep(ROUND_INTERVAL).await;
        rehearsal.catch_up().await?;
    }
}

async fn connect(rpc: &RpcUrl, env: &Env) -> Result<EthereumChain, Error> {
    let options = EthereumOptions { poll_interval: POLL_INTERVAL, ..EthereumOptions::default() };
    EthereumChain::connect(rpc, options, env).await.map_err(Error::NotAnvil)
}

async fn funded_account(
    chain: &EthereumChain,
    env: &Env,
    faucet: Option<&Wallet>,
) -> Result<Wallet, eigenshift_chain::Error> {
    let wallet = Wallet::random(env)?;
    let value = U256::from(1_000 * ETHER);
    if let Some(faucet) = faucet {
        let transfer = TransactionRequest { to: Some(wallet.address()), value, ..TransactionRequest::default() };
        setup(chain, env, faucet).run(&transfer).await?;
    } else {
        anvil::fund(chain, &[wallet.address()], value).await?;
    }
    Ok(wallet)
}

impl Rehearsal {
    pub(crate) async fn deploy(
        rpc: &RpcUrl,
        contracts: &Contracts,
        kind: RegistryKind,
        faucet: Option<Wallet>,
    ) -> Result<Self, Error> {
        let env = Env::real();
        let chain = connect(rpc, &env).await?;
        let owner = funded_account(&chain, &env, faucet.as_ref()).await.map_err(Error::NotAnvil)?;
        let next_block = chain.head().await?.block.number;
        let network = Network::deploy(&Deployer::new(&setup(&chain, &env, &owner), contracts).await?).await?;
        if !kind.has_tables() {
            network.pause_tables(&setup(&chain, &env, &owner)).await?;
        }
        Ok(Self {
            env,
            chain,
            network,
            kind,
            owner,
            faucet,
            next_block,
            transported: Vec::new(),
            transported_at: 0,
            bridge: None,
        })
    }

    /// The faucet, or else the owner, must have ether on the rollup.
    pub(crate) async fn bridge_to(&mut self, rollup: Rollup) -> Result<(), Error> {
        let payer = self.faucet.as_ref().unwrap_or(&self.owner);
        let second = setup(rollup.chain(), &self.env, payer);
        self.bridge = Some(Bridge::open(&setup(&self.chain, &self.env, payer), &second, rollup.clone()).await?);
        Ok(())
    }

    pub(crate) fn launch_section(&self) -> String {
        let chain_id = self.chain.chain_id();
        match self.kind {
            RegistryKind::StakeRegistry => self.network.stake_section(chain_id),
            kind => self.network.launch_section(chain_id, kind.is_ecdsa()),
        }
    }

    pub(crate) const fn kind(&self) -> RegistryKind {
        self.kind
    }

    /// Reacts to the blocks since the last call. Fails only if the chain is gone.
    pub(crate) async fn catch_up(&mut self) -> Result<(), Error> {
        let head = self.chain.head().await?;
        // One team's broken calculator, or a table that changes during a transport, must not end the rehearsal.
        if let Err(error) = self.round(head.block.number, head.timestamp).await {
            note(&error.to_string());
        }
        Ok(())
    }

    async fn round(&mut self, head: u64, now: u64) -> Result<(), Error> {
        if let Some(bridge) = &mut self.bridge {
            bridge.carry(&self.chain).await?;
        }
        if head < self.next_block {
            return Ok(());
        }
        let operators = self.network.new_operators(&self.chain, self.next_block, head).await?;
        self.next_block = head + 1;
        for operator in operators {
            if let Err(error) = self.delegate_to(operator).await {
                note(&format!("cannot delegate to {operator}: {error}"));
            }
        }
        if !self.kind.has_tables() {
            return Ok(());
        }
        let tables = self.network.tables(&self.chain).await?;
        let is_due = tables != self.transported || now >= self.transported_at + TRANSPORT_INTERVAL_SECONDS;
        if is_due && !tables.is_empty() {
            self.network.transport(&setup(&self.chain, &self.env, &self.owner)).await?;
            self.transported = tables;
            self.transported_at = now;
            note("transported the operator tables");
        }
        Ok(())
    }

    async fn delegate_to(&self, operator: Address) -> Result<(), Error> {
        let staker = funded_account(&self.chain, &self.env, self.faucet.as_ref()).await?;
        self.network.delegate(&setup(&self.chain, &self.env, &staker), operator, DELEGATED_TOKENS).await?;
        note(&format!("delegated {} tokens to {operator}", DELEGATED_TOKENS / ETHER));
        Ok(())
    }
}
