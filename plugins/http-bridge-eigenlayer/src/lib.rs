//! The plugin `http-bridge` for an AVS on EigenLayer: it creates tasks from the task manager's events, and submits the
//! answers to the task manager.
//!
//! This is a separate component, because the host submits results on chain whenever a component exports
//! `task-submission`. The code is in `http-bridge`, which also exports the callbacks that handle a task.

use http_bridge::HttpBridge;

eigenshift_guest::__export_one!(TaskSource, HttpBridge);
eigenshift_guest::__export_one!(TaskSubmission, HttpBridge);
