//! Read Markdown as the checks of the documentation need it: code blocks, code spans, anchors and links.

use std::io;
use std::path::{Path, PathBuf};

/// Folders that hold built or downloaded files.
const SKIPPED: [&str; 3] = ["target", "node_modules", "__pycache__"];

/// Returns the paths of all Markdown files below `root`, relative to it and sorted.
pub fn files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = folder.join(&name);
            let is_folder = entry.file_type()?.is_dir();
            if is_folder && !name.starts_with('.') && !SKIPPED.contains(&name.as_str()) {
                folders.push(path);
            } else if !is_folder && name.ends_with(".md") {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// A fenced code block.
#[derive(Debug, PartialEq, Eq)]
pub struct Block<'a> {
    /// The words after the opening fence: `sh`, `toml`.
    pub info: &'a str,
    /// Number of the opening fence's line, from 1.
    pub line: usize,
    pub lines: Vec<&'a str>,
}

/// Splits a text into its code blocks and its prose. The prose has an empty line for each line of a block, so that its
/// line numbers are those of the text.
fn split(text: &str) -> (Vec<Block<'_>>, String) {
    let mut blocks = Vec::new();
    let mut open: Option<Block<'_>> = None;
    let mut prose = String::with_capacity(text.len());
    for (index, line) in text.lines().enumerate() {
        let fence = line.trim_start().strip_prefix("```");
        match (&mut open, fence) {
            (None, Some(info)) => open = Some(Block { info: info.trim(), line: index + 1, lines: Vec::new() }),
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(block), None) => block.lines.push(line),
            (None, None) => prose.push_str(line),
        }
        prose.push('\n');
    }
    (blocks, prose)
}

/// Returns the code blocks of a text.
pub fn blocks(text: &str) -> Vec<Block<'_>> {
    split(text).0
}

/// Returns the code spans of a text, each with the number of its line. Line breaks in a span become blanks.
pub fn spans(text: &str) -> Vec<(usize, String)> {
    let (_, prose) = split(text);
    let mut line = 1;
    let mut spans = Vec::new();
    for (index, part) in prose.split('`').enumerate() {
        if index % 2 == 1 {
            spans.push((line, part.split_whitespace().collect::<Vec<_>>().join(" ")));
        }
        line += part.matches('\n').count();
    }
    spans
}

/// Returns the anchors of a text's headings, as GitHub and mdBook make them.
pub fn anchors(text: &str) -> Vec<String> {
    let (_, prose) = split(text);
    let mut anchors: Vec<String> = Vec::new();
    for line in prose.lines().filter(|line| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim();
        let mut anchor = String::new();
        for letter in title.chars() {
            match letter {
                ' ' => anchor.push('-'),
                '-' | '_' => anchor.push(letter),
                _ if letter.is_alphanumeric() => anchor.extend(letter.to_lowercase()),
                _ => {}
            }
        }
        let same = anchors.iter().filter(|known| **known == anchor).count();
        if same > 0 {
            anchor = format!("{anchor}-{same}");
        }
        anchors.push(anchor);
    }
    anchors
}

/// Returns the targets of a text's links, each with the number of its line.
pub fn links(text: &str) -> Vec<(usize, String)> {
    let (_, prose) = split(text);
    // Text in a code span is never a link.
    let outside: String = prose.split('`').enumerate().map(|(index, part)| blanked(part, index % 2 == 1)).collect();
    let mut links = Vec::new();
    let mut line = 1;
    for (index, part) in outside.split("](").enumerate() {
        if index > 0
            && let Some((target, _)) = part.split_once(')')
        {
            links.push((line, target.trim().to_owned()));
        }
        line += part.matches('\n').count();
    }
    links
}

/// Returns only the line breaks of a code span, and other text unchanged.
fn blanked(part: &str, is_span: bool) -> String {
    if is_span { part.chars().filter(|letter| *letter == '\n').collect() } else { part.to_owned() }
}
