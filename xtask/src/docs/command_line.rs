//! The list of commands for `docs/reference/command-line.md`, from the texts of `--help`.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::docs::markdown;

/// Writes a section for each command of `program`.
pub fn page(program: &Path) -> Result<String> {
    let mut page = String::new();
    add(program, &[], &mut page)?;
    Ok(page)
}

/// Adds a command and those below it.
fn add(program: &Path, words: &[&str], page: &mut String) -> Result<()> {
    let title = [["eigenshift"].as_slice(), words].concat().join(" ");
    let output = Command::new(program).args(words).arg("--help").stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(output.status.success(), "{title} --help failed");
    let text = String::from_utf8_lossy(&output.stdout);
    // The description of an option ends with a line of blanks. Remove them.
    let lines: Vec<&str> = text.trim_end().lines().map(str::trim_end).collect();
    page.push_str(&format!("\n## {title}\n\n```text\n{}\n```\n", lines.join("\n")));
    let list = text.split_once("\nCommands:\n").map_or("", |(_, after)| after);
    for line in list.lines().take_while(|line| line.starts_with("  ")) {
        match line.split_whitespace().next() {
            Some(name) if !line.starts_with("   ") && name != "help" => {
                add(program, &[words, &[name]].concat(), page)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the code spans of `text` that name a subcommand or a flag that `page` lacks.
pub fn unknown_commands(page: &str, text: &str) -> Vec<String> {
    let spans = markdown::spans(text).into_iter().map(|(_, span)| span);
    spans.filter(|span| span.starts_with("eigenshift ") && !is_known(page, span)).collect()
}

fn is_known(page: &str, command: &str) -> bool {
    let mut title = String::from("\n##");
    let mut help = "";
    for word in command.split(' ').take_while(|word| !word.starts_with('-')) {
        title.push(' ');
        title.push_str(word);
        let Some((_, below)) = page.split_once(&format!("{title}\n")) else { return false };
        help = below.split("\n## ").next().unwrap_or(below);
        // Further words are arguments.
        if !help.contains("\nCommands:\n") {
            break;
        }
    }
    let mut flags = command.split(' ').filter(|word| word.starts_with('-'));
    flags.all(|flag| help.split_whitespace().any(|word| word.trim_end_matches(',') == flag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_may_name_only_the_subcommands_and_flags_that_exist() {
        let page = "\n## eigenshift\n\nCommands:\n  run\n\n## eigenshift run\n\n  -c, --config <FILE>\n";
        let text = "`eigenshift run x -c y`, `eigenshift walk`, `eigenshift run --fast`, `cargo walk`";
        assert_eq!(unknown_commands(page, text), ["eigenshift walk", "eigenshift run --fast"]);
    }
}
