//! What programs rely on in a crate, read from rustdoc's JSON: importable paths, members with their types, and implemented traits.
//!
//! A type is compared by its name, without its module, so that moving it is no break.

use std::collections::BTreeMap;

use serde_json::Value;

/// The type of each public member of an item, by the member's name. A function, alias or constant has one, whose name is empty.
/// Further entries name the item's traits, and list the members of an item that must not gain any.
pub type Signatures = BTreeMap<String, String>;

/// Programs cannot name these traits.
const UNSTABLE_TRAITS: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// Ends the walk through modules that re-export each other.
const MAX_MODULE_DEPTH: usize = 8;

static NULL: Value = Value::Null;

fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&NULL)
}

/// Returns the key and the value of a serialized Rust enum.
fn variant(value: &Value) -> (&str, &Value) {
    let only = value.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
    only.map_or(("", &NULL), |(key, value)| (key.as_str(), value))
}

fn items<'a>(api: &'a Value, ids: &'a Value) -> impl Iterator<Item = &'a Value> {
    ids.as_array().into_iter().flatten().map(|id| at(api, &format!("/index/{id}")))
}

fn has_attribute(item: &Value, text: &str) -> bool {
    at(item, "/attrs").as_array().into_iter().flatten().any(|found| found == text || at(found, "/other") == text)
}

fn is_public(item: &Value) -> bool {
    at(item, "/visibility") == "public" && !has_attribute(item, "#[doc(hidden)]")
}

/// Returns each path by which another crate can import something, with the id of that item.
pub fn importable(api: &Value) -> BTreeMap<String, String> {
    let root = at(api, &format!("/index/{}", at(api, "/root")));
    let mut paths = BTreeMap::new();
    let mut modules = vec![(root, text(at(root, "/name")), 0)];
    while let Some((module, prefix, depth)) = modules.pop() {
        for item in items(api, at(module, "/inner/module/items")).filter(|item| is_public(item)) {
            let named = item.pointer("/inner/use").unwrap_or(item);
            let id = at(named, "/id").to_string();
            let is_glob = at(named, "/is_glob") == true;
            let path = if is_glob { prefix.clone() } else { format!("{prefix}::{}", text(at(named, "/name"))) };
            if depth < MAX_MODULE_DEPTH {
                modules.push((at(api, &format!("/index/{id}")), path.clone(), depth + 1));
            }
            if !is_glob {
                paths.insert(path, id);
            }
        }
    }
    paths
}

/// Returns the signatures of the item with this id in a crate's JSON. If it `may_grow`, they omit the lists of members.
pub fn of(api: &Value, id: &str, may_grow: bool) -> Signatures {
    let mut signatures = Signatures::new();
    collect(api, at(api, &format!("/index/{id}")), "", &mut signatures);
    signatures.retain(|name, _| !(may_grow && name.ends_with(ALL_MEMBERS)));
    signatures
}

const ALL_MEMBERS: &str = "'s complete list of members";

fn collect(api: &Value, item: &Value, name: &str, signatures: &mut Signatures) {
    let (kind, inner) = variant(at(item, "/inner"));
    let parts: Vec<&Value> = ["/kind/plain/fields", "/kind/struct/fields", "/kind/tuple", "/variants", "/items"]
        .into_iter()
        .flat_map(|pointer| items(api, at(inner, pointer)))
        .collect();
    // Programs construct or match these with all their members, and implement all required ones of a trait.
    let is_exhaustive = match kind {
        "struct" => parts.iter().all(|field| is_public(field)),
        _ => ["enum", "variant", "trait"].contains(&kind),
    };
    if is_exhaustive && !has_attribute(item, "non_exhaustive") {
        let required = parts.iter().filter(|part| at(part, "/inner/function/has_body") != true);
        let mut names: Vec<String> = required.map(|part| text(at(part, "/name"))).collect();
        // The order of variants gives their discriminants.
        if kind != "enum" {
            names.sort();
        }
        signatures.insert(format!("{name}{ALL_MEMBERS}"), names.join(", "));
    }
    if kind == "variant" {
        signatures.insert(name.to_owned(), text(at(inner, "/discriminant")));
    }
    let own = match kind {
        "impl" if !at(inner, "/trait").is_null() => {
            let implemented = text(at(inner, "/trait"));
            let is_own = at(inner, "/blanket_impl").is_null() && at(inner, "/is_negative") != true;
            // `impl From<Item> for Private` is among the item's too, but no program can name it.
            let target = at(api, &format!("/index/{}", at(inner, "/for/resolved_path/id")));
            let is_nameable = target.is_null() || at(target, "/visibility") == "public";
            if is_own && is_nameable && !UNSTABLE_TRAITS.contains(&implemented.as_str()) {
                let entry = format!("{name}'s `impl {implemented} for {}`", text(at(inner, "/for")));
                signatures.insert(entry, String::new());
            }
            return;
        }
        "struct" | "enum" | "variant" | "trait" | "impl" => {
            // The other kinds' members have the visibility of their parent.
            let is_shown = |part: &&Value| !["struct", "impl"].contains(&kind) || is_public(part);
            for part in parts.into_iter().filter(is_shown) {
                collect(api, part, &format!("{name}::{}", text(at(part, "/name"))), signatures);
            }
            return items(api, at(inner, "/impls")).for_each(|block| collect(api, block, name, signatures));
        }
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

/// Describes each entry that is gone or differs.
pub fn changes(path: &str, old: &Signatures, new: &Signatures) -> Vec<String> {
    let changed = |(member, before): (&String, &String)| match new.get(member) {
        None => Some(format!("{path}{member} is gone")),
        Some(now) => (now != before).then(|| format!("{path}{member} was `{before}`, and is `{now}`")),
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
        of(&json!({ "index": index }), "0", false)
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

    #[test]
    fn an_implementation_counts_only_for_a_type_that_programs_can_name() {
        let count = |visibility: &str| {
            let block =
                json!({ "trait": { "path": "From" }, "for": { "resolved_path": { "path": "Other", "id": 2 } } });
            let index = json!({
                "0": { "attrs": ["non_exhaustive"], "inner": { "enum": { "impls": [1] } } },
                "1": { "inner": { "impl": block } },
                "2": { "visibility": visibility },
            });
            of(&json!({ "index": index }), "0", false).len()
        };
        assert_eq!(["public", "crate"].map(count), [1, 0]);
    }

    #[test]
    fn an_enum_may_gain_a_variant_only_if_it_is_non_exhaustive_or_may_grow() {
        let signatures = |variants: &[u8], attribute: &str, may_grow: bool| {
            let plain = |name: &str| json!({ "name": name, "inner": { "variant": { "kind": "plain" } } });
            let item = json!({ "attrs": [attribute], "inner": { "enum": { "variants": variants } } });
            of(&json!({ "index": { "0": item, "1": plain("A"), "2": plain("B") } }), "0", may_grow)
        };
        let breaks = |old: Signatures, new: Signatures| changes("E", &old, &new).len();
        assert_eq!(breaks(signatures(&[1], "", false), signatures(&[1, 2], "", false)), 1);
        assert_eq!(breaks(signatures(&[1], "", false), signatures(&[1], "non_exhaustive", false)), 1);
        assert_eq!(breaks(signatures(&[1], "non_exhaustive", false), signatures(&[1, 2], "non_exhaustive", false)), 0);
        assert_eq!(breaks(signatures(&[1], "", true), signatures(&[1, 2], "", true)), 0);
        assert_eq!(breaks(signatures(&[1, 2], "", true), signatures(&[1], "", true)), 1);
    }

    #[test]
    fn an_item_is_importable_through_public_modules_and_re_exports() {
        let module = |id: u8, name: &str, visibility: &str, items: &[u8]| json!({ "id": id, "name": name, "visibility": visibility, "inner": { "module": { "items": items } } });
        let index = json!({
            "0": module(0, "lib", "public", &[1, 3]),
            "1": module(1, "private", "crate", &[2]),
            "2": { "id": 2, "name": "Item", "visibility": "public" },
            "3": { "id": 3, "visibility": "public", "inner": { "use": { "name": "Renamed", "id": 2 } } },
        });
        let paths = importable(&json!({ "root": 0, "index": index }));
        assert_eq!(paths, BTreeMap::from([("lib::Renamed".to_owned(), "2".to_owned())]));
    }
}
