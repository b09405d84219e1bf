//! Compares vendored files with this release's, and writes the differences.
//!
//! # Guarantees
//! - A file is replaced or removed only if a release has written its content, or if it is vendored and the author discards the edits.
//! - Nothing is written through a symbolic link.
//! - Each file changes atomically, and the files that name the release come last. Another run finishes an interrupted one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use eigenshift_env::files::{FileError, decode, file_error, file_io_error, read_bounded};
use eigenshift_env::replace::{Access, rewrite};

use crate::author::error::AuthorError;
use crate::author::template::checksums::checksum;
use crate::author::template::{SDK_RELEASE_FILE, is_sdk};

const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// A project's copy of an SDK, or of the Solidity library.
pub struct Vendored {
    pub is_library: bool,
    /// The folder that the author has named, which may be a link.
    pub root: PathBuf,
    /// The folder in `root` to which the following paths are relative.
    pub prefix: &'static str,
    pub checksums: String,
    /// This release's pairs of path and text.
    pub files: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Add,
    Update,
    Remove,
    /// Only the author has changed the file.
    Keep,
    /// The author and this release have changed it.
    Conflict,
    /// The author gives up the edits: the file is replaced, or removed.
    Discard,
}

pub struct Change {
    pub action: Action,
    pub path: PathBuf,
    /// `None` if this release has no such file.
    text: Option<String>,
}

/// Takes checksums. `originals` are those that the file may have had when it was vendored.
fn action(found: Option<&str>, new: Option<&str>, originals: &[&str]) -> Option<Action> {
    let is_original = found.is_some_and(|found| originals.contains(&found));
    Some(match (found, new) {
        _ if found == new => return None,
        (None, _) => Action::Add,
        (_, Some(_)) if is_original => Action::Update,
        (_, None) if is_original => Action::Remove,
        (_, Some(new)) if *originals == [new] => Action::Keep,
        _ => Action::Conflict,
    })
}

fn version(text: &str) -> Option<Vec<u64>> {
    text.split(['.', '-']).take(3).map(|part| part.parse().ok()).collect()
}

/// A checksum and a path.
type Entry<'a> = (&'a str, &'a str);

/// Returns the release of a checksums file, and its entries.
fn parse(text: &str) -> Option<(Vec<u64>, Vec<Entry<'_>>)> {
    let is_inside = |path: &str| {
        let is_printable = !path.is_empty() && path.bytes().all(|byte| byte.is_ascii_graphic());
        is_printable && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
    };
    let mut lines = text.lines();
    let release = version(lines.next()?.strip_prefix("release ")?)?;
    let entries = lines.map(|line| line.split_once(' ').filter(|(_, path)| is_inside(path)));
    Some((release, entries.collect::<Option<_>>()?))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

impl Vendored {
    fn locate(&self, name: &str) -> PathBuf {
        self.root.join(self.prefix).join(name)
    }

    /// Returns `None` for a missing file.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, AuthorError> {
        let mut path = self.root.clone();
        for part in Path::new(self.prefix).join(name).components() {
            path.push(part);
            match path.symlink_metadata() {
                Ok(found) if found.is_file() || found.is_dir() => {}
                Ok(_) => return Err(AuthorError::UpdateLink(path)),
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(file_io_error(&path, &error).into()),
            }
        }
        Ok(Some(read_bounded(&path, MAX_FILE_BYTES)?))
    }

    /// Returns the checksums that each path may have had when it was vendored.
    fn originals<'a>(&self, record: Option<&'a str>) -> Result<BTreeMap<&'a str, Vec<&'a str>>, AuthorError> {
        let entries = if let Some(record) = record {
            let path = self.locate(&self.checksums);
            let invalid =
                || file_error(&path, "invalid checksums: restore the file, or delete it and add --discard-edits");
            let (release, entries) = parse(record).ok_or_else(invalid)?;
            if Some(release) > version(env!("CARGO_PKG_VERSION")) {
                return Err(AuthorError::UpdateFromNewer(path));
            }
            entries
        } else {
            Vec::new()
        };
        let mut originals: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (sum, path) in entries {
            originals.entry(path).or_default().push(sum);
        }
        Ok(originals)
    }

    /// Returns the changes, in the order in which they must be applied.
    pub fn plan(&self, discards_edits: bool) -> Result<Vec<Change>, AuthorError> {
        let record = self.read(&self.checksums)?.map(|bytes| decode(&bytes)).transpose();
        let record = record.map_err(|why| file_error(&self.root.join(self.prefix).join(&self.checksums), why))?;
        let originals = self.originals(record.as_deref().map(String::as_str))?;
        let files: BTreeMap<&str, &str> =
            self.files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        let names: BTreeSet<&str> = files.keys().chain(originals.keys()).copied().collect();
        let mut names = Vec::from_iter(names);
        names.sort_by_key(|name| (*name == self.checksums, name.ends_with(SDK_RELEASE_FILE)));
        let mut changes = Vec::new();
        for name in names {
            let content = self.read(name)?;
            let text = files.get(name).copied();
            let found = content.as_deref().map(checksum);
            let new = text.map(|text| checksum(text.as_bytes()));
            let mut known = originals.get(name).cloned().unwrap_or_default();
            // The record cannot list itself.
            known.extend(found.as_deref().filter(|_| name == self.checksums));
            let Some(mut action) = action(found.as_deref(), new.as_deref(), &known) else { continue };
            // An SDK's record has paths in the whole project, so a damaged one could name the author's sources.
            let is_vendored = self.is_library || is_sdk(name);
            if discards_edits && is_vendored && matches!(action, Action::Keep | Action::Conflict) {
                action = Action::Discard;
            }
            if action == Action::Conflict {
                let beside = format!("{name}.new");
                if self.read(&beside)?.is_some_and(|other| Some(checksum(&other)) != new) {
                    let why = "an update would overwrite this file: finish its merge, and delete it";
                    return Err(file_error(&self.locate(&beside), why).into());
                }
            }
            let has_crlf = content.is_some_and(|content| content.windows(2).any(|pair| pair == b"\r\n"));
            let line_end = if has_crlf { "\r\n" } else { "\n" };
            let text = text.map(|text| text.replace("\r\n", "\n").replace('\n', line_end));
            changes.push(Change { action, path: self.locate(name), text });
        }
        Ok(changes)
    }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    std::fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
    rewrite(path, text.as_bytes(), Access::Default)
}

fn remove(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)?;
    // An empty folder among WIT's dependencies is an invalid package. This fails if the folder has other files.
    if let Some(folder) = path.parent() {
        let _ = std::fs::remove_dir(folder);
    }
    Ok(())
}

impl Change {
    pub fn add(path: PathBuf, text: &str) -> Self {
        Self { action: Action::Add, path, text: Some(text.to_owned()) }
    }

    pub fn apply(&self) -> Result<(), FileError> {
        let done = match (self.action, &self.text) {
            (Action::Remove, _) | (Action::Discard, None) => remove(&self.path),
            (Action::Add | Action::Update | Action::Discard, Some(text)) => write(&self.path, text),
            (Action::Conflict, Some(text)) => write(&with_suffix(&self.path, ".new"), text),
            (Action::Keep, _) | (_, None) => Ok(()),
        };
        done.map_err(|error| file_io_error(&self.path, &error))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (label, remark) = match self.action {
            Action::Add => ("add", ""),
            Action::Update => ("update", ""),
            Action::Remove => ("remove", ""),
            Action::Discard => (if self.text.is_some() { "update" } else { "remove" }, ": this discards your edits"),
            Action::Keep => ("keep", ": you have edited it, and this release does not change it"),
            Action::Conflict if self.text.is_some() => ("CONFLICT", ": you have edited it"),
            Action::Conflict => ("CONFLICT", ": you have edited it, and this release removes it"),
        };
        write!(f, "{label:<9}{}{remark}", self.path.strip_prefix(".").unwrap_or(&self.path).display())
    }
}
