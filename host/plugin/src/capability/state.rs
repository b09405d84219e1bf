//! The per-call state that the host's import implementations operate on.

use std::sync::Arc;

use eigenshift_state::Draft;
use wasmtime::component::{Resource, ResourceTable};

use super::gate::Gate;
use super::log::Log;
use super::wasi::{CallContext, WasiState};
use super::{chain, config, http, keyvalue, secrets};
use crate::limits::MAX_HOST_CALLS;
use crate::locations::Sources;
use crate::sandbox::memory::MemoryLimiter;
use crate::usage::Totals;

/// Maximum number of resource handles that a call may hold at once, of all kinds together.
pub(super) const MAX_HANDLES: usize = 256;
/// What one handle costs the host at worst: an HTTP request with the largest headers, strings and buffered body.
pub(super) const HANDLE_BYTES: u64 = 160 << 10;

/// The guest exceeded the limit on host calls per plugin call.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("more than {MAX_HOST_CALLS} host calls")]
pub(crate) struct TooManyHostCalls;

/// What a call may use. The default grants nothing.
#[derive(Clone, Default)]
pub(crate) struct CallSetup {
    pub gate: Option<Arc<Gate>>,
    pub memory: MemoryLimiter,
    pub log: Log,
    pub chain: chain::Access,
    pub config: config::Access,
    pub keyvalue: keyvalue::Access,
    pub secrets: secrets::Access,
    pub draft: Option<Draft>,
    /// `None` for a component that does not import WASI.
    pub wasi: Option<(CallContext, Option<http::Access>)>,
    pub totals: Arc<Totals>,
    pub sources: Option<Arc<dyn Sources>>,
}

impl CallSetup {
    /// Prepares the retry of a failed attempt. Key-value operations and HTTP requests count across both attempts, so
    /// running out of them is then this node's failure. Fuel, host calls and chain reads are reset, because the result
    /// must match that of operators that needed only one attempt.
    pub(crate) fn for_retry(mut self, failed: &CallState) -> Self {
        self.keyvalue = failed.keyvalue.for_retry();
        if let (Some((_, Some(http))), Some(wasi)) = (&mut self.wasi, &failed.wasi) {
            http.sent = wasi.hooks.sent();
        }
        self
    }
}

/// The state of one call. It is dropped with its instance, unless the bundle reuses instances.
pub(crate) struct CallState {
    /// `None` between calls.
    pub gate: Option<Arc<Gate>>,
    pub memory: MemoryLimiter,
    pub log: Log,
    pub chain: chain::Access,
    pub config: config::Access,
    pub keyvalue: keyvalue::Access,
    pub secrets: secrets::Access,
    /// The shared map, during a step.
    pub draft: Option<Draft>,
    /// `None` for a component that does not import WASI.
    pub wasi: Option<Box<WasiState>>,
    /// The resources behind the guest's handles.
    pub table: ResourceTable,
    /// The plugin's totals. Usage is added immediately, so that calls that time out are included.
    pub totals: Arc<Totals>,
    /// Maps a trap to its source location.
    pub sources: Option<Arc<dyn Sources>>,
    host_calls: u32,
}

impl CallState {
    pub(crate) fn new(setup: CallSetup) -> Self {
        let CallSetup { gate, memory, log, chain, config, keyvalue, secrets, draft, wasi, totals, sources } = setup;
        let wasi = wasi.map(|(context, http)| {
            let hooks = http::Hooks::new(http, log.hint.clone());
            Box::new(WasiState::new(context, log.with_own_line_limit(), hooks))
        });
        let mut table = ResourceTable::new();
        table.set_max_capacity(MAX_HANDLES);
        Self { gate, memory, log, chain, config, keyvalue, secrets, draft, wasi, table, totals, sources, host_calls: 0 }
    }

    /// Starts another call in the same instance. The guest keeps its memory and its handles.
    pub(crate) fn start_next_call(&mut self, setup: CallSetup) {
        let mut next = Self::new(setup);
        next.memory = self.memory.clone();
        next.memory.is_reused = true;
        next.table = std::mem::take(&mut self.table);
        next.wasi = match (self.wasi.take(), next.wasi.take()) {
            (Some(mut own), Some(new)) => {
                own.start_next_call(*new);
                Some(own)
            }
            (_, new) => new,
        };
        *self = next;
    }

    /// Ends a call whose instance may be reused, and revokes all its capabilities. Returns false if the instance must
    /// not be reused, because an HTTP response may still arrive, or because the guest may remember a refused growth or a
    /// failure of this node.
    pub(crate) fn end(&mut self) -> bool {
        if self.memory.refused || self.log.hint.has_failed_locally() {
            return false;
        }
        self.gate = None;
        self.chain = chain::Access::default();
        self.config = config::Access::default();
        self.keyvalue = keyvalue::Access::default();
        self.secrets = secrets::Access::default();
        self.wasi.as_mut().is_none_or(|wasi| wasi.end())
    }

    /// Returns `None` if the guest holds too many handles.
    pub(super) fn push_handle<T: Send + 'static>(&mut self, resource: T) -> Option<Resource<T>> {
        let handle = self.table.push(resource).ok();
        if handle.is_none() && self.memory.is_reused {
            self.log.hint.fail_on_inherited_quota("handles");
        }
        handle
    }

    pub(crate) fn handle_bytes(&mut self) -> u64 {
        self.table.iter_mut().count() as u64 * HANDLE_BYTES
    }

    pub(crate) fn host_calls(&self) -> u32 {
        self.host_calls
    }

    /// Counts a host call towards [`MAX_HOST_CALLS`]. An error ends the guest's call.
    pub(crate) fn count_host_call(&mut self) -> wasmtime::Result<()> {
        self.host_calls = self.host_calls.saturating_add(1);
        if self.host_calls > MAX_HOST_CALLS { Err(TooManyHostCalls.into()) } else { Ok(()) }
    }
}
