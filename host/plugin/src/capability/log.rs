//! Plugin log lines. They go to the operator's log, with the AVS, the callback and the task as fields.
//!
//! They stay on the node: a line may describe the operator's account with a service. Only the report of a panic enters a trap's error.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use eigenshift_types::{AvsId, TaskIndex};

use super::bindings::eigenshift::avs::log as wit;
use super::secrets::Redactor;
use super::{CallState, ErrorHint};
use crate::budget::Account;
use crate::usage::Totals;
pub(crate) use wit::Level;

const MAX_LINES_PER_CALL: u32 = 64;
/// Charged for a line's time, level and fields.
const LINE_OVERHEAD_BYTES: u64 = 200;
/// How the SDKs for Rust and TypeScript begin the line that they log before they trap.
const PANIC_PREFIXES: [&str; 2] = ["panicked at ", "panicked: "];

/// The `tracing` target of the lines that plugins log.
pub const LOG_TARGET: &str = "eigenshift_plugin::guest";

/// The log of one call.
#[derive(Clone, Default)]
pub(crate) struct Log {
    /// Name of the bundle.
    pub plugin: Arc<str>,
    /// The callback that runs.
    pub export: &'static str,
    pub avs: Option<AvsId>,
    pub task: Option<TaskIndex>,
    /// Pays for the lines. `None` if the call may not log.
    pub account: Option<Arc<Account>>,
    /// The last panic that the guest has reported, redacted.
    pub panic: Option<String>,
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

    /// Returns the redacted line, if the call's limit and the AVS's budget allow it.
    fn admit(&mut self, level: Level, message: &str) -> Option<String> {
        let account = self.account.as_ref().filter(|_| self.lines < MAX_LINES_PER_CALL)?;
        self.lines += 1;
        let message = self.redactor.text(message);
        let is_hidden = matches!(level, Level::Trace | Level::Debug)
            && !tracing::event_enabled!(target: LOG_TARGET, tracing::Level::DEBUG);
        (is_hidden || account.charge_log(LINE_OVERHEAD_BYTES + message.len() as u64)).then_some(message)
    }

    pub(crate) fn write(&mut self, level: Level, message: &str) {
        let Some(message) = self.admit(level, message) else {
            self.totals.log_lines_dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        self.totals.log_lines.fetch_add(1, Ordering::Relaxed);
        let plugin = &*self.plugin;
        let export = self.export;
        let avs = self.avs.as_ref().map(AvsId::as_str);
        let task = self.task;
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(target: LOG_TARGET, plugin, export, avs, task, "{message}")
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
        if level == Level::Error && PANIC_PREFIXES.iter().any(|prefix| message.starts_with(prefix)) {
            self.log.panic = Some(self.log.redactor.text(&message));
        }
        self.log.write(level, &message);
        Ok(())
    }
}
