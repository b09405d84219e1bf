//! What this node knows about the AVS's source chains.

use eigenshift_chain::source::SourceStatus;

use super::AvsHandle;

impl AvsHandle {
    /// The state of each source chain of the active logic, at the newest block of the AVS's chain.
    #[must_use]
    pub fn source_chains(&self) -> Vec<SourceStatus> {
        let time = self.ctx.chain.heads().borrow().timestamp;
        self.source_chains_at(time)
    }

    fn source_chains_at(&self, time: u64) -> Vec<SourceStatus> {
        let Some(logic) = self.ctx.active_logic() else { return Vec::new() };
        let with_scan_failure = |status: SourceStatus| SourceStatus {
            waiting: status.waiting.or_else(|| self.backlog.scan_failure(status.id)),
            ..status
        };
        logic.source_chains().iter().map(|chain| with_scan_failure(chain.status(time))).collect()
    }

    /// Whether this node could create the tasks of a source chain's events, up to a timestamp of the AVS's chain.
    pub(super) fn reads_source(&self, (chain_id, time): (u64, u64)) -> bool {
        self.source_chains_at(time).iter().any(|status| status.id == chain_id && status.waiting.is_none())
    }
}
