//! Context that the host adds to the error of a failed call.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use eigenshift_types::logic::CallError;
use parking_lot::Mutex;

use super::secrets::Redactor;
use crate::manifest::Import;
use crate::text::{MAX_TEXT_BYTES, clean};

/// The last denied access or failed chain read in a call. Clones share the text. It becomes public, like the call's error.
///
/// Without this hint, users would not learn why a call failed: plugins often discard the host's error.
#[derive(Clone, Default)]
pub(crate) struct ErrorHint(Arc<Mutex<Notes>>);

#[derive(Default)]
struct Notes {
    text: String,
    /// Why a source chain could not be read in this call.
    unavailable_source: Option<String>,
    /// Why the host ends the call.
    abort: Option<CallError>,
    caller: Option<Waker>,
}

impl ErrorHint {
    /// `text` must already be redacted.
    pub(crate) fn set(&self, text: &str) {
        text.clone_into(&mut self.0.lock().text);
    }

    /// Records that this node could not read a source chain. `why` must already be cleaned.
    pub(crate) fn set_source_unavailable(&self, why: String) {
        self.0.lock().unavailable_source = Some(why);
    }

    /// Blames this node for a call that failed after a source chain was unavailable. Otherwise a halted source chain could make a plugin
    /// that mishandles the error trap on every operator, and be rolled back, or drop a question as invalid.
    pub(crate) fn blame(&self, error: CallError) -> CallError {
        let why = self.0.lock().unavailable_source.clone();
        match why {
            Some(why) if !error.is_transient() => CallError::Unavailable(why),
            _ => error,
        }
    }

    /// Ends the call with `error`, whatever the guest does.
    pub(crate) fn abort(&self, error: CallError) {
        let mut notes = self.0.lock();
        notes.abort = Some(error);
        let caller = notes.caller.take();
        drop(notes);
        if let Some(caller) = caller {
            caller.wake();
        }
    }

    /// Waits for [`ErrorHint::abort`].
    pub(crate) fn poll_abort(&self, context: &Context<'_>) -> Poll<CallError> {
        let mut notes = self.0.lock();
        notes.caller = Some(context.waker().clone());
        notes.abort.take().map_or(Poll::Pending, Poll::Ready)
    }

    /// Records that the plugin used an import that it may not use.
    pub(crate) fn set_denied(&self, import: Import) {
        self.set(&format!(
            "the plugin used `{import}`, which avs.toml does not list, or which this callback may not use"
        ));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().text.is_empty()
    }

    /// Appends the hint to a call's error message.
    pub(crate) fn explain(&self, why: String) -> String {
        let notes = self.0.lock();
        let hint = &notes.text;
        if hint.is_empty() || why.contains(hint.as_str()) {
            return why;
        }
        clean(&format!("{why}; earlier in this call: {hint}"), MAX_TEXT_BYTES)
    }
}

/// Formats a plugin's error: redacts secrets and appends the call's hint.
pub(crate) struct ErrorFormatter<'a> {
    pub redactor: &'a Redactor,
    pub hint: ErrorHint,
}

impl ErrorFormatter<'_> {
    pub(crate) fn text(&self, why: &str) -> String {
        self.hint.explain(self.redactor.text(why))
    }
}
