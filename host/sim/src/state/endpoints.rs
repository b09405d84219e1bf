//! The scenario `faulty-endpoints`: the providers have one fault after another, and the state catches up after each.

use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::{Chain, TransactionRequest};
use tokio::time::{Instant, sleep};

use super::{CATCH_UP_TIMEOUT, Run};
use crate::cluster::BLOCK_INTERVAL;
use crate::draw::seconds;
use crate::notes::noteCall;
use crate::providers::Providers;
use crate::report::{self, required, untested};

const MIN_FAULT_DURATION: Duration = Duration::from_secs(20);
/// Two such transactions exceed the providers' cap with one kind of event.
const EVENTS_PER_TRANSACTION: u32 = 7;

impl Run<'_> {
    /// Returns the longest time that the checkpoint took to include all events after a fault.
    pub(super) async fn play_faulty_endpoints(&self, providers: &Providers) -> Duration {
        let mut longest = Duration::ZERO;
        while let Some(fault) = providers.fault() {
            let start = Instant::now();
            while start.elapsed() < MIN_FAULT_DURATION || providers.wrong_replies() == 0 {
                if start.elapsed() > CATCH_UP_TIMEOUT {
                    untested(&format!("the fault {fault:?} changes a reply"));
                }
                self.crowd_a_block().await;
                sleep(BLOCK_INTERVAL * 2 + seconds(&self.dice, 5)).await;
            }
            providers.repair();
            report::note(format_args!("{fault:?} has changed {} replies, and ends", providers.wrong_replies()));
            let repaired = Instant::now();
            self.until_caught_up().await;
            longest = longest.max(repaired.elapsed());
            providers.begin_next_fault();
        }
        longest
    }

    /// Sends two transactions, and does not wait for their block.
    async fn crowd_a_block(&self) {
        let cluster = self.cluster;
        let mut next = self.next_number.lock().await;
        let first_nonce = required(cluster.chain.transaction_count(cluster.owner.address()).await);
        for nonce in first_nonce..first_nonce + 2 {
            let call = noteCall { first: *next, many: EVENTS_PER_TRANSACTION };
            let request = TransactionRequest::call(cluster.service.service_manager, call.abi_encode());
            let signed = required(cluster.chain.prepare(&cluster.owner, &request, nonce, 0).await);
            required(cluster.chain.send(&signed).await);
            *next += u64::from(EVENTS_PER_TRANSACTION);
        }
    }
}
