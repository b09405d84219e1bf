// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {IUpkeep, KeeperForwarder} from "../KeeperForwarder.sol";

interface Cheats {
    function expectRevert(bytes calldata data) external;
    function expectRevert() external;
    function prank(address sender) external;
    function roll(uint256 number) external;
}

/// @dev Runs whenever it is called. It reverts if it gets any data.
contract Counter is IUpkeep {
    uint256 public runs;

    function performUpkeep(bytes calldata performData) external {
        require(performData.length == 0);
        runs++;
    }
}

contract KeeperForwarderTest {
    Cheats private constant VM = Cheats(0x7109709ECfa91a80626fF3989D68f67F5b1DD12D);
    uint32 private constant GAS = 100_000;

    KeeperForwarder private forwarder = new KeeperForwarder();
    Counter private counter = new Counter();

    function setUp() public {
        forwarder.setSender(address(this), true);
        VM.roll(25);
    }

    function test_aCheckFromBeforeTheLastRunIsDropped() public {
        require(_perform("a", 10) && !_perform("a", 10) && !_perform("a", 20));
        require(_perform("b", 20), "upkeeps are independent");
        VM.roll(26);
        require(_perform("a", 25) && counter.runs() == 3);
    }

    function test_aFailingUpkeepDoesNotRevertTheTransaction() public {
        require(!forwarder.perform(address(counter), "a", 20, GAS, hex"01"));
    }

    function test_anUpkeepGetsItsWholeGasLimit() public {
        VM.expectRevert(abi.encodeWithSelector(KeeperForwarder.TooLittleGas.selector));
        forwarder.perform{gas: GAS}(address(counter), "a", 20, GAS, "");
    }

    function test_onlySendersAndSimulationsAreForwarded() public {
        forwarder.setSender(address(this), false);
        VM.expectRevert(abi.encodeWithSelector(KeeperForwarder.NotASender.selector, address(this)));
        _perform("a", 20);
        VM.prank(address(0));
        require(_perform("a", 20));
    }

    function test_onlyTheOwnerAdmitsSenders() public {
        VM.prank(address(1));
        VM.expectRevert();
        forwarder.setSender(address(1), true);
    }

    function _perform(bytes32 upkeep, uint64 checkedBlock) private returns (bool) {
        return forwarder.perform(address(counter), upkeep, checkedBlock, GAS, "");
    }
}
