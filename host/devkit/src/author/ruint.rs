//! The version of `ruint`, the crate behind `U256`, in a new Rust project.
//!
//! Before 1.20, its checked and saturating shifts miss overflows (RUSTSEC-2026-0220). Every fixed version needs Rust
//! 1.90, while the SDK and `plugins/Cargo.lock` must build with Rust 1.85. So new projects get another version than
//! that lock file.

use eigenshift_build::RustVersion;

use super::error::AuthorError;

/// The `rust-version` of a new project.
pub const FIXED_RUST: RustVersion = RustVersion { major: 1, minor: 90 };

/// The header of each package in a lock file.
const PACKAGE: &str = "[[package]]\n";
const FIXED_PACKAGES: &str = include_str!("ruint.lock");

/// The lock file alone is not enough: the resolver prefers versions that suit the SDK's `rust-version`, so
/// `cargo update` would downgrade `ruint`. `cfg(any())` is never true: it constrains the version without adding a crate
/// name to the project.
pub const REQUIREMENT: &str = r#"# Keeps `cargo update` from choosing a ruint with RUSTSEC-2026-0220.
[target.'cfg(any())'.dependencies]
ruint = { version = "1.20", default-features = false }

"#;

const TOO_OLD_ADVICE: &str = "install a newer Rust with rustup, for example by `rustup update`";

/// Puts the fixed version into a copy of `plugins/Cargo.lock`. Cargo sorts the packages at the first build.
pub fn lock(lock: &str) -> String {
    let is_replaced = |package: &str| package.starts_with("name = \"ruint\"\n") && package.contains("\nsource = ");
    let kept = lock.split(PACKAGE).filter(|package| !is_replaced(package));
    kept.chain(FIXED_PACKAGES.split(PACKAGE).skip(1)).collect::<Vec<_>>().join(PACKAGE)
}

/// Explains a failed build, if the project's `Cargo.toml` requires the fixed version and the compiler is too old for it.
pub fn compiler_too_old(manifest: &str, compiler: Option<RustVersion>) -> Option<AuthorError> {
    let compiler = compiler.filter(|version| *version < FIXED_RUST)?;
    let manifest: toml::Table = manifest.parse().ok()?;
    manifest.get("target")?.get("cfg(any())")?.get("dependencies")?.get("ruint")?;
    let what =
        format!("the project's ruint needs Rust {FIXED_RUST}, but this machine builds plugins with Rust {compiler}");
    Some(AuthorError::Tool { what, advice: TOO_OLD_ADVICE })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rust(minor: u32) -> Option<RustVersion> {
        Some(RustVersion { major: 1, minor })
    }

    #[test]
    fn only_an_old_compiler_with_the_fixed_version_is_blamed_for_a_failed_build() {
        let error = compiler_too_old(REQUIREMENT, rust(85)).unwrap();
        assert_eq!(error.code(), "tool-missing");
        for part in ["needs Rust 1.90", "with Rust 1.85", "rustup update"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        for (manifest, compiler) in [(REQUIREMENT, rust(90)), (REQUIREMENT, None), ("", rust(85)), ("[", rust(85))] {
            assert!(compiler_too_old(manifest, compiler).is_none(), "{manifest}, {compiler:?}");
        }
    }
}
