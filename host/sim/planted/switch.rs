
/// Whether this run has the planted bug with this name. The variable may list several, separated by commas.
#[allow(dead_code, missing_docs, clippy::all, reason = "only copies of the product have this")]
pub(crate) fn planted(bug: &str) -> bool {
    static PLANTED: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("EIGENSHIFT_PLANTED").ok());
    PLANTED.as_deref().is_some_and(|names| names.split(',').any(|name| name == bug))
}
