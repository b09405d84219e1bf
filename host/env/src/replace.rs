//! Replaces a user's file atomically and durably. After an error or a crash, the path holds the whole old file or the whole new one.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use tempfile::NamedTempFile;

/// Ends the name of each temporary file. That name begins with the name of the file to replace.
const UNFINISHED: &str = ".eigenshift-tmp";

/// Who may read a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only its owner.
    Private,
    /// Whoever the umask allows.
    Default,
    /// Everybody, whatever the umask is.
    Public,
}

/// Puts a new file at `path`. A symbolic link there is replaced, not followed. Blocks.
pub fn replace(path: &Path, bytes: &[u8], access: Access) -> io::Result<()> {
    let new = create_beside(path, access)?;
    commit(new.as_file(), new.path(), path, bytes)
}

/// Like [`replace`], but follows a symbolic link to an existing file, which keeps its owner and permissions. A pipe or a device is
/// written in place.
pub fn rewrite(path: &Path, bytes: &[u8], access: Access) -> io::Result<()> {
    let Ok(old) = path.metadata() else { return replace(path, bytes, access) };
    if !old.is_file() {
        return fs::write(path, bytes);
    }
    let path = path.canonicalize()?;
    let new = create_beside(&path, Access::Private)?;
    // Only root may give a file away. Its former owner must still be able to read it.
    let is_public = old.mode() & 0o004 != 0;
    fchown(new.as_file(), Some(old.uid()), Some(old.gid())).or_else(|error| is_public.then_some(()).ok_or(error))?;
    new.as_file().set_permissions(old.permissions())?;
    commit(new.as_file(), new.path(), &path, bytes)
}

/// Creates a temporary file, which stays locked while it is open. Removes those that crashes have left.
fn create_beside(path: &Path, access: Access) -> io::Result<NamedTempFile> {
    let mut prefix = OsString::from(path.file_name().ok_or(io::ErrorKind::IsADirectory)?);
    prefix.push(".");
    for entry in fs::read_dir(folder_of(path)).into_iter().flatten().flatten() {
        let name = entry.file_name().into_encoded_bytes();
        let is_unfinished = name.starts_with(prefix.as_encoded_bytes()) && name.ends_with(UNFINISHED.as_bytes());
        // A writer locks its file before the first byte.
        let is_written = || entry.metadata().is_ok_and(|found| found.is_file() && found.len() > 0);
        if is_unfinished && is_written() && File::open(entry.path()).is_ok_and(|file| file.try_lock().is_ok()) {
            fs::remove_file(entry.path()).ok();
        }
    }
    let mode = Permissions::from_mode(if access == Access::Default { 0o666 } else { 0o600 });
    let new =
        tempfile::Builder::new().prefix(&prefix).suffix(UNFINISHED).permissions(mode).tempfile_in(folder_of(path))?;
    // On a file system without locks, nobody can take the lock to remove the file either.
    new.as_file().lock().ok();
    if access == Access::Public {
        new.as_file().set_permissions(Permissions::from_mode(0o644))?;
    }
    Ok(new)
}

/// Fills the empty `file`, whose name is `temporary`, and renames it to `path`.
pub(crate) fn commit(mut file: &File, temporary: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    sync_parent(path)
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(folder_of(path))?.sync_all()
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// Makes the test's own program the writer of this path.
    const WRITER: &str = "EIGENSHIFT_TEST_REPLACES";
    const FILE_BYTES: usize = 1 << 20;

    #[test]
    fn a_killed_writer_leaves_a_whole_file_and_the_next_one_removes_its_rest() -> io::Result<()> {
        if let Some(path) = std::env::var_os(WRITER) {
            return (1..=u8::MAX)
                .try_for_each(|version| rewrite(path.as_ref(), &vec![version; FILE_BYTES], Access::Private));
        }
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("plan.json");
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        let whole_version = || {
            let bytes = fs::read(&path)?;
            assert!(bytes.len() == FILE_BYTES && bytes.iter().all(|byte| Some(byte) == bytes.first()));
            Ok::<_, io::Error>(bytes.first().copied())
        };
        for version in 1..=8 {
            replace(&path, &vec![0; FILE_BYTES], Access::Private)?;
            let mut writer = Command::new(std::env::current_exe()?);
            let mut writer = writer.args(["--exact", &test]).env(WRITER, &path).stdout(Stdio::null()).spawn()?;
            while whole_version()? < Some(version) && writer.try_wait()?.is_none() {}
            writer.kill()?;
            writer.wait()?;
            assert!(whole_version()? >= Some(version));
        }
        fs::write(folder.path().join("plan.json.cut.eigenshift-tmp"), "cut o")?;
        replace(&path, b"", Access::Private)?;
        let sizes: io::Result<Vec<u64>> = fs::read_dir(&folder)?.map(|entry| Ok(entry?.metadata()?.len())).collect();
        assert_eq!(sizes?.iter().sum::<u64>(), 0);
        Ok(())
    }

    #[test]
    fn only_a_rewrite_follows_a_link_and_keeps_the_permissions() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let [target, link] = ["target", "link"].map(|name| folder.path().join(name));
        replace(&target, b"old", Access::Public)?;
        std::os::unix::fs::symlink(&target, &link)?;
        let found = |path: &Path| Ok::<_, io::Error>((fs::read(path)?, path.metadata()?.mode() & 0o777));
        rewrite(&link, b"new", Access::Private)?;
        replace(&link, b"own", Access::Private)?;
        assert_eq!([found(&target)?, found(&link)?], [(b"new".into(), 0o644), (b"own".into(), 0o600)]);
        Ok(())
    }
}
