//! `relay.toml`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use eigenshift_chain::RpcUrl;
use eigenshift_config::url::Target;
use eigenshift_config::{parse_address, text, toml};
use eigenshift_env::files::{FileError, file_error, read_text};
use eigenshift_types::{Address, B256};
use serde::Deserialize;

pub const FILE: &str = "relay.toml";

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_NAME_BYTES: usize = 64;

/// A checked `relay.toml`. Its paths are resolved against the file's folder.
pub struct Config {
    /// A file or an https URL.
    pub descriptor: String,
    pub artifact: Option<PathBuf>,
    /// The first endpoint of the AVS's chain.
    pub rpc: RpcUrl,
    pub fallbacks: Vec<RpcUrl>,
    pub data_dir: PathBuf,
    pub metrics: Option<SocketAddr>,
    /// Where a destination without a cursor starts. Default: after the finalized block.
    pub from_block: Option<u64>,
    pub webhooks: Vec<WebhookConfig>,
    pub mirrors: Vec<MirrorConfig>,
}

/// A `[[webhook]]` section, checked. It has no `Debug`, because the URL may hold a token.
pub struct WebhookConfig {
    pub name: String,
    pub(crate) server: Target,
    pub(crate) url: http::Uri,
    pub(crate) secret_file: PathBuf,
}

/// A `[[mirror]]` section, checked.
#[derive(Clone, Debug)]
pub struct MirrorConfig {
    pub name: String,
    /// The destination chain's endpoints: at least one.
    pub rpc: Vec<RpcUrl>,
    pub address: Address,
    /// The key file of the account that pays, already resolved against the folder of `relay.toml`.
    pub key: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct File {
    descriptor: String,
    artifact: Option<String>,
    rpc: Vec<String>,
    data_dir: Option<String>,
    #[serde(default, with = "text")]
    metrics: Option<SocketAddr>,
    from_block: Option<u64>,
    #[serde(default)]
    webhook: Vec<WebhookSection>,
    #[serde(default)]
    mirror: Vec<MirrorSection>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct WebhookSection {
    name: String,
    url: String,
    secret_file: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct MirrorSection {
    name: String,
    rpc: Vec<String>,
    address: String,
    key: String,
}

impl Config {
    /// Blocks. No error quotes a URL.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let file: File = toml::from_str(&read_text(path, MAX_FILE_BYTES)?).map_err(|why| file_error(path, why))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let invalid = |key: &str, why: &str| file_error(path, format!("`{key}`: {why}"));
        let endpoints = |key: &str, urls: &[String]| {
            let urls: Result<Vec<RpcUrl>, eigenshift_chain::Error> = urls.iter().map(|url| url.parse()).collect();
            let urls = urls.map_err(|why| invalid(key, &why.to_string()))?;
            if urls.is_empty() { Err(invalid(key, "name at least one endpoint")) } else { Ok(urls) }
        };
        // An error about a missing file would show the secret as its path.
        let secret_path = |key: &str, name: &str| {
            let is_secret = name.starts_with("whsec_") || name.parse::<B256>().is_ok();
            if is_secret {
                Err(invalid(key, "put the secret into a file, and name that"))
            } else {
                Ok(folder.join(name))
            }
        };
        let mut webhooks = Vec::new();
        for (at, section) in file.webhook.into_iter().enumerate() {
            let target = Target::of(&section.url).ok();
            let Some((url, server)) =
                target.and_then(|(server, rest)| Some((server.url(rest).parse::<http::Uri>().ok()?, server)))
            else {
                let why = "write https://HOST/PATH in ASCII, without a user name or a fragment";
                return Err(invalid(&format!("webhook[{at}].url"), why));
            };
            let secret_file = secret_path(&format!("webhook[{at}].secret-file"), &section.secret_file)?;
            webhooks.push(WebhookConfig { name: section.name, server, url, secret_file });
        }
        let mut mirrors = Vec::new();
        for (at, section) in file.mirror.into_iter().enumerate() {
            let key = |name: &str| format!("mirror[{at}].{name}");
            mirrors.push(MirrorConfig {
                rpc: endpoints(&key("rpc"), &section.rpc)?,
                address: parse_address(&section.address).map_err(|why| invalid(&key("address"), &why.to_string()))?,
                key: secret_path(&key("key"), &section.key)?,
                name: section.name,
            });
        }
        let mut fallbacks = endpoints("rpc", &file.rpc)?;
        let rpc = fallbacks.remove(0);
        let is_url = file.descriptor.contains("://");
        let config = Self {
            descriptor: if is_url { file.descriptor } else { folder.join(file.descriptor).display().to_string() },
            artifact: file.artifact.map(|name| folder.join(name)),
            rpc,
            fallbacks,
            data_dir: folder.join(file.data_dir.as_deref().unwrap_or("relay-data")),
            metrics: file.metrics,
            from_block: file.from_block,
            webhooks,
            mirrors,
        };
        let mut seen = BTreeSet::new();
        if !config.names().all(|name| is_name(name) && seen.insert(name.to_owned())) {
            return Err(invalid("name", "give each destination its own, with at most 64 of a-z, 0-9 and `-`"));
        }
        if seen.is_empty() {
            return Err(file_error(path, "there is no destination: add a [[webhook]] or a [[mirror]]"));
        }
        Ok(config)
    }

    /// Returns the names of all destinations.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let webhooks = self.webhooks.iter().map(|webhook| webhook.name.as_str());
        webhooks.chain(self.mirrors.iter().map(|mirror| mirror.name.as_str()))
    }
}

/// A name becomes part of a file's name, and a metric's label.
fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "descriptor = 'avs.toml'\nrpc = ['http://127.0.0.1:1/hidden']\n\
                         [[webhook]]\nname = 'shop'\nurl = 'http://127.0.0.1:1/hidden'\nsecret-file = 'shop.secret'\n";

    #[test]
    fn a_mistake_is_named_without_quoting_a_url_or_a_secret() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Config::read(&path)
        };
        assert_eq!(read(VALID).unwrap().webhooks[0].secret_file, folder.path().join("shop.secret"));
        let (head, section) = VALID.split_once("[[webhook]]").unwrap();
        for (text, expected) in [
            (VALID.replace("url = 'http://", "url = 'http://user:hidden@"), "webhook[0].url"),
            (VALID.replace("['http", "['ws"), "`rpc`"),
            (VALID.replace("'shop.secret'", "'whsec_hidden'"), "webhook[0].secret-file"),
            (VALID.replace("'shop'", "'../shop'"), "`name`"),
            (format!("{VALID}[[webhook]]{section}"), "`name`"),
            (format!("{VALID}secret = 'whsec_hidden'"), "secret"),
            (head.to_owned(), "no destination"),
        ] {
            let said = read(&text).err().unwrap().to_string();
            assert!(said.contains(expected) && !said.contains("hidden"), "{said}");
        }
    }
}
