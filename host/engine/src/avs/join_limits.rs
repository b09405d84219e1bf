//! Bounds the cost of unauthenticated join requests: they use no memory, and few chain reads.
//!
//! Anyone can request a challenge and send a join signed by a new account. Real operators must still be able to join.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::registry::MAX_OPERATORS;
use eigenshift_env::Env;
use eigenshift_env::cache::Cache;
use eigenshift_types::{Address, B256, OperatorSet, keccak256};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use zeroize::Zeroizing;

use crate::context::AvsContext;
use crate::context::claims::scope_of;

const CHALLENGE_LIFETIME: Duration = Duration::from_secs(60);

/// Issues challenges and verifies them statelessly.
///
/// A challenge has three parts: its issue time in milliseconds (8 bytes), random bytes (8), and a keyed hash of both (16).
pub(super) struct Challenges {
    /// Generated at each start, so a restart invalidates all challenges.
    key: Zeroizing<[u8; 32]>,
}

impl Challenges {
    pub fn new(env: &Env) -> Self {
        Self { key: Zeroizing::new(env.random_32()) }
    }

    pub fn issue(&self, env: &Env) -> B256 {
        let mut challenge = env.random_32();
        let (time, _) = challenge.split_at_mut(8);
        time.copy_from_slice(&now(env).to_be_bytes());
        self.with_mac(B256::from(challenge))
    }

    pub fn is_valid(&self, env: &Env, challenge: B256) -> bool {
        let issued = challenge.iter().take(8).fold(0, |time, byte| (time << 8) | u64::from(*byte));
        let age = now(env).checked_sub(issued).map(Duration::from_millis);
        self.with_mac(challenge) == challenge && age.is_some_and(|age| age < CHALLENGE_LIFETIME)
    }

    /// Replaces the second half of a challenge with the keyed hash of the first.
    fn with_mac(&self, mut challenge: B256) -> B256 {
        let (issued, mac) = challenge.split_at_mut(16);
        let mut hashed = Zeroizing::new([0; 48]);
        let (key, rest) = hashed.split_at_mut(32);
        key.copy_from_slice(self.key.as_slice());
        rest.copy_from_slice(issued);
        for (byte, hash) in mac.iter_mut().zip(keccak256(hashed.as_slice())) {
            *byte = hash;
        }
        challenge
    }
}

/// Milliseconds on the monotonic clock.
fn now(env: &Env) -> u64 {
    eigenshift_types::duration::millis(env.clock.monotonic())
}

/// Maximum number of concurrent registry lookups of unknown accounts.
const MAX_LOOKUPS: usize = 4;

/// How long a lookup keeps its permit after it found that the account is not a registered operator.
const LOOKUP_COOLDOWN: Duration = Duration::from_secs(10);

/// Minimum time between two reads of the operator set.
const MIN_READ_INTERVAL: Duration = Duration::from_secs(2);

/// Rate-limits lookups in the operator registry.
///
/// Creating an account costs nothing, so there can be any number of unregistered ones. Once their lookups hold all [`MAX_LOOKUPS`] permits,
/// this node looks up only operators in the latest operator set. One read of that set serves all callers.
pub(super) struct Lookups {
    permits: Arc<Semaphore>,
    newest: Mutex<CachedSet>,
    /// For operators with stake: when the last read of their join signers began, and the latest result.
    signers: Arc<Cache<Address, (Duration, Vec<Address>), MAX_OPERATORS>>,
}

#[derive(Default)]
struct CachedSet {
    set: Option<Arc<OperatorSet>>,
    /// When the last read began.
    read_at: Option<Duration>,
}

/// A permit to look up one account. Dropping it without calling [`Lookup::found`] holds the permit for [`LOOKUP_COOLDOWN`], even if it was
/// dropped because the client disconnected.
pub(super) struct Lookup(Option<oneshot::Sender<()>>);

impl Lookup {
    /// Releases the permit immediately, because the account is a registered operator.
    pub fn found(self) {
        if let Some(found) = self.0 {
            // An error means that the node is stopping.
            let _ = found.send(());
        }
    }
}

impl Lookups {
    pub fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_LOOKUPS)), newest: Mutex::default(), signers: Arc::default() }
    }

    /// Returns `None` if the lookup is rate-limited. `signer` has signed the join of `account`.
    pub async fn allow(&self, ctx: &Arc<AvsContext>, account: Address, signer: Address) -> Option<Lookup> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            let (found, is_found) = oneshot::channel();
            let clock = Arc::clone(&ctx.env.clock);
            ctx.env.spawn(async move {
                if is_found.await.is_err() {
                    clock.sleep(LOOKUP_COOLDOWN).await;
                }
                drop(permit);
            });
            return Some(Lookup(Some(found)));
        }
        let is_known =
            self.has_stake(ctx, account).await && (signer == account || self.is_signer(ctx, account, signer).await);
        is_known.then_some(Lookup(None))
    }

    /// Anybody can sign a delegated join in the name of an operator with stake, so all such joins share one read.
    async fn is_signer(&self, ctx: &Arc<AvsContext>, account: Address, signer: Address) -> bool {
        let reader = Arc::clone(ctx);
        let read = async move {
            let read = reader.stop.run_until_cancelled(reader.reads.delegations.read_signers(account));
            read.await.and_then(Result::ok).unwrap_or_default()
        };
        self.signers_of(&ctx.env, account, read).await.contains(&signer)
    }

    /// Returns the cached signers, or else the result of `read`. The read continues if the client disconnects, because
    /// no other one starts during the cooldown.
    async fn signers_of(
        &self,
        env: &Env,
        account: Address,
        read: impl Future<Output = Vec<Address>> + Send + 'static,
    ) -> Vec<Address> {
        let now = env.clock.monotonic();
        {
            let mut signers = self.signers.lock();
            let (read_at, accounts) = signers.get(&account).cloned().unzip();
            let accounts = accounts.unwrap_or_default();
            if read_at.is_some_and(|read_at| now.saturating_sub(read_at) < LOOKUP_COOLDOWN) {
                return accounts;
            }
            signers.put(account, (now, accounts));
        }
        let signers = Arc::clone(&self.signers);
        let reading = env.spawn(async move {
            let accounts = read.await;
            signers.put(account, (now, accounts.clone()));
            accounts
        });
        reading.await.unwrap_or_default()
    }

    async fn has_stake(&self, ctx: &AvsContext, account: Address) -> bool {
        let contains_account = |set: &Arc<OperatorSet>| set.by_address(account).is_some();
        let now = ctx.now();
        {
            let mut newest = self.newest.lock();
            let is_known = newest.set.as_ref().is_some_and(contains_account);
            // Do not wait for a read in progress: every waiting client would hold its connection open. Clients retry instead.
            if is_known || newest.read_at.is_some_and(|read_at| now.saturating_sub(read_at) < MIN_READ_INTERVAL) {
                return is_known;
            }
            newest.read_at = Some(now);
        }
        let Some(settings) = ctx.setting(|settings| Some(settings.clone())) else { return false };
        ctx.refresh_head().await;
        let head = *ctx.chain.heads().borrow();
        match ctx.reads.operator_sets.at(&scope_of(&settings), &head).await {
            Ok(operators) => {
                let has_stake = contains_account(&operators.set);
                self.newest.lock().set = Some(operators.set);
                has_stake
            }
            Err(error) => {
                tracing::debug!("cannot read the operators that may join: {error}");
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_challenge_is_valid_only_unmodified_and_at_its_issuer() {
        let env = Env::real();
        let issuer = Challenges::new(&env);
        let other = Challenges::new(&env);
        let challenge = issuer.issue(&env);
        assert!(issuer.is_valid(&env, challenge) && !other.is_valid(&env, challenge));
        assert_ne!(issuer.issue(&env), challenge);
        for bit in 0..256 {
            let mut changed = challenge;
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(!issuer.is_valid(&env, changed), "bit {bit}");
        }
    }

    #[test]
    fn a_challenge_is_valid_for_a_minute() {
        struct At(Duration);
        impl eigenshift_env::Clock for At {
            fn unix_ms(&self) -> u64 {
                0
            }
            fn monotonic(&self) -> Duration {
                self.0
            }
        }
        let at = |seconds| Env { clock: Arc::new(At(Duration::from_secs(seconds))), ..Env::real() };
        let challenges = Challenges::new(&at(0));
        let challenge = challenges.issue(&at(100));
        let valid = [99, 100, 159, 160].map(|second| challenges.is_valid(&at(second), challenge));
        assert_eq!(valid, [false, true, true, false]);
    }

    #[tokio::test]
    async fn a_read_of_signers_outlives_the_client_that_started_it() {
        let env = Env::real();
        let lookups = Lookups::new();
        let account = Address::repeat_byte(1);
        let signer = Address::repeat_byte(2);
        let (reply, replied) = oneshot::channel::<Vec<Address>>();
        let read = async move { replied.await.unwrap() };
        assert_eq!(lookups.signers_of(&env, account, read).now_or_never(), None);
        reply.send(vec![signer]).unwrap();
        while lookups.signers.get(&account).unwrap().1 != [signer] {
            tokio::task::yield_now().await;
        }
    }
}
