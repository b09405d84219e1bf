//! Lint and test the Solidity library, and the contracts that inherit `AvsBase`.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{chain_tools, eigenlayer, optimism_contract, packages};

/// The library's sources that follow forge's format and lints.
const LINTED: [&str; 24] = [
    "contracts/avs/AvsBase.sol",
    "contracts/avs/AvsMirror.sol",
    "contracts/avs/Fees.sol",
    "contracts/avs/ReceiptMeter.sol",
    "contracts/avs/SharedState.sol",
    "contracts/interfaces/IAvsConsumer.sol",
    "contracts/interfaces/IHomeChecker.sol",
    "contracts/launch",
    "contracts/libraries/PackedStakes.sol",
    "contracts/registries/Announcer.sol",
    "contracts/registries/FollowerRegistry.sol",
    "contracts/registries/IEigenLayerCore.sol",
    "contracts/registries/RegistryCopy.sol",
    "contracts/registries/Snapshots.sol",
    "contracts/registries/StakeRegistry.sol",
    "contracts/registries/UpkeepRefunds.sol",
    "contracts/test",
    "contracts/testing",
    "host/eigenlayer/contracts/LocalBridge.sol",
    "testing/support/contracts/CountingMirror.sol",
    "testing/support/contracts/LoggedSquares.sol",
    "testing/support/contracts/PaidEcho.sol",
    "testing/support/contracts/PaidSquares.sol",
    "testing/support/contracts/ScatterToken.sol",
];

/// The contracts of plugin projects. Each folder has its tests in `test`.
const PROJECTS: [&str; 9] = [
    "examples/price-mirror/contracts",
    "plugins/classifier/contracts",
    "plugins/flights/rust/contracts",
    "plugins/points/contracts",
    "plugins/templates/keeper/rust/contracts",
    "plugins/templates/paid/contracts",
    "plugins/templates/scores/rust/contracts",
    "plugins/templates/squares/rust/contracts",
    "plugins/templates/weather/rust/contracts",
];

/// Returns a command that runs forge in `folder` with npm's solc, so that forge downloads no compiler.
pub fn command(workspace: &Workspace, folder: &Path) -> Result<Command> {
    let source = workspace.root.join("xtask/forge");
    let installed = packages::npm(workspace, &source, "forge", "forge (the contracts' test runner)")?;
    let mut forge = workspace.child(installed.join("node_modules/@foundry-rs/forge-linux-amd64/bin/forge"), folder);
    forge.env("NODE_PATH", chain_tools::install(workspace)?.modules);
    forge.env("FOUNDRY_SOLC", source.join("solc.js")).env("FOUNDRY_OFFLINE", "true");
    Ok(forge)
}

pub fn stage(workspace: &Workspace) -> Result<()> {
    // Not in foundry.toml, whose remappings reach the projects that use this repository as a library.
    let modules = chain_tools::install(workspace)?.modules;
    let remapping = format!("@openzeppelin/contracts/={}/@openzeppelin/contracts/", modules.display());
    // foundry.toml lets the tests read only these paths.
    let optimism = workspace.root.join("target/forge/optimism");
    std::fs::create_dir_all(&optimism)?;
    for name in ["OptimismPortal2", "Proxy", "SystemConfig"] {
        std::fs::copy(optimism_contract(name), optimism.join(format!("{name}.json")))?;
    }
    std::fs::copy(eigenlayer::contracts(workspace)?, workspace.root.join("target/forge/eigenlayer.json"))?;
    let forge = || -> Result<Command> {
        let mut forge = command(workspace, &workspace.root)?;
        forge.env("FOUNDRY_REMAPPINGS", &remapping);
        Ok(forge)
    };
    workspace::run(forge()?.args(["fmt", "--check"]).args(LINTED).args(PROJECTS), "forge fmt")?;
    let test = |folder: &str, optimizer: &str| -> Result<()> {
        let settings = [("FOUNDRY_SRC", folder), ("FOUNDRY_TEST", folder), ("FOUNDRY_OPTIMIZER", optimizer)];
        workspace::run(forge()?.arg("test").envs(settings), &format!("the Solidity tests in {folder}"))
    };
    test("contracts/test", "true")?;
    for project in PROJECTS {
        // Foundry's default, with which the base and the kit must not exceed the stack.
        test(project, "false")?;
    }
    let mut build = forge()?;
    build.args(["build", "testing/support/contracts/PaidSquares.sol"]).env("FOUNDRY_OPTIMIZER", "false");
    workspace::run(&mut build, "compiling `Fees` without the optimizer")?;
    crate::walkthroughs::foundry::follow(workspace)?;
    workspace::run(forge()?.args(["lint", "--deny", "notes"]).args(LINTED).args(PROJECTS), "forge lint")
}
