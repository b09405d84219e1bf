//! `eigenshift task send --wait` with a node that sends canned replies.

use std::cell::RefCell;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;
use std::time::Duration;

use clap::Parser;
use eigenshift_devkit::author::Schema;
use eigenshift_types::{AvsId, B256, BlockRef, Bytes, NodeId, Outcome};
use serde_json::{Value, json};

use crate::client::{AdminClient, NodeClient};
use crate::task::{TaskCommand, created, payloads, request, wait, within};
use crate::{Cli, Command};

/// The example's configuration, with another address for one listener.
fn example_with(listener: &str, address: impl std::fmt::Display) -> String {
    let example = include_str!("../../../../examples/price-oracle/operator-1.toml");
    let line = example.lines().find(|line| line.starts_with(&format!("{listener} ="))).unwrap();
    example.replacen(line, &format!("{listener} = \"{address}\""), 1)
}

const TIMEOUT: Duration = Duration::from_secs(30);

fn task(index: u8, outcome: &Outcome) -> Value {
    json!({
        "index": index, "created_at": index, "event_tx": B256::repeat_byte(index), "outcome": outcome,
        "phase": "", "aggregator": NodeId(1), "assignment_epoch": 0, "reference_block": BlockRef::default(),
        "keys_expected": 1, "certificates": [], "disputed": false,
    })
}

/// Starts a node that gives a list of tasks for the first line of each request.
fn node(mut list: impl FnMut(&str) -> Vec<Value> + Send + 'static) -> (NodeClient, AvsId) {
    let address = serve(200, move |request| list(request).into());
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("eigenshift.toml");
    std::fs::write(&path, example_with("http", address)).unwrap();
    (NodeClient::new(&path).unwrap(), "price-oracle".parse().unwrap())
}

fn serve(status: u16, mut answer: impl FnMut(&str) -> Value + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(stream.try_clone().unwrap());
            let lines = (&mut reader).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let body = answer(head.first().map_or("", String::as_str)).to_string();
            let _ = write!(
                stream,
                "HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            // A body that stays unread would reset the connection.
            let _ = std::io::copy(&mut reader, &mut std::io::sink());
        }
    });
    address
}

#[test]
fn a_request_is_sent_as_the_schema_says_and_other_bytes_as_they_are() {
    let sent = |types: &str, text| {
        let (first, second) =
            payloads(&Schema::of(&format!("({types}) -> ()")), text, false).map_err(|error| error.to_string())?;
        Ok::<_, String>([first].into_iter().chain(second).map(hex::encode).collect::<Vec<_>>())
    };
    let twelve = format!("{:064x}", 12);
    assert_eq!(sent("uint256 number", "12").unwrap(), [&*twelve]);
    assert_eq!(sent("uint256 number", "0x0c").unwrap(), [&*twelve, "0c"]);
    assert_eq!(sent("uint8 a, uint8 b", "0x0c0d").unwrap(), ["0c0d"]);
    assert!(sent("uint256 number", "abcd").unwrap_err().contains("write (uint256 number)"));
    assert!(sent("address who", "0x5FbDB2315678afecb367f032d93F642f64180aa4").unwrap_err().contains("copy it again"));
}

#[test]
fn a_raw_payload_is_sent_once_with_the_bytes_of_release_0_1() {
    let schema = Schema::of("(uint256 number) -> ()");
    let sent = |text: &str| {
        let cli = Cli::try_parse_from(["eigenshift", "task", "send", "--raw", text]).unwrap();
        let Command::Task { command: TaskCommand::Send(args) } = cli.command else { panic!("expected `task send`") };
        args.payloads(&schema, false)
    };
    for (text, bytes) in [("0x0c", "0c"), ("0x", ""), ("12", "3132"), ("EUR", "455552"), ("0X0c", "30583063")] {
        let (first, second) = sent(text).unwrap();
        assert_eq!(hex::encode(first), bytes, "{text}");
        assert_eq!(second, None, "{text}");
    }
    for text in ["0xc", "0xzz"] {
        let why = sent(text).unwrap_err().to_string();
        assert!(why.contains("write two digits from 0 to f for each byte"), "{why}");
    }
}

#[tokio::test]
async fn a_task_is_found_behind_a_full_page_of_newer_ones() {
    let (node, avs) = node(|request| {
        let page = if request.contains("before=50 ") { 0..50 } else { 50..150 };
        page.rev().map(|index| task(index, &Outcome::Done)).collect()
    });
    let txs = RefCell::new(vec![B256::repeat_byte(200), B256::repeat_byte(7)]);
    let found = created(&node, &avs, &txs, 3, async |_| false);
    assert_eq!(within(TIMEOUT, "late", found).await.unwrap(), 7);
}

#[tokio::test]
async fn the_wait_ends_when_the_transaction_reverts_or_is_never_mined() {
    let (node, avs) = node(|_| Vec::new());
    let txs = RefCell::new(vec![B256::repeat_byte(1), B256::ZERO]);
    for (has_reverted, limit, said) in [(true, TIMEOUT, "reverted"), (false, Duration::from_millis(50), "0.05 s, late")]
    {
        let found = created(&node, &avs, &txs, 0, async |tx| has_reverted && tx == B256::ZERO);
        let why = within(limit, "late", found).await.unwrap_err().to_string();
        assert!(why.contains(said), "{why}");
    }
}

#[tokio::test]
async fn a_follower_is_asked_again_until_it_has_the_task() {
    let mut lists = [Vec::new(), vec![task(6, &Outcome::Expired)], vec![task(7, &Outcome::Done)]].into_iter();
    let (node, avs) = node(move |_| lists.next().unwrap_or_default());
    within(TIMEOUT, "late", wait(&node, &avs, 7, &Schema::default())).await.unwrap();
}

fn admin(address: SocketAddr) -> AdminClient {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("eigenshift.toml");
    let data = folder.path().join("data/operator-1");
    std::fs::write(&path, example_with("admin", address)).unwrap();
    std::fs::create_dir_all(&data).unwrap();
    std::fs::write(data.join("admin.token"), "token").unwrap();
    AdminClient::new(&path).unwrap()
}

#[tokio::test]
async fn the_retry_advice_includes_the_idempotency_key() {
    let admin = admin(serve(503, |_| json!({ "code": "no-room", "message": "try again" })));
    let why = admin.post_idempotent::<Value>("/", "1f", &()).await.unwrap_err().to_string();
    assert!(why.ends_with("try again; retry with `--key 1f` to avoid a duplicate task"), "{why}");
}

#[tokio::test]
async fn the_typed_bytes_are_sent_only_if_the_plugin_cannot_read_their_encoding() {
    for (code, tries) in [("plugin-invalid-task", 2), ("unauthorized", 1)] {
        let (asked, requests) = mpsc::channel();
        let admin = admin(serve(400, move |_| {
            asked.send(()).unwrap();
            json!({ "code": code, "message": "no" })
        }));
        let both = (Bytes::from_static(&[0; 32]), Some(Bytes::from_static(&[0])));
        request(&admin, &"squares".parse().unwrap(), "key", both).await.unwrap_err();
        assert_eq!(requests.try_iter().count(), tries, "{code}");
    }
}
