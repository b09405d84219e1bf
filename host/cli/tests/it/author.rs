//! `eigenshift plugin new|build|test`: from a new project to recorded responses, and every error on the way.
//!
//! `cargo xtask test walkthroughs` builds projects in each language, because that takes minutes and downloads packages.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions};
use eigenshift_env::Env;
use eigenshift_testing::process::{Finished, finish};
use eigenshift_testing::sandbox::asking::asking;
use eigenshift_testing::sandbox::guest::{
    ADDRESS, ANSWER, DIGEST, Guest, IMPORT_CALL, IMPORT_KEYVALUE, KEY, KEYVALUE, SCRATCH, result,
};
use eigenshift_testing::{anvil_program, components};

use crate::program::eigenshift;

const TIMEOUT: Duration = Duration::from_secs(600);

pub fn plugin(folder: &Path, words: &[&str]) -> Finished {
    finish(eigenshift(folder, ["plugin"]).args(words), TIMEOUT)
}

/// Checks the error's code, and returns standard error. The command may have printed a table before.
pub fn failed(finished: &Finished, code: &str) -> String {
    assert_eq!(finished.code, Some(1), "{finished:#?}");
    assert!(finished.err.contains(&format!("eigenshift: {code}: ")), "{finished:#?}");
    finished.err.clone()
}

fn names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = entries.collect();
    names.sort();
    names
}

/// Creates a project, and puts the built plugin into it.
pub fn built(folder: &Path, name: &str) {
    plugin(folder, &["new", name, "--lang", "rust", "--template", "plain"]).success();
    std::fs::copy(components().join("incredible-squaring.wasm"), folder.join(name).join("plugin.wasm")).unwrap();
}

/// Writes a component for tests, with one recorded task.
pub fn handmade(folder: &Path, guest: &Guest) {
    let bundle = guest.bundle();
    std::fs::write(folder.join("plugin.wasm"), bundle.component()).unwrap();
    std::fs::write(folder.join("avs.toml"), bundle.manifest()).unwrap();
    std::fs::write(folder.join("tasks.toml"), "[[task]]\nname = \"one\"\nrequest = \"\"\n").unwrap();
}

#[test]
fn a_project_is_created_atomically() {
    let workspace = tempfile::tempdir().unwrap();
    for language in ["rust", "js", "python"] {
        let said = plugin(workspace.path(), &["new", language, "--lang", language]).success();
        assert!(said.contains("eigenshift plugin build"), "{said}");
        for file in ["avs.toml", "tasks.toml", "README.md", ".gitignore"] {
            assert!(workspace.path().join(language).join(file).is_file(), "{language}: {file}");
        }
        let ignored = std::fs::read_to_string(workspace.path().join(language).join(".gitignore")).unwrap();
        assert!(ignored.contains("/release.wasm\n"), "{language}: git would publish a signed release");
    }
    let elsewhere = workspace.path().join("a/b");
    plugin(workspace.path(), &["new", "my-avs", "--lang", "js", "--path", elsewhere.to_str().unwrap()]).success();
    assert!(elsewhere.join("package.json").is_file());

    let before = names(workspace.path());
    for (words, code) in [
        (&["new", "rust", "--lang", "rust"][..], "folder-not-empty"),
        (&["new", "My_Avs", "--lang", "rust"], "name-invalid"),
        (&["new", "../x", "--lang", "js"], "name-invalid"),
        (&["new", "async", "--lang", "rust"], "name-invalid"),
        (&["new", &"a".repeat(49), "--lang", "python"], "name-invalid"),
    ] {
        failed(&plugin(workspace.path(), words), code);
    }
    assert_eq!(names(workspace.path()), before);
}

#[test]
fn the_default_template_charges_for_questions() {
    let workspace = tempfile::tempdir().unwrap();
    let default = plugin(workspace.path(), &["new", "a", "--lang", "js"]);
    assert!(default.err.is_empty() && default.out.contains("eigenshift team init"), "{default:#?}");
    let readme = std::fs::read_to_string(workspace.path().join("a/README.md")).unwrap();
    assert!(readme.contains("--template paid"), "{readme}");
    let plain = plugin(workspace.path(), &["new", "b", "--lang", "js", "--template", "plain"]);
    assert!(plain.code == Some(0) && !plain.out.contains("team init"), "{plain:#?}");
    assert!(!workspace.path().join("b/contract.toml").exists());
}

#[test]
fn a_build_names_the_missing_tool_and_how_to_get_it() {
    let workspace = tempfile::tempdir().unwrap();
    failed(&plugin(workspace.path(), &["build"]), "no-project");
    for (language, advice) in [("rust", "rustup.rs"), ("js", "nodejs.org"), ("python", "python3-venv")] {
        plugin(workspace.path(), &["new", language, "--lang", language, "--template", "plain"]).success();
        let mut command = eigenshift(workspace.path(), ["plugin", "build", language]);
        command.env("PATH", workspace.path()).env_remove("CARGO");
        let said = failed(&finish(&mut command, TIMEOUT), "tool-missing");
        assert!(said.contains(advice), "{said}");
        let manifest = workspace.path().join(language).join("avs.toml");
        let text = std::fs::read_to_string(&manifest).unwrap();
        std::fs::write(&manifest, text.replace("imports", "import")).unwrap();
        let said = failed(&plugin(workspace.path(), &["build", language]), "manifest-unknown-key");
        assert!(said.contains("line 5"), "{said}");
    }
}

#[test]
fn responses_are_compared_with_the_recording_and_can_be_rerecorded() {
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "my-avs");
    let out = plugin(workspace.path(), &["test", "my-avs"]).success();
    assert_eq!(out.matches("as recorded").count(), 3, "{out}");
    assert!(out.contains("fuel") && out.contains("KiB") && out.contains(" ms"), "{out}");

    let path = workspace.path().join("my-avs/tasks.toml");
    let valid = std::fs::read_to_string(&path).unwrap();
    let write = |from: &str, to: &str| {
        let text = valid.replacen(from, to, 1);
        assert_ne!(text, valid, "{from}");
        std::fs::write(&path, text).unwrap();
    };
    write("00000090\"", "00000091\"");
    let finished = plugin(workspace.path(), &["test", "my-avs"]);
    failed(&finished, "unexpected-answers");
    assert!(finished.out.contains("UNEXPECTED") && finished.out.matches("as recorded").count() == 2, "{finished:#?}");
    plugin(workspace.path(), &["test", "my-avs", "--record"]).success();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), valid);

    write("refused = \"plugin-invalid-task\"", "refused = \"plugin-trap\"");
    failed(&plugin(workspace.path(), &["test", "my-avs"]), "unexpected-answers");
    write("\nindex = 7", "\nindexx = 7");
    let said = failed(&plugin(workspace.path(), &["test", "my-avs"]), "tasks-invalid");
    let line = valid.lines().position(|line| line == "index = 7").unwrap() + 1;
    assert!(said.contains(&format!("line {line}:")) && said.contains("indexx"), "{said}");
    std::fs::File::create(&path).unwrap().set_len((32 << 20) + 1).unwrap();
    failed(&plugin(workspace.path(), &["test", "my-avs"]), "file");
    std::fs::remove_file(&path).unwrap();
    failed(&plugin(workspace.path(), &["test", "my-avs"]), "no-tasks");
    std::fs::remove_file(workspace.path().join("my-avs/plugin.wasm")).unwrap();
    let said = failed(&plugin(workspace.path(), &["test", "my-avs"]), "file");
    assert!(said.contains("plugin build"), "{said}");
}

#[test]
fn versions_with_different_responses_are_shown_side_by_side() {
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "one");
    built(workspace.path(), "two");
    plugin(workspace.path(), &["test", "one", "two/plugin.wasm"]).success();
    // This is enough fuel to load the plugin, but too little for a task.
    let manifest = workspace.path().join("two/avs.toml");
    let text = std::fs::read_to_string(&manifest).unwrap().replace("200_000_000", "20_000");
    std::fs::write(&manifest, text).unwrap();
    let tasks = "[[task]]\nname = \"twelve\"\nrequest = \"0x000000000000000000000000000000000000000000000000000000000000000c\"\n";
    std::fs::write(workspace.path().join("tasks.toml"), tasks).unwrap();
    let finished = plugin(workspace.path(), &["test", "one", "two", "--tasks", "tasks.toml"]);
    failed(&finished, "tasks-failed");
    let (_, table) = finished.out.split_once("differ between versions").unwrap();
    assert!(table.contains("twelve") && table.contains("plugin-out-of-fuel"), "{table}");
    assert!(table.contains("taskIndex 0, numberSquared 144"), "{table}");
    failed(&plugin(workspace.path(), &["test", "one", "two", "--record"]), "usage");
}

#[test]
fn a_response_that_depends_on_other_tasks_is_detected() {
    let workspace = tempfile::tempdir().unwrap();
    const OUT: u32 = 8192;
    let mut guest = Guest { imports: IMPORT_KEYVALUE.to_owned(), ..Guest::default() };
    guest.extra = "(data (i32.const 9000) \"count\")".to_owned();
    guest.world.push_str(&format!("import {KEYVALUE};"));
    guest.manifest = eigenshift_testing::sandbox::guest::manifest("imports = [\"keyvalue\"]", "");
    let answer = result(&[0, SCRATCH + 12, 1, ANSWER, 4]);
    // The plugin responds only if its store is empty, and then writes into the store. So the second run fails.
    let body = format!(
        "(local $b i32)
         (call $kv_open (i32.const 0) (i32.const 0) (i32.const {OUT})) (local.set $b (i32.load (i32.const {})))
         (call $kv_get (local.get $b) (i32.const 9000) (i32.const 5) (i32.const {OUT}))
         (if (i32.load8_u (i32.const {})) (then unreachable))
         (call $kv_set (local.get $b) (i32.const 9000) (i32.const 5) (i32.const 9000) (i32.const 5) (i32.const {OUT}))
         {answer}",
        OUT + 4,
        OUT + 4
    );
    guest.body("on-task-request", &body);
    handmade(workspace.path(), &guest);
    for words in [&["test"][..], &["test", "--record"]] {
        let finished = plugin(workspace.path(), words);
        failed(&finished, "nondeterministic");
        assert!(finished.out.contains("TWO RESULTS") && finished.out.contains("plugin-trap"), "{finished:#?}");
    }
    assert!(!std::fs::read_to_string(workspace.path().join("tasks.toml")).unwrap().contains("response"));

    // This plugin signs the number of its calls. The two runs differ only if the plugin keeps its instance between
    // calls.
    let body = format!(
        "(global.set $asked (i32.add (global.get $asked) (i32.const 1)))
         (i32.store8 (i32.const {ANSWER}) (global.get $asked)) {}",
        result(&[0, SCRATCH + 12, 1, KEY, 1, ANSWER, 4, DIGEST, 32, ANSWER, 0])
    );
    let mut guest = Guest::with("on-submit-task-to-leader", &body);
    guest.extra = "(global $asked (mut i32) (i32.const 0))".to_owned();
    handmade(workspace.path(), &guest);
    failed(&plugin(workspace.path(), &["test"]), "not-recorded");
    guest.manifest = eigenshift_testing::sandbox::guest::manifest("", "[runtime]\nreuse-calls = 5");
    handmade(workspace.path(), &guest);
    let finished = plugin(workspace.path(), &["test"]);
    failed(&finished, "nondeterministic");
    assert!(finished.out.contains("key k: 0x01") && finished.out.contains("key k: 0x02"), "{finished:#?}");
}

#[test]
fn a_response_that_its_own_plugin_does_not_count_is_refused() {
    let workspace = tempfile::tempdir().unwrap();
    let index = format!("(i32.store (i32.const {}) (i32.load (local.get 0)))", SCRATCH + 4);
    // The plugin signs one digest, but counts the response towards another.
    let body = format!("{} {index}", result(&[0, 0, KEY, 1, DIGEST + 1, 32]));
    handmade(workspace.path(), &Guest::with("on-leader-process-task-response", &body));
    for words in [&["test"][..], &["test", "--record"]] {
        let finished = plugin(workspace.path(), words);
        failed(&finished, "tasks-failed");
        assert!(finished.out.contains("own-answer-not-counted"), "{finished:#?}");
    }
}

#[test]
fn chain_reads_are_replayed_and_missing_entries_are_shown() {
    let workspace = tempfile::tempdir().unwrap();
    const OUT: u32 = 8192;
    let body = format!(
        "(call $call (i32.const {ADDRESS}) (i32.const 20) (i32.const {ANSWER}) (i32.const 4)
         (i32.const 0) (i64.const 0) (i32.const {OUT}))
         (if (i32.load8_u (i32.const {OUT})) (then unreachable)) {}",
        result(&[0, SCRATCH + 12, 1, ANSWER, 4])
    );
    let mut guest = Guest::with("on-task-request", &body);
    guest.imports = IMPORT_CALL.to_owned();
    handmade(workspace.path(), &guest);
    let finished = plugin(workspace.path(), &["test", "--record"]);
    failed(&finished, "tasks-failed");
    let out = finished.out;
    assert!(out.contains("asked for data that is not recorded") && out.contains("plugin-chain-unavailable"), "{out}");
    // The command prints the entry that `tasks.toml` lacks.
    let missing = missing(&out, "[[task.call]]");
    assert!(missing.contains("data = \"0x01020304\""), "{out}");
    let text = recorded_with(workspace.path(), &missing);
    assert!(text.contains("payload = \"0x01020304\"") && text.contains("[[task.call]]"), "{text}");

    // A real chain can serve the read, too: there is no contract at this address.
    handmade(workspace.path(), &guest);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let anvil = runtime.block_on(AnvilNode::start(&AnvilOptions::new(anvil_program()), &Env::real())).unwrap();
    plugin(workspace.path(), &["test", "--record", "--rpc", anvil.url()]).success();
    let text = std::fs::read_to_string(workspace.path().join("tasks.toml")).unwrap();
    assert!(text.contains("returns = \"0x\"") && text.contains("block-hash = "), "{text}");
    plugin(workspace.path(), &["test"]).success();
}

/// Returns the entry that the file lacks, from the command's output.
fn missing(out: &str, table: &str) -> String {
    let lines: Vec<&str> = out.lines().skip_while(|line| !line.contains(table)).map(str::trim).collect();
    lines.join("\n")
}

/// Adds the entry to the file, records the responses, and checks them. Returns the new file.
fn recorded_with(folder: &Path, missing: &str) -> String {
    let tasks = folder.join("tasks.toml");
    let text = format!("{}\n{missing}\n", std::fs::read_to_string(&tasks).unwrap());
    std::fs::write(&tasks, text).unwrap();
    plugin(folder, &["test", "--record"]).success();
    let out = plugin(folder, &["test"]).success();
    assert!(out.contains("as recorded") && !out.contains("NOT RECORDED"), "{out}");
    std::fs::read_to_string(&tasks).unwrap()
}

/// A plugin that requests `http://AUTHORITY/p?q` for each task, and signs the response.
fn signing_answers_of(authority: &str) -> Guest {
    let mut guest = asking(authority);
    guest.bodies.extend(Guest::default().bodies.into_iter().filter(|(name, _)| name.ends_with("task-response")));
    // Parameter 12 is the list of responses.
    let body = format!(
        "{} (i32.store (i32.const {}) (i32.load (local.get 12)))
         (i32.store (i32.const {}) (i32.load offset=4 (local.get 12)))",
        result(&[0, SCRATCH + 12, 1, KEY, 1, 0, 0, DIGEST, 32, ANSWER, 0]),
        SCRATCH + 20,
        SCRATCH + 24
    );
    guest.body("on-submit-task-to-leader", &body);
    guest
}

#[test]
fn http_requests_are_replayed_and_missing_entries_are_shown() {
    let workspace = tempfile::tempdir().unwrap();
    handmade(workspace.path(), &signing_answers_of("api.example.org"));
    let finished = plugin(workspace.path(), &["test"]);
    failed(&finished, "tasks-failed");
    let out = finished.out;
    assert!(out.contains("asked for data that is not recorded"), "{out}");
    let missing = missing(&out, "[[task.http]]");
    assert!(missing.contains("url = \"http://api.example.org/p?q\""), "{out}");
    let text = recorded_with(workspace.path(), &missing.replace("returns = \"\"", "returns = \"{}\""));
    assert!(text.contains("returns = \"{}\"") && text.contains("payload = \"{}\""), "{text}");
    // With another response in the file, the plugin signs something else.
    let other = text.replace("returns = \"{}\"", "fails = true");
    std::fs::write(workspace.path().join("tasks.toml"), other).unwrap();
    failed(&plugin(workspace.path(), &["test"]), "unexpected-answers");

    handmade(workspace.path(), &signing_answers_of("evil.example.org"));
    let out = plugin(workspace.path(), &["test"]).out;
    assert!(out.contains("a request was refused: http://evil.example.org:80 is not on the allow-list"), "{out}");
}

#[test]
fn responses_of_real_servers_are_recorded_and_refreshed() {
    let workspace = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap();
    handmade(workspace.path(), &signing_answers_of(&host.to_string()));
    let manifest = workspace.path().join("avs.toml");
    let text = std::fs::read_to_string(&manifest).unwrap().replace("http://api.example.org", &format!("http://{host}"));
    std::fs::write(&manifest, text).unwrap();
    // Each further request gets a different response. The second run must not ask again.
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]).unwrap();
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nrate {number}").unwrap();
        }
    });
    plugin(workspace.path(), &["test", "--record", "--online"]).success();
    let text = std::fs::read_to_string(workspace.path().join("tasks.toml")).unwrap();
    assert!(text.contains("returns = \"rate 0\"") && text.contains("payload = \"rate 0\""), "{text}");
    plugin(workspace.path(), &["test"]).success();

    // Another recording replaces the reply in place, unless the author keeps it.
    let path = workspace.path().join("tasks.toml");
    let text = text.replace("[[task.http]]\n", "# Mine.\n[[task.http]]\n");
    let kept = text.replace("[[task.http]]\n", "[[task.http]]\nkeep = true\n");
    for (before, flags, label, rate) in [
        (&kept, &[][..], "as recorded", "rate 0"),
        (&text, &["--no-refresh"][..], "as recorded", "rate 0"),
        (&text, &[][..], "changed", "rate 1"),
    ] {
        std::fs::write(&path, before).unwrap();
        let out = plugin(workspace.path(), &[&["test", "--record", "--online"][..], flags].concat()).success();
        assert!(out.contains(label), "{out}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), before.replace("rate 0", rate));
    }
}

/// Makes the project `my-avs` from the template that observes. Its plugin is built already.
pub fn observing(folder: &Path) {
    plugin(folder, &["new", "my-avs", "--lang", "rust", "--template", "observe"]).success();
    std::fs::copy(components().join("median-weather.wasm"), folder.join("my-avs/plugin.wasm")).unwrap();
}

#[test]
fn the_template_keeper_passes_its_recorded_tasks() {
    let workspace = tempfile::tempdir().unwrap();
    plugin(workspace.path(), &["new", "keeper", "--lang", "rust", "--template", "keeper"]).success();
    std::fs::copy(components().join("contract-keeper.wasm"), workspace.path().join("keeper/plugin.wasm")).unwrap();
    plugin(workspace.path(), &["test", "keeper"]).success();
}

#[test]
fn recorded_observations_are_combined_and_must_fit_the_manifest() {
    let workspace = tempfile::tempdir().unwrap();
    observing(workspace.path());
    let out = plugin(workspace.path(), &["test", "my-avs"]).success();
    assert_eq!(out.matches("as recorded").count(), 3, "{out}");
    let out = plugin(workspace.path(), &["inspect", "my-avs/plugin.wasm", "--manifest", "my-avs/avs.toml"]).success();
    assert!(out.contains("observations: at most 16 bytes"), "{out}");

    let path = workspace.path().join("my-avs/tasks.toml");
    let text = std::fs::read_to_string(&path).unwrap().replace("warm", &"a".repeat(17));
    std::fs::write(&path, text).unwrap();
    let finished = plugin(workspace.path(), &["test", "my-avs"]);
    failed(&finished, "tasks-failed");
    assert!(finished.out.contains("observation-too-long"), "{finished:#?}");
}

#[test]
fn a_combine_that_one_byzantine_operator_can_stop_is_never_recorded() {
    let workspace = tempfile::tempdir().unwrap();
    // A trap, and the error `other`.
    for stop in ["unreachable".to_owned(), result(&[1, 3, KEY, 1])] {
        // The condition holds when the first operator's value is empty.
        let combine = format!("(if (i32.eqz (i32.load offset=20 (local.get 12))) (then {stop} return))");
        handmade(workspace.path(), &Guest::observing("", &combine));
        let finished = plugin(workspace.path(), &["test", "--record"]);
        failed(&finished, "tasks-failed");
        assert!(finished.out.contains("stopped-by-one-liar: one more operator sends 0x:"), "{finished:#?}");
    }
    handmade(workspace.path(), &Guest::observing("", ""));
    plugin(workspace.path(), &["test", "--record"]).success();
}

fn builds_and_answers_as_recorded(language: &str) {
    let workspace = tempfile::tempdir().unwrap();
    plugin(workspace.path(), &["new", "my-avs", "--lang", language, "--template", "observe"]).success();
    let run = |step: &str| finish(&mut eigenshift(workspace.path(), ["plugin", step, "my-avs"]), 4 * TIMEOUT).success();
    run("build");
    let out = run("test");
    assert_eq!(out.matches("as recorded").count(), 3, "{out}");
}

#[test]
#[ignore = "needs packages from npm: run `cargo xtask test languages`"]
fn the_template_that_observes_responds_in_typescript_as_in_rust() {
    builds_and_answers_as_recorded("js");
}

#[test]
#[ignore = "needs packages from PyPI: run `cargo xtask test languages`"]
fn the_template_that_observes_responds_in_python_as_in_rust() {
    builds_and_answers_as_recorded("python");
}
