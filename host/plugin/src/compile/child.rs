//! The compiler process: it confines itself, reads a component, compiles it and writes the machine code.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use eigenshift_env::confine::{Confinement, confine, use_only_idle_cores};
use rustix::time::{ClockId, clock_gettime};
use wasmtime::OutOfMemory;

use super::frame::{self, MAX_REASON_BYTES};
use crate::sandbox::engine;
use crate::text::clean;

// Exit codes.

/// The process wrote a reply: machine code, or why the component does not compile.
pub(super) const DONE: i32 = 0;
/// The process cannot compile any component: its arguments or its input are wrong, or a system call failed.
pub(super) const UNUSABLE: i32 = 64;
pub(super) const OUT_OF_MEMORY: i32 = 65;
/// The process was restricted to idle cores, but other programs kept all cores busy.
pub(super) const NO_IDLE_CORE: i32 = 66;

/// How often a process that runs only on idle cores checks its progress.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum CPU time that the process must get between two checks. If it gets less, it exits with [`NO_IDLE_CORE`].
const MIN_PROGRESS: Duration = Duration::from_millis(200);
/// Stack size of the compiling thread: the same as a typical main thread's.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// Runs a compiler process from start to end. `main` must call this first, while the process has only one thread.
/// `args` are the four numbers that the host appends to the command line.
///
/// The process reads a request from standard input and writes its reply to standard output. It prints errors to
/// standard error.
#[must_use]
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let code = compile(args).unwrap_or_else(|why| {
        // If this cannot be printed, the exit code is enough.
        let _ = writeln!(io::stderr(), "{why}");
        UNUSABLE
    });
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}

/// Why the process cannot compile any component.
#[derive(Debug, thiserror::Error)]
enum ChildError {
    #[error(
        "a plugin host starts this program with four numbers: bytes of memory, seconds of processor time, bytes of a \
         component, and 1 to use only idle cores or 0"
    )]
    Usage,
    #[error("the process cannot be confined: {0}")]
    Confine(io::Error),
    /// Reading standard input or writing standard output failed.
    #[error(transparent)]
    Pipe(io::Error),
    #[error("standard input holds no request")]
    NoRequest,
    #[error("the compiler failed to start: {0:#}")]
    Engine(wasmtime::Error),
    #[error("the compiler failed to start: {0}")]
    Thread(io::Error),
    #[error("the reply cannot be signed")]
    Sign,
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Runs `work` on idle cores only. Returns `None` if it gets hardly any CPU time there.
///
/// The calling thread keeps its priority, so that it can abandon the work or write the reply even while other programs use all cores.
fn on_idle_cores<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<Option<T>> {
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        use_only_idle_cores();
        // Fails if the process is about to exit.
        let _ = sender.send(work());
    })?;
    loop {
        let before = cpu_time();
        match receiver.recv_timeout(PROGRESS_CHECK_INTERVAL) {
            Ok(done) => return Ok(Some(done)),
            Err(RecvTimeoutError::Timeout) if cpu_time().saturating_sub(before) < MIN_PROGRESS => return Ok(None),
            Err(RecvTimeoutError::Timeout) => {}
            // The worker thread panicked, and has already printed the panic message.
            Err(RecvTimeoutError::Disconnected) => std::process::abort(),
        }
    }
}

fn compile(args: impl IntoIterator<Item = OsString>) -> Result<i32, ChildError> {
    let numbers: Vec<u64> = args
        .into_iter()
        .take(5)
        .map(|arg| arg.to_str().and_then(|arg| arg.parse().ok()))
        .collect::<Option<_>>()
        .ok_or(ChildError::Usage)?;
    let [memory_bytes, seconds, max_component, only_idle] = *numbers.as_slice() else { return Err(ChildError::Usage) };
    confine(Confinement { memory_bytes, cpu: Duration::from_secs(seconds) }).map_err(ChildError::Confine)?;
    let mut input = Vec::new();
    let max_len = frame::request_len(max_component);
    io::stdin().lock().take(max_len.saturating_add(1)).read_to_end(&mut input).map_err(ChildError::Pipe)?;
    let (key, component) = frame::read_request(&input, max_component).ok_or(ChildError::NoRequest)?;
    let engine = engine::for_compiling().map_err(ChildError::Engine)?;
    let compiled = if only_idle == 0 {
        engine.precompile_component(component)
    } else {
        let engine = engine.clone();
        let component = component.to_vec();
        let compiled = on_idle_cores(move || engine.precompile_component(&component));
        let Some(compiled) = compiled.map_err(ChildError::Thread)? else {
            return Ok(NO_IDLE_CORE);
        };
        compiled
    };
    if compiled.as_ref().is_err_and(|error| error.is::<OutOfMemory>()) {
        return Ok(OUT_OF_MEMORY);
    }
    let outcome = compiled.map_err(|error| clean(&format!("{error:#}"), MAX_REASON_BYTES).into_bytes());
    let reply = frame::reply(&key, engine::identity(&engine), outcome.as_deref().map_err(Vec::as_slice))
        .ok_or(ChildError::Sign)?;
    let mut out = io::stdout().lock();
    out.write_all(&reply).and_then(|()| out.flush()).map_err(ChildError::Pipe)?;
    Ok(DONE)
}
