//! Polls the channel of one AVS, and proposes its release when [`next`] says so.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::status::{ChannelError, ChannelRelease, ChannelStatus};
use eigenshift_engine::{AvsHandle, Publication};
use eigenshift_env::Disk;
use eigenshift_env::disk::check_space;
use eigenshift_node::Phase;
use eigenshift_release::{Release, Revision, Source, SourceError};
use eigenshift_types::Bytes;

use super::next::{Next, Schedule, Trusted, View, next};
use super::{FollowError, Shared, client};
use crate::config::AvsConfig;

/// How often a follower compares the release that it has with the ledger. This needs no request.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Base of the backoff after a failed proposal.
const PROPOSAL_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A release that may have to be proposed later, without a new download.
struct Stored {
    trusted: Trusted,
    publication: Publication,
    /// The encoded bundle. The file has no name, so it disappears when it is closed, even in a crash.
    file: File,
    length: usize,
}

impl Stored {
    /// Blocks.
    fn write(release: Release, trusted: Trusted, disk: &dyn Disk, folder: &Path) -> io::Result<Self> {
        let bytes = release.bundle.to_bytes();
        check_space(disk, folder, bytes.len() as u64)?;
        let mut file = tempfile::tempfile_in(folder)?;
        file.write_all(&bytes)?;
        Ok(Self { trusted, publication: release.publication, file, length: bytes.len() })
    }

    /// Blocks.
    fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes.into())
    }
}

/// The file that the channel served last.
struct Latest {
    revision: Revision,
    /// A rejected file is remembered too, so that it is not downloaded at every poll.
    release: Result<Arc<Stored>, ChannelError>,
    proposals: Schedule,
    /// The result of this follower's last attempt to propose the release.
    proposal: Option<Result<(), ChannelError>>,
}

pub(super) struct Follower {
    shared: Arc<Shared>,
    avs: AvsConfig,
    source: Source,
    polls: Schedule,
    checked_at_ms: Option<u64>,
    poll_error: Option<ChannelError>,
    latest: Option<Latest>,
    logged_error: Option<ChannelError>,
}

impl Follower {
    /// Returns `None` if the AVS has no channel.
    pub fn new(shared: Arc<Shared>, avs: AvsConfig) -> Option<Self> {
        Some(Self {
            shared,
            source: avs.channel.clone()?,
            avs,
            polls: Schedule::default(),
            checked_at_ms: None,
            poll_error: None,
            latest: None,
            logged_error: None,
        })
    }

    /// Waits until the AVS runs. Returns once it is paused, has failed or is removed.
    pub async fn run(mut self) {
        loop {
            if self.handle().is_some() {
                // Review first, so that the status shows the channel during a slow first poll.
                self.review().await;
                if self.polls.is_due(self.now()) {
                    self.poll().await;
                    self.review().await;
                }
            } else if !self.is_starting() {
                return;
            }
            self.shared.env.clock.sleep(REVIEW_INTERVAL).await;
        }
    }

    /// The handle is not kept, because it would hold a paused AVS in memory.
    fn handle(&self) -> Option<AvsHandle> {
        self.shared.node.running(&self.avs.id)
    }

    /// Also true if the start has just completed.
    fn is_starting(&self) -> bool {
        let entries = self.shared.node.list();
        entries.iter().any(|entry| entry.avs == self.avs.id && matches!(entry.phase, Phase::Starting | Phase::Running))
    }

    fn now(&self) -> Duration {
        self.shared.env.clock.monotonic()
    }

    fn jitter(&self) -> u8 {
        let [jitter, ..] = self.shared.env.random_32();
        jitter
    }

    async fn on_pool<T: Send + 'static>(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        self.shared.pool.run(work).await.map_err(io::Error::other)?
    }

    async fn poll(&mut self) {
        match self.download().await {
            Ok(changed) => {
                self.latest = changed.or(self.latest.take());
                self.poll_error = None;
            }
            Err(error) => self.poll_error = Some(error.to_status()),
        }
        self.checked_at_ms = Some(self.shared.env.clock.unix_ms());
        self.polls.record(self.poll_error.is_some(), self.now(), self.avs.channel_interval(), self.jitter());
    }

    /// Returns `None` if the channel has not changed.
    async fn download(&self) -> Result<Option<Latest>, FollowError> {
        let _permit = self.shared.transfers.acquire().await;
        // A client has a thread, so a node with many AVSs keeps none between polls.
        let client = client(&self.shared.env, &self.avs)?;
        let known = self.latest.as_ref().map(|latest| &latest.revision);
        let Some(download) = client.pull_if_changed(&self.source, known).await? else { return Ok(None) };
        let revision = download.revision.clone();
        let checked = match client.decode(download).await {
            Ok(pulled) => Trusted::check(&pulled.release, &self.avs.service(), &self.avs.trusted_publishers())
                .map(|trusted| (pulled.release, trusted)),
            Err(SourceError::Release(error)) => Err(error),
            Err(error) => return Err(error.into()),
        };
        let release = match checked {
            Ok((release, trusted)) => {
                let folder = self.shared.data_dir.clone();
                let disk = Arc::clone(&self.shared.env.disk);
                Ok(Arc::new(self.on_pool(move || Stored::write(release, trusted, &*disk, &folder)).await?))
            }
            Err(error) => Err(FollowError::from(error).to_status()),
        };
        Ok(Some(Latest { revision, release, proposals: Schedule::default(), proposal: None }))
    }

    /// Acts on the latest release, and updates the AVS's status.
    async fn review(&mut self) {
        let release_error = self.advance().await.err();
        let error = self.poll_error.clone().or(release_error);
        if error != self.logged_error {
            match &error {
                Some(ChannelError { code, message }) => tracing::warn!(code = code.as_str(), "channel: {message}"),
                None => tracing::info!("the channel has recovered"),
            }
            self.logged_error.clone_from(&error);
        }
        let stored = self.latest.as_ref().and_then(|latest| latest.release.as_ref().ok());
        let seen =
            stored.map(|stored| ChannelRelease { digest: stored.trusted.digest, sequence: stored.trusted.sequence });
        if let Some(handle) = self.handle() {
            let source = public_name(&self.source);
            handle.set_channel(Some(ChannelStatus { source, checked_at_ms: self.checked_at_ms, error, seen }));
        }
    }

    /// Proposes the latest release if that is due. Fails with the reason why the release does not reach the cluster.
    async fn advance(&mut self) -> Result<(), ChannelError> {
        let Some(latest) = &self.latest else { return Ok(()) };
        let stored = latest.release.clone()?;
        let is_typed = stored.publication.is_typed();
        let Some(view) = self.view(matches!(latest.proposal, Some(Ok(()))), is_typed) else { return Ok(()) };
        if next(stored.trusted, &view).map_err(|error| FollowError::from(error).to_status())? != Next::Propose {
            return Ok(());
        }
        if !latest.proposals.is_due(self.now()) {
            return latest.proposal.clone().unwrap_or(Ok(()));
        }
        let proposal = self.propose(stored).await.map_err(|error| error.to_status());
        let now = self.now();
        let jitter = self.jitter();
        // A proposal can be displaced by newer ones. It is then repeated, but no more often than the channel is polled.
        let interval = if proposal.is_ok() { self.avs.channel_interval() } else { PROPOSAL_RETRY_INTERVAL };
        if let Some(latest) = &mut self.latest {
            latest.proposals.record(proposal.is_err(), now, interval, jitter);
            latest.proposal = Some(proposal.clone());
        }
        proposal
    }

    /// A node commits a proposal before it stores the bundle, and may fail in between. So its own proposals count only once this follower
    /// `has_proposed` successfully. The ledger accepts the repetition. If the release `is_typed`, the same holds for other nodes'
    /// proposals, which may have fewer signatures.
    fn view(&self, has_proposed: bool, is_typed: bool) -> Option<View> {
        let status = self.handle()?.status();
        let node = status.node;
        let bundles = status.bundles;
        let proposed = bundles.proposed.iter().filter(|proposal| has_proposed || (proposal.by != node && !is_typed));
        Some(View {
            activations: bundles.activations,
            active: bundles.active,
            proposed: proposed.map(|proposal| proposal.digest).collect(),
            rolled_back: bundles.rolled_back,
        })
    }

    async fn propose(&self, stored: Arc<Stored>) -> Result<(), FollowError> {
        let _permit = self.shared.transfers.acquire().await;
        let publication = stored.publication.clone();
        let sequence = publication.sequence;
        let bytes = self.on_pool(move || stored.read()).await?;
        // If the AVS has stopped, this follower is about to end.
        let Some(handle) = self.handle() else { return Ok(()) };
        let bundle = handle.propose_bundle(bytes, publication).await?;
        tracing::info!(%bundle, sequence, "proposed the channel's release");
        Ok(())
    }
}

/// Returns the source as the public status shows it. The path or the query of a URL may contain an access key, so both are left out.
fn public_name(source: &Source) -> String {
    let text = source.to_string();
    match source {
        Source::Web(_) => text.split(['/', '?']).take(3).collect::<Vec<_>>().join("/"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_omits_the_path_and_the_query_of_a_url() {
        let shown = |text: &str| public_name(&text.parse().unwrap());
        assert_eq!(shown("https://example.org:8443/secret/release.wasm?key=secret"), "https://example.org:8443");
        assert_eq!(shown("oci://example.org/team/oracle:main"), "oci://example.org/team/oracle:main");
    }
}
