//! Parse what people write by hand: the node's configuration, project files and command-line options.
//!
//! Nothing here does IO.
//!
//! # Layout
//! From the top down: each module uses only modules below it.
//!
//! - `cron`: [`Cron`], a cron expression in UTC.
//! - [`text`]: deserializes fields whose type implements [`FromText`].
//! - `checksum`: finds addresses that fail their EIP-55 checksum.
//! - `values`: [`FromText`], and the parsers for durations, numbers, Ethereum addresses, digests, and listen addresses and URLs.
//! - [`url`]: a strict parser for HTTP URLs.
//! - [`toml`]: deserializes a TOML file.
//! - [`lookalikes`]: characters that look like ASCII or are invisible.
//!
//! # Guarantees
//! - An error about a value states the expected format. An error in a TOML file also reports the line and the key.
//! - [`toml::from_str_strict`] accepts the same text in every release, because all nodes must agree on what an
//!   `avs.toml` means.
//!
//! # Not here
//! The `eigenshift` program defines the keys of the node's configuration. `eigenshift-plugin` defines the keys and the value syntax of
//! `avs.toml`.

mod checksum;
mod cron;
pub mod lookalikes;
pub mod text;
pub mod toml;
pub mod url;
mod values;

pub use checksum::{mistyped_addresses, parse_address, verify_checksums};
pub use cron::{Cron, CronError};
pub use values::{FromText, InvalidText, ValueError, listener_url, number_parser};
