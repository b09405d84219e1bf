//! `eigenshift team rehearse --serve`: the chain and the OCI registry of a local network, on which the user launches and joins.

use std::path::Path;

use alloy_primitives::Address;
use eigenshift_chain::{RpcUrl, Wallet};
use eigenshift_env::Env;
use tokio::task::block_in_place;

use super::operator::Operator;
use super::{BLOCK_INTERVAL, CHAIN_ID, LocalnetError, OPERATORS, folder, registry, start_chain};
use crate::dev::endpoint;
use crate::rehearsal::{Rehearsal, RehearseArgs};
use crate::{Error, download};

const VARIABLES: &str = "env";
const NETWORK: &str = "network.toml";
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
    files.extend([VARIABLES, NETWORK, TEAM_KEY].map(str::to_owned));
    let _lock = block_in_place(|| folder::claim_files(&env, dir, &files))?;

    let team = Wallet::random(&env)?;
    let faucet = Wallet::random(&env)?;
    let operators = (1..=OPERATORS).map(|number| Operator::new(number, &env)).collect::<Result<Vec<_>, _>>()?;
    let chain = start_chain(&env, &operators, team.address(), &faucet, factory).await?;
    let rpc = format!("http://{}", endpoint::serve(&env, chain, endpoint::PORT, None).await?);
    let channel = registry::start(&env, None).await.map_err(LocalnetError::System)?;
    println!("deploying EigenLayer's contracts");
    let url: RpcUrl = rpc.parse()?;
    let mut rehearsal = Rehearsal::deploy(&url, &contracts, args.kind(), Some(faucet)).await?;

    let kind = args.kind().name();
    let section = rehearsal.launch_section();
    let network = format!("chain-id = {CHAIN_ID}\nregistry-kind = \"{kind}\"\n\n{}", section.trim_end());
    let mut variables = format!(
        "export ETH_RPC_URL={rpc}\nexport CHANNEL={channel}\nexport JOIN_FLAGS={JOIN_FLAGS}\nexport OWNER={}",
        team.address()
    );
    for Operator { number, account, .. } in &operators {
        variables.push_str(&format!("\nexport OPERATOR_{number}={}", account.address()));
        block_in_place(|| folder::write_key(dir.join(operator_key(*number)), account))?;
    }
    block_in_place(|| folder::write_key(dir.join(TEAM_KEY), &team))?;
    block_in_place(|| folder::write(dir.join(NETWORK), &network))?;
    block_in_place(|| folder::write(dir.join(VARIABLES), &variables))?;

    println!("chain    {rpc}\nchannel  {channel}\nkeys     {}", dir.display());
    println!(
        "`source {}` sets ETH_RPC_URL, CHANNEL, JOIN_FLAGS, OWNER, and OPERATOR_1 to OPERATOR_{OPERATORS}.",
        dir.join(VARIABLES).display()
    );
    println!("The rehearsal is ready. Ctrl-C stops it.");
    loop {
        env.clock.sleep(BLOCK_INTERVAL).await;
        rehearsal.catch_up().await?;
    }
}
