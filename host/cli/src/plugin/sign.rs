//! `eigenshift plugin sign`: add publishers' signatures to a release of format 2.

use std::path::PathBuf;

use clap::Args;
use eigenshift_env::Env;
use eigenshift_plugin::Manifest;
use eigenshift_release::{Client, Publishers, Release, ReleaseError, Source};
use tokio::task::block_in_place;

use super::members::Members;
use super::release::{confirmed_sequence, current_publishers, open_key, print_next_steps, warn_about_sequence};
use super::text::show;
use super::{PluginError, artifact};
use crate::keys::PasswordArgs;
use crate::{CliError, join, logs};

#[derive(Args, Debug)]
pub struct SignArgs {
    /// The release file. It is changed in place.
    release: PathBuf,
    /// A signature over the release's typed data, as `cast wallet sign --data` prints it. Repeat it for several.
    #[arg(long, value_name = "HEX", value_parser = parse_signature)]
    signature: Vec<[u8; 65]>,
    /// Sign with the secret key of a publisher's account: a key file, or 64 hexadecimal digits.
    #[arg(long, value_name = "FILE")]
    publisher_key: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
    /// The AVS's descriptor: a file or an https URL. With it, the command refuses another AVS, a stale sequence, and a signer that is
    /// not a publisher.
    #[arg(long = "for", value_name = "DESCRIPTOR")]
    descriptor: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("a signature has 130 hexadecimal digits: copy the whole output of `cast wallet sign`")]
pub(crate) struct SignatureSyntax;

pub(crate) fn parse_signature(text: &str) -> Result<[u8; 65], SignatureSyntax> {
    let text = text.trim();
    let mut signature = [0; 65];
    hex::decode_to_slice(text.strip_prefix("0x").unwrap_or(text), &mut signature).map_err(|_| SignatureSyntax)?;
    Ok(signature)
}

pub(super) async fn sign(args: &SignArgs) -> Result<(), CliError> {
    let source = Source::File(args.release.clone());
    let mut release = Client::for_command(&Env::real(), &source, None)?.pull(&source).await?.release;
    if !release.publication.is_typed() {
        return Err(ReleaseError::SingleSignature.into());
    }
    // Everything is computed from the file, so a co-signer need not trust the typed data that came with it.
    artifact::print_release(&release)?;
    if let Ok(manifest) = Manifest::parse(release.bundle.manifest()) {
        for ask in manifest.uses() {
            show(&format!("asks for         {ask}"));
        }
    }
    let publishers = match &args.descriptor {
        Some(descriptor) => Some(check_destination(&release, descriptor).await?),
        None => None,
    };
    let mut signatures: Vec<Vec<u8>> = args.signature.iter().map(|signature| signature.to_vec()).collect();
    if let Some(key) = &args.publisher_key {
        let wallet = open_key(key, &args.password, &release.service)?;
        signatures.push(wallet.sign_hash(release.typed_hash())?.to_vec());
    }
    for signature in &signatures {
        let account = release.add_signature(signature)?;
        if publishers.as_ref().is_some_and(|publishers| !publishers.accounts.contains(&account)) {
            return Err(PluginError::NotAPublisher { account }.into());
        }
        println!("new signer       {account}");
    }
    if publishers.is_none() && !args.signature.is_empty() {
        logs::warn("a signature over other data has a random signer: check the accounts above, or pass --for");
    }
    if !signatures.is_empty() {
        block_in_place(|| artifact::write(&args.release, &release.encode()))?;
        println!("wrote {}", args.release.display());
    }
    print_next_steps(&release, &args.release, publishers.as_ref())
}

/// Checks the release's AVS and sequence, and returns who may sign it.
async fn check_destination(release: &Release, descriptor: &str) -> Result<Publishers, CliError> {
    let descriptor = join::read_descriptor(descriptor).await?;
    release.check_service(&descriptor.service())?;
    let members = Members::of(&descriptor);
    let mut replies = members.ask().await;
    let sequence = release.publication.sequence;
    match confirmed_sequence(&mut replies, members.urls.len()).ok() {
        Some(activations) if sequence < activations => return Err(ReleaseError::Stale { sequence, activations }.into()),
        confirmed => warn_about_sequence(sequence, confirmed),
    }
    Ok(current_publishers(&descriptor, &replies))
}
