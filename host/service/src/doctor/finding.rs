//! The outcomes of the checks, and the lines that show them.

use std::fmt::Display;

use eigenshift_types::Printable;

use crate::Progress;

/// The outcome of a check, with its line of the report.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The check passed. Holds what it found.
    Passed(String),
    /// Advice. The node works as configured.
    Note(String),
    /// The node runs, but with a risk or without one of its functions.
    Warning(String),
    /// The check failed. Holds the problem and how to fix it.
    Failed(String),
}

impl<E: Display> From<Result<String, E>> for Finding {
    fn from(result: Result<String, E>) -> Self {
        result.map_or_else(|error| Self::Failed(error.to_string()), Self::Passed)
    }
}

/// The findings of all checks.
pub struct Report {
    /// The number of checks that failed.
    pub failures: usize,
    /// One line for each finding.
    pub text: String,
    progress: Progress,
}

impl Report {
    pub(super) fn new(progress: Progress) -> Self {
        Self { failures: 0, text: String::new(), progress }
    }

    /// Adds a finding. Its text may come from another member, so it is kept on one line and without control characters.
    pub(super) fn add(&mut self, label: &str, finding: Finding) {
        let (verdict, text) = match &finding {
            Finding::Passed(text) => ("good", text),
            Finding::Note(text) => ("note", text),
            Finding::Warning(text) => ("warn", text),
            Finding::Failed(text) => ("BAD ", text),
        };
        self.failures += usize::from(matches!(finding, Finding::Failed(_)));
        let line = format!("{verdict}  {label}: {}", Printable::Blanked.of(text));
        (self.progress)(&line);
        self.text += &(line + "\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_counts_and_each_finding_is_one_line() {
        let mut report = Report::new(|_| {});
        for finding in [Finding::Passed, Finding::Note, Finding::Warning, Finding::Failed] {
            report.add("label", finding("a\nb\u{1b}".to_owned()));
        }
        assert_eq!(report.failures, 1);
        assert_eq!(
            report.text,
            ["good", "note", "warn", "BAD "].map(|verdict| format!("{verdict}  label: a b \n")).concat()
        );
    }
}
