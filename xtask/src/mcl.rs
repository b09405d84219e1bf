//! Measure mcl, a library of pairings in C++.

use std::path::PathBuf;

use anyhow::{Context, Result};
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::place::{self, Place};

/// The crate that measures. It is a workspace of its own.
pub fn folder(place: &Place) -> PathBuf {
    place.root.join("host/bls/reference")
}

pub fn bench(place: &Place) -> Result<()> {
    let folder = folder(place);
    let python = packages::python(place, &folder, "cmake", "cmake (builds mcl)")?.join("bin/python3");
    let mut find = place.child(python, &folder);
    let tools = place::run_quietly(find.args(["-c", "import cmake; print(cmake.CMAKE_BIN_DIR)"]), "looking for cmake")?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(PathBuf::from(tools.trim())).chain(std::env::split_paths(&path)));
    let mut bench = place.cargo(&folder);
    bench.args(["run", "--quiet", "--release", "--locked", "--target-dir"]).arg(place.root.join("target/mcl"));
    place::run(bench.env("PATH", path.context("PATH cannot be extended")?), "measuring mcl")
}
