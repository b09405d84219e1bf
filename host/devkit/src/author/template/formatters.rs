//! Settings that keep formatters away from vendored files, where `eigenshift plugin update` would take their work for edits.
//!
//! Most formatters use the settings nearest to a file. Those settings are vendored too, so updates bring them, and the author's own
//! stay free. Go and Foundry need none: the Go SDK is formatted with gofmt, which has no options, and `forge fmt` skips `lib`.

use super::{Files, Language, SDK_FOLDER};

/// `ignore` would need a nightly rustfmt.
const RUSTFMT: &str = "# Vendored files stay as they are.\ndisable_all_formatting = true\n";

const RUFF: &str = "# Vendored files stay as they are.\n[format]\nexclude = [\"*\"]\n\n[lint]\nexclude = [\"*\"]\n";

/// Prettier reads `.prettierignore` only in the working directory. Its parser for JSON would not ask for the pragma.
const PRETTIER: &str = "# Vendored files stay as they are.\nrequirePragma: true\nparser: babel\n";

const BLACK: &str = "[tool.black]\n# The vendored SDK stays as it is.\nforce-exclude = '^/eigenshift/'\n";

/// Returns the path and text of a file that belongs to the author. Black reads settings only in the project's root.
pub const fn root_settings(language: Language) -> Option<(&'static str, &'static str)> {
    match language {
        Language::Python => Some(("pyproject.toml", BLACK)),
        Language::Rust | Language::Js | Language::Go => None,
    }
}

/// Prettier also formats Markdown, and Solidity with a plugin, so any project may use it.
pub(super) fn exclude_from_prettier(files: &mut Files, folder: &str) {
    files.add(&format!("{folder}/.prettierrc"), PRETTIER);
}

pub(super) fn exclude_sdk(files: &mut Files, language: Language) {
    exclude_from_prettier(files, SDK_FOLDER);
    if matches!(language, Language::Js | Language::Python) {
        exclude_from_prettier(files, "wit/deps");
    }
    match language {
        Language::Rust => files.add(&format!("{SDK_FOLDER}/rustfmt.toml"), RUSTFMT),
        Language::Python => files.add(&format!("{SDK_FOLDER}/ruff.toml"), RUFF),
        Language::Js | Language::Go => {}
    }
    files.add_all(root_settings(language));
}
