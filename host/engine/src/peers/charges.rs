//! What the requests and commands of other members cost at the Raft group's gate. Each rate is per sender and receiver.
//!
//! A request that makes this node call others has a lower rate than those calls, so that its sender cannot use up this node's budgets.

use std::time::Duration;

use eigenshift_consensus::Charge;

/// Answered from memory, and not needed for each task.
pub(crate) const STATUS: Charge = Charge::per_second("status requests", 500);
/// Needed for each task.
pub(crate) const LOOKUPS: Charge = Charge::per_second("lookups", 2000);
pub(crate) const RESPONSES: Charge = Charge::per_second("responses", 2000);
/// The cluster's capacity limits those that succeed.
pub(crate) const TASKS: Charge = Charge::per_second("task requests", 5000).failing(200);
/// The leader's work for each task. Its handlers limit how much of it runs at once.
pub(crate) const ATTEMPTS: Charge = Charge::per_second("attempts", 5000);
/// May call the plugin and the endpoint.
pub(crate) const ENDINGS: Charge = Charge::per_second("task endings", 500).failing(125);
/// Always read the chain.
pub(crate) const APPROVALS: Charge = Charge::per_second("approvals", 100);
/// Make this node call other members.
pub(crate) const CHANGES: Charge = Charge::per_second("cluster changes", 10);
pub(crate) const PROBES: Charge = Charge::per_second("probes", 10);
/// Each reply has up to 1 MiB.
pub(crate) const DOWNLOADS: Charge = Charge::per_second("bundle parts", 10);
pub(crate) const MAP_PARTS: Charge = Charge::per_second("parts of the shared map", 8);

/// An aggregator's commands. The ledger accepts only a few for each task.
pub(crate) const RESULTS: Charge = Charge::per_second("results", 10_000).failing(50);
/// All other commands. The ledger accepts some of them any number of times.
pub(crate) const COMMANDS: Charge = Charge::per_second("commands", 50);

/// A request costs another millisecond for this many bytes.
pub(crate) const REQUEST_BYTES_PER_MS: usize = 16 << 10;
/// The same for a command, which every member stores.
pub(crate) const COMMAND_BYTES_PER_MS: usize = 1 << 10;

/// Each has cost the aggregator a plugin call or a signature check.
pub(crate) const INVALID_RESPONSE_FINE: Duration = Duration::from_millis(20);
/// For an invalid certificate or operator set. Each has cost every member curve arithmetic.
pub(crate) const FORGERY_FINE: Duration = Duration::from_millis(500);
