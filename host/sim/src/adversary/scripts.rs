//! Named attacks. Each sets the cluster and the tactic, so that one known bug appears within a few seeds. The fields of the commands still
//! come from the seed.

use std::time::Duration;

use eigenshift_consensus::byzantine::Forgery as Raft;
use eigenshift_ledger::settings::{Mode, Policy};

use super::{Mishap, Tactic, Trick};
use crate::cluster::{Attack, Forgery};
use crate::questions::Style;

/// The scripts with this prefix have four voters, and at least one learner.
pub const RAFT_PREFIX: &str = "raft-";

pub const NAMES: [&str; 28] = [
    "invented-requests",
    "events-twice",
    "successors-marked-down",
    "followers-starved",
    "transactions-never-sent",
    "answers-reused",
    "numbers-reused",
    "closed-as-answered",
    "url-change-replayed",
    "tasks-failed",
    "certificates-falsified",
    "questions-skipped",
    "attempts-forged",
    "questions-planned",
    "batch-size-inflated",
    "batch-of-a-byzantine-aggregator",
    "source-events-moved",
    "requests-forged",
    "requests-forged-by-the-leader",
    "certificates-flooded",
    "certificates-flooded-by-the-leader",
    "raft-extra-voter-set",
    "raft-learners-promoted",
    "raft-learner-campaigns",
    "raft-voter-campaigns",
    "raft-replies-forged",
    "quorum-withheld-from-a-move",
    "raft-everything-forged",
];

/// Returns the cluster and the attacks of a script.
pub fn find(name: &str) -> Option<(Attack, Vec<Tactic>)> {
    let cluster = Attack { has_honest_leader: true, is_honest: false, ..Attack::scripted(Policy::AfterTask) };
    let sticky = Attack { rotation: Some((Mode::Leadership, Policy::Sticky)), ..cluster };
    let reusing = |style| Attack { style, forgery: Forgery::Index, ..sticky };
    let follower = |commands: &[&'static str]| Tactic {
        commands: commands.to_vec(),
        ..Tactic::withholding(Duration::from_millis(300), Duration::from_secs(45))
    };
    let leader = |commands| Tactic { leads: true, ..follower(commands) };
    let with_learners = Attack { max_voters: 4, ..cluster };
    let forging = |forgeries: &[Raft]| Tactic { forgeries: forgeries.to_vec(), ..leader(&[]) };
    let (cluster, tactic) = match name {
        "invented-requests" => (cluster, leader(&["CreateTask"])),
        "events-twice" => (Attack { style: Style::ClusterNumbered, ..cluster }, leader(&["CreateTask"])),
        "successors-marked-down" => (sticky, leader(&["Down"])),
        "followers-starved" => (sticky, Tactic { tricks: vec![Trick::Starve], ..leader(&[]) }),
        "transactions-never-sent" => (cluster, follower(&["Certificate", "Intent"])),
        "answers-reused" => (reusing(Style::Ignores), leader(&["CreateTask", "Certificate"])),
        "numbers-reused" => (reusing(Style::ClusterNumbered), leader(&["CreateTask", "Certificate"])),
        "closed-as-answered" => (reusing(Style::Ignores), leader(&["CreateTask", "UpdateQueue"])),
        "url-change-replayed" => (cluster, Tactic { mishap: Some(Mishap::NewUrls), ..follower(&["AddOperator"]) }),
        "tasks-failed" => (cluster, follower(&["Close", "EndTask"])),
        "certificates-falsified" => (cluster, follower(&["Certificate"])),
        "questions-skipped" => (sticky, leader(&["UpdateQueue"])),
        "attempts-forged" => {
            (Attack { style: Style::ClusterNumbered, ..cluster }, leader(&["CreateTask", "Attempt", "Verified"]))
        }
        "questions-planned" => (sticky, leader(&["PlanTask", "ClosePlan"])),
        "batch-size-inflated" => (Attack { forgery: Forgery::BatchSize, ..cluster }, leader(&["CreateTask"])),
        "batch-of-a-byzantine-aggregator" => {
            (cluster, Tactic { tricks: vec![Trick::RequestBatch], ..follower(&["Certificate", "Intents"]) })
        }
        "source-events-moved" => (Attack { forgery: Forgery::Position, ..sticky }, leader(&["CreateTask"])),
        "requests-forged" => {
            (cluster, Tactic { tricks: vec![Trick::ForgeRequests], pace: Duration::from_secs(10), ..follower(&[]) })
        }
        "requests-forged-by-the-leader" => {
            (cluster, Tactic { tricks: vec![Trick::ForgeRequests], pace: Duration::from_secs(10), ..leader(&[]) })
        }
        "certificates-flooded" => (cluster, Tactic { tricks: vec![Trick::Flood], ..follower(&[]) }),
        "certificates-flooded-by-the-leader" => {
            (sticky, Tactic { tricks: vec![Trick::Flood], ..leader(&["CreateTask"]) })
        }
        "raft-extra-voter-set" => (with_learners, forging(&[Raft::ExtraVoterSet])),
        "raft-learners-promoted" => (with_learners, forging(&[Raft::Promotion])),
        "raft-learner-campaigns" => {
            (with_learners, Tactic { leads: false, mishap: Some(Mishap::LeaderCrash), ..forging(&[Raft::Campaign]) })
        }
        "raft-voter-campaigns" => (with_learners, Tactic { forged_replies: Some(1), ..forging(&[Raft::Campaign]) }),
        "raft-replies-forged" => (with_learners, Tactic { forged_replies: Some(2), ..follower(&[]) }),
        "quorum-withheld-from-a-move" => {
            (sticky, Tactic { forged_replies: Some(1), mishap: Some(Mishap::NewUrls), ..follower(&[]) })
        }
        "raft-everything-forged" => (with_learners, Tactic { forged_replies: Some(2), ..forging(&Raft::ALL) }),
        _ => return None,
    };
    Some((Attack { has_honest_leader: !tactic.leads, ..cluster }, vec![tactic]))
}
