//! Every input in `testing/fuzz/libfuzzer/corpus` passes the check of its target.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Lists a folder of `testing/fuzz/libfuzzer`.
fn list(folder: &str) -> io::Result<BTreeSet<PathBuf>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("libfuzzer").join(folder);
    let entries = std::fs::read_dir(&path);
    let entries = entries.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    entries.map(|entry| entry.map(|entry| entry.path())).collect()
}

fn replay(target: &str, check: fn(&[u8])) -> io::Result<()> {
    let files = list(&format!("corpus/{target}"))?;
    assert!(
        !files.is_empty(),
        "the corpus of {target} is empty: run `cargo run --example seeds` in testing/fuzz/libfuzzer"
    );
    for file in files {
        let input = std::fs::read(&file)?;
        let outcome = std::panic::catch_unwind(|| check(&input));
        assert!(outcome.is_ok(), "{} fails the check of {target}", file.display());
    }
    Ok(())
}

/// Defines `TARGETS`, and one test for each target.
macro_rules! targets {
    ($($target:ident),+) => {
        const TARGETS: &[&str] = &[$(stringify!($target)),+];
        $(
            #[test]
            fn $target() -> io::Result<()> {
                replay(stringify!($target), eigenshift_testing_fuzz::$target::check)
            }
        )+
    };
}

targets!(
    any_points,
    bls12381_points,
    bn254_points,
    components,
    evidence,
    keystores,
    manifests,
    releases,
    secrets,
    state_files
);

#[test]
fn every_target_and_every_corpus_is_replayed() -> io::Result<()> {
    let replayed: BTreeSet<&str> = TARGETS.iter().copied().collect();
    for folder in ["src/bin", "corpus"] {
        let paths = list(folder)?;
        let names: BTreeSet<&str> = paths.iter().filter_map(|path| path.file_stem()?.to_str()).collect();
        assert_eq!(names, replayed, "testing/fuzz/libfuzzer/{folder}");
    }
    Ok(())
}
