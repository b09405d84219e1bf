//! Compares the stable Rust API with that of the previous release, in two ways.
//!
//! CI compares paths, members and types (`signatures`). Before a release, cargo-semver-checks adds its many rarer rules; it takes minutes
//! to compile, and compares no types. That tool checks whole crates, but of most host crates only a part is stable. So the rest is marked
//! as hidden in the release's rustdoc JSON, and the types that may grow are marked as non-exhaustive.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::PREVIOUS;
use eigenshift_testing::setup::packages::{self, Tool};
use eigenshift_testing::setup::workspace::{self, Workspace};
use serde_json::{Value, json};

use super::programs::{self, Libraries};
use super::removals::Removals;
use super::{merge, signatures};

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
    "eigenshift_engine::peers::bodies::Triggered",
    "eigenshift_engine::signing::bls_key",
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

/// Covered crates, each with a crate that defines some of its items. Neither check follows a re-export, so both see the pair as one.
const PARTS: [(&str, &str); 4] = [
    ("eigenshift_engine", "eigenshift_engine_authority"),
    ("eigenshift_engine", "eigenshift_engine_diagnosis"),
    ("eigenshift_engine", "eigenshift_engine_logic"),
    ("eigenshift_ledger", "eigenshift_types"),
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
        let mut api = serde_json::from_slice(&bytes)?;
        // An earlier release may lack a part.
        for (_, part) in
            PARTS.iter().filter(|(whole, part)| *whole == name && folder.join(format!("{part}.json")).exists())
        {
            merge::adopt(&mut api, Self::read(folder, part)?.0)
                .with_context(|| format!("{part}: unknown rustdoc format"))?;
        }
        Ok(Self(api))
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

    /// Returns where an item of any crate is defined.
    fn definition(&self, id: &str) -> Option<String> {
        let parts = self.0.pointer(&format!("/paths/{id}/path"))?.as_array()?.iter().filter_map(Value::as_str);
        Some(parts.collect::<Vec<_>>().join("::"))
    }

    fn list(&mut self, id: &str, field: &str) -> Option<&mut Vec<Value>> {
        self.0.pointer_mut(&format!("/index/{id}/{field}"))?.as_array_mut()
    }

    /// Adds an attribute to all items with a selected path.
    fn mark(&mut self, is_selected: impl Fn(&str) -> bool, attribute: &Value) {
        for (id, _) in self.items().iter().filter(|(_, path)| is_selected(path)) {
            if let Some(attributes) = self.list(id, "attrs") {
                attributes.push(attribute.clone());
            }
        }
    }
}

/// Writes the rustdoc JSON of the covered crates in a cargo workspace into `folder`.
fn document(workspace: &Workspace, mut cargo: Command, packages: &str, folder: &Path) -> Result<()> {
    cargo.args(["test", "--doc", packages]).env("RUSTDOC", workspace.root.join("xtask/src/releases/rustdoc-json.sh"));
    let names = [crates(), PARTS.map(|(_, part)| part).to_vec()].concat();
    cargo.env("API_CRATES", names.join(" ")).env("API_FOLDER", folder);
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
        // With another version, the SDK can share the compiled dependencies of this checkout's plugins.
        let manifest = sources.join("plugins/sdk/Cargo.toml");
        let text = std::fs::read_to_string(&manifest)?.replacen("\nversion = \"", "\nversion = \"0.0.0+", 1);
        std::fs::write(manifest, text)?;
        let mut plugins = workspace.cargo_in_copy(&sources.join("plugins"));
        plugins.env("CARGO_BUILD_BUILD_DIR", workspace.plugins().join("target"));
        document(workspace, plugins, "--workspace", folder)
    })
}

/// Returns the tool's report if `new` breaks a promise of `old`.
fn compare(tool: &Path, folder: &Path, removals: &Removals, mut old: Api, mut new: Api) -> Result<Option<String>> {
    old.mark(|path| promise(path).is_none() || removals.covers(path), &json!({ "other": "#[doc(hidden)]" }));
    let mut check = Command::new(tool);
    // Between 0.x versions, the tool would otherwise allow every break.
    check.args(["semver-checks", "--release-type", "minor", "--color", "never"]);
    for (side, api) in [("baseline", &mut old), ("current", &mut new)] {
        api.mark(|path| promise(path) == Some(Promise::Growing), &json!("non_exhaustive"));
        let path = folder.join(format!("{side}.json"));
        workspace::write_if_changed(&path, &serde_json::to_vec(&api.0)?)?;
        check.arg(format!("--{side}-rustdoc")).arg(path);
    }
    let output = check.output().with_context(|| workspace::cannot_start(&check, "checking the Rust API"))?;
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    Ok((!output.status.success()).then(|| report.into_owned()))
}

/// Removes a variant from the release's `eigenshift_bls`, so that today's enum seems to have gained it.
fn remove_a_variant(old: &mut Api) -> Result<()> {
    let key = old.items().into_iter().find(|(_, path)| path == "eigenshift_bls::any::SecretKey");
    let removed = key.and_then(|(id, _)| old.list(&id, "inner/enum/variants")?.pop());
    removed.map(drop).context("cannot plant a break in SecretKey")
}

/// The covered crates of one checkout, by name.
type Crates = BTreeMap<&'static str, Api>;

fn read_crates(folder: &Path) -> Result<Crates> {
    crates().into_iter().map(|name| Ok((name, Api::read(folder, name)?))).collect()
}

/// Describes what programs that use the crates `old` would lose with `new`.
fn breaks(old: &Crates, new: &Crates) -> BTreeSet<String> {
    let definitions: BTreeMap<String, (&Api, String)> =
        new.values().flat_map(|api| api.items().into_iter().map(move |(id, path)| (path, (api, id)))).collect();
    let mut breaks = BTreeSet::new();
    for (old, new) in old.values().zip(new.values()) {
        let importable = signatures::importable(&new.0);
        for (path, id) in signatures::importable(&old.0) {
            let defined = old.definition(&id).unwrap_or_default();
            let Some(promise) = promise(&defined).or_else(|| promise(&path)) else { continue };
            let Some(now) = importable.get(&path) else {
                breaks.insert(format!("{path} is gone"));
                continue;
            };
            // The item may have moved to another crate. That of a third party is not compared.
            if let Some((api, now)) = new.definition(now).and_then(|path| definitions.get(&path)) {
                let before = signatures::of(&old.0, &id, promise == Promise::Growing);
                breaks.extend(signatures::changes(&defined, &before, &signatures::of(&api.0, now, false)));
            }
        }
    }
    breaks
}

/// Gives the release's API other field types, and one variant less. The check must object to both.
fn find_planted_breaks(mut old: Crates, new: &Crates) -> Result<()> {
    let index = old.get_mut("eigenshift_engine").and_then(|api| api.0.get_mut("index")?.as_object_mut());
    for field in index.into_iter().flatten().filter_map(|(_, item)| item.pointer_mut("/inner/struct_field")) {
        *field = json!({ "primitive": "char" });
    }
    remove_a_variant(old.get_mut("eigenshift_bls").context("eigenshift_bls is not covered")?)?;
    let found = breaks(&old, new);
    for planted in ["AvsStatus::leads was `char`", "SecretKey's complete list"] {
        ensure!(found.iter().any(|line| line.contains(planted)), "the check misses a planted break: {planted}");
    }
    Ok(())
}

/// Returns the folders with the rustdoc JSON of the previous release, and of this checkout.
fn documents(workspace: &Workspace) -> Result<[PathBuf; 2]> {
    ensure!(programs::is_in_history(workspace, PREVIOUS), super::no_history(PREVIOUS));
    let folder = workspace.root.join("target/xtask/api");
    workspace::remove_folder(&folder)?;
    for root in [&workspace.root, &workspace.plugins()] {
        document(workspace, workspace.cargo(root), "--workspace", &folder)?;
    }
    Ok([baseline(workspace)?, folder])
}

/// The step `rust-api`.
pub fn check(workspace: &Workspace) -> Result<()> {
    let _lock = lock(workspace)?;
    let [baseline, folder] = documents(workspace)?;
    let old = read_crates(&baseline)?;
    let new = read_crates(&folder)?;
    let items: Vec<(String, String)> = old.values().flat_map(Api::items).collect();
    for (rule, _) in rules() {
        let exists = items.iter().any(|(_, path)| is_within(path, rule));
        ensure!(exists, "release {} has no {rule}: correct the path in {}", PREVIOUS.version, file!());
    }
    Removals::read(&workspace.root)?.check("programs", breaks(&old, &new).iter().map(String::as_str))?;
    println!("api: the Rust API is compatible with release {}", PREVIOUS.version);
    find_planted_breaks(old, &new)
}

/// The step `semver`.
pub fn check_with_semver_checks(workspace: &Workspace) -> Result<()> {
    let tool = packages::cargo_tool(workspace, &SEMVER_CHECKS)?;
    let _lock = lock(workspace)?;
    let [baseline, folder] = documents(workspace)?;
    let removals = Removals::read(&workspace.root)?;
    let mut broken = Vec::new();
    for name in crates() {
        if let Some(report) =
            compare(&tool, &folder, &removals, Api::read(&baseline, name)?, Api::read(&folder, name)?)?
        {
            println!("{report}");
            broken.push(name);
        }
    }
    ensure!(broken.is_empty(), "programs for {} would not compile with {}", PREVIOUS.version, broken.join(", "));
    let mut old = Api::read(&baseline, "eigenshift_bls")?;
    remove_a_variant(&mut old)?;
    let report = compare(&tool, &folder, &removals, old, Api::read(&folder, "eigenshift_bls")?)?.unwrap_or_default();
    ensure!(report.contains("enum_variant_added"), "the check misses a planted break\n{report}");
    Ok(())
}

/// The two steps share a folder, and can run in different lanes.
fn lock(workspace: &Workspace) -> Result<std::fs::File> {
    workspace::lock(&workspace.root.join("target/xtask/api.lock"), "comparing the Rust API")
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
