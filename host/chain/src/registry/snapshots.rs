//! Reads a `StakeRegistry`, and finds the transactions that keep it fresh.
//!
//! Its operators are read like those of an `OperatorRegistry`: see [`answer`](super::answer).

use alloy_primitives::{Address, B256, U256, address};
use alloy_sol_types::{SolCall, SolError, SolValue, sol};
use eigenshift_types::{Amount, StakeSet, duration};
use serde::Serialize;

pub use self::abi::Terms;
use super::follower::Follower;
use super::{decode, read};
use crate::deploy::{FACTORY, init_code};
use crate::{Chain, Error, GasPrice, Header, TransactionRequest};

const COMPILED: &str = include_str!("../../../../contracts/out/StakeRegistry.json");

/// With these, the costliest refresh fits a transaction under Amsterdam.
const MAX_MEMBERS: usize = 200;
const MAX_ALLOCATIONS: usize = 600;
/// In one transaction. Each takes a million gas under Amsterdam.
pub const MAX_ENROLMENTS: usize = 8;
/// `UpkeepRefunds.MAX_TIP`, in wei.
pub(super) const MAX_REFUNDED_TIP: u128 = 2_000_000_000;
/// A renewal is due before this, whatever the registry's grace is.
const WARNING_SECONDS: u64 = 60 * 3600;

pub mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contract's interface")]
    use super::sol;

    sol! {
        #[derive(Debug, PartialEq, Eq)]
        struct Terms {
            address allocationManager;
            address keyRegistrar;
            address avs;
            uint32 operatorSetId;
            address[] strategies;
            uint96 minTotalStake;
            uint32 warmUp;
            uint32 grace;
            uint96 dailyRefunds;
        }

        #[derive(Debug, Copy)]
        struct Span { uint32 number; uint32 fromBlock; uint32 untilBlock; uint64 validUntil; }

        error NothingToMaintain();

        function terms() returns (Terms);
        function grace() returns (uint32);
        function refunded() returns (uint128);
        function state() returns (uint32 sequence, uint64 expiry, uint96 total, uint256 balance);
        function roster() returns (address[] members, address[] unenrolled);
        function standing(address operator) returns (uint96 slashable, uint96 counted, uint40 warmAt);
        function spanAt(uint32 blockNumber) returns (Span);
        function enrol(address[] operators);
        function refresh();
        function maintain(uint32 seen, address[] operators) returns (uint64 gasUsed, uint256 allowance);
    }
}

/// Returns EigenLayer's allocation manager and key registrar on a public chain, as of its version 1.9.0.
#[must_use]
pub const fn known_core(chain_id: u64) -> Option<(Address, Address)> {
    match chain_id {
        1 => Some((
            address!("0x948a420b8CC1d6BFd0B6087C2E7c344a2CD0bc39"),
            address!("0x54f4bC6bDEbe479173a2bbDc31dD7178408A57A4"),
        )),
        11_155_111 => Some((
            address!("0x42583067658071247ec8CE0A516A58f682002d07"),
            address!("0xA4dB30D08d8bbcA00D40600bee9F029984dB162a"),
        )),
        _ => None,
    }
}

/// The most members that a refresh can read.
#[must_use]
pub fn max_members(strategies: usize) -> usize {
    MAX_MEMBERS.min(MAX_ALLOCATIONS / strategies.max(1))
}

impl Terms {
    /// Returns the creation code with its argument. A launch deploys it through the CREATE2 factory, with a salt of zero.
    pub fn creation(&self) -> Result<Vec<u8>, Error> {
        Ok([&init_code(COMPILED)?[..], &self.abi_encode()].concat())
    }

    /// Whether the registry of `set` is this release's contract with these terms, and reads that set from EigenLayer's own core. Any
    /// contract can imitate the getters, and another key registrar could replace every member's key.
    #[must_use]
    pub fn are_genuine(&self, set: StakeSet, chain_id: u64) -> bool {
        self.creation().is_ok_and(|code| FACTORY.create2_from_code(B256::ZERO.0, code) == set.registry)
            && (self.avs, self.operatorSetId) == (set.avs, set.id)
            && known_core(chain_id).is_none_or(|core| core == (self.allocationManager, self.keyRegistrar))
    }
}

/// A registry at one block. Times are in Unix seconds, and stakes in shares.
#[derive(Clone, Debug, Serialize)]
pub struct State {
    pub registry: Address,
    pub chain_id: u64,
    #[serde(skip)]
    pub terms: Terms,
    #[serde(skip)]
    pub head: Header,
    /// Counts enrolments and refreshes.
    pub sequence: u32,
    /// The last time for a new question, unless somebody refreshes. Zero before the first refresh.
    pub expiry: u64,
    /// Zero below the minimum.
    pub total: U256,
    /// For refunds, in wei.
    pub balance: U256,
    /// Only from [`State::of`], for an AVS on another chain.
    pub follower: Option<Follower>,
}

/// The ether from which one contract refunds its upkeep. Amounts are in wei.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Funds {
    pub chain_id: u64,
    pub contract: Address,
    pub balance: U256,
    /// The most that it refunds on one day.
    pub daily: U256,
}

/// What stops a registry's answers, now or soon.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error(
        "less than the minimum of {min} shares counts in the stake registry, so no question can be asked: operators must register \
         and allocate stake, which counts after a refresh and a warm-up of {}", duration::text(u64::from(*.warm_up) * 1000)
    )]
    BelowMinimum { min: U256, warm_up: u32 },
    #[error(
        "the follower on chain {chain_id} has adopted no stake yet, so no question can be asked: a running node has it do so within \
         minutes, and so does `eigenshift registry refresh`"
    )]
    NotAdopted { chain_id: u64 },
    #[error("the stake registry has expired, so no question can be asked: run `eigenshift registry refresh`")]
    Expired,
    #[error(
        "the stake registry expires in {hours} hours, and no node has renewed it: run `eigenshift registry refresh`"
    )]
    ExpiresSoon { hours: u64 },
    #[error(
        "the stake registry has only {balance} left to refund its refreshes: send ether to {contract} on chain {chain_id}"
    )]
    LowBalance { chain_id: u64, contract: Address, balance: Amount },
}

impl Problem {
    /// Whether the contract refuses questions now.
    #[must_use]
    pub const fn stops_questions(&self) -> bool {
        matches!(self, Self::BelowMinimum { .. } | Self::NotAdopted { .. } | Self::Expired)
    }
}

/// One account's stake, in shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// What a refresh would read now.
    pub slashable: u128,
    /// In the newest snapshot.
    pub counted: u128,
    /// The time from which a refresh counts its pending increase.
    pub warm_at: Option<u64>,
}

/// A transaction that the registry or its follower needs.
#[derive(Clone, Debug)]
pub struct Job {
    /// An imperative phrase.
    pub what: &'static str,
    pub chain_id: u64,
    pub request: TransactionRequest,
    pub gas: u64,
    /// The most that is refunded, in wei.
    pub allowance: U256,
    /// The highest tip that is refunded, in wei.
    pub max_tip: u128,
    /// Whether no refund will ever cover it, so that waiting gains nothing.
    pub is_urgent: bool,
}

impl Job {
    /// Simulates a function that returns its gas and its allowance. `None` if it reverts with `NothingToMaintain`.
    pub(super) async fn simulate(
        chain: &dyn Chain,
        at: B256,
        what: &'static str,
        contract: Address,
        data: Vec<u8>,
    ) -> Result<Option<Self>, Error> {
        let request = TransactionRequest::call(contract, data);
        let reply = match chain.call(contract, request.data.clone(), at).await {
            Err(Error::Reverted(reason)) if reason[..] == abi::NothingToMaintain::SELECTOR => return Ok(None),
            reply => decode::<abi::maintainCall>(contract, &reply?)?,
        };
        Ok(Some(Self {
            what,
            chain_id: chain.chain_id(),
            request,
            gas: reply.gasUsed,
            allowance: reply.allowance,
            max_tip: MAX_REFUNDED_TIP,
            is_urgent: false,
        }))
    }

    /// What it costs if it is mined in the next block, whose base fee may be an eighth higher.
    #[must_use]
    pub fn cost(&self, price: GasPrice) -> U256 {
        U256::from(self.gas) * U256::from(price.total().saturating_add(price.base_fee / 8))
    }

    /// The part of [`Self::cost`] that is not refunded.
    #[must_use]
    pub fn loss(&self, price: GasPrice) -> U256 {
        let refunded = self.cost(GasPrice { tip: price.tip.min(self.max_tip), ..price });
        self.cost(price) - refunded.min(self.allowance)
    }
}

impl State {
    #[eigenshift_env::boxed]
    pub async fn read(chain: &dyn Chain, registry: Address) -> Result<Self, Error> {
        let head = chain.head().await?;
        let terms = read(chain, registry, &abi::termsCall {}, head.block.hash).await?;
        let abi::stateReturn { sequence, expiry, total, balance } =
            read(chain, registry, &abi::stateCall {}, head.block.hash).await?;
        let total = U256::from(total);
        Ok(Self { registry, chain_id: chain.chain_id(), terms, head, sequence, expiry, total, balance, follower: None })
    }

    /// Reads an AVS's registry on the chain `source`, and its follower on `chain` if it has one.
    #[eigenshift_env::boxed]
    pub async fn of(source: &dyn Chain, chain: &dyn Chain, set: StakeSet) -> Result<Self, Error> {
        let mut state = Self::read(source, set.registry).await?;
        if let Some(address) = set.follower {
            state.follower = Some(Follower::read(source, chain, address).await?);
        }
        Ok(state)
    }

    /// Like [`Terms::are_genuine`], and for the follower too.
    #[must_use]
    pub fn is_genuine(&self, set: StakeSet) -> bool {
        let follows = |follower: &Follower| {
            let terms = &follower.terms;
            (terms.registry, terms.grace) == (self.registry, self.terms.grace)
                && terms.contracts().is_ok_and(|[_, (address, _)]| address == follower.address)
        };
        self.terms.are_genuine(set, self.chain_id) && self.follower.as_ref().is_none_or(follows)
    }

    /// The last time for a new question on the AVS's chain.
    #[must_use]
    pub fn avs_expiry(&self) -> u64 {
        self.follower.as_ref().map_or(self.expiry, |follower| follower.expiry)
    }

    /// The stake that counts on the AVS's chain.
    #[must_use]
    pub fn avs_total(&self) -> U256 {
        self.follower.as_ref().map_or(self.total, |follower| follower.total)
    }

    /// By the later of the two chains' clocks, because that of a stopped sequencer catches up.
    #[must_use]
    pub fn seconds_left(&self) -> u64 {
        let times = self.follower.iter().map(|follower| follower.head.timestamp);
        self.avs_expiry().saturating_sub(times.fold(self.head.timestamp, u64::max))
    }

    #[must_use]
    pub fn funds(&self) -> Vec<Funds> {
        let daily = U256::from(self.terms.dailyRefunds);
        let own = Funds { chain_id: self.chain_id, contract: self.registry, balance: self.balance, daily };
        [own].into_iter().chain(self.follower.iter().flat_map(|follower| follower.funds)).collect()
    }

    /// Returns the problems, the worst first.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let terms = &self.terms;
        let stake = match (self.seconds_left(), &self.follower) {
            _ if self.total.is_zero() => {
                Some(Problem::BelowMinimum { min: U256::from(terms.minTotalStake), warm_up: terms.warmUp })
            }
            (_, Some(follower)) if follower.total.is_zero() => {
                Some(Problem::NotAdopted { chain_id: follower.chain_id })
            }
            (0, _) => Some(Problem::Expired),
            (seconds, _) => (seconds < WARNING_SECONDS).then_some(Problem::ExpiresSoon { hours: seconds / 3600 }),
        };
        let low = |Funds { chain_id, contract, balance, daily }| {
            (balance < daily).then_some(Problem::LowBalance { chain_id, contract, balance: Amount(balance) })
        };
        stake.into_iter().chain(self.funds().into_iter().filter_map(low)).collect()
    }

    #[eigenshift_env::boxed]
    pub async fn standing(&self, chain: &dyn Chain, operator: Address) -> Result<Standing, Error> {
        let found = read(chain, self.registry, &abi::standingCall { operator }, self.head.block.hash).await?;
        let warm_at = Some(found.warmAt.to()).filter(|time| *time != 0);
        Ok(Standing { slashable: found.slashable.to(), counted: found.counted.to(), warm_at })
    }

    /// Returns the set's members, and those of them that need an enrolment.
    #[eigenshift_env::boxed]
    pub async fn roster(&self, chain: &dyn Chain) -> Result<abi::rosterReturn, Error> {
        read(chain, self.registry, &abi::rosterCall {}, self.head.block.hash).await
    }

    /// Simulates the next transaction: an enrolment if there are `unenrolled` members, and otherwise a refresh. `None` if the registry
    /// needs none.
    #[eigenshift_env::boxed]
    pub async fn job(&self, chain: &dyn Chain, unenrolled: &[Address]) -> Result<Option<Job>, Error> {
        let operators = unenrolled.iter().copied().take(MAX_ENROLMENTS).collect();
        let data = abi::maintainCall { seen: self.sequence, operators }.abi_encode();
        let what =
            if unenrolled.is_empty() { "refresh the stake registry" } else { "enrol members in the stake registry" };
        Job::simulate(chain, self.head.block.hash, what, self.registry, data).await
    }

    /// Returns the first of these that is refunded in full: all enrolments, one, or a refresh without them. Failing that, it is the
    /// last of them that is needed and possible.
    #[eigenshift_env::boxed]
    pub async fn next_job(&self, chain: &dyn Chain, price: GasPrice) -> Result<Option<Job>, Error> {
        let unenrolled = self.roster(chain).await?.unenrolled;
        let mut choices = vec![&unenrolled[..], unenrolled.get(..1).unwrap_or_default(), &[]];
        choices.dedup();
        let mut found = None;
        for operators in choices {
            match self.job(chain, operators).await {
                Ok(Some(job)) if job.loss(price).is_zero() => return Ok(Some(job)),
                // A member with stake must be enrolled first.
                Err(Error::Reverted(_)) if found.is_some() => {}
                job => found = job?.or(found),
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_releases_code_on_eigenlayers_own_core_is_genuine() {
        let (manager, registrar) = known_core(1).unwrap();
        let is_genuine = |manager, registrar, change: fn(&mut StakeSet)| {
            let terms = Terms {
                allocationManager: manager,
                keyRegistrar: registrar,
                avs: Address::ZERO,
                operatorSetId: 0,
                strategies: Vec::new(),
                minTotalStake: Default::default(),
                warmUp: 0,
                grace: 0,
                dailyRefunds: Default::default(),
            };
            let registry = FACTORY.create2_from_code(B256::ZERO.0, terms.creation().unwrap());
            let mut set = StakeSet { registry, follower: None, avs: terms.avs, id: 0 };
            change(&mut set);
            terms.are_genuine(set, 1)
        };
        assert!(is_genuine(manager, registrar, |_| {}));
        assert!(!is_genuine(manager, manager, |_| {}) && !is_genuine(registrar, registrar, |_| {}));
        assert!(!is_genuine(manager, registrar, |set| set.id = 1));
        assert!(!is_genuine(manager, registrar, |set| set.registry = FACTORY));
    }

    #[test]
    fn a_job_loses_what_exceeds_the_allowance_or_the_refunded_tip() {
        let job = |allowance: u128| Job {
            what: "",
            chain_id: 1,
            request: TransactionRequest::default(),
            gas: 10,
            allowance: U256::from(allowance),
            max_tip: MAX_REFUNDED_TIP,
            is_urgent: false,
        };
        let price = GasPrice { base_fee: 80, tip: 10 };
        assert_eq!([1000, 999].map(|allowance| job(allowance).loss(price)), [0, 1].map(U256::from));
        assert_eq!(job(u128::MAX).loss(GasPrice { tip: MAX_REFUNDED_TIP + 3, ..price }), U256::from(30));
    }
}
