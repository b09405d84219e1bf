//! When this node last heard the other members. It asks them when its operator wants to know.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use eigenshift_types::NodeId;
use parking_lot::Mutex;

/// A member that needs longer for an answer, or its disk for a log entry, is slow. A message around the world and back takes
/// up to 0.3 s.
const SLOW: Duration = Duration::from_millis(350);
/// A lost message is sent again after at least 0.2 s.
const RESENT: Duration = Duration::from_millis(150);
/// How many answers of a member count.
const RECENT: usize = 16;
/// A member whose answers came late so often has a bad connection.
const OFTEN: usize = 3;

/// How fast a member is.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// How long it took to answer a question.
    pub answer: Duration,
    /// How long its disk needs for a log entry, as the member says.
    pub disk: Duration,
}

struct Contact {
    /// When the member last answered, or was first asked if it never answered (monotonic).
    since: Duration,
    /// Whether it answered the last question.
    answers: bool,
    /// How long its last answers took.
    took: VecDeque<Duration>,
    disk: Duration,
}

/// The answers of the other members since the AVS started here.
#[derive(Default)]
pub(crate) struct Contacts(Mutex<BTreeMap<NodeId, Contact>>);

impl Contacts {
    /// Notes which members have answered a question. Forgets all that were not asked.
    pub fn note(&self, answers: &BTreeMap<NodeId, Option<Pace>>, now: Duration) {
        let mut contacts = self.0.lock();
        contacts.retain(|node, _| answers.contains_key(node));
        for (node, pace) in answers {
            let new = Contact { since: now, answers: false, took: VecDeque::new(), disk: Duration::ZERO };
            let contact = contacts.entry(*node).or_insert(new);
            // The first answer also includes the time to open the connection.
            let had_answered = std::mem::replace(&mut contact.answers, pace.is_some());
            let Some(Pace { answer, disk }) = *pace else { continue };
            (contact.since, contact.disk) = (now, disk);
            if had_answered {
                contact.took.truncate(RECENT - 1);
                contact.took.push_front(answer);
            }
        }
    }

    /// How many of the voters this node reaches, itself included.
    pub fn reached(&self, own: NodeId, voters: &BTreeSet<NodeId>) -> usize {
        voters.iter().filter(|voter| **voter == own || self.answers(**voter)).count()
    }

    /// Whether a member answered the last question. True if it was never asked.
    pub fn answers(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_none_or(|contact| contact.answers)
    }

    /// Says why a member is slow, if it is.
    pub fn slowness(&self, node: NodeId) -> Option<String> {
        let contacts = self.0.lock();
        let Contact { took, disk, .. } = contacts.get(&node)?;
        if *disk >= SLOW {
            return Some(format!("slow: its disk needs {:.1} s for a log entry", disk.as_secs_f64()));
        }
        let fastest = took.iter().min()?;
        if *fastest >= SLOW {
            return Some(format!("slow: it needs {:.1} s to answer", fastest.as_secs_f64()));
        }
        let late = took.iter().filter(|answer| **answer >= *fastest + RESENT).count();
        (late >= OFTEN).then(|| format!("slow: {late} of its last {} answers came late", took.len()))
    }

    /// For how long a member has not answered. None if it was never asked.
    pub fn silence(&self, node: NodeId, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.0.lock().get(&node)?.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_dead_since_the_start_is_silent_since_the_first_question() {
        let (contacts, [dead, well]) = (Contacts::default(), [1, 2].map(NodeId));
        let silence = |node, now| contacts.silence(node, Duration::from_secs(now)).map(|silence| silence.as_secs());
        assert_eq!(silence(dead, 10), None);
        for now in [10, 70] {
            contacts.note(&[(dead, None), (well, Some(pace(1, 1)))].into(), Duration::from_secs(now));
        }
        assert_eq!((silence(dead, 75), silence(well, 75)), (Some(65), Some(5)));
    }

    fn pace(answer: u64, disk: u64) -> Pace {
        Pace { answer: Duration::from_millis(answer), disk: Duration::from_millis(disk) }
    }

    #[test]
    fn a_member_is_slow_if_its_disk_is_or_its_answers_are_late() {
        let contacts = Contacts::default();
        let node = NodeId(1);
        let after = |answer, disk| {
            contacts.note(&[(node, Some(pace(answer, disk)))].into(), Duration::ZERO);
            contacts.slowness(node).unwrap_or_default()
        };
        assert_eq!(after(900, 1), "", "this answer includes the time to open the connection");
        assert_eq!(after(400, 1), "slow: it needs 0.4 s to answer");
        assert_eq!((after(20, 1), after(220, 1)), (String::new(), String::new()));
        assert_eq!(after(220, 1), "slow: 3 of its last 4 answers came late");
        assert_eq!(after(20, 1_000), "slow: its disk needs 1.0 s for a log entry");
        for _ in 0..RECENT {
            after(20, 1);
        }
        assert_eq!(after(20, 1), "");
    }
}
