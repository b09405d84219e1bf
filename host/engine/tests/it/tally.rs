//! Counting a contract's questions through limited endpoints, and contracts that are not what they seem.

use std::sync::atomic::{AtomicUsize, Ordering};

use alloy_sol_types::{SolCall, SolEvent};
use async_trait::async_trait;
use eigenshift_chain::calls::{simulateCall, simulateReturn};
use eigenshift_chain::{Chain, Error, Header, LogFilter, Receipt, SignedTransaction, Signer, TransactionRequest};
use eigenshift_engine::count_questions;
use eigenshift_engine::status::TallyStatus;
use eigenshift_testing::ledger::block;
use eigenshift_types::avs_base::{
    Answered, Asked, Question, countCall, isAnsweredCall, maxCallbackGasCall, responseWindowCall,
};
use eigenshift_types::{Address, B256, Bytes, EventLog, U256};
use tokio::sync::watch;

const CONTRACT: Address = Address::repeat_byte(5);
const BLOCK_SECONDS: u64 = 12;
/// The newest 101 questions are within it.
const WINDOW_SECONDS: u64 = 100 * BLOCK_SECONDS;
const MILLION: u32 = 1_000_000;

/// A chain with one `AvsBase`. Block `n + 1` has question `n` and its answer, and the head has the last one.
struct Endpoint {
    count: u32,
    unanswered: Vec<u32>,
    /// What `count()` returns at the head.
    claimed_count: u32,
    /// What a call of this function returns instead.
    replaced: Option<([u8; 4], Result<Bytes, Error>)>,
    has_overrides: bool,
    /// The first block whose state it has, and the first whose logs it has.
    first_state: u64,
    first_logs: u64,
    /// The number of a request that it throttles, if that is a call.
    throttled: Option<usize>,
    requests: AtomicUsize,
}

fn header(number: u64) -> Header {
    Header { block: block(number), parent: block(number.saturating_sub(1)).hash, timestamp: number * BLOCK_SECONDS }
}

fn number_of(hash: B256) -> u64 {
    u64::from_be_bytes(*hash.0.last_chunk().unwrap())
}

fn log(number: u64, index: u32, event: &impl SolEvent) -> EventLog {
    let (topics, data) = event.encode_log_data().split();
    EventLog { address: CONTRACT, topics, data, block: block(number), tx: B256::ZERO, index }
}

fn refusal(code: i64, message: &str) -> Error {
    Error::Refused { code, message: message.to_owned() }
}

impl Endpoint {
    fn new(count: u32, unanswered: &[u32]) -> Self {
        Self {
            count,
            unanswered: unanswered.to_vec(),
            claimed_count: count,
            replaced: None,
            has_overrides: true,
            first_state: 0,
            first_logs: 0,
            throttled: None,
            requests: AtomicUsize::new(0),
        }
    }

    /// Two questions have expired, and three are open. 99 is the oldest within the window.
    fn of_200() -> Self {
        Self::new(200, &[3, 98, 99, 150, 199])
    }

    fn note_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    fn output(&self, data: &[u8], at: B256) -> Result<Bytes, Error> {
        let number = number_of(at);
        if number < self.first_state {
            return Err(refusal(-32_000, "missing trie node"));
        }
        let selector: [u8; 4] = *data.first_chunk().unwrap();
        if let Some((_, output)) = self.replaced.as_ref().filter(|(replaced, _)| *replaced == selector) {
            return output.clone();
        }
        let value: u64 = match selector {
            countCall::SELECTOR if number == u64::from(self.count) => self.claimed_count.into(),
            countCall::SELECTOR => number,
            responseWindowCall::SELECTOR => WINDOW_SECONDS,
            maxCallbackGasCall::SELECTOR => 1_000_000,
            isAnsweredCall::SELECTOR => {
                let index = u32::from_be_bytes(*data.last_chunk().unwrap());
                u64::from(u64::from(index) < number && !self.unanswered.contains(&index))
            }
            _ => return Err(Error::Reverted(Bytes::new())),
        };
        Ok(Bytes::copy_from_slice(&U256::from(value).to_be_bytes::<32>()))
    }

    /// Returns the counts, and the number of requests.
    async fn tally(self) -> (TallyStatus, usize) {
        let tally = count_questions(&self, CONTRACT).await.unwrap().unwrap();
        (tally, self.requests.into_inner())
    }
}

#[async_trait]
impl Chain for Endpoint {
    fn chain_id(&self) -> u64 {
        31_337
    }

    fn heads(&self) -> watch::Receiver<Header> {
        watch::channel(header(self.count.into())).1
    }

    async fn head(&self) -> Result<Header, Error> {
        self.note_request();
        Ok(header(self.count.into()))
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.head().await
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.note_request();
        Ok((number <= u64::from(self.count)).then(|| header(number)))
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.header_by_number(number_of(hash)).await
    }

    async fn call(&self, _: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.note_request();
        if self.throttled == Some(self.requests.load(Ordering::Relaxed)) {
            return Err(Error::Unavailable("slow down".to_owned()));
        }
        self.output(&data, at)
    }

    async fn run_code(&self, _: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.note_request();
        if !self.has_overrides {
            return Err(refusal(-32_602, "too many arguments, want at most 2"));
        }
        let reads = simulateCall::abi_decode(&data).unwrap().reads;
        let replies = reads.iter().map(|read| self.output(&read.data, at)).collect::<Result<_, _>>()?;
        let outcome = simulateReturn { used: Vec::new(), reason: Bytes::new(), isExhausted: false, replies };
        Ok(simulateCall::abi_encode_returns(&outcome).into())
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.note_request();
        if filter.from < self.first_logs {
            return Err(refusal(4444, "pruned history unavailable"));
        }
        let mut logs = Vec::new();
        for number in filter.from.max(1)..=filter.to.min(self.count.into()) {
            let index = u32::try_from(number - 1).unwrap();
            let deadline = header(number).timestamp + WINDOW_SECONDS;
            logs.push(log(number, 0, &Asked { index, question: Question { index, deadline, ..Question::default() } }));
            if !self.unanswered.contains(&index) {
                logs.push(log(number, 1, &Answered { index, response: Bytes::new() }));
            }
        }
        logs.retain(|log| filter.matches(log));
        Ok(logs)
    }

    async fn transaction_count(&self, _: Address) -> Result<u64, Error> {
        Err(Error::Stopped)
    }

    async fn balance(&self, _: Address) -> Result<U256, Error> {
        Err(Error::Stopped)
    }

    async fn prepare(
        &self,
        _: &dyn Signer,
        _: &TransactionRequest,
        _: u64,
        _: u32,
    ) -> Result<SignedTransaction, Error> {
        Err(Error::Stopped)
    }

    async fn send(&self, _: &SignedTransaction) -> Result<(), Error> {
        Err(Error::Stopped)
    }

    async fn receipt(&self, _: B256) -> Result<Option<Receipt>, Error> {
        Err(Error::Stopped)
    }
}

#[tokio::test]
async fn the_counts_need_neither_state_overrides_nor_old_state_nor_all_logs() {
    for (name, endpoint) in [
        ("an archive", Endpoint::of_200()),
        ("no overrides", Endpoint { has_overrides: false, ..Endpoint::of_200() }),
        ("no old state", Endpoint { first_state: 200, ..Endpoint::of_200() }),
        ("neither", Endpoint { has_overrides: false, first_state: 200, ..Endpoint::of_200() }),
        ("pruned logs", Endpoint { first_logs: 160, ..Endpoint::of_200() }),
    ] {
        let (tally, _) = endpoint.tally().await;
        let counts = [tally.asked, tally.answered, tally.open, tally.expired, tally.unchecked];
        assert_eq!(counts, [200, 195, 3, 2, 0], "{name}");
    }
}

#[tokio::test]
async fn a_rate_limit_leaves_old_questions_unchecked_instead_of_failing_the_first_count() {
    let (tally, _) = Endpoint { has_overrides: false, throttled: Some(50), ..Endpoint::of_200() }.tally().await;
    assert_eq!([tally.asked, tally.open, tally.expired], [200, 3, 1]);
    assert!(tally.unchecked > 0 && tally.answered + tally.unchecked == 196, "{tally:?}");
}

async fn assert_a_million_questions_take_few_requests(has_overrides: bool) {
    let endpoint = Endpoint { has_overrides, ..Endpoint::new(MILLION, &[MILLION - 102, MILLION - 101]) };
    let (tally, requests) = endpoint.tally().await;
    assert_eq!([tally.asked, tally.open, tally.expired], [MILLION, 1, 1]);
    assert_eq!(tally.answered + tally.unchecked, MILLION - 2);
    assert!(tally.unchecked > 0 && requests < 600, "{requests} requests: {tally:?}");
}

#[tokio::test]
async fn a_million_earlier_questions_take_few_requests_without_state_overrides() {
    assert_a_million_questions_take_few_requests(false).await;
}

#[tokio::test]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_million_earlier_questions_take_few_requests_with_state_overrides() {
    assert_a_million_questions_take_few_requests(true).await;
}

#[tokio::test]
async fn a_contract_that_lies_about_its_count_takes_few_requests_and_gains_no_answers() {
    for claimed_count in [0, 50, 150, u32::MAX] {
        let (tally, requests) = Endpoint { claimed_count, ..Endpoint::of_200() }.tally().await;
        assert_eq!(tally.asked, claimed_count);
        assert!(tally.answered <= claimed_count.min(195) && requests < 50, "{requests} requests: {tally:?}");
    }
}

#[tokio::test]
async fn a_contract_that_is_not_an_avs_base_has_no_tally_but_an_outage_proves_nothing() {
    let outage = Error::Unavailable("overloaded".to_owned());
    for selector in [maxCallbackGasCall::SELECTOR, countCall::SELECTOR] {
        for (output, expected) in [
            (Err(Error::Reverted(Bytes::new())), Ok(None)),
            (Ok(Bytes::new()), Ok(None)),
            (Ok(Bytes::from_static(&[0xff; 32])), Ok(None)),
            (Err(outage.clone()), Err(outage.clone())),
        ] {
            let endpoint = Endpoint { replaced: Some((selector, output)), ..Endpoint::of_200() };
            assert_eq!(count_questions(&endpoint, CONTRACT).await, expected);
            assert!(endpoint.requests.into_inner() <= 2);
        }
    }
}
