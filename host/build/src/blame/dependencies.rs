//! The dependency graph of a project, from the output of `cargo tree --prefix=depth`.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};

/// An error shows the paths through at most this many direct dependencies.
const MAX_PATHS: usize = 3;

/// The crate that is responsible for an error, and why the project depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Culprit {
    /// `None` if the crate could not be determined.
    name: Option<String>,
    /// The shortest path from the project through each direct dependency, such as `my-avs -> rand -> getrandom`.
    paths: Vec<String>,
}

impl fmt::Display for Culprit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            None => formatter.write_str("a crate of the project"),
            Some(name) if self.paths.is_empty() => write!(formatter, "the crate `{name}`"),
            Some(name) => write!(formatter, "the crate `{name}` ({})", self.paths.join("; ")),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Source {
    Registry,
    Git,
    /// The folder as it appears in debug information.
    Folder(PathBuf),
}

#[derive(Debug)]
struct Package {
    name: String,
    version: String,
    source: Source,
    /// Indices of its direct dependencies.
    dependencies: Vec<usize>,
}

/// The crates that are linked into a plugin. The first is the project itself.
#[derive(Debug, Default)]
pub(crate) struct Dependencies(Vec<Package>);

/// Parses a line such as `2serde v1.0.1 (/folder) (*)` into depth and package.
fn parse_line(line: &str, folder: &Path, shown: &str) -> Option<(usize, Package)> {
    // The name of a crate cannot start with a digit.
    let (depth, rest) = line.split_at_checked(line.find(|character: char| !character.is_ascii_digit())?)?;
    let mut words = rest.trim_end_matches(" (*)").splitn(3, ' ');
    let name = words.next()?.to_owned();
    let version = words.next()?.strip_prefix('v')?.to_owned();
    let source = match words.next().and_then(|source| source.strip_prefix('(')?.strip_suffix(')')) {
        Some(path) if path.starts_with('/') => {
            let path = Path::new(path);
            Source::Folder(path.strip_prefix(folder).map_or(path.to_owned(), |inner| Path::new(shown).join(inner)))
        }
        Some(url) if url.contains("://") => Source::Git,
        _ => Source::Registry,
    };
    Some((depth.parse().ok()?, Package { name, version, source, dependencies: Vec::new() }))
}

impl Dependencies {
    /// Parses the tree of the project in `folder`, for which debug information has the path `shown`.
    pub(crate) fn parse(tree: &str, folder: &Path, shown: &str) -> Self {
        let mut packages: Vec<Package> = Vec::new();
        let mut ancestors: Vec<usize> = Vec::new();
        for (depth, package) in tree.lines().filter_map(|line| parse_line(line, folder, shown)) {
            let known = packages.iter().position(|old| old.name == package.name && old.version == package.version);
            let index = known.unwrap_or(packages.len());
            if known.is_none() {
                packages.push(package);
            }
            ancestors.truncate(depth);
            if let Some(parent) = ancestors.last().and_then(|parent| packages.get_mut(*parent)) {
                parent.dependencies.push(index);
            }
            ancestors.push(index);
        }
        Self(packages)
    }

    /// Whether the plugin links a crate of this name that comes from a registry or from git.
    pub(super) fn is_external(&self, name: &str) -> bool {
        self.0.iter().any(|package| package.name == name && !matches!(package.source, Source::Folder(_)))
    }

    /// Returns the name of the crate to which a path in debug information belongs. `None` for the standard library.
    pub(super) fn owner(&self, file: &str) -> Option<&str> {
        // The longest match wins, because a crate's folder may lie inside that of another.
        let matched_length = |Package { name, version, source, .. }: &Package| match source {
            Source::Registry => file.contains(&format!("/{name}-{version}/")).then_some(usize::MAX),
            Source::Git if !file.contains("/git/checkouts/") => None,
            Source::Git if file.contains(&format!("/{name}/")) => Some(usize::MAX),
            Source::Git => file.contains(&format!("/checkouts/{name}-")).then_some(name.len()),
            Source::Folder(folder) => Path::new(file).starts_with(folder).then_some(folder.as_os_str().len()),
        };
        let matches = self.0.iter().filter_map(|package| Some((matched_length(package)?, package.name.as_str())));
        matches.max().map(|(_, name)| name)
    }

    pub(super) fn culprit(&self, name: &str) -> Culprit {
        let direct = self.0.first().into_iter().flat_map(|project| &project.dependencies);
        let paths = direct.filter_map(|start| self.shortest_path(*start, name)).take(MAX_PATHS).collect();
        Culprit { name: Some(name.to_owned()), paths }
    }

    /// Returns the shortest path from the project, through its direct dependency `start`, to the crate `name`.
    fn shortest_path(&self, start: usize, name: &str) -> Option<String> {
        let mut seen = BTreeSet::from([start]);
        let mut queue = VecDeque::from([(start, self.0.first()?.name.clone())]);
        while let Some((index, path)) = queue.pop_front() {
            let package = self.0.get(index)?;
            let path = format!("{path} -> {}", package.name);
            if package.name == name {
                return Some(path);
            }
            let unseen = package.dependencies.iter().filter(|next| seen.insert(**next));
            queue.extend(unseen.map(|next| (*next, path.clone())));
        }
        None
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn example() -> Dependencies {
        let tree = "0my-avs v0.1.0 (/my project)\n\
            1eigenshift-guest v0.1.0 (/my project/eigenshift/sdk)\n\
            1rand v0.9.2\n\
            2rand_core v0.9.3\n\
            3getrandom v0.3.4\n\
            4wasm-bindgen v0.2.100\n\
            1signer v1.0.0 (https://example.org/signer#0123abcd)\n\
            2rand_core v0.9.3 (*)\n\
            2ring v0.17.14\n\
            2socket2 v0.6.0\n";
        Dependencies::parse(tree, Path::new("/my project"), "/plugin")
    }

    #[test]
    fn a_culprit_has_a_path_through_each_direct_dependency_that_needs_it() {
        let culprit = |name| example().culprit(name).to_string();
        assert_eq!(
            culprit("getrandom"),
            "the crate `getrandom` (my-avs -> rand -> rand_core -> getrandom; my-avs -> signer -> rand_core -> getrandom)"
        );
        assert_eq!(culprit("my-avs"), "the crate `my-avs`");
        assert_eq!(Dependencies::parse("error\n7\n", Path::new("/"), "/").culprit("a").to_string(), "the crate `a`");
    }

    #[test]
    fn a_source_file_belongs_to_the_innermost_crate_around_it() {
        for (file, owner) in [
            ("/plugin/src/lib.rs", Some("my-avs")),
            ("/plugin/eigenshift/sdk/src/lib.rs", Some("eigenshift-guest")),
            ("/crates/index.crates.io-1949/rand-0.9.2/src/lib.rs", Some("rand")),
            ("/git/checkouts/signer-77aa/0123abc/src/lib.rs", Some("signer")),
            ("/crates/index.crates.io-1949/rand-0.8.5/src/lib.rs", None),
            ("/std/library/std/src/net/tcp.rs", None),
        ] {
            assert_eq!(example().owner(file), owner, "{file}");
        }
    }
}
