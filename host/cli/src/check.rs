//! `eigenshift config`: find mistakes in a configuration without starting the node.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Subcommand;
use eigenshift_devkit::author;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, exposed, file};
use eigenshift_plugin::inspect::{Interface, inspect};
use eigenshift_plugin::{Manifest, files, written};
use eigenshift_types::OperatorId;

use crate::client::NodeArgs;
use crate::config::{AvsConfig, Config, NodeConfig};
use crate::run::Files;
use crate::{CliError, config, keys, mistakes, provided, say, statement};

#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// Check the configuration and all files that it names. Starts nothing and changes nothing.
    Check(NodeArgs),
}

/// Says what keeps a node from starting, or the others from reaching it. `eigenshift run` does not ask: a node without other members
/// may work.
pub(crate) fn node(text: &str, node: &NodeConfig) -> Vec<String> {
    const NOWHERE: &str = "the others cannot reach this address: write this machine's name or address";
    let is_nowhere = |url: &Option<String>| url.iter().any(|url| url.contains("//0.0.0.0:") || url.contains("//[::]:"));
    let is_plain = node.raft_url.as_ref().map_or(node.insecure_dev, |url| url.starts_with("http://"));
    let mistakes = [
        (is_plain && !node.insecure_dev, "raft-url", "members use TLS: begin with https://"),
        (!is_plain && node.insecure_dev, "raft-url", "insecure-dev turns TLS off: begin with http://"),
        (
            node.insecure_dev && !node.raft.ip().is_loopback(),
            "insecure-dev",
            "it needs raft on 127.0.0.1; or delete this line",
        ),
        (node.data_dir.ancestors().any(Path::is_file), "data-dir", "this is a file, or below one: name a folder"),
        (node.data_dir.as_os_str().is_empty(), "data-dir", "name a folder, like \"data\""),
        (is_nowhere(&node.raft_url), "raft-url", NOWHERE),
        (is_nowhere(&node.http_url), "http-url", NOWHERE),
    ];
    let line = |key| written::toml::line_of(text, &format!("node.{key}")).unwrap_or_default();
    mistakes
        .into_iter()
        .filter(|(is_made, ..)| *is_made)
        .map(|(_, key, fix)| format!("line {} ({key}): {fix}", line(key)))
        .collect()
}

/// Reads the files of all AVSs, as `eigenshift run` does. Returns what is wrong with them, each mistake after its key in the configuration.
/// Blocks: decrypting the keys takes seconds.
pub(crate) fn files(config: &Config) -> Vec<Result<Files, Vec<String>>> {
    let mut keys: Vec<(&AvsConfig, OperatorId)> = Vec::new();
    let read = |avs| {
        let files = files_of(avs)?;
        let key = files.keys().1.operator_id();
        let sharing = keys.iter().find(|(other, known)| *known == key && !(other.share_bls_key && avs.share_bls_key));
        if let Some((other, _)) = sharing {
            let cure = "give each AVS its own, or set share-bls-key = true for both";
            return Err(vec![format!("bls-key: {} has the same key: {cure}", other.id)]);
        }
        keys.push((avs, key));
        Ok(files)
    };
    config.avss.iter().map(read).collect()
}

/// Says so if an AVS cannot join its cluster without a statement, and has none.
pub(crate) fn missing_statement(avs: &AvsConfig, node: &NodeConfig) -> Option<String> {
    let is_needed = avs.operator.is_some() && !config::has_run(&node.data_dir, &avs.id);
    (is_needed && matches!(statement::of(avs), Ok(None)))
        .then(|| "the node needs a signed statement in `operator-join`: run `eigenshift operator statement`".to_owned())
}

/// Says so if an AVS has timers that its plugin cannot use. That is no mistake: a later version may use them.
pub(crate) fn idle_timers(avs: &AvsConfig, files: &Files) -> Option<&'static str> {
    let is_idle = !avs.timers.is_empty() && lacks_task_source(files);
    is_idle.then_some("this plugin has no task-source, so timers make no tasks")
}

/// Warns if `events-only` leaves no task that the node would sign. A later version of the plugin may handle events.
pub(crate) fn no_events(avs: &AvsConfig, files: &Files) -> Option<&'static str> {
    (avs.events_only && lacks_task_source(files))
        .then_some("this plugin has no task-source, so with events-only the node signs no task: delete events-only")
}

fn lacks_task_source(files: &Files) -> bool {
    let is_source = |export: &Interface| export.name.starts_with("eigenshift:avs/task-source@");
    inspect(files.bundle.component()).is_ok_and(|component| !component.exports.iter().any(is_source))
}

/// Warns if anybody can sign a new version of the plugin. Earlier releases accepted this, so the file stays valid.
pub(crate) fn public_publisher(avs: &AvsConfig) -> Option<String> {
    let account = avs.development_publisher()?;
    Some(format!(
        "the publisher {account} is a development account whose secret key is public, so anybody can sign a plugin version: \
         replace it in `publishers`, and in a running cluster with `eigenshift cluster set`"
    ))
}

fn files_of(avs: &AvsConfig) -> Result<Files, Vec<String>> {
    let mut mistakes = Vec::new();
    match manifest(&avs.manifest) {
        Ok(manifest) => {
            let missing = manifest.imports.iter().filter(|import| !avs.grants.contains(import));
            mistakes.extend(missing.map(|import| format!("grants: the plugin needs {import}: add it to grants")));
        }
        Err(why) => mistakes.push(format!("manifest: {why}")),
    }
    mistakes.extend(statement::of(avs).err().map(|why| format!("operator-join: {why}")));
    let files = match Files::read(avs) {
        Ok(files) => files,
        Err(_) => {
            mistakes.extend(unreadable(avs));
            return Err(mistakes);
        }
    };
    mistakes.extend(files::fault_of(files.bundle.component()).map(|why| format!("component: {why}")));
    if mistakes.is_empty() {
        mistakes.extend(refusal(avs, &files).map(|why| format!("manifest: {why}")));
    }
    if mistakes.is_empty() { Ok(files) } else { Err(mistakes) }
}

/// Says why a node would refuse the plugin with this configuration, before it compiles or runs anything.
fn refusal(avs: &AvsConfig, files: &Files) -> Option<String> {
    let host = match author::host(&Env::real()) {
        Ok(host) => host,
        Err(error) => return Some(error.to_string()),
    };
    let tenant = host.tenant_with(files.provided());
    host.check_manifest(&tenant, files.bundle.manifest(), &provided::grants(avs)).err().map(|error| error.to_string())
}

fn manifest(path: &Path) -> Result<Manifest, FileError> {
    Manifest::parse_new(&files::manifest(path)?).map_err(|error| file(path, error.without_file()))
}

/// Looks at each file for itself, so that no mistake hides another.
fn unreadable(avs: &AvsConfig) -> Vec<String> {
    // `mistakes` reports a section that names no operator.
    let operator = keys::account_of_operator(avs).err().filter(|_| avs.operator_key.is_some());
    let sender = if avs.sender_signer.is_some() { "sender-signer" } else { "sender-key" };
    let read: [(&str, Option<CliError>); 5] = [
        ("component", files::component(&avs.component).err().map(Into::into)),
        ("operator-key", operator.map(Into::into)),
        (sender, keys::of_sender(avs).err().map(Into::into)),
        ("bls-key", keys::bls_of_operator(avs).err().map(Into::into)),
        ("secrets", provided::secrets(&avs.secrets).err().map(Into::into)),
    ];
    let of_endpoints = avs.endpoints().map(|(key, list)| (key, avs.connection(list, None).err().map(Into::into)));
    read.into_iter().chain(of_endpoints).filter_map(|(key, why)| Some(format!("{key}: {}", why?))).collect()
}

/// Finds mistakes without starting the node. Blocks.
pub fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let ConfigCommand::Check(NodeArgs { config: path }) = command;
    let (text, config) = config::read_unchecked(path)?;
    let mut found = mistakes::find(&text, &config);
    found.extend(mistakes::find_new(&text, &config, |_| false));
    found.extend(mistakes::find_slight(&text, &config));
    found.extend(node(&text, &config.node));
    // A node runs with these.
    let mut warnings = BTreeSet::new();
    for (index, (avs, files)) in config.avss.iter().zip(files(&config)).enumerate() {
        warnings.extend(avs.secret_files().into_iter().filter_map(exposed));
        warnings.extend(public_publisher(avs).map(|why| format!("{}: {why}", avs.id)));
        let of_plugin = files.iter().flat_map(|files| [idle_timers(avs, files), no_events(avs, files)]).flatten();
        warnings.extend(of_plugin.map(|why| format!("{}: {why}", avs.id)));
        let wrong = files.err().into_iter().flatten().chain(missing_statement(avs, &config.node));
        found.extend(wrong.map(|why| mistakes::place_in_avs(&text, index, avs, &why)));
    }
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if found.is_empty() {
        say("The configuration is good.");
        return Ok(());
    }
    Err(CliError::Message(found.join("\neigenshift: ")))
}
