//! Floods (bursts of questions), unfunded accounts, long outages and lost majorities, without malicious members. The [`Checker`] verifies
//! at the contract that each question gets exactly one answer.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::avs::unlock::{Unlock, UnlockScope};
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::Policy;
use eigenshift_node::RecoverRequest;
use tokio::time::{Instant, sleep};

use crate::checker::Checker;
use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, Operator, Order, until};
use crate::draw::{any, seconds};
use crate::endpoint::Health;
use crate::fees::faults;
use crate::questions::{IGNORED, INVALID, STUCK, Service, Style, TRAPS, URGENT};
use crate::report::{fail, untested};
use crate::source_faults;
use crate::storm::{cut_link, isolate, isolate_all, isolate_for, leader};

/// The maximum number of events in an endpoint's reply, unless they are all in one block.
const MAX_LOGS: usize = 24;
/// With one open task that waits for finality, each answer takes five blocks. No correct cluster then answers many more questions
/// within the short deadline of 120 blocks.
const MAX_SERIAL_FLOOD: u32 = 16;
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub enum Outage {
    /// This many questions in a few blocks, among more events that the logic ignores.
    Flood(u32),
    EmptyAccounts(Duration),
    /// The web service that the logic needs is unavailable for this long.
    ServiceDown(Service, Duration),
    /// All operators are partitioned from each other. Afterwards, their endpoints temporarily lack the state of that period.
    ClusterDown(Duration),
    /// Like `ClusterDown`, but the endpoints are down too, and never get the state of that period back.
    Blackout(Duration),
    /// This many questions on which the logic traps, and one that it rejects as invalid.
    BadQuestions(u32),
    /// One question fails for this long, while others are answered.
    Stuck(Duration),
    /// This many operators lose their disks.
    LostMajority(usize),
    /// Three operators lose their disks. The survivor has already signed the open questions, so the successor cluster needs all three of
    /// them.
    LateMember,
    /// Three operators lose their disks, and take a minute to unlock the open questions.
    LateUnlock,
    /// The accounts are unfunded until the contract's response window has closed for some questions.
    WindowMissed,
    /// The leader can reach a majority of the voters, but not operators with the threshold stake.
    LeaderWithoutStake,
}

pub const NAMES: [&str; 14] = [
    "flood",
    "empty-accounts",
    "service-down",
    "past-the-deadline",
    "old-states",
    "questions-that-trap",
    "one-question-stuck",
    "lost-majority",
    "late-member",
    "late-unlock",
    "skipped-at-loss",
    "response-window",
    LEADER_WITHOUT_STAKE,
    HOUR_AT_200_MS,
];

/// This scenario has the fastest blocks.
pub const HOUR_AT_200_MS: &str = "hour-down-at-200-ms";

/// This scenario needs seven operators. The others have four.
pub const LEADER_WITHOUT_STAKE: &str = "leader-without-stake";

/// Returns the cluster and the outage of a scenario.
pub fn find(name: &str) -> Option<(Attack, Vec<Outage>)> {
    let usual = Attack::scripted(Policy::AfterTask);
    let (cluster, outage) = match name {
        "flood" => (usual, Outage::Flood(40)),
        "empty-accounts" => (usual, Outage::EmptyAccounts(Duration::from_secs(100))),
        "service-down" => (Attack { observes: true, ..usual }, Outage::ServiceDown(Service::Busy, 2 * MINUTE)),
        "past-the-deadline" => {
            (Attack { deadline: Some(MINUTE), ..usual }, Outage::ServiceDown(Service::Down, 4 * MINUTE))
        }
        "old-states" => (Attack { reads_state: true, ..usual }, Outage::ClusterDown(3 * MINUTE)),
        "questions-that-trap" => (usual, Outage::BadQuestions(14)),
        "one-question-stuck" => (Attack { observes: true, retention: 4, ..usual }, Outage::Stuck(6 * MINUTE)),
        "lost-majority" => (Attack { style: Style::ClusterNumbered, ..usual }, Outage::LostMajority(3)),
        "late-member" => (Attack { style: Style::ClusterNumbered, ..usual }, Outage::LateMember),
        "late-unlock" => (Attack { style: Style::ClusterNumbered, ..usual }, Outage::LateUnlock),
        "skipped-at-loss" => {
            (Attack { style: Style::ClusterNumbered, keys_by_task: true, ..usual }, Outage::LostMajority(3))
        }
        "response-window" => (Attack { deadline: Some(3 * MINUTE), ..usual }, Outage::WindowMissed),
        LEADER_WITHOUT_STAKE => (Attack::scripted(Policy::Sticky), Outage::LeaderWithoutStake),
        HOUR_AT_200_MS => (usual, Outage::Blackout(60 * MINUTE)),
        _ => return None,
    };
    Some((cluster, vec![outage]))
}

/// Draws a cluster and its outages.
pub fn draw(dice: &Dice, style: Option<Style>) -> (Attack, Vec<Outage>) {
    let style = style.unwrap_or_else(|| Style::ALL.get(dice.below(4) as usize).copied().unwrap_or(Style::Ignores));
    let cluster = Attack {
        observes: dice.once_in(3),
        retention: if dice.once_in(2) { 8 } else { 1024 },
        deadline: dice.once_in(6).then_some(2 * MINUTE),
        ..Attack::honest(style)
    };
    let long = || dice.between(MINUTE, 3 * MINUTE);
    // Survivors refuse a question that they have signed under the predecessor cluster's task index, so the operators that lost their disks
    // must meet the threshold on their own.
    let lost = if style == Style::ClusterNumbered || dice.once_in(2) { 3 } else { 2 };
    let outage = |kind: u64| match kind {
        0 | 1 => Outage::Flood(10 + u32::try_from(dice.below(25)).unwrap_or_default()),
        2 => Outage::EmptyAccounts(long()),
        3 => Outage::ServiceDown(if dice.once_in(2) { Service::Down } else { Service::Busy }, long()),
        4 => Outage::ClusterDown(long()),
        5 => Outage::BadQuestions(1 + u32::try_from(dice.below(2)).unwrap_or_default()),
        6 => Outage::Stuck(long()),
        _ => Outage::LostMajority(lost),
    };
    // At most one majority is lost: after a second loss, no operator would have its signing guard.
    (cluster, [outage(dice.below(9))].into_iter().chain(dice.once_in(2).then(|| outage(dice.below(7)))).collect())
}

/// Runs the outages. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, dice: &Dice, outages: &[Outage]) -> String {
    cluster.operators.iter().for_each(|operator| operator.endpoint.limit_logs(MAX_LOGS));
    cluster.source.iter().for_each(|source| source.limit_logs(MAX_LOGS));
    let checker = Checker::start(cluster, &[], dice).await;
    source_faults::keep_failing(cluster, &checker);
    cluster.until_seats_are_taken().await;
    let is_scripted = cluster.attack.is_some_and(|attack| attack.is_scripted);
    for outage in outages {
        tracing::info!("{outage:?}");
        checker.set_hindered(true);
        let has_mishap = !is_scripted && !matches!(outage, Outage::LostMajority(_) | Outage::ClusterDown(_));
        let playing = futures::future::join(play(cluster, &checker, dice, *outage), mishap(cluster, dice, has_mishap));
        faults::during(cluster, playing).await;
        checker.set_hindered(false);
        sleep(seconds(dice, 20)).await;
    }
    checker.finish().await
}

pub async fn mishap(cluster: &Cluster, dice: &Dice, happens: bool) {
    let Some(victim) = any(cluster, dice).filter(|_| happens) else { return };
    sleep(seconds(dice, 20)).await;
    match dice.below(6) {
        0 => victim.order(Order::Crash),
        1 => victim.order(Order::Restart),
        2 => isolate_for(cluster, victim.number, 0, seconds(dice, 15)).await,
        // With this contract's digest, a signature stays valid for a different question that gets the same index after a reorg. So reorgs
        // are only injected if the nodes wait for finality.
        3 if cluster.settings.confirmations.is_none() => drop(cluster.chain.reorganise(3).await),
        _ => {}
    }
}

async fn play(cluster: &Arc<Cluster>, checker: &Checker, dice: &Dice, outage: Outage) {
    let is_scripted = cluster.attack.is_some_and(|attack| attack.is_scripted);
    match outage {
        Outage::Flood(count) => {
            let is_serial = cluster.settings.max_open_tasks == 1 && cluster.settings.confirmations.is_none();
            let has_short_deadline = cluster.attack.is_some_and(|attack| attack.deadline.is_some());
            let count = if is_serial && has_short_deadline { count.min(MAX_SERIAL_FLOOD) } else { count };
            checker.ask(IGNORED, 2 * count).await;
            for _ in 0..2 {
                checker.ask(0, count / 2).await;
            }
        }
        Outage::EmptyAccounts(length) => {
            cluster.set_endpoints(Health::NoGas);
            checker.ask(0, 3).await;
            sleep(length).await;
            cluster.set_endpoints(Health::Healthy);
        }
        Outage::ServiceDown(service, length) => {
            *cluster.web_service.lock() = service;
            checker.ask(0, 2).await;
            sleep(length).await;
            *cluster.web_service.lock() = Service::Up;
        }
        Outage::ClusterDown(length) => {
            isolate_all(cluster, true);
            checker.ask(0, 2).await;
            sleep(length).await;
            cluster.set_endpoints(Health::Pruned);
            isolate_all(cluster, false);
            sleep(MINUTE).await;
            let is_silent =
                |operator: &Operator| operator.avs().warnings().iter().all(|warning| !warning.contains("archive"));
            if is_scripted {
                // Only the logic needs the old state, so the question waits once its first attempt has expired.
                let silent = || cluster.operators.iter().any(is_silent).then(|| "one does not".to_owned());
                until("each member asks for an archive endpoint", 2 * MINUTE, silent).await;
            }
            cluster.set_endpoints(Health::Healthy);
        }
        Outage::Blackout(length) => {
            isolate_all(cluster, true);
            cluster.set_endpoints(Health::Dead);
            sleep(length).await;
            cluster.set_endpoints(Health::Pruned);
            isolate_all(cluster, false);
        }
        Outage::BadQuestions(count) => {
            checker.ask(TRAPS, count).await;
            checker.ask(INVALID, 1).await;
            if is_scripted {
                // After this delay, each failing question has had its first attempt.
                sleep(Duration::from_secs(130)).await;
                for _ in 0..8 {
                    answers_soon(checker, "questions that keep failing starve no others").await;
                }
            }
        }
        Outage::Stuck(length) => {
            *cluster.web_service.lock() = Service::Stuck;
            checker.ask(STUCK, 1).await;
            let end = Instant::now() + length;
            sleep(length / 2).await;
            // Between two attempts, more tasks end than the ledger keeps.
            while Instant::now() < end && checker.read(|state| state.unsettled.is_empty()) != Some(true) {
                sleep(BLOCK_INTERVAL).await;
            }
            checker.ask(0, 10).await;
            sleep(end.saturating_duration_since(Instant::now())).await;
            *cluster.web_service.lock() = Service::Up;
        }
        Outage::LostMajority(lost) => lose_majority(cluster, checker, dice, lost, true, true).await,
        Outage::LateMember => lose_majority(cluster, checker, dice, 3, false, true).await,
        Outage::LateUnlock => lose_majority(cluster, checker, dice, 3, false, false).await,
        Outage::WindowMissed => miss_window(cluster, checker).await,
        Outage::LeaderWithoutStake => {
            let Some(leader) = leader(cluster) else { untested("somebody leads") };
            let others = || cluster.operators.iter().map(|other| other.number).filter(|other| *other != leader).take(3);
            let cut = |cut| others().for_each(|other| cut_link(cluster, leader, other, cut));
            cut(true);
            sleep(Duration::from_secs(5)).await;
            answers_soon(checker, "a leader that reaches too little stake hands over").await;
            cut(false);
        }
    }
}

async fn miss_window(cluster: &Cluster, checker: &Checker) {
    checker.ask(URGENT, 4).await;
    cluster.set_endpoints(Health::NoGas);
    sleep(MINUTE).await;
    cluster.set_endpoints(Health::Healthy);
    sleep(MINUTE).await;
    if !checker.record().unanswered().any(|question| question.request.number & URGENT != 0) {
        untested("a response window closes");
    }
    for operator in &cluster.operators {
        if operator.endpoint.bill().await.useless > 0 {
            fail(
                "nobody sends a transaction that reverts in a simulation",
                format_args!("operator {} has", operator.number),
            );
        }
    }
}

/// Asks a question on the AVS's own chain, which must be answered soon.
pub async fn answers_soon(checker: &Checker, rule: &'static str) {
    let start = Instant::now();
    let number = checker.ask_on(0, 1).await;
    let is_open = || {
        let record = checker.record();
        let is_asked = record.questions.iter().any(|question| question.request.number == number);
        (!is_asked || record.unanswered().any(|question| question.request.number == number)).then(String::new)
    };
    until(rule, Duration::from_secs(25), is_open).await;
    sleep(Duration::from_secs(15).saturating_sub(start.elapsed())).await;
}

/// These operators run `task unlock --lost-guard` whenever their nodes ask for it.
async fn unlock_lost_guards(cluster: Arc<Cluster>, operators: Vec<u64>) {
    let scope = UnlockScope::LostGuard;
    loop {
        sleep(Duration::from_secs(2)).await;
        for number in &operators {
            let Some(avs) = cluster.operator(*number).handle() else { continue };
            if avs.blocked_questions().iter().any(|blocked| blocked.scope == Some(scope)) {
                let unlocked = avs.unlock(Unlock { scope, accept_two_answers: true }).await;
                tracing::info!("operator {number} unlocks: {:?}", unlocked.map(|unlocked| unlocked.total));
            }
        }
    }
}

/// Some operators lose their disks while questions are open. With `may_lag`, one survivor may have missed the last answers.
async fn lose_majority(
    cluster: &Arc<Cluster>,
    checker: &Checker,
    dice: &Dice,
    lost: usize,
    may_lag: bool,
    unlocks_at_once: bool,
) {
    let mut operators: Vec<&Operator> = cluster.operators.iter().collect();
    operators.rotate_left(dice.below(4) as usize);
    let (victims, survivors) = operators.split_at(lost);
    let Some(lagging) = survivors.first().map(|survivor| survivor.number) else { untested("somebody survives") };
    isolate(
        cluster,
        lagging,
        0,
        may_lag && (cluster.attack.is_some_and(|attack| attack.is_scripted) || dice.once_in(2)),
    );
    checker.ask(0, 2).await;
    sleep(cluster.stretch(Duration::from_secs(15))).await;
    // The next questions are signed, but their answers are not submitted.
    cluster.set_endpoints(Health::NoGas);
    checker.ask(0, 2).await;
    sleep(cluster.stretch(if may_lag { seconds(dice, 10) } else { Duration::from_secs(10) })).await;
    let lost_at = cluster.head().number;
    victims.iter().for_each(|victim| victim.order(Order::Wipe));
    checker.note_loss(victims.iter().map(|victim| victim.number));
    sleep(Duration::from_secs(4)).await;
    isolate(cluster, lagging, 0, false);
    cluster.set_endpoints(Health::Healthy);
    checker.ask(0, 2).await;
    sleep(Duration::from_secs(15)).await;

    let Some(bootstrap_node) = survivors.iter().max_by_key(|survivor| survivor.avs().read(|state| state.applied))
    else {
        return;
    };
    let url = bootstrap_node.node.lock().as_ref().map(|node| node.http_url().to_owned());
    // The successor may create tasks that need the stake of an operator that joins later.
    let is_late = cluster.attack.is_some_and(|attack| attack.is_scripted) || dice.once_in(2);
    let late = victims.last().map(|victim| victim.number).filter(|_| is_late);
    late.iter().for_each(|late| isolate(cluster, *late, 0, true));
    cluster.truth.begin_successor();
    let numbers: Vec<u64> = victims.iter().map(|victim| victim.number).collect();
    if unlocks_at_once {
        tokio::spawn(unlock_lost_guards(Arc::clone(cluster), numbers.clone()));
    }
    let skipped =
        cluster.recover(bootstrap_node, RecoverRequest::default()).await.open.filter(|open| !open.are_answered);
    if let Some(skipped) = skipped {
        if cluster.attack.is_some_and(|attack| !attack.keys_by_task) {
            fail("a successor answers the open questions", format_args!("it skips {}", skipped.count));
        }
        // The checker's record may lag by a block.
        sleep(BLOCK_INTERVAL * 2).await;
        checker.note_skipped(&skipped.oldest);
    }
    for survivor in survivors.iter().filter(|survivor| survivor.number != bootstrap_node.number) {
        cluster.recover(survivor, RecoverRequest { join: url.clone(), ..RecoverRequest::default() }).await;
    }
    if let Some(late) = late {
        sleep(Duration::from_secs(40)).await;
        isolate(cluster, late, 0, false);
    }
    cluster.until_seats_are_taken().await;
    if let Some(late) = late.filter(|_| cluster.attack.is_some_and(|attack| attack.is_scripted)) {
        check_late_member(bootstrap_node, cluster.operator(late));
    }
    if !unlocks_at_once {
        sleep(MINUTE).await;
        if !checker.record().unanswered().any(|question| question.event.block.number <= lost_at) {
            fail("a lost guard needs an unlock in a successor", format_args!("the open questions are answered"));
        }
        tokio::spawn(unlock_lost_guards(Arc::clone(cluster), numbers));
    }
}

/// The operator's unlocks would hide it if its node took the successor's own tasks for ones that it may have signed.
fn check_late_member(witness: &Operator, late: &Operator) {
    let barred = witness.avs().read(|state| {
        let member = state.members.values().find(|member| member.operator() == late.keys.wallet.address())?;
        state.tasks.values().find(|task| task.first_created_at <= member.joined_at).map(|task| task.spec.index)
    });
    if let Some(index) = barred {
        fail("a late member of a successor may sign the tasks from before its join", format_args!("not task {index}"));
    }
}
