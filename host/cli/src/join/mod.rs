//! `eigenshift avs join`: from a descriptor to a running AVS. `eigenshift avs describe` writes the descriptor.
//!
//! Joining has two halves, and saving the `[[avs]]` section separates them. Before that, `review` checks the descriptor against the chain,
//! the release and a member, `consent` asks the operator, `section` composes the configuration, and `files` writes the plugin and the keys.
//! Afterwards, `enter` writes the wallet file, waits for the registration and the join authorization, and starts the AVS. It reads only the
//! configuration, the chain and the data directory, so an interrupted command continues there, and a changed descriptor grants nothing.

mod args;
mod consent;
mod describe;
mod enter;
mod files;
mod host;
mod section;

use std::path::Path;

use eigenshift_config::toml::from_str_strict;
use eigenshift_env::Env;
use eigenshift_env::files::decode;
use eigenshift_release::descriptor::{Descriptor, DescriptorError, MAX_DESCRIPTOR_BYTES};
use eigenshift_release::{Client, Source, SourceError};
use eigenshift_service::config::edit::{self, Document};
use eigenshift_service::config::{self, ClusterConfig};
use eigenshift_service::join::{JoinError, blocked_services, check_needs, review};
use eigenshift_service::operator;
use serde::Deserialize;
use tokio::task::block_in_place;

pub use self::args::JoinArgs;
pub use self::describe::{DescribeArgs, describe};
use self::files::{Folder, NodeUser};
use self::section::Section;
use crate::CliError;
use crate::check::plugin_host;

/// Reads a descriptor from a file or URL that the user typed.
pub(crate) async fn read_descriptor(source: &str) -> Result<Descriptor, CliError> {
    let source: Source = source.parse().map_err(SourceError::from)?;
    let client = Client::for_command(&Env::real(), &source, None)?;
    Ok(parse_descriptor(&client.download(&source, MAX_DESCRIPTOR_BYTES).await?.bytes)?)
}

fn parse_descriptor(bytes: &[u8]) -> Result<Descriptor, DescriptorError> {
    /// The release crate does not know the keys of `[cluster]`.
    #[derive(Deserialize)]
    struct Settings {
        #[serde(rename = "cluster")]
        _cluster: Option<ClusterConfig>,
    }
    let descriptor = Descriptor::parse(bytes)?;
    from_str_strict::<Settings>(&decode(bytes).map_err(|_| DescriptorError::NotText)?)?;
    Ok(descriptor)
}

pub async fn run(args: JoinArgs) -> Result<(), CliError> {
    let env = Env::real();
    let descriptor = read_descriptor(&args.descriptor).await?;
    let id = &descriptor.id;
    let mut document = block_in_place(|| Document::open(&args.file.config))?;
    let path = document.path().to_owned();
    let is_configured = document.ids().contains(&id.as_str());
    if is_configured {
        let is_same =
            |avs: &config::AvsConfig| avs.service() == descriptor.service() && avs.operator == Some(args.operator);
        if !document.parse()?.avss.iter().any(is_same) {
            return Err(JoinError::IdInUse(id.clone()).into());
        }
    }
    if !is_configured || args.check {
        if !configure(&env, &args, &descriptor, &mut document).await? {
            return Ok(());
        }
    } else {
        println!("{id} is in {} already. Continuing with that section.", path.display());
        if args.print {
            return Ok(());
        }
        block_in_place(|| edit::provide(&path, id, &args.provided.inputs(), &[]))?;
    }
    enter::run(&env, &args, &path, id, quorums(&args, &descriptor)).await
}

/// Checks, asks and writes. Returns whether the configuration now has the AVS.
async fn configure(
    env: &Env,
    args: &JoinArgs,
    descriptor: &Descriptor,
    document: &mut Document,
) -> Result<bool, CliError> {
    let base = if args.print { Path::new(".") } else { document.path().parent().unwrap_or(Path::new(".")) };
    let folder = Folder::new(base, &descriptor.id, args.print);
    let mut section = block_in_place(|| Section::new(args, descriptor, &folder))?;
    let review = review(env, &args.review_options(), descriptor, &section.parse()?).await?;
    let digest = consent::show(args, descriptor, &review, &quorums(args, descriptor));
    consent::show_risks(&operator::risks(env, &section.parse()?).await?);
    review.manifest.check_own_chain(descriptor.chain_id).map_err(|why| JoinError::Release(why.to_string()))?;
    for warning in &review.warnings {
        eprintln!("warning: {warning}");
    }
    for (target, address) in blocked_services(&section.parse()?, &review.manifest) {
        eprintln!(
            "warning: the node will block the plugin's requests to {target}, which is not public; if you run that \
             service for it, add --http-addresses {}={address}",
            target.host
        );
    }
    let missing = section.parse()?.missing_chains(&review.manifest);
    let needs_endpoints = (!missing.is_empty()).then(|| {
        let flags: Vec<String> = missing.iter().map(|id| format!("--chain-rpc {id}=URL")).collect();
        format!("the plugin reads other chains: name your endpoints with {}", flags.join(" "))
    });
    if args.check {
        if let Some(what) = needs_endpoints {
            eprintln!("warning: {what}");
        }
        return Ok(false);
    }
    if let Some(what) = needs_endpoints {
        return Err(JoinError::Flags(what).into());
    }
    section.complete(args, descriptor, &review)?;
    let avs = section.parse()?;
    block_in_place(|| check_needs(env, &avs, &review.bundle, plugin_host))?;
    block_in_place(|| files::check_named_keys(args, &avs))?;
    let mut user = None;
    if !args.print {
        let node = block_in_place(|| section.add_to(document, &args.node))?;
        user = NodeUser::of(&document.path().parent().unwrap_or(Path::new(".")).join(node.data_dir));
    }
    block_in_place(|| consent::ask(args.accept, digest))?;

    block_in_place(|| folder.write(args, &avs, &review.bundle, user))?;
    if args.print {
        println!(
            "Add this section to the configuration, and run the command again without --print:\n\n{}",
            section.text()
        );
        return Ok(false);
    }
    block_in_place(|| files::save(document, user))?;
    println!("wrote {}", document.path().display());
    Ok(true)
}

/// Returns the quorums to register for.
fn quorums(args: &JoinArgs, descriptor: &Descriptor) -> Vec<u8> {
    if !args.quorums.is_empty() {
        return args.quorums.clone();
    }
    let listed = descriptor.cluster.as_ref().and_then(|cluster| cluster.get("quorums"));
    listed.and_then(|quorums| quorums.clone().try_into().ok()).unwrap_or_else(|| vec![0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptors_in_the_manual_are_valid() {
        let digest = format!("sha256:{}", "9f3c".repeat(16));
        let page = include_str!("../../../../docs/reference/descriptor.md");
        let blocks = page.split("```").filter_map(|block| block.strip_prefix("toml\n"));
        let descriptors: Vec<&str> = blocks.filter(|block| block.contains("format = ")).collect();
        assert!(!descriptors.is_empty());
        for text in descriptors {
            let parsed = parse_descriptor(text.replace("sha256:DIGEST", &digest).as_bytes());
            assert!(parsed.is_ok(), "{parsed:?}\n{text}");
        }
    }
}
