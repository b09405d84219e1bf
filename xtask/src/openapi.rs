//! Check the listeners of a real node against their OpenAPI documents, with schemathesis.

use anyhow::Result;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::Workspace;

use crate::suite::{Group, Options, Suite};

/// The step `openapi`.
pub fn stage(workspace: &Workspace) -> Result<()> {
    let source = workspace.root.join("xtask/openapi");
    let folder = packages::python(workspace, &source, "schemathesis", "schemathesis (checks the HTTP API)")?;
    let variables = vec![("EIGENSHIFT_SCHEMATHESIS", folder.join("bin/python3"))];
    Suite::build(workspace)?.run_group(Group::OpenApi, |_| true, &Options { variables, serial: false })
}
