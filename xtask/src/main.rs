//! Set up, show, test and measure the project: `cargo xtask setup|demo|lint|test|search|bench|docs`.
//!
//! # Layout
//! - `stages`: the checks of `lint` and `test`, and their record. `search`: the searches, which have a time budget.
//! - `suite`: builds and runs the workspace's tests. `checks`: formatting, lints, licences. `endurance`: four tests at length.
//! - `languages`: builds the plugins in Go, TypeScript and Python. `go`: lints and tests all Go code.
//!   `go_bindings`: generates the Go SDK's bindings. `demo_plugin`: keeps the demo's plugin built with the sources.
//! - `docs`: writes and checks the documentation. `walkthroughs`: runs its commands.
//! - `fuzz`: runs the fuzz targets, for seconds or for hours. `sim`: runs the simulator.
//! - `chaos`: runs real nodes in network namespaces, with faults.
//! - `geth`: builds geth, and tests and measures real nodes on it.
//! - `contracts`: compiles the Solidity contracts.
//! - `bench`: runs the benchmarks. `node` measures a node alone, `mcl` the library that the curve arithmetic is compared with, and `scale`
//!   draws how costs grow with the number of operators. `peers` compares EigenShift with a central aggregator and etcd.
//! - `installed`: installs the program as a user would, and tries it. `package` builds packages, and `packaged` tries them.
//! - `machine_code`: checks each crate's share of the release build against its budget.
//! - `macos`: type-checks the program for macOS.
//! - `page`: opens a node's page in a browser, and checks metrics, dashboard and alerts.
//! - `openapi`: checks a real node against its OpenAPI documents.
//! - `shipping`: runs the tests that need a real OCI registry.
//! - `releases`: compares this checkout with earlier releases. `update`: updates the lock files.
//!
//! # Guarantees
//! - Each command sets up what it needs, says what it installs, and installs it once.
//! - A missing tool is named with its remedy, before anything is built.
//! - A stage that lacks git history or an advisory database is skipped, and never counts as passed.
//!
//! # Not here
//! Anything that a node needs at run time. Installing tools and building the Rust plugins: `eigenshift_testing::setup`.

mod bench;
mod chaos;
mod checks;
mod contracts;
mod demo_plugin;
#[cfg(test)]
mod dependencies;
mod docs;
mod endurance;
mod forge;
mod fuzz;
mod geth;
mod go;
mod go_bindings;
mod installed;
mod languages;
mod machine_code;
mod macos;
mod mcl;
mod node;
mod openapi;
mod package;
mod packaged;
mod page;
mod parallel;
mod peers;
mod releases;
mod scale;
mod search;
mod shipping;
mod sim;
mod stages;
mod suite;
mod update;
mod walkthroughs;

use std::process::{ExitCode, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use clap::builder::PossibleValuesParser;
use eigenshift_testing::releases::{RELEASES, Release};
use eigenshift_testing::setup::workspace::{self, Failed, Workspace};
use eigenshift_testing::setup::{chain_tools, eigenlayer, guests, progress};

use crate::package::Processor;
use crate::stages::needs::Need;

const AFTER_HELP: &str = "\
Downloads go to the folder `eigenshift` in your cache folder. You may delete it.
With EIGENSHIFT_NO_RUSTUP=1 or RUSTUP_AUTO_INSTALL=0, rustup installs nothing: a missing WebAssembly standard library comes from Debian.";

/// Set up, show, test and measure EigenShift
#[derive(Parser)]
#[command(bin_name = "cargo xtask", after_help = AFTER_HELP)]
enum Command {
    /// Run the unit and integration tests; with options, the other checks
    Test(stages::TestArgs),
    /// Check the format of the Rust code, and run clippy
    Lint,
    /// Search for faults for some time: simulator seeds, planted bugs, property tests, fuzzing and network faults
    Search(search::SearchArgs),
    #[command(hide = true)]
    Worker(stages::run::WorkerArgs),
    /// Run the demo; `cargo xtask demo -- --help` lists its options
    Demo {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build the Rust plugins. Tests do this on first use
    Setup {
        /// Also install anvil, cast and solc
        #[arg(long)]
        anvil: bool,
    },
    /// Run benchmarks, and print one figure on each line
    Bench(bench::BenchArgs),
    /// Run the long forms of four tests, for minutes
    Endurance(endurance::EnduranceArgs),
    /// Compare the ledger with that of the previous release, and run its nodes beside new ones
    Mixed,
    /// Simulate clusters with faults, one for each seed
    Sim(sim::Options),
    /// Run four nodes in network namespaces, inject faults from a seed, and check the answers on chain; needs root
    Chaos(chaos::Options),
    /// Fuzz the targets of testing/fuzz/libfuzzer
    Fuzz {
        /// [TARGET] [SECONDS] fuzzes one target or each, by default for 600 seconds; TARGET FILE runs one input
        #[arg(num_args = ..=2)]
        arguments: Vec<String>,
    },
    /// Build, test and run the projects that the previous release has created
    Projects,
    /// Install the program from this clone's last commit, and run its demo in an empty folder
    Installed,
    /// Build the release program, and compare each crate's optimized machine code with its budget
    MachineCode,
    /// Build an archive, a Debian package and a container image into target/packages
    Package {
        /// Build for 64-bit Arm
        #[arg(long)]
        arm64: bool,
    },
    /// Try these packages in a fresh Debian system and in a container; needs root
    Packaged,
    /// Take the screenshot of a node's page for the README
    Page,
    /// Run `bench scale`, and draw its figures for docs/benchmarks.md
    Scale,
    /// Run `bench peers`, and draw its figures for docs/benchmarks.md; needs Go 1.26. `--baseline PATH` adds an earlier release.
    /// `cargo xtask peers -- -help` lists its flags
    Peers {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        flags: Vec<String>,
    },
    /// Build the plugins into plugins/target/components
    Guests {
        /// Also those in Go, TypeScript and Python; needs Go 1.25, Node.js 20 and Python 3.11 with venv
        #[arg(long)]
        all_languages: bool,
    },
    /// Build the demo's plugin, and store it with the sources
    DemoPlugin,
    /// Write what a new release stores, sends and offers into testing/releases
    Freeze {
        #[arg(value_parser = PossibleValuesParser::new(RELEASES.map(|release| release.version)))]
        release: String,
    },
    /// Update the lock files of Cargo, npm and Go
    Update,
    /// Print the path of anvil, the local chain; install it if it is missing
    Anvil,
    /// Print the path of a file with EigenLayer's contracts, for tests; create it if it is missing
    Eigenlayer,
    /// Compile the Solidity contracts, and write their artifacts
    Contracts,
    /// Write the Go SDK's bindings from the WIT files; needs gofmt
    GoBindings {
        /// Compare them instead
        #[arg(long)]
        check: bool,
    },
    /// Write the JSON schema of avs.toml
    Schema,
    /// Write the committed generated files of docs/reference
    Docs {
        /// Compare them instead, check all links, and build the book
        #[arg(long)]
        check: bool,
    },
}

fn main() -> ExitCode {
    let command = Command::parse();
    progress::start_reporting();
    match Workspace::find().and_then(|workspace| run(&workspace, command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            // Scripts check the demo's own exit code.
            error.downcast_ref::<Failed>().map_or(ExitCode::FAILURE, |failed| ExitCode::from(failed.code))
        }
    }
}

fn run(workspace: &Workspace, command: Command) -> Result<()> {
    // `setup` and `anvil` are not listed: the walkthroughs run them while a test run holds the lock.
    let uses_scratch_folders = matches!(
        command,
        Command::Page
            | Command::Freeze { .. }
            | Command::Contracts
            | Command::Package { .. }
            | Command::Guests { all_languages: true }
            | Command::Sim(sim::Options { planted: true, .. })
    );
    let _lock = uses_scratch_folders.then(|| stages::exclusive(workspace)).transpose()?;
    match command {
        Command::Test(arguments) => stages::test(workspace, &arguments),
        Command::Lint => stages::lint(workspace),
        Command::Search(arguments) => search::command(workspace, &arguments),
        Command::Worker(arguments) => stages::run::worker(workspace, &arguments),
        Command::Demo { arguments } => demo(workspace, &arguments),
        Command::Setup { anvil } => {
            guests::build(workspace)?;
            if anvil { chain_tools::install(workspace).map(drop) } else { Ok(()) }
        }
        Command::Bench(arguments) => bench::command(workspace, &arguments),
        Command::Endurance(arguments) => endurance::command(workspace, &arguments),
        Command::Mixed => stages::named(workspace, "mixed"),
        Command::Sim(options) => sim::command(workspace, &options),
        Command::Chaos(options) => chaos::command(workspace, &options),
        Command::Fuzz { arguments } => fuzz::command(workspace, &arguments),
        Command::Projects => stages::named(workspace, "projects"),
        Command::Installed => installed::check(workspace),
        Command::MachineCode => node::build_release(workspace).map(drop),
        Command::Package { arm64 } => {
            package::write(workspace, if arm64 { Processor::Arm64 } else { Processor::NATIVE })
        }
        Command::Packaged => packaged::check(workspace),
        Command::Page => page::command(workspace),
        Command::Scale => scale::command(workspace),
        Command::Peers { flags } => peers::command(workspace, &flags),
        Command::Guests { all_languages } => {
            if all_languages {
                [Need::Go, Need::Node, Need::Python].into_iter().try_for_each(|need| need.provide(workspace))?;
            }
            guests::build(workspace)?;
            if all_languages { languages::build(workspace) } else { Ok(()) }
        }
        Command::DemoPlugin => demo_plugin::store(workspace),
        Command::Freeze { release } => {
            releases::freeze(workspace, Release::named(&release).context("unknown release")?)
        }
        Command::Update => update::command(workspace),
        // Scripts read these paths, so nothing else may go to standard output.
        Command::Anvil => chain_tools::install(workspace).map(|tools| println!("{}", tools.anvil.display())),
        Command::Eigenlayer => eigenlayer::contracts(workspace).map(|file| println!("{}", file.display())),
        Command::Contracts => contracts::write(workspace),
        Command::GoBindings { check } => go_bindings::run(workspace, check),
        Command::Schema => schema(workspace),
        Command::Docs { check: false } => docs::write(workspace),
        Command::Docs { check: true } => docs::stage(workspace).and_then(|()| docs::book(workspace)),
    }
}

/// Whether the demo's arguments choose anvil as the chain.
fn wants_anvil(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| argument == "--chain=anvil")
        || arguments.windows(2).any(|pair| matches!(pair, [option, value] if option == "--chain" && value == "anvil"))
}

fn demo(workspace: &Workspace, arguments: &[String]) -> Result<()> {
    let tools = if wants_anvil(arguments) { Some(chain_tools::install(workspace)?) } else { None };
    let mut demo = workspace.child(suite::build_binary(workspace, "eigenshift")?, &workspace.root);
    demo.arg("demo").args(arguments);
    if let Some(tools) = tools {
        demo.env("ANVIL", tools.anvil);
    }
    if arguments.iter().any(|argument| argument == "--eigenlayer") {
        demo.env("EIGENSHIFT_EIGENLAYER", eigenlayer::contracts(workspace)?);
    }
    workspace::run(&mut demo, "the demo")
}

/// Writes the JSON schema that editors use for `avs.toml`.
fn schema(workspace: &Workspace) -> Result<()> {
    let mut print = workspace.cargo(&workspace.root);
    print.args(["run", "--locked", "--package", "eigenshift-plugin", "--example", "schema"]);
    let output = print.stderr(Stdio::inherit()).output().context("cannot start cargo")?;
    ensure!(output.status.success(), "printing the schema failed");
    let path = workspace.root.join("wit/avs-toml.schema.json");
    let changed = workspace::write_if_changed(&path, &output.stdout)?;
    eprintln!("{} is {}", path.display(), if changed { "written" } else { "unchanged" });
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use eigenshift_testing::docs::markdown;

    use super::*;

    /// Returns the words after `cargo xtask` in all code spans and shell blocks.
    fn documented_commands() -> Vec<String> {
        let root = eigenshift_testing::root();
        let mut commands = Vec::new();
        for file in markdown::files(&root).unwrap() {
            let text = std::fs::read_to_string(root.join(file)).unwrap();
            let blocks = markdown::blocks(&text).into_iter().filter(|block| block.info == "sh");
            let lines = blocks.flat_map(|block| block.lines).map(str::to_owned);
            for line in lines.chain(markdown::spans(&text).into_iter().map(|(_, span)| span)) {
                let arguments = line.split_once("cargo xtask ").and_then(|(_, rest)| rest.split(['#', ')']).next());
                commands.extend(arguments.map(|arguments| arguments.trim().to_owned()));
            }
        }
        commands
    }

    #[test]
    fn every_command_in_the_documents_parses() {
        let commands = documented_commands();
        for expected in ["demo", "lint", "test", "test --all", "test --status", "anvil"] {
            assert!(commands.iter().any(|command| command == expected), "`cargo xtask {expected}` is not documented");
        }
        for command in commands {
            let Err(error) = Command::try_parse_from(["xtask"].into_iter().chain(command.split_whitespace())) else {
                continue;
            };
            let has_placeholder = command.split(' ').any(|word| word.chars().all(|letter| letter.is_ascii_uppercase()));
            let is_accepted = match error.kind() {
                // Prose may name a command without its arguments.
                ErrorKind::DisplayHelp | ErrorKind::MissingRequiredArgument => true,
                ErrorKind::InvalidValue | ErrorKind::ValueValidation => has_placeholder,
                _ => false,
            };
            assert!(is_accepted, "cargo xtask {command}: {error}");
        }
    }

    #[test]
    fn anvil_is_set_up_only_when_the_demo_is_told_to_use_it() {
        let wants = |line: &str| wants_anvil(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert!(wants("--tasks 3 --chain anvil"));
        assert!(wants("--chain=anvil"));
        assert!(!wants("--chain embedded"));
        assert!(!wants("--prices anvil"));
        assert!(!wants("--chain"));
    }
}
