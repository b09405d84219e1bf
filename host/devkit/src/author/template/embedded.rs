//! The source files of this repository that are embedded in the program. The crate's build script lists them.

/// Pairs of a path in the repository and the file's text.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// Returns the files below `folder`, each with its path in that folder.
pub fn folder(folder: &str) -> Vec<(&'static str, &'static str)> {
    let below =
        |&(path, text): &(&'static str, &'static str)| Some((path.strip_prefix(folder)?.strip_prefix('/')?, text));
    FILES.iter().filter_map(below).collect()
}
