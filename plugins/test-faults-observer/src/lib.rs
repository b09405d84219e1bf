//! The plugin `test-faults` with observations.
//!
//! This is a separate component, because the host never calls `on-task-request` of one that exports `observer`.

use test_faults::TestFaults;

eigenshift_guest::__export_one!(Observe, TestFaults);
