//! Finds the members that serve a shared map, and downloads it from them.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_engine::status::StatePage;
use eigenshift_env::Env;
use eigenshift_service::diagnosis::excerpt;
use eigenshift_service::replies::most_common;
use eigenshift_state::{Draft, MAX_BYTES, Map};
use eigenshift_types::B256;
use futures::future::join_all;
use serde::de::DeserializeOwned;

use super::source::{QuestionSourceArgs, Source};
use crate::CliError;

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one member may take to deliver all pages.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// How often a download of the current map starts, if the members keep replacing it.
const MAX_ATTEMPTS: usize = 3;

#[derive(Args, Debug)]
pub struct MapSourceArgs {
    /// A member's public URL. The command asks only that member, and needs no node. Add --avs if the member runs several AVSs.
    #[arg(long, value_name = "URL", conflicts_with_all = ["descriptor", "config"])]
    url: Option<String>,
    #[command(flatten)]
    members: QuestionSourceArgs,
}

/// Why `eigenshift state` cannot read the shared map.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The member at `--url` runs no AVS, or several.
    #[error("the member runs these AVSs: [{ids}]; choose one with --avs")]
    WhichAvs { ids: String },
    /// No member has sent entries that match the root. Members delete a version once a later one is final.
    #[error("no member has sent the map: {replies}")]
    NoMap { replies: String },
}

impl StateError {
    pub const fn code(&self) -> &'static str {
        match self {
            Self::WhichAvs { .. } => "state-needs-avs",
            Self::NoMap { .. } => "state-unavailable",
        }
    }
}

/// Why one member has not delivered the map.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Request(#[from] PostError),
    #[error("its entries do not match the root; ask another member")]
    OtherEntries,
    #[error("it is too slow; ask another member")]
    TooSlow,
}

fn is_refusal(error: &PostError, wanted: &str) -> bool {
    matches!(error, PostError::Refused { code, .. } if code == wanted)
}

/// What a member says about a map.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Version {
    root: B256,
    pub key_type: Option<String>,
    pub value_type: Option<String>,
}

/// The members to ask.
pub(super) struct Holders {
    pub urls: Vec<String>,
    avs: String,
    env: Env,
    http: HttpClient,
}

impl Holders {
    pub async fn open(args: &MapSourceArgs) -> Result<Self, CliError> {
        let env = Env::real();
        let http = HttpClient::new(&env);
        let Some(url) = &args.url else {
            let source = Source::open(&args.members).await?;
            let urls = source.members.iter().map(|(url, _)| url.clone()).collect();
            return Ok(Self { urls, avs: source.service.avs.to_string(), env, http });
        };
        let ids: Vec<String> = match &args.members.avs.avs {
            Some(id) => vec![id.clone()],
            None => http.get(url, "/v1/avs", REPLY_TIMEOUT).await.map_err(CliError::Refused)?,
        };
        let [avs] = ids.as_slice() else { return Err(StateError::WhichAvs { ids: excerpt(&ids.join(", ")) }.into()) };
        Ok(Self { urls: vec![url.clone()], avs: avs.clone(), env, http })
    }

    /// `rest` follows `state` in the path.
    async fn get<T: DeserializeOwned>(&self, url: &str, rest: &str) -> Result<T, PostError> {
        self.http.get(url, &format!("/v1/avs/{}/state{rest}", self.avs), REPLY_TIMEOUT).await
    }

    /// Asks all members concurrently.
    pub async fn ask<T: DeserializeOwned>(&self, rest: &str) -> Vec<Result<T, PostError>> {
        join_all(self.urls.iter().map(|url| self.get::<T>(url, rest))).await
    }

    /// Returns the map with the root `root`, or else with the root that most members report.
    pub async fn download(&self, root: Option<B256>) -> Result<(Version, Arc<Map>), StateError> {
        let mut failures = Vec::new();
        for _ in 0..MAX_ATTEMPTS {
            failures.clear();
            if let Some(found) = self.attempt(root, &mut failures).await {
                return Ok(found);
            }
            let is_replaced = failures.iter().any(
                |(_, failure)| matches!(failure, Failure::Request(error) if is_refusal(error, "unknown-state-root")),
            );
            if root.is_some() || !is_replaced {
                break;
            }
        }
        let replies: Vec<String> = failures.iter().map(|(url, why)| excerpt(&format!("{url}: {why}"))).collect();
        Err(StateError::NoMap { replies: replies.join("; ") })
    }

    async fn attempt(&self, root: Option<B256>, failures: &mut Vec<(String, Failure)>) -> Option<(Version, Arc<Map>)> {
        let query = root.map_or_else(|| "?limit=1".to_owned(), |root| format!("?limit=1&root={root}"));
        let mut versions = Vec::new();
        let mut urls = Vec::new();
        for (url, reply) in self.urls.iter().zip(self.ask::<StatePage>(&query).await) {
            match reply {
                Ok(StatePage { root: reported, key_type, value_type, .. }) => {
                    versions.push(Version { root: root.unwrap_or(reported), key_type, value_type });
                    urls.push(url);
                }
                Err(error) => failures.push((url.clone(), error.into())),
            }
        }
        let version = choose_version(&versions)?;
        let agreeing = versions.iter().filter(|other| other.root == version.root).count();
        if root.is_none() && agreeing < self.urls.len() {
            eprintln!("warning: only {agreeing} of {} members report this root", self.urls.len());
        }
        for url in urls {
            let pages = assemble(version.root, |query| async move { self.get::<StatePage>(url, &query).await });
            match self.env.timeout(DOWNLOAD_TIMEOUT, pages).await.unwrap_or(Err(Failure::TooSlow)) {
                Ok(map) => return Some((version, map)),
                Err(failure) => failures.push((url.clone(), failure)),
            }
        }
        None
    }
}

/// Chooses the root first: during a rollout, members that agree on it may declare different types.
fn choose_version(versions: &[Version]) -> Option<Version> {
    let roots: Vec<B256> = versions.iter().map(|version| version.root).collect();
    let root = *most_common(&roots)?;
    let agreeing: Vec<Version> = versions.iter().filter(|version| version.root == root).cloned().collect();
    most_common(&agreeing).cloned()
}

/// Builds a map from one member's pages. Each page must add a key, so the map's limits bound the work.
async fn assemble<F>(root: B256, get: impl Fn(String) -> F) -> Result<Arc<Map>, Failure>
where
    F: Future<Output = Result<StatePage, PostError>>,
{
    let mut draft = Draft::new(Arc::default(), MAX_BYTES);
    let mut query = format!("?root={root}");
    loop {
        let StatePage { entries, cursor, .. } = get(query).await?;
        let is_last = entries.is_empty();
        for entry in entries {
            if draft.get(&entry.key).is_some() || draft.set(entry.key.to_vec(), Some(entry.value.to_vec())).is_err() {
                return Err(Failure::OtherEntries);
            }
        }
        let Some(cursor) = cursor.filter(|_| !is_last) else { break };
        query = format!("?root={root}&cursor={cursor}");
    }
    let map = draft.commit();
    if map.root() == root { Ok(map) } else { Err(Failure::OtherEntries) }
}

#[cfg(test)]
mod tests {
    use eigenshift_engine::status::StateEntry;
    use futures::executor::block_on;

    use super::*;

    /// A member that sends these keys in two pages. `last_cursor` is that of the second.
    fn assembled(root: B256, pages: [&[u8]; 2], last_cursor: Option<u32>) -> Result<Arc<Map>, Failure> {
        block_on(assemble(root, |query| {
            let (keys, cursor) = if query.contains("cursor") { (pages[1], last_cursor) } else { (pages[0], Some(9)) };
            let entries =
                keys.iter().map(|key| StateEntry { key: vec![*key].into(), value: vec![7_u8].into() }).collect();
            std::future::ready(Ok(StatePage { root, key_type: None, value_type: None, entries, cursor }))
        }))
    }

    #[test]
    fn only_pages_that_give_the_root_become_a_map() {
        let mut draft = Draft::new(Arc::default(), MAX_BYTES);
        for key in 1..=3 {
            draft.set(vec![key], Some(vec![7])).unwrap();
        }
        let map = draft.commit();
        assert_eq!(assembled(map.root(), [&[1, 2], &[3]], None).unwrap().file(), map.file());
        for (second, cursor) in [(&[][..], None), (&[4][..], None), (&[][..], Some(9)), (&[3][..], Some(9))] {
            assert!(matches!(assembled(map.root(), [&[1, 2], second], cursor), Err(Failure::OtherEntries)));
        }
    }

    #[test]
    fn different_types_do_not_split_the_majority_for_a_root() {
        let version = |byte: u8, key_type: Option<&str>| Version {
            root: B256::repeat_byte(byte),
            key_type: key_type.map(str::to_owned),
            value_type: None,
        };
        let versions = [version(1, None), version(1, Some("address")), version(2, None)];
        assert_eq!(choose_version(&versions).unwrap().root, B256::repeat_byte(1));
    }
}
