//! Release files, and the client against servers on loopback.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod authentication;
mod file;
mod limits;
mod thresholds;
mod transfer;

use eigenshift_chain::Wallet;
use eigenshift_env::Env;
use eigenshift_plugin::egress::Policy;
use eigenshift_release::{Client, ClientOptions, Release, Source, SourceError};
use eigenshift_testing::registry::Server;
use eigenshift_types::{Address, Bundle, Service};

/// An empty component.
const COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0";
const MANIFEST_PATH: &str = "/v2/team/oracle/manifests/main";

fn publisher() -> Wallet {
    Wallet::from_bytes(&[7; 32]).unwrap()
}

fn service() -> Service {
    Service { avs: "oracle".parse().unwrap(), chain_id: 1, service_manager: Address::repeat_byte(1) }
}

/// Returns a release whose bundle differs for each sequence.
fn release(sequence: u64) -> Release {
    let bundle = Bundle::new(COMPONENT.to_vec(), format!("version = \"{sequence}\"\n"));
    Release::sign(bundle, service(), sequence, None, |hash| publisher().sign_hash(hash)).unwrap()
}

/// Allows 127.0.0.1.
fn options() -> ClientOptions {
    ClientOptions { addresses: Policy::this_machine(), ..ClientOptions::default() }
}

fn client(options: ClientOptions) -> Client {
    Client::new(&Env::real(), options).unwrap()
}

fn tag(server: &Server) -> Source {
    server.oci("team/oracle:main").parse().unwrap()
}

fn web(server: &Server, path: &str) -> Source {
    server.url(path).parse().unwrap()
}

/// Starts a registry that has `release(0)` at [`tag`].
async fn registry() -> Server {
    let server = Server::registry();
    client(options()).push(&release(0), &tag(&server)).await.unwrap();
    server
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, SourceError>, code: &str, fragment: &str) -> String {
    let Err(error) = outcome else { panic!("expected {code}: {fragment}") };
    let message = error.to_string();
    assert_eq!(error.code(), code, "{message}");
    assert!(message.contains(fragment) && !message.contains(char::is_control), "{message}");
    message
}
