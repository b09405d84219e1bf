//! What a patch release may not change, because only the checks of a full release cover it.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::inputs::git;

/// The interfaces of plugins and contracts, the SDKs, the packages, and the definitions of what nodes store and send.
const FROZEN: [&str; 13] = [
    "contracts",
    "host/consensus/src/record.rs",
    "host/engine/src/peers/bodies.rs",
    "host/engine/src/peers/messages.rs",
    "host/ledger/src",
    "host/types/src/frame.rs",
    "host/types/src/ledger_version.rs",
    "host/types/src/publishers.rs",
    "host/types/src/question.rs",
    "packaging",
    "sdk-guest",
    "testing/releases",
    "wit",
];

/// Fails if the working tree differs from the release `base` in what is [`FROZEN`].
pub fn check(root: &Path, base: &str) -> Result<()> {
    let arguments = [&["diff", "--name-only", "--end-of-options", base, "--"][..], &FROZEN].concat();
    let changed = git(root, &arguments).with_context(|| format!("git does not know {base:?}: name a release's tag"))?;
    ensure!(changed.is_empty(), "these changes since {base} need `cargo xtask test --all`:\n{changed}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_may_change_the_engine_but_not_the_ledger() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let files = ["host/engine/src/lib.rs", "host/ledger/src/lib.rs"].map(|file| root.join(file));
        for file in &files {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "1").unwrap();
        }
        for command in ["init -q", "add .", "-c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -q -m a"] {
            git(root, &Vec::from_iter(command.split(' '))).unwrap();
        }
        let errors = files.map(|file| {
            std::fs::write(file, "2").unwrap();
            check(root, "HEAD").err().map(|error| error.to_string())
        });
        assert!(matches!(&errors, [None, Some(error)] if error.ends_with("\nhost/ledger/src/lib.rs")), "{errors:?}");
        assert!(check(root, "v9").unwrap_err().to_string().contains("name a release's tag"));
        assert!(FROZEN.iter().all(|path| eigenshift_testing::root().join(path).exists()));
    }
}
