//! Each operator reads a feed's sources from the locations that it has configured. All sign the median of each source.

use eigenshift_guest::alloy_primitives::I256;
use eigenshift_guest::alloy_primitives::aliases::U80;
use eigenshift_guest::{
    Address, Chain, Observe, Observed, Question, Task as LoggedTask, TaskError, abi_payload, config, http, majority,
    sol, warn, within,
};
use serde_json::Value;

use crate::contracts::{PriceOracle, Response, Source, Task};
use crate::{PriceOraclePlugin, check_task, name, no_price, read};

/// More than half of the observers' stake must be within this distance of the median.
const TOLERANCE_BASIS_POINTS: u32 = 100;

const DECIMALS: usize = 8;

sol! {
    /// One operator's observation: a price with 8 decimals for each source, or 0 if it could not read the source.
    #[derive(Debug, PartialEq)]
    struct Quotes { bytes32[] sources; int256[] prices; }
}
abi_payload!(Quotes);

impl Observe for PriceOraclePlugin {
    type Observation = Quotes;

    fn observe(asked: &Question<Task>, chain: &Chain) -> Result<Quotes, TaskError> {
        let feed = asked.request.feed;
        let sources = chain.call(asked.service.service_manager, &PriceOracle::feedSourcesCall { feed })?.sources;
        let locations = config::get("sources")?.unwrap_or_default();
        let mut prices: Vec<I256> = Vec::with_capacity(sources.len());
        for source in &sources {
            let key = format!("{}@{}=", name(feed), name(source.name));
            let location = locations.split_whitespace().find_map(|entry| entry.strip_prefix(key.as_str()));
            prices.push(quote(source, location, chain).unwrap_or_else(|why| {
                warn!("skipped the source {}: {why}", name(source.name));
                I256::ZERO
            }));
        }
        if !prices.iter().any(|price| price.is_positive()) {
            return Err(TaskError::Other(format!("no source of {} has a price", name(feed))));
        }
        Ok(Quotes { sources: sources.iter().map(|source| source.name).collect(), prices })
    }

    fn combine(task: &LoggedTask<Task>, seen: &[Observed<Quotes>]) -> Result<Vec<Response>, TaskError> {
        check_task(task)?;
        // `combine` cannot read the contract. All honest operators have read the same names there.
        let sources = majority(seen, |quotes| quotes.sources.clone())?;
        let mut responses = Vec::new();
        for (position, source) in sources.into_iter().enumerate() {
            // Operators without a price count, too. Otherwise one Byzantine operator could price a source that is down.
            let price_of = |quotes: &Quotes| quotes.prices.get(position).copied().unwrap_or_default();
            match within(seen, price_of, TOLERANCE_BASIS_POINTS) {
                Ok(price) if price.is_positive() => responses.push(Response {
                    taskIndex: task.index,
                    source,
                    price,
                    roundId: U80::ZERO,
                    updatedAt: task.reference_time,
                }),
                _ => {
                    warn!("skipped the source {}: the operators disagree on its price", name(source));
                    responses.push(no_price(task.index, source));
                }
            }
        }
        if responses.iter().all(|response| response.price.is_zero()) {
            return Err(TaskError::Other(format!(
                "the operators disagree on every price of {}",
                name(task.request.feed)
            )));
        }
        Ok(responses)
    }
}

/// Reads a source at a URL, at a contract's address, or else at the contract that the oracle names.
fn quote(source: &Source, location: Option<&str>, chain: &Chain) -> Result<I256, TaskError> {
    let aggregator = match location {
        None => source.aggregator,
        Some(url) if url.starts_with("http") => return fetch_price(url),
        Some(text) => text
            .parse::<Address>()
            .map_err(|_| TaskError::Other("write an address or a URL in `sources`".to_owned()))?,
    };
    Ok(read(0, &Source { name: source.name, aggregator }, chain)?.price)
}

/// Fetches JSON from a service. The part after `#` is a JSON pointer to the price (RFC 6901).
fn fetch_price(location: &str) -> Result<I256, TaskError> {
    let (url, pointer) = location.split_once('#').unwrap_or((location, ""));
    let json = serde_json::from_slice::<Value>(&http::get(url)?).unwrap_or_default();
    let price = match json.pointer(pointer) {
        Some(Value::String(text)) => decimal(text),
        Some(Value::Number(number)) => number.as_f64().and_then(|number| decimal(&format!("{number:.DECIMALS$}"))),
        _ => None,
    };
    price.ok_or_else(|| TaskError::Other(format!("the service sent no JSON with a price at {pointer:?}")))
}

/// Parses a number such as `1.1561`, truncated to 8 decimals.
fn decimal(text: &str) -> Option<I256> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let units: i128 = format!("{whole}{fraction:0<DECIMALS$.DECIMALS$}").parse().ok()?;
    I256::try_from(units).ok()
}
