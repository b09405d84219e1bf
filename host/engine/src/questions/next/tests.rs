use eigenshift_ledger::queue::{Closed, Closing, Position, Waiting};
use eigenshift_ledger::{Settings, TriggerId};
use eigenshift_testing::ledger::{Sim, block};
use eigenshift_types::{B256, Outcome};

use super::*;
use crate::context::sightings::FinalEnds;
use crate::questions::finality::Finality;
use crate::questions::state::{Proposal, Report, Start};

const SECOND: Duration = Duration::from_secs(1);
const DAY_SECONDS: u32 = 86_400;
const EXPIRED: Phase = Phase::Closed(Outcome::Expired);

/// How the node's plugin fails on each question.
type Refusals = fn(QuestionId) -> Option<Refusal>;

fn id(number: u32) -> QuestionId {
    QuestionId { position: Position { block: 10, log_index: number }, block_hash: B256::ZERO, tx: B256::ZERO }
}

fn event(number: u32) -> Subject {
    Subject::Event(id(number))
}

fn defer(number: u32) -> QueueChange {
    QueueChange::Defer { id: id(number), time: 0, reason: "why".to_owned() }
}

fn slot() -> TriggerId {
    TriggerId::Timer { name: "timer".to_owned(), start: 0 }
}

fn request() -> TriggerId {
    TriggerId::Request { key: "application/1".to_owned() }
}

/// A node and its ledger. All questions were asked at time 0, and have a day.
struct Node {
    state: State,
    local: LocalState,
    model: Task,
    now: Duration,
    leads: bool,
    reported_ends: u64,
    is_healthy: bool,
    is_contested: bool,
    extra_time: Duration,
    refusal: Refusals,
}

impl Node {
    /// A leader with this many waiting questions, which have no tasks.
    fn new(waiting: u32) -> Self {
        let mut sim = Sim::with(|settings| *settings = Settings::new(settings.registry));
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let mut model = state.tasks.remove(&0).unwrap();
        model.spec.reference_time = 0;
        state.unsettled.clear();
        state.settings.as_mut().unwrap().max_open_tasks = 256;
        state.queue.deadline_ms = u64::from(DAY_SECONDS) * 1000;
        state.queue.waiting = (0..waiting).map(|number| (id(number), Waiting::default())).collect();
        let mut local = LocalState::default();
        local.routines.extend([Routine::Cursor, Routine::Sweep].map(|routine| (routine, None)));
        let zero = Duration::ZERO;
        Self {
            state,
            local,
            model,
            now: zero,
            leads: true,
            reported_ends: 0,
            is_healthy: true,
            is_contested: false,
            extra_time: zero,
            refusal: |_| None,
        }
    }

    fn settings(&mut self) -> &mut Settings {
        self.state.settings.as_mut().unwrap()
    }

    fn plan(&mut self) -> Plan {
        let Self { now, leads, is_healthy, is_contested, extra_time, refusal, .. } = *self;
        let failure = &|task: &Task| Some((refusal(task.question_id()?)?, now));
        let head_time = now.as_secs();
        let view = View {
            now,
            leads,
            is_voter: true,
            reported_ends: self.reported_ends,
            is_healthy,
            head: 10,
            head_time,
            is_contested,
            extra_time,
            refusal: &refusal,
            failure,
        };
        next(&self.state, &view, &mut self.local)
    }

    fn at(&mut self, seconds: u32) -> Vec<Action> {
        self.now = seconds * SECOND;
        self.plan().actions
    }

    fn report(&mut self, report: Report) {
        self.local.apply(report, self.now);
    }

    /// The attempts that start at this time. Checks find nothing to close.
    fn starts(&mut self, seconds: u32) -> Vec<Subject> {
        let mut started = Vec::new();
        loop {
            let actions = self.at(seconds);
            if actions.is_empty() {
                return started;
            }
            for action in actions {
                match action {
                    Action::Attempt { subject, .. } => started.push(subject),
                    Action::Check { subject, .. } => self.report(Report::Checked(subject, None)),
                    _ => {}
                }
            }
        }
    }

    /// Like `starts`, and each attempt fails at once.
    fn fails(&mut self, seconds: u32) -> Vec<Subject> {
        let started = self.starts(seconds);
        for subject in &started {
            self.report(Report::Attempted(*subject, Start::Started));
            self.state.queue.waiting.get_mut(&subject.event().unwrap()).unwrap().attempts += 1;
        }
        started
    }

    fn trigger(&self, number: u32) -> TriggerId {
        id(number).trigger(self.state.cluster.as_ref().unwrap().service.chain_id)
    }

    fn set_task(&mut self, index: u32, trigger: TriggerId, phase: Phase) {
        let mut task = Task { trigger, phase, ..self.model.clone() };
        task.spec.index = index;
        self.state.unsettled.remove(&index);
        self.state.unsettled.extend(task.is_live().then_some(index));
        if let Some(waiting) = task.question_id().and_then(|id| self.state.queue.waiting.get_mut(&id)) {
            waiting.task = Some(index);
        }
        self.state.tasks.insert(index, task);
    }

    fn run(&mut self, number: u32) {
        self.set_task(number, self.trigger(number), Phase::Open);
    }

    fn set_retry(&mut self, index: u32, trigger: TriggerId, attempts: u32, phase: Phase) {
        self.set_task(index, trigger.clone(), phase);
        self.state.queue.durable.retries.insert(trigger, Waiting { task: Some(index), attempts, ..Waiting::default() });
    }

    fn accuses(&mut self, seconds: u32) -> bool {
        self.at(seconds).iter().any(|action| matches!(action, Action::Accuse(_)))
    }

    fn end_proposal(&mut self, routine: Routine, outcome: Proposal) {
        self.report(Report::Proposed(routine, outcome));
        self.report(Report::Finished(routine, Duration::ZERO));
    }
}

#[test]
fn the_backoff_grows_from_5_seconds_to_5_minutes() {
    let mut node = Node::new(1);
    let times: Vec<u32> = (0..2000).filter(|now| !node.fails(*now).is_empty()).collect();
    assert_eq!(times[..5], [5, 11, 18, 29, 45]);
    assert_eq!(times[times.len() - 1] - times[times.len() - 2], 301);
}

#[test]
fn a_spent_budget_or_a_long_delay_slows_retries_but_no_voter_objects() {
    let cases: [(Refusals, _); 2] = [(|_| None, 50..=80), (|_| Some(Refusal::Until(DAY_SECONDS * SECOND)), 30..=50)];
    for (refusal, expected) in cases {
        let mut leader = Node { refusal, ..Node::new(64) };
        let mut voter = Node { leads: false, ..Node::new(0) };
        let mut attempts = 0;
        for now in (0..DAY_SECONDS / 2).step_by(5) {
            attempts += leader.fails(now).len();
            voter.state.queue = leader.state.queue.clone();
            assert!(!voter.accuses(now), "{now}");
        }
        // Every five minutes would be 144 times.
        assert!(expected.contains(&(attempts / 64)), "{attempts}");
    }
}

#[test]
fn five_thousand_delayed_questions_share_one_attempt_in_five_minutes() {
    let mut node = Node { refusal: |_| Some(Refusal::Until(3600 * SECOND)), ..Node::new(5000) };
    assert_eq!([0, 299, 300, 310, 609, 610].map(|now| node.fails(now).len()), [0, 0, 1, 0, 0, 1]);
}

#[test]
fn delayed_questions_yield_to_new_ones_unless_they_succeed() {
    let mut node = Node { refusal: |_| Some(Refusal::Until(15 * SECOND)), ..Node::new(100) };
    assert_eq!([0, 14, 15].map(|now| node.fails(now).len()), [0, 0, 1]);
    let soon = |node: &mut Node| {
        node.now += SECOND / 10;
        node.plan().actions.len()
    };
    assert_eq!([(); 3].map(|()| soon(&mut node)), [0, 1, 1]);
    node.report(Report::Arriving);
    assert_eq!(soon(&mut node), 0);
    node.state.queue.waiting.remove(&id(1));
    assert_eq!(soon(&mut node), 2);
}

#[test]
fn failing_questions_share_a_trickle_of_attempts_until_an_activation() {
    let mut node = Node { refusal: |question| (question != id(99)).then_some(Refusal::Failed), ..Node::new(100) };
    assert_eq!([0, 59, 60, 64].map(|now| node.starts(now)), [vec![], vec![event(99)], vec![event(0)], vec![]]);
    node.state.activations += 1;
    assert_eq!(node.starts(64).len(), MAX_STARTING - 2);
}

#[test]
fn a_success_releases_the_questions_with_the_same_failure_only_four_times() {
    let mut node = Node { refusal: |_| Some(Refusal::Failed), ..Node::new(1) };
    let is_released = |round: u32| {
        let now = round * 8;
        node.state.queue.waiting.insert(id(1), Waiting::default());
        node.fails(now);
        node.state.queue.waiting.remove(&id(1));
        node.fails(now + 6) == [event(0)]
    };
    assert_eq!([0, 1, 2, 3, 4].map(is_released), [true, true, true, true, false]);
}

#[test]
fn a_new_questions_retry_does_not_wait_behind_an_outage_of_others() {
    let mut node = Node::new(1000);
    node.starts(0);
    node.state.queue.waiting.values_mut().for_each(|waiting| waiting.attempts += 1);
    node.state.queue.waiting.insert(id(1000), Waiting::default());
    node.starts(1);
    let mut behind_new = |now| {
        node.local.apply(Report::Arriving, now * SECOND);
        node.starts(now)
    };
    assert_eq!([behind_new(10), behind_new(11)], [[event(0)], [event(1000)]]);
    node.state.queue.waiting.remove(&id(1000));
    assert_eq!(node.starts(12).len(), MAX_STARTING - 2, "a success ends the outage");
}

#[test]
fn retries_get_half_of_the_capacity_and_a_quarter_while_new_questions_wait() {
    for (is_contested, expected) in [(false, 4), (true, 2)] {
        let mut node = Node { is_contested, ..Node::new(100) };
        node.settings().max_open_tasks = 8;
        assert_eq!([0, 5].map(|now| node.starts(now).len()), [0, expected]);
    }
}

#[test]
fn a_due_retry_reserves_capacity_even_before_this_node_leads() {
    for leads in [true, false] {
        let mut node = Node { leads, ..Node::new(1) };
        node.settings().max_open_tasks = 1;
        node.run(7);
        assert!(!node.plan().reserves_capacity);
        assert!(node.starts(5).is_empty() && node.plan().reserves_capacity);
    }
}

#[test]
fn retries_stay_spaced_when_the_leader_changes() {
    let mut node = Node { leads: false, is_contested: true, ..Node::new(2) };
    node.settings().max_open_tasks = 1;
    node.at(0);
    node.run(0);
    node.at(10);
    node.set_task(0, node.trigger(0), EXPIRED);
    node.leads = true;
    assert_eq!([70, 249, 250].map(|now| node.starts(now).len()), [0, 0, 1]);
}

#[test]
fn slots_go_before_requests_and_events() {
    let mut node = Node::new(1);
    node.set_retry(1, request(), 1, EXPIRED);
    node.set_retry(2, slot(), 1, EXPIRED);
    assert_eq!([0, 5].map(|now| node.starts(now)), [vec![], vec![Subject::Slot(2), Subject::Request(1), event(0)]]);
}

#[test]
fn an_activation_or_unlock_during_an_attempt_skips_one_backoff() {
    let fixes: [fn(&mut Node); 2] =
        [|node| node.state.activations += 1, |node| node.report(Report::RetryRequested(None))];
    for fix in fixes {
        let mut node = Node::new(0);
        node.set_retry(0, slot(), 1, Phase::Open);
        node.at(1);
        fix(&mut node);
        node.at(1);
        node.set_retry(0, slot(), 2, EXPIRED);
        assert_eq!(node.starts(1), [Subject::Slot(0)]);
        node.report(Report::Attempted(Subject::Slot(0), Start::Started));
        node.set_retry(0, slot(), 3, EXPIRED);
        assert_eq!([1, 20, 21].map(|now| node.starts(now).len()), [0, 0, 1]);
    }
}

#[test]
fn a_blocked_attempt_stays_due_and_an_observing_one_resumes_with_its_gather() {
    let mut node = Node::new(1);
    node.at(0);
    node.at(100);
    node.report(Report::Attempted(event(0), Start::Blocked(SECOND)));
    assert_eq!([100, 101].map(|now| node.starts(now).len()), [0, 1]);
    node.report(Report::Attempted(event(0), Start::Observing));
    assert_eq!(node.starts(500), []);
    node.local.observing.insert(event(0), true);
    assert_eq!(node.starts(500), [event(0)]);
}

#[test]
fn a_task_keeps_its_terms_only_at_the_third_failure_to_change_them() {
    let mut node = Node::new(1);
    node.at(0);
    for (now, may_keep_terms) in [(10, false), (20, false), (40, true)] {
        assert_eq!(node.at(now), [Action::Attempt { subject: event(0), checks_closing: true, may_keep_terms }]);
        node.report(Report::Attempted(event(0), Start::NoTerms));
    }
}

#[test]
fn a_failing_task_makes_way_only_if_other_work_waits() {
    let cases: [(Refusals, _, _); 5] = [
        (|_| Some(Refusal::Failed), false, None),
        (|_| Some(Refusal::Failed), true, Some(0)),
        (|_| Some(Refusal::Until(15 * SECOND)), true, Some(0)),
        (|_| Some(Refusal::Other), true, Some(2)),
        (|_| None, true, None),
    ];
    for (refusal, is_contested, expected) in cases {
        let mut node = Node { refusal, is_contested, ..Node::new(0) };
        node.settings().max_open_tasks = 1;
        node.run(0);
        assert_eq!((0..10).find(|now| matches!(node.at(*now)[..], [Action::EndIfStalled(_)])), expected);
    }
}

#[test]
fn a_task_is_polled_once_after_an_unlock_and_each_second_under_a_former_bundle() {
    let mut node = Node::new(0);
    node.run(0);
    let task = node.state.tasks[&0].id();
    node.report(Report::RetryRequested(None));
    assert_eq!(node.at(0), [Action::EndIfStalled(task)]);
    node.report(Report::Polled(task));
    assert_eq!(node.at(5), []);
    node.state.bundle = B256::repeat_byte(0xf1);
    assert_eq!([5, 9].map(|now| node.at(now).len()), [1, 0]);
    node.report(Report::Polled(task));
    assert_eq!([9, 10].map(|now| node.at(now).len()), [0, 1]);
}

#[test]
fn a_running_question_is_checked_on_a_hint_and_every_five_seconds_after_its_deadline() {
    let mut node = Node::new(0);
    node.run(0);
    node.report(Report::MayBeClosed(id(0)));
    node.report(Report::MayBeClosed(id(1)));
    let is_checked = |now| {
        let is_checked = node.at(now) == [Action::Check { subject: event(0), failure: None }];
        node.report(Report::Checked(event(0), None));
        is_checked
    };
    let times = [0, DAY_SECONDS - 1, DAY_SECONDS, DAY_SECONDS + 4, DAY_SECONDS + 5];
    assert_eq!(times.map(is_checked), [true, false, true, false, true]);
}

#[test]
fn a_bundles_verdict_is_declined_and_an_unrecorded_answer_needs_no_entry() {
    let state = Node::new(1).state;
    let change = |number, why: Option<Closing>| {
        checks::change_for(&state, id(number), Some(0), why.map(|why| (3, why)), Some("why".to_owned()))
    };
    assert_eq!(change(1, None), Some(defer(1)));
    assert_eq!([Closing::Answered, Closing::Gone].map(|why| change(1, Some(why))), [None, None]);
    assert_eq!(change(1, Some(Closing::Deadline)), Some(QueueChange::Close { id: id(1), why: Closing::Deadline }));
    for why in [Closing::Answered, Closing::Rejected] {
        assert!(matches!(change(0, Some(why)), Some(QueueChange::Decline { activations: 3, .. })));
    }
}

#[test]
fn without_a_deadline_a_question_gets_one_attempt_or_half_an_hour_for_its_task() {
    let mut node = Node::new(2);
    node.state.queue.deadline_ms = 0;
    node.set_task(0, node.trigger(0), EXPIRED);
    assert_eq!([0, 5].map(|now| node.starts(now)), [vec![], vec![event(1)]]);
    let is_over = |(number, now)| checks::is_over(&node.state, &id(number), 0, now);
    assert_eq!([(0, 0), (1, 1799), (1, 1800)].map(is_over), [true, false, true]);
}

#[test]
fn a_disputed_change_is_proposed_alone_and_dropped_after_five_refusals() {
    let mut node = Node::new(0);
    (0..2).for_each(|number| node.report(Report::Failed(id(number), "why".to_owned())));
    assert_eq!(node.at(0).len(), 2);
    (0..2).for_each(|number| node.report(Report::Checked(event(number), Some(defer(number)))));
    assert_eq!(node.at(0), [Action::Propose(Routine::Proposal, vec![defer(0), defer(1)])]);
    node.end_proposal(Routine::Proposal, Proposal::NotApproved);
    for (number, outcome) in [(0, Proposal::NotApproved), (1, Proposal::Committed)] {
        assert_eq!(node.at(0), [Action::Propose(Routine::SingleProposal, vec![defer(number)])]);
        node.end_proposal(Routine::SingleProposal, outcome);
    }
    for now in 1..5 {
        assert_eq!(node.at(now), [Action::Check { subject: event(0), failure: Some("why".to_owned()) }]);
        node.report(Report::Checked(event(0), Some(defer(0))));
        node.at(now);
        node.end_proposal(Routine::Proposal, Proposal::NotApproved);
    }
    assert_eq!(node.at(10), []);
}

#[test]
fn a_question_that_the_voters_keep_open_gets_its_attempt() {
    let mut node = Node::new(1);
    node.at(0);
    node.at(5);
    node.report(Report::Attempted(event(0), Start::Closing(QueueChange::Close { id: id(0), why: Closing::Gone })));
    node.at(5);
    node.end_proposal(Routine::Proposal, Proposal::NotApproved);
    assert_eq!(node.at(5), [Action::Attempt { subject: event(0), checks_closing: false, may_keep_terms: false }]);
}

#[test]
fn a_missed_event_is_recorded_only_behind_the_intake() {
    let mut node = Node::new(0);
    node.report(Report::Read(None, id(1).position));
    (0..2).for_each(|number| node.report(Report::Missed(None, id(number), String::new())));
    assert_eq!(node.at(0), [Action::Check { subject: event(0), failure: Some(String::new()) }]);
}

#[test]
fn a_slot_that_a_former_bundle_called_answered_is_checked_once_per_activation() {
    let mut node = Node::new(0);
    node.set_task(0, slot(), Phase::Closed(Outcome::answered_elsewhere()));
    node.state.former_bundles.push_back(std::mem::replace(&mut node.state.bundle, B256::repeat_byte(0xf1)));
    for (now, activations, expected) in [(0, 1, 1), (10, 1, 0), (20, 2, 1)] {
        node.state.activations = activations;
        assert_eq!(node.at(now), vec![Action::Reopen(node.model.id()); expected]);
        node.report(Report::Finished(Routine::Reopening, Duration::ZERO));
    }
}

#[test]
fn a_healthy_member_accuses_a_leader_of_ten_idle_minutes_plus_two_long_calls() {
    for (trigger, extra) in [(None, 0), (None, 900), (Some(slot()), 0), (Some(request()), 0)] {
        let mut node = Node { leads: false, extra_time: extra * SECOND, ..Node::new(u32::from(trigger.is_none())) };
        trigger.into_iter().for_each(|trigger| node.set_retry(0, trigger, 1, EXPIRED));
        let limit = 600 + 2 * extra;
        assert_eq!([0, limit - 1, limit, limit + 599].map(|now| node.accuses(now)), [false, false, true, false]);
        node.is_healthy = false;
        assert!(!node.accuses(limit + 600));
    }
}

#[test]
fn a_leader_that_retries_others_has_30_seconds_more_for_each_waiting_question() {
    let mut node = Node { leads: false, ..Node::new(100) };
    let accuses = |now| {
        node.state.queue.waiting.get_mut(&id(7)).unwrap().attempts += 1;
        node.accuses(now)
    };
    assert_eq!([0, 3599, 3600].map(accuses), [false, false, true]);
}

#[test]
fn a_leader_is_accused_after_three_consecutive_repeats_under_outdated_terms() {
    let mut node = Node { leads: false, ..Node::new(1) };
    node.set_task(0, node.trigger(0), EXPIRED);
    node.at(0);
    let accuses = |are_outdated| {
        node.state.queue.waiting.get_mut(&id(0)).unwrap().attempts += 1;
        assert_eq!(node.at(0), [Action::CheckTerms(id(0))]);
        node.report(Report::TermsChecked { id: id(0), are_outdated });
        node.report(Report::Finished(Routine::TermsCheck, Duration::ZERO));
        node.accuses(0)
    };
    assert_eq!([true, false, true, true, true].map(accuses), [false, false, false, false, true]);
}

#[test]
fn an_answer_that_the_final_chain_lacks_is_disputed_while_its_task_is_retained_and_then_reported() {
    let loss = || Action::ReportLoss(id(0));
    let cases: [(fn(&mut Node), _, _); 4] = [
        (|_| {}, Finality::Settled, vec![]),
        (|node| node.run(0), Finality::Missing, vec![]),
        (|node| node.state.tasks.clear(), Finality::Missing, vec![loss()]),
        (
            |node| node.state.queue.deadline_ms = 999,
            Finality::Missing,
            vec![Action::Dispute(0), Action::Dispute(0), loss()],
        ),
    ];
    for ((change, verdict, expected), outage) in cases.iter().flat_map(|case| [(case, 0), (case, 300)]) {
        let mut inconclusive = std::iter::repeat_n(Finality::Unknown, outage);
        let mut node = Node::new(0);
        node.at(0);
        node.set_task(0, node.trigger(0), Phase::Closed(Outcome::Finalized { tx: B256::ZERO, block: block(10) }));
        node.state.ended.push_back(0);
        node.state.ends += 1;
        node.state.queue.marks.insert(id(0).mark());
        // Somebody else's answer leaves no mark, so the cursor would find the question again.
        node.state.queue.closed.push_back(Closed { id: id(1), task: None, why: Closing::Answered });
        node.state.queue.closings += 1;
        let mut actions = node.at(0);
        assert!(matches!(&actions[..], [Action::ConfirmAnswers(answers)] if answers.len() == 2));
        change(&mut node);
        while let Some(Action::ConfirmAnswers(answers)) =
            actions.pop_if(|last| matches!(last, Action::ConfirmAnswers(_)))
        {
            let finality = inconclusive.next().unwrap_or(*verdict);
            answers.into_iter().for_each(|answer| node.report(Report::Finality(answer, finality)));
            node.report(Report::Finished(Routine::Finality, Duration::ZERO));
            actions.extend(node.at(0));
        }
        assert_eq!(actions, *expected, "after {outage} inconclusive checks");
    }
}

/// Ends the task of question `number` with a receipt.
fn mine(node: &mut Node, number: u32) {
    let outcome = Outcome::Finalized { tx: B256::ZERO, block: block(10) };
    node.set_task(number, node.trigger(number), Phase::Closed(outcome));
    node.state.ended.push_back(number);
    node.state.ends += 1;
    node.state.queue.marks.insert(id(number).mark());
}

/// Gives the oldest unconfirmed answer this verdict, and returns the actions other than further checks.
fn judge_oldest(node: &mut Node, finality: Finality, now: u32) -> Vec<Action> {
    let answers = node.local.unconfirmed.oldest().unwrap();
    node.report(Report::Finality(answers[0], finality));
    let mut actions = node.at(now);
    actions.retain(|action| !matches!(action, Action::ConfirmAnswers(_)));
    actions
}

#[test]
fn a_voter_releases_no_task_before_its_answer_is_final_even_after_a_restart() {
    let held = |ends| FinalEnds { ends, is_held: true };
    let mut node = Node::new(0);
    for number in 0..2 {
        mine(&mut node, number);
        node.at(0);
    }
    assert_eq!(node.local.unconfirmed.final_ends(0), held(0));
    judge_oldest(&mut node, Finality::Settled, 0);
    assert_eq!(node.local.unconfirmed.final_ends(0), held(1));
    assert_eq!(node.local.unconfirmed.final_ends(2), FinalEnds { ends: 2, is_held: false }, "it had to release them");

    node.reported_ends = 1;
    node.local.unconfirmed = Default::default();
    node.at(0);
    assert_eq!(node.local.unconfirmed.final_ends(1), held(1));
    judge_oldest(&mut node, Finality::Settled, 0);
    assert_eq!(node.local.unconfirmed.final_ends(1), FinalEnds { ends: 2, is_held: false });
}

#[test]
fn a_missing_answer_is_disputed_and_its_task_held_until_the_deadline() {
    let mut node = Node::new(0);
    mine(&mut node, 0);
    node.at(0);
    for hour in 0..24 {
        assert_eq!(judge_oldest(&mut node, Finality::Missing, hour * 3600), [Action::Dispute(0)]);
        assert!(node.local.unconfirmed.final_ends(0).is_held);
    }
    assert_eq!(judge_oldest(&mut node, Finality::Missing, DAY_SECONDS), [Action::ReportLoss(id(0))]);
    assert_eq!(node.local.unconfirmed.final_ends(0), FinalEnds { ends: 1, is_held: false });
}
