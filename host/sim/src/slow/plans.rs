//! What a run with slow calls plays: a plan that the seed selects, or a named one.

use std::time::Duration;

use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::{Mode, Policy};
use eigenshift_types::logic::{DEFAULT_CALL_TIME, MAX_CALL_TIME};

use crate::batches;
use crate::cluster::Attack;
use crate::releases::{DAY, EVENTS, Manifest};
use crate::slow_service::{CallLimits, DEFAULT_CAPACITY};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    LeaderDies,
    Crash,
    Kill,
    Restart,
    /// An operator pauses the AVS, and resumes it.
    Pause,
    Freeze,
    Partition,
    EndpointBehind,
    Swap,
    Adversary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// Quick, slow and hanging questions meet these faults.
    Drawn([Fault; 2]),
    /// Only questions.
    Calm,
    /// More questions than an ordinary bundle observes at once. No round may fail.
    Burst,
    LeaderDies,
    /// The leader dies, and nobody can sign in the first attempt.
    NewAttempt,
    Overtaking,
    /// A release with the other valid answer becomes active when this many operators have their reply.
    Swap(u64),
    /// The service is too slow for the first release, and the second one has a longer limit.
    LimitRaised,
    /// Half of the operators lose their calls, so that one of them must call again.
    Interrupted(Fault),
    /// The service hangs for seven minutes. An operator may send this many requests in that time.
    NoReply(usize),
    Timers,
    /// The leader stops working before the question is asked.
    LeaderHidesQuestion,
    /// The leader stops working during the calls.
    LeaderHidesResult,
    /// Questions arrive twice as fast as the operators can answer, for several [`SHORT_DEADLINE`]s.
    Overload,
}

pub const SHORT_DEADLINE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub script: Script,
    pub limits: CallLimits,
    /// How long the service takes for a slow question. For [`Script::Drawn`], it is the maximum.
    pub latency: Duration,
    pub questions: u32,
    pub manifest: Manifest,
    pub rotation: (Mode, Policy),
}

const fn plan(script: Script, time_seconds: u64, latency_seconds: u64) -> Plan {
    Plan {
        script,
        limits: CallLimits { time: Duration::from_secs(time_seconds), capacity: DEFAULT_CAPACITY },
        latency: Duration::from_secs(latency_seconds),
        questions: 1,
        manifest: EVENTS,
        // Under the other policies of this mode, voters ask for a new leader every ten minutes.
        rotation: (Mode::Assignment, Policy::Sticky),
    }
}

const ORDINARY_SECONDS: u64 = DEFAULT_CALL_TIME.as_secs();
const LONGEST: Plan = plan(Script::Calm, MAX_CALL_TIME.as_secs(), MAX_CALL_TIME.as_secs() - 10);
const TWO_AT_ONCE: CallLimits = CallLimits { time: Duration::from_secs(60), capacity: 2 };
const ONE_LEADER: (Mode, Policy) = (Mode::Leadership, Policy::Sticky);

const CASES: &[(&str, Plan)] = &[
    ("leader-dies", Plan { questions: 20, ..plan(Script::LeaderDies, 120, 90) }),
    ("new-attempt", plan(Script::NewAttempt, 30, 25)),
    ("honest-leader", plan(Script::Calm, 120, 110)),
    ("15-minutes", LONGEST),
    ("15-minutes-rotating", Plan { rotation: (Mode::Leadership, Policy::AfterTask), ..LONGEST }),
    // The last questions wait for longer than two attempts.
    ("backlog", Plan { questions: 10, limits: TWO_AT_ONCE, ..plan(Script::Calm, 60, 50) }),
    ("overtaken", Plan { questions: 3, ..plan(Script::Overtaking, 60, 45) }),
    ("swap", plan(Script::Swap(0), 90, 80)),
    ("swap-half-done", plan(Script::Swap(2), 90, 80)),
    ("limit-raised", plan(Script::LimitRaised, ORDINARY_SECONDS, 30)),
    ("pause", plan(Script::Interrupted(Fault::Pause), 120, 90)),
    ("kill", plan(Script::Interrupted(Fault::Kill), 120, 90)),
    ("no-reply", plan(Script::NoReply(6), 60, 1)),
    ("no-reply-ordinary", plan(Script::NoReply(12), ORDINARY_SECONDS, 1)),
    // A call outlasts the schedule's period.
    ("timers", Plan { manifest: Manifest { has_slots: true, ..EVENTS }, ..plan(Script::Timers, 150, 130) }),
    ("leader-hides-question", Plan { rotation: ONE_LEADER, ..plan(Script::LeaderHidesQuestion, 150, 20) }),
    ("leader-hides-result", Plan { rotation: ONE_LEADER, ..plan(Script::LeaderHidesResult, 150, 20) }),
    ("overload", Plan { questions: 360, limits: TWO_AT_ONCE, ..plan(Script::Overload, 60, 20) }),
    ("1000-at-once", Plan { questions: 1_000, ..plan(Script::Calm, 60, 20) }),
];

const fn burst(questions: u32, capacity: usize, latency_seconds: u64) -> Plan {
    Plan {
        questions,
        limits: CallLimits { time: DEFAULT_CALL_TIME, capacity },
        manifest: Manifest { observes: true, ..EVENTS },
        ..plan(Script::Burst, ORDINARY_SECONDS, latency_seconds)
    }
}

/// In the second one, most events wait for longer than the voters would allow without an excuse.
const BURSTS: [(&str, Plan); 2] = [("burst-of-200", burst(200, 8, 2)), ("burst-two-at-once", burst(24, 2, 9))];

/// Each case for both kinds of long call, and the bursts, with the names of their scenarios.
pub fn scenarios() -> impl Iterator<Item = (String, Plan)> {
    let cases = CASES.iter().flat_map(|(name, plan)| {
        let observed = Plan { manifest: Manifest { observes: true, ..plan.manifest }, ..*plan };
        [(format!("slow-task-{name}"), *plan), (format!("slow-observe-{name}"), observed)]
    });
    cases.chain(BURSTS.map(|(name, plan)| (name.to_owned(), plan)))
}

impl Plan {
    /// Odd seeds observe. Six consecutive seeds combine both kinds of call with the adversary and with a swap.
    pub fn draw(seed: u64) -> Self {
        use Fault::{Adversary, Crash, EndpointBehind, Freeze, Kill, LeaderDies, Partition, Pause, Restart, Swap};
        let dice = Dice::new(seed ^ 0x5107);
        let faults = [LeaderDies, LeaderDies, Crash, Kill, Restart, Pause, Freeze, Partition, EndpointBehind, Swap];
        let any = || faults.get(dice.below(faults.len() as u64) as usize).copied().unwrap_or(Kill);
        let featured = [Adversary, Swap].get((seed % 3) as usize).copied().unwrap_or_else(any);
        let script = Script::Drawn(if dice.once_in(2) { [featured, any()] } else { [any(), featured] });
        let is_assigned = !dice.once_in(4);
        let mode = if is_assigned { Mode::Assignment } else { Mode::Leadership };
        // A run's cost follows its simulated time, so only a few seeds have limits above a minute.
        let time = Duration::from_secs(if dice.once_in(5) { 80 + dice.below(30) } else { 25 + dice.below(30) });
        Self {
            script,
            limits: CallLimits { time, capacity: if dice.once_in(4) { 2 } else { DEFAULT_CAPACITY } },
            // A frozen machine must not turn a reply into a timeout.
            latency: time - Duration::from_secs(10),
            questions: if is_assigned { 3 + dice.below(3) as u32 } else { 2 },
            manifest: Manifest {
                is_cluster_numbered: dice.once_in(2),
                // Any member may request a task that the logic accepts, and the digest does not cover the request.
                has_requests: featured != Adversary && dice.once_in(3),
                observes: !seed.is_multiple_of(2),
                batch: (is_assigned && dice.once_in(5)).then(|| batches::draw(seed)),
                ..EVENTS
            },
            rotation: (mode, if dice.once_in(2) { Policy::Sticky } else { Policy::AfterTask }),
        }
    }

    pub fn is_attacked(&self) -> bool {
        match self.script {
            Script::Drawn(faults) => faults.contains(&Fault::Adversary),
            script => matches!(script, Script::LeaderHidesQuestion | Script::LeaderHidesResult),
        }
    }

    pub fn cluster(&self) -> Attack {
        Attack {
            rotation: Some(self.rotation),
            is_scripted: !matches!(self.script, Script::Drawn(_)),
            is_honest: !self.is_attacked(),
            deadline: Some(if self.script == Script::Overload { SHORT_DEADLINE } else { DAY }),
            call_limits: Some(self.limits),
            ..Attack::with_releases(self.manifest, self.questions)
        }
    }
}
