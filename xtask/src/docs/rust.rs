//! Read doc comments and attributes of the project's Rust sources.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use syn::{Attribute, Expr, Lit, Meta};

/// A source file.
pub struct Source {
    /// Its path in the repository.
    pub path: String,
    pub items: Vec<syn::Item>,
}

impl Source {
    pub fn read(root: &Path, path: &Path) -> Result<Self> {
        let text =
            std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {}", path.display()))?;
        let file = syn::parse_file(&text).with_context(|| format!("cannot parse {}", path.display()))?;
        Ok(Self { path: path.display().to_string(), items: file.items })
    }
}

/// Reads the sources of all crates of the host, without their tests.
pub fn host(root: &Path) -> Result<Vec<Source>> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(root.join("host"))? {
        let source = Path::new("host").join(entry?.file_name()).join("src");
        if root.join(&source).is_dir() {
            collect(root, &source, &mut paths)?;
        }
    }
    paths.sort();
    paths.iter().map(|path| Source::read(root, path)).collect()
}

fn collect(root: &Path, folder: &Path, paths: &mut Vec<PathBuf>) -> Result<()> {
    for entry in std::fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            collect(root, &path, paths)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
    Ok(())
}

/// The lines of a doc comment.
pub fn doc(attributes: &[Attribute]) -> Vec<String> {
    let line = |attribute: &Attribute| match &attribute.meta {
        Meta::NameValue(pair) if pair.path.is_ident("doc") => string(&pair.value),
        _ => None,
    };
    attributes.iter().filter_map(line).map(|line| plain(line.trim())).collect()
}

/// The value of a string literal.
pub fn string(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(literal) => match &literal.lit {
            Lit::Str(text) => Some(text.value()),
            _ => None,
        },
        _ => None,
    }
}

/// Strips rustdoc links from `text`: ``[`X`](path)`` and ``[`X`]`` become `` `X` ``.
pub fn plain(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, link)) = rest.split_once("[`") {
        plain.push_str(before);
        let Some((name, after)) = link.split_once("`]") else {
            plain.push_str("[`");
            rest = link;
            continue;
        };
        plain.push_str(&format!("`{name}`"));
        rest = match after.strip_prefix('(').and_then(|target| target.split_once(')')) {
            Some((_, after)) => after,
            None => after,
        };
    }
    plain + rest
}

/// `DataDir` or `data_dir` as `data-dir`.
pub fn kebab(name: &str) -> String {
    let mut kebab = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !kebab.is_empty() {
            kebab.push('-');
        }
        kebab.extend(if letter == '_' { '-' } else { letter }.to_lowercase());
    }
    kebab
}

/// Text for a cell of a table.
pub fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rustdocs_links_become_code() {
        assert_eq!(plain("See [`A::b`] and [`C`](crate::C), not [this]."), "See `A::b` and `C`, not [this].");
    }

    #[test]
    fn names_become_kebab_case() {
        assert_eq!((kebab("data_dir"), kebab("AvsId")), ("data-dir".into(), "avs-id".into()));
    }
}
