//! Check that each guarantee of the security page, and each cell of the threat model's tables, names a test that exists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::docs::markdown;
use eigenshift_testing::setup::sources;

const SECURITY_PAGE: &str = "docs/security.md";
const THREAT_MODEL: &str = "docs/reference/threat-model.md";
/// Prefixes of the header rows that mark a table of guarantees.
const HEADERS: [&str; 2] = ["| A malicious", "| Who is malicious"];

pub fn check(root: &Path) -> Result<()> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"));
    let mut tests = BTreeSet::new();
    for path in sources::list(root, &["host", "testing/member"])?.iter().filter(|path| path.ends_with(".rs")) {
        tests.extend(test_names(&read(path)?));
    }
    for path in sources::list(root, &["contracts/test"])?.iter().filter(|path| path.ends_with(".t.sol")) {
        tests.extend(solidity_test_names(&read(path)?));
    }
    let security = read(SECURITY_PAGE)?;
    let threats = read(THREAT_MODEL)?;
    for (path, found) in [
        (SECURITY_PAGE, problems(&security, &guarantees(&security), &tests)),
        (THREAT_MODEL, problems(&threats, &cells(&threats), &tests)),
    ] {
        ensure!(found.is_empty(), "{path} has guarantees that no test covers:\n  {}", found.join("\n  "));
    }
    Ok(())
}

fn solidity_test_names(source: &str) -> Vec<String> {
    let functions = source.split("function ").skip(1).filter_map(|rest| Some(rest.split_once('(')?.0));
    functions.filter(|name| name.starts_with("test")).map(str::to_owned).collect()
}

fn test_names(source: &str) -> Vec<String> {
    let bodies = source.split("#[test]").skip(1).chain(source.split("#[tokio::test").skip(1));
    let functions = bodies.filter_map(|body| Some(body.split_once("fn ")?.1.split_once('(')?.0));
    // This macro makes tests of the functions that it lists.
    let lists = source.split("both_curves! {").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    functions.chain(lists.flat_map(|list| list.split(',').map(str::trim))).map(str::to_owned).collect()
}

/// The list items under the heading "Guarantees".
fn guarantees(page: &str) -> Vec<&str> {
    let sections = page.split("\n## ").filter(|section| section.starts_with("Guarantees\n"));
    sections.flat_map(|section| section.split("\n- ").skip(1)).collect()
}

/// The cells of the tables of guarantees, without the first column.
fn cells(page: &str) -> Vec<&str> {
    let tables = page.split("\n\n").filter(|block| HEADERS.iter().any(|header| block.starts_with(header)));
    let rows = tables.flat_map(|table| table.lines().skip(2));
    rows.flat_map(|row| row.trim_matches('|').split('|').skip(1)).collect()
}

/// A claim refers to footnotes, and a footnote lists tests as code.
fn problems(page: &str, claims: &[&str], tests: &BTreeSet<String>) -> Vec<String> {
    let footnotes: BTreeMap<&str, &str> =
        page.lines().filter_map(|line| line.strip_prefix("[^")?.split_once("]:")).collect();
    let mut problems = Vec::new();
    for (label, text) in &footnotes {
        let named: Vec<String> = markdown::spans(text).into_iter().map(|(_, span)| span).collect();
        problems.extend(named.is_empty().then(|| format!("the footnote {label} names no test")));
        problems
            .extend(named.iter().filter(|name| !tests.contains(*name)).map(|name| format!("there is no test {name}")));
    }
    problems.extend(claims.is_empty().then(|| "the page has no guarantees".to_owned()));
    for claim in claims {
        let labels: Vec<&str> = claim.split("[^").skip(1).filter_map(|rest| Some(rest.split_once(']')?.0)).collect();
        if labels.is_empty() || labels.iter().any(|label| !footnotes.contains_key(label)) {
            problems.push(format!("this claim has no footnote, or an unknown one: {claim}"));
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
        let problems_of = |cell: &str, test: &str| {
            let page = format!("| Who is malicious | It can |\n|---|---|\n| a node | {cell} |\n\n[^a]: `{test}`\n");
            problems(&page, &cells(&page), &tests)
        };
        assert!(problems_of("wait[^a]", "holds").is_empty());
        assert_eq!(problems_of("wait[^a]", "helper"), ["there is no test helper"]);
        for cell in ["wait", "wait[^b]"] {
            assert_eq!(problems_of(cell, "holds").len(), 1, "{cell}");
        }
    }

    #[test]
    fn each_guarantee_needs_a_test_but_no_assumption_does() {
        let names = solidity_test_names("function setUp() public {}\nfunction test_holds() public {}");
        assert_eq!(names, ["test_holds"]);
        let tests: BTreeSet<String> = names.into_iter().collect();
        let page = "\n## Guarantees\n\n- bare\n- two\n  lines[^a]\n\n## Assumptions\n\n- other\n\n[^a]: `test_holds`\n";
        assert_eq!(problems(page, &guarantees(page), &tests), ["this claim has no footnote, or an unknown one: bare"]);
        assert_eq!(problems("", &guarantees(""), &tests), ["the page has no guarantees"]);
    }
}
