//! Accounts and storage of the development chain. Each value has a history, so that calls can read older blocks.

use std::collections::HashMap;
use std::convert::Infallible;

use alloy_primitives::{Address, B256, KECCAK256_EMPTY, U256};
use revm::DatabaseRef;
use revm::state::{AccountInfo, Bytecode, EvmState};

use crate::blocks::Blocks;

/// The versions of a value, each with the number of the block that wrote it.
///
/// Invariant: block numbers ascend strictly. `set` drops the versions that no retained block can read.
#[derive(Debug)]
struct Versions<V>(Vec<(u64, V)>);

impl<V> Default for Versions<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V> Versions<V> {
    /// Returns the value as of the end of a block.
    fn at(&self, block: u64) -> Option<&V> {
        let first_newer = self.0.partition_point(|(written, _)| *written <= block);
        first_newer.checked_sub(1).and_then(|position| self.0.get(position)).map(|(_, value)| value)
    }

    fn set(&mut self, block: u64, value: V, oldest_kept: u64) {
        match self.0.last_mut() {
            Some((written, last)) if *written == block => *last = value,
            _ => self.0.push((block, value)),
        }
        // The oldest retained block reads the last version written at or before that block. Drop all versions before that one.
        let unreachable = self.0.partition_point(|(written, _)| *written <= oldest_kept).saturating_sub(1);
        self.0.drain(..unreachable);
    }

    /// Discards the versions that were written after `block`.
    fn truncate(&mut self, block: u64) {
        self.0.truncate(self.0.partition_point(|(written, _)| *written <= block));
    }
}

#[derive(Clone, Copy, Debug)]
struct Account {
    balance: U256,
    nonce: u64,
    code_hash: B256,
}

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    accounts: HashMap<Address, Versions<Option<Account>>>,
    storage: HashMap<(Address, U256), Versions<U256>>,
    codes: HashMap<B256, Bytecode>,
}

impl Accounts {
    pub(crate) fn fund(&mut self, address: Address, balance: U256) {
        let account = Account { balance, nonce: 0, code_hash: KECCAK256_EMPTY };
        self.accounts.entry(address).or_default().set(0, Some(account), 0);
    }

    pub(crate) fn nonce(&self, address: Address, at: u64) -> u64 {
        self.account(address, at).map_or(0, |account| account.nonce)
    }

    pub(crate) fn balance(&self, address: Address, at: u64) -> U256 {
        self.account(address, at).map_or(U256::ZERO, |account| account.balance)
    }

    fn account(&self, address: Address, at: u64) -> Option<&Account> {
        self.accounts.get(&address)?.at(at)?.as_ref()
    }

    /// From `block` on, `to` has the code and the storage of `from`.
    pub(crate) fn copy(&mut self, from: Address, to: Address, block: u64) {
        let account = self.account(from, block).copied();
        self.accounts.entry(to).or_default().set(block, account, 0);
        let own = self.storage.iter().filter(|((address, _), _)| *address == from);
        let slots: Vec<(U256, U256)> =
            own.filter_map(|((_, slot), versions)| Some((*slot, *versions.at(block)?))).collect();
        for (slot, value) in slots {
            self.storage.entry((to, slot)).or_default().set(block, value, 0);
        }
    }

    /// From `block` on, the account has this nonce. Does nothing if the account does not exist.
    pub(crate) fn set_nonce(&mut self, address: Address, nonce: u64, block: u64) {
        let account = self.account(address, block).map(|account| Account { nonce, ..*account });
        self.accounts.entry(address).or_default().set(block, account, 0);
    }

    /// Rolls back to the state after `block`.
    pub(crate) fn truncate(&mut self, block: u64) {
        self.accounts.values_mut().for_each(|versions| versions.truncate(block));
        self.storage.values_mut().for_each(|versions| versions.truncate(block));
    }

    /// Writes the changes of a transaction in `block`.
    pub(crate) fn apply(&mut self, block: u64, oldest_kept: u64, changes: EvmState) {
        for (address, account) in changes {
            if !account.is_touched() {
                continue;
            }
            let versions = self.accounts.entry(address).or_default();
            // The EVM deletes a contract only in the transaction that created it (EIP-6780, Cancun). So there is no
            // older storage to delete.
            if account.is_selfdestructed() || account.info.is_empty() {
                versions.set(block, None, oldest_kept);
                continue;
            }
            let AccountInfo { balance, nonce, code_hash, code, .. } = account.info;
            versions.set(block, Some(Account { balance, nonce, code_hash }), oldest_kept);
            if let Some(code) = code.filter(|_| code_hash != KECCAK256_EMPTY) {
                self.codes.entry(code_hash).or_insert(code);
            }
            for (slot, value) in account.storage {
                if value.is_changed() {
                    self.storage.entry((address, slot)).or_default().set(block, value.present_value, oldest_kept);
                }
            }
        }
    }
}

/// The state after a block, in the form that the EVM reads.
pub(crate) struct View<'a> {
    pub(crate) accounts: &'a Accounts,
    pub(crate) blocks: &'a Blocks,
    pub(crate) number: u64,
    /// Overrides the code at an address.
    pub(crate) replaced: Option<(Address, Bytecode)>,
}

impl DatabaseRef for View<'_> {
    type Error = Infallible;

    fn basic_ref(&self, address: Address) -> Result<Option<AccountInfo>, Infallible> {
        if let Some((_, code)) = self.replaced.as_ref().filter(|(replaced, _)| *replaced == address) {
            return Ok(Some(AccountInfo::from_bytecode(code.clone())));
        }
        Ok(self.accounts.account(address, self.number).map(|account| {
            let code = self.accounts.codes.get(&account.code_hash).cloned().unwrap_or_default();
            AccountInfo::new(account.balance, account.nonce, account.code_hash, code)
        }))
    }

    fn code_by_hash_ref(&self, code_hash: B256) -> Result<Bytecode, Infallible> {
        Ok(self.accounts.codes.get(&code_hash).cloned().unwrap_or_default())
    }

    fn storage_ref(&self, address: Address, slot: U256) -> Result<U256, Infallible> {
        let versions = self.accounts.storage.get(&(address, slot));
        Ok(versions.and_then(|versions| versions.at(self.number)).copied().unwrap_or_default())
    }

    fn block_hash_ref(&self, number: u64) -> Result<B256, Infallible> {
        Ok(self.blocks.by_number(number).map(|block| block.header.block.hash).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_reads_the_last_value_written_in_it_or_before() {
        let mut versions = Versions::default();
        for block in [3, 5, 9] {
            versions.set(block, block * 10, 0);
        }
        versions.set(9, 91, 0);
        let read: Vec<_> = (0..12).map(|block| versions.at(block).copied()).collect();
        let none = None;
        let three = Some(30);
        let five = Some(50);
        let nine = Some(91);
        assert_eq!(read, [none, none, none, three, three, five, five, five, five, nine, nine, nine]);
    }

    #[test]
    fn versions_that_no_kept_block_reads_are_dropped() {
        let mut versions = Versions::default();
        for block in 0..1000_u64 {
            versions.set(block, block, block.saturating_sub(10));
            assert!(versions.0.len() <= 11);
            assert_eq!(versions.at(block.saturating_sub(10)), Some(&block.saturating_sub(10)));
        }
    }
}
