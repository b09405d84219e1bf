//! Parse `WWW-Authenticate` (RFC 9110, section 11.6.1).

use std::collections::BTreeMap;

/// An authentication scheme that a server offers. The scheme and the names of parameters are in lower case.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Challenge {
    pub scheme: String,
    pub parameters: BTreeMap<String, String>,
}

/// Returns the challenges in one header. Skips what it cannot read.
pub(super) fn parse(header: &str) -> Vec<Challenge> {
    let mut challenges = Vec::new();
    for element in elements(header) {
        // An element is `SCHEME`, `SCHEME NAME=VALUE` or `NAME=VALUE`.
        let (words, value) = element.split_once('=').map_or((element.as_str(), None), |(a, b)| (a, Some(b)));
        let mut words = words.split_whitespace().map(str::to_ascii_lowercase);
        let name = value.and_then(|_| words.next_back());
        if let Some(scheme) = words.next() {
            challenges.push(Challenge { scheme, parameters: BTreeMap::new() });
        }
        if let (Some(challenge), Some(name), Some(value)) = (challenges.last_mut(), name, value) {
            challenge.parameters.insert(name, value.trim().to_owned());
        }
    }
    challenges
}

/// Splits at the commas outside quoted strings, and removes quotes and escapes.
fn elements(header: &str) -> Vec<String> {
    let mut elements = Vec::new();
    let mut current = String::new();
    let mut is_quoted = false;
    let mut characters = header.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => current.extend(characters.next()),
            ',' if !is_quoted => elements.push(std::mem::take(&mut current)),
            other => current.push(other),
        }
    }
    elements.push(current);
    elements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_commas_escapes_and_several_schemes_are_read() {
        let header = r#"Negotiate, Basic realm="a \"b\", c",, BEARER Realm = "https://a/t?x=1",service=s, scope="r:a:pull,push""#;
        let challenge = |scheme: &str, parameters: &[(&str, &str)]| Challenge {
            scheme: scheme.to_owned(),
            parameters: parameters.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
        };
        let bearer = [("realm", "https://a/t?x=1"), ("service", "s"), ("scope", "r:a:pull,push")];
        assert_eq!(
            parse(header),
            [challenge("negotiate", &[]), challenge("basic", &[("realm", "a \"b\", c")]), challenge("bearer", &bearer)]
        );
        for header in ["", "=", ",", "\"\\", "realm=a"] {
            assert!(parse(header).iter().all(|challenge| challenge.parameters.is_empty()), "{header}");
        }
    }
}
