//! Plugins for swap tests. Each version gives a different response, so a response identifies its version.

use eigenshift_types::logic::Transaction;
use eigenshift_types::{B256, Bundle, Bytes};

use crate::sandbox::guest::{
    self, ANSWER, ATOMICS, DIGEST, Guest, IMPORT_CONFIG_GET, IMPORT_KEYVALUE, KEY, KEYVALUE, SCRATCH, SOURCE,
    SUBMISSION, manifest, result,
};

/// The response of version `number`.
pub fn answer(number: u8) -> Bytes {
    [number; 4].into()
}

/// The digest that version `number` signs.
pub fn digest(number: u8) -> B256 {
    B256::repeat_byte(number)
}

fn escaped(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\{byte:02x}")).collect()
}

/// Builds version `number`, with its own response. `functions` adds that many functions of 4 KiB to its code.
pub fn version(number: u8, functions: usize) -> Bundle {
    let answer = answer(number);
    let digest = digest(number);
    let extra = format!(
        r#"(data (i32.const {ANSWER}) "{}") (data (i32.const {DIGEST}) "{}")"#,
        escaped(&answer),
        escaped(digest.as_slice())
    );
    let guest = Guest { extra, ..Guest::default() };
    let component = guest.component();
    let component = if functions == 0 { component } else { guest::beside(component, &guest::bomb(functions, 4096)) };
    Bundle::new(component, guest.manifest)
}

/// Responds like [`version`] 0, but has a different manifest, and so a different bundle digest.
pub fn same_answers(number: u8) -> Bundle {
    let component = version(0, 0).component().clone();
    Bundle::new(component, manifest("imports = []", &fuel(number)))
}

/// Observes, and responds like [`guest::Guest::default`]. `combine` traps unless it gets exactly `observations` observations.
pub fn observer(number: u8, observe: &str, observations: u8) -> Bundle {
    let combine = format!("(if (i32.ne (local.get 13) (i32.const {observations})) (then unreachable))");
    Guest::observing(observe, &combine).limits(&format!("{}\n[observe]\nwait = \"10s\"", fuel(number))).bundle()
}

/// A different fuel limit for each number, so that the bundles differ. No bundle requests more fuel than the previous one, so no operator
/// needs to approve it.
fn fuel(number: u8) -> String {
    format!("fuel = {}", 100_000_000 - u32::from(number))
}

/// Memory address at which imports write their results.
const OUT: u32 = 8192;
/// Memory address of 32 zero bytes, for a digest.
const PADDED: u32 = 10_000;
/// Memory address of the text `kept`, the key under which the plugin stores a text.
const NAME: u32 = 9000;

/// Makes the guest sign and accept its only response. The digest is the response's text, padded with zeros.
fn signing_what_it_says(guest: &mut Guest) {
    // Local 12 points to the list of responses. Its first two words are the address and the length of the only response.
    let padded = "(memory.copy (i32.const 10000) (i32.load (local.get 12)) (i32.load offset=4 (local.get 12)))";
    let signed = result(&[0, SCRATCH + 12, 1, KEY, 1, 0, 0, PADDED, 32, ANSWER, 0]);
    guest.body(
        "on-submit-task-to-leader",
        &format!(
            "{padded} {signed}
             (i32.store (i32.const {}) (i32.load (local.get 12)))
             (i32.store (i32.const {}) (i32.load offset=4 (local.get 12)))",
            SCRATCH + 20,
            SCRATCH + 24
        ),
    );
    // Local 0 points to the arguments: 64 bytes for the task, then the operator's id, the payload and the extension.
    let padded =
        "(memory.copy (i32.const 10000) (i32.load offset=72 (local.get 0)) (i32.load offset=76 (local.get 0)))";
    let counted = result(&[0, 0, KEY, 1, PADDED, 32]);
    guest.body(
        "on-leader-process-task-response",
        &format!("{padded} {counted} (i32.store (i32.const {}) (i32.load (local.get 0)))", SCRATCH + 4),
    );
}

/// Stores the first request that it gets, unless the store already has a text. Responds with the stored text. Different values of `number`
/// give different bundles that share the store.
pub fn keeper(number: u8) -> Bundle {
    keeping(number, false)
}

/// Like [`keeper`], but stores every request. Responds with the previously stored text.
pub fn scribbler(number: u8) -> Bundle {
    keeping(number, true)
}

fn keeping(number: u8, always: bool) -> Bundle {
    let mut guest = Guest { imports: IMPORT_KEYVALUE.to_owned(), ..Guest::default() };
    guest.extra = format!("(data (i32.const {NAME}) \"kept\")");
    guest.world.push_str(&format!("import {KEYVALUE}; import {ATOMICS};"));
    let first = SCRATCH + 12;
    let length = SCRATCH + 16;
    let answered = result(&[0, first, 1]);
    guest.body(
        "on-task-request",
        &format!(
            "(local $b i32) (local $found i32)
             (call $kv_open (i32.const 0) (i32.const 0) (i32.const {OUT}))
             (local.set $b (i32.load (i32.const {opened})))
             (call $kv_get (local.get $b) (i32.const {NAME}) (i32.const 4) (i32.const {OUT}))
             (local.set $found (i32.load8_u (i32.const {opened})))
             (if (local.get $found)
               (then
                 (i32.store (i32.const {first}) (i32.load (i32.const {text})))
                 (i32.store (i32.const {length}) (i32.load (i32.const {text_length}))))
               (else
                 (i32.store (i32.const {first}) (local.get 1))
                 (i32.store (i32.const {length}) (local.get 2))))
             (if (i32.or (i32.eqz (local.get $found)) (i32.const {always}))
               (then (call $kv_set
                 (local.get $b) (i32.const {NAME}) (i32.const 4) (local.get 1) (local.get 2) (i32.const {OUT}))))
             {answered}",
            always = u8::from(always),
            opened = OUT + 4,
            text = OUT + 8,
            text_length = OUT + 12,
        ),
    );
    signing_what_it_says(&mut guest);
    let manifest = manifest("imports = [\"keyvalue\"]", &fuel(number));
    Bundle::new(guest.component(), manifest)
}

/// Responds with the text that its operator configured as `answer`. The text has 8 characters.
pub fn opinion() -> Bundle {
    let mut guest = Guest { imports: IMPORT_CONFIG_GET.to_owned(), ..Guest::default() };
    guest.extra = format!("(data (i32.const {NAME}) \"answer\")");
    guest.world.push_str("import wasi:config/store@0.2.0-rc.1;");
    // The import returns a result with an optional text. The third and fourth word are the text's address and length.
    let text = OUT + 8;
    let length = OUT + 12;
    guest.body(
        "on-task-request",
        &format!(
            "(call $config_get (i32.const {NAME}) (i32.const 6) (i32.const {OUT}))
             (i32.store (i32.const {}) (i32.load (i32.const {text})))
             (i32.store (i32.const {}) (i32.load (i32.const {length})))
             {}",
            SCRATCH + 12,
            SCRATCH + 16,
            result(&[0, SCRATCH + 12, 1])
        ),
    );
    signing_what_it_says(&mut guest);
    Bundle::new(guest.component(), configurable())
}

/// How a [`noisy`] version works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Correct,
    /// Operator 2 returns a different result in every second task.
    Differs,
    Traps,
    /// Needs twice the fuel.
    Hungry,
}

/// Responds like a noisy web service: each operator returns its own `answer` setting in one of 40 tasks, and `kept` otherwise. The last of
/// the 8 characters of `answer` is the operator's number. `fuel` is the fuel limit of a call.
pub fn noisy(work: Work, fuel: u64) -> Bundle {
    let mut guest = Guest { imports: IMPORT_CONFIG_GET.to_owned(), ..Guest::default() };
    guest.extra = format!("(data (i32.const {NAME}) \"answerkept\")");
    guest.world.push_str("import wasi:config/store@0.2.0-rc.1;");
    let text = OUT + 8;
    let length = OUT + 12;
    guest.body(
        "on-task-request",
        &format!(
            "(local $left i32) (local $operator i32) (local $dice i32)
             (if (i32.const {traps}) (then unreachable))
             (local.set $left (i32.const {rounds}))
             (loop $work (br_if $work (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
             (call $config_get (i32.const {NAME}) (i32.const 6) (i32.const {OUT}))
             (local.set $operator (i32.and (i32.load8_u offset=7 (i32.load (i32.const {text}))) (i32.const 15)))
             (local.set $dice (i32.mul (local.get 0) (i32.const 0x9e3779b1)))
             (local.set $dice (i32.xor (local.get $dice) (i32.shr_u (local.get $dice) (i32.const 15))))
             (local.set $dice (i32.shr_u (i32.mul (local.get $dice) (i32.const 0x85ebca6b)) (i32.const 13)))
             (local.set $dice (i32.rem_u (local.get $dice) (i32.const 40)))
             (if (i32.and (i32.const {differs}) (local.get 0)) (then (local.set $dice (i32.const 2))))
             (i32.store (i32.const {first}) (i32.const {usual}))
             (i32.store (i32.const {first_length}) (i32.const 4))
             (if (i32.eq (local.get $dice) (local.get $operator))
               (then
                 (i32.store (i32.const {first}) (i32.load (i32.const {text})))
                 (i32.store (i32.const {first_length}) (i32.load (i32.const {length})))))
             {answered}",
            traps = u8::from(work == Work::Traps),
            differs = u8::from(work == Work::Differs),
            rounds = if work == Work::Hungry { 200_000 } else { 100_000 },
            usual = NAME + 6,
            first = SCRATCH + 12,
            first_length = SCRATCH + 16,
            answered = result(&[0, SCRATCH + 12, 1]),
        ),
    );
    signing_what_it_says(&mut guest);
    let limits = format!("fuel = {fuel}\n[config.answer]\ntype = \"string\"\ndefault = \"as usual\"");
    Bundle::new(guest.component(), manifest("imports = [\"config\"]", &limits))
}

/// Responds like [`guest::Guest::default`], but traps on a request of `length` bytes.
pub fn trapping_at(length: u8) -> Bundle {
    let trap = format!("(if (i32.eq (local.get 2) (i32.const {length})) (then unreachable))");
    Guest::with("on-task-request", &format!("{trap} {}", result(&[0, SCRATCH + 12, 1, ANSWER, 4]))).bundle()
}

/// Version 0, with a manifest that lets operators configure an `answer`.
pub fn settable() -> Bundle {
    let bundle = version(0, 0);
    Bundle::new(bundle.component().clone(), configurable())
}

fn configurable() -> String {
    manifest("imports = [\"config\"]", "[config.answer]\ntype = \"string\"\ndefault = \"as usual\"")
}

/// Creates a task for every trigger, with [`answer`] 0 as the request. `triggers` goes into the manifest.
pub fn triggered(triggers: &str) -> Bundle {
    let mut guest = Guest::default();
    guest.export(SOURCE, &[("event-filters", result(&[0, 0])), ("on-trigger", result(&[0, 0, 0, 0, ANSWER, 4, 1]))]);
    Bundle::new(guest.component(), manifest("", triggers))
}

/// Sends the transaction that a request asks for: see [`wish`]. `rules` goes into the manifest.
pub fn obedient(rules: &str) -> Bundle {
    let transaction = |request: &str, decision: u32| {
        let part = |offset: u32| format!("(i32.add (i32.load offset={request} (local.get 0)) (i32.const {offset}))");
        let rest =
            format!("(i32.sub (i32.load offset={} (local.get 0)) (i32.const 53))", request.parse::<u32>().unwrap() + 4);
        let word = |text: &str| format!("(i32.const {text})");
        let fields =
            [word("0"), word(&decision.to_string()), part(1), word("20"), part(53), rest, part(21), word("32")];
        let store = |(at, field): (u32, String)| format!("(i32.store (i32.const {}) {field})", SCRATCH + 4 * at);
        (0..).zip(fields).map(store).collect::<String>() + &format!("(i32.const {SCRATCH})")
    };
    // In the arguments of `on-trigger`, the request comes after the AVS, the block and the trigger's kind.
    let creates = format!(
        "{} (i32.store (i32.const {}) (i32.load offset=48 (local.get 0)))
         (i32.store (i32.const {}) (i32.load offset=52 (local.get 0)))",
        result(&[0, 0, 0, 0, 0, 0, 1]),
        SCRATCH + 16,
        SCRATCH + 20,
    );
    let on_trigger = format!(
        "(if (result i32) (i32.load8_u (i32.load offset=48 (local.get 0))) (then {}) (else {creates}))",
        transaction("48", 1)
    );
    let mut guest = Guest::default();
    guest.export(SOURCE, &[("event-filters", result(&[0, 0])), ("on-trigger", on_trigger)]);
    guest.export(SUBMISSION, &[("submit", transaction("4", 0)), ("is-answered", result(&[0, 1]))]);
    Bundle::new(guest.component(), manifest("", rules))
}

/// The request for a transaction of [`obedient`]: to create a task, or to answer one.
pub fn wish(creates_task: bool, transaction: &Transaction) -> Bytes {
    let value = transaction.value.to_be_bytes::<32>();
    [&[u8::from(creates_task)], transaction.to.as_slice(), &value, &transaction.data].concat().into()
}
