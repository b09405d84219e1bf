//! The routes that list the shared map and prove its entries. Only they allow other origins.

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use eigenshift_engine::ProofError;
use eigenshift_engine::status::{StatePage, StateProof};
use eigenshift_types::{B256, Bytes};
use http::{HeaderValue, Method, StatusCode, header};
use serde::Deserialize;

use super::{Public, Turn};
use crate::ApiError;
use crate::admin::AvsPath;
use crate::error::ApiResult;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;

/// Maximum entries in one reply.
const MAX_ENTRIES: usize = 1000;

impl From<ProofError> for ApiError {
    fn from(error: ProofError) -> Self {
        Self::new(error.status(), error.code(), error.to_string())
    }
}

/// Lets any web page read the state routes and their errors. It wraps the whole listener, because the fallbacks send some of those.
pub(super) async fn allow_any_origin(request: Request, next: Next) -> Response {
    let route = request.uri().path().strip_prefix("/v1/avs/").and_then(|rest| rest.split('/').nth(1));
    if route != Some("state") {
        return next.run(request).await;
    }
    let mut reply = if request.method() == Method::OPTIONS {
        let preflight = [
            (header::ACCESS_CONTROL_ALLOW_METHODS, "GET"),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "*"),
            (header::ACCESS_CONTROL_MAX_AGE, "86400"),
        ];
        (StatusCode::NO_CONTENT, preflight).into_response()
    } else {
        next.run(request).await
    };
    reply.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    reply
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
pub(super) struct ListQuery {
    /// The version to list. It may be an earlier one that this node still has. Default: the current one.
    #[cfg_attr(feature = "openapi", param(value_type = Option<String>, pattern = "^0x[0-9a-fA-F]{64}$"))]
    root: Option<B256>,
    /// The previous page's `cursor`. It needs that page's `root`.
    cursor: Option<u32>,
    /// The maximum number of entries: at most 1,000, which is the default. A page of large entries has fewer.
    limit: Option<usize>,
}

/// Lists the entries of the shared map at one root.
///
/// Any origin may read it. The entries have no proofs: `eigenshift state export` checks all of them against the root.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/state",
    operation_id = "listStateEntries",
    params(ListQuery),
    responses(
        (status = 200, description = "One page.", body = StatePage),
        (status = 400, description = "`invalid-state-cursor` or `malformed`.", body = ErrorBody),
        (
            status = 404,
            description = "`unknown-state-root`, `no-shared-state`, `unknown-avs` or `unknown-path`.",
            body = ErrorBody
        ),
        (status = 503, description = "`state-missing` or `avs-not-running`: ask another member.", body = ErrorBody),
    )
))]
pub(super) async fn list_entries(
    State(public): State<Public>,
    avs: AvsPath,
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(ListQuery { root, cursor, limit }) = query?;
    let avs = public.avss.get(&avs?)?;
    let _turn = Turn::take(&public.env, public.listing_lock).await;
    let page: StatePage = avs.list_state(root, cursor, limit.unwrap_or(MAX_ENTRIES).min(MAX_ENTRIES)).await?;
    // Encoding is most of the work, so it belongs into the turn.
    Ok(Json(page).into_response())
}

/// Returns an entry of the shared map, with its Merkle proof.
///
/// Any origin may read it.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/state/{key}",
    operation_id = "getStateEntry",
    params(("key" = String, Path, description = "The key's ABI encoding, or an address.", pattern = "^0x([0-9a-fA-F]{2}){1,256}$")),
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
    let Path((avs, key)) = path.map_err(|_| {
        ApiError::malformed("invalid key: write an address, or 0x and the key's ABI encoding in hexadecimal")
    })?;
    Ok(Json(public.avss.get(&avs)?.prove_state(key)?))
}
