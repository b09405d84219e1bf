//! Check that each cell of the threat model's tables names a test, and that the test exists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::docs::markdown;
use eigenshift_testing::setup::sources;

const PAGE: &str = "docs/reference/threat-model.md";
/// Prefixes of the header rows that mark a table of guarantees.
const HEADERS: [&str; 2] = ["| A malicious", "| Who "];

pub fn check(root: &Path) -> Result<()> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"));
    let mut tests = BTreeSet::new();
    for path in sources::list(root, &["host", "testing/member"])?.iter().filter(|path| path.ends_with(".rs")) {
        tests.extend(test_names(&read(path)?));
    }
    let problems = problems(&read(PAGE)?, &tests);
    ensure!(problems.is_empty(), "{PAGE} has guarantees that no test covers:\n  {}", problems.join("\n  "));
    Ok(())
}

fn test_names(source: &str) -> Vec<String> {
    let bodies = source.split("#[test]").skip(1).chain(source.split("#[tokio::test").skip(1));
    let functions = bodies.filter_map(|body| Some(body.split_once("fn ")?.1.split_once('(')?.0));
    // This macro makes tests of the functions that it lists.
    let lists = source.split("both_curves! {").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    functions.chain(lists.flat_map(|list| list.split(',').map(str::trim))).map(str::to_owned).collect()
}

/// A cell refers to footnotes, and a footnote lists tests as code.
fn problems(page: &str, tests: &BTreeSet<String>) -> Vec<String> {
    let footnotes: BTreeMap<&str, &str> =
        page.lines().filter_map(|line| line.strip_prefix("[^")?.split_once("]:")).collect();
    let mut problems = Vec::new();
    for (label, text) in &footnotes {
        let named: Vec<String> = markdown::spans(text).into_iter().map(|(_, span)| span).collect();
        problems.extend(named.is_empty().then(|| format!("the footnote {label} names no test")));
        problems
            .extend(named.iter().filter(|name| !tests.contains(*name)).map(|name| format!("there is no test {name}")));
    }
    let tables = page.split("\n\n").filter(|block| HEADERS.iter().any(|header| block.starts_with(header)));
    let rows: Vec<&str> = tables.flat_map(|table| table.lines().skip(2)).collect();
    problems.extend(rows.is_empty().then(|| "the page has no table of guarantees".to_owned()));
    for cell in rows.iter().flat_map(|row| row.trim_matches('|').split('|').skip(1)) {
        let labels: Vec<&str> = cell.split("[^").skip(1).filter_map(|rest| Some(rest.split_once(']')?.0)).collect();
        if labels.is_empty() || labels.iter().any(|label| !footnotes.contains_key(label)) {
            problems.push(format!("this cell has no footnote, or an unknown one:{cell}"));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_footnotes_and_missing_tests_are_reported() {
        let tests = test_names("fn helper() {}\n#[test]\n#[ignore]\nfn holds() {}").into_iter().collect();
        let page = |cell: &str, test: &str| {
            format!("| Who lies | It can |\n|---|---|\n| a node | {cell} |\n\n[^a]: `{test}`\n")
        };
        assert!(problems(&page("wait[^a]", "holds"), &tests).is_empty());
        assert_eq!(problems(&page("wait[^a]", "helper"), &tests), ["there is no test helper"]);
        for cell in ["wait", "wait[^b]"] {
            assert_eq!(problems(&page(cell, "holds"), &tests).len(), 1, "{cell}");
        }
    }
}
