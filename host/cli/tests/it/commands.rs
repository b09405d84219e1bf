//! Errors of the commands: each has a clear message and exit code 1, and leaves no files behind.

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_testing::process::{Finished, Running, finish, free_port};
use eigenshift_testing::{components, root};

use crate::program::eigenshift;

const TIMEOUT: Duration = Duration::from_secs(180);

/// The example's first configuration with an endpoint that does not exist.
pub fn config() -> String {
    let example = root().join("examples/price-oracle");
    let text = std::fs::read_to_string(example.join("operator-1.toml")).unwrap();
    let text = text.replace("keys/", &format!("{}/keys/", example.display()));
    let mut text = text.replace("../../plugins/target/components", components().to_str().unwrap());
    // Without the colon, a later replacement would match inside a new port such as 18101.
    for port in [":7101", ":8101", ":8102", ":8103", ":9101", ":8545"] {
        text = text.replace(port, &format!(":{}", free_port()));
    }
    text
}

/// Runs a command on a configuration in a folder of its own.
fn with(folder: &Path, text: &str, words: &[&str]) -> Finished {
    std::fs::write(folder.join("eigenshift.toml"), text).unwrap();
    finish(&mut eigenshift(folder, words), TIMEOUT)
}

fn files(folder: &Path) -> Vec<String> {
    let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

#[test]
fn a_missing_configuration_is_named_and_nothing_is_created() {
    let folder = tempfile::tempdir().unwrap();
    for words in [&["run"][..], &["status"], &["task", "send", "x"]] {
        let said = finish(&mut eigenshift(folder.path(), words), TIMEOUT).refused();
        assert!(said.contains("eigenshift.toml"), "{said}");
        assert!(files(folder.path()).is_empty());
    }
}

#[test]
fn a_wrong_configuration_is_refused_with_its_line_and_the_fix_and_nothing_is_created() {
    let folder = tempfile::tempdir().unwrap();
    let valid = config();
    std::fs::write(folder.path().join("short.key"), "1234\n").unwrap();
    std::fs::write(folder.path().join("zero.key"), "0".repeat(64)).unwrap();
    std::fs::write(folder.path().join("huge.wasm"), []).unwrap();
    std::fs::File::options().write(true).open(folder.path().join("huge.wasm")).unwrap().set_len(33 << 20).unwrap();
    let before = files(folder.path());
    let line = |key: &str| valid.lines().find(|line| line.starts_with(key)).unwrap().to_owned();
    let number = |key: &str| format!("line {}", valid.lines().position(|line| line.starts_with(key)).unwrap() + 1);
    let cases: [(&str, String, Vec<String>); 12] = [
        ("raft =", line("raft =").replace("raft", "rft"), vec![number("raft ="), "rft".into(), "`raft`".into()]),
        (
            "grants",
            line("grants").replace("grants", "imports"),
            vec![number("grants"), "no key `avs[0].imports`".into()],
        ),
        ("expiry", line("expiry").replace("expiry", "expire"), vec![number("expiry"), "`expiry`".into()]),
        ("heartbeat", "heartbeat = \"fast\"".into(), vec![number("heartbeat"), "2s or 500ms".into()]),
        ("poll", "poll = 200".into(), vec![number("poll")]),
        ("chain-id", "chain-id = -1".into(), vec![number("chain-id")]),
        ("registry", "registry = \"0x12\"".into(), vec![number("registry")]),
        ("operator-key", "operator-key = \"none.key\"".into(), vec!["none.key".into()]),
        ("operator-key", "operator-key = \"short.key\"".into(), vec!["short.key".into(), "64 hexadecimal".into()]),
        ("bls-key", "bls-key = \"zero.key\"".into(), vec!["zero.key".into()]),
        ("component", "component = \"none.wasm\"".into(), vec!["none.wasm".into()]),
        ("component", "component = \"huge.wasm\"".into(), vec!["huge.wasm".into(), "at most".into()]),
    ];
    for (key, changed, expected) in cases {
        let text = valid.replacen(&line(key), &changed, 1);
        assert_ne!(text, valid, "{key}");
        let said = with(folder.path(), &text, &["run"]).refused();
        for part in expected {
            assert!(said.contains(&part), "{changed}: no {part:?} in {said}");
        }
        std::fs::remove_file(folder.path().join("eigenshift.toml")).unwrap();
        assert_eq!(files(folder.path()), before, "{changed}");
    }
}

#[test]
fn all_errors_of_a_configuration_and_its_files_are_shown_with_their_lines_and_nothing_is_created() {
    let folder = tempfile::tempdir().unwrap();
    let valid = config();
    assert_eq!(with(folder.path(), &valid, &["config", "check"]).success(), "The configuration is valid.\n");
    let mut wrong = valid.clone();
    for (from, to) in [
        ("poll = \"200ms\"", "poll = \"0s\""),
        ("grants = [\"chain\", \"log\"]", "grants = []"),
        ("operator-1.key", "none.key"),
        ("operator-1.bls", "none.bls"),
        ("thresholds = [67]", "thresholds = [40]"),
    ] {
        assert!(wrong.contains(from), "{from}");
        wrong = wrong.replace(from, to);
    }
    let said = with(folder.path(), &wrong, &["config", "check"]).refused();
    for (line, expected) in [
        ("poll", "(poll): give more than 0"),
        ("grants", "(grants): the plugin needs chain: add it to grants"),
        ("grants", "(grants): the plugin needs log: add it to grants"),
        ("operator-key", "(operator-key): file: "),
        ("bls-key", "(bls-key): file: "),
        ("[avs.cluster]", "(cluster): two answers can reach a threshold of 50 or less"),
    ] {
        let number = valid.lines().position(|content| content.starts_with(line)).unwrap() + 1;
        assert!(said.contains(&format!("eigenshift: line {number} {expected}")), "{expected}: {said}");
    }
    assert_eq!(said.lines().count(), 6, "{said}");
    assert_eq!(files(folder.path()), ["eigenshift.toml"]);
}

#[test]
fn an_error_about_a_secret_file_never_shows_the_secret() {
    let folder = tempfile::tempdir().unwrap();
    let secret = "feedfacefeedfacefeedfacefeedfacefeedfacefeedfacefeedfacefeedface99";
    let path = folder.path().join("long.key");
    std::fs::write(&path, secret).unwrap();
    let valid = config();
    for key in ["operator-key", "bls-key"] {
        let line = valid.lines().find(|line| line.starts_with(key)).unwrap();
        for (mode, warned) in [(0o644, true), (0o600, false)] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            let text = valid.replacen(line, &format!("{key} = \"long.key\""), 1);
            let finished = with(folder.path(), &text, &["run"]);
            assert_eq!(finished.err.contains("chmod 600 long.key"), warned, "{finished:?}");
            let said = finished.refused();
            assert!(said.contains("long.key") && !said.contains("feedface"), "{said}");
        }
    }
}

#[test]
fn log_lines_are_json_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("open.key");
    std::fs::write(&path, "no key").unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
    let valid = config();
    let key = valid.lines().find(|line| line.starts_with("operator-key")).unwrap();
    let text = valid.replace(key, "operator-key = \"open.key\"").replace("[node]", "[node]\nlog-format = \"json\"");
    let said = with(folder.path(), &text, &["run"]).refused();
    let line: serde_json::Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    assert_eq!(line["level"], "WARN", "{said}");
    assert!(line["fields"]["message"].as_str().unwrap().ends_with("chmod 600 open.key"), "{said}");
}

#[test]
fn a_corrupt_data_directory_stops_the_node_and_is_not_overwritten() {
    let cases = [
        ("node.key", "garbage", "node.key"),
        ("raft/raft.redb", "garbage", "raft/raft.redb cannot be opened"),
        ("admin.token", "short", "admin.token"),
    ];
    for (name, bytes, expected) in cases {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("data/operator-1").join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, bytes).unwrap();
        let said = with(folder.path(), &config(), &["run"]).refused();
        assert!(said.contains(expected), "{name}: {said}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), bytes, "{name} was overwritten");
    }
}

#[test]
fn a_command_without_a_running_node_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let valid = config();
    let said = with(folder.path(), &valid, &["status"]).refused();
    assert!(said.contains("is the node running") && said.contains("eigenshift run"), "{said}");
    let said = with(folder.path(), &valid, &["task", "send", "EUR/USD"]).refused();
    assert!(said.contains("admin.token") && said.contains("the node creates it on its first start"), "{said}");
    let said = with(folder.path(), &valid, &["status", "--avs", "other"]).refused();
    assert!(said.contains("\"other\"") && said.contains("price-oracle"), "{said}");
    let admin = valid.lines().find(|line| line.starts_with("admin")).unwrap();
    let said = with(folder.path(), &valid.replacen(admin, "", 1), &["task", "send", "EUR/USD"]).refused();
    assert!(said.contains("set admin in [node]"), "{said}");
    assert_eq!(files(folder.path()), ["eigenshift.toml"]);
}

/// As `eigenshift keys show FILE | head -0` does.
#[test]
fn a_closed_output_pipe_ends_a_command_silently() {
    let key = root().join("examples/price-oracle/keys/operator-1.bls");
    let folder = tempfile::tempdir().unwrap();
    let plugin = root().join("testing/releases/0.1/plugins/incredible-squaring/plugin.wasm");
    let project = folder.path().join("project");
    let key = key.to_str().unwrap();
    let plugin = plugin.to_str().unwrap();
    let project = project.to_str().unwrap();
    for words in [
        &["keys", "show", key][..],
        &["plugin", "inspect", "--help"],
        &["plugin", "inspect", plugin],
        &["plugin", "new", "my-avs", "--lang", "python", "--template", "plain", "--path", project],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let finished = eigenshift(&root(), words).stdout(writer).stderr(std::process::Stdio::piped()).output().unwrap();
        assert_eq!(String::from_utf8(finished.stderr).unwrap(), "", "{words:?}");
    }
}

#[test]
fn a_node_stops_although_its_endpoint_does_not_reply() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("eigenshift.toml"), config()).unwrap();
    let (mut node, _) = start_until(folder.path(), "is not responding yet");
    assert_eq!(node.stop(), Some(0));
}

/// Starts a node and waits until its log has a text.
fn start_until(folder: &Path, text: &str) -> (Running, PathBuf) {
    let log = folder.join("log");
    let mut node = Running::start(eigenshift(folder, ["run"]).env("RUST_LOG", "trace"), &log);
    node.until(&log, text, |said| said.contains(text).then_some(()));
    (node, log)
}

#[test]
fn a_node_writes_no_core_dumps() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("eigenshift.toml"), config()).unwrap();
    let (node, _) = start_until(folder.path(), "listening");
    let limits = node.proc("limits");
    let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
    assert_eq!(line.split_whitespace().take(2).collect::<Vec<_>>(), ["0", "0"]);
}

#[test]
fn a_node_never_shows_the_access_key_of_its_endpoint() {
    const KEY: &str = "0123456789abcdef0123456789abcdef";
    let folder = tempfile::tempdir().unwrap();
    let valid = config();
    let line = valid.lines().find(|line| line.starts_with("rpc")).unwrap();
    let with = |url: &str| valid.replacen(line, &format!("rpc = \"{url}\""), 1);

    // An endpoint that does not reply.
    let text = with(&format!("http://user:{KEY}@127.0.0.1:{}/v3/{KEY}?key={KEY}", free_port()));
    std::fs::write(folder.path().join("eigenshift.toml"), text).unwrap();
    let (node, log) = start_until(folder.path(), "is not responding yet");
    for words in [&["avs", "list"][..], &["avs", "logs", "price-oracle"], &["status"]] {
        let said = finish(&mut eigenshift(folder.path(), words), TIMEOUT);
        assert!(!format!("{said:?}").contains(KEY), "{said:?}");
    }
    drop(node);
    assert!(!std::fs::read_to_string(log).unwrap().contains(KEY));

    // An endpoint that refuses the key, and repeats it.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/v3/{KEY}", listener.local_addr().unwrap());
    let body = format!(r#"{{"jsonrpc":"2.0","id":0,"error":{{"code":-32600,"message":"no project at {url}"}}}}"#);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            // The client sends the request's head and its short body at once, or the body soon after.
            while stream.read(&mut request).is_ok_and(|length| length > 0 && !request[..length].ends_with(b"}")) {}
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
        }
    });
    std::fs::write(folder.path().join("eigenshift.toml"), with(&url)).unwrap();
    let said = finish(eigenshift(folder.path(), ["run"]).env("RUST_LOG", "trace"), TIMEOUT);
    assert!(said.code == Some(1) && said.err.contains("no project at http://127.0.0.1"), "{said:?}");
    assert!(!said.err.contains(KEY), "{said:?}");
}

#[test]
fn develop_without_a_chain_says_that_the_chain_is_missing() {
    let port = free_port();
    let url = format!("http://127.0.0.1:{port}");
    let said = finish(&mut eigenshift(&root(), ["devnet", "--rpc", &url]), TIMEOUT).refused();
    assert!(said.contains("the chain"), "{said}");
}

#[test]
fn the_hidden_compiler_command_explains_itself_when_a_user_calls_it() {
    let folder = tempfile::tempdir().unwrap();
    assert!(!finish(&mut eigenshift(folder.path(), ["--help"]), TIMEOUT).success().contains("compile-child"));
    for words in
        [&["compile-child"][..], &["compile-child", "1", "x", "3"], &["compile-child", "1", "2", "3", "4", "5"]]
    {
        let finished = finish(&mut eigenshift(folder.path(), words), TIMEOUT);
        assert_eq!((finished.code, finished.out.as_str()), (Some(64), ""));
        assert!(finished.err.contains("a plugin host starts this program"), "{}", finished.err);
    }
}

#[test]
fn inspecting_a_plugin_shows_what_it_may_call_and_spend() {
    let inspect = |plugin: &str| {
        let component = components().join(format!("{plugin}.wasm"));
        let manifest = components().join(format!("{plugin}.avs.toml"));
        let words = ["plugin", "inspect", component.to_str().unwrap(), "--manifest", manifest.to_str().unwrap()];
        finish(&mut eigenshift(&root(), words), TIMEOUT).success()
    };
    let usual = inspect("price-oracle");
    assert!(
        usual.contains(
            "transactions: every function of the service manager that delegates no privileges, without value\n"
        ),
        "{usual}"
    );
    let more = inspect("task-manager");
    assert!(
        more.contains("transactions: respondToSquaringTask((uint32,") && more.contains("the operator must allow it"),
        "{more}"
    );
    assert!(inspect("incredible-squaring").contains("transactions: none\n"));
}

#[test]
fn inspecting_a_plugin_shows_which_hosts_and_secrets_it_may_use() {
    let folder = tempfile::tempdir().unwrap();
    let manifest = folder.path().join("avs.toml");
    let text = "name = \"x\"\nversion = \"1\"\nworld = \"0.1\"\nimports = [\"http\", \"secrets\"]\nsecrets = [\"api-key\"]\n\
                [http]\nallow = [\"https://api.example.org\"]\n";
    std::fs::write(&manifest, text).unwrap();
    let component = components().join("price-oracle.wasm");
    let words = ["plugin", "inspect", component.to_str().unwrap(), "--manifest", manifest.to_str().unwrap()];
    let said = finish(&mut eigenshift(&root(), words), TIMEOUT).success();
    for asked in ["    the secret api-key\n", "    requests to https://api.example.org:443\n"] {
        assert!(said.contains(asked), "{said}");
    }
}

#[test]
fn unlock_and_abandon_need_exactly_one_valid_selection() {
    let folder = tempfile::tempdir().unwrap();
    for (line, flag) in [
        ("task unlock --accept-two-answers", "--lost-guard"),
        ("task unlock --table 1 --lost-guard", "--lost-guard"),
        ("task unlock --table 4294967296", "--table"),
        ("task unlock --from 0x12", "--from"),
        ("task abandon 7 --before 1", "--before"),
        ("task abandon --before latest", "--before"),
    ] {
        let said = finish(&mut eigenshift(folder.path(), line.split(' ')), TIMEOUT);
        assert!(said.code == Some(2) && said.err.contains(flag), "{line}: {said:#?}");
    }
}
