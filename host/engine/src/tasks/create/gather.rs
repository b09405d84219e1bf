//! Collects the members' observations for a new task, at the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_consensus::Group;
use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::{self, ObserveSettings};
use eigenshift_types::{Bytes, NodeId, OperatorSet, TaskSpec, frame};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::chain::operator_sets::missing_stake;
use crate::context::{AvsContext, Backoff};
use crate::logic::observed::{Asked, Author, Entry, Given, OLDEST_GATHERED, Observed, Rules};
use crate::logic::{Observer, caught};
use crate::rpc::requests::{self, RequestError};
use crate::tasks::common::observe::{INVALID, Observing};

/// How long the leader waits for observers with enough stake.
const LIMIT: Duration = Duration::from_secs(12);
/// An error names the reasons of so many members, each with so many characters.
const REASONS: (usize, usize) = (4, 200);

/// Why there is no task.
pub(crate) struct NotGathered {
    pub why: String,
    /// Whether operators that reach the thresholds call the question invalid.
    pub is_invalid: bool,
}

impl From<String> for NotGathered {
    fn from(why: String) -> Self {
        Self { why, is_invalid: false }
    }
}

/// Returns the request of a task with its observations. `spec` has the plugin's own request.
pub(crate) async fn gather(
    ctx: &AvsContext,
    observing: &Observing,
    observer: &dyn Observer,
    trigger: &TriggerId,
    spec: &TaskSpec,
    set: &OperatorSet,
) -> Result<Bytes, NotGathered> {
    let ObserveSettings { max_bytes, wait } = observer.settings();
    let asked = Asked::of(trigger, spec, spec.request.clone());
    let question = asked.digest(ctx.identity);
    let now = observing.time();
    let rules = Rules { question, set, quorums: &spec.quorums, max_bytes, now, oldest: OLDEST_GATHERED };
    let entries = collect(ctx, observing, &asked, &rules, wait).await?;
    let room = ctx.setting(|settings| settings.max_request_bytes as usize);
    let observed = Observed::fitting(asked.request, entries, set, room);
    if let Some(missing) = rules.missing(&observed.entries) {
        let count = observed.entries.len();
        return Err(format!(
            "only {count} values fit into a request of {room} bytes: {missing}; shorten the request, or lower max-bytes in [observe]"
        ).into());
    }
    // A task without an answer would hold a place until it expires.
    let task = logic::Task { request: spec.request.clone(), ..ctx.task(spec) };
    let combined = caught(observer.combine(&task, &observed.seen(set, &spec.quorums))).await;
    combined.map_err(|error| format!("combine has no answer: {error}"))?;
    Ok(observed.encode())
}

/// Asks all members that are up. When the observers have enough stake, waits for the others for `wait`.
async fn collect(
    ctx: &AvsContext,
    observing: &Observing,
    asked: &Asked,
    rules: &Rules<'_>,
    wait: Duration,
) -> Result<Vec<Entry>, NotGathered> {
    let positions: BTreeMap<_, _> = rules.set.operators.iter().map(|record| record.address).zip(0..).collect();
    let members: Vec<(NodeId, usize, Author)> = ctx.ledger.read(|state| {
        let up = state.members.iter().filter(|(_, member)| !member.down);
        up.filter_map(|(node, member)| {
            Some((*node, *positions.get(&member.operator())?, (member.operator(), *member.key())))
        })
        .collect()
    });
    let clock = &ctx.env.clock;
    let body = bytes::Bytes::from(frame::canonical(asked));
    let mut deadline = clock.monotonic() + LIMIT;
    let mut reasons: BTreeMap<NodeId, String> =
        members.iter().map(|(node, ..)| (*node, "it is too slow".to_owned())).collect();
    let ask = async |member: (NodeId, usize, Author), mut backoff: Option<Backoff>| {
        if let Some(backoff) = &mut backoff {
            clock.sleep(backoff.next()).await;
        }
        let is_own = member.0 == ctx.identity.node;
        let given = if is_own {
            observing.give(member.0, asked).await
        } else {
            ask_other(&ctx.group, member.0, body.clone()).await
        };
        (member, backoff, given)
    };
    let mut asking: FuturesUnordered<_> = members.into_iter().map(|member| ask(member, None)).collect();
    let mut rejecting = Vec::new();
    let mut entries = Vec::new();
    let mut missing = rules.missing(&[]);
    while let Some(Some((member, backoff, given))) =
        ctx.env.timeout(deadline.saturating_sub(clock.monotonic()), asking.next()).await
    {
        let (node, position, author) = member;
        // The member may lack the newest block or log entry for a moment.
        if given.as_ref().is_err_and(|error| error.code == "not-now") && ctx.leads() {
            asking.push(ask(member, backoff.or_else(|| Some(Backoff::up_to(Duration::from_secs(1), &ctx.timeouts)))));
        }
        rejecting.extend(given.as_ref().is_err_and(|error| error.code == INVALID).then_some(author.0));
        let entry = given.map(|given| Entry { node, position, given }).map_err(|error| error.message);
        match entry.and_then(|entry| Ok(rules.check_one(&entry, author).map(|()| entry)?)) {
            Ok(entry) => {
                reasons.remove(&node);
                entries.push(entry);
                missing = missing.and_then(|_| rules.missing(&entries));
                if missing.is_none() {
                    deadline = deadline.min(clock.monotonic() + wait);
                }
            }
            Err(why) => {
                drop(reasons.insert(node, why.chars().filter(|letter| !letter.is_control()).take(REASONS.1).collect()))
            }
        }
    }
    let Some(missing) = missing else { return Ok(entries) };
    let reasons: String = reasons.iter().take(REASONS.0).map(|(node, why)| format!("; node {node}: {why}")).collect();
    let is_invalid = missing_stake(rules.set, rules.quorums, rejecting.into_iter()).is_none();
    Err(NotGathered { why: format!("too few operators observe: {missing}{reasons}"), is_invalid })
}

async fn ask_other(group: &Group, node: NodeId, body: bytes::Bytes) -> Result<Given, RequestError> {
    // The caller's limit comes first.
    let answer = group.ask(node, requests::OBSERVE, body, LIMIT * 2).await?;
    frame::from_canonical(&answer).map_err(|_| RequestError::new("malformed", "its answer is no observation"))
}
