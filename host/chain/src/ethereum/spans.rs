//! Adapts the block range of `eth_getLogs`. Providers allow anything from 5 to thousands of blocks, and some limit the reply size instead.

use std::time::Duration;

use parking_lot::Mutex;

/// How long to wait before retrying a span (a number of blocks per request) that the endpoint rejected.
const REJECTION_TTL: Duration = Duration::from_secs(600);

pub(super) struct Spans {
    max: u64,
    state: Mutex<State>,
}

struct State {
    span: u64,
    /// The shortest span that was rejected, and when.
    refused: Option<(u64, Duration)>,
}

impl Spans {
    pub fn new(max: u64) -> Self {
        let max = max.max(1);
        Self { max, state: Mutex::new(State { span: max, refused: None }) }
    }

    /// Returns the number of blocks to ask for.
    pub fn now(&self, now: Duration) -> u64 {
        let mut state = self.state.lock();
        if state.refused.is_some_and(|(_, at)| now.saturating_sub(at) >= REJECTION_TTL) {
            state.refused = None;
        }
        state.span
    }

    /// Halves the span after a rejection.
    pub fn refused(&self, blocks: u64, now: Duration) {
        let mut state = self.state.lock();
        state.span = (blocks / 2).max(1);
        state.refused = Some((blocks, now));
    }

    /// Doubles the span after a success, unless that size was rejected recently.
    pub fn accepted(&self, blocks: u64) {
        let mut state = self.state.lock();
        let longer = state.span.saturating_mul(2).min(self.max);
        if blocks >= state.span && state.refused.is_none_or(|(refused, _)| longer < refused) {
            state.span = longer;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_span_shrinks_to_the_endpoint_limit_and_periodically_grows() {
        let spans = Spans::new(2_000);
        let mut refusals = 0;
        let mut blocks = 0;
        for second in 0..1_200 {
            let now = Duration::from_secs(second);
            match spans.now(now) {
                span @ ..=10 => {
                    blocks += span;
                    spans.accepted(span);
                }
                span => {
                    refusals += 1;
                    spans.refused(span, now);
                }
            }
        }
        assert!(refusals <= 12 && blocks > 7 * 1_180, "{refusals} refusals, {blocks} blocks");
    }
}
