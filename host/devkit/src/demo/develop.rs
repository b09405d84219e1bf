//! `eigenshift devnet`: deploy the price oracle on a local development chain, for the example configurations.
//!
//! The first development account of anvil deploys the contracts. So on a fresh chain they always get the addresses that the example
//! configurations use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use alloy_primitives::Address;
use clap::Args;
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_config::number_parser;
use eigenshift_env::Env;
use eigenshift_node::OperatorKeys;
use serde_json::json;

use super::contracts::{self, Deployment};
use super::prices::{self, Prices, Row};
use crate::{Error, author};

#[derive(Args, Debug)]
pub struct DevelopArgs {
    /// JSON-RPC endpoint of a local development chain (anvil).
    #[arg(long, default_value = "http://127.0.0.1:8545")]
    pub rpc: RpcUrl,
    /// Folder with the operators' keys: operator-N.key and operator-N.bls, N from 1 to 4.
    #[arg(long, value_name = "DIR", default_value = "examples/price-oracle/keys")]
    pub keys: PathBuf,
    /// The row of recorded prices to write to the feeds, from 1.
    #[arg(long, default_value_t = 1, value_parser = number_parser::<u32>(1, None))]
    pub row: u32,
}

/// Number of operators in the example.
const OPERATORS: usize = 4;

/// The number of transactions that the deployer sends before the first feed contract: registry, oracle, allow list, and one stake for each
/// operator.
const FIRST_FEED_NONCE: u64 = 3 + OPERATORS as u64;

/// Computes the contracts' addresses on a fresh chain.
fn expected_deployment(owner: Address, feeds: usize) -> Deployment {
    let feeds = (0..feeds as u64).map(|feed| owner.create(FIRST_FEED_NONCE + feed)).collect();
    Deployment { registry: owner.create(0).into(), oracle: owner.create(1), feeds }
}

/// Deploys the contracts, unless an earlier call did, and writes a row of prices to the feeds. `open` reads an operator's keys from two
/// files: the ECDSA key file and the BLS key file.
pub async fn develop<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    args: DevelopArgs,
    open: impl Fn(&Path, &Path) -> Result<OperatorKeys, E>,
) -> Result<(), Error> {
    author::log("error,openraft=off");
    let env = Env::real();
    let options = EthereumOptions { poll_interval: Duration::from_millis(100), ..EthereumOptions::default() };
    let chain = EthereumChain::connect(&args.rpc, options, &env).await?;
    let owner = anvil::development_wallet()?;
    let prices = Prices::read(None)?;
    let row =
        prices.rows.get(args.row as usize - 1).ok_or(Error::NoSuchRow { row: args.row, rows: prices.rows.len() })?;
    let expected = expected_deployment(owner.address(), prices.columns.len());
    if chain.transaction_count(owner.address()).await? == 0 {
        let file = |number, kind| args.keys.join(format!("operator-{number}.{kind}"));
        let keys = (1..=OPERATORS).map(|number| open(&file(number, "key"), &file(number, "bls")));
        let operators = keys.collect::<Result<Vec<_>, _>>().map_err(|error| Error::Keys(error.into()))?;
        let deployment = contracts::deploy(&chain, &env, &owner, &operators, &prices).await?;
        if deployment != expected {
            return Err(Error::UnexpectedAddresses);
        }
        println!("registry         {}", deployment.registry.address());
        println!("service manager  {}", deployment.oracle);
    }
    // With automine on, anvil may leave an account's queued transactions pending forever, so send them one at a time.
    let mines_at_once = chain.raw_request("anvil_getAutomine", json!([])).await.is_ok_and(|is_on| is_on == true);
    let together = if mines_at_once { 1 } else { usize::MAX };
    for (feeds, prices) in expected.feeds.chunks(together).zip(row.prices.chunks(together)) {
        let part = Deployment { feeds: feeds.to_vec(), ..expected.clone() };
        contracts::write_row(&chain, &env, &owner, &part, &Row { time: row.time, prices: prices.to_vec() }).await?;
    }
    for (column, price) in prices.columns.iter().zip(&row.prices) {
        println!("{}@{}  {}", column.feed, column.source, prices::display(*price));
    }
    Ok(())
}
