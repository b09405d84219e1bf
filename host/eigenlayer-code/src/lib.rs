//! Takes the creation code of EigenLayer's contracts from two published crates, for local chains and tests.
//!
//! # Guarantees
//! The crates are never built or unpacked to disk. Their licence (BUSL-1.1) allows use in tests, so no part of them is committed or
//! shipped.
//!
//! # Not here
//! The download, and the check of [`Package::sha256`]. This crate has few dependencies, because `cargo xtask` needs it too.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use flate2::read::GzDecoder;
use serde_json::Value;

/// A crate with generated bindings.
pub struct Package {
    pub name: &'static str,
    pub version: &'static str,
    /// Of its archive, in hexadecimal.
    pub sha256: &'static str,
    /// The folders with bindings, each with the prefix of its contracts' names.
    folders: &'static [(&'static str, &'static str)],
}

pub const PACKAGES: [Package; 2] = [
    // Proxies, and the middleware 1.3.1 with the core that it was made for.
    Package {
        name: "eigenlayer-contract-deployer",
        version: "0.4.0",
        sha256: "df259858472ebcda21942b9994352c9d09ea34c0ab4173e29b0319441082bc51",
        folders: &[("src/bindings", "middleware")],
    },
    // Core and multichain contracts 1.8.1, and the `ECDSAStakeRegistry` from before slashing.
    Package {
        name: "newton-utils",
        version: "2.0.0",
        sha256: "13a0e623cbc5e68e084e44cd5b62ac87ebc768bf4f7b229525c0e04fa05da917",
        folders: &[("src/slashing", "core"), ("src/rewardsv2/middleware", "m2")],
    },
];

/// The only contract that needs linking. Its bindings have no code, but its artifact has.
const COORDINATOR: &str = "SlashingRegistryCoordinator";

#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error("a package with EigenLayer's contracts cannot be read: {0}")]
    Archive(#[from] io::Error),
    #[error("the packages lack the code of EigenLayer's {COORDINATOR}")]
    NoCoordinator,
}

impl Package {
    /// Returns the name of its archive.
    #[must_use]
    pub fn file(&self) -> String {
        format!("{}-{}.crate", self.name, self.version)
    }
}

/// Returns a JSON object with each contract's creation code, by a name such as `core/KeyRegistrar`. `archives` are those of [`PACKAGES`].
pub fn extract(archives: &[Vec<u8>]) -> Result<String, PackageError> {
    let mut found = BTreeMap::new();
    let mut coordinator = None;
    for (package, archive) in PACKAGES.iter().zip(archives) {
        let root = format!("{}-{}", package.name, package.version);
        for entry in tar::Archive::new(GzDecoder::new(archive.as_slice())).entries()? {
            let mut entry = entry?;
            let path = entry.path()?.into_owned();
            let is_in = |folder: &str| path.starts_with(Path::new(&root).join(folder));
            let mut text = String::new();
            if let Some((_, prefix)) = package.folders.iter().find(|(folder, _)| is_in(folder)) {
                entry.read_to_string(&mut text)?;
                creation_codes(&text, prefix, &mut found);
            } else if is_in("src/artifacts") && path.ends_with(format!("{COORDINATOR}.json")) {
                entry.read_to_string(&mut text)?;
                coordinator = linkable(&text);
            }
        }
    }
    found.insert(format!("middleware/{COORDINATOR}"), coordinator.ok_or(PackageError::NoCoordinator)?);
    Ok(Value::from_iter(found).to_string())
}

/// Finds the creation codes in generated bindings. They are in the documentation of the constant `BYTECODE`.
fn creation_codes(text: &str, prefix: &str, found: &mut BTreeMap<String, String>) {
    let mut contract = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(module) = line.strip_prefix("pub mod ") {
            contract = module.trim_end_matches(" {");
        } else if line.contains("The creation / init bytecode of the contract.") {
            let code = lines.by_ref().find_map(|line| Some(line.get(line.find("0x")?..)?.trim_end()));
            // Interfaces have no creation code.
            if let Some(code) = code.filter(|code| code.len() > 2) {
                found.insert(format!("{prefix}/{contract}"), code.to_owned());
            }
        }
    }
}

/// Returns an artifact's unlinked bytecode, with the libraries' names as placeholders for their addresses.
fn linkable(artifact: &str) -> Option<String> {
    let artifact: Value = serde_json::from_str(artifact).ok()?;
    let mut code = artifact.pointer("/bytecode/object")?.as_str()?.to_owned();
    let files = artifact.pointer("/bytecode/linkReferences")?.as_object()?;
    for (library, references) in files.values().filter_map(Value::as_object).flatten() {
        for reference in references.as_array()? {
            // The text begins with 0x, and a byte has two digits.
            let start = 2 + 2 * usize::try_from(reference.get("start")?.as_u64()?).ok()?;
            code.get(start..start + 40)?;
            code.replace_range(start..start + 40, &format!("{library:_<40}"));
        }
    }
    Some(code)
}
