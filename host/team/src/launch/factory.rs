//! Deploys through the standard CREATE2 factory. A deployment is then a plain call, which fits into a Safe's batch, and its address is
//! known beforehand.

use alloy_primitives::address;
use alloy_sol_types::SolValue;
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::{Error, TransactionRequest};
use eigenshift_types::{Address, Bytes, keccak256};

use crate::{LaunchFile, Step};

/// The deterministic deployment proxy. Its calldata is the salt, followed by the creation code.
pub const FACTORY: Address = address!("0x4e59b44847b379578588920cA78FbF26c0B4956C");

const REGISTRAR: &str = include_str!("../../../../contracts/out/Registrar.json");
const TEAM_REGISTRY: &str = include_str!("../../../../contracts/out/TeamRegistry.json");
const TABLE_CHECKER: &str = include_str!("../../../../contracts/out/TableChecker.json");
const ECDSA_TABLE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");

#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) address: Address,
    /// The factory's calldata. `None` once the contract exists.
    missing: Option<Bytes>,
}

impl Deployment {
    pub(super) const fn existing(address: Address) -> Self {
        Self { address, missing: None }
    }

    pub(super) fn new(file: &LaunchFile, code: &[u8], arguments: &[u8]) -> Self {
        let salt = keccak256([file.owner.as_slice(), file.id.as_str().as_bytes()].concat());
        let creation = [code, arguments].concat();
        let calldata = [salt.as_slice(), creation.as_slice()].concat();
        Self { address: FACTORY.create2_from_code(salt.0, creation), missing: Some(calldata.into()) }
    }

    pub(super) fn registrar(file: &LaunchFile, allocations: Address, keys: Address, set: u32) -> Result<Self, Error> {
        Ok(Self::new(file, &init_code(REGISTRAR)?, &(allocations, keys, file.owner, set).abi_encode_params()))
    }

    /// The table checker, or this project's registry.
    pub(super) fn checker(file: &LaunchFile) -> Result<Self, Error> {
        let Some(eigenlayer) = &file.eigenlayer else {
            return Ok(Self::new(file, &init_code(TEAM_REGISTRY)?, &file.owner.abi_encode()));
        };
        let compiled = if file.registry_kind.is_ecdsa() { ECDSA_TABLE_CHECKER } else { TABLE_CHECKER };
        let arguments = (eigenlayer.verifier.unwrap_or_default(), file.owner, eigenlayer.operator_set);
        Ok(Self::new(file, &init_code(compiled)?, &arguments.abi_encode_params()))
    }

    pub(super) const fn exists(&self) -> bool {
        self.missing.is_none()
    }

    pub(super) fn step(&self, name: &str, chain_id: u64) -> Option<Step> {
        let request = TransactionRequest::call(FACTORY, self.missing.clone()?);
        Some(Step { what: format!("deploy {name} at {}", self.address), chain_id, request })
    }
}
