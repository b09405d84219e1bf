//! Tracks when this node last heard from each member. Members are polled on demand, when the operator requests the node's health or status.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use eigenshift_types::NodeId;
use parking_lot::Mutex;

/// A member is slow if a reply, or a log write to its disk, takes this long. A round trip around the world takes up to 0.3 s.
const SLOW_THRESHOLD: Duration = Duration::from_millis(350);
/// A reply this much slower than the fastest one counts as late: a retransmission takes at least 0.2 s.
const LATE_MARGIN: Duration = Duration::from_millis(150);
/// Number of recent replies that are tracked per member.
const MAX_SAMPLES: usize = 16;
/// A connection counts as bad if at least this many of the recent replies were late.
const LATE_REPLIES_THRESHOLD: usize = 3;

#[derive(Clone, Copy)]
pub(crate) struct Latency {
    /// Round-trip time of a request.
    pub round_trip: Duration,
    /// How long the member's disk takes to write a log entry, as reported by that member.
    pub disk: Duration,
}

struct Contact {
    /// When the member last replied, or, if it does not reply, when it first missed a poll (monotonic).
    since: Duration,
    /// Whether it replied to the last poll.
    is_responsive: bool,
    /// Recent round-trip times.
    round_trips: VecDeque<Duration>,
    disk: Duration,
}

/// The responsiveness of the other members since the AVS started on this node.
#[derive(Default)]
pub(crate) struct Contacts(Mutex<BTreeMap<NodeId, Contact>>);

impl Contacts {
    /// Records the results of a poll. Forgets members that were not polled.
    pub fn note(&self, results: &BTreeMap<NodeId, Option<Latency>>, now: Duration) {
        let mut contacts = self.0.lock();
        contacts.retain(|node, _| results.contains_key(node));
        for (node, latency) in results {
            let new = Contact { since: now, is_responsive: false, round_trips: VecDeque::new(), disk: Duration::ZERO };
            let contact = contacts.entry(*node).or_insert(new);
            // The first reply also includes the connection setup time.
            let was_responsive = std::mem::replace(&mut contact.is_responsive, latency.is_some());
            // Polls may be far apart, so the member may have been up until just before the one that it missed.
            if was_responsive || latency.is_some() {
                contact.since = now;
            }
            let Some(Latency { round_trip, disk }) = *latency else { continue };
            contact.disk = disk;
            if was_responsive {
                contact.round_trips.truncate(MAX_SAMPLES - 1);
                contact.round_trips.push_front(round_trip);
            }
        }
    }

    /// How many of the voters this node reaches, itself included.
    pub fn reached(&self, own: NodeId, voters: &BTreeSet<NodeId>) -> usize {
        voters.iter().filter(|voter| **voter == own || self.is_responsive(**voter)).count()
    }

    /// Whether a member replied to the last poll. True if it was never polled.
    pub fn is_responsive(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_none_or(|contact| contact.is_responsive)
    }

    /// Describes why a member is slow, if it is.
    pub fn slowness(&self, node: NodeId) -> Option<String> {
        let contacts = self.0.lock();
        let Contact { round_trips, disk, .. } = contacts.get(&node)?;
        if *disk >= SLOW_THRESHOLD {
            return Some(format!("slow: its disk needs {:.1} s for a log entry", disk.as_secs_f64()));
        }
        let fastest = round_trips.iter().min()?;
        if *fastest >= SLOW_THRESHOLD {
            return Some(format!("slow: it needs {:.1} s to reply", fastest.as_secs_f64()));
        }
        let late = round_trips.iter().filter(|time| **time >= *fastest + LATE_MARGIN).count();
        (late >= LATE_REPLIES_THRESHOLD)
            .then(|| format!("slow: {late} of its last {} replies were late", round_trips.len()))
    }

    /// Time since a member's last reply, or since the first poll that it missed. None if it was never polled.
    pub fn silence(&self, node: NodeId, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.0.lock().get(&node)?.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_never_replied_is_silent_since_the_first_poll() {
        let contacts = Contacts::default();
        let [dead, live] = [1, 2].map(NodeId);
        let silence = |node, now| contacts.silence(node, Duration::from_secs(now)).map(|silence| silence.as_secs());
        assert_eq!(silence(dead, 10), None);
        for now in [10, 70] {
            contacts.note(&[(dead, None), (live, Some(latency(1, 1)))].into(), Duration::from_secs(now));
        }
        assert_eq!((silence(dead, 75), silence(live, 75)), (Some(65), Some(5)));
    }

    #[test]
    fn the_time_in_which_nobody_polled_a_member_is_not_silence() {
        let contacts = Contacts::default();
        let node = NodeId(1);
        for (now, reply) in [(0, Some(latency(1, 1))), (60, None), (65, None)] {
            contacts.note(&[(node, reply)].into(), Duration::from_secs(now));
        }
        assert_eq!(contacts.silence(node, Duration::from_secs(66)), Some(Duration::from_secs(6)));
    }

    fn latency(round_trip: u64, disk: u64) -> Latency {
        Latency { round_trip: Duration::from_millis(round_trip), disk: Duration::from_millis(disk) }
    }

    #[test]
    fn a_member_is_slow_if_its_disk_is_slow_or_its_replies_are_late() {
        let contacts = Contacts::default();
        let node = NodeId(1);
        let after = |round_trip, disk| {
            contacts.note(&[(node, Some(latency(round_trip, disk)))].into(), Duration::ZERO);
            contacts.slowness(node).unwrap_or_default()
        };
        assert_eq!(after(900, 1), "", "this reply includes the time to open the connection");
        assert_eq!(after(400, 1), "slow: it needs 0.4 s to reply");
        assert_eq!((after(20, 1), after(220, 1)), (String::new(), String::new()));
        assert_eq!(after(220, 1), "slow: 3 of its last 4 replies were late");
        assert_eq!(after(20, 1_000), "slow: its disk needs 1.0 s for a log entry");
        for _ in 0..MAX_SAMPLES {
            after(20, 1);
        }
        assert_eq!(after(20, 1), "");
    }
}
