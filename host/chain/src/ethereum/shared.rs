//! Share connections to endpoints: most AVSs of a node are on the same chain.

use std::sync::{Arc, Weak};

use eigenshift_env::Env;
use parking_lot::Mutex;

use super::{Connection, EthereumChain, EthereumOptions, RpcUrl};
use crate::Error;

/// The connections of a node. Clones are cheap and share the connections.
#[derive(Clone, Default)]
pub struct Endpoints(Arc<Mutex<Vec<Arc<Endpoint>>>>);

struct Endpoint {
    url: RpcUrl,
    options: EthereumOptions,
    /// The first caller holds the lock while it connects. The others wait, and use its connection.
    connection: tokio::sync::Mutex<Weak<Connection>>,
}

impl Endpoints {
    /// Returns the existing connection with this URL and these options, or opens one. All users of a connection share its polling and the
    /// limits in `options`, except that each has its own `max_fee_per_gas`.
    #[eigenshift_env::boxed]
    pub async fn connect(&self, url: &RpcUrl, options: EthereumOptions, env: &Env) -> Result<EthereumChain, Error> {
        let endpoint = self.endpoint(url, EthereumOptions { max_fee_per_gas: 0, ..options.clone() });
        let mut connection = endpoint.connection.lock().await;
        if let Some(known) = connection.upgrade() {
            known.refresh_head().await;
            return Ok(EthereumChain::handle(&known, options.max_fee_per_gas));
        }
        let connected = EthereumChain::connect(url, options, env).await?;
        *connection = Arc::downgrade(&connected.connection);
        Ok(connected)
    }

    fn endpoint(&self, url: &RpcUrl, options: EthereumOptions) -> Arc<Endpoint> {
        let mut known = self.0.lock();
        // Keep an endpoint while a caller is connecting to it or still uses its connection.
        known.retain(|endpoint| {
            let is_used = endpoint.connection.try_lock().is_ok_and(|connection| connection.strong_count() > 0);
            is_used || Arc::strong_count(endpoint) > 1
        });
        if let Some(same) = known.iter().find(|endpoint| endpoint.url == *url && endpoint.options == options) {
            return Arc::clone(same);
        }
        let endpoint = Arc::new(Endpoint { url: url.clone(), options, connection: tokio::sync::Mutex::default() });
        known.push(Arc::clone(&endpoint));
        endpoint
    }
}
