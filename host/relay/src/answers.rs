//! Reads finalized answers in chain order, and joins each with its question and its certificate.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use alloy_sol_types::{SolEvent, sol};
use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::{Error, LogQuery};
use eigenshift_types::avs_base::{Answered, Asked, Question};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{B256, BlockRef, Bytes, EventLog};

use crate::cursor::Undelivered;
use crate::destination::{Answer, Batch, Certificate, Home, Position};
use crate::error::RelayError;

/// The bound of one read, and of the cached questions. A single block may exceed it.
const MAX_BYTES: usize = 1 << 20;
const MAX_READ_BLOCKS: u64 = 2_000;
/// How many blocks, up to its bound, a [`LogQuery`] checks for omitted events.
const AUDITED_BLOCKS: u64 = 64;
const NEW_CHAIN_BLOCKS: u64 = 128;
const MAX_LOCATIONS: usize = 16_384;
/// A webhook takes one answer at a time.
pub(crate) const WEBHOOK_QUEUE_BYTES: usize = 1 << 20;
/// A mirror's answers stay in the queue until its chain has finalized them, but without their content once they have a verdict.
pub(crate) const MIRROR_QUEUE_BYTES: usize = 16 << 20;
/// What a queued answer takes besides its byte strings: its struct, spare capacity, and a mirror's verdict.
const ANSWER_BYTES: usize = 512;

const ALL_EVENTS: [B256; 4] =
    [Asked::SIGNATURE_HASH, Answered::SIGNATURE_HASH, Certified::SIGNATURE_HASH, BatchCertified::SIGNATURE_HASH];

sol! {
    event Certified(uint32 indexed index, uint32 createdBlock, bytes proof);
    event BatchCertified(uint32 referenceBlock, bytes32[] digests, bytes proof);
}

/// An answer without its question, which can be hundreds of times as large.
struct Found {
    index: u32,
    response: Bytes,
    transaction: B256,
    block: BlockRef,
    position: Position,
    certificate: Option<Certificate>,
}

/// The memory of consecutive answers.
#[derive(Default)]
struct Usage {
    bytes: usize,
    /// The last batch that was counted. Its answers share it.
    batch: Option<Arc<Batch>>,
}

impl Usage {
    fn count(&mut self, answer: &Answer) {
        self.bytes += ANSWER_BYTES + answer.question.request.len() + answer.response.len();
        match &answer.certificate {
            Some(Certificate::Single(proof)) => self.bytes += proof.len(),
            Some(Certificate::Batch(batch)) if !self.batch.as_ref().is_some_and(|last| Arc::ptr_eq(last, batch)) => {
                self.bytes += batch.proof.len() + size_of_val(batch.digests.as_slice());
                self.batch = Some(Arc::clone(batch));
            }
            _ => {}
        }
    }
}

/// Invariant: `queue`, then `found`, hold every unfinished answer before `unread`.
pub(crate) struct Answers {
    home: Home,
    pub queue: Vec<Answer>,
    /// The last answer in the queue may exceed it.
    max_queue_bytes: usize,
    found: VecDeque<Found>,
    unread: Position,
    /// The blocks in the next read. It shrinks when they have too many events.
    pager: Pager,
    /// The questions of the last reads, by index.
    questions: BTreeMap<u32, Question>,
    /// The block of each recent question.
    locations: BTreeMap<u32, u64>,
}

fn decode<E: SolEvent>(log: &EventLog) -> Result<Option<E>, Error> {
    if log.topics.first() != Some(&E::SIGNATURE_HASH) {
        return Ok(None);
    }
    let event = E::decode_raw_log_validate(log.topics.iter().copied(), &log.data);
    event.map(Some).map_err(|_| Error::Malformed(format!("invalid event in transaction {}", log.tx)))
}

/// `logs` are whole blocks.
fn answers_in(logs: &[EventLog]) -> Result<Vec<Found>, Error> {
    let mut found: Vec<Found> = Vec::new();
    let mut batch: Option<(B256, Arc<Batch>)> = None;
    for log in logs {
        if let Some(Answered { index, response }) = decode::<Answered>(log)? {
            let position = Position { block: log.block.number, log: log.index };
            found.push(Found { index, response, transaction: log.tx, block: log.block, position, certificate: None });
        } else if let Some(event) = decode::<BatchCertified>(log)? {
            let certified = Batch { reference_block: event.referenceBlock, digests: event.digests, proof: event.proof };
            batch = Some((log.tx, Arc::new(certified)));
        } else if let Some(event) = decode::<Certified>(log)? {
            let incomplete = || Error::Malformed(format!("an event of transaction {} is missing", log.tx));
            let answer = found.last_mut().filter(|answer| answer.index == event.index).ok_or_else(incomplete)?;
            answer.certificate = Some(if event.proof.is_empty() {
                let (_, batch) = batch.as_ref().filter(|(tx, _)| *tx == log.tx).ok_or_else(incomplete)?;
                Certificate::Batch(Arc::clone(batch))
            } else {
                Certificate::Single(event.proof)
            });
        }
    }
    Ok(found)
}

/// Frees the content of the answers with a verdict. If a freed answer has lost its verdict, cuts the queue before it, and returns its position.
fn release(queue: &mut Vec<Answer>, has_verdict: impl Fn(u32) -> bool) -> Option<Position> {
    for answer in queue.iter_mut().filter(|answer| !answer.is_released && has_verdict(answer.index)) {
        answer.question.request = Bytes::new();
        answer.response = Bytes::new();
        answer.certificate = None;
        answer.is_released = true;
    }
    let lost = queue.iter().position(|answer| answer.is_released && !has_verdict(answer.index))?;
    queue.split_off(lost).first().map(|answer| answer.position)
}

impl Answers {
    pub(crate) fn new(home: Home, from: Position, max_queue_bytes: usize) -> Self {
        Self {
            home,
            queue: Vec::new(),
            max_queue_bytes,
            found: VecDeque::new(),
            unread: from,
            pager: Pager::new(MAX_READ_BLOCKS, MAX_READ_BLOCKS),
            questions: BTreeMap::new(),
            locations: BTreeMap::new(),
        }
    }

    /// Returns the position before which every answer has left the queue, if none is left.
    pub(crate) fn finished(&self) -> Option<Position> {
        (self.queue.is_empty() && self.found.is_empty()).then_some(self.unread)
    }

    /// Includes the answers whose questions have not been found.
    fn unfinished(&self) -> impl Iterator<Item = Undelivered> {
        let found = self.found.iter().map(|found| Undelivered {
            index: found.index,
            transaction: found.transaction,
            position: found.position,
        });
        self.queue.iter().map(Undelivered::of).chain(found)
    }

    pub(crate) fn first(&self) -> Option<Undelivered> {
        self.unfinished().next()
    }

    /// Removes the first `count` unfinished answers, and returns them.
    pub(crate) fn remove(&mut self, count: usize) -> Vec<Undelivered> {
        let removed: Vec<Undelivered> = self.unfinished().take(count).collect();
        let queued = removed.len().min(self.queue.len());
        self.queue.drain(..queued);
        self.found.drain(..removed.len() - queued);
        removed
    }

    /// Keeps large answers from filling the queue while they wait for the destination's finality.
    pub(crate) fn release(&mut self, has_verdict: impl Fn(u32) -> bool) {
        if let Some(position) = release(&mut self.queue, has_verdict) {
            self.found.clear();
            self.unread = position;
        }
    }

    /// Reads at most one range of new blocks, and extends the queue. Returns whether more blocks are ready to be read.
    pub(crate) async fn fill(&mut self) -> Result<bool, RelayError> {
        let finalized = match self.home.chain.finalized().await {
            // Only a new chain may lack a finalized block.
            Err(Error::NotFinalized) if self.home.chain.heads().borrow().block.number < NEW_CHAIN_BLOCKS => {
                return Ok(false);
            }
            header => header?.block,
        };
        if self.found.is_empty() && self.unread.block <= finalized.number {
            let unread = self.unread;
            let bound = self.next_bound(finalized).await?;
            self.pager.walk(Direction::Forward, unread.block, bound.number);
            let (logs, _, to) = self.read(&ALL_EVENTS, bound).await?;
            self.found.extend(answers_in(&logs)?.into_iter().filter(|answer| answer.position >= unread));
            self.unread = Position { block: to.saturating_add(1), log: 0 };
        }
        let mut usage = Usage::default();
        self.queue.iter().for_each(|answer| usage.count(answer));
        while usage.bytes < self.max_queue_bytes {
            let Some((index, block)) = self.found.front().map(|next| (next.index, next.block.number)) else { break };
            let question = self.question(index, block, finalized).await?;
            if let Some(Found { index, response, transaction, block, position, certificate }) = self.found.pop_front() {
                let answer =
                    Answer { index, question, response, transaction, block, position, certificate, is_released: false };
                usage.count(&answer);
                self.queue.push(answer);
            }
        }
        Ok(self.unread.block <= finalized.number)
    }

    /// Returns the last block of the next read. A cursor never returns, so each block must be among those that a read audits.
    async fn next_bound(&self, finalized: BlockRef) -> Result<BlockRef, Error> {
        let number = self.unread.block.saturating_add(AUDITED_BLOCKS - 1);
        if number >= finalized.number {
            return Ok(finalized);
        }
        let missing = || Error::Unavailable(format!("the endpoint does not have block {number}"));
        let header = self.home.chain.header_by_number(number).await?.ok_or_else(missing)?;
        // After a failover, the header may be from an endpoint that has stopped on another fork.
        if !self.home.chain.is_canonical(finalized).await? {
            return Err(Error::UnknownBlock(finalized.hash));
        }
        Ok(header.block)
    }

    /// Searches backwards, at most through the contract's response window: indices rise with the blocks. `Certified` is no help here,
    /// because most contracts lack it, and `block.number` is another chain's on some rollups.
    async fn question(&mut self, index: u32, answered_in: u64, finalized: BlockRef) -> Result<Question, RelayError> {
        if let Some(question) = self.questions.remove(&index) {
            return Ok(question);
        }
        let mut to = self.locations.range(index..).next().map_or(answered_in, |(_, block)| answered_in.min(*block));
        let is_located = self.locations.contains_key(&index);
        loop {
            self.pager.walk(Direction::Backward, if is_located { to } else { 0 }, to);
            let (logs, from, _) = self.read(&[Asked::SIGNATURE_HASH], finalized).await?;
            if let Some(question) = self.questions.remove(&index) {
                return Ok(question);
            }
            let first = logs.first().map(decode::<Asked>).transpose()?.flatten();
            if from == 0 || first.is_some_and(|asked| asked.index < index) {
                return Err(RelayError::NoQuestion(index));
            }
            to = from - 1;
        }
    }

    /// Reads the pager's next page, and remembers its questions. Also returns its first and last block.
    async fn read(&mut self, topics: &[B256], bound: BlockRef) -> Result<(Vec<EventLog>, u64, u64), Error> {
        while let Some((from, to)) = self.pager.page() {
            let filter = EventFilter { address: self.home.contract, topics0: topics.to_vec() };
            let mut query = LogQuery::new(vec![filter], from, to);
            query.max_bytes = MAX_BYTES;
            query.bound = Some(bound);
            query.is_permanent = true;
            let span = self.pager.span();
            let Some(logs) = self.pager.record(self.home.chain.read_logs(&query).await)? else { continue };
            if logs.iter().map(LogQuery::bytes_of).sum::<usize>() >= MAX_BYTES / 2 {
                self.pager.resize(span);
            }
            self.remember(&logs)?;
            return Ok((logs, from, to));
        }
        Err(Error::UnknownBlock(bound.hash))
    }

    fn remember(&mut self, logs: &[EventLog]) -> Result<(), Error> {
        let cached = self.questions.values().map(|question| size_of::<Question>() + question.request.len());
        if cached.sum::<usize>() > MAX_BYTES {
            self.questions.clear();
        }
        for log in logs {
            let Some(Asked { index, question }) = decode::<Asked>(log)? else { continue };
            self.questions.insert(index, question);
            self.locations.insert(index, log.block.number);
            if self.locations.len() > MAX_LOCATIONS {
                self.locations.pop_first();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::Address;

    use super::*;

    fn log(tx: u8, event: &impl SolEvent) -> EventLog {
        let (topics, data) = event.encode_log_data().split();
        EventLog {
            address: Address::ZERO,
            topics,
            data,
            block: BlockRef::default(),
            tx: B256::repeat_byte(tx),
            index: 0,
        }
    }

    fn answer(tx: u8, index: u32, proof: &'static [u8]) -> Vec<EventLog> {
        let certified = Certified { index, createdBlock: 1, proof: Bytes::from_static(proof) };
        vec![log(tx, &Answered { index, response: Bytes::new() }), log(tx, &certified)]
    }

    fn queued(index: u32, request_bytes: usize) -> Answer {
        Answer {
            index,
            question: Question {
                index: 0,
                createdBlock: 0,
                deadline: 0,
                consumer: Address::ZERO,
                callbackGas: 0,
                request: vec![0_u8; request_bytes].into(),
            },
            response: vec![0_u8; 32].into(),
            transaction: B256::ZERO,
            block: BlockRef::default(),
            position: Position { block: 7, log: index },
            certificate: None,
            is_released: false,
        }
    }

    /// Returns how many such answers a mirror's queue takes.
    fn capacity(request_bytes: usize, certificate: impl Fn() -> Certificate) -> usize {
        let mut answer = queued(0, request_bytes);
        let mut usage = Usage::default();
        let mut count = 0;
        while usage.bytes < MIRROR_QUEUE_BYTES {
            answer.certificate = Some(certificate());
            usage.count(&answer);
            count += 1;
        }
        count
    }

    #[test]
    fn proofs_and_digests_count_toward_the_queue_and_a_batch_counts_once() {
        let padded = Bytes::from(vec![0_u8; MIRROR_QUEUE_BYTES / 16]);
        assert_eq!(capacity(0, || Certificate::Single(padded.clone())), 16);
        let digests = vec![B256::ZERO; padded.len() / 32];
        let batch = Batch { reference_block: 1, digests, proof: padded };
        assert_eq!(capacity(0, || Certificate::Batch(Arc::new(batch.clone()))), 8);
        let shared = Arc::new(batch);
        assert!(capacity(0, || Certificate::Batch(Arc::clone(&shared))) > 10_000);
    }

    #[test]
    fn a_mirror_queues_thousands_of_ordinary_answers_or_hundreds_of_large_ones() {
        let proof = Bytes::from(vec![0_u8; 1024]);
        assert!(capacity(32, || Certificate::Single(proof.clone())) > 10_000);
        assert!(capacity(60 << 10, || Certificate::Single(proof.clone())) > 260);
    }

    #[test]
    fn answers_that_wait_for_finality_take_no_capacity_for_their_content() {
        let certificate = Some(Certificate::Single(vec![0_u8; 1024].into()));
        let large = |index| Answer { certificate: certificate.clone(), ..queued(index, 60 << 10) };
        let mut queue: Vec<Answer> = (0..300).map(large).collect();
        assert_eq!(release(&mut queue, |index| index != 1), None);
        assert_eq!(queue.remove(1), large(1));
        let mut usage = Usage::default();
        queue.iter().for_each(|answer| usage.count(answer));
        assert_eq!(usage.bytes, 299 * ANSWER_BYTES);
    }

    #[test]
    fn a_released_answer_that_loses_its_verdict_is_read_again_with_all_later_ones() {
        let mut queue: Vec<Answer> = (0..5).map(|index| queued(index, 32)).collect();
        assert_eq!(release(&mut queue, |index| index < 4), None);
        assert_eq!(release(&mut queue, |index| index != 2), Some(Position { block: 7, log: 2 }));
        assert_eq!(queue.iter().map(|answer| answer.index).collect::<Vec<_>>(), [0, 1]);
    }

    #[test]
    fn an_answer_gets_its_own_proof_or_the_batch_of_its_transaction() {
        let batch = vec![log(1, &BatchCertified { referenceBlock: 9, digests: Vec::new(), proof: Bytes::new() })];
        let found = answers_in(&[batch.clone(), answer(1, 0, b""), answer(1, 1, b"own")].concat()).unwrap();
        assert!(matches!(&found[0].certificate, Some(Certificate::Batch(batch)) if batch.reference_block == 9));
        assert_eq!(found[1].certificate, Some(Certificate::Single(Bytes::from_static(b"own"))));
        assert!(answers_in(&[batch, answer(2, 0, b"")].concat()).is_err());
        assert!(answers_in(&answer(1, 0, b"own")[1..]).is_err(), "an omitted answer goes unnoticed");
        assert_eq!(answers_in(&answer(1, 0, b"own")[..1]).unwrap()[0].certificate, None);
    }
}
