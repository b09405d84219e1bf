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
export PYTHONDONTWRITEBYTECODE=1
for variant in $templates source-chains; do
    name=${variant/,/-}
    template=${variant/source-chains/plain}
    eigenshift plugin new "js-$name" --lang js --template "$template"
    cd "js-$name"
    if [ "$variant" = source-chains ]; then cp "$source_chains/wit/world.wit" wit; cp "$source_chains/src/plugin.ts" src; fi
    ln -s "$build_js/node_modules" .
    npm run types
    npm run compile
    npm test
    # The projects are in a folder that git ignores, and the linters would skip it.
    git init --quiet
    "$lint_js/node_modules/.bin/oxlint" --deny-warnings src test
    cd ..

    eigenshift plugin new "python-$name" --lang python --template "$template"
    cd "python-$name"
    if [ "$variant" = source-chains ]; then cp "$source_chains/wit/world.wit" wit; cp "$source_chains/src/plugin.py" src; fi
    # `fetch.py` needs `wasi:http`, which the plain template's world lacks. The other templates check it.
    if [ "$template" = plain ]; then rm src/fetch.py; fi
    "$build_python/bin/python3" "$build_python/bin/componentize-py" -d wit -w avs-plugin bindings types
    "$build_python/bin/python3" -m unittest discover -s test
    "$lint_python/bin/ruff" check --no-cache --no-respect-gitignore --config "$settings/ruff.toml" src test
    cp "$settings/pyrightconfig.json" .
    "$lint_js/node_modules/.bin/pyright" --warnings
    cd ..
done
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
