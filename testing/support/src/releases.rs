//! The releases whose stored data this checkout must open. Programs must keep working only from the previous one.
//! Every per-release test follows from the list in this file.

use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Major and minor version, which name the release's folder in `testing/releases`.
    pub version: &'static str,
    pub commit: &'static str,
    /// The newest ledger version that the release supports.
    pub ledger_version: u32,
}

/// Declares a constant for each release, `RELEASES` and `test_each_release!`. `$d` stands for the dollar sign of the inner macro.
macro_rules! declare {
    ($d:tt $($name:ident, $test:ident: $version:literal, $commit:literal, ledger $ledger:literal;)*) => {
        $(pub const $name: Release = Release { version: $version, commit: $commit, ledger_version: $ledger };)*

        /// Oldest first.
        pub const RELEASES: [Release; [$($name),*].len()] = [$($name),*];

        /// `test_each_release!(V0_3.., check)` declares a test for each release from 0.3 on, such as `check::release_0_4`, which calls
        /// `fn check(Release)`.
        #[macro_export]
        macro_rules! test_each_release {
            ($d first:ident.., $d check:ident) => {
                mod $d check {
                    $crate::test_each_release!(@from $d first, $d check, $($name $test)*);
                }
            };
            // The first of the remaining releases is the wanted one.
            $((@from $name, $d check:ident, $name $d($d rest:ident)*) => {
                $crate::test_each_release!(@all $d check, $name $d($d rest)*);
            };)*
            (@from $d first:ident, $d check:ident, $d older:ident $d its_test:ident $d($d rest:ident)*) => {
                $crate::test_each_release!(@from $d first, $d check, $d($d rest)*);
            };
            (@all $d check:ident, $d($d release:ident $d function:ident)*) => {
                $d(#[test]
                fn $d function() {
                    super::$d check($crate::releases::$d release);
                })*
            };
        }
    };
}

declare! { $
    V0_1, release_0_1: "0.1", "0fdcba58cf63618498d1cbb09a2f9cee16b1178a", ledger 2;
    V0_2, release_0_2: "0.2", "8e179ea41745e0c2d21351cff9f49e18815c2b6d", ledger 3;
    V0_3, release_0_3: "0.3", "b2b2625a683886a12230e2a7b652cf4905cc9042", ledger 4;
    V0_4, release_0_4: "0.4", "ac98ccc442f9a9881c01b895db96d93c09892d24", ledger 5;
    V0_5, release_0_5: "0.5", "4cf98f44ff3e74848baa28baeda9ec48f2994b7b", ledger 6;
    V0_6, release_0_6: "0.6", "76e0a29d95a05b77644bb5478cab6e1776365afc", ledger 7;
}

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

    /// This release and all later ones, oldest first.
    pub fn and_later(self) -> impl Iterator<Item = Self> {
        RELEASES.into_iter().skip_while(move |release| *release != self)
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
