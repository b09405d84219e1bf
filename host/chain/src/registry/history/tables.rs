//! Chooses the operator table for a question whose own table is missing, stale or disabled.
//!
//! A checker accepts the table that it noted at the question's block, and all later ones at once. Their signers need
//! not overlap, so honest operators must agree on one, and may move on only when no reorg can revive it.

use alloy_primitives::U256;
use eigenshift_types::TableRegistry;

use super::{History, RECENT_BLOCKS, has_state};
use crate::registry::changes::{Changes, Subject};
use crate::registry::table::{self, Table};
use crate::{Chain, Error, Header};

/// Depth at which a block counts as final on a chain that does not finalize blocks.
const ASSUMED_FINAL_DEPTH: u64 = 128;

/// Returns the oldest table that is accepted at `final_time`, among the question's `own` one and those after it.
fn choose(tables: &[Table], own: Option<u32>, final_time: u64) -> Option<&Table> {
    let candidates = tables.iter().filter(|table| Some(table.time) >= own && table.is_accepted(final_time));
    candidates.min_by_key(|table| table.time)
}

async fn ancestor(chain: &dyn Chain, head: &Header, depth: u64) -> Result<Header, Error> {
    let number = head.block.number.saturating_sub(depth);
    chain.header_by_number(number).await?.ok_or_else(|| Error::Unavailable(format!("block {number} is not known")))
}

impl History {
    /// Returns the table under which a question of the block `asked` is signed now. `own` is the timestamp of that
    /// block's newest table. `None` until a table is both final and accepted.
    #[eigenshift_env::boxed]
    pub async fn table_in_force(
        &self,
        chain: &dyn Chain,
        set: &TableRegistry,
        asked: u64,
        own: Option<u32>,
        head: &Header,
    ) -> Result<Option<Table>, Error> {
        let accepted_now = |table: &Table| table.is_accepted(head.timestamp);
        if let Some(time) = own
            && let Some(table) = table::of_time(chain, set, time, head.block.hash).await?.filter(accepted_now)
        {
            return Ok(Some(table));
        }
        let last_final = match chain.finalized().await {
            Err(Error::NotFinalized | Error::Refused { .. }) => ancestor(chain, head, ASSUMED_FINAL_DEPTH).await?,
            finalized => finalized?,
        };
        if last_final.block.number <= asked {
            return Ok(None);
        }
        let mut cache = self.changes.lock().await;
        let changes = Changes::cover(&mut cache, chain, Subject::Tables(*set), asked, head.block).await?;
        let mut later = changes.after(asked);
        later.truncate(later.len().saturating_sub(changes.after(last_final.block.number).len()));
        drop(cache);
        let later = later.into_iter().map(|time| U256::from_be_bytes(time.0).saturating_to::<u32>());
        let times: Vec<u32> = own.into_iter().chain(later).collect();

        // Where finality lags behind pruning, the oldest state that every endpoint keeps tells what is disabled.
        let is_recent = head.block.number.saturating_sub(last_final.block.number) <= RECENT_BLOCKS;
        let state = if is_recent || has_state(chain, last_final.block.hash).await? {
            last_final
        } else {
            ancestor(chain, head, RECENT_BLOCKS).await?
        };
        let mut tables = Vec::new();
        for time in times {
            tables.extend(table::of_time(chain, set, time, state.block.hash).await?);
            if let Some(chosen) = choose(&tables, own, last_final.timestamp) {
                return Ok(table::of_time(chain, set, chosen.time, head.block.hash).await?.filter(accepted_now));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::B256;

    use super::*;

    fn tables(max_staleness: u32) -> [Table; 3] {
        let root = B256::ZERO;
        [100, 200, 300].map(|time| Table {
            time,
            source_block: 0,
            root,
            max_staleness,
            is_disabled: false,
            ecdsa: None,
        })
    }

    fn chosen(tables: &[Table], own: Option<u32>, final_time: u64) -> Option<u32> {
        choose(tables, own, final_time).map(|table| table.time)
    }

    #[test]
    fn a_question_moves_to_the_next_table_only_when_its_own_is_stale() {
        let found = [350, 351, 450, 451, 551].map(|time| chosen(&tables(250), Some(100), time));
        assert_eq!(found, [Some(100), Some(200), Some(200), Some(300), None]);
        assert_eq!(chosen(&tables(250), None, 300), Some(100), "it was asked before the first table");
    }

    #[test]
    fn a_disabled_table_never_falls_back_to_one_that_the_checker_refuses_as_superseded() {
        let mut tables = tables(0);
        tables[1].is_disabled = true;
        assert_eq!(chosen(&tables, Some(200), u64::MAX), Some(300));
        assert_eq!(chosen(&tables[..2], Some(200), u64::MAX), None);
    }
}
