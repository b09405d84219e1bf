//! Sample values of every request between members, of its replies, and of the refusals.
//!
//! The values are frozen, so they use no defaults and no shared fixtures. Fields of one type have different values, so
//! that swapping them changes the bytes. Every body is also decoded, and must encode to the same bytes again.

use std::time::Duration;

use alloy_primitives::FixedBytes;
use eigenshift_bls::Curve;
use eigenshift_engine_diagnosis::answers::{Answer, SignedAnswer};
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::findings::{Fault, NodeReport, Report};
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_logic::observed::{ObservationRequest, SignedObservation};
use eigenshift_ledger::command::{Attempt, CreateTask};
use eigenshift_ledger::queue::{Closing, Position, QuestionId, QueueChange, QueueUpdate};
use eigenshift_ledger::settings::{Expiry, Mode, Order, Policy, RotationSettings, TrialSettings};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Settings, TriggerId};
use eigenshift_types::logic::{CallError, Trigger};
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, ClusterId, Epoch, EventLog, Join, NodeId, NodePublicKey, NodeSignature, Quorums,
    Registry, ResponseEnvelope, ResponseKey, Service, SignedJoin, StakeRegistry, TableRegistry, TaskIndex, TaskSpec,
};
use strum::VariantArray;

use crate::avs::join::{JoinError, Joined, MemberRecord};
use crate::avs::statement::ProvenJoin;
use crate::peers::bodies::{
    Admission, BatchEntry, BatchReply, LockState, ObservationProgress, Part, PartRequest, RelayedBatch, Reports,
    Standing, TaskRequest,
};
use crate::peers::messages;
use crate::peers::request::{Canonical, Encoding, Request};
use crate::rpc::requests::RequestCode;
use crate::settings::{Proposal, SettingsApproval};
use crate::tasks::aggregate::collect::{Ack, Rejection};
use crate::tasks::create::{TriggerError, Triggered};

const NODE: NodeId = NodeId(3);
const TASK: TaskIndex = 7;
const TASK_ID: TaskId = (TASK, 412);
const CHAIN_ID: u64 = 31_337;
const TIME_SECONDS: u64 = 1_728_000_000;
const TIME_MS: u64 = 1_728_000_000_123;
const CLUSTER: ClusterId = ClusterId(B256::repeat_byte(0xc1));
const BLOCK: BlockRef = BlockRef { number: 1_000, hash: B256::repeat_byte(0xb1) };
const TX: B256 = B256::repeat_byte(0xa1);
const DIGEST: B256 = B256::repeat_byte(0xd1);
const SIGNATURE: NodeSignature = NodeSignature(FixedBytes::repeat_byte(0xe1));

/// Returns one line for each sample.
pub(super) fn text() -> String {
    let mut lines = Lines::default();
    creation(&mut lines);
    responses(&mut lines);
    questions(&mut lines);
    membership(&mut lines);
    health(&mut lines);
    bundles(&mut lines);
    settings_approvals(&mut lines);
    refusals(&mut lines);
    lines.0.concat()
}

/// Returns the string literals in the first line with `marker` of the consensus crate's queries, which are private to that crate.
pub(super) fn query_literals(marker: &str) -> Vec<String> {
    let source = std::fs::read_to_string(eigenshift_testing::root().join("host/consensus/src/group/query.rs")).unwrap();
    let line = source.lines().find(|line| line.contains(marker)).unwrap();
    line.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

#[derive(Default)]
struct Lines(Vec<String>);

impl Lines {
    fn push(&mut self, kind: &str, part: &str, body: &str) {
        let line = format!("{kind} {part} {body}\n");
        if !self.0.contains(&line) {
            self.0.push(line);
        }
    }

    fn exchange<R: Request>(&mut self, bodies: &[R::Body], replies: &[R::Reply]) {
        for body in bodies {
            self.push(R::KIND.name(), "request", &encoded::<R::Body, R::BodyEncoding>(body));
        }
        for reply in replies {
            self.push(R::KIND.name(), "reply", &encoded::<R::Reply, R::ReplyEncoding>(reply));
        }
    }
}

fn encoded<T, E: Encoding<T>>(value: &T) -> String {
    let body = E::encode(value);
    assert_eq!(E::encode(&E::decode(&body).unwrap()), body);
    let is_json = serde_json::from_slice::<serde_json::Value>(&body).is_ok();
    if is_json { String::from_utf8(body.to_vec()).unwrap() } else { binary(&body) }
}

fn binary(body: &[u8]) -> String {
    format!("b\"{}\"", body.escape_ascii())
}

fn data(content: &'static str) -> Bytes {
    Bytes::from_static(content.as_bytes())
}

fn reason() -> String {
    "a \"quoted\" reason".to_owned()
}

fn trigger_ids() -> [TriggerId; 3] {
    [
        TriggerId::Timer { name: "hourly".to_owned(), start: TIME_MS },
        TriggerId::Event { chain_id: CHAIN_ID, block_hash: BLOCK.hash, tx: TX, log_index: 2 },
        TriggerId::Request { key: "order-1".to_owned() },
    ]
}

fn creation(lines: &mut Lines) {
    let request = [TaskRequest { key: "order-1".to_owned(), payload: data("payload") }];
    let outcomes = [
        Triggered::Task { index: TASK },
        Triggered::Planned { tx: TX },
        Triggered::Ignored { reason: reason() },
        Triggered::Used,
    ];
    lines.exchange::<messages::CreateTask>(&request, &outcomes);
    let mut admissions = Vec::from(outcomes.map(Admission::Admitted));
    admissions.extend([
        Admission::NotAllowed,
        Admission::NoSpareCapacity,
        Admission::OverRate { per_minute: 60, seconds: 5 },
    ]);
    lines.exchange::<messages::ApplicationTask>(&request, &admissions);

    let ids = trigger_ids();
    lines.exchange::<messages::ApproveMined>(&ids, &[SIGNATURE]);
    lines.exchange::<messages::Rejects>(&ids, &[true, false]);
    let event = EventLog {
        address: Address::repeat_byte(1),
        topics: vec![DIGEST],
        data: data("event"),
        block: BLOCK,
        tx: TX,
        index: 2,
    };
    let causes = [
        None,
        Some(Trigger::Timer { name: "hourly".to_owned(), slot: 480_000 }),
        Some(Trigger::Event(event)),
        Some(Trigger::Request(data("payload"))),
    ];
    lines.exchange::<messages::Cause>(&ids, &causes);

    let asked = trigger_ids().map(|trigger| ObservationRequest {
        trigger,
        request: data("EUR/USD"),
        reference_block: BLOCK,
        reference_time: TIME_SECONDS,
        bundle: DIGEST,
    });
    let observation = SignedObservation { at: TIME_MS, value: data("1.08"), signature: SIGNATURE };
    let progress =
        [None, Some(observation.clone())].map(|observation| ObservationProgress { capacity: 32, observation });
    lines.exchange::<messages::PollObservation>(&asked, &progress);
    lines.exchange::<messages::Observe>(&asked, &[observation]);
}

fn responses(lines: &mut Lines) {
    let key = ResponseKey::new(data("price")).unwrap();
    let envelope = ResponseEnvelope {
        cluster_id: CLUSTER,
        epoch: Epoch(1),
        node: NODE,
        task: TASK,
        assignment_epoch: 2,
        key: key.clone(),
        payload: data("1.08"),
        digest: DIGEST,
        extension: data("extra"),
        signature: data("signed"),
        envelope_signature: SIGNATURE,
    };
    let acks = [true, false].map(|counted| Ack { boot_id: DIGEST, counted });
    let rejected = eigenshift_consensus::Refusal { code: "task-ended".to_owned(), message: reason() };
    lines.exchange::<messages::Responses>(&[vec![envelope.clone(); 2]], &[vec![Ok(acks[0]), Err(rejected)]]);
    lines.exchange::<messages::Response>(&[envelope], &acks);

    let signed = SignedAnswer { key, digest: DIGEST, payload: data("1.08"), size: 4 };
    let records = [
        Answer::Signed { responses: vec![signed], refused: None },
        Answer::Signed { responses: Vec::new(), refused: Some(reason()) },
        Answer::Missing { why: reason() },
        Answer::Unknown { why: reason() },
    ];
    lines.exchange::<messages::ResponseRecord>(&[TASK], &records);

    let fault = |cause| Some(Fault::new(cause, &reason()));
    let report = Report {
        signed_ms: Some(250),
        fingerprint: Some(DIGEST),
        response: fault(Cause::Panic),
        creation: fault(Cause::Endpoint),
        submission: fault(Cause::Revert),
    };
    let node = NodeReport { bundle: fault(Cause::Unapproved), sender: fault(Cause::HighFees) };
    let asked = Vec::from(trigger_ids().map(|trigger| (trigger, BLOCK.number)));
    lines.exchange::<messages::Findings>(&[asked], &[Reports { node, questions: vec![report, Report::default()] }]);

    let batch = vec![
        BatchEntry { task: TASK_ID, digests: vec![DIGEST], final_for: None },
        BatchEntry { task: (8, 413), digests: vec![B256::repeat_byte(0xd2), B256::repeat_byte(0xd3)], final_for: None },
    ];
    let replies = [BatchReply::Signed(data("signed")), BatchReply::Lacks(vec![TASK, 8])];
    let relayed = RelayedBatch { aggregator: NodeId(11), to: NodeId(12), entries: batch.clone(), signature: SIGNATURE };
    lines.exchange::<messages::RelayBatch>(&[relayed], &replies);
    lines.exchange::<messages::SignBatch>(&[batch], &replies);

    lines.exchange::<messages::ApproveEnd>(&[TASK_ID], &[SIGNATURE]);
    lines.exchange::<messages::ApproveAnswered>(&[TASK_ID], &[SIGNATURE]);
    lines.exchange::<messages::ApproveReplacement>(&[TASK_ID], &[SIGNATURE]);
}

fn questions(lines: &mut Lines) {
    let position = Position { block: BLOCK.number, log_index: 2 };
    let id = QuestionId { position, block_hash: BLOCK.hash, tx: TX };
    lines.exchange::<messages::Retry>(&[None, Some(id)], &[5_usize]);

    let changes = vec![QueueChange::Defer { id, time: TIME_SECONDS, reason: reason() }, QueueChange::Advance(position)];
    let mut updates = vec![QueueUpdate { releases: 9, changes }];
    for why in
        [Closing::Answered, Closing::Gone, Closing::Rejected, Closing::Deadline, Closing::Abandoned, Closing::Overflow]
    {
        updates.push(QueueUpdate { releases: 9, changes: vec![QueueChange::Close { id, why }] });
    }
    lines.exchange::<messages::ApproveQueue>(&updates, &[SIGNATURE]);

    let spec = TaskSpec {
        index: TASK,
        request: data("request"),
        keys_expected: 2,
        quorums: Quorums { numbers: vec![0], thresholds: vec![67] },
        set_digest: TX,
        reference_block: BLOCK,
        reference_time: TIME_SECONDS,
        table_time: Some(5),
        bundle_digest: DIGEST,
    };
    let create = CreateTask { trigger: id.trigger(CHAIN_ID), spec, submits: true };
    let attempt = Attempt { previous: 412, activations: 3, create, batch_size: 8, keeps_certificates: false };
    lines.exchange::<messages::ApproveAttempt>(&[attempt], &[SIGNATURE]);
    let standing =
        Standing { is_free: true, is_locked: true, is_unlocked: false, has_failed: false, unlocked_table: Some(5) };
    lines.exchange::<messages::TaskStanding>(&[TASK_ID], &[standing]);
    let locks = [LockState::Empty, LockState::Unlocked, LockState::Signed(data("request"))];
    lines.exchange::<messages::LockedRequest>(&[id], &locks);
}

fn signed_join() -> SignedJoin {
    let join = Join {
        service: Service {
            avs: "price-oracle".parse().unwrap(),
            chain_id: CHAIN_ID,
            service_manager: Address::repeat_byte(0xaa),
        },
        cluster_id: CLUSTER,
        operator: Address::repeat_byte(0xab),
        raft_url: "https://node.example:7000".to_owned(),
        http_url: "http://node.example:7001".to_owned(),
        node_key: NodePublicKey(B256::repeat_byte(0x11)),
        block: BLOCK,
        issuer: NodeId(1),
        challenge: B256::repeat_byte(0x12),
    };
    SignedJoin { join, signature: data("signed") }
}

fn membership(lines: &mut Lines) {
    let join = [signed_join()];
    let proven = [ProvenJoin {
        statement: signed_join(),
        challenge: B256::repeat_byte(0x13),
        block: BLOCK,
        attempt: B256::repeat_byte(0x14),
        proof: SIGNATURE,
    }];
    let joined = [Joined { node: NODE, members: vec![MemberRecord { node: NodeId(2), join: signed_join() }] }];
    let approval = [SIGNATURE];
    lines.exchange::<messages::Join>(&join, &joined);
    lines.exchange::<messages::ApproveJoin>(&join, &approval);
    lines.exchange::<messages::JoinStatement>(&proven, &joined);
    lines.exchange::<messages::ApproveStatement>(&proven, &approval);
    lines.exchange::<messages::Remove>(&[NODE], &[()]);
    lines.exchange::<messages::ApproveRemoval>(&[NODE], &approval);
    lines.exchange::<messages::Rotate>(&[()], &[()]);
}

fn health(lines: &mut Lines) {
    let empty = [()];
    lines.exchange::<messages::Applied>(&empty, &[412_u64]);
    lines.exchange::<messages::Disk>(&empty, &[12_u64]);
    lines.exchange::<messages::Head>(&empty, &[BLOCK.number]);
    lines.exchange::<messages::Time>(&empty, &[TIME_MS]);

    let verdicts = [true, false];
    lines.exchange::<messages::Reaches>(&[NODE], &verdicts);
    lines.exchange::<messages::Opposes>(&[NODE], &verdicts);
    lines.exchange::<messages::ReadsSource>(&[(CHAIN_ID, TIME_SECONDS)], &verdicts);
    let kind = &query_literals("ReachesVoters =>")[0];
    lines.push(kind, "request", &binary(b""));
    for verdict in query_literals("if is_true") {
        lines.push(kind, "reply", &verdict);
    }
}

fn bundles(lines: &mut Lines) {
    lines.exchange::<messages::ApproveActivation>(&[DIGEST], &[SIGNATURE]);
    let part = Part { length: (1 << 20) + 4, bytes: data("part") };
    let parts = [part];
    lines.exchange::<messages::BundlePart>(&[PartRequest { digest: DIGEST, offset: 1 << 20 }], &parts);
    lines.exchange::<messages::StatePart>(&[PartRequest { digest: DIGEST, offset: 1 << 20 }], &parts);
}

fn settings(registry: Registry, policy: Policy, mode: Mode, order: Order) -> Settings {
    Settings {
        ledger_version: 4,
        curve: Curve::Bn254,
        quorums: Quorums { numbers: vec![0, 1], thresholds: vec![67, 51] },
        allow_minority_thresholds: false,
        window_ms: 250,
        window_non_signers: 5,
        expiry: Expiry::Blocks(100),
        confirmations: Some(2),
        reference_lag: 1,
        reassign_grace: 6,
        rotation: RotationSettings { policy, mode, order },
        retention: 1_024,
        max_voters: 7,
        max_open_tasks: 256,
        max_request_bytes: 4_096,
        max_response_bytes: 8_192,
        keys_per_task: 8,
        publishers: vec![Address::repeat_byte(0xac)],
        trial: TrialSettings { tasks: 20, disagreements: 3 },
        fuel_schedule: "schedule".to_owned(),
        registry,
    }
}

fn settings_approvals(lines: &mut Lines) {
    let address = Address::repeat_byte(0xad);
    let tables = TableRegistry {
        registry: address,
        verifier: Address::repeat_byte(0xae),
        avs: Address::repeat_byte(0xaf),
        id: 1,
    };
    let stakes = StakeRegistry { address, block: 900 };
    // Together, these have every variant of every setting.
    let variants = [
        Settings {
            curve: Curve::Bls12381,
            expiry: Expiry::Ms(30_000),
            confirmations: None,
            ..settings(Registry::OperatorRegistry(address), Policy::AfterTask, Mode::Leadership, Order::RoundRobin)
        },
        settings(Registry::Middleware { address }, Policy::Every(10), Mode::Assignment, Order::BlockHash),
        settings(Registry::OperatorSet(tables), Policy::IntervalMs(5_000), Mode::Assignment, Order::Stake),
        settings(Registry::EcdsaOperatorSet(tables), Policy::Sticky, Mode::Assignment, Order::Plugin),
        settings(Registry::EcdsaStakeRegistry(stakes), Policy::Sticky, Mode::Assignment, Order::RoundRobin),
    ];
    let approval = |approves: Option<Proposal>| {
        let signature = approves.is_some().then_some(SIGNATURE);
        SettingsApproval { release: "0.3.0".to_owned(), ledger: 2..=4, approves, signature }
    };
    let mut approvals = vec![approval(None)];
    for variant in variants {
        let deadline_ms = (variant.rotation.mode == Mode::Assignment).then_some(60_000);
        approvals.push(approval(Some(Proposal {
            revision: 11,
            settings: variant,
            deadline_ms,
            publisher_threshold: None,
        })));
    }
    let bodies: Vec<_> = approvals.into_iter().map(Some).collect();
    lines.exchange::<messages::Stance>(&bodies, &bodies);
}

fn refusals(lines: &mut Lines) {
    let refusal = RequestCode::UnknownRequest.refusal("a-later-kind");
    lines.push("refusal", "body", &encoded::<_, Canonical>(&refusal));
    for error in RequestCode::VARIANTS {
        lines.push("refusal", "general", error.code());
    }
    for error in [
        TriggerError::NotLeader,
        TriggerError::NoRoom(Duration::ZERO),
        TriggerError::NotNow(Reason::plain(reason())),
        TriggerError::NoOperators(Reason::plain(reason())),
        TriggerError::NotObserved(Reason::plain(reason())),
        TriggerError::Observing,
        TriggerError::invalid("reason"),
        TriggerError::Reverted(reason()),
    ] {
        lines.push("refusal", "trigger", error.code());
    }
    for error in [
        CallError::RetryAfter(Duration::ZERO),
        CallError::NotApplicable(reason()),
        CallError::InvalidTask(reason()),
        CallError::InvalidTrigger(reason()),
        CallError::Unavailable(reason()),
        CallError::Guest(reason()),
        CallError::OutOfFuel,
        CallError::Deadline,
        CallError::Memory,
        CallError::HostCalls { max: 1 },
        CallError::Trap(reason()),
        CallError::BadOutput(reason()),
        CallError::Busy,
        CallError::Unsupported,
        CallError::Internal(reason()),
    ] {
        lines.push("refusal", "plugin", TriggerError::Plugin(error).code());
    }
    for error in [
        JoinError::WrongService,
        JoinError::WrongCluster,
        JoinError::TooOld(4),
        JoinError::UnknownChallenge,
        JoinError::BadSignature,
        JoinError::BadProof,
        JoinError::OldStatement("reason"),
        JoinError::StaleBlock(BLOCK),
        JoinError::NotRegistered,
        JoinError::BadUrl(reason()),
        JoinError::Unreachable { url: String::new(), why: reason() },
        JoinError::LastReachableVoter,
        JoinError::OtherUrl(reason()),
        JoinError::UnknownMember(NODE),
        JoinError::StillRegistered(NODE),
        JoinError::Busy,
        JoinError::NotNow(reason()),
    ] {
        lines.push("refusal", "join", error.code());
    }
    for error in [
        Rejection::WrongCluster,
        Rejection::NotAMember(NODE),
        Rejection::BadEnvelope(NODE),
        Rejection::TooMany(NODE),
        Rejection::TaskEnded(TASK),
        Rejection::NotAggregator { aggregator: NODE, assignment_epoch: 2 },
        Rejection::NotInOperatorSet,
        Rejection::WrongDigest { key: ResponseKey::new(data("price")).unwrap(), digest: DIGEST },
        Rejection::Stopping,
    ] {
        lines.push("refusal", "response", error.code());
    }
}
