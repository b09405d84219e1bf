//! Find out whether this node's clock is wrong, from the clocks of the voters and the time of the chain's blocks.
//!
//! Timers follow the time that most clocks show. So each slot makes one task, under any leader.

use std::time::Duration;

use eigenshift_chain::Header;
use eigenshift_consensus::{AskError, Group};
use eigenshift_env::Clock;
use eigenshift_types::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;

use crate::rpc::requests;

/// Clocks that differ by less count as equal. The time of a new block is some seconds old when a node first sees the block.
const TOLERANCE: u64 = 5_000;
/// How often a node asks for the clocks of the others: while most agree, while too few answer, and while they disagree.
const EVERY: Duration = Duration::from_secs(60);
const TOO_FEW: Duration = Duration::from_secs(5);
const IN_DISPUTE: Duration = Duration::from_secs(1);
/// A clock that was set by more since the last question is compared anew.
const SET: u64 = 1_000;
/// How long a member may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// What time it is. Times are in milliseconds since 1970, less the monotonic time of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Verdict {
    /// There is no other member, or all are of release 0.1 and do not know the question. This node's own clock counts.
    #[default]
    Alone,
    /// Members disagree before the chain has a new block, or none of the others answers. Nobody can say whether this node's clock is wrong.
    Dispute,
    Agreed(i64),
}

impl Verdict {
    /// `clocks` are those of this node and of the members that answer. The time of a development chain may jump or stand still, so the
    /// chain only decides between members that disagree.
    fn of(mut clocks: Vec<i64>, chain: Option<i64>) -> Self {
        let members = clocks.len();
        match (clocks.as_slice(), chain) {
            ([] | [_], _) => return Self::Alone,
            ([own, other], None) if own.abs_diff(*other) < TOLERANCE => return Self::Agreed(*own),
            ([_, _], None) => return Self::Dispute,
            ([_, _], Some(chain)) => clocks.push(chain),
            _ => {}
        }
        // No minority can move the clock in the middle beyond the others.
        clocks.sort_unstable();
        let Some(&middle) = clocks.get(clocks.len() / 2) else { return Self::Dispute };
        // Two wrong clocks can be half of those that answer. But they seldom agree with each other.
        let near = |time: i64| clocks.iter().copied().filter(move |clock| clock.abs_diff(time) < TOLERANCE);
        if members == 2 || near(middle).count() > 1 {
            return Self::Agreed(middle);
        }
        chain.map_or(Self::Dispute, |chain| Self::Agreed(near(chain).next().unwrap_or(middle)))
    }

    /// A node whose fellow members leave keeps the time on which they agreed, while the chain confirms it.
    fn after(self, before: Self, chain: Option<i64>) -> Self {
        match (self, before) {
            (Self::Alone, Self::Agreed(time)) if chain.is_some_and(|chain| chain.abs_diff(time) < TOLERANCE) => before,
            _ => self,
        }
    }

    const fn holds_for(self) -> Duration {
        match self {
            Self::Agreed(_) => EVERY,
            Self::Alone => TOO_FEW,
            Self::Dispute => IN_DISPUTE,
        }
    }
}

#[derive(Default)]
struct Seen {
    /// When this node last asked (monotonic), and its own clock then.
    asked: Option<(Duration, i64)>,
    /// How many members it asked, and how many replied.
    others: usize,
    replies: usize,
    /// The chain's newest block. None until a block has come since the start: the first one may be old.
    chain: Option<i64>,
    chain_has_begun: bool,
    verdict: Verdict,
    was_wrong: bool,
}

#[derive(Default)]
pub(crate) struct Clocks {
    seen: Mutex<Seen>,
    /// Held while this node asks.
    asking: tokio::sync::Mutex<()>,
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn own(clock: &dyn Clock) -> i64 {
    i64::try_from(clock.unix_ms()).unwrap_or(i64::MAX).saturating_sub(millis(clock.monotonic()))
}

/// What to say of a clock that is ahead by some milliseconds, or behind if they are less than zero.
#[must_use]
pub fn clock_complaint(error_ms: i64) -> String {
    let seconds = (error_ms.unsigned_abs() + 500) / 1000;
    let side = if error_ms > 0 { "ahead of" } else { "behind" };
    format!("this machine's clock is {seconds} s {side} most members' clocks: set it, and keep it right with NTP")
}

impl Clocks {
    /// By how much this node's clock is ahead of most others, in milliseconds; less than zero if it is behind. None if it is right, or
    /// if nobody can say.
    pub fn error(&self, clock: &dyn Clock) -> Option<i64> {
        let Verdict::Agreed(time) = self.seen.lock().verdict else { return None };
        Some(own(clock).saturating_sub(time)).filter(|error| error.unsigned_abs() >= TOLERANCE)
    }

    /// What is wrong with the clock, in words.
    pub fn complaint(&self, clock: &dyn Clock) -> Option<String> {
        self.error(clock).map(clock_complaint)
    }

    /// Time in milliseconds since 1970: that of most clocks, if this node's own is wrong. None while nobody can say which is.
    pub fn unix_ms(&self, clock: &dyn Clock) -> Option<u64> {
        let is_known = self.seen.lock().verdict != Verdict::Dispute;
        is_known.then(|| clock.unix_ms().saturating_add_signed(self.error(clock).map_or(0, i64::saturating_neg)))
    }

    /// Notes a new block.
    pub fn see_block(&self, header: &Header, clock: &dyn Clock) {
        let time = i64::try_from(header.timestamp).unwrap_or(i64::MAX).saturating_mul(1000);
        let mut seen = self.seen.lock();
        if std::mem::replace(&mut seen.chain_has_begun, true) {
            seen.chain = Some(time.saturating_sub(millis(clock.monotonic())));
        }
    }

    /// Asks other voters for their clocks, unless this node has done so lately. Takes up to a second, or two if
    /// a clock differs from this node's: then it also asks those that are marked as `down`, because the leader sets these marks.
    pub async fn compare(&self, clock: &dyn Clock, group: &Group, others: Vec<NodeId>, down: Vec<NodeId>) {
        let _asking = self.asking.lock().await;
        let now = clock.monotonic();
        let own = own(clock);
        {
            let mut seen = self.seen.lock();
            // With one reply only the chain decides, and its time may be wrong too.
            let longest = if seen.replies < others.len().min(2) { TOO_FEW } else { EVERY };
            let has_more = std::mem::replace(&mut seen.others, others.len()) < others.len().min(2);
            let holds_for = if has_more { Duration::ZERO } else { seen.verdict.holds_for().min(longest) };
            if seen.asked.is_some_and(|(at, then)| now.saturating_sub(at) < holds_for && own.abs_diff(then) < SET) {
                return;
            }
            seen.asked = Some((now, own));
        }
        let ask = async |voter: NodeId| {
            let start = clock.monotonic();
            let answer = group.ask(voter, requests::TIME, bytes::Bytes::new(), ANSWER).await?;
            let time: Option<i64> = serde_json::from_slice(&answer).ok();
            Ok(time.map(|time| time.saturating_sub(millis((start + clock.monotonic()) / 2))))
        };
        let mut answers = join_all(others.into_iter().map(ask)).await;
        if answers.iter().flatten().flatten().any(|time: &i64| time.abs_diff(own) >= TOLERANCE) {
            answers.extend(join_all(down.into_iter().map(ask)).await);
        }
        let is_silent = answers.iter().any(|answer| !matches!(answer, Ok(_) | Err(AskError::Refused { .. })));
        let clocks: Vec<i64> = [own].into_iter().chain(answers.into_iter().flatten().flatten()).collect();
        let mut seen = self.seen.lock();
        seen.replies = clocks.len() - 1;
        let knows_nothing = clocks.len() == 1 && is_silent;
        let verdict = if knows_nothing { Verdict::Dispute } else { Verdict::of(clocks, seen.chain) };
        seen.verdict = verdict.after(seen.verdict, seen.chain);
        drop(seen);
        let complaint = self.complaint(clock);
        if std::mem::replace(&mut self.seen.lock().was_wrong, complaint.is_some()) != complaint.is_some() {
            match complaint {
                Some(why) => tracing::warn!("{why}"),
                None => tracing::info!("this machine's clock is right again"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_clocks_decide_the_chain_between_two_and_nobody_else() {
        let is_right = |clocks: &[i64], chain| match Verdict::of(clocks.to_vec(), chain) {
            Verdict::Agreed(time) => (0..=30).contains(&time),
            _ => false,
        };
        for wrong in [-300_000, 300_000] {
            for chain in [None, Some(0), Some(wrong)] {
                assert!(is_right(&[wrong, 10, 20], chain) && is_right(&[10, 20, wrong, 0], chain));
                assert!(is_right(&[wrong, wrong, 10, 20, 30], chain));
                assert_eq!(Verdict::of(vec![wrong], chain), Verdict::Alone);
            }
            assert!(is_right(&[wrong, 10], Some(0)) && is_right(&[10, wrong], Some(0)));
            assert_eq!(Verdict::of(vec![wrong, 10], None), Verdict::Dispute);
            assert!(is_right(&[10, 20], None) && is_right(&[10, 20], Some(wrong)));
        }
    }

    #[test]
    fn the_last_member_keeps_the_agreed_time_while_the_chain_confirms_it() {
        let agreed = Verdict::Agreed(0);
        let verdicts = [Some(-4_999), Some(5_000), None].map(|chain| Verdict::Alone.after(agreed, chain));
        assert_eq!(verdicts, [agreed, Verdict::Alone, Verdict::Alone]);
        assert_eq!(Verdict::Dispute.after(agreed, Some(0)), Verdict::Dispute);
    }

    #[test]
    fn the_chain_decides_if_no_other_clock_agrees_with_the_one_in_the_middle() {
        for clocks in [vec![-2_137_000, -2_224_000, 0], vec![60_000, 0, 0, 90_000]] {
            assert_eq!(Verdict::of(clocks.clone(), None), Verdict::Dispute, "a node that has just started waits");
            assert_eq!(Verdict::of(clocks, Some(-900)), Verdict::Agreed(0));
        }
    }
}
