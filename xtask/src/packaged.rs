//! Try the packages as an operator would: in a fresh Debian system with systemd, and in a container.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::package::{self, Processor, debian, docker, image};
use crate::stages::needs::require_programs;

/// Runs as root in the fresh system, after it has booted.
const SCRIPT: &str = include_str!("packaged.sh");

/// Starts the script, then powers the system off.
const SERVICE: &str = "\
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'if bash /check/packaged.sh; then touch /check/passed; fi'
ExecStopPost=systemctl --no-block poweroff
StandardOutput=file:/check/log
StandardError=inherit
TimeoutStartSec=600
";

/// What the example's nodes need: configurations, keys and the plugin.
const EXAMPLE: [&str; 4] = [
    "README.md",
    "examples/price-oracle",
    "host/devkit/demo/price-oracle.wasm",
    "host/devkit/demo/price-oracle.avs.toml",
];

/// The named volume for the container's data.
const VOLUME: &str = "eigenshift-check";

/// Required programs, each with its Debian package.
const FOR_SYSTEM: [(&str, &str); 2] = [("systemd-nspawn", "systemd-container"), ("mmdebstrap", "mmdebstrap")];
const FOR_CONTAINER: [(&str, &str); 2] = [("podman", "podman"), ("runc", "runc")];

/// Fails if [`stage`] cannot run on this machine, and says what to do about it.
pub fn require_stage_tools(workspace: &Workspace) -> Result<()> {
    package::require_tools(workspace, Processor::NATIVE)?;
    require_programs(&FOR_CONTAINER)
}

/// The stage `packages`: builds the packages, and runs the demo with the Debian package's program and in the container image.
pub fn stage(workspace: &Workspace) -> Result<()> {
    package::write(workspace, Processor::NATIVE)?;
    let folder = workspace.target().join("xtask/package/unpacked");
    workspace::remove_folder(&folder)?;
    let mut unpack = Command::new("dpkg-deb");
    workspace::run(unpack.arg("--extract").arg(debian(workspace, Processor::NATIVE)).arg(&folder), "dpkg-deb")?;
    let mut program = Command::new(folder.join("usr/bin/eigenshift"));
    // Nothing of this clone or of its caches is at hand.
    program.current_dir(&folder).env_clear().env("HOME", &folder);
    workspace::run(program.args(["demo", "--tasks", "2"]), "the demo of the Debian package")?;
    with_image(workspace, || demo(VOLUME, "2", "the demo in a container"))
}

pub fn check(workspace: &Workspace) -> Result<()> {
    require_programs(&FOR_SYSTEM)?;
    require_programs(&FOR_CONTAINER)?;
    ensure!(
        debian(workspace, Processor::NATIVE).exists() && image(workspace, Processor::NATIVE).exists(),
        "there are no packages: run `cargo xtask package`"
    );
    in_debian(workspace)?;
    with_image(workspace, || in_container(workspace))
}

fn in_debian(workspace: &Workspace) -> Result<()> {
    let system = workspace.target().join("xtask/package/system");
    let archive = system.with_extension("tar");
    if !archive.exists() {
        let mut strap = Command::new("mmdebstrap");
        strap.args(["--quiet", "--variant=minbase"]);
        strap.arg("--include=systemd,systemd-sysv,dbus,ca-certificates,man-db,procps");
        // The archive gets its name only when it is complete.
        let partial = system.with_extension("partial.tar");
        workspace::run(strap.arg(package::codename()?).arg(&partial), "mmdebstrap")?;
        fs::rename(partial, &archive)?;
    }
    if system.exists() {
        fs::remove_dir_all(&system).with_context(|| format!("cannot remove {}", system.display()))?;
    }
    let files = system.join("check");
    fs::create_dir_all(&files)?;
    let mut unpack = Command::new("tar");
    workspace::run(unpack.args(["--extract", "--file"]).arg(&archive).arg("--directory").arg(&system), "tar")?;
    for path in EXAMPLE {
        let mut copy = Command::new("cp");
        workspace::run(copy.arg("--recursive").arg(workspace.root.join(path)).arg(&files), "cp")?;
    }
    fs::copy(debian(workspace, Processor::NATIVE), files.join("eigenshift.deb"))?;
    fs::write(files.join("packaged.sh"), SCRIPT)?;
    fs::write(system.join("etc/systemd/system/check.service"), SERVICE)?;
    let wants = system.join("etc/systemd/system/multi-user.target.wants");
    fs::create_dir_all(&wants)?;
    std::os::unix::fs::symlink("../check.service", wants.join("check.service"))?;
    println!("starting a fresh Debian system");
    let mut boot = Command::new("systemd-nspawn");
    boot.args(["--quiet", "--register=no", "--keep-unit", "--private-network", "--boot", "--directory"]).arg(&system);
    let ended = boot.stdin(Stdio::null()).output().context("cannot start systemd-nspawn")?;
    let log = fs::read_to_string(files.join("log")).unwrap_or_default();
    println!("{log}");
    let passed = files.join("passed").exists();
    ensure!(
        passed,
        "the package failed its checks in a fresh Debian system; {}",
        String::from_utf8_lossy(&ended.stderr)
    );
    fs::remove_dir_all(&system).with_context(|| format!("cannot remove {}", system.display()))
}

/// Podman reads Docker's archives and names, and needs no daemon.
fn podman() -> Command {
    let mut podman = Command::new("podman");
    // These options also work where no systemd manages the machine.
    podman.args(["--runtime=runc", "--cgroup-manager=cgroupfs"]);
    podman
}

/// Loads the image as the manual says, and removes it after `work`.
fn with_image(workspace: &Workspace, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let remove = || workspace::run_quietly(podman().args(["rmi", "--ignore", docker::QUALIFIED_NAME]), "podman rmi");
    // An image left by an earlier run would hide that the archive gives its image the wrong name.
    remove()?;
    workspace::run_quietly(podman().args(["load", "--input"]).arg(image(workspace, Processor::NATIVE)), "podman load")?;
    let worked = work();
    workspace::run_quietly(podman().args(["volume", "rm", "--force", VOLUME]), "podman volume rm")?;
    remove()?;
    worked
}

/// Runs the demo in the loaded image, with the restrictions of compose.yaml.
fn demo(volume: &str, tasks: &str, what: &str) -> Result<()> {
    let mut run = podman();
    run.args(["run", "--rm", "--pull=never", "--network=none"]);
    run.args(["--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096"]);
    run.args(["--read-only", "--tmpfs=/tmp", "--cap-drop=all", "--security-opt=no-new-privileges"]);
    run.arg(format!("--volume={volume}:/var/lib/eigenshift"));
    workspace::run(run.args([docker::NAME, "demo", "--tasks", tasks]), what)
}

fn in_container(workspace: &Workspace) -> Result<()> {
    demo(VOLUME, "4", "the demo in a container")?;
    // A volume with the group and mode that Kubernetes gives it.
    let volume = workspace.target().join("xtask/package/volume");
    fs::create_dir_all(&volume)?;
    let of_group = |path: &Path| -> Result<()> {
        workspace::run(Command::new("chown").args(["--recursive", ":10001"]).arg(path), "chown")?;
        workspace::run(Command::new("chmod").args(["--recursive", "u+rwX,g+rwXs"]).arg(path), "chmod")
    };
    for _ in 0..2 {
        of_group(&volume)?;
        let volume = volume.display().to_string();
        demo(&volume, "2", "the demo with a volume of a group")?;
    }
    fs::remove_dir_all(&volume).with_context(|| format!("cannot remove {}", volume.display()))
}
