//! Reads a cluster's settings and members from the public listeners in its descriptor. Any member may be down, lagging or malicious.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine::status::{AvsStatus, TallyStatus};
use eigenshift_env::Env;
use eigenshift_release::Descriptor;
use eigenshift_release::descriptor::printable;
use eigenshift_service::join::{JoinError, first_status};
use eigenshift_service::replies::most_common;
use eigenshift_types::{B256, ClusterId, Registry, Service};
use futures::future::join_all;

use super::facts::{Cluster, ClusterSettings, Member, Publishers};
use super::schema::Structs;

/// Bounds the reports of missed questions that one member adds.
const MAX_MISSED_REPORTS: usize = 6;

pub(super) type View = (ClusterSettings, Cluster);

#[derive(Default)]
pub(super) struct Replies {
    /// What most members report.
    pub view: Option<View>,
    /// The active plugin's structs, according to most of the members that know them.
    pub plugin: Option<Structs>,
    /// Why the latest version was rolled back, if a member says that it was.
    pub rollback: Option<String>,
    /// Each different report of missed questions, with the first member that sends it.
    pub missed: Vec<String>,
    /// From each member with shared state: the root, and the number of members that it knows to have that map.
    pub maps: Vec<(B256, usize)>,
    pub problems: Vec<String>,
}

/// Asks each member once. Only those count that serve `service` with `registry`.
pub(super) async fn ask(env: &Env, descriptor: &Descriptor, service: &Service, registry: Registry) -> Replies {
    // A member that is listed twice must not confirm itself.
    let urls: BTreeSet<&String> = descriptor.join.iter().collect();
    let results = join_all(urls.iter().map(|url| first_status(env, std::slice::from_ref(*url), &service.avs))).await;
    let mut views = Vec::new();
    let mut plugins = Vec::new();
    let mut problems = Vec::new();
    let mut rollbacks = Vec::new();
    let mut maps = Vec::new();
    let mut reporters = BTreeMap::new();
    for (url, result) in urls.into_iter().zip(results) {
        let plugin = result.as_ref().ok().and_then(|(_, status)| Structs::of_plugin(&status.bundles));
        let rollback = result.as_ref().ok().and_then(|(_, status)| status.questions.rollback.as_deref().map(printable));
        let map = result.as_ref().ok().and_then(|(_, status)| status.state.as_ref());
        let map = map.map(|state| (state.root, state.holders.len()));
        let tally = result.iter().flat_map(|(_, status)| &status.tally);
        let warnings: Vec<String> = tally.flat_map(TallyStatus::warnings).take(MAX_MISSED_REPORTS).collect();
        match result.map(|(_, status)| view(&status, service, registry, descriptor.cluster_id)) {
            Ok(Some(view)) => {
                views.push((url.as_str(), view));
                plugins.extend(plugin);
                rollbacks.extend(rollback);
                maps.extend(map);
                for warning in warnings {
                    reporters.entry(warning).or_insert(url);
                }
            }
            Ok(None) => problems.push(printable(&format!("{url} serves another cluster, or has not joined yet"))),
            Err(JoinError::NoMember(why)) => problems.push(printable(&format!("{url} sends no status: {why}"))),
            Err(error) => problems.push(printable(&format!("{url} sends no status: {error}"))),
        }
    }
    let missed = reporters.into_iter().map(|(warning, url)| printable(&format!("{url} says that {warning}"))).collect();
    Replies {
        plugin: most_common(&plugins).cloned(),
        rollback: rollbacks.pop(),
        missed,
        maps,
        ..majority(&views, problems)
    }
}

/// Returns the lower median of the counts for `root`, which one member among three cannot raise.
pub(super) fn copies(maps: &[(B256, usize)], root: B256) -> Option<usize> {
    let mut counts: Vec<usize> = maps.iter().filter(|(known, _)| *known == root).map(|(_, count)| *count).collect();
    counts.sort_unstable();
    counts.get(counts.len().checked_sub(1)? / 2).copied()
}

fn view(status: &AvsStatus, service: &Service, registry: Registry, cluster_id: Option<ClusterId>) -> Option<View> {
    let settings = status.settings.as_ref()?;
    let is_ours = status.service == *service
        && settings.registry == registry
        && cluster_id.is_none_or(|id| id == status.cluster_id);
    // The quorums go into a call to the registry.
    if !is_ours || settings.problem().is_some() {
        return None;
    }
    let publishers = Publishers {
        accounts: settings.publishers.iter().copied().collect(),
        threshold: status.publishers().threshold,
    };
    let members = status.members.iter();
    let members = members.map(|member| Member { node: member.node, operator: member.operator, is_down: member.down });
    let settings = ClusterSettings {
        quorums: settings.quorums.clone(),
        confirmations: settings.confirmations,
        deadline_ms: status.questions.deadline_ms,
        expiry: settings.expiry,
        reassign_grace: settings.reassign_grace,
        max_task_bytes: settings.max_request_bytes,
    };
    Some((settings, Cluster { publishers, members: members.collect() }))
}

/// Selects the most frequent view, and reports every member that has another.
pub(super) fn majority(views: &[(&str, View)], mut problems: Vec<String>) -> Replies {
    let reported: Vec<&View> = views.iter().map(|(_, view)| view).collect();
    let chosen = most_common(&reported).copied();
    for (url, _) in views.iter().filter(|(_, view)| Some(view) != chosen) {
        problems.push(printable(&format!("{url} reports other settings or members than the rest")));
    }
    Replies { view: chosen.cloned(), problems, ..Replies::default() }
}
