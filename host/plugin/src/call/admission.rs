//! Admit a call within the budget of its AVS.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eigenshift_types::logic::CallError;
use futures::future::{Either, select};
use tokio::sync::OwnedSemaphorePermit;

use super::{AllowedImports, Program};
use crate::budget::{CALLS, CHAIN_READS, Claim, Class};
use crate::capability::gate::{Gate, HOST_BYTES, MANY_HANDLES_BYTES};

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

    async fn wait_for_chain_reads(&self, uses: &AllowedImports) {
        while matches!(uses, AllowedImports::Chain(..) | AllowedImports::All(..))
            && let delay = self.code.account.chain_delay()
            && !delay.is_zero()
        {
            self.code.account.report(CHAIN_READS);
            self.resources.env.clock.sleep(delay).await;
        }
    }

    /// Waits until the budget allows a call. The gate and the permit must outlive the call's instance.
    pub(super) async fn admit(&self, uses: &AllowedImports) -> Result<(Gate, Option<OwnedSemaphorePermit>), CallError> {
        let account = &self.code.account;
        let is_work = uses.is_work();
        let has_many_handles = self.needs_many_handles.load(Ordering::Relaxed);
        let claim = self.claim(is_work, has_many_handles);
        let permits = account.permits().filter(|_| is_work);
        let admitting = pin!(async {
            self.wait_for_chain_reads(uses).await;
            let permit = match &permits {
                Some(permits) => Some(Arc::clone(permits).acquire_owned().await.ok()?),
                None => None,
            };
            let lease = match account.admit(claim) {
                Ok(lease) => lease,
                Err(waiting) => waiting.await.ok()?,
            };
            // The calls ahead of this one may have used up the rate.
            self.wait_for_chain_reads(uses).await;
            let gate = Gate {
                account: Arc::clone(account),
                epoch: self.resources.threads.epoch(),
                turn_began: AtomicU64::new(0),
                lease: lease.into(),
                has_many_handles: has_many_handles.into(),
                needs_many_handles: Arc::clone(&self.needs_many_handles),
            };
            Some((gate, permit))
        });
        // The block creates the timer only if the call has to wait.
        let timeout = pin!(async {
            self.resources.env.clock.sleep(self.resources.slot_wait).await;
        });
        if let Either::Left((admitted, _)) = select(admitting, timeout).await {
            return admitted.ok_or_else(|| CallError::Internal("the host is shutting down".to_owned()));
        }
        if account.chain_delay().is_zero() {
            let lacks_permit = permits.as_ref().is_some_and(|permits| permits.available_permits() == 0);
            account.report(if lacks_permit { CALLS } else { account.shortage(&claim) });
        }
        Err(CallError::Busy)
    }
}
