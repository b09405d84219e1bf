//! The live phase of `eigenshift plugin test`: runs tasks once against a real chain and real HTTP servers, and adds the replies to the
//! text of `tasks.toml`.
//!
//! Nothing is judged here. A live response arrives in pieces and has more headers than its recording, so a live run uses other fuel than a
//! replay. The verdict comes from two replays of the new text, which is also what every later test reads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_plugin::{Host, Manifest};
use eigenshift_state::Map;
use eigenshift_types::{Address, B256};

use super::chain::LiveSources;
use super::contract::Contract;
use super::error::AuthorError;
use super::hosts::RecordedHosts;
use super::project::{Project, ProjectBundle};
use super::record::{append_task, record_reads};
use super::runner::{DataSources, LoadedVersion, Run};
use super::secrets::SecretValues;
use super::tasks;
use super::transaction::event_tasks;

/// Where the live phase gets its data.
pub struct Live<'a> {
    pub rpc: Option<&'a RpcUrl>,
    /// Endpoints of source chains.
    pub chain_rpcs: &'a [RpcUrl],
    pub is_online: bool,
    /// Whether recorded HTTP requests are sent again. Needs `is_online`.
    pub refreshes: bool,
    /// Only the events of this transaction run. Needs `rpc`.
    pub tx: Option<B256>,
    pub service_manager: Option<Address>,
    pub contract: Option<Arc<Contract>>,
    pub map: Option<Arc<Map>>,
    /// The secrets of the command line.
    pub secrets: &'a SecretValues,
}

pub struct Captured {
    /// `tasks.toml` with the new replies.
    pub text: String,
    /// The live run of each task, by name.
    pub runs: BTreeMap<String, Run>,
    /// The endpoint of `--rpc`.
    pub endpoint: Option<EthereumChain>,
    /// Keeps the compiled code in memory for the replays.
    _version: LoadedVersion,
}

async fn connect_sources(env: &Env, urls: &[RpcUrl], manifest: &Manifest) -> Result<LiveSources, AuthorError> {
    let mut sources = LiveSources::new();
    for url in urls {
        let chain = EthereumChain::connect(url, EthereumOptions::default(), env).await;
        let chain: Arc<dyn Chain> = Arc::new(chain.map_err(AuthorError::ChainEndpoint)?);
        let id = chain.chain_id();
        let listed = manifest.source_chain(id).ok_or(AuthorError::ChainNotListed(id))?;
        sources.insert(id, Arc::new(SourceChain::new(chain, listed.lag, listed.finalized, Arc::clone(&env.clock))));
    }
    Ok(sources)
}

/// Runs the tasks in `text`, which is the content of `path`.
pub async fn capture(
    env: &Env,
    host: &Host,
    project: &Project,
    bundle: &ProjectBundle,
    path: &Path,
    mut text: String,
    live: &Live<'_>,
) -> Result<Captured, AuthorError> {
    let endpoint = match live.rpc {
        Some(url) => {
            let chain = EthereumChain::connect(url, EthereumOptions::default(), env).await;
            Some(chain.map_err(AuthorError::Endpoint)?)
        }
        None => None,
    };
    let chain = endpoint.clone().map(|chain| Arc::new(chain) as Arc<dyn Chain>);
    let mut tasks = tasks::parse_file(path, &text)?;
    tasks.secrets.merge(live.secrets);
    let hosts = Arc::new(RecordedHosts::new(&tasks.secrets, live.is_online).refreshing(live.refreshes));
    let source_chains = connect_sources(env, live.chain_rpcs, &bundle.manifest).await?;
    let sources = DataSources {
        chain: chain.clone(),
        source_chains,
        hosts,
        contract: live.contract.clone(),
        map: live.map.clone(),
    };
    let version = LoadedVersion::load(env, host, project, bundle, &tasks, sources).await?;
    match (chain, live.tx) {
        (Some(chain), Some(tx)) => {
            let mut names = Vec::new();
            for event in event_tasks(chain.as_ref(), &version.plugin, tx, live.service_manager).await? {
                if tasks.tasks.iter().all(|task| task.name != event.name) {
                    text = append_task(&text, event.table);
                }
                names.push(event.name);
            }
            tasks = tasks::parse_file(path, &text)?;
            tasks.tasks.retain(|task| names.contains(&task.name));
        }
        (Some(chain), None) => {
            let newest = chain.head().await.map_err(AuthorError::Endpoint)?;
            tasks.tasks.iter_mut().for_each(|task| task.set_default_block(newest));
        }
        (None, _) => {}
    }
    version.encode_requests(&mut tasks).await;
    let mut runs = BTreeMap::new();
    for task in &tasks.tasks {
        let run = version.run(task).await;
        // The replay would take the events that are missing for none, and give a wrong root.
        if bundle.manifest.state.is_some() && run.lacks_chain() {
            return Err(AuthorError::StepUnread(run.why));
        }
        runs.insert(task.name.clone(), run);
    }
    let text = record_reads(&text, &tasks.tasks).map_err(|why| AuthorError::Tasks(file_error(path, why)))?;
    Ok(Captured { text, runs, endpoint, _version: version })
}
