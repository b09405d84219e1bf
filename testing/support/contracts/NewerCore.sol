// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.29;

import {IERC20} from "@openzeppelin/contracts/token/ERC20/IERC20.sol";
import {Proxy} from "@openzeppelin/contracts/proxy/Proxy.sol";
import {Address} from "@openzeppelin/contracts/utils/Address.sol";

// Stand-ins for EigenLayer 1.13, whose bytecode is in no package. Each replaces the implementation behind one of
// EigenLayer's proxies, adds what EigenShift meets in the newer version, and delegates the rest to the old one.
// Their storage begins at slot 2^128, beyond that of the old implementation. They emit no events of their own.

struct OperatorSet {
    address avs;
    uint32 id;
}

interface OlderCore {
    struct NewSet {
        uint32 id;
        address[] strategies;
    }

    function createOperatorSets(address avs, NewSet[] calldata sets) external;
    function isOperatorSet(OperatorSet calldata set) external view returns (bool);
    function delegation() external view returns (address);
    function ALLOCATION_CONFIGURATION_DELAY() external view returns (uint32);
    function permissionController() external view returns (Permissions);
}

interface Permissions {
    function canCall(address account, address caller, address target, bytes4 selector) external returns (bool);
    function getAppointees(address account, address target, bytes4 selector) external returns (address[] memory);
}

abstract contract StandIn is Proxy {
    error InvalidPermissions();

    address internal immutable OLDER;

    constructor(address older) {
        OLDER = older;
    }

    modifier actsFor(address account) {
        Permissions permissions = _core().permissionController();
        require(permissions.canCall(account, msg.sender, address(this), msg.sig), InvalidPermissions());
        _;
    }

    receive() external payable {
        _fallback();
    }

    function _implementation() internal view override returns (address) {
        return OLDER;
    }

    function _core() internal view returns (OlderCore) {
        return OlderCore(address(this));
    }
}

/// @title Adds the exclusive slasher and the immediate allocation delay to `AllocationManager` 1.8.1.
contract NewerAllocations is StandIn layout at 2 ** 128 {
    error Deprecated();
    error InputAddressZero();
    error InvalidCaller();
    error InvalidOperatorSet();
    error SlasherNotSet();

    struct NewSet {
        uint32 id;
        address[] strategies;
        address slasher;
    }

    struct Slash {
        address operator;
        uint32 id;
        address[] strategies;
        uint256[] wads;
        string reason;
    }

    /// @dev `earlier` is the slasher before block `from`, and `later` from then on.
    struct Handover {
        address earlier;
        address later;
        uint32 from;
    }

    /// @dev Where 1.8.1 maps each operator to its allocation delay: four bytes, and above them the flag that it is set.
    uint256 private constant DELAYS_SLOT = 155;
    uint256 private constant DELAY_IS_SET = 1 << 32;

    mapping(address avs => mapping(uint32 id => Handover)) private handovers;

    constructor(address older) StandIn(older) {}

    function createOperatorSets(address avs, NewSet[] calldata sets) external {
        OlderCore.NewSet[] memory plain = new OlderCore.NewSet[](sets.length);
        for (uint256 i = 0; i < sets.length; i++) {
            require(sets[i].slasher != address(0), InputAddressZero());
            plain[i] = OlderCore.NewSet(sets[i].id, sets[i].strategies);
            handovers[avs][sets[i].id].later = sets[i].slasher;
        }
        Address.functionDelegateCall(OLDER, abi.encodeCall(OlderCore.createOperatorSets, (avs, plain)));
    }

    /// @dev Stricter than EigenLayer, which makes the AVS the slasher, but has deprecated this overload.
    function createOperatorSets(address, OlderCore.NewSet[] calldata) external pure {
        revert Deprecated();
    }

    function updateSlasher(OperatorSet calldata set, address slasher) external actsFor(set.avs) {
        require(_core().isOperatorSet(set), InvalidOperatorSet());
        address present = getSlasher(set);
        require(present != address(0), SlasherNotSet());
        require(slasher != address(0), InputAddressZero());
        uint32 from = uint32(block.number) + _core().ALLOCATION_CONFIGURATION_DELAY() + 1;
        handovers[set.avs][set.id] = Handover(present, slasher, from);
    }

    /// @notice Gives each set from before the upgrade its first appointee as the slasher, or else its AVS.
    function migrateSlashers(OperatorSet[] calldata sets) external {
        Permissions permissions = _core().permissionController();
        for (uint256 i = 0; i < sets.length; i++) {
            OperatorSet calldata set = sets[i];
            if (_core().isOperatorSet(set) && getSlasher(set) == address(0)) {
                address[] memory found = permissions.getAppointees(set.avs, address(this), this.slashOperator.selector);
                handovers[set.avs][set.id].later = found.length > 0 ? found[0] : set.avs;
            }
        }
    }

    /// @dev The old implementation still wants an admin or appointee too, so no test slashes through this.
    function slashOperator(address avs, Slash calldata slash) external {
        require(msg.sender == getSlasher(OperatorSet(avs, slash.id)), InvalidCaller());
        _fallback();
    }

    /// @notice The delay of a new operator, which the delegation manager sets, is in force at once.
    function setAllocationDelay(address operator, uint32 delay) external {
        if (msg.sender != _core().delegation()) _fallback();
        bytes32 slot = keccak256(abi.encode(operator, DELAYS_SLOT));
        uint256 value = DELAY_IS_SET | delay;
        assembly ("memory-safe") {
            sstore(slot, value)
        }
    }

    function getSlasher(OperatorSet memory set) public view returns (address) {
        Handover storage handover = handovers[set.avs][set.id];
        return block.number < handover.from ? handover.earlier : handover.later;
    }

    function getPendingSlasher(OperatorSet calldata set) external view returns (address, uint32) {
        Handover storage handover = handovers[set.avs][set.id];
        return block.number < handover.from ? (handover.later, handover.from) : (address(0), 0);
    }
}

/// @title Adds the optional protocol fee to `RewardsCoordinator` 1.3, for the kind of submission that EigenShift makes.
contract NewerRewards is StandIn layout at 2 ** 128 {
    struct Multiplier {
        address strategy;
        uint96 multiplier;
    }

    struct Reward {
        address operator;
        uint256 amount;
    }

    struct Submission {
        Multiplier[] strategies;
        IERC20 token;
        Reward[] rewards;
        uint32 start;
        uint32 duration;
        string description;
    }

    uint256 private constant FEE_PERCENT = 20;
    address private constant FEE_RECIPIENT = address(0xfee);

    mapping(address submitter => bool) public isOptedInForProtocolFee;

    constructor(address older) StandIn(older) {}

    function setOptInForProtocolFee(address submitter, bool isOptedIn) external actsFor(submitter) {
        isOptedInForProtocolFee[submitter] = isOptedIn;
    }

    /// @notice The caller pays the amounts that it names. The event has them without the fee.
    function createOperatorDirectedOperatorSetRewardsSubmission(OperatorSet memory set, Submission[] memory submissions)
        external
    {
        if (!isOptedInForProtocolFee[set.avs]) _fallback();
        for (uint256 i = 0; i < submissions.length; i++) {
            Reward[] memory rewards = submissions[i].rewards;
            uint256 fees = 0;
            for (uint256 j = 0; j < rewards.length; j++) {
                uint256 fee = rewards[j].amount * FEE_PERCENT / 100;
                rewards[j].amount -= fee;
                fees += fee;
            }
            require(submissions[i].token.transferFrom(msg.sender, FEE_RECIPIENT, fees));
        }
        Address.functionDelegateCall(OLDER, abi.encodeWithSelector(msg.sig, set, submissions));
    }
}
