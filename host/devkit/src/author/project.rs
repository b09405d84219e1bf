//! The files of a plugin project.

use std::path::{Path, PathBuf};

use eigenshift_config::toml::line_of;
use eigenshift_engine::is_state_type;
use eigenshift_env::files::{FileError, file_error};
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_plugin::{Manifest, ManifestError, files};
use eigenshift_types::Bundle;

use super::error::AuthorError;
use super::template::{Language, SDK_FOLDER};

/// The component that a build writes, in every language.
pub const COMPONENT: &str = "plugin.wasm";
const MANIFEST: &str = "avs.toml";
const TASKS: &str = "tasks.toml";
/// The compiled contract that `eigenshift dev` deploys.
const CONTRACT: &str = "contract.json";

/// The paths of a plugin's files. The files may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Project {
    pub component: PathBuf,
    pub manifest: PathBuf,
    pub tasks: PathBuf,
    pub contract: PathBuf,
}

/// A project's plugin bundle (manifest and component), together with the parsed manifest.
pub struct ProjectBundle {
    pub bundle: Bundle,
    pub manifest: Manifest,
}

impl Project {
    /// Returns the paths for a project's folder or for a component. The manifest of a component `NAME.wasm` is
    /// `NAME.avs.toml` in the same folder, or `avs.toml` if that file does not exist.
    pub fn at(path: &Path) -> Self {
        if path.is_dir() || (!path.exists() && path.extension().is_none()) {
            let [component, manifest, tasks, contract] =
                [COMPONENT, MANIFEST, TASKS, CONTRACT].map(|name| path.join(name));
            return Self { component, manifest, tasks, contract };
        }
        let own = path.with_extension("avs.toml");
        let manifest = if own.is_file() { own } else { path.with_file_name(MANIFEST) };
        let [tasks, contract] = [TASKS, CONTRACT].map(|name| path.with_file_name(name));
        Self { component: path.to_owned(), manifest, tasks, contract }
    }

    /// Whether the folder has none of a project's files.
    pub fn is_missing(&self) -> bool {
        let folder = self.manifest.parent().unwrap_or(Path::new("."));
        !self.manifest.exists() && !self.component.exists() && language(folder).is_err()
    }

    /// Reads the manifest, and returns its text too. Blocks the thread.
    pub fn manifest(&self) -> Result<(Manifest, String), AuthorError> {
        let text = files::manifest(&self.manifest)?;
        let manifest = Manifest::parse_new(&text).and_then(|manifest| check_state_types(manifest, &text));
        let manifest = manifest.map_err(|error| AuthorError::Manifest { path: self.manifest.clone(), error })?;
        Ok((manifest, text))
    }

    /// Reads the manifest and the component. Blocks the thread.
    pub fn bundle(&self) -> Result<ProjectBundle, AuthorError> {
        let (manifest, text) = self.manifest()?;
        if !self.component.exists() {
            return Err(
                file_error(&self.component, "there is no such file: `eigenshift plugin build` creates it").into()
            );
        }
        Ok(ProjectBundle { bundle: Bundle::new(files::component(&self.component)?, text), manifest })
    }
}

/// Replaces a file atomically, and keeps its permissions.
pub(super) fn replace(path: &Path, text: &str) -> Result<(), FileError> {
    rewrite(path, text.as_bytes(), Access::Default).map_err(|error| file_error(path, error))
}

/// A node accepts any text as a type, and then shows the map's entries in hexadecimal. The author should learn of the mistake.
fn check_state_types(manifest: Manifest, text: &str) -> Result<Manifest, ManifestError> {
    let Some(state) = &manifest.state else { return Ok(manifest) };
    for (key, declared) in [("state.key-type", &state.key_type), ("state.value-type", &state.value_type)] {
        if declared.as_deref().is_some_and(|declared| !is_state_type(declared)) {
            let fix = "write an ABI type, such as \"address\", or a struct's fields, such as \"(uint256 balance, uint64 lastBlock)\"";
            return Err(ManifestError::Value {
                line: line_of(text, key).unwrap_or(1),
                key: key.to_owned(),
                fix: fix.to_owned(),
            });
        }
    }
    Ok(manifest)
}

/// Recognises a project's language by its files.
pub fn language(folder: &Path) -> Result<Language, AuthorError> {
    // A Go project may have a package.json for its contracts' tools, and any other project a go.mod for a tool of its own.
    if folder.join("go.mod").is_file() && folder.join(SDK_FOLDER).join("go.mod").is_file() {
        return Ok(Language::Go);
    }
    [
        ("Cargo.toml", Language::Rust),
        ("package.json", Language::Js),
        ("requirements.txt", Language::Python),
        ("go.mod", Language::Go),
    ]
    .into_iter()
    .find_map(|(name, language)| folder.join(name).is_file().then_some(language))
    .ok_or_else(|| AuthorError::NoProject(folder.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_type_of_the_shared_map_is_refused_with_its_fix() {
        let folder = tempfile::tempdir().unwrap();
        let project = Project::at(folder.path());
        let valid = std::fs::read_to_string(eigenshift_testing::root().join("plugins/points/avs.toml")).unwrap();
        std::fs::write(&project.manifest, &valid).unwrap();
        project.manifest().unwrap();
        for (key, right, wrong) in [("key-type", "\"address\"", "\"adress\""), ("value-type", "(uint256 ", "(unit256 ")]
        {
            std::fs::write(&project.manifest, valid.replace(right, wrong)).unwrap();
            let error = project.manifest().unwrap_err();
            assert_eq!(error.code(), "manifest-value");
            assert!(error.to_string().contains(&format!("(state.{key}): write an ABI type")), "{error}");
        }
    }

    #[test]
    fn only_a_project_with_the_go_sdk_is_go_despite_a_package_json() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        for name in ["package.json", "go.mod"] {
            std::fs::write(folder.join(name), "").unwrap();
        }
        assert_eq!(language(folder).unwrap(), Language::Js);
        std::fs::create_dir(folder.join(SDK_FOLDER)).unwrap();
        std::fs::write(folder.join(SDK_FOLDER).join("go.mod"), "").unwrap();
        assert_eq!(language(folder).unwrap(), Language::Go);
    }
}
