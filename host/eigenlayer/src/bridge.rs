//! Plays the bridge of an OP-stack rollup between two local chains: it executes the deposits that the portal logs.
//!
//! The second chain is no rollup otherwise. It charges no data fee, and does not follow a reorg of the first.

use alloy_primitives::{Address, B256, Bytes, U64, U256};
use alloy_sol_types::{SolEvent, sol};
use eigenshift_chain::deploy::{FACTORY, Setup, init_code};
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::registry::follower::{self, MESSENGER};
use eigenshift_chain::{Chain, EmbeddedChain, Error, EthereumChain, LogFilter, TransactionRequest};
use eigenshift_types::EventLog;
use serde_json::json;

const LOCAL_BRIDGE: &str = include_str!("../contracts/out/LocalBridge.json");
/// Anvil charges for a deposit, unlike a rollup.
const DEPOSITOR_WEI: u128 = 10_u128.pow(19);

sol! {
    event TransactionDeposited(address indexed from, address indexed to, uint256 indexed version, bytes opaqueData);
}

/// A chain that can execute a call in any account's name.
#[derive(Clone)]
pub enum Rollup {
    Anvil(EthereumChain),
    Embedded(EmbeddedChain),
}

/// A call that the portal has logged. Ether and creations are not bridged.
#[derive(Clone, Debug)]
pub struct Deposit {
    /// Aliased if it is a contract.
    pub from: Address,
    pub request: TransactionRequest,
}

pub struct Bridge {
    pub rollup: Rollup,
    pub portal: Address,
    /// The first block of the first chain whose deposits have not been read.
    next_block: u64,
}

impl Deposit {
    /// `opaqueData` packs the minted ether, the value, the gas limit, whether it is a creation, and the calldata.
    fn decode(log: &EventLog) -> Option<Self> {
        let event = TransactionDeposited::decode_raw_log(log.topics.iter().copied(), &log.data).ok()?;
        let (gas, rest) = event.opaqueData.get(64..)?.split_first_chunk::<8>()?;
        let call = TransactionRequest::call(event.to, Bytes::copy_from_slice(rest.strip_prefix(&[0])?));
        Some(Self { from: event.from, request: TransactionRequest { gas: Some(u64::from_be_bytes(*gas)), ..call } })
    }
}

impl Rollup {
    #[must_use]
    pub fn chain(&self) -> &dyn Chain {
        match self {
            Self::Anvil(chain) => chain,
            Self::Embedded(chain) => chain,
        }
    }

    /// A deposit that fails is no error, as on a rollup.
    #[eigenshift_env::boxed]
    pub async fn execute(&self, Deposit { from, request }: Deposit) -> Result<(), Error> {
        match self {
            Self::Embedded(chain) => chain.deposit(from, request).await.map(drop),
            Self::Anvil(chain) => {
                anvil::fund(chain, &[from], U256::from(DEPOSITOR_WEI)).await?;
                chain.raw_request("anvil_impersonateAccount", json!([from])).await?;
                let call =
                    json!({ "from": from, "to": request.to, "data": request.data, "gas": request.gas.map(U64::from) });
                chain.raw_request("eth_sendTransaction", json!([call])).await.map(drop)
            }
        }
    }

    /// Gives the address of the OP stack's messenger the code of `contract`.
    #[eigenshift_env::boxed]
    pub async fn copy_to_messenger(&self, contract: Address) -> Result<(), Error> {
        match self {
            Self::Embedded(chain) => chain.copy_contract(contract, MESSENGER).await.map(drop),
            Self::Anvil(chain) => {
                let code = chain.raw_request("eth_getCode", json!([contract, "latest"])).await?;
                chain.raw_request("anvil_setCode", json!([MESSENGER, code])).await?;
                chain.raw_request("evm_mine", json!([])).await.map(drop)
            }
        }
    }
}

impl Bridge {
    /// Uses the portal that the two chains have already, or else deploys a stand-in. `first` and `second` send on them.
    #[eigenshift_env::boxed]
    pub async fn open(first: &Setup<'_>, second: &Setup<'_>, rollup: Rollup) -> Result<Self, Error> {
        let next_block = first.chain.head().await?.block.number + 1;
        if let Some(portal) = follower::portal(first.chain, second.chain).await? {
            return Ok(Self { rollup, portal, next_block });
        }
        // A new salt, because one of the chains may have outlived an earlier rehearsal.
        let salt = B256::from(first.env.random_32());
        let code = init_code(LOCAL_BRIDGE)?;
        for setup in [first, second] {
            setup.send(FACTORY, [salt.as_slice(), &code].concat()).await?;
        }
        let portal = FACTORY.create2_from_code(salt.0, &code);
        rollup.copy_to_messenger(portal).await?;
        Ok(Self { rollup, portal, next_block })
    }

    /// Returns the deposits since the last call, in their order.
    #[eigenshift_env::boxed]
    pub async fn deposits(&mut self, first: &dyn Chain) -> Result<Vec<Deposit>, Error> {
        let to = first.head().await?.block.number;
        if to < self.next_block {
            return Ok(Vec::new());
        }
        let topics0 = vec![TransactionDeposited::SIGNATURE_HASH];
        let logs = first.logs(&LogFilter { address: self.portal, topics0, from: self.next_block, to }).await?;
        self.next_block = to + 1;
        Ok(logs.iter().filter_map(Deposit::decode).collect())
    }

    /// Executes them.
    #[eigenshift_env::boxed]
    pub async fn carry(&mut self, first: &dyn Chain) -> Result<(), Error> {
        for deposit in self.deposits(first).await? {
            self.rollup.execute(deposit).await?;
        }
        Ok(())
    }
}
