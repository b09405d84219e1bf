//! Reads and writes the cluster's ledger: reads are local, commands go through the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{Group, ProposeError};
use eigenshift_env::Env;
use eigenshift_env::coalescer::{Coalescer, MAX_GROUP_BYTES, MAX_GROUP_ITEMS};
use eigenshift_ledger::group::CommandGroup;
use futures::future::join;

use crate::replication::uncommitted::Watch;
pub use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Accepted, Command, Refusal, Reply, SignedCommand, State};
pub use eigenshift_types::Identity;
use eigenshift_types::{Certificate, CommandId, NodeId, NodeKey, frame};
use futures::FutureExt;
use tokio::sync::watch;

use crate::replication::replica::Replica;
use crate::rpc::requests::{OLD_LEDGER, RequestCode};

const _: () = assert!(MAX_GROUP_ITEMS <= eigenshift_ledger::group::MAX_GROUP_COMMANDS);

/// With fewer uncertified tasks, nothing waits.
const MIN_LOAD_TASKS: usize = 8;
/// About a third of the CPU time that a node spends on a task, so the node has other work during the wait.
const LINGER_PER_TASK: Duration = Duration::from_micros(300);
const MAX_LINGER: Duration = Duration::from_millis(60);

/// How long a group waits for further items. `None` if each item should be sent at once.
fn linger(tasks: usize) -> Option<Duration> {
    let linger = LINGER_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX));
    (tasks >= MIN_LOAD_TASKS).then_some(linger.min(MAX_LINGER))
}

pub(crate) type Proposed = Result<Option<Accepted>, CommandError>;

fn outcome(reply: &[u8]) -> Proposed {
    match Reply::decode(reply) {
        Ok(Reply::Accepted(accepted)) => Ok(Some(accepted)),
        Ok(Reply::NoOp | Reply::Group(_)) => Ok(None),
        Ok(Reply::Refused { code, message }) => Err(CommandError::Refused { code, message }),
        Err(_) => Err(CommandError::Stopped),
    }
}

/// The first commands that fit into one group.
fn leading_group(commands: &[&Command]) -> CommandGroup {
    let groupable = commands.iter().take(MAX_GROUP_ITEMS).take_while(|command| command.is_groupable());
    let mut bytes = 0;
    let bodies = groupable.map(|command| frame::canonical(*command)).take_while(|body| {
        bytes += body.len();
        bytes <= MAX_GROUP_BYTES
    });
    CommandGroup(bodies.map(Into::into).collect())
}

/// Reads the ledger on this node, and proposes commands to the leader as one member. Cheap to clone.
#[derive(Clone)]
pub struct LedgerClient {
    replica: Replica,
    group: Group,
    env: Env,
    key: Arc<NodeKey>,
    identity: Identity,
    ids: Arc<CommandIds>,
    /// Set when a proposal has taken longer than [`SLOW_PROPOSAL_THRESHOLD`].
    was_slow: Arc<AtomicBool>,
    groups: Arc<Coalescer<(), eigenshift_types::Bytes, Proposed>>,
}

/// Generates command ids. Each id must be higher than every id that this node used before, even in an earlier process.
struct CommandIds(AtomicU64);

impl CommandIds {
    /// The local ledger state may not contain the last used id yet, so start from the current time, at 1,024 ids per millisecond: no node
    /// proposes commands that fast.
    const fn new(unix_ms: u64) -> Self {
        Self(AtomicU64::new(unix_ms << 10))
    }

    /// `used` is the highest id in the state. It matters if the clock was set back.
    fn next(&self, used: u64) -> CommandId {
        self.0.fetch_max(used, Ordering::SeqCst);
        CommandId(self.0.fetch_add(1, Ordering::SeqCst) + 1)
    }
}

/// How long the client keeps retrying to find a leader that accepts a command.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
const SLOW_PROPOSAL_THRESHOLD: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// Retry delay while a node sends its command to all members. It does that if it has not heard from a leader and half of
/// [`PROPOSE_TIMEOUT`] has passed.
const NO_LEADER_RETRY_DELAY: Duration = Duration::from_secs(1);

impl LedgerClient {
    /// `key` signs the commands of the member `identity`.
    #[must_use]
    pub fn new(replica: Replica, group: Group, env: Env, key: Arc<NodeKey>, identity: Identity) -> Self {
        let ids = Arc::new(CommandIds::new(env.clock.unix_ms()));
        let groups = Arc::new(Coalescer::new(env.clone()));
        Self { replica, group, env, key, identity, ids, was_slow: Arc::default(), groups }
    }

    /// The key that signs for this node.
    pub(crate) fn key(&self) -> &NodeKey {
        &self.key
    }

    /// Reads the state. See [`Replica::read`].
    pub fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.replica.read(read)
    }

    /// Index of the last entry that this node has applied.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.replica.changes()
    }

    /// Wakes all subscribers. See [`Replica::notify_watchers`].
    pub fn notify_watchers(&self) {
        self.replica.notify_watchers();
    }

    /// Follows the attempt's certificates that this node builds or verifies from now on, before they are committed.
    pub(crate) fn uncommitted(&self, task: TaskId) -> Watch {
        self.replica.uncommitted.watch(task)
    }

    /// Like [`Self::propose_grouped`], for a certificate that this node has built for the attempt `task`.
    ///
    /// It becomes [uncommitted](Self::uncommitted) once its proposal is under way. An intent that relies on it therefore follows it in the
    /// log, without waiting for its commit.
    pub(crate) async fn propose_certificate(
        &self,
        task: TaskId,
        assignment_epoch: u64,
        certificate: &Certificate,
        linger: Option<Duration>,
    ) -> Proposed {
        let command = Command::Certificate { assignment_epoch, certificate: Box::new(certificate.clone()) };
        let announce = async { self.replica.uncommitted.add_own(task, assignment_epoch, certificate) };
        // `join` polls in order, and keeps the second result until the first is there.
        join(self.propose_grouped(&command, linger), announce).await.0
    }

    /// Proposes a command and waits until this node has applied it.
    ///
    /// Returns `None` if the command changed nothing: either the state already matched, or an earlier attempt was committed and its reply
    /// was lost. Read the state to find out which.
    #[eigenshift_env::boxed]
    pub async fn propose(&self, command: &Command) -> Result<Option<Accepted>, CommandError> {
        outcome(&self.commit(command).await?)
    }

    /// How long a command or response should wait to share a message with others. `None` unless the cluster is under load.
    /// `pending_tasks` are about to be created.
    pub(crate) fn linger(&self, pending_tasks: usize) -> Option<Duration> {
        linger(self.replica.uncertified_tasks() + pending_tasks)
    }

    /// Like [`Self::propose`], but the command may share a log entry with those that follow within `linger`. It may then
    /// be overtaken by other commands, and `None` can also hide a refusal whose reply was lost.
    pub(crate) async fn propose_grouped(&self, command: &Command, linger: Option<Duration>) -> Proposed {
        let Some(linger) = linger.filter(|_| command.is_groupable()) else { return self.propose(command).await };
        let body = frame::canonical(command);
        let bytes = body.len();
        let client = self.clone();
        let send = |bodies| client.propose_group(CommandGroup(bodies)).boxed();
        self.groups.add((), body.into(), bytes, linger, send).await.unwrap_or(Ok(None))
    }

    /// Proposes commands in order, in as few log entries as possible. Returns one result for each.
    pub(crate) async fn propose_all(&self, commands: &[&Command]) -> Vec<Proposed> {
        let mut results: Vec<Proposed> = Vec::new();
        while let Some(rest @ [first, ..]) = commands.get(results.len()..) {
            let group = leading_group(rest);
            let end = results.len() + group.0.len();
            match results.last() {
                // Each further entry would wait as long.
                Some(Err(error @ CommandError::NoLeader(_))) => results.push(Err(error.clone())),
                _ if group.0.len() < 2 => results.push(self.propose(first).await),
                _ => {
                    results.extend(self.clone().propose_group(group).await);
                    results.resize(end, Ok(None));
                }
            }
        }
        results
    }

    async fn propose_group(self, group: CommandGroup) -> Vec<Proposed> {
        let count = group.0.len();
        let reply = self.commit(&Command::Group(group)).await;
        match reply.as_deref().map(Reply::decode) {
            Ok(Ok(Reply::Group(replies))) => replies.iter().take(count).map(|reply| outcome(reply)).collect(),
            _ => vec![reply.and_then(|reply| outcome(&reply)); count],
        }
    }

    /// Signs and commits a command, and returns the encoded reply.
    async fn commit(&self, command: &Command) -> Result<Bytes, CommandError> {
        if !self.read(State::rules).is_runnable() && !matches!(command, Command::ClusterSettings { .. }) {
            let code = RequestCode::NotNow.code().to_owned();
            return Err(CommandError::Refused { code, message: OLD_LEDGER.to_owned() });
        }
        let Identity { node, cluster, epoch } = self.identity;
        let used = self.read(|state| state.members.get(&node).map_or(0, |member| member.commands.highest().0));
        let signed = SignedCommand::new(&self.key, cluster, epoch, node, self.ids.next(used), command);
        // Boxed, because a dozen tasks per AVS call this, and each would otherwise hold these 4 KB while it sleeps.
        let mut proposing = Box::pin(self.propose_with_retries(signed.encode().into()));
        if let Some(outcome) = self.env.timeout(SLOW_PROPOSAL_THRESHOLD, &mut proposing).await {
            return outcome;
        }
        self.was_slow.store(true, Ordering::Relaxed);
        proposing.await
    }

    /// How many invalid certificates and operator sets each member has got into the log since the last call.
    pub(crate) fn take_forgeries(&self) -> BTreeMap<NodeId, u32> {
        self.replica.take_forgeries()
    }

    /// Whether any proposal since the last call took longer than [`SLOW_PROPOSAL_THRESHOLD`].
    pub(crate) fn take_was_slow(&self) -> bool {
        self.was_slow.swap(false, Ordering::Relaxed)
    }

    /// Proposes the same bytes until they are committed.
    async fn propose_with_retries(&self, bytes: Bytes) -> Result<Bytes, CommandError> {
        let deadline = self.env.clock.monotonic() + PROPOSE_TIMEOUT;
        loop {
            let hears_no_leader = self.group.leadership().borrow().leader.is_none() || !self.group.hears_leader();
            let should_try_all_members =
                hears_no_leader && self.env.clock.monotonic() + PROPOSE_TIMEOUT / 2 >= deadline;
            let proposed = if should_try_all_members {
                self.group.propose_anywhere(bytes.clone()).await
            } else {
                self.group.propose_at_leader(bytes.clone()).await
            };
            match proposed {
                Ok(applied) => {
                    let remaining = deadline.saturating_sub(self.env.clock.monotonic());
                    drop(self.env.timeout(remaining, self.changes().wait_for(|index| *index >= applied.index)).await);
                    return Ok(applied.reply);
                }
                Err(ProposeError::TooLarge { .. }) => return Err(CommandError::TooLarge),
                Err(ProposeError::Stopped) => return Err(CommandError::Stopped),
                Err(ProposeError::Invalid { why }) => {
                    let code = Refusal::UnknownCommand.code().to_owned();
                    return Err(CommandError::Refused { code, message: why });
                }
                // Retry with the same bytes. If the first attempt was committed, the second is a no-op.
                Err(ProposeError::NotLeader { .. } | ProposeError::Unreachable { .. } | ProposeError::Uncertain) => {}
            }
            if self.env.clock.monotonic() >= deadline {
                return Err(CommandError::NoLeader(PROPOSE_TIMEOUT));
            }
            self.env.clock.sleep(if should_try_all_members { NO_LEADER_RETRY_DELAY } else { RETRY_DELAY }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_process_uses_higher_command_ids_with_an_old_state_or_a_clock_that_was_set_back() {
        let earlier = CommandIds::new(5_000);
        let last = (0..1_000).map(|_| earlier.next(0).0).max().unwrap();
        assert!(CommandIds::new(5_001).next(0).0 > last);
        let set_back = CommandIds::new(4_000);
        assert_eq!([set_back.next(last).0, set_back.next(last).0], [last + 1, last + 2]);
    }

    #[test]
    fn only_a_loaded_cluster_lingers() {
        assert_eq!([1, 7, 10, usize::MAX].map(linger), [None, None, Some(Duration::from_millis(3)), Some(MAX_LINGER)]);
    }
}
