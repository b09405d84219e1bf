//! Starts and stops the destinations' tasks.

use std::net::SocketAddr;
use std::sync::Arc;

use eigenshift_chain::calls::try_call;
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::disk::Lock;
use eigenshift_env::http::serve::serve;
use eigenshift_env::proxy::{self, Proxies};
use eigenshift_env::{Env, Pool};
use eigenshift_types::Address;
use eigenshift_types::avs_base::maxCallbackGasCall;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::config::Config;
use crate::cursor::{Cursor, Owner, Store, disk_error};
use crate::destination::Home;
use crate::error::RelayError;
use crate::follow::{Follower, Plan};
use crate::metrics;
use crate::webhook::{Secret, Types};

/// A destination whose files have been read.
struct Entry {
    name: String,
    plan: Plan,
    owner: Owner,
    store: Store,
    pool: Pool,
    cursor: Option<Cursor>,
}

/// A relay that holds its data directory's lock.
pub struct Relay {
    env: Env,
    chain_id: u64,
    contract: Address,
    registry: Address,
    rpc: RpcUrl,
    fallbacks: Vec<RpcUrl>,
    metrics: Option<SocketAddr>,
    from_block: Option<u64>,
    entries: Vec<Entry>,
    lock: Box<dyn Lock>,
}

impl Relay {
    /// Locks the data directory, and reads the secrets and the cursors. Blocks.
    pub fn open(
        env: Env,
        config: Config,
        chain_id: u64,
        contract: Address,
        registry: Address,
    ) -> Result<Self, RelayError> {
        let Config { rpc, fallbacks, data_dir, metrics, from_block, webhooks, mirrors, .. } = config;
        let lock = env.disk.create_dir_all(&data_dir).and_then(|()| env.disk.lock(&data_dir));
        let lock =
            lock.map_err(|why| disk_error(&data_dir, why))?.ok_or_else(|| RelayError::Locked(data_dir.clone()))?;
        let entry = |name: String, mirror: Option<Address>, plan: Plan| -> Result<Entry, RelayError> {
            let owner = Owner { chain_id, contract, mirror };
            let store = Store::new(&env.disk, &data_dir, &name);
            let cursor = store.read()?;
            if cursor.as_ref().is_some_and(|cursor| cursor.owner != owner) {
                return Err(RelayError::ForeignCursor(store.path().to_owned()));
            }
            let pool = env.threads.pool("cursor", 1, 1).map_err(|why| disk_error(store.path(), why))?;
            Ok(Entry { name, plan, owner, store, pool, cursor })
        };
        let mut entries = Vec::new();
        for webhook in webhooks {
            let secret = Secret::read(&webhook.secret_file)?;
            entries.push(entry(webhook.name.clone(), None, Plan::Webhook(Box::new((webhook, secret))))?);
        }
        for mirror in mirrors {
            entries.push(entry(mirror.name.clone(), Some(mirror.address), Plan::Mirror(mirror))?);
        }
        Ok(Self { env, chain_id, contract, registry, rpc, fallbacks, metrics, from_block, entries, lock })
    }

    /// Delivers answers until `stop` is cancelled, or the disk fails. Other failures after the start are retried.
    #[eigenshift_env::boxed]
    pub async fn run(self, types: Arc<dyn Types>, stop: CancellationToken) -> Result<(), RelayError> {
        let Self { env, chain_id, contract, registry, rpc, fallbacks, metrics, from_block, entries, lock: _lock } =
            self;
        let Some(home) = stop.run_until_cancelled(connect(&env, &rpc, fallbacks, chain_id, contract, registry)).await
        else {
            return Ok(());
        };
        let home = home?;
        let mut followers = Vec::new();
        let mut figures = Vec::new();
        for Entry { name, plan, owner, store, pool, cursor } in entries {
            let cursor = match cursor {
                Some(cursor) => cursor,
                // Saved at once: a restart must not choose a later block.
                None => {
                    let cursor = Cursor::new(owner, first_block(&home, from_block).await?);
                    let writer = store.clone();
                    let written = pool.run(move || writer.write(&cursor).map(|()| cursor)).await;
                    written.map_err(|why| disk_error(store.path(), why))??
                }
            };
            let follower = Follower::new(home.clone(), plan, Arc::clone(&types), store, pool, cursor);
            figures.push((name.clone(), follower.figures.subscribe()));
            followers.push((name, follower));
        }
        if let Some(address) = metrics {
            let listener = env.net.listen(address).await.map_err(|why| RelayError::Listen { address, why })?;
            env.spawn(serve(env.clone(), listener, metrics::router(figures), stop.clone()));
        }
        let mut tasks = JoinSet::new();
        for (name, follower) in followers {
            tasks.spawn(follower.run(stop.clone()).instrument(tracing::error_span!("destination", name = %name)));
        }
        let mut result = Ok(());
        while let Some(ended) = tasks.join_next().await {
            stop.cancel();
            result = result.and(ended.unwrap_or(Err(RelayError::Crashed)));
        }
        result
    }
}

async fn connect(
    env: &Env,
    rpc: &RpcUrl,
    fallbacks: Vec<RpcUrl>,
    chain_id: u64,
    contract: Address,
    registry: Address,
) -> Result<Home, RelayError> {
    let proxies = Proxies::from_variables(proxy::variable).map_err(|why| Error::Unusable(why.to_string()))?;
    let options = EthereumOptions { proxies, ..EthereumOptions::default() };
    let own_options = EthereumOptions { chain_id: Some(chain_id), fallbacks, ..options.clone() };
    let chain = EthereumChain::connect(rpc, own_options, env).await?;
    let at = chain.head().await?.block.hash;
    try_call(&chain, contract, maxCallbackGasCall {}, at).await?.ok_or(RelayError::NoBase(contract))?;
    Ok(Home { env: env.clone(), chain: Arc::new(chain), contract, registry, options })
}

async fn first_block(home: &Home, configured: Option<u64>) -> Result<u64, Error> {
    if let Some(block) = configured {
        return Ok(block);
    }
    match home.chain.finalized().await {
        Err(Error::NotFinalized) => Ok(0),
        header => Ok(header?.block.number.saturating_add(1)),
    }
}
