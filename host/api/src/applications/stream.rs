//! The results of an AVS as server-sent events.

use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use eigenshift_engine::results::{Cursor, Feed};
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName, header};
use serde_json::json;

use super::Applications;
use super::caller::{Access, Caller};
use super::clients::Resource;
use super::error::Refusal;
use crate::ApiError;
use crate::error::{ErrorBody, ListenerError};

/// Interval of the comments that keep proxies from closing an idle stream, and reveal a client that is gone.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Follow the results
///
/// Sends server-sent events until the client disconnects. `start` comes first. `result` has a `TaskResult`, when a task is certified and
/// when it ends; a result may repeat. `gap` has a `code`, a `message` and sometimes an `index`, and stands for results that the stream
/// skips. `end` has a `code` and a `message`, and comes last.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/results",
    operation_id = "followResults",
    tag = "applications",
    params(
        ("avs" = String, Path, description = "The name of the AVS on this node."),
        ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "The `id` of the last event that the client has processed, from any operator. Without it, the stream starts with the tasks that have not ended."),
    ),
    responses(
        (status = 200, description = "The stream of events.", content_type = "text/event-stream", body = String),
        (status = 400, description = "The request is malformed.", body = ErrorBody),
        (status = 401, description = "The API key is missing, wrong or revoked.", body = ErrorBody),
        (status = 403, description = "The key is not valid for this AVS.", body = ErrorBody),
        (status = 404, description = "This node has no such AVS.", body = ErrorBody),
        (status = 429, description = "A limit of the client is reached. See `Retry-After`.", body = ErrorBody),
        (status = 503, description = "The AVS is not running, or this node is behind `Last-Event-ID`.", body = ErrorBody),
    ),
    security(("apiKey" = [])),
))]
pub(super) async fn follow_results(
    State(state): State<Applications>,
    caller: Caller,
    path: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let Path(name) = path?;
    let access = caller.access(&state, &name, Resource::Stream)?;
    let cursor = last_event_id(&headers)?;
    let feed = access.until_revoked(access.avs.follow_results(cursor)).await??;
    // Gives the client a position before the first result.
    let start = Event::default().event("start").id(feed.cursor().to_string()).json_data(json!({}));
    let events = stream::iter([start]).chain(stream::unfold(Some((access, feed)), next_event));
    let events = Sse::new(events.boxed()).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL));
    // Otherwise nginx holds events back until its buffer is full.
    let unbuffered = (HeaderName::from_static("x-accel-buffering"), "no");
    Ok(([(header::CONNECTION, "close"), unbuffered], events).into_response())
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<Cursor>, ApiError> {
    let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) else { return Ok(None) };
    let cursor = id.to_str().ok().and_then(Cursor::parse);
    cursor.map(Some).ok_or_else(|| ApiError::malformed("invalid Last-Event-ID: send the id of an event unchanged"))
}

/// None once the stream has sent its last event.
type OpenStream = Option<(Access, Feed)>;

async fn next_event(open: OpenStream) -> Option<(Result<Event, axum::Error>, OpenStream)> {
    let (access, mut feed) = open?;
    // Results that are cached are ready at once. Without this, a long backlog would occupy the thread.
    tokio::task::yield_now().await;
    let next = access.until_revoked(Box::pin(feed.next_result())).await;
    let event = Event::default().id(feed.cursor().to_string());
    let event = match next {
        Ok(Some(Ok(result))) => event.event("result").json_data(result),
        Ok(Some(Err(error))) => {
            let gap = json!({ "code": error.code(), "message": error.to_string(), "index": error.index() });
            event.event("gap").json_data(gap)
        }
        Ok(None) => {
            let error = ListenerError::AvsNotRunning;
            let message = error.to_string();
            return Some((end(ApiError::from(error).code(), message), None));
        }
        Err(error) => return Some((end(error.code(), error.to_string()), None)),
    };
    Some((event, Some((access, feed))))
}

/// The last event. It has no id, because the feed may have moved past a result that was not sent.
fn end(code: &str, message: String) -> Result<Event, axum::Error> {
    Event::default().event("end").json_data(ErrorBody { code: code.to_owned(), message })
}
