//! Checks this machine: its disk, ports and clock.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use eigenshift_api::health::MIN_FREE_BYTES;
use eigenshift_env::Env;

use super::finding::Finding::{self, Failed, Note, Passed};

/// Median fsync latency above which the disk counts as too slow. Each task waits for several sequential fsyncs.
const MAX_SYNC_TIME: Duration = Duration::from_millis(20);
const SYNC_SAMPLES: usize = 9;
/// Tolerated difference between this machine's clock and the newest block's timestamp.
const MAX_CLOCK_SKEW_SECS: u64 = 60;

/// Why the disk of the data directory is unsuitable.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiskError {
    #[error("{} cannot be used: {error}; set data-dir to another folder", path.display())]
    Unusable { path: PathBuf, error: std::io::Error },
    #[error("others can read {shown}: run `chmod 700 {shown}` as the node's user", shown = .0.display())]
    Exposed(PathBuf),
    #[error("{} has only {} MiB left: free up disk space", path.display(), free_bytes >> 20)]
    Full { path: PathBuf, free_bytes: u64 },
    #[error("{}, and each task waits for several: use a local SSD for data-dir", format_sync_time(.0))]
    Slow(Duration),
}

fn format_sync_time(median: &Duration) -> String {
    format!("a sync takes {:.1} ms", median.as_secs_f64() * 1e3)
}

/// Measures the disk of the data directory, which may not exist yet.
pub(super) fn check_disk(env: &Env, data_dir: &Path) -> Result<String, DiskError> {
    let existing_dir = data_dir.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
    let unusable = |error| DiskError::Unusable { path: existing_dir.to_owned(), error };
    // Group permissions are allowed, because Kubernetes sets them on its volumes.
    if existing_dir == data_dir && existing_dir.metadata().map_err(unusable)?.mode() & 0o007 != 0 {
        return Err(DiskError::Exposed(existing_dir.to_owned()));
    }
    let free = env.disk.free(existing_dir).map_err(unusable)?;
    if let Some(free) = free.filter(|free| *free < MIN_FREE_BYTES) {
        return Err(DiskError::Full { path: existing_dir.to_owned(), free_bytes: free });
    }
    let file = tempfile::NamedTempFile::new_in(existing_dir).map_err(unusable)?;
    let sync = |number: usize| {
        std::fs::write(file.path(), [number as u8; 512])?;
        let start_time = Instant::now();
        file.as_file().sync_data()?;
        Ok(start_time.elapsed())
    };
    let mut times = (0..SYNC_SAMPLES).map(sync).collect::<Result<Vec<Duration>, _>>().map_err(unusable)?;
    times.sort_unstable();
    let median = times.get(SYNC_SAMPLES / 2).copied().unwrap_or_default();
    if median > MAX_SYNC_TIME {
        return Err(DiskError::Slow(median));
    }
    let free = free.map_or(String::new(), |free| format!("; {} GiB are free", free >> 30));
    Ok(format_sync_time(&median) + &free)
}

/// Checks whether the node can bind an address.
pub(super) fn check_port(key: &str, address: SocketAddr) -> Finding {
    match TcpListener::bind(address) {
        Ok(_) => Passed(format!("{address} is free")),
        Err(error) => Failed(format!("{address} cannot be used: {error}; stop the other program, or change `{key}`")),
    }
}

/// Compares this machine's clock with the newest block's timestamp. That finds only gross errors, because the block's age is unknown.
pub(super) fn check_clock(now: u64, block: u64) -> Finding {
    if block > now.saturating_add(MAX_CLOCK_SKEW_SECS) {
        let behind = block - now;
        return Failed(format!("it is {behind} s behind the newest block: synchronise it, for example with chrony"));
    }
    let age = now.saturating_sub(block);
    if age > MAX_CLOCK_SKEW_SECS {
        return Note(format!(
            "the newest block is {age} s old. Unless this chain makes blocks only on demand, the clock is ahead, or the endpoint or the \
             chain has stopped"
        ));
    }
    Note(format!(
        "it is {} s off the newest block. That cannot show whether it is within 5 s of the other members' clocks: check NTP yourself",
        now.abs_diff(block)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_can_prove_a_clock_wrong_but_not_right() {
        for (now, block, part) in [(1000, 1000, "is 0 s off"), (1000, 940, "60 s off"), (1000, 1060, "60 s off")] {
            assert!(matches!(check_clock(now, block), Note(text) if text.contains(part)), "{now} {block}");
        }
        assert!(matches!(check_clock(1000, 1061), Failed(why) if why.contains("61 s behind")));
        assert!(matches!(check_clock(1000, 939), Note(text) if text.contains("61 s old. Unless")));
    }
}
