//! Serves a plugin's chain reads from a task's recorded data, or from a real chain.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, Error, Header, MAX_CALL_GAS};
use eigenshift_plugin::{BlockHeader, ChainReadError, ChainReader};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, keccak256};

use super::anchor::Anchor;
use super::learned::{CapturedRead, LogQuery};
use super::notes::Notes;
use super::tasks::{Block, Call, Log, RecordedReads, TextOrHex};
use super::transaction::is_selected;

/// Derives a synthetic hash for a block that is recorded only by number.
pub(super) fn synthetic_hash(block: u64) -> B256 {
    keccak256(block.to_be_bytes())
}

/// Real source chains, by chain id.
pub(super) type LiveSources = BTreeMap<u64, Arc<SourceChain>>;

/// A chain as it was when a task was recorded.
pub struct RecordedChain {
    /// The id of a source chain. `None` for the AVS's chain.
    id: Option<u64>,
    /// The newest block that the task may read.
    bound: BlockRef,
    /// Time of that block, in seconds since 1970.
    time: u64,
    reads: Arc<RecordedReads>,
    /// Fallback for reads that are not recorded.
    real: Option<Arc<dyn Chain>>,
    /// The same for source chains.
    real_sources: LiveSources,
    /// For a question: the chain with the project's contract. Its replies are not recorded.
    test_chain: Option<Arc<dyn ChainReader>>,
    /// Reads that were not recorded, on all chains of the task. Each note is the entry that `tasks.toml` lacks.
    pub(super) missed: Arc<Notes>,
}

impl RecordedChain {
    pub(super) fn new(bound: BlockRef, time: u64, reads: Arc<RecordedReads>, real: Option<Arc<dyn Chain>>) -> Self {
        Self {
            id: None,
            bound,
            time,
            reads,
            real,
            real_sources: LiveSources::new(),
            test_chain: None,
            missed: Arc::default(),
        }
    }

    pub(super) fn with_sources(self, real_sources: LiveSources) -> Self {
        Self { real_sources, ..self }
    }

    /// Reads `chain` first. The recordings then stand in for contracts that it does not have.
    pub(super) fn with_test_chain(self, chain: Arc<dyn Chain>) -> Self {
        let reader = Self::new(self.bound, self.time, Arc::default(), Some(chain));
        Self { test_chain: Some(Arc::new(reader)), real: None, ..self }
    }

    /// Returns a source chain's recorded anchor. If there is none, finds it on the real chain, and records it.
    async fn anchor(&self, chain: u64) -> Result<Anchor, ChainReadError> {
        let search = |read: &CapturedRead| match read {
            CapturedRead::Anchor(anchor) if anchor.chain == chain => Some(*anchor),
            _ => None,
        };
        let recorded = self.reads.anchors.iter().find(|anchor| anchor.chain == chain).copied();
        if let Some(anchor) = recorded.or_else(|| self.reads.captured.find(search)) {
            return Ok(anchor);
        }
        let Some(source) = self.real_sources.get(&chain) else {
            return Err(self.miss(format!("[[task.anchor]]\n{}", Anchor { chain, ..Anchor::default() }.table())));
        };
        let too_early = || ChainReadError::Unavailable(format!("chain {chain} began later: set the task's `time`"));
        let header = source.anchor(self.time).await.map_err(unavailable)?.ok_or_else(too_early)?;
        let anchor =
            Anchor { chain, block: header.block.number, block_hash: Some(header.block.hash), time: header.timestamp };
        self.reads.captured.add(CapturedRead::Anchor(anchor));
        Ok(anchor)
    }

    /// Returns the real chain's header of a block.
    async fn real_header(&self, chain: &dyn Chain, number: u64) -> Result<Header, ChainReadError> {
        let unknown = || ChainReadError::Unavailable(format!("the endpoint does not know block {number}"));
        chain.header_by_number(number).await.map_err(unavailable)?.ok_or_else(unknown)
    }

    /// Calls a contract on the real chain, and records the reply.
    async fn real_call(&self, chain: &dyn Chain, mut call: Call, at: u64, gas: u64) -> Result<Bytes, ChainReadError> {
        let block = self.real_header(chain, at).await?.block.hash;
        match chain.call_with_gas(call.to, call.data.0.clone(), block, gas).await {
            Ok(data) => call.returns = Some(TextOrHex(data)),
            Err(Error::Reverted(data)) => call.reverts = Some(TextOrHex(data)),
            Err(error) => return Err(read_error(error)),
        }
        let answer = answer(&call);
        self.reads.captured.add(CapturedRead::Call(call));
        answer
    }

    /// Returns a contract's events on the real chain, and records them.
    async fn real_logs(&self, chain: &dyn Chain, query: LogQuery) -> Result<Vec<EventLog>, ChainReadError> {
        let search = |read: &CapturedRead| match read {
            CapturedRead::Logs(asked, logs) if *asked == query => Some(logs.clone()),
            _ => None,
        };
        if let Some(logs) = self.reads.captured.find(search) {
            return Ok(logs);
        }
        let LogQuery { address, topics0, from, to, .. } = query.clone();
        let mut read = eigenshift_chain::LogQuery::new(vec![EventFilter { address, topics0 }], from, to);
        // The task's own hash may be synthetic.
        read.bound = Some(self.real_header(chain, self.bound.number).await?.block);
        let logs = chain.read_logs(&read).await.map_err(read_error)?;
        self.reads.captured.add(CapturedRead::Logs(query, logs.clone()));
        Ok(logs)
    }

    fn miss(&self, entry: String) -> ChainReadError {
        self.missed.add(entry);
        ChainReadError::Unavailable("tasks.toml has no entry for this read".to_owned())
    }

    /// `index` applies unless the log has its own.
    fn event(&self, log: &Log, index: u32) -> EventLog {
        EventLog {
            address: log.address,
            topics: log.topics.clone(),
            data: log.data.0.clone(),
            block: self.block(log.block),
            tx: log.tx.unwrap_or_else(|| synthetic_hash(log.block)),
            index: log.log_index.unwrap_or(index),
        }
    }

    fn block(&self, number: u64) -> BlockRef {
        if number == self.bound.number { self.bound } else { BlockRef { number, hash: synthetic_hash(number) } }
    }
}

fn unavailable(error: Error) -> ChainReadError {
    ChainReadError::Unavailable(error.to_string())
}

/// Gives the plugin the failures that it would get on a node, such as a halt.
fn read_error(error: Error) -> ChainReadError {
    match error {
        Error::TooLarge { .. } | Error::InvalidInput(_) => ChainReadError::InvalidArgument(error.to_string()),
        error if error.is_deterministic() => ChainReadError::Other(error.to_string()),
        error => unavailable(error),
    }
}

/// Returns the recorded outcome of a call.
fn answer(call: &Call) -> Result<Bytes, ChainReadError> {
    if let Some(returns) = &call.returns {
        return Ok(returns.0.clone());
    }
    let data = call.reverts.as_ref().map(|data| data.0.clone()).unwrap_or_default();
    let why = Error::Reverted(data.clone()).to_string();
    Err(ChainReadError::Reverted { data, why })
}

#[async_trait]
impl ChainReader for RecordedChain {
    async fn call(&self, to: Address, data: Bytes, at: BlockRef) -> Result<Bytes, ChainReadError> {
        self.call_with_gas(to, data, at, MAX_CALL_GAS).await
    }

    async fn call_with_gas(&self, to: Address, data: Bytes, at: BlockRef, gas: u64) -> Result<Bytes, ChainReadError> {
        if let Some(chain) = &self.test_chain {
            let reply = chain.call_with_gas(to, data.clone(), at, gas).await?;
            // An address without code returns nothing.
            if !reply.is_empty() {
                return Ok(reply);
            }
        }
        let same = |call: &Call| {
            let block = call.block.unwrap_or(self.bound.number);
            call.chain == self.id && call.to == to && call.data.0 == data && block == at.number
        };
        if let Some(call) = self.reads.calls.iter().find(|call| same(call)) {
            return answer(call);
        }
        let search = |read: &CapturedRead| match read {
            CapturedRead::Call(call) if same(call) => Some(answer(call)),
            _ => None,
        };
        if let Some(answer) = self.reads.captured.find(search) {
            return answer;
        }
        let block = (at.number != self.bound.number).then_some(at.number);
        let call = Call { chain: self.id, to, data: TextOrHex(data), block, returns: None, reverts: None };
        match &self.real {
            Some(chain) => self.real_call(chain.as_ref(), call, at.number, gas).await,
            None => {
                let asked = Call { returns: Some(TextOrHex::default()), ..call };
                Err(self.miss(format!("[[task.call]]\n{}", asked.table())))
            }
        }
    }

    async fn logs(
        &self,
        address: Address,
        topics0: &[B256],
        from: u64,
        to: u64,
        bound: BlockRef,
    ) -> Result<Vec<EventLog>, ChainReadError> {
        if let Some(chain) = &self.test_chain
            && self.reads.logs.iter().all(|log| log.chain.is_some() || log.address != address)
        {
            return chain.logs(address, topics0, from, to, bound).await;
        }
        if let Some(chain) = &self.real
            && self.reads.logs.iter().all(|log| log.chain != self.id)
        {
            let query = LogQuery { chain: self.id, address, topics0: topics0.to_vec(), from, to };
            return self.real_logs(chain.as_ref(), query).await;
        }
        // If no log is recorded, the contract emitted none, so an empty list is a valid reply.
        let wanted = |log: &&Log| {
            let topic = log.topics.first();
            log.chain == self.id
                && log.address == address
                && (from..=to).contains(&log.block)
                && (topics0.is_empty() || topic.is_some_and(|topic| topics0.contains(topic)))
        };
        let logs = self.reads.logs.iter().filter(wanted).zip(0..);
        Ok(logs.map(|(log, index)| self.event(log, index)).collect())
    }

    async fn open_logs(
        &self,
        filters: &[EventFilter],
        open_topics: &[B256],
        from: u64,
        to: u64,
    ) -> Result<Vec<EventLog>, ChainReadError> {
        let is_wanted = |log: &EventLog| {
            let is_open = log.topics.first().is_some_and(|topic| open_topics.contains(topic));
            (from..=to).contains(&log.block.number) && (is_open || is_selected(filters, log))
        };
        // They are numbered together, so that a factory's event precedes those of its new contract.
        let recorded: Vec<EventLog> = self
            .reads
            .logs
            .iter()
            .filter(|log| log.chain == self.id)
            .zip(0..)
            .map(|(log, index)| self.event(log, index))
            .collect();
        if let Some(chain) = self.real.as_ref().filter(|_| recorded.is_empty()) {
            let mut read = eigenshift_chain::LogQuery::new(filters.to_vec(), from, to);
            read.open_topics = open_topics.to_vec();
            read.bound = Some(self.real_header(chain.as_ref(), self.bound.number).await?.block);
            let logs = chain.read_logs(&read).await.map_err(read_error)?;
            self.reads.captured.add(CapturedRead::OpenLogs(logs.clone()));
            return Ok(logs);
        }
        let mut logs = match &self.test_chain {
            Some(chain) => chain.open_logs(filters, open_topics, from, to).await?,
            None => Vec::new(),
        };
        logs.retain(|log| recorded.iter().all(|replacement| replacement.address != log.address));
        logs.extend(recorded.into_iter().filter(is_wanted));
        Ok(logs)
    }

    async fn header(&self, number: Option<u64>, bound: BlockRef) -> Result<BlockHeader, ChainReadError> {
        if let Some(chain) = &self.test_chain {
            return chain.header(number, bound).await;
        }
        let number = number.unwrap_or(bound.number);
        if number == self.bound.number {
            return Ok(BlockHeader { block: self.bound, timestamp: self.time });
        }
        let same = |header: &Block| header.chain == self.id && header.block == number;
        match self.reads.headers.iter().find(|header| same(header)) {
            Some(header) => Ok(BlockHeader { block: self.block(number), timestamp: header.time }),
            None => {
                let search = |read: &CapturedRead| match read {
                    CapturedRead::Header(header) if same(header) => Some(header.time),
                    _ => None,
                };
                let timestamp = match (self.reads.captured.find(search), &self.real) {
                    (Some(time), _) => time,
                    (None, Some(chain)) => {
                        let time = self.real_header(chain.as_ref(), number).await?.timestamp;
                        self.reads.captured.add(CapturedRead::Header(Block { chain: self.id, block: number, time }));
                        time
                    }
                    (None, None) => {
                        let entry = Block { chain: self.id, block: number, time: 0 }.table();
                        return Err(self.miss(format!("[[task.header]]\n{entry}")));
                    }
                };
                Ok(BlockHeader { block: self.block(number), timestamp })
            }
        }
    }

    async fn at_number(&self, number: u64, _bound: BlockRef) -> Result<BlockRef, ChainReadError> {
        Ok(self.block(number))
    }

    async fn source(
        &self,
        chain_id: u64,
        _bound: BlockRef,
    ) -> Result<(Arc<dyn ChainReader>, BlockRef), ChainReadError> {
        let anchor = self.anchor(chain_id).await?;
        let real = self.real_sources.get(&chain_id).map(|source| Arc::clone(source.chain()));
        let recorded = Self::new(anchor.block_ref(), anchor.time, Arc::clone(&self.reads), real);
        let reader: Arc<dyn ChainReader> =
            Arc::new(Self { id: Some(chain_id), missed: Arc::clone(&self.missed), ..recorded });
        Ok((reader, anchor.block_ref()))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::{EmbeddedChain, EmbeddedOptions};
    use eigenshift_env::Env;

    use super::super::tasks::parse;
    use super::*;

    #[tokio::test]
    async fn recorded_reads_are_answered_and_others_are_noted() {
        let to = Address::repeat_byte(0x22);
        let text = format!(
            "[[task]]
name = \"first\"
request = \"\"
time = 12
block = 100
[[task.call]]
to = \"{to}\"
data = \"0x01\"
returns = \"0x02\"
[[task.call]]
to = \"{to}\"
data = \"0x01\"
block = 90
reverts = \"\"
[[task.log]]
address = \"{to}\"
block = 95
"
        );
        let tasks = parse(&text).unwrap();
        let chain = tasks.tasks[0].chain(None);
        let call = Bytes::from_static(&[1]);
        let bound = chain.bound;
        assert_eq!(chain.call(to, call.clone(), bound).await.unwrap()[..], [2]);
        let at = chain.at_number(90, bound).await.unwrap();
        assert!(
            matches!(chain.call(to, call, at).await, Err(ChainReadError::Reverted { data, .. }) if data.is_empty())
        );
        assert_eq!(chain.logs(to, &[], 90, 95, bound).await.unwrap().len(), 1);
        assert!(chain.logs(to, &[B256::ZERO], 90, 95, bound).await.unwrap().is_empty());
        assert_eq!(chain.header(None, bound).await.unwrap().timestamp, 12);
        assert!(chain.missed.take().is_empty());
        for _ in 0..2 {
            assert!(matches!(chain.header(Some(90), bound).await, Err(ChainReadError::Unavailable(_))));
        }
        assert_eq!(chain.missed.take(), ["[[task.header]]\nblock = 90\ntime = 0\n"]);
    }

    #[tokio::test]
    async fn recorded_logs_of_any_contract_keep_their_order_and_come_once() {
        let open = B256::repeat_byte(1);
        let other = B256::repeat_byte(2);
        let logs = [(3, open), (9, other), (4, other), (2, open), (9, open)].map(|(byte, topic)| {
            format!("[[task.log]]\naddress = \"{}\"\nblock = 95\ntopics = [\"{topic}\"]\n", Address::repeat_byte(byte))
        });
        let tasks =
            parse(&format!("[[task]]\nname = \"first\"\nrequest = \"\"\nblock = 100\n{}", logs.concat())).unwrap();
        let factory = [EventFilter { address: Address::repeat_byte(9), topics0: Vec::new() }];
        let chain = tasks.tasks[0].chain(None);
        let read = chain.open_logs(&factory, &[open], 90, 99).await.unwrap();
        assert_eq!(read.iter().map(|log| log.index).collect::<Vec<_>>(), [0, 1, 3, 4]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_call_beyond_its_gas_limit_fails_as_on_a_node() {
        let real = EmbeddedChain::start(EmbeddedOptions::default(), &Env::real()).unwrap();
        let at = real.head().await.unwrap().block;
        let real: Arc<dyn Chain> = Arc::new(real);
        // The precompile BLAKE2 F costs 1 gas for each round.
        let blake = Address::with_last_byte(9);
        let data = Bytes::from([1_000_000_u32.to_be_bytes().as_slice(), [0; 209].as_slice()].concat());
        let recorded = |real| RecordedChain::new(at, 0, Arc::default(), real);
        for chain in [recorded(Some(Arc::clone(&real))), recorded(None).with_test_chain(Arc::clone(&real))] {
            let halted = chain.call_with_gas(blake, data.clone(), at, 1_000_000).await;
            assert!(matches!(halted, Err(ChainReadError::Other(_))), "{halted:?}");
            assert_eq!(chain.call_with_gas(blake, data.clone(), at, 2_000_000).await.unwrap().len(), 64);
        }
    }

    #[tokio::test]
    async fn a_source_chain_has_its_own_anchor_and_reads() {
        let to = Address::repeat_byte(0x22);
        let text = format!(
            "[[task]]
name = \"first\"
block = 100
event = {{ chain = 5, address = \"{to}\" }}
anchor = [{{ chain = 5, block = 40, time = 7 }}]
call = [
    {{ to = \"{to}\", data = \"0x01\", returns = \"0x02\" }},
    {{ chain = 5, to = \"{to}\", data = \"0x01\", returns = \"0x03\" }},
]
header = [{{ block = 30, time = 1 }}]
log = [{{ chain = 5, address = \"{to}\", block = 35 }}]
"
        );
        let tasks = parse(&text).unwrap();
        let own = tasks.tasks[0].chain(None);
        let (source, anchor) = own.source(5, own.bound).await.unwrap();
        let (event, chain) = tasks.tasks[0].event_log().unwrap();
        assert_eq!((event.block, chain, anchor.number), (anchor, Some(5), 40));
        let call = Bytes::from_static(&[1]);
        assert_eq!(own.call(to, call.clone(), own.bound).await.unwrap()[..], [2]);
        assert_eq!(source.call(to, call, anchor).await.unwrap()[..], [3]);
        assert_eq!(source.header(None, anchor).await.unwrap().timestamp, 7);
        assert_eq!(source.logs(to, &[], 30, 40, anchor).await.unwrap().len(), 1);
        assert!(own.logs(to, &[], 30, 40, own.bound).await.unwrap().is_empty());
        assert!(source.header(Some(30), anchor).await.is_err());
        assert!(own.source(6, own.bound).await.is_err());
        let missed =
            ["[[task.header]]\nchain = 5\nblock = 30\ntime = 0\n", "[[task.anchor]]\nchain = 6\nblock = 0\ntime = 0\n"];
        assert_eq!(own.missed.take(), missed);
    }
}
