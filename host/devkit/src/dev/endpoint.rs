//! Serves the chains of `eigenshift dev` over JSON-RPC, on localhost only.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Json, Router};
use eigenshift_api::serve;
use eigenshift_chain::EmbeddedChain;
use eigenshift_env::Env;
use http::header::{ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_ORIGIN};
use tokio_util::sync::CancellationToken;

use crate::{Error, note};

/// The port of other development chains, which tools use by default.
pub const PORT: u16 = 8545;

/// A transaction has up to 128 KiB, which is twice that size in hexadecimal.
const MAX_REQUEST_BYTES: usize = 1024 * 1024;

/// Any origin is allowed: this chain holds only test funds.
const CORS_HEADERS: [(http::HeaderName, &str); 2] =
    [(ACCESS_CONTROL_ALLOW_ORIGIN, "*"), (ACCESS_CONTROL_ALLOW_HEADERS, "*")];

async fn answer(State(chain): State<EmbeddedChain>, request: Bytes) -> impl IntoResponse {
    (CORS_HEADERS, Json(chain.answer(&request).await))
}

/// Listens on `port`, or on a free one if that is taken. Serves until the process exits.
pub async fn serve(env: &Env, chain: EmbeddedChain, port: u16) -> Result<SocketAddr, Error> {
    let at = |port| env.net.listen((Ipv4Addr::LOCALHOST, port).into());
    let listener = match at(port).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            note(&format!("port {port} is in use"));
            at(0).await
        }
        listener => listener,
    };
    let listener = listener.map_err(Error::Listen)?;
    let address = listener.local_addr();
    let router = Router::new()
        .route("/", post(answer).options(async || CORS_HEADERS))
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .with_state(chain);
    env.spawn(serve::serve(env.clone(), listener, router, CancellationToken::new()));
    Ok(address)
}
