//! The OP stack's genuine portal and messengers, between two local chains.

use alloy_primitives::{Address, B256, Bytes, hex};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::TransactionRequest;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::follower::MESSENGER;
use eigenshift_eigenlayer::bridge::Rollup;
use serde_json::Value;

use crate::setup::optimism_contract;

/// Creation code that returns whatever follows it.
const WITHOUT_CONSTRUCTOR: [u8; 11] = hex!("600b380380600b5f395ff3");

sol! {
    struct ResourceConfig {
        uint32 maxResourceLimit;
        uint8 elasticityMultiplier;
        uint8 baseFeeMaxChangeDenominator;
        uint32 minimumBaseFee;
        uint32 systemTxMaxGas;
        uint128 maximumBaseFee;
    }
    #[derive(Default)]
    struct Addresses { address a; address b; address c; address d; address e; address f; address g; }

    function upgradeToAndCall(address implementation, bytes data);

    interface SystemConfig {
        function initialize(
            address owner, uint32 baseFeeScalar, uint32 blobFeeScalar, bytes32 batcher, uint64 gasLimit, address signer,
            ResourceConfig config, address inbox, Addresses addresses
        );
    }
    interface Portal {
        function initialize(address games, address config, address superchain, uint32 gameType);
    }
    interface L1Messenger {
        function initialize(address superchain, address portal, address config);
    }
    interface L2Messenger {
        function initialize(address other);
    }
}

fn code(name: &str, field: &str) -> Bytes {
    let compiled: Value = serde_json::from_slice(&std::fs::read(optimism_contract(name)).unwrap()).unwrap();
    compiled[field]["object"].as_str().unwrap().parse().unwrap()
}

async fn create(setup: &Setup<'_>, parts: [&[u8]; 2]) -> Address {
    let request = TransactionRequest { data: parts.concat().into(), ..TransactionRequest::default() };
    setup.run(&request).await.unwrap().contract.unwrap()
}

/// The constructors only lock the implementations, and set the delays of withdrawals.
async fn implementation(setup: &Setup<'_>, name: &str) -> Address {
    create(setup, [&WITHOUT_CONSTRUCTOR, &code(name, "deployedBytecode")]).await
}

async fn behind_proxy(setup: &Setup<'_>, name: &str, initialize: &impl SolCall) -> Address {
    let proxy = create(setup, [&code("Proxy", "bytecode"), &setup.wallet.address().abi_encode()]).await;
    let call = upgradeToAndCallCall {
        implementation: implementation(setup, name).await,
        data: initialize.abi_encode().into(),
    };
    setup.send(proxy, call.abi_encode()).await.unwrap();
    proxy
}

/// Deploys the bridge with the OP stack's default prices of deposits. Returns the portal. `second` sends on the `rollup`.
pub async fn deploy_bridge(first: &Setup<'_>, second: &Setup<'_>, rollup: &Rollup) -> Address {
    let nobody = Address::ZERO;
    let config = SystemConfig::initializeCall {
        owner: first.wallet.address(),
        baseFeeScalar: 0,
        blobFeeScalar: 0,
        batcher: B256::ZERO,
        gasLimit: 30_000_000,
        signer: nobody,
        config: ResourceConfig {
            maxResourceLimit: 20_000_000,
            elasticityMultiplier: 10,
            baseFeeMaxChangeDenominator: 8,
            minimumBaseFee: 1_000_000_000,
            systemTxMaxGas: 1_000_000,
            maximumBaseFee: u128::MAX,
        },
        inbox: nobody,
        addresses: Addresses::default(),
    };
    let config = behind_proxy(first, "SystemConfig", &config).await;
    let portal = Portal::initializeCall { games: nobody, config, superchain: nobody, gameType: 0 };
    let portal = behind_proxy(first, "OptimismPortal2", &portal).await;
    let messenger = L1Messenger::initializeCall { superchain: nobody, portal, config };
    let other = behind_proxy(first, "L1CrossDomainMessenger", &messenger).await;
    rollup.copy_to_messenger(implementation(second, "L2CrossDomainMessenger").await).await.unwrap();
    second.send(MESSENGER, L2Messenger::initializeCall { other }.abi_encode()).await.unwrap();
    portal
}
