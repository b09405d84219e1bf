//! Publishes a member's changed URLs to the cluster, with its operator's signature.

use std::sync::Arc;

use eigenshift_chain::Signer;
use eigenshift_chain::signer::sign_join;
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::{Command, State};
use eigenshift_types::{B256, Join, NodeId, SignedJoin};

use super::join::{JoinError, Urls, probe};
use crate::context::AvsContext;
use crate::health::Health;
use crate::rpc::http::HttpClient;

pub(super) const UNSIGNED_URLS_WARNING: &str = "the cluster has outdated URLs for this node: sign the new ones with `eigenshift operator authorize`, \
    as the operator or as the signer of its join, and restart the node";

/// Why an attempt to publish the URLs failed.
#[derive(Debug, thiserror::Error)]
enum PublishError {
    #[error(transparent)]
    Signing(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Ledger(CommandError),
}

/// This node's URLs, and the join authorization or wallet that can authorize them.
#[derive(Clone)]
pub(super) struct NewUrls {
    pub urls: Urls,
    pub statement: Option<SignedJoin>,
    /// The operator's account.
    pub wallet: Arc<dyn Signer>,
}

/// Publishes this node's URLs if the operator has changed them since the node joined, and again whenever the node becomes unreachable.
pub(super) async fn publish(ctx: Arc<AvsContext>, health: Arc<Health>, http: HttpClient, new: NewUrls) {
    let urls = &new.urls;
    ctx.catch_up().await;
    let node = ctx.identity.node;
    let has_urls = |state: &State| {
        let own = state.members.get(&node).map(|member| &member.join.join);
        own.is_some_and(|own| (&own.raft_url, &own.http_url) == (&urls.raft, &urls.http))
    };
    let (is_only_member, are_urls_published) = ctx.ledger.read(|state| (state.members.len() == 1, has_urls(state)));
    // Members probe the URLs of a joining node. Changed URLs, and the URLs of a cluster's only member, have not been probed, so this node
    // probes them itself.
    if (is_only_member || !are_urls_published)
        && !urls.is_outbound_only()
        && let Err(error) = probe(&ctx.env, &http, &urls.raft, &urls.http).await
    {
        tracing::warn!(
            code = error.code(),
            "other operators may not reach this node: {error}; if your router does not support hairpin NAT, test from outside"
        );
    }
    if !are_urls_published {
        propose_urls(&ctx, &health, &new).await;
        health.until_reached().await;
    }
    // The cluster may have committed other URLs, which this node proposed before a restart. The leader then sends the log to those URLs,
    // so this node's ledger never shows the change.
    loop {
        health.until_unreachable().await;
        tokio::select! {
            biased;
            () = health.until_reached() => {}
            () = propose_urls(&ctx, &health, &new) => health.until_reached().await,
        }
        // After an announcement, the log arrives although it has other URLs.
        if !ctx.ledger.read(has_urls) {
            propose_urls(&ctx, &health, &new).await;
        }
    }
}

/// Proposes this node's URLs until the cluster has accepted them. Does nothing if the operator's signature is not available.
async fn propose_urls(ctx: &AvsContext, health: &Health, new: &NewUrls) {
    let NewUrls { urls, statement, wallet } = new;
    let node = ctx.identity.node;
    let mut backoff = ctx.timeouts.backoff();
    let mut was_outdated = false;
    loop {
        let current_join = ctx.ledger.read(|state| state.members.get(&node).map(|member| member.join.clone()));
        let Some(current_join) = current_join else { return };
        let current_signer = current_join.signer();
        let current_join = current_join.join;
        let is_outdated = (&current_join.raft_url, &current_join.http_url) != (&urls.raft, &urls.http);
        // An earlier attempt was committed after all.
        if std::mem::replace(&mut was_outdated, is_outdated) && !is_outdated {
            return;
        }
        let refusal = ctx.ledger.read(|state| outbound_only_refusal(state, node)).filter(|_| urls.is_outbound_only());
        let previous =
            std::mem::replace(&mut *health.outbound_only_error.lock(), refusal.as_ref().map(JoinError::to_string));
        if let Some(refusal) = refusal {
            if previous.is_none() {
                tracing::warn!(code = refusal.code(), "{refusal}");
            }
            ctx.env.clock.sleep(backoff.next_delay()).await;
            continue;
        }
        let new_join = Join { raft_url: urls.raft.clone(), http_url: urls.http.clone(), issuer: node, ..current_join };
        // Do not publish an authorization older than the current one: that would make superseded authorizations valid again.
        let statement = statement.as_ref().filter(|SignedJoin { join, .. }| {
            *join == Join { block: join.block, challenge: join.challenge, ..new_join.clone() }
                && join.block.number >= new_join.block.number
        });
        // The ledger refuses a change of delegate.
        let statement = statement.filter(|signed| signed.is_authentic() || signed.signer() == current_signer);
        if statement.is_none() && wallet.is_elsewhere() {
            if is_outdated {
                health.own.lock().lacks_statement = true;
                tracing::warn!("{UNSIGNED_URLS_WARNING}");
            }
            return;
        }
        let published = async {
            let join = match statement {
                Some(statement) => statement.clone(),
                None => sign(ctx, wallet.as_ref(), new_join).await?,
            };
            ctx.ledger.propose(&Command::ChangeUrls { join: Box::new(join) }).await.map_err(PublishError::Ledger)
        };
        match published.await {
            Ok(_) => {
                let which = if is_outdated { "new URLs" } else { "URLs again" };
                tracing::info!("published this node's {which}: {} and {}", urls.raft, urls.http);
                return;
            }
            Err(why) => tracing::debug!("this node's new URLs are not published yet: {why}"),
        }
        if !urls.is_outbound_only() {
            ctx.group.announce_url(&urls.raft).await;
        }
        ctx.env.clock.sleep(backoff.next_delay()).await;
    }
}

/// Why a member cannot become outbound-only now.
fn outbound_only_refusal(state: &State, node: NodeId) -> Option<JoinError> {
    (!state.has_reachable_voter_besides(node)).then_some(JoinError::LastReachableVoter)
}

async fn sign(ctx: &AvsContext, wallet: &dyn Signer, join: Join) -> Result<SignedJoin, eigenshift_chain::Error> {
    let block = ctx.chain.head().await?.block;
    let challenge = B256::from(ctx.env.random_32());
    sign_join(wallet, Join { block, challenge, ..join }).await
}
