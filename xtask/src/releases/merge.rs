//! Merges the rustdoc JSON of two crates, so that what one re-exports from the other looks like its own.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The keys under which rustdoc's JSON has an id, or a list of ids.
const ID_KEYS: [&str; 7] = ["fields", "id", "implementations", "impls", "items", "tuple", "variants"];

/// Adds the items of `part` to `whole`. Those that `whole` refers to keep the id that it has for them.
pub fn adopt(whole: &mut Value, mut part: Value) -> Option<()> {
    let ids = |api: &Value, table: &str| -> Option<Vec<u64>> {
        api.get(table)?.as_object()?.keys().map(|id| id.parse().ok()).collect()
    };
    let name = |item: &Value| format!("{} {}", item["kind"], item["path"]);
    let offset = ids(whole, "index")?.into_iter().chain(ids(whole, "paths")?).max()? + 1;
    let paths = whole.get("paths")?.as_object()?.iter();
    let known: BTreeMap<String, u64> = paths.filter_map(|(id, item)| Some((name(item), id.parse().ok()?))).collect();
    let paths = part.get("paths")?.as_object()?.iter();
    let shared: BTreeMap<u64, u64> =
        paths.filter_map(|(id, item)| Some((id.parse().ok()?, *known.get(&name(item))?))).collect();
    let new_id = |id: u64| shared.get(&id).copied().unwrap_or(id + offset);
    for table in ["index", "paths"] {
        let entries = whole.get_mut(table)?.as_object_mut()?;
        for (id, mut item) in std::mem::take(part.get_mut(table)?.as_object_mut()?) {
            let id = new_id(id.parse().ok()?).to_string();
            if item.get("crate_id")? == 0 || !entries.contains_key(&id) {
                renumber(&mut item, false, &new_id);
                entries.insert(id, item);
            }
        }
    }
    Some(())
}

fn renumber(value: &mut Value, is_id: bool, new_id: &dyn Fn(u64) -> u64) {
    match value {
        Value::Number(id) if is_id => *value = json!(id.as_u64().map(new_id)),
        Value::Array(items) => items.iter_mut().for_each(|item| renumber(item, is_id, new_id)),
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(key, field)| renumber(field, ID_KEYS.contains(&key.as_str()), new_id));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::super::signatures;
    use super::*;

    #[test]
    fn the_items_of_a_re_exported_module_become_importable() {
        let module = |id: u8, name: &str, items: &[u8]| json!({ "id": id, "crate_id": 0, "name": name, "visibility": "public", "inner": { "module": { "items": items } } });
        let path = |crate_id: u8| json!({ "crate_id": crate_id, "kind": "module", "path": ["part", "inner"] });
        let export = json!({ "id": 1, "visibility": "public", "inner": { "use": { "name": "inner", "id": 2 } } });
        let mut whole =
            json!({ "root": 0, "index": { "0": module(0, "whole", &[1]), "1": export }, "paths": { "2": path(7) } });
        let part = json!({ "index": { "0": module(0, "inner", &[1]), "1": module(1, "deep", &[]) }, "paths": { "0": path(0) } });
        adopt(&mut whole, part).unwrap();
        assert_eq!(Vec::from_iter(signatures::importable(&whole).into_keys()), ["whole::inner", "whole::inner::deep"]);
    }
}
