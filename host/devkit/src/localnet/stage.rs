//! `eigenshift team rehearse --serve`: the chain and the OCI registry of a local network, and a stand-in for a rollup, on which the user launches and joins.

use std::path::Path;
use std::time::Duration;

use alloy_primitives::Address;
use eigenshift_chain::{RpcUrl, Wallet};
use eigenshift_eigenlayer::bridge::Rollup;
use eigenshift_env::Env;
use tokio::task::block_in_place;

use super::operator::Operator;
use super::{BLOCK_INTERVAL, CHAIN_ID, FIRST_CHAIN, LocalnetError, OPERATORS, folder, registry, start_chain};
use crate::dev::endpoint;
use crate::rehearsal::{Rehearsal, RehearseArgs};
use crate::{Error, download};

const VARIABLES: &str = "env";
const NETWORK: &str = "network.toml";
/// The same for an AVS on the second chain.
const ROLLUP_NETWORK: &str = "rollup.toml";
/// The other id of a development chain, and the block time of Base.
const ROLLUP: (u32, Duration) = (1337, Duration::from_millis(200));
/// As in the OP stack's own development network.
const ROLLUP_PORT: u16 = 9545;
const TEAM_KEY: &str = "team.key";
/// Lets a node reach the registry and the other members. It is one word, because zsh does not split a variable.
const JOIN_FLAGS: &str = "--channel-addresses=127.0.0.1=127.0.0.1";

fn operator_key(number: u8) -> String {
    format!("operator-{number}.key")
}

pub(super) async fn serve(args: &RehearseArgs, factory: Address) -> Result<(), Error> {
    let env = Env::real();
    let contracts = download::contracts(args.yes).await?;
    let dir: &Path = &args.dir;
    let mut files: Vec<String> = (1..=OPERATORS).map(operator_key).collect();
    files.extend([VARIABLES, NETWORK, ROLLUP_NETWORK, TEAM_KEY].map(str::to_owned));
    let _lock = block_in_place(|| folder::claim_files(&env, dir, &files))?;

    let team = Wallet::random(&env)?;
    let faucet = Wallet::random(&env)?;
    let operators = (1..=OPERATORS).map(|number| Operator::new(number, &env)).collect::<Result<Vec<_>, _>>()?;
    let chain = start_chain(&env, FIRST_CHAIN, &operators, team.address(), &faucet, factory).await?;
    let rpc = format!("http://{}", endpoint::serve(&env, chain, endpoint::PORT, None).await?);
    let rollup = start_chain(&env, ROLLUP, &operators, team.address(), &faucet, factory).await?;
    let rollup_rpc = format!("http://{}", endpoint::serve(&env, rollup.clone(), ROLLUP_PORT, None).await?);
    let channel = registry::start(&env, None).await.map_err(LocalnetError::System)?;
    println!("deploying EigenLayer's contracts");
    let url: RpcUrl = rpc.parse()?;
    let mut rehearsal = Rehearsal::deploy(&url, &contracts, args.kind(), Some(faucet)).await?;
    rehearsal.bridge_to(Rollup::Embedded(rollup)).await?;

    let kind = args.kind().name();
    let section = rehearsal.launch_section();
    let network =
        |chain_id: u32| format!("chain-id = {chain_id}\nregistry-kind = \"{kind}\"\n\n{}", section.trim_end());
    let mut variables = format!(
        "export ETH_RPC_URL={rpc}\nexport ROLLUP_RPC_URL={rollup_rpc}\nexport CHANNEL={channel}\nexport JOIN_FLAGS={JOIN_FLAGS}\nexport OWNER={}",
        team.address()
    );
    for Operator { number, account, .. } in &operators {
        variables.push_str(&format!("\nexport OPERATOR_{number}={}", account.address()));
        block_in_place(|| folder::write_key(dir.join(operator_key(*number)), account))?;
    }
    block_in_place(|| folder::write_key(dir.join(TEAM_KEY), &team))?;
    block_in_place(|| folder::write(dir.join(NETWORK), &network(CHAIN_ID)))?;
    if !args.kind().has_tables() {
        block_in_place(|| folder::write(dir.join(ROLLUP_NETWORK), &network(ROLLUP.0)))?;
    }
    block_in_place(|| folder::write(dir.join(VARIABLES), &variables))?;

    println!("chain    {rpc}\nrollup   {rollup_rpc}\nchannel  {channel}\nkeys     {}", dir.display());
    println!(
        "`source {}` sets ETH_RPC_URL, ROLLUP_RPC_URL, CHANNEL, JOIN_FLAGS, OWNER, and OPERATOR_1 to OPERATOR_{OPERATORS}.",
        dir.join(VARIABLES).display()
    );
    println!("The rehearsal is ready. Ctrl-C stops it.");
    loop {
        env.clock.sleep(BLOCK_INTERVAL).await;
        rehearsal.catch_up().await?;
    }
}
