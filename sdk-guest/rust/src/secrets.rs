//! Read the secrets that `avs.toml` lists. Available only in [`on_task_request`](crate::Avs::on_task_request) and `observe`.
//!
//! The host redacts secrets in the plugin's log lines and errors. It does not control any other use.

use crate::OutsideError;

/// Returns the bytes of a secret.
pub fn get(name: &str) -> Result<Vec<u8>, OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::secret(name);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("secrets", |outside| {
        outside
            .secrets
            .get(name)
            .cloned()
            .ok_or_else(|| OutsideError::new("secrets", "there is no secret with this name"))
    })
}
