//! Run the walkthroughs of the documentation as a reader does, in an empty folder.

pub mod foundry;
pub mod lints;
pub mod localnet;
pub mod projects;
mod script;
pub mod templates;
pub mod tutorial;

use std::ffi::OsString;

use anyhow::{Context, Result, anyhow, ensure};
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::workspace::{self, Workspace};

use self::script::script;
use crate::suite::Suite;

/// The pages whose commands are all run.
const PAGES: [&str; 14] = [
    "plugins/templates/incredible-squaring/rust/README.md",
    "plugins/templates/squares/README.md",
    "plugins/templates/incredible-squaring/typescript/README.md",
    "plugins/templates/incredible-squaring/python/README.md",
    "plugins/templates/incredible-squaring/go/README.md",
    "plugins/templates/median-weather/README.md",
    "plugins/templates/weather/README.md",
    "plugins/templates/scores/README.md",
    "plugins/templates/paid/README.md",
    "plugins/templates/keeper/README.md",
    "plugins/points/README.md",
    "docs/teams/write-a-plugin.md",
    "docs/teams/existing-code.md",
    "plugins/classifier/README.md",
];

/// Shell code for what a reader of the operator guides does besides running the commands: keeping a chain and nodes running in separate
/// terminals.
const TERMINALS: &str = r#"
# The clone has a target folder of its own.
unset CARGO_TARGET_DIR
declare -A nodes
trap 'kill $(jobs -p); wait' EXIT
answers() { (exec 3<> "/dev/tcp/127.0.0.1/$1"; printf "$2" >&3; head -1 <&3 | grep -q "$3") 2> /dev/null; }
# await PORT REQUEST ANSWER LOG
await() {
    for _ in $(seq 600); do if answers "$1" "$2" "$3"; then return; fi; sleep 0.1; done
    cat "$4"
    return 1
}
# The tests have built the program already, and have run its demo.
cargo() { [ "$1" = build ] || [ "$1 ${2:-}" = "xtask demo" ] || command cargo "$@"; }
anvil() {
    "$("$XTASK" anvil | tail -1)" "$@" > "$logs/chain" &
    await 8545 'GET / HTTP/1.0\r\n\r\n' HTTP "$logs/chain"
}
eigenshift() {
    if [ "$1" = demo ]; then return; fi
    # The other operators of the configuration do not run yet, and the doctor says so.
    if [ "$1" = doctor ]; then
        if command eigenshift doctor > "$logs/doctor"; then return 1; fi
        cat "$logs/doctor"
        [ "$(grep -c BAD "$logs/doctor")" = 1 ] && grep "BAD .*does not respond" "$logs/doctor"
        return
    fi
    # In a cluster of one, nobody else can take over, and there may be no task with the number on the page.
    case "$*" in "cluster rotate"* | "task verify"*) command eigenshift "$@" || [ $? = 1 ]; return ;; esac
    if [ "$1" != run ]; then command eigenshift "$@"; return; fi
    local config=$3 log="$logs/${3//\//-}.log"
    if [ -n "${nodes[$config]:-}" ]; then kill "${nodes[$config]}"; wait "${nodes[$config]}"; fi
    (exec eigenshift "$@" > "$log" 2>&1) &
    nodes[$config]=$!
    await "$(sed -n 's/^http = ".*:\([0-9]*\)".*/\1/p' "$config")" 'GET /readyz HTTP/1.0\r\n\r\n' ' 200 ' "$log"
}
logs=$PWD
"#;

const CHAIN: &str = "anvil --hardfork prague --block-time 1";

/// Prepares what the operator guides expect in the folder: the AVS team's files, the keys, and registered contracts.
const READY: &str = r#"
(cd eigenshift && command eigenshift devnet)
cp eigenshift/plugins/target/components/price-oracle.{wasm,avs.toml} .
for kind in key bls; do install -m 600 "eigenshift/examples/price-oracle/keys/operator-1.$kind" "operator.$kind"; done
export EIGENSHIFT_PASSWORD=secret
"#;

/// Registers the operator again. It was registered before the guides began, and has left the AVS by their end.
const REGISTER_AGAIN: &str = "eigenshift operator register | grep 'done in transaction'";

/// Makes a plugin overflow its stack. Unlike a panic, that trap does not report its own source location.
const CRASH: &str = r#"
eigenshift plugin new my-avs --lang rust --template plain
cd my-avs
sed -i 's/= task.request.numberToBeSquared;/= deep(task.request.numberToBeSquared);/' src/lib.rs
cat >> src/lib.rs <<'END_OF_FILE'
#[inline(never)]
fn deep(number: eigenshift_guest::U256) -> eigenshift_guest::U256 {
    let words = std::hint::black_box([number; 64]);
    deep(number.wrapping_add(words[1])).wrapping_add(words[2])
}
END_OF_FILE
eigenshift plugin build
if eigenshift plugin test > output.log 2>&1; then exit 1; fi
cat output.log
grep -q "plugin-trap.*, at src/lib.rs:[0-9]" output.log
grep -q "^    at .*(src/lib.rs:[0-9]" output.log
"#;

/// Puts the secret for the plugin of the guide into a separate file.
const SECRET: &str = r#"
sed -i '/^\[secrets\]/d; /^api-key/d' tasks.toml
echo "from a file" > key
eigenshift dev --recorded --tasks 1 --secret api-key=key
"#;

/// Checks that the node's log and its audit trail say why the plugin version is active.
const EXPLAINED: &str = r#"
grep -q 'is active: the cluster began with it' "$logs/eigenshift.toml.log"
grep -rq '"why":"the cluster began with it"' data/audit
"#;

/// Runs the pages for plugin authors with the `eigenshift` that the tests built, and checks that a crash reports its source line.
pub fn run(workspace: &Workspace) -> Result<()> {
    guests::build(workspace)?;
    Suite::build(workspace)?;
    // Most of their tools use one core.
    std::thread::scope(|scope| {
        let libraries = scope.spawn(|| projects::test_with_libraries(workspace));
        let pages = write_plugins(workspace);
        libraries.join().map_err(|_| anyhow!("the thread for libraries panicked"))?.and(pages)
    })
}

/// Runs the pages that start a chain and nodes.
pub fn operators(workspace: &Workspace) -> Result<()> {
    guests::build(workspace)?;
    Suite::build(workspace)?;
    let _ports = eigenshift_testing::process::default_ports();
    operate(workspace)
}

/// Runs the pages for plugin authors.
fn write_plugins(workspace: &Workspace) -> Result<()> {
    for page in PAGES {
        let script = script(&read(workspace, page)?);
        ensure!(!script.is_empty(), "{page} has no commands");
        let more = if page == "docs/teams/write-a-plugin.md" { SECRET } else { "" };
        run_script(workspace, &format!("the commands of {page}"), &format!("{script}{more}"))?;
    }
    run_script(workspace, "the line of a crash", CRASH)
}

/// Reads a page, and reports that its commands are next.
fn read(workspace: &Workspace, page: &str) -> Result<String> {
    println!("following {page}");
    std::fs::read_to_string(workspace.root.join(page)).with_context(|| format!("cannot read {page}"))
}

/// Runs the pages for operators: first four nodes in a clone of the repository, then a single node in a separate folder.
fn operate(workspace: &Workspace) -> Result<()> {
    let example = read(workspace, "examples/price-oracle/README.md")?;
    let commands = script(&example).replace("\"$(cargo xtask anvil)\"", "anvil");
    let clean = "rm -rf examples/price-oracle/data/operator-*";
    // A running node would create files while its folder is being deleted.
    // Exit codes are ignored: nodes that all stop at once may be unable to hand over their work.
    let stop = r#"kill "${nodes[@]}"; wait "${nodes[@]}" || true"#;
    let script_of_four = format!("{TERMINALS}\ncd eigenshift\n{clean}\n{commands}\n{stop}\n{clean}");
    run_script(workspace, "the commands of examples/price-oracle", &script_of_four)?;

    let configure = read(workspace, "docs/how-to/configure-by-hand.md")?;
    let risks = read(workspace, "docs/operators/risks.md")?;
    let routine = read(workspace, "docs/operators/operate.md")?;
    let register = read(workspace, "docs/how-to/register-by-hand.md")?;
    let parts = [
        section(&configure, "## Write the configuration", "## Try the cluster")?,
        risks.as_str(),
        section(&routine, "## Start", "### Approve a version")?,
        section(&configure, "## Try the cluster", "## Remove the operator's key")?,
    ];
    let run = parts.map(script).concat();
    let register = script(section(&register, "## Create keys", "## With EigenLayer's middleware")?);
    run_script(
        workspace,
        "the commands of the operators' pages",
        &format!("{TERMINALS}\n{CHAIN}\n{READY}\n{run}\n{register}\n{REGISTER_AGAIN}\n{EXPLAINED}"),
    )
}

/// The part of a page from one heading to another.
fn section<'a>(text: &'a str, from: &str, to: &str) -> Result<&'a str> {
    let (_, rest) = text.split_once(from).with_context(|| format!("no heading \"{from}\""))?;
    Ok(rest.split_once(to).with_context(|| format!("no heading \"{to}\""))?.0)
}

/// Runs a script in an empty folder.
fn run_script(workspace: &Workspace, what: &str, script: &str) -> Result<()> {
    run_script_in(workspace, "page", what, script).map(drop)
}

/// Runs a script in the empty folder `name`, and returns its output. Scripts with different names can run at the same time.
fn run_script_in(workspace: &Workspace, name: &str, what: &str, script: &str) -> Result<String> {
    let folder = workspace.root.join(format!("target/xtask/walkthrough-{name}"));
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&folder)?;
    // Readers start in the folder that contains their clone of the repository.
    std::os::unix::fs::symlink(&workspace.root, folder.join("eigenshift"))?;
    let mut bash = workspace.child("bash", &folder);
    bash.args(["-euo", "pipefail", "-c", &format!("exec 2>&1\n{script}")]).env("PATH", path_with_binary(workspace)?);
    // `cargo xtask` would wait while a background stage builds.
    bash.env("XTASK", format!("/proc/{}/exe", std::process::id()));
    // Share one target folder, because the projects need the same crates.
    bash.env("CARGO_TARGET_DIR", workspace.root.join("target/xtask/walkthrough-crates"));
    let output = workspace::run_quietly(&mut bash, what)?;
    script::check_output(&output).with_context(|| what.to_owned())?;
    // A project's packages take hundreds of megabytes.
    std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    Ok(output)
}

/// `PATH` with the folder of the built `eigenshift` in front.
fn path_with_binary(workspace: &Workspace) -> Result<OsString> {
    let built = workspace.target().join("debug");
    ensure!(built.join("eigenshift").is_file(), "{} has no eigenshift: the tests left none", built.display());
    let others = std::env::var_os("PATH").unwrap_or_default();
    Ok(std::env::join_paths(std::iter::once(built).chain(std::env::split_paths(&others)))?)
}
