//! A bounded queue in front of standard error. If the process that reads standard error stalls, only the queue's own thread blocks.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::text::ascii_json;
use parking_lot::{Condvar, Mutex};
use serde_json::json;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::LogFormat;

/// Accepts lines without blocking, and drops those that do not fit. In place of the dropped lines, it writes a warning with their count.
pub(super) struct Queue(Arc<Shared>);

struct Shared {
    max_bytes: usize,
    state: Mutex<State>,
    changed: Condvar,
}

/// No two `Dropped` entries are adjacent, so the limit on `bytes` also bounds the number of entries.
#[derive(Default)]
struct State {
    entries: VecDeque<Entry>,
    /// The total length of the lines in `entries`.
    bytes: usize,
    /// Whether the thread has taken an entry that it has not written yet.
    is_writing: bool,
}

enum Entry {
    Line(Vec<u8>),
    Dropped(u64),
}

impl Queue {
    /// Starts the thread that writes to `sink`. It runs until the process exits.
    pub(super) fn start(sink: impl Write + Send + 'static, format: LogFormat, max_bytes: usize) -> io::Result<Self> {
        let shared = Arc::new(Shared { max_bytes, state: Mutex::default(), changed: Condvar::new() });
        let writer = Arc::clone(&shared);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || writer.write_to(sink, format))?;
        Ok(Self(shared))
    }

    /// `line` must end with a line break.
    pub(super) fn push(&self, line: &[u8]) {
        self.push_within(line, self.0.max_bytes);
    }

    fn push_within(&self, line: &[u8], max_bytes: usize) {
        let mut state = self.0.state.lock();
        if state.bytes + line.len() <= max_bytes {
            state.bytes += line.len();
            state.entries.push_back(Entry::Line(line.to_vec()));
        } else if let Some(Entry::Dropped(count)) = state.entries.back_mut() {
            *count += 1;
        } else {
            state.entries.push_back(Entry::Dropped(1));
        }
        self.0.changed.notify_all();
    }

    /// Waits until all lines are written. Returns false if that takes longer than `timeout`.
    pub(super) fn drain(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.entries.is_empty();
        let mut state = self.0.state.lock();
        !self.0.changed.wait_while_for(&mut state, is_busy, timeout).timed_out()
    }
}

/// Queues one event, which `tracing` formats first, and writes with one call.
pub(super) struct EventWriter<'a> {
    queue: &'a Queue,
    max_bytes: usize,
}

impl<'a> MakeWriter<'a> for &'static Queue {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> Self::Writer {
        EventWriter { queue: self, max_bytes: self.0.max_bytes }
    }

    /// Plugins can fill only half of the queue, so that they never displace the node's own lines.
    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        let parts = if event.target() == eigenshift_plugin::LOG_TARGET { 2 } else { 1 };
        EventWriter { queue: self, max_bytes: self.0.max_bytes / parts }
    }
}

impl Write for EventWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push_within(line, self.max_bytes);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    /// Marks the previous entry as written, and waits for the next one.
    fn next_entry(&self) -> Entry {
        let mut state = self.state.lock();
        state.is_writing = false;
        loop {
            if let Some(entry) = state.entries.pop_front() {
                if let Entry::Line(line) = &entry {
                    state.bytes -= line.len();
                }
                state.is_writing = true;
                return entry;
            }
            self.changed.notify_all();
            self.changed.wait(&mut state);
        }
    }

    fn write_to(&self, mut sink: impl Write, format: LogFormat) {
        // Lost lines that no warning has reported yet. This includes lines that the sink failed to write, for example on a full disk.
        let mut unreported = 0_u64;
        loop {
            let entry = self.next_entry();
            if let Entry::Dropped(count) = &entry {
                unreported += count;
            }
            if unreported > 0 && sink.write_all(warning(unreported, format).as_bytes()).is_ok() {
                unreported = 0;
            }
            if let Entry::Line(line) = &entry
                && write_line(&mut sink, line, format).is_err()
            {
                unreported += 1;
            }
        }
    }
}

fn write_line(sink: &mut impl Write, line: &[u8], format: LogFormat) -> io::Result<()> {
    match format {
        LogFormat::Text => sink.write_all(line),
        LogFormat::Json => sink.write_all(ascii_json(&String::from_utf8_lossy(line)).as_bytes()),
    }
}

/// Formats the warning about dropped lines. It bypasses `tracing`, so that neither a filter nor a full queue can hide it.
fn warning(dropped: u64, format: LogFormat) -> String {
    const TARGET: &str = "eigenshift::logs";
    const MESSAGE: &str = "log lines were dropped: standard error did not accept them; check the program that reads it";
    let mut time = String::new();
    // If formatting the timestamp fails, write the line without it.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    match format {
        LogFormat::Text => format!("{time}  WARN {TARGET}: {MESSAGE} dropped={dropped}\n"),
        LogFormat::Json => {
            let fields = json!({ "message": MESSAGE, "dropped": dropped });
            let line = json!({ "timestamp": time, "level": "WARN", "fields": fields, "target": TARGET });
            format!("{line}\n")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver, Sender};

    use super::*;

    #[test]
    fn plugins_cannot_displace_the_lines_of_the_node() {
        // No thread reads this queue.
        let shared = Arc::new(Shared { max_bytes: 1000, state: Mutex::default(), changed: Condvar::new() });
        let queue: &Queue = Box::leak(Box::new(Queue(shared)));
        tracing::subscriber::with_default(tracing_subscriber::fmt().with_writer(queue).finish(), || {
            (0..100).for_each(|_| tracing::error!(target: eigenshift_plugin::LOG_TARGET, "noise"));
            tracing::error!("{:200}", "the disk is full");
        });
        assert!(matches!(queue.0.state.lock().entries.make_contiguous(), [.., Entry::Dropped(_), Entry::Line(_)]));
    }

    /// Only ends a test that hangs.
    const TIMEOUT: Duration = Duration::from_secs(180);

    /// Shows each write to the test, and blocks until the test gives its result.
    struct Gated {
        writes: Sender<String>,
        results: Receiver<io::Result<()>>,
    }

    impl Write for Gated {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.writes.send(String::from_utf8(line.to_vec()).unwrap()).unwrap();
            self.results.recv().unwrap().map(|()| line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns a queue for four bytes, what it writes, and the sender of the writes' results.
    fn gated(format: LogFormat) -> (Queue, Receiver<String>, Sender<io::Result<()>>) {
        let (writes, written) = mpsc::channel();
        let (gate, results) = mpsc::channel();
        (Queue::start(Gated { writes, results }, format, 4).unwrap(), written, gate)
    }

    #[test]
    fn a_stalled_reader_blocks_nobody_and_learns_how_many_lines_it_missed() {
        let (queue, written, gate) = gated(LogFormat::Text);
        queue.push(b"a\n");
        assert_eq!(written.recv_timeout(TIMEOUT).unwrap(), "a\n");
        for line in ["b\n", "c\n", "d\n", "e\n", "f\n"] {
            queue.push(line.as_bytes());
        }
        assert!(!queue.drain(Duration::from_millis(1)));
        for _ in 0..5 {
            gate.send(Ok(())).unwrap();
        }
        assert!(queue.drain(TIMEOUT));
        queue.push(b"g\n");
        assert!(queue.drain(TIMEOUT));
        let lines: Vec<String> = written.try_iter().collect();
        assert_eq!(lines.len(), 4, "{lines:?}");
        assert_eq!([&lines[0], &lines[1], &lines[3]], ["b\n", "c\n", "g\n"]);
        assert!(lines[2].contains("WARN") && lines[2].ends_with(" dropped=3\n"), "{lines:?}");
    }

    #[test]
    fn a_json_line_has_no_character_that_splits_or_reorders_it() {
        let mut written = Vec::new();
        write_line(&mut written, "\"a\u{2028}b\u{202e}\"\n".as_bytes(), LogFormat::Json).unwrap();
        assert_eq!(written, b"\"a\\u2028b\\u202e\"\n");
    }

    #[test]
    fn a_line_that_cannot_be_written_is_reported_in_the_format_of_the_log() {
        let (queue, written, gate) = gated(LogFormat::Json);
        for result in [Err(io::Error::from(io::ErrorKind::StorageFull)), Ok(()), Ok(())] {
            gate.send(result).unwrap();
        }
        queue.push(b"a\n");
        queue.push(b"b\n");
        assert!(queue.drain(TIMEOUT));
        let lines: Vec<String> = written.try_iter().collect();
        let reported: serde_json::Value = serde_json::from_str(&lines[1]).unwrap();
        assert_eq!(reported["fields"]["dropped"], 1);
        assert_eq!(lines[2], "b\n");
    }
}
