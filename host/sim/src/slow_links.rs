//! Distant operators: links with latency, jitter and loss, faults on those links, and the bound on the terms of a healthy period.
//!
//! A seed with random faults ends with [`run`]. It starts after that seed's other checks, and draws from its own generator, so it changes
//! nothing that happens before.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::sim::Dice;
use eigenshift_env::sim::net::Link;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::draw::{any, seconds};
use crate::report::{fail, note};
use crate::storm::{self, Acknowledged, SUSPENSION_DELAY, TASK_TIMEOUT};

const MIN_ROUND_TRIP: Duration = Duration::from_millis(1);
/// A seed's longest round trip lies in one of these ranges, which are equally likely.
const ROUND_TRIPS_MS: [(u64, u64); 4] = [(1, 10), (10, 150), (150, 500), (500, 1_000)];
const MAX_LOSS_PER_1000: u64 = 20;
const MAX_FAULT_SECONDS: u64 = 8;
/// Above this round trip, a single retransmission can make a leader seem silent for most of a second.
const MAX_FAST_ROUND_TRIP: Duration = Duration::from_millis(250);
/// On slower links that lose packets, the voters may mistake their leader for dead once, and need a second term to elect another.
const MAX_MISTAKEN_TERMS: u64 = 2;
/// An upper bound on the consecutive round trips of a task: new connections, its commits, and two leadership transfers.
const ROUND_TRIPS_PER_TASK: u32 = 30;
const HEALTHY_TASKS: u32 = 2;
/// Only heartbeats keep an idle leader in office. One that loses their replies steps down three times in this period.
const IDLE_PERIOD: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug)]
struct Network {
    /// The longest one, before jitter.
    round_trip: Duration,
    loss_per_1000: u64,
}

impl Network {
    fn draw(dice: &Dice) -> Self {
        let range = dice.below(ROUND_TRIPS_MS.len() as u64) as usize;
        let (min, max) = ROUND_TRIPS_MS.get(range).copied().unwrap_or_default();
        Self {
            round_trip: Duration::from_millis(min + dice.below(max - min + 1)),
            loss_per_1000: if dice.once_in(2) { 0 } else { 1 + dice.below(MAX_LOSS_PER_1000) },
        }
    }

    /// Replaces the link between each two operators.
    fn connect(self, cluster: &Cluster, round_trip: impl Fn() -> Duration) {
        note(format_args!("{self:?}"));
        let operators = cluster.operators.len() as u64;
        for one in 1..=operators {
            for other in one + 1..=operators {
                let latency = round_trip() / 2;
                let link = Link { latency, jitter: latency / 5, loss_per_1000: self.loss_per_1000 };
                cluster.world.set_link(one, other, link);
            }
        }
    }

    fn max_unplanned_terms(self) -> u64 {
        if self.loss_per_1000 > 0 && self.round_trip > MAX_FAST_ROUND_TRIP { MAX_MISTAKEN_TERMS } else { 0 }
    }
}

/// Draws the links, injects faults on them, and judges the healthy period that follows. Returns the longest round trip.
pub async fn run(cluster: &Arc<Cluster>, dice: &Dice) -> Duration {
    let network = Network::draw(dice);
    let longest = network.round_trip;
    network.connect(cluster, || if dice.once_in(2) { longest } else { dice.between(MIN_ROUND_TRIP, longest) });
    let acknowledged = Acknowledged::default();
    // One request for each fault. More would only queue: a cluster may allow one open task, and distance makes it take many seconds.
    for number in 0..2 + dice.below(2) {
        let at = any(cluster, dice).map_or(1, |operator| operator.number);
        tokio::spawn(storm::request(Arc::clone(cluster), at, format!("distant-{number}"), Arc::clone(&acknowledged)));
        sleep(seconds(dice, 4)).await;
        fault(cluster, dice).await;
    }
    // The elections that the faults have caused end in this time too.
    sleep(SUSPENSION_DELAY).await;
    storm::recover(cluster).await;
    check_healthy_period(cluster, network).await;
    storm::finish_all(cluster).await;
    storm::check_end(cluster, &acknowledged).await;
    longest
}

/// Pauses an operator, or lets its links work in one direction only. The victim is often the leader.
async fn fault(cluster: &Cluster, dice: &Dice) {
    let (Some(one), Some(other)) = (any(cluster, dice), any(cluster, dice)) else { return };
    let victim = if dice.once_in(2) { storm::leader(cluster).unwrap_or(one.number) } else { one.number };
    let length = seconds(dice, MAX_FAULT_SECONDS);
    match dice.below(4) {
        0 => {
            note(format_args!("all links of operator {victim} are one-way for {length:?}"));
            storm::isolate_for(cluster, victim, 1 + dice.below(2), length).await;
        }
        1 if other.number != victim => {
            let (from, to) = if dice.once_in(2) { (victim, other.number) } else { (other.number, victim) };
            note(format_args!("the link from operator {from} to {to} is cut for {length:?}"));
            cluster.world.cut(from, to, true);
            sleep(length).await;
            cluster.world.cut(from, to, false);
        }
        _ => {
            note(format_args!("operator {victim} pauses for {length:?}"));
            storm::freeze(cluster, victim, length).await;
        }
    }
}

/// Checks that tasks are answered, and that the term rises only for the leadership transfers that the ledger has scheduled.
async fn check_healthy_period(cluster: &Arc<Cluster>, network: Network) {
    let newest_term = || cluster.handles().map(|handle| handle.group().health().term).max().unwrap_or_default();
    let first = newest_term();
    note(format_args!("a healthy period begins in term {first}"));
    let timeout = cluster.stretch(TASK_TIMEOUT) + network.round_trip * ROUND_TRIPS_PER_TASK;
    for _ in 0..HEALTHY_TASKS {
        let key = format!("healthy-{}", cluster.world.age().as_millis());
        storm::finish_somewhere(cluster, &key, "tasks are answered on slow links", timeout).await;
    }
    sleep(IDLE_PERIOD).await;
    let last = newest_term();
    let planned = cluster.truth.planned_transfers(first..last);
    if last > first + planned + network.max_unplanned_terms() {
        fail(
            "a healthy cluster keeps its leader",
            format_args!("the term rose from {first} to {last}, with {planned} planned transfers, on {network:?}"),
        );
    }
}

/// All round trips exceed the heartbeat interval.
pub async fn leader_stays(cluster: Arc<Cluster>) {
    cluster.settled().await;
    for round_trip in [600, 1_000].map(Duration::from_millis) {
        let network = Network { round_trip, loss_per_1000: 0 };
        network.connect(&cluster, || round_trip);
        check_healthy_period(&cluster, network).await;
    }
}
