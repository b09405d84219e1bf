//! Split a URL into the parts that `wasi:http` takes, and percent-encode them.

use std::fmt::Write as _;

use crate::OutsideError;

/// Why a URL cannot be requested. A URL may hold a key, so no message repeats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("the URL must start with http:// or https://")]
    Scheme,
    #[error("the URL has no host")]
    NoHost,
    #[error("the URL has a user name or password: send an `authorization` header instead")]
    Credentials,
    #[error("the URL's host is not ASCII: write it in Punycode (xn--)")]
    NonAsciiHost,
    #[error("the URL's host or port has the invalid character {0:?}")]
    HostCharacter(char),
}

impl From<UrlError> for OutsideError {
    fn from(error: UrlError) -> Self {
        Self::new("http", error.to_string())
    }
}

/// The parts of a URL that a request carries. The fragment is not among them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Url<'a> {
    pub is_https: bool,
    /// The host, with its port if the URL has one.
    pub authority: &'a str,
    pub path_with_query: String,
}

impl<'a> Url<'a> {
    /// Encodes only what a request line cannot carry. So a URL that is encoded already stays as it is.
    pub(crate) fn parse(url: &'a str) -> Result<Self, UrlError> {
        let (url, _) = split_before(url, &['#']);
        let (scheme, rest) = url.split_once("://").ok_or(UrlError::Scheme)?;
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err(UrlError::Scheme);
        }
        let (authority, rest) = split_before(rest, &['/', '?']);
        check_authority(authority)?;
        let (path, query) = split_before(rest, &['?']);
        let mut path_with_query = String::from(if path.is_empty() { "/" } else { "" });
        encode(&mut path_with_query, path, |byte| byte.is_ascii_graphic() && !b"<>`".contains(&byte));
        encode(&mut path_with_query, query, |byte| byte.is_ascii_graphic() && !b"<>\"".contains(&byte));
        Ok(Self { is_https, authority, path_with_query })
    }
}

fn check_authority(authority: &str) -> Result<(), UrlError> {
    if authority.is_empty() || authority.starts_with(':') {
        return Err(UrlError::NoHost);
    }
    if authority.contains('@') {
        return Err(UrlError::Credentials);
    }
    match authority.chars().find(|&found| !found.is_ascii_alphanumeric() && !"-._~:[]".contains(found)) {
        Some(found) if found.is_ascii() => Err(UrlError::HostCharacter(found)),
        Some(_) => Err(UrlError::NonAsciiHost),
        None => Ok(()),
    }
}

/// Returns `url` with one more query parameter.
pub(crate) fn with_parameter(url: &str, name: &str, value: &str) -> String {
    let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let (before, fragment) = split_before(url, &['#']);
    let mut url = before.to_owned();
    match before.split_once('?') {
        None => url.push('?'),
        Some((_, query)) if query.is_empty() || query.ends_with('&') => {}
        Some(_) => url.push('&'),
    }
    encode(&mut url, name, is_unreserved);
    url.push('=');
    encode(&mut url, value, is_unreserved);
    url + fragment
}

/// The second part starts with the first delimiter, and is empty if there is none.
fn split_before<'a>(text: &'a str, delimiters: &[char]) -> (&'a str, &'a str) {
    text.split_at(text.find(delimiters).unwrap_or(text.len()))
}

fn encode(into: &mut String, text: &str, is_kept: fn(u8) -> bool) {
    for byte in text.bytes() {
        if is_kept(byte) {
            into.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(into, "%{byte:02X}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_request_line_cannot_carry_is_encoded() {
        for (rest, sent) in [
            ("", "/"),
            ("?a=1", "/?a=1"),
            ("#top", "/"),
            ("/a?b#c?d", "/a?b"),
            ("/new york?q=são paulo", "/new%20york?q=s%C3%A3o%20paulo"),
            ("/a%20b?c=%2F+d&e=[1]|{2}@:", "/a%20b?c=%2F+d&e=[1]|{2}@:"),
            ("/<`\">?<`\">", "/%3C%60\"%3E?%3C`%22%3E"),
            ("/a\r\nhost: b\u{7f}", "/a%0D%0Ahost:%20b%7F"),
        ] {
            let url = format!("HTTPS://[::1]:8443{rest}");
            let expected = Url { is_https: true, authority: "[::1]:8443", path_with_query: sent.to_owned() };
            assert_eq!(Url::parse(&url), Ok(expected), "{rest}");
        }
    }

    #[test]
    fn an_invalid_url_is_refused_with_its_fault() {
        for (url, error) in [
            ("example.org/a", UrlError::Scheme),
            ("ftp://example.org", UrlError::Scheme),
            ("example.org/?next=https://example.org", UrlError::Scheme),
            ("http:///a", UrlError::NoHost),
            ("http://:80", UrlError::NoHost),
            ("http://me:key@example.org", UrlError::Credentials),
            ("http://bücher.example", UrlError::NonAsciiHost),
            ("http://example.org /a", UrlError::HostCharacter(' ')),
        ] {
            assert_eq!(Url::parse(url), Err(error), "{url}");
        }
    }

    #[test]
    fn a_parameter_cannot_change_the_rest_of_the_url() {
        for (url, extended) in [
            ("/a", "/a?n%20=%26%3D%23%2B%25%C3%BC"),
            ("/a?", "/a?n%20=%26%3D%23%2B%25%C3%BC"),
            ("/a?b&", "/a?b&n%20=%26%3D%23%2B%25%C3%BC"),
            ("/a?b=?", "/a?b=?&n%20=%26%3D%23%2B%25%C3%BC"),
            ("/a#c?d", "/a?n%20=%26%3D%23%2B%25%C3%BC#c?d"),
        ] {
            assert_eq!(with_parameter(url, "n ", "&=#+%ü"), extended);
        }
    }
}
