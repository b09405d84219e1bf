//! Send JSON-RPC over HTTP to one of several endpoints, with limits for an answer's size, for time, and for requests at the
//! same time.
//!
//! Errors never contain the URL's path, because the path may hold an access key: see [`RpcUrl`].

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task;
use std::time::Duration;

use alloy::rpc::json_rpc::{Id, Request as RpcRequest, RequestPacket, ResponsePacket, ResponsePayload, RpcError};
use alloy::transports::{TransportError, TransportErrorKind, TransportFut};
use alloy_primitives::U64;
use eigenshift_env::Clock;
use futures::future::{Either, join_all, select};
use reqwest::{Certificate, Client, ClientBuilder};
use tower::Service;

use super::convert::{BUSY, is_revert};
use super::places::{Places, Share};
use super::target::Target;
use super::{EthereumOptions, RpcUrl};
use crate::error::shortened;
use crate::{EndpointStatus, Error, RequestTotals};

/// How much older the newest block of an endpoint may be than that of another one, in seconds.
const MOST_BEHIND: u64 = 30;

/// Clones share the limits and the count of requests.
#[derive(Clone)]
pub(super) struct BoundedHttp {
    inner: Arc<Inner>,
    /// The AVS whose plugin sends the requests. None for the host.
    share: Option<Share>,
    meter: Arc<Meter>,
}

/// Counts requests.
#[derive(Default)]
struct Meter {
    requests: AtomicU64,
    failures: AtomicU64,
    micros: AtomicU64,
}

/// An endpoint's newest block.
struct Head {
    number: u64,
    /// In seconds since 1970.
    time: u64,
}

struct Inner {
    /// In the order of the configuration.
    targets: Vec<Target>,
    /// Place of the target that answered last.
    current: AtomicUsize,
    /// The chain that all targets must serve.
    chain_id: OnceLock<u64>,
    max_bytes: usize,
    timeout: Duration,
    clock: Arc<dyn Clock>,
    /// A request holds a place until its answer's body is complete.
    places: Arc<Places>,
}

impl BoundedHttp {
    pub(super) fn new(url: &RpcUrl, options: &EthereumOptions, clock: Arc<dyn Clock>) -> Result<Self, Error> {
        let urls = std::iter::once(url).chain(&options.fallbacks);
        let inner = Inner {
            targets: urls
                .map(|url| Ok(Target::new(client(url, options.extra_roots_pem.as_deref())?, url.clone())))
                .collect::<Result<_, Error>>()?,
            current: AtomicUsize::new(0),
            chain_id: OnceLock::new(),
            max_bytes: options.max_response_bytes,
            timeout: options.request_timeout,
            clock,
            places: Places::new(options.max_in_flight),
        };
        Ok(Self { inner: Arc::new(inner), share: None, meter: Arc::default() })
    }

    /// Returns a transport that shares the limits, but has its own count of requests.
    pub(super) fn counted_apart(&self) -> Self {
        Self { meter: Arc::default(), ..self.clone() }
    }

    /// Returns a transport for the plugin of one more AVS.
    pub(super) fn for_plugin(&self) -> Self {
        Self { share: Some(Share::default()), ..self.clone() }
    }

    /// Sets the chain that the current target serves. From now on, a target of another chain is not used.
    pub(super) fn expect_chain(&self, chain_id: u64) {
        let _ = self.inner.chain_id.set(chain_id);
        if let Some(target) = self.inner.targets.get(self.inner.current.load(Ordering::Relaxed)) {
            target.checked.store(true, Ordering::Relaxed);
        }
    }

    /// Asks several endpoints for their newest blocks. Those that are behind are used last until the next look. If no block comes for
    /// longer than usual (`is_late`), an endpoint is behind as soon as it lacks one.
    pub(super) async fn compare_heads(&self, is_late: bool) {
        let Inner { targets, clock, timeout, .. } = self.inner.as_ref();
        if targets.len() < 2 {
            return;
        }
        let heads = join_all(targets.iter().map(async |target| {
            let head = match select(Box::pin(self.inner.newest(target)), clock.sleep(*timeout)).await {
                Either::Left((head, _)) => head,
                Either::Right(_) => Err(custom(Error::Timeout { what: "the endpoint's answer" })),
            };
            head.inspect_err(|why| target.failed(clock.monotonic(), why)).ok()
        }));
        let heads = heads.await;
        // A block of the future proves nothing.
        let latest = clock.unix_ms() / 1000 + MOST_BEHIND;
        let known = heads.iter().flatten().filter(|head| head.time <= latest);
        let Some(newest) = known.max_by_key(|head| (head.time, head.number)) else { return };
        for (target, head) in targets.iter().zip(&heads) {
            if let Some(head) = head {
                let seconds = newest.time.saturating_sub(head.time);
                let is_behind = seconds > MOST_BEHIND || (is_late && head.number < newest.number);
                target.compared(is_behind.then_some(seconds));
            }
        }
    }

    /// Asks each endpoint again which chain it serves, before its next request.
    pub(super) fn doubt_chain(&self) {
        self.inner.targets.iter().for_each(|target| target.checked.store(false, Ordering::Relaxed));
    }

    pub(super) fn endpoints(&self) -> Vec<EndpointStatus> {
        let now = self.inner.clock.monotonic();
        self.inner.targets.iter().map(|target| target.status(now)).collect()
    }

    pub(super) fn totals(&self) -> RequestTotals {
        let Meter { requests, failures, micros } = self.meter.as_ref();
        RequestTotals {
            requests: requests.load(Ordering::Relaxed),
            failures: failures.load(Ordering::Relaxed),
            time: Duration::from_micros(micros.load(Ordering::Relaxed)),
        }
    }
}

fn client(url: &RpcUrl, extra_roots_pem: Option<&str>) -> Result<Client, Error> {
    let extra = match extra_roots_pem {
        Some(pem) => Certificate::from_pem_bundle(pem.as_bytes())
            .map_err(|error| Error::InvalidInput(format!("extra_roots_pem: {error}")))?,
        None => Vec::new(),
    };
    client_builder(url, extra).build().map_err(|error| Error::InvalidInput(format!("TLS set-up: {}", causes(&error))))
}

/// Prepares a client that talks to `url` only. It trusts the `extra` root certificates besides those of the system.
pub(crate) fn client_builder(url: &RpcUrl, extra: Vec<Certificate>) -> ClientBuilder {
    // reqwest uses the TLS provider of the process. An error means that the process has one already.
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but it is the only provider in this build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let builder = Client::builder()
        // A redirect could make the node send requests into its own network.
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .tls_version_min(reqwest::tls::Version::TLS_1_2);
    if url.is_https() {
        builder.tls_certs_merge(extra)
    } else {
        // An `http` URL needs no root certificates, so do not read those of the system.
        builder.tls_certs_only(extra)
    }
}

/// Returns the text of an error, followed by the texts of its causes. reqwest's own text is only "error sending
/// request".
pub(crate) fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    shortened(&text)
}

impl Inner {
    /// Waits for a place. Then asks one target after the other, until one has an answer.
    async fn request(&self, packet: &RequestPacket, share: Option<Share>) -> Result<ResponsePacket, TransportError> {
        let is_plugin = share.is_some();
        let _place = match select(Box::pin(self.places.take(share)), self.clock.sleep(self.timeout)).await {
            Either::Left((place, _)) => place,
            Either::Right(_) => return Err(custom(Error::Timeout { what: "the requests before this one" })),
        };
        let limit = self.timeout / u32::try_from(self.targets.len()).unwrap_or(u32::MAX);
        let method = packet.method_names().next().unwrap_or_default();
        let now = self.clock.monotonic();
        let mut order: Vec<(usize, &Target)> = self.targets.iter().enumerate().collect();
        order.sort_by_cached_key(|(_, target)| target.turn(method, now));
        // Those that were overloaded, or whose plan is used up, while another one was not.
        let mut busy: Vec<(&Target, String)> = Vec::new();
        let mut best = (Worth::Nothing, Err(TransportErrorKind::backend_gone()));
        for (at, target) in order {
            let answer = match select(Box::pin(self.ask_checked(target, packet)), self.clock.sleep(limit)).await {
                Either::Left((answer, _)) => answer,
                Either::Right(_) => Err(custom(Error::Timeout { what: "the endpoint's answer" })),
            };
            let worth = worth(packet, &answer);
            let now = self.clock.monotonic();
            match (&answer, refusal(&answer)) {
                (_, _) if worth == Worth::Answer => {
                    target.answered(method);
                    self.current.store(at, Ordering::Relaxed);
                    busy.iter().for_each(|(other, why)| other.failed(now, why));
                    return answer;
                }
                // A plugin's request may be slow or refused because of what it asks. That says nothing about the target.
                _ if is_plugin => {}
                (Err(why), _) if worth == Worth::Nothing => target.failed(now, why),
                (_, Some(why)) if worth == Worth::Excuse => busy.push((target, why)),
                (_, Some(why)) => target.refused(method, now, &why),
                _ => {}
            }
            if worth > best.0 || best.0 == Worth::Nothing {
                best = (worth, answer);
            }
        }
        let now = self.clock.monotonic();
        busy.iter().for_each(|(target, why)| target.refused(method, now, why));
        best.1
    }

    async fn newest(&self, target: &Target) -> Result<Head, TransportError> {
        let question = RpcRequest::new("eth_getBlockByNumber", Id::Number(0), ("latest", false));
        let question = RequestPacket::Single(question.serialize().map_err(RpcError::ser_err)?);
        let answer = self.ask_checked(target, &question).await?;
        let head = || {
            let block: serde_json::Value =
                serde_json::from_str(answer.as_single()?.payload.as_success()?.get()).ok()?;
            let field = |name| serde_json::from_value::<U64>(block.get(name)?.clone()).ok().map(|value| value.to());
            Some(Head { number: field("number")?, time: field("timestamp")? })
        };
        let refused =
            |answer: &ResponsePacket| answer.first_payload()?.as_error().map(|error| error.message.to_string());
        head().ok_or_else(|| {
            let why = refused(&answer).unwrap_or_else(|| "it has no newest block".to_owned());
            custom(Error::Unavailable(shortened(&why)))
        })
    }

    async fn ask_checked(&self, target: &Target, packet: &RequestPacket) -> Result<ResponsePacket, TransportError> {
        if let Some(expected) = self.chain_id.get().filter(|_| !target.checked.load(Ordering::Relaxed)) {
            let question =
                RpcRequest::new("eth_chainId", Id::Number(0), [(); 0]).serialize().map_err(RpcError::ser_err)?;
            let answer = self.ask(target, &RequestPacket::Single(question)).await?;
            let found = answer.as_single().and_then(|answer| answer.payload.as_success());
            // The endpoint refuses this question as it would refuse the other one.
            let Some(found) = found else { return Ok(answer) };
            let found = serde_json::from_str::<U64>(found.get()).unwrap_or_default();
            if found.to::<u64>() != *expected {
                let url = &target.url;
                tracing::warn!("the endpoint at {url} serves chain {found}, not {expected}, and is not used");
                return Err(custom(Error::Unavailable(format!("{url} serves another chain"))));
            }
            target.checked.store(true, Ordering::Relaxed);
        }
        self.ask(target, packet).await
    }

    async fn ask(&self, target: &Target, packet: &RequestPacket) -> Result<ResponsePacket, TransportError> {
        let lost = |error: reqwest::Error| custom(Error::Unavailable(causes(&error.without_url())));
        let mut response = target.client.post(target.url.whole()).json(packet).send().await.map_err(lost)?;
        let mut body = Vec::new();
        let max = self.max_bytes.saturating_mul(if is_indivisible(packet) { INDIVISIBLE } else { 1 });
        while let Some(chunk) = response.chunk().await.map_err(lost)? {
            if body.len().saturating_add(chunk.len()) > max {
                return Err(custom(Error::TooLarge { max, unit: "bytes" }));
            }
            body.extend_from_slice(&chunk);
        }
        let status = response.status();
        // With these status codes, the same request can succeed later. Ignore the body: it can hold a JSON-RPC error
        // that looks final.
        if matches!(status.as_u16(), 408 | 425 | 429 | 500..) {
            return Err(custom(Error::Unavailable(format!("HTTP status {}", status.as_u16()))));
        }
        // An answer that is not UTF-8 is no JSON either.
        let body = target.url.hide_in(String::from_utf8(body).unwrap_or_default());
        match serde_json::from_str(&body) {
            Ok(answer) => Ok(answer),
            Err(err) if status.is_success() => Err(RpcError::DeserError { err, text: String::new() }),
            Err(_) => {
                let message = "the code is the HTTP status; check the URL and its access key";
                Err(custom(Error::refused(status.as_u16().into(), message)))
            }
        }
    }
}

impl Service<RequestPacket> for BoundedHttp {
    type Response = ResponsePacket;
    type Error = TransportError;
    type Future = TransportFut<'static>;

    fn poll_ready(&mut self, _: &mut task::Context<'_>) -> task::Poll<Result<(), TransportError>> {
        task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, packet: RequestPacket) -> Self::Future {
        self.meter.requests.fetch_add(packet.len() as u64, Ordering::Relaxed);
        let (inner, share, meter) = (Arc::clone(&self.inner), self.share.clone(), Arc::clone(&self.meter));
        Box::pin(async move {
            let began = inner.clock.monotonic();
            let answer = inner.request(&packet, share).await;
            let took = inner.clock.monotonic().saturating_sub(began);
            meter.micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
            if answer.is_err() {
                meter.failures.fetch_add(packet.len() as u64, Ordering::Relaxed);
            }
            answer
        })
    }
}

/// Carries an error of this crate through alloy. [`exchange_error`] takes it out again.
fn custom(error: Error) -> TransportError {
    TransportErrorKind::custom(error)
}

/// What an endpoint's answer is worth. Others are asked for a better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Worth {
    /// The endpoint gave no answer, or one that is no JSON-RPC.
    Nothing,
    /// It is overloaded, its plan is used up, or it does not have the block.
    Excuse,
    /// It refuses the request. Another one may have other limits, or keep older states.
    Refusal,
    /// A result, or a revert.
    Answer,
}

/// By this factor, the reply to a request that cannot be split may exceed the limit. By default that is 64 MiB, or 100,000 events.
const INDIVISIBLE: usize = 8;

/// Whether a request asks for the events of one block or of one transaction. Anybody can fill either with events.
fn is_indivisible(packet: &RequestPacket) -> bool {
    let Some(request) = packet.as_single() else { return false };
    let is_one_block = || {
        let [filter]: [serde_json::Value; 1] = serde_json::from_str(request.params()?.get()).ok()?;
        Some(filter.get("fromBlock")? == filter.get("toBlock")?)
    };
    request.method() == "eth_getTransactionReceipt"
        || (request.method() == "eth_getLogs" && is_one_block() == Some(true))
}

/// An endpoint's words if it refuses a request.
fn refusal(answer: &Result<ResponsePacket, TransportError>) -> Option<String> {
    match answer {
        Ok(answer) => answer.first_payload()?.as_error().map(|error| error.message.to_string()),
        Err(error) => is_about_request(error).then(|| error.to_string()),
    }
}

fn worth(packet: &RequestPacket, answer: &Result<ResponsePacket, TransportError>) -> Worth {
    let payload = match answer {
        Ok(answer) => answer.first_payload(),
        Err(error) if is_about_request(error) => return Worth::Refusal,
        Err(_) => return Worth::Nothing,
    };
    match payload {
        Some(ResponsePayload::Success(result)) => {
            // A transaction may be unknown everywhere. Nothing else that the node asks for is.
            let may_be_unknown = packet.method_names().any(|method| method.starts_with("eth_getTransaction"));
            if result.get() == "null" && !may_be_unknown { Worth::Excuse } else { Worth::Answer }
        }
        Some(ResponsePayload::Failure(error)) if is_revert(error) => Worth::Answer,
        Some(ResponsePayload::Failure(error)) if BUSY.contains(&error.code) => Worth::Excuse,
        Some(ResponsePayload::Failure(_)) => Worth::Refusal,
        None => Worth::Nothing,
    }
}

/// Whether the endpoint has read the request, and refuses it or has too long an answer.
pub(super) fn is_about_request(error: &TransportError) -> bool {
    match error {
        RpcError::ErrorResp(_) => true,
        RpcError::Transport(TransportErrorKind::Custom(source)) => {
            matches!(source.downcast_ref::<Error>(), Some(Error::TooLarge { .. }))
        }
        _ => false,
    }
}

pub(super) fn exchange_error(kind: TransportErrorKind) -> Error {
    match kind {
        TransportErrorKind::Custom(source) => match source.downcast::<Error>() {
            Ok(error) => *error,
            Err(other) => Error::Unavailable(shortened(&other.to_string())),
        },
        other => Error::Unavailable(shortened(&other.to_string())),
    }
}
