//! Checks that all references in the Markdown files resolve: other files, headings, and paths in the repository.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::docs::markdown;

/// The folders whose paths in code spans must exist.
const FOLDERS: [&str; 8] = ["contracts/", "docs/", "examples/", "host/", "plugins/", "sdk-guest/", "wit/", "xtask/"];

/// READMEs that `eigenshift plugin new` copies into new projects. Their paths are paths in the new project.
const TEMPLATES: &str = "plugins/templates/";

const BOOK: &str = "docs/book.toml";
const SUMMARY: &str = "docs/SUMMARY.md";

/// Checks every relative link, heading anchor and path of all Markdown files below `root`. The texts in `generated` replace their files.
pub fn check(root: &Path, generated: &BTreeMap<&str, String>) -> Result<()> {
    let files = markdown::files(root).context("cannot list the Markdown files")?;
    let mut texts = BTreeMap::new();
    for path in files {
        let text =
            std::fs::read_to_string(root.join(&path)).with_context(|| format!("cannot read {}", path.display()))?;
        texts.insert(path, text);
    }
    texts.extend(generated.iter().map(|(path, text)| (PathBuf::from(*path), text.clone())));
    let book = std::fs::read_to_string(root.join(BOOK)).with_context(|| format!("cannot read {BOOK}"))?;
    let mut problems = unlisted_pages(&texts);
    problems.extend(dead_redirects(root, &texts, &book));
    for (path, text) in &texts {
        for (line, target) in markdown::links(text) {
            if let Some(why) = dead_link(root, &texts, path, &target) {
                problems.push(format!("{}:{line}: the link to {target:?} is dead: {why}", path.display()));
            }
        }
        for block in markdown::blocks(text) {
            if let Some(why) = wrong_quote(root, &block) {
                problems.push(format!("{}:{}: {why}", path.display(), block.line));
            }
        }
        for (line, span) in markdown::spans(text) {
            let is_template = path.to_string_lossy().starts_with(TEMPLATES);
            if is_path(&span) && !is_template && !root.join(&span).exists() {
                problems.push(format!("{}:{line}: there is no {span}", path.display()));
            }
        }
    }
    ensure!(problems.is_empty(), "the documentation has broken references:\n  {}", problems.join("\n  "));
    println!("docs: every link of {} Markdown files leads somewhere", texts.len());
    Ok(())
}

/// Reports the pages, in any folder of the manual, that the book would leave out.
fn unlisted_pages(texts: &BTreeMap<PathBuf, String>) -> Vec<String> {
    let summary = Path::new(SUMMARY);
    let links = markdown::links(texts.get(summary).map_or("", String::as_str));
    let listed: Vec<PathBuf> = links.iter().filter_map(|(_, target)| resolve(summary, target)).collect();
    texts
        .keys()
        .filter(|path| path.starts_with("docs") && path.as_path() != summary && !listed.contains(path))
        .map(|path| format!("{SUMMARY} does not list {}", path.display()))
        .collect()
}

/// Reports the lines `"/OLD.html" = "NEW.html"` of the book's configuration whose target does not exist.
fn dead_redirects(root: &Path, texts: &BTreeMap<PathBuf, String>, book: &str) -> Vec<String> {
    let problem = |line: &str| {
        let (old, new) = line.strip_prefix("\"/")?.strip_suffix('"')?.split_once("\" = \"")?;
        let why = dead_link(root, texts, &Path::new("docs").join(old), &new.replace(".html", ".md"))?;
        Some(format!("{BOOK}: the redirect of {old} is dead: {why}"))
    };
    book.lines().filter_map(problem).collect()
}

/// Returns the problem with a quoted source excerpt, if any. A code block whose first line is `// FILE` is such an excerpt: its other lines
/// must appear in that file, in the same order.
fn wrong_quote(root: &Path, block: &markdown::Block<'_>) -> Option<String> {
    let (first, quoted) = block.lines.split_first()?;
    let file = first.strip_prefix("// ").filter(|file| is_path(file))?;
    let Ok(source) = std::fs::read_to_string(root.join(file)) else { return Some(format!("there is no {file}")) };
    let mut lines = source.lines().map(str::trim);
    let missing =
        quoted.iter().map(|line| line.trim()).find(|line| !line.is_empty() && !lines.any(|known| known == *line));
    missing.map(|line| format!("{file} does not have this line, or not in this order: {line}"))
}

/// Whether a code span is a path in the repository, not a pattern (`keys/operator-N.key`), a command or a built file.
fn is_path(span: &str) -> bool {
    FOLDERS.iter().any(|folder| span.starts_with(folder))
        && !span.contains("/target")
        && !span.contains("-N")
        && span.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter))
}

/// Returns why a link is broken, or `None` if it resolves.
fn dead_link(root: &Path, texts: &BTreeMap<PathBuf, String>, from: &Path, target: &str) -> Option<String> {
    if target.contains("://") || target.starts_with("mailto:") {
        return None;
    }
    let (file, anchor) = match target.split_once('#') {
        Some((file, anchor)) => (file, Some(anchor)),
        None => (target, None),
    };
    let path = if file.is_empty() { from.to_owned() } else { resolve(from, file)? };
    if from.starts_with("docs") && !path.starts_with("docs") {
        return Some("the book has only the pages of docs/; name the file as code instead".to_owned());
    }
    if !texts.contains_key(&path) && !root.join(&path).exists() {
        return Some(format!("there is no {}", path.display()));
    }
    let anchor = anchor?;
    let Some(text) = texts.get(&path) else { return Some("only Markdown files have anchors".to_owned()) };
    let known = markdown::anchors(text).iter().any(|known| known == anchor);
    (!known).then(|| format!("{} has no heading #{anchor}", path.display()))
}

/// The path that a link in the file `from` leads to, relative to the repository.
fn resolve(from: &Path, target: &str) -> Option<PathBuf> {
    let mut path = from.parent()?.to_owned();
    for part in Path::new(target).components() {
        match part {
            Component::ParentDir => drop(path.pop()),
            Component::Normal(name) => path.push(name),
            _ => {}
        }
    }
    Some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str =
        "# Run a node\n\n## `avs list`\n\n## `avs list`\n\n[x](b.md) `[y](z.md)`\n\n```sh\n# no heading\n```\n";

    fn texts() -> BTreeMap<PathBuf, String> {
        BTreeMap::from([(PathBuf::from("docs/a.md"), PAGE.to_owned()), (PathBuf::from("README.md"), String::new())])
    }

    #[test]
    fn a_link_is_dead_without_its_file_or_its_heading() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let dead = |from: &str, target: &str| dead_link(&root, &texts(), Path::new(from), target);
        assert_eq!(dead("README.md", "CONTRIBUTING.md"), None);
        assert_eq!(dead("README.md", "https://example.org/#x"), None);
        assert_eq!(dead("docs/a.md", "#run-a-node"), None);
        assert_eq!(dead("docs/a.md", "#avs-list-1"), None);
        assert!(dead("docs/a.md", "#no-heading").is_some());
        assert!(dead("README.md", "docs/nothing.md").is_some());
        assert!(dead("docs/a.md", "../README.md").is_some_and(|why| why.contains("the book")));
    }

    #[test]
    fn pages_in_subfolders_must_be_listed_and_redirects_must_reach_a_page() {
        let mut texts = texts();
        texts.insert(SUMMARY.into(), "[A](a.md)".to_owned());
        texts.insert("docs/teams/b.md".into(), String::new());
        assert_eq!(unlisted_pages(&texts), ["docs/SUMMARY.md does not list docs/teams/b.md"]);
        let root = eigenshift_testing::root();
        assert!(dead_redirects(&root, &texts, r#""/b.html" = "teams/b.html""#).is_empty());
        assert_eq!(dead_redirects(&root, &texts, r#""/b.html" = "teams/c.html""#).len(), 1);
    }

    #[test]
    fn links_and_spans_are_found_with_their_lines() {
        assert_eq!(markdown::links(PAGE), [(7, "b.md".to_owned())]);
        let spans: Vec<usize> = markdown::spans(PAGE).iter().map(|(line, _)| *line).collect();
        assert_eq!(spans, [3, 5, 7]);
        assert_eq!(markdown::blocks(PAGE).len(), 1);
    }

    #[test]
    fn only_plain_paths_in_the_repository_must_exist() {
        assert!(is_path("host/cli/src/config.rs") && is_path("wit/v0.1"));
        assert!(
            !is_path("host/*/src") && !is_path("plugins/target/components") && !is_path("examples/operator-N.toml")
        );
    }
}
