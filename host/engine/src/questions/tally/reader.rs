//! Keeps one contract's [`Book`] up to date. Needs neither the plugin nor the ledger.

use alloy_sol_types::SolEvent;
use eigenshift_chain::calls::{Call, decode, read_all, try_call};
use eigenshift_chain::source::search::boundary;
use eigenshift_chain::{Chain, Error, Header};
use eigenshift_engine_diagnosis::tally::TallyStatus;
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_engine_reads::event_log::{FeedPager, RESCAN};
use eigenshift_engine_reads::feed::Feed;
use eigenshift_ledger::queue::{Position, QuestionId};
use eigenshift_types::avs_base::{Answered, Asked, countCall, isAnsweredCall, maxCallbackGasCall, responseWindowCall};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{Address, B256};

use super::book::{Book, Checkpoint, Entry};

/// Calls of `isAnswered` in one request: 100 KB, and 2 million gas.
const CALLS_PER_REQUEST: usize = 512;
/// Requests for `isAnswered` in one update, and for the questions before the first.
const MAX_REQUESTS: usize = 16;
const MAX_HISTORY_REQUESTS: usize = 512;
/// Pages that one update reads again for omitted events.
const MAX_REPEATED_PAGES: usize = 8;
/// The first update counts older unanswered questions as expired, whatever the contract's response window.
const MAX_LOOKBACK_SECONDS: u64 = 7 * 86_400;
/// How often the checkpoint of an idle contract moves.
const IDLE_CHECKPOINT_SECONDS: u64 = 3_600;

pub(super) struct Reader {
    pub contract: Address,
    pub book: Book,
    /// The block at which the last update began.
    pub head: Header,
    /// Derived from a final block. Reading resumes here after a reorg or a restart.
    pub settled: Checkpoint,
    /// Replaces `settled` once its block is final.
    candidate: (Header, Checkpoint),
    feed: Feed,
    pager: FeedPager,
}

/// The search for the first question within the response window. That may take hundreds of requests, so a retry continues it.
#[derive(Default)]
pub(super) struct Search {
    /// No question of the window precedes it.
    block: u64,
    pager: FeedPager,
}

impl Search {
    /// Returns the index of the first question from `self.block` through the block `to`.
    async fn first_index(&mut self, chain: &dyn Chain, feed: &Feed, to: u64) -> Result<Option<u32>, Error> {
        while self.block <= to {
            let page = self.pager.read_retained(chain, feed, Position::start_of(self.block), to).await?;
            let mut logs = page.events.iter().map(|event| &event.log);
            if let Some(asked) = logs.find_map(|log| Asked::decode_raw_log(log.topics.iter().copied(), &log.data).ok())
            {
                return Ok(Some(asked.index));
            }
            self.block = page.last_block.saturating_add(1);
        }
        Ok(None)
    }
}

impl Reader {
    /// The count of a contract's questions. None if it is not an `AvsBase`.
    pub async fn probe(chain: &dyn Chain, contract: Address, head: Header) -> Result<Option<u32>, Error> {
        if try_call(chain, contract, maxCallbackGasCall {}, head.block.hash).await?.is_none() {
            return Ok(None);
        }
        try_call(chain, contract, countCall {}, head.block.hash).await
    }

    /// `count` is the contract's count after the block `head`.
    pub async fn open(
        chain: &dyn Chain,
        contract: Address,
        head: Header,
        count: u32,
        stored: Option<Checkpoint>,
        search: &mut Search,
    ) -> Result<Self, Error> {
        let filter = EventFilter { address: contract, topics0: vec![Asked::SIGNATURE_HASH, Answered::SIGNATURE_HASH] };
        let feed = Feed { filters: vec![filter], ..Feed::default() };
        let settled = match stored.filter(|stored| stored.index <= count) {
            Some(stored) => stored,
            None if count == 0 => {
                let margin = 2 * RESCAN.blocks(chain.pace());
                Checkpoint { block: head.block.number.saturating_sub(margin), ..Checkpoint::default() }
            }
            None => Box::pin(first_checkpoint(chain, contract, &feed, head, count, search)).await?,
        };
        *search = Search::default();
        let candidate = (head, settled);
        Ok(Self { contract, book: Book::new(settled), head, settled, candidate, feed, pager: FeedPager::default() })
    }

    /// Reads the contract at the polled head. Returns false if it no longer has the questions that were settled.
    /// While all of them are, this takes one request.
    pub async fn update(&mut self, chain: &dyn Chain) -> Result<bool, Error> {
        let head = *chain.heads().borrow();
        let count = try_call(chain, self.contract, countCall {}, head.block.hash).await?;
        let Some(count) = count.filter(|count| *count >= self.settled.index) else { return Ok(false) };
        let is_idle = count == self.settled.index;
        if is_idle || (head.block != self.head.block && !chain.is_canonical(self.head.block).await?) {
            self.book = Book::new(self.settled);
        }
        self.head = head;
        if count > self.book.count {
            self.book.window = window(chain, self.contract, head).await?;
        }
        self.book.count = count;
        self.read_gaps(chain).await?;
        let has_events = self.book.checkpoint().index < count;
        while has_events && self.book.next_block <= head.block.number {
            let from = Position::start_of(self.book.next_block);
            let page = self.pager.read_retained(chain, &self.feed, from, head.block.number).await?;
            page.events.iter().for_each(|event| self.book.add(&event.log));
            self.book.next_block = page.last_block.saturating_add(1);
        }
        self.book.finish(head.block.number, head.timestamp);
        Ok(true)
    }

    /// Asks for omitted events again.
    async fn read_gaps(&mut self, chain: &dyn Chain) -> Result<(), Error> {
        let mut from = 0;
        for _ in 0..MAX_REPEATED_PAGES {
            let mut gaps = self.book.entries.values().filter(|entry| entry.id.is_none());
            let Some((first, last)) =
                gaps.find(|gap| *gap.blocks.end() >= from).map(|gap| gap.blocks.clone().into_inner())
            else {
                break;
            };
            from = match self.pager.read(chain, &self.feed, Position::start_of(first.max(from)), last).await {
                Ok(page) => {
                    page.events.iter().for_each(|event| self.book.add(&event.log));
                    page.last_block.saturating_add(1)
                }
                Err(error) if error.is_pruned_logs() => last.saturating_add(1),
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }

    /// Asks the contract about the entries that are past their deadline or that `is_doubtful` selects, because the endpoint may have
    /// omitted their answers. Returns the doubtful ones that it finds expired, in order.
    pub async fn confirm(
        &mut self,
        chain: &dyn Chain,
        is_doubtful: impl Fn(&Entry) -> bool + Send,
    ) -> Result<Vec<(u32, Option<QuestionId>)>, Error> {
        let now = self.head.timestamp;
        let entries = self.book.entries.iter().filter(|(_, entry)| !entry.is_expired());
        let entries = entries.filter(|(_, entry)| !entry.is_open(now) || is_doubtful(entry));
        let mut queue: Vec<_> = entries.map(|(index, entry)| (entry.confirmed_at, *index)).collect();
        queue.sort_unstable();
        let mut expired = Vec::new();
        let indexes = queue.iter().map(|(_, index)| *index);
        for (index, is_answered) in
            answers(chain, self.contract, indexes, MAX_REQUESTS, Some(self.head.block.hash)).await?
        {
            if is_answered {
                self.book.entries.remove(&index);
            } else if let Some(entry) = self.book.entries.get_mut(&index) {
                entry.confirmed_at = Some(now);
                expired.extend((entry.is_expired() && is_doubtful(entry)).then_some((index, entry.id)));
            }
        }
        expired.sort_unstable();
        Ok(expired)
    }

    /// Moves the settled checkpoint if it is due.
    pub async fn settle(&mut self, chain: &dyn Chain) -> Result<(), Error> {
        let current = (self.head, self.book.checkpoint());
        if self.candidate.1.index == self.settled.index && current.1.index != self.settled.index {
            self.candidate = current;
        }
        let (read_at, checkpoint) = self.candidate;
        let is_old = self.head.timestamp > read_at.timestamp.saturating_add(IDLE_CHECKPOINT_SECONDS);
        if (checkpoint.index == self.settled.index && !is_old) || read_at.block.number > final_number(chain).await? {
            return Ok(());
        }
        if chain.is_canonical(read_at.block).await? {
            self.settled = checkpoint;
        }
        self.candidate = current;
        Ok(())
    }

    pub fn counts(&self) -> TallyStatus {
        TallyStatus { contract: self.contract, block: self.head.block.number, ..self.book.counts(self.head.timestamp) }
    }
}

async fn window(chain: &dyn Chain, contract: Address, head: Header) -> Result<u64, Error> {
    Ok(try_call(chain, contract, responseWindowCall {}, head.block.hash).await?.unwrap_or_default())
}

/// Finds the first question within the response window, and counts the expired ones before it.
async fn first_checkpoint(
    chain: &dyn Chain,
    contract: Address,
    feed: &Feed,
    head: Header,
    count: u32,
    search: &mut Search,
) -> Result<Checkpoint, Error> {
    let lookback = window(chain, contract, head).await?.min(MAX_LOOKBACK_SECONDS);
    let Some(time) = head.timestamp.checked_sub(lookback + 1) else { return Ok(Checkpoint::default()) };
    let Some(before) = boundary(chain, time, None, head).await?.before else { return Ok(Checkpoint::default()) };
    search.block = search.block.max(before.block.number + 1);
    let (block, index) = match try_call(chain, contract, countCall {}, before.block.hash).await {
        Ok(earlier) => (before.block.number + 1, earlier.unwrap_or_default()),
        // The endpoint has pruned that state, so the first event must do.
        Err(Error::UnknownBlock(_) | Error::Refused { .. }) => {
            let first = search.first_index(chain, feed, head.block.number).await?;
            (search.block, first.unwrap_or(count))
        }
        Err(error) => return Err(error),
    };
    let index = index.min(count);
    let mut checkpoint = Checkpoint { block, index, expired: 0, unchecked: index };
    for (_, is_answered) in answers(chain, contract, (0..index).rev(), MAX_HISTORY_REQUESTS, None).await? {
        checkpoint.unchecked -= 1;
        checkpoint.expired += u32::from(!is_answered);
    }
    Ok(checkpoint)
}

/// Calls `isAnswered` for as many of `indexes` as `max_requests` allow, after the block `at`, or else after the newest.
/// Without state overrides, each takes a request. A failure ends the list, so that a rate limit cannot discard every attempt.
async fn answers(
    chain: &dyn Chain,
    contract: Address,
    mut indexes: impl Iterator<Item = u32> + Send,
    max_requests: usize,
    at: Option<B256>,
) -> Result<Vec<(u32, bool)>, Error> {
    let at = || at.unwrap_or_else(|| chain.heads().borrow().block.hash);
    let mut answers = Vec::new();
    for requests in 0..max_requests {
        let batch: Vec<u32> = indexes.by_ref().take(CALLS_PER_REQUEST).collect();
        if batch.len() > 1 {
            let calls = batch.iter().map(|index| Call::of(contract, &isAnsweredCall { index: *index })).collect();
            if let Ok(replies) = read_all(chain, calls, at()).await {
                let replies = replies.into_iter().map(|reply| decode::<isAnsweredCall>(Some(reply)) == Some(true));
                answers.extend(batch.into_iter().zip(replies));
                continue;
            }
        }
        for index in batch.into_iter().take(max_requests - requests) {
            match try_call(chain, contract, isAnsweredCall { index }, at()).await {
                Ok(reply) => answers.push((index, reply == Some(true))),
                Err(error) if answers.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        break;
    }
    Ok(answers)
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use eigenshift_chain::{LogFilter, Receipt, SignedTransaction, Signer, TransactionRequest};
    use eigenshift_types::avs_base::Question;
    use eigenshift_types::{BlockRef, Bytes, EventLog, U256};
    use futures::executor::block_on;
    use tokio::sync::watch;

    use super::*;

    const ASKED_IN: u64 = 1_000;

    /// An endpoint that drops the connection for a range of more than 100 blocks.
    struct Narrow;

    #[async_trait]
    impl Chain for Narrow {
        async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
            if filter.to - filter.from >= 100 {
                return Err(Error::Unavailable("connection reset".to_owned()));
            }
            let (topics, data) = Asked { index: 7, question: Question::default() }.encode_log_data().split();
            let block = BlockRef { number: ASKED_IN, hash: B256::ZERO };
            let log = EventLog { address: Address::ZERO, topics, data, block, tx: B256::ZERO, index: 0 };
            Ok(if filter.matches(&log) { vec![log] } else { Vec::new() })
        }

        fn chain_id(&self) -> u64 {
            unreachable!()
        }

        fn heads(&self) -> watch::Receiver<Header> {
            unreachable!()
        }

        async fn head(&self) -> Result<Header, Error> {
            unreachable!()
        }

        async fn finalized(&self) -> Result<Header, Error> {
            unreachable!()
        }

        async fn header_by_number(&self, _: u64) -> Result<Option<Header>, Error> {
            unreachable!()
        }

        async fn header_by_hash(&self, _: B256) -> Result<Option<Header>, Error> {
            unreachable!()
        }

        async fn call(&self, _: Address, _: Bytes, _: B256) -> Result<Bytes, Error> {
            unreachable!()
        }

        async fn run_code(&self, _: Bytes, _: Bytes, _: B256) -> Result<Bytes, Error> {
            unreachable!()
        }

        async fn transaction_count(&self, _: Address) -> Result<u64, Error> {
            unreachable!()
        }

        async fn balance(&self, _: Address) -> Result<U256, Error> {
            unreachable!()
        }

        async fn prepare(
            &self,
            _: &dyn Signer,
            _: &TransactionRequest,
            _: u64,
            _: u32,
        ) -> Result<SignedTransaction, Error> {
            unreachable!()
        }

        async fn send(&self, _: &SignedTransaction) -> Result<(), Error> {
            unreachable!()
        }

        async fn receipt(&self, _: B256) -> Result<Option<Receipt>, Error> {
            unreachable!()
        }
    }

    #[test]
    fn retries_continue_the_search_for_the_first_question() {
        let filter = EventFilter { address: Address::ZERO, topics0: vec![Asked::SIGNATURE_HASH] };
        let feed = Feed { filters: vec![filter], ..Feed::default() };
        let mut search = Search::default();
        let found = (0..20).find_map(|_| block_on(search.first_index(&Narrow, &feed, 2 * ASKED_IN)).ok());
        assert_eq!(found, Some(Some(7)));
        assert!(search.block <= ASKED_IN);
    }
}
