//! The releases that this checkout must stay compatible with.

use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Major and minor version, which name the release's folder in `testing/releases`.
    pub version: &'static str,
    pub commit: &'static str,
    /// The newest ledger version that the release supports.
    pub ledger_version: u32,
}

pub const V0_1: Release =
    Release { version: "0.1", commit: "0fdcba58cf63618498d1cbb09a2f9cee16b1178a", ledger_version: 2 };
pub const V0_2: Release =
    Release { version: "0.2", commit: "8e179ea41745e0c2d21351cff9f49e18815c2b6d", ledger_version: 3 };
pub const V0_3: Release =
    Release { version: "0.3", commit: "b2b2625a683886a12230e2a7b652cf4905cc9042", ledger_version: 4 };
pub const V0_4: Release =
    Release { version: "0.4", commit: "ac98ccc442f9a9881c01b895db96d93c09892d24", ledger_version: 5 };

/// Oldest first.
pub const RELEASES: [Release; 4] = [V0_1, V0_2, V0_3, V0_4];

/// The release before this checkout.
pub const PREVIOUS: Release = RELEASES[RELEASES.len() - 1];

/// The environment variable in which `cargo xtask` selects the release for tests that run a release's binaries.
pub const RELEASE_VARIABLE: &str = "EIGENSHIFT_RELEASE";
/// The environment variable in which `cargo xtask` passes the folder of that release's binaries.
pub const PROGRAMS_VARIABLE: &str = "EIGENSHIFT_RELEASE_PROGRAMS";

const ADVICE: &str = "this test needs the programs of a release: run `cargo xtask mixed`";

impl Release {
    pub fn named(version: &str) -> Option<Self> {
        RELEASES.into_iter().find(|release| release.version == version)
    }

    /// The release that `cargo xtask mixed` or `cargo xtask freeze` has selected.
    pub fn selected() -> Self {
        let version = std::env::var(RELEASE_VARIABLE).expect(ADVICE);
        Self::named(&version).unwrap_or_else(|| panic!("{RELEASE_VARIABLE}: there is no release {version:?}"))
    }

    /// The folder with the files that the release wrote.
    pub fn frozen(&self) -> PathBuf {
        crate::root().join("testing/releases").join(self.version)
    }
}

/// A program of the [selected](Release::selected) release: `eigenshift`, `member` or `replay`.
pub fn program(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os(PROGRAMS_VARIABLE).expect(ADVICE)).join(name)
}
