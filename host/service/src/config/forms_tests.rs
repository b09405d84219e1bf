//! Forms in which people write values: what the node understands, or what it says. Each row changes the example's configuration.

use std::path::Path;

use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_types::Address;

use crate::config::parse;

const EXAMPLE: &str = include_str!("../../../../examples/price-oracle/operator-1.toml");

/// The example with a line in the place of its key's line, or at the end of the section that begins with `[avs.cluster]`.
fn with(line: &str) -> String {
    let key = line.split('=').next().unwrap_or_default().trim();
    let is_key = |known: &&str| known.split('=').next().is_some_and(|known| known.trim() == key);
    match EXAMPLE.lines().find(is_key) {
        Some(known) => EXAMPLE.replacen(known, line, 1),
        None if NODE.contains(&key) => EXAMPLE.replacen("[node]", &format!("[node]\n{line}"), 1),
        None if AVS.contains(&key) => EXAMPLE.replacen("[[avs]]", &format!("[[avs]]\n{line}"), 1),
        None => format!("{EXAMPLE}\n{line}\n"),
    }
}

const NODE: [&str; 5] = ["log", "raft-url", "http-url", "down-after", "insecure-dev"];
const AVS: [&str; 19] = [
    "events-only",
    "sender-key",
    "sender-password",
    "secrets",
    "register",
    "cluster-id",
    "raft-urls",
    "settings-pause",
    "operator",
    "sender",
    "sender-signer",
    "max-fee-per-gas",
    "max-spending-per-day",
    "publishers",
    "http-allow",
    "http-addresses",
    "config",
    "verifier",
    "registry-kind",
];

/// A line of the file, and a part of the configuration that the node then has.
const UNDERSTOOD: &[(&str, &str)] = &[
    // URLs have the usual port of their scheme.
    ("raft-url = \"https://node.example.org\"", "raft_url: Some(\"https://node.example.org:443\")"),
    ("raft-url = \"https://node.example.org:7101\"", "raft_url: Some(\"https://node.example.org:7101\")"),
    ("http-url = \"http://node.example.org\"", "http_url: Some(\"http://node.example.org:80\")"),
    ("join = [\"http://10.0.0.1\", \"http://10.0.0.2:8101/\"]", "[\"http://10.0.0.1:80\", \"http://10.0.0.2:8101/\"]"),
    ("join = \"http://10.0.0.1:8101\"", "join: [\"http://10.0.0.1:8101\"]"),
    // Listeners.
    ("raft = \"localhost:7101\"", "raft: 127.0.0.1:7101"),
    ("http = \"[::1]:8101\"", "http: [::1]:8101"),
    ("admin = \"localhost:9101\"", "admin: Some(127.0.0.1:9101)"),
    // Durations.
    ("down-after = \"2 s\"", "down_after: Some(Span(2s))"),
    ("poll = \"1d\"", "poll: Some(Span(86400s))"),
    ("expiry = \"5 min\"", "expiry: Some(Span(300s))"),
    ("settings-pause = \"2 h\"", "settings_pause: Some(Span(7200s))"),
    // Clusters and their members.
    ("cluster-id = \"0xabababababababababababababababababababababababababababababababab\"", "abababab"),
    ("cluster-id = 0xabababababababababababababababababababababababababababababababab", "abababab"),
    ("raft-urls = { 3 = \"https://node.example.org:7101\" }", "raft_urls: {\"3\": \"https://node.example.org:7101\"}"),
    // Amounts.
    ("max-fee-per-gas = \"100gwei\"", "max_fee_per_gas: Some(Amount(100000000000))"),
    ("max-spending-per-day = \"0.2 ETH\"", "max_spending_per_day: Some(Amount(200000000000000000))"),
    // Numbers, flags and lists.
    ("chain-id = \"31337\"", "chain_id: 31337"),
    ("insecure-dev = \"true\"", "insecure_dev: true"),
    ("events-only = true", "events_only: true"),
    ("quorums = \"0\"", "quorums: Some([0])"),
    ("register = \"0, 1\"", "register: [0, 1]"),
    ("grants = \"chain, log\"", "grants: [Chain, Log]"),
    // Addresses without a checksum, without quotes, and without 0x.
    (
        "registry = \"0x5fbdb2315678afecb367f032d93f642f64180aa3\"",
        "registry: 0x5fbdb2315678afecb367f032d93f642f64180aa3",
    ),
    ("registry = 0x5FbDB2315678afecb367f032d93F642f64180aa3", "registry: 0x5fbdb2315678afecb367f032d93f642f64180aa3"),
    ("registry = \"5FbDB2315678afecb367f032d93F642f64180aa3\"", "registry: 0x5fbdb2315678afecb367f032d93f642f64180aa3"),
    ("rpc = \"http://a.example/key, http://b.example/key\"", "[RpcUrl(http://a.example), RpcUrl(http://b.example)]"),
    ("log = \"WARNING\"", "log: Some(\"WARNING\")"),
    ("log = \"warning\"", "log: Some(\"warning\")"),
    ("log = \"warn,eigenshift_engine=debug\"", "log: Some("),
];

/// A line of the file, and the whole message about it. `N` stands for the line's number.
const REFUSED: &[(&str, &str)] = &[
    // Addresses.
    (
        "registry = \"0X5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "line N (avs[0].registry): this address fails its EIP-55 checksum, so it probably has a typo; copy it again",
    ),
    (
        "registry = \"0x5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "line N (avs[0].registry): this address fails its EIP-55 checksum, so it probably has a typo; copy it again",
    ),
    (
        "publishers = [\"0x5FbDB2315678afecb367f032d93F642f64180aa4\"]",
        "line N (avs[0].publishers[0]): this address fails its EIP-55 checksum, so it probably has a typo; copy it again",
    ),
    (
        "registry = \"0x5FbDB2315678afecb367f032d93F642f64180aa\"",
        "line N (avs[0].registry): \"0x5FbDB2315678afecb367f032d93F642f64180aa\" is not an address: write 0x and 40 hexadecimal digits, not 39",
    ),
    (
        "registry = 0x5FbDB2315678afecb367f032d93F642f64180aa4",
        "line N (avs[0].registry): this address fails its EIP-55 checksum, so it probably has a typo; copy it again",
    ),
    (
        "registry = \"5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "line N (avs[0].registry): this address fails its EIP-55 checksum, so it probably has a typo; copy it again",
    ),
    (
        "publishers = \"0x5FbDB2315678afecb367f032d93F642f64180aa3, 0x5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "line N (avs[0].publishers): this address fails its EIP-55 checksum, so it probably has a typo; copy it again",
    ),
    (
        "operator = \"0x12\"",
        "line N (avs[0].operator): \"0x12\" is not an address: write 0x and 40 hexadecimal digits, not 2",
    ),
    (
        "sender = \"0x12\"",
        "line N (avs[0].sender): \"0x12\" is not an address: write 0x and 40 hexadecimal digits, not 2",
    ),
    // A value of another kind.
    (
        "cluster-id = \"0x12\"",
        "line N (avs[0].cluster-id): \"0x12\" is not a cluster id: write 0x and 64 hexadecimal digits",
    ),
    (
        "settings-pause = 60",
        "line N (avs[0].settings-pause): \"60\" is not a duration: write a whole number and ms, s, m, h or d, like 2s or 500ms",
    ),
    ("chain-id = \"main\"", "line N (avs[0].chain-id): write a whole number"),
    ("retention = -1", "line N (avs[0].cluster.retention): write a non-negative number"),
    (
        "ledger-version = 1",
        "line N (avs[0].cluster.ledger-version): this release supports ledger versions 2 to 8: write one of them, or delete this line",
    ),
    (
        "ledger-version = 9",
        "line N (avs[0].cluster.ledger-version): this release supports ledger versions 2 to 8: write one of them, or delete this line",
    ),
    ("thresholds = [\"67%\"]", "line N (avs[0].cluster.thresholds[0]): write a whole number"),
    ("thresholds = [6700]", "line N (avs[0].cluster.thresholds[0]): write a smaller number"),
    (
        "expiry = 60",
        "line N (avs[0].cluster.expiry): \"60\" is not a duration: write a whole number and ms, s, m, h or d, like 2s or 500ms",
    ),
    ("log = info", "line N: write text in quotes"),
    ("raft = 127.0.0.1:7101", "line N: write text in quotes"),
    ("data-dir = ./data", "line N: write text in quotes"),
    ("data-dir = \"data", "line N: write text between two quotes, and nothing after them"),
    ("quorums = 0,1", "line N: write a list between [ and ]"),
    ("grants = [chain, log]", "line N: write a list like [\"one\", \"two\"], with text in quotes"),
    ("insecure-dev = True", "line N: write true or false, in lower case"),
    ("[ node ]", "line N: duplicate key or heading: delete one of the two"),
    (
        "rpc = \"https://rpc.example.org/${KEY}\"",
        "line N (rpc): variables like ${KEY} are not expanded here: write the whole URL",
    ),
    (
        "rpc = \"http://127.0.0.1:85450\"",
        "line N (avs[0].rpc): invalid input: the endpoint's URL needs a port from 1 to 65535, or none",
    ),
    (
        "sender = \"0X12\"",
        "line N (avs[0].sender): \"0X12\" is not an address: write 0x and 40 hexadecimal digits, not 2",
    ),
    ("component = \"C:\\plugins\\a.wasm\"", "line N: write text with a backslash in single quotes"),
    ("insecure-dev = 1", "line N (node.insecure-dev): write true or false"),
    ("component = 7", "line N (avs[0].component): write text in quotes"),
    ("grants = 7", "line N (avs[0].grants): write a list between [ and ]"),
    ("config = 7", "line N (avs[0].config): write a section with keys of its own"),
    (
        "registry-kind = \"own\"",
        "line N (avs[0].registry-kind): \"own\" is not one of \"operator-registry\", \"middleware\", \"operator-set\", \
         \"ecdsa-operator-set\", \"ecdsa-stake-registry\", \"stake-registry\"",
    ),
    (
        "max-fee-per-gas = 100",
        "line N (avs[0].max-fee-per-gas): \"100\": write a number and its unit, wei, gwei or ether, like \"0.5 ether\"",
    ),
    // Keys.
    ("retentoin = 7", "line N: there is no key `avs[0].cluster.retentoin`; did you mean `retention`?"),
    ("heartbaet = \"1s\"", "line N: there is no key `avs[0].cluster.heartbaet`"),
    ("max-open-task = 7", "line N: there is no key `avs[0].cluster.max-open-task`; did you mean `max-open-tasks`?"),
    ("bls-password = \"x\"", "line N: the key `bls-password` belongs under [[avs]]: move it there"),
    ("replace-after = \"1h\"", "line N: the key `replace-after` belongs under [node]: move it there"),
    ("[cluster]", "line N: write `cluster` as a section with the heading [avs.cluster]"),
    ("[[chain]]", "line N: write `chain` as a section with the heading [[avs.chain]]"),
    // URLs and paths.
    (
        "sender-key = \"$HOME/key\"",
        "line N (sender-key): variables like $HOME are not expanded here: write the whole path, or begin with ~",
    ),
    (
        "secrets = { a = \"$HOME/a\" }",
        "line N (secrets): variables like $HOME are not expanded here: write the whole path, or begin with ~",
    ),
    (
        "http-allow = [\"127.0.0.1\"]",
        "line N (avs[0].http-allow[0]): \"127.0.0.1\" is not a valid entry: write http:// or https:// first",
    ),
    (
        "join = [\"http://10.0.0.1:8101/v1\"]",
        "line N (join): \"http://10.0.0.1:8101/v1\" has a path: other nodes accept only a URL with a host and a port",
    ),
    (
        "raft-urls = { 3 = \"https://node.example.org/raft\" }",
        "line N (raft-urls): \"https://node.example.org/raft\" has a path: other nodes accept only a URL with a host and a port",
    ),
    (
        "raft-urls = { bob = \"https://node.example.org\" }",
        "line N (raft-urls): \"bob\" is not a node id: write a number, as `eigenshift status` shows it",
    ),
    (
        "sender-signer = \"localhost:9000\"",
        "line N (avs[0].sender-signer): write the URL of a web3signer, like http://127.0.0.1:9000",
    ),
    (
        "http-url = \"http://node.example.org/eigen\"",
        "line N (http-url): \"http://node.example.org/eigen\" has a path: other nodes accept only a URL with a host and a port",
    ),
    ("raft-url = \"node:7101\"", "line N (raft-url): \"node:7101\" is not a URL; begin with https:// and a host"),
    (
        "data-dir = \"$HOME/eigenshift\"",
        "line N (data-dir): variables like $HOME are not expanded here: write the whole path, or begin with ~",
    ),
    (
        "log = \"loud\"",
        "line N (log): write error, warn, info or debug, or comma-separated directives like eigenshift_engine=debug",
    ),
];

#[test]
fn common_spellings_of_values_are_accepted() {
    let mut wrong = Vec::new();
    for (line, part) in UNDERSTOOD {
        match parse(&with(line)) {
            Ok(config) if format!("{config:?}").contains(part) => {}
            other => wrong.push(format!("{line}: {other:?}")),
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn an_invalid_value_is_refused_with_its_line_and_the_fix() {
    let mut wrong = Vec::new();
    for (line, message) in REFUSED {
        let text = with(line);
        let number = text.lines().position(|other| other == *line).unwrap() + 1;
        let said = parse(&text).map_or_else(|why| why, |config| format!("{config:?}"));
        if said != message.replacen('N', &number.to_string(), 1) {
            wrong.push(format!("{line}\n  {said}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn line_endings_and_byte_order_marks_are_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("eigenshift.toml");
    let read = |text: Vec<u8>| {
        std::fs::write(&path, text).unwrap();
        format!("{:?}", crate::config::read(&path).unwrap())
    };
    let plain = read(EXAMPLE.into());
    for text in [EXAMPLE.replace('\n', "\r\n"), format!("\u{feff}{EXAMPLE}"), format!("{EXAMPLE}\n\n\n")] {
        assert_eq!(read(text.into_bytes()), plain);
    }
    let wide = ["\u{feff}", EXAMPLE].concat().encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(wide), plain);
}

#[test]
fn a_mistyped_address_or_a_variable_in_a_url_is_refused() {
    for (line, fix) in [
        ("registry = \"0x5FbDB2315678afecb367f032d93F642f64180aa4\"", "copy it again"),
        ("rpc = [\"http://a.example\", \"http://b.example/?key=${KEY}\"]", "write the whole URL"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("eigenshift.toml");
        std::fs::write(&path, with(line)).unwrap();
        assert!(crate::config::read(&path).unwrap_err().to_string().contains(fix));
    }
}

#[test]
fn a_tilde_expands_to_home_unless_a_literal_tilde_folder_exists() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("eigenshift.toml");
    std::fs::write(&path, with("data-dir = \"~/eigenshift\"")).unwrap();
    let data_dir = |path: &Path| crate::config::read(path).unwrap().node.data_dir;
    assert_eq!(data_dir(&path), std::env::home_dir().unwrap().join("eigenshift"));
    std::fs::create_dir_all(folder.path().join("~/eigenshift")).unwrap();
    assert_eq!(data_dir(&path), folder.path().join("~/eigenshift"));
}

/// Replaces one line of the example, and returns the error with the line that it must name.
fn config_error(from: &str, to: &str) -> (String, String) {
    let at = EXAMPLE.find(from).unwrap();
    let line = EXAMPLE.get(..at).unwrap().matches('\n').count() + 1;
    (parse(&EXAMPLE.replacen(from, to, 1)).unwrap_err(), format!("line {line}"))
}

#[test]
fn an_error_names_the_line_and_what_to_write() {
    let cases = [
        ("raft = ", "rft = ", "no key `node.rft`; did you mean `raft`?"),
        ("chain-id = 31337", "chain-id = \"x\"", "write a whole number"),
        ("rpc = \"http://127.0.0.1:8545\"", "rpc = []", "a URL, or a list of URLs"),
        ("rpc = \"http://127.0.0.1:8545\"", "rpc = [1]", "a URL, or a list of URLs"),
        ("rpc = \"http://127.0.0.1:8545\"", "rpc = \"localhost:8545\"", "begin with http:// or https://"),
        ("rpc = \"http://127.0.0.1:8545\"", "rpc = \"127.0.0.1:8545\"", "begin with http:// or https://"),
        ("[[avs]]", "[avs]", "write its heading between [[ and ]]"),
        ("[avs.cluster]", "[avs.chain]\n[avs.cluster]", "write its heading between [[ and ]]"),
        ("[node]", "[[node]]", "write its heading between [ and ]"),
        ("[avs.cluster]", "[[avs.cluster]]", "write its heading between [ and ]"),
        ("grants = [", "publishers = { a = 1 }\ngrants = [", "write a list between [ and ]"),
        ("grants = [", "config = [1]\ngrants = [", "write a section with keys of its own"),
        ("grants = [", "grants = [\"net\", ", "net"),
        ("grants = [", "bundle-approval = \"never\"\ngrants = [", "\"never\" is not one of \"automatic\", \"manual\""),
        ("grants = [", "http-allow = [\"ftp://a.example\"]\ngrants = [", "write http:// or https:// first"),
        ("grants = [", "http-addresses = [\"a.example\"]\ngrants = [", "write a host, = and a range"),
        ("grants = [", "http-addresses = [\"a.example=10.0.0.5/8\"]\ngrants = [", "is not an address range"),
        ("grants = [", "config = { depth = [1] }\ngrants = [", "text, a whole number, true or false"),
        ("[avs.cluster]", "[[avs.transactions]]\ncontract = \"0x12\"\n[avs.cluster]", "0x and 20 bytes"),
        (
            "[avs.cluster]",
            "[[avs.transactions]]\ncontract = \"service-manager\"\nfunctions = [\"respond\"]\n[avs.cluster]",
            "a function like respond(uint32,bytes)",
        ),
        (
            "[avs.cluster]",
            "[[avs.transactions]]\ncontract = \"service-manager\"\nmax-value = \"1\"\n[avs.cluster]",
            "like \"0.5 ether\"",
        ),
        ("grants = [", "secrets = { api-key = 1 }\ngrants = [", "write text in quotes"),
        ("expiry = \"60s\"", "expiry = \"soon\"", "write a whole number and ms, s, m, h or d"),
        ("expiry = \"60s\"", "confirmations = \"some\"", "a number of blocks, or \"finalized\""),
        ("expiry = \"60s\"", "confirmations = -1", "a number of blocks, or \"finalized\""),
    ];
    for (from, to, expected) in cases {
        let (error, _) = config_error(from, to);
        assert!(error.contains(expected) && error.contains("line "), "{error}");
    }
    for (from, to, expected) in [
        ("grants = [", "registry-kind = \"operator-set\"\ngrants = [", "needs the key verifier"),
        ("grants = [", "allocate = 0\ngrants = [", "(allocate): give 1 to 100 percent"),
        ("grants = [", "allocate = 10\ngrants = [", "(allocate): it needs registry-kind"),
        ("grants = [", "operator-set = 1\ngrants = [", "(operator-set): it needs registry-kind"),
        ("grants = [", "curve = \"bls12-381\"\nregistry-kind = \"middleware\"\ngrants = [", "accept only bn254 keys"),
        ("[avs.cluster]", "[[avs.transactions]]\ncontract = \"any\"\n[avs.cluster]", "give the contract's address"),
        ("grants = [", "http-concurrency = 0\ngrants = [", "(http-concurrency): give 1 to 16"),
        ("grants = [", "http-concurrency = 17\ngrants = [", "(http-concurrency): give 1 to 16"),
        ("grants = [", "http-timeout = \"901s\"\ngrants = [", "(http-timeout): give 100ms to 15m"),
        ("grants = [", "max-time = \"9s\"\ngrants = [", "(max-time): give 10s to 15m"),
        ("grants = [", "max-time = \"901s\"\ngrants = [", "(max-time): give 10s to 15m"),
        ("grants = [", "max-concurrent-calls = 0\ngrants = [", "(max-concurrent-calls): give at least 1"),
        ("grants = [", "max-memory-bytes = 512\ngrants = [", "(max-memory-bytes): give at least"),
        ("grants = [", "max-http-requests-per-day = 0\ngrants = [", "(max-http-requests-per-day): give at least 1"),
        ("grants = [", "http-request-bytes = 16777217\ngrants = [", "(http-request-bytes): give 16777216 at most"),
        ("grants = [", "http-response-bytes = 0\ngrants = [", "(http-response-bytes): give 1 to 16777216"),
    ] {
        let (error, _) = config_error(from, to);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn values_that_cannot_work_together_are_named_with_their_line_and_the_fix() {
    let raft = "raft = \"127.0.0.1:7101\"";
    let http = "http = \"127.0.0.1:8101\"";
    let admin = "admin = \"127.0.0.1:9101\"";
    let cases = [
        ("heartbeat = \"100ms\"", "heartbeat = \"0ms\"", "(heartbeat): give more than 0"),
        ("election = \"500ms\"", "election = \"150ms\"", "(election): members would elect"),
        (raft, "raft = \"0.0.0.0:7101\"", "(raft): other members cannot reach the address 0.0.0.0; add raft-url"),
        (http, "http = \"[::]:8101\"", "(http): other members cannot reach the address ::; add http-url"),
        (http, "http = \"127.0.0.1:7101\"", "(http): raft has the same address"),
        (http, "http = \"0.0.0.0:7101\"", "(http): raft has the same address"),
        (admin, "admin = \"127.0.0.1:8101\"", "(admin): another listener has the same address"),
        (admin, "admin = \"10.0.0.1:9101\"", "(admin): this listener is for this machine only"),
        (admin, "raft-url = \"node:7101\"", "(raft-url): \"node:7101\" is not a URL; begin with https://"),
        (
            admin,
            "http-url = \"https://node:8101\"",
            "(http-url): \"https://node:8101\" is not a URL; begin with http://",
        ),
        (admin, "log = \"engine=loud\"", "(log): write error, warn, info or debug"),
        (admin, "log-format = \"xml\"", "\"xml\" is not one of \"text\", \"json\""),
        (admin, "compile-cpu-time = \"2h\"", "(compile-cpu-time): give 1s to 1h"),
        (admin, "max-memory-bytes = 4096", "(max-memory-bytes): give at least"),
        (admin, "compile-memory-bytes = 4096", "(compile-memory-bytes): give at least"),
        (admin, "down-after = \"100ms\"", "(down-after): 100ms is too short"),
        ("chain-id = 31337", "chain-id = 0", "(chain-id): give the chain's number"),
        ("poll = \"200ms\"", "poll = \"0s\"", "(poll): give more than 0"),
        ("join = [\"http://127.0.0.1:8102\"", "join = [\"10.0.0.1:8101\"", "(join): \"10.0.0.1:8101\" is not the URL"),
        (
            "join = [\"http://127.0.0.1:8102\"",
            "join = [\"https://10.0.0.1:8101\"",
            "write it like http://10.0.0.1:8101",
        ),
    ];
    for (from, to, expected) in cases {
        let (error, line) = config_error(from, to);
        assert!(error.contains(expected) && error.contains(&line), "{expected}: {error}");
    }
    for key in ["service-manager", "registry"] {
        let line = EXAMPLE.lines().find(|line| line.starts_with(&format!("{key} ="))).unwrap();
        let (error, number) = config_error(line, &format!("{key} = \"0x{}\"", "0".repeat(40)));
        assert!(error.contains(&format!("({key}): give the contract's address")) && error.contains(&number), "{error}");
    }
    for (to, expected) in [
        ("[avs.cluster] # new\nthresholds = [40]", "(cluster): two answers can reach a threshold of 50 or less"),
        ("[avs.cluster]\nthresholds = [67, 67]", "(cluster): each quorum needs one threshold"),
    ] {
        let (error, line) = config_error("[avs.cluster]\nquorums = [0]\nthresholds = [67]", to);
        assert!(error.contains(expected) && error.contains(&line), "{expected}: {error}");
    }
    let timer = "[[avs.timer]]\nname = \"a\"\nevery = \"1s\"\n";
    let (error, line) = config_error("[avs.cluster]", &format!("{timer}[avs.cluster]"));
    assert!(error.contains("declare a [[trigger]]") && error.contains(&line), "{error}");
    let (error, _) = config_error("expiry = \"60s\"\ndeadline = \"60s\"", "expiry-blocks = 5\nreference-lag = 5");
    assert!(error.contains("make expiry-blocks larger than reference-lag"), "{error}");
}

#[test]
fn a_harmless_error_is_named_and_does_not_stop_a_new_node() {
    for (from, to, expected) in [
        ("[[avs]]", "[[avs]]\nsender-password = \"x\"", "(sender-password): it needs sender-key; name the key's file"),
        ("expiry = \"60s\"", "window = \"2m\"", "(cluster): tasks would expire while the aggregator waits"),
    ] {
        let text = EXAMPLE.replacen(from, to, 1);
        let found = crate::config::validate::find_minor(&text, &parse(&text).unwrap());
        assert!(matches!(found.as_slice(), [why] if why.starts_with("line ") && why.contains(expected)), "{found:?}");
    }
}

#[test]
fn a_development_account_is_flagged_as_publisher_except_on_a_development_chain() {
    let warning = |chain_id: u64, of_node: Address, of_cluster: Address| {
        let text =
            EXAMPLE.replacen("chain-id = 31337", &format!("chain-id = {chain_id}\npublishers = [\"{of_node}\"]"), 1);
        let config = parse(&format!("{text}\npublishers = [\"{of_cluster}\"]\n")).unwrap();
        crate::check::known_keys(&config.avss[0], None).first().map(ToString::to_string)
    };
    let private = Address::repeat_byte(0x11);
    assert_eq!(warning(1, private, private), None);
    for public in DEVELOPMENT_ACCOUNTS {
        for found in [warning(1, public, private), warning(8453, private, public)] {
            assert!(found.is_some_and(|why| why.contains(&public.to_string())), "{public}");
        }
        for chain_id in [31_337, 1337] {
            assert_eq!(warning(chain_id, public, public), None);
        }
    }
}

#[test]
fn the_reference_has_exactly_the_keys_that_a_configuration_may_have() {
    let page = include_str!("../../../../docs/reference/configuration.md");
    for (section, keys) in crate::config::validate::sections() {
        let (_, below) = page.split_once(&format!("\n## `{section}`\n")).unwrap();
        let rows = below.split("\n## ").next().unwrap().lines().filter_map(|line| line.strip_prefix("| `"));
        let mut documented: Vec<&str> = rows.filter_map(|row| Some(row.split_once('`')?.0)).collect();
        let mut keys = keys.to_vec();
        // These have sections of their own.
        keys.retain(|key| !["timer", "transactions", "cluster", "chain", "client"].contains(key));
        keys.sort_unstable();
        documented.sort_unstable();
        assert_eq!(documented, keys, "{section}");
    }
}

#[test]
fn keys_for_accounts_that_do_not_go_together_are_named_with_the_fix() {
    let key = "operator-key = \"keys/operator-1.key\"";
    let operator = "operator = \"0x5FbDB2315678afecb367f032d93F642f64180aa3\"";
    let sender = "sender = 0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512";
    let sender_key = "sender-key = \"sender.key\"";
    let signer = "sender-signer = \"http://127.0.0.1:9000\"";
    let read = |lines: &[&str]| parse(&EXAMPLE.replacen(key, &lines.join("\n"), 1));
    read(&[operator, sender_key]).unwrap();
    read(&[operator, sender, signer]).unwrap();
    let cases: &[(&[&str], &str)] = &[
        (&[], "name the operator's account with `operator`"),
        (&[key, operator, sender_key], "(operator-key): `operator` names the account already"),
        (&[operator], "(operator): another account must send the transactions"),
        (&[operator, sender_key, "register = [0]"], "(register): it needs operator-key"),
        (&[operator, sender_key, "operator-password = \"x\""], "(operator-password): it needs operator-key"),
        (&[key, "operator-join = \"x\""], "(operator-join): with operator-key, the node signs its joins"),
        (&[key, sender, signer, sender_key], "(sender-key): sender-signer signs the transactions"),
        (&[key, signer], "(sender-signer): name the account that it signs for"),
        (&[key, sender], "(sender): it needs sender-signer"),
        (
            &["operator = 0x5FbDB2315678afecb367f032d93F642f64180aa4", sender_key],
            "(avs[0].operator): this address fails its EIP-55 checksum",
        ),
        (
            &[key, signer, "sender = 0x5FbDB2315678afecb367f032d93F642f64180aa4"],
            "(avs[0].sender): this address fails its EIP-55 checksum",
        ),
    ];
    for (lines, expected) in cases {
        let why = read(lines).unwrap_err();
        assert!(why.contains(expected) && why.lines().count() == 1, "{lines:?}: {why}");
    }
}
