//! Several AVSs on one host. Adding, pausing, resuming or removing one does not disturb the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use eigenshift_bls::{Scheme, SecretKey};
use eigenshift_engine::guard::{Guard, Owner};
use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_ledger::{Phase as TaskPhase, State};
use eigenshift_node::{AvsEntry, AvsOptions, Entrance, Logic, NodeError, OperatorKeys, Phase, identity};
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{AVS, Cluster, Plan, keep_leader, shared_plugins, until, wait, within, within_long};
use eigenshift_types::{
    Address, AvsId, Bundle, Bytes, NodeId, Outcome, Registry, Service, StakeRegistry, TaskIndex, U256,
};

use crate::http::{ask, text};
use crate::tasks::squaring;

const SECOND: &str = "second";

fn id(name: &str) -> AvsId {
    name.parse().unwrap()
}

/// The options with which operator `number` runs a second AVS. Both AVSs use the same keys.
async fn another(cluster: &Cluster, number: usize, entrance: Entrance) -> AvsOptions {
    let service = Service { avs: id(SECOND), service_manager: Address::repeat_byte(6), ..cluster.service.clone() };
    let options = cluster.avs_options(number, Logic::Native(Probe::new(false).callbacks())).await;
    AvsOptions { service, entrance, share_bls_key: true, ..options }
}

pub async fn found(cluster: &Cluster, number: usize) -> AvsOptions {
    let start_block = cluster.chain.head().await.unwrap().block.number;
    another(cluster, number, Entrance::Found { settings: Box::new(cluster.settings.clone()), start_block }).await
}

pub async fn join(cluster: &Cluster, number: usize, through: usize) -> AvsOptions {
    another(cluster, number, Entrance::Join { urls: vec![cluster.http_url(through)], registry: cluster.registry }).await
}

/// Starts a cluster whose AVS lets a second one use its keys.
async fn sharing(operators: usize) -> Cluster {
    let plan = Plan { settings: keep_leader, ..Plan::of(operators) };
    let mut cluster = Cluster::prepare(&plan).await;
    for number in 0..operators {
        let (node, handle) = {
            let directory = cluster.operators[number].directory.clone();
            let node = eigenshift_node::Node::start(cluster.env.clone(), cluster.node_options(number, &directory));
            let node = node.await.unwrap();
            let native = cluster.native(number);
            let options = AvsOptions { share_bls_key: true, ..cluster.avs_options(number, native).await };
            let handle = within("the first AVS", node.add(options)).await.unwrap();
            (node, handle)
        };
        cluster.operators[number].running = Some((node, handle));
    }
    cluster.wait_voters(operators).await;
    cluster
}

fn entry(cluster: &Cluster, number: usize, avs: &str) -> Option<AvsEntry> {
    cluster.node(number).list().into_iter().find(|entry| entry.avs == id(avs))
}

fn phase(cluster: &Cluster, number: usize, avs: &str) -> Option<Phase> {
    entry(cluster, number, avs).map(|entry| entry.phase)
}

fn failure(cluster: &Cluster, number: usize, avs: &str) -> String {
    entry(cluster, number, avs).unwrap().failure.unwrap().code
}

/// Requests a task, and waits until the node that was asked sees its end.
async fn task(handle: &AvsHandle, key: &str, payload: impl Into<Bytes>) -> (TaskIndex, Outcome) {
    let triggered = within("a request", handle.request_task(key.to_owned(), payload.into())).await;
    let Ok(Triggered::Task { index }) = triggered else { panic!("no task was made: {triggered:?}") };
    let closed = |state: &State| match &state.tasks.get(&index)?.phase {
        TaskPhase::Closed(outcome) => Some(outcome.clone()),
        TaskPhase::Open | TaskPhase::Submitting => None,
    };
    (index, wait(handle, &format!("{key} ends"), closed).await)
}

pub async fn done(handle: &AvsHandle, key: &str) -> TaskIndex {
    let (index, outcome) = task(handle, key, *b"payload").await;
    assert_eq!(outcome, Outcome::Done, "{key}");
    index
}

pub async fn voters(handle: &AvsHandle, count: usize) {
    wait(handle, "the voters", |state: &State| (state.voters.len() == count).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_of_one_avs_go_on_while_another_is_added_paused_resumed_and_removed() {
    let cluster = sharing(4).await;
    let term = cluster.handle(0).status().term;
    let over = AtomicBool::new(false);
    let ended = AtomicUsize::new(0);
    let steady = async {
        while !over.load(Ordering::Relaxed) {
            let number = ended.load(Ordering::Relaxed);
            done(cluster.handle(number % 4), &format!("steady-{number}")).await;
            ended.fetch_add(1, Ordering::Relaxed);
        }
    };
    // Waits for two more tasks to end. The second one began after this call.
    let goes_on = async |what: &str| {
        let before = ended.load(Ordering::Relaxed);
        until(what, || ended.load(Ordering::Relaxed) >= before + 2).await;
    };
    let changes = async {
        let mut handles = vec![cluster.node(0).add(found(&cluster, 0).await).await.unwrap()];
        for number in 1..3 {
            handles.push(within("a join", cluster.node(number).add(join(&cluster, number, 0).await)).await.unwrap());
        }
        let logic = Probe::new(false).callbacks();
        let freed = Arc::downgrade(&logic);
        let options = AvsOptions { logic: Logic::Native(logic), ..join(&cluster, 3, 0).await };
        handles.push(within("a join", cluster.node(3).add(options)).await.unwrap());
        voters(&handles[0], 4).await;
        done(&handles[0], "with all").await;
        goes_on("the first goes on beside the second").await;
        let node = handles.pop().unwrap().identity().node;
        let name = id(SECOND);

        within("a pause", cluster.node(3).pause(&name)).await.unwrap();
        until("its memory is free", || freed.strong_count() == 0).await;
        assert_eq!((phase(&cluster, 3, SECOND), phase(&cluster, 3, AVS)), (Some(Phase::Paused), Some(Phase::Running)));
        let path = format!("/v1/avs/{SECOND}/status");
        let answer = ask(&cluster.env, &cluster.http_url(3), "GET", &path, &[], b"").await;
        assert_eq!(answer.refusal(), (503, "avs-not-running".to_owned()));
        goes_on("the first goes on while the second is paused").await;
        let without = done(&handles[0], "with one paused").await;
        handles[0].read(|state| {
            let signers = &state.tasks[&without].certificates.values().next().unwrap().signers;
            assert_eq!((0..4).filter(|at| signers.contains(*at)).count(), 3);
        });

        let resumed = within("a return", cluster.node(3).resume(join(&cluster, 3, 0).await)).await.unwrap();
        assert_eq!(resumed.identity().node, node, "the same member as before");
        let applied = handles[0].read(|state| state.applied);
        wait(&resumed, "it has what the others have", |state| (state.applied >= applied).then_some(())).await;
        done(&resumed, "after the return").await;
        goes_on("the first goes on after the return").await;
        drop(resumed);

        let refused = cluster.node(3).remove(&name, false).await;
        assert!(matches!(refused, Err(NodeError::NotPaused("running"))), "{refused:?}");
        within("a pause", cluster.node(3).pause(&name)).await.unwrap();
        within("a removal", cluster.node(3).remove(&name, false)).await.unwrap();
        assert_eq!(phase(&cluster, 3, SECOND), None);
        voters(&handles[0], 3).await;
        assert!(handles[0].read(|state| !state.members.contains_key(&node)));
        done(&handles[0], "without the one that left").await;
        goes_on("the first goes on after the removal").await;
        over.store(true, Ordering::Relaxed);
    };
    tokio::join!(steady, changes);
    for number in cluster.live() {
        let status = cluster.handle(number).status();
        assert_eq!((status.term, status.members.iter().filter(|member| member.down).count()), (term, 0));
        cluster.handle(number).read(|state| assert!(state.complaints.is_empty() && state.faults.is_empty()));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_avs_stays_paused_over_a_restart_and_comes_back_as_the_same_member() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let first = done(cluster.handle(0), "before").await;
    let node = cluster.handle(0).identity();
    within("a pause", cluster.node(0).pause(&id(AVS))).await.unwrap();
    within("another", cluster.node(0).pause(&id(AVS))).await.unwrap();
    cluster.stop(0).await;

    let directory = cluster.operators[0].directory.clone();
    let host = eigenshift_node::Node::start(cluster.env.clone(), cluster.node_options(0, &directory)).await.unwrap();
    let refused = host.add(cluster.avs_options(0, cluster.native(0)).await).await;
    assert!(matches!(refused, Err(NodeError::Paused)));
    assert_eq!(host.list()[0].phase, Phase::Paused);
    let handle = within("a return", host.resume(cluster.avs_options(0, cluster.native(0)).await)).await.unwrap();
    assert_eq!(handle.identity(), node);
    assert!(handle.read(|state| state.tasks.contains_key(&first)), "its state was on disk");
    done(&handle, "after").await;
    drop(handle);
    within("the end", host.shutdown()).await;
    // After the resume, the AVS starts again with the next process.
    cluster.run(0, cluster.native(0)).await;
    done(cluster.handle(0), "after a restart").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_paused_transfers_leadership_and_drains_its_task_first() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    cluster.hold_answers();
    let index = cluster.request("open", *b"task").await;
    let leader = cluster.leader().await;
    let node = cluster.handle(leader).identity().node;
    let others: Vec<usize> = cluster.live().filter(|number| *number != leader).collect();
    let pausing = async { within("a pause", cluster.node(leader).pause(&id(AVS))).await.unwrap() };
    let handing = async {
        let mut leadership = cluster.handle(others[0]).group().leadership();
        let moved = leadership.wait_for(|seen| seen.leader.is_some_and(|leader| leader != node));
        within("somebody else leads", moved).await.unwrap();
        let phase = phase(&cluster, leader, AVS);
        assert_eq!(phase, Some(Phase::Stopping), "its task is open still");
        cluster.release_answers();
    };
    tokio::join!(pausing, handing);
    for number in others {
        let closed = |state: &State| {
            let task = state.tasks.get(&index)?;
            matches!(task.phase, TaskPhase::Closed(Outcome::Done)).then_some((task.aggregator, task.assignment_epoch))
        };
        let ended = wait(cluster.handle(number), "the task ends", closed).await;
        assert_eq!(ended, (node, 0), "at the one that was paused");
    }
    assert_eq!(phase(&cluster, leader, AVS), Some(Phase::Paused));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_failed_avs_reports_why_leaks_nothing_and_starts_once_fixed() {
    let mut cluster = Cluster::prepare(&Plan::of(1)).await;
    cluster.plugins = shared_plugins(&cluster.env);
    cluster.run(0, cluster.native(0)).await;
    cluster.wait_voters(1).await;
    let node = cluster.node(0);
    let nobody = || id("nobody");
    for refused in [node.pause(&nobody()).await, node.remove(&nobody(), true).await] {
        assert!(matches!(refused, Err(NodeError::Unknown(_))), "{refused:?}");
    }
    let wrong = || NodeError::Configuration("no such file".to_owned());
    let refused = node.add_with(&id(SECOND), async move { Err(wrong()) }).await;
    assert!(matches!(refused, Err(NodeError::Configuration(_))));
    assert_eq!(
        (phase(&cluster, 0, SECOND), failure(&cluster, 0, SECOND).as_str()),
        (Some(Phase::Failed), "configuration")
    );
    // The AVS has its own BLS key, so that the two AVSs share none. The node refuses the bad plugin after it has opened
    // the plugin's key-value store, and must close the store again.
    let own = OperatorKeys::random(&cluster.env, eigenshift_node::Curve::Bn254).unwrap().bls;
    let with = async |bundle: Bundle| AvsOptions {
        bls: Arc::clone(&own),
        share_bls_key: false,
        publishers: Vec::new(),
        logic: Logic::plugin(bundle, Grants::all()),
        ..found(&cluster, 0).await
    };
    let valid = squaring();
    let bad = Bundle::new(valid.component().clone(), "name = 1");
    for _ in 0..2 {
        let refused = within("a start", node.resume(with(bad.clone()).await)).await;
        assert!(matches!(refused, Err(NodeError::Plugin(_))));
        assert_eq!(failure(&cluster, 0, SECOND), "plugin-refused");
    }
    let handle = within_long("a start", node.resume(with(valid).await)).await.unwrap();
    assert_eq!(phase(&cluster, 0, SECOND), Some(Phase::Running));
    let refused = node.resume(found(&cluster, 0).await).await;
    assert!(matches!(refused, Err(NodeError::NotPaused("running"))));
    // The registry has another key for this operator, so the node calls the plugin but signs nothing.
    let _ = handle.request_task("seven".to_owned(), U256::from(7).to_be_bytes::<32>().into()).await.unwrap();
    let metrics = async || text(&cluster.env, &cluster.http_url(0), "/metrics").await;
    let calls = |avs: &str| format!("eigenshift_plugin_calls_total{{avs=\"{avs}\"}}");
    let shown = metrics().await;
    assert!(shown.contains(&calls(SECOND)) && shown.contains("eigenshift_plugin_cpu_seconds_total"), "{shown}");
    assert!(!shown.contains(&calls(AVS)), "native logic is not measured");
    for outcome in ["finalized", "done", "expired", "answered", "failed"] {
        let none = format!("eigenshift_tasks_total{{avs=\"{AVS}\",outcome=\"{outcome}\"}} 0");
        assert!(shown.contains(&none), "an alert needs the 0 before the first {outcome} task: {shown}");
    }
    assert!(!shown.contains("eigenshift_balance_ether{"), "nobody here sends transactions: {shown}");
    drop(handle);
    within("a pause", node.pause(&id(SECOND))).await.unwrap();
    within("a removal", node.remove(&id(SECOND), true)).await.unwrap();
    let shown = metrics().await;
    assert!(!shown.contains(&format!("avs=\"{SECOND}\"")), "{shown}");
    done(cluster.handle(0), "of the other").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_its_contracts_were_redeployed_an_avs_starts_afresh_beside_the_others() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let node = cluster.node(0);
    let handle = within("a start", node.add(AvsOptions { bls: fresh(&cluster), ..found(&cluster, 0).await })).await;
    drop(handle.unwrap());
    within("a pause", node.pause(&id(SECOND))).await.unwrap();
    let again = async || {
        let mut options = AvsOptions { bls: fresh(&cluster), ..found(&cluster, 0).await };
        options.service.service_manager = Address::repeat_byte(7);
        options
    };
    let refused = within("a start", node.resume(again().await)).await;
    assert!(matches!(refused, Err(NodeError::OtherRecord)));
    within("a removal", node.remove(&id(SECOND), true)).await.unwrap();
    within("a start", node.rejoin(again().await)).await.unwrap();
    assert_eq!(phase(&cluster, 0, SECOND), Some(Phase::Running));
    done(cluster.handle(0), "of the other").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn avs_operations_are_exclusive_and_a_pause_cancels_a_start() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let node = cluster.node(0).clone();
    // The AVS has no cluster to join, so the node tries until the pause ends the start.
    let alone = Entrance::Join { urls: vec!["http://127.0.0.1:9".to_owned()], registry: cluster.registry };
    let options = another(&cluster, 0, alone.clone()).await;
    let options = AvsOptions { bls: fresh(&cluster), ..options };
    let starting = tokio::spawn({
        let node = node.clone();
        async move { node.add(options).await }
    });
    until("it is starting", || phase(&cluster, 0, SECOND) == Some(Phase::Starting)).await;
    assert!(matches!(node.add(found(&cluster, 0).await).await, Err(NodeError::Duplicate)));
    assert!(matches!(node.resume(found(&cluster, 0).await).await, Err(NodeError::Busy)));
    assert!(matches!(node.remove(&id(SECOND), true).await, Err(NodeError::Busy)));
    // Operations on the other AVS do not wait.
    within("the other's pause", node.pause(&id(AVS))).await.unwrap();
    within("the pause", node.pause(&id(SECOND))).await.unwrap();
    assert!(matches!(within("its end", starting).await.unwrap(), Err(NodeError::Cancelled)));
    assert_eq!(phase(&cluster, 0, SECOND), Some(Phase::Paused));
    within("a removal", node.remove(&id(SECOND), false)).await.unwrap();
    // A start that is under way does not keep the node from stopping.
    let options = AvsOptions { bls: fresh(&cluster), ..another(&cluster, 0, alone).await };
    let starting = tokio::spawn(async move { node.add(options).await });
    until("it is starting", || phase(&cluster, 0, SECOND) == Some(Phase::Starting)).await;
    cluster.end().await;
    assert!(matches!(within("its end", starting).await.unwrap(), Err(NodeError::Cancelled)));
}

fn fresh(cluster: &Cluster) -> Arc<SecretKey> {
    OperatorKeys::random(&cluster.env, eigenshift_node::Curve::Bn254).unwrap().bls
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bls_key_serves_two_avss_only_when_both_say_so() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let node = cluster.node(0);
    let shared = |refused: &Result<AvsHandle, NodeError>| matches!(refused, Err(NodeError::SharedKey { other }) if *other == id(AVS));
    let options = AvsOptions { share_bls_key: false, ..found(&cluster, 0).await };
    assert!(shared(&node.add(options).await), "neither says so");
    assert_eq!(failure(&cluster, 0, SECOND), "shared-bls-key");
    assert!(shared(&node.resume(found(&cluster, 0).await).await), "the first does not say so");
    // A paused AVS keeps its key.
    node.pause(&id(AVS)).await.unwrap();
    assert!(shared(&node.resume(found(&cluster, 0).await).await));
    let options = AvsOptions { share_bls_key: true, ..cluster.avs_options(0, cluster.native(0)).await };
    within("the first", node.resume(options)).await.unwrap();
    within("the second", node.resume(found(&cluster, 0).await)).await.unwrap();
    cluster.end().await;
}

/// The options of an AVS with an ECDSA registry and this signing key. No cluster has the AVS, so a start that is not refused never ends.
async fn with_ecdsa_registry(cluster: &Cluster, avs: &str, key: &Arc<SecretKey>) -> AvsOptions {
    let registry = Registry::EcdsaStakeRegistry(StakeRegistry { address: Address::repeat_byte(8), block: 0 });
    let mut options = another(cluster, 0, Entrance::Join { urls: vec![cluster.http_url(0)], registry }).await;
    options.service.avs = id(avs);
    AvsOptions { bls: Arc::clone(key), ..options }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signing_key_must_have_the_registrys_scheme_and_must_not_be_an_account() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let OperatorKeys { wallet: other, bls: ecdsa } = OperatorKeys::generate(&cluster.env, Scheme::Ecdsa).unwrap();
    let [operator_key, other_key] = [&cluster.operators[0].keys.wallet, &other]
        .map(|account| Arc::new(SecretKey::from_bytes(Scheme::Ecdsa, &account.to_bytes()).unwrap()));
    let other = Arc::new(other);

    let ecdsa_key = AvsOptions { bls: ecdsa, ..found(&cluster, 0).await };
    let bls_key = with_ecdsa_registry(&cluster, "bls-key", &fresh(&cluster)).await;
    let mut operator = with_ecdsa_registry(&cluster, "operator", &other_key).await;
    operator.wallet = other.clone();
    let mut sender = with_ecdsa_registry(&cluster, "sender", &other_key).await;
    sender.transactions.sender = Some(other.clone());
    let mut operator_of_another_avs = with_ecdsa_registry(&cluster, "operator-of-another-avs", &operator_key).await;
    operator_of_another_avs.wallet = other;
    for (options, code) in [
        (ecdsa_key, "key-scheme"),
        (bls_key, "key-scheme"),
        (operator, "signing-key-is-account"),
        (sender, "signing-key-is-account"),
        (operator_of_another_avs, "signing-key-is-account"),
    ] {
        let avs = options.service.avs.to_string();
        let refused = within("a refusal", cluster.node(0).add(options)).await;
        assert_eq!(refused.err().as_ref().map(NodeError::code), Some(code), "{avs}");
        assert_eq!(failure(&cluster, 0, &avs), code, "{avs}");
    }
    done(cluster.handle(0), "of the running AVS").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ecdsa_key_serves_one_avs_even_if_both_allow_sharing() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let key = OperatorKeys::generate(&cluster.env, Scheme::Ecdsa).unwrap().bls;
    let second = with_ecdsa_registry(&cluster, SECOND, &key).await;
    let third = with_ecdsa_registry(&cluster, "third", &key).await;
    assert!(second.share_bls_key && third.share_bls_key);
    // Either AVS may claim the key first. That one keeps trying to join.
    let first_result = async {
        tokio::select! {
            result = cluster.node(0).add(second) => result,
            result = cluster.node(0).add(third) => result,
        }
    };
    let refused = within("a refusal", first_result).await.err().unwrap();
    assert_eq!(refused.code(), "shared-signing-key");
    let NodeError::SharedSigningKey { other } = refused else { panic!("{refused}") };
    assert_eq!(phase(&cluster, 0, &other.to_string()), Some(Phase::Starting));
    done(cluster.handle(0), "of the running AVS").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_signing_guard_survives_removal_and_binds_the_rejoined_node() {
    let mut cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    // Take an operator that does not lead, so that the test does not depend on an election.
    let leader = cluster.leader().await;
    let away = (1..4).find(|number| *number != leader).unwrap();
    let through = (0..4).find(|number| *number != away).unwrap();
    // While another operator does not respond, the threshold needs the response of the operator that will leave.
    cluster.operators[through].probe.hold_answers();
    let signed = cluster.request("signed before", *b"task").await;
    let (ended, outcome) = cluster.ended(signed).await;
    assert_eq!((outcome, cluster.operators[away].probe.calls()), (Outcome::Done, 1));
    assert!(cluster.signers(&ended).contains(&away));
    cluster.release_answers();
    let (host, handle) = cluster.operators[away].running.take().unwrap();
    let old = handle.identity().node;
    drop(handle);
    within("a pause", host.pause(&id(AVS))).await.unwrap();
    within("a removal", host.remove(&id(AVS), false)).await.unwrap();
    assert!(host.list().is_empty());

    let options = async || {
        let native = Logic::Native(cluster.operators[away].probe.callbacks());
        let entrance = Entrance::Join { urls: vec![cluster.http_url(through)], registry: cluster.registry };
        AvsOptions { entrance, ..cluster.avs_options(away, native).await }
    };
    let bootstrapping = async || {
        let start_block = cluster.chain.head().await.unwrap().block.number;
        let entrance = Entrance::Found { settings: Box::new(cluster.settings.clone()), start_block };
        AvsOptions { entrance, ..options().await }
    };
    // `add`, which runs at every start of the process, does not bring the AVS back. Bootstrapping another cluster is
    // refused.
    assert!(matches!(host.add(options().await).await, Err(NodeError::Left)));
    assert!(host.list().is_empty());
    assert!(matches!(host.rejoin(bootstrapping().await).await, Err(NodeError::FoundedBefore)));
    assert_eq!(host.list()[0].phase, Phase::Failed);
    let handle = within("a return", host.resume(options().await)).await.unwrap();
    let new = handle.identity().node;
    assert_ne!(new, old);
    voters(&handle, 4).await;
    done(&handle, "after the return").await;
    drop(handle);
    within("a pause", host.pause(&id(AVS))).await.unwrap();
    let key = identity::node_key(&cluster.env, &cluster.operators[away].directory).unwrap().public();
    let path = cluster.operators[away].directory.join("avs").join(AVS).join("guard.redb");
    let open = |node: NodeId| Guard::open(&cluster.env, &path, Owner { node, key }, cluster.service.clone(), false);
    assert!(open(old).is_err(), "the one that left signs no more");
    assert_eq!(open(new).unwrap().predecessor, Some(Owner { node: old, key }), "it sealed its guard");
    assert_eq!(open(new).unwrap().signed(signed).unwrap().len(), 1, "what it signed is known");
    within("the end", host.shutdown()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_does_not_end_by_mistake() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let node = cluster.node(0);
    node.pause(&id(AVS)).await.unwrap();
    let refused = within("a removal", node.remove(&id(AVS), false)).await;
    assert!(matches!(refused, Err(NodeError::LastMember)), "{refused:?}");
    // The refused removal has changed nothing.
    assert_eq!(phase(&cluster, 0, AVS), Some(Phase::Paused));
    let handle = within("a return", node.resume(cluster.avs_options(0, cluster.native(0)).await)).await.unwrap();
    done(&handle, "after").await;
    drop(handle);
    node.pause(&id(AVS)).await.unwrap();
    within("a removal", node.remove(&id(AVS), true)).await.unwrap();
    assert!(matches!(node.add(cluster.avs_options(0, cluster.native(0)).await).await, Err(NodeError::Left)));
    cluster.end().await;
}

/// Counts how often a node is asked how slow its disk is. Only a look at the node's health asks that.
fn count_health_questions(handle: &AvsHandle) -> Arc<AtomicUsize> {
    let questions = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&questions);
    handle.group().on_ask(Arc::new(move |_, question, _| {
        counted.fetch_add(usize::from(question == "disk"), Ordering::Relaxed);
        Box::pin(async { Ok("0".into()) })
    }));
    questions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_and_an_avs_that_starts_do_not_make_the_other_avss_ask_their_members() {
    let cluster = sharing(2).await;
    let questions = count_health_questions(cluster.handle(0));
    cluster.node(0).add(found(&cluster, 0).await).await.unwrap();
    cluster.node(1).add(join(&cluster, 1, 0).await).await.unwrap();
    assert_eq!(questions.load(Ordering::Relaxed), 0, "the members only try the newcomer's URL");

    let node = cluster.node(1).clone();
    tokio::spawn(async move { node.add_with(&id("third"), std::future::pending()).await.map(drop) });
    until("the third AVS starts", || phase(&cluster, 1, "third") == Some(Phase::Starting)).await;
    let start = cluster.env.clock.monotonic();
    for _ in 0..20 {
        let answer = ask(&cluster.env, &cluster.http_url(1), "GET", "/readyz", &[], b"").await;
        assert_eq!(answer.body["problems"]["third"][0], "it is starting");
    }
    let tenths = (cluster.env.clock.monotonic() - start).as_millis() as usize / 100;
    assert!(
        (1..=tenths + 1).contains(&questions.load(Ordering::Relaxed)),
        "{questions:?} in {tenths} tenths of a second"
    );
    cluster.end().await;
}
