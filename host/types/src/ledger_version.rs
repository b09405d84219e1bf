//! The ledger versions under which this release works. `eigenshift_ledger::Rules` says what each one changes.

/// The ledger version of new clusters, unless their settings select an older version.
pub const LEDGER_VERSION: u32 = 8;

/// On an older ledger, a node only raises the version.
pub const FIRST_RUNNABLE_VERSION: u32 = 7;

/// Whether a node works under this version. See [`FIRST_RUNNABLE_VERSION`].
#[must_use]
pub const fn is_runnable(version: u32) -> bool {
    version >= FIRST_RUNNABLE_VERSION
}

/// Whether this release has the rules of a version.
#[must_use]
pub const fn is_known(version: u32) -> bool {
    version <= LEDGER_VERSION
}
