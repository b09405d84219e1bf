//! Logging for `dev` and `plugin test`. Several operators or runs write identical lines, so duplicates are suppressed.

use std::collections::VecDeque;
use std::io::{self, Write, stderr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use eigenshift_types::Printable;
use tracing_subscriber::layer::{Identity, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry};

/// A line is suppressed if the same line was written within this time.
const DEDUP_WINDOW: Duration = Duration::from_secs(2);

/// How many recent lines are checked for duplicates.
const MAX_RECENT: usize = 64;

/// Writes each line to `out`, except lines that it wrote a moment ago.
pub struct Lines<W> {
    out: W,
    recent: VecDeque<(Instant, Vec<u8>)>,
}

impl<W: Write> Lines<W> {
    pub const fn new(out: W) -> Self {
        Self { out, recent: VecDeque::new() }
    }
}

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let now = Instant::now();
        self.recent.retain(|(when, _)| now.duration_since(*when) < DEDUP_WINDOW);
        if !self.recent.iter().any(|(_, recent)| recent == line) {
            if self.recent.len() == MAX_RECENT {
                self.recent.pop_front();
            }
            self.recent.push_back((now, line.to_vec()));
            let parts: Vec<_> =
                String::from_utf8_lossy(line).split('\n').map(|part| Printable::Blanked.of(part)).collect();
            self.out.write_all(parts.join("\n").as_bytes())?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Starts logging to standard error. The environment variable `RUST_LOG` overrides `filter`.
pub fn log(filter: &str) {
    log_with(filter, None::<Identity>);
}

/// Like [`log`], and also passes events to `layer`, regardless of the filter.
pub fn log_with(filter: &str, layer: impl Layer<Registry> + Send + Sync + 'static) {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| filter.to_owned());
    let printer = tracing_subscriber::fmt::layer()
        .with_writer(Mutex::new(Lines::new(stderr())))
        .with_ansi(false)
        .without_time()
        .with_target(false)
        .with_filter(EnvFilter::new(filter));
    // Fails only if a subscriber is already installed, which then stays.
    let _ = tracing_subscriber::registry().with(layer).with(printer).try_init();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_log_lines_are_suppressed_with_bounded_memory() {
        let mut lines = Lines::new(Vec::new());
        for _ in 0..3 {
            for line in ["one\n", "two\n"] {
                lines.write_all(line.as_bytes()).unwrap();
            }
        }
        assert_eq!(lines.out, b"one\ntwo\n");
        for number in 0..10 * MAX_RECENT {
            lines.write_all(format!("{number}\n").as_bytes()).unwrap();
        }
        assert!(lines.recent.len() <= MAX_RECENT);
    }
}
