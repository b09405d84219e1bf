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
    /// Whether the guest may go on after a failure of this node.
    allows_fallback: bool,
    /// The last such failure.
    local_failure: Option<CallError>,
    /// Why the host ends the call.
    abort: Option<CallError>,
    caller: Option<Waker>,
}

impl ErrorHint {
    /// `text` must already be redacted.
    pub(crate) fn set(&self, text: &str) {
        text.clone_into(&mut self.0.lock().text);
    }

    pub(crate) fn allow_fallback(&self) {
        self.0.lock().allows_fallback = true;
    }

    /// Records a failure of this node's endpoint, storage or own limits. Unless the guest may fall back, that ends the call: a
    /// guest that saw the error could take it for a fact, and respond with it, store it, or reject the question.
    pub(crate) fn fail_locally(&self, error: CallError) {
        let mut notes = self.0.lock();
        if notes.allows_fallback {
            notes.local_failure = Some(error);
        } else {
            drop(notes);
            self.abort(error);
        }
    }

    /// Blames this node for a call that failed after a local failure. Otherwise a provider's outage could make a plugin
    /// that mishandles the error trap on every operator, and be rolled back, or drop a question as invalid.
    pub(crate) fn blame(&self, error: CallError) -> CallError {
        self.0.lock().local_failure.clone().filter(|_| !error.is_transient()).unwrap_or(error)
    }

    /// Records that the call has exceeded a quota of which it did not have the whole.
    pub(crate) fn fail_on_inherited_quota(&self, quota: &str) {
        self.fail_locally(CallError::Internal(format!("a reused instance had used part of the call's {quota}")));
    }

    pub(crate) fn has_failed_locally(&self) -> bool {
        let notes = self.0.lock();
        notes.abort.is_some() || notes.local_failure.is_some()
    }

    /// Why the host has ended the call, if it has.
    pub(crate) fn aborted(&self) -> Option<CallError> {
        self.0.lock().abort.clone()
    }

    /// Ends the call with `error`, whatever the guest does.
    pub(crate) fn abort(&self, error: CallError) {
        let mut notes = self.0.lock();
        notes.abort.get_or_insert(error);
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
        notes.abort.clone().map_or(Poll::Pending, Poll::Ready)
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
