//! Reads a long range of blocks in pages that are small enough. The caller sends the requests, so that it can stop between two pages.
//!
//! A page shrinks when it has too many events, and grows again after each one that was read. An endpoint's limit on the range of one
//! request is handled below, by [`Chain::logs`](crate::Chain::logs).

use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Oldest blocks first.
    Forward,
    /// Newest blocks first.
    Backward,
}

/// The blocks that remain to be read, and the span: the number of blocks in the next page.
#[derive(Clone, Debug)]
pub struct Pager {
    direction: Direction,
    /// The first and the last block.
    unread: Option<(u64, u64)>,
    span: u64,
    max_span: u64,
    /// Until a page is too large, the span doubles. From then on it grows by a quarter, so that fewer requests fail.
    has_met_limit: bool,
}

impl Pager {
    /// The first page has `span` blocks, and none has more than `max_span`.
    #[must_use]
    pub fn new(span: u64, max_span: u64) -> Self {
        Self { direction: Direction::Forward, unread: None, span: span.max(1), max_span, has_met_limit: false }
    }

    /// Starts on the blocks from `first` through `last`, and keeps the span.
    pub fn walk(&mut self, direction: Direction, first: u64, last: u64) {
        self.direction = direction;
        self.unread = (first <= last).then_some((first, last));
    }

    /// The first and the last block of the next page. Pass the result of reading it to [`Self::record`].
    #[must_use]
    pub fn page(&self) -> Option<(u64, u64)> {
        let (first, last) = self.unread?;
        Some(match self.direction {
            Direction::Forward => (first, last.min(first.saturating_add(self.span - 1))),
            Direction::Backward => (first.max(last.saturating_sub(self.span - 1)), last),
        })
    }

    /// Advances if the page was read. Returns `None` if a smaller page must be read instead. After an error, the caller may continue too.
    pub fn record<T>(&mut self, read: Result<T, Error>) -> Result<Option<T>, Error> {
        let Some(((first, last), (from, to))) = self.unread.zip(self.page()) else { return read.map(Some) };
        let error = match read {
            Ok(events) => {
                self.unread = ((from, to) != (first, last)).then(|| match self.direction {
                    Direction::Forward => (to + 1, last),
                    Direction::Backward => (first, from - 1),
                });
                self.resize(self.span.saturating_add(self.span.div_ceil(if self.has_met_limit { 4 } else { 1 })));
                return Ok(Some(events));
            }
            Err(error) => error,
        };
        let is_too_large = matches!(error, Error::TooLarge { .. });
        let is_pruned = error.is_pruned_logs();
        // The endpoint may still have the newer blocks of a pruned page.
        let is_retried = is_too_large || (is_pruned && self.direction == Direction::Backward);
        self.has_met_limit |= is_too_large;
        // Endpoints have no common way to refuse a wide range. Some drop the connection.
        if is_retried || !is_pruned {
            self.resize((to - from).div_ceil(2));
        }
        if is_retried && from < to { Ok(None) } else { Err(error) }
    }

    #[must_use]
    pub const fn span(&self) -> u64 {
        self.span
    }

    /// Sets the span, for a caller that knows more about the events.
    pub fn resize(&mut self, span: u64) {
        self.span = span.min(self.max_span).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOO_LARGE: Error = Error::TooLarge { max: 0, unit: "logs" };

    #[test]
    fn each_block_is_read_once_while_a_limit_shrinks_and_grows_again() {
        for direction in [Direction::Forward, Direction::Backward] {
            let mut pager = Pager::new(64, 1000);
            pager.walk(direction, 0, 99_999);
            let mut pages = Vec::new();
            let mut requests = 0;
            while let Some((from, to)) = pager.page() {
                requests += 1;
                let limit = if (20..120).contains(&requests) { 3 } else { u64::MAX };
                pages.extend(pager.record(if to - from < limit { Ok((from, to)) } else { Err(TOO_LARGE) }).unwrap());
            }
            assert!(pager.span() == 1000 && requests < 250, "{direction:?}: {requests} requests");
            if direction == Direction::Backward {
                pages.reverse();
            }
            assert!(pages.into_iter().flat_map(|(from, to)| from..=to).eq(0..=99_999), "{direction:?}");
        }
    }

    #[test]
    fn a_single_block_that_is_too_large_is_an_error() {
        let mut pager = Pager::new(u64::MAX, u64::MAX);
        pager.walk(Direction::Forward, 0, u64::MAX);
        let retries = std::iter::repeat_with(|| pager.record::<()>(Err(TOO_LARGE))).position(|read| read.is_err());
        assert_eq!((retries, pager.page()), (Some(63), Some((0, 0))));
    }
}
