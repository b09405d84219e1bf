//! An AVS on a rollup, whose stake comes through the OP stack's genuine portal. The rehearsal has paused the multichain contracts.

use std::rc::Rc;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::SolEvent;
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_bls::Curve;
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::registry::verify::Proof;
use eigenshift_chain::registry::{self, ProofForm};
use eigenshift_chain::{Chain, LogFilter};
use eigenshift_engine::status::AvsStatus;
use eigenshift_node::local::setup;
use eigenshift_testing::process::alone;
use eigenshift_types::{Bitmap, Certificate, Quorums, Registry, ResponseKey, StakeSet};
use serde_json::json;

use super::operator::{Operator, until_all};
use super::rehearsal::Rehearsal;
use super::stake::{Refunded, publish};
use super::{DAY_SECONDS, EJECT, LAUNCH, STATUS, SYNC, ask_and_wait};
use crate::machines::AvsTestbed;

const DIGEST: B256 = B256::repeat_byte(7);

/// Runs a command, and has the Safe execute its batches on both chains. Returns the output, and whether there were any.
async fn run(rehearsal: &Rehearsal, source: &AvsTestbed, line: &str) -> (String, bool) {
    let said = rehearsal.run(line).success();
    let mut has_batch = false;
    for name in ["batch.json", "batch-1337.json", "batch-31337.json"] {
        let path = rehearsal.team.join(name);
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        let side: &AvsTestbed = if text.contains("\"1337\"") { source } else { rehearsal };
        rehearsal.safe.execute_file(&setup(&side.chain, &side.env, &side.owner), &path).await.unwrap();
        std::fs::remove_file(path).unwrap();
        has_batch = true;
    }
    (said, has_batch)
}

/// Returns a proof in which only this operator signs.
async fn sole_proof(chain: &dyn Chain, registry: Registry, signer: &Operator) -> Bytes {
    let head = chain.head().await.unwrap().block;
    let set = registry::operators(chain, registry, Curve::Bn254, &[0], head).await.unwrap();
    let operators = Operators::from_set(&set).unwrap();
    let certificate = Certificate {
        task: 0,
        key: ResponseKey::new(b"test".to_vec()).unwrap(),
        payload: Bytes::new(),
        digest: DIGEST,
        signers: Bitmap::from_fn(set.operators.len(), |position| set.operators[position].address == signer.account),
        signature: operators.scheme().combine([(signer.signing_key.sign(DIGEST), 1)]),
    };
    let parts = contract_parts(&operators, &Quorums { numbers: vec![0], thresholds: vec![1] }, &certificate).unwrap();
    ProofForm::SignatureParams(Curve::Bn254).encode(&parts).unwrap()
}

/// Whether the proof has any stake for a question of the newest block.
async fn counts(side: &AvsTestbed, registry: Registry, bytes: &[u8]) -> bool {
    let reference = side.chain.head().await.unwrap().block;
    side.chain_node.mine();
    let proof = Proof { registry, message: DIGEST, quorums: &[0], reference, table_time: None, bytes };
    proof.signed_stakes(&side.chain).await.is_ok()
}

async fn refunded_accounts(side: &AvsTestbed, address: Address) -> Vec<Address> {
    let to = side.chain.head().await.unwrap().block.number;
    let logs =
        side.chain.logs(&LogFilter { address, topics0: vec![Refunded::SIGNATURE_HASH], from: 0, to }).await.unwrap();
    logs.iter().map(|log| Address::from_word(log.topics[1])).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_nodes_on_a_rollup_follow_the_stake_and_an_ejection_ends_only_on_both_chains() {
    let _alone = alone();
    let mut rehearsal = Rehearsal::on_rollup().await;
    let source = Rc::clone(&rehearsal.source.as_ref().unwrap().0);
    let mut operators = Operator::prepare_four(&rehearsal).await;
    // That Safe exists only on the rollup.
    operators.remove(1);
    for account in operators.iter().map(|operator| operator.account).chain([rehearsal.safe.address]) {
        for side in [&*source, &*rehearsal] {
            side.chain_node.fund(&account.to_string(), 10);
        }
    }
    rehearsal.write_launch_file(&operators);
    while run(&rehearsal, &source, LAUNCH).await.1 {}
    publish(&rehearsal, "launch", "my-avs");
    for joined in 0..operators.len() {
        operators[joined].join(&rehearsal, joined == 0).await;
        let all_vote = |status: &AvsStatus| status.members.iter().filter(|member| member.voter).count() == joined + 1;
        until_all(&rehearsal, &operators[..=joined], "the operators are voters", all_vote).await;
        rehearsal.set("member", operators[0].url());
        run(&rehearsal, &source, &format!("{SYNC} --yes")).await;
    }
    let descriptor: toml::Table = rehearsal.text("my-avs.toml").parse().unwrap();
    let [registry, follower] = ["registry", "verifier"].map(|key| descriptor[key].as_str().unwrap().parse().unwrap());
    let set = StakeSet { registry, follower: Some(follower), avs: rehearsal.safe.address, id: 0 };
    let until_state = async |what, holds: &dyn Fn(&State) -> bool| {
        let probe = async || State::of(&source.chain, &rehearsal.chain, set).await.ok().filter(holds);
        rehearsal.until(what, probe).await
    };
    let state = until_state("three stakes count", &|state| state.avs_total() > U256::from(299 * 10_u128.pow(18))).await;
    assert!(state.is_genuine(set) && state.problems().is_empty(), "{state:#?}");
    ask_and_wait(&rehearsal, 12).await;

    // Without renewals, the stake would expire on the sixth day.
    for day in [2, 4, 6, 8] {
        source.chain.raw_request("evm_increaseTime", json!([2 * DAY_SECONDS + 60])).await.unwrap();
        rehearsal.advance_clock(Duration::from_secs(2 * DAY_SECONDS + 60)).await;
        let expiry = state.avs_expiry() + day * DAY_SECONDS;
        until_state("the follower is renewed", &|state| state.avs_expiry() >= expiry).await;
    }
    ask_and_wait(&rehearsal, 13).await;
    let upkeeps: Vec<Address> = operators.iter().map(Operator::upkeep).collect();
    let announcer = state.follower.as_ref().unwrap().announcer;
    for (side, contract) in [(&*source, announcer), (&*rehearsal, follower)] {
        let accounts = refunded_accounts(side, contract).await;
        assert!(!accounts.is_empty() && accounts.iter().all(|account| upkeeps.contains(account)));
    }

    // Without ether on the rollup, no node adopts.
    for account in &upkeeps {
        rehearsal.chain_node.fund(&account.to_string(), 0);
    }
    let at_home = Registry::StakeRegistry(StakeSet { follower: None, ..set });
    let on_rollup = Registry::StakeRegistry(set);
    let proof = sole_proof(&source.chain, at_home, &operators[2]).await;
    let both = async || [counts(&source, at_home, &proof).await, counts(&rehearsal, on_rollup, &proof).await];
    assert_eq!(both().await, [true, true]);
    let eject = EJECT.replace("$operator", &operators[2].account.to_string());
    assert!(run(&rehearsal, &source, &eject).await.0.contains("phase 1"));
    let is_announced = |state: &State| state.follower.as_ref().is_some_and(|found| found.announced > found.adopted);
    until_state("the ejection is announced", &is_announced).await;
    assert_eq!(both().await, [false, true]);
    let status = rehearsal.run(STATUS).out;
    assert!(status.contains("the follower lacks the newest") && status.contains("able to sign"), "{status}");
    let (said, has_batch) = run(&rehearsal, &source, &eject).await;
    assert!(has_batch && said.contains("until then the signature counts there"), "{said}");
    assert!(run(&rehearsal, &source, &eject).await.0.contains("the ejection is finished"));
    assert_eq!(both().await, [false, false]);
    ask_and_wait(&rehearsal, 14).await;
    assert!(rehearsal.run(STATUS).out.contains("no ejected operator can sign"));
}
