//! Answer each question of the contract `Prices` from a web service.

pub mod bindings;

use bindings::{Plugin, Request, Response};
use eigenshift_guest::onchain::{Context, Logic};
use eigenshift_guest::{TaskError, http};

impl Logic for Plugin {
    fn respond(request: &Request, context: &Context) -> Result<Response, TaskError> {
        let feed = request.feed;
        let reply = http::Request::get(format!("https://api.example.org/prices/{feed}")).send()?;
        if reply.status == 404 {
            return Err(TaskError::InvalidTask(format!("the service has no feed {feed}")));
        }
        let price = String::from_utf8_lossy(&reply.error_for_status()?.body).parse();
        let price = price.map_err(|_| TaskError::Other("the service sent no price".to_owned()))?;
        Ok(Response { price, time: context.reference_time })
    }
}

eigenshift_guest::export_onchain!(Plugin);
