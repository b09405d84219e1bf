//! With ECDSA keys, a certificate lists one signature for each signer.

use std::sync::Arc;

use eigenshift_aggregation::core::Core;
use eigenshift_aggregation::operators::assemble;
use eigenshift_aggregation::{
    Accepted, CertificateError, Event, Evidence, Operators, Options, Response, ResponseError, Service,
    check_certificate, contract_parts,
};
use eigenshift_bls::{ContractKey, Scheme, SecretKey};
use eigenshift_env::{Env, Pool, sim::World};
use eigenshift_types::{Address, Bytes, Certificate, OperatorRecord, Stake, U256};
use futures::future::join_all;

use crate::fixture::{Cluster, block, digest, give, in_time, ms, quorums};

/// The order of secp256k1's group.
const ORDER: &str = "115792089237316195423570985008687907852837564279074904382605163141518161494337";

fn secret(n: u8) -> SecretKey {
    SecretKey::from_bytes(Scheme::Ecdsa, &[n; 32]).unwrap()
}

/// Makes one operator for each seed of a key, with `stakes` in quorums 0, 1 and so on. For the seed 0, the zero address is registered.
fn with_keys(seeds: &[u8], stakes: &[u128]) -> Cluster {
    let operator = |(seed, number): (&u8, u8)| {
        let secret = secret(if *seed == 0 { 99 } else { *seed });
        let key = if *seed == 0 { ContractKey::Ecdsa(Address::ZERO) } else { secret.contract_key() };
        let address = Address::with_last_byte(number);
        let record = OperatorRecord {
            id: key.id_in_set(address),
            address,
            g1: key.encode(),
            g2: Bytes::new(),
            stakes: stakes.iter().map(|stake| Stake::from(*stake)).collect(),
            table_index: None,
        };
        (record, secret)
    };
    let mut operators: Vec<_> = seeds.iter().zip(1..).map(operator).collect();
    operators.sort_by_key(|(record, _)| record.id);
    let (records, secrets): (Vec<_>, Vec<_>) = operators.into_iter().unzip();
    let numbers: Vec<u8> = (0..u8::try_from(stakes.len()).unwrap()).collect();
    let set = assemble(block(), &numbers, records).unwrap();
    Cluster { secrets, operators: Arc::new(Operators::from_set(&set).unwrap()), set }
}

fn four_operators() -> Cluster {
    with_keys(&[1, 2, 3, 4], &[100])
}

fn open(cluster: &Cluster, thresholds: &[u8]) -> Core {
    let mut core = Core::new(1);
    core.open(cluster.task(1, thresholds, ms(0))).unwrap();
    core
}

/// Counts the responses of these operators, which must yield a certificate.
fn certify(core: &mut Core, cluster: &Cluster, signers: &[usize]) -> Certificate {
    let mut events = Vec::new();
    for signer in signers {
        let (outcome, new) = give(core, &cluster.response(1, "k", *signer, 1), ms(0));
        assert_eq!(outcome, Ok(Accepted::Counted), "operator {signer}");
        events.extend(new);
    }
    events.extend(core.tick(ms(0)));
    let [Event::Certified(certificate)] = events.as_slice() else { panic!("{events:?}") };
    certificate.clone()
}

/// Replaces the signature by its twin with a high `s`, from which the same key is recovered.
fn malleable(response: Response) -> Response {
    let mut bytes = response.signature.to_vec();
    let high = U256::from_str_radix(ORDER, 10).unwrap() - U256::from_be_slice(&bytes[32..64]);
    bytes[32..64].copy_from_slice(&high.to_be_bytes::<32>());
    bytes[64] = 27 + 28 - bytes[64];
    Response { signature: bytes.into(), ..response }
}

#[test]
fn a_certificate_lists_signatures_in_the_order_of_the_set() {
    let cluster = four_operators();
    let certificate = certify(&mut open(&cluster, &[67]), &cluster, &[3, 0, 2]);
    assert_eq!(cluster.signers(&quorums(&[67]), &certificate), [0, 2, 3]);
    let parts = contract_parts(&cluster.operators, &quorums(&[67]), &certificate).unwrap();
    assert_eq!((parts.ecdsa_signers.len(), certificate.signature.len()), (3, 3 * 65));
    for ((signer, bytes), position) in parts.ecdsa_signers.iter().zip(certificate.signature.chunks(65)).zip([0, 2, 3]) {
        let secret: &SecretKey = &cluster.secrets[position];
        assert_eq!(signer.account, cluster.set.operators[position].address);
        assert_eq!(Some(signer.key), secret.contract_key().address());
        assert_eq!(signer.signature, secret.sign(digest(1)).encode());
        assert_eq!(signer.signature.to_vec(), bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn the_service_refuses_malleable_and_incorrect_signatures_and_counts_the_others() {
    let cluster = with_keys(&[1, 2, 3, 4, 5, 6], &[100]);
    let env = Env::simulated(&World::default(), 1);
    let (handle, mut events) = Service::start(Options::default(), &env, Pool::inline());
    handle.open(cluster.task(1, &[60], ms(10))).unwrap();
    let mut responses: Vec<_> = (0..6).map(|operator| cluster.response(1, "k", operator, 1)).collect();
    responses[1] = malleable(responses[1].clone());
    responses[3].signature = cluster.response(1, "k", 3, 2).signature;
    let outcomes = join_all(responses.into_iter().map(|response| handle.add(response))).await;
    for (operator, outcome) in outcomes.into_iter().enumerate() {
        let expected = match operator {
            1 => Err("malformed-signature"),
            3 => Err("incorrect-signature"),
            _ => Ok(Accepted::Counted),
        };
        assert_eq!(outcome.map_err(|error| error.code()), expected, "operator {operator}");
    }
    let Some(Event::Certified(certificate)) = in_time(events.next()).await else { panic!("no certificate") };
    assert_eq!(cluster.signers(&quorums(&[60]), &certificate), [0, 2, 4, 5]);
}

#[test]
fn another_signature_over_a_counted_digest_is_a_duplicate() {
    let cluster = four_operators();
    let mut core = open(&cluster, &[67]);
    let first = cluster.response(1, "k", 0, 1);
    assert_eq!(give(&mut core, &first, ms(0)).0, Ok(Accepted::Counted));
    // The second signature is not verified, so any well-formed one stands in for a signer with random nonces.
    let again = Response { signature: cluster.response(1, "k", 0, 2).signature, ..first };
    let (outcome, events) = give(&mut core, &again, ms(0));
    assert_eq!((outcome, events.len()), (Ok(Accepted::Duplicate), 0));
    let certificate = certify(&mut core, &cluster, &[1, 2]);
    assert_eq!(cluster.signers(&quorums(&[67]), &certificate), [0, 1, 2], "the first signature is kept");
}

#[test]
fn evidence_of_equivocation_holds_also_after_a_round_trip_through_json() {
    let cluster = four_operators();
    let mut core = open(&cluster, &[67]);
    assert_eq!(give(&mut core, &cluster.response(1, "k", 0, 1), ms(0)).0, Ok(Accepted::Counted));
    let (outcome, events) = give(&mut core, &cluster.response(1, "k", 0, 2), ms(0));
    assert_eq!(outcome, Err(ResponseError::Equivocation { first: digest(1) }));
    let [Event::Equivocation(evidence)] = events.as_slice() else { panic!("{events:?}") };
    let json = serde_json::to_value(evidence).unwrap();
    assert_eq!(json["curve"], "ecdsa");
    let parsed: Evidence = serde_json::from_value(json).unwrap();
    assert_eq!(&parsed, evidence);
    assert!(parsed.holds());
    assert!(!Evidence { public_key: cluster.secrets[1].public_key().encode(), ..parsed }.holds());
}

#[test]
fn two_operators_with_one_key_are_separate_signers() {
    let cluster = with_keys(&[1, 1, 2, 3], &[100]);
    let certificate = certify(&mut open(&cluster, &[100]), &cluster, &[0, 1, 2, 3]);
    assert_eq!(cluster.signers(&quorums(&[100]), &certificate), [0, 1, 2, 3]);
}

#[test]
fn an_operator_with_the_zero_key_has_stake_but_cannot_sign() {
    let cluster = with_keys(&[0, 1, 2, 3], &[100]);
    assert_eq!(cluster.operators.quorums()[0].total, Stake::from(400));
    let keyless = cluster.operators.all().iter().position(|operator| !operator.can_sign()).unwrap();
    let mut core = open(&cluster, &[67]);
    let response = cluster.response(1, "k", keyless, 1);
    assert_eq!(give(&mut core, &response, ms(0)).0, Err(ResponseError::NoKey(response.operator)));
    let others: Vec<usize> = (0..4).filter(|position| *position != keyless).collect();
    let certificate = certify(&mut core, &cluster, &others);
    assert_eq!(cluster.signers(&quorums(&[67]), &certificate), others);

    let by_all = cluster.certificate(&[(0, 1), (1, 1), (2, 1), (3, 1)], 1);
    let refused = check_certificate(&cluster.operators, &quorums(&[67]), &by_all);
    assert_eq!(refused, Err(CertificateError::SignerWithoutKey { position: keyless }));
}

#[test]
fn a_signer_in_several_quorums_is_listed_once() {
    let cluster = with_keys(&[1, 2, 3, 4], &[100, 50]);
    let certificate = certify(&mut open(&cluster, &[67, 67]), &cluster, &[0, 1, 2]);
    assert_eq!(certificate.signature.len(), 3 * 65);
    let check = check_certificate(&cluster.operators, &quorums(&[67, 67]), &certificate).unwrap();
    assert!(check.verifies());
    let signed: Vec<Stake> = check.stakes.iter().map(|quorum| quorum.signed).collect();
    assert_eq!(signed, [Stake::from(300), Stake::from(150)]);
}
