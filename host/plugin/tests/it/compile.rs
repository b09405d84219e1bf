//! The host compiles in a child process. The tests check the limits of the child and the error for each way it can end.

use std::io::{self, Read, Write};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eigenshift_env::processes::{Command, Ending, Finished, OsProcesses, Scripted};
use eigenshift_env::{Env, Processes};
use eigenshift_plugin::{CompileLimits, Compiler, Grants, Host, HostOptions, LoadError, Origin};
use eigenshift_testing::sandbox::fixtures::{Busy, chain, options, task, until};
use eigenshift_testing::sandbox::guest::{Guest, beside, bomb};
use eigenshift_types::Bundle;
use parking_lot::Mutex;

/// Returns a compiler in a child process, as a node uses it.
fn child() -> Compiler {
    Compiler::Child { program: env!("CARGO_BIN_EXE_eigenshift-compiler").into(), args: Vec::new() }
}

const MIB: u64 = 1024 * 1024;

/// How a child ends that may use only idle cores and finds none.
const NO_IDLE_CORE: Ending = Ending::Code(66);

/// Limits that no component here reaches. A test lowers the limit that it checks.
const ROOMY: CompileLimits =
    CompileLimits { time: Duration::from_secs(300), cpu: Duration::from_secs(300), memory_bytes: 4096 * MIB };

fn with(compiler: Compiler, compile_limits: CompileLimits, env: &Env) -> Host {
    Host::new(HostOptions { compiler, compile_limits, ..options() }, env).unwrap()
}

fn program(path: &str, args: &[&str]) -> Compiler {
    Compiler::Child { program: path.into(), args: args.iter().map(Into::into).collect() }
}

/// Returns a component that takes many seconds and some hundred MiB to compile, but is within all limits on complexity.
fn large() -> Bundle {
    with_bomb(1_000_000)
}

fn with_bomb(size: usize) -> Bundle {
    let guest = Guest::default();
    Bundle::new(beside(guest.component(), &bomb(12, size)), guest.manifest)
}

async fn refusal(host: &Host, bundle: Bundle) -> LoadError {
    host.load(bundle, &Grants::all()).await.unwrap_err()
}

/// Checks that a small component still loads and works.
async fn goes_on(host: &Host) {
    let plugin = host.load(Guest::default().bundle(), &Grants::all()).await.unwrap();
    assert_eq!(plugin.origin(), Origin::Compiled);
    plugin.on_task_request(&task(), chain()).await.unwrap();
}

/// Runs real processes and records how each ended.
#[derive(Default)]
struct Watched {
    started: AtomicBool,
    endings: Mutex<Vec<Ending>>,
}

impl Watched {
    fn env() -> (Env, Arc<Self>) {
        let watched = Arc::new(Self::default());
        (Env { processes: Arc::clone(&watched) as Arc<dyn Processes>, ..Env::real() }, watched)
    }
}

impl Processes for Watched {
    fn run(&self, command: Command) -> io::Result<Finished> {
        self.started.store(true, Ordering::SeqCst);
        let finished = OsProcesses.run(command)?;
        // On a busy machine, the host replaces the first child.
        if finished.ending != NO_IDLE_CORE {
            self.endings.lock().push(finished.ending);
        }
        Ok(finished)
    }
}

#[tokio::test]
async fn code_from_a_child_runs_and_is_cached() {
    let directory = tempfile::tempdir().unwrap();
    let start = |compiler| {
        let options = HostOptions { cache_dir: Some(directory.path().join("compiled")), compiler, ..options() };
        Host::new(options, &Env::real()).unwrap()
    };
    goes_on(&start(child())).await;
    // This host cannot start a compiler, so the code comes from the cache.
    let host = start(program("/nonexistent", &[]));
    let plugin = host.load(Guest::default().bundle(), &Grants::all()).await.unwrap();
    assert_eq!(plugin.origin(), Origin::Disk);
    plugin.on_task_request(&task(), chain()).await.unwrap();
}

#[tokio::test]
async fn a_component_that_takes_too_much_processor_time_is_stopped_and_the_host_continues() {
    let host = with(child(), CompileLimits { cpu: Duration::from_secs(2), ..ROOMY }, &Env::real());
    let error = refusal(&host, large()).await;
    assert!(matches!(error, LoadError::CompileTooSlow { .. }), "{error}");
    assert_eq!(error.code(), "compile-too-slow");
    goes_on(&host).await;
}

#[tokio::test]
async fn a_component_that_takes_too_long_is_killed() {
    let (env, watched) = Watched::env();
    let host = with(child(), CompileLimits { time: Duration::from_millis(300), ..ROOMY }, &env);
    let start = Instant::now();
    let error = refusal(&host, large()).await;
    assert_eq!(error.code(), "compile-too-slow", "{error}");
    assert!(error.to_string().contains("the machine was short of processor time"), "{error}");
    assert_eq!(*watched.endings.lock(), [Ending::TimedOut]);
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
}

#[tokio::test]
async fn a_component_that_takes_too_much_memory_is_stopped_and_the_host_continues() {
    let host = with(child(), CompileLimits { memory_bytes: 192 * MIB, ..ROOMY }, &Env::real());
    let error = refusal(&host, large()).await;
    assert_eq!(error, LoadError::CompileTooMuchMemory { max: 192 * MIB });
    assert_eq!(error.code(), "compile-too-much-memory");
    goes_on(&host).await;
}

#[tokio::test]
async fn a_component_that_does_not_compile_has_the_same_error_with_and_without_a_child() {
    let guest = Guest { extra: "(table 1000000 funcref)".to_owned(), ..Guest::default() };
    for compiler in [Compiler::InThisProcess, child()] {
        let error = refusal(&with(compiler, ROOMY, &Env::real()), guest.bundle()).await;
        assert_eq!(error.code(), "compile-failed", "{error}");
    }
}

#[tokio::test]
async fn a_program_that_is_no_compiler_has_an_error_for_each_ending() {
    let shell = |script| program("/bin/sh", &["-c", script]);
    for (compiler, code, part) in [
        (program("/nonexistent/compiler", &[]), "compiler-unusable", "failed to start"),
        (program("/bin/cat", &["-"]), "compiler-crashed", "exit code"),
        // This program writes its input back, with the request's secret key. That is still not a valid reply.
        (shell("cat"), "compiler-unusable", "not a compiler's reply"),
        (shell("true"), "compiler-unusable", "not a compiler's reply"),
        (shell("echo oops >&2; exit 1"), "compiler-crashed", "exit code 1: oops"),
        (shell("echo oops >&2; exit 64"), "compiler-unusable", "oops"),
        (shell("exit 65"), "compile-too-much-memory", "memory"),
        (shell("echo overflowed its stack >&2; kill -ABRT $$"), "compiler-crashed", "signal 6: overflowed its stack"),
        (shell("echo memory allocation of 12 bytes failed >&2; kill -ABRT $$"), "compile-too-much-memory", ""),
        (shell("kill -XCPU $$"), "compile-too-slow", "`compile-cpu-time`"),
        // The system kills a process in this way when it has no memory left.
        (shell("kill -KILL $$"), "compiler-crashed", "short of memory"),
    ] {
        let error = refusal(&with(compiler.clone(), ROOMY, &Env::real()), Guest::default().bundle()).await;
        assert_eq!(error.code(), code, "{compiler:?}: {error}");
        assert!(error.to_string().contains(part), "{compiler:?}: {error}");
    }
}

#[tokio::test]
async fn a_stack_overflow_in_the_compiler_ends_only_the_child() {
    let programs = Scripted::default();
    let env = Env { processes: Arc::new(programs.clone()), ..Env::real() };
    let host = with(program("/compiler", &[]), ROOMY, &env);
    programs.install("/compiler", |_: &Command| {
        let errors = b"thread '<unnamed>' has overflowed its stack\nfatal runtime error: stack overflow\n".to_vec();
        Ok(Finished { ending: Ending::Signal(6), output: Vec::new(), errors })
    });
    let error = refusal(&host, Guest::default().bundle()).await;
    assert_eq!(error.code(), "compiler-crashed");
    programs.install("/compiler", |command: &Command| {
        let Compiler::Child { program, .. } = child() else { unreachable!() };
        OsProcesses.run(Command { program, ..command.clone() })
    });
    goes_on(&host).await;
}

#[tokio::test]
async fn an_old_or_changed_reply_is_refused() {
    let programs = Scripted::default();
    let env = Env { processes: Arc::new(programs.clone()), ..Env::real() };
    let host = with(program("/compiler", &[]), ROOMY, &env);
    let real = |command: &Command| {
        let Compiler::Child { program, .. } = child() else { unreachable!() };
        OsProcesses.run(Command { program, ..command.clone() })
    };
    let kept: Arc<Mutex<Option<Finished>>> = Arc::default();
    let keep = Arc::clone(&kept);
    programs.install("/compiler", move |command: &Command| {
        let finished = real(command)?;
        *keep.lock() = Some(finished.clone());
        Ok(finished)
    });
    goes_on(&host).await;
    programs.install("/compiler", move |_: &Command| Ok(kept.lock().clone().unwrap()));
    let error = refusal(&host, Guest::default().bundle()).await;
    assert_eq!(error.code(), "compiler-unusable", "an old reply for the same component: {error}");
    programs.install("/compiler", move |command: &Command| {
        let mut finished = real(command)?;
        let middle = finished.output.len() / 2;
        // A compiler that finds no idle core writes no reply. Then the host starts another one.
        finished.output.get_mut(middle).into_iter().for_each(|byte| *byte ^= 1);
        Ok(finished)
    });
    assert_eq!(refusal(&host, Guest::default().bundle()).await.code(), "compiler-unusable");
    programs.install("/compiler", move |command: &Command| {
        let finished = real(command)?;
        Ok(Finished { output: vec![0; command.max_output + 1], ..finished })
    });
    assert_eq!(refusal(&host, Guest::default().bundle()).await.code(), "compiled-too-large");
}

#[tokio::test]
async fn loads_at_the_same_time_start_one_child() {
    let (env, watched) = Watched::env();
    let host = with(child(), ROOMY, &env);
    let bundle = Guest::default().bundle();
    let grants = Grants::all();
    let loads = (0..8).map(|_| host.load(bundle.clone(), &grants));
    futures::future::try_join_all(loads).await.unwrap();
    assert_eq!(*watched.endings.lock(), [Ending::Code(0)]);
}

#[tokio::test]
async fn a_cancelled_load_stops_its_child() {
    let (env, watched) = Watched::env();
    let host = with(child(), ROOMY, &env);
    let grants = Grants::all();
    tokio::select! {
        result = host.load(large(), &grants) => panic!("the load has ended: {result:?}"),
        () = until("the child starts", || watched.started.load(Ordering::SeqCst)) => {}
    }
    until("the child has ended", || !watched.endings.lock().is_empty()).await;
    assert_eq!(*watched.endings.lock(), [Ending::Cancelled]);
    goes_on(&host).await;
}

#[tokio::test]
async fn a_cached_component_loads_while_the_compiler_is_occupied() {
    let directory = tempfile::tempdir().unwrap();
    let (env, watched) = Watched::env();
    let start = |compiler| {
        let cache_dir = Some(directory.path().join("compiled"));
        Host::new(HostOptions { cache_dir, compiler, compile_limits: ROOMY, ..options() }, &env).unwrap()
    };
    goes_on(&start(Compiler::InThisProcess)).await;
    let host = start(program("/bin/sh", &["-c", "sleep 300"]));
    let cached = async {
        until("the child starts", || watched.started.load(Ordering::SeqCst)).await;
        host.load(Guest::default().bundle(), &Grants::all()).await.unwrap().origin()
    };
    tokio::select! {
        error = refusal(&host, Guest::with("on-task-request", "unreachable").bundle()) => panic!("{error}"),
        origin = cached => assert_eq!(origin, Origin::Disk),
    }
    until("the child has ended", || !watched.endings.lock().is_empty()).await;
}

#[tokio::test]
async fn a_child_that_finds_no_idle_core_is_replaced_by_one_that_shares_the_cores() {
    let programs = Scripted::default();
    let env = Env { processes: Arc::new(programs.clone()), ..Env::real() };
    programs.install("/compiler", |command: &Command| {
        // The last argument is 1 if the child may use only idle cores.
        if command.args.last().is_some_and(|only_idle| only_idle == "1") {
            return Ok(Finished { ending: NO_IDLE_CORE, output: Vec::new(), errors: Vec::new() });
        }
        let Compiler::Child { program, .. } = child() else { unreachable!() };
        OsProcesses.run(Command { program, ..command.clone() })
    });
    goes_on(&with(program("/compiler", &[]), ROOMY, &env)).await;
}

#[tokio::test]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_a_component_compiles_while_other_programs_keep_all_cores_busy() {
    let host = with(child(), CompileLimits { time: Duration::from_secs(50), ..ROOMY }, &Env::real());
    let busy = Busy::start();
    host.load(with_bomb(100_000), &Grants::all()).await.unwrap();
    drop(busy);
}

#[tokio::test]
async fn a_load_does_not_block_the_async_thread() {
    let host = with(child(), CompileLimits { cpu: Duration::from_secs(1), ..ROOMY }, &Env::real());
    let load = refusal(&host, large());
    tokio::pin!(load);
    // The load and the ticks run on the same thread. If the load blocked the thread, the ticks would stop.
    let mut ticks = 0;
    let error = loop {
        tokio::select! {
            error = &mut load => break error,
            () = tokio::time::sleep(Duration::from_millis(10)) => ticks += 1,
        }
    };
    assert_eq!(error.code(), "compile-too-slow");
    assert!(ticks > 10, "{ticks}");
}

#[test]
fn a_child_limits_itself_before_it_reads_anything() {
    let Compiler::Child { program, .. } = child() else { unreachable!() };
    // Bytes of memory, seconds of processor time, bytes of a component, and 1 to use only idle cores.
    let mut process = std::process::Command::new(program)
        .args(["268435456", "7", "1000", "1"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let file = |name: &str| std::fs::read_to_string(format!("/proc/{}/{name}", process.id())).unwrap();
    let start = Instant::now();
    let limits = loop {
        let limits = file("limits");
        // The child installs the filter for system calls last.
        if file("status").lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"])) {
            break file("limits");
        }
        assert!(start.elapsed() < Duration::from_secs(60), "{limits}");
        std::thread::sleep(Duration::from_millis(5));
    };
    for (name, soft, hard) in [
        ("Max address space", "268435456", "268435456"),
        ("Max cpu time", "7", "8"),
        ("Max core file size", "0", "0"),
        ("Max file size", "0", "0"),
        ("Max open files", "0", "0"),
    ] {
        let line = limits.lines().find(|line| line.starts_with(name)).unwrap();
        let found: Vec<&str> = line[name.len()..].split_whitespace().take(2).collect();
        assert_eq!(found, [soft, hard], "{name}");
    }
    assert!(file("status").lines().any(|line| line.split_whitespace().eq(["NoNewPrivs:", "1"])));
    // The nice value is field 19. The command's name, field 2, ends with the last parenthesis.
    let stat = file("stat");
    let nice = stat.rsplit_once(')').unwrap().1.split_whitespace().nth(16).unwrap();
    assert_eq!(nice, "5");
    // The child refuses input that is not a request.
    let _ = process.stdin.take().unwrap().write_all(&[0; 5000]);
    let mut said = String::new();
    process.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert_eq!(process.wait().unwrap().code(), Some(64));
    assert!(said.contains("no request"), "{said}");
}
