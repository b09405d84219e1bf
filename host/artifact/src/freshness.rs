//! Finds a Solidity source that has changed since an artifact was compiled.
//!
//! solc's metadata has the hash of the contract's source and of all its imports, and Hardhat's build info has their
//! text. Modification times are not used, because a clone or a copy changes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use alloy_primitives::{B256, keccak256};
use eigenshift_env::files::{decode, read_bounded, read_text};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const MAX_SOURCES: usize = 2048;
const MAX_SOURCE_BYTES: u64 = 4 * 1024 * 1024;
const MAX_BUILD_INFO_BYTES: u64 = 64 * 1024 * 1024;

/// Where an artifact's sources are recorded.
#[derive(Clone, Debug)]
pub enum Provenance {
    /// In the artifact, as Foundry and solc write it.
    Embedded(Metadata),
    /// In a build info file.
    Hardhat(HardhatArtifact),
    Unknown,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    sources: BTreeMap<String, Source>,
    #[serde(default)]
    settings: Settings,
}

#[derive(Clone, Debug, Deserialize)]
struct Source {
    keccak256: B256,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    /// The contract's own source, and its name.
    compilation_target: BTreeMap<String, String>,
    optimizer: Option<Optimizer>,
}

#[derive(Clone, Debug, Deserialize)]
struct Optimizer {
    /// solc omits it if the settings have `details`.
    enabled: Option<bool>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HardhatArtifact {
    contract_name: String,
    source_name: String,
    /// Since Hardhat 3: the name under which solc saw the source.
    input_source_name: Option<String>,
    /// Since Hardhat 3. Hardhat 2 has the path of the build info in `NAME.dbg.json`.
    build_info_id: Option<String>,
}

#[derive(Deserialize)]
struct BuildInfo {
    input: Option<BySource<SourceText>>,
    output: Option<BySource<ParsedSource>>,
}

#[derive(Deserialize)]
struct BySource<T> {
    sources: BTreeMap<String, T>,
    #[serde(default)]
    settings: Settings,
}

#[derive(Deserialize)]
struct SourceText {
    content: String,
}

#[derive(Deserialize)]
struct ParsedSource {
    ast: Ast,
}

#[derive(Deserialize)]
struct Ast {
    nodes: Vec<AstNode>,
}

#[derive(Deserialize)]
struct AstNode {
    /// The source that an import refers to.
    #[serde(rename = "absolutePath")]
    imported: Option<String>,
}

impl Provenance {
    pub fn of(artifact: &Value) -> Self {
        let metadata = ["metadata", "rawMetadata"].into_iter().find_map(|key| match artifact.get(key)? {
            Value::String(text) => serde_json::from_str::<Metadata>(text).ok(),
            object => Metadata::deserialize(object).ok(),
        });
        match metadata {
            Some(metadata) => Self::Embedded(metadata),
            None => HardhatArtifact::deserialize(artifact).map_or(Self::Unknown, Self::Hardhat),
        }
    }

    /// What the file `artifact` was compiled from, and how.
    pub fn metadata(&self, artifact: &Path) -> Option<Metadata> {
        match self {
            Self::Embedded(metadata) => Some(metadata.clone()),
            Self::Hardhat(hardhat) => hardhat.metadata(&artifact.canonicalize().ok()?),
            Self::Unknown => None,
        }
    }
}

impl HardhatArtifact {
    fn build_info(&self, artifact: &Path) -> Option<BuildInfo> {
        let Some(id) = &self.build_info_id else {
            let debug: Value = read_json(&artifact.with_extension("dbg.json"))?;
            return read_json(&artifact.parent()?.join(debug.get("buildInfo")?.as_str()?));
        };
        let read = |extension: &str| {
            let name = format!("build-info/{id}.{extension}");
            artifact.ancestors().find_map(|folder| read_json::<BuildInfo>(&folder.join(&name)))
        };
        Some(BuildInfo { input: read("json")?.input, output: read("output.json").and_then(|info| info.output) })
    }

    /// Derives the metadata, which Hardhat 3 does not request from solc. Only imported sources count: Hardhat does not
    /// rewrite this artifact when another source of the same build changes.
    fn metadata(&self, artifact: &Path) -> Option<Metadata> {
        let info = self.build_info(artifact)?;
        let BySource { sources: mut texts, settings } = info.input?;
        let mut parsed = info.output.map(|output| output.sources).unwrap_or_default();
        let own = self.input_source_name.as_ref().unwrap_or(&self.source_name);
        let mut sources = BTreeMap::new();
        let mut pending = vec![own.clone()];
        while let Some(name) = pending.pop() {
            let Some(text) = texts.remove(&name) else { continue };
            if let Some(source) = parsed.remove(&name) {
                pending.extend(source.ast.nodes.into_iter().filter_map(|node| node.imported));
            }
            sources.insert(name, Source { keccak256: keccak256(text.content) });
        }
        let compilation_target = BTreeMap::from([(own.clone(), self.contract_name.clone())]);
        // In solc's input, the optimizer is off unless it is enabled.
        let enabled = settings.optimizer.and_then(|optimizer| optimizer.enabled).or(Some(false));
        Some(Metadata { sources, settings: Settings { compilation_target, optimizer: Some(Optimizer { enabled }) } })
    }
}

impl Metadata {
    pub fn is_unoptimized(&self) -> bool {
        self.settings.optimizer.as_ref().is_some_and(|optimizer| optimizer.enabled == Some(false))
    }

    /// Returns a source that exists, and differs from what the file `artifact` was compiled from.
    pub fn changed_source(&self, artifact: &Path) -> Option<PathBuf> {
        let artifact = artifact.canonicalize().ok()?;
        // The root is found by the contract's own source: another project may have other versions of its libraries.
        let own = self.settings.compilation_target.keys().chain(self.sources.keys()).next()?;
        let root = artifact.ancestors().find(|folder| locate(folder, own).is_some())?;
        self.sources.iter().take(MAX_SOURCES).find_map(|(name, source)| {
            let path = locate(root, name)?;
            let content = read_bounded(&path, MAX_SOURCE_BYTES).ok()?;
            (!has_hash(&content, source.keccak256)).then_some(path)
        })
    }
}

/// Finds a source by the name that the compiler saw. Hardhat 3 prefixes a project's own files with `project/`.
fn locate(root: &Path, name: &str) -> Option<PathBuf> {
    let names = [Some(name), name.strip_prefix("project/")].into_iter().flatten();
    names.filter(|name| name.ends_with(".sol")).map(|name| root.join(name)).find(|path| path.is_file())
}

/// Ignores line endings, which git and Foundry convert, and a byte order mark.
fn has_hash(content: &[u8], hash: B256) -> bool {
    if keccak256(content) == hash {
        return true;
    }
    let Ok(unix) = decode(content).map(|text| text.replace("\r\n", "\n")) else { return false };
    keccak256(unix.replace('\n', "\r\n")) == hash || keccak256(unix) == hash
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    // The path comes from an artifact, and opening a named pipe would block.
    if !path.is_file() {
        return None;
    }
    serde_json::from_str(&read_text(path, MAX_BUILD_INFO_BYTES).ok()?).ok()
}
