//! Write `docs/reference/command-line.md` from the texts of `--help`.

/// Path of the page in the repository.
pub const PAGE: &str = "docs/reference/command-line.md";

const HEAD: &str = "\
# Command line

Every command of `eigenshift` with its arguments. A command prints its result on standard output and what went wrong on
standard error. The exit code is 0 for success, 1 for a failure, and 2 for a wrong command line.
";

/// Writes the page. `help` runs the binary with a command's words and `--help`, and returns what it prints.
pub fn page(help: &mut dyn FnMut(&[&str]) -> String) -> String {
    let mut page = HEAD.to_owned();
    add(&[], help, &mut page);
    page
}

/// Adds a command and those below it.
fn add(words: &[&str], help: &mut dyn FnMut(&[&str]) -> String, page: &mut String) {
    let text = help(words);
    let title: String = std::iter::once("eigenshift").chain(words.iter().copied()).collect::<Vec<_>>().join(" ");
    // The description of an option ends with a line of blanks. Remove them.
    let lines: Vec<&str> = text.trim_end().lines().map(str::trim_end).collect();
    page.push_str(&format!("\n## {title}\n\n```text\n{}\n```\n", lines.join("\n")));
    let list = text.split_once("\nCommands:\n").map_or("", |(_, after)| after);
    for line in list.lines().take_while(|line| line.starts_with("  ")) {
        match line.split_whitespace().next() {
            Some(name) if line.starts_with("  ") && !line.starts_with("   ") && name != "help" => {
                add(&[words, &[name]].concat(), help, page);
            }
            _ => {}
        }
    }
}
