//! Permanently removes this node from an AVS's cluster.

use std::time::Duration;

use eigenshift_consensus::Group;
use eigenshift_engine::guard::{Guard, Owner};
use eigenshift_engine::ledger::CommandError;
use eigenshift_engine::{LedgerClient, Replica};
use eigenshift_ledger::Command;
use eigenshift_types::AvsId;
use futures::TryFutureExt;
use tokio::sync::watch;

use crate::error::NodeError;
use crate::identity::Record;
use crate::launch::{AvsResources, GUARD_FILE};
use crate::node::Inner;
use crate::reversion;

/// How long the cluster may take to remove this node.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The removal reason that is stored in the ledger.
const REMOVAL_REASON: &str = "its operator removed the AVS from the host";

impl Inner {
    /// Asks the cluster to remove this node, unless `force` is set, then deletes what the node no longer needs. Safe to repeat after a
    /// crash.
    #[eigenshift_env::boxed]
    pub async fn leave(&self, avs: &AvsId, force: bool) -> Result<(), NodeError> {
        let record = self.read_record(avs).await?;
        let Some(record) = record else { return self.erase(avs, None).await };
        if !record.removed {
            let has_removed_itself = !force && self.request_removal(avs, &record).await?;
            // Store this before deleting anything: the node must never start as a member again.
            self.write_record(avs, &Record { removed: true, ..record.clone() }).await?;
            // In every other case, this directory may be a backup of a node that went on signing.
            if has_removed_itself && record.guarded {
                self.seal_guard(avs, &record).await?;
            }
        }
        self.erase(avs, Some(record)).await
    }

    /// A damaged guard must not keep the node from leaving.
    async fn seal_guard(&self, avs: &AvsId, record: &Record) -> Result<(), NodeError> {
        let path = self.directory(avs).join(GUARD_FILE);
        let owner = Owner { node: record.node, key: self.key.public() };
        if let Err(error) = self.disk(move |env| Ok(Guard::seal(env, &path, owner))).await? {
            tracing::warn!("after a rejoin, open questions may need `eigenshift task unlock --lost-guard`: {error}");
        }
        Ok(())
    }

    /// Returns the signing guard's write count, or `None` if the guard is missing or damaged.
    async fn guard_writes(&self, avs: &AvsId, record: &Record) -> Result<Option<watch::Receiver<u64>>, NodeError> {
        let path = self.directory(avs).join(GUARD_FILE);
        let owner = Owner { node: record.node, key: self.key.public() };
        let service = record.service.clone();
        self.disk(move |env| Ok(Guard::open(env, &path, owner, service, false).ok().map(|guard| guard.writes()))).await
    }

    /// Runs only the Raft group, without the AVS's logic and without signing, until the cluster has removed this node.
    /// Returns whether this request is known to have ended the membership, and the signing guard has passed its check.
    async fn request_removal(&self, avs: &AvsId, record: &Record) -> Result<bool, NodeError> {
        let guard_writes = self.guard_writes(avs, record).await?;
        let replica = Replica::default();
        let group = self.start_group(record, &replica).await?;
        let ledger = self.ledger(record, &replica, &group);
        let mut blocker = "there is currently no leader".to_owned();
        let mut stopped = group.stopped();
        let result = tokio::select! {
            result = self.wait_until_removed(record, &group, &ledger, guard_writes, &mut blocker) => result,
            // A timeout would suggest `--force`, although the cluster may still need this node's vote to complete the removal.
            Ok(why) = stopped.wait_for(Option::is_some).map_ok(|why| why.clone().unwrap_or_default()) => {
                Err(Some(NodeError::GroupStopped(why)))
            }
            () = self.env.clock.sleep(REMOVAL_TIMEOUT) => Err(None),
            () = self.stop.cancelled() => Err(Some(NodeError::Stopping)),
        };
        self.close(avs, AvsResources::of(group)).await;
        result.map_err(|error| error.unwrap_or(NodeError::NotLeft(blocker)))
    }

    /// Waits until the cluster has removed this node. Meanwhile, `blocker` holds the reason why this node is still a member.
    async fn wait_until_removed(
        &self,
        record: &Record,
        group: &Group,
        ledger: &LedgerClient,
        guard_writes: Option<watch::Receiver<u64>>,
        blocker: &mut String,
    ) -> Result<bool, Option<NodeError>> {
        // An outdated guard must not be sealed.
        let is_guard_current = match guard_writes {
            Some(writes) => group.check_guard(writes).await,
            None => false,
        };
        self.check_reversion(record, group).await?;
        let has_reverted = || group.recovery().borrow().is_some();
        let mut removed = group.removed();
        let mut is_removal_requested = false;
        let mut is_accepted = false;
        loop {
            // A copy must not remove the node that is still running.
            if has_reverted() {
                return Err(Some(reversion::error(record)));
            }
            let leadership = *group.leadership().borrow();
            match leadership.leader {
                Some(leader) if leader == record.node => {
                    // Only a confirmed leader knows the current membership, which may no longer include this node.
                    if leadership.ready && ledger.read(|state| state.members.keys().all(|node| *node == record.node)) {
                        return Err(Some(NodeError::LastMember));
                    }
                    if !group.transfer_to_successor().await {
                        *blocker = "this node is the leader, and no other voter takes over".to_owned();
                    }
                }
                Some(_) if !is_removal_requested && !group.is_dispensable().await => {
                    *blocker =
                        "without this node, too few voters would be reachable; bring the others back first".to_owned();
                }
                Some(_) if !is_removal_requested => {
                    let reason = REMOVAL_REASON.to_owned();
                    let approvals = Vec::new();
                    let command = Command::RemoveOperator { node: record.node, reason, approvals };
                    match ledger.propose(&command).await {
                        Ok(_) => {
                            is_removal_requested = true;
                            is_accepted = true;
                        }
                        Err(CommandError::Refused { code, .. }) if code == "unknown-member" => {
                            is_removal_requested = true;
                        }
                        Err(error) => *blocker = error.to_string(),
                    }
                }
                Some(_) => *blocker = "the leader has not removed it from the voters yet".to_owned(),
                None => {}
            }
            tokio::select! {
                changed = removed.wait_for(|removed| *removed) => if changed.is_ok() {
                    return Ok(is_accepted && is_guard_current && !has_reverted());
                },
                () = self.env.clock.sleep(RETRY_INTERVAL) => {}
            }
        }
    }
}
