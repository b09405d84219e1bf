//! Reads the keys, the plugin and the secrets that an AVS's section names.

use std::path::Path;
use std::sync::Arc;

use eigenshift_chain::Signer;
use eigenshift_node::PluginOptions;
use eigenshift_plugin::TenantOptions;
use eigenshift_types::{Address, Bundle, SignedJoin};

use crate::ServiceError;
use crate::config::{AvsConfig, has_run, provided};
use crate::keys::{self, SigningKey};
use crate::upkeep::UpkeepError;

/// The contents of the files that an AVS's configuration references.
pub(crate) struct AvsFiles {
    pub(super) wallet: Arc<dyn Signer>,
    pub(super) authorization: Option<SignedJoin>,
    /// The account in `sender-key` or `sender`.
    pub(super) sender: Option<Arc<dyn Signer>>,
    pub upkeep: Option<Arc<dyn Signer>>,
    pub(super) signing_key: SigningKey,
    pub(super) retired_keys: Vec<SigningKey>,
    pub bundle: Bundle,
    pub(super) provided: TenantOptions,
}

impl AvsFiles {
    /// The secrets and HTTP policy that the operator provides to the plugin.
    pub fn provided(&self) -> TenantOptions {
        self.provided.clone()
    }

    /// The operator's account and signing key.
    pub fn keys(&self) -> (Arc<dyn Signer>, SigningKey) {
        (self.wallet.clone(), self.signing_key.clone())
    }

    /// The account that pays for the AVS's transactions.
    pub fn sender(&self) -> Address {
        self.sender.as_ref().unwrap_or(&self.wallet).address()
    }

    /// Blocks: decrypting the keys takes seconds.
    pub fn read(avs: &AvsConfig) -> Result<Self, ServiceError> {
        Self::read_with(avs, || Ok(avs.bundle()?))
    }

    /// Like [`AvsFiles::read`], but an AVS that has run here starts even if `component` or `manifest` is unusable: its active version is in
    /// the data directory.
    pub fn read_to_start(avs: &AvsConfig, data_dir: &Path) -> Result<Self, ServiceError> {
        Self::read_with(avs, || match avs.bundle() {
            Err(why) if has_run(data_dir, &avs.id) => {
                tracing::warn!(avs = %avs.id, "starting with the stored plugin, because the configured one is unusable: {why}");
                Ok(PluginOptions::no_bundle())
            }
            bundle => Ok(bundle?),
        })
    }

    fn read_with(
        avs: &AvsConfig,
        read_bundle: impl FnOnce() -> Result<Bundle, ServiceError>,
    ) -> Result<Self, ServiceError> {
        let (wallet, signing_key) = keys::open_operator_keys(avs)?;
        let retired_keys = keys::open_retired_keys(avs)?;
        let sender = keys::open_sender(avs)?;
        sender.iter().try_for_each(|sender| signing_key.check_is_not(sender.address()))?;
        let upkeep = keys::open_upkeep(avs)?;
        if let Some(account) = upkeep.as_ref().map(|upkeep| upkeep.address())
            && account == sender.as_ref().unwrap_or(&wallet).address()
        {
            return Err(UpkeepError::SharedAccount(account).into());
        }
        // An existing member needs no join authorization, so an invalid authorization must not prevent it from starting.
        let authorization = crate::authorize::read_configured(avs)
            .inspect_err(|why| tracing::warn!(avs = %avs.id, "{why}"))
            .unwrap_or_default();
        let bundle = read_bundle()?;
        let provided = provided::options(avs, provided::secrets(&avs.secrets)?)?;
        avs.endpoints().try_for_each(|(_, endpoints)| avs.connection(endpoints, None).map(drop))?;
        Ok(Self { wallet, authorization, sender, upkeep, signing_key, retired_keys, bundle, provided })
    }
}
