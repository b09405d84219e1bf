//! The latest log lines of each AVS, in memory, so that an operator can read one AVS's log on its own.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use eigenshift_types::AvsId;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

/// Maximum lines kept for one AVS.
pub const MAX_LINES: usize = 1000;

/// Maximum bytes kept for one AVS.
pub const MAX_BYTES: usize = 256 * 1024;

/// Maximum line length in bytes. Longer lines are truncated.
pub const MAX_LINE_BYTES: usize = 4096;

/// One line of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = LogLine))]
pub struct Line {
    /// The line's number in the AVS's log, from 1.
    pub number: u64,
    /// The line without a line break.
    pub text: String,
}

/// The reply to a request for log lines, oldest line first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = LogPage))]
pub struct Page {
    /// The requested lines that are still in the buffer.
    pub lines: Vec<Line>,
    /// The number of requested lines that newer lines have evicted.
    pub lost: u64,
}

/// The ring buffer of one AVS.
///
/// Invariant: the numbers in `lines` have no gap and end at `last`; `bytes` is the sum of their lengths.
#[derive(Default)]
struct Ring {
    lines: VecDeque<Line>,
    bytes: usize,
    last: u64,
}

impl Ring {
    fn push(&mut self, mut text: String) {
        text.truncate(text.floor_char_boundary(MAX_LINE_BYTES));
        self.last += 1;
        self.bytes += text.len();
        self.lines.push_back(Line { number: self.last, text });
        while (self.lines.len() > MAX_LINES || self.bytes > MAX_BYTES)
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.text.len();
        }
    }

    fn page(&self, after: u64) -> Page {
        let lines: Vec<Line> = self.lines.iter().filter(|line| line.number > after).cloned().collect();
        let first = lines.first().map_or(self.last.saturating_add(1), |line| line.number);
        Page { lines, lost: first.saturating_sub(after.saturating_add(1)) }
    }
}

/// The log lines of each AVS for which [`Logs::open`] was called. Cheap to clone: clones share the lines.
#[derive(Clone, Default)]
pub struct Logs(Arc<RwLock<BTreeMap<String, Arc<Mutex<Ring>>>>>);

impl fmt::Debug for Logs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Logs")
    }
}

impl Logs {
    /// Starts buffering an AVS's log lines. Lines that are already buffered are preserved.
    pub fn open(&self, avs: &AvsId) {
        self.0.write().entry(avs.to_string()).or_default();
    }

    /// Drops an AVS's log lines and stops buffering new ones.
    pub fn close(&self, avs: &AvsId) {
        self.0.write().remove(avs.as_str());
    }

    /// Whether this AVS's log lines are buffered.
    #[must_use]
    pub fn keeps(&self, avs: &str) -> bool {
        self.0.read().contains_key(avs)
    }

    /// Adds a line, unless the AVS's log is not open: an arbitrary name must not consume memory.
    pub fn write(&self, avs: &str, text: String) {
        let ring = self.0.read().get(avs).cloned();
        if let Some(ring) = ring {
            ring.lock().push(text);
        }
    }

    /// Returns an AVS's lines after number `after`, or `None` if the AVS's log is not open.
    #[must_use]
    pub fn page(&self, avs: &AvsId, after: u64) -> Option<Page> {
        let ring = self.0.read().get(avs.as_str()).cloned()?;
        let page = ring.lock().page(after);
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(name: &str) -> (Logs, AvsId) {
        let logs = Logs::default();
        let avs = name.parse().unwrap();
        logs.open(&avs);
        (logs, avs)
    }

    #[test]
    fn log_buffer_enforces_its_limits_by_evicting_the_oldest_lines() {
        let (logs, avs) = opened("many");
        for number in 1..=3 * MAX_LINES {
            logs.write("many", format!("line {number}"));
        }
        let page = logs.page(&avs, 0).unwrap();
        assert_eq!((page.lines.len(), page.lost), (MAX_LINES, 2 * MAX_LINES as u64));
        assert_eq!(page.lines.last().unwrap().text, format!("line {}", 3 * MAX_LINES));
        let (logs, avs) = opened("long");
        for _ in 0..MAX_LINES {
            // Characters of three bytes: the limit falls inside one.
            logs.write("long", "€".repeat(MAX_LINE_BYTES));
        }
        let page = logs.page(&avs, 0).unwrap();
        let bytes: usize = page.lines.iter().map(|line| line.text.len()).sum();
        assert!(bytes <= MAX_BYTES && page.lines.iter().all(|line| line.text.len() <= MAX_LINE_BYTES), "{bytes}");
        assert!(bytes > MAX_BYTES - MAX_LINE_BYTES, "more lines were dropped than necessary: {bytes}");
    }

    #[test]
    fn a_follower_gets_each_line_once_and_the_number_of_lost_lines() {
        let (logs, avs) = opened("a");
        for number in 0..3 {
            logs.write("a", number.to_string());
        }
        let first = logs.page(&avs, 0).unwrap();
        let last = first.lines.last().unwrap().number;
        assert_eq!((first.lines.len(), first.lost, last), (3, 0, 3));
        assert_eq!(logs.page(&avs, last).unwrap(), Page::default());
        (0..MAX_LINES + 5).for_each(|number| logs.write("a", number.to_string()));
        assert_eq!(logs.page(&avs, last).unwrap().lost, 5);
        assert_eq!(logs.page(&avs, u64::MAX).unwrap(), Page::default());
    }

    #[test]
    fn each_avs_has_its_own_lines_and_unopened_names_have_none() {
        let (logs, a) = opened("a");
        let b: AvsId = "b".parse().unwrap();
        logs.open(&b);
        logs.write("a", "of a".to_owned());
        logs.write("b", "of b".to_owned());
        for number in 0..1000 {
            logs.write(&format!("made-up-{number}"), "of nobody".to_owned());
        }
        assert_eq!(logs.page(&b, 0).unwrap().lines.len(), 1);
        assert!(logs.page(&"made-up-1".parse().unwrap(), 0).is_none());
        logs.close(&a);
        assert!(logs.page(&a, 0).is_none() && !logs.keeps("a") && logs.keeps("b"));
    }
}
