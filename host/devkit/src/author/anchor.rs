//! `[[task.anchor]]` in `tasks.toml`: the block at which a task reads a source chain.

use eigenshift_types::{B256, BlockRef};
use serde::Deserialize;
use toml_edit::{Table, value};

use super::chain::synthetic_hash;
use super::learned::{chain_table, number};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Anchor {
    pub chain: u64,
    pub block: u64,
    #[serde(default, with = "eigenshift_config::text")]
    pub block_hash: Option<B256>,
    /// Timestamp of the block, as Unix time.
    #[serde(default)]
    pub time: u64,
}

impl Anchor {
    pub fn block_ref(&self) -> BlockRef {
        BlockRef { number: self.block, hash: self.block_hash.unwrap_or_else(|| synthetic_hash(self.block)) }
    }

    /// Converts the anchor to its entry in `tasks.toml`.
    pub fn table(&self) -> Table {
        let mut table = chain_table(Some(self.chain));
        table.insert("block", number(self.block));
        if let Some(hash) = self.block_hash {
            table.insert("block-hash", value(hash.to_string()));
        }
        table.insert("time", number(self.time));
        table
    }
}
