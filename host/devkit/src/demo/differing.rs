//! `eigenshift demo --differing`: each operator reads its own feed contracts. The operators' prices differ slightly, and the last
//! operator's prices are ten times too high.

use alloy_sol_types::SolValue;
use eigenshift_types::Address;

use super::prices::{Column, Row, median};

alloy_sol_types::sol! {
    /// An observation of the plugin `price-oracle-live`.
    struct Quotes { bytes32[] sources; int256[] prices; }
}

/// Adds a copy of the row's prices for each operator. Operator N's prices are N basis points higher.
pub fn widen(row: &Row, operators: u32) -> Row {
    let mut prices = row.prices.clone();
    for operator in 1..=operators {
        let own = |price: i128| {
            if operator == operators { price * 10 } else { price + price * i128::from(operator) / 10_000 }
        };
        prices.extend(row.prices.iter().copied().map(own));
    }
    Row { time: row.time, prices }
}

/// Whether an honest operator can see this price. The demo has fewer than ten operators.
pub fn is_honest(price: i128, recorded: i128) -> bool {
    (recorded..=recorded + recorded / 1000).contains(&price)
}

/// Returns the configuration value `sources` of an operator that has these feed contracts.
pub fn sources(columns: &[Column], feeds: &[Address]) -> String {
    let entries = columns.iter().zip(feeds).map(|(column, feed)| format!("{}@{}={feed}", column.feed, column.source));
    entries.collect::<Vec<_>>().join(" ")
}

/// Returns the median of the sources in one operator's observation.
pub fn price(observation: &[u8]) -> Option<i128> {
    let quotes = <Quotes as SolValue>::abi_decode(observation).ok()?;
    median(quotes.prices.into_iter().filter_map(|price| i128::try_from(price).ok()).collect())
}
