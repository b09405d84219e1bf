//! Send JSON-RPC over HTTP to the best of several endpoints.
//!
//! A fallback endpoint never makes things worse. The first endpoint keeps its full timeout. Once any endpoint has replied, no request waits
//! for an endpoint that is known to be unresponsive. Failed endpoints are probed in the background.
//!
//! Errors never contain the URL's path, because the path may hold an access key: see [`RpcUrl`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use alloy::rpc::json_rpc::{
    ErrorPayload, Id, Request as RpcRequest, RequestPacket, ResponsePacket, ResponsePayload, RpcError,
};
use alloy::transports::{TransportError, TransportErrorKind};
use alloy_primitives::{Address, Bytes, U64, keccak256};
use eigenshift_env::Env;
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use super::convert::{not_json_rpc, request_error};
use super::gas::Shortfall;
use super::replies::{
    AMBIGUOUS, BLOCK_RECEIPTS, GET_LOGS, INVALID_INPUT, OVERLOADED, Reply, ReplyQuality, SEND, custom, error_of,
    is_pruned, quality, refusal, result_of,
};
use super::retention::{Doubt, Probe};
use super::target::Target;
use super::{EthereumOptions, MAX_SERVER_LAG_BLOCKS, RpcUrl};
use crate::error::{PRUNED_HISTORY, sanitize_message};
use crate::{EndpointStatus, Error, Payer};

/// How far an endpoint's head may lag behind another's.
const MAX_LAG_SECONDS: u64 = 30;

const TIMED_OUT: Error = Error::Timeout { what: "the endpoint's reply" };

/// An endpoint's newest block.
struct Head {
    number: u64,
    /// Unix seconds.
    time: u64,
}

/// The requests of one AVS.
#[derive(Default)]
pub(super) struct Account {
    /// Those that nobody has taken yet.
    pub requests: AtomicU64,
    pub payer: Mutex<Option<Arc<dyn Payer>>>,
}

/// For whom a request is sent. By default, it serves all AVSs of the connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Caller<'a> {
    pub account: Option<&'a Account>,
    /// A plugin's request may be slow or rejected through its own fault, so it never marks an endpoint as unhealthy.
    pub is_plugin: bool,
    /// The gas that the endpoint must grant.
    pub gas: Option<u64>,
}

pub(super) struct Failover {
    /// In configuration order.
    targets: Vec<Target>,
    /// Index of the target that replied last.
    current: AtomicUsize,
    /// The chain that all targets must serve.
    chain_id: OnceLock<u64>,
    /// The number of the connection's head.
    height: AtomicU64,
    /// Requests that belong to no single AVS, and that nobody has taken yet.
    pub shared_requests: AtomicU64,
    doubt: Doubt,
    max_bytes: usize,
    timeout: Duration,
    env: Env,
}

impl Failover {
    pub fn new(url: &RpcUrl, options: &EthereumOptions, env: &Env) -> Result<Self, Error> {
        let target = |url: &RpcUrl| {
            let client = url.client(env, options.extra_roots_pem.as_deref().unwrap_or_default(), &options.proxies);
            Ok(Target::new(client.map_err(|error| Error::InvalidInput(error.to_string()))?, url.clone()))
        };
        Ok(Self {
            targets: std::iter::once(url).chain(&options.fallbacks).map(target).collect::<Result<_, Error>>()?,
            current: AtomicUsize::new(0),
            chain_id: OnceLock::new(),
            height: AtomicU64::new(0),
            shared_requests: AtomicU64::new(0),
            doubt: Doubt::default(),
            max_bytes: options.max_response_bytes,
            timeout: options.request_timeout,
            env: env.clone(),
        })
    }

    /// Records the chain id of the current endpoint. From now on, endpoints that serve a different chain are not used.
    pub fn expect_chain(&self, chain_id: u64) {
        let _ = self.chain_id.set(chain_id);
        if let Some(target) = self.targets.get(self.current.load(Ordering::Relaxed)) {
            target.is_chain_id_verified.store(true, Ordering::Relaxed);
        }
    }

    /// Makes each endpoint confirm its chain id again before its next request.
    pub fn recheck_chain_id(&self) {
        self.targets.iter().for_each(|target| target.is_chain_id_verified.store(false, Ordering::Relaxed));
    }

    pub fn note_height(&self, number: u64) {
        self.height.store(number, Ordering::Relaxed);
    }

    pub fn endpoints(&self) -> Vec<EndpointStatus> {
        let now = self.now();
        self.targets.iter().map(|target| target.status(now)).collect()
    }

    fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// How long to wait for one endpoint before sending the request to the next one too (hedging).
    fn hedge_delay(&self, method: &str) -> Duration {
        // Hedge header requests sooner: they are cheap, and a node that gets no header for two seconds abandons its duties.
        if method == "eth_getBlockByNumber" { self.timeout_share() / 4 } else { self.timeout_share() }
    }

    /// One endpoint's share of the timeout.
    fn timeout_share(&self) -> Duration {
        self.timeout / u32::try_from(self.targets.len()).unwrap_or(u32::MAX)
    }

    /// Whether the backoff of any failed endpoint has elapsed.
    pub fn is_probe_due(&self) -> bool {
        self.targets.iter().any(|target| target.is_probe_due(self.now()))
    }

    /// Probes the heads of all endpoints. Lagging endpoints are used last until the next comparison. If the next block is overdue
    /// (`is_late`), missing a single block counts as lagging.
    pub async fn compare_heads(&self, is_late: bool) {
        if self.targets.len() < 2 {
            return;
        }
        let heads = join_all(self.targets.iter().map(async |target| {
            let started_at = self.now();
            let head = self.with_timeout(self.timeout, self.fetch_head(target)).await;
            match &head {
                Ok(_) => target.record_recovery(),
                Err(why) => target.record_failure(self.now(), self.now().saturating_sub(started_at), why),
            }
            head.ok()
        }));
        let heads = heads.await;
        // Ignore blocks with a future timestamp.
        let latest = self.env.clock.unix_ms() / 1000 + MAX_LAG_SECONDS;
        let known = heads.iter().flatten().filter(|head| head.time <= latest);
        let Some(newest) = known.max_by_key(|head| (head.time, head.number)) else { return };
        for (target, head) in self.targets.iter().zip(&heads) {
            if let Some(head) = head {
                let seconds = newest.time.saturating_sub(head.time);
                let is_behind = seconds > MAX_LAG_SECONDS || (is_late && head.number < newest.number);
                target.record_lag(is_behind.then_some(seconds));
            }
        }
    }

    async fn with_timeout<T>(
        &self,
        timeout: Duration,
        work: impl Future<Output = Result<T, TransportError>>,
    ) -> Result<T, TransportError> {
        self.env.timeout(timeout, work).await.unwrap_or_else(|| Err(custom(TIMED_OUT)))
    }

    /// Makes an endpoint the last choice for logs. Returns an error that names it.
    pub fn distrust(&self, endpoint: usize, why: String) -> Error {
        let Some(target) = self.targets.get(endpoint) else { return Error::malformed(why) };
        target.record_wrong_logs(self.now(), &why);
        Error::malformed(format_args!("{} {why}", target.url))
    }

    /// Returns the gas that each endpoint grants a call with the limit `wanted`.
    pub async fn granted_gas(&self, wanted: u64) -> Vec<(String, Result<u64, Error>)> {
        join_all(self.targets.iter().map(async |target| {
            let probe = Direct { failover: self, target, caller: Caller::default() };
            let granted = self.with_timeout(self.timeout, target.grants.granted(&probe, wanted, self.now())).await;
            (target.url.to_string(), granted.map_err(request_error))
        }))
        .await
    }

    /// Returns each endpoint's `web3_clientVersion`, if it serves that.
    pub async fn client_versions(&self) -> Vec<(String, Option<String>)> {
        join_all(self.targets.iter().map(async |target| {
            let direct = Direct { failover: self, target, caller: Caller::default() };
            let reply = self.with_timeout(self.timeout, direct.request("web3_clientVersion", json!([]))).await;
            (target.url.to_string(), reply.ok().and_then(|version| version.as_str().map(sanitize_message)))
        }))
        .await
    }

    /// Tries the endpoints in turn until one gives a [final](ReplyQuality::Final) reply, or else returns the best reply. Also returns the
    /// index of the reply's endpoint.
    pub async fn request(&self, packet: &RequestPacket, caller: Caller<'_>) -> (usize, Reply) {
        // Too little gas for one plugin's calls is no outage either.
        let is_plugin = caller.is_plugin || caller.gas.is_some();
        let method = packet.method_names().next().unwrap_or_default();
        let started_at = self.now();
        let mut untried: Vec<(usize, &Target)> = self.targets.iter().enumerate().collect();
        untried.sort_by_cached_key(|(_, target)| target.priority(method, started_at));
        let mut untried = untried.into_iter();
        let mut attempts = FuturesUnordered::new();
        // The targets of the running attempts, and when each began.
        let mut in_flight = BTreeMap::new();
        let mut overloaded: Vec<(&Target, String)> = Vec::new();
        // Among equal replies, the preferred endpoint wins: a misconfigured fallback must not make an outage look permanent.
        let mut best = ((ReplyQuality::NoReply, Reverse(usize::MAX)), Err(TransportErrorKind::backend_gone()));
        let logs_from = log_range(packet).map(|(from, _)| from);
        let mut pruned: Vec<Reply> = Vec::new();
        loop {
            let has_reply = best.0.0 > ReplyQuality::NoReply || !pruned.is_empty();
            if let Some((index, target)) = untried.find(|(_, target)| !(has_reply && target.is_unresponsive())) {
                let left = self.timeout.saturating_sub(self.now().saturating_sub(started_at));
                let timeout = if has_reply { self.timeout_share() } else { left.max(self.timeout_share()) };
                in_flight.insert(index, (target, self.now()));
                attempts.push(async move {
                    (index, self.with_timeout(timeout, self.send_and_disambiguate(target, packet, caller)).await)
                });
            }
            let ended = match untried.len() {
                0 => Some(attempts.next().await),
                _ => self.env.timeout(self.hedge_delay(method), attempts.next()).await,
            };
            let Some(ended) = ended else { continue };
            let Some((index, reply)) = ended else { break };
            let Some((target, sent_at)) = in_flight.remove(&index) else { break };
            let quality = quality(method, &reply);
            let now = self.now();
            match (&reply, refusal(&reply)) {
                _ if quality == ReplyQuality::Final => {
                    target.record_reply(method);
                    self.doubt.note_served(logs_from);
                    self.current.store(index, Ordering::Relaxed);
                    overloaded.iter().for_each(|(other, why)| other.record_failure(now, Duration::ZERO, why));
                    let overtaken = in_flight.values().filter(|(_, since)| !is_plugin && *since <= sent_at);
                    overtaken.for_each(|(other, _)| other.record_failure(now, self.timeout, &TIMED_OUT));
                    return (index, reply);
                }
                _ if is_plugin => {}
                (Err(why), _) if quality == ReplyQuality::NoReply => {
                    target.record_failure(now, now.saturating_sub(sent_at), why)
                }
                (_, Some(why)) if error_of(&reply).is_some_and(|error| OVERLOADED.contains(&error.code)) => {
                    overloaded.push((target, why));
                }
                // An endpoint without block overrides serves the method all the same.
                (_, Some(_)) if has_block_override(packet) => {}
                (_, Some(why)) => target.record_rejection(method, now, &why),
                _ => {}
            }
            if logs_from.is_some() && is_pruned(&reply) {
                pruned.push(reply);
            } else if (quality, Reverse(index)) > best.0 {
                best = ((quality, Reverse(index)), reply);
            }
        }
        // If no endpoint gave a better reply, the request itself may exceed a limit. So record an overload only as a rejection.
        overloaded.iter().for_each(|(target, why)| target.record_rejection(method, self.now(), why));
        // Callers skip pruned blocks, so an endpoint that failed in another way gets time to serve them.
        let is_unanimous = pruned.len() == self.targets.len();
        let ((_, Reverse(index)), best) = best;
        match pruned.into_iter().next().zip(logs_from) {
            Some((reply, from)) if is_unanimous || self.doubt.is_over(from, self.now()) => (index, reply),
            _ => (index, best),
        }
    }

    async fn fetch_head(&self, target: &Target) -> Result<Head, TransportError> {
        let request = single_request("eth_getBlockByNumber", json!(["latest", false]))?;
        let reply = Ok(self.send_with_chain_check(target, &request, Caller::default()).await?);
        let head = || {
            let block: Value = serde_json::from_str(result_of(&reply)?).ok()?;
            let field = |name| serde_json::from_value::<U64>(block.get(name)?.clone()).ok().map(|value| value.to());
            Some(Head { number: field("number")?, time: field("timestamp")? })
        };
        head().ok_or_else(|| {
            let why = refusal(&reply).unwrap_or_else(|| "it has no newest block".to_owned());
            custom(Error::Unavailable(sanitize_message(&why)))
        })
    }

    /// Sends a request. If the reply has an ambiguous error code, also sends a probe (see [`control_request`]). If the probe succeeds, the
    /// original request is at fault and not the endpoint, so the code is replaced with [`INVALID_INPUT`].
    async fn send_and_disambiguate(&self, target: &Target, packet: &RequestPacket, caller: Caller<'_>) -> Reply {
        let direct = Direct { failover: self, target, caller };
        if let Some((from, to)) = log_range(packet) {
            direct.check_height(to).await?;
            direct.check_retention(from).await?;
        }
        if let Some(gas) = caller.gas {
            direct.check_gas(gas).await?;
        }
        let mut reply = self.send_with_chain_check(target, packet, caller).await;
        if error_of(&reply).is_some_and(|error| AMBIGUOUS.contains(&error.code))
            && let Some(control) = control_request(packet)
            && result_of(&self.send(target, &control, caller).await).is_some()
            && let Ok(ResponsePacket::Single(response)) = &mut reply
            && let ResponsePayload::Failure(error) = &mut response.payload
        {
            error.code = INVALID_INPUT;
        }
        reply
    }

    async fn send_with_chain_check(&self, target: &Target, packet: &RequestPacket, caller: Caller<'_>) -> Reply {
        if let Some(expected) = self.chain_id.get().filter(|_| !target.is_chain_id_verified.load(Ordering::Relaxed)) {
            let reply = Ok(self.send(target, &single_request("eth_chainId", json!([]))?, Caller::default()).await?);
            let Some(found) = result_of(&reply) else {
                // The endpoint has not seen the request, so its error must not be reported as a rejection of the transaction.
                let is_send = packet.method_names().any(|method| method == SEND);
                let why = sanitize_message(&refusal(&reply).unwrap_or_default());
                return if is_send { Err(custom(Error::Unavailable(why))) } else { reply };
            };
            let found = serde_json::from_str::<U64>(found).unwrap_or_default();
            if found.to::<u64>() != *expected {
                let url = &target.url;
                let why = format!("{url} serves another chain: {found}, not {expected}; correct the URL");
                return Err(custom(Error::Unusable(why)));
            }
            target.is_chain_id_verified.store(true, Ordering::Relaxed);
        }
        self.send(target, packet, caller).await
    }

    async fn send(&self, target: &Target, packet: &RequestPacket, caller: Caller<'_>) -> Reply {
        let json = serde_json::to_vec(packet).map_err(RpcError::ser_err)?;
        let request = target.url.request("", Some(json)).map_err(custom)?;
        let max = self.max_bytes.saturating_mul(if is_indivisible(packet) { INDIVISIBLE_SIZE_FACTOR } else { 1 });
        let count = packet.len() as u64;
        caller.account.map_or(&self.shared_requests, |own| &own.requests).fetch_add(count, Ordering::Relaxed);
        if let Some(payer) = caller.account.and_then(|own| own.payer.lock().clone()) {
            payer.charge(count, caller.is_plugin);
        }
        let response = target.client.send(request, max).await.map_err(|error| custom(error.into()))?;
        let status = response.status();
        // A body that is not UTF-8 is not JSON either.
        let body = target.url.redact(String::from_utf8(response.into_body().into()).unwrap_or_default());
        // With these status codes, the same request can succeed later, even if the body holds an error that looks final. But
        // Nethermind refuses too many logs with status 503, and the caller must narrow its range.
        if matches!(status.as_u16(), 408 | 425 | 429 | 500..) {
            let may_narrow = status.is_server_error() && log_range(packet).is_some();
            let refusal =
                serde_json::from_str::<ResponsePacket>(&body).ok().filter(|reply| may_narrow && reply.is_error());
            return refusal.ok_or_else(|| custom(Error::Unavailable(format!("HTTP status {}", status.as_u16()))));
        }
        match serde_json::from_str(&body) {
            Ok(reply) => {
                note_height(target, packet, &reply);
                Ok(reply)
            }
            // The endpoint's status shows this error, so it must name the remedy.
            Err(err) if status.is_success() => Err(custom(not_json_rpc(&err))),
            Err(_) => {
                let message = "the code is the HTTP status; check the URL and its access key";
                Err(custom(Error::refused(status.as_u16().into(), message)))
            }
        }
    }
}

/// One endpoint, without failover.
struct Direct<'a> {
    failover: &'a Failover,
    target: &'a Target,
    caller: Caller<'a>,
}

impl Direct<'_> {
    /// Refuses a request for logs that ends beyond the endpoint's head, because the endpoint itself may return those that it has.
    async fn check_height(&self, to: u64) -> Result<(), TransportError> {
        let has_block = || self.target.height.load(Ordering::Relaxed) >= to;
        if !has_block() {
            match self.request("eth_getBlockByNumber", json!(["latest", false])).await {
                Ok(_) | Err(RpcError::ErrorResp(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let lags = || custom(Error::Unavailable(format!("{} has not synced block {to} yet", self.target.url)));
        if has_block() { Ok(()) } else { Err(lags()) }
    }

    /// Refuses a request for logs that the endpoint has pruned, because the endpoint itself may not.
    async fn check_retention(&self, from: u64) -> Result<(), TransportError> {
        let head = self.failover.height.load(Ordering::Relaxed);
        if self.target.retention.reaches(self, from, head, self.failover.now()).await? {
            return Ok(());
        }
        let message = format!("it has pruned the logs of block {from}").into();
        Err(RpcError::ErrorResp(ErrorPayload { code: PRUNED_HISTORY, message, data: None }))
    }

    async fn check_gas(&self, wanted: u64) -> Result<(), TransportError> {
        let now = self.failover.now();
        let granted = self.target.grants.granted(self, wanted, now).await?;
        if granted >= wanted {
            return Ok(());
        }
        let why = format!("it grants {granted} gas; {}", Shortfall { granted });
        self.target.record_rejection(&format!("calls with {wanted} gas"), now, &why);
        Err(custom(Error::Unavailable(format!("{} cannot run a call with {wanted} gas: {why}", self.target.url))))
    }

    async fn request(&self, method: &'static str, params: Value) -> Result<Value, TransportError> {
        let request = single_request(method, params)?;
        let reply: Reply = Ok(self.failover.send_with_chain_check(self.target, &request, self.caller).await?);
        match error_of(&reply) {
            Some(error) => Err(RpcError::ErrorResp(error.clone())),
            None => Ok(result_of(&reply).and_then(|json| serde_json::from_str::<Value>(json).ok()).unwrap_or_default()),
        }
    }
}

impl Probe for Direct<'_> {
    fn ask(&self, method: &'static str, params: Value) -> BoxFuture<'_, Result<Value, TransportError>> {
        Box::pin(self.request(method, params))
    }
}

/// Records the block that an endpoint has returned by number or tag.
fn note_height(target: &Target, packet: &RequestPacket, reply: &ResponsePacket) {
    #[derive(Deserialize)]
    struct Numbered {
        number: U64,
    }
    let Some(request) = packet.as_single().filter(|request| request.method() == "eth_getBlockByNumber") else { return };
    let block = reply.first_payload().and_then(|payload| payload.as_success());
    let Some(block) = block.and_then(|block| serde_json::from_str::<Numbered>(block.get()).ok()) else { return };
    let number: u64 = block.number.to();
    let highest = target.height.fetch_max(number, Ordering::Relaxed);
    let is_head = request.params().is_some_and(|params| params.get().contains("latest"));
    // The endpoint is syncing again.
    if is_head && highest > number.saturating_add(MAX_SERVER_LAG_BLOCKS) {
        target.height.store(number, Ordering::Relaxed);
    }
}

fn single_request(method: &'static str, params: Value) -> Result<RequestPacket, TransportError> {
    Ok(RequestPacket::Single(RpcRequest::new(method, Id::Number(0), params).serialize().map_err(RpcError::ser_err)?))
}

/// Returns a probe that succeeds if the endpoint can run calls at all, or if it already has the transaction in `packet`.
fn control_request(packet: &RequestPacket) -> Option<RequestPacket> {
    let request = packet.as_single()?;
    match request.method() {
        "eth_call" => single_request("eth_call", json!([{ "to": Address::ZERO }, "latest"])).ok(),
        SEND => {
            let [raw]: [Bytes; 1] = serde_json::from_str(request.params()?.get()).ok()?;
            single_request("eth_getTransactionByHash", json!([keccak256(raw)])).ok()
        }
        _ => None,
    }
}

/// The reply to a request that cannot be split may exceed the size limit by this factor. By default that is 64 MiB, or 100,000 events.
const INDIVISIBLE_SIZE_FACTOR: usize = 8;

/// Whether a request asks for the events of one block or of one transaction. Such a request cannot be split, and anybody can fill a block
/// or a transaction with events.
fn is_indivisible(packet: &RequestPacket) -> bool {
    packet.method_names().any(|method| matches!(method, "eth_getTransactionReceipt" | BLOCK_RECEIPTS))
        || (packet.method_names().any(|method| method == GET_LOGS)
            && log_range(packet).is_none_or(|(from, to)| from == to))
}

/// Of the methods that a node uses, only calls and estimates have a fourth parameter.
fn has_block_override(packet: &RequestPacket) -> bool {
    let params = packet.as_single().and_then(|request| request.params());
    params.is_some_and(|params| serde_json::from_str::<[Value; 4]>(params.get()).is_ok())
}

/// The first and last block of an `eth_getLogs`.
fn log_range(packet: &RequestPacket) -> Option<(u64, u64)> {
    let request = packet.as_single().filter(|request| request.method() == GET_LOGS)?;
    let [filter]: [Value; 1] = serde_json::from_str(request.params()?.get()).ok()?;
    let block = |name: &str| serde_json::from_value::<U64>(filter.get(name)?.clone()).ok();
    Some((block("fromBlock")?.to(), block("toBlock")?.to()))
}
