//! The application listener: clients with an API key request tasks, and receive results with their proofs.
//!
//! # Layout
//! - this file: the listener and its OpenAPI description.
//! - `routes`: request a task, get a result. `stream`: follow all results.
//! - `clients`: API keys, and each client's limits. `bucket`: its rate. `caller`: applies them to a request.
//! - `tls`: the listener's certificate. `error`: refusals.
//!
//! # Guarantees
//! - Nothing but `/openapi.json` is served without a key. Keys are compared in constant time, and only their hashes are stored.
//! - No client can take the last capacity for requests or streams while it holds some. Connections without a key cannot displace them.
//! - A stream has no queue. A client that stops reading holds the connection's buffer and one result, until the write timeout.

mod bucket;
mod caller;
mod clients;
mod error;
mod routes;
mod stream;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use eigenshift_env::http::serve;
use eigenshift_env::{Env, Listener};
use tokio_util::sync::CancellationToken;

use crate::Avss;
use crate::error::{unknown_path, wrong_method};
use crate::hosting::Hosting;
use crate::routes::{Routes, route};
pub use clients::{Client, Clients};
pub use tls::{Tls, TlsError};

/// The state of the handlers.
#[derive(Clone)]
struct Applications {
    env: Env,
    avss: Avss,
    hosting: Arc<dyn Hosting>,
    clients: Clients,
}

/// Whether the listener may use this address. API keys leave the machine only over TLS.
#[must_use]
pub fn may_listen(address: SocketAddr, tls: Option<&Tls>) -> bool {
    tls.is_some() || address.ip().is_loopback()
}

fn documented_routes() -> Routes<Applications> {
    Routes::new()
        .with(route!(post, "/v1/avs/{avs}/tasks", routes::request_task))
        .with(route!(get, "/v1/avs/{avs}/results/{index}", routes::get_result))
        .with(route!(get, "/v1/avs/{avs}/results", stream::follow_results))
        .with(route!(get, "/openapi.json", routes::get_openapi))
}

/// The OpenAPI description of the listener, generated from its handlers.
#[cfg(feature = "openapi")]
#[must_use]
pub fn openapi() -> utoipa::openapi::OpenApi {
    use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
    use utoipa::openapi::{Components, Info};

    let mut openapi = documented_routes().into_openapi();
    openapi.info = Info::new("EigenShift application API", env!("CARGO_PKG_VERSION"));
    openapi.info.description = Some("Request tasks, and receive their results with proofs.".to_owned());
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    openapi.components.get_or_insert_with(Components::new).add_security_scheme("apiKey", bearer);
    openapi
}

/// Builds the listener's routes.
pub fn router(env: Env, avss: Avss, hosting: Arc<dyn Hosting>, clients: Clients) -> Router {
    let router = documented_routes().router;
    let state = Applications { env, avss, hosting, clients };
    router.fallback(unknown_path).method_not_allowed_fallback(wrong_method).with_state(state)
}

/// Serves `router` until `stop` is cancelled, over TLS if `tls` is set.
pub async fn serve(env: Env, listener: Box<dyn Listener>, tls: Option<Tls>, router: Router, stop: CancellationToken) {
    serve::serve_with(env, listener, tls.map(Tls::into_acceptor), serve::MAX_CONNECTIONS, router, stop).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_tls_only_loopback_is_allowed() {
        let is_allowed = |address: &str| may_listen(address.parse().unwrap(), None);
        assert_eq!(["127.0.0.1:1", "[::1]:1", "0.0.0.0:1", "[::]:1"].map(is_allowed), [true, true, false, false]);
    }
}
