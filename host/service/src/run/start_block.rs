//! Chooses the first block of a new cluster whose configuration has no `start-block`.
//!
//! A contract takes questions from its deployment on. If it is an `AvsBase`, the cluster starts at the oldest open one, and the plugin's
//! `is-answered` skips the answered ones after it. Otherwise this module chooses the head, and the node lowers it once
//! it has loaded the plugin: see `AvsSetup::takes_open_questions`.

use std::collections::BTreeSet;
use std::time::Duration;

use alloy_primitives::Address;
use alloy_sol_types::SolEvent;
use eigenshift_chain::calls::try_call;
use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::source::search::header;
use eigenshift_chain::{Chain, Error, Header, LogFilter};
use eigenshift_env::Env;
use eigenshift_plugin::Manifest;
use eigenshift_plugin::inspect::inspect;
use eigenshift_plugin::manifest::Trigger;
use eigenshift_types::avs_base::{Answered, Asked, countCall, maxCallbackGasCall};
use eigenshift_types::{Bundle, EventLog};

use crate::config::AvsConfig;

const PAGE_BLOCKS: u64 = 1_000;
/// The cluster reads questions in chain order, so each earlier one delays the new ones.
const MAX_EARLIER_QUESTIONS: usize = 10_000;
/// Applies to the search for questions, and again to the check of their blocks.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the start block, which is at most `head`. `deadline_ms` is 0 if the cluster has no deadline.
pub(super) async fn choose(
    chain: &dyn Chain,
    env: &Env,
    avs: &AvsConfig,
    bundle: &Bundle,
    deadline_ms: u64,
    head: Header,
) -> u64 {
    let mut search = Search::new(head, deadline_ms);
    let warn = |outcome: Option<Result<(), Error>>| {
        let why = match outcome {
            Some(Ok(())) => return,
            Some(Err(error)) => error.to_string(),
            None => "the search timed out".to_owned(),
        };
        tracing::warn!(avs = %avs.id, "questions from before the bootstrap may get no answer: {why}");
    };
    let mut start = head.block.number;
    let lowest = Manifest::parse(bundle.manifest())
        .map_or(start, |manifest| lowest_start(&manifest.triggers, avs.service_manager, start));
    if deadline_ms > 0 && lowest < start && tokio::task::block_in_place(|| has_is_answered(bundle)) {
        warn(env.timeout(SEARCH_TIMEOUT, search.run(chain, avs.service_manager)).await);
        search.open.retain(|block| *block >= lowest);
        warn(env.timeout(SEARCH_TIMEOUT, search.lower(chain, avs.service_manager, &mut start)).await);
    }
    if search.questions > MAX_EARLIER_QUESTIONS {
        tracing::warn!(avs = %avs.id, "only the newest {MAX_EARLIER_QUESTIONS} questions from before the bootstrap count");
    }
    start
}

fn has_is_answered(bundle: &Bundle) -> bool {
    inspect(bundle.component()).is_ok_and(|report| report.submits())
}

/// The lowest start block at which `triggers` replay only the questions of `contract`. Other work may send transactions
/// that an earlier cluster has sent, and `is-answered` does not prevent that.
///
/// The rest of a manifest sets no limit: subscriptions only narrow the events, and a shared state's step reads from the
/// contract's checkpoint.
fn lowest_start(triggers: &[Trigger], contract: Address, head: u64) -> u64 {
    let lowest = |trigger: &Trigger| match trigger {
        // Their slots do not depend on the start block.
        Trigger::Timer { .. } | Trigger::Cron { .. } => 0,
        // The newest slot runs unless it precedes the start block.
        Trigger::Blocks { every, .. } => head.min(head - head.checked_rem(*every).unwrap_or(0) + 1),
        Trigger::Event { address, topics } if *address == contract && *topics == [Asked::SIGNATURE_HASH] => 0,
        Trigger::Event { .. } | Trigger::ChainEvent { .. } => head,
    };
    triggers.iter().map(lowest).max().unwrap_or(0)
}

/// Reads an `AvsBase`'s events backwards, so that what it has found stays valid if the endpoint lacks older blocks.
struct Search {
    head: Header,
    /// Questions that were asked until this block time are past the cluster's deadline.
    overdue_until: u64,
    /// Questions whose answer has been read, but not yet their `Asked`.
    answered: BTreeSet<u32>,
    questions: usize,
    /// The blocks of the unanswered questions that the contract still accepts, newest first.
    open: Vec<u64>,
}

impl Search {
    fn new(head: Header, deadline_ms: u64) -> Self {
        let overdue_until = head.timestamp.saturating_sub(deadline_ms / 1000);
        Self { head, overdue_until, answered: BTreeSet::new(), questions: 0, open: Vec::new() }
    }

    async fn run(&mut self, chain: &dyn Chain, contract: Address) -> Result<(), Error> {
        let at = self.head.block.hash;
        let is_base = try_call(chain, contract, maxCallbackGasCall {}, at).await?.is_some();
        if !is_base || try_call(chain, contract, countCall {}, at).await?.unwrap_or(0) == 0 {
            return Ok(());
        }
        let mut pager = Pager::new(PAGE_BLOCKS, PAGE_BLOCKS);
        pager.walk(Direction::Backward, 0, self.head.block.number);
        while let Some((from, to)) = pager.page() {
            let topics0 = vec![Asked::SIGNATURE_HASH, Answered::SIGNATURE_HASH];
            let filter = LogFilter { address: contract, topics0, from, to };
            let Some(logs) = pager.record(chain.logs(&filter).await)? else { continue };
            let has_more = logs.iter().rev().all(|log| self.add(log));
            if !has_more || from == 0 || header(chain, from).await?.timestamp <= self.overdue_until {
                break;
            }
        }
        Ok(())
    }

    /// Takes the next older event. Returns whether to continue.
    fn add(&mut self, log: &EventLog) -> bool {
        if let Ok(event) = Answered::decode_raw_log_validate(log.topics.iter().copied(), &log.data) {
            self.answered.insert(event.index);
            return true;
        }
        let Ok(event) = Asked::decode_raw_log_validate(log.topics.iter().copied(), &log.data) else { return true };
        self.questions += 1;
        if self.questions > MAX_EARLIER_QUESTIONS {
            return false;
        }
        if !self.answered.remove(&event.index) && event.question.deadline > self.head.timestamp {
            self.open.push(log.block.number);
        }
        event.index > 0
    }

    /// Lowers `start` to the oldest open question that is within the cluster's deadline, and whose block the endpoint has with its state.
    /// Both hold for all later blocks too, so it bisects. Fails if the endpoint is the limit.
    async fn lower(&self, chain: &dyn Chain, contract: Address, start: &mut u64) -> Result<(), Error> {
        let mut outcome = Ok(());
        let mut blocks = self.open.as_slice();
        while let Some((newer, [block, older @ ..])) = blocks.split_at_checked(blocks.len() / 2) {
            let is_answerable = self.is_answerable(chain, contract, *block).await;
            if matches!(is_answerable, Ok(true)) {
                *start = *block;
                blocks = older;
            } else {
                outcome = is_answerable.map(drop);
                blocks = newer;
            }
        }
        outcome
    }

    async fn is_answerable(&self, chain: &dyn Chain, contract: Address, block: u64) -> Result<bool, Error> {
        let asked = header(chain, block).await?;
        Ok(asked.timestamp > self.overdue_until
            && try_call(chain, contract, countCall {}, asked.block.hash).await?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::B256;
    use alloy_primitives::{Bytes, U256};
    use async_trait::async_trait;
    use eigenshift_chain::{Receipt, SignedTransaction, Signer, TransactionRequest};
    use eigenshift_types::BlockRef;
    use eigenshift_types::avs_base::Question;
    use futures::executor::block_on;
    use tokio::sync::watch;

    use super::*;

    const NOW: u64 = 5_000;

    fn search() -> Search {
        let block = BlockRef { number: 100, hash: B256::ZERO };
        Search::new(Header { block, parent: B256::ZERO, timestamp: NOW }, 1_000_000)
    }

    fn log(number: u64, event: &impl SolEvent) -> EventLog {
        let (topics, data) = event.encode_log_data().split();
        let block = BlockRef { number, hash: B256::ZERO };
        EventLog { address: Address::ZERO, topics, data, block, tx: B256::ZERO, index: 0 }
    }

    fn asked(block: u64, index: u32, deadline: u64) -> EventLog {
        let question = Question {
            index,
            createdBlock: 0,
            deadline,
            consumer: Address::ZERO,
            callbackGas: 0,
            request: Bytes::new(),
        };
        log(block, &Asked { index, question })
    }

    /// An endpoint without the logs before the block `first`. Every call returns 1.
    struct Pruned {
        first: u64,
        logs: Vec<EventLog>,
    }

    #[async_trait]
    impl Chain for Pruned {
        async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
            if filter.from < self.first {
                return Err(Error::Refused { code: 4444, message: "pruned history unavailable".to_owned() });
            }
            Ok(self.logs.iter().filter(|log| (filter.from..=filter.to).contains(&log.block.number)).cloned().collect())
        }

        async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
            Ok(Some(Header { block: BlockRef { number, hash: B256::ZERO }, parent: B256::ZERO, timestamp: NOW }))
        }

        async fn call(&self, _: Address, _: Bytes, _: B256) -> Result<Bytes, Error> {
            Ok(B256::with_last_byte(1).to_vec().into())
        }

        fn chain_id(&self) -> u64 {
            unreachable!()
        }

        async fn head(&self) -> Result<Header, Error> {
            unreachable!()
        }

        async fn finalized(&self) -> Result<Header, Error> {
            unreachable!()
        }

        async fn header_by_hash(&self, _: B256) -> Result<Option<Header>, Error> {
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

        fn heads(&self) -> watch::Receiver<Header> {
            unreachable!()
        }
    }

    #[test]
    fn with_pruned_logs_the_cluster_starts_at_the_oldest_question_that_the_endpoint_has() {
        let logs = vec![asked(10, 0, NOW + 1), asked(40, 1, NOW + 1), asked(90, 2, NOW + 1)];
        for (first, expected) in [(0, 10), (11, 40), (40, 40), (41, 90), (101, 100)] {
            let chain = Pruned { first, logs: logs.clone() };
            let mut search = search();
            let outcome = block_on(search.run(&chain, Address::ZERO));
            assert_eq!(outcome.is_err_and(|error| error.is_pruned_logs()), first > 0, "the operator gets a warning");
            let mut start = 100;
            block_on(search.lower(&chain, Address::ZERO, &mut start)).unwrap();
            assert_eq!(start, expected, "logs from block {first} on");
        }
    }

    #[test]
    fn answered_and_expired_questions_do_not_lower_the_start_block() {
        let answer = log(50, &Answered { index: 1, response: Bytes::new() });
        let logs = [asked(10, 0, NOW), asked(20, 1, NOW + 1), asked(30, 2, NOW + 1), asked(40, 3, NOW + 1), answer];
        let mut search = search();
        assert!(!logs.iter().rev().all(|log| search.add(log)), "the search ends at the first question");
        assert_eq!(search.open, [40, 30]);
    }

    #[test]
    fn an_earlier_start_replays_nothing_but_questions() {
        let event = |address, topics: &[B256]| Trigger::Event { address, topics: topics.to_vec() };
        let blocks = |every| Trigger::Blocks { name: String::new(), every };
        let questions = event(Address::ZERO, &[Asked::SIGNATURE_HASH]);
        for (trigger, expected) in [
            (questions.clone(), 0),
            (blocks(1_000), 2_001),
            (blocks(10), 2_500),
            (event(Address::ZERO, &[]), 2_500),
            (event(Address::repeat_byte(1), &[Asked::SIGNATURE_HASH]), 2_500),
            (Trigger::ChainEvent { chain: 1, address: Address::ZERO, topics: Vec::new() }, 2_500),
        ] {
            let triggers = [questions.clone(), trigger];
            assert_eq!(lowest_start(&triggers, Address::ZERO, 2_500), expected, "{triggers:?}");
        }
    }

    #[test]
    fn a_long_history_is_read_only_in_part() {
        let mut search = search();
        assert!(!(1..1_000_000).rev().all(|index| search.add(&asked(7, index, NOW + 1))));
        assert_eq!(search.open.len(), MAX_EARLIER_QUESTIONS);
    }
}
