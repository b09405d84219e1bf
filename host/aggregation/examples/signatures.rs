//! Measure this crate and `eigenshift-bls`. `cargo xtask bench bls aggregation` prints one figure per line:
//! `name value unit`.
//!
//! Curve figures are medians on one thread. For comparison, the same run also measures other libraries.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a bench stops at the first surprise"
)]

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_aggregation::core::{Admission, Core};
use eigenshift_aggregation::operators::assemble;
use eigenshift_aggregation::{Event, Handle, Operators, Options, Policy, Response, Service, TaskAggregation, batch};
use eigenshift_bls::any::{verify, verify_each};
use eigenshift_bls::{Curve, PublicKey, SecretKey, Signature, bn254};
use eigenshift_env::Env;
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, OperatorRecord, Quorums, ResponseKey, Stake, TaskIndex, keccak256,
};

fn main() {
    let names: Vec<String> = std::env::args().skip(1).collect();
    let wanted = |name: &str| names.is_empty() || names.iter().any(|wanted| wanted == name);
    if wanted("bls") {
        bls();
    }
    if wanted("aggregation") {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
            .block_on(aggregation());
    }
}

fn print(name: &str, value: f64, unit: &str) {
    println!("{name} {value:.1} {unit}");
}

/// Returns the median time of `runs` runs, in microseconds.
fn median<T>(runs: usize, mut work: impl FnMut() -> T) -> f64 {
    black_box(work());
    let mut times: Vec<Duration> = (0..runs)
        .map(|_| {
            let start = Instant::now();
            black_box(work());
            start.elapsed()
        })
        .collect();
    times.sort();
    times[runs / 2].as_secs_f64() * 1e6
}

/// All these digests share a slot in the cache of curve points.
fn digest(n: u64) -> B256 {
    B256::right_padding_from(&keccak256(n.to_be_bytes())[..30])
}

fn secret_bytes(n: usize) -> [u8; 32] {
    // Full length, like real keys, and below the group order of both curves.
    let mut bytes = keccak256(n.to_be_bytes()).0;
    bytes[0] &= 0x0f;
    bytes
}

fn bls() {
    let reference = references();
    let cheaper = |name: &str, count: f64, micros: f64| print(name, count * reference / micros, "x");
    let single = signatures("bn254", Curve::Bn254);
    print("bn254_hash_to_g1_us", median(200, || bn254::hash_to_g1(digest(1))), "us");
    cheaper("bn254_verify_batch64_same_times_cheaper", 64.0, single["batch64_same"]);
    cheaper("bn254_verify_batch1000_same_times_cheaper", 1000.0, single["batch1000_same"]);
    cheaper("bn254_verify_batch64_distinct_times_cheaper", 64.0, single["batch64_distinct"]);
    let secret = bn254::SecretKey::from_bytes(&secret_bytes(1)).unwrap();
    let prepared = bn254::PreparedKey::new(secret.g2());
    let signature = secret.sign(digest(1));
    print("bn254_verify_prepared_us", median(50, || assert!(prepared.verify(digest(1), &signature))), "us");
    for count in [64, 1000] {
        let micros = certify(count);
        print(&format!("bn254_certify{count}_us"), micros, "us");
        cheaper(&format!("bn254_certify{count}_times_cheaper"), count as f64, micros);
    }
    signatures("bls12_381", Curve::Bls12381);
    print("bls12_381_hash_to_curve_us", median(100, || hash_to_g2(digest(1))), "us");
}

/// Measures signing and verifying over a curve. Returns the figures by name.
fn signatures(prefix: &str, curve: Curve) -> BTreeMap<&'static str, f64> {
    let secrets: Vec<SecretKey> = (0..1000).map(|n| SecretKey::from_bytes(curve, &secret_bytes(n)).unwrap()).collect();
    let sign = |secret: &SecretKey, digest: B256| (secret.public_key(), digest, secret.sign(digest));
    let same: Vec<(PublicKey, B256, Signature)> = secrets.iter().map(|secret| sign(secret, digest(1))).collect();
    let distinct: Vec<(PublicKey, B256, Signature)> = (0..64).map(|n| sign(&secrets[n], digest(n as u64))).collect();
    // Each run has another key, because recent keys stay prepared.
    let mut singles = same.iter().map(|(key, digest, signature)| verify(key, *digest, signature));
    let all_valid = |verdicts: Vec<bool>| assert!(verdicts.into_iter().all(|valid| valid));
    // Signing is constant-time, so the key 1 must take as long as a full key.
    let key_one = SecretKey::from_bytes(curve, &B256::with_last_byte(1).0).unwrap();
    let figures = BTreeMap::from([
        ("sign", median(500, || secrets[0].sign(digest(1)))),
        ("sign_key_one", median(500, || key_one.sign(digest(1)))),
        ("verify_single", median(50, || assert!(singles.next().unwrap()))),
        ("batch64_same", median(30, || all_valid(verify_each(&same[..64])))),
        ("batch1000_same", median(20, || all_valid(verify_each(&same)))),
        ("batch64_distinct", median(20, || all_valid(verify_each(&distinct)))),
    ]);
    for (name, micros) in &figures {
        let verb = if name.starts_with("batch") { "verify_" } else { "" };
        print(&format!("{prefix}_{verb}{name}_us"), *micros, "us");
    }
    figures
}

/// Hashes to BLS12-381's G2. blst offers this function only through its C interface.
#[allow(unsafe_code, reason = "each pointer comes with its length, and its target outlives the call")]
fn hash_to_g2(digest: B256) -> blst::blst_p2 {
    let domain = b"BLS_SIG_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_";
    let mut point = blst::blst_p2::default();
    // SAFETY: see the reason above; an empty augmentation may be null.
    unsafe {
        blst::blst_hash_to_g2(
            &mut point,
            digest.as_ptr(),
            digest.len(),
            domain.as_ptr(),
            domain.len(),
            std::ptr::null(),
            0,
        );
    }
    point
}

/// Measures a verification as eigensdk-rs does it, and a product of two pairings with arkworks. Returns the time of the
/// verification.
fn references() -> f64 {
    use ark_bn254::{Bn254, Fr, G1Affine, G2Affine};
    use ark_ec::pairing::Pairing;
    use ark_ec::{AffineRepr, CurveGroup};
    let hash = G1Affine::generator();
    let secret = Fr::from(123_456_789_u64) * Fr::from(u64::MAX);
    let signature = (hash * secret).into_affine();
    let key = (G2Affine::generator() * secret).into_affine();
    let verify = median(100, || assert!(Bn254::pairing(hash, key) == Bn254::pairing(signature, G2Affine::generator())));
    print("ref_arkworks_bn254_verify_us", verify, "us");
    let product = median(50, || Bn254::multi_pairing([hash, -signature], [key, G2Affine::generator()]));
    print("ref_arkworks_bn254_product_us", product, "us");
    verify
}

struct Cluster {
    secrets: Vec<SecretKey>,
    operators: Arc<Operators>,
}

impl Cluster {
    fn new(count: usize) -> Self {
        let mut secrets: Vec<SecretKey> =
            (0..count).map(|n| SecretKey::from_bytes(Curve::Bn254, &secret_bytes(n)).unwrap()).collect();
        secrets.sort_by_key(SecretKey::operator_id);
        let record = |(n, secret): (usize, &SecretKey)| OperatorRecord {
            id: secret.operator_id(),
            address: Address::left_padding_from(&n.to_be_bytes()),
            g1: secret.contract_key().encode(),
            g2: secret.public_key().encode(),
            stakes: vec![Stake::from(100)],
            table_index: None,
        };
        let records = secrets.iter().enumerate().map(record).collect();
        let set = assemble(BlockRef { number: 1, hash: B256::ZERO }, &[0], records).unwrap();
        Self { secrets, operators: Arc::new(Operators::from_set(&set).unwrap()) }
    }

    fn task(&self, task: TaskIndex, threshold: u8) -> TaskAggregation {
        TaskAggregation {
            task,
            operators: Arc::clone(&self.operators),
            quorums: Quorums { numbers: vec![0], thresholds: vec![threshold] },
            policy: Policy::AtQuorum,
            max_keys: 1,
            certified: Vec::new(),
        }
    }

    fn responses(&self, task: TaskIndex) -> Vec<Response> {
        let response = |secret: &SecretKey| Response {
            task,
            key: ResponseKey::new(b"k".to_vec()).unwrap(),
            payload: Bytes::copy_from_slice(&[7; 64]),
            extension: Bytes::new(),
            digest: digest(u64::from(task)),
            operator: secret.operator_id(),
            signature: secret.sign(digest(u64::from(task))).encode(),
        };
        self.secrets.iter().map(response).collect()
    }
}

/// Measures the time from unchecked responses to a verified certificate.
fn certify(count: usize) -> f64 {
    let cluster = Cluster::new(count);
    let responses = cluster.responses(1);
    median(100, || {
        let mut core = Core::new(1);
        core.open(cluster.task(1, 100)).unwrap();
        let admit = |response: &Response| match core.admit(response) {
            Ok(Admission::Verify(admitted)) => *admitted,
            other => panic!("{other:?}"),
        };
        let sums = batch::verify_aggregates(responses.iter().map(admit).collect());
        let (_, events) = core.count_aggregate(&sums.valid[0], Duration::ZERO);
        assert!(matches!(events.as_slice(), [Event::Certified(_)]));
    })
}

async fn aggregation() {
    let env = Env::real();
    for (operators, tasks) in [(4, 1000), (64, 150), (200, 50)] {
        let rate = signatures_per_second(&env, operators, tasks).await;
        print(&format!("signatures_per_second_{operators}_operators"), rate, "1/s");
    }
    let calm = quorum_latencies(&env, false).await;
    print("quorum_latency_p50_ms", percentile(&calm, 50), "ms");
    print("quorum_latency_p99_ms", percentile(&calm, 99), "ms");
    let flooded = quorum_latencies(&env, true).await;
    print("flooded_quorum_latency_p50_ms", percentile(&flooded, 50), "ms");
    print("flooded_quorum_latency_p99_ms", percentile(&flooded, 99), "ms");
    print("flooded_quorum_latency_p50_times", percentile(&flooded, 50) / percentile(&calm, 50), "x");
    print("flooded_quorum_latency_p99_times", percentile(&flooded, 99) / percentile(&calm, 99), "x");
    print("memory_per_open_task_kib", memory_per_task(&env).await, "KiB");
}

fn service(env: &Env, open: usize) -> (Handle, eigenshift_aggregation::Events) {
    let pool = env.threads.pool("bls", 2, 64).unwrap();
    let options = Options { max_open_tasks: open, max_waiting: 1 << 16, ..Options::default() };
    Service::start(options, env, pool)
}

/// All operators respond to all tasks at once. Measures the time until every task has a certificate of all operators.
async fn signatures_per_second(env: &Env, operators: usize, tasks: u32) -> f64 {
    let cluster = Cluster::new(operators);
    let responses: Vec<Response> = (0..tasks).flat_map(|task| cluster.responses(task)).collect();
    let (handle, mut events) = service(env, tasks as usize);
    for task in 0..tasks {
        handle.open(cluster.task(task, 100)).unwrap();
    }
    let count = responses.len();
    let start = Instant::now();
    for response in responses {
        let handle = handle.clone();
        tokio::spawn(async move { handle.add(response).await });
    }
    for _ in 0..tasks {
        assert!(matches!(events.next().await, Some(Event::Certified(_))));
    }
    count as f64 / start.elapsed().as_secs_f64()
}

fn percentile(sorted: &[Duration], percent: usize) -> f64 {
    sorted[sorted.len() * percent / 100].as_secs_f64() * 1e3
}

/// Wrong signatures that one operator sends during the flood.
const FLOOD: u32 = 100_000;

/// Measures the time from the first of 200 operators' responses to the certificate, which needs 67 percent of the stake. Runs one task
/// after the other. Returns the sorted times. If `flooded`, one operator also sends [`FLOOD`] wrong signatures, spread over the tasks, as
/// fast as the aggregator replies.
async fn quorum_latencies(env: &Env, flooded: bool) -> Vec<Duration> {
    const TASKS: u32 = 100;
    const SENDERS: u32 = 16;
    let cluster = Cluster::new(200);
    let attacker = |task: TaskIndex| {
        let secret = cluster.secrets.last().unwrap();
        let signature = secret.sign(digest(1 << 40)).encode();
        Response { signature, ..cluster.responses(task).pop().unwrap() }
    };
    // Each invalid response has a different response key. Otherwise they would all share one slot in the queue.
    let with_new_key = |bad: &Response, number: u32| Response {
        key: ResponseKey::new(number.to_be_bytes().to_vec()).unwrap(),
        digest: digest(u64::from(number)),
        ..bad.clone()
    };
    let mut tasks: Vec<(TaskIndex, Vec<Response>)> = (0..TASKS).map(|task| (task, cluster.responses(task))).collect();
    let (handle, mut events) = service(env, 1);
    let mut latencies = Vec::new();
    for (task, responses) in tasks.drain(..) {
        handle.open(cluster.task(task, 67)).unwrap();
        let bad = attacker(task);
        let flood: Vec<_> = (0..if flooded { SENDERS } else { 0 })
            .map(|sender| {
                let handle = handle.clone();
                let bad = bad.clone();
                tokio::spawn(async move {
                    for number in (sender..FLOOD / TASKS).step_by(SENDERS as usize) {
                        assert!(handle.add(with_new_key(&bad, number)).await.is_err());
                        tokio::task::yield_now().await;
                    }
                })
            })
            .collect();
        let start = Instant::now();
        let sent: Vec<_> = responses
            .into_iter()
            .map(|response| {
                let handle = handle.clone();
                tokio::spawn(async move { handle.add(response).await })
            })
            .collect();
        assert!(matches!(events.next().await, Some(Event::Certified(_))));
        latencies.push(start.elapsed());
        for sent in sent {
            let _ = sent.await.unwrap();
        }
        for sender in flood {
            sender.await.unwrap();
        }
        handle.close(task);
    }
    latencies.sort();
    latencies
}

/// Measures the memory of 2,000 open tasks, each with the responses of 32 of 64 operators.
async fn memory_per_task(env: &Env) -> f64 {
    const TASKS: u32 = 2000;
    let cluster = Cluster::new(64);
    let first = cluster.responses(0);
    let (handle, _events) = service(env, TASKS as usize);
    let before = resident();
    for task in 0..TASKS {
        handle.open(cluster.task(task, 100)).unwrap();
        // All tasks use the same digest, so that the responses are signed only once.
        for response in &first[..32] {
            // Each response has its own bytes, as if it came from a connection.
            let payload = Bytes::copy_from_slice(&response.payload);
            handle.add(Response { task, payload, ..response.clone() }).await.unwrap();
        }
    }
    (resident() - before) as f64 / 1024.0 / f64::from(TASKS)
}

/// Returns the resident memory of this process, in bytes.
fn resident() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split_whitespace().nth(1).unwrap().parse().unwrap();
    pages * 4096
}
