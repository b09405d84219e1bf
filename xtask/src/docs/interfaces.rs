//! The list for `docs/reference/wit.md`, from the WIT files: each interface with its comments.

use std::path::Path;

use anyhow::{Context, Result, ensure};

/// The WIT files in page order, each with the file that declares its package.
const FILES: [(&str, &str); 11] = [
    ("wit/v0.1/lifecycle.wit", "wit/v0.1/lifecycle.wit"),
    ("wit/v0.1/optional.wit", "wit/v0.1/optional.wit"),
    ("wit/observation-v0.1/observer.wit", "wit/observation-v0.1/observer.wit"),
    ("wit/v0.1/imports.wit", "wit/v0.1/imports.wit"),
    ("wit/chains-v0.1/chains.wit", "wit/chains-v0.1/chains.wit"),
    ("wit/state-v0.1/state.wit", "wit/state-v0.1/state.wit"),
    ("wit/v0.1/types.wit", "wit/v0.1/types.wit"),
    ("wit/deps/config/store.wit", "wit/deps/config/world.wit"),
    ("wit/deps/keyvalue/store.wit", "wit/deps/keyvalue/world.wit"),
    ("wit/deps/keyvalue/atomics.wit", "wit/deps/keyvalue/world.wit"),
    ("wit/deps/secrets/secrets.wit", "wit/deps/secrets/secrets.wit"),
];

/// The titles of this package's interfaces omit the package name.
const OWN_PACKAGE_PREFIX: &str = "eigenshift:avs@";

/// Writes a section for each interface.
pub fn page(root: &Path) -> Result<String> {
    let mut page = String::new();
    for (file, packages) in FILES {
        let read = |file: &str| std::fs::read_to_string(root.join(file)).with_context(|| format!("cannot read {file}"));
        let names = read(packages)?;
        let package = names.lines().find_map(|line| line.strip_prefix("package ")?.strip_suffix(';'));
        let package = package.with_context(|| format!("{packages} names no package"))?;
        let interfaces = interfaces(&read(file)?, package);
        ensure!(!interfaces.is_empty(), "{file} has no interface");
        page.push_str(&interfaces);
    }
    Ok(page)
}

/// Writes the interfaces of a file. An interface's own comment becomes prose, the rest a code block.
fn interfaces(text: &str, package: &str) -> String {
    let mut page = String::new();
    let mut about: Vec<&str> = Vec::new();
    let mut body: Option<Vec<&str>> = None;
    for line in text.lines().map(str::trim_end).filter(|line| !line.trim_start().starts_with("@since")) {
        if let Some(lines) = &mut body {
            lines.push(line);
            if line == "}" {
                page.push_str(&format!("\n```wit\n{}\n```\n", lines.join("\n")));
                body = None;
                about.clear();
            }
        } else if let Some(comment) = line.strip_prefix("///") {
            about.push(comment.trim());
        } else if let Some(name) = line.strip_prefix("interface ").and_then(|line| line.strip_suffix(" {")) {
            let (of, version) = package.split_once('@').unwrap_or((package, ""));
            let title = if package.starts_with(OWN_PACKAGE_PREFIX) { name.to_owned() } else { format!("{of}/{name}") };
            page.push_str(&format!("\n## {title}\n\n{}\n\n`{of}/{name}@{version}`\n", about.join("\n")));
            body = Some(vec![line]);
        } else {
            about.clear();
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::interfaces;

    #[test]
    fn an_interface_has_its_comment_its_full_name_and_its_text() {
        let text =
            "package a:b@1.0;\n\n/// Reads.\n@since(version = 1.0)\ninterface c {\n    /// One.\n    one: func();\n}\n";
        let page = interfaces(text, "a:b@1.0");
        assert_eq!(
            page,
            "\n## a:b/c\n\nReads.\n\n`a:b/c@1.0`\n\n```wit\ninterface c {\n    /// One.\n    one: func();\n}\n```\n"
        );
    }
}
