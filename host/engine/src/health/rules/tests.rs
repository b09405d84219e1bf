use super::*;

const LEADER: NodeId = NodeId(2);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// A healthy voter with the default timeouts.
fn voter() -> View {
    View {
        now: seconds(1000),
        timeouts: Timeouts::default(),
        leads: false,
        is_auditor: true,
        is_healthy: true,
        fees_calm_for: Duration::MAX,
    }
}

fn event(is_repeat: bool) -> Work<'static> {
    Work::Event { block: BlockRef::default(), is_repeat }
}

fn overdue(work: Work<'_>) -> Evidence<'_> {
    Evidence::Outstanding(work, Deadline::due(seconds(30), voter().now), None)
}

fn standstill(stalled_for: u64, is_transfer_due: bool, policy: Policy, slow_time: u64) -> Evidence<'static> {
    Evidence::Standstill {
        leader: LEADER,
        stalled_for: seconds(stalled_for),
        is_transfer_due,
        policy: Some(policy),
        slow_time: seconds(slow_time),
    }
}

#[test]
fn each_kind_of_work_has_its_timeout_and_its_reason() {
    let event_reason = format!("an event in block {} has no task", BlockRef::default());
    for (work, timeout, span, why) in [
        (event(false), 30, 30, event_reason.as_str()),
        (Work::Timer("tick"), 60, 60, "the timer \"tick\" has not fired"),
        (Work::Schedule("daily"), 60, 60, "the schedule \"daily\" has not fired"),
        (Work::Result(7), 60, 60, "task 7 has had no result for 60 s"),
        (Work::Expiry(7), 30, 30, "task 7 has expired but is still open"),
        (Work::Complaint(7), 120, 120, "the complaint about task 7 has had no effect"),
        (Work::WrongPlan, 60, 60, "it has planned a transaction for a slot that needs a task"),
        (Work::Sweep, 600, 60, "the sweep of earlier events has stalled for ten minutes"),
    ] {
        let deadline = Deadline::after(work.timeout(&Timeouts::default()), Duration::ZERO);
        let at =
            |now: u64| verdict(Evidence::Outstanding(work, deadline, None), &View { now: seconds(now), ..voter() });
        assert_eq!(at(timeout - 1), Judgment::Postpone(deadline), "{work:?}");
        assert_eq!(at(timeout), Judgment::AccuseRecent(seconds(span), why.to_owned()));
    }
}

#[test]
fn role_health_and_fees_decide_which_evidence_counts() {
    let views = [
        voter(),
        View { leads: true, ..voter() },
        View { is_auditor: false, ..voter() },
        View { is_healthy: false, ..voter() },
        View { fees_calm_for: seconds(59), ..voter() },
    ];
    for (evidence, expected) in [
        (Evidence::Forgeries(LEADER, MAX_FORGERIES - 1), [false; 5]),
        (Evidence::Forgeries(LEADER, MAX_FORGERIES), [true; 5]),
        (Evidence::HeldObservation(LEADER, "why"), [true; 5]),
        (Evidence::NeglectedRetry("task 7".to_owned()), [true, true, true, true, false]),
        (standstill(600, false, Policy::AfterTask, 0), [true, false, true, true, false]),
        (standstill(60, true, Policy::AfterTask, 0), [true, false, true, true, true]),
        (overdue(event(false)), [true, false, false, true, false]),
        (overdue(event(true)), [false; 5]),
        (overdue(Work::Sweep), [true, true, true, false, false]),
    ] {
        let counts = |view: &View| !matches!(verdict(evidence.clone(), view), Judgment::Dismiss | Judgment::Forget);
        assert_eq!(views.each_ref().map(counts), expected, "{evidence:?}");
    }
}

#[test]
fn a_long_call_postpones_an_accusation_until_it_must_have_ended() {
    let calls = Some((Excuse { is_asked: true, is_busy: false }, seconds(20)));
    let judge = |deadline: Deadline| {
        verdict(Evidence::Outstanding(event(false), deadline, calls), &View { now: deadline.at, ..voter() })
    };
    let Judgment::Postpone(later) = judge(Deadline::after(seconds(30), Duration::ZERO)) else { panic!("not excused") };
    assert_eq!(later.at, seconds(50));
    assert!(matches!(judge(later), Judgment::AccuseRecent(..)));
}

#[test]
fn an_unverified_task_counts_after_30_seconds_unless_the_endpoint_is_behind() {
    let accuse = || Judgment::Accuse(LEADER, "task 7 is not valid: why".to_owned());
    for (waited, is_behind, expected) in [
        (None, None, accuse()),
        (Some(29), None, Judgment::Dismiss),
        (Some(30), None, Judgment::CheckEndpoint),
        (Some(30), Some(true), Judgment::Dismiss),
        (Some(30), Some(false), accuse()),
    ] {
        let unverified_for = waited.map(seconds);
        let evidence = Evidence::InvalidTask { creator: LEADER, task: 7, why: "why", unverified_for, is_behind };
        assert_eq!(verdict(evidence, &voter()), expected);
    }
}

#[test]
fn a_leader_has_a_minute_for_a_transfer_and_ten_minutes_or_two_intervals_for_a_task() {
    for (is_transfer_due, policy, slow_time, expected) in [
        (true, Policy::Sticky, 0, Some(1)),
        (false, Policy::AfterTask, 0, Some(10)),
        (false, Policy::AfterTask, 300, Some(15)),
        (false, Policy::IntervalMs(60_000), 0, Some(10)),
        (false, Policy::IntervalMs(3_600_000), 0, Some(120)),
        (false, Policy::Sticky, 0, None),
    ] {
        let after = |minutes: u64| verdict(standstill(minutes * 60, is_transfer_due, policy, slow_time), &voter());
        assert_eq!((0..1000_u64).find(|minutes| after(*minutes) != Judgment::Dismiss), expected, "{policy:?}");
        assert_eq!(after(1000) == Judgment::Abandon, is_transfer_due);
    }
}
