//! A cluster of four operators. There is no Raft here: the test itself appends the entries to the cluster's log.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256, Bytes, keccak256};
use eigenshift_aggregation::operators::assemble;
use eigenshift_bls::bn254::{G1, SecretKey};
use eigenshift_bls::{ContractKey, ecdsa};
use eigenshift_ledger::command::{Bootstrap, Claim, CreateTask, Intent, Intents};
use eigenshift_ledger::settings::{Mode, Settings};
use eigenshift_ledger::{Command, LedgerEntry, Machine, Payload, Reply, SignedCommand, State, TriggerId};
use eigenshift_types::{
    Bitmap, BlockRef, Certificate, ClusterId, CommandId, Epoch, Join, NodeId, NodeKey, NodeSignature, OperatorRecord,
    OperatorSet, Registry, ResponseKey, Service, SignedJoin, Stake, StakeRegistry, TableRegistry, TaskIndex, TaskSpec,
};
use k256::ecdsa::SigningKey;

pub struct Operator {
    pub node: NodeId,
    pub key: NodeKey,
    pub bls: SecretKey,
    pub account: SigningKey,
}

impl Operator {
    pub fn address(&self) -> Address {
        Address::from_public_key(self.account.verifying_key())
    }

    /// The operator's signing key in an ECDSA cluster.
    pub fn ecdsa(&self) -> ecdsa::SecretKey {
        ecdsa::SecretKey::from_bytes(&keccak256(self.address()).0).unwrap()
    }
}

pub struct Sim {
    pub epoch: Epoch,
    pub machine: Machine,
    pub operators: Vec<Operator>,
    pub set: OperatorSet,
    /// Index of the log's newest entry.
    pub index: u64,
    pub term: u64,
    pub leader: NodeId,
    pub next_id: u64,
    pub log: Vec<LedgerEntry>,
}

pub fn service() -> Service {
    Service { avs: "test".parse().unwrap(), chain_id: 31_337, service_manager: Address::repeat_byte(7) }
}

pub const CLUSTER: ClusterId = ClusterId(B256::repeat_byte(0xc1));
pub const EPOCH: Epoch = Epoch(0);

pub fn digest(answer: u8) -> B256 {
    B256::repeat_byte(answer)
}

pub fn key(name: &str) -> ResponseKey {
    ResponseKey::new(name.as_bytes().to_vec()).unwrap()
}

pub fn block(number: u64) -> BlockRef {
    BlockRef { number, hash: B256::left_padding_from(&number.to_be_bytes()) }
}

/// One registry of each kind with ECDSA keys.
pub fn ecdsa_registries() -> [Registry; 2] {
    let address = Address::repeat_byte(9);
    [
        Registry::EcdsaOperatorSet(TableRegistry { registry: address, verifier: address, avs: address, id: 0 }),
        Registry::EcdsaStakeRegistry(StakeRegistry { address, block: 1 }),
    ]
}

pub fn sign_hash(account: &SigningKey, hash: B256) -> Bytes {
    let (signature, recovery) = account.sign_prehash_recoverable(hash.as_slice()).unwrap();
    let mut bytes = signature.to_bytes().to_vec();
    bytes.push(27 + recovery.to_byte());
    bytes.into()
}

fn set_mode(settings: &mut Settings, mode: Mode) {
    settings.rotation.mode = mode;
    settings.max_open_tasks = if mode == Mode::Leadership { 1 } else { 8 };
}

impl Sim {
    /// A cluster before its bootstrap.
    pub fn empty() -> Self {
        let mut operators: Vec<Operator> = (1..=4_u8)
            .map(|n| Operator {
                node: NodeId(0),
                key: NodeKey::from_seed(&[n; 32]),
                bls: SecretKey::from_bytes(&[n; 32]).unwrap(),
                account: SigningKey::from_bytes(&[n; 32].into()).unwrap(),
            })
            .collect();
        operators.sort_by_key(|operator| operator.bls.operator_id());
        let record = |operator: &Operator| OperatorRecord {
            id: operator.bls.operator_id(),
            address: operator.address(),
            g1: operator.bls.g1().encode().to_vec().into(),
            g2: operator.bls.g2().encode().to_vec().into(),
            stakes: vec![Stake::from(100)],
            table_index: None,
        };
        let set = assemble(block(5), &[0], operators.iter().map(record).collect()).unwrap();
        Self {
            machine: Machine::default(),
            epoch: EPOCH,
            operators,
            set,
            // The bootstrap node has id 1. Every other node's id is the index of the entry that adds it, so the test's entries start above
            // 1.
            index: 1,
            term: 1,
            leader: NodeId(1),
            next_id: 0,
            log: Vec::new(),
        }
    }

    /// A cluster of four voters. Operator 0 runs node 1 and leads.
    pub fn new(mode: Mode) -> Self {
        Self::with(|settings| set_mode(settings, mode))
    }

    /// Like [`Self::new`], for the ledger's own tests: stored logs replay under the oldest rules.
    pub fn on_version_2(mode: Mode) -> Self {
        Self::from_version_2(|settings| set_mode(settings, mode))
    }

    /// Like [`Self::with`], on version 2 unless `change` names a later one.
    pub fn from_version_2(change: impl FnOnce(&mut Settings)) -> Self {
        Self::with(|settings| {
            settings.ledger_version = 2;
            change(settings);
        })
    }

    pub fn with(change: impl FnOnce(&mut Settings)) -> Self {
        Self::of_epoch(EPOCH, change)
    }

    pub fn of_epoch(epoch: Epoch, change: impl FnOnce(&mut Settings)) -> Self {
        let mut sim = Self { epoch, ..Self::empty() };
        let mut settings = Settings::new(Address::repeat_byte(9));
        settings.retention = 8;
        change(&mut settings);
        if settings.registry.kind().is_ecdsa() {
            sim.set = sim.ecdsa_set(block(5));
        }
        let bootstrap = sim.bootstrap(settings);
        sim.operators[0].node = NodeId(1);
        assert!(matches!(sim.log_as(0, &bootstrap), Reply::Accepted(_)));
        sim.append(Payload::Voters(BTreeSet::from([NodeId(1)])));
        for operator in 1..4 {
            let node = NodeId(sim.index + 1);
            let join = sim.join(operator, B256::repeat_byte(operator as u8));
            assert!(matches!(sim.log_as(0, &sim.add(join)), Reply::Accepted(_)));
            sim.operators[operator].node = node;
        }
        let voters: BTreeSet<NodeId> = sim.operators.iter().map(|operator| operator.node).collect();
        sim.append(Payload::Voters(voters));
        let set = Command::OperatorSet(Box::new(sim.set.clone()));
        assert!(matches!(sim.log_as(0, &set), Reply::Accepted(_)));
        sim
    }

    /// The operators with their ECDSA keys. The set's order differs from that of [`Sim::operators`].
    pub fn ecdsa_set(&self, block: BlockRef) -> OperatorSet {
        let record = |operator: &Operator| {
            let key = ContractKey::Ecdsa(operator.ecdsa().address());
            OperatorRecord {
                id: key.id_in_set(operator.address()),
                address: operator.address(),
                g1: key.encode(),
                g2: Bytes::new(),
                stakes: vec![Stake::from(100)],
                table_index: None,
            }
        };
        assemble(block, &[0], self.operators.iter().map(record).collect()).unwrap()
    }

    pub fn bootstrap(&self, settings: Settings) -> Command {
        let mut join = self.join(0, B256::ZERO);
        join.join.issuer = NodeId(0);
        join.signature = sign_hash(&self.operators[0].account, join.join.signing_hash());
        Command::Bootstrap(Box::new(Bootstrap {
            service: service(),
            epoch: self.epoch,
            settings,
            join,
            bundle_digest: B256::repeat_byte(0xb0),
            queue: Default::default(),
            publication: None,
            publisher_threshold: None,
            start_block: 3,
        }))
    }

    pub fn join(&self, operator: usize, challenge: B256) -> SignedJoin {
        let join = Join {
            service: service(),
            cluster_id: CLUSTER,
            operator: self.operators[operator].address(),
            raft_url: format!("https://127.0.0.1:{}", 7000 + operator),
            http_url: format!("http://127.0.0.1:{}", 8000 + operator),
            node_key: self.operators[operator].key.public(),
            block: block(5),
            issuer: NodeId(1),
            challenge,
        };
        let signature = sign_hash(&self.operators[operator].account, join.signing_hash());
        SignedJoin { join, signature }
    }

    /// Signatures of all voters.
    pub fn approvals(&self, claim: Claim) -> Vec<(NodeId, NodeSignature)> {
        let bytes = claim.approval(CLUSTER, self.epoch);
        let voters = self.operators.iter().filter(|operator| self.state().voters.contains(&operator.node));
        voters.map(|operator| (operator.node, operator.key.sign(&bytes))).collect()
    }

    pub fn add(&self, join: SignedJoin) -> Command {
        let approvals = self.approvals(Claim::Join(&join));
        Command::AddOperator { join: Box::new(join), approvals }
    }

    pub fn remove(&self, operator: usize) -> Command {
        let node = self.operators[operator].node;
        let approvals = self.approvals(Claim::Removal(node));
        Command::RemoveOperator { node, reason: "gone".into(), approvals }
    }

    pub fn state(&self) -> &State {
        self.machine.state()
    }

    pub fn append(&mut self, payload: Payload) -> Reply {
        self.index += 1;
        let entry = LedgerEntry { index: self.index, term: self.term, leader: self.leader, payload };
        self.log.push(entry.clone());
        self.machine.apply(&[entry]).pop().unwrap()
    }

    pub fn signed(&mut self, operator: usize, command: &Command) -> SignedCommand {
        self.next_id += 1;
        let author = &self.operators[operator];
        SignedCommand::new(&author.key, CLUSTER, self.epoch, author.node, CommandId(self.next_id), command)
    }

    /// Appends and applies a command that an operator's node has signed.
    pub fn log_as(&mut self, operator: usize, command: &Command) -> Reply {
        let signed = self.signed(operator, command);
        self.append(Payload::Command(signed.encode().into()))
    }

    /// Makes an operator's node the leader.
    pub fn elect(&mut self, operator: usize) {
        self.term += 1;
        self.leader = self.operators[operator].node;
        self.append(Payload::Blank);
    }

    pub fn leader_operator(&self) -> usize {
        self.operators.iter().position(|operator| operator.node == self.leader).unwrap()
    }

    pub fn spec(&self, index: TaskIndex) -> TaskSpec {
        TaskSpec {
            index,
            request: Bytes::from_static(b"request"),
            keys_expected: 1,
            quorums: self.state().settings.as_ref().unwrap().quorums.clone(),
            set_digest: self.set.digest,
            reference_block: block(10 + u64::from(index)),
            reference_time: 1_000,
            table_time: None,
            bundle_digest: B256::repeat_byte(0xb0),
        }
    }

    /// Returns the command that creates a task. With `submits`, the result is submitted on chain.
    pub fn create(&self, index: TaskIndex, submits: bool) -> Command {
        let trigger = TriggerId::Request { key: format!("task-{index}") };
        Command::CreateTask(Box::new(CreateTask { trigger, spec: self.spec(index), submits }))
    }

    /// Returns the command that creates a task whose result may share a transaction with others.
    pub fn create_batched(&self, index: TaskIndex, batch_size: u32) -> Command {
        let trigger = TriggerId::Request { key: format!("task-{index}") };
        Command::creating(CreateTask { trigger, spec: self.spec(index), submits: true }, batch_size)
    }

    /// A certificate for a response that the operators at these positions of the set (ascending) signed.
    pub fn certificate(&self, task: TaskIndex, name: &str, signers: &[usize], answer: u8) -> Certificate {
        Certificate {
            task,
            key: key(name),
            payload: Bytes::copy_from_slice(&[answer]),
            digest: digest(answer),
            signers: Bitmap::from_fn(4, |position| signers.contains(&position)),
            signature: self.signature(signers, digest(answer)),
        }
    }

    fn signature(&self, signers: &[usize], digest: B256) -> Bytes {
        if self.state().settings.as_ref().is_some_and(|settings| settings.registry.kind().is_ecdsa()) {
            let sign = |position: &usize| {
                let account = self.set.operators[*position].address;
                let signer = self.operators.iter().find(|operator| operator.address() == account).unwrap();
                signer.ecdsa().sign(digest).encode()
            };
            return signers.iter().flat_map(sign).collect();
        }
        let signatures = signers.iter().map(|signer| (self.operators[*signer].bls.sign(digest), 1));
        G1::weighted_sum(signatures).encode().to_vec().into()
    }

    pub fn certify(&self, task: TaskIndex, name: &str, signers: &[usize], answer: u8) -> Command {
        let assignment_epoch = self.state().tasks.get(&task).map_or(0, |task| task.assignment_epoch);
        Command::Certificate { assignment_epoch, certificate: Box::new(self.certificate(task, name, signers, answer)) }
    }

    pub fn intent(&self, task: TaskIndex, nonce: u64, tx: u8) -> Command {
        Command::Intent(Intent {
            task,
            assignment_epoch: self.state().tasks.get(&task).map_or(0, |task| task.assignment_epoch),
            sender: Address::repeat_byte(1),
            nonce,
            calldata_hash: B256::repeat_byte(2),
            tx: B256::repeat_byte(tx),
        })
    }

    /// Like [`Sim::intent`], for a transaction that these tasks share.
    pub fn intents(&self, tasks: &[TaskIndex], nonce: u64, tx: u8) -> Command {
        let epoch = |task: &TaskIndex| self.state().tasks.get(task).map_or(0, |task| task.assignment_epoch);
        Command::Intents(Intents {
            tasks: tasks.iter().map(|task| (*task, epoch(task))).collect(),
            sender: Address::repeat_byte(1),
            nonce,
            calldata_hash: B256::repeat_byte(2),
            tx: B256::repeat_byte(tx),
        })
    }
}

/// Returns `accepted`, `no-op`, or the code of the refusal.
pub fn outcome(reply: &Reply) -> &str {
    match reply {
        Reply::Accepted(_) => "accepted",
        Reply::NoOp => "no-op",
        Reply::Group(_) => "group",
        Reply::Refused { code, .. } => code,
    }
}
