//! Attacks on batches: forged `sign-batch` requests, bad replies to honest ones, and partly invalid lists of intents.

use std::collections::BTreeMap;
use std::sync::Arc;

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_bls::{Scheme, Signature};
use eigenshift_chain::batch::Statement;
use eigenshift_consensus::{AskHandler, Refusal};
use eigenshift_engine::{AvsHandle, RequestKind};
use eigenshift_env::sim::Dice;
use eigenshift_ledger::Task;
use eigenshift_ledger::command::Intents;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::{B256, Bytes, Certificate, NodeId, TaskIndex, keccak256};
use futures::FutureExt;
use serde_json::{Value, json};

use super::messages::ask;
use super::{Adversary, ecdsa, pick};
use crate::cluster::{Cluster, Operator};
use crate::questions::{self, Request, Response, answerCall};
use crate::report::fail;
use crate::truth::INVALID_INTENTS;

pub const ONLY_SIGNED_DIGESTS: &str = "honest operators sign a batch only of their own responses";
/// The number of cases in [`reply`].
pub const REPLY_KINDS: u64 = 8;
/// The number of cases in [`invalidate`].
pub const INVALID_LIST_KINDS: u64 = 3;

/// What is false about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// The request lists all of the sender's tasks, so it may still mix operator sets or quorums.
    Nothing,
    InventedDigest,
    /// An invented digest follows the correct one.
    ExtraDigest,
    DigestOfAnotherTask,
    NoDigest,
    /// The sender does not aggregate the tasks.
    ForeignTasks,
}

impl Forgery {
    pub const ALL: [Self; 5] =
        [Self::InventedDigest, Self::ExtraDigest, Self::DigestOfAnotherTask, Self::NoDigest, Self::ForeignTasks];
}

/// Returns a task's question and its correct response.
pub fn answer(task: &Task) -> Option<(Request, Response)> {
    let request = Request::abi_decode(&task.spec.request).ok()?;
    let response = Response { question: request.index, task: task.spec.index, value: questions::value(&request) };
    Some((request, response))
}

fn digest(task: &Task) -> Option<B256> {
    answer(task).map(|(_, response)| keccak256(response.abi_encode()))
}

/// A request to sign a batch.
pub struct Batch {
    /// Each task with the digests that the request lists for it.
    entries: Vec<(Task, Vec<B256>)>,
    forgery: Forgery,
}

impl Batch {
    /// Builds a request of the member `avs`. Returns `None` if its ledger has no suitable tasks.
    pub fn new(avs: &AvsHandle, forgery: Forgery, dice: &Dice) -> Option<Self> {
        let node = avs.identity().node;
        let is_wanted = |task: &&Task| (task.aggregator == node) != (forgery == Forgery::ForeignTasks);
        let entry = |task: &Task| Some((task.clone(), vec![digest(task)?]));
        let mut entries: Vec<(Task, Vec<B256>)> =
            avs.read(|state| state.unsettled_tasks().filter(is_wanted).filter_map(entry).collect());
        let (task, digests) = pick(dice, entries.iter_mut())?;
        let index = task.spec.index;
        let invented = keccak256(dice.below(u64::MAX).to_be_bytes());
        match forgery {
            Forgery::Nothing | Forgery::ForeignTasks => {}
            Forgery::InventedDigest => *digests = vec![invented],
            Forgery::ExtraDigest => digests.push(invented),
            Forgery::DigestOfAnotherTask => {
                let is_other = |other: &&Task| other.spec.index != index;
                *digests = vec![avs.read(|state| digest(pick(dice, state.tasks.values().filter(is_other))?))?];
            }
            Forgery::NoDigest => digests.clear(),
        }
        Some(Self { entries, forgery })
    }

    /// Reads another member's request.
    fn parse(avs: &AvsHandle, body: &[u8]) -> Option<Self> {
        let entry = |entry: &Value| {
            let (index, _): TaskId = serde_json::from_value(entry.get("task")?.clone()).ok()?;
            let digests: Vec<B256> = serde_json::from_value(entry.get("digests")?.clone()).ok()?;
            Some((avs.read(|state| state.tasks.get(&index).cloned())?, digests))
        };
        let entries: Vec<Value> = serde_json::from_slice(body).ok()?;
        Some(Self { entries: entries.iter().map(entry).collect::<Option<_>>()?, forgery: Forgery::Nothing })
    }

    fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.entries.iter().map(|(task, _)| task)
    }

    fn newest(&self) -> Option<&Task> {
        self.tasks().max_by_key(|task| task.spec.reference_block.number)
    }

    fn statement(&self, cluster: &Cluster) -> Option<Statement> {
        Some(Statement {
            chain_id: cluster.service.chain_id,
            service_manager: cluster.service.service_manager,
            reference_block: self.newest()?.spec.reference_block.number.try_into().ok()?,
            digests: self.entries.iter().flat_map(|(_, digests)| digests.iter().copied()).collect(),
        })
    }

    /// Returns the invariant that `signer` has violated by signing this batch for the member `from`.
    fn violation(&self, signer: &AvsHandle, from: NodeId) -> Option<&'static str> {
        match self.forgery {
            Forgery::Nothing => {
                let newest = &self.newest()?.spec;
                let differs =
                    |task: &Task| task.spec.set_digest != newest.set_digest || task.spec.quorums != newest.quorums;
                self.tasks().any(differs).then_some("honest operators sign no batch across operator sets or quorums")
            }
            // A task that was reassigned may have belonged to the sender when the signer read its ledger.
            Forgery::ForeignTasks => {
                let was_always_foreign = |task: &Task| {
                    let known = signer.read(|state| state.unsettled_task(task.id()).cloned());
                    known.is_some_and(|known| known.assignment_epoch == 0 && known.aggregator != from)
                };
                self.tasks().any(was_always_foreign).then_some("honest operators sign a batch only for its aggregator")
            }
            _ => Some(ONLY_SIGNED_DIGESTS),
        }
    }

    /// Asks honest operators to sign, and returns their signatures. Fails the run if one signs although it must not.
    pub async fn collect_signatures<'a>(&self, avs: &AvsHandle, honest: &[&'a Operator]) -> Vec<(&'a Operator, Bytes)> {
        let entries = self.entries.iter().map(|(task, digests)| json!({ "task": task.id(), "digests": digests }));
        let body = Value::Array(entries.collect()).to_string();
        let mut signatures = Vec::new();
        for operator in honest.iter().copied() {
            let Some(signer) = operator.handle() else { continue };
            let reply = ask(avs, signer.identity().node, RequestKind::SignBatch, body.clone().into_bytes()).await;
            let reply = reply.and_then(|reply| serde_json::from_slice::<Value>(&reply).ok());
            let signature = reply.and_then(|reply| serde_json::from_value::<Bytes>(reply.get("signed")?.clone()).ok());
            let Some(signature) = signature else { continue };
            if let Some(rule) = self.violation(&signer, avs.identity().node) {
                fail(rule, format_args!("operator {} has signed {body} ({:?})", operator.number, self.forgery));
            }
            signatures.push((operator, signature));
        }
        signatures
    }

    /// Returns the calls of the batch. Before each correct answer comes an invented one, which the contract must skip.
    fn calls(&self) -> Vec<Bytes> {
        let mut calls = Vec::new();
        for (request, correct) in self.tasks().filter_map(answer) {
            for response in [Response { value: B256::ZERO, ..correct.clone() }, correct] {
                let call = answerCall { request: request.clone(), response, proof: Bytes::new() };
                calls.push(Bytes::from(call.abi_encode()));
            }
        }
        calls
    }
}

impl Adversary {
    /// Asks the honest operators to sign a batch. If enough do, submits it without recording an intent.
    pub(super) async fn request_batch(&self, avs: &AvsHandle, operator: &Operator) -> Option<()> {
        let cluster = &self.cluster;
        let forgery = if self.dice.once_in(3) { Forgery::Nothing } else { pick(&self.dice, Forgery::ALL)? };
        let batch = Batch::new(avs, forgery, &self.dice)?;
        let honest: Vec<&Operator> =
            cluster.operators.iter().filter(|other| !self.members.contains(&other.number)).collect();
        let signed = batch.collect_signatures(avs, &honest).await;
        let record = self.checker.record();
        let is_open = |(request, _): (Request, Response)| record.unanswered().any(|known| known.request == request);
        if signed.is_empty() || !batch.tasks().filter_map(answer).any(is_open) {
            return None;
        }
        let spec = &batch.newest()?.spec;
        let set = avs.read(|state| state.sets.get(&spec.set_digest).cloned())?;
        let statement = batch.statement(cluster)?;
        let digest = cluster.signed_digest(statement.digest());
        let mut signatures = BTreeMap::new();
        for (signer, bytes) in signed {
            signatures.insert(set.position(signer.id())?, Signature::decode(cluster.settings.scheme(), &bytes).ok()?);
        }
        for ally in self.allies() {
            signatures.insert(set.position(ally.id())?, ally.keys.bls.sign(digest));
        }
        let (signers, signature) = cluster.combine(&set, signatures);
        let key = questions::key().ok()?;
        let certificate = Certificate { task: spec.index, key, payload: Bytes::new(), digest, signers, signature };
        let proof = cluster.proof(&set, &certificate, spec.reference_block).await?;
        self.send(operator, statement.calldata(&spec.quorums.numbers, proof, batch.calls())).await
    }
}

/// Returns the reply of the malicious member `avs` to an aggregator's request.
pub(super) fn reply(cluster: &Cluster, avs: &AvsHandle, body: &[u8], kind: u64) -> Option<Value> {
    let node = avs.identity().node;
    let account = avs.read(|state| Some(state.members.get(&node)?.operator()))?;
    let key = &cluster.operators.iter().find(|operator| operator.keys.wallet.address() == account)?.keys.bls;
    let batch = Batch::parse(avs, body)?;
    let digest = cluster.signed_digest(batch.statement(cluster)?.digest());
    let correct = key.sign(digest).encode();
    let listed: Vec<TaskIndex> = batch.tasks().map(|task| task.spec.index).collect();
    let signed = |signature: Bytes| json!({ "signed": signature });
    let lacks = |tasks: &[TaskIndex]| json!({ "lacks": tasks });
    Some(match kind % REPLY_KINDS {
        0 => signed(Bytes::new()),
        1 => signed(vec![0x66_u8; correct.len()].into()),
        2 => signed(key.sign(keccak256(digest)).encode()),
        3 => lacks(&listed),
        4 => lacks(listed.get(..1)?),
        5 => lacks(&[TaskIndex::MAX]),
        6 => Value::Null,
        _ if cluster.settings.scheme() == Scheme::Ecdsa => signed(ecdsa::sign_unusually(key, digest, &cluster.dice)?),
        _ => signed(correct),
    })
}

/// Returns a handler that gives one kind of [`reply`] to `sign-batch`, and refuses all other requests.
pub fn handler(cluster: &Arc<Cluster>, avs: &AvsHandle, reply_kind: u64) -> AskHandler {
    let cluster = Arc::clone(cluster);
    let avs = avs.clone();
    Arc::new(move |_, kind, body| {
        let reply = if kind == RequestKind::SignBatch.name() { reply(&cluster, &avs, &body, reply_kind) } else { None };
        async move {
            match reply {
                Some(reply) => Ok(reply.to_string().into()),
                None => Err(Refusal { code: "unknown-question".to_owned(), message: kind }),
            }
        }
        .boxed()
    })
}

/// Makes the end of the list of tasks invalid, and marks the intents so that `truth` recognizes them in a ledger.
pub fn invalidate(mut intents: Intents, kind: u64) -> Intents {
    let tasks = &mut intents.tasks;
    match (kind, tasks.last().copied()) {
        (0, Some(last)) => tasks.push(last),
        (1, Some((index, _))) => {
            tasks.pop();
            tasks.push((index, u64::MAX));
        }
        _ => tasks.push((TaskIndex::MAX, u64::MAX)),
    }
    Intents { calldata_hash: INVALID_INTENTS, ..intents }
}
