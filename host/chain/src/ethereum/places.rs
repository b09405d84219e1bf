//! Share out the requests that may be on their way at the same time: no plugin holds up the host or another AVS's plugin.
//!
//! Each AVS's plugin has one place of its own, so that it never waits for others. All other places are shared. The host's own
//! requests go first, and a quarter of the shared places is only for them. A plugin takes a shared place only while it holds
//! fewer places than are still free for plugins. So however many it wants, some are left for the next AVS. Of the AVSs that
//! wait, the one that holds the fewest places is next.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Counts the places that one AVS's plugin holds. Changes only under the lock of [`Places`].
pub(super) type Share = Arc<AtomicUsize>;

pub(super) struct Places(Mutex<State>);

struct State {
    /// Shared places that nobody holds.
    free: usize,
    /// Shared places that only the host takes.
    reserved: usize,
    /// The oldest first.
    waiting: Vec<Waiting>,
}

struct Waiting {
    /// None for the host.
    share: Option<Share>,
    turn: oneshot::Sender<Place>,
}

impl Waiting {
    /// How many places the AVS holds. None, which is less than any number, for the host.
    fn held(&self) -> Option<usize> {
        self.share.as_ref().map(|share| share.load(Ordering::Relaxed))
    }
}

/// The permission for one request. Dropping it lets the next one go.
pub(super) struct Place {
    places: Arc<Places>,
    share: Option<Share>,
}

impl Places {
    /// `shared` places, and one more for each AVS.
    pub(super) fn new(shared: usize) -> Arc<Self> {
        let free = shared.max(1);
        Arc::new(Self(Mutex::new(State { free, reserved: free / 4, waiting: Vec::new() })))
    }

    /// Waits for a place. Returns none only if the process ends.
    pub(super) async fn take(self: &Arc<Self>, share: Option<Share>) -> Option<Place> {
        let (turn, place) = oneshot::channel();
        self.0.lock().waiting.push(Waiting { share, turn });
        self.hand_out();
        place.await.ok()
    }

    fn hand_out(self: &Arc<Self>) {
        loop {
            let next = self.0.lock().next();
            let Some(Waiting { share, turn }) = next else { return };
            // If the request was given up at this moment, the place comes back and is free again.
            drop(turn.send(Place { places: Arc::clone(self), share }));
        }
    }
}

impl State {
    /// Takes a place for the next request that may have one.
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
        // The first place of an AVS is its own.
        if held != Some(0) {
            self.free -= 1;
        }
        if let Some(share) = &next.share {
            share.fetch_add(1, Ordering::Relaxed);
        }
        Some(next)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        {
            let mut state = self.places.0.lock();
            let held = self.share.as_ref().map(|share| share.fetch_sub(1, Ordering::Relaxed));
            if held != Some(1) {
                state.free += 1;
            }
        }
        self.places.hand_out();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Takes places for one user until it has to wait.
    fn take_all(places: &Arc<Places>, share: Option<&Share>) -> Vec<Place> {
        std::iter::from_fn(|| places.take(share.cloned()).now_or_never().flatten()).collect()
    }

    #[test]
    fn however_many_places_some_avss_want_others_and_the_host_get_theirs() {
        let places = Places::new(32);
        let shares: Vec<Share> = (0..9).map(|_| Share::default()).collect();
        let taken: Vec<Vec<Place>> = shares.iter().map(|share| take_all(&places, Some(share))).collect();
        assert_eq!(taken.iter().map(Vec::len).collect::<Vec<_>>(), [13, 7, 4, 2, 2, 1, 1, 1, 1]);
        let hosts = take_all(&places, None);
        assert_eq!(hosts.len(), 9, "the reserved quarter, and one that was left");
        assert_eq!(take_all(&places, Some(&Share::default())).len(), 1, "an AVS needs no shared place");
        drop((taken, hosts));
        assert_eq!(take_all(&places, None).len(), 32, "all places came back");
    }

    #[test]
    fn a_free_place_goes_to_the_host_then_to_the_avs_that_holds_the_fewest() {
        let places = Places::new(4);
        let greedy = Share::default();
        let modest = Share::default();
        let held = take_all(&places, Some(&greedy));
        let _own = places.take(Some(modest.clone())).now_or_never().flatten().unwrap();
        let mut hosts = take_all(&places, None);
        assert_eq!((held.len(), hosts.len()), (2, 3));
        let mut first = Box::pin(places.take(Some(greedy)));
        let mut second = Box::pin(places.take(Some(modest)));
        let mut host = Box::pin(places.take(None));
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
