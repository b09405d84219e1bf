//! Runs the build script of a TypeScript project, and reports the packages that cannot be part of a component.
//!
//! The bundler detects these packages, but it advises bundling for Node.js, which does not work for a component.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use super::{AuthorError, NODE_ADVICE};

const WHAT: &str = "npm run build";

/// How much of the script's error output is searched for packages.
const MAX_STDERR_BYTES: usize = 1024 * 1024;

/// Fragments of esbuild errors, each with the reason why the package cannot be part of a component.
const UNSUPPORTED: [(&str, &str); 2] = [
    ("No loader is configured for \".node\" files", "has native code"),
    ("is built into node", "needs Node's own modules, such as files or sockets. For HTTP, use the SDK's `http`"),
];

/// Runs `npm run build`. Its output goes to standard error.
pub(super) fn build(npm: &mut Command) -> Result<(), AuthorError> {
    npm.args(["run", "build"]).stdin(Stdio::null()).stdout(std::io::stderr()).stderr(Stdio::piped());
    let missing = |error| AuthorError::Tool { what: format!("{WHAT} cannot be started: {error}"), advice: NODE_ADVICE };
    let mut child = npm.spawn().map_err(missing)?;
    let mut errors = String::new();
    if let Some(stderr) = child.stderr.take() {
        for line in BufReader::new(stderr).split(b'\n').map_while(Result::ok) {
            let line = format!("{}\n", String::from_utf8_lossy(&line));
            eprint!("{line}");
            if errors.len() < MAX_STDERR_BYTES {
                errors.push_str(&line);
            }
        }
    }
    let status = child.wait().map_err(missing)?;
    if status.success() {
        return Ok(());
    }
    for (package, why) in unsupported_packages(&errors) {
        eprintln!("the package {package} cannot be part of a component: it {why}");
    }
    Err(AuthorError::Failed { what: WHAT, status: status.to_string() })
}

/// Returns the unsupported packages that the bundler's errors report, each with the reason.
fn unsupported_packages(errors: &str) -> BTreeSet<(&str, &'static str)> {
    let found = errors.split("[ERROR]").filter_map(|error| {
        let (_, why) = UNSUPPORTED.into_iter().find(|(words, _)| error.contains(words))?;
        Some((error.split_whitespace().find_map(package)?, why))
    });
    found.collect()
}

/// Returns the package of a file: `@a/b` for `node_modules/c/node_modules/@a/b/index.js`.
fn package(path: &str) -> Option<&str> {
    let (_, below) = path.rsplit_once("node_modules/")?;
    let (end, _) = below.match_indices('/').nth(usize::from(below.starts_with('@')))?;
    below.get(..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_with_native_code_or_modules_of_node_are_named_once() {
        let of_node =
            |file: &str| format!("[ERROR] Could not resolve \"net\"\n  {file}:1:8:\n  It is built into node.\n");
        let errors = [
            "[ERROR] No loader is configured for \".node\" files: node_modules/fast/build/fast.node\n".to_owned(),
            "[ERROR] Could not resolve \"missing\"\n  node_modules/other/index.js:1:8:\n".to_owned(),
            of_node("node_modules/a/node_modules/@web/socket/lib/one.js"),
            of_node("node_modules/@web/socket/two.js"),
            of_node("build/plugin.js"),
        ];
        let errors = errors.concat();
        assert_eq!(
            Vec::from_iter(unsupported_packages(&errors)),
            [("@web/socket", UNSUPPORTED[1].1), ("fast", UNSUPPORTED[0].1)]
        );
    }
}
