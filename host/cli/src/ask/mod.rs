//! `eigenshift ask`: ask a contract on `AvsBase` a question, pay its fee, and print the answer.
//!
//! - `pay` quotes and sends the question, unless `earlier` has a record of it. `wait` follows it to its end.
//! - `call` encodes the call and decodes the answer. `cluster` judges what the members report.
//! - `avs` reads the contract, and formats the commands that the others suggest.
//!
//! Members supply types and causes, but never the answer.

mod avs;
mod call;
mod cluster;
mod earlier;
mod error;
mod pay;
mod wait;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_config::{FromText, number_parser};
use eigenshift_service::{keys, transactions};
use eigenshift_types::{Amount, B256};
use tokio::task::block_in_place;

use self::avs::Avs;
use self::call::Call;
pub(crate) use self::cluster::schema;
use self::earlier::Record;
pub(crate) use self::error::AskingError;
use crate::keys::PasswordArgs;
use crate::plugin::Members;
use crate::{CliError, confirm, join};

#[derive(Args, Debug)]
pub struct AskArgs {
    /// One value for each field of the request, such as 12, -5, true, Berlin, 0x01, "[1,2]" or "(1,true)". Write `--` before
    /// text that starts with a hyphen.
    #[arg(value_name = "ARG", allow_negative_numbers = true)]
    arguments: Vec<String>,
    /// The AVS's descriptor, a file or an https URL.
    #[arg(long = "for", value_name = "DESCRIPTOR")]
    descriptor: String,
    /// JSON-RPC endpoint of the AVS's chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
    /// Pay with this key: a key file, or a file with 64 hexadecimal digits. [default: print a `cast send` line]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
    /// The function that asks. Give its signature, such as "ask(uint256,address)", unless it takes the request's fields.
    #[arg(long, value_name = "NAME|SIGNATURE", default_value = "ask")]
    call: String,
    /// Send this amount, such as "0.01 ether". [default: the fee that the contract quotes, and a quarter more]
    #[arg(long, value_name = "AMOUNT")]
    value: Option<Amount>,
    /// Send nothing, and wait for the answer to the question in this transaction.
    #[arg(long, value_name = "HASH", value_parser = B256::from_text, conflicts_with_all = ["arguments", "value", "again"])]
    tx: Option<B256>,
    /// Stop waiting after this many seconds. The question stays open.
    #[arg(long, value_name = "SECONDS", default_value = "1800", value_parser = number_parser::<u64>(1, Some(604_800)))]
    timeout: u64,
    /// Pay for a new question, even if the account's same question is still open.
    #[arg(long)]
    again: bool,
    /// Ask even if the operators seem unable to answer.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub async fn run(args: AskArgs) -> Result<(), CliError> {
    let descriptor = join::read_descriptor(&args.descriptor).await?;
    let avs = Avs::connect(descriptor, &args.descriptor, &args.rpc).await?;
    let replies = Members::of(&avs.descriptor).ask().await;
    let schema = schema(&replies, avs.schema_hash);
    let tx = match args.tx {
        Some(tx) if avs.has_transaction(tx).await.map_err(AskingError::Chain)? => tx,
        Some(tx) => return Err(AskingError::UnknownTransaction(tx).into()),
        None => {
            if !args.force {
                cluster::check(&avs, &replies)?;
            }
            let call = Call::new(&args.call, schema.as_ref(), &args.arguments)?;
            let Some(tx) = ask(&args, &avs, &call).await? else { return Ok(()) };
            tx
        }
    };
    let outcome = wait::for_answer(&avs, tx, Duration::from_secs(args.timeout)).await;
    if let Ok(response) = &outcome {
        println!("{}", call::format_answer(schema.as_ref(), response));
    }
    // Only the chain ends a question: one that the members have closed can still be answered.
    if matches!(outcome, Ok(_) | Err(AskingError::NotAsked(_) | AskingError::Expired { .. })) {
        earlier::forget(tx);
    }
    outcome?;
    Ok(())
}

/// Returns the transaction with the question. None if the user must send it.
async fn ask(args: &AskArgs, avs: &Avs, call: &Call) -> Result<Option<B256>, CliError> {
    let mut request = TransactionRequest::call(avs.contract(), call.data.clone());
    let Some(key) = &args.key else {
        request.value = pay::quote(avs, pay::ANYBODY, call, args.value).await?;
        println!("{}", avs.cast_command(&request));
        eprintln!(
            "Nothing is sent yet. Add --key FILE, or set ETH_RPC_URL, and send this with your wallet. Then wait with:\n{}",
            avs.resume_command("HASH")
        );
        return Ok(None);
    };
    let wallet = block_in_place(|| keys::account(key, args.password.source()))?;
    let account = wallet.address();
    let progress = |text: &str| eprintln!("{text}");
    transactions::wait_for_pending(&avs.env, &avs.chain, account, progress).await.map_err(AskingError::Pending)?;
    // Read before the record: if another run asks in the meantime, both use this nonce, and only one pays.
    let nonce = avs.chain.transaction_count(account).await.map_err(AskingError::Chain)?;
    let record = Record::of(avs, account, &call.data);
    if !args.again
        && let Some(tx) = record.resume(avs).await.map_err(AskingError::Search)?
    {
        return Ok(Some(tx));
    }
    request.value = pay::quote(avs, account, call, args.value).await?;
    let offer = pay::offer(avs, account, call, request).await?;
    confirm::ask("Send this question?", args.yes)?;
    // Keep the record of a run that has asked during the prompt.
    if !args.again
        && let Some(tx) = record.resume(avs).await.map_err(AskingError::Search)?
    {
        return Ok(Some(tx));
    }
    Ok(Some(pay::send(avs, &wallet, call, &offer, nonce, &record).await?))
}
