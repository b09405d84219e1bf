//! Plays each [`Script`]. The caller then demands the remaining answers, and judges the calls.

use std::collections::BTreeSet;
use std::time::Duration;

use alloy_sol_types::{SolEvent, SolValue};
use eigenshift_ledger::State;
use eigenshift_types::keccak256;
use tokio::time::sleep;

use super::plans::{Fault, Plan, SHORT_DEADLINE, Script};
use super::{RECOVERY_TIMEOUT, Run, judge};
use crate::adversary;
use crate::changes::OPERATORS;
use crate::cluster::{BLOCK_INTERVAL, until};
use crate::contract::logs;
use crate::draw::seconds;
use crate::questions::{self, Asked};
use crate::releases::{AFFECTED, APPLICATION, Hold, Release, SLOT, SLOT_BLOCKS, direct_request};
use crate::report::{self, fail, required, untested};
use crate::scenarios::until_elected;
use crate::slow_service::Behaviour;

/// A healthy cluster needs less than this for a question, apart from its calls.
const QUICK_TIMEOUT: Duration = Duration::from_secs(20);
const OUTAGE_LENGTH: Duration = Duration::from_secs(420);
/// A leader may withhold work for a minute, and then stay for 20 seconds. The rest is for sampling and the election.
const IMPEACHMENT_TIMEOUT: Duration = Duration::from_secs(100);

const fn replies_after(latency: Duration) -> Behaviour {
    Behaviour { latency, hangs_until: Duration::ZERO }
}

impl Run {
    pub(super) async fn play(&self) {
        let Plan { latency, limits, questions, .. } = self.plan;
        match self.plan.script {
            Script::Drawn(faults) => self.play_drawn(faults).await,
            Script::Calm | Script::Burst => {
                self.ask(questions, |_| replies_after(latency)).await;
                if questions as usize <= limits.capacity {
                    self.demand("an answer follows its calls at once", latency + QUICK_TIMEOUT, |_| true).await;
                }
                self.drain().await;
                self.check_accusations();
            }
            // All three survivors must sign, so each has called at least once.
            Script::LeaderDies => {
                self.start_calls().await;
                self.kill_leader().await;
            }
            Script::NewAttempt => self.force_new_attempt().await,
            Script::Overtaking => {
                self.start_calls().await;
                let quick = self.ask(1, |_| Behaviour::default()).await;
                self.demand("a quick question overtakes slow ones", QUICK_TIMEOUT, |number| number == quick).await;
            }
            Script::Swap(done) => {
                self.ask(1, |operator| replies_after(if operator > done { latency } else { BLOCK_INTERVAL })).await;
                self.until_all_call().await;
                self.inject(Fault::Swap, 1).await;
                if self.calls().iter().any(|call| call.process.operator > done && call.has_reply) {
                    fail("a swap does not wait for long calls", format_args!("{}", judge::list(&self.calls())));
                }
            }
            Script::LimitRaised => {
                self.start_calls().await;
                sleep(latency).await;
                self.activate(Release { call_time: Some(latency * 2), ..Release::default() }).await;
            }
            Script::Interrupted(fault) => {
                self.start_calls().await;
                let leader = until_elected(&self.cluster).await.number;
                for victim in [leader % OPERATORS + 1, leader] {
                    if self.running_calls(victim).is_empty() {
                        fail("a call survives the faults of others", format_args!("{}", judge::list(&self.calls())));
                    }
                    self.inject(fault, victim).await;
                }
            }
            Script::NoReply(max_requests) => self.hang(max_requests).await,
            Script::Overload => self.overload().await,
            Script::Timers => self.fire_timers().await,
            Script::LeaderHidesQuestion => self.hide(1, Duration::ZERO).await,
            Script::LeaderHidesResult => {
                self.start_calls().await;
                // Only a leader that has asked for observations gains time. A task is overdue once a quorum has signed.
                self.hide(0, if self.plan.manifest.observes { limits.time * 2 } else { Duration::ZERO }).await;
            }
        }
    }

    /// Judges the second half of the questions, which meet a backlog that is one deadline old.
    async fn overload(&self) {
        let Plan { latency, limits, questions, .. } = self.plan;
        let interval = latency / (2 * limits.capacity as u32);
        for _ in 0..questions {
            let asking = self.ask(1, |_| replies_after(self.dice.between(latency * 3 / 4, latency * 5 / 4)));
            futures::join!(asking, sleep(interval));
        }
        sleep(SHORT_DEADLINE).await;
        let open = self.judge.open().await;
        let middle = AFFECTED | u64::from(questions / 2);
        let paid: Vec<u64> =
            self.calls().iter().map(|call| call.input.question).filter(|number| *number >= middle).collect();
        let useful = paid.iter().filter(|number| !open.contains(number)).count();
        let answered = questions as usize / 2 - open.range(middle..).count();
        let outcome =
            format!("{useful} of {} calls led to an answer, for {answered} of {} questions", paid.len(), questions / 2);
        // The capacity suffices for half of them.
        if useful * 5 < paid.len() * 4 || answered * 3 < questions as usize / 2 {
            fail("under overload, four of five paid calls lead to an answer", format_args!("{outcome}"));
        }
        println!("{outcome}");
        self.check_accusations();
    }

    /// An accusation reaches the ledger only if the accused still leads.
    fn check_accusations(&self) {
        for operator in &self.cluster.operators {
            let counters = operator.avs().status().counters;
            if counters.get("leader/accused").is_some_and(|count| *count > 0) {
                fail(judge::UNACCUSED, format_args!("operator {} counts {counters:?}", operator.number));
            }
        }
    }

    /// Asks the plan's questions, and returns while their calls run.
    async fn start_calls(&self) {
        self.ask(self.plan.questions, |_| replies_after(self.plan.latency)).await;
        self.until_all_call().await;
    }

    async fn until_all_call(&self) {
        let expected = OPERATORS as usize * self.plan.questions as usize;
        until("calls start at once while capacity is free", QUICK_TIMEOUT, || {
            let started = judge::grouped(&self.calls()).count();
            (started < expected).then(|| format!("{started} of {expected} have started"))
        })
        .await;
        sleep(BLOCK_INTERVAL * 3).await;
    }

    fn draw_behaviour(&self, is_slow: bool, may_hang: bool) -> Behaviour {
        let dice = &self.dice;
        let max = self.plan.latency;
        let latency = if is_slow == dice.once_in(6) { seconds(dice, 1) } else { dice.between(max / 2, max) };
        let hangs = may_hang && dice.once_in(2);
        Behaviour { latency, hangs_until: if hangs { self.cluster.world.age() + max } else { Duration::ZERO } }
    }

    async fn play_drawn(&self, faults: [Fault; 2]) {
        let dice = &self.dice;
        let asking = async {
            for position in 0..self.plan.questions {
                let is_slow = position == 0 || dice.once_in(2);
                let may_hang = dice.once_in(6);
                self.ask(1, |_| self.draw_behaviour(is_slow, may_hang)).await;
                sleep(seconds(dice, 8)).await;
            }
        };
        let failing = async {
            if self.plan.manifest.has_requests {
                self.request().await;
            }
            for fault in faults {
                sleep(dice.between(BLOCK_INTERVAL * 2, self.plan.latency / 2)).await;
                self.inject(fault, 1 + dice.below(OPERATORS)).await;
            }
        };
        futures::future::join(asking, failing).await;
    }

    /// Sends a slow question as an application.
    async fn request(&self) {
        let number = self.prepare(APPLICATION, 1, |_| self.draw_behaviour(true, false));
        let payload = direct_request(number).abi_encode();
        let avs = self.cluster.operator(1).avs();
        let requesting = avs.request_for_application(keccak256(&payload), payload.into(), Duration::ZERO, |_| {});
        // The faults must not wait for the request's observations.
        match tokio::time::timeout(BLOCK_INTERVAL * 3, requesting).await {
            Ok(Ok(_)) => self.judge.demand(number),
            Ok(Err(error)) => report::note(format_args!("request {number:#x} is not acknowledged: {error}")),
            Err(_) => report::note(format_args!("the client of request {number:#x} disconnects")),
        }
    }

    async fn force_new_attempt(&self) {
        self.cluster.catalogue.lock().hold = Some(Hold::Signers(0));
        self.start_calls().await;
        self.kill_leader().await;
        let is_retried = |state: &State| state.tasks.values().any(|task| task.created_at != task.first_created_at);
        let missing = || (!self.read(is_retried)).then(|| "no task has a second attempt".to_owned());
        until("an attempt without signatures expires", RECOVERY_TIMEOUT, missing).await;
        self.cluster.catalogue.lock().hold = None;
    }

    async fn hang(&self, max_requests: usize) {
        let hangs_until = self.cluster.world.age() + OUTAGE_LENGTH;
        self.ask(1, |_| Behaviour { latency: self.plan.latency, hangs_until }).await;
        sleep(hangs_until.saturating_sub(self.cluster.world.age())).await;
        let Some(own) = judge::grouped(&self.calls()).max_by_key(Vec::len) else { untested("the service is called") };
        if own.len() > max_requests {
            let calls = judge::list(&own);
            fail(judge::BOUNDED, format_args!("{} instead of at most {max_requests}: {calls}", own.len()));
        }
    }

    /// A timer's slot and two block slots must be answered, although newer slots become due during the calls.
    async fn fire_timers(&self) {
        let cluster = &self.cluster;
        let latency = self.plan.latency;
        cluster.slow_service.lock().fallback = replies_after(latency);
        let timer = self.prepare(SLOT, 1, |_| replies_after(latency));
        self.judge.demand(timer);
        self.activate(Release { timers: vec![timer], ..Release::default() }).await;
        sleep(BLOCK_INTERVAL * SLOT_BLOCKS as u32 + (latency + QUICK_TIMEOUT) * 2).await;
        let to = cluster.head().number;
        let events =
            required(logs(&cluster.chain, cluster.service.service_manager, vec![Asked::SIGNATURE_HASH], to).await);
        let receipts: Vec<u64> = events.iter().filter_map(questions::asked).map(|receipt| receipt.number).collect();
        let distinct: BTreeSet<u64> = receipts.iter().copied().collect();
        if distinct.len() < receipts.len() || distinct.iter().filter(|number| **number & AFFECTED == 0).count() < 2 {
            fail("slow slots are answered, each once", format_args!("the receipts at block {to} are {receipts:x?}"));
        }
    }

    /// The leader stops working, and then gets this many further questions. The time limit may add `allowance`.
    async fn hide(&self, questions: u32, allowance: Duration) {
        let latency = self.plan.latency;
        let leader = until_elected(&self.cluster).await.number;
        report::note(format_args!("operator {leader} leads, and withholds all work"));
        let answering = async {
            self.ask(questions, |_| replies_after(latency)).await;
            // The next leader may need new calls.
            let bound = allowance + IMPEACHMENT_TIMEOUT + latency + QUICK_TIMEOUT;
            self.demand("a leader that hides behind the time limit is replaced", bound, |_| true).await;
        };
        Box::pin(adversary::withhold(&self.cluster, &self.dice, leader, answering)).await;
    }
}
