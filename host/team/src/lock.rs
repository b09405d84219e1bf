//! The lock file beside a launch file. It records the contracts' addresses, because a later release has other bytecode, and would derive
//! other ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use eigenshift_config::toml::from_str_strict;
use eigenshift_env::files::{FileError, file_error, file_io_error, read_text};
use eigenshift_env::replace::{Access, replace};
use eigenshift_types::{Address, AvsId, RegistryKind};
use serde::{Deserialize, Serialize};

use crate::{LaunchFile, TeamError};

const MAX_LOCK_BYTES: u64 = 1024 * 1024;
/// For each contract.
const MAX_SUPERSEDED: usize = 16;
const HEADING: &str = "# Written by `eigenshift team`. Keep it beside the launch file, under version control.";

/// An address may be recorded before its contract is deployed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Lock {
    /// `Registrar`, on the chain where operators register. Only for operator sets.
    pub registrar: Option<Address>,
    /// On the AVS's chain: the table checker, this project's registry, or its follower.
    pub checker: Option<Address>,
    pub service_manager: Option<Address>,
    /// The structs with which the launch has deployed the service manager. A contract need not state them itself.
    pub schema: Option<String>,
    /// A block of the AVS's chain from before the first deployment. Scans for events start there.
    pub first_block: Option<u64>,
    /// The same for the chain where operators register.
    pub first_source_block: Option<u64>,
    /// Operators that a launch must not admit again, although the launch file may still list them.
    pub ejected: BTreeSet<Address>,
    /// The senders that `team allow` has admitted, by operator, where the launch file names none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub senders: BTreeMap<Address, Address>,
    /// For each contract that is not deployed yet, the addresses that earlier runs recorded, newest first. A Safe may still execute
    /// their batches.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub superseded: BTreeMap<String, Vec<Address>>,
    /// The mirrors' checker on each chain that has any, by chain id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registry_copies: BTreeMap<String, Address>,
    /// Each mirror's first index, by chain id and address. It is part of the address, so a second run needs it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrors: BTreeMap<String, BTreeMap<Address, u32>>,
    /// The launch that these addresses belong to.
    pub launch: Option<Identity>,
}

/// A contract whose address the lock records.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Contract {
    Registrar,
    Checker,
    ServiceManager,
}

impl Contract {
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Registrar => "registrar",
            Self::Checker => "checker",
            Self::ServiceManager => "service-manager",
        }
    }
}

/// The keys of a launch file that cannot change while its contracts stay the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Identity {
    id: AvsId,
    owner: Address,
    chain_id: u64,
    source_chain_id: u64,
    registry_kind: RegistryKind,
    operator_set: u32,
}

impl Identity {
    fn of(file: &LaunchFile) -> Self {
        Self {
            id: file.id.clone(),
            owner: file.owner,
            chain_id: file.chain_id,
            source_chain_id: file.source_chain_id(),
            registry_kind: file.registry_kind,
            operator_set: file.eigenlayer.as_ref().map_or(0, |eigenlayer| eigenlayer.operator_set),
        }
    }

    /// Returns the first key of the launch file that differs.
    fn difference(&self, other: &Self) -> Option<&'static str> {
        let keys = [
            ("id", self.id != other.id),
            ("owner", self.owner != other.owner),
            ("chain-id", self.chain_id != other.chain_id),
            ("registry-kind", self.registry_kind != other.registry_kind),
            ("eigenlayer.chain-id", self.source_chain_id != other.source_chain_id),
            ("eigenlayer.operator-set", self.operator_set != other.operator_set),
        ];
        keys.into_iter().find_map(|(key, differs)| differs.then_some(key))
    }
}

impl Lock {
    /// Returns where the lock of a launch file is kept.
    #[must_use]
    pub fn path(launch_file: &Path) -> PathBuf {
        launch_file.with_extension("lock")
    }

    /// Reads the lock of a launch file. It is empty before the first launch.
    pub fn read(launch_file: &Path) -> Result<Self, TeamError> {
        let path = Self::path(launch_file);
        if matches!(path.try_exists(), Ok(false)) {
            return Ok(Self::default());
        }
        let text = read_text(&path, MAX_LOCK_BYTES)?;
        from_str_strict(&text).map_err(|why| file_error(&path, format!("{why}; restore the file")).into())
    }

    /// Like [`Lock::read`], but refuses the lock of another launch, such as a rehearsal.
    pub(crate) fn read_for(launch_file: &Path, file: &LaunchFile) -> Result<Self, TeamError> {
        let lock = Self::read(launch_file)?;
        let identity = Identity::of(file);
        match lock.launch.as_ref().and_then(|recorded| recorded.difference(&identity)) {
            Some(key) => Err(TeamError::OtherLock { path: Self::path(launch_file), key }),
            None => Ok(Self { launch: Some(identity), ..lock }),
        }
    }

    /// Returns each operator's sender. The launch file takes precedence.
    pub(crate) fn senders_with(&self, file: &LaunchFile) -> BTreeMap<Address, Address> {
        let mut senders = self.senders.clone();
        senders.extend(file.operators.iter().filter_map(|entry| Some((entry.address, entry.sender?))));
        senders
    }

    /// Returns the addresses at which earlier runs meant to deploy a contract, newest first. Deleting its key forgets them all.
    pub(crate) fn candidates(&self, contract: Contract) -> Vec<Address> {
        let recorded = match contract {
            Contract::Registrar => self.registrar,
            Contract::Checker => self.checker,
            Contract::ServiceManager => self.service_manager,
        };
        let Some(recorded) = recorded else { return Vec::new() };
        let superseded = self.superseded.get(contract.key()).into_iter().flatten().copied();
        std::iter::once(recorded).chain(superseded.take(MAX_SUPERSEDED)).collect()
    }

    /// Returns what `superseded` becomes when a run means to deploy these contracts.
    pub(crate) fn superseded_by(&self, pending: &[(Contract, Address)]) -> BTreeMap<String, Vec<Address>> {
        let mut superseded = BTreeMap::new();
        for &(contract, address) in pending {
            let mut earlier = self.candidates(contract);
            earlier.retain(|candidate| *candidate != address);
            earlier.truncate(MAX_SUPERSEDED);
            if !earlier.is_empty() {
                superseded.insert(contract.key().to_owned(), earlier);
            }
        }
        superseded
    }

    /// Replaces the lock of a launch file atomically.
    pub fn write(&self, launch_file: &Path) -> Result<(), TeamError> {
        let path = Self::path(launch_file);
        let text = toml::to_string(self).map_err(|why| file_error(&path, why))?;
        Ok(replace_file(&path, &format!("{HEADING}\n{text}"))?)
    }
}

/// Writes a public file atomically.
pub(crate) fn replace_file(path: &Path, text: &str) -> Result<(), FileError> {
    replace(path, text.as_bytes(), Access::Default).map_err(|error| file_io_error(path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::tests::{EXAMPLE, parse};

    #[test]
    fn only_the_newest_superseded_addresses_are_kept() {
        let mut lock = Lock::default();
        for address in (1..=40).map(Address::repeat_byte) {
            lock.superseded = lock.superseded_by(&[(Contract::Checker, address)]);
            lock.checker = Some(address);
        }
        let newest: Vec<Address> = (24..=40).rev().map(Address::repeat_byte).collect();
        assert_eq!(lock.candidates(Contract::Checker), newest);
        assert_eq!(lock.superseded["checker"].len(), MAX_SUPERSEDED);
        lock.checker = None;
        assert!(lock.candidates(Contract::Checker).is_empty());
    }

    #[test]
    fn a_lock_is_read_back_only_for_its_own_launch() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("launch.toml");
        let file = parse(EXAMPLE).unwrap();
        let mut lock = Lock::read_for(&path, &file).unwrap();
        lock.checker = Some(Address::repeat_byte(0xab));
        lock.first_block = Some(7);
        lock.ejected.insert(Address::repeat_byte(2));
        lock.write(&path).unwrap();
        assert_eq!(Lock::read_for(&path, &file).unwrap(), lock);

        for (old, new) in [("8453", "1"), ("squares", "cubes"), ("0x11", "0x12"), ("\"operator", "\"ecdsa-operator")] {
            let other = parse(&EXAMPLE.replace(old, new)).unwrap();
            assert_eq!(Lock::read_for(&path, &other).unwrap_err().code(), "launch-other-lock", "{new}");
        }
    }
}
