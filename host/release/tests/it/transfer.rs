//! Pushing and pulling.

use eigenshift_release::Source;
use eigenshift_testing::registry::{Reply, Server, digest};
use serde_json::{Value, json};

use crate::{COMPONENT, MANIFEST_PATH, assert_fails, client, options, registry, release, tag, web};

fn manifest(server: &Server) -> Value {
    serde_json::from_slice(&server.get(MANIFEST_PATH)).unwrap()
}

fn blob_path(digest: &str) -> String {
    format!("/v2/team/oracle/blobs/{digest}")
}

#[tokio::test]
async fn a_push_is_repeatable_and_its_pinned_reference_outlives_the_tag() {
    let server = Server::registry();
    let client = client(options());
    let pinned = client.push(&release(0), &tag(&server)).await.unwrap();
    assert_eq!(client.push(&release(0), &tag(&server)).await.unwrap(), pinned);
    assert_eq!(client.pull(&tag(&server)).await.unwrap().pinned, pinned);

    client.push(&release(1), &tag(&server)).await.unwrap();
    assert_eq!(client.pull(&tag(&server)).await.unwrap().release, release(1));
    assert_eq!(client.pull(&pinned).await.unwrap().release, release(0));
    assert_fails(client.push(&release(1), &pinned).await, "source-invalid", "only to a tag");
}

#[tokio::test]
async fn a_release_keeps_a_tag_of_its_own_if_the_registry_allows_one() {
    let server = registry().await;
    let first = server.get(MANIFEST_PATH);
    server.intercept(|request| request.path.contains("/manifests/release-").then(|| Reply::status(403)));
    client(options()).push(&release(1), &tag(&server)).await.unwrap();
    let permanent = digest(&first).replace("sha256:", "/v2/team/oracle/manifests/release-");
    assert_eq!(server.get(&permanent), first);
    assert_ne!(server.get(MANIFEST_PATH), first);
}

#[tokio::test]
async fn a_descriptor_has_its_own_tag_and_leaves_the_channel_as_it_is() {
    let server = registry().await;
    let client = client(options());
    let channel = server.get(MANIFEST_PATH);
    let own = tag(&server).descriptor_tag().unwrap();
    assert_eq!(own.to_string(), server.oci("team/oracle:main-descriptor"));
    let pinned = client.push_descriptor("first", &own).await.unwrap();
    client.push_descriptor("second", &own).await.unwrap();
    assert_eq!(client.download(&pinned, 100).await.unwrap().bytes.to_vec(), b"first");
    assert_eq!(client.download(&own, 100).await.unwrap().bytes.to_vec(), b"second");
    assert_eq!(server.get(MANIFEST_PATH), channel);
    assert!(client.pull(&own).await.is_err() && pinned.descriptor_tag().is_none());
}

#[tokio::test]
async fn a_pushed_release_has_the_standard_wasm_layout() {
    let server = registry().await;
    let manifest = manifest(&server);
    let layer = digest(&release(0).encode());
    assert_eq!(manifest["config"]["mediaType"], "application/vnd.wasm.config.v0+json");
    assert_eq!(manifest["layers"][0]["mediaType"], "application/wasm");
    assert_eq!(manifest["layers"][0]["digest"], layer);
    let config = server.get(&blob_path(manifest["config"]["digest"].as_str().unwrap()));
    assert_eq!(manifest["config"]["size"], config.len());
    let config: Value = serde_json::from_slice(&config).unwrap();
    assert_eq!(config["os"], "wasip2");
    assert_eq!(config["layerDigests"], json!([layer]));
}

#[tokio::test]
async fn artifacts_of_other_clients_are_pulled() {
    let server = registry().await;
    for (config, layer) in [
        ("application/vnd.wasm.config.v1+json", "application/vnd.wasm.content.layer.v1+wasm"),
        ("application/vnd.oci.empty.v1+json", "application/vnd.oci.image.layer.v1.tar"),
    ] {
        let mut manifest = manifest(&server);
        manifest["config"]["mediaType"] = config.into();
        manifest["layers"][0]["mediaType"] = layer.into();
        server.put(MANIFEST_PATH, manifest.to_string());
        assert_eq!(client(options()).pull(&tag(&server)).await.unwrap().release, release(0));
    }
}

#[tokio::test]
async fn an_unchanged_source_is_not_downloaded_again() {
    let server = registry().await;
    let client = client(options());
    server.put("/release.wasm", release(0).encode());
    let sources = [tag(&server), web(&server, "/release.wasm")];
    let mut known = Vec::new();
    for source in &sources {
        let revision = client.pull(source).await.unwrap().revision;
        let before = server.requests().len();
        assert!(client.pull_if_changed(source, Some(&revision)).await.unwrap().is_none());
        let requests = server.requests().split_off(before);
        assert_eq!(requests.len(), 1);
        assert!(requests[0].method == "HEAD" || requests[0].header("if-none-match").is_some());
        known.push(revision);
    }

    // A server that supports neither HEAD nor ETags.
    server.intercept(|request| match request.method.as_str() {
        "HEAD" => Some(Reply::status(405)),
        _ => (request.path == "/plain").then(|| Reply::ok(release(0).encode())),
    });
    for source in [tag(&server), web(&server, "/plain")] {
        let revision = client.pull(&source).await.unwrap().revision;
        assert!(client.pull_if_changed(&source, Some(&revision)).await.unwrap().is_none());
    }

    server.intercept(|_| None);
    client.push(&release(1), &tag(&server)).await.unwrap();
    server.put("/release.wasm", release(1).encode());
    for (source, revision) in sources.iter().zip(&known) {
        let download = client.pull_if_changed(source, Some(revision)).await.unwrap().unwrap();
        assert_eq!(client.decode(download).await.unwrap().release, release(1));
    }
}

#[tokio::test]
async fn content_with_another_digest_is_refused() {
    let server = registry().await;
    let client = client(options());
    server.put("/release.wasm", release(0).encode());
    let pinned_url = client.pull(&web(&server, "/release.wasm")).await.unwrap().pinned;
    let pinned_reference = client.pull(&tag(&server)).await.unwrap().pinned;
    assert_eq!(client.pull(&pinned_url).await.unwrap().release, release(0));

    server.put("/release.wasm", release(1).encode());
    server.put(&blob_path(&digest(&release(0).encode())), release(1).encode());
    server.put(&format!("/v2/team/oracle/manifests/{}", digest(&server.get(MANIFEST_PATH))), "{}");
    for source in [pinned_url, pinned_reference, tag(&server)] {
        assert_fails(client.pull(&source).await, "source-invalid", "has the digest");
    }
}

#[tokio::test]
async fn a_manifest_that_is_not_one_small_wasm_layer_is_refused() {
    let server = registry().await;
    let layer = manifest(&server)["layers"][0].clone();
    let with = |key: &str, value: Value| {
        let mut layer = layer.clone();
        layer["annotations"] = Value::Null;
        layer[key] = value;
        json!({ "layers": [layer] })
    };
    for (manifest, fragment) in [
        (json!({ "manifests": [layer] }), "image index"),
        (json!({ "layers": [layer, layer] }), "2 layers"),
        (with("mediaType", json!("tar\u{1b}[2J")), "has the type"),
        (with("size", json!(34 << 20)), "more than"),
        (with("digest", json!("sha256:../../other")), "invalid manifest"),
        (json!("<html>"), "invalid manifest"),
    ] {
        server.put(MANIFEST_PATH, manifest.to_string());
        assert_fails(client(options()).pull(&tag(&server)).await, "source-invalid", fragment);
    }
}

#[tokio::test]
async fn a_refusal_is_reported_with_its_status() {
    let server = Server::registry();
    for status in [401, 403, 404, 429, 503] {
        server.intercept(move |_| Some(Reply::status(status)));
        for source in [tag(&server), web(&server, "/release.wasm?key=s3cret")] {
            let outcome = client(options()).pull(&source).await;
            assert!(!assert_fails(outcome, "source-unavailable", &format!("HTTP {status}")).contains("s3cret"));
        }
    }
}

#[tokio::test]
async fn a_file_is_a_source() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("release.wasm");
    let source = Source::File(path.clone());
    let client = client(options());
    assert_fails(client.pull(&source).await, "source-unavailable", "no such file");
    std::fs::write(&path, COMPONENT).unwrap();
    assert_fails(client.pull(&source).await, "no-release", "plugin release");
    std::fs::write(&path, release(0).encode()).unwrap();
    assert_eq!(client.pull(&source).await.unwrap().release, release(0));
}
