//! Runs this program's own commands as child processes.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use eigenshift_env::Env;
use tokio::task::block_in_place;

use super::LocalnetError;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_OUTPUT_BYTES: u64 = 1024 * 1024;
/// How many lines of a failed command an error quotes.
const QUOTED_LINES: usize = 8;

/// A child that writes to a log file. Dropping it kills it: the chain ends with this process, so a node has nothing to hand over.
pub(super) struct Process {
    child: Child,
    command: String,
    pub(super) log: PathBuf,
}

impl Process {
    pub(super) fn start(folder: &str, args: &[&str], log: &Path) -> Result<Self, LocalnetError> {
        let child = block_in_place(|| -> io::Result<Child> {
            let output = File::create(log)?;
            let mut command = Command::new(std::env::current_exe()?);
            // The local registry needs no login, and the user's credential helper might prompt.
            command.args(args).env("DOCKER_CONFIG", folder);
            command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()
        })?;
        Ok(Self { child, command: args.get(..2).unwrap_or(args).join(" "), log: log.to_owned() })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    pub(super) async fn wait(&mut self, env: &Env) -> Result<ExitStatus, LocalnetError> {
        loop {
            env.clock.sleep(POLL_INTERVAL).await;
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
        }
    }

    /// Returns the last complete lines of the log.
    pub(super) fn output(&self) -> String {
        let mut bytes = Vec::new();
        // An unreadable log counts as empty.
        let _ = block_in_place(|| -> io::Result<usize> {
            let mut file = File::open(&self.log)?;
            let start = file.metadata()?.len().saturating_sub(MAX_OUTPUT_BYTES);
            file.seek(SeekFrom::Start(start))?;
            file.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)
        });
        let text = String::from_utf8_lossy(&bytes);
        text.rsplit_once('\n').unwrap_or_default().0.to_owned()
    }

    /// Returns the rest of each line that starts with `label`.
    pub(super) fn values(&self, label: &str) -> Vec<String> {
        let output = self.output();
        output.lines().filter_map(|line| line.strip_prefix(label)).map(|rest| rest.trim().to_owned()).collect()
    }

    pub(super) fn value(&self, label: &str) -> Result<String, LocalnetError> {
        self.values(label).pop().ok_or_else(|| self.failure())
    }

    pub(super) fn failure(&self) -> LocalnetError {
        let output = self.output();
        let lines: Vec<&str> = output.lines().skip(output.lines().count().saturating_sub(QUOTED_LINES)).collect();
        LocalnetError::Step { command: self.command.clone(), log: self.log.clone(), output: lines.join("\n") }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = block_in_place(|| self.child.wait());
    }
}
