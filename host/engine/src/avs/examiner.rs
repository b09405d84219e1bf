//! Collects what [`diagnose`] needs: the ledger's open questions, this node's findings, and the members' reports.
//!
//! Members are asked only while somebody looks at this node and a question is held up, so a healthy cluster pays nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::refusal::Blocker;
use eigenshift_engine_diagnosis::answers::Answer;
use eigenshift_engine_diagnosis::causes::{Cause, DiagnosisGroup, Party};
use eigenshift_engine_diagnosis::findings::{Fault, NodeReport, Report};
use eigenshift_engine_diagnosis::rules::{Case, Circumstances, Pace, Roster, Seat, SharedDiagnosis, Stage, diagnose};
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::queue::{QuestionId, Waiting};
use eigenshift_ledger::{Member, Phase, State, Task, TriggerId, majority};
use eigenshift_types::{Address, B256, CollectTree, NodeId, Quorums, TaskIndex};
use futures::future::join_all;

use super::AvsHandle;
use crate::context::fees::nobody_can_pay;
use crate::context::refusals::Refusal;
use crate::peers::bodies::{MAX_REPORTS, Reports};
use crate::peers::{self, messages};
use crate::rpc::requests::RequestError;
use crate::tasks::create::RECENT_STATE_BLOCKS;

/// A first attempt gets this long before its failures count.
const FRESH_PERIOD: Duration = Duration::from_secs(2);
/// A new bundle gets this long to create the tasks of the events that wait.
const ACTIVATION_GRACE_MS: u64 = 30_000;
/// In a large cluster, fewer questions are asked about, so that one round has at most this many reports.
const MAX_ROUND_REPORTS: usize = 8192;
/// Minimum time between two rounds of requests.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// A round asks all members, so a large cluster has fewer rounds: a node sends at most ten requests a second on average.
const ROUND_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(100);
/// Reports are ignored once the next round has been due for this long.
const ROUND_LIFETIME: Duration = Duration::from_secs(18);

/// The other members' replies to one round of requests.
#[derive(Default)]
pub(super) struct Round {
    /// When the next round may begin (monotonic). None before the first round.
    next_at: Option<Duration>,
    /// The reports describe the bundles of this value of [`State::activations`].
    activations: u64,
    nodes: BTreeMap<NodeId, NodeReport>,
    pub questions: BTreeMap<TriggerId, BTreeMap<NodeId, Report>>,
    /// What the reports showed, by the ledger's reason. It stands in for the questions that did not fit into the round.
    precedents: BTreeMap<String, SharedDiagnosis>,
}

/// A question, slot or request that the ledger lists as unanswered.
pub(super) struct Open<'a> {
    pub trigger: TriggerId,
    /// None for a slot or request.
    pub id: Option<QuestionId>,
    pub task: Option<&'a Task>,
    /// None during the first attempt.
    pub waiting: Option<&'a Waiting>,
    /// The timestamp of its block.
    pub time: u64,
}

impl<'a> Open<'a> {
    /// All of them, oldest first.
    pub fn all(state: &'a State, chain_id: u64) -> Vec<Self> {
        let waiting = |trigger, id, waiting: &'a Waiting| {
            let task = waiting.task.and_then(|index| state.tasks.get(&index));
            Self { trigger, id, task, waiting: Some(waiting), time: waiting.time }
        };
        let events = state.queue.waiting.iter().map(|(id, known)| waiting(id.trigger(chain_id), Some(*id), known));
        let others = state.queue.durable.retries.iter().map(|(trigger, known)| waiting(trigger.clone(), None, known));
        let is_first = |task: &&Task| match task.question_id() {
            Some(id) => !state.queue.waiting.contains_key(&id),
            None => !state.queue.durable.retries.contains_key(&task.trigger),
        };
        let first = state.unsettled_tasks().filter(is_first).map(|task| Self {
            trigger: task.trigger.clone(),
            id: task.question_id(),
            task: Some(task),
            waiting: None,
            time: task.spec.reference_time,
        });
        let mut all: Vec<Self> = events.chain(others).chain(first).collect();
        all.sort_by_key(|open| (open.time, open.id.map(|id| id.position)));
        all
    }

    /// `BLOCK:LOG_INDEX`, or the task's index. A request's idempotency key is not public.
    pub fn name(&self) -> String {
        self.id.map_or_else(|| self.index().unwrap_or_default().to_string(), |id| id.to_string())
    }

    /// How a request to another member names it: an event needs its block's number, too.
    pub fn subject(&self) -> (TriggerId, u64) {
        (self.trigger.clone(), self.id.map_or(0, |id| id.position.block))
    }

    pub fn index(&self) -> Option<TaskIndex> {
        self.task.map(|task| task.spec.index)
    }

    pub fn attempts(&self) -> u32 {
        self.waiting.map_or(0, |waiting| waiting.attempts)
    }

    pub fn is_running(&self) -> bool {
        self.task.is_some_and(Task::is_unsettled)
    }

    fn stage(&self) -> Stage {
        let Some(task) = self.task else { return Stage::Creation };
        let aggregator = task.aggregator;
        if task.phase == Phase::Submitting || task.disputed {
            Stage::Sent { aggregator }
        } else if task.certificates.len() >= task.spec.keys_expected as usize {
            Stage::Certified { aggregator }
        } else {
            Stage::Signing
        }
    }
}

/// What this node knows outside the ledger. Some of it cannot be read during a ledger read.
pub(super) struct LocalState {
    report: NodeReport,
    round: Arc<Round>,
    /// Set if the endpoints lack old state: the questions before this block need it.
    pruned_before: Option<u64>,
    /// Whether the active bundle is so new that it may not have seen every waiting event.
    is_just_activated: bool,
}

impl LocalState {
    fn reaches(&self, avs: &AvsHandle, node: NodeId) -> bool {
        node == avs.ctx.identity.node || avs.health.contacts.is_responsive(node) || self.round.nodes.contains_key(&node)
    }
}

/// An operator set's digest, and the numbers and thresholds of the quorums.
type Terms<'a> = (B256, &'a [u8], &'a [u8]);

/// Diagnoses the questions of one ledger state.
pub(super) struct Examiner<'a> {
    avs: &'a AvsHandle,
    state: &'a State,
    local: &'a LocalState,
    circumstances: Circumstances,
    /// The questions that this node's signing guard holds up.
    guarded: BTreeMap<TaskIndex, Blocker>,
    rosters: BTreeMap<Terms<'a>, Roster<'a>>,
}

fn sender_fault(issue: HealthIssue) -> Option<Fault> {
    let cause = if issue == HealthIssue::NoFunds { Cause::NoFunds } else { Cause::CannotSend };
    issue.prevents_payment().then(|| Fault::new(cause, issue.describe()))
}

impl<'a> Examiner<'a> {
    pub fn new(avs: &'a AvsHandle, state: &'a State, local: &'a LocalState) -> Self {
        let own = avs.ctx.identity.node;
        let reached = state.voters.iter().filter(|node| local.reaches(avs, **node)).count();
        // During a leadership transfer, there is briefly none.
        let knows_leader = avs.ctx.group.leadership().borrow().leader.is_some() || state.rotation.due.is_some();
        let circumstances = Circumstances {
            own,
            has_leader: knows_leader && avs.ctx.group.stall().is_none() && reached >= majority(state.voters.len()),
            senders: BTreeMap::new(),
            nobody_can_pay: nobody_can_pay(state),
            window_ms: state.settings.as_ref().map_or(0, |settings| settings.window_ms),
        };
        let guarded = avs.ctx.refusals.blocked.list(state).into_iter();
        let guarded = guarded.map(|(task, blocker)| (task.spec.index, blocker)).collect_tree();
        let mut examiner = Self { avs, state, local, circumstances, guarded, rosters: BTreeMap::new() };
        let senders = state.members.iter().filter(|(_, member)| !member.down).filter_map(|(node, member)| {
            let reported = examiner.node_report(*node).and_then(|report| report.sender.clone());
            Some((*node, reported.or_else(|| sender_fault(*member.obstacles.get(node)?))?))
        });
        examiner.circumstances.senders = senders.collect_tree();
        examiner
    }

    fn node_report(&self, node: NodeId) -> Option<&'a NodeReport> {
        if node == self.circumstances.own { Some(&self.local.report) } else { self.local.round.nodes.get(&node) }
    }

    /// Why a member responds to no question.
    fn outage_of(&self, node: NodeId, member: &Member) -> Option<Fault> {
        let is_other = node != self.circumstances.own;
        if is_other && (member.down || !self.local.reaches(self.avs, node)) {
            return Some(Fault::new(Cause::OperatorsDown, ""));
        }
        if let Some(fault) = self.node_report(node).and_then(|report| report.bundle.clone()) {
            return Some(fault);
        }
        let issue = *member.obstacles.get(&node)?;
        let description = issue.describe();
        match issue {
            HealthIssue::NoBundle => {
                let reports = self.state.bundle_reports.get(&self.state.bundle);
                let why = reports.and_then(|reports| reports.waiting.get(&node).or(reports.refused.get(&node)));
                Some(Fault::new(Cause::Unapproved, why.map_or(description, String::as_str)))
            }
            HealthIssue::ChainSilent | HealthIssue::ChainBehind => Some(Fault::new(Cause::Endpoint, description)),
            _ => None,
        }
    }

    /// The latest operator set stands in for a question without a task, or whose set the ledger has dropped.
    fn terms_of(&self, task: Option<&'a Task>) -> Option<(B256, &'a Quorums)> {
        let state = self.state;
        let own = task.map(|task| (task.spec.set_digest, &task.spec.quorums));
        own.filter(|(set, _)| state.sets.contains_key(set))
            .or_else(|| Some((state.latest_set?, &state.settings.as_ref()?.quorums)))
    }

    /// Builds the roster of a task once, and returns its key.
    fn prepare_roster(&mut self, task: Option<&'a Task>) -> Option<Terms<'a>> {
        let (digest, quorums) = self.terms_of(task)?;
        let terms = (digest, quorums.numbers.as_slice(), quorums.thresholds.as_slice());
        if !self.rosters.contains_key(&terms) {
            let set = self.state.sets.get(&digest)?;
            let members: BTreeMap<Address, _> =
                self.state.members.iter().map(|(node, member)| (member.operator(), (*node, member))).collect_tree();
            let seats = set.operators.iter().map(|record| {
                let member = members.get(&record.address);
                let outage = member.and_then(|(node, member)| self.outage_of(*node, member));
                let stake = record.stakes.first().zip(set.quorums.first());
                let stake_percent = stake.map(|(stake, quorum)| stake.percent_of(quorum.total_stake));
                Seat { record, stake_percent, node: member.map(|(node, _)| *node), outage }
            });
            let roster = Roster::new(self.circumstances.own, set, quorums, seats.collect());
            self.rosters.insert(terms, roster);
        }
        Some(terms)
    }

    /// The operators of a task, or else those of the next one.
    pub fn roster(&mut self, task: Option<&'a Task>) -> Option<&Roster<'a>> {
        let terms = self.prepare_roster(task)?;
        self.rosters.get(&terms)
    }

    /// What would hold up any new question.
    pub fn outage(&mut self) -> Option<SharedDiagnosis> {
        let terms = self.prepare_roster(None);
        self.circumstances.outage(terms.and_then(|terms| self.rosters.get(&terms)))
    }

    pub fn blocker(&self, open: &Open<'_>) -> Option<Blocker> {
        self.guarded.get(&open.index()?).copied()
    }

    pub fn own_report(&self, open: &Open<'_>) -> Report {
        let ctx = &self.avs.ctx;
        let bundle = open.task.map_or(self.state.bundle, |task| task.spec.bundle_digest);
        let mut report = ctx.diagnosis.findings.report(&open.trigger, bundle, ctx.now());
        if let Some(task) = open.task.filter(|task| task.is_live() && open.stage() == Stage::Signing)
            && let Answer::Signed { refused: Some(why), .. } = ctx.diagnosis.answers.get(task.spec.index)
        {
            report.response = Some(Fault::new(Cause::Undelivered, &why));
        }
        if let Some(blocker) = self.blocker(open) {
            report.response = Some(match blocker {
                Blocker::OtherAnswer(bundle) | Blocker::OldAnswer(bundle) => {
                    Fault::new(Cause::LockedAnswer, &format!("{blocker}; that bundle is {bundle}"))
                }
                Blocker::LostGuard => Fault::new(Cause::LostGuard, &blocker.to_string()),
                Blocker::IndexTaken => Fault::new(Cause::IndexTaken, &blocker.to_string()),
            });
        }
        // A plugin may pass a failed read on as its own error.
        let block = open.id.map(|id| id.position.block).or(open.task.map(|task| task.spec.reference_block.number));
        if block.zip(self.local.pruned_before).is_some_and(|(block, recent)| block < recent) {
            let faults = [&mut report.response, &mut report.creation, &mut report.submission].into_iter().flatten();
            for fault in faults.filter(|fault| matches!(fault.cause, Cause::Endpoint | Cause::PluginError)) {
                fault.cause = Cause::PrunedState;
            }
        }
        report
    }

    fn pace(&self, open: &Open<'_>) -> Pace {
        let ctx = &self.avs.ctx;
        let Some(task) = open.task.filter(|task| task.is_unsettled()) else {
            let is_untried =
                open.task.map_or(self.local.is_just_activated, |task| task.spec.bundle_digest != self.state.bundle);
            return if is_untried { Pace::Superseded } else { Pace::Waiting };
        };
        let age = ctx.age(task.id());
        let overtime = age.saturating_sub(Duration::from_millis(self.circumstances.window_ms));
        let usual = if open.attempts() > 1 { FRESH_PERIOD } else { ctx.timeouts.idle_after };
        // Long calls may queue for any time, and a certified answer may wait for its batch.
        let has_usual_time = ctx.extra_time(task.spec.bundle_digest).is_zero() && open.stage() == Stage::Signing;
        if open.attempts() == 0 && age < FRESH_PERIOD {
            Pace::Fresh
        } else if has_usual_time && overtime >= usual {
            Pace::Late
        } else {
            Pace::Running
        }
    }

    pub fn verdict(&mut self, open: &Open<'a>) -> SharedDiagnosis {
        let terms = self.prepare_roster(open.task);
        let unlock = self.blocker(open).map(|blocker| blocker.remedy(self.state.bundle));
        let nobody = BTreeMap::new();
        let case = Case {
            stage: open.stage(),
            pace: self.pace(open),
            roster: terms.and_then(|terms| self.rosters.get(&terms)),
            own: &self.own_report(open),
            unlock: unlock.as_deref(),
            others: self.local.round.questions.get(&open.trigger).unwrap_or(&nobody),
            reason: open.waiting.map_or("", |waiting| &waiting.reason),
            is_invalid: open.id.is_some() && self.avs.ctx.refusals.get(&open.trigger) == Some(Refusal::Invalid),
        };
        let verdict = diagnose(&self.circumstances, &case);
        let is_unexplained = verdict.fault.cause == Cause::Unknown && case.others.is_empty();
        self.local.round.precedents.get(case.reason).filter(|_| is_unexplained).cloned().unwrap_or(verdict)
    }
}

/// Counts questions by cause and party. They must be added oldest first.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<(Cause, Party), DiagnosisGroup>);

impl Groups {
    pub fn add(
        &mut self,
        verdict: &SharedDiagnosis,
        count: usize,
        age_seconds: u64,
        name: impl FnOnce() -> Option<String>,
    ) {
        let new = || DiagnosisGroup { diagnosis: verdict.describe(), count: 0, oldest: name(), oldest_age_seconds: 0 };
        let group = self.0.entry((verdict.fault.cause, verdict.party)).or_insert_with(new);
        group.count += count;
        group.oldest_age_seconds = group.oldest_age_seconds.max(age_seconds);
    }

    /// Incidents first, largest first. An unknown cause says least.
    pub fn sorted(self) -> Vec<DiagnosisGroup> {
        let mut groups: Vec<_> = self.0.into_values().collect();
        groups.sort_by_key(|group| {
            let cause = group.diagnosis.cause;
            Reverse((cause.is_incident(), cause != Cause::Unknown, group.count))
        });
        groups
    }
}

impl AvsHandle {
    /// Do not call it during a ledger read.
    pub(super) fn local_state(&self, round: Option<Arc<Round>>) -> LocalState {
        let ctx = &self.ctx;
        let (active, activations) = self.read(|state| (state.bundle, state.activations));
        let wait = self.bundles.waiting.lock().get(active).filter(|_| ctx.versions().get(active).is_none());
        let sender = self.funds.unpaid().map(|why| Fault::new(why.cause(), &why.to_string()));
        let is_current = |round: &Arc<Round>| {
            round.activations == activations && round.next_at.is_some_and(|at| ctx.now() < at + ROUND_LIFETIME)
        };
        let head = ctx.chain.heads().borrow().block.number;
        LocalState {
            report: NodeReport { bundle: wait.map(|wait| wait.fault()), sender },
            round: round.or_else(|| Some(self.round.lock().clone()).filter(is_current)).unwrap_or_default(),
            is_just_activated: self.times.since_swap(ctx.now()).is_some_and(|ms| ms < ACTIVATION_GRACE_MS),
            pruned_before: self.queue.unreadable_block().map(|_| head.saturating_sub(RECENT_STATE_BLOCKS)),
        }
    }

    /// Serves another member's request for this node's findings.
    pub(super) fn own_reports(&self, asked: &[(TriggerId, u64)]) -> Result<Reports, RequestError> {
        if asked.len() > MAX_REPORTS {
            return Err(RequestError::not_now(format_args!("ask about at most {MAX_REPORTS} questions at once")));
        }
        let local = self.local_state(Some(Arc::default()));
        let questions = self.read(|state| {
            let examiner = Examiner::new(self, state, &local);
            let running: BTreeMap<_, _> = state.unsettled_tasks().map(|task| (&task.trigger, task)).collect_tree();
            let report = |(trigger, block): &(TriggerId, u64)| {
                let id = QuestionId::of_trigger(trigger, *block);
                let waiting = id.map_or(state.queue.durable.retries.get(trigger), |id| state.queue.waiting.get(&id));
                let task = running.get(trigger).copied().or_else(|| state.tasks.get(&waiting?.task?));
                examiner.own_report(&Open { trigger: trigger.clone(), id, task, waiting, time: 0 })
            };
            asked.iter().map(report).collect()
        });
        // The text has this operator's balance or limits, which other members would publish.
        let sender = local.report.sender.map(|fault| Fault::new(fault.cause, ""));
        Ok(Reports { node: NodeReport { sender, bundle: local.report.bundle }, questions })
    }

    /// Asks the members that are up.
    pub(super) async fn ask_members(&self, asked: Vec<(TriggerId, u64)>) -> Round {
        let ctx = &self.ctx;
        let (members, activations): (Vec<NodeId>, u64) = self.read(|state| {
            let up = state.members.iter().filter(|(node, member)| **node != ctx.identity.node && !member.down);
            (up.map(|(node, _)| *node).collect(), state.activations)
        });
        let interval = ROUND_INTERVAL_PER_MEMBER.saturating_mul(u32::try_from(members.len()).unwrap_or(u32::MAX));
        let mut round =
            Round { next_at: Some(ctx.now() + interval.max(ROUND_INTERVAL)), activations, ..Round::default() };
        let replies = join_all(members.iter().map(|node| peers::ask::<messages::Findings>(&ctx.group, *node, &asked)));
        for (node, reply) in members.iter().zip(replies.await) {
            let Ok(reply) = reply else { continue };
            round.nodes.insert(*node, reply.node);
            for ((trigger, _), report) in asked.iter().zip(reply.questions) {
                round.questions.entry(trigger.clone()).or_default().insert(*node, report);
            }
        }
        round
    }

    /// Asks the members about the oldest and the newest questions that are held up, for the diagnoses in
    /// [`AvsHandle::status`]. Takes up to a second, and does nothing if it ran recently.
    #[eigenshift_env::boxed]
    pub async fn refresh_diagnosis(&self) {
        let _only_one = self.round_lock.lock().await;
        if self.round.lock().next_at.is_some_and(|at| self.ctx.now() < at) {
            return;
        }
        let local = self.local_state(None);
        let asked = self.read(|state| {
            let mut examiner = Examiner::new(self, state, &local);
            let mut held_up = Open::all(state, self.ctx.service.chain_id);
            held_up.retain(|open| !matches!(examiner.pace(open), Pace::Fresh | Pace::Superseded));
            let half = (MAX_ROUND_REPORTS / state.members.len().max(1)).clamp(2, MAX_REPORTS) / 2;
            if held_up.len() > 2 * half {
                held_up.drain(half..held_up.len() - half);
            }
            let asked: Vec<_> = held_up.iter().map(Open::subject).collect();
            (!asked.is_empty() || examiner.outage().is_some()).then_some(asked)
        });
        let mut round = match asked {
            Some(asked) => Arc::new(self.ask_members(asked).await),
            None => Arc::default(),
        };
        if !round.questions.is_empty() {
            let precedents = self.precedents(&self.local_state(Some(Arc::clone(&round))));
            if let Some(round) = Arc::get_mut(&mut round) {
                round.precedents = precedents;
            }
        }
        *self.round.lock() = round;
    }

    fn precedents(&self, local: &LocalState) -> BTreeMap<String, SharedDiagnosis> {
        self.read(|state| {
            let mut examiner = Examiner::new(self, state, local);
            let mut asked = Open::all(state, self.ctx.service.chain_id);
            asked.retain(|open| local.round.questions.contains_key(&open.trigger));
            let precedents = asked.iter().filter_map(|open| {
                let verdict = SharedDiagnosis { is_confirmed: false, ..examiner.verdict(open) };
                (verdict.party == Party::Team).then_some((open.waiting?.reason.clone(), verdict))
            });
            precedents.collect_tree()
        })
    }
}
