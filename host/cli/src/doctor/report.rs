//! `eigenshift doctor --report`: collect diagnostics for a support request, without secrets.

use std::fmt::Write;
use std::path::Path;

use eigenshift_api::logs::Page;
use eigenshift_env::files::read_bounded;
use eigenshift_plugin::manifest::ConfigValue;
use eigenshift_service::config::Config;
use eigenshift_types::B256;
use serde_json::Value;

use crate::client::NodeClient;

/// Routes of the public HTTP API whose replies the report includes, for the node and for each AVS.
const NODE_ROUTES: [&str; 2] = ["/readyz", "/eigen/node"];
const AVS_ROUTES: [&str; 2] = ["status", "tasks?limit=20"];

/// Files that describe the machine. Those larger than `MAX_FILE_BYTES` are omitted.
const MACHINE_FILES: [&str; 3] = ["/etc/os-release", "/proc/version", "/proc/meminfo"];
const MAX_FILE_BYTES: u64 = 64 * 1024;

fn append_section(report: &mut String, title: &str, text: impl std::fmt::Display) {
    let _ = writeln!(report, "== {title}\n{text}\n");
}

/// Formats the parsed configuration. Omits the paths of endpoint URLs, which may hold access keys, and the plugin's configuration values.
fn format_redacted(mut config: Config) -> String {
    for value in config.avss.iter_mut().flat_map(|avs| avs.config.values_mut()) {
        *value = ConfigValue::Text("not shown".to_owned());
    }
    // The hash of a key that a person chose could be reversed by guessing.
    for client in config.applications.iter_mut().flat_map(|section| &mut section.clients) {
        client.key_sha256 = B256::ZERO;
    }
    format!("{config:#?}")
}

/// Returns the report. If the node is not running, the sections that query it contain the request error instead.
pub async fn collect(path: &Path, config: Config, findings: &str) -> String {
    let mut report = String::new();
    append_section(&mut report, "eigenshift", env!("CARGO_PKG_VERSION"));
    append_section(&mut report, "findings", findings);
    for file in MACHINE_FILES {
        let text =
            read_bounded(Path::new(file), MAX_FILE_BYTES).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        append_section(&mut report, file, text.unwrap_or_else(|error| error.to_string()));
    }
    let avss: Vec<_> = config.avss.iter().map(|avs| avs.id.clone()).collect();
    append_section(&mut report, "configuration", format_redacted(config));
    let node = match NodeClient::new(path) {
        Ok(node) => node,
        Err(error) => {
            append_section(&mut report, "node", error);
            return report;
        }
    };
    let avs_routes = avss.iter().flat_map(|avs| AVS_ROUTES.map(|what| format!("/v1/avs/{avs}/{what}")));
    for path in NODE_ROUTES.map(str::to_owned).into_iter().chain(avs_routes) {
        match node.get::<Value>(&path).await {
            Ok(reply) => append_section(&mut report, &path, format_args!("{reply:#}")),
            Err(error) => append_section(&mut report, &path, error),
        }
    }
    match node.admin() {
        Ok(admin) => {
            for avs in avss {
                let path = format!("/v1/avs/{avs}/logs");
                match admin.get::<Page>(&path).await {
                    Ok(Page { lines, .. }) => {
                        let lines: Vec<String> = lines.into_iter().map(|line| line.text).collect();
                        append_section(&mut report, &path, lines.join("\n"));
                    }
                    Err(error) => append_section(&mut report, &path, error),
                }
            }
        }
        Err(error) => append_section(&mut report, "logs", error),
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_report_has_the_findings_and_the_configuration_and_no_secret() {
        let example = include_str!("../../../../examples/price-oracle/operator-1.toml");
        let rpc = "rpc = \"http://127.0.0.1:1/key-of-the-endpoint\"\nconfig = { token = \"token-of-a-service\" }";
        let (before, after) = example.split_once("rpc = ").unwrap();
        let (_, after) = after.split_once('\n').unwrap();
        let config: Config = eigenshift_config::toml::from_str(&format!("{before}{rpc}\n{after}")).unwrap();
        let report = collect(Path::new("/no/such/file"), config, "BAD   disk: full").await;
        for part in ["== findings\nBAD   disk: full", "127.0.0.1:1", "token", "not shown", env!("CARGO_PKG_VERSION")] {
            assert!(report.contains(part), "{part}: {report}");
        }
        for secret in ["key-of-the-endpoint", "token-of-a-service"] {
            assert!(!report.contains(secret), "{secret}: {report}");
        }
    }
}
