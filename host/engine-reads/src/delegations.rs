//! Verifies delegated joins through this node's own endpoint.
//!
//! The ledger admits a delegated join on the voters' word, and the operator can revoke its signer later. So whatever a
//! node key says counts with the operator's stake only while this node sees the signer authorized on chain. A member
//! whose operator signed its join always counts, and is only warned if that key is retired. See
//! `docs/internals/protocol.md`, "Delegated joins".

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::registry::permissions;
use eigenshift_chain::{Chain, Error};
use eigenshift_env::Env;
use eigenshift_env::cache::Cache;
use eigenshift_types::{Address, ClusterId, NodeId, NodePublicKey, Registry, Service, SignedJoin};
use futures::future::join_all;
use parking_lot::Mutex;

/// Interval at which each delegated member is checked, with or without tasks.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which a node checks whether its operator has retired the key that signed its join.
const OWN_KEY_INTERVAL: Duration = Duration::from_secs(600);
/// How long a verdict is used without another read. Longer than the interval, so that tasks rarely wait for a read.
const VERDICT_LIFETIME: Duration = Duration::from_secs(90);
/// How long a failed read is not repeated.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes notice a change at different times. For this long, a leader still shuns a signer that it saw refused, and a
/// member still accepts one that it saw authorized. Otherwise an operator could split the signers of a task by
/// revoking and appointing.
pub const GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Enough for all members and as many former members.
const MAX_CACHED: usize = 2048;

/// What a member's join says. Only a recovered signature yields one, so no other crate can construct it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Credential {
    pub operator: Address,
    pub key: NodePublicKey,
    /// The account that signed the join.
    pub signer: Address,
    /// Orders the operator's joins.
    pub block: u64,
}

impl Credential {
    /// `None` unless the join is signed, and is for this cluster. The ledger has checked both, but it may be forged.
    pub fn of(signed: &SignedJoin, service: &Service, cluster: ClusterId) -> Option<Self> {
        let join = &signed.join;
        let signer = signed.signer().filter(|_| join.service == *service && join.cluster_id == cluster)?;
        Some(Self { operator: join.operator, key: join.node_key, signer, block: join.block.number })
    }
}

/// Why this node asks whether a member counts.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    /// To put its word into a task that the others must accept.
    Propose,
    /// To accept its word.
    Accept,
}

/// This node's reads of one delegation. Times are monotonic.
#[derive(Default)]
struct Reads {
    latest: Option<(Duration, Result<bool, Error>)>,
    authorized_at: Option<Duration>,
    refused_at: Option<Duration>,
    /// The first refusal since the signer was last seen authorized.
    refused_since: Option<Duration>,
}

impl Reads {
    /// The latest outcome, unless it has expired.
    fn current(&self, now: Duration, lifetime: Duration) -> Option<Result<bool, Error>> {
        let (at, outcome) = self.latest.as_ref()?;
        let lifetime = if outcome.is_ok() { lifetime } else { FAILURE_LIFETIME };
        (now.saturating_sub(*at) < lifetime).then(|| outcome.clone())
    }

    fn record(&mut self, now: Duration, outcome: Result<bool, Error>) {
        match outcome {
            Ok(true) => {
                self.authorized_at = Some(now);
                self.refused_since = None;
            }
            Ok(false) => {
                self.refused_at = Some(now);
                self.refused_since = self.refused_since.or(Some(now));
            }
            Err(_) => {}
        }
        self.latest = Some((now, outcome));
    }

    /// Whether every verdict from before the revocation had expired at `time`, on any node.
    fn was_refusal_known(&self, time: Duration) -> bool {
        self.refused_since.is_some_and(|since| time.saturating_sub(since) > VERDICT_LIFETIME + READ_TIMEOUT)
    }

    /// The verdict that the grace period dictates, whatever the chain says now.
    fn in_grace(&self, now: Duration, purpose: Purpose) -> Option<bool> {
        let is_recent = |at: Option<Duration>| at.is_some_and(|at| now.saturating_sub(at) < GRACE_PERIOD);
        match purpose {
            Purpose::Propose => is_recent(self.refused_at).then_some(false),
            Purpose::Accept => is_recent(self.authorized_at).then_some(true),
        }
    }
}

#[derive(Default)]
struct Delegation {
    reads: Mutex<Reads>,
    /// Held during a read, so that concurrent callers share it.
    reading: tokio::sync::Mutex<()>,
}

pub struct Delegations {
    env: Env,
    /// The chain on which operators register.
    source: Arc<dyn Chain>,
    service: Service,
    cluster: ClusterId,
    /// The registry in the operator's own configuration.
    registry: Registry,
    /// Each member's current join, and what it says.
    joins: Mutex<BTreeMap<NodeId, (SignedJoin, Option<Credential>)>>,
    /// Keyed by operator and signer.
    known: Cache<(Address, Address), Arc<Delegation>, MAX_CACHED>,
}

impl Delegations {
    pub fn new(env: Env, source: Arc<dyn Chain>, service: Service, cluster: ClusterId, registry: Registry) -> Self {
        Self { env, source, service, cluster, registry, joins: Mutex::default(), known: Cache::default() }
    }

    /// What the members' joins say. Whether their signers act for the operators is not verified.
    pub fn credentials(&self, members: &BTreeMap<NodeId, &SignedJoin>) -> BTreeMap<NodeId, Credential> {
        let mut joins = self.joins.lock();
        joins.retain(|node, (join, _)| members.get(node).is_some_and(|known| *known == join));
        let mut credentials = BTreeMap::new();
        for (node, join) in members {
            let recover = || ((*join).clone(), Credential::of(join, &self.service, self.cluster));
            credentials.extend(joins.entry(*node).or_insert_with(recover).1.map(|credential| (*node, credential)));
        }
        credentials
    }

    /// Whether `signer` may sign the operator's joins now. Bypasses the cache, which joins must not be able to fill.
    pub async fn read(&self, operator: Address, signer: Address) -> Result<bool, Error> {
        let read = permissions::may_sign_joins(
            self.source.as_ref(),
            self.registry,
            self.service.service_manager,
            operator,
            signer,
        );
        let outcome = self.env.timeout(READ_TIMEOUT, read).await;
        outcome.unwrap_or(Err(Error::Timeout { what: "reading the operator's permissions" }))
    }

    /// Lists the accounts that may sign the operator's joins now.
    pub async fn read_signers(&self, operator: Address) -> Result<Vec<Address>, Error> {
        permissions::join_signers(self.source.as_ref(), self.registry, self.service.service_manager, operator).await
    }

    /// `None` if the operator signed the join.
    fn delegation(&self, credential: Credential) -> Option<Arc<Delegation>> {
        (credential.signer != credential.operator).then(|| self.reads_of(credential))
    }

    fn reads_of(&self, Credential { operator, signer, .. }: Credential) -> Arc<Delegation> {
        Arc::clone(self.known.lock().get_or_insert((operator, signer), Arc::default))
    }

    async fn verdict(
        &self,
        credential: Credential,
        delegation: &Delegation,
        lifetime: Duration,
    ) -> Result<bool, Error> {
        let current = || delegation.reads.lock().current(self.env.clock.monotonic(), lifetime);
        if let Some(outcome) = current() {
            return outcome;
        }
        let _reading = delegation.reading.lock().await;
        if let Some(outcome) = current() {
            return outcome;
        }
        let outcome = self.read(credential.operator, credential.signer).await;
        delegation.reads.lock().record(self.env.clock.monotonic(), outcome.clone());
        outcome
    }

    /// Whether the member's word counts with its operator's stake. An error is no verdict: the endpoint has failed.
    async fn counts(&self, credential: Credential, purpose: Purpose) -> Result<bool, Error> {
        let Some(delegation) = self.delegation(credential) else { return Ok(true) };
        let in_grace = delegation.reads.lock().in_grace(self.env.clock.monotonic(), purpose);
        match in_grace {
            Some(verdict) => Ok(verdict),
            None => self.verdict(credential, &delegation, VERDICT_LIFETIME).await,
        }
    }

    /// Returns those of `members` that do not count, each with the endpoint's error if that is the reason.
    #[eigenshift_env::boxed]
    pub async fn uncounted(
        &self,
        members: &BTreeMap<NodeId, Credential>,
        purpose: Purpose,
    ) -> BTreeMap<NodeId, Option<Error>> {
        let mut nodes = Vec::new();
        let mut checks = Vec::new();
        for (node, credential) in members {
            if credential.signer != credential.operator {
                nodes.push(*node);
                checks.push(self.counts(*credential, purpose));
            }
        }
        let mut uncounted = BTreeMap::new();
        for (node, verdict) in nodes.into_iter().zip(join_all(checks).await) {
            if verdict != Ok(true) {
                uncounted.insert(node, verdict.err());
            }
        }
        uncounted
    }

    /// Whether an honest leader must have known at `time` (monotonic) that the member does not count.
    pub fn was_refusal_known(&self, credential: Credential, time: Duration) -> bool {
        self.delegation(credential).is_some_and(|delegation| delegation.reads.lock().was_refusal_known(time))
    }

    /// Describes each member whose signer was refused at the latest verdict. `own` is this node.
    pub fn warnings(&self, members: BTreeMap<NodeId, Credential>, own: NodeId) -> Vec<String> {
        let warning = |(node, Credential { operator, signer, .. }): (NodeId, Credential)| {
            let delegation = self.known.get(&(operator, signer))?;
            let reads = delegation.reads.lock();
            (reads.refused_at > reads.authorized_at).then(|| {
                if signer == operator {
                    format!(
                        "the key of {operator}, which signed this node's join, is retired on EigenLayer. The node stays a \
                         member, but its next join needs `eigenshift operator authorize`, signed by an admin or a join signer"
                    )
                } else if node == own {
                    format!(
                        "this node's observations do not count: {signer}, which signed its join, does not act for the \
                         operator; appoint it again with `eigenshift operator register --join-signer {signer}`, or \
                         leave with `eigenshift avs remove` and join with another signer"
                    )
                } else {
                    format!(
                        "the observations of node {node} do not count: {signer}, which signed its join, does not act \
                         for {operator}; remove the node with `eigenshift cluster remove {node}`"
                    )
                }
            })
        };
        members.into_iter().filter_map(warning).collect()
    }

    /// Renews the verdicts that are due. It checks an operator's own key only for the node `own`.
    pub async fn refresh(&self, members: BTreeMap<NodeId, Credential>, own: NodeId) {
        for (node, credential) in members {
            let lifetime = match credential.signer == credential.operator {
                true if node == own => OWN_KEY_INTERVAL,
                true => continue,
                false => FAILURE_LIFETIME,
            };
            if let Err(error) = self.verdict(credential, &self.reads_of(credential), lifetime).await {
                tracing::warn!("cannot check who signed the join of node {node}: {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_forged_join_does_not_speak_for_its_operator() {
        let sim = eigenshift_testing::ledger::Sim::with(|_| {});
        let mut joins = sim.state().members.values().map(|member| member.join.clone());
        let genuine = joins.next().unwrap();
        let service = genuine.join.service.clone();
        let is_operators = |join: &SignedJoin, service: &Service| {
            Credential::of(join, service, genuine.join.cluster_id)
                .is_some_and(|credential| credential.signer == credential.operator)
        };
        assert!(is_operators(&genuine, &service));
        assert!(Credential::of(&genuine, &service, ClusterId(eigenshift_types::B256::repeat_byte(0xee))).is_none());
        let mut other_key = genuine.clone();
        other_key.join.node_key = joins.next().unwrap().join.node_key;
        assert!(!is_operators(&other_key, &service));
        assert!(!is_operators(&SignedJoin { signature: Default::default(), ..genuine.clone() }, &service));
        assert!(!is_operators(&genuine, &Service { service_manager: Address::repeat_byte(0xee), ..service }));
    }

    #[test]
    fn a_leader_drops_a_revoked_signer_before_members_refuse_it() {
        let mut reads = Reads::default();
        reads.record(Duration::ZERO, Ok(true));
        reads.record(REFRESH_INTERVAL, Ok(false));
        assert_eq!(reads.in_grace(REFRESH_INTERVAL, Purpose::Propose), Some(false));
        assert_eq!(reads.in_grace(GRACE_PERIOD - SECOND, Purpose::Accept), Some(true));
        assert_eq!(reads.in_grace(GRACE_PERIOD, Purpose::Accept), None);
    }

    #[test]
    fn a_leader_waits_before_it_uses_a_signer_that_is_appointed_again() {
        let mut reads = Reads::default();
        reads.record(Duration::ZERO, Ok(false));
        reads.record(SECOND, Ok(true));
        assert_eq!(reads.in_grace(GRACE_PERIOD - SECOND, Purpose::Propose), Some(false));
        assert_eq!(reads.in_grace(GRACE_PERIOD, Purpose::Propose), None);
    }

    #[test]
    fn a_failed_read_is_no_verdict_and_expires_sooner_than_one() {
        let mut reads = Reads::default();
        reads.record(Duration::ZERO, Err(Error::Stopped));
        assert_eq!([Purpose::Propose, Purpose::Accept].map(|purpose| reads.in_grace(SECOND, purpose)), [None, None]);
        assert_eq!(reads.current(SECOND, VERDICT_LIFETIME), Some(Err(Error::Stopped)));
        assert_eq!(reads.current(FAILURE_LIFETIME, VERDICT_LIFETIME), None);
        reads.record(Duration::ZERO, Ok(true));
        assert_eq!(reads.current(FAILURE_LIFETIME, VERDICT_LIFETIME), Some(Ok(true)));
        assert_eq!(reads.current(VERDICT_LIFETIME, VERDICT_LIFETIME), None);
    }

    #[test]
    fn a_leader_is_blamed_only_after_its_own_verdict_has_expired() {
        let mut reads = Reads::default();
        let expired = VERDICT_LIFETIME + READ_TIMEOUT + SECOND;
        assert!(!reads.was_refusal_known(expired));
        reads.record(Duration::ZERO, Ok(false));
        reads.record(REFRESH_INTERVAL, Ok(false));
        assert!(!reads.was_refusal_known(VERDICT_LIFETIME));
        assert!(reads.was_refusal_known(expired));
        reads.record(expired, Ok(true));
        reads.record(expired + SECOND, Ok(false));
        assert!(!reads.was_refusal_known(expired + VERDICT_LIFETIME));
    }
}
