//! Judges the requests that the service has received.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_types::logic::DEFAULT_CALL_TIME;

use super::plans::{Plan, Script};
use crate::report::fail;
use crate::slow_service::{Call, Process};

pub const BOUNDED: &str = "an operator's service calls for a question are bounded";
pub const UNACCUSED: &str = "no honest leader is accused";

/// Covers the engine's grace period and a frozen machine.
const MAX_OVERRUN: Duration = Duration::from_secs(20);

pub fn list<'a>(calls: impl IntoIterator<Item = &'a Call>) -> String {
    calls.into_iter().map(Call::to_string).collect::<Vec<_>>().join("; ")
}

/// The calls of each process for each question.
pub fn grouped(calls: &[Call]) -> impl Iterator<Item = Vec<Call>> + use<> {
    let mut groups: BTreeMap<(Process, u64), Vec<Call>> = BTreeMap::new();
    for call in calls {
        groups.entry((call.process, call.input.question)).or_default().push(*call);
    }
    groups.into_values()
}

pub fn check(plan: &Plan, calls: &[Call], now: Duration) {
    check_limits(plan, calls, now);
    for own in grouped(calls) {
        check_repetitions(plan, &own);
        let allowed = max_calls(plan, &own);
        if own.len() > allowed {
            fail(BOUNDED, format_args!("{} instead of at most {allowed}: {}", own.len(), list(&own)));
        }
    }
}

fn check_limits(plan: &Plan, calls: &[Call], now: Duration) {
    let mut running: BTreeMap<_, Vec<Call>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.time_limit > DEFAULT_CALL_TIME || plan.script == Script::Burst) {
        if call.ended.unwrap_or(now) > call.started + call.time_limit + MAX_OVERRUN {
            fail("a call ends within its time limit", format_args!("the limit is {:?}: {call}", call.time_limit));
        }
        let own = running.entry((call.process, call.input.bundle)).or_default();
        own.retain(|earlier| earlier.ended.is_none_or(|ended| ended > call.started));
        own.push(*call);
        if own.len() > plan.limits.capacity {
            fail("long calls stay within the node's capacity", format_args!("these overlap: {}", list(own.iter())));
        }
    }
}

fn check_repetitions(plan: &Plan, own: &[Call]) {
    for (position, call) in own.iter().enumerate().filter(|(_, call)| call.time_limit > DEFAULT_CALL_TIME) {
        let Some(next) = own.iter().skip(position + 1).find(|next| next.input == call.input) else { continue };
        if call.ended.is_none_or(|ended| ended > next.started) {
            fail("a running call is not started again", format_args!("{}", list(own)));
        }
        let may_be_stale = plan.manifest.observes && next.started >= call.started + call.time_limit;
        if call.has_reply && !may_be_stale {
            fail("the result of a long call is reused", format_args!("{}", list(own)));
        }
    }
}

/// The most calls that one process may make for one question.
fn max_calls(plan: &Plan, own: &[Call]) -> usize {
    let span = own.first().zip(own.last()).map_or(Duration::ZERO, |(first, last)| last.started - first.started);
    // A call times out, or an observation gets too old, at most once in this period.
    let periods = (span.as_secs() / plan.limits.time.as_secs()) as usize;
    match plan.script {
        Script::Drawn(faults) => 1 + faults.len() + periods,
        Script::NoReply(_) | Script::LimitRaised => 2 + periods,
        // An observation belongs to its bundle, and ages while the leader hides.
        Script::Swap(_) | Script::LeaderHidesQuestion | Script::LeaderHidesResult if plan.manifest.observes => 2,
        _ => 1,
    }
}
