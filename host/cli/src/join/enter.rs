//! Takes a configured AVS through registration and the join authorization to its start. Each step is skipped if it is done.

use std::io::{BufRead, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::files::file_io_error;
use eigenshift_node::{AvsEntry, Phase};
use eigenshift_plugin::manifest::Receiver;
use eigenshift_release::descriptor::printable;
use eigenshift_service::config::{self, AvsConfig, NodeConfig};
use eigenshift_service::join::JoinError;
use eigenshift_service::operator::{Delivery, Operator, Registration, sorted};
use eigenshift_service::{authorize, keys};
use eigenshift_types::{AvsId, RegistryKind};
use tokio::sync::mpsc;
use tokio::task::block_in_place;

use super::args::JoinArgs;
use super::files::{self, NodeUser};
use crate::authorize::print_instructions;
use crate::client::{AdminClient, ClientError};
use crate::{CliError, avs, say};

/// Interval between checks whether another command has added the signature.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A signature has 132 characters.
const MAX_LINE_BYTES: u64 = 1024;

/// The AVS that is being joined.
struct Joining<'a> {
    env: &'a Env,
    /// Absolute path of the configuration.
    config: &'a Path,
    node: &'a NodeConfig,
    avs: &'a AvsConfig,
    user: Option<NodeUser>,
    is_bootstrap: bool,
}

pub(super) async fn run(env: &Env, args: &JoinArgs, path: &Path, id: &AvsId, quorums: Vec<u8>) -> Result<(), CliError> {
    let path = std::path::absolute(path).map_err(|error| file_io_error(path, &error))?;
    let config = block_in_place(|| config::read(&path))?;
    let avs = config.avss.iter().find(|avs| avs.id == *id).ok_or_else(|| ClientError::NoSection(id.clone()))?;
    let has_run = config::has_run(&config.node.data_dir, id);
    let is_bootstrap = args.bootstrap && !has_run;
    // Only a section that was written for bootstrapping has settings that the operator has seen.
    if is_bootstrap && avs.cluster_id.is_some() {
        return Err(JoinError::ClusterExists(id.clone()).into());
    }
    let user = NodeUser::of(&config.node.data_dir);
    let joining = Joining { env, config: &path, node: &config.node, avs, user, is_bootstrap };
    // An operator whose node has been a member may have deregistered on purpose.
    if !has_run {
        joining.register(args, quorums).await?;
        joining.authorize().await?;
    }
    joining.start(args.no_run).await
}

impl Joining<'_> {
    async fn register(&self, args: &JoinArgs, quorums: Vec<u8>) -> Result<(), CliError> {
        let keys = block_in_place(|| keys::open_operator_keys(self.avs))?;
        // The section does not record the quorums, so a repeated command takes them from a descriptor that may have changed.
        if self.avs.registry_kind == RegistryKind::Middleware {
            println!("Registering for the quorums {quorums:?}.");
        }
        let operator = Operator::connect(self.env, self.avs.clone(), keys, self.node, sorted(quorums)).await?;
        let operator = Operator { progress: say, ..operator };
        let delivery = Delivery { dry_run: false, safe: args.safe.clone(), from: args.delegates.from };
        let join_signer = args.delegates.join_signer;
        let registration = Registration { metadata_url: String::new(), join_signer, delivery };
        operator.register_with(&registration).await?;
        println!("The operator is registered.");
        let sender = operator.sender()?.address();
        println!(
            "sender {sender}\nThis account pays for the AVS's transactions, so it needs ether if the AVS sends any."
        );
        println!(
            "If the AVS refunds gas, its team admits this account with: eigenshift team allow LAUNCH_FILE {} --sender {sender}",
            args.operator
        );
        let mut contracts = vec![self.avs.service_manager];
        for rule in &self.avs.transactions {
            match rule.contract {
                Receiver::Contract(address) if !contracts.contains(&address) => contracts.push(address),
                _ => {}
            }
        }
        // The node signs responses without these steps, so they do not hold up its start.
        // A wallet gets them together: one by one, each printed command would have the same nonce.
        let batch_size = if args.safe.is_some() || operator.wallet.is_elsewhere() { contracts.len() } else { 1 };
        for batch in contracts.chunks(batch_size) {
            if let Err(error) = operator.name_sender_if_needed(batch, &registration.delivery).await {
                let why = printable(&error.to_string());
                for contract in batch {
                    eprintln!("warning: run `eigenshift operator name-sender --contract {contract}` later: {why}");
                }
            }
        }
        match operator.shortfalls(sender).await {
            Ok(shortfalls) => shortfalls.iter().for_each(|shortfall| println!("note: {shortfall}")),
            Err(error) => eprintln!("warning: stake and balance are not checked: {}", printable(&error.to_string())),
        }
        Ok(())
    }

    /// Writes the join authorization unless there is a fitting one, and waits until it is signed.
    async fn authorize(&self) -> Result<(), CliError> {
        let no_path =
            || JoinError::Flags("the AVS's section has no `operator-join`: add it, or delete the section".to_owned());
        let path = self.avs.operator_join.as_deref().ok_or_else(no_path)?;
        self.create_node_key()?;
        let join = match block_in_place(|| authorize::fitting(self.node, path, self.is_bootstrap))? {
            Some(join) => join,
            None => {
                let join = authorize::write_draft(self.node, self.avs, path, self.is_bootstrap).await?;
                files::set_mode(path, 0o644)?;
                join
            }
        };
        if let Some(signed) = block_in_place(|| authorize::read_configured(self.avs))? {
            return Ok(authorize::check_signer(self.env, self.avs, &signed).await?);
        }
        print_instructions(path, &join, &format!(" --config {} --avs {}", self.config.display(), self.avs.id));
        println!("Waiting for the signature: paste it here, or run that command in another terminal.");
        let mut lines = input_lines();
        // The other command does not write atomically, so an unreadable file is no error here.
        while !matches!(block_in_place(|| authorize::read_configured(self.avs)), Ok(Some(_))) {
            tokio::select! {
                Some(line) = lines.recv() => {
                    if let Err(error) = authorize::add_signature(self.avs, path, &line).await {
                        eprintln!("warning: {error}");
                    }
                }
                () = self.env.clock.sleep(POLL_INTERVAL) => {}
            }
        }
        println!("{} is signed", path.display());
        Ok(())
    }

    /// Has the node's user create the node's key, by drafting an authorization that is then discarded. Root must not write into the data
    /// directory: the node could not read the file, and could redirect the write with a symbolic link.
    fn create_node_key(&self) -> Result<(), JoinError> {
        let key = self.node.data_dir.join("node.key");
        if self.user.is_none() || key.exists() {
            return Ok(());
        }
        let draft = self.node.data_dir.join("discarded-join.json");
        let mut command = files::program(self.user)?;
        command.args(["operator", "authorize", "--avs", self.avs.id.as_str(), "--config"]).arg(self.config).arg(&draft);
        command.args(self.is_bootstrap.then_some("--bootstrap"));
        let output = block_in_place(|| command.output()).map_err(|error| JoinError::Program(error.to_string()))?;
        let _ = std::fs::remove_file(draft);
        if key.exists() {
            Ok(())
        } else {
            Err(JoinError::Program(printable(String::from_utf8_lossy(&output.stderr).trim())))
        }
    }

    /// Starts the AVS on the running node, or else replaces this process with the node.
    async fn start(&self, no_run: bool) -> Result<(), CliError> {
        let id = &self.avs.id;
        // The node creates its admin token on its first start.
        if self.node.admin.is_some() && self.node.data_dir.join("admin.token").exists() {
            let admin = AdminClient::new(self.config)?;
            match admin.get::<Vec<AvsEntry>>("/v1/avs").await {
                Ok(entries) => {
                    let operation = match entries.iter().find(|entry| entry.avs == *id).map(|entry| &entry.phase) {
                        None => Some(avs::add_operation(self.is_bootstrap)),
                        Some(Phase::Failed) => Some("resume"),
                        Some(_) => None,
                    };
                    if let Some(operation) = operation {
                        let () = admin.post(&format!("/v1/avs/{id}/{operation}"), &()).await?;
                    }
                    if avs::wait_until_started(&admin, id).await? && self.is_bootstrap {
                        avs::print_start_block(self.config, id).await;
                    }
                    return Ok(());
                }
                Err(CliError::Client(ClientError::NoReply { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        let bootstrap = if self.is_bootstrap { vec!["--bootstrap", id.as_str()] } else { Vec::new() };
        let flags: String = bootstrap.iter().map(|word| format!(" {word}")).collect();
        let line = format!("eigenshift run --config {}{flags}", self.config.display());
        if no_run {
            println!("Start the node, as the owner of {}:\n  {line}", self.node.data_dir.display());
        } else {
            println!("Running the node in the foreground: {line}");
        }
        if self.user.is_some() {
            let when =
                if no_run && !self.is_bootstrap { "instead" } else { "once the AVS has run and this node has stopped" };
            println!("To use the package's service {when}: systemctl enable --now eigenshift");
        }
        if no_run {
            return Ok(());
        }
        let error = files::program(self.user)?.args(["run", "--config"]).arg(self.config).args(bootstrap).exec();
        Err(JoinError::Program(error.to_string()).into())
    }
}

/// Returns the non-empty lines of standard input. A read cannot be cancelled, so it gets a thread that nothing waits for.
fn input_lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    // Without the thread, the signature can still come from another terminal.
    let _ = std::thread::Builder::new().name("input".to_owned()).spawn(move || {
        loop {
            let mut line = String::new();
            let has_line =
                std::io::stdin().lock().take(MAX_LINE_BYTES).read_line(&mut line).is_ok_and(|bytes| bytes > 0);
            if !has_line || (!line.trim().is_empty() && sender.blocking_send(line).is_err()) {
                return;
            }
        }
    });
    receiver
}
