//! Build packages: an archive, a Debian package, a container image, the list of all dependencies, their advisory check, and checksums.
//!
//! Two builds of one commit on one machine give the same bytes: every timestamp is that of the commit.

pub mod docker;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_build::Library;
use eigenshift_testing::setup::packages::{self, Tool};
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::{self, Workspace};
use sha2::{Digest, Sha256};

use crate::stages::needs::require_programs;
use crate::{checks, node};

const VERSION: &str = env!("CARGO_PKG_VERSION");

const ABOUT: Tool = Tool {
    name: "cargo-about",
    version: "0.9.3",
    // It compares each source file with the known licences, which takes half an hour without optimisation.
    options: &["--features", "cli", "--config", "profile.dev.opt-level=2"],
    purpose: "collects the texts of licences",
};
const CYCLONEDX: Tool =
    Tool { name: "cargo-cyclonedx", version: "0.5.10", options: &[], purpose: "lists all dependencies" };

/// Required programs, each with its Debian package.
const PROGRAMS: [(&str, &str); 3] = [("dpkg-deb", "dpkg"), ("gzip", "gzip"), ("mmdebstrap", "mmdebstrap")];

/// The cross linker for arm64, with its Debian packages.
const ARM64_LINKER: (&str, &str) = ("aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu libc6-dev-arm64-cross");

/// The user in the container image. It has no name, because containers accept any numeric id.
const IMAGE_USER: &str = "10001:10001";

pub fn folder(workspace: &Workspace) -> PathBuf {
    workspace.target().join("packages")
}

/// The package for Debian.
pub fn debian(workspace: &Workspace, processor: Processor) -> PathBuf {
    folder(workspace).join(format!("eigenshift_{VERSION}_{}.deb", processor.debian()))
}

/// The container image, as `docker load` takes it.
pub fn image(workspace: &Workspace, processor: Processor) -> PathBuf {
    folder(workspace).join(format!("eigenshift-{VERSION}-{}-image.tar", processor.rust()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Processor {
    Amd64,
    Arm64,
}

impl Processor {
    /// The processor of this machine.
    pub const NATIVE: Self = if cfg!(target_arch = "aarch64") { Self::Arm64 } else { Self::Amd64 };

    const fn rust(self) -> &'static str {
        if matches!(self, Self::Arm64) { "aarch64" } else { "x86_64" }
    }

    const fn debian(self) -> &'static str {
        if matches!(self, Self::Arm64) { "arm64" } else { "amd64" }
    }
}

/// The inputs that all packages share.
struct Parts<'a> {
    workspace: &'a Workspace,
    processor: Processor,
    /// Time of the commit, in seconds since 1970.
    date: String,
    program: PathBuf,
    /// The oldest glibc with which the program runs.
    glibc: String,
    /// Folder of completions and manual pages.
    help: PathBuf,
    licences: PathBuf,
}

/// Fails if packages cannot be built on this machine, and says what to do about it.
pub fn require_tools(workspace: &Workspace, processor: Processor) -> Result<()> {
    ensure!(workspace.root.join(".git").exists(), "packages get the date of their commit: build them in a git clone");
    let linker = Some(ARM64_LINKER).filter(|_| processor != Processor::NATIVE);
    require_programs(&Vec::from_iter(PROGRAMS.into_iter().chain(linker)))
}

/// Builds everything that takes minutes. The tools and the licences come first, because they fail sooner than the program.
pub fn prepare(workspace: &Workspace) -> Result<()> {
    packages::cargo_tool(workspace, &CYCLONEDX)?;
    licences(workspace)?;
    node::build_release(workspace).map(drop)
}

/// Returns a file with the licences of all dependencies. It is cached by the hash of its inputs, because collecting them takes minutes.
fn licences(workspace: &Workspace) -> Result<PathBuf> {
    let inputs = sources::hash(&workspace.root, &["Cargo.lock", "packaging/licences.toml", "packaging/licences.hbs"])?;
    let name = format!("licences-{}", packages::short_hash(inputs.as_bytes()));
    let program = packages::cargo_tool(workspace, &ABOUT)?;
    let folder = packages::cached(workspace, &name, "the licences of all dependencies", |folder| {
        // The tool runs offline, and reads the crates of all platforms. A build fetches only those of this one.
        workspace::run(workspace.cargo(&workspace.root).args(["fetch", "--locked", "--quiet"]), "cargo fetch")?;
        let mut about = workspace.child(program, &workspace.root);
        about.args(["generate", "--frozen", "--fail", "--manifest-path", "host/cli/Cargo.toml"]);
        about.args(["--config", "packaging/licences.toml", "--output-file"]).arg(folder.join("licences.txt"));
        workspace::run_quietly(about.arg("packaging/licences.hbs"), "cargo about").map(drop)
    })?;
    Ok(folder.join("licences.txt"))
}

/// Writes all packages for a processor into [`folder`].
pub fn write(workspace: &Workspace, processor: Processor) -> Result<()> {
    require_tools(workspace, processor)?;
    let statement = checks::advisory_statement(workspace)?;
    prepare(workspace)?;
    let parts = Parts::build(workspace, processor)?;
    let advisories = folder(workspace).join("ADVISORIES.txt");
    workspace::write_if_changed(&advisories, statement.as_bytes())?;
    let written =
        [parts.archive()?, parts.debian()?, parts.image()?, parts.dependencies()?, parts.compose()?, advisories].map(
            |path| {
                let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                let sum = sha256(&bytes);
                println!("{:>6.1} MB  {}", bytes.len() as f64 / 1e6, path.display());
                Ok(format!("{sum}  {name}\n"))
            },
        );
    let sums = written.into_iter().collect::<Result<String>>()?;
    fs::write(folder(workspace).join("SHA256SUMS"), sums)?;
    println!("The program needs glibc {} or later", parts.glibc);
    print!("{statement}");
    Ok(())
}

/// Returns the newest version of glibc whose functions a program uses.
fn glibc(program: &[u8]) -> Option<String> {
    const NAME: &[u8] = b"GLIBC_2.";
    let minor = |at: usize| {
        let digits = program.get(at + NAME.len()..)?.iter().take_while(|byte| byte.is_ascii_digit());
        String::from_utf8(digits.copied().collect()).ok()?.parse::<u32>().ok()
    };
    let names = program.windows(NAME.len()).enumerate().filter(|(_, bytes)| *bytes == NAME);
    names.filter_map(|(at, _)| minor(at)).max().map(|minor| format!("2.{minor}"))
}

/// In hexadecimal digits.
fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Writes a tar file of `parts` of a folder. All files get the modification time `date`, in Unix seconds.
fn dated_tar(path: &Path, folder: &Path, parts: &[&str], date: &str) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+rw,go=rX"]);
    tar.arg(format!("--mtime=@{date}")).arg("--file").arg(path);
    workspace::run(tar.arg("--directory").arg(folder).args(parts), "tar")
}

/// Creates an empty folder, replacing an existing one.
fn empty(path: PathBuf) -> Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path)
}

/// Copies a file, and creates its folder.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a path without a folder")?)?;
    fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display())).map(drop)
}

impl<'a> Parts<'a> {
    fn build(workspace: &'a Workspace, processor: Processor) -> Result<Self> {
        empty(folder(workspace))?;
        let mut date = workspace.child("git", &workspace.root);
        let date = workspace::run_quietly(date.args(["log", "-1", "--format=%ct"]), "git log")?.trim().to_owned();
        let own = node::build_release(workspace)?;
        let help = empty(workspace.target().join("xtask/package/help"))?;
        workspace::run(Command::new(&own).arg("help-files").arg(&help), "eigenshift help-files")?;
        let program = if processor == Processor::NATIVE { own } else { for_arm64(workspace)? };
        let glibc = glibc(&fs::read(&program)?).context("the program does not use glibc")?;
        let licences = licences(workspace)?;
        Ok(Self { workspace, processor, date, program, glibc, help, licences })
    }

    fn packaging(&self, name: &str) -> PathBuf {
        self.workspace.root.join("packaging").join(name)
    }

    /// Returns a command whose output uses the commit's timestamp.
    fn dated(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("SOURCE_DATE_EPOCH", &self.date);
        command
    }

    /// Copies the texts of all licences into a folder.
    fn add_licences(&self, folder: &Path) -> Result<()> {
        for name in ["LICENSE-MIT", "LICENSE-APACHE"] {
            copy(&self.workspace.root.join(name), &folder.join(name))?;
        }
        copy(&self.licences, &folder.join("LICENSES-OF-DEPENDENCIES"))
    }

    fn archive(&self) -> Result<PathBuf> {
        let name = format!("eigenshift-{VERSION}-{}-linux", self.processor.rust());
        let above = self.workspace.target().join("xtask/package/archive");
        let tree = empty(above.join(&name))?;
        copy(&self.program, &tree.join("eigenshift"))?;
        self.add_licences(&tree)?;
        for name in ["eigenshift.service", "eigenshift-relay.service", "eigenshift.toml"] {
            copy(&self.packaging(name), &tree.join(name))?;
        }
        for entry in fs::read_dir(&self.help)? {
            let path = entry?.path();
            let folder = if path.extension().is_some_and(|kind| kind == "1") { "man" } else { "completions" };
            copy(&path, &tree.join(folder).join(path.file_name().unwrap_or_default()))?;
        }
        let path = folder(self.workspace).join(format!("{name}.tar.gz"));
        let unpacked = above.with_extension("tar");
        dated_tar(&unpacked, &above, &[name.as_str()], &self.date)?;
        workspace::run(Command::new("gzip").args(["-9n", "--force"]).arg(&unpacked), "gzip")?;
        fs::rename(unpacked.with_extension("tar.gz"), &path)?;
        Ok(path)
    }

    fn debian(&self) -> Result<PathBuf> {
        let tree = empty(self.workspace.target().join("xtask/package/debian"))?;
        copy(&self.program, &tree.join("usr/bin/eigenshift"))?;
        copy(&self.packaging("eigenshift.toml"), &tree.join("usr/share/eigenshift/eigenshift.toml"))?;
        fs::create_dir_all(tree.join("etc/eigenshift"))?;
        for unit in ["eigenshift.service", "eigenshift-relay.service"] {
            copy(&self.packaging(unit), &tree.join("usr/lib/systemd/system").join(unit))?;
        }
        let documents = tree.join("usr/share/doc/eigenshift");
        self.add_licences(&documents)?;
        fs::rename(documents.join("LICENSE-MIT"), documents.join("copyright"))?;
        for entry in fs::read_dir(&self.help)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let to = match name.as_str() {
                "eigenshift.bash" => "usr/share/bash-completion/completions/eigenshift".to_owned(),
                "_eigenshift" => "usr/share/zsh/vendor-completions/_eigenshift".to_owned(),
                "eigenshift.fish" => "usr/share/fish/vendor_completions.d/eigenshift.fish".to_owned(),
                page => format!("usr/share/man/man1/{page}"),
            };
            copy(&path, &tree.join(&to))?;
            if name.ends_with(".1") {
                workspace::run(Command::new("gzip").arg("-9n").arg(tree.join(&to)), "gzip")?;
            }
        }
        for name in ["control", "postinst", "prerm", "postrm"] {
            copy(&self.packaging("debian").join(name), &tree.join("DEBIAN").join(name))?;
        }
        let control = tree.join("DEBIAN/control");
        let text = fs::read_to_string(&control)?;
        let text = text.replace("ARCHITECTURE", self.processor.debian()).replace("GLIBC", &self.glibc);
        fs::write(&control, text.replace("VERSION", VERSION))?;
        let path = debian(self.workspace, self.processor);
        let mut build = self.dated("dpkg-deb");
        workspace::run_quietly(build.args(["--root-owner-group", "--build"]).arg(&tree).arg(&path), "dpkg-deb")?;
        Ok(path)
    }

    /// Builds the image. It contains the program and only the parts of Debian that it needs, so there is no shell.
    fn image(&self) -> Result<PathBuf> {
        let files = empty(self.workspace.target().join("xtask/package/image"))?;
        copy(&self.program, &files.join("usr/bin/eigenshift"))?;
        copy(&self.packaging("eigenshift.toml"), &files.join("etc/eigenshift/eigenshift.toml"))?;
        self.add_licences(&files.join("usr/share/doc/eigenshift"))?;
        let root = files.with_extension("tar");
        let mut strap = self.dated("mmdebstrap");
        strap.args(["--quiet", "--variant=extract", "--include=base-files,libc6,libgcc-s1,ca-certificates"]);
        strap.arg(format!("--architectures={}", self.processor.debian()));
        strap.arg(format!("--extract-hook=cp --recursive {}/. \"$1\"", files.display()));
        for hook in [
            "mkdir -p \"$1/etc/ssl/certs\" \"$1/var/lib/eigenshift\" \"$1/tmp\"",
            "cat \"$1\"/usr/share/ca-certificates/mozilla/*.crt > \"$1/etc/ssl/certs/ca-certificates.crt\"",
            "chmod 1777 \"$1/tmp\"",
            "chmod 700 \"$1/var/lib/eigenshift\"",
        ] {
            strap.arg(format!("--extract-hook={hook}"));
        }
        strap.arg(format!("--extract-hook=chown {IMAGE_USER} \"$1/var/lib/eigenshift\""));
        workspace::run(strap.arg(codename()?).arg(&root), "mmdebstrap")?;
        let path = image(self.workspace, self.processor);
        docker::write(&path, &root, self.processor, &self.date)?;
        Ok(path)
    }

    /// Lists all dependencies in CycloneDX's format.
    fn dependencies(&self) -> Result<PathBuf> {
        let program = packages::cargo_tool(self.workspace, &CYCLONEDX)?;
        let mut list = self.workspace.child(program, &self.workspace.root.join("host/cli"));
        list.env("SOURCE_DATE_EPOCH", &self.date).args(["cyclonedx", "--format", "json"]);
        workspace::run_quietly(list.args(["--override-filename", "eigenshift-dependencies"]), "cargo cyclonedx")?;
        let own = self.workspace.root.join("host/cli/eigenshift-dependencies.json");
        let text = fs::read_to_string(&own).with_context(|| format!("cannot read {}", own.display()))?;
        // The tool writes a list beside each package of the workspace.
        let mut others = self.workspace.child("git", &self.workspace.root);
        others.args(["clean", "--quiet", "--force", "--", "*/eigenshift-dependencies.json"]);
        workspace::run(&mut others, "git clean")?;
        let path = folder(self.workspace).join(format!("eigenshift-{VERSION}.cdx.json"));
        fs::write(&path, text.replace(&*self.workspace.root.to_string_lossy(), "/eigenshift"))?;
        Ok(path)
    }

    fn compose(&self) -> Result<PathBuf> {
        let path = folder(self.workspace).join("compose.yaml");
        fs::write(&path, fs::read_to_string(self.packaging("compose.yaml"))?.replace("VERSION", VERSION))?;
        Ok(path)
    }
}

/// Cross-compiles the program for arm64.
fn for_arm64(workspace: &Workspace) -> Result<PathBuf> {
    const TARGET: &str = "aarch64-unknown-linux-gnu";
    let library = Library::find_for(TARGET, &workspace.cache, &workspace.root)?;
    let mut build = workspace.cargo(&workspace.root);
    build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", ARM64_LINKER.0);
    if let Some(sysroot) = library.sysroot() {
        build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS", format!("--sysroot={}", sysroot.display()));
    }
    build.args(["build", "--release", "--locked", "--package", "eigenshift", "--target", TARGET]);
    workspace::run(&mut build, "cargo build")?;
    Ok(workspace.target().join(TARGET).join("release/eigenshift"))
}

/// The release of Debian on this machine: its glibc is new enough for a program that was built here.
pub fn codename() -> Result<String> {
    let text = fs::read_to_string("/etc/os-release")?;
    let name = text.lines().find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    name.map(str::to_owned).context("/etc/os-release names no release of Debian")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_function_decides_which_glibc_is_needed() {
        let program = b"..GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0GLIBC_2.";
        assert_eq!(glibc(program).as_deref(), Some("2.34"));
        assert_eq!(glibc(b"static"), None);
    }
}
