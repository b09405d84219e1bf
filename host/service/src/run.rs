//! Starts a node from its configuration file.
//!
//! `files` reads what an AVS's section names, and `avs` turns the section into the AVS's options. `secrets` rereads secrets.
//! `start_block` chooses where a new cluster starts to read events.

mod avs;
mod files;
mod secrets;
mod start_block;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Endpoints;
use eigenshift_consensus::Timing;
use eigenshift_engine::{AvsHandle, Timeouts};
use eigenshift_env::Env;
use eigenshift_node::{Logs, Node, NodeError, NodeOptions, PluginHost, Snapshots};
use eigenshift_plugin::Compiler;
use eigenshift_types::AvsId;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub(crate) use self::avs::own_hosts;
use self::avs::{ConfigSource, SharedContext, avs_setup, invalid};
pub(crate) use self::files::AvsFiles;
use crate::applications::{self, Reloader};
use crate::config::{self, AvsConfig, Config, NodeConfig, has_run};
use crate::{ServiceError, channel};

/// A timeout that the operator has set is a lower bound. The node shortens one that equals its default, so it must differ.
fn lower_bound(configured: Option<Duration>, default: Duration) -> Duration {
    match configured {
        Some(timeout) if timeout == default => default + Duration::from_millis(1),
        timeout => timeout.unwrap_or(default),
    }
}

fn node_options(config: &NodeConfig, compiler: Compiler, logs: Logs) -> NodeOptions {
    let timing = Timing::default();
    let timeouts = Timeouts::default();
    let election = lower_bound(config.election.map(|span| span.0), timing.election_min);
    NodeOptions {
        data_dir: config.data_dir.clone(),
        raft: config.raft,
        http: config.http,
        admin: config.admin,
        raft_url: config.raft_url.clone(),
        http_url: config.http_url.clone(),
        insecure_dev: config.insecure_dev,
        plugins: PluginHost::Own(compiler),
        snapshots: Snapshots::default(),
        timing: Timing {
            heartbeat: config.heartbeat.map_or(timing.heartbeat, |span| span.0),
            election_min: election,
            election_max: election * 2,
        },
        timeouts: Timeouts {
            down_after: lower_bound(config.down_after.map(|span| span.0), timeouts.down_after),
            replace_after: config.replace_after.map_or(timeouts.replace_after, |span| span.0),
            ..timeouts
        },
        logs,
    }
}

/// Threads that read configurations and store the releases of channels, and how many reads may wait for them.
const READER_THREADS: usize = 1;
const READER_QUEUE_CAPACITY: usize = 16;

/// Whether an AVS failed to start. Paused and removed AVSs do not count. Nor does one that lost its membership: the node must keep
/// running so that the operator can remove it and add it again.
fn has_failed(start_results: &Result<AvsHandle, NodeError>) -> bool {
    !matches!(
        start_results,
        Ok(_)
            | Err(NodeError::Paused
                | NodeError::Left
                | NodeError::Removed { .. }
                | NodeError::LogLost { .. }
                | NodeError::Reverted { .. }
                | NodeError::Stopping)
    )
}

/// Each AVS's section, with the files that it names.
type Sections = Vec<(AvsConfig, Result<AvsFiles, ServiceError>)>;

/// Starts all AVSs at the same time. Returns the first AVS's error if all of them failed.
async fn start_all(node: Node, avss: Sections, shared: SharedContext) -> Option<NodeError> {
    let mut starts = Vec::new();
    for (avs, files) in avss {
        let id = avs.id.clone();
        let node = node.clone();
        let shared = shared.clone();
        let setup = async move { avs_setup(&avs, files.map_err(invalid)?, &shared).await };
        starts.push(async move { node.add_setup_with(&id, setup).await });
    }
    let results = join_all(starts).await;
    if results.iter().all(has_failed) { results.into_iter().next()?.err() } else { None }
}

/// A valid configuration, from which a node can start. See the [example](crate#example).
pub struct Startup {
    path: PathBuf,
    config: Config,
    bootstrap: Vec<AvsId>,
}

impl Startup {
    /// Reads and validates a configuration file. Blocks.
    pub fn read(path: &Path) -> Result<Self, ServiceError> {
        Ok(Self { path: path.to_owned(), config: config::read(path)?, bootstrap: Vec::new() })
    }

    /// Bootstraps the clusters of these AVSs instead of joining them. Do this once, on one node.
    pub fn bootstrap(self, avss: Vec<AvsId>) -> Result<Self, ServiceError> {
        if let Some(unknown) = avss.iter().find(|id| self.config.avss.iter().all(|avs| avs.id != **id)) {
            return Err(ServiceError::UnknownAvs(unknown.clone()));
        }
        if let Some(known) = avss.iter().find(|id| has_run(&self.config.node.data_dir, id)) {
            return Err(NodeError::ClusterExists(known.clone(), "this node's data directory".to_owned()).into());
        }
        Ok(Self { bootstrap: avss, ..self })
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Reads each AVS's keys, plugin and secrets. Fails only if no AVS has usable files, and creates no data directory.
    /// It logs warnings, so install the log first. Blocks: decrypting the keys takes seconds.
    pub fn open_files(self) -> Result<Opened, ServiceError> {
        for why in config::tolerated_errors(&self.path) {
            tracing::warn!("continuing despite a configuration error: {why}");
        }
        let data_dir = &self.config.node.data_dir;
        let read = |avs: &AvsConfig| (avs.clone(), AvsFiles::read_to_start(avs, data_dir));
        let mut avss: Sections = eigenshift_keys::decrypting_once(|| self.config.avss.iter().map(read).collect());
        for (avs, files) in &avss {
            for key in crate::check::known_keys(avs, files.as_ref().ok()) {
                tracing::warn!("{}: {key}", avs.id);
            }
        }
        if avss.iter().all(|(_, files)| files.is_err())
            && let Some((_, Err(why))) = avss.pop()
        {
            return Err(why);
        }
        Ok(Opened { startup: self, avss })
    }
}

/// A configuration whose keys are decrypted.
pub struct Opened {
    startup: Startup,
    avss: Sections,
}

/// A node that listens. To stop it, drop `serving`, then call [`Node::retire`] and [`Node::shutdown`].
#[must_use = "no AVS starts unless `serving` is awaited"]
#[non_exhaustive]
pub struct Running {
    pub node: Node,
    /// Starts the AVSs, and follows their channels. Completes only if all of them fail to start, or with
    /// [`ServiceError::Fatal`].
    pub serving: BoxFuture<'static, ServiceError>,
    /// `None` without `[applications]`.
    pub reloader: Option<Reloader>,
}

impl Opened {
    /// Opens the data directory and the listeners. The admin listener serves each AVS's lines from `logs`.
    #[eigenshift_env::boxed]
    pub async fn start(self, compiler: Compiler, logs: Logs) -> Result<Running, ServiceError> {
        let Self { startup: Startup { path, config, bootstrap }, avss } = self;
        let env = Env::real();
        let node = Node::start(env.clone(), node_options(&config.node, compiler, logs)).await?;
        node.set_compile_limits(config.node.compile_limits());
        node.plugin_host().set_budget(config.node.budget(node.plugin_host().budget()));
        let files = env.threads.pool("files", READER_THREADS, READER_QUEUE_CAPACITY).map_err(NodeError::Threads)?;
        let clients = match &config.applications {
            Some(section) => match applications::serve(&node, section).await {
                Ok(clients) => Some(clients),
                Err(error) => {
                    // Otherwise the node would keep its ports and its directory.
                    node.shutdown().await;
                    return Err(error);
                }
            },
            None => None,
        };
        let (starts, started) = mpsc::unbounded_channel();
        let followers =
            channel::follow_all(node.clone(), env.clone(), files.clone(), config.node.data_dir.clone(), started);
        let (upkeeps, to_keep) = mpsc::unbounded_channel();
        let upkeep = crate::upkeep::run_all(node.clone(), to_keep);
        let shared = SharedContext {
            endpoints: Endpoints::default(),
            env,
            http_url: node.http_url().to_owned(),
            own_hosts: own_hosts(node.raft_url(), node.http_url()),
            data_dir: config.node.data_dir,
            bootstrap: Arc::new(Mutex::new(bootstrap.into_iter().collect())),
            registering: Arc::default(),
            files: files.clone(),
            starts,
            upkeeps,
        };
        let source = ConfigSource { path: path.clone(), shared: shared.clone() };
        node.configured_by(Arc::new(source));
        let admin = node.admin_addr().map_or("none".to_owned(), |address| address.to_string());
        tracing::info!(raft = node.raft_url(), http = node.http_url(), admin, "listening");
        let starting = start_all(node.clone(), avss, shared);
        let mut fatal = node.fatal();
        let fatal = async move { fatal.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()) };
        let serving = async move {
            tokio::select! {
                Some(why) = starting => ServiceError::Node(why),
                // These two never complete, because the node's source holds their senders.
                () = followers => ServiceError::Node(NodeError::Stopping),
                () = upkeep => ServiceError::Node(NodeError::Stopping),
                why = fatal => ServiceError::Fatal(why.unwrap_or_default()),
            }
        };
        let reloader = clients.map(|clients| Reloader { path, files, clients });
        Ok(Running { node, serving: serving.boxed(), reloader })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_that_is_set_to_its_default_is_still_a_lower_bound() {
        let default = Timing::default().election_min;
        assert_eq!(lower_bound(None, default), default);
        assert!(lower_bound(Some(default), default) > default);
        assert_eq!(lower_bound(Some(default / 3), default), default / 3);
    }
}
