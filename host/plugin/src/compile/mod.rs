//! Compile components to machine code, within limits.
//!
//! Compile time can grow faster than the input, and wasmtime does not treat slow compilation as a security bug. So each
//! component is compiled in a child process. The child limits its own memory and CPU time, the host kills it on
//! timeout, and a crash does not harm the host. The first attempt runs only on idle cores. If no core is idle, a second child shares the
//! cores at low priority.
//!
//! One risk remains: the host runs the code that the child returns. A component that exploits a bug in the compiler can
//! take over the child and return any code. Compiling in the host's own process would have the same risk. The HMAC in `frame` proves
//! only that the reply comes from the child, and not from a library that prints to the same output. The child cannot open files or
//! connections, and it has no more privileges than the host, but it runs as the host's user.
//!
//! - `components`: shares the work when several bundles have the same component.
//! - `cache`: machine code on disk.
//! - `child`: the code that runs in the child process.
//! - `frame`: the messages between host and child.

mod cache;
mod child;
mod components;
mod frame;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::memory::cgroup_headroom;
use eigenshift_env::processes::{Command, Ending, Finished};
use eigenshift_env::threads::Cores;
use eigenshift_types::{B256, Bytes};
use parking_lot::Mutex;
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::budget::Account;
use crate::error::LoadError;
use crate::text::{clean, engine_error};

pub(crate) use cache::{Cache, CacheLimits};
pub use child::run as child;
pub(crate) use components::Components;

/// Maximum size of one component's machine code. The largest component measured (Python, 18 MB) compiles to about 60 MB.
const MAX_CODE_BYTES: usize = 256 * 1024 * 1024;

/// How much of a crashed compiler's standard error is quoted in an error message.
const MAX_STDERR_TAIL_BYTES: usize = 200;

/// Maximum number of threads in a child. Each reserves address space for its stack, which counts against the memory limit.
const MAX_THREADS: usize = 4;

/// Wall-clock time that a child gets for each second of CPU time. A timeout discards all work, so only a child that
/// gets less than a tenth of a core reaches it. The CPU limit is what stops a hostile component.
const WALL_TIME_FACTOR: u32 = 10;

/// Signal that the system sends when the CPU time is used up.
const SIGXCPU: i32 = 24;
/// Signal that the system sends when it has no memory left.
const SIGKILL: i32 = 9;

/// Address space of a child's stacks and system libraries, little of which becomes resident.
const UNUSED_ADDRESS_BYTES: u64 = 16 * 1024 * 1024;
const MIN_HEAP_BYTES: u64 = 8 * 1024 * 1024;

/// Reads a component's bytes. They are needed only if its code is neither in memory nor in the cache.
pub(crate) type ComponentSource = Arc<dyn Fn() -> Option<Bytes> + Send + Sync>;

/// Where a compiler gets its memory.
#[derive(Clone)]
pub(crate) struct MemoryForCompiler {
    pub account: Arc<Account>,
    pub max_wait: Duration,
    /// Evicts what the reserved memory displaces. Blocks.
    pub reclaim: Arc<dyn Fn(&Account) + Send + Sync>,
}

/// Returns the address space of a child that may allocate `heap` bytes.
fn address_space(heap: u64, program_bytes: u64, component_bytes: u64) -> Result<u64, LoadError> {
    // With less, the child could fail while it reads its input or starts its threads, and would not name memory.
    if heap < component_bytes.saturating_mul(4).max(MIN_HEAP_BYTES) {
        return Err(LoadError::CompilerLacksMemory { free_mib: heap >> 20 });
    }
    // The program's own pages take address space, but the kernel can reclaim them.
    Ok(heap.saturating_add(program_bytes).saturating_add(UNUSED_ADDRESS_BYTES))
}

/// Returns the number of threads for a child. One core stays free, because the compiler does not yield the CPU to other work
/// as the host's background threads do ([`eigenshift_env::Threads::rest`]).
fn threads(cores: usize) -> usize {
    cores.saturating_sub(1).clamp(1, MAX_THREADS)
}

/// The first argument with which the `eigenshift` program compiles a component in a child process.
pub const CHILD: &str = "compile-child";

/// Where components are compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compiler {
    /// In a child process for each component. Use this for untrusted plugins.
    Child {
        /// An executable whose `main` calls [`child()`] before anything else: `eigenshift-compiler`, or the host's own.
        program: PathBuf,
        /// Arguments that make the program call [`child()`]. The host appends the numbers that [`child()`] reads.
        args: Vec<OsString>,
    },
    /// In this process, without limits. Use this in tests and while you develop a plugin.
    InThisProcess,
}

impl Compiler {
    /// Compiles in a child process that runs this executable with these arguments.
    pub fn this_executable(args: impl IntoIterator<Item = OsString>) -> io::Result<Self> {
        let args = args.into_iter().collect();
        let program = eigenshift_env::platform::own_executable()?;
        Ok(Self::Child { program, args })
    }
}

/// Limits for compiling one component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompileLimits {
    /// Wall-clock limit of one child: at least 1 ms. If the first child finds no idle core, the host starts a second one with the same
    /// limit.
    pub time: Duration,
    /// CPU time of all threads together, in whole seconds: at least 1 s.
    pub cpu: Duration,
    /// Address space of the compiler: at least 64 MiB. It gets less if the host's budget or cgroup has less memory left.
    pub memory_bytes: u64,
}

impl CompileLimits {
    /// Derives the wall-clock limit from `cpu`, with a margin for a busy machine.
    #[must_use]
    pub const fn new(cpu: Duration, memory_bytes: u64) -> Self {
        Self { time: cpu.saturating_mul(WALL_TIME_FACTOR), cpu, memory_bytes }
    }
}

impl Default for CompileLimits {
    /// Measured: JavaScript (12 MB) and Python (18 MB) take 15 to 17 s on one core.
    fn default() -> Self {
        Self::new(Duration::from_secs(120), 3 * 1024 * 1024 * 1024)
    }
}

/// Where the machine code of a plugin came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The host compiled it for this load.
    Compiled,
    /// The host compiled it earlier and kept it on disk.
    Disk,
    /// Another loaded plugin has the same component.
    Memory,
}

/// Loads components from the cache, or compiles them. Its methods block the calling thread.
pub(crate) struct ComponentLoader {
    pub env: Env,
    pub engine: Engine,
    /// A hash that is equal for all engines that can run this engine's machine code.
    pub identity: B256,
    pub compiler: Compiler,
    pub limits: Mutex<CompileLimits>,
    /// Maximum size of a component, in bytes.
    pub max_component: usize,
    /// `None` when compiled code is not kept.
    pub cache: Option<Cache>,
}

impl ComponentLoader {
    /// Returns the component with this SHA-256, if it is on disk.
    fn cached(&self, digest: B256) -> Option<Component> {
        self.cache.as_ref()?.load(&self.engine, digest)
    }

    /// Compiles a component within `reserved` bytes of memory, and caches it. Components that are `in_use` are not evicted.
    fn compile(
        &self,
        digest: B256,
        bytes: &[u8],
        in_use: &BTreeSet<B256>,
        cancelled: &Arc<AtomicBool>,
        reserved: u64,
    ) -> Result<Component, LoadError> {
        let failed = |error: wasmtime::Error| LoadError::Compile(engine_error(&error));
        let code = if let Compiler::Child { program, args } = &self.compiler {
            let compile = |cores| self.compile_in_child(program, args, bytes, cancelled, cores, reserved);
            let code = compile(Cores::Idle)?.map_or_else(|| compile(Cores::Shared), |code| Ok(Some(code)))?;
            code.ok_or_else(|| LoadError::CompilerUnusable("it found no idle core".into()))?
        } else {
            self.engine.precompile_component(bytes).map_err(failed)?
        };
        #[allow(unsafe_code, reason = "machine code cannot be checked, but its origin can")]
        // SAFETY: `deserialize` needs unchanged bytes from `Component::serialize` or `Engine::precompile_component`.
        // These come from this process, or they carry a tag under a key that was created for this one compilation and
        // given only to the compiler, and `read_reply` has checked that the compiler has the same engine.
        let component = unsafe { Component::deserialize(&self.engine, &code) };
        // Fails if the component exceeds the resource limits of one slot in the engine's instance pool.
        let component = component.map_err(failed)?;
        if let Some(cache) = &self.cache {
            cache.store(digest, &code, in_use);
        }
        Ok(component)
    }

    /// Returns `None` if the child may run only on idle cores and found none.
    fn compile_in_child(
        &self,
        program: &Path,
        args: &[OsString],
        bytes: &[u8],
        cancelled: &Arc<AtomicBool>,
        cores: Cores,
        reserved: u64,
    ) -> Result<Option<Vec<u8>>, LoadError> {
        let key = frame::Key::new(self.env.random_32());
        let mut args = args.to_vec();
        let limits = *self.limits.lock();
        let cpu = limits.cpu.as_secs().max(1);
        // The child must fail before the cgroup's limit is reached, because the kernel may then kill the whole container.
        let heap = cgroup_headroom(self.env.disk.as_ref()).map_or(reserved, |headroom| reserved.min(headroom / 4 * 3));
        let program_bytes = program.metadata().map_or(0, |metadata| metadata.len());
        let memory_bytes = address_space(heap, program_bytes, bytes.len() as u64)?.min(limits.memory_bytes);
        let numbers = [memory_bytes, cpu, self.max_component as u64, (cores == Cores::Idle).into()];
        args.extend(numbers.map(|number| number.to_string().into()));
        let threads = threads(self.env.threads.cores());
        let name = program.display().to_string();
        let command = Command {
            program: program.to_owned(),
            args,
            environment: vec![
                ("RAYON_NUM_THREADS".into(), threads.to_string().into()),
                // Otherwise the allocator reserves 64 MiB of address space for each thread.
                ("MALLOC_ARENA_MAX".into(), "1".into()),
            ],
            input: frame::request(&key, bytes),
            max_output: frame::reply_len(MAX_CODE_BYTES),
            time: limits.time,
            cancelled: Arc::clone(cancelled),
        };
        let finished = self.env.processes.run(command);
        let finished =
            finished.map_err(|error| LoadError::CompilerUnusable(format!("{name} failed to start: {error}")))?;
        if finished.ending == Ending::Code(child::NO_IDLE_CORE) {
            return Ok(None);
        }
        Self::check_exit_status(&limits, &finished).map_err(|error| match error {
            LoadError::CompileTooMuchMemory { max } if memory_bytes < max => {
                LoadError::CompilerLacksMemory { free_mib: heap >> 20 }
            }
            other => other,
        })?;
        self.read_reply(&key, &finished.output).map(Some)
    }

    /// Returns an error unless the child ended normally.
    fn check_exit_status(limits: &CompileLimits, Finished { ending, errors, .. }: &Finished) -> Result<(), LoadError> {
        Err(match *ending {
            Ending::Code(child::DONE) => return Ok(()),
            Ending::TimedOut => LoadError::CompilerLacksTime { time: limits.time },
            Ending::Signal(SIGXCPU) => LoadError::CompileTooSlow { time: limits.time, cpu: limits.cpu },
            Ending::TooMuchOutput => LoadError::CodeTooLarge { max: MAX_CODE_BYTES },
            Ending::Cancelled => LoadError::Internal("the load was cancelled".to_owned()),
            Ending::Code(child::UNUSABLE) => LoadError::CompilerUnusable(stderr_tail(errors)),
            Ending::Code(child::OUT_OF_MEMORY) => LoadError::CompileTooMuchMemory { max: limits.memory_bytes },
            // A Rust program prints this and aborts when an allocation fails. The portable memory limit prints it too.
            Ending::Signal(_) | Ending::Code(_) if contains(errors, b"memory allocation of ") => {
                LoadError::CompileTooMuchMemory { max: limits.memory_bytes }
            }
            Ending::Signal(SIGKILL) => LoadError::CompilerKilled,
            Ending::Signal(signal) => LoadError::CompilerCrashed(format!("signal {signal}: {}", stderr_tail(errors))),
            Ending::Code(code) => LoadError::CompilerCrashed(format!("exit code {code}: {}", stderr_tail(errors))),
        })
    }

    /// Returns the machine code in a child's output.
    fn read_reply(&self, key: &frame::Key, output: &[u8]) -> Result<Vec<u8>, LoadError> {
        let unusable = |why: &str| LoadError::CompilerUnusable(why.to_owned());
        let reply = frame::read_reply(key, output).ok_or_else(|| unusable("its output is not a compiler's reply"))?;
        if reply.identity != self.identity {
            return Err(unusable("it compiles for another version of the engine; restart the host"));
        }
        match reply.outcome {
            Ok(code) => Ok(code.to_vec()),
            Err(why) => Err(LoadError::Compile(clean(&String::from_utf8_lossy(why), frame::MAX_REASON_BYTES))),
        }
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Returns the end of what a compiler wrote to standard error.
fn stderr_tail(errors: &[u8]) -> String {
    let start = errors.len().saturating_sub(MAX_STDERR_TAIL_BYTES);
    let end = errors.get(start..).unwrap_or_default().trim_ascii();
    if end.is_empty() {
        "no error output".to_owned()
    } else {
        clean(&String::from_utf8_lossy(end), MAX_STDERR_TAIL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::engine;

    #[test]
    fn a_compiler_leaves_one_core_free_if_there_are_several() {
        assert_eq!([1, 2, 3, 5, 64].map(threads), [1, 1, 2, 4, MAX_THREADS]);
    }

    #[test]
    fn a_compiler_starts_only_with_enough_memory_to_report_a_shortage() {
        const MIB: u64 = 1 << 20;
        let limit = |heap| address_space(heap, 40 * MIB, 12 * MIB);
        assert_eq!(limit(750 * MIB), Ok(806 * MIB));
        assert_eq!(limit(44 * MIB), Err(LoadError::CompilerLacksMemory { free_mib: 44 }));
    }

    #[test]
    fn code_for_another_engine_is_not_run() {
        let engine = engine::for_compiling().unwrap();
        let loader = ComponentLoader {
            env: Env::real(),
            identity: engine::identity(&engine),
            engine,
            compiler: Compiler::InThisProcess,
            limits: Mutex::default(),
            max_component: 1,
            cache: None,
        };
        let key = || frame::Key::new([1; 32]);
        let read = |identity| {
            let output = frame::reply(&key(), identity, Ok(b"code")).unwrap();
            loader.read_reply(&key(), &output)
        };
        assert_eq!(read(loader.identity).unwrap(), b"code");
        let error = read(B256::repeat_byte(5)).unwrap_err();
        assert_eq!(error.code(), "compiler-unusable");
        assert!(error.to_string().contains("restart the host"), "{error}");
    }

    #[test]
    fn the_stderr_tail_is_short_and_escaped() {
        assert_eq!(stderr_tail(b" \n"), "no error output");
        assert_eq!(stderr_tail(b"thread 'main' has overflowed its stack\n"), "thread 'main' has overflowed its stack");
        assert!(stderr_tail(&[b'\x1b'; 5000]).len() <= MAX_STDERR_TAIL_BYTES);
    }
}
