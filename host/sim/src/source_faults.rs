//! Runs in which the source chain and its endpoints fail.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::{Mode, Policy};
use tokio::time::sleep;

use crate::checker::Checker;
use crate::cluster::{Attack, Cluster};
use crate::draw::seconds;
use crate::endpoint::Health;
use crate::outages::{answers_soon, mishap};
use crate::questions::{ELSEWHERE, Style};
use crate::report::{fail, untested};
use crate::source_chain::Source;
use crate::storm::leader;

/// Scenarios and scripts whose names begin like this run with a source chain, even without `--source-chain`.
pub const SCENARIO_PREFIX: &str = "source-";
pub const NAMES: [&str; 4] = [HALTED, DOWN, LEADER_BEHIND, REORGS];
const HALTED: &str = "source-halted";
const DOWN: &str = "source-down";
const LEADER_BEHIND: &str = "source-leader-behind";
const REORGS: &str = "source-reorgs";

/// Long enough for the ledger's cursor to pass the blocks of the halt, if nothing holds it back.
const LONG_HALT: Duration = Duration::from_secs(150);
const DELAYS_NO_TASK: &str = "a source chain that stands still delays no other question";

/// The cluster for [`run`].
pub fn cluster(is_scripted: bool, dice: &Dice) -> Attack {
    Attack {
        rotation: is_scripted.then_some((Mode::Assignment, Policy::Sticky)),
        is_scripted,
        observes: !is_scripted && dice.once_in(4),
        ..Attack::honest(Style::ClusterNumbered)
    }
}

/// Injects faults into the source chain until the run is finishing. Scripts bring their own.
pub fn keep_failing(cluster: &Arc<Cluster>, checker: &Arc<Checker>) {
    let is_drawn = cluster.attack.is_some_and(|attack| !attack.is_scripted);
    let Some(source) = cluster.source.clone().filter(|_| is_drawn) else { return };
    let cluster = Arc::clone(cluster);
    let checker = Arc::clone(checker);
    tokio::spawn(async move {
        while !checker.is_finishing() {
            source.fault(leader(&cluster)).await;
            sleep(seconds(&source.dice, 15)).await;
        }
    });
}

/// A run without malicious members or outages: a scenario, or a halt followed by faults of nodes and of the source chain. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, dice: &Dice, scenario: Option<&str>) -> String {
    let Some(source) = &cluster.source else { untested("the run has a source chain") };
    let checker = Checker::start(cluster, &[], dice).await;
    cluster.until_seats_are_taken().await;
    match scenario {
        Some(HALTED) => stand_still(source, &checker, Source::halt, LONG_HALT).await,
        Some(DOWN) => stand_still(source, &checker, |source| source.set_all(Health::Dead), LONG_HALT).await,
        Some(LEADER_BEHIND) => {
            let Some(leader) = leader(cluster) else { untested("somebody leads") };
            let head = source.chain.heads().borrow().block.number;
            source.endpoint(leader).set(Health::Frozen(head));
            sleep(source.lag + Duration::from_secs(15)).await;
            if crate::storm::leader(cluster) == Some(leader) {
                fail("a leader whose endpoint of a source chain is behind steps down", format_args!("it still leads"));
            }
            source.set_all(Health::Healthy);
        }
        Some(_) => {
            for _ in 0..12 {
                checker.ask_on(ELSEWHERE, 2).await;
                sleep(seconds(dice, 4)).await;
                source.reorganise().await;
            }
        }
        None => {
            stand_still(source, &checker, Source::halt, seconds(dice, 100)).await;
            for _ in 0..3 {
                checker.ask_on(ELSEWHERE, 1 + dice.below(4) as u32).await;
                futures::future::join(source.fault(leader(cluster)), mishap(cluster, dice, true)).await;
            }
        }
    }
    checker.finish().await
}

/// While no node can read the source chain, its questions wait, and those of the AVS's own chain do not.
async fn stand_still(source: &Source, checker: &Checker, begin: fn(&Source), length: Duration) {
    begin(source);
    checker.ask_on(ELSEWHERE, 2).await;
    sleep(source.lag + Duration::from_secs(10)).await;
    let others = async {
        for _ in 0..=length.as_secs() / 50 {
            answers_soon(checker, DELAYS_NO_TASK).await;
        }
    };
    futures::future::join(others, sleep(length)).await;
    source.set_all(Health::Healthy);
}
