//! Reads components and releases from their sources, describes them, and writes release files.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_devkit::author::defaults;
use eigenshift_devkit::author::project::Project;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error, file_io_error};
use eigenshift_env::replace::{Access, replace};
use eigenshift_plugin::{Manifest, files};
use eigenshift_release::{Client, Pulled, Release, Shadow, Source, SourceError};
use eigenshift_types::{Bundle, Service};
use tokio::task::block_in_place;

use super::text::show;
use crate::{CliError, logs};

/// Where `release` and `pull` write, unless told otherwise.
pub(super) const RELEASE_FILE: &str = "release.wasm";

#[derive(Args, Debug, Default)]
pub(super) struct RegistryArgs {
    /// File with the registry's credentials, in the format of Docker's config.json. [default: those of `docker login`]
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
}

impl RegistryArgs {
    pub(super) fn client(&self, typed: &Source) -> Result<Client, SourceError> {
        Client::for_command(&Env::real(), typed, self.credentials.clone())
    }

    pub(super) async fn pull(&self, source: &Source) -> Result<Pulled, SourceError> {
        self.client(source)?.pull(source).await
    }
}

/// The name of a source in an error about its content.
pub(super) fn origin(source: &Source) -> PathBuf {
    source.to_string().into()
}

/// Reads the version to sign: a project's folder, a component with its manifest, or an earlier release. A manifest file gets its
/// [safe values](defaults) first.
pub(super) async fn read_bundle(
    source: &Source,
    manifest: Option<&Path>,
    registry: &RegistryArgs,
) -> Result<(Bundle, Manifest), CliError> {
    let (bundle, project) = match source {
        Source::File(path) if !block_in_place(|| files::is_release(path)) => {
            let mut project = Project::at(path);
            if let Some(manifest) = manifest {
                manifest.clone_into(&mut project.manifest);
            }
            (block_in_place(|| files::bundle(&project.component, &project.manifest))?, Some(project))
        }
        // An old release may lie beside the `avs.toml` of a newer version, which must not count.
        _ => {
            let release = registry.pull(source).await?.release;
            check_same_manifest(&release, manifest)?;
            (release.bundle, None)
        }
    };
    let origin = origin(source);
    if let Some(why) = block_in_place(|| files::structural_error(bundle.component())) {
        return Err(file_error(project.as_ref().map_or(&origin, |project| &project.component), why).into());
    }
    let manifest_path = project.as_ref().map_or(&origin, |project| &project.manifest);
    let manifest =
        Manifest::parse_new(bundle.manifest()).map_err(|error| file_error(manifest_path, error.without_file()))?;
    let (bundle, manifest) = match project {
        Some(project) if block_in_place(|| defaults::pin(&project)).map_err(eigenshift_devkit::Error::from)? => {
            let completed = block_in_place(|| project.bundle()).map_err(eigenshift_devkit::Error::from)?;
            (completed.bundle, completed.manifest)
        }
        _ => (bundle, manifest),
    };
    if let Some(warning) = defaults::gas_warning(&manifest) {
        logs::warn(&warning);
    }
    Ok((bundle, manifest))
}

/// Refuses a `--manifest` that differs from the one in the release.
pub(super) fn check_same_manifest(release: &Release, manifest: Option<&Path>) -> Result<(), FileError> {
    match manifest {
        Some(path) if block_in_place(|| files::manifest(path))? != release.bundle.manifest() => {
            Err(file_error(path, "the release contains a different manifest: omit --manifest"))
        }
        _ => Ok(()),
    }
}

/// Prints everything that a publisher's signature covers.
pub(super) fn print_terms(bundle: &Bundle, service: &Service, sequence: u64, shadow: Option<Shadow>) {
    let name = Manifest::parse(bundle.manifest()).map_or_else(
        |_| "its avs.toml is invalid".to_owned(),
        |manifest| format!("{} {}", manifest.name, manifest.version),
    );
    show(&format!("bundle           {}  {name}", bundle.digest()));
    println!("AVS              {}", service.avs);
    println!("chain id         {}", service.chain_id);
    println!("service manager  {}", service.service_manager);
    println!("sequence         {sequence}");
    match shadow {
        Some(Shadow { tasks, differences }) => println!("shadow run       {tasks} tasks, {differences} may differ"),
        None => println!("shadow run       none"),
    }
}

/// Prints a release's terms, and the accounts that its signatures recover to.
pub(super) fn print_release(release: &Release) -> Result<(), CliError> {
    let signers = release.signers()?;
    print_terms(&release.bundle, &release.service, release.publication.sequence, release.publication.shadow);
    if signers.is_empty() {
        println!("publisher        none: the release is unsigned");
    }
    for signer in signers {
        println!("publisher        {signer}");
    }
    Ok(())
}

/// Refuses to replace anything but a release, so that a mistyped `--out` cannot destroy a key.
pub(super) fn check_replaceable(path: &Path) -> Result<(), FileError> {
    if block_in_place(|| path.exists() && !files::is_release(path)) {
        return Err(file_error(path, "it exists, and is not a release: choose another file with --out"));
    }
    Ok(())
}

/// Writes a release file atomically, because a web server may serve it as a channel. Blocks.
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    replace(path, bytes, Access::Default).map_err(|error| file_io_error(path, &error))
}
