//! The functions of EigenLayer's contracts that a launch calls.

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
    function configureOperatorSet(OperatorSet set, uint8 curve);

    // Permission controller.
    function getAppointees(address account, address target, bytes4 selector) returns (address[]);
    function setAppointee(address account, address appointee, address target, bytes4 selector);

    // Delegation manager, and strategy manager.
    function strategyManager() returns (address);
    function strategyIsWhitelistedForDeposit(address strategy) returns (bool);

    // Operator table updater.
    function getCertificateVerifier(uint8 curve) returns (address);

    // Table calculator.
    struct G1Point { uint256 x; uint256 y; }
    struct Bn254Table { bytes32 root; uint256 count; G1Point aggregate; uint256[] totals; }
    struct EcdsaOperator { address key; uint256[] weights; }
    function calculateOperatorTableBytes(OperatorSet set) returns (bytes);
    function OPERATOR_INFO_LEAF_SALT() returns (uint8);
}

/// The overload of core 1.9 and later.
pub(super) mod with_slasher {
    use super::sol;

    sol! {
        struct CreateSetParams { uint32 id; address[] strategies; address slasher; }
        function createOperatorSets(address avs, CreateSetParams[] params);
    }
}

/// `CurveType` of a set that is not configured yet.
pub(super) const NO_CURVE: u8 = 0;
pub(super) const ECDSA: u8 = 1;
pub(super) const BN254: u8 = 2;

pub(super) const fn curve(kind: RegistryKind) -> u8 {
    if kind.is_ecdsa() { ECDSA } else { BN254 }
}
