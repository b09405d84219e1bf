//! The version of `ruint`, the crate behind `U256`, in a new Rust project.
//!
//! Before 1.20, its checked and saturating shifts miss overflows (RUSTSEC-2026-0220). Every fixed version needs Rust
//! 1.90, while the SDK and `plugins/Cargo.lock` must build with Rust 1.85. So the version depends on the installed compiler.

use std::path::Path;

use eigenshift_build::{RustVersion, Target, cache_folder, rust_version};

use super::error::AuthorError;

const COMPATIBLE_RUST: RustVersion = RustVersion { major: 1, minor: 85 };
const FIXED_RUST: RustVersion = RustVersion { major: 1, minor: 90 };

/// The header of each package in a lock file.
const PACKAGE: &str = "[[package]]\n";
const FIXED_PACKAGES: &str = include_str!("ruint.lock");

/// The lock file alone is not enough: the resolver prefers versions that suit the SDK's `rust-version`, so
/// `cargo update` would downgrade `ruint`. `cfg(any())` is never true: it constrains the version without adding a crate
/// name to the project.
const REQUIREMENT: &str = r#"# Keeps `cargo update` from choosing a ruint with RUSTSEC-2026-0220. To build with Rust 1.85 to 1.89 regardless, delete
# this table, set `rust-version` to 1.85, and run `cargo update ruint`.
[target.'cfg(any())'.dependencies]
ruint = { version = "1.20", default-features = false }

"#;

pub const UNFIXED_NOTE: &str = "note: found no Rust 1.90 for plugins, so the project uses a ruint whose U256 shifts miss \
    overflows (RUSTSEC-2026-0220); with Rust 1.90, run `cargo update ruint --precise 1.21.1`";

const TOO_OLD_ADVICE: &str = "install a newer Rust with rustup, for example by `rustup update`; or, to accept \
    RUSTSEC-2026-0220, delete ruint from Cargo.toml, set `rust-version` to 1.85, and run `cargo update ruint`";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruint {
    /// The version in `plugins/Cargo.lock`.
    Compatible,
    /// The version in `ruint.lock`.
    Fixed,
}

impl Ruint {
    /// Chooses the version for a compiler. An unknown compiler gets the version that builds everywhere.
    pub fn for_compiler(compiler: Option<RustVersion>) -> Self {
        if compiler.is_some_and(|version| version >= FIXED_RUST) { Self::Fixed } else { Self::Compatible }
    }

    /// The project's `rust-version`.
    pub const fn rust_version(self) -> RustVersion {
        match self {
            Self::Compatible => COMPATIBLE_RUST,
            Self::Fixed => FIXED_RUST,
        }
    }

    /// What the project's `Cargo.toml` needs after its dependencies.
    pub const fn requirement(self) -> &'static str {
        match self {
            Self::Compatible => "",
            Self::Fixed => REQUIREMENT,
        }
    }

    /// Puts this version into a lock file that has the compatible one. Cargo sorts the packages at the first build.
    pub fn lock(self, lock: String) -> String {
        if self == Self::Compatible {
            return lock;
        }
        let is_replaced = |package: &str| package.starts_with("name = \"ruint\"\n") && package.contains("\nsource = ");
        let kept = lock.split(PACKAGE).filter(|package| !is_replaced(package));
        kept.chain(FIXED_PACKAGES.split(PACKAGE).skip(1)).collect::<Vec<_>>().join(PACKAGE)
    }
}

/// Returns the version of Rust for a new project in `folder`, which need not exist yet.
pub fn compiler(folder: &Path) -> Option<RustVersion> {
    // A `rust-toolchain.toml` above the project chooses its toolchain.
    let folder = std::path::absolute(folder).ok()?;
    let existing = folder.ancestors().find(|ancestor| ancestor.is_dir())?;
    rust_version(Target::Wasip2, &cache_folder()?, existing)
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
    fn the_fixed_version_needs_a_compiler_that_is_known_to_be_new_enough() {
        for compiler in [None, rust(85), rust(89)] {
            assert_eq!(Ruint::for_compiler(compiler), Ruint::Compatible, "{compiler:?}");
        }
        for compiler in [rust(90), rust(100)] {
            assert_eq!(Ruint::for_compiler(compiler), Ruint::Fixed, "{compiler:?}");
        }
    }

    #[test]
    fn only_an_old_compiler_with_the_fixed_version_is_blamed_for_a_failed_build() {
        let error = compiler_too_old(REQUIREMENT, rust(85)).unwrap();
        assert_eq!(error.code(), "tool-missing");
        for part in ["needs Rust 1.90", "with Rust 1.85", "rustup update", "cargo update ruint"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        for (manifest, compiler) in [(REQUIREMENT, rust(90)), (REQUIREMENT, None), ("", rust(85)), ("[", rust(85))] {
            assert!(compiler_too_old(manifest, compiler).is_none(), "{manifest}, {compiler:?}");
        }
    }
}
