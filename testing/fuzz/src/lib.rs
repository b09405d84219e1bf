//! The checks of the fuzz targets: one module for each target, with a function `check` that takes arbitrary bytes.
//!
//! The libFuzzer binaries in `testing/fuzz/libfuzzer` call them with generated inputs. `tests/corpora.rs` calls them with the
//! committed corpora, so `cargo test` replays those without libFuzzer or a sanitizer.

pub mod any_points;
pub mod bls12381_points;
pub mod bn254_points;
pub mod components;
mod decoders;
pub mod evidence;
pub mod keystores;
pub mod manifests;
pub mod releases;
pub mod secrets;
pub mod state_files;

/// The password of all key files in the corpus.
pub const PASSWORD: &str = "correct horse";
