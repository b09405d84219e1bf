//! Resource usage of an AVS's plugins, summed over all versions, including unloaded ones.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

/// Resources that plugins have used so far, and that they currently hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Totals since the AVS was started on this node. They never decrease.
    pub totals: UsageTotals,
    /// Failed calls by [`CallError::code`](super::CallError::code), excluding errors that the plugin itself returned.
    pub failures: BTreeMap<&'static str, u64>,
    /// Calls currently running.
    pub calls_running: usize,
    /// Bytes of memory reserved for the running calls.
    pub memory_reserved: u64,
}

/// What an AVS's plugins use of their host's budget.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BudgetUse {
    /// Compiled code, kept instances, and what running calls and the compiler have reserved.
    pub memory_bytes: u64,
    /// The most that the AVS may borrow.
    pub max_memory_bytes: u64,
    /// The limits that it has reached in the last ten minutes: configuration keys and error codes.
    pub limits_reached: Vec<&'static str>,
}

/// Sums over calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageTotals {
    /// Calls that were started.
    pub calls: u64,
    /// Calls that ran in an instance kept from an earlier call.
    pub reused: u64,
    /// Calls that the host aborted: out of fuel, trap, deadline, and so on. Errors that the plugin returns do not count.
    pub failed: u64,
    /// Fuel consumed, excluding calls aborted at their deadline.
    pub fuel: u64,
    /// Reads of the chain.
    pub chain_reads: u64,
    /// Operations on the AVS's key-value store.
    pub keyvalue_operations: u64,
    /// Secrets that were given to the plugin.
    pub secrets_revealed: u64,
    /// Outgoing HTTP requests, including refused ones.
    pub http_requests: u64,
    /// HTTP requests that the host refused to send.
    pub http_refused: u64,
    /// Log lines written.
    pub log_lines: u64,
    /// Log lines dropped: over the call's limit or the AVS's rate, or in a callback that may not log.
    pub log_lines_dropped: u64,
    /// CPU time of the calls, including instantiation and teardown.
    pub cpu: Duration,
    /// CPU time of the plugin threads between calls: waking up, dequeuing a call, returning its result.
    pub cpu_around: Duration,
}

impl AddAssign for UsageTotals {
    fn add_assign(&mut self, other: Self) {
        self.calls += other.calls;
        self.reused += other.reused;
        self.failed += other.failed;
        self.fuel += other.fuel;
        self.chain_reads += other.chain_reads;
        self.keyvalue_operations += other.keyvalue_operations;
        self.secrets_revealed += other.secrets_revealed;
        self.http_requests += other.http_requests;
        self.http_refused += other.http_refused;
        self.log_lines += other.log_lines;
        self.log_lines_dropped += other.log_lines_dropped;
        self.cpu += other.cpu;
        self.cpu_around += other.cpu_around;
    }
}
