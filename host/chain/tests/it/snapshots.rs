//! Nodes read a `StakeRegistry` on EigenLayer's genuine core. The contract's own rules are tested in `contracts/test`.

use alloy_primitives::aliases::U96;
use alloy_primitives::{Address, Bytes};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::snapshots::{Problem, State, Terms};
use eigenshift_chain::{GasPrice, TransactionRequest, Wallet, registry};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier};
use eigenshift_types::{Registry, StakeSet};

use crate::history::assert_history_equals_state;
use crate::world::{Blocks, World, wallet};

/// Sends what the registry needs.
async fn maintain(world: &World, address: Address) -> State {
    loop {
        let state = State::read(world.chain(), address).await.unwrap();
        // Nothing is refunded here, so each step tries all alternatives.
        let price = GasPrice { base_fee: 1, tip: 0 };
        let Some(job) = state.next_job(world.chain(), price).await.unwrap() else { return state };
        world.setup().run(&job.request).await.unwrap();
    }
}

#[tokio::test]
async fn a_member_without_a_key_cannot_sign_and_pruned_state_gives_the_same_operators() {
    let wallets: Vec<Wallet> = (10..13).map(wallet).collect();
    let world = World::embedded_with(Blocks::OnDemand, wallets.iter().map(Wallet::address)).await;
    world.as_embedded().set_automine(true).await.unwrap();
    let owner = world.setup();
    let codes = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &codes).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
    let terms = Terms {
        allocationManager: source.core.allocations,
        keyRegistrar: source.keys,
        avs: set.avs,
        operatorSetId: 0,
        strategies: vec![source.core.strategy],
        minTotalStake: U96::from(150_u64),
        warmUp: 0,
        grace: 3600,
        dailyRefunds: U96::ZERO,
    };
    let creation = TransactionRequest { data: terms.creation().unwrap().into(), ..TransactionRequest::default() };
    let deployed = owner.run(&creation).await.unwrap();
    let address = deployed.contract.unwrap();
    let stakes = Registry::StakeRegistry(StakeSet { registry: address, follower: None, avs: set.avs, id: 0 });
    let by = |number: usize| Setup { wallet: &wallets[number], ..world.setup() };
    let contracts = async || OperatorSetContracts::find(world.chain(), set, world.head().await.hash).await.unwrap();

    for number in 0..2 {
        let key = SecretKey::from_bytes(Curve::Bn254, &[number + 1; 32]).unwrap();
        source.enrol(set, &by(number.into()), &key, 1_000).await.unwrap();
        let is_short = matches!(maintain(&world, address).await.problems()[..], [Problem::BelowMinimum { .. }]);
        assert_eq!(is_short, number == 0);
    }
    // This registrar does not ask for a key.
    let keyless = wallets[2].address();
    source.core.deposit(&by(2), 1_000).await.unwrap();
    by(2).run(&contracts().await.become_operator("")).await.unwrap();
    by(2).run(&contracts().await.allocate(keyless, 10).await.unwrap()).await.unwrap();
    by(2).run(&contracts().await.join(keyless, Bytes::new())).await.unwrap();
    maintain(&world, address).await;
    let read = registry::operators(world.chain(), stakes, Curve::Bn254, &[0], world.head().await).await.unwrap();
    assert_eq!(read.quorums[0].total_stake, 300.into());
    assert!(read.operators.iter().all(|operator| operator.g2.is_empty() == (operator.address == keyless)));

    // The second departure leaves too little stake.
    for (number, account) in wallets.iter().enumerate().take(2) {
        by(number).run(&contracts().await.leave(account.address())).await.unwrap();
        assert_eq!(maintain(&world, address).await.total.is_zero(), number == 1);
    }
    assert_history_equals_state(&world, stakes, Curve::Bn254, &[0], deployed.block.number).await;
}
