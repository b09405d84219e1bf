//! The descriptor: the file that an AVS team publishes so that operators can join with one command.
//!
//! It is written by another party, so it holds only facts about the AVS. Paths, endpoints, limits and allocations belong to the operator,
//! and have no key here. Nor do permissions: they are read from the pinned release, so a descriptor cannot understate them.

use eigenshift_bls::Curve;
use eigenshift_config::toml::{TomlError, TomlErrorKind, from_str_strict, line_of};
use eigenshift_config::{listener_url, mistyped_addresses, text};
use eigenshift_env::files::decode;
use eigenshift_ledger::Publishers;
use eigenshift_types::{Address, AvsId, B256, ClusterId, Printable, RegistryKind, Service};
use serde::Deserialize;
use toml::Value;

use crate::Source;

/// Maximum size of a descriptor.
pub const MAX_DESCRIPTOR_BYTES: usize = 64 * 1024;
/// Maximum number of URLs in `join`.
pub const MAX_MEMBER_URLS: usize = 16;
/// The format of a descriptor that needs no later key.
pub const FORMAT: u32 = 1;
/// The format that adds `publisher-threshold` and `rewards-coordinator`.
const THRESHOLD_FORMAT: u32 = 2;
/// The format that adds the kind `stake-registry`.
pub const NEWEST_FORMAT: u32 = 3;

/// The ledger's limit.
const MAX_PUBLISHERS: usize = 64;
/// Longer text in a message is truncated.
const MAX_SHOWN_CHARS: usize = 512;

/// A checked descriptor. Keys that `[[avs]]` also has mean the same in both.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Descriptor {
    /// [`FORMAT`] to [`NEWEST_FORMAT`]. [`Descriptor::to_toml`] ignores it, and writes the oldest format that has the keys in use.
    pub format: u32,
    /// Name of the AVS.
    pub id: AvsId,
    /// EIP-155 id of the AVS's chain.
    pub chain_id: u64,
    /// The contract that the plugin works with.
    #[serde(with = "text")]
    pub service_manager: Address,
    /// The contract that holds the operators' keys and stakes.
    #[serde(with = "text")]
    pub registry: Address,
    /// The kind of contract at `registry`.
    #[serde(default)]
    pub registry_kind: RegistryKind,
    /// The block in which an ECDSA stake registry was deployed.
    pub registry_block: Option<u64>,
    /// The certificate verifier of an operator set with tables, or the follower of a stake registry on another chain.
    #[serde(default, with = "text")]
    pub verifier: Option<Address>,
    /// Number of the operator set within the AVS.
    #[serde(default)]
    pub operator_set: u32,
    /// The address that EigenLayer knows as the AVS, if it is not the service manager.
    #[serde(default, with = "text")]
    pub eigenlayer_avs: Option<Address>,
    /// EigenLayer's `RewardsCoordinator`, on the chain where operators register. Only for operator sets.
    #[serde(default, with = "text")]
    pub rewards_coordinator: Option<Address>,
    /// Curve of the operators' BLS keys.
    #[serde(default)]
    pub curve: Curve,
    /// Whether nodes sign only tasks that contract events trigger.
    #[serde(default)]
    pub events_only: bool,
    /// `None` before the cluster is bootstrapped.
    #[serde(default, with = "text")]
    pub cluster_id: Option<ClusterId>,
    /// Public URLs of members, each with its port. Only their syntax is checked: they may name private addresses.
    #[serde(default)]
    pub join: Vec<String>,
    /// The accounts that may sign releases. There is at least one.
    #[serde(with = "text")]
    pub publishers: Vec<Address>,
    /// How many of `publishers` must sign a release.
    #[serde(default = "default_threshold")]
    pub publisher_threshold: u32,
    /// Digest of the cluster's first bundle, for which the ledger has no signature.
    #[serde(default, with = "text")]
    pub first_bundle: Option<B256>,
    /// The release that an operator consents to. Always pinned.
    #[serde(with = "text")]
    pub plugin: Source,
    /// Where nodes look for new releases. Never pinned, and never a file.
    #[serde(default, with = "text")]
    pub channel: Option<Source>,
    /// The keys of `[avs.cluster]` for the bootstrap node, except `publishers` and `publisher-threshold`. The `eigenshift` program
    /// checks them.
    #[serde(default)]
    pub cluster: Option<toml::Table>,
}

/// Returns the oldest format that has this kind of registry, and the keys of format 2 if they are needed.
#[must_use]
pub const fn oldest_format(kind: RegistryKind, needs_format_2: bool) -> u32 {
    match kind {
        RegistryKind::StakeRegistry => NEWEST_FORMAT,
        _ if needs_format_2 => THRESHOLD_FORMAT,
        _ => FORMAT,
    }
}

const fn default_threshold() -> u32 {
    1
}

/// Why a descriptor is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DescriptorError {
    /// The descriptor is longer than 64 KiB, or is not text.
    #[error("a descriptor is UTF-8 text of at most {MAX_DESCRIPTOR_BYTES} bytes: check its path or URL")]
    NotText,
    /// The descriptor was written for another release of EigenShift.
    #[error(
        "the descriptor has format {0}, and this release reads formats {FORMAT} to {NEWEST_FORMAT}: upgrade eigenshift"
    )]
    Format(u32),
    /// The descriptor has a key that does not exist, or that only an operator may set, such as `rpc`, `bls-key`, `max-spending-per-day` or
    /// `allocate`.
    #[error(
        "descriptor line {line}: a descriptor cannot set `{key}`; paths, endpoints, limits and allocations are the operator's choice: ask \
         the AVS's team to correct or delete the line"
    )]
    Key {
        /// Counted from 1.
        line: usize,
        /// The refused key, escaped.
        key: String,
    },
    /// The descriptor is not valid TOML, lacks a key, or has an invalid value, such as a `plugin` without a digest.
    #[error("descriptor {0}")]
    Invalid(String),
}

impl DescriptorError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotText | Self::Invalid(_) => "descriptor-invalid",
            Self::Format(_) => "descriptor-format",
            Self::Key { .. } => "descriptor-key",
        }
    }
}

impl From<TomlError> for DescriptorError {
    fn from(error: TomlError) -> Self {
        match error.kind {
            TomlErrorKind::Unknown(_) => Self::Key { line: error.line, key: printable(&error.key) },
            _ => Self::Invalid(printable(&error.to_string())),
        }
    }
}

/// Makes another party's text safe for a terminal: escapes everything but printable ASCII, and truncates it.
#[must_use]
pub fn printable(text: &str) -> String {
    Printable::Ascii.excerpt(text, MAX_SHOWN_CHARS)
}

fn quoted(value: &impl ToString) -> Value {
    Value::String(value.to_string())
}

fn list<T: ToString>(values: &[T]) -> Option<Value> {
    (!values.is_empty()).then(|| Value::Array(values.iter().map(quoted).collect()))
}

impl Descriptor {
    /// Parses and checks a descriptor.
    pub fn parse(bytes: &[u8]) -> Result<Self, DescriptorError> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let text = (bytes.len() <= MAX_DESCRIPTOR_BYTES).then(|| decode(bytes).ok()).flatten();
        let text = &*text.ok_or(DescriptorError::NotText)?;
        // Another format has other keys, so report the format first.
        let Header { format } = from_str_strict(text)?;
        if !(FORMAT..=NEWEST_FORMAT).contains(&format) {
            return Err(DescriptorError::Format(format));
        }
        let mut descriptor: Self = from_str_strict(text)?;
        if let Some(error) = mistyped_addresses(text).into_iter().next() {
            return Err(error.into());
        }
        let invalid = |key: &str, fix: String| TomlError {
            line: line_of(text, key).unwrap_or(1),
            key: key.to_owned(),
            kind: TomlErrorKind::Value(fix),
        };
        // Format 1 lacks these keys, so it refuses them even with their default values.
        for key in ["publisher-threshold", "rewards-coordinator"] {
            if format == FORMAT && text.parse::<toml::Table>().is_ok_and(|table| table.contains_key(key)) {
                return Err(invalid(key, "it needs format = 2".to_owned()).into());
            }
        }
        if let Some((key, fix)) = descriptor.problem() {
            return Err(invalid(key, fix.to_owned()).into());
        }
        for url in &mut descriptor.join {
            *url = listener_url(url, &["http"]).map_err(|why| invalid("join", why.to_string()))?;
        }
        Ok(descriptor)
    }

    /// Returns the first key with an invalid value, and how to correct it.
    fn problem(&self) -> Option<(&'static str, &'static str)> {
        const ZERO_ADDRESS: &str = "give the contract's address; this is the zero address";
        const NEEDS_SET: &str = "it needs registry-kind = \"operator-set\"";
        let has_tables = self.registry_kind.has_tables();
        let is_set = self.registry_kind.has_operator_set();
        let is_stake_registry = self.registry_kind == RegistryKind::EcdsaStakeRegistry;
        let is_eigenlayer = self.registry_kind != RegistryKind::OperatorRegistry;
        let problems = [
            (self.chain_id == 0 || i64::try_from(self.chain_id).is_err(), "chain-id", "give the chain's number"),
            (self.service_manager.is_zero(), "service-manager", ZERO_ADDRESS),
            (self.registry.is_zero(), "registry", ZERO_ADDRESS),
            (has_tables && self.verifier.is_none(), "registry-kind", "operator-set needs the key verifier"),
            (!is_set && self.verifier.is_some(), "verifier", NEEDS_SET),
            (!is_set && self.operator_set != 0, "operator-set", NEEDS_SET),
            (!is_set && self.rewards_coordinator.is_some(), "rewards-coordinator", NEEDS_SET),
            (self.rewards_coordinator == Some(Address::ZERO), "rewards-coordinator", ZERO_ADDRESS),
            (!is_set && !is_stake_registry && self.eigenlayer_avs.is_some(), "eigenlayer-avs", NEEDS_SET),
            (
                is_stake_registry && self.registry_block.is_none(),
                "registry-kind",
                "ecdsa-stake-registry needs the key registry-block",
            ),
            (
                !is_stake_registry && self.registry_block.is_some(),
                "registry-block",
                "it needs registry-kind = \"ecdsa-stake-registry\"",
            ),
            (
                self.registry_block.is_some_and(|block| i64::try_from(block).is_err()),
                "registry-block",
                "give a block's number",
            ),
            (
                self.registry_kind.is_ecdsa() && self.curve != Curve::default(),
                "curve",
                "it applies only to BLS keys: delete this line",
            ),
            (is_eigenlayer && self.curve != Curve::Bn254, "curve", "EigenLayer's contracts accept only bn254 keys"),
            (self.join.len() > MAX_MEMBER_URLS, "join", "give 16 URLs at most"),
            (!(1..=MAX_PUBLISHERS).contains(&self.publishers.len()), "publishers", "give 1 to 64 accounts"),
            (
                !Publishers::new(&self.publishers, self.publisher_threshold).is_valid(),
                "publisher-threshold",
                "give 1 to the number of distinct publishers",
            ),
            (
                !self.plugin.is_pinned(),
                "plugin",
                "pin the release: write oci://HOST/NAME@sha256:DIGEST, as `eigenshift plugin push` prints it, or an https URL that \
                 ends with #sha256=DIGEST",
            ),
            (
                self.channel.as_ref().is_some_and(|channel| channel.is_file() || channel.is_pinned()),
                "channel",
                "write oci://HOST/NAME:TAG, or an https URL without a digest",
            ),
            (
                self.cluster.as_ref().is_some_and(|cluster| cluster.contains_key("publishers")),
                "cluster.publishers",
                "the key publishers above [cluster] sets them: delete this line",
            ),
            (
                self.cluster.as_ref().is_some_and(|cluster| cluster.contains_key("publisher-threshold")),
                "cluster.publisher-threshold",
                "move this line above [cluster]",
            ),
        ];
        problems.into_iter().find(|(applies, ..)| *applies).map(|(_, key, fix)| (key, fix))
    }

    /// Returns the AVS that releases must be signed for.
    #[must_use]
    pub fn service(&self) -> Service {
        Service { avs: self.id.clone(), chain_id: self.chain_id, service_manager: self.service_manager }
    }

    /// Returns the descriptor as TOML. Equal descriptors give equal text.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let has_threshold = self.publisher_threshold != default_threshold();
        let format = oldest_format(self.registry_kind, has_threshold || self.rewards_coordinator.is_some());
        let entries = [
            ("format", Some(Value::Integer(format.into()))),
            ("id", Some(quoted(&self.id))),
            ("chain-id", i64::try_from(self.chain_id).ok().map(Value::Integer)),
            ("service-manager", Some(quoted(&self.service_manager))),
            ("registry", Some(quoted(&self.registry))),
            ("registry-kind", Some(quoted(&self.registry_kind.name()))),
            ("registry-block", self.registry_block.and_then(|block| i64::try_from(block).ok()).map(Value::Integer)),
            ("verifier", self.verifier.as_ref().map(quoted)),
            ("operator-set", (self.operator_set != 0).then(|| Value::Integer(self.operator_set.into()))),
            ("eigenlayer-avs", self.eigenlayer_avs.as_ref().map(quoted)),
            ("rewards-coordinator", self.rewards_coordinator.as_ref().map(quoted)),
            ("curve", (self.curve != Curve::default()).then(|| quoted(&self.curve.to_string().to_lowercase()))),
            ("events-only", self.events_only.then_some(Value::Boolean(true))),
            ("cluster-id", self.cluster_id.as_ref().map(quoted)),
            ("join", list(&self.join)),
            ("publishers", list(&self.publishers)),
            ("publisher-threshold", has_threshold.then(|| Value::Integer(self.publisher_threshold.into()))),
            ("first-bundle", self.first_bundle.as_ref().map(quoted)),
            ("plugin", Some(quoted(&self.plugin))),
            ("channel", self.channel.as_ref().map(quoted)),
        ];
        let mut text: String =
            entries.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", value?))).collect();
        if let Some(cluster) = &self.cluster {
            let section = toml::Table::from_iter([("cluster".to_owned(), Value::Table(cluster.clone()))]);
            text.push_str(&format!("\n{section}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minimal() -> String {
        format!(
            "format = 1\nid = \"oracle\"\nchain-id = 8453\nservice-manager = \"{}\"\nregistry = \"{}\"\npublishers = [\"{}\"]\n\
             plugin = \"oci://registry.example.org/team/oracle@sha256:{}\"\n",
            Address::repeat_byte(1),
            Address::repeat_byte(2),
            Address::repeat_byte(3),
            "ab".repeat(32)
        )
    }

    fn refused(text: &str) -> DescriptorError {
        Descriptor::parse(text.as_bytes()).unwrap_err()
    }

    #[test]
    fn every_kind_of_descriptor_survives_rendering() {
        let address = Address::repeat_byte(4);
        let digest = B256::repeat_byte(5);
        for more in [
            String::new(),
            "curve = \"bls12-381\"\nevents-only = true".to_owned(),
            "registry-kind = \"middleware\"\n[cluster]\nquorums = [0, 1]\n\"a \\\"b\" = \"c\\\"\\nd = 1\"".to_owned(),
            format!(
                "registry-kind = \"operator-set\"\nverifier = \"{address}\"\noperator-set = 2\neigenlayer-avs = \"{address}\""
            ),
            format!(
                "cluster-id = \"{digest}\"\nfirst-bundle = \"{digest}\"\njoin = [\"http://one.example.org\"]\n\
                 channel = \"oci://registry.example.org/team/oracle:mainnet\""
            ),
        ] {
            let descriptor = Descriptor::parse((minimal() + &more).as_bytes()).unwrap();
            assert_eq!(Descriptor::parse(descriptor.to_toml().as_bytes()).unwrap(), descriptor, "{more}");
        }
    }

    #[test]
    fn local_and_unknown_keys_are_refused_by_name_and_line() {
        for key in
            ["rpc", "component", "bls-key", "max-spending-per-day", "allocate", "channel-addresses", "grants", "chanel"]
        {
            let error = refused(&format!("{}{key} = \"1\"", minimal()));
            assert_eq!(error, DescriptorError::Key { line: 8, key: key.to_owned() });
        }
    }

    #[test]
    fn the_plugin_must_be_pinned() {
        let text = minimal();
        let (before, _) = text.split_once("plugin =").unwrap();
        for source in
            ["oci://registry.example.org/team/oracle:main", "https://example.org/release.wasm", "release.wasm"]
        {
            let error = refused(&format!("{before}plugin = \"{source}\"")).to_string();
            assert!(error.contains("line 7 (plugin): pin the release"), "{source}: {error}");
        }
    }

    #[test]
    fn an_invalid_value_is_refused_with_its_line() {
        let many_members = format!("join = [{}]", "\"http://one.example.org\", ".repeat(MAX_MEMBER_URLS + 1));
        for line in [
            "channel = \"release.wasm\"",
            "join = [\"http://one.example.org/admin\"]",
            "join = [\"http://user:password@one.example.org\"]",
            "join = \"http://one.example.org\"",
            many_members.as_str(),
            "registry-kind = \"operator-set\"",
            "operator-set = 1",
            "cluster = { publishers = [] }",
            "cluster-id = \"0x12\"",
        ] {
            let error = refused(&(minimal() + line));
            assert!(error.code() == "descriptor-invalid" && error.to_string().contains("line 8"), "{line}: {error}");
        }
    }

    #[test]
    fn another_format_is_reported_before_its_keys() {
        assert_eq!(refused("new-key = 1\nformat = 4"), DescriptorError::Format(4));
    }

    /// A descriptor of format 2 with two publishers. `more` begins on line 8.
    fn newest(more: &str) -> String {
        let publishers = format!("publishers = [\"{}\", ", Address::repeat_byte(4));
        minimal().replace("format = 1", "format = 2").replace("publishers = [", &publishers) + more
    }

    #[test]
    fn format_2_is_written_only_if_one_of_its_keys_is_needed() {
        let address = Address::repeat_byte(5);
        let rewards =
            format!("registry-kind = \"operator-set\"\nverifier = \"{address}\"\nrewards-coordinator = \"{address}\"");
        for (more, format) in [("publisher-threshold = 1", 1), ("publisher-threshold = 2", 2), (rewards.as_str(), 2)] {
            let descriptor = Descriptor::parse(newest(more).as_bytes()).unwrap();
            let written = Descriptor::parse(descriptor.to_toml().as_bytes()).unwrap();
            assert_eq!(written, Descriptor { format, ..descriptor }, "{more}");
        }
    }

    #[test]
    fn the_keys_of_format_2_are_checked() {
        let rewards = format!("rewards-coordinator = \"{}\"", Address::repeat_byte(5));
        for (text, fix) in [
            (minimal() + "publisher-threshold = 1", "line 8 (publisher-threshold): it needs format = 2"),
            (newest("publisher-threshold = 0"), "line 8 (publisher-threshold): give 1 to"),
            (newest("publisher-threshold = 3"), "line 8 (publisher-threshold): give 1 to"),
            (newest("[cluster]\npublisher-threshold = 2"), "above [cluster]"),
            (newest(&rewards), "line 8 (rewards-coordinator): it needs registry-kind"),
        ] {
            let error = refused(&text).to_string();
            assert!(error.contains(fix), "{error}");
        }
    }

    #[test]
    fn errors_are_short_and_have_no_control_characters() {
        let error = refused(&format!("{}\"\\u001b[2J{}\" = 1", minimal(), "x".repeat(10_000))).to_string();
        assert!(error.len() < 1000 && !error.contains(char::is_control), "{error:?}");
        assert_eq!(refused(&" ".repeat(MAX_DESCRIPTOR_BYTES + 1)), DescriptorError::NotText);
        assert_eq!(Descriptor::parse(b"\xff"), Err(DescriptorError::NotText));
    }

    #[test]
    fn a_descriptor_is_the_same_in_each_encoding_that_editors_use() {
        let marked = format!("\u{feff}{}", minimal());
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let plain = Descriptor::parse(minimal().as_bytes()).unwrap();
        assert_eq!([marked.as_bytes(), &wide].map(|bytes| Descriptor::parse(bytes).unwrap()), [plain.clone(), plain]);
    }
}
