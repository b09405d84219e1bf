// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Lets a registered operator name another account that may send its transactions
/// @notice The operator's own account can leave the AVS and move its stake. With a named account, its key need not be on
/// a machine that runs the AVS.
abstract contract Submitters {
    /// @notice An operator named an account that may send its transactions, or took that back.
    event SubmitterNamed(address indexed operator, address indexed submitter);

    /// @notice The caller is neither a registered operator nor named by one.
    error NotAnOperator(address caller);
    /// @notice Another operator has named this account.
    error NamedByAnother(address submitter, address operator);

    /// @notice For each named account, the operator that named it.
    mapping(address submitter => address operator) public operatorOf;

    /// @notice Names an account that may send transactions for the caller, or takes that back.
    function nameSubmitter(address submitter, bool allowed) external {
        if (!_isOperator(msg.sender)) revert NotAnOperator(msg.sender);
        address former = operatorOf[submitter];
        // While the operator that named an account is registered, no other operator can name this account.
        if (former != msg.sender && _isOperator(former)) revert NamedByAnother(submitter, former);
        operatorOf[submitter] = allowed ? msg.sender : address(0);
        // Also emitted when the operator takes the permission back. `operatorOf` tells which of the two happened.
        emit SubmitterNamed(msg.sender, submitter);
    }

    /// @dev Returns whether an account is a registered operator.
    function _isOperator(address account) internal view virtual returns (bool);

    /// @dev Returns whether an account is a registered operator, or named by one.
    function _maySubmit(address account) internal view returns (bool) {
        return _isOperator(account) || _isOperator(operatorOf[account]);
    }
}
