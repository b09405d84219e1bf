//! The audit trail: one JSON line in `data-dir/audit/` for each use of a key or secret, and for each decision that the operator or
//! the cluster makes about a plugin.
//!
//! Any part of the host writes to the trail with `tracing::info!(target: "eigenshift::audit", event = "...", ...)`. The
//! log of the node does not show these lines.
//!
//! Each AVS has its own files, `NUMBER.AVS.jsonl`, and the node has `NUMBER.jsonl`. When the trail is full, the owner of the most bytes
//! loses its oldest file. So a busy AVS cannot erase the history of a quiet one.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use eigenshift_api::Logs;
use eigenshift_env::Disk;
use eigenshift_env::disk::check_space;
use eigenshift_env::real::FileSystem;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use crate::layers::enclosing_avs;

/// Size at which a file is rotated.
const MAX_FILE_BYTES: u64 = 2 * 1024 * 1024;
/// The trail holds this many full files.
const MAX_FILES: u64 = 256;
/// On a full disk every record fails, so failures are logged at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn is_audit(metadata: &Metadata<'_>) -> bool {
    metadata.target() == "eigenshift::audit"
}

/// Appends records to the newest file of the audit trail.
pub(crate) struct Trail {
    folder: PathBuf,
    /// Reports the folder's free space.
    disk: Box<dyn Disk>,
    max_file_bytes: u64,
    /// Knows the node's AVSs. Other names may come from a request, and get no files.
    logs: Logs,
    /// The files being appended to, by what follows the number in their names. A failed write closes its file.
    newest: Mutex<BTreeMap<String, CurrentFile>>,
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

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct StoredFile {
    number: u64,
    len: u64,
    path: PathBuf,
}

fn total_len(files: &VecDeque<StoredFile>) -> u64 {
    files.iter().map(|file| file.len).sum()
}

impl Trail {
    pub(crate) fn new(folder: PathBuf, logs: Logs) -> Self {
        Self {
            folder,
            disk: Box::new(FileSystem),
            max_file_bytes: MAX_FILE_BYTES,
            logs,
            newest: Mutex::default(),
            losses: Mutex::default(),
        }
    }

    /// Returns the files by suffix, oldest first.
    fn files(&self) -> io::Result<BTreeMap<String, VecDeque<StoredFile>>> {
        let mut files = BTreeMap::<String, VecDeque<StoredFile>>::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if let Some((number, suffix)) = entry.file_name().to_string_lossy().split_once('.')
                && let (Ok(number), true) = (number.parse(), suffix.ends_with("jsonl"))
            {
                let file = StoredFile { number, len: entry.metadata()?.len(), path: entry.path() };
                files.entry(suffix.to_owned()).or_default().push_back(file);
            }
        }
        files.values_mut().for_each(|files| files.make_contiguous().sort());
        Ok(files)
    }

    /// Opens the newest file with this suffix, or a new one if that is full.
    fn open(&self, suffix: &str) -> io::Result<CurrentFile> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let mut files = self.files()?;
        let newest = files.get(suffix).and_then(VecDeque::back);
        let number = newest.map_or(1, |file| file.number.saturating_add((file.len >= self.max_file_bytes).into()));
        while files.values().map(total_len).sum::<u64>() > (MAX_FILES - 1) * self.max_file_bytes
            && let Some(largest) =
                files.values_mut().filter(|files| files.len() > 1).max_by_key(|files| total_len(files))
            && let Some(oldest) = largest.pop_front()
        {
            fs::remove_file(oldest.path)?;
        }
        let path = self.folder.join(format!("{number:08}.{suffix}"));
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path)?;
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

    fn append(&self, avs: Option<&str>, line: &str) -> io::Result<()> {
        check_space(&*self.disk, &self.folder, line.len() as u64)?;
        let suffix =
            avs.filter(|avs| self.logs.keeps(avs)).map_or_else(|| "jsonl".to_owned(), |avs| format!("{avs}.jsonl"));
        let mut newest = self.newest.lock();
        let mut open = match newest.remove(&suffix).filter(|open| open.len < self.max_file_bytes) {
            Some(open) => open,
            None => self.open(&suffix)?,
        };
        open.file.write_all(line.as_bytes())?;
        open.len += line.len() as u64;
        newest.insert(suffix, open);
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
        let record = Value::Object(fields.0);
        if let Err(error) = self.append(record.get("avs").and_then(Value::as_str), &format!("{record}\n")) {
            let Some(lost) = self.losses.lock().add(Instant::now()) else { return };
            tracing::error!(lost, "cannot write to the audit trail: {}: {error}", self.folder.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::SimDisk;

    use super::*;

    #[test]
    fn files_are_rotated_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let trail = || Trail { max_file_bytes: 10, ..Trail::new(folder.path().join("audit"), Logs::default()) };
        let mut written = String::new();
        for run in 0..3 {
            let trail = trail();
            for line in 0..3 {
                let line = format!("run {run} line {line}\n");
                trail.append(None, &line).unwrap();
                written += &line;
            }
        }
        let files = &trail().files().unwrap()["jsonl"];
        assert_eq!(files.len(), 9);
        let read: String = files.iter().map(|file| fs::read_to_string(&file.path).unwrap()).collect();
        assert_eq!(read, written);
    }

    #[test]
    fn a_line_after_a_torn_one_begins_on_a_new_line() {
        let folder = tempfile::tempdir().unwrap();
        let trail = || Trail::new(folder.path().to_owned(), Logs::default());
        trail().append(None, "whole\n").unwrap();
        trail().append(None, "to").unwrap();
        trail().append(None, "next\n").unwrap();
        let files = &trail().files().unwrap()["jsonl"];
        assert_eq!(fs::read_to_string(&files[0].path).unwrap(), "whole\nto\nnext\n");
    }

    #[test]
    fn a_record_does_not_use_the_disks_reserve() {
        let folder = tempfile::tempdir().unwrap();
        let disk = SimDisk::default();
        let trail = Trail { disk: Box::new(disk.clone()), ..Trail::new(folder.path().to_owned(), Logs::default()) };
        disk.set_capacity(Some(8));
        assert_eq!(trail.append(None, "refused\n").unwrap_err().kind(), io::ErrorKind::StorageFull);
        disk.set_capacity(None);
        trail.append(None, "written\n").unwrap();
        assert_eq!(fs::read_to_string(&trail.files().unwrap()["jsonl"][0].path).unwrap(), "written\n");
    }

    #[test]
    fn lost_records_are_reported_once_a_minute() {
        let start = Instant::now();
        let mut losses = Losses::default();
        let reports = [0, 1, 59, 60, 61].map(|seconds| losses.add(start + Duration::from_secs(seconds)));
        assert_eq!(reports, [Some(1), None, None, Some(4), None]);
    }

    #[test]
    fn a_busy_avs_erases_only_its_own_history() {
        let folder = tempfile::tempdir().unwrap();
        let trail = Trail { max_file_bytes: 4, ..Trail::new(folder.path().to_owned(), Logs::default()) };
        ["busy", "quiet"].into_iter().for_each(|avs| trail.logs.open(&avs.parse().unwrap()));
        for (avs, lines) in [("quiet", 3), ("../unknown", 2), ("busy", MAX_FILES)] {
            (0..lines).for_each(|line| trail.append(Some(avs), &format!("{line:03}\n")).unwrap());
        }
        let files = trail.files().unwrap();
        let oldest =
            ["quiet.jsonl", "jsonl", "busy.jsonl"].map(|suffix| fs::read_to_string(&files[suffix][0].path).unwrap());
        assert_eq!(oldest, ["000\n", "000\n", "005\n"]);
    }
}
