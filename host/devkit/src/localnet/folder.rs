//! The folder with a network's keys, configurations and logs. All functions block.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use eigenshift_chain::Wallet;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, create_private, file_io_error};

use super::LocalnetError;
use crate::Error;

/// Marks a folder that may be emptied. A running network locks it.
const MARKER: &str = ".eigenshift-localnet";
/// The same for a rehearsal's folder, in which the user may keep other files.
const REHEARSAL_MARKER: &str = ".eigenshift-rehearsal";
const GIT_IGNORE: &str = ".gitignore";

/// Creates the folder, unless it has `marker` already. It stays locked until the returned file is closed.
fn lock(env: &Env, folder: &Path, marker: &str) -> Result<File, Error> {
    let failed = |error: io::Error| file_io_error(folder, &error);
    env.disk.create_dir_all(folder).map_err(failed)?;
    let marker = folder.join(marker);
    if !marker.is_file() && fs::read_dir(folder).map_err(failed)?.next().is_some() {
        return Err(LocalnetError::ForeignFolder(folder.to_owned()).into());
    }
    let lock = File::options().append(true).create(true).open(&marker).map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(LocalnetError::Running(folder.to_owned()).into()),
        Err(TryLockError::Error(error)) => Err(failed(error).into()),
    }
}

/// Locks a rehearsal's folder, and deletes only these files of an earlier run.
pub(super) fn claim_files(env: &Env, folder: &Path, names: &[String]) -> Result<File, Error> {
    let lock = lock(env, folder, REHEARSAL_MARKER)?;
    for name in names.iter().map(String::as_str).chain([GIT_IGNORE]) {
        let path = folder.join(name);
        if let Some(error) = fs::remove_file(&path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            return Err(file_io_error(&path, &error).into());
        }
    }
    write(folder.join(GIT_IGNORE), "*")?;
    Ok(lock)
}

/// Locks a network's folder, and empties it.
pub(super) fn claim(env: &Env, folder: &Path) -> Result<File, Error> {
    let failed = |error: io::Error| file_io_error(folder, &error);
    let lock = lock(env, folder, MARKER)?;
    for entry in fs::read_dir(folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_type().map_err(failed)?.is_dir() {
            fs::remove_dir_all(entry.path()).map_err(failed)?;
        } else if entry.file_name() != MARKER {
            fs::remove_file(entry.path()).map_err(failed)?;
        }
    }
    write(folder.join(GIT_IGNORE), "*")?;
    Ok(lock)
}

pub(super) fn write(path: impl AsRef<Path>, text: &str) -> Result<(), FileError> {
    create_private(path.as_ref(), text).map_err(|error| file_io_error(path.as_ref(), &error))
}

pub(super) fn write_key(path: impl AsRef<Path>, wallet: &Wallet) -> Result<(), FileError> {
    write(path, &hex::encode(wallet.to_bytes().as_slice()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_deletes_only_its_own_files() {
        let env = Env::real();
        let project = tempfile::tempdir().unwrap();
        let folder = project.path().join("rehearsal");
        let own = ["team.key".to_owned()];
        claim_files(&env, &folder, &own).unwrap().unlock().unwrap();
        for path in [folder.join("team.key"), folder.join("mine"), project.path().join("team.key")] {
            write(path, "text").unwrap();
        }

        let is_foreign =
            |claimed: Result<File, Error>| matches!(claimed, Err(Error::Localnet(LocalnetError::ForeignFolder(_))));
        assert!(is_foreign(claim_files(&env, project.path(), &own)) && is_foreign(claim(&env, &folder)));
        claim_files(&env, &folder, &own).unwrap();
        assert!(!folder.join("team.key").exists());
        assert!(folder.join("mine").exists() && project.path().join("team.key").exists());
    }

    #[test]
    fn only_the_folder_of_a_stopped_network_is_emptied() {
        let env = Env::real();
        let project = tempfile::tempdir().unwrap();
        let folder = project.path().join("localnet");
        let lock = claim(&env, &folder).unwrap();
        let link = folder.join("link");
        std::os::unix::fs::symlink(project.path(), &link).unwrap();
        write(project.path().join("mine"), "text").unwrap();

        assert!(matches!(claim(&env, project.path()), Err(Error::Localnet(LocalnetError::ForeignFolder(_)))));
        assert!(matches!(claim(&env, &folder), Err(Error::Localnet(LocalnetError::Running(_)))));
        assert!(link.exists());
        lock.unlock().unwrap();
        claim(&env, &folder).unwrap();
        assert!(!link.exists() && project.path().join("mine").exists());
    }
}
