//! `eigenshift plugin library`: add the Solidity library to an existing Foundry or Hardhat project.

use std::path::{Path, PathBuf};

use clap::Args;

use super::error::AuthorError;
use super::new::write;
use super::template::foundry::{LIBRARY_FOLDER, library};

const HARDHAT_SETTINGS: &str =
    r#"{ version: "0.8.28", settings: { evmVersion: "cancun", optimizer: { enabled: true } } }"#;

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
    println!("\nHardhat 2 reads no remappings, and its default EVM version is too old. Use these instead:\n");
    println!("  settings   solidity: {HARDHAT_SETTINGS}");
    let base = Path::new("..").join(folder).join("avs/AvsBase.sol");
    println!("  contract   import {{AvsBase, ICertificateChecker}} from \"{}\";", base.display());
    Ok(())
}
