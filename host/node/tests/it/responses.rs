//! Bad responses over HTTP. The aggregator refuses each with its own code and counts it. The task still gets done.

use eigenshift_engine::Identity;
use eigenshift_node::identity;
use eigenshift_testing::cluster::logic;
use eigenshift_testing::cluster::{AVS, Cluster, Plan, keep_leader, until, within};
use eigenshift_types::{
    B256, Bytes, ClusterId, Epoch, NodeId, NodeKey, NodeSignature, Outcome, ResponseEnvelope, ResponseKey, TaskIndex,
};
use serde_json::json;

use crate::http::{Answer, ask, post, text};

/// The ids and keys of one operator, with which a test makes that operator's responses.
pub struct Sender {
    identity: Identity,
    node_key: NodeKey,
    bls: std::sync::Arc<eigenshift_bls::SecretKey>,
}

impl Sender {
    pub fn of(cluster: &Cluster, number: usize) -> Self {
        let operator = &cluster.operators[number];
        Self {
            identity: cluster.handle(number).identity(),
            node_key: identity::node_key(&cluster.env, &operator.directory).unwrap(),
            bls: operator.keys.bls.clone(),
        }
    }

    fn sign(&self, payload: &Bytes) -> Bytes {
        self.bls.sign(logic::digest(payload)).encode()
    }

    /// An honest response, without the envelope's signature.
    fn plain(&self, task: TaskIndex, payload: Bytes) -> ResponseEnvelope {
        ResponseEnvelope {
            cluster_id: self.identity.cluster,
            epoch: self.identity.epoch,
            node: self.identity.node,
            task,
            assignment_epoch: 0,
            key: logic::key(),
            digest: logic::digest(&payload),
            signature: self.sign(&payload),
            payload,
            extension: Bytes::new(),
            envelope_signature: NodeSignature::default(),
        }
    }

    pub fn valid(&self, task: TaskIndex, request: &[u8]) -> ResponseEnvelope {
        self.plain(task, logic::payload(task, 0, request)).signed(&self.node_key)
    }

    /// An honest response with one change. The sender signs the envelope after the change.
    pub fn with(&self, task: TaskIndex, change: impl FnOnce(&mut ResponseEnvelope)) -> ResponseEnvelope {
        let mut envelope = self.plain(task, logic::payload(task, 0, b"task"));
        change(&mut envelope);
        envelope.signed(&self.node_key)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_bad_response_has_its_code_and_is_counted_and_the_task_is_done() {
    let plan = Plan {
        settings: |settings| {
            keep_leader(settings);
            settings.retention = 1;
        },
        ..Plan::of(4)
    };
    let cluster = Cluster::start(plan).await;
    let forgotten = cluster.request("forgotten", *b"task").await;
    cluster.ended(forgotten).await;
    let ended = cluster.request("ended", *b"task").await;
    cluster.ended(ended).await;
    assert!(cluster.handle(0).read(|state| !state.tasks.contains_key(&forgotten)));

    cluster.hold_answers();
    let task = cluster.request("open", *b"task").await;
    let aggregator = cluster.leader().await;
    let [bad, other, third] = [1, 2, 3].map(|step| Sender::of(&cluster, (aggregator + step) % 4));
    let env = &cluster.env;
    let path = cluster.path("responses");
    let at = cluster.http_url(aggregator);
    let send = async |envelope: &ResponseEnvelope| post(env, &at, &path, envelope).await;
    let counters = cluster.handle(aggregator).counters();
    let accepted = |answer: &Answer, counted: bool| {
        assert_eq!((answer.status, &answer.body["counted"]), (200, &json!(counted)), "{answer:?}");
    };

    // The aggregator may not know the task yet. Then it keeps the response, but its signature does not count yet. Send
    // the response until it counts.
    let honest = other.valid(task, b"task");
    within("the honest response counts", async { while send(&honest).await.body["counted"] != json!(true) {} }).await;
    accepted(&send(&honest).await, true);
    accepted(&send(&honest).await, true);

    let outsider = ResponseEnvelope { node: NodeId(1 << 40), ..bad.plain(task, logic::payload(task, 0, b"task")) };
    let forged = bad.plain(task, logic::payload(task, 0, b"task")).signed(&third.node_key);
    let mut tampered = bad.valid(task, b"task");
    tampered.extension = vec![1].into();
    let unsigned = bad.plain(task, logic::payload(task, 0, b"task"));
    let wrong_key = ResponseKey::new(b"other".to_vec()).unwrap();
    let own = Sender::of(&cluster, aggregator).plain(task, logic::payload(task, 0, b"task"));
    let cases: Vec<(&str, ResponseEnvelope, u16, &str)> = vec![
        ("the aggregator's own, unsigned", own, 403, "bad-envelope"),
        ("non-member", outsider.signed(&bad.node_key), 403, "not-a-member"),
        ("forged envelope", forged, 403, "bad-envelope"),
        ("tampered envelope", tampered, 403, "bad-envelope"),
        ("unsigned envelope", unsigned, 403, "bad-envelope"),
        ("other cluster", bad.with(task, |e| e.cluster_id = ClusterId(B256::repeat_byte(9))), 409, "wrong-cluster"),
        ("other epoch", bad.with(task, |e| e.epoch = Epoch(1)), 409, "wrong-cluster"),
        ("forgotten task", bad.valid(forgotten, b"task"), 410, "task-ended"),
        ("ended task", bad.valid(ended, b"task"), 410, "task-ended"),
        // `wrong-digest` also means that the logic counts the payload for another key or task.
        ("wrong digest", bad.with(task, |e| e.digest = B256::repeat_byte(1)), 422, "wrong-digest"),
        ("other key", bad.with(task, |e| e.key = wrong_key), 422, "wrong-digest"),
        (
            "another task's response",
            bad.plain(task, logic::payload(ended, 0, b"task")).signed(&bad.node_key),
            422,
            "wrong-digest",
        ),
        ("refused by the logic", bad.with(task, |e| e.payload = vec![1].into()), 422, "no-answer"),
        (
            "a payload that makes the plugin trap",
            bad.with(task, |e| e.payload = logic::payload(task, 0, logic::TRAP)),
            503,
            "plugin-trap",
        ),
        ("off the curve", bad.with(task, |e| e.signature = vec![1; 64].into()), 422, "malformed-signature"),
        ("cut signature", bad.with(task, |e| e.signature = e.signature.slice(..63)), 422, "malformed-signature"),
        ("point at infinity", bad.with(task, |e| e.signature = vec![0; 64].into()), 422, "malformed-signature"),
        (
            "somebody else's signature",
            bad.with(task, |e| e.signature = third.sign(&e.payload)),
            422,
            "incorrect-signature",
        ),
        (
            "signature over something else",
            bad.with(task, |e| e.signature = bad.sign(&logic::payload(task, 7, b""))),
            422,
            "incorrect-signature",
        ),
        (
            "a second response",
            other.plain(task, logic::payload(task, 1, b"task")).signed(&other.node_key),
            422,
            "equivocation",
        ),
    ];
    for (what, envelope, status, code) in cases {
        let before = counters.get("response-refused", code);
        let answer = send(&envelope).await;
        assert_eq!(answer.refusal(), (status, code.to_owned()), "{what}: {answer:?}");
        assert!(counters.get("response-refused", code) > before, "{what}: counted");
    }
    // The metrics show codes of the logic as `other`: a plugin could invent any number of codes.
    let metrics = text(env, &at, "/metrics").await;
    let line = |code: &str| format!("events_total{{avs=\"{AVS}\",event=\"response-refused\",code=\"{code}\"}}");
    assert!(metrics.contains(&line("other")) && metrics.contains(&line("task-ended")), "{metrics}");
    assert!(!metrics.contains(&line("no-answer")), "{metrics}");
    until("the evidence is kept", || counters.get("equivocation", "kept") == 1).await;
    let listed = ask(env, &at, "GET", &cluster.path("evidence"), &[], &[]).await;
    let evidence: Vec<eigenshift_engine::evidence::Evidence> = serde_json::from_value(listed.body).unwrap();
    let [evidence] = evidence.as_slice() else { panic!("{evidence:?}") };
    assert!(evidence.holds());
    // To judge the evidence, somebody runs the logic on both payloads. Both digests must come out.
    for answer in [&evidence.first, &evidence.second] {
        assert_eq!(logic::digest(&answer.payload), answer.digest);
    }

    // The signature in a response to a task that does not exist yet does not count.
    accepted(&send(&bad.valid(task + 1, b"task")).await, false);
    // A node that does not aggregate the task refuses the response.
    let elsewhere = (aggregator + 1) % 4;
    let answer = post(env, &cluster.http_url(elsewhere), &path, &third.valid(task, b"task")).await;
    assert_eq!(answer.refusal(), (409, "not-aggregator".to_owned()));

    for (body, status, code) in [
        (b"{".to_vec(), 400, "malformed"),
        (b"{}".to_vec(), 400, "malformed"),
        (vec![b' '; 161 * 1024], 413, "too-large"),
    ] {
        let before = counters.get("response-refused", code);
        let answer = ask(env, &at, "POST", &path, &[], &body).await;
        assert_eq!(answer.refusal(), (status, code.to_owned()));
        assert_eq!(counters.get("response-refused", code), before + 1);
    }

    cluster.release_answers();
    let (closed, outcome) = cluster.ended(task).await;
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(closed.certificates[&logic::key()].payload, logic::payload(task, 0, b"task"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evidence_is_written_once_the_disk_takes_it() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    let aggregator = cluster.leader().await;
    let byzantine = Sender::of(&cluster, (aggregator + 1) % 4);
    let file = cluster.operators[aggregator].directory.join(format!("avs/{AVS}/evidence.json"));
    // The node cannot write the file while a directory has the name of its temporary file.
    let fault = file.with_extension("json.tmp");
    std::fs::create_dir(&fault).unwrap();

    cluster.hold_answers();
    let task = cluster.request("open", *b"task").await;
    let receive = async |envelope| cluster.handle(aggregator).receive(envelope).await;
    let first = byzantine.valid(task, b"task");
    let counts =
        async { while !matches!(receive(first.clone()).await, Ok(eigenshift_engine::Ack { counted: true, .. })) {} };
    within("the first response counts", counts).await;
    let second = receive(byzantine.plain(task, logic::payload(task, 1, b"task")).signed(&byzantine.node_key)).await;
    assert_eq!(second.unwrap_err().code(), "equivocation");
    let counters = cluster.handle(aggregator).counters();
    until("a write has failed", || counters.get("equivocation", "not-written") > 0).await;
    std::fs::remove_dir(&fault).unwrap();
    until("the evidence is on disk", || file.exists()).await;

    cluster.release_answers();
    assert_eq!(cluster.ended(task).await.1, Outcome::Done);
    cluster.end().await;
}

/// After many bad responses to a task, the aggregator refuses all further responses of that operator to the task.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_floods_is_cut_off_and_the_task_is_done() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    let aggregator = cluster.leader().await;
    let flooder = (aggregator + 1) % 4;
    cluster.hold_answers();
    let task = cluster.request("open", *b"task").await;
    let sender = Sender::of(&cluster, flooder);
    let counters = cluster.handle(aggregator).counters();
    let receive = async |envelope| cluster.handle(aggregator).receive(envelope).await;
    let early = |result: &Result<_, _>| matches!(result, Ok(eigenshift_engine::Ack { counted: false, .. }));
    let flood = async {
        let mut sent = 0_u32;
        loop {
            // Send another payload each time, so that the aggregator cannot reply from a cache.
            let envelope = sender.with(task, |e| e.payload = sent.to_be_bytes()[2..].to_vec().into());
            let result = receive(envelope).await;
            if early(&result) {
                continue;
            }
            sent += 1;
            let code = result.unwrap_err().code().to_owned();
            if code == "too-many-responses" {
                break;
            }
            assert_eq!(code, "no-answer");
            assert!(sent < 1000, "never cut off");
        }
    };
    within("the flooder is cut off", flood).await;
    until("the refusals are counted", || counters.get("response-refused", "too-many-responses") > 0).await;
    cluster.release_answers();
    assert_eq!(cluster.ended(task).await.1, Outcome::Done);
    cluster.end().await;
}
