//! The methods that wasmtime calls for each HTTP request of a guest.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use eigenshift_types::logic::CallError;
use http::Request;
use http_body_util::BodyExt;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::{Error, ForbiddenHeaderFilter, RequestOptions, Result, WasiBody, WasiHttpHooks};

use super::Client;
use super::send::{CallRequests, Exchange, SendError, StreamingResponse, is_forbidden, to_wasi_error};
use crate::capability::ErrorHint;
use crate::capability::secrets::Redactor;
use crate::egress::Denied;
use crate::manifest::{Http, Import};
use crate::usage::Totals;

/// Maximum size of one write to a request body. The host buffers up to three writes until the request is sent.
const CHUNK_BYTES: usize = 16 * 1024;
/// The buffers of one connection, for TLS, HTTP and gzip. A response body is never held whole.
const CONNECTION_BYTES: u64 = 256 * 1024;

/// What one call needs to send requests.
#[derive(Clone)]
pub(crate) struct Access {
    pub client: Arc<Client>,
    pub limits: Arc<Http>,
    /// The manifest's limits, which the operator may have lowered to `limits`.
    pub declared: Arc<Http>,
    /// Name of the bundle, for the log.
    pub plugin: Arc<str>,
    pub redactor: Arc<Redactor>,
    pub totals: Arc<Totals>,
    /// Requests that an earlier attempt of the call has sent.
    pub sent: u32,
    pub hint: ErrorHint,
}

impl Access {
    /// The most that the host buffers for the open requests of one call.
    pub(crate) fn buffer_bytes(&self) -> u64 {
        let requests = self.limits.concurrency.min(self.limits.requests_per_call);
        u64::from(requests) * (self.limits.request_bytes + CONNECTION_BYTES)
    }

    /// Counts and logs a refused request, and returns the error for the guest.
    fn explain(&self, failure: SendError) -> Error {
        let why = failure.to_string();
        match failure {
            SendError::Denied(denied) | SendError::Redirect(denied) => {
                self.totals.http_refused.fetch_add(1, Ordering::Relaxed);
                self.record_denial(&denied, &why);
                to_wasi_error(&denied)
            }
            SendError::Error(error) => self.record_body_error(error),
        }
    }

    /// Records the reason if this host ended the exchange.
    fn record_body_error(&self, error: Error) -> Error {
        let denied = match error {
            Error::HttpRequestBodySize(_) => Denied::RequestSize(self.limits.request_bytes),
            Error::HttpResponseBodySize(_) => Denied::ResponseSize(self.limits.response_bytes),
            Error::HttpResponseContentCoding(_) => Denied::Gzip,
            Error::HttpResponseTimeout if self.limits.timeout < self.declared.timeout => {
                let why = "a request exceeded the operator's `http-timeout`, which is below that in avs.toml";
                self.hint.fail_locally(CallError::Internal(why.to_owned()));
                return error;
            }
            Error::ConfigurationError => {
                self.hint.fail_locally(CallError::Internal("this node has no root certificates for https".to_owned()));
                return error;
            }
            _ => return error,
        };
        self.record_denial(&denied, &denied.to_string());
        error
    }

    /// Whether a node that grants all that the manifest asks for would have allowed the request.
    fn is_operator_policy(&self, denied: &Denied) -> bool {
        match denied {
            Denied::NotGranted(_) | Denied::AddressBlocked { .. } => true,
            Denied::RequestSize(max) => *max < self.declared.request_bytes,
            Denied::ResponseSize(max) => *max < self.declared.response_bytes,
            _ => false,
        }
    }

    fn record_denial(&self, denied: &Denied, why: &str) {
        let code = denied.code();
        let why = self.redactor.text(why);
        if let Some(answers) = &self.client.policy.answers {
            answers.denied(&why);
        }
        self.hint.set(&why);
        let plugin = &*self.plugin;
        tracing::debug!(target: "eigenshift_plugin::egress", plugin, code, "request refused: {why}");
        if self.is_operator_policy(denied) {
            // The engine reads the diagnosis from this tag.
            self.hint.fail_locally(CallError::Internal(format!("missing-configuration: {code}: {why}")));
        } else if matches!(denied, Denied::TooMany(_)) && self.sent > 0 {
            self.hint.fail_on_inherited_quota("`http.requests-per-call`");
        }
    }
}

/// Handles the HTTP requests of one plugin call. If `access` is `None`, every request is denied.
pub(crate) struct Hooks {
    access: Option<(Access, Arc<CallRequests>)>,
    hint: ErrorHint,
}

impl Hooks {
    pub(crate) fn new(access: Option<Access>, hint: ErrorHint) -> Self {
        let access = access.map(|access| {
            let call = CallRequests::new(&access.limits, access.sent, Arc::clone(&access.totals), hint.clone());
            (access, Arc::new(call))
        });
        Self { access, hint }
    }

    pub(crate) fn denies_all(&self) -> bool {
        self.access.is_none()
    }

    /// Returns how many requests the call has sent. Some may still be in flight.
    pub(crate) fn sent(&self) -> u32 {
        self.access.as_ref().map_or(0, |(_, call)| call.sent())
    }
}

/// Drives the connection that delivers the response body. wasmtime polls it while the guest reads.
type Connection = Box<dyn Future<Output = Result<()>> + Send>;
/// A request in flight. Resolves once the response headers have arrived.
type ResponseFuture = Box<dyn Future<Output = Result<(http::Response<WasiBody>, Connection)>> + Send>;

fn fail(error: Error) -> ResponseFuture {
    Box::new(std::future::ready(Err(error)))
}

impl WasiHttpHooks for Hooks {
    fn forbidden_header_filter(&mut self) -> ForbiddenHeaderFilter {
        Arc::new(is_forbidden)
    }

    fn set_host_header(&mut self) -> bool {
        // The module `send` sets the `Host` header, to the target that was checked.
        false
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        CHUNK_BYTES
    }

    fn p2_error_from_hyper(&mut self, _: &hyper::Error) -> ErrorCode {
        // The error's text is dropped: it may contain what a guest sent.
        ErrorCode::HttpProtocolError
    }

    fn send_request(
        &mut self,
        request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _processed: Box<dyn Future<Output = Result<()>> + Send>,
    ) -> ResponseFuture {
        let Some((access, call)) = &self.access else {
            self.hint.set_denied(Import::Http);
            return fail(Error::HttpRequestDenied);
        };
        if let Err(denied) = call.count(&access.limits) {
            return fail(access.explain(denied.into()));
        }
        let method = request.method().as_str();
        let url = request.uri().to_string();
        let target = match access.client.decide(&access.limits, method, &url) {
            Ok(target) => target,
            Err(denied) => return fail(access.explain(denied.into())),
        };
        let exchange = Exchange {
            target,
            request,
            options: options.unwrap_or_default(),
            limits: Arc::clone(&access.limits),
            call: Arc::clone(call),
            redactor: Arc::clone(&access.redactor),
        };
        let access = access.clone();
        let sending = async move {
            let outcome = access.client.send(exchange).await;
            let StreamingResponse { response, connection } = match outcome {
                Ok(outcome) => outcome,
                Err(failure) => return Err(access.explain(failure)),
            };
            let response =
                response.map(|body| body.map_err(move |error| access.record_body_error(error)).boxed_unsync());
            Ok((response, Box::new(connection) as Connection))
        };
        Box::new(sending)
    }
}
