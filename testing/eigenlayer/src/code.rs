//! The contracts' creation code, and how it is deployed.

use std::collections::BTreeMap;
use std::path::Path;

use alloy_primitives::{Address, Bytes, address};
use alloy_sol_types::abi::TokenSeq;
use alloy_sol_types::{SolCall, SolType, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Receipt, TransactionRequest};

sol! {
    function upgradeAndCall(address proxy, address implementation, bytes data);
    function upgrade(address proxy, address implementation);
}

/// An address for constructor arguments that name a contract which the tests never call.
pub const NOBODY: Address = address!("0x0000000000000000000000000000000000000001");

/// The creation code of each contract in hexadecimal, by package and name, such as `core/KeyRegistrar`.
pub struct Contracts(BTreeMap<String, String>);

impl Contracts {
    /// Reads the file that `EIGENSHIFT_EIGENLAYER` names.
    #[must_use]
    pub fn from_env() -> Self {
        let path = std::env::var("EIGENSHIFT_EIGENLAYER");
        let path = path.expect("set EIGENSHIFT_EIGENLAYER to the path that `cargo xtask eigenlayer` prints");
        Self::read(Path::new(&path))
    }

    /// Reads a JSON file with the creation code of each contract.
    #[must_use]
    pub fn read(path: &Path) -> Self {
        let text = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self(serde_json::from_slice(&text).expect("a JSON object with creation codes"))
    }

    /// Returns a contract's creation code without constructor arguments. `libraries` are the libraries that the contract calls. The stored
    /// code has each library's name, padded with `_` to 40 characters, in place of its address.
    fn code(&self, name: &str, libraries: &[(&str, Address)]) -> Vec<u8> {
        let mut code = self.0.get(name).unwrap_or_else(|| panic!("there is no contract {name}")).clone();
        for (library, address) in libraries {
            code = code.replace(&format!("{library:_<40}"), &format!("{address:x}").replace("0x", ""));
        }
        code.parse::<Bytes>().unwrap_or_else(|_| panic!("{name} is not linked")).to_vec()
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
    pub async fn new(owner: &'a Setup<'a>, contracts: &'a Contracts) -> Self {
        let mut deployer = Self { owner, contracts, admin: Address::ZERO, empty: Address::ZERO };
        deployer.admin = deployer.create("middleware/ProxyAdmin", &[], ()).await;
        deployer.empty = deployer.create("middleware/EmptyContract", &[], ()).await;
        deployer
    }

    pub async fn create<A: SolValue>(&self, name: &str, libraries: &[(&str, Address)], arguments: A) -> Address
    where
        for<'t> <A::SolType as SolType>::Token<'t>: TokenSeq<'t>,
    {
        let mut data = self.contracts.code(name, libraries);
        data.extend(arguments.abi_encode_params());
        let request = TransactionRequest { data: data.into(), ..TransactionRequest::default() };
        let receipt = self.owner.run(&request).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        receipt.contract.expect("the address of a new contract")
    }

    /// Deploys a proxy with an empty implementation. EigenLayer's contracts need each other's addresses, so their
    /// proxies are deployed first.
    pub async fn proxy(&self) -> Address {
        let arguments = (self.empty, self.admin, Bytes::new());
        self.create("middleware/TransparentUpgradeableProxy", &[], arguments).await
    }

    /// Gives a proxy its implementation, and initialises it with the calldata `initialize`.
    pub async fn fill(&self, proxy: Address, implementation: Address, initialize: Option<Vec<u8>>) {
        match initialize {
            Some(data) => {
                self.send(self.admin, &upgradeAndCallCall { proxy, implementation, data: data.into() }).await;
            }
            None => {
                self.send(self.admin, &upgradeCall { proxy, implementation }).await;
            }
        }
    }

    pub async fn send<C: SolCall>(&self, to: Address, call: &C) -> Receipt {
        let sent = self.owner.send(to, call.abi_encode()).await;
        sent.unwrap_or_else(|error| panic!("{}: {error}", C::SIGNATURE))
    }
}
