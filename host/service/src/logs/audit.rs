//! The audit trail: one JSON line in `data-dir/audit/` for each use of a key or secret, and for each decision that the operator or
//! the cluster makes about a plugin.
//!
//! Any part of the host writes to the trail with `tracing::info!(target: "eigenshift::audit", event = "...", ...)`. The
//! log of the node does not show these lines.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use super::enclosing_avs;

/// Size at which a file is rotated.
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;
/// Number of files to keep. The oldest is deleted first.
const MAX_FILES: usize = 32;
/// On a full disk every record fails, so failures are logged at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn is_audit(metadata: &Metadata<'_>) -> bool {
    metadata.target() == "eigenshift::audit"
}

/// Appends records to the newest file of the audit trail.
pub(crate) struct Trail {
    folder: PathBuf,
    max_file_bytes: u64,
    /// The file being appended to. `None` before the first record is written, and after a failed write.
    newest: Mutex<Option<CurrentFile>>,
    losses: Mutex<Losses>,
}

/// The records that could not be written.
#[derive(Default)]
struct Losses {
    count: u64,
    reported_at: Option<Instant>,
}

impl Losses {
    /// Counts a lost record. Returns the number of all lost records if a report is due.
    fn add(&mut self, now: Instant) -> Option<u64> {
        self.count += 1;
        if self.reported_at.is_some_and(|at| now.duration_since(at) < REPORT_INTERVAL) {
            return None;
        }
        self.reported_at = Some(now);
        Some(self.count)
    }
}

struct CurrentFile {
    file: File,
    len: u64,
}

impl Trail {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, max_file_bytes: MAX_FILE_BYTES, newest: Mutex::new(None), losses: Mutex::default() }
    }

    /// Returns the files, oldest first. Their names are zero-padded numbers.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files: Vec<PathBuf> =
            fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
        files.sort();
        Ok(files)
    }

    /// Opens the newest file, or a new one if that is full.
    fn open(&self) -> io::Result<CurrentFile> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let mut files = self.files()?;
        let number = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<u64>().ok();
        let last = files.last().and_then(number);
        let full = match files.last() {
            Some(path) => fs::metadata(path)?.len() >= self.max_file_bytes,
            None => false,
        };
        let number = last.unwrap_or(1) + u64::from(full);
        let path = self.folder.join(format!("{number:08}.jsonl"));
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path)?;
        if full {
            files.push(path);
            for old in files.iter().take(files.len().saturating_sub(MAX_FILES)) {
                fs::remove_file(old)?;
            }
        }
        let mut len = file.metadata()?.len();
        let mut last = *b"\n";
        if let Some(at) = len.checked_sub(1) {
            file.read_exact_at(&mut last, at)?;
        }
        if last != *b"\n" {
            // A crash or a full disk truncated the last line. Terminate it, so that the next record starts on its own line.
            file.write_all(b"\n")?;
            len += 1;
        }
        Ok(CurrentFile { file, len })
    }

    fn append(&self, line: &str) -> io::Result<()> {
        let mut newest = self.newest.lock();
        let mut open = match newest.take().filter(|open| open.len < self.max_file_bytes) {
            Some(open) => open,
            None => self.open()?,
        };
        open.file.write_all(line.as_bytes())?;
        open.len += line.len() as u64;
        *newest = Some(open);
        Ok(())
    }
}

#[derive(Default)]
struct Fields(Map<String, Value>);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name().to_owned(), format!("{value:?}").into());
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Trail {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Fields::default();
        if let Some(avs) = enclosing_avs(event, &context) {
            fields.0.insert("avs".to_owned(), avs.into());
        }
        event.record(&mut fields);
        let mut time = String::new();
        // If formatting the timestamp fails, write the record without it.
        let _ = SystemTime.format_time(&mut Writer::new(&mut time));
        fields.0.insert("time".to_owned(), time.into());
        if let Err(error) = self.append(&format!("{}\n", Value::Object(fields.0))) {
            let Some(lost) = self.losses.lock().add(Instant::now()) else { return };
            tracing::error!(lost, "cannot write to the audit trail: {}: {error}", self.folder.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_rotated_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let trail = || Trail { max_file_bytes: 10, ..Trail::new(folder.path().join("audit")) };
        let mut written = String::new();
        for run in 0..3 {
            let trail = trail();
            for line in 0..3 {
                let line = format!("run {run} line {line}\n");
                trail.append(&line).unwrap();
                written += &line;
            }
        }
        let files = trail().files().unwrap();
        assert_eq!(files.len(), 9);
        let read: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        assert_eq!(read, written);
    }

    #[test]
    fn a_line_after_a_torn_one_begins_on_a_new_line() {
        let folder = tempfile::tempdir().unwrap();
        let trail = || Trail::new(folder.path().to_owned());
        trail().append("whole\n").unwrap();
        trail().append("to").unwrap();
        trail().append("next\n").unwrap();
        let files = trail().files().unwrap();
        assert_eq!(fs::read_to_string(&files[0]).unwrap(), "whole\nto\nnext\n");
    }

    #[test]
    fn lost_records_are_reported_once_a_minute() {
        let start = Instant::now();
        let mut losses = Losses::default();
        let reports = [0, 1, 59, 60, 61].map(|seconds| losses.add(start + Duration::from_secs(seconds)));
        assert_eq!(reports, [Some(1), None, None, Some(4), None]);
    }

    #[test]
    fn only_the_newest_files_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let trail = Trail { max_file_bytes: 1, ..Trail::new(folder.path().to_owned()) };
        for line in 0..MAX_FILES + 5 {
            trail.append(&format!("{line}\n")).unwrap();
        }
        let files = trail.files().unwrap();
        assert_eq!(files.len(), MAX_FILES);
        assert_eq!(fs::read_to_string(&files[0]).unwrap(), "5\n");
    }
}
