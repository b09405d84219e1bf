//! Follows the release channels of a node's AVSs: polls each channel, and proposes its release to the cluster.
//!
//! A follower only proposes. Approval, shadow run, activation and rollback are the same as for any other proposal. A follower's failures
//! appear in the AVS's status and log, and never stop the AVS.
//!
//! - this module: one follower for each AVS with a channel, and the access to that channel.
//! - `follower`: the loop of one follower.
//! - `next`: the pure rules.

mod follower;
mod next;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use eigenshift_engine::RequestError;
use eigenshift_engine::status::ChannelError;
use eigenshift_env::{Env, Pool};
use eigenshift_node::Node;
use eigenshift_release::{Client, ClientOptions, Credentials, InvalidSource, Release, ReleaseError, SourceError};
use eigenshift_types::{AvsId, Printable};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tracing::Instrument;

use self::follower::Follower;
use crate::config::{AvsConfig, provided};

/// How many followers may poll or propose at the same time. Only they have a release in memory, of up to 33 MiB each.
const MAX_CONCURRENT_TRANSFERS: usize = 4;

const MAX_MESSAGE_CHARS: usize = 512;

/// Why a node cannot follow a channel. The messages appear in the public status, so they name no local path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    /// The file in `channel-credentials` is missing, unreadable or not in Docker's format.
    #[error("the file in `channel-credentials` cannot be used: `eigenshift config check` says why")]
    Credentials,
    /// The proxy that `proxy` selects is not valid.
    #[error("the proxy in `proxy` cannot be used: `eigenshift config check` says why")]
    Proxy,
    /// The node cannot write the downloaded release to its data directory, or cannot read it back.
    #[error("cannot store the release in the data directory ({0}): free up disk space, or repair the disk")]
    Disk(std::io::ErrorKind),
    #[error(transparent)]
    Source(SourceError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error("the release was not proposed: {0}")]
    Proposal(#[from] RequestError),
}

impl From<SourceError> for FollowError {
    fn from(error: SourceError) -> Self {
        match error {
            // A channel is never a file, so this is the only file that its client reads.
            SourceError::File(_) => Self::Credentials,
            error => Self::Source(error),
        }
    }
}

impl From<std::io::Error> for FollowError {
    fn from(error: std::io::Error) -> Self {
        Self::Disk(error.kind())
    }
}

impl FollowError {
    pub fn code(&self) -> &str {
        match self {
            Self::Credentials => "channel-credentials",
            Self::Proxy => "channel-proxy",
            Self::Disk(_) => "channel-disk",
            Self::Source(error) => error.code(),
            Self::Release(error) => error.code(),
            Self::Proposal(error) => error.code(),
        }
    }

    /// Returns the error as the status and the log show it. A refusal of a proposal is the leader's text, so it is cleaned first.
    fn to_status(&self) -> ChannelError {
        let clean = |text: &str| Printable::Blanked.prefix(text, MAX_MESSAGE_CHARS);
        let message = match self {
            // The channel's server chooses the host of a redirect. It must not learn that host's private address from the public status.
            Self::Source(SourceError::Invalid(InvalidSource::AddressBlocked { server, .. })) => {
                format!(
                    "{server} has a blocked address: `eigenshift doctor` shows it, and `channel-addresses` allows it"
                )
            }
            error => error.to_string(),
        };
        ChannelError { code: clean(self.code()), message: clean(&message) }
    }
}

fn credentials(avs: &AvsConfig) -> Credentials {
    avs.channel_credentials.clone().map_or(Credentials::Anonymous, Credentials::File)
}

/// Returns a client with the AVS's address exceptions, proxy and credentials.
fn client(env: &Env, avs: &AvsConfig) -> Result<Client, FollowError> {
    let options = ClientOptions {
        addresses: provided::address_policy(&avs.channel_addresses),
        proxies: avs.proxies(avs.proxy.as_ref()).map_err(|_| FollowError::Proxy)?,
        credentials: credentials(avs),
        ..ClientOptions::default()
    };
    Ok(Client::new(env, options)?)
}

/// Downloads the release of an AVS's channel as its follower would, and checks its service and signers. `None` without a channel.
pub(crate) async fn probe(env: &Env, avs: &AvsConfig) -> Option<Result<Release, FollowError>> {
    let source = avs.channel.as_ref()?;
    let pull = async {
        let release = client(env, avs)?.pull(source).await?.release;
        release.verify_threshold(&avs.service(), &avs.publishers(), avs.publisher_threshold())?;
        Ok(release)
    };
    Some(pull.await)
}

/// Checks that the file in `channel-credentials`, if there is one, is readable and in Docker's format. Blocks.
pub(crate) fn check_credentials(avs: &AvsConfig) -> Result<(), SourceError> {
    credentials(avs).check()
}

/// What all followers of a node share.
struct Shared {
    node: Node,
    env: Env,
    /// Runs file I/O.
    pool: Pool,
    data_dir: PathBuf,
    transfers: Semaphore,
}

/// Runs the followers. `starts` receives the configuration of each AVS that starts or is reconfigured, and replaces that AVS's
/// follower. Dropping the future stops all followers.
pub(crate) async fn follow_all(
    node: Node,
    env: Env,
    pool: Pool,
    data_dir: PathBuf,
    mut starts: mpsc::UnboundedReceiver<AvsConfig>,
) {
    let shared = Arc::new(Shared { node, env, pool, data_dir, transfers: Semaphore::new(MAX_CONCURRENT_TRANSFERS) });
    // A `JoinSet` aborts its task when it is dropped.
    let mut followers: BTreeMap<AvsId, JoinSet<()>> = BTreeMap::new();
    while let Some(avs) = starts.recv().await {
        let id = avs.id.clone();
        followers.remove(&id);
        if let Some(follower) = Follower::new(Arc::clone(&shared), avs) {
            let span = tracing::error_span!("avs", avs = %id);
            followers.entry(id).or_default().spawn(follower.run().instrument(span));
        } else if let Some(handle) = shared.node.running(&id) {
            handle.set_channel(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_plugin::egress::Blocked;

    use super::*;

    #[test]
    fn the_status_omits_the_private_address_of_a_blocked_host() {
        let server = "database.internal".to_owned();
        let blocked = InvalidSource::AddressBlocked { server, address: [10, 1, 2, 3].into(), why: Blocked::Private };
        let error = FollowError::from(SourceError::from(blocked));
        let ChannelError { code, message } = error.to_status();
        assert!(code == "source-invalid" && !message.contains("10.1.2.3"), "{code}: {message}");
        assert!(error.to_string().contains("10.1.2.3"), "{error}");
    }
}
