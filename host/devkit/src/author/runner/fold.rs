//! Runs one step of shared state, from an empty map in memory.

use std::sync::Arc;

use eigenshift_plugin::ChainReader;
use eigenshift_plugin::manifest::StateTable;
use eigenshift_state::{Calls, Draft, Page, Step};
use eigenshift_types::Bytes;
use eigenshift_types::logic::{CallError, ProcessError, Task};

use super::{QUESTION_FAILED_CODE, Runner};

/// The output lists no more of the map.
const MAX_SHOWN_ENTRIES: usize = 8;

impl Runner<'_> {
    pub(super) async fn fold(
        &mut self,
        task: &Task,
        table: &StateTable,
        chain: &dyn ChainReader,
    ) -> Result<Bytes, ProcessError> {
        let plugin = self.plugin;
        let contract = task.service.service_manager;
        let step = Step::of_request(&task.request, contract).filter(|step| step.start.root.is_zero());
        let step = step.ok_or_else(|| ProcessError::Rejected {
            code: QUESTION_FAILED_CODE.to_owned(),
            message: "expected a first Step: the contract must inherit SharedState, and declare `event Schema(Step, Checkpoint)`"
                .to_owned(),
        })?;
        let settings = table.settings(contract);
        let mut page = Page::new(&step, task.reference_block.number, &settings);
        if let Some(blocks) = page.unread() {
            let mut events = Vec::new();
            for filter in &settings.filters {
                let logs =
                    chain.logs(filter.address, &filter.topics0, *blocks.start(), *blocks.end(), task.reference_block);
                events.extend(logs.await.map_err(|error| CallError::Unavailable(error.to_string()))?);
            }
            events.sort_by_key(|event| (event.block.number, event.index, event.address));
            events.dedup();
            page.add(events, *blocks.end());
        }
        for block in page.missing_timestamps() {
            let header = chain.header(Some(block.number), task.reference_block).await;
            page.add_timestamp(block, header.map_err(|error| CallError::Unavailable(error.to_string()))?.timestamp);
        }
        let mut calls = Calls::new(&page, Draft::new(Arc::default(), table.bytes));
        while let Some((events, draft)) = calls.next_call() {
            let result = self.call(plugin.step(&task.service, events, draft)).await;
            calls.record(result)?;
        }
        let draft = calls.into_draft();
        let shown = draft.scan(&[]).take(MAX_SHOWN_ENTRIES);
        let shown: Vec<String> = shown.map(|(key, value)| format!("{} = {}", words(key), words(value))).collect();
        let map = draft.commit();
        self.step(
            "step",
            format!("events: {}, keys: {}, bytes: {}", page.events().len(), map.key_count(), map.file().len()),
        );
        shown.into_iter().for_each(|entry| self.step("entry", entry));
        Ok(page.response(map.root()))
    }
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
