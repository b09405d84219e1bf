//! Pull and push releases.
//!
//! A node polls servers that other parties choose, so each reply must be limited while it is read, and each connection must go to the very
//! address that passed the filter. `oci-client` reads manifests, tokens and errors without a limit, and resolves names itself. `reqwest`
//! would be a second HTTP stack beside `eigenshift-env`, with proxy and certificate settings of its own. The part of the OCI distribution
//! specification that one artifact needs is small, so it is implemented here.
//!
//! - `registry`: the OCI distribution protocol, and the layout of a Wasm artifact.
//! - `session`: redirects and authentication.
//! - `challenge`: parses `WWW-Authenticate`.
//! - `transport`: one request, to a checked address.

mod challenge;
mod registry;
mod session;
mod transport;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::files::read_bounded;
use eigenshift_env::proxy::{self, Proxies};
use eigenshift_plugin::egress::{Network, Pattern, Policy};
use eigenshift_plugin::files::MAX_RELEASE_BYTES;
use eigenshift_types::{B256, Bytes, sha256};
use http::header::{ETAG, IF_NONE_MATCH};
use http::{HeaderValue, Method, StatusCode};

use self::registry::{Artifact, Repository};
use self::session::Session;
use self::transport::{Call, Transport};
use crate::credentials::Credentials;
use crate::error::{InvalidSource, SourceError, Unavailable};
use crate::release::Release;
use crate::source::{Reference, Selector, Source, WebUrl};

/// What a [`Client`] may reach, and how.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The private and loopback addresses that may be reached. By default there are none.
    pub addresses: Policy,
    /// A proxy is given the checked address, not the host name.
    pub proxies: Proxies,
    pub credentials: Credentials,
    /// Certificate authorities to trust besides the system's, in PEM.
    pub extra_roots: String,
    /// How long a connection may go without sending or receiving a byte. Default: 30 seconds.
    pub stall_timeout: Duration,
    /// Time limit of a whole pull or push. Default: 10 minutes, which the largest release needs at 0.5 Mbit/s.
    pub total_timeout: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            addresses: Policy::default(),
            proxies: Proxies::default(),
            credentials: Credentials::Anonymous,
            extra_roots: String::new(),
            stall_timeout: Duration::from_secs(30),
            total_timeout: Duration::from_secs(600),
        }
    }
}

impl ClientOptions {
    /// Uses Docker's credentials, or those in the file `credentials`, and the proxies in the environment variables.
    pub fn for_command(credentials: Option<PathBuf>) -> Result<Self, SourceError> {
        let proxies = Proxies::from_variables(proxy::variable).map_err(Unavailable::Proxy)?;
        Ok(Self { proxies, credentials: Credentials::Docker(credentials), ..Self::default() })
    }

    /// Lets the host of a source that the user typed have a private or loopback address. Metadata services stay blocked.
    #[must_use]
    pub fn allowing(mut self, typed: &Source) -> Self {
        if let Some(host) = typed.host() {
            let everything = ["0.0.0.0/0", "::/0"].into_iter().filter_map(|range| range.parse::<Network>().ok());
            self.addresses.allow.extend(everything.map(|range| (Pattern::Exact(host.clone()), range)));
        }
        self
    }
}

/// Identifies what a source served, for [`Client::pull_if_changed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision {
    /// The digest of the manifest in a registry, and of the file elsewhere.
    digest: B256,
    etag: Option<HeaderValue>,
}

/// A file as a source served it.
#[derive(Clone)]
pub struct Download {
    pub bytes: Bytes,
    pub revision: Revision,
    /// The source with the digest of this content. A file has no pinned form, and stays as it is.
    pub pinned: Source,
}

/// A release whose signer has not been checked yet.
#[derive(Clone)]
pub struct Pulled {
    pub release: Release,
    /// The release file.
    pub bytes: Bytes,
    pub revision: Revision,
    /// See [`Download::pinned`].
    pub pinned: Source,
}

/// A client for files, OCI registries and web servers. No method blocks. Cheap to clone.
#[derive(Clone)]
pub struct Client(Arc<Transport>);

impl Client {
    /// Starts the client's thread, which reads files and computes digests.
    pub fn new(env: &Env, options: ClientOptions) -> Result<Self, SourceError> {
        Ok(Self(Arc::new(Transport::new(env, options)?)))
    }

    /// Creates a client for a source that the user typed. See [`ClientOptions::for_command`] and [`ClientOptions::allowing`].
    pub fn for_command(env: &Env, typed: &Source, credentials: Option<PathBuf>) -> Result<Self, SourceError> {
        // An unsupported proxy in the environment must not keep a command from reading a file.
        if typed.is_file() {
            return Self::new(env, ClientOptions::default());
        }
        Self::new(env, ClientOptions::for_command(credentials)?.allowing(typed))
    }

    /// Downloads and decodes a release.
    #[eigenshift_env::boxed]
    pub async fn pull(&self, source: &Source) -> Result<Pulled, SourceError> {
        self.decode(self.download(source, MAX_RELEASE_BYTES).await?).await
    }

    /// Downloads a release file, unless the source still serves the revision `known`. Does not decode it, so that the caller can remember
    /// the revision of an invalid file too.
    #[eigenshift_env::boxed]
    pub async fn pull_if_changed(
        &self,
        source: &Source,
        known: Option<&Revision>,
    ) -> Result<Option<Download>, SourceError> {
        self.fetch(source, known, MAX_RELEASE_BYTES).await
    }

    /// Decodes a release file on the client's thread.
    #[eigenshift_env::boxed]
    pub async fn decode(&self, download: Download) -> Result<Pulled, SourceError> {
        let Download { bytes, revision, pinned } = download;
        let file = bytes.clone();
        let release = self.0.blocking(move || Release::decode(&file)).await??;
        Ok(Pulled { release, bytes, revision, pinned })
    }

    /// Downloads a file of at most `max_bytes`, and checks its digest if the source is pinned.
    #[eigenshift_env::boxed]
    pub async fn download(&self, source: &Source, max_bytes: usize) -> Result<Download, SourceError> {
        // Without a known revision, nothing is reported as unchanged.
        self.fetch(source, None, max_bytes).await?.ok_or(Unavailable::Worker.into())
    }

    /// Uploads a release to a tag in a registry. Returns the pinned reference, which is the same each time that the release is pushed.
    #[eigenshift_env::boxed]
    pub async fn push(&self, release: &Release, to: &Source) -> Result<Source, SourceError> {
        let release = release.clone();
        self.upload(self.0.blocking(move || Artifact::release(&release)).await??, to).await
    }

    /// Like [`Client::push`], for the text of a descriptor. [`Client::download`] reads it. See [`Source::descriptor_tag`].
    #[eigenshift_env::boxed]
    pub async fn push_descriptor(&self, text: &str, to: &Source) -> Result<Source, SourceError> {
        self.upload(Artifact::descriptor(text), to).await
    }

    async fn upload(&self, artifact: Artifact, to: &Source) -> Result<Source, SourceError> {
        let Source::Registry(reference @ Reference { selector: Selector::Tag(_), .. }) = to else {
            return Err(InvalidSource::NotATag.into());
        };
        let digest = self.within_timeout(Repository::new(&self.0, reference, "pull,push").push(artifact)).await?;
        Ok(pin(reference, digest))
    }

    async fn within_timeout<T>(&self, work: impl Future<Output = Result<T, SourceError>>) -> Result<T, SourceError> {
        let timeout = self.0.options.total_timeout;
        // Boxing keeps the futures of all callers small.
        self.0.env.timeout(timeout, Box::pin(work)).await.ok_or(Unavailable::Timeout(timeout))?
    }

    async fn fetch(
        &self,
        source: &Source,
        known: Option<&Revision>,
        max_bytes: usize,
    ) -> Result<Option<Download>, SourceError> {
        let fetching = async {
            match source {
                Source::File(path) => self.read_file(path.clone(), max_bytes).await.map(Some),
                Source::Registry(reference) => self.fetch_artifact(reference, known, max_bytes).await,
                Source::Web(url) => self.fetch_url(url, known, max_bytes).await,
            }
        };
        let download = self.within_timeout(fetching).await?;
        Ok(download.filter(|download| Some(&download.revision) != known))
    }

    async fn read_file(&self, path: PathBuf, max_bytes: usize) -> Result<Download, SourceError> {
        let pinned = Source::File(path.clone());
        let bytes = Bytes::from(self.0.blocking(move || read_bounded(&path, max_bytes as u64)).await??);
        let file = bytes.clone();
        let digest = self.0.blocking(move || sha256(&file)).await?;
        Ok(Download { bytes, revision: Revision { digest, etag: None }, pinned })
    }

    async fn fetch_artifact(
        &self,
        reference: &Reference,
        known: Option<&Revision>,
        max_bytes: usize,
    ) -> Result<Option<Download>, SourceError> {
        let pulled =
            Repository::new(&self.0, reference, "pull").pull(known.map(|known| known.digest), max_bytes).await?;
        Ok(pulled.map(|(digest, bytes)| Download {
            bytes: bytes.into(),
            revision: Revision { digest, etag: None },
            pinned: pin(reference, digest),
        }))
    }

    async fn fetch_url(
        &self,
        url: &WebUrl,
        known: Option<&Revision>,
        max_bytes: usize,
    ) -> Result<Option<Download>, SourceError> {
        let etag = known.and_then(|known| known.etag.clone());
        let mut call = Call::new(Method::GET, url.server.url(&url.path), max_bytes);
        if let Some(etag) = &etag {
            call.headers.insert(IF_NONE_MATCH, etag.clone());
        }
        let reply = Session::new(&self.0, url.server.clone(), None).send(call).await?;
        if reply.status == StatusCode::NOT_MODIFIED && etag.is_some() {
            return Ok(None);
        }
        let reply = reply.success()?;
        let digest = self.0.digest(&reply.body, url.digest).await?;
        Ok(Some(Download {
            revision: Revision { digest, etag: reply.headers.get(ETAG).cloned() },
            bytes: reply.body.into(),
            pinned: Source::Web(WebUrl { digest: Some(digest), ..url.clone() }),
        }))
    }
}

fn pin(reference: &Reference, digest: B256) -> Source {
    Source::Registry(Reference { selector: Selector::Digest(digest), ..reference.clone() })
}
