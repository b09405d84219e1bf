//! Plugin log lines. They go to the operator's log, with the AVS, the callback and the task as fields.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use eigenshift_types::{AvsId, TaskIndex};

use super::bindings::eigenshift::avs::log as wit;
use super::secrets::Redactor;
use super::{CallState, ErrorHint};
use crate::usage::Totals;
pub(crate) use wit::Level;

const MAX_LINES_PER_CALL: u32 = 64;

/// The log of one call.
#[derive(Clone, Default)]
pub(crate) struct Log {
    /// Name of the bundle.
    pub plugin: Arc<str>,
    /// The callback that runs.
    pub export: &'static str,
    pub avs: Option<AvsId>,
    pub task: Option<TaskIndex>,
    /// Whether the call may log. A closed log drops every line.
    pub open: bool,
    pub lines: u32,
    pub redactor: Arc<Redactor>,
    pub totals: Arc<Totals>,
    pub hint: ErrorHint,
}

impl Log {
    /// Returns a second log for the same call, with a separate line count.
    pub(crate) fn with_own_line_limit(&self) -> Self {
        Self { lines: 0, ..self.clone() }
    }

    /// Redacts and writes a line. Drops it if the log is closed or has reached its line limit.
    pub(crate) fn write(&mut self, level: Level, message: &str) {
        if !self.open || self.lines >= MAX_LINES_PER_CALL {
            self.totals.log_lines_dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        self.lines += 1;
        self.totals.log_lines.fetch_add(1, Ordering::Relaxed);
        let message = self.redactor.text(message);
        if matches!(level, Level::Warn | Level::Error) {
            self.hint.set(&message);
        }
        let plugin = &*self.plugin;
        let export = self.export;
        let avs = self.avs.as_ref().map(AvsId::as_str);
        let task = self.task;
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(target: "eigenshift_plugin::guest", plugin, export, avs, task, "{message}")
            };
        }
        match level {
            Level::Trace => line!(trace),
            Level::Debug => line!(debug),
            Level::Info => line!(info),
            Level::Warn => line!(warn),
            Level::Error => line!(error),
        }
    }
}

impl wit::Host for CallState {
    async fn emit(&mut self, level: Level, message: String) -> wasmtime::Result<()> {
        self.count_host_call()?;
        self.log.write(level, &message);
        Ok(())
    }
}
