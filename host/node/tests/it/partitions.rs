//! Members that cannot reach each other.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::Timeouts;
use eigenshift_env::net::{Listener, Net, Stream};
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::{Command, State};
use eigenshift_testing::cluster::{Cluster, Plan, until, wait};
use eigenshift_types::{Outcome, TaskIndex};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::backoff::{FIRST_BACKOFF, assert_backoff_resets};
use crate::health::take_turns;
use crate::skipping_clock::Skipping;

/// No other time limit of a node has this length.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(10_001);

/// The connections that one machine opens.
struct Links {
    net: Arc<dyn Net>,
    /// The listeners that it cannot reach.
    cut: watch::Sender<BTreeSet<String>>,
    /// Whether a cut connection stays open, and nothing arrives.
    is_silent: bool,
}

type Connecting = BoxFuture<'static, io::Result<Box<dyn Stream>>>;

impl Links {
    fn set(&self, urls: &[&str]) {
        self.cut.send_replace(urls.iter().map(|url| url.split_once("://").unwrap().1.to_owned()).collect());
    }

    fn until_cut(&self, target: String, connecting: Connecting) -> Connecting {
        let mut cut = self.cut.subscribe();
        let is_silent = self.is_silent;
        async move {
            if cut.borrow().contains(&target) && !is_silent {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (mut far, (near, mut middle)) = (connecting.await?, tokio::io::duplex(1 << 16));
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = cut.wait_for(|cut| cut.contains(&target)) => {}
                    _ = tokio::io::copy_bidirectional(&mut middle, &mut far) => return,
                }
                if is_silent {
                    std::future::pending::<()>().await;
                }
            });
            Ok(Box::new(near) as _)
        }
        .boxed()
    }
}

impl Net for Links {
    fn connect(&self, authority: &str) -> Connecting {
        self.until_cut(authority.to_owned(), self.net.connect(authority))
    }

    fn dial(&self, address: SocketAddr) -> Connecting {
        self.until_cut(address.to_string(), self.net.dial(address))
    }

    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        self.net.resolve(host, port)
    }

    fn is_own(&self, address: IpAddr) -> bool {
        self.net.is_own(address)
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.net.listen(address)
    }
}

/// Three operators that must all sign, and a task that none of them has responded to. Its aggregator does not lead.
struct Rig {
    cluster: Cluster,
    links: Vec<Arc<Links>>,
    clocks: [Arc<Skipping>; 3],
    task: TaskIndex,
    leader: usize,
    aggregator: usize,
    third: usize,
}

impl Rig {
    async fn start(is_silent: bool) -> Self {
        // No task moves to another aggregator because it is late, or because the machine is slow.
        let timeouts = |timeouts: &mut Timeouts| {
            (timeouts.idle_after, timeouts.down_after) = (Duration::from_secs(600), Duration::from_secs(20));
            (timeouts.retry_first, timeouts.resend, timeouts.request) =
                (FIRST_BACKOFF, Duration::from_secs(1), REQUEST_TIMEOUT);
        };
        let mut cluster = Cluster::prepare(&Plan { settings: take_turns, timeouts, ..Plan::of(3) }).await;
        let net = Arc::clone(&cluster.env.net);
        let mut links = Vec::new();
        let clocks = [0, 1, 2].map(|number| Skipping::of(&mut cluster, number));
        for number in 0..3 {
            links.push(Arc::new(Links { net: Arc::clone(&net), cut: watch::Sender::default(), is_silent }));
            cluster.env.net = Arc::clone(&links[number]) as _;
            cluster.run(number, cluster.native(number)).await;
        }
        cluster.wait_voters(3).await;
        let leader = cluster.leader().await;
        cluster.hold_answers();
        // Operators take turns.
        for key in ["first", "second"] {
            let task = cluster.request(key, []).await;
            let aggregator = cluster.number_of(cluster.handle(0).read(|state| state.tasks[&task].aggregator)).unwrap();
            if aggregator != leader {
                return Self { cluster, links, clocks, task, leader, aggregator, third: 3 - leader - aggregator };
            }
        }
        panic!("the leader aggregates two tasks in a row");
    }

    async fn ends_with_its_first_aggregator(self) {
        let (task, outcome) = self.cluster.ended(self.task).await;
        assert_eq!((outcome, task.assignment_epoch), (Outcome::Done, 0));
        self.cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_goes_to_the_public_listener_when_the_members_connection_is_broken() {
    for is_silent in [false, true] {
        let rig = Rig::start(is_silent).await;
        rig.links[rig.third].set(&[rig.cluster.node(rig.aggregator).raft_url()]);
        let clock = Arc::clone(&rig.clocks[rig.third]);
        clock.forget_pauses();
        rig.cluster.release_answers();
        rig.ends_with_its_first_aggregator().await;
        // The time limits of both ways.
        clock.pause_of(Duration::from_secs(3)).await;
        clock.pause_of(REQUEST_TIMEOUT).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backoff_of_a_response_resets_once_it_is_counted() {
    let Rig { cluster, links, clocks, aggregator, third, .. } = Rig::start(false).await;
    let cut = || links[third].set(&[cluster.node(aggregator).raft_url(), cluster.node(aggregator).http_url()]);
    cut();
    cluster.operators[third].probe.release_answers();
    let counted_then_cut = async {
        links[third].set(&[]);
        // The second time shows that the node has received the first reply.
        until("it is counted", || cluster.handle(aggregator).counters().get("response", "counted") > 1).await;
        cut();
    };
    assert_backoff_resets(&clocks[third], counted_then_cut).await;
    links[third].set(&[]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aggregator_waits_250_ms_for_more_responses_before_it_checks_one() {
    let Rig { cluster, clocks, aggregator, .. } = Rig::start(false).await;
    let clock = &clocks[aggregator];
    let timeout = Duration::from_millis(250);
    let counted = || cluster.handle(aggregator).counters().get("response", "counted");
    clock.set_stopped(true);
    clock.forget_pauses();
    cluster.operators[aggregator].probe.release_answers();
    clock.pause_of(timeout).await;
    assert_eq!(counted(), 0);
    // Another pause may have had the same length.
    until("the response is counted", || {
        clock.skip(timeout);
        counted() > 0
    })
    .await;
    clock.set_stopped(false);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_reports_an_aggregator_that_it_cannot_reach_until_it_can() {
    let rig = Rig::start(false).await;
    let Rig { cluster, aggregator, third, .. } = &rig;
    rig.links[*third].set(&[cluster.node(*aggregator).raft_url(), cluster.node(*aggregator).http_url()]);
    cluster.release_answers();
    let [about, by] = [aggregator, third].map(|number| cluster.handle(*number).identity().node);
    let says = |what| move |state: &State| (state.members[&about].obstacles.get(&by).copied() == what).then_some(());
    wait(cluster.handle(0), "the report", says(Some(HealthIssue::Unreachable))).await;
    rig.links[*third].set(&[]);
    wait(cluster.handle(0), "the report is withdrawn", says(None)).await;
    rig.ends_with_its_first_aggregator().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_an_aggregator_proposes_its_certificate_until_a_leader_takes_it() {
    let rig = Rig::start(false).await;
    let Rig { cluster, leader, aggregator, third, .. } = &rig;
    rig.links[*aggregator].set(&[leader, third].map(|number| cluster.node(*number).raft_url()));
    cluster.release_answers();
    let failures = || cluster.handle(*aggregator).counters().get("certificate-not-logged", "will-retry");
    until("no leader takes the certificate", || failures() > 0).await;
    rig.links[*aggregator].set(&[]);
    rig.ends_with_its_first_aggregator().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aggregator_drops_its_certificate_when_the_task_is_reassigned() {
    let Rig { cluster, links, task, leader, aggregator, third, .. } = Rig::start(false).await;
    links[aggregator].set(&[leader, third].map(|number| cluster.node(number).raft_url()));
    cluster.release_answers();
    let count = |event, code| cluster.handle(aggregator).counters().get(event, code);
    until("all responses are counted", || count("response", "counted") >= 3).await;
    // The task stays open at its next aggregator.
    cluster.operators[leader].probe.hold_checks();
    let next = cluster.handle(leader).identity().node;
    let assign = Command::Assign { task, aggregator: next, assignment_epoch: 1, idle: true };
    cluster.handle(leader).propose(&assign).await.unwrap();
    links[aggregator].set(&[]);
    cluster.blocks(20).await;
    assert!(count("certificate-not-logged", "will-retry") <= 1);
    cluster.end().await;
}
