//! An anvil with EigenLayer's contracts, an owner, and a folder for its launch file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::{Address, U256, keccak256};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::{Chain, EthereumChain, Wallet, registry};
use eigenshift_eigenlayer::DeployError;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::network::Network;
use eigenshift_env::Env;
use eigenshift_team::{Delivered, Delivery, Team, TeamError, launch};
use eigenshift_testing::chain::newer_core;
use eigenshift_testing::nodes::{Anvil, ChainNode, Testbed};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::RegistryKind;
use serde_json::json;
use tempfile::TempDir;

/// 2026-03-02, 12:00 UTC. A fixed hour keeps a test's days from depending on when it runs.
const START_TIME: &str = "1772452800";

/// A block is final when two follow it.
const FINALITY_BLOCKS: u64 = 3;

pub struct World {
    pub env: Env,
    pub chain: EthereumChain,
    pub owner: Arc<Wallet>,
    pub network: Network,
    pub folder: TempDir,
    eigenlayer: Wallet,
    pub chain_node: ChainNode,
}

pub fn wallet(name: &str) -> Wallet {
    Wallet::from_bytes(&keccak256(name).0).unwrap()
}

impl World {
    pub async fn start() -> Self {
        let Testbed { env, chain, chain_node, folder, .. } =
            Testbed::start_with(Anvil::FAST_FINALITY, &["--timestamp", START_TIME]).await;
        let owner = Arc::new(wallet("owner"));
        let eigenlayer = wallet("EigenLayer");
        anvil::fund(&chain, &[owner.address(), eigenlayer.address()], U256::from(10_u128.pow(21))).await.unwrap();
        let setup = Setup { chain: &chain, env: &env, wallet: &eigenlayer, timeout: STEP_TIMEOUT };
        let contracts = eigenshift_testing::chain::eigenlayer();
        let network = Network::deploy(&Deployer::new(&setup, &contracts).await.unwrap()).await.unwrap();
        Self { env, chain, owner, network, folder, eigenlayer, chain_node }
    }

    /// Upgrades EigenLayer to the stand-ins for version 1.13.
    pub async fn upgrade(&self) {
        let owner = self.by(&self.eigenlayer);
        newer_core::upgrade(&self.chain, &owner, self.network.source.core.allocations, newer_core::ALLOCATIONS).await;
        newer_core::upgrade(&self.chain, &owner, self.network.rewards, newer_core::REWARDS).await;
    }

    pub fn by<'a>(&'a self, wallet: &'a Wallet) -> Setup<'a> {
        Setup { chain: &self.chain, env: &self.env, wallet, timeout: STEP_TIMEOUT }
    }

    /// Sends the owner's transactions.
    pub fn setup(&self) -> Setup<'_> {
        self.by(&self.owner)
    }

    pub fn operator(&self, index: u8) -> Address {
        wallet(&format!("operator {index}")).address()
    }

    pub fn launch_file(&self, kind: RegistryKind, operators: &[Address]) -> String {
        let artifact =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/support/contracts/out/PaidSquares.json");
        let mut text = format!(
            "id = \"squares\"\nchain-id = 31337\nowner = \"{}\"\nregistry-kind = {}\npublishers = [\"{}\"]\n\n\
             [contract]\nartifact = {}\n\n",
            self.owner.address(),
            json!(kind),
            wallet("publisher").address(),
            json!(artifact),
        );
        if kind != RegistryKind::OperatorRegistry {
            text += &self.network.launch_section(31337, kind.is_ecdsa());
        }
        for operator in operators {
            text += &format!("\n[[operators]]\naddress = \"{operator}\"\n");
            if kind == RegistryKind::OperatorRegistry {
                text += "stake = 100\n";
            }
        }
        text
    }

    pub async fn team(&self, text: &str) -> Result<Team, TeamError> {
        let path = self.folder.path().join("launch.toml");
        std::fs::write(&path, text).unwrap();
        Team::connect(&self.env, &path, &self.chain_node.url().parse().unwrap(), None, |text| println!("{text}")).await
    }

    /// Launches an AVS that admits the first `operators` operators.
    pub async fn launched(&self, kind: RegistryKind, operators: u8) -> Team {
        let operators: Vec<Address> = (0..operators).map(|index| self.operator(index)).collect();
        let team = self.team(&self.launch_file(kind, &operators)).await.unwrap();
        assert_eq!(launch::run(&team, &Delivery::Key(self.owner.clone())).await.unwrap(), Delivered::Mined);
        team
    }

    pub async fn enrol(&self, team: &Team, index: u8, tokens: u128) {
        self.try_enrol(team, index, tokens).await.unwrap();
    }

    pub async fn try_enrol(&self, team: &Team, index: u8, tokens: u128) -> Result<(), DeployError> {
        let account = wallet(&format!("operator {index}"));
        anvil::fund(&self.chain, &[account.address()], U256::from(10_u128.pow(20))).await?;
        let scheme = if team.file.registry_kind.is_ecdsa() { Scheme::Ecdsa } else { Curve::Bn254.into() };
        let key = SecretKey::generate(scheme, |bytes| bytes.fill(index + 1));
        if let Some(set) = team.operator_set() {
            return self.network.source.enrol(set, &self.by(&account), &key, tokens).await;
        }
        let address = team.lock().unwrap().checker.unwrap();
        let head = self.chain.head().await?.block.hash;
        let proof =
            key.sign(registry::pubkey_registration_digest(&self.chain, address, account.address(), head).await?);
        self.by(&account)
            .send(address, registry::register_calldata(&proof, &key.contract_key(), &key.public_key())?)
            .await?;
        Ok(())
    }

    pub async fn transport(&self, _: &Team) {
        self.network.transport(&self.by(&self.eigenlayer)).await.unwrap();
    }

    /// Advances the chain's clock, and mines until the new time is finalized.
    pub async fn pass(&self, time: Duration) {
        self.chain.raw_request("evm_increaseTime", json!([time.as_secs()])).await.unwrap();
        self.chain.raw_request("anvil_mine", json!([FINALITY_BLOCKS])).await.unwrap();
    }

    pub async fn now(&self) -> u64 {
        self.chain.head().await.unwrap().timestamp
    }

    /// Returns the number of the owner's mined transactions.
    pub async fn mined(&self) -> u64 {
        self.chain.transaction_count(self.owner.address()).await.unwrap()
    }
}
