//! Finds the first cause that holds a question up, and who must act. Does no I/O.
//!
//! A member's report about its own response counts with its stake, so members below the blocking share can neither
//! blame the team nor hide a cause. Only the leader sees a creation fail, and only the aggregator a submission. Their
//! word is shown, but counts as unconfirmed until this node or a blocking share agrees.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_types::{CollectTree, NodeId, OperatorRecord, OperatorSet, Quorums, Stake};

use super::reason;
use crate::causes::{Cause, Diagnosis, Owner, Party};
use crate::findings::{Fault, Report};

const MAX_NODES: usize = 16;
/// Maximum number of accounts that a departure names.
const MAX_ACCOUNTS: usize = 3;
/// After this time, a signature has reached the aggregator, or its sender knows that it has not.
const DELIVERY_MS: u64 = 4000;

/// An operator whose stake counts for a question.
pub struct Seat<'a> {
    pub record: &'a OperatorRecord,
    /// Its share of the first quorum.
    pub stake_percent: Option<u8>,
    /// None if it is not a member.
    pub node: Option<NodeId>,
    /// Why it responds to no question.
    pub outage: Option<Fault>,
}

/// The operators of all questions that share an operator set and thresholds.
pub struct Roster<'a> {
    own: NodeId,
    set: &'a OperatorSet,
    quorums: &'a Quorums,
    pub seats: Vec<Seat<'a>>,
    /// Set if the seats' outages alone prevent a certificate.
    pub outage: Option<SharedDiagnosis>,
    has_own_seat: bool,
    needs_own_stake: bool,
}

/// A diagnosis that is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedDiagnosis {
    pub fault: Fault,
    pub party: Party,
    pub nodes: Arc<[NodeId]>,
    pub is_confirmed: bool,
    /// Replaces the cause's usual next step.
    pub remedy: Option<Arc<str>>,
}

/// How far a question has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It has no task.
    Creation,
    Signing,
    Certified {
        aggregator: NodeId,
    },
    /// Its transaction is recorded.
    Sent {
        aggregator: NodeId,
    },
}

/// Where a question stands in its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Its first attempt has just begun. Brief failures are normal then.
    Fresh,
    Running,
    /// The attempt takes unusually long, or several have failed.
    Late,
    /// It waits for its next attempt.
    Waiting,
    /// It waits, and the active bundle has not tried it yet.
    Superseded,
}

/// What holds for all questions of an AVS.
#[derive(Default)]
pub struct Circumstances {
    pub own: NodeId,
    pub has_leader: bool,
    /// The members that send no transactions.
    pub senders: BTreeMap<NodeId, Fault>,
    pub nobody_can_pay: bool,
    /// How long an aggregator waits for more signatures than it needs.
    pub window_ms: u64,
}

/// What this node knows about one question.
pub struct Case<'a> {
    pub stage: Stage,
    pub pace: Pace,
    /// None before the cluster's first task.
    pub roster: Option<&'a Roster<'a>>,
    pub own: &'a Report,
    /// What the operator can do if this node's signing guard holds the question up.
    pub unlock: Option<&'a str>,
    /// The other members that have reported.
    pub others: &'a BTreeMap<NodeId, Report>,
    /// Why the last attempt failed, according to the ledger.
    pub reason: &'a str,
    /// Whether this node's plugin calls the question invalid. The cluster declines it if enough stake agrees.
    pub is_invalid: bool,
}

impl SharedDiagnosis {
    /// `nodes` are the members that have the fault.
    fn new(fault: Fault, own: NodeId, nodes: &[NodeId], is_confirmed: bool) -> Self {
        let party = match fault.cause.owner() {
            Owner::Team => Party::Team,
            Owner::Nobody => Party::Nobody,
            Owner::Operators => operators(own, nodes),
        };
        Self { fault, party, nodes: nodes.iter().copied().take(MAX_NODES).collect(), is_confirmed, remedy: None }
    }

    pub fn plain(cause: Cause, detail: &str) -> Self {
        Self::new(Fault::new(cause, detail), NodeId::default(), &[], true)
    }

    pub fn describe(&self) -> Diagnosis {
        let cause = self.fault.cause;
        let next_step = match &self.remedy {
            Some(remedy) => remedy,
            None if cause.owner() == Owner::Team && self.party != Party::Team => MINORITY_STEP,
            None => cause.next_step(),
        };
        Diagnosis {
            cause,
            party: self.party,
            title: cause.title().to_owned(),
            detail: self.fault.detail.to_string(),
            next_step: next_step.to_owned(),
            nodes: self.nodes.to_vec(),
            is_confirmed: self.is_confirmed,
        }
    }
}

const MINORITY_STEP: &str = "it happens only on some nodes: compare their configuration, services and load with the \
                             others'; `eigenshift task explain` shows each outcome";

fn operators(own: NodeId, nodes: &[NodeId]) -> Party {
    if nodes.contains(&own) { Party::ThisOperator } else { Party::OtherOperators }
}

/// The members that share a cause, and the text that this node has seen, or else the first one.
struct Witnesses<'a> {
    fault: &'a Fault,
    nodes: Vec<NodeId>,
}

fn by_cause<'a>(own: NodeId, faults: impl Iterator<Item = (NodeId, &'a Fault)>) -> Vec<Witnesses<'a>> {
    let mut groups: BTreeMap<Cause, Witnesses<'a>> = BTreeMap::new();
    for (node, fault) in faults {
        let group = groups.entry(fault.cause).or_insert_with(|| Witnesses { fault, nodes: Vec::new() });
        if !group.nodes.contains(&node) {
            group.nodes.push(node);
        }
        if node == own {
            group.fault = fault;
        }
    }
    groups.into_values().collect()
}

impl<'a> Roster<'a> {
    pub fn new(own: NodeId, set: &'a OperatorSet, quorums: &'a Quorums, seats: Vec<Seat<'a>>) -> Self {
        let has_own_seat = seats.iter().any(|seat| seat.node == Some(own));
        let mut roster = Self { own, set, quorums, seats, outage: None, has_own_seat, needs_own_stake: false };
        roster.needs_own_stake = roster.needs(&[own]);
        roster.outage = roster.departure().or_else(|| roster.blocking(|seat| seat.outage.as_ref()));
        roster
    }

    fn can_certify(&self, counts: impl Fn(&Seat<'a>) -> bool) -> bool {
        let counts = &counts;
        can_certify(self.set, self.quorums, self.seats.iter().filter(|seat| counts(seat)).map(|seat| seat.record))
    }

    /// Whether no certificate is possible without these members.
    fn needs(&self, nodes: &[NodeId]) -> bool {
        !self.can_certify(|seat| seat.node.is_none_or(|node| !nodes.contains(&node)))
    }

    fn departure(&self) -> Option<SharedDiagnosis> {
        if self.can_certify(|seat| seat.node.is_some()) {
            return None;
        }
        let absent = self.seats.iter().filter(|seat| seat.node.is_none());
        let names: Vec<_> = absent.clone().take(MAX_ACCOUNTS).map(|seat| seat.record.address.to_string()).collect();
        let detail = format!("operators that are not members: {}, including {}", absent.count(), names.join(", "));
        Some(SharedDiagnosis::plain(Cause::DepartedStake, &detail))
    }

    fn shortfall(&self, is_able: impl Fn(&Seat<'a>) -> bool) -> String {
        let able = self.seats.iter().filter(|seat| is_able(seat)).map(|seat| seat.record.address);
        missing_stake(self.set, self.quorums, able)
            .map_or_else(String::new, |missing| format!("the others are too few: {missing}"))
    }

    /// The main cause, if the members without a fault have too little stake.
    fn blocking<'b>(&'b self, fault_of: impl Fn(&'b Seat<'a>) -> Option<&'b Fault>) -> Option<SharedDiagnosis> {
        let faults: BTreeMap<NodeId, &Fault> =
            self.seats.iter().filter_map(|seat| Some((seat.node?, fault_of(seat)?))).collect_tree();
        let is_able = |seat: &Seat<'_>| seat.node.is_some_and(|node| !faults.contains_key(&node));
        if self.can_certify(is_able) {
            return None;
        }
        let groups = by_cause(self.own, faults.iter().map(|(node, fault)| (*node, *fault)));
        let rank = |group: &Witnesses<'_>| {
            let is_enough = self.needs(&group.nodes);
            let is_operators = group.fault.cause.owner() == Owner::Operators;
            Reverse((is_enough, !is_enough && is_operators, group.nodes.len()))
        };
        let Witnesses { fault, nodes } = groups.into_iter().min_by_key(rank)?;
        let is_confirmed = nodes.contains(&self.own) || nodes.len() > 1 || fault.cause == Cause::OperatorsDown;
        let mut verdict = SharedDiagnosis::new(fault.clone(), self.own, &nodes, is_confirmed);
        if fault.detail.is_empty() {
            verdict.fault = Fault::new(fault.cause, &self.shortfall(is_able));
        }
        if verdict.party == Party::Team && !self.needs(&nodes) {
            verdict.party = operators(self.own, &nodes);
        }
        Some(verdict)
    }
}

impl Circumstances {
    /// What prevents every answer, if anything does.
    pub fn outage(&self, roster: Option<&Roster<'_>>) -> Option<SharedDiagnosis> {
        self.no_leader().or_else(|| roster?.outage.clone()).or_else(|| self.nobody_pays())
    }

    fn no_leader(&self) -> Option<SharedDiagnosis> {
        (!self.has_leader).then(|| SharedDiagnosis::plain(Cause::NoLeader, ""))
    }

    fn nobody_pays(&self) -> Option<SharedDiagnosis> {
        let senders = self.senders.iter().filter(|_| self.nobody_can_pay);
        self.best_attested(None, senders.map(|(node, fault)| (*node, fault)))
    }

    /// Prefers what this node has seen, and then what most members report.
    fn best_attested<'a>(
        &self,
        roster: Option<&Roster<'_>>,
        faults: impl Iterator<Item = (NodeId, &'a Fault)>,
    ) -> Option<SharedDiagnosis> {
        let rank = |group: &Witnesses<'_>| Reverse((group.nodes.contains(&self.own), group.nodes.len()));
        let Witnesses { fault, nodes } = by_cause(self.own, faults).into_iter().min_by_key(rank)?;
        // Each operator speaks for its own account.
        let is_confirmed = nodes.contains(&self.own)
            || (nodes.len() > 1
                && (fault.cause.owner() == Owner::Operators || roster.is_some_and(|roster| roster.needs(&nodes))));
        Some(SharedDiagnosis::new(fault.clone(), self.own, &nodes, is_confirmed))
    }
}

/// Whether these operators reach the threshold of each quorum.
pub fn can_certify<'a>(
    set: &OperatorSet,
    quorums: &Quorums,
    signers: impl Iterator<Item = &'a OperatorRecord> + Clone,
) -> bool {
    set.quorums.iter().enumerate().all(|(position, quorum)| {
        let stakes = signers.clone().filter_map(|record| record.stakes.get(position));
        let stake = stakes.fold(Stake::default(), |sum, stake| sum.checked_add(*stake).unwrap_or(Stake::MAX));
        let mut required = quorums.numbers.iter().zip(&quorums.thresholds);
        required.all(|(number, threshold)| *number != quorum.number || stake.reaches(quorum.total_stake, *threshold))
    })
}

/// Diagnoses one open question. Without reports of other members, it takes constant time.
pub fn diagnose(circumstances: &Circumstances, case: &Case<'_>) -> SharedDiagnosis {
    let inquiry = Inquiry { circumstances, case };
    let cause = if case.pace == Pace::Fresh { None } else { inquiry.first_cause() };
    let cause = cause.map(|verdict| inquiry.declining(&verdict).unwrap_or(verdict));
    cause.unwrap_or_else(|| match (case.pace, case.stage) {
        (Pace::Superseded, _) => SharedDiagnosis::plain(Cause::Queued, "the active version will try it next"),
        (_, Stage::Sent { .. }) | (Pace::Fresh | Pace::Running, Stage::Certified { .. }) => {
            SharedDiagnosis::plain(Cause::Confirming, "")
        }
        (Pace::Fresh | Pace::Running, _) => SharedDiagnosis::plain(Cause::InProgress, ""),
        (Pace::Late | Pace::Waiting, _) => {
            let cause = reason::decode(case.reason).unwrap_or(Cause::Unknown);
            SharedDiagnosis { is_confirmed: false, ..SharedDiagnosis::plain(cause, case.reason) }
        }
    })
}

struct Inquiry<'a> {
    circumstances: &'a Circumstances,
    case: &'a Case<'a>,
}

impl<'a> Inquiry<'a> {
    fn first_cause(&self) -> Option<SharedDiagnosis> {
        let Self { circumstances, case } = self;
        let needs_signatures = matches!(case.stage, Stage::Creation | Stage::Signing);
        let roster = case.roster.filter(|_| needs_signatures);
        let outage = roster.and_then(|roster| roster.outage.clone());
        let departure = outage.clone().filter(|outage| outage.fault.cause == Cause::DepartedStake);
        if let Some(verdict) = circumstances.no_leader().or(departure).or_else(|| self.own_guard()).or(outage) {
            return Some(verdict);
        }
        if case.pace == Pace::Superseded {
            return circumstances.nobody_pays();
        }
        match case.stage {
            Stage::Creation => (circumstances.nobody_pays())
                .or_else(|| self.too_few_responses())
                .or_else(|| self.own_failure().filter(|own| own.fault.cause == Cause::Delayed))
                .or_else(|| self.failed_creation())
                .or_else(|| self.own_failure()),
            Stage::Signing => (self.too_few_responses())
                .or_else(|| self.disagreement())
                .or_else(|| self.own_failure())
                .or_else(|| self.failed_creation()),
            Stage::Certified { aggregator } => self.failed_submission(aggregator).or_else(|| self.failed_creation()),
            Stage::Sent { aggregator } => circumstances.best_attested(case.roster, self.sender_faults(aggregator)),
        }
    }

    fn reports(&self) -> impl Iterator<Item = (NodeId, &'a Report)> + use<'a> {
        let others = self.case.others.iter().map(|(node, report)| (*node, report));
        others.chain([(self.circumstances.own, self.case.own)])
    }

    fn report_of(&self, seat: &Seat<'_>) -> Option<&'a Report> {
        let node = seat.node?;
        if node == self.circumstances.own { Some(self.case.own) } else { self.case.others.get(&node) }
    }

    /// Anybody can ask an invalid question. It is not stuck while it waits to be closed.
    fn declining(&self, verdict: &SharedDiagnosis) -> Option<SharedDiagnosis> {
        let roster = self.case.roster.filter(|_| self.case.is_invalid && verdict.fault.cause == Cause::Rejected)?;
        let rejects = |seat: &Seat<'_>| {
            let fault = self.report_of(seat).and_then(|report| report.response.as_ref());
            fault.is_some_and(|fault| fault.cause == Cause::Rejected)
        };
        let detail = format!("the plugin declines it, so it will be closed: {}", verdict.fault.detail);
        roster.can_certify(rejects).then(|| SharedDiagnosis::plain(Cause::InProgress, &detail))
    }

    /// No retry changes this, whatever the others do.
    fn own_guard(&self) -> Option<SharedDiagnosis> {
        let own = self.circumstances.own;
        let remedy = Some(self.case.unlock?.into());
        Some(SharedDiagnosis { remedy, ..SharedDiagnosis::new(self.case.own.response.clone()?, own, &[own], true) })
    }

    fn too_few_responses(&self) -> Option<SharedDiagnosis> {
        let roster = self.case.roster.filter(|_| !self.case.others.is_empty())?;
        roster.blocking(|seat| match self.report_of(seat) {
            Some(report) if report.signed_ms.is_some() => report.response.as_ref(),
            report => seat.outage.as_ref().or_else(|| report?.response.as_ref()),
        })
    }

    /// Stands in for the others' reports, as long as nobody is known to have done better.
    fn own_failure(&self) -> Option<SharedDiagnosis> {
        let Case { own: report, roster, others, pace, .. } = *self.case;
        let own = self.circumstances.own;
        let fault = report.response.as_ref().filter(|_| roster.is_none_or(|roster| roster.has_own_seat))?;
        let is_repeatable = fault.cause.is_deterministic();
        let has_none_signed = others.values().all(|report| report.signed_ms.is_none());
        let counts = if pace == Pace::Running {
            // The others may still certify a result.
            roster.is_some_and(|roster| roster.needs_own_stake) || (is_repeatable && has_none_signed)
        } else {
            is_repeatable || has_none_signed
        };
        counts.then(|| SharedDiagnosis::new(fault.clone(), own, &[own], is_repeatable && has_none_signed))
    }

    fn disagreement(&self) -> Option<SharedDiagnosis> {
        let roster = self.case.roster.filter(|_| !self.case.others.is_empty())?;
        let own = self.circumstances.own;
        let fingerprint = |seat: &Seat<'_>| self.report_of(seat)?.fingerprint;
        let mut camps: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
        for seat in &roster.seats {
            if let Some((fingerprint, node)) = fingerprint(seat).zip(seat.node) {
                camps.entry(fingerprint).or_default().push(node);
            }
        }
        let Some((largest, members)) = camps.iter().max_by_key(|(_, nodes)| nodes.len()).filter(|_| camps.len() > 1)
        else {
            let has_delivered = |seat: &Seat<'_>| {
                self.report_of(seat).is_some_and(|report| {
                    report.fingerprint.is_none()
                        && report.response.is_none()
                        && report.signed_ms >= Some(DELIVERY_MS.saturating_add(self.circumstances.window_ms))
                })
            };
            let detail = "enough stake has signed, but the aggregator has no certificate";
            let inferred =
                || SharedDiagnosis { is_confirmed: false, ..SharedDiagnosis::plain(Cause::Disagreement, detail) };
            return roster.can_certify(has_delivered).then(inferred);
        };
        let deviating: Vec<NodeId> =
            camps.iter().filter(|(other, _)| *other != largest).flat_map(|(_, nodes)| nodes).copied().collect();
        let may_agree = |seat: &Seat<'_>| {
            let is_able = || {
                seat.node.is_some()
                    && seat.outage.is_none()
                    && self.report_of(seat).is_none_or(|report| report.response.is_none())
            };
            fingerprint(seat).map_or_else(is_able, |own| own == *largest)
        };
        if roster.can_certify(may_agree) {
            return None;
        }
        let fault = Fault::new(Cause::Disagreement, &format!("they have signed {} different responses", camps.len()));
        let mut verdict = SharedDiagnosis::new(fault, own, &deviating, deviating.len() > 1 || deviating.contains(&own));
        if members.len() > deviating.len() || !roster.needs(&deviating) {
            verdict.party = operators(own, &deviating);
        }
        Some(verdict)
    }

    fn failed_creation(&self) -> Option<SharedDiagnosis> {
        let faults = self.reports().filter_map(|(node, report)| Some((node, report.creation.as_ref()?)));
        let faults = faults.filter(|(_, fault)| self.case.pace == Pace::Waiting && fault.cause != Cause::Unknown);
        let mut verdict = self.circumstances.best_attested(self.case.roster, faults)?;
        // The leader has noticed it, but others have left.
        if verdict.fault.cause == Cause::DepartedStake {
            verdict.party = Party::OtherOperators;
            verdict.nodes = Arc::default();
        }
        Some(verdict)
    }

    /// Another member's empty account does not matter while the aggregator can pay.
    fn sender_faults(&self, aggregator: NodeId) -> impl Iterator<Item = (NodeId, &'a Fault)> + use<'a> {
        let Circumstances { senders, nobody_can_pay, .. } = self.circumstances;
        let relevant = if *nobody_can_pay { senders.range(..) } else { senders.range(aggregator..=aggregator) };
        relevant.map(|(node, fault)| (*node, fault))
    }

    fn failed_submission(&self, aggregator: NodeId) -> Option<SharedDiagnosis> {
        let faults = self.reports().filter_map(|(node, report)| Some((node, report.submission.as_ref()?)));
        let current = self.reports().find(|(node, _)| *node == aggregator);
        let current = current.and_then(|(_, report)| report.submission.as_ref()).map(|fault| fault.cause);
        // During an attempt, a former aggregator's fault can only confirm the current one's.
        let faults = faults.filter(|(node, fault)| {
            let is_own_and_shared = *node == self.circumstances.own && fault.cause.owner() == Owner::Team;
            let is_relevant = self.case.pace == Pace::Waiting || Some(fault.cause) == current || is_own_and_shared;
            fault.cause.is_incident() && is_relevant
        });
        self.circumstances.best_attested(self.case.roster, faults.chain(self.sender_faults(aggregator)))
    }
}

#[cfg(test)]
mod tests;
