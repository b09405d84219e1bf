//! An account whose key is in Consensys's web3signer.
//!
//! The two routes used here are specified in web3signer's `openapi-specs/eth1/web3signer.yaml`. Its JSON-RPC method `eth_sign` is of no use
//! here: it puts a prefix before the message.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use alloy_primitives::{Address, B512, Signature, hex, keccak256};
use async_trait::async_trait;
use eigenshift_env::http::{Client, HttpError};
use eigenshift_env::proxy::Proxies;
use eigenshift_env::{Clock, Env};
use futures::future::{Either, select};
use serde_json::{Value, json};

use crate::error::sanitize_message;
use crate::{Error, RpcUrl, Signer};

/// Timeout for one signature, including the key lookup.
const SIGN_TIMEOUT: Duration = Duration::from_secs(3);
/// Large enough for a list of 7,800 public keys.
const MAX_REPLY_BYTES: usize = 1 << 20;

/// An account whose key is in a web3signer that runs in mode `eth1`.
///
/// Every failure is an [`Error::Signer`]. It includes the URL's scheme, host and port, but no text from the signer's reply.
pub struct Web3Signer {
    url: RpcUrl,
    address: Address,
    client: Client,
    clock: Arc<dyn Clock>,
    /// The account's public key, x and y, by which web3signer identifies the account.
    key: OnceLock<B512>,
}

impl fmt::Debug for Web3Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Web3Signer({} at {})", self.address, self.url)
    }
}

/// Why a request to the signer failed.
#[derive(Debug, thiserror::Error)]
enum Web3SignerError {
    #[error(transparent)]
    Url(Error),
    #[error("{}", describe(.0))]
    Http(#[from] HttpError),
    #[error("it did not reply within {} s", SIGN_TIMEOUT.as_secs())]
    Timeout,
    #[error("HTTP status 403; add the URL's host to its --http-host-allowlist")]
    Forbidden,
    #[error("HTTP status 404; check that it runs in mode eth1, and has the key")]
    NotFound,
    #[error("HTTP status {0}")]
    Status(u16),
    #[error("its reply is not a list of keys; check the URL")]
    MalformedKeys,
    #[error("it has no key of {0}; load the key, or correct the address")]
    MissingKey(Address),
    #[error("its reply is not a 65-byte signature")]
    MalformedSignature,
    #[error("its signature is not from {0}, or is for another message")]
    WrongSignature(Address),
}

fn describe(error: &HttpError) -> String {
    match error {
        HttpError::Connection(cause) => format!("it cannot be reached: {}", sanitize_message(cause)),
        error => sanitize_message(&error.to_string()),
    }
}

fn failure(url: &RpcUrl, why: impl fmt::Display) -> Error {
    Error::Signer(format!("web3signer at {url}: {why}"))
}

impl Web3Signer {
    /// Creates the signer without contacting it, so that a node can start while its signer is down. Fails only if TLS cannot be set up.
    pub fn new(url: RpcUrl, address: Address, env: &Env) -> Result<Self, Error> {
        Self::with_proxies(url, address, &Proxies::default(), env)
    }

    /// Like [`Web3Signer::new`], for a signer that may be behind a proxy.
    pub fn with_proxies(url: RpcUrl, address: Address, proxies: &Proxies, env: &Env) -> Result<Self, Error> {
        let client = url.client(env, "", proxies).map_err(|error| failure(&url, error))?;
        Ok(Self { url, address, client, clock: Arc::clone(&env.clock), key: OnceLock::new() })
    }

    /// Returns the body of a reply with status 200.
    async fn send_request(&self, route: &str, json: Option<Value>) -> Result<Vec<u8>, Web3SignerError> {
        let json = json.map(|json| json.to_string().into_bytes());
        let request = self.url.request(&format!("/api/v1/eth1/{route}"), json).map_err(Web3SignerError::Url)?;
        let reply = self.client.send(request, MAX_REPLY_BYTES).await?;
        match reply.status().as_u16() {
            200 => Ok(reply.into_body().into()),
            403 => Err(Web3SignerError::Forbidden),
            404 => Err(Web3SignerError::NotFound),
            status => Err(Web3SignerError::Status(status)),
        }
    }

    async fn with_timeout<T>(&self, work: impl Future<Output = Result<T, Web3SignerError>>) -> Result<T, Error> {
        match select(Box::pin(work), self.clock.sleep(SIGN_TIMEOUT)).await {
            Either::Left((done, _)) => done.map_err(|why| failure(&self.url, why)),
            Either::Right(_) => Err(failure(&self.url, Web3SignerError::Timeout)),
        }
    }

    async fn find_key(&self) -> Result<B512, Web3SignerError> {
        let reply = self.send_request("publicKeys", None).await?;
        let keys: Vec<String> = serde_json::from_slice(&reply).map_err(|_| Web3SignerError::MalformedKeys)?;
        let key = keys
            .iter()
            .filter_map(|key| key.parse::<B512>().ok())
            .find(|key| Address::from_raw_public_key(key.as_slice()) == self.address)
            .ok_or(Web3SignerError::MissingKey(self.address))?;
        Ok(*self.key.get_or_init(|| key))
    }

    async fn signature(&self, message: &[u8]) -> Result<Signature, Web3SignerError> {
        let key = match self.key.get() {
            Some(key) => *key,
            None => self.find_key().await?,
        };
        // web3signer hashes the data with Keccak-256.
        let body = json!({ "data": hex::encode_prefixed(message) });
        let reply = self.send_request(&format!("sign/{key}"), Some(body)).await?;
        let signature = hex::decode(reply.trim_ascii()).ok().and_then(|bytes| Signature::from_raw(&bytes).ok());
        // Ethereum refuses a transaction with a high s (EIP-2).
        let signature = signature.ok_or(Web3SignerError::MalformedSignature)?.normalized_s();
        if signature.recover_address_from_prehash(&keccak256(message)).ok() != Some(self.address) {
            return Err(Web3SignerError::WrongSignature(self.address));
        }
        Ok(signature)
    }
}

#[async_trait]
impl Signer for Web3Signer {
    fn address(&self) -> Address {
        self.address
    }

    async fn sign(&self, message: &[u8]) -> Result<Signature, Error> {
        self.with_timeout(self.signature(message)).await
    }

    /// Requests the list of public keys, because `/upcheck` says nothing about this account's key.
    async fn health(&self) -> Option<Result<(), String>> {
        Some(self.with_timeout(self.find_key()).await.map(|_| ()).map_err(|error| error.to_string()))
    }
}
