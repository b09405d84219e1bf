//! Writes the descriptor with which the first operator bootstraps the cluster.

use std::path::PathBuf;

use eigenshift_chain::rewards::rewards_coordinator;
use eigenshift_env::files::{file_error, read_bounded};
use eigenshift_release::descriptor::{MAX_DESCRIPTOR_BYTES, oldest_format};
use eigenshift_release::{Descriptor, Source};
use eigenshift_types::{Address, Service};
use tokio::task::block_in_place;
use toml::{Table, Value};

use crate::lock::replace_file;
use crate::{LaunchFile, Team, TeamError};

/// Returns the path of the AVS's descriptor: `ID.toml`, beside the launch file.
#[must_use]
pub fn descriptor_path(team: &Team) -> PathBuf {
    team.path.with_file_name(format!("{}.toml", team.file.id))
}

/// Reads the AVS's descriptor, if there is one. Blocks.
pub(crate) fn existing(team: &Team) -> Result<Option<Descriptor>, TeamError> {
    let path = descriptor_path(team);
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(None);
    }
    let bytes = read_bounded(&path, MAX_DESCRIPTOR_BYTES as u64)?;
    let descriptor = Descriptor::parse(&bytes)
        .map_err(|_| file_error(&path, "it exists, and is not a valid descriptor: move it"))?;
    Ok(Some(descriptor))
}

/// Returns the descriptor that a new one would replace. Fails if the file is no descriptor, or describes a running cluster.
pub fn replaceable_descriptor(team: &Team) -> Result<Option<Descriptor>, TeamError> {
    let descriptor = block_in_place(|| existing(team))?;
    if descriptor.as_ref().is_some_and(|descriptor| descriptor.cluster_id.is_some()) {
        return Err(TeamError::ClusterRuns { path: descriptor_path(team) });
    }
    Ok(descriptor)
}

/// A launch whose transactions are all mined.
#[derive(Clone, Debug)]
pub struct Launched {
    /// What releases are signed for.
    pub service: Service,
    pub(super) checker: Address,
    /// The checker, unless that is its follower.
    pub(super) registry: Address,
    pub(super) cluster: Table,
}

fn quoted(value: &impl ToString) -> Value {
    Value::String(value.to_string())
}

impl Launched {
    /// Writes the descriptor, and returns its path. `plugin` is the pinned release.
    pub fn write_descriptor(&self, team: &Team, plugin: &Source) -> Result<PathBuf, TeamError> {
        replaceable_descriptor(team)?;
        let text = self.descriptor(&team.file, plugin);
        // Never publish what `avs join` would refuse.
        Descriptor::parse(text.as_bytes())?;
        let path = descriptor_path(team);
        block_in_place(|| replace_file(&path, &text))?;
        Ok(path)
    }

    fn descriptor(&self, file: &LaunchFile, plugin: &Source) -> String {
        let eigenlayer = file.eigenlayer.as_ref();
        let threshold = (file.publisher_threshold() > 1).then_some(file.publisher_threshold());
        let coordinator = eigenlayer
            .and_then(|eigenlayer| eigenlayer.rewards_coordinator)
            .filter(|coordinator| Some(*coordinator) != rewards_coordinator(file.source_chain_id()));
        let format = oldest_format(file.registry_kind, threshold.is_some() || coordinator.is_some());
        let registry = eigenlayer.and_then(|eigenlayer| eigenlayer.registry).unwrap_or(self.registry);
        let follower = file.has_follower().then_some(self.checker);
        let entries = [
            ("format", Some(Value::Integer(format.into()))),
            ("id", Some(quoted(&file.id))),
            ("chain-id", i64::try_from(file.chain_id).ok().map(Value::Integer)),
            ("service-manager", Some(quoted(&self.service.service_manager))),
            ("registry-kind", Some(quoted(&file.registry_kind.name()))),
            ("registry", Some(quoted(&registry))),
            ("verifier", eigenlayer.and_then(|eigenlayer| eigenlayer.verifier).or(follower).as_ref().map(quoted)),
            ("operator-set", eigenlayer.map(|eigenlayer| Value::Integer(eigenlayer.operator_set.into()))),
            ("eigenlayer-avs", eigenlayer.map(|_| quoted(&file.owner))),
            ("rewards-coordinator", coordinator.as_ref().map(quoted)),
            ("events-only", file.events_only.then_some(Value::Boolean(true))),
            ("publishers", Some(Value::Array(file.publishers.iter().map(quoted).collect()))),
            ("publisher-threshold", threshold.map(|threshold| Value::Integer(threshold.into()))),
            ("plugin", Some(quoted(plugin))),
            ("channel", file.channel.as_ref().map(quoted)),
        ];
        let mut text: String =
            entries.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", value?))).collect();
        if !self.cluster.is_empty() {
            let section = Table::from_iter([("cluster".to_owned(), Value::Table(self.cluster.clone()))]);
            text.push_str(&format!("\n{section}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::tests::{EXAMPLE, parse};

    fn describe(text: &str) -> Descriptor {
        let file = parse(text).unwrap();
        let service =
            Service { avs: file.id.clone(), chain_id: file.chain_id, service_manager: Address::repeat_byte(7) };
        let checker = Address::repeat_byte(8);
        let launched = Launched { service, checker, registry: checker, cluster: "quorums = [0]".parse().unwrap() };
        let plugin = format!("oci://registry.example.org/squares@sha256:{}", "ab".repeat(32)).parse().unwrap();
        Descriptor::parse(launched.descriptor(&file, &plugin).as_bytes()).unwrap()
    }

    #[test]
    fn format_2_is_written_only_if_a_key_needs_it() {
        let other = Address::repeat_byte(9);
        let threshold =
            EXAMPLE.replace("publishers = [", &format!("publisher-threshold = 2\npublishers = [\"{other}\", "));
        let coordinator = EXAMPLE.replace("slasher", &format!("rewards-coordinator = \"{other}\"\nslasher"));
        assert_eq!([EXAMPLE, threshold.as_str(), coordinator.as_str()].map(|text| describe(text).format), [1, 2, 2]);
    }

    #[test]
    fn the_registry_is_eigenlayers_or_the_launchs_own() {
        let set = describe(EXAMPLE);
        assert_eq!(Some(set.registry), parse(EXAMPLE).unwrap().eigenlayer.unwrap().registry);
        assert_eq!(set.eigenlayer_avs, Some(Address::repeat_byte(0x11)));
        let (head, _) = EXAMPLE.split_once("[eigenlayer]").unwrap();
        assert_eq!(describe(&head.replace("operator-set", "operator-registry")).registry, Address::repeat_byte(8));
    }
}
