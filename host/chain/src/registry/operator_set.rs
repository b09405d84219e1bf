//! The interfaces of EigenLayer's contracts for operator sets, and of our reader.
#![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]

use alloy_sol_types::sol;
use eigenshift_types::TableRegistry;

sol! {
    struct OperatorSet { address avs; uint32 id; }

    // The contract `TableReader` of this project.
    struct G1Point { uint256 X; uint256 Y; }
    struct G2Point { uint256[2] X; uint256[2] Y; }
    struct Operator { address operator; G1Point pubkeyG1; G2Point pubkeyG2; uint256[] weights; }
    struct Sum { uint256 weight; G1Point apk; }
    struct EcdsaOperatorInfo { address key; uint256[] weights; }
    struct Table {
        uint32 time;
        uint32 sourceBlock;
        bytes32 root;
        uint32 maxStaleness;
        bool valid;
        bytes32 ecdsaDomain;
        EcdsaOperatorInfo[] ecdsaOperators;
    }
    function accounts(address registry, OperatorSet set, address[] keys) external view returns (address[] found);
    function operators(address registry, OperatorSet set) external view returns (Operator[] found, Sum[] sums);
    function table(address verifier, OperatorSet set, uint32 time) external view returns (Table found);

    // Cross-chain registry.
    function allocationManager() external view returns (address);
    function keyRegistrar() external view returns (address);
    function getOperatorTableCalculator(OperatorSet set) external view returns (address);
    function getTableUpdateCadence() external view returns (uint32);
    function getActiveGenerationReservations() external view returns (OperatorSet[]);
    function calculateOperatorTableBytes(OperatorSet set) external view returns (bytes);

    // Table calculator.
    function getOperatorWeights(OperatorSet set, address operator) external view returns (uint256[]);

    // Key registrar.
    function isRegistered(OperatorSet set, address operator) external view returns (bool);
    function getBN254Key(OperatorSet set, address operator) external view returns (G1Point g1, G2Point g2);
    function getBN254KeyRegistrationMessageHash(address operator, OperatorSet set, bytes keyData)
        external view returns (bytes32);
    function getOperatorSetCurveType(OperatorSet set) external view returns (uint8);
    function getECDSAAddress(OperatorSet set, address operator) external view returns (address);
    struct ECDSAKeyRegistration { address operator; address avs; uint32 operatorSetId; address keyAddress; }
    function registerKey(address operator, OperatorSet set, bytes keyData, bytes signature) external;

    // Allocation manager.
    struct Allocation { uint64 currentMagnitude; int128 pendingDiff; uint32 effectBlock; }
    struct AllocateParams { OperatorSet set; address[] strategies; uint64[] newMagnitudes; }
    function delegation() external view returns (address);
    function isMemberOfOperatorSet(address operator, OperatorSet set) external view returns (bool);
    function getStrategiesInOperatorSet(OperatorSet set) external view returns (address[]);
    function getMaxMagnitudes(address operator, address[] strategies) external view returns (uint64[]);
    function getAllocation(address operator, OperatorSet set, address strategy) external view returns (Allocation);
    function modifyAllocations(address operator, AllocateParams[] params) external;
    function getAllocationDelay(address operator) external view returns (bool isSet, uint32 delay);
    function setAllocationDelay(address operator, uint32 delay) external;
    function isOperatorSlashable(address operator, OperatorSet set) external view returns (bool);
    function ALLOCATION_CONFIGURATION_DELAY() external view returns (uint32);
    function DEALLOCATION_DELAY() external view returns (uint32);

    // Certificate verifier.
    function operatorTableUpdater() external view returns (address);

    // Operator table updater.
    function getLatestReferenceTimestamp() external view returns (uint32);
    function getGlobalTableRootByTimestamp(uint32 time) external view returns (bytes32);
    function getReferenceBlockNumberByTimestamp(uint32 time) external view returns (uint32);
    function updateOperatorTable(uint32 time, bytes32 globalRoot, uint32 index, bytes proof, bytes table) external;
}

impl From<&TableRegistry> for OperatorSet {
    fn from(set: &TableRegistry) -> Self {
        Self { avs: set.avs, id: set.id }
    }
}
