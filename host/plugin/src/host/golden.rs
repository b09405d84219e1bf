//! Run a bundle's golden tasks: self-tests in the manifest, each with a known result. The host does not load a plugin that fails any of
//! them.

use eigenshift_types::logic::{CallError, Task};
use eigenshift_types::{Address, B256, BlockRef, Service};

use crate::call::AllowedImports;
use crate::error::{GoldenError, LoadError};
use crate::manifest::Golden;
use crate::plugin::Plugin;

/// Name of the AVS that golden tasks belong to. No such AVS exists.
const AVS: &str = "golden";

/// Runs every golden task of a plugin's manifest. The plugin gets no chain access and only the manifest's default
/// configuration, so that the result is deterministic.
pub(super) async fn check(plugin: &Plugin) -> Result<(), LoadError> {
    for (number, golden) in plugin.manifest().golden.iter().enumerate() {
        run(golden, plugin).await.map_err(|why| LoadError::Golden { number, why })?;
    }
    Ok(())
}

async fn run(golden: &Golden, plugin: &Plugin) -> Result<(), GoldenError> {
    let avs = AVS.parse().map_err(|_| CallError::Internal("the name for golden tasks is invalid".to_owned()))?;
    let task = Task {
        index: golden.index,
        request: golden.request.clone(),
        service: Service { avs, chain_id: 0, service_manager: Address::ZERO },
        reference_block: BlockRef { number: 0, hash: B256::ZERO },
        reference_time: 0,
    };
    let responses = plugin.run_task(&task, AllowedImports::ManifestConfig).await?;
    let items = plugin.on_submit_task_to_leader(&task, &responses).await?;
    if items.iter().any(|item| item.digest == golden.digest) {
        return Ok(());
    }
    Err(GoldenError::Digest { expected: golden.digest, found: items.len() })
}
