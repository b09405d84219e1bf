//! Slow links and pauses, in a simulated world with a paused clock.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::sim::{Slowness, World};
use eigenshift_types::NodeId;
use tokio::time::{Instant, sleep};

use super::Timing;
use super::tests::{LATENCY, TIMING, Told, another_leads, three, three_with};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Adds to the round trip between any two of three machines. A message is delayed at both of its ends.
fn add_round_trip(world: &World, round_trip: Duration) {
    for machine in 1..=3 {
        world.slow_down(machine, Slowness { link: round_trip / 4, disk: LATENCY, ..Slowness::default() });
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_its_lease_and_hears_its_members_at_round_trips_of_up_to_a_second() {
    for heartbeat in [100, 500].map(ms) {
        let world = World::steady(LATENCY);
        let timing = Timing { heartbeat, ..Timing::default() };
        let [(leader, _), _second, _third] = three_with(&world, &Told::default(), timing).await;
        let before = *leader.leadership().borrow();
        for round_trip in [1, 150, 600, 1000].map(ms) {
            for step in 0..300_u32 {
                let jitter = round_trip * (step % 7) / 24;
                add_round_trip(&world, round_trip - jitter);
                sleep(ms(100)).await;
                assert_eq!(*leader.leadership().borrow(), before, "at {round_trip:?}");
                // By default, the engine marks a member down after this time.
                let silence = leader.health().members[&NodeId(2)].silent_for.unwrap();
                assert!(silence < ms(3000), "{silence:?} at {round_trip:?}");
            }
            assert!(leader.is_alive(NodeId(2)).await, "it could not take over at {round_trip:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_knows_since_when_its_predecessor_is_silent_unless_that_has_handed_over() {
    let world = World::steady(LATENCY);
    let [(first, _), (second, _), (third, _)] = three(&world, &Told::default()).await;
    first.transfer_leadership(NodeId(2)).await.unwrap();
    second.leadership().wait_for(|seen| seen.ready).await.unwrap();
    assert_eq!(second.predecessor(), None);
    second.transfer_leadership(NodeId(1)).await.unwrap();
    sleep(TIMING.election_min).await;

    let term = first.health().term;
    world.pause(1, true);
    let after = another_leads(&second).await;
    let successor = if after.leader == Some(NodeId(2)) { &second } else { &third };
    let silent = successor.predecessor().filter(|(_, silence)| *silence >= TIMING.election_max);
    // A split vote costs a further term.
    assert_eq!(silent.map(|(node, _)| node), (after.term == term + 1).then_some(NodeId(1)));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_waits_for_a_frozen_leader_is_soon_committed_by_its_successor() {
    // On the slowest links, the voters fall back to the election timeout.
    for (round_trip, limit) in [(0, 1500), (150, 3000), (1000, 60_000)] {
        let world = World::steady(LATENCY);
        let [_frozen, (second, _), (third, _)] = three_with(&world, &Told::default(), Timing::default()).await;
        add_round_trip(&world, ms(round_trip));
        // The change of the latency was a gap, which the voters remember for a minute.
        sleep(Duration::from_secs(70)).await;
        world.pause(1, true);
        let start = Instant::now();
        while third.propose_at_leader(Bytes::from_static(b"command")).await.is_err() && start.elapsed() < ms(limit) {
            sleep(ms(25)).await;
        }
        assert!(start.elapsed() < ms(limit), "{:?} at {round_trip} ms", start.elapsed());
        world.pause(1, false);
        sleep(Duration::from_secs(20)).await;
        assert_eq!([second.abandoned_leader(), third.abandoned_leader()], [None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn leaders_that_keep_stalling_cause_at_most_two_needless_elections() {
    for stall in [1100, 1500, 2200].map(ms) {
        let world = World::steady(LATENCY);
        let [(first, _), _second, _third] = three_with(&world, &Told::default(), Timing::default()).await;
        let before = first.health().term;
        for _ in 0..20 {
            sleep(Duration::from_secs(5)).await;
            let leader = first.health().leader.unwrap();
            world.pause(leader.0, true);
            sleep(stall).await;
            world.pause(leader.0, false);
        }
        let terms = first.health().term - before;
        assert!(terms <= 2, "{terms} terms with stalls of {stall:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_alone_does_not_hear_the_leader_does_not_depose_it() {
    let world = World::steady(LATENCY);
    let [(leader, _), (deaf, _), _third] = three_with(&world, &Told::default(), Timing::default()).await;
    let before = *leader.leadership().borrow();
    world.cut(1, 2, true);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(deaf.abandoned_leader(), None);
    assert_eq!((*leader.leadership().borrow(), deaf.health().term), (before, before.term));
}
