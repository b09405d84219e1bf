//! Asks the AVS's plugin whether the signed messages belong to a result's payloads. That mapping is the AVS's own rule.

use std::fmt::Display;
use std::path::Path;

use eigenshift_devkit::author;
use eigenshift_engine::results::{ResultCertificate, TaskResult};
use eigenshift_env::Env;
use eigenshift_plugin::{Grants, Manifest, TenantOptions, files};
use eigenshift_service::join::one_line;
use eigenshift_types::logic::{PeerResponse, ProcessError, Task};
use eigenshift_types::{AvsId, Bytes, OperatorId, Service};
use tokio::task::block_in_place;

use super::error::ResultFileError;

fn unusable(error: impl Display) -> ResultFileError {
    ResultFileError::Plugin(one_line(&error.to_string()))
}

/// Checks each payload as an aggregator does. Without `manifest`, the component is a release. `avs` is the AVS's id in the operators'
/// configurations, which a digest rarely covers.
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
    for ResultCertificate { key, payload, message, .. } in &result.certificates {
        let response =
            PeerResponse { operator_id: OperatorId::default(), payload: payload.clone(), extension: Bytes::new() };
        let why = match plugin.on_leader_process_task_response(&task, &response).await {
            Ok(derived) if derived.digest != *message => format!("its message is {}", derived.digest),
            Ok(derived) if derived.task_index != task.index => format!("it is for task {}", derived.task_index),
            Ok(derived) if derived.key != *key => format!("it is for key {}", derived.key),
            Ok(_) => continue,
            Err(ProcessError::Call(error)) => return Err(unusable(error)),
            Err(rejection) => one_line(&rejection.to_string()),
        };
        return Err(ResultFileError::Payload { key: key.clone(), why });
    }
    Ok(())
}
