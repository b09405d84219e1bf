//! Decide which transactions the host signs for a plugin.
//!
//! The operator's account pays for them and is their sender. So both `avs.toml` and the operator must allow each one: its
//! contract, its function and its value. A plain ether transfer, which calls no function, is never allowed.

use eigenshift_types::logic::{Transaction, TransactionError};
use eigenshift_types::{Address, Amount};

use super::Grants;
use crate::error::LoadError;
use crate::manifest::{Manifest, Receiver, TransactionRule, delegates_privileges, signature};

/// The transactions that a plugin may send.
#[derive(Clone, Debug)]
pub(crate) struct Transactions {
    /// The rules of `avs.toml`.
    listed: Vec<TransactionRule>,
    /// The operator's rules.
    granted: Vec<TransactionRule>,
    /// The errors with which they may revert, as the component lists them.
    pub contract_errors: String,
}

impl Grants {
    /// The operator's rules. If none of them covers the service manager, the default rule is added.
    fn transaction_rules(&self) -> Vec<TransactionRule> {
        let mut rules = self.transactions.clone();
        if rules.iter().all(|rule| rule.receiver != Receiver::ServiceManager) {
            rules.push(TransactionRule::default());
        }
        rules
    }
}

/// Refuses a bundle that lists a transaction which the operator does not allow. The default rule is always accepted,
/// because every manifest without `[[transactions]]` has it, even if its plugin sends nothing.
pub(super) fn check_grants(manifest: &Manifest, grants: &Grants) -> Result<(), LoadError> {
    let granted = grants.transaction_rules();
    let is_granted = |listed: &TransactionRule| match listed.receiver {
        Receiver::Any => grants.transactions.iter().any(|rule| rule.grants(listed)),
        _ => *listed == TransactionRule::default() || granted.iter().any(|rule| rule.grants(listed)),
    };
    match manifest.transactions.iter().find(|listed| !is_granted(listed)) {
        Some(rule) => Err(LoadError::TransactionsNotGranted { rule: rule.to_string() }),
        None => Ok(()),
    }
}

impl Transactions {
    pub fn new(manifest: &Manifest, grants: &Grants, contract_errors: String) -> Self {
        Self { listed: manifest.transactions.clone(), granted: grants.transaction_rules(), contract_errors }
    }

    pub fn check(&self, service_manager: Address, transaction: &Transaction) -> Result<(), TransactionError> {
        let to = transaction.to;
        let value = Amount(transaction.value);
        let Some(selector) = transaction.data.first_chunk::<4>().copied() else {
            return Err(TransactionError::NotListed { call: format!("{to} that calls no function") });
        };
        let call = || {
            let known = signature(selector, self.listed.iter().chain(&self.granted));
            let known = known.map(|signature| format!(" ({signature})")).unwrap_or_default();
            format!("{to}, function 0x{}{known}", hex::encode(selector))
        };
        let max_value = |rules: &[TransactionRule]| {
            let matching_rules = rules.iter().filter(|rule| rule.is_for(to, service_manager, selector));
            matching_rules.map(|rule| rule.max_value).max()
        };
        let listed = max_value(&self.listed);
        let granted = max_value(&self.granted);
        if delegates_privileges(selector) && listed.is_none() {
            return Err(TransactionError::GivesRights { call: call() });
        }
        let listed = listed.ok_or_else(|| TransactionError::NotListed { call: call() })?;
        let granted = granted.ok_or_else(|| TransactionError::NotGranted { call: call() })?;
        for (max, table) in [(listed, "transactions"), (granted, "avs.transactions")] {
            if value > max {
                return Err(TransactionError::Value { call: call(), value, most: max, table });
            }
        }
        Ok(())
    }
}
