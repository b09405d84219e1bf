//! Four node processes whose plugin waits for a slow web service, judged at the contract and at each operator's service.

mod mock;

use std::time::Duration;

use alloy_primitives::Address;
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::Chain;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_node::local::setup;
use eigenshift_testing::process::alone;
use eigenshift_testing::{components, root};

use self::mock::{MARKER, Mock, WRONG_LABEL};
use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};

sol! {
    struct Leg { string flight; uint64 departure; }

    function isAnswered(uint32 id) returns (bool);
    function classify(string text, string[] labels);
    function labelOf(uint32 id) returns (string);
    function claim(address insurer, string policy, Leg[] legs);
    function worstMinutes(uint32 id) returns (uint32);
}

/// The id in the workspace's configurations, whichever plugin they name.
const AVS: &str = "price-oracle";

/// Longer than an ordinary attempt, and than the time after which an ordinary leader is accused.
const SERVICE_DELAY: Duration = Duration::from_secs(90);

/// The operator whose model is outvoted.
const DISSENTER: usize = 3;

/// Where the plugin calls the service.
#[derive(Clone, Copy)]
enum Callback {
    Observe,
    OnTaskRequest,
}

struct SlowAvs {
    callback: Callback,
    cluster: Cluster,
    contract: Address,
    /// In the order of the operators.
    services: Vec<Mock>,
    questions: u32,
}

impl SlowAvs {
    /// Starts a cluster with default settings and limits, asks, and waits until every operator has made all its calls.
    async fn waiting_for(callback: Callback, questions: u32, delay: Duration) -> Self {
        let (plugin, artifact, url_key) = match callback {
            Callback::Observe => ("classifier", "plugins/classifier/contracts/out/Classifier.json", "base-url"),
            Callback::OnTaskRequest => ("flights", "plugins/flights/rust/contracts/out/FlightDelay.json", "service"),
        };
        let workspace = Workspace::new().await;
        let owner = development_wallet().unwrap();
        let code = std::fs::read_to_string(root().join(artifact)).unwrap();
        let arguments = workspace.registry.abi_encode();
        let contract = setup(&workspace.chain, &workspace.env, &owner).deploy(&code, &arguments).await.unwrap();

        let mut services = Vec::new();
        for number in 1..=OPERATORS {
            let service = Mock::start(delay, number == DISSENTER).await;
            let mut config = toml::Table::new();
            config.insert(url_key.to_owned(), service.url.as_str().into());
            if matches!(callback, Callback::Observe) {
                config.insert("model".to_owned(), "mock".into());
            }
            workspace.set(number, "config", config);
            workspace.set(number, "service-manager", contract.to_string());
            workspace.set(number, "component", components().join(format!("{plugin}.wasm")).to_str().unwrap());
            workspace.set(number, "max-spending-per-day", "1000 ether");
            workspace.set(number, "grants", vec!["chain", "config", "http", "log", "secrets"]);
            workspace.set(number, "http-addresses", vec!["127.0.0.1=127.0.0.1"]);
            services.push(service);
        }
        workspace.set(1, "cluster", toml::Table::new());

        let manifest = std::fs::read_to_string(components().join(format!("{plugin}.avs.toml"))).unwrap();
        let mut manifest: toml::Table = manifest.parse().unwrap();
        manifest["http"]["allow"] = services.iter().map(|service| service.url.as_str()).collect::<Vec<_>>().into();
        match callback {
            // A quick test must not wait long for the vote of a killed operator.
            Callback::Observe if delay.is_zero() => manifest["observe"]["wait"] = "300ms".into(),
            Callback::Observe => {}
            Callback::OnTaskRequest => {
                manifest["agree"] = false.into();
                let limits = manifest["limits"].as_table_mut().unwrap();
                limits.insert("time".to_owned(), "5m".into());
                limits.insert("memory-bytes".to_owned(), toml::Value::Integer(16 << 20));
            }
        }
        std::fs::write(workspace.folder.path().join("avs.toml"), manifest.to_string()).unwrap();

        let avs = Self { callback, cluster: Cluster::start_at(workspace).await, contract, services, questions };
        for id in 0..questions {
            avs.ask(id).await;
        }
        for number in 1..=OPERATORS {
            avs.until_waiting(number, questions).await;
        }
        avs
    }

    /// The right answer to a question is its id, so that a result cannot pass for another question's.
    async fn ask(&self, id: u32) {
        let text = format!("{MARKER}{id}");
        let call = match self.callback {
            Callback::Observe => {
                // A vote is a position, which must differ between consecutive questions too.
                let mut labels = vec![id.to_string(), WRONG_LABEL.to_owned(), "other".to_owned()];
                labels.rotate_right(id as usize % 3);
                classifyCall { text, labels }.abi_encode()
            }
            Callback::OnTaskRequest => {
                let legs = vec![Leg { flight: text, departure: 0 }];
                claimCall { insurer: Address::ZERO, policy: String::new(), legs }.abi_encode()
            }
        };
        let workspace = &self.cluster.workspace;
        let owner = development_wallet().unwrap();
        setup(&workspace.chain, &workspace.env, &owner).send(self.contract, call).await.unwrap();
    }

    async fn read<C: SolCall>(&self, call: C) -> C::Return {
        let chain = &self.cluster.workspace.chain;
        let head = chain.head().await.unwrap().block.hash;
        let returned = chain.call(self.contract, SolCall::abi_encode(&call).into(), head).await.unwrap();
        C::abi_decode_returns(&returned).unwrap()
    }

    async fn until_waiting(&self, number: usize, calls: u32) {
        let probe = async || (self.services[number - 1].waiting() == calls as usize).then_some(());
        self.cluster.workspace.until(&format!("operator {number} waits for {calls} replies"), probe).await;
    }

    /// Waits until a running operator leads, and returns its number.
    async fn leader(&self) -> usize {
        let workspace = &self.cluster.workspace;
        let probe = async || {
            for number in self.cluster.operators.keys().copied() {
                if workspace.status(number).await.is_some_and(|status| status.leads) {
                    return Some(number);
                }
            }
            None
        };
        workspace.until("there is a leader", probe).await
    }

    /// Lets the services reply. Checks every answer, and that only `interrupted` operators repeated a call.
    async fn settle(&self, interrupted: &[usize]) {
        self.services.iter().for_each(Mock::release);
        let workspace = &self.cluster.workspace;
        for id in 0..self.questions {
            let probe = async || self.read(isAnsweredCall { id }).await.then_some(());
            workspace.until(&format!("question {id} is answered"), probe).await;
            // Anvil may serve consecutive reads from different states. A wrong answer would stay wrong.
            let probe = async || {
                let answer = match self.callback {
                    Callback::Observe => self.read(labelOfCall { id }).await,
                    Callback::OnTaskRequest => self.read(worstMinutesCall { id }).await.to_string(),
                };
                println!("question {id} has the answer {answer:?}");
                (answer == id.to_string()).then_some(())
            };
            workspace.until(&format!("question {id} has the right answer"), probe).await;
        }
        let once: Vec<u32> = (0..self.questions).collect();
        for number in (1..=OPERATORS).filter(|number| !interrupted.contains(number)) {
            assert_eq!(self.services[number - 1].questions(), once, "operator {number}\n{}", workspace.logs());
        }
    }
}

async fn calls_survive_the_leaders_death(callback: Callback, questions: u32, delay: Duration) {
    let _alone = alone();
    let mut avs = SlowAvs::waiting_for(callback, questions, delay).await;
    let leader = avs.leader().await;
    avs.cluster.operators.remove(&leader).unwrap().kill();
    // The calls must still be running when the successor takes over.
    avs.leader().await;
    avs.settle(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_observation_survives_the_leaders_death() {
    calls_survive_the_leaders_death(Callback::Observe, 4, Duration::ZERO).await;
}

/// With four questions, the leader also aggregates one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_task_request_survives_the_leaders_death() {
    calls_survive_the_leaders_death(Callback::OnTaskRequest, 4, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_twenty_observations_of_90_seconds_cost_one_call_each_although_the_leader_dies() {
    calls_survive_the_leaders_death(Callback::Observe, 20, SERVICE_DELAY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_twenty_task_requests_of_90_seconds_cost_one_call_each_although_the_leader_dies() {
    calls_survive_the_leaders_death(Callback::OnTaskRequest, 20, SERVICE_DELAY).await;
}

/// The calls' time limit exceeds that of a test's step, so only a cancellation ends them in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_pause_and_sigterm_cancel_running_calls_and_lose_no_question() {
    let _alone = alone();
    for callback in [Callback::Observe, Callback::OnTaskRequest] {
        let mut avs = SlowAvs::waiting_for(callback, 4, Duration::ZERO).await;
        let paused = avs.leader().await;
        avs.cluster.workspace.command(paused, &["avs", "pause", AVS]).success();
        avs.until_waiting(paused, 0).await;
        avs.cluster.workspace.command(paused, &["avs", "resume", AVS]).success();
        avs.cluster.until_healthy(paused).await;

        let stopped = avs.leader().await;
        let code = avs.cluster.operators.remove(&stopped).unwrap().stop();
        assert_eq!(code, Some(0), "{}", avs.cluster.workspace.logs());
        avs.cluster.restart(stopped).await;
        avs.settle(&[paused, stopped]).await;
    }
}
