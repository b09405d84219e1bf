//! `team eject`: removes operators, and ends their signing power.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_chain::registry::snapshots::abi::{enrolCall, refreshCall};
use eigenshift_chain::registry::snapshots::{MAX_ENROLMENTS, State};
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, TableRegistry, U256};

use super::replica::{self, Lag, Replica};
use super::snapshot::{Snapshot, newest_time};
use super::weights::{Margin, margin};
use super::{RosterError, deregister};
use crate::abi::{Fees, Registrar, TeamRegistry};
use crate::calls as abi;
use crate::{Delivered, Delivery, Lock, Step, Team, TeamError};

const TABLE_POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub struct Ejection {
    pub operators: BTreeSet<Address>,
    /// Accounts that lose their refunds, besides the operators' senders in the launch file.
    pub senders: BTreeSet<Address>,
    /// Whether to wait for a bridge, for finality, and for the next operator table, which can take days.
    pub wait: bool,
}

/// How far an ejection has come. Running it again continues from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The transactions that remove the operators are handed over.
    Removing,
    /// The operators are deregistered, and the transactions that refresh the stake registry are handed over.
    Refreshing,
    /// The operators are deregistered, but the newest table has one of them, or was computed before they left.
    AwaitingTable,
    /// The operators are deregistered, and the endpoint cannot tell who is in the newest table, or when they left.
    TableUnreadable,
    /// The newest table is without them, and the transaction that notes it is handed over.
    Noting,
    /// The stake registry is refreshed, but its follower has not adopted that snapshot.
    Bridging,
    /// Their signatures count for no new question on the AVS's chain, but a mirror does not match the registry.
    Mirroring,
    /// Their signatures count for no new question.
    Finished,
}

impl Phase {
    /// Says what holds now, and what to do next.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Removing => "phase 1, removal: execute the transactions, then run this command again",
            Self::Refreshing => {
                "phase 2 of 2, refreshing the stake registry: until then the signature counts. A node does that within minutes, and any \
                 account may execute the transactions. Then run this command again"
            }
            Self::AwaitingTable => {
                "phase 2 of 3, waiting for the next operator table: until then the signature can count, and so can the weight in the \
                 total. Run this command again when the table has arrived, or add --wait"
            }
            Self::TableUnreadable => {
                "phase 2 of 3: the signature may still count. To see who is in the newest operator table, run this command with an \
                 archive endpoint that supports block overrides as --source-rpc"
            }
            Self::Noting => {
                "phase 3 of 3, noting the new table: any account may execute the transaction. Then run this command again"
            }
            Self::Bridging => {
                "last phase, bringing the change to the AVS's chain: until then the signature counts there. That takes minutes while a \
                 node runs. Run this command again, or add --wait"
            }
            Self::Mirroring => {
                "last phase, mirrors: the signature counts for no new question on the AVS's chain, but may at the mirrors above. Do what \
                 their lines say, and run this command again"
            }
            Self::Finished => {
                "the ejection is finished: the signature counts only for questions that were asked before"
            }
        }
    }
}

/// Takes an ejection as far as the chains allow.
#[eigenshift_env::boxed]
pub async fn eject(team: &Team, ejection: &Ejection, delivery: &Delivery) -> Result<Phase, RosterError> {
    team.wait_for_pending(delivery).await?;
    let mut lock = team.lock()?;
    let mut snapshot = Snapshot::take(team, &lock).await?;
    check(&snapshot, &lock, &ejection.operators).await?;
    record(team, &mut lock, &ejection.operators, delivery)?;
    let senders = senders(&snapshot, &lock, ejection).await?;

    // Twice, because an operator can register just before its permission ends.
    for _ in 0..2 {
        let steps = removal_steps(&snapshot, &ejection.operators, &senders).await?;
        if steps.is_empty() {
            break;
        }
        if team.deliver("eject", &steps, delivery).await? == Delivered::HandedOver {
            return Ok(Phase::Removing);
        }
        snapshot = Snapshot::take(team, &lock).await?;
    }
    for operator in &ejection.operators {
        (team.progress)(&format!("{operator} is not allowed, and not registered"));
        if let Some(line) = snapshot.deallocation(*operator).await {
            (team.progress)(&line);
        }
    }
    (team.progress)(
        "its node keeps its place and its vote in the cluster until one operator runs `eigenshift cluster remove NODE`; \
         `eigenshift team status` shows the node's id",
    );
    if team.file.eigenlayer.as_ref().is_some_and(|eigenlayer| eigenlayer.reuse_set) {
        (team.progress)(
            "the set is reused: its key counts at the earlier contract until you also eject it with that launch file",
        );
    }
    let phase = match &snapshot.stake {
        Some(state) => refresh(team, state, &ejection.operators, delivery).await?,
        None => end_signing(Snapshot::take(team, &lock).await?, &lock, ejection, delivery).await?,
    };
    if phase != Phase::Finished {
        return Ok(phase);
    }
    if team.file.has_follower() && Replica::of_avs(&snapshot).update(delivery, ejection.wait).await?.0.is_some() {
        return Ok(Phase::Bridging);
    }
    update_mirrors(&snapshot, &lock, delivery, ejection.wait).await
}

/// Hands over the transactions of only one chain's mirrors, because another batch would replace that file.
async fn update_mirrors(
    home: &Snapshot<'_>,
    lock: &Lock,
    delivery: &Delivery,
    wait: bool,
) -> Result<Phase, RosterError> {
    let mut phase = Phase::Finished;
    let mut delivered = Delivered::Mined;
    for mirror in replica::recorded(home, lock).await {
        let mut lag = mirror.gap().await.lag;
        let can_update = lag.as_ref().is_some_and(|lag| !matches!(lag, Lag::Unreadable(_)));
        if let Some(replica) = mirror.replica.as_ref().ok().filter(|_| can_update && delivered == Delivered::Mined) {
            (lag, delivered) = replica.update(delivery, wait).await?;
        }
        if let Some(lag) = lag {
            (home.team.progress)(&format!("the mirror on chain {} is unfinished: {lag}", mirror.name));
            phase = Phase::Mirroring;
        }
    }
    if lock.registry_copies.is_empty() && home.logs_certificates().await? {
        (home.team.progress)(
            "warning: the lock file records no mirror: if there is one, run `eigenshift team mirror` for it",
        );
    } else if phase == Phase::Finished && !lock.registry_copies.is_empty() {
        (home.team.progress)(
            "a mirror still accepts what the former operators sign with their former threshold, for a day by default",
        );
    }
    Ok(phase)
}

/// Never shares a Safe's batch with the removal, which a colluder could then revert by registering without an enrolment.
async fn refresh(
    team: &Team,
    state: &State,
    operators: &BTreeSet<Address>,
    delivery: &Delivery,
) -> Result<Phase, RosterError> {
    let chain = &team.source;
    if !is_any_counted(chain, state, operators).await? {
        return Ok(Phase::Finished);
    }
    let enrol = |some: &[Address]| {
        Step::call("enrol new members", chain, state.registry, &enrolCall { operators: some.to_vec() })
    };
    let mut steps: Vec<Step> = state.roster(chain).await?.unenrolled.chunks(MAX_ENROLMENTS).map(enrol).collect();
    steps.push(Step::call("refresh the stake registry", chain, state.registry, &refreshCall {}));
    team.deliver("refresh", &steps, delivery).await?;
    let counts = is_any_counted(chain, &State::read(chain, state.registry).await?, operators).await?;
    Ok(if counts { Phase::Refreshing } else { Phase::Finished })
}

async fn is_any_counted(chain: &dyn Chain, state: &State, operators: &BTreeSet<Address>) -> Result<bool, Error> {
    for operator in operators {
        if state.standing(chain, *operator).await?.counted > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses a mistyped address, and an ejection after which nobody could answer.
async fn check(snapshot: &Snapshot<'_>, lock: &Lock, operators: &BTreeSet<Address>) -> Result<(), RosterError> {
    let team = snapshot.team;
    let mut removes_member = false;
    for operator in operators {
        let is_registered = snapshot.is_registered(*operator).await?;
        if !is_registered && !snapshot.is_ejected(lock, *operator).await? && !snapshot.is_allowed(*operator).await? {
            return Err(RosterError::Unknown(*operator));
        }
        removes_member |= is_registered;
    }
    if !removes_member {
        return Ok(());
    }
    let (settings, _) = snapshot.planned_by_launch().await?;
    let mut weights = snapshot.weights(&settings.quorums).await?;
    if let Some(state) = &snapshot.stake {
        // Stake that is warming up answers nothing.
        for (operator, stakes) in &mut weights {
            let standing = state.standing(&team.source, *operator).await?;
            *stakes = vec![standing.slashable.min(standing.counted).into()];
        }
    }
    let could_answer = margin(&weights, &settings.quorums) != Margin::Empty;
    // An earlier ejection may still wait for the Safe's signatures.
    let leaving = leaving(snapshot, lock, operators, weights.keys().copied().collect()).await?;
    weights.retain(|operator, _| !leaving.contains(operator));
    let remaining = weights.values().flatten().fold(U256::ZERO, |sum, weight| sum.saturating_add(weight.get()));
    if let Some(min) =
        snapshot.stake.as_ref().map(|state| state.terms.minTotalStake).filter(|min| remaining < U256::from(*min))
    {
        (team.progress)(&format!(
            "warning: the remaining operators have less than {min} shares, so no question can be asked"
        ));
    }
    match margin(&weights, &settings.quorums) {
        Margin::Empty if could_answer || weights.is_empty() => return Err(RosterError::LastOperator),
        Margin::Needs(operator) => (team.progress)(&format!(
            "warning: the remaining operators tolerate no failure: without {operator}, they miss the threshold"
        )),
        Margin::Empty | Margin::OneFailure => {}
    }
    Ok(())
}

/// Returns `operators`, and those of `others` that were ejected before.
async fn leaving(
    snapshot: &Snapshot<'_>,
    lock: &Lock,
    operators: &BTreeSet<Address>,
    others: Vec<Address>,
) -> Result<BTreeSet<Address>, Error> {
    let mut leaving = operators.clone();
    for other in others {
        if snapshot.is_ejected(lock, other).await? {
            leaving.insert(other);
        }
    }
    Ok(leaving)
}

/// Writes the lock before the first transaction, so that a launch never undoes an interrupted ejection.
fn record(team: &Team, lock: &mut Lock, operators: &BTreeSet<Address>, delivery: &Delivery) -> Result<(), TeamError> {
    if matches!(delivery, Delivery::DryRun) || lock.ejected.is_superset(operators) {
        return Ok(());
    }
    lock.ejected.extend(operators);
    tokio::task::block_in_place(|| lock.write(&team.path))
}

/// Returns the accounts that lose their refunds.
async fn senders(snapshot: &Snapshot<'_>, lock: &Lock, ejection: &Ejection) -> Result<BTreeSet<Address>, Error> {
    let team = snapshot.team;
    if !snapshot.has_fees().await? {
        return Ok(BTreeSet::new());
    }
    // The call would revert, and take a Safe's whole batch with it.
    if snapshot.ask_contract(&Fees::ownerCall {}).await? != Some(team.file.owner) {
        (team.progress)("warning: the contract has another owner, who must end the refunds with `setRefundable`");
        return Ok(BTreeSet::new());
    }
    let known = lock.senders_with(&team.file);
    let addresses: Vec<Address> = known.keys().copied().collect();
    let leaving = leaving(snapshot, lock, &ejection.operators, addresses).await?;
    let stays = |operator: &Address| !leaving.contains(operator);
    let mut senders = ejection.senders.clone();
    for operator in &ejection.operators {
        match known.get(operator).copied() {
            Some(sender) if known.iter().any(|(other, shared)| *shared == sender && stays(other)) => {}
            Some(sender) => {
                senders.insert(sender);
            }
            None if ejection.senders.is_empty() => (team.progress)(&format!(
                "warning: the launch file names no sender of {operator}: if it has one, end its refunds with --sender"
            )),
            None => {}
        }
    }
    Ok(senders)
}

async fn removal_steps(
    snapshot: &Snapshot<'_>,
    operators: &BTreeSet<Address>,
    senders: &BTreeSet<Address>,
) -> Result<Vec<Step>, Error> {
    let team = snapshot.team;
    let mut steps = Vec::new();
    let mut members = Vec::new();
    for &operator in operators {
        let is_allowed = snapshot.is_allowed(operator).await?;
        let is_registered = snapshot.is_registered(operator).await?;
        let Some(set) = snapshot.set else {
            if is_allowed || is_registered {
                let call = TeamRegistry::ejectCall { operator };
                steps.push(Step::call(format!("eject {operator}"), &team.chain, snapshot.checker, &call));
            }
            continue;
        };
        if is_allowed {
            let call = Registrar::setAllowedCall { operator, allowed: false };
            steps.push(Step::call(format!("take {operator} off the allowlist"), &team.source, set.registrar, &call));
        }
        // An allowed operator can register before the steps are mined.
        if is_allowed || is_registered {
            members.push(operator);
        }
    }
    if let Some(set) = snapshot.set {
        steps.extend(deregister::steps(snapshot, set, &members).await?);
    }
    for &sender in senders {
        if snapshot.is_refundable(sender).await? == Some(true) {
            let call = Fees::setRefundableCall { sender, refundable: false };
            steps.push(Step::call(format!("stop refunding {sender}"), &team.chain, snapshot.service_manager, &call));
        }
    }
    Ok(steps)
}

/// A deregistered operator can sign under an old table until the checker has noted a table without it.
async fn end_signing(
    mut snapshot: Snapshot<'_>,
    lock: &Lock,
    ejection: &Ejection,
    delivery: &Delivery,
) -> Result<Phase, RosterError> {
    let team = snapshot.team;
    let Some(set) = snapshot.set else { return Ok(Phase::Finished) };
    let left_at = snapshot.left_at(&set, &ejection.operators).await?;
    let newest = loop {
        let newest = snapshot.newest(&set.contracts).await?;
        let source_block = newest.table.as_ref().map_or(0, |table| table.source_block);
        let is_final = match newest.operators.as_ref().map(|operators| operators.is_disjoint(&ejection.operators)) {
            // After an older table, one that was computed while they were registered can still arrive.
            Some(true) => left_at.map(|block| source_block >= block),
            other => other,
        };
        match is_final {
            Some(true) => break newest,
            Some(false) if ejection.wait && !matches!(delivery, Delivery::DryRun) => {}
            Some(false) => return Ok(Phase::AwaitingTable),
            None => return Ok(Phase::TableUnreadable),
        }
        (team.progress)("phase 2 of 3: waiting for the next operator table; it is safe to interrupt this command");
        await_table(team, &set.contracts, newest.time).await?;
        snapshot = Snapshot::take(team, lock).await?;
    };
    if newest.is_noted {
        return Ok(Phase::Finished);
    }
    let note = Step::call("note the newest operator table", &team.chain, snapshot.checker, &abi::noteTableCall {});
    Ok(match team.deliver("note-table", &[note], delivery).await? {
        Delivered::Mined => Phase::Finished,
        Delivered::HandedOver => Phase::Noting,
    })
}

/// Returns when the verifier has a newer table than that of the timestamp `known`.
async fn await_table(team: &Team, set: &TableRegistry, known: u32) -> Result<(), Error> {
    loop {
        team.env.clock.sleep(TABLE_POLL_INTERVAL).await;
        let time = async { newest_time(&team.chain, set, team.chain.head().await?.block.hash).await };
        match time.await {
            Ok(time) if time > known => return Ok(()),
            Err(error) if !error.is_transient() && !matches!(error, Error::UnknownBlock(_)) => return Err(error),
            _ => {}
        }
    }
}
