//! `eigenshift plugin test` with live data: recordings of web services and transactions, and the secrets that they must not contain.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_chain::EthereumOptions;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil::{self, AnvilNode, AnvilOptions};
use eigenshift_env::Env;
use eigenshift_testing::sandbox::guest::{
    ANSWER, Guest, IMPORT_KEYVALUE, IMPORT_LOG, KEY, KEYVALUE, SCRATCH, manifest, result,
};
use eigenshift_testing::{anvil_program, components};
use eigenshift_types::{B256, U256, keccak256};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::author::{built, failed, handmade, plugin};

const SERVICE_URL: &str = "https://api.example.org";
const SECRET: &str = "rea1/s3cret+key";

/// Creates a project from the template with a contract and `observe`, and returns its folder. Its plugin is built already.
pub fn weather(folder: &Path) -> PathBuf {
    plugin(folder, &["new", "my-avs", "--lang", "rust", "--template", "onchain,observe"]).success();
    let project = folder.join("my-avs");
    std::fs::copy(components().join("onchain-weather.wasm"), project.join("plugin.wasm")).unwrap();
    project
}

fn read_tasks(project: &Path) -> String {
    std::fs::read_to_string(project.join("tasks.toml")).unwrap()
}

/// Demands the secret, redirects, and then sends a long compressed reply. Both replies repeat the secret.
fn serve(listener: &TcpListener) {
    for stream in listener.incoming() {
        let mut stream = stream.unwrap();
        let head: Vec<String> =
            BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let (status, body) = if head[0].contains("/moved?key=rea1%2Fs3cret%2Bkey ") {
            let json = format!(r#"{{"tenths":215,"key":"{SECRET}","padding":"{}"}}"#, "z".repeat(200_000));
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(json.as_bytes()).unwrap();
            ("200 OK\r\ncontent-encoding: gzip\r\netag: v1\r\nset-cookie: private", encoder.finish().unwrap())
        } else if head.iter().any(|line| line.ends_with(SECRET)) {
            ("302 Found\r\nlocation: /moved?key=rea1%2Fs3cret%2Bkey", Vec::new())
        } else {
            ("401 Unauthorized", Vec::new())
        };
        write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len()).unwrap();
        stream.write_all(&body).unwrap();
    }
}

/// Points the project's plugin to a local service, and writes the service's secret into the file `key`.
fn use_local_service(project: &Path) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || serve(&listener));
    // A URL of the same length can be patched into the component, which saves a build.
    let padded = format!("{url:/<width$}", width = SERVICE_URL.len());
    let mut component = std::fs::read(project.join("plugin.wasm")).unwrap();
    let at = component.windows(SERVICE_URL.len()).position(|bytes| bytes == SERVICE_URL.as_bytes()).unwrap();
    component[at..at + SERVICE_URL.len()].copy_from_slice(padded.as_bytes());
    std::fs::write(project.join("plugin.wasm"), component).unwrap();
    let text = std::fs::read_to_string(project.join("avs.toml")).unwrap();
    let text = text.replace(SERVICE_URL, &url).replace("\n[http]\n", "\n[http]\ngzip = true\nredirects = 1\n");
    std::fs::write(project.join("avs.toml"), text).unwrap();
    std::fs::write(project.join("key"), SECRET).unwrap();
}

/// Deploys the project's contract, and asks about station 42. Returns the hashes of that transaction and of one without events.
async fn ask(anvil: &AnvilNode, project: &Path) -> [String; 2] {
    let env = Env::real();
    let chain = anvil.connect(EthereumOptions::default(), &env).await.unwrap();
    let wallet = anvil::development_wallet().unwrap();
    let setup = Setup { chain: &chain, env: &env, wallet: &wallet, timeout: Duration::from_secs(180) };
    let compiled = std::fs::read_to_string(project.join("out/Weather.sol/Weather.json")).unwrap();
    // No answer is sent, so the contract needs no registry.
    let contract = setup.deploy(&compiled, &[0; 32]).await.unwrap();
    let question = [&keccak256("ask(uint32)")[..4], &U256::from(42).to_be_bytes::<32>()].concat();
    let asked = setup.send(contract, question).await.unwrap();
    let counted = setup.send(contract, keccak256("count()")[..4].to_vec()).await.unwrap();
    [asked.tx.to_string(), counted.tx.to_string()]
}

#[test]
fn live_data_is_recorded_readably_and_replays_without_secret_or_endpoint() {
    let workspace = tempfile::tempdir().unwrap();
    let project = weather(workspace.path());
    use_local_service(&project);
    // Service, index, block, deadline, consumer, callback gas, and the station.
    let request = format!("(0x{:040x}, 0, 9, 0, 0x{:040x}, 0, (42))", 7, 0);
    let written = format!("# Mine.\n[[task]]\nname = \"typed\"\nrequest = \"{request}\" # mine too\n");
    std::fs::write(project.join("tasks.toml"), &written).unwrap();
    let finished = plugin(&project, &["test", "--record", "--online", "--secret", "api-key=key"]);
    assert!(!format!("{finished:?}").contains("s3cret"), "{finished:#?}");
    assert!(finished.success().contains("tenths 215"));
    let recorded = read_tasks(&project);
    assert!(recorded.starts_with(&written) && !recorded.contains("private"));
    for part in [r#"{"tenths":215,"key":"__secret_api-key__""#, "/moved?key=__secret_api-key__", "etag = \"v1\""] {
        assert!(recorded.contains(part), "{part}");
    }

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let anvil = runtime.block_on(AnvilNode::start(&AnvilOptions::new(anvil_program()), &Env::real())).unwrap();
    let [asked, counted] = runtime.block_on(ask(&anvil, &project));
    let rpc = format!("{}/?key=endpoint-access-key", anvil.url().trim_end_matches('/'));
    let replay = |tx: &str, more: &[&str]| {
        plugin(&project, &[&["test", "--secret", "api-key=key", "--rpc", &rpc, "--tx", tx][..], more].concat())
    };
    let out = replay(&asked, &[]).success();
    for part in ["trigger     task 0: ", "station 42", "observe     215", "tenths 215", "submission  to 0x"] {
        assert!(out.contains(part), "{part}: {out}");
    }
    assert!(read_tasks(&project) == recorded, "only --record writes");
    failed(&replay(&B256::repeat_byte(1).to_string(), &[]), "transaction-not-mined");
    failed(&replay(&counted, &[]), "no-matching-event");
    failed(&replay(&asked, &["--service-manager", &format!("0x{:040x}", 7)]), "no-matching-event");
    for _ in 0..2 {
        replay(&asked, &["--record"]).success();
    }
    let text = read_tasks(&project);
    assert!(text.starts_with(&recorded) && text.matches("[task.event]").count() == 1);
    assert!(!text.contains("s3cret") && !text.contains("endpoint-access-key"));
    let out = plugin(&project, &["test"]).success();
    assert_eq!(out.matches("as recorded").count(), 2, "{out}");

    let (before, submission) = text.split_once("[task.submission]").unwrap();
    let other = submission.replacen("data = \"0x", "data = \"0x00", 1);
    std::fs::write(project.join("tasks.toml"), format!("{before}[task.submission]{other}")).unwrap();
    failed(&plugin(&project, &["test"]), "unexpected-answers");
}

#[test]
fn an_endpoint_that_does_not_reply_is_reported_without_its_key() {
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "my-avs");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let rpc = format!("http://{}/endpoint-access-key", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let words = ["test", "my-avs", "--rpc", &rpc, "--tx", &B256::ZERO.to_string()];
    let said = failed(&plugin(workspace.path(), &words), "endpoint");
    assert!(!said.contains("endpoint-access-key"), "{said}");
}

#[test]
fn a_missing_secret_is_explained_to_the_author() {
    let workspace = tempfile::tempdir().unwrap();
    let project = weather(workspace.path());
    let text = read_tasks(&project).replace("\napi-key = ", "\nother = ");
    std::fs::write(project.join("tasks.toml"), text).unwrap();
    let said = failed(&plugin(&project, &["test"]), "secret-missing");
    assert!(said.contains("--secret api-key=FILE") && !said.contains("operator"), "{said}");
    std::fs::write(project.join("key"), SECRET).unwrap();
    let out = plugin(&project, &["test", "--secret", "api-key=key"]).success();
    assert!(out.contains("as recorded"), "{out}");
}

#[test]
fn the_plugins_output_is_shown_or_its_absence_is_explained() {
    let workspace = tempfile::tempdir().unwrap();
    // Level 1 is `debug`.
    let log = format!("(call $emit (i32.const 1) (i32.const {KEY}) (i32.const 2))");
    let mut guest = Guest::with("on-task-request", &format!("{log} {}", result(&[0, SCRATCH + 12, 1, ANSWER, 4])));
    guest.imports = IMPORT_LOG.to_owned();
    handmade(workspace.path(), &guest);
    let finished = plugin(workspace.path(), &["test", "--record"]);
    assert!(finished.err.contains("DEBUG") && finished.err.contains(" k2 "), "{finished:#?}");
    guest.manifest = manifest("imports = []", "");
    handmade(workspace.path(), &guest);
    let finished = plugin(workspace.path(), &["test", "--record"]);
    assert!(finished.err.contains("add \"log\" to `imports`"), "{finished:#?}");
}

/// Returns a plugin that asks for a delay in its first call, and responds in all later ones.
pub fn delaying_once(delay_ms: u32) -> Guest {
    let body = format!(
        "(local $b i32)
         (call $kv_open (i32.const 0) (i32.const 0) (i32.const 8192)) (local.set $b (i32.load (i32.const 8196)))
         (call $kv_get (local.get $b) (i32.const {KEY}) (i32.const 1) (i32.const 8192))
         (if (i32.load8_u (i32.const 8196)) (then {} return))
         (call $kv_set (local.get $b) (i32.const {KEY}) (i32.const 1) (i32.const {KEY}) (i32.const 1) (i32.const 8192))
         {}",
        result(&[0, SCRATCH + 12, 1, ANSWER, 4]),
        result(&[1, 0, delay_ms])
    );
    let mut guest = Guest::with("on-task-request", &body);
    guest.imports = IMPORT_KEYVALUE.to_owned();
    guest.world.push_str(&format!("import {KEYVALUE};"));
    guest.manifest = manifest("imports = [\"keyvalue\"]", "");
    guest
}

#[test]
fn a_delay_is_retried_in_virtual_time_and_recorded_only_with_a_warning() {
    let workspace = tempfile::tempdir().unwrap();
    handmade(workspace.path(), &delaying_once(3_600_000));
    let out = plugin(workspace.path(), &["test", "--record"]).success();
    assert!(out.contains("retry       at 3600s") && !out.contains("NOT RECORDED"), "{out}");
    assert!(read_tasks(workspace.path()).contains("[[task.response]]"));

    handmade(workspace.path(), &Guest::with("on-task-request", &result(&[1, 0, 1000])));
    for (words, warns) in [(&["test", "--record"][..], true), (&["test"][..], false)] {
        let finished = plugin(workspace.path(), words);
        assert_eq!(finished.err.contains("the transient error `plugin-retry-after`"), warns, "{finished:#?}");
        finished.success();
    }
}

/// Like [`weather`], but the recorded service fails until this time has passed.
pub fn weather_after(folder: &Path, after: &str) -> PathBuf {
    let project = weather(folder);
    let url = format!("url = \"{SERVICE_URL}/stations/42\"\n");
    let outage = format!("{url}returns = '{{}}'\n[[question.http]]\nafter = '{after}'\n{url}");
    std::fs::write(project.join("tasks.toml"), read_tasks(&project).replacen(&url, &outage, 1)).unwrap();
    project
}

#[test]
fn a_later_reply_answers_a_question_only_before_the_deadline() {
    for (after, code, text) in [("90m", 0, "retry       at 5400s"), ("25h", 1, "the service sent no temperature")] {
        let workspace = tempfile::tempdir().unwrap();
        let finished = plugin(&weather_after(workspace.path(), after), &["test"]);
        assert!(finished.code == Some(code) && finished.out.contains(text), "{finished:#?}");
    }
}
