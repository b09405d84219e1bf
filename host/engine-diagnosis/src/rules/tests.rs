use eigenshift_testing::ledger::Sim;
use eigenshift_types::B256;

use super::*;

const OWN: NodeId = NodeId(0);

/// What one of four operators with equal stakes says. The first is this node's.
#[derive(Clone, Copy)]
enum Says {
    /// It does not reply.
    Nothing,
    Working,
    Signed,
    /// Signed this response in an attempt that has ended.
    Revealed(u8),
    Fails(Cause),
    Declines,
    CannotSubmit(Cause),
    CannotPay(Cause),
    Down,
    Left,
}
use Says::{CannotPay, CannotSubmit, Declines, Down, Fails, Left, Nothing, Revealed, Signed, Working};

fn verdict(stage: Stage, pace: Pace, operators: [Says; 4]) -> (Cause, Party, bool) {
    let mut sim = Sim::with(|_| {});
    sim.log_as(0, &sim.create(0, true));
    let spec = &sim.state().tasks[&0].spec;
    let set = &sim.state().sets[&spec.set_digest];
    let said = || (0..).map(NodeId).zip(operators);
    let seats = said().zip(&set.operators).map(|((node, says), record)| Seat {
        record,
        stake_percent: None,
        node: (!matches!(says, Left)).then_some(node),
        outage: matches!(says, Down).then(|| Fault::new(Cause::OperatorsDown, "")),
    });
    let roster = Roster::new(OWN, set, &spec.quorums, seats.collect());
    let signed = Report { signed_ms: Some(DELIVERY_MS), ..Report::default() };
    let report = |says| match says {
        Nothing | Down | Left => None,
        Working => Some(Report::default()),
        Signed | CannotPay(_) => Some(signed.clone()),
        Revealed(response) => Some(Report { fingerprint: Some(B256::repeat_byte(response)), ..signed.clone() }),
        Fails(cause) => Some(Report { response: Some(Fault::new(cause, "")), ..Report::default() }),
        Declines => Some(Report { response: Some(Fault::new(Cause::Rejected, "")), ..Report::default() }),
        CannotSubmit(cause) => Some(Report { submission: Some(Fault::new(cause, "")), ..signed.clone() }),
    };
    let mut others: BTreeMap<_, _> = said().filter_map(|(node, says)| Some((node, report(says)?))).collect();
    let own = others.remove(&OWN).unwrap();
    let unpaid = |(node, says)| if let CannotPay(cause) = says { Some((node, Fault::new(cause, ""))) } else { None };
    let senders: BTreeMap<_, _> = said().filter_map(unpaid).collect();
    let circumstances =
        Circumstances { own: OWN, has_leader: true, nobody_can_pay: senders.len() >= 3, senders, window_ms: 0 };
    let is_invalid = matches!(operators[0], Declines);
    let case =
        Case { stage, pace, roster: Some(&roster), own: &own, unlock: None, others: &others, reason: "", is_invalid };
    let verdict = diagnose(&circumstances, &case);
    (verdict.fault.cause, verdict.party, verdict.is_confirmed)
}

#[test]
fn a_response_failure_is_blamed_on_the_team_only_if_a_blocking_share_or_this_node_has_it() {
    let panics = Fails(Cause::Panic);
    let errs = Fails(Cause::PluginError);
    for (row, (operators, expected)) in [
        ([panics; 4], (Cause::Panic, Party::Team, true)),
        ([panics, Nothing, Nothing, Nothing], (Cause::Panic, Party::Team, true)),
        ([errs, Working, Working, Nothing], (Cause::InProgress, Party::Nobody, true)),
        ([Signed, Signed, panics, panics], (Cause::Panic, Party::Team, true)),
        // A malicious member invents a panic, or denies one.
        ([Working, Working, Working, panics], (Cause::InProgress, Party::Nobody, true)),
        ([Signed, Signed, Down, panics], (Cause::OperatorsDown, Party::OtherOperators, true)),
        ([Signed, Signed, Left, panics], (Cause::Panic, Party::OtherOperators, false)),
        ([panics, panics, panics, Signed], (Cause::Panic, Party::Team, true)),
        ([errs, errs, errs, panics], (Cause::PluginError, Party::Team, true)),
        ([errs, errs, errs, Fails(Cause::InProgress)], (Cause::PluginError, Party::Team, true)),
        ([errs, Signed, Signed, Left], (Cause::PluginError, Party::ThisOperator, true)),
        ([Signed, Signed, Down, Down], (Cause::OperatorsDown, Party::OtherOperators, true)),
        ([panics, panics, Left, Left], (Cause::DepartedStake, Party::OtherOperators, true)),
        ([Fails(Cause::Delayed); 4], (Cause::Delayed, Party::Nobody, true)),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(verdict(Stage::Signing, Pace::Running, operators), expected, "row {row}");
    }
}

#[test]
fn a_question_that_enough_stake_declines_is_not_stuck() {
    let party = |operators| verdict(Stage::Signing, Pace::Late, operators).1;
    assert_eq!(party([Declines, Declines, Declines, Signed]), Party::Nobody);
    assert_eq!(party([Declines, Declines, Signed, Signed]), Party::Team);
    assert_eq!(party([Fails(Cause::Rejected); 4]), Party::Team);
}

#[test]
fn a_split_is_the_teams_and_a_deviating_minority_is_its_operators() {
    for (row, (operators, expected)) in [
        ([Revealed(1), Revealed(1), Revealed(2), Revealed(2)], (Cause::Disagreement, Party::Team, true)),
        ([Revealed(1), Revealed(2), Revealed(3), Nothing], (Cause::Disagreement, Party::Team, true)),
        ([Signed; 4], (Cause::Disagreement, Party::Team, false)),
        ([Revealed(2), Revealed(1), Revealed(1), Down], (Cause::Disagreement, Party::ThisOperator, true)),
        ([Revealed(1), Revealed(1), Revealed(2), Down], (Cause::Disagreement, Party::OtherOperators, false)),
        ([Revealed(1), Revealed(1), Revealed(2), Working], (Cause::InProgress, Party::Nobody, true)),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(verdict(Stage::Signing, Pace::Running, operators), expected, "row {row}");
    }
}

#[test]
fn one_members_word_about_a_submission_is_unconfirmed_and_outweighs_no_other() {
    let reverts = CannotSubmit(Cause::Revert);
    let fees = CannotPay(Cause::HighFees);
    for (row, (operators, expected)) in [
        ([reverts, Signed, Signed, Signed], (Cause::Revert, Party::Team, true)),
        ([Signed, reverts, Signed, Signed], (Cause::Revert, Party::Team, false)),
        ([Signed, reverts, reverts, Signed], (Cause::Revert, Party::Team, true)),
        ([Signed, Signed, Signed, reverts], (Cause::Confirming, Party::Nobody, true)),
        ([CannotSubmit(Cause::NoFunds), Signed, Signed, Signed], (Cause::Confirming, Party::Nobody, true)),
        ([fees, fees, fees, reverts], (Cause::HighFees, Party::ThisOperator, true)),
        ([CannotPay(Cause::NoFunds), reverts, Signed, Signed], (Cause::Revert, Party::Team, false)),
        ([Signed, CannotPay(Cause::BlockedNonce), Signed, Signed], (Cause::BlockedNonce, Party::OtherOperators, false)),
        ([Signed, Signed, Down, Down], (Cause::Confirming, Party::Nobody, true)),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(
            verdict(Stage::Certified { aggregator: NodeId(1) }, Pace::Running, operators),
            expected,
            "row {row}"
        );
    }
}

#[test]
fn only_a_fresh_or_superseded_question_is_excused_and_an_unexplained_failure_is_not_hidden() {
    let cause = |pace, says| verdict(Stage::Signing, pace, [says; 4]).0;
    let paces = [Pace::Fresh, Pace::Running, Pace::Late, Pace::Waiting, Pace::Superseded];
    let failing = paces.map(|pace| cause(pace, Fails(Cause::Panic)));
    assert_eq!(failing, [Cause::InProgress, Cause::Panic, Cause::Panic, Cause::Panic, Cause::Queued]);
    let silent = paces.map(|pace| cause(pace, Working));
    assert_eq!(silent, [Cause::InProgress, Cause::InProgress, Cause::Unknown, Cause::Unknown, Cause::Queued]);
}
