//! Clusters that need two of three publishers. The adversary has stolen the key of one.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Wallet;
use eigenshift_engine::Publication;
use eigenshift_engine::settings::Proposal;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::command::activation_hash;
use eigenshift_types::{B256, Bytes};
use tokio::time::sleep;

use crate::adversary::ecdsa::twin;
use crate::cluster::{Cluster, Operator, until};
use crate::cosigners::{Cosigners, RULE};
use crate::logic::version;
use crate::report::{fail, untested};
use crate::storm::{finish_one, publish};

const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// Signs a version as the team does.
pub fn sign(cluster: &Cluster, digest: B256, sequence: u64) -> Option<Publication> {
    let Some(cosigners) = &cluster.cosigners else {
        let signature = cluster.publisher.sign_hash(activation_hash(&cluster.service, digest, sequence)).ok()?;
        return Some(Publication { sequence, shadow: None, signature });
    };
    cluster.truth.fully_signed(digest);
    typed(cluster, digest, sequence, &[&cluster.publisher, &cosigners.honest])
}

fn typed(cluster: &Cluster, digest: B256, sequence: u64, signers: &[&Wallet]) -> Option<Publication> {
    let mut publication = Publication::unsigned(sequence, None);
    let hash = publication.typed_hash(&cluster.service, digest);
    for signer in signers {
        publication.add_signature(&cluster.service, digest, &signer.sign_hash(hash).ok()?).ok()?;
    }
    Some(publication)
}

/// Tries to make one stolen key count as two. `None` if the cluster has one publisher.
pub fn forge(cluster: &Cluster, by: &Operator, digest: B256, sequence: u64, dice: &Dice) -> Option<Publication> {
    let Cosigners { honest, stolen } = cluster.cosigners.as_ref()?;
    let alone = typed(cluster, digest, sequence, &[stolen])?;
    let own = alone.signature.get(1..)?.to_vec();
    let extended = |more: &[u8]| Bytes::from([alone.signature.to_vec(), more.to_vec()].concat());
    let signature = match dice.below(7) {
        0 => alone.signature.clone(),
        1 => extended(&own),
        2 => extended(&twin(&own)?),
        3 => typed(cluster, digest, sequence, &[stolen, &by.keys.wallet])?.signature,
        // A genuine signature, for another activation.
        4 => extended(typed(cluster, digest, sequence + 1, &[honest])?.signature.get(1..)?),
        5 => stolen.sign_hash(activation_hash(&cluster.service, digest, sequence)).ok()?,
        _ => Publication::unsigned(sequence, None).signature,
    };
    Some(Publication { sequence, shadow: None, signature })
}

/// A majority lowers the cluster's threshold to one, and the thief proposes a version. Each node still demands two signatures. The same
/// version becomes active once the team signs it.
pub async fn threshold_lowered(cluster: Arc<Cluster>) {
    let Some(cosigners) = &cluster.cosigners else { untested("the cluster needs several publishers") };
    let all @ [one, two, _] = cluster.settled().await;
    let Some(settings) = one.avs().read(|state| state.settings.clone()) else { untested("the cluster has settings") };
    let unchanged = Proposal::new(1, settings);
    cluster.truth.wanted(&unchanged);
    cluster.truth.expect_lower_publisher_threshold();
    let Ok(digest) = one.avs().propose_settings(Proposal { publisher_threshold: Some(1), ..unchanged }).await else {
        untested("an operator proposes a lower threshold")
    };
    if two.avs().approve_settings(digest).await.is_err() {
        untested("a majority approves a lower threshold");
    }
    let lags = || all.iter().any(|operator| operator.avs().read(|state| state.publisher_threshold.is_some()));
    until("approved settings become active", STEP_TIMEOUT, || lags().then(String::new)).await;

    let bundle = version(1);
    let Some(publication) = typed(&cluster, bundle.digest(), 0, &[&cosigners.stolen]) else {
        untested("the thief signs")
    };
    if one.avs().propose_bundle(bundle.to_bytes(), publication).await.is_err() {
        untested("the ledger accepts one signature");
    }
    sleep(Duration::from_secs(30)).await;
    if let Some(operator) = all.iter().find(|operator| operator.avs().status().bundles.loaded.len() != 1) {
        fail(RULE, format_args!("operator {} has loaded it", operator.number));
    }

    publish(&cluster, one, 1).await;
    let waits = || (one.avs().read(|state| state.bundle) != bundle.digest()).then(String::new);
    until("more signatures replace fewer", STEP_TIMEOUT, waits).await;
    finish_one(&cluster).await;
}
