//! Kills nodes at each step of a plugin swap. They continue from their data directories, and one version is active.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_engine::Publication;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Phase, Settings, State};
use eigenshift_node::Logic;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::rounds::{deploy, publisher, roll_back, wait_active};
use eigenshift_testing::cluster::versions::{digest, version};
use eigenshift_testing::cluster::{Cluster, Plan, until, until_free, wait, within};
use eigenshift_types::{B256, Bundle, Outcome, TaskIndex};

use crate::gated_disk::{Gates, Step};

const OPERATORS: usize = 3;

struct World {
    cluster: Cluster,
    gates: Gates,
    /// Version numbers, by the digest of the bundle.
    numbers: BTreeMap<B256, u8>,
    asked: u32,
}

fn settings(settings: &mut Settings) {
    settings.publishers = vec![publisher().address()];
    settings.rotation.mode = Mode::Assignment;
    settings.max_open_tasks = 64;
}

impl World {
    /// Starts all nodes with version 0.
    async fn start(settings: fn(&mut Settings)) -> Self {
        let mut cluster = Cluster::prepare(&Plan { settings, failover: true, ..Plan::of(OPERATORS) }).await;
        let gates = Gates::new(Arc::clone(&cluster.env.disk), cluster.directory.path());
        cluster.env.disk = Arc::new(gates.clone());
        let mut world = Self { cluster, gates, numbers: BTreeMap::new(), asked: 0 };
        world.make_version(0);
        for number in 0..OPERATORS {
            world.cluster.run(number, logic()).await;
        }
        world.cluster.wait_voters(OPERATORS).await;
        world
    }

    /// Returns the bundle of a version, and remembers to which version its digest belongs.
    fn make_version(&mut self, number: u8) -> Bundle {
        // Without additional functions: these tests need no large code.
        let bundle = version(number, 0);
        self.numbers.insert(bundle.digest(), number);
        bundle
    }

    async fn deploy(&self, at: usize, bundle: &Bundle) {
        deploy(&self.cluster.service, self.cluster.handle(at), bundle).await;
    }

    /// Stops the node's work on a bundle when it has done `step`. The rest of the node goes on.
    fn hold_at(&self, number: usize, step: Step) {
        self.gates.hold(&self.cluster.operators[number].directory, step);
    }

    async fn reached(&self, number: usize, step: Step) {
        let directory = &self.cluster.operators[number].directory;
        within(&format!("operator {number} comes to {step:?}"), self.gates.reached(directory, step)).await;
    }

    fn release(&self, number: usize, step: Step) {
        self.gates.release(&self.cluster.operators[number].directory, step);
    }

    async fn crash(&mut self, number: usize) {
        let directory = self.cluster.operators[number].directory.clone();
        self.gates.kill(&directory);
        self.cluster.kill(number);
        until("nothing of it is left", || self.gates.closed(&directory)).await;
    }

    /// Starts a killed node again from its directory. The first start must succeed.
    async fn revive(&mut self, number: usize) {
        let (raft, http) = self.cluster.operators[number].addresses.unwrap();
        until_free(raft).await;
        until_free(http).await;
        self.cluster.run(number, logic()).await;
    }

    /// Returns the version that is active in the ledger of an operator's node.
    fn active_version(&self, number: usize) -> u8 {
        self.numbers[&self.cluster.handle(number).read(|state| state.bundle)]
    }

    async fn ask(&mut self) -> TaskIndex {
        self.asked += 1;
        self.cluster.request(&format!("task-{}", self.asked), [7; 32]).await
    }

    /// Waits until a task has ended. Returns the plugin version that computed its result.
    async fn ended(&self, index: TaskIndex) -> u8 {
        let (task, outcome) = self.cluster.ended(index).await;
        assert_eq!(outcome, Outcome::Done, "task {index}");
        let number = self.numbers[&task.spec.bundle_digest];
        let certificate = task.certificates.values().next().unwrap();
        assert_eq!(certificate.digest, digest(number), "task {index} has one version");
        number
    }

    /// Requests a new task. Returns the plugin version that computed its result.
    async fn answering(&mut self) -> u8 {
        let index = self.ask().await;
        self.ended(index).await
    }

    async fn wait_active(&self, bundle: &Bundle) {
        wait_active(&self.cluster, bundle.digest()).await;
    }

    /// Returns the leader and the two followers.
    async fn leader_and_followers(&self) -> (usize, usize, usize) {
        let leader = self.cluster.leader().await;
        (leader, (leader + 1) % OPERATORS, (leader + 2) % OPERATORS)
    }

    /// Checks that nobody signed conflicting responses, that no task was lost, and that all nodes run version `expected`.
    async fn end(self, expected: u8) {
        for number in self.cluster.live() {
            assert_eq!(self.active_version(number), expected);
            let handle = self.cluster.handle(number);
            assert_eq!(handle.evidence().len(), 0);
            handle.read(|state| {
                assert_eq!(state.tasks.len(), self.asked as usize);
                assert!(state.tasks.values().all(|task| task.phase == Phase::Closed(Outcome::Done)));
                assert!(state.faults.is_empty() && state.complaints.is_empty(), "{:?}", state.complaints);
            });
            let loaded = |number: usize| self.cluster.handle(number).status().bundles.loaded;
            let expected = self.cluster.handle(number).read(|state| state.bundle);
            until("what is active is loaded", || loaded(number).contains(&expected)).await;
        }
        self.cluster.end().await;
    }
}

fn logic() -> Logic {
    Logic::plugin(version(0, 0), Grants::all())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_killed_while_loading_a_bundle_resumes_after_a_restart() {
    // A quorum needs all three operators, so no bundle becomes active while one of them is down.
    let mut world = World::start(settings).await;
    for (number, step) in [(1, Step::Fetched), (2, Step::Stored), (3, Step::Compiled)] {
        let next = world.make_version(number);
        let (leader, victim, _) = world.leader_and_followers().await;
        world.hold_at(victim, step);
        world.deploy(leader, &next).await;
        world.reached(victim, step).await;
        assert_eq!(world.answering().await, number - 1, "{step:?}: the one before serves");
        world.crash(victim).await;
        assert_eq!(world.active_version(leader), number - 1, "{step:?}");
        world.revive(victim).await;
        world.wait_active(&next).await;
        assert_eq!(world.answering().await, number, "{step:?}");
    }
    world.end(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_can_be_repeated_if_the_proposer_dies_before_storing_the_bundle() {
    let mut world = World::start(settings).await;
    let next = world.make_version(1);
    let (_, proposer, other) = world.leader_and_followers().await;
    world.hold_at(proposer, Step::Fetched);
    let (sequence, signature) = eigenshift_testing::cluster::rounds::signature(
        &world.cluster.service,
        world.cluster.handle(proposer),
        next.digest(),
    );
    let handle = world.cluster.handle(proposer).clone();
    let bytes = next.to_bytes();
    let proposing =
        tokio::spawn(
            async move { handle.propose_bundle(bytes, Publication { sequence, shadow: None, signature }).await },
        );
    world.reached(proposer, Step::Fetched).await;
    let is_proposed = |state: &State| state.proposals.contains_key(&next.digest()).then_some(());
    wait(world.cluster.handle(other), "it is proposed", is_proposed).await;
    world.crash(proposer).await;
    assert_eq!(proposing.await.unwrap().unwrap_err().code(), "not-now");
    world.revive(proposer).await;
    assert_eq!(world.answering().await, 0);
    world.deploy(other, &next).await;
    world.wait_active(&next).await;
    assert_eq!(world.answering().await, 1);
    world.end(1).await;
}

/// Two of three operators are enough to certify a result and to activate a bundle.
fn majority(all: &mut Settings) {
    settings(all);
    all.quorums.thresholds = vec![51];
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_leader_killed_with_a_bundle_ready_or_just_activated_leaves_one_version_active() {
    let mut world = World::start(majority).await;

    // Only the leader has the bundle ready when it is killed. The others activate the bundle without it.
    let first = world.make_version(1);
    let (leader, one, two) = world.leader_and_followers().await;
    world.hold_at(one, Step::Compiled);
    world.hold_at(two, Step::Compiled);
    world.deploy(leader, &first).await;
    let node = world.cluster.handle(leader).identity().node;
    let ready = |state: &State| state.bundle_reports.get(&first.digest())?.ready.contains(&node).then_some(());
    for number in [one, two] {
        world.reached(number, Step::Compiled).await;
        wait(world.cluster.handle(number), "the leader has it ready", ready).await;
    }
    world.crash(leader).await;
    world.release(one, Step::Compiled);
    world.release(two, Step::Compiled);
    world.wait_active(&first).await;
    world.revive(leader).await;
    world.wait_active(&first).await;
    assert_eq!(world.answering().await, 1);

    // The leader is killed as soon as it sees the activation.
    let second = world.make_version(2);
    let (leader, _, _) = world.leader_and_followers().await;
    world.deploy(leader, &second).await;
    let activated = |state: &State| (state.bundle == second.digest()).then_some(());
    wait(world.cluster.handle(leader), "the activation", activated).await;
    world.crash(leader).await;
    world.wait_active(&second).await;
    assert_eq!(world.answering().await, 2, "two of three go on");
    world.revive(leader).await;
    world.wait_active(&second).await;

    // The leader is held before it can load the bundle. The other two are enough to activate it. A leader cannot create
    // tasks without the active bundle, so it hands leadership to another node.
    let third = world.make_version(3);
    let (leader, one, _) = world.leader_and_followers().await;
    world.hold_at(leader, Step::Compiled);
    world.deploy(one, &third).await;
    world.reached(leader, Step::Compiled).await;
    world.wait_active(&third).await;
    assert_eq!(world.answering().await, 3);
    world.crash(leader).await;
    world.revive(leader).await;
    assert_eq!(world.answering().await, 3);
    world.end(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_killed_while_an_old_version_finishes_its_tasks_or_during_a_rollback_continues() {
    let mut world = World::start(majority).await;
    let (leader, one, two) = world.leader_and_followers().await;
    // Two operators do not know the next task's block, so that task stays open during the swap.
    for number in [one, two] {
        world.cluster.operators[number].sight.hide_next_block();
    }
    let open = world.ask().await;
    let next = world.make_version(1);
    world.deploy(leader, &next).await;
    world.wait_active(&next).await;
    let first = version(0, 0).digest();
    for number in world.cluster.live() {
        assert!(world.cluster.handle(number).status().bundles.loaded.contains(&first), "the open task runs it");
    }
    world.crash(one).await;
    world.revive(one).await;
    for number in [one, two] {
        world.cluster.operators[number].sight.show_all();
    }
    assert_eq!(world.ended(open).await, 0, "by the version that it was made for");
    assert_eq!(world.answering().await, 1);

    // Node `one` is down while the others roll back. It is killed again while it loads the old version.
    world.crash(one).await;
    roll_back(&world.cluster.service, world.cluster.handle(leader), first).await;
    wait_active(&world.cluster, first).await;
    world.hold_at(one, Step::Stored);
    world.revive(one).await;
    world.reached(one, Step::Stored).await;
    world.crash(one).await;
    world.revive(one).await;
    wait_active(&world.cluster, first).await;
    assert_eq!(world.answering().await, 0);
    world.end(0).await;
}
