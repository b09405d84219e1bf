//! Checks everything that a node needs, and suggests fixes.
//!
//! This module runs the checks in order, and checks the keys. `machine`, `plugin`, `hosts`, `chain`, `gas`, `sources`, `scheme`, `tables`,
//! `batch`, `permissions`, `earnings`, `history` and `cluster` have the other checks. `finding` collects their outcomes.

mod batch;
mod chain;
mod cluster;
mod earnings;
mod finding;
mod gas;
mod history;
mod hosts;
mod machine;
mod permissions;
mod plugin;
mod scheme;
mod sources;
mod tables;
mod upkeep;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use eigenshift_api::health::Ready;
use eigenshift_chain::development::{self, Key};
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::AvsStatus;
use eigenshift_env::files::{FileError, world_readable_warning};
use eigenshift_env::{Env, proxy};
use eigenshift_ledger::queue::DEFAULT_DEADLINE_MS;
use eigenshift_types::Address;
use futures::future::join_all;
use serde::de::IgnoredAny;

use self::finding::Finding::{self, Failed, Note, Passed, Warning};
pub use self::finding::Report;
use crate::block_time::BlockTime;
use crate::check::{self, NewHost};
use crate::config::{self, AvsConfig, Config, NodeConfig};
use crate::operator::{Operator, sorted};
use crate::run::AvsFiles;
use crate::{Progress, keys};

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the AVS's secret files that are world-readable.
fn exposed_secrets(avs: &AvsConfig) -> impl Iterator<Item = String> {
    avs.secret_files().into_iter().filter_map(world_readable_warning)
}

/// Explains how to move the operator's key off this machine, if the key is stored on it.
fn operator_key_advice(avs: &AvsConfig, account: Address) -> Option<String> {
    let path = avs.operator_key.as_ref()?.display();
    let sender = if avs.sender_key.is_some() || avs.sender.is_some() {
        ""
    } else {
        "set `sender-key` to another account with a little ether, run `eigenshift operator name-sender` if the \
         contract takes transactions only from operators, "
    };
    Some(format!(
        "{path} is on this machine, and it controls the operator's stake. To remove it: {sender}write \
         `operator = \"{account}\"` instead of `operator-key`, `operator-password` and `register`, restart the node, and move \
         the file to a safe place"
    ))
}

/// Asks the signer in `sender-signer` whether it has the sender's key.
async fn check_signer(avs: &AvsConfig) -> Option<Finding> {
    let url = avs.sender_signer.as_ref()?;
    let sender = keys::open_sender(avs).ok().flatten()?;
    let health = sender.health().await?;
    Some(health.map(|()| format!("{url} has the key of {}", sender.address())).into())
}

/// Asks the signer in `signing-signer` whether it has the signing key.
async fn check_signing_signer(avs: &AvsConfig, key: &keys::SigningKey) -> Option<Finding> {
    let url = avs.signing_signer.as_ref()?;
    let keys::SigningKey::Remote(signer) = key else { return None };
    Some(signer.health().await?.map(|()| format!("{url} has the signing key {}", signer.address())).into())
}

/// Runs the checks that need the AVS's keys and plugin, but neither its chain nor its cluster.
async fn check_files(
    env: &Env,
    avs: &AvsConfig,
    files: &mut AvsFiles,
    node: &NodeConfig,
    local_status: Option<&AvsStatus>,
    report: &mut Report,
    new_host: NewHost,
) {
    let mut add = |what: &str, findings: Vec<Finding>| {
        findings.into_iter().for_each(|finding| report.add(&format!("{} {what}", avs.id), finding));
    };
    add("files", vec![Passed("keys and secrets are readable".to_owned())]);
    add("operator key", Vec::from_iter(operator_key_advice(avs, files.keys().0.address()).map(Note)));
    add("join authorization", Vec::from_iter(check::missing_join_authorization(avs, node).map(Failed)));
    add("signer", Vec::from_iter(check_signer(avs).await));
    add("signer", Vec::from_iter(check_signing_signer(avs, &files.keys().1).await));
    add("plugin", plugin::check_load(env, avs, files, node, new_host).await);
    let active = tokio::task::block_in_place(|| plugin::select_active(env, node, local_status?, files));
    add("plugin", Vec::from_iter(active));
    add("plugin", check::undeclared_warnings(avs, files).into_iter().map(Warning).collect());
    add("events-only", Vec::from_iter(check::events_only_warning(avs, files).map(|why| Warning(why.to_owned()))));
    add("hosts", plugin::check_manifest_hosts(env, files, node).await);
    add("channel", Vec::from_iter(plugin::check_channel(env, avs).await));
}

/// `local_url` is that of the node, if it is running.
async fn check_avs(
    env: &Env,
    avs: &AvsConfig,
    files: Result<AvsFiles, Vec<check::FilesError>>,
    node: &NodeConfig,
    local_url: Option<&str>,
    report: &mut Report,
    new_host: NewHost,
) {
    let label = |what: &str| format!("{} {what}", avs.id);
    let local_status = match local_url {
        Some(url) => cluster::fetch_status(env, url, avs).await.ok(),
        None => None,
    };
    let replies = join_all(avs.join.iter().map(|url| cluster::fetch_status(env, url, avs))).await;
    let settings = local_status.iter().chain(replies.iter().flatten()).find_map(|status| status.settings.as_ref());
    let reported_deadline_ms =
        local_status.iter().chain(replies.iter().flatten()).find_map(|status| status.questions.deadline_ms);

    for finding in exposed_secrets(avs) {
        report.add(&label("files"), Failed(finding));
    }
    let mut known_keys = check::known_keys(avs, files.as_ref().ok());
    let cluster_publishers = settings.iter().flat_map(|settings| &settings.publishers).copied().map(Key::Publisher);
    for key in development::known_keys(avs.chain_id, cluster_publishers) {
        if !known_keys.contains(&key) {
            known_keys.push(key);
        }
    }
    for key in known_keys {
        report.add(&label("keys"), Failed(key.to_string()));
    }
    if let Some(note) = avs.unused_proxy_variables(|name| proxy::variable(name).is_some()) {
        report.add(&label("proxy"), Note(note));
    }
    if let Some(status) = &local_status {
        if let Some(problem) = status.old_ledger_problem() {
            report.add(&label("ledger"), Failed(problem));
        }
        if let Some(warning) = cluster::too_few_voters_warning(&status.members) {
            report.add(&label("voters"), Warning(warning));
        }
        for finding in status.questions.groups.iter().filter_map(cluster::check_group) {
            report.add(&label("questions"), finding);
        }
    }
    let mut files = match files {
        Ok(files) => files,
        Err(errors) => {
            for error in errors {
                report.add(&label("files"), Failed(error.to_string()));
            }
            return;
        }
    };
    check_files(env, avs, &mut files, node, local_status.as_ref(), report, new_host).await;
    let status = local_status.iter().chain(replies.iter().flatten()).find(|status| status.settings.is_some());
    for warning in check::limit_warnings(&files.bundle, Some(avs), status) {
        report.add(&label("limits"), Warning(warning));
    }

    let quorums = if avs.register.is_empty() { vec![0] } else { sorted(avs.register.clone()) };
    match Operator::connect(env, avs.clone(), files.keys(), node, quorums).await {
        Ok(operator) => {
            chain::check_endpoints(&operator, report).await;
            for finding in gas::check(&operator.chain, None, &files).await {
                report.add(&label("gas"), finding);
            }
            let cluster_quorums = settings.map(|settings| settings.quorums.numbers.as_slice()).unwrap_or_default();
            chain::check_registration(&operator, cluster_quorums, report).await;
            let block_time = BlockTime::read(&operator.chain).await;
            let configured = avs.cluster.clone().map(|cluster| cluster.for_chain(block_time));
            let configured = configured.and_then(|cluster| cluster.settings(avs.registry(), avs.curve).ok());
            let settings = settings.or(configured.as_ref());
            let deadline_ms = reported_deadline_ms.or_else(|| Some(avs.cluster.as_ref()?.deadline().millis(settings?)));
            let deadline_ms = deadline_ms.filter(|ms| *ms > 0).unwrap_or(DEFAULT_DEADLINE_MS);
            if let Some(time) = block_time {
                chain::check_block_counts(&operator, &files, settings, time, report).await;
            }
            if let Some(finding) = chain::check_confirmations(&operator, settings, block_time).await {
                report.add(&label("confirmations"), finding);
            }
            history::check(&operator, settings, deadline_ms, report).await;
            sources::check(&operator, &files, deadline_ms, report).await;
            let findings = scheme::check(&operator, settings).await;
            for finding in findings.unwrap_or_else(|error| vec![Failed(error.to_string())]) {
                report.add(&label("certificates"), finding);
            }
            for finding in tables::check(&operator).await {
                report.add(&label("tables"), finding);
            }
            let findings = upkeep::check(&operator, files.upkeep.as_ref().map(|account| account.address())).await;
            for finding in findings.unwrap_or_else(|error| vec![Failed(error.to_string())]) {
                report.add(&label("upkeep"), finding);
            }
            if let Some(finding) = permissions::check_slashing(&operator).await {
                report.add(&label("slashing"), finding);
            }
            if let Some(finding) = permissions::check_join_signer(&operator).await {
                report.add(&label("join authorization"), finding);
            }
            for finding in batch::check(&operator, &files, settings).await {
                report.add(&label("batch"), finding);
            }
            let findings = chain::check_sender(&operator, files.sender()).await;
            for finding in findings.unwrap_or_else(|error| vec![Failed(error.to_string())]) {
                report.add(&label("sender"), finding);
            }
            let unknown = |error| vec![("margin", Warning(format!("unknown, because {error}")))];
            for (what, finding) in earnings::check(&operator, files.sender()).await.unwrap_or_else(unknown) {
                report.add(&label(what), finding);
            }
        }
        Err(error) => report.add(&label("chain"), Failed(format!("{error}; check `rpc` and `chain-id`"))),
    }

    if local_url.is_none() && cluster::may_bootstrap(avs, node) && replies.iter().all(Result::is_err) {
        report.add(&label("others"), cluster::bootstrap_note(avs));
        return;
    }
    let account = files.keys().0.address();
    for (url, reply) in avs.join.iter().zip(&replies) {
        report.add(&label("others"), cluster::check_peer(url, reply, account, local_url.is_some()));
    }
}

/// Whether `findings` already give the cause of a running node's warning. The cause follows the warning's first colon.
fn is_reported(warning: &str, findings: &str) -> bool {
    let cause = warning.split_once(": ").map_or(warning, |(_, cause)| cause);
    // In a finding about stuck questions, the party and the next step follow the cause.
    findings.lines().any(|line| line.ends_with(cause) || line.contains(&format!("{cause}; ")))
}

/// Runs all checks for `config`, which was read from `path`. They take a while, so `progress` gets each line of the
/// report as soon as it is known.
#[eigenshift_env::boxed(?Send)]
pub async fn examine(path: &Path, config: &Config, new_host: NewHost, progress: Progress) -> Result<Report, FileError> {
    let Config { node, avss, applications } = config.clone();
    let env = Env::real();
    let mut report = Report::new(progress);
    report.add("configuration", Passed(format!("{} can be read", path.display())));
    for error in config::tolerated_errors(path)
        .into_iter()
        .chain(check::node_section_errors(&config::read_unchecked(path)?.0, &node))
        .chain(tokio::task::block_in_place(|| check::tls_error(config)))
        .chain(applications.as_ref().and_then(|section| world_readable_warning(section.tls_key.as_ref()?)))
    {
        report.add("configuration", Failed(error));
    }
    report.add("disk", tokio::task::block_in_place(|| machine::check_disk(&env, &node.data_dir)).into());
    let local_url = format!("http://{}", node.http);
    let is_running = HttpClient::new(&env).get::<IgnoredAny>(&local_url, "/eigen/node", REPLY_TIMEOUT).await.is_ok();
    let mut node_warnings = BTreeMap::new();
    if is_running {
        report.add("ports", Passed(format!("the node is running at {}", node.http)));
        match HttpClient::new(&env).get::<Ready>(&local_url, "/readyz", REPLY_TIMEOUT).await {
            Ok(ready) => node_warnings = ready.warnings,
            Err(error) => report.add("node", Note(format!("its warnings are unknown: {error}"))),
        }
    } else {
        let raft = (!node.outbound_only).then_some(node.raft);
        let listen = applications.as_ref().map(|section| section.listen);
        for (key, address) in [("raft", raft), ("http", Some(node.http)), ("admin", node.admin), ("listen", listen)] {
            if let Some(address) = address {
                report.add("ports", machine::check_port(key, address));
            }
        }
    }
    for (avs, files) in avss.iter().zip(tokio::task::block_in_place(|| check::read_all_avs_files(config, new_host))) {
        let start = report.text.len();
        check_avs(&env, avs, files, &node, is_running.then_some(local_url.as_str()), &mut report, new_host).await;
        for warning in node_warnings.remove(&avs.id).unwrap_or_default() {
            if !is_reported(&warning, report.text.get(start..).unwrap_or_default()) {
                report.add(&format!("{} node", avs.id), Warning(warning));
            }
        }
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_secret_that_every_user_can_read_is_a_finding_with_its_fix() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, mode: u32| {
            let path = folder.path().join(name);
            std::fs::write(&path, "").unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        let example = include_str!("../../../../examples/price-oracle/operator-1.toml");
        let mut avs = config::parse(example).unwrap().avss.remove(0);
        (avs.operator_key, avs.bls_key) = (Some(file("plain", 0o644)), Some(file("encrypted", 0o644)));
        avs.bls_password = Some(file("password", 0o600));
        avs.secrets = [("api".to_owned(), file("api", 0o604))].into();
        let found: Vec<String> = exposed_secrets(&avs).collect();
        assert_eq!(found.len(), 2, "{found:?}");
        for (finding, name) in found.iter().zip(["plain", "api"]) {
            assert!(finding.ends_with(&format!("chmod 600 {}", folder.path().join(name).display())), "{finding}");
        }
    }
}
