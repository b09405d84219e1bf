//! Cases that the tests of eigensdk's aggregation services do not have.

use super::Do::{At, Close, Forge, Outsider, Sign};
use super::Seen::{Equivocation, Expired};
use super::{COUNTED, Case, DUPLICATE, Expected, certified, run};

const EQUAL: &[&[u128]] = &[&[100], &[100], &[100], &[100]];

#[test]
fn the_integer_rule_does_not_round_up() {
    // A stake of 66 is below 67 percent, a stake of 67 is not.
    run(&Case {
        set: &[0],
        stakes: &[&[66], &[33], &[1]],
        quorums: &[(0, 67)],
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 2, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0, 2], &[1])],
        ..Case::default()
    });
}

#[test]
fn quorums_may_have_any_numbers() {
    run(&Case {
        set: &[3, 9],
        stakes: &[&[100, 100], &[0, 100], &[100, 0]],
        quorums: &[(3, 50), (9, 100)],
        steps: vec![Sign(1, 1, 5, COUNTED), Sign(1, 0, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0, 1], &[2])],
        ..Case::default()
    });
}

#[test]
fn stake_in_other_quorums_than_the_tasks_does_not_count() {
    // All operators have stake in the first and the last quorum. The task needs the two others.
    run(&Case {
        set: &[0, 3, 9, 255],
        stakes: &[&[900, 100, 0, 7], &[1, 100, 100, 7], &[900, 0, 100, 7], &[900, 0, 0, 7]],
        quorums: &[(3, 100), (9, 50)],
        steps: vec![Sign(1, 3, 5, Expected::NoStake), Sign(1, 0, 5, COUNTED), Sign(1, 1, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0, 1], &[2])],
        ..Case::default()
    });
}

#[test]
fn a_task_may_need_only_the_last_quorum_of_the_set() {
    run(&Case {
        set: &[0, 255],
        stakes: &[&[100, 60], &[0, 40]],
        quorums: &[(255, 60)],
        steps: vec![Sign(1, 1, 5, COUNTED), Sign(1, 0, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0, 1], &[])],
        ..Case::default()
    });
}

#[test]
fn an_operator_without_stake_in_the_tasks_quorums_is_refused_and_the_task_goes_on() {
    run(&Case {
        stakes: &[&[100, 0], &[0, 100], &[0, 0]],
        steps: vec![Sign(1, 1, 5, Expected::NoStake), Sign(1, 2, 5, Expected::NoStake), Sign(1, 0, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0], &[])],
        ..Case::default()
    });
}

#[test]
fn an_unknown_operator_is_refused_and_the_task_goes_on() {
    run(&Case {
        set: &[0],
        stakes: EQUAL,
        quorums: &[(0, 25)],
        steps: vec![Outsider(1, 5, Expected::Unknown), Sign(1, 0, 5, COUNTED), Outsider(1, 5, Expected::Unknown)],
        seen: vec![certified(1, 5, &[0], &[1, 2, 3])],
        ..Case::default()
    });
}

#[test]
fn the_same_signature_again_counts_once() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 0, 5, DUPLICATE), Sign(1, 0, 5, DUPLICATE), Close(1)],
        seen: vec![Expired(1)],
        ..Case::default()
    });
}

#[test]
fn after_a_wrong_signature_the_right_one_still_counts() {
    run(&Case {
        set: &[0],
        stakes: &[&[100]],
        steps: vec![Forge(1, 0, 5, 6, Expected::Incorrect), Sign(1, 0, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0], &[])],
        ..Case::default()
    });
}

#[test]
fn late_responses_learn_that_the_task_is_closed() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        quorums: &[(0, 50)],
        steps: vec![
            Sign(1, 0, 5, COUNTED),
            Close(1),
            Sign(1, 1, 5, Expected::NotOpen),
            Sign(1, 0, 5, Expected::NotOpen),
        ],
        seen: vec![certified(1, 5, &[0], &[1])],
        ..Case::default()
    });
}

#[test]
fn closing_a_task_again_reports_nothing() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 1, 6, COUNTED), Close(1), Close(1)],
        seen: vec![Expired(1)],
        ..Case::default()
    });
}

#[test]
fn signatures_are_added_until_the_window_ends() {
    run(&Case {
        set: &[0],
        stakes: EQUAL,
        quorums: &[(0, 50)],
        window: 100,
        steps: vec![
            At(10),
            Sign(1, 0, 5, COUNTED),
            Sign(1, 1, 5, COUNTED),
            At(90),
            Sign(1, 2, 5, COUNTED),
            At(120),
            Sign(1, 3, 5, Expected::Late),
            Close(1),
        ],
        seen: vec![certified(1, 5, &[0, 1, 2], &[3])],
        ..Case::default()
    });
}

#[test]
fn a_task_that_is_closed_during_the_window_is_certified_and_does_not_expire() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        quorums: &[(0, 50)],
        window: 100,
        steps: vec![Sign(1, 0, 5, COUNTED), At(50), Close(1), At(500)],
        seen: vec![certified(1, 5, &[0], &[1])],
        ..Case::default()
    });
}

#[test]
fn the_window_ends_early_when_every_operator_has_responded() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100], &[100]],
        quorums: &[(0, 60)],
        window: 1000,
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 1, 6, COUNTED), Sign(1, 2, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0, 2], &[1])],
        ..Case::default()
    });
}

#[test]
fn a_minority_digest_during_the_window_changes_nothing() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100], &[100], &[10]],
        quorums: &[(0, 60)],
        window: 100,
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 1, 5, COUNTED), Sign(1, 3, 6, COUNTED), At(110)],
        seen: vec![certified(1, 5, &[0, 1], &[2, 3])],
        ..Case::default()
    });
}

#[test]
fn the_first_digest_to_reach_a_low_threshold_stays_the_winner() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[200], &[100]],
        quorums: &[(0, 25)],
        window: 100,
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 1, 6, COUNTED), At(110)],
        seen: vec![certified(1, 5, &[0], &[1, 2])],
        ..Case::default()
    });
}

#[test]
fn a_second_digest_of_an_operator_does_not_count_and_is_evidence_once() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        steps: vec![
            Sign(1, 0, 5, COUNTED),
            Sign(1, 1, 6, COUNTED),
            Sign(1, 0, 6, Expected::Equivocation),
            Sign(1, 0, 6, Expected::Equivocation),
            Sign(1, 0, 7, Expected::Equivocation),
            Sign(1, 0, 5, DUPLICATE),
            Close(1),
        ],
        seen: vec![Equivocation(0), Expired(1)],
        ..Case::default()
    });
}

#[test]
fn a_forged_second_digest_is_no_evidence() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        steps: vec![Sign(1, 0, 5, COUNTED), Forge(1, 0, 6, 7, Expected::Incorrect), Sign(1, 1, 5, COUNTED)],
        seen: vec![certified(1, 5, &[0, 1], &[])],
        ..Case::default()
    });
}

#[test]
fn a_second_digest_after_the_certificate_is_still_evidence() {
    run(&Case {
        set: &[0],
        stakes: &[&[100], &[100]],
        quorums: &[(0, 50)],
        steps: vec![Sign(1, 0, 5, COUNTED), Sign(1, 0, 6, Expected::Equivocation), Sign(1, 1, 6, Expected::Late)],
        seen: vec![certified(1, 5, &[0], &[1]), Equivocation(0)],
        ..Case::default()
    });
}
