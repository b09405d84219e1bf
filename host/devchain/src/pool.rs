//! The mempool of the development chain. As in geth, a transaction whose fee cap is below the base fee waits in the
//! pool, counts in the pending nonce, and blocks its account's later transactions.

use std::collections::BTreeMap;

use alloy::consensus::TxEnvelope;
use alloy::consensus::transaction::Transaction;
use alloy::eips::eip2718::Decodable2718;
use alloy_primitives::{Address, B256};
use revm::context::TxEnv;

use crate::{Error, Fork, RefusalReason};

/// Maximum transaction size, as in geth's pool.
pub(crate) const MAX_TRANSACTION_BYTES: usize = 128 * 1024;
/// Maximum number of pending transactions, across all senders.
pub(crate) const MAX_PENDING: usize = 4096;
/// How far a transaction's nonce may be ahead of its account's next nonce.
pub(crate) const MAX_NONCE_GAP: u64 = 64;

/// A transaction with a valid signature.
#[derive(Clone, Debug)]
pub(crate) struct VerifiedTransaction {
    pub(crate) hash: B256,
    pub(crate) from: Address,
    pub(crate) body: TxEnvelope,
    /// Sequence number of the transaction, in order of arrival.
    arrival: u64,
}

impl VerifiedTransaction {
    /// Decodes a transaction and runs all stateless checks.
    pub(crate) fn decode(raw: &[u8], chain_id: u64, fork: Fork) -> Result<Self, RefusalReason> {
        if raw.len() > MAX_TRANSACTION_BYTES {
            return Err(RefusalReason::Oversized);
        }
        let body = TxEnvelope::decode_2718_exact(raw).map_err(RefusalReason::Encoding)?;
        if !(body.is_legacy() || body.is_eip2930() || body.is_eip1559()) {
            return Err(RefusalReason::TransactionType);
        }
        // A legacy transaction may name no chain, like those that deploy well-known contracts such as Multicall3.
        if let Some(found) = body.chain_id().filter(|found| *found != chain_id) {
            return Err(RefusalReason::WrongChain { expected: chain_id, found });
        }
        // With a high s the same transaction would have a second hash (EIP-2).
        if body.signature().normalize_s().is_some() {
            return Err(RefusalReason::HighS);
        }
        let from = body
            .signature()
            .recover_address_from_prehash(&body.signature_hash())
            .map_err(|_| RefusalReason::Signature)?;
        if body.gas_limit() > fork.transaction_gas() {
            return Err(RefusalReason::GasLimit { max: fork.transaction_gas() });
        }
        if body.priority_fee_or_price() > body.max_fee_per_gas() {
            return Err(RefusalReason::FeeTooLow);
        }
        Ok(Self { hash: *body.tx_hash(), from, body, arrival: 0 })
    }

    /// Returns the effective gas price in wei.
    pub(crate) fn price(&self, base_fee: Option<u64>) -> u128 {
        self.body.effective_gas_price(base_fee)
    }

    pub(crate) fn to_env(&self) -> TxEnv {
        TxEnv::builder()
            .tx_type(Some(self.body.tx_type() as u8))
            .caller(self.from)
            .kind(self.body.kind())
            .data(self.body.input().clone())
            .value(self.body.value())
            .gas_limit(self.body.gas_limit())
            .max_fee_per_gas(self.body.max_fee_per_gas())
            .gas_priority_fee(self.body.max_priority_fee_per_gas())
            .nonce(self.body.nonce())
            .chain_id(self.body.chain_id())
            .access_list(self.body.access_list().cloned().unwrap_or_default())
            .build_fill()
    }
}

/// Pending transactions by sender and nonce.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    senders: BTreeMap<Address, BTreeMap<u64, VerifiedTransaction>>,
    pending: usize,
    arrivals: u64,
}

impl Pool {
    /// Adds a transaction. To replace a pending one with the same nonce, it must raise both fees by at least 10 %. `account_nonce` is the
    /// sender's next nonce.
    pub(crate) fn add(&mut self, mut transaction: VerifiedTransaction, account_nonce: u64) -> Result<(), Error> {
        let nonce = transaction.body.nonce();
        if nonce > account_nonce.saturating_add(MAX_NONCE_GAP) {
            return Err(RefusalReason::NonceGap.into());
        }
        self.arrivals += 1;
        transaction.arrival = self.arrivals;
        let sender = self.senders.entry(transaction.from).or_default();
        match sender.get(&nonce) {
            Some(present) if present.hash == transaction.hash => return Ok(()),
            Some(present) if !replaces(&transaction.body, &present.body) => {
                return Err(RefusalReason::ReplacementUnderpriced.into());
            }
            Some(_) => {}
            None if self.pending >= MAX_PENDING => return Err(Error::PoolFull),
            None => self.pending += 1,
        }
        sender.insert(nonce, transaction);
        Ok(())
    }

    /// Returns the first nonce, starting at `nonce`, that none of the account's pending transactions uses.
    pub(crate) fn next_nonce(&self, account: Address, mut nonce: u64) -> u64 {
        let pending = self.senders.get(&account);
        while pending.is_some_and(|pending| pending.contains_key(&nonce)) {
            nonce += 1;
        }
        nonce
    }

    pub(crate) fn find(&self, hash: B256) -> Option<&VerifiedTransaction> {
        self.senders.values().flat_map(BTreeMap::values).find(|transaction| transaction.hash == hash)
    }

    pub(crate) fn evict(&mut self, account: Address) {
        self.pending -= self.senders.remove(&account).map_or(0, |evicted| evicted.len());
    }

    /// Removes and returns the next transaction for a block: the one that arrived first, among those that have their
    /// account's next nonce, a gas limit of at most `gas`, and a fee cap of at least `base_fee`.
    pub(crate) fn next(
        &mut self,
        account_nonce: impl Fn(Address) -> u64,
        gas: u64,
        base_fee: u64,
    ) -> Option<VerifiedTransaction> {
        let candidate = |(from, pending): (&Address, &BTreeMap<u64, VerifiedTransaction>)| {
            let first = pending.get(&account_nonce(*from))?;
            let fits = first.body.gas_limit() <= gas && first.body.max_fee_per_gas() >= u128::from(base_fee);
            fits.then_some((first.arrival, *from, first.body.nonce()))
        };
        let (_, from, nonce) = self.senders.iter().filter_map(candidate).min()?;
        let pending = self.senders.get_mut(&from)?;
        let transaction = pending.remove(&nonce)?;
        self.pending -= 1;
        if pending.is_empty() {
            self.senders.remove(&from);
        }
        Some(transaction)
    }
}

fn replaces(new: &TxEnvelope, old: &TxEnvelope) -> bool {
    let enough = |new: u128, old: u128| new > old && new >= old.saturating_add(old.div_ceil(10));
    enough(new.max_fee_per_gas(), old.max_fee_per_gas())
        && enough(new.priority_fee_or_price(), old.priority_fee_or_price())
}
