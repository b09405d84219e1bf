//! Validates a configuration and the files that it names, without starting the node.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use eigenshift_chain::development::{Key, KnownKey};
use eigenshift_engine::status::AvsStatus;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error, world_readable_warning};
use eigenshift_ledger::settings::Mode;
use eigenshift_plugin::conflicts::{Deployment, conflicts};
use eigenshift_plugin::inspect::{Interface, inspect};
use eigenshift_plugin::{Host, Import, LoadError, Manifest, files};
use eigenshift_types::{Address, AvsId, B256, Bundle, OperatorId};

use crate::config::{self, AvsConfig, Config, NodeConfig, provided, validate};
use crate::operator::Operator;
use crate::run::AvsFiles;
use crate::{ServiceError, authorize, channel, keys};

/// Starts the plugin host in which a check tries a plugin. The caller chooses its compiler and its cache.
pub type NewHost = fn(&Env) -> Result<Host, Box<dyn Error>>;

/// What [`configuration`] found, one line each.
#[derive(Debug)]
pub struct Problems {
    pub errors: Vec<String>,
    /// These do not prevent a node from starting.
    pub warnings: BTreeSet<String>,
}

/// Returns the errors in `[node]` that would prevent startup or make the node unreachable. `eigenshift run` skips this check,
/// because a single-node cluster may still work.
pub fn node_section_errors(text: &str, node: &NodeConfig) -> Vec<String> {
    const WILDCARD_ERROR: &str = "other members cannot reach this address: write this machine's name or address";
    let is_wildcard =
        |url: &Option<String>| url.iter().any(|url| url.contains("//0.0.0.0:") || url.contains("//[::]:"));
    let is_plaintext = node.raft_url.as_ref().map_or(node.insecure_dev, |url| url.starts_with("http://"));
    let errors = [
        (is_plaintext && !node.insecure_dev, "raft-url", "members use TLS: begin with https://"),
        (!is_plaintext && node.insecure_dev, "raft-url", "insecure-dev turns TLS off: begin with http://"),
        (
            node.insecure_dev && !node.raft.ip().is_loopback(),
            "insecure-dev",
            "it needs raft on 127.0.0.1; or delete this line",
        ),
        (
            node.data_dir.ancestors().any(Path::is_file),
            "data-dir",
            "this path, or one of its parents, is a file: name a folder",
        ),
        (node.data_dir.as_os_str().is_empty(), "data-dir", "name a folder, like \"data\""),
        (is_wildcard(&node.raft_url), "raft-url", WILDCARD_ERROR),
        (is_wildcard(&node.http_url), "http-url", WILDCARD_ERROR),
    ];
    let line = |key| eigenshift_config::toml::line_of(text, &format!("node.{key}")).unwrap_or_default();
    errors
        .into_iter()
        .filter(|(applies, ..)| *applies)
        .map(|(_, key, fix)| format!("line {} ({key}): {fix}", line(key)))
        .collect()
}

/// Returns why the files that `[applications]` names cannot be used. Blocks.
pub(crate) fn tls_error(config: &Config) -> Option<String> {
    config.applications.as_ref()?.tls().err().map(|why| format!("[applications]: {why}"))
}

/// Why the files of an AVS cannot be used. Each message begins with its configuration key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilesError {
    #[error("{key}: {error}")]
    Unusable { key: &'static str, error: Box<ServiceError> },
    #[error("grants: the plugin needs {0}: add it to grants")]
    MissingGrant(Import),
    #[error("the plugin reads chain {0}, which has no endpoint: add `[[avs.chain]]` with `id = {0}` and `rpc`")]
    MissingChain(u64),
    #[error("bls-key: {0} has the same key: give each AVS its own, or set share-bls-key = true for both")]
    SharedBlsKey(AvsId),
    #[error("signing-key: shared-signing-key: {0} has the same ECDSA key: give each AVS its own")]
    SharedSigningKey(AvsId),
    /// Holds the diagnosis of [`files::structural_error`].
    #[error("component: {0}")]
    Malformed(&'static str),
    #[error("manifest: {0}")]
    NoHost(Box<dyn Error>),
    #[error("manifest: {0}")]
    Refused(Box<LoadError>),
}

fn unusable(key: &'static str, error: impl Into<ServiceError>) -> FilesError {
    FilesError::Unusable { key, error: Box::new(error.into()) }
}

/// Reads the files of all AVSs, as `eigenshift run` does. Blocks: decrypting the keys takes seconds.
pub(crate) fn read_all_avs_files(config: &Config, new_host: NewHost) -> Vec<Result<AvsFiles, Vec<FilesError>>> {
    let mut keys: Vec<(&AvsConfig, OperatorId)> = Vec::new();
    let read = |avs| {
        let files = read_avs_files(avs, &config.node, new_host)?;
        let key = files.keys().1.contract_key().operator_id();
        let conflict =
            keys.iter().find(|(other, other_key)| *other_key == key && !(other.share_bls_key && avs.share_bls_key));
        if let Some((other, _)) = conflict {
            let error =
                if avs.registry_kind.is_ecdsa() { FilesError::SharedSigningKey } else { FilesError::SharedBlsKey };
            return Err(vec![error(other.id.clone())]);
        }
        keys.push((avs, key));
        Ok(files)
    };
    let mut all: Vec<Result<AvsFiles, Vec<FilesError>>> =
        eigenshift_keys::decrypting_once(|| config.avss.iter().map(read).collect());
    let accounts: Vec<_> = all.iter().flatten().flat_map(|files| [files.keys().0.address(), files.sender()]).collect();
    for (avs, result) in config.avss.iter().zip(&mut all) {
        let Ok((_, key)) = result.as_ref().map(AvsFiles::keys) else { continue };
        if let Err(error) = accounts.iter().try_for_each(|account| key.check_is_not(*account)) {
            *result = Err(vec![unusable(avs.signing_key_name(), error)]);
        }
    }
    all
}

/// Returns an error message if the AVS needs a signed join authorization and has none.
pub(crate) fn missing_join_authorization(avs: &AvsConfig, node: &NodeConfig) -> Option<String> {
    let is_needed = avs.operator.is_some() && !config::has_run(&node.data_dir, &avs.id);
    (is_needed && matches!(authorize::read_configured(avs), Ok(None))).then(|| {
        "the node needs a signed join authorization in `operator-join`: run `eigenshift operator authorize`".to_owned()
    })
}

/// Returns a warning if `events-only` is set but the plugin handles no events, so that the node would sign no task. A later version of
/// the plugin may handle events.
pub(crate) fn events_only_warning(avs: &AvsConfig, files: &AvsFiles) -> Option<&'static str> {
    (avs.events_only && lacks_task_source(files))
        .then_some("this plugin has no task-source, so with events-only the node signs no task: delete events-only")
}

fn lacks_task_source(files: &AvsFiles) -> bool {
    let is_source = |export: &Interface| export.name.starts_with("eigenshift:avs/task-source@");
    inspect(files.bundle.component()).is_ok_and(|component| !component.exports.iter().any(is_source))
}

/// Returns the AVS's keys whose secret is public. They are not errors, because earlier releases accepted them. Without `files`, covers only
/// the accounts that the configuration names.
pub(crate) fn known_keys(avs: &AvsConfig, files: Option<&AvsFiles>) -> Vec<KnownKey> {
    let Some(files) = files else { return Operator::known_keys(avs, &[]) };
    let (account, signing_key) = files.keys();
    let mut used_keys = vec![Key::Operator(account.address()), signing_key.role()];
    if files.sender() != account.address() {
        used_keys.push(Key::Sender(files.sender()));
    }
    Operator::known_keys(avs, &used_keys)
}

/// Returns a warning for each value and secret that the configured manifest does not declare. It may be meant for another version.
pub(crate) fn undeclared_warnings(avs: &AvsConfig, files: &AvsFiles) -> Vec<String> {
    let Ok(manifest) = Manifest::parse(files.bundle.manifest()) else { return Vec::new() };
    let values = avs.config.keys().filter(|key| !manifest.config.contains_key(*key)).map(|key| ("value", key));
    let secrets = avs.secrets.keys().filter(|name| !manifest.secrets.contains(*name)).map(|name| ("secret", name));
    let warning = |(kind, name): (&str, &String)| {
        format!(
            "the configured plugin does not declare the {kind} {name:?}: check its spelling, unless it is for another version"
        )
    };
    values.chain(secrets).map(warning).collect()
}

/// Returns a warning for each limit of the bundle that another limit defeats. The cluster's settings come from a
/// member's `status`, or else from `[avs.cluster]`.
#[must_use]
pub fn limit_warnings(bundle: &Bundle, avs: Option<&AvsConfig>, status: Option<&AvsStatus>) -> Vec<String> {
    let Ok(manifest) = Manifest::parse(bundle.manifest()) else { return Vec::new() };
    let reported =
        status.and_then(|status| Some((status.settings.clone()?, status.questions.deadline_ms.unwrap_or(0))));
    let cluster = reported.or_else(|| {
        let avs = avs?;
        let cluster = avs.cluster.as_ref()?;
        let settings = cluster.clone().settings(avs.registry(), avs.curve).ok()?;
        let deadline_ms = cluster.deadline().millis(&settings);
        Some((settings, deadline_ms))
    });
    let mut deployment = Deployment {
        http: avs.map(provided::http_limits).unwrap_or_default(),
        limits: avs.map(provided::limits).unwrap_or_default(),
        ..Deployment::default()
    };
    if let Some((settings, deadline_ms)) = cluster {
        deployment.deadline = (deadline_ms > 0).then_some(Duration::from_millis(deadline_ms));
        deployment.rotates_leadership = settings.rotation.mode == Mode::Leadership;
    }
    conflicts(&manifest, &deployment)
}

/// Whether the node is a member that has stored another version than the configured one. It starts with that version if the configured one
/// does not load. Blocks.
pub(crate) fn can_fall_back(avs: &AvsConfig, node: &NodeConfig) -> bool {
    if !config::has_run(&node.data_dir, &avs.id) {
        return false;
    }
    let configured = avs.bundle().ok().map(|bundle| bundle.digest());
    let stored = node.data_dir.join("avs").join(avs.id.as_str()).join("bundles").read_dir().into_iter().flatten();
    let digest = |entry: std::fs::DirEntry| entry.path().file_stem()?.to_str()?.parse::<B256>().ok();
    stored.flatten().filter_map(digest).any(|digest| Some(digest) != configured)
}

/// Words a reason why the configured plugin does not load, for a node that [can fall back](can_fall_back).
pub(crate) fn fallback_warning(why: impl std::fmt::Display) -> String {
    format!("{why}; the AVS has run here, so the node starts with a stored version if one loads")
}

fn read_avs_files(avs: &AvsConfig, node: &NodeConfig, new_host: NewHost) -> Result<AvsFiles, Vec<FilesError>> {
    let is_plugin_optional = can_fall_back(avs, node);
    let files = if is_plugin_optional { AvsFiles::read_to_start(avs, &node.data_dir) } else { AvsFiles::read(avs) };
    let mut errors = if is_plugin_optional { Vec::new() } else { plugin_errors(avs, files.as_ref().ok(), new_host) };
    errors.extend(authorize::read_configured(avs).err().map(|why| unusable("operator-join", why)));
    match files {
        Ok(files) if errors.is_empty() => Ok(files),
        Ok(_) => Err(errors),
        Err(_) => {
            errors.extend(read_errors(avs));
            Err(errors)
        }
    }
}

/// Returns the reasons why the configured plugin would not load. Compiles and runs nothing. Blocks.
pub(crate) fn plugin_errors(avs: &AvsConfig, files: Option<&AvsFiles>, new_host: NewHost) -> Vec<FilesError> {
    let bundle = match avs.bundle() {
        Ok(bundle) => bundle,
        Err(error) => {
            // Read each file separately, so that one error does not hide another.
            let mut errors = match avs.manifest.as_deref().filter(|_| !files::is_release(&avs.component)) {
                Some(path) => files::manifest(path)
                    .map_or_else(|why| vec![unusable("manifest", why)], |text| manifest_errors(avs, &text)),
                None => Vec::new(),
            };
            errors.extend(files::component(&avs.component).err().map(|why| unusable("component", why)));
            return if errors.is_empty() { vec![unusable("component", error)] } else { errors };
        }
    };
    let mut errors = manifest_errors(avs, bundle.manifest());
    errors.extend(files::structural_error(bundle.component()).map(FilesError::Malformed));
    if errors.is_empty() {
        errors.extend(files.and_then(|files| load_error(avs, files, new_host)));
    }
    errors
}

fn manifest_errors(avs: &AvsConfig, text: &str) -> Vec<FilesError> {
    match Manifest::parse_new(text) {
        Ok(manifest) => {
            let missing = manifest.imports.iter().filter(|import| !avs.grants.contains(import));
            let chains: Vec<FilesError> = match manifest.check_own_chain(avs.chain_id) {
                Ok(()) => avs.missing_chains(&manifest).into_iter().map(FilesError::MissingChain).collect(),
                Err(error) => vec![FilesError::Refused(Box::new(error))],
            };
            missing.map(|import| FilesError::MissingGrant(*import)).chain(chains).collect()
        }
        Err(error) => {
            let (key, path) = avs.manifest.as_ref().map_or(("component", &avs.component), |path| ("manifest", path));
            vec![unusable(key, file_error(path, error.without_file()))]
        }
    }
}

/// Returns the reason why a node would reject the plugin with this configuration.
fn load_error(avs: &AvsConfig, files: &AvsFiles, new_host: NewHost) -> Option<FilesError> {
    let host = match new_host(&Env::real()) {
        Ok(host) => host,
        Err(error) => return Some(FilesError::NoHost(error)),
    };
    let tenant = host.tenant_with(files.provided());
    tenant.set_limits(provided::limits(avs));
    let grants = provided::grants(avs).declared_by(&Manifest::parse(files.bundle.manifest()).ok()?);
    host.check_manifest(&tenant, files.bundle.manifest(), &grants)
        .err()
        .map(|error| FilesError::Refused(Box::new(error)))
}

/// Reads each file separately, so that one error does not hide another.
fn read_errors(avs: &AvsConfig) -> Vec<FilesError> {
    // The `validate` module reports a section that sets neither `operator` nor `operator-key`.
    let operator = keys::open_operator_account(avs).err().filter(|_| avs.operator_key.is_some());
    let sender = if avs.sender_signer.is_some() { "sender-signer" } else { "sender-key" };
    let signing_key = match keys::open_operator_keys(avs) {
        Err(error @ keys::KeyError::SigningKeyIsAccount(_)) => Some(error),
        Err(_) => keys::open_signing_key(avs).err().filter(|error| !matches!(error, keys::KeyError::NoSigningKey)),
        Ok((_, key)) => {
            keys::open_sender(avs).ok().flatten().and_then(|sender| key.check_is_not(sender.address()).err())
        }
    };
    let read: [(&'static str, Option<ServiceError>); 5] = [
        ("operator-key", operator.map(Into::into)),
        (sender, keys::open_sender(avs).err().map(Into::into)),
        (avs.signing_key_name(), signing_key.map(Into::into)),
        ("retired-signing-keys", keys::open_retired_keys(avs).err().map(Into::into)),
        ("secrets", provided::secrets(&avs.secrets).err().map(Into::into)),
    ];
    let endpoint_errors = avs.endpoints().map(|(key, list)| (key, avs.connection(list, None).err().map(Into::into)));
    read.into_iter().chain(endpoint_errors).filter_map(|(key, why)| Some(unusable(key, why?))).collect()
}

/// The account that sends an AVS's transactions.
struct Sender {
    avs: AvsId,
    chain_id: u64,
    account: Address,
    max_fee_per_gas: u128,
}

/// Returns a warning for each account that sends for several AVSs on one chain.
fn shared_sender_warnings(mut senders: Vec<Sender>) -> Vec<String> {
    let key = |sender: &Sender| (sender.chain_id, sender.account);
    senders.sort_by_key(key);
    let warning = |group: &[Sender]| {
        let [first, _, ..] = group else { return None };
        let names: Vec<&str> = group.iter().map(|sender| sender.avs.as_str()).collect();
        let risk = if group.iter().all(|sender| sender.max_fee_per_gas == first.max_fee_per_gas) {
            "a stuck transaction of one delays the others"
        } else {
            "the one with the lowest max-fee-per-gas delays the others when fees rise"
        };
        Some(format!(
            "{} share the sender {} on chain {}, so {risk}: give each AVS its own sender-key",
            names.join(", "),
            first.account,
            first.chain_id
        ))
    };
    senders.chunk_by(|a, b| key(a) == key(b)).filter_map(warning).collect()
}

/// Validates the configuration without starting the node. Blocks.
pub fn configuration(path: &Path, new_host: NewHost) -> Result<Problems, FileError> {
    let (text, config) = config::read_unchecked(path)?;
    let mut errors = validate::find(&text, &config);
    errors.extend(validate::find_minor(&text, &config));
    errors.extend(node_section_errors(&text, &config.node));
    errors.extend(tls_error(&config));
    let mut warnings = BTreeSet::new();
    warnings.extend(config.applications.iter().filter_map(|section| world_readable_warning(section.tls_key.as_ref()?)));
    let mut senders = Vec::new();
    for (index, (avs, files)) in config.avss.iter().zip(read_all_avs_files(&config, new_host)).enumerate() {
        warnings.extend(avs.secret_files().into_iter().filter_map(world_readable_warning));
        let mut avs_warnings: Vec<String> =
            known_keys(avs, files.as_ref().ok()).iter().map(ToString::to_string).collect();
        if let Ok(files) = &files {
            avs_warnings.extend(events_only_warning(avs, files).map(str::to_owned));
            avs_warnings.extend(undeclared_warnings(avs, files));
            avs_warnings.extend(limit_warnings(&files.bundle, Some(avs), None));
            senders.push(Sender {
                avs: avs.id.clone(),
                chain_id: avs.chain_id,
                account: files.sender(),
                max_fee_per_gas: avs.max_fee_per_gas(),
            });
        }
        if can_fall_back(avs, &config.node) {
            avs_warnings.extend(plugin_errors(avs, files.as_ref().ok(), new_host).into_iter().map(fallback_warning));
        }
        // A channel's failure never stops an AVS.
        avs_warnings.extend(channel::check_credentials(avs).err().map(|why| format!("channel-credentials: {why}")));
        warnings.extend(avs_warnings.into_iter().map(|why| format!("{}: {why}", avs.id)));
        let file_errors = files
            .err()
            .into_iter()
            .flatten()
            .map(|error| error.to_string())
            .chain(missing_join_authorization(avs, &config.node));
        errors.extend(file_errors.map(|why| validate::prefix_with_avs_line(&text, index, avs, &why)));
    }
    warnings.extend(shared_sender_warnings(senders));
    Ok(Problems { errors, warnings })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_avss_with_one_sender_on_one_chain_cause_a_warning() {
        let sender = |avs: &str, chain_id, account, max_fee_per_gas| Sender {
            avs: avs.parse().unwrap(),
            chain_id,
            account: Address::repeat_byte(account),
            max_fee_per_gas,
        };
        for (limit, risk) in [(5, "a stuck transaction"), (6, "max-fee-per-gas")] {
            let warnings = shared_sender_warnings(vec![
                sender("first", 1, 1, 5),
                sender("other-chain", 2, 1, 5),
                sender("other-account", 1, 2, 5),
                sender("second", 1, 1, limit),
            ]);
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].starts_with("first, second share") && warnings[0].contains(risk), "{warnings:?}");
        }
    }
}
