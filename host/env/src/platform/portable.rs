//! The fallback for systems other than Linux: resource limits, and a thread that watches memory and parent.

use std::io::{self, Write};
use std::os::unix::net::SocketAddr;
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{limit_cpu, set};
use crate::threads::Cores;

/// `OPEN_MAX` of macOS, which may refuse a higher soft limit although the hard limit is infinite.
const MAX_OPEN_FILES: u64 = 10_240;
const WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The unit of `ru_maxrss`.
const RESIDENT_UNIT_BYTES: u64 = if cfg!(target_vendor = "apple") { 1 } else { 1024 };

/// Returns a path with which this process starts its own executable, or the one that has replaced it.
pub fn own_executable() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Always fails: only Linux has an abstract namespace for Unix sockets.
pub fn abstract_socket(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Raises the soft limit on file descriptors, which is only 256 on macOS.
pub(crate) fn allow_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(MAX_OPEN_FILES);
    // If the system refuses, the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.current.map(|old| old.max(wanted)), ..limit });
}

/// Always fails: outside Linux, `setpriority` would slow down all threads of the process.
pub(crate) fn lower_priority(_cores: Cores) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Without `SCHED_IDLE`, the lowest priority comes closest. It applies to the whole confined process.
pub(crate) fn schedule_when_idle() {
    let _ = rustix::process::setpriority_process(None, 19);
}

pub(crate) fn forbid_core_dumps() -> io::Result<()> {
    set(Resource::Core, 0, 0)
}

pub(crate) fn confine(memory_bytes: u64, cpu: Duration) -> io::Result<()> {
    // Fails if the priority is even lower already.
    let _ = rustix::process::setpriority_process(None, 5);
    limit_cpu(cpu)?;
    forbid_core_dumps()?;
    set(Resource::Fsize, 0, 0)?;
    set(Resource::Nofile, 0, 0)?;
    let parent = parent_id();
    std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || watch(parent, memory_bytes)).map(drop)
}

/// Ends the process when it loses its parent, or exceeds its memory. `RLIMIT_AS` is of no use on macOS, where a process starts with more
/// address space than any such limit.
fn watch(parent: u32, memory_bytes: u64) {
    while parent_id() == parent {
        if peak_resident_bytes() > memory_bytes {
            // Worded like a failed allocation in Rust, so that the parent sees the same cause as under `RLIMIT_AS`.
            let _ = writeln!(io::stderr(), "memory allocation of more than {memory_bytes} bytes failed");
            break;
        }
        std::thread::sleep(WATCH_INTERVAL);
    }
    std::process::exit(1);
}

fn peak_resident_bytes() -> u64 {
    #[allow(unsafe_code, reason = "rustix has no `getrusage`")]
    // SAFETY: the struct holds only integers, and outlives the call. If the call fails, it stays zero.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    u64::try_from(usage.ru_maxrss).unwrap_or_default().saturating_mul(RESIDENT_UNIT_BYTES)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    use super::*;

    const IS_CHILD: &str = "EIGENSHIFT_PORTABLE_CHILD";
    /// Only a failing test takes this long.
    const LONG: Duration = Duration::from_secs(120);

    /// Returns a shell in whose `script` the command `"$@"` runs the calling test again. In that process, runs `body` and exits.
    fn child(script: &str, body: fn()) -> Command {
        if std::env::var_os(IS_CHILD).is_some() {
            body();
            std::process::exit(0);
        }
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script, "sh"]).arg(own_executable().unwrap()).env(IS_CHILD, "1");
        shell.args([std::thread::current().name().unwrap(), "--exact", "--nocapture"]);
        shell
    }

    #[test]
    fn a_confined_process_opens_no_file_and_ends_at_its_cpu_limit() {
        let mut shell = child(r#"exec "$@""#, || {
            confine(u64::MAX, Duration::from_secs(1)).unwrap();
            assert!(std::fs::File::open(own_executable().unwrap()).is_err());
            assert_eq!(getrlimit(Resource::Core).maximum, Some(0));
            let start = std::time::Instant::now();
            while start.elapsed() < LONG {}
        });
        let output = shell.output().unwrap();
        assert_eq!(output.status.signal(), Some(libc::SIGXCPU), "{output:?}");
    }

    #[test]
    fn a_confined_process_ends_at_its_memory_limit() {
        let mut shell = child(r#"exec "$@""#, || {
            let limit = peak_resident_bytes() + (8 << 20);
            confine(limit, LONG).unwrap();
            let _used = std::hint::black_box(vec![1_u8; usize::try_from(limit).unwrap() + (8 << 20)]);
            std::thread::sleep(LONG);
        });
        let output = shell.output().unwrap();
        assert!(!output.status.success() && output.stderr.starts_with(b"memory allocation of "), "{output:?}");
    }

    #[test]
    fn a_confined_process_ends_with_its_parent() {
        let mut shell = child(r#""$@" & wait"#, || {
            confine(u64::MAX, LONG).unwrap();
            schedule_when_idle();
            eprintln!("confined");
            std::thread::sleep(LONG);
            eprintln!("survived");
        });
        let mut parent = shell.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(parent.stderr.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "confined");
        parent.kill().unwrap();
        parent.wait().unwrap();
        assert!(lines.next().is_none());
    }

    #[test]
    fn a_low_limit_on_open_files_is_raised() {
        let mut shell = child(r#"ulimit -S -n 256; exec "$@""#, || {
            allow_open_files();
            assert!(getrlimit(Resource::Nofile).current > Some(256));
        });
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    #[test]
    fn what_has_no_fallback_is_reported_as_unsupported() {
        assert_eq!(abstract_socket(b"name").unwrap_err().kind(), io::ErrorKind::Unsupported);
        assert_eq!(lower_priority(Cores::Idle).unwrap_err().kind(), io::ErrorKind::Unsupported);
    }
}
