//! The log of `eigenshift run`: all lines go to standard error, and each AVS's lines are also kept in memory for `eigenshift avs
//! logs`.
//!
//! Once the log is installed, nothing may write to standard output or standard error directly: such a write blocks if the process that
//! reads the stream stalls.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use eigenshift_api::Logs;
use eigenshift_types::Printable;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

use crate::queue::Queue;
use crate::{LogFormat, filter, with_node_layers};

/// Capacity of the queue for standard error: about 20,000 lines.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

/// How long an exiting process waits for the queue to drain.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue for standard error. It is set only in the process of a running node.
static STDERR: OnceLock<Queue> = OnceLock::new();

/// Returns the queue for standard error. The first call starts it, and decides its format.
fn stderr(format: LogFormat) -> io::Result<&'static Queue> {
    if let Some(queue) = STDERR.get() {
        return Ok(queue);
    }
    let queue = Queue::start(io::stderr(), format, MAX_QUEUED_BYTES)?;
    Ok(STDERR.get_or_init(|| queue))
}

/// Whether this process runs a node, and so must not write to standard error directly.
#[must_use]
pub fn is_installed() -> bool {
    STDERR.get().is_some()
}

/// Prints a line to standard error without blocking, whatever the log's filter is. Call [`flush`] before the process ends.
pub fn print_error(text: &str) {
    match stderr(LogFormat::Text) {
        Ok(queue) => queue.push(format!("{text}\n").as_bytes()),
        Err(_) => eprintln!("{text}"),
    }
}

/// Waits until all queued lines are written to standard error, or until `timeout` has passed.
pub fn flush(timeout: Duration) {
    if let Some(queue) = STDERR.get() {
        queue.drain(timeout);
    }
}

/// Logs a warning if this process runs a node. Other commands print it to standard error.
pub fn warn(text: &str) {
    if is_installed() || tracing::enabled!(tracing::Level::ERROR) {
        tracing::warn!("{text}");
    } else {
        eprintln!("warning: {text}");
    }
}

/// Replaces the default panic hook, which writes to standard error directly.
fn install_panic_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let backtrace = Backtrace::capture();
        let frames =
            if backtrace.status() == BacktraceStatus::Captured { format!("\n{backtrace}") } else { String::new() };
        print_error(&format!("thread '{}' {panic}{frames}", thread.name().unwrap_or("<unnamed>")));
        // The panic may end the process.
        flush(FLUSH_TIMEOUT);
    }));
}

/// Keeps a message that quotes another party from starting a line of its own, or from reordering one.
struct PrintableFields;

impl<'a> FormatFields<'a> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&Printable::Blanked.of(&text))
    }
}

/// Starts logging with a `tracing` filter. `RUST_LOG` overrides `text`; neither affects the audit trail.
pub fn install(text: &str, format: LogFormat, logs: Logs, data_dir: &Path) -> io::Result<()> {
    let text = std::env::var("RUST_LOG").unwrap_or_else(|_| text.to_owned());
    let queue = stderr(format)?;
    install_panic_hook();
    let lines = fmt::layer().with_writer(queue);
    let lines = match format {
        LogFormat::Text => lines.fmt_fields(PrintableFields).with_ansi(io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().with_span_list(false).boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(lines.with_filter(filter(&text)));
    // Fails only if a subscriber is already installed. That subscriber stays in place.
    let _ = with_node_layers(subscriber, &text, logs, data_dir).try_init();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_quoted_text_can_neither_add_a_log_line_nor_reorder_one() -> io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        let subscriber = fmt().fmt_fields(PrintableFields).with_ansi(false).with_writer(Arc::new(file.reopen()?));
        let text = "a\nb\u{2028}c\u{202e}d";
        tracing::subscriber::with_default(subscriber.finish(), || tracing::warn!(why = %text, "failed: {text}"));
        let log = std::fs::read_to_string(file.path())?;
        assert!(log.ends_with("failed: a b c d why=a b c d\n"), "{log}");
        Ok(())
    }
}
