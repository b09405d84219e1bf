//! Activates a version of the logic while a member waits for its operator, or is down.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::status::Readiness;
use tokio::time::sleep;

use crate::cluster::{Cluster, Operator, until};
use crate::logic::{LACKS_SECRET, version};
use crate::report::{fail, untested};
use crate::scenarios::{until_elected, wait_for};
use crate::storm::{cut_link, isolate, publish, recover};

/// Two of them reach the threshold, but not the threshold plus the margin.
pub const OPERATORS: u64 = 3;

const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// Makes new versions wait on an operator's node.
pub fn withhold_secret(operator: &Operator) {
    if operator.env().disk.write_atomic(LACKS_SECRET.as_ref(), &[]).is_err() {
        untested("an operator lacks a secret");
    }
}

/// Reverts [`withhold_secret`], and tells the node.
pub fn set_secret(cluster: &Cluster, operator: &Operator) {
    if operator.env().disk.remove(LACKS_SECRET.as_ref()).is_err() {
        untested("an operator sets a secret");
    }
    operator.avs().configuration_changed(cluster.settings.publishers.clone(), None);
}

/// One member lacks a secret. The leader logs that it is down, although the other voter reaches it, and must get no approval. Once the
/// member really is down, the version becomes active. The member returns, and runs the version when its operator has set the secret.
pub async fn member_down(cluster: Arc<Cluster>) {
    const RULE: &str = "voters check themselves who is down";
    let all = cluster.settled().await;
    let leader = until_elected(&cluster).await;
    let mut followers = all.into_iter().filter(|operator| operator.number != leader.number);
    let (Some(witness), Some(late)) = (followers.next(), followers.next()) else { untested("two operators follow") };
    let late_node = late.avs().identity().node;
    let digest = version(1).digest();
    let is_active = || witness.avs().read(|state| state.bundle == digest);

    withhold_secret(late);
    publish(&cluster, leader, 1).await;
    until("each member's status says who waits", STEP_TIMEOUT, || {
        let bundles = witness.avs().status().bundles;
        let says_so = bundles.proposed.iter().any(|proposed| {
            proposed.ready.len() == 2 && matches!(proposed.members.get(&late_node), Some(Readiness::Waiting { .. }))
        });
        (!says_so).then(|| format!("{bundles:?}"))
    })
    .await;

    // A leader that cuts off a member logs the same as one that invents its outage.
    cut_link(&cluster, leader.number, late.number, true);
    wait_for("the ledger says that a live member is down", || {
        witness.avs().read(|state| state.members.get(&late_node)?.down.then_some(()))
    })
    .await;
    let request = serde_json::to_vec(&digest).unwrap_or_default();
    let voter = witness.avs().identity().node;
    let reply = leader.avs().group().ask(voter, "approve-activation", request.into(), Duration::from_secs(10)).await;
    sleep(Duration::from_secs(20)).await;
    if reply.is_ok() || is_active() {
        fail(RULE, format_args!("node {late_node} is up and not ready, but the activation is approved"));
    }

    isolate(&cluster, late.number, 0, true);
    until(RULE, STEP_TIMEOUT, || (!is_active()).then(|| format!("{:?}", witness.avs().status().bundles))).await;

    isolate(&cluster, late.number, 0, false);
    set_secret(&cluster, late);
    until("a waiting version is loaded once its secret is set", STEP_TIMEOUT, || {
        let reports = witness.avs().read(|state| state.bundle_reports.get(&digest).cloned()).unwrap_or_default();
        (!reports.ready.contains(&late_node)).then(|| format!("{reports:?}"))
    })
    .await;
    recover(&cluster).await;
}
