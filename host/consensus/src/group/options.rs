//! Derives the configuration of openraft from a group's options.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use super::GroupOptions;
use super::network::INSTALL_TIMEOUT;
use crate::error::Error;

/// Maximum number of entries per append. The effective limit is lower if [`GroupOptions::keep_logs`] is small.
const MAX_APPEND_ENTRIES: u64 = 256;

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn raft_config(options: &GroupOptions) -> Result<Config, Error> {
    let setting = |setting, why: &str| Error::Setting { setting, why: why.to_owned() };
    if options.snapshot_every == 0 {
        return Err(setting("snapshot_every", "at least 1"));
    }
    let max_entries = MAX_APPEND_ENTRIES.min(options.keep_logs / 2).max(1);
    let config = Config {
        cluster_name: options.avs.to_string(),
        heartbeat_interval: millis(options.timing.heartbeat).max(1),
        election_timeout_min: millis(options.timing.election_min),
        election_timeout_max: millis(options.timing.election_max),
        // `Heartbeater` sends the heartbeats. Elections have their own timer.
        enable_tick: false,
        // A rejoining node must not depose a leader that the others can reach.
        enable_pre_vote: Some(true),
        // Otherwise a restarted leader would campaign immediately, without a pre-vote.
        enable_leader_restore: Some(false),
        // Otherwise a member that denies an entry which it has acknowledged gets no further entries. It checks its own log.
        allow_log_reversion: Some(true),
        max_payload_entries: max_entries,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        replication_lag_threshold: options.snapshot_every.saturating_mul(2),
        // Keep more entries than one append carries, so that the entries that a follower needs next survive a snapshot.
        max_in_snapshot_log_to_keep: options.keep_logs,
        purge_batch_size: (options.snapshot_every / 4).clamp(1, 256),
        install_snapshot_timeout: millis(INSTALL_TIMEOUT),
        ..Config::default()
    };
    config.validate().map_err(|error| setting("timing", &format!("{error}; heartbeat < election_min < election_max")))
}
