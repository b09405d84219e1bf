//! If the registry does not have an operator's verification key, the operator's stake counts, but it cannot sign.

use eigenshift_aggregation::operators::assemble;
use eigenshift_aggregation::{CertificateError, Operators, check_certificate, contract_parts};
use eigenshift_bls::bn254::{G1, SecretKey};
use eigenshift_types::{
    Address, B256, Bitmap, BlockRef, Bytes, Certificate, OperatorRecord, Quorums, ResponseKey, Stake,
};

#[test]
fn an_operator_without_a_g2_key_cannot_sign_or_block_others() {
    let mut keys: Vec<SecretKey> = (1..=4_u8).map(|n| SecretKey::from_bytes(&[n; 32]).unwrap()).collect();
    keys.sort_by_key(SecretKey::operator_id);
    let record = |(number, key): (usize, &SecretKey)| OperatorRecord {
        id: key.operator_id(),
        address: Address::with_last_byte(number as u8),
        g1: key.g1().encode().to_vec().into(),
        g2: if number == 0 { Bytes::new() } else { key.g2().encode().to_vec().into() },
        stakes: vec![Stake::from(100)],
        table_index: None,
    };
    let block = BlockRef { number: 1, hash: B256::ZERO };
    let set = assemble(block, &[0], keys.iter().enumerate().map(record).collect()).unwrap();
    let operators = Operators::from_set(&set).unwrap();
    assert_eq!(operators.quorums()[0].total, Stake::from(400));

    let digest = B256::repeat_byte(1);
    let quorums = Quorums { numbers: vec![0], thresholds: vec![67] };
    let certificate = |signers: &[usize]| Certificate {
        task: 0,
        key: ResponseKey::new(b"key".to_vec()).unwrap(),
        payload: Bytes::new(),
        digest,
        signers: Bitmap::from_fn(4, |position| signers.contains(&position)),
        signature: G1::weighted_sum(signers.iter().map(|signer| (keys[*signer].sign(digest), 1)))
            .encode()
            .to_vec()
            .into(),
    };
    let valid = certificate(&[1, 2, 3]);
    assert!(check_certificate(&operators, &quorums, &valid).unwrap().verifies());
    assert_eq!(contract_parts(&operators, &quorums, &valid).unwrap().non_signers, [set.operators[0].g1.clone()]);
    let refused = check_certificate(&operators, &quorums, &certificate(&[0, 1, 2])).unwrap_err();
    assert_eq!(refused, CertificateError::SignerWithoutKey { position: 0 });
}
