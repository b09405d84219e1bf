//! The gate that every host call passes. It is wasmtime's call hook, so no import can bypass it.
//!
//! wasmtime preempts a guest only at function entries and loops. Straight-line code that calls the host has neither, so the gate ends
//! its turn too. Between turns, the scheduler checks deadline and cancellation, and charges the CPU time, which includes the host's work
//! on the arguments. The gate also charges the memory that the host keeps for the guest. None of this counts towards fuel or
//! `MAX_HOST_CALLS`, which must be equal on all operators.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use async_trait::async_trait;
use parking_lot::Mutex;
use wasmtime::{CallHook, CallHookHandler, Store, StoreContextMut, UpdateDeadline};

use super::CallState;
use super::state::{HANDLE_BYTES, MAX_HANDLES};
use crate::budget::{Account, Lease, MEMORY};
use crate::limits::MAX_HOST_CALL_BYTES;

/// More than one, because the first tick may arrive immediately.
const TICKS_PER_TURN: u64 = 2;

/// Host memory that every call reserves: the arguments of one host call, its stack, and [`FEW_HANDLES_BYTES`].
pub(crate) const HOST_BYTES: u64 = MAX_HOST_CALL_BYTES as u64 + (1 << 20) + FEW_HANDLES_BYTES;
/// Enough for the standard streams and two HTTP requests.
const FEW_HANDLES_BYTES: u64 = 4 << 20;
/// What a call with more handles reserves in addition.
pub(crate) const MANY_HANDLES_BYTES: u64 = MAX_HANDLES as u64 * HANDLE_BYTES - FEW_HANDLES_BYTES;

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the AVS has used up its share of `{MEMORY}`")]
pub(crate) struct BudgetExhausted;

/// The gate of one call.
pub(crate) struct Gate {
    pub account: Arc<Account>,
    /// The engine's epoch, and its value when the current turn began.
    pub epoch: Arc<AtomicU64>,
    pub turn_began: AtomicU64,
    pub lease: Mutex<Lease>,
    /// Whether `lease` includes [`MANY_HANDLES_BYTES`].
    pub has_many_handles: AtomicBool,
    /// Makes the version's later calls reserve those bytes before they start, so that a retry cannot fail in the same way.
    pub needs_many_handles: Arc<AtomicBool>,
}

impl Gate {
    pub(crate) fn begin_turn(&self) {
        self.turn_began.store(self.epoch.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    fn is_turn_over(&self) -> bool {
        self.epoch.load(Ordering::Relaxed) >= self.turn_began.load(Ordering::Relaxed) + TICKS_PER_TURN
    }

    fn charge_handles(&self, bytes: u64) -> Result<(), BudgetExhausted> {
        if bytes <= FEW_HANDLES_BYTES || self.has_many_handles.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.needs_many_handles.store(true, Ordering::Relaxed);
        if !self.lease.lock().try_grow(MANY_HANDLES_BYTES) {
            self.account.report(MEMORY);
            return Err(BudgetExhausted);
        }
        self.has_many_handles.store(true, Ordering::Relaxed);
        Ok(())
    }
}

/// Puts a store behind the gate of its call. Do this before instantiation, which already runs the guest's start functions.
pub(crate) fn install(store: &mut Store<CallState>) {
    store.call_hook_async(Hook);
    store.set_epoch_deadline(TICKS_PER_TURN);
    store.epoch_deadline_callback(|store| {
        Ok(if store.data().gate.as_ref().is_none_or(|gate| gate.is_turn_over()) {
            UpdateDeadline::YieldCustom(TICKS_PER_TURN, Box::pin(yield_once()))
        } else {
            UpdateDeadline::Continue(1)
        })
    });
}

struct Hook;

#[async_trait]
impl CallHookHandler<CallState> for Hook {
    async fn handle_call_event(
        &self,
        mut store: StoreContextMut<'_, CallState>,
        event: CallHook,
    ) -> wasmtime::Result<()> {
        // The caller learns of an abort on another thread. Until then, the guest must not store or send anything.
        if matches!(event, CallHook::ReturningFromHost)
            && let Some(error) = store.data().log.hint.aborted()
        {
            return Err(error.into());
        }
        if matches!(event, CallHook::CallingHost) {
            let handle_bytes = store.data_mut().handle_bytes();
            let Some(gate) = &store.data_mut().gate else { return Err(BudgetExhausted.into()) };
            gate.charge_handles(handle_bytes)?;
            if gate.is_turn_over() {
                yield_once().await;
            }
        }
        Ok(())
    }
}

/// Yields once, so that other calls can use the thread.
fn yield_once() -> impl Future<Output = ()> + Send {
    let mut yielded = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}
