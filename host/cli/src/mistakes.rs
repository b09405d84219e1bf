//! Finds mistakes in a configuration: text that cannot be read, and values that cannot work together.
//!
//! Each error names the line and the key, and says what to write there. `eigenshift run` refuses such a file before the node
//! starts, unless its mistakes are slight. `eigenshift config check` shows the first text that cannot be read, or else all
//! mistakes, also those in the files that the configuration names.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use eigenshift_bls::Curve;
use eigenshift_consensus::Timing;
use eigenshift_ledger::settings::Expiry;
use eigenshift_plugin::written;
use eigenshift_plugin::written::toml::{What, keys};
use eigenshift_types::{Address, RegistryKind};
use tracing_subscriber::filter::EnvFilter;

use crate::config::{AvsConfig, ClusterConfig, Config, NodeConfig, TimerConfig, TransactionConfig, contradiction};
use crate::provided;

/// Returns the keys of each section.
pub fn sections() -> [(&'static str, &'static [&'static str]); 5] {
    [
        ("[node]", keys::<NodeConfig>()),
        ("[[avs]]", keys::<AvsConfig>()),
        ("[avs.cluster]", keys::<ClusterConfig>()),
        ("[[avs.timer]]", keys::<TimerConfig>()),
        ("[[avs.transactions]]", keys::<TransactionConfig>()),
    ]
}

/// Says what is wrong in a text that cannot be read. Tells a key under a wrong heading where it belongs.
pub fn explain(mistake: &written::toml::Mistake) -> String {
    let name = mistake.key.rsplit('.').next().unwrap_or_default();
    let home =
        sections().into_iter().find(|(_, keys)| matches!(mistake.what, What::Unknown(_)) && keys.contains(&name));
    let heading = sections().into_iter().find(|(heading, _)| heading.trim_matches(['[', ']']) == format!("avs.{name}"));
    match (home, heading) {
        (Some(_), Some((heading, _))) => {
            format!("line {}: write `{name}` as a section with the heading {heading}", mistake.line)
        }
        (Some((section, _)), _) => {
            format!("line {}: the key `{name}` belongs under {section}: move it there", mistake.line)
        }
        (None, _) => mistake.to_string(),
    }
}

/// A mistake: `KEY: what to write`, or only a sentence.
type Mistake = String;

/// Finds the mistakes in a configuration that could be read.
pub fn find(text: &str, config: &Config) -> Vec<String> {
    if config.avss.is_empty() {
        return vec!["there is no [[avs]] section: add one".to_owned()];
    }
    let mut found: Vec<String> = of_node(&config.node).iter().map(|why| place(text, "[node]", 0, why)).collect();
    for (index, avs) in config.avss.iter().enumerate() {
        let mut mistakes = of_avs(avs);
        if config.avss.iter().take(index).any(|other| other.id == avs.id) {
            mistakes.push(format!("id: another AVS is called {}; give each its own id", avs.id));
        }
        found.extend(mistakes.iter().map(|why| place_in_avs(text, index, avs, why)));
        let mut names = BTreeSet::new();
        let before = config.avss.iter().take(index).flat_map(|avs| &avs.timers).count();
        for (TimerConfig { name, every }, number) in avs.timers.iter().zip(before..) {
            let zero = every.0.is_zero().then(|| format!("every: the timer {name:?} needs more than 0"));
            let twice =
                (!names.insert(name)).then(|| format!("name: two timers are called {name:?}; give each its own name"));
            found.extend(zero.into_iter().chain(twice).map(|why| place(text, "[[avs.timer]]", number, &why)));
        }
    }
    found
}

/// Adds the line of the key that a mistake in an AVS's section names. `index` counts these sections.
pub fn place_in_avs(text: &str, index: usize, avs: &AvsConfig, why: &str) -> String {
    let found = place(text, "[[avs]]", index, why);
    if found == why { format!("[[avs]] {}: {why}", avs.id) } else { found }
}

/// Adds the line of the key that a mistake names, if the section has the key. `number` counts sections of the same name.
fn place(text: &str, section: &str, number: usize, why: &str) -> String {
    let Some((key, fix)) = why.split_once(": ") else { return why.to_owned() };
    let table = format!("avs.{key}");
    let mut seen = 0;
    for (line, content) in text.lines().enumerate() {
        let content = content.split('#').next().unwrap_or_default().trim();
        seen += usize::from(content == section);
        let is_key =
            content.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.trim_start().starts_with('='));
        if seen == number + 1 && (is_key || content.trim_matches(['[', ']']) == table) {
            return format!("line {} ({key}): {fix}", line + 1);
        }
    }
    why.to_owned()
}

/// Whether a text is a URL with one of these schemes and a host.
fn is_url(text: &str, schemes: &[&str]) -> bool {
    let Some((scheme, rest)) = text.split_once("://") else { return false };
    let host = rest.split(['/', ':', '?']).next().unwrap_or_default();
    schemes.contains(&scheme) && !host.is_empty() && !text.contains(char::is_whitespace)
}

fn of_node(node: &NodeConfig) -> Vec<Mistake> {
    let mut found = Vec::new();
    let timing = Timing::default();
    let heartbeat = node.heartbeat.map_or(timing.heartbeat, |span| span.0);
    let election = node.election.map_or(timing.election_min, |span| span.0);
    if heartbeat.is_zero() {
        found.push("heartbeat: give more than 0, for example 250ms".to_owned());
    }
    if election < heartbeat * 2 {
        let least = heartbeat.as_millis() * 2;
        let key = if node.election.is_some() { "election" } else { "heartbeat" };
        found.push(format!(
            "{key}: members would elect a new leader between two heartbeats; election must be at least twice heartbeat, {least}ms"
        ));
    }
    if let Some(down_after) = node.down_after.filter(|span| span.0 <= heartbeat) {
        let down_after = down_after.0;
        let heartbeat = heartbeat;
        found.push(format!("down-after: {down_after:?} is too short, members are heard every {heartbeat:?} only"));
    }
    if node.admin.is_some_and(|admin| !admin.ip().is_loopback()) {
        found.push("admin: this listener is for this machine only; write 127.0.0.1 and a port".to_owned());
    }
    let covers = |one: SocketAddr, other: SocketAddr| one.ip().is_unspecified() && one.is_ipv4() == other.is_ipv4();
    let same = |one: SocketAddr, other: SocketAddr| {
        one.port() != 0 && one.port() == other.port() && (one == other || covers(one, other) || covers(other, one))
    };
    if same(node.raft, node.http) {
        found.push("http: raft has the same address; give each listener its own port".to_owned());
    }
    if node.admin.is_some_and(|admin| same(admin, node.raft) || same(admin, node.http)) {
        found.push("admin: another listener has the same address; give each listener its own port".to_owned());
    }
    for (key, listener, url, schemes) in
        [("raft", node.raft, &node.raft_url, &["https", "http"][..]), ("http", node.http, &node.http_url, &["http"])]
    {
        match url {
            Some(url) if !is_url(url, schemes) => {
                let scheme = schemes.first().unwrap_or(&"http");
                found.push(format!("{key}-url: {url:?} is no URL; begin with {scheme}:// and a host"));
            }
            None if listener.ip().is_unspecified() => {
                found.push(format!(
                    "{key}: the others cannot reach the address {}; add {key}-url with this machine's name or address",
                    listener.ip()
                ));
            }
            _ => {}
        }
    }
    if node.log.as_ref().is_some_and(|log| EnvFilter::try_new(log).is_err()) {
        found.push(LOG.to_owned());
    }
    found
}

const LOG: &str = "log: write error, warn, info or debug, or parts like eigenshift_engine=debug with commas";

/// Finds what release 0.1 takes although it is wrong. An AVS for which `goes_on` is true runs with it, and is left out.
pub fn find_new(text: &str, config: &Config, goes_on: impl Fn(&AvsConfig) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    if !config.avss.iter().any(&goes_on) {
        let node = &config.node;
        let urls = [("raft-url", &node.raft_url, &["https", "http"][..]), ("http-url", &node.http_url, &["http"])];
        let wrong = |(key, url, schemes): (&str, &Option<String>, &[&str])| {
            let url = url.as_ref().filter(|url| is_url(url, schemes))?;
            Some(format!("{key}: {}", written::listener_url(url, schemes).err()?))
        };
        let log = node.log.as_ref().filter(|log| crate::logs::unknown_word(log).is_some()).map(|_| LOG.to_owned());
        let mistakes = urls.into_iter().filter_map(wrong).chain(log).chain(unfilled("data-dir", &node.data_dir));
        found.extend(mistakes.map(|why| place(text, "[node]", 0, &why)));
    }
    for (index, avs) in config.avss.iter().enumerate().filter(|(_, avs)| !goes_on(avs)) {
        let functions = avs.transactions.iter().flat_map(|rule| rule.functions.iter().flatten());
        let of_function = functions.filter_map(|function| Some(format!("functions: {}", function.unknown_type()?)));
        let files = [("component", &avs.component), ("manifest", &avs.manifest), ("bls-key", &avs.bls_key)];
        let optional = [
            ("operator-key", &avs.operator_key),
            ("operator-password", &avs.operator_password),
            ("operator-join", &avs.operator_join),
            ("sender-key", &avs.sender_key),
            ("sender-password", &avs.sender_password),
            ("bls-password", &avs.bls_password),
        ];
        let of_files = files
            .into_iter()
            .chain(optional.into_iter().filter_map(|(key, path)| Some((key, path.as_ref()?))))
            .chain(avs.secrets.values().map(|path| ("secrets", path)))
            .filter_map(|(key, path)| unfilled(key, path));
        let joined = avs.join.iter().filter(|url| is_url(url, &["http"]));
        let of_join = joined.filter_map(|url| Some(format!("join: {}", written::listener_url(url, &["http"]).err()?)));
        let of_endpoints = avs
            .endpoints()
            .filter(|(_, list)| list.0.iter().any(|endpoint| endpoint.url.has_variable()))
            .map(|(key, _)| format!("{key}: variables like ${{KEY}} are not filled in here: write the whole URL"));
        let of_cluster = of_expiry(avs, |expiry| matches!(expiry, Expiry::Blocks(_)));
        let mistakes = of_function.chain(of_files).chain(of_join).chain(of_endpoints).chain(of_cluster);
        found.extend(mistakes.map(|why| place_in_avs(text, index, avs, &why)));
        let section = format!("avs[{index}].");
        let addresses = written::mistyped_addresses(text).into_iter();
        found.extend(addresses.filter(|mistake| mistake.key.starts_with(&section)).map(|mistake| mistake.to_string()));
    }
    found
}

/// Finds what release 0.1 takes although it is wrong, and what does not keep an AVS from working. Every AVS runs with it.
pub fn find_slight(text: &str, config: &Config) -> Vec<String> {
    let mut found = Vec::new();
    for (index, avs) in config.avss.iter().enumerate() {
        let of_sender = (avs.sender_password.is_some() && avs.sender_key.is_none())
            .then(|| "sender-password: it needs sender-key; name the key's file, or delete this line".to_owned());
        // Tasks end in time while all operators sign.
        let of_cluster = of_expiry(avs, |expiry| matches!(expiry, Expiry::Ms(_)));
        let of_timers = avs.timers.iter().find(|timer| !(1..=64).contains(&timer.name.len()));
        let of_timers = of_timers.map(|_| "timer: give each timer a name of 1 to 64 bytes".to_owned());
        let mistakes = of_sender.into_iter().chain(of_cluster).chain(of_timers);
        found.extend(mistakes.map(|why| place_in_avs(text, index, avs, &why)));
    }
    found
}

/// Says why the AVS's tasks would expire, if their expiry is of this kind.
fn of_expiry(avs: &AvsConfig, is_of_kind: impl Fn(&Expiry) -> bool) -> Option<Mistake> {
    let settings = avs.cluster.clone()?.settings(avs.registry(), avs.curve).ok()?;
    contradiction(&settings).filter(|_| is_of_kind(&settings.expiry)).map(|why| format!("cluster: {why}"))
}

/// Says what to do about a path with a variable of the shell, unless there is a folder or file of that name.
fn unfilled(key: &str, path: &Path) -> Option<String> {
    let is_variable = |part: std::path::Component<'_>| part.as_os_str().as_encoded_bytes().starts_with(b"$");
    let is_wrong = path.components().any(is_variable) && !path.exists();
    is_wrong
        .then(|| format!("{key}: variables like $HOME are not filled in here: write the whole path, or begin with ~"))
}

fn of_accounts(avs: &AvsConfig) -> Vec<Mistake> {
    let has_key = avs.operator_key.is_some();
    let is_elsewhere = avs.operator.is_some();
    let has_signer = avs.sender_signer.is_some();
    let mistakes = [
        (!has_key && !is_elsewhere, "name the operator's account with `operator`, or its key file with `operator-key`"),
        (has_key && is_elsewhere, "operator-key: `operator` names the account already; delete one of the two"),
        (
            is_elsewhere && !has_signer && avs.sender_key.is_none(),
            "operator: another account must send the transactions; set sender-key or sender-signer",
        ),
        (
            is_elsewhere && !avs.register.is_empty(),
            "register: it needs operator-key; delete it, and run `eigenshift operator register`",
        ),
        (
            is_elsewhere && avs.operator_password.is_some(),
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
    mistakes.into_iter().filter(|(is_made, _)| *is_made).map(|(_, why)| why.to_owned()).collect()
}

fn of_avs(avs: &AvsConfig) -> Vec<Mistake> {
    let mut found = of_accounts(avs);
    if avs.chain_id == 0 {
        found.push("chain-id: give the chain's number, for example 1 for Ethereum".to_owned());
    }
    if avs.poll.is_some_and(|span| span.0.is_zero()) {
        found.push("poll: give more than 0, for example 1s".to_owned());
    }
    for (key, address) in [("service-manager", avs.service_manager), ("registry", avs.registry)] {
        if address == Address::ZERO {
            found.push(format!("{key}: give the contract's address; this one is empty"));
        }
    }
    if let Some(url) = avs.join.iter().find(|url| !is_url(url, &["http"])) {
        found
            .push(format!("join: {url:?} is no URL of a member's public listener; write it like http://10.0.0.1:8101"));
    }
    found.extend(avs.raft_urls().err().map(|why| format!("raft-urls: {why}")));
    if avs.manifest == avs.component {
        found.push("manifest: component names the same file; give the plugin's avs.toml".to_owned());
    }
    if avs.allocate.is_some_and(|percent| !(1..=100).contains(&percent)) {
        found.push("allocate: give 1 to 100 percent".to_owned());
    }
    let has_set = avs.registry_kind == RegistryKind::OperatorSet;
    if has_set && avs.verifier.is_none() {
        found.push("registry-kind: operator-set needs the key verifier".to_owned());
    }
    let of_set = [
        ("verifier", avs.verifier.is_some()),
        ("operator-set", avs.operator_set != 0),
        ("eigenlayer-avs", avs.eigenlayer_avs.is_some()),
        ("source-rpc", avs.source_rpc.is_some()),
        ("allocate", avs.allocate.is_some()),
    ];
    for (key, _) in of_set.iter().filter(|(_, is_given)| *is_given && !has_set) {
        found.push(format!("{key}: it needs registry-kind = \"operator-set\""));
    }
    if avs.registry_kind != RegistryKind::OperatorRegistry && avs.curve != Curve::Bn254 {
        found.push("curve: EigenLayer's contracts take keys over bn254 only".to_owned());
    }
    if avs.publishers().len() > 64 {
        found.push("publishers: give 64 at most".to_owned());
    }
    found.extend(provided::check(avs).err());
    // The curve is checked above.
    let settings = avs.cluster.clone().unwrap_or_default().settings(avs.registry(), Curve::Bn254);
    found.extend(settings.err().map(|why| format!("cluster: {why}")));
    found
}
