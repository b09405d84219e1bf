//! `eigenshift avs describe`: writes the descriptor of a running cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_config::FromText;
use eigenshift_engine::status::AvsStatus;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error, file_io_error, read_bounded};
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_release::descriptor::{Descriptor, FORMAT, MAX_DESCRIPTOR_BYTES, MAX_MEMBER_URLS};
use eigenshift_release::{Client, Publishers, Source};
use eigenshift_service::join::{JoinError, first_status};
use eigenshift_types::{AvsId, B256, Registry};
use tokio::task::block_in_place;

use super::args::http_url;
use crate::CliError;
use crate::client::AvsArgs;

#[derive(Args, Debug)]
pub struct DescribeArgs {
    /// The release that new operators consent to: oci://HOST/NAME@sha256:DIGEST, or an https URL. The descriptor always pins it.
    /// Beside an https channel, give a URL whose content never changes. [default: the release in the channel]
    #[arg(long, value_name = "SOURCE")]
    plugin: Option<Source>,
    /// Where nodes look for new releases: oci://HOST/NAME:TAG, or an https URL. [default: the local node's channel]
    #[arg(long, value_name = "SOURCE")]
    channel: Option<Source>,
    /// Ask this member's public listener instead of the local node. The descriptor lists the URLs that the members advertise.
    #[arg(long, value_name = "URL", value_parser = http_url, requires = "id")]
    member: Option<String>,
    /// The AVS's id, for --member.
    #[arg(long, value_name = "ID", requires = "member")]
    id: Option<AvsId>,
    /// Digest of the bundle that the cluster was bootstrapped with. [default: found from the cluster's history, if possible]
    #[arg(long, value_name = "DIGEST", value_parser = B256::from_text)]
    first_bundle: Option<B256>,
    /// Whether operators sign only tasks that contract events trigger. A member does not report this. [default: true if the local node or
    /// the descriptor in --out says so]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    events_only: Option<bool>,
    /// File with the registry's credentials, in the format of Docker's config.json. [default: Docker's own file]
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// Write the descriptor into this file. It may replace only a descriptor. [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    local: AvsArgs,
}

pub async fn describe(args: DescribeArgs) -> Result<(), CliError> {
    let env = Env::real();
    let previous = block_in_place(|| args.out.as_deref().map(replaced).transpose())?.flatten();
    let (status, section) = match (&args.member, &args.id) {
        (Some(url), Some(id)) => (first_status(&env, std::slice::from_ref(url), id).await?.1, None),
        _ => {
            let (node, id) = args.local.connect()?;
            (node.get::<AvsStatus>(&format!("/v1/avs/{id}/status")).await?, Some(node.section(&id)?.clone()))
        }
    };
    let not_started = || JoinError::NoMember("this one has not received the cluster's settings yet".to_owned());
    let settings = status.settings.as_ref().ok_or_else(not_started)?;
    let channel = args.channel.or_else(|| section.as_ref()?.channel.clone());
    let no_plugin = || JoinError::Flags("name the release with --plugin or --channel".to_owned());
    let source = args.plugin.as_ref().or(channel.as_ref()).ok_or_else(no_plugin)?;
    let pulled = Client::for_command(&env, source, args.credentials)?.pull(source).await?;
    let publisher_threshold = status.publishers().threshold;
    block_in_place(|| pulled.release.verify_threshold(&status.service, &settings.publishers, publisher_threshold))?;
    if channel.as_ref().is_some_and(|channel| pulled.pinned.to_string().starts_with(&format!("{channel}#"))) {
        eprintln!("warning: the next release replaces the pinned file: add --plugin with a URL for this version only");
    }

    let first_bundle = args.first_bundle.or_else(|| section.as_ref()?.first_bundle).or_else(|| first_bundle(&status));
    if first_bundle.is_none() {
        eprintln!(
            "warning: the first bundle is unknown, so new operators would wait after a rollback to it: add --first-bundle"
        );
    }
    if let Some(previous) = &previous {
        let described = Publishers::new(&previous.publishers, previous.publisher_threshold);
        for change in weakenings(&described, &status.publishers()) {
            eprintln!("warning: the member's reply {change}: publish this descriptor only if the team decided that");
        }
    }
    // A member does not report it.
    let rewards_coordinator = section.as_ref().and_then(|section| section.rewards_coordinator);
    let rewards_coordinator = rewards_coordinator.or_else(|| previous.as_ref()?.rewards_coordinator);
    let known = [section.as_ref().map(|section| section.events_only), previous.map(|previous| previous.events_only)];
    let events_only = args.events_only.or_else(|| known.into_iter().flatten().max());
    if events_only.is_none() {
        eprintln!(
            "warning: a member does not report `events-only`, so it is left out: add --events-only if the AVS uses it"
        );
    }
    let set = settings.registry.operator_set();
    let registry_block =
        if let Registry::EcdsaStakeRegistry(registry) = settings.registry { Some(registry.block) } else { None };
    let mut members: Vec<_> = status.members.iter().filter(|member| !member.is_outbound_only()).collect();
    members.sort_by_key(|member| member.down);
    // Operators register for these quorums.
    let quorums = (settings.quorums.numbers != [0]).then(|| {
        let keys = [("quorums", &settings.quorums.numbers), ("thresholds", &settings.quorums.thresholds)];
        keys.into_iter().map(|(key, numbers)| (key.to_owned(), toml::Value::from(numbers.clone()))).collect()
    });
    let descriptor = Descriptor {
        format: FORMAT,
        id: status.service.avs.clone(),
        chain_id: status.service.chain_id,
        service_manager: status.service.service_manager,
        registry: settings.registry.address(),
        registry_kind: settings.registry.kind(),
        registry_block,
        verifier: settings.registry.verifier(),
        operator_set: set.map_or(0, |set| set.id),
        eigenlayer_avs: set
            .map(|set| set.avs)
            .or(section.as_ref().and_then(|section| section.eigenlayer_avs))
            .filter(|avs| *avs != status.service.service_manager),
        rewards_coordinator: rewards_coordinator.filter(|_| set.is_some()),
        curve: settings.curve,
        events_only: events_only.unwrap_or(false),
        cluster_id: Some(status.cluster_id),
        join: members.iter().filter_map(|member| http_url(&member.http_url).ok()).take(MAX_MEMBER_URLS).collect(),
        publishers: settings.publishers.clone(),
        publisher_threshold,
        first_bundle,
        plugin: pulled.pinned,
        channel,
        cluster: quorums,
    };
    // Never publish what `avs join` would refuse.
    let text = Descriptor::parse(descriptor.to_toml().as_bytes())?.to_toml();
    match &args.out {
        Some(path) => {
            block_in_place(|| rewrite(path, text.as_bytes(), Access::Default))
                .map_err(|error| file_io_error(path, &error))?;
            println!("wrote {}", path.display());
        }
        None => println!("{}", text.trim_end()),
    }
    Ok(())
}

/// Returns the descriptor that `--out` would replace. Fails for any other content, which may be a key, or may set `events-only`. Blocks.
fn replaced(path: &Path) -> Result<Option<Descriptor>, FileError> {
    if !path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0) {
        return Ok(None);
    }
    let parsed = Descriptor::parse(&read_bounded(path, MAX_DESCRIPTOR_BYTES as u64)?);
    parsed
        .map(Some)
        .map_err(|_| file_error(path, "it exists, and is not a valid descriptor: choose another file with --out"))
}

/// Lists the changes that let other or fewer keys sign a release. New operators copy both from the descriptor.
fn weakenings(described: &Publishers, reported: &Publishers) -> Vec<String> {
    let added = reported.accounts.iter().filter(|account| !described.accounts.contains(account));
    let mut changes: Vec<String> = added.map(|account| format!("adds the publisher {account}")).collect();
    if reported.threshold < described.threshold {
        changes.push(format!("lowers publisher-threshold from {} to {}", described.threshold, reported.threshold));
    }
    changes
}

/// Returns the cluster's first bundle, if the status still shows it. A rollback reorders the former bundles, and old ones are dropped.
fn first_bundle(status: &AvsStatus) -> Option<B256> {
    let bundles = &status.bundles;
    let has_whole_history = u64::try_from(bundles.former.len()) == Ok(bundles.activations);
    has_whole_history.then(|| bundles.former.first().copied().unwrap_or(bundles.active))
}

#[cfg(test)]
mod tests {
    use eigenshift_types::Address;

    use super::*;

    #[test]
    fn only_a_new_publisher_or_a_lower_threshold_weakens_a_descriptor() {
        let [one, two, three, foreign] = [1, 2, 3, 4].map(Address::repeat_byte);
        let described = Publishers::new(&[one, two, three], 2);
        assert!(weakenings(&described, &Publishers::new(&[two, one], 2)).is_empty());
        assert_eq!(
            weakenings(&described, &Publishers::new(&[one, foreign], 1)),
            [format!("adds the publisher {foreign}"), "lowers publisher-threshold from 2 to 1".to_owned()]
        );
    }
}
