//! Bootstraps a cluster, or joins one.

use std::time::Duration;

use eigenshift_chain::registry::permissions;
use eigenshift_chain::signer::sign_join;
use eigenshift_chain::{Chain, Signer, registry};
use eigenshift_consensus::Peer;
use eigenshift_engine::avs::join::{Challenge, ChallengeRequest, JoinError, Joined};
use eigenshift_engine::avs::statement::{ProvenJoin, check_age};
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_engine::ledger::CommandError;
use eigenshift_engine::{LedgerClient, Urls};
use eigenshift_env::{Backoff, Env};
use eigenshift_ledger::command::{Bootstrap, Publication};
use eigenshift_ledger::queue::Queue;
use eigenshift_ledger::settings::LEDGER_VERSIONS;
use eigenshift_ledger::{Command, Refusal, Settings};
use eigenshift_types::{
    Address, B256, BlockRef, ClusterId, Epoch, Join, NodeId, NodeKey, Registry, Service, SignedJoin,
};
use serde::{Deserialize, Serialize};

use crate::identity::Record;
use crate::used_ids::UsedIds;
use crate::{NodeError, statement};

/// Fails if proposing the same `Bootstrap` again cannot help.
fn check_bootstrap_retry(error: &CommandError) -> Result<(), NodeError> {
    let transient = [Refusal::NotLeader.code(), Refusal::Bootstrapped.code()];
    match error {
        CommandError::NoLeader(_) => Ok(()),
        CommandError::Refused { code, .. } if transient.contains(&code.as_str()) => Ok(()),
        CommandError::Stopped => Err(NodeError::GroupStopped("the ledger had not started yet".to_owned())),
        CommandError::Refused { .. } | CommandError::TooLarge => Err(NodeError::Configuration(format!(
            "cannot bootstrap the cluster: {error}; check raft-url, http-url and the operator's key, then restart the node"
        ))),
    }
}

/// A node that is about to become a member.
pub(crate) struct Applicant<'a> {
    pub env: &'a Env,
    pub service: &'a Service,
    pub chain: &'a dyn Chain,
    /// The chain on which operators register.
    pub source: &'a dyn Chain,
    pub wallet: &'a dyn Signer,
    pub node_key: &'a NodeKey,
    pub statement: Option<&'a SignedJoin>,
    /// The previous membership recorded in this data directory.
    pub previous: Option<(ClusterId, NodeId)>,
    pub used: &'a UsedIds,
    pub urls: &'a Urls,
    /// If set, the only cluster that the node may be a member of.
    pub cluster_id: Option<ClusterId>,
}

/// The initial entry of the ledger, written by the bootstrap node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOfLedger {
    /// The cluster's initial settings.
    pub settings: Settings,
    /// The digest of the initially active plugin bundle.
    pub bundle_digest: B256,
    /// The first block whose events create tasks.
    pub start_block: u64,
}

/// Timeout for a member's reply. The member forwards to its leader, and the cluster may have to elect one first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(40);
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The node stops retrying after this many rounds in which members reject the join. One rejection is not final, because a member may still
/// resend a reply that was lost.
const MAX_REJECTED_ROUNDS: u32 = 4;

/// Asks a member for a join challenge. The reply also contains the member's cluster id.
pub(crate) async fn ask_for_challenge(http: &HttpClient, url: &str, service: &Service) -> Result<Challenge, NodeError> {
    let request = ChallengeRequest { ledger: *LEDGER_VERSIONS.end() };
    let reply = http.post(url, &format!("/v1/avs/{}/join/challenge", service.avs), &request, REPLY_TIMEOUT).await;
    let challenge: Challenge = reply.map_err(|error| NodeError::Join(error.to_string()))?;
    if challenge.service == *service { Ok(challenge) } else { Err(NodeError::OtherService { url: url.to_owned() }) }
}

/// Converts a member's rejection of a join into a [`NodeError`].
fn join_rejection_error(error: PostError) -> NodeError {
    let code = if let PostError::Refused { code, .. } = &error { code.as_str() } else { "" };
    match code {
        "unreachable-url" => NodeError::Join(format!(
            "{error}. If you cannot open ports, set `outbound-only = true` in [node] instead of raft-url and http-url"
        )),
        _ => statement::rejection_error(error),
    }
}

/// For a delegated join in a cluster that admits none.
fn no_delegates_error() -> NodeError {
    NodeError::NoStatement(
        "the join authorization is not signed by this operator, and another signer needs EigenLayer's operator sets or middleware"
            .to_owned(),
    )
}

pub(crate) fn chain_error(error: eigenshift_chain::Error) -> NodeError {
    NodeError::Chain(error.to_string())
}

impl Applicant<'_> {
    /// Returns the operator's join authorization, or `None` if the node can sign with the operator's key. Fails if the authorization is not
    /// for this node.
    fn statement(&self, bootstraps: bool) -> Result<Option<&SignedJoin>, NodeError> {
        if !self.wallet.is_elsewhere() {
            return Ok(None);
        }
        let missing = || NodeError::NoStatement("this node is not a member, and has no join authorization".to_owned());
        let statement @ SignedJoin { join, .. } = self.statement.ok_or_else(missing)?;
        let requirements = [
            (join.service == *self.service, "is for another AVS, chain or service manager"),
            (join.operator == self.wallet.address() && statement.signer().is_some(), "is not signed by this operator"),
            (
                join.node_key == self.node_key.public(),
                "is for another node, or for a data directory that no longer exists",
            ),
            (
                (&join.raft_url, &join.http_url) == (&self.urls.raft, &self.urls.http),
                "has different URLs than this node",
            ),
            (
                bootstraps || join.issuer != NodeId(0),
                "bootstraps a cluster, but the node was started without --bootstrap",
            ),
            (!bootstraps || join.issuer == NodeId(0), "was made without --bootstrap"),
        ];
        let unmet = requirements.into_iter().find(|(holds, _)| !holds);
        unmet.map_or(Ok(Some(statement)), |(_, why)| {
            Err(NodeError::NoStatement(format!("the join authorization {why}")))
        })
    }

    /// Checks through this node's own endpoint that `signer` acts for `operator`.
    async fn may_sign(&self, registry: Registry, operator: Address, signer: Address) -> Result<bool, NodeError> {
        let service_manager = self.service.service_manager;
        permissions::may_sign_joins(self.source, registry, service_manager, operator, signer).await.map_err(chain_error)
    }

    /// No voter approves the first member, so it checks its own delegated join. Later members check it too.
    async fn check_bootstrap_signer(&self, settings: &Settings) -> Result<(), NodeError> {
        let Some(signer) = self.statement(true)?.and_then(SignedJoin::delegate) else { return Ok(()) };
        if !settings.registry.has_permission_controller() {
            return Err(no_delegates_error());
        }
        let operator = self.wallet.address();
        if self.may_sign(settings.registry, operator, signer).await? {
            return Ok(());
        }
        Err(NodeError::NoStatement(JoinError::UnauthorizedSigner { signer, operator }.to_string()))
    }

    async fn sign_join(
        &self,
        cluster: ClusterId,
        issuer: NodeId,
        challenge: B256,
        block: BlockRef,
    ) -> Result<SignedJoin, NodeError> {
        let join = Join {
            service: self.service.clone(),
            cluster_id: cluster,
            operator: self.wallet.address(),
            raft_url: self.urls.raft.clone(),
            http_url: self.urls.http.clone(),
            node_key: self.node_key.public(),
            block,
            issuer,
            challenge,
        };
        sign_join(self.wallet, join).await.map_err(chain_error)
    }

    async fn head(&self) -> Result<BlockRef, NodeError> {
        Ok(self.chain.head().await.map_err(chain_error)?.block)
    }

    /// Fails if the operator has configured a different cluster id.
    pub fn check_cluster(&self, found: ClusterId) -> Result<(), NodeError> {
        if self.cluster_id.is_some_and(|wanted| wanted != found) { Err(NodeError::OtherCluster(found)) } else { Ok(()) }
    }

    fn record(&self, cluster: ClusterId, epoch: Epoch, node: NodeId) -> Record {
        Record {
            service: self.service.clone(),
            cluster,
            epoch,
            node,
            founder: false,
            start: None,
            guarded: false,
            removed: false,
            peers: Vec::new(),
            erased: false,
            predecessor: None,
        }
    }

    /// Returns the membership record for a new cluster with this node as its first member.
    pub async fn bootstrap(&self, start: StartOfLedger) -> Result<Record, NodeError> {
        if self.urls.is_outbound_only() {
            return Err(NodeError::OutboundOnlyBootstrap);
        }
        if let Some(why) = start.settings.problem() {
            return Err(NodeError::Settings(why));
        }
        self.check_bootstrap_signer(&start.settings).await?;
        let cluster = match self.statement(true)? {
            Some(SignedJoin { join, .. }) if self.used.has(join.cluster_id, NodeId(1)) => {
                let why =
                    "the join authorization has already bootstrapped a cluster: join that one, without --bootstrap";
                return Err(NodeError::NoStatement(why.to_owned()));
            }
            Some(SignedJoin { join, .. }) => match check_age(self.chain, join).await {
                Ok(()) => join.cluster_id,
                Err(JoinError::NotNow(why)) => return Err(NodeError::Chain(why)),
                Err(error) => return Err(NodeError::NoStatement(error.to_string())),
            },
            None => ClusterId(B256::from(self.env.random_32())),
        };
        Ok(Record { founder: true, start: Some(start), ..self.record(cluster, Epoch(0), NodeId(1)) })
    }

    /// Writes the first command to the ledger. If the process crashes midway, the next start retries.
    pub async fn start_ledger(
        &self,
        record: &Record,
        ledger: &LedgerClient,
        start: StartOfLedger,
        queue: Queue,
        publication: Option<Publication>,
        publisher_threshold: Option<u32>,
    ) -> Result<(), NodeError> {
        let StartOfLedger { settings, bundle_digest, start_block } = start;
        // No member exists yet that could issue a challenge, so the bootstrap node generates it.
        let join = match self.statement(true)? {
            Some(statement) if statement.join.cluster_id == record.cluster => statement.clone(),
            Some(_) => return Err(NodeError::NoStatement("the join authorization is for another cluster".to_owned())),
            None => {
                self.sign_join(record.cluster, NodeId(0), B256::from(self.env.random_32()), self.head().await?).await?
            }
        };
        let service = self.service.clone();
        let bootstrap = Bootstrap {
            service,
            epoch: record.epoch,
            settings,
            join,
            bundle_digest,
            start_block,
            queue,
            publication,
            publisher_threshold,
        };
        let command = Command::Bootstrap(Box::new(bootstrap));
        while ledger.read(|state| state.cluster.is_none()) {
            // After a restart, the log may hold an earlier `Bootstrap` that is only applied now.
            if let Err(error) = ledger.propose(&command).await
                && ledger.read(|state| state.cluster.is_none())
            {
                check_bootstrap_retry(&error)?;
                tracing::info!("the ledger has not started yet: {error}");
                self.env.clock.sleep(MIN_BACKOFF).await;
            }
        }
        Ok(())
    }

    /// Asks the members at `urls` one after another until one of them admits this node.
    ///
    /// Fails only when a retry cannot help: a member serves a different AVS or lists a member whose key no registered operator signed, the
    /// join authorization is invalid, or the cluster does not support outbound-only members.
    pub async fn join(&self, urls: &[String], registry: Registry) -> Result<Record, NodeError> {
        if urls.is_empty() {
            return Err(NodeError::NoCluster(self.service.avs.clone()));
        }
        let http = HttpClient::new(self.env);
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let attempt = B256::from(self.env.random_32());
        let mut refusals = 0;
        let mut earlier = None;
        if self.statement(false)?.and_then(SignedJoin::delegate).is_some() && !registry.has_permission_controller() {
            return Err(no_delegates_error());
        }
        loop {
            let mut refusal = None;
            for url in urls {
                match self.join_through(&http, url, registry, attempt, earlier).await {
                    Ok(record) => return Ok(record),
                    Err(error @ (NodeError::OtherService { .. } | NodeError::UntrustedMember { .. })) => {
                        return Err(error);
                    }
                    Err(error @ NodeError::NoStatement(_)) => refusal = Some(error),
                    Err(error) => tracing::info!("not joined yet through {url}: {error}"),
                }
            }
            refusals += u32::from(refusal.is_some());
            if let Some(refusal) = refusal.filter(|_| refusals >= MAX_REJECTED_ROUNDS) {
                return Err(refusal);
            }
            // A member whose endpoint lags lacks the newest block. So every second round names the head from before its backoff.
            earlier = if earlier.is_some() { None } else { self.head().await.ok() };
            self.env.clock.sleep(backoff.next_delay()).await;
        }
    }

    async fn join_through(
        &self,
        http: &HttpClient,
        url: &str,
        registry: Registry,
        attempt: B256,
        earlier: Option<BlockRef>,
    ) -> Result<Record, NodeError> {
        let path = format!("/v1/avs/{}/join", self.service.avs);
        let challenge = ask_for_challenge(http, url, self.service).await?;
        self.check_cluster(challenge.cluster_id)?;
        let block = match earlier {
            Some(block) => block,
            None => self.head().await?,
        };
        let joined: Joined = if let Some(statement) = self.statement(false)? {
            if statement.join.cluster_id != challenge.cluster_id {
                return Err(NodeError::NoStatement(format!(
                    "the join authorization is for another cluster than that of {url}"
                )));
            }
            let proven = ProvenJoin::new(statement.clone(), self.node_key, challenge.challenge, block, attempt);
            let rejection_error = |error: PostError| {
                let is_bad_signature = matches!(&error, PostError::Refused { code, .. } if code == "bad-signature");
                if is_bad_signature && statement.delegate().is_some() {
                    return no_delegates_error();
                }
                join_rejection_error(error)
            };
            http.post(url, &format!("{path}/statement"), &proven, REPLY_TIMEOUT).await.map_err(rejection_error)?
        } else {
            let signed = self.sign_join(challenge.cluster_id, challenge.issuer, challenge.challenge, block).await?;
            http.post(url, &path, &signed, REPLY_TIMEOUT).await.map_err(join_rejection_error)?
        };
        let peers = self.trusted_peers(url, &challenge, &joined, registry).await?;
        Ok(Record { peers, ..self.record(challenge.cluster_id, challenge.epoch, joined.node) })
    }

    /// Returns the members whose keys a registered operator has signed. The member that replied may be Byzantine.
    ///
    /// An operator that has left the registry, or has revoked its join's signer, may still have a node in the cluster. This node connects to that node only once the committed
    /// log confirms its membership.
    async fn trusted_peers(
        &self,
        url: &str,
        challenge: &Challenge,
        joined: &Joined,
        registry: Registry,
    ) -> Result<Vec<Peer>, NodeError> {
        let untrusted = |node| Err(NodeError::UntrustedMember { url: url.to_owned(), node });
        let head = self.source.head().await.map_err(chain_error)?.block;
        let mut peers = Vec::new();
        for member in &joined.members {
            let join = &member.join.join;
            let is_ours = join.service == *self.service && join.cluster_id == challenge.cluster_id;
            let is_possible = |signer: &Address| *signer == join.operator || registry.has_permission_controller();
            let Some(signer) = member.join.signer().filter(|signer| is_ours && is_possible(signer)) else {
                return untrusted(member.node);
            };
            if signer != join.operator && !self.may_sign(registry, join.operator, signer).await? {
                continue;
            }
            let is_registered = registry::is_registered(self.source, registry, join.operator, head.hash).await;
            if is_registered.map_err(chain_error)? {
                peers.push(Peer { node: member.node, raft_url: join.raft_url.clone(), key: join.node_key });
            }
        }
        let has_voted =
            self.previous.is_some_and(|(cluster, node)| cluster == challenge.cluster_id && joined.node <= node)
                || self.used.has(challenge.cluster_id, joined.node);
        let own = joined.members.iter().find(|member| member.node == joined.node);
        if own.is_none_or(|own| own.join.join.node_key != self.node_key.public()) || has_voted {
            return untrusted(joined.node);
        }
        Ok(peers)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_unreachable_url_error_suggests_outbound_only() {
        let error = PostError::Refused { status: 422, code: "unreachable-url".to_owned(), message: String::new() };
        assert!(join_rejection_error(error).to_string().contains("set `outbound-only = true`"));
    }
}
