//! Reads the state of a cluster from its members' public listeners. Any member may be down, lagging or malicious.

use std::time::Duration;

use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::{BundlesStatus, FilterStatus, QuestionsStatus};
use eigenshift_env::Env;
use eigenshift_release::{Descriptor, Publishers};
use eigenshift_service::replies::choose;
use eigenshift_types::{Address, AvsId, B256, ClusterId, NodeId, Service};
use futures::future::join_all;
use serde::Deserialize;

use super::PluginError;
use super::text::excerpt;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of a member's status that a team needs. Ignoring the rest lets one program watch members of any release.
#[derive(Debug, Deserialize)]
pub(crate) struct View {
    pub service: Service,
    pub cluster_id: ClusterId,
    pub leader: Option<NodeId>,
    pub members: Vec<MemberView>,
    pub settings: Option<SettingsView>,
    pub start_block: Option<u64>,
    pub publisher_threshold: Option<u32>,
    pub bundles: BundlesStatus,
    #[serde(default)]
    pub questions: QuestionsStatus,
    #[serde(default)]
    pub source_chains: Vec<ChainView>,
    /// Present if the AVS has shared state.
    pub state: Option<StateView>,
}

impl View {
    /// The publishers that the cluster requires, if the member has its settings.
    pub fn publishers(&self) -> Option<Publishers> {
        Some(Publishers::new(&self.settings.as_ref()?.publishers, self.publisher_threshold.unwrap_or(1)))
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct ChainView {
    pub id: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct StateView {
    pub next_block: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MemberView {
    pub node: NodeId,
    pub operator: Option<Address>,
    pub down: bool,
    pub stake_percent: Option<u8>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct SettingsView {
    pub publishers: Vec<Address>,
    pub rotation: Option<RotationView>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RotationView {
    pub mode: String,
}

/// The members to ask, and what they must serve.
pub(crate) struct Members {
    pub urls: Vec<String>,
    pub avs: AvsId,
    pub service: Option<Service>,
    pub cluster_id: Option<ClusterId>,
}

/// The outcome of asking each member once.
#[derive(Default)]
pub(crate) struct Replies {
    /// The members that serve the expected cluster, by URL.
    pub views: Vec<(String, View)>,
    /// The error about the first member that serves another one.
    pub other_cluster: Option<PluginError>,
    /// Why the remaining members sent no status, as printable text.
    pub failures: Vec<String>,
}

impl Replies {
    /// The member with the median `key`, so that neither a lagging nor a malicious one is shown among enough others.
    pub(super) fn median<K: Ord>(&self, key: impl Fn(&View) -> K) -> Option<&(String, View)> {
        // Among equal keys, the position decides.
        let keys: Vec<(K, usize)> = self.views.iter().map(|(_, view)| key(view)).zip(0..).collect();
        let (_, position) = choose(&keys, |one, other| Some(one.cmp(other)))?;
        self.views.get(*position)
    }

    /// Says what each member replied.
    pub(crate) fn summary(&self) -> String {
        let numbers =
            self.views.iter().map(|(url, view)| excerpt(&format!("{url} reports {}", view.bundles.activations)));
        let replies: Vec<String> = numbers.chain(self.failures.iter().cloned()).collect();
        if replies.is_empty() { "the descriptor lists no member".to_owned() } else { replies.join("; ") }
    }
}

impl Members {
    pub(crate) fn of(descriptor: &Descriptor) -> Self {
        let mut urls = descriptor.join.clone();
        // A member that is listed twice must not confirm itself.
        urls.sort();
        urls.dedup();
        Self {
            urls,
            avs: descriptor.id.clone(),
            service: Some(descriptor.service()),
            cluster_id: descriptor.cluster_id,
        }
    }

    /// Asks all members concurrently. The client bounds the size of each reply.
    pub(crate) async fn ask(&self) -> Replies {
        let http = HttpClient::new(&Env::real());
        let path = format!("/v1/avs/{}/status", self.avs);
        let results = join_all(self.urls.iter().map(|url| http.get::<View>(url, &path, REPLY_TIMEOUT))).await;
        let mut replies = Replies::default();
        for (url, result) in self.urls.iter().zip(results) {
            match result {
                Ok(view) => match self.mismatch(&view) {
                    None => replies.views.push((url.clone(), view)),
                    Some((found, expected)) => {
                        let error = PluginError::OtherCluster { member: excerpt(url), found, expected };
                        replies.other_cluster.get_or_insert(error);
                    }
                },
                Err(error) => {
                    let error = error.to_string();
                    let named = if error.starts_with(url.as_str()) { error } else { format!("{url}: {error}") };
                    replies.failures.push(excerpt(&named));
                }
            }
        }
        replies
    }

    /// None if the member at `url` has not loaded the bundle, or does not reply.
    pub(super) async fn filters(&self, url: &str, bundle: B256) -> Option<Vec<FilterStatus>> {
        let path = format!("/v1/avs/{}/filters/{bundle}", self.avs);
        let http = HttpClient::new(&Env::real());
        http.get::<Option<Vec<FilterStatus>>>(url, &path, REPLY_TIMEOUT).await.ok()?
    }

    /// Returns what a member serves and what it should serve, if these differ.
    fn mismatch(&self, view: &View) -> Option<(String, String)> {
        let name =
            |service: &Service| format!("{} on chain {} at {}", service.avs, service.chain_id, service.service_manager);
        if let Some(expected) = self.service.as_ref().filter(|expected| **expected != view.service) {
            return Some((name(&view.service), name(expected)));
        }
        let expected = self.cluster_id.filter(|expected| *expected != view.cluster_id)?;
        Some((format!("cluster {}", view.cluster_id), format!("cluster {expected}")))
    }
}
