//! What the configuration gives to an AVS's plugin: configuration values, secrets, and permissions for HTTP requests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_config::{FromText, InvalidText};
use eigenshift_env::files::{FileError, decode_secret, file_error, read_private};
use eigenshift_plugin::capability::secrets::MAX_SECRET_BYTES;
use eigenshift_plugin::egress::{Network, NetworkError, Pattern, Policy, Rule};
use eigenshift_plugin::manifest::{Receiver, TransactionRule};
use eigenshift_plugin::{Grants, HttpPolicy, Import, Roots, SecretValue, Secrets, TenantLimits, TenantOptions};
use eigenshift_types::duration::text_of;
use eigenshift_types::logic::{DEFAULT_CALL_TIME, MAX_CALL_TIME};

use super::{AvsConfig, Span, TransactionConfig};

/// Lowest value of `http-timeout`.
const MIN_HTTP_TIMEOUT: Duration = Duration::from_millis(100);

/// An entry of `http-addresses` or `channel-addresses`: a host name, and a range of private addresses to which it may resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressException(Pattern, Network);

#[derive(Debug, thiserror::Error)]
pub enum ExceptionError {
    #[error("write a host, = and a range of addresses, like api.internal=10.1.0.0/16")]
    Syntax,
    #[error(transparent)]
    Range(NetworkError),
}

impl FromText for AddressException {
    type Error = InvalidText<ExceptionError>;

    fn from_text(text: &str) -> Result<Self, Self::Error> {
        let syntax_error = || InvalidText::new(text, ExceptionError::Syntax);
        let (host, range) = text.split_once('=').ok_or_else(syntax_error)?;
        // `Rule` parses only whole URLs, so prepend a scheme. A host with a port is rejected.
        let rule: Rule = format!("https://{host}").parse().map_err(|_| syntax_error())?;
        if rule.port != 443 || host.ends_with(":443") {
            return Err(syntax_error());
        }
        let range = range.parse().map_err(|error| InvalidText::new(text, ExceptionError::Range(error)))?;
        Ok(Self(rule.pattern, range))
    }
}

/// Returns the policy that blocks all private addresses except these.
pub(crate) fn address_policy(exceptions: &[AddressException]) -> Policy {
    let allow = exceptions.iter().map(|AddressException(host, range)| (host.clone(), *range)).collect();
    Policy { allow, ..Policy::default() }
}

/// Leaves space for a byte order mark and a line break, in UTF-16.
pub(crate) const MAX_SECRET_FILE_BYTES: u64 = 2 * (MAX_SECRET_BYTES as u64 + 3);

fn read_secret(name: &str, path: &Path) -> Result<SecretValue, FileError> {
    let bytes = read_private(path, MAX_SECRET_FILE_BYTES)?;
    parse_secret(name, path, &bytes)
}

/// The content of a secret's file, without the line break that editors add at the end.
pub(crate) fn parse_secret(name: &str, path: &Path, bytes: &[u8]) -> Result<SecretValue, FileError> {
    let value = decode_secret(bytes);
    let value = value.strip_suffix(b"\n").unwrap_or(&value);
    let value = value.strip_suffix(b"\r").unwrap_or(value);
    SecretValue::new(value.to_vec()).map_err(|error| file_error(path, format!("the secret `{name}`: {error}")))
}

/// Reads the files of the secrets. Blocks the thread.
pub(crate) fn secrets(files: &BTreeMap<String, PathBuf>) -> Result<Secrets, FileError> {
    files.iter().map(|(name, path)| Ok((name.clone(), read_secret(name, path)?))).collect()
}

/// Returns the granted imports and transactions, with the values of `[avs.config]`.
pub(crate) fn grants(avs: &AvsConfig) -> Grants {
    let config = avs.config.iter().map(|(key, value)| (key.clone(), value.to_string())).collect();
    let rule = |given: &TransactionConfig| TransactionRule {
        receiver: given.contract,
        functions: given.functions.clone(),
        max_value: given.max_value,
    };
    let mut transactions: Vec<TransactionRule> = avs.transactions.iter().map(rule).collect();
    // By calling the registry, a plugin could deregister the operator.
    if avs.service_manager == avs.registry && transactions.iter().all(|rule| rule.receiver != Receiver::ServiceManager)
    {
        transactions.push(TransactionRule { functions: Some(Vec::new()), ..TransactionRule::default() });
    }
    Grants { config, transactions, ..avs.grants.iter().copied().collect() }
}

/// A permission or limit that the host does not allow. Each variant with a field holds the allowed maximum.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LimitError {
    #[error("[[avs.transactions]]: give the contract's address")]
    AnyContract,
    #[error("http-concurrency: give 1 to {0}")]
    Concurrency(u32),
    #[error("http-timeout: give {}ms to {}m", MIN_HTTP_TIMEOUT.as_millis(), .0.as_secs() / 60)]
    Timeout(Duration),
    #[error("http-request-bytes: give {0} at most")]
    RequestBytes(u64),
    #[error("http-response-bytes: give 1 to {0}")]
    ResponseBytes(u64),
    #[error("max-time: give {} to {}", text_of(DEFAULT_CALL_TIME), text_of(MAX_CALL_TIME))]
    Time,
    #[error("max-concurrent-calls: give at least 1, or remove the key")]
    NoCalls,
    #[error("max-http-requests-per-day: give at least 1, or remove the key")]
    NoRequests,
    #[error("max-memory-bytes: give at least {MIN_MEMORY_BYTES}; the unit is bytes")]
    Memory,
}

const MIN_MEMORY_BYTES: u64 = 64 << 20;

/// Checks the `max-memory-bytes` of the node or of an AVS.
pub(super) fn check_memory(bytes: Option<u64>) -> Result<(), LimitError> {
    if bytes.is_some_and(|bytes| bytes < MIN_MEMORY_BYTES) { Err(LimitError::Memory) } else { Ok(()) }
}

/// Checks `[[avs.transactions]]` and the plugin's limits. No limit may exceed the plugin host's maximum.
pub(crate) fn check(avs: &AvsConfig) -> Result<(), LimitError> {
    if avs.transactions.iter().any(|rule| rule.contract == Receiver::Any) {
        return Err(LimitError::AnyContract);
    }
    let max = HttpPolicy::default();
    if avs.http_concurrency.is_some_and(|given| given == 0 || given > max.concurrency) {
        return Err(LimitError::Concurrency(max.concurrency));
    }
    if avs.http_timeout.is_some_and(|Span(given)| given < MIN_HTTP_TIMEOUT || given > max.timeout) {
        return Err(LimitError::Timeout(max.timeout));
    }
    if avs.http_request_bytes.is_some_and(|given| given > max.request_bytes) {
        return Err(LimitError::RequestBytes(max.request_bytes));
    }
    if avs.http_response_bytes.is_some_and(|given| given == 0 || given > max.response_bytes) {
        return Err(LimitError::ResponseBytes(max.response_bytes));
    }
    if avs.max_time.is_some_and(|Span(given)| !(DEFAULT_CALL_TIME..=MAX_CALL_TIME).contains(&given)) {
        return Err(LimitError::Time);
    }
    if avs.max_concurrent_calls == Some(0) {
        return Err(LimitError::NoCalls);
    }
    if avs.max_http_requests_per_day == Some(0) {
        return Err(LimitError::NoRequests);
    }
    check_memory(avs.max_memory_bytes)
}

/// Returns the operator's caps on the plugin's work.
pub(crate) fn limits(avs: &AvsConfig) -> TenantLimits {
    let mut limits = TenantLimits::default();
    limits.max_time = avs.max_time.map_or(limits.max_time, |Span(given)| given);
    limits.max_concurrent_calls = avs.max_concurrent_calls;
    limits.max_http_requests_per_day = avs.max_http_requests_per_day;
    limits.max_memory_bytes = avs.max_memory_bytes;
    limits.max_chain_reads_per_second = avs.max_chain_reads_per_second.map(u64::from);
    limits.max_log_bytes_per_second = avs.max_log_bytes_per_second.map(u64::from);
    limits.strict_http_concurrency = avs.http_concurrency.is_some();
    limits
}

/// Returns the default policy with the operator's numeric limits.
pub(crate) fn http_limits(avs: &AvsConfig) -> HttpPolicy {
    let max = HttpPolicy::default();
    HttpPolicy {
        concurrency: avs.http_concurrency.unwrap_or(max.concurrency),
        timeout: avs.http_timeout.map_or(max.timeout, |Span(given)| given),
        request_bytes: avs.http_request_bytes.unwrap_or(max.request_bytes),
        response_bytes: avs.http_response_bytes.unwrap_or(max.response_bytes),
        ..max
    }
}

/// Returns the options that give the plugin its secrets and its HTTP limits. Blocks the thread.
pub(crate) fn options(avs: &AvsConfig, secrets: Secrets) -> Result<TenantOptions, eigenshift_chain::Error> {
    let http = HttpPolicy {
        allow: avs.http_allow.clone(),
        addresses: address_policy(&avs.http_addresses),
        roots: avs.grants.contains(&Import::Http).then(|| Roots::for_plugin(avs.id.as_str())).flatten(),
        proxies: avs.proxies(avs.http_proxy.as_ref())?,
        ..http_limits(avs)
    };
    Ok(TenantOptions { secrets, http, ..TenantOptions::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_name_a_host_and_a_range() {
        for valid in ["api.internal.example=10.1.0.0/16", "*.internal.example=fd12::/16", "10.1.2.3=10.1.2.3"] {
            assert!(AddressException::from_text(valid).is_ok(), "{valid}");
        }
        for invalid in [
            "",
            "=",
            "api.example",
            "=10.0.0.0/8",
            "api.example=",
            "api.example=10.0.0.1/8",
            "api.example:80=10.0.0.0/8",
            "api.example:443=10.0.0.0/8",
            "http://api.example=10.0.0.0/8",
            "*=10.0.0.0/8",
            "*.com=10.0.0.0/8",
        ] {
            assert!(AddressException::from_text(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_plugin_may_not_call_the_registry_unless_the_operator_allows_it() {
        let text = include_str!("../../../../examples/price-oracle/operator-1.toml");
        let mut config: crate::config::Config = eigenshift_config::toml::from_str(text).unwrap();
        let avs = config.avss.first_mut().unwrap();
        assert!(grants(avs).transactions.is_empty(), "the plugin host's default rule counts");
        avs.registry = avs.service_manager;
        let nothing = TransactionRule { functions: Some(Vec::new()), ..TransactionRule::default() };
        assert_eq!(grants(avs).transactions, [nothing]);
        let contract = Receiver::ServiceManager;
        avs.transactions.push(TransactionConfig { contract, functions: None, max_value: Default::default() });
        assert_eq!(grants(avs).transactions, [TransactionRule::default()]);
    }

    #[test]
    fn http_limits_reach_the_plugin_host() {
        let text = include_str!("../../../../examples/price-oracle/operator-1.toml");
        let given =
            "http-concurrency = 2\nhttp-timeout = \"3s\"\nhttp-request-bytes = 4\nhttp-response-bytes = 5\ngrants = [";
        let http = |text: &str| {
            let config: crate::config::Config = eigenshift_config::toml::from_str(text).unwrap();
            options(config.avss.first().unwrap(), Secrets::default()).unwrap().http
        };
        let limits = |http: HttpPolicy| (http.concurrency, http.timeout, http.request_bytes, http.response_bytes);
        assert_eq!(limits(http(&text.replacen("grants = [", given, 1))), (2, Duration::from_secs(3), 4, 5));
        assert_eq!(limits(http(text)), limits(HttpPolicy::default()));
    }

    #[test]
    fn the_caps_on_calls_reach_the_plugin_host() {
        let text = include_str!("../../../../examples/price-oracle/operator-1.toml");
        let read = |text: &str| {
            let config: crate::config::Config = eigenshift_config::toml::from_str(text).unwrap();
            limits(config.avss.first().unwrap())
        };
        assert_eq!(read(text), TenantLimits::default());
        assert!(read(&text.replacen("grants = [", "http-concurrency = 16\ngrants = [", 1)).strict_http_concurrency);
        let given = "max-time = \"90s\"\nmax-concurrent-calls = 2\nmax-http-requests-per-day = 3\ngrants = [";
        let caps = read(&text.replacen("grants = [", given, 1));
        assert_eq!(caps.max_time, Duration::from_secs(90));
        assert_eq!((caps.max_concurrent_calls, caps.max_http_requests_per_day), (Some(2), Some(3)));
    }

    #[test]
    fn a_secret_has_no_final_line_break_and_no_error_shows_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            secrets(&BTreeMap::from([("api-key".to_owned(), path.clone())]))
        };
        for text in ["s3cr3t-key", "s3cr3t-key\n", "s3cr3t-key\r\n"] {
            assert_eq!(format!("{:?}", read(text).unwrap()), "{\"api-key\"}");
        }
        for text in ["", "s3cr3t\n", &"s3cr3t".repeat(1000)] {
            let error = read(text).unwrap_err().to_string();
            assert!(!error.contains("s3cr3t") && error.contains("key"), "{error}");
        }
    }
}
