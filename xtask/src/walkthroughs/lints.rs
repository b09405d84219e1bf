//! Lint, type-check and unit-test each template in TypeScript and Python, and the plugin in `testing/source-chains`.
//!
//! Templates share files, so only a generated project is complete. No component is built: the stage `templates` does that.

use anyhow::Result;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::Workspace;

use super::run_script_in;
use super::templates::TEMPLATES;
use crate::suite::Suite;

/// Needs the variables `templates`, `settings`, `source_chains`, `build_js`, `build_python`, `lint_js` and `lint_python`.
const SCRIPT: &str = r#"
mkdir python
(cd python; source "$settings/python.sh")
mkdir typescript
(cd typescript; source "$settings/typescript.sh")
"#;

/// Uses no port, so it may run beside other walkthroughs.
pub fn stage(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let settings = workspace.root.join("xtask/lint");
    let js = workspace.plugin("incredible-squaring-js");
    let python = workspace.plugin("incredible-squaring-py");
    // The first two are the cache folders that the stage `languages` fills.
    let folders = [
        ("build_js", packages::npm(workspace, &js, "javascript", "jco and TypeScript")?),
        ("build_python", packages::python(workspace, &python, "python", "componentize-py")?),
        ("lint_js", packages::npm(workspace, &settings, "lint-js", "oxlint and pyright (linters)")?),
        ("lint_python", packages::python(workspace, &settings, "lint-python", "ruff (a linter)")?),
        ("settings", settings),
        ("source_chains", workspace.root.join("testing/source-chains")),
    ];
    let variables = folders.map(|(name, folder)| format!("{name}='{}'\n", folder.display())).concat();
    let what = "the templates in TypeScript and Python";
    println!("linting {what}");
    let script = format!("{variables}templates='{}'{SCRIPT}", TEMPLATES.join(" "));
    run_script_in(workspace, "lints", what, &script).map(drop)
}
