//! Run other programs and wait for them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

/// How much of a program's standard error is kept, in bytes.
pub const MAX_STDERR_BYTES: usize = 4096;

#[derive(Clone, Debug, Default)]
pub struct Command {
    pub program: PathBuf,
    pub args: Vec<OsString>,
    /// All environment variables of the program. It inherits none from this process.
    pub environment: Vec<(OsString, OsString)>,
    /// Sent to the program's standard input.
    pub input: Vec<u8>,
    /// Maximum number of bytes that the program may write to standard output.
    pub max_output: usize,
    /// Wall-clock timeout.
    pub time: Duration,
    /// The caller sets this to kill the program.
    pub cancelled: Arc<AtomicBool>,
}

/// How a program ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It exited with this code.
    Code(i32),
    /// It was terminated by a signal that [`Processes::run`] did not send.
    Signal(i32),
    /// Killed: it timed out.
    TimedOut,
    /// Killed: it wrote more than [`Command::max_output`].
    TooMuchOutput,
    /// Killed: the caller set [`Command::cancelled`].
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    pub ending: Ending,
    /// Standard output. Empty if [`Processes::run`] killed the program.
    pub output: Vec<u8>,
    /// The first [`MAX_STDERR_BYTES`] bytes of standard error.
    pub errors: Vec<u8>,
}

pub trait Processes: Send + Sync {
    /// Runs a program until it exits or times out. Fails if the program does not start.
    ///
    /// This blocks: call it from a thread for blocking work.
    fn run(&self, command: Command) -> io::Result<Finished>;
}

/// How often to check whether a program has ended. The standard library cannot wait with a time limit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for the last output of a dead program. A process outside its group can keep the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The system's processes. Each program gets its own process group, which is killed when the program ends.
#[derive(Debug)]
pub struct OsProcesses;

/// A program and its process group. Dropping it kills the group.
struct ProcessGroup {
    child: Child,
    reaped: bool,
}

impl ProcessGroup {
    /// Whether the program has exited. This call does not reap it, so that the system cannot reuse its process id before [`Self::end`]
    /// kills the group.
    fn has_ended(&self) -> io::Result<bool> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        Ok(waitid(WaitId::Pid(Pid::from_child(&self.child)), options)?.is_some())
    }

    /// Kills the processes that are left in the group, and releases the process id.
    fn end(&mut self) -> io::Result<Ending> {
        // Killing fails if no process is left.
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.kill();
        self.reaped = true;
        let status = self.child.wait()?;
        Ok(match (status.code(), status.signal()) {
            (Some(code), _) => Ending::Code(code),
            (None, signal) => Ending::Signal(signal.unwrap_or_default()),
        })
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if !self.reaped {
            let _ = self.end();
        }
    }
}

fn thread(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body).map(drop)
}

/// Reads up to `keep` bytes on a thread and sends them to the receiver.
///
/// If `drain` is true, the thread then reads and discards the rest, so that the program can go on writing. If it is
/// false, the thread closes the pipe, and the program's further writes fail.
fn collect(
    name: &str,
    mut source: impl Read + Send + 'static,
    keep: usize,
    drain: bool,
) -> io::Result<Receiver<Vec<u8>>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    thread(name, move || {
        let mut bytes = Vec::new();
        // After an error, the bytes read so far are sent. The program's exit status tells the caller what happened.
        let _ = source.by_ref().take(keep as u64).read_to_end(&mut bytes);
        let _ = sender.send(bytes);
        if drain {
            let _ = io::copy(&mut source, &mut io::sink());
        }
    })?;
    Ok(receiver)
}

/// Returns the bytes that [`collect`] read, or `None` if the thread has not finished reading within the timeout.
fn wait_for_output(from: &Receiver<Vec<u8>>, within: Duration) -> Option<Vec<u8>> {
    match from.recv_timeout(within) {
        Ok(bytes) => Some(bytes),
        Err(RecvTimeoutError::Timeout) => None,
        Err(RecvTimeoutError::Disconnected) => Some(Vec::new()),
    }
}

/// Returns the reason to kill the program now, or `None` if it may keep running.
fn kill_reason(end: Instant, cancelled: &AtomicBool) -> Option<Ending> {
    if cancelled.load(Ordering::Acquire) {
        Some(Ending::Cancelled)
    } else if Instant::now() >= end {
        Some(Ending::TimedOut)
    } else {
        None
    }
}

impl Processes for OsProcesses {
    fn run(&self, mut command: Command) -> io::Result<Finished> {
        let end = Instant::now().checked_add(command.time).ok_or(io::ErrorKind::InvalidInput)?;
        let child = std::process::Command::new(&command.program)
            .args(&command.args)
            .env_clear()
            .envs(command.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let mut group = ProcessGroup { child, reaped: false };
        let stdin = group.child.stdin.take();
        let stdout = group.child.stdout.take();
        let stderr = group.child.stderr.take();
        let (Some(mut stdin), Some(stdout), Some(stderr)) = (stdin, stdout, stderr) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        let input = std::mem::take(&mut command.input);
        // Writing fails if the program ends before it has read all its input. That is not an error.
        thread("child-input", move || drop(stdin.write_all(&input)))?;
        // Read one byte more than allowed, to detect that the program wrote too much.
        let out = collect("child-output", stdout, command.max_output.saturating_add(1), false)?;
        let errors = collect("child-errors", stderr, MAX_STDERR_BYTES, true)?;
        let mut output = None;
        let exceeds_limit =
            |output: &Option<Vec<u8>>| output.as_ref().is_some_and(|bytes| bytes.len() > command.max_output);
        let killed = loop {
            match &output {
                None => output = wait_for_output(&out, POLL_INTERVAL),
                // The program has closed its output, so it will probably exit soon.
                Some(_) => std::thread::sleep(POLL_INTERVAL / 10),
            }
            if exceeds_limit(&output) {
                break Some(Ending::TooMuchOutput);
            }
            if group.has_ended()? {
                break None;
            }
            if let Some(ending) = kill_reason(end, &command.cancelled) {
                break Some(ending);
            }
        };
        let ended = group.end()?;
        // The group is dead, so the pipe is closed and the thread can finish reading.
        let output = output.or_else(|| wait_for_output(&out, DRAIN_TIMEOUT));
        let ending = killed.or(exceeds_limit(&output).then_some(Ending::TooMuchOutput)).unwrap_or(ended);
        let ended_by_itself = matches!(ending, Ending::Code(_) | Ending::Signal(_));
        Ok(Finished {
            ending,
            output: output.filter(|_| ended_by_itself).unwrap_or_default(),
            errors: wait_for_output(&errors, DRAIN_TIMEOUT).unwrap_or_default(),
        })
    }
}

/// A function that a simulation runs instead of a program.
type Script = Arc<dyn Fn(&Command) -> io::Result<Finished> + Send + Sync>;

/// The programs of a simulation: one function for each path. Clones share them.
#[derive(Clone, Default)]
pub struct Scripted(Arc<Mutex<BTreeMap<PathBuf, Script>>>);

impl Scripted {
    /// Runs `script` whenever a caller runs `program`.
    pub fn install(
        &self,
        program: impl Into<PathBuf>,
        script: impl Fn(&Command) -> io::Result<Finished> + Send + Sync + 'static,
    ) {
        self.0.lock().insert(program.into(), Arc::new(script));
    }
}

impl Processes for Scripted {
    fn run(&self, command: Command) -> io::Result<Finished> {
        let script = self.0.lock().get(&command.program).cloned().ok_or(io::ErrorKind::NotFound)?;
        let mut finished = script(&command)?;
        finished.errors.truncate(MAX_STDERR_BYTES);
        if finished.output.len() > command.max_output {
            finished = Finished { ending: Ending::TooMuchOutput, output: Vec::new(), errors: finished.errors };
        }
        Ok(finished)
    }
}
