//! Send one request: look the name up once, check the addresses, dial one of them, return the response unchanged.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Stream;
use eigenshift_env::dial::race;
use eigenshift_types::Bytes;
use futures::future::{BoxFuture, Either, join, select};
use futures::{FutureExt, TryFutureExt};
use http::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue};
use http::{Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsConnector;
use wasmtime_wasi_http::{DEFAULT_FORBIDDEN_HEADERS, Error, RequestOptions, WasiBody};

use super::Client;
use super::tls::server_name;
use super::wire::{Cut, Limited, Metered, Why};
use crate::egress::{Denied, Host, Policy, Scheme, Target, filter};
use crate::manifest::Http;

const MAX_REQUEST_HEADERS: usize = 64;
const MAX_REQUEST_HEADER_BYTES: usize = 32 * 1024;
const MAX_RESPONSE_HEADERS: usize = 100;
const MAX_RESPONSE_HEAD_BYTES: usize = 64 * 1024;
/// Addresses of one look-up that are checked; the others are ignored.
const MAX_RESOLVED: usize = 64;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error(transparent)]
    Error(#[from] Error),
}

/// Returns the error of `wasi:http` for a denied request. The guest sees only this error. The operator's log has the
/// reason.
pub(super) fn in_wasi(denied: &Denied) -> Error {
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
    }
}

/// Whether a guest must not set this header. Such headers concern the connection or name the host: hyper and this
/// module set them.
pub(super) fn is_forbidden(name: &HeaderName) -> bool {
    DEFAULT_FORBIDDEN_HEADERS.contains(name) || [header::TE, header::TRAILER, header::EXPECT].contains(name)
}

pub(super) struct Answered {
    pub response: Response<WasiBody>,
    /// Carries the response's body: the caller has to poll it until it ends.
    pub connection: BoxFuture<'static, Result<(), Error>>,
}

pub(super) struct Exchange {
    /// The server of the request. [`Client::decide`] has allowed it.
    pub target: Target,
    pub request: Request<WasiBody>,
    pub options: RequestOptions,
    pub limits: Arc<Http>,
    /// Each open request of the call holds one permit.
    pub call_slots: Arc<Semaphore>,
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

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn tls_error(error: &std::io::Error) -> Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(_)) => Error::TlsCertificateError,
        _ => Error::TlsProtocolError,
    }
}

impl Client {
    /// Sends a request. The timeout covers everything from the wait for a free slot to the last byte of the response's
    /// body.
    pub(super) async fn send(&self, exchange: Exchange) -> Result<Answered, Failed> {
        check_head(exchange.request.headers(), &exchange.limits)?;
        let cut = Arc::new(Cut::default());
        let deadline = self.clock.sleep(exchange.limits.timeout);
        let work = pin!(self.exchange(exchange, Arc::clone(&cut)));
        match select(work, deadline).await {
            Either::Right(_) => Err(Error::HttpResponseTimeout.into()),
            Either::Left((answered, deadline)) => {
                let Answered { response, connection } = answered?;
                let connection = async move {
                    if let Either::Right(_) = select(connection, deadline).await {
                        cut.set(Why::Late);
                    }
                    Ok(())
                };
                Ok(Answered { response, connection: connection.boxed() })
            }
        }
    }

    async fn exchange(&self, exchange: Exchange, cut: Arc<Cut>) -> Result<Answered, Failed> {
        let Some(answers) = &self.policy.answers else { return self.ask(exchange, cut).await };
        let limits = Arc::clone(&exchange.limits);
        let asked = whole_request(&exchange.target, exchange.request, &limits, &cut).await?;
        if let Some(response) = answers.answer(&asked) {
            return Ok(from_memory(response, &limits)?);
        }
        if !answers.is_online() {
            return Err(Error::ConnectionRefused.into());
        }
        let request = asked.clone().map(in_memory);
        let Answered { response, connection } = self.ask(Exchange { request, ..exchange }, cut).await?;
        let (head, body) = response.into_parts();
        // The connection carries the body.
        let (body, _) = join(body.collect(), connection).await;
        let response = Response::from_parts(head, Bytes::from(body?.to_bytes()));
        answers.learn(&asked, &response);
        Ok(from_memory(response, &limits)?)
    }

    /// Sends a request over the network.
    async fn ask(&self, exchange: Exchange, cut: Arc<Cut>) -> Result<Answered, Failed> {
        let Exchange { target, request, options, limits, call_slots } = exchange;
        let permits = [acquire(&call_slots).await?, acquire(&self.slots).await?];
        let connecting = self.connect(&target, &limits, &cut);
        let stream = self.within(options.connect_timeout, Error::ConnectionTimeout, connecting).await?;
        let answering = converse(stream, to_origin(&target, request)?, &limits, &cut, permits).map_err(Failed::from);
        self.within(options.first_byte_timeout, Error::ConnectionReadTimeout, answering).await
    }

    /// Runs a step, and fails with `late` when it takes longer than the guest's own timeout for this step.
    async fn within<T>(
        &self,
        timeout: Option<Duration>,
        late: Error,
        step: impl Future<Output = Result<T, Failed>> + Send,
    ) -> Result<T, Failed> {
        let Some(timeout) = timeout else { return step.await };
        match select(pin!(step), self.clock.sleep(timeout)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(late.into()),
        }
    }

    async fn resolve(&self, name: &str, port: u16) -> Result<Vec<IpAddr>, Error> {
        let permit = acquire(&self.lookups).await?;
        let lookup = self.net.resolve(name, port);
        // The look-up runs in a task of its own. When the request times out, the look-up continues and keeps its
        // permit.
        let lookup = tokio::spawn(async move {
            let _permit = permit;
            lookup.await
        });
        match lookup.await {
            Ok(Ok(found)) => Ok(found.into_iter().map(|address| address.ip()).take(MAX_RESOLVED).collect()),
            _ => Err(Error::DnsError { rcode: None, info_code: None }),
        }
    }

    /// Returns the addresses behind the node's public URLs, and those of the target that are this machine's. A router
    /// in front of the node may have the public address, and the machine may have others.
    async fn own_addresses(&self, target: &Target, resolved: &[IpAddr]) -> Vec<IpAddr> {
        let mut own: Vec<IpAddr> = match &target.host {
            Host::Address(address) => vec![*address],
            Host::Name(_) => resolved.iter().map(IpAddr::to_canonical).collect(),
        };
        own.retain(|address| self.net.is_own(*address));
        for host in &self.policy.own_hosts {
            match host {
                Host::Address(address) => own.push(*address),
                Host::Name(name) => own.extend(self.resolve(name, target.port).await.unwrap_or_default()),
            }
        }
        own
    }

    /// Connects to one of the checked addresses. A proxy gets the address, too: it could resolve the name to a blocked one.
    async fn dial(&self, target: &Target, addresses: Vec<SocketAddr>) -> Result<Box<dyn Stream>, Error> {
        let url = Uri::try_from(target.url("/")).map_err(|_| Error::HttpRequestUriInvalid)?;
        let net = self.net.as_ref();
        let clock = self.clock.as_ref();
        let connected = match self.policy.proxies.of(&url) {
            Some(proxy) => {
                let tunnel = |address: SocketAddr| async move {
                    proxy.tunnel(net, clock, &address.to_string()).await.map_err(std::io::Error::other)
                };
                race(clock, addresses, tunnel).await
            }
            None => race(clock, addresses, |address| net.dial(address)).await,
        };
        connected.map_err(|error| {
            tracing::debug!(%target, "the plugin's request failed: {error}");
            Error::ConnectionRefused
        })
    }

    /// Looks the host up, checks the addresses and connects to one of them.
    async fn connect(&self, target: &Target, limits: &Http, cut: &Arc<Cut>) -> Result<Box<dyn Stream>, Failed> {
        let resolved = match &target.host {
            Host::Address(_) => Vec::new(),
            Host::Name(name) => self.resolve(name, target.port).await?,
        };
        let own = self.own_addresses(target, &resolved).await;
        let addresses = Policy { own, ..self.policy.addresses.clone() };
        let stream = self.dial(target, filter(target, &resolved, &addresses)?).await?;
        let metered = Metered::new(stream, limits.request_bytes, limits.response_bytes, Arc::clone(cut));
        if target.scheme == Scheme::Http {
            return Ok(Box::new(metered));
        }
        let roots = self.policy.roots.as_ref().ok_or(Error::ConfigurationError)?;
        let name = server_name(&target.host).ok_or(Error::HttpRequestUriInvalid)?;
        let stream = TlsConnector::from(Arc::clone(&roots.0)).connect(name, metered).await;
        Ok(Box::new(stream.map_err(|error| cut.error().unwrap_or_else(|| tls_error(&error)))?))
    }
}

async fn acquire(slots: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Error> {
    Arc::clone(slots).acquire_owned().await.map_err(|_| Error::ConnectionLimitReached)
}

/// Prepares the request for the server. The first line gets only the path and query. The `Host` header names the
/// checked target.
fn to_origin(target: &Target, mut request: Request<WasiBody>) -> Result<Request<WasiBody>, Error> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = Uri::try_from(path).map_err(|_| Error::HttpRequestUriInvalid)?;
    let host = HeaderValue::try_from(target.authority()).map_err(|_| Error::HttpRequestUriInvalid)?;
    request.headers_mut().insert(HOST, host);
    Ok(request)
}

/// Waits for a request's body. Returns the request with its full URL.
async fn whole_request(
    target: &Target,
    request: Request<WasiBody>,
    limits: &Http,
    cut: &Arc<Cut>,
) -> Result<Request<Bytes>, Error> {
    let (mut head, body) = request.into_parts();
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    head.uri = Uri::try_from(target.url(path)).map_err(|_| Error::HttpRequestUriInvalid)?;
    let body = Limited::request(body, limits.request_bytes, Arc::clone(cut)).collect().await?.to_bytes();
    Ok(Request::from_parts(head, body.into()))
}

fn in_memory(body: Bytes) -> WasiBody {
    Full::new(body.0).map_err(|never| match never {}).boxed_unsync()
}

/// Gives the guest a response that is here already.
fn from_memory(response: Response<Bytes>, limits: &Http) -> Result<Answered, Error> {
    let bytes = response.body().len() as u64;
    if bytes > limits.response_bytes {
        return Err(Error::HttpResponseBodySize(Some(bytes)));
    }
    Ok(Answered { response: response.map(in_memory), connection: std::future::ready(Ok(())).boxed() })
}

/// Sends the request over an open connection and waits for the head of the response. The connection keeps the permits
/// until it ends.
async fn converse(
    stream: Box<dyn Stream>,
    request: Request<WasiBody>,
    limits: &Http,
    cut: &Arc<Cut>,
    permits: [OwnedSemaphorePermit; 2],
) -> Result<Answered, Error> {
    let failed = |_: hyper::Error| cut.error().unwrap_or(Error::HttpProtocolError);
    let (mut sender, connection) = http1::Builder::new()
        .max_headers(MAX_RESPONSE_HEADERS)
        .max_buf_size(MAX_RESPONSE_HEAD_BYTES)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    let connection = async move {
        let _permits = permits;
        // Ignore an error here: the readers and writers of the bodies get it too, and report it.
        let _ = connection.await;
        Ok(())
    };
    let mut connection: BoxFuture<'static, Result<(), Error>> = connection.boxed();
    let request = request.map(|body| Limited::request(body, limits.request_bytes, Arc::clone(cut)));
    let (answered, connection) = match select(pin!(sender.send_request(request)), &mut connection).await {
        Either::Left((answered, _)) => (answered, connection),
        // The connection ended first. `sending` then returns at once, with a response or an error.
        Either::Right((_, sending)) => (sending.await, std::future::ready(Ok(())).boxed()),
    };
    let response = answered.map_err(failed)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::HttpUpgradeFailed);
    }
    if let Some(bytes) = content_length(response.headers()).filter(|bytes| *bytes > limits.response_bytes) {
        return Err(Error::HttpResponseBodySize(Some(bytes)));
    }
    let response = response.map(|body| Limited::response(body, limits.response_bytes, Arc::clone(cut)).boxed_unsync());
    Ok(Answered { response, connection })
}
