//! The client for web3signer, against a mock and the examples in web3signer's documentation.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alloy_primitives::{Address, Signature, U256, address, hex, keccak256};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Elsewhere, Error, Signer, TransactionRequest, Wallet, Web3Signer};
use eigenshift_env::Env;
use eigenshift_testing::chain::web3signer::{LIST, reply, serve};
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpSocket;

use crate::world::{Blocks, World};

/// The key pair of web3signer's `SecpSigningAcceptanceTest`, and its address in the documentation of `eth_accounts`.
const SECRET: &str = "8f2a55949038a9610f50fb23b5883af3b4ecb3c3bb792cbcefbd1542c692be63";
const KEY: &str = "0x09b02f8a5fddd222ade4ea4528faefc399623af3f736be3c44f03e2df22fb792\
                   f3931a4d9573d333ca74343305762a753388c3422a86d98b713fc91c1ea04842";
const ACCOUNT: Address = address!("fe3b557e8fb62b89f4916b721be55ceb828dbd73");
/// The data in the example of its OpenAPI file. The signature is from Foundry's `cast`: that of the example is a BLS signature.
const MESSAGE: &[u8] = b"Hello, world!";
const SIGNATURE: &str = "0x0b4bba2e009f2057752cb9973d1c46e10424709f2a1b68bb214b21e41026f693\
                         2a1c4d6bd44b2751794135f5938761db3750ecfa0c0fcd2d318c88cb9b8502d21c";

/// The signature in its documentation of `eth_sign`, and the public key that was recovered from it.
const DOCUMENTED_SIGNATURE: &str = "0xa6122e277f46fea78f3e97d3354a03ad20b2296733dfefbadc7305c80e70ce98\
                                    26d44f12ab5aa488689744657491c70d3b654d7f60f8f50beefac9abcf02a4cf1b";
const DOCUMENTED_KEY: &str = "0x8f9f6d21603e5b5c0d7cd41ae41774709d6d934a8cb16ee8cdd766da42a5cc61\
                              6161733b7e4e35d7b1297154beaf32d9eecf2ffde14ebcbaf06913644710ab64";

const PASSWORD: &str = "password-of-the-proxy";

/// Replies to a request, given as method and path, with status and body.
fn web3signer(request: &str, body: &str) -> (u16, String) {
    if request == LIST {
        return (200, json!([DOCUMENTED_KEY, KEY]).to_string());
    }
    reply(&Wallet::from_hex(SECRET).unwrap(), request, body)
}

/// Starts a server that lists its keys, and gives the same reply to all other requests.
async fn answering(status: u16, text: &str) -> SocketAddr {
    let text = text.to_owned();
    serve(move |request, body| if request == LIST { web3signer(request, body) } else { (status, text.clone()) }).await
}

fn client(server: SocketAddr, account: Address) -> Web3Signer {
    Web3Signer::new(format!("http://user:{PASSWORD}@{server}").parse().unwrap(), account, &Env::real()).unwrap()
}

async fn assert_fails(signer: &dyn Signer, part: &str) {
    let error = signer.sign(MESSAGE).await.unwrap_err();
    assert!(matches!(error, Error::Signer(_)) && !error.is_transient(), "{error:?}");
    let shown = format!("{error} {signer:?}");
    assert!(shown.contains(part) && !shown.contains(PASSWORD), "{part}: {shown}");
}

#[tokio::test]
async fn the_requests_are_those_of_the_documentation_and_the_key_is_searched_once() {
    let seen = Arc::new(Mutex::new(Vec::<String>::new()));
    let record = Arc::clone(&seen);
    let server = serve(move |request, body| {
        record.lock().push(format!("{request} {body}"));
        web3signer(request, body)
    });
    let signer = client(server.await, ACCOUNT);
    for _ in 0..2 {
        assert_eq!(hex::encode_prefixed(signer.sign(MESSAGE).await.unwrap().as_bytes()), SIGNATURE);
    }
    let signing = format!(r#"POST /api/v1/eth1/sign/{KEY} {{"data":"0x48656c6c6f2c20776f726c6421"}}"#);
    assert_eq!(*seen.lock(), [format!("{LIST} "), signing.clone(), signing]);
}

#[tokio::test]
async fn the_signature_in_the_documentation_is_accepted() {
    let server = answering(200, DOCUMENTED_SIGNATURE).await;
    let signer = client(server, address!("78e6e236592597c09d5c137c2af40aecd42d12a2"));
    // In this example, `eth_sign` took its data for a text.
    let signature = signer.sign(b"\x19Ethereum Signed Message:\n100x2eadbe1f").await.unwrap();
    assert_eq!(hex::encode_prefixed(signature.as_bytes()), DOCUMENTED_SIGNATURE);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_takes_a_transaction_that_the_signer_signed() {
    let world = World::embedded_with(Blocks::OnTimer, [ACCOUNT]).await;
    let call = TransactionRequest::call(Address::repeat_byte(9), vec![0xab_u8; 40]);
    let signer = client(serve(web3signer).await, ACCOUNT);
    Setup { wallet: &signer, ..world.setup() }.run(&call).await.unwrap();
}

#[tokio::test]
async fn a_high_s_is_lowered() {
    let order: U256 = "0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141".parse().unwrap();
    let low: Signature = SIGNATURE.parse().unwrap();
    let high = Signature::new(low.r(), order - low.s(), !low.v());
    let signer = client(answering(200, &hex::encode_prefixed(high.as_bytes())).await, ACCOUNT);
    assert_eq!(signer.sign(MESSAGE).await.unwrap(), low);
}

#[tokio::test]
async fn invalid_signer_replies_are_refused() {
    let other = Wallet::from_bytes(&[7; 32]).unwrap().sign_hash(keccak256(MESSAGE)).unwrap();
    for (status, text, part) in [
        (200, other.to_string(), "is not from"),
        (200, format!("0x{}1b", "00".repeat(64)), "is not from"),
        (200, format!("0x{}1b", "ff".repeat(64)), "is not from"),
        (200, format!("{SIGNATURE}00"), "not a 65-byte signature"),
        (200, String::new(), "not a 65-byte signature"),
        (200, "0".repeat(2 << 20), "more than"),
        (403, r#"{"message":"Host not authorized."}"#.to_owned(), "--http-host-allowlist"),
        (404, "Not Found".to_owned(), "mode eth1"),
        (500, PASSWORD.to_owned(), "HTTP status 500"),
    ] {
        assert_fails(&client(answering(status, &text).await, ACCOUNT), part).await;
    }
}

#[tokio::test]
async fn a_dead_or_slow_signer_fails_within_the_time_limit() {
    // The port is taken, and nobody listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let signer = client(socket.local_addr().unwrap(), ACCOUNT);
    assert_fails(&signer, "cannot be reached").await;
    assert!(matches!(signer.health().await, Some(Err(_))));
    // Now the connection succeeds, and no reply comes.
    let _silent = socket.listen(8).unwrap();
    assert_fails(&signer, "within 3 s").await;
}

#[tokio::test]
async fn a_signer_is_healthy_only_while_it_has_the_key() {
    let has_key = Arc::new(AtomicBool::new(false));
    let is_loaded = Arc::clone(&has_key);
    let server =
        serve(
            move |request, body| {
                if is_loaded.load(Ordering::SeqCst) { web3signer(request, body) } else { (200, "[]".to_owned()) }
            },
        );
    let signer = client(server.await, ACCOUNT);
    assert_fails(&signer, "has no key of").await;
    for has in [true, false, true] {
        has_key.store(has, Ordering::SeqCst);
        assert_eq!(signer.health().await.unwrap().is_ok(), has);
    }
    signer.sign(MESSAGE).await.unwrap();
}

#[tokio::test]
async fn an_account_whose_key_is_elsewhere_says_so() {
    let account = Elsewhere(ACCOUNT);
    assert!(account.is_elsewhere() && account.health().await.is_none());
    assert_fails(&account, "not on this machine").await;
}
