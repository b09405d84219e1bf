//! How the node reaches an AVS's endpoints, signer and web services: URLs, headers and proxies.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use eigenshift_chain::{Error, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::files::read_private_text;
use eigenshift_env::proxy::{self, InvalidProxy, Proxies, Proxy};
use serde::Deserialize;
use toml::Value;

use super::AvsConfig;

const MAX_HEADER_BYTES: u64 = 8 * 1024;

#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub url: RpcUrl,
    /// Maps each header name to the file that holds its value.
    pub header_files: BTreeMap<String, PathBuf>,
}

/// Omits the paths, because `doctor --report` prints this output, and a user may have pasted a token in place of a path.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.url)?;
        self.header_files.keys().try_for_each(|name| write!(f, " with {name:?}"))
    }
}

/// An invalid value of `rpc` or `source-rpc`. No variant includes the value, which may contain an access key.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error("{NO_URL}")]
    NoUrl,
    #[error(
        "write an endpoint with headers like {{ url = \"...\", header-files = {{ Authorization = \"rpc.token\" }} }}"
    )]
    Table,
    #[error(transparent)]
    Url(#[from] Error),
}

impl TryFrom<Value> for Endpoint {
    type Error = EndpointError;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case")]
        struct Table {
            url: String,
            header_files: BTreeMap<String, PathBuf>,
        }
        let Table { url, header_files } = match value {
            Value::String(url) => Table { url, header_files: BTreeMap::new() },
            Value::Table(table) => table.try_into().map_err(|_| EndpointError::Table)?,
            _ => return Err(EndpointError::NoUrl),
        };
        Ok(Self { url: url.parse()?, header_files })
    }
}

impl Endpoint {
    /// Reads the headers' files. Blocks.
    fn with_headers(&self) -> Result<RpcUrl, Error> {
        self.header_files.iter().try_fold(self.url.clone(), |url, (name, path)| {
            // Omit the path from the error: a user may have pasted the token in its place.
            let unreadable = |_| {
                Error::InvalidInput(format!(
                    "header {name:?}: name a readable file of at most 8 KiB that holds its value as text"
                ))
            };
            url.with_header(
                name,
                read_private_text(path, MAX_HEADER_BYTES).map_err(unreadable)?.as_bytes().trim_ascii(),
            )
        })
    }
}

const NO_URL: &str = "give a URL, or a list of URLs";

/// The endpoints of one chain, in the order of preference. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Endpoints(pub Vec<Endpoint>);

impl TryFrom<Value> for Endpoints {
    type Error = EndpointError;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let values = match value {
            Value::String(list) if list.split(',').all(|url| url.trim().starts_with("http")) => {
                list.split(',').map(|url| url.trim().into()).collect()
            }
            Value::Array(values) if values.is_empty() => return Err(EndpointError::NoUrl),
            Value::Array(values) => values,
            value => vec![value],
        };
        values.into_iter().map(Endpoint::try_from).collect::<Result<_, _>>().map(Self)
    }
}

/// The value of `proxy` or `http-proxy`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum ProxySetting {
    Environment,
    Url(Proxy),
}

/// An invalid value of `proxy` or `http-proxy`.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error("write a URL like http://proxy.example.org:3128, or \"environment\"")]
    NoScheme,
    #[error(transparent)]
    Url(#[from] InvalidProxy),
}

impl TryFrom<String> for ProxySetting {
    type Error = ProxyError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.as_str() {
            "environment" => Ok(Self::Environment),
            url if url.contains("://") => Ok(Self::Url(url.parse()?)),
            _ => Err(ProxyError::NoScheme),
        }
    }
}

impl AvsConfig {
    /// Returns the proxies for `setting`, which is `proxy` or `http-proxy`.
    pub fn proxies(&self, setting: Option<&ProxySetting>) -> Result<Proxies, Error> {
        let proxies = match setting {
            None => return Ok(Proxies::default()),
            Some(ProxySetting::Url(proxy)) => Proxies::all(proxy.clone()),
            Some(ProxySetting::Environment) => {
                Proxies::from_variables(proxy::variable).map_err(|error| Error::InvalidInput(error.to_string()))?
            }
        };
        Ok(proxies.except(&self.no_proxy))
    }

    /// Returns the URL of the first of `endpoints`, and connection options that list the other endpoints as fallbacks. Reads the
    /// headers' files, so it blocks.
    pub fn connection(&self, endpoints: &Endpoints, chain_id: Option<u64>) -> Result<(RpcUrl, EthereumOptions), Error> {
        let mut urls = endpoints.0.iter().map(Endpoint::with_headers);
        let first = urls.next().ok_or_else(|| Error::InvalidInput(NO_URL.to_owned()))??;
        let defaults = EthereumOptions::default();
        let options = EthereumOptions {
            chain_id,
            fallbacks: urls.collect::<Result<_, _>>()?,
            poll_interval: self.poll.map_or(defaults.poll_interval, |span| span.0),
            max_fee_per_gas: self.max_fee_per_gas(),
            proxies: self.proxies(self.proxy.as_ref())?,
            ..defaults
        };
        Ok((first, options))
    }

    /// Connects to `endpoints` on behalf of a CLI command.
    pub async fn connect(
        &self,
        endpoints: &Endpoints,
        chain_id: Option<u64>,
        env: &Env,
    ) -> Result<EthereumChain, Error> {
        let (url, options) = tokio::task::block_in_place(|| self.connection(endpoints, chain_id))?;
        EthereumChain::connect(&url, options, env).await
    }

    /// Returns the endpoints of `rpc`, `source-rpc` and `[[avs.chain]]`, each with its configuration key.
    pub fn endpoints(&self) -> impl Iterator<Item = (&'static str, &Endpoints)> {
        std::iter::once(("rpc", &self.rpc))
            .chain(self.source_rpc.iter().map(|endpoints| ("source-rpc", endpoints)))
            .chain(self.chains.iter().map(|chain| ("chain", &chain.rpc)))
    }

    /// Returns a note if proxy environment variables are set but the AVS ignores them.
    pub(crate) fn unused_proxy_variables(&self, is_set: impl Fn(&str) -> bool) -> Option<String> {
        let set: Vec<&str> = proxy::VARIABLES.into_iter().filter(|name| is_set(name)).collect();
        (!set.is_empty() && self.proxy != Some(ProxySetting::Environment)).then(|| {
            format!(
                "the node ignores {}: write `proxy = \"environment\"` to follow the proxy variables",
                set.join(" and ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::parse;

    const EXAMPLE: &str = include_str!("../../../../examples/price-oracle/operator-1.toml");
    const RPC: &str = "rpc = \"http://127.0.0.1:8545\"";
    const SECRET: &str = "s3cr#t/0123456789@bcdef";

    fn avs(lines: &str) -> Result<AvsConfig, String> {
        parse(&EXAMPLE.replacen(RPC, lines, 1)).map(|mut config| config.avss.remove(0))
    }

    #[test]
    fn each_endpoint_gets_only_its_own_headers_from_their_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("rpc.token");
        let avs = avs(&format!(
            "rpc = [{{ url = \"https://a.example\", header-files = {{ Authorization = {path:?} }} }}, \"https://b.example\"]"
        ));
        let avs = avs.unwrap();
        assert!(avs.connection(&avs.rpc, None).unwrap_err().to_string().contains("readable file"));
        std::fs::write(&path, format!("Bearer {SECRET}\r\n")).unwrap();
        let (first, options) = avs.connection(&avs.rpc, None).unwrap();
        let plain = |url: &str| url.parse::<RpcUrl>().unwrap();
        let value = format!("Bearer {SECRET}");
        assert_eq!(first, plain("https://a.example").with_header("authorization", value.as_bytes()).unwrap());
        assert_eq!(options.fallbacks, [plain("https://b.example")]);
        assert!(avs.secret_files().contains(&path.as_path()));
    }

    #[test]
    fn a_token_in_place_of_its_file_is_never_shown() {
        let avs =
            avs(&format!("rpc = {{ url = \"https://a.example\", header-files = {{ X-Key = {SECRET:?} }} }}")).unwrap();
        let shown = format!("{avs:#?} {}", avs.connection(&avs.rpc, None).unwrap_err());
        assert!(shown.contains("X-Key") && !shown.contains("s3cr"), "{shown}");
    }

    #[test]
    fn a_proxy_serves_only_what_its_key_names_and_its_credentials_are_never_shown() {
        let line = format!("proxy = \"http://me:{SECRET}@proxy.example:3128\"");
        let proxy_of = |proxies: Proxies, url: &str| proxies.of(&url.parse().unwrap()).map(ToString::to_string);
        for (key, is_for_plugin) in [("", false), ("http-", true)] {
            let avs = avs(&format!("{RPC}\nno-proxy = [\"direct.example\"]\n{key}{line}")).unwrap();
            let of_chain = avs.connection(&avs.rpc, None).unwrap().1.proxies;
            let of_plugin = crate::config::provided::options(&avs, Default::default()).unwrap().http.proxies;
            let (used, unused) = if is_for_plugin { (of_plugin, of_chain) } else { (of_chain, of_plugin) };
            assert_eq!(unused, Proxies::default());
            assert_eq!(proxy_of(used.clone(), "https://a.example").as_deref(), Some("proxy.example:3128"));
            assert_eq!(proxy_of(used, "https://direct.example"), None);
            assert!(!format!("{avs:?}").contains("s3cr"));
        }
        for wrong in [line.replace("http:", "socks5:"), line.replace("3128", "x"), line.replace("http://", "")] {
            let error = avs(&format!("{RPC}\n{wrong}")).unwrap_err();
            assert!(error.contains("proxy") && !error.contains("s3cr"), "{error}");
        }
    }

    #[test]
    fn proxy_variables_are_mentioned_if_they_are_set_and_unused() {
        let is_set = |name: &str| name == "HTTPS_PROXY";
        let ignoring = avs(RPC).unwrap();
        assert!(ignoring.unused_proxy_variables(is_set).unwrap().contains("ignores HTTPS_PROXY:"));
        assert_eq!(ignoring.unused_proxy_variables(|_| false), None);
        assert_eq!(avs(&format!("{RPC}\nproxy = \"environment\"")).unwrap().unused_proxy_variables(is_set), None);
    }
}
