//! JSON-RPC endpoints in front of the true chain, with the faults of real providers. Each endpoint is a port of one machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use alloy_primitives::Bloom;
use eigenshift_chain::{Chain, EmbeddedChain};
use eigenshift_env::sim::{Dice, Machine, World};
use eigenshift_env::{Env, Stream};
use eigenshift_types::B256;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::report::{self, required};

pub const OPERATORS: u64 = 4;
/// The ports of each operator's endpoints. The first one has every fault, and no fallback that could hide it.
pub const PORTS: [&[u16]; OPERATORS as usize] = [&[8502], &[8504, 8505], &[8506], &[8508, 8509]];
const MACHINE: u64 = 199;

const GAS_CAP: u64 = 5_000_000;
const LAG_BLOCKS: u64 = 8;
/// The smallest cap that a node suspects.
const MAX_LOGS: usize = 10;
/// A step checks only its last 64 blocks for omissions.
const MAX_OMISSION_DEPTH: u64 = 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    CapsGas,
    /// It lacks the newest blocks, and cuts a range off at its head without an error.
    Lags,
    Truncates,
    Repeats,
    Reorders,
    /// It omits some or all events of a block. Only from steps, whose filters are the only ones with a topic.
    Omits,
    /// The last block of a reply is that of another fork.
    Forks,
    /// It numbers each transaction's logs from 0. Only in blocks where two logs then collide: a plugin's read checks no receipts.
    RestartsIndexes,
    /// It refuses more than [`MAX_LOGS`], even of one block. Every third endpoint also lacks `eth_getBlockReceipts`.
    Refuses,
}

/// A seed plays one row. The gas cap comes first, because a node notices a new cap only at its next probe.
const ROWS: [[Fault; 3]; 3] = [
    [Fault::CapsGas, Fault::Lags, Fault::Truncates],
    [Fault::Repeats, Fault::Omits, Fault::Reorders],
    [Fault::Forks, Fault::RestartsIndexes, Fault::Refuses],
];

#[derive(Default)]
struct Injection {
    /// The current fault, and those that follow it.
    faults: VecDeque<Fault>,
    faulty_ports: BTreeSet<u16>,
    /// Requests by port and method. With one count for all methods, polls could make every gas probe miss the faulty back end.
    turns: BTreeMap<(u16, String), u64>,
    wrong_replies: u64,
}

pub struct Providers {
    pub chain: EmbeddedChain,
    ip: IpAddr,
    /// How many servers take turns behind each endpoint. At most one is faulty.
    backends: u64,
    dice: Dice,
    injection: Mutex<Injection>,
}

impl Providers {
    /// Listens on all [`PORTS`], and begins the first fault.
    pub async fn start(seed: u64, world: &World, chain: EmbeddedChain) -> io::Result<Arc<Self>> {
        let machine = Machine::new(world, MACHINE);
        let dice = Dice::new(seed ^ 0x49c);
        let backends = if (seed / 3).is_multiple_of(2) { 1 } else { 2 + dice.below(3) };
        let faults = ROWS.get((seed % 3) as usize).into_iter().flatten().copied().collect();
        let injection = Mutex::new(Injection { faults, ..Injection::default() });
        let providers = Arc::new(Self { chain, ip: machine.ip(), backends, dice, injection });
        providers.inject();
        for port in PORTS.concat() {
            Arc::clone(&providers).listen(&machine.env(), port).await?;
        }
        Ok(providers)
    }

    pub fn url(&self, port: u16) -> String {
        format!("http://{}:{port}", self.ip)
    }

    /// The current fault, even if it has been repaired. `None` after the last one.
    pub fn fault(&self) -> Option<Fault> {
        self.injection.lock().faults.front().copied()
    }

    /// How many replies the current fault has changed.
    pub fn wrong_replies(&self) -> u64 {
        self.injection.lock().wrong_replies
    }

    pub fn repair(&self) {
        self.injection.lock().faulty_ports.clear();
    }

    pub fn begin_next_fault(&self) {
        self.injection.lock().faults.pop_front();
        self.inject();
    }

    /// Mostly, the operators' first endpoints belong to one provider, and have the fault together.
    fn inject(&self) {
        let Some(fault) = self.fault() else { return };
        let is_shared = !self.dice.once_in(3);
        let mut injection = self.injection.lock();
        injection.wrong_replies = 0;
        for (operator, ports) in PORTS.into_iter().enumerate() {
            let first = ports.first().filter(|_| is_shared || operator == 0);
            injection.faulty_ports.extend(ports.iter().filter(|port| first == Some(*port) || self.dice.once_in(3)));
        }
        report::note(format_args!("{fault:?} at {:?}, in 1 of {} back ends", injection.faulty_ports, self.backends));
    }

    async fn listen(self: Arc<Self>, env: &Env, port: u16) -> io::Result<()> {
        let listener = env.net.listen(SocketAddr::new(self.ip, port)).await?;
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&self).serve(port, stream));
            }
        });
        Ok(())
    }

    /// Serves as much of HTTP/1.1 as the node's client uses.
    async fn serve(self: Arc<Self>, port: u16, stream: Box<dyn Stream>) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut length: usize = 0;
        let mut line = String::new();
        while stream.read_line(&mut line).await? > 0 {
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().map_err(io::Error::other)?;
            } else if line == "\r\n" {
                let mut body = vec![0; length];
                stream.read_exact(&mut body).await?;
                let request: Value = serde_json::from_slice(&body)?;
                let reply = self.answer(port, request).await.to_string();
                let reply = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{reply}", reply.len());
                stream.write_all(reply.as_bytes()).await?;
            }
            line.clear();
        }
        Ok(())
    }

    /// Returns the fault of the back end that gets this request.
    fn take_turn(&self, port: u16, method: &str) -> Option<Fault> {
        let mut injection = self.injection.lock();
        let turn = injection.turns.entry((port, method.to_owned())).or_default();
        *turn += 1;
        let is_faulty = turn.is_multiple_of(self.backends) && injection.faulty_ports.contains(&port);
        injection.faults.front().copied().filter(|_| is_faulty)
    }

    async fn answer(&self, port: u16, mut request: Value) -> Value {
        let method = text(&request, "/method").unwrap_or_default().to_owned();
        let Some(fault) = self.take_turn(port, &method) else { return self.true_reply(&request).await };
        let id = request.get("id").cloned();
        let refuse = |code: i64, message: &str| {
            let error = json!({ "code": code, "message": message });
            json!({ "jsonrpc": "2.0", "id": id, "error": error })
        };
        if fault == Fault::Refuses && method == "eth_getBlockReceipts" && port.is_multiple_of(3) {
            return refuse(-32601, "not in your plan");
        }
        let true_head = self.chain.heads().borrow().block.number;
        let head = if fault == Fault::Lags { true_head.saturating_sub(LAG_BLOCKS) } else { true_head };
        if fault == Fault::Lags && text(&request, "/params/0") == Some("latest") {
            set(&mut request, "/params/0", format!("{head:#x}"));
        }
        let is_capped = fault == Fault::CapsGas && number(&request, "/params/0/gas") > Some(GAS_CAP);
        if is_capped {
            set(&mut request, "/params/0/gas", format!("{GAS_CAP:#x}"));
        }
        let truth = self.true_reply(&request).await;
        let mut reply = truth.clone();
        let count = reply.get("result").and_then(Value::as_array).map_or(0, Vec::len);
        if fault == Fault::Lags && self.block_by_hash(&request).await > Some(head) {
            reply = refuse(-32000, "header not found");
        } else if fault == Fault::Refuses && method == "eth_getLogs" && count > MAX_LOGS {
            reply = refuse(-32005, "query returned too many results");
        } else if let Some(result) = reply.get_mut("result") {
            // A header, a receipt, or a block's receipts.
            let block = ["/number", "/blockNumber", "/0/blockNumber"].into_iter().find_map(|at| number(result, at));
            match result {
                Value::Array(logs) if method == "eth_getLogs" => distort(fault, logs, &request, head),
                _ if fault == Fault::Lags && block > Some(head) => *result = Value::Null,
                _ => {}
            }
        }
        self.injection.lock().wrong_replies += u64::from(is_capped || reply != truth);
        reply
    }

    async fn true_reply(&self, request: &Value) -> Value {
        let body = request.to_string();
        let mut reply = self.chain.answer(body.as_bytes()).await;
        // The development chain's headers have an empty bloom filter.
        if let Some(hash) = text(&reply, "/result/parentHash").and(text(&reply, "/result/hash")) {
            let request =
                json!({ "jsonrpc": "2.0", "id": 0, "method": "eth_getBlockReceipts", "params": [hash] }).to_string();
            let receipts = self.chain.answer(request.as_bytes()).await;
            let receipts = receipts.get("result").and_then(Value::as_array).into_iter().flatten();
            let blooms = receipts.filter_map(|receipt| text(receipt, "/logsBloom")?.parse::<Bloom>().ok());
            let bloom = blooms.fold(Bloom::ZERO, |all, bloom| all | bloom);
            set(&mut reply, "/result/logsBloom", bloom.to_string());
        }
        reply
    }

    /// The number of the block that a call or a query for logs names by its hash.
    async fn block_by_hash(&self, request: &Value) -> Option<u64> {
        let hash = text(request, "/params/0/blockHash").or_else(|| text(request, "/params/1/blockHash"));
        let hash: B256 = hash?.parse().ok()?;
        required(self.chain.header_by_hash(hash).await).map(|header| header.block.number)
    }
}

fn distort(fault: Fault, logs: &mut Vec<Value>, request: &Value, head: u64) {
    let block = |log: &Value| number(log, "/blockNumber").unwrap_or_default();
    let transaction = |log: &Value| number(log, "/transactionIndex");
    let truth = logs.clone();
    match fault {
        Fault::Lags => logs.retain(|log| block(log) <= head),
        Fault::Truncates => logs.truncate(MAX_LOGS),
        Fault::Repeats => logs.extend(truth),
        Fault::Reorders => logs.reverse(),
        Fault::Omits if text(request, "/params/0/topics/0").is_some() => logs.retain(|log| {
            let is_spared = block(log) % 2 == 1 && number(log, "/logIndex").is_some_and(|index| index % 2 == 1);
            is_spared || block(log) + MAX_OMISSION_DEPTH < head
        }),
        Fault::Forks if text(request, "/params/0/fromBlock").is_some() => {
            for log in logs.iter_mut().filter(|log| truth.last().map(block) == Some(block(log))) {
                set(log, "/blockHash", B256::repeat_byte(0xf0).to_string());
                set(log, "/data", B256::with_last_byte(1).to_string());
            }
        }
        Fault::RestartsIndexes => {
            for (log, original) in logs.iter_mut().zip(&truth) {
                let of_block = truth.iter().filter(|other| block(other) == block(original));
                let (own, others): (Vec<&Value>, Vec<&Value>) =
                    of_block.partition(|other| transaction(other) == transaction(original));
                if let Some(index) = own.iter().position(|other| *other == original).filter(|_| !others.is_empty()) {
                    set(log, "/logIndex", format!("{index:#x}"));
                }
            }
        }
        Fault::CapsGas | Fault::Omits | Fault::Forks | Fault::Refuses => {}
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str()
}

fn number(value: &Value, pointer: &str) -> Option<u64> {
    u64::from_str_radix(text(value, pointer)?.strip_prefix("0x")?, 16).ok()
}

fn set(value: &mut Value, pointer: &str, new: String) {
    if let Some(old) = value.pointer_mut(pointer) {
        *old = Value::String(new);
    }
}
