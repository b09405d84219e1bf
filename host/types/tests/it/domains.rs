//! What each kind of key signs for a digest.

use alloy_primitives::{Address, B256, address, b256, eip191_hash_message, keccak256};
use eigenshift_types::{Registry, SigningDomain, StakeRegistry, TableRegistry};

#[test]
fn the_digest_of_an_ecdsa_table_is_that_of_the_verifier_on_mainnet() {
    let verifier = address!("0xd0930ee96D07de4F9d493c259232222e46B6EC25");
    let digest = SigningDomain::EcdsaTable { verifier, time: 1_700_000_000 }.signed_digest(keccak256("hello world"));
    assert_eq!(digest, b256!("0x0074388592d10312923c3a2d151049351a9498e0e137fb861cbe2a7bf4a61736"));
}

#[test]
fn a_personal_message_follows_eip_191() {
    let digest = keccak256("Hello, Ada");
    assert_eq!(SigningDomain::PersonalMessage.signed_digest(digest), eip191_hash_message(digest));
}

#[test]
fn no_task_makes_an_ecdsa_key_sign_a_bare_digest() {
    let address = Address::repeat_byte(1);
    let set = TableRegistry { registry: address, verifier: address, avs: address, id: 0 };
    for registry in [Registry::EcdsaOperatorSet(set), Registry::EcdsaStakeRegistry(StakeRegistry { address, block: 0 })]
    {
        for table_time in [None, Some(0), Some(7)] {
            let domain = SigningDomain::of(&registry, table_time);
            assert!(domain.is_ecdsa());
            assert_eq!(domain.preimage(B256::ZERO).unwrap()[0], 0x19, "no transaction type is 0x19");
        }
    }
}
