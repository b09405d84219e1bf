//! The route that proves entries of the shared map.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use eigenshift_engine::ProofError;
use eigenshift_engine::status::StateProof;
use eigenshift_types::Bytes;

use super::Public;
use crate::ApiError;
use crate::error::ApiResult;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;

impl From<ProofError> for ApiError {
    fn from(error: ProofError) -> Self {
        Self::new(error.status(), error.code(), error.to_string())
    }
}

/// Returns an entry of the shared map, with its Merkle proof.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/state/{key}",
    operation_id = "getStateEntry",
    params(("key" = String, Path, description = "The key's ABI encoding.", pattern = "^0x([0-9a-fA-F]{2}){1,256}$")),
    responses(
        (status = 200, description = "The entry. A new root takes a few seconds to appear here.", body = StateProof),
        (
            status = 404,
            description = "`unknown-state-key`, `no-shared-state`, `unknown-avs` or `unknown-path`.",
            body = ErrorBody
        ),
        (status = 503, description = "`state-missing`: this node does not have the current map.", body = ErrorBody),
    )
))]
pub(super) async fn state_entry(
    State(public): State<Public>,
    path: Result<Path<(String, Bytes)>, PathRejection>,
) -> ApiResult<StateProof> {
    let Path((avs, key)) = path?;
    Ok(Json(public.avss.get(&avs)?.prove_state(key)?))
}
