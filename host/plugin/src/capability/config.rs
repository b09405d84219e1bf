//! `wasi:config/store`: give a plugin the configuration values that its bundle declares.
//!
//! An operator may override the bundle's defaults. The callbacks `combine`, `on-submit-task-to-leader`
//! and `on-leader-process-task-response` must give equal results on every operator. So they see only the defaults,
//! which the bundle's digest covers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::CallState;
use super::bindings::wasi::config::store as wit;
use crate::error::LoadError;
use crate::manifest::{ConfigKey, ConfigType, Manifest};

pub(super) const VERSION: &str = "0.2.0-rc.1";

const MAX_READS_PER_CALL: u32 = 256;
/// Longest value that an operator may set. Defaults in the manifest have the same limit.
const MAX_VALUE_BYTES: usize = 4 * 1024;

/// The configuration of a loaded bundle. Each call gets a clone of either `defaults` or `operator`.
pub(crate) struct Config {
    /// Only the manifest's defaults.
    pub defaults: Access,
    /// The operator's values, and the defaults of the keys that the operator does not set.
    pub operator: Access,
}

/// The configuration visible to one call. The default denies every read.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// Sorted by key, so that `get-all` returns the same list on every operator.
    values: Option<Arc<BTreeMap<String, String>>>,
    reads: u32,
}

impl Config {
    /// Combines the manifest's defaults with the operator's values (`set`).
    pub(crate) fn resolve(manifest: &Manifest, set: &BTreeMap<String, String>) -> Result<Self, LoadError> {
        if let Some(key) = set.keys().find(|key| !manifest.config.contains_key(*key)) {
            return Err(refuse(key, "is set by the operator, but avs.toml does not declare it: remove it"));
        }
        let mut defaults = BTreeMap::new();
        let mut operator = BTreeMap::new();
        for (key, declared) in &manifest.config {
            if let Some(default) = &declared.default {
                defaults.insert(key.clone(), default.clone());
            }
            let value = match set.get(key) {
                Some(value) => check(key, declared, value)?,
                None => declared.default.clone().ok_or_else(|| refuse(key, "has no default: set it"))?,
            };
            operator.insert(key.clone(), value);
        }
        let access = |values| Access { values: Some(Arc::new(values)), reads: 0 };
        Ok(Self { defaults: access(defaults), operator: access(operator) })
    }
}

fn refuse(key: &str, fix: &'static str) -> LoadError {
    LoadError::Config { key: key.to_owned(), fix }
}

/// Validates and normalises an operator's value: the integer `+07` becomes `7`.
fn check(key: &str, declared: &ConfigKey, value: &str) -> Result<String, LoadError> {
    if value.len() > MAX_VALUE_BYTES || value.contains(char::is_control) {
        return Err(refuse(key, "is too long or has control characters: set at most 4096 bytes without them"));
    }
    match declared.kind {
        ConfigType::String => Ok(value.to_owned()),
        ConfigType::Integer => match value.parse::<i64>() {
            Ok(number) => Ok(number.to_string()),
            Err(_) => Err(refuse(key, "is not a 64-bit integer: set a whole number")),
        },
        ConfigType::Boolean if matches!(value, "true" | "false") => Ok(value.to_owned()),
        ConfigType::Boolean => Err(refuse(key, "is not a boolean: set true or false")),
    }
}

impl Access {
    /// Counts a read and returns the values.
    fn read(&mut self) -> Result<&BTreeMap<String, String>, wit::Error> {
        let Some(values) = self.values.as_deref() else {
            let why = "access-denied: avs.toml does not list `config`, or this callback may not use it";
            return Err(wit::Error::Upstream(why.to_owned()));
        };
        if self.reads >= MAX_READS_PER_CALL {
            let why = format!("quota: a call may read its configuration {MAX_READS_PER_CALL} times");
            return Err(wit::Error::Upstream(why));
        }
        self.reads += 1;
        Ok(values)
    }
}

impl wit::Host for CallState {
    fn get(&mut self, key: String) -> wasmtime::Result<Result<Option<String>, wit::Error>> {
        self.count_host_call()?;
        Ok(self.config.read().map(|values| values.get(&key).cloned()))
    }

    fn get_all(&mut self) -> wasmtime::Result<Result<Vec<(String, String)>, wit::Error>> {
        self.count_host_call()?;
        Ok(self.config.read().map(|values| values.clone().into_iter().collect()))
    }
}
