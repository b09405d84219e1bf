//! Turns a page into a shell script, and compares the script's output with the page.
//!
//! After each block of commands, the script prints the lines that the page shows for it. So scripts of several pages can be joined.

use anyhow::{Result, ensure};
use eigenshift_testing::docs::{markdown, output};

/// Precedes the output of each `sh` block.
const BLOCK_MARK: &str = "@@ next block\n";
/// Precedes each line that the page shows.
const SHOWN_MARK: &str = "@@ the page shows: ";

/// The script runs the `sh` blocks, and writes the blocks whose first line names a file of the project (`// src/lib.rs`, `# avs.toml`).
pub fn script(page: &str) -> String {
    script_for(page, None)
}

/// With a language, skips the source files of the others, and the commands whose comment names another one.
pub fn script_for(page: &str, language: Option<&str>) -> String {
    let is_selected = |name: &str| language.is_none_or(|language| name.eq_ignore_ascii_case(language));
    let mut script = String::new();
    let mut previous = None;
    for block in &markdown::blocks(page) {
        let file = block.lines.first().and_then(|line| named_file(line));
        if block.info == "sh" {
            let mut lines = block.lines.clone();
            lines.retain(|line| line.rsplit_once("  # ").is_none_or(|(_, name)| is_selected(name)));
            script.push_str(&format!("printf '{BLOCK_MARK}'\n{}\n", lines.join("\n")));
        } else if previous.is_some_and(|previous| output::is_output(previous, block)) {
            let lines = block.lines.join(&format!("\n{SHOWN_MARK}"));
            script.push_str(&format!("cat <<'END_OF_FILE'\n{SHOWN_MARK}{lines}\nEND_OF_FILE\n"));
        } else if let Some(file) = file.filter(|file| is_selected(block.info) || !file.contains('/')) {
            script.push_str(&format!("cat > {file} <<'END_OF_FILE'\n{}\nEND_OF_FILE\n", block.lines.join("\n")));
        }
        previous = Some(block);
    }
    script
}

fn named_file(line: &str) -> Option<&str> {
    let file = line.strip_prefix("// ").or_else(|| line.strip_prefix("# "))?;
    (["src/", "tests/", "logic/"].iter().any(|folder| file.starts_with(folder))
        || ["avs.toml", "tasks.toml", "eigenshift.toml", "main.go", "service.py"].contains(&file))
    .then_some(file)
}

/// Fails if a page shows a line that its commands did not print.
pub fn check_output(transcript: &str) -> Result<()> {
    let mut report = String::new();
    for block in transcript.split(BLOCK_MARK) {
        let mut parts = block.split(SHOWN_MARK);
        let real = parts.next().unwrap_or_default();
        let shown = parts.filter_map(|part| part.lines().next());
        let missing = Vec::from_iter(shown.filter(|line| !output::has_line(real, line)));
        if !missing.is_empty() {
            report.push_str(&format!("\nthe page shows {missing:?}, but the output is:\n{real}"));
        }
    }
    ensure!(report.is_empty(), "{report}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn passes(script: &str) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let ran = Command::new("bash").args(["-ec", script]).current_dir(&folder).output().unwrap();
        ran.status.success() && check_output(&String::from_utf8_lossy(&ran.stdout)).is_ok()
    }

    #[test]
    fn commands_run_and_named_files_are_written_in_the_order_of_the_page() {
        let file = "```toml\nx = 1\n```\n```toml\n# avs.toml\ny = 2\n```\n";
        let command = "   ```sh\n   grep y avs.toml\n   ```\n";
        assert!(passes(&script(&format!("{file}{command}"))));
        assert!(!passes(&script(&format!("{command}{file}"))));
        assert_eq!(script("none"), "");
    }

    #[test]
    fn a_shown_line_must_come_from_the_block_before_it() {
        for (prose, shown, is_right) in [
            ("", "in … ms", true),
            ("", "in 65", false),
            ("", "in … s", false),
            ("", "in … ms\nearlier", false),
            ("\nNot its output:\n", "other", true),
        ] {
            let page = format!("```sh\necho earlier\n```\n```sh\necho in 651 ms\n```\n{prose}\n```text\n{shown}\n```");
            assert_eq!(passes(&script(&page)), is_right, "{shown}");
        }
    }
}
