//! Notice a new build of the plugin, and wait until its files are complete.

use std::path::Path;
use std::time::SystemTime;

use crate::author::project::Project;

/// The modification times and sizes of the plugin's files. A new build changes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    component: (SystemTime, u64),
    manifest: (SystemTime, u64),
}

impl Stamp {
    /// Reads the current stamp, or `None` while a file is missing. Blocks the thread for a moment.
    pub fn of(project: &Project) -> Option<Self> {
        let stamp = |path: &Path| {
            let metadata = std::fs::metadata(path).ok()?;
            Some((metadata.modified().ok()?, metadata.len()))
        };
        Some(Self { component: stamp(&project.component)?, manifest: stamp(&project.manifest)? })
    }
}

/// Detects from successive stamps when a new build is complete.
#[derive(Debug, Default)]
pub struct Watch {
    /// The last build that was read, whether the operators accepted it or not.
    settled: Option<Stamp>,
    /// A newer stamp. The files may still be incomplete.
    candidate: Option<Stamp>,
}

impl Watch {
    /// Starts with a build that was read before.
    pub const fn from(stamp: Option<Stamp>) -> Self {
        Self { settled: stamp, candidate: None }
    }

    /// Call this periodically with the current stamp. Returns true when there is a new build whose files have not changed since the
    /// last call.
    pub fn poll(&mut self, now: Option<Stamp>) -> bool {
        let Some(now) = now.filter(|now| self.settled != Some(*now)) else {
            self.candidate = None;
            return false;
        };
        let is_stable = self.candidate == Some(now);
        self.candidate = Some(now);
        is_stable
    }

    /// Call this with the current stamp after reading the new build. Returns false if the files changed while they were being read, in
    /// which case the caller must read the build again.
    pub fn settle(&mut self, after: Option<Stamp>) -> bool {
        let same = after.is_some() && after == self.candidate;
        if same {
            self.settled = self.candidate.take();
        }
        same
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn stamp(seconds: u64, len: u64) -> Option<Stamp> {
        let manifest = (SystemTime::UNIX_EPOCH, 1);
        Some(Stamp { component: (SystemTime::UNIX_EPOCH + Duration::from_secs(seconds), len), manifest })
    }

    #[test]
    fn a_new_build_is_read_once_and_only_when_its_files_stop_changing() {
        let mut watch = Watch::from(stamp(1, 10));
        assert!(!watch.poll(stamp(1, 10)) && !watch.poll(stamp(1, 10)), "known");
        assert!(!watch.poll(stamp(2, 3)) && !watch.poll(stamp(2, 7)) && !watch.poll(stamp(3, 10)), "being written");
        assert!(watch.poll(stamp(3, 10)));
        assert!(!watch.settle(stamp(4, 10)), "written again while it was read");
        assert!(!watch.poll(stamp(4, 10)) && watch.poll(stamp(4, 10)));
        assert!(watch.settle(stamp(4, 10)));
        assert!(!watch.poll(stamp(4, 10)) && !watch.poll(stamp(4, 10)), "known");
    }

    #[test]
    fn missing_files_count_as_a_new_build_only_when_they_reappear() {
        let mut watch = Watch::from(stamp(1, 10));
        assert!(!watch.poll(None) && !watch.settle(None));
        assert!(!watch.poll(stamp(2, 10)) && !watch.poll(None) && !watch.poll(stamp(2, 10)), "seen once since");
        assert!(watch.poll(stamp(2, 10)));
    }
}
