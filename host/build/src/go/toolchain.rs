//! Runs `go`, and explains its failures.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use super::error::GoError;

/// The environment in which `go` compiles for plugins.
pub const TARGET_ENV: [(&str, &str); 3] = [("GOOS", "wasip1"), ("GOARCH", "wasm"), ("CGO_ENABLED", "0")];

/// The oldest release of Go that the SDK supports. The messages of [`GoError`] name it.
const MIN_VERSION: (u32, u32) = (1, 25);

/// `c-shared` exports functions instead of running `main`. Go's WebAssembly bindings may link to internals of its runtime, which
/// needs `-checklinkname=0`. The other flags remove symbols and everything that differs between machines.
const BUILD_FLAGS: [&str; 4] =
    ["-buildmode=c-shared", "-trimpath", "-buildvcs=false", "-ldflags=-checklinkname=0 -s -w -buildid="];

/// How much of Go's error output is searched for a cause.
const MAX_STDERR_BYTES: usize = 1024 * 1024;

/// Fragments of the errors that `go mod tidy` fixes. Go has no codes for its errors.
const MODULE_MISSING: [&str; 3] =
    ["missing go.sum entry", "no required module provides package", "updates to go.mod needed"];

/// A template for `go list`, which prints path and name of each package that has files for cgo.
const CGO_PACKAGES: &str = "{{if and .CgoFiles (not .Standard)}}{{.ImportPath}} {{.Name}}{{end}}";

/// Returns a command that runs in `folder`, because `go.mod` may select another toolchain.
fn go(folder: &Path) -> Command {
    let mut go = Command::new("go");
    go.current_dir(folder).envs(TARGET_ENV).stdin(Stdio::null());
    go
}

/// Checks that the Go which builds the module in `folder` is recent enough.
///
/// # Errors
/// [`GoError`] if Go is missing, too old, or cannot download the toolchain that `go.mod` requests.
pub fn check_version(folder: &Path) -> Result<(), GoError> {
    // Releases before 1.21 refuse to do anything for the unknown target.
    let mut go = go(folder);
    go.arg("version").env_remove("GOOS").env_remove("GOARCH").stderr(Stdio::inherit());
    let output = go.output().map_err(GoError::Missing)?;
    if !output.status.success() {
        return Err(GoError::Failed { command: "go version", status: output.status.to_string() });
    }
    let text = String::from_utf8_lossy(&output.stdout);
    match version(&text) {
        Some(version) if version >= MIN_VERSION => Ok(()),
        _ => Err(GoError::Version(text.trim().chars().take(100).collect())),
    }
}

/// Parses the output of `go version`.
fn version(text: &str) -> Option<(u32, u32)> {
    text.split_whitespace().find_map(|word| {
        let mut numbers = word.strip_prefix("go")?.split(|letter: char| !letter.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    })
}

/// Compiles the package in `folder`, and returns its module.
pub(super) fn compile(folder: &Path) -> Result<Vec<u8>, GoError> {
    let output = tempfile::tempdir().map_err(GoError::TempFile)?;
    let module = output.path().join("module.wasm");
    let mut build = go(folder);
    build.arg("build").args(BUILD_FLAGS).arg("-o").arg(&module).arg(".");
    let mut child = build.stdout(std::io::stderr()).stderr(Stdio::piped()).spawn().map_err(GoError::Missing)?;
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
    let status = child.wait().map_err(GoError::Missing)?;
    if status.success() {
        return std::fs::read(&module).map_err(GoError::TempFile);
    }
    if MODULE_MISSING.iter().any(|words| errors.contains(words)) {
        return Err(GoError::ModuleMissing);
    }
    let listed = list_cgo_packages(folder);
    match blamed_packages(&listed, &errors).as_slice() {
        [] => Err(GoError::Failed { command: "go build", status: status.to_string() }),
        packages => Err(GoError::Cgo(packages.join(", "))),
    }
}

/// Lists the dependencies that would use cgo if it were available. Without cgo, Go skips their files and does not say why.
fn list_cgo_packages(folder: &Path) -> String {
    let mut list = go(folder);
    list.env("CGO_ENABLED", "1").args(["list", "-e", "-deps", "-f", CGO_PACKAGES, "."]);
    list.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// Returns the listed packages that Go's errors are about. The others have a fallback in pure Go.
fn blamed_packages<'a>(listed: &'a str, errors: &str) -> Vec<&'a str> {
    let is_blamed = |(path, name): &(&str, &str)| {
        // The skipped files are all that the package has, or define what the package itself or an importer uses.
        errors.contains(&format!("{path}: build constraints exclude"))
            || (errors.contains(&format!("# {path}\n")) && errors.contains("undefined: "))
            || errors.contains(&format!("undefined: {name}."))
    };
    listed.lines().filter_map(|line| line.split_once(' ')).filter(is_blamed).map(|(path, _)| path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_releases_and_previews_is_read() {
        assert_eq!(version("go version go1.26.8 linux/amd64\n"), Some((1, 26)));
        assert_eq!(version("go version go1.27rc1 darwin/arm64"), Some((1, 27)));
        assert_eq!(version("go version devel go1.28-0a1b2c3 linux/amd64"), Some((1, 28)));
        assert!(version("go version go1.9 linux/amd64").unwrap() < MIN_VERSION);
        for none in ["", "go version", "go version go1", "go version gox.y"] {
            assert_eq!(version(none), None, "{none}");
        }
    }

    #[test]
    fn cgo_is_blamed_only_for_errors_about_its_packages() {
        let listed = "example.org/zstd zstd\nexample.org/fast/v2 fast\n";
        for (errors, blamed) in [
            ("\timports example.org/zstd: build constraints exclude all Go files in /x\n", &["example.org/zstd"][..]),
            ("# example.org/fast/v2\nsum.go:3:9: undefined: add\n", &["example.org/fast/v2"]),
            ("# plugin\n./main.go:9:7: undefined: fast.Sum\n", &["example.org/fast/v2"]),
            ("# plugin\n./main.go:9:7: undefined: typo\n", &[]),
        ] {
            assert_eq!(blamed_packages(listed, errors), blamed, "{errors}");
        }
    }
}
