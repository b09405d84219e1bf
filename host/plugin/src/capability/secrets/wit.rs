//! The interface `eigenshift:secrets` for guests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use eigenshift_types::AvsId;
use wasmtime::component::Resource;

use super::{SecretValue, Secrets};
use crate::capability::CallState;
use crate::capability::bindings::eigenshift::secrets::store as wit;
use crate::manifest::Import;

pub(in crate::capability) const VERSION: &str = "0.1.0";

/// How many times one call may open or reveal a secret.
const MAX_USES: u32 = 256;

/// The secrets of one call.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// `None` when every secret is denied.
    open: Option<Secrets>,
    uses: u32,
    /// Names of the secrets revealed so far. Each is written to the audit trail only once per call, so that a plugin
    /// cannot flood the trail and push other entries out.
    revealed: BTreeSet<Option<String>>,
}

impl Access {
    pub(crate) fn new(secrets: Secrets) -> Self {
        Self { open: Some(secrets), ..Self::default() }
    }

    /// Counts a use and returns the secrets.
    fn count_use(&mut self) -> Result<&Secrets, wit::SecretError> {
        let secrets = self.open.as_ref().ok_or(wit::SecretError::AccessDenied)?;
        if self.uses >= MAX_USES {
            return Err(wit::SecretError::Other(format!("secrets-quota: a call may use secrets {MAX_USES} times")));
        }
        self.uses += 1;
        Ok(secrets)
    }
}

impl wit::Host for CallState {
    fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<SecretValue>, wit::SecretError>> {
        self.count_host_call()?;
        let found = match self.secrets.count_use() {
            Ok(secrets) => secrets.0.get(&name).cloned().ok_or(wit::SecretError::NoSuchSecret),
            Err(denied) => {
                if matches!(denied, wit::SecretError::AccessDenied) {
                    self.log.hint.set_denied(Import::Secrets);
                }
                Err(denied)
            }
        };
        let full = || wit::SecretError::Other("secrets-quota: this call holds too many handles: drop some".to_owned());
        Ok(found.and_then(|secret| self.push_handle(secret).ok_or_else(full)))
    }
}

impl wit::HostSecret for CallState {
    fn reveal(&mut self, secret: Resource<SecretValue>) -> wasmtime::Result<Result<Vec<u8>, wit::SecretError>> {
        self.count_host_call()?;
        let secret = self.table.get(&secret)?.clone();
        let bytes = secret.reveal();
        let secrets = match self.secrets.count_use() {
            Ok(secrets) => secrets,
            Err(denied) => return Ok(Err(denied)),
        };
        let known = secrets.0.iter().find(|(_, known)| Arc::ptr_eq(&known.0, &secret.0));
        let revealed = known.map(|(name, _)| name.clone());
        if self.secrets.revealed.insert(revealed.clone()) {
            let avs = self.log.avs.as_ref().map(AvsId::as_str);
            let task = self.log.task;
            let plugin = &*self.log.plugin;
            let name = revealed.as_deref();
            tracing::info!(target: "eigenshift::audit", event = "secret-revealed", avs, task, plugin, name);
        }
        self.totals.secrets_revealed.fetch_add(1, Ordering::Relaxed);
        Ok(Ok(bytes))
    }

    fn drop(&mut self, secret: Resource<SecretValue>) -> wasmtime::Result<()> {
        self.count_host_call()?;
        self.table.delete(secret)?;
        Ok(())
    }
}
