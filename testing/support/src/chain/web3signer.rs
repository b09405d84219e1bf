//! A mock of web3signer in mode `eth1`. It follows web3signer's source: `Eth1SignForIdentifierHandler`, `PublicKeysListHandler`,
//! `CredentialSigner` and `SecpArtifactSignature`.

use std::io;
use std::net::SocketAddr;

use alloy_primitives::{hex, keccak256};
use eigenshift_chain::Wallet;
use k256::ecdsa::SigningKey;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The request for the signer's public keys.
pub const LIST: &str = "GET /api/v1/eth1/publicKeys";

/// Returns the status and body with which a signer that holds `key` replies. `request` is the method and the path.
pub fn reply(key: &Wallet, request: &str, body: &str) -> (u16, String) {
    let point = SigningKey::from_slice(key.to_bytes().as_slice()).unwrap().verifying_key().to_encoded_point(false);
    // web3signer omits the leading byte of the SEC 1 encoding.
    let public_key = hex::encode_prefixed(&point.as_bytes()[1..]);
    if request == LIST {
        return (200, json!([public_key]).to_string());
    }
    if request != format!("POST /api/v1/eth1/sign/{public_key}") {
        return (404, "Not Found".to_owned());
    }
    let body: Value = serde_json::from_str(body).unwrap();
    let Some(data) = body["data"].as_str().and_then(|data| hex::decode(data).ok()) else {
        return (400, "Bad Request".to_owned());
    };
    (200, key.sign_hash(keccak256(data)).unwrap().to_string())
}

/// Listens on a free loopback port until the runtime ends. `handler` gets the same arguments as [`reply`].
pub async fn serve(handler: impl Fn(&str, &str) -> (u16, String) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            // A test may kill the client in the middle of a request.
            let Ok((head, body)) = read_request(&mut stream).await else { continue };
            let (status, text) = handler(head.split_once(" HTTP/").unwrap().0, &body);
            let kind = if text.starts_with(['[', '{']) { "application/json" } else { "text/plain" };
            let whole = format!(
                "HTTP/1.1 {status} Status\r\ncontent-type: {kind}; charset=utf-8\r\ncontent-length: {}\r\n\
                 connection: close\r\n\r\n{text}",
                text.len()
            );
            // The client closes the connection when the reply is too long.
            let _ = stream.write_all(whole.as_bytes()).await;
        }
    });
    address
}

/// Returns the head and the body.
async fn read_request(stream: &mut BufReader<TcpStream>) -> io::Result<(String, String)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0_u8; length.unwrap_or("0").parse().unwrap()];
    stream.read_exact(&mut body).await?;
    Ok((head, String::from_utf8(body).unwrap()))
}
