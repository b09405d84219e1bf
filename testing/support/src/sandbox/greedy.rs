//! The rows of the table of attacks that go after the host's budget: one for each import, and one for each resource.

use std::sync::Arc;

use eigenshift_plugin::files::RELEASE_SECTION;
use eigenshift_state::{Draft, MAX_BYTES};
use eigenshift_types::Bundle;
use serde_json::json;

use super::attacks::{Attack, FINE, IMPORT_WASI, answer, attack, forever, text};
use super::guest::{
    ATOMICS, CHAINS_READER, Guest, IMPORT_ATOMICS, IMPORT_CALL, IMPORT_CONFIG_GET, IMPORT_KEYVALUE, IMPORT_LOG,
    IMPORT_SECRETS, KEYVALUE, SECRETS, leb, manifest, result,
};

const IMPORTS: &str = r#"
    (import "eigenshift:chains/reader@0.1.0" "call" (func $source_call (param i64 i32 i32 i32 i32 i32 i64 i32)))
    (import "wasi:http/outgoing-handler@0.2.0" "handle" (func $handle (param i32 i32 i32 i32)))
    (import "wasi:cli/stderr@0.2.0" "get-stderr" (func $stderr (result i32)))
    (import "wasi:cli/environment@0.2.0" "get-environment" (func $environment (param i32)))
    (import "wasi:filesystem/preopens@0.2.0" "get-directories" (func $directories (param i32)))
    (import "wasi:random/random@0.2.0" "get-random-bytes" (func $random (param i64 i32)))
    (import "wasi:clocks/wall-clock@0.2.0" "now" (func $wall (param i32)))
    (import "wasi:clocks/monotonic-clock@0.2.0" "subscribe-duration" (func $after (param i64) (result i32)))
    (import "wasi:io/poll@0.2.0" "poll" (func $poll (param i32 i32 i32)))
    (import "wasi:io/poll@0.2.0" "[method]pollable.ready" (func $ready (param i32) (result i32)))
    (import "wasi:io/poll@0.2.0" "[method]pollable.block" (func $block (param i32)))"#;

const WASI: &str = "import wasi:http/outgoing-handler@0.2.0; import wasi:cli/stdout@0.2.0; import wasi:cli/stderr@0.2.0;
    import wasi:cli/environment@0.2.0; import wasi:filesystem/preopens@0.2.0; import wasi:random/random@0.2.0;
    import wasi:clocks/wall-clock@0.2.0; import wasi:clocks/monotonic-clock@0.2.0; import wasi:config/store@0.2.0-rc.1;";

pub const OUT: &str = "(i32.const 8192)";
/// Address and length of 8 MB, after [`GROW`].
pub const LARGE: &str = "(i32.const 262144) (i32.const 8000000)";
pub const GROW: &str = "(drop (memory.grow (i32.const 130)))";
pub const SLEEP: &str = "(call $block (call $after (i64.const 3600000000000)))";
/// Starts a POST request to the loopback address, which the host never dials. Sets `$b` to the stream of its body.
pub const POST: &str = "(local.set $a (call $request (call $fields)))
    (drop (call $method (local.get $a) (i32.const 2) (i32.const 0) (i32.const 0)))
    (drop (call $authority (local.get $a) (i32.const 1) (i32.const 9000) (i32.const 9)))
    (drop (call $path (local.get $a) (i32.const 1) (i32.const 9009) (i32.const 1)))
    (call $body (local.get $a) (i32.const 8192)) (call $stream (i32.load (i32.const 8196)) (i32.const 8192))
    (local.set $b (i32.load (i32.const 8196)))
    (call $handle (local.get $a) (i32.const 0) (i32.const 0) (i32.const 8192))";

/// Returns a guest with every import. `body` has the locals `$a`, `$b` and `$i`.
pub fn with_all_imports(callback: &str, body: &str) -> Guest {
    let mut guest = Guest::with(callback, &format!("(local $a i32) (local $b i32) (local $i i32) {body}"));
    guest.imports = [
        IMPORTS,
        IMPORT_WASI,
        IMPORT_LOG,
        IMPORT_CALL,
        IMPORT_CONFIG_GET,
        IMPORT_KEYVALUE,
        IMPORT_ATOMICS,
        IMPORT_SECRETS,
    ]
    .concat();
    guest.world += &format!("{WASI} import {CHAINS_READER}; import {KEYVALUE}; import {ATOMICS}; import {SECRETS};");
    guest.extra = "(data (i32.const 9000) \"127.0.0.1/\")".to_owned();
    guest.limits("fuel = 100_000_000_000")
}

/// Returns a guest that touches every page of the largest memory, and then runs `then`.
pub fn filling_memory(then: &str) -> Guest {
    let touch = "(drop (memory.grow (i32.const 4090))) (local.set $i (i32.const 262144))
        (loop $l (i32.store8 (local.get $i) (i32.const 1))
          (br_if $l (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 4096))) (i32.const 268000000))))";
    with_all_imports("on-task-request", &format!("{touch} {then} {}", answer())).limits("memory-bytes = 268435456")
}

/// Each makes 500 host calls in a row, between which wasmtime would never interrupt it.
fn imports() -> Vec<Attack> {
    let row = |name, first: &str, call: String| {
        let guest = with_all_imports("on-task-request", &format!("{GROW} {first} {}", forever(&call.repeat(500))));
        attack(name, "to keep a thread with host calls", guest.bundle(), "plugin-deadline")
    };
    let lines = "(memory.fill (i32.const 262144) (i32.const 10) (i32.const 8000000))";
    let streams = format!("{lines} (local.set $a (call $stdout)) (local.set $b (call $stderr))");
    let read = format!("(i32.const 2112) (i32.const 20) {LARGE} (i32.const 0) (i64.const 0) {OUT}");
    let timer = "(local.set $a (call $after (i64.const -1)))";
    vec![
        row(
            "unrolled output",
            &streams,
            ["$a", "$b"].map(|stream| format!("(call $write (local.get {stream}) {LARGE} {OUT})")).concat(),
        ),
        row("unrolled log", "", format!("(call $emit (i32.const 2) {LARGE})")),
        row("unrolled chain", "", format!("(call $call {read})")),
        row("unrolled chains", "", format!("(call $source_call (i64.const 1) {read})")),
        row("unrolled config", "", format!("(call $config_get {LARGE} {OUT})")),
        row("unrolled keyvalue", "", format!("(call $kv_open {LARGE} {OUT})")),
        row("unrolled secrets", "", format!("(call $secret_open {LARGE} {OUT})")),
        row(
            "unrolled http",
            "(local.set $a (call $fields))",
            format!("(call $append (local.get $a) (i32.const 1024) (i32.const 5) {LARGE} {OUT})"),
        ),
        row("unrolled clocks", timer, format!("(call $wall {OUT}) (drop (call $ready (local.get $a)))")),
        row("unrolled system", "", format!("(call $environment {OUT}) (call $directories {OUT})")),
        Attack {
            ends: "plugin-bad-output",
            ..row("unrolled random", "", format!("(call $random (i64.const 65536) {OUT})"))
        },
    ]
}

fn resources() -> Vec<Attack> {
    let upload = format!(
        "{POST} (local.set $a (call $subscribe (local.get $b))) (local.set $i (i32.const 1000))
         (block $closed (loop $more (call $block (local.get $a)) (call $check (local.get $b) {OUT}) (br_if $closed (i32.load8_u {OUT}))
           (call $write (local.get $b) (i32.const 65536) (i32.load (i32.const 8200)) {OUT})
           (br_if $more (local.tee $i (i32.sub (local.get $i) (i32.const 1))))))"
    );
    let mut uploading = with_all_imports("on-task-request", &format!("{} {SLEEP} unreachable", upload.repeat(16)));
    let http = "[http]\nallow = [\"https://127.0.0.1\"]\nrequest-bytes = 16777216\nredirects = 1\nconcurrency = 16\nrequests-per-call = 16";
    uploading.manifest = manifest("imports = [\"http\"]", http);
    let mut keeping = filling_memory("");
    keeping.manifest += "[runtime]\nreuse-calls = 10000\n";
    let backlog = |attack| Attack { reaches: Some("max-memory-bytes"), ..attack };
    vec![
        backlog(attack(
            "full memory",
            "to hold the largest memory in each call",
            filling_memory(SLEEP).bundle(),
            "plugin-deadline",
        )),
        Attack {
            heap_bytes: 300 << 20,
            ..backlog(attack("uploads", "to make the host buffer bodies", uploading.bundle(), "plugin-deadline"))
        },
        attack("kept instances", "to hold the largest memory between calls", keeping.bundle(), FINE),
    ]
}

fn loading() -> Vec<Attack> {
    let mut chained = Guest::with("describe", &result(&[1024, 5, 1029, 3, 9000, 1024]));
    chained.extra = format!("(data (i32.const 9000) \"{}\")", "config.c".repeat(128));
    let defaults = [("c", "config.b"), ("b", "config.a"), ("a", "12345678")]
        .map(|(key, part)| format!("[config.{key}]\ntype = \"string\"\ndefault = \"{}\"\n", part.repeat(512)));
    chained.manifest = manifest("imports = [\"config\"]", &defaults.concat());
    let with_limits = |limits: &str| Guest::default().limits(limits).bundle();
    let interface = format!("(type $t (instance (export \"{}\" (type (sub resource)))))", "a".repeat(99_000));
    let copies: String = (0..900).map(|number| format!("(import \"i{number}\" (instance (type $t)))")).collect();
    vec![
        attack("chained defaults", "to expand its schema to 128 GiB", chained.bundle(), "manifest-value"),
        attack("long manifest", "to fill memory with text", with_limits(&"#".repeat(1 << 20)), "manifest-too-large"),
        attack(
            "nested manifest",
            "to overflow the parser's stack",
            with_limits(&format!("fuel = {}", "[".repeat(60_000))),
            "manifest-syntax",
        ),
        attack(
            "large limits",
            "to reserve the whole budget",
            with_limits("memory-bytes = 1073741824"),
            "limit-not-granted",
        ),
        attack(
            "copied names",
            "to make the validator copy one long name",
            text(&(interface + &copies)),
            "component-too-complex",
        ),
    ]
}

pub(super) fn rows() -> Vec<Attack> {
    [imports(), resources(), loading()].into_iter().flatten().collect()
}

/// Rows that only a [`Stage`](super::stage::Stage) runs, because a node would need contracts for them.
pub fn staged() -> Vec<Attack> {
    let mut queue = Draft::new(Arc::default(), MAX_BYTES);
    (0..30_000_u32).for_each(|number| queue.set(number.to_be_bytes().to_vec(), Some(vec![1])).unwrap());
    let mut popping = Guest {
        imports: r#"
            (import "eigenshift:state/store@0.1.0" "scan" (func $scan (param i32 i32 i32 i32)))
            (import "eigenshift:state/store@0.1.0" "set" (func $set (param i32 i32 i32 i32 i32 i32)))"#
            .to_owned(),
        manifest: manifest(
            "imports = [\"state\"]\n[[state.events]]\naddress = \"service-manager\"",
            "fuel = 100_000_000_000",
        ),
        ..Guest::default()
    };
    // The list of entries is at the address 8196, and its length at 8200. An entry begins with its key.
    let pop_all = format!(
        "(local $entry i32) (block $empty (loop $more
           (call $scan (i32.const 0) (i32.const 0) (i32.const 1) {OUT})
           (br_if $empty (i32.eqz (i32.load (i32.const 8200))))
           (local.set $entry (i32.load (i32.const 8196)))
           (call $set (i32.load (local.get $entry)) (i32.load offset=4 (local.get $entry))
             (i32.const 0) (i32.const 0) (i32.const 0) {OUT})
           (br $more))) {}",
        result(&[0])
    );
    popping.world += "import eigenshift:state/store@0.1.0;";
    popping.export("eigenshift:state/fold@0.1.0", &[("step", pop_all)]);
    let read = format!(
        "(call $call (i32.const 2112) (i32.const 20) (i32.const 0) (i32.const 0) (i32.const 0) (i64.const 0) {OUT})"
    );
    let reading =
        Guest { imports: IMPORT_CALL.to_owned(), ..Guest::with("on-task-request", &(read.repeat(60) + &answer())) };
    vec![
        Attack {
            map: Some(queue.commit()),
            ..attack(
                "emptied queue",
                "to make each scan walk over the keys that it has removed",
                popping.bundle(),
                FINE,
            )
        },
        attack("burst of reads", "to overdraw the rate of chain reads with calls that succeed", reading.bundle(), FINE),
    ]
}

/// Rows whose component is a release file. Only a node reads those.
pub fn releases() -> Vec<Attack> {
    let row = |name, json: String, sections: usize| {
        let content = [leb(RELEASE_SECTION.len()), RELEASE_SECTION.into(), json.into()].concat();
        let section = [vec![0], leb(content.len()), content].concat();
        let guest = Guest::default();
        let bundle = Bundle::new([guest.component(), section.repeat(sections)].concat(), guest.manifest);
        attack(name, "to exhaust the reader of releases", bundle, "no-release")
    };
    vec![
        row("large release", json!({ "format": 1, "manifest": "#".repeat(1 << 20) }).to_string(), 1),
        row("nested release", format!("{{\"service\":{}", "[".repeat(1 << 20)), 1),
        row("repeated release", "{}".to_owned(), 100_000),
    ]
}
