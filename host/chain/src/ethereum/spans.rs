//! How many blocks an `eth_getLogs` may span. Plans of providers allow 5 blocks, or thousands, and some limit the answer instead.

use std::time::Duration;

use parking_lot::Mutex;

/// How long a refused span is not tried again.
const REMEMBERED: Duration = Duration::from_secs(600);

pub(super) struct Spans {
    most: u64,
    state: Mutex<State>,
}

struct State {
    span: u64,
    /// The shortest span that was refused, and when.
    refused: Option<(u64, Duration)>,
}

impl Spans {
    pub fn new(most: u64) -> Self {
        let most = most.max(1);
        Self { most, state: Mutex::new(State { span: most, refused: None }) }
    }

    /// Returns the number of blocks to ask for.
    pub fn now(&self, now: Duration) -> u64 {
        let mut state = self.state.lock();
        if state.refused.is_some_and(|(_, at)| now.saturating_sub(at) >= REMEMBERED) {
            state.refused = None;
        }
        state.span
    }

    /// Asks for half as many from now on.
    pub fn refused(&self, blocks: u64, now: Duration) {
        let mut state = self.state.lock();
        state.span = (blocks / 2).max(1);
        state.refused = Some((blocks, now));
    }

    /// Asks for twice as many from now on, unless that was refused lately.
    pub fn taken(&self, blocks: u64) {
        let mut state = self.state.lock();
        let longer = state.span.saturating_mul(2).min(self.most);
        if blocks >= state.span && state.refused.is_none_or(|(refused, _)| longer < refused) {
            state.span = longer;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_span_fits_the_endpoint_soon_and_a_longer_one_is_tried_now_and_then() {
        let spans = Spans::new(2_000);
        let mut refusals = 0;
        let mut blocks = 0;
        for second in 0..1_200 {
            let now = Duration::from_secs(second);
            match spans.now(now) {
                span @ ..=10 => {
                    blocks += span;
                    spans.taken(span);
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
