//! `wasm-std.sh` with a fake toolchain and a fake package manager. The real ones are not on its `PATH`.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests stop at the first surprise")]

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

const FAKE_TOOLS: [&str; 6] = ["apt-cache", "apt-get", "cargo", "dpkg-deb", "rustc", "rustup"];
const REAL_TOOLS: [&str; 10] = ["awk", "bash", "find", "flock", "mkdir", "rm", "sed", "tar", "timeout", "uname"];

const NO_AUTO_INSTALL: (&str, &str) = ("RUSTUP_AUTO_INSTALL", "0");
const NO_RUSTUP: (&str, &str) = ("EIGENSHIFT_NO_RUSTUP", "1");

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// A machine whose toolchain has no standard library for WebAssembly.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        let bin = machine.path("bin");
        std::fs::create_dir(&bin).unwrap();
        // Links, because a program that was just written can fail with ETXTBSY while another test forks.
        for name in FAKE_TOOLS {
            symlink(source("tests/fake-tool.sh"), bin.join(name)).unwrap();
        }
        let path = std::env::var_os("PATH").unwrap();
        for name in REAL_TOOLS {
            let real = std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file());
            symlink(real.ok_or(name).expect("this test needs a program that is not installed"), bin.join(name))
                .unwrap();
        }
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, options: &[&str], variables: &[(&str, &str)]) -> Output {
        let mut bash = Command::new(self.path("bin/bash"));
        bash.env_clear().env("PATH", self.path("bin")).env("FAKE", self.0.path()).envs(variables.iter().copied());
        bash.arg(source("wasm-std.sh")).args(options).arg(self.path("cache")).output().unwrap()
    }

    fn rustup_calls(&self) -> Vec<String> {
        let calls = std::fs::read_to_string(self.path("calls")).unwrap();
        calls.lines().filter_map(|line| line.strip_prefix("rustup ")).map(str::to_owned).collect()
    }
}

#[test]
fn rustup_installs_a_missing_target_once() {
    let machine = Machine::new();
    // The installed target is used, even where installing is forbidden.
    for variables in [vec![], vec![], vec![NO_AUTO_INSTALL]] {
        let output = machine.run(&[], &variables);
        assert!(output.status.success() && output.stdout.starts_with(b"ORIGIN=rustup's"), "{output:?}");
        assert_eq!(machine.rustup_calls(), ["target add wasm32-unknown-unknown"]);
    }
}

#[test]
fn wasip2_is_sought_in_the_same_ways_as_the_older_target() {
    let wasip2 = ("EIGENSHIFT_STD_TARGET", "wasm32-wasip2");
    let machine = Machine::new();
    let messages = String::from_utf8(machine.run(&[], &[wasip2, NO_RUSTUP]).stderr).unwrap();
    assert!(messages.contains("for wasm32-wasip2 (tried: src web trixie)"), "{messages}");
    assert!(machine.run(&[], &[wasip2]).status.success());
    assert_eq!(machine.rustup_calls(), ["target add wasm32-wasip2"]);
}

#[test]
fn either_variable_keeps_rustup_from_installing() {
    for variable in [NO_AUTO_INSTALL, NO_RUSTUP] {
        for (choice, last_way) in [("auto", "trixie: failed"), ("rustup", "rustup: failed")] {
            let machine = Machine::new();
            let output = machine.run(&[], &[variable, ("EIGENSHIFT_WASM_STD", choice)]);
            let messages = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && messages.contains(last_way), "{variable:?}: {output:?}");
            assert!(messages.contains("rustup target add wasm32-unknown-unknown"), "{variable:?}: {messages}");
            assert!(machine.rustup_calls().is_empty(), "{variable:?}, {choice}");
        }
    }
}

#[test]
fn rustup_installs_a_target_without_the_tools_that_macos_lacks() {
    let machine = Machine::new();
    for tool in ["apt-cache", "apt-get", "dpkg-deb", "flock", "timeout"] {
        std::fs::remove_file(machine.path("bin").join(tool)).unwrap();
    }
    let output = machine.run(&[], &[]);
    assert!(output.status.success() && output.stdout.starts_with(b"ORIGIN=rustup's"), "{output:?}");
}

#[test]
fn a_missing_tool_is_named_with_its_fix() {
    for (tool, way, fix) in
        [("flock", "src", "util-linux"), ("rustc", "auto", "rustup.rs"), ("rustup", "auto", "rustup.rs")]
    {
        let machine = Machine::new();
        std::fs::remove_file(machine.path("bin").join(tool)).unwrap();
        let output = machine.run(&[], &[("EIGENSHIFT_WASM_STD", way)]);
        let messages = String::from_utf8_lossy(&output.stderr);
        let line = messages.lines().find(|line| line.contains(&format!("{tool} is missing")));
        assert!(!output.status.success() && line.is_some_and(|line| line.contains(fix)), "{tool}: {output:?}");
    }
}

#[test]
fn the_compilers_include_a_fallback_only_while_it_is_used() {
    let machine = Machine::new();
    let uses_trixie = || {
        let output = machine.run(&["--compilers"], &[]);
        let versions = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && versions.contains("release: 1.95.0"), "{output:?}");
        versions.contains("release: 1.85.0")
    };
    let add_library = |sysroot: &str| {
        let folder = machine.path(sysroot).join("lib/rustlib/wasm32-unknown-unknown/lib");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("libstd-0.rlib"), "").unwrap();
    };
    assert!(!uses_trixie());
    assert!(!machine.run(&["--compilers"], &[("EIGENSHIFT_WASM_STD", "trixie")]).status.success());
    assert!(machine.rustup_calls().is_empty() && !machine.path("cache").exists());

    add_library("cache/wasm-std/trixie-for-1.95.0/usr");
    symlink(source("tests/fake-tool.sh"), machine.path("cache/wasm-std/trixie-for-1.95.0/rustc")).unwrap();
    assert!(uses_trixie());

    add_library("sysroot");
    assert!(!uses_trixie());
}
