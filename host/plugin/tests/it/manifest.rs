use std::time::Duration;

use eigenshift_plugin::manifest::{
    ConfigType, Golden, Keyvalue, MAX_MANIFEST_BYTES, Receiver, SourceChain, TransactionRule, Trigger, schema,
};
use eigenshift_plugin::{Import, Limits, Manifest, ManifestError};
use eigenshift_testing::sandbox::guest::manifest;
use eigenshift_types::logic::{ApplicationSettings, BatchSettings};
use eigenshift_types::{Address, B256, Bytes};
use serde_json::Value;

/// A manifest with every key.
const EVERYTHING: &str = r#"
name = "probe"
version = "1.0.0"
world = "0.1"
publisher = "Probe Labs"
numbering = "contract"
first-index = 7
rollback = false
agree = false
handles-node-errors = true
call-gas = 5_000_000
imports = ["log", "chain", "config", "keyvalue", "http", "secrets", "chains", "state"]
secrets = ["api-key", "other"]

[limits]
fuel = 20_000
memory-bytes = 1_048_576
keys-per-task = 8
time = "3m"

[http]
allow = ["https://api.example.org", "https://*.example.org:8443"]
request-bytes = 1
response-bytes = 2
timeout = "1500ms"
concurrency = 3
requests-per-call = 5
gzip = true
redirects = 2

[keyvalue]
bytes = 8192
keys = 7
value-bytes = 100
operations-per-call = 9

[config.region]
type = "string"
default = "eu"
doc = "Where prices come from."

[config.depth]
type = "integer"
default = -3

[config.verbose]
type = "boolean"
default = true

[config."max.age_s"]
type = "integer"

[[trigger]]
type = "timer"
name = "minute"
every = "1m"

[[trigger]]
type = "event"
address = "0x2222222222222222222222222222222222222222"
topics = ["0x1111111111111111111111111111111111111111111111111111111111111111"]

[[trigger]]
type = "event"
chain = 10
address = "0x2222222222222222222222222222222222222222"
topics = []

[[trigger]]
type = "cron"
name = "midnight"
schedule = "0 0 * * *"

[[trigger]]
type = "blocks"
name = "epoch"
every = 32

[[chain]]
id = 5
lag = "1d"
finalized = true

[[chain]]
id = 10
lag = "90s"

[[subscription]]
address = "0x4444444444444444444444444444444444444444"
topics = []
from-block = 0
until-block = 9_007_199_254_740_991

[applications]
tasks-per-minute = 5

[[transactions]]
contract = "service-manager"

[[transactions]]
contract = "0x4444444444444444444444444444444444444444"
functions = ["respond((uint32, bytes) answer, uint)"]
max-value = "0.5 ether"
min-gas = 900_000

[state]
bytes = 4096
events-per-step = 7
blocks-per-step = 9
whole-transactions = true
timestamps = true
key-type = "address"
value-type = "uint256"

[[state.events]]
address = "0x5555555555555555555555555555555555555555"
signatures = ["Sync(uint112,uint112)"]
topics = ["0x6666666666666666666666666666666666666666666666666666666666666666"]

[runtime]
reuse-calls = 1000

[batch]
size = 8
wait = "2s"

[[golden]]
index = 7
request = "0x0102"
digest = "0x3333333333333333333333333333333333333333333333333333333333333333"
"#;

/// The keys that cannot stand beside golden tasks.
const OBSERVE: &str = "max-bytes = 32\nwait = \"1s\"";

#[test]
fn defaults_are_finite() {
    let parsed = Manifest::parse("name = \"a\"\nversion = \"1\"\nworld = \"0.1\"").unwrap();
    let limits =
        Limits { fuel: 1_000_000_000, memory_bytes: 64 * 1024 * 1024, keys_per_task: 1, time: Duration::from_secs(10) };
    assert_eq!(parsed.limits, limits);
    assert!(parsed.imports.is_empty() && parsed.secrets.is_empty() && parsed.config.is_empty());
    assert!(parsed.triggers.is_empty() && parsed.golden.is_empty());
    assert!(parsed.chains.is_empty() && parsed.applications.is_none());
    assert_eq!(
        parsed.transactions,
        [TransactionRule::default()],
        "the functions of the service manager, without value"
    );
    assert_eq!(parsed.call_gas, 50_000_000);
    assert_eq!(parsed.reuse_calls, 0, "a fresh instance for each call");
    assert!(parsed.http.allow.is_empty(), "nowhere");
    assert_eq!((parsed.http.request_bytes, parsed.http.response_bytes), (64 * 1024, 1024 * 1024));
    assert_eq!((parsed.http.timeout, parsed.http.concurrency), (Duration::from_secs(5), 4));
    assert_eq!(parsed.http.requests_per_call, 8);
    assert_eq!((parsed.http.gzip, parsed.http.redirects), (false, 0));
    let quota = Keyvalue { bytes: 16 << 20, keys: 10_000, value_bytes: 64 << 10, operations_per_call: 256 };
    assert_eq!(parsed.keyvalue, quota);
}

#[test]
fn gzip_and_redirects_are_parsed_strictly() {
    for (valid, invalid) in
        [("gzip = true", "gzip = \"yes\""), ("redirects = 2", "redirects = 11"), ("redirects = 2", "redirects = true")]
    {
        let error = Manifest::parse(&EVERYTHING.replace(valid, invalid)).unwrap_err();
        assert_eq!(error.code(), "manifest-value", "{error}");
    }
}

#[test]
fn batches_are_off_without_their_table_which_has_defaults_and_limits() {
    assert_eq!(Manifest::parse(&manifest("", "")).unwrap().batch, None);
    let parse = |keys: &str| Manifest::parse(&manifest("", &format!("[batch]\n{keys}")));
    for (keys, size, seconds) in
        [("", 16, 10), ("size = 2\nwait = \"0s\"", 2, 0), ("size = 64\nwait = \"5m\"", 64, 300)]
    {
        let table = parse(keys).unwrap().batch.unwrap();
        assert_eq!(table.settings(), BatchSettings { size, wait: Duration::from_secs(seconds) }, "{keys}");
        assert_eq!(table.wait.is_some(), keys.contains("wait"), "{keys}");
    }
    for invalid in ["size = 1", "size = 65", "wait = \"300001ms\"", "wait = 10"] {
        assert_eq!(parse(invalid).unwrap_err().code(), "manifest-value", "{invalid}");
    }
    assert_eq!(parse("span = 1").unwrap_err().code(), "manifest-unknown-key");
}

#[test]
fn every_key_is_read() {
    let parsed = Manifest::parse(EVERYTHING).unwrap();
    assert_eq!(parsed.name, "probe");
    assert_eq!(parsed.version, "1.0.0");
    assert_eq!(parsed.publisher.as_deref(), Some("Probe Labs"));
    assert_eq!(
        parsed.limits,
        Limits { fuel: 20_000, memory_bytes: 1_048_576, keys_per_task: 8, time: Duration::from_secs(180) }
    );
    assert_eq!(parsed.imports, Import::ALL.into());
    assert_eq!(parsed.secrets, ["api-key".to_owned(), "other".to_owned()].into());
    let allow: Vec<_> = parsed.http.allow.iter().map(ToString::to_string).collect();
    assert_eq!(allow, ["https://api.example.org:443", "https://*.example.org:8443"]);
    assert_eq!((parsed.http.request_bytes, parsed.http.response_bytes), (1, 2));
    assert_eq!((parsed.http.timeout, parsed.http.concurrency), (Duration::from_millis(1500), 3));
    assert_eq!(parsed.http.requests_per_call, 5);
    assert_eq!((parsed.http.gzip, parsed.http.redirects), (true, 2));
    let quota = Keyvalue { bytes: 8192, keys: 7, value_bytes: 100, operations_per_call: 9 };
    assert_eq!(parsed.keyvalue, quota);
    let config: Vec<_> =
        parsed.config.iter().map(|(key, value)| (key.as_str(), value.kind, value.default.as_deref())).collect();
    assert_eq!(
        config,
        [
            ("depth", ConfigType::Integer, Some("-3")),
            ("max.age_s", ConfigType::Integer, None),
            ("region", ConfigType::String, Some("eu")),
            ("verbose", ConfigType::Boolean, Some("true")),
        ]
    );
    assert_eq!(parsed.config["region"].doc.as_deref(), Some("Where prices come from."));
    let address = Address::repeat_byte(0x22);
    assert_eq!(
        parsed.triggers,
        [
            Trigger::Timer { name: "minute".to_owned(), every: Duration::from_secs(60) },
            Trigger::Event { address, topics: vec![B256::repeat_byte(0x11)] },
            Trigger::ChainEvent { chain: 10, address, topics: Vec::new() },
            Trigger::Cron { name: "midnight".to_owned(), schedule: "0 0 * * *".parse().unwrap() },
            Trigger::Blocks { name: "epoch".to_owned(), every: 32 },
        ]
    );
    let chain = |id, seconds, finalized| SourceChain { id, lag: Duration::from_secs(seconds), finalized };
    assert_eq!(parsed.chains, [chain(5, 86_400, true), chain(10, 90, false)]);
    assert_eq!(parsed.applications, Some(ApplicationSettings { tasks_per_minute: 5 }));
    let rule = TransactionRule {
        receiver: Receiver::Contract(Address::repeat_byte(0x44)),
        functions: Some(vec!["respond((uint32,bytes),uint256)".parse().unwrap()]),
        max_value: "0.5 ether".parse().unwrap(),
    };
    assert_eq!(parsed.transactions, [TransactionRule::default(), rule]);
    assert_eq!(parsed.reuse_calls, 1000);
    assert_eq!(parsed.call_gas, 5_000_000);
    assert_eq!(parsed.batch.unwrap().settings(), BatchSettings { size: 8, wait: Duration::from_secs(2) });
    let golden = Golden { index: 7, request: Bytes::from_static(&[1, 2]), digest: B256::repeat_byte(0x33) };
    assert_eq!(parsed.golden, [golden]);
}

#[test]
fn errors_name_their_line_and_the_fix() {
    let cases = [
        (manifest("", "fuel = 1"), 6, "(limits.fuel): write a whole number from 1000 to 10000000000000"),
        (manifest("", "\nmemory-bytes = 10"), 7, "limits.memory-bytes"),
        (manifest("", "keys-per-task = 65"), 6, "1 to 64"),
        (manifest("", "keys-per-task = 0"), 6, "1 to 64"),
        (manifest("", "fuel = -5"), 6, "from 1000"),
        (manifest("", "fuel = 99999999999999999999"), 6, "from 1000"),
        (manifest("", "fuel = 1.5e9"), 6, "write a whole number"),
        (manifest("", "fuel = \"1\""), 6, "write a whole number"),
        (manifest("", "memory = 10"), 6, "no key limits.memory; there are fuel, memory-bytes, keys-per-task"),
        (manifest("import = []", ""), 4, "no key import; did you mean `imports`?"),
        (manifest("needs = []", ""), 4, "no key needs; there are name, version, world"),
        (manifest("imports = [\"wasi\"]", ""), 4, "write one of \"chain\", \"log\", \"config\""),
        (manifest("imports = [\n\"log\",\n\"log\"]", ""), 4, "\"log\" is listed twice"),
        (manifest("imports = \"log\"", ""), 4, "write a list between [ and ]"),
        (manifest("limits = 5", "").replace("[limits]", ""), 4, "write a section"),
        (manifest("", "").replace("0.1", "0.9"), 3, "(world): \"0.9\" is not one of \"0.1\""),
        (manifest("", "").replace("probe", ""), 1, "(name): write 1 to 64 bytes"),
        (manifest("", "").replace("probe", "a\\u0007"), 1, "without control characters"),
        (manifest("", "").replace("\"probe\"", "probe"), 1, ""),
        (manifest("name = \"again\"", ""), 4, ""),
        (manifest("", "[http]\nallow = [\"https://x.org\"]"), 6, "has no effect without \"http\""),
        (
            manifest("imports = [\"http\"]", "[http]\nallow = [\"x.org\"]"),
            7,
            "\"x.org\" is not a valid entry: write http://",
        ),
        (manifest("imports = [\"http\"]", "[http]\nallow = [\"https://127.1\"]"), 7, "four decimal numbers"),
        (manifest("imports = [\"http\"]", "[http]\ntimeout = \"5\""), 7, "write a duration in quotes"),
        (manifest("imports = [\"http\"]", "[http]\ntimeout = 5"), 7, "write a duration in quotes"),
        (
            manifest("imports = [\"http\"]", "[http]\nfollow = true"),
            7,
            "no key http.follow; did you mean `allow`? There are allow",
        ),
        (manifest("", "[[trigger]]\ntype = \"timer\"\nname = \"a\"\nevery = \"367d\""), 9, "366d"),
        (manifest("imports = [\"http\"]", "[http]\ntimeout = \"1d\""), 7, "write a duration in quotes"),
        (manifest("call-gas = 1_000_000", ""), 4, "(call-gas): it has no effect without \"chain\""),
        (manifest("", "[keyvalue]"), 6, "has no effect without \"keyvalue\""),
        (
            manifest("imports = [\"keyvalue\"]", "[keyvalue]\nbytes = 4096\nvalue-bytes = 4097"),
            8,
            "(keyvalue.value-bytes): 4097 is more than keyvalue.bytes, 4096",
        ),
        (manifest("secrets = [\"a\"]", ""), 4, "has no effect without \"secrets\""),
        (manifest("imports = [\"secrets\"]\nsecrets = [\"A\"]", ""), 5, "of a-z, 0-9 and `-`"),
        (manifest("", "[config.a]\ntype = \"string\""), 6, "has no effect without \"config\""),
        (manifest("imports = [\"config\"]", "[config.a]"), 6, "config.a.type is missing; add it"),
        (manifest("imports = [\"config\"]", "[config.\"A b\"]\ntype = \"string\""), 6, "of a-z, 0-9, `-`, `_` and `.`"),
        (manifest("imports = [\"config\"]", "[config.a]\ntype = \"float\""), 7, "is not one of \"string\""),
        (
            manifest("imports = [\"config\"]", "[config.a]\ntype = \"integer\"\ndefault = \"1\""),
            6,
            "(config.a): write a default of the type that `type` names",
        ),
        (
            manifest("imports = [\"config\"]", "[config.a]\ntype = \"boolean\"\ndefault = 1"),
            6,
            "(config.a): write a default of the type that `type` names",
        ),
        (
            manifest("imports = [\"config\"]", "[config.a]\ntype = \"string\"\ndefault = 1.5"),
            8,
            "write text, a whole number, true or false",
        ),
        (manifest("", "[[trigger]]\nname = \"a\""), 6, "trigger[0].type is missing"),
        (manifest("", "[[trigger]]\ntype = \"timer\"\nname = \"a\""), 6, "trigger[0].every is missing"),
        (
            manifest("", "[[trigger]]\ntype = \"timer\"\nname = \"a\"\nevery = \"1s\"\ntopics = []"),
            6,
            "address and topics need type = \"event\"",
        ),
        (
            manifest("", &"[[trigger]]\ntype = \"timer\"\nname = \"a\"\nevery = \"1s\"\n".repeat(2)),
            6,
            "two timers have the name \"a\"",
        ),
        (manifest("", "[[transactions]]"), 6, "transactions[0].contract is missing"),
        (manifest("", "[[transactions]]\ncontract = \"0x12\""), 7, "\"service-manager\", \"any\", or 0x and 20 bytes"),
        (
            manifest("", "[[transactions]]\ncontract = \"any\"\nfunctions = [\"respond\"]"),
            8,
            "like respond(uint32,bytes)",
        ),
        (manifest("", "[[transactions]]\ncontract = \"any\"\nmax-value = \"0.5\""), 8, "like 0.5 ether or 20 gwei"),
        (manifest("", "[[golden]]\nrequest = \"0x\"\ndigest = \"0x12\""), 8, "write \"0x\" and 32 bytes"),
        (manifest("", "[[golden]]\nrequest = \"0x0\""), 7, "in hexadecimal"),
        (manifest("", "[[golden]]\nrequest = \"00\""), 7, "in hexadecimal"),
        (manifest("", "[[golden]]\nrequest = \"0x+1\""), 7, "in hexadecimal"),
        (manifest("golden = [1]", ""), 4, "(golden[0]): write a section"),
        (manifest("golden = 1", ""), 4, "(golden): write a list"),
        (manifest("", "[runtime]\nfuel = 1"), 7, "no key runtime.fuel; `fuel` belongs under [limits]"),
    ];
    for (text, line, message) in cases {
        let error = Manifest::parse(&text).expect_err(&text);
        let said = error.to_string();
        assert!(said.starts_with(&format!("avs.toml line {line}")), "{said}\n{text}");
        assert!(said.contains(message), "{said}\n{text}");
    }
    assert!(Manifest::parse("name = \"a\"\nversion = \"1\"").unwrap_err().to_string().contains("world is missing"));
}

#[test]
fn errors_have_codes() {
    let code = |text: &str| Manifest::parse(text).unwrap_err().code();
    assert_eq!(code("name = "), "manifest-syntax");
    assert_eq!(code("nam = 1"), "manifest-unknown-key");
    assert_eq!(code("name = \"a\""), "manifest-missing-key");
    assert_eq!(code("name = 1"), "manifest-value");
    let long = format!("# {}", "x".repeat(70_000));
    assert_eq!(Manifest::parse(&long), Err(ManifestError::TooLarge { len: 70_002 }));
    assert_eq!(code(&long), "manifest-too-large");
}

/// Returns the manifest that has every key, with another value at one path, such as `trigger.0.every`.
fn with(path: &str, value: impl Into<toml::Value>) -> String {
    let mut manifest: toml::Value = toml::from_str(EVERYTHING).unwrap();
    if path.starts_with("observe.") {
        let tables = manifest.as_table_mut().unwrap();
        tables.remove("golden");
        tables.remove("state");
        tables.insert("observe".to_owned(), toml::from_str(OBSERVE).unwrap());
    }
    let mut entry = &mut manifest;
    for part in path.split('.') {
        entry = match part.parse::<usize>() {
            Ok(number) => entry.get_mut(number).unwrap(),
            Err(_) => entry.as_table_mut().unwrap().entry(part).or_insert(toml::Value::Boolean(true)),
        };
    }
    *entry = value.into();
    toml::to_string(&manifest).unwrap()
}

/// Returns the schema's keys with a number, a text or a list as their value.
fn values(schema: &Value, path: &str) -> Vec<(String, Value)> {
    let tables = schema["properties"].as_object().into_iter().flatten();
    let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    let more = &schema["additionalProperties"];
    let named = more.is_object().then(|| values(more, &below("region")));
    let entries = schema["items"]["properties"].is_object().then(|| values(&schema["items"], &below("0")));
    let inner: Vec<_> =
        tables.flat_map(|(name, schema)| values(schema, &below(name))).chain(named.into_iter().flatten()).collect();
    let inner: Vec<_> = inner.into_iter().chain(entries.into_iter().flatten()).collect();
    if inner.is_empty() { vec![(path.to_owned(), schema.clone())] } else { inner }
}

#[test]
fn every_number_may_be_as_large_and_small_as_the_schema_says() {
    let schema: Value = serde_json::from_str(&schema()).unwrap();
    let mut count = 0;
    for (path, key) in values(&schema, "") {
        let (Some(min), Some(max)) = (key["minimum"].as_i64(), key["maximum"].as_i64()) else { continue };
        count += 1;
        // No value of the store may be larger than the store.
        let valid = match path.as_str() {
            "keyvalue.value-bytes" => vec![min, 8192],
            // The first trigger is a timer, which has no chain.
            "trigger.0.chain" => Vec::new(),
            // It needs a trigger on the same chain.
            "subscription.0.chain" => Vec::new(),
            _ => vec![min, max],
        };
        for number in valid {
            let text = with(&path, number);
            Manifest::parse(&text).unwrap_or_else(|error| panic!("{path}: {error}"));
        }
        for number in [min - 1, max + 1] {
            let said = Manifest::parse(&with(&path, number)).expect_err(&path).to_string();
            assert!(said.contains(&format!("write a whole number from {min} to {max}")), "{path}: {said}");
        }
    }
    assert_eq!(count, 28);
}

#[test]
fn texts_and_lists_have_a_limit() {
    let hex = |bytes: usize| format!("0x{}", "ab".repeat(bytes));
    for (path, valid, bad) in [
        ("name", "a".repeat(64), "a".repeat(65)),
        ("name", "a".to_owned(), String::new()),
        ("publisher", "a".repeat(128), "a".repeat(129)),
        ("config.region.doc", "a".repeat(1024), "a".repeat(1025)),
        ("config.region.default", "a".repeat(4096), "a".repeat(4097)),
        ("http.timeout", "100ms".to_owned(), "99ms".to_owned()),
        ("http.timeout", "15m".to_owned(), "900001ms".to_owned()),
        ("observe.wait", "15m".to_owned(), "900001ms".to_owned()),
        ("limits.time", "10s".to_owned(), "9999ms".to_owned()),
        ("limits.time", "15m".to_owned(), "900001ms".to_owned()),
        ("trigger.0.every", "1s".to_owned(), "999ms".to_owned()),
        ("trigger.0.every", "366d".to_owned(), "8785h".to_owned()),
        ("trigger.0.every", "1d".to_owned(), "1 d".to_owned()),
        ("chain.0.lag", "1s".to_owned(), "0s".to_owned()),
        ("chain.0.lag", "7d".to_owned(), "169h".to_owned()),
        ("chain.0.lag", "2000ms".to_owned(), "1500ms".to_owned()),
        ("trigger.1.address", hex(20), hex(21)),
        ("golden.0.request", hex(16384), hex(16385)),
        ("golden.0.digest", hex(32), hex(31)),
        ("transactions.1.max-value", format!("{}1 ether", "0".repeat(50)), format!("{}1 ether", "0".repeat(90))),
    ] {
        Manifest::parse(&with(path, valid)).unwrap_or_else(|error| panic!("{path}: {error}"));
        assert!(Manifest::parse(&with(path, bad.clone())).is_err(), "{path} = {bad}");
    }
    for (path, item, max) in [
        ("secrets", "s#", 16),
        ("http.allow", "https://a#.org", 64),
        ("trigger.1.topics", "0x00000000000000000000000000000000000000000000000000000000000000#", 64),
        ("transactions.1.functions", "f#()", 64),
    ] {
        let of = |number: usize| item.replace('#', &(number + 10).to_string());
        Manifest::parse(&with(path, (0..max).map(of).collect::<Vec<_>>()))
            .unwrap_or_else(|error| panic!("{path}: {error}"));
        let said = Manifest::parse(&with(path, (0..=max).map(of).collect::<Vec<_>>())).expect_err(path).to_string();
        assert!(said.contains(&format!("write at most {max}")), "{path}: {said}");
        assert!(Manifest::parse(&with(path, vec![of(0), of(0)])).expect_err(path).to_string().contains("twice"));
    }
    for (path, max) in [("golden", 16), ("transactions", 16)] {
        let entry = toml::from_str::<toml::Value>(EVERYTHING).unwrap()[path][0].clone();
        Manifest::parse(&with(path, vec![entry.clone(); max])).unwrap_or_else(|error| panic!("{path}: {error}"));
        Manifest::parse(&with(path, vec![entry; max + 1])).expect_err(path);
    }
}

#[test]
fn every_key_is_in_the_manifest_that_has_every_key() {
    let schema: Value = serde_json::from_str(&schema()).unwrap();
    for (path, _) in values(&schema, "") {
        let name = path.rsplit('.').next().unwrap();
        let keys = if path.starts_with("observe.") { OBSERVE } else { EVERYTHING };
        assert!(keys.contains(&format!("{name} = ")), "{path} is not in {keys}");
    }
}

#[test]
fn hostile_documents_are_refused_in_bounded_time() {
    for text in [
        "[".repeat(MAX_MANIFEST_BYTES),
        format!("a = {}", "[".repeat(MAX_MANIFEST_BYTES - 10)),
        format!("a = {}", "{b=".repeat(20_000)),
        "a.".repeat(30_000) + "b = 1",
        "[a]\n".repeat(16_000),
        (0..8_000).map(|i| format!("k{i}=1\n")).collect(),
    ] {
        let error = Manifest::parse(&text).unwrap_err();
        assert!(error.to_string().len() < 1024, "{}", error.code());
    }
}

#[test]
fn the_committed_schema_is_the_one_of_the_types() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../wit/avs-toml.schema.json");
    let committed = std::fs::read_to_string(&path).unwrap();
    assert!(committed == schema(), "run `cargo xtask schema`");
}

/// A manifest that uses everything that an operator can give.
const FULL: &str = r#"
name = "probe"
version = "1.0.0"
world = "0.1"
imports = ["http", "keyvalue", "secrets"]
secrets = ["api-key"]

[limits]
fuel = 20_000
memory-bytes = 1_048_576

[http]
allow = ["https://api.example.org"]
request-bytes = 100
response-bytes = 200
requests-per-call = 5

[keyvalue]
bytes = 8192
value-bytes = 100
operations-per-call = 20

[runtime]
reuse-calls = 10

[[transactions]]
contract = "0x4444444444444444444444444444444444444444"
functions = ["respond((uint32,bytes),uint256)"]
max-value = "0.5 ether"

[[trigger]]
type = "timer"
name = "hourly"
every = "1h"

[[trigger]]
type = "event"
address = "0x2222222222222222222222222222222222222222"
topics = ["0x1111111111111111111111111111111111111111111111111111111111111111"]
"#;

#[test]
fn a_bundle_asks_for_more_exactly_when_it_can_reach_more_or_cost_the_operator_more() {
    let before = Manifest::parse(FULL).unwrap();
    for (from, to, new) in [
        ("", "", &[] as &[&str]),
        ("\"secrets\"]", "\"secrets\", \"chain\"]", &["the import chain"]),
        ("[\"api-key\"]", "[\"api-key\", \"other\"]", &["the secret other"]),
        ("[\"api-key\"]", "[\"other\"]", &["the secret other"]),
        ("api.example.org", "www.example.org", &["requests to https://www.example.org:443"]),
        ("api.example.org", "api.example.org:444", &["requests to https://api.example.org:444"]),
        ("https://api", "http://api", &["requests to http://api.example.org:80"]),
        ("fuel = 20_000", "fuel = 20_001", &["limits.fuel = 20001"]),
        ("1_048_576", "2_097_152", &["limits.memory-bytes = 2097152"]),
        ("reuse-calls = 10", "reuse-calls = 11", &["runtime.reuse-calls = 11"]),
        ("request-bytes = 100", "request-bytes = 101", &["http.request-bytes = 101"]),
        ("response-bytes = 200", "response-bytes = 201", &["http.response-bytes = 201"]),
        ("requests-per-call = 5", "requests-per-call = 6", &["http.requests-per-call = 6"]),
        ("bytes = 8192", "bytes = 8193", &["keyvalue.bytes = 8193"]),
        ("operations-per-call = 20", "operations-per-call = 21", &["keyvalue.operations-per-call = 21"]),
        ("every = \"1h\"", "every = \"30m\"", &["tasks every 1800s by the timer hourly"]),
        ("\"hourly\"", "\"other\"", &["tasks every 3600s by the timer other"]),
        (
            "topics = [\"0x11",
            "topics = [\"0x33",
            &[
                "tasks for the events 0x3311111111111111111111111111111111111111111111111111111111111111 of 0x2222222222222222222222222222222222222222",
            ],
        ),
        (
            "topics = [\"0x1111111111111111111111111111111111111111111111111111111111111111\"]",
            "topics = []",
            &["tasks for every event of 0x2222222222222222222222222222222222222222"],
        ),
        (
            "functions = [\"",
            "functions = [\"stop()\", \"",
            &[
                "transactions: stop(), respond((uint32,bytes),uint256) of 0x4444444444444444444444444444444444444444, each with at most 0.5 ether",
            ],
        ),
        // Less of something, or what costs nothing.
        ("max-value = \"0.5 ether\"", "", &[]),
        ("secrets = [\"api-key\"]", "", &[]),
        ("allow = [\"https://api.example.org\"]", "", &[]),
        ("fuel = 20_000", "fuel = 19_999", &[]),
        ("reuse-calls = 10", "reuse-calls = 0", &[]),
        ("operations-per-call = 20", "operations-per-call = 19", &[]),
        ("every = \"1h\"", "every = \"2h\"", &[]),
        ("1.0.0", "1.0.1", &[]),
        ("value-bytes = 100", "value-bytes = 200", &[]),
    ] {
        let after = Manifest::parse(&FULL.replacen(from, to, 1)).unwrap();
        let found: Vec<String> = after.asks_beyond(&before).iter().map(ToString::to_string).collect();
        assert_eq!(found, new, "{from} -> {to}");
    }
}

#[test]
fn delegating_privileges_counts_as_a_new_permission() {
    let before = Manifest::parse(&manifest("", "")).unwrap();
    let later = |function: &str| {
        let rule = format!("[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"{function}\"]");
        Manifest::parse(&manifest("", &rule)).unwrap().asks_beyond(&before).len()
    };
    assert_eq!((later("respond(uint32)"), later("nameSubmitter(address,bool)")), (0, 1));
}

#[test]
fn defaults_follow_the_time_limit_and_written_values_do_not() {
    for (keys, fuel, timeout) in [
        ("time = \"10s\"", 1_000_000_000, 5),
        ("time = \"3m\"", 18_000_000_000, 180),
        ("time = \"3m\"\n[http]\ngzip = true", 18_000_000_000, 180),
        ("time = \"3m\"\nfuel = 1_000_000_000\n[http]\ntimeout = \"5s\"", 1_000_000_000, 5),
    ] {
        let parsed = Manifest::parse(&manifest("imports = [\"http\"]", keys)).unwrap();
        assert_eq!((parsed.limits.fuel, parsed.http.timeout), (fuel, Duration::from_secs(timeout)), "{keys}");
    }
}

#[test]
fn values_that_release_0_3_refuses_need_a_time_limit() {
    for keys in ["[http]\ntimeout = \"61s\"", "[observe]\nwait = \"11s\""] {
        let error = Manifest::parse(&manifest("imports = [\"http\"]", keys)).unwrap_err();
        assert!(error.to_string().contains("raise `time` under [limits]"), "{error}");
    }
}

#[test]
fn only_a_longer_time_limit_needs_approval() {
    let parse = |time: &str| Manifest::parse(&manifest("", &format!("fuel = 1000\ntime = \"{time}\""))).unwrap();
    for (before, after, new) in [
        ("10s", "3m", &["limits.time = 3m"] as &[&str]),
        ("3m", "180001ms", &["limits.time = 180001ms"]),
        ("3m", "180s", &[]),
        ("3m", "90s", &[]),
        ("3m", "10s", &[]),
    ] {
        let found: Vec<String> = parse(after).asks_beyond(&parse(before)).iter().map(ToString::to_string).collect();
        assert_eq!(found, new, "{before} -> {after}");
    }
}

#[test]
fn only_more_gas_for_calls_needs_approval() {
    let parse = |top: &str| Manifest::parse(&manifest(top, "")).unwrap();
    let default = "imports = [\"chain\"]";
    let lowered = "imports = [\"chain\"]\ncall-gas = 5_000_000";
    for (before, after, new) in [
        (lowered, default, &["call-gas = 50000000"] as &[&str]),
        (lowered, lowered, &[]),
        (lowered, "", &[]),
        (default, lowered, &[]),
    ] {
        let found: Vec<String> = parse(after).asks_beyond(&parse(before)).iter().map(ToString::to_string).collect();
        assert_eq!(found, new, "{before} -> {after}");
    }
}
