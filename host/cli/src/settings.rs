//! `eigenshift cluster settings`, `set`, `approve`, `withdraw` and `upgrade`.

use clap::Subcommand;
use eigenshift_api::admin::ApproveRequest;
use eigenshift_config::toml::{TomlError, from_str};
use eigenshift_config::{FromText, mistyped_addresses};
use eigenshift_engine::settings::{Proposal, SettingsError, deadline_key, keys, threshold_key};
use eigenshift_engine::status::{AvsStatus, ProposedSettings};
use eigenshift_ledger::Settings;
use eigenshift_service::config::{ClusterConfig, ClusterError, contradiction};
use eigenshift_types::B256;

use crate::CliError;
use crate::client::AvsArgs;

#[derive(Subcommand, Debug)]
pub enum SettingsCommand {
    /// Show the cluster's settings, the changes that members have proposed, and who has approved each change.
    Settings {
        /// Print only the settings, as an [avs.cluster] section.
        #[arg(long)]
        toml: bool,
        #[command(flatten)]
        avs: AvsArgs,
    },
    /// Propose new settings. They take effect when a majority of the voters approve.
    Set {
        /// Keys of [avs.cluster] with their new values: 'thresholds=[75]' expiry=5m
        #[arg(value_name = "KEY=VALUE", required = true)]
        changes: Vec<String>,
        #[command(flatten)]
        avs: AvsArgs,
    },
    /// Approve settings that another operator has proposed. This replaces your earlier proposal or approval. It also works after the
    /// cluster has adopted them: your node signs under weaker terms only with your consent.
    Approve {
        /// The digest that `eigenshift cluster settings` or `eigenshift status` shows.
        #[arg(value_parser = B256::from_text)]
        digest: B256,
        #[command(flatten)]
        avs: AvsArgs,
    },
    /// Withdraw your proposal or approval.
    Withdraw(AvsArgs),
    /// Propose the next ledger version (the version of the replicated state machine's rules). Members whose release does not support it
    /// halt until they are upgraded.
    Upgrade(AvsArgs),
}

/// Why the command cannot propose a settings change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("the node has not received the cluster's settings yet; try again")]
    NoSettings,
    #[error("the cluster has ledger version {0}, and this release supports no newer one")]
    NewestVersion(u32),
    #[error("{0:?} is not a valid change: write KEY=VALUE, like expiry=5m")]
    Syntax(String),
    #[error("ledger-version rises one version at a time: run `eigenshift cluster upgrade`")]
    LedgerVersion,
    #[error("{0} is given twice: give it once")]
    DuplicateKey(String),
    /// The arguments are the first lines of the TOML text, so a line number is an argument's position.
    #[error("{}", .0.to_string().replacen("line", "argument", 1))]
    Argument(#[from] TomlError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// Holds the diagnosis of [`contradiction`].
    #[error("{0}")]
    Contradiction(&'static str),
}

pub async fn run(command: SettingsCommand) -> Result<(), CliError> {
    match command {
        SettingsCommand::Settings { toml, avs } => {
            let (status, current) = fetch_current(&avs).await?;
            if toml {
                println!("{}", format_section(&current));
            } else {
                println!("revision {}, ledger version {}\n", current.revision, current.settings.ledger_version);
                all_keys(&current).iter().for_each(|(key, value)| println!("{key} = {value}"));
                print_proposals(&status);
            }
            print_warnings(&status);
            Ok(())
        }
        SettingsCommand::Set { changes, avs } => {
            propose(&avs, |current| apply_changes(current, &changes)).await.map(drop)
        }
        SettingsCommand::Upgrade(avs) => {
            let next = |current: &Proposal| {
                with_next_ledger_version(&current.settings).map(|next| Proposal::new(current.revision + 1, next))
            };
            let version = propose(&avs, next).await?.ledger_version;
            println!(
                "\nThe other nodes approve this automatically if all running members support it. It cannot be undone: no node can then \
                 return to a release without ledger version {version}."
            );
            Ok(())
        }
        SettingsCommand::Approve { digest, avs } => {
            let (node, id) = avs.connect()?;
            let missing_consent = fetch_current(&avs).await?.0.terms.and_then(|terms| terms.missing_consent);
            let () = node.admin()?.post(&format!("/v1/avs/{id}/settings/approve"), &ApproveRequest { digest }).await?;
            if missing_consent == Some(digest) {
                println!("this operator has accepted the cluster's terms");
                print_warnings(&fetch_current(&avs).await?.0);
                return Ok(());
            }
            print_progress(&avs, digest).await.map(drop)
        }
        SettingsCommand::Withdraw(avs) => {
            let (node, id) = avs.connect()?;
            let () = node.admin()?.post(&format!("/v1/avs/{id}/settings/withdraw"), &()).await?;
            println!("this node approves no other settings");
            Ok(())
        }
    }
}

/// Returns the keys of `[avs.cluster]` with their values. Omits a `publisher-threshold` of 1.
fn all_keys(current: &Proposal) -> Vec<(&'static str, serde_json::Value)> {
    let deadline = current.deadline_ms.map(deadline_key);
    let threshold = current.publisher_threshold.filter(|threshold| *threshold > 1).map(threshold_key);
    keys(&current.settings).into_iter().chain(deadline).chain(threshold).collect()
}

/// Returns the `[avs.cluster]` section that bootstraps a cluster with these settings.
fn format_section(current: &Proposal) -> String {
    let mut lines = vec!["[avs.cluster]".to_owned()];
    lines.extend(all_keys(current).iter().map(|(key, value)| format!("{key} = {value}")));
    lines.join("\n")
}

/// Returns the status, and the current settings with their revision and deadline.
async fn fetch_current(args: &AvsArgs) -> Result<(AvsStatus, Proposal), CliError> {
    let (node, avs) = args.connect()?;
    let status: AvsStatus = node.get(&format!("/v1/avs/{avs}/status")).await?;
    let settings = status.settings.clone().ok_or(ChangeError::NoSettings)?;
    let deadline_ms = Some(status.questions.deadline_ms.unwrap_or_default());
    let publisher_threshold = Some(status.publishers().threshold);
    let current = Proposal { revision: status.settings_revision, settings, deadline_ms, publisher_threshold };
    Ok((status, current))
}

/// Proposes the result of applying `change` to the current settings, and returns the proposed settings.
async fn propose(
    args: &AvsArgs,
    change: impl FnOnce(&Proposal) -> Result<Proposal, ChangeError>,
) -> Result<Settings, CliError> {
    let proposal = change(&fetch_current(args).await?.1)?;
    let (node, avs) = args.connect()?;
    let ApproveRequest { digest } = node.admin()?.post(&format!("/v1/avs/{avs}/settings"), &proposal).await?;
    if let Some(terms) = print_progress(args, digest).await?.terms
        && let Some(warning) = terms.contract.as_ref().and_then(|contract| contract.warning(&proposal.settings.quorums))
        && !terms.warnings.contains(&warning)
    {
        crate::logs::warn(&format!("with these settings, {warning}"));
    }
    Ok(proposal.settings)
}

/// Prints the progress of a proposal, and returns the status that shows it.
async fn print_progress(args: &AvsArgs, digest: B256) -> Result<AvsStatus, CliError> {
    let (status, current) = fetch_current(args).await?;
    let is_active = current.was(digest);
    println!("{} {digest}", if is_active { "the cluster has adopted" } else { "this node approves" });
    print_proposals(&status);
    print_warnings(&status);
    Ok(status)
}

/// Warns where the cluster differs from the operator's terms or the contract's.
fn print_warnings(status: &AvsStatus) {
    status.terms.iter().flat_map(|terms| &terms.warnings).for_each(|warning| crate::logs::warn(warning));
}

pub fn print_proposals(status: &AvsStatus) {
    for ProposedSettings { digest, changes, approved_by, voters_missing, waits } in &status.proposed_settings {
        println!("\nproposed settings");
        changes.iter().for_each(|change| println!("  {change}"));
        let nodes: Vec<String> = approved_by.iter().map(ToString::to_string).collect();
        println!("  approved by node {}", nodes.join(", "));
        if *voters_missing > 0 {
            println!("  {voters_missing} more of the voters must run: eigenshift cluster approve {digest}");
        }
        waits.iter().for_each(|why| println!("  {why}"));
    }
}

fn with_next_ledger_version(current: &Settings) -> Result<Settings, ChangeError> {
    let version = current.ledger_version;
    if current.rules().is_newest() {
        return Err(ChangeError::NewestVersion(version));
    }
    Ok(Settings { ledger_version: version + 1, ..current.clone() })
}

/// Pairs of keys: setting the first one removes the second.
const OVERRIDDEN_KEYS: [(&str, &str); 4] = [
    ("expiry", "expiry-blocks"),
    ("expiry-blocks", "expiry"),
    ("rotation", "rotation-every"),
    ("rotation", "rotation-interval"),
];

/// Applies arguments like `expiry=5m`. The parser for `[avs.cluster]` reads them, so they mean the same as in the configuration file.
fn apply_changes(current: &Proposal, changes: &[String]) -> Result<Proposal, ChangeError> {
    let mut new_values: Vec<(&str, String)> = Vec::new();
    for change in changes {
        let parts = change.split_once('=').filter(|_| !change.contains('\n'));
        let (key, value) = parts.ok_or_else(|| ChangeError::Syntax(change.clone()))?;
        let key = key.trim();
        let value = value.trim();
        if let Some(fixed) =
            ["start-block", "rotation-mode", "curve", "registry"].into_iter().find(|fixed| *fixed == key)
        {
            return Err(SettingsError::Fixed(fixed).into());
        }
        if key == "ledger-version" {
            return Err(ChangeError::LedgerVersion);
        }
        if new_values.iter().any(|(earlier, _)| *earlier == key) {
            return Err(ChangeError::DuplicateKey(key.to_owned()));
        }
        new_values.push((key, restore_quotes(value)));
    }
    let is_retained =
        |old: &str| new_values.iter().all(|(key, _)| *key != old && !OVERRIDDEN_KEYS.contains(&(key, old)));
    let retained_keys =
        all_keys(current).into_iter().filter(|(key, _)| is_retained(key)).map(|(key, value)| (key, value.to_string()));
    let text: String =
        new_values.iter().cloned().chain(retained_keys).map(|(key, value)| format!("{key} = {value}\n")).collect();
    let config: ClusterConfig = from_str(&text)?;
    if let Some(error) = mistyped_addresses(&text).into_iter().next() {
        return Err(error.into());
    }
    let Settings { ledger_version, max_request_bytes, max_response_bytes, fuel_schedule, registry, curve, .. } =
        current.settings.clone();
    let deadline = config.deadline();
    let publisher_threshold = Some(config.publisher_threshold());
    let new = config.settings(registry, curve)?;
    if let Some(why) = contradiction(&new).filter(|_| contradiction(&current.settings).is_none()) {
        return Err(ChangeError::Contradiction(why));
    }
    let deadline_ms = Some(deadline.millis(&new));
    let settings = Settings { ledger_version, max_request_bytes, max_response_bytes, fuel_schedule, ..new };
    Ok(Proposal { revision: current.revision + 1, settings, deadline_ms, publisher_threshold }.as_change_of(current))
}

/// Restores the quotes that the shell stripped from a value.
fn restore_quotes(value: &str) -> String {
    if value.parse::<toml::Value>().is_ok() {
        return value.to_owned();
    }
    match value.strip_prefix('[').and_then(|list| list.strip_suffix(']')) {
        Some(list) => toml::Value::from(list.split(',').map(str::trim).collect::<Vec<_>>()).to_string(),
        None => toml::Value::from(value).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::settings::{Expiry, Policy};
    use eigenshift_types::Address;

    use super::*;

    const ACCOUNT: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";

    fn set(current: &Settings, changes: &str) -> Result<Settings, String> {
        propose(current, 0, changes).map(|proposal| proposal.settings)
    }

    fn propose(current: &Settings, deadline_ms: u64, changes: &str) -> Result<Proposal, String> {
        let current = Proposal {
            revision: 0,
            settings: current.clone(),
            deadline_ms: Some(deadline_ms),
            publisher_threshold: Some(1),
        };
        apply_changes(&current, &changes.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_proposal_names_the_deadline_only_if_it_changes() {
        let current = Settings::new(Address::repeat_byte(1));
        for (before, changes, after) in [
            (0, "expiry=5m", None),
            (7_000, "expiry=5m", None),
            (0, "deadline=1h", Some(3_600_000)),
            (7_000, "deadline=expiry", Some(0)),
        ] {
            assert_eq!(propose(&current, before, changes).map(|proposal| proposal.deadline_ms), Ok(after), "{changes}");
        }
        assert!(propose(&current, 0, "deadline=1h expiry-blocks=50").unwrap_err().contains("set expiry too"));
    }

    #[test]
    fn a_proposal_names_the_publisher_threshold_only_if_it_changes_and_keeps_it_reachable() {
        let publishers = [1, 2, 3].map(Address::repeat_byte).to_vec();
        let settings = Settings { publishers, ..Settings::new(Address::repeat_byte(1)) };
        let current = Proposal { revision: 0, settings, deadline_ms: Some(0), publisher_threshold: Some(2) };
        let threshold = |change: &str| {
            let proposal = apply_changes(&current, &[change.to_owned()]);
            proposal.map(|proposal| proposal.publisher_threshold).map_err(|error| error.to_string())
        };
        assert_eq!(threshold("expiry=5m"), Ok(None));
        assert_eq!(threshold("publisher-threshold=1"), Ok(Some(1)));
        for change in ["publisher-threshold=0", "publisher-threshold=4", &format!("publishers=[{ACCOUNT}]")] {
            assert!(threshold(change).unwrap_err().contains("number of distinct publishers"), "{change}");
        }
    }

    #[test]
    fn a_change_leaves_all_other_settings_as_they_are() {
        let first = Settings { ledger_version: 3, max_request_bytes: 9, ..Settings::new(Address::repeat_byte(1)) };
        let all = format!(
            "quorums=[1,2] thresholds=[50,80] allow-minority-thresholds=true window=1500ms window-non-signers=2 expiry-blocks=7 \
             confirmations=finalized reference-lag=3 reassign-grace=4 retention=5 max-voters=6 keys-per-task=8 trial-tasks=9 \
             trial-disagreements=10 rotation-order=stake rotation=interval rotation-interval=2h publishers=[{ACCOUNT}]"
        );
        let mut other = set(&first, &all).unwrap();
        assert_eq!((other.ledger_version, other.publishers[0].to_string().as_str()), (3, ACCOUNT));
        assert_eq!((set(&first, ""), set(&other, "")), (Ok(first), Ok(other.clone())));
        let third = set(&other, "expiry=\"5m\" rotation=sticky");
        (other.expiry, other.rotation.policy) = (Expiry::Ms(300_000), Policy::Sticky);
        assert_eq!(third, Ok(other));
    }

    #[test]
    fn the_auto_window_survives_other_changes_until_a_duration_replaces_it() {
        let plain = Settings::new(Address::repeat_byte(1));
        let auto = set(&plain, "window=auto").unwrap();
        assert!(set(&auto, "expiry=5m").unwrap().has_auto_window());
        assert_eq!(set(&auto, "window=250ms"), Ok(Settings { window_ms: 250, ..plain }));
    }

    #[test]
    fn the_printed_section_bootstraps_the_same_settings() {
        let settings = Settings::new(Address::repeat_byte(1));
        let current = Proposal { deadline_ms: Some(60_000), ..Proposal::new(0, settings.clone()) };
        let config: ClusterConfig =
            from_str(format_section(&current).strip_prefix("[avs.cluster]\n").unwrap()).unwrap();
        assert_eq!(config.check_new(), Ok(()));
        assert_eq!(config.settings(settings.registry, settings.curve), Ok(settings));
    }

    #[test]
    fn a_wrong_change_is_refused_with_its_fix() {
        let mistyped = format!("publishers=[{}]", ACCOUNT.replace("f39", "f93"));
        for (changes, fix) in [
            ("expiry", "write KEY=VALUE"),
            ("expiry=60", "like 2s"),
            ("expiry=1m expiry=2m", "give it once"),
            ("treshold=[70]", "thresholds"),
            ("thresholds=[101]", "1 to 100"),
            ("rotation-mode=assignment", "requires a new cluster"),
            ("ledger-version=4", "run `eigenshift cluster upgrade`"),
            (&mistyped, "copy it again"),
        ] {
            let message = set(&Settings::new(Address::repeat_byte(1)), changes).unwrap_err();
            assert!(message.contains(fix), "{changes}: {message}");
        }
    }
}
