//! Follow who leads, and find out when this node can act as the leader.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::{Instant, ReadPolicy};
use tokio::sync::watch;

use crate::raft::{LeaderId, LogId, Metrics, Raft};
use crate::record::VoteRecord;

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// The leader of that term. `None` until this node knows it.
    pub leader: Option<NodeId>,
    /// Whether this node leads, a quorum has confirmed it, and everything that was committed before is applied here.
    /// The leader starts its work only then: earlier it could act on an old state.
    ///
    /// This can still be true for as long as [`Timing::election_max`](crate::Timing) after the others have stopped following.
    /// So before an action that must not happen twice, add an entry to the log, or call
    /// [`crate::Group::confirm_leadership`].
    pub ready: bool,
}

/// Confirms with a quorum that this node leads, and waits until everything committed by then is applied here.
pub(super) async fn confirm(raft: &Raft) -> bool {
    raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok()
}

/// Ends this node's term as leader. openraft has no call for that: its leader follows only a vote of a higher term. Returns false if
/// the group has stopped.
pub(super) async fn step_down(raft: &Raft) -> bool {
    let metrics = raft.metrics().borrow_watched().clone();
    if !metrics.state.is_leader() {
        // With a higher term than the next leader's, this node could not follow it.
        return true;
    }
    let own = LeaderId { term: metrics.current_term, node_id: metrics.id };
    let last = metrics.last_log_index.map(|index| LogId::new(own, index));
    // No node has the id 0.
    let vote = VoteRecord { term: metrics.current_term.saturating_add(1), node: 0, committed: false };
    let mut request = VoteRequest::new(vote.into(), last);
    // This leader has given its lease up.
    request.leadership_transfer = true;
    raft.vote(request).await.is_ok()
}

/// Time since a quorum last answered this leader. `None` if none ever did. A leader that is the only voter needs no answer.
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
    /// Time between two attempts to confirm that this node leads.
    pub(super) pause: Duration,
    /// Time limit of one attempt.
    pub(super) limit: Duration,
    /// A leader that no quorum has answered for so long is not ready. After twice as much again, it does not lead any more.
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
        let was_told = *stop.borrow();
        let term = self.leadership.borrow().term;
        self.leadership.send_replace(Leadership { term, leader: None, ready: false });
        if !was_told {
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
        // When this node began to lead, or to wait for the others' answers again.
        let mut since = self.env.clock.monotonic();
        loop {
            let seen = self.observe();
            if (seen.term, seen.leader) != (current.term, current.leader) {
                (current, since) = (seen, self.env.clock.monotonic());
                self.leadership.send_replace(current);
                confirmation = (current.leader == Some(self.node)).then(|| self.confirm());
            }
            let confirmed = async {
                match &mut confirmation {
                    Some(confirmation) => confirmation.await,
                    None => std::future::pending().await,
                }
            };
            let alone = async {
                if current.leader != Some(self.node) {
                    std::future::pending::<()>().await;
                }
                // By then the others have elected another leader, if they can.
                let patience = if current.ready { self.lease } else { self.lease * 2 };
                self.until_silent(since, patience).await;
            };
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = alone => {
                    if current.ready {
                        tracing::warn!("most voters do not answer this leader");
                        (current.ready, since) = (false, self.env.clock.monotonic());
                        self.leadership.send_replace(current);
                        confirmation = Some(self.confirm());
                    } else {
                        tracing::warn!("this node does not lead any more: most voters do not follow it");
                        if !step_down(&self.raft).await {
                            return;
                        }
                        since = self.env.clock.monotonic();
                    }
                }
                confirmed = confirmed => {
                    // Another node may have taken over during the confirmation. The next round of the loop handles
                    // that.
                    let seen = self.observe();
                    let same = (seen.term, seen.leader) == (current.term, current.leader);
                    confirmation = (same && !confirmed).then(|| self.confirm());
                    if same && confirmed {
                        current.ready = true;
                        self.leadership.send_replace(current);
                    }
                }
            }
        }
    }

    /// Returns when no quorum has answered this leader for `patience`, counted from `since` (monotonic) at the earliest.
    async fn until_silent(&self, since: Duration, patience: Duration) {
        loop {
            let waited = self.env.clock.monotonic().saturating_sub(since);
            let silence = quorum_silence(&self.raft.metrics().borrow_watched()).unwrap_or(waited).min(waited);
            if silence >= patience {
                return;
            }
            self.env.clock.sleep(patience - silence).await;
        }
    }

    fn observe(&self) -> Leadership {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        Leadership { term: metrics.vote.leader_id.term, leader: metrics.current_leader.map(NodeId), ready: false }
    }

    /// Makes one attempt to confirm that this node leads. Pauses after a failure.
    fn confirm(&self) -> Confirmation {
        let raft = self.raft.clone();
        let env = self.env.clone();
        let limit = self.limit;
        let pause = self.pause;
        Box::pin(async move {
            let confirmed = env.timeout(limit, confirm(&raft)).await.unwrap_or(false);
            if !confirmed {
                env.clock.sleep(pause).await;
            }
            confirmed
        })
    }
}
