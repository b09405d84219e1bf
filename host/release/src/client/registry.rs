//! The OCI distribution protocol, for artifacts in the CNCF's Wasm layout: a configuration, and one layer that is the component.
//! A descriptor has the same layout, with media types of its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use eigenshift_plugin::egress::{Host, Target};
use eigenshift_plugin::inspect::{Interface, inspect};
use eigenshift_types::{B256, sha256};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::session::Session;
use super::transport::{Call, MAX_REPLY_BYTES, Reply, Transport};
use crate::credentials::DOCKER_HUB;
use crate::error::{InvalidSource, SourceError, quote};
use crate::release::Release;
use crate::source::{Reference, Selector, parse_digest};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.wasm.config.v0+json";
const LAYER_TYPE: &str = "application/wasm";
/// The layer type that goes with `application/vnd.wasm.config.v1+json`, the configuration of the older layout.
const OLDER_LAYER_TYPE: &str = "application/vnd.wasm.content.layer.v1+wasm";
const DESCRIPTOR_CONFIG_TYPE: &str = "application/vnd.eigenshift.descriptor.config.v1+json";
const DESCRIPTOR_LAYER_TYPE: &str = "application/vnd.eigenshift.descriptor.v1+toml";
/// A registry replies 404 for a type that is not listed. Indexes are listed so that the error can name the real cause.
const ACCEPTED_TYPES: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json";
/// The annotation with a layer's file name. `oras pull` skips a layer without it.
const TITLE: &str = "org.opencontainers.image.title";

/// What a pull reads of a manifest. The configuration does not matter, because the release describes itself.
#[derive(Deserialize)]
struct ImageManifest {
    layers: Option<Vec<Layer>>,
    /// Present in an index.
    manifests: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Layer {
    media_type: String,
    digest: String,
    size: usize,
    annotations: Option<BTreeMap<String, String>>,
}

impl Layer {
    /// `oras push` gives every file the type of a tar archive unless the user names another, so the file name counts too.
    fn is_supported(&self) -> bool {
        let title = self.annotations.as_ref().and_then(|annotations| annotations.get(TITLE));
        [LAYER_TYPE, OLDER_LAYER_TYPE, DESCRIPTOR_LAYER_TYPE].contains(&self.media_type.as_str())
            || title.is_some_and(|title| title.ends_with(".wasm"))
    }
}

/// Returns the digest and the size of the manifest's only layer.
fn only_layer(reply: &Reply) -> Result<(B256, usize), InvalidSource> {
    let invalid = || reply.invalid("manifest");
    let manifest: ImageManifest = serde_json::from_slice(&reply.body).map_err(|_| invalid())?;
    if manifest.manifests.is_some() {
        return Err(InvalidSource::Index);
    }
    match manifest.layers.ok_or_else(invalid)?.as_slice() {
        [layer] if layer.is_supported() => {
            Ok((parse_digest(&layer.digest, "sha256:").ok_or_else(invalid)?, layer.size))
        }
        [layer] => Err(InvalidSource::LayerType(quote(&layer.media_type))),
        layers => Err(InvalidSource::Layers(layers.len())),
    }
}

struct Blob {
    bytes: Bytes,
    /// `sha256:` and the hexadecimal digits.
    digest: String,
}

impl Blob {
    fn new(bytes: Vec<u8>) -> Self {
        Self { digest: format!("sha256:{:x}", sha256(&bytes)), bytes: bytes.into() }
    }
}

/// A release or a descriptor as a registry stores it.
pub(super) struct Artifact {
    /// How its permanent tag begins.
    kind: &'static str,
    layer: Blob,
    config: Blob,
    manifest: Bytes,
}

impl Artifact {
    /// The bytes depend only on the release: the date is fixed, and keys are in alphabetical order. Blocks.
    pub fn release(release: &Release) -> Result<Self, InvalidSource> {
        let report =
            inspect(release.bundle.component()).map_err(|error| InvalidSource::Component(quote(&error.to_string())))?;
        let names = |interfaces: Vec<Interface>| interfaces.into_iter().map(|one| one.name).collect::<Vec<_>>();
        let exports = names(report.exports);
        let imports = names(report.imports);
        let layer = Blob::new(release.encode());
        let config = json!({
            "architecture": "wasm",
            "component": { "exports": exports, "imports": imports },
            "created": "1970-01-01T00:00:00Z",
            "layerDigests": [layer.digest],
            "os": "wasip2",
        });
        let config = Blob::new(config.to_string().into_bytes());
        Ok(Self::new("release", "release.wasm", (layer, LAYER_TYPE), (config, CONFIG_TYPE)))
    }

    pub fn descriptor(text: &str) -> Self {
        let layer = Blob::new(text.as_bytes().to_vec());
        let config = Blob::new(b"{}".to_vec());
        Self::new("descriptor", "descriptor.toml", (layer, DESCRIPTOR_LAYER_TYPE), (config, DESCRIPTOR_CONFIG_TYPE))
    }

    fn new(
        kind: &'static str,
        title: &str,
        (layer, layer_type): (Blob, &str),
        (config, config_type): (Blob, &str),
    ) -> Self {
        let manifest = json!({
            "config": { "digest": config.digest, "mediaType": config_type, "size": config.bytes.len() },
            "layers": [{
                "annotations": { TITLE: title },
                "digest": layer.digest,
                "mediaType": layer_type,
                "size": layer.bytes.len(),
            }],
            "mediaType": MANIFEST_TYPE,
            "schemaVersion": 2,
        });
        Self { kind, layer, config, manifest: manifest.to_string().into() }
    }
}

/// One pull from, or push to, a repository.
pub(super) struct Repository<'a> {
    transport: &'a Transport,
    session: Session<'a>,
    /// `SCHEME://HOST/v2/NAME`.
    base: String,
    selector: &'a Selector,
}

impl<'a> Repository<'a> {
    /// `actions` is the access that is needed: `pull`, or `pull,push`.
    pub fn new(transport: &'a Transport, reference: &'a Reference, actions: &str) -> Self {
        let Reference { server, name, selector } = reference;
        let server = match &server.host {
            // Docker Hub serves its API under another name.
            Host::Name(host) if host == "docker.io" => {
                Target { host: Host::Name(DOCKER_HUB.to_owned()), ..server.clone() }
            }
            _ => server.clone(),
        };
        let base = server.url(&format!("/v2/{name}"));
        let session = Session::new(transport, server, Some(format!("repository:{name}:{actions}")));
        Self { transport, session, base, selector }
    }

    fn manifest_call(&self, method: Method) -> Call {
        let mut call = Call::new(method, format!("{}/manifests/{}", self.base, self.selector), MAX_REPLY_BYTES);
        call.headers.insert(ACCEPT, HeaderValue::from_static(ACCEPTED_TYPES));
        call
    }

    /// Returns the manifest's digest and the layer, or `None` if that digest is `known`.
    pub async fn pull(mut self, known: Option<B256>, max_bytes: usize) -> Result<Option<(B256, Bytes)>, SourceError> {
        // Registries do not count HEAD against their pull limits. If it tells nothing, GET does.
        if known.is_some() {
            let reply = self.session.send(self.manifest_call(Method::HEAD)).await?;
            let digest = reply.headers.get("docker-content-digest").and_then(|value| value.to_str().ok());
            if reply.status.is_success() && digest.and_then(|digest| parse_digest(digest, "sha256:")) == known {
                return Ok(None);
            }
        }
        let manifest = self.session.send(self.manifest_call(Method::GET)).await?.success()?;
        let pinned = match self.selector {
            Selector::Digest(digest) => Some(*digest),
            Selector::Tag(_) => None,
        };
        let digest = self.transport.digest(&manifest.body, pinned).await?;
        if known == Some(digest) {
            return Ok(None);
        }
        let (layer, size) = only_layer(&manifest)?;
        if size > max_bytes {
            return Err(InvalidSource::TooLarge(max_bytes).into());
        }
        let call = Call::new(Method::GET, format!("{}/blobs/sha256:{layer:x}", self.base), size);
        let blob = self.session.send(call).await?.success()?.body;
        self.transport.digest(&blob, Some(layer)).await?;
        Ok(Some((digest, blob)))
    }

    /// Uploads the blobs, moves the tag, and adds a permanent one. Returns the manifest's digest.
    pub async fn push(mut self, artifact: Artifact) -> Result<B256, SourceError> {
        let Artifact { kind, layer, config, manifest } = artifact;
        self.upload(layer).await?;
        self.upload(config).await?;
        let digest = sha256(&manifest);
        let mut call = self.manifest_call(Method::PUT);
        call.headers.insert(CONTENT_TYPE, HeaderValue::from_static(MANIFEST_TYPE));
        call.body = manifest;
        self.session.send(call.clone()).await?.success()?;
        // Registries may delete untagged artifacts, which descriptors still pin. The artifact is published by now, so
        // a refusal, as of an immutable tag that exists, does not fail the push.
        call.url = format!("{}/manifests/{kind}-{digest:x}", self.base);
        let _ = self.session.send(call).await;
        Ok(digest)
    }

    /// A monolithic upload: POST, then PUT.
    async fn upload(&mut self, blob: Blob) -> Result<(), SourceError> {
        let start = Call::new(Method::POST, format!("{}/blobs/uploads/", self.base), MAX_REPLY_BYTES);
        let mut url = self.session.send(start).await?.success()?.location()?;
        // This keeps the location's own query, which holds the state of the upload.
        url.query_pairs_mut().append_pair("digest", &blob.digest);
        let mut call = Call::new(Method::PUT, url.into(), MAX_REPLY_BYTES);
        call.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        call.body = blob.bytes;
        self.session.send(call).await?.success()?;
        Ok(())
    }
}
