//! Builds or finds what tests need besides Rust crates.
//!
//! The submodules return errors, for `cargo xtask`. The functions here are for tests: they panic with the error, which names the fix.
//! Each takes its result from an environment variable if that is set.

pub mod chain_tools;
pub mod chainlink;
pub mod eigenlayer;
pub mod guests;
pub mod packages;
pub mod progress;
pub mod sources;
pub mod workspace;

use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Result;

use workspace::Workspace;

/// The folder with the components and manifests of the Rust plugins. `EIGENSHIFT_COMPONENTS` overrides it.
pub fn components() -> PathBuf {
    static FOLDER: Provided = OnceLock::new();
    provide(&FOLDER, "EIGENSHIFT_COMPONENTS", |workspace| guests::build(workspace).map(|()| workspace.components()))
}

/// The path of Foundry's anvil. `ANVIL` overrides it.
pub fn anvil_program() -> PathBuf {
    static PROGRAM: Provided = OnceLock::new();
    provide(&PROGRAM, "ANVIL", |workspace| Ok(chain_tools::install(workspace)?.anvil))
}

/// The JSON file with the creation code of EigenLayer's contracts. `EIGENSHIFT_EIGENLAYER` overrides it.
pub fn eigenlayer_contracts() -> PathBuf {
    static FILE: Provided = OnceLock::new();
    provide(&FILE, "EIGENSHIFT_EIGENLAYER", eigenlayer::contracts)
}

/// The file with the creation code of EigenLayer's `TaskMailbox`, in hexadecimal. `EIGENSHIFT_MAILBOX` overrides it.
pub fn task_mailbox() -> PathBuf {
    static FILE: Provided = OnceLock::new();
    provide(&FILE, "EIGENSHIFT_MAILBOX", eigenlayer::task_mailbox)
}

/// The npm package with Safe's contracts. `EIGENSHIFT_SAFE` overrides it.
pub fn safe_contracts() -> PathBuf {
    static FOLDER: Provided = OnceLock::new();
    provide(&FOLDER, "EIGENSHIFT_SAFE", |workspace| {
        let folder = packages::npm(workspace, &workspace.root.join("xtask/safe"), "safe", "Safe's contracts")?;
        Ok(folder.join("node_modules/@safe-global/safe-contracts"))
    })
}

/// The npm package with Uniswap v2's contracts. `EIGENSHIFT_UNISWAP` overrides it.
pub fn uniswap_contracts() -> PathBuf {
    static FOLDER: Provided = OnceLock::new();
    provide(&FOLDER, "EIGENSHIFT_UNISWAP", |workspace| {
        let folder = packages::npm(workspace, &workspace.root.join("xtask/uniswap"), "uniswap", "Uniswap's contracts")?;
        Ok(folder.join("node_modules/@uniswap/v2-core"))
    })
}

/// The compiler's JSON of one of the OP stack's contracts. `EIGENSHIFT_OPTIMISM` overrides the folder of their npm package.
pub fn optimism_contract(name: &str) -> PathBuf {
    static FOLDER: Provided = OnceLock::new();
    let package = provide(&FOLDER, "EIGENSHIFT_OPTIMISM", |workspace| {
        let source = workspace.root.join("xtask/optimism");
        let folder = packages::npm(workspace, &source, "optimism", "the OP stack's contracts")?;
        Ok(folder.join("node_modules/@eth-optimism/contracts-bedrock"))
    });
    package.join(format!("forge-artifacts/{name}.sol/{name}.json"))
}

/// The `node_modules` with the package `standardwebhooks`. `EIGENSHIFT_WEBHOOKS` overrides it.
pub fn webhook_modules() -> PathBuf {
    static FOLDER: Provided = OnceLock::new();
    provide(&FOLDER, "EIGENSHIFT_WEBHOOKS", |workspace| {
        let folder = packages::npm(workspace, &workspace.root.join("xtask/webhooks"), "webhooks", "standardwebhooks")?;
        Ok(folder.join("node_modules"))
    })
}

/// A failure is cached too, so that the other tests in the process fail immediately instead of repeating the setup.
type Provided = OnceLock<Result<PathBuf>>;

fn provide(provided: &Provided, variable: &str, make: impl FnOnce(&Workspace) -> Result<PathBuf>) -> PathBuf {
    let path = provided.get_or_init(|| match std::env::var_os(variable).filter(|value| !value.is_empty()) {
        Some(path) => Ok(path.into()),
        None => make(&Workspace::find()?),
    });
    match path {
        Ok(path) => path.clone(),
        Err(error) => {
            panic!("test setup failed: {error:#}\n(if you have the result already, set {variable} to its path)")
        }
    }
}
