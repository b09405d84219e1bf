//! `eigenshift plugin push`, `pull` and `inspect`: move releases between files, registries and web servers, and look into them.

use std::path::PathBuf;

use clap::Args;
use eigenshift_devkit::author::{InspectOptions, show_component};
use eigenshift_plugin::files::{self, NoRelease};
use eigenshift_release::{MAX_RELEASE_BYTES, Release, Source};
use eigenshift_types::Bytes;
use tokio::task::block_in_place;

use super::artifact::{self, RELEASE_FILE, RegistryArgs};
use super::members::Members;
use super::preview::Preview;
use super::rollout::{self, WaitArgs};
use super::schema::{self, Former};
use crate::{CliError, join};

#[derive(Args, Debug)]
pub struct PushArgs {
    /// The file that `eigenshift plugin release` wrote.
    release: PathBuf,
    /// Where to push it: oci://HOST/NAME:TAG.
    reference: Source,
    #[command(flatten)]
    registry: RegistryArgs,
    /// The AVS's descriptor, a file or an https URL. The release must be for this AVS, with enough signatures. --wait watches
    /// its members.
    #[arg(long = "for", value_name = "DESCRIPTOR", required_if_eq("wait", "true"))]
    descriptor: Option<String>,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Args, Debug)]
pub struct PullArgs {
    /// The release: oci://HOST/NAME:TAG, oci://HOST/NAME@sha256:DIGEST, or an https URL.
    source: Source,
    /// The file to write. An earlier release in it is replaced.
    #[arg(long, value_name = "FILE", default_value = RELEASE_FILE)]
    out: PathBuf,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Args, Debug)]
pub struct InspectArgs {
    /// A component or a release: a .wasm file, an oci:// reference, or an https URL.
    component: Source,
    #[command(flatten)]
    options: InspectOptions,
    #[command(flatten)]
    registry: RegistryArgs,
}

pub(super) async fn push(args: &PushArgs) -> Result<(), CliError> {
    let release = args.registry.pull(&Source::File(args.release.clone())).await?.release;
    let descriptor = match &args.descriptor {
        Some(descriptor) => Some(join::read_descriptor(descriptor).await?),
        None => None,
    };
    let members = descriptor.as_ref().map(Members::of);
    // Before the upload, because it moves a tag that nodes follow.
    if let Some(descriptor) = descriptor.filter(|descriptor| descriptor.publisher_threshold > 1) {
        release.verify_threshold(&descriptor.service(), &descriptor.publishers, descriptor.publisher_threshold)?;
    }
    let target = rollout::target(&release, members.as_ref().and_then(|members| members.service.as_ref()))?;
    let former = async {
        let active = match &members {
            Some(members) => Former::of_members(&members.ask().await),
            None => Vec::new(),
        };
        Former::or_release(active, &args.reference, &release.service, &args.registry).await
    };
    schema::check(&release.bundle, release.publication.sequence, former).await?;
    let pinned = args.registry.client(&args.reference)?.push(&release, &args.reference).await?;
    println!("{pinned}");
    match members {
        Some(members) if args.waiting.wait => {
            rollout::wait(&members, &target, Preview::of(&release), args.waiting.timeout).await
        }
        _ => Ok(()),
    }
}

pub(super) async fn pull(args: &PullArgs) -> Result<(), CliError> {
    artifact::check_replaceable(&args.out)?;
    let pulled = args.registry.pull(&args.source).await?;
    artifact::print_release(&pulled.release)?;
    println!("pinned           {}", pulled.pinned);
    block_in_place(|| artifact::write(&args.out, &pulled.bytes))?;
    println!("wrote {}", args.out.display());
    Ok(())
}

pub(super) async fn inspect(args: &InspectArgs) -> Result<(), CliError> {
    let source = &args.component;
    let bytes = match source {
        Source::File(path) if !block_in_place(|| files::is_release(path)) => {
            Bytes::from(block_in_place(|| files::component(path))?)
        }
        _ => args.registry.client(source)?.download(source, MAX_RELEASE_BYTES).await?.bytes,
    };
    let origin = artifact::origin(source);
    let is_plain =
        block_in_place(|| matches!(files::split_release(&bytes), Err(NoRelease::Missing | NoRelease::NotAComponent)));
    if is_plain {
        return Ok(block_in_place(|| show_component(&origin, bytes, None, &args.options))?);
    }
    let release = block_in_place(|| Release::decode(&bytes))?;
    artifact::check_same_manifest(&release, args.options.manifest.as_deref())?;
    artifact::print_release(&release)?;
    let bundle = &release.bundle;
    Ok(block_in_place(|| show_component(&origin, bundle.component().clone(), Some(bundle.manifest()), &args.options))?)
}
