//! Resources that all AVSs on one host share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use eigenshift_engine_outbox::Account;
use eigenshift_env::Env;
use eigenshift_types::Address;
use parking_lot::Mutex;

use crate::health::PeerHeads;
use crate::rpc::http::HttpClient;

/// Resources that all AVSs on one host share: connections to other operators, their reported chain heads, and each account's nonces. Cheap
/// to clone.
#[derive(Clone)]
pub struct HostServices {
    pub(crate) http: HttpClient,
    pub(crate) peer_heads: Arc<PeerHeads>,
    accounts: Arc<Mutex<Accounts>>,
}

/// Keyed by chain id and account. An entry is dropped once no AVS sends from the account.
type Accounts = BTreeMap<(u64, Address), Weak<Account>>;

impl HostServices {
    #[must_use]
    pub fn new(env: &Env) -> Self {
        Self { http: HttpClient::new(env), peer_heads: Arc::default(), accounts: Arc::default() }
    }

    pub(crate) fn account(&self, chain_id: u64, address: Address) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        accounts.retain(|_, account| account.strong_count() > 0);
        let entry = accounts.entry((chain_id, address)).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let account = Arc::new(Account::default());
            *entry = Arc::downgrade(&account);
            account
        })
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::World;

    use super::*;

    #[test]
    fn avss_that_send_from_one_account_on_one_chain_never_take_the_same_nonce() {
        let host = HostServices::new(&Env::simulated(&World::default(), 1));
        let account = Address::repeat_byte(1);
        let other = Address::repeat_byte(2);
        let recorded = [].into();
        let first = host.account(1, account);
        let lease = first.lease(5, &recorded);
        let next = |chain_id, address| host.account(chain_id, address).lease(5, &recorded).nonce;
        assert_eq!([next(1, account), next(1, other), next(2, account)], [6, 5, 5]);
        std::mem::forget(lease);
        drop(first);
        assert_eq!(next(1, account), 5, "an account that no AVS uses is forgotten");
    }
}
