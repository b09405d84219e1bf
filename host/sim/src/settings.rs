//! Operators propose and approve new settings, and Byzantine members try to force their own. `truth` checks each change.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::AvsHandle;
use eigenshift_engine::settings::{Proposal, SettingsApproval};
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::LEDGER_VERSION;
use eigenshift_ledger::{Command, Settings};
use eigenshift_types::{Address, B256, ClusterId, NodeSignature};
use tokio::time::sleep;

use crate::cluster::{Cluster, EVERYTHING, Operator, Order, until};
use crate::contract::THRESHOLD;
use crate::report::{fail, untested};
use crate::rollouts::{set_secret, withhold_secret};
use crate::storm::{finish_one, isolate, publish, recover};
use crate::truth::SETTINGS_DELAY;

const STEP_TIMEOUT: Duration = Duration::from_secs(90);

fn next(handle: &AvsHandle, change: impl FnOnce(&mut Settings)) -> Option<Proposal> {
    let (revision, mut settings) = handle.read(|state| Some((state.settings_revision + 1, state.settings.clone()?)))?;
    change(&mut settings);
    Some(Proposal::new(revision, settings))
}

/// The first operator proposes a change, and the others approve it. Returns its digest, unless a node refuses.
pub async fn agree(cluster: &Cluster, operators: &[&Operator], change: impl FnOnce(&mut Settings)) -> Option<B256> {
    let (first, others) = operators.split_first()?;
    let proposal = next(&first.handle()?, change)?;
    cluster.truth.wanted(&proposal);
    let digest = first.handle()?.propose_settings(proposal).await.ok()?;
    for other in others {
        other.handle()?.approve_settings(digest).await.ok()?;
    }
    Some(digest)
}

/// An operator proposes something, and some of the others approve.
pub async fn vote(cluster: &Cluster, by: &Operator, dice: &Dice) {
    let others = cluster.operators.iter().filter(|_| !dice.once_in(4));
    let operators: Vec<&Operator> = [by].into_iter().chain(others).collect();
    let change = |settings: &mut Settings| match dice.below(5) {
        0 => settings.ledger_version += 1,
        1 => settings.window_ms = dice.below(200),
        2 => (settings.quorums.thresholds, settings.allow_minority_thresholds) = (vec![30], true),
        // The contract accepts these thresholds, and two of three operators meet them.
        _ => settings.quorums.thresholds = vec![(THRESHOLD + dice.below(7) as u8).min(66)],
    };
    let digest = agree(cluster, &operators, change).await;
    tracing::info!("operator {} proposes other settings: {digest:?}", by.number);
}

/// A Byzantine member tries to become the publisher: it hides that change in a ledger upgrade, or forges the voters' signatures.
pub async fn forge(cluster: &Cluster, byzantine: &Operator, dice: &Dice) {
    let Some(handle) = byzantine.handle() else { return };
    let change = |settings: &mut Settings| {
        settings.publishers.push(Address::repeat_byte(0x66));
        settings.ledger_version += u32::from(dice.once_in(2));
    };
    let Some(proposal) = next(&handle, change) else { return };
    let approves = Some(proposal.clone());
    let signature = Some(NodeSignature::default());
    let approval = SettingsApproval { release: "9\n".repeat(100), ledger: 0..=9, approves, signature };
    let body = serde_json::to_vec(&approval).unwrap_or_default();
    let nodes: Vec<_> = cluster.operators.iter().filter_map(|other| Some(other.handle()?.identity().node)).collect();
    for node in nodes.iter().filter(|node| **node != handle.identity().node) {
        let answer = handle.group().ask(*node, "stance", body.clone().into(), Duration::from_secs(1)).await;
        tracing::debug!("a forged settings approval: {answer:?}");
    }
    let approvals = nodes.into_iter().map(|node| (node, NodeSignature::default())).collect();
    let Proposal { revision, settings, .. } = proposal;
    let answer = handle.propose(&Command::ClusterSettings { settings: Box::new(settings), revision, approvals }).await;
    tracing::info!("settings with forged signatures: {answer:?}");
}

async fn until_revision(operators: &[&Operator], revision: u64) {
    let has = |operator: &Operator| {
        operator.handle().is_some_and(|avs| avs.read(|state| state.settings_revision) == revision)
    };
    let behind = || operators.iter().find(|operator| !has(operator));
    let missing = || behind().map(|operator| format!("operator {} lacks revision {revision}", operator.number));
    until("approved settings become active", STEP_TIMEOUT, missing).await;
}

/// Checks that the settings stay unchanged for longer than the delay between two changes.
async fn stays(at: &Operator, revision: u64, rule: &str) {
    sleep(SETTINGS_DELAY * 2).await;
    let found = at.avs().read(|state| state.settings_revision);
    if found != revision {
        fail(rule, format_args!("the revision is {found}, not {revision}"));
    }
}

/// A majority of operators lowers the threshold as fast and as far as their nodes allow, and restarts the nodes in an attempt to skip the
/// delay.
pub async fn step_by_step(cluster: Arc<Cluster>) {
    let all @ [one, two, _] = cluster.settled().await;
    let mut taken = Vec::new();
    for threshold in [75, 64, 65, 55, 50, 51] {
        let change = |settings: &mut Settings| {
            (settings.quorums.thresholds, settings.allow_minority_thresholds) = (vec![threshold], true);
        };
        if agree(&cluster, &[one, two], change).await.is_some() {
            taken.push(threshold);
            futures::join!(one.end(Order::Crash), two.end(Order::Crash));
            until_revision(&all, taken.len() as u64).await;
        }
    }
    if taken != [75, 65, 55, 51] {
        fail("thresholds fall slowly", format_args!("the cluster took {taken:?}"));
    }
}

/// Two operators propose different settings. The third operator approves one proposal, and the approval of the other proposal then lapses.
pub async fn two_proposals(cluster: Arc<Cluster>) {
    let all @ [one, two, three] = cluster.settled().await;
    let first = agree(&cluster, &[one], |settings| settings.window_ms = 1).await.unwrap_or_default();
    let second = agree(&cluster, &[two], |settings| settings.reassign_grace = 6).await.unwrap_or_default();
    stays(one, 0, "a minority changes no settings").await;
    if three.avs().status().proposed_settings.len() != 2 || three.avs().approve_settings(first).await.is_err() {
        fail("members see each proposal", format_args!("{:?}", three.avs().status().proposed_settings));
    }
    until_revision(&all, 1).await;
    if three.avs().approve_settings(second).await.is_ok() {
        fail("an approval ends with the next change", format_args!("operator 3 approves the old proposal"));
    }
    // These are the settings of the second proposal, which operator 2 approved for the previous revision.
    agree(&cluster, &[three], |settings| (settings.window_ms, settings.reassign_grace) = (0, 6)).await;
    stays(one, 1, "an approval ends with the next change").await;
    finish_one(&cluster).await;
}

pub async fn of_byzantine_member(cluster: Arc<Cluster>) {
    let [one, two, byzantine] = cluster.settled().await;
    let dice = Dice::new(1);
    for _ in 0..8 {
        forge(&cluster, byzantine, &dice).await;
        sleep(Duration::from_secs(2)).await;
    }
    // The others query the Byzantine node again before they approve, so it must confirm the proposal.
    agree(&cluster, &[byzantine], |settings| (settings.ledger_version, settings.window_ms) = (LEDGER_VERSION, 77))
        .await;
    stays(one, 0, "settings change only as operators want").await;
    // Operators that have withdrawn their approval do not approve even a genuine upgrade.
    if one.avs().withdraw_settings().await.and(two.avs().withdraw_settings().await).is_ok()
        && cluster.operators.len() == 3
    {
        agree(&cluster, &[byzantine], |settings| settings.ledger_version += 1).await;
        stays(one, 0, "settings change only as operators want").await;
    }
}

/// While a third of the stake is offline, an upgrade needs the operators' approval. The offline member returns long after the entry was
/// purged from the log.
pub async fn upgrade_while_away(cluster: Arc<Cluster>) {
    let all @ [one, two, away] = cluster.settled().await;
    isolate(&cluster, away.number, 0, true);
    agree(&cluster, &[one], |settings| settings.ledger_version += 1).await;
    stays(one, 0, "an upgrade that may stop the cluster needs its operators").await;
    agree(&cluster, &[one, two], |settings| settings.ledger_version += 1).await;
    until_revision(&[one, two], 1).await;
    let entry = Some(cluster.truth.last_applied());
    cluster.calm.store(false, std::sync::atomic::Ordering::Relaxed);
    let has_entry = || [one, two].iter().any(|up| up.avs().group().health().purged < entry).then(String::new);
    until("old entries leave the log", STEP_TIMEOUT * 20, has_entry).await;
    isolate(&cluster, away.number, 0, false);
    until_revision(&all, 1).await;
    recover(&cluster).await;
    finish_one(&cluster).await;
}

/// An attacker has proposed a plugin version with a publisher's stolen key. The operators remove that publisher before enough of them have
/// loaded the version.
pub async fn publisher_removed(cluster: Arc<Cluster>) {
    let all @ [one, two, late] = cluster.settled().await;
    withhold_secret(late);
    publish(&cluster, one, 1).await;
    agree(&cluster, &[one, two], |settings| settings.publishers = [1, 2].map(Address::repeat_byte).to_vec()).await;
    until_revision(&[one, two], 1).await;
    if one.avs().read(|state| state.proposals.is_empty()) {
        untested("a version waits for its activation");
    }
    until_revision(&all, 1).await;
    set_secret(&cluster, late);
    sleep(Duration::from_secs(30)).await;
    let bundles = one.avs().status().bundles;
    if bundles.activations != 0 || bundles.loaded.len() != 1 {
        fail("a removed publisher's version stays away", format_args!("{bundles:?}"));
    }
}

/// An operator has lost its disk. All members that it contacts belong to a different cluster from the one in its configuration.
pub async fn false_cluster(cluster: Arc<Cluster>) {
    let [one, _, lured] = cluster.settled().await;
    let node = lured.avs().identity().node;
    *lured.cluster_id.lock() = Some(ClusterId(B256::repeat_byte(7)));
    lured.end(Order::Lose(EVERYTHING)).await;
    sleep(Duration::from_secs(40)).await;
    if lured.handle().is_some() || one.avs().read(|state| !state.members.contains_key(&node)) {
        fail("a node joins only the cluster that its operator names", format_args!("it has joined"));
    }
}
