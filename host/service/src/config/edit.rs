//! Edits the configuration file for commands.
//!
//! An edit keeps the file's comments, permissions and owner. The new text is validated first, and then replaces the file atomically, so a
//! running node reads either the old configuration or the new one. Everything here blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use eigenshift_env::files::{FileError, file_error, file_io_error, read_text};
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_plugin::Import;
use eigenshift_types::AvsId;
use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike, Value};

use super::{Config, locate, parse_text, provided, validate};

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// What an operator gives a plugin.
#[derive(Debug, Default)]
pub struct PluginInputs {
    /// The name and the file of each secret.
    pub secrets: Vec<(String, PathBuf)>,
    /// Configuration values, each with its key.
    pub values: Vec<(String, String)>,
}

/// Why a command cannot edit the configuration.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The configuration file cannot be read or replaced. Under the Debian package, only root may edit it.
    #[error("{0}")]
    File(#[from] FileError),
    /// The configuration is invalid, or would be invalid after the edit. The file is unchanged.
    #[error("{path} is unchanged, because the result would be invalid: {why}")]
    Invalid { path: String, why: String },
    /// The configuration has no `[[avs]]` section with this id, or the AVS is written as an inline table.
    #[error("the configuration has no [[avs]] section for {0}: check --config and --avs")]
    NoSection(AvsId),
    /// The file of a secret is missing, unreadable, too short or too long. The message omits the path, which may be the secret itself.
    #[error("--secret {0}: name a readable file that holds the secret on one line")]
    Secret(String),
    /// Another program changed the configuration while the command ran.
    #[error("{0} was changed while this command ran: run the command again")]
    Changed(String),
}

impl EditError {
    /// Returns the stable, machine-readable name of the error.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "config-file",
            Self::Invalid { .. } => "config-invalid",
            Self::NoSection(_) => "config-no-section",
            Self::Secret(_) => "config-secret",
            Self::Changed(_) => "config-changed",
        }
    }
}

/// Returns a path from the command line as a value. It is made absolute, because the configuration resolves paths against its own folder.
pub fn path_value(path: &Path) -> Result<Value, EditError> {
    let absolute = std::path::absolute(path).map_err(|error| file_io_error(path, &error))?;
    Ok(absolute.to_str().ok_or_else(|| file_error(path, "the path is not valid UTF-8: rename it"))?.into())
}

/// Sets a key, and keeps the comments around it.
fn set(table: &mut dyn TableLike, key: &str, mut value: Value) {
    match table.get_mut(key).and_then(Item::as_value_mut) {
        Some(old) if old.as_str().is_some() && old.as_str() == value.as_str() => {}
        Some(old) => {
            *value.decor_mut() = old.decor().clone();
            *old = value;
        }
        None => {
            table.insert(key, Item::Value(value));
        }
    }
}

/// Sets a key in the table `name` of a section. Creates the table if it is missing.
fn set_in(section: &mut Table, name: &str, key: &str, value: Value) {
    if let Some(table) = section.entry(name).or_insert(toml_edit::value(InlineTable::new())).as_table_like_mut() {
        set(table, key, value);
    }
}

impl PluginInputs {
    /// Writes the secrets' paths and the values into an `[[avs]]` section. Fails if a secret cannot be read: the AVS would not start again.
    pub fn apply(&self, section: &mut Table) -> Result<(), EditError> {
        for (name, file) in &self.secrets {
            let files = BTreeMap::from([(name.clone(), file.clone())]);
            provided::secrets(&files).map_err(|_| EditError::Secret(name.clone()))?;
            set_in(section, "secrets", name, path_value(file)?);
        }
        // The plugin host converts text to the type that the manifest declares.
        for (key, value) in &self.values {
            set_in(section, "config", key, value.as_str().into());
        }
        Ok(())
    }
}

/// Returns the text of an `[[avs]]` section.
pub fn section_text(section: &Table) -> String {
    let mut document = DocumentMut::new();
    document.insert("avs", Item::ArrayOfTables(ArrayOfTables::from_iter([section.clone()])));
    document.to_string()
}

/// A configuration file that is being edited. Nothing is written before [`Document::save`].
pub struct Document {
    path: PathBuf,
    /// `None` if the file does not exist yet.
    original: Option<String>,
    toml: DocumentMut,
}

fn read_if_present(path: &Path) -> Result<Option<String>, FileError> {
    if matches!(path.try_exists(), Ok(false)) { Ok(None) } else { read_text(path, MAX_FILE_BYTES).map(Some) }
}

impl Document {
    /// Reads the file that `--config` names. A missing file counts as empty.
    pub fn open(config: &Path) -> Result<Self, EditError> {
        let path = locate(config).to_owned();
        let original = read_if_present(&path)?;
        let mut document = Self { path, original, toml: DocumentMut::new() };
        document.toml = document.parse_toml(document.original.as_deref().unwrap_or_default())?;
        Ok(document)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn text(&self) -> String {
        self.toml.to_string()
    }

    pub fn invalid(&self, why: String) -> EditError {
        EditError::Invalid { path: self.path.display().to_string(), why }
    }

    fn parse_toml(&self, text: &str) -> Result<DocumentMut, EditError> {
        // The parser's own message quotes the line, which may hold an endpoint's access key.
        text.parse().map_err(|error: toml_edit::TomlError| {
            let line = eigenshift_config::toml::line(text, error.span().unwrap_or_default().start);
            self.invalid(format!("line {line} is not valid TOML"))
        })
    }

    /// Returns the ids of the `[[avs]]` sections.
    pub fn ids(&self) -> Vec<&str> {
        let sections = self.toml.get("avs").and_then(Item::as_array_of_tables);
        sections.into_iter().flatten().filter_map(|section| section.get("id")?.as_str()).collect()
    }

    pub fn has_node_key(&self, key: &str) -> bool {
        self.toml.get("node").and_then(|node| node.get(key)).is_some()
    }

    /// Sets a key of `[node]`. Creates the section if it is missing.
    pub fn set_node_key(&mut self, key: &str, value: Value) {
        if let Some(node) = self.toml.entry("node").or_insert(toml_edit::table()).as_table_like_mut() {
            set(node, key, value);
        }
    }

    /// Appends an `[[avs]]` section. It is added as text, so that comments at the end of the file stay with the section above them.
    pub fn append(&mut self, section: &Table) -> Result<(), EditError> {
        let text = format!("{}\n\n{}", self.text().trim_end(), section_text(section).trim_start());
        self.toml = self.parse_toml(&text)?;
        Ok(())
    }

    fn section(&mut self, avs: &AvsId) -> Result<&mut Table, EditError> {
        let sections = self.toml.get_mut("avs").and_then(Item::as_array_of_tables_mut);
        let is_wanted = |section: &&mut Table| section.get("id").and_then(Item::as_str) == Some(avs.as_str());
        let section = sections.and_then(|sections| sections.iter_mut().find(is_wanted));
        section.ok_or_else(|| EditError::NoSection(avs.clone()))
    }

    /// Parses the edited text without validating it. Relative paths stay relative.
    pub fn parse(&self) -> Result<Config, EditError> {
        parse_text(&self.text()).map_err(|error| self.invalid(error.to_string()))
    }

    /// Parses and validates the edited text.
    pub fn check(&self) -> Result<Config, EditError> {
        let config = self.parse()?;
        let errors = validate::find(&self.text(), &config);
        if errors.is_empty() { Ok(config) } else { Err(self.invalid(errors.join("; "))) }
    }

    /// Validates the edited text, and writes it. A new file is private, because an endpoint's URL may hold an access key.
    pub fn save(&self) -> Result<(), EditError> {
        self.check()?;
        let io_error = |error: io::Error| file_io_error(&self.path, &error);
        let target = self.path.canonicalize().or_else(|_| std::path::absolute(&self.path)).map_err(io_error)?;
        let folder = target.parent().unwrap_or(Path::new("/"));
        // Lock the folder, because the file itself is replaced.
        let lock = File::open(folder).map_err(io_error)?;
        lock.lock().map_err(io_error)?;
        if read_if_present(&target)? != self.original {
            return Err(EditError::Changed(self.path.display().to_string()));
        }
        Ok(rewrite(&target, self.text().as_bytes(), Access::Private).map_err(io_error)?)
    }
}

/// Sets secrets and values in an AVS's section, and adds grants. Returns whether the file changed.
pub fn provide(config: &Path, avs: &AvsId, provided: &PluginInputs, grants: &[Import]) -> Result<bool, EditError> {
    if provided.secrets.is_empty() && provided.values.is_empty() && grants.is_empty() {
        return Ok(false);
    }
    let mut document = Document::open(config)?;
    let before = document.text();
    let configured = document.parse()?.avss.into_iter().find(|section| section.id == *avs);
    let mut granted = configured.map(|section| section.grants).unwrap_or_default();
    let section = document.section(avs)?;
    provided.apply(section)?;
    for import in grants {
        if granted.contains(import) {
            continue;
        }
        granted.push(*import);
        match section.get_mut("grants").and_then(Item::as_array_mut) {
            Some(list) => list.push(import.as_str()),
            // The list was written as one comma-separated string.
            None => set(section, "grants", granted.iter().map(|import| import.as_str()).collect::<Array>().into()),
        }
    }
    let is_changed = document.text() != before;
    if is_changed {
        document.save()?;
    }
    Ok(is_changed)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    const EXAMPLE: &str = include_str!("../../../../examples/price-oracle/operator-2.toml");

    fn file_with(text: &str) -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        fs::write(&path, text).unwrap();
        (folder, path)
    }

    fn oracle() -> AvsId {
        "price-oracle".parse().unwrap()
    }

    fn value(key: &str, value: &str) -> PluginInputs {
        PluginInputs { values: vec![(key.to_owned(), value.to_owned())], ..PluginInputs::default() }
    }

    #[test]
    fn an_edit_keeps_comments_permissions_and_links_and_can_be_repeated() {
        let (folder, path) = file_with(&format!("{EXAMPLE}\n[avs.secrets]\n# above\napi-key = \"old\" # beside\n"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let link = folder.path().join("link.toml");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let secret = folder.path().join("api.key");
        fs::write(&secret, "a long enough secret\n").unwrap();
        let provided =
            PluginInputs { secrets: vec![("api-key".to_owned(), secret.clone())], ..value("feed.name", "a\"b") };

        assert!(provide(&link, &oracle(), &provided, &[Import::Secrets, Import::Secrets]).unwrap());
        assert!(!provide(&link, &oracle(), &provided, &[Import::Secrets]).unwrap());

        let text = fs::read_to_string(&path).unwrap();
        let comments = EXAMPLE.lines().filter_map(|line| Some(line.split_once('#')?.1));
        assert!(comments.chain([" above", " beside"]).all(|comment| text.contains(comment)), "{text}");
        let avs = crate::config::parse(&text).unwrap().avss.remove(0);
        assert_eq!(avs.secrets["api-key"], secret);
        assert_eq!(avs.config["feed.name"].to_string(), "a\"b");
        assert_eq!(avs.grants.iter().filter(|import| **import == Import::Secrets).count(), 1);
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o640);
        assert!(link.is_symlink());
    }

    #[test]
    fn a_new_section_follows_the_whole_file() {
        let before = format!("{EXAMPLE}# the last line");
        let (_folder, path) = file_with(&before);
        let mut document = Document::open(&path).unwrap();
        let mut section = Table::new();
        for (key, item) in document.section(&oracle()).unwrap().iter().filter(|(_, item)| item.is_value()) {
            section.insert(key, item.clone());
        }
        section.insert("id", toml_edit::value("second"));
        document.append(&section).unwrap();
        document.save().unwrap();
        assert!(fs::read_to_string(&path).unwrap().starts_with(&before));
        assert_eq!(Document::open(&path).unwrap().ids(), ["price-oracle", "second"]);
    }

    #[test]
    fn a_refused_edit_leaves_the_file_as_it_is() {
        let (folder, path) = file_with(EXAMPLE);
        let pasted =
            PluginInputs { secrets: vec![("key".to_owned(), folder.path().join("s3cr3t"))], values: Vec::new() };
        let error = provide(&path, &oracle(), &pasted, &[]).unwrap_err();
        assert!(error.code() == "config-secret" && !error.to_string().contains("s3cr3t"), "{error}");
        let error = provide(&path, &"other".parse().unwrap(), &value("a", "b"), &[]).unwrap_err();
        assert_eq!(error.code(), "config-no-section");
        let mut document = Document::open(&path).unwrap();
        document.set_node_key("heartbeat", "0s".into());
        assert_eq!(document.save().unwrap_err().code(), "config-invalid");
        assert_eq!(fs::read_to_string(&path).unwrap(), EXAMPLE);
    }

    #[test]
    fn an_edit_never_overwrites_a_concurrent_one() {
        let (_folder, path) = file_with(EXAMPLE);
        let slow = Document::open(&path).unwrap();
        provide(&path, &oracle(), &value("a", "b"), &[]).unwrap();
        assert_eq!(slow.save().unwrap_err().code(), "config-changed");
    }
}
