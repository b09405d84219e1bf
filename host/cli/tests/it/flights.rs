//! The flight-delay AVS on four node processes: generated bindings against `AvsBase`, judged at the contracts on anvil.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::{Chain, LogFilter};
use eigenshift_node::local::setup;
use eigenshift_testing::process::alone;
use eigenshift_testing::registry::{Reply, Request, Server};
use eigenshift_testing::{components, root};
use eigenshift_types::EventLog;

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};

sol! {
    struct Leg { string flight; uint64 departure; }
    struct Verdict { uint32[] delays; string note; }

    event Answered(uint32 indexed index, bytes response);
    event CallbackFailed(uint32 indexed index, address indexed consumer);

    function claim(address insurer, string policy, Leg[] legs);
    function count() returns (uint32);
    function worstMinutes(uint32 id) returns (uint32);
    function payout(uint32 id, uint256 passenger) returns (uint256);
}

/// The service's URL in the plugin's `avs.toml`.
const DEFAULT_URL: &str = "http://127.0.0.1:8700";
const API_KEY: &str = "key-of-the-flight-service";

/// An insurer needs about 900,000 gas to pay so many passengers.
const PASSENGERS: u64 = 40;

/// On a busy machine, answers can miss their batch and go alone.
const MAX_BATCH_ATTEMPTS: usize = 5;

fn reply(request: &Request) -> Reply {
    if request.header("x-api-key") != Some(API_KEY) {
        return Reply::status(401);
    }
    match request.path.as_str() {
        "/flights/LH400" => Reply::ok(r#"{"arrival":{"delay":135},"note":"verspätet"}"#),
        "/flights/CX1" => Reply::ok(r#"{"arrival":null}"#),
        _ => Reply::status(404),
    }
}

async fn deploy(workspace: &Workspace, name: &str, arguments: &[u8]) -> Address {
    let code = std::fs::read_to_string(root().join(format!("plugins/flights/rust/contracts/out/{name}.json"))).unwrap();
    let owner = development_wallet().unwrap();
    setup(&workspace.chain, &workspace.env, &owner).deploy(&code, arguments).await.unwrap()
}

struct Flights {
    cluster: Cluster,
    contract: Address,
    expensive_insurer: Address,
    /// Its callback runs until it has no gas left.
    burning_insurer: Address,
    _service: Server,
}

impl Flights {
    /// `tables` is appended to the plugin's manifest.
    async fn start(tables: &str) -> Self {
        let service = Server::registry();
        service.intercept(|request| Some(reply(request)));
        let workspace = Workspace::new().await;
        let contract = deploy(&workspace, "FlightDelay", &workspace.registry.abi_encode()).await;
        let expensive_insurer = deploy(&workspace, "Insurer", &(contract, PASSENGERS).abi_encode()).await;
        let burning_insurer = deploy(&workspace, "Insurer", &(contract, U256::MAX).abi_encode()).await;

        let manifest = std::fs::read_to_string(components().join("flights.avs.toml")).unwrap();
        assert!(manifest.contains(DEFAULT_URL), "{manifest}");
        // Every operator's configuration names these two files already.
        let folder = workspace.folder.path();
        std::fs::write(folder.join("avs.toml"), manifest.replace(DEFAULT_URL, &service.url("")) + tables).unwrap();
        std::fs::write(folder.join("api.key"), API_KEY).unwrap();
        for number in 1..=OPERATORS {
            workspace.set(number, "service-manager", contract.to_string());
            workspace.set(number, "component", components().join("flights.wasm").to_str().unwrap());
            workspace.set(number, "max-spending-per-day", "1000 ether");
            workspace.set(number, "grants", vec!["chain", "config", "http", "log", "secrets"]);
            workspace.set(number, "http-addresses", vec!["127.0.0.1=127.0.0.1"]);
        }
        workspace.set(1, "cluster", toml::Table::new());
        let cluster = Cluster::start_at(workspace).await;
        Self { cluster, contract, expensive_insurer, burning_insurer, _service: service }
    }

    async fn read<C: SolCall>(&self, to: Address, call: C) -> C::Return {
        let chain = &self.cluster.workspace.chain;
        let head = chain.head().await.unwrap().block.hash;
        let returned = chain.call(to, SolCall::abi_encode(&call).into(), head).await.unwrap();
        C::abi_decode_returns(&returned).unwrap()
    }

    /// Returns the contract's event about a claim, from block `from` on.
    async fn event(&self, topic: B256, id: u32, from: u64) -> Option<EventLog> {
        let chain = &self.cluster.workspace.chain;
        let to = chain.head().await.unwrap().block.number;
        let filter = LogFilter { address: self.contract, topics0: vec![topic], from, to };
        let id = B256::from(U256::from(id));
        chain.logs(&filter).await.unwrap().into_iter().find(|event| event.topics[1] == id)
    }

    /// Files three claims, and checks their verdicts and callbacks. Returns the transactions that answered them.
    async fn settle_claims(&self) -> BTreeSet<B256> {
        let workspace = &self.cluster.workspace;
        let owner = development_wallet().unwrap();
        let from = workspace.chain.head().await.unwrap().block.number;
        let first: u32 = self.read(self.contract, countCall {}).await;
        // In a batch, the expensive callback then depends on the gas that the burning one leaves.
        let insurers = [Address::ZERO, self.burning_insurer, self.expensive_insurer];
        for insurer in insurers {
            let legs = ["LH400", "CX1"].map(|flight| Leg { flight: flight.to_owned(), departure: 1_700_000_000 });
            let call = claimCall { insurer, policy: "Zürich ✈ 東京".to_owned(), legs: legs.to_vec() };
            setup(&workspace.chain, &workspace.env, &owner).send(self.contract, call.abi_encode()).await.unwrap();
        }

        let verdict = Verdict { delays: vec![135, 1440], note: "verspätet".to_owned() }.abi_encode();
        let mut transactions = BTreeSet::new();
        for (insurer, id) in insurers.into_iter().zip(first..) {
            let probe = async || self.event(Answered::SIGNATURE_HASH, id, from).await;
            let event = workspace.until(&format!("claim {id} is answered"), probe).await;
            let answered = Answered::decode_raw_log(event.topics.iter().copied(), &event.data).unwrap();
            assert_eq!(answered.response.to_vec(), verdict, "claim {id}");
            assert_eq!(self.read(self.contract, worstMinutesCall { id }).await, 1440, "claim {id}");
            let failure = self.event(CallbackFailed::SIGNATURE_HASH, id, from).await;
            assert_eq!(failure.is_some(), insurer == self.burning_insurer, "claim {id}");
            transactions.insert(event.tx);
        }
        let last_payout = payoutCall { id: first + 2, passenger: U256::from(PASSENGERS - 1) };
        assert_eq!(self.read(self.expensive_insurer, last_payout).await, U256::from(1 + 1440));
        transactions
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_an_expensive_insurer_gets_its_verdict_and_one_that_burns_all_gas_blocks_nothing() {
    let _alone = alone();
    let flights = Flights::start("").await;
    assert_eq!(flights.settle_claims().await.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_each_callback_of_a_batch_gets_its_gas() {
    let _alone = alone();
    let flights = Flights::start("\n[batch]\nsize = 3\nwait = \"20s\"\n").await;
    for _ in 0..MAX_BATCH_ATTEMPTS {
        if flights.settle_claims().await.len() == 1 {
            return;
        }
    }
    panic!("the three answers never shared a transaction\n{}", flights.cluster.workspace.report().await);
}
