//! Decide what a plugin may reach outside its sandbox.
//!
//! A plugin can use an import only if its manifest lists it, the operator grants it, and the running callback may use it
//! (`docs/internals/protocol.md` has the table).
//!
//! - A component may import an interface that its manifest does not list, because the JavaScript and Python toolchains
//!   add all imports of a world, used or not. The host loads such a component, and every call to that interface returns
//!   its access-denied error.
//! - The host signs a transaction only if the manifest and the operator allow it: see `transactions`.
//! - When the manifest lists an import or a transaction that the operator does not grant, the host refuses to load the bundle. Otherwise
//!   the plugin would fail at its first task.

pub(crate) mod bindings;
pub(crate) mod chain;
pub(crate) mod config;
pub(crate) mod gate;
pub(crate) mod hint;
pub mod http;
pub mod keyvalue;
pub(crate) mod log;
pub mod secrets;
pub(crate) mod shared_state;
mod state;
mod transactions;
pub(crate) mod wasi;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use eigenshift_types::{Amount, CollectTree, U256};
use wasmtime::component::{HasSelf, Linker};

use crate::base::{AGREEMENT_IMPORT, HOSTED_IMPORT};
use crate::error::LoadError;
use crate::inspect::{Interface, Report};
use crate::manifest::{Import, Manifest, Receiver, TransactionRule};
pub(crate) use hint::{ErrorFormatter, ErrorHint};
pub(crate) use state::{CallSetup, CallState, TooManyHostCalls};
pub(crate) use transactions::Transactions;

/// The version of the WIT package `eigenshift:avs` that this host implements.
pub(crate) const AVS_VERSION: &str = "0.1.0";
/// The same for `eigenshift:chains`.
pub(crate) const CHAINS_VERSION: &str = "0.1.0";

/// The imports that an operator grants a bundle, and the operator's configuration for it. By default there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    pub imports: BTreeSet<Import>,
    /// Values for keys that the manifest declares. A key that is not set here takes the manifest's default.
    pub config: BTreeMap<String, String>,
    /// The contracts that the plugin may call with transactions, besides the service manager. If there is no rule for the service manager,
    /// the plugin may call the service manager, but cannot send it ether.
    pub transactions: Vec<TransactionRule>,
}

impl Grants {
    /// Grants every import, and all transactions that the manifest lists, except those that delegate the account's privileges.
    #[must_use]
    pub fn all() -> Self {
        let everything = TransactionRule { receiver: Receiver::Any, functions: None, max_value: Amount(U256::MAX) };
        Self { transactions: vec![everything], ..Import::ALL.into_iter().collect() }
    }

    /// Grants everything that a manifest requests. For authors who test their own plugin.
    #[must_use]
    pub fn for_author(manifest: &Manifest) -> Self {
        let mut grants = Self::all();
        grants.transactions.extend(manifest.transactions.iter().cloned());
        grants
    }

    /// Returns these grants without the configuration values that a manifest does not declare. An operator's configuration serves several
    /// versions of a plugin, but the host rejects undeclared values.
    #[must_use]
    pub fn declared_by(&self, manifest: &Manifest) -> Self {
        let mut grants = self.clone();
        grants.config.retain(|key, _| manifest.config.contains_key(key));
        grants
    }
}

impl FromIterator<Import> for Grants {
    fn from_iter<I: IntoIterator<Item = Import>>(imports: I) -> Self {
        Self { imports: imports.into_iter().collect_tree(), ..Self::default() }
    }
}

/// What the host does with one import of a component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The interface has only types, so there is nothing to grant.
    Types,
    /// A sandboxed WASI interface that gives no access to the machine. Every component may use it.
    Closed,
    Granted(Import),
    /// The manifest does not list the import. Its calls return access-denied.
    NotListed(Import),
    /// The manifest lists the import, but the operator does not grant it. The host refuses the bundle.
    NotGranted(Import),
    /// The host supports only another version of the interface, and refuses the bundle.
    OtherTrack {
        /// Name and version of the interface that this host implements.
        expected: String,
    },
    /// The host does not implement the interface and refuses the bundle.
    Unknown,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Types => f.write_str("types only, nothing to grant"),
            Self::Closed => f.write_str(
                "works without access to the machine: no files, no variables, clock and random bytes from the task",
            ),
            Self::Granted(import) => write!(f, "`{import}` is granted"),
            Self::NotListed(import) => {
                write!(f, "avs.toml does not list `{import}`: its calls return access-denied")
            }
            Self::NotGranted(import) => write!(f, "the operator does not grant `{import}`: the bundle is refused"),
            Self::OtherTrack { expected } => write!(f, "this host has {expected}: the bundle is refused"),
            Self::Unknown => f.write_str("this host does not have it: the bundle is refused"),
        }
    }
}

/// Adds every interface that a component may import, except WASI.
pub(crate) fn add_to_linker(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    bindings::Host_::add_to_linker::<_, HasSelf<CallState>>(linker, |state| state)
}

pub(crate) fn imports_wasi(report: &Report) -> bool {
    report.imports.iter().filter_map(|import| import.name.split_once('@')).any(|(interface, _)| wasi::has(interface))
}

/// Whether a component built against `version` of an interface runs on a host that implements version `host_version`. Released versions are
/// compatible if they differ only in the patch number. A draft such as `0.2.0-rc.1` is compatible with no other version.
fn is_compatible(version: &str, host_version: &str) -> bool {
    match host_version.rsplit_once('.') {
        Some((major_minor, _)) if !host_version.contains('-') => {
            version.strip_prefix(major_minor).is_some_and(|rest| rest.starts_with('.'))
        }
        _ => version == host_version,
    }
}

/// Decides what the host does with an import, such as `wasi:io/poll@0.2.6`.
fn verdict(Interface { name, functions }: &Interface, manifest: &Manifest, grants: &Grants) -> Verdict {
    let granted = |import: Import| match (manifest.imports.contains(&import), grants.imports.contains(&import)) {
        (false, _) => Verdict::NotListed(import),
        (true, false) => Verdict::NotGranted(import),
        (true, true) => Verdict::Granted(import),
    };
    let Some((interface, version)) = name.split_once('@') else { return Verdict::Unknown };
    let (verdict, host_version) = match interface {
        "eigenshift:avs/types" => (Verdict::Types, AVS_VERSION),
        _ if [AGREEMENT_IMPORT, HOSTED_IMPORT].contains(&name.as_str()) => return Verdict::Types,
        // A component that reads only source chains imports this interface for its types.
        "eigenshift:avs/chain" if functions.is_empty() => (Verdict::Types, AVS_VERSION),
        "eigenshift:avs/chain" => (granted(Import::Chain), AVS_VERSION),
        "eigenshift:chains/reader" => (granted(Import::Chains), CHAINS_VERSION),
        "eigenshift:avs/log" => (granted(Import::Log), AVS_VERSION),
        "eigenshift:secrets/store" => (granted(Import::Secrets), secrets::VERSION),
        "eigenshift:state/store" => (granted(Import::State), shared_state::VERSION),
        "wasi:config/store" => (granted(Import::Config), config::VERSION),
        "wasi:keyvalue/store" | "wasi:keyvalue/atomics" => (granted(Import::Keyvalue), keyvalue::VERSION),
        _ if wasi::HTTP.contains(&interface) => (granted(Import::Http), wasi::VERSION),
        _ if wasi::SANDBOXED_INTERFACES.contains(&interface) => (Verdict::Closed, wasi::VERSION),
        _ => return Verdict::Unknown,
    };
    if is_compatible(version, host_version) {
        verdict
    } else {
        Verdict::OtherTrack { expected: format!("{interface}@{host_version}") }
    }
}

impl Report {
    #[must_use]
    pub fn exports_observer(&self) -> bool {
        self.has_export("eigenshift:observation/observer")
    }

    /// Whether the component can read the AVS's chain. Its manifest may allow more than it uses.
    #[must_use]
    pub fn reads_chain(&self) -> bool {
        self.imports
            .iter()
            .any(|import| import.name.starts_with("eigenshift:avs/chain@") && !import.functions.is_empty())
    }

    /// Refuses a bundle that has the `[observe]` table without the `observer` export, or the reverse.
    pub fn check_observer(&self, manifest: &Manifest) -> Result<(), LoadError> {
        match (manifest.observe.is_some(), self.exports_observer()) {
            (true, false) => Err(LoadError::ObserveWithoutObserver),
            (false, true) => Err(LoadError::ObserverWithoutObserve),
            _ => Ok(()),
        }
    }

    /// Refuses a bundle that has the `[state]` table without the `fold` export, or the reverse.
    pub fn check_fold(&self, manifest: &Manifest) -> Result<(), LoadError> {
        let is_exported = self.exports.iter().any(|export| export.name.starts_with("eigenshift:state/fold@"));
        if manifest.state.is_some() == is_exported { Ok(()) } else { Err(LoadError::StateMismatch) }
    }

    /// Refuses a bundle that has a trigger on a source chain without the `events` export.
    pub fn check_chain_events(&self, manifest: &Manifest) -> Result<(), LoadError> {
        let is_needed = manifest.triggers.iter().any(|trigger| trigger.source_chain().is_some());
        let is_exported = self.exports.iter().any(|export| export.name.starts_with("eigenshift:chains/events@"));
        if is_needed && !is_exported { Err(LoadError::ChainTriggerWithoutEvents) } else { Ok(()) }
    }

    /// Returns, for each import, what a host with this manifest and these grants does with it.
    #[must_use]
    pub fn verdicts(&self, manifest: &Manifest, grants: &Grants) -> Vec<(&Interface, Verdict)> {
        self.imports.iter().map(|import| (import, verdict(import, manifest, grants))).collect()
    }
}

impl Manifest {
    /// Refuses a manifest that lists the AVS's own chain as a source chain. The host does not know that chain, so its caller checks this.
    pub fn check_own_chain(&self, chain_id: u64) -> Result<(), LoadError> {
        if self.source_chain(chain_id).is_some() { Err(LoadError::SourceChainIsOwn { id: chain_id }) } else { Ok(()) }
    }
}

/// Refuses a bundle whose manifest lists an import or a transaction that the operator does not grant.
pub(crate) fn check_grants(manifest: &Manifest, grants: &Grants) -> Result<(), LoadError> {
    match manifest.imports.iter().find(|import| !grants.imports.contains(import)) {
        Some(import) => Err(LoadError::ImportNotGranted { import: *import }),
        None => transactions::check_grants(manifest, grants),
    }
}

/// Refuses a component that imports an interface which this host does not have, or which the operator does not grant.
pub(crate) fn check_imports(report: &Report, manifest: &Manifest, grants: &Grants) -> Result<(), LoadError> {
    for (interface, verdict) in report.verdicts(manifest, grants) {
        let name = interface.name.clone();
        match verdict {
            Verdict::Types | Verdict::Closed | Verdict::Granted(_) | Verdict::NotListed(_) => {}
            Verdict::NotGranted(import) => return Err(LoadError::ImportNotGranted { import }),
            Verdict::OtherTrack { expected } => return Err(LoadError::OtherTrack { found: name, expected }),
            Verdict::Unknown => return Err(LoadError::UnknownImport { name }),
        }
    }
    Ok(())
}
