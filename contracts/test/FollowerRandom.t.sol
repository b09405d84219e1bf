// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {BN254} from "../libraries/BN254.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {TestKeys, vm} from "./CoreFixtures.sol";
import {FollowerFixture} from "./FollowerFixtures.sol";

/// @dev Operators leave, return, and change or drop their keys, so that seats pass between keys and keys between seats.
/// forge-config: default.gas_limit = 4000000000
contract FollowerRandomTest is FollowerFixture {
    uint256 private constant OPERATORS = 7;
    uint256 private constant STEPS = 150;

    /// @dev The hash of `entries(number)` while that snapshot was the newest.
    mapping(uint32 number => bytes32) private contents;
    mapping(bytes32 id => uint256) private secrets;
    uint256 private lastSecret;
    uint256 private random;
    uint256 private accepted;

    function setUp() public {
        _deployBoth();
        for (uint256 number = 1; number <= OPERATORS; number++) {
            _prepare(number);
            if (number % 3 != 0) _registerKey(_operator(number));
            if (number <= 5) core.join(_operator(number));
        }
    }

    /// forge-config: default.fuzz.runs = 8
    function testFuzz_theFollowerJudgesEveryHomeBlockAsTheRegistryDoes(uint256 seed) public {
        // The portal burns gas in a loop, which would never end without metering. A high base fee shortens it.
        vm.fee(100 gwei);
        random = seed;
        _settle();
        _refreshAndCheck();
        for (uint256 step = 0; step < STEPS; step++) {
            uint256 kind = _draw(16);
            if (kind < 6) _refreshAndCheck();
            else if (kind < 8) _pass(kind == 6 ? WARM_UP : _draw(3) == 0 ? CORE_DELAY : 600);
            // The core refuses some, such as an early return.
            else try this.act(kind, _operator(1 + _draw(OPERATORS))) {} catch {}
        }
        for (uint32 number = 1; number <= _newest().number; number++) {
            vm.assertTrue(keccak256(abi.encode(registry.entries(number))) == contents[number]);
        }
        vm.assertTrue(accepted != 0);
    }

    function act(uint256 kind, address operator) external {
        if (kind == 8) return core.deposit(operator, 0, UNIT);
        if (kind == 9) return core.depart(operator);
        if (kind == 10) core.slash(operator, 0, WHOLE / 16);
        if (kind > 12) {
            if (registry.isRegistered(operator)) core.depart(operator);
            if (kind == 13) _refreshAndCheck();
            _pass(CORE_DELAY);
            try core.deregisterKey(operator) {} catch {}
            if (_draw(2) == 0) _registerKey(operator);
        }
        if (kind > 10) core.join(operator);
        registry.enrol(_unenrolled());
    }

    function _registerKey(address operator) private {
        lastSecret++;
        secrets[_id(TestKeys.g1(lastSecret))] = lastSecret;
        core.registerKey(operator, lastSecret);
    }

    function _refreshAndCheck() private {
        registry.enrol(_unenrolled());
        _refresh();
        uint32 newest = _newest().number;
        bytes32 hash = keccak256(abi.encode(registry.entries(newest)));
        vm.assertTrue(contents[newest] == 0 || contents[newest] == hash);
        contents[newest] = hash;
        if (_draw(3) == 0) return;
        _arrive(_announce(newest, REPEAT_GAS - uint64(_draw(2))));
        if (follower.adopted() != newest && _draw(4) != 0) _adopt(newest);
        if (follower.adopted() == newest) _assertSameOperators();

        // Mostly a recent snapshot, because the others have expired. The blocks at its edges matter most.
        uint32 age = uint32(_draw(_draw(4) == 0 ? newest : 3) % newest);
        uint32 homeBlock = registry.span(newest - age).fromBlock - uint32(_draw(2));
        uint32 number = registry.spanAt(homeBlock).number;
        if (follower.snapshotAt(homeBlock) == 0) {
            if (number == 0) return;
            _fetch(number);
        }
        bytes memory proof = _randomProof(registry.entries(number));
        bytes memory call = abi.encodeCall(registry.checkCertificate, (DIGEST, hex"00", homeBlock, proof));
        bytes32 verdict = _reply(address(registry), call);
        call = abi.encodeCall(follower.checkHomeCertificate, (DIGEST, hex"00", homeBlock, proof));
        vm.assertTrue(_reply(address(follower), call) == verdict);
        (bool isAccepted,) = address(follower).staticcall(call);
        if (isAccepted) accepted++;
    }

    /// @dev Some keys sign. Now and then, one that does not is missing from the non-signers.
    function _randomProof(Snapshots.Entry[] memory entries) private returns (bytes memory) {
        BN254.G1Point[] memory absent = new BN254.G1Point[](entries.length);
        uint256 count = 0;
        uint256 secret = 0;
        for (uint256 i = 0; i < entries.length; i++) {
            vm.assertTrue(entries[i].canSign == (secrets[entries[i].id] != 0));
            if (entries[i].canSign && _draw(4) != 0) {
                secret += secrets[entries[i].id];
            } else if (_draw(16) != 0) {
                uint256 position = count++;
                for (; position != 0 && _id(absent[position - 1]) > entries[i].id; position--) {
                    absent[position] = absent[position - 1];
                }
                (, absent[position],) = registry.pubkey(entries[i].id);
            }
        }
        assembly ("memory-safe") {
            mstore(absent, count)
        }
        return _proofOf(DIGEST, secret == 0 ? 1 : secret, absent);
    }

    function _draw(uint256 bound) private returns (uint256) {
        random = uint256(keccak256(abi.encode(random)));
        return random % bound;
    }
}
