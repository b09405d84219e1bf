//! A semaphore whose waiters take turns by lane. Within a lane, the oldest question goes first: the voters excuse an
//! event's wait only while an earlier event is observed.

use std::collections::BTreeSet;

use eigenshift_ledger::queue::QuestionId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A waiter's lane, its question, and the number of its arrival.
type Ticket<Lane> = (Lane, Option<QuestionId>, u64);

#[derive(Default)]
struct Queue<Lane> {
    waiting: BTreeSet<Ticket<Lane>>,
    arrivals: u64,
    taken: usize,
    last_lane: Lane,
}

impl<Lane: Copy + Ord> Queue<Lane> {
    fn join(&mut self, lane: Lane, question: Option<QuestionId>) -> Ticket<Lane> {
        self.arrivals += 1;
        let ticket = (lane, question, self.arrivals);
        self.waiting.insert(ticket);
        ticket
    }

    /// Takes a slot if one is free, and it is this ticket's turn.
    fn take(&mut self, ticket: Ticket<Lane>, limit: usize) -> bool {
        let next = self.waiting.iter().find(|other| other.0 > self.last_lane).or(self.waiting.first());
        if self.taken >= limit.max(1) || next != Some(&ticket) {
            return false;
        }
        self.waiting.remove(&ticket);
        self.taken += 1;
        self.last_lane = ticket.0;
        true
    }
}

#[derive(Default)]
pub(super) struct Slots<Lane> {
    queue: Mutex<Queue<Lane>>,
    changed: Notify,
}

/// Frees its slot, or its place in the queue, when it is dropped.
pub(super) struct Slot<'a, Lane: Ord> {
    slots: &'a Slots<Lane>,
    ticket: Ticket<Lane>,
}

impl<Lane: Ord> Drop for Slot<'_, Lane> {
    fn drop(&mut self) {
        let mut queue = self.slots.queue.lock();
        if !queue.waiting.remove(&self.ticket) {
            queue.taken -= 1;
        }
        drop(queue);
        self.slots.changed.notify_waiters();
    }
}

impl<Lane: Copy + Ord> Slots<Lane> {
    /// Waits for a turn at which fewer than `limit` slots are taken.
    pub async fn acquire(&self, lane: Lane, question: Option<QuestionId>, limit: impl Fn() -> usize) -> Slot<'_, Lane> {
        let ticket = self.queue.lock().join(lane, question);
        let slot = Slot { slots: self, ticket };
        loop {
            let changed = self.changed.notified();
            if self.queue.lock().take(ticket, limit()) {
                self.changed.notify_waiters();
                return slot;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::queue::Position;
    use eigenshift_types::B256;
    use futures::FutureExt;

    use super::*;

    #[test]
    fn lanes_take_turns_and_the_oldest_question_goes_first() {
        let question =
            |block| QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO };
        let mut queue = Queue::<u8>::default();
        let [newer, older] = [9, 8].map(|block| queue.join(1, Some(question(block))));
        let request = queue.join(2, None);
        let taken = [newer, older, newer, request, newer].map(|ticket| queue.take(ticket, 3));
        assert_eq!(taken, [false, true, false, true, true]);
    }

    #[test]
    fn a_cancelled_waiter_neither_frees_nor_blocks_a_slot() {
        let slots = Slots::<u8>::default();
        let try_acquire = || slots.acquire(0, None, || 1).now_or_never();
        let first = try_acquire().unwrap();
        assert!(try_acquire().is_none());
        assert!(try_acquire().is_none());
        drop(first);
        assert!(try_acquire().is_some());
    }
}
