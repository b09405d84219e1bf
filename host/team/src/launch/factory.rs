//! The contracts that a launch deploys, and their addresses.

use alloy_sol_types::SolValue;
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::registry::snapshots::max_members;
use eigenshift_chain::{Error, TransactionRequest};
use eigenshift_types::{Address, B256, Bytes, RegistryKind, keccak256};

use crate::{LaunchFile, Step, create2};

const REGISTRAR: &str = include_str!("../../../../contracts/out/Registrar.json");
const BOUNDED_REGISTRAR: &str = include_str!("../../../../contracts/out/BoundedRegistrar.json");
const TEAM_REGISTRY: &str = include_str!("../../../../contracts/out/TeamRegistry.json");
const TABLE_CHECKER: &str = include_str!("../../../../contracts/out/TableChecker.json");
const ECDSA_TABLE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");

pub(crate) fn table_checker_code(kind: RegistryKind) -> Result<Bytes, Error> {
    init_code(if kind.is_ecdsa() { ECDSA_TABLE_CHECKER } else { TABLE_CHECKER })
}

#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) address: Address,
    /// `None` once the contract exists.
    missing: Option<TransactionRequest>,
}

impl Deployment {
    pub(super) const fn existing(address: Address) -> Self {
        Self { address, missing: None }
    }

    pub(super) fn new(file: &LaunchFile, code: &[u8], arguments: &[u8]) -> Self {
        let salt = keccak256([file.owner.as_slice(), file.id.as_str().as_bytes()].concat());
        let (address, request) = create2::deploy(salt, &[code, arguments].concat());
        Self { address, missing: Some(request) }
    }

    /// With a salt of zero, an operator can check the code from the address.
    pub(super) fn verifiable(creation: &[u8]) -> Self {
        let (address, request) = create2::deploy(B256::ZERO, creation);
        Self { address, missing: Some(request) }
    }

    pub(super) fn registrar(file: &LaunchFile, allocations: Address, keys: Address, set: u32) -> Result<Self, Error> {
        if let Some(terms) = file.stake_terms() {
            let arguments = (allocations, keys, file.owner, set, max_members(terms.strategies.len()) as u64);
            return Ok(Self::new(file, &init_code(BOUNDED_REGISTRAR)?, &arguments.abi_encode_params()));
        }
        Ok(Self::new(file, &init_code(REGISTRAR)?, &(allocations, keys, file.owner, set).abi_encode_params()))
    }

    /// The table checker, or one of this project's registries.
    pub(super) fn checker(file: &LaunchFile) -> Result<Self, Error> {
        if let Some(terms) = file.stake_terms() {
            return Ok(Self::verifiable(&terms.creation()?));
        }
        let Some(eigenlayer) = &file.eigenlayer else {
            return Ok(Self::new(file, &init_code(TEAM_REGISTRY)?, &file.owner.abi_encode()));
        };
        let arguments = (eigenlayer.verifier.unwrap_or_default(), file.owner, eigenlayer.operator_set);
        Ok(Self::new(file, &table_checker_code(file.registry_kind)?, &arguments.abi_encode_params()))
    }

    pub(super) const fn exists(&self) -> bool {
        self.missing.is_none()
    }

    pub(super) fn step(&self, name: &str, chain_id: u64) -> Option<Step> {
        let request = self.missing.clone()?;
        Some(Step { what: format!("deploy {name} at {}", self.address), chain_id, request })
    }
}
