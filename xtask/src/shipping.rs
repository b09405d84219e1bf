//! Ship a plugin through a real OCI registry, and exchange releases with an independent client.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite::{Group, Options, Suite};

/// Unpacks the Debian package `$1`, and the libraries that it names, and writes the script `run`, which starts its program. Installing
/// `docker-registry` instead would start a service.
const UNPACK: &str = r#"
set -e
apt-get download "$1"
libraries=$(dpkg-deb --field "$1"_*.deb Depends | tr , '\n' | awk '$1 ~ /^lib/ && $1 != "libc6" { print $1 }')
[ -z "$libraries" ] || apt-get download $libraries
for package in *.deb; do dpkg-deb --extract "$package" files; rm "$package"; done
mkdir lib
find files -name '*.so.*' -exec cp -L {} lib \;
printf '#!/bin/sh\nhere=$(dirname "$0")\nLD_LIBRARY_PATH="$here/lib" exec "$here/files/usr/bin/%s" "$@"\n' "$1" > run
chmod +x run
./run --version
"#;

/// The stage `shipping`.
pub fn stage(workspace: &Workspace) -> Result<()> {
    let variables =
        vec![("EIGENSHIFT_DOCKER_REGISTRY", registry(workspace)?), ("EIGENSHIFT_SKOPEO", skopeo(workspace)?)];
    Suite::build(workspace)?.run_group(Group::Shipping, |_| true, &Options { variables, serial: false })
}

/// Returns the path of the OCI registry's program.
pub fn registry(workspace: &Workspace) -> Result<PathBuf> {
    program(workspace, "docker-registry", "an OCI registry")
}

pub fn skopeo(workspace: &Workspace) -> Result<PathBuf> {
    program(workspace, "skopeo", "a client for OCI registries")
}

/// Returns the path of a program. Takes it from the Debian package of the same name if it is not installed.
fn program(workspace: &Workspace, name: &str, purpose: &str) -> Result<PathBuf> {
    if Command::new(name).arg("--version").output().is_ok_and(|output| output.status.success()) {
        return Ok(name.into());
    }
    let fetch = |folder: &Path| {
        let mut unpack = Command::new("sh");
        unpack.args(["-c", UNPACK, "unpack", name]).current_dir(folder);
        workspace::run_quietly(&mut unpack, &format!("fetching {name}")).map(drop)
    };
    let folder = packages::cached(workspace, name, &format!("{name} ({purpose})"), fetch)
        .with_context(|| format!("{name} is missing: put it on the PATH, or on Debian, run `apt-get update`"))?;
    Ok(folder.join("run"))
}
