//! Secrets, such as API keys, that an operator gives to a plugin.
//!
//! The manifest lists the names, the operator provides the values. A guest that calls `reveal` gets the bytes of a
//! secret. It can then send them to any server that it may reach. The plugin host removes the secrets, and their usual
//! encodings, from all text that concerns the guest: log lines, traps, rejections and errors.
//!
//! - `redact`: removes secrets from text.
//! - `wit`: the interface for guests.
//! - this module: the secret values.

mod redact;
mod wit;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use eigenshift_types::CollectTree;
use zeroize::Zeroizing;

use crate::error::LoadError;
use crate::manifest::Manifest;
pub(crate) use redact::Redactor;
pub(crate) use wit::Access;
pub(super) use wit::VERSION;

/// Minimum length of a secret. A shorter one could be guessed, and would also appear by chance in unrelated text, which redaction would
/// then garble.
pub const MIN_SECRET_BYTES: usize = 8;
pub const MAX_SECRET_BYTES: usize = 4096;
/// How many values of one secret are redacted: the current one, and those before it. A plugin may have stored them.
const MAX_REDACTED_VALUES: usize = 32;

/// The value is too short or too long. The error does not contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the secret has {0} bytes: use {MIN_SECRET_BYTES} to {MAX_SECRET_BYTES}")]
pub struct SecretError(usize);

/// A secret's value, zeroised on drop. It cannot be printed or serialised:
///
/// ```compile_fail
/// fn printed<T: std::fmt::Debug>() {}
/// printed::<eigenshift_plugin::SecretValue>();
/// ```
#[derive(Clone)]
pub struct SecretValue(Arc<RwLock<Arc<Values>>>);

struct Values {
    /// Newest first.
    all: Vec<Zeroizing<Vec<u8>>>,
    /// The byte patterns to redact.
    needles: Vec<Zeroizing<Vec<u8>>>,
}

impl Values {
    fn new(all: Vec<Zeroizing<Vec<u8>>>) -> Arc<Self> {
        Arc::new(Self { needles: redact::needles(&all), all })
    }
}

impl SecretValue {
    pub fn new(bytes: impl Into<Zeroizing<Vec<u8>>>) -> Result<Self, SecretError> {
        let bytes = bytes.into();
        if (MIN_SECRET_BYTES..=MAX_SECRET_BYTES).contains(&bytes.len()) {
            Ok(Self::of_any_length(bytes))
        } else {
            Err(SecretError(bytes.len()))
        }
    }

    fn of_any_length(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(Arc::new(RwLock::new(Values::new(vec![bytes]))))
    }

    fn values(&self) -> Arc<Values> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn reveal(&self) -> Vec<u8> {
        self.values().all.first().map(|bytes| bytes.to_vec()).unwrap_or_default()
    }

    /// Gives this secret and all its clones the value of `new`, also in loaded plugins. Former values stay redacted. Returns
    /// whether the value has changed.
    pub fn replace(&self, new: &Self) -> bool {
        let new = Zeroizing::new(new.reveal());
        let mut values = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if values.all.first() == Some(&new) {
            return false;
        }
        let former = values.all.iter().filter(|old| **old != new);
        let all = std::iter::once(&new).chain(former).take(MAX_REDACTED_VALUES).cloned().collect();
        *values = Values::new(all);
        true
    }

    /// Whether a clone exists, which [`Self::replace`] would reach.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// Secrets by name. Cheap to clone. `Debug` prints only the names.
#[derive(Clone, Default)]
pub struct Secrets(Arc<BTreeMap<String, SecretValue>>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl FromIterator<(String, SecretValue)> for Secrets {
    fn from_iter<I: IntoIterator<Item = (String, SecretValue)>>(secrets: I) -> Self {
        Self(Arc::new(secrets.into_iter().collect_tree()))
    }
}

impl Secrets {
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&SecretValue> {
        self.0.get(name)
    }

    /// Returns these secrets merged with `others`, which take precedence when names collide.
    #[must_use]
    pub fn with(&self, others: impl IntoIterator<Item = (String, SecretValue)>) -> Self {
        self.0.iter().map(|(name, value)| (name.clone(), value.clone())).chain(others).collect()
    }

    /// Returns the secrets that a manifest lists.
    pub(crate) fn listed(&self, manifest: &Manifest) -> Result<Self, LoadError> {
        let listed = manifest.secrets.iter().map(|name| match self.0.get(name) {
            Some(value) => Ok((name.clone(), value.clone())),
            None => Err(LoadError::SecretMissing { name: name.clone() }),
        });
        listed.collect()
    }

    pub(crate) fn redactor(&self) -> Redactor {
        Redactor(self.0.values().cloned().collect())
    }
}
