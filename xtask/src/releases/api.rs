//! Compares the stable Rust API with that of the previous release, using cargo-semver-checks. `signatures` compares the types.
//!
//! The tool checks whole crates, but of most host crates only a part is stable. So the rest is marked as hidden in the
//! release's rustdoc JSON, and the types that may grow are marked as non-exhaustive.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::PREVIOUS;
use eigenshift_testing::setup::packages::{self, Tool};
use eigenshift_testing::setup::workspace::{self, Workspace};
use serde_json::{Value, json};

use super::programs::{self, Libraries};
use super::signatures;

const SEMVER_CHECKS: Tool = Tool {
    name: "cargo-semver-checks",
    version: "0.51.0",
    // Its own manifest optimizes all dependencies, even in a debug build.
    options: &[
        "--config=profile.dev.package.'*'.opt-level=0",
        "--config=profile.dev.package.'*'.debug-assertions=false",
    ],
    purpose: "checks the Rust API",
};

/// What plugins use, and what embedders construct, implement or call. Each path is where the previous release defines
/// an item or a module.
const STABLE: &[&str] = &[
    "eigenshift_api::applications::clients",
    "eigenshift_api::applications::tls",
    "eigenshift_api::hosting::RecoverRequest",
    "eigenshift_api::logs::Logs",
    "eigenshift_bls::any",
    "eigenshift_bls::scheme",
    "eigenshift_chain::chain",
    "eigenshift_chain::deploy",
    "eigenshift_chain::embedded",
    "eigenshift_chain::error",
    "eigenshift_chain::ethereum",
    "eigenshift_chain::signer",
    "eigenshift_chain::wallet",
    "eigenshift_chain::web3signer",
    "eigenshift_consensus::group::Timing",
    "eigenshift_devchain::Options",
    "eigenshift_engine::avs::AvsHandle",
    "eigenshift_engine::context::Timeouts",
    "eigenshift_engine::logic",
    "eigenshift_engine::signing::bls_key",
    "eigenshift_engine::tasks::create::Triggered",
    "eigenshift_env::Env",
    "eigenshift_env::clock",
    "eigenshift_env::disk",
    "eigenshift_env::http::proxy",
    "eigenshift_env::net",
    "eigenshift_env::processes",
    "eigenshift_env::random",
    "eigenshift_env::threads",
    "eigenshift_guest",
    "eigenshift_ledger::command::Publication",
    "eigenshift_ledger::command::Shadow",
    "eigenshift_ledger::settings",
    "eigenshift_node",
    "eigenshift_plugin::capability::Grants",
    "eigenshift_plugin::capability::http",
    "eigenshift_plugin::capability::secrets",
    "eigenshift_plugin::compile",
    "eigenshift_plugin::host",
    "eigenshift_types",
];

/// Types that embedders only read. They may gain fields and variants, but lose none.
const GROWING: &[&str] = &[
    "eigenshift_api::avss::AvsEntry",
    "eigenshift_api::avss::Phase",
    "eigenshift_api::hosting::Recovering",
    "eigenshift_chain::chain::EndpointStatus",
    "eigenshift_engine::status",
    "eigenshift_ledger::command",
    "eigenshift_ledger::state",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    Stable,
    Growing,
}

fn is_within(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn rules() -> impl Iterator<Item = (&'static str, Promise)> {
    let stable = STABLE.iter().map(|path| (*path, Promise::Stable));
    stable.chain(GROWING.iter().map(|path| (*path, Promise::Growing)))
}

/// The most specific rule decides. A module that leads to a covered item is stable.
fn promise(path: &str) -> Option<Promise> {
    let rule = rules().filter(|(rule, _)| is_within(path, rule)).max_by_key(|(rule, _)| rule.len());
    rule.map(|(_, promise)| promise)
        .or_else(|| rules().any(|(rule, _)| is_within(rule, path)).then_some(Promise::Stable))
}

fn crates() -> Vec<&'static str> {
    let mut names: Vec<&str> = rules().filter_map(|(path, _)| path.split("::").next()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// One crate's rustdoc JSON.
struct Api(Value);

impl Api {
    fn read(folder: &Path, name: &str) -> Result<Self> {
        let path = folder.join(format!("{name}.json"));
        let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self(serde_json::from_slice(&bytes)?))
    }

    /// Returns the id and the path of each of the crate's own items.
    fn items(&self) -> Vec<(String, String)> {
        let paths = self.0.get("paths").and_then(Value::as_object).into_iter().flatten();
        let own = paths.filter(|(_, item)| item["crate_id"] == 0);
        own.filter_map(|(id, item)| {
            let parts: Vec<&str> = item["path"].as_array()?.iter().filter_map(Value::as_str).collect();
            Some((id.clone(), parts.join("::")))
        })
        .collect()
    }

    fn list(&mut self, id: &str, field: &str) -> Option<&mut Vec<Value>> {
        self.0.pointer_mut(&format!("/index/{id}/{field}"))?.as_array_mut()
    }

    /// Adds an attribute to all items with this promise.
    fn mark(&mut self, wanted: Option<Promise>, attribute: &Value) {
        for (id, _) in self.items().iter().filter(|(_, path)| promise(path) == wanted) {
            if let Some(attributes) = self.list(id, "attrs") {
                attributes.push(attribute.clone());
            }
        }
    }
}

/// Writes the rustdoc JSON of the covered crates in a cargo workspace into `folder`.
fn document(workspace: &Workspace, mut cargo: Command, packages: &str, folder: &Path) -> Result<()> {
    cargo.args(["test", "--doc", packages]).env("RUSTDOC", workspace.root.join("xtask/src/releases/rustdoc-json.sh"));
    cargo.env("API_CRATES", crates().join(" ")).env("API_FOLDER", folder);
    workspace::run_quietly(&mut cargo, "listing the Rust API").map(drop)
}

/// Returns the folder with the previous release's rustdoc JSON, whose format depends on the toolchain.
fn baseline(workspace: &Workspace) -> Result<PathBuf> {
    let rustdoc = workspace::run_quietly(workspace.child("rustdoc", &workspace.root).arg("--version"), "rustdoc")?;
    let inputs = packages::short_hash(format!("{} {rustdoc} {:?}", PREVIOUS.commit, crates()).as_bytes());
    let what = format!("the Rust API of release {}", PREVIOUS.version);
    packages::cached(workspace, &format!("api-{}-{inputs}", PREVIOUS.version), &what, |folder| {
        let sources = programs::check_out(workspace, PREVIOUS, Libraries::Shared)?;
        document(workspace, workspace.cargo_in_copy(&sources), "--workspace", folder)?;
        // The SDK has the same version in both checkouts, so they cannot share a target folder.
        let mut sdk = workspace.cargo(&sources.join("plugins"));
        sdk.env_remove("CARGO_TARGET_DIR");
        document(workspace, sdk, "--package=eigenshift-guest", folder)
    })
}

/// Returns the tool's report if `new` breaks a promise of `old`.
fn compare(tool: &Path, folder: &Path, mut old: Api, mut new: Api) -> Result<Option<String>> {
    old.mark(None, &json!({ "other": "#[doc(hidden)]" }));
    let mut check = Command::new(tool);
    // Between 0.x versions, the tool would otherwise allow every break.
    check.args(["semver-checks", "--release-type", "minor", "--color", "never"]);
    for (side, api) in [("baseline", &mut old), ("current", &mut new)] {
        api.mark(Some(Promise::Growing), &json!("non_exhaustive"));
        let path = folder.join(format!("{side}.json"));
        workspace::write_if_changed(&path, &serde_json::to_vec(&api.0)?)?;
        check.arg(format!("--{side}-rustdoc")).arg(path);
    }
    let output = check.output().with_context(|| workspace::cannot_start(&check, "checking the Rust API"))?;
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    Ok((!output.status.success()).then(|| report.into_owned()))
}

/// Removes a variant from the release's API, so that today's enum seems to have gained it. The check must object.
fn find_planted_break(tool: &Path, baseline: &Path, folder: &Path) -> Result<()> {
    let mut old = Api::read(baseline, "eigenshift_bls")?;
    let key = old.items().into_iter().find(|(_, path)| path == "eigenshift_bls::any::SecretKey");
    key.and_then(|(id, _)| old.list(&id, "inner/enum/variants")?.pop()).context("cannot plant a break in SecretKey")?;
    let report = compare(tool, folder, old, Api::read(folder, "eigenshift_bls")?)?.unwrap_or_default();
    ensure!(report.contains("enum_variant_added"), "the check misses a planted break\n{report}");
    println!("api: the planted break is found");
    Ok(())
}

/// Describes the fields, parameters and results of `old` that have another type in `new`, which has all covered crates.
fn changed_types(old: &Api, new: &[Api]) -> Vec<String> {
    let last = |path: &str| path.rsplit("::").next().unwrap_or_default().to_owned();
    let mut by_name: BTreeMap<String, Vec<(&Api, String, String)>> = BTreeMap::new();
    for api in new {
        for (id, path) in api.items() {
            by_name.entry(last(&path)).or_default().push((api, id, path));
        }
    }
    let mut changes = Vec::new();
    // A variant is compared as a member of its enum.
    let is_variant = |id: &str| old.0.pointer(&format!("/index/{id}/inner/variant")).is_some();
    let is_public = |id: &str| old.0.pointer(&format!("/index/{id}/visibility")).is_some_and(|shown| shown == "public");
    for (id, path) in
        old.items().iter().filter(|(id, path)| promise(path).is_some() && is_public(id) && !is_variant(id))
    {
        let before = signatures::of(&old.0, id);
        let namesakes = by_name.get(&last(path)).map(Vec::as_slice).unwrap_or_default();
        // An item that has moved is found by its name.
        let has_moved = namesakes.iter().all(|(_, _, now)| now != path);
        let candidates = namesakes.iter().filter(|(_, _, now)| has_moved || now == path);
        let compared = candidates.map(|(api, id, _)| signatures::changes(path, &before, &signatures::of(&api.0, id)));
        changes.extend(compared.min_by_key(Vec::len).unwrap_or_default());
    }
    changes
}

/// Gives all fields of one of the release's crates another type. The check must object.
fn find_planted_types(baseline: &Path, new: &[Api]) -> Result<()> {
    let mut old = Api::read(baseline, "eigenshift_engine")?;
    let items = old.0.get_mut("index").and_then(Value::as_object_mut).into_iter().flat_map(|index| index.values_mut());
    for field in items.filter_map(|item| item.pointer_mut("/inner/struct_field")) {
        *field = json!({ "primitive": "char" });
    }
    let found = changed_types(&old, new).iter().any(|change| change.contains("AvsStatus::leads was `char`"));
    ensure!(found, "the check misses a planted change of a field's type");
    Ok(())
}

/// The step `rust-api`.
pub fn check(workspace: &Workspace) -> Result<()> {
    ensure!(programs::is_in_history(workspace, PREVIOUS), super::no_history(PREVIOUS));
    let tool = packages::cargo_tool(workspace, &SEMVER_CHECKS)?;
    let baseline = baseline(workspace)?;
    let folder = workspace.root.join("target/xtask/api");
    workspace::remove_folder(&folder)?;
    for root in [&workspace.root, &workspace.plugins()] {
        document(workspace, workspace.cargo(root), "--workspace", &folder)?;
    }
    let current = crates().into_iter().map(|name| Api::read(&folder, name)).collect::<Result<Vec<Api>>>()?;
    let mut broken = Vec::new();
    for name in crates() {
        let old = Api::read(&baseline, name)?;
        let items = old.items();
        for (rule, _) in rules().filter(|(rule, _)| is_within(rule, name)) {
            let exists = items.iter().any(|(_, path)| is_within(path, rule));
            ensure!(exists, "release {} has no {rule}: correct the path in {}", PREVIOUS.version, file!());
        }
        let mut breaks = changed_types(&old, &current);
        breaks.extend(compare(&tool, &folder, old, Api::read(&folder, name)?)?);
        if breaks.is_empty() {
            println!("api: {name} is compatible with release {}", PREVIOUS.version);
        } else {
            println!("{}", breaks.join("\n"));
            broken.push(name);
        }
    }
    ensure!(broken.is_empty(), "programs for {} would not compile with {}", PREVIOUS.version, broken.join(", "));
    find_planted_types(&baseline, &current)?;
    find_planted_break(&tool, &baseline, &folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_rule_decides_and_matches_whole_names() {
        for (path, expected) in [
            ("eigenshift_node::node::Node", Some(Promise::Stable)),
            ("eigenshift_ledger::command::Command::CreateTask", Some(Promise::Growing)),
            ("eigenshift_ledger::command::Publication", Some(Promise::Stable)),
            ("eigenshift_engine::avs", Some(Promise::Stable)),
            ("eigenshift_engine::avs::HostServices", None),
            ("eigenshift_env::network", None),
        ] {
            assert_eq!(promise(path), expected, "{path}");
        }
    }
}
