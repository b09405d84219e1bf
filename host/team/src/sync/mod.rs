//! `team sync`: refunds the members' senders, and publishes the descriptor of the running cluster.
//!
//! `members` reads the cluster, and verifies its statements. `senders` decides which senders are refunded.
//!
//! # Guarantees
//! - A sender is listed only for an admitted operator that has signed for it, and has no other sender in the launch file or its lock.
//! - Of the descriptor, only the cluster's id and the members' URLs come from members. Only the team changes an id that is recorded.
//! - A URL is published only if its operator has signed it, the team has named it, or the descriptor lists it already.

mod error;
mod members;
mod senders;

use std::path::PathBuf;

use eigenshift_release::descriptor::{MAX_DESCRIPTOR_BYTES, MAX_MEMBER_URLS, printable};
use eigenshift_release::{Client, Descriptor, Pulled, Source, SourceError};
use eigenshift_types::{Address, ClusterId};
use tokio::task::block_in_place;

pub use self::error::SyncError;
use self::members::{Cluster, Member};
use self::senders::Verdict;
use crate::abi::Fees;
use crate::launch::{descriptor_path, existing_descriptor};
use crate::lock::replace_file;
use crate::operators::snapshot::Snapshot;
use crate::{Delivered, Delivery, Lock, Step, Team, TeamError, delivery};

#[derive(Clone, Debug, Default)]
pub struct SyncOptions {
    /// Public URLs of members, each with its port. Without any, those in the descriptor are asked.
    pub members: Vec<String>,
    /// Replaces the id in the descriptor.
    pub cluster_id: Option<ClusterId>,
    /// File with the credentials for the OCI registry. `None` takes Docker's.
    pub credentials: Option<PathBuf>,
}

/// What a run would change.
pub struct Plan {
    /// The lines that the team reviews.
    pub review: Vec<String>,
    steps: Vec<Step>,
    previous_lock: Lock,
    lock: Lock,
    /// The text of the descriptor's file.
    descriptor: String,
    is_written: bool,
    /// `None` unless the channel is in an OCI registry.
    upload: Option<Upload>,
}

struct Upload {
    client: Client,
    tag: Source,
    /// `None` unless the tag already has this descriptor.
    pinned: Option<Source>,
}

#[derive(Debug)]
pub struct Synced {
    pub delivered: Delivered,
    /// The descriptor's pinned reference in the channel's repository. `None` unless the channel is in an OCI registry.
    pub published: Option<Source>,
}

/// Reads the cluster and the chain. Sends and writes nothing.
#[eigenshift_env::boxed(?Send)]
pub async fn plan(team: &Team, options: &SyncOptions, delivery: &Delivery) -> Result<Plan, SyncError> {
    team.wait_for_pending(delivery).await?;
    let previous_lock = team.lock()?;
    let snapshot = Snapshot::take(team, &previous_lock).await?;
    let path = descriptor_path(team);
    let previous =
        block_in_place(|| existing_descriptor(team))?.ok_or_else(|| SyncError::NoDescriptor(path.clone()))?;
    let named = if options.members.is_empty() { &previous.join } else { &options.members };
    let expected = options.cluster_id.or(previous.cluster_id);
    let cluster = members::read(&snapshot, &previous_lock, named, &previous.join, expected).await?;

    let mut review = vec![match previous.cluster_id {
        None => format!("cluster {}, which is new: compare it with the operators' `eigenshift status`", cluster.id),
        Some(former) if former != cluster.id => format!("cluster {}, which replaces {former}", cluster.id),
        Some(_) => format!("cluster {}", cluster.id),
    }];
    let mut lock = previous_lock.clone();
    let steps = refunds(&snapshot, &cluster, &mut lock, &mut review).await?;
    let described = describe(&snapshot, &previous, &cluster, options).await?;
    // Never publish what `avs join` would refuse.
    let descriptor = Descriptor::parse(described.to_toml().as_bytes()).map_err(TeamError::from)?.to_toml();
    let upload = Upload::prepare(team, &descriptor, options).await?;

    if !steps.is_empty() {
        review.push(format!("The owner's transactions:\n{}", delivery::list(&steps)));
    }
    let former = previous.to_toml();
    let is_written = former == descriptor;
    if !is_written {
        review.push(format!("Changes in {}:", path.display()));
        for (sign, text, other) in [('-', &former, &descriptor), ('+', &descriptor, &former)] {
            let changed = text.lines().filter(|line| !other.lines().any(|kept| kept == *line));
            review.extend(changed.map(|line| format!("  {sign} {}", printable(line))));
        }
    }
    if let Some(upload) = upload.as_ref().filter(|upload| upload.pinned.is_none()) {
        review.push(format!("The descriptor goes to {}", upload.tag));
    }
    Ok(Plan { review, steps, previous_lock, lock, descriptor, is_written, upload })
}

/// Returns the missing `setRefundable` calls, records new senders in `lock`, and adds each member to `review`.
async fn refunds(
    snapshot: &Snapshot<'_>,
    cluster: &Cluster,
    lock: &mut Lock,
    review: &mut Vec<String>,
) -> Result<Vec<Step>, SyncError> {
    let team = snapshot.team;
    let file = team.path.display();
    let has_fees = snapshot.has_fees().await?;
    let known = lock.senders_with(&team.file);
    let mut steps = Vec::new();
    for (&operator, member) in &cluster.members {
        let url = member.url().map_or_else(|| "no public URL".to_owned(), |url| printable(url));
        review.push(format!("operator {operator}, {url}"));
        let by_hand = format!("ask the operator, and run `eigenshift team allow {file} {operator} --sender ADDRESS`");
        let remark = match senders::judge(operator, &cluster.members, &known) {
            Verdict::NotAdmitted => "is ejected or was never admitted, so it is left out".to_owned(),
            _ if !has_fees => continue,
            Verdict::Unsigned => match known.get(&operator) {
                Some(sender) => format!("sends no signed sender, so {sender} stays as it is"),
                None => {
                    format!("sends no signed sender, as its node is unreachable or older than this release: {by_hand}")
                }
            },
            Verdict::Ambiguous => format!("signs for several senders, so none is listed: {by_hand}"),
            Verdict::Replaces { known, signed } => {
                format!("signs for the sender {signed}, which does not replace {known}: {by_hand}")
            }
            Verdict::Shared(sender) => format!("signs for {sender}, which another operator uses too: {by_hand}"),
            Verdict::Accepted(sender) => {
                let is_new = !known.contains_key(&operator);
                if is_new && !is_plain_account(team, sender).await? {
                    // A forwarding contract would pass its refunds on to any caller.
                    format!("signs for {sender}, which is not a plain account: {by_hand}")
                } else {
                    lock.senders.extend(is_new.then_some((operator, sender)));
                    if snapshot.is_refundable(sender).await? == Some(true) {
                        format!("sender {sender} is refunded")
                    } else {
                        let call = Fees::setRefundableCall { sender, refundable: true };
                        let what = format!("refund the sender {sender}");
                        steps.push(Step::call(what, &team.chain, snapshot.service_manager, &call));
                        format!("sender {sender} is not refunded yet")
                    }
                }
            }
        };
        review.push(format!("  {remark}"));
    }
    // A Safe may have executed an earlier batch after the ejection.
    for (operator, sender) in known.iter().filter(|(operator, _)| lock.ejected.contains(*operator)) {
        let is_shared = known.iter().any(|(other, shared)| shared == sender && !lock.ejected.contains(other));
        if !is_shared && snapshot.is_refundable(*sender).await? == Some(true) {
            review.push(format!(
                "warning: {sender} is still refunded, but its operator is ejected: run `eigenshift team eject {file} {operator}`"
            ));
        }
    }
    Ok(steps)
}

async fn is_plain_account(team: &Team, address: Address) -> Result<bool, SyncError> {
    Ok(!address.is_zero() && !team.chain.has_code(address).await?)
}

/// Returns the new descriptor. It restates the launch file, because `avs describe` may have written a member's word into `previous`.
async fn describe(
    snapshot: &Snapshot<'_>,
    previous: &Descriptor,
    cluster: &Cluster,
    options: &SyncOptions,
) -> Result<Descriptor, SyncError> {
    let team = snapshot.team;
    let file = &team.file;
    // The file at an https channel changes, so it cannot be pinned.
    let channel = file.channel.as_ref().filter(|channel| matches!(channel, Source::Registry(_)));
    let release = pull(snapshot, channel.unwrap_or(&previous.plugin), options).await?;
    let first_bundle = if previous.first_bundle.is_some() || previous.cluster_id.is_some() {
        previous.first_bundle
    } else if release.pinned == previous.plugin {
        Some(release.release.bundle.digest())
    } else {
        // The cluster was bootstrapped with the pinned release, which may be gone.
        pull(snapshot, &previous.plugin, options).await.ok().map(|first| first.release.bundle.digest())
    };
    let mut members: Vec<&Member> = cluster.members.values().collect();
    // Those that have replied come first.
    members.sort_by_key(|member| member.senders.is_empty());
    let join: Vec<String> = members.into_iter().filter_map(Member::url).take(MAX_MEMBER_URLS).cloned().collect();
    let registry = snapshot.registry();
    let set = registry.operator_set();
    Ok(Descriptor {
        id: file.id.clone(),
        chain_id: file.chain_id,
        service_manager: snapshot.service_manager,
        registry: registry.address(),
        registry_kind: file.registry_kind,
        verifier: registry.verifier(),
        operator_set: set.map_or(0, |set| set.id),
        eigenlayer_avs: set.map(|set| set.avs),
        events_only: file.events_only,
        cluster_id: Some(cluster.id),
        join: if join.is_empty() { previous.join.clone() } else { join },
        publishers: file.publishers.clone(),
        publisher_threshold: file.publisher_threshold(),
        first_bundle,
        plugin: release.pinned,
        channel: file.channel.clone(),
        ..previous.clone()
    })
}

/// Pulls a release, and checks that the launch file's publishers have signed it.
async fn pull(snapshot: &Snapshot<'_>, source: &Source, options: &SyncOptions) -> Result<Pulled, SourceError> {
    let Team { env, file, .. } = snapshot.team;
    let pulled = Client::for_command(env, source, options.credentials.clone())?.pull(source).await?;
    let service = members::service(snapshot);
    block_in_place(|| pulled.release.verify_threshold(&service, &file.publishers, file.publisher_threshold()))?;
    Ok(pulled)
}

impl Upload {
    async fn prepare(team: &Team, descriptor: &str, options: &SyncOptions) -> Result<Option<Self>, SourceError> {
        let Some(tag) = team.file.channel.as_ref().and_then(Source::descriptor_tag) else { return Ok(None) };
        let client = Client::for_command(&team.env, &tag, options.credentials.clone())?;
        // If the registry fails, the push says why.
        let served = client.download(&tag, MAX_DESCRIPTOR_BYTES).await.ok();
        let is_current = |bytes: &[u8]| bytes == descriptor.as_bytes();
        let pinned = served.filter(|served| is_current(&served.bytes)).map(|served| served.pinned);
        Ok(Some(Self { client, tag, pinned }))
    }
}

impl Plan {
    /// Whether [`apply`] would send, write or push anything.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        !self.steps.is_empty()
            || self.lock != self.previous_lock
            || !self.is_written
            || self.upload.as_ref().is_some_and(|upload| upload.pinned.is_none())
    }
}

/// Carries out a plan. The descriptor does not wait for a Safe, because no part of it depends on the refunds.
#[eigenshift_env::boxed(?Send)]
pub async fn apply(team: &Team, plan: Plan, delivery: &Delivery) -> Result<Synced, SyncError> {
    if matches!(delivery, Delivery::DryRun) {
        let delivered = team.deliver("sync", &plan.steps, delivery).await?;
        return Ok(Synced { delivered, published: None });
    }
    if team.lock()? != plan.previous_lock {
        return Err(SyncError::LockChanged);
    }
    // First, or an operator could get a second sender after an interruption.
    if plan.lock != plan.previous_lock {
        block_in_place(|| plan.lock.write(&team.path))?;
    }
    let delivered = team.deliver("sync", &plan.steps, delivery).await?;
    if !plan.is_written {
        block_in_place(|| replace_file(&descriptor_path(team), &plan.descriptor)).map_err(TeamError::from)?;
    }
    let published = match plan.upload {
        Some(Upload { client, tag, pinned: None }) => Some(client.push_descriptor(&plan.descriptor, &tag).await?),
        Some(Upload { pinned, .. }) => pinned,
        None => None,
    };
    Ok(Synced { delivered, published })
}
