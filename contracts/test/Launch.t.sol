// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Owned} from "../access/Owned.sol";
import {IOperatorKeys, Registrar} from "../launch/Registrar.sol";
import {TeamRegistry} from "../launch/TeamRegistry.sol";
import {BN254} from "../libraries/BN254.sol";
import {Membership} from "../registries/Membership.sol";
import {vm} from "./Fixtures.sol";

address constant OWNER = address(0xA11CE);
address constant OPERATOR = address(0xB0B);

/// @dev The test contract plays `AllocationManager`. `KeyRegistrar` is mocked.
contract RegistrarTest {
    address private constant KEYS = address(0xE16E);

    Registrar private registrar = new Registrar(address(this), IOperatorKeys(KEYS), OWNER, 7);
    uint32[] private sets = [7];

    function setUp() public {
        vm.mockCall(KEYS, IOperatorKeys.isRegistered.selector, abi.encode(true));
        vm.prank(OWNER);
        registrar.setAllowed(OPERATOR, true);
    }

    function test_theDeployerHasNoAuthority() public {
        vm.expectPartialRevert(Owned.NotOwner.selector);
        registrar.setAllowed(OPERATOR, false);
        vm.assertTrue(registrar.supportsAVS(OWNER));
        vm.assertFalse(registrar.supportsAVS(address(this)));
    }

    function test_registrationNeedsPermissionAndAKey() public {
        registrar.registerOperator(OPERATOR, OWNER, sets, "");
        vm.expectPartialRevert(Registrar.NotAllowed.selector);
        registrar.registerOperator(address(1), OWNER, sets, "");
        vm.mockCall(KEYS, IOperatorKeys.isRegistered.selector, abi.encode(false));
        vm.expectPartialRevert(Registrar.NoKeyRegistered.selector);
        registrar.registerOperator(OPERATOR, OWNER, sets, "");
    }

    function test_registrationIsOnlyForItsOwnSetAndFromAllocationManager() public {
        vm.expectPartialRevert(Registrar.NotAllocationManager.selector);
        vm.prank(OPERATOR);
        registrar.registerOperator(OPERATOR, OWNER, sets, "");
        vm.expectPartialRevert(Registrar.OtherOperatorSet.selector);
        registrar.registerOperator(OPERATOR, address(1), sets, "");
        sets.push(8);
        vm.expectPartialRevert(Registrar.OtherOperatorSet.selector);
        registrar.registerOperator(OPERATOR, OWNER, sets, "");
    }

    function test_anOperatorWithoutPermissionCanLeave() public {
        vm.prank(OWNER);
        registrar.setAllowed(OPERATOR, false);
        registrar.deregisterOperator(OPERATOR, OWNER, sets);
        vm.assertTrue(registrar.isKnown(OPERATOR) && !registrar.isAllowed(OPERATOR));
    }
}

/// @dev The operator's secret key is R - 1. Its public keys are the negated generators, and it signs by negating.
contract TeamRegistryTest {
    TeamRegistry private registry = new TeamRegistry(OWNER);
    uint8[] private quorums = [0];
    uint96[] private stakes = [5];
    BN254.G1Point private proof;

    function setUp() public {
        proof = BN254.negate(BN254.hashToG1(registry.pubkeyRegistrationDigest(OPERATOR)));
        _admit(30);
    }

    function test_theDeployerHasNoAuthority() public {
        vm.expectPartialRevert(Owned.NotOwner.selector);
        registry.admit(OPERATOR, 1);
        vm.expectPartialRevert(Owned.NotOwner.selector);
        registry.eject(OPERATOR);
        vm.expectPartialRevert(Owned.NotOwner.selector);
        registry.setStakes(OPERATOR, quorums, stakes);
    }

    function test_theAdmittedStakeCountsFromRegistration() public {
        vm.assertEq(_total(), 0);
        _register();
        vm.assertEq(_total(), 30);
        _admit(40);
        vm.assertEq(_total(), 40);
    }

    function test_registeringAgainDoesNotUndoAReduction() public {
        _register();
        vm.prank(OWNER);
        registry.setStakes(OPERATOR, quorums, stakes);
        vm.prank(OPERATOR);
        registry.deregister();
        _register();
        vm.assertEq(_total(), 5);
    }

    function test_anEjectedOperatorHasNoStakeAndCannotReturn() public {
        _register();
        vm.prank(OWNER);
        registry.eject(OPERATOR);
        vm.assertEq(_total(), 0);
        vm.assertTrue(registry.isKnown(OPERATOR) && !registry.isRegistered(OPERATOR));
        vm.expectPartialRevert(Membership.NotAllowed.selector);
        _register();

        _admit(10);
        _register();
        (TeamRegistry.Operator[] memory operators,,) = registry.operatorState(quorums);
        vm.assertEq(operators.length, 1);
    }

    function _admit(uint96 stake) private {
        vm.prank(OWNER);
        registry.admit(OPERATOR, stake);
    }

    function _register() private {
        vm.prank(OPERATOR);
        registry.register(proof, BN254.negate(BN254.generatorG1()), BN254.negGeneratorG2());
    }

    function _total() private view returns (uint96) {
        return registry.totalStakeAt(0, type(uint32).max);
    }
}
