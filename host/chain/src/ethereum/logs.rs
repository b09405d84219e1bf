//! Reads events, in ranges that the endpoint accepts and does not cut short.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy::rpc::types::Log as RpcLog;
use eigenshift_types::EventLog;
use futures::FutureExt;

use super::EthereumChain;
use super::audit::Recent;
use super::convert::{self, request_error};
use super::replies::{GET_LOGS, is_request_at_fault};
use super::scans::Query;
use crate::chain::{check_blocks, check_range};
use crate::error::PRUNED_HISTORY;
use crate::logs::LogSet;
use crate::{Error, LogFilter, LogQuery};

/// How long a combined scan is reused at one head. All AVSs scan as soon as the head arrives.
const SCAN_TTL: Duration = Duration::from_secs(2);
/// With more events, separate scans are cheaper, and one AVS's flood must not slow down the others.
const MAX_COMBINED_LOGS: usize = 1_000;
const MAX_COMBINED_BYTES: usize = 1 << 20;
/// For [`Chain::logs`](crate::Chain::logs), whose caller names no limit.
const MAX_BYTES: usize = 64 << 20;
/// No endpoint is assumed to cut a reply with fewer events.
pub(super) const MIN_CAP: usize = 10;

/// The events of one filter.
pub(super) struct Fetched {
    pub logs: LogSet,
    /// The first block of each reply, and the index of its endpoint.
    pub served_by: BTreeMap<u64, usize>,
    /// The events' share of the AVS's memory.
    held: Vec<Box<dyn Send + Sync>>,
}

/// Whether a reply with `count` events may have been cut without an error. A scan is repeated at every block, so it suspects only
/// round numbers. Other reads suspect every reply, unless it continues a larger one of `continued` events.
fn may_be_cut(count: usize, is_scan: bool, continued: usize) -> bool {
    count >= MIN_CAP && (count.is_multiple_of(10) || count.is_power_of_two() || (!is_scan && count >= continued))
}

impl EthereumChain {
    /// Stops at the newest block: a caller's range may end far in the future.
    pub(super) async fn read_existing_logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        check_range(filter)?;
        let to = self.clip(filter.to).await?;
        let limits = LogQuery { max_bytes: MAX_BYTES, ..LogQuery::new(Vec::new(), filter.from, to) };
        self.scan(LogFilter { to, ..filter.clone() }, &limits).await
    }

    pub(super) async fn read_range(&self, query: &LogQuery) -> Result<Vec<EventLog>, Error> {
        if query.filters.is_empty() && query.open_topics.is_empty() {
            return Ok(Vec::new());
        }
        let Some(bound) = query.bound else {
            if self.clip(query.to).await? < query.to {
                return Err(Error::Unavailable(format!("the endpoint has not synced block {} yet", query.to)));
            }
            let read = || async {
                let logs = query.merge(|filter| self.scan(filter, query)).await?;
                self.add_open_topics(logs, query, None).await
            };
            return self.with_failover(read).await;
        };
        let recent = self.recent_blocks(bound, query).await?;
        let read = || async {
            let logs = match query.merge(|filter| self.read_audited(filter, query, &recent)).await {
                Ok(logs) => self.add_open_topics(logs, query, Some(&recent)).await,
                Err(error) => Err(error),
            };
            self.require_canonical(bound).await?;
            // The bound is canonical, so a server lacks one of its ancestors.
            logs.map_err(|error| match error {
                Error::UnknownBlock(hash) => Error::Unavailable(format!("it does not have block {hash}")),
                error => error,
            })
        };
        self.with_failover(read).await
    }

    /// Repeats a read whose reply was wrong, once for each other endpoint. Such an endpoint has become the last choice.
    async fn with_failover<T, F>(&self, read: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut others = self.connection.options.fallbacks.len();
        loop {
            match read().await {
                Err(Error::Malformed(_)) if others > 0 => others -= 1,
                result => return result.map_err(|error| self.name_endpoints(error)),
            }
        }
    }

    async fn clip(&self, to: u64) -> Result<u64, Error> {
        Ok(if to > self.connection.height() { to.min(self.fresh_head().await?.header.block.number) } else { to })
    }

    async fn read_audited(&self, filter: LogFilter, query: &LogQuery, recent: &Recent) -> Result<Vec<EventLog>, Error> {
        check_range(&filter)?;
        let filter = Query::of(&filter);
        let fetched = self.fetch_logs(&filter, query, usize::MAX).await?;
        self.audit(&filter, &fetched, query, recent).await?;
        Ok(fetched.logs.into_vec())
    }

    /// Adds the events of the query's open topics to those of its filters. With `recent`, they are audited too.
    async fn add_open_topics(
        &self,
        logs: Vec<EventLog>,
        query: &LogQuery,
        recent: Option<&Recent>,
    ) -> Result<Vec<EventLog>, Error> {
        if query.open_topics.is_empty() {
            return Ok(logs);
        }
        check_blocks(query.from, query.to)?;
        let filter = Query::of_open_topics(query);
        let fetched = self.fetch_logs(&filter, query, usize::MAX).await?;
        if let Some(recent) = recent {
            self.audit(&filter, &fetched, query, recent).await?;
        }
        query.union(logs, fetched.logs.into_vec())
    }

    async fn scan(&self, filter: LogFilter, limits: &LogQuery) -> Result<Vec<EventLog>, Error> {
        if let Some(logs) = self.combined_scan(&filter).await {
            return Ok(logs.iter().filter(|log| filter.matches(log)).cloned().collect());
        }
        Ok(self.fetch_logs(&Query::of(&filter), limits, self.connection.options.max_logs).await?.logs.into_vec())
    }

    /// Returns a superset of the filter's events, if its scan can be combined with others.
    async fn combined_scan(&self, filter: &LogFilter) -> Option<Arc<Vec<EventLog>>> {
        if self.is_plugin {
            return None;
        }
        let connection = &self.connection;
        let head = connection.height();
        let pace = connection.view.lock().meter.pace();
        let query = connection.scans.lock().plan(filter, head, pace, connection.clock.monotonic())?;
        let key = (connection.stamp().version, query.clone());
        let max = connection.options.max_logs.min(MAX_COMBINED_LOGS);
        let limits = LogQuery { max_bytes: MAX_COMBINED_BYTES, ..LogQuery::new(Vec::new(), query.from, query.to) };
        let chain = self.for_shared_read();
        let read = async move { Ok(Arc::new(chain.fetch_logs(&query, &limits, max).await?.logs.into_vec())) }.boxed();
        let logs = self.merge(&connection.scan_reads, key, SCAN_TTL, read).await;
        if logs.is_err() {
            connection.scans.lock().suspend(connection.clock.monotonic());
        }
        logs.ok()
    }

    #[eigenshift_env::boxed]
    async fn fetch_logs<'a>(&'a self, filter: &'a Query, query: &'a LogQuery, max: usize) -> Result<Fetched, Error> {
        let clock = &self.connection.clock;
        let mut fetched = Fetched { logs: query.empty_set(), served_by: BTreeMap::new(), held: Vec::new() };
        let mut walk = self.spans.walk(filter.from, filter.to);
        let mut continued = 0;
        while let Some((from, to)) = walk.range(clock.monotonic()) {
            let part = Query { from, to, ..filter.clone() };
            let request = [part.events().from_block(from).to_block(to)];
            let (endpoint, reply) = self.transport.request::<_, Vec<RpcLog>>(GET_LOGS, request).await;
            fetched.served_by.insert(from, endpoint);
            let reply = match reply {
                // Also if the logs are pruned: another endpoint may have them, and accept only a shorter range.
                Err(error) if from < to && is_request_at_fault(&error) => {
                    walk.refused(from, to);
                    continue;
                }
                Err(error) if is_request_at_fault(&error) => {
                    let logs = self.read_refused_block(&part, explain_pruning(request_error(error), from)).await?;
                    self.keep(&mut fetched, logs)?;
                    walk.skip(to);
                    continue;
                }
                reply => reply.map_err(request_error)?,
            };
            let count = reply.len();
            let is_suspect = may_be_cut(count, query.bound.is_none(), std::mem::take(&mut continued));
            let is_ascending = reply.is_sorted_by_key(|log| (log.block_number, log.log_index));
            let logs = convert::logs(reply, &part).map_err(|why| self.transport.failover().distrust(endpoint, why))?;
            let ends = logs.first().zip(logs.last()).map(|(first, last)| (first.block, last.block));
            // A reply that continues another must not contradict it by omission either.
            let is_short =
                fetched.logs.of_block(from).next().is_some() && ends.is_none_or(|(first, _)| first.number > from);
            match self.keep(&mut fetched, logs) {
                Ok(()) if is_short && is_ascending => {
                    return Err(self.blame(endpoint, query, contradiction(from)).await);
                }
                Err(Error::Unavailable(_)) => return Err(self.blame(endpoint, query, contradiction(from)).await),
                kept => kept?,
            }
            // The limit does not apply to a single block, because a caller cannot split that range.
            if fetched.logs.iter().len() > max && filter.from < filter.to {
                return Err(Error::TooLarge { max, unit: "logs" });
            }
            let Some((first, last)) = ends.filter(|_| is_suspect) else {
                walk.accepted(from, to, clock.monotonic());
                continue;
            };
            if from < to && !is_ascending {
                // Any part of the range may be missing.
                walk.refused(from, to);
            } else if first != last {
                continued = count;
                walk.resume_at(last.number);
            } else {
                let all = self.complete_block(&part, last, &fetched.logs).await;
                match all.map(|all| self.keep(&mut fetched, all)) {
                    Err(Error::UnknownBlock(_)) | Ok(Err(Error::Unavailable(_))) => {
                        return Err(self.blame(endpoint, query, contradiction(last.number)).await);
                    }
                    kept => kept??,
                }
                walk.resume_at(last.number.saturating_add(1));
            }
        }
        if let Some(last) = fetched.logs.iter().next_back() {
            self.connection.note_block(last.block);
        }
        self.connection.view.lock().note_read();
        Ok(fetched)
    }

    fn keep(&self, fetched: &mut Fetched, logs: Vec<EventLog>) -> Result<(), Error> {
        if !logs.is_empty() {
            fetched.held.extend(self.transport.hold(logs.iter().map(LogQuery::bytes_of).sum()));
        }
        fetched.logs.add(logs)
    }
}

fn contradiction(block: u64) -> String {
    format!("returned events of block {block} that its other replies contradict")
}

fn explain_pruning(error: Error, block: u64) -> Error {
    if !error.is_pruned_logs() {
        return error;
    }
    let message = format!("the logs of block {block} are pruned; add an endpoint that keeps older receipts to `rpc`");
    Error::refused(PRUNED_HISTORY, &message)
}
