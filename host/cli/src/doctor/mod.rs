//! `eigenshift doctor`: check everything that a node needs, and suggest fixes.

mod report;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use eigenshift_env::files::{create_private, file_io_error};
use eigenshift_service::{config, doctor};

use crate::check::plugin_host;
use crate::client::NodeArgs;
use crate::{CliError, say};

#[derive(Args, Debug)]
pub struct DoctorArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Also write diagnostics to this new file: the findings, the configuration, and the running node's status and logs. It
    /// contains no keys, passwords or access keys.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// Shows the findings at the end of `avs join`, which they do not fail. `program` is this one, as the node's user. Blocks.
pub fn run_after_join(mut program: Command, config: &Path) {
    println!("Checking the node, as `eigenshift doctor` does:");
    let status = program.args(["doctor", "--config"]).arg(config).stdin(Stdio::null()).stderr(Stdio::null()).status();
    if status.is_ok_and(|status| status.success()) {
        println!("No check has failed.");
    } else {
        println!("Apply the fixes above, and check again: eigenshift doctor --config {}", config.display());
    }
}

pub async fn run(args: &DoctorArgs) -> Result<(), CliError> {
    let path = &args.node.config;
    let config = config::read(path)?;
    let report = doctor::examine(path, &config, plugin_host, say).await?;
    if let Some(to) = &args.report {
        let text = report::collect(path, config, &report.text).await;
        create_private(to, &text).map_err(|error| file_io_error(to, &error))?;
        say(&format!("{} contains the report: review it before you share it", to.display()));
    }
    match report.failures {
        0 => Ok(()),
        count => Err(CliError::ChecksFailed { count }),
    }
}
