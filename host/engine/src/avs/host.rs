//! Resources that all AVSs on one host share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use eigenshift_env::Env;
use eigenshift_types::Address;
use parking_lot::Mutex;

use crate::health::PeerHeads;
use crate::outbox::Nonces;
use crate::rpc::http::HttpClient;

/// Resources that all AVSs on one host share: connections to other operators, their reported chain heads, and each account's nonces. Cheap
/// to clone.
#[derive(Clone)]
pub struct HostServices {
    pub(crate) http: HttpClient,
    pub(crate) peer_heads: Arc<PeerHeads>,
    nonces: Arc<Mutex<NoncesByAccount>>,
}

/// Keyed by chain id and account. An entry is dropped once no AVS sends from the account.
type NoncesByAccount = BTreeMap<(u64, Address), Weak<Nonces>>;

impl HostServices {
    #[must_use]
    pub fn new(env: &Env) -> Self {
        Self { http: HttpClient::new(env), peer_heads: Arc::default(), nonces: Arc::default() }
    }

    pub(crate) fn nonces(&self, chain_id: u64, account: Address) -> Arc<Nonces> {
        let mut nonces_by_account = self.nonces.lock();
        nonces_by_account.retain(|_, nonces| nonces.strong_count() > 0);
        let entry = nonces_by_account.entry((chain_id, account)).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let nonces = Arc::new(Nonces::default());
            *entry = Arc::downgrade(&nonces);
            nonces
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
        let now = std::time::Duration::ZERO;
        let first = host.nonces(1, account);
        let second = host.nonces(1, account);
        first.take(5, [], now).keep(now);
        assert_eq!(second.take(5, [], now).nonce, 6);
        assert_eq!(host.nonces(1, other).take(5, [], now).nonce, 5);
        assert_eq!(host.nonces(2, account).take(5, [], now).nonce, 5);
        drop((first, second));
        assert_eq!(host.nonces(1, account).take(5, [], now).nonce, 5, "an account that no AVS uses is forgotten");
    }
}
