//! The items about whose stake counts: on the AVS's chain, and at its mirrors.

use eigenshift_chain::registry::snapshots::Problem;

use super::checks::{Outcome, failure, ok, those, unchecked, warning};
use super::facts::{Facts, MirrorFacts, OperatorFacts, TableFacts};
use crate::operators::{Lag, rough_duration};

/// A table is nearly stale in the last eighth of its life. With nine days and weekly tables, the next one is then most of a day late.
const NEARLY_STALE_DIVISOR: u64 = 8;
/// A Safe needs time to collect its signatures.
const MIRROR_WARNING_SECONDS: u64 = 3 * 86_400;
const MIRROR_FIX: &str = "see docs/teams/mirrors.md, \"Keep it current\"";

pub(super) fn stake(facts: &Facts) -> Outcome {
    const FIX: &str = "see docs/reference/stake-registry.md";
    let Some(state) = &facts.stake else { return ok("not needed with this registry") };
    let problems = state.problems();
    let text = problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    if problems.iter().any(Problem::stops_questions) {
        return failure(text, FIX);
    }
    if !problems.is_empty() {
        return warning(text, FIX);
    }
    if state.follower.as_ref().is_some_and(|follower| !follower.is_current()) {
        return warning(
            "the follower lacks the newest snapshot",
            "wait a few minutes, or run `eigenshift registry refresh`",
        );
    }
    let has_stake = |operator: &OperatorFacts| operator.weights.iter().any(|weight| !weight.get().is_zero());
    match those(facts, |operator| has_stake(operator) && operator.is_in_table == Some(false)) {
        Some(names) => unchecked(format!("the stake of {names} does not count yet"), "look again after the warm-up"),
        None => ok("the registry is fresh, and can refund its refreshes"),
    }
}

pub(super) fn table(facts: &Facts) -> Outcome {
    const TRANSPORT: &str = "ask Eigen Labs why no table arrives, and check that the calculator answers";
    if !facts.registry_kind.has_tables() {
        return ok("not needed with this registry");
    }
    let Some(TableFacts { age_seconds, staleness_seconds, is_disabled, .. }) = facts.table else {
        return failure(
            "the verifier has no table with operators",
            "let operators register, and wait for the next table",
        );
    };
    if is_disabled {
        return failure("EigenLayer has disabled the newest table", "wait for the next table");
    }
    if staleness_seconds == 0 {
        return warning(
            "tables never go stale, so withdrawn stake can sign",
            "set `maxStalenessPeriod` with `setOperatorSetConfig`",
        );
    }
    let Some(left) = staleness_seconds.checked_sub(age_seconds) else {
        return failure("the newest table is stale, so every answer reverts", TRANSPORT);
    };
    let text = format!("the newest table goes stale in {}", rough_duration(left));
    if left < staleness_seconds / NEARLY_STALE_DIVISOR { warning(text, TRANSPORT) } else { ok(text) }
}

pub(super) fn mirrors(facts: &Facts) -> Outcome {
    let problems: Vec<(bool, String)> = facts.mirrors.iter().filter_map(mirror_problem).collect();
    let text = problems.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("; ");
    match problems.iter().map(|(is_failure, _)| *is_failure).max() {
        Some(true) => failure(text, MIRROR_FIX),
        Some(false) => warning(text, MIRROR_FIX),
        None if !facts.mirrors.is_empty() => ok("each one matches the registry"),
        None if facts.contract.logs_certificates => {
            unchecked("the lock file records none", "if there is one, run `eigenshift team mirror` for it")
        }
        None => ok("the contract can have none"),
    }
}

/// Returns whether it is a failure, and its text.
fn mirror_problem(MirrorFacts { chain_id, gap, .. }: &MirrorFacts) -> Option<(bool, String)> {
    let (is_failure, text) = match (&gap.lag, gap.seconds_left) {
        (Some(lag @ (Lag::Outdated | Lag::NotDeployed)), _) => (true, format!("is unfinished: {lag}")),
        (_, Some(0)) => (true, "has expired, and accepts no answer: run `eigenshift team mirror`".to_owned()),
        (Some(lag), _) => (false, format!("is unfinished: {lag}")),
        (None, Some(left @ ..MIRROR_WARNING_SECONDS)) => {
            (false, format!("expires in {}: run `eigenshift team mirror`", rough_duration(left)))
        }
        _ if gap.is_former_copy => {
            (false, "has a copy of release 0.6, at which the deliverer chooses the stakes".to_owned())
        }
        _ => return None,
    };
    Some((is_failure, format!("the mirror on chain {chain_id} {text}")))
}

pub(super) fn ejected(facts: &Facts) -> Outcome {
    const EJECT: &str = "run `eigenshift team eject` for them again";
    if let Some(names) = those(facts, |operator| operator.is_ejected && (operator.is_allowed || operator.is_registered))
    {
        return failure(format!("still allowed or registered: {names}"), EJECT);
    }
    if let Some(names) = those(facts, |operator| operator.is_ejected && operator.is_in_table == Some(true)) {
        if facts.stake.is_some() {
            return failure(format!("still in the newest snapshot, and able to sign: {names}"), EJECT);
        }
        return warning(
            format!("still in the newest table, and able to sign: {names}"),
            format!("after the next table, {EJECT}"),
        );
    }
    if let Some(table) = facts.table {
        if let Some(names) = those(facts, |operator| operator.is_ejected && operator.is_in_table.is_none()) {
            return unchecked(
                format!("the newest table may still have {names}"),
                "give an archive endpoint as --source-rpc",
            );
        }
        // `AvsBase` notes the table with each question.
        if !table.is_noted
            && !facts.contract.has_base
            && let Some(names) = those(facts, |operator| operator.is_ejected)
        {
            return warning(
                format!("the checker has not noted the newest table, and may accept an older one with {names}"),
                EJECT,
            );
        }
    }
    let is_bridging = facts.stake.iter().flat_map(|state| &state.follower).any(|follower| !follower.is_current());
    if (is_bridging || facts.mirrors.iter().any(|mirror| mirror.gap.lag.is_some()))
        && let Some(names) = those(facts, |operator| operator.is_ejected)
    {
        return warning(format!("a mirror or the follower is unfinished, and may count {names}"), EJECT);
    }
    ok("no ejected operator can sign a new question")
}
