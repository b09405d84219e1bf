//! The functions that the commands call on EigenLayer's contracts, on the AVS's, on tokens and on a Safe.
//!
//! They are in one `sol!` block, because a block cannot use the structs of another.

use alloy_sol_types::sol;
use eigenshift_types::RegistryKind;

sol! {
    struct OperatorSet { address avs; uint32 id; }

    // Cross-chain registry.
    struct OperatorSetConfig { address owner; uint32 maxStalenessPeriod; }
    function allocationManager() returns (address);
    function keyRegistrar() returns (address);
    function permissionController() returns (address);
    function getSupportedChains() returns (uint256[] ids, address[] updaters);
    function getTableUpdateCadence() returns (uint32);
    function hasActiveGenerationReservation(OperatorSet set) returns (bool);
    function getOperatorTableCalculator(OperatorSet set) returns (address);
    function getOperatorSetConfig(OperatorSet set) returns (OperatorSetConfig);
    function createGenerationReservation(OperatorSet set, address calculator, OperatorSetConfig config);

    // Allocation manager.
    struct CreateSetParams { uint32 id; address[] strategies; }
    struct SlashingParams { address operator; uint32 id; address[] strategies; uint256[] wads; string description; }
    function delegation() returns (address);
    function DEALLOCATION_DELAY() returns (uint32);
    function getAVSRegistrar(address avs) returns (address);
    function getOperatorSetCount(address avs) returns (uint256);
    function getMembers(OperatorSet set) returns (address[]);
    function isOperatorSet(OperatorSet set) returns (bool);
    function getStrategiesInOperatorSet(OperatorSet set) returns (address[]);
    function updateAVSMetadataURI(address avs, string uri);
    function setAVSRegistrar(address avs, address registrar);
    function createOperatorSets(address avs, CreateSetParams[] params);
    function slashOperator(address avs, SlashingParams params);
    // Since core 1.9.
    function getSlasher(OperatorSet set) returns (address);

    // Key registrar.
    function getOperatorSetCurveType(OperatorSet set) returns (uint8);
    function isRegistered(OperatorSet set, address operator) returns (bool);
    function configureOperatorSet(OperatorSet set, uint8 curve);

    // Permission controller.
    function getAppointees(address account, address target, bytes4 selector) returns (address[]);
    function setAppointee(address account, address appointee, address target, bytes4 selector);

    // Delegation manager, and strategy manager.
    function strategyManager() returns (address);
    function strategyIsWhitelistedForDeposit(address strategy) returns (bool);

    // Operator table updater, and certificate verifier.
    function getCertificateVerifier(uint8 curve) returns (address);
    function latestReferenceTimestamp(OperatorSet set) returns (uint32);

    // Table calculator.
    struct G1Point { uint256 x; uint256 y; }
    struct Bn254Table { bytes32 root; uint256 count; G1Point aggregate; uint256[] totals; }
    struct EcdsaOperator { address key; uint256[] weights; }
    function calculateOperatorTableBytes(OperatorSet set) returns (bytes);
    function getOperatorSetWeights(OperatorSet set) returns (address[] operators, uint256[][] weights);
    function OPERATOR_INFO_LEAF_SALT() returns (uint8);

    // Rewards coordinator. It also has `allocationManager` and `strategyManager`.
    struct StrategyAndMultiplier { address strategy; uint96 multiplier; }
    struct OperatorReward { address operator; uint256 amount; }
    struct Submission {
        StrategyAndMultiplier[] strategies;
        address token;
        OperatorReward[] rewards;
        uint32 start;
        uint32 duration;
        string description;
    }

    event OperatorDirectedOperatorSetRewardsSubmissionCreated(
        address indexed caller, bytes32 indexed hash, OperatorSet set, uint256 nonce, Submission submission
    );
    function createOperatorDirectedOperatorSetRewardsSubmission(OperatorSet set, Submission[] submissions);
    function submissionNonce(address avs) returns (uint256);
    function getOperatorSetSplit(address operator, OperatorSet set) returns (uint16);
    function isOptedInForProtocolFee(address submitter) returns (bool);
    function paused(uint8 index) returns (bool);
    function CALCULATION_INTERVAL_SECONDS() returns (uint32);
    function MAX_REWARDS_DURATION() returns (uint32);
    function MAX_RETROACTIVE_LENGTH() returns (uint32);
    function GENESIS_REWARDS_TIMESTAMP() returns (uint32);
    function beaconChainETHStrategy() returns (address);

    // ERC-20.
    function decimals() returns (uint8);
    function balanceOf(address account) returns (uint256);
    function allowance(address owner, address spender) returns (uint256);
    function approve(address spender, uint256 amount);

    // `contracts/checkers/TableHistory.sol`.
    function noteTable();
    function notedTableAt(uint32 blockNumber) returns (uint32);

    // `contracts/avs/AvsBase.sol`.
    function registry() returns (address);
    function quorums() returns (bytes);
    function thresholdPercentage() returns (uint8);
    function logsCertificates() returns (bool);
    function maxSpan() returns (uint32);
    function responseWindow() returns (uint64);
    function maxCallbackGas() returns (uint32);
    function avsMaxRequestBytes() returns (uint32);

    // Safe.
    function getThreshold() returns (uint256);
    function getOwners() returns (address[]);

    // OpenZeppelin's `TimelockController`.
    function getMinDelay() returns (uint256);
}

/// The overload of core 1.9 and later.
pub(crate) mod with_slasher {
    use super::sol;

    sol! {
        struct CreateSetParams { uint32 id; address[] strategies; address slasher; }
        function createOperatorSets(address avs, CreateSetParams[] params);
    }
}

/// `CurveType` of a set that is not configured yet.
pub(crate) const NO_CURVE: u8 = 0;
pub(crate) const ECDSA: u8 = 1;
pub(crate) const BN254: u8 = 2;

pub(crate) const fn curve(kind: RegistryKind) -> u8 {
    if kind.is_ecdsa() { ECDSA } else { BN254 }
}
