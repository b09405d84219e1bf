//! Generates the JSON schema of `avs.toml`, for editors.

use schemars::generate::SchemaSettings;
use serde_json::Value;

use super::Manifest;

/// Returns the JSON schema (draft 7) of `avs.toml`. It accepts some manifests that the host refuses: it counts
/// characters instead of bytes, and cannot compare one key with another.
#[must_use]
pub fn schema() -> String {
    let settings = SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<Manifest>();
    format!("{:#}\n", normalize_schema(schema.into()))
}

/// Sorts the members of all objects by name, so that the text does not depend on the features of `serde_json`, removes null members, and
/// joins the lines of descriptions.
fn normalize_schema(value: Value) -> Value {
    match value {
        Value::Object(members) => {
            let mut members: Vec<_> = members.into_iter().filter(|(_, value)| !value.is_null()).collect();
            members.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
            Value::Object(members.into_iter().map(|(name, value)| (name, normalize_schema(value))).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(normalize_schema).collect()),
        Value::String(text) => Value::String(text.replace('\n', " ")),
        other => other,
    }
}
