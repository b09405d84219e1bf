//! Linux: `prctl`, `/proc`, thread priorities, Landlock and seccomp.

use std::collections::BTreeMap;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use landlock::{ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, Scope};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, Signal, getrlimit, set_dumpable_behavior, set_parent_process_death_signal,
    setrlimit,
};
use seccompiler::SeccompCmpArgLen::{Dword, Qword};
use seccompiler::{BpfProgram, SeccompAction, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule};

use super::{limit_cpu, set};
use crate::threads::Cores;

/// The highest `oom_score_adj`. Raising the score needs no privilege.
const MAX_OOM_SCORE: &str = "1000";

/// Returns a path with which this process starts its own executable, even after an upgrade has replaced the file.
pub fn own_executable() -> io::Result<PathBuf> {
    let running = PathBuf::from("/proc/self/exe");
    if running.exists() { Ok(running) } else { std::env::current_exe() }
}

/// Returns the address of a Unix socket in the abstract namespace.
pub fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Raises the soft limit on file descriptors to the hard limit. The usual 1,024 are too few for a node with many members.
pub(crate) fn allow_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // If the system refuses, the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Lowers the priority of the calling thread, and of the threads that it starts.
pub(crate) fn lower_priority(cores: Cores) -> io::Result<()> {
    // On Linux this changes only the calling thread.
    rustix::process::setpriority_process(None, if cores == Cores::Idle { 19 } else { 5 })?;
    if cores == Cores::Idle {
        schedule_when_idle();
    }
    Ok(())
}

/// Switches the calling thread to `SCHED_IDLE`: any other thread that wakes up preempts it immediately. If it merely had the lowest normal
/// priority, the calling thread would keep the core until its time slice ends.
pub(crate) fn schedule_when_idle() {
    let none = libc::sched_param { sched_priority: 0 };
    #[allow(unsafe_code, reason = "the pointer is of a value that outlives the call; 0 is the calling thread")]
    // If this is refused, the thread still has a low priority.
    let _ = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const none) };
}

/// `RLIMIT_CORE` alone is not enough: the kernel ignores it when it pipes core dumps to a program, as under systemd.
pub(crate) fn forbid_core_dumps() -> io::Result<()> {
    set(Resource::Core, 0, 0)?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

pub(crate) fn confine(memory_bytes: u64, cpu: Duration) -> io::Result<()> {
    // When memory runs out, the kernel should kill this process and not the node. If `/proc` is unavailable, the kernel chooses by memory
    // size.
    let _ = std::fs::write("/proc/self/oom_score_adj", MAX_OOM_SCORE);
    set_parent_process_death_signal(Some(Signal::KILL))?;
    rustix::thread::set_no_new_privs(true)?;
    lower_priority(Cores::Shared)?;
    limit_cpu(cpu)?;
    set(Resource::As, memory_bytes, memory_bytes)?;
    forbid_core_dumps()?;
    set(Resource::Fsize, 0, 0)?;
    apply_landlock()?;
    // Standard input, output and error stay usable. With a higher limit, the process could close one of them and open
    // another file in its place.
    set(Resource::Nofile, 0, 0)?;
    install_seccomp_filter()
}

/// Denies file and network access with Landlock, as far as the kernel supports it.
fn apply_landlock() -> io::Result<()> {
    let all = ABI::V6;
    let rules = Ruleset::default()
        .handle_access(AccessFs::from_all(all))
        .and_then(|rules| rules.handle_access(AccessNet::from_all(all)))
        .and_then(|rules| rules.scope(Scope::from_all(all)))
        .and_then(|rules| rules.create()?.restrict_self());
    rules.map(drop).map_err(io::Error::other)
}

/// The system calls that a process needs to compute, run threads, and read and write open files. The list comes from running the plugin
/// compiler under `strace`.
const ALLOWED_SYSCALLS: &[i64] = &[
    libc::SYS_brk,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_clone,
    libc::SYS_clone3,
    libc::SYS_close,
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_futex,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_gettid,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_read,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sched_getaffinity,
    libc::SYS_sched_yield,
    libc::SYS_set_robust_list,
    libc::SYS_sigaltstack,
    libc::SYS_write,
    libc::SYS_writev,
];

/// Makes every other system call fail, if the kernel has seccomp filters.
fn install_seccomp_filter() -> io::Result<()> {
    let filter = || -> Result<BpfProgram, seccompiler::BackendError> {
        let only_if = |argument, value| {
            let condition = SeccompCondition::new(argument, Qword, SeccompCmpOp::Eq, value)?;
            Ok::<_, seccompiler::BackendError>(vec![SeccompRule::new(vec![condition])?])
        };
        let mut rules: BTreeMap<i64, Vec<SeccompRule>> = BTreeMap::new();
        rules.extend(ALLOWED_SYSCALLS.iter().map(|call| (*call, Vec::new())));
        // Allow reading a resource limit, but not setting one.
        rules.insert(libc::SYS_prlimit64, only_if(2, 0)?);
        // Allow signals to the process itself: `abort` sends one.
        rules.insert(libc::SYS_tgkill, only_if(0, u64::from(std::process::id()))?);
        // Allow switching the calling thread to `SCHED_IDLE`.
        let own_thread = SeccompCondition::new(0, Dword, SeccompCmpOp::Eq, 0)?;
        let idle = SeccompCondition::new(1, Dword, SeccompCmpOp::Eq, libc::SCHED_IDLE.cast_unsigned().into())?;
        rules.insert(libc::SYS_sched_setscheduler, vec![SeccompRule::new(vec![own_thread, idle])?]);
        let refuse = SeccompAction::Errno(libc::EPERM.cast_unsigned());
        SeccompFilter::new(rules, refuse, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)?.try_into()
    };
    match seccompiler::apply_filter(&filter().map_err(io::Error::other)?) {
        // The kernel has no seccomp filters.
        Err(seccompiler::Error::Seccomp(error) | seccompiler::Error::Prctl(error))
            if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOSYS)) =>
        {
            Ok(())
        }
        applied => applied.map_err(io::Error::other),
    }
}
