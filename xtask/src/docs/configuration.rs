//! Write `docs/reference/configuration.md` from the doc comments in `host/service/src/config.rs` and its modules.
//!
//! A key's comment has its meaning, then a line `Default: ...` or `Required.`, then a line ``Example: `key = value` ``.
//! The comment of a section's struct begins with the section: `` `[node]`: listeners and ... ``.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use syn::{Attribute, Field, Fields, GenericArgument, Item, ItemStruct, PathArguments, Type};

use super::rust::{Source, cell, doc, kebab};

pub const SOURCE: &str = "host/service/src/config.rs";
/// The source file that defines the section `[avs.cluster]`.
const CLUSTER: &str = "host/service/src/config/cluster.rs";
/// The source file that defines the section `[applications]`.
const APPLICATIONS: &str = "host/service/src/config/applications.rs";

const HEAD: &str = "\
`eigenshift run` reads one TOML file: `eigenshift.toml` in the current folder, or the file that `--config` names. An unknown key
is an error. [`eigenshift avs join`](../operators/join.md) writes the file. `eigenshift config check` finds the errors in yours, and in the files
that it names.

| Value | How to write it |
|---|---|
| duration | a whole number and `ms`, `s`, `m`, `h` or `d`: `500ms`, `2s` |
| amount | a number and `wei`, `gwei` or `ether`: `0.5 ether` |
| address | with its capital letters, which reveal a mistyped digit; or in small letters only |
| path | relative to the file, or from `/` or `~`. Variables such as `$HOME` are not filled in. |
| URL | without a port it has the usual one: 443 for `https://`, 80 for `http://` |
";

/// Writes the page.
pub fn page(root: &Path) -> Result<String> {
    let mut items = Source::read(root, Path::new(SOURCE))?.items;
    items.extend(Source::read(root, Path::new(CLUSTER))?.items);
    items.extend(Source::read(root, Path::new(APPLICATIONS))?.items);
    Ok(format!("# Configuration\n\n{HEAD}{}", sections(&items)?))
}

type Structs<'a> = BTreeMap<String, &'a ItemStruct>;

fn sections(items: &[Item]) -> Result<String> {
    let structs: Structs<'_> = items
        .iter()
        .filter_map(|item| match item {
            // A struct without named fields, such as the duration `Span`, is a value and not a section.
            Item::Struct(item) if matches!(item.fields, Fields::Named(_)) => Some((item.ident.to_string(), item)),
            _ => None,
        })
        .collect();
    let config = structs.get("Config").with_context(|| format!("{SOURCE} has no struct Config"))?;
    let mut text = String::new();
    section(&structs, config, "", &mut text)?;
    Ok(text)
}

/// Writes the keys of a struct as a table, then the sections below it.
fn section(structs: &Structs<'_>, section_of: &ItemStruct, path: &str, text: &mut String) -> Result<()> {
    let mut rows = String::new();
    let mut below = Vec::new();
    for field in &section_of.fields {
        let key = name(field);
        let types = types(&field.ty);
        match types.iter().find_map(|name| structs.get(name)) {
            Some(child) => {
                let path = if path.is_empty() { key } else { format!("{path}.{key}") };
                below.push((path, types.iter().any(|name| name == "Vec"), *child));
            }
            None => rows.push_str(&row(&section_of.ident.to_string(), &key, &doc(&field.attrs))?),
        }
    }
    if !rows.is_empty() {
        text.push_str(&format!("\n| Key | Meaning | Default | Example |\n|---|---|---|---|\n{rows}"));
    }
    for (path, is_list, child) in below {
        let title = if is_list { format!("[[{path}]]") } else { format!("[{path}]") };
        let about = doc(&child.attrs).join("\n");
        let Some(about) = about.strip_prefix(&format!("`{title}`: ")) else {
            bail!("the doc comment of {} must begin with \"`{title}`: \"", child.ident);
        };
        let mut about = about.chars();
        let first = about.next().map(|letter| letter.to_uppercase().to_string()).unwrap_or_default();
        text.push_str(&format!("\n## `{title}`\n\n{first}{}\n", about.as_str()));
        section(structs, child, &path, text)?;
    }
    Ok(())
}

const DEFAULT: &str = "Default:";
const REQUIRED: &str = "Required.";
const EXAMPLE: &str = "Example:";

fn row(of: &str, key: &str, lines: &[String]) -> Result<String> {
    let mut meaning = String::new();
    let mut default = String::new();
    let mut example = String::new();
    let mut part = &mut meaning;
    for line in lines {
        let rest = if let Some(rest) = line.strip_prefix(DEFAULT) {
            part = &mut default;
            rest
        } else if line.starts_with(REQUIRED) {
            part = &mut default;
            "required"
        } else if let Some(rest) = line.strip_prefix(EXAMPLE) {
            part = &mut example;
            rest
        } else {
            line
        };
        part.push(' ');
        part.push_str(rest.trim());
    }
    let trimmed = |text: &str| cell(text.trim().trim_end_matches('.'));
    let meaning = trimmed(&meaning);
    let default = trimmed(&default);
    let example = trimmed(&example);
    for (what, text) in [
        ("a meaning", &meaning),
        ("a line `Default: ...` or `Required.`", &default),
        ("a line ``Example: `key = value` ``", &example),
    ] {
        ensure!(!text.is_empty(), "the doc comment of `{key}` in {of} needs {what}");
    }
    Ok(format!("| `{key}` | {meaning}. | {default} | {example} |\n"))
}

/// Returns the field's key, as it is spelled in the TOML file.
fn name(field: &Field) -> String {
    let renamed = field.attrs.iter().find_map(renamed);
    renamed.unwrap_or_else(|| field.ident.as_ref().map(|ident| kebab(&ident.to_string())).unwrap_or_default())
}

/// The value of `#[serde(rename = "...")]`.
fn renamed(attribute: &Attribute) -> Option<String> {
    if !attribute.path().is_ident("serde") {
        return None;
    }
    let mut name = None;
    // Other serde attributes may end this search with an error, which is harmless.
    let _ = attribute.parse_nested_meta(|meta| {
        if meta.path.is_ident("rename") {
            name = Some(meta.value()?.parse::<syn::LitStr>()?.value());
        } else if meta.input.peek(syn::Token![=]) {
            meta.value()?.parse::<syn::Lit>()?;
        }
        Ok(())
    });
    name
}

/// The names in a type, from the outside in: `Option<Vec<X>>` gives `Option`, `Vec`, `X`.
fn types(of: &Type) -> Vec<String> {
    let Type::Path(path) = of else { return Vec::new() };
    let Some(last) = path.path.segments.last() else { return Vec::new() };
    let mut names = vec![last.ident.to_string()];
    if let PathArguments::AngleBracketed(arguments) = &last.arguments {
        for argument in &arguments.args {
            if let GenericArgument::Type(inner) = argument {
                names.extend(types(inner));
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(fields: &str) -> Result<String> {
        let source = format!(
            "struct Config {{ #[serde(default, rename = \"avs\")] avss: Vec<Avs> }} /** `[[avs]]`: an AVS. */ struct Avs {{ {fields} }}"
        );
        sections(&syn::parse_file(&source)?.items)
    }

    #[test]
    fn a_key_becomes_a_row_and_a_struct_a_section() {
        let page = written("/// Time a|b\n/// of a call.\n/// Default: 5s.\n/// Example: `call-time = \"1s\"`\ncall_time: Option<Span>").unwrap_or_default();
        assert!(page.contains("## `[[avs]]`\n\nAn AVS."), "{page}");
        assert!(page.contains("| `call-time` | Time a\\|b of a call. | 5s | `call-time = \"1s\"` |"), "{page}");
    }

    #[test]
    fn a_key_without_a_default_or_an_example_is_named() {
        let failure = |fields: &str| written(fields).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(failure("/// A.\n/// Example: `a = 1`\na: u8").contains("`a` in Avs needs a line `Default: ...`"));
        assert!(failure("/// A.\n/// Required.\na: u8").contains("needs a line ``Example:"));
    }
}
