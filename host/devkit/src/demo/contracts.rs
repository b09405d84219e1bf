//! The price oracle's contracts: deploy them, write prices, and read the answers.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue};
use eigenshift_chain::deploy::{Setup, send_and_wait};
use eigenshift_chain::{Chain, Error, LogFilter, Signer, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_node::local::{self, setup};
use eigenshift_node::{Curve, OperatorKeys};
use eigenshift_types::Registry;
use futures::future::try_join_all;

use super::prices::{Feed, Prices, Row};

const FEED: &str = include_str!("../../../../examples/price-oracle/contracts/out/PriceFeed.json");
const ORACLE: &str = include_str!("../../../../examples/price-oracle/contracts/out/PriceOracle.json");

mod abi {
    #![allow(missing_docs, reason = "the contracts document themselves")]
    alloy_sol_types::sol! {
        function addFeed(bytes32 feed, uint32 minSources, uint64 maxAge, bytes32[] names, address[] aggregators);
        function update(int256 answer, uint256 updatedAt);
        function answers(uint32 index) returns (int256 price, uint64 answeredAt, uint32 sources, address submitter);
        event TaskAnswered(uint32 indexed index, bytes32 indexed feed, int256 price, uint32 sources);
    }
}

/// Seconds after which the price oracle no longer accepts a source's price: one day.
const MAX_PRICE_AGE_SECS: u64 = 86_400;

/// Number of blocks in which the contract accepts an answer to a task.
const RESPONSE_WINDOW_BLOCKS: u32 = 10_000;

/// Share of the stake that must sign, in percent.
pub const THRESHOLD: u8 = 67;

/// Addresses of the deployed contracts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    pub registry: Registry,
    /// The price oracle, which is the AVS's service manager.
    pub oracle: Address,
    /// One feed contract for each column of the prices. With `--differing`, each operator's own feeds follow.
    pub feeds: Vec<Address>,
}

/// Encodes a name as the contracts do: 32 bytes, with zeros at the end.
fn name32(name: &str) -> B256 {
    B256::right_padding_from(name.as_bytes().get(..32.min(name.len())).unwrap_or_default())
}

/// Deploys the contracts, and registers the operators with equal stakes in quorum 0 of this project's own registry.
pub async fn deploy(
    chain: &dyn Chain,
    env: &Env,
    owner: &dyn Signer,
    operators: &[OperatorKeys],
    prices: &Prices,
) -> Result<Deployment, Error> {
    let by_owner = setup(chain, env, owner);
    let registry = local::deploy_registry(&by_owner, Curve::Bn254).await?;
    let oracle = deploy_oracle(&by_owner, registry).await?;
    local::register_operators(&by_owner, registry, operators).await?;
    Ok(Deployment { registry: registry.into(), oracle, feeds: deploy_feeds(&by_owner, oracle, prices).await? })
}

/// Deploys the price oracle for quorum 0. The contract `checker` verifies the certificates.
pub async fn deploy_oracle(owner: &Setup<'_>, checker: Address) -> Result<Address, Error> {
    let arguments = (checker, Bytes::from(vec![0_u8]), U256::from(THRESHOLD), U256::from(RESPONSE_WINDOW_BLOCKS));
    owner.deploy(ORACLE, &arguments.abi_encode_params()).await
}

/// Deploys a feed contract for each column of the prices.
pub(super) async fn deploy_columns(owner: &Setup<'_>, prices: &Prices) -> Result<Vec<Address>, Error> {
    let mut feeds = Vec::new();
    for column in &prices.columns {
        let description = format!("{} from {}", column.feed, column.source);
        feeds.push(owner.deploy(FEED, &(description,).abi_encode_params()).await?);
    }
    Ok(feeds)
}

/// Deploys a feed contract for each column of the prices, and adds the feeds to the price oracle.
pub async fn deploy_feeds(owner: &Setup<'_>, oracle: Address, prices: &Prices) -> Result<Vec<Address>, Error> {
    let feeds = deploy_columns(owner, prices).await?;
    for Feed { name, columns } in prices.feeds() {
        let sources = columns.iter().filter_map(|index| Some((prices.columns.get(*index)?, *feeds.get(*index)?)));
        let (names, aggregators) = sources.map(|(column, address)| (name32(&column.source), address)).unzip();
        let call = abi::addFeedCall {
            feed: name32(&name),
            minSources: u32::try_from(columns.len().div_ceil(2)).unwrap_or(1),
            maxAge: MAX_PRICE_AGE_SECS,
            names,
            aggregators,
        };
        owner.send(oracle, call.abi_encode()).await?;
    }
    Ok(feeds)
}

/// Writes a row of prices to the feed contracts, all in one block if they fit.
pub async fn write_row(
    chain: &dyn Chain,
    env: &Env,
    owner: &dyn Signer,
    deployment: &Deployment,
    row: &Row,
) -> Result<(), Error> {
    let next = chain.transaction_count(owner.address()).await?;
    let mut updates = Vec::new();
    for (nonce, (feed, price)) in (next..).zip(deployment.feeds.iter().zip(&row.prices)) {
        let answer = alloy_primitives::I256::try_from(*price).unwrap_or_default();
        let call = abi::updateCall { answer, updatedAt: U256::from(row.time) };
        let request = TransactionRequest::call(*feed, call.abi_encode());
        updates.push(chain.prepare(owner, &request, nonce, 0).await?);
    }
    let timeout = setup(chain, env, owner).timeout;
    let receipts = try_join_all(updates.iter().map(|update| send_and_wait(chain, env, update, timeout))).await?;
    receipts.iter().find(|receipt| !receipt.success).map_or(Ok(()), |failed| Err(Error::TransactionFailed(failed.tx)))
}

/// Reads the price oracle's answer to a task, if it has one.
pub async fn answer(chain: &dyn Chain, oracle: Address, index: u32) -> Result<Option<i128>, Error> {
    let head = chain.head().await?.block;
    let data = chain.call(oracle, abi::answersCall { index }.abi_encode().into(), head.hash).await?;
    let answer = abi::answersCall::abi_decode_returns(&data)
        .map_err(|error| Error::Malformed(format!("answers(uint32): {error}")))?;
    Ok(i128::try_from(answer.price).ok().filter(|_| answer.answeredAt != 0))
}

/// Counts the price oracle's answers to each task, from the block `from` on.
pub async fn count_answer_events(chain: &dyn Chain, oracle: Address, from: u64) -> Result<BTreeMap<u32, usize>, Error> {
    /// Blocks in one request for logs.
    const LOG_RANGE_BLOCKS: u64 = 500;
    let head = chain.head().await?.block.number;
    let mut times = BTreeMap::new();
    let mut start = from;
    while start <= head {
        let to = head.min(start + LOG_RANGE_BLOCKS - 1);
        let filter = LogFilter { address: oracle, topics0: vec![abi::TaskAnswered::SIGNATURE_HASH], from: start, to };
        for log in chain.logs(&filter).await? {
            let index = log.topics.get(1).map(|topic| U256::from_be_bytes(topic.0));
            if let Some(index) = index.and_then(|index| u32::try_from(index).ok()) {
                *times.entry(index).or_default() += 1;
            }
        }
        start = to + 1;
    }
    Ok(times)
}
