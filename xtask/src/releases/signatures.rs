//! The types of fields, parameters and results in rustdoc's JSON. cargo-semver-checks does not compare them.
//!
//! A type is compared by its name, without its module, so that moving it is no break.

use std::collections::BTreeMap;

use serde_json::Value;

/// The type of each public member of an item, by the member's name. A function, alias or constant has one, whose name is empty.
pub type Signatures = BTreeMap<String, String>;

static NULL: Value = Value::Null;

fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&NULL)
}

/// Returns the key and the value of a serialized Rust enum.
fn variant(value: &Value) -> (&str, &Value) {
    let only = value.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
    only.map_or(("", &NULL), |(key, value)| (key.as_str(), value))
}

/// Returns the signatures of the item with this id in a crate's JSON.
pub fn of(api: &Value, id: &str) -> Signatures {
    let mut signatures = Signatures::new();
    collect(api, at(api, &format!("/index/{id}")), "", &mut signatures);
    signatures
}

fn collect(api: &Value, item: &Value, name: &str, signatures: &mut Signatures) {
    let (kind, inner) = variant(at(item, "/inner"));
    let mut members = |ids: &Value, only_public: bool| {
        for member in ids.as_array().into_iter().flatten().map(|id| at(api, &format!("/index/{id}"))) {
            if !only_public || at(member, "/visibility") == "public" {
                let child =
                    at(member, "/name").as_str().map_or_else(|| name.to_owned(), |own| format!("{name}::{own}"));
                collect(api, member, &child, signatures);
            }
        }
    };
    let own = match kind {
        "struct" | "enum" | "variant" => {
            for fields in ["/kind/plain/fields", "/kind/struct/fields", "/kind/tuple", "/variants"] {
                members(at(inner, fields), kind == "struct");
            }
            return members(at(inner, "/impls"), false);
        }
        "trait" => return members(at(inner, "/items"), false),
        "impl" if at(inner, "/trait").is_null() => return members(at(inner, "/items"), true),
        "struct_field" => text(inner),
        "type_alias" | "constant" | "static" | "assoc_const" => text(at(inner, "/type")),
        "function" => {
            let inputs = at(inner, "/sig/inputs").as_array().into_iter().flatten();
            let inputs: Vec<String> = inputs.map(|input| text(at(input, "/1"))).collect();
            let keyword = if at(inner, "/header/is_async") == true { "async fn" } else { "fn" };
            format!("{keyword}({}) -> {}", inputs.join(", "), text(at(inner, "/sig/output")))
        }
        _ => return,
    };
    signatures.insert(name.to_owned(), own);
}

/// Writes a type much as Rust does. Kinds without a case of their own keep all their values except ids.
fn text(value: &Value) -> String {
    let join = |parts: Vec<String>| Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(", ");
    match (value, variant(value)) {
        (Value::Null, _) => String::new(),
        (Value::String(name), _) => name.clone(),
        (Value::Array(items), _) => join(items.iter().map(text).collect()),
        (_, ("resolved_path" | "primitive" | "generic" | "type" | "lifetime", inner)) => text(inner),
        (_, ("angle_bracketed", inner)) => {
            Some(text(inner)).filter(|inner| !inner.is_empty()).map(|inner| format!("<{inner}>")).unwrap_or_default()
        }
        (_, ("borrowed_ref", inner)) => {
            let lifetime = if at(inner, "/lifetime") == "'static" { "'static " } else { "" };
            let mutable = if at(inner, "/is_mutable") == true { "mut " } else { "" };
            format!("&{lifetime}{mutable}{}", text(at(inner, "/type")))
        }
        (_, (kind, inner)) if !kind.is_empty() => format!("{kind}({})", text(inner)),
        (Value::Object(fields), _) => match fields.get("path").and_then(Value::as_str) {
            Some(path) => format!("{}{}", path.rsplit("::").next().unwrap_or(path), text(at(value, "/args"))),
            None => join(fields.values().map(text).collect()),
        },
        _ => value.to_string(),
    }
}

/// Describes each member whose type differs. Missing members are left to cargo-semver-checks.
pub fn changes(path: &str, old: &Signatures, new: &Signatures) -> Vec<String> {
    let changed = |(member, before): (&String, &String)| {
        let now = new.get(member).filter(|now| *now != before)?;
        Some(format!("{path}{member} was `{before}`, and is `{now}`"))
    };
    old.iter().filter_map(changed).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A struct with a public field, a private one, and a method that takes the same type.
    fn signatures(path: &str, id: u32, private: &str) -> Signatures {
        let inner = json!({ "resolved_path": { "path": path, "id": id, "args": null } });
        let arguments = json!({ "angle_bracketed": { "args": [{ "type": inner }], "constraints": [] } });
        let kind = json!({ "resolved_path": { "path": "Option", "id": 9, "args": arguments } });
        let function =
            json!({ "sig": { "inputs": [["value", inner]], "output": null }, "header": { "is_async": false } });
        let index = json!({
            "0": { "inner": { "struct": { "kind": { "plain": { "fields": [1, 2] } }, "impls": [3] } } },
            "1": { "name": "shown", "visibility": "public", "inner": { "struct_field": kind } },
            "2": { "name": "hidden", "visibility": "crate", "inner": { "struct_field": { "primitive": private } } },
            "3": { "name": null, "inner": { "impl": { "trait": null, "items": [4] } } },
            "4": { "name": "set", "visibility": "public", "inner": { "function": function } },
        });
        of(&json!({ "index": index }), "0")
    }

    #[test]
    fn another_type_is_a_break_but_a_moved_type_or_a_private_field_is_not() {
        let old = signatures("String", 5, "u8");
        assert!(changes("Status", &old, &signatures("std::string::String", 6, "u16")).is_empty());
        assert_eq!(
            changes("Status", &old, &signatures("Address", 5, "u8")),
            [
                "Status::set was `fn(String) -> `, and is `fn(Address) -> `",
                "Status::shown was `Option<String>`, and is `Option<Address>`"
            ]
        );
    }
}
