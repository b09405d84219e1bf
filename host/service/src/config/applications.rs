//! The section `[applications]`: its keys, and the rules for their values.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use eigenshift_api::applications::{Client, Tls};
use eigenshift_config::text;
use eigenshift_env::files::{FileError, decode_secret, file_error, read_bounded, read_private};
use eigenshift_types::{AvsId, B256};
use serde::{Deserialize, Deserializer, de};

const MAX_PEM_BYTES: u64 = 256 * 1024;
const DEFAULT_REQUESTS_PER_MINUTE: u32 = 60;
const REQUESTS_PER_MINUTE: RangeInclusive<u32> = 1..=1_000_000;

/// `[applications]`: a listener at which applications with an API key request tasks and read results. Without this section, the node has
/// no such listener. The AVS must also allow requests in its `avs.toml`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ApplicationsConfig {
    /// Address and port of the listener. Without TLS, it must be a loopback address.
    /// Required.
    /// Example: `listen = "127.0.0.1:8201"`
    #[serde(with = "text")]
    pub listen: SocketAddr,
    /// PEM file with the listener's certificate, followed by its intermediate certificates. The node reads it when it starts.
    /// Default: none; the listener serves plain HTTP.
    /// Example: `tls-certificate = "fullchain.pem"`
    pub tls_certificate: Option<PathBuf>,
    /// PEM file with the certificate's private key. Required with `tls-certificate`, and not allowed otherwise.
    /// Default: none.
    /// Example: `tls-key = "privkey.pem"`
    pub tls_key: Option<PathBuf>,
    #[serde(default, rename = "client")]
    pub clients: Vec<ClientConfig>,
}

/// `[[applications.client]]`: an application that may use the listener. `eigenshift keys api` generates its key and this section. The node
/// rereads these sections when it receives `SIGHUP`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ClientConfig {
    /// Name of the client: 1 to 64 letters, digits, `-`, `_` and `.`. It appears in the log. Idempotency keys are scoped to the API
    /// key, not to the name.
    /// Required.
    /// Example: `name = "shop"`
    pub name: String,
    /// SHA-256 of the client's API key, as 64 hexadecimal digits. The node never stores the key itself.
    /// Required.
    /// Example: `key-sha256 = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"`
    #[serde(deserialize_with = "key_hash")]
    pub key_sha256: B256,
    /// The AVSs that the client may use, by `id`.
    /// Required.
    /// Example: `avs = ["price-oracle"]`
    pub avs: Vec<AvsId>,
    /// Rate limit of the client, 1 to 1000000.
    /// Default: `60`.
    /// Example: `requests-per-minute = 600`
    pub requests_per_minute: Option<u32>,
}

/// The error omits the value, which may be the key itself.
fn key_hash<'de, D: Deserializer<'de>>(deserializer: D) -> Result<B256, D::Error> {
    let to_error =
        |_| de::Error::custom("write the key's SHA-256 as 64 hexadecimal digits, as `eigenshift keys api` prints it");
    String::deserialize(deserializer)?.parse::<B256>().map_err(to_error)
}

/// An invalid name of a client.
#[derive(Debug, thiserror::Error)]
#[error("write 1 to 64 letters, digits, `-`, `_` and `.`")]
pub struct InvalidClientName;

/// Checks the name of a client.
pub fn client_name(text: &str) -> Result<String, InvalidClientName> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=64).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or(InvalidClientName)
}

impl ApplicationsConfig {
    /// Returns the clients as the listener needs them.
    pub fn allowed_clients(&self) -> Vec<Client> {
        let client = |client: &ClientConfig| Client {
            name: client.name.clone(),
            key_sha256: client.key_sha256,
            avs: client.avs.iter().map(ToString::to_string).collect(),
            requests_per_minute: client.requests_per_minute.unwrap_or(DEFAULT_REQUESTS_PER_MINUTE),
        };
        self.clients.iter().map(client).collect()
    }

    /// Reads the certificate and its key, if both are set. Blocks.
    pub fn tls(&self) -> Result<Option<Tls>, FileError> {
        let (Some(certificate_file), Some(key_file)) = (&self.tls_certificate, &self.tls_key) else { return Ok(None) };
        let certificate = decode_secret(&read_bounded(certificate_file, MAX_PEM_BYTES)?);
        let key = decode_secret(&read_private(key_file, MAX_PEM_BYTES)?);
        let tls = Tls::from_pem(&certificate, &key);
        tls.map(Some)
            .map_err(|error| file_error(certificate_file, format_args!("with {}: {error}", key_file.display())))
    }

    /// Returns the errors in the listener's keys. `is_taken` is whether another listener has its address.
    pub(super) fn errors(&self, is_taken: bool) -> Vec<&'static str> {
        let has_certificate = self.tls_certificate.is_some();
        let has_key = self.tls_key.is_some();
        let errors = [
            (is_taken, "listen: another listener has the same address; give each listener its own port"),
            (
                !self.listen.ip().is_loopback() && !has_certificate && !has_key,
                "listen: API keys would cross the network unencrypted; set tls-certificate and tls-key, or listen on 127.0.0.1",
            ),
            (has_certificate && !has_key, "tls-certificate: name the file with its private key in tls-key"),
            (has_key && !has_certificate, "tls-key: name the file with its certificate in tls-certificate"),
        ];
        errors.into_iter().filter(|(applies, _)| *applies).map(|(_, why)| why).collect()
    }
}

impl ClientConfig {
    /// Returns the errors in a client's keys. `earlier` are the clients above it, and `avss` the node's AVSs.
    pub(super) fn errors(&self, earlier: &[Self], avss: &[&AvsId]) -> Vec<String> {
        let mut found = Vec::from_iter(client_name(&self.name).err().map(|why| format!("name: {why}")));
        if earlier.iter().any(|other| other.name == self.name) {
            found.push(format!("name: two clients are called {:?}; give each its own name", self.name));
        }
        if let Some(other) = earlier.iter().find(|other| other.key_sha256 == self.key_sha256) {
            found.push(format!(
                "key-sha256: the client {:?} has the same key; generate another with `eigenshift keys api`",
                other.name
            ));
        }
        if self.avs.is_empty() {
            found.push("avs: name at least one AVS, or delete this client".to_owned());
        }
        if let Some(unknown) = self.avs.iter().find(|id| !avss.contains(id)) {
            found.push(format!(
                "avs: there is no [[avs]] section with the id {unknown}; correct the name, or remove it"
            ));
        }
        if self.requests_per_minute.is_some_and(|rate| !REQUESTS_PER_MINUTE.contains(&rate)) {
            found.push("requests-per-minute: give 1 to 1000000".to_owned());
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, parse};

    const EXAMPLE: &str = include_str!("../../../../examples/price-oracle/operator-1.toml");
    const LISTEN: &str = "listen = \"127.0.0.1:8201\"";

    fn with(lines: &str) -> Result<Config, String> {
        parse(&format!("{EXAMPLE}\n[applications]\n{lines}\n"))
    }

    fn client(name: &str, key: &str, avs: &str) -> String {
        format!("\n[[applications.client]]\nname = \"{name}\"\nkey-sha256 = \"{}\"\navs = [{avs}]\n", key.repeat(32))
    }

    #[test]
    fn a_listener_off_loopback_needs_tls_and_each_client_its_own_name_and_key() {
        const ORACLE: &str = "\"price-oracle\"";
        let shop = format!("{LISTEN}{}", client("shop", "ab", ORACLE));
        let clients = with(&shop).unwrap().applications.unwrap().allowed_clients();
        assert_eq!((clients[0].requests_per_minute, clients[0].avs.contains("price-oracle")), (60, true));
        with("listen = \"0.0.0.0:8201\"\ntls-certificate = \"a.pem\"\ntls-key = \"b.pem\"").unwrap();

        let http = parse(EXAMPLE).unwrap().node.http;
        for (lines, expected) in [
            ("listen = \"0.0.0.0:8201\"".to_owned(), "(listen): API keys would cross the network unencrypted"),
            (format!("listen = \"{http}\""), "(listen): another listener has the same address"),
            (format!("{LISTEN}\ntls-key = \"b.pem\""), "(tls-key): name the file with its certificate"),
            (format!("{LISTEN}\ntls-certificate = \"a.pem\""), "(tls-certificate): name the file with its private key"),
            (format!("{shop}{}", client("shop", "cd", ORACLE)), "(name): two clients are called \"shop\""),
            (format!("{shop}{}", client("bank", "ab", ORACLE)), "(key-sha256): the client \"shop\" has the same key"),
            (format!("{shop}{}", client("a b", "cd", ORACLE)), "(name): write 1 to 64"),
            (
                format!("{shop}{}", client("bank", "cd", "\"other\"")),
                "(avs): there is no [[avs]] section with the id other",
            ),
            (format!("{shop}{}", client("bank", "cd", "")), "(avs): name at least one AVS"),
            (format!("{shop}requests-per-minute = 0"), "(requests-per-minute): give 1 to"),
            (format!("{LISTEN}{}", client("shop", "s3cr3t", ORACLE)), "key-sha256): write the key's SHA-256"),
        ] {
            let error = with(&lines).unwrap_err();
            assert!(error.starts_with("line ") && error.contains(expected), "{lines}: {error}");
            assert!(error.lines().count() == 1 && !error.contains("s3cr3t"), "{error}");
        }
    }
}
