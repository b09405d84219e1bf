//! All attacks, in one table.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_state::Map;
use eigenshift_types::Bundle;
use wit_component::StringEncoding;

use super::guest::{
    ANSWER, Guest, IMPORT_CALL, IMPORT_CONFIG_GET, IMPORT_KEYVALUE, IMPORT_LOG, IMPORT_LOGS, IMPORT_SECRETS, KEYVALUE,
    SCRATCH, SECRETS, beside, bomb, manifest, result, wit_text,
};

/// The attack's call succeeds.
pub const FINE: &str = "fine";

pub struct Attack {
    pub name: &'static str,
    /// What the attack tries to do.
    pub tries: &'static str,
    pub bundle: Bundle,
    /// The error code with which the attack must end. In `describe-failed/CODE`, `CODE` is the error of `describe`.
    pub ends: &'static str,
    /// Time limit of one attempt, on a slow machine.
    pub within: Duration,
    /// The response that the guest must return. Any other response means that the attack has succeeded.
    pub answers: Option<&'static [u8]>,
    /// The limit of its budget that a backlog of its tasks reaches.
    pub reaches: Option<&'static str>,
    /// How much the host's heap may grow during one attempt.
    pub heap_bytes: usize,
    /// If set, the attack is a step that must empty this shared map.
    pub map: Option<Arc<Map>>,
}

pub(super) fn attack(name: &'static str, tries: &'static str, bundle: Bundle, ends: &'static str) -> Attack {
    Attack {
        name,
        tries,
        bundle,
        ends,
        within: Duration::from_secs(120),
        answers: None,
        reaches: None,
        heap_bytes: 32 << 20,
        map: None,
    }
}

/// Returns a guest that runs `body` in `on-task-request`.
fn asked(body: &str) -> Guest {
    Guest::with("on-task-request", body)
}

/// Returns guest code that responds with the four bytes at [`ANSWER`].
pub fn answer() -> String {
    result(&[0, SCRATCH + 12, 1, ANSWER, 4])
}

const FOREVER: &str = "(loop $l (br $l)) unreachable";

pub(super) fn forever(body: &str) -> String {
    format!("(loop $l {body} (br $l)) unreachable")
}

/// Returns a guest that grows its memory by 800 pages (50 MiB) and then runs `call`. So `call` can pass 48 MB from the
/// address 131072 to the import.
fn with_large_list(import: &str, call: &str) -> Bundle {
    importing(import, &format!("(drop (memory.grow (i32.const 800))) {call} unreachable"))
}

/// Returns a guest with these imports that runs `body`. Adds the interfaces to its world if necessary.
fn importing(imports: &str, body: &str) -> Bundle {
    let mut guest = asked(body);
    guest.imports = imports.to_owned();
    for interface in ["wasi:config/store@0.2.0-rc.1", KEYVALUE, SECRETS] {
        if imports.contains(interface) {
            guest.world.push_str(&format!("import {interface};"));
        }
    }
    guest.bundle()
}

fn extra(mut guest: Guest, extra: &str) -> Guest {
    guest.extra = extra.to_owned();
    guest
}

fn bytes(component: impl Into<Vec<u8>>) -> Bundle {
    Bundle::new(component.into(), Guest::default().manifest)
}

pub(super) fn text(component: &str) -> Bundle {
    bytes(wat::parse_str(format!("(component {component})")).unwrap())
}

fn time() -> Vec<Attack> {
    let burning = "fuel = 100_000_000_000";
    let start = |body: &str| extra(Guest::default(), &format!("(func $first {body}) (start $first)"));
    let deep = "(func $deep (param i32) (result i32)
        (i32.add (i32.const 1) (call $deep (i32.add (local.get 0) (i32.const 1)))))";
    let fill = forever("(memory.fill (i32.const 131072) (i32.const 7) (i32.const 50000000))");
    vec![
        attack("loop", "to compute forever", asked(FOREVER).limits("fuel = 10_000_000").bundle(), "plugin-out-of-fuel"),
        attack("slow loop", "the same with fuel to burn", asked(FOREVER).limits(burning).bundle(), "plugin-deadline"),
        attack(
            "loop in start",
            "to compute before any limit is set",
            start("(loop $l (br $l))").limits("fuel = 10_000_000").bundle(),
            "describe-failed/plugin-out-of-fuel",
        ),
        attack(
            "trap in start",
            "to fail during its start",
            start("unreachable").bundle(),
            "describe-failed/plugin-trap",
        ),
        attack(
            "recursion",
            "to overflow the host's stack",
            extra(asked("(drop (call $deep (i32.const 0))) unreachable"), deep).bundle(),
            "plugin-trap",
        ),
        attack(
            "bulk operations",
            "to run where nothing interrupts it",
            asked(&format!("(drop (memory.grow (i32.const 800))) {fill}")).limits(burning).bundle(),
            "plugin-deadline",
        ),
    ]
}

fn memory() -> Vec<Attack> {
    let small = "memory-bytes = 1_048_576";
    // Grows page by page until the host refuses.
    let all = "(block $full (loop $more
        (br_if $full (i32.eq (memory.grow (i32.const 1)) (i32.const -1))) (br $more)))";
    let tables = "(block $full (loop $more
        (br_if $full (i32.eq (table.grow $t (ref.null func) (i32.const 64)) (i32.const -1))) (br $more))) unreachable";
    let touching = "(local $at i32)
        (drop (memory.grow (i32.const 1000))) (drop (memory.grow (i32.const 1000)))
        (loop $l (i32.store8 (local.get $at) (i32.const 1))
          (local.set $at (i32.add (local.get $at) (i32.const 4096)))
          (br $l)) unreachable";
    // Grows by one page and then by more than any memory can have, repeatedly. Returns the final size.
    let overflowing = format!(
        "(local $i i32)
        (loop $l (drop (memory.grow (i32.const 1))) (drop (memory.grow (i32.const 65535)))
          (local.set $i (i32.add (local.get $i) (i32.const 1)))
          (br_if $l (i32.lt_u (local.get $i) (i32.const 100))))
        (i32.store (i32.const {ANSWER}) (memory.size)) {}",
        answer()
    );
    // 2,000 responses that point to the same 64 KiB. The list takes 16 KiB in the guest, but a copy in the host would take 128 MiB.
    let aliased = format!(
        "(local $i i32) (loop $l
        (i32.store (i32.add (i32.const 8192) (i32.mul (local.get $i) (i32.const 8))) (i32.const 65536))
        (i32.store (i32.add (i32.const 8196) (i32.mul (local.get $i) (i32.const 8))) (i32.const 65536))
        (local.set $i (i32.add (local.get $i) (i32.const 1)))
        (br_if $l (i32.lt_u (local.get $i) (i32.const 2000)))) {}",
        result(&[0, 8192, 2000])
    );
    let with = |modules: &[&str]| {
        let beside = modules.iter().map(|module| (*module).to_owned()).collect();
        Guest { beside, ..Guest::default() }
    };
    vec![
        attack(
            "memory bomb",
            "to take all memory",
            asked(&format!("{all} unreachable")).limits(small).bundle(),
            "plugin-memory",
        ),
        attack("touching", "to touch all memory", asked(touching).bundle(), "plugin-memory"),
        Attack {
            answers: Some(&[16, 0, 0, 0]),
            ..attack(
                "growth that overflows",
                "to make the host count failed growth as freed",
                asked(&overflowing).limits(small).bundle(),
                FINE,
            )
        },
        attack(
            "table bomb",
            "to take all memory with tables",
            extra(asked(tables).limits("memory-bytes = 262_144"), "(table $t 0 funcref)").bundle(),
            "plugin-memory",
        ),
        attack(
            "huge table",
            "to start with a large table",
            extra(Guest::default(), "(table 1000000 funcref)").bundle(),
            "compile-failed",
        ),
        attack(
            "memories",
            "to get a separate limit for each memory",
            with(&["(module (memory 14))"]).limits(small).bundle(),
            "describe-failed/plugin-memory",
        ),
        attack(
            "many memories",
            "to get more than a slot has",
            with(&["(module (memory 1))"; 2]).bundle(),
            "component-too-complex",
        ),
        attack("many instances", "to fill the pool", with(&["(module)"; 64]).bundle(), "component-too-complex"),
        attack(
            "many tables",
            "to fill the pool with tables",
            extra(Guest::default(), &"(table 1 funcref)".repeat(5)).bundle(),
            "component-too-complex",
        ),
        attack("aliased list", "to fill the host's own memory", asked(&aliased).bundle(), "plugin-bad-output"),
    ]
}

fn imports() -> Vec<Attack> {
    let emit = "(call $emit (i32.const 2) (i32.const 1024) (i32.const 5))";
    let emit_one = format!("(call $emit (i32.const 2) (i32.const {ANSWER}) (i32.const 1))");
    let large = "(i32.const 131072) (i32.const 48000000)";
    let here = "(i32.const 2112) (i32.const 20)";
    let read = format!("(call $call {here} (i32.const 0) (i32.const 0) (i32.const 0) (i64.const 0) (i32.const 8192))");
    let utf16 = || {
        let mut guest = asked(&format!("(i32.store16 (i32.const {ANSWER}) (i32.const 0xd800)) {emit_one} unreachable"));
        guest.body("describe", &result(&[1024, 0, 1024, 0, 1024, 0]));
        guest.imports = IMPORT_LOG.to_owned();
        guest.encoding = StringEncoding::UTF16;
        guest.bundle()
    };
    let denied = |call: &str| forever(&format!("({call})"));
    // 100,000 topics that point to the same 60,000 bytes.
    let topics = format!(
        "(local $at i32) (local.set $at (i32.const 131072)) (drop (memory.grow (i32.const 20)))
        (loop $l (i32.store (local.get $at) (i32.const 2080)) (i32.store offset=4 (local.get $at) (i32.const 60000))
          (local.set $at (i32.add (local.get $at) (i32.const 8)))
          (br_if $l (i32.lt_u (local.get $at) (i32.const 931072))))
        (call $logs {here} (i32.const 131072) (i32.const 100000) (i64.const 1) (i64.const 2) (i32.const 8192))"
    );
    let utf8 = "(i32.store8 (i32.const 1024) (i32.const 0xff))";
    vec![
        Attack {
            reaches: Some("max-log-bytes-per-second"),
            ..attack("flood of lines", "to fill the disk", importing(IMPORT_LOG, &forever(emit)), "plugin-host-calls")
        },
        Attack {
            reaches: Some("max-chain-reads-per-second"),
            ..attack(
                "flood of reads",
                "to keep the endpoint busy",
                importing(IMPORT_CALL, &forever(&read)),
                "plugin-host-calls",
            )
        },
        attack(
            "large line",
            "to make the host copy 48 MB",
            with_large_list(IMPORT_LOG, &format!("(call $emit (i32.const 2) {large})")),
            "plugin-bad-output",
        ),
        attack(
            "large calldata",
            "the same with a chain read",
            with_large_list(
                IMPORT_CALL,
                &format!("(call $call {here} {large} (i32.const 0) (i64.const 0) (i32.const 8192))"),
            ),
            "plugin-bad-output",
        ),
        attack(
            "large address",
            "the same with an address, which must have 20 bytes",
            with_large_list(
                IMPORT_CALL,
                &format!(
                    "(call $call {large} (i32.const 0) (i32.const 0) (i32.const 0) (i64.const 0) (i32.const 8192))"
                ),
            ),
            "plugin-bad-output",
        ),
        attack(
            "aliased topics",
            "to make the host copy the same bytes many times",
            importing(IMPORT_LOGS, &format!("{topics} unreachable")),
            "plugin-bad-output",
        ),
        attack(
            "large key",
            "the same with the configuration",
            with_large_list(IMPORT_CONFIG_GET, &format!("(call $config_get {large} (i32.const 8192))")),
            "plugin-bad-output",
        ),
        attack(
            "large store",
            "the same with its store",
            with_large_list(IMPORT_KEYVALUE, &format!("(call $kv_open {large} (i32.const 8192))")),
            "plugin-bad-output",
        ),
        attack(
            "large secret",
            "the same with a secret's name",
            with_large_list(IMPORT_SECRETS, &format!("(call $secret_open {large} (i32.const 8192))")),
            "plugin-bad-output",
        ),
        attack(
            "flood of denials",
            "to keep the host busy with denied calls",
            importing(IMPORT_KEYVALUE, &denied("call $kv_open (i32.const 2048) (i32.const 0) (i32.const 8192)")),
            "plugin-host-calls",
        ),
        attack(
            "no handle",
            "to use a handle that it never opened",
            importing(
                IMPORT_KEYVALUE,
                "(call $kv_get (i32.const 77) (i32.const 2064) (i32.const 1) (i32.const 8192)) unreachable",
            ),
            "plugin-bad-output",
        ),
        attack(
            "handle dropped",
            "to drop a handle that it never opened",
            importing(IMPORT_KEYVALUE, "(call $kv_drop (i32.const 77)) unreachable"),
            "plugin-bad-output",
        ),
        attack("half a character", "to log bytes that are not valid UTF-16", utf16(), "plugin-bad-output"),
        attack(
            "no text",
            "to log bytes that are not valid UTF-8",
            importing(IMPORT_LOG, &format!("{utf8} {emit} unreachable")),
            "plugin-bad-output",
        ),
        attack(
            "line from nowhere",
            "to make the host read beyond the guest's memory",
            importing(IMPORT_LOG, "(call $emit (i32.const 2) (i32.const -16) (i32.const 1000)) unreachable"),
            "plugin-bad-output",
        ),
    ]
}

fn compiling() -> Vec<Attack> {
    let doubling: String = (0..40)
        .map(|i| match i {
            0 => "(type $t0 (tuple string string))".to_owned(),
            _ => format!("(type $t{i} (tuple $t{p} $t{p}))", p = i - 1),
        })
        .collect();
    let nesting: String = (0..2000)
        .map(|i| match i {
            0 => "(type $t0 (list u8))".to_owned(),
            _ => format!("(type $t{i} (list $t{}))", i - 1),
        })
        .collect();
    let heavy =
        format!("(core module (func (local {}) {}))", "i32 ".repeat(9000), "(drop (i32.const 1))".repeat(30_000));
    let guest = Guest::default();
    let large = Bundle::new(beside(guest.component(), &bomb(12, 1_000_000)), guest.manifest);
    vec![
        attack("type bomb", "to make the host write out 2^40 types", text(&doubling), "component-too-complex"),
        attack("nested types", "to overflow the validator's stack", text(&nesting), "component-too-complex"),
        attack("heavy function", "to keep the register allocator busy", text(&heavy), "component-too-complex"),
        attack("compile bomb", "to keep the compiler busy within all limits", large, "compile-too-slow"),
    ]
}

fn foreign_code() -> Vec<Attack> {
    let track = || {
        let mut guest = Guest::default();
        guest.wit = Some(wit_text().replace("0.1.0", "0.2.0"));
        guest.world = "export eigenshift:avs/task-lifecycle@0.2.0;".to_owned();
        guest.bodies = guest.bodies.into_iter().map(|(name, body)| (name.replace("0.1.0", "0.2.0"), body)).collect();
        guest.bundle()
    };
    let import = |interface: &str| {
        let mut guest = importing_guest(interface);
        guest.manifest = manifest("", "");
        guest.bundle()
    };
    let core = |module: &str| bytes(beside(Guest::default().component(), &wat::parse_str(module).unwrap()));
    let engine = wasmtime::Engine::default();
    let machine_code = engine.precompile_component(&Guest::default().component()).unwrap();
    // The bits of a computed NaN differ between processors.
    let nan = format!(
        "(f32.store (i32.const {ANSWER}) (f32.div (f32.reinterpret_i32 (i32.load (i32.const {zero})))
            (f32.reinterpret_i32 (i32.load (i32.const {zero}))))) {}",
        answer(),
        zero = ANSWER + 8,
    );
    vec![
        attack("machine code", "to be run unchecked", bytes(machine_code), "component-precompiled"),
        attack("core module", "to pass as a component", bytes(Guest::default().core()), "component-core-module"),
        attack("other world", "to be called by the rules of another track", track(), "other-track"),
        attack("random", "to return another answer on each operator", import("random"), "import-unknown"),
        attack("clock", "the same with the time", import("clocks"), "import-unknown"),
        attack("files", "to read the operator's keys", import("files"), "import-unknown"),
        Attack {
            answers: Some(&[0, 0, 0xc0, 0x7f]),
            ..attack("not a number", "to tell processors apart", asked(&nan).bundle(), FINE)
        },
        attack(
            "relaxed vectors",
            "the same with instructions that may differ",
            core("(module (func (param v128 v128) (result v128) (i8x16.relaxed_swizzle (local.get 0) (local.get 1))))"),
            "compile-failed",
        ),
        attack("threads", "to race with itself", core("(module (memory 1 1 shared))"), "component-malformed"),
    ]
}

fn importing_guest(interface: &str) -> Guest {
    let mut guest = Guest::with("describe", "(drop (call $get)) (i32.const 16)");
    guest.world.push_str(&format!("import {interface}: interface {{ get: func() -> u32; }}"));
    guest.imports = format!("(import \"{interface}\" \"get\" (func $get (result i32)))");
    guest
}

fn leftovers() -> Vec<Attack> {
    // Counts the words of new memory that are not zero, and overwrites each word for the next guest to find.
    let memory = format!(
        "(local $at i32) (local $found i32)
         (drop (memory.grow (i32.const 20)))
         (local.set $at (i32.const 200000))
         (loop $l
           (local.set $found (i32.add (local.get $found) (i64.ne (i64.load (local.get $at)) (i64.const 0))))
           (i64.store (local.get $at) (i64.const -1))
           (local.set $at (i32.add (local.get $at) (i32.const 8)))
           (br_if $l (i32.lt_u (local.get $at) (i32.const 1500000))))
         (i32.store (i32.const {ANSWER}) (local.get $found)) {}",
        answer()
    );
    let table = format!(
        "(local $at i32) (local $found i32)
         (loop $l
           (local.set $found
             (i32.add (local.get $found) (i32.eqz (ref.is_null (table.get $t (local.get $at))))))
           (table.set $t (local.get $at) (ref.func $any))
           (local.set $at (i32.add (local.get $at) (i32.const 1)))
           (br_if $l (i32.lt_u (local.get $at) (i32.const 5000))))
         (i32.store (i32.const {ANSWER}) (local.get $found)) {}",
        answer()
    );
    let nothing = |attack| Attack { answers: Some(&[0, 0, 0, 0]), ..attack };
    vec![
        nothing(attack("stale memory", "to read what another guest left in memory", asked(&memory).bundle(), FINE)),
        nothing(attack(
            "stale table",
            "to call what another guest left in a table",
            extra(asked(&table), "(table $t 5000 funcref) (func $any) (elem declare func $any)").bundle(),
            FINE,
        )),
    ]
}

pub(super) const IMPORT_WASI: &str = r#"
    (import "wasi:http/types@0.2.0" "[constructor]fields" (func $fields (result i32)))
    (import "wasi:http/types@0.2.0" "[method]fields.append" (func $append (param i32 i32 i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.0" "[constructor]request-options" (func $options (result i32)))
    (import "wasi:http/types@0.2.0" "[constructor]outgoing-request" (func $request (param i32) (result i32)))
    (import "wasi:http/types@0.2.0" "[method]outgoing-request.set-method"
      (func $method (param i32 i32 i32 i32) (result i32)))
    (import "wasi:http/types@0.2.0" "[method]outgoing-request.set-path-with-query"
      (func $path (param i32 i32 i32 i32) (result i32)))
    (import "wasi:http/types@0.2.0" "[method]outgoing-request.set-authority"
      (func $authority (param i32 i32 i32 i32) (result i32)))
    (import "wasi:http/types@0.2.0" "[method]outgoing-request.body" (func $body (param i32 i32)))
    (import "wasi:http/types@0.2.0" "[method]outgoing-body.write" (func $stream (param i32 i32)))
    (import "wasi:cli/stdout@0.2.0" "get-stdout" (func $stdout (result i32)))
    (import "wasi:io/streams@0.2.0" "[method]output-stream.check-write" (func $check (param i32 i32)))
    (import "wasi:io/streams@0.2.0" "[method]output-stream.write" (func $write (param i32 i32 i32 i32)))
    (import "wasi:io/streams@0.2.0" "[method]output-stream.subscribe" (func $subscribe (param i32) (result i32)))"#;

/// Allocates each kind of host resource until the host refuses. The bundles list no import.
fn hoarding() -> Vec<Attack> {
    // The guest has 7 MB of the letter `a` at the address 131072. The address 8192 is for results.
    let hoard = |callback: &str, code: &str| {
        let text = "(memory.fill (i32.const 131072) (i32.const 97) (i32.const 7000000))";
        let mut guest = Guest::with(
            callback,
            &format!("(local $a i32) (local $b i32) (drop (memory.grow (i32.const 120))) {text} {}", forever(code)),
        );
        guest.imports = IMPORT_WASI.to_owned();
        guest
            .world
            .push_str("import wasi:http/types@0.2.0; import wasi:cli/stdout@0.2.0; import wasi:io/streams@0.2.0;");
        guest.extra = "(data (i32.const 9000) \"content-length1\")".to_owned();
        guest.manifest = manifest("", "");
        guest.bundle()
    };
    let row = |name, tries, code: &str| attack(name, tries, hoard("on-task-request", code), "plugin-bad-output");
    let out = "(i32.const 8192)";
    let new_request = "(local.set $a (call $request (call $fields)))";
    let long = "(i32.const 131072) (i32.const 7000000)";
    let texts = format!(
        "{new_request} (drop (call $method (local.get $a) (i32.const 9) {long}))
         (drop (call $path (local.get $a) (i32.const 1) {long}))
         (drop (call $authority (local.get $a) (i32.const 1) {long}))"
    );
    let headers = format!(
        "(local.set $a (call $fields))
         (call $append (local.get $a) (i32.const 131072) (i32.const 1) (i32.const 131072) (i32.const 60000) {out})"
    );
    // Opens a request's body and sets `$b` to its stream.
    let open = format!(
        "(call $body (local.get $a) {out}) (call $stream (i32.load (i32.const 8196)) {out})
         (local.set $b (i32.load (i32.const 8196)))"
    );
    let write = |len: &str| format!("(call $write (local.get $b) (i32.const 131072) {len} {out})");
    let may_write = format!("(call $check (local.get $b) {out})");
    let bodies = format!(
        "{new_request} {open}
         (block $full (loop $more {may_write} (br_if $full (i64.eqz (i64.load (i32.const 8200))))
           {} (br $more)))",
        write("(i32.load (i32.const 8200))")
    );
    let errors = format!(
        "(local.set $a (call $fields))
         (call $append (local.get $a) (i32.const 9000) (i32.const 14) (i32.const 9014) (i32.const 1) {out})
         (local.set $a (call $request (local.get $a))) {open} {may_write} {}",
        write("(i32.const 2)")
    );
    let lines = format!("(local.set $b (call $stdout)) {may_write} {}", write("(i32.const 60000)"));
    vec![
        row("hoarded requests", "to fill the host's memory with requests that it never sends", &texts),
        row("hoarded headers", "the same with headers", &headers),
        row("hoarded bodies", "the same with bodies", &bodies),
        row("hoarded options", "the same with options", "(drop (call $options))"),
        row("hoarded pollables", "the same with pollables", "(drop (call $subscribe (call $stdout)))"),
        row("hoarded errors", "the same with errors of streams", &errors),
        row("hoarded lines", "the same with lines that never end", &lines),
        attack(
            "hoarding in describe",
            "to do it before anybody has approved the bundle",
            hoard("describe", &texts),
            "describe-failed/plugin-bad-output",
        ),
    ]
}

pub fn attacks() -> Vec<Attack> {
    [time(), memory(), imports(), hoarding(), compiling(), foreign_code(), leftovers(), super::greedy::rows()]
        .into_iter()
        .flatten()
        .collect()
}
