//! Restrict the current process: disable core dumps, and sandbox a child that reads untrusted input.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use landlock::{ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, Scope};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, Signal, set_dumpable_behavior, set_parent_process_death_signal, setrlimit,
};
use seccompiler::SeccompCmpArgLen::{Dword, Qword};
use seccompiler::{BpfProgram, SeccompAction, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule};

use crate::threads::Cores;

/// Disables core dumps for this process, because they would contain its keys.
///
/// `RLIMIT_CORE` alone is not enough: the kernel ignores it when it pipes core dumps to a program, as under systemd.
/// Clearing the dumpable flag also stops other processes of the same user from reading this process's memory. Programs
/// that this process starts inherit only the limit.
pub fn forbid_core_dumps() -> io::Result<()> {
    set(Resource::Core, 0, 0)?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

#[derive(Clone, Copy, Debug)]
pub struct Confinement {
    /// Address space in bytes: the program itself and everything it allocates.
    pub memory_bytes: u64,
    /// CPU time of all threads together, in whole seconds. At least one second.
    pub cpu: Duration,
}

/// Restricts the calling process. Only a privileged process can lift the limits again.
///
/// - Its memory and CPU time are limited, and it runs with a low priority.
/// - It can use only the files that are already open. It writes no core dump.
/// - It cannot start programs or signal other processes.
/// - The system kills it when the thread that started it ends.
///
/// Call this at startup, while the process still has a single thread. If it fails, the process must exit.
pub fn confine(to: Confinement) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    rustix::thread::set_no_new_privs(true)?;
    crate::real::lower_priority(Cores::Shared)?;
    let seconds = to.cpu.as_secs().max(1);
    // The kernel sends SIGXCPU at the soft limit. One second later it kills a process that ignored the signal.
    set(Resource::Cpu, seconds, seconds.saturating_add(1))?;
    set(Resource::As, to.memory_bytes, to.memory_bytes)?;
    forbid_core_dumps()?;
    set(Resource::Fsize, 0, 0)?;
    apply_landlock()?;
    // Standard input, output and error stay usable. With a higher limit, the process could close one of them and open
    // another file in its place.
    set(Resource::Nofile, 0, 0)?;
    install_seccomp_filter()
}

/// Restricts the calling thread of a confined process, and the threads that it starts, to cores that are otherwise idle.
pub fn use_only_idle_cores() {
    crate::real::schedule_when_idle();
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
        let mut rules: BTreeMap<i64, Vec<SeccompRule>> =
            ALLOWED_SYSCALLS.iter().map(|call| (*call, Vec::new())).collect();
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

fn set(resource: Resource, current: u64, maximum: u64) -> io::Result<()> {
    Ok(setrlimit(resource, Rlimit { current: Some(current), maximum: Some(maximum) })?)
}
