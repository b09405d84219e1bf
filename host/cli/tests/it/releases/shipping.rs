//! What a team has published with an earlier release: release files, their form in an OCI registry, and descriptors.

use std::path::PathBuf;

use eigenshift_release::{Descriptor, Release as ReleaseFile, Shadow};
use eigenshift_testing::process::{alone, finish, of_release};
use eigenshift_testing::registry::{Server, digest};
use eigenshift_testing::releases::{self, Release, V0_3, V0_4, V0_5, V0_6};
use eigenshift_testing::test_each_release;
use serde_json::Value;

use super::ecdsa::{Avs, Plugin};
use super::{COMMAND_TIMEOUT, current};

const REFERENCE: &str = "team/frozen:stable";
const MANIFEST_PATH: &str = "/v2/team/frozen/manifests/stable";
const BLOBS_PATH: &str = "/v2/team/frozen/blobs";

/// The cluster's first version, and its next one, which asks for a shadow run.
const RELEASE_FILES: [&str; 2] = ["release.wasm", "shadow.wasm"];

/// The files that a release has written in one format.
#[derive(Clone, Copy, Debug)]
struct Published {
    release: Release,
    /// Of both the release files and the descriptor.
    format: u32,
}

impl Published {
    fn all() -> impl Iterator<Item = Self> {
        let first = [V0_3, V0_4, V0_5, V0_6].map(|release| Self { release, format: 1 });
        first.into_iter().chain(V0_4.and_later().map(|release| Self { release, format: 2 }))
    }

    fn plugin(self) -> Plugin {
        if self.format == 1 { Plugin::Squares } else { Plugin::SlowSquares }
    }

    fn folder(self) -> PathBuf {
        self.release.frozen().join(if self.format == 1 { "shipping" } else { "shipping-format-2" })
    }

    fn read(self, file: &str) -> Vec<u8> {
        std::fs::read(self.folder().join(file)).unwrap()
    }

    fn freeze(self) {
        let _alone = alone();
        let folder = tempfile::tempdir().unwrap();
        let mut avs = Avs::new(&releases::program("eigenshift"), folder.path(), self.plugin());
        avs.release("1.0.0", "release.wasm", &[]);
        avs.release("2.0.0", "shadow.wasm", &["--shadow", "2", "--differences", "1"]);
        avs.bootstrap();
        let registry = Server::registry();
        let channel = registry.oci(REFERENCE);
        avs.member.command(&["plugin", "push", "release.wasm", &channel]).success();
        let descriptor = avs.member.command(&["avs", "describe", "--channel", &channel]).success();

        let frozen = self.folder();
        std::fs::create_dir_all(&frozen).unwrap();
        for file in RELEASE_FILES {
            std::fs::copy(folder.path().join(file), frozen.join(file)).unwrap();
        }
        let manifest = registry.get(MANIFEST_PATH);
        let parsed: Value = serde_json::from_slice(&manifest).unwrap();
        let config = registry.get(&format!("{BLOBS_PATH}/{}", parsed["config"]["digest"].as_str().unwrap()));
        std::fs::write(frozen.join("oci-manifest.json"), manifest).unwrap();
        std::fs::write(frozen.join("oci-config.json"), config).unwrap();
        std::fs::write(frozen.join("descriptor.toml"), descriptor).unwrap();
    }
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_release_files_and_descriptors() {
    Published { release: Release::selected(), format: 2 }.freeze();
}

#[test]
fn release_files_and_descriptors_are_read_and_written_unchanged() {
    for published in Published::all() {
        let text = String::from_utf8(published.read("descriptor.toml")).unwrap();
        let descriptor = Descriptor::parse(text.as_bytes()).unwrap();
        assert_eq!(descriptor.to_toml(), text);
        assert_eq!(descriptor.format, published.format);
        let [first, next] = RELEASE_FILES.map(|file| {
            let bytes = published.read(file);
            let decoded = ReleaseFile::decode(&bytes.clone().into()).unwrap();
            assert!(decoded.encode() == bytes, "{published:?}: {file}");
            assert_eq!(decoded.format(), u64::from(published.format));
            let Descriptor { publishers, publisher_threshold, .. } = &descriptor;
            let signers = decoded.verify_threshold(&descriptor.service(), publishers, *publisher_threshold).unwrap();
            let expected = published.plugin().publishers();
            assert!(signers.len() == expected.len() && expected.iter().all(|signer| signers.contains(signer)));
            decoded
        });
        assert_eq!(descriptor.first_bundle, Some(first.bundle.digest()));
        assert_eq!(next.publication.shadow, Some(Shadow { tasks: 2, differences: 1 }));
    }
}

#[test]
fn a_descriptor_with_every_key_keeps_its_values() {
    for release in V0_3.and_later() {
        let text = std::fs::read_to_string(release.frozen().join("config/every-key.descriptor.toml")).unwrap();
        let now: toml::Table = Descriptor::parse(text.as_bytes()).unwrap().to_toml().parse().unwrap();
        let mut before: toml::Table = text.parse().unwrap();
        // The default curve is not written.
        before.remove("curve");
        assert_eq!(now, before);
    }
}

#[test]
fn a_release_that_an_earlier_program_pushed_to_a_registry_is_pulled() {
    for published in Published::all() {
        let registry = Server::registry();
        registry.put(MANIFEST_PATH, published.read("oci-manifest.json"));
        for file in ["oci-config.json", "release.wasm"] {
            let blob = published.read(file);
            registry.put(&format!("{BLOBS_PATH}/{}", digest(&blob)), blob);
        }
        let folder = tempfile::tempdir().unwrap();
        let source = registry.oci(REFERENCE);
        let pull = ["plugin", "pull", source.as_str(), "--out", "pulled.wasm"];
        finish(&mut of_release(current(), folder.path(), pull), COMMAND_TIMEOUT).success();
        let pulled = std::fs::read(folder.path().join("pulled.wasm")).unwrap();
        assert_eq!(digest(&pulled), digest(&published.read("release.wasm")), "{published:?}");
    }
}

test_each_release!(V0_3.., a_cluster_starts_with_a_release_file_and_activates_the_next_one);

fn a_cluster_starts_with_a_release_file_and_activates_the_next_one(release: Release) {
    // In the newest format that the release knows.
    let published = Published::all().filter(|published| published.release == release).last().unwrap();
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    for file in RELEASE_FILES {
        std::fs::write(folder.path().join(file), published.read(file)).unwrap();
    }
    let mut avs = Avs::new(current(), folder.path(), published.plugin());
    avs.bootstrap();
    avs.member.command(&["plugin", "deploy", "shadow.wasm"]).success();
    // The shadow run counts only tasks that begin after the node has loaded the version.
    let mut asked = 0;
    avs.member.until("the next version is active", || {
        avs.ask(1);
        asked += 1;
        avs.until_answered(asked);
        avs.member.status()["bundles"]["activations"] == 1
    });
}
