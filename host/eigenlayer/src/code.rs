//! The contracts' creation code, and how it is deployed.

use std::collections::BTreeMap;
use std::path::Path;

use alloy_primitives::{Address, Bytes, address};
use alloy_sol_types::abi::TokenSeq;
use alloy_sol_types::{SolCall, SolType, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Error, TransactionRequest};
use eigenshift_env::files::{FileError, file_error, read_text};

use crate::DeployError;

sol! {
    function upgradeAndCall(address proxy, address implementation, bytes data);
    function upgrade(address proxy, address implementation);
}

/// An address for constructor arguments that name a contract which is never called.
pub(crate) const NOBODY: Address = address!("0x0000000000000000000000000000000000000001");

const MAX_CONTRACTS_BYTES: u64 = 16 << 20;

/// The creation code of each contract in hexadecimal, by package and name, such as `core/KeyRegistrar`.
pub struct Contracts(BTreeMap<String, String>);

impl Contracts {
    /// Reads a JSON file with the creation code of each contract.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        serde_json::from_str(&read_text(path, MAX_CONTRACTS_BYTES)?)
            .map(Self)
            .map_err(|error| file_error(path, format!("{error}: delete the file, or unset EIGENSHIFT_EIGENLAYER")))
    }

    /// Returns a contract's creation code without constructor arguments. `libraries` are the libraries that the contract calls. The stored
    /// code has each library's name, padded with `_` to 40 characters, in place of its address.
    fn link(&self, name: &'static str, libraries: &[(&str, Address)]) -> Result<Vec<u8>, DeployError> {
        let mut code = self.0.get(name).ok_or(DeployError::InvalidCode(name))?.clone();
        for (library, address) in libraries {
            code = code.replace(&format!("{library:_<40}"), &format!("{address:x}").replace("0x", ""));
        }
        code.parse::<Bytes>().map(|code| code.to_vec()).map_err(|_| DeployError::InvalidCode(name))
    }
}

/// Deploys contracts one after the other, from one account that owns all of them.
pub struct Deployer<'a> {
    pub owner: &'a Setup<'a>,
    pub contracts: &'a Contracts,
    /// The contract that may change a proxy's implementation.
    admin: Address,
    /// The implementation of a proxy before [`Deployer::fill`].
    empty: Address,
}

impl<'a> Deployer<'a> {
    pub async fn new(owner: &'a Setup<'a>, contracts: &'a Contracts) -> Result<Self, DeployError> {
        let mut deployer = Self { owner, contracts, admin: Address::ZERO, empty: Address::ZERO };
        deployer.admin = deployer.create("middleware/ProxyAdmin", &[], ()).await?;
        deployer.empty = deployer.create("middleware/EmptyContract", &[], ()).await?;
        Ok(deployer)
    }

    pub async fn create<A: SolValue>(
        &self,
        name: &'static str,
        libraries: &[(&str, Address)],
        arguments: A,
    ) -> Result<Address, DeployError>
    where
        for<'t> <A::SolType as SolType>::Token<'t>: TokenSeq<'t>,
    {
        let mut data = self.contracts.link(name, libraries)?;
        data.extend(arguments.abi_encode_params());
        let request = TransactionRequest { data: data.into(), ..TransactionRequest::default() };
        let receipt = self.owner.run(&request).await.map_err(|error| DeployError::Transaction { what: name, error })?;
        receipt.contract.ok_or_else(|| Error::Malformed(format!("the receipt of {name} names no contract")).into())
    }

    /// Deploys a proxy with an empty implementation. EigenLayer's contracts need each other's addresses, so their
    /// proxies are deployed first.
    pub async fn proxy(&self) -> Result<Address, DeployError> {
        let arguments = (self.empty, self.admin, Bytes::new());
        self.create("middleware/TransparentUpgradeableProxy", &[], arguments).await
    }

    /// Gives a proxy its implementation, and initialises it with the calldata `initialize`.
    pub async fn fill(
        &self,
        proxy: Address,
        implementation: Address,
        initialize: Option<Vec<u8>>,
    ) -> Result<(), DeployError> {
        match initialize {
            Some(data) => self.send(self.admin, &upgradeAndCallCall { proxy, implementation, data: data.into() }).await,
            None => self.send(self.admin, &upgradeCall { proxy, implementation }).await,
        }
    }

    pub async fn send<C: SolCall>(&self, to: Address, call: &C) -> Result<(), DeployError> {
        let sent = self.owner.send(to, call.abi_encode()).await;
        sent.map(drop).map_err(|error| DeployError::Transaction { what: C::SIGNATURE, error })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_malformed_file_is_an_error_that_names_it() {
        for name in ["missing.json", "Cargo.toml"] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
            assert!(Contracts::read(&path).is_err_and(|error| error.to_string().contains(name)), "{name}");
        }
    }

    #[test]
    fn only_a_known_contract_with_all_its_libraries_has_code() {
        let contracts = Contracts(BTreeMap::from([("A".to_owned(), format!("0x{:_<40}", "Library"))]));
        assert_eq!(contracts.link("A", &[("Library", NOBODY)]).unwrap(), NOBODY.to_vec());
        assert!(matches!(contracts.link("A", &[]), Err(DeployError::InvalidCode("A"))));
        assert!(matches!(contracts.link("B", &[]), Err(DeployError::InvalidCode("B"))));
    }
}
