//! Reads a `FollowerRegistry` on an OP-stack chain, and finds the transactions that bring it a `StakeRegistry`'s snapshots.
//!
//! A snapshot is *announced* on the registry's chain, the *home*. The bridge delivers that within minutes. It is then *adopted* on the
//! follower's chain. Each step follows from the state of both chains, so anybody can take it, and a reorg only repeats it.

use alloy_primitives::{Address, B256, U256, address, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use serde::Serialize;

pub use self::abi::Terms;
use super::read;
use super::snapshots::abi::{Span, spanAtCall};
use super::snapshots::{Funds, Job, MAX_ENROLMENTS, MAX_REFUNDED_TIP};
use crate::calls::try_call;
use crate::deploy::{FACTORY, init_code};
use crate::development::is_development_chain;
use crate::{Chain, Error, Header, TransactionRequest};

const FOLLOWER: &str = include_str!("../../../../contracts/out/FollowerRegistry.json");
const ANNOUNCER: &str = include_str!("../../../../contracts/out/Announcer.json");

/// The predeployed `L2CrossDomainMessenger` of every OP-stack chain.
pub const MESSENGER: Address = address!("0x4200000000000000000000000000000000000007");
/// The follower refunds a tenth of the announcer's daily cap.
pub const REFUND_DIVISOR: u64 = 10;
/// `FollowerRegistry.MAX_ROLLUP_TIP`, in wei.
const MAX_ROLLUP_TIP: u128 = 50_000_000;
/// `Announcer.MIN_EXTENSION`.
const MIN_EXTENSION_SECONDS: u64 = 86_400;
/// Twice the sequencer drift: by then, the rollup must have executed a deposit.
const DEPOSIT_SECONDS: u64 = 3600;
/// `Announcer.REPEAT_GAS`.
const REPEAT_GAS: u64 = 1_000_000;
/// For the deposit of a superseded snapshot.
const SNAPSHOT_GAS: u64 = 400_000;
/// Bounds what `announce` takes besides the portal's burn, in all and for each entry.
const ANNOUNCE_GAS: (u64, u64) = (200_000, 7_000);
const GWEI: u64 = 1_000_000_000;

pub mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]
    use super::sol;

    sol! {
        #[derive(Debug, PartialEq, Eq)]
        struct Terms { address registry; address portal; uint32 grace; uint96 dailyRefunds; }
        struct Entry { bytes32 id; address operator; bool canSign; uint96 stake; }
        struct G1 { uint256 x; uint256 y; }
        struct G2 { uint256[2] x; uint256[2] y; }
        struct NewKey { uint256 position; G1 g1; G2 g2; }

        function terms() returns (Terms);
        function announcer() returns (address);
        function announced() returns (uint32);
        function adopted() returns (uint32);
        function state() returns (uint64 expiry, uint96 total, uint256 balance);
        function announcements(uint32 number)
            returns (uint32 fromBlock, uint32 untilBlock, uint64 validUntil, uint96 total, bool isStored, bytes32 contents);
        function isRegistered(address operator) returns (bool);
        function hasKeys(Entry[] contents) returns (bool[]);
        function addKeys(uint32 number, Entry[] contents, NewKey[] keys);
        function adopt(uint32 number, Entry[] contents);

        // The registry.
        function entries(uint32 number) returns (Entry[]);
        function pubkey(bytes32 id) returns (address operator, G1 g1, G2 g2);

        // The announcer.
        function sentValidUntil() returns (uint64);
        function sentAt() returns (uint64);
        function maintain();
        function announce(uint32 number, uint64 gasLimit);

        // The messengers.
        function otherMessenger() returns (address);
        function OTHER_MESSENGER() returns (address);
        function portal() returns (address);
    }
}

/// Returns the `OptimismPortal` on `home` that belongs to `chain`. `None` if `chain` is no OP-stack rollup of `home`. A wrong portal could
/// only lose announcements, because the follower takes them from its announcer's alias alone.
#[eigenshift_env::boxed]
pub async fn portal(home: &dyn Chain, chain: &dyn Chain) -> Result<Option<Address>, Error> {
    let at = chain.head().await?.block.hash;
    let messenger = match try_call(chain, MESSENGER, abi::otherMessengerCall {}, at).await? {
        // Chains that have never upgraded their predeploys have only this name.
        None => try_call(chain, MESSENGER, abi::OTHER_MESSENGERCall {}, at).await?,
        found => found,
    };
    let Some(messenger) = messenger else { return Ok(None) };
    try_call(home, messenger, abi::portalCall {}, home.head().await?.block.hash).await
}

impl Terms {
    /// Returns address and creation code of the announcer and of the follower, for the CREATE2 factory with a salt of zero.
    pub fn contracts(&self) -> Result<[(Address, Vec<u8>); 2], Error> {
        let located = |compiled, arguments: Vec<u8>| -> Result<(Address, Vec<u8>), Error> {
            let creation = [&init_code(compiled)?[..], &arguments].concat();
            Ok((FACTORY.create2_from_code(B256::ZERO.0, &creation), creation))
        };
        let follower = located(FOLLOWER, self.abi_encode())?;
        let arguments = (self.registry, self.portal, follower.0, self.dailyRefunds).abi_encode_params();
        Ok([located(ANNOUNCER, arguments)?, follower])
    }
}

/// A follower and its home, each at one block. Times are in Unix seconds, and numbers are those of the registry's snapshots.
#[derive(Clone, Debug, Serialize)]
pub struct Follower {
    pub address: Address,
    pub chain_id: u64,
    /// At home.
    pub announcer: Address,
    #[serde(skip)]
    pub terms: Terms,
    #[serde(skip)]
    pub head: Header,
    #[serde(skip)]
    home_head: Header,
    /// The registry's.
    #[serde(skip)]
    newest: Span,
    /// The newest one that the bridge has delivered.
    pub announced: u32,
    pub adopted: u32,
    /// The last time for a new question. Zero before the first adoption.
    pub expiry: u64,
    /// In shares.
    pub total: U256,
    /// The announcer's, and the follower's.
    pub funds: [Funds; 2],
}

impl Follower {
    #[eigenshift_env::boxed]
    pub async fn read(home: &dyn Chain, chain: &dyn Chain, address: Address) -> Result<Self, Error> {
        let head = chain.head().await?;
        let home_head = home.head().await?;
        let at = head.block.hash;
        let terms = read(chain, address, &abi::termsCall {}, at).await?;
        let announcer = read(chain, address, &abi::announcerCall {}, at).await?;
        let abi::stateReturn { expiry, total, balance } = read(chain, address, &abi::stateCall {}, at).await?;
        let chain_id = chain.chain_id();
        let daily = U256::from(terms.dailyRefunds);
        let funds = [
            Funds { chain_id: home.chain_id(), contract: announcer, balance: home.balance(announcer).await?, daily },
            Funds { chain_id, contract: address, balance, daily: daily / U256::from(REFUND_DIVISOR) },
        ];
        Ok(Self {
            address,
            chain_id,
            announcer,
            newest: read(home, terms.registry, &spanAtCall { blockNumber: u32::MAX }, home_head.block.hash).await?,
            announced: read(chain, address, &abi::announcedCall {}, at).await?,
            adopted: read(chain, address, &abi::adoptedCall {}, at).await?,
            terms,
            head,
            home_head,
            expiry,
            total: U256::from(total),
            funds,
        })
    }

    /// Whether it has the registry's newest snapshot, with nearly its expiry. An expired one counts on neither chain.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let valid_until = self.expiry.saturating_add(self.terms.grace.into());
        let is_renewed = valid_until.saturating_add(MIN_EXTENSION_SECONDS) > self.newest.validUntil;
        self.has_expired(self.newest) || (self.adopted == self.newest.number && is_renewed)
    }

    /// Returns the next transaction towards [`Self::is_current`], on either chain. `None` also while a deposit is on its way.
    #[eigenshift_env::boxed]
    pub async fn job(&self, home: &dyn Chain, chain: &dyn Chain) -> Result<Option<Job>, Error> {
        match self.adoption(home, chain).await? {
            None => self.announcement(home, chain).await,
            job => Ok(job),
        }
    }

    /// Returns the transaction at home that announces the newest snapshot or its renewal, or repeats a deposit that has failed.
    #[eigenshift_env::boxed]
    pub async fn announcement(&self, home: &dyn Chain, chain: &dyn Chain) -> Result<Option<Job>, Error> {
        if self.is_current() {
            return Ok(None);
        }
        let at = self.home_head.block.hash;
        let job =
            Job::simulate(home, at, "announce the stake", self.announcer, abi::maintainCall {}.abi_encode()).await?;
        if job.is_some() {
            return Ok(job);
        }
        let sent_at = read(home, self.announcer, &abi::sentAtCall {}, at).await?;
        let known = self.known(chain, self.newest.number).await?;
        let has_arrived = !known.contents.is_zero()
            && known.validUntil >= read(home, self.announcer, &abi::sentValidUntilCall {}, at).await?;
        if has_arrived || self.head.timestamp <= sent_at.saturating_add(DEPOSIT_SECONDS) {
            return Ok(None);
        }
        self.announce(home, "repeat a failed announcement", self.newest.number, REPEAT_GAS).await.map(Some)
    }

    /// Returns the next transaction on the follower's chain that adopts the newest announced snapshot.
    #[eigenshift_env::boxed]
    pub async fn adoption(&self, home: &dyn Chain, chain: &dyn Chain) -> Result<Option<Job>, Error> {
        if self.announced == self.adopted {
            return Ok(None);
        }
        self.adopt(home, chain, self.announced, self.known(chain, self.announced).await?.contents).await
    }

    /// Returns the snapshot that counts at a block of the home chain.
    #[eigenshift_env::boxed]
    pub async fn span_at(&self, home: &dyn Chain, block: u32) -> Result<Span, Error> {
        read(home, self.terms.registry, &spanAtCall { blockNumber: block }, self.home_head.block.hash).await
    }

    /// Returns the next transaction, on either chain, that gives mirrors a superseded snapshot. Nobody refunds it.
    #[eigenshift_env::boxed]
    pub async fn backfill(&self, home: &dyn Chain, chain: &dyn Chain, span: Span) -> Result<Option<Job>, Error> {
        // The announcement of its successor will end it.
        if span.untilBlock == 0 || span.number >= self.announced || self.has_expired(span) {
            return Ok(None);
        }
        match self.known(chain, span.number).await? {
            known if known.contents.is_zero() || known.untilBlock == 0 => {
                self.announce(home, "announce a skipped snapshot", span.number, SNAPSHOT_GAS).await.map(Some)
            }
            known if known.isStored => Ok(None),
            known => self.adopt(home, chain, span.number, known.contents).await,
        }
    }

    const fn has_expired(&self, span: Span) -> bool {
        span.number == 0 || span.validUntil < self.home_head.timestamp
    }

    async fn known(&self, chain: &dyn Chain, number: u32) -> Result<abi::announcementsReturn, Error> {
        read(chain, self.address, &abi::announcementsCall { number }, self.head.block.hash).await
    }

    async fn entries(&self, home: &dyn Chain, number: u32) -> Result<Vec<abi::Entry>, Error> {
        read(home, self.terms.registry, &abi::entriesCall { number }, self.home_head.block.hash).await
    }

    async fn announce(
        &self,
        home: &dyn Chain,
        what: &'static str,
        number: u32,
        deposit_gas: u64,
    ) -> Result<Job, Error> {
        let data = abi::announceCall { number, gasLimit: deposit_gas }.abi_encode();
        // The portal burns gas that is worth a gwei for each of the deposit's, unless deposits are congested.
        let base_fee = home.gas_price().await?.map_or(0, |price| u64::try_from(price.base_fee).unwrap_or(u64::MAX));
        let gas = deposit_gas * GWEI / base_fee.max(GWEI)
            + ANNOUNCE_GAS.0
            + ANNOUNCE_GAS.1 * self.entries(home, number).await?.len() as u64;
        let request = TransactionRequest::call(self.announcer, data);
        Ok(Job { what, chain_id: home.chain_id(), request, gas, allowance: U256::ZERO, max_tip: 0, is_urgent: true })
    }

    /// `hash` is the announced one.
    async fn adopt(&self, home: &dyn Chain, chain: &dyn Chain, number: u32, hash: B256) -> Result<Option<Job>, Error> {
        let contents = self.entries(home, number).await?;
        // The home's endpoint lags, or the rollup has yet to follow a reorg.
        if keccak256(contents.abi_encode()) != hash {
            return Ok(None);
        }
        let at = self.head.block.hash;
        let stored = read(chain, self.address, &abi::hasKeysCall { contents: contents.clone() }, at).await?;
        let missing: Vec<(usize, B256)> = (contents.iter().zip(stored).enumerate())
            .filter_map(|(position, (entry, is_stored))| (!is_stored).then_some((position, entry.id)))
            .take(MAX_ENROLMENTS)
            .collect();
        let mut keys = Vec::new();
        for (position, id) in missing {
            let key = read(home, self.terms.registry, &abi::pubkeyCall { id }, self.home_head.block.hash).await?;
            keys.push(abi::NewKey { position: U256::from(position), g1: key.g1, g2: key.g2 });
        }
        let (what, data) = match keys.is_empty() {
            true => ("adopt the announced stake", abi::adoptCall { number, contents }.abi_encode()),
            false => ("add keys to the follower", abi::addKeysCall { number, contents, keys }.abi_encode()),
        };
        let max_tip = if is_development_chain(chain.chain_id()) { MAX_REFUNDED_TIP } else { MAX_ROLLUP_TIP };
        Ok(Job::simulate(chain, at, what, self.address, data).await?.map(|job| Job { max_tip, ..job }))
    }
}
