//! A malicious aggregator proposes invalid certificates as fast as it can.

use std::time::Duration;

use eigenshift_engine::AvsHandle;
use eigenshift_ledger::{Command, State};
use eigenshift_types::Certificate;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::report::fail;

const STREAMS: usize = 16;
const LENGTH: Duration = Duration::from_secs(10);
/// One burst, and what passes before the fines take effect.
const MAX_VERIFIED: u32 = 400;

/// Another task's certificate, whose signature fails only the last check.
fn forged(state: &State, avs: &AvsHandle) -> Option<Command> {
    let task = state.live_tasks().find(|task| task.aggregator == avs.identity().node)?;
    let genuine = state.tasks.values().find_map(|task| task.certificates.values().next())?.clone();
    let certificate = Box::new(Certificate { task: task.spec.index, digest: !genuine.digest, ..genuine });
    Some(Command::Certificate { assignment_epoch: task.assignment_epoch, certificate })
}

pub(super) async fn certificates(avs: &AvsHandle) {
    let Some(command) = avs.read(|state| forged(state, avs)) else { return };
    let start = Instant::now();
    let verified = Mutex::new(0);
    join_all((0..STREAMS).map(async |_| {
        while start.elapsed() < LENGTH {
            let reply = avs.propose(&command).await;
            *verified.lock() += u32::from(reply.is_err_and(|error| error.to_string().contains("invalid-certificate")));
            sleep(Duration::from_millis(50)).await;
        }
    }))
    .await;
    let verified = verified.into_inner();
    tracing::info!("the members have verified {verified} invalid certificates");
    if verified > MAX_VERIFIED {
        fail("a flood is throttled", format_args!("the members have verified {verified} invalid certificates"));
    }
}
