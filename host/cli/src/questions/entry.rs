//! `eigenshift state`: fetch an entry of an AVS's shared map, with its proof.

use clap::{Args, Subcommand};
use eigenshift_engine::status::StateProof;
use eigenshift_service::replies::most_common;
use eigenshift_state::{MAX_KEY_BYTES, is_proof};
use eigenshift_types::{Address, B256, Bytes, U256};

use super::source::{QuestionSourceArgs, Source};
use crate::CliError;

#[derive(Subcommand, Debug)]
pub enum StateCommand {
    /// Print an entry of the shared map, and the Merkle proof that the contract's `stateContains` takes.
    Get(GetArgs),
}

#[derive(Args, Debug)]
pub struct GetArgs {
    /// An address, a decimal number, or the key's ABI encoding as 0x and hexadecimal digits.
    #[arg(value_parser = parse_key)]
    key: Bytes,
    #[command(flatten)]
    source: QuestionSourceArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("write an address, a decimal number, or 0x and 1 to {MAX_KEY_BYTES} bytes in hexadecimal")]
struct InvalidKey;

fn parse_key(text: &str) -> Result<Bytes, InvalidKey> {
    if !text.starts_with("0x") {
        let number = U256::from_str_radix(text, 10).ok().filter(|_| !text.is_empty()).ok_or(InvalidKey)?;
        return Ok(B256::from(number).into());
    }
    let key = text.parse().map_or_else(|_| text.parse().ok(), |address: Address| Some(address.into_word().into()));
    key.filter(|key: &Bytes| (1..=MAX_KEY_BYTES).contains(&key.len())).ok_or(InvalidKey)
}

pub async fn run(StateCommand::Get(args): StateCommand) -> Result<(), CliError> {
    let source = Source::open(&args.source).await?;
    let mut entries = Vec::new();
    let mut refusal = None;
    for (_, reply) in source.ask::<StateProof>(&format!("state/{}", args.key)).await {
        match reply {
            Ok(entry) if entry.key == args.key && is_proof(entry.root, &entry.key, &entry.value, &entry.proof) => {
                entries.push(entry);
            }
            Ok(_) => {}
            Err(error) => refusal = Some(error),
        }
    }
    // A member can invent a root with a matching proof, but the contract refuses that.
    let entry = most_common(&entries).ok_or_else(|| refusal.map_or(CliError::InvalidProof, CliError::Refused))?;
    if args.json {
        println!("{}", serde_json::to_string_pretty(entry).unwrap_or_default());
        return Ok(());
    }
    let proof: Vec<String> = entry.proof.iter().map(B256::to_string).collect();
    println!("root   {}, with the events before {}:{}", entry.root, entry.next_block, entry.next_log);
    println!("key    {}\nvalue  {}\nproof  [{}]", entry.key, entry.value, proof.join(","));
    let agreeing = entries.iter().filter(|other| *other == entry).count();
    if agreeing < source.members.len() {
        eprintln!("warning: only {agreeing} of {} members give this reply", source.members.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_numbers_are_abi_encoded_and_other_keys_stay_as_they_are() {
        let word = Bytes::from(B256::with_last_byte(10));
        for text in ["10", &Address::with_last_byte(10).to_string(), &word.to_string()] {
            assert_eq!(parse_key(text).unwrap(), word);
        }
        assert_eq!(parse_key("0x0a").unwrap()[..], [10]);
        for text in ["", "0x", "0xa", "-1", "alice", &format!("0x{}", "00".repeat(257))] {
            assert!(parse_key(text).is_err(), "{text}");
        }
    }
}
