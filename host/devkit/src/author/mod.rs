//! `eigenshift plugin new|build|test|inspect`: the commands for plugin authors.
//!
//! - `new` creates a project from the files in `template`. `project` finds a project's files, and `build` builds them.
//!   `defaults` writes safe values into its manifest. `ruint` pins the version of that crate for a project in Rust.
//!   `update` renews its SDK and Solidity library.
//! - `bindings` generates code from a compiled contract. `library` writes the Solidity library. `contract` deploys
//!   the project's contract, and asks it the questions of `tasks.toml`. `gas` has the rules of the launch's chain.
//! - `test` compares the results of recorded tasks; `runner` runs the tasks. `tasks`, `anchor` and `exchange` read `tasks.toml`, and
//!   `record` writes results to it. `chain` and `hosts` replay the recorded data; `notes` collects missing entries, and `learned` the
//!   replies of a real chain and real hosts. `schema` formats payloads for display, and `sources` maps a crash to a source line.
//!   `observers` simulates the operators for a plugin that exports `observe`.
//! - `capture` runs tasks against a real chain and real hosts before they are tested. `transaction` finds the events of a real
//!   transaction, and `event` is their entry in `tasks.toml`. `secrets` keeps secrets out of that file, and `bytes` keeps it readable.
//!   `verdict` prints the results.
//! - `inspect` shows what a component may do. `lines` sets up the log. `error` has the errors with their codes.

mod anchor;
pub mod bindings;
mod build;
mod bytes;
mod capture;
mod chain;
pub(crate) mod contract;
pub mod defaults;
mod error;
mod event;
mod exchange;
pub(crate) mod gas;
mod hosts;
mod inspect;
mod learned;
mod library;
mod lines;
mod new;
mod notes;
mod observers;
pub mod project;
mod python;
mod record;
mod ruint;
mod runner;
mod schema;
mod secrets;
mod sources;
pub mod tasks;
mod template;
mod test;
mod transaction;
mod update;
mod verdict;

use clap::Subcommand;

pub use contract::{ArgumentError, encode_words};
pub use error::AuthorError;
pub use hosts::RecordedHosts;
pub use inspect::{InspectOptions, UnknownImport, parse_import, show_component};
pub use lines::{log, log_with};
pub use runner::{host, store};
pub use schema::{InputError, Schema, format_fields};
pub use secrets::{SecretArgs, SecretValues};
pub use sources::SourceLocator;

#[derive(Subcommand, Debug)]
pub enum AuthorCommand {
    /// Create a project for a new plugin. It builds as is, and squares numbers until you change it.
    New(new::NewArgs),
    /// Build a project into plugin.wasm, and show its permissions. Regenerates the bindings from the contract.
    Build(build::BuildArgs),
    /// Run each recorded task twice, and compare the results with the recorded ones, or between several versions.
    Test(Box<test::TestArgs>),
    /// Add the Solidity library to an existing Foundry or Hardhat project: the base contract AvsBase, and its test kit.
    Library(library::LibraryArgs),
    /// Bring a project's SDK and Solidity library to this program's release. Lists the changes, and never overwrites your edits.
    Update(update::UpdateArgs),
}

#[eigenshift_env::boxed]
pub async fn run(command: AuthorCommand) -> Result<(), crate::Error> {
    match command {
        AuthorCommand::New(args) => tokio::task::block_in_place(|| new::new(&args))?,
        AuthorCommand::Library(args) => tokio::task::block_in_place(|| library::install(&args))?,
        AuthorCommand::Update(args) => tokio::task::block_in_place(|| update::update(&args))?,
        AuthorCommand::Build(args) => tokio::task::block_in_place(|| build::build(&args))?,
        AuthorCommand::Test(args) => test::test(*args).await?,
    }
    Ok(())
}
