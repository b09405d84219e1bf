//! `eigenshift relay`: deliver an AVS's finalized answers to webhooks and mirrors.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use clap::{Args, Subcommand};
use eigenshift_artifact::{Artifact, Schema};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_logs::LogFormat;
use eigenshift_node::{Logs, NodeError};
use eigenshift_relay::config::{self, Config};
use eigenshift_relay::cursor::{Cursor, Store};
use eigenshift_relay::{CancellationToken, Relay, RelayError, Types};
use eigenshift_types::B256;
use tokio::task::block_in_place;

use crate::plugin::Members;
use crate::shutdown::Shutdown;
use crate::{CliError, ask, join, systemd};

#[derive(Subcommand, Debug)]
pub enum RelayCommand {
    /// Deliver each finalized answer to the configured webhooks and mirrors, until the process is stopped.
    Run(RelayArgs),
    /// Show each destination's cursor, its last failure, and the answers that it has not received.
    Status(RelayArgs),
    /// Give up the answer that holds up a destination. A stopped relay does so at its next start.
    Skip {
        /// The `name` of a webhook or mirror.
        destination: String,
        #[command(flatten)]
        file: RelayArgs,
    },
}

#[derive(Args, Debug)]
pub struct RelayArgs {
    /// The relay's configuration file.
    #[arg(long, value_name = "FILE", default_value = config::FILE)]
    config: PathBuf,
}

impl RelayArgs {
    fn read(&self) -> Result<Config, RelayError> {
        Ok(block_in_place(|| Config::read(&self.config))?)
    }
}

enum TypeSource {
    Artifact(Box<Schema>),
    Members(Box<Members>),
}

#[async_trait]
impl Types for TypeSource {
    async fn schema(&self, hash: B256) -> Result<Option<Schema>, RelayError> {
        match self {
            Self::Artifact(schema) if hash.is_zero() || schema.hash() == hash => Ok(Some(Schema::clone(schema))),
            Self::Artifact(_) => Err(RelayError::NoTypes),
            Self::Members(members) => {
                let replies = members.ask().await;
                let schema = ask::schema(&replies, hash);
                // An outage of the members must not change what a receiver gets.
                let has_none = hash.is_zero() && (members.urls.is_empty() || !replies.views.is_empty());
                if schema.is_some() || has_none { Ok(schema) } else { Err(RelayError::NoTypes) }
            }
        }
    }
}

pub async fn run(command: RelayCommand) -> Result<(), CliError> {
    match command {
        RelayCommand::Run(file) => serve(file.read()?).await,
        RelayCommand::Status(file) => {
            let config = file.read()?;
            Ok(block_in_place(|| status(&config))?)
        }
        RelayCommand::Skip { destination, file } => {
            let config = file.read()?;
            Ok(block_in_place(|| skip(&config, &destination))?)
        }
    }
}

async fn serve(config: Config) -> Result<(), CliError> {
    systemd::start_watchdog();
    crate::logs::install("info", LogFormat::Text, Logs::default(), &config.data_dir).map_err(NodeError::Threads)?;
    let descriptor = join::read_descriptor(&config.descriptor).await?;
    let types = match &config.artifact {
        Some(path) => {
            let artifact = block_in_place(|| Artifact::read(path)).map_err(|why| file_error(path, why));
            let why = "the contract has no event `Schema`: remove `artifact`, or name the AVS's contract";
            let schema = artifact.and_then(|artifact| artifact.schema().ok_or_else(|| file_error(path, why)));
            TypeSource::Artifact(Box::new(schema.map_err(RelayError::Config)?))
        }
        None => TypeSource::Members(Box::new(Members::of(&descriptor))),
    };
    let env = Env::real();
    let follower = descriptor.verifier.filter(|_| !descriptor.registry_kind.has_tables());
    let registry = follower.unwrap_or(descriptor.registry);
    let relay =
        block_in_place(|| Relay::open(env.clone(), config, descriptor.chain_id, descriptor.service_manager, registry))?;
    let shutdown = Shutdown::on_signal().await.map_err(NodeError::Threads)?;
    let stop = CancellationToken::new();
    let signalled = stop.clone();
    env.spawn(async move {
        shutdown.begun().await;
        signalled.cancel();
    });
    Ok(relay.run(Arc::new(types), stop).await?)
}

fn status(config: &Config) -> Result<(), RelayError> {
    let disk = Env::real().disk;
    for name in config.names() {
        let Some(cursor) = Store::new(&disk, &config.data_dir, name).read()? else {
            println!("{name}: not started; run `eigenshift relay run`");
            continue;
        };
        let Cursor { next, delivered, refused, refusals, waiting, failure, .. } = cursor;
        println!("{name}: {delivered} delivered, {refused} given up, next block {}", next.block);
        if let Some(answer) = waiting {
            println!("  waiting   answer {} in transaction {}", answer.index, answer.transaction);
        }
        if let Some(why) = failure {
            println!("  failing   {why}");
        }
        for (answer, why) in refusals {
            println!("  given up  answer {} in transaction {}: {why}", answer.index, answer.transaction);
        }
    }
    Ok(())
}

fn skip(config: &Config, destination: &str) -> Result<(), RelayError> {
    if !config.names().any(|name| name == destination) {
        return Err(RelayError::UnknownDestination(destination.to_owned()));
    }
    let answer = Store::new(&Env::real().disk, &config.data_dir, destination).request_skip()?;
    let answer = answer.ok_or_else(|| RelayError::NothingToSkip(destination.to_owned()))?;
    println!("the relay will skip answer {} for {destination}, unless it arrives first", answer.index);
    Ok(())
}
