//! Locates, reads and validates the configuration file.

use std::path::{Path, PathBuf};

use eigenshift_config::listener_url;
use eigenshift_config::lookalikes::{self, Lookalike};
use eigenshift_config::toml::{TomlError, TomlErrorKind, from_str};
use eigenshift_env::files::{FileError, file_error, read_text};
use eigenshift_types::AvsId;

use super::{Config, validate};

const MAX_CONFIG_BYTES: u64 = 1024 * 1024;

/// Why the text of a configuration file is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("line {line}, column {column} has {lookalike}")]
    Lookalike { line: usize, column: usize, lookalike: Lookalike },
    #[error("{}", validate::explain(.0))]
    Toml(TomlError),
    /// Holds one line for each configuration error.
    #[error("{}", .0.join("\n"))]
    Invalid(Vec<String>),
}

/// Reads and validates a configuration file.
pub fn read(path: &Path) -> Result<Config, FileError> {
    let (text, config) = read_unchecked(path)?;
    validate_config(&text, config).map_err(|why| file_error(path, why))
}

/// Returns the configuration errors that [`read`] tolerates.
pub fn tolerated_errors(path: &Path) -> Vec<String> {
    let Ok((text, config)) = read_unchecked(path) else { return Vec::new() };
    validate::find_minor(&text, &config)
}

/// The default for `--config`.
pub const FILE: &str = "eigenshift.toml";
/// The fallback if the current folder has no configuration. The packaged services use this path.
const SYSTEM_FILE: &str = "/etc/eigenshift/eigenshift.toml";

/// A path that this user cannot access does not count as missing, so that reading it reports the permission error.
fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Returns the file that a value of `--config` stands for.
pub(crate) fn locate(path: &Path) -> &Path {
    let is_system = path == Path::new(FILE) && is_missing(path) && !is_missing(Path::new(SYSTEM_FILE));
    if is_system { Path::new(SYSTEM_FILE) } else { path }
}

/// Reads a configuration file without validating it, and also returns its text. Relative paths are resolved against the file's
/// folder.
pub fn read_unchecked(path: &Path) -> Result<(String, Config), FileError> {
    let path = locate(path);
    if is_missing(path) {
        return Err(file_error(path, "there is no such file: name the configuration with --config, or write one"));
    }
    let text = read_text(path, MAX_CONFIG_BYTES)?;
    let mut config = parse_text(&text).map_err(|why| file_error(path, why))?;
    let base = path.parent().unwrap_or(Path::new("."));
    let resolve = |path: &mut PathBuf| *path = resolve_path(base, path);
    resolve(&mut config.node.data_dir);
    if let Some(applications) = &mut config.applications {
        applications.tls_certificate.iter_mut().chain(&mut applications.tls_key).for_each(resolve);
    }
    for avs in &mut config.avss {
        resolve(&mut avs.component);
        avs.secrets.values_mut().for_each(resolve);
        let source_chains = avs.chains.iter_mut().map(|chain| &mut chain.rpc);
        let endpoints =
            avs.source_rpc.iter_mut().chain([&mut avs.rpc]).chain(source_chains).flat_map(|list| &mut list.0);
        endpoints.flat_map(|endpoint| endpoint.header_files.values_mut()).for_each(resolve);
        avs.retired_signing_keys.iter_mut().for_each(resolve);
        let passwords =
            [&mut avs.operator_password, &mut avs.sender_password, &mut avs.bls_password, &mut avs.signing_password];
        let others = [
            &mut avs.operator_key,
            &mut avs.operator_join,
            &mut avs.sender_key,
            &mut avs.upkeep_key,
            &mut avs.upkeep_password,
            &mut avs.bls_key,
            &mut avs.signing_key,
        ];
        let plugin_files = [&mut avs.manifest, &mut avs.channel_credentials];
        passwords.into_iter().chain(others).chain(plugin_files).flatten().for_each(resolve);
    }
    Ok((text, config))
}

/// Resolves a configured path. `~` expands to the home folder, unless release 0.1 created a folder literally named `~`.
fn resolve_path(base: &Path, path: &Path) -> PathBuf {
    let literal_path = base.join(path);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative_path), Some(home)) if !literal_path.exists() => home.join(relative_path),
        _ => literal_path,
    }
}

/// Checks whether a parse error has a cause that an editor does not show: a character that looks like ASCII.
fn hidden_cause(text: &str, error: &TomlError) -> Option<ParseError> {
    let line = error.line;
    let (column, lookalike) = Lookalike::find(text.lines().nth(line.checked_sub(1)?)?)?;
    // Comments and strings may contain any character, so report this character only if replacing it lets the parser get further.
    let is_syntax = |error: &TomlError| matches!(error.kind, TomlErrorKind::Syntax(_));
    let repair = |(index, content): (usize, &str)| {
        if index + 1 == line { lookalikes::replace_with_ascii(content) } else { content.to_owned() }
    };
    let repaired_text: String = text.split_inclusive('\n').enumerate().map(repair).collect();
    let is_cause = match from_str::<Config>(&repaired_text) {
        Ok(_) => true,
        Err(next) => next.line != line || (is_syntax(error) && !is_syntax(&next)),
    };
    is_cause.then_some(ParseError::Lookalike { line, column, lookalike })
}

/// Parses the text of a configuration file. Neither validates it nor resolves its paths.
pub(crate) fn parse_text(text: &str) -> Result<Config, ParseError> {
    let explain = |error: TomlError| hidden_cause(text, &error).unwrap_or(ParseError::Toml(error));
    let mut config: Config = from_str(text).map_err(explain)?;
    // Add the scheme's default port to URLs that have none. The `validate` module reports invalid URLs.
    let add_default_port = |url: &mut String, schemes: &[&str]| {
        if let Ok(full_url) = listener_url(url, schemes) {
            *url = full_url;
        }
    };
    config.node.raft_url.iter_mut().for_each(|url| add_default_port(url, &["https", "http"]));
    let join_urls = config.avss.iter_mut().flat_map(|avs| &mut avs.join);
    config.node.http_url.iter_mut().chain(join_urls).for_each(|url| add_default_port(url, &["http"]));
    Ok(config)
}

/// Returns the configuration if it is valid.
fn validate_config(text: &str, config: Config) -> Result<Config, ParseError> {
    let errors = validate::find(text, &config);
    if errors.is_empty() { Ok(config) } else { Err(ParseError::Invalid(errors)) }
}

/// Whether this node is, or once was, a member of the AVS's cluster, according to its data directory.
pub fn has_run(data_dir: &Path, avs: &AvsId) -> bool {
    data_dir.join("avs").join(avs.as_str()).join("identity").exists()
}

/// Parses and checks the text of a configuration file.
#[cfg(test)]
pub(crate) fn parse(text: &str) -> Result<Config, String> {
    parse_text(text).and_then(|config| validate_config(text, config)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../../../examples/price-oracle/operator-1.toml");

    #[test]
    fn the_examples_are_valid() {
        parse(EXAMPLE).unwrap();
        for text in [
            include_str!("../../../../examples/price-oracle/operator-2.toml"),
            include_str!("../../../../examples/price-oracle/operator-3.toml"),
            include_str!("../../../../examples/price-oracle/operator-4.toml"),
        ] {
            assert!(!parse(text).unwrap().avss.first().unwrap().join.is_empty());
        }
    }

    #[test]
    fn a_character_that_looks_like_ascii_is_named_only_where_it_causes_the_error() {
        let id = "id = \"price-oracle\"";
        let line = EXAMPLE.lines().position(|content| content == id).unwrap() + 1;
        for (written, expected) in [
            (
                "id = \"price-oracle\"\u{a0}",
                ", column 20 has a non-breaking space (U+00A0): replace it with a plain space",
            ),
            ("id = \u{201c}price-oracle\u{201d}", ", column 6 has a typographic quote (U+201C): replace it with \""),
            ("id\u{200b} = \"price-oracle\"", ", column 3 has an invisible character (U+200B): delete it"),
            ("id = price-oracle # \u{201c}ours\u{201d}", ": write text in quotes"),
        ] {
            assert_eq!(parse(&EXAMPLE.replacen(id, written, 1)).unwrap_err(), format!("line {line}{expected}"));
        }
        parse(&EXAMPLE.replacen(id, &format!("{id} #\u{a0}\u{201c}ours\u{201d}"), 1)).unwrap();
    }

    #[test]
    fn a_file_with_a_byte_order_mark_is_read_and_utf_16_without_one_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text_of = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read_unchecked(file.path()).map(|(text, _)| text).map_err(|error| error.to_string())
        };
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let marked = format!("\u{feff}{EXAMPLE}");
        assert_eq!([text_of(marked.as_bytes()).unwrap(), text_of(&wide(&marked)).unwrap()], [EXAMPLE; 2]);
        assert!(text_of(&wide(EXAMPLE)).unwrap_err().contains("UTF-16"));
    }

    #[test]
    fn no_error_shows_the_access_key_of_an_endpoint() {
        const KEY: &str = "0123456789abcdef";
        let rpc = "rpc = \"http://127.0.0.1:8545\"";
        for wrong in [
            format!("rcp = \"https://rpc.example.org/{KEY}\""),
            format!("rpc = https://rpc.example.org/{KEY}"),
            format!("rpc = \"https://rpc.example.org/{KEY}"),
            format!("rpc = \"wss://rpc.example.org/{KEY}\""),
            format!("rpc = \"{KEY}\""),
            format!("rpc = [\"https://rpc.example.org/{KEY}\", 1]"),
            format!("rpc = {{ url = \"https://rpc.example.org/{KEY}\" }}"),
            format!("rpc = \"https://rpc.example.org/{KEY}\"\nrpc = \"https://rpc.example.org/{KEY}\""),
        ] {
            let error = parse(&EXAMPLE.replacen(rpc, &wrong, 1)).unwrap_err();
            assert!(error.contains("line ") && !error.contains(KEY), "{wrong}: {error}");
        }
        let valid = parse(&EXAMPLE.replacen(rpc, &format!("rpc = \"https://rpc.example.org/{KEY}\""), 1)).unwrap();
        let shown = format!("{valid:?}");
        assert!(shown.contains("https://rpc.example.org") && !shown.contains(KEY), "{shown}");
    }
}
