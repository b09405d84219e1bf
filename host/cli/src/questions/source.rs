//! Asks an operator's own node, or all members of a descriptor, about questions.

use std::path::{Path, absolute};
use std::time::Duration;

use clap::Args;
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_env::Env;
use eigenshift_release::Descriptor;
use eigenshift_service::diagnosis::excerpt;
use eigenshift_service::replies::most_common;
use eigenshift_types::Service;
use futures::future::join_all;
use serde::de::DeserializeOwned;

use super::agreement::{self, Agreement, Reply};
use crate::client::AvsArgs;
use crate::plugin::{Members, PluginError, View};
use crate::{CliError, join};

/// A member asks its peers before it replies, and serves one such request at a time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds what a member can add to a replay command.
const MAX_SOURCE_CHAINS: usize = 16;

#[derive(Args, Debug)]
pub struct QuestionSourceArgs {
    /// The AVS's descriptor, a file or an https URL. The command asks the members that it lists, and needs no node.
    #[arg(long = "for", value_name = "DESCRIPTOR", conflicts_with_all = ["config", "avs"])]
    descriptor: Option<String>,
    #[command(flatten)]
    pub(super) avs: AvsArgs,
}

/// Quotes a word for a shell.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl QuestionSourceArgs {
    /// These options as a shell command needs them in any folder.
    pub(super) fn for_shell(&self) -> String {
        let file = |path: &Path| quoted(&absolute(path).unwrap_or_else(|_| path.to_owned()).to_string_lossy());
        match (&self.descriptor, &self.avs.avs) {
            (Some(url), _) if url.contains("://") => format!("--for {}", quoted(url)),
            (Some(path), _) => format!("--for {}", file(Path::new(path))),
            (None, Some(id)) => format!("--config {} --avs {}", file(&self.avs.node.config), quoted(id)),
            (None, None) => format!("--config {}", file(&self.avs.node.config)),
        }
    }
}

/// A member's reply, with its URL.
pub(super) type Attempt<T> = (String, Result<T, PostError>);

pub(super) struct Source {
    pub service: Service,
    /// The members that serve the expected cluster, by URL. There is at least one.
    pub members: Vec<(String, View)>,
    /// Whether the only member is the user's own node, whose advice can be trusted.
    is_own_node: bool,
    /// Why the other listed members are not asked.
    failures: Vec<String>,
    listed: usize,
    http: HttpClient,
}

impl Source {
    pub(super) async fn open(args: &QuestionSourceArgs) -> Result<Self, CliError> {
        let Some(descriptor) = &args.descriptor else {
            let (node, avs) = args.avs.connect()?;
            let view: View = node.get(&format!("/v1/avs/{avs}/status")).await?;
            let service = view.service.clone();
            let members = vec![(format!("http://{}", node.config.node.http), view)];
            let http = HttpClient::new(&Env::real());
            return Ok(Self { service, members, is_own_node: true, failures: Vec::new(), listed: 1, http });
        };
        Self::of(&join::read_descriptor(descriptor).await?).await
    }

    pub(super) async fn of(descriptor: &Descriptor) -> Result<Self, CliError> {
        let http = HttpClient::new(&Env::real());
        let listed = Members::of(descriptor);
        let replies = listed.ask().await;
        if replies.views.is_empty() {
            let unreachable = PluginError::NoMember { replies: replies.summary() };
            return Err(replies.other_cluster.unwrap_or(unreachable).into());
        }
        let mut failures = replies.failures;
        failures.extend(replies.other_cluster.map(|error| excerpt(&error.to_string())));
        let service = descriptor.service();
        Ok(Self { service, members: replies.views, is_own_node: false, failures, listed: listed.urls.len(), http })
    }

    /// `route` follows the AVS's id in the path.
    pub(super) async fn get<T: DeserializeOwned>(&self, url: &str, route: &str) -> Result<T, PostError> {
        self.http.get(url, &format!("/v1/avs/{}/{route}", self.service.avs), REPLY_TIMEOUT).await
    }

    /// Asks all members concurrently.
    pub(super) async fn ask<T: DeserializeOwned>(&self, route: &str) -> Vec<Attempt<T>> {
        let replies = join_all(self.members.iter().map(|(url, _)| self.get::<T>(url, route))).await;
        self.members.iter().map(|(url, _)| url.clone()).zip(replies).collect()
    }

    /// Returns the reply that most members share. There is no agreement to report about the user's own node.
    pub(super) fn choose<T: Reply>(&self, attempts: Vec<Attempt<T>>) -> Result<(T, Option<Agreement>), CliError> {
        let mut failures = self.failures.clone();
        let mut replies = Vec::new();
        for (url, result) in attempts {
            match result {
                Ok(reply) if self.is_own_node => return Ok((reply, None)),
                Ok(reply) => replies.push((url, reply)),
                Err(error) if self.is_own_node => return Err(CliError::Refused(error)),
                Err(error @ PostError::Refused { .. }) => failures.push(excerpt(&format!("{url}: {error}"))),
                Err(error) => failures.push(excerpt(&error.to_string())),
            }
        }
        let unreachable = PluginError::NoMember { replies: failures.join("; ") };
        let (reply, agreement) = agreement::choose(replies, self.listed, failures).ok_or(unreachable)?;
        Ok((reply, Some(agreement)))
    }

    /// The start block that most members report.
    pub(super) fn start_block(&self) -> Option<u64> {
        let blocks: Vec<u64> = self.members.iter().filter_map(|(_, view)| view.start_block).collect();
        most_common(&blocks).copied()
    }

    /// The ids of the source chains that most members read.
    pub(super) fn source_chains(&self) -> Vec<u64> {
        let ids = |view: &View| view.source_chains.iter().take(MAX_SOURCE_CHAINS).map(|chain| chain.id).collect();
        let lists: Vec<Vec<u64>> = self.members.iter().map(|(_, view)| ids(view)).collect();
        most_common(&lists).cloned().unwrap_or_default()
    }
}
