//! Who can answer an AVS's questions without stake, by giving all weight to a key of their own.

use std::collections::BTreeSet;

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::registry::permissions::{Controller, Permission};
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, Registry, TableRegistry};
use serde::Serialize;

use crate::diagnosis::enumerate;
use crate::probe::probe;

sol! {
    struct OperatorSet { address avs; uint32 id; }
    struct OperatorSetConfig { address owner; uint32 maxStalenessPeriod; }

    function owner() returns (address);

    // `AllocationManager`.
    function setAVSRegistrar(address avs, address registrar);

    // `CrossChainRegistry`.
    function getOperatorTableCalculator(OperatorSet set) returns (address);
    function setOperatorTableCalculator(OperatorSet set, address calculator);
    function createGenerationReservation(OperatorSet set, address calculator, OperatorSetConfig config);

    // The certificate verifier, and `OperatorTableUpdater`.
    function operatorTableUpdater() returns (address);
    function getGenerator() returns (OperatorSet);
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Authority {
    /// The AVS's admins and appointees that can replace the table calculator. Without tables, the registry's owner.
    pub admins: BTreeSet<Address>,
    pub calculator: Option<Address>,
    pub root_signers: Option<RootSigners>,
    /// For a `StakeRegistry`: whether the contract is this release's. `admins` can then only admit and eject.
    pub is_ownerless: Option<bool>,
    /// Its `FollowerRegistry` on the AVS's chain.
    pub follower: Option<Address>,
}

/// The operator set that signs EigenLayer's global table root.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RootSigners {
    pub avs: Address,
    pub id: u32,
    /// The account that can replace it.
    pub owner: Address,
}

impl Authority {
    /// `source` is the chain where operators register.
    #[eigenshift_env::boxed]
    pub async fn read(chain: &dyn Chain, source: &dyn Chain, registry: Registry) -> Result<Self, Error> {
        if let Registry::StakeRegistry(set) = registry {
            let state = State::of(source, chain, set).await?;
            let terms = &state.terms;
            let permission =
                Permission { target: terms.allocationManager, selector: setAVSRegistrarCall::SELECTOR.into() };
            let mut admins = BTreeSet::new();
            if let Some(controller) = Controller::find(source, registry, state.head.block.hash).await? {
                admins.extend(controller.holders(set.avs, permission).await?);
            }
            return Ok(Self {
                admins,
                is_ownerless: Some(state.is_genuine(set)),
                follower: set.follower,
                ..Self::default()
            });
        }
        let Some(set) = registry.tables() else {
            let owner = probe(source, registry.address(), ownerCall {}).await?;
            return Ok(Self { admins: owner.into_iter().collect(), ..Self::default() });
        };
        let mut admins = BTreeSet::new();
        if let Some(controller) = Controller::find(source, registry, source.head().await?.block.hash).await? {
            for selector in [setOperatorTableCalculatorCall::SELECTOR, createGenerationReservationCall::SELECTOR] {
                admins.extend(
                    controller.holders(set.avs, Permission { target: set.registry, selector: selector.into() }).await?,
                );
            }
        }
        let call = getOperatorTableCalculatorCall { set: OperatorSet { avs: set.avs, id: set.id } };
        let calculator = probe(source, set.registry, call).await?;
        Ok(Self { admins, calculator, root_signers: root_signers(chain, set).await?, ..Self::default() })
    }

    /// Returns one line for each party.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let names: Vec<String> = self.admins.iter().map(Address::to_string).collect();
        let admins = if names.is_empty() { "the registry's admins".to_owned() } else { enumerate(&names) };
        if let Some(is_genuine) = self.is_ownerless {
            let mut lines = vec![format!(
                "{admins} cannot assign stake, but can eject all others, and then answer with only the minimum stake"
            )];
            if self.follower.is_some() {
                lines.push("the stake arrives through the rollup's bridge, so those who can upgrade the rollup can answer without stake".to_owned());
            }
            if !is_genuine {
                lines.push("the registry is not this release's `StakeRegistry` for this set on EigenLayer's own core: it may let somebody answer without stake".to_owned());
            }
            return lines;
        }
        let Some(calculator) = self.calculator else {
            return vec![format!("{admins} can answer without stake, by changing the registry's weights")];
        };
        let signers = self.root_signers.map_or_else(String::new, |RootSigners { avs, id, owner }| {
            format!(": operator set {id} of {avs}, which {owner} can replace")
        });
        vec![
            format!("{admins} can answer without stake, by replacing the table calculator {calculator}"),
            format!("so can the signers of EigenLayer's global table root{signers}"),
        ]
    }
}

async fn root_signers(chain: &dyn Chain, set: TableRegistry) -> Result<Option<RootSigners>, Error> {
    let Some(updater) = probe(chain, set.verifier, operatorTableUpdaterCall {}).await? else { return Ok(None) };
    let generator = probe(chain, updater, getGeneratorCall {}).await?;
    let owner = probe(chain, updater, ownerCall {}).await?;
    Ok(generator.zip(owner).map(|(OperatorSet { avs, id }, owner)| RootSigners { avs, id, owner }))
}
