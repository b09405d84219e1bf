//! Routes requests that only the leader can serve, and handles the requests that other members send to this node.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::{AskError, AskHandler, Refusal};
use eigenshift_ledger::Command;
use eigenshift_ledger::settings::Mode;
use eigenshift_types::{Bytes, NodeId, SignedJoin, TaskIndex, frame};
use futures::FutureExt;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::Instrument;

use super::AvsHandle;
use super::join::{Challenge, JoinError, Joined};
use super::statement::ProvenJoin;
use crate::bundles::{activate, fetch};
use crate::health::reaches;
use crate::logic::refusals;
use crate::rpc::requests::{self, RequestCode, RequestError, json, read, refusal};
use crate::settings::FIRST_RELEASE;
use crate::tasks::create::planned;
use crate::tasks::create::{TriggerError, Triggered};
use crate::tasks::signer::batch_relay;
use crate::telemetry::answers::Answer;
use crate::telemetry::times::millis;

/// How long a member waits for the leader's reply. The leader itself may wait 30 seconds for capacity to open another task.
const LEADER_REPLY_TIMEOUT: Duration = Duration::from_secs(35);

/// How long a member may take to report how its operator responded to a task.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of an operator's response. The cluster settings allow payloads of up to 64 KiB.
const MAX_RESPONSE_BYTES: usize = 80 * 1024;

/// How long a member keeps retrying to find a leader that accepts a request.
const FIND_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Minimum time between two leadership transfers that one member requests from this node.
const MIN_ROTATE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub(super) struct TaskRequest {
    pub key: String,
    pub payload: Bytes,
}

impl AvsHandle {
    /// Creates a task from a request, forwarding it to the leader if necessary. `key` is an idempotency key: repeating it does not create a
    /// second task.
    #[eigenshift_env::boxed]
    pub async fn request_task(&self, key: String, payload: Bytes) -> Result<Triggered, RequestError> {
        let request = TaskRequest { key, payload };
        let local = || self.creator.request(request.key.clone(), request.payload.clone());
        self.at_leader(requests::CREATE_TASK, &request, local).instrument(self.span.clone()).await
    }

    /// Transfers leadership to the next member. In the rotation mode `assignment`, the next task goes to the next aggregator instead.
    #[eigenshift_env::boxed]
    pub async fn rotate(&self) -> Result<(), RequestError> {
        self.at_leader(requests::ROTATE, &(), || self.rotate_locally()).await
    }

    async fn rotate_locally(&self) -> Result<(), TriggerError> {
        if !self.ctx.leads() {
            return Err(TriggerError::NotLeader);
        }
        let proposed = self.ctx.ledger.propose(&Command::Rotate).await;
        proposed.map(drop).map_err(|error| TriggerError::NotNow(error.to_string()))
    }

    /// Rate-limits a member's rotation requests, because no task starts during a leadership transfer. A request over the limit is rejected
    /// as `NotLeader`, which makes the member retry.
    async fn rotate_for_member(&self, member: NodeId) -> Result<(), TriggerError> {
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
    pub(super) async fn at_leader<T: DeserializeOwned, E, F: Future<Output = Result<T, E>>>(
        &self,
        kind: &str,
        request: &impl Serialize,
        local: impl Fn() -> F,
    ) -> Result<T, RequestError>
    where
        RequestError: From<E>,
    {
        let not_leader = |message: &str| RequestError::new(TriggerError::NotLeader.code(), message);
        let deadline = self.ctx.now() + FIND_LEADER_TIMEOUT;
        loop {
            let leader = self.ctx.group.leadership().borrow().leader;
            let reply = match leader {
                Some(leader) if leader == self.ctx.identity.node => local().await.map_err(RequestError::from),
                Some(leader) => match self.ask(leader, kind, request).await {
                    Err(AskError::Refused { code, message, .. }) => Err(RequestError::from_leader(code, message)),
                    reply => reply.map_err(|error| {
                        self.health.suspect_leader();
                        not_leader(&error.to_string())
                    }),
                },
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

    /// Sends a request to another member and decodes its JSON reply.
    async fn ask<T: DeserializeOwned>(&self, node: NodeId, kind: &str, body: &impl Serialize) -> Result<T, AskError> {
        let internal = |refusal: Refusal| AskError::Refused { node, code: refusal.code, message: refusal.message };
        let reply = self.ctx.group.ask(node, kind, json(body).map_err(internal)?, LEADER_REPLY_TIMEOUT).await?;
        serde_json::from_slice(&reply).map_err(|error| internal(RequestCode::Internal.refusal(error)))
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
        self.at_leader(requests::REMOVE, &node, local).instrument(self.span.clone()).await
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
        if newest < version { Err(JoinError::TooOld(version)) } else { Ok(()) }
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
                self.ctx.counters.count_foreign("join-refused", code);
            } else {
                self.ctx.counters.count("join-refused", error.code());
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
        Ok(self.ask(leader, requests::JOIN, &signed).await?)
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
        let admitted = self.admit_via_leader(leader, proven).await;
        if admitted.as_ref().is_err_and(|error| error.code() == requests::UNKNOWN) {
            self.ballot.survey().await;
            let voters = self.read(|state| state.voters.clone()).into_iter();
            let outdated_voters = voters.filter(|voter| self.ballot.release(*voter).as_deref() == Some(FIRST_RELEASE));
            return Err(JoinError::OldMembers(
                outdated_voters.map(|voter| voter.to_string()).collect::<Vec<_>>().join(", "),
            ));
        }
        admitted
    }

    async fn admit_via_leader(&self, leader: NodeId, proven: ProvenJoin) -> Result<Joined, JoinError> {
        if leader == self.ctx.identity.node {
            return self.joins.admit_statement(proven).await;
        }
        let joined: Joined = self.ask(leader, requests::JOIN_STATEMENT, &proven).await?;
        self.joins.admitted.note(proven.attempt, joined.node);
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
                self.fetch_response_record(node, task).await
            };
            (node, record)
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Whether and how this operator responded to a task. The responses are withheld while the task is live, because other operators could
    /// copy them.
    fn own_response_record(&self, task: TaskIndex) -> Answer {
        let has_ended = self.read(|state| state.tasks.get(&task).is_some_and(|task| !task.is_live()));
        match self.answers.get(task) {
            Answer::Signed { refused, .. } if !has_ended => Answer::Signed { responses: Vec::new(), refused },
            record => record,
        }
    }

    async fn fetch_response_record(&self, node: NodeId, task: TaskIndex) -> Answer {
        let body = json(&task).unwrap_or_default();
        match self.ctx.group.ask(node, requests::ANSWER, body, REPORT_TIMEOUT).await {
            Ok(record) => serde_json::from_slice(&record).map_or_else(Answer::unknown, Answer::bounded),
            Err(error) => Answer::unknown(error),
        }
    }

    /// Serves the other members' requests.
    pub(super) fn request_handler(&self) -> AskHandler {
        let handle = self.clone();
        Arc::new(move |from: NodeId, kind: String, body: bytes::Bytes| {
            let handle = handle.clone();
            let span = handle.span.clone();
            async move { handle.serve(from, &kind, &body).await }.instrument(span).boxed()
        })
    }

    async fn serve(&self, from: NodeId, kind: &str, body: &[u8]) -> Result<bytes::Bytes, Refusal> {
        let refused = |error: JoinError| refusal(error.code(), &error);
        match kind {
            requests::CREATE_TASK => {
                let TaskRequest { key, payload } = read(body)?;
                json(&self.creator.request(key, payload).await.map_err(RequestError::from)?)
            }
            requests::APPLICATION_TASK => {
                let TaskRequest { key, payload } = read(body)?;
                json(&self.intake.admit(&key, payload).await.map_err(RequestError::from)?)
            }
            requests::ROTATE => json(&self.rotate_for_member(from).await.map_err(RequestError::from)?),
            requests::JOIN => json(&self.joins.admit(read(body)?).await.map_err(refused)?),
            requests::APPROVE_JOIN => json(&self.joins.approve(&read(body)?).await.map_err(refused)?),
            requests::JOIN_STATEMENT => json(&self.joins.admit_statement(read(body)?).await.map_err(refused)?),
            requests::APPROVE_STATEMENT => json(&self.joins.approve_statement(&read(body)?).await.map_err(refused)?),
            requests::REMOVE => json(&self.joins.remove(read(body)?).await.map_err(refused)?),
            requests::APPROVE_REMOVAL => json(&self.joins.approve_removal(read(body)?).await.map_err(refused)?),
            requests::APPROVE_ACTIVATION => json(&activate::approve(&self.bundles, read(body)?).await?),
            requests::APPROVE_MINED => json(&planned::approve_mined(&self.ctx, &read(body)?).await?),
            requests::APPROVE_ANSWERED => json(&self.endings.approve_answered(from, read(body)?).await?),
            requests::APPROVE_END => json(&self.endings.approve(from, read(body)?).await?),
            requests::APPROVE_REPLACEMENT => json(&self.endings.approve_replacement(from, read(body)?).await?),
            requests::APPROVE_QUEUE => json(&self.queue.approve(from, &read(body)?).await?),
            requests::REJECTS => json(&(self.ctx.refusals.get(&read(body)?) == Some(refusals::Refusal::Invalid))),
            requests::RETRY => json(&self.retry_locally(read(body)?)?),
            requests::OPPOSES => json(&self.health.opposes(from, read(body)?)),
            requests::CAUSE => json(&self.creator.causes.trigger(&read(body)?)),
            requests::RESPONSE if body.len() > MAX_RESPONSE_BYTES => {
                Err(RequestCode::TooLarge.refusal("the response is too large"))
            }
            requests::RESPONSE => {
                let envelope = frame::from_canonical(body).map_err(|error| RequestCode::Malformed.refusal(error))?;
                let ack = self.collector.receive(envelope, Some(from)).await;
                json(&ack.map_err(|rejection| refusal(rejection.code(), &rejection))?)
            }
            requests::SIGN_BATCH | requests::RELAY_BATCH if body.len() > MAX_RESPONSE_BYTES => {
                Err(RequestCode::TooLarge.refusal("the batch is too large"))
            }
            requests::SIGN_BATCH => json(&self.batcher.signer.sign(from, &read::<Vec<_>>(body)?).await?),
            requests::RELAY_BATCH => Box::pin(batch_relay::serve(&self.batcher.signer, from, read(body)?)).await,
            requests::OBSERVE => {
                let asked = frame::from_canonical(body).map_err(|error| RequestCode::Malformed.refusal(error))?;
                Ok(frame::canonical(&self.observing.give(from, &asked).await?).into())
            }
            requests::HEAD => json(&self.ctx.chain.heads().borrow().block.number),
            requests::READS_SOURCE => json(&self.reads_source(read(body)?)),
            requests::TIME => json(&self.ctx.env.clock.unix_ms()),
            requests::ANSWER => json(&self.own_response_record(read(body)?)),
            requests::BUNDLE_PART => fetch::serve(self.bundles.store.as_deref(), body).await,
            requests::APPLIED => json(&self.read(|state| state.applied)),
            requests::REACHES => {
                let reaches = reaches(&self.ctx.group, read(body)?).await;
                if !reaches {
                    self.health.suspect_leader();
                }
                json(&reaches)
            }
            requests::SETTINGS_APPROVAL => {
                self.ballot.receive(from, body);
                json(&self.ballot.approval())
            }
            requests::DISK => json(&millis(self.ctx.group.write_time())),
            other => Err(RequestCode::UnknownRequest.refusal(other)),
        }
    }
}

#[cfg(test)]
mod tests;
