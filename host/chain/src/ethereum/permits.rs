//! Fair sharing of the concurrent request limit, so that no plugin starves the host or another AVS's plugin.
//!
//! Each AVS's plugin has one dedicated permit, so it can always make progress. All other permits are shared. The host's own requests have
//! priority, and a quarter of the shared permits is reserved for them. A plugin gets a shared permit only if it holds fewer permits than
//! are still available to plugins, so some are always left for the next AVS. Among waiting AVSs, the one that holds the fewest permits goes
//! next.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Counts the permits that one AVS's plugin holds. Changes only under the lock of [`Permits`].
pub(super) type Share = Arc<AtomicUsize>;

pub(super) struct Permits(Mutex<State>);

struct State {
    /// Available shared permits.
    free: usize,
    /// Shared permits reserved for the host.
    reserved: usize,
    /// Oldest first.
    waiting: Vec<Waiting>,
}

struct Waiting {
    /// `None` for the host.
    share: Option<Share>,
    turn: oneshot::Sender<Permit>,
}

impl Waiting {
    /// How many permits the AVS holds. `None` for the host, which therefore sorts first.
    fn held(&self) -> Option<usize> {
        self.share.as_ref().map(|share| share.load(Ordering::Relaxed))
    }
}

/// Allows one request. Dropping the permit passes it to the next waiting request.
pub(super) struct Permit {
    permits: Arc<Permits>,
    share: Option<Share>,
}

impl Permits {
    /// Creates `shared` permits, in addition to the dedicated one of each AVS.
    pub(super) fn new(shared: usize) -> Arc<Self> {
        let free = shared.max(1);
        Arc::new(Self(Mutex::new(State { free, reserved: free / 4, waiting: Vec::new() })))
    }

    /// Waits for a permit. Returns `None` only during shutdown.
    pub(super) async fn take(self: &Arc<Self>, share: Option<Share>) -> Option<Permit> {
        let (turn, permit) = oneshot::channel();
        self.0.lock().waiting.push(Waiting { share, turn });
        self.grant_permits();
        permit.await.ok()
    }

    fn grant_permits(self: &Arc<Self>) {
        loop {
            let next = self.0.lock().next();
            let Some(Waiting { share, turn }) = next else { return };
            // If the request was just cancelled, the permit is dropped and released again.
            drop(turn.send(Permit { permits: Arc::clone(self), share }));
        }
    }
}

impl State {
    /// Assigns a permit to the next eligible request.
    fn next(&mut self) -> Option<Waiting> {
        self.waiting.retain(|waiting| !waiting.turn.is_closed());
        let may_take = |held: Option<usize>| match held {
            None => self.free > 0,
            Some(0) => true,
            Some(held) => held < self.free.saturating_sub(self.reserved),
        };
        let held = self.waiting.iter().map(Waiting::held).enumerate();
        let (at, held) = held.filter(|(_, held)| may_take(*held)).min_by_key(|(_, held)| *held)?;
        let next = self.waiting.remove(at);
        // An AVS's first permit is its dedicated one.
        if held != Some(0) {
            self.free -= 1;
        }
        if let Some(share) = &next.share {
            share.fetch_add(1, Ordering::Relaxed);
        }
        Some(next)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        {
            let mut state = self.permits.0.lock();
            let held = self.share.as_ref().map(|share| share.fetch_sub(1, Ordering::Relaxed));
            if held != Some(1) {
                state.free += 1;
            }
        }
        self.permits.grant_permits();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Acquires permits for one user until it would block.
    fn take_all(permits: &Arc<Permits>, share: Option<&Share>) -> Vec<Permit> {
        std::iter::from_fn(|| permits.take(share.cloned()).now_or_never().flatten()).collect()
    }

    #[test]
    fn greedy_avss_cannot_starve_the_host_or_other_avss() {
        let permits = Permits::new(32);
        let shares: Vec<Share> = (0..9).map(|_| Share::default()).collect();
        let taken: Vec<Vec<Permit>> = shares.iter().map(|share| take_all(&permits, Some(share))).collect();
        assert_eq!(taken.iter().map(Vec::len).collect::<Vec<_>>(), [13, 7, 4, 2, 2, 1, 1, 1, 1]);
        let hosts = take_all(&permits, None);
        assert_eq!(hosts.len(), 9, "the reserved quarter, and one that was left");
        assert_eq!(take_all(&permits, Some(&Share::default())).len(), 1, "an AVS needs no shared permit");
        drop((taken, hosts));
        assert_eq!(take_all(&permits, None).len(), 32, "all permits were released");
    }

    #[test]
    fn a_free_permit_goes_to_the_host_then_to_the_avs_that_holds_the_fewest() {
        let permits = Permits::new(4);
        let greedy = Share::default();
        let modest = Share::default();
        let held = take_all(&permits, Some(&greedy));
        let _own = permits.take(Some(modest.clone())).now_or_never().flatten().unwrap();
        let mut hosts = take_all(&permits, None);
        assert_eq!((held.len(), hosts.len()), (2, 3));
        let mut first = Box::pin(permits.take(Some(greedy)));
        let mut second = Box::pin(permits.take(Some(modest)));
        let mut host = Box::pin(permits.take(None));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        assert!(host.as_mut().now_or_never().is_none());
        hosts.pop();
        let host = host.now_or_never().flatten().unwrap();
        drop(hosts);
        assert!(second.as_mut().now_or_never().is_none(), "it holds as many as are free for plugins");
        drop(host);
        assert!(first.as_mut().now_or_never().is_none(), "it holds two");
        assert!(second.now_or_never().flatten().is_some(), "it holds one");
        drop(held);
        assert!(first.now_or_never().flatten().is_some());
    }
}
