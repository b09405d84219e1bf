//! End a Go call that waits for the clock. The clock is frozen, so the call would otherwise run until its deadline.
//!
//! Timers do expire, so a plain sleep works. A guest hangs only if it sleeps until the clock shows a later time. The rules below count
//! what the guest does and never measure time, so they end the same calls on every operator.
//!
//! Other guests are left to their fuel and deadline. A finite loop of sleeps looks the same as an endless one, and nodes of release 0.2
//! complete it.

use std::time::Duration;

use wasmtime::component::Resource;
use wasmtime_wasi::clocks::WasiClocksView as _;
use wasmtime_wasi::p2::DynPollable;
use wasmtime_wasi::p2::bindings::clocks::monotonic_clock::Host;

use super::wasi;
use crate::capability::CallState;

/// How many times in a row a guest may read the clock and then sleep for the same duration.
const MAX_REPEATS: u32 = 100;
/// Go's runtime sleeps up to this long for its own purposes, for example before it prints a panic. It sleeps longer only when all
/// goroutines are blocked until a timer is due, which never happens.
const MAX_GO_SLEEP: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "clock-wait: the plugin sleeps or waits for the clock, which stands still during a call: return `retry-after-ms` to be called again later"
)]
pub(crate) struct ClockWait;

/// The sleeps of one call.
#[derive(Default)]
pub(super) struct Waits {
    is_go: bool,
    has_read_clock: bool,
    /// The last sleep, and the number of host calls before it.
    last: Option<(Duration, u32)>,
    repeats: u32,
}

impl Waits {
    pub(super) fn new(is_go: bool) -> Self {
        Self { is_go, ..Self::default() }
    }

    fn sleep(&mut self, duration: Duration, host_calls: u32) -> Result<(), ClockWait> {
        // A zero timeout makes a poll non-blocking.
        if !self.is_go || duration.is_zero() {
            return Ok(());
        }
        if duration > MAX_GO_SLEEP {
            return Err(ClockWait);
        }
        let sleep = Some((duration, host_calls));
        let is_repeat = std::mem::take(&mut self.has_read_clock) && self.last == sleep;
        self.last = sleep;
        self.repeats = if is_repeat { self.repeats + 1 } else { 0 };
        if self.repeats >= MAX_REPEATS { Err(ClockWait) } else { Ok(()) }
    }
}

impl CallState {
    fn timer(&mut self, nanoseconds: u64) -> wasmtime::Result<Resource<DynPollable>> {
        let state = wasi(&mut self.wasi, &self.log);
        if state.has_real_timers {
            Host::subscribe_duration(&mut self.clocks(), nanoseconds)
        } else {
            state.virtual_time.subscribe(&mut self.table, nanoseconds)
        }
    }
}

impl Host for CallState {
    fn now(&mut self) -> wasmtime::Result<u64> {
        wasi(&mut self.wasi, &self.log).waits.has_read_clock = true;
        Host::now(&mut self.clocks())
    }

    fn resolution(&mut self) -> wasmtime::Result<u64> {
        Host::resolution(&mut self.clocks())
    }

    fn subscribe_instant(&mut self, when: u64) -> wasmtime::Result<Resource<DynPollable>> {
        let now = Host::now(&mut self.clocks())?;
        self.timer(when.saturating_sub(now))
    }

    fn subscribe_duration(&mut self, nanoseconds: u64) -> wasmtime::Result<Resource<DynPollable>> {
        let host_calls = self.host_calls();
        let state = wasi(&mut self.wasi, &self.log);
        state.waits.sleep(Duration::from_nanos(nanoseconds), host_calls)?;
        self.timer(nanoseconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a loop of sleeps of 1 ms, and returns the round in which it is ended.
    fn ends_in(is_go: bool, reads_clock: bool, calls_host: bool) -> Option<u32> {
        let mut waits = Waits::new(is_go);
        (0..10 * MAX_REPEATS).find(|round| {
            waits.has_read_clock = reads_clock;
            waits.sleep(MAX_GO_SLEEP, if calls_host { *round } else { 0 }).is_err()
        })
    }

    #[test]
    fn only_a_go_loop_that_watches_nothing_but_the_clock_is_ended() {
        assert_eq!(ends_in(true, true, false), Some(MAX_REPEATS));
        assert_eq!(ends_in(true, false, false), None, "it does not read the clock");
        assert_eq!(ends_in(true, true, true), None, "it uses other imports");
        assert_eq!(ends_in(false, true, false), None, "release 0.2 completes a finite loop of sleeps");
    }
}
