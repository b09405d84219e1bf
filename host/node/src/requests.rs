//! Detects requests that the active plugin cannot decode, before they become tasks.

use std::sync::{Arc, Weak};

use eigenshift_engine::logic::wasm::WasmCallbacks;
use eigenshift_engine::{AvsHandle, Callbacks};
use eigenshift_types::logic::{CallError, PeerResponse, ProcessError};
use eigenshift_types::{AvsId, Bytes, OperatorId};
use parking_lot::Mutex;

/// The plugin versions that this node has loaded. The references are weak: the engine owns them.
#[derive(Default)]
pub(crate) struct LoadedPlugins(Mutex<Vec<(AvsId, Weak<WasmCallbacks>)>>);

impl LoadedPlugins {
    pub fn add(&self, avs: &AvsId, logic: &Arc<WasmCallbacks>) {
        let mut loaded = self.0.lock();
        loaded.retain(|(_, logic)| logic.strong_count() > 0);
        loaded.push((avs.clone(), Arc::downgrade(logic)));
    }

    /// Returns why the plugin cannot decode a request. The schema is only descriptive text, so the plugin must decide. The check calls the
    /// plugin's `on-leader-process-task-response` with an empty response. That callback is deterministic, so if it rejects the task as
    /// invalid, it would reject every response to that task.
    pub async fn refusal(&self, avs: &AvsHandle, request: &Bytes) -> Option<CallError> {
        let service = avs.service();
        let active = avs.read(|state| state.bundle);
        let upgrade_if_same_avs =
            |(id, logic): &(AvsId, Weak<WasmCallbacks>)| logic.upgrade().filter(|_| *id == service.avs);
        let logic =
            self.0.lock().iter().filter_map(upgrade_if_same_avs).find(|logic| logic.bundle_digest() == active)?;
        let schema = logic.schema().filter(|schema| schema.starts_with('(') && logic.source().is_none())?;
        let types = schema.split_once("->")?.0.trim();
        let task = avs.next_task(request.clone());
        let empty = PeerResponse { operator_id: OperatorId::default(), payload: Bytes::new(), extension: Bytes::new() };
        match logic.on_leader_process_task_response(&task, &empty).await {
            Err(ProcessError::Rejected { code, message }) if code == "invalid-task" => {
                Some(CallError::InvalidTask(format!("{message}; send the ABI encoding of {types}")))
            }
            _ => None,
        }
    }
}
