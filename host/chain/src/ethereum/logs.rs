//! Reads events, in ranges that the endpoint accepts.

use std::sync::Arc;
use std::time::Duration;

use alloy::providers::Provider;
use alloy::rpc::types::Filter;
use alloy_primitives::{Address, B256};
use eigenshift_types::EventLog;
use futures::FutureExt;

use super::EthereumChain;
use super::convert::{self, request_error};
use super::replies::is_request_at_fault;
use super::scans::Query;
use crate::chain::check_range;
use crate::error::PRUNED_HISTORY;
use crate::{Error, LogFilter};

/// How long a combined scan is reused at one head. All AVSs scan as soon as the head arrives.
const SCAN_TTL: Duration = Duration::from_secs(2);
/// With more events, separate scans are cheaper, and one AVS's flood must not slow down the others.
const MAX_COMBINED_LOGS: usize = 1_000;

impl EthereumChain {
    pub(super) async fn read_logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        check_range(filter)?;
        let mut filter = filter.clone();
        if filter.to > self.connection.height() {
            // Stop at the newest block: a caller's range may end far in the future.
            filter.to = filter.to.min(self.fresh_head().await?.header.block.number);
        }
        match self.combined_scan(&filter).await {
            Some(logs) => Ok(logs.iter().filter(|log| filter.matches(log)).cloned().collect()),
            None => self.fetch_logs(Query::of(&filter), self.connection.options.max_logs).await,
        }
    }

    /// Returns a superset of the filter's events, if its scan can be combined with others.
    async fn combined_scan(&self, filter: &LogFilter) -> Option<Arc<Vec<EventLog>>> {
        if self.is_plugin {
            return None;
        }
        let connection = &self.connection;
        let head = connection.height();
        let query = connection.scans.lock().plan(filter, head, connection.clock.monotonic())?;
        let key = (connection.stamp().version, query.clone());
        let max = connection.options.max_logs.min(MAX_COMBINED_LOGS);
        let chain = self.for_shared_read();
        let read = async move { chain.fetch_logs(query, max).await.map(Arc::new) }.boxed();
        let logs = self.merge(&connection.scan_reads, key, SCAN_TTL, read).await;
        if logs.is_err() {
            connection.scans.lock().suspend(connection.clock.monotonic());
        }
        logs.ok()
    }

    async fn fetch_logs(&self, query: Query, max: usize) -> Result<Vec<EventLog>, Error> {
        let clock = &self.connection.clock;
        let addresses: Vec<Address> = query.addresses.iter().copied().collect();
        let topics0: Vec<B256> = query.topics0.iter().copied().collect();
        let events = Filter::new().address(addresses).event_signature(topics0);
        let mut logs: Vec<EventLog> = Vec::new();
        let mut walk = self.spans.walk(query.from, query.to);
        while let Some((from, to)) = walk.range(clock.monotonic()) {
            let request = events.clone().from_block(from).to_block(to);
            let reply = match self.provider.get_logs(&request).await {
                // Also if the logs are pruned: another endpoint may have them, and accept only a shorter range.
                Err(error) if from < to && is_request_at_fault(&error) => {
                    walk.refused(from, to);
                    continue;
                }
                reply => reply.map_err(|error| explain_pruning(request_error(error), from))?,
            };
            walk.accepted(from, to, clock.monotonic());
            // The limit does not apply to a single block, because a caller cannot split that range.
            if logs.len().saturating_add(reply.len()) > max && query.from < query.to {
                return Err(Error::TooLarge { max, unit: "logs" });
            }
            logs.extend(convert::logs(reply, &Query { from, to, ..query.clone() })?);
        }
        if let Some(last) = logs.last() {
            self.connection.note_block(last.block);
        }
        self.connection.view.lock().note_read();
        Ok(logs)
    }
}

fn explain_pruning(error: Error, block: u64) -> Error {
    if !error.is_pruned_logs() {
        return error;
    }
    let message = format!("the logs of block {block} are pruned; add an endpoint that keeps older receipts to `rpc`");
    Error::refused(PRUNED_HISTORY, &message)
}
