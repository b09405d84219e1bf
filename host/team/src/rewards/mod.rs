//! Plans and submits rewards through EigenLayer's `RewardsCoordinator`.
//!
//! # Layout
//! - `submit`: checks a plan against the coordinator, and delivers its transactions.
//! - `earlier`: finds the AVS's earlier submissions. `guard`: makes a Safe's batch revert if it is executed again.
//! - `coordinator`: the coordinator's interface and limits.
//! - `compute`: derives a [`Plan`] from its [`Terms`]. `history` reads what it needs from the chains.
//! - `shares` and `participation`: the arithmetic, without I/O.
//! - `plan`, `day`, `units`: the plan file and its values.
//!
//! # Guarantees
//! - A plan is a function of its terms and of finalized blocks. It does not depend on who computes it, or when.
//! - Its amounts add up to exactly the total. Participation changes none of them.
//! - Nothing is sent for a plan that differs from its recomputation, or that the coordinator already has.

mod compute;
mod coordinator;
mod day;
mod earlier;
mod error;
mod guard;
mod history;
mod participation;
mod plan;
mod shares;
mod submit;
mod units;

pub use compute::{Request, plan, verify};
pub use day::{Day, InvalidDay};
pub use error::RewardsError;
pub use participation::Participation;
pub use plan::{Earner, Plan, PlanFile, Terms};
pub use shares::{Segment, Weighting};
pub use submit::{Submitted, submit};
pub use units::Units;
