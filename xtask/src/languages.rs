//! Build the plugins in Go, TypeScript and Python, with the commands that the templates' READMEs show.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use eigenshift_testing::setup::guests::Guest;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite::{Group, Options, Suite};

/// A plugin, and how to build it.
struct Plugin {
    guest: Guest,
    /// Its files. The folder may have others, such as `node_modules` of an earlier build.
    files: &'static [&'static str],
    build: fn(&Workspace, source: &Path, folder: &Path) -> Result<()>,
}

const PLUGINS: [Plugin; 2] = [
    Plugin {
        guest: Guest {
            name: "incredible-squaring-js",
            imports: &["log"],
            unused: &["interpreter"],
            exports: &["task-lifecycle"],
            leftover: None,
        },
        files: &["avs.toml", "package.json", "package-lock.json", "tsconfig.json", "src", "test"],
        build: typescript,
    },
    Plugin {
        guest: Guest {
            name: "incredible-squaring-py",
            imports: &["log"],
            unused: &["interpreter"],
            exports: &["task-lifecycle"],
            // The build tool adds this export to start the interpreter during the build.
            leftover: Some("exports"),
        },
        files: &["avs.toml", "requirements.txt", "src", "test"],
        build: python,
    },
];

/// Go has its own cache, and its builds are reproducible, so this plugin is built in place each time.
const GO_PLUGIN: Guest = Guest {
    name: "incredible-squaring-go",
    imports: &["log"],
    unused: &["preview1"],
    exports: &["task-lifecycle"],
    leftover: None,
};

/// The file that the tools write.
const COMPONENT: &str = "plugin.wasm";

/// Builds all plugins, and writes their components and manifests into [`Workspace::components`].
pub fn build(workspace: &Workspace) -> Result<()> {
    std::fs::create_dir_all(workspace.components())?;
    publish(workspace, &GO_PLUGIN, || Ok(eigenshift_build::go::build(&workspace.plugin(GO_PLUGIN.name))?))?;
    PLUGINS.iter().try_for_each(|plugin| publish(workspace, &plugin.guest, || plugin.component(workspace)))
}

fn publish(workspace: &Workspace, guest: &Guest, build: impl FnOnce() -> Result<Vec<u8>>) -> Result<()> {
    let name = guest.name;
    let begin = Instant::now();
    let component = build().with_context(|| format!("plugin {name}"))?;
    let built = guest.publish(workspace, &component)?;
    eprintln!("setup: plugin {name} is {built}, in {:.1} s", begin.elapsed().as_secs_f32());
    Ok(())
}

impl Plugin {
    /// Builds the plugin in its own folder. If no file has changed, returns the component of the last build, because a second build would
    /// not be byte-identical.
    fn component(&self, workspace: &Workspace) -> Result<Vec<u8>> {
        let source = workspace.plugin(self.guest.name);
        let folder = workspace.plugins().join("target/languages").join(self.guest.name);
        let mut files = BTreeMap::new();
        for name in self.files {
            collect(&source.join(name), Path::new(name), &mut files)?;
        }
        let sdk = Path::new("sdk-guest").join(source.file_name().unwrap_or_default());
        collect(&workspace.root.join(sdk), Path::new("eigenshift"), &mut files)?;
        for (from, to) in [
            ("wit/deps", "wit/deps"),
            ("wit/v0.1", "wit/deps/avs"),
            ("wit/chains-v0.1", "wit/deps/chains"),
            ("wit/observation-v0.1", "wit/deps/observation"),
            ("wit/state-v0.1", "wit/deps/state"),
        ] {
            collect(&workspace.root.join(from), Path::new(to), &mut files)?;
        }
        let stamp = stamp(&files);
        let component = folder.join(COMPONENT);
        if std::fs::read_to_string(folder.join("stamp")).is_ok_and(|old| old == stamp) && component.is_file() {
            return std::fs::read(&component).with_context(|| format!("cannot read {}", component.display()));
        }
        if folder.exists() {
            std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
        }
        for (name, bytes) in &files {
            let path = folder.join(name);
            std::fs::create_dir_all(path.parent().unwrap_or(&folder))?;
            std::fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
        }
        (self.build)(workspace, &source, &folder)?;
        let bytes = std::fs::read(&component).with_context(|| format!("the tools left no {}", component.display()))?;
        std::fs::write(folder.join("stamp"), stamp)?;
        Ok(bytes)
    }
}

/// Reads a file, or all files of a folder.
fn collect(path: &Path, name: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) -> Result<()> {
    if !path.is_dir() {
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        files.insert(name.to_owned(), bytes);
        return Ok(());
    }
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() != "__pycache__" {
            collect(&entry.path(), &name.join(entry.file_name()), files)?;
        }
    }
    Ok(())
}

/// Returns a hash of the files and of this source file, which has the commands that build them.
fn stamp(files: &BTreeMap<PathBuf, Vec<u8>>) -> String {
    let mut all = include_bytes!("languages.rs").to_vec();
    for (name, bytes) in files {
        all.extend(format!("{} {}\n", name.display(), packages::short_hash(bytes)).bytes());
    }
    packages::short_hash(&all)
}

fn typescript(workspace: &Workspace, source: &Path, folder: &Path) -> Result<()> {
    let what = "componentize-js (JavaScript to WebAssembly), jco and TypeScript";
    let modules = packages::npm(workspace, source, "javascript", what)?.join("node_modules");
    std::os::unix::fs::symlink(&modules, folder.join("node_modules"))?;
    let mut npm = workspace.child("npm", folder);
    workspace::run_quietly(npm.args(["run", "build"]), "npm run build").map(drop)
}

fn python(workspace: &Workspace, source: &Path, folder: &Path) -> Result<()> {
    let venv = packages::python(workspace, source, "python", "componentize-py (Python to WebAssembly)")?;
    let python = || {
        let mut python = workspace.child(venv.join("bin/python3"), folder);
        python.env("PYTHONDONTWRITEBYTECODE", "1").env("PYTHONPATH", "eigenshift:src");
        python
    };
    workspace::run_quietly(python().args(["-m", "unittest", "discover", "-s", "test"]), "the plugin's tests")?;
    let mut componentize = python();
    componentize.args(["-m", "eigenshift.build", "component", COMPONENT]);
    workspace::run_quietly(&mut componentize, "componentize-py").map(drop)
}

/// Builds the plugins, and compares them with the one in Rust.
pub fn stage(workspace: &Workspace) -> Result<()> {
    build(workspace)?;
    let report = workspace.root.join("target/xtask/languages.txt");
    std::fs::create_dir_all(report.parent().unwrap_or(&workspace.root))?;
    drop(std::fs::remove_file(&report));
    let options = Options { variables: vec![("EIGENSHIFT_LANGUAGES", report.clone())], ..Options::default() };
    Suite::build(workspace)?.run_group(Group::Languages, |_| true, &options)?;
    let figures =
        std::fs::read_to_string(&report).context("the test of the languages did not run: it left no figures")?;
    print!("{figures}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::stamp;

    #[test]
    fn a_stamp_changes_with_a_file_s_name_and_bytes() {
        let of = |name: &str, bytes: &[u8]| stamp(&BTreeMap::from([(name.into(), bytes.to_vec())]));
        assert_eq!(of("a", b"1"), of("a", b"1"));
        assert_ne!(of("a", b"1"), of("a", b"2"));
        assert_ne!(of("a", b"1"), of("b", b"1"));
    }
}
