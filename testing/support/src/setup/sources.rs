//! List and hash source files. This does not use git, so it also works in a source archive.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

/// Folders with build output, downloads or history.
const SKIPPED_FOLDERS: [&str; 5] = ["target", "node_modules", "__pycache__", ".venv", ".git"];

/// Returns the files at or below `paths`, sorted and relative to `root`. Symbolic links are not followed.
pub fn list(root: &Path, paths: &[&str]) -> Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    let mut pending: Vec<String> = paths.iter().map(|path| (*path).to_owned()).collect();
    while let Some(name) = pending.pop() {
        let path = root.join(&name);
        let cannot_read = || format!("cannot read {}", path.display());
        let kind = path.symlink_metadata().with_context(cannot_read)?.file_type();
        if kind.is_file() {
            files.insert(name);
        } else if kind.is_dir() {
            for entry in path.read_dir().with_context(cannot_read)? {
                let child = entry.with_context(cannot_read)?.file_name().to_string_lossy().into_owned();
                if !SKIPPED_FOLDERS.contains(&child.as_str()) {
                    pending.push(Path::new(&name).join(child).to_string_lossy().into_owned());
                }
            }
        }
    }
    Ok(files)
}

/// Returns the SHA-256 of the names and contents of the files at or below `paths`, in hexadecimal.
pub fn hash(root: &Path, paths: &[&str]) -> Result<String> {
    let mut hasher = Sha256::new();
    for name in list(root, paths)? {
        let bytes = std::fs::read(root.join(&name)).with_context(|| format!("cannot read {name}"))?;
        hasher.update(format!("{name} {}\n", bytes.len()));
        hasher.update(bytes);
    }
    Ok(format!("{:x}", hasher.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_follows_names_and_contents_but_not_build_output() {
        let root = tempfile::tempdir().unwrap();
        let hash_with = |name: &str, text: &str| {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
            hash(root.path(), &["plugin"]).unwrap()
        };
        let first = hash_with("plugin/src/lib.rs", "1");
        assert_eq!(hash_with("plugin/target/out", "1"), first);
        assert_eq!(hash_with("other/lib.rs", "1"), first);
        let edited = hash_with("plugin/src/lib.rs", "2");
        assert_ne!(edited, first);
        assert_ne!(hash_with("plugin/src/empty.rs", ""), edited);
    }
}
