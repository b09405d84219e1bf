//! The admin listener's overview, metrics and page.

use std::sync::Arc;

use axum::Router;
use eigenshift_api::admin::Overview;
use eigenshift_api::avss::AvsState;
use eigenshift_api::{Avss, Logs};

use crate::{TOKEN, admin_over, admin_router, ask, public_router, refusal, refused};

async fn overview(router: &Router, query: &str) -> Overview {
    let bearer = format!("Bearer {TOKEN}");
    let path = format!("/v1/overview{query}");
    let (status, body) = ask(router.clone(), "GET", &path, &[("authorization", bearer.as_str())]).await;
    assert_eq!(status, 200, "{path}");
    serde_json::from_slice(&body).unwrap()
}

#[tokio::test]
async fn the_overview_is_paged_and_a_page_has_at_most_100_rows() {
    let avss = Avss::default();
    for number in 0..250 {
        avss.set(&format!("avs-{number:03}").parse().unwrap(), AvsState::Paused);
    }
    let router = admin_over(avss, Logs::default(), Arc::default());
    for (query, rows, first, next) in [
        ("", 100, "avs-000", Some("avs-099")),
        ("?after=avs-099&limit=9999", 100, "avs-100", Some("avs-199")),
        ("?after=avs-149", 100, "avs-150", None),
        ("?after=avs-199", 50, "avs-200", None),
        ("?limit=0", 1, "avs-000", Some("avs-000")),
    ] {
        let page = overview(&router, query).await;
        assert_eq!((page.total, page.avss.len(), page.avss[0].avs.as_str()), (250, rows, first), "{query}");
        assert_eq!(page.next.as_ref().map(|next| next.as_str()), next, "{query}");
    }
    assert!(overview(&router, "?after=z").await.avss.is_empty());
}

#[tokio::test]
async fn only_the_static_files_of_the_admin_page_need_no_token() {
    for path in ["/", "/page/style.css"] {
        assert_eq!(ask(admin_router(), "GET", path, &[]).await.0, 200, "{path}");
    }
    for path in ["/v1/overview", "/metrics", "/page/absent", "/page/../v1/overview"] {
        assert_eq!(refusal(admin_router(), "GET", path, &[]).await, refused(401, "unauthorized"), "{path}");
    }
    assert_eq!(refusal(public_router(), "GET", "/v1/overview", &[]).await, refused(404, "unknown-path"));
}
