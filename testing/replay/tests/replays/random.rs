//! Random logs with every command, most of them accepted. Some are damaged.

mod version_4;

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256, Bytes, hex};
use eigenshift_aggregation::operators::assemble;
use eigenshift_ledger::command::{
    Cause, Claim, ComplaintKind, HealthIssue, PlanTask, ProposeBundle, Publication, Shadow, activation_hash,
    shadow_hash,
};
use eigenshift_ledger::settings::{Expiry, Mode, Order, Policy};
use eigenshift_ledger::{Command, LedgerEntry, Payload, Reply, Settings, SignedCommand, TriggerId};
use eigenshift_testing::ledger::{CLUSTER, EPOCH, Sim, block, digest, ecdsa_registries, key, service, sign_hash};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{CommandId, NodeId, Outcome, Stake, TaskIndex, frame};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

/// Text that the ledger signs before a command (`SignedCommand::signed_bytes`).
const DOMAIN: &str = "eigenshift command v1";

const BUNDLES: [u8; 3] = [0xb0, 0xb1, 0xb2];

pub struct Log {
    sim: Sim,
    dice: StdRng,
    /// The highest ledger version to which the log may upgrade.
    newest_version: u32,
    /// The commands that were accepted.
    pub accepted: BTreeSet<&'static str>,
    /// The rules of ledger version 3 that decided a command.
    pub rules_of_version_3: BTreeSet<&'static str>,
}

fn triggers(sim: &Sim, task: TaskIndex, kind: u8) -> TriggerId {
    match kind {
        0 => TriggerId::Timer { name: "hourly".into(), start: u64::from(task) * 10 },
        1 => TriggerId::Event {
            chain_id: service().chain_id,
            block_hash: B256::left_padding_from(&(sim.index / 8).to_be_bytes()),
            tx: B256::repeat_byte(2),
            log_index: task,
        },
        _ => TriggerId::Request { key: format!("task-{task}") },
    }
}

impl Log {
    /// Makes a log of this length. Equal seeds give equal logs.
    pub fn new(seed: u64, steps: usize, newest_version: u32) -> Self {
        let mut dice = StdRng::seed_from_u64(seed);
        let publishers = vec![Sim::empty().operators[3].address()];
        let sim = Sim::from_version_2(|settings| {
            settings.publishers = publishers;
            // The other logs reach that version by upgrades, if at all.
            if newest_version >= 4 && dice.random_ratio(3, 4) {
                settings.ledger_version = newest_version;
            }
            if dice.random() {
                settings.rotation.mode = Mode::Assignment;
                settings.max_open_tasks = 8;
            } else if dice.random_ratio(1, 3) {
                settings.rotation.order = Order::Plugin;
            }
            settings.rotation.policy =
                *[Policy::AfterTask, Policy::Every(2), Policy::Sticky].choose(&mut dice).unwrap();
        });
        let mut log =
            Self { sim, dice, newest_version, accepted: BTreeSet::new(), rules_of_version_3: BTreeSet::new() };
        (0..steps).for_each(|_| log.step());
        log
    }

    /// The log as `replay` reads it.
    pub fn text(&self) -> String {
        let line = |entry: &LedgerEntry| {
            let (kind, content) = match &entry.payload {
                Payload::Blank => ("blank", "-".to_owned()),
                Payload::Command(bytes) => ("command", hex::encode(bytes)),
                Payload::Voters(voters) => {
                    ("voters", voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
                }
            };
            format!("{} {} {} {kind} {content}\n", entry.index, entry.term, entry.leader)
        };
        self.sim.log.iter().map(line).collect()
    }

    fn once_in(&mut self, times: u32) -> bool {
        self.dice.random_ratio(1, times)
    }

    fn hash(&mut self) -> B256 {
        B256::from(self.dice.random::<[u8; 32]>())
    }

    fn operator(&mut self) -> usize {
        self.dice.random_range(0..4)
    }

    fn node(&mut self) -> NodeId {
        let operator = self.operator();
        self.sim.operators[operator].node
    }

    fn bundle(&mut self) -> B256 {
        B256::repeat_byte(*BUNDLES.choose(&mut self.dice).unwrap())
    }

    /// A task that probably exists.
    fn task(&mut self) -> TaskIndex {
        let known: Vec<TaskIndex> = self.sim.state().tasks.keys().copied().collect();
        let live: Vec<TaskIndex> = self.sim.state().unsettled.iter().copied().collect();
        let among = if self.once_in(4) { known } else { live };
        among.choose(&mut self.dice).copied().unwrap_or(0)
    }

    /// Adds an entry that is a change of leader or voters, or a command.
    fn step(&mut self) {
        let leader = self.sim.leader;
        // A leader that has left, or has joined again, is replaced.
        let leads = self.sim.operators.iter().any(|operator| operator.node == leader);
        match self.dice.random_range(0..40) {
            _ if !leads => {
                let operator = self.operator();
                self.sim.elect(operator);
            }
            0 => {
                let operator = self.operator();
                self.sim.elect(operator);
            }
            1 => {
                let all = self.sim.operators.iter().map(|operator| operator.node);
                let mut voters: BTreeSet<NodeId> =
                    all.filter(|node| self.sim.state().members.contains_key(node)).collect();
                if voters.len() == 4 && self.dice.random() {
                    voters.pop_last();
                }
                // With fewer voters, one false digest could halt the ledger.
                if voters.len() >= 3 {
                    self.sim.append(Payload::Voters(voters));
                }
            }
            _ => {
                let before = self.settings_now();
                let is_new = before.ledger_version >= 4 && self.once_in(3);
                let new = if is_new { self.command_of_version_4() } else { None };
                let (kind, author, command) = new.unwrap_or_else(|| self.command());
                let reply =
                    if self.once_in(8) { self.log_damaged(author, &command) } else { self.log(author, &command) };
                if matches!(reply, Reply::Accepted(_)) {
                    self.accepted.insert(kind);
                }
                if before.ledger_version >= 3 {
                    self.note_rules_of_version_3(&before, &reply);
                }
            }
        }
    }

    fn settings_now(&self) -> Settings {
        self.sim.state().settings.clone().unwrap()
    }

    fn note_rules_of_version_3(&mut self, before: &Settings, reply: &Reply) {
        if self.settings_now().registry != before.registry {
            self.rules_of_version_3.insert("the registry can change");
        }
        if format!("{reply:?}").contains("the ledger version cannot go back") {
            self.rules_of_version_3.insert("the version cannot go back");
        }
    }

    fn log(&mut self, author: usize, command: &Command) -> Reply {
        let reply = self.sim.log_as(author, command);
        if let (Command::AddOperator { join, .. }, Reply::Accepted(_)) = (command, &reply) {
            let joined = self.sim.operators.iter().position(|operator| operator.address() == join.join.operator);
            self.sim.operators[joined.unwrap()].node = NodeId(self.sim.index);
        }
        reply
    }

    /// Logs a command whose bytes are changed: before its author signs it, so that the ledger looks at it, or after that.
    fn log_damaged(&mut self, author: usize, command: &Command) -> Reply {
        let mut body = frame::canonical(command);
        if self.once_in(4) {
            body.truncate(self.dice.random_range(0..body.len()));
        } else {
            for _ in 0..self.dice.random_range(1..4) {
                let at = self.dice.random_range(0..body.len());
                body[at] = if self.dice.random() { self.dice.random() } else { body[at].wrapping_add(1) };
            }
        }
        self.sim.next_id += 1;
        let id = CommandId(self.sim.next_id);
        let body = Bytes::from(body);
        let node = self.sim.operators[author].node;
        let signer = &self.sim.operators[author].key;
        let signature = signer.sign(&frame::canonical(&(DOMAIN, CLUSTER, EPOCH, node, id, &body)));
        let mut bytes = SignedCommand { author: node, id, body, signature }.encode();
        if self.once_in(8) {
            let at = self.dice.random_range(0..bytes.len());
            bytes[at] ^= 1;
        }
        self.sim.append(Payload::Command(bytes.into()))
    }

    /// Returns a command with its name and an author that may probably log it.
    fn command(&mut self) -> (&'static str, usize, Command) {
        let leader = self.sim.leader_operator();
        let anyone = self.operator();
        let task = self.task();
        let node = self.node();
        let bundle = self.bundle();
        let aggregator = self.sim.state().tasks.get(&task).map(|task| task.aggregator);
        let aggregator = self.sim.operators.iter().position(|operator| Some(operator.node) == aggregator);
        let aggregator = aggregator.unwrap_or(leader);
        let sequence = self.sim.state().activations;
        let (name, author, command) = match self.dice.random_range(0..48) {
            0..5 => ("CreateTask", leader, self.create()),
            5..10 => {
                let signers: &[usize] = if self.once_in(6) { &[0, 1] } else { &[0, 1, 2] };
                let answer = if self.once_in(6) { 2 } else { 1 };
                ("Certificate", aggregator, self.sim.certify(task, "k", signers, answer))
            }
            10..12 => ("Intent", aggregator, self.sim.intent(task, 5, self.dice.random_range(0..4))),
            12..16 => {
                let ends = [
                    Outcome::Finalized { tx: B256::repeat_byte(self.dice.random_range(0..4)), block: block(9) },
                    Outcome::Done,
                    Outcome::Expired,
                    Outcome::Failed { reason: "because".into() },
                ];
                let outcome = ends.choose(&mut self.dice).unwrap().clone();
                ("Close", aggregator, Command::Close { task, outcome, at: None })
            }
            16 => {
                let epoch = self.sim.state().tasks.get(&task).map_or(1, |task| task.assignment_epoch + 1);
                let idle = !self.once_in(3);
                ("Assign", leader, Command::Assign { task, aggregator: node, assignment_epoch: epoch, idle })
            }
            17..19 => {
                let challenge = self.hash();
                let join = self.sim.join(anyone, challenge);
                ("AddOperator", leader, self.sim.add(join))
            }
            19 => {
                let challenge = self.hash();
                let join = Box::new(self.sim.join(anyone, challenge));
                ("ChangeUrls", anyone, Command::ChangeUrls { join })
            }
            20 if self.once_in(3) => ("RemoveOperator", leader, self.sim.remove(anyone)),
            20 | 21 => ("ClusterSettings", anyone, self.settings()),
            22 => ("OperatorSet", leader, self.operator_set()),
            23..25 => ("PlanTask", leader, self.plan()),
            25 => {
                let trigger =
                    self.sim.state().plans.keys().next().cloned().unwrap_or_else(|| triggers(&self.sim, 0, 0));
                let approvals =
                    if self.dice.random() { self.sim.approvals(Claim::Mined(&trigger)) } else { Vec::new() };
                ("ClosePlan", leader, Command::ClosePlan { trigger, approvals })
            }
            26 => ("FreeTimers", leader, Command::FreeTimers { after: self.dice.random_range(0..10_000) }),
            27..29 => ("ProposeBundle", anyone, self.proposal(bundle)),
            29..31 => ("BundleReady", anyone, Command::BundleReady { digest: bundle }),
            31 => ("BundleRefused", anyone, Command::BundleRefused { digest: bundle, why: "fuel".into() }),
            32..34 => {
                let approvals = self.sim.approvals(Claim::Activation { digest: bundle, sequence });
                ("Activate", leader, Command::Activate { digest: bundle, approvals })
            }
            34 => ("NoAnswer", anyone, Command::NoAnswer { task, reason: "trap".into() }),
            35 => {
                let digest = digest(self.dice.random_range(1..4));
                ("Disagreement", anyone, Command::Disagreement { task, key: key("k"), digest })
            }
            36 => ("Down", leader, Command::Down { node }),
            37 => ("Up", leader, Command::Up { node }),
            38 => {
                let issues =
                    [HealthIssue::Stopping, HealthIssue::ChainSilent, HealthIssue::NoFunds, HealthIssue::Unreachable];
                let obstacle = issues.choose(&mut self.dice).copied().filter(|_| self.dice.random());
                ("Fitness", anyone, Command::Fitness { node, obstacle })
            }
            39 => {
                let seed = self.sim.state().rotation.undecided.unwrap_or_default();
                ("Turn", leader, Command::Turn { seed, operator: self.sim.operators[anyone].bls.operator_id() })
            }
            40 => ("Rotate", leader, Command::Rotate),
            41 => {
                let kinds = [ComplaintKind::Withholding, ComplaintKind::OperatorSet, ComplaintKind::Receipt];
                let kind = *kinds.choose(&mut self.dice).unwrap();
                let command =
                    Command::Complaint { term: self.sim.term, kind, task: Some(task), evidence: "seen".into() };
                ("Complaint", anyone, command)
            }
            42 => {
                let (index, right) = self.sim.state().checkpoint;
                let digest = if self.dice.random() { right } else { self.hash() };
                ("StateDigest", anyone, Command::StateDigest { index, digest })
            }
            43 if self.newest_version < 4 => ("ECDSA", leader, self.with_ecdsa()),
            // Releases before ledger version 4 know no batches.
            44 => ("Intents", aggregator, self.sim.intents(&[task], 5, self.dice.random_range(0..4))),
            45 => ("CreateBatchedTask", leader, self.create_batched()),
            46 => ("ReplaceTask", leader, self.replace_task()),
            _ => ("Bootstrap", leader, self.sim.bootstrap(self.settings_now())),
        };
        (name, if self.once_in(10) { anyone } else { author }, command)
    }

    fn create(&mut self) -> Command {
        let free = self.sim.state().free_index(0);
        let index = if self.once_in(8) { self.dice.random_range(0..free + 2) } else { free };
        let mut command = self.sim.create(index, self.dice.random());
        if let Command::CreateTask(create) = &mut command {
            create.trigger = triggers(&self.sim, index, self.dice.random_range(0..3));
            create.spec.bundle_digest = self.sim.state().bundle;
            create.spec.set_digest = self.sim.state().latest_set.unwrap();
        }
        command
    }

    fn replace_task(&mut self) -> Command {
        match self.create() {
            Command::CreateTask(create) => Command::ReplaceTask { create, batch_size: 0, approvals: Vec::new() },
            other => other,
        }
    }

    fn create_batched(&mut self) -> Command {
        match self.create() {
            Command::CreateTask(create) => Command::CreateBatchedTask { create, batch_size: 16 },
            other => other,
        }
    }

    fn plan(&mut self) -> Command {
        let index = self.sim.state().free_index(0);
        Command::PlanTask(Box::new(PlanTask {
            cause: Cause {
                id: triggers(&self.sim, index, self.dice.random_range(0..3)),
                trigger: Trigger::Request(Bytes::from_static(b"create")),
                block: block(5),
            },
            sender: Address::repeat_byte(5),
            nonce: 6,
            tx: self.hash(),
        }))
    }

    fn proposal(&mut self, digest: B256) -> Command {
        let sequence = self.sim.state().activations;
        let shadow = Some(Shadow { tasks: 10, differences: 1 }).filter(|_| self.dice.random());
        let hash = match shadow {
            Some(shadow) => shadow_hash(&service(), digest, sequence, shadow),
            None => activation_hash(&service(), digest, sequence),
        };
        let publisher = if self.once_in(8) { 0 } else { 3 };
        let signature = sign_hash(&self.sim.operators[publisher].account, hash);
        let publication = Publication { sequence, shadow, signature };
        Command::ProposeBundle(Box::new(ProposeBundle {
            digest,
            component_bytes: 1000,
            manifest_bytes: 100,
            publication,
        }))
    }

    /// Other settings, of a ledger version that the log may have.
    fn settings(&mut self) -> Command {
        let mut settings = self.settings_now();
        let cases = if self.newest_version >= 3 { 11 } else { 6 };
        match self.dice.random_range(0..cases) {
            0 => settings.quorums.thresholds = vec![self.dice.random_range(40..102)],
            1 => settings.expiry = Expiry::Ms(self.dice.random_range(0..3)),
            2 => settings.retention = self.dice.random_range(4..20),
            3 => settings.registry = Address::repeat_byte(8).into(),
            4 => settings.max_open_tasks = self.dice.random_range(0..9),
            5 => settings.trial.disagreements = self.dice.random_range(0..4),
            6..8 => settings.registry = Address::repeat_byte(self.dice.random_range(1..8)).into(),
            // An upgrade, or an attempt to go back.
            _ if settings.ledger_version < self.newest_version => settings.ledger_version += 1,
            _ => settings.ledger_version -= 1,
        }
        self.replace(settings)
    }

    /// A command with an ECDSA registry or ECDSA keys. Releases before ledger version 4 know neither, so it is never accepted.
    fn with_ecdsa(&mut self) -> Command {
        let mut settings = self.settings_now();
        settings.registry = *ecdsa_registries().choose(&mut self.dice).unwrap();
        if self.dice.random() {
            settings.ledger_version = 4;
        }
        match self.dice.random_range(0..3) {
            0 => self.replace(settings),
            1 => self.sim.bootstrap(settings),
            _ => Command::OperatorSet(Box::new(self.sim.ecdsa_set(block(self.sim.index)))),
        }
    }

    fn replace(&mut self, settings: Settings) -> Command {
        let revision = self.sim.state().settings_revision + u64::from(!self.once_in(8));
        let approvals = self.sim.approvals(Claim::Settings { revision, digest: settings.digest() });
        Command::ClusterSettings { settings: Box::new(settings), revision, approvals }
    }

    /// Other stakes of the same operators. The next tasks use them.
    fn operator_set(&mut self) -> Command {
        let mut records = self.sim.set.operators.clone();
        let changed = self.operator();
        records[changed].stakes = vec![Stake::from(self.dice.random_range(90_u128..110))];
        let set = assemble(block(self.sim.index), &[0], records).unwrap();
        let command = Command::OperatorSet(Box::new(set.clone()));
        self.sim.set = set;
        command
    }
}
