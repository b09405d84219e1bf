//! Validates a configuration: reports parse errors, and values that are invalid or conflict.
//!
//! Each error reports the line and the key, and says how to correct the value. `eigenshift run` rejects an invalid file before the node
//! starts, unless the errors are minor. `eigenshift config check` shows the first parse error, or else all errors, including those in the
//! files that the configuration references.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use eigenshift_bls::Curve;
use eigenshift_config::toml::{TomlError, TomlErrorKind, keys};
use eigenshift_config::{listener_url, mistyped_addresses};
use eigenshift_consensus::Timing;
use eigenshift_ledger::settings::Expiry;
use eigenshift_types::{Address, RegistryKind};
use tracing_subscriber::filter::EnvFilter;

use super::{
    ApplicationsConfig, AvsConfig, ChainConfig, ClientConfig, ClusterConfig, Config, NodeConfig, TransactionConfig,
    contradiction, provided,
};

/// The allowed values of `channel-every`.
const CHANNEL_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 60 * 60);

/// The allowed values of `compile-cpu-time`.
const COMPILE_CPU_TIMES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(60 * 60);
/// With less, the compiler's own program may not fit.
const MIN_COMPILE_MEMORY_BYTES: u64 = 256 * 1024 * 1024;

/// As many as a manifest may declare.
const MAX_SOURCE_CHAINS: usize = 8;

/// Returns the keys of each section.
pub fn sections() -> [(&'static str, &'static [&'static str]); 7] {
    [
        ("[node]", keys::<NodeConfig>()),
        ("[[avs]]", keys::<AvsConfig>()),
        ("[avs.cluster]", keys::<ClusterConfig>()),
        ("[[avs.transactions]]", keys::<TransactionConfig>()),
        ("[[avs.chain]]", keys::<ChainConfig>()),
        ("[applications]", keys::<ApplicationsConfig>()),
        ("[[applications.client]]", keys::<ClientConfig>()),
    ]
}

/// Keys of `[[avs]]` that no longer exist, each with its replacement.
const REMOVED_KEYS: [(&str, &str); 1] = [(
    "timer",
    "[[avs.timer]] was removed: delete it, and declare a [[trigger]] of type \"timer\" in the plugin's avs.toml",
)];

/// Formats a parse error. If a key is in the wrong section, the message says which section it belongs in.
pub fn explain(error: &TomlError) -> String {
    let name = error.key.rsplit('.').next().unwrap_or_default();
    let is_removed = |(key, _): &&(&str, &str)| matches!(error.kind, TomlErrorKind::Unknown(_)) && *key == name;
    if let Some((_, replacement)) = REMOVED_KEYS.iter().find(is_removed) {
        return format!("line {}: {replacement}", error.line);
    }
    let owning_section = sections()
        .into_iter()
        .find(|(_, keys)| matches!(error.kind, TomlErrorKind::Unknown(_)) && keys.contains(&name));
    let heading = sections().into_iter().find(|(heading, _)| heading.trim_matches(['[', ']']) == format!("avs.{name}"));
    match (owning_section, heading) {
        (Some(_), Some((heading, _))) => {
            format!("line {}: write `{name}` as a section with the heading {heading}", error.line)
        }
        (Some((section, _)), _) => {
            format!("line {}: the key `{name}` belongs under {section}: move it there", error.line)
        }
        (None, _) => error.to_string(),
    }
}

/// A configuration error: either `KEY: how to correct it`, or a plain sentence.
type ConfigError = String;

/// Returns the errors in a parsed configuration.
pub fn find(text: &str, config: &Config) -> Vec<String> {
    if config.avss.is_empty() {
        return vec!["there is no [[avs]] section: add one".to_owned()];
    }
    let mut found: Vec<String> =
        node_errors(&config.node).iter().map(|why| prefix_with_line(text, "[node]", 0, why)).collect();
    for (index, avs) in config.avss.iter().enumerate() {
        let mut errors = avs_errors(avs);
        if config.avss.iter().take(index).any(|other| other.id == avs.id) {
            errors.push(format!("id: another AVS is called {}; give each its own id", avs.id));
        }
        found.extend(errors.iter().map(|why| prefix_with_avs_line(text, index, avs, why)));
        let earlier_chains = config.avss.iter().take(index).flat_map(|avs| &avs.chains).count();
        for (position, chain) in avs.chains.iter().enumerate() {
            let error = chain_error(avs, position, chain.id);
            found.extend(error.map(|why| prefix_with_line(text, "[[avs.chain]]", earlier_chains + position, &why)));
        }
    }
    found.extend(application_errors(text, config));
    found.extend(form_errors(text, config));
    found
}

/// Returns the error in the id of the AVS's source chain at `position`.
fn chain_error(avs: &AvsConfig, position: usize, id: u64) -> Option<ConfigError> {
    if id == 0 {
        Some("id: give the chain's number, for example 1 for Ethereum".to_owned())
    } else if id == avs.chain_id {
        Some("id: this is the AVS's own chain, whose endpoint is in `rpc`; delete this [[avs.chain]]".to_owned())
    } else if avs.chains.iter().take(position).any(|other| other.id == id) {
        Some(format!("id: another [[avs.chain]] has the id {id}; list all endpoints of a chain in one `rpc`"))
    } else if position >= MAX_SOURCE_CHAINS {
        Some(format!(
            "id: an AVS has at most {MAX_SOURCE_CHAINS} source chains; delete those that its plugin does not use"
        ))
    } else {
        None
    }
}

fn application_errors(text: &str, config: &Config) -> Vec<String> {
    let Some(applications) = &config.applications else { return Vec::new() };
    let node = &config.node;
    let others = [(!node.outbound_only).then_some(node.raft), Some(node.http), node.admin];
    let is_taken = others.into_iter().flatten().any(|other| addresses_overlap(applications.listen, other));
    let mut found: Vec<String> =
        applications.errors(is_taken).into_iter().map(|why| prefix_with_line(text, "[applications]", 0, why)).collect();
    let avss: Vec<_> = config.avss.iter().map(|avs| &avs.id).collect();
    for (index, client) in applications.clients.iter().enumerate() {
        let errors = client.errors(applications.clients.get(..index).unwrap_or_default(), &avss);
        found.extend(errors.iter().map(|why| prefix_with_line(text, "[[applications.client]]", index, why)));
    }
    found
}

/// Whether two listeners cannot both bind their addresses.
fn addresses_overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let covers = |one: SocketAddr, other: SocketAddr| one.ip().is_unspecified() && one.is_ipv4() == other.is_ipv4();
    one.port() != 0 && one.port() == other.port() && (one == other || covers(one, other) || covers(other, one))
}

/// Prefixes an error in an AVS's section with the line of its key. `index` is the AVS's position among the `[[avs]]` sections.
pub fn prefix_with_avs_line(text: &str, index: usize, avs: &AvsConfig, why: &str) -> String {
    let found = prefix_with_line(text, "[[avs]]", index, why);
    if found == why { format!("[[avs]] {}: {why}", avs.id) } else { found }
}

/// Prefixes an error with the line of its key, if the section has that key. `number` is the section's position among those with the same
/// heading.
fn prefix_with_line(text: &str, section: &str, number: usize, why: &str) -> String {
    let Some((key, fix)) = why.split_once(": ") else { return why.to_owned() };
    let table = format!("avs.{key}");
    let mut sections_seen = 0;
    for (line, content) in text.lines().enumerate() {
        let content = content.split('#').next().unwrap_or_default().trim();
        sections_seen += usize::from(content == section);
        let is_key =
            content.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.trim_start().starts_with('='));
        if sections_seen == number + 1 && (is_key || content.trim_matches(['[', ']']) == table) {
            return format!("line {} ({key}): {fix}", line + 1);
        }
    }
    why.to_owned()
}

/// Whether `text` is a URL with one of these schemes and a host.
fn is_url(text: &str, schemes: &[&str]) -> bool {
    let Some((scheme, rest)) = text.split_once("://") else { return false };
    let host = rest.split(['/', ':', '?']).next().unwrap_or_default();
    schemes.contains(&scheme) && !host.is_empty() && !text.contains(char::is_whitespace)
}

fn node_errors(node: &NodeConfig) -> Vec<ConfigError> {
    let mut found = Vec::new();
    let timing = Timing::default();
    let heartbeat = node.heartbeat.map_or(timing.heartbeat, |span| span.0);
    let election = node.election.map_or(timing.election_min, |span| span.0);
    if heartbeat.is_zero() {
        found.push("heartbeat: give more than 0, for example 250ms".to_owned());
    }
    if election < heartbeat * 2 {
        let min = heartbeat.as_millis() * 2;
        let key = if node.election.is_some() { "election" } else { "heartbeat" };
        found.push(format!(
            "{key}: members would elect a new leader between two heartbeats; election must be at least twice heartbeat, {min}ms"
        ));
    }
    if let Some(down_after) = node.down_after.map(|span| span.0).filter(|down_after| *down_after <= heartbeat) {
        found.push(format!("down-after: {down_after:?} is too short, heartbeats are sent only every {heartbeat:?}"));
    }
    if node.compile_cpu_time.is_some_and(|span| !COMPILE_CPU_TIMES.contains(&span.0)) {
        found.push("compile-cpu-time: give 1s to 1h".to_owned());
    }
    if node.compile_memory_bytes.is_some_and(|bytes| bytes < MIN_COMPILE_MEMORY_BYTES) {
        found.push(format!("compile-memory-bytes: give at least {MIN_COMPILE_MEMORY_BYTES}"));
    }
    found.extend(provided::check_memory(node.max_memory_bytes).err().map(|error| error.to_string()));
    if node.admin.is_some_and(|admin| !admin.ip().is_loopback()) {
        found.push("admin: this listener is for this machine only; write 127.0.0.1 and a port".to_owned());
    }
    if addresses_overlap(node.raft, node.http) {
        found.push("http: raft has the same address; give each listener its own port".to_owned());
    }
    if node.admin.is_some_and(|admin| addresses_overlap(admin, node.raft) || addresses_overlap(admin, node.http)) {
        found.push("admin: another listener has the same address; give each listener its own port".to_owned());
    }
    for (key, listener, url, schemes) in
        [("raft", node.raft, &node.raft_url, &["https", "http"][..]), ("http", node.http, &node.http_url, &["http"])]
    {
        match url {
            Some(url) if !is_url(url, schemes) => {
                let scheme = schemes.first().unwrap_or(&"http");
                found.push(format!("{key}-url: {url:?} is not a URL; begin with {scheme}:// and a host"));
            }
            None if listener.ip().is_unspecified() => {
                found.push(format!(
                    "{key}: other members cannot reach the address {}; add {key}-url with this machine's name or address",
                    listener.ip()
                ));
            }
            _ => {}
        }
    }
    if node.log.as_ref().is_some_and(|log| EnvFilter::try_new(log).is_err()) {
        found.push(INVALID_LOG_FILTER.to_owned());
    }
    found
}

const INVALID_LOG_FILTER: &str =
    "log: write error, warn, info or debug, or comma-separated directives like eigenshift_engine=debug";

/// Returns the errors in the forms of URLs, paths, addresses and filters.
fn form_errors(text: &str, config: &Config) -> Vec<String> {
    let node = &config.node;
    let urls = [("raft-url", &node.raft_url, &["https", "http"][..]), ("http-url", &node.http_url, &["http"])];
    let url_error = |(key, url, schemes): (&str, &Option<String>, &[&str])| {
        let url = url.as_ref().filter(|url| is_url(url, schemes))?;
        Some(format!("{key}: {}", listener_url(url, schemes).err()?))
    };
    let log = node.log.as_deref().and_then(crate::logs::unknown_directive).map(|_| INVALID_LOG_FILTER.to_owned());
    let errors =
        urls.into_iter().filter_map(url_error).chain(log).chain(unexpanded_variable("data-dir", &node.data_dir));
    let mut found: Vec<String> = errors.map(|why| prefix_with_line(text, "[node]", 0, &why)).collect();
    for (index, avs) in config.avss.iter().enumerate() {
        let functions = avs.transactions.iter().flat_map(|rule| rule.functions.iter().flatten());
        let function_errors = functions.filter_map(|function| Some(format!("functions: {}", function.unknown_type()?)));
        let files = [("component", &avs.component)];
        let optional = [
            ("manifest", &avs.manifest),
            ("channel-credentials", &avs.channel_credentials),
            ("operator-key", &avs.operator_key),
            ("operator-password", &avs.operator_password),
            ("operator-join", &avs.operator_join),
            ("sender-key", &avs.sender_key),
            ("sender-password", &avs.sender_password),
            ("upkeep-key", &avs.upkeep_key),
            ("upkeep-password", &avs.upkeep_password),
            ("bls-key", &avs.bls_key),
            ("bls-password", &avs.bls_password),
            ("signing-key", &avs.signing_key),
            ("signing-password", &avs.signing_password),
        ];
        let path_errors = files
            .into_iter()
            .chain(optional.into_iter().filter_map(|(key, path)| Some((key, path.as_ref()?))))
            .chain(avs.retired_signing_keys.iter().map(|path| ("retired-signing-keys", path)))
            .chain(avs.secrets.values().map(|path| ("secrets", path)))
            .filter_map(|(key, path)| unexpanded_variable(key, path));
        let join_urls = avs.join.iter().filter(|url| is_url(url, &["http"]));
        let join_errors = join_urls.filter_map(|url| Some(format!("join: {}", listener_url(url, &["http"]).err()?)));
        let endpoint_errors = avs
            .endpoints()
            .filter(|(_, list)| list.0.iter().any(|endpoint| endpoint.url.has_variable()))
            .map(|(key, _)| format!("{key}: variables like ${{KEY}} are not expanded here: write the whole URL"));
        let cluster_error = expiry_error(avs, |expiry| matches!(expiry, Expiry::Blocks(_)));
        let errors = function_errors.chain(path_errors).chain(join_errors).chain(endpoint_errors).chain(cluster_error);
        found.extend(errors.map(|why| prefix_with_avs_line(text, index, avs, &why)));
        let section = format!("avs[{index}].");
        let addresses = mistyped_addresses(text).into_iter();
        found.extend(addresses.filter(|error| error.key.starts_with(&section)).map(|error| error.to_string()));
    }
    found
}

/// Returns the configuration errors that do not keep an AVS from working. They never prevent startup.
pub fn find_minor(text: &str, config: &Config) -> Vec<String> {
    let mut found = Vec::new();
    for (index, avs) in config.avss.iter().enumerate() {
        let sender_error = (avs.sender_password.is_some() && avs.sender_key.is_none())
            .then(|| "sender-password: it needs sender-key; name the key's file, or delete this line".to_owned());
        // Even if `expiry` is not longer than `window`, tasks still finish in time as long as all operators sign.
        let cluster_error = expiry_error(avs, |expiry| matches!(expiry, Expiry::Ms(_)));
        let errors = sender_error.into_iter().chain(cluster_error);
        found.extend(errors.map(|why| prefix_with_avs_line(text, index, avs, &why)));
    }
    found
}

/// Returns an error if the AVS's tasks would expire prematurely and `is_of_kind` accepts the kind of their expiry (blocks or time).
fn expiry_error(avs: &AvsConfig, is_of_kind: impl Fn(&Expiry) -> bool) -> Option<ConfigError> {
    let settings = avs.cluster.clone()?.settings(avs.registry(), avs.curve).ok()?;
    contradiction(&settings).filter(|_| is_of_kind(&settings.expiry)).map(|why| format!("cluster: {why}"))
}

/// Returns an error for a path that contains a shell variable, unless the path exists literally.
fn unexpanded_variable(key: &str, path: &Path) -> Option<String> {
    let is_variable = |part: std::path::Component<'_>| part.as_os_str().as_encoded_bytes().starts_with(b"$");
    let is_unexpanded = path.components().any(is_variable) && !path.exists();
    is_unexpanded
        .then(|| format!("{key}: variables like $HOME are not expanded here: write the whole path, or begin with ~"))
}

fn account_errors(avs: &AvsConfig) -> Vec<ConfigError> {
    let has_key = avs.operator_key.is_some();
    let has_address = avs.operator.is_some();
    let has_signer = avs.sender_signer.is_some();
    let errors = [
        (!has_key && !has_address, "name the operator's account with `operator`, or its key file with `operator-key`"),
        (has_key && has_address, "operator-key: `operator` names the account already; delete one of the two"),
        (
            has_address && !has_signer && avs.sender_key.is_none(),
            "operator: another account must send the transactions; set sender-key or sender-signer",
        ),
        (
            has_address && !avs.register.is_empty(),
            "register: it needs operator-key; delete it, and run `eigenshift operator register`",
        ),
        (
            has_address && avs.operator_password.is_some(),
            "operator-password: it needs operator-key; delete the line and the file",
        ),
        (
            has_key && avs.operator_join.is_some(),
            "operator-join: with operator-key, the node signs its joins; delete one of the two",
        ),
        (
            has_signer && avs.sender_key.is_some(),
            "sender-key: sender-signer signs the transactions; delete one of the two",
        ),
        (has_signer && avs.sender.is_none(), "sender-signer: name the account that it signs for in `sender`"),
        (!has_signer && avs.sender.is_some(), "sender: it needs sender-signer; for a key file, set sender-key instead"),
    ];
    errors.into_iter().filter(|(applies, _)| *applies).map(|(_, why)| why.to_owned()).collect()
}

fn signing_key_errors(avs: &AvsConfig) -> Vec<ConfigError> {
    let has_file = avs.bls_key.is_some() || avs.signing_key.is_some();
    let has_signer = avs.signing_signer.is_some();
    let is_ecdsa = avs.registry_kind.is_ecdsa();
    let is_stake_registry = avs.registry_kind == RegistryKind::EcdsaStakeRegistry;
    let errors = [
        (!has_file && !has_signer && is_ecdsa, "`signing-key` is missing: add it, or `signing-signer`"),
        (!has_file && !has_signer && !is_ecdsa, "`bls-key` is missing: add it"),
        (
            avs.bls_key.is_some() && avs.signing_key.is_some(),
            "signing-key: bls-key names the same setting; delete one of the two",
        ),
        (
            avs.bls_password.is_some() && avs.signing_password.is_some(),
            "signing-password: bls-password names the same setting; delete one of the two",
        ),
        (has_signer && has_file, "signing-signer: the section also names a key file; delete one of the two"),
        (
            has_signer
                && avs.retired_signing_keys.is_empty()
                && (avs.bls_password.is_some() || avs.signing_password.is_some()),
            "signing-signer: a remote key has no password here; delete the password's line",
        ),
        (
            has_signer && !is_ecdsa,
            "signing-signer: web3signer holds only ECDSA keys, and this registry-kind needs a BLS key; set bls-key",
        ),
        (
            has_signer && avs.signing_address.is_none(),
            "signing-signer: name the key that it signs with in `signing-address`",
        ),
        (
            !has_signer && avs.signing_address.is_some(),
            "signing-address: it needs signing-signer; for a key file, set signing-key instead",
        ),
        (is_ecdsa && avs.share_bls_key, "share-bls-key: an ECDSA key serves one AVS only; delete this line"),
        (
            is_stake_registry && avs.registry_block.is_none(),
            "registry-kind: ecdsa-stake-registry needs the key registry-block",
        ),
        (
            !is_stake_registry && avs.registry_block.is_some(),
            "registry-block: it needs registry-kind = \"ecdsa-stake-registry\"",
        ),
    ];
    errors.into_iter().filter(|(applies, _)| *applies).map(|(_, why)| why.to_owned()).collect()
}

fn channel_errors(avs: &AvsConfig) -> Vec<ConfigError> {
    let Some(source) = &avs.channel else {
        // `channel-addresses` may stand alone: `eigenshift avs join` also uses it for the pinned release.
        let keys = [
            ("channel-every", avs.channel_every.is_some()),
            ("channel-credentials", avs.channel_credentials.is_some()),
        ];
        let given = keys.into_iter().filter(|(_, is_given)| *is_given);
        return given.map(|(key, _)| format!("{key}: it needs channel; add that key, or delete this line")).collect();
    };
    let errors = [
        (source.is_file(), "channel: a file is no channel; write oci://HOST/NAME:TAG or an https:// URL"),
        (source.is_pinned(), "channel: a pinned release never changes; write a tag, or the URL without #sha256="),
        (
            source.is_loopback() && avs.channel_addresses.is_empty(),
            "channel: this machine is blocked; allow it with channel-addresses, like [\"127.0.0.1=127.0.0.1\"]",
        ),
        (
            avs.publishers().is_empty(),
            "channel: the node would trust no release; name the team's accounts in publishers",
        ),
        (!CHANNEL_INTERVALS.contains(&avs.channel_interval()), "channel-every: give 1s to 1d"),
    ];
    errors.into_iter().filter(|(applies, _)| *applies).map(|(_, why)| why.to_owned()).collect()
}

fn avs_errors(avs: &AvsConfig) -> Vec<ConfigError> {
    let mut found = account_errors(avs);
    found.extend(signing_key_errors(avs));
    found.extend(channel_errors(avs));
    if avs.chain_id == 0 {
        found.push("chain-id: give the chain's number, for example 1 for Ethereum".to_owned());
    }
    if avs.poll.is_some_and(|span| span.0.is_zero()) {
        found.push("poll: give more than 0, for example 1s".to_owned());
    }
    for (key, address) in [("service-manager", avs.service_manager), ("registry", avs.registry)] {
        if address == Address::ZERO {
            found.push(format!("{key}: give the contract's address; this is the zero address"));
        }
    }
    if let Some(url) = avs.join.iter().find(|url| !is_url(url, &["http"])) {
        found.push(format!(
            "join: {url:?} is not the URL of a member's public listener; write it like http://10.0.0.1:8101"
        ));
    }
    found.extend(avs.raft_urls().err().map(|why| format!("raft-urls: {why}")));
    if avs.manifest.as_ref() == Some(&avs.component) {
        found.push("manifest: component names the same file; give the plugin's avs.toml".to_owned());
    }
    if avs.allocate.is_some_and(|percent| !(1..=100).contains(&percent)) {
        found.push("allocate: give 1 to 100 percent".to_owned());
    }
    let has_tables = avs.registry_kind.has_tables();
    let lacks_set = !avs.registry_kind.has_operator_set();
    if has_tables && avs.verifier.is_none() {
        found.push("registry-kind: operator-set needs the key verifier".to_owned());
    }
    let operator_set_keys = [
        ("verifier", lacks_set && avs.verifier.is_some()),
        ("operator-set", lacks_set && avs.operator_set != 0),
        (
            "eigenlayer-avs",
            lacks_set && avs.eigenlayer_avs.is_some() && avs.registry_kind != RegistryKind::EcdsaStakeRegistry,
        ),
        ("rewards-coordinator", lacks_set && avs.rewards_coordinator.is_some()),
        ("source-rpc", lacks_set && avs.source_rpc.is_some()),
        ("allocate", lacks_set && avs.allocate.is_some()),
    ];
    for (key, _) in operator_set_keys.iter().filter(|(_, is_misplaced)| *is_misplaced) {
        found.push(format!("{key}: it needs registry-kind = \"operator-set\""));
    }
    if avs.registry_kind == RegistryKind::StakeRegistry && avs.verifier.is_some() != avs.source_rpc.is_some() {
        let why = match avs.verifier {
            Some(_) => {
                "verifier: the stake registry is on another chain; add source-rpc, or --source-rpc, with an endpoint of that chain"
            }
            None => {
                "source-rpc: without `verifier`, the stake registry is on the AVS's chain; omit source-rpc, or --source-rpc"
            }
        };
        found.push(why.to_owned());
    }
    if avs.upkeep_key.is_some() && avs.registry_kind != RegistryKind::StakeRegistry {
        found.push("upkeep-key: it needs registry-kind = \"stake-registry\"".to_owned());
    }
    if avs.upkeep_key.is_none() && (avs.upkeep_password.is_some() || avs.max_upkeep_per_day.is_some()) {
        found.push("upkeep-key: upkeep-password and max-upkeep-per-day need it".to_owned());
    }
    if avs.registry_kind.is_ecdsa() && avs.curve != Curve::default() {
        found.push("curve: it applies only to BLS keys; delete this line".to_owned());
    } else if avs.registry_kind != RegistryKind::OperatorRegistry && avs.curve != Curve::Bn254 {
        found.push("curve: EigenLayer's contracts accept only bn254 keys".to_owned());
    }
    if avs.publishers().len() > 64 {
        found.push("publishers: give 64 at most".to_owned());
    }
    if !avs.trusted_publishers().is_valid() {
        found.push("publisher-threshold: give 1 to the number of distinct accounts in publishers".to_owned());
    }
    found.extend(provided::check(avs).err().map(|error| error.to_string()));
    // The curve is checked above.
    let settings = avs.cluster.clone().unwrap_or_default().settings(avs.registry(), Curve::Bn254);
    found.extend(settings.err().map(|why| format!("cluster: {why}")));
    found
}
