//! Which routes a web page on another origin may read.

use axum::Router;
use axum::body::Body;
use http::{Request, header};
use tower::ServiceExt;

use crate::{admin_router, public_router};

/// Returns the status, and whether the reply allows any origin.
async fn ask(router: Router, method: &str, path: &str) -> (u16, bool) {
    let request = Request::builder().method(method).uri(path).header(header::ORIGIN, "https://claims.example");
    let reply = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let allowed = reply.headers().get(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    (reply.status().as_u16(), allowed.is_some_and(|origin| origin == "*"))
}

#[tokio::test]
async fn the_state_routes_allow_any_origin_also_in_errors_and_preflights() {
    for (method, path, status) in [
        ("GET", "/v1/avs/a/state", 404),
        ("GET", "/v1/avs/a/state?root=1", 400),
        ("GET", "/v1/avs/a/state/", 404),
        ("GET", "/v1/avs/a/state/0x01", 404),
        ("GET", "/v1/avs/a/state/alice", 400),
        ("POST", "/v1/avs/a/state/0x01", 405),
        ("OPTIONS", "/v1/avs/a/state", 204),
        ("OPTIONS", "/v1/avs/a/state/0x01", 204),
    ] {
        assert_eq!(ask(public_router(), method, path).await, (status, true), "{method} {path}");
        assert!(!ask(admin_router(), method, path).await.1, "{method} {path}");
    }
}

#[tokio::test]
async fn no_other_route_allows_another_origin() {
    for path in ["/", "/v1/avs", "/v1/avs/state/tasks", "/v1/avs/a/tasks/state", "/v1/avs/a/join", "/v1/avs/a/states"] {
        for method in ["GET", "OPTIONS"] {
            assert!(!ask(public_router(), method, path).await.1, "{method} {path}");
        }
    }
}
