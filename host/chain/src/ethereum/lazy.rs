//! A chain whose endpoint may be down when the node starts.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256};
use async_trait::async_trait;
use eigenshift_env::{Backoff, Clock, Env};
use eigenshift_types::{BlockRef, EventLog};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::pace::Pace;
use crate::{
    Bid, Chain, Demand, EndpointStatus, Error, GasPrice, Header, LogFilter, LogQuery, Payer, Receipt, RequestCounts,
    RequestTotals, SignedTransaction, Signer, TransactionRequest,
};

const CONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// The connection, or why the last attempt failed. `None` during the first attempt.
type Attempt = Option<Result<Arc<dyn Chain>, Error>>;

/// A [`Chain`] that connects in the background, and retries until it succeeds or is dropped.
///
/// Until then, each request fails with [`Error::Unavailable`], [`Chain::silent_for`] grows, and [`Chain::heads`] holds a header of zeros.
pub struct LazyChain {
    chain_id: u64,
    attempt: watch::Receiver<Attempt>,
    heads: watch::Receiver<Header>,
    /// Waits here for the connection.
    payer: Mutex<Option<Arc<dyn Payer>>>,
    clock: Arc<dyn Clock>,
    /// Monotonic.
    started_at: Duration,
}

impl LazyChain {
    /// Starts to connect. `connect` must fail if the endpoint serves another chain than `chain_id`.
    pub fn start<F>(chain_id: u64, env: &Env, connect: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Arc<dyn Chain>, Error>> + Send + 'static,
    {
        let (attempts, attempt) = watch::channel::<Attempt>(None);
        let (head_sender, heads) =
            watch::channel(Header { block: BlockRef::default(), parent: B256::ZERO, timestamp: 0 });
        let clock = Arc::clone(&env.clock);
        env.spawn(async move {
            tokio::select! {
                biased;
                () = attempts.closed() => {}
                () = run(chain_id, connect, &attempts, &head_sender, clock.as_ref()) => {}
            }
        });
        Self {
            chain_id,
            attempt,
            heads,
            payer: Mutex::default(),
            clock: Arc::clone(&env.clock),
            started_at: env.clock.monotonic(),
        }
    }

    /// Waits until an attempt to connect has ended. Returns the error of the latest one, unless it succeeded.
    pub async fn attempted(&self) -> Result<(), Error> {
        let mut attempt = self.attempt.clone();
        let ended = attempt.wait_for(Option::is_some).await.ok().and_then(|ended| (*ended).clone());
        ended.unwrap_or_else(|| Err(still_connecting())).map(drop)
    }

    fn connected(&self) -> Result<Arc<dyn Chain>, Error> {
        match &*self.attempt.borrow() {
            Some(Ok(chain)) => {
                if let Some(payer) = self.payer.lock().take() {
                    chain.set_payer(payer);
                }
                Ok(Arc::clone(chain))
            }
            Some(Err(error @ Error::Unavailable(_))) => Err(error.clone()),
            Some(Err(error)) => Err(Error::Unavailable(error.to_string())),
            None => Err(still_connecting()),
        }
    }
}

fn still_connecting() -> Error {
    Error::Unavailable("the node is still connecting to the endpoint".to_owned())
}

/// Connects, then forwards the chain's heads to those who subscribed before.
async fn run<F>(
    chain_id: u64,
    connect: impl Fn() -> F + Send,
    attempts: &watch::Sender<Attempt>,
    heads: &watch::Sender<Header>,
    clock: &dyn Clock,
) where
    F: Future<Output = Result<Arc<dyn Chain>, Error>> + Send,
{
    let mut backoff = CONNECT_BACKOFF;
    let mut last_error = None;
    let chain = loop {
        let connecting = connect();
        let error = match connecting.await {
            Ok(chain) => break chain,
            Err(error) => error,
        };
        if last_error.as_ref() != Some(&error) {
            tracing::warn!(chain = chain_id, "cannot connect to the chain's endpoint yet: {error}");
        }
        attempts.send_replace(Some(Err(error.clone())));
        last_error = Some(error);
        clock.sleep(backoff.next_delay()).await;
    };
    if last_error.is_some() {
        tracing::info!(chain = chain_id, "connected to the chain's endpoint");
    }
    let mut newest = chain.heads();
    // A subscriber that wakes up must find the chain connected.
    attempts.send_replace(Some(Ok(chain)));
    loop {
        let head = *newest.borrow_and_update();
        heads.send_replace(head);
        if newest.changed().await.is_err() {
            // A closed channel would tell subscribers that this chain has been dropped.
            std::future::pending::<()>().await;
        }
    }
}

#[async_trait]
impl Chain for LazyChain {
    fn chain_id(&self) -> u64 {
        self.chain_id
    }

    async fn head(&self) -> Result<Header, Error> {
        self.connected()?.head().await
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.connected()?.finalized().await
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.connected()?.header_by_number(number).await
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.connected()?.header_by_hash(hash).await
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.connected()?.call(to, data, at).await
    }

    async fn call_with_gas(&self, to: Address, data: Bytes, at: B256, gas: u64) -> Result<Bytes, Error> {
        self.connected()?.call_with_gas(to, data, at, gas).await
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.connected()?.run_code(code, data, at).await
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.connected()?.logs(filter).await
    }

    async fn read_logs(&self, query: &LogQuery) -> Result<Vec<EventLog>, Error> {
        self.connected()?.read_logs(query).await
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.connected()?.transaction_count(account).await
    }

    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        self.connected()?.pending_count(account).await
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        self.connected()?.balance(account).await
    }

    async fn balance_at(&self, account: Address, at: B256) -> Result<U256, Error> {
        self.connected()?.balance_at(account, at).await
    }

    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        self.connected()?.prepare(signer, request, nonce, bump).await
    }

    async fn prepare_bid(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bid: Bid,
    ) -> Result<SignedTransaction, Error> {
        self.connected()?.prepare_bid(signer, request, nonce, bid).await
    }

    async fn gas_price(&self) -> Result<Option<GasPrice>, Error> {
        self.connected()?.gas_price().await
    }

    fn base_fee(&self) -> Option<u128> {
        self.connected().ok()?.base_fee()
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        self.connected()?.send(transaction).await
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.connected()?.receipt(tx).await
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.connected().map_or_else(|_| self.heads.clone(), |chain| chain.heads())
    }

    fn pace(&self) -> Option<Pace> {
        self.connected().ok()?.pace()
    }

    fn declare_demand(&self, demand: &Arc<Demand>) -> bool {
        self.connected().is_ok_and(|chain| chain.declare_demand(demand))
    }

    fn is_resting(&self) -> bool {
        self.connected().is_ok_and(|chain| chain.is_resting())
    }

    async fn refresh_head(&self) {
        let Ok(chain) = self.connected() else { return };
        chain.refresh_head().await;
    }

    fn max_fee_per_gas(&self) -> Option<u128> {
        self.connected().ok()?.max_fee_per_gas()
    }

    fn set_payer(&self, payer: Arc<dyn Payer>) -> bool {
        *self.payer.lock() = Some(payer);
        true
    }

    fn request_totals(&self) -> RequestTotals {
        self.connected().map(|chain| chain.request_totals()).unwrap_or_default()
    }

    fn take_requests(&self) -> RequestCounts {
        self.connected().map(|chain| chain.take_requests()).unwrap_or_default()
    }

    fn endpoints(&self) -> Vec<EndpointStatus> {
        self.connected().map(|chain| chain.endpoints()).unwrap_or_default()
    }

    fn silent_for(&self) -> Duration {
        self.connected()
            .map_or_else(|_| self.clock.monotonic().saturating_sub(self.started_at), |chain| chain.silent_for())
    }
}

#[cfg(all(test, feature = "embedded"))]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::{EmbeddedChain, EmbeddedOptions};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_chain_is_unavailable_until_its_endpoint_replies_and_early_subscribers_get_its_blocks() {
        let env = Env::real();
        let real: Arc<dyn Chain> = Arc::new(EmbeddedChain::start(EmbeddedOptions::default(), &env).unwrap());
        let wrong = Error::WrongChain { expected: real.chain_id(), found: 5 };
        let is_up = Arc::new(AtomicBool::new(false));
        let connect = {
            let real = Arc::clone(&real);
            let is_up = Arc::clone(&is_up);
            let wrong = wrong.clone();
            move || {
                std::future::ready(if is_up.load(Ordering::SeqCst) {
                    Ok(Arc::clone(&real))
                } else {
                    Err(wrong.clone())
                })
            }
        };
        let lazy = LazyChain::start(real.chain_id(), &env, connect);
        let mut heads = lazy.heads();
        let test = async {
            assert_eq!(lazy.attempted().await, Err(wrong.clone()));
            assert_eq!(lazy.head().await, Err(Error::Unavailable(wrong.to_string())));
            assert_eq!(heads.borrow().block, BlockRef::default());

            is_up.store(true, Ordering::SeqCst);
            heads.wait_for(|head| head.block != BlockRef::default()).await.unwrap();
            assert_eq!(lazy.header_by_number(0).await, real.header_by_number(0).await);
            assert_eq!(lazy.silent_for(), Duration::ZERO);

            drop(lazy);
            while heads.changed().await.is_ok() {}
        };
        env.timeout(Duration::from_secs(120), test).await.expect("it connects, and stops when it is dropped");
    }
}
