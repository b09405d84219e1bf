//! Virtual timers, for callbacks whose results must be equal on all operators. A real timer would let a guest measure its machine.
//!
//! Virtual time depends only on what the guest does. When the guest blocks, it jumps to the next timer that the guest waits for. Each
//! check also advances it a little, so that a guest that spins on a timer comes to an end.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use async_trait::async_trait;
use parking_lot::Mutex;
use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi_io::bindings::wasi::io::poll::{Host, HostPollable};
use wasmtime_wasi_io::poll::{DynPollable, Pollable, subscribe};

use super::wasi;
use crate::capability::CallState;

const CHECK_NANOSECONDS: u64 = 100_000;

/// The virtual time of one instance. Clones share it.
#[derive(Clone, Default)]
pub(super) struct VirtualTime(Arc<Mutex<Nanoseconds>>);

#[derive(Default)]
struct Nanoseconds {
    /// Wide enough for any number of the longest sleeps.
    now: u128,
    /// The earliest of the timers that the guest is checking.
    next_due: Option<u128>,
}

impl VirtualTime {
    pub(super) fn subscribe(
        &self,
        table: &mut ResourceTable,
        nanoseconds: u64,
    ) -> wasmtime::Result<Resource<DynPollable>> {
        let due = self.0.lock().now + u128::from(nanoseconds);
        let timer = table.push(Timer { time: self.clone(), due })?;
        subscribe(table, timer)
    }

    /// Runs a check of pollables. If it would wait for a virtual timer, that timer expires.
    async fn check<T>(self, check: impl Future<Output = T>) -> T {
        let mut check = pin!(check);
        poll_fn(|context| {
            loop {
                let polled = check.as_mut().poll(context);
                let mut time = self.0.lock();
                match (time.next_due.take(), polled.is_ready()) {
                    (Some(due), false) => time.now = due,
                    (_, is_ready) => {
                        time.now += if is_ready { u128::from(CHECK_NANOSECONDS) } else { 0 };
                        return polled;
                    }
                }
            }
        })
        .await
    }
}

struct Timer {
    time: VirtualTime,
    due: u128,
}

#[async_trait]
impl Pollable for Timer {
    async fn ready(&mut self) {
        // Needs no waker: `VirtualTime::check` polls again.
        poll_fn(|_| {
            let mut time = self.time.0.lock();
            if time.now >= self.due {
                return Poll::Ready(());
            }
            time.next_due = Some(time.next_due.map_or(self.due, |other| other.min(self.due)));
            Poll::Pending
        })
        .await;
    }
}

impl CallState {
    fn virtual_time(&mut self) -> VirtualTime {
        wasi(&mut self.wasi, &self.log).virtual_time.clone()
    }
}

impl Host for CallState {
    async fn poll(&mut self, pollables: Vec<Resource<DynPollable>>) -> wasmtime::Result<Vec<u32>> {
        self.virtual_time().check(Host::poll(&mut self.table, pollables)).await
    }
}

impl HostPollable for CallState {
    async fn ready(&mut self, pollable: Resource<DynPollable>) -> wasmtime::Result<bool> {
        self.virtual_time().check(HostPollable::ready(&mut self.table, pollable)).await
    }

    async fn block(&mut self, pollable: Resource<DynPollable>) -> wasmtime::Result<()> {
        self.virtual_time().check(HostPollable::block(&mut self.table, pollable)).await
    }

    fn drop(&mut self, pollable: Resource<DynPollable>) -> wasmtime::Result<()> {
        HostPollable::drop(&mut self.table, pollable)
    }
}
