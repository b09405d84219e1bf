//! `eigenshift state`: read an AVS's shared map. Members are untrusted, so entries are checked against the root.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use eigenshift_config::FromText;
use eigenshift_engine::decode_state;
use eigenshift_engine::status::StateProof;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error, file_io_error};
use eigenshift_service::replies::most_common;
use eigenshift_state::{MAX_KEY_BYTES, is_proof};
use eigenshift_types::text::is_unsafe;
use eigenshift_types::{Address, B256, Bytes, U256};

use super::map::{Holders, MapSourceArgs};
use crate::CliError;

#[derive(Subcommand, Debug)]
pub enum StateCommand {
    /// Print an entry of the shared map, and the Merkle proof that the contract's `stateContains` takes.
    Get(GetArgs),
    /// Download the shared map, check it against its root, and print all entries.
    List(VersionArgs),
    /// Download the shared map, check it against its root, and write it to a file: a backup, or the input of `plugin test --map`.
    Export(ExportArgs),
}

#[derive(Args, Debug)]
pub struct GetArgs {
    /// An address, a decimal number, or the key's ABI encoding as 0x and hexadecimal digits.
    #[arg(value_parser = parse_key)]
    key: Bytes,
    #[command(flatten)]
    source: MapSourceArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub struct VersionArgs {
    /// The map's root. It may be an earlier one, while a member still has that version. [default: the current root, as most
    /// members report it]
    #[arg(long, value_name = "HASH", value_parser = B256::from_text)]
    root: Option<B256>,
    #[command(flatten)]
    source: MapSourceArgs,
}

#[derive(Args, Debug)]
pub struct ExportArgs {
    /// The file to write. An existing one is replaced atomically.
    file: PathBuf,
    #[command(flatten)]
    version: VersionArgs,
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

pub async fn run(command: StateCommand) -> Result<(), CliError> {
    match command {
        StateCommand::Get(args) => get(args).await,
        StateCommand::List(args) => list(args).await,
        StateCommand::Export(args) => export(args).await,
    }
}

async fn get(args: GetArgs) -> Result<(), CliError> {
    let holders = Holders::open(&args.source).await?;
    let mut entries = Vec::new();
    let mut refusal = None;
    for reply in holders.ask::<StateProof>(&format!("/{}", args.key)).await {
        match reply {
            Ok(entry) if entry.key == args.key && is_proof(entry.root, &entry.key, &entry.value, &entry.proof) => {
                entries.push(entry);
            }
            Ok(_) => {}
            Err(error) => refusal = Some(error),
        }
    }
    // A member that has not loaded the plugin agrees on an entry without decoding it.
    let undecoded = |entry: &StateProof| StateProof { decoded_key: None, decoded_value: None, ..entry.clone() };
    let proofs: Vec<StateProof> = entries.iter().map(undecoded).collect();
    // A member can invent a root with a matching proof, but the contract refuses that.
    let chosen = most_common(&proofs).ok_or_else(|| refusal.map_or(CliError::InvalidProof, CliError::Refused))?;
    entries.retain(|entry| undecoded(entry) == *chosen);
    let entry = most_common(&entries).unwrap_or(chosen);
    if args.json {
        crate::json::print(entry);
        return Ok(());
    }
    let proof: Vec<String> = entry.proof.iter().map(B256::to_string).collect();
    println!("root   {}, with the events before {}:{}", entry.root, entry.next_block, entry.next_log);
    println!("key    {}{}", entry.key, decoded_line(entry.decoded_key.as_deref()));
    println!("value  {}{}", entry.value, decoded_line(entry.decoded_value.as_deref()));
    println!("proof  [{}]", proof.join(","));
    if entries.len() < holders.urls.len() {
        eprintln!("warning: only {} of {} members give this reply", entries.len(), holders.urls.len());
    }
    Ok(())
}

/// An honest member has already escaped the characters that control a terminal or reorder text.
fn decoded_line(decoded: Option<&str>) -> String {
    decoded.filter(|text| !text.contains(is_unsafe)).map(|text| format!("\n       = {text}")).unwrap_or_default()
}

async fn list(args: VersionArgs) -> Result<(), CliError> {
    let (version, map) = Holders::open(&args.source).await?.download(args.root).await?;
    let show = |declared: Option<&str>, bytes: &[u8]| {
        let decoded = declared.and_then(|declared| decode_state(declared, bytes));
        decoded.unwrap_or_else(|| format!("0x{}", hex::encode(bytes)))
    };
    eprintln!("root {}, keys: {}", map.root(), map.key_count());
    let mut out = std::io::stdout().lock();
    for (key, value) in map.entries() {
        let key = show(version.key_type.as_deref(), key);
        // A reader such as `head` may close the pipe.
        if writeln!(out, "{key} = {}", show(version.value_type.as_deref(), value)).is_err() {
            break;
        }
    }
    Ok(())
}

/// The export is renamed to `file`, which would replace a link or a device, such as `/dev/null`, instead of writing to it.
fn check_replaceable(file: &Path) -> Result<(), FileError> {
    if file.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(file_error(file, "this is a folder, a link or a device: specify a regular file"));
    }
    Ok(())
}

async fn export(ExportArgs { file, version }: ExportArgs) -> Result<(), CliError> {
    check_replaceable(&file)?;
    let (_, map) = Holders::open(&version.source).await?.download(version.root).await?;
    let path = std::path::absolute(&file).map_err(|error| file_io_error(&file, &error))?;
    Env::real().disk.write_atomic(&path, map.file()).map_err(|error| file_io_error(&file, &error))?;
    println!("{}: root {}, keys: {}, bytes: {}", file.display(), map.root(), map.key_count(), map.file().len());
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

    #[test]
    fn an_export_replaces_only_a_regular_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("scores.map");
        let link = folder.path().join("latest.map");
        check_replaceable(&file).unwrap();
        std::fs::write(&file, [1_u8]).unwrap();
        check_replaceable(&file).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert!(check_replaceable(&link).is_err());
        assert!(check_replaceable(folder.path()).is_err());
    }
}
