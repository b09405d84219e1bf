//! What the OpenAPI documents of the public and the admin listener share. Each handler describes its own route.

use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Components, Content, Info, OpenApi, Ref, RefOr, Required, ResponseBuilder, SecurityRequirement};
use utoipa::{PartialSchema, ToSchema};

use crate::error::ErrorBody;

/// An error reply that many routes have: status, name in the document, and description.
type SharedError = (&'static str, &'static str, &'static str);

const MALFORMED: SharedError = ("400", "Malformed", "`malformed`: the path, the query or the body cannot be parsed.");
const UNAUTHORIZED: SharedError = ("401", "Unauthorized", "`unauthorized`: the admin token is missing or wrong.");
const UNKNOWN: SharedError = ("404", "Unknown", "`unknown-avs` or `unknown-path`: there is no such AVS or path.");
const TOO_SLOW: SharedError = ("408", "TooSlow", "`too-slow`: the body took longer than 10 seconds.");
const TOO_LARGE: SharedError = ("413", "TooLarge", "`too-large`: the body exceeds the route's limit.");
const UNAVAILABLE: SharedError = (
    "503",
    "Unavailable",
    "`avs-not-running`: the AVS is starting, paused or failed on this node. Any other code is a transient failure: retry.",
);

/// The name of the admin listener's security scheme.
const ADMIN_TOKEN: &str = "adminToken";

/// Completes the document that a listener's routes have produced: adds the title, the parameter `avs`, and the errors that follow from
/// having that parameter or a body.
pub(crate) fn complete(mut document: OpenApi, title: &str, description: &str) -> OpenApi {
    document.info = Info::new(title, env!("CARGO_PKG_VERSION"));
    document.info.description = Some(description.to_owned());
    for_each_operation(&mut document, |path, operation, components| {
        if path.contains("{avs}") {
            let avs = ParameterBuilder::new()
                .name("avs")
                .parameter_in(ParameterIn::Path)
                .required(Required::True)
                .description(Some("The AVS's `id` in the node's configuration."))
                .schema(Some(String::schema()));
            operation.parameters.get_or_insert_default().insert(0, RefOr::T(avs.build()));
            add_errors(operation, components, &[MALFORMED, UNKNOWN, UNAVAILABLE]);
        }
        if operation.request_body.is_some() {
            add_errors(operation, components, &[MALFORMED, TOO_SLOW, TOO_LARGE]);
        }
    });
    document
}

/// Declares that every route needs the admin token.
pub(crate) fn require_admin_token(mut document: OpenApi) -> OpenApi {
    let mut bearer = Http::new(HttpAuthScheme::Bearer);
    bearer.description = Some("The content of the file `admin.token` in the node's data directory.".to_owned());
    document.components.get_or_insert_default().add_security_scheme(ADMIN_TOKEN, SecurityScheme::Http(bearer));
    document.security = Some(vec![SecurityRequirement::new(ADMIN_TOKEN, Vec::<String>::new())]);
    for_each_operation(&mut document, |_, operation, components| add_errors(operation, components, &[UNAUTHORIZED]));
    document
}

fn for_each_operation(document: &mut OpenApi, mut change: impl FnMut(&str, &mut Operation, &mut Components)) {
    let components = document.components.get_or_insert_default();
    for (path, item) in &mut document.paths.paths {
        for operation in item.get.iter_mut().chain(item.post.iter_mut()) {
            change(path, operation, components);
        }
    }
}

/// A route's own description of a status takes precedence.
fn add_errors(operation: &mut Operation, components: &mut Components, errors: &[SharedError]) {
    components.schemas.entry(ErrorBody::name().into_owned()).or_insert_with(ErrorBody::schema);
    for &(status, name, description) in errors {
        let body = Content::new(Some(Ref::from_schema_name(ErrorBody::name())));
        let response = ResponseBuilder::new().description(description).content("application/json", body);
        components.responses.insert(name.to_owned(), RefOr::T(response.build()));
        operation.responses.responses.entry(status.to_owned()).or_insert(RefOr::Ref(Ref::from_response_name(name)));
    }
}
