//! The arguments that the team commands share.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use eigenshift_chain::RpcUrl;
use eigenshift_env::Env;
use eigenshift_service::keys;
use eigenshift_team::{Delivery, Team};

use crate::CliError;
use crate::keys::PasswordArgs;

#[derive(Args, Debug)]
pub(super) struct TeamArgs {
    /// The launch file.
    #[arg(value_name = "LAUNCH_FILE")]
    pub(super) file: PathBuf,
    /// JSON-RPC endpoint of the AVS's chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
    /// JSON-RPC endpoint of the chain where operators register with EigenLayer. [default: --rpc]
    #[arg(long, value_name = "URL")]
    source_rpc: Option<String>,
}

impl TeamArgs {
    pub(super) async fn connect(&self) -> Result<Team, CliError> {
        // Parsed here, because clap would repeat an invalid URL, which may hold an access key.
        let rpc: RpcUrl = self.rpc.parse()?;
        let source_rpc: Option<RpcUrl> = self.source_rpc.as_deref().map(str::parse).transpose()?;
        Ok(Team::connect(&Env::real(), &self.file, &rpc, source_rpc.as_ref(), crate::say).await?)
    }
}

/// For the commands that also look at mirrors.
#[derive(Args, Debug)]
pub(super) struct TeamWithMirrorsArgs {
    #[command(flatten)]
    team: TeamArgs,
    /// JSON-RPC endpoint of a chain with a mirror. May be repeated. A mirror without one counts as unfinished.
    #[arg(long, value_name = "URL")]
    mirror_rpc: Vec<String>,
}

impl TeamWithMirrorsArgs {
    pub(super) async fn connect(&self) -> Result<Team, CliError> {
        let mirror_rpcs = self.mirror_rpc.iter().map(|url| url.parse()).collect::<Result<_, _>>()?;
        Ok(Team { mirror_rpcs, ..self.team.connect().await? })
    }
}

/// Without any of these, a command prints `cast send` lines.
#[derive(Args, Debug)]
pub(super) struct DeliveryArgs {
    /// Send the transactions with this key of the owner: a key file, or 64 hexadecimal digits.
    #[arg(long, value_name = "FILE", conflicts_with = "safe")]
    key: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
    /// Write the transactions to this file, as a batch for Safe's Transaction Builder.
    #[arg(long, value_name = "FILE")]
    safe: Option<PathBuf>,
    /// Check everything and list the transactions, but send and write nothing.
    #[arg(long)]
    dry_run: bool,
}

impl DeliveryArgs {
    /// Returns the password options for another key. `--password-file` belongs to `--key`, if there is one.
    pub(super) fn password_of(&self, other: &Path) -> PasswordArgs {
        if self.key.as_deref().is_none_or(|key| key == other) { self.password.clone() } else { PasswordArgs::default() }
    }

    pub(super) fn open(&self) -> Result<Delivery, CliError> {
        Ok(match (&self.key, &self.safe) {
            _ if self.dry_run => Delivery::DryRun,
            (Some(key), _) => {
                Delivery::Key(Arc::new(tokio::task::block_in_place(|| keys::account(key, self.password.source()))?))
            }
            (None, Some(batch)) => Delivery::Safe(batch.clone()),
            (None, None) => Delivery::Wallet,
        })
    }
}
