//! Join authorizations: an operator signs one in a wallet, so that the operator's ECDSA key need not be on the node.

use std::path::Path;

use eigenshift_chain::Chain;
use eigenshift_engine::Urls;
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_env::Env;
use eigenshift_types::{Address, B256, ClusterId, Join, NodeId, Service};

use crate::error::{NodeError, directory_error};
use crate::identity;
use crate::membership::{ask_for_challenge, chain_error};

/// The inputs of a join authorization.
pub struct Draft<'a> {
    /// The node's data directory. The node may be running.
    pub data_dir: &'a Path,
    /// Name, chain and service manager of the AVS.
    pub service: Service,
    /// The account that signs.
    pub operator: Address,
    /// How other members reach the node.
    pub urls: Urls,
    /// Public URLs of members. `None` for a bootstrap node.
    pub members: Option<&'a [String]>,
}

impl Draft<'_> {
    /// Returns the message to sign. If the node is already a member, the message authorizes its new URLs. Otherwise it authorizes the node
    /// to join. Creates the node's key if there is none. Blocks on disk I/O.
    pub async fn message(self, env: &Env, chain: &dyn Chain) -> Result<Join, NodeError> {
        let Self { data_dir, service, operator, urls, members } = self;
        env.disk.create_dir_all(data_dir).map_err(|error| directory_error(data_dir, &error))?;
        let node_key = identity::node_key(env, data_dir)?.public();
        let record = identity::read(env, &data_dir.join("avs").join(service.avs.as_str()))?;
        let (cluster_id, issuer) = match (record.filter(|record| !record.removed), members) {
            (Some(record), _) if record.service != service => return Err(NodeError::OtherRecord),
            // The node stopped while bootstrapping the cluster.
            (Some(record), _) if record.start.is_some() => (record.cluster, NodeId(0)),
            (Some(_), None) => {
                return Err(NodeError::ClusterExists(service.avs, "this node's data directory".to_owned()));
            }
            // The issuer is the node itself, so the authorization cannot be used to join after the node's removal.
            (Some(record), Some(_)) => (record.cluster, record.node),
            (None, Some(members)) => first_reply(env, members, &service).await?,
            (None, None) => (ClusterId(B256::from(env.random_32())), NodeId(0)),
        };
        let block = chain.head().await.map_err(chain_error)?.block;
        let challenge = B256::from(env.random_32());
        Ok(Join {
            service,
            cluster_id,
            operator,
            raft_url: urls.raft,
            http_url: urls.http,
            node_key,
            block,
            issuer,
            challenge,
        })
    }
}

/// Returns the cluster id and node id of the first member that replies.
async fn first_reply(env: &Env, members: &[String], service: &Service) -> Result<(ClusterId, NodeId), NodeError> {
    let http = HttpClient::new(env);
    let mut why = "it is empty".to_owned();
    for url in members {
        match ask_for_challenge(&http, url, service).await {
            Ok(challenge) => return Ok((challenge.cluster_id, challenge.issuer)),
            Err(error) => why = error.to_string(),
        }
    }
    Err(NodeError::Join(format!(
        "no member in `join` responds: {why}; correct the list, or add --bootstrap if there is no cluster yet"
    )))
}

/// Converts a member's rejection of a join authorization into a [`NodeError`].
pub(crate) fn rejection_error(error: PostError) -> NodeError {
    match error {
        PostError::Refused { code, message, .. }
            if ["old-statement", "unauthorized-signer", "retired-key"].contains(&code.as_str()) =>
        {
            NodeError::NoStatement(message)
        }
        error => NodeError::Join(error.to_string()),
    }
}
