//! Causes incidents on four nodes, and checks what the first node's public listener says about them.

use std::time::Duration;

use eigenshift_chain::{TransactionRequest, registry};
use eigenshift_engine::status::{
    AvsStatus, Cause, Diagnosis, Explanation, History, OperatorState, Party, Progress, QuestionPage, QuestionState,
    Questions,
};
use eigenshift_ledger::{Settings, State};
use eigenshift_node::local::setup;
use eigenshift_node::{Approval, Logic, PluginHost, PluginOptions};
use eigenshift_plugin::{Compiler, Grants, Host, HostOptions, SecretValue, TenantOptions};
use eigenshift_testing::cluster::logic::{Probe, order};
use eigenshift_testing::cluster::rounds::{publisher, wait_active};
use eigenshift_testing::cluster::versions::keeper;
use eigenshift_testing::cluster::{AVS, Cluster, LONG_LIMIT, Plan, keep_leader, until, wait};
use eigenshift_testing::sandbox::guest::{Guest, manifest};
use eigenshift_testing::wait::Wait;
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{Address, Amount, B256, Bundle, Bytes, TaskIndex, U256};
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt, stream};
use serde::de::DeserializeOwned;

use crate::events::{EMITTER, emit};
use crate::http::{ask, text};
use crate::swap::deploy;

const CONCURRENT_INCIDENTS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn plan() -> Plan {
    let settings = |settings: &mut Settings| {
        // With the default expiry, failed questions are retried.
        settings.expiry = Settings::new(settings.registry).expiry;
        settings.publishers = vec![publisher().address()];
        keep_leader(settings);
    };
    Plan { settings, ..Plan::of(4) }
}

/// A cluster that makes a question of each call of `contract`.
struct Asked {
    cluster: Cluster,
    contract: Address,
}

impl Asked {
    /// `request` is the request of every task. `prepare` changes an operator before its node starts.
    async fn start(plan: Plan, request: &'static [u8], prepare: impl Fn(&mut Cluster, usize)) -> Self {
        Self::with_contract(&EMITTER, plan, request, prepare).await
    }

    async fn with_contract(
        code: &'static [u8],
        plan: Plan,
        request: &'static [u8],
        prepare: impl Fn(&mut Cluster, usize),
    ) -> Self {
        let mut cluster = Cluster::prepare(&plan).await;
        let creation = TransactionRequest { data: Bytes::from_static(code), ..TransactionRequest::default() };
        let deployed = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).run(&creation).await;
        let contract = deployed.unwrap().contract.unwrap();
        for number in 0..plan.running {
            prepare(&mut cluster, number);
            let probe = cluster.operators[number].probe.clone().timed();
            probe.hear(contract);
            let task = NewTask { index: None, request: Bytes::from_static(request), keys_expected: 1 };
            probe.on_triggers(move |_| Some(Ok(TriggerPlan::Create(task.clone()))));
            cluster.operators[number].probe = probe;
            cluster.run(number, cluster.native(number)).await;
        }
        cluster.wait_voters(plan.running).await;
        Self { cluster, contract }
    }

    async fn plain(plan: Plan) -> Self {
        Self::start(plan, b"plain", |_, _| {}).await
    }

    async fn ask(&self) -> B256 {
        emit(&self.cluster, &[self.contract]).await[0]
    }

    async fn asked(self) -> Cluster {
        self.ask().await;
        self.cluster
    }

    async fn open_task(&self) -> TaskIndex {
        wait(self.cluster.handle(0), "a task", |state| Some(state.live_tasks().next()?.spec.index)).await
    }

    fn fail_triggers(&self, error: &CallError) {
        for operator in &self.cluster.operators {
            let error = error.clone();
            operator.probe.on_triggers(move |_| Some(Err(error.clone())));
        }
    }
}

/// Runs a plugin whose `on-task-request` has this body.
async fn plugin(body: &str, limits: &str, call_deadline: Duration) -> Cluster {
    let mut cluster = Cluster::prepare(&plan()).await;
    let options = HostOptions { compiler: Compiler::InThisProcess, call_deadline, ..HostOptions::default() };
    cluster.plugins = PluginHost::Shared(Host::new(options, &cluster.env).unwrap());
    let bundle = Guest::with("on-task-request", body).limits(limits).bundle();
    for number in 0..4 {
        cluster.run(number, Logic::plugin(bundle.clone(), Grants::all())).await;
    }
    cluster.wait_voters(4).await;
    cluster.request("fails", []).await;
    cluster
}

async fn panic() -> Cluster {
    plugin("unreachable", "", Duration::from_secs(10)).await
}

async fn out_of_fuel() -> Cluster {
    plugin("(loop (br 0)) unreachable", "fuel = 1000000", Duration::from_secs(10)).await
}

async fn time_limit() -> Cluster {
    plugin("(loop (br 0)) unreachable", "fuel = 100000000000", Duration::from_secs(1)).await
}

async fn failing_trigger() -> Cluster {
    let asked = Asked::plain(plan()).await;
    asked.fail_triggers(&CallError::Guest("the service replied 503".to_owned()));
    asked.asked().await
}

/// Two operators restart without the secret that the active version needs.
async fn missing_secret() -> Cluster {
    let first = keeper(0);
    let top = "imports = [\"keyvalue\", \"secrets\"]\nsecrets = [\"api-key\"]";
    let second = Bundle::new(first.component().clone(), manifest(top, ""));
    let logic = |has_secret: bool| {
        let secret = has_secret.then(|| ("api-key".to_owned(), SecretValue::new(b"s3cr3t-api-key".to_vec()).unwrap()));
        let provided = TenantOptions { secrets: secret.into_iter().collect(), ..TenantOptions::default() };
        let bundle = first.clone();
        Logic::Plugin(Box::new(PluginOptions {
            bundle,
            grants: Grants::all(),
            approval: Approval::Automatic,
            provided,
        }))
    };
    let mut cluster = Cluster::prepare(&plan()).await;
    for number in 0..4 {
        cluster.run(number, logic(true)).await;
    }
    cluster.wait_voters(4).await;
    deploy(&cluster, 0, &second).await;
    for number in 0..4 {
        let bundles = || cluster.handle(number).status().bundles;
        let is_known = || [bundles().unapproved, bundles().loaded].concat().contains(&second.digest());
        until("the version arrives", is_known).await;
        if bundles().unapproved.contains(&second.digest()) {
            cluster.handle(number).approve_bundle(second.digest()).await.unwrap();
        }
    }
    wait_active(&cluster, second.digest()).await;
    for number in 2..4 {
        cluster.stop(number).await;
        cluster.run(number, logic(false)).await;
    }
    cluster.request("needs the secret", []).await;
    cluster
}

async fn disagreement() -> Cluster {
    let deviates = |cluster: &mut Cluster, number: usize| cluster.operators[number].probe = Probe::new(number >= 2);
    let asked = Asked::start(plan(), order::WRONG_RESULT, deviates).await;
    asked.ask().await;
    let task = asked.open_task().await;
    let has_signed = |answer: &_| matches!(answer, eigenshift_engine::answers::Answer::Signed { .. });
    asked.cluster.answers_when("all sign", task, |answers| answers.values().all(has_signed)).await;
    asked.cluster.expire(task).await;
    asked.cluster
}

async fn revert() -> Cluster {
    // The registry has no function that accepts results.
    let reverts = |cluster: &mut Cluster, number: usize| {
        cluster.operators[number].probe = Probe::new(false).submitting_to(cluster.registry.address());
    };
    Asked::start(plan(), b"reverts", reverts).await.asked().await
}

async fn index_taken() -> Cluster {
    let asked = Asked::plain(plan()).await;
    for operator in &asked.cluster.operators {
        let task = NewTask { index: Some(0), request: Bytes::new(), keys_expected: 1 };
        operator.probe.on_triggers(move |_| Some(Ok(TriggerPlan::Create(task.clone()))));
    }
    asked.ask().await;
    asked.cluster.ended(0).await;
    asked.asked().await
}

async fn submitting(prepare: impl Fn(&mut Cluster, usize)) -> Asked {
    Asked::start(Plan { submits: true, ..plan() }, b"submits", prepare).await
}

/// The fee exceeds the limit while a question is open.
async fn high_fees() -> Cluster {
    let asked = submitting(|_, _| {}).await;
    asked.cluster.hold_answers();
    asked.ask().await;
    asked.open_task().await;
    asked.cluster.operators.iter().for_each(|operator| operator.sight.limit_fee(1));
    asked.cluster.release_answers();
    asked.cluster
}

/// The leader leaves a question on chain while nobody can pay for its answer.
async fn high_fees_from_the_start() -> Cluster {
    submitting(|cluster, number| cluster.operators[number].sight.limit_fee(1)).await.asked().await
}

async fn no_funds() -> Cluster {
    submitting(|cluster, number| cluster.operators[number].sight.impoverish(true)).await.asked().await
}

async fn spending_limit() -> Cluster {
    let limit = Amount(U256::from(1));
    submitting(|cluster, number| cluster.operators[number].transactions.max_per_day = limit).await.asked().await
}

async fn blocked_nonce() -> Cluster {
    submitting(|cluster, number| cluster.operators[number].sight.block_nonce()).await.asked().await
}

async fn pruned_state() -> Cluster {
    let asked = Asked::start(plan(), b"old", |cluster, number| cluster.operators[number].sight.prune(64)).await;
    asked.fail_triggers(&CallError::Unavailable("missing trie node".to_owned()));
    asked.ask().await;
    wait(asked.cluster.handle(0), "a waiting question", |state| state.queue.waiting.keys().next().copied()).await;
    for _ in 0..110 {
        asked.cluster.embedded.as_ref().unwrap().mine_now().await.unwrap();
    }
    asked.cluster
}

async fn departed_operators() -> Cluster {
    let mut asked = Asked::plain(plan()).await;
    asked.cluster.hold_answers();
    asked.ask().await;
    asked.open_task().await;
    let cluster = &mut asked.cluster;
    for number in [3, 2] {
        let node = cluster.handle(number).identity().node;
        let leaving = TransactionRequest::call(cluster.registry.address(), registry::deregister_calldata());
        let wallet = &cluster.operators[number].keys.wallet;
        setup(cluster.chain.as_ref(), &cluster.env, wallet).run(&leaving).await.unwrap();
        cluster.handle(0).remove_member(node).await.unwrap();
        wait(cluster.handle(0), "a removal", |state: &State| (!state.voters.contains(&node)).then_some(())).await;
        cluster.kill(number);
    }
    cluster.release_answers();
    asked.cluster
}

/// Stops operators while a question is open.
async fn stopping(running: usize, stopped: &[usize]) -> Cluster {
    let mut asked = Asked::plain(Plan { running, ..plan() }).await;
    asked.cluster.hold_answers();
    asked.ask().await;
    asked.open_task().await;
    stopped.iter().for_each(|number| asked.cluster.kill(*number));
    asked.cluster
}

async fn get<T: DeserializeOwned>(cluster: &Cluster, path: &str) -> T {
    let reply = ask(&cluster.env, &cluster.http_url(0), "GET", &cluster.path(path), &[], b"").await;
    assert_eq!(reply.status, 200, "{path}: {reply:?}");
    serde_json::from_value(reply.body).unwrap()
}

/// Polls until `holds` accepts the reply.
async fn get_when<T: DeserializeOwned + std::fmt::Debug>(
    cluster: &Cluster,
    what: &str,
    path: &str,
    holds: impl Fn(&T) -> bool,
) -> T {
    let deadline = tokio::time::Instant::now() + LONG_LIMIT;
    loop {
        let reply = get(cluster, path).await;
        if holds(&reply) {
            return reply;
        }
        assert!(tokio::time::Instant::now() < deadline, "{what}: not within {LONG_LIMIT:?}: {reply:#?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check(cluster: LocalBoxFuture<'_, Cluster>, cause: Cause, party: Party, detail: &str) {
    let cluster = cluster.await;
    let name = cause.name();
    let is_right = |diagnosis: &Diagnosis| {
        (diagnosis.cause, diagnosis.party) == (cause, party) && diagnosis.detail.contains(detail)
    };
    let is_diagnosed =
        |questions: &Questions| matches!(questions.summary.groups.as_slice(), [group] if is_right(&group.diagnosis));
    let summary = get_when(&cluster, name, "questions", is_diagnosed).await.summary;
    let headline = summary.headline.unwrap();
    assert!(headline.stuck == 1 && headline.text.contains(cause.title()), "{name}: {headline:?}");

    if let Some(oldest) = &summary.groups[0].oldest {
        let path = format!("questions/explain?question={oldest}");
        let tells_same = |explained: &Explanation| {
            explained.story.as_ref().and_then(|story| story.question.diagnosis.as_ref()).is_some_and(is_right)
        };
        let story = get_when(&cluster, name, &path, tells_same).await.story.unwrap();
        assert!(story.question.tx.is_some() || story.request.is_none(), "an administrator's request is not public");
    }
    let series = format!("eigenshift_questions_stuck{{avs=\"{AVS}\",cause=\"{name}\",party=\"{}\"}} 1", party.name());
    let deadline = tokio::time::Instant::now() + LONG_LIMIT;
    while !text(&cluster.env, &cluster.http_url(0), "/metrics").await.contains(&series) {
        assert!(tokio::time::Instant::now() < deadline, "no {series}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    println!("{name}: {:?}", summary.groups[0].diagnosis);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_each_incident_is_diagnosed_with_its_true_cause_and_the_party_that_must_act() {
    use Party::{OtherOperators, Team, ThisOperator};
    let incidents = [
        (blocked_nonce().boxed_local(), Cause::BlockedNonce, ThisOperator, "nonce "),
        (panic().boxed_local(), Cause::Panic, Team, "unreachable"),
        (out_of_fuel().boxed_local(), Cause::ResourceLimit, Team, "limits.fuel"),
        (time_limit().boxed_local(), Cause::TimeLimit, Team, "limits.time"),
        (failing_trigger().boxed_local(), Cause::PluginError, Team, "replied 503"),
        (missing_secret().boxed_local(), Cause::MissingConfiguration, OtherOperators, "`api-key`"),
        (disagreement().boxed_local(), Cause::Disagreement, Team, "2 different responses"),
        (revert().boxed_local(), Cause::Revert, Team, "no reason given"),
        (index_taken().boxed_local(), Cause::IndexTaken, Team, "index-taken"),
        (high_fees().boxed_local(), Cause::HighFees, ThisOperator, "`max-fee-per-gas`"),
        (high_fees_from_the_start().boxed_local(), Cause::HighFees, ThisOperator, "`max-fee-per-gas`"),
        (no_funds().boxed_local(), Cause::NoFunds, ThisOperator, "send ether"),
        (spending_limit().boxed_local(), Cause::SpendingLimit, ThisOperator, "`max-spending-per-day`"),
        (pruned_state().boxed_local(), Cause::PrunedState, ThisOperator, "missing trie node"),
        (departed_operators().boxed_local(), Cause::DepartedStake, OtherOperators, "not members: 2"),
        (stopping(3, &[2]).boxed_local(), Cause::OperatorsDown, OtherOperators, ""),
        (stopping(4, &[2, 3]).boxed_local(), Cause::NoLeader, OtherOperators, ""),
    ];
    let check = |(cluster, cause, party, detail)| check(cluster, cause, party, detail);
    stream::iter(incidents).for_each_concurrent(CONCURRENT_INCIDENTS, check).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_questions_story_runs_from_its_failure_to_the_answers_transaction() {
    let asked = Asked::start(Plan { submits: true, running: 1, enrolled: 1, ..plan() }, b"story", |_, _| {}).await;
    let cluster = &asked.cluster;
    cluster.operators[0].probe.fail_tasks(Some(CallError::Guest("<script>\u{1b}[2J\u{202e}Broken".to_owned())));
    let tx = asked.ask().await;
    let found = |page: &QuestionPage| page.total == 1;
    let page = get_when(cluster, "the error is found", "questions/search?text=broken&cause=plugin-error", found).await;
    assert_eq!(page.rows[0].diagnosis.as_ref().unwrap().detail, "the plugin failed: <script> [2J Broken");
    let page = get::<QuestionPage>(cluster, "questions/search?text=STORY").await;
    assert_eq!(page.rows[0].request.as_deref(), Some("story"));
    let headline = get::<Questions>(cluster, "questions").await.summary.headline.unwrap();
    assert_eq!((headline.progress, headline.stuck), (Progress::Stalled, 1));

    cluster.expire(asked.open_task().await).await;
    cluster.operators[0].probe.fail_tasks(None);
    let is_answered =
        |explained: &Explanation| explained.story.as_ref().is_some_and(|story| story.question.latency_ms.is_some());
    let path = format!("questions/explain?question={tx}");
    let story = get_when(cluster, "the answer", &path, is_answered).await.story.unwrap();
    let [first, .., last] = story.attempts.as_slice() else { panic!("{story:?}") };
    assert_eq!((first.outcome.as_str(), first.detail.as_deref()), ("expired", Some(Cause::PluginError.title())));
    assert_eq!((last.outcome.as_str(), story.question.state), ("finalized", QuestionState::Answered));
    assert_eq!(story.operators[0].state, OperatorState::Certified);
    assert!(cluster.chain.receipt(story.question.answer_tx.unwrap()).await.unwrap().unwrap().success);

    let points = get::<History>(cluster, "history?range=1h").await.points;
    assert_eq!(points.iter().map(|point| point.answers).sum::<u32>(), 1);
    assert!(points.iter().any(|point| point.failures > 0) && points.iter().any(|point| point.backlog == 1));
    assert_eq!(get::<Explanation>(cluster, "questions/explain?question=9:9").await.story, None);
    for path in ["explain?question=%3Cb%3E", "explain", "search?state=any", "search?limit=-1"] {
        let path = cluster.path(&format!("questions/{path}"));
        let reply = ask(&cluster.env, &cluster.http_url(0), "GET", &path, &[], b"").await;
        assert_eq!(reply.refusal(), (400, "malformed".to_owned()), "{path}");
    }
    asked.cluster.end().await;
}

/// Init code of a contract that emits 5,000 events whenever it is called.
const FLOODER: [u8; 26] = [
    0x71, 0x61, 0x13, 0x88, 0x5b, 0x60, 0x2a, 0x5f, 0x5f, 0xa1, 0x60, 1, 0x90, 0x03, 0x80, 0x60, 3, 0x57, 0, 0x5f,
    0x52, 0x60, 18, 0x60, 14, 0xf3,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: `cargo xtask test extra-long`"]
async fn extra_long_65_000_open_questions_get_few_groups_and_bounded_replies() {
    const QUESTIONS: usize = 65_000;
    // With this retention, most of them stay on chain.
    let settings = |settings: &mut Settings| {
        (plan().settings)(settings);
        settings.retention = 256;
    };
    let asked =
        Asked::with_contract(&FLOODER, Plan { running: 1, enrolled: 1, settings, ..plan() }, b"", |_, _| {}).await;
    let cluster = &asked.cluster;
    let flood = async |calls| {
        let call = TransactionRequest::call(asked.contract, Bytes::new());
        for _ in 0..calls {
            setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).run(&call).await.unwrap();
        }
    };
    asked.fail_triggers(&CallError::Trap("\"".repeat(1024)));
    flood(4).await;
    let handle = cluster.handle(0);
    let is_full = async || handle.read(State::is_intake_paused).then_some(());
    Wait { timeout: LONG_LIMIT * 4, interval: POLL_INTERVAL }.until_async("intake pauses", is_full).await.unwrap();
    // Valid questions now queue on chain behind the failing ones.
    let last_failing = cluster.chain.head().await.unwrap().block.number;
    cluster.operators[0].probe.on_triggers(move |trigger| {
        let fails = matches!(trigger, Trigger::Event(event) if event.block.number <= last_failing);
        fails.then(|| Err(CallError::Trap("\"".repeat(1024))))
    });
    cluster.blocks(1).await;
    flood(10).await;
    let is_counted = |status: &AvsStatus| status.questions.open >= QUESTIONS;
    let summary = get_when(cluster, "all are counted", "status", is_counted).await.questions;
    assert_eq!(summary.groups.iter().map(|group| group.count).sum::<usize>(), summary.open);
    assert_eq!(summary.groups[0].diagnosis.cause, Cause::Panic);
    assert!(summary.groups.len() <= 3, "{:?}", summary.groups);

    let oldest = summary.groups[0].oldest.as_ref().unwrap();
    let explain = format!("questions/explain?question={oldest}");
    for path in ["status", "questions", "questions/search?text=trapped&offset=16000", &explain] {
        let start = std::time::Instant::now();
        let bytes = text(&cluster.env, &cluster.http_url(0), &cluster.path(path)).await.len();
        println!("{path}: {bytes} bytes in {:?}, with {} waiting", start.elapsed(), summary.waiting);
        assert!(bytes < 3 << 20, "{path}: {bytes} bytes");
    }
    let page = get::<QuestionPage>(cluster, "questions/search?limit=100000").await;
    assert!(page.rows.len() == 100 && page.total >= summary.waiting);
    asked.cluster.end().await;
}
