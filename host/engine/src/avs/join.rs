//! How an operator becomes a member of the cluster.
//!
//! The operator asks any member for a challenge, signs it with the data of its node, and sends the message back. The
//! member checks the message. The leader checks it again and logs it. See `docs/protocol.md`, "Membership".

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::AskError;
use eigenshift_env::Env;
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::{Accepted, Command, State};
use eigenshift_types::join::OUTBOUND_RAFT_URL;
use eigenshift_types::{B256, BlockRef, ClusterId, Epoch, Join, NodeId, NodeSignature, Service, SignedJoin};
use http::Uri;
use serde::{Deserialize, Serialize};

use super::statement::Admitted;
use super::strangers::{Challenges, Lookups};
use crate::context::AvsContext;
use crate::leader::approvals;
use crate::logic::caught;
use crate::replication::ledger::CommandError;
use crate::rpc::http::{HttpClient, PostError};
use crate::rpc::requests;

/// A node's request for a challenge. Nodes of release 0.1 send `null` instead.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ChallengeRequest {
    /// The highest ledger version that the node knows.
    pub ledger: u32,
}

/// What a member sends to an operator that wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Challenge {
    pub service: Service,
    pub cluster_id: ClusterId,
    pub epoch: Epoch,
    /// The member that issued the challenge. Only this member accepts the answer.
    pub issuer: NodeId,
    /// Valid for a minute and for one join.
    pub challenge: B256,
}

/// A member, and the message that its operator signed to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberRecord {
    pub node: NodeId,
    pub join: SignedJoin,
}

/// The cluster's answer to an operator that has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Joined {
    /// The new member's node id.
    pub node: NodeId,
    /// All members, including the new one. The new member checks each operator's signature before it trusts a node key.
    pub members: Vec<MemberRecord>,
}

/// Why an operator did not become a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The configurations of the operator and of the member name different AVSs, chains or service managers.
    #[error("the join is for another AVS, chain or service manager")]
    WrongService,
    /// The operator signed a challenge of another cluster of this AVS.
    #[error("the join is for another cluster")]
    WrongCluster,
    /// The cluster has been upgraded beyond the release of the node that wants to join.
    #[error("the cluster has ledger version {0}, which your release of EigenShift does not know; upgrade your node")]
    TooOld(u32),
    /// A challenge is valid for one join, for one minute, and only at the member that issued it.
    #[error("this node did not issue the challenge, or it was used, or it is older than a minute; ask for a new one")]
    UnknownChallenge,
    /// The message was changed after the operator signed it, or another account signed it.
    #[error("the operator's signature does not match the message")]
    BadSignature,
    /// The chain endpoints of the operator and of the member are on different forks, or one of them is behind.
    #[error("block {0} is not among the newest blocks that this node sees; sign again with the current head")]
    StaleBlock(BlockRef),
    /// The request does not come from the node that the operator's statement names.
    #[error("the node key in the statement did not sign the proof; make the statement on the node that joins")]
    BadProof,
    /// A statement is good for one join and for seven days, and only until the operator joins with a newer one.
    #[error("the statement does not count any more: {0}")]
    OldStatement(&'static str),
    /// Nodes of release 0.1 take only joins that the operator's key has just signed.
    #[error(
        "to take a statement, the leader and more than half of the voters need release 0.2; ask the operators to upgrade node {0}"
    )]
    OldMembers(String),
    /// The operator registry, or the AVS's plugin, does not know the account as an operator.
    #[error("the account is not registered as operator of the AVS at this node's head")]
    NotRegistered,
    /// The URL has a wrong scheme, no host or port, more than these three parts, or more than 256 bytes.
    #[error(
        "{0:?} cannot be used: give raft-url as https:// (http:// in development) and http-url as http://, each with host and port and nothing else"
    )]
    BadUrl(String),
    /// The member tried to connect to the operator's node. A firewall may be in the way, or the URL is wrong.
    #[error("{url} cannot be reached from here: {why}; correct the URL, or open the port")]
    Unreachable { url: String, why: String },
    /// Leaders of release 0.2 cannot reach a member without a listener, and only the ledger version keeps them from leading.
    #[error(
        "outbound-only needs ledger version 4, and the cluster has version {0}; ask its operators to run `eigenshift cluster upgrade`, or open both ports and set raft-url and http-url instead"
    )]
    OutboundOnlyTooEarly(u32),
    /// The node is the only voter with a listener, so nobody else could lead.
    #[error(
        "this node is the last voter with a listener, and cannot become outbound-only; set raft-url and http-url instead, until another operator with open ports votes"
    )]
    LastReachableVoter,
    /// The AVS keeps a list of its operators' URLs, and has another one for this operator.
    #[error("the AVS publishes {0:?} for this operator; join with that URL, or publish the new one")]
    OtherUrl(String),
    /// A removal names a node that is not in the cluster.
    #[error("node {0} is not a member")]
    UnknownMember(NodeId),
    /// The others can remove only a member whose operator has left the AVS.
    #[error("the operator of node {0} is still registered with the AVS; it can leave with `eigenshift avs remove`")]
    StillRegistered(NodeId),
    /// The member knows no stake of the account, and has just looked up several accounts that are not registered. A node
    /// whose operator has stake in the cluster's quorums gets in when it tries again.
    #[error(
        "too many accounts that are not registered ask to join; register the account and its stake with the AVS, and try again"
    )]
    Busy,
    /// The member's chain endpoint or the cluster's leader does not answer.
    #[error("{0}; try again")]
    NotNow(String),
    /// The ledger refuses the new member. The code is the ledger's.
    #[error("{message}")]
    Ledger { code: String, message: String },
    /// The leader or another voter refuses the new member. The code is theirs.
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
            Self::BadProof => "bad-proof",
            Self::OldStatement(_) => "old-statement",
            Self::OldMembers(_) => "members-too-old",
            Self::StaleBlock(_) => "stale-block",
            Self::NotRegistered => "not-registered",
            Self::BadUrl(_) => "bad-url",
            Self::Unreachable { .. } => "unreachable-url",
            Self::OutboundOnlyTooEarly(_) => "outbound-only-too-early",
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
            Self::UnknownChallenge | Self::BadSignature | Self::BadProof | Self::NotRegistered => 403,
            Self::UnknownMember(_) => 404,
            Self::StillRegistered(_)
            | Self::WrongService
            | Self::WrongCluster
            | Self::TooOld(_)
            | Self::OldStatement(_)
            | Self::OldMembers(_)
            | Self::StaleBlock(_)
            | Self::OutboundOnlyTooEarly(_)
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
            AskError::Refused { code, message, .. } => Self::Leader { code, message },
            error => Self::not_now(error),
        }
    }
}

/// Largest distance in blocks between the head that the operator signed and the head that this node sees. Some chains have
/// ten blocks a second, and the message reaches the last voter after three steps.
const HEAD_DISTANCE: u64 = 16;

/// How long an operator's node may take to answer a member that tries its URLs.
const PROBE: Duration = Duration::from_secs(3);

const MAX_URL: usize = 256;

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

    /// Checks a message that answers one of this node's challenges. The challenge cannot be used again.
    pub async fn check(&self, signed: &SignedJoin) -> Result<(), JoinError> {
        let join = &signed.join;
        self.check_cluster(join)?;
        let is_own = join.issuer == self.ctx.identity.node;
        if !is_own || !self.challenges.is_valid(&self.ctx.env, join.challenge) || self.is_used(join) {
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

    /// Checks signature, URLs, registration and block, and that the node can be reached. Cheap checks come first: anybody
    /// can send a join. The member that issued the challenge calls this first, then each voter. `recent` is the
    /// signed block that shows that the request is new.
    pub(super) async fn check_message(&self, signed: &SignedJoin, recent: BlockRef) -> Result<(), JoinError> {
        if !signed.is_authentic() {
            return Err(JoinError::BadSignature);
        }
        let join = &signed.join;
        check_url(&join.raft_url, &["https", "http"])?;
        // Responses go to this URL without TLS: they are signed, and not secret.
        check_url(&join.http_url, &["http"])?;
        let version = self.ctx.ledger.read(State::version);
        if join.is_outbound_only() && version < 4 {
            return Err(JoinError::OutboundOnlyTooEarly(version));
        }
        let lookup = self.lookups.allow(&self.ctx, join.operator).await.ok_or(JoinError::Busy)?;
        let chain = &self.ctx.chain;
        let head = chain.head().await.map_err(JoinError::not_now)?.block;
        if head.number.abs_diff(recent.number) > HEAD_DISTANCE {
            return Err(JoinError::StaleBlock(recent));
        }
        self.check_registration(join, head).await?;
        lookup.found();
        if !chain.is_canonical(recent).await.map_err(JoinError::not_now)? {
            return Err(JoinError::StaleBlock(recent));
        }
        if join.is_outbound_only() {
            return Ok(());
        }
        // Only registered operators can make a member connect to a URL.
        probe(&self.ctx.env, &self.http, &join.raft_url, &join.http_url).await
    }

    /// Asks the AVS's own operator directory. If the AVS has none, asks the registry contract.
    async fn check_registration(&self, join: &Join, head: BlockRef) -> Result<(), JoinError> {
        let logic = self.ctx.active_logic();
        let logic = logic.ok_or_else(|| JoinError::not_now("the active bundle is not loaded here yet"))?;
        let is_registered = match logic.directory() {
            Some(directory) => {
                let published = caught(directory.fetch_operator_url(head, join.operator)).await;
                let published = published.map_err(JoinError::not_now)?;
                if let Some(published) = published.filter(|published| *published != join.http_url) {
                    return Err(JoinError::OtherUrl(published));
                }
                caught(directory.is_registered_operator(head, join.operator)).await.map_err(JoinError::not_now)?
            }
            None => {
                let registry = self.ctx.setting(|settings| Some(settings.registry));
                let registry = registry.ok_or_else(|| JoinError::not_now("the ledger has no settings yet"))?;
                let asked = self.ctx.operator_sets.is_registered(registry, join.operator).await;
                asked.map_err(JoinError::not_now)?
            }
        };
        if is_registered { Ok(()) } else { Err(JoinError::NotRegistered) }
    }

    /// Approves a new member as a voter.
    pub async fn approve(&self, signed: &SignedJoin) -> Result<NodeSignature, JoinError> {
        if self.ctx.ledger.read(|state| is_replayed(state, &signed.join)) {
            return Err(JoinError::UnknownChallenge);
        }
        self.check_message(signed, signed.join.block).await?;
        Ok(approvals::sign(&self.ctx, Claim::Join(signed)))
    }

    /// Approves as a voter that a member is removed: its operator is not registered any more.
    pub async fn approve_removal(&self, node: NodeId) -> Result<NodeSignature, JoinError> {
        let member = self.ctx.ledger.read(|state| state.members.get(&node).map(|member| member.join.join.clone()));
        let member = member.ok_or(JoinError::UnknownMember(node))?;
        let head = self.ctx.chain.head().await.map_err(JoinError::not_now)?.block;
        match self.check_registration(&member, head).await {
            Err(JoinError::NotRegistered) => {}
            Err(error @ JoinError::NotNow(_)) => return Err(error),
            _ => return Err(JoinError::StillRegistered(node)),
        }
        Ok(approvals::sign(&self.ctx, Claim::Removal(node)))
    }

    /// Runs at the leader: removes a member if most voters find that its operator is not registered any more.
    pub async fn remove(&self, node: NodeId) -> Result<(), JoinError> {
        let approvals = approvals::collect(
            &self.ctx,
            Claim::Removal(node),
            requests::APPROVE_REMOVAL,
            &node,
            self.approve_removal(node),
        )
        .await?;
        let reason = "its operator is not registered any more".to_owned();
        match self.ctx.ledger.propose(&Command::RemoveOperator { node, reason, approvals }).await {
            Ok(_) => Ok(()),
            Err(CommandError::Refused { code, message }) => Err(JoinError::Ledger { code, message }),
            Err(error) => Err(JoinError::not_now(error)),
        }
    }

    /// Runs at the leader: logs the new member when most voters have checked the message.
    pub async fn admit(&self, signed: SignedJoin) -> Result<Joined, JoinError> {
        let approvals =
            approvals::collect(&self.ctx, Claim::Join(&signed), requests::APPROVE_JOIN, &signed, self.approve(&signed))
                .await?;
        self.log(signed, approvals).await
    }

    pub(super) async fn log(&self, signed: SignedJoin, approvals: approvals::Approvals) -> Result<Joined, JoinError> {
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

/// Whether the operator did not sign this to replace its present node. Only the issuer can check a challenge, so a member could pass off
/// the message with which that node changed its URLs, or an earlier join. The operator would get a node id that no process has.
fn is_replayed(state: &State, join: &Join) -> bool {
    state.member_of(join.operator).is_some_and(|(node, present)| {
        let changes_urls = join.issuer == node && join.node_key == *present.key();
        changes_urls || present.join.join == *join || present.supersedes(join)
    })
}

/// Tries to reach a node at its URLs.
pub(super) async fn probe(env: &Env, http: &HttpClient, raft_url: &str, http_url: &str) -> Result<(), JoinError> {
    let unreachable =
        |url: &str, why: &dyn Display| JoinError::Unreachable { url: url.to_owned(), why: why.to_string() };
    let authority = raft_url.parse::<Uri>().ok().and_then(|uri| Some(uri.authority()?.to_string()));
    let authority = authority.ok_or_else(|| JoinError::BadUrl(raft_url.to_owned()))?;
    match env.timeout(PROBE, env.net.connect(&authority)).await {
        Some(Ok(_)) => {}
        Some(Err(error)) => return Err(unreachable(raft_url, &error)),
        None => return Err(unreachable(raft_url, &"no answer")),
    }
    // Not `/readyz`: for that, the node asks the members of all its AVSs.
    match http.get::<serde_json::Value>(http_url, "/eigen/node", PROBE).await {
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
    if url.len() > MAX_URL || !url.parse().is_ok_and(is_usable) {
        return Err(JoinError::BadUrl(url.chars().take(MAX_URL).collect()));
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
        let present = sim.state().members[&sim.operators[1].node].join.join.clone();
        let new = Join { challenge: B256::repeat_byte(0x77), ..present.clone() };
        let url_change = Join { issuer: sim.operators[1].node, block: block(9), ..new.clone() };
        let older = Join { block: block(4), ..new.clone() };
        let replayed = [new, url_change, older, present].map(|join| is_replayed(sim.state(), &join));
        assert_eq!(replayed, [false, true, true, true]);
    }
}
