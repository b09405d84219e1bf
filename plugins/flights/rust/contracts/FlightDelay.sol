// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "eigenshift/avs/AvsBase.sol";

interface IInsurer {
    /// @dev Anybody may name an insurer in a claim, so pay only for claims that you have filed or checked.
    function onVerdict(uint32 id, uint32 worstMinutes) external;
}

/// @title Asks operators how late the flights of a journey were, and tells the insurer
contract FlightDelay is AvsBase {
    struct Leg {
        string flight;
        uint64 departure;
    }

    struct Claim {
        address insurer;
        string policy;
        Leg[] legs;
    }

    /// @param delays in minutes, one for each leg
    struct Verdict {
        uint32[] delays;
        string note;
    }

    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Claim request, Verdict response);

    /// @notice The verdict does not have one delay for each leg.
    error WrongLegCount(uint256 expected, uint256 given);

    /// @dev Enough for an insurer to fill nine new storage slots under Amsterdam.
    uint32 private constant CALLBACK_GAS = 1_000_000;

    /// @notice The longest delay of each claim. Zero until `isAnswered(id)`.
    mapping(uint32 id => uint32) public worstMinutes;

    constructor(ICertificateChecker checker) AvsBase(checker) {}

    /// @param insurer an `IInsurer`, or zero for no callback
    function claim(address insurer, string calldata policy, Leg[] calldata legs) external returns (uint32 id) {
        return _ask(abi.encode(Claim(insurer, policy, legs)), insurer, CALLBACK_GAS);
    }

    /// @dev Zero accepts a plugin for any structs. In a contract of your own, return the hash that `plugin build` prints.
    function avsSchemaHash() public view virtual override returns (bytes32) {
        return 0;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        uint256 legs = abi.decode(question.request, (Claim)).legs.length;
        uint32[] memory delays = abi.decode(response, (Verdict)).delays;
        if (delays.length != legs) revert WrongLegCount(legs, delays.length);
        uint32 worst;
        for (uint256 i = 0; i < legs; i++) {
            if (delays[i] > worst) worst = delays[i];
        }
        worstMinutes[question.index] = worst;
    }

    function _callbackData(Question calldata question, bytes calldata) internal view override returns (bytes memory) {
        return abi.encodeCall(IInsurer.onVerdict, (question.index, worstMinutes[question.index]));
    }
}
