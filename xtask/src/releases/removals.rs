//! The breaks that the changelog lists, and that the comparisons with the previous release therefore accept.
//!
//! Each item under the newest release's heading "Removed" has the form ``- `name`, `name`: what to do instead``.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::PREVIOUS;

pub struct Removals(Vec<String>);

impl Removals {
    pub fn read(root: &Path) -> Result<Self> {
        Ok(Self::parse(&std::fs::read_to_string(root.join("CHANGELOG.md")).context("cannot read CHANGELOG.md")?))
    }

    fn parse(changelog: &str) -> Self {
        let newest = changelog.split("\n## ").nth(1).unwrap_or_default();
        let removed = newest.split("\n### ").find_map(|section| section.strip_prefix("Removed")).unwrap_or_default();
        let subjects = removed.split("\n- ").filter_map(|item| Some(item.split_once(": ")?.0));
        Self(subjects.flat_map(|subject| subject.split('`').skip(1).step_by(2)).map(str::to_owned).collect())
    }

    /// Whether a line of an interface has a listed name, as whole words or as the end of a Rust path.
    pub fn covers(&self, line: &str) -> bool {
        let line = format!(" {} ", line.replace("'s ", " "));
        self.0.iter().any(|name| line.contains(&format!(" {name} ")) || line.contains(&format!("::{name} ")))
    }

    /// Fails if one of the lines that `who` have lost is not listed.
    pub fn check<'a>(&self, who: &str, lost: impl Iterator<Item = &'a str>) -> Result<()> {
        let unlisted: Vec<&str> = lost.filter(|line| !self.covers(line)).collect();
        ensure!(
            unlisted.is_empty(),
            "{who} of release {} lose what CHANGELOG.md does not list under \"Removed\":\n  {}",
            PREVIOUS.version,
            unlisted.join("\n  ")
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_releases_subjects_with_an_upgrade_step_are_listed() {
        let removals = Removals::parse(
            "# Changelog\n\n## 2\n\n### Removed\n- `--world`,\n  `Error::Old`: use `--new`.\n- `silent`\n\n### Fixed\n- `fixed`: a\n\n\
             ## 1\n\n### Removed\n- `earlier`: b\n",
        );
        assert!(removals.covers("eigenshift build --world <WORLD>") && removals.covers("node::Error::Old is gone"));
        for line in ["build --world-wide", "node::Error::Older is gone", "build --new", "silent", "fixed", "earlier"] {
            assert!(!removals.covers(line), "{line}");
        }
    }
}
