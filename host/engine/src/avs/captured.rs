//! Plans the successor of a captured cluster: one that still replies, but whose ledger a malicious member may have forged.
//!
//! Nothing here reads that ledger. The plan comes from the operator's configuration, its signing guard and its own endpoint.

use eigenshift_chain::Chain;
use eigenshift_chain::source::search::boundary;
use eigenshift_engine_authority::guard::{Guard, GuardError};
use eigenshift_engine_authority::pins::Record;
use eigenshift_engine_authority::terms::Terms;
use eigenshift_engine_authority::trust::is_published;
use eigenshift_ledger::publishers::{Publishers, threshold_problem};
use eigenshift_ledger::queue::Queue;
use eigenshift_ledger::state::{CLUSTER_INDEX_FLAG, first_index};
use eigenshift_ledger::{FIRST_RUNNABLE_VERSION, Settings};
use eigenshift_types::{B256, Epoch, Service, TaskIndex};

use super::AvsHandle;
use super::succession::{INDEX_MARGIN, Succession, recovery_error};
use crate::rpc::requests::RequestError;
use crate::settings::deadline_problem;

/// The distance between the first task indexes of two consecutive epochs.
const INDEXES_PER_EPOCH: TaskIndex = 1 << 24;

/// What a successor takes from the signing guard.
pub struct Guarded {
    /// Empty if it is missing or damaged.
    record: Record,
    /// The successor's epoch.
    epoch: Epoch,
}

impl Guarded {
    /// Reads the guard of a node whose cluster has the epoch `current`. Blocks.
    pub fn read(guard: &Guard, current: Epoch) -> Result<Self, GuardError> {
        Ok(Self { record: Record::read(guard)?, epoch: unused_epoch(guard, current)? })
    }
}

/// The lowest later epoch that has no signed index in or just below its range. A forged ledger may have used any index, so the highest
/// signed one says nothing.
fn unused_epoch(guard: &Guard, current: Epoch) -> Result<Epoch, GuardError> {
    let next = Epoch(current.0.saturating_add(1));
    let mut epoch = next;
    while let Some(first) = first_index(epoch).filter(|first| *first < CLUSTER_INDEX_FLAG) {
        if guard.is_unused(&(first - INDEX_MARGIN..=first + (INDEXES_PER_EPOCH - 1)))? {
            return Ok(epoch);
        }
        epoch = Epoch(epoch.0 + 1);
    }
    Ok(next)
}

impl AvsHandle {
    /// [`Guarded::read`], for the guard that a running AVS has open.
    #[doc(hidden)]
    #[eigenshift_env::boxed]
    pub async fn read_guarded(&self) -> Result<Guarded, GuardError> {
        let guard = self.ctx.authority.guard().clone();
        let epoch = self.ctx.identity.epoch;
        self.ctx.pools.io.run(move || Guarded::read(&guard, epoch)).await.unwrap_or(Err(GuardError::Closed))
    }
}

/// What a successor takes from the operator's configuration.
pub struct Configured {
    pub service: Service,
    pub settings: Settings,
    pub publisher_threshold: u32,
    /// Counts only if the guard knows no release that the configured publishers have signed.
    pub bundle: B256,
    /// Whether the terms of `settings` replace the pinned ones.
    pub resets_terms: bool,
}

/// Plans a successor, without side effects. Also returns the number of the chain's newest block.
///
/// `deadline_of` gives the configured deadline under the successor's settings, in milliseconds.
pub async fn plan(
    chain: &dyn Chain,
    guarded: Guarded,
    configured: Configured,
    deadline_of: impl FnOnce(&Settings) -> u64,
) -> Result<(Succession, u64), RequestError> {
    let Guarded { record, epoch } = guarded;
    let Configured { service, mut settings, publisher_threshold, bundle, resets_terms } = configured;
    if first_index(epoch).is_none() {
        return Err(recovery_error(
            "the task indices are used up: deploy a new service manager, and bootstrap a new cluster",
        ));
    }
    if !resets_terms {
        let Some(Terms { quorums, confirmations, ledger_version, max_reference_lag }) = record.terms else {
            return Err(recovery_error(
                "this operator's record of terms is missing or damaged: add --reset-terms to take them from [avs.cluster]",
            ));
        };
        settings.allow_minority_thresholds |= quorums.thresholds.iter().any(|threshold| *threshold <= 50);
        let reference_lag = settings.reference_lag.min(max_reference_lag);
        settings = Settings { ledger_version, quorums, confirmations, reference_lag, ..settings };
    }
    settings.ledger_version = settings.ledger_version.max(FIRST_RUNNABLE_VERSION);
    let deadline_ms = deadline_of(&settings);
    let problem = settings.problem().or(deadline_problem(&settings, deadline_ms));
    if let Some(why) = problem.or(threshold_problem(&settings, publisher_threshold)) {
        let remedy = if resets_terms { "" } else { ", or add --reset-terms to replace the pinned terms" };
        return Err(recovery_error(format_args!(
            "the successor's settings are invalid: {why}; correct the configuration{remedy}"
        )));
    }
    let head = chain.head().await?;
    let start_block = if deadline_ms == 0 {
        head.block.number.saturating_add(1)
    } else {
        boundary(chain, head.timestamp.saturating_sub(deadline_ms / 1000), None, head).await?.after.block.number
    };
    let publishers = Publishers::new(&settings.publishers, publisher_threshold);
    let newest = record.newest_release.filter(|(bundle, signed)| is_published(&publishers, &service, *bundle, signed));
    let (released, publication) = newest.unzip();
    let succession = Succession {
        epoch,
        settings,
        bundle_digest: released.unwrap_or(bundle),
        publication,
        publisher_threshold: Some(publisher_threshold).filter(|threshold| *threshold > 1),
        start_block,
        queue: Queue { deadline_ms, ..Queue::default() },
    };
    Ok((succession, head.block.number))
}
