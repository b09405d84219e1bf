//! Checks the health of this node and of the other members once a second, and records their health issues in the ledger.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Signer;
use eigenshift_engine_authority::bls_key::BlsSigner;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_outbox::spending::PaymentError;
use eigenshift_engine_outbox::{Funds, Unpaid};
use eigenshift_ledger::Command;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::reply::CommandError;
use eigenshift_types::NodeId;

use super::Health;
use crate::context::AvsContext;
use crate::context::fees::nobody_can_pay;
use crate::peers::{self, messages};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A node compares its chain head with the other voters' heads once in this many checks.
const CHECKS_PER_COMPARISON: u32 = 2;
/// An idle leader asks for the voters' heads only this often, because each reply costs an idle follower a poll. It is just below the
/// follower's own pause, which the poll restarts.
const IDLE_COMPARISON_SECONDS: u64 = 14;
/// Time between two health checks of remote signers. Also the timeout of the BLS signer's check.
const SIGNER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Judge {
    checks: u32,
    /// What [`Health::poll_majority_head`] returned at the last comparison.
    majority_head: Option<u64>,
    is_behind: bool,
}

pub(crate) async fn run(health: Arc<Health>, funds: Arc<Funds>) {
    let ctx = &health.ctx;
    ctx.catch_up().await;
    let mut judge = Judge::default();
    loop {
        let head = *ctx.chain.heads().borrow();
        if health.own.lock().record_head(head.block, ctx.now()) {
            health.clocks.record_block(&head, ctx.env.clock.as_ref());
            if let Some(base_fee) = ctx.chain.base_fee() {
                health.fee_hold.lock().record_block(base_fee, ctx.now());
            }
        }
        health.compare_clocks().await;
        let issue = judge.own_issue(&health, &funds).await;
        // A malicious leader can mark all paying members as down, so only a node that cannot pay believes the ledger.
        if issue.is_some_and(HealthIssue::prevents_payment) && ctx.ledger.read(nobody_can_pay) {
            health.fee_hold.lock().hold(ctx.now());
        }
        let previous = std::mem::replace(&mut health.own.lock().issue, issue);
        if let Some(issue) = issue.filter(|issue| Some(*issue) != previous) {
            ctx.counters().add(Counter::HealthIssue, issue.name());
        }
        report(ctx, ctx.identity.node, issue).await;
        report_other_members(&health).await;
        tokio::select! {
            () = ctx.env.clock.sleep(CHECK_INTERVAL) => {}
            () = health.changed.notified() => {}
            () = funds.refused.notified() => {}
        }
    }
}

/// Monitors the remote signers. Returns immediately if there are none.
pub(crate) async fn watch_signers(health: Arc<Health>, sender: Arc<dyn Signer>, bls: Option<Arc<dyn BlsSigner>>) {
    let env = &health.ctx.env;
    loop {
        let bls = async {
            Some(
                env.timeout(SIGNER_CHECK_INTERVAL, bls.as_ref()?.health())
                    .await
                    .unwrap_or(Err("it does not reply".to_owned())),
            )
        };
        let (sender, bls) = futures::join!(sender.health(), bls);
        if sender.is_none() && bls.is_none() {
            return;
        }
        let signers = [("sender", sender), ("bls", bls)].into_iter();
        health.own.lock().signers =
            signers.filter_map(|(name, result)| Some((name.to_owned(), result?.err()))).collect();
        env.clock.sleep(SIGNER_CHECK_INTERVAL).await;
    }
}

impl Judge {
    /// Returns this node's health issue, if any. The checks that query the chain endpoint run last, because an unresponsive endpoint would
    /// delay the report.
    async fn own_issue(&mut self, health: &Health, funds: &Funds) -> Option<HealthIssue> {
        let ctx = &health.ctx;
        self.checks = self.checks.wrapping_add(1);
        let has_bundle = ctx.active_logic().is_some();
        let known = health.own.lock().next(has_bundle, ctx.chain.silent_for(), ctx.now());
        if known.is_some() {
            return known;
        }
        funds.recheck().await;
        match funds.unpaid() {
            Some(Unpaid::Payment(error)) => return Some(payment_issue(&error)),
            Some(Unpaid::Blocked(_)) => return Some(HealthIssue::EndpointRefuses),
            None => {}
        }
        if self.checks.is_multiple_of(CHECKS_PER_COMPARISON) {
            self.compare_chains(health).await;
        }
        if self.is_behind {
            return Some(HealthIssue::ChainBehind);
        }
        health.clocks.error(ctx.env.clock.as_ref()).map(|_| HealthIssue::WrongClock)
    }

    /// Compares this node's current head with the head that the other voters had at the previous comparison, so that differences in polling
    /// frequency do not matter.
    async fn compare_chains(&mut self, health: &Health) {
        let ctx = &health.ctx;
        let node = health.ctx.identity.node;
        let has_duty =
            ctx.leads() || ctx.ledger.read(|state| state.unsettled_tasks().any(|task| task.aggregator == node));
        if !has_duty && !self.is_behind {
            self.majority_head = None;
            return;
        }
        if let Some(majority) = self.majority_head
            && let Some(is_behind) = health.is_far_behind(majority).await
        {
            self.is_behind = is_behind;
        }
        // By the clock, so that the AVSs of a host ask together.
        let is_due = ctx.now().as_secs() % IDLE_COMPARISON_SECONDS < u64::from(CHECKS_PER_COMPARISON);
        let asks = is_due || self.is_behind || !health.activity.is_idle();
        self.majority_head = if asks { health.poll_majority_head().await } else { None };
    }
}

const fn payment_issue(error: &PaymentError) -> HealthIssue {
    match error {
        PaymentError::NoFunds { .. } => HealthIssue::NoFunds,
        PaymentError::Signer(_) => HealthIssue::SignerFails,
        PaymentError::Endpoint(_) => HealthIssue::EndpointRefuses,
        PaymentError::FeeLimit { .. } | PaymentError::DayLimit { .. } | PaymentError::NotAllowed(_) => {
            HealthIssue::ConfigurationRefuses
        }
    }
}

/// Reports the members that this node cannot reach or has suspended, and withdraws reports that no longer hold.
async fn report_other_members(health: &Health) {
    let ctx = &health.ctx;
    let own = health.ctx.identity.node;
    let now = health.ctx.now();
    let (is_voter, mut suspects) = ctx.ledger.read(|state| {
        let others = state.members.iter().filter(|(node, _)| **node != own);
        let reported = others.filter(|(_, member)| member.obstacles.contains_key(&own)).map(|(node, _)| *node);
        (state.voters.contains(&own), reported.collect::<BTreeSet<NodeId>>())
    });
    suspects.extend(health.own.lock().unreachable(now));
    let suspended = health.accusations.lock().suspended();
    for node in suspended.iter().filter(|_| is_voter) {
        report(ctx, *node, Some(HealthIssue::Obstructive)).await;
    }
    for node in suspects.difference(&suspended).copied() {
        let reached = peers::has_replied(&peers::ask::<messages::Head>(&ctx.group, node, &()).await);
        if reached {
            health.own.lock().record_delivery(node, true, now);
        }
        if is_voter {
            report(ctx, node, (!reached).then_some(HealthIssue::Unreachable)).await;
        }
    }
}

/// Proposes this node's health report about a member, unless the ledger already has that report.
async fn report(ctx: &AvsContext, node: NodeId, issue: Option<HealthIssue>) {
    let own = ctx.identity.node;
    let known = ctx.ledger.read(|state| Some(state.members.get(&node)?.obstacles.get(&own).copied()));
    if known.is_none_or(|known| known == issue) {
        return;
    }
    let proposed = ctx.ledger.propose(&Command::Fitness { node, obstacle: issue }).await;
    trace_report(node, issue, proposed.map(drop));
}

/// Logs a health report for the operator only once it is committed. Until then the report has no effect, and is retried.
fn trace_report(node: NodeId, issue: Option<HealthIssue>, proposed: Result<(), CommandError>) {
    match (proposed, issue) {
        (Ok(()), Some(issue)) => tracing::warn!("node {node} can neither lead nor aggregate: {issue}"),
        (Ok(()), None) => tracing::info!("node {node} can lead and aggregate again"),
        (Err(error), _) => tracing::debug!(?issue, "the health of node {node} is not committed yet: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, Amount};
    use parking_lot::Mutex;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Level, Metadata, Subscriber};

    use super::*;

    /// Collects the level of each event.
    struct Levels(Arc<Mutex<Vec<Level>>>);

    impl Subscriber for Levels {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn event(&self, event: &Event<'_>) {
            self.0.lock().push(*event.metadata().level());
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }

    #[test]
    fn only_insufficient_funds_are_reported_as_no_funds() {
        let zero = Amount::default();
        for (error, issue) in [
            (PaymentError::NoFunds { account: Address::ZERO, have: zero, need: zero }, HealthIssue::NoFunds),
            (PaymentError::Signer("it does not reply".to_owned()), HealthIssue::SignerFails),
            (PaymentError::Endpoint(eigenshift_chain::Error::NotFinalized), HealthIssue::EndpointRefuses),
            (PaymentError::FeeLimit { fee: zero, max: zero }, HealthIssue::ConfigurationRefuses),
            (PaymentError::DayLimit { spent: zero, next: zero, limit: zero }, HealthIssue::ConfigurationRefuses),
        ] {
            assert_eq!(payment_issue(&error), issue, "{error}");
        }
    }

    #[test]
    fn a_health_change_is_reported_to_the_operator_only_once_it_is_committed() {
        let levels = |proposed: Result<(), CommandError>| {
            let seen = Arc::new(Mutex::new(Vec::new()));
            tracing::subscriber::with_default(Levels(Arc::clone(&seen)), || {
                for issue in [Some(HealthIssue::Stopping), None] {
                    trace_report(NodeId(1), issue, proposed.clone());
                }
            });
            seen.lock().clone()
        };
        assert_eq!(levels(Err(CommandError::NoLeader(CHECK_INTERVAL))), [Level::DEBUG, Level::DEBUG]);
        assert_eq!(levels(Ok(())), [Level::WARN, Level::INFO]);
    }
}
