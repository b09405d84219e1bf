//! A registry's history yields the same operators as old state. `eigenlayer.rs` and `ecdsa.rs` check EigenLayer's registries.

use std::sync::atomic::{AtomicUsize, Ordering};

use alloy_primitives::{Address, B256, Bytes, U256};
use async_trait::async_trait;
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::history::History;
use eigenshift_chain::registry::{self, table};
use eigenshift_chain::{
    Chain, EmbeddedChain, Error, Header, LogFilter, Receipt, SignedTransaction, Signer, TransactionRequest, Wallet,
};
use eigenshift_types::{BlockRef, EventLog, Registry, Stake};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;

use crate::world::{Blocks, OPERATOR_REGISTRY, OPERATOR_REGISTRY_12381, World, wallet};

/// An endpoint that has no state before the block `first`, and refuses such calls as geth does.
struct Pruned {
    chain: EmbeddedChain,
    first: u64,
    refusals: AtomicUsize,
}

impl Pruned {
    /// Prunes all existing blocks.
    async fn new(world: &World) -> Self {
        world.mine().await;
        Self { chain: world.as_embedded().clone(), first: world.head().await.number, refusals: AtomicUsize::new(0) }
    }

    async fn check(&self, at: B256) -> Result<(), Error> {
        if self.chain.header_by_hash(at).await?.is_some_and(|header| header.block.number >= self.first) {
            return Ok(());
        }
        self.refusals.fetch_add(1, Ordering::Relaxed);
        Err(Error::Refused { code: -32_000, message: "historical state is not available".to_owned() })
    }
}

#[async_trait]
impl Chain for Pruned {
    fn chain_id(&self) -> u64 {
        self.chain.chain_id()
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.check(at).await?;
        self.chain.call(to, data, at).await
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.check(at).await?;
        self.chain.run_code(code, data, at).await
    }

    async fn head(&self) -> Result<Header, Error> {
        self.chain.head().await
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.chain.finalized().await
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.chain.header_by_number(number).await
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.chain.header_by_hash(hash).await
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.chain.logs(filter).await
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.chain.transaction_count(account).await
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        self.chain.balance(account).await
    }

    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        self.chain.prepare(signer, request, nonce, bump).await
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        self.chain.send(transaction).await
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.chain.receipt(tx).await
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.chain.heads()
    }
}

/// Compares both ways of reading at every block since `first`. The blocks are shuffled, to exercise the cache of events.
pub async fn assert_history_equals_state(world: &World, registry: Registry, curve: Curve, quorums: &[u8], first: u64) {
    let archive = world.chain();
    let pruned = Pruned::new(world).await;
    let history = History::default();
    let mut numbers: Vec<u64> = (first..pruned.first).collect();
    numbers.shuffle(&mut StdRng::seed_from_u64(1));
    for number in numbers {
        let header = archive.header_by_number(number).await.unwrap().unwrap();
        let at = header.block;
        match &registry {
            Registry::OperatorSet(_) | Registry::EcdsaOperatorSet(_) => {
                let expected = table::usable(archive, &registry, at.hash, header.timestamp).await.unwrap();
                assert_eq!(history.table(&pruned, &registry, &header).await, Ok(expected), "block {number}");
            }
            Registry::EcdsaStakeRegistry(stakes) => {
                let expected = registry::operators(archive, registry, curve, quorums, at).await.unwrap();
                assert_eq!(history.stakes(&pruned, stakes, Vec::new(), at).await, Ok(expected), "block {number}");
            }
            Registry::OperatorRegistry(_) | Registry::StakeRegistry(_) | Registry::Middleware { .. } => {
                let expected = registry::answer(archive, registry, curve, quorums, at).await.unwrap();
                assert_eq!(history.answer(&pruned, registry, curve, quorums, at).await, Ok(expected), "block {number}");
            }
        }
    }
}

#[tokio::test]
async fn the_history_of_an_own_registry_equals_its_old_state() {
    for (curve, code) in [(Curve::Bn254, OPERATOR_REGISTRY), (Curve::Bls12381, OPERATOR_REGISTRY_12381)] {
        let wallets: Vec<Wallet> = (10..13).map(wallet).collect();
        let accounts: Vec<Address> = wallets.iter().map(Wallet::address).collect();
        let world = World::embedded_with(Blocks::OnDemand, accounts.clone()).await;
        world.as_embedded().set_automine(true).await.unwrap();
        let address = world.setup().deploy(code, &[]).await.unwrap();
        let first = world.head().await.number;
        world.setup().send(address, registry::allow_calldata(&accounts)).await.unwrap();
        let mut rng = StdRng::seed_from_u64(7);
        // Each operator registers, and later leaves and returns with another key.
        for (seed, wallet) in (1..=6_u8).zip(wallets.iter().cycle()) {
            let own = Setup { wallet, ..world.setup() };
            // With an empty block before each change, its gas estimate includes the new checkpoints.
            world.mine().await;
            if seed > 3 {
                own.send(address, registry::deregister_calldata()).await.unwrap();
            }
            let key = SecretKey::from_bytes(curve, &[seed; 32]).unwrap();
            let head = world.head().await.hash;
            let digest = registry::pubkey_registration_digest(world.chain(), address, wallet.address(), head).await;
            let register =
                registry::register_calldata(&key.sign(digest.unwrap()), &key.contract_key(), &key.public_key());
            own.send(address, register.unwrap()).await.unwrap();
            for _ in 0..2 {
                world.mine().await;
                let stakes = [0_u8, 1, 2].map(|quorum| (quorum, Stake::from(rng.random_range(0..3_u128))));
                world.setup().send(address, registry::set_stakes_calldata(wallet.address(), &stakes)).await.unwrap();
            }
        }
        assert_history_equals_state(&world, Registry::OperatorRegistry(address), curve, &[0, 2], first).await;
    }
}

#[tokio::test]
async fn old_blocks_cost_one_refusal_in_all_and_must_be_canonical() {
    let world = World::embedded(Blocks::OnTimer).await;
    let registry = Registry::OperatorRegistry(world.setup().deploy(OPERATOR_REGISTRY, &[]).await.unwrap());
    let mut blocks = Vec::new();
    for _ in 0..140 {
        blocks.push(world.head().await);
        world.mine().await;
    }
    let pruned = Pruned::new(&world).await;
    let history = History::default();
    for at in &blocks[..5] {
        history.answer(&pruned, registry, Curve::Bn254, &[0], *at).await.unwrap();
    }
    assert_eq!(pruned.refusals.load(Ordering::Relaxed), 1);
    let orphan = BlockRef { hash: B256::repeat_byte(1), ..blocks[0] };
    let read = history.answer(&pruned, registry, Curve::Bn254, &[0], orphan).await;
    assert_eq!(read, Err(Error::UnknownBlock(orphan.hash)));
}
