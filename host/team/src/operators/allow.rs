//! `team allow`: lets operators register.

use std::collections::BTreeSet;

use eigenshift_chain::registry::snapshots::max_members;
use eigenshift_types::Address;

use super::RosterError;
use super::snapshot::Snapshot;
use crate::file::Operator;
use crate::{Delivered, Delivery, Lock, Team, TeamError, launch};

#[derive(Clone, Debug, Default)]
pub struct Admission {
    pub operators: BTreeSet<Address>,
    /// The account whose gas is refunded. Only for a single operator. `None` takes the launch file's, or else the lock's.
    pub sender: Option<Address>,
    /// Only for `operator-registry`. `None` keeps the present stake, or else takes the launch file's.
    pub stake: Option<u64>,
}

impl Admission {
    fn problem(&self, has_set: bool) -> Option<&'static str> {
        let has_zero = self.operators.iter().chain(&self.sender).any(|address| address.is_zero());
        let problems = [
            (has_zero, "nobody has the key of the zero address: give the account's address"),
            (
                self.sender.is_some() && self.operators.len() != 1,
                "each operator has its own --sender: allow them one by one",
            ),
            (
                self.stake.is_some() && has_set,
                "in an operator set, the weight is the allocated stake: leave out --stake",
            ),
            (self.stake == Some(0), "an operator without stake cannot sign: give a --stake of at least 1"),
        ];
        problems.into_iter().find(|(applies, _)| *applies).map(|(_, fix)| fix)
    }
}

/// Delivers the transactions that are missing until these operators may register, and withdraws their ejection.
#[eigenshift_env::boxed]
pub async fn allow(team: &Team, admission: &Admission, delivery: &Delivery) -> Result<Delivered, RosterError> {
    if let Some(fix) = admission.problem(team.file.registry_kind.has_operator_set()) {
        return Err(RosterError::Arguments(fix));
    }
    team.wait_for_pending(delivery).await?;
    let mut lock = team.lock()?;
    let snapshot = Snapshot::take(team, &lock).await?;
    if admission.sender.is_some() && !snapshot.has_fees().await? {
        return Err(RosterError::Arguments("the contract charges no fees, and refunds nobody: leave out --sender"));
    }
    if let Some(state) = &snapshot.stake {
        // The registrar of a reused set has no limit of its own.
        let max = max_members(state.terms.strategies.len());
        let mut members = BTreeSet::from_iter(state.roster(&team.chain).await?.members);
        let admitted = team.file.operators.iter().map(|entry| entry.address).chain(lock.senders.keys().copied());
        members.extend(admitted.filter(|operator| !lock.ejected.contains(operator)));
        if !admission.operators.is_subset(&members) && members.union(&admission.operators).count() > max {
            return Err(TeamError::TooManyMembers(max).into());
        }
    }
    let before = lock.clone();
    let mut operators = Vec::new();
    for address in &admission.operators {
        operators.push(complete(&snapshot, &mut lock, admission, *address).await?);
    }
    lock.ejected.retain(|operator| !admission.operators.contains(operator));

    let steps = launch::admission_steps(team, &lock, &operators).await?;
    let delivered = team.deliver("allow", &steps, delivery).await?;
    if lock != before && !matches!(delivery, Delivery::DryRun) {
        tokio::task::block_in_place(|| lock.write(&team.path))?;
    }
    for Operator { address, .. } in operators {
        if delivered == Delivered::Mined {
            (team.progress)(&format!("{address} is allowed"));
        }
        if !snapshot.is_registered(address).await?
            && let Some(line) = snapshot.deallocation(address).await
        {
            (team.progress)(&line);
        }
    }
    Ok(delivered)
}

/// Combines the flags with the operator's entry in the launch file. Records a sender that the file lacks.
async fn complete(
    snapshot: &Snapshot<'_>,
    lock: &mut Lock,
    admission: &Admission,
    address: Address,
) -> Result<Operator, RosterError> {
    let team = snapshot.team;
    let listed = team.file.operators.iter().find(|operator| operator.address == address).copied();
    let known = lock.senders_with(&team.file).get(&address).copied();
    let sender = admission.sender.or(known);
    let mut stake = admission.stake;
    if stake.is_none() && snapshot.set.is_none() {
        let present = snapshot.admitted_stake(address).await?;
        let missing = RosterError::Arguments("this registry gives each operator a fixed stake: add --stake");
        stake = Some(present.or(listed.and_then(|operator| operator.stake)).ok_or(missing)?);
    }
    if let Some(former) = known.filter(|_| known != sender) {
        (team.progress)(&format!("note: this does not end the refunds of {former}: call `setRefundable` for that"));
    }
    if listed.is_none_or(|operator| operator.sender.is_none()) {
        lock.senders.extend(sender.map(|sender| (address, sender)));
    } else if known != sender {
        let path = team.path.display();
        (team.progress)(&format!("note: list {address} with its sender in {path}, for `team status` and `team eject`"));
    }
    Ok(Operator { address, sender, stake })
}
