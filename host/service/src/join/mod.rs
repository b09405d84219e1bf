//! The checks before an operator joins an AVS from its descriptor.

mod error;
mod review;

pub use error::{JoinError, one_line};
pub use review::{Review, ReviewOptions, blocked_services, check_needs, first_status, may_ask_member, review};
