//! One AVS in four languages. Each returns the same bytes and refusals, and equal calls use equal fuel.
//!
//! Ignored by default, because the components need Go, npm and PyPI. `cargo xtask test languages` builds them,
//! runs this test, and fails if it wrote no figures.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use eigenshift_plugin::{Grants, Host, Plugin};
use eigenshift_testing::sandbox::fixtures::{chain, host, peer, task};
use eigenshift_types::logic::{AggregateKey, PeerResponse, Signable, Task};
use eigenshift_types::{B256, Bundle, Bytes, ResponseKey, U256, keccak256};

/// The same plugin in Rust, Go, JavaScript and Python.
const PLUGINS: [&str; 4] =
    ["incredible-squaring", "incredible-squaring-go", "incredible-squaring-js", "incredible-squaring-py"];

/// One call and its result, which is equal in every language.
struct Case {
    what: &'static str,
    request: Vec<u8>,
    call: Call,
    expected: Expected,
}

enum Call {
    Request,
    Submit(Vec<Vec<u8>>),
    Process { payload: Vec<u8>, extension: Vec<u8> },
}

enum Expected {
    Exactly(Outcome),
    /// A refusal with this code. The text differs between languages.
    Code(&'static str),
}

#[derive(Clone, Debug, PartialEq)]
enum Outcome {
    Answers(Vec<Bytes>),
    Signed(Vec<Signable>),
    Counted(AggregateKey),
    Refused { code: String, text: String },
}

/// Encodes unsigned integers as `abi.encode` does.
fn abi(words: &[U256]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes_vec()).collect()
}

fn small(words: &[u64]) -> Vec<u8> {
    abi(&words.iter().map(|word| U256::from(*word)).collect::<Vec<_>>())
}

/// The SDKs' task digest for the fixture's task with this request.
fn task_digest(request: &[u8], response: &[u8]) -> B256 {
    let Task { index, service, reference_block, .. } = task();
    let words = [
        U256::from(service.chain_id).into(),
        service.service_manager.into_word(),
        U256::from(index).into(),
        keccak256(request),
        reference_block.hash,
        keccak256(response),
    ];
    keccak256(words.map(|word: B256| word.0).concat())
}

fn key() -> ResponseKey {
    ResponseKey::new(Bytes::from_static(b"0")).unwrap()
}

fn cases() -> Vec<Case> {
    const INVALID: &str = "plugin-invalid-task";
    let index = task().index;
    let twelve = small(&[12]);
    let answer = small(&[index.into(), 144]);
    let bound = U256::from(1) << 128;
    let mut cases = Vec::new();
    let mut case = |what, request: &[u8], call, expected| {
        cases.push(Case { what, request: request.to_vec(), call, expected });
    };
    let refused = |code: &str, text: String| Expected::Exactly(Outcome::Refused { code: code.to_owned(), text });

    for number in [U256::ZERO, U256::from(1), U256::from(12), U256::from(u64::MAX), bound - U256::from(1)] {
        let answer = abi(&[U256::from(index), number * number]);
        let answers = Outcome::Answers(vec![answer.clone().into()]);
        case("a number", &abi(&[number]), Call::Request, Expected::Exactly(answers));
        let digest = task_digest(&abi(&[number]), &answer);
        let signed = Signable { key: key(), payload: answer.clone().into(), digest, extension: Bytes::new() };
        let signed = Expected::Exactly(Outcome::Signed(vec![signed]));
        case("own answer", &abi(&[number]), Call::Submit(vec![answer.clone()]), signed);
        let counted = Expected::Exactly(Outcome::Counted(AggregateKey { task_index: index, key: key(), digest }));
        case("valid answer", &abi(&[number]), Call::Process { payload: answer, extension: vec![] }, counted);
    }
    let followed = Expected::Exactly(Outcome::Answers(vec![answer.clone().into()]));
    case("bytes behind the request", &small(&[12, 7]), Call::Request, followed);
    for number in [bound, U256::MAX] {
        let text = format!("the plugin refuses the task: the square of {number} exceeds uint256");
        case("overflow", &abi(&[number]), Call::Request, refused(INVALID, text));
    }
    case("no request", &[], Call::Request, Expected::Code(INVALID));
    case("cut request", &twelve[..31], Call::Request, Expected::Code(INVALID));
    case("own answer, cut request", &[1], Call::Submit(vec![answer.clone()]), Expected::Code(INVALID));

    case("no answer", &twelve, Call::Submit(vec![]), Expected::Exactly(Outcome::Signed(vec![])));
    let failed = |text: &str| refused("plugin-error", format!("the plugin failed: {text}"));
    let twice = failed("two responses have the key \"0\": give each its own key");
    case("two answers", &twelve, Call::Submit(vec![answer.clone(), small(&[0, 1])]), twice);
    case("cut own answer", &twelve, Call::Submit(vec![answer[..63].to_vec()]), Expected::Code("plugin-error"));
    let canonical = "the response is not in its canonical encoding";
    let long = [&answer[..], &[0]].concat();
    let own = failed("the operator's own response is not in its canonical encoding");
    case("own answer with bytes behind", &twelve, Call::Submit(vec![long.clone()]), own);

    let mut process = |what, request: &[u8], payload: &[u8], extension: &[u8], expected| {
        case(what, request, Call::Process { payload: payload.to_vec(), extension: extension.to_vec() }, expected);
    };
    let rejected = |code: &str, message: &str| refused(code, format!("{code}: {message}"));
    process("bad request", &twelve[..31], &answer, &[], Expected::Code("invalid-task"));
    for (wrong, number) in [("8", 8), ("0", 0), ("4294967295", u64::from(u32::MAX))] {
        let text = format!("the response is for task {wrong}");
        process("another task's", &twelve, &small(&[number, 144]), &[], rejected("wrong-task", &text));
    }
    process("no payload", &twelve, &[], &[], Expected::Code("malformed"));
    process("cut payload", &twelve, &answer[..63], &[], Expected::Code("malformed"));
    process("junk", &twelve, &[0xff; 200], &[], Expected::Code("malformed"));
    process("index over uint32", &twelve, &small(&[1 << 32, 144]), &[], Expected::Code("malformed"));
    process("bytes behind", &twelve, &long, &[], rejected("non-canonical", canonical));
    let largest = vec![0; 16 * 1024];
    process("largest payload", &twelve, &largest, &[], rejected("non-canonical", canonical));
    let extension = rejected("malformed-extension", "the extension is not decodable: no bytes expected");
    process("an extension", &twelve, &answer, &[0], extension);
    cases
}

async fn outcome(plugin: &Plugin, case: &Case) -> Outcome {
    let task = Task { request: case.request.clone().into(), ..task() };
    let refused = |code: &str, text: String| Outcome::Refused { code: code.to_owned(), text };
    match &case.call {
        Call::Request => match plugin.on_task_request(&task, chain()).await {
            Ok(answers) => Outcome::Answers(answers),
            Err(error) => refused(error.code(), error.to_string()),
        },
        Call::Submit(answers) => {
            let answers: Vec<Bytes> = answers.iter().cloned().map(Into::into).collect();
            match plugin.on_submit_task_to_leader(&task, &answers).await {
                Ok(signed) => Outcome::Signed(signed),
                Err(error) => refused(error.code(), error.to_string()),
            }
        }
        Call::Process { payload, extension } => {
            let payload = payload.clone().into();
            let extension = extension.clone().into();
            match plugin.on_leader_process_task_response(&task, &PeerResponse { payload, extension, ..peer() }).await {
                Ok(counted) => Outcome::Counted(counted),
                Err(error) => refused(error.code(), error.to_string()),
            }
        }
    }
}

/// The cost of a run through all cases.
struct Run {
    /// Fuel of each call, in the order of the cases.
    fuel: Vec<u64>,
    /// Processor time of all calls, including the time to create and drop their instances.
    cpu: Duration,
}

async fn run(name: &str, plugin: &Plugin, cases: &[Case]) -> Run {
    let mut fuel = Vec::new();
    let begin = plugin.totals().cpu;
    for case in cases {
        let before = plugin.totals();
        let found = outcome(plugin, case).await;
        fuel.push(plugin.totals().fuel - before.fuel);
        let what = case.what;
        match (&case.expected, &found) {
            (Expected::Exactly(expected), found) => assert_eq!(found, expected, "{name}: {what}"),
            (Expected::Code(expected), Outcome::Refused { code, .. }) => assert_eq!(code, expected, "{name}: {what}"),
            (Expected::Code(_), found) => panic!("{name}: {what}: {found:?}"),
        }
    }
    Run { fuel, cpu: plugin.totals().cpu - begin }
}

async fn load(host: &Host, folder: &Path, name: &str, more: &str) -> (Plugin, usize) {
    let path = folder.join(format!("{name}.wasm"));
    let how = "build the plugins with `cargo xtask guests --all-languages`";
    let component = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}; {how}", path.display()));
    let manifest = std::fs::read_to_string(folder.join(format!("{name}.avs.toml"))).expect(how) + more;
    let bytes = component.len();
    // The load calls `describe` and runs the golden task.
    let plugin = host.load(Bundle::new(component, manifest), &Grants::all()).await.unwrap();
    assert_eq!(plugin.descriptor().name, name);
    (plugin, bytes)
}

#[tokio::test]
#[ignore = "needs the plugins in Go, JavaScript and Python: run `cargo xtask test languages`"]
async fn every_language_gives_the_same_bytes_and_refusals_for_the_same_fuel_each_time() {
    let folder = eigenshift_testing::components();
    let host = host();
    let cases = cases();
    let mut report = String::new();
    let mut schemas = Vec::new();
    for name in PLUGINS {
        let begin = Instant::now();
        let (plugin, bytes) = load(&host, &folder, name, "").await;
        let took = begin.elapsed();
        schemas.push(plugin.descriptor().schema.clone());
        let first = run(name, &plugin, &cases).await;
        let second = run(name, &plugin, &cases).await;
        for ((case, once), again) in cases.iter().zip(&first.fuel).zip(&second.fuel) {
            assert_eq!(once, again, "{name}: {}: the fuel differs between two runs", case.what);
        }
        let max = *first.fuel.iter().max().unwrap();
        // Even the largest input must stay far below the plugin's limit.
        assert!(max <= plugin.manifest().limits.fuel / 2, "{name}: a call takes {max} fuel of its limit");
        let mean = |run: &Run| run.cpu.as_secs_f64() * 1e3 / cases.len() as f64;
        // Calls in kept instances use other amounts of fuel, but return the same responses.
        let (keeping, _) = load(&host, &folder, name, "\n[runtime]\nreuse-calls = 1000\n").await;
        run(name, &keeping, &cases).await;
        let kept = run(name, &keeping, &cases).await;
        assert!(keeping.totals().reused >= cases.len() as u64, "{name}: no instance was kept");
        let min = first.fuel.iter().min().unwrap();
        writeln!(
            report,
            "{name:<24} {:>9.1} KB  loaded in {:>6.2} s  {min} to {max} fuel a call, {:.2} ms CPU, kept {:.2}",
            bytes as f64 / 1024.0,
            took.as_secs_f64(),
            mean(&second),
            mean(&kept),
        )
        .unwrap();
    }
    assert!(schemas.iter().all(|schema| *schema == schemas[0]), "{schemas:?}");
    match std::env::var_os("EIGENSHIFT_LANGUAGES") {
        Some(path) => std::fs::write(path, report).unwrap(),
        None => println!("{report}"),
    }
}
