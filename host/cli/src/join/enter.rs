//! Takes a configured AVS through registration and the join authorization to its start. Each step is skipped if it is done.

use std::io::{BufRead, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::files::file_io_error;
use eigenshift_node::{AvsEntry, Phase};
use eigenshift_release::descriptor::printable;
use eigenshift_service::config::{self, AvsConfig, NodeConfig};
use eigenshift_service::join::JoinError;
use eigenshift_service::operator::{Delivery, Operator, Registration, sorted};
use eigenshift_service::wallet::WalletFile;
use eigenshift_service::{authorize, keys};
use eigenshift_types::{AvsId, Bytes, Join, RegistryKind};
use tokio::sync::mpsc;
use tokio::task::block_in_place;

use super::args::JoinArgs;
use super::files::{self, NodeUser};
use crate::authorize::print_instructions;
use crate::client::{AdminClient, ClientError};
use crate::{CliError, avs, doctor, say};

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
        let operator = joining.connect(quorums).await?;
        joining.offer_to_wallet(args, &operator, true).await;
        joining.register(args, &operator).await?;
        // The registration may have outlasted the authorization.
        joining.offer_to_wallet(args, &operator, false).await;
        joining.authorize(&operator).await?;
    }
    joining.start(args).await
}

impl Joining<'_> {
    async fn connect(&self, quorums: Vec<u8>) -> Result<Operator, CliError> {
        let keys = block_in_place(|| keys::open_operator_keys(self.avs))?;
        // The section does not record the quorums, so a repeated command takes them from a descriptor that may have changed.
        if self.avs.registry_kind == RegistryKind::Middleware {
            println!("Registering for the quorums {quorums:?}.");
        }
        let operator = Operator::connect(self.env, self.avs.clone(), keys, self.node, sorted(quorums)).await?;
        Ok(Operator { progress: say, ..operator })
    }

    fn authorization_path(&self) -> Result<&Path, JoinError> {
        let no_path =
            || JoinError::Flags("the AVS's section has no `operator-join`: add it, or delete the section".to_owned());
        self.avs.operator_join.as_deref().ok_or_else(no_path)
    }

    fn wallet_path(&self) -> Result<PathBuf, JoinError> {
        Ok(self.authorization_path()?.with_file_name(files::WALLET))
    }

    /// Writes the wallet file, and prints the command that takes it. A failure is only a warning, because the steps also work by hand.
    async fn offer_to_wallet(&self, args: &JoinArgs, operator: &Operator, is_first: bool) {
        // That command acts only with the operator's own key.
        if args.safe.is_some() || args.delegates.from.is_some() || args.delegates.join_signer.is_some() {
            return;
        }
        match self.write_wallet_file(operator).await {
            Ok((path, is_new)) if is_new || is_first => {
                let source = if self.avs.source_rpc.is_some() { " --source-rpc URL" } else { "" };
                println!("Take {} to your wallet's machine. It has no secret. There, run:", path.display());
                println!("  eigenshift operator sign {} --rpc URL{source} -- --ledger", path.display());
                println!("For a key file, replace `-- --ledger` with `--key FILE`.");
                println!("That command takes all of the following steps, which you can also take by hand.");
            }
            Err(error) if is_first => {
                eprintln!("warning: no wallet file is written: {}", printable(&error.to_string()))
            }
            _ => {}
        }
    }

    /// Returns the file's path, and whether it has changed.
    async fn write_wallet_file(&self, operator: &Operator) -> Result<(PathBuf, bool), CliError> {
        let path = self.wallet_path()?;
        let sender = operator.sender()?.address();
        let file = WalletFile::new(operator, sender, self.draft(operator).await?).await?;
        let is_new = block_in_place(|| file.offer(&path))?;
        Ok((path, is_new))
    }

    async fn register(&self, args: &JoinArgs, operator: &Operator) -> Result<(), CliError> {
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
        println!("Once this node has joined, the team's `eigenshift team sync` finds and admits the account, too.");
        if let Some(account) = block_in_place(|| keys::open_upkeep(self.avs))? {
            let account = account.address();
            println!(
                "upkeep {account}\nThis account refreshes the stake registry. It is refunded, but needs ether to start with{}.",
                if self.avs.source_rpc.is_some() { ", on both chains" } else { "" }
            );
        }
        let contracts = operator.contracts();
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

    /// Returns the join authorization. Writes a new one unless the present one fits, and is either signed or recent.
    async fn draft(&self, operator: &Operator) -> Result<Join, CliError> {
        let path = self.authorization_path()?;
        self.create_node_key()?;
        if let Some(join) = block_in_place(|| authorize::fitting(self.node, path, self.is_bootstrap))? {
            let is_signed = block_in_place(|| authorize::read_configured(self.avs))?.is_some();
            if is_signed || !authorize::is_outdated(&operator.chain, &join).await? {
                return Ok(join);
            }
        }
        let join = authorize::write_draft(self.node, self.avs, path, self.is_bootstrap).await?;
        files::set_mode(path, 0o644)?;
        Ok(join)
    }

    /// Waits until the join authorization is signed: in the wallet file, by a pasted signature, or by `operator authorize`.
    async fn authorize(&self, operator: &Operator) -> Result<(), CliError> {
        let path = self.authorization_path()?;
        let join = self.draft(operator).await?;
        if let Some(signed) = block_in_place(|| authorize::read_configured(self.avs))? {
            return Ok(authorize::check_signer(self.env, self.avs, &signed).await?);
        }
        print_instructions(path, &join, &format!(" --config {} --avs {}", self.config.display(), self.avs.id));
        println!("Waiting for the signature: paste it here, or run that command in another terminal.");
        let mut lines = input_lines();
        let wallet_path = self.wallet_path()?;
        let mut tried: Option<Bytes> = None;
        // The other command does not write atomically, so an unreadable file is no error here.
        while !matches!(block_in_place(|| authorize::read_configured(self.avs)), Ok(Some(_))) {
            let signature = tokio::select! {
                Some(line) = lines.recv() => line,
                () = self.env.clock.sleep(POLL_INTERVAL) => {
                    let saved = block_in_place(|| WalletFile::read(&wallet_path)).ok().and_then(|file| file.signature);
                    let Some(saved) = saved.filter(|saved| tried.as_ref() != Some(saved)) else { continue };
                    tried.insert(saved).to_string()
                }
            };
            if let Err(error) = authorize::add_signature(self.avs, path, &signature).await {
                eprintln!("warning: {error}");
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
    async fn start(&self, args: &JoinArgs) -> Result<(), CliError> {
        let no_run = args.no_run;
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
                    self.examine(args);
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
            self.examine(args);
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
        let mut node = files::program(self.user)?;
        node.args(["run", "--config"]).arg(self.config).args(bootstrap);
        if !args.no_doctor {
            node.args(["--doctor", id.as_str()]);
        }
        Err(JoinError::Program(node.exec().to_string()).into())
    }

    fn examine(&self, args: &JoinArgs) {
        if let Some(program) = files::program(self.user).ok().filter(|_| !args.no_doctor) {
            block_in_place(|| doctor::run_after_join(program, self.config));
        }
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
