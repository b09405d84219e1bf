//! `eigenshift demo --batch`: tasks start in rounds, so that their answers share a transaction. The first round has a single task, whose
//! answer shows the gas without a batch.

use std::collections::BTreeMap;
use std::ops::Range;

use eigenshift_types::{B256, Bundle, Bytes};
use futures::future::{try_join, try_join_all};
use toml_edit::{DocumentMut, Item, Table, value};

use super::prices::{Feed, Row};
use super::stage::Stage;
use super::view::View;
use super::{FinishedTask, follow_task};
use crate::Error;

/// Number of answers in a full batch.
pub const SIZE: u32 = 16;

/// Long enough to certify a round's tasks on a slow machine. The first answer waits this long in vain.
const WAIT: &str = "5s";

/// One answer alone, and the smallest batch.
pub const MIN_TASKS: u32 = 3;

/// The leader is killed before the last round, and only if a batch precedes that round.
pub const MIN_TASKS_FOR_CRASH: u32 = SIZE + 2;

/// Answers with the gas of their transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub answers: u64,
    pub gas: u64,
}

impl Cost {
    /// Adds up the transactions that `filter` selects. `None` if there is none.
    pub(super) fn total(transactions: &[Self], filter: fn(&Self) -> bool) -> Option<Self> {
        let add = |sum: Self, next: Self| Self { answers: sum.answers + next.answers, gas: sum.gas + next.gas };
        transactions.iter().copied().filter(filter).reduce(add)
    }

    pub(super) const fn is_batch(&self) -> bool {
        self.answers > 1
    }

    pub(super) fn per_answer(&self) -> u64 {
        self.gas / self.answers.max(1)
    }
}

/// Returns the numbers of the tasks in each round.
pub fn rounds(tasks: u32) -> Vec<Range<u32>> {
    let batches = (1..tasks).step_by(SIZE as usize).map(|first| first..tasks.min(first + SIZE));
    std::iter::once(0..1).chain(batches).collect()
}

/// Sets `[batch]` in a bundle's manifest. An invalid manifest stays as it is, for the nodes to report.
pub fn enable(bundle: Bundle) -> Bundle {
    let Ok(mut manifest) = bundle.manifest().parse::<DocumentMut>() else { return bundle };
    let table = Table::from_iter([("size", value(i64::from(SIZE))), ("wait", value(WAIT))]);
    manifest.insert("batch", Item::Table(table));
    Bundle::new(bundle.component().to_vec(), manifest.to_string())
}

/// Runs the tasks with these numbers concurrently, on one row of prices. Returns them, and the cost of each of their transactions.
pub(super) async fn run_round(
    stage: &Stage,
    view: &View,
    numbers: Range<u32>,
    feeds: &[Feed],
    row: &Row,
) -> Result<(Vec<FinishedTask>, Vec<Cost>), Error> {
    view.progress(numbers.start, "", "writing the recorded prices to the feed contracts");
    stage.write_row(row).await?;
    view.progress(numbers.start, "", "the operators sign, and the aggregator waits for a full batch");
    let feeds = feeds.iter().cycle().skip(numbers.start as usize);
    let tasks: Vec<(u32, &Feed)> = numbers.zip(feeds).collect();
    // One request at a time, so that the contract gives each task its number as index.
    let requests = async {
        for &(number, feed) in &tasks {
            stage.request(number, Bytes::copy_from_slice(feed.name.as_bytes())).await?;
        }
        Ok::<(), Error>(())
    };
    let mut answers = Vec::new();
    for &(index, feed) in &tasks {
        answers.push(async move {
            stage.wait_for_task(index).await?;
            follow_task(stage, index, feed, row, |_| {}).await
        });
    }
    let ((), finished) = try_join(requests, try_join_all(answers)).await?;
    let costs = costs(stage, &finished).await?;
    Ok((finished, costs))
}

/// Reads the gas of the tasks' transactions from their receipts.
async fn costs(stage: &Stage, tasks: &[FinishedTask]) -> Result<Vec<Cost>, Error> {
    let mut transactions: BTreeMap<B256, u64> = BTreeMap::new();
    for task in tasks {
        *transactions.entry(task.tx).or_default() += 1;
    }
    let mut costs = Vec::new();
    for (tx, answers) in transactions {
        costs.push(Cost { answers, gas: stage.gas_used(tx).await? });
    }
    Ok(costs)
}

#[cfg(test)]
mod tests {
    use eigenshift_plugin::Manifest;

    use super::*;
    use crate::demo::plugin;

    #[test]
    fn one_task_goes_alone_and_the_others_fill_batches() {
        assert_eq!(rounds(MIN_TASKS), [0..1, 1..3]);
        assert_eq!(rounds(17), [0..1, 1..17]);
        assert_eq!(rounds(MIN_TASKS_FOR_CRASH), [0..1, 1..17, 17..18]);
    }

    #[test]
    fn a_manifest_gets_the_table_whether_or_not_it_has_one() {
        let batch = |bundle: &Bundle| Manifest::parse(bundle.manifest()).unwrap().batch.map(|batch| batch.size);
        assert_eq!(batch(&plugin()), None);
        assert_eq!(batch(&enable(plugin())), Some(SIZE));
        assert_eq!(batch(&enable(enable(plugin()))), Some(SIZE));
    }
}
