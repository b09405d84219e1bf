//! Context that the host adds to the error of a failed call.

use std::sync::Arc;

use parking_lot::Mutex;

use super::secrets::Redactor;
use crate::manifest::Import;
use crate::text::{MAX_TEXT_BYTES, clean};

/// The last denied access or failed chain read in a call, or the last warning or error that the plugin logged. Clones share the text.
///
/// Without this hint, users would not learn why a call failed: plugins often discard the host's error, and a panic message only reaches the
/// log.
#[derive(Clone, Default)]
pub(crate) struct ErrorHint(Arc<Mutex<String>>);

impl ErrorHint {
    /// `text` must already be redacted.
    pub(crate) fn set(&self, text: &str) {
        text.clone_into(&mut self.0.lock());
    }

    /// Records that the plugin used an import that it may not use.
    pub(crate) fn set_denied(&self, import: Import) {
        self.set(&format!(
            "the plugin used `{import}`, which avs.toml does not list, or which this callback may not use"
        ));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Appends the hint to a call's error message.
    pub(crate) fn explain(&self, why: String) -> String {
        let hint = self.0.lock();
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
