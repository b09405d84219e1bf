//! Generates shell completions and manual pages for the packages.

use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory};
use clap_complete::{Shell, generate_to};
use eigenshift_env::files::file_error;

use crate::{Cli, CliError};

#[derive(Args, Debug)]
pub struct HelpFilesArgs {
    /// An existing folder.
    folder: PathBuf,
}

pub fn write(args: &HelpFilesArgs) -> Result<(), CliError> {
    let folder: &Path = &args.folder;
    let write = || {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            generate_to(shell, &mut Cli::command(), "eigenshift", folder)?;
        }
        clap_mangen::generate_to(Cli::command(), folder)
    };
    write().map_err(|error| file_error(folder, error).into())
}
