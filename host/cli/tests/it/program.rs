//! The program under test.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use eigenshift_testing::process::of_release;

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_eigenshift");

/// The binary under test, to be run in `folder`.
pub fn eigenshift<A: AsRef<OsStr>>(folder: &Path, arguments: impl IntoIterator<Item = A>) -> Command {
    of_release(Path::new(PROGRAM), folder, arguments)
}
