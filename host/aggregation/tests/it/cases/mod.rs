//! Cases as data: steps, and the expected events.
//!
//! Each case runs four times: over both curves, and through the state machine and the service. The test reads the
//! service's events only at the end. For each certificate, the test computes all data for the contract a second time.

mod ours;
mod upstream;

use std::time::Duration;

use eigenshift_aggregation::core::Core;
use eigenshift_aggregation::{
    Accepted, Event, Events, Evidence, Handle, Options, Policy, Response, ResponseError, Service, TaskAggregation,
    contract_parts,
};
use eigenshift_bls::bn254::{G1, G2, matches};
use eigenshift_bls::{ContractKey, Curve, PublicKey, SecretKey, Signature};
use eigenshift_env::{Env, Pool, sim::World};
use eigenshift_types::{Bytes, Certificate, Quorums, Stake, TaskIndex};
use futures::FutureExt;

use crate::fixture::{CURVES, Cluster, digest, give, key, ms, secret};

const COUNTED: Expected = Expected::Is(Accepted::Counted);
const DUPLICATE: Expected = Expected::Is(Accepted::Duplicate);

#[derive(Clone, Copy, Debug)]
enum Expected {
    Is(Accepted),
    /// The key is certified already.
    Late,
    NotOpen,
    NoStake,
    Unknown,
    Incorrect,
    Equivocation,
}

#[derive(Clone, Copy, Debug)]
enum Do {
    /// (task, operator, value): the operator sends a valid response.
    Sign(TaskIndex, usize, u8, Expected),
    /// (task, operator, stated, signed): the operator signs another digest than its response states.
    Forge(TaskIndex, usize, u8, u8, Expected),
    /// (task, value): somebody outside the operator set sends a response.
    Outsider(TaskIndex, u8, Expected),
    /// Time passes. The number is in milliseconds since the tasks were opened.
    At(u64),
    Close(TaskIndex),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    Certified { task: TaskIndex, value: u8, signers: Vec<usize>, non_signers: Vec<usize> },
    Expired(TaskIndex),
    Equivocation(usize),
}

fn certified(task: TaskIndex, value: u8, signers: &[usize], non_signers: &[usize]) -> Seen {
    Seen::Certified { task, value, signers: signers.to_vec(), non_signers: non_signers.to_vec() }
}

struct Case {
    /// Numbers of the quorums in the operator set.
    set: &'static [u8],
    /// One row per operator, one column per quorum of the set.
    stakes: &'static [&'static [u128]],
    /// Numbers and thresholds of the tasks' quorums.
    quorums: &'static [(u8, u8)],
    /// Number of tasks. They have the indices from 1 and are open from the start.
    tasks: TaskIndex,
    /// How long the aggregator waits for more signers, in milliseconds.
    window: u64,
    steps: Vec<Do>,
    seen: Vec<Seen>,
}

impl Default for Case {
    fn default() -> Self {
        Self {
            set: &[0, 1],
            stakes: &[],
            quorums: &[(0, 100)],
            tasks: 1,
            window: 0,
            steps: Vec::new(),
            seen: Vec::new(),
        }
    }
}

/// Runs the steps of a case: the state machine or the service.
trait Aggregator {
    fn open(&mut self, task: TaskAggregation);
    async fn give(&mut self, response: &Response) -> Result<Accepted, ResponseError>;
    async fn at(&mut self, time: Duration);
    fn close(&mut self, task: TaskIndex);
    async fn events(self) -> Vec<Event>;
}

struct Pure {
    core: Core,
    now: Duration,
    events: Vec<Event>,
}

impl Aggregator for Pure {
    fn open(&mut self, task: TaskAggregation) {
        self.core.open(task).unwrap();
    }

    async fn give(&mut self, response: &Response) -> Result<Accepted, ResponseError> {
        let (outcome, events) = give(&mut self.core, response, self.now);
        self.events.extend(events);
        outcome
    }

    async fn at(&mut self, time: Duration) {
        self.now = time;
        self.events.extend(self.core.tick(time));
    }

    fn close(&mut self, task: TaskIndex) {
        self.events.extend(self.core.close(task));
    }

    async fn events(self) -> Vec<Event> {
        self.events
    }
}

struct Served {
    env: Env,
    handle: Handle,
    events: Events,
}

impl Served {
    fn start() -> Self {
        let env = Env::simulated(&World::default(), 1);
        let (handle, events) = Service::start(Options::default(), &env, Pool::inline());
        Self { env, handle, events }
    }
}

impl Aggregator for Served {
    fn open(&mut self, task: TaskAggregation) {
        self.handle.open(task).unwrap();
    }

    async fn give(&mut self, response: &Response) -> Result<Accepted, ResponseError> {
        self.handle.add(response.clone()).await
    }

    async fn at(&mut self, time: Duration) {
        let clock = &self.env.clock;
        // The driver's timer may be late by a millisecond.
        clock.sleep((time + ms(2)).saturating_sub(clock.monotonic())).await;
    }

    fn close(&mut self, task: TaskIndex) {
        self.handle.close(task);
    }

    async fn events(mut self) -> Vec<Event> {
        let mut events = Vec::new();
        while let Some(event) = self.events.next().now_or_never() {
            events.push(event.unwrap());
        }
        events
    }
}

fn run(case: &Case) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    for curve in CURVES {
        let cluster = Cluster::numbered(curve, case.set, case.stakes);
        runtime.block_on(async {
            let pure = Pure { core: Core::new(8), now: ms(0), events: Vec::new() };
            case.play(&cluster, pure, &format!("{curve}, the core")).await;
            case.play(&cluster, Served::start(), &format!("{curve}, the service")).await;
        });
    }
}

impl Case {
    fn task_quorums(&self) -> Quorums {
        let (numbers, thresholds) = self.quorums.iter().copied().unzip();
        Quorums { numbers, thresholds }
    }

    fn task(&self, cluster: &Cluster, task: TaskIndex) -> TaskAggregation {
        TaskAggregation {
            task,
            operators: cluster.operators.clone(),
            quorums: self.task_quorums(),
            policy: Policy::window(ms(self.window)),
            max_keys: 2,
            certified: Vec::new(),
        }
    }

    async fn play(&self, cluster: &Cluster, mut aggregator: impl Aggregator, whom: &str) {
        for task in 1..=self.tasks {
            aggregator.open(self.task(cluster, task));
        }
        for step in &self.steps {
            let (response, expected) = match *step {
                Do::Sign(task, operator, value, expected) => (cluster.response(task, "k", operator, value), expected),
                Do::Forge(task, operator, stated, signed, expected) => {
                    let response = cluster.response(task, "k", operator, signed);
                    (Response { digest: digest(stated), ..response }, expected)
                }
                Do::Outsider(task, value, expected) => (outsider_response(cluster.curve(), task, value), expected),
                Do::At(time) => {
                    aggregator.at(ms(time)).await;
                    continue;
                }
                Do::Close(task) => {
                    aggregator.close(task);
                    continue;
                }
            };
            let outcome = aggregator.give(&response).await;
            assert!(expected.is(outcome), "{whom}: {step:?} gave {outcome:?}");
        }
        let quorums = self.task_quorums();
        let seen: Vec<Seen> =
            aggregator.events().await.into_iter().map(|event| seen(cluster, &quorums, event)).collect();
        assert_eq!(seen, self.seen, "{whom}");
    }
}

impl Expected {
    fn is(self, outcome: Result<Accepted, ResponseError>) -> bool {
        match self {
            Self::Is(accepted) => outcome == Ok(accepted),
            Self::Late => matches!(outcome, Ok(Accepted::AlreadyCertified { .. })),
            Self::NotOpen => matches!(outcome, Err(ResponseError::NotOpen(_))),
            Self::NoStake => matches!(outcome, Err(ResponseError::NoStake(_))),
            Self::Unknown => matches!(outcome, Err(ResponseError::UnknownOperator(_))),
            Self::Incorrect => outcome == Err(ResponseError::Incorrect),
            Self::Equivocation => matches!(outcome, Err(ResponseError::Equivocation { .. })),
        }
    }
}

fn outsider_response(curve: Curve, task: TaskIndex, value: u8) -> Response {
    let outsider: SecretKey = secret(curve, 99);
    Response {
        task,
        key: key("k"),
        payload: Bytes::copy_from_slice(&[value]),
        extension: Bytes::new(),
        digest: digest(value),
        operator: outsider.operator_id(),
        signature: outsider.sign(digest(value)).encode(),
    }
}

fn seen(cluster: &Cluster, quorums: &Quorums, event: Event) -> Seen {
    match event {
        Event::Certified(certificate) => {
            let (signers, non_signers) = checked(cluster, quorums, &certificate);
            Seen::Certified { task: certificate.task, value: certificate.payload[0], signers, non_signers }
        }
        Event::Expired { task, .. } => Seen::Expired(task),
        Event::Equivocation(evidence) => {
            assert!(evidence.holds());
            let json = serde_json::to_string(&evidence).unwrap();
            assert_eq!(serde_json::from_str::<Evidence>(&json).unwrap(), evidence);
            Seen::Equivocation(cluster.operators.position(evidence.operator).unwrap())
        }
    }
}

/// Checks all data of the certificate. Returns the positions of the signers and of the non-signers.
fn checked(cluster: &Cluster, quorums: &Quorums, certificate: &Certificate) -> (Vec<usize>, Vec<usize>) {
    assert_eq!(certificate.digest, digest(certificate.payload[0]));
    let curve = cluster.curve();
    let signers = cluster.signers(quorums, certificate);
    let column = |number: &u8| cluster.set.quorums.iter().position(|quorum| quorum.number == *number).unwrap();
    let has_stake =
        |position: usize, number: &u8| cluster.set.operators[position].stakes[column(number)] != Stake::default();
    let weight = |position: usize| quorums.numbers.iter().filter(|number| has_stake(position, number)).count() as u64;
    let all = 0..cluster.secrets.len();
    let non_signers: Vec<usize> =
        all.clone().filter(|position| weight(*position) > 0 && !signers.contains(position)).collect();

    let secrets = |positions: &[usize]| {
        positions.iter().map(|position| (&cluster.secrets[*position], weight(*position))).collect::<Vec<_>>()
    };
    let parts = contract_parts(&cluster.operators, quorums, certificate).unwrap();
    let keys: Vec<Bytes> =
        secrets(&non_signers).into_iter().map(|(secret, _)| secret.contract_key().encode()).collect();
    assert_eq!(parts.non_signers, keys);
    for (number, found) in quorums.numbers.iter().zip(&parts.quorum_aggregate_keys) {
        let members = all.clone().filter(|position| has_stake(*position, number));
        let keys = members.map(|position| (cluster.secrets[position].contract_key(), 1));
        assert_eq!(*found, ContractKey::weighted_sum(curve, keys).encode());
    }
    let keys = secrets(&signers).into_iter().map(|(secret, weight)| (secret.public_key(), weight));
    assert_eq!(parts.signers_aggregate_key, PublicKey::weighted_sum(curve, keys).encode());
    let signatures = secrets(&signers).into_iter().map(|(secret, weight)| (secret.sign(certificate.digest), weight));
    assert_eq!(parts.signature, Signature::weighted_sum(curve, signatures).encode());
    if curve == Curve::Bn254 {
        // The contract adds up the quorums' keys and subtracts each non-signer's key once per quorum.
        let quorum_keys: G1 = parts.quorum_aggregate_keys.iter().map(|key| G1::decode(key).unwrap()).sum();
        let absent = parts.non_signers.iter().zip(secrets(&non_signers));
        let absent: G1 = absent.map(|(key, (_, weight))| G1::decode(key).unwrap().mul_small(weight)).sum();
        assert!(matches(&(quorum_keys + -absent), &G2::decode(&parts.signers_aggregate_key).unwrap()));
    }
    (signers, non_signers)
}
