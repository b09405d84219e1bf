//! An AVS with ECDSA keys on EigenLayer's own contracts, and the machines of its operators.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alloy_primitives::{Address, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::{Chain, Wallet};
use eigenshift_eigenlayer::Core;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_engine::status::TaskStatus;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::stake::StakeAvs;
use eigenshift_testing::chain::stake::abi::{createNewTaskCall, taskWasRespondedCall};
use eigenshift_testing::chain::web3signer;
use eigenshift_testing::components;
use eigenshift_testing::process::free_port;
use eigenshift_testing::releases::V0_1;
use eigenshift_types::{Outcome, TableRegistry};

use crate::machines::{AvsTestbed, Machine, wallet};
use crate::operators::write;

const CHECKER: &str = include_str!("../../../../../contracts/out/EcdsaTableChecker.json");
const SQUARES: &str = include_str!("../../../../../plugins/onchain-squares/contracts/out/Squares.json");

/// Each operator's deposit.
pub const TOKENS: u128 = 1_000;

/// The weight that the stake registry demands: more than that of two operators, and less than 67 % of that of four.
const THRESHOLD_WEIGHT: u128 = 5 * TOKENS / 2;

const MAX_TABLE_AGE_SECONDS: u32 = 3600;

/// The operator whose signing key is in a web3signer.
pub const WITH_WEB3SIGNER: u8 = 2;

sol! {
    // Squares.
    function ask(uint256 number);
    function isAnswered(uint32 index) returns (bool);
}

/// Returns one of an operator's signing keys. It starts with generation 0.
pub fn signing_key(operator: u8, generation: u8) -> Wallet {
    Wallet::from_bytes(&keccak256(format!("signing key {generation} of operator {operator}")).0).unwrap()
}

pub fn write_key(machine: &Machine, name: &str, key: &Wallet) {
    write(&machine.folder, name, &hex::encode(key.to_bytes().as_slice()));
}

pub enum Avs {
    /// The contract `Squares`, with the plugin that release 0.1 built.
    OperatorSet { set: TableRegistry, verifier: Verifier, squares: Address },
    /// Hello World.
    StakeRegistry(StakeAvs),
}

pub struct Workspace {
    pub testbed: AvsTestbed,
    pub core: Core,
    pub avs: Avs,
    /// While this is false, the web3signer replies with an error.
    pub is_signer_up: Arc<AtomicBool>,
}

impl Workspace {
    pub async fn with_operator_set() -> Self {
        Self::with_max_table_age(MAX_TABLE_AGE_SECONDS).await
    }

    pub async fn with_max_table_age(seconds: u32) -> Self {
        let testbed = AvsTestbed::new("squares").await;
        let owner = setup(&testbed.chain, &testbed.env, &testbed.owner);
        let contracts = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let source = Source::deploy(&deployer).await.unwrap();
        let verifier = Verifier::deploy(&deployer).await.unwrap().for_ecdsa();
        let set = source.create_set(&deployer, verifier, 5, vec![source.core.strategy], seconds).await.unwrap();
        let checker = owner.deploy(CHECKER, &(set.verifier, set.avs, set.id).abi_encode_params()).await.unwrap();
        let squares = owner.deploy(SQUARES, &checker.abi_encode()).await.unwrap();
        Self::new(testbed, source.core, Avs::OperatorSet { set, verifier, squares })
    }

    pub async fn with_stake_registry() -> Self {
        let testbed = AvsTestbed::new("hello-world").await;
        let owner = setup(&testbed.chain, &testbed.env, &testbed.owner);
        let contracts = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let core = Core::deploy(&deployer).await.unwrap();
        let avs = StakeAvs::deploy(&deployer, &core, THRESHOLD_WEIGHT).await;
        Self::new(testbed, core, Avs::StakeRegistry(avs))
    }

    fn new(testbed: AvsTestbed, core: Core, avs: Avs) -> Self {
        Self { testbed, core, avs, is_signer_up: Arc::new(AtomicBool::new(true)) }
    }

    fn by<'a>(&'a self, account: &'a Wallet) -> Setup<'a> {
        setup(&self.testbed.chain, &self.testbed.env, account)
    }

    /// Gives an account ether, and returns what sends its transactions.
    pub async fn fund<'a>(&'a self, account: &'a Wallet) -> Setup<'a> {
        anvil::fund(&self.testbed.chain, &[account.address()], U256::from(10_u128.pow(20))).await.unwrap();
        self.by(account)
    }

    fn service_manager(&self) -> Address {
        match &self.avs {
            Avs::OperatorSet { squares, .. } => *squares,
            Avs::StakeRegistry(avs) => avs.service_manager,
        }
    }

    /// Returns the lines of a configuration that describe the registry.
    fn registry_lines(&self) -> String {
        match &self.avs {
            Avs::OperatorSet { set, .. } => format!(
                r#"registry-kind = "ecdsa-operator-set"
                registry = "{}"
                verifier = "{}"
                eigenlayer-avs = "{}"
                operator-set = {}
                allocate = 10"#,
                set.registry, set.verifier, set.avs, set.id
            ),
            Avs::StakeRegistry(avs) => format!(
                r#"registry-kind = "ecdsa-stake-registry"
                registry = "{}"
                registry-block = {}"#,
                avs.registry.address, avs.registry.block
            ),
        }
    }

    /// Returns the component and its manifest.
    fn plugin(&self) -> [PathBuf; 2] {
        match self.avs {
            Avs::OperatorSet { .. } => {
                ["plugin.wasm", "avs.toml"].map(|file| V0_1.frozen().join("plugins/onchain-squares").join(file))
            }
            Avs::StakeRegistry(_) => ["hello-world.wasm", "hello-world.avs.toml"].map(|file| components().join(file)),
        }
    }

    /// Provides the operator's signing key, and returns the lines of the configuration that name it.
    async fn signing_key_lines(&self, machine: &Machine) -> String {
        let key = signing_key(machine.operator, 0);
        if machine.operator != WITH_WEB3SIGNER {
            write_key(machine, "signing.key", &key);
            return "signing-key = \"signing.key\"".to_owned();
        }
        let address = key.address();
        let is_up = Arc::clone(&self.is_signer_up);
        let server = web3signer::serve(move |request, body| {
            if is_up.load(Ordering::SeqCst) { web3signer::reply(&key, request, body) } else { (503, String::new()) }
        });
        format!("signing-signer = \"http://{}\"\nsigning-address = \"{address}\"", server.await)
    }

    /// Sets up a machine whose node joins through one of `members`, and registers its operator with `eigenshift operator register`.
    pub async fn register(&self, operator: u8, members: &[Machine]) -> Machine {
        let machine = self.testbed.empty_machine(operator, free_port());
        let account = wallet(operator);
        write_key(&machine, "operator.key", &account);
        let signing_key = self.signing_key_lines(&machine).await;
        let [component, manifest] = self.plugin();
        let config = format!(
            r#"
            heartbeat = "100ms"
            election = "500ms"

            [[avs]]
            id = "{id}"
            rpc = "{rpc}"
            chain-id = 31337
            poll = "100ms"
            service-manager = "{manager}"
            {registry}
            component = {component:?}
            manifest = {manifest:?}
            grants = ["chain", "log"]
            operator-key = "operator.key"
            {signing_key}
            join = {join:?}
            "#,
            id = self.testbed.id,
            rpc = self.testbed.chain_node.url(),
            manager = self.service_manager(),
            registry = self.registry_lines(),
            join = members.iter().map(|member| member.url()).collect::<Vec<_>>(),
        );
        machine.configure(&config);
        self.core.deposit(&self.fund(&account).await, TOKENS).await.unwrap();
        let said = machine.command(&["operator", "register"]).success();
        assert!(said.ends_with("The operator is registered.\n"), "{said}");
        machine
    }

    /// Makes all registrations so far count for new tasks. A stake registry needs no such step.
    pub async fn transport_table(&self) {
        if let Avs::OperatorSet { set, verifier, .. } = &self.avs {
            transport(&self.testbed.chain, &[*set], &[(&self.by(&self.testbed.owner), *verifier)]).await.unwrap();
        }
    }

    /// Creates a task on chain, and returns its index.
    pub async fn ask(&self) -> u32 {
        let call = match self.avs {
            Avs::OperatorSet { .. } => askCall { number: U256::from(12) }.abi_encode(),
            Avs::StakeRegistry(_) => createNewTaskCall { name: "EigenShift".to_owned() }.abi_encode(),
        };
        let receipt = self.by(&self.testbed.owner).send(self.service_manager(), call).await.unwrap();
        U256::from_be_bytes(receipt.logs[0].topics[1].0).to()
    }

    /// Returns whether the contract has accepted an answer. It does so only after EigenLayer's verifier has accepted the certificate.
    pub async fn is_answered(&self, index: u32) -> bool {
        let call = match self.avs {
            Avs::OperatorSet { .. } => isAnsweredCall { index }.abi_encode(),
            Avs::StakeRegistry(_) => taskWasRespondedCall { index }.abi_encode(),
        };
        let chain = &self.testbed.chain;
        let head = chain.head().await.unwrap().block.hash;
        bool::abi_decode(&chain.call(self.service_manager(), call.into(), head).await.unwrap()).unwrap()
    }

    /// Waits until the contract has an answer to each task up to `last`. That includes the tasks of the plugin's timer.
    pub async fn until_answered(&self, last: u32) {
        for index in 0..=last {
            let probe = async || self.is_answered(index).await.then_some(());
            self.testbed.until(&format!("the contract has the answer to task {index}"), probe).await;
        }
    }

    /// Creates a task, waits for its answer, and returns its index.
    pub async fn answer(&self) -> u32 {
        let index = self.ask().await;
        self.until_answered(index).await;
        index
    }

    /// Waits until a node knows that a task's answer is on chain, and returns the task.
    pub async fn finalized(&self, machine: &Machine, index: u32) -> TaskStatus {
        let probe = async || {
            let task: TaskStatus = self.testbed.get(machine, &format!("tasks/{index}")).await?;
            matches!(task.outcome, Some(Outcome::Finalized { .. })).then_some(task)
        };
        self.testbed.until(&format!("operator {} sees task {index} finalized", machine.operator), probe).await
    }
}
