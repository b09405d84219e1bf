//! Divides the events of a step among calls of the plugin's `step`.

use std::sync::Arc;

use eigenshift_types::EventLog;
use eigenshift_types::logic::CallError;

use crate::Draft;
use crate::step::{MAX_PAGE_BYTES, Page, bytes_of};

/// The calls that fold a complete [`Page`] into one draft. Make each [call](Calls::next_call), and [record](Calls::record) its result.
///
/// A page of [whole transactions](crate::Options::whole_transactions) may exceed what one call can take, and misses cannot shrink it
/// below one transaction. So a call that reaches a limit of the sandbox is repeated for each half of its events. Any other page gets
/// one call, or none if it is empty.
pub struct Calls<'a> {
    page: &'a Page,
    /// The events of the remaining calls, in reverse order.
    pending: Vec<&'a [EventLog]>,
    /// The map after all earlier events.
    draft: Draft,
}

impl<'a> Calls<'a> {
    #[must_use]
    pub fn new(page: &'a Page, draft: Draft) -> Self {
        let mut count = 0;
        let mut bytes = 0;
        let mut pending = Vec::new();
        let mut rest = page.events();
        for event in page.events() {
            count += 1;
            bytes += bytes_of(event);
            if count >= page.events_per_call || bytes >= MAX_PAGE_BYTES || count == rest.len() {
                let (events, later) = rest.split_at(count);
                pending.push(events);
                rest = later;
                count = 0;
                bytes = 0;
            }
        }
        pending.reverse();
        Self { page, pending, draft }
    }

    /// Like [`Calls::new`], with a call for each event, or with equal groups if that would exceed `max_calls`. A correct plugin
    /// gives the same map.
    #[must_use]
    pub fn regrouped(page: &'a Page, draft: Draft, max_calls: usize) -> Self {
        let size = page.events().len().div_ceil(max_calls.max(1)).max(1);
        Self { page, pending: page.events().chunks(size).rev().collect(), draft }
    }

    /// The arguments of the next call. `None` once all events are applied.
    #[must_use]
    pub fn next_call(&self) -> Option<(&'a [EventLog], Draft)> {
        let events = *self.pending.last()?;
        let mut draft = self.draft.clone();
        draft.timestamps = self.page.timestamps.as_ref().map(|all| {
            let own = events.iter().filter_map(|event| all.get_key_value(&event.block.number));
            Arc::new(own.map(|(number, header)| (*number, *header)).collect())
        });
        Some((events, draft))
    }

    /// Takes the result of the next call. An error ends the step.
    pub fn record(&mut self, result: Result<Draft, CallError>) -> Result<(), CallError> {
        let events = self.pending.pop().unwrap_or_default();
        match result {
            Ok(draft) => self.draft = draft,
            Err(CallError::OutOfFuel | CallError::Deadline | CallError::Memory | CallError::HostCalls { .. })
                if self.page.whole_transactions && events.len() > 1 =>
            {
                let (first, second) = events.split_at(events.len() / 2);
                self.pending.push(second);
                self.pending.push(first);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    #[must_use]
    pub fn into_draft(self) -> Draft {
        debug_assert!(self.pending.is_empty(), "the draft lacks some of the page's events");
        self.draft
    }
}
