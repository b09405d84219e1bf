//! `eigenshift plugin library`: add the Solidity library to an existing Foundry project.

use std::path::PathBuf;

use clap::Args;

use super::error::AuthorError;
use super::new::write;
use super::template::foundry::{LIBRARY_FOLDER, library};

#[derive(Args, Debug)]
pub struct LibraryArgs {
    /// Folder for the library. It must be empty or not exist.
    #[arg(default_value = LIBRARY_FOLDER)]
    folder: PathBuf,
}

/// Writes the library, and prints how to use it.
pub fn install(LibraryArgs { folder }: &LibraryArgs) -> Result<(), AuthorError> {
    write(folder, &library()).map_err(|error| match error {
        AuthorError::NotEmpty(folder) => AuthorError::LibraryExists(folder),
        other => other,
    })?;
    println!("{} has the base contract and the test kit\n", folder.display());
    println!("  remapping  eigenshift/={}", folder.join("").display());
    println!("  contract   import {{AvsBase, ICertificateChecker}} from \"eigenshift/avs/AvsBase.sol\";");
    println!("  tests      import {{AvsTest}} from \"eigenshift/testing/AvsTest.sol\";");
    Ok(())
}
