//! The join authorization: a file that an operator signs in a wallet, so that its node can join the cluster.

use std::path::Path;

use eigenshift_chain::Chain;
use eigenshift_chain::registry::permissions;
use eigenshift_env::Env;
use eigenshift_env::files::{file_error, file_io_error, read_text};
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_node::NodeError;
use eigenshift_node::statement::Draft;
use eigenshift_types::{Address, Bytes, Join, NodeId, SignedJoin};
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::ServiceError;
use crate::config::{AvsConfig, NodeConfig};
use crate::operator::connect_source;

const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Members accept an authorization for seven days. The last one is left for the join itself.
const MAX_DRAFT_AGE_SECS: u64 = 6 * 24 * 3600;

/// Why the command cannot write or sign a join authorization.
#[derive(Debug, thiserror::Error)]
pub enum AuthorizeError {
    #[error("--signature: give 0x and 130 hexadecimal digits, as the wallet shows them")]
    MalformedSignature,
    #[error("with operator-key, the node needs no join authorization; write `operator` instead")]
    HasOperatorKey,
    #[error("a join authorization contains the node's URLs: give raft and http in [node] ports other than 0")]
    EphemeralPort,
    #[error(
        "the join authorization is signed by {signer}, which does not act for the operator {operator}: sign this file as typed data, \
         with the operator's account, an admin, or a signer that `eigenshift operator register --join-signer ADDRESS` has appointed"
    )]
    UnauthorizedSigner { signer: Address, operator: Address },
}

/// Name and type of each field that a wallet signs, and its JSON pointer in a [`Join`].
const DOMAIN_FIELDS: [(&str, &str, &str); 4] = [
    ("name", "string", "/name"),
    ("version", "string", "/version"),
    ("chainId", "uint256", "/service/chain_id"),
    ("verifyingContract", "address", "/service/service_manager"),
];
const MESSAGE_FIELDS: [(&str, &str, &str); 10] = [
    ("avs", "string", "/service/avs"),
    ("clusterId", "bytes32", "/cluster_id"),
    ("operator", "address", "/operator"),
    ("raftUrl", "string", "/raft_url"),
    ("httpUrl", "string", "/http_url"),
    ("nodeKey", "bytes32", "/node_key"),
    ("blockNumber", "uint64", "/block/number"),
    ("blockHash", "bytes32", "/block/hash"),
    ("issuer", "uint64", "/issuer"),
    ("challenge", "bytes32", "/challenge"),
];

/// Returns the argument of `eth_signTypedData_v4`, with an additional `signature` field if a signature is given.
pub(crate) fn typed_data(join: &Join, signature: Option<&Bytes>) -> Value {
    let sources = [json!(join), json!({ "name": "EigenShift", "version": "1" })];
    let types = |fields: &[(&str, &str, &str)]| {
        fields.iter().map(|(name, kind, _)| json!({ "name": name, "type": kind })).collect::<Value>()
    };
    let values = |fields: &[(&str, &str, &str)]| {
        fields
            .iter()
            .map(|(name, _, pointer)| (*name, sources.iter().find_map(|source| source.pointer(pointer)).cloned()))
            .collect::<Value>()
    };
    let parts = [
        ("types", json!({ "EIP712Domain": types(&DOMAIN_FIELDS), "Join": types(&MESSAGE_FIELDS) })),
        ("primaryType", json!("Join")),
        ("domain", values(&DOMAIN_FIELDS)),
        ("message", values(&MESSAGE_FIELDS)),
    ];
    parts.into_iter().chain(signature.map(|signature| ("signature", json!(signature)))).collect()
}

fn read(path: &Path) -> Result<(Join, Option<Bytes>), ServiceError> {
    let document: Value = serde_json::from_str(&read_text(path, MAX_FILE_BYTES)?).unwrap_or_default();
    let domain = |name: &str| document.get("domain")?.get(name);
    let message = |name: &str| document.get("message")?.get(name);
    let join = json!({
        "service": { "avs": message("avs"), "chain_id": domain("chainId"), "service_manager": domain("verifyingContract") },
        "cluster_id": message("clusterId"),
        "operator": message("operator"),
        "raft_url": message("raftUrl"),
        "http_url": message("httpUrl"),
        "node_key": message("nodeKey"),
        "block": { "number": message("blockNumber"), "hash": message("blockHash") },
        "issuer": message("issuer"),
        "challenge": message("challenge"),
    });
    let read = serde_json::from_value(json!([join, document.get("signature")]));
    Ok(read
        .map_err(|_| file_error(path, "`eigenshift operator authorize` did not write this file: name another one"))?)
}

fn write(path: &Path, join: &Join, signature: Option<&Bytes>) -> Result<(), ServiceError> {
    let text = format!("{:#}\n", typed_data(join, signature));
    Ok(rewrite(path, text.as_bytes(), Access::Default).map_err(|error| file_io_error(path, &error))?)
}

fn verify_authorization(avs: &AvsConfig, path: &Path, authorization: SignedJoin) -> Result<SignedJoin, ServiceError> {
    let operator = authorization.join.operator;
    if authorization.join.service != avs.service() || Some(operator) != avs.operator {
        let why = "it is for another AVS, chain, service manager or operator: write a new one with `eigenshift operator authorize`";
        return Err(file_error(path, why).into());
    }
    let allows_delegates = avs.registry().has_permission_controller();
    if !authorization.signer().is_some_and(|signer| allows_delegates || signer == operator) {
        return Err(file_error(
            path,
            format!("the signature is not that of {operator} for this file: sign it as typed data, with that account"),
        )
        .into());
    }
    Ok(authorization)
}

/// Checks on chain that the signer of a delegated join authorization acts for the operator.
pub async fn check_signer(env: &Env, avs: &AvsConfig, authorization: &SignedJoin) -> Result<(), ServiceError> {
    let Some(signer) = authorization.delegate() else { return Ok(()) };
    let operator = authorization.join.operator;
    let source = connect_source(env, avs).await?;
    if permissions::may_sign_joins(&source, avs.registry(), avs.service_manager, operator, signer).await? {
        return Ok(());
    }
    Err(AuthorizeError::UnauthorizedSigner { signer, operator }.into())
}

/// Reads the join authorization in `operator-join`. `None` if the file is missing or not yet signed. A delegated one
/// still needs [`check_signer`].
pub fn read_configured(avs: &AvsConfig) -> Result<Option<SignedJoin>, ServiceError> {
    let Some(path) = avs.operator_join.as_deref().filter(|path| path.exists()) else { return Ok(None) };
    let (join, signature) = read(path)?;
    signature.map(|signature| verify_authorization(avs, path, SignedJoin { join, signature })).transpose()
}

/// Writes a new, unsigned join authorization.
pub async fn write_draft(
    node: &NodeConfig,
    avs: &AvsConfig,
    path: &Path,
    is_bootstrap: bool,
) -> Result<Join, ServiceError> {
    if path.exists() {
        // A mistyped path must not overwrite a key file.
        read(path)?;
    }
    let join = draft_join(node, avs, is_bootstrap).await?;
    write(path, &join, None)?;
    Ok(join)
}

/// Returns the message in an existing file, signed or not, unless it has other URLs than the node or is for the other way of starting.
pub fn fitting(node: &NodeConfig, path: &Path, is_bootstrap: bool) -> Result<Option<Join>, ServiceError> {
    if !path.exists() {
        return Ok(None);
    }
    let (join, _) = read(path)?;
    let urls = node.urls();
    let fits = join.raft_url == urls.raft && join.http_url == urls.http && (join.issuer == NodeId(0)) == is_bootstrap;
    Ok(fits.then_some(join))
}

/// Whether an unsigned authorization must be replaced: it is about to expire, or a reorg has removed its block.
pub async fn is_outdated(chain: &dyn Chain, join: &Join) -> Result<bool, ServiceError> {
    let now = chain.head().await?.timestamp;
    // An endpoint that lacks the block may be lagging.
    let Some(header) = chain.header_by_number(join.block.number).await? else { return Ok(false) };
    Ok(header.block != join.block || now.saturating_sub(header.timestamp) > MAX_DRAFT_AGE_SECS)
}

/// Verifies a wallet's signature, and adds it to the file.
pub async fn add_signature(avs: &AvsConfig, path: &Path, signature: &str) -> Result<SignedJoin, ServiceError> {
    // Some devices return 0 or 1 for `v`, or a high `s`. The cluster's ledger (its replicated state machine) accepts only the
    // normalized form.
    let signature =
        signature.trim().parse::<alloy_primitives::Signature>().map_err(|_| AuthorizeError::MalformedSignature)?;
    let signature = signature.normalized_s().as_bytes().into();
    let (join, _) = block_in_place(|| read(path))?;
    let authorization = verify_authorization(avs, path, SignedJoin { join, signature })?;
    check_signer(&Env::real(), avs, &authorization).await?;
    block_in_place(|| write(path, &authorization.join, Some(&authorization.signature)))?;
    Ok(authorization)
}

async fn draft_join(node: &NodeConfig, avs: &AvsConfig, is_bootstrap: bool) -> Result<Join, ServiceError> {
    let operator = avs.operator.ok_or(AuthorizeError::HasOperatorKey)?;
    let urls = node.urls();
    if urls.raft.ends_with(":0") || urls.http.ends_with(":0") {
        return Err(AuthorizeError::EphemeralPort.into());
    }
    let env = Env::real();
    let chain = avs.connect(&avs.rpc, Some(avs.chain_id), &env).await?;
    let members = (!is_bootstrap).then_some(avs.join.as_slice());
    let join = Draft { data_dir: &node.data_dir, service: avs.service(), operator, urls, members }
        .message(&env, &chain)
        .await?;
    if avs.cluster_id.is_some_and(|wanted| wanted != join.cluster_id) {
        return Err(NodeError::OtherCluster(join.cluster_id).into());
    }
    Ok(join)
}
