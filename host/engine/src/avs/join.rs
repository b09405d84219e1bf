//! How an operator becomes a member of the cluster.
//!
//! The operator asks any member for a challenge, signs it together with its node's details, and sends the message back. The member verifies
//! the message; the leader verifies it again and commits it. See `docs/internals/protocol.md`, "Membership".

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::pace::Tolerance;
use eigenshift_consensus::AskError;
use eigenshift_engine_logic::catch_panic;
use eigenshift_env::Env;
use eigenshift_ledger::{Accepted, Command, State};
use eigenshift_types::join::OUTBOUND_RAFT_URL;
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, B256, BlockRef, ClusterId, Epoch, Join, NodeId, NodeSignature, Service, SignedJoin};
use http::Uri;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::join_limits::{Challenges, Lookups};
use super::statement::Admitted;
use crate::context::AvsContext;
pub use crate::peers::bodies::{Joined, MemberRecord};
use eigenshift_ledger::reply::CommandError;

use crate::peers::{approvals, messages};
use crate::rpc::http::{HttpClient, PostError};
use crate::rpc::requests::RequestCode;

/// A node's request for a challenge.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChallengeRequest {
    /// The highest version of the ledger that the node supports.
    pub ledger: u32,
}

/// What a member sends to an operator that wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Challenge {
    pub service: Service,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub cluster_id: ClusterId,
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub epoch: Epoch,
    /// The member that issued the challenge. Only this member accepts a join for it.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub issuer: NodeId,
    /// Valid for a minute and for one join.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub challenge: B256,
}

/// Why an operator did not become a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The operator and the member are configured for different AVSs, chains or service managers.
    #[error("the join is for another AVS, chain or service manager")]
    WrongService,
    /// The operator signed a challenge of another cluster of this AVS.
    #[error("the join is for another cluster")]
    WrongCluster,
    /// The cluster's ledger version is too new for the joining node's release.
    #[error("the cluster has ledger version {0}, which your release of EigenShift does not support; upgrade your node")]
    TooOld(u32),
    /// A challenge is valid for one join, for one minute, and only at the member that issued it.
    #[error(
        "this node did not issue the challenge, or it was already used, or it is older than a minute; request a new one"
    )]
    UnknownChallenge,
    /// The message was changed after the operator signed it, or another account signed it.
    #[error("the operator's signature does not match the message")]
    BadSignature,
    /// The join's signer is neither an admin of the operator nor its appointee for joins. It may have been revoked, or
    /// the message was changed after it was signed.
    #[error(
        "the join is signed by {signer}, which does not act for the operator {operator}; sign with one of its admins, or appoint a signer with `eigenshift operator register --join-signer ADDRESS`"
    )]
    UnauthorizedSigner { signer: Address, operator: Address },
    /// The operator has admins in EigenLayer's `PermissionController`, and its own key is not among them. That is how an operator disarms
    /// a leaked key.
    #[error(
        "the operator {0} has retired its own key on EigenLayer; one of its admins or join signers must sign the join instead"
    )]
    RetiredKey(Address),
    /// The chain endpoints of the operator and of the member are on different forks, or one of them is behind.
    #[error("block {0} is not among the newest blocks that this node sees; sign again with the current head")]
    StaleBlock(BlockRef),
    /// The request is not signed by the node key in the operator's join authorization.
    #[error(
        "the proof was not signed by the node key in the join authorization; create the authorization on the joining node"
    )]
    BadProof,
    /// A join authorization is valid for one join, for seven days, and only until the operator joins with a newer one.
    #[error("the join authorization is no longer valid: {0}")]
    OldStatement(&'static str),
    /// The operator registry, or the AVS's plugin, does not know the account as an operator.
    #[error("the account is not registered as an operator of the AVS at this node's head")]
    NotRegistered,
    /// The URL has the wrong scheme, lacks a host or port, has other components, or is longer than 256 bytes.
    #[error(
        "{0:?} cannot be used: give raft-url as https:// (http:// in development) and http-url as http://, each with host and port and nothing else"
    )]
    BadUrl(String),
    /// The member could not connect to the operator's node. A firewall may block the port, or the URL is wrong.
    #[error("{url} cannot be reached from here: {why}; correct the URL, or open the port")]
    Unreachable { url: String, why: String },
    /// The node is the only voter with a listener, so no other node could lead.
    #[error(
        "this node is the last voter with a listener, and cannot become outbound-only; set raft-url and http-url instead, until another operator with open ports votes"
    )]
    LastReachableVoter,
    /// The AVS keeps a list of its operators' URLs, and has a different one for this operator.
    #[error("the AVS publishes {0:?} for this operator; join with that URL, or publish the new one")]
    OtherUrl(String),
    /// The node to be removed is not a member of the cluster.
    #[error("node {0} is not a member")]
    UnknownMember(NodeId),
    /// A member can be removed by others only after its operator has left the AVS, or has revoked the signer of its join.
    #[error("the operator of node {0} is still registered with the AVS; it can leave with `eigenshift avs remove`")]
    StillRegistered(NodeId),
    /// The member knows of no stake for the account, and is rate-limiting lookups after several unregistered accounts. A node whose
    /// operator has stake in the cluster's quorums is admitted when it retries.
    #[error(
        "too many join requests from unregistered accounts; register the account and its stake with the AVS, and try again"
    )]
    Busy,
    /// The member's chain endpoint or the cluster's leader is unavailable.
    #[error("{0}; try again")]
    NotNow(String),
    /// The ledger rejects the new member, with its own error code.
    #[error("{message}")]
    Ledger { code: String, message: String },
    /// The leader or another voter rejects the new member, with its own error code.
    #[error("{message}")]
    Leader { code: String, message: String },
}

impl JoinError {
    /// Stable machine-readable name.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::WrongService => "wrong-avs",
            Self::WrongCluster => "wrong-cluster",
            Self::TooOld(_) => "too-old",
            Self::UnknownChallenge => "unknown-challenge",
            Self::BadSignature => "bad-signature",
            Self::UnauthorizedSigner { .. } => "unauthorized-signer",
            Self::RetiredKey(_) => "retired-key",
            Self::BadProof => "bad-proof",
            Self::OldStatement(_) => "old-statement",
            Self::StaleBlock(_) => "stale-block",
            Self::NotRegistered => "not-registered",
            Self::BadUrl(_) => "bad-url",
            Self::Unreachable { .. } => "unreachable-url",
            Self::LastReachableVoter => "last-reachable-voter",
            Self::OtherUrl(_) => "url-mismatch",
            Self::UnknownMember(_) => "unknown-member",
            Self::StillRegistered(_) => "still-registered",
            Self::Busy => "too-many-joins",
            Self::NotNow(_) => "not-now",
            Self::Ledger { code, .. } | Self::Leader { code, .. } => code,
        }
    }

    /// HTTP status of the reply.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::UnknownChallenge
            | Self::BadSignature
            | Self::UnauthorizedSigner { .. }
            | Self::RetiredKey(_)
            | Self::BadProof
            | Self::NotRegistered => 403,
            Self::UnknownMember(_) => 404,
            Self::StillRegistered(_)
            | Self::WrongService
            | Self::WrongCluster
            | Self::TooOld(_)
            | Self::OldStatement(_)
            | Self::StaleBlock(_)
            | Self::LastReachableVoter
            | Self::OtherUrl(_)
            | Self::Ledger { .. }
            | Self::Leader { .. } => 409,
            Self::BadUrl(_) | Self::Unreachable { .. } => 422,
            Self::Busy => 429,
            Self::NotNow(_) => 503,
        }
    }

    pub(super) fn not_now(error: impl Display) -> Self {
        Self::NotNow(error.to_string())
    }
}

impl From<AskError> for JoinError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused { code, message, .. } if code == RequestCode::NotNow.code() => {
                Self::not_now(message.trim_end_matches("; try again"))
            }
            AskError::Refused { code, message, .. } => Self::Leader { code, message },
            error => Self::not_now(error),
        }
    }
}

/// Maximum distance between the head that the operator signed and this node's head. A healthy endpoint lags by up to 10 seconds, and the
/// message takes three hops to reach the last voter.
const MAX_HEAD_DISTANCE: Tolerance = Tolerance::new(16, Duration::from_secs(30));
/// Delays between lookups of a signed block that is ahead of this node's head. On a fast chain, one endpoint is nearly always ahead.
const BLOCK_RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(1500)];

/// Timeout for probing each of a joining node's URLs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

const MAX_URL_BYTES: usize = 256;

/// Issues challenges and admits operators.
pub(crate) struct Joins {
    pub(super) ctx: Arc<AvsContext>,
    pub(super) challenges: Challenges,
    pub(super) admitted: Admitted,
    lookups: Lookups,
    http: HttpClient,
}

impl Joins {
    pub fn new(ctx: Arc<AvsContext>, http: HttpClient) -> Self {
        Self {
            challenges: Challenges::new(&ctx.env),
            lookups: Lookups::new(),
            admitted: Admitted::default(),
            ctx,
            http,
        }
    }

    pub fn challenge(&self) -> Challenge {
        let identity = self.ctx.identity;
        Challenge {
            service: self.ctx.service.clone(),
            cluster_id: identity.cluster,
            epoch: identity.epoch,
            issuer: identity.node,
            challenge: self.challenges.issue(&self.ctx.env),
        }
    }

    /// Verifies a join for one of this node's challenges. A challenge is valid for one join only.
    pub async fn check(&self, signed: &SignedJoin) -> Result<(), JoinError> {
        let join = &signed.join;
        self.check_cluster(join)?;
        let is_issued_here = join.issuer == self.ctx.identity.node;
        if !is_issued_here || !self.challenges.is_valid(&self.ctx.env, join.challenge) || self.is_used(join) {
            return Err(JoinError::UnknownChallenge);
        }
        self.check_message(signed, join.block).await
    }

    pub(super) fn check_cluster(&self, join: &Join) -> Result<(), JoinError> {
        if join.service != self.ctx.service {
            return Err(JoinError::WrongService);
        }
        if join.cluster_id == self.ctx.identity.cluster { Ok(()) } else { Err(JoinError::WrongCluster) }
    }

    pub(super) fn is_used(&self, join: &Join) -> bool {
        self.ctx.ledger.read(|state| state.challenges.contains(&join.challenge_hash()))
    }

    /// Verifies the signature, URLs, registration and block, and that the node is reachable. Cheap checks come first because joins are
    /// unauthenticated. The member that issued the challenge calls this first, and then each voter does. `recent` is the block that the
    /// joining side signed to prove that the request is fresh.
    pub(super) async fn check_message(&self, signed: &SignedJoin, recent: BlockRef) -> Result<(), JoinError> {
        let join = &signed.join;
        let signer = signed.signer().ok_or(JoinError::BadSignature)?;
        let allows_delegates = self.ctx.setting(|settings| settings.registry.has_permission_controller());
        if signer != join.operator && !allows_delegates {
            return Err(JoinError::BadSignature);
        }
        // The ledger forgets the join of a member that has left.
        if self.ctx.authority.is_superseded(join) {
            return Err(JoinError::OldStatement("the operator has joined with a newer one"));
        }
        check_url(&join.raft_url, &["https", "http"])?;
        // Task responses are sent to this URL without TLS: they are signed, and not secret.
        check_url(&join.http_url, &["http"])?;
        if !self.ctx.rules().is_runnable() {
            return Err(JoinError::not_now(crate::rpc::requests::OLD_LEDGER));
        }
        let lookup = self.lookups.allow(&self.ctx, join.operator, signer).await.ok_or(JoinError::Busy)?;
        let chain = &self.ctx.chain;
        let head = chain.head().await.map_err(JoinError::not_now)?.block;
        if head.number.abs_diff(recent.number) > MAX_HEAD_DISTANCE.blocks(chain.pace()) {
            return Err(JoinError::StaleBlock(recent));
        }
        self.check_signer(join.operator, signer).await?;
        self.check_registration(join, head).await?;
        lookup.found();
        let mut delays = BLOCK_RETRY_DELAYS.into_iter();
        while !chain.is_canonical(recent).await.map_err(JoinError::not_now)? {
            match delays.next() {
                Some(delay) if recent.number > head.number => self.ctx.env.clock.sleep(delay).await,
                _ => return Err(JoinError::StaleBlock(recent)),
            }
        }
        if join.is_outbound_only() {
            return Ok(());
        }
        // Only registered operators can make a member connect to a URL.
        probe(&self.ctx.env, &self.http, &join.raft_url, &join.http_url).await
    }

    /// Checks on chain that the signer of a join acts for the operator.
    async fn check_signer(&self, operator: Address, signer: Address) -> Result<(), JoinError> {
        if self.ctx.reads.delegations.read(operator, signer).await.map_err(JoinError::not_now)? {
            return Ok(());
        }
        Err(if signer == operator {
            JoinError::RetiredKey(operator)
        } else {
            JoinError::UnauthorizedSigner { signer, operator }
        })
    }

    /// Queries the AVS's own operator directory, or the registry contract if the AVS has none.
    async fn check_registration(&self, join: &Join, head: BlockRef) -> Result<(), JoinError> {
        let logic = self.ctx.active_logic();
        let logic = logic.ok_or_else(|| JoinError::not_now("the active bundle is not loaded here yet"))?;
        let is_registered = match logic.directory() {
            Some(directory) => {
                let published = catch_panic(directory.fetch_operator_url(head, join.operator)).await;
                let published = published.map_err(JoinError::not_now)?;
                if let Some(published) = published.filter(|published| *published != join.http_url) {
                    return Err(JoinError::OtherUrl(published));
                }
                catch_panic(directory.is_registered_operator(head, join.operator)).await.map_err(JoinError::not_now)?
            }
            None => {
                let registry = self.ctx.setting(|settings| Some(settings.registry));
                let registry = registry.ok_or_else(|| JoinError::not_now("the ledger has no settings yet"))?;
                let registration = self.ctx.reads.operator_sets.is_registered(registry, join.operator).await;
                registration.map_err(JoinError::not_now)?
            }
        };
        if is_registered { Ok(()) } else { Err(JoinError::NotRegistered) }
    }

    /// Runs at a voter: approves a new member.
    pub async fn approve(&self, signed: &SignedJoin) -> Result<NodeSignature, JoinError> {
        if self.ctx.ledger.read(|state| is_replayed(state, &signed.join)) {
            return Err(JoinError::UnknownChallenge);
        }
        self.check_message(signed, signed.join.block).await?;
        Ok(approvals::grant::<messages::ApproveJoin>(&self.ctx, signed))
    }

    /// Runs at a voter: approves the removal of a member whose operator is no longer registered, or whose join's signer
    /// does not act for the operator.
    pub async fn approve_removal(&self, node: NodeId) -> Result<NodeSignature, JoinError> {
        let member = self.ctx.ledger.read(|state| state.members.get(&node).map(|member| member.join.clone()));
        let member = member.ok_or(JoinError::UnknownMember(node))?;
        let head = self.ctx.chain.head().await.map_err(JoinError::not_now)?.block;
        let mut standing = self.check_registration(&member.join, head).await;
        let max_distance = MAX_HEAD_DISTANCE.blocks(self.ctx.chain.pace());
        // A member stays when its operator retires the key, unless it blocks all later joins with a block that does not exist yet.
        let blocks_joins = member.join.block.number > head.number.saturating_add(max_distance);
        let signer = member.delegate().or(blocks_joins.then_some(member.join.operator));
        if let Some(signer) = signer.filter(|_| standing != Err(JoinError::NotRegistered)) {
            standing = self.check_signer(member.join.operator, signer).await.and(standing);
        }
        match standing {
            Err(JoinError::NotRegistered | JoinError::UnauthorizedSigner { .. } | JoinError::RetiredKey(_)) => {}
            Err(error @ JoinError::NotNow(_)) => return Err(error),
            _ => return Err(JoinError::StillRegistered(node)),
        }
        Ok(approvals::grant::<messages::ApproveRemoval>(&self.ctx, &node))
    }

    /// Runs at the leader: removes a member if a majority of voters confirms that it no longer represents a registered operator.
    pub async fn remove(&self, node: NodeId) -> Result<(), JoinError> {
        let approvals =
            approvals::collect::<messages::ApproveRemoval, _>(&self.ctx, &node, self.approve_removal(node)).await?;
        let reason = "its operator is not registered any more, or has revoked the signer of its join".to_owned();
        match self.ctx.ledger.propose(&Command::RemoveOperator { node, reason, approvals }).await {
            Ok(_) => Ok(()),
            Err(CommandError::Refused { code, message }) => Err(JoinError::Ledger { code, message }),
            Err(error) => Err(JoinError::not_now(error)),
        }
    }

    /// Runs at the leader: commits the new member once a majority of voters has verified the message.
    pub async fn admit(&self, signed: SignedJoin) -> Result<Joined, JoinError> {
        let approvals =
            approvals::collect::<messages::ApproveJoin, _>(&self.ctx, &signed, self.approve(&signed)).await?;
        self.commit_member(signed, approvals).await
    }

    pub(super) async fn commit_member(
        &self,
        signed: SignedJoin,
        approvals: approvals::Approvals,
    ) -> Result<Joined, JoinError> {
        let command = Command::AddOperator { join: Box::new(signed), approvals };
        let node = match self.ctx.ledger.propose(&command).await {
            Ok(Some(Accepted::Member(node))) => node,
            Ok(_) => return Err(JoinError::not_now("the ledger did not confirm the new member")),
            Err(CommandError::Refused { code, message }) => return Err(JoinError::Ledger { code, message }),
            Err(error) => return Err(JoinError::not_now(error)),
        };
        Ok(self.joined(node))
    }

    pub(super) fn joined(&self, node: NodeId) -> Joined {
        let members = self.ctx.ledger.read(|state| {
            let record = |(node, member): (&NodeId, &eigenshift_ledger::Member)| MemberRecord {
                node: *node,
                join: member.join.clone(),
            };
            state.members.iter().map(record).collect()
        });
        Joined { node, members }
    }
}

/// Whether this is a replayed message, rather than one that the operator signed to replace its current node. Only the member that issued a
/// challenge can verify it, so a malicious member could replay the victim's signed URL change, or one of the victim's earlier joins. The
/// victim would then be assigned a node id that no process uses.
fn is_replayed(state: &State, join: &Join) -> bool {
    state.member_of(join.operator).is_some_and(|(node, current)| {
        let changes_urls = join.issuer == node && join.node_key == *current.key();
        changes_urls || current.join.join == *join || current.supersedes(join)
    })
}

/// Tries to reach a node at its URLs.
pub(super) async fn probe(env: &Env, http: &HttpClient, raft_url: &str, http_url: &str) -> Result<(), JoinError> {
    let unreachable =
        |url: &str, why: &dyn Display| JoinError::Unreachable { url: url.to_owned(), why: why.to_string() };
    let authority = raft_url.parse::<Uri>().ok().and_then(|uri| Some(uri.authority()?.to_string()));
    let authority = authority.ok_or_else(|| JoinError::BadUrl(raft_url.to_owned()))?;
    match env.timeout(PROBE_TIMEOUT, env.net.connect(&authority)).await {
        Some(Ok(_)) => {}
        Some(Err(error)) => return Err(unreachable(raft_url, &error)),
        None => return Err(unreachable(raft_url, &"timed out")),
    }
    // Not `/readyz`, which makes the node poll the members of all its AVSs.
    match http.get::<BTreeMap<String, IgnoredAny>>(http_url, "/eigen/node", PROBE_TIMEOUT).await {
        Ok(_) | Err(PostError::Refused { .. }) => Ok(()),
        Err(error) => Err(unreachable(http_url, &error)),
    }
}

/// How other members reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Urls {
    pub raft: String,
    pub http: String,
}

impl Urls {
    /// Whether these are the reserved URLs of a node without a listener.
    #[must_use]
    pub fn is_outbound_only(&self) -> bool {
        self.raft == OUTBOUND_RAFT_URL
    }
}

/// Checks that a URL has one of the schemes, a host and a port, and nothing else.
fn check_url(url: &str, schemes: &[&str]) -> Result<(), JoinError> {
    let is_usable = |uri: Uri| {
        uri.scheme_str().is_some_and(|scheme| schemes.contains(&scheme))
            && uri.host().is_some_and(|host| !host.is_empty())
            && uri.port_u16().is_some()
            && matches!(uri.path(), "" | "/")
            && uri.query().is_none()
            && !url.contains('@')
    };
    if url.len() > MAX_URL_BYTES || !url.parse().is_ok_and(is_usable) {
        return Err(JoinError::BadUrl(url.chars().take(MAX_URL_BYTES).collect()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::{Sim, block};

    use super::*;

    #[test]
    fn only_a_new_join_replaces_the_node_of_an_operator() {
        let sim = Sim::with(|_| {});
        let current = sim.state().members[&sim.operators[1].node].join.join.clone();
        let new = Join { challenge: B256::repeat_byte(0x77), ..current.clone() };
        let url_change = Join { issuer: sim.operators[1].node, block: block(9), ..new.clone() };
        let older = Join { block: block(4), ..new.clone() };
        let replayed = [new, url_change, older, current].map(|join| is_replayed(sim.state(), &join));
        assert_eq!(replayed, [false, true, true, true]);
    }

    #[test]
    fn a_transient_rejection_by_the_leader_stays_transient() {
        let error = JoinError::not_now("the chain endpoint is down");
        let sent = AskError::Refused { node: NodeId(1), code: error.code().to_owned(), message: error.to_string() };
        assert_eq!(JoinError::from(sent), error);
    }
}
