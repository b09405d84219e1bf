//! Answer the questions of the contract `Squares`.

pub mod bindings;

use bindings::{Plugin, Request, Response};
use eigenshift_guest::TaskError;
use eigenshift_guest::onchain::{Context, Logic};

impl Logic for Plugin {
    /// Does the AVS's work. All operators must get the same response.
    fn respond(request: &Request, _context: &Context) -> Result<Response, TaskError> {
        let number = request.number;
        match number.checked_mul(number) {
            Some(square) => Ok(Response { square }),
            None => Err(TaskError::InvalidTask(format!("the square of {number} exceeds uint256"))),
        }
    }
}

eigenshift_guest::export_onchain!(Plugin);
