//! The list for `docs/reference/routes.md`, from the OpenAPI documents in `docs/reference/openapi`.

use std::path::Path;

use anyhow::{Context, Result};
use eigenshift_testing::setup::workspace::Workspace;
use serde_json::Value;

use crate::suite::{Options, Suite};

const FOLDER: &str = "docs/reference/openapi";

/// Each listener's heading and document. The step `releases` identifies a route by the heading.
const LISTENERS: [(&str, &str); 3] = [
    ("Public listener", "public.json"),
    ("Admin listener", "admin.json"),
    ("Application listener", "applications.json"),
];

/// Writes the documents. A test of `host/api` does the work, so xtask need not be built with the node. Without the variable, that test
/// checks the committed documents.
pub fn write_documents(workspace: &Workspace) -> Result<()> {
    let options = Options { variables: vec![("EIGENSHIFT_WRITE_OPENAPI", workspace.root.join(FOLDER))], serial: false };
    Suite::build(workspace)?.run_named("the_committed_openapi_documents_match_the_handlers", &options)
}

pub fn page(root: &Path) -> Result<String> {
    let mut page = String::new();
    for (heading, file) in LISTENERS {
        let json = std::fs::read_to_string(root.join(FOLDER).join(file))
            .with_context(|| format!("cannot read {FOLDER}/{file}: write it with `cargo xtask docs`"))?;
        let document: Value = serde_json::from_str(&json).with_context(|| format!("{FOLDER}/{file} is invalid"))?;
        page += &format!("\n## {heading}\n\nOpenAPI document: [`{file}`](openapi/{file}).\n");
        page += &listener(&document);
    }
    Ok(page)
}

/// The list of a listener's routes, the replies that they share, and a section for each route.
fn listener(document: &Value) -> String {
    let mut routes = Vec::new();
    for (path, item) in members(document, "/paths") {
        for (method, operation) in members(item, "") {
            routes.push((format!("{} {path}", method.to_uppercase()), operation));
        }
    }
    let rows = routes.iter().map(|(route, operation)| vec![format!("`{route}`"), cell(operation, "/summary")]);
    let mut section = table(&["Route", "Purpose"], rows.collect());

    let mut shared = Vec::new();
    for (status, response) in routes.iter().flat_map(|(_, operation)| members(operation, "/responses")) {
        let target = text(response, "/$ref").strip_prefix('#').and_then(|pointer| document.pointer(pointer));
        shared.extend(target.map(|target| reply(status, target)));
    }
    shared.sort();
    shared.dedup();
    section += &table(&["Shared status", "Body", "Meaning"], shared);

    for (route, operation) in routes {
        section += &format!("\n### {route}\n");
        section += &details(operation);
    }
    section
}

fn details(operation: &Value) -> String {
    let mut section = String::new();
    for paragraph in [text(operation, "/summary"), text(operation, "/description")] {
        if !paragraph.is_empty() {
            section += &format!("\n{paragraph}\n");
        }
    }
    let parameters = operation.get("parameters").and_then(Value::as_array).into_iter().flatten();
    // The path shows this parameter well enough.
    let rows = parameters.filter(|parameter| text(parameter, "/name") != "avs").map(|parameter| {
        let is_required = parameter.get("required").and_then(Value::as_bool).unwrap_or_default();
        vec![
            format!("`{}`", text(parameter, "/name")),
            format!("{}{}", text(parameter, "/in"), if is_required { ", required" } else { "" }),
            parameter.get("schema").map(type_name).unwrap_or_default(),
            cell(parameter, "/description"),
        ]
    });
    section += &table(&["Parameter", "In", "Type", "Meaning"], rows.collect());
    if let Some(request) = operation.get("requestBody") {
        section += &format!("\nBody: {}.\n", body(request));
    }
    let (shared, own): (Vec<_>, Vec<_>) =
        members(operation, "/responses").partition(|(_, response)| response.get("$ref").is_some());
    let rows = own.into_iter().map(|(status, response)| reply(status, response));
    section += &table(&["Status", "Body", "Meaning"], rows.collect());
    if !shared.is_empty() {
        let statuses: Vec<&str> = shared.into_iter().map(|(status, _)| status.as_str()).collect();
        section += &format!("\nShared statuses: {}.\n", statuses.join(", "));
    }
    section
}

fn reply(status: &str, response: &Value) -> Vec<String> {
    vec![status.to_owned(), body(response), cell(response, "/description")]
}

/// Names the body of a request or a reply: JSON by its type, anything else by its content type.
fn body(message: &Value) -> String {
    let forms = members(message, "/content").map(|(content_type, content)| match content.get("schema") {
        Some(schema) if content_type == "application/json" => type_name(schema),
        _ => format!("`{content_type}`"),
    });
    forms.collect::<Vec<_>>().join(" or ")
}

fn type_name(schema: &Value) -> String {
    if let Some((_, name)) = text(schema, "/$ref").rsplit_once('/') {
        format!("`{name}`")
    } else if let Some(items) = schema.get("items") {
        format!("array of {}", type_name(items))
    } else if let Some(values) = schema.get("additionalProperties").filter(|values| values.is_object()) {
        format!("map of {}", type_name(values))
    } else if let Some(choices) = schema.get("oneOf").and_then(Value::as_array) {
        choices.iter().map(type_name).collect::<Vec<_>>().join(" or ")
    } else {
        // A nullable type is a list whose first entry is the type.
        [text(schema, "/type"), text(schema, "/type/0")].concat()
    }
}

/// Returns a table after an empty line, or nothing if there are no rows.
fn table(header: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut table = format!("\n| {} |\n|{}\n", header.join(" | "), "---|".repeat(header.len()));
    for row in rows {
        table += &format!("| {} |\n", row.join(" | "));
    }
    table
}

/// The members of the object at a JSON pointer, if there is one.
fn members<'a>(value: &'a Value, pointer: &str) -> std::vec::IntoIter<(&'a String, &'a Value)> {
    let mut members: Vec<_> = value.pointer(pointer).and_then(Value::as_object).into_iter().flatten().collect();
    // Whether serde_json sorts depends on the features of the build.
    members.sort_by_key(|(name, _)| *name);
    members.into_iter()
}

/// The string at a JSON pointer, or an empty one.
fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn cell(value: &Value, pointer: &str) -> String {
    text(value, pointer).replace('\n', " ").replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_route_is_listed_with_its_parameters_and_its_own_and_shared_replies() {
        let tasks = json!({"type": "array", "items": {"$ref": "#/components/schemas/Task"}});
        let document = json!({
            "paths": {"/tasks": {"get": {
                "summary": "Lists\ntasks.",
                "parameters": [{"name": "limit", "in": "query", "schema": {"type": "integer"}, "description": "a | b"}],
                "responses": {
                    "200": {"description": "Tasks.", "content": {"application/json": {"schema": tasks}}},
                    "400": {"$ref": "#/components/responses/Malformed"},
                },
            }}},
            "components": {"responses": {"Malformed": {"description": "Bad.", "content": {"text/plain": {}}}}},
        });
        let section = listener(&document);
        for line in [
            "| `GET /tasks` | Lists tasks. |",
            "| 400 | `text/plain` | Bad. |",
            "### GET /tasks",
            "| `limit` | query | integer | a \\| b |",
            "| 200 | array of `Task` | Tasks. |",
            "Shared statuses: 400.",
        ] {
            assert!(section.lines().any(|found| found == line), "{line}\n{section}");
        }
    }
}
