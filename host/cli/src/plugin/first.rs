//! The first release of an AVS, as `team launch` collects its signatures.
//!
//! The release file is the only state. So a later run resumes, and `plugin sign` may add signatures meanwhile.

use std::path::{Path, PathBuf};

use eigenshift_chain::Wallet;
use eigenshift_devkit::author::project::{COMPONENT, Project};
use eigenshift_plugin::Manifest;
use eigenshift_plugin::conflicts::Deployment;
use eigenshift_release::{Publishers, Release, Source};
use eigenshift_types::{Bundle, Service};
use tokio::task::block_in_place;

use super::PluginError;
use super::artifact::{self, RELEASE_FILE, RegistryArgs};
use super::release::{open_key, print_needs, print_next_steps};
use crate::keys::PasswordArgs;
use crate::{CliError, logs};

const SEQUENCE: u64 = 0;

pub(crate) struct FirstRelease {
    /// The release file.
    pub(crate) path: PathBuf,
    pub(crate) service: Service,
    publishers: Publishers,
    /// The version that the user was shown.
    bundle: Bundle,
    /// Only publishers' keys.
    wallets: Vec<Wallet>,
}

/// Reads the plugin in the folder of `file`.
async fn read_plugin(file: &Path) -> Result<(Bundle, Manifest), CliError> {
    let component = file.with_file_name(COMPONENT);
    // Its errors name the command that builds the component.
    block_in_place(|| Project::at(&component).bundle()).map_err(eigenshift_devkit::Error::from)?;
    artifact::read_bundle(&Source::File(component), None, &RegistryArgs::default()).await
}

/// Whether signatures of both releases cover the same terms, apart from the bundle.
fn has_same_terms(stored: &Release, shown: &Release) -> bool {
    stored.service == shown.service
        && stored.publication.sequence == shown.publication.sequence
        && stored.publication.shadow == shown.publication.shadow
}

impl FirstRelease {
    /// Reads the plugin beside the launch file, and prints what a signature would cover. Writes no release.
    pub(crate) async fn show(launch_file: &Path, service: Service, publishers: Publishers) -> Result<Self, CliError> {
        let (bundle, manifest) = read_plugin(launch_file).await?;
        artifact::print_terms(&bundle, &service, SEQUENCE, None);
        print_needs(&manifest, &[], &Deployment::default());
        let first =
            Self { path: launch_file.with_file_name(RELEASE_FILE), service, publishers, bundle, wallets: Vec::new() };
        first.load().await?;
        Ok(first)
    }

    /// Opens a key for [`Self::sign`].
    pub(crate) fn open_key(&mut self, path: &Path, password: &PasswordArgs) -> Result<(), CliError> {
        let wallet = open_key(path, password, &self.service)?;
        let account = wallet.address();
        if !self.publishers.accounts.contains(&account) {
            return Err(PluginError::UnlistedKey { account }.into());
        }
        println!("publisher        {account}");
        self.wallets.push(wallet);
        Ok(())
    }

    fn has_enough(&self, release: &Release) -> bool {
        release.signers().is_ok_and(|signers| self.publishers.check(&signers).is_ok())
    }

    /// Returns the release with the signatures so far. Fails if the project now has another plugin.
    async fn load(&self) -> Result<Release, CliError> {
        let mut release = Release::unsigned(self.bundle.clone(), self.service.clone(), SEQUENCE, None);
        if block_in_place(|| self.path.exists()) {
            let stored = RegistryArgs::default().pull(&Source::File(self.path.clone())).await?.release;
            let is_usable = stored.publication.is_typed() || self.has_enough(&stored);
            // Any other release, such as that of a rehearsal, is replaced.
            if has_same_terms(&stored, &release) && is_usable {
                release = stored;
            }
        }
        let (present, _) = read_plugin(&self.path).await?;
        match [release.bundle.digest(), self.bundle.digest()].into_iter().find(|digest| *digest != present.digest()) {
            Some(digest) => Err(PluginError::Changed { digest, path: self.path.clone() }.into()),
            None => Ok(release),
        }
    }

    fn save(&self, release: &Release) -> Result<(), CliError> {
        Ok(block_in_place(|| artifact::write(&self.path, &release.encode()))?)
    }

    /// Signs with the opened keys, as far as signatures are missing, and writes the release file.
    pub(crate) async fn sign(&self) -> Result<(), CliError> {
        let mut release = self.load().await?;
        for wallet in &self.wallets {
            if self.has_enough(&release) || release.signers()?.contains(&wallet.address()) {
                continue;
            }
            release.add_signature(&wallet.sign_hash(release.typed_hash())?)?;
        }
        self.save(&release)
    }

    /// Keeps a publisher's signature. Any other gets a warning, so that the user can try again.
    pub(crate) async fn add(&self, signature: &[u8]) -> Result<(), CliError> {
        let mut release = self.load().await?;
        match release.add_signature(signature) {
            Ok(account) if self.publishers.accounts.contains(&account) => {
                self.save(&release)?;
                println!("new signer       {account}");
            }
            Ok(account) => logs::warn(&PluginError::NotAPublisher { account }.to_string()),
            Err(error) => logs::warn(&error.to_string()),
        }
        Ok(())
    }

    /// Returns whether the release has enough signatures. If not, writes its typed data, and says how to sign that.
    pub(crate) async fn report(&self) -> Result<bool, CliError> {
        let release = self.load().await?;
        print_next_steps(&release, &self.path, Some(&self.publishers))?;
        Ok(self.has_enough(&release))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_release::Shadow;
    use eigenshift_types::Address;

    use super::*;

    #[test]
    fn a_stored_release_with_other_terms_than_those_shown_is_not_continued() {
        let service = Service { avs: "squares".parse().unwrap(), chain_id: 1, service_manager: Address::ZERO };
        let bundle = Bundle::new(Vec::<u8>::new(), String::new());
        let release = |sequence, shadow| Release::unsigned(bundle.clone(), service.clone(), sequence, shadow);
        let shown = release(SEQUENCE, None);
        assert!(has_same_terms(&release(SEQUENCE, None), &shown));
        assert!(!has_same_terms(&release(1, None), &shown));
        assert!(!has_same_terms(&release(SEQUENCE, Some(Shadow { tasks: 5, differences: 0 })), &shown));
    }
}
