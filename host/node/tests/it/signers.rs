//! Keys outside the node's process, and signers that fail.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use eigenshift_bls::any::{ContractKey, PublicKey};
use eigenshift_bls::{SecretKey, Signature};
use eigenshift_chain::Web3Signer;
use eigenshift_node::{BlsKey, BlsSigner};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until, within};
use eigenshift_types::{B256, Outcome};

use crate::http::text;

/// Fails in three ways, then works.
#[derive(Debug)]
struct Unreliable {
    key: Arc<SecretKey>,
    asked: Mutex<Vec<B256>>,
}

#[async_trait]
impl BlsSigner for Unreliable {
    fn contract_key(&self) -> ContractKey {
        self.key.contract_key()
    }

    fn public_key(&self) -> PublicKey {
        self.key.public_key()
    }

    async fn sign(&self, digest: B256) -> Result<Signature, String> {
        self.asked.lock().unwrap().push(digest);
        let count = self.asked.lock().unwrap().len();
        match count {
            1 | 2 => std::future::pending().await,
            3 => Err("connection refused".to_owned()),
            4 => Ok(SecretKey::from_bytes(self.key.curve(), &[1; 32]).unwrap().sign(digest)),
            _ => Ok(self.key.sign(digest)),
        }
    }

    async fn health(&self) -> Result<(), String> {
        Ok(())
    }
}

async fn until_shown(cluster: &Cluster, path: &str, words: &str) {
    within(words, async { while !text(&cluster.env, &cluster.http_url(0), path).await.contains(words) {} }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bls_signer_is_asked_only_for_the_stored_digest_though_it_is_slow_dead_or_wrong_and_the_node_restarts() {
    let mut cluster = Cluster::prepare(&Plan::of(1)).await;
    let signer = Arc::new(Unreliable { key: Arc::clone(&cluster.operators[0].keys.bls), asked: Mutex::default() });
    let key = BlsKey::Elsewhere(signer.clone());
    cluster.operators[0].setup = Box::new(move |setup| setup.options.bls = key.clone());
    cluster.run(0, cluster.native(0)).await;
    let index = cluster.request("one", *b"text").await;
    until("the signer has seen the digest", || !signer.asked.lock().unwrap().is_empty()).await;
    cluster.stop(0).await;
    cluster.run(0, cluster.native(0)).await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, cluster.operators[0].probe.calls()), (Outcome::Done, 1), "the signing guard had the response");
    assert_eq!(*signer.asked.lock().unwrap(), [task.certificates.values().next().unwrap().digest; 5]);
    until_shown(&cluster, "/metrics", "signer_up{avs=\"echo\",signer=\"bls\"} 1").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_senders_signer_is_dead_other_members_send_and_the_node_says_why() {
    let mut cluster = Cluster::prepare(&Plan { submits: true, settings: keep_leader, ..Plan::of(3) }).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let account = cluster.operators[0].keys.wallet.address();
    let signer = Web3Signer::new(url.parse().unwrap(), account, &cluster.env).unwrap();
    cluster.operators[0].transactions.sender = Some(Arc::new(signer));
    for number in 0..3 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(3).await;
    let (task, outcome) = cluster.ended(cluster.request("one", *b"text").await).await;
    assert!(
        matches!(outcome, Outcome::Finalized { .. }) && task.intents.iter().all(|sent| sent.sender != account),
        "{task:?}"
    );
    until_shown(&cluster, "/readyz", "the sender signer fails").await;
    until_shown(&cluster, "/metrics", "signer_up{avs=\"echo\",signer=\"sender\"} 0").await;
    cluster.end().await;
}
