//! Tests of the plugin's logic. They run without a host and without WebAssembly.

use eigenshift_guest::onchain::Logic;
use eigenshift_guest::{TaskError, U256, testing};
use squares_avs::bindings::{Plugin, Request};

fn square(number: U256) -> Result<U256, TaskError> {
    Ok(Plugin::respond(&Request { number }, &testing::context())?.square)
}

#[test]
fn the_response_is_the_exact_square() {
    assert_eq!(square(U256::from(12)), Ok(U256::from(144)));
    let largest = U256::from(u128::MAX);
    assert_eq!(square(largest), Ok(largest * largest));
}

#[test]
fn a_square_that_exceeds_uint256_makes_the_task_invalid() {
    for number in [U256::from(1) << 128, U256::MAX] {
        assert!(matches!(square(number), Err(TaskError::InvalidTask(_))));
    }
}
