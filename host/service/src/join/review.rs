//! Checks a descriptor against the chain, its release and a member of the cluster. Writes nothing.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use eigenshift_chain::development::{Key, is_development_chain, known_keys};
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::settings::{ContractTerms, Terms, terms_of};
use eigenshift_engine::status::AvsStatus;
use eigenshift_env::Env;
use eigenshift_ledger::queue::DEFAULT_DEADLINE_MS;
use eigenshift_plugin::egress::{Host, Pattern, Policy, Rule, Target, filter};
use eigenshift_plugin::inspect::inspect;
use eigenshift_plugin::{Manifest, files};
use eigenshift_release::descriptor::{Descriptor, printable};
use eigenshift_release::{Client, ClientOptions, Credentials, InvalidSource, Source, SourceError, Unavailable};
use eigenshift_types::{Address, AvsId, B256, Bundle, ClusterId};
use tokio::task::block_in_place;

use super::error::{JoinError, one_line};
use crate::block_time::BlockTime;
use crate::check::{NewHost, limit_warnings};
use crate::config::AvsConfig;
use crate::config::provided::{self, AddressException};
use crate::{ServiceError, logs};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// The lowest threshold in percent that a new member pins if the contract states none.
const MIN_PINNED_THRESHOLD: u8 = 67;

/// The operator's choices that affect a review.
#[derive(Debug, Default)]
pub struct ReviewOptions {
    /// The private addresses that hosts in the descriptor may have.
    pub addresses: Vec<AddressException>,
    /// File with the credentials for the team's OCI registry.
    pub credentials: Option<PathBuf>,
    /// Whether the section's `join` has the operator's own URLs instead of the descriptor's.
    pub has_own_members: bool,
    pub bootstrap: bool,
    pub outbound_only: bool,
    /// Whether the operator accepts an endpoint that prunes the state which the plugin reads.
    pub no_archive: bool,
}

/// What the checks found.
pub struct Review {
    /// The version to install: the active one if the channel has it, otherwise the pinned one.
    pub bundle: Bundle,
    pub manifest: Manifest,
    /// If the pinned release is gone, the active one takes its place.
    pub pinned_digest: B256,
    pub pinned_manifest: Manifest,
    /// The cluster's id and its active bundle, as a member reports them. `None` with `--bootstrap`.
    pub cluster: Option<(ClusterId, B256)>,
    /// The cluster's terms, which the node pins: as a member reports them, or those of the new cluster.
    pub terms: Option<Terms>,
    /// The limits that the version to install cannot reach, the terms that the node will not follow, and the endpoints that keep too
    /// little state.
    pub warnings: Vec<String>,
}

/// Checks a descriptor against the chain, its release and a member of the cluster. Writes nothing.
///
/// `avs` is the new section, still without the plugin's permissions.
#[eigenshift_env::boxed(?Send)]
pub async fn review(
    env: &Env,
    options: &ReviewOptions,
    descriptor: &Descriptor,
    avs: &AvsConfig,
) -> Result<Review, ServiceError> {
    let publishers = descriptor.publishers.iter().copied().map(Key::Publisher);
    if let Some(key) = known_keys(descriptor.chain_id, publishers).first() {
        return Err(JoinError::KnownPublisher(key.to_string()).into());
    }
    let addresses = provided::address_policy(&options.addresses);
    if !options.has_own_members {
        check_member_addresses(env, &descriptor.join, &addresses).await?;
    }
    let contract = check_contracts(env, avs).await?;

    let credentials = options.credentials.clone().map_or(Credentials::Anonymous, Credentials::File);
    let client = Client::new(env, ClientOptions { addresses, credentials, ..ClientOptions::for_command(None)? })?;
    let mut pin_error = None;
    let (bundle, manifest) = match (fetch(&client, &descriptor.plugin, descriptor).await, &descriptor.channel) {
        (Err(ServiceError::Source(error)), Some(channel)) if is_gone(&error) && !options.bootstrap => {
            logs::warn("the pinned release is gone, so the channel must have the cluster's active version");
            pin_error = Some(error);
            fetch(&client, channel, descriptor).await?
        }
        (pinned, _) => pinned?,
    };
    let pinned_digest = bundle.digest();
    let mut review = Review {
        bundle,
        pinned_manifest: manifest.clone(),
        manifest,
        pinned_digest,
        cluster: None,
        terms: None,
        warnings: Vec::new(),
    };

    let reply = first_status(env, &avs.join, &avs.id).await;
    if options.bootstrap {
        if descriptor.cluster_id.is_some() || reply.is_ok() {
            return Err(JoinError::ClusterExists(avs.id.clone()).into());
        }
        review.warnings = limit_warnings(&review.bundle, Some(avs), None);
        let cluster = avs.cluster.clone().unwrap_or_default();
        cluster.check_new().map_err(|error| JoinError::Flags(format!("the descriptor's [cluster]: {error}")))?;
        let deadline = cluster.deadline();
        // Otherwise the node chooses the confirmations, once it has loaded the plugin.
        let has_terms = cluster.has_confirmations() || is_development_chain(avs.chain_id);
        let settings = cluster.settings(avs.registry(), avs.curve).ok();
        review.terms = settings.as_ref().filter(|_| has_terms).map(terms_of);
        review.warnings.extend(settings.as_ref().and_then(|settings| contract.warning(&settings.quorums)));
        let deadline_ms = settings.map(|settings| deadline.millis(&settings));
        let pruned = pruned_states(env, options, avs, &review, deadline_ms).await?;
        review.warnings.extend(pruned);
        return Ok(review);
    }
    let (url, status) = reply?;
    if let Some(key) = difference(&status, avs) {
        return Err(JoinError::OtherCluster { url, key }.into());
    }
    let active = status.bundles.active;
    // Otherwise the channel's server alone could choose any release that a publisher has ever signed.
    if let Some(error) = pin_error.filter(|_| active != pinned_digest) {
        return Err(error.into());
    }
    review.cluster = Some((status.cluster_id, active));
    // The member's word only selects among releases that a publisher signed.
    if let Some(channel) = descriptor.channel.as_ref().filter(|_| active != pinned_digest) {
        match fetch(&client, channel, descriptor).await {
            Ok((bundle, manifest)) if bundle.digest() == active => review = Review { bundle, manifest, ..review },
            Ok(_) => {}
            Err(error) => logs::warn(&format!("the channel has no usable release: {}", one_line(&error.to_string()))),
        }
    }
    review.warnings = limit_warnings(&review.bundle, Some(avs), Some(&status));
    review.terms = status.settings.as_ref().map(terms_of);
    review.warnings.extend(review.terms.as_ref().and_then(|terms| new_member_warning(terms, &contract)));
    let pruned = pruned_states(env, options, avs, &review, status.questions.deadline_ms).await?;
    review.warnings.extend(pruned);
    Ok(review)
}

/// Warns of each chain whose endpoints prune, before a question's deadline, the state that the plugin may read. Fails if the plugin
/// reads that state for its responses, because such questions would be lost.
async fn pruned_states(
    env: &Env,
    options: &ReviewOptions,
    avs: &AvsConfig,
    Review { bundle, manifest, .. }: &Review,
    deadline_ms: Option<u64>,
) -> Result<Vec<String>, JoinError> {
    // The node reports an invalid component when it loads it.
    let Ok(report) = block_in_place(|| inspect(bundle.component())) else { return Ok(Vec::new()) };
    // Any other plugin may read the chain only for its own callbacks, at a recent block.
    let needs_archive = report.is_hosted() && manifest.state.is_none() && !options.no_archive;
    let deadline_ms = deadline_ms.filter(|ms| *ms > 0).unwrap_or(DEFAULT_DEADLINE_MS);
    let mut chains = Vec::new();
    if report.reads_chain() {
        chains.push((&avs.rpc, avs.chain_id, "--rpc", deadline_ms));
    }
    for declared in &manifest.chains {
        let Some(configured) = avs.chains.iter().find(|configured| configured.id == declared.id) else { continue };
        let age_ms = deadline_ms.saturating_add(declared.lag.as_secs() * 1000);
        chains.push((&configured.rpc, declared.id, "--chain-rpc", age_ms));
    }
    let mut warnings = Vec::new();
    for (rpc, id, flag, age_ms) in chains {
        // `check_contracts` has reported an endpoint that fails.
        let Ok(chain) = avs.connect(rpc, Some(id), env).await else { continue };
        let Some(time) = BlockTime::read(&chain).await else { continue };
        if !time.is_pruned_after(&chain, age_ms).await {
            continue;
        }
        let history = time.full_node_history();
        let problem = format!("the endpoint of chain {id} prunes a question's state before its deadline: {history}");
        if needs_archive {
            return Err(JoinError::PrunedState { problem, flag });
        }
        warnings.push(format!(
            "{problem}. Ask the team whether the plugin calls contracts at a question's block; if so, add an archive endpoint to {flag}"
        ));
    }
    Ok(warnings)
}

/// Says why a new member does not sign under the cluster's terms as they are.
fn new_member_warning(terms: &Terms, contract: &ContractTerms) -> Option<String> {
    if contract.threshold.is_some() {
        return contract.warning(&terms.quorums);
    }
    let lowest = terms.quorums.thresholds.iter().copied().min().filter(|lowest| *lowest < MIN_PINNED_THRESHOLD)?;
    Some(format!(
        "the cluster's threshold is {lowest} %, and the contract has no `thresholdPercentage()`: the node requires \
         {MIN_PINNED_THRESHOLD} % until you run the `eigenshift cluster approve` command that `eigenshift status` shows"
    ))
}

/// Whether a pinned release was replaced or deleted.
const fn is_gone(error: &SourceError) -> bool {
    matches!(
        error,
        SourceError::Invalid(InvalidSource::Digest { .. }) | SourceError::Unavailable(Unavailable::NotFound(_))
    )
}

/// Fetches a release, and checks its service, its signer and its form.
async fn fetch(client: &Client, source: &Source, descriptor: &Descriptor) -> Result<(Bundle, Manifest), ServiceError> {
    let release = client.pull(source).await?.release;
    block_in_place(|| {
        release.verify_threshold(&descriptor.service(), &descriptor.publishers, descriptor.publisher_threshold)?;
        if let Some(why) = files::structural_error(release.bundle.component()) {
            return Err(JoinError::Release(why.to_owned()).into());
        }
        let manifest = Manifest::parse(release.bundle.manifest());
        Ok((release.bundle, manifest.map_err(|why| JoinError::Release(printable(&why.to_string())))?))
    })
}

/// Returns what the service manager requires.
async fn check_contracts(env: &Env, avs: &AvsConfig) -> Result<ContractTerms, JoinError> {
    let failed = |flag| move |error| JoinError::Endpoint { flag, error: Box::new(error) };
    let chain = avs.connect(&avs.rpc, Some(avs.chain_id), env).await.map_err(failed("--rpc"))?;
    let (source, source_flag) = match &avs.source_rpc {
        Some(rpc) => (avs.connect(rpc, None, env).await.map_err(failed("--source-rpc"))?, "--source-rpc"),
        None => (chain.clone(), "--rpc"),
    };
    for other in &avs.chains {
        avs.connect(&other.rpc, Some(other.id), env).await.map_err(failed("--chain-rpc"))?;
    }
    if !source.has_code(avs.registry).await.map_err(failed(source_flag))? {
        return Err(JoinError::NoContract { key: "registry", address: avs.registry });
    }
    if let Some(address) = avs.verifier
        && !chain.has_code(address).await.map_err(failed("--rpc"))?
    {
        return Err(JoinError::NoContract { key: "verifier", address });
    }
    // An AVS whose results stay off chain needs no contract there.
    if !chain.has_code(avs.service_manager).await.map_err(failed("--rpc"))? {
        logs::warn(&format!("there is no contract at `service-manager` ({})", avs.service_manager));
        return Ok(ContractTerms::default());
    }
    ContractTerms::read(&chain, avs.service_manager).await.map_err(failed("--rpc"))
}

/// Keeps a descriptor from directing requests into the operator's network.
async fn check_member_addresses(env: &Env, urls: &[String], policy: &Policy) -> Result<(), JoinError> {
    for url in urls {
        let refused = || JoinError::PrivateMember(printable(url));
        let (target, _) = Target::of(url).map_err(|_| refused())?;
        let addresses: Vec<IpAddr> = match &target.host {
            Host::Address(address) => vec![*address],
            // A name without addresses is a member that is down.
            Host::Name(name) => {
                env.net.resolve(name, target.port).await.unwrap_or_default().iter().map(SocketAddr::ip).collect()
            }
        };
        // The node may dial any of them.
        if addresses.iter().any(|address| filter(&target, &[*address], policy).is_err()) {
            return Err(refused());
        }
    }
    Ok(())
}

/// Whether a command may send a request to a URL that a member reports: it is public, or the user has `named` a URL on its host.
pub async fn may_ask_member(env: &Env, url: &str, named: &[String]) -> bool {
    let host = |url: &str| Target::of(url).ok().map(|(target, _)| target.host);
    named.iter().any(|named| host(named) == host(url))
        || check_member_addresses(env, &[url.to_owned()], &Policy::default()).await.is_ok()
}

/// Returns the URL and the public status of the first member that replies.
pub async fn first_status(env: &Env, urls: &[String], avs: &AvsId) -> Result<(String, AvsStatus), JoinError> {
    let http = HttpClient::new(env);
    let mut why = "the descriptor names none".to_owned();
    for url in urls {
        match http.get(url, &format!("/v1/avs/{avs}/status"), MEMBER_TIMEOUT).await {
            Ok(status) => return Ok((url.clone(), status)),
            Err(error) => why = printable(&error.to_string()),
        }
    }
    Err(JoinError::NoMember(why))
}

/// Returns the first key in which a member's cluster differs from the section.
fn difference(status: &AvsStatus, avs: &AvsConfig) -> Option<&'static str> {
    let set = |accounts: &[Address]| accounts.iter().copied().collect::<BTreeSet<_>>();
    let settings = status.settings.as_ref();
    let agreements = [
        ("id", status.service.avs == avs.id),
        ("chain-id", status.service.chain_id == avs.chain_id),
        ("service-manager", status.service.service_manager == avs.service_manager),
        ("cluster-id", avs.cluster_id.is_none_or(|id| id == status.cluster_id)),
        ("registry", settings.is_some_and(|settings| settings.registry == avs.registry())),
        ("curve", settings.is_some_and(|settings| settings.curve == avs.curve)),
        ("publishers", settings.is_some_and(|settings| set(&settings.publishers) == set(&avs.publishers()))),
        ("publisher-threshold", status.publishers().threshold == avs.publisher_threshold()),
    ];
    agreements.into_iter().find(|(_, agrees)| !agrees).map(|(key, _)| key)
}

/// Fails if a node would not load the bundle with this section. Compiles and runs nothing. Blocks.
pub fn check_needs(env: &Env, avs: &AvsConfig, bundle: &Bundle, new_host: NewHost) -> Result<(), ServiceError> {
    let needs = |why: &dyn std::fmt::Display| JoinError::Needs(printable(&why.to_string()));
    let host = new_host(env).map_err(|why| JoinError::Program(why.to_string()))?;
    let tenant = host.tenant_with(provided::options(avs, provided::secrets(&avs.secrets)?)?);
    tenant.set_limits(provided::limits(avs));
    host.check_manifest(&tenant, bundle.manifest(), &provided::grants(avs)).map_err(|why| needs(&why))?;
    Ok(())
}

/// Returns the plugin's web services that this section does not let it reach, each with its private address. It resolves
/// no names, because the operator has not consented yet; `doctor` does.
#[must_use]
pub fn blocked_services(avs: &AvsConfig, manifest: &Manifest) -> Vec<(Target, IpAddr)> {
    let policy = provided::address_policy(&avs.http_addresses);
    let blocked = |rule: &Rule| {
        let Pattern::Exact(host) = &rule.pattern else { return None };
        let address = match host {
            Host::Address(address) => *address,
            Host::Name(name) if name.rsplit('.').next() == Some("localhost") => IpAddr::V4(Ipv4Addr::LOCALHOST),
            Host::Name(_) => return None,
        };
        let target = Target { scheme: rule.scheme, host: host.clone(), port: rule.port };
        filter(&target, &[address], &policy).is_err().then_some((target, address))
    };
    manifest.http.allow.iter().filter_map(blocked).collect()
}
