//! Tests without a host.

mod mailbox_contract;

use eigenshift_guest::alloy_sol_types::SolValue;
use eigenshift_guest::testing::FakeChain;
use eigenshift_guest::{TaskError, U256};
use mailbox_avs::perform;

#[test]
fn a_number_is_squared() {
    let result = perform(&U256::from(12).abi_encode(), &FakeChain::new().chain());
    assert_eq!(result, Ok(U256::from(144).abi_encode()));
}

#[test]
fn a_payload_without_a_square_is_invalid() {
    for payload in [vec![1], U256::MAX.abi_encode()] {
        assert!(matches!(perform(&payload, &FakeChain::new().chain()), Err(TaskError::InvalidTask(_))));
    }
}
