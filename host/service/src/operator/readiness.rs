//! What a registered operator still lacks before its node can sign responses and send transactions.

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::development::{self, Key, KnownKey};
use eigenshift_chain::registry::enrol::QuorumStatus;
use eigenshift_chain::registry::members::RegistrationStatus;
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, registry};
use eigenshift_ledger::settings::Settings;
use eigenshift_plugin::inspect::inspect;
use eigenshift_types::join::OUTBOUND_HTTP_URL;
use eigenshift_types::{Address, Amount, Registry, Stake, U256, duration};

use super::{Operator, sorted};
use crate::ServiceError;
use crate::config::AvsConfig;

sol! {
    function operatorOf(address submitter) returns (address);
}

/// A low estimate of the gas that a transaction with a certificate uses. The pairing check alone takes over 100,000.
const CERTIFICATE_GAS: u64 = 200_000;

/// Why a node will not sign or will not send transactions, although its operator may be registered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortfall {
    #[error(
        "the operator has no stake in the quorums {0:?}, so its signatures do not count: ask the AVS's team to set its stake"
    )]
    NoStake(Vec<u8>),
    #[error(
        "quorum {quorum} needs a stake of {minimum}, and the operator has {stake}: deposit tokens with EigenLayer, have them \
         delegated to the operator, or allocate them to the AVS"
    )]
    BelowMinimum { quorum: u8, stake: u128, minimum: u128 },
    #[error(
        "the operator has no stake in the operator set, so its signatures do not count: deposit tokens with EigenLayer or have them \
         delegated, set `allocate`, and run `eigenshift operator register`"
    )]
    NoWeight,
    #[error(
        "the operator has no weight in the stake registry, whose minimum is {0}, so its signatures do not count: deposit tokens with \
         EigenLayer or have them delegated, and run `eigenshift operator register`"
    )]
    BelowMinimumWeight(Stake),
    #[error("the operator has no stake in the operator set until its allocation takes effect: wait for block {0}")]
    PendingAllocation(u32),
    #[error(
        "the AVS's chain has no valid operator table with this operator, so its signatures do not count yet: wait for the next \
         table, or try `eigenshift operator update-table`"
    )]
    NotInTable,
    #[error(
        "the operator's stake does not count yet: a running node refreshes the stake registry within minutes, and the stake counts after \
         a warm-up of {0}"
    )]
    NotCounted(String),
    #[error("the operator's stake is warming up in the stake registry: it counts in {0}")]
    WarmingUp(String),
    #[error(
        "the sender {sender} has {balance}, and one transaction needs about {needed} at the current fees: send it ether"
    )]
    LowBalance { sender: Address, balance: Amount, needed: Amount },
    #[error(
        "{contract} refuses the sender {sender} in the functions that it reserves for operators: run `eigenshift operator \
         name-sender --contract {contract}`"
    )]
    UnnamedSender { sender: Address, contract: Address },
}

/// Returns the settings in `[avs.cluster]`. `None` if the section is missing or invalid.
fn configured_settings(avs: &AvsConfig) -> Option<Settings> {
    avs.cluster.clone()?.settings(avs.registry(), avs.curve).ok()
}

fn has_stake(stakes: &[Stake]) -> bool {
    stakes.iter().any(|stake| !stake.get().is_zero())
}

/// The middleware removes a member that is below the minimum at its next update of the stakes.
fn quorum_shortfall(quorum: &QuorumStatus) -> Option<Shortfall> {
    let minimum = quorum.minimum_stake.max(1);
    let shortfall = Shortfall::BelowMinimum { quorum: quorum.number, stake: quorum.stake, minimum };
    (quorum.is_member && quorum.stake < minimum).then_some(shortfall)
}

fn no_weight(status: &RegistrationStatus) -> Shortfall {
    let pending = status.allocations.iter().filter(|part| part.pending > 0).map(|part| part.effect_block).min();
    pending.map_or(Shortfall::NoWeight, Shortfall::PendingAllocation)
}

/// `now` is the timestamp of the newest block on the AVS's chain.
fn operator_set_shortfall(status: &RegistrationStatus, now: u64) -> Option<Shortfall> {
    if !status.is_member {
        return None;
    }
    if !has_stake(&status.weights) {
        return Some(no_weight(status));
    }
    let is_valid = status.table.as_ref().is_some_and(|table| !table.is_disabled && !table.is_stale(now));
    (!is_valid || status.is_in_table == Some(false)).then_some(Shortfall::NotInTable)
}

impl Operator {
    /// Returns the keys with a public secret, among `keys` and the accounts that the AVS's section names.
    pub fn known_keys(avs: &AvsConfig, keys: &[Key<'_>]) -> Vec<KnownKey> {
        let cluster_publishers = configured_settings(avs).into_iter().flat_map(|settings| settings.publishers);
        let publishers = avs.publishers().into_iter().chain(cluster_publishers).map(Key::Publisher);
        let accounts = [avs.operator.map(Key::Operator), avs.sender.map(Key::Sender)].into_iter().flatten();
        development::known_keys(avs.chain_id, keys.iter().copied().chain(accounts).chain(publishers))
    }

    /// Returns everything that the operator and its sender lack, apart from the steps of the registration.
    pub async fn shortfalls(&self, sender: Address) -> Result<Vec<Shortfall>, ServiceError> {
        let mut shortfalls = Vec::from_iter(self.stake_shortfall(&[]).await?);
        if self.sends_transactions() {
            shortfalls.extend(self.balance_shortfall(sender).await?);
            shortfalls.extend(self.refusals_of(sender).await?);
        }
        Ok(shortfalls)
    }

    /// Checks the stake of a registered operator. `cluster_quorums` are those of the running cluster, if they are known.
    pub async fn stake_shortfall(&self, cluster_quorums: &[u8]) -> Result<Option<Shortfall>, ServiceError> {
        let account = self.wallet.address();
        match self.avs.registry() {
            own @ Registry::OperatorRegistry(_) => {
                let head = self.source.head().await?.block;
                if !registry::is_registered(&self.source, own, account, head.hash).await? {
                    return Ok(None);
                }
                let quorums = match configured_settings(&self.avs) {
                    _ if !cluster_quorums.is_empty() => cluster_quorums.to_vec(),
                    Some(settings) => settings.quorums.numbers,
                    None => self.quorums.clone(),
                };
                let quorums = if quorums.is_empty() { vec![0] } else { sorted(quorums) };
                let answer = registry::answer(&self.source, own, self.avs.curve, &quorums, head).await?;
                let set = tokio::task::block_in_place(|| answer.operators(head))?;
                let is_staked = set.by_address(account).is_some_and(|operator| has_stake(&operator.stakes));
                Ok((!is_staked).then_some(Shortfall::NoStake(quorums)))
            }
            Registry::Middleware { .. } => {
                let status = self.coordinator().await?.registration_status(account, &self.quorums).await?;
                Ok(status.quorums.iter().find_map(quorum_shortfall))
            }
            Registry::StakeRegistry(set) => {
                let status = self.set_contracts(set.contracts()).await?.core_status(account).await?;
                let state = State::read(&self.source, set.registry).await?;
                let standing = state.standing(&self.source, account).await?;
                let text = |seconds: u64| duration::text(seconds.saturating_mul(1000));
                Ok(match standing.warm_at.map(|time| time.saturating_sub(state.head.timestamp)) {
                    _ if !status.is_member || standing.counted > 0 => None,
                    _ if standing.slashable == 0 => Some(no_weight(&status)),
                    Some(seconds) => Some(Shortfall::WarmingUp(text(seconds.max(1).next_multiple_of(60)))),
                    None => Some(Shortfall::NotCounted(text(state.terms.warmUp.into()))),
                })
            }
            Registry::EcdsaStakeRegistry(_) => Ok(super::stake_registry::shortfall(&self.stake_status().await?)),
            Registry::OperatorSet(set) | Registry::EcdsaOperatorSet(set) => {
                let status = self.set_contracts(set).await?.registration_status(&self.chain, account).await?;
                Ok(operator_set_shortfall(&status, self.chain.head().await?.timestamp))
            }
        }
    }

    /// Whether the node will pay for gas: it can aggregate, and its plugin submits results. A plugin that cannot be read is assumed to.
    pub(crate) fn sends_transactions(&self) -> bool {
        let submits = || Some(inspect(self.avs.bundle().ok()?.component()).ok()?.submits());
        self.url != OUTBOUND_HTTP_URL && tokio::task::block_in_place(submits).unwrap_or(true)
    }

    /// Checks that the sender can pay for one transaction.
    pub(crate) async fn balance_shortfall(&self, sender: Address) -> Result<Option<Shortfall>, ServiceError> {
        let balance = Amount(self.chain.balance(sender).await?);
        let needed = Amount(self.chain.balance_needed(CERTIFICATE_GAS).await?.max(U256::from(1)));
        Ok((balance < needed).then_some(Shortfall::LowBalance { sender, balance, needed }))
    }

    /// Asks the configured contracts whether they know the sender. Only those with `operatorOf` can tell.
    pub(crate) async fn refusals_of(&self, sender: Address) -> Result<Vec<Shortfall>, ServiceError> {
        let operator = self.wallet.address();
        if sender == operator {
            return Ok(Vec::new());
        }
        let mut refusals = Vec::new();
        for contract in self.contracts() {
            let Some(named_by) = self.operator_of(contract, sender).await? else { continue };
            // The rule of `Submitters.sol`. This operator's own registration is reported separately.
            if named_by != operator && !self.is_operator(named_by).await? && !self.is_operator(sender).await? {
                refusals.push(Shortfall::UnnamedSender { sender, contract });
            }
        }
        Ok(refusals)
    }

    /// Returns the operator that has named `submitter` in a contract, or zero. `None` if the contract lacks `operatorOf`.
    pub(super) async fn operator_of(
        &self,
        contract: Address,
        submitter: Address,
    ) -> Result<Option<Address>, ServiceError> {
        let head = self.chain.head().await?.block.hash;
        match self.chain.call(contract, operatorOfCall { submitter }.abi_encode().into(), head).await {
            Ok(output) => Ok(operatorOfCall::abi_decode_returns(&output).ok()),
            Err(eigenshift_chain::Error::Reverted(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn is_operator(&self, account: Address) -> Result<bool, ServiceError> {
        let head = self.source.head().await?.block.hash;
        Ok(registry::is_registered(&self.source, self.avs.registry(), account, head).await?)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::registry::members::Allocation;

    use super::*;

    #[test]
    fn a_member_of_a_quorum_needs_the_minimum_stake_and_more_than_none() {
        for (is_member, stake, minimum_stake, is_short) in
            [(true, 10, 10, false), (true, 9, 10, true), (true, 0, 0, true), (true, 1, 0, false), (false, 0, 10, false)]
        {
            let quorum = QuorumStatus { number: 0, is_member, stake, minimum_stake };
            assert_eq!(quorum_shortfall(&quorum).is_some(), is_short, "{quorum:?}");
        }
    }

    #[test]
    fn a_member_of_an_operator_set_needs_weight_and_then_a_table() {
        let shortfall = |is_member, weight: u128, pending| {
            let status = RegistrationStatus {
                is_operator: true,
                key: None,
                allocations: vec![Allocation { strategy: Address::ZERO, magnitude: 0, pending, effect_block: 70 }],
                is_member,
                weights: vec![Stake::from(weight)],
                table: None,
                is_in_table: None,
            };
            operator_set_shortfall(&status, 0)
        };
        assert_eq!(shortfall(false, 0, 0), None);
        assert_eq!(shortfall(true, 0, 0), Some(Shortfall::NoWeight));
        assert_eq!(shortfall(true, 0, 5), Some(Shortfall::PendingAllocation(70)));
        assert_eq!(shortfall(true, 9, 0), Some(Shortfall::NotInTable));
    }
}
