//! The addresses of EigenLayer's public deployments, from the tables in `Layr-Labs/eigenlayer-contracts` (version 1.9.0) and from Eigen
//! Labs' DevKit.

use std::time::Duration;

use alloy_primitives::address;
use eigenshift_chain::registry::snapshots::known_core;
use eigenshift_chain::rewards::rewards_coordinator;
use eigenshift_types::{Address, Amount, RegistryKind, U256};

use super::EigenLayer;

/// Ethereum's tables arrive weekly, and its deallocation delay is 14 days.
const DEFAULT_STALENESS: Duration = Duration::from_secs(9 * 86_400);

/// Notice of an increase, and the default response window of `AvsBase`.
const DEFAULT_DELAY: Duration = Duration::from_secs(86_400);
/// 0.05 ether: the costliest refresh at 3 gwei.
const DEFAULT_DAILY_REFUNDS_WEI: u64 = 50_000_000_000_000_000;

/// One contract for each signature scheme.
#[derive(Clone, Copy)]
struct Schemes {
    bn254: Address,
    ecdsa: Address,
}

impl Schemes {
    const fn of(self, kind: RegistryKind) -> Address {
        if kind.is_ecdsa() { self.ecdsa } else { self.bn254 }
    }
}

struct Network {
    chain_id: u64,
    /// The chains that have the verifiers, at the same addresses.
    destinations: [u64; 2],
    registry: Address,
    verifiers: Schemes,
    calculators: Schemes,
}

const ETHEREUM_CALCULATORS: Schemes = Schemes {
    bn254: address!("0x55F4b21681977F412B318eCB204cB933bD1dF57c"),
    ecdsa: address!("0xA933CB4cbD0C4C208305917f56e0C3f51ad713Fa"),
};

/// From Hourglass.
const SEPOLIA_CALCULATORS: Schemes = Schemes {
    bn254: address!("0x797d076aB96a5d4104062C15c727447fD8b71eB0"),
    ecdsa: address!("0xbcff2Cb40eD4A80e3A9EB095840986F9c8395a38"),
};

/// DevKit still names this one for Sepolia. It predates the salt in the leaves of BN254 tables.
pub(crate) const OBSOLETE_CALCULATOR: Address = address!("0xa19E3B00cf4aC46B5e6dc0Bbb0Fb0c86D0D65603");
const DEVKIT_CALCULATORS: Schemes =
    Schemes { bn254: OBSOLETE_CALCULATOR, ecdsa: address!("0xaCB5DE6aa94a1908E6FA577C2ade65065333B450") };

static NETWORKS: [Network; 2] = [
    Network {
        chain_id: 1,
        destinations: [1, 8453],
        registry: address!("0x9376A5863F2193cdE13e1aB7c678F22554E2Ea2b"),
        verifiers: Schemes {
            bn254: address!("0x3F55654b2b2b86bB11bE2f72657f9C33bf88120A"),
            ecdsa: address!("0xd0930ee96D07de4F9d493c259232222e46B6EC25"),
        },
        calculators: ETHEREUM_CALCULATORS,
    },
    Network {
        chain_id: 11_155_111,
        destinations: [11_155_111, 84_532],
        registry: address!("0x287381B1570d9048c4B4C7EC94d21dDb8Aa1352a"),
        verifiers: Schemes {
            bn254: address!("0xff58A373c18268F483C1F5cA03Cf885c0C43373a"),
            ecdsa: address!("0xb3Cd1A457dEa9A9A6F6406c6419B1c326670A96F"),
        },
        calculators: SEPOLIA_CALCULATORS,
    },
];

/// For `team init`: a name, the AVS's chain, and the chain where its operators register.
pub(super) const NAMES: [(&str, u32, u32); 4] =
    [("ethereum", 1, 1), ("base", 8453, 1), ("sepolia", 11_155_111, 11_155_111), ("base-sepolia", 84_532, 11_155_111)];

/// Returns EigenLayer's registry of operator sets on a chain where operators register.
#[must_use]
pub fn known_registry(chain_id: u64) -> Option<Address> {
    NETWORKS.iter().find(|network| network.chain_id == chain_id).map(|network| network.registry)
}

/// Returns the verifier on a chain that gets the tables of `source_chain_id`.
pub(crate) fn verifier(source_chain_id: u64, chain_id: u64, kind: RegistryKind) -> Option<Address> {
    let network = NETWORKS.iter().find(|network| network.chain_id == source_chain_id)?;
    network.destinations.contains(&chain_id).then_some(network.verifiers.of(kind))
}

/// Sets the keys that the file omits, as far as they have defaults.
pub(super) fn fill(eigenlayer: &mut EigenLayer, avs_chain_id: u64, kind: RegistryKind) {
    eigenlayer.rewards_coordinator = eigenlayer.rewards_coordinator.or(rewards_coordinator(eigenlayer.chain_id));
    let network = NETWORKS.iter().find(|network| network.chain_id == eigenlayer.chain_id);
    if kind == RegistryKind::StakeRegistry {
        let (manager, registrar) = known_core(eigenlayer.chain_id).unzip();
        eigenlayer.allocation_manager = eigenlayer.allocation_manager.or(manager);
        eigenlayer.key_registrar = eigenlayer.key_registrar.or(registrar);
        eigenlayer.warm_up.get_or_insert(DEFAULT_DELAY);
        eigenlayer.grace.get_or_insert(DEFAULT_DELAY);
        let daily = eigenlayer.daily_refunds.get_or_insert(Amount(U256::from(DEFAULT_DAILY_REFUNDS_WEI)));
        // Nodes warn below one day's cap.
        eigenlayer.refund_balance.get_or_insert(Amount(daily.0.saturating_mul(U256::from(2))));
        return;
    }
    eigenlayer.staleness = eigenlayer.staleness.or(Some(DEFAULT_STALENESS));
    let Some(network) = network else { return };
    eigenlayer.registry = eigenlayer.registry.or(Some(network.registry));
    eigenlayer.calculator = eigenlayer.calculator.or(Some(network.calculators.of(kind)));
    eigenlayer.verifier = eigenlayer.verifier.or(verifier(eigenlayer.chain_id, avs_chain_id, kind));
}

/// Whether a calculator is one of Eigen Labs', which add up the shares of all strategies.
pub(crate) fn is_standard_calculator(calculator: Address) -> bool {
    let mut all = [ETHEREUM_CALCULATORS, SEPOLIA_CALCULATORS, DEVKIT_CALCULATORS].into_iter();
    all.any(|schemes| schemes.bn254 == calculator || schemes.ecdsa == calculator)
}
