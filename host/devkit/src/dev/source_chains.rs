//! The source chains of `eigenshift dev`: one more embedded chain for each `[[chain]]` of `avs.toml`.
//!
//! Each chain's clock runs behind by almost its `lag`. The unchanged bundle therefore sees an event within seconds.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_chain::{EmbeddedChain, Wallet};
use eigenshift_config::{ValueError, parse_address};
use eigenshift_env::Env;
use eigenshift_node::local::setup;
use eigenshift_plugin::Manifest;
use eigenshift_plugin::manifest::Trigger;
use eigenshift_types::Address;

use super::endpoint;
use crate::author::contract::Contract;
use crate::cluster::embedded_options;
use crate::{Error, note};

/// The part of `lag` that an event still waits. Timestamps are whole seconds, so two chains' clocks differ by up to one.
/// With less, a chain might have no block after its anchor, and reads would be unavailable.
const REMAINING_LAG: Duration = Duration::from_secs(2);

/// A value of `--source-contract`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceContract {
    chain: u64,
    address: Option<Address>,
    file: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidSourceContract {
    #[error("write a chain id and a file, such as 1=Outbox.json, or 1:ADDRESS=Outbox.json")]
    Form,
    #[error(transparent)]
    Address(#[from] ValueError),
}

impl FromStr for SourceContract {
    type Err = InvalidSourceContract;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('=').filter(|(_, file)| !file.is_empty());
        let (location, file) = parts.ok_or(InvalidSourceContract::Form)?;
        let (chain, address) = match location.split_once(':') {
            Some((chain, address)) => (chain, Some(parse_address(address)?)),
            None => (location, None),
        };
        let chain = chain.parse().map_err(|_| InvalidSourceContract::Form)?;
        Ok(Self { chain, address, file: file.into() })
    }
}

/// The source chains of the first build, by id.
pub struct SourceChains(BTreeMap<u64, ChainSpec>);

struct ChainSpec {
    lag: Duration,
    /// The addresses of the chain's event triggers.
    watched: Vec<Address>,
    /// The compiled contracts to deploy.
    contracts: BTreeMap<Address, String>,
}

fn watched_addresses(manifest: &Manifest, id: u64) -> Vec<Address> {
    let address = |trigger: &Trigger| match trigger {
        Trigger::ChainEvent { chain, address, .. } if *chain == id => Some(*address),
        _ => None,
    };
    manifest.triggers.iter().filter_map(address).collect()
}

impl SourceChains {
    /// Reads the contracts, and assigns each its address. Blocks the thread.
    pub fn read(manifest: &Manifest, contracts: &[SourceContract]) -> Result<Self, Error> {
        let mut specs = BTreeMap::new();
        for chain in &manifest.chains {
            let watched = watched_addresses(manifest, chain.id);
            specs.insert(chain.id, ChainSpec { lag: chain.lag, watched, contracts: BTreeMap::new() });
        }
        for contract in contracts {
            let chain = contract.chain;
            let spec = specs.get_mut(&chain).ok_or(Error::UnlistedChain(chain))?;
            let address = contract.address.or(spec.watched.first().copied()).ok_or(Error::NoSourceAddress(chain))?;
            if spec.contracts.insert(address, Contract::read_source(&contract.file)?).is_some() {
                return Err(Error::SourceAddressTaken { chain, address });
            }
        }
        Ok(Self(specs))
    }

    /// Starts the chains, serves them on the ports after the AVS's chain's, and deploys the contracts.
    pub async fn start(&self, env: &Env, owner: &Wallet) -> Result<Vec<EmbeddedChain>, Error> {
        let mut chains = Vec::new();
        for ((id, spec), port) in self.0.iter().zip(endpoint::PORT + 1..) {
            chains.push(spec.start(*id, port, env, owner).await?);
        }
        Ok(chains)
    }

    /// Fails if a new build needs a chain that is not running, or that runs with the clock for another `lag`.
    pub fn check(&self, manifest: &Manifest) -> Result<(), Error> {
        let mut chains = manifest.chains.iter();
        let changed = chains.find(|chain| self.0.get(&chain.id).is_none_or(|spec| spec.lag != chain.lag));
        changed.map_or(Ok(()), |chain| Err(Error::SourceChainChanged(chain.id)))
    }
}

impl ChainSpec {
    async fn start(&self, id: u64, port: u16, env: &Env, owner: &Wallet) -> Result<EmbeddedChain, Error> {
        let mut accounts = DEVELOPMENT_ACCOUNTS.to_vec();
        accounts.push(owner.address());
        let behind = self.lag.saturating_sub(REMAINING_LAG).as_secs();
        let mut options = embedded_options(env, accounts);
        options.chain_id = id;
        options.start_time = options.start_time.saturating_sub(behind);
        let chain = EmbeddedChain::start(options, env)?;
        chain.set_automine(true).await?;
        let endpoint = endpoint::serve(env, chain.clone(), port, None).await?;
        note(&format!("source chain {id} at http://{endpoint}"));
        if behind > 0 {
            let wait = REMAINING_LAG.as_secs();
            note(&format!("its clock runs {behind} s behind, so events wait {wait} s instead of the whole lag"));
        }
        for (address, compiled) in &self.contracts {
            let deployed = setup(&chain, env, owner).deploy(compiled, &[]).await?;
            chain.copy_contract(deployed, *address).await?;
            note(&format!("your contract {address} is on chain {id}"));
        }
        for address in self.watched.iter().filter(|address| !self.contracts.contains_key(*address)) {
            note(&format!("a trigger's contract is missing: deploy it, or add --source-contract {id}:{address}=FILE"));
        }
        Ok(chain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = include_str!("../../../../plugins/message-attestor/avs.toml");
    const OUTBOX: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../plugins/message-attestor/contracts/out/Outbox.json");

    fn read(locations: &[&str]) -> Result<SourceChains, Error> {
        let contract = |location: &&str| format!("{location}={OUTBOX}").parse().unwrap();
        let contracts: Vec<SourceContract> = locations.iter().map(contract).collect();
        SourceChains::read(&Manifest::parse(MANIFEST).unwrap(), &contracts)
    }

    #[test]
    fn a_contract_gets_the_given_address_or_that_of_the_trigger() {
        let other = Address::repeat_byte(1);
        let SourceChains(specs) = read(&["31338", &format!("31338:{other}")]).unwrap();
        let spec = &specs[&31338];
        assert_eq!(spec.contracts.keys().copied().collect::<Vec<_>>(), [other, spec.watched[0]]);
        assert!(matches!(read(&["1"]), Err(Error::UnlistedChain(1))));
        assert!(matches!(read(&["31338", "31338"]), Err(Error::SourceAddressTaken { .. })));
    }

    #[test]
    fn a_malformed_option_is_refused() {
        for text in ["Outbox.json", "1=", "=Outbox.json", "one=Outbox.json", "1:0x01=Outbox.json"] {
            assert!(text.parse::<SourceContract>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_build_with_another_chain_or_lag_needs_a_restart() {
        let chains = read(&[]).unwrap();
        let check = |from: &str, to: &str| chains.check(&Manifest::parse(&MANIFEST.replace(from, to)).unwrap());
        assert!(check("0.1.0", "0.2.0").is_ok());
        assert!(matches!(check("20m", "5s"), Err(Error::SourceChainChanged(31338))));
        assert!(matches!(check("31338", "1"), Err(Error::SourceChainChanged(1))));
    }
}
