//! The leader's work: log what is due, and hand over leadership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::HandOverError;
use eigenshift_ledger::Command;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::NodeId;
use tokio::task::JoinHandle;

use super::next::{Memory, Seen, next, next_look, successor};
use super::rotation::choose_next;
use crate::context::AvsContext;
use crate::leader::approvals;

/// Tasks for whose end the leader collects approvals at a time, and the pause after the voters have refused one.
const MAX_ENDINGS: usize = 32;
const ENDING_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Failed hand-overs to one member before the leader marks it as down.
const TRIES: u32 = 3;

/// How long a member stays marked as down that cannot be elected, because it does not reach enough voters. After each further
/// failure, twice as long.
const FIRST_REST: Duration = Duration::from_secs(60);
const LONGEST_REST: Duration = Duration::from_secs(3600);

/// How long the leader trusts a member that reached enough voters. Leadership may move many times in a second.
const TRUST: Duration = Duration::from_secs(10);

/// What this node knows of the members that were to lead next. It remembers that when it leads again. Times are monotonic.
#[derive(Default)]
struct Successors {
    /// Failed hand-overs in this term.
    failed: BTreeMap<NodeId, u32>,
    /// Members that could not be elected.
    unelected: BTreeMap<NodeId, Rest>,
    /// When each member last reached enough voters.
    able: BTreeMap<NodeId, Duration>,
}

/// For how long a member gets no hand-over.
struct Rest {
    length: Duration,
    end: Duration,
}

fn look(ctx: &AvsContext) -> Seen {
    Seen {
        node: ctx.identity.node,
        peers: ctx.group.health().members,
        head: ctx.chain.heads().borrow().block,
        first_seen: ctx.first_seen.lock().clone(),
        now: ctx.now(),
    }
}

pub(crate) async fn run(ctx: Arc<AvsContext>) {
    let mut changes = ctx.ledger.changes();
    let mut successors = Successors::default();
    let mut memory = Memory::default();
    let mut endings = Endings::default();
    loop {
        let Some(term) = ctx.wait_to_lead().await else { return };
        let seen = look(&ctx);
        if memory.lead(term, seen.now) {
            successors.failed.clear();
        }
        changes.borrow_and_update();
        let rests = |node| successors.rests(node, seen.now);
        let commands = ctx.ledger.read(|state| next(state, &seen, &mut memory, &ctx.timeouts, rests));
        let mut all_logged = true;
        for command in commands {
            if let Command::EndTask(end) = &command {
                endings.begin(&ctx, (end.task, end.created_at), command);
            } else if let Err(error) = ctx.ledger.propose(&command).await {
                all_logged = false;
                ctx.counters.count("duty", "refused");
                tracing::debug!(?command, "not logged yet: {error}");
            }
        }
        choose_next(&ctx).await;
        successors.hand_over(&ctx).await;
        let seen = look(&ctx);
        let pause = ctx.ledger.read(|state| next_look(state, &seen, &memory, &ctx.timeouts));
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = ctx.env.clock.sleep(if all_logged { pause } else { ctx.timeouts.tick }) => {}
        }
    }
}

/// Ends that wait for the voters. They run apart, so that a slow voter holds up no other work.
#[derive(Default)]
struct Endings(BTreeMap<TaskId, JoinHandle<Option<()>>>);

impl Endings {
    fn begin(&mut self, ctx: &Arc<AvsContext>, task: TaskId, command: Command) {
        self.0.retain(|_, ending| !ending.is_finished());
        if self.0.len() >= MAX_ENDINGS || self.0.contains_key(&task) {
            return;
        }
        let own = Arc::clone(ctx);
        let ending = ctx.spawn(async move {
            if let Err(error) = approvals::log_ending(&own, command).await {
                own.counters.count("duty", "refused");
                tracing::debug!(task = task.0, "task not ended yet: {error}");
                own.env.clock.sleep(ENDING_RETRY_INTERVAL).await;
            }
        });
        self.0.insert(task, ending);
    }
}

fn outcome(handed: &Result<(), HandOverError>) -> &'static str {
    match handed {
        Ok(()) => "completed",
        Err(
            HandOverError::InFlight | HandOverError::NotLeader | HandOverError::Stopped | HandOverError::Elsewhere(_),
        ) => "superseded",
        Err(_) => "failed",
    }
}

impl Successors {
    fn rests(&self, node: NodeId, now: Duration) -> bool {
        self.unelected.get(&node).is_some_and(|rest| now < rest.end)
    }

    /// Hands leadership to the member that the ledger names. If the hand-over fails [`TRIES`] times, marks that member
    /// as down. The ledger then names another one.
    async fn hand_over(&mut self, ctx: &AvsContext) {
        let next = ctx.ledger.read(|state| successor(state).filter(|next| *next != ctx.identity.node));
        let Some(next) = next else { return };
        if !self.can_win(ctx, next).await {
            ctx.counters.count("hand-over", "failed");
            return self.pass_over(next, &"it does not reach more than half of the voters", ctx.now());
        }
        let handed = ctx.group.hand_over(next).await;
        ctx.counters.count("hand-over", outcome(&handed));
        if let Some(command) = self.note(next, &handed, ctx.now())
            && let Err(error) = ctx.ledger.propose(&command).await
        {
            tracing::debug!("{next} not marked as down: {error}");
        }
    }

    /// Remembers how a hand-over ended. After [`TRIES`] failures, the member is down.
    fn note(&mut self, next: NodeId, handed: &Result<(), HandOverError>, now: Duration) -> Option<Command> {
        match handed {
            Ok(()) => {
                self.failed.clear();
                self.unelected.remove(&next);
            }
            Err(error @ HandOverError::TimedOut(_)) => self.pass_over(next, error, now),
            Err(error) if outcome(handed) == "failed" => {
                tracing::warn!("hand-over failed: {error}");
                let failed = self.failed.entry(next).or_default();
                *failed += 1;
                if *failed >= TRIES {
                    self.failed.remove(&next);
                    return Some(Command::Down { node: next });
                }
            }
            Err(_) => {}
        }
        None
    }

    /// Whether a member reaches enough voters to be elected, or did a moment ago.
    async fn can_win(&mut self, ctx: &AvsContext, next: NodeId) -> bool {
        let clock = &ctx.env.clock;
        if self.able.get(&next).is_some_and(|since| clock.monotonic().saturating_sub(*since) < TRUST) {
            return true;
        }
        let can_win = ctx.group.can_win(next).await;
        if can_win {
            self.able.insert(next, clock.monotonic());
        }
        can_win
    }

    /// Gives a member no hand-over for a while.
    fn pass_over(&mut self, next: NodeId, why: &dyn std::fmt::Display, now: Duration) {
        self.able.remove(&next);
        let length = self.unelected.get(&next).map_or(FIRST_REST, |rest| (rest.length * 2).min(LONGEST_REST));
        tracing::warn!("node {next} is not to lead for {} s: {why}; check its connections", length.as_secs());
        self.unelected.insert(next, Rest { length, end: now + length });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_cannot_take_over_is_passed_over_for_longer_each_time_or_marked_as_down() {
        let mut successors = Successors::default();
        let node = NodeId(2);
        let at = Duration::from_secs;
        let silent = Err(HandOverError::Unreachable { node, silent_for: None });
        let mut note = |result: &_, now| successors.note(node, result, at(now));
        assert_eq!((note(&silent, 0), note(&silent, 1)), (None, None));
        assert_eq!(note(&Err(HandOverError::Elsewhere(NodeId(3))), 1), None, "that is no failure");
        assert_eq!(note(&silent, 2), Some(Command::Down { node }));
        assert_eq!(note(&silent, 3), None, "it counts from the beginning");

        assert_eq!(note(&Err(HandOverError::TimedOut(node)), 10), None);
        assert_eq!([69, 70].map(|now| successors.rests(node, at(now))), [true, false]);
        successors.note(node, &Err(HandOverError::TimedOut(node)), at(100));
        assert_eq!([219, 220].map(|now| successors.rests(node, at(now))), [true, false]);
        successors.note(node, &Ok(()), at(200));
        assert!(!successors.rests(node, at(201)));
    }
}
