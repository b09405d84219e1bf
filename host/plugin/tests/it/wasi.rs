//! WASI from inside the sandbox: a guest sees nothing of the machine, and equal tasks see equal values.

use eigenshift_plugin::capability::Verdict;
use eigenshift_plugin::inspect::inspect;
use eigenshift_plugin::{Grants, Host, LoadError, Manifest, Plugin, SecretValue, TenantOptions};
use eigenshift_testing::sandbox::fixtures::{DeadlineClock, chain, host, load, options, task};
use eigenshift_testing::sandbox::guest::{ANSWER, DIGEST, Guest, KEY, SCRATCH, manifest, result};
use eigenshift_types::Bytes;
use eigenshift_types::logic::{CallError, Task};

use crate::lines;

/// Address in the guest's memory to which imported functions write their results.
const OUT: u32 = 8192;

const IMPORTS: &str = r#"
    (import "wasi:clocks/wall-clock@0.2.0" "now" (func $wall (param i32)))
    (import "wasi:clocks/monotonic-clock@0.2.0" "now" (func $monotonic (result i64)))
    (import "wasi:random/random@0.2.0" "get-random-bytes" (func $random (param i64 i32)))
    (import "wasi:random/insecure-seed@0.2.0" "insecure-seed" (func $seed (param i32)))
    (import "wasi:cli/environment@0.2.0" "get-environment" (func $environment (param i32)))
    (import "wasi:cli/environment@0.2.0" "get-arguments" (func $arguments (param i32)))
    (import "wasi:filesystem/preopens@0.2.0" "get-directories" (func $directories (param i32)))
    (import "wasi:cli/exit@0.2.0" "exit" (func $exit (param i32)))
    (import "wasi:cli/stdout@0.2.0" "get-stdout" (func $stdout (result i32)))
    (import "wasi:io/streams@0.2.0" "[method]output-stream.blocking-write-and-flush"
      (func $write (param i32 i32 i32 i32)))
    (import "wasi:clocks/monotonic-clock@0.2.0" "subscribe-duration" (func $after (param i64) (result i32)))
    (import "wasi:io/poll@0.2.0" "[method]pollable.block" (func $block (param i32)))"#;

const WORLD: &str = "
    import wasi:clocks/wall-clock@0.2.0; import wasi:clocks/monotonic-clock@0.2.0; import wasi:random/random@0.2.0;
    import wasi:random/insecure-seed@0.2.0; import wasi:cli/environment@0.2.0; import wasi:filesystem/preopens@0.2.0;
    import wasi:cli/exit@0.2.0; import wasi:cli/stdout@0.2.0; import wasi:io/streams@0.2.0; import wasi:io/poll@0.2.0;";

/// Returns a guest that has the imports above and runs `body` in `on-task-request`.
fn guest(body: &str) -> Guest {
    let mut guest = Guest::with("on-task-request", body);
    guest.imports = IMPORTS.to_owned();
    guest.world.push_str(WORLD);
    guest.extra = "(data (i32.const 9000) \"first line\\nsecond line\")".to_owned();
    guest
}

/// Returns guest code that responds with the `len` bytes at the address `at`.
fn answer(at: u32, len: u32) -> String {
    result(&[0, SCRATCH + 12, 1, at, len])
}

/// Returns guest code that writes to `OUT` everything that could differ between machines: both clocks (8 bytes each),
/// the seed (16 bytes), the numbers of variables, arguments and directories (4 bytes each), and 32 random bytes.
fn look() -> String {
    format!(
        "(call $wall (i32.const {OUT})) (i64.store (i32.const {}) (call $monotonic)) (call $seed (i32.const {}))
         (call $environment (i32.const 9500)) (i32.store (i32.const {}) (i32.load (i32.const 9504)))
         (call $arguments (i32.const 9500)) (i32.store (i32.const {}) (i32.load (i32.const 9504)))
         (call $directories (i32.const 9500)) (i32.store (i32.const {}) (i32.load (i32.const 9504)))
         (call $random (i64.const 32) (i32.const 9500))
         (memory.copy (i32.const {}) (i32.load (i32.const 9500)) (i32.const 32))",
        OUT + 8,
        OUT + 16,
        OUT + 32,
        OUT + 36,
        OUT + 40,
        OUT + 44
    )
}

/// Number of bytes that `look` writes.
const LOOKED: u32 = 76;

async fn looked(plugin: &Plugin, task: &Task) -> Bytes {
    plugin.on_task_request(task, chain()).await.unwrap()[0].clone()
}

#[tokio::test]
async fn clocks_and_random_bytes_depend_only_on_the_task() {
    let mut guest = guest(&format!("{} {}", look(), answer(OUT, LOOKED)));
    let signed = result(&[0, SCRATCH + 12, 1, KEY, 1, OUT, LOOKED, DIGEST, 32, ANSWER, 0]);
    guest.body("on-submit-task-to-leader", &format!("{} {signed}", look()));
    let [one, other] = [load(&guest).await.unwrap(), load(&guest).await.unwrap()];
    let seen = looked(&one, &task()).await;
    assert_eq!(seen[..8], 1_700_000_000_u64.to_le_bytes());
    assert_eq!(seen[8..16], 1_700_000_000_000_000_000_u64.to_le_bytes());
    assert_eq!(seen[32..44], [0; 12], "no variables, arguments, directories");
    assert_ne!(seen[44..], [0; 32]);
    assert_eq!(looked(&other, &task()).await, seen, "equal on every operator");

    for task in [
        Task { index: 8, ..task() },
        Task { reference_time: 1, ..task() },
        Task { service: eigenshift_types::Service { chain_id: 1, ..task().service }, ..task() },
    ] {
        let another = looked(&one, &task).await;
        assert_ne!(another[16..32], seen[16..32]);
        assert_ne!(another[44..], seen[44..]);
    }
    let signed = one.on_submit_task_to_leader(&task(), &[]).await.unwrap()[0].payload.clone();
    assert_eq!(signed[..16], seen[..16], "the same clock");
    assert_ne!(signed[44..], seen[44..], "another callback gets other bytes");
}

#[tokio::test]
async fn printed_lines_go_to_the_log_and_are_limited() {
    lines::keep();
    let write = |out: &str, at: u32, len: u32| {
        format!("(call $write {out} (i32.const {at}) (i32.const {len}) (i32.const {OUT}))")
    };
    let print = |at: u32, len: u32| write("(call $stdout)", at, len);
    let plugin = load(&guest(&format!("{}{}", print(9000, 22), answer(ANSWER, 4)))).await.unwrap();
    plugin.on_task_request(&task(), chain()).await.unwrap();
    assert_eq!(plugin.totals().log_lines, 2);
    assert!(lines::with("first line")[0].contains("probe") && lines::with("second line").len() == 1);

    let many = format!(
        "(local $i i32) (local $out i32) (local.set $out (call $stdout))
        (loop $l {} (local.set $i (i32.add (local.get $i) (i32.const 1)))
        (br_if $l (i32.lt_u (local.get $i) (i32.const 500)))) {}",
        write("(local.get $out)", 9000, 11),
        answer(ANSWER, 4)
    );
    let plugin = load(&guest(&many)).await.unwrap();
    plugin.on_task_request(&task(), chain()).await.unwrap();
    let counters = plugin.totals();
    assert_eq!((counters.log_lines, counters.log_lines_dropped), (64, 436));
    // If the manifest does not list `log`, the lines are dropped.
    let mut silent = guest(&format!("{}{}", print(9000, 22), answer(ANSWER, 4)));
    silent.manifest = manifest("", "");
    let plugin = load(&silent).await.unwrap();
    plugin.on_task_request(&task(), chain()).await.unwrap();
    assert_eq!(plugin.totals().log_lines, 0);
}

#[tokio::test]
async fn exit_and_excessive_requests_are_traps() {
    let plugin = load(&guest("(call $exit (i32.const 1)) unreachable")).await.unwrap();
    let error = plugin.on_task_request(&task(), chain()).await.unwrap_err();
    assert!(matches!(&error, CallError::Trap(text) if text.contains("exit")), "{error:?}");
    for body in [
        "(call $random (i64.const 0x7fffffffffffffff) (i32.const 9500)) unreachable",
        "(loop $l (call $random (i64.const 1000) (i32.const 9500)) (br $l)) unreachable",
    ] {
        let error = load(&guest(body)).await.unwrap().on_task_request(&task(), chain()).await.unwrap_err();
        assert!(error.to_string().contains("random bytes"), "{error:?}");
    }
    // This guest never drops its handles. It must fail before it runs out of fuel.
    let body = "(loop $l (drop (call $stdout)) (br $l)) unreachable";
    let plugin = load(&guest(body)).await.unwrap();
    let error = plugin.on_task_request(&task(), chain()).await.unwrap_err();
    assert!(!matches!(error, CallError::OutOfFuel), "{error:?}");
}

#[tokio::test]
async fn a_short_sleep_works_and_a_long_one_ends_at_the_deadline() {
    let plugin = load(&guest(&format!("(call $block (call $after (i64.const 1000000))) {}", answer(ANSWER, 4)))).await;
    plugin.unwrap().on_task_request(&task(), chain()).await.unwrap();
    let (env, clock) = DeadlineClock::env();
    let host = Host::new(options(), &env).unwrap();
    let print = format!("(call $write (call $stdout) (i32.const 9000) (i32.const 11) (i32.const {OUT}))");
    let sleeper = guest(&format!("{print} (call $block (call $after (i64.const 0x7fffffffffffffff))) unreachable"));
    let plugin = host.load(sleeper.bundle(), &Grants::all()).await.unwrap();
    let has_begun = || plugin.totals().log_lines > 0;
    let error = clock.expire(plugin.on_task_request(&task(), chain()), has_begun).await.unwrap_err();
    assert_eq!(error, CallError::Deadline);
}

#[tokio::test]
async fn the_monotonic_clock_never_shows_zero() {
    let mut guest = guest(&format!("{} {}", look(), answer(OUT, LOOKED)));
    guest.body("describe", "(if (i64.eqz (call $monotonic)) (then unreachable)) (i32.const 16)");
    let seen = looked(&load(&guest).await.unwrap(), &Task { reference_time: 0, ..task() }).await;
    assert_eq!(seen[..8], 0_u64.to_le_bytes());
    assert_eq!(seen[8..16], 1_u64.to_le_bytes());
}

#[tokio::test]
async fn waiting_for_the_clock_in_go_ends_with_the_fix() {
    let mut looping =
        guest("(loop $l (drop (call $monotonic)) (call $block (call $after (i64.const 1))) (br $l)) unreachable");
    // Go's first sleep already ends the call, however long it is.
    let mut go = guest("(call $block (call $after (i64.const 3600000000000))) unreachable");
    for guest in [&mut looping, &mut go] {
        guest.beside.push(r#"(module (@producers (processed-by "Go cmd/compile" "go1.25")))"#.to_owned());
        let error = load(guest).await.unwrap().on_task_request(&task(), chain()).await.unwrap_err();
        let is_explained = |text: &str| text.starts_with("clock-wait") && text.contains("retry-after-ms");
        assert!(matches!(&error, CallError::Trap(text) if is_explained(text)), "{error:?}");
    }
}

#[tokio::test]
async fn a_crash_shows_its_redacted_cause_even_without_a_log() {
    const SECRET: &str = "s3cr3t-of-the-operator";
    let go = format!("panic: bad key {SECRET}\n\ngoroutine 1 [running]:\n{}", "main.f()\n".repeat(100));
    let rust = format!("\nthread 'main' panicked at src/lib.rs:3:5:\nbad key {SECRET}");
    for (printed, ending, cause) in [
        (go, "(call $exit (i32.const 1)) unreachable", "panic: bad key [redacted]"),
        (rust, "unreachable", "thread 'main' panicked at src/lib.rs:3:5: bad key [redacted]"),
    ] {
        for imports in [r#"["secrets"]"#, r#"["secrets", "log"]"#] {
            let len = printed.len();
            let mut guest = guest(&format!(
                "(call $write (call $stderr) (i32.const 10000) (i32.const {len}) (i32.const {OUT})) {ending}"
            ));
            guest.imports.push_str(r#"(import "wasi:cli/stderr@0.2.0" "get-stderr" (func $stderr (result i32)))"#);
            guest.world.push_str("import wasi:cli/stderr@0.2.0;");
            guest.extra = format!("(data (i32.const 10000) \"{}\")", printed.replace('\n', "\\n"));
            guest.manifest = manifest(&format!("imports = {imports}\nsecrets = [\"key\"]"), "");
            let secrets =
                [("key".to_owned(), SecretValue::new(SECRET.as_bytes().to_vec()).unwrap())].into_iter().collect();
            let host = host();
            let tenant = host.tenant_with(TenantOptions { secrets, ..TenantOptions::default() });
            let plugin = host.load_for(&tenant, guest.bundle(), &Grants::all()).await.unwrap();
            let error = plugin.on_task_request(&task(), chain()).await.unwrap_err();
            assert_eq!(error, CallError::Trap(cause.to_owned()));
        }
    }
}

#[tokio::test]
async fn there_are_no_sockets() {
    let mut guest = Guest::with("on-task-request", &format!("(drop (call $network)) {}", answer(ANSWER, 4)));
    guest.imports =
        r#"(import "wasi:sockets/instance-network@0.2.0" "instance-network" (func $network (result i32)))"#.to_owned();
    guest.world.push_str("import wasi:sockets/instance-network@0.2.0;");
    let error = host().load(guest.bundle(), &Grants::all()).await.unwrap_err();
    assert_eq!(error, LoadError::UnknownImport { name: "wasi:sockets/instance-network@0.2.0".to_owned() });
    assert!(error.to_string().contains("wasi:http"), "{error}");
}

#[test]
fn the_report_explains_the_imports_of_wasi() {
    let component = guest(&format!("{} {}", look(), answer(OUT, LOOKED))).component();
    let manifest = Manifest::parse(&manifest("", "")).unwrap();
    let report = inspect(&component).unwrap();
    let verdicts = report.verdicts(&manifest, &Grants::default());
    let clock = verdicts.iter().find(|(import, _)| import.name == "wasi:clocks/wall-clock@0.2.0").unwrap();
    assert_eq!(clock.1, Verdict::Closed);
    let other = wat::parse_str("(component (import \"wasi:clocks/wall-clock@0.3.0\" (instance)))").unwrap();
    let report = inspect(&other).unwrap();
    assert!(matches!(report.verdicts(&manifest, &Grants::default())[0].1, Verdict::OtherTrack { .. }));
}
