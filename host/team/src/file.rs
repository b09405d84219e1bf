//! The launch file: everything that a team decides before its AVS exists.

mod check;
pub mod draft;
pub(crate) mod presets;

use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_chain::registry::snapshots::Terms;
use eigenshift_config::lookalikes::{Lookalike, replace_with_ascii};
use eigenshift_config::toml::{TomlError, from_str};
use eigenshift_config::{FromText, ValueError, text};
use eigenshift_env::files::{file_error, read_text};
use eigenshift_release::Source;
use eigenshift_types::{Address, Amount, AvsId, RegistryKind};
use serde::{Deserialize, Deserializer};

use crate::TeamError;

const MAX_FILE_BYTES: u64 = 256 * 1024;

/// A checked launch file. Keys that a descriptor also has mean the same in both.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LaunchFile {
    pub id: AvsId,
    /// EIP-155 id of the chain that gets the answers.
    pub chain_id: u64,
    /// The account or Safe that owns every contract. EigenLayer knows the AVS by this address.
    #[serde(with = "text")]
    pub owner: Address,
    /// `stake-registry`, `operator-set`, `ecdsa-operator-set` or `operator-registry`.
    pub registry_kind: RegistryKind,
    #[serde(with = "text")]
    pub publishers: Vec<Address>,
    pub(crate) publisher_threshold: Option<u32>,
    #[serde(default, with = "text")]
    pub channel: Option<Source>,
    #[serde(default = "yes")]
    pub events_only: bool,
    pub contract: Contract,
    #[serde(default)]
    pub fees: FeeTerms,
    /// Present exactly for operator sets.
    pub eigenlayer: Option<EigenLayer>,
    /// The operators that the launch admits.
    #[serde(default)]
    pub operators: Vec<Operator>,
    /// The descriptor's `[cluster]`.
    pub cluster: Option<toml::Table>,
}

/// The fields of `Terms` and `FeePrices` in `contracts/avs/Fees.sol`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct FeeTerms {
    pub answer_gas: Option<u32>,
    #[serde(with = "text")]
    pub min_gas_price: Option<Amount>,
    #[serde(with = "text")]
    pub max_tip: Option<Amount>,
    #[serde(with = "text")]
    pub data_fee: Option<Amount>,
    #[serde(with = "text")]
    pub premium: Option<Amount>,
    pub gas_per_byte: Option<u32>,
    pub extra_gas: Option<u32>,
    #[serde(with = "text")]
    pub data_fee_per_byte: Option<Amount>,
    #[serde(with = "text")]
    pub nonrefundable: Option<Amount>,
}

/// The team's contract: either `address`, or `artifact` with `arguments`. With neither, the launch stops after the checker.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Contract {
    #[serde(default, with = "text")]
    pub address: Option<Address>,
    /// The compiler's JSON, relative to the launch file.
    pub artifact: Option<PathBuf>,
    /// The constructor's arguments. The words `checker` and `owner` stand for those addresses.
    #[serde(default)]
    pub arguments: Vec<toml::Value>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct EigenLayer {
    /// EIP-155 id of the chain where operators register. Ethereum and Sepolia have defaults for the addresses below.
    pub chain_id: u64,
    pub metadata_url: String,
    #[serde(default)]
    pub operator_set: u32,
    #[serde(with = "text")]
    pub strategies: Vec<Address>,
    /// Confirms that a share of each strategy has the same value, because EigenLayer's calculator adds them up.
    #[serde(default)]
    pub equal_shares: bool,
    /// How long an operator table stays valid.
    #[serde(default, with = "text")]
    pub staleness: Option<Duration>,
    /// `None` is written `"none"`.
    #[serde(deserialize_with = "slasher")]
    pub slasher: Option<Address>,
    /// `CrossChainRegistry`.
    #[serde(default, with = "text")]
    pub registry: Option<Address>,
    #[serde(default, with = "text")]
    pub calculator: Option<Address>,
    /// The certificate verifier, on the AVS's chain.
    #[serde(default, with = "text")]
    pub verifier: Option<Address>,
    #[serde(default, with = "text")]
    pub rewards_coordinator: Option<Address>,
    /// This key and the following ones are only for `stake-registry`.
    #[serde(default, with = "text")]
    pub allocation_manager: Option<Address>,
    #[serde(default, with = "text")]
    pub key_registrar: Option<Address>,
    /// In shares.
    #[serde(default, with = "text")]
    pub min_stake: Option<Amount>,
    #[serde(default, with = "text")]
    pub warm_up: Option<Duration>,
    /// How long a snapshot outlives its successor.
    #[serde(default, with = "text")]
    pub grace: Option<Duration>,
    #[serde(default, with = "text")]
    pub daily_refunds: Option<Amount>,
    /// All that the launch sends to the registry. An announcer gets as much, and a follower a tenth.
    #[serde(default, with = "text")]
    pub refund_balance: Option<Amount>,
    /// Whether the operator set is that of an earlier launch.
    #[serde(default)]
    pub reuse_set: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Operator {
    #[serde(with = "text")]
    pub address: Address,
    /// The account that pays for the operator's transactions. A contract with fees refunds it.
    #[serde(default, with = "text")]
    pub sender: Option<Address>,
    /// Only for `operator-registry`, where it defaults to 1.
    pub stake: Option<u64>,
}

const fn yes() -> bool {
    true
}

struct Slasher(Option<Address>);

#[derive(Debug, thiserror::Error)]
#[error("{0}; or write \"none\"")]
struct InvalidSlasher(ValueError);

impl FromText for Slasher {
    type Error = InvalidSlasher;

    fn from_text(text: &str) -> Result<Self, InvalidSlasher> {
        if text == "none" {
            return Ok(Self(None));
        }
        Address::from_text(text).map(|address| Self(Some(address))).map_err(InvalidSlasher)
    }
}

fn slasher<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Address>, D::Error> {
    text::deserialize::<Slasher, D>(deserializer).map(|Slasher(address)| address)
}

impl EigenLayer {
    /// Returns `staleness` as the contracts store it.
    #[must_use]
    pub fn staleness_seconds(&self) -> u32 {
        u32::try_from(self.staleness.unwrap_or_default().as_secs()).unwrap_or(u32::MAX)
    }
}

impl LaunchFile {
    /// Reads and checks a launch file, and fills in the defaults of `[eigenlayer]`. Afterwards, all addresses, durations and
    /// amounts of its kind of registry are set.
    pub fn read(path: &Path) -> Result<Self, TeamError> {
        if matches!(path.try_exists(), Ok(false)) {
            let why = "there is no such file: check the path, or write a launch file with `eigenshift team init`";
            return Err(file_error(path, why).into());
        }
        Self::parse(path, &read_text(path, MAX_FILE_BYTES)?)
    }

    /// Does the same for the text of the file at `path`.
    pub fn parse(path: &Path, text: &str) -> Result<Self, TeamError> {
        let invalid = |problems: &[String]| {
            let lines: Vec<String> = problems.iter().map(|problem| format!("{}: {problem}", path.display())).collect();
            TeamError::InvalidFile(lines.join("\n"))
        };
        let mut file: Self = from_str(text).map_err(|error| invalid(&[explain(text, &error)]))?;
        if let Some(eigenlayer) = &mut file.eigenlayer {
            presets::fill(eigenlayer, file.chain_id, file.registry_kind);
        }
        let problems = check::problems(path, text, &file);
        if !problems.is_empty() {
            return Err(invalid(&problems));
        }
        let adds_unlike_shares = |eigenlayer: &EigenLayer| {
            eigenlayer.strategies.len() > 1
                && !eigenlayer.equal_shares
                && eigenlayer.calculator.is_none_or(presets::is_standard_calculator)
        };
        if file.eigenlayer.as_ref().is_some_and(adds_unlike_shares) {
            return Err(TeamError::UnequalShares);
        }
        Ok(file)
    }

    /// How many publishers must sign a release: a majority, unless the file says otherwise.
    #[must_use]
    pub fn publisher_threshold(&self) -> u32 {
        self.publisher_threshold.unwrap_or_else(|| u32::try_from(self.publishers.len() / 2 + 1).unwrap_or(u32::MAX))
    }

    /// Returns the constructor's argument. `None` unless the kind is `stake-registry`.
    #[must_use]
    pub fn stake_terms(&self) -> Option<Terms> {
        let eigenlayer = self.eigenlayer.as_ref()?;
        let seconds = |span: Option<Duration>| u32::try_from(span?.as_secs()).ok();
        let mut strategies = eigenlayer.strategies.clone();
        strategies.sort_unstable();
        Some(Terms {
            allocationManager: eigenlayer.allocation_manager?,
            keyRegistrar: eigenlayer.key_registrar?,
            avs: self.owner,
            operatorSetId: eigenlayer.operator_set,
            strategies,
            minTotalStake: eigenlayer.min_stake?.0.saturating_to(),
            warmUp: seconds(eigenlayer.warm_up)?,
            grace: seconds(eigenlayer.grace)?,
            dailyRefunds: eigenlayer.daily_refunds?.0.saturating_to(),
        })
    }

    /// Whether the AVS's chain gets its stakes from a `StakeRegistry` on another one.
    #[must_use]
    pub fn has_follower(&self) -> bool {
        self.registry_kind == RegistryKind::StakeRegistry && self.source_chain_id() != self.chain_id
    }

    /// Returns the id of the chain where operators register.
    #[must_use]
    pub fn source_chain_id(&self) -> u64 {
        self.eigenlayer.as_ref().map_or(self.chain_id, |eigenlayer| eigenlayer.chain_id)
    }

    /// Whether a cluster of this AVS can be bootstrapped with these keys under `[cluster]`.
    pub(crate) fn accepts_cluster(&self, cluster: &toml::Table) -> bool {
        check::cluster_problem(self, cluster).is_none()
    }
}

/// Describes a parse error, or its cause if an editor does not show that: a character that looks like ASCII.
fn explain(text: &str, error: &TomlError) -> String {
    let line = error.line;
    let content = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    // Comments and strings may contain any character, so blame one only if the line is valid without it.
    let is_cause = || {
        let repaired = text.replace(content, &replace_with_ascii(content));
        !from_str::<LaunchFile>(&repaired).is_err_and(|next| next.line == line)
    };
    match Lookalike::find(content) {
        Some((column, lookalike)) if is_cause() => format!("line {line}, column {column} has {lookalike}"),
        _ => error.to_string(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// An operator set on Ethereum, for an AVS on Base.
    pub(crate) const EXAMPLE: &str = r#"id = "squares"
chain-id = 8453
owner = "0x1111111111111111111111111111111111111111"
registry-kind = "operator-set"
publishers = ["0x2222222222222222222222222222222222222222"]

[contract]
artifact = "Squares.json"

[eigenlayer]
chain-id = 1
metadata-url = "https://example.org/avs.json"
strategies = ["0x3333333333333333333333333333333333333333"]
slasher = "none"

[[operators]]
address = "0x4444444444444444444444444444444444444444"
sender = "0x5555555555555555555555555555555555555555"
"#;

    /// The same with a `StakeRegistry` on Ethereum.
    pub(crate) fn stake_example() -> String {
        let text = EXAMPLE.replace("8453", "1").replace("operator-set", "stake-registry");
        text.replace("slasher =", "min-stake = \"100 ether\"\nslasher =")
    }

    #[test]
    fn a_stake_registry_needs_a_minimum_and_gets_safe_defaults() {
        let terms = parse(&stake_example()).unwrap().stake_terms().unwrap();
        assert_eq!((terms.warmUp, terms.grace), (86_400, 86_400));
        assert_eq!(parse(EXAMPLE).unwrap().stake_terms(), None);
        for (old, new, expected) in [
            ("min-stake = \"100 ether\"", "", "add `min-stake`"),
            ("100 ether", "0 wei", "(eigenlayer.min-stake)"),
            ("slasher =", "warm-up = \"0s\"\nslasher =", "(eigenlayer.warm-up)"),
            ("slasher =", "grace = \"4d\"\nslasher =", "(eigenlayer.grace)"),
            ("slasher =", "staleness = \"9d\"\nslasher =", "only for operator tables"),
            ("stake-registry", "operator-set", "only for stake-registry"),
            ("[\"0x3333", "[\"0x6666666666666666666666666666666666666666\", \"0x3333", "equal-shares"),
        ] {
            let error = parse(&stake_example().replace(old, new)).unwrap_err().to_string();
            assert!(error.contains(expected), "{new}: {error}");
        }
    }

    pub(crate) fn parse(text: &str) -> Result<LaunchFile, TeamError> {
        LaunchFile::parse(Path::new("launch.toml"), text)
    }

    #[test]
    fn presets_depend_on_the_scheme_and_can_be_overridden() {
        let eigenlayer = |text: &str| parse(text).unwrap().eigenlayer.unwrap();
        let bn254 = eigenlayer(EXAMPLE);
        let ecdsa = eigenlayer(&EXAMPLE.replace("\"operator-set", "\"ecdsa-operator-set").replace('\n', "\r\n"));
        assert_eq!(bn254.registry, ecdsa.registry);
        assert!(bn254.calculator != ecdsa.calculator && bn254.verifier != ecdsa.verifier);
        assert_eq!((bn254.slasher, bn254.staleness_seconds()), (None, 9 * 86_400));
        let own = Address::repeat_byte(6);
        let changed = eigenlayer(&EXAMPLE.replace("\"none\"", &format!("\"{own}\"\ncalculator = \"{own}\"")));
        assert_eq!((changed.slasher, changed.calculator), (Some(own), Some(own)));
    }

    #[test]
    fn a_file_that_a_windows_editor_saved_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("launch.toml");
        let text = format!("\u{feff}{}", EXAMPLE.replace('\n', "\r\n"));
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), wide] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(LaunchFile::read(&path).unwrap().owner, Address::repeat_byte(0x11));
        }
    }

    #[test]
    fn a_missing_launch_file_names_the_command_that_writes_one() {
        let folder = tempfile::tempdir().unwrap();
        let error = LaunchFile::read(&folder.path().join("launch.toml")).unwrap_err();
        assert_eq!(error.code(), "team-file");
        assert!(error.to_string().contains("`eigenshift team init`"), "{error}");
    }

    #[test]
    fn each_mistake_is_named() {
        let repeated = "[[operators]]\naddress = \"0x4444444444444444444444444444444444444444\"\n[[operators]]";
        for (old, new, expected) in [
            ("slasher = \"none\"", "", "`eigenlayer.slasher` is missing"),
            ("\"none\"", "\"nobody\"", "or write \"none\""),
            ("strategies", "stratgies", "did you mean `strategies`"),
            ("\"operator-set", "\"operator\u{2011}set", "a typographic dash"),
            ("\"operator-set", "\"middleware", "line 4 (registry-kind)"),
            ("\"operator-set", "\"operator-registry", "delete this section"),
            ("0x11111111", "0xAbCdEfAb", "EIP-55"),
            ("1111111111111111111111111111111111111111", "0000000000000000000000000000000000000000", "zero address"),
            ("[contract]", "publisher-threshold = 2\n[contract]", "(publisher-threshold)"),
            ("[contract]", "channel = \"release.wasm\"\n[contract]", "(channel)"),
            ("[contract]", "[cluster]\nthresholds = [40]\n[contract]", "(cluster)"),
            ("[contract]", "[cluster]\nwindw = \"1s\"\n[contract]", "did you mean `window`"),
            ("[contract]", "[fees]\nmax-tip = \"1 ether\"\n[contract]", "(fees.max-tip): write at most"),
            ("[contract]", "[fees]\nmax-tip = 30\n[contract]", "its unit"),
            ("[contract]", "[fees]\nanswer-gas = 1\n[contract]", "at least 21000"),
            ("chain-id = 1\n", "chain-id = 560048\n", "add `calculator`"),
            ("[[operators]]", repeated, "listed twice"),
            ("sender", "stake = 1\nsender", "only operator-registry"),
            ("\"squares\"", "\"launch\"", "rename the launch file"),
        ] {
            let error = parse(&EXAMPLE.replace(old, new)).unwrap_err();
            assert!(error.code() == "launch-file-invalid" && error.to_string().contains(expected), "{new}: {error}");
        }
    }

    #[test]
    fn sepolia_defaults_to_the_current_calculator() {
        let text = EXAMPLE.replace("chain-id = 1\n", "chain-id = 11155111\n").replace("= 8453", "= 84532");
        let calculator = parse(&text).unwrap().eigenlayer.unwrap().calculator.unwrap();
        assert_eq!(calculator.to_string(), "0x797d076aB96a5d4104062C15c727447fD8b71eB0");
    }

    #[test]
    fn all_invalid_values_are_reported_at_once() {
        let text = EXAMPLE.replace("https://", "").replace("[contract]", "publisher-threshold = 0\n[contract]");
        assert_eq!(parse(&text).unwrap_err().to_string().lines().count(), 2);
    }

    #[test]
    fn the_standard_calculator_needs_shares_of_equal_value() {
        let two = EXAMPLE.replace("strategies = [", &format!("strategies = [\"{}\", ", Address::repeat_byte(6)));
        assert_eq!(parse(&two).unwrap_err().code(), "launch-unequal-shares");
        parse(&two.replace("slasher", "equal-shares = true\nslasher")).unwrap();
    }
}
