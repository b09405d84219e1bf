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
    fn avss_that_send_from_one_account_on_one_chain_share_its_nonces() {
        let host = HostServices::new(&Env::simulated(&World::default(), 1));
        let account = Address::repeat_byte(1);
        let other = Address::repeat_byte(2);
        let first = host.account(1, account);
        let is_shared = |chain_id, address| Arc::ptr_eq(&first, &host.account(chain_id, address));
        assert_eq!([is_shared(1, account), is_shared(1, other), is_shared(2, account)], [true, false, false]);
        assert_eq!(Arc::strong_count(&first), 1, "an account that no AVS uses is forgotten");
    }
}
