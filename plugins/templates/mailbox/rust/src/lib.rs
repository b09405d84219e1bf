//! Answers the tasks of EigenLayer's `TaskMailbox`. Write your logic in [`perform`].

pub mod mailbox;

use eigenshift_guest::alloy_sol_types::SolValue;
use eigenshift_guest::{Chain, TaskError, U256};

/// Returns the result for a task's payload: here, the square of a number.
///
/// Every operator must return the same bytes. `chain` reads the state at the block that created the task.
pub fn perform(payload: &[u8], _chain: &Chain) -> Result<Vec<u8>, TaskError> {
    let invalid = |why: &str| TaskError::InvalidTask(why.to_owned());
    let number =
        U256::abi_decode_validate(payload).map_err(|_| invalid("the payload is not abi.encode of a uint256"))?;
    let square = number.checked_mul(number).ok_or_else(|| invalid("the square exceeds uint256"))?;
    Ok(square.abi_encode())
}
