//! Deploys through the standard CREATE2 factory. A deployment is then a plain call, which fits into a Safe's batch, and its address is
//! known beforehand.
//!
//! Anybody can send the same deployment first, and the factory reverts for a contract that exists. So the call deploys a wrapper, whose
//! constructor calls the factory only if the contract is missing. The wrapper destroys itself, which frees its own address (EIP-6780).

use eigenshift_chain::TransactionRequest;
pub use eigenshift_chain::deploy::FACTORY;
use eigenshift_types::{Address, B256};

const SALT_BYTES: usize = 32;
const WRAPPER_BYTES: u8 = 54;
/// What the wrapper adds to a contract's creation code.
pub(crate) const OVERHEAD_BYTES: usize = WRAPPER_BYTES as usize + SALT_BYTES;
/// The offset of the wrapper's last part.
const DONE: u8 = 51;

/// Returns the contract's address, and a call after which it exists.
pub(crate) fn deploy(salt: B256, creation: &[u8]) -> (Address, TransactionRequest) {
    let address = FACTORY.create2_from_code(salt.0, creation);
    let parts: [&[u8]; 10] = [
        &[0; SALT_BYTES],
        // if extcodesize(address), jump to DONE
        &[0x73],
        address.as_slice(),
        &[0x3b, 0x60, DONE, 0x57],
        // size := codesize() - WRAPPER_BYTES; codecopy(0, WRAPPER_BYTES, size)
        &[0x60, WRAPPER_BYTES, 0x38, 0x03, 0x80, 0x60, WRAPPER_BYTES, 0x60, 0, 0x39],
        // if call(gas(), caller(), 0, 0, size, 0, 0), jump to DONE
        &[0x60, 0, 0x80, 0x82, 0x81, 0x80, 0x33, 0x5a, 0xf1, 0x60, DONE, 0x57],
        // revert(0, 0)
        &[0x60, 0, 0x80, 0xfd],
        // selfdestruct(caller())
        &[0x5b, 0x33, 0xff],
        salt.as_slice(),
        creation,
    ];
    (address, TransactionRequest::call(FACTORY, parts.concat()))
}

/// Returns the address and the creation code of a call from [`deploy`].
pub(crate) fn deployed_by(request: &TransactionRequest) -> Option<(Address, &[u8])> {
    let (salt, creation) = request.data.get(OVERHEAD_BYTES..)?.split_first_chunk::<SALT_BYTES>()?;
    let (address, expected) = deploy(B256::from(*salt), creation);
    (expected.to == request.to && expected.data == request.data).then_some((address, creation))
}
