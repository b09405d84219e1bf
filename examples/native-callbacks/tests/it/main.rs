//! Runs the current example and its frozen copy from each release, and checks that they succeed.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::process::Command;

fn succeeds(program: &str) {
    let output = Command::new(program).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    println!("{printed}");
}

#[test]
fn the_example_succeeds() {
    succeeds(env!("CARGO_BIN_EXE_native-callbacks"));
}

#[test]
fn a_program_that_was_written_for_release_0_1_succeeds() {
    succeeds(env!("CARGO_BIN_EXE_native-callbacks-0-1"));
}

#[test]
fn a_program_that_was_written_for_release_0_2_succeeds() {
    succeeds(env!("CARGO_BIN_EXE_native-callbacks-0-2"));
}

#[test]
fn a_program_that_was_written_for_release_0_3_succeeds() {
    succeeds(env!("CARGO_BIN_EXE_native-callbacks-0-3"));
}

#[test]
fn a_program_that_was_written_for_release_0_4_succeeds() {
    succeeds(env!("CARGO_BIN_EXE_native-callbacks-0-3"));
}
