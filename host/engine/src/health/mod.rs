//! Detects members that cannot lead or aggregate, and reports them to the cluster. The ledger then decides who is
//! healthy.
//!
//! Leadership and task assignment skip unhealthy members. Each node assesses itself. It also reports members that it cannot reach, and such
//! a report takes effect once a majority of voters has made it.
//!
//! # Layout
//! - this file: the interface to the other parts of the engine.
//! - `own`: what this node knows about its own health. [`judge`]: reports them once a second.
//! - `heads`, `clocks`: whether this node's endpoint lags, or its clock is wrong. `contacts`: which members reply, and how fast.
//! - [`rules`]: whether evidence accuses the leader. [`deadline`]: when work is overdue, and for how long long calls excuse that.
//! - `accusations`: which leaders this node holds responsible for a fault. [`impeach`]: gets them replaced.
//! - `standstill`, [`reach`]: stalled or unreachable leaders. [`inbound`]: whether the leader reaches this node.

mod accusations;
mod activity;
mod clocks;
mod contacts;
pub(crate) mod deadline;
mod heads;
pub(crate) mod impeach;
pub(crate) mod inbound;
pub(crate) mod judge;
mod own;
pub(crate) mod reach;
pub(crate) mod rules;
mod standstill;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::outvoted::Outvoted;
use eigenshift_engine_diagnosis::{Event, Subscriber};
use eigenshift_env::Clock;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::{State, majority};
use eigenshift_types::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::context::AvsContext;
use crate::context::fees::FeeHold;
use crate::peers::sample::sample;
use crate::peers::{self, messages};
use accusations::Accusations;
use clocks::Clocks;
pub use clocks::describe_clock_skew;
pub(crate) use contacts::Contacts;
use contacts::Latency;
pub(crate) use heads::PeerHeads;
use inbound::Silence;
pub(crate) use own::ChainRead;
use own::OwnHealth;
pub(crate) use reach::reaches;
use rules::{Evidence, Judgment, View};

/// A chain endpoint counts as stalled if it has delivered no new block for this long, and other voters have newer blocks.
const STALE_HEAD_AGE: Duration = Duration::from_secs(120);

/// Whether this node (`own`) can send requests to `node`. An outbound-only member connects only to voters.
fn can_call(state: &State, own: NodeId, node: NodeId) -> bool {
    node != own && (!state.is_outbound_only(node) || state.voters.contains(&own))
}

pub(crate) struct Health {
    ctx: Arc<AvsContext>,
    /// Never read the ledger while holding this lock.
    pub own: Mutex<OwnHealth>,
    accusations: Mutex<Accusations>,
    /// Wakes the health check loop in [`judge`].
    changed: Notify,
    pub contacts: Contacts,
    pub clocks: Clocks,
    pub outvoted: Outvoted,
    pub activity: activity::Activity,
    /// The leader's loop shares it.
    pub fee_hold: Arc<Mutex<FeeHold>>,
    silence: watch::Sender<Option<Silence>>,
    /// Why the cluster cannot accept this node as outbound-only, although it is configured that way.
    pub outbound_only_error: Mutex<Option<String>>,
    /// All AVSs of this host share it.
    peer_heads: Arc<PeerHeads>,
}

impl Health {
    pub fn new(ctx: Arc<AvsContext>, peer_heads: Arc<PeerHeads>) -> Self {
        let accusations = Mutex::new(Accusations::new(ctx.identity.node, ctx.timeouts.overdue));
        Self {
            ctx,
            own: Mutex::default(),
            accusations,
            changed: Notify::new(),
            contacts: Contacts::default(),
            clocks: Clocks::default(),
            outvoted: Outvoted::default(),
            activity: activity::Activity::default(),
            fee_hold: Arc::default(),
            silence: watch::Sender::new(None),
            outbound_only_error: Mutex::default(),
            peer_heads,
        }
    }

    /// Records that the operator is stopping the AVS on this node.
    pub fn stop(&self) {
        self.own.lock().is_stopping = true;
        self.changed.notify_one();
    }

    /// Waits until this node hears no leader, and a member reports that it cannot reach this node.
    pub async fn until_unreachable(&self) {
        drop(self.silence.subscribe().wait_for(|silence| matches!(silence, Some(Silence::Unreachable(_)))).await);
    }

    /// Waits until this node receives the log.
    pub async fn until_reached(&self) {
        drop(self.silence.subscribe().wait_for(Option::is_none).await);
    }

    /// Records that a request did not reach the leader.
    pub fn suspect_leader(&self) {
        self.own.lock().leader_is_suspect = true;
        self.changed.notify_one();
    }

    /// Judges evidence against the leader, and records the accusation that follows, if any. Do not call this inside a ledger read.
    pub fn report(&self, evidence: Evidence<'_>) -> Judgment {
        let ctx = &self.ctx;
        let view = View {
            now: ctx.now(),
            timeouts: ctx.timeouts,
            leads: ctx.leads(),
            is_auditor: self.is_auditor(),
            is_healthy: self.is_healthy(),
            fees_calm_for: self.fee_hold.lock().calm_for(ctx.now()),
        };
        let verdict = rules::verdict(evidence, &view);
        match &verdict {
            Judgment::AccuseIdle(node, why) => self.accusations.lock().accuse(*node, why, view.now),
            Judgment::Accuse(node, why) => {
                ctx.counters().add(Counter::Leader, "accused");
                self.accusations.lock().accuse(*node, why, view.now);
            }
            Judgment::AccuseRecent(span, why) => {
                ctx.counters().add(Counter::Leader, "accused");
                tracing::warn!("this node asks for another leader: {why}");
                self.accusations.lock().accuse_recent(*span, why, view.now);
            }
            _ => {}
        }
        verdict
    }

    /// Reports that a leader has withheld an observation.
    pub fn accuse(&self, node: NodeId, why: &str) {
        self.report(Evidence::HeldObservation(node, why));
    }

    pub fn is_auditor(&self) -> bool {
        self.ctx.ledger.read(|state| state.voters.len() > 2 && state.voters.contains(&self.ctx.identity.node))
    }

    /// Whether this node is ready to abandon `leader`, or is not following it. Not following counts as opposition: otherwise a leader could
    /// cut off some voters, and the remaining ones would never form a majority against it.
    pub fn opposes(&self, requester: NodeId, leader: NodeId) -> bool {
        self.accusations.lock().record_opposition(requester, leader, self.ctx.now());
        let is_suspended = self.accusations.lock().suspended().contains(&leader);
        is_suspended || self.may_abandon(leader) || !self.ctx.group.follows(leader)
    }

    /// Whether this node currently has no health issue that would prevent it from leading.
    pub fn is_healthy(&self) -> bool {
        self.own.lock().issue.is_none()
    }

    pub fn accuses(&self, node: NodeId) -> bool {
        self.accusations.lock().reason(node).is_some()
    }

    /// Whether this node is ready to abandon an accused leader that has not stepped down. False while this node is unhealthy itself,
    /// because the leader may have no successor.
    fn may_abandon(&self, leader: NodeId) -> bool {
        self.is_healthy() && self.accusations.lock().is_defiant(leader)
    }

    fn reason_against(&self, node: NodeId) -> Option<String> {
        self.accusations.lock().reason(node).map(str::to_owned)
    }

    /// Records the outcome of a chain read. A node whose reads fail for several seconds reports itself as unhealthy.
    pub fn record_read(&self, reading: ChainRead, failure: Option<&str>) {
        if self.own.lock().record_read(reading, failure, self.ctx.now()) {
            tracing::warn!("this node cannot read the chain data that tasks need: {}", failure.unwrap_or_default());
            self.changed.notify_one();
        }
    }

    /// The majority's Unix time in milliseconds. None while the clocks are in dispute.
    pub fn agreed_time(&self) -> Option<u64> {
        self.clocks.unix_ms(self.ctx.env.clock.as_ref())
    }

    /// Checks whether this node's clock is wrong.
    pub async fn compare_clocks(&self) {
        let ctx = &self.ctx;
        let (up, down) = ctx.ledger.read(|state| {
            let is_up = |voter: &&NodeId| state.members.get(voter).is_some_and(|member| !member.down);
            // Members of a new cluster become voters only some time after joining. Until then, one wrong clock would be the majority.
            let lacks_voters = state
                .settings
                .as_ref()
                .is_some_and(|settings| state.voters.len() < settings.max_voters.min(3) as usize);
            let is_asked = |node: &&NodeId| {
                can_call(state, ctx.identity.node, **node) && (lacks_voters || state.voters.contains(node))
            };
            let others = state.members.keys().filter(is_asked);
            // If all other voters are marked as down and this node leads, some of them must still be replying. Poll them all in that case,
            // instead of relying on the local clock.
            let any_up = others.clone().any(|voter| is_up(&voter));
            others.partition::<Vec<NodeId>, _>(|voter| !any_up || is_up(voter))
        });
        self.clocks.compare(ctx.env.clock.as_ref(), &ctx.group, up, down).await;
    }

    /// The problems that prevent this node from doing its work. Polls the voters and some learners, which takes up to a second.
    pub async fn problems(&self) -> Vec<String> {
        self.ping_members().await;
        let ctx = &self.ctx;
        let own = self.ctx.identity.node;
        let now = self.ctx.now();
        let mut problems = Vec::new();
        let voters = ctx.ledger.read(|state| state.voters.clone());
        let reached = self.contacts.reached(own, &voters);
        let leadership = *ctx.group.leadership().borrow();
        let silence = *self.silence.borrow();
        if let Some(why @ Silence::Unreachable(_)) = silence {
            problems.push(why.to_string());
        } else if reached < majority(voters.len()) {
            let remedy = "start the others, or give their addresses in `raft-urls` if they have new ones. If their disks are lost, \
                        the cluster has permanently lost its majority: see `eigenshift cluster recover --help`";
            problems.push(format!(
                "it reaches {reached} of {} voters, and more than half must agree: {remedy}",
                voters.len()
            ));
        } else if leadership.leader.is_none() {
            problems.push("the cluster currently has no leader".to_owned());
        } else if leadership.leader == Some(own) && !leadership.ready {
            problems.push("it was elected to lead, but a majority of voters has not confirmed it".to_owned());
        } else {
            problems.extend(silence.map(|why| why.to_string()).or_else(|| inbound::describe_stall(ctx)));
        }
        problems.extend(self.outbound_only_error.lock().clone());
        let complaint = self.clocks.complaint(ctx.env.clock.as_ref());
        let issue = self.own.lock().issue;
        let is_already_described = |issue: &HealthIssue| *issue == HealthIssue::WrongClock && complaint.is_some();
        problems.extend(issue.filter(|issue| !is_already_described(issue)).map(|issue| issue.to_string()));
        problems.extend(complaint);
        // Some chains produce blocks only on demand, so an old head is a fault only if others have newer blocks.
        let head = ctx.chain.heads().borrow().block.number;
        let age = self.own.lock().head_age(now);
        let is_stale = age >= STALE_HEAD_AGE && self.poll_majority_head().await.is_some_and(|majority| majority > head);
        // Failing to reach a member that is down or has left does not count as a problem of this node.
        let up = ctx
            .ledger
            .read(|state| state.members.iter().filter(|(_, member)| !member.down).map(|(node, _)| *node).collect());
        problems.extend(self.own.lock().problems(&up, is_stale, now));
        problems
    }

    /// Pings the voters and some learners, if this node can call them. The learners stay the same, because slowness shows only
    /// over several replies.
    async fn ping_members(&self) {
        let ctx = &self.ctx;
        let own = ctx.identity.node;
        let members: Vec<NodeId> = ctx
            .ledger
            .read(|state| sample(state, own, 0).into_iter().filter(|node| can_call(state, own, *node)).collect());
        let pings = members.into_iter().map(async |node| {
            let start = ctx.now();
            let round_trip = async {
                let reply = peers::ask_within::<messages::Applied>(&ctx.group, node, &(), messages::PING_TIMEOUT).await;
                peers::has_replied(&reply).then(|| ctx.now().saturating_sub(start))
            };
            let disk =
                async { peers::ask::<messages::Disk>(&ctx.group, node, &()).await.ok().map(Duration::from_millis) };
            let (round_trip, disk) = futures::join!(round_trip, disk);
            (node, round_trip.map(|round_trip| Latency { round_trip, disk: disk.unwrap_or_default() }))
        });
        let results = join_all(pings).await.into_iter().collect();
        self.contacts.note(&results, ctx.now());
    }
}
impl Subscriber for Health {
    fn on_event(&self, event: Event<'_>, clock: &dyn Clock) {
        match event {
            Event::Signed { task, responses, is_new: true } => {
                responses.iter().for_each(|response| self.outvoted.note_computed(task, response));
            }
            Event::Unreachable { aggregator } => self.own.lock().record_delivery(aggregator, false, clock.monotonic()),
            Event::Delivered { aggregator, is_reachable, .. } => {
                self.own.lock().record_delivery(aggregator, is_reachable, clock.monotonic());
            }
            Event::AttemptEnded { task, .. } => {
                if let Some(loss) = self.outvoted.loss(task, self.ctx.service.service_manager) {
                    self.ctx.counters().add(Counter::Outvoted, loss.kind());
                    self.outvoted.warn(loss, &self.ctx.chain.endpoints(), clock.monotonic());
                }
            }
            _ => {}
        }
    }
}
