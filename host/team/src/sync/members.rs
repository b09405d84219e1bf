//! Reads a cluster's members, and the senders that they have signed for. Any member may be down, lagging or malicious.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_chain::Error;
use eigenshift_chain::registry::{MAX_OPERATORS, permissions};
use eigenshift_config::listener_url;
use eigenshift_engine::status::{AvsStatus, SenderStatement};
use eigenshift_release::descriptor::printable;
use eigenshift_service::join::{first_status, may_ask_member};
use eigenshift_service::replies::most_common;
use eigenshift_types::join::OUTBOUND_HTTP_URL;
use eigenshift_types::{Address, ClusterId, Service};
use futures::future::join_all;

use super::SyncError;
use crate::Lock;
use crate::operators::snapshot::Snapshot;

const MAX_CONCURRENT_REQUESTS: usize = 16;
/// In the chain's time. A node signs a new statement for each request.
const MAX_STATEMENT_AGE_SECONDS: u64 = 600;

pub(super) struct Cluster {
    pub id: ClusterId,
    /// By operator.
    pub members: BTreeMap<Address, Member>,
}

/// An operator that is not admitted has neither URLs nor senders.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub is_admitted: bool,
    /// The one that the operator has signed. Otherwise those that the team knows, once for each member that reports them.
    pub urls: Vec<String>,
    /// From verified statements.
    pub senders: BTreeSet<Address>,
}

impl Member {
    pub(super) fn url(&self) -> Option<&String> {
        most_common(&self.urls)
    }
}

pub(super) fn service(snapshot: &Snapshot<'_>) -> Service {
    let file = &snapshot.team.file;
    Service { avs: file.id.clone(), chain_id: file.chain_id, service_manager: snapshot.service_manager }
}

/// Asks the `named` members for the others, and then asks those. `expected` is the cluster that the team has accepted, and
/// `listed` has the URLs in its descriptor.
pub(super) async fn read(
    snapshot: &Snapshot<'_>,
    lock: &Lock,
    named: &[String],
    listed: &[String],
    expected: Option<ClusterId>,
) -> Result<Cluster, SyncError> {
    let team = snapshot.team;
    let mut replies = ask(snapshot, named.iter().cloned().collect()).await;
    let ids: Vec<ClusterId> = replies.iter().map(|status| status.cluster_id).collect();
    let reported = *most_common(&ids).ok_or(SyncError::NoMember)?;
    let id = expected.unwrap_or(reported);
    if !ids.contains(&id) {
        return Err(SyncError::OtherCluster { expected: id, reported });
    }
    replies.retain(|status| status.cluster_id == id);
    let differs = |status: &AvsStatus| {
        let publishers = status.publishers();
        publishers.threshold != team.file.publisher_threshold()
            || publishers.accounts.iter().collect::<BTreeSet<_>>()
                != team.file.publishers.iter().collect::<BTreeSet<_>>()
    };
    if replies.iter().any(differs) {
        warn(
            snapshot,
            "a member reports other publishers than the launch file, so `avs join` refuses to join through it",
        );
    }

    let mut members = BTreeMap::new();
    let mut others = BTreeSet::new();
    for (operator, mut urls) in advertised(&replies) {
        let is_admitted = !lock.ejected.contains(&operator) && snapshot.is_allowed(operator).await?;
        urls.retain(|url| is_admitted && url != OUTBOUND_HTTP_URL);
        urls = urls.iter().filter_map(|url| listener_url(url, &["http"]).ok()).collect();
        for url in urls.iter().cloned().collect::<BTreeSet<String>>() {
            if !may_use(snapshot, &url, operator, named).await {
                urls.retain(|other| *other != url);
            } else if !named.contains(&url) {
                others.insert(url);
            }
        }
        members.insert(operator, Member { is_admitted, urls, senders: BTreeSet::new() });
    }
    replies.extend(ask(snapshot, others).await);

    let mut signed = BTreeMap::new();
    for statement in replies.iter().filter_map(|status| status.sender_statement.as_ref()) {
        let join = &statement.authorization.join;
        let Some(member) = members.get_mut(&join.operator).filter(|member| member.is_admitted) else { continue };
        if !is_authentic(snapshot, id, statement).await? {
            warn(snapshot, &format!("a member sends a forged or outdated statement in the name of {}", join.operator));
            continue;
        }
        member.senders.insert(statement.sender);
        signed.insert(join.operator, join.http_url.as_str());
    }

    // A member can report its own proxy for any operator, and relay that operator's statement.
    let is_known = |url: &str| named.iter().chain(listed).any(|known| is_same(known, url));
    for (&operator, member) in &mut members {
        let Some(&text) = signed.get(&operator) else {
            if let Some(url) = member.url().filter(|url| !is_known(url)) {
                warn(snapshot, &format!("{operator} has not signed {url}: if that is its node, add it with --member"));
            }
            member.urls.retain(|url| is_known(url));
            continue;
        };
        let url = listener_url(text, &["http"]).ok().filter(|_| text != OUTBOUND_HTTP_URL);
        if let Some(other) = member.urls.iter().find(|other| url.as_ref() != Some(*other)) {
            warn(snapshot, &format!("a member reports {other} for {operator}, which has signed {text}"));
        }
        member.urls.clear();
        if let Some(url) = url
            && may_use(snapshot, &url, operator, named).await
        {
            member.urls.push(url);
        }
    }
    Ok(Cluster { id, members })
}

fn is_same(url: &str, other: &str) -> bool {
    url.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Whether a URL may be asked and published. Warns if not.
async fn may_use(snapshot: &Snapshot<'_>, url: &str, operator: Address, named: &[String]) -> bool {
    let is_allowed = may_ask_member(&snapshot.team.env, url, named).await;
    if !is_allowed {
        warn(snapshot, &format!("{url} is a private address: if it is the node of {operator}, add it with --member"));
    }
    is_allowed
}

fn warn(snapshot: &Snapshot<'_>, text: &str) {
    (snapshot.team.progress)(&format!("warning: {}", printable(text)));
}

/// Returns the replies of the members that serve this AVS with its registry.
async fn ask(snapshot: &Snapshot<'_>, urls: BTreeSet<String>) -> Vec<AvsStatus> {
    let service = service(snapshot);
    let urls: Vec<String> = urls.into_iter().collect();
    let mut replies = Vec::new();
    for urls in urls.chunks(MAX_CONCURRENT_REQUESTS) {
        let requests = urls.chunks(1).map(|url| first_status(&snapshot.team.env, url, &service.avs));
        for (url, reply) in urls.iter().zip(join_all(requests).await) {
            let Ok((_, status)) = reply else {
                warn(snapshot, &format!("{url} sends no status of {}", service.avs));
                continue;
            };
            let registry = status.settings.as_ref().map(|settings| settings.registry);
            if status.service == service && registry == Some(snapshot.registry()) {
                replies.push(status);
            } else {
                warn(snapshot, &format!("{url} serves other contracts, or has not joined yet"));
            }
        }
    }
    replies
}

/// Returns each operator's URLs. A reply counts once for an operator.
fn advertised(replies: &[AvsStatus]) -> BTreeMap<Address, Vec<String>> {
    let mut advertised: BTreeMap<Address, Vec<String>> = BTreeMap::new();
    for status in replies {
        let mut seen = BTreeSet::new();
        for member in status.members.iter().take(MAX_OPERATORS).filter(|member| seen.insert(member.operator)) {
            advertised.entry(member.operator).or_default().push(member.http_url.clone());
        }
    }
    advertised
}

/// Whether the statement is recent, and the operator or one of its present delegates has authorized its key.
async fn is_authentic(snapshot: &Snapshot<'_>, cluster: ClusterId, statement: &SenderStatement) -> Result<bool, Error> {
    let operator = statement.authorization.join.operator;
    let is_recent = snapshot.head.timestamp.saturating_sub(statement.chain_time) <= MAX_STATEMENT_AGE_SECONDS;
    match statement.authorized_by(&service(snapshot), cluster).filter(|_| is_recent) {
        None => Ok(false),
        Some(signer) if signer == operator => Ok(true),
        Some(signer) => {
            let source = &snapshot.team.source;
            permissions::may_sign_joins(source, snapshot.registry(), snapshot.service_manager, operator, signer).await
        }
    }
}
