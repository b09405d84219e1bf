//! Forms in which people write manifests, options, keys and passwords. `tests/forms` has those of the configuration.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use eigenshift_testing::components;
use eigenshift_testing::process::finish;
use eigenshift_testing::registry::Server;

use crate::commands::config;
use crate::program::eigenshift;

const IMPORTS: &str = r#"["log", "keyvalue", "secrets", "config"]"#;

/// A file, its text, a command, its exit code, and a part of its output. A text after `+` is added to the valid file.
const FORMS: &[(&str, &str, &str, i32, &str)] = &[
    // Manifests.
    (
        "avs.toml",
        "+[[transactions]]\ncontract = \"0x5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "config check",
        1,
        "copy it again",
    ),
    (
        "avs.toml",
        "+[[transactions]]\ncontract = \"0x5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "run --bootstrap price-oracle",
        1,
        "copy it again",
    ),
    (
        "avs.toml",
        "+[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"answer(Request,bytes)\"]",
        "config check",
        1,
        "write a struct as its fields",
    ),
    (
        "avs.toml",
        "+[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"answer(Request,bytes)\"]",
        "run --bootstrap price-oracle",
        1,
        "write a struct as its fields",
    ),
    (
        "avs.toml",
        "+limts = 1",
        "config check",
        1,
        "(manifest): avs.toml: line 5: there is no key limts; did you mean `limits`?",
    ),
    ("avs.toml", "+[limits]\npublisher = \"us\"", "config check", 1, "`publisher` belongs above the first heading"),
    ("avs.toml", "+fuel = 1000", "config check", 1, "`fuel` belongs under [limits]"),
    (
        "avs.toml",
        "+[[transactions]]\ncontract = \"0x5FbDB2315678afecb367f032d93F642f64180aa3\"",
        "config check",
        1,
        "[[avs.transactions]]",
    ),
    ("plugin.wasm", "\0asm\r\0\x01\0\x01\x7f", "config check", 1, "(component): the file is truncated"),
    ("plugin.wasm", "\0asm\r\0\x01\0\x01\x7f", "doctor", 1, "component: the file is truncated"),
    ("avs.toml", "+secrets = [\"api-key\"]", "config check", 1, "api-key"),
    ("eigenshift.toml", "+[avs.config]\nfede = \"EUR\"", "config check", 0, "does not declare the value \"fede\""),
    ("eigenshift.toml", "+[[avs.timer]]\nname = \"a\"\nevery = \"1h\"", "config check", 1, "declare a [[trigger]]"),
    ("avs.toml", "+[observe]\nwait = 300", "config check", 1, "from \"0ms\" to \"15m\""),
    (
        "avs.toml",
        "+[[transactions]]\ncontract = \"0x5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "plugin inspect plugin.wasm --manifest avs.toml",
        0,
        "copy it again",
    ),
    // Options.
    ("none", "", "plugin deploy avs.toml --publisher-key key", 1, "avs.toml: this is not a WebAssembly component"),
    ("none", "", "operator name-sender --contract 0x5FbDB2315678afecb367f032d93F642f64180aa4", 2, "copy it again"),
    ("none", "", "operator status --quorums 0,x", 2, "like 0,1"),
    ("none", "", "task send 12 --wait --timeout 60", 2, "like 2s or 500ms"),
    ("none", "", "plugin approve 0x123", 2, "copy the whole digest"),
    ("none", "", "plugin rollback 0x12 --publisher-key key", 2, "copy the whole digest"),
    ("none", "", "cluster approve yes", 2, "copy the whole digest"),
    ("none", "", "task send 12 --key \u{fc}", 2, "1 to 128 ASCII characters"),
    // Paths.
    ("none", "", "keys show nope", 1, "nope: there is no such file or folder"),
    ("none", "", "config check --config .", 1, "this is a folder: specify a file"),
    ("none", "", "doctor --report none", 1, "none: this file already exists"),
    ("none", "", "plugin test nope", 1, "nope/avs.toml: there is no such file"),
    // Recorded tasks.
    (
        "tasks.toml",
        "[[task]]\nname = \"edited\"\nrequest = \"13\"\n[[task.response]]\nkey = \"0\"\npayload = \"0x\"\n\
         digest = \"0x0000000000000000000000000000000000000000000000000000000000000000\"",
        "plugin test --record",
        0,
        "numberSquared 169",
    ),
    (
        "tasks.toml",
        "[[task]]\nname = \"a\"\nrequest = \"12\"\nservice-manager = \"0x5FbDB2315678afecb367f032d93F642f64180aa4\"",
        "plugin test",
        1,
        "copy it again",
    ),
    (
        "tasks.toml",
        "[[task]]\nname = \"a\"\nrequest = \"EUR\"",
        "plugin test --record",
        0,
        "write (uint256 numberToBeSquared)",
    ),
    (
        "tasks.toml",
        "[[task]]\nname = \"a\"\nrequest = \"12\"\nservice-manager = \"0x123\"",
        "plugin test",
        1,
        "40 hexadecimal digits, not 3",
    ),
    (
        "tasks.toml",
        "[[task]]\nname = \"a\"\nrequest = \"12\"\nblock-hash = \"0x123\"",
        "plugin test",
        1,
        "0x and 64 hexadecimal digits",
    ),
    (
        "tasks.toml",
        "[[task]]\nname = \"a\"\nrequest = \"12\"\nobservations = [\"1\"]",
        "plugin test --record",
        0,
        "`observations` have no effect",
    ),
    // Prices.
    ("prices.csv", "unix_seconds;A/B@one\n1;1.234,5\n", "demo --prices prices.csv", 1, "\"1.234,5\" is not a price"),
    (
        "prices.csv",
        "\u{feff}unix_seconds,A/B@one\r\n1762527600,1.5\r\n",
        "demo --prices prices.csv --from 9",
        1,
        "the prices have 1:",
    ),
    // Plain keys.
    ("key", "ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff", "keys show key", 1, "not a secret key"),
    (
        "none",
        "",
        "keys import ecdsa new --from 0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80",
        1,
        "file: --from: name a file",
    ),
    (
        "key",
        "\u{feff}0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80\r\n",
        "keys show key",
        0,
        "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266",
    ),
    (
        "key",
        "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff8",
        "keys show key",
        0,
        "has 63 of 64 digits; if it was truncated",
    ),
    // The plugin has a store, also for the doctor. The endpoint does not reply.
    ("none", "", "doctor", 1, "plugin: squares 1.0.0 loads"),
];

/// Writes a valid configuration and its plugin.
fn prepare(folder: &Path) {
    let oracle = components().join("price-oracle").display().to_string();
    let text = config().replace(&format!("{oracle}.wasm"), "plugin.wasm").replace(&format!("{oracle}."), "");
    fs::write(folder.join("eigenshift.toml"), text.replace(r#"["chain", "log"]"#, IMPORTS)).unwrap();
    let manifest = format!("name = \"squares\"\nversion = \"1.0.0\"\nworld = \"0.1\"\nimports = {IMPORTS}\n");
    fs::write(folder.join("avs.toml"), manifest).unwrap();
    fs::copy(components().join("incredible-squaring.wasm"), folder.join("plugin.wasm")).unwrap();
}

fn write(path: &Path, text: &str) {
    let whole = text.strip_prefix('+').map(|more| fs::read_to_string(path).unwrap() + more);
    fs::write(path, whole.as_deref().unwrap_or(text)).unwrap();
}

fn run(folder: &Path, command: &str) -> (Option<i32>, String) {
    let finished = finish(&mut eigenshift(folder, command.split(' ')), Duration::from_secs(180));
    (finished.code, finished.out + &finished.err)
}

#[test]
fn files_and_options_are_understood_or_refused_with_the_fix() {
    let folder = tempfile::tempdir().unwrap();
    let mut wrong = Vec::new();
    for &(file, text, command, code, part) in FORMS {
        prepare(folder.path());
        write(&folder.path().join(file), text);
        let (ended, said) = run(folder.path(), command);
        if ended != Some(code) || !said.contains(part) {
            wrong.push(format!("{command} with {text:?}: {ended:?}\n{said}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_byte_order_mark_is_no_part_of_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    write(&folder.path().join("eigenshift.toml"), "+[avs.secrets]\napi-key = \"secret\"");
    // No command shows a secret, but they name the length of one that is too short.
    for command in ["config check", "dev --secret api-key=secret"] {
        let [plain, marked] = ["x", "\u{feff}x\r\n"].map(|text| {
            write(&folder.path().join("secret"), text);
            run(folder.path(), command).1
        });
        assert!(plain.contains("bytes") && plain == marked, "{plain}{marked}");
    }
}

#[test]
fn check_and_doctor_accept_a_group_readable_data_directory() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    let data = folder.path().join("data/operator-1");
    fs::create_dir_all(data.join("avs/price-oracle")).unwrap();
    write(&data.join("avs/price-oracle/identity"), "");
    for (command, mode, is_open) in [("config check", 0o770, false), ("doctor", 0o770, false), ("doctor", 0o775, true)]
    {
        fs::set_permissions(&data, Permissions::from_mode(mode)).unwrap();
        let (_, said) = run(folder.path(), command);
        assert!(said.contains("chmod 700") == is_open, "{command}: {said}");
    }
}

#[test]
fn check_and_doctor_warn_of_development_keys_and_of_events_only_without_a_task_source() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    let path = folder.path().join("eigenshift.toml");
    let lines = "chain-id = 1\nevents-only = true\npublishers = [\"0x70997970C51812dc3A010C7d01b50e0d17dc79C8\"]";
    write(&path, &fs::read_to_string(&path).unwrap().replace("chain-id = 31337", lines));
    for (command, code) in [("config check", 0), ("doctor", 1)] {
        let (ended, said) = run(folder.path(), command);
        assert_eq!(ended, Some(code), "{command}: {said}");
        for part in ["the publisher 0x7099", "the operator 0x7099", "the BLS key is a public", "signs no task"] {
            assert!(said.contains(part), "{command}: {part}: {said}");
        }
    }
}

#[test]
fn check_and_doctor_only_warn_of_a_damaged_component_if_the_node_has_stored_a_version() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    fs::remove_file(folder.path().join("plugin.wasm")).unwrap();
    assert_eq!(run(folder.path(), "config check").0, Some(1));

    let avs = folder.path().join("data/operator-1/avs/price-oracle");
    fs::create_dir_all(avs.join("bundles")).unwrap();
    write(&avs.join("identity"), "");
    assert_eq!(run(folder.path(), "config check").0, Some(1), "no version is stored");

    write(&avs.join(format!("bundles/{}.approved", "ab".repeat(32))), "");
    let (code, said) = run(folder.path(), "config check");
    assert!(code == Some(0) && said.contains("starts with a stored version"), "{said}");
    let (_, said) = run(folder.path(), "doctor");
    assert!(said.contains("warn  price-oracle plugin: component:") && said.contains("does not respond"), "{said}");
}

#[test]
fn doctor_reports_a_blocked_host_and_only_notes_a_failing_channel_and_a_cluster_that_does_not_exist_yet() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    let server = Server::registry();
    let manifest = folder.path().join("avs.toml");
    let with_http = |path: &Path| fs::read_to_string(path).unwrap().replace("[\"log\",", "[\"http\", \"log\",");
    write(&manifest, &format!("{}[http]\nallow = [\"http://{}\"]\n", with_http(&manifest), server.address()));
    let path = folder.path().join("eigenshift.toml");
    let valid = with_http(&path);
    let doctor = |lines: &str| {
        write(&path, &valid.replace("[[avs]]", &format!("[[avs]]\n{lines}")));
        run(folder.path(), "doctor").1
    };

    let said = doctor("");
    assert!(said.contains("BAD   price-oracle hosts") && said.contains("`http-addresses`"), "{said}");
    assert!(said.contains("note  price-oracle others") && !said.contains("BAD   price-oracle others"), "{said}");
    let said = doctor("http-addresses = [\"127.0.0.1=127.0.0.1/32\"]");
    assert!(said.contains("good  price-oracle hosts"), "{said}");
    assert!(server.requests().is_empty(), "the doctor sends no request to the plugin's hosts");

    let said = doctor(&format!(
        "channel = \"{}\"\nchannel-addresses = [\"127.0.0.1=127.0.0.1/32\"]\npublishers = [\"0x{}\"]",
        server.oci("team/oracle:main"),
        "11".repeat(20)
    ));
    assert!(said.contains("note  price-oracle channel: source-unavailable"), "{said}");
}

#[test]
fn a_password_saved_by_notepad_works_and_a_trailing_space_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let sender = "[[avs]]\nsender-key = \"new.key\"\nsender-password = \"password\"";
    write(&folder.path().join("eigenshift.toml"), &config().replace("[[avs]]", sender));
    for (password, command, part) in [
        ("\u{feff}correct horse\r\n", "keys new ecdsa new.key --password-file password", "0x"),
        ("correct horse", "config check", "is valid"),
        ("correct horse \n", "config check", "space"),
    ] {
        write(&folder.path().join("password"), password);
        let (_, said) = run(folder.path(), command);
        assert!(said.contains(part), "{password:?}: {said}");
    }
}

#[test]
fn check_and_doctor_both_find_what_would_fail_after_the_start() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    let path = folder.path().join("eigenshift.toml");
    let valid = fs::read_to_string(&path).unwrap().replace("plugin.wasm", "eigenshift.toml");
    for (from, to, part) in [
        ("[node]", "[node]\nraft-url = \"http://localhost:7101\"", "line 4 (raft-url): members use TLS"),
        ("[node]", "[node]\nraft-url = \"https://localhost\"\ninsecure-dev = true", "line 4 (raft-url): insecure-dev"),
        (
            "raft = \"127.0.0.1",
            "raft-url = \"http://localhost\"\ninsecure-dev = true\nraft = \"0.0.0.0",
            "(insecure-dev): it needs",
        ),
        ("data/operator-1", "avs.toml", "line 4 (data-dir): this path, or one of its parents, is a file"),
        ("data/operator-1", "avs.toml/data", "line 4 (data-dir): this path, or one of its parents, is a file"),
        ("data/operator-1", "", "line 4 (data-dir): name a folder"),
        ("[node]", "[node]\nhttp-url = \"http://0.0.0.0\"", "line 4 (http-url): other members cannot reach"),
    ] {
        write(&path, &valid.replace(from, to));
        for command in ["config check", "doctor"] {
            let (code, said) = run(folder.path(), command);
            assert!(code == Some(1) && said.contains(part), "{command} with {to}: {said}");
            assert!(said.contains("this is not a WebAssembly component"), "{command}: {said}");
        }
    }
}

#[test]
fn check_and_doctor_both_find_a_bls_key_of_two_avss_and_a_missing_join_authorization() {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    let path = folder.path().join("eigenshift.toml");
    let valid = fs::read_to_string(&path).unwrap();
    let twice =
        valid.clone() + &valid[valid.find("[[avs]]").unwrap()..].replace("id = \"price-oracle", "id = \"second");
    let keyless =
        valid.replace("operator-key =", "operator = \"0x5FbDB2315678afecb367f032d93F642f64180aa3\"\nsender-key =");
    for (text, part, is_said) in [
        (twice.clone(), "price-oracle has the same key", true),
        (twice.replace("[[avs]]", "[[avs]]\nshare-bls-key = true"), "same key", false),
        (keyless, "run `eigenshift operator authorize`", true),
    ] {
        write(&path, &text);
        for command in ["config check", "doctor"] {
            let (_, said) = run(folder.path(), command);
            assert_eq!(said.contains(part), is_said, "{command}: {said}");
        }
    }
}

#[test]
fn an_encrypted_key_opens_after_an_editor_has_saved_it() {
    let folder = tempfile::tempdir().unwrap();
    write(&folder.path().join("password"), "correct horse");
    let address = |said: String| said.split_whitespace().find(|word| word.starts_with("0x")).map(str::to_owned);
    let new = address(run(folder.path(), "keys new ecdsa key --password-file password").1);
    let saved = format!("\u{feff}{}", fs::read_to_string(folder.path().join("key")).unwrap().replace('\n', "\r\n"));
    write(&folder.path().join("key"), &saved);
    assert!(new.is_some() && address(run(folder.path(), "keys show key").1) == new);
}

#[test]
fn a_raft_port_that_is_taken_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    prepare(folder.path());
    let path = folder.path().join("eigenshift.toml");
    let address = taken.local_addr().unwrap();
    write(&path, &fs::read_to_string(&path).unwrap().replacen("raft = ", &format!("raft = \"{address}\" # "), 1));
    let (_, said) = run(folder.path(), "run");
    assert!(said.contains(&format!("cannot listen on {address}")), "{said}");
}
