//! The node's side of an AVS's start and end: its directory, its supervision, and closing its files.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use eigenshift_consensus::{Group, GroupOptions, Peer, PeerBook};
use eigenshift_engine::avs::StartError;
use eigenshift_engine::guard::{Guard, GuardError, Owner};
use eigenshift_engine::{LedgerClient, Replica};
use eigenshift_env::Env;
use eigenshift_types::{AvsId, NodeId};
use tokio_util::sync::CancellationToken;

use crate::error::{NodeError, directory_error};
use crate::hosting::Slot;
use crate::identity::{self, Record};
use crate::launch::{AvsResources, BUNDLES, GUARD_FILE, KEYVALUE, LONG_ABSENCE, PAUSED_FILE, unusable_files};
use crate::node::Inner;
use crate::recovery;
use crate::reversion;

impl Inner {
    pub fn directory(&self, avs: &AvsId) -> PathBuf {
        self.options.data_dir.join("avs").join(avs.as_str())
    }

    /// Runs blocking disk I/O on the I/O pool.
    pub async fn disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Env) -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, NodeError> {
        let env = self.env.clone();
        self.io_pool.run(move || work(&env)).await.unwrap_or(Err(NodeError::Stopping))
    }

    #[eigenshift_env::boxed]
    pub async fn read_record(&self, avs: &AvsId) -> Result<Option<Record>, NodeError> {
        let directory = self.directory(avs);
        self.disk(move |env| identity::read(env, &directory)).await
    }

    #[eigenshift_env::boxed]
    pub async fn write_record(&self, avs: &AvsId, record: &Record) -> Result<(), NodeError> {
        let directory = self.directory(avs);
        let record = record.clone();
        self.disk(move |env| identity::write(env, &directory, &record)).await
    }

    /// Whether the operator has paused the AVS. This survives restarts.
    pub async fn is_paused(&self, avs: &AvsId) -> Result<bool, NodeError> {
        let path = self.directory(avs).join(PAUSED_FILE);
        self.disk(move |env| {
            let found = env.disk.read(&path, 1024).map_err(|error| directory_error(&path, &error))?;
            Ok(found.is_some())
        })
        .await
    }

    /// Persists whether an AVS is paused.
    pub async fn set_paused(&self, avs: &AvsId, paused: bool) -> Result<(), NodeError> {
        let directory = self.directory(avs);
        self.disk(move |env| {
            let path = directory.join(PAUSED_FILE);
            let failed = |error: std::io::Error| directory_error(&path, &error);
            if paused {
                env.disk.create_dir_all(&directory).map_err(failed)?;
                env.disk.write_atomic(&path, b"").map_err(failed)
            } else {
                env.disk.remove(&path).map_err(failed)
            }
        })
        .await
    }

    /// Opens the key-value store in the AVS's directory, if the operator grants one and `options` has none.
    #[cfg(feature = "wasm")]
    pub async fn open_granted_keyvalue(
        &self,
        avs: &AvsId,
        grants: &eigenshift_plugin::Grants,
        options: &mut eigenshift_plugin::TenantOptions,
    ) -> Result<(), NodeError> {
        if options.keyvalue.is_none() && grants.imports.contains(&eigenshift_plugin::Import::Keyvalue) {
            options.keyvalue = Some(self.plugins.open_keyvalue(&self.env, &self.directory(avs)).await?);
        }
        Ok(())
    }

    /// Treats a disk failure as [`Inner::watch`] does, for a key-value store that was opened after the AVS started.
    #[cfg(feature = "wasm")]
    pub fn watch_keyvalue(&self, avs: &AvsId, store: &eigenshift_plugin::KeyValueStore, ended: CancellationToken) {
        let avs = avs.clone();
        let failure = store.failure();
        let fatal = Arc::clone(&self.fatal);
        let stop = self.stop.clone();
        self.env.spawn(async move {
            tokio::select! {
                Some(why) = crate::launch::reason(failure) => drop(fatal.send_replace(Some(unusable_files(&avs, &why)))),
                () = ended.cancelled() => {}
                () = stop.cancelled() => {}
            }
        });
    }

    /// Passes the signing guard (slashing protection) from this operator's previous node on this host to the new node.
    pub async fn inherit_guard(&self, directory: &Path, record: &Record) -> Result<(), NodeError> {
        let Some(predecessor) = record.predecessor.filter(|_| !record.guarded) else { return Ok(()) };
        let path = directory.join(GUARD_FILE);
        let key = self.key.public();
        let owner = move |node: NodeId| Owner { node, key };
        let from = owner(predecessor.node);
        let to = owner(record.node);
        self.disk(move |env| match Guard::pass_on(env, &path, from, to) {
            // The previous node never signed anything.
            Err(GuardError::Missing) if !predecessor.guarded => Ok(()),
            passed => passed.map_err(|error| NodeError::Engine(StartError::Guard(error))),
        })
        .await
    }

    pub async fn start_group(&self, record: &Record, replica: &Replica) -> Result<Group, NodeError> {
        self.check_known_reversion(record).await?;
        let peers = PeerBook::default();
        let own = Peer { node: record.node, raft_url: self.urls.raft.clone(), key: self.key.public() };
        if !record.founder {
            peers.set(record.node.0, record.peers.clone());
        }
        let options = GroupOptions {
            avs: record.service.avs.clone(),
            cluster: record.cluster,
            epoch: record.epoch,
            node: record.node,
            key: Arc::clone(&self.key),
            has_voted: record.guarded,
            min_absence: (self.options.timeouts.replace_after / 2).min(LONG_ABSENCE),
            timing: self.options.timing,
            snapshot_every: self.options.snapshots.every,
            keep_logs: self.options.snapshots.keep_logs,
            peers,
        };
        let store = self.open.lock().as_ref().map(|open| open.store.clone()).ok_or(NodeError::Stopping)?;
        let group = Group::start(options, &store, &self.transport, replica.clone(), &self.env).await;
        let group = group.map_err(|error| match error {
            eigenshift_consensus::Error::LogLost(avs) => NodeError::LogLost { node: record.node, avs },
            error => error.into(),
        })?;
        if record.founder {
            match group.bootstrap(own).await {
                Ok(()) | Err(eigenshift_consensus::Error::AlreadyInitialized) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(group)
    }

    /// Returns a client with which this member reads and writes the ledger of a running group.
    pub fn ledger(&self, record: &Record, replica: &Replica, group: &Group) -> LedgerClient {
        let env = self.env.clone();
        let key = Arc::clone(&self.key);
        LedgerClient::new(replica.clone(), group.clone(), env, key, record.identity())
    }

    /// Closes an AVS's resources, so that it can be restarted.
    #[eigenshift_env::boxed]
    pub async fn close(&self, avs: &AvsId, resources: AvsResources) {
        if let Some(handle) = resources.handle {
            handle.shutdown().await;
        }
        self.totals.end_run(avs);
        if let Some(group) = resources.group {
            group.shutdown().await;
        }
        drop(resources.replica);
        #[cfg(feature = "wasm")]
        if let Some(store) = resources.bundles.and_then(|bundles| bundles.keyvalue()) {
            self.plugins.close_keyvalue(store).await;
        }
        let store = self.open.lock().as_ref().map(|open| open.store.clone());
        if let Some(store) = store {
            store.released(avs).await;
        }
    }

    /// Stops the AVS on this node when its cluster removes the node, or when its Raft group stops.
    pub fn watch(
        self: &Arc<Self>,
        slot: &Arc<Slot>,
        record: Record,
        resources: &AvsResources,
        ended: CancellationToken,
    ) {
        let (Some(group), Some(replica), Some(handle)) = (&resources.group, &resources.replica, &resources.handle)
        else {
            return;
        };
        let mut removed = group.removed();
        let mut reverted = group.reverted();
        let mut halted = replica.halted();
        let mut stopped = group.stopped();
        let group = group.clone();
        let handle = handle.clone();
        let stop = self.stop.clone();
        let node: Weak<Self> = Arc::downgrade(self);
        let slot = Arc::clone(slot);
        let disk_failure = resources.disk_failure();
        let fatal = Arc::clone(&self.fatal);
        self.env.spawn(async move {
            let was_removed = tokio::select! {
                // Record a removal even when the node stops at the same moment.
                biased;
                changed = removed.wait_for(|removed| *removed) => if changed.is_err() { return } else { true },
                Ok(_) = reverted.wait_for(|reverted| *reverted == Some(true)) => false,
                changed = halted.wait_for(Option::is_some) => if changed.is_err() { return } else { false },
                changed = stopped.wait_for(Option::is_some) => if changed.is_err() { return } else { false },
                why = disk_failure => {
                    fatal.send_replace(Some(unusable_files(&slot.avs, &why)));
                    return;
                }
                () = ended.cancelled() => return,
                () = stop.cancelled() => return,
            };
            handle.stop();
            group.kill();
            drop((handle, group));
            let Some(node) = node.upgrade() else { return };
            let is_reverted = *reverted.borrow() == Some(true);
            let why = if was_removed {
                NodeError::Removed { node: record.node }
            } else if is_reverted {
                node.record_reversion(&record).await
            } else if let Some(halt) = halted.borrow().as_ref() {
                NodeError::Halted(halt.to_string())
            } else {
                NodeError::GroupStopped(stopped.borrow().clone().unwrap_or_default())
            };
            tracing::error!(code = why.code(), "{why}");
            if was_removed && let Err(error) = node.write_record(&slot.avs, &Record { removed: true, ..record }).await {
                tracing::error!("cannot persist the removal: {error}");
            }
            node.ended(&slot, &ended, why).await;
        });
    }

    /// Deletes the AVS's Raft log, plugin bundles and key-value store. Keeps its membership record, the signing guard and evidence.
    #[eigenshift_env::boxed]
    pub async fn erase(&self, avs: &AvsId, record: Option<Record>) -> Result<(), NodeError> {
        let store = self.open.lock().as_ref().map(|open| open.store.clone()).ok_or(NodeError::Stopping)?;
        store.forget(avs).await?;
        let directory = self.directory(avs);
        self.disk(move |env| {
            let failed = |error: std::io::Error| directory_error(&directory, &error);
            let mut files = env.disk.list(&directory.join(BUNDLES)).map_err(failed)?;
            files.extend([KEYVALUE, PAUSED_FILE, recovery::FILE, reversion::FILE].map(|name| directory.join(name)));
            files.iter().try_for_each(|file| env.disk.remove(file)).map_err(failed)?;
            match record {
                Some(record) => identity::write(env, &directory, &Record { removed: true, erased: true, ..record }),
                None => Ok(()),
            }
        })
        .await
    }
}
