//! Makes randomness and time deterministic on one thread, even in libraries that do not use an `Env`.
//!
//! The keys of Rust's hash maps, openraft's election timeouts, tokio's fairness and TLS all draw from the operating system. HTTP/2 reads
//! its clock. This program overrides the three C library functions that they call. On a thread without a seed, the overrides forward to the
//! operating system.
#![allow(unsafe_code, reason = "the functions have the signatures of the C library, and pass on what they are given")]

use std::cell::Cell;
use std::ffi::{c_int, c_long, c_void};
use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

thread_local! {
    /// State of the generator. `None` if this thread is not simulated.
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static TOKIO_START: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// 2026-01-01, 00:00 UTC.
const START: Duration = Duration::from_secs(1_767_225_600);

/// Simulates randomness and time on this thread from now on. Use a fresh thread: a hash map that was created earlier keeps its keys.
pub fn seed(seed: u64) {
    RANDOM.set(Some(seed));
}

/// Sets this thread's clock to tokio's paused clock. Call it whenever tokio's clock may have advanced.
pub fn follow_tokio() {
    let now = Instant::now();
    let start = TOKIO_START.get().unwrap_or(now);
    TOKIO_START.set(Some(start));
    NOW.set(now - start);
}

/// Fills a buffer from the seed. Returns false if this thread has none.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
unsafe fn fill(buffer: *mut u8, length: usize) -> bool {
    let Some(mut state) = RANDOM.get() else { return false };
    for position in 0..length {
        // splitmix64
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let [byte, ..] = (mixed ^ (mixed >> 31)).to_le_bytes();
        // SAFETY: the caller promises `length` bytes.
        unsafe { buffer.add(position).write(byte) };
    }
    RANDOM.set(Some(state));
    true
}

type Syscall = unsafe extern "C" fn(c_long, c_long, c_long, c_long, c_long, c_long, c_long) -> c_long;

/// The C library's own `syscall`.
fn system() -> Syscall {
    static FOUND: OnceLock<Syscall> = OnceLock::new();
    *FOUND.get_or_init(|| {
        // SAFETY: the name ends with a zero byte.
        let found = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        if found.is_null() {
            std::process::abort();
        }
        // SAFETY: this is the address of a function with this signature.
        unsafe { std::mem::transmute::<*mut c_void, Syscall>(found) }
    })
}

/// # Safety
/// As `getrandom(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_int) -> isize {
    // SAFETY: the caller upholds the contract of getrandom.
    unsafe {
        if fill(buffer, length) {
            return isize::try_from(length).unwrap_or(isize::MAX);
        }
        let length = c_long::try_from(length).unwrap_or(c_long::MAX);
        let read = system()(libc::SYS_getrandom, buffer as c_long, length, flags.into(), 0, 0, 0);
        isize::try_from(read).unwrap_or(-1)
    }
}

/// # Safety
/// As `syscall(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    // SAFETY: the caller upholds the contract of the system call.
    unsafe {
        if number == libc::SYS_getrandom && fill(a as *mut u8, usize::try_from(b).unwrap_or(0)) {
            return b;
        }
        system()(number, a, b, c, d, e, f)
    }
}

/// # Safety
/// As `clock_gettime(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let is_simulated = RANDOM.get().is_some() && [libc::CLOCK_REALTIME, libc::CLOCK_MONOTONIC].contains(&clock);
    // SAFETY: the caller upholds the contract of clock_gettime.
    unsafe {
        if is_simulated {
            let now = START + NOW.get();
            let seconds = libc::time_t::try_from(now.as_secs()).unwrap_or(libc::time_t::MAX);
            time.write(libc::timespec { tv_sec: seconds, tv_nsec: now.subsec_nanos().into() });
            return 0;
        }
        let result = system()(libc::SYS_clock_gettime, clock.into(), time as c_long, 0, 0, 0, 0);
        c_int::try_from(result).unwrap_or(-1)
    }
}
