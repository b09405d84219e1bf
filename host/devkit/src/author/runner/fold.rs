//! Runs one step of shared state, from the empty map or that of `--map`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use eigenshift_plugin::manifest::StateTable;
use eigenshift_plugin::{ChainReadError, ChainReader};
use eigenshift_state::{Calls, Draft, Map, Page, Settings, Step};
use eigenshift_types::logic::{CallError, ProcessError, Task};
use eigenshift_types::{B256, BlockRef, Bytes, EventLog};

use super::mistakes::{differing_keys, unread_logs, warning};
use super::{MAP_MISMATCH_CODE, QUESTION_FAILED_CODE, Runner};
use crate::author::learned::CapturedRead;

/// The output lists no more changes.
const MAX_SHOWN_ENTRIES: usize = 8;
/// Each call starts an instance, so a longer page is regrouped into equal parts instead of single events.
const MAX_REGROUPED_CALLS: usize = 64;

impl Runner<'_> {
    pub(super) async fn fold(
        &mut self,
        task: &Task,
        table: &StateTable,
        chain: &dyn ChainReader,
    ) -> Result<Bytes, ProcessError> {
        let plugin = self.plugin;
        let contract = task.service.service_manager;
        let step = Step::of_request(&task.request, contract).ok_or_else(|| ProcessError::Rejected {
            code: QUESTION_FAILED_CODE.to_owned(),
            message:
                "expected a Step: the contract must inherit SharedState, and declare `event Schema(Step, Checkpoint)`"
                    .to_owned(),
        })?;
        let start = Draft::new(self.start_map(step.start.root)?, table.bytes);
        self.recorded.reads.captured.add(CapturedRead::Step);
        let settings = table.settings(contract);
        let options = table.options();
        let mut page = Page::new(&step, task.reference_block.number, &settings).with_options(&options);
        // Recorded logs are read at once. An endpoint may refuse that many blocks or events, and has no common way to say so.
        let mut span = u64::MAX;
        while let Some(blocks) = page.unread() {
            let from = *blocks.start();
            let to = from.saturating_add(span).min(*blocks.end());
            match read_events(chain, &settings, &options.open_topics, from..=to, task.reference_block).await {
                Ok(events) => page.add(events, to),
                Err(_) if to > from => span = (to - from) / 2,
                Err(error) => return Err(CallError::Unavailable(error.to_string()).into()),
            }
        }
        for block in page.missing_timestamps() {
            let header = chain.header(Some(block.number), task.reference_block).await;
            page.add_timestamp(block, header.map_err(|error| CallError::Unavailable(error.to_string()))?.timestamp);
        }
        let mut calls = Calls::new(&page, start.clone());
        while let Some((events, draft)) = calls.next_call() {
            let result = self.call(plugin.step(&task.service, events, draft)).await;
            calls.record(result)?;
        }
        let draft = calls.into_draft();
        let shown: Vec<String> =
            differing_keys(&start, &draft).take(MAX_SHOWN_ENTRIES).map(|key| entry(&draft, key)).collect();
        let mismatch = self.compare_regrouped(task, &page, start, &draft).await;
        let map = tokio::task::block_in_place(|| draft.commit());
        self.step(
            "step",
            format!("events: {}, keys: {}, bytes: {}", page.events().len(), map.key_count(), map.file().len()),
        );
        shown.into_iter().for_each(|entry| self.step("entry", entry));
        let response = page.response(map.root());
        self.steps.extend(mismatch.map(warning));
        self.steps.extend(unread_logs(self.recorded, step.start, page.events(), &response));
        Ok(response)
    }

    /// Returns the map with a step's `root`. A question runs on top of any map, because its contract is new.
    fn start_map(&mut self, root: B256) -> Result<Arc<Map>, ProcessError> {
        let given = match self.map {
            Some(map) if map.root() == root || self.recorded.question.is_some() => {
                self.step("map", format!("root {}, keys: {}", map.root(), map.key_count()));
                return Ok(Arc::clone(map));
            }
            _ if root.is_zero() => return Ok(Arc::default()),
            Some(map) => format!("the file of --map has the root {}", map.root()),
            None => "there is no --map".to_owned(),
        };
        let message = format!("the step starts from the map {root}, but {given}");
        Err(ProcessError::Rejected { code: MAP_MISMATCH_CODE.to_owned(), message })
    }

    /// Folds the page again in smaller calls, which are not measured. Returns how the result differs from `whole`.
    async fn compare_regrouped(&mut self, task: &Task, page: &Page, start: Draft, whole: &Draft) -> Option<String> {
        if page.events().len() < 2 {
            return None;
        }
        let plugin = self.plugin;
        let mut calls = Calls::regrouped(page, start, MAX_REGROUPED_CALLS);
        while let Some((events, draft)) = calls.next_call() {
            let result = plugin.step(&task.service, events, draft).await;
            if let Err(error) = calls.record(result) {
                return Some(format!("`step` fails if it gets the same events in smaller groups: {error}"));
            }
        }
        let regrouped = calls.into_draft();
        let key = differing_keys(whole, &regrouped).next()?;
        Some(format!(
            "the root depends on how events are grouped: together they give {}, in smaller groups {}; handle each event on its own",
            entry(whole, key),
            entry(&regrouped, key)
        ))
    }
}

async fn read_events(
    chain: &dyn ChainReader,
    settings: &Settings,
    open_topics: &[B256],
    blocks: RangeInclusive<u64>,
    bound: BlockRef,
) -> Result<Vec<EventLog>, ChainReadError> {
    let mut events = Vec::new();
    if open_topics.is_empty() {
        for filter in &settings.filters {
            events.extend(chain.logs(filter.address, &filter.topics0, *blocks.start(), *blocks.end(), bound).await?);
        }
    } else {
        events = chain.open_logs(&settings.filters, open_topics, *blocks.start(), *blocks.end()).await?;
    }
    events.sort_by_key(|event| (event.block.number, event.index, event.address));
    events.dedup();
    Ok(events)
}

fn entry(map: &Draft, key: &[u8]) -> String {
    format!("{} = {}", words(key), map.get(key).map_or_else(|| "(none)".to_owned(), words))
}

/// Shows an ABI encoding as its words, without leading zeros. The host does not know the types.
fn words(bytes: &[u8]) -> String {
    let word = |word: &[u8]| match hex::encode(word).trim_start_matches('0') {
        "" => "0".to_owned(),
        digits if digits.len() <= 32 => u128::from_str_radix(digits, 16).unwrap_or_default().to_string(),
        digits if digits.len() <= 40 => format!("0x{digits:0>40}"),
        _ => format!("0x{}", hex::encode(word)),
    };
    bytes.chunks(32).take(MAX_SHOWN_ENTRIES).map(word).collect::<Vec<_>>().join(", ")
}
