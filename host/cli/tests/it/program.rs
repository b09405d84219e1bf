//! The program under test.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use eigenshift_testing::process::{Finished, of_release};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_eigenshift");

/// The binary under test, to be run in `folder`.
pub fn eigenshift<A: AsRef<OsStr>>(folder: &Path, arguments: impl IntoIterator<Item = A>) -> Command {
    of_release(Path::new(PROGRAM), folder, arguments)
}

/// Whether `eigenshift doctor` found no fault other than a slow disk or node, which a busy machine causes. A member reports
/// slowness only if it knows of no other issue.
pub fn is_healthy_or_slow(doctor: &Finished) -> bool {
    let is_about_speed = |line: &&str| line.contains("use a local SSD") || line.contains("with this node: slow: ");
    let failures: Vec<&str> = doctor.out.lines().filter(|line| line.contains("BAD ")).collect();
    failures.iter().for_each(|line| eprintln!("{line}"));
    doctor.code == Some(0) || (!failures.is_empty() && failures.iter().all(is_about_speed))
}
