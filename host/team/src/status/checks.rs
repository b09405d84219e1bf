//! Judges the facts. A failure keeps the AVS from working as launched; a warning is a risk that a team may accept.

use eigenshift_engine::logic::observed::max_value_bytes;
use eigenshift_service::confirmations::outlast_window;
use eigenshift_service::diagnosis::{describe_counts, enumerate};
use eigenshift_types::{Address, duration};
use serde::Serialize;

use super::blocks::{block_counts, history};
use super::control::{admins, contract_owner, owner, timelock};
use super::facts::{Facts, OperatorFacts, QuestionFacts};
use super::schema::SchemaFacts;
use super::shared_state::{state_copies, state_lag, state_signers};
use super::stake::{ejected, mirrors, stake, table};
use crate::operators::weights::{Margin, Weights, margin, reach};

/// The most that a question's encoding adds to its request: six fields, two offsets and a length.
const QUESTION_OVERHEAD_BYTES: usize = 9 * 32;
/// The highest `max-bytes` that a manifest may have under `[observe]`.
const MAX_OBSERVATION_BYTES: usize = 4096;

pub(super) const CHANGE_SETTING: &str = "in [cluster], or have the operators run `eigenshift cluster set`";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Ok,
    /// The command cannot see what the item needs.
    CheckYourself,
    Warning,
    Failure,
}

/// One item of the checklist.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// One of [`CHECKS`].
    pub name: &'static str,
    pub verdict: Verdict,
    pub text: String,
    /// `None` exactly if the verdict is [`Verdict::Ok`].
    pub fix: Option<String>,
}

pub(super) struct Outcome(Verdict, String, Option<String>);

impl Outcome {
    fn named(self, name: &'static str) -> Finding {
        let Self(verdict, text, fix) = self;
        Finding { name, verdict, text, fix }
    }
}

pub(super) fn ok(text: impl Into<String>) -> Outcome {
    Outcome(Verdict::Ok, text.into(), None)
}

pub(super) fn unchecked(text: impl Into<String>, fix: impl Into<String>) -> Outcome {
    Outcome(Verdict::CheckYourself, text.into(), Some(fix.into()))
}

pub(super) fn warning(text: impl Into<String>, fix: impl Into<String>) -> Outcome {
    Outcome(Verdict::Warning, text.into(), Some(fix.into()))
}

pub(super) fn failure(text: impl Into<String>, fix: impl Into<String>) -> Outcome {
    Outcome(Verdict::Failure, text.into(), Some(fix.into()))
}

macro_rules! checklist {
    ($($name:literal => $check:ident,)*) => {
        /// The names of the checklist's items, in their order. They stay the same between releases.
        pub const CHECKS: &[&str] = &[$($name),*];

        /// Returns one finding for each of [`CHECKS`].
        #[must_use]
        pub fn judge(facts: &Facts) -> Vec<Finding> {
            vec![$($check(facts).named($name)),*]
        }
    };
}

checklist! {
    "launch" => launch,
    "owner" => owner,
    "admins" => admins,
    "timelock" => timelock,
    "checker" => checker,
    "contract-owner" => contract_owner,
    "answers" => answers,
    "questions" => questions,
    "schema" => schema,
    "fees" => fees,
    "refunds" => refunds,
    "margin" => margin_of_senders,
    "operators" => operators,
    "stake" => stake,
    "table" => table,
    "mirrors" => mirrors,
    "ejected" => ejected,
    "descriptor" => descriptor,
    "publishers" => publishers,
    "events-only" => events_only,
    "members" => members,
    "rollback" => rollback,
    "quorums" => quorums,
    "thresholds" => thresholds,
    "deadline" => deadline,
    "confirmations" => confirmations,
    "block-counts" => block_counts,
    "history" => history,
    "request-size" => request_size,
    "state-signers" => state_signers,
    "state-lag" => state_lag,
    "state-copies" => state_copies,
    "manifest" => manifest,
    "nodes" => nodes,
}

/// Lists the operators that `selects` accepts. `None` if there is none.
pub(super) fn those(facts: &Facts, selects: impl Fn(&OperatorFacts) -> bool) -> Option<String> {
    let selected = facts.operators.iter().filter(|operator| selects(operator));
    let names: Vec<String> = selected.map(|operator| operator.address.to_string()).collect();
    (!names.is_empty()).then(|| enumerate(&names))
}

pub(super) fn weights(facts: &Facts) -> Weights {
    let registered = facts.operators.iter().filter(|operator| operator.is_registered);
    registered.map(|operator| (operator.address, operator.weights.clone())).collect()
}

pub(super) fn no_settings() -> Outcome {
    unchecked("no member reports the cluster's settings", "see the item `members`")
}

fn launch(facts: &Facts) -> Outcome {
    if facts.unfinished.is_empty() {
        return ok("the chains are as the launch file says");
    }
    failure(format!("unfinished: {}", enumerate(&facts.unfinished)), "run `eigenshift team launch`")
}

fn checker(facts: &Facts) -> Outcome {
    let ours = facts.checker;
    match facts.contract.checker {
        Some(found) if found == ours => ok("the contract verifies certificates with the launch's checker"),
        Some(found) => failure(
            format!("the contract verifies certificates with {found}, not with {ours}"),
            "deploy it with the argument \"checker\"",
        ),
        None => unchecked(
            "the contract has no `registry()`",
            format!("make sure that it verifies certificates with {ours}"),
        ),
    }
}

fn answers(facts: &Facts) -> Outcome {
    if facts.contract.has_base {
        return ok("the contract has the functions of AvsBase, which binds each answer to one open question");
    }
    unchecked(
        "the contract is not based on AvsBase",
        "make sure that the digest covers the task, that repeated and late answers revert, and that each question calls `noteTable`",
    )
}

fn questions(facts: &Facts) -> Outcome {
    let QuestionFacts { counts, error, chain_time, missed } = &facts.questions;
    let text = match (counts, error) {
        (Some(counts), _) => describe_counts(counts, *chain_time),
        (None, Some(error)) => format!("cannot count them: {error}"),
        (None, None) => "not counted without AvsBase, so nodes cannot check for overlooked questions".to_owned(),
    };
    // One member's word is not enough for a failure.
    if !missed.is_empty() {
        let fix = "see docs/operators/troubleshoot.md, \"Questions are missed\"";
        return warning(format!("{text}; {}", enumerate(missed)), fix);
    }
    if error.is_some() { unchecked(text, "use another endpoint, or read the tally on a node's page") } else { ok(text) }
}

fn schema(facts: &Facts) -> Outcome {
    let SchemaFacts { deployed, artifact, artifact_error, plugin } = &facts.schema;
    if !facts.contract.has_base {
        return ok("not compared without AvsBase");
    }
    let all =
        [("deployed contract", Some(deployed)), ("active plugin", plugin.as_ref()), ("artifact", artifact.as_ref())];
    let known = all.into_iter().filter_map(|(name, structs)| Some((name, structs?)));
    for (name, structs) in known.clone() {
        if let Some((other_name, other)) = known.clone().find(|(_, other)| structs.contradicts(other)) {
            return failure(
                format!("the {name} has {}, but the {other_name} has {}", structs.describe(), other.describe()),
                "restore the deployed structs, or finish the change as in docs/teams/contracts.md, \"Change the structs\"",
            );
        }
    }
    if let Some(error) = artifact_error {
        return failure(error, "compile the sources that you have deployed");
    }
    if deployed.hash.is_zero() {
        return warning(
            "the contract states no `avsSchemaHash`, so it accepts answers from a plugin for other structs",
            "release and push only with --for, and state the hash in the contract's next version",
        );
    }
    if plugin.is_none() && facts.cluster.is_some() {
        return unchecked("no member reports the active plugin's schema", "ask the operators to upgrade their nodes");
    }
    ok("only a plugin for the deployed structs can answer")
}

fn fees(facts: &Facts) -> Outcome {
    if facts.contract.has_fees {
        return ok("each question pays for its answer");
    }
    warning(
        "the contract does not use Fees, so operators pay for every answer",
        "inherit Fees, or restrict who may ask",
    )
}

fn refunds(facts: &Facts) -> Outcome {
    if !facts.contract.has_fees {
        return ok("not needed without fees");
    }
    if let Some(names) = those(facts, |operator| !operator.is_ejected && operator.is_refunded == Some(false)) {
        return failure(
            format!("the contract does not refund the sender of {names}"),
            "run `eigenshift team allow` for them",
        );
    }
    match those(facts, |operator| operator.is_registered && !operator.is_ejected && operator.sender.is_none()) {
        Some(names) => warning(
            format!("the launch file names no sender of {names}"),
            "run `eigenshift team allow` with the --sender that `avs join` has printed",
        ),
        None => ok("the contract refunds each operator's sender"),
    }
}

fn margin_of_senders(facts: &Facts) -> Outcome {
    // The item `fees` warns of a contract without refunds.
    if !facts.contract.has_fees || (facts.margin_gaps.is_empty() && facts.state.is_none()) {
        return ok(&facts.margin);
    }
    if facts.margin_gaps.is_empty() {
        return unchecked(&facts.margin, "make sure that `advance()` has the modifier `refundsAsker`");
    }
    let text = format!("{}; {}", facts.margin, facts.margin_gaps.join("; "));
    warning(text, "set the keys under [fees], and run `eigenshift team launch`")
}

fn operators(facts: &Facts) -> Outcome {
    let Some(settings) = &facts.settings else { return no_settings() };
    match margin(&weights(facts), &settings.quorums) {
        Margin::Empty => {
            failure("no operator has weight in one of the quorums", "have operators run `eigenshift avs join`")
        }
        Margin::Needs(operator) => warning(
            format!("while {operator} is down, the others miss the threshold"),
            "add operators, or balance their stakes: 67 % takes four equal ones",
        ),
        Margin::OneFailure => ok("the others meet the thresholds while any one is down"),
    }
}

fn descriptor(facts: &Facts) -> Outcome {
    let descriptor = &facts.descriptor;
    if let Some(error) = &descriptor.error {
        return failure(error, "write it with `eigenshift team launch`, or name it with --descriptor");
    }
    if descriptor.differences.is_empty() {
        return ok(format!("{} agrees with the launch", descriptor.path));
    }
    let text = format!("{} differs from the launch in: {}", descriptor.path, descriptor.differences.join(", "));
    failure(text, "correct the launch file or the descriptor, and publish the descriptor again")
}

fn publishers(facts: &Facts) -> Outcome {
    let listed = &facts.publishers;
    let share = format!("{} of {}", listed.threshold, listed.accounts.len());
    if let Some(cluster) = facts.cluster.as_ref().filter(|cluster| cluster.publishers != *listed) {
        let found = &cluster.publishers;
        let names: Vec<String> = found.accounts.iter().map(ToString::to_string).collect();
        return failure(
            format!("the cluster requires {} of [{}], unlike the launch file", found.threshold, enumerate(&names)),
            "correct the launch file, or have the operators run `eigenshift cluster set`",
        );
    }
    if facts.descriptor.differences.iter().any(|key| matches!(*key, "publishers" | "publisher-threshold")) {
        return failure("the descriptor has other publishers or another threshold", "see the item `descriptor`");
    }
    if listed.threshold < 2 {
        return warning("one key can replace what all operators sign", "set `publisher-threshold` to at least 2");
    }
    ok(format!("a release needs {share} publishers"))
}

fn events_only(facts: &Facts) -> Outcome {
    if facts.descriptor.differences.contains(&"events-only") {
        return failure("the descriptor and the launch file differ", "see the item `descriptor`");
    }
    if facts.events_only {
        return ok("operators sign only tasks that events trigger");
    }
    warning("any member can create tasks", "set `events-only = true` if all tasks come from events")
}

fn members(facts: &Facts) -> Outcome {
    const DESCRIBE: &str = "write the descriptor again with `eigenshift avs describe`";
    let problems = facts.member_problems.join("; ");
    let (Some(cluster), Some(settings)) = (&facts.cluster, &facts.settings) else {
        if problems.is_empty() {
            let text = "no descriptor lists a member, so the settings below are the planned ones";
            return warning(text, format!("have one operator bootstrap the cluster, then {DESCRIBE}"));
        }
        return failure(problems, format!("have the operators start their nodes, or {DESCRIBE}"));
    };
    let weights = weights(facts);
    let is_up = |operator: Address| cluster.member(operator).is_some_and(|member| !member.is_down);
    let absent = those(facts, |operator| operator.is_registered && !is_up(operator.address));
    let join = "have them run `eigenshift avs join`, or `eigenshift doctor`";
    if let Some(names) = absent.as_ref().filter(|_| !reach(&weights, &settings.quorums, is_up)) {
        return failure(format!("the running nodes miss the threshold, without {names}"), join);
    }
    if let Some(former) = cluster.members.iter().find(|member| !weights.contains_key(&member.operator)) {
        return warning(
            format!("node {} is a member, but its operator {} is not registered", former.node, former.operator),
            format!("have one operator run `eigenshift cluster remove {}`", former.node),
        );
    }
    if let Some(names) = absent {
        return warning(format!("no running node of {names}"), join);
    }
    if !problems.is_empty() {
        return warning(problems, format!("ask those operators, or {DESCRIBE}"));
    }
    ok("each registered operator runs a node")
}

fn rollback(facts: &Facts) -> Outcome {
    let Some(why) = &facts.rollback else { return ok("no member reports that the latest version was rolled back") };
    warning(format!("an earlier version is active, because {why}"), "fix the plugin, and release it again")
}

fn quorums(facts: &Facts) -> Outcome {
    let Some(settings) = &facts.settings else { return no_settings() };
    let ours = &settings.quorums.numbers;
    match &facts.contract.quorums {
        Some(theirs) if theirs == ours => ok(format!("{ours:?}, as in the contract")),
        Some(theirs) => failure(
            format!("the cluster has {ours:?}, and the contract {:?}", theirs.get(..256).unwrap_or(theirs)),
            format!("set the contract's `quorums` {CHANGE_SETTING}"),
        ),
        None => unchecked("the contract has no `quorums()`", format!("make sure that it checks the quorums {ours:?}")),
    }
}

fn thresholds(facts: &Facts) -> Outcome {
    let Some(settings) = &facts.settings else { return no_settings() };
    let lowest = settings.quorums.thresholds.iter().copied().min().unwrap_or_default();
    match facts.contract.threshold_percent {
        Some(needed @ ..=66) if lowest >= needed => warning(
            format!("the contract accepts {needed} %, which is less than two thirds"),
            "let `thresholdPercentage()` return 67 in its next version",
        ),
        Some(needed) if lowest >= needed => ok(format!("{lowest} %, and the contract requires {needed} %")),
        Some(needed) => failure(
            format!("the cluster certifies at {lowest} %, but the contract requires {needed} %"),
            format!("raise `thresholds` {CHANGE_SETTING}"),
        ),
        None => {
            unchecked("the contract has no `thresholdPercentage()`", format!("make sure that it accepts {lowest} %"))
        }
    }
}

fn deadline(facts: &Facts) -> Outcome {
    let Some(settings) = &facts.settings else { return no_settings() };
    let ours = settings.deadline_ms.map_or_else(|| "one attempt".to_owned(), duration::text);
    let Some(seconds) = facts.contract.response_window_seconds else {
        return unchecked(
            "the contract has no `responseWindow()`",
            format!("compare its window with the cluster's deadline, {ours}"),
        );
    };
    let window_ms = seconds.saturating_mul(1000);
    if settings.deadline_ms == Some(window_ms) {
        return ok(format!("{ours}, as the contract's response window"));
    }
    let window = duration::text(window_ms);
    warning(
        format!("the cluster gives a question {ours}, but the contract {window}"),
        format!("set `deadline = \"{window}\"` {CHANGE_SETTING}"),
    )
}

fn confirmations(facts: &Facts) -> Outcome {
    let Some(settings) = &facts.settings else { return no_settings() };
    let times = facts.confirmation_delay_ms.zip(facts.contract.response_window_seconds);
    if let Some(problem) = times.and_then(|(delay_ms, window_seconds)| outlast_window(delay_ms, window_seconds)) {
        return failure(problem, format!("lengthen `responseWindow()`, or lower `confirmations` {CHANGE_SETTING}"));
    }
    let Some(blocks) = settings.confirmations else { return ok("operators wait for finality") };
    let wait = facts.block_time_ms.map_or_else(String::new, |time| format!(", or {}", time.text_of(blocks)));
    let text = format!("operators wait for {blocks} more blocks{wait}");
    let remedy = format!("set `confirmations = \"finalized\"` {CHANGE_SETTING}");
    if facts.contract.checks_block_hash || facts.is_development_chain {
        ok(text)
    } else if facts.contract.has_base {
        warning(format!("{text}, but the contract has mirrors, or accepts answers from orphaned blocks"), remedy)
    } else {
        unchecked(text, format!("if the plugin answers events, {remedy}"))
    }
}

fn request_size(facts: &Facts) -> Outcome {
    let Some(request_bytes) = facts.contract.max_request_bytes else {
        return ok("not compared without `avsMaxRequestBytes()`");
    };
    let Some(settings) = &facts.settings else { return no_settings() };
    let capacity = settings.max_task_bytes as usize;
    let question_bytes = (request_bytes as usize).saturating_add(QUESTION_OVERHEAD_BYTES);
    if question_bytes > capacity {
        return warning(
            format!("the contract accepts requests of {request_bytes} bytes, which do not fit a task of {capacity}"),
            "lower `avsMaxRequestBytes()` in the contract's next version",
        );
    }
    let count = facts.operators.iter().filter(|operator| operator.is_allowed || operator.is_registered).count();
    let value_bytes = max_value_bytes(capacity, question_bytes, count);
    if value_bytes >= MAX_OBSERVATION_BYTES {
        return ok("a task holds the largest request, and any observation of each operator");
    }
    // No member reports whether the plugin observes, or its `max-bytes`.
    unchecked(
        format!("a request of {request_bytes} bytes leaves {value_bytes} bytes for each operator's observation"),
        "if `max-bytes` under [observe] in avs.toml is higher, lower it or the contract's `avsMaxRequestBytes()`",
    )
}

fn manifest(_: &Facts) -> Outcome {
    unchecked(
        "the plugin's avs.toml",
        "list in [[transactions]] only what the plugin calls, and cover each source chain's reorgs with `lag` or `finalized`",
    )
}

fn nodes(_: &Facts) -> Outcome {
    unchecked(
        "each operator's configuration",
        "recommend `max-spending-per-day` and `max-fee-per-gas`, name the endpoints and secrets, and ask for `eigenshift doctor` and alerts",
    )
}
