//! What each AVS costs the node's operator. The node keeps the totals, and only the admin listener shows them.

use std::collections::BTreeMap;

use eigenshift_engine::AvsHandle;
use eigenshift_types::{Address, Amount, AvsId};
use serde::{Deserialize, Serialize};

/// The costs of a whole node.
#[derive(Clone, Debug, Default)]
pub struct Costs {
    pub avss: BTreeMap<AvsId, AvsCosts>,
    pub shared: SharedCosts,
}

/// The costs of one AVS. [`AvsOverview`](crate::admin::AvsOverview) says what each figure includes.
#[derive(Clone, Debug, Default)]
pub struct AvsCosts {
    pub since_ms: u64,
    pub tasks: u64,
    pub tasks_signed: u64,
    pub gas_paid: Amount,
    pub gas_refunded: Amount,
    pub rewards: Option<SubmittedRewards>,
    /// The recent average, less refunds. Zero while the totals are too young to tell.
    pub gas_wei_per_day: f64,
    pub rpc_requests: u64,
    pub cpu_ms: u64,
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

/// The rewards that the AVS has submitted to EigenLayer for this operator. They include the stakers' share, and may be unclaimed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SubmittedRewards {
    /// The last block that is counted, on the chain where operators register. Only finalized blocks count.
    pub until_block: u64,
    /// At most 16, in the order of their first submission.
    pub tokens: Vec<TokenReward>,
}

/// The sum of the submissions in one token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenReward {
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub token: Address,
    /// In the token's smallest unit, in decimal.
    pub amount: String,
    /// As the token reports them. Null if it does not.
    pub decimals: Option<u8>,
}

/// What the node uses beyond the figures of its AVSs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SharedCosts {
    /// Requests that serve all AVSs of an endpoint: polls, headers, combined event scans, tips and probes.
    pub rpc_requests: u64,
    /// The process's CPU time outside plugins, such as consensus and signatures. The compiler's process is not included.
    pub cpu_ms: u64,
    /// The process's resident memory, less the AVSs' figures. It includes their ledgers and compiled plugins.
    pub memory_bytes: u64,
    /// The rest of the data directory: Raft logs and snapshots, compiled plugins and the audit trail.
    pub disk_bytes: u64,
}

/// How fast each sender account is drained, in wei per day, by chain id and address.
#[derive(Default)]
pub(crate) struct BurnRates(BTreeMap<(u64, Address), f64>);

impl BurnRates {
    pub fn of(running: &[AvsHandle], costs: &Costs) -> Self {
        let mut rates = Self::default();
        for avs in running {
            let service = avs.service();
            let rate = costs.avss.get(&service.avs).map_or(0.0, |costs| costs.gas_wei_per_day);
            rates.add(service.chain_id, avs.spending().account, rate);
        }
        rates
    }

    fn add(&mut self, chain_id: u64, account: Address, wei_per_day: f64) {
        *self.0.entry((chain_id, account)).or_default() += wei_per_day;
    }

    /// `None` if the balance is unknown, or nothing was spent lately.
    pub fn days_left(&self, chain_id: u64, account: Address, balance: Option<Amount>) -> Option<f64> {
        let rate = self.0.get(&(chain_id, account)).copied().filter(|rate| *rate > 0.0)?;
        Some(f64::from(balance?.0) / rate)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::U256;

    use super::*;

    #[test]
    fn avss_with_one_sender_on_one_chain_drain_its_balance_together() {
        let mut rates = BurnRates::default();
        for (chain_id, wei_per_day) in [(1, 10.0), (1, 40.0), (2, 25.0), (3, 0.0)] {
            rates.add(chain_id, Address::ZERO, wei_per_day);
        }
        let balance = Some(Amount(U256::from(100)));
        let days = [1, 2, 3].map(|chain_id| rates.days_left(chain_id, Address::ZERO, balance));
        assert_eq!(days, [Some(2.0), Some(4.0), None]);
    }
}
