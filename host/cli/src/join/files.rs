//! Writes the files of a new AVS, with the owners that the node needs. Everything here blocks.

use std::fs::{self, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use eigenshift_env::files::{FileError, file_io_error};
use eigenshift_env::replace::{Access, replace};
use eigenshift_service::config::AvsConfig;
use eigenshift_service::config::edit::{Document, EditError, path_value};
use eigenshift_service::join::JoinError;
use eigenshift_service::keys::{open_sender, open_signing_key};
use eigenshift_types::{AvsId, Bundle, RegistryKind};
use toml_edit::Value;

use super::args::JoinArgs;
use crate::{CliError, keys};

pub(super) const AUTHORIZATION: &str = "join.json";
pub(super) const WALLET: &str = "wallet.json";
pub(super) const COMPONENT: &str = "plugin.wasm";
pub(super) const MANIFEST: &str = "avs.toml";
pub(super) const SENDER_KEY: &str = "sender.key";
pub(super) const UPKEEP_KEY: &str = "upkeep.key";

/// Returns the name of the file with a new signing key.
pub(super) const fn signing_key(registry: RegistryKind) -> &'static str {
    if registry.is_ecdsa() { "signing.key" } else { "bls.key" }
}

/// The user who runs the node, when root runs this command for it. That is the case under the Debian package.
#[derive(Clone, Copy)]
pub(super) struct NodeUser {
    uid: u32,
    gid: u32,
}

impl NodeUser {
    /// Returns the owner of the data directory, if this process is root and the owner is not.
    pub fn of(data_dir: &Path) -> Option<Self> {
        let metadata = data_dir.metadata().ok().filter(|metadata| metadata.uid() != 0)?;
        rustix::process::geteuid().is_root().then(|| Self { uid: metadata.uid(), gid: metadata.gid() })
    }
}

/// Returns a command that runs this program as the node's user.
pub(super) fn program(user: Option<NodeUser>) -> Result<Command, JoinError> {
    let mut command = Command::new(std::env::current_exe().map_err(|error| JoinError::Program(error.to_string()))?);
    if let Some(NodeUser { uid, gid }) = user {
        command.uid(uid).gid(gid);
    }
    Ok(command)
}

/// Sets a file's permissions whatever the umask is.
pub(super) fn set_mode(path: &Path, mode: u32) -> Result<(), FileError> {
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(|error| file_io_error(path, &error))
}

/// The folder with one AVS's plugin, keys and join authorization.
pub(super) struct Folder {
    /// The suffix keeps a descriptor's id from selecting an existing folder, such as the data directory.
    name: String,
    path: PathBuf,
    /// Whether the configuration is in another folder than this one's parent.
    is_elsewhere: bool,
}

impl Folder {
    pub fn new(parent: &Path, avs: &AvsId, is_elsewhere: bool) -> Self {
        let name = format!("{avs}.avs");
        Self { path: parent.join(&name), name, is_elsewhere }
    }

    /// Returns the path of one of its files, as the configuration names it.
    pub fn configured(&self, file: &str) -> Result<Value, EditError> {
        if self.is_elsewhere { path_value(&self.path.join(file)) } else { Ok(format!("{}/{file}", self.name).into()) }
    }

    /// Writes the plugin, and the keys that the flags do not name. Keeps the keys of an earlier attempt.
    pub fn write(
        &self,
        args: &JoinArgs,
        avs: &AvsConfig,
        bundle: &Bundle,
        user: Option<NodeUser>,
    ) -> Result<(), CliError> {
        if !self.path.exists() {
            // A missing folder of the configuration is private, unless another user runs the node.
            let mode = if user.is_some() { 0o755 } else { 0o700 };
            let created = fs::DirBuilder::new().recursive(true).mode(mode).create(&self.path);
            created.map_err(|error| file_io_error(&self.path, &error))?;
            set_mode(&self.path, 0o755)?;
        }
        self.write_public(COMPONENT, bundle.component())?;
        self.write_public(MANIFEST, bundle.manifest().as_bytes())?;
        let wanted = [
            (&args.bls_key, signing_key(avs.registry_kind), avs.scheme().curve(), &args.bls_password),
            (&args.sender_key, SENDER_KEY, None, &args.sender_password),
        ];
        let upkeep = avs.upkeep_key.is_some().then_some((&None, UPKEEP_KEY, None, &args.sender_password));
        for (_, name, curve, password) in wanted.into_iter().chain(upkeep).filter(|(named, ..)| named.is_none()) {
            let path = self.path.join(name);
            if path.symlink_metadata().is_ok() {
                println!("kept {}", path.display());
            } else {
                keys::create(&path, curve, password.as_deref())?;
            }
            if let Some(NodeUser { uid, gid }) = user {
                lchown(&path, Some(uid), Some(gid)).map_err(|error| file_io_error(&path, &error))?;
            }
        }
        println!("Back up {}: it has this AVS's plugin and new keys.", self.path.display());
        Ok(())
    }

    fn write_public(&self, name: &str, bytes: &[u8]) -> Result<(), FileError> {
        let path = self.path.join(name);
        replace(&path, bytes, Access::Public).map_err(|error| file_io_error(&path, &error))
    }
}

/// Fails if a key that a flag names cannot be opened.
pub(super) fn check_named_keys(args: &JoinArgs, avs: &AvsConfig) -> Result<(), CliError> {
    if args.bls_key.is_some() {
        open_signing_key(avs)?;
    }
    if args.sender_key.is_some() {
        open_sender(avs)?;
    }
    Ok(())
}

/// Saves the configuration. If it is new, lets the node's user read it.
pub(super) fn save(document: &Document, user: Option<NodeUser>) -> Result<(), CliError> {
    let path = document.path();
    let is_new = !path.exists();
    document.save()?;
    if let Some(user) = user.filter(|_| is_new) {
        lchown(path, None, Some(user.gid)).map_err(|error| file_io_error(path, &error))?;
        set_mode(path, 0o640)?;
    }
    Ok(())
}
