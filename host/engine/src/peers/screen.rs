//! Tells the Raft group's gate who may send each request and command, and what it costs.

use std::time::Duration;

use eigenshift_consensus::{Applied, Charge, Screen, Sender};
use eigenshift_ledger::group::MAX_GROUP_COMMANDS;
use eigenshift_ledger::{Command, Refusal, Reply, SignedCommand, State};
use eigenshift_types::NodeId;

use super::charges::{COMMAND_BYTES_PER_MS, COMMANDS, REQUEST_BYTES_PER_MS, RESULTS};
use super::messages::RequestKind;
use crate::replication::replica::Replica;

/// Honest certificates and groups are smaller. A larger one is padded, and pays for its size.
const MAX_REFUNDED_BYTES: usize = 256 << 10;

pub(crate) struct LedgerScreen(pub Replica);

/// Who proposes a command. The ledger has the exact rules.
#[derive(PartialEq, Eq)]
enum Author {
    /// It never forwards its commands.
    Leader,
    Aggregator,
    Member,
}

const fn author(command: &Command) -> Author {
    use Command::*;
    match command {
        Bootstrap(_)
        | AddOperator { .. }
        | OperatorSet(_)
        | PlanTask(_)
        | ClosePlan { .. }
        | FreeTimers { .. }
        | CreateTask(_)
        | CreateBatchedTask { .. }
        | ReplaceTask { .. }
        | RetryTask { .. }
        | Attempt { .. }
        | Assign { .. }
        | UpdateQueue { .. }
        | Activate { .. }
        | Down { .. }
        | Turn { .. }
        | Rotate => Author::Leader,
        Certificate { .. } | Intent(_) | Intents(_) | Close { .. } | EndTask(_) | Group(_) => Author::Aggregator,
        ChangeUrls { .. }
        | RemoveOperator { .. }
        | ClusterSettings { .. }
        | SettingsWithDeadline { .. }
        | SettingsWithThreshold { .. }
        | ProposeBundle(_)
        | BundleReady { .. }
        | BundleRefused { .. }
        | BundleWaiting { .. }
        | BundleFailure(_)
        | NoAnswer { .. }
        | Disagreement { .. }
        | Up { .. }
        | Fitness { .. }
        | Complaint { .. }
        | StateDigest { .. }
        | Abandon(_)
        | Verified { .. } => Author::Member,
    }
}

fn cost_of(bytes: &[u8], bytes_per_ms: usize) -> Duration {
    Duration::from_millis((bytes.len() / bytes_per_ms) as u64)
}

/// The reply to a forwarded command that need not enter the log.
fn known_reply(state: &State, from: NodeId, signed: &SignedCommand, command: &Command) -> Option<Reply> {
    if signed.author != from {
        return Some(Refusal::NotYours.into());
    }
    let repeated = state.members.get(&from)?.commands.seen(signed.id).reply(signed.id);
    repeated.or_else(|| (author(command) == Author::Leader).then(|| Refusal::NotLeader.into()))
}

impl Screen for LedgerScreen {
    fn request(&self, kind: &str, body: &[u8]) -> (Sender, Charge) {
        let (sender, charge) =
            RequestKind::from_name(kind).map_or((Sender::Member, Charge::REFUSED), RequestKind::terms);
        (sender, Charge { cost: charge.cost + cost_of(body, REQUEST_BYTES_PER_MS), ..charge })
    }

    fn proposal(&self, from: NodeId, bytes: &[u8]) -> (Charge, Option<Applied>) {
        let size = cost_of(bytes, COMMAND_BYTES_PER_MS);
        let flat = |charge: Charge| Charge { cost: charge.cost + size, ..charge };
        let decoded = SignedCommand::decode(bytes).and_then(|signed| Ok((signed.command()?, signed)));
        let Ok((command, signed)) = decoded else { return (flat(Charge::REFUSED), None) };
        let known = self.0.read(|state| {
            Some(Applied { index: state.applied, reply: known_reply(state, from, &signed, &command)?.encode().into() })
        });
        let count = if let Command::Group(group) = &command { group.0.len().clamp(1, MAX_GROUP_COMMANDS) } else { 1 };
        let deposit = RESULTS.deposit * count as u32;
        let charge = match author(&command) {
            _ if known.is_some() => flat(Charge::REFUSED),
            Author::Aggregator if bytes.len() > MAX_REFUNDED_BYTES => flat(Charge { deposit, ..RESULTS }),
            Author::Aggregator => Charge { deposit: deposit + size, ..RESULTS },
            Author::Leader | Author::Member => flat(COMMANDS),
        };
        (charge, known)
    }

    fn is_accepted(&self, reply: &[u8]) -> bool {
        match Reply::decode(reply) {
            // Under load, an honest group often has a certificate that came too late. Invalid ones are fined separately.
            Ok(Reply::Group(replies)) => replies.iter().any(|reply| self.is_accepted(reply)),
            reply => matches!(reply, Ok(Reply::Accepted(_))),
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_consensus::StateMachine;
    use eigenshift_ledger::Payload;
    use eigenshift_ledger::group::CommandGroup;
    use eigenshift_testing::ledger::Sim;

    use super::*;

    fn screen(sim: &Sim, from: usize, signed: &SignedCommand) -> (Charge, Option<Reply>) {
        let mut replica = Replica::default();
        replica.restore(&sim.state().snapshot()).unwrap();
        let (charge, known) = LedgerScreen(replica).proposal(sim.operators[from].node, &signed.encode());
        (charge, known.map(|applied| Reply::decode(&applied.reply).unwrap()))
    }

    #[test]
    fn a_replayed_or_leader_only_command_gets_the_ledgers_reply_without_a_log_entry() {
        let mut sim = Sim::with(|_| {});
        for command in [Command::Up { node: sim.operators[1].node }, Command::Rotate, sim.create(0, false)] {
            let signed = sim.signed(1, &command);
            assert_eq!(screen(&sim, 2, &signed).1, Some(Refusal::NotYours.into()));
            for is_known in [author(&command) == Author::Leader, true] {
                let screened = screen(&sim, 1, &signed).1;
                let applied = sim.append(Payload::Command(signed.encode().into()));
                assert_eq!(screened, is_known.then_some(applied), "{command:?}");
            }
        }
    }

    #[test]
    fn each_certificate_of_a_group_needs_a_deposit() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let certificate = sim.certify(0, "a", &[0, 1, 2], 1);
        let signed = sim.signed(1, &Command::Group(CommandGroup::of([&certificate; 10])));
        assert!(screen(&sim, 1, &signed).0.deposit >= RESULTS.deposit * 10);
    }
}
