//! The operations that the admin listener can perform on a node.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use eigenshift_api::ApiError;
use eigenshift_api::costs::Costs;
use eigenshift_api::hosting::{Hosting, RecoverRequest, Recovering};
use eigenshift_types::AvsId;

use crate::error::NodeError;
use crate::node::{AvsOptions, Inner};
use crate::setup::AvsSetup;

/// Looks up the options of an AVS by name. The `eigenshift` binary reads them from the operator's configuration.
#[async_trait]
pub trait Source: Send + Sync + 'static {
    /// Fails with [`NodeError::NotConfigured`] when there is no AVS of that name.
    async fn check(&self, avs: &AvsId) -> Result<(), NodeError>;

    /// Returns the AVS's current options. May wait for the AVS's chain.
    async fn options(&self, avs: &AvsId) -> Result<AvsOptions, NodeError>;

    /// Like [`Source::options`], with the additional options of [`AvsSetup`]. The node calls this method, and never calls `options`
    /// directly.
    async fn setup(&self, avs: &AvsId) -> Result<AvsSetup, NodeError> {
        self.options(avs).await.map(AvsSetup::from)
    }

    /// Returns what the operator now provides to the AVS's plugin. The node calls this method whenever the operator approves a bundle, so it
    /// must not decrypt keys or wait long for a chain. With `None`, the AVS keeps what it has.
    #[cfg(feature = "wasm")]
    async fn provided(&self, _avs: &AvsId) -> Result<Option<crate::plugins::Provided>, NodeError> {
        Ok(None)
    }

    /// Returns the replacement for [`AvsSetup::plugin_limits`]. The node calls this method after [`Source::provided`]
    /// has returned a value. With `None`, the AVS keeps its limits.
    #[cfg(feature = "wasm")]
    async fn plugin_limits(&self, _avs: &AvsId) -> Result<Option<eigenshift_plugin::TenantLimits>, NodeError> {
        Ok(None)
    }

    /// Returns the replacement for [`AvsOptions::publishers`] together with [`AvsSetup::publisher_threshold`]. The node calls this method
    /// after [`Source::provided`] has returned a value. With `None`, the AVS takes the accounts from that value, and keeps its threshold.
    #[cfg(feature = "wasm")]
    async fn publishers(&self, _avs: &AvsId) -> Result<Option<crate::Publishers>, NodeError> {
        Ok(None)
    }

    /// Makes this node the bootstrap node of the AVS: the options returned from now on must use
    /// [`Entrance::bootstrap`](crate::Entrance::bootstrap).
    fn found(&self, avs: &AvsId);
}

/// Lets the admin listener control the node, without keeping the node alive.
pub(crate) struct Control(Weak<Inner>);

impl From<NodeError> for ApiError {
    fn from(error: NodeError) -> Self {
        Self::new(error.status(), error.code(), error.to_string())
    }
}

impl Control {
    pub fn of(inner: &Arc<Inner>) -> Self {
        Self(Arc::downgrade(inner))
    }

    fn node(&self) -> Result<Arc<Inner>, NodeError> {
        self.0.upgrade().ok_or(NodeError::Stopping)
    }

    async fn source(&self, avs: &AvsId) -> Result<(Arc<Inner>, Arc<dyn Source>), NodeError> {
        let node = self.node()?;
        let source = node.source.get().cloned().ok_or_else(|| NodeError::NotConfigured(avs.clone()))?;
        source.check(avs).await?;
        Ok((node, source))
    }
}

#[async_trait]
impl Hosting for Control {
    async fn add(&self, avs: &AvsId, bootstrap: bool) -> Result<(), ApiError> {
        let (node, source) = self.source(avs).await?;
        if bootstrap {
            source.found(avs);
        }
        let name = avs.clone();
        // Do not wait for the AVS to start: the list of AVSs shows the progress.
        drop(node.begin_add(avs, true, Box::pin(async move { source.setup(&name).await }))?);
        Ok(())
    }

    async fn pause(&self, avs: &AvsId) -> Result<(), ApiError> {
        Ok(self.node()?.pause(avs).await?)
    }

    async fn resume(&self, avs: &AvsId) -> Result<(), ApiError> {
        let (node, source) = self.source(avs).await?;
        let name = avs.clone();
        drop(node.begin_resume(avs, Box::pin(async move { source.setup(&name).await }))?);
        Ok(())
    }

    async fn remove(&self, avs: &AvsId, force: bool) -> Result<(), ApiError> {
        Ok(self.node()?.remove(avs, force).await?)
    }

    async fn recover(&self, avs: &AvsId, request: RecoverRequest) -> Result<Recovering, ApiError> {
        let (node, source) = self.source(avs).await?;
        let name = avs.clone();
        Ok(node.recover(avs, request, Box::pin(async move { source.setup(&name).await })).await?)
    }

    async fn recover_captured(
        &self,
        avs: &AvsId,
        request: RecoverRequest,
        resets_terms: bool,
    ) -> Result<Recovering, ApiError> {
        let (node, source) = self.source(avs).await?;
        Ok(node.recover_captured(source.setup(avs).await?, request, resets_terms).await?)
    }

    async fn costs(&self) -> Costs {
        let Some(node) = self.0.upgrade() else { return Costs::default() };
        node.totals.costs().await
    }

    fn public_url(&self) -> Option<String> {
        let node = self.0.upgrade()?;
        (!node.urls.is_outbound_only()).then(|| node.urls.http.clone())
    }

    #[cfg(feature = "wasm")]
    async fn reconfigure(&self, avs: &AvsId) -> Result<(), ApiError> {
        Ok(self.node()?.reconfigure(avs).await?)
    }

    #[cfg(feature = "wasm")]
    async fn refusal(&self, avs: &eigenshift_engine::AvsHandle, request: &eigenshift_types::Bytes) -> Option<ApiError> {
        let error = self.node().ok()?.plugins.loaded.refusal(avs, request).await?;
        Some(ApiError::new(422, error.code(), error.to_string()))
    }
}
