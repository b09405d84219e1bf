//! Use a generated project with Foundry: test its contract, change it, and get new bindings.

use anyhow::Result;
use eigenshift_testing::setup::workspace::Workspace;

use super::run_script_in;
use crate::suite::Suite;

/// Needs the function `forge`.
const SCRIPT: &str = r#"
eigenshift plugin new my-avs --lang js --template onchain
cd my-avs
# Without Node.js, a build ends right after the bindings.
build_says() {
    env PATH=/nonexistent "$(command -v eigenshift)" plugin build > output.log 2>&1 || true
    grep "$1" output.log || { cat output.log; exit 1; }
}
sed -i 's/\bsquare\b/product/g' contracts/Squares.sol contracts/test/Squares.t.sol
build_says artifact-stale
forge test
build_says 'regenerated src/bindings.ts'
grep product src/bindings.ts
"#;

/// Uses no port, so it may run beside other walkthroughs.
pub fn follow(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let forge = crate::forge::command(workspace, &workspace.root)?;
    let variables: String = forge
        .get_envs()
        .filter_map(|(name, value)| Some(format!("{}='{}' ", name.display(), value?.display())))
        .collect();
    let script = format!("forge() {{ {variables}'{}' \"$@\"; }}{SCRIPT}", forge.get_program().display());
    run_script_in(workspace, "foundry", "a generated project with Foundry", &script).map(drop)
}
