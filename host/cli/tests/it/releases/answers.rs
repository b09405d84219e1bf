//! The shape of all HTTP replies, and the metrics.

use eigenshift_testing::nodes::Node;
use eigenshift_testing::nodes::http::{self, Reply};
use serde_json::{Value, json};

use super::COMMAND_TIMEOUT;
use super::oracle::{API_KEY, Oracle};

/// Listener, method, path and body of requests. They change nothing that another one needs.
const REQUESTS: [(bool, &str, &str, &str); 29] = [
    (false, "GET", "/healthz", ""),
    (false, "GET", "/readyz", ""),
    (false, "GET", "/eigen/node", ""),
    (false, "GET", "/eigen/node/health", ""),
    (false, "GET", "/eigen/node/services", ""),
    (false, "GET", "/eigen/node/services/price-oracle/health", ""),
    (false, "GET", "/v1/avs", ""),
    (false, "GET", "/v1/avs/price-oracle/status", ""),
    (false, "GET", "/v1/avs/price-oracle/tasks", ""),
    (false, "GET", "/v1/avs/price-oracle/tasks/0", ""),
    (false, "GET", "/v1/avs/price-oracle/tasks/0/answers", ""),
    (false, "GET", "/v1/avs/price-oracle/tasks/0/observations", ""),
    (false, "GET", "/v1/avs/price-oracle/certificates", ""),
    (false, "GET", "/v1/avs/price-oracle/evidence", ""),
    (false, "GET", "/v1/avs/price-oracle/questions", ""),
    (false, "POST", "/v1/avs/price-oracle/join/challenge", "null"),
    (false, "POST", "/v1/avs/price-oracle/join/challenge", r#"{"ledger": 3}"#),
    (false, "POST", "/v1/avs/price-oracle/join", "{}"),
    (false, "POST", "/v1/avs/price-oracle/join/statement", "{}"),
    (false, "POST", "/v1/avs/price-oracle/responses", "{}"),
    (true, "GET", "/v1/avs", ""),
    (true, "GET", "/v1/avs/price-oracle/logs", ""),
    (true, "POST", "/v1/avs/price-oracle/questions/retry", "null"),
    (true, "POST", "/v1/avs/price-oracle/questions/abandon", r#"{"task": 0}"#),
    (true, "POST", "/v1/avs/price-oracle/tasks", r#"{"payload": "0x"}"#),
    // With a valid hash, the node would wait 30 seconds for a replacement.
    (true, "GET", "/v1/avs/price-oracle/replacements/0x", ""),
    (true, "POST", "/v1/avs/price-oracle/rotate", ""),
    (true, "POST", "/v1/avs/price-oracle/members/remove", r#"{"node": 1}"#),
    (true, "POST", "/v1/avs/price-oracle/bundles/approve", r#"{"digest": "0x"}"#),
];

/// The same for the routes that releases 0.4 and 0.5 have added.
const LATER_REQUESTS: [(bool, &str, &str, &str); 9] = [
    (false, "GET", "/v1/avs/price-oracle/filters/0x", ""),
    (false, "GET", "/v1/avs/price-oracle/history", ""),
    (false, "GET", "/v1/avs/price-oracle/questions/explain?question=0", ""),
    (false, "GET", "/v1/avs/price-oracle/questions/search", ""),
    (false, "GET", "/v1/avs/price-oracle/state/0x00", ""),
    (true, "GET", "/metrics", ""),
    (true, "GET", "/v1/overview", ""),
    (true, "POST", "/v1/avs/price-oracle/questions/abandon-before", "{}"),
    (true, "POST", "/v1/avs/price-oracle/questions/unlock", "{}"),
];

/// Requests to the application listener, with their bodies.
const APPLICATION_REQUESTS: [(&str, &str); 2] =
    [("GET /v1/avs/price-oracle/results/0", ""), ("POST /v1/avs/price-oracle/tasks", r#"{"payload": "0x"}"#)];

/// Adds a line for each value: its path and its type.
fn shape(path: &str, value: &Value, lines: &mut Vec<String>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "text",
        Value::Array(items) => {
            items.iter().for_each(|item| shape(&format!("{path}[]"), item, lines));
            "list"
        }
        // Their entries depend on timing: the chain refuses a repeated transaction if it has mined the first copy.
        Value::Object(_) if path.ends_with(".refuses") || path.ends_with(".warnings") => "object",
        Value::Object(fields) => {
            for (name, field) in fields {
                // Ids of nodes, digests and codes are data, not names.
                let is_data = name.starts_with("0x") || name.contains('/') || name.parse::<u64>().is_ok();
                shape(&format!("{path}.{}", if is_data { "*" } else { name }), field, lines);
            }
            "object"
        }
    };
    lines.push(format!("{path} {kind}"));
}

/// The names of the metrics with their labels.
fn metrics(text: &str, lines: &mut Vec<String>) {
    for line in text.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            lines.push(format!("metric {kind}"));
        } else if let Some((name, labels)) = line.split_once('{') {
            let labels = labels.split_once('}').map_or("", |(labels, _)| labels);
            let names: Vec<&str> = labels.split("\",").filter_map(|label| label.split('=').next()).collect();
            lines.push(format!("metric {name} {}", names.join(" ")));
        }
    }
}

/// Sends a request, and adds the lines of its reply. Returns the reply.
fn record(node: &Node, is_admin: bool, method: &str, path: &str, body: &str, lines: &mut Vec<String>) -> String {
    let (listener, port) = if is_admin { ("admin", node.ports.admin) } else { ("public", node.ports.http) };
    let reply = node.request(port, &format!("{method} {path}"), body).unwrap();
    describe(&format!("{listener} {method} {path}"), &reply, lines);
    reply.body
}

fn describe(request: &str, reply: &Reply, lines: &mut Vec<String>) {
    let start = format!("{request} {} ", reply.status);
    match serde_json::from_str(&reply.body) {
        Ok(body) => shape(&start, &body, lines),
        Err(_) => lines.push(start.trim_end().to_owned()),
    }
}

/// Returns what programs can read from a node that has completed a task, a line for each field and each metric.
pub fn lines(oracle: &Oracle) -> Vec<String> {
    let node = &oracle.member.node;
    let mut lines = Vec::new();
    if let Some(address) = &oracle.applications {
        for (request, body) in APPLICATION_REQUESTS {
            let reply = http::send(address, request, Some(API_KEY), body, COMMAND_TIMEOUT).unwrap();
            describe(&format!("applications {request}"), &reply, &mut lines);
        }
    }
    for (is_admin, method, path, body) in REQUESTS.into_iter().chain(LATER_REQUESTS) {
        record(node, is_admin, method, path, body, &mut lines);
    }
    let status = oracle.member.status();
    let mut settings = status["settings"].clone();
    settings["retention"] = json!(2000);
    let proposal = json!({ "revision": status["settings_revision"].as_u64().unwrap() + 1, "settings": settings });
    let digest = record(node, true, "POST", "/v1/avs/price-oracle/settings", &proposal.to_string(), &mut lines);
    record(node, true, "POST", "/v1/avs/price-oracle/settings/approve", &digest, &mut lines);
    record(node, true, "POST", "/v1/avs/price-oracle/settings/withdraw", "", &mut lines);
    for port in [node.ports.http, node.ports.admin] {
        metrics(&node.request(port, "GET /metrics", "").unwrap().body, &mut lines);
    }
    lines.sort();
    lines.dedup();
    lines
}

/// Whether a line is there. A field that was or is empty may have any type.
pub fn has(lines: &[String], line: &str) -> bool {
    let field = line.rsplit_once(' ').map_or(line, |(field, _)| field);
    let null = format!("{field} null");
    let is_it = |now: &String| now == line || *now == null;
    lines
        .iter()
        .any(|now| is_it(now) || (line == null && now.strip_prefix(field).is_some_and(|end| end.starts_with(' '))))
}
