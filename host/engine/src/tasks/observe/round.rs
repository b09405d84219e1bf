//! Asks the members for the observations of one task. Runs on the leader. Times are monotonic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_engine_logic::Observer;
use eigenshift_engine_logic::observed::{Author, Entry, MAX_GATHERED_AGE, ObservationRequest, Rules};
use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_env::Backoff;
use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::ObserveSettings;
use eigenshift_types::{Address, Bytes, CollectTree, NodeId, OperatorSet, Quorums, TaskSpec};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::gather::{GATHER_TIMEOUT, GatherError, bounded_reason, combined_request, format_reasons, observers};
use crate::context::AvsContext;
use crate::peers::bodies::ObservationProgress;
use crate::peers::{self, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::observe::service::ObservationService;

const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// How often the timeouts are checked.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// The leader stops waiting this long before a needed value is too old for it. The value's author complains 15 s before
/// that age, so the task must exist by then.
const FRESHNESS_MARGIN: Duration = Duration::from_secs(25);

type Reply = Result<ObservationProgress, RequestError>;

/// What a round tells the schedule at each review.
pub(super) struct Load {
    /// How many long calls the members share. None for an ordinary bundle.
    pub capacity: Option<u32>,
    /// Whether the threshold's stake has given its values, or no longer can.
    pub is_decided: bool,
}

enum Status {
    /// It is polled. The leader stops waiting for it at this time, unless it says again that it is working.
    Awaited(Duration),
    /// Its valid value, and when that becomes too old.
    Given(Box<Entry>, Duration),
    Failed,
    Rejects,
}

struct Member {
    position: usize,
    author: Author,
    status: Status,
    /// How many long calls it claims to run at once.
    capacity: Option<u32>,
    polls: u32,
    /// Why it has given no value.
    reason: String,
}

impl Member {
    fn is_working(&self, now: Duration) -> bool {
        matches!(self.status, Status::Awaited(until) if now < until)
    }

    const fn has_given(&self) -> bool {
        matches!(self.status, Status::Given(..))
    }

    fn receive(&mut self, node: NodeId, reply: Reply, rules: &Rules<'_>, now: Duration) {
        self.polls = self.polls.saturating_add(1);
        self.capacity = reply.as_ref().ok().map(|progress| progress.capacity).or(self.capacity);
        match reply.map(|progress| progress.observation) {
            Ok(None) => {
                self.reason = "it is still working".to_owned();
                self.status = Status::Awaited(now + GATHER_TIMEOUT);
            }
            Ok(Some(given)) => {
                let age = Duration::from_millis(rules.now.saturating_sub(given.at));
                let entry = Entry { node, position: self.position, given };
                self.status = match rules.check_one(&entry, self.author) {
                    Ok(()) => Status::Given(Box::new(entry), now + rules.oldest.saturating_sub(age)),
                    Err(fault) => {
                        self.reason = fault.to_string();
                        Status::Failed
                    }
                };
            }
            Err(error) => {
                self.reason = bounded_reason(&error.message);
                if error.is(RequestCode::InvalidTask) {
                    self.status = Status::Rejects;
                } else if !error.is(RequestCode::NotNow) {
                    self.status = Status::Failed;
                }
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum RoundStep {
    Wait,
    /// Unless `is_last`, further values may still make `combine` succeed.
    Combine {
        is_last: bool,
    },
    Fail,
}

struct Round<'a> {
    set: &'a OperatorSet,
    quorums: &'a Quorums,
    members: BTreeMap<NodeId, Member>,
    /// No claim of a member extends it.
    deadline: Duration,
    wait: Duration,
    is_slow: bool,
    /// When the values first reached the threshold.
    reached_at: Option<Duration>,
}

impl Round<'_> {
    fn missing(&self, counts: impl Fn(&Member) -> bool) -> Option<String> {
        let operators = self.members.values().filter(|member| counts(member)).map(|member| member.author.0);
        missing_stake(self.set, self.quorums, operators)
    }

    fn reaches(&self, counts: impl Fn(&Member) -> bool) -> bool {
        self.missing(counts).is_none()
    }

    fn is_rejected(&self) -> bool {
        self.reaches(|member| matches!(member.status, Status::Rejects))
    }

    fn may_succeed(&self, now: Duration) -> bool {
        self.reaches(|member| member.has_given() || member.is_working(now))
    }

    fn load(&self, now: Duration) -> Load {
        Load {
            capacity: if self.is_slow { self.shared_capacity(now) } else { None },
            is_decided: now >= self.deadline || self.reaches(Member::has_given) || !self.may_succeed(now),
        }
    }

    /// When the next step may change without a reply.
    fn next_review(&self, now: Duration) -> Duration {
        let ends = self.reached_at.map(|at| at + self.wait).into_iter().chain([self.deadline]);
        ends.filter(|end| *end > now).fold(now + REVIEW_INTERVAL, Duration::min)
    }

    fn next_step(&mut self, now: Duration) -> RoundStep {
        let is_awaited = now < self.deadline && self.members.values().any(|member| member.is_working(now));
        if self.reaches(Member::has_given) {
            let stays_fresh =
                |member: &Member| matches!(member.status, Status::Given(_, until) if now + FRESHNESS_MARGIN < until);
            let is_last = !is_awaited || (self.is_slow && !self.reaches(stays_fresh));
            let has_waited = now >= *self.reached_at.get_or_insert(now) + self.wait;
            return if is_last || has_waited { RoundStep::Combine { is_last } } else { RoundStep::Wait };
        }
        let may_be_rejected = self.reaches(|member| matches!(member.status, Status::Rejects) || member.is_working(now));
        // An ordinary round hears all members: a rollback needs their failures.
        if is_awaited && (!self.is_slow || self.may_succeed(now) || (may_be_rejected && !self.is_rejected())) {
            RoundStep::Wait
        } else {
            RoundStep::Fail
        }
    }

    /// Discards the values that have become too old. Returns the members that must observe again.
    fn expire(&mut self, now: Duration) -> Vec<NodeId> {
        let mut expired = Vec::new();
        for (node, member) in &mut self.members {
            if self.is_slow && matches!(member.status, Status::Given(_, until) if until < now) {
                member.status = Status::Awaited(now + GATHER_TIMEOUT);
                expired.push(*node);
            }
        }
        expired
    }

    /// The greatest capacity that members with the threshold's stake all have.
    fn shared_capacity(&self, now: Duration) -> Option<u32> {
        let useful = self.members.values().filter(|member| member.has_given() || member.is_working(now));
        let mut claims: Vec<(u32, Address)> =
            useful.filter_map(|member| Some((member.capacity?, member.author.0))).collect();
        claims.sort_by_key(|claim| Reverse(claim.0));
        let too_high = claims.partition_point(|least| {
            let operators = claims.iter().filter(|claim| claim.0 >= least.0).map(|claim| claim.1);
            missing_stake(self.set, self.quorums, operators).is_some()
        });
        claims.get(too_high).map(|claim| claim.0)
    }

    fn entries(&self) -> Vec<Entry> {
        let entry = |member: &Member| match &member.status {
            Status::Given(entry, _) => Some(Entry::clone(entry)),
            _ => None,
        };
        self.members.values().filter_map(entry).collect()
    }

    fn failure(&self) -> GatherError {
        let others = self.members.iter().filter(|(_, member)| !member.has_given());
        let reasons = format_reasons(&others.map(|(node, member)| (*node, member.reason.clone())).collect_tree());
        if self.is_rejected() {
            return GatherError::Rejected { reasons };
        }
        GatherError::TooFewObservers { missing: self.missing(Member::has_given).unwrap_or_default(), reasons }
    }
}

async fn ask(
    ctx: &AvsContext,
    service: &ObservationService,
    query: &ObservationRequest,
    is_slow: bool,
    node: NodeId,
    delay: Duration,
) -> (NodeId, Reply) {
    if !delay.is_zero() {
        ctx.env.clock.sleep(delay).await;
    }
    if node == ctx.identity.node {
        return (node, service.progress(node, query).await);
    }
    let reply = if is_slow {
        peers::ask_within::<messages::PollObservation>(&ctx.group, node, query, GATHER_TIMEOUT).await
    } else {
        // This timeout is only a backstop: the round's deadline comes first.
        let given = peers::ask_within::<messages::Observe>(&ctx.group, node, query, GATHER_TIMEOUT * 2).await;
        given.map(|given| ObservationProgress { capacity: 0, observation: Some(given) })
    };
    (node, reply.map_err(RequestError::from))
}

/// Returns the task's request with the observations attached. `spec` holds the plugin's original request.
pub(super) async fn poll_members(
    ctx: &AvsContext,
    service: &ObservationService,
    observer: &dyn Observer,
    trigger: &TriggerId,
    spec: &TaskSpec,
    set: &OperatorSet,
    mut note_load: impl FnMut(Load),
) -> Result<Bytes, GatherError> {
    let ObserveSettings { max_bytes, wait } = observer.settings();
    let time = ctx.extra_time(spec.bundle_digest);
    let is_slow = !time.is_zero();
    let backoff = if is_slow { POLL_BACKOFF } else { Backoff::new(ctx.timeouts.retry_first, Duration::from_secs(1)) };
    let query = ObservationRequest::of(trigger, spec, spec.request.clone());
    let question = query.digest(ctx.identity);
    let quorums = &ctx.authority.pins().requirement(&spec.quorums).await?.quorums;
    let requires_agreement = observer.requires_agreement();
    let mut rules =
        Rules { question, set, quorums, max_bytes, requires_agreement, now: 0, oldest: MAX_GATHERED_AGE + time };
    // A member's call may first have to wait for another one.
    let deadline = ctx.now() + 2 * time + GATHER_TIMEOUT;
    let mut round = Round { set, quorums, members: BTreeMap::new(), deadline, wait, is_slow, reached_at: None };
    let mut replies = FuturesUnordered::new();
    for (node, position, author) in observers(ctx, set).await {
        let status = Status::Awaited(ctx.now() + GATHER_TIMEOUT);
        let reason = if is_slow { "it does not reply" } else { "it is too slow" }.to_owned();
        round.members.insert(node, Member { position, author, status, capacity: None, polls: 0, reason });
        replies.push(ask(ctx, service, &query, is_slow, node, Duration::ZERO));
    }
    let mut has_new_values = false;
    let mut next_review = Duration::ZERO;
    loop {
        // Once all members have replied, the step below ends the loop.
        let replied = ctx.env.timeout(next_review.saturating_sub(ctx.now()), replies.next()).await.flatten();
        let now = ctx.now();
        if let Some((node, reply)) = replied
            && let Some(member) = round.members.get_mut(&node)
        {
            rules.now = service.time();
            member.receive(node, reply, &rules, now);
            has_new_values |= member.has_given();
            // The schedule cancels only the slow rounds of a former leader.
            if matches!(member.status, Status::Awaited(_)) && !is_slow && !ctx.leads() {
                member.status = Status::Failed;
            }
            if matches!(member.status, Status::Awaited(_)) {
                replies.push(ask(ctx, service, &query, is_slow, node, backoff.delay(member.polls - 1)));
                if member.polls > 1 && now < next_review {
                    continue;
                }
            } else if !is_slow {
                // Replies that have already arrived count even if `wait` is zero.
                next_review = now;
                continue;
            }
        }
        for node in round.expire(now) {
            replies.push(ask(ctx, service, &query, is_slow, node, REVIEW_INTERVAL));
        }
        note_load(round.load(now));
        let step = round.next_step(now);
        next_review = round.next_review(now);
        match step {
            RoundStep::Fail => return Err(round.failure()),
            RoundStep::Combine { is_last } if is_last || has_new_values => {
                let combined = combined_request(ctx, observer, trigger, spec, &rules, round.entries()).await;
                let may_improve = is_slow || matches!(combined, Err(GatherError::Differ(_)));
                if is_last || combined.is_ok() || !may_improve {
                    return combined;
                }
                has_new_values = false;
            }
            RoundStep::Wait | RoundStep::Combine { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_engine_logic::observed::{SignedObservation, VALUE_LIFETIME};
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::NodeSignature;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const WORKING: Status = Status::Awaited(Duration::MAX);

    fn given(until_seconds: u32) -> Status {
        let given = SignedObservation { at: 0, value: Bytes::new(), signature: NodeSignature::default() };
        Status::Given(Box::new(Entry { node: NodeId(0), position: 0, given }), until_seconds * SECOND)
    }

    /// Any three of the four members reach the threshold.
    fn with_round<T>(statuses: [Status; 4], test: impl FnOnce(&mut Round<'_>) -> T) -> T {
        let sim = Sim::with(|_| {});
        let quorums = Quorums { numbers: vec![0], thresholds: vec![67] };
        let mut members = BTreeMap::new();
        for (((node, member), status), capacity) in sim.state().members.iter().zip(statuses).zip([u32::MAX, 32, 8, 1]) {
            let author = (member.operator(), *member.key());
            let capacity = Some(capacity);
            members.insert(*node, Member { position: 0, author, status, capacity, polls: 0, reason: String::new() });
        }
        let deadline = 200 * SECOND;
        test(&mut Round {
            set: &sim.set,
            quorums: &quorums,
            members,
            deadline,
            wait: SECOND,
            is_slow: true,
            reached_at: None,
        })
    }

    fn steps<const N: usize>(statuses: [Status; 4], seconds: [u32; N]) -> [RoundStep; N] {
        with_round(statuses, |round| seconds.map(|now| round.next_step(now * SECOND)))
    }

    #[test]
    fn the_slowest_member_may_break_a_tie_while_the_other_values_are_fresh() {
        assert_eq!(
            steps([given(150), given(250), given(250), WORKING], [90, 91, 140]),
            [RoundStep::Wait, RoundStep::Combine { is_last: false }, RoundStep::Combine { is_last: true }]
        );
    }

    #[test]
    fn a_member_that_works_for_ever_is_awaited_only_if_needed_and_until_the_deadline() {
        assert_eq!(
            steps([given(250), given(250), Status::Failed, WORKING], [199, 200]),
            [RoundStep::Wait, RoundStep::Fail]
        );
        assert_eq!(steps([given(250), Status::Failed, Status::Failed, WORKING], [1]), [RoundStep::Fail]);
        assert_eq!(steps([Status::Rejects, Status::Rejects, Status::Rejects, WORKING], [1]), [RoundStep::Fail]);
        assert_eq!(steps([Status::Rejects, Status::Rejects, WORKING, WORKING], [1]), [RoundStep::Wait]);
    }

    #[test]
    fn the_wait_ends_before_the_members_complain_about_their_unused_values() {
        let complaint_at = (150 * SECOND + VALUE_LIFETIME).saturating_sub(MAX_GATHERED_AGE);
        with_round([given(150), given(150), given(150), WORKING], |round| {
            assert_eq!(round.next_step(complaint_at.saturating_sub(5 * SECOND)), RoundStep::Combine { is_last: true });
        });
    }

    #[test]
    fn a_backdated_value_does_not_shorten_an_ordinary_round() {
        with_round([given(0), given(250), given(250), WORKING], |round| {
            round.is_slow = false;
            round.wait = REVIEW_INTERVAL / 2;
            assert!(round.expire(SECOND).is_empty());
            assert_eq!(round.next_step(SECOND), RoundStep::Wait);
            assert_eq!(round.next_review(SECOND), SECOND + round.wait);
        });
    }

    #[test]
    fn a_silent_member_does_not_hold_the_slot_of_an_ordinary_round() {
        for statuses in
            [[given(250), given(250), given(250), WORKING], [Status::Failed, Status::Failed, given(250), WORKING]]
        {
            with_round(statuses, |round| {
                round.is_slow = false;
                assert_eq!((round.load(SECOND).is_decided, round.next_step(SECOND)), (true, RoundStep::Wait));
            });
        }
        with_round([given(250), given(250), Status::Failed, WORKING], |round| assert!(!round.load(SECOND).is_decided));
    }

    #[test]
    fn a_stale_value_is_requested_again() {
        with_round([given(100), given(250), WORKING, Status::Failed], |round| {
            assert_eq!(round.expire(101 * SECOND).len(), 1);
            assert_eq!((round.entries().len(), round.next_step(101 * SECOND)), (1, RoundStep::Wait));
        });
    }

    #[test]
    fn the_shared_capacity_is_that_of_the_weakest_member_needed() {
        let capacity = |first| with_round([first, WORKING, WORKING, WORKING], |round| round.shared_capacity(SECOND));
        assert_eq!([WORKING, Status::Failed].map(capacity), [Some(8), Some(1)]);
    }
}
