//! `eigenshift doctor`: check everything that a node needs, and suggest fixes. `report` collects diagnostics for a support request.

mod report;

use std::fmt::Display;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use eigenshift_api::health::MIN_FREE_BYTES;
use eigenshift_chain::Chain;
use eigenshift_devkit::author::{self, AuthorError};
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_engine::status::{AvsStatus, MemberStatus};
use eigenshift_env::files::{create_private, file_error, file_io_error, world_readable_warning};
use eigenshift_env::{Env, proxy};
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::settings::LEDGER_VERSIONS;
use eigenshift_plugin::Manifest;
use eigenshift_types::Address;

use self::Finding::{Failed, Passed};
use crate::client::NodeArgs;
use crate::config::{self, AvsConfig, Config, NodeConfig, provided};
use crate::operator::{Operator, sorted};
use crate::run::AvsFiles;
use crate::{CliError, check, keys, say, settings};

#[derive(Args, Debug)]
pub struct DoctorArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Also write diagnostics to this new file: the findings, the configuration, and the running node's status and logs. It
    /// contains no keys, passwords or access keys.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// Median fsync latency above which the disk counts as too slow. Each task waits for several sequential fsyncs.
const MAX_SYNC_TIME: Duration = Duration::from_millis(20);
const SYNC_SAMPLES: usize = 9;
/// Tolerated difference between this machine's clock and the newest block's timestamp.
const MAX_CLOCK_SKEW_SECS: u64 = 60;
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of a check, with its line of the report.
enum Finding {
    /// The check passed. Holds what it found.
    Passed(String),
    /// The check failed. Holds the problem and how to fix it.
    Failed(String),
}

impl<E: Display> From<Result<String, E>> for Finding {
    fn from(result: Result<String, E>) -> Self {
        result.map_or_else(|error| Failed(error.to_string()), Passed)
    }
}

/// Why the disk of the data directory is unsuitable.
#[derive(Debug, thiserror::Error)]
enum DiskError {
    #[error("{} cannot be used: {error}; set data-dir to another folder", path.display())]
    Unusable { path: PathBuf, error: std::io::Error },
    #[error("others can read {shown}: run `chmod 700 {shown}` as the node's user", shown = .0.display())]
    Exposed(PathBuf),
    #[error("{} has only {} MiB left: free up disk space", path.display(), free_bytes >> 20)]
    Full { path: PathBuf, free_bytes: u64 },
    #[error("{}, and each task waits for several: use a local SSD for data-dir", format_sync_time(.0))]
    Slow(Duration),
}

fn format_sync_time(median: &Duration) -> String {
    format!("a sync takes {:.1} ms", median.as_secs_f64() * 1e3)
}

#[derive(Default)]
struct Report {
    failures: usize,
    text: String,
}

impl Report {
    fn add(&mut self, label: &str, finding: Finding) {
        let (verdict, text) = match &finding {
            Passed(text) => ("good", text),
            Failed(text) => ("BAD ", text),
        };
        self.failures += usize::from(matches!(finding, Failed(_)));
        self.line(verdict, label, text);
    }

    fn line(&mut self, verdict: &str, label: &str, text: &str) {
        let line = format!("{verdict}  {label}: {text}");
        say(&line);
        self.text += &(line + "\n");
    }
}

/// Measures the disk of the data directory, which may not exist yet.
fn check_disk(env: &Env, data_dir: &Path) -> Result<String, DiskError> {
    let existing_dir = data_dir.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
    let unusable = |error| DiskError::Unusable { path: existing_dir.to_owned(), error };
    // Group permissions are allowed, because Kubernetes sets them on its volumes.
    if existing_dir == data_dir && existing_dir.metadata().map_err(unusable)?.mode() & 0o007 != 0 {
        return Err(DiskError::Exposed(existing_dir.to_owned()));
    }
    let free = env.disk.free(existing_dir).map_err(unusable)?;
    if let Some(free) = free.filter(|free| *free < MIN_FREE_BYTES) {
        return Err(DiskError::Full { path: existing_dir.to_owned(), free_bytes: free });
    }
    let file = tempfile::NamedTempFile::new_in(existing_dir).map_err(unusable)?;
    let sync = |number: usize| {
        std::fs::write(file.path(), [number as u8; 512])?;
        let start_time = Instant::now();
        file.as_file().sync_data()?;
        Ok(start_time.elapsed())
    };
    let mut times = (0..SYNC_SAMPLES).map(sync).collect::<Result<Vec<Duration>, _>>().map_err(unusable)?;
    times.sort_unstable();
    let median = times.get(SYNC_SAMPLES / 2).copied().unwrap_or_default();
    if median > MAX_SYNC_TIME {
        return Err(DiskError::Slow(median));
    }
    let free = free.map_or(String::new(), |free| format!("; {} GiB are free", free >> 30));
    Ok(format_sync_time(&median) + &free)
}

/// Checks whether the node can bind an address.
fn check_port(key: &str, address: SocketAddr) -> Finding {
    match TcpListener::bind(address) {
        Ok(_) => Passed(format!("{address} is free")),
        Err(error) => Failed(format!("{address} cannot be used: {error}; stop the other program, or change `{key}`")),
    }
}

/// Compares this machine's clock with the newest block's timestamp.
fn check_clock(now: u64, block: u64) -> Finding {
    if block > now.saturating_add(MAX_CLOCK_SKEW_SECS) {
        let behind = block - now;
        return Failed(format!("it is {behind} s behind the newest block: synchronise it, for example with chrony"));
    }
    let age = now.saturating_sub(block);
    if age > MAX_CLOCK_SKEW_SECS {
        return Passed(format!(
            "the newest block is {age} s old. Unless this chain makes blocks only on demand, the clock is ahead, or the endpoint or the \
             chain has stopped"
        ));
    }
    Passed(format!("it matches the newest block, which is {age} s old"))
}

/// Loads the plugin as the node will.
async fn check_plugin(env: &Env, avs: &AvsConfig, files: &AvsFiles) -> Finding {
    let load = async {
        let host = author::host(env)?;
        let manifest = Manifest::parse(files.bundle.manifest()).map_err(|error| AuthorError::Load(error.into()))?;
        let folder = tempfile::tempdir().map_err(|error| file_error(&std::env::temp_dir(), error))?;
        let keyvalue = author::store(env, &manifest, folder.path()).await?;
        let tenant = host.tenant_with(eigenshift_plugin::TenantOptions { keyvalue, ..files.provided() });
        host.load_for(&tenant, files.bundle.clone(), &provided::grants(avs)).await.map_err(AuthorError::Load)?;
        Ok::<_, AuthorError>(format!("{} {} loads", manifest.name, manifest.version))
    };
    load.await.into()
}

/// Suggests a remedy for a health issue that another member reports about this node. Returns an empty string if the issue's description
/// already states the cause.
pub(crate) fn remedy(member: &MemberStatus, is_running: bool) -> &'static str {
    let is_unreachable = member.down || member.obstacles.values().any(|why| *why == HealthIssue::Unreachable);
    match (is_running, is_unreachable) {
        (false, _) => "; start it with `eigenshift run`",
        (true, true) if member.is_outbound_only() => "; let it connect to the raft-url of each voter",
        (true, true) => "; make raft-url and http-url reachable for all members",
        (true, false) => "",
    }
}

/// Asks the members in `join` whether they reach this node.
async fn check_peers(env: &Env, avs: &AvsConfig, account: Address, is_running: bool) -> Vec<Finding> {
    let http = HttpClient::new(env);
    let mut findings = Vec::new();
    for url in &avs.join {
        let path = format!("/v1/avs/{}/status", avs.id);
        findings.push(match http.get::<AvsStatus>(url, &path, REPLY_TIMEOUT).await {
            Err(error @ PostError::Refused { .. }) => {
                Failed(format!("{url} in `join` refused the request: {error}; check the URL"))
            }
            Err(error) => {
                Failed(format!("a member in `join` does not respond: {error}; check the URL and the firewalls"))
            }
            Ok(status) => match status.members.iter().find(|member| member.operator == account) {
                Some(member) => match &member.trouble {
                    Some(trouble) => Failed(format!(
                        "{url} reports an issue with this node: {trouble}{}",
                        remedy(member, is_running)
                    )),
                    None => Passed(format!("{url} reaches this node")),
                },
                None if is_running => {
                    Failed(format!("{url} does not know this node: its log says why it has not joined"))
                }
                None => Passed(format!("{url} responds; this node has not joined yet")),
            },
        });
    }
    findings
}

/// If the cluster's ledger version (the version of its state machine's rules) is not the newest, returns a warning that lists the
/// attacks an upgrade would prevent.
fn old_ledger_warning(version: u32, members: &[MemberStatus]) -> Option<String> {
    let newest = *LEDGER_VERSIONS.end();
    if version >= newest {
        return None;
    }
    let outdated_nodes = settings::members_without_ledger_version(members, newest);
    let outdated_nodes = outdated_nodes.map_or(String::new(), |nodes| format!(" (upgrade node {nodes})"));
    Some(format!(
        "the cluster has ledger version {version}, on which one malicious member can fail or expire a task, use up an \
         event or a contract's task number with an invalid task, or log a certificate with a false payload. Version \
         {newest} prevents that. All members need release 0.3 or later{outdated_nodes}; then run `eigenshift cluster upgrade`, \
         once for each version"
    ))
}

/// Returns a warning if the cluster has too few voters because too many of its members are outbound-only.
fn too_few_voters_warning(members: &[MemberStatus]) -> Option<String> {
    let all = members.len();
    let reachable = members.iter().filter(|member| !member.is_outbound_only()).count();
    (reachable < all.min(3)).then(|| {
        format!(
            "only {reachable} of {all} members can vote, because the others are outbound-only. The cluster stops when one voter \
             fails: have at least three operators open their ports"
        )
    })
}

/// Fetches the cluster status from the node at `url`. `None` if the request fails, as it does when the AVS is not running.
async fn cluster_status(env: &Env, url: &str, avs: &AvsConfig) -> Option<AvsStatus> {
    let path = format!("/v1/avs/{}/status", avs.id);
    HttpClient::new(env).get::<AvsStatus>(url, &path, REPLY_TIMEOUT).await.ok()
}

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

async fn check_avs(
    env: &Env,
    avs: &AvsConfig,
    files: Result<AvsFiles, Vec<check::FilesError>>,
    node: &NodeConfig,
    is_running: bool,
    report: &mut Report,
) {
    let label = |what: &str| format!("{} {what}", avs.id);
    for finding in exposed_secrets(avs) {
        report.add(&label("files"), Failed(finding));
    }
    if let Some(why) = check::public_publisher_warning(avs) {
        report.add(&label("publishers"), Failed(why));
    }
    if let Some(note) = avs.unused_proxy_variables(|name| proxy::variable(name).is_some()) {
        report.line("note", &label("proxy"), &note);
    }
    let files = match files {
        Ok(files) => files,
        Err(errors) => {
            for error in errors {
                report.add(&label("files"), Failed(error.to_string()));
            }
            return;
        }
    };
    report.add(&label("files"), Passed("keys, plugin and secrets are readable".to_owned()));
    if let Some(advice) = operator_key_advice(avs, files.keys().0.address()) {
        report.line("note", &label("operator key"), &advice);
    }
    if let Some(why) = check::idle_timers_warning(avs, &files) {
        report.line("note", &label("timers"), why);
    }
    if let Some(why) = check::events_only_warning(avs, &files) {
        report.line("warn", &label("events-only"), why);
    }
    if let Some(why) = check::missing_join_authorization(avs, node) {
        report.add(&label("join authorization"), Failed(why));
    }
    if let Some(finding) = check_signer(avs).await {
        report.add(&label("signer"), finding);
    }
    report.add(&label("plugin"), check_plugin(env, avs, &files).await);
    let quorums = if avs.register.is_empty() { vec![0] } else { sorted(avs.register.clone()) };
    let operator = match Operator::connect(env, avs.clone(), files.keys(), node, quorums).await {
        Ok(operator) => operator,
        Err(error) => {
            report.add(&label("chain"), Failed(format!("{error}; check `rpc` and `chain-id`")));
            return;
        }
    };
    let head = operator.chain.head().await;
    report.add(
        &label("chain"),
        match &head {
            Ok(head) => Passed(format!("the endpoint is at block {}", head.block.number)),
            Err(error) => Failed(format!("{error}; check `rpc`")),
        },
    );
    operator.chain.compare_endpoints().await;
    let endpoints = operator.chain.endpoints();
    for endpoint in endpoints.iter().filter(|_| endpoints.len() > 1) {
        let healthy = || Passed("healthy".to_owned());
        report.add(&label(&format!("endpoint {}", endpoint.url)), endpoint.trouble().map_or_else(healthy, Failed));
    }
    if let Ok(head) = head {
        report.add(&label("clock"), check_clock(env.clock.unix_ms() / 1000, head.timestamp));
        if let Some(start) =
            avs.cluster.as_ref().and_then(|cluster| cluster.start_block).filter(|start| *start > head.block.number)
        {
            report.line(
                "note",
                &label("start-block"),
                &format!("events create no tasks until the chain reaches block {start}"),
            );
        }
    }
    report.add(
        &label("registration"),
        match operator.missing_step().await {
            Ok(None) => Passed("the operator is registered".to_owned()),
            Ok(Some(what)) => Failed(format!("the next step is to {what}: run `eigenshift operator register`")),
            Err(error) => Failed(error.to_string()),
        },
    );
    for finding in check_peers(env, avs, operator.wallet.address(), is_running).await {
        report.add(&label("others"), finding);
    }
}

pub async fn run(args: &DoctorArgs) -> Result<(), CliError> {
    let path = &args.node.config;
    let config = config::read(path)?;
    let Config { node, avss } = config.clone();
    let env = Env::real();
    let mut report = Report::default();
    report.add("configuration", Passed(format!("{} can be read", path.display())));
    for error in config::tolerated_errors(path)
        .into_iter()
        .chain(check::node_section_errors(&config::read_unchecked(path)?.0, &node))
    {
        report.add("configuration", Failed(error));
    }
    report.add("disk", tokio::task::block_in_place(|| check_disk(&env, &node.data_dir)).into());
    let local_url = format!("http://{}", node.http);
    let is_running =
        HttpClient::new(&env).get::<serde_json::Value>(&local_url, "/eigen/node", REPLY_TIMEOUT).await.is_ok();
    if is_running {
        report.add("ports", Passed(format!("the node is running at {}", node.http)));
    } else {
        let raft = (!node.outbound_only).then_some(node.raft);
        for (key, address) in [("raft", raft), ("http", Some(node.http)), ("admin", node.admin)] {
            if let Some(address) = address {
                report.add("ports", check_port(key, address));
            }
        }
    }
    for (avs, files) in avss.iter().zip(tokio::task::block_in_place(|| check::read_all_avs_files(&config))) {
        check_avs(&env, avs, files, &node, is_running, &mut report).await;
        if is_running && let Some(AvsStatus { settings, members, .. }) = cluster_status(&env, &local_url, avs).await {
            if let Some(warning) = settings.and_then(|settings| old_ledger_warning(settings.ledger_version, &members)) {
                report.line("warn", &format!("{} ledger", avs.id), &warning);
            }
            if let Some(warning) = too_few_voters_warning(&members) {
                report.line("warn", &format!("{} voters", avs.id), &warning);
            }
        }
    }
    if let Some(to) = &args.report {
        let text = report::collect(path, config, &report.text).await;
        create_private(to, &text).map_err(|error| file_io_error(to, &error))?;
        say(&format!("{} contains the report: review it before you share it", to.display()));
    }
    match report.failures {
        0 => Ok(()),
        count => Err(CliError::ChecksFailed { count }),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use eigenshift_types::join::OUTBOUND_HTTP_URL;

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
        (avs.operator_key, avs.bls_key) = (Some(file("plain", 0o644)), file("encrypted", 0o644));
        avs.bls_password = Some(file("password", 0o600));
        avs.secrets = [("api".to_owned(), file("api", 0o604))].into();
        let found: Vec<String> = exposed_secrets(&avs).collect();
        assert_eq!(found.len(), 2, "{found:?}");
        for (finding, name) in found.iter().zip(["plain", "api"]) {
            assert!(finding.ends_with(&format!("chmod 600 {}", folder.path().join(name).display())), "{finding}");
        }
    }

    #[test]
    fn an_old_ledger_version_is_reported_with_its_risks_and_the_members_that_must_upgrade() {
        let member = |(node, release): (u64, &str)| -> MemberStatus {
            let member = serde_json::json!({
                "node": node, "operator": Address::ZERO, "http_url": "", "voter": true, "down": false, "fit": true,
                "obstacles": {}, "release": release,
            });
            serde_json::from_str(&member.to_string()).unwrap()
        };
        let members = [(1, "0.3.0"), (2, "0.20.0"), (4, "0.2.1"), (7, "0.1.0")].map(member);
        assert_eq!(old_ledger_warning(*LEDGER_VERSIONS.end(), &members), None);
        for version in [2, 3] {
            let warning = old_ledger_warning(version, &members).unwrap();
            for part in ["fail or expire a task", "(upgrade node 4, 7)", "`eigenshift cluster upgrade`"] {
                assert!(warning.contains(part), "{part}: {warning}");
            }
        }
        assert!(!old_ledger_warning(3, &members[..2]).unwrap().contains("upgrade node"));
        assert_eq!(settings::members_without_ledger_version(&members, 3).as_deref(), Some("7"));
    }

    #[test]
    fn a_cluster_with_outbound_only_members_and_fewer_than_three_others_gets_a_warning() {
        let member = |url: &str| -> MemberStatus {
            let member = serde_json::json!({
                "node": 1, "operator": Address::ZERO, "http_url": url, "voter": false, "down": false, "fit": false,
                "obstacles": {},
            });
            serde_json::from_str(&member.to_string()).unwrap()
        };
        let warning = |reachable: usize, outbound_only: usize| {
            too_few_voters_warning(
                &[vec![member("http://node:1"); reachable], vec![member(OUTBOUND_HTTP_URL); outbound_only]].concat(),
            )
        };
        assert_eq!([warning(3, 4), warning(2, 0)], [None, None]);
        assert!(warning(2, 5).unwrap().starts_with("only 2 of 7 members can vote"));
    }

    #[test]
    fn a_clock_may_differ_from_the_newest_block_by_a_minute() {
        for (now, block, part) in [(1000, 1000, "matches"), (1000, 940, "60 s old"), (1000, 1060, "matches")] {
            assert!(matches!(check_clock(now, block), Passed(text) if text.contains(part)), "{now} {block}");
        }
        assert!(matches!(check_clock(1000, 1061), Failed(why) if why.contains("61 s behind")));
        assert!(matches!(check_clock(1000, 939), Passed(text) if text.contains("61 s old. Unless")));
    }
}
