//! Combines the items that concurrent callers send to one destination, so that they share a message.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::Env;

pub const MAX_GROUP_ITEMS: usize = 64;
/// Only a group of one item can be larger.
pub const MAX_GROUP_BYTES: usize = 64 * 1024;

struct OpenGroup<T, R> {
    items: mpsc::UnboundedSender<(T, oneshot::Sender<R>)>,
    count: usize,
    bytes: usize,
    /// Dropping this sends the group at once.
    _lingering: oneshot::Sender<()>,
}

/// Collects items of type `T` for each destination `K`. Each item gets its own reply `R`.
pub struct Coalescer<K, T, R> {
    env: Env,
    open: Mutex<BTreeMap<K, OpenGroup<T, R>>>,
}

impl<K: Ord, T: Send + 'static, R: Send + 'static> Coalescer<K, T, R> {
    pub const fn new(env: Env) -> Self {
        Self { env, open: Mutex::new(BTreeMap::new()) }
    }

    /// Adds an item to the destination's group. The `linger` and `send` of a group's first item apply to all.
    ///
    /// `send` returns the replies in the order of the items, and the receiver fails if there are too few. Dropping the
    /// receiver withdraws an item that has not been sent. Dropping all of a group's receivers cancels `send`.
    pub fn add(
        &self,
        destination: K,
        item: T,
        bytes: usize,
        linger: Duration,
        send: impl FnOnce(Vec<T>) -> BoxFuture<'static, Vec<R>> + Send + 'static,
    ) -> oneshot::Receiver<R> {
        let (reply, receiver) = oneshot::channel();
        let mut open = self.open.lock();
        let mut entry = (item, reply);
        if let Some(mut group) = open.remove(&destination).filter(|group| group.bytes + bytes <= MAX_GROUP_BYTES) {
            match group.items.send(entry) {
                Ok(()) => {
                    group.count += 1;
                    group.bytes += bytes;
                    open.extend((group.count < MAX_GROUP_ITEMS).then_some((destination, group)));
                    return receiver;
                }
                Err(has_left) => entry = has_left.0,
            }
        }
        let (items, mut queued) = mpsc::unbounded_channel();
        let (_lingering, full) = oneshot::channel();
        open.retain(|_, group| !group.items.is_closed());
        open.insert(destination, OpenGroup { items, count: 1, bytes, _lingering });
        let env = self.env.clone();
        self.env.spawn(async move {
            env.timeout(linger, full).await;
            queued.close();
            let mut entries = vec![entry];
            while queued.recv_many(&mut entries, MAX_GROUP_ITEMS).await > 0 {}
            let (items, mut callers): (Vec<T>, Vec<_>) = entries.into_iter().filter(|(_, to)| !to.is_closed()).unzip();
            let all_cancelled = async {
                for caller in &mut callers {
                    caller.closed().await;
                }
            };
            let replies = tokio::select! {
                biased;
                () = all_cancelled => return,
                replies = send(items) => replies,
            };
            for (caller, reply) in callers.into_iter().zip(replies) {
                // The caller may have been cancelled.
                drop(caller.send(reply));
            }
        });
        receiver
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::{ready, try_join_all};

    use super::*;
    use crate::sim::World;

    /// Each reply is the item, and the size of its group.
    type Echo = Coalescer<char, usize, (usize, usize)>;

    fn echo() -> Echo {
        Coalescer::new(Env::simulated(&World::default(), 1))
    }

    fn add(echo: &Echo, to: char, item: usize, bytes: usize) -> oneshot::Receiver<(usize, usize)> {
        echo.add(to, item, bytes, Duration::from_millis(60), |all| {
            ready(all.iter().map(|item| (*item, all.len())).collect()).boxed()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn groups_are_bounded_and_each_item_gets_its_own_reply() {
        let echo = echo();
        let replies = try_join_all((0..70).map(|item| add(&echo, 'a', item, 1))).await.unwrap();
        assert_eq!(replies, (0..70).map(|item| (item, if item < 64 { 64 } else { 6 })).collect::<Vec<_>>());
        let sized = [('a', 40_000), ('b', 1), ('a', 20_000), ('a', 100_000), ('a', 1)];
        let replies = try_join_all(sized.map(|(to, bytes)| add(&echo, to, 0, bytes))).await.unwrap();
        assert_eq!(replies, [2, 1, 2, 1, 1].map(|size| (0, size)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_first_caller_withdraws_only_its_own_item() {
        let echo = echo();
        drop(add(&echo, 'a', 1, 1));
        assert_eq!(add(&echo, 'a', 2, 1).await, Ok((2, 1)));
    }
}
