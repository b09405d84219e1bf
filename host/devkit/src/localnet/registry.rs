//! The part of the OCI distribution protocol that `plugin push` and the nodes use, for one repository with one tag.
//!
//! The tag moves only after the release's component is compiled. The nodes share the cache, so none of them compiles it again.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::routing::{get, post, put};
use eigenshift_api::serve;
use eigenshift_env::Env;
use eigenshift_plugin::Host;
use eigenshift_plugin::files::{MAX_RELEASE_BYTES, split_release};
use eigenshift_types::sha256;
use http::StatusCode;
use http::header::LOCATION;
use serde_json::Value;
use tokio::sync::{Mutex, watch};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

const TAG: &str = "local";
const UPLOAD_PATH: &str = "/v2/plugin/upload";
/// A release has three: its layer, its configuration and its manifest.
const MAX_BLOBS: usize = 3 * 16;

struct Registry {
    /// With their digests, newest first.
    blobs: Mutex<VecDeque<(String, Bytes)>>,
    /// The manifest that was last pushed to the tag.
    pushed: watch::Sender<Bytes>,
    /// The manifest that the tag serves.
    tagged: Mutex<Option<Bytes>>,
}

impl Registry {
    async fn find(&self, digest: &str) -> Option<Bytes> {
        let blobs = self.blobs.lock().await;
        blobs.iter().find(|blob| blob.0 == digest).map(|blob| blob.1.clone())
    }

    async fn component_of(&self, manifest: &[u8]) -> Option<Vec<u8>> {
        let manifest: Value = serde_json::from_slice(manifest).ok()?;
        let release = self.find(manifest.pointer("/layers/0/digest")?.as_str()?).await?;
        block_in_place(|| split_release(&release).ok().map(|parts| parts.component.to_vec()))
    }
}

async fn download(State(registry): State<Arc<Registry>>, Path(name): Path<String>) -> Result<Bytes, StatusCode> {
    let found = if name == TAG { registry.tagged.lock().await.clone() } else { registry.find(&name).await };
    found.ok_or(StatusCode::NOT_FOUND)
}

async fn put_blob(State(registry): State<Arc<Registry>>, body: Bytes) -> StatusCode {
    let digest = block_in_place(|| format!("sha256:{:x}", sha256(&body)));
    let mut blobs = registry.blobs.lock().await;
    blobs.push_front((digest, body));
    blobs.truncate(MAX_BLOBS);
    StatusCode::CREATED
}

async fn put_manifest(State(registry): State<Arc<Registry>>, Path(name): Path<String>, body: Bytes) -> StatusCode {
    if name != TAG {
        return StatusCode::NOT_FOUND;
    }
    registry.pushed.send_replace(body.clone());
    put_blob(State(registry), body).await
}

async fn move_tag(registry: Arc<Registry>, mut pushes: watch::Receiver<Bytes>, host: Host) {
    while pushes.changed().await.is_ok() {
        let manifest = pushes.borrow_and_update().clone();
        if let Some(component) = registry.component_of(&manifest).await {
            // The nodes report a broken release, as they do in production.
            let _ = host.precompile(component).await;
        }
        *registry.tagged.lock().await = Some(manifest);
    }
}

/// Serves on a free port of loopback until the process exits. Returns the channel.
pub(super) async fn start(env: &Env, host: Host) -> io::Result<String> {
    let listener = env.net.listen((Ipv4Addr::LOCALHOST, 0).into()).await?;
    let channel = format!("oci://{}/plugin:{TAG}", listener.local_addr());
    let (pushed, pushes) = watch::channel(Bytes::new());
    let registry = Arc::new(Registry { blobs: Mutex::default(), pushed, tagged: Mutex::default() });
    let router = Router::new()
        .route("/v2/plugin/blobs/uploads/", post(async || (StatusCode::ACCEPTED, [(LOCATION, UPLOAD_PATH)])))
        .route(UPLOAD_PATH, put(put_blob))
        .route("/v2/plugin/blobs/{name}", get(download))
        .route("/v2/plugin/manifests/{name}", get(download).put(put_manifest))
        .layer(DefaultBodyLimit::max(MAX_RELEASE_BYTES))
        .with_state(Arc::clone(&registry));
    env.spawn(move_tag(registry, pushes, host));
    env.spawn(serve::serve(env.clone(), listener, router, CancellationToken::new()));
    Ok(channel)
}
