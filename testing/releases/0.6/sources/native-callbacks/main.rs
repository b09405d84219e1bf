//! An AVS with native Rust callbacks: three operators in one process count the words of a text.

use std::error::Error;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Signer, Wallet};
use eigenshift_env::Env;
use eigenshift_ledger::settings::Policy;
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_node::native::{
    NativeAvs, OperatorRaftConfig, Rejection, SignedTaskResponse, TaskConsensusCallbacks, TaskConsensusManager,
    new_avs_consensus_engine,
};
use eigenshift_node::{Curve, OperatorKeys, Settings};
use eigenshift_types::{Address, B256, Outcome, ResponseKey, Service, TaskIndex, keccak256};
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};

/// The request of a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Text {
    text: String,
}

/// The response of an operator. It contains the task's index, so that it cannot be replayed for another task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Count {
    task: TaskIndex,
    words: u64,
}

type Signed = SignedTaskResponse<Count>;

type Manager = TaskConsensusManager<Text, Count, Signed>;

/// The digest that the operators sign. A contract would compute the same digest from the response.
fn digest(count: &Count) -> B256 {
    keccak256([count.task.to_be_bytes().as_slice(), &count.words.to_be_bytes()].concat())
}

fn key() -> Result<ResponseKey, Rejection> {
    ResponseKey::new(b"words".to_vec())
        .map_err(|error| Rejection { code: "bad-key".into(), message: error.to_string() })
}

fn callbacks(chain: &Arc<dyn Chain>, registry: Address) -> TaskConsensusCallbacks<Text, Count, Signed> {
    let directory = Arc::clone(chain);
    TaskConsensusCallbacks {
        version: "word-counter 1".into(),
        max_keys: 1,
        on_task_request: Box::new(|task| {
            async move {
                let words = task.request.text.split_whitespace().count() as u64;
                Ok(vec![Count { task: task.index, words }])
            }
            .boxed()
        }),
        on_submit_task_to_leader: Box::new(|_, counts, signer| {
            async move {
                for count in counts {
                    let signed = Signed { response: count.clone() };
                    let digest = digest(&count);
                    // `key` never fails, because the length of the key is fixed.
                    if let Ok(key) = key() {
                        signer.sign(key, &signed, digest).await?;
                    }
                }
                Ok(())
            }
            .boxed()
        }),
        on_leader_process_task_response: Box::new(|task, _operator, signed| {
            if signed.response.task != task.index {
                return Err(Rejection {
                    code: "wrong-task".into(),
                    message: "the response is for another task".into(),
                });
            }
            Ok((task.index, key()?, digest(&signed.response)))
        }),
        is_registered_operator: Box::new(move |block, operator| {
            let chain = Arc::clone(&directory);
            async move {
                let registered =
                    eigenshift_chain::registry::is_registered(chain.as_ref(), registry.into(), operator, block.hash);
                registered.await.map_err(|error| eigenshift_node::native::CallError::Unavailable(error.to_string()))
            }
            .boxed()
        }),
        // This AVS has no list of URLs. The cluster uses the URL that the joining operator sends.
        fetch_operator_url: Box::new(|_, _| async { Ok(None) }.boxed()),
        // This program sends the transactions itself, and reports them with `report_submitted`.
        reports_submissions: true,
    }
}

async fn wait_for(env: &Env, what: &str, mut check: impl AsyncFnMut() -> bool) -> Result<(), Box<dyn Error>> {
    let deadline = env.clock.monotonic() + Duration::from_secs(60);
    while !check().await {
        if env.clock.monotonic() > deadline {
            return Err(format!("timed out after a minute: {what}").into());
        }
        env.clock.sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Sends a certificate to the chain. This example sends a plain transaction with the digest instead of calling a
/// contract.
async fn submit(env: &Env, chain: &dyn Chain, wallet: &dyn Signer, digest: B256) -> Result<B256, Box<dyn Error>> {
    let receipt = setup(chain, env, wallet).send(wallet.address(), digest.to_vec()).await?;
    Ok(receipt.tx)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // All TLS connections of this process use this provider. A second call would have no effect.
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but it is the only provider in this build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let env = Env::real();
    let folder = tempfile::tempdir()?;
    let owner = Wallet::random(&env)?;
    let operators = (0..3).map(|_| OperatorKeys::random(&env, Curve::Bn254)).collect::<Result<Vec<_>, _>>()?;
    let mut funded: Vec<Address> = operators.iter().map(|operator| operator.wallet.address()).collect();
    funded.push(owner.address());
    let block_interval = Duration::from_millis(100);
    let chain = EmbeddedChain::start(EmbeddedOptions { funded, block_interval, ..EmbeddedOptions::default() }, &env)?;
    let chain: Arc<dyn Chain> = Arc::new(chain);
    let by_owner = setup(chain.as_ref(), &env, &owner);
    let registry = deploy_registry(&by_owner, Curve::Bn254).await?;
    register_operators(&by_owner, registry, &operators).await?;

    let service = Service { avs: "word-counter".parse()?, chain_id: chain.chain_id(), service_manager: registry };
    let mut settings = Settings::recommended(registry);
    settings.confirmations = Some(1);
    settings.rotation.policy = Policy::Sticky;
    let manager = |number: usize, keys: &OperatorKeys| -> Manager {
        // On separate machines, listen on fixed ports, and advertise a hostname with the manager's `with_urls`.
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let config = OperatorRaftConfig::new(any_port, any_port, folder.path().join(format!("operator-{number}")));
        let avs = NativeAvs { service: service.clone(), settings: settings.clone() };
        new_avs_consensus_engine(
            env.clone(),
            callbacks(&chain, registry),
            config,
            avs,
            keys.clone(),
            Arc::clone(&chain),
        )
    };
    let managers: Vec<Manager> = operators.iter().enumerate().map(|(number, keys)| manager(number, keys)).collect();
    let [first, second, third] = managers.as_slice() else { return Err("three operators".into()) };

    first.initialize_raft_rpc_server(true, operators.first().ok_or("an operator")?.wallet.address()).await?;
    let url = first.http_binding_url().await?;
    println!("operator 1 bootstrapped the cluster at {url}");
    for joining in [second, third] {
        joining.join_existing_operator_cluster(&url, chain.head().await?.block).await?;
        println!("an operator joined at {}", joining.http_binding_url().await?);
    }
    let avs = first.avs().await?;
    wait_for(&env, "three voters", async || avs.read(|state| state.voters.len() == 3)).await?;

    let mut certificates = pin!(third.certificates().await?);
    for (number, text) in ["one two three", "to be or not to be"].into_iter().enumerate() {
        let request = Text { text: text.into() };
        let index = first.leader_send_task_request_to_followers(&format!("text-{number}"), &request).await?;
        let certified = certificates.next().await.ok_or("a certificate")?;
        let count = certified.response.ok_or("a count")?;
        println!(
            "task {index}: {:?} has {} words, signed by {} operators",
            text,
            count.words,
            certified.certificate.signers.count()
        );
        if count.words != text.split_whitespace().count() as u64 {
            return Err("the certified count is wrong".into());
        }
        // The cluster accepts the report only from the task's aggregator. All operators try until that one succeeds.
        let tx = submit(&env, chain.as_ref(), &owner, certified.certificate.digest).await?;
        wait_for(&env, "the transaction is reported", async || {
            first.report_submitted(index, tx).await.is_ok()
                || second.report_submitted(index, tx).await.is_ok()
                || third.report_submitted(index, tx).await.is_ok()
        })
        .await?;
        println!("transaction {tx} is reported");
        wait_for(&env, "the task is confirmed", async || {
            matches!(avs.task(index).and_then(|task| task.outcome), Some(Outcome::Finalized { .. }))
        })
        .await?;
        println!("task {index} is confirmed");
        // With the policy `Sticky`, the aggregator changes only after a failure, or when an operator asks for it.
        third.trigger_election().await?;
    }
    let (leads, leader) = first.is_leader().await?;
    println!("operator 1 is leader: {leads}; the leader is at {}", leader.unwrap_or_default());
    for manager in &managers {
        manager.shutdown().await;
    }
    Ok(())
}
