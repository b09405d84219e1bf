//! The public chains that EigenShift knows. Launches take their default terms from this table, nodes their default limits, and the
//! manual its list of chains.

use alloy_primitives::U256;

const GWEI: u64 = 1_000_000_000;

/// Which kinds of registry work on a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registries {
    /// EigenLayer's core contracts and its certificate verifiers are there.
    All,
    CoreOnly,
    /// An OP-stack chain of Ethereum or Sepolia, which also has the verifiers.
    VerifiersOnly,
    /// One without them.
    Bridged,
    /// Only `operator-registry`.
    Own,
    /// Contracts see another chain's block numbers.
    None,
}

/// Amounts are in wei, unless their name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    pub name: &'static str,
    pub chain_ids: &'static [u64],
    pub registries: Registries,
    /// The time between two blocks, in milliseconds. It stands in for a measurement.
    pub block_ms: Option<u64>,
    pub min_gas_price: u64,
    pub max_tip: u64,
    pub data_fee: u64,
    pub data_fee_per_byte: u64,
    pub max_fee_per_gas: u64,
    pub max_coins_per_day: u64,
}

/// Any other chain. Its terms are those of `Fees._defaultTerms`.
pub const OTHER: Network = Network {
    name: "any other",
    chain_ids: &[],
    registries: Registries::Own,
    block_ms: None,
    min_gas_price: 5 * GWEI,
    max_tip: 2 * GWEI,
    data_fee: 0,
    data_fee_per_byte: 0,
    max_fee_per_gas: 1000 * GWEI,
    max_coins_per_day: 1,
};

const ETHEREUM: Network = Network { block_ms: Some(12_000), ..OTHER };

const OP_STACK: Network =
    Network { min_gas_price: GWEI / 10, max_tip: GWEI / 20, data_fee: 1000 * GWEI, data_fee_per_byte: GWEI, ..OTHER };

pub const NETWORKS: [Network; 7] = [
    Network { name: "Ethereum, Sepolia", chain_ids: &[1, 11_155_111], registries: Registries::All, ..ETHEREUM },
    Network { name: "Hoodi", chain_ids: &[560_048], registries: Registries::CoreOnly, ..ETHEREUM },
    Network {
        name: "Base, Base Sepolia",
        chain_ids: &[8453, 84_532],
        registries: Registries::VerifiersOnly,
        block_ms: Some(200),
        ..OP_STACK
    },
    Network {
        name: "OP Mainnet, OP Sepolia",
        chain_ids: &[10, 11_155_420],
        registries: Registries::Bridged,
        ..OP_STACK
    },
    // Its pools demand a tip of 25 gwei, and its endpoints refuse a transaction that may cost more than one coin.
    Network {
        name: "Polygon, Amoy",
        chain_ids: &[137, 80_002],
        min_gas_price: 300 * GWEI,
        max_tip: 150 * GWEI,
        max_fee_per_gas: 1500 * GWEI,
        max_coins_per_day: 500,
        ..OTHER
    },
    Network { name: "BSC, its test network", chain_ids: &[56, 97], max_tip: 5 * GWEI, ..OTHER },
    Network {
        name: "Arbitrum One, Nova, Sepolia",
        chain_ids: &[42_161, 42_170, 421_614],
        registries: Registries::None,
        ..OTHER
    },
];

impl Network {
    #[must_use]
    pub fn of(chain_id: u64) -> Self {
        NETWORKS.into_iter().find(|network| network.chain_ids.contains(&chain_id)).unwrap_or(OTHER)
    }

    /// Whether the chain is known to have `finalized` blocks. Every chain of [`NETWORKS`] has them.
    #[must_use]
    pub const fn finalizes(self) -> bool {
        !self.chain_ids.is_empty()
    }

    #[must_use]
    pub fn max_spending_per_day(self) -> U256 {
        U256::from(self.max_coins_per_day) * U256::from(GWEI * GWEI)
    }

    /// What a sender keeps for the data fee of a transaction, which a rollup's pool adds to its gas.
    pub(crate) fn data_fee_reserve(self, calldata_bytes: usize) -> U256 {
        U256::from(self.data_fee) + U256::from(self.data_fee_per_byte) * U256::from(calldata_bytes)
    }
}
