//! Tests of accounts and their signatures.

use alloy_primitives::{Address, B256, Signature, address};
use eigenshift_bls::keystore::{AccountKeystore, Damage, Kdf, KeystoreError};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::signer::sign_join;
use eigenshift_chain::{Error, Signer, TransactionRequest, Wallet};
use eigenshift_env::Env;
use eigenshift_types::{AvsId, BlockRef, ClusterId, Join, NodeId, NodePublicKey, Service};

use crate::world::{Blocks, World};

fn join(wallet: &Wallet) -> Join {
    Join {
        service: Service {
            avs: "oracle".parse::<AvsId>().unwrap(),
            chain_id: 1,
            service_manager: address!("00000000000000000000000000000000000000aa"),
        },
        cluster_id: ClusterId::default(),
        operator: wallet.address(),
        raft_url: "https://127.0.0.1:1".to_owned(),
        http_url: "https://127.0.0.1:2".to_owned(),
        node_key: NodePublicKey::default(),
        block: BlockRef::default(),
        issuer: NodeId(1),
        challenge: B256::repeat_byte(1),
    }
}

#[test]
fn a_known_key_has_its_published_address() {
    // The published first account of the mnemonic "test test .. junk".
    let known = address!("f39Fd6e51aad88F6F4ce6aB8827279cffFb92266");
    assert_eq!(development_wallet().unwrap().address(), known);
}

#[test]
fn a_signature_has_low_s_and_recovers_the_account() {
    let wallet = Wallet::random(&Env::real()).unwrap();
    for byte in 0..20 {
        let hash = B256::repeat_byte(byte);
        let bytes = wallet.sign_hash(hash).unwrap();
        assert!(bytes.len() == 65 && matches!(bytes[64], 27 | 28));
        let signature = Signature::from_raw(&bytes).unwrap();
        assert_eq!(signature.normalize_s(), None);
        assert_eq!(signature.recover_address_from_prehash(&hash).unwrap(), wallet.address());
    }
}

#[tokio::test]
async fn an_account_signs_its_own_joins_only() {
    let env = Env::real();
    let own = Wallet::random(&env).unwrap();
    let other = Wallet::random(&env).unwrap();
    assert!(sign_join(&own, join(&own)).await.unwrap().is_authentic());
    assert!(matches!(sign_join(&own, join(&other)).await, Err(Error::InvalidInput(_))));
}

#[test]
fn an_invalid_key_is_refused_and_not_printed() {
    let order = "fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141";
    let zero = "0".repeat(64);
    let long = format!("{}00", "ab".repeat(32));
    for text in
        ["", "0x", "secret", &zero, order, &long, "zz00000000000000000000000000000000000000000000000000000000000000"]
    {
        let error = Wallet::from_hex(text).unwrap_err();
        assert!(matches!(error, Error::InvalidInput(_)), "{text:?}");
        assert!(text.len() < 6 || !error.to_string().contains(text));
    }
    let valid = format!(" 0x{}\n", "ab".repeat(32));
    let shown = format!("{:?}", Wallet::from_hex(&valid).unwrap());
    assert!(!shown.contains("abababab"), "{shown}");
}

#[test]
fn a_key_file_opens_again_and_only_with_its_own_address() {
    let env = Env::real();
    let cheap = Kdf::Scrypt { n: 2, r: 8, p: 1 };
    let wallet = Wallet::random(&env).unwrap();
    let file = wallet.to_key_file("horse", cheap, &env).unwrap();
    let open = |file: &str, password| Wallet::open(&AccountKeystore::parse(file.as_bytes()).unwrap(), password);
    assert_eq!(open(&file, "horse").unwrap().address(), wallet.address());
    let wrong = open(&file, "house").unwrap_err();
    assert_eq!(wrong, KeystoreError::WrongPassword { sealed: true });
    // Other tools write no seal.
    let mut foreign: serde_json::Value = serde_json::from_str(&file).unwrap();
    foreign["description"] = "".into();
    foreign["address"] = "00".repeat(20).into();
    let changed = open(&foreign.to_string(), "horse").unwrap_err();
    assert_eq!(changed, Damage::Address.into());
}

/// Keeps what it is asked to sign, as a signer on another machine sees it.
#[derive(Debug)]
struct Remote {
    wallet: Wallet,
    seen: parking_lot::Mutex<Vec<Vec<u8>>>,
}

#[async_trait::async_trait]
impl Signer for Remote {
    fn address(&self) -> Address {
        self.wallet.address()
    }

    async fn sign(&self, message: &[u8]) -> Result<Signature, Error> {
        self.seen.lock().push(message.to_vec());
        self.wallet.sign(message).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_signer_sees_whole_transactions_and_messages() {
    let world = World::embedded(Blocks::OnTimer).await;
    let remote = Remote { wallet: world.owner.clone(), seen: Default::default() };
    let request = TransactionRequest::call(Address::repeat_byte(9), vec![0xab; 40]);
    Setup { wallet: &remote, ..world.setup() }.run(&request).await.unwrap();
    assert!(sign_join(&remote, join(&remote.wallet)).await.unwrap().is_authentic());
    let seen = remote.seen.lock();
    let [transaction, message] = seen.as_slice() else { panic!("{seen:?}") };
    assert!(transaction[0] == 2 && transaction.windows(40).any(|part| part == [0xab; 40]), "{transaction:?}");
    assert_eq!(message[..2], [0x19, 0x01]);
}
