//! WASI 0.2 without access to the machine, for toolchains whose components always import it.
//!
//! The clock is frozen at the task's time. Random bytes are derived from the task and the callback. There are no
//! arguments, environment variables, files or sockets. Printed text goes to the operator's log. A component that uses
//! WASI is therefore still deterministic. Only `wasi:http` reaches outside, and the operator has to grant it.
//!
//! The host links WASI only into components that import it.
//!
//! - `closed`: the frozen clock, and the output streams that write to the log.
//! - `crash`: finds a panic's message in stderr.
//! - `random`: the random bytes.
//! - `requests`: length limits on the strings of an HTTP request, and its refusal.
//! - `timers`: virtual timers.
//! - `waits`: ends a Go call that waits for the frozen clock.
//! - this module: the interfaces and the state of a call.

mod closed;
mod crash;
mod random;
mod requests;
mod timers;
mod waits;

use eigenshift_types::{Address, AvsId, B256, TaskIndex, keccak256};
use wasmtime::component::{HasSelf, Linker};
use wasmtime_wasi::cli::{WasiCli, WasiCliView as _};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView as _};
use wasmtime_wasi::filesystem::{WasiFilesystem, WasiFilesystemView as _};
use wasmtime_wasi::p2::bindings::random as wit_random;
use wasmtime_wasi::p2::bindings::{cli, clocks, filesystem};
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};
use wasmtime_wasi_http::p2::bindings::http;
use wasmtime_wasi_http::{WasiHttp, WasiHttpCtx, WasiHttpCtxView, WasiHttpView};
use wasmtime_wasi_io::bindings::wasi::io;

use super::http::Hooks;
use super::log::{Level, Log};
use super::{CallState, ErrorHint};
use closed::{FrozenClock, Output};
use random::Random;
use timers::VirtualTime;
pub(crate) use waits::ClockWait;
use waits::Waits;

/// The interfaces that every component may import.
pub(super) const SANDBOXED_INTERFACES: [&str; 20] = [
    "wasi:io/error",
    "wasi:io/poll",
    "wasi:io/streams",
    "wasi:clocks/wall-clock",
    "wasi:clocks/monotonic-clock",
    "wasi:random/random",
    "wasi:random/insecure",
    "wasi:random/insecure-seed",
    "wasi:cli/environment",
    "wasi:cli/exit",
    "wasi:cli/stdin",
    "wasi:cli/stdout",
    "wasi:cli/stderr",
    "wasi:cli/terminal-input",
    "wasi:cli/terminal-output",
    "wasi:cli/terminal-stdin",
    "wasi:cli/terminal-stdout",
    "wasi:cli/terminal-stderr",
    "wasi:filesystem/types",
    "wasi:filesystem/preopens",
];
/// The interfaces that work when the operator grants `http`.
pub(super) const HTTP: [&str; 2] = ["wasi:http/types", "wasi:http/outgoing-handler"];
pub(super) const VERSION: &str = "0.2.12";

pub(super) fn has(interface: &str) -> bool {
    SANDBOXED_INTERFACES.contains(&interface) || HTTP.contains(&interface)
}

/// The AVS and the time of a call. The guest's clock and random bytes are derived from them, so that they are equal on
/// every operator.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallContext {
    pub chain_id: u64,
    pub service_manager: Address,
    /// Timestamp of the task's reference block, as Unix time in seconds. It is 0 for a call without a task.
    pub time: u64,
    /// Whether the guest has Go's runtime, whose sleeps never end.
    pub is_go: bool,
    pub has_real_timers: bool,
}

impl CallContext {
    /// Returns a seed for the random bytes, different for every callback, AVS and task.
    fn seed(&self, export: &str, avs: Option<&AvsId>, task: Option<TaskIndex>) -> B256 {
        let mut input = b"eigenshift random 1\0".to_vec();
        input.extend_from_slice(export.as_bytes());
        input.push(0);
        input.extend_from_slice(avs.map_or("", AvsId::as_str).as_bytes());
        input.push(0);
        input.extend_from_slice(&self.chain_id.to_be_bytes());
        input.extend_from_slice(self.service_manager.as_slice());
        input.push(u8::from(task.is_some()));
        input.extend_from_slice(&task.unwrap_or_default().to_be_bytes());
        input.extend_from_slice(&self.time.to_be_bytes());
        keccak256(input)
    }
}

/// Maximum size of one set of HTTP headers that a guest holds in host memory.
const MAX_FIELD_BYTES: usize = 64 * 1024;

/// The WASI state of one call.
pub(crate) struct WasiState {
    ctx: WasiCtx,
    random: Random,
    waits: Waits,
    has_real_timers: bool,
    virtual_time: VirtualTime,
    http: WasiHttpCtx,
    pub hooks: Hooks,
    /// `ctx` has clones of the clock and the outputs. These handles are kept to reconfigure them for the next call.
    clock: FrozenClock,
    stdout: Output,
    stderr: Output,
    log: Log,
}

impl WasiState {
    pub(crate) fn new(context: CallContext, log: Log, hooks: Hooks) -> Self {
        let seed = context.seed(log.export, log.avs.as_ref(), log.task);
        let stdout = Output::new(log.with_own_line_limit(), Level::Info);
        let stderr = Output::new(log.with_own_line_limit(), Level::Warn);
        let clock = FrozenClock::at(context.time);
        let ctx = WasiCtx::builder()
            .stdout(stdout.clone())
            .stderr(stderr.clone())
            .wall_clock(clock.clone())
            .monotonic_clock(clock.clone())
            .build();
        let mut http = WasiHttpCtx::new();
        http.set_field_size_limit(MAX_FIELD_BYTES);
        Self {
            ctx,
            random: Random::new(seed),
            waits: Waits::new(context.is_go),
            has_real_timers: context.has_real_timers,
            virtual_time: VirtualTime::default(),
            http,
            hooks,
            clock,
            stdout,
            stderr,
            log,
        }
    }

    /// Prepares the state for the next call in the same instance. The guest's handles stay valid and belong to that
    /// call.
    pub(crate) fn start_next_call(&mut self, next: Self) {
        let Self {
            ctx: _,
            random,
            waits,
            has_real_timers,
            virtual_time: _,
            http: _,
            hooks,
            clock,
            stdout: _,
            stderr: _,
            log,
        } = next;
        self.random = random;
        self.waits = waits;
        self.has_real_timers = has_real_timers;
        self.hooks = hooks;
        self.clock.set(clock.time());
        self.stdout.start_next_call(log.with_own_line_limit());
        self.stderr.start_next_call(log.with_own_line_limit());
        self.log = log;
    }

    /// Returns the panic or fatal error that the guest has printed, redacted. Call this after the guest has stopped.
    pub(crate) fn crash(&self) -> Option<String> {
        self.stderr.crash()
    }

    /// Ends a call. Returns false if the call has sent HTTP requests, which may still be in flight.
    pub(crate) fn end(&mut self) -> bool {
        self.stdout.end();
        self.stderr.end();
        std::mem::replace(&mut self.hooks, Hooks::new(None, ErrorHint::default())).sent() == 0
    }
}

impl WasiView for CallState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        let state = wasi(&mut self.wasi, &self.log);
        WasiCtxView { ctx: &mut state.ctx, table: &mut self.table }
    }
}

impl CallState {
    fn random(&mut self) -> &mut Random {
        &mut wasi(&mut self.wasi, &self.log).random
    }
}

impl WasiHttpView for CallState {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        let state = wasi(&mut self.wasi, &self.log);
        WasiHttpCtxView { hooks: &mut state.hooks, table: &mut self.table, ctx: &mut state.http }
    }
}

/// Returns the call's WASI state. A call of a component that imports WASI always has one. For any other call, this
/// creates a state that gives access to nothing.
fn wasi<'a>(state: &'a mut Option<Box<WasiState>>, log: &Log) -> &'a mut WasiState {
    state.get_or_insert_with(|| {
        let hooks = Hooks::new(None, log.hint.clone());
        Box::new(WasiState::new(CallContext::default(), log.with_own_line_limit(), hooks))
    })
}

/// Adds the interfaces of WASI one by one. Interfaces that are missing here, such as sockets, do not exist for a guest.
pub(crate) fn add_to_linker(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    type Call = CallState;
    let l = linker;
    io::error::add_to_linker::<Call, Io>(l, |state| &mut state.table)?;
    io::poll::add_to_linker::<Call, HasSelf<Call>>(l, |state| state)?;
    io::streams::add_to_linker::<Call, Io>(l, |state| &mut state.table)?;
    clocks::wall_clock::add_to_linker::<Call, WasiClocks>(l, Call::clocks)?;
    clocks::monotonic_clock::add_to_linker::<Call, HasSelf<Call>>(l, |state| state)?;
    wit_random::random::add_to_linker::<Call, HasSelf<Call>>(l, |state| state)?;
    wit_random::insecure::add_to_linker::<Call, HasSelf<Call>>(l, |state| state)?;
    wit_random::insecure_seed::add_to_linker::<Call, HasSelf<Call>>(l, |state| state)?;
    cli::exit::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::environment::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::stdin::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::stdout::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::stderr::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::terminal_input::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::terminal_output::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::terminal_stdin::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::terminal_stdout::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    cli::terminal_stderr::add_to_linker::<Call, WasiCli>(l, Call::cli)?;
    filesystem::types::add_to_linker::<Call, WasiFilesystem>(l, Call::filesystem)?;
    filesystem::preopens::add_to_linker::<Call, WasiFilesystem>(l, Call::filesystem)?;
    let options = wasmtime_wasi_http::p2::bindings::LinkOptions::default();
    http::outgoing_handler::add_to_linker::<Call, WasiHttp>(l, Call::http)?;
    http::types::add_to_linker::<Call, WasiHttp>(l, &(&options).into(), Call::http)?;
    l.allow_shadowing(true);
    requests::limit_string_lengths(l)?;
    requests::deny_at_once(l)
}

struct Io;

impl wasmtime::component::HasData for Io {
    type Data<'a> = &'a mut wasmtime::component::ResourceTable;
}
