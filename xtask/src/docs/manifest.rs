//! Write `docs/reference/avs-toml.md` from the JSON schema of the manifest.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Map, Value};

use super::message::grouped;
use super::rust::cell;

pub const SOURCE: &str = "wit/avs-toml.schema.json";

const HEAD: &str = "\
`avs.toml` says what a plugin is called, what it needs and how much it may use. It is part of the bundle: its text is the same
on every operator. An unknown key is an error.

Editors complete and check the file with `wit/avs-toml.schema.json`.

```toml
name = \"price-oracle\"
version = \"1.2.0\"
world = \"0.1\"
imports = [\"chain\", \"log\"]

[limits]
fuel = 200_000_000
```
";

/// Writes the page.
pub fn page(root: &Path) -> Result<String> {
    let text = std::fs::read_to_string(root.join(SOURCE)).with_context(|| format!("cannot read {SOURCE}"))?;
    let schema: Value = serde_json::from_str(&text).with_context(|| format!("{SOURCE} is not JSON"))?;
    let mut page = format!("# avs.toml\n\n{HEAD}");
    section(&schema, "", &mut page);
    Ok(page)
}

/// Writes the keys of a table, then the tables below it.
fn section(schema: &Value, path: &str, page: &mut String) {
    let empty = Map::new();
    let keys = schema["properties"].as_object().unwrap_or(&empty);
    let mut below = Vec::new();
    let mut rows = String::new();
    let needs = |name: &str| need(schema, name);
    let mut keys: Vec<_> = keys.iter().collect();
    // Required keys come first, then keys that are required in some cases. The text for the latter is longer.
    keys.sort_by_key(|(name, _)| needs(name).map_or(usize::MAX, |need| need.len()));
    for (name, key) in keys {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        if let Some(table) = key.get("additionalProperties").filter(|more| more.is_object()) {
            below.push((format!("[{path}.NAME]"), format!("{path}.NAME"), key, table));
        } else if key.get("properties").is_some() {
            below.push((format!("[{path}]"), path, key, key));
        } else if key["items"].get("properties").is_some() {
            below.push((format!("[[{path}]]"), path, key, &key["items"]));
        } else {
            let default = needs(name).unwrap_or_else(|| format_default(key.get("default")));
            rows.push_str(&format!("| `{name}` | {} | {} | {default} |\n", cell(text(key, "description")), value(key)));
        }
    }
    if !rows.is_empty() {
        page.push_str(&format!("\n| Key | Meaning | Value | Default |\n|---|---|---|---|\n{rows}"));
    }
    for (title, path, about, table) in below {
        page.push_str(&format!("\n## `{title}`\n\n{}\n", text(about, "description")));
        section(table, &path, page);
    }
}

fn text<'a>(of: &'a Value, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_default()
}

/// Describes when a key is required. `None` if it never is.
fn need(schema: &Value, name: &str) -> Option<String> {
    let lists = |of: &Value| of["required"].as_array().is_some_and(|names| names.iter().any(|known| known == name));
    if lists(schema) {
        return Some("required".to_owned());
    }
    let cases = schema["allOf"].as_array()?.iter().filter(|case| lists(&case["then"]));
    let types = cases.filter_map(|case| case.pointer("/if/properties/type/const"));
    let types: Vec<String> = types.map(|kind| format!("`type = {kind}`")).collect();
    (!types.is_empty()).then(|| format!("required with {}", types.join(" or ")))
}

fn format_default(default: Option<&Value>) -> String {
    match default {
        None => "none".to_owned(),
        Some(Value::Number(number)) => grouped(number.as_u64().unwrap_or_default()),
        Some(text) => format!("`{}`", text.to_string().trim_matches('"')),
    }
}

/// Describes the values that a key accepts.
fn value(key: &Value) -> String {
    let range = |least: &str, most: &str| {
        let number = |name: &str| key[name].as_u64().unwrap_or_default();
        (number(least), number(most))
    };
    if let Some(kinds) = key["anyOf"].as_array() {
        return kinds.iter().map(value).collect::<Vec<_>>().join("; or ");
    }
    if let Some(choices) = key["enum"].as_array() {
        let choices: Vec<String> =
            choices.iter().map(|choice| format!("`{}`", choice.as_str().unwrap_or_default())).collect();
        return choices.join(", ");
    }
    match (&key["type"], text(key, "pattern")) {
        (Value::String(kind), _) if kind == "integer" => {
            let (least, most) = range("minimum", "maximum");
            format!("{} to {}", grouped(least), grouped(most))
        }
        (Value::String(kind), _) if kind == "boolean" => "`true` or `false`".to_owned(),
        (Value::String(kind), _) if kind == "array" => {
            format!("at most {}, each: {}", key["maxItems"], value(&key["items"]))
        }
        (Value::String(_), pattern) if pattern.starts_with("^0x") => {
            let (least, most) = range("minLength", "maxLength");
            let bytes = |length: u64| length.saturating_sub(2) / 2;
            let least = grouped(bytes(least));
            let most = grouped(bytes(most));
            let length = if least == most { most } else { format!("{least} to {most}") };
            format!("`0x` and {length} bytes")
        }
        (Value::String(_), pattern) if pattern.ends_with("|d)$") => {
            "a duration with the unit `ms`, `s`, `m`, `h` or `d`".to_owned()
        }
        (Value::String(_), pattern) if pattern.starts_with("^[0-9]+(") => {
            "a duration with the unit `ms`, `s`, `m` or `h`".to_owned()
        }
        (Value::String(_), pattern) => {
            let of = if pattern == "^[a-z0-9-]*$" { " of a-z, 0-9 and `-`" } else { "" };
            let (least, most) = range("minLength", "maxLength");
            format!("text{of}, {} to {} bytes", grouped(least), grouped(most))
        }
        _ => "text, a whole number or a boolean, as `type` says".to_owned(),
    }
}
