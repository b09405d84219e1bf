//! Proves that the signed messages belong to a result's payloads and request. The SDKs' task digest needs no plugin.
//! Any other digest is the AVS's own rule, so only its plugin can derive it.

use std::fmt::Display;
use std::path::Path;

use alloy_sol_types::SolValue;
use eigenshift_devkit::author;
use eigenshift_engine::results::{ResultCertificate, TaskResult};
use eigenshift_env::Env;
use eigenshift_plugin::{Grants, Manifest, Plugin, TenantOptions, files};
use eigenshift_service::join::one_line;
use eigenshift_types::avs_base::bind;
use eigenshift_types::logic::{PeerResponse, ProcessError, Task};
use eigenshift_types::{AvsId, B256, Bytes, OperatorId, Service, U256, keccak256};
use tokio::task::block_in_place;

use super::error::ResultFileError;

/// A request is altered once in each of its ABI words.
const WORD_BYTES: usize = 32;

/// Each altered request costs a call of the plugin for each certificate.
const MAX_PROBES: usize = 65_536;

/// The digest that `task_digest` of the SDKs returns.
fn task_digest(result: &TaskResult, payload: &[u8]) -> B256 {
    let signed = (
        U256::from(result.chain_id),
        result.service,
        result.index,
        keccak256(&result.request),
        result.reference_block.hash,
        keccak256(payload),
    );
    keccak256(signed.abi_encode())
}

/// Fails unless each message is the task digest of its payload.
pub(super) fn check_task_digests(result: &TaskResult) -> Result<(), ResultFileError> {
    let mut certificates = result.certificates.iter();
    match certificates.find(|certificate| certificate.message != task_digest(result, &certificate.payload)) {
        Some(certificate) => Err(ResultFileError::NotProven { key: certificate.key.clone() }),
        None => Ok(()),
    }
}

fn unusable(error: impl Display) -> ResultFileError {
    ResultFileError::Plugin(one_line(&error.to_string()))
}

/// Checks each payload as an aggregator does, and that its message depends on the request.
/// Without `manifest`, the component is a release. `avs` is the AVS's id in the operators' configurations, which
/// a digest rarely covers.
pub(super) async fn check(
    env: &Env,
    component: &Path,
    manifest: Option<&Path>,
    avs: Option<&str>,
    result: &TaskResult,
) -> Result<(), ResultFileError> {
    let bundle = block_in_place(|| match manifest {
        Some(manifest) => files::bundle(component, manifest),
        None => files::release(component),
    })?;
    let manifest = Manifest::parse(bundle.manifest()).map_err(unusable)?;
    let host = author::host(env).map_err(unusable)?;
    let folder = tempfile::tempdir().map_err(unusable)?;
    let keyvalue = author::store(env, &manifest, folder.path()).await?;
    let tenant = host.tenant_with(TenantOptions { keyvalue, ..TenantOptions::default() });
    let plugin = host.load_for(&tenant, bundle, &Grants::for_author(&manifest)).await.map_err(unusable)?;
    let avs: AvsId = avs.unwrap_or("avs").parse().map_err(unusable)?;
    let task = Task {
        index: result.index,
        request: result.request.clone(),
        service: Service { avs, chain_id: result.chain_id, service_manager: result.service },
        reference_block: result.reference_block,
        reference_time: result.reference_time,
    };
    if task.request.len().div_ceil(WORD_BYTES).saturating_mul(result.certificates.len()) > MAX_PROBES {
        return Err(ResultFileError::Malformed("its request is too long for this many certificates".to_owned()));
    }
    for certificate in &result.certificates {
        check_payload(&plugin, &task, certificate).await?;
        if certificate.message != task_digest(result, &certificate.payload) {
            check_request(&plugin, &task, certificate).await?;
        }
    }
    Ok(())
}

fn response(certificate: &ResultCertificate) -> PeerResponse {
    PeerResponse { operator_id: OperatorId::default(), payload: certificate.payload.clone(), extension: Bytes::new() }
}

/// For an `AvsBase`, operators bind the plugin's digest to the task's block.
fn is_signed(digest: B256, task: &Task, certificate: &ResultCertificate) -> bool {
    [digest, bind(digest, task.reference_block.hash)].contains(&certificate.message)
}

async fn check_payload(plugin: &Plugin, task: &Task, certificate: &ResultCertificate) -> Result<(), ResultFileError> {
    let why = match plugin.on_leader_process_task_response(task, &response(certificate)).await {
        Ok(derived) if !is_signed(derived.digest, task, certificate) => format!("its message is {}", derived.digest),
        Ok(derived) if derived.task_index != task.index => format!("it is for task {}", derived.task_index),
        Ok(derived) if derived.key != certificate.key => format!("it is for key {}", derived.key),
        Ok(_) => return Ok(()),
        Err(ProcessError::Call(error)) => return Err(unusable(error)),
        Err(rejection) => one_line(&rejection.to_string()),
    };
    Err(ResultFileError::Payload { key: certificate.key.clone(), why })
}

/// Fails if the plugin accepts the certificate for an altered request too, or can decode no altered request.
async fn check_request(plugin: &Plugin, task: &Task, certificate: &ResultCertificate) -> Result<(), ResultFileError> {
    let unproven = || ResultFileError::Request { key: certificate.key.clone() };
    let response = response(certificate);
    let mut is_proven = false;
    for word in 0..task.request.len().div_ceil(WORD_BYTES).max(1) {
        let altered = Task { request: alter(&task.request, word), ..task.clone() };
        match plugin.on_leader_process_task_response(&altered, &response).await {
            Ok(derived) if is_signed(derived.digest, task, certificate) => return Err(unproven()),
            // The SDKs' code for a request that they cannot decode, which says nothing about the digest.
            Err(ProcessError::Rejected { code, .. }) if code == "invalid-task" => {}
            Err(ProcessError::Call(error)) => return Err(unusable(error)),
            _ => is_proven = true,
        }
    }
    if is_proven { Ok(()) } else { Err(unproven()) }
}

/// Flips a bit in one word of the request. It avoids trailing zeros, which may be padding that a decoder ignores.
/// An empty request gets a byte.
fn alter(request: &[u8], word: usize) -> Bytes {
    let mut altered = request.to_vec();
    let Some(bytes) = altered.chunks_mut(WORD_BYTES).nth(word) else { return Bytes::from_static(&[0]) };
    let at = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(bytes.len() - 1);
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1;
    }
    altered.into()
}

#[cfg(test)]
mod tests {
    use eigenshift_plugin::{Host, HostOptions};
    use eigenshift_testing::process::compiled;
    use eigenshift_testing::releases::V0_6;
    use eigenshift_testing::sandbox::fixtures;
    use eigenshift_types::Address;
    use serde_json::{Value, json};

    use super::*;

    /// A result with the SDKs' shared vector.
    fn genuine() -> Value {
        let vector: Value =
            serde_json::from_str(include_str!("../../../../sdk-guest/testdata/task-digest.json")).unwrap();
        let certificate = json!({
            "key": "0x30", "payload": vector["response"], "message": vector["digest"], "digest": B256::ZERO,
            "proof": "0x",
        });
        json!({
            "format": 1, "chain_id": vector["chainId"], "service": vector["serviceManager"], "index": vector["index"],
            "state": "certified", "request": vector["request"], "reference_time": 1,
            "reference_block": { "number": 1, "hash": vector["blockHash"] },
            "registry": { "kind": "middleware", "address": Address::ZERO }, "scheme": "bn254", "quorums": [0],
            "certificates": [certificate],
        })
    }

    #[test]
    fn without_the_plugin_only_an_unaltered_result_is_proven() {
        let check = |file: Value| check_task_digests(&serde_json::from_value(file).unwrap());
        check(genuine()).unwrap();
        for (field, value) in [
            ("/certificates/0/payload", json!("0x0406")),
            ("/request", json!("0x010204")),
            ("/index", json!(6)),
            ("/chain_id", json!(1)),
            ("/service", json!(Address::ZERO)),
            ("/reference_block/hash", json!(B256::ZERO)),
        ] {
            let mut file = genuine();
            *file.pointer_mut(field).unwrap() = value;
            assert_eq!(check(file).unwrap_err().code(), "result-not-proven", "{field}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_plugin_proves_the_request_only_if_its_digest_covers_it() {
        let host = Host::new(HostOptions { cache_dir: Some(compiled()), ..fixtures::options() }, &Env::real()).unwrap();
        let number = U256::from(12);
        for (name, request, verdict) in [
            ("onchain-squares", (7_u32, 1_u32, number).abi_encode(), Ok(())),
            ("incredible-squaring", number.abi_encode(), Err("result-request-not-signed")),
        ] {
            let folder = V0_6.frozen().join("plugins").join(name);
            let bundle = files::bundle(&folder.join("plugin.wasm"), &folder.join("avs.toml")).unwrap();
            let plugin = host.load(bundle, &Grants::all()).await.unwrap();
            let task = Task { request: request.into(), ..fixtures::task() };
            let mut certificate: ResultCertificate =
                serde_json::from_value(genuine()["certificates"][0].clone()).unwrap();
            certificate.payload = (task.index, U256::from(144)).abi_encode().into();
            let derived = plugin.on_leader_process_task_response(&task, &response(&certificate)).await.unwrap();
            certificate.message = derived.digest;
            let checked = check_request(&plugin, &task, &certificate).await;
            assert_eq!(checked.map_err(|error| error.code()), verdict, "{name}");
        }
    }
}
