//! Send one request: resolve the name once, check the addresses, dial one of them, and return the response.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use eigenshift_env::Stream;
use eigenshift_types::Bytes;
use eigenshift_types::logic::CallError;
use futures::future::{BoxFuture, Either, select, try_join};
use futures::{FutureExt, TryFutureExt};
use http::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsConnector;
use wasmtime_wasi_http::{DEFAULT_FORBIDDEN_HEADERS, Error, RequestOptions, WasiBody};

use super::reach::{LocalFailure, Suspect};
use super::redirect::{Hop, Redirect};
use super::request::complete;
use super::tls::server_name;
use super::wire::{AbortReason, AbortSignal, LimitedBody, MeteredStream, content_length, in_memory};
use super::{Client, gzip};
use crate::capability::ErrorHint;
use crate::capability::secrets::Redactor;
use crate::egress::{Denied, Host, Policy, Scheme, Target, filter};
use crate::manifest::Http;
use crate::usage::Totals;

const MAX_REQUEST_HEADERS: usize = 64;
const MAX_REQUEST_HEADER_BYTES: usize = 32 * 1024;
const MAX_RESPONSE_HEADERS: usize = 100;
const MAX_RESPONSE_HEAD_BYTES: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error("a redirect was not followed: {0}")]
    Redirect(Denied),
    #[error(transparent)]
    Error(#[from] Error),
}

/// Returns the error of `wasi:http` for a denied request. The guest sees only this error. The operator's log has the
/// reason.
pub(super) fn to_wasi_error(denied: &Denied) -> Error {
    match denied {
        Denied::Method(_) | Denied::ReadsOnly(_) => Error::HttpRequestMethodInvalid,
        Denied::Url(_) | Denied::Scheme(_) | Denied::UserInfo | Denied::Host { .. } | Denied::Port(_) => {
            Error::HttpRequestUriInvalid
        }
        Denied::NotAllowed(_) | Denied::NotGranted(_) => Error::HttpRequestDenied,
        Denied::TooMany(_) => Error::ConnectionLimitReached,
        Denied::RequestSize(_) => Error::HttpRequestBodySize(None),
        Denied::ResponseSize(_) => Error::HttpResponseBodySize(None),
        Denied::AddressBlocked { .. } => Error::DestinationIpProhibited,
        Denied::NoAddress(_) => Error::DnsError { rcode: None, info_code: None },
        Denied::TooManyRedirects(_) => Error::LoopDetected,
        // `wasi:http` has no code for these, and only its catch-all carries a text.
        Denied::RedirectLocation | Denied::RedirectDowngrade(_) | Denied::RedirectSecret(_) => {
            Error::InternalError(Some(format!("{}: {denied}", denied.code())))
        }
        Denied::Gzip => Error::HttpResponseContentCoding(Some("gzip".to_owned())),
    }
}

/// Whether a guest must not set this header. These are the hop-by-hop headers and `Host`, which hyper and this module set.
pub(super) fn is_forbidden(name: &HeaderName) -> bool {
    DEFAULT_FORBIDDEN_HEADERS.contains(name) || [header::TE, header::TRAILER, header::EXPECT].contains(name)
}

pub(super) struct StreamingResponse {
    pub response: Response<WasiBody>,
    /// Delivers the response body. The caller must poll it to completion.
    pub connection: BoxFuture<'static, Result<(), Error>>,
}

pub(super) struct Exchange {
    /// The server of the request. [`Client::decide`] has allowed it.
    pub target: Target,
    pub request: Request<WasiBody>,
    pub options: RequestOptions,
    pub limits: Arc<Http>,
    pub call: Arc<CallRequests>,
    /// Finds the secrets that a redirect must not carry to another origin.
    pub redactor: Arc<Redactor>,
}

/// What the requests of one call share.
pub(super) struct CallRequests {
    /// Each open request holds one permit.
    slots: Arc<Semaphore>,
    /// Includes the redirects that were followed.
    sent: AtomicU32,
    totals: Arc<Totals>,
    hint: ErrorHint,
}

impl CallRequests {
    pub(super) fn new(limits: &Http, sent: u32, totals: Arc<Totals>, hint: ErrorHint) -> Self {
        Self { slots: Arc::new(Semaphore::new(limits.concurrency as usize)), sent: AtomicU32::new(sent), totals, hint }
    }

    pub(super) fn sent(&self) -> u32 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Counts a request, unless the call has reached its limit.
    pub(super) fn count(&self, limits: &Http) -> Result<(), Denied> {
        let max = limits.requests_per_call;
        let next = |sent: u32| (sent < max).then(|| sent + 1);
        self.sent.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).map_err(|_| Denied::TooMany(max))?;
        self.totals.http_requests.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

fn check_head(headers: &HeaderMap, limits: &Http) -> Result<(), Error> {
    // Each header takes 4 more bytes: the colon, the space and the line end.
    let size = |name: &HeaderName, value: &HeaderValue| name.as_str().len() + value.len() + 4;
    let bytes: usize = headers.iter().map(|(name, value)| size(name, value)).sum();
    if headers.len() > MAX_REQUEST_HEADERS || bytes > MAX_REQUEST_HEADER_BYTES {
        return Err(Error::HttpRequestHeaderSectionSize(u32::try_from(bytes).ok()));
    }
    if let Some(name) = headers.keys().find(|name| is_forbidden(name)) {
        let field_name = Some(name.as_str().to_owned());
        return Err(Error::HttpRequestHeaderSize { field_name, field_size: None });
    }
    match content_length(headers) {
        Some(bytes) if bytes > limits.request_bytes => Err(Error::HttpRequestBodySize(Some(bytes))),
        _ => Ok(()),
    }
}

fn tls_error(error: &std::io::Error) -> Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(_)) => Error::TlsCertificateError,
        _ => Error::TlsProtocolError,
    }
}

impl Client {
    /// Sends a request. The timeout covers everything from the end of the wait for a slot, through all redirects, to the last
    /// byte of the response's body. Only the call's deadline ends that wait, or a busy node would look like a slow service.
    pub(super) async fn send(&self, exchange: Exchange) -> Result<StreamingResponse, SendError> {
        check_head(exchange.request.headers(), &exchange.limits)?;
        // The slots also bound the number of buffered bodies.
        let permits = [acquire(&exchange.call.slots).await?, acquire(&self.slots).await?];
        let abort = Arc::new(AbortSignal::default());
        let deadline = self.clock.sleep(exchange.limits.timeout);
        let limits = Arc::clone(&exchange.limits);
        let hint = exchange.call.hint.clone();
        let suspect = Mutex::new(Suspect::Service);
        let error = match select(pin!(self.send_in_slot(exchange, Arc::clone(&abort), &suspect)), deadline).await {
            Either::Left((Ok(StreamingResponse { response, connection }), deadline)) => {
                let connection = async move {
                    let _permits = permits;
                    if let Either::Right(_) = select(connection, deadline).await {
                        abort.set(AbortReason::TimedOut);
                    }
                    Ok(())
                };
                return Ok(StreamingResponse { response, connection: connection.boxed() });
            }
            Either::Left((Err(SendError::Error(error)), _)) => error,
            Either::Left((Err(denied), _)) => return Err(denied),
            Either::Right(_) => Error::HttpResponseTimeout,
        };
        if let Some(failure) = self.blame(suspect.into_inner(), &limits).await {
            hint.fail_locally(CallError::Internal(format!("{}: {failure}", failure.code())));
        }
        Err(error.into())
    }

    /// Sends the request, and follows its redirects.
    async fn send_in_slot(
        &self,
        exchange: Exchange,
        abort: Arc<AbortSignal>,
        suspect: &Mutex<Suspect>,
    ) -> Result<StreamingResponse, SendError> {
        let Exchange { target, request, options, limits, call, redactor } = exchange;
        let (request, body) = complete(request, &limits, &abort, &*self.clock).await?;
        let mut hop = Hop::first(target, &request, body);
        self.charge(&call, suspect).await;
        let mut reply = self.exchange(&hop.target, request, &options, &limits, &abort, suspect).await?;
        let mut followed = 0;
        loop {
            let Some(redirect) = Redirect::of(&reply.response).filter(|_| limits.redirects > 0) else {
                return Ok(reply);
            };
            // This closes the connection. The body of a redirect is never read.
            drop(reply);
            if followed == limits.redirects {
                return Err(Denied::TooManyRedirects(limits.redirects).into());
            }
            followed += 1;
            hop = hop.follow(&redirect, &redactor).map_err(SendError::Redirect)?;
            call.count(&limits).map_err(SendError::Redirect)?;
            let target =
                self.decide(&limits, hop.method.as_str(), &hop.uri.to_string()).map_err(SendError::Redirect)?;
            self.charge(&call, suspect).await;
            reply = match self.exchange(&target, hop.request(), &options, &limits, &abort, suspect).await {
                Err(SendError::Denied(denied)) => return Err(SendError::Redirect(denied)),
                outcome => outcome?,
            };
        }
    }

    /// Counts a request towards the daily limit. If that fails, aborts the call and never returns. A guest that saw an
    /// error could respond with a fallback, store one for later, or reject the question.
    async fn charge(&self, call: &CallRequests, suspect: &Mutex<Suspect>) {
        *suspect.lock() = Suspect::Node(LocalFailure::Count);
        if let Err(error) = self.budget.charge().await {
            call.totals.http_refused.fetch_add(1, Ordering::Relaxed);
            call.hint.abort(CallError::Internal(error.to_string()));
            std::future::pending::<()>().await;
        }
        *suspect.lock() = Suspect::Service;
    }

    /// Gets the response to one request, from the recordings or the network.
    async fn exchange(
        &self,
        target: &Target,
        request: Request<WasiBody>,
        options: &RequestOptions,
        limits: &Http,
        abort: &Arc<AbortSignal>,
        suspect: &Mutex<Suspect>,
    ) -> Result<StreamingResponse, SendError> {
        let Some(recordings) = &self.policy.answers else {
            return self.send_over_network(target, request, options, limits, abort, suspect).await;
        };
        let buffered_request = buffer_request(target, request, limits, abort).await?;
        if let Some(response) = recordings.answer(&buffered_request) {
            return Ok(from_memory(buffered_request.method(), response, limits, abort)?);
        }
        if !recordings.is_online() {
            return Err(Error::ConnectionRefused.into());
        }
        let request = buffered_request.clone().map(|body| in_memory(body.0));
        let StreamingResponse { response, connection } =
            self.send_over_network(target, request, options, limits, abort, suspect).await?;
        let (head, body) = response.into_parts();
        // The body arrives only while the connection is polled. After an error in the body, the connection may never end.
        let (body, ()) = try_join(body.collect(), connection).await?;
        let response = Response::from_parts(head, Bytes::from(body.to_bytes()));
        recordings.learn(&buffered_request, &response);
        Ok(from_memory(buffered_request.method(), response, limits, abort)?)
    }

    /// Sends a request over the network.
    async fn send_over_network(
        &self,
        target: &Target,
        request: Request<WasiBody>,
        options: &RequestOptions,
        limits: &Http,
        abort: &Arc<AbortSignal>,
        suspect: &Mutex<Suspect>,
    ) -> Result<StreamingResponse, SendError> {
        let method = request.method().clone();
        let connect_future = self.connect(target, limits, abort, suspect);
        let stream = self.with_timeout(options.connect_timeout, Error::ConnectionTimeout, connect_future).await?;
        let response_future =
            send_on_connection(stream, to_origin_form(target, request)?, limits, abort).map_err(SendError::from);
        let StreamingResponse { mut response, connection } =
            self.with_timeout(options.first_byte_timeout, Error::ConnectionReadTimeout, response_future).await?;
        if limits.gzip && gzip::is_compressed(&method, &response) {
            // `MeteredStream` limits the compressed bytes.
            response = gzip::decompress(response);
        }
        if let Some(bytes) = content_length(response.headers()).filter(|bytes| *bytes > limits.response_bytes) {
            return Err(Error::HttpResponseBodySize(Some(bytes)).into());
        }
        Ok(StreamingResponse { response: limit_body(response, limits, abort), connection })
    }

    /// Runs a step under the timeout that the guest has set for it, if any. Fails with `on_timeout` when that expires.
    async fn with_timeout<T>(
        &self,
        timeout: Option<Duration>,
        on_timeout: Error,
        step: impl Future<Output = Result<T, SendError>> + Send,
    ) -> Result<T, SendError> {
        let Some(timeout) = timeout else { return step.await };
        match select(pin!(step), self.clock.sleep(timeout)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(on_timeout.into()),
        }
    }

    /// Returns this node's addresses: the addresses of its public URLs, plus those of the target's addresses that belong to this
    /// machine. Both are needed: behind NAT, the public address is not assigned to the machine, and the machine may have addresses that its
    /// public URLs do not mention.
    async fn own_addresses(&self, target: &Target, resolved: &[IpAddr]) -> Vec<IpAddr> {
        let mut own: Vec<IpAddr> = match &target.host {
            Host::Address(address) => vec![*address],
            Host::Name(_) => resolved.iter().map(IpAddr::to_canonical).collect(),
        };
        own.retain(|address| self.net.is_own(*address));
        for host in &self.policy.own_hosts {
            match host {
                Host::Address(address) => own.push(*address),
                Host::Name(name) => own.extend(self.start_lookup(name, false).await.await.unwrap_or_default()),
            }
        }
        own
    }

    /// Resolves the host, checks the addresses and connects to one of them.
    async fn connect(
        &self,
        target: &Target,
        limits: &Http,
        abort: &Arc<AbortSignal>,
        suspect: &Mutex<Suspect>,
    ) -> Result<Box<dyn Stream>, SendError> {
        let resolved = match &target.host {
            Host::Address(_) => Vec::new(),
            Host::Name(name) => self.resolve(name, suspect).await?,
        };
        // The next lookups are of this node's own names.
        *suspect.lock() = Suspect::Node(LocalFailure::Resolver);
        let own = self.own_addresses(target, &resolved).await;
        let addresses = Policy { own, ..self.policy.addresses.clone() };
        let stream = self.dial(target, filter(target, &resolved, &addresses)?, suspect).await?;
        let metered = MeteredStream::new(stream, limits.request_bytes, limits.response_bytes, Arc::clone(abort));
        if target.scheme == Scheme::Http {
            return Ok(Box::new(metered));
        }
        let roots = self.policy.roots.as_ref().ok_or(Error::ConfigurationError)?;
        let name = server_name(&target.host).ok_or(Error::HttpRequestUriInvalid)?;
        let stream = TlsConnector::from(Arc::clone(&roots.0)).connect(name, metered).await;
        Ok(Box::new(stream.map_err(|error| abort.error().unwrap_or_else(|| tls_error(&error)))?))
    }
}

async fn acquire(slots: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Error> {
    Arc::clone(slots).acquire_owned().await.map_err(|_| Error::ConnectionLimitReached)
}

/// Converts the request to origin form: the request line has only path and query, and `Host` names the checked target.
fn to_origin_form(target: &Target, mut request: Request<WasiBody>) -> Result<Request<WasiBody>, Error> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = Uri::try_from(path).map_err(|_| Error::HttpRequestUriInvalid)?;
    let host = HeaderValue::try_from(target.authority()).map_err(|_| Error::HttpRequestUriInvalid)?;
    request.headers_mut().insert(HOST, host);
    Ok(request)
}

/// Buffers a request's body. Returns the request with its absolute URL.
async fn buffer_request(
    target: &Target,
    request: Request<WasiBody>,
    limits: &Http,
    abort: &Arc<AbortSignal>,
) -> Result<Request<Bytes>, Error> {
    let (mut head, body) = request.into_parts();
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    head.uri = Uri::try_from(target.url(path)).map_err(|_| Error::HttpRequestUriInvalid)?;
    let body = LimitedBody::request(body, limits.request_bytes, Arc::clone(abort)).read_all().await?;
    Ok(Request::from_parts(head, body.into()))
}

fn limit_body(response: Response<WasiBody>, limits: &Http, abort: &Arc<AbortSignal>) -> Response<WasiBody> {
    response.map(|body| LimitedBody::response(body, limits.response_bytes, Arc::clone(abort)).boxed_unsync())
}

/// Wraps a buffered response for the guest.
fn from_memory(
    method: &Method,
    response: Response<Bytes>,
    limits: &Http,
    abort: &Arc<AbortSignal>,
) -> Result<StreamingResponse, Error> {
    let bytes = response.body().len() as u64;
    if bytes > limits.response_bytes {
        return Err(Error::HttpResponseBodySize(Some(bytes)));
    }
    let mut response = response.map(|body| in_memory(body.0));
    // It may have been recorded before the manifest asked for gzip.
    if limits.gzip && gzip::is_compressed(method, &response) {
        response = limit_body(gzip::decompress(response), limits, abort);
    }
    Ok(StreamingResponse { response, connection: std::future::ready(Ok(())).boxed() })
}

/// Sends the request over an open connection and waits for the head of the response.
async fn send_on_connection(
    stream: Box<dyn Stream>,
    request: Request<WasiBody>,
    limits: &Http,
    abort: &Arc<AbortSignal>,
) -> Result<StreamingResponse, Error> {
    let failed = |_: hyper::Error| abort.error().unwrap_or(Error::HttpProtocolError);
    let (mut sender, connection) = http1::Builder::new()
        .max_headers(MAX_RESPONSE_HEADERS)
        .max_buf_size(MAX_RESPONSE_HEAD_BYTES)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    let connection = async move {
        // Ignore an error here: the readers and writers of the bodies get it too, and report it.
        let _ = connection.await;
        Ok(())
    };
    let mut connection: BoxFuture<'static, Result<(), Error>> = connection.boxed();
    let request = request.map(|body| LimitedBody::request(body, limits.request_bytes, Arc::clone(abort)));
    let (outcome, connection) = match select(pin!(sender.send_request(request)), &mut connection).await {
        Either::Left((outcome, _)) => (outcome, connection),
        // The connection closed first, so `sending` resolves immediately, with a response or an error.
        Either::Right((_, sending)) => (sending.await, std::future::ready(Ok(())).boxed()),
    };
    let response = outcome.map_err(failed)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::HttpUpgradeFailed);
    }
    let abort = Arc::clone(abort);
    let incomplete = move |_: hyper::Error| abort.error().unwrap_or(Error::HttpResponseIncomplete);
    Ok(StreamingResponse { response: response.map(|body| body.map_err(incomplete).boxed_unsync()), connection })
}
