//! `eigenshift config`: validate a configuration without starting the node.

use std::error::Error;

use clap::Subcommand;
use eigenshift_devkit::author;
use eigenshift_env::Env;
use eigenshift_plugin::Host;
use eigenshift_service::check::{self, Problems};

use crate::client::NodeArgs;
use crate::{CliError, say};

#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// Check the configuration and all files that it references. Starts nothing and changes nothing.
    Check(NodeArgs),
}

/// Checks share the cache of compiled plugins with the commands for plugin authors.
pub fn plugin_host(env: &Env) -> Result<Host, Box<dyn Error>> {
    Ok(author::host(env)?)
}

/// Blocks.
pub fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let ConfigCommand::Check(NodeArgs { config: path }) = command;
    let Problems { errors, warnings } = check::configuration(path, plugin_host)?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if errors.is_empty() {
        say("The configuration is valid.");
        return Ok(());
    }
    Err(CliError::InvalidConfig(errors))
}
