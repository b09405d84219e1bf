//! Moves this node from a cluster that has lost its majority, or is captured, to a successor: a new cluster that replaces it.
//!
//! Storing the [`RecoveryPlan`] commits the move. The next start of the AVS carries out the plan, so a crash in between loses nothing.

use std::path::Path;
use std::sync::Arc;

use eigenshift_api::avss::AvsState;
use eigenshift_api::hosting::{CapturedStart, RecoverRequest, Recovering};
use eigenshift_engine::avs::captured::{self, Configured, Guarded};
use eigenshift_engine::avs::succession::Succession;
use eigenshift_engine::guard::{Guard, Owner};
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::settings::terms_of;
use eigenshift_env::Env;
use eigenshift_ledger::Settings;
use eigenshift_types::{AvsId, ClusterId, Epoch, Registry, Service, frame};
use serde::{Deserialize, Serialize};

use crate::error::{NodeError, corrupt_file_error, directory_error};
use crate::hosting::PendingSetup;
use crate::identity::Record;
use crate::launch::GUARD_FILE;
use crate::membership::ask_for_challenge;
use crate::node::{Entrance, Inner, Logic, Node};
use crate::setup::AvsSetup;

/// The plan's file in the directory of an AVS.
pub(crate) const FILE: &str = "successor";
const VERSION: u8 = 1;
const MAX_PLAN_BYTES: u64 = 2 << 20;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RecoveryPlan {
    /// The cluster that this node leaves.
    pub predecessor: ClusterId,
    pub role: Role,
    /// The newest block at the time of the plan, if this node bootstraps the successor of a captured cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured_head: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Role {
    #[serde(rename = "Found")]
    Bootstrap(Box<Succession>),
    Join {
        url: String,
        cluster: ClusterId,
        registry: Registry,
    },
}

impl RecoveryPlan {
    pub fn read(env: &Env, directory: &Path) -> Result<Option<Self>, NodeError> {
        let path = directory.join(FILE);
        let bytes = env.disk.read(&path, MAX_PLAN_BYTES).map_err(|error| directory_error(&path, &error))?;
        bytes
            .map(|bytes| frame::decode(VERSION, &bytes, usize::MAX).map_err(|error| corrupt_file_error(&path, &error)))
            .transpose()
    }

    fn write(&self, env: &Env, directory: &Path) -> Result<(), NodeError> {
        let path = directory.join(FILE);
        env.disk.write_atomic(&path, &frame::encode(VERSION, self)).map_err(|error| directory_error(&path, &error))
    }
}

fn recovery_error(why: impl std::fmt::Display) -> NodeError {
    NodeError::NoRecovery(why.to_string())
}

fn configured(setup: &AvsSetup, resets_terms: bool) -> Configured {
    let options = &setup.options;
    let registry = options.entrance.registry();
    let settings = match (&setup.cluster_settings, &options.entrance) {
        (Some(settings), _) => settings.clone(),
        (None, Entrance::Found { settings, .. }) => settings.as_ref().clone(),
        (None, Entrance::Join { .. }) => {
            Settings { curve: options.bls.scheme().curve().unwrap_or_default(), ..Settings::recommended(registry) }
        }
    };
    let bundle = match &options.logic {
        Logic::Native(first) | Logic::NativeVersions { first, .. } => first.bundle_digest(),
        #[cfg(feature = "wasm")]
        Logic::Plugin(plugin) => plugin.bundle.digest(),
    };
    Configured {
        service: options.service.clone(),
        settings: Settings { publishers: options.publishers.clone(), registry, ..settings },
        publisher_threshold: setup.publisher_threshold.max(1),
        bundle,
        resets_terms,
    }
}

impl Node {
    /// For a running AVS whose cluster has permanently lost its majority: leaves that cluster, and bootstraps or joins a successor. The
    /// node keeps its signing guard and its bundles. Returns once the AVS is starting: [`Node::list`] shows the outcome.
    ///
    /// If the call fails with [`NodeError::NoRecovery`], nothing has changed.
    pub async fn recover(&self, setup: impl Into<AvsSetup>, request: RecoverRequest) -> Result<Recovering, NodeError> {
        let setup = setup.into();
        let avs = setup.options.service.avs.clone();
        self.0.recover(&avs, request, Box::pin(async { Ok(setup) })).await
    }

    /// Like [`Node::recover`], for a captured cluster: one that may still reply, but that a malicious member controls. Reads nothing from
    /// the ledger, and also works if the AVS is paused or has failed, for example because the cluster has removed this node.
    ///
    /// A successor that this node bootstraps has [`AvsSetup::cluster_settings`], with the operator's own publishers and its pinned terms:
    /// quorums, thresholds, confirmations and ledger version. If `resets_terms` is true, the terms of those settings replace the pinned ones.
    pub async fn recover_captured(
        &self,
        setup: impl Into<AvsSetup>,
        request: RecoverRequest,
        resets_terms: bool,
    ) -> Result<Recovering, NodeError> {
        self.0.recover_captured(setup.into(), request, resets_terms).await
    }
}

impl Inner {
    pub async fn recover(
        self: &Arc<Self>,
        avs: &AvsId,
        request: RecoverRequest,
        setup: PendingSetup,
    ) -> Result<Recovering, NodeError> {
        let (plan, recovering) = self.plan(avs, &request).await?;
        if request.dry_run {
            return Ok(recovering);
        }
        self.commit_recovery(avs, plan, recovering, setup).await
    }

    pub async fn recover_captured(
        self: &Arc<Self>,
        setup: AvsSetup,
        request: RecoverRequest,
        resets_terms: bool,
    ) -> Result<Recovering, NodeError> {
        let (plan, recovering) = self.plan_captured(&setup, &request, resets_terms).await?;
        if request.dry_run {
            return Ok(recovering);
        }
        let avs = setup.options.service.avs.clone();
        self.commit_recovery(&avs, plan, recovering, Box::pin(async { Ok(setup) })).await
    }

    async fn commit_recovery(
        self: &Arc<Self>,
        avs: &AvsId,
        plan: RecoveryPlan,
        recovering: Recovering,
        setup: PendingSetup,
    ) -> Result<Recovering, NodeError> {
        self.pause(avs).await?;
        let directory = self.directory(avs);
        self.disk(move |env| plan.write(env, &directory)).await?;
        tracing::warn!(%avs, epoch = %recovering.epoch, "leaving the cluster for its successor");
        if let Some(open) = &recovering.open {
            let skipped = !open.are_answered;
            if skipped && open.count > 0 {
                tracing::warn!(%avs, "the successor skips {} questions: the plugin cannot say which are answered", open.count);
            }
            for (question, tx) in &open.oldest {
                tracing::info!(target: "eigenshift::audit", event = "open-at-loss", %avs, question, %tx, skipped);
            }
        }
        drop(self.begin_resume(avs, setup)?);
        Ok(recovering)
    }

    async fn plan(&self, avs: &AvsId, request: &RecoverRequest) -> Result<(RecoveryPlan, Recovering), NodeError> {
        let Some(AvsState::Running(handle)) = self.avss.state(avs) else {
            return Err(recovery_error(
                "the AVS is not running on this node; without its log, join the successor like a new operator, or add --captured",
            ));
        };
        let predecessor = handle.identity().cluster;
        let Some(url) = request.join.clone() else {
            if self.urls.is_outbound_only() {
                return Err(recovery_error(NodeError::OutboundOnlyBootstrap));
            }
            let (succession, open) = handle.plan_successor().await.map_err(recovery_error)?;
            let recovering = Recovering { epoch: succession.epoch, open: Some(open), captured: None };
            let role = Role::Bootstrap(Box::new(succession));
            return Ok((RecoveryPlan { predecessor, role, captured_head: None }, recovering));
        };
        let (cluster, epoch) = self.ask_successor(&url, handle.service(), request).await?;
        handle.check_successor(epoch).await.map_err(recovery_error)?;
        let registry = handle.read(|state| state.settings.as_ref().map(|settings| settings.registry));
        let registry = registry
            .ok_or_else(|| recovery_error("this node has no ledger yet; join the successor like a new operator"))?;
        Ok((
            RecoveryPlan { predecessor, role: Role::Join { url, cluster, registry }, captured_head: None },
            Recovering { epoch, open: None, captured: None },
        ))
    }

    async fn plan_captured(
        &self,
        setup: &AvsSetup,
        request: &RecoverRequest,
        resets_terms: bool,
    ) -> Result<(RecoveryPlan, Recovering), NodeError> {
        let options = &setup.options;
        let avs = &options.service.avs;
        self.avss.state(avs).ok_or_else(|| NodeError::Unknown(avs.clone()))?;
        let record = self.read_record(avs).await?.filter(|record| record.service == options.service);
        let record = record.ok_or_else(|| {
            recovery_error(
                "this node has never been a member of the configured AVS; join the successor like a new operator",
            )
        })?;
        let predecessor = record.cluster;
        if let Some(url) = request.join.clone() {
            if resets_terms {
                return Err(recovery_error("--reset-terms needs --bootstrap: a node that joins keeps its terms"));
            }
            let (cluster, epoch) = self.ask_successor(&url, &options.service, request).await?;
            if epoch <= record.epoch {
                return Err(recovery_error(
                    "that node is not in a successor of this cluster: its operator must run `eigenshift cluster recover --captured --bootstrap`",
                ));
            }
            let role = Role::Join { url, cluster, registry: options.entrance.registry() };
            let recovering = Recovering { epoch, open: None, captured: None };
            return Ok((RecoveryPlan { predecessor, role, captured_head: None }, recovering));
        }
        if self.urls.is_outbound_only() {
            return Err(recovery_error(NodeError::OutboundOnlyBootstrap));
        }
        let guarded = self.read_guarded(record).await?;
        let deadline = setup.deadline;
        let deadline_of = move |settings: &Settings| deadline.millis(settings);
        let planned = captured::plan(options.chain.as_ref(), guarded, configured(setup, resets_terms), deadline_of);
        let (succession, head) = planned.await.map_err(recovery_error)?;
        let start = CapturedStart {
            terms: terms_of(&succession.settings),
            bundle: succession.bundle_digest,
            start_block: succession.start_block,
        };
        let recovering = Recovering { epoch: succession.epoch, open: None, captured: Some(start) };
        let role = Role::Bootstrap(Box::new(succession));
        Ok((RecoveryPlan { predecessor, role, captured_head: Some(head) }, recovering))
    }

    async fn read_guarded(&self, record: Record) -> Result<Guarded, NodeError> {
        let avs = &record.service.avs;
        if let Some(AvsState::Running(handle)) = self.avss.state(avs) {
            return handle.read_guarded().await.map_err(recovery_error);
        }
        let (_, operation) = self.lock_inactive(avs)?;
        let path = self.directory(avs).join(GUARD_FILE);
        let owner = Owner { node: record.node, key: self.key.public() };
        let Record { service, epoch, .. } = record;
        self.disk(move |env| {
            // The AVS must not start while its guard is open here.
            let _operation = operation;
            let guard = Guard::open(env, &path, owner, service, false).map_err(recovery_error)?;
            let guarded = Guarded::read(&guard, epoch);
            guard.close();
            guarded.map_err(recovery_error)
        })
        .await
    }

    /// Returns the id and the epoch of the cluster of the member at `url`.
    async fn ask_successor(
        &self,
        url: &str,
        service: &Service,
        request: &RecoverRequest,
    ) -> Result<(ClusterId, Epoch), NodeError> {
        let challenge = ask_for_challenge(&HttpClient::new(&self.env), url, service).await.map_err(recovery_error)?;
        let cluster = challenge.cluster_id;
        if request.cluster_id.is_some_and(|wanted| wanted != cluster) {
            return Err(recovery_error(format_args!(
                "{url} is in cluster {cluster}; ask its operator for the right id"
            )));
        }
        Ok((cluster, challenge.epoch))
    }

    /// Deletes the Raft log of the predecessor cluster. Returns an updated membership record that allows this node to join a cluster again.
    pub async fn leave_predecessor(&self, avs: &AvsId, record: Record) -> Result<Record, NodeError> {
        let record = Record { removed: true, erased: true, ..record };
        // Persist this first: the node must never vote in the predecessor again.
        self.write_record(avs, &record).await?;
        let store = self.open.lock().as_ref().map(|open| open.store.clone()).ok_or(NodeError::Stopping)?;
        store.forget(avs).await?;
        Ok(record)
    }
}
