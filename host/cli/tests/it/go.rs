//! Plugins in Go with bad input: each fault of toolchain, sources or plugin ends with its cause.
//!
//! The ignored tests need Go. `cargo xtask test go` runs them.

pub mod geth;
mod questions;
mod swap;

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use eigenshift_testing::process::{Finished, finish};
use eigenshift_testing::root;
use tempfile::TempDir;

use crate::program::eigenshift;

const TIMEOUT: Duration = Duration::from_secs(900);

/// Stands for the component of an earlier build.
const LAST_BUILD: &str = "the last build";

/// Runs `eigenshift plugin` with the user's cache of compiled Go packages. Tests have their own `XDG_CACHE_HOME`, in which Go
/// would compile its standard library again.
pub fn plugin(folder: &Path, words: &[&str]) -> Finished {
    let cache = finish(Command::new("go").args(["env", "GOCACHE"]), TIMEOUT).success();
    finish(eigenshift(folder, ["plugin"]).args(words).env("GOCACHE", cache.trim()), TIMEOUT)
}

fn write(project: &TempDir, name: &str, text: &str) {
    let path = project.path().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

fn fixture(name: &str) -> String {
    std::fs::read_to_string(root().join("testing/go/faults").join(name)).unwrap()
}

/// Returns a copy of the plugin that misbehaves as its request says.
fn project() -> TempDir {
    let project = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(root().join("sdk-guest/go"), project.path().join("eigenshift")).unwrap();
    write(&project, "go.mod", &fixture("go.mod").replace("../../../sdk-guest/go", "./eigenshift"));
    write(&project, "avs.toml", &fixture("avs.toml"));
    write(&project, "main.go", &fixture("main.go"));
    write(&project, "plugin.wasm", LAST_BUILD);
    project
}

/// Runs `plugin test` until no call reaches the deadline, which is real time and has no setting. A call that never ends
/// reaches it in every run, unlike one that a busy machine has delayed.
fn test_with_fuel(project: &TempDir, fuel: i64) -> Finished {
    const MAX_RUNS: usize = 5;
    let mut manifest: toml::Table = fixture("avs.toml").parse().unwrap();
    manifest["limits"]["fuel"] = fuel.into();
    write(project, "avs.toml", &manifest.to_string());
    for _ in 0..MAX_RUNS {
        let tested = plugin(project.path(), &["test"]);
        if !tested.out.contains("plugin-deadline") {
            return tested;
        }
        println!("{}", tested.out);
    }
    panic!("a call reached the deadline in each of {MAX_RUNS} runs");
}

/// Checks a failed build's code and message, and that the last component is still there.
fn assert_build_failed(project: &TempDir, finished: &Finished, code: &str, cause: &str) {
    assert_eq!(finished.code, Some(1), "{finished:#?}");
    let message = finished.err.split_once(&format!("eigenshift: {code}: ")).map(|(_, message)| message);
    assert!(message.is_some_and(|message| message.contains(cause)), "{code}, {cause}: {finished:#?}");
    assert_eq!(std::fs::read(project.path().join("plugin.wasm")).unwrap(), LAST_BUILD.as_bytes());
}

#[test]
fn a_build_without_go_or_with_an_old_one_names_the_version_to_install() {
    let project = project();
    let programs = tempfile::tempdir().unwrap();
    let build = || finish(eigenshift(project.path(), ["plugin", "build"]).env("PATH", programs.path()), TIMEOUT);
    assert_build_failed(&project, &build(), "tool-missing", "install Go 1.25 or later");

    // A link, because a script that this process has just written can be busy while another test forks.
    std::os::unix::fs::symlink(root().join("testing/go/old-go.sh"), programs.path().join("go")).unwrap();
    assert_build_failed(&project, &build(), "tool-missing", "go1.19.8 linux/amd64\": install Go 1.25 or later");
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn sources_that_cannot_become_a_plugin_fail_with_their_cause() {
    const CGO: &str = "package fast\n// int one() { return 1; }\nimport \"C\"\nfunc One() int { return int(C.one()) }";
    const USES_CGO: &str = "import \"faults/fast\"\nfunc init() { fast.One() }";
    const OTHER_HOST: &str =
        "import _ \"eigenshift/avs\"\n//go:wasmimport env solve\nfunc solve()\nfunc init() { solve() }";
    let requires = fixture("go.mod").replace("../../../sdk-guest/go", "./eigenshift");
    let requires = format!("{requires}require github.com/google/uuid v1.6.0\n");
    for (main, files, code, cause) in [
        (USES_CGO, &[("fast/c.go", CGO)][..], "go-cgo", "faults/fast"),
        (USES_CGO, &[("fast/c.go", CGO), ("fast/doc.go", "package fast")], "go-cgo", "faults/fast"),
        ("func init() { typo() }", &[], "build-failed", "go build"),
        ("import _ \"github.com/google/uuid\"", &[], "go-module-missing", "go mod tidy"),
        ("import _ \"github.com/google/uuid\"", &[("go.mod", requires.as_str())], "go-module-missing", "go mod tidy"),
        ("", &[], "export-missing", "avs.Register"),
        (OTHER_HOST, &[], "import-unknown", "env solve"),
    ] {
        let project = project();
        write(&project, "main.go", &format!("package main\n{main}\nfunc main() {{}}\n"));
        files.iter().for_each(|(name, text)| write(&project, name, text));
        assert_build_failed(&project, &plugin(project.path(), &["build"]), code, cause);
    }
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn a_plugin_that_registers_too_late_is_told_where_to_register() {
    let project = project();
    // Go never runs `main` of a plugin, so the linker keeps the registration, and only a call shows the fault.
    let registers_in_main = fixture("main.go").replace("func main() {}", "").replace("func init()", "func main()");
    write(&project, "main.go", &registers_in_main);
    write(&project, "tasks.toml", "[[task]]\nname = \"any\"\nrequest = \"panic\"\n");
    plugin(project.path(), &["build"]).success();
    let tested = plugin(project.path(), &["test"]);
    let message = tested.err.split_once("eigenshift: describe-failed: ").map(|(_, message)| message);
    assert!(message.is_some_and(|message| message.contains("avs.Register in an init function")), "{tested:#?}");
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn a_build_is_reproducible_and_each_fault_of_its_plugin_ends_with_its_cause_before_the_deadline() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let dial = format!("dial {}", server.local_addr().unwrap());
    let answered = "key 0: ";
    let cases = [
        ("panic", "panic: the price is negative"),
        ("panic-in-goroutine", "panic: the worker has no price"),
        ("spinning-goroutine", "ran out of fuel"),
        // The goroutine ends with its instance.
        ("blocked-goroutine", answered),
        ("deadlock", "deadlock"),
        ("sleep", "time.Sleep"),
        (dial.as_str(), "no sockets"),
    ];
    let task = |number, request| format!("[[task]]\nname = \"case-{number}\"\nrequest = \"{request}\"\n");
    let tasks: String = cases.iter().enumerate().map(|(number, (request, _))| task(number, request)).collect();

    let [(project, component), (_, in_another_folder)] = [project(), project()].map(|project| {
        plugin(project.path(), &["build"]).success();
        let component = std::fs::read(project.path().join("plugin.wasm")).unwrap();
        (project, component)
    });
    assert!(component == in_another_folder, "the components differ");
    write(&project, "tasks.toml", &tasks);
    // Only the spinning goroutine needs more than 3 million.
    let tested = test_with_fuel(&project, 10_000_000);
    for (number, (request, cause)) in cases.into_iter().enumerate() {
        let report = tested.out.split(&format!("case-{number}")).nth(1).and_then(|rest| rest.split("case-").next());
        assert!(report.is_some_and(|report| report.contains(cause)), "{request}: {tested:#?}");
    }
    assert!(!tested.out.contains("TWO RESULTS"), "{tested:#?}");
    assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    // Garbage collection during chain reads needs about 115 million.
    let call = format!("[[task.call]]\nto = \"0x{:040x}\"\ndata = \"0x01\"\nreturns = \"{}\"\n", 1, "x".repeat(60_000));
    write(&project, "tasks.toml", &format!("[[task]]\nname = \"collect\"\nrequest = \"collect\"\n{call}"));
    let tested = test_with_fuel(&project, 1_000_000_000);
    assert!(tested.out.contains(answered) && !tested.out.contains("TWO RESULTS"), "{tested:#?}");
}
