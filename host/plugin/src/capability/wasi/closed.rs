//! The clock and the output streams that a component gets instead of the machine's.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError};
use wasmtime_wasi::{HostMonotonicClock, HostWallClock};

use super::crash::CrashReport;
use crate::capability::log::{Level, Log};

/// A frozen clock that holds a Unix time in seconds. Clones share the time.
#[derive(Clone)]
pub(super) struct FrozenClock(Arc<AtomicU64>);

impl FrozenClock {
    pub(super) fn at(time: u64) -> Self {
        Self(Arc::new(AtomicU64::new(time)))
    }

    pub(super) fn time(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, time: u64) {
        self.0.store(time, Ordering::Relaxed);
    }
}

impl HostWallClock for FrozenClock {
    fn resolution(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn now(&self) -> Duration {
        Duration::from_secs(self.time())
    }
}

impl HostMonotonicClock for FrozenClock {
    fn resolution(&self) -> u64 {
        1_000_000_000
    }

    fn now(&self) -> u64 {
        // A call without a task has the time 0, and Go's runtime aborts if this clock shows 0.
        self.time().saturating_mul(1_000_000_000).max(1)
    }
}

/// Longest single write to a stream, in bytes.
const MAX_WRITE_BYTES: usize = 64 * 1024;
/// Longest line, in bytes.
const MAX_LINE_BYTES: usize = 8 * 1024;
const TOO_LONG: &str = "[a line of more than 8 KiB]";

struct Lines {
    log: Log,
    level: Level,
    unfinished: Vec<u8>,
    too_long: bool,
    /// Filled even if the log is closed or full. Only that of stderr is used.
    crash: CrashReport,
}

impl Lines {
    /// Writes the current line to the log.
    fn end_line(&mut self) {
        let line = mem::take(&mut self.unfinished);
        if mem::take(&mut self.too_long) {
            // Do not log the truncated line: it may end in a partial secret, which redaction would miss.
            self.log.write(self.level, TOO_LONG);
        } else if !line.is_empty() {
            let line = String::from_utf8_lossy(&line);
            self.crash.add(&line, |line| self.log.redactor.text(line));
            self.log.write(self.level, &line);
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' => self.end_line(),
                b'\r' => {}
                _ if self.unfinished.len() >= MAX_LINE_BYTES => self.too_long = true,
                byte => self.unfinished.push(*byte),
            }
        }
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.end_line();
    }
}

/// A stream that writes its lines to the operator's log. Each stream has its own line limit, equal to that of the `log` interface.
#[derive(Clone)]
pub(super) struct Output(Arc<Mutex<Lines>>);

impl Output {
    pub(super) fn new(log: Log, level: Level) -> Self {
        let lines = Lines { log, level, unfinished: Vec::new(), too_long: false, crash: CrashReport::default() };
        Self(Arc::new(Mutex::new(lines)))
    }

    /// Writes an unfinished last line.
    pub(super) fn end(&self) {
        self.0.lock().end_line();
    }

    /// Attributes the following lines to another call.
    pub(super) fn start_next_call(&self, log: Log) {
        let mut lines = self.0.lock();
        lines.log = log;
        lines.crash = CrashReport::default();
    }

    /// Ends the output, and returns the redacted cause of the crash that it reports, if any.
    pub(super) fn crash(&self) -> Option<String> {
        let mut lines = self.0.lock();
        lines.end_line();
        lines.crash.cause().map(str::to_owned)
    }
}

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Output {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        // Only WASI 0.3 calls this, and the host does not link it.
        Box::new(tokio::io::sink())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

#[async_trait]
impl Pollable for Output {
    async fn ready(&mut self) {}
}

impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> Result<(), StreamError> {
        let mut lines = self.0.lock();
        lines.add(bytes.get(..MAX_WRITE_BYTES).unwrap_or(&bytes));
        // The excess is dropped. WASI would have the call trap, but nodes of release 0.4 complete it.
        lines.too_long |= bytes.len() > MAX_WRITE_BYTES;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StreamError> {
        Ok(())
    }

    fn check_write(&mut self) -> Result<usize, StreamError> {
        Ok(MAX_WRITE_BYTES)
    }
}
