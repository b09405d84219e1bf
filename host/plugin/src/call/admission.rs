//! Admit a call within the budget of its AVS.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use eigenshift_types::logic::CallError;
use futures::future::{Either, select};
use tokio::sync::OwnedSemaphorePermit;

use super::{AllowedImports, Program};
use crate::budget::{CALLS, CHAIN_READS, Claim, Class, Working};
use crate::capability::gate::{Gate, HOST_BYTES, MANY_HANDLES_BYTES};

/// What a call holds besides its gate.
type Permits = (Option<OwnedSemaphorePermit>, Option<Working>);

impl Program {
    fn claim(&self, is_work: bool, has_many_handles: bool) -> Claim {
        let http_bytes = self.http.as_ref().map_or(0, |http| http.buffer_bytes());
        let work_bytes = if is_work { http_bytes + self.step_bytes } else { 0 };
        Claim {
            avs: self.code.account.id,
            tenant: self.tenant.id,
            class: if is_work && self.long_calls.is_some() { Class::Long } else { Class::Short },
            guest_bytes: self.limits.memory_bytes,
            host_bytes: HOST_BYTES + work_bytes + if has_many_handles { MANY_HANDLES_BYTES } else { 0 },
            component: self.code.digest,
            code_bytes: self.code.bytes,
        }
    }

    pub(crate) fn long_call_capacity(&self) -> usize {
        let account = &self.code.account;
        let bounds = [
            account.limits().max_concurrent_calls.map(|max| max as usize),
            self.long_calls.as_ref().map(|long| long.cpu_capacity(self.resources.slow_threads)),
            // Further calls would spend their time waiting for a connection.
            self.http.as_ref().map(|http| http.client.concurrency as usize),
        ];
        let claim = Claim { class: Class::Long, ..self.claim(true, self.needs_many_handles.load(Ordering::Relaxed)) };
        bounds.into_iter().flatten().fold(account.capacity(&claim), usize::min).max(1)
    }

    async fn wait_for_chain_reads(&self) {
        while let delay = self.code.account.chain_delay()
            && !delay.is_zero()
        {
            self.code.account.report(CHAIN_READS);
            self.resources.env.clock.sleep(delay).await;
        }
    }

    /// Waits until the AVS's rate allows a step to read its events.
    pub(crate) async fn admit_step(&self) -> Result<Working, CallError> {
        let admitting = async {
            loop {
                if let Some(working) = self.code.account.start_work() {
                    return working;
                }
                self.wait_for_chain_reads().await;
            }
        };
        self.resources.env.timeout(self.resources.slot_wait, admitting).await.ok_or(CallError::Busy)
    }

    /// Waits until the budget allows a call. The gate and the permits must outlive the call's instance.
    pub(super) async fn admit(&self, uses: &AllowedImports) -> Result<(Gate, Permits), CallError> {
        let account = &self.code.account;
        let is_work = uses.is_work();
        // A step has waited before it read its events.
        let waits_for_reads = matches!(uses, AllowedImports::All(..));
        let has_many_handles = self.needs_many_handles.load(Ordering::Relaxed);
        let claim = self.claim(is_work, has_many_handles);
        let permits = account.permits().filter(|_| is_work);
        let is_in_debt = AtomicBool::new(false);
        let admitting = pin!(async {
            let (lease, held) = loop {
                if waits_for_reads {
                    is_in_debt.store(true, Ordering::Relaxed);
                    self.wait_for_chain_reads().await;
                    is_in_debt.store(false, Ordering::Relaxed);
                }
                let permit = match &permits {
                    Some(permits) => Some(Arc::clone(permits).acquire_owned().await.ok()?),
                    None => None,
                };
                let lease = match account.admit(claim) {
                    Ok(lease) => lease,
                    Err(waiting) => waiting.await.ok()?,
                };
                let working = if waits_for_reads { account.start_work() } else { None };
                // If the calls ahead have used up the rate, this one returns its slot, which a submission may need.
                if working.is_some() || !waits_for_reads {
                    break (lease, (permit, working));
                }
            };
            let gate = Gate {
                account: Arc::clone(account),
                epoch: self.resources.threads.epoch(),
                turn_began: AtomicU64::new(0),
                lease: lease.into(),
                has_many_handles: has_many_handles.into(),
                needs_many_handles: Arc::clone(&self.needs_many_handles),
            };
            Some((gate, held))
        });
        // The block creates the timer only if the call has to wait.
        let timeout = pin!(async {
            self.resources.env.clock.sleep(self.resources.slot_wait).await;
        });
        if let Either::Left((admitted, _)) = select(admitting, timeout).await {
            return admitted.ok_or_else(|| CallError::Internal("the host is shutting down".to_owned()));
        }
        if !is_in_debt.load(Ordering::Relaxed) {
            let lacks_permit = permits.as_ref().is_some_and(|permits| permits.available_permits() == 0);
            account.report(if lacks_permit { CALLS } else { account.shortage(&claim) });
        }
        Err(CallError::Busy)
    }
}
