//! A listener's routes, and with the feature `openapi` also their descriptions.

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
#[cfg(feature = "openapi")]
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

/// `route!(get, "/healthz", alive)`. The handler's `utoipa::path` must have the same method and path.
macro_rules! route {
    ($method:ident, $path:literal, $($handler:ident)::+) => {
        $crate::routes::Route {
            path: $path,
            handler: axum::routing::$method($($handler)::+),
            #[cfg(feature = "openapi")]
            description: {
                let description = utoipa_axum::routes!($($handler)::+);
                debug_assert!(description.1.get_path_item($path).is_some_and(|item| item.$method.is_some()), "{}", $path);
                description
            },
        }
    };
}
pub(crate) use route;

pub(crate) struct Route<S> {
    pub path: &'static str,
    pub handler: MethodRouter<S>,
    #[cfg(feature = "openapi")]
    pub description: UtoipaMethodRouter<S>,
}

pub(crate) struct Routes<S> {
    pub router: Router<S>,
    #[cfg(feature = "openapi")]
    described: OpenApiRouter<S>,
}

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    pub fn new() -> Self {
        Self {
            router: Router::new(),
            #[cfg(feature = "openapi")]
            described: OpenApiRouter::new(),
        }
    }

    pub fn with(self, route: Route<S>) -> Self {
        Self {
            router: self.router.route(route.path, route.handler),
            #[cfg(feature = "openapi")]
            described: self.described.routes(route.description),
        }
    }

    pub fn merge(self, other: Self) -> Self {
        Self {
            router: self.router.merge(other.router),
            #[cfg(feature = "openapi")]
            described: self.described.merge(other.described),
        }
    }

    #[cfg(feature = "openapi")]
    pub fn into_openapi(self) -> utoipa::openapi::OpenApi {
        self.described.into_openapi()
    }
}

/// Serves a document of `docs/reference/openapi`. A test keeps those equal to the handlers' descriptions, whose code would add
/// a megabyte to the optimized program.
pub(crate) fn committed_document(json: &'static str) -> Response {
    ([(CONTENT_TYPE, "application/json")], json).into_response()
}
