//! Programs end within their limits and leave no processes behind.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eigenshift_env::confine::forbid_core_dumps;
use eigenshift_env::processes::{Command, Ending, Finished, MAX_STDERR_BYTES, OsProcesses, Scripted};
use eigenshift_env::{Env, Processes, sim};
use rustix::process::{DumpableBehavior, dumpable_behavior};

/// A time limit that no program here reaches.
const LONG: Duration = Duration::from_secs(300);

fn shell(script: &str) -> Command {
    Command {
        program: "/bin/sh".into(),
        args: vec!["-c".into(), script.into()],
        max_output: 1 << 20,
        time: LONG,
        ..Command::default()
    }
}

fn run(command: Command) -> Finished {
    OsProcesses.run(command).unwrap()
}

#[test]
fn input_output_errors_and_exit_code_are_passed_on() {
    let input = vec![b'x'; 300_000];
    let finished = run(Command { input: input.clone(), ..shell("cat; echo trouble >&2; exit 7") });
    assert_eq!(finished, Finished { ending: Ending::Code(7), output: input, errors: b"trouble\n".to_vec() });
}

#[test]
fn a_program_may_ignore_its_input() {
    let finished = run(Command { input: vec![0; 1 << 20], ..shell("echo done") });
    assert_eq!((finished.ending, finished.output), (Ending::Code(0), b"done\n".to_vec()));
}

#[test]
fn nothing_of_the_environment_is_inherited() {
    let finished =
        run(Command { environment: vec![("GIVEN".into(), "yes".into())], ..shell("echo $GIVEN $HOME $CARGO") });
    assert_eq!(finished.output, b"yes\n");
}

#[test]
fn a_late_program_is_killed_with_its_children() {
    let start = Instant::now();
    // The child of the shell inherits the output and would keep it open.
    let finished = run(Command { time: Duration::from_millis(200), ..shell("sleep 1000 & sleep 1000") });
    assert_eq!(finished.ending, Ending::TimedOut);
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
}

#[test]
fn a_program_that_closes_its_output_still_has_a_time_limit() {
    let finished = run(Command { time: Duration::from_millis(200), ..shell("exec 1>&- 2>&-; sleep 1000") });
    assert_eq!(finished.ending, Ending::TimedOut);
}

#[test]
fn background_children_are_killed_when_the_program_ends() {
    let start = Instant::now();
    let finished = run(shell("echo ready; sleep 1000 & exit 0"));
    assert_eq!(finished.ending, Ending::Code(0));
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
}

#[test]
fn output_and_errors_are_bounded() {
    let finished = run(Command { max_output: 1000, ..shell("exec cat /dev/zero") });
    assert_eq!((finished.ending, finished.output.len()), (Ending::TooMuchOutput, 0));
    let finished = run(Command { max_output: 4, ..shell("printf 1234; head -c 1000000 /dev/zero >&2") });
    assert_eq!((finished.ending, finished.output.len()), (Ending::Code(0), 4));
    assert_eq!(finished.errors.len(), MAX_STDERR_BYTES);
}

#[test]
fn death_by_a_signal_is_reported_as_the_signal() {
    assert_eq!(run(shell("kill -SEGV $$")).ending, Ending::Signal(11));
}

#[test]
fn a_cancelled_program_is_killed() {
    let cancelled = Arc::new(AtomicBool::new(false));
    let command = Command { cancelled: Arc::clone(&cancelled), ..shell("sleep 1000") };
    let running = std::thread::spawn(move || run(command));
    cancelled.store(true, Ordering::Release);
    assert_eq!(running.join().unwrap().ending, Ending::Cancelled);
}

#[test]
fn a_missing_program_is_an_error() {
    let absent = || Command { program: "/nonexistent/program".into(), time: LONG, ..Command::default() };
    assert_eq!(OsProcesses.run(absent()).unwrap_err().kind(), io::ErrorKind::NotFound);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _inside = runtime.enter();
    let env = Env::simulated(&sim::World::default(), 1);
    assert_eq!(env.processes.run(absent()).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn a_scripted_program_has_the_same_limits() {
    let programs = Scripted::default();
    programs.install("/bin/compiler", |command: &Command| {
        Ok(Finished {
            ending: Ending::Code(0),
            output: command.input.clone(),
            errors: vec![b'e'; 2 * MAX_STDERR_BYTES],
        })
    });
    let command = |input: &[u8]| Command {
        program: "/bin/compiler".into(),
        input: input.to_vec(),
        max_output: 3,
        ..Command::default()
    };
    let finished = programs.run(command(b"abc")).unwrap();
    assert_eq!(
        (finished.ending, finished.output, finished.errors.len()),
        (Ending::Code(0), b"abc".to_vec(), MAX_STDERR_BYTES)
    );
    assert_eq!(programs.run(command(b"abcd")).unwrap().ending, Ending::TooMuchOutput);
}

#[test]
fn a_process_without_core_dumps_cannot_be_dumped_by_a_program_either() {
    forbid_core_dumps().unwrap();
    assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
    // The second number is the limit that the program cannot raise again.
    assert_eq!(run(shell("ulimit -c; ulimit -H -c")).output, b"0\n0\n");
}
