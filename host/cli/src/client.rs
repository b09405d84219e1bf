//! HTTP clients for commands that talk to a running node. The configuration file gives the node's addresses, and the data directory
//! that holds the admin token.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_env::Env;
use eigenshift_env::files::{file_error, read_private_text};
use eigenshift_service::config::{self, AvsConfig, Config, NodeConfig};
use eigenshift_types::{AvsId, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use crate::CliError;

/// Some operations reply only after the cluster has agreed, or after a transaction is sent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(75);

const MAX_TOKEN_BYTES: u64 = 1024;

/// Why a command cannot reach its node or AVS.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("the configuration has no AVS {id:?}; it has {}", known.join(", "))]
    UnknownAvs { id: String, known: Vec<String> },
    #[error("the node has several AVSs, choose one with --avs: {}", .0.join(", "))]
    SeveralAvss(Vec<String>),
    #[error("the configuration has no AVS {0}")]
    NoSection(AvsId),
    #[error("the node has no admin listener: set admin in [node], and restart the node")]
    NoAdminListener,
    #[error(
        "{error}; is the node running (`eigenshift run`), and does it use the same `{listener}` address in [node]?"
    )]
    NoReply { error: PostError, listener: &'static str },
    /// The request timed out or got status 503, but the node may still execute it.
    #[error("{error}; retry with `--key {key}` to avoid a duplicate task")]
    OutcomeUnknown { error: PostError, key: String },
}

#[derive(Args, Debug)]
pub struct NodeArgs {
    /// The configuration file that the node was started with.
    #[arg(long, value_name = "FILE", default_value = config::FILE)]
    pub config: PathBuf,
}

#[derive(Args, Debug)]
pub struct AvsArgs {
    #[command(flatten)]
    pub node: NodeArgs,
    /// The AVS's id in the configuration. Needed only if the node has several AVSs.
    #[arg(long, value_name = "ID")]
    pub avs: Option<String>,
}

impl AvsArgs {
    /// Reads the configuration, and selects the AVS.
    pub fn connect(&self) -> Result<(NodeClient, AvsId), CliError> {
        let node = NodeClient::new(&self.node.config)?;
        let avss = &node.config.avss;
        let selected_avs = match &self.avs {
            Some(id) => avss.iter().find(|avs| avs.id.as_str() == id),
            None if avss.len() == 1 => avss.first(),
            None => None,
        };
        if let Some(avs) = selected_avs {
            let id = avs.id.clone();
            return Ok((node, id));
        }
        let known = avss.iter().map(|avs| avs.id.to_string()).collect();
        Err(CliError::Client(match &self.avs {
            Some(id) => ClientError::UnknownAvs { id: id.clone(), known },
            None => ClientError::SeveralAvss(known),
        }))
    }
}

/// Sends requests to the public HTTP API of a running node.
pub(crate) struct NodeClient {
    pub config: Config,
    http: HttpClient,
}

impl NodeClient {
    pub fn new(config: &Path) -> Result<Self, CliError> {
        Ok(Self { config: config::read(config)?, http: HttpClient::new(&Env::real()) })
    }

    /// The AVS's section of the configuration.
    pub fn section(&self, avs: &AvsId) -> Result<&AvsConfig, CliError> {
        let section = self.config.avss.iter().find(|section| section.id == *avs);
        section.ok_or_else(|| ClientError::NoSection(avs.clone()).into())
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        let base = format!("http://{}", self.config.node.http);
        self.http.get(&base, path, REQUEST_TIMEOUT).await.map_err(|error| request_error(error, "http"))
    }

    /// Reads the admin token from the node's data directory.
    pub fn admin(self) -> Result<AdminClient, CliError> {
        let NodeConfig { admin, data_dir, .. } = self.config.node;
        let admin = admin.ok_or(ClientError::NoAdminListener)?;
        let path = data_dir.join("admin.token");
        if !path.exists() {
            return Err(file_error(&path, "there is no such file: the node creates it on its first start").into());
        }
        let token = read_private_text(&path, MAX_TOKEN_BYTES)?;
        let authorization = Zeroizing::new(format!("Bearer {}", token.trim()));
        Ok(AdminClient { http: self.http, base: format!("http://{admin}"), authorization })
    }
}

/// Sends requests to the admin listener of a running node.
pub(crate) struct AdminClient {
    http: HttpClient,
    base: String,
    authorization: Zeroizing<String>,
}

impl AdminClient {
    pub fn new(config: &Path) -> Result<Self, CliError> {
        NodeClient::new(config)?.admin()
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        let reply = self.http.get_with(&self.base, path, &[self.header()], REQUEST_TIMEOUT).await;
        reply.map_err(|error| request_error(error, "admin"))
    }

    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, CliError> {
        self.post_with(path, &[self.header()], body).await
    }

    /// Posts an idempotent request: the node acts only once for each idempotency key.
    pub async fn post_idempotent<T: DeserializeOwned>(
        &self,
        path: &str,
        key: &str,
        body: &impl Serialize,
    ) -> Result<T, CliError> {
        let headers = [self.header(), ("idempotency-key", key)];
        match self.http.post_with(&self.base, path, &headers, body, REQUEST_TIMEOUT).await {
            Err(error @ (PostError::Timeout { .. } | PostError::Refused { status: 503, .. })) => {
                Err(ClientError::OutcomeUnknown { error, key: key.to_owned() }.into())
            }
            reply => reply.map_err(|error| request_error(error, "admin")),
        }
    }

    pub async fn post_bytes<T: DeserializeOwned>(&self, path: &str, body: Bytes) -> Result<T, CliError> {
        let reply = self.http.post_bytes(&self.base, path, &[self.header()], body.0, REQUEST_TIMEOUT).await;
        reply.map_err(|error| request_error(error, "admin"))
    }

    async fn post_with<T: DeserializeOwned>(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &impl Serialize,
    ) -> Result<T, CliError> {
        let reply = self.http.post_with(&self.base, path, headers, body, REQUEST_TIMEOUT).await;
        reply.map_err(|error| request_error(error, "admin"))
    }

    fn header(&self) -> (&str, &str) {
        ("authorization", &self.authorization)
    }
}

/// Converts a request error. Keeps the node's message if the node refused the request, and adds a hint if the node did not reply.
fn request_error(error: PostError, listener: &'static str) -> CliError {
    match error {
        PostError::Unreachable { .. } | PostError::Timeout { .. } => ClientError::NoReply { error, listener }.into(),
        _ => CliError::Refused(error),
    }
}
