//! The status page at `/`: a live view of `eigenshift status` for a browser.
//!
//! The files in `page/` are embedded in the binary. The page is read-only. `page/app.js` describes its modules.

use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::header;

use crate::routes::{Routes, route};

const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! page_file {
    ($name:literal, $content_type:expr) => {
        (concat!("/page/", $name), $content_type, include_str!(concat!("../page/", $name)))
    };
}

/// The files that the page loads: path, content type and content. They are not part of the API, so the OpenAPI document omits them.
const FILES: [(&str, &str, &str); 20] = [
    page_file!("licences.txt", "text/plain; charset=utf-8"),
    page_file!("style.css", "text/css; charset=utf-8"),
    page_file!("abi.js", JAVASCRIPT),
    page_file!("admin.js", JAVASCRIPT),
    page_file!("api.js", JAVASCRIPT),
    page_file!("app.js", JAVASCRIPT),
    page_file!("avs.js", JAVASCRIPT),
    page_file!("chart.js", JAVASCRIPT),
    page_file!("cluster.js", JAVASCRIPT),
    page_file!("diagnosis.js", JAVASCRIPT),
    page_file!("entry.js", JAVASCRIPT),
    page_file!("format.js", JAVASCRIPT),
    page_file!("node.js", JAVASCRIPT),
    page_file!("overview.js", JAVASCRIPT),
    page_file!("preact.js", JAVASCRIPT),
    page_file!("questions.js", JAVASCRIPT),
    page_file!("rollout.js", JAVASCRIPT),
    page_file!("route.js", JAVASCRIPT),
    page_file!("story.js", JAVASCRIPT),
    page_file!("widgets.js", JAVASCRIPT),
];

/// The page may only load its own files and query this node. Text from a plugin or another node cannot run as a script.
const CONTENT_SECURITY_POLICY_VALUE: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

fn reply(content_type: &'static str, content: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY_VALUE),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, content).into_response()
}

/// Shows the status page: diagnosis, history, questions, plugin and operators.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/",
    operation_id = "getPage",
    responses((status = 200, description = "The page.", body = String, content_type = "text/html"))
))]
async fn index() -> Response {
    reply("text/html; charset=utf-8", include_str!("../page/index.html"))
}

pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Routes<S> {
    let mut page = Routes::new().with(route!(get, "/", index));
    for (path, content_type, content) in FILES {
        page.router = page.router.route(path, get(async move || reply(content_type, content)));
    }
    page
}
