//! `eigenshift operator authorize`: the join authorization, a file that an operator signs in a wallet so that its node can join the
//! cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_service::authorize::{add_signature, read_configured, write_draft};
use eigenshift_types::Join;

use crate::CliError;
use crate::client::AvsArgs;

#[derive(Args, Debug)]
pub struct AuthorizeArgs {
    /// The join authorization file: EIP-712 typed data as JSON. Set `operator-join` to this path.
    file: PathBuf,
    /// Verify the wallet's signature, and add it to the file. Without this flag, the command writes a new join authorization.
    #[arg(long, value_name = "HEX")]
    signature: Option<String>,
    /// Write the join authorization of the bootstrap node.
    #[arg(long, conflicts_with = "signature")]
    bootstrap: bool,
    #[command(flatten)]
    avs: AvsArgs,
}

pub async fn run(args: AuthorizeArgs) -> Result<(), CliError> {
    let (node, id) = args.avs.connect()?;
    let avs = node.section(&id)?;
    let path = &args.file;
    let Some(signature) = args.signature else {
        print_instructions(path, &write_draft(&node.config.node, avs, path, args.bootstrap).await?, "");
        return Ok(());
    };
    let authorization = add_signature(avs, path, &signature).await?;
    let is_configured = read_configured(avs).is_ok_and(|configured| configured == Some(authorization));
    let name = path.display();
    println!("{name} is signed: {}start the node", if is_configured { "" } else { "name it in `operator-join`, and " });
    Ok(())
}

/// Prints how to sign the file. `flags` are appended to the command that adds the signature.
pub fn print_instructions(path: &Path, join: &Join, flags: &str) {
    let name = path.display();
    let bytes = join.signing_bytes();
    println!("cluster       {}\nnode          {} and {}", join.cluster_id, join.raft_url, join.http_url);
    println!("domain hash   0x{}\nmessage hash  0x{}", hex::encode(&bytes[2..34]), hex::encode(&bytes[34..]));
    println!("signing hash  {}\n\nSign {name} with {}, and add the signature:", join.signing_hash(), join.operator);
    println!(
        "  cast wallet sign --data --from-file {name} --ledger\n  eigenshift operator authorize {name}{flags} --signature 0x..."
    );
    println!("With an operator set or the middleware, the operator's admin or its --join-signer may sign instead.");
    println!("On a Ledger, enable \"Blind signing\" in the settings of the Ethereum app first.");
    println!("With a Trezor, connect it to a browser wallet, and replace --ledger with --browser.");
}
