//! Tracks the current leader, and determines when this node is ready to act as leader.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::{Instant, ReadPolicy};
use tokio::sync::watch;

use crate::applier::Raft;
use crate::raft::{LeaderId, LogId, Metrics, Vote};
use crate::record::VoteRecord;

/// Delay between two attempts to confirm this node's leadership.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The current leader, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// The leader of that term. `None` until this node knows it.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader, a quorum has confirmed its leadership, and it has applied all previously committed entries. The
    /// leader must not start its work earlier, because it could act on stale state.
    ///
    /// This can stay true for up to [`Timing::election_max`](crate::Timing) after the other members have stopped following this node. So
    /// before an action that must not happen twice, append a log entry or call [`crate::Group::confirm_leadership`].
    pub ready: bool,
}

/// Confirms with a quorum that this node is the leader, and waits until this node has applied all entries committed by then.
pub(super) async fn confirm(raft: &Raft) -> bool {
    raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok()
}

/// Ends this node's term as leader. openraft has no API for this: a leader steps down only when it sees a vote with a higher term, so this
/// function sends one to the local node. Returns false if the group has stopped.
pub(super) async fn step_down(raft: &Raft) -> bool {
    let metrics = raft.metrics().borrow_watched().clone();
    if !metrics.state.is_leader() {
        // If this node raised its term above that of the next leader, it could not follow that leader.
        return true;
    }
    let own = LeaderId { term: metrics.current_term, node_id: metrics.id };
    let last = metrics.last_log_index.map(|index| LogId::new(own, index));
    // No node has the id 0.
    let vote = VoteRecord { term: metrics.current_term.saturating_add(1), node: 0, committed: false };
    let mut request = VoteRequest::new(vote.into(), last);
    // Bypass this leader's own lease.
    request.leadership_transfer_from = Some(Vote { leader_id: own, committed: true });
    raft.vote(request).await.is_ok()
}

/// Time since a quorum last acknowledged this leader, or `None` if no quorum ever has. Zero for a sole voter.
fn quorum_silence(metrics: &Metrics) -> Option<Duration> {
    if metrics.membership_config.voter_ids().all(|voter| voter == metrics.id) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.as_ref().map(|time| time.elapsed())
}

type Confirmation = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Keeps a group's [`Leadership`] up to date.
pub(super) struct LeadershipWatcher {
    pub(super) raft: Raft,
    pub(super) env: Env,
    pub(super) node: NodeId,
    /// Timeout of one attempt.
    pub(super) timeout: Duration,
    /// A leader without a quorum acknowledgement for this long is no longer ready. After two more such periods, it steps down.
    pub(super) lease: Duration,
    pub(super) leadership: watch::Sender<Leadership>,
    /// Receives the reason if the group stops because of an error.
    pub(super) stopped: watch::Sender<Option<String>>,
}

impl LeadershipWatcher {
    /// Runs until the group stops.
    pub(super) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.watch() => {}
        }
        let is_stop_requested = *stop.borrow();
        let term = self.leadership.borrow().term;
        self.leadership.send_replace(Leadership { term, leader: None, ready: false });
        if !is_stop_requested {
            let error = self.raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
            let why = error.unwrap_or_else(|| "its task ended".to_owned());
            tracing::error!(node = %self.node, %why, "the group stopped");
            self.stopped.send_replace(Some(why));
        }
    }

    /// Returns when openraft has stopped.
    async fn watch(&self) {
        let mut changes = self.raft.server_metrics();
        let mut current = Leadership::default();
        let mut confirmation: Option<Confirmation> = None;
        // When this node became leader, or last restarted its wait for a quorum.
        let mut since = self.env.clock.monotonic();
        loop {
            let seen = self.observe();
            if (seen.term, seen.leader) != (current.term, current.leader) {
                current = seen;
                since = self.env.clock.monotonic();
                self.leadership.send_replace(current);
                confirmation = (current.leader == Some(self.node)).then(|| self.confirm());
            }
            let confirmed = async {
                match &mut confirmation {
                    Some(confirmation) => confirmation.await,
                    None => std::future::pending().await,
                }
            };
            let quorum_lost = async {
                if current.leader != Some(self.node) {
                    std::future::pending::<()>().await;
                }
                // After this time, the other voters have elected another leader if they have a majority.
                let max_silence = if current.ready { self.lease } else { self.lease * 2 };
                self.until_silent(since, max_silence).await;
            };
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = quorum_lost => {
                    if current.ready {
                        tracing::warn!("this leader has lost contact with a majority of voters");
                        current.ready = false;
                        since = self.env.clock.monotonic();
                        self.leadership.send_replace(current);
                        confirmation = Some(self.confirm());
                    } else {
                        tracing::warn!("this node steps down as leader: a majority of voters does not follow it");
                        if !step_down(&self.raft).await {
                            return;
                        }
                        since = self.env.clock.monotonic();
                    }
                }
                confirmed = confirmed => {
                    // Another node may have taken over during the confirmation. The next iteration handles that.
                    let seen = self.observe();
                    let is_unchanged = (seen.term, seen.leader) == (current.term, current.leader);
                    confirmation = (is_unchanged && !confirmed).then(|| self.confirm());
                    if is_unchanged && confirmed {
                        current.ready = true;
                        self.leadership.send_replace(current);
                    }
                }
            }
        }
    }

    /// Returns once no quorum has acknowledged this leader for `timeout`, counted from `since` (monotonic) at the earliest.
    async fn until_silent(&self, since: Duration, timeout: Duration) {
        loop {
            let waited = self.env.clock.monotonic().saturating_sub(since);
            let silence = quorum_silence(&self.raft.metrics().borrow_watched()).unwrap_or(waited).min(waited);
            if silence >= timeout {
                return;
            }
            self.env.clock.sleep(timeout - silence).await;
        }
    }

    fn observe(&self) -> Leadership {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        Leadership { term: metrics.vote.leader_id.term, leader: metrics.current_leader.map(NodeId), ready: false }
    }

    /// Makes one attempt to confirm this node's leadership. Sleeps for [`RETRY_DELAY`] after a failure.
    fn confirm(&self) -> Confirmation {
        let raft = self.raft.clone();
        let env = self.env.clone();
        let timeout = self.timeout;
        Box::pin(async move {
            let confirmed = env.timeout(timeout, confirm(&raft)).await.unwrap_or(false);
            if !confirmed {
                env.clock.sleep(RETRY_DELAY).await;
            }
            confirmed
        })
    }
}
