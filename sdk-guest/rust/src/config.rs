//! Read the values of the keys that `avs.toml` declares under `[config]`. Operators can set them.
//!
//! In [`on_task_request`](crate::Avs::on_task_request) and `observe` they are the operator's values. All other callbacks
//! get the defaults from `avs.toml`, because they must be deterministic.

use crate::OutsideError;

/// Returns the value of a key, or `None` if `avs.toml` does not declare the key.
pub fn get(key: &str) -> Result<Option<String>, OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::config(key);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("config", |outside| Ok(outside.config.get(key).cloned()))
}
