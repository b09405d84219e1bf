//! Routes requests that only the leader can serve, and asks the members how they responded to a task.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use eigenshift_consensus::AskError;
use eigenshift_engine_diagnosis::answers::Answer;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Rules};
use eigenshift_types::logic::MAX_CALL_TIME;
use eigenshift_types::{Bytes, CollectTree, NodeId, SignedJoin, TaskIndex};
use futures::future::join_all;
use tracing::Instrument;

use super::AvsHandle;
use super::join::{Challenge, JoinError, Joined};
use super::statement::ProvenJoin;
use crate::peers::bodies::TaskRequest;
use crate::peers::request::Timed;
use crate::peers::{self, PeerError, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::create::{TriggerError, Triggered};

/// How long a member keeps retrying to find a leader that accepts a request.
const FIND_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Minimum time between two leadership transfers that one member requests from this node.
const MIN_ROTATE_INTERVAL: Duration = Duration::from_secs(5);

/// How often, and for how long, a member repeats a request for which the operators are still observing.
pub(super) const OBSERVING_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const OBSERVING_TIMEOUT: Duration = MAX_CALL_TIME.saturating_mul(4);

impl AvsHandle {
    /// Creates a task from a request, forwarding it to the leader if necessary. `key` is an idempotency key: repeating it does not create a
    /// second task. If the logic has a slow `observe`, this waits for it, for up to an hour.
    #[eigenshift_env::boxed]
    pub async fn request_task(&self, key: String, payload: Bytes) -> Result<Triggered, RequestError> {
        self.request_task_within(key, payload, OBSERVING_TIMEOUT).await
    }

    /// Like [`AvsHandle::request_task`], but fails with the code `still-observing` if a slow `observe` outlasts `wait`.
    /// The operators continue, and the same request collects their values.
    #[eigenshift_env::boxed]
    pub async fn request_task_within(
        &self,
        key: String,
        payload: Bytes,
        wait: Duration,
    ) -> Result<Triggered, RequestError> {
        let deadline = self.ctx.now().saturating_add(wait);
        let request = TaskRequest { key, payload };
        loop {
            let local = || self.creator.request(request.key.clone(), request.payload.clone());
            let reply =
                self.at_leader::<messages::CreateTask, _, _>(&request, local).instrument(self.span.clone()).await;
            let is_over = self.ctx.now() >= deadline || self.ctx.stop.is_cancelled();
            if is_over || !reply.as_ref().is_err_and(RequestError::is_observing) {
                return reply;
            }
            self.ctx.env.clock.sleep(OBSERVING_INTERVAL).await;
        }
    }

    /// Transfers leadership to the next member. In the rotation mode `assignment`, the next task goes to the next aggregator instead.
    #[eigenshift_env::boxed]
    pub async fn rotate(&self) -> Result<(), RequestError> {
        self.at_leader::<messages::Rotate, _, _>(&(), || self.rotate_locally()).await
    }

    async fn rotate_locally(&self) -> Result<(), TriggerError> {
        if !self.ctx.leads() {
            return Err(TriggerError::NotLeader);
        }
        let proposed = self.ctx.ledger.propose(&Command::Rotate).await;
        proposed.map(drop).map_err(TriggerError::not_now)
    }

    /// Rate-limits a member's rotation requests, because no task starts during a leadership transfer. A request over the limit is rejected
    /// as `NotLeader`, which makes the member retry.
    pub(super) async fn rotate_for_member(&self, member: NodeId) -> Result<(), TriggerError> {
        if self.ctx.leads() && self.ctx.setting(|settings| settings.rotation.mode == Mode::Leadership) {
            let now = self.ctx.now();
            let mut rotations = self.rotations.lock();
            rotations.retain(|_, at| now.saturating_sub(*at) < MIN_ROTATE_INTERVAL);
            if rotations.contains_key(&member) {
                return Err(TriggerError::NotLeader);
            }
            rotations.insert(member, now);
        }
        self.rotate_locally().await
    }

    /// Calls `local` if this node is the leader, and otherwise forwards the request. Retries while leadership changes.
    pub(super) async fn at_leader<R: Timed, E, F: Future<Output = Result<R::Reply, E>>>(
        &self,
        request: &R::Body,
        local: impl Fn() -> F,
    ) -> Result<R::Reply, RequestError>
    where
        RequestError: From<E>,
    {
        let not_leader = |message: &str| RequestError::new(TriggerError::NotLeader.code(), message);
        let deadline = self.ctx.now() + FIND_LEADER_TIMEOUT;
        loop {
            let leader = self.ctx.group.leadership().borrow().leader;
            let reply = match leader {
                Some(leader) if leader == self.ctx.identity.node => local().await.map_err(RequestError::from),
                Some(leader) => {
                    match self.ctx.group.unless_replaced(leader, self.ask_leader::<R>(leader, request)).await {
                        None => Err(not_leader("the leader has been replaced")),
                        Some(Err(AskError::Refused { code, message, .. })) => Err(RequestError::new(&code, message)),
                        Some(reply) => reply.map_err(|error| {
                            self.health.suspect_leader();
                            not_leader(&error.to_string())
                        }),
                    }
                }
                None => Err(not_leader("there is currently no leader")),
            };
            match reply {
                Err(error) if error.code == TriggerError::NotLeader.code() => {}
                reply => return reply,
            }
            if self.ctx.now() >= deadline {
                let message = format!("no leader replied within {FIND_LEADER_TIMEOUT:?}; try again");
                return Err(RequestCode::NoLeader.error(message));
            }
            self.ctx.env.clock.sleep(self.ctx.timeouts.tick).await;
        }
    }

    /// An invalid reply counts as a refusal, so the request is not repeated.
    async fn ask_leader<R: Timed>(&self, node: NodeId, body: &R::Body) -> Result<R::Reply, AskError> {
        peers::ask::<R>(&self.ctx.group, node, body).await.map_err(|error| match error {
            PeerError::Ask(error) => error,
            PeerError::InvalidReply(error) => {
                AskError::Refused { node, code: RequestCode::Internal.code().to_owned(), message: error.to_string() }
            }
        })
    }

    /// Removes another member whose operator is no longer registered with the AVS.
    #[eigenshift_env::boxed]
    pub async fn remove_member(&self, node: NodeId) -> Result<(), RequestError> {
        let local = || async {
            if !self.ctx.leads() {
                return Err(RequestError::from(TriggerError::NotLeader));
            }
            self.joins.remove(node).await.map_err(|error| RequestError::new(error.code(), &error))
        };
        self.at_leader::<messages::Remove, _, _>(&node, local).instrument(self.span.clone()).await
    }

    /// Issues a challenge to an operator that wants to join.
    #[must_use]
    pub fn challenge(&self) -> Challenge {
        self.joins.challenge()
    }

    /// Rejects a joining node that does not support the cluster's ledger version, because it would halt as soon as it joined. `newest` is
    /// the highest ledger version that the joining node supports.
    pub fn check_newcomer(&self, newest: u32) -> Result<(), JoinError> {
        let version = self.ctx.setting(|settings| settings.ledger_version);
        if Rules::of(newest).includes(version) { Ok(()) } else { Err(JoinError::TooOld(version)) }
    }

    /// Adds an operator to the cluster. This node verifies the operator's message; the leader verifies it again and commits it.
    #[eigenshift_env::boxed]
    pub async fn join(&self, signed: SignedJoin) -> Result<Joined, JoinError> {
        self.count_rejection(self.check_and_admit(signed).instrument(self.span.clone()).await)
    }

    /// Like [`AvsHandle::join`], but with a join authorization that the operator signed in a wallet.
    #[eigenshift_env::boxed]
    pub async fn join_with_statement(&self, proven: ProvenJoin) -> Result<Joined, JoinError> {
        self.count_rejection(self.check_and_admit_statement(proven).instrument(self.span.clone()).await)
    }

    fn count_rejection(&self, joined: Result<Joined, JoinError>) -> Result<Joined, JoinError> {
        if let Err(error) = &joined {
            if let JoinError::Leader { code, .. } = error {
                self.ctx.counters().add_foreign(Counter::JoinRefused, code);
            } else {
                self.ctx.counters().add(Counter::JoinRefused, error.code());
            }
        }
        joined
    }

    async fn check_and_admit(&self, signed: SignedJoin) -> Result<Joined, JoinError> {
        self.joins.check(&signed).await?;
        let leader = self.leader_for_join()?;
        if leader == self.ctx.identity.node {
            return self.joins.admit(signed).await;
        }
        Ok(self.ask_leader::<messages::Join>(leader, &signed).await?)
    }

    fn leader_for_join(&self) -> Result<NodeId, JoinError> {
        self.ctx.group.leadership().borrow().leader.ok_or_else(|| JoinError::not_now("there is currently no leader; if this persists, the cluster has lost its majority, and its survivors must run `eigenshift cluster recover`"))
    }

    async fn check_and_admit_statement(&self, proven: ProvenJoin) -> Result<Joined, JoinError> {
        if !self.joins.challenges.is_valid(&self.ctx.env, proven.challenge) {
            return Err(JoinError::UnknownChallenge);
        }
        if let Some(joined) = self.joins.repeated_reply(&proven) {
            return Ok(joined);
        }
        let leader = self.leader_for_join()?;
        if let Err(error) = self.joins.check_statement(&proven).await {
            // The leader may have committed this attempt, and its reply to this node may have been lost.
            let may_be_repeated_attempt = matches!(error, JoinError::OldStatement(_))
                && self.read(|state| state.members.values().any(|member| member.join == proven.statement));
            if !may_be_repeated_attempt {
                return Err(error);
            }
            let repeated = self.admit_via_leader(leader, proven).await;
            return repeated.map_err(|other| if matches!(other, JoinError::NotNow(_)) { other } else { error });
        }
        self.admit_via_leader(leader, proven).await
    }

    async fn admit_via_leader(&self, leader: NodeId, proven: ProvenJoin) -> Result<Joined, JoinError> {
        if leader == self.ctx.identity.node {
            return self.joins.admit_statement(proven).await;
        }
        let joined = self.ask_leader::<messages::JoinStatement>(leader, &proven).await?;
        self.joins.admitted.put((proven.attempt, joined.node), ());
        Ok(joined)
    }

    /// Asks all members concurrently whether and how their operators responded to a task.
    #[eigenshift_env::boxed]
    pub async fn answers(&self, task: TaskIndex) -> BTreeMap<NodeId, Answer> {
        let members =
            self.read(|state| state.members.iter().map(|(node, member)| (*node, member.down)).collect::<Vec<_>>());
        let asked = members.into_iter().map(|(node, is_down)| async move {
            let record = if node == self.ctx.identity.node {
                self.own_response_record(task)
            } else if is_down {
                Answer::unknown("it is down")
            } else {
                let reply = peers::ask::<messages::ResponseRecord>(&self.ctx.group, node, &task).await;
                reply.map_or_else(Answer::unknown, Answer::bounded)
            };
            (node, record)
        });
        join_all(asked).await.into_iter().collect_tree()
    }

    /// Whether and how this operator responded to a task. The responses are withheld while the task is live, because other operators could
    /// copy them.
    pub(super) fn own_response_record(&self, task: TaskIndex) -> Answer {
        let has_ended = self.read(|state| state.tasks.get(&task).is_some_and(|task| !task.is_live()));
        match self.ctx.diagnosis.answers.get(task) {
            Answer::Signed { refused, .. } if !has_ended => Answer::Signed { responses: Vec::new(), refused },
            record => record,
        }
    }
}
