//! Runs the current example and its frozen copy from the previous release, and checks that they succeed.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;

use eigenshift_testing::releases::Release;
use eigenshift_testing::test_each_release;

const EXAMPLE: &str = env!("CARGO_BIN_EXE_native-callbacks");

fn succeeds(program: &Path) {
    let output = Command::new(program).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    println!("{printed}");
}

#[test]
fn the_example_succeeds() {
    succeeds(Path::new(EXAMPLE));
}

test_each_release!(V0_6.., a_program_that_was_written_for_a_release_succeeds);

fn a_program_that_was_written_for_a_release_succeeds(release: Release) {
    succeeds(&Path::new(EXAMPLE).with_file_name(format!("native-callbacks-{}", release.version.replace('.', "-"))));
}
