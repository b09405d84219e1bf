//! The functions of this project's contracts that more than one command calls.

use alloy_sol_types::sol;

sol! {
    /// `contracts/launch/Registrar.sol`.
    interface Registrar {
        function setAllowed(address operator, bool allowed);
        function isAllowed(address operator) returns (bool);
        /// Whether the owner has ever decided about the operator. `TeamRegistry` has this function too.
        function isKnown(address operator) returns (bool);
    }

    /// `contracts/launch/TeamRegistry.sol`.
    interface TeamRegistry {
        /// Allows an operator. It gets this stake in quorum 0 when it registers, or at once if it is registered.
        function admit(address operator, uint96 stake);
        /// Withdraws the permission to register, and deregisters the operator if it is registered.
        function eject(address operator);
        function isAllowed(address operator) returns (bool);
        function isRegistered(address operator) returns (bool);
        function admittedStake(address operator) returns (uint96);
    }

    /// `contracts/avs/Fees.sol`.
    interface Fees {
        function owner() returns (address);
        function setRefundable(address sender, bool refundable);
        function isRefundable(address sender) returns (bool);
        function fee(uint32 callbackGas) returns (uint256);
    }
}
