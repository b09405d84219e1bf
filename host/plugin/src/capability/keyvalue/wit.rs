//! The interface `wasi:keyvalue` for guests.

use std::sync::atomic::Ordering;

use eigenshift_types::logic::CallError;
use wasmtime::component::Resource;

use super::{KeyValueError, KeyValueStore, Swap, Versioned};
use crate::capability::CallState;
use crate::capability::bindings::wasi::keyvalue::{atomics, store as wit};
use crate::manifest::{Import, Keyvalue};
use crate::text::{MAX_TEXT_BYTES, clean};

pub(in crate::capability) const VERSION: &str = "0.2.0-draft2";

/// An AVS has one bucket. Both names open it.
const BUCKETS: [&str; 2] = ["", "default"];

/// A guest's handle to its AVS's bucket.
pub struct Bucket(());

/// A guest's handle for compare-and-swap. It remembers the key's version at the guest's last read. It does not keep the
/// value, because a guest may hold many handles.
pub struct Cas {
    key: String,
    /// `None` when the key was missing.
    version: Option<u64>,
}

/// What one call may do with its AVS's store.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// The store and the manifest's limits. `None` when every operation is denied.
    open: Option<(KeyValueStore, Keyvalue)>,
    /// Number of store operations that the call has made so far.
    operations: u32,
    /// Whether some of these belong to an earlier attempt of the call.
    has_inherited: bool,
}

impl Access {
    pub(crate) fn new(store: KeyValueStore, quota: Keyvalue) -> Self {
        Self { open: Some((store, quota)), operations: 0, has_inherited: false }
    }

    pub(crate) fn for_retry(&self) -> Self {
        Self { has_inherited: self.operations > 0, ..self.clone() }
    }
}

impl CallState {
    fn store_error(&self, error: &KeyValueError) -> wit::Error {
        let text = clean(&format!("{}: {error}", error.code()), MAX_TEXT_BYTES);
        if error.is_storage_failure() {
            self.log.hint.fail_locally(CallError::Internal(text.clone()));
        }
        wit::Error::Other(text)
    }

    /// Counts an operation and returns the store with its quota.
    fn keyvalue(&mut self) -> Result<(KeyValueStore, Keyvalue), wit::Error> {
        let Some((store, quota)) = &self.keyvalue.open else {
            self.log.hint.set_denied(Import::Keyvalue);
            return Err(wit::Error::AccessDenied);
        };
        if self.keyvalue.operations >= quota.operations_per_call {
            if self.keyvalue.has_inherited {
                self.log.hint.fail_on_inherited_quota("`keyvalue.operations-per-call`");
            }
            let max = quota.operations_per_call;
            return Err(wit::Error::Other(format!(
                "keyvalue-quota-operations: keyvalue.operations-per-call in avs.toml allows {max} operations"
            )));
        }
        self.keyvalue.operations += 1;
        self.totals.keyvalue_operations.fetch_add(1, Ordering::Relaxed);
        Ok((store.clone(), *quota))
    }

    fn new_handle<T: Send + 'static>(&mut self, resource: T) -> Result<Resource<T>, wit::Error> {
        self.push_handle(resource).ok_or_else(|| {
            wit::Error::Other("keyvalue-quota-handles: this call holds too many handles: drop some".to_owned())
        })
    }

    /// Reads a key, and returns the state of a compare-and-swap handle together with the value.
    async fn read_for_swap(&mut self, key: String) -> Result<(Cas, Option<Vec<u8>>), wit::Error> {
        let (store, _) = self.keyvalue()?;
        let found = store.get(key.clone()).await.map_err(|error| self.store_error(&error))?;
        let (version, value) = found.map(|Versioned { version, value }| (version, value)).unzip();
        Ok((Cas { key, version }, value))
    }
}

/// Runs one operation on the store and converts its error for the guest.
macro_rules! operate {
    ($state:ident, |$store:ident, $quota:ident| $call:expr) => {{
        match $state.keyvalue() {
            Ok(($store, $quota)) => $call.await.map_err(|error| $state.store_error(&error)),
            Err(denied) => Err(denied),
        }
    }};
}

impl wit::Host for CallState {
    async fn open(&mut self, identifier: String) -> wasmtime::Result<Result<Resource<Bucket>, wit::Error>> {
        self.count_host_call()?;
        Ok(match self.keyvalue() {
            Ok(_) if BUCKETS.contains(&identifier.as_str()) => self.new_handle(Bucket(())),
            Ok(_) => Err(wit::Error::NoSuchStore),
            Err(denied) => Err(denied),
        })
    }
}

impl wit::HostBucket for CallState {
    async fn get(&mut self, _: Resource<Bucket>, key: String) -> wasmtime::Result<Result<Option<Vec<u8>>, wit::Error>> {
        self.count_host_call()?;
        Ok(operate!(self, |store, _quota| store.get(key)).map(|found| found.map(|found| found.value)))
    }

    async fn set(
        &mut self,
        _: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
    ) -> wasmtime::Result<Result<(), wit::Error>> {
        self.count_host_call()?;
        Ok(operate!(self, |store, quota| store.set(key, value, quota)))
    }

    async fn delete(&mut self, _: Resource<Bucket>, key: String) -> wasmtime::Result<Result<(), wit::Error>> {
        self.count_host_call()?;
        Ok(operate!(self, |store, quota| store.delete(key, quota)))
    }

    async fn exists(&mut self, _: Resource<Bucket>, key: String) -> wasmtime::Result<Result<bool, wit::Error>> {
        self.count_host_call()?;
        Ok(operate!(self, |store, _quota| store.exists(key)))
    }

    async fn list_keys(
        &mut self,
        _: Resource<Bucket>,
        cursor: Option<String>,
    ) -> wasmtime::Result<Result<wit::KeyResponse, wit::Error>> {
        self.count_host_call()?;
        Ok(operate!(self, |store, _quota| store.keys(cursor)).map(|(keys, more)| {
            let cursor = if more { keys.last().cloned() } else { None };
            wit::KeyResponse { keys, cursor }
        }))
    }

    async fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        self.count_host_call()?;
        self.table.delete(bucket)?;
        Ok(())
    }
}

impl atomics::HostCas for CallState {
    async fn new(&mut self, _: Resource<Bucket>, key: String) -> wasmtime::Result<Result<Resource<Cas>, wit::Error>> {
        self.count_host_call()?;
        Ok(match self.read_for_swap(key).await {
            Ok((cas, _)) => self.new_handle(cas),
            Err(refused) => Err(refused),
        })
    }

    async fn current(&mut self, handle: Resource<Cas>) -> wasmtime::Result<Result<Option<Vec<u8>>, wit::Error>> {
        self.count_host_call()?;
        let key = self.table.get(&handle)?.key.clone();
        Ok(match self.read_for_swap(key).await {
            // A later swap compares with the value that the guest reads now.
            Ok((seen, value)) => {
                *self.table.get_mut(&handle)? = seen;
                Ok(value)
            }
            Err(refused) => Err(refused),
        })
    }

    async fn drop(&mut self, handle: Resource<Cas>) -> wasmtime::Result<()> {
        self.count_host_call()?;
        self.table.delete(handle)?;
        Ok(())
    }
}

impl atomics::Host for CallState {
    async fn increment(
        &mut self,
        _: Resource<Bucket>,
        key: String,
        delta: i64,
    ) -> wasmtime::Result<Result<i64, wit::Error>> {
        self.count_host_call()?;
        Ok(operate!(self, |store, quota| store.increment(key, delta, quota)))
    }

    async fn swap(&mut self, handle: Resource<Cas>, value: Vec<u8>) -> wasmtime::Result<Result<(), atomics::CasError>> {
        self.count_host_call()?;
        let Cas { key, version } = self.table.delete(handle)?;
        let retry_key = key.clone();
        Ok(match operate!(self, |store, quota| store.swap(key, version, value, quota)) {
            Ok(Swap::Done) => Ok(()),
            Ok(Swap::Changed(version)) => match self.new_handle(Cas { key: retry_key, version }) {
                Ok(handle) => Err(atomics::CasError::CasFailed(handle)),
                Err(full) => Err(atomics::CasError::StoreError(full)),
            },
            Err(refused) => Err(atomics::CasError::StoreError(refused)),
        })
    }
}
