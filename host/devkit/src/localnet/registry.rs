//! The part of the OCI distribution protocol that the team's commands and the nodes use, for one repository with one channel.
//!
//! In a local network, the channel's tag moves only after the release's component is compiled. The nodes share the cache, so none
//! of them compiles it again.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::routing::{get, post, put};
use eigenshift_env::Env;
use eigenshift_env::http::serve;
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
/// A release or a descriptor has up to five: its layer, its configuration, and its manifest under three names.
const MAX_BLOBS: usize = 1024;
const MAX_STORED_BYTES: usize = 16 * MAX_RELEASE_BYTES;

struct Registry {
    /// With their digests or tags, newest first.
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

    async fn store(&self, name: String, body: Bytes) {
        let mut blobs = self.blobs.lock().await;
        blobs.retain(|blob| blob.0 != name);
        blobs.push_front((name, body));
        blobs.truncate(MAX_BLOBS);
        while blobs.iter().map(|blob| blob.1.len()).sum::<usize>() > MAX_STORED_BYTES {
            blobs.pop_back();
        }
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
    registry.store(digest, body).await;
    StatusCode::CREATED
}

async fn put_manifest(State(registry): State<Arc<Registry>>, Path(name): Path<String>, body: Bytes) -> StatusCode {
    let status = put_blob(State(Arc::clone(&registry)), body.clone()).await;
    if name == TAG {
        registry.pushed.send_replace(body);
    } else if !name.contains(':') {
        registry.store(name, body).await;
    }
    status
}

async fn move_tag(registry: Arc<Registry>, mut pushes: watch::Receiver<Bytes>, host: Option<Host>) {
    while pushes.changed().await.is_ok() {
        let manifest = pushes.borrow_and_update().clone();
        if let Some(host) = &host
            && let Some(component) = registry.component_of(&manifest).await
        {
            // The nodes report a broken release, as they do in production.
            let _ = host.precompile(component).await;
        }
        *registry.tagged.lock().await = Some(manifest);
    }
}

/// Serves on a free port of loopback until the process exits. Returns the channel. `host` compiles each release.
pub(super) async fn start(env: &Env, host: Option<Host>) -> io::Result<String> {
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
