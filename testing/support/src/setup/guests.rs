//! Build the plugins in Rust, and check what their components import and export.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use eigenshift_build::{Library, Target, encode, mark};
use wit_component::DecodedWasm;

use super::sources;
use super::workspace::{self, Workspace};

const PACKAGE: &str = "eigenshift:avs";

/// These plugins need nothing from WASI that the SDK does not import itself, and are smaller without it.
const TARGET: Target = Target::Unknown;

/// Interfaces that every component may import. `types` has no functions, and `wasi:http` and timers need the others.
const ALWAYS_ALLOWED_IMPORTS: [&str; 4] = ["eigenshift:avs/types@", "wasi:io/", "wasi:clocks/", "wasi:cli/stderr@"];

/// In [`Guest::unused`], this name allows the interfaces behind an interpreter's standard streams and random numbers.
const INTERPRETER: &str = "interpreter";
const INTERPRETER_IMPORTS: [&str; 3] = ["wasi:cli/", "wasi:filesystem/", "wasi:random/"];

/// In [`Guest::unused`], this name stands for the imports of the adapter for WASI preview 1, which Go's runtime needs.
const PREVIEW1: &str = "preview1";
const PREVIEW1_IMPORTS: [&str; 12] = [
    "cli/environment",
    "cli/exit",
    "cli/stdin",
    "cli/stdout",
    "cli/terminal-input",
    "cli/terminal-output",
    "cli/terminal-stderr",
    "cli/terminal-stdin",
    "cli/terminal-stdout",
    "filesystem/preopens",
    "filesystem/types",
    "random/random",
];

/// In [`Guest::unused`], this name adds the import with which `plugin build` lets the host speak to an `AvsBase`.
const AVS_BASE: &str = "eigenshift:avs-base/needs-newer-node@0.1.0";

/// A plugin that ships with the project, with the interfaces that its component must have.
pub struct Guest {
    /// Name of its component. [`Workspace::plugin`] finds its sources.
    pub name: &'static str,
    /// Interfaces that it uses. Its manifest lists them.
    pub imports: &'static [&'static str],
    /// Interfaces that it imports but never calls. The build tools for TypeScript and Python import all interfaces of a
    /// WIT world.
    pub unused: &'static [&'static str],
    /// Interfaces that it implements.
    pub exports: &'static [&'static str],
    /// An export that the build tool adds. The host ignores it.
    pub leftover: Option<&'static str>,
}

const GUESTS: &[Guest] = &[
    Guest {
        name: "classifier",
        imports: &["chain", "config", "http", "log", "secrets"],
        unused: &[AVS_BASE],
        exports: &["task-lifecycle", "task-source", "observer"],
        leftover: None,
    },
    Guest {
        name: "contract-keeper",
        imports: &["chain", "config", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source"],
        leftover: None,
    },
    Guest {
        name: "flights",
        imports: &["chain", "config", "http", "log", "secrets"],
        unused: &[AVS_BASE],
        exports: &["task-lifecycle", "task-source"],
        leftover: None,
    },
    Guest {
        name: "hello-world",
        imports: &["chain", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission"],
        leftover: None,
    },
    Guest {
        name: "http-bridge",
        imports: &["config", "http", "log"],
        unused: &["chain"],
        exports: &["task-lifecycle"],
        leftover: None,
    },
    Guest {
        name: "http-bridge-eigenlayer",
        imports: &["chain", "config", "http", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission"],
        leftover: None,
    },
    Guest { name: "incredible-squaring", imports: &["log"], unused: &[], exports: &["task-lifecycle"], leftover: None },
    Guest {
        name: "median-weather",
        imports: &["http", "log"],
        unused: &[],
        exports: &["task-lifecycle", "observer"],
        leftover: None,
    },
    Guest {
        name: "message-attestor",
        imports: &["chain", "chains", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission", "events"],
        leftover: None,
    },
    Guest {
        name: "onchain-squares",
        imports: &["chain", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission"],
        leftover: None,
    },
    Guest {
        name: "onchain-weather",
        imports: &["chain", "http", "log", "secrets"],
        unused: &[AVS_BASE],
        exports: &["task-lifecycle", "task-source", "observer"],
        leftover: None,
    },
    Guest {
        name: "points",
        imports: &["chain", "log", "state"],
        unused: &[AVS_BASE],
        exports: &["task-lifecycle", "task-source", "fold"],
        leftover: None,
    },
    Guest {
        name: "price-oracle",
        imports: &["chain", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission"],
        leftover: None,
    },
    Guest {
        name: "price-oracle-live",
        imports: &["chain", "config", "http", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission", "observer"],
        leftover: None,
    },
    Guest {
        name: "shared-scores",
        imports: &["chain", "log", "state"],
        unused: &[AVS_BASE],
        exports: &["task-lifecycle", "task-source", "fold"],
        leftover: None,
    },
    Guest {
        name: "squares-avs",
        imports: &["chain", "log"],
        unused: &[AVS_BASE],
        exports: &["task-lifecycle", "task-source"],
        leftover: None,
    },
    Guest {
        name: "task-manager",
        imports: &["chain", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission"],
        leftover: None,
    },
    Guest {
        name: "test-faults",
        imports: &["chain", "config", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission"],
        leftover: None,
    },
    Guest {
        name: "test-faults-observer",
        imports: &["chain", "config", "http", "log"],
        unused: &[],
        exports: &["task-lifecycle", "task-source", "task-submission", "observer"],
        leftover: None,
    },
];

/// Everything that the components depend on, besides the compiler's standard library.
const SOURCES: [&str; 6] =
    ["plugins", "sdk-guest/rust", "wit", "host/build", "rust-toolchain.toml", "testing/support/src/setup/guests.rs"];

/// Builds all plugins, and writes their components and manifests into [`Workspace::components`]. Does nothing if they are up to date.
pub fn build(workspace: &Workspace) -> Result<()> {
    let folder = workspace.components();
    let stamp = folder.join("sources.sha256");
    let hash = sources::hash(&workspace.root, &SOURCES)?;
    let is_current = || {
        let exists = |guest: &Guest| {
            ["wasm", "avs.toml"].iter().all(|end| folder.join(format!("{}.{end}", guest.name)).is_file())
        };
        std::fs::read_to_string(&stamp).is_ok_and(|built| built == hash) && GUESTS.iter().all(exists)
    };
    if is_current() {
        return Ok(());
    }
    let _lock = workspace::lock(&workspace.plugins().join("target/components.lock"), "building the plugins")?;
    if is_current() {
        return Ok(());
    }
    // Without the stamp, an interrupted build is repeated even if the sources change back.
    drop(std::fs::remove_file(&stamp));
    let _step = super::progress::step("building the plugins");
    let library = standard_library(workspace)?;
    eprintln!("setup: compiling the plugins for {TARGET} with the {}", library.origin());
    compile(workspace, &library)?;
    std::fs::create_dir_all(&folder)?;
    for guest in GUESTS {
        let built = guest.finish(workspace)?;
        eprintln!("setup: plugin {} is {built}", guest.name);
    }
    workspace::write_if_changed(&stamp, hash.as_bytes()).map(drop)
}

/// Finds Rust's standard library for the plugins. Installs it if it is missing.
pub fn standard_library(workspace: &Workspace) -> Result<Library> {
    Ok(Library::find(TARGET, &workspace.cache, &workspace.root)?)
}

fn compile(workspace: &Workspace, library: &Library) -> Result<()> {
    let mut cargo = workspace.cargo(&workspace.plugins());
    cargo.args(["build", "--locked"]);
    library.configure_cargo(&mut cargo, &workspace.plugins().join("target"), &workspace.root, "/eigenshift")?;
    for guest in GUESTS {
        cargo.args(["--package", guest.name]);
    }
    workspace::run(&mut cargo, "compiling the plugins")
}

impl Guest {
    /// Turns the compiled module into a component.
    fn finish(&self, workspace: &Workspace) -> Result<String> {
        let module = TARGET.module(&workspace.plugins().join("target"), self.name);
        let module = std::fs::read(&module).with_context(|| format!("cannot read {}", module.display()))?;
        let mut component = encode(&module).with_context(|| format!("{}: cannot be made a component", self.name))?;
        if self.unused.contains(&AVS_BASE) {
            mark(&mut component, AVS_BASE)?;
        }
        self.publish(workspace, &component)
    }

    /// Checks a component, and writes it with its manifest. Returns a text that says where it is.
    pub fn publish(&self, workspace: &Workspace, component: &[u8]) -> Result<String> {
        self.check(&Interfaces::of(component)?)?;

        let manifest_path = workspace.plugin(self.name).join("avs.toml");
        let manifest = std::fs::read_to_string(&manifest_path)
            .with_context(|| format!("cannot read {}", manifest_path.display()))?;
        let grant = format!("imports = {:?}", self.imports);
        ensure!(
            manifest.lines().any(|line| line.trim() == grant),
            "{} must have the line `{grant}`, because the component uses these",
            manifest_path.display()
        );

        let folder = workspace.components();
        let component_path = folder.join(format!("{}.wasm", self.name));
        let changed = workspace::write_if_changed(&component_path, component)?
            | workspace::write_if_changed(&folder.join(format!("{}.avs.toml", self.name)), manifest.as_bytes())?;
        let shown = component_path.strip_prefix(&workspace.root).unwrap_or(&component_path);
        let state = if changed { "written" } else { "unchanged" };
        Ok(format!("{} ({} KB, {state})", shown.display(), component.len().div_ceil(1024)))
    }

    /// Checks that the component has exactly the expected interfaces. With another import, hosts could refuse it;
    /// without one of its exports, it would lose a feature silently.
    fn check(&self, found: &Interfaces) -> Result<()> {
        let names = |list: &[&str]| list.iter().flat_map(|name| interfaces(name)).collect::<BTreeSet<_>>();
        let mut imports = found.imports.clone();
        let mut exports = found.exports.clone();
        imports.retain(|name| !ALWAYS_ALLOWED_IMPORTS.iter().any(|free| name.starts_with(free)));
        if let Some(leftover) = self.leftover {
            exports.remove(leftover);
        }
        if self.unused.contains(&INTERPRETER) {
            imports.retain(|name| !INTERPRETER_IMPORTS.iter().any(|free| name.starts_with(free)));
        }
        if self.unused.contains(&PREVIEW1) {
            // The standard streams reach the log, too.
            imports.extend(interfaces("log"));
        }
        if self.unused.contains(&AVS_BASE) {
            // Their manifests allow `Context::chain`, which is linked only once an author uses it.
            imports.extend(interfaces("chain"));
        }
        let imported = &names(self.imports) | &names(self.unused);
        for (what, found, expected) in [("imports", imports, imported), ("exports", exports, names(self.exports))] {
            if found != expected {
                bail!("{}: {what} {found:?}, expected {expected:?}", self.name);
            }
        }
        Ok(())
    }
}

/// Returns the interfaces behind a name in a manifest's `imports`.
fn interfaces(name: &str) -> Vec<String> {
    match name {
        AVS_BASE => vec![AVS_BASE.to_owned()],
        "chains" => vec!["eigenshift:chains/reader@0.1.0".to_owned()],
        "config" => vec!["wasi:config/store@0.2.0-rc.1".to_owned()],
        "events" => vec!["eigenshift:chains/events@0.1.0".to_owned()],
        "fold" => vec!["eigenshift:state/fold@0.1.0".to_owned()],
        "http" => ["outgoing-handler", "types"].map(|name| format!("wasi:http/{name}@0.2.12")).to_vec(),
        INTERPRETER => Vec::new(),
        "observer" => vec!["eigenshift:observation/observer@0.1.0".to_owned()],
        PREVIEW1 => PREVIEW1_IMPORTS.map(|name| format!("wasi:{name}@0.2.12")).to_vec(),
        "secrets" => vec!["eigenshift:secrets/store@0.1.0".to_owned()],
        "state" => vec!["eigenshift:state/store@0.1.0".to_owned()],
        name => vec![format!("{PACKAGE}/{name}@0.1.0")],
    }
}

/// The names of a component's imports and exports.
struct Interfaces {
    imports: BTreeSet<String>,
    exports: BTreeSet<String>,
}

impl Interfaces {
    fn of(component: &[u8]) -> Result<Self> {
        let decoded = wit_component::decode(component).map_err(|error| anyhow::anyhow!("{error:#}"))?;
        let DecodedWasm::Component(resolve, world) = decoded else { bail!("a WIT package, not a component") };
        let world = resolve.worlds.get(world).context("a component without a world")?;
        let names = |items: Vec<_>| items.into_iter().map(|key| resolve.name_world_key(key)).collect();
        Ok(Self { imports: names(world.imports.keys().collect()), exports: names(world.exports.keys().collect()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interfaces(imports: &[&str], exports: &[&str]) -> Interfaces {
        let own = |list: &[&str]| list.iter().map(|name| (*name).to_owned()).collect();
        Interfaces { imports: own(imports), exports: own(exports) }
    }

    const GUEST: Guest =
        Guest { name: "x", imports: &["log"], unused: &[], exports: &["task-lifecycle"], leftover: None };

    #[test]
    fn a_component_with_exactly_the_expected_interfaces_passes() {
        let found = interfaces(
            &["eigenshift:avs/types@0.1.0", "eigenshift:avs/log@0.1.0"],
            &["eigenshift:avs/task-lifecycle@0.1.0"],
        );
        assert!(GUEST.check(&found).is_ok());
    }

    #[test]
    fn a_foreign_import_or_a_surplus_or_missing_interface_is_refused() {
        let lifecycle = "eigenshift:avs/task-lifecycle@0.1.0";
        let log = "eigenshift:avs/log@0.1.0";
        for (imports, exports) in [
            (vec![log, "wasi:cli/environment@0.2.0"], vec![lifecycle]),
            (vec![log, "eigenshift:avs/chain@0.1.0"], vec![lifecycle]),
            (vec![], vec![lifecycle]),
            (vec![log], vec![]),
            (vec![log], vec![lifecycle, "eigenshift:avs/rotation@0.1.0"]),
        ] {
            assert!(GUEST.check(&interfaces(&imports, &exports)).is_err(), "{imports:?} {exports:?}");
        }
    }

    #[test]
    fn only_listed_build_tool_leftovers_are_accepted() {
        let guest = Guest { unused: &["chain"], leftover: Some("exports"), ..GUEST };
        let names = |list: &[&str]| list.iter().map(|name| format!("{PACKAGE}/{name}@0.1.0")).collect::<Vec<_>>();
        let found = |imports: &[&str], leftover: &[&str]| {
            let mut exports: BTreeSet<String> = names(&["task-lifecycle"]).into_iter().collect();
            exports.extend(leftover.iter().map(|name| (*name).to_owned()));
            Interfaces { imports: names(imports).into_iter().collect(), exports }
        };
        assert!(guest.check(&found(&["chain", "log"], &["exports"])).is_ok());
        assert!(guest.check(&found(&["chain", "log"], &["exports", "wasi:cli/run@0.2.0"])).is_err());
        assert!(guest.check(&found(&["log"], &["exports"])).is_err());
    }
}
