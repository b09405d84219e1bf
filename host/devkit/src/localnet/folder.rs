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

/// Creates the folder, or empties that of an earlier network. It stays locked until the returned file is closed.
pub(super) fn claim(env: &Env, folder: &Path) -> Result<File, Error> {
    let failed = |error: io::Error| file_io_error(folder, &error);
    env.disk.create_dir_all(folder).map_err(failed)?;
    let marker = folder.join(MARKER);
    if !marker.is_file() && fs::read_dir(folder).map_err(failed)?.next().is_some() {
        return Err(LocalnetError::ForeignFolder(folder.to_owned()).into());
    }
    let lock = File::options().append(true).create(true).open(&marker).map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(LocalnetError::Running(folder.to_owned()).into()),
        Err(TryLockError::Error(error)) => return Err(failed(error).into()),
    }
    for entry in fs::read_dir(folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_type().map_err(failed)?.is_dir() {
            fs::remove_dir_all(entry.path()).map_err(failed)?;
        } else if entry.file_name() != MARKER {
            fs::remove_file(entry.path()).map_err(failed)?;
        }
    }
    write(folder.join(".gitignore"), "*")?;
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
