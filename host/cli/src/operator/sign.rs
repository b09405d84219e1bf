//! `eigenshift operator sign`: everything that a joining node needs from the operator's wallet.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use eigenshift_config::FromText;
use eigenshift_env::Env;
use eigenshift_service::keys;
use eigenshift_service::wallet::{Account, Cast, Options, Plan};
use eigenshift_team::known_registry;
use eigenshift_types::Amount;
use tokio::task::block_in_place;

use crate::keys::PasswordArgs;
use crate::{CliError, confirm, say};

#[derive(Args, Debug)]
pub struct SignArgs {
    /// The wallet.json that `eigenshift avs join` has written.
    file: PathBuf,
    /// JSON-RPC endpoint of the AVS's chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
    /// JSON-RPC endpoint of the chain where operators register with EigenLayer. [default: --rpc]
    #[arg(long, value_name = "URL")]
    source_rpc: Option<String>,
    /// Key file of the operator's account.
    #[arg(long, value_name = "FILE", required_unless_present = "cast", conflicts_with = "cast")]
    key: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
    /// Top the sender up to this balance. [default: 0.05 ether, once, if the node sends transactions]
    #[arg(long, value_name = "AMOUNT", value_parser = Amount::from_text)]
    fund: Option<Amount>,
    /// Sign and send without a prompt.
    #[arg(long)]
    yes: bool,
    /// Flags after -- such as --ledger select a wallet of Foundry's cast, which then signs instead of a key file.
    #[arg(last = true, value_name = "CAST_WALLET_FLAGS")]
    cast: Vec<String>,
}

pub(super) async fn run(args: SignArgs) -> Result<(), CliError> {
    let account = match &args.key {
        Some(path) => Account::Key(Arc::new(block_in_place(|| keys::account(path, args.password.source()))?)),
        None => Account::Cast(Cast(args.cast)),
    };
    let options =
        Options { rpc: args.rpc, source_rpc: args.source_rpc, account, fund: args.fund, known_registry, progress: say };
    let plan = Plan::read(&Env::real(), &args.file, options).await?;
    for (label, text) in plan.rows() {
        println!("{label:<16} {text}");
    }
    if !plan.is_done() {
        confirm::ask("Sign and send this?", args.yes)?;
    }
    let signature = plan.run(&args.file).await?;
    println!("{:<16} {signature}", "signature");
    println!("If the node is on another machine, paste the signature into `eigenshift avs join` there.");
    Ok(())
}
