//! An alloy transport that limits and counts the requests to a chain's endpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task;
use std::time::Duration;

use alloy::rpc::json_rpc::{RequestPacket, ResponsePacket};
use alloy::transports::{TransportError, TransportFut};
use eigenshift_env::Env;
use tower::Service;

use super::failover::Failover;
use super::permits::{Permits, Share};
use super::replies::{Reply, custom};
use super::{EthereumOptions, RpcUrl};
use crate::{Error, RequestCounts, RequestTotals};

/// Clones share the limits and the count of requests.
#[derive(Clone)]
pub(super) struct BoundedHttp {
    inner: Arc<Inner>,
    /// The plugin's share of the request permits. `None` for the node's own requests.
    share: Option<Share>,
    meter: Arc<Meter>,
    /// One AVS's requests that nobody has taken yet. `None` if the requests are shared.
    own_requests: Option<Arc<AtomicU64>>,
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
        Ok(Self { inner: Arc::new(inner), share: None, meter: Arc::default(), own_requests: None })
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
        Self { own_requests: Some(Arc::default()), ..self.clone() }
    }

    pub(super) fn take_requests(&self) -> RequestCounts {
        RequestCounts {
            own: self.own_requests.as_ref().map_or(0, |own| own.swap(0, Ordering::Relaxed)),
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
}

impl Inner {
    async fn request(&self, packet: &RequestPacket, share: Option<Share>, own_requests: Option<&AtomicU64>) -> Reply {
        let is_plugin = share.is_some();
        let permit = self.env.timeout(self.timeout, self.permits.take(share)).await;
        let _permit = permit.ok_or_else(|| custom(Error::Timeout { what: "waiting for a request permit" }))?;
        self.failover.request(packet, is_plugin, own_requests.unwrap_or(&self.failover.shared_requests)).await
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
        let inner = Arc::clone(&self.inner);
        let share = self.share.clone();
        let meter = Arc::clone(&self.meter);
        let own_requests = self.own_requests.clone();
        Box::pin(async move {
            let began = inner.env.clock.monotonic();
            let reply = inner.request(&packet, share, own_requests.as_deref()).await;
            let took = inner.env.clock.monotonic().saturating_sub(began);
            meter.micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
            if reply.is_err() {
                meter.failures.fetch_add(packet.len() as u64, Ordering::Relaxed);
            }
            reply
        })
    }
}
