//! An alloy transport that limits and counts the requests to a chain's endpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task;
use std::time::Duration;

use alloy::rpc::json_rpc::{Id, Request, RequestPacket, ResponsePacket, RpcError, RpcSend};
use alloy::transports::{TransportError, TransportFut};
use eigenshift_env::Env;
use serde::de::DeserializeOwned;
use tower::Service;

use super::failover::{Account, Caller, Failover};
use super::permits::{Permits, Share};
use super::replies::{Reply, custom, error_of, result_of};
use super::{EthereumOptions, RpcUrl};
use crate::{Error, Payer, RequestCounts, RequestTotals};

/// Clones share the limits and the count of requests.
#[derive(Clone)]
pub(super) struct BoundedHttp {
    inner: Arc<Inner>,
    /// The plugin's share of the request permits. `None` for the node's own requests.
    share: Option<Share>,
    meter: Arc<Meter>,
    /// `None` if the requests are shared.
    account: Option<Arc<Account>>,
    /// The gas that an endpoint must grant.
    gas: Option<u64>,
}

/// Counts requests.
#[derive(Default)]
struct Meter {
    requests: AtomicU64,
    failures: AtomicU64,
    micros: AtomicU64,
}

struct Inner {
    failover: Failover,
    timeout: Duration,
    env: Env,
    /// A request holds a permit until the reply's body is complete.
    permits: Arc<Permits>,
}

impl BoundedHttp {
    pub(super) fn new(url: &RpcUrl, options: &EthereumOptions, env: &Env) -> Result<Self, Error> {
        let inner = Inner {
            failover: Failover::new(url, options, env)?,
            timeout: options.request_timeout,
            env: env.clone(),
            permits: Permits::new(options.max_in_flight),
        };
        Ok(Self { inner: Arc::new(inner), share: None, meter: Arc::default(), account: None, gas: None })
    }

    pub(super) fn failover(&self) -> &Failover {
        &self.inner.failover
    }

    /// Returns a transport that shares the limits, but has its own count of requests.
    pub(super) fn with_separate_meter(&self) -> Self {
        Self { meter: Arc::default(), ..self.clone() }
    }

    /// Returns a transport with a separate share of the permits, for one AVS's plugin.
    pub(super) fn for_plugin(&self) -> Self {
        Self { share: Some(Share::default()), ..self.clone() }
    }

    /// Returns a transport whose requests are attributed to one AVS.
    pub(super) fn for_avs(&self) -> Self {
        Self { account: Some(Arc::default()), ..self.clone() }
    }

    /// Returns a transport that uses only endpoints that grant a call this much gas.
    pub(super) fn with_gas(&self, gas: u64) -> Self {
        Self { gas: Some(gas), ..self.clone() }
    }

    pub(super) fn set_payer(&self, payer: Arc<dyn Payer>) {
        if let Some(account) = &self.account {
            *account.payer.lock() = Some(payer);
        }
    }

    /// Counts bytes as the AVS's memory until the result is dropped.
    pub(super) fn hold(&self, bytes: usize) -> Option<Box<dyn Send + Sync>> {
        let payer = self.account.as_ref()?.payer.lock().clone()?;
        Some(payer.hold(bytes as u64))
    }

    pub(super) fn take_requests(&self) -> RequestCounts {
        RequestCounts {
            own: self.account.as_ref().map_or(0, |own| own.requests.swap(0, Ordering::Relaxed)),
            shared: self.inner.failover.shared_requests.swap(0, Ordering::Relaxed),
        }
    }

    pub(super) fn totals(&self) -> RequestTotals {
        let Meter { requests, failures, micros } = self.meter.as_ref();
        RequestTotals {
            requests: requests.load(Ordering::Relaxed),
            failures: failures.load(Ordering::Relaxed),
            time: Duration::from_micros(micros.load(Ordering::Relaxed)),
        }
    }

    /// Sends a request. Also returns the index of the endpoint that has replied.
    pub(super) async fn request<P: RpcSend, T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: P,
    ) -> (usize, Result<T, TransportError>) {
        let (endpoint, reply) = match Request::new(method, Id::Number(0), params).serialize() {
            Ok(request) => self.send(&RequestPacket::Single(request)).await,
            Err(error) => (0, Err(RpcError::ser_err(error))),
        };
        let result = serde_json::from_str(result_of(&reply).unwrap_or("null"));
        let result = match error_of(&reply) {
            Some(error) => Err(RpcError::ErrorResp(error.clone())),
            None => reply.and_then(|_| result.map_err(|error| RpcError::deser_err(error, ""))),
        };
        (endpoint, result)
    }

    async fn send(&self, packet: &RequestPacket) -> (usize, Reply) {
        let Inner { failover, timeout, env, permits } = self.inner.as_ref();
        self.meter.requests.fetch_add(packet.len() as u64, Ordering::Relaxed);
        let began = env.clock.monotonic();
        let caller = Caller { account: self.account.as_deref(), is_plugin: self.share.is_some(), gas: self.gas };
        let (endpoint, reply) = match env.timeout(*timeout, permits.take(self.share.clone())).await {
            Some(_permit) => failover.request(packet, caller).await,
            None => (0, Err(custom(Error::Timeout { what: "waiting for a request permit" }))),
        };
        let took = env.clock.monotonic().saturating_sub(began);
        self.meter.micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        if reply.is_err() {
            self.meter.failures.fetch_add(packet.len() as u64, Ordering::Relaxed);
        }
        (endpoint, reply)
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
        let transport = self.clone();
        Box::pin(async move { transport.send(&packet).await.1 })
    }
}
