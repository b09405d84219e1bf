//! Named scenarios that reproduce past bugs, and two that test the simulator itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_consensus::Role;
use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::Dice;
use eigenshift_env::sim::disk::DiskFault;
use eigenshift_ledger::{Command, Phase, Task};
use eigenshift_types::{Certificate, Outcome, TaskIndex};
use futures::FutureExt;
use futures::future::{BoxFuture, join};
use tokio::time::{Instant, sleep, timeout};

use crate::adversary::delegation;
use crate::cluster::{Cluster, Operator, Order, until};
use crate::contract;
use crate::endpoint::Health;
use crate::report::{fail, untested};
use crate::storm::{
    Acknowledged, break_links_for_long, check_events, cut_link, finish_one, isolate, leader, recover, request,
};
use crate::{
    failover, halts, neighbour, observations, old_ledger, ports, publishers, rollouts, settings, slow_links,
    statements, tables, votes,
};

pub type Scenario = fn(Arc<Cluster>) -> BoxFuture<'static, ()>;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `probe` detects the situation under test, or ends the run as untested. Polls often, because the situation may be brief.
pub async fn wait_for<T>(what: &str, probe: impl Fn() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        if start.elapsed() > STEP_TIMEOUT {
            untested(what);
        }
        sleep(Duration::from_millis(1)).await;
    }
}

#[expect(clippy::panic, reason = "one scenario tests what a panic does")]
pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("voters-half-changed", |cluster| voters_half_changed(cluster).boxed()),
    ("half-changed-and-leaving", |cluster| half_changed_and_leaving(cluster).boxed()),
    ("nonce-left-open", |cluster| nonce_left_open(cluster).boxed()),
    ("event-left-out", |cluster| event_left_out(cluster).boxed()),
    ("answer-copied", |cluster| answer_copied(cluster).boxed()),
    ("former-leader", |cluster| former_leader(cluster).boxed()),
    ("voter-restarts", |cluster| votes::voter_restarts(cluster).boxed()),
    ("aggregator-cut-off", |cluster| aggregator_cut_off(cluster).boxed()),
    ("certified-twice", |cluster| certified_twice(cluster).boxed()),
    ("power-fails-after-signing", |cluster| power_fails_after_signing(cluster).boxed()),
    ("disks-full-for-a-moment", |cluster| disks_full_for_a_moment(cluster).boxed()),
    ("leader-alone", |cluster| leader_alone(cluster).boxed()),
    ("links-broken-for-long", |cluster| links_broken_for_long(cluster).boxed()),
    ("disk-full-for-long", |cluster| disk_full_for_long(cluster).boxed()),
    ("disk-fails-each-minute", |cluster| disk_fails_each_minute(cluster).boxed()),
    ("databases-not-written", |cluster| databases_not_written(cluster).boxed()),
    ("clocks-minutes-off", |cluster| clocks_minutes_off(cluster).boxed()),
    ("a-file-of-yesterday", |cluster| a_file_of_yesterday(cluster).boxed()),
    ("thresholds-step-by-step", |cluster| settings::step_by_step(cluster).boxed()),
    ("two-proposals", |cluster| settings::two_proposals(cluster).boxed()),
    ("settings-of-a-liar", |cluster| settings::of_byzantine_member(cluster).boxed()),
    ("upgrade-while-away", |cluster| settings::upgrade_while_away(cluster).boxed()),
    ("old-ledger", |cluster| old_ledger::raise(cluster).boxed()),
    ("publisher-removed", |cluster| settings::publisher_removed(cluster).boxed()),
    ("publisher-threshold-lowered", |cluster| publishers::threshold_lowered(cluster).boxed()),
    ("activation-with-a-member-down", |cluster| rollouts::member_down(cluster).boxed()),
    ("false-cluster", |cluster| settings::false_cluster(cluster).boxed()),
    ("observed-with-one-liar", |cluster| observations::one_byzantine_observer(cluster).boxed()),
    ("observed-by-the-chosen", |cluster| observations::chosen(cluster).boxed()),
    ("observed-and-forged", |cluster| observations::forged(cluster).boxed()),
    ("observed-and-dropped", |cluster| observations::dropped(cluster).boxed()),
    ("observed-and-ignored", |cluster| observations::ignored(cluster).boxed()),
    ("observed-1000-times", |cluster| observations::many(cluster, 1000).boxed()),
    ("observed-40-times", |cluster| observations::many(cluster, 40).boxed()),
    ("slow-service", |cluster| observations::slow_service(cluster).boxed()),
    ("answer-and-disk-lost", |cluster| statements::answer_and_disk_lost(cluster).boxed()),
    ("shared-account", |cluster| neighbour::shared_account(cluster).boxed()),
    ("outbound-only", |cluster| ports::outbound_only(cluster).boxed()),
    ("outbound-only-switch", |cluster| ports::switch(cluster).boxed()),
    ("healthy", |cluster| ports::healthy(cluster).boxed()),
    ("failover-not-on-slow-links", |cluster| slow_links::leader_stays(cluster).boxed()),
    ("leader-firewalled", |cluster| ports::leader_firewalled(cluster).boxed()),
    ("failover-after-a-kill", |cluster| failover::leader_killed(cluster).boxed()),
    ("failover-with-rotation", |cluster| failover::leader_killed(cluster).boxed()),
    ("failover-of-an-aggregator", |cluster| failover::aggregator_silent(cluster).boxed()),
    ("failover-not-after-resets", |cluster| failover::connections_reset(cluster).boxed()),
    ("plan-orphaned", |cluster| failover::plan_orphaned(cluster).boxed()),
    ("plan-underpriced", |cluster| failover::plan_underpriced(cluster).boxed()),
    ("halt-after-a-restore", |cluster| halts::restored_disk(cluster).boxed()),
    ("halt-without-commits", |cluster| halts::no_commit(cluster).boxed()),
    ("halt-by-a-voter-set", |cluster| halts::extra_voter_set(cluster).boxed()),
    ("ports-closed", |cluster| ports::closed(cluster).boxed()),
    ("table-expires", |cluster| tables::expires(cluster).boxed()),
    ("table-chosen-by-leader", |cluster| tables::chosen_by_leader(cluster).boxed()),
    (delegation::SCENARIO, |cluster| delegation::attack(cluster).boxed()),
    ("panic", |_| async { drop(tokio::spawn(async { panic!("on purpose") }).await) }.boxed()),
    ("hang", |_| async { while std::hint::black_box(true) {} }.boxed()),
];

/// Makes an operator leave and rejoin. The leader crashes between the two steps of the membership change that makes the operator a voter.
/// Returns the number of that leader.
async fn fail_half_changed(cluster: &Cluster, newcomer: &Operator) -> u64 {
    let former = newcomer.handle().map(|handle| handle.identity().node);
    newcomer.order(Order::Leave);
    let half_changing = || {
        let node = newcomer.handle()?.identity().node;
        let leading = cluster.operator(leader(cluster)?);
        let is_voter = leading.handle()?.read(|state| state.voters.contains(&node));
        (Some(node) != former && is_voter).then_some(leading)
    };
    let start = Instant::now();
    loop {
        sleep(Duration::from_millis(1)).await;
        if let Some(leading) = half_changing() {
            leading.order(Order::Crash);
            return leading.number;
        }
        if start.elapsed() > STEP_TIMEOUT {
            fail("a newcomer becomes a voter", format_args!("operator {} does not", newcomer.number));
        }
    }
}

/// A leader fails in the middle of a membership change, repeatedly.
async fn voters_half_changed(cluster: Arc<Cluster>) {
    let Some(newcomer) = cluster.operators.last() else { return };
    for _ in 0..5 {
        fail_half_changed(&cluster, newcomer).await;
        until("everybody recovers", STEP_TIMEOUT, || cluster.problem()).await;
    }
    recover(&cluster).await;
}

/// A leader fails in the middle of a membership change, and the next one wants to leave.
async fn half_changed_and_leaving(cluster: Arc<Cluster>) {
    let Some(newcomer) = cluster.operators.last() else { return };
    for _ in 0..5 {
        let failed = fail_half_changed(&cluster, newcomer).await;
        let others = cluster.operators.iter().filter(|operator| ![failed, newcomer.number].contains(&operator.number));
        others.for_each(|other| other.order(Order::Leave));
        until("everybody recovers", STEP_TIMEOUT, || cluster.problem()).await;
    }
    recover(&cluster).await;
}

/// Requests a task while all endpoints are in the same state.
async fn request_during(cluster: &Arc<Cluster>, health: Health) {
    cluster.set_endpoints(health);
    request(Arc::clone(cluster), 1, "request".to_owned(), Acknowledged::default()).await;
}

/// Operators use nonces that are one too high, because their endpoints have missed a reorg.
async fn nonce_left_open(cluster: Arc<Cluster>) {
    request_during(&cluster, Health::Ahead).await;
    let gaps = async || {
        let mut gaps = 0;
        for operator in &cluster.operators {
            gaps += u32::from(operator.endpoint.has_gap(operator.keys.wallet.address()).await.unwrap_or_default());
        }
        gaps
    };
    if gaps().await == 0 {
        untested("a transaction waits for an earlier nonce");
    }
    cluster.set_endpoints(Health::Healthy);
    recover(&cluster).await;
    // The task ends either way, because another member takes over from a blocked account.
    if gaps().await > 0 {
        fail("an operator fills its nonce gap", format_args!("a transaction still waits for an earlier nonce"));
    }
}

/// The endpoints know the newest blocks, but not yet the events in them.
async fn event_left_out(cluster: Arc<Cluster>) {
    request_during(&cluster, Health::OmitsEvents).await;
    let missed = |operator: &Operator| operator.endpoint.left_out().iter().find_map(contract::created);
    wait_for("the leader misses the event of a task", || cluster.operators.iter().find_map(missed)).await;
    cluster.set_endpoints(Health::Healthy);
    check_events(&cluster).await;
    recover(&cluster).await;
}

/// A task without a certificate, and the number of the operator that aggregates it.
fn open_task(cluster: &Cluster) -> Option<(u64, TaskIndex)> {
    cluster.operators.iter().find_map(|operator| {
        let handle = operator.handle()?;
        let node = handle.identity().node;
        let is_open = |task: &&Task| task.aggregator == node && task.certificates.is_empty();
        handle.read(|state| Some((operator.number, state.live_tasks().find(is_open)?.spec.index)))
    })
}

/// A third party copies the operators' answer and front-runs them.
async fn answer_copied(cluster: Arc<Cluster>) {
    request_during(&cluster, Health::Healthy).await;
    wait_for("a task is open", || open_task(&cluster)).await;
    cluster.set_endpoints(Health::Copied);
    recover(&cluster).await;
    check_events(&cluster).await;
    let answering = contract::answering(&cluster.chain, cluster.service.service_manager).await.unwrap_or_default();
    let is_copy = |tx| cluster.operators.iter().any(|operator| operator.endpoint.has_copy(tx));
    if !answering.into_iter().any(is_copy) {
        untested("the contract accepts a copied answer");
    }
}

/// The operator whose node believes that it leads, other than `former`. Its followers may not know yet.
pub fn elected(cluster: &Cluster, former: Option<u64>) -> Option<&Operator> {
    let leads = |handle: AvsHandle| handle.group().health().role == Role::Leader;
    let mut others = cluster.operators.iter().filter(|operator| Some(operator.number) != former);
    others.find(|operator| operator.handle().is_some_and(leads))
}

/// Waits until some node believes that it leads. Returns its operator.
pub async fn until_elected(cluster: &Cluster) -> &Operator {
    wait_for("an operator leads", || elected(cluster, None)).await
}

/// Proposes a harmless command, and does not wait for it.
pub fn rotate(handle: AvsHandle) {
    tokio::spawn(async move { drop(handle.propose(&Command::Rotate).await) });
}

/// The leader is partitioned off, and appends an entry that is never replicated. The others elect a new leader. Then the former leader
/// reaches a follower again, but not the new leader, so it can only learn of the election from the follower.
async fn former_leader(cluster: Arc<Cluster>) {
    let former = until_elected(&cluster).await;
    let Some(handle) = former.handle() else { return };
    let health = || handle.group().health();
    isolate(&cluster, former.number, 0, true);
    let before = health().last_log;
    rotate(handle.clone());
    let own = wait_for("the leader logs an entry", || health().last_log.filter(|last| Some(*last) > before)).await;
    let next = wait_for("the others commit another entry in its place", || {
        let next = elected(&cluster, Some(former.number))?;
        (cluster.truth.last_applied() >= own).then_some(next)
    });
    let next = next.await;
    if health().role != Role::Leader {
        untested("the former leader still believes that it leads");
    }
    let is_follower = |operator: &&Operator| ![former.number, next.number].contains(&operator.number);
    let Some(follower) = cluster.operators.iter().find(is_follower) else { return };
    let applied = || follower.handle()?.read(|state| state.applied >= own).then_some(());
    wait_for("a follower knows that the other entry is committed", applied).await;
    cut_link(&cluster, former.number, follower.number, false);
    // The former leader must learn of the election from the follower's reply. On its own, it would step down only after ten seconds or
    // more.
    until("a former leader learns that another one was elected", Duration::from_secs(3), || {
        (health().role == Role::Leader).then(|| format!("operator {}: {:?}", former.number, health()))
    })
    .await;
    isolate(&cluster, former.number, 0, false);
    recover(&cluster).await;
}

/// The aggregator of a task is partitioned off until another one has finished the task.
async fn aggregator_cut_off(cluster: Arc<Cluster>) {
    cluster.calm.store(true, Ordering::Relaxed);
    request_during(&cluster, Health::Healthy).await;
    let (aggregator, task) = wait_for("a task is open", || open_task(&cluster)).await;
    isolate(&cluster, aggregator, 0, true);
    let others =
        || cluster.operators.iter().filter(|operator| operator.number != aggregator).filter_map(Operator::handle);
    let has_down_member = |handle: &AvsHandle| handle.read(|state| state.members.values().any(|member| member.down));
    let witness = wait_for("the aggregator is marked as down", || others().find(has_down_member)).await;
    // An idle aggregator would lose the task too, but much later.
    until("a member that is down loses its tasks at once", Duration::from_secs(3), || {
        witness.read(|state| {
            let orphan =
                state.live_tasks().find(|live| live.spec.index == task && !state.is_healthy(live.aggregator))?;
            Some(format!("node {} still has task {task}", orphan.aggregator))
        })
    })
    .await;
    let outcome = wait_for("the task ends", || {
        others().find_map(|handle| {
            handle.read(|state| match &state.tasks.get(&task)?.phase {
                Phase::Closed(outcome) => Some(outcome.clone()),
                _ => None,
            })
        })
    })
    .await;
    if !matches!(outcome, Outcome::Done | Outcome::Finalized { .. }) {
        fail("another aggregator finishes the task", format_args!("task {task} ended as {outcome:?}"));
    }
    isolate(&cluster, aggregator, 0, false);
    recover(&cluster).await;
}

/// The aggregator certifies a result again, with the signatures of other operators.
async fn certified_twice(cluster: Arc<Cluster>) {
    cluster.calm.store(true, Ordering::Relaxed);
    request_during(&cluster, Health::Healthy).await;
    let (handle, task, set) = wait_for("a task has a certificate and has not ended", || {
        cluster.handles().find_map(|handle| {
            let node = handle.identity().node;
            let (task, set) = handle.read(|state| {
                let mut tasks = state.live_tasks().filter(|task| task.aggregator == node);
                let task = tasks.find(|task| !task.certificates.is_empty())?.clone();
                let set = state.sets.get(&task.spec.set_digest)?.clone();
                Some((task, set))
            })?;
            Some((handle, task, set))
        })
    })
    .await;
    let Some(known) = task.certificates.values().next() else { return };
    // Sign with all operators, or with all but one if the first certificate already has all signatures.
    let absent = (known.signers.count() == set.operators.len()).then_some(0);
    let signatures = cluster.operators.iter().filter_map(|operator| {
        let position = set.position(operator.id()).filter(|position| Some(*position) != absent)?;
        Some((position, operator.keys.bls.sign(known.digest)))
    });
    let (signers, signature) = cluster.combine(&set, signatures.collect());
    let certificate = Box::new(Certificate { signers, signature, ..known.clone() });
    let again = Command::Certificate { assignment_epoch: task.assignment_epoch, certificate };
    if handle.propose(&again).await.is_err() {
        untested("the second certificate is logged");
    }
    recover(&cluster).await;
}

/// All operators lose power as soon as one has signed. Afterwards, the logic returns a different result.
async fn power_fails_after_signing(cluster: Arc<Cluster>) {
    for number in 0..3 {
        cluster.nondeterministic.store(true, Ordering::Relaxed);
        let mut signatures = cluster.truth.signatures();
        tokio::spawn(request(Arc::clone(&cluster), 1, format!("request-{number}"), Acknowledged::default()));
        if timeout(STEP_TIMEOUT, signatures.changed()).await.is_err() {
            untested("an operator signs");
        }
        cluster.operators.iter().for_each(|operator| operator.order(Order::Crash));
        cluster.nondeterministic.store(false, Ordering::Relaxed);
        recover(&cluster).await;
    }
}

/// All disks are full for a moment, while a task is created and answered. The moment differs for each task.
async fn disks_full_for_a_moment(cluster: Arc<Cluster>) {
    let set = |fault| cluster.operators.iter().for_each(|operator| operator.disk().set_fault(fault));
    for after in 0..30 {
        let full = async {
            sleep(Duration::from_millis(after)).await;
            set(Some(DiskFault::Full));
            sleep(Duration::from_millis(1)).await;
            set(None);
        };
        join(request(Arc::clone(&cluster), 1, format!("request-{after}"), Acknowledged::default()), full).await;
    }
    recover(&cluster).await;
    finish_one(&cluster).await;
}

/// The leader gets no more replies: its links are cut in one direction, in the other, or in both.
async fn leader_alone(cluster: Arc<Cluster>) {
    for ways in 0..3 {
        wait_for("everybody votes", || cluster.can_lose_one().then_some(())).await;
        let leading = until_elected(&cluster).await;
        let Some(handle) = leading.handle() else { return };
        isolate(&cluster, leading.number, ways, true);
        until("a leader that nobody follows is not ready", Duration::from_secs(8), || {
            handle.leads().then(|| format!("operator {} says that it leads", leading.number))
        })
        .await;
        until("a leader that nobody follows gives up", Duration::from_secs(10), || {
            let health = handle.group().health();
            (health.role == Role::Leader).then(|| format!("operator {}: {health:?}", leading.number))
        })
        .await;
        isolate(&cluster, leading.number, ways, false);
        recover(&cluster).await;
    }
}

/// Repeatedly, some links of one operator stay down for a long time, and leadership moves after each task.
async fn links_broken_for_long(cluster: Arc<Cluster>) {
    cluster.calm.store(true, Ordering::Relaxed);
    for seed in 0..6 {
        let leading = cluster.handles().find(AvsHandle::leads);
        leading.into_iter().for_each(rotate);
        break_links_for_long(&cluster, &Dice::new(seed), 3).await;
        recover(&cluster).await;
    }
    finish_one(&cluster).await;
}

/// One operator's disk is full, and the log grows by several snapshots meanwhile. Then space is freed, and the node must recover without
/// help.
async fn disk_full_for_long(cluster: Arc<Cluster>) {
    cluster.calm.store(true, Ordering::Relaxed);
    let Some(victim) = cluster.operators.last() else { return };
    victim.disk().set_fault(Some(DiskFault::Full));
    for minute in 0..5 {
        let start = cluster.truth.last_applied();
        while cluster.truth.last_applied() < start + 50 {
            request(Arc::clone(&cluster), 1, format!("request-{minute}"), Acknowledged::default()).await;
            cluster.handles().filter(AvsHandle::leads).for_each(rotate);
            sleep(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_secs(30)).await;
    }
    victim.disk().set_fault(None);
    recover(&cluster).await;
    finish_one(&cluster).await;
}

/// For a second in each minute, no write of one operator reaches the disk. Reads still return the unwritten data. Shortly afterwards, the
/// power fails.
async fn disk_fails_each_minute(cluster: Arc<Cluster>) {
    cluster.calm.store(true, Ordering::Relaxed);
    let Some(victim) = cluster.operators.last() else { return };
    for minute in 0..5 {
        let ask = |part| request(Arc::clone(&cluster), 1, format!("request-{minute}-{part}"), Acknowledged::default());
        let failing = async {
            victim.disk().set_fault(Some(DiskFault::Failing));
            sleep(Duration::from_secs(1)).await;
            victim.disk().set_fault(None);
        };
        join(ask(1), failing).await;
        wait_for("the node runs again", || victim.handle().is_some().then_some(())).await;
        ask(2).await;
        victim.order(Order::Crash);
        sleep(Duration::from_secs(50)).await;
    }
    recover(&cluster).await;
    finish_one(&cluster).await;
}

/// One operator's disk persists the journals, but not the database pages. Once the node notices, the disk is repaired. Shortly afterwards,
/// the power fails.
async fn databases_not_written(cluster: Arc<Cluster>) {
    cluster.calm.store(true, Ordering::Relaxed);
    let Some(victim) = cluster.operators.last() else { return };
    for round in 0..4 {
        let ask = async |part| {
            request(Arc::clone(&cluster), 1, format!("request-{round}-{part}"), Acknowledged::default()).await;
            sleep(Duration::from_secs(1)).await;
        };
        // Warm up first: a newly opened database may soon have to grow, and would then detect the fault before it has much data to lose.
        for part in 0..8 {
            ask(part).await;
        }
        victim.disk().set_fault(Some(DiskFault::FailingDatabases));
        for part in 8..100 {
            ask(part).await;
            if victim.handle().is_none() {
                break;
            }
        }
        victim.disk().set_fault(None);
        wait_for("the node runs again", || victim.handle().is_some().then_some(())).await;
        ask(100).await;
        victim.order(Order::Crash);
        wait_for("the power fails", || victim.handle().is_none().then_some(())).await;
        recover(&cluster).await;
    }
    finish_one(&cluster).await;
}

/// The leader's clock is minutes behind or ahead, while a timer creates tasks.
async fn clocks_minutes_off(cluster: Arc<Cluster>) {
    for minutes in [-5, 5, -1, 1] {
        let number = wait_for("somebody leads", || leader(&cluster)).await;
        let victim = cluster.operator(number);
        victim.set_clock(minutes * 60_000);
        sleep(Duration::from_secs(25)).await;
        victim.set_clock(0);
        sleep(Duration::from_secs(5)).await;
    }
    recover(&cluster).await;
    finish_one(&cluster).await;
}

/// Each of one operator's files is restored from a backup in turn, while its other files stay current.
async fn a_file_of_yesterday(cluster: Arc<Cluster>) {
    let Some(operator) = cluster.operators.last() else { return };
    let work = async |number: usize| {
        for part in 0..3 {
            request(Arc::clone(&cluster), 1, format!("request-{number}-{part}"), Acknowledged::default()).await;
        }
        recover(&cluster).await;
    };
    let obey = async |order| {
        operator.order(order);
        wait_for("the node stops", || operator.handle().is_none().then_some(())).await;
        recover(&cluster).await;
    };
    work(0).await;
    obey(Order::BackUp).await;
    let files = operator.backup.lock().len();
    for file in 0..files {
        work(file + 1).await;
        obey(Order::Restore { file }).await;
    }
    finish_one(&cluster).await;
    let backup = operator.backup.lock();
    let databases =
        backup.iter().map(|(path, _)| path).filter(|path| path.extension().is_some_and(|end| end == "redb"));
    let refused = cluster.refused_files.lock();
    if let Some(taken) = databases.into_iter().find(|path| !refused.contains(path)) {
        fail("a node refuses an old database", format_args!("it starts with {}", taken.display()));
    }
}
