// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {BN254} from "../libraries/BN254.sol";
import {CoreSet, ICoreAllocations} from "../registries/IEigenLayerCore.sol";
import {Vm} from "./Fixtures.sol";

interface CoreVm is Vm {
    function accesses(address account) external returns (bytes32[] memory reads, bytes32[] memory writes);
    function expectRevert() external;
    function getBlockTimestamp() external view returns (uint256);
    function parseJsonBytes(string calldata json, string calldata key) external pure returns (bytes memory);
    function pauseGasMetering() external;
    function readFile(string calldata path) external view returns (string memory);
    function record() external;
    function resumeGasMetering() external;
    function startPrank(address sender) external;
    function stopPrank() external;
}

CoreVm constant vm = CoreVm(address(uint160(uint256(keccak256("hevm cheat code")))));
/// @dev Ethereum's deallocation and withdrawal delays.
uint32 constant DELAY_BLOCKS = 100_800;

interface IAllocations is ICoreAllocations {
    struct NewSet {
        uint32 id;
        address[] strategies;
    }

    struct Allocation {
        CoreSet set;
        address[] strategies;
        uint64[] magnitudes;
    }

    struct Registration {
        address avs;
        uint32[] ids;
        bytes data;
    }

    struct Deregistration {
        address operator;
        address avs;
        uint32[] ids;
    }

    struct Slash {
        address operator;
        uint32 id;
        address[] strategies;
        uint256[] wads;
        string description;
    }

    function addStrategiesToOperatorSet(address avs, uint32 id, address[] calldata strategies) external;
    function createOperatorSets(address avs, NewSet[] calldata sets) external;
    function deregisterFromOperatorSets(Deregistration calldata params) external;
    function getMaxMagnitude(address operator, address strategy) external view returns (uint64);
    function isOperatorSlashable(address operator, CoreSet calldata set) external view returns (bool);
    function modifyAllocations(address operator, Allocation[] calldata params) external;
    function registerForOperatorSets(address operator, Registration calldata params) external;
    function removeStrategiesFromOperatorSet(address avs, uint32 id, address[] calldata strategies) external;
    function setAVSRegistrar(address avs, address registrar) external;
    function slashOperator(address avs, Slash calldata params) external;
    // forge-lint: disable-next-line(mixed-case-function)
    function updateAVSMetadataURI(address avs, string calldata uri) external;
}

interface IDelegation {
    struct Approval {
        bytes signature;
        uint256 expiry;
    }

    function delegateTo(address operator, Approval calldata approval, bytes32 salt) external;
    function isDelegated(address staker) external view returns (bool);
    function operatorShares(address operator, address strategy) external view returns (uint256);
    function registerAsOperator(address approver, uint32 allocationDelay, string calldata uri) external;
    function undelegate(address staker) external;
}

interface IKeys {
    function configureOperatorSet(CoreSet calldata set, uint8 curve) external;
    function deregisterKey(address operator, CoreSet calldata set) external;
    function getBN254KeyRegistrationMessageHash(address operator, CoreSet calldata set, bytes calldata key)
        external
        view
        returns (bytes32);
    function registerKey(address operator, CoreSet calldata set, bytes calldata key, bytes calldata signature) external;
}

/// @dev The functions of the token, `StrategyManager` and `ProxyAdmin`.
interface IOthers {
    function addStrategiesToDepositWhitelist(address[] calldata strategies) external;
    function approve(address spender, uint256 amount) external;
    function depositIntoStrategy(address strategy, address token, uint256 amount) external;
    function mint(address account, uint256 amount) external;
    function upgradeAndCall(address proxy, address implementation, bytes calldata data) external;
}

/// @dev Admits everybody, even without a key.
contract OpenRegistrar {
    fallback(bytes calldata) external returns (bytes memory) {
        return abi.encode(true);
    }
}

/// @dev Public keys of small secret keys. No precompile multiplies in G2. Elements of Fp2 have the imaginary part first.
library TestKeys {
    uint256 private constant P = BN254.P;

    function g1(uint256 secret) internal view returns (BN254.G1Point memory) {
        return BN254.scalar_mul(BN254.generatorG1(), secret);
    }

    function g2(uint256 secret) internal view returns (BN254.G2Point memory key) {
        if (secret == 1) {
            key = BN254.negGeneratorG2();
            key.Y = [P - key.Y[0], P - key.Y[1]];
            return key;
        }
        key = g2(secret / 2);
        uint256[2] memory slope = _times([uint256(0), 3], _times(key.X, key.X));
        key = _third(key, key, _over(slope, _times([uint256(0), 2], key.Y)));
        if (secret % 2 == 0) return key;
        BN254.G2Point memory one = g2(1);
        return _third(key, one, _over(_minus(one.Y, key.Y), _minus(one.X, key.X)));
    }

    function _third(BN254.G2Point memory a, BN254.G2Point memory b, uint256[2] memory slope)
        private
        pure
        returns (BN254.G2Point memory sum)
    {
        sum.X = _minus(_minus(_times(slope, slope), a.X), b.X);
        sum.Y = _minus(_times(slope, _minus(a.X, sum.X)), a.Y);
    }

    function _minus(uint256[2] memory a, uint256[2] memory b) private pure returns (uint256[2] memory) {
        return [addmod(a[0], P - b[0], P), addmod(a[1], P - b[1], P)];
    }

    function _times(uint256[2] memory a, uint256[2] memory b) private pure returns (uint256[2] memory product) {
        product[0] = addmod(mulmod(a[0], b[1], P), mulmod(a[1], b[0], P), P);
        product[1] = addmod(mulmod(a[1], b[1], P), P - mulmod(a[0], b[0], P), P);
    }

    function _over(uint256[2] memory a, uint256[2] memory b) private view returns (uint256[2] memory) {
        uint256 norm = addmod(mulmod(b[0], b[0], P), mulmod(b[1], b[1], P), P);
        (bool succeeded, bytes memory inverse) = address(5).staticcall(abi.encode(32, 32, 32, norm, P - 2, P));
        require(succeeded, "modexp failed");
        return _times(_times(a, [P - b[0], b[1]]), [0, abi.decode(inverse, (uint256))]);
    }
}

/// @dev EigenLayer's genuine core 1.8.1 behind proxies, with one BN254 operator set that this contract owns. It admits
/// everybody. The set has the first `listed` of four strategies. Its functions act for the account that they name.
contract Core {
    address private constant NOBODY = address(1);
    string private constant VERSION = "1.8.1";

    IAllocations public allocations;
    IDelegation public delegation;
    IKeys public keys;
    address[] private _strategies;
    IOthers private _deposits;
    IOthers private _token;
    IOthers private _admin;
    address private _pauser;

    function deploy(uint256 listed) external {
        string memory json = vm.readFile("target/forge/eigenlayer.json");
        _admin = IOthers(_create(_code(json, "middleware/ProxyAdmin"), ""));
        bytes memory proxy = bytes.concat(
            _code(json, "middleware/TransparentUpgradeableProxy"),
            abi.encode(_create(_code(json, "middleware/EmptyContract"), ""), _admin, "")
        );
        delegation = IDelegation(_create(proxy, ""));
        allocations = IAllocations(_create(proxy, ""));
        _deposits = IOthers(_create(proxy, ""));
        keys = IKeys(_create(proxy, ""));
        _pauser = _create(_code(json, "middleware/PauserRegistry"), abi.encode(_one(address(this)), this));
        _fillProxies(json);
        _token = IOthers(_create(_code(json, "core/MockERC20"), ""));
        address base = _create(_code(json, "middleware/StrategyBase"), abi.encode(_deposits, _pauser, VERSION));
        for (uint256 i = 0; i < 4; i++) {
            _strategies.push(_create(proxy, ""));
            _admin.upgradeAndCall(_strategies[i], base, abi.encodeWithSignature("initialize(address)", _token));
            for (uint256 j = i; j != 0 && _strategies[j - 1] > _strategies[j]; j--) {
                (_strategies[j - 1], _strategies[j]) = (_strategies[j], _strategies[j - 1]);
            }
        }
        _deposits.addStrategiesToDepositWhitelist(_strategies);

        allocations.updateAVSMetadataURI(address(this), "");
        setRegistrar(address(new OpenRegistrar()));
        IAllocations.NewSet[] memory sets = new IAllocations.NewSet[](1);
        sets[0].strategies = strategies(listed);
        allocations.createOperatorSets(address(this), sets);
        keys.configureOperatorSet(set(), 2);
    }

    function setRegistrar(address registrar) public {
        allocations.setAVSRegistrar(address(this), registrar);
    }

    function setListed(uint256 strategy, bool isListed) external {
        if (isListed) allocations.addStrategiesToOperatorSet(address(this), 0, _one(_strategies[strategy]));
        else allocations.removeStrategiesFromOperatorSet(address(this), 0, _one(_strategies[strategy]));
    }

    /// @dev It can allocate from the next block on.
    function becomeOperator(address operator) external {
        vm.prank(operator);
        delegation.registerAsOperator(address(0), 0, "");
    }

    function registerKey(address operator, uint256 secret) external {
        bytes memory key = abi.encode(TestKeys.g1(secret), TestKeys.g2(secret));
        bytes32 digest = keys.getBN254KeyRegistrationMessageHash(operator, set(), key);
        bytes memory signature = abi.encode(BN254.scalar_mul(BN254.hashToG1(digest), secret));
        vm.prank(operator);
        keys.registerKey(operator, set(), key, signature);
    }

    function deregisterKey(address operator) external {
        vm.prank(operator);
        keys.deregisterKey(operator, set());
    }

    function deposit(address staker, uint256 strategy, uint256 amount) external {
        _token.mint(staker, amount);
        vm.prank(staker);
        _token.approve(address(_deposits), amount);
        vm.prank(staker);
        _deposits.depositIntoStrategy(_strategies[strategy], address(_token), amount);
    }

    function delegate(address staker, address operator) external {
        vm.prank(staker);
        delegation.delegateTo(operator, IDelegation.Approval("", 0), 0);
    }

    function undelegate(address staker) external {
        vm.prank(staker);
        delegation.undelegate(staker);
    }

    function allocate(address operator, uint256 strategy, uint64 magnitude) external {
        IAllocations.Allocation[] memory params = new IAllocations.Allocation[](1);
        params[0] = IAllocations.Allocation(set(), _one(_strategies[strategy]), new uint64[](1));
        params[0].magnitudes[0] = magnitude;
        vm.prank(operator);
        allocations.modifyAllocations(operator, params);
    }

    function join(address operator) external {
        vm.prank(operator);
        allocations.registerForOperatorSets(operator, IAllocations.Registration(address(this), new uint32[](1), ""));
    }

    function depart(address operator) external {
        vm.prank(operator);
        allocations.deregisterFromOperatorSets(IAllocations.Deregistration(operator, address(this), new uint32[](1)));
    }

    /// @return lost the delegated shares that the operator has lost
    function slash(address operator, uint256 strategy, uint256 wad) external returns (uint256 lost) {
        uint256[] memory wads = new uint256[](1);
        wads[0] = wad;
        lost = delegation.operatorShares(operator, _strategies[strategy]);
        allocations.slashOperator(address(this), IAllocations.Slash(operator, 0, _one(_strategies[strategy]), wads, ""));
        lost -= delegation.operatorShares(operator, _strategies[strategy]);
    }

    function set() public view returns (CoreSet memory) {
        return CoreSet(address(this), 0);
    }

    /// @dev In ascending order.
    function strategies(uint256 count) public view returns (address[] memory first) {
        first = new address[](count);
        for (uint256 i = 0; i < count; i++) {
            first[i] = _strategies[i];
        }
    }

    function _fillProxies(string memory json) private {
        address permissions = _create(_code(json, "core/PermissionController"), abi.encode(VERSION));
        bytes memory arguments = abi.encode(NOBODY, NOBODY, delegation, _pauser, VERSION);
        address pods = _create(_code(json, "core/EigenPodManager"), arguments);
        bytes memory call = abi.encodeWithSignature("initialize(uint256)", 0);
        arguments = abi.encode(_deposits, pods, allocations, _pauser, permissions, DELAY_BLOCKS, VERSION);
        _admin.upgradeAndCall(address(delegation), _create(_code(json, "core/DelegationManager"), arguments), call);
        arguments = abi.encode(delegation, NOBODY, _pauser, permissions, DELAY_BLOCKS, 0, VERSION);
        _admin.upgradeAndCall(address(allocations), _create(_code(json, "core/AllocationManager"), arguments), call);
        call = abi.encodeWithSignature("initialize(address,address,uint256)", this, this, 0);
        arguments = abi.encode(allocations, delegation, _pauser, VERSION);
        _admin.upgradeAndCall(address(_deposits), _create(_code(json, "core/StrategyManager"), arguments), call);
        // It has no initializer.
        call = abi.encodeWithSignature("version()");
        arguments = abi.encode(permissions, allocations, VERSION);
        _admin.upgradeAndCall(address(keys), _create(_code(json, "core/KeyRegistrar"), arguments), call);
    }

    function _code(string memory json, string memory name) private pure returns (bytes memory) {
        return vm.parseJsonBytes(json, string.concat("$['", name, "']"));
    }

    function _create(bytes memory code, bytes memory arguments) private returns (address created) {
        code = bytes.concat(code, arguments);
        assembly ("memory-safe") {
            created := create(0, add(code, 32), mload(code))
        }
        require(created != address(0), "deployment failed");
    }

    function _one(address account) private pure returns (address[] memory list) {
        list = new address[](1);
        list[0] = account;
    }
}
