//! The values that follow from the keys of `[node]` and `[[avs]]`, and from their defaults.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_chain::networks::Network;
use eigenshift_config::{ValueError, listener_url};
use eigenshift_engine::Urls;
use eigenshift_env::files::FileError;
use eigenshift_node::Publishers;
use eigenshift_plugin::{CompileLimits, HostBudget, Manifest, files};
use eigenshift_types::join::{OUTBOUND_HTTP_URL, OUTBOUND_RAFT_URL};
use eigenshift_types::{
    Address, Amount, Bundle, NodeId, Registry, RegistryKind, Service, StakeRegistry, StakeSet, TableRegistry,
};
use serde::{Deserialize, Deserializer, de};

use super::{AvsConfig, ClusterConfig, NodeConfig};

/// The default for `channel-every`.
const DEFAULT_CHANNEL_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Placeholder for a missing `raft` key: an address that cannot be bound.
pub(super) const fn no_listener() -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::BROADCAST), 0)
}

/// Reads `[node]`. For an outbound-only node, fills in the reserved placeholder URLs that mark it as having no listener.
pub(super) fn node_section<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeConfig, D::Error> {
    let node = NodeConfig::deserialize(deserializer)?;
    if !node.outbound_only {
        return if node.raft == no_listener() { Err(de::Error::missing_field("raft")) } else { Ok(node) };
    }
    if node.raft_url.is_some() || node.http_url.is_some() {
        return Err(de::Error::custom(
            "an outbound-only node has no URLs: delete raft-url and http-url, or outbound-only",
        ));
    }
    if node.insecure_dev {
        return Err(de::Error::custom("outbound-only needs TLS: delete insecure-dev, or outbound-only"));
    }
    Ok(NodeConfig {
        raft_url: Some(OUTBOUND_RAFT_URL.to_owned()),
        http_url: Some(OUTBOUND_HTTP_URL.to_owned()),
        ..node
    })
}

/// An invalid entry of `raft-urls`.
#[derive(Debug, thiserror::Error)]
pub enum RaftUrlError {
    #[error("{0:?} is not a node id: write a number, as `eigenshift status` shows it")]
    NodeId(String),
    #[error(transparent)]
    Url(#[from] ValueError),
}

impl NodeConfig {
    pub(crate) fn compile_limits(&self) -> CompileLimits {
        let default = CompileLimits::default();
        let cpu = self.compile_cpu_time.map_or(default.cpu, |span| span.0);
        CompileLimits::new(cpu, self.compile_memory_bytes.unwrap_or(default.memory_bytes))
    }

    pub(crate) fn budget(&self, mut budget: HostBudget) -> HostBudget {
        budget.memory_bytes = self.max_memory_bytes.unwrap_or(budget.memory_bytes);
        budget.chain_reads_per_second =
            self.max_chain_reads_per_second.map_or(budget.chain_reads_per_second, u64::from);
        budget.log_bytes_per_second = self.max_log_bytes_per_second.map_or(budget.log_bytes_per_second, u64::from);
        budget
    }

    /// Returns the URLs that the node advertises.
    pub(crate) fn urls(&self) -> Urls {
        let scheme = if self.insecure_dev { "http" } else { "https" };
        Urls {
            raft: self.raft_url.clone().unwrap_or_else(|| format!("{scheme}://{}", self.raft)),
            http: self.http_url.clone().unwrap_or_else(|| format!("http://{}", self.http)),
        }
    }
}

impl AvsConfig {
    pub fn service(&self) -> Service {
        Service { avs: self.id.clone(), chain_id: self.chain_id, service_manager: self.service_manager }
    }

    /// Returns the accounts whose new versions of the plugin this node runs.
    pub fn publishers(&self) -> Vec<Address> {
        let cluster_publishers = || self.cluster.as_ref()?.publishers.clone();
        self.publishers.clone().or_else(cluster_publishers).unwrap_or_default()
    }

    /// Returns how many of [`AvsConfig::publishers`] must sign a version.
    pub fn publisher_threshold(&self) -> u32 {
        self.publisher_threshold.or_else(|| self.cluster.as_ref().map(ClusterConfig::publisher_threshold)).unwrap_or(1)
    }

    /// Returns [`AvsConfig::publishers`] with their threshold.
    pub fn trusted_publishers(&self) -> Publishers {
        Publishers { accounts: self.publishers(), threshold: self.publisher_threshold() }
    }

    /// Reads the configured version of the plugin. Blocks.
    pub fn bundle(&self) -> Result<Bundle, FileError> {
        match &self.manifest {
            Some(manifest) => files::bundle(&self.component, manifest),
            None => files::release(&self.component),
        }
    }

    /// Returns the ids of the source chains that a manifest declares, and that have no `[[avs.chain]]`.
    pub fn missing_chains(&self, manifest: &Manifest) -> Vec<u64> {
        let declared = manifest.chains.iter().map(|chain| chain.id);
        declared.filter(|id| self.chains.iter().all(|chain| chain.id != *id)).collect()
    }

    /// Returns how often the node polls the channel.
    pub(crate) fn channel_interval(&self) -> Duration {
        self.channel_every.map_or(DEFAULT_CHANNEL_INTERVAL, |span| span.0)
    }

    /// Parses `raft-urls`.
    pub fn raft_urls(&self) -> Result<BTreeMap<NodeId, String>, RaftUrlError> {
        let read = |(node, url): (&String, &String)| {
            let to_error = |_| RaftUrlError::NodeId(node.clone());
            Ok((NodeId(node.parse().map_err(to_error)?), listener_url(url, &["https", "http"])?))
        };
        self.raft_urls.iter().map(read).collect()
    }

    /// Returns the files that hold secrets. For an encrypted key, the password file is returned instead of the key file.
    pub(crate) fn secret_files(&self) -> Vec<&Path> {
        let keys = [
            (self.operator_key.as_ref(), &self.operator_password),
            (self.sender_key.as_ref(), &self.sender_password),
            (self.upkeep_key.as_ref(), &self.upkeep_password),
            (self.bls_key.as_ref(), &self.bls_password),
            (self.signing_key.as_ref(), &self.signing_password),
        ];
        let keys = keys.into_iter().filter_map(|(key, password)| password.as_ref().or(key));
        let headers =
            self.endpoints().flat_map(|(_, list)| &list.0).flat_map(|endpoint| endpoint.header_files.values());
        keys.chain(self.secrets.values())
            .chain(headers)
            .chain(&self.channel_credentials)
            .map(PathBuf::as_path)
            .collect()
    }

    /// Returns the highest fee that the node pays for gas, in wei.
    pub fn max_fee_per_gas(&self) -> u128 {
        let configured_fee = self.max_fee_per_gas.map(|Amount(wei)| wei.try_into().unwrap_or(u128::MAX));
        configured_fee.unwrap_or_else(|| Network::of(self.chain_id).max_fee_per_gas.into())
    }

    /// Returns `max-spending-per-day`, or the chain's default.
    #[must_use]
    pub fn daily_limit(&self) -> Amount {
        self.max_spending_per_day.unwrap_or_else(|| Amount(Network::of(self.chain_id).max_spending_per_day()))
    }

    /// Returns the operator registry.
    pub fn registry(&self) -> Registry {
        let address = self.registry;
        let set = TableRegistry {
            registry: address,
            verifier: self.verifier.unwrap_or_default(),
            avs: self.eigenlayer_avs.unwrap_or(self.service_manager),
            id: self.operator_set,
        };
        match self.registry_kind {
            RegistryKind::OperatorRegistry => Registry::OperatorRegistry(address),
            RegistryKind::Middleware => Registry::Middleware { address },
            RegistryKind::OperatorSet => Registry::OperatorSet(set),
            RegistryKind::EcdsaOperatorSet => Registry::EcdsaOperatorSet(set),
            RegistryKind::StakeRegistry => Registry::StakeRegistry(StakeSet {
                registry: address,
                follower: self.verifier,
                avs: set.avs,
                id: set.id,
            }),
            RegistryKind::EcdsaStakeRegistry => {
                Registry::EcdsaStakeRegistry(StakeRegistry { address, block: self.registry_block.unwrap_or_default() })
            }
        }
    }

    /// Returns the signature scheme of the operators' keys.
    pub fn scheme(&self) -> Scheme {
        Scheme::of(self.registry_kind, self.curve)
    }

    /// Returns the name under which the section configures its signing key, for messages.
    pub(crate) fn signing_key_name(&self) -> &'static str {
        match (&self.signing_signer, &self.bls_key) {
            (Some(_), _) => "signing-signer",
            (None, Some(_)) => "bls-key",
            (None, None) => "signing-key",
        }
    }
}
