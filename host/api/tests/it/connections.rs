//! Clients that hoard connections to a listener cannot lock others out.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use eigenshift_api::{Avss, public};
use eigenshift_env::http::serve;
use eigenshift_env::{Env, Pool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

/// More than any listener keeps open.
const MANY: usize = 1_090;

/// Shorter than the time after which a listener ends a silent connection, and much longer than a reply takes.
const SOON: Duration = Duration::from_secs(15);

async fn connect(address: SocketAddr, request: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The listener may have closed the connection already, to admit another.
    let _ = stream.write_all(request).await;
    stream
}

/// Opens [`MANY`] connections, sends `request` over each, and reads nothing. Another client must then still get a reply.
async fn held_connections_keep_nobody_out(request: &[u8]) {
    let env = Env::real();
    let listener = env.net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr();
    let stop = CancellationToken::new();
    let router = public::router(env.clone(), Avss::default(), Path::new("."), Pool::inline());
    let serving = tokio::spawn(serve::serve(env, listener, router, stop.clone()));
    let mut held = Vec::new();
    for _ in 0..MANY {
        held.push(connect(address, request).await);
    }
    let mut reply = String::new();
    let mut stream = connect(address, b"GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    let read = tokio::time::timeout(SOON, stream.read_to_string(&mut reply)).await;
    read.expect("no reply while others hold their connections").unwrap();
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    stop.cancel();
    serving.await.unwrap();
}

#[tokio::test]
async fn unread_replies_do_not_lock_out_other_clients() {
    held_connections_keep_nobody_out(b"GET /metrics HTTP/1.1\r\nhost: a\r\n\r\n").await;
}

#[tokio::test]
async fn unfinished_requests_do_not_lock_out_other_clients() {
    held_connections_keep_nobody_out(b"GET /v1/avs HTTP/1.1\r\nhost: ").await;
}
