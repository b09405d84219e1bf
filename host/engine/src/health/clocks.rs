//! Detects clock skew on this node by comparing its clock with the voters' clocks and with block timestamps.
//!
//! Timers follow the majority's time, so each timer slot creates exactly one task under any leader.

use std::time::Duration;

use eigenshift_chain::Header;
use eigenshift_consensus::{AskError, Group};
use eigenshift_env::Clock;
use eigenshift_types::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;

use crate::peers::{self, PeerError, messages};

/// Clocks that differ by less than this count as equal. A new block's timestamp is already a few seconds old when a node first sees it.
const TOLERANCE_MS: u64 = 5_000;
/// How often a node polls the other clocks while a majority agrees.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The poll interval while too few members reply to the poll.
const FEW_REPLIES_INTERVAL: Duration = Duration::from_secs(5);
/// The poll interval while the clocks disagree.
const DISPUTE_INTERVAL: Duration = Duration::from_secs(1);
/// If this node's clock has jumped by at least this much since the last poll, it polls again immediately.
const CLOCK_JUMP_MS: u64 = 1_000;

/// The outcome of a clock comparison. Times are Unix milliseconds minus this node's monotonic time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ClockComparison {
    /// There is no other member. This node uses its own clock.
    #[default]
    NoPeerClocks,
    /// Either the members' clocks disagree and no new block has arrived to break the tie, or no other member replies. It is unknown whether
    /// this node's clock is wrong.
    Dispute,
    Agreed(i64),
}

impl ClockComparison {
    /// `clocks` are those of this node and of the members that replied. A development chain's time may jump or stand still, so the chain
    /// only breaks ties between members that disagree.
    fn of(mut clocks: Vec<i64>, chain: Option<i64>) -> Self {
        let members = clocks.len();
        match (clocks.as_slice(), chain) {
            ([] | [_], _) => return Self::NoPeerClocks,
            ([own, other], None) if own.abs_diff(*other) < TOLERANCE_MS => return Self::Agreed(*own),
            ([_, _], None) => return Self::Dispute,
            ([_, _], Some(chain)) => clocks.push(chain),
            _ => {}
        }
        // A minority cannot move the median outside the range of the other clocks.
        clocks.sort_unstable();
        let Some(&median) = clocks.get(clocks.len() / 2) else { return Self::Dispute };
        // Two wrong clocks can make up half of the replies, but they rarely agree with each other.
        let near = |time: i64| clocks.iter().copied().filter(move |clock| clock.abs_diff(time) < TOLERANCE_MS);
        if members == 2 || near(median).count() > 1 {
            return Self::Agreed(median);
        }
        chain.map_or(Self::Dispute, |chain| Self::Agreed(near(chain).next().unwrap_or(median)))
    }

    /// A node with no other clock to compare keeps the last agreed time for as long as block timestamps confirm it.
    fn after(self, before: Self, chain: Option<i64>) -> Self {
        match (self, before) {
            (Self::NoPeerClocks, Self::Agreed(time))
                if chain.is_some_and(|chain| chain.abs_diff(time) < TOLERANCE_MS) =>
            {
                before
            }
            _ => self,
        }
    }

    const fn valid_for(self) -> Duration {
        match self {
            Self::Agreed(_) => POLL_INTERVAL,
            Self::NoPeerClocks => FEW_REPLIES_INTERVAL,
            Self::Dispute => DISPUTE_INTERVAL,
        }
    }
}

#[derive(Default)]
struct ClockState {
    /// When this node last polled (monotonic), and its own clock at that time.
    last_poll: Option<(Duration, i64)>,
    /// How many members this node polled, and how many replied.
    others: usize,
    replies: usize,
    /// The time of the latest block. None until a new block arrives after startup, because the first one seen may be old.
    chain: Option<i64>,
    has_seen_block: bool,
    verdict: ClockComparison,
    /// The last verdict that was not a dispute. Members often stop replying before they leave.
    settled: ClockComparison,
    was_wrong: bool,
}

impl ClockState {
    fn decide(&mut self, verdict: ClockComparison) {
        self.verdict = verdict.after(self.settled, self.chain);
        if self.verdict != ClockComparison::Dispute {
            self.settled = self.verdict;
        }
    }
}

#[derive(Default)]
pub(crate) struct Clocks {
    state: Mutex<ClockState>,
    /// Held during a poll.
    poll_lock: tokio::sync::Mutex<()>,
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// This node's Unix time minus its monotonic time, in milliseconds.
fn own_clock_offset(clock: &dyn Clock) -> i64 {
    i64::try_from(clock.unix_ms()).unwrap_or(i64::MAX).saturating_sub(millis(clock.monotonic()))
}

/// Describes a clock offset to the operator. `error_ms` is positive if the clock is ahead, and negative if it is behind.
#[must_use]
pub fn describe_clock_skew(error_ms: i64) -> String {
    let seconds = (error_ms.unsigned_abs() + 500) / 1000;
    let side = if error_ms > 0 { "ahead of" } else { "behind" };
    format!("this machine's clock is {seconds} s {side} most members' clocks: correct it, and synchronize it with NTP")
}

impl Clocks {
    /// Offset of this node's clock from the majority's, in milliseconds: positive if ahead, negative if behind. None if it is within
    /// tolerance, or unknown.
    pub fn error(&self, clock: &dyn Clock) -> Option<i64> {
        let ClockComparison::Agreed(time) = self.state.lock().verdict else { return None };
        Some(own_clock_offset(clock).saturating_sub(time)).filter(|error| error.unsigned_abs() >= TOLERANCE_MS)
    }

    /// Describes the clock's offset, if it is out of tolerance.
    pub fn complaint(&self, clock: &dyn Clock) -> Option<String> {
        self.error(clock).map(describe_clock_skew)
    }

    /// Unix time in milliseconds, corrected to the majority's if this node's clock is wrong. None while the clocks are in dispute.
    pub fn unix_ms(&self, clock: &dyn Clock) -> Option<u64> {
        let is_known = self.state.lock().verdict != ClockComparison::Dispute;
        is_known.then(|| clock.unix_ms().saturating_add_signed(self.error(clock).map_or(0, i64::saturating_neg)))
    }

    /// Records the timestamp of a new block.
    pub fn record_block(&self, header: &Header, clock: &dyn Clock) {
        let time = i64::try_from(header.timestamp).unwrap_or(i64::MAX).saturating_mul(1000);
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.has_seen_block, true) {
            state.chain = Some(time.saturating_sub(millis(clock.monotonic())));
        }
    }

    /// Polls the other voters' clocks, unless this node has done so recently. Takes up to a second, or two if a clock differs from this
    /// node's: it then also polls the members marked as `down`, because the leader decides which members are marked as down.
    pub async fn compare(&self, clock: &dyn Clock, group: &Group, others: Vec<NodeId>, down: Vec<NodeId>) {
        let _poll_guard = self.poll_lock.lock().await;
        let now = clock.monotonic();
        let own_clock_offset = own_clock_offset(clock);
        {
            let mut state = self.state.lock();
            // If only one member replied, block timestamps break the tie. They may be wrong too, so poll again sooner.
            let max_interval = if state.replies < others.len().min(2) { FEW_REPLIES_INTERVAL } else { POLL_INTERVAL };
            let has_new_peers = std::mem::replace(&mut state.others, others.len()) < others.len().min(2);
            let valid_for = if has_new_peers { Duration::ZERO } else { state.verdict.valid_for().min(max_interval) };
            if state.last_poll.is_some_and(|(at, then)| {
                now.saturating_sub(at) < valid_for && own_clock_offset.abs_diff(then) < CLOCK_JUMP_MS
            }) {
                return;
            }
            state.last_poll = Some((now, own_clock_offset));
        }
        let ask = async |voter: NodeId| {
            let start = clock.monotonic();
            let time = match peers::ask::<messages::Time>(group, voter, &()).await {
                Ok(time) => i64::try_from(time).ok(),
                Err(PeerError::InvalidReply(_)) => None,
                Err(PeerError::Ask(error)) => return Err(error),
            };
            Ok(time.map(|time| time.saturating_sub(millis((start + clock.monotonic()) / 2))))
        };
        let mut replies = join_all(others.into_iter().map(ask)).await;
        if replies.iter().flatten().flatten().any(|time: &i64| time.abs_diff(own_clock_offset) >= TOLERANCE_MS) {
            replies.extend(join_all(down.into_iter().map(ask)).await);
        }
        let has_unresponsive_member =
            replies.iter().any(|reply| !matches!(reply, Ok(_) | Err(AskError::Refused { .. })));
        let clocks: Vec<i64> = [own_clock_offset].into_iter().chain(replies.into_iter().flatten().flatten()).collect();
        let mut state = self.state.lock();
        state.replies = clocks.len() - 1;
        let has_no_replies = clocks.len() == 1 && has_unresponsive_member;
        let verdict = if has_no_replies { ClockComparison::Dispute } else { ClockComparison::of(clocks, state.chain) };
        state.decide(verdict);
        drop(state);
        let complaint = self.complaint(clock);
        if std::mem::replace(&mut self.state.lock().was_wrong, complaint.is_some()) != complaint.is_some() {
            match complaint {
                Some(why) => tracing::warn!("{why}"),
                None => tracing::info!("this machine's clock is correct again"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_of_clocks_decides_and_the_chain_only_breaks_ties() {
        let is_right = |clocks: &[i64], chain| match ClockComparison::of(clocks.to_vec(), chain) {
            ClockComparison::Agreed(time) => (0..=30).contains(&time),
            _ => false,
        };
        for wrong in [-300_000, 300_000] {
            for chain in [None, Some(0), Some(wrong)] {
                assert!(is_right(&[wrong, 10, 20], chain) && is_right(&[10, 20, wrong, 0], chain));
                assert!(is_right(&[wrong, wrong, 10, 20, 30], chain));
                assert_eq!(ClockComparison::of(vec![wrong], chain), ClockComparison::NoPeerClocks);
            }
            assert!(is_right(&[wrong, 10], Some(0)) && is_right(&[10, wrong], Some(0)));
            assert_eq!(ClockComparison::of(vec![wrong, 10], None), ClockComparison::Dispute);
            assert!(is_right(&[10, 20], None) && is_right(&[10, 20], Some(wrong)));
        }
    }

    #[test]
    fn the_last_member_keeps_the_agreed_time_while_the_chain_confirms_it() {
        let agreed = ClockComparison::Agreed(0);
        let verdicts =
            [Some(-4_999), Some(5_000), None].map(|chain| ClockComparison::NoPeerClocks.after(agreed, chain));
        assert_eq!(verdicts, [agreed, ClockComparison::NoPeerClocks, ClockComparison::NoPeerClocks]);
        assert_eq!(ClockComparison::Dispute.after(agreed, Some(0)), ClockComparison::Dispute);
    }

    #[test]
    fn the_last_member_keeps_the_agreed_time_although_the_others_were_silent_before_they_left() {
        let mut state = ClockState { chain: Some(0), ..ClockState::default() };
        for verdict in [ClockComparison::Agreed(0), ClockComparison::Dispute, ClockComparison::NoPeerClocks] {
            state.decide(verdict);
        }
        assert_eq!(state.verdict, ClockComparison::Agreed(0));
    }

    #[test]
    fn the_chain_decides_if_no_other_clock_agrees_with_the_median() {
        for clocks in [vec![-2_137_000, -2_224_000, 0], vec![60_000, 0, 0, 90_000]] {
            assert_eq!(
                ClockComparison::of(clocks.clone(), None),
                ClockComparison::Dispute,
                "a node that has just started waits"
            );
            assert_eq!(ClockComparison::of(clocks, Some(-900)), ClockComparison::Agreed(0));
        }
    }
}
