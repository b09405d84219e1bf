//! Connects a running node to the source chains in `[[avs.chain]]`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::ethereum::LazyChain;
use eigenshift_chain::{Chain, Endpoints, Error};
use eigenshift_env::Env;
use eigenshift_node::NodeError;
use futures::future::try_join_all;

use crate::config::{AvsConfig, ChainConfig};

/// How long an AVS waits for the first reply of its source chains. A source chain that is down must not delay the AVS's other work.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the AVS's source chains by id. Fails if an endpoint serves another chain. An endpoint that is down is retried in the background.
pub(crate) async fn connect(
    avs: &AvsConfig,
    endpoints: &Endpoints,
    env: &Env,
) -> Result<BTreeMap<u64, Arc<dyn Chain>>, NodeError> {
    let mut connecting = Vec::new();
    for chain in &avs.chains {
        connecting.push(connect_one(avs, chain, endpoints, env));
    }
    Ok(try_join_all(connecting).await?.into_iter().map(|chain| (chain.chain_id(), chain)).collect())
}

async fn connect_one(
    avs: &AvsConfig,
    chain: &ChainConfig,
    endpoints: &Endpoints,
    env: &Env,
) -> Result<Arc<dyn Chain>, NodeError> {
    let failed = |error: Error| NodeError::Chain(format!("{}: [[avs.chain]] {}: {error}", avs.id, chain.id));
    let (url, options) = tokio::task::block_in_place(|| avs.connection(&chain.rpc, Some(chain.id))).map_err(failed)?;
    let endpoints = endpoints.clone();
    let task_env = env.clone();
    let lazy = LazyChain::start(chain.id, env, move || {
        let endpoints = endpoints.clone();
        let url = url.clone();
        let options = options.clone();
        let env = task_env.clone();
        async move {
            let connected: Arc<dyn Chain> = Arc::new(endpoints.connect(&url, options, &env).await?);
            // Another AVS may live on this chain and share the connection, so this one gets only a plugin's share of it.
            Ok::<Arc<dyn Chain>, Error>(connected.for_plugin().unwrap_or(connected))
        }
    });
    if let Some(Err(error @ Error::WrongChain { .. })) = env.timeout(FIRST_REPLY_TIMEOUT, lazy.attempted()).await {
        return Err(failed(error));
    }
    Ok(Arc::new(lazy))
}
