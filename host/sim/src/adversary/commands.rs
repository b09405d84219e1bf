//! Generates commands whose fields are plausible, but often false. Each variant of [`Command`] has a generator.

use alloy_sol_types::SolValue;
use eigenshift_bls::Scheme;
use eigenshift_chain::{Chain, Header};
use eigenshift_env::sim::Dice;
use eigenshift_ledger::command::{
    Attempt, Bootstrap, Cause, ComplaintKind, CreateTask, EndTask, HealthIssue, Intent, Intents, PlanTask,
    ProposeBundle, Publication,
};
use eigenshift_ledger::failure::{FailedCall, FailureReport};
use eigenshift_ledger::group::CommandGroup;
use eigenshift_ledger::queue::{Closing, Intake, Position, QuestionId, QueueChange, QueueUpdate};
use eigenshift_ledger::state::MAX_BATCH_SIZE;
use eigenshift_ledger::{Command, Member, Settings, State, Task, TriggerId};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, Certificate, Join, NodeId, Outcome, SignedJoin, Stake, TaskSpec, keccak256,
};

use super::{Loot, batches, ecdsa, pick};
use crate::checker::{INVENTED, Record};
use crate::cluster::{Cluster, Forgery, Operator};
use crate::publishers;
use crate::questions::{self, Request, Response, Style};

/// What a malicious member knows when it chooses a command.
pub struct View<'a> {
    pub cluster: &'a Cluster,
    pub operator: &'a Operator,
    pub node: NodeId,
    /// All malicious operators, including this one.
    pub allies: &'a [&'a Operator],
    pub state: &'a State,
    pub record: &'a Record,
    pub loot: &'a Loot,
    pub dice: &'a Dice,
}

type Generator = fn(&View<'_>) -> Option<Command>;

/// Lists a generator for each variant. The `match` does not compile while one is missing.
macro_rules! generators {
    ($($variant:ident: $weight:literal => $generator:expr,)*) => {
        /// Name, weight and generator of each command. An attack draws its commands by weight.
        pub const GENERATORS: &[(&str, u64, Generator)] = &[$((stringify!($variant), $weight, $generator),)*];

        pub const fn name(command: &Command) -> &'static str {
            match command {
                $(Command::$variant { .. } => stringify!($variant),)*
                // The generator of `ClusterSettings` returns it. A generator of its own would change the draws of all seeds.
                Command::SettingsWithThreshold { .. } => "SettingsWithThreshold",
                // `grouped` builds it from the other generators' commands.
                Command::Group(_) => "Group",
            }
        }
    };
}

generators! {
    Bootstrap: 1 => bootstrap,
    AddOperator: 4 => |view| Some(Command::AddOperator { join: Box::new(view.replayed_join()?), approvals: Vec::new() }),
    ChangeUrls: 1 => change_urls,
    RemoveOperator: 1 => |view| {
        let node = if view.dice.once_in(50) { view.node } else { view.victim()?.0 };
        Some(Command::RemoveOperator { node, reason: INVENTED.to_owned(), approvals: Vec::new() })
    },
    ClusterSettings: 1 => |view| {
        let settings = Box::new(Settings { publishers: vec![view.account()], ..view.settings()?.clone() });
        let revision = view.state.settings_revision + 1;
        let approvals = Vec::new();
        Some(match view.cluster.cosigners {
            Some(_) => Command::SettingsWithThreshold { settings, deadline_ms: None, publisher_threshold: 1, revision, approvals },
            None => Command::ClusterSettings { settings, revision, approvals },
        })
    },
    OperatorSet: 2 => operator_set,
    PlanTask: 3 => plan_task,
    ClosePlan: 1 => |view| {
        let trigger = view.pick(view.state.plans.keys())?.clone();
        Some(Command::ClosePlan { trigger, approvals: Vec::new() })
    },
    FreeTimers: 1 => |view| Some(Command::FreeTimers { after: view.dice.below(2) * u64::MAX }),
    CreateTask: 10 => create_task,
    Assign: 5 => |view| {
        let task = view.pick(view.state.unsettled_tasks())?;
        let aggregator = if view.dice.once_in(2) { view.ally()? } else { view.victim()?.0 };
        Some(Command::Assign { task: task.spec.index, aggregator, assignment_epoch: task.assignment_epoch + 1, idle: true })
    },
    Certificate: 10 => certificate,
    Intent: 8 => intent,
    // `create_task` returns this command in clusters with batches.
    CreateBatchedTask: 0 => create_task,
    // `create_task` returns this command if it has picked the index of another event's task.
    ReplaceTask: 0 => create_task,
    Intents: 8 => intents,
    Close: 4 => |view| {
        let task = view.own_task()?;
        Some(Command::Close { task: task.spec.index, outcome: view.outcome(task), at: view.far_block() })
    },
    ProposeBundle: 1 => |view| {
        let signature = view.operator.keys.wallet.sign_hash(view.hash()).ok()?;
        let digest = view.hash();
        let sequence = view.state.activations;
        let forged = publishers::forge(view.cluster, view.operator, digest, sequence, view.dice);
        let publication = forged.unwrap_or(Publication { sequence, shadow: None, signature });
        let bundle = ProposeBundle { digest, component_bytes: 1, manifest_bytes: 1, publication };
        Some(Command::ProposeBundle(Box::new(bundle)))
    },
    BundleReady: 1 => |view| Some(Command::BundleReady { digest: view.state.bundle }),
    BundleRefused: 1 => |view| Some(Command::BundleRefused { digest: view.state.bundle, why: INVENTED.to_owned() }),
    BundleWaiting: 1 => |view| Some(Command::BundleWaiting { digest: view.state.bundle, why: INVENTED.to_owned() }),
    Activate: 1 => |view| Some(Command::Activate { digest: view.hash(), approvals: Vec::new() }),
    NoAnswer: 1 => |view| Some(Command::NoAnswer { task: view.any_task()?.spec.index, reason: INVENTED.to_owned() }),
    BundleFailure: 1 => |view| {
        let task = view.any_task()?;
        let trigger = FailedCall::Trigger { id: task.trigger.clone(), block: task.spec.reference_block.number };
        Some(Command::BundleFailure(Box::new(FailureReport {
            activations: view.state.activations,
            unix_ms: task.spec.reference_time.saturating_mul(1000),
            call: Some(if view.dice.once_in(2) { trigger } else { FailedCall::Submit(task.spec.index) }),
            reason: INVENTED.to_owned(),
        })))
    },
    Disagreement: 1 => |view| {
        Some(Command::Disagreement { task: view.any_task()?.spec.index, key: questions::key().ok()?, digest: view.hash() })
    },
    Down: 6 => |view| {
        let node = view.state.rotation.due.or_else(|| Some(view.victim()?.0))?;
        Some(Command::Down { node })
    },
    Up: 1 => |view| Some(Command::Up { node: view.ally()? }),
    Fitness: 3 => |view| {
        let node = if view.dice.once_in(2) { view.node } else { view.victim()?.0 };
        let health_issues = [HealthIssue::Stopping, HealthIssue::NoFunds, HealthIssue::Unreachable, HealthIssue::Obstructive];
        Some(Command::Fitness { node, obstacle: view.pick(health_issues).filter(|_| !view.dice.once_in(3)) })
    },
    Turn: 1 => |view| {
        let seed = view.state.rotation.undecided.unwrap_or_default();
        Some(Command::Turn { seed, operator: view.operator.id() })
    },
    Rotate: 1 => |_| Some(Command::Rotate),
    Complaint: 3 => |view| {
        use ComplaintKind::{Certificate, Expiry, InvalidTask, OperatorSet, Receipt, Rotation, Withholding};
        let kind = view.pick([Withholding, OperatorSet, Certificate, Receipt, Expiry, Rotation, InvalidTask])?;
        let task = view.any_task().map(|task| task.spec.index).filter(|_| kind != Withholding);
        Some(Command::Complaint { term: view.state.term, kind, task, evidence: INVENTED.to_owned() })
    },
    StateDigest: 1 => |view| Some(Command::StateDigest { index: view.state.checkpoint.0, digest: B256::repeat_byte(0x66) }),
    EndTask: 5 => |view| {
        let task = view.own_task()?;
        let outcome = view.outcome(task);
        let at = view.far_block();
        let end = EndTask { task: task.spec.index, created_at: task.created_at, outcome, at, approvals: Vec::new() };
        Some(Command::EndTask(Box::new(end)))
    },
    RetryTask: 3 => |view| {
        let task = view.state.tasks.get(&view.pick(view.state.queue.waiting.values())?.task?)?;
        Some(Command::RetryTask { task: task.spec.index, created_at: task.created_at })
    },
    Attempt: 8 => attempt,
    Verified: 2 => |view| Some(Command::Verified { ends: view.pick([0, view.state.ends, u64::MAX])? }),
    UpdateQueue: 8 => update_queue,
    Abandon: 2 => |view| Some(Command::Abandon(*view.pick(view.state.queue.waiting.keys())?)),
    SettingsWithDeadline: 1 => |view| {
        let settings = Box::new(view.settings()?.clone());
        let revision = view.state.settings_revision + 1;
        Some(Command::SettingsWithDeadline { settings, deadline_ms: 1000, revision, approvals: Vec::new() })
    },
}

/// Hides a command in a group, with a duplicate and with items that no group may hold.
pub fn grouped(command: &Command) -> Command {
    let nested = Command::Group(CommandGroup::of([command]));
    let mut group = CommandGroup::of([&nested, command, &Command::Rotate, command]);
    group.0.insert(0, INVENTED.as_bytes().to_vec().into());
    Command::Group(group)
}

impl View<'_> {
    fn pick<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        pick(self.dice, items)
    }

    fn hash(&self) -> B256 {
        keccak256(self.dice.below(u64::MAX).to_be_bytes())
    }

    fn settings(&self) -> Option<&Settings> {
        self.state.settings.as_ref()
    }

    fn account(&self) -> Address {
        self.operator.keys.wallet.address()
    }

    fn leads(&self) -> bool {
        self.state.leader == self.node
    }

    fn is_ally(&self, member: &Member) -> bool {
        self.allies.iter().any(|ally| ally.keys.wallet.address() == member.operator())
    }

    fn ally(&self) -> Option<NodeId> {
        self.pick(self.state.members.iter().filter(|(_, member)| self.is_ally(member))).map(|(node, _)| *node)
    }

    fn victim(&self) -> Option<(NodeId, &Member)> {
        let honest = self.state.members.iter().filter(|(_, member)| !self.is_ally(member));
        self.pick(honest).map(|(node, member)| (*node, member))
    }

    /// Returns the latest join request that an honest operator has signed, preferring a URL update if there is one.
    fn replayed_join(&self) -> Option<SignedJoin> {
        let moved =
            self.state.members.iter().find(|(node, member)| member.join.join.issuer == **node && !self.is_ally(member));
        Some(moved.map(|(_, member)| member).or_else(|| Some(self.victim()?.1))?.join.clone())
    }

    fn any_task(&self) -> Option<&Task> {
        self.pick(self.state.tasks.values().rev().take(4))
    }

    /// A task that this member may end, as its aggregator or as the leader.
    fn own_task(&self) -> Option<&Task> {
        self.pick(self.state.unsettled_tasks().filter(|task| task.aggregator == self.node || self.leads()))
    }

    fn head(&self) -> Header {
        *self.cluster.chain.heads().borrow()
    }

    fn far_block(&self) -> Option<BlockRef> {
        Some(BlockRef { number: self.head().block.number + 1000, hash: self.hash() })
    }

    fn outcome(&self, task: &Task) -> Outcome {
        match (self.dice.below(3), task.intents.last()) {
            (0, _) if self.leads() => Outcome::Expired,
            (0 | 1, Some(intent)) => Outcome::Finalized { tx: intent.tx, block: self.head().block },
            _ => Outcome::Failed { reason: INVENTED.to_owned() },
        }
    }

    /// Returns a sender account and a nonce. They usually belong to an honest operator, so that the victim treats the transaction as its
    /// own.
    fn account_and_nonce(&self) -> Option<(Address, u64)> {
        let sender = if self.dice.once_in(4) { self.account() } else { self.victim()?.1.operator() };
        let mined = self.record.nonces.get(&sender).copied().unwrap_or_default();
        Some((sender, (mined + self.pick([0, 1, 2, 31, 41, 51, 61, 71])?).saturating_sub(1)))
    }

    fn transaction(&self) -> B256 {
        let mined = self.pick(&self.record.questions).map(|question| question.event.tx);
        mined.filter(|_| self.dice.once_in(4)).unwrap_or_else(|| self.hash())
    }
}

fn bootstrap(view: &View<'_>) -> Option<Command> {
    let cluster = view.state.cluster.as_ref()?;
    Some(Command::Bootstrap(Box::new(Bootstrap {
        service: cluster.service.clone(),
        epoch: cluster.epoch,
        settings: view.settings()?.clone(),
        join: view.state.members.get(&view.node)?.join.clone(),
        bundle_digest: view.hash(),
        start_block: 0,
        queue: view.state.queue.clone(),
        publication: None,
        publisher_threshold: None,
    })))
}

/// Tries to drop an open question: closes it, moves the queue's cursor past it, or defers it. It may also defer a fabricated question.
fn update_queue(view: &View<'_>) -> Option<Command> {
    let change =
        if view.cluster.attack?.forgery == Forgery::Index { close_as_answered(view) } else { any_change(view) }?;
    let update = QueueUpdate { releases: view.state.queue.releases, changes: vec![change] };
    Some(Command::UpdateQueue { update, approvals: Vec::new() })
}

const fn has_replaced_another(task: &Task) -> bool {
    task.first_created_at != task.created_at
}

/// Finds a task that has replaced an earlier task. First moves the queue's cursor past its question, then closes that question as answered.
fn close_as_answered(view: &View<'_>) -> Option<QueueChange> {
    let task = view.state.live_tasks().find(|task| view.leads() && has_replaced_another(task))?;
    let id = task.question_id()?;
    Some(match view.state.queue.has_passed(&id) {
        true => decline(view, id, Closing::Answered, task.spec.reference_time),
        false => QueueChange::Advance(Position { log_index: id.position.log_index + 1, ..id.position }),
    })
}

fn decline(view: &View<'_>, id: QuestionId, why: Closing, time: u64) -> QueueChange {
    QueueChange::Decline { activations: view.state.activations, id, why, time, reason: INVENTED.to_owned() }
}

fn any_change(view: &View<'_>) -> Option<QueueChange> {
    let question = view.pick(view.record.unanswered()).filter(|_| view.leads())?;
    let id = QuestionId::of_event(&question.event);
    let defer = |id| QueueChange::Defer { id, time: question.time, reason: INVENTED.to_owned() };
    let beyond = Position::start_of(id.position.block + 1);
    Some(match view.dice.below(11) {
        0 | 1 => QueueChange::Advance(beyond),
        2 => defer(id),
        3 => defer(QuestionId { tx: view.hash(), ..id }),
        6 => QueueChange::Sweep { activations: view.state.activations, to: beyond },
        7 => QueueChange::Floor(beyond),
        8 | 9 => decline(view, id, view.pick([Closing::Answered, Closing::Rejected])?, question.time),
        10 => QueueChange::CloseRetry { task: view.any_task()?.id(), why: Closing::Deadline },
        _ => QueueChange::Close {
            id,
            why: view.pick([
                Closing::Answered,
                Closing::Gone,
                Closing::Rejected,
                Closing::Deadline,
                Closing::Overflow,
            ])?,
        },
    })
}

/// Claims the public URL of an honest member.
fn change_urls(view: &View<'_>) -> Option<Command> {
    let http_url = view.victim()?.1.join.join.http_url.clone();
    let join = Join { http_url, ..view.state.members.get(&view.node)?.join.join.clone() };
    let signature = view.operator.keys.wallet.sign_hash(join.signing_hash()).ok()?;
    Some(Command::ChangeUrls { join: Box::new(SignedJoin { join, signature }) })
}

/// Gives this member nearly all the stake.
fn operator_set(view: &View<'_>) -> Option<Command> {
    let mut set = view.record.operators.clone().filter(|_| view.leads())?;
    let more = Stake::from(1_000_000_000 + u128::from(view.dice.below(4)));
    let own = set.operators.iter_mut().find(|record| record.address == view.account())?.stakes.first_mut()?;
    *own = own.checked_add(more)?;
    let total = &mut set.quorums.first_mut()?.total_stake;
    *total = total.checked_add(more)?;
    set.digest = set.compute_digest();
    Some(Command::OperatorSet(Box::new(set)))
}

fn plan_task(view: &View<'_>) -> Option<Command> {
    let number = view.dice.below(1 << 40);
    let is_scripted = view.cluster.attack.is_some_and(|attack| attack.is_scripted);
    let cause = match view.pick(view.record.unanswered()).filter(|_| view.dice.once_in(3) || is_scripted) {
        Some(question) => {
            let trigger = Trigger::Event(question.event.clone());
            Cause { id: question.trigger(view.cluster), trigger, block: question.event.block }
        }
        None if is_scripted => return None,
        None => {
            let trigger = Trigger::Request(number.to_be_bytes().into());
            Cause { id: TriggerId::Request { key: number.to_string() }, trigger, block: view.head().block }
        }
    };
    let (sender, nonce) = view.account_and_nonce().filter(|_| view.leads() && view.state.plans.len() < 4)?;
    Some(Command::PlanTask(Box::new(PlanTask { cause, sender, nonce, tx: view.transaction() })))
}

/// Builds the task for a real question, then falsifies some of its fields.
fn create_task(view: &View<'_>) -> Option<Command> {
    let state = view.state;
    let dice = view.dice;
    let settings = view.settings().filter(|_| view.leads())?;
    let unused =
        view.record.unanswered().find(|question| state.intake(&QuestionId::of_event(&question.event)) != Intake::Taken);
    let forgery = view.cluster.attack.map_or(Forgery::Random, |attack| attack.forgery);
    let moves_events = forgery == Forgery::Position;
    let question = if moves_events {
        unused?
    } else {
        unused.filter(|_| !dice.once_in(3)).or_else(|| view.pick(view.record.questions.iter().rev().take(3)))?
    };
    let mut request = question.request.clone();
    let mut trigger = question.trigger(view.cluster);
    let is_cluster_numbered = view.cluster.attack.is_some_and(|attack| attack.style == Style::ClusterNumbered);
    let mut spec = TaskSpec {
        index: if is_cluster_numbered { state.free_index(0) } else { request.index },
        request: Bytes::new(),
        keys_expected: 1,
        quorums: settings.quorums.clone(),
        set_digest: view.record.operators.as_ref()?.digest,
        reference_block: question.event.block,
        reference_time: question.time,
        table_time: None,
        bundle_digest: state.bundle,
    };
    let mut submits = true;
    // A task with this index inherits the transaction intents of an answered task.
    let answered = || Some(view.pick(state.tasks.values().filter(|task| !task.intents.is_empty()))?.spec.index);
    if forgery == Forgery::Index {
        if state.live_tasks().any(has_replaced_another) {
            return None;
        }
        spec.index = answered().unwrap_or(spec.index);
    }
    // The same event at a later position would count as another question.
    if question.source_block.is_some() && (moves_events || dice.once_in(3)) {
        let head = view.head();
        if moves_events && head.block.number <= question.event.block.number {
            return None;
        }
        spec.reference_block = head.block;
        spec.reference_time = head.timestamp;
        if let TriggerId::Event { block_hash, .. } = &mut trigger {
            *block_hash = head.block.hash;
        }
    }
    for _ in 0..if forgery == Forgery::Random { dice.below(3) } else { 0 } {
        match (dice.below(17), &mut trigger) {
            (0..4, _) => {
                // A forged trigger is only useful with a forged request. The request uses the index of an open question, or of a future
                // one.
                let ahead = u32::try_from(dice.below(2)).ok()?;
                request = Request { index: request.index + ahead, number: dice.below(1 << 40), ..request };
                spec.index = spec.index.saturating_add(ahead);
                trigger = match dice.below(2) {
                    0 => TriggerId::Request { key: request.number.to_string() },
                    _ => TriggerId::Timer { name: "tick".to_owned(), start: question.time * 1000 + dice.below(1000) },
                };
            }
            (4..7, TriggerId::Event { block_hash, .. }) => *block_hash = view.hash(),
            (7, TriggerId::Event { log_index, .. }) => *log_index += 1,
            (8, _) => request.number += 1,
            (9, _) => {
                spec.index = view.pick([0, spec.index.saturating_add(1), spec.index.saturating_add(1000), u32::MAX])?
            }
            (10, _) => submits = false,
            (11, _) => spec.set_digest = state.latest_set?,
            (12, _) => spec.quorums.thresholds = vec![100],
            (13..16, _) => spec.index = answered()?,
            _ => {
                spec.reference_block = view.far_block()?;
                if let TriggerId::Event { block_hash, .. } = &mut trigger {
                    *block_hash = spec.reference_block.hash;
                }
            }
        }
    }
    spec.request = request.abi_encode().into();
    if !state.sets.contains_key(&spec.set_digest) {
        return Some(Command::OperatorSet(Box::new(view.record.operators.clone()?)));
    }
    let batch_size = match view.cluster.batch {
        None => 0,
        Some(_) if forgery == Forgery::BatchSize => MAX_BATCH_SIZE,
        Some(batch) if dice.once_in(4) => {
            view.pick([0, 1, batch.size - 1, batch.size + 1, MAX_BATCH_SIZE, u32::MAX])?
        }
        Some(batch) => batch.size,
    };
    let is_contested = state.contested_task(spec.index, &trigger).is_some();
    let create = CreateTask { trigger, spec, submits };
    Some(if is_contested {
        Command::ReplaceTask { create: Box::new(create), batch_size, approvals: Vec::new() }
    } else {
        Command::creating(create, batch_size)
    })
}

/// Replaces a question's task: needlessly, without its certificates, or with a false field.
fn attempt(view: &View<'_>) -> Option<Command> {
    let state = view.state;
    let open = state.tasks.values().filter(|task| task.is_live() || state.queue.waiting_for(task).is_some());
    let task = view.pick(open).or_else(|| view.any_task()).filter(|_| view.leads())?;
    let mut spec = TaskSpec { bundle_digest: state.bundle, ..task.spec.clone() };
    let mut submits = task.submits;
    match view.dice.below(10) {
        0 => spec.index = state.free_index(0),
        1 => spec.request = view.any_task()?.spec.request.clone(),
        2 => spec.bundle_digest = *view.pick(&state.former_bundles)?,
        3 => spec.set_digest = state.latest_set?,
        4 => spec.quorums.thresholds = vec![100],
        5 => spec.table_time = Some(1),
        6 => submits = !submits,
        _ => {}
    }
    let attempt = Attempt {
        previous: task.created_at,
        activations: state.activations,
        create: CreateTask { trigger: task.trigger.clone(), spec, submits },
        batch_size: task.batch_size,
        keeps_certificates: view.dice.once_in(2),
    };
    Some(Command::Attempt { attempt: Box::new(attempt), approvals: Vec::new() })
}

/// Certifies a task with the responses received so far, with another task's signatures, or with only the adversary's signatures. It
/// also tampers with half of the ECDSA certificates.
fn certificate(view: &View<'_>) -> Option<Command> {
    let is_wanted = |task: &&Task| task.aggregator == view.node && task.certificates.is_empty();
    let task = view.pick(view.state.live_tasks().filter(is_wanted))?;
    let index = task.spec.index;
    let set = view.state.sets.get(&task.spec.set_digest)?;
    let invented: Bytes = Response { question: index, task: index, value: view.hash() }.abi_encode().into();
    let collected = view.loot.certificates.values().rfind(|known| known.task == index).cloned();
    let certificate = match view.dice.below(6) {
        0 => Certificate { task: index, ..view.pick(view.loot.certificates.values())?.clone() },
        1 => Certificate { payload: if view.dice.once_in(2) { invented } else { Bytes::new() }, ..collected? },
        2 => {
            let digest = view.cluster.signed_digest(keccak256(&invented));
            let signatures =
                view.allies.iter().filter_map(|ally| Some((set.position(ally.id())?, ally.keys.bls.sign(digest))));
            let (signers, signature) = view.cluster.combine(set, signatures.collect());
            Certificate { task: index, key: questions::key().ok()?, payload: invented, digest, signers, signature }
        }
        _ => collected?,
    };
    // Check the scheme first: an extra draw would change the runs of BLS seeds.
    let tampers = view.cluster.settings.scheme() == Scheme::Ecdsa && view.dice.once_in(2);
    let certificate = if tampers { ecdsa::tamper(certificate, set, view.operator, view.dice)? } else { certificate };
    Some(Command::Certificate { assignment_epoch: task.assignment_epoch, certificate: Box::new(certificate) })
}

/// Records the intent for a transaction that is never sent.
fn intent(view: &View<'_>) -> Option<Command> {
    let is_wanted = |task: &&Task| task.aggregator == view.node && !task.certificates.is_empty();
    let task = view.pick(view.state.unsettled_tasks().filter(is_wanted))?;
    let assignment_epoch = task.assignment_epoch;
    let earlier = task.intents.last().filter(|intent| intent.assignment_epoch == assignment_epoch);
    let (sender, nonce) = earlier.map(|intent| (intent.sender, intent.nonce)).or_else(|| view.account_and_nonce())?;
    let task = task.spec.index;
    let calldata_hash = view.hash();
    let tx = view.transaction();
    Some(Command::Intent(Intent { task, assignment_epoch, sender, nonce, calldata_hash, tx }))
}

/// Like [`intent`], for several tasks. The list may include tasks without a certificate, or end with an invalid entry.
fn intents(view: &View<'_>) -> Option<Command> {
    let Command::Intent(Intent { sender, nonce, calldata_hash, tx, .. }) = intent(view)? else { return None };
    let is_listed =
        |task: &&Task| task.aggregator == view.node && (!task.certificates.is_empty() || view.dice.once_in(4));
    let listed = view.state.unsettled_tasks().filter(is_listed);
    let tasks = listed.map(|task| (task.spec.index, task.assignment_epoch)).collect();
    let intents = Intents { tasks, sender, nonce, calldata_hash, tx };
    let kind = view.dice.below(batches::INVALID_LIST_KINDS);
    Some(Command::Intents(if view.dice.once_in(2) { batches::invalidate(intents, kind) } else { intents }))
}
