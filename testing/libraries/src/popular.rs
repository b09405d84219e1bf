//! One case for each widely used crate that does no I/O. Those of `chrono` and `rand` are in `platform`.

use std::io::{Read as _, Write as _};

use anyhow::Context as _;
use base64::Engine as _;
use bytes::Buf as _;
use itertools::Itertools as _;
use sha2::Digest as _;

use crate::Outcome;

#[derive(serde::Deserialize)]
struct Order {
    price: u64,
    amount: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("no such place: {0}")]
struct UnknownPlace(String);

bitflags::bitflags! {
    struct Access: u8 {
        const READ = 1;
        const WRITE = 2;
        const RUN = 4;
    }
}

/// Passes the records of the crate `log` to the operator's log.
struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        eigenshift_guest::info!("log says {}", record.args());
    }

    fn flush(&self) {}
}

pub fn run(case: &str, input: &str) -> Outcome {
    let words = || input.split(' ');
    Ok(match case {
        "anyhow" => input.parse::<u8>().context("no byte").map_or_else(|error| format!("{error:#}"), |_| String::new()),
        "base64" => base64::engine::general_purpose::STANDARD.encode(input),
        "bitflags" => Access::from_bits_truncate(input.parse()?).iter_names().map(|(name, _)| name).join("|"),
        "bytes" => bytes::Bytes::copy_from_slice(input.as_bytes()).slice(1..).try_get_u16()?.to_string(),
        "flate2" => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(input.repeat(1000).as_bytes())?;
            let compressed = encoder.finish()?;
            let mut text = String::new();
            flate2::read::GzDecoder::new(compressed.as_slice()).read_to_string(&mut text)?;
            format!("{} {}", compressed.len() < 100, text.matches(input).count())
        }
        "hashbrown" => words().collect::<hashbrown::HashSet<_>>().len().to_string(),
        "hex" => hex::encode(input),
        "indexmap" => words().collect::<indexmap::IndexSet<_>>().iter().join(" "),
        "itertools" => words().unique().sorted().join(" "),
        "log" => {
            // Fails harmlessly if an earlier call of this instance has set the logger.
            let _ = log::set_logger(&Logger);
            log::set_max_level(log::LevelFilter::Info);
            log::info!("{input}");
            log::max_level().to_string()
        }
        "num-bigint" => input.parse::<num_bigint::BigUint>()?.pow(100).to_string(),
        "once_cell" => {
            let cell = once_cell::sync::OnceCell::new();
            words().map(|word| *cell.get_or_init(|| word)).join(" ")
        }
        "regex" => regex::Regex::new(r"(\d{4})-(\d\d)")?.replace_all(input, "$2/$1").into_owned(),
        "semver" => words().map(semver::Version::parse).process_results(|versions| versions.sorted().join(" "))?,
        "serde" => {
            let order: Order = serde_json::from_str(input)?;
            (order.price * order.amount).to_string()
        }
        "serde_json" => serde_json::from_str::<serde_json::Value>(input)?.to_string(),
        "sha2" => hex::encode(sha2::Sha256::digest(input)),
        "smallvec" => {
            let collected: smallvec::SmallVec<[&str; 2]> = words().collect();
            format!("{} {}", collected.spilled(), collected.concat())
        }
        "thiserror" => UnknownPlace(input.to_owned()).to_string(),
        "time" => time::OffsetDateTime::now_utc().date().to_string(),
        "url" => url::Url::parse(input)?.join("../c d")?.to_string(),
        "uuid" => uuid::Uuid::new_v4().to_string(),
        _ => return Err("unknown case".into()),
    })
}
