//! Composes the `[[avs]]` section and `[node]` from the descriptor, the release and the flags. Writes nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use eigenshift_config::toml::from_str;
use eigenshift_plugin::manifest::{Receiver, TransactionRule};
use eigenshift_release::descriptor::{Descriptor, printable};
use eigenshift_service::check;
use eigenshift_service::config::edit::{Document, path_value, section_text};
use eigenshift_service::config::{AvsConfig, NodeConfig};
use eigenshift_service::join::{JoinError, Review};
use eigenshift_types::Address;
use eigenshift_types::RegistryKind;
use serde::Deserialize;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, Value, value};

use super::args::{JoinArgs, NodeFlags};
use super::files::{self, Folder};
use crate::CliError;

const RAFT_PORT: u16 = 7100;
const HTTP_PORT: u16 = 8100;
const ADMIN_PORT: u16 = 7190;

fn list<T: ToString>(values: impl IntoIterator<Item = T>) -> Item {
    value(values.into_iter().map(|text| text.to_string()).collect::<Array>())
}

fn flags_error(why: &str) -> JoinError {
    JoinError::Flags(printable(why))
}

/// A new `[[avs]]` section.
pub(super) struct Section(Table);

impl Section {
    /// Returns the section without the plugin's permissions. Blocks, because it reads the secrets.
    pub fn new(args: &JoinArgs, descriptor: &Descriptor, folder: &Folder) -> Result<Self, CliError> {
        let mut described = descriptor.clone();
        if !args.member.is_empty() {
            described.join.clone_from(&args.member);
        }
        described.cluster = args.bootstrap.then(|| described.cluster.take().unwrap_or_default());
        if let Some(cluster) = &mut described.cluster {
            let publishers: Vec<String> = descriptor.publishers.iter().map(ToString::to_string).collect();
            cluster.insert("publishers".to_owned(), publishers.into());
            if descriptor.publisher_threshold > 1 {
                cluster.insert("publisher-threshold".to_owned(), i64::from(descriptor.publisher_threshold).into());
            }
        }
        let described: DocumentMut =
            described.to_toml().parse().map_err(|_| flags_error("the descriptor cannot be copied"))?;
        let mut table = Table::new();
        for (key, item) in described.iter().filter(|(key, _)| !["format", "plugin"].contains(key)) {
            table.insert(key, item.clone());
        }
        table.insert("rpc", list(&args.rpc));
        if let Some(poll) = &args.poll {
            table.insert("poll", value(poll.as_str()));
        }
        if !args.source_rpc.is_empty() {
            table.insert("source-rpc", list(&args.source_rpc));
        }
        if let Some(percent) = args.allocate {
            table.insert("allocate", value(i64::from(percent)));
        }
        let has_channel = descriptor.channel.is_some();
        if let Some(every) = &args.channel_every {
            if !has_channel {
                return Err(flags_error("the descriptor names no channel: omit --channel-every").into());
            }
            table.insert("channel-every", value(every.as_str()));
        }
        if has_channel && !args.channel_addresses.is_empty() {
            table.insert("channel-addresses", list(&args.channel_addresses));
        }
        if !args.http_addresses.is_empty() {
            table.insert("http-addresses", list(&args.http_addresses));
        }
        if let Some(time) = &args.max_time {
            table.insert("max-time", value(time.as_str()));
        }
        if let Some(calls) = args.max_concurrent_calls {
            table.insert("max-concurrent-calls", value(i64::from(calls)));
        }
        if let Some(requests) = args.max_http_requests_per_day {
            table.insert("max-http-requests-per-day", value(i64::from(requests)));
        }
        table.insert("operator", value(args.operator.to_string()));
        let (key_name, password_name) = if descriptor.registry_kind.is_ecdsa() {
            ("signing-key", "signing-password")
        } else {
            ("bls-key", "bls-password")
        };
        let own_files = [
            ("operator-join", files::AUTHORIZATION),
            ("component", files::COMPONENT),
            ("manifest", files::MANIFEST),
            (key_name, files::signing_key(descriptor.registry_kind)),
            ("sender-key", files::SENDER_KEY),
        ];
        for (key, name) in own_files {
            table.insert(key, value(folder.configured(name)?));
        }
        let needs_upkeep = descriptor.registry_kind == RegistryKind::StakeRegistry;
        if needs_upkeep {
            table.insert("upkeep-key", value(folder.configured(files::UPKEEP_KEY)?));
        }
        if args.share_bls_key {
            table.insert("share-bls-key", value(true));
        }
        let named_files = [
            ("upkeep-password", args.sender_password.as_deref().filter(|_| needs_upkeep)),
            (key_name, args.bls_key.as_deref()),
            (password_name, args.bls_password.as_deref()),
            ("sender-key", args.sender_key.as_deref()),
            ("sender-password", args.sender_password.as_deref()),
            ("channel-credentials", args.channel_credentials.as_deref().filter(|_| has_channel)),
        ];
        for (key, path) in named_files {
            if let Some(path) = path {
                table.insert(key, value(path_value(path)?));
            }
        }
        table.insert("grants", value(Array::new()));
        args.provided.inputs().apply(&mut table)?;
        if !args.chain_rpc.is_empty() {
            table.insert("chain", Item::ArrayOfTables(source_chains(&args.chain_rpc)?));
        }
        Ok(Self(table))
    }

    /// Adds what the checks found: the cluster's id, and exactly the permissions that the plugin asks for.
    pub fn complete(&mut self, args: &JoinArgs, descriptor: &Descriptor, review: &Review) -> Result<(), JoinError> {
        if let Some((id, _)) = review.cluster {
            self.0.insert("cluster-id", value(id.to_string()));
        }
        // The cluster may roll back to the pinned version, and it may be the first one.
        if descriptor.first_bundle.is_none() && review.bundle.digest() != review.pinned_digest {
            self.0.insert("first-bundle", value(review.pinned_digest.to_string()));
        }
        self.0.insert("grants", list(&review.manifest.imports));
        let is_registry = descriptor.service_manager == descriptor.registry;
        let rules = transactions(review.bundle.manifest(), &review.manifest.transactions, &args.contract, is_registry)?;
        if !rules.is_empty() {
            self.0.insert("transactions", Item::ArrayOfTables(rules));
        }
        Ok(())
    }

    pub fn text(&self) -> String {
        section_text(&self.0)
    }

    /// Relative paths stay relative.
    pub fn parse(&self) -> Result<AvsConfig, JoinError> {
        #[derive(Deserialize)]
        struct Sections {
            avs: [AvsConfig; 1],
        }
        let Sections { avs: [avs] } =
            from_str(&self.text()).map_err(|why| flags_error(&format!("the new section, {why}")))?;
        Ok(avs)
    }

    /// Adds the section and the keys of `[node]` to the document, and validates the result.
    pub fn add_to(&self, document: &mut Document, flags: &NodeFlags) -> Result<NodeConfig, CliError> {
        set_node(document, flags)?;
        document.append(&self.0)?;
        let node = document.parse()?.node;
        let lacks_url = (node.raft_url.is_none() && node.raft.ip().is_unspecified())
            || (node.http_url.is_none() && node.http.ip().is_unspecified());
        if lacks_url {
            return Err(flags_error(
                "say how other members reach this node: give --host, or --raft-url and --http-url, or --outbound-only",
            )
            .into());
        }
        document.check()?;
        match check::node_section_errors(&document.text(), &node).into_iter().next() {
            Some(why) => Err(document.invalid(why).into()),
            None => Ok(node),
        }
    }
}

/// Sets up `[node]` of a node without AVSs. The package installs such a configuration.
fn set_node(document: &mut Document, flags: &NodeFlags) -> Result<(), CliError> {
    let is_in_use = !document.ids().is_empty();
    let before = document.text();
    let address = |address: Option<SocketAddr>| address.map(|address| Value::from(address.to_string()));
    let is_outbound = flags.outbound_only || document.has_node_key("outbound-only");
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let listen = flags.host.as_ref().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |host| host.listen);
    let default_address = |ip: IpAddr, port: u16| SocketAddr::new(ip, port + flags.port_offset.unwrap_or(0));
    let raft = default_address(listen, RAFT_PORT);
    let http = default_address(if is_outbound { loopback } else { listen }, HTTP_PORT);
    let configured = document.parse().ok().map(|config| config.node);
    let url = |scheme: &str, listener: SocketAddr| {
        flags.host.as_ref().map(|host| format!("{scheme}://{}:{}", host.name, listener.port()))
    };
    let raft_url = url("https", flags.raft.or(configured.as_ref().map(|node| node.raft)).unwrap_or(raft));
    let http_url = url("http", flags.http.or(configured.as_ref().map(|node| node.http)).unwrap_or(http));
    let keys = [
        ("data-dir", flags.data_dir.as_deref().map(path_value).transpose()?, Some(Value::from("data"))),
        ("raft", address(flags.raft), address((!is_outbound).then_some(raft))),
        ("http", address(flags.http), address(Some(http))),
        ("admin", address(flags.admin), address(Some(default_address(loopback, ADMIN_PORT)))),
        ("raft-url", flags.raft_url.clone().or(raft_url).map(Value::from), None),
        ("http-url", flags.http_url.clone().or(http_url).map(Value::from), None),
        ("outbound-only", flags.outbound_only.then(|| Value::from(true)), None),
    ];
    for (key, given, default) in keys {
        let default = default.filter(|_| !is_in_use && !document.has_node_key(key));
        if let Some(value) = given.or(default) {
            document.set_node_key(key, value);
        }
        if is_in_use && document.text() != before {
            return Err(
                flags_error(&format!("--{key} differs from [node], which other AVSs use: omit the flag")).into()
            );
        }
    }
    Ok(())
}

/// Returns the `[[avs.chain]]` for the values of `--chain-rpc`. The error omits the value, which may hold an access key.
fn source_chains(flags: &[String]) -> Result<ArrayOfTables, JoinError> {
    let mut urls: BTreeMap<i64, Vec<&str>> = BTreeMap::new();
    for flag in flags {
        let pair = flag.split_once('=').and_then(|(id, url)| Some((id.parse::<i64>().ok().filter(|id| *id > 0)?, url)));
        let (id, url) =
            pair.ok_or_else(|| flags_error("--chain-rpc: write the chain's id, = and the endpoint's URL"))?;
        urls.entry(id).or_default().push(url);
    }
    let mut tables = ArrayOfTables::new();
    for (id, urls) in urls {
        let mut table = Table::new();
        table.insert("id", value(id));
        table.insert("rpc", list(urls));
        tables.push(table);
    }
    Ok(tables)
}

/// Returns the `[[avs.transactions]]` that grant the rules of a manifest. `contracts` are the operator's choices for `any`.
fn transactions(
    manifest: &str,
    rules: &[TransactionRule],
    contracts: &[Address],
    is_registry: bool,
) -> Result<ArrayOfTables, JoinError> {
    // A parsed rule does not expose the signatures of its functions.
    #[derive(Default, Deserialize)]
    struct Written {
        #[serde(default)]
        transactions: Vec<WrittenRule>,
    }
    #[derive(Deserialize)]
    struct WrittenRule {
        functions: Option<Vec<String>>,
    }
    let written: Written = from_str(manifest).unwrap_or_default();
    let mut tables = ArrayOfTables::new();
    for (rule, written) in rules.iter().zip(written.transactions) {
        // The default rule needs no grant. If the service manager is the registry, writing it would let the plugin deregister the operator.
        if *rule == TransactionRule::default() && (is_registry || rules.len() == 1) {
            continue;
        }
        let receivers = match rule.receiver {
            Receiver::ServiceManager => vec!["service-manager".to_owned()],
            Receiver::Contract(address) => vec![address.to_string()],
            Receiver::Any if contracts.is_empty() => {
                return Err(JoinError::Needs(
                    "the plugin sends transactions to a contract that the operator chooses".to_owned(),
                ));
            }
            Receiver::Any => contracts.iter().map(ToString::to_string).collect(),
        };
        for receiver in receivers {
            let mut table = Table::new();
            table.insert("contract", value(receiver));
            if let Some(functions) = &written.functions {
                table.insert("functions", list(functions));
            }
            if !rule.max_value.0.is_zero() {
                table.insert("max-value", value(rule.max_value.to_string()));
            }
            tables.push(table);
        }
    }
    Ok(tables)
}

#[cfg(test)]
mod tests {
    use eigenshift_plugin::Manifest;
    use eigenshift_service::config::{ChainConfig, TransactionConfig};

    use super::*;

    fn granted(rules: &str, contracts: &[Address], is_registry: bool) -> Result<Vec<TransactionRule>, JoinError> {
        let text = format!("name = \"a\"\nversion = \"1\"\nworld = \"0.1\"\n{rules}");
        let tables = transactions(&text, &Manifest::parse(&text).unwrap().transactions, contracts, is_registry)?;
        let rule = |table: &Table| {
            let TransactionConfig { contract, functions, max_value } = from_str(&table.to_string()).unwrap();
            TransactionRule { receiver: contract, functions, max_value }
        };
        Ok(tables.iter().map(rule).collect())
    }

    #[test]
    fn the_endpoints_of_a_source_chain_share_one_section_and_no_error_shows_them() {
        let flags = ["10=https://a.example/?key=1", "1=https://b.example", "10=https://c.example"].map(str::to_owned);
        let summary = |table: &Table| {
            let ChainConfig { id, rpc } = from_str(&table.to_string()).unwrap();
            (id, rpc.0.len())
        };
        assert_eq!(source_chains(&flags).unwrap().iter().map(summary).collect::<Vec<_>>(), [(1, 1), (10, 2)]);
        let error = source_chains(&["https://a.example/?key=s3cr3t".to_owned()]).unwrap_err();
        assert!(error.code() == "join-flags" && !error.to_string().contains("s3cr3t"), "{error}");
    }

    #[test]
    fn a_host_gives_both_urls_with_the_ports_of_the_listeners() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            flags: NodeFlags,
        }
        let folder = tempfile::tempdir().unwrap();
        for (line, expected) in [
            ("--host a.example", "0.0.0.0:7100 https://a.example:7100 http://a.example:8100 7190"),
            ("--host ::1 --port-offset 2", "[::1]:7102 https://[::1]:7102 http://[::1]:8102 7192"),
            ("--host a.example --raft 10.0.0.1:9", "10.0.0.1:9 https://a.example:9 http://a.example:8100 7190"),
        ] {
            let Line { flags } = clap::Parser::try_parse_from(["join"].into_iter().chain(line.split(' '))).unwrap();
            let mut document = Document::open(&folder.path().join("node.toml")).unwrap();
            set_node(&mut document, &flags).unwrap();
            let node = document.parse().unwrap().node;
            let urls = [node.raft_url.unwrap(), node.http_url.unwrap()].join(" ");
            assert_eq!(format!("{} {urls} {}", node.raft, node.admin.unwrap().port()), expected);
        }
    }

    #[test]
    fn exactly_the_listed_transactions_are_granted() {
        let chosen = Address::repeat_byte(7);
        let any = "[[transactions]]\ncontract = \"any\"\nfunctions = [\"pay(uint256)\"]\nmax-value = \"20 gwei\"\n";
        let expected = TransactionRule {
            receiver: Receiver::Contract(chosen),
            functions: Some(vec!["pay(uint256)".parse().unwrap()]),
            max_value: "20 gwei".parse().unwrap(),
        };
        assert!(granted("", &[chosen], false).unwrap().is_empty());
        assert_eq!(granted(any, &[], false).unwrap_err().code(), "join-needs");
        let both = format!("{any}[[transactions]]\ncontract = \"service-manager\"");
        assert_eq!(granted(&both, &[chosen], false).unwrap(), [expected.clone(), TransactionRule::default()]);
        assert_eq!(granted(&both, &[chosen], true).unwrap(), [expected]);
    }
}
