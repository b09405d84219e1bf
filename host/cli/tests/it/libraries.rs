//! Rust plugins that use third-party crates, from `plugin new` to `plugin test`. The plugin is `testing/libraries`.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use eigenshift_build::{Library, Target};
use eigenshift_testing::process::{Finished, finish};
use eigenshift_testing::root;
use eigenshift_testing::setup::workspace::Workspace;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, value};

use crate::program::eigenshift;

/// The first build may have to compile the standard library.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// Timestamp of every task's reference block: 2023-11-14 22:13:20 UTC.
const TIME: i64 = 1_700_000_000;

/// The key in `Cargo.toml` that the advice for projects of earlier releases names.
const TARGET_KEY: &str = "[package.metadata.eigenshift]";

/// A request, and the expected response. `SERVER` in a request stands for the URL of [`echo_server`].
type Case = (&'static str, &'static str);

const PLATFORM: &[Case] = &[
    ("clock", "1700000000"),
    ("print hello", "printed"),
    ("heap name", "false false 1000"),
    ("wasip2", "true 1700000000"),
    ("wstd SERVER/wstd?a=1", "GET /wstd?a=1"),
    ("sdk SERVER/são paulo?q=x y#top", "GET /s%C3%A3o%20paulo?q=x%20y&and=a%26b"),
    ("sdk example.org", "error: http: the URL must start with http:// or https://"),
    ("sdk-header SERVER", "error: http: the header \"x key\" has an invalid name or value"),
];

/// `rand` and `uuid` have no fixed response: see [`Project::assert_random`].
const POPULAR: &[Case] = &[
    ("anyhow 256", "no byte: number too large to fit in target type"),
    ("base64 foobar", "Zm9vYmFy"),
    ("bitflags 13", "READ|RUN"),
    ("bytes abc", "25187"),
    ("chrono", "2023-11-14T22:13:20+00:00"),
    ("flate2 abc", "true 1000"),
    ("hashbrown b a b c", "3"),
    ("hex abc", "616263"),
    ("indexmap b a b c", "b a c"),
    ("itertools b a b c", "a b c"),
    ("log hello", "INFO"),
    ("num-bigint 2", "1267650600228229401496703205376"),
    ("once_cell a b", "a a"),
    ("regex since 2023-11", "since 11/2023"),
    ("semver 1.10.0 1.2.0 1.2.0-rc.1", "1.2.0-rc.1 1.2.0 1.10.0"),
    (r#"serde {"price": 6, "amount": 7}"#, "42"),
    (r#"serde_json {"b": [1e2], "a": null}"#, r#"{"a":null,"b":[100.0]}"#),
    ("sha2 abc", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
    ("smallvec a b c", "true abc"),
    ("thiserror atlantis", "no such place: atlantis"),
    ("time", "2023-11-14"),
    ("url https://bücher.example/a/b/", "https://xn--bcher-kva.example/a/c%20d"),
    ("waki SERVER/waki?a=1", "GET /waki?a=1"),
];

/// Starts a server that replies with the method and the target of each request. Returns its URL.
fn echo_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let (body, _version) = head[0].rsplit_once(' ').unwrap();
            write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    url
}

fn read_toml(path: &Path) -> DocumentMut {
    std::fs::read_to_string(path).unwrap().parse().unwrap()
}

/// A new project with the sources and dependencies of `testing/libraries`.
///
/// The project's path is among the compiler's flags. So all tests take turns in one folder, and compile each crate once.
struct Project {
    folder: PathBuf,
    /// Outlives the project, for the next test and the next run.
    target: PathBuf,
    server: String,
    _turn: File,
}

impl Project {
    fn new(features: &[&str]) -> Self {
        let shared = Path::new(env!("CARGO_TARGET_TMPDIR")).join("libraries");
        std::fs::create_dir_all(&shared).unwrap();
        let turn = File::create(shared.join("lock")).unwrap();
        turn.lock().unwrap();
        let folder = shared.join("probe");
        if folder.exists() {
            std::fs::remove_dir_all(&folder).unwrap();
        }
        finish(&mut eigenshift(&shared, ["plugin", "new", "probe", "--lang", "rust", "--template", "plain"]), TIMEOUT)
            .success();
        let project = Self { folder, target: shared.join("target"), server: echo_server(), _turn: turn };

        let fixture = root().join("testing/libraries");
        for file in ["Cargo.lock", "src/lib.rs", "src/platform.rs", "src/popular.rs"] {
            std::fs::write(project.folder.join(file), std::fs::read(fixture.join(file)).unwrap()).unwrap();
        }
        let fixture = read_toml(&fixture.join("Cargo.toml"));
        project.edit("Cargo.toml", |manifest| {
            for (name, dependency) in fixture["dependencies"].as_table().unwrap() {
                manifest["dependencies"].as_table_mut().unwrap().entry(name).or_insert(dependency.clone());
            }
            manifest["features"] = Item::Table(Table::from_iter(fixture["features"].as_table().unwrap().clone()));
            manifest["features"]["default"] = value(Array::from_iter(features.iter().copied()));
        });
        project.edit("avs.toml", |manifest| {
            manifest["imports"] = value(Array::from_iter(["http", "log"]));
            manifest["http"]["allow"] = value(Array::from_iter([project.server.as_str()]));
        });
        project
    }

    /// A project as releases 0.1 and 0.2 created it, which is built for `wasm32-unknown-unknown`.
    fn without_target_key(features: &[&str]) -> Self {
        let project = Self::new(features);
        project.edit("Cargo.toml", |manifest| {
            manifest["package"].as_table_mut().unwrap().remove("metadata").unwrap();
        });
        project
    }

    fn edit(&self, file: &str, change: impl FnOnce(&mut DocumentMut)) {
        let path = self.folder.join(file);
        let mut document = read_toml(&path);
        change(&mut document);
        std::fs::write(path, document.to_string()).unwrap();
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = eigenshift(&self.folder, ["plugin"]);
        command.args(words).env("CARGO_TARGET_DIR", &self.target);
        command
    }

    fn build(&self) -> Finished {
        // Only the user's own cache has the standard library.
        let cache = Workspace::find().unwrap().cache;
        finish(self.command(&["build"]).env("XDG_CACHE_HOME", cache.parent().unwrap()), TIMEOUT)
    }

    /// Records one task for each request.
    fn record<'a>(&self, requests: impl IntoIterator<Item = &'a str>) -> Finished {
        let task = |(index, request): (i64, &str)| {
            Table::from_iter([
                ("name", value(index.to_string())),
                ("index", value(index)),
                ("time", value(TIME)),
                ("request", value(request.replace("SERVER", &self.server))),
            ])
        };
        let tasks: ArrayOfTables = (0..).zip(requests).map(task).collect();
        self.edit("tasks.toml", |file| file["task"] = Item::ArrayOfTables(tasks));
        finish(&mut self.command(&["test", "--record", "--online"]), TIMEOUT)
    }

    /// Returns the recorded response of each task.
    fn responses(&self) -> Vec<String> {
        let response = |task: &Table| {
            let payload = task["response"][0]["payload"].as_str().unwrap();
            let decode = |digits: &str| String::from_utf8(hex::decode(digits).unwrap()).unwrap();
            payload.strip_prefix("0x").map_or_else(|| payload.to_owned(), decode)
        };
        read_toml(&self.folder.join("tasks.toml"))["task"].as_array_of_tables().unwrap().iter().map(response).collect()
    }

    /// Returns the plugin's log.
    fn assert_responses(&self, cases: &[Case]) -> String {
        let finished = self.record(cases.iter().map(|(request, _)| *request));
        let log = finished.err.clone();
        finished.success();
        let responses = self.responses();
        assert_eq!(responses.len(), cases.len());
        for ((request, expected), response) in cases.iter().zip(responses) {
            assert_eq!(response, *expected, "{request}");
        }
        log
    }

    /// Checks that the response differs between tasks, and is the same in another process. Returns one response.
    fn assert_random(&self, request: &str) -> String {
        self.record([request; 2]).success();
        let mut responses = self.responses();
        assert_ne!(responses[0], responses[1], "{request}");
        let report = finish(&mut self.command(&["test"]), TIMEOUT).success();
        assert_eq!(report.matches("as recorded").count(), 2, "{report}");
        responses.remove(0)
    }

    fn assert_platform(&self) {
        let log = self.assert_responses(PLATFORM);
        assert!(log.contains("stdout says hello") && log.contains("stderr says hello"), "{log}");
        self.assert_random("rand");
    }
}

/// Checks the error's code, and that its message has all `parts`. Cargo's output before it does not count.
fn assert_error(finished: &Finished, code: &str, parts: &[&str]) {
    assert_eq!(finished.code, Some(1), "{finished:#?}");
    let (_, error) =
        finished.err.split_once(&format!("eigenshift: {code}: ")).unwrap_or_else(|| panic!("{finished:#?}"));
    for part in parts {
        assert!(error.contains(part), "{part}: {finished:#?}");
    }
}

const PLATFORM_FEATURES: &[&str] = &["rand", "wasip2", "wstd"];

#[test]
#[ignore = "compiles a plugin: run `cargo xtask test languages`"]
fn the_standard_library_and_wasi_crates_get_the_tasks_time_random_bytes_log_and_http() {
    let project = Project::new(PLATFORM_FEATURES);
    project.build().success();
    project.assert_platform();
}

#[test]
#[ignore = "compiles many crates: run `cargo xtask test extra-long`"]
fn extra_long_popular_crates_compute_the_right_values() {
    let project = Project::new(&["popular", "waki"]);
    project.build().success();
    let log = project.assert_responses(POPULAR);
    assert!(log.contains("log says hello"), "{log}");
    project.assert_random("rand");
    let uuid = project.assert_random("uuid");
    assert!(uuid.len() == 36 && uuid[14..].starts_with('4'), "not a UUID of version 4: {uuid}");
}

#[test]
#[ignore = "compiles a plugin: run `cargo xtask test extra-long`"]
fn extra_long_a_component_from_plain_cargo_loads_and_responds() {
    let project = Project::new(PLATFORM_FEATURES);
    let library = Library::find(Target::Wasip2, &Workspace::find().unwrap().cache, &project.folder).unwrap();
    // Other flags would make the other tests compile everything again.
    let target = project.target.with_file_name("plain-target");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(&project.folder).env("CARGO_TARGET_DIR", &target);
    cargo.args(["build", "--release", "--lib", "--target", "wasm32-wasip2"]);
    let sysroot = library.sysroot().map(|sysroot| format!("--sysroot={}", sysroot.display()));
    cargo.env("CARGO_ENCODED_RUSTFLAGS", sysroot.unwrap_or_default());
    finish(&mut cargo, TIMEOUT).success();
    std::fs::copy(target.join("wasm32-wasip2/release/probe.wasm"), project.folder.join("plugin.wasm")).unwrap();
    project.assert_platform();
}

#[test]
#[ignore = "compiles plugins: run `cargo xtask test extra-long`"]
fn extra_long_a_build_that_cannot_work_names_the_responsible_crate() {
    for (feature, needed) in [("rand", "getrandom"), ("chrono", "wasm-bindgen")] {
        let finished = Project::without_target_key(&[feature]).build();
        assert_error(&finished, "crate-needs-wasi", &[&format!("{feature} "), needed, TARGET_KEY]);
    }
    assert_error(&Project::new(&["sockets"]).build(), "crate-needs-sockets", &["`probe`", "wasi:http"]);
}

#[test]
#[ignore = "compiles a plugin: run `cargo xtask test extra-long`"]
fn extra_long_a_project_without_the_target_key_has_http_and_is_told_how_to_get_a_clock() {
    let project = Project::without_target_key(&[]);
    project.build().success();
    let http: Vec<Case> = PLATFORM.iter().copied().filter(|(request, _)| request.starts_with("sdk")).collect();
    project.assert_responses(&http);
    let finished = project.record(["clock"]);
    assert_eq!(finished.code, Some(1), "{finished:#?}");
    let said = finished.out + &finished.err;
    assert!(said.contains("`probe` reads the clock") && said.contains(TARGET_KEY), "{said}");
}
