//! Adapts the block range of `eth_getLogs`. Providers allow anything from 5 to thousands of blocks, and some limit the
//! reply size instead.
//!
//! Endpoints also refuse ranges beyond their head or in expired history. So a refusal counts as a limit only after
//! shorter requests have covered the refused range, twice in a row.

use std::time::Duration;

use parking_lot::Mutex;

const LIMIT_TTL: Duration = Duration::from_secs(600);

/// What is known about the span, the number of blocks per request.
pub(super) struct Spans {
    max: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// A limit that was met once. A longer accepted range clears it.
    suspected: Option<u64>,
    /// The limit, and when it expires.
    limit: Option<(u64, Duration)>,
}

impl Spans {
    pub fn new(max: u64) -> Self {
        Self { max: max.max(1), state: Mutex::default() }
    }

    pub const fn walk(&self, from: u64, to: u64) -> Walk<'_> {
        Walk { spans: self, next: Some(from), end: to, retry: None }
    }

    fn span(&self, now: Duration) -> u64 {
        self.state.lock().limit.filter(|(_, expires_at)| now < *expires_at).map_or(self.max, |(span, _)| span)
    }
}

/// Splits one range of blocks into requests.
pub(super) struct Walk<'a> {
    spans: &'a Spans,
    next: Option<u64>,
    end: u64,
    retry: Option<Retry>,
}

/// A refused range that is being read in parts.
#[derive(Clone, Copy)]
struct Retry {
    end: u64,
    span: u64,
    longest_accepted: u64,
}

impl Walk<'_> {
    /// The first and last block of the next request.
    pub fn range(&self, now: Duration) -> Option<(u64, u64)> {
        let from = self.next.filter(|from| *from <= self.end)?;
        let span = self.retry.map_or_else(|| self.spans.span(now), |retry| retry.span);
        Some((from, from.saturating_add(span - 1).min(self.end)))
    }

    /// Halves the span.
    pub fn refused(&mut self, from: u64, to: u64) {
        let span = (to - from).div_ceil(2).max(1);
        self.retry.get_or_insert(Retry { end: to, span, longest_accepted: 1 }).span = span;
    }

    /// Continues at this block after a reply that may have been cut.
    pub const fn resume_at(&mut self, block: u64) {
        self.next = Some(block);
    }

    /// Continues after a block that was refused alone. That refusal says nothing about the endpoint's range limit.
    pub const fn skip(&mut self, block: u64) {
        self.retry = None;
        self.next = block.checked_add(1);
    }

    pub fn accepted(&mut self, from: u64, to: u64, now: Duration) {
        let blocks = to - from + 1;
        self.next = to.checked_add(1);
        if let Some(retry) = &mut self.retry {
            retry.longest_accepted = retry.longest_accepted.max(blocks);
        }
        let mut state = self.spans.state.lock();
        if self.retry.is_none() {
            state.suspected = state.suspected.filter(|suspected| blocks <= *suspected);
        } else if let Some(covered) = self.retry.take_if(|retry| to >= retry.end) {
            match state.suspected.take() {
                Some(span) => state.limit = Some((span.max(covered.longest_accepted), now.saturating_add(LIMIT_TTL))),
                None => state.suspected = Some(covered.longest_accepted),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CROWDED_BLOCK: u64 = 2;

    /// Reads blocks 1 to 64, until a single block other than the crowded one is refused. Returns the number of requests.
    fn scan(spans: &Spans, now: Duration, accepts: fn(u64, u64) -> bool) -> u32 {
        let mut walk = spans.walk(1, 64);
        let mut requests = 0;
        while let Some((from, to)) = walk.range(now) {
            requests += 1;
            if accepts(from, to) {
                walk.accepted(from, to, now);
            } else if from < to {
                walk.refused(from, to);
            } else if from == CROWDED_BLOCK {
                walk.skip(from);
            } else {
                break;
            }
        }
        requests
    }

    #[test]
    fn a_crowded_block_slows_neither_the_rest_of_the_range_nor_later_scans() {
        let spans = Spans::new(2_000);
        let accepts = |from, to| !(from..=to).contains(&CROWDED_BLOCK);
        assert_eq!([Duration::ZERO; 3].map(|now| scan(&spans, now, accepts)), [9; 3]);
    }

    #[test]
    fn a_range_limit_is_remembered_until_it_expires() {
        let spans = Spans::new(2_000);
        assert_eq!([Duration::ZERO; 3].map(|now| scan(&spans, now, |from, to| to - from < 10)), [11, 11, 8]);
        assert_eq!(scan(&spans, LIMIT_TTL, |_, _| true), 1);
    }

    #[test]
    fn the_span_follows_a_limit_that_shrinks_and_grows_again() {
        let spans = Spans::new(2_000);
        let settled = |now, accepts| [now; 3].map(|now| scan(&spans, now, accepts))[2];
        let wide: fn(u64, u64) -> bool = |from, to| to - from < 32;
        assert_eq!(settled(Duration::ZERO, wide), 2);
        assert_eq!(settled(Duration::ZERO, |from, to| to - from < 4), 16);
        assert_eq!(settled(LIMIT_TTL, wide), 2);
    }

    #[test]
    fn expired_history_a_lagging_server_and_one_refusal_set_no_limit() {
        let spans = Spans::new(2_000);
        for _ in 0..3 {
            scan(&spans, Duration::ZERO, |from, _| from > 5);
            scan(&spans, Duration::ZERO, |_, to| to < 64);
            scan(&spans, Duration::ZERO, |from, to| to - from < 63);
            assert_eq!(scan(&spans, Duration::ZERO, |_, _| true), 1);
        }
    }
}
