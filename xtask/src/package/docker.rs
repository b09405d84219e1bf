//! Write a container image in the format of `docker save`, which Docker, Podman and containerd all load.
//!
//! Docker's classic image store refuses a bare OCI layout: it needs `manifest.json`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use eigenshift_testing::setup::workspace;
use serde_json::json;

use super::{IMAGE_USER, Processor, VERSION, dated_tar, empty, sha256};

/// The name under which the manual and compose.yaml run the image.
pub const NAME: &str = concat!("eigenshift:", env!("CARGO_PKG_VERSION"));
/// Docker looks [`NAME`] up in this form. Its containerd store does not expand a short name while it loads an image.
pub const QUALIFIED_NAME: &str = concat!("docker.io/library/eigenshift:", env!("CARGO_PKG_VERSION"));

const MANIFEST: &str = "manifest.json";
const CONFIG: &str = "config.json";
const LAYER: &str = "layer.tar.gz";

/// Writes an image to `path`. Its only layer is the tar file `root`. `date` is in seconds since 1970.
pub fn write(path: &Path, root: &Path, processor: Processor, date: &str) -> Result<()> {
    let folder = empty(root.with_extension("docker"))?;
    let layer = fs::read(root).with_context(|| format!("cannot read {}", root.display()))?;
    let mut gzip = Command::new("gzip");
    gzip.args(["-9n", "--stdout"]).arg(root).stdout(fs::File::create(folder.join(LAYER))?);
    workspace::run(&mut gzip, "gzip")?;
    let mut rfc3339 = Command::new("date");
    rfc3339.args(["--utc", "+%Y-%m-%dT%H:%M:%SZ"]).arg(format!("--date=@{date}"));
    let created = workspace::run_quietly(&mut rfc3339, "date")?.trim().to_owned();
    // Layers are identified by their content before compression.
    let diff_id = format!("sha256:{}", sha256(&layer));
    let config = json!({
        "architecture": processor.debian(),
        "os": "linux",
        "created": created,
        "config": {
            "User": IMAGE_USER,
            "WorkingDir": "/etc/eigenshift",
            "Entrypoint": ["/usr/bin/eigenshift"],
            "Cmd": ["run"],
            "StopSignal": "SIGTERM",
            "Env": ["PATH=/usr/bin", "HOME=/var/lib/eigenshift"],
            "Volumes": { "/var/lib/eigenshift": {} },
            "ExposedPorts": { "7100/tcp": {}, "8100/tcp": {} },
            "Labels": { "org.opencontainers.image.version": VERSION },
        },
        "rootfs": { "type": "layers", "diff_ids": [diff_id] },
        "history": [{ "created": created, "created_by": "cargo xtask package" }],
    });
    fs::write(folder.join(CONFIG), config.to_string())?;
    let manifest = json!([{ "Config": CONFIG, "RepoTags": [QUALIFIED_NAME], "Layers": [LAYER] }]);
    fs::write(folder.join(MANIFEST), manifest.to_string())?;
    dated_tar(path, &folder, &[CONFIG, LAYER, MANIFEST], date)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Follows what `docker load` reads and checks: `daemon/internal/image/tarexport/load.go` in moby.
    #[test]
    fn the_image_has_the_format_of_docker_and_the_name_in_the_manual() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let files = empty(folder.join("files")).unwrap();
        fs::write(files.join("eigenshift"), "a program").unwrap();
        let root = folder.join("root.tar");
        dated_tar(&root, &files, &["."], "0").unwrap();
        let archive = folder.join("image.tar");
        write(&archive, &root, Processor::Arm64, "86400").unwrap();

        let loaded = empty(folder.join("loaded")).unwrap();
        let mut tar = Command::new("tar");
        workspace::run(tar.args(["--extract", "--file"]).arg(&archive).arg("--directory").arg(&loaded), "tar").unwrap();
        let read = |name: &str| serde_json::from_slice::<Value>(&fs::read(loaded.join(name)).unwrap()).unwrap();
        let manifest = read("manifest.json");
        assert_eq!(manifest.as_array().unwrap().len(), 1);
        assert_eq!(manifest[0]["RepoTags"], json!([format!("docker.io/library/{NAME}")]));
        let config = read(manifest[0]["Config"].as_str().unwrap());
        assert_eq!(config["os"], "linux");
        assert_eq!(config["architecture"], "arm64");
        assert_eq!(config["created"], "1970-01-02T00:00:00Z");
        assert_eq!(config["config"]["Entrypoint"], json!(["/usr/bin/eigenshift"]));
        let diff_id = |layer: &Value| {
            let path = loaded.join(layer.as_str().unwrap());
            let unpacked = Command::new("gzip").args(["--decompress", "--stdout"]).arg(path).output().unwrap();
            assert_eq!(unpacked.stdout, fs::read(&root).unwrap());
            format!("sha256:{}", sha256(&unpacked.stdout))
        };
        let diff_ids: Vec<String> = manifest[0]["Layers"].as_array().unwrap().iter().map(diff_id).collect();
        assert_eq!(diff_ids.len(), 1);
        assert_eq!(config["rootfs"], json!({ "type": "layers", "diff_ids": diff_ids }));

        let shipped = |name: &str| fs::read_to_string(eigenshift_testing::root().join(name)).unwrap();
        assert!(shipped("docs/operators/operate.md").contains(&format!("docker run --rm {NAME} ")));
        assert!(shipped("packaging/compose.yaml").replace("VERSION", VERSION).contains(&format!("image: {NAME}\n")));

        let again = folder.join("again.tar");
        write(&again, &root, Processor::Arm64, "86400").unwrap();
        assert_eq!(fs::read(again).unwrap(), fs::read(archive).unwrap());
    }
}
