//! What the simulation does to machines.

use std::path::Path;
use std::time::Duration;

use eigenshift_env::sim::disk::DiskFault;
use eigenshift_env::sim::net::Link;
use eigenshift_env::sim::{Dice, Machine, World};
use eigenshift_env::{Clock, Disk, Env, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

#[tokio::test(start_paused = true)]
async fn a_crash_loses_unsynced_writes_in_some_worlds_and_synced_ones_in_none() {
    let path = Path::new("/data/log");
    let mut survived = Vec::new();
    for seed in 0..32 {
        let mut machine = Machine::new(&World::rough(seed), 1);
        let before = machine.env();
        let file = before.disk.open(path).unwrap();
        file.write_at(0, b"synced").unwrap();
        file.sync().unwrap();
        file.write_at(6, b" or not").unwrap();
        machine.crash();
        assert!(file.sync().is_err(), "a process from before the crash has no disk any more");
        let bytes = machine.disk.read(path, 100).unwrap().unwrap();
        assert!(bytes.starts_with(b"synced"), "seed {seed}");
        survived.push(bytes.ends_with(b" or not"));
    }
    assert!(survived.contains(&true) && survived.contains(&false), "{survived:?}");
}

#[tokio::test(start_paused = true)]
async fn the_power_fails_at_one_of_the_next_operations() {
    let machine = Machine::new(&World::default(), 1);
    let is_off = machine.disk.is_off();
    machine.disk.cut_power_within(10, &Dice::new(7));
    let written = (0..10).take_while(|_| machine.disk.write_atomic(Path::new("/file"), b"x").is_ok()).count();
    assert!(written < 10 && *is_off.borrow());
}

#[tokio::test(start_paused = true)]
async fn each_disk_fault_fails_the_matching_operations() {
    let disk = Machine::new(&World::default(), 1).disk;
    let file = disk.open(Path::new("/file")).unwrap();
    file.write_at(0, b"1234").unwrap();
    disk.set_fault(Some(DiskFault::Full));
    assert_eq!(file.write_at(4, b"5").unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    file.write_at(0, b"4321").unwrap();
    file.sync().unwrap();
    disk.set_fault(Some(DiskFault::Failing));
    assert!(file.sync().is_err());
    disk.set_fault(None);
    file.sync().unwrap();
}

/// Connects the second machine to the first.
async fn connect(first: &Env, second: &Env) -> (Box<dyn Stream>, Box<dyn Stream>) {
    let listener = first.net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let dialled = second.net.dial(listener.local_addr());
    let (near, accepted) = tokio::join!(dialled, listener.accept());
    (near.unwrap(), accepted.unwrap().0)
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_cut_in_one_direction_delivers_when_it_is_restored() {
    let world = World::default();
    let (mut near, mut far) = connect(&Machine::new(&world, 1).env(), &Machine::new(&world, 2).env()).await;
    world.cut(2, 1, true);
    near.write_all(b"late").await.unwrap();
    far.write_all(b"soon").await.unwrap();
    let mut buffer = [0; 4];
    near.read_exact(&mut buffer).await.unwrap();
    assert_eq!(&buffer, b"soon");
    assert!(timeout(Duration::from_secs(60), far.read_exact(&mut buffer)).await.is_err());
    world.cut(2, 1, false);
    far.read_exact(&mut buffer).await.unwrap();
    assert_eq!(&buffer, b"late");
}

#[tokio::test(start_paused = true)]
async fn a_reader_notices_a_killed_process_but_not_a_power_failure() {
    for is_killed in [true, false] {
        let world = World::default();
        let first = Machine::new(&world, 1);
        let mut second = Machine::new(&world, 2);
        let (near, mut far) = connect(&first.env(), &second.env()).await;
        let end: fn(&mut Machine) = if is_killed { Machine::kill_processes } else { Machine::crash };
        end(&mut second);
        drop(near);
        assert_eq!(timeout(Duration::from_secs(60), far.read_u8()).await.is_ok(), is_killed);
    }
}

#[tokio::test(start_paused = true)]
async fn connections_break_when_a_machine_crashes() {
    let world = World::default();
    let first = Machine::new(&world, 1);
    let mut second = Machine::new(&world, 2);
    let (mut near, mut far) = connect(&first.env(), &second.env()).await;
    second.crash();
    assert!(near.read_u8().await.is_err() && near.write_all(b"x").await.is_err());
    assert!(far.write_all(b"x").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_paused_machine_stands_still_and_the_others_go_on() {
    let world = World::default();
    let busy = Machine::new(&world, 1);
    let other = Machine::new(&world, 2);
    world.pause(1, true);
    let start = Instant::now();
    let sleeping = tokio::spawn(busy.clock.sleep(Duration::from_secs(1)));
    other.clock.sleep(Duration::from_secs(30)).await;
    assert!(start.elapsed() < Duration::from_secs(31) && !sleeping.is_finished());
    world.pause(1, false);
    sleeping.await.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(30));
}

#[tokio::test(start_paused = true)]
async fn a_link_delays_the_handshake_and_each_message_and_a_loss_costs_more_than_a_round_trip() {
    let ms = Duration::from_millis;
    let world = World::rough(1);
    world.set_link(2, 1, Link { latency: ms(300), jitter: ms(50), loss_per_1000: 200 });
    let start = Instant::now();
    let (mut near, mut far) = connect(&Machine::new(&world, 1).env(), &Machine::new(&world, 2).env()).await;
    assert!(start.elapsed() >= ms(600));
    let mut delays = Vec::new();
    for _ in 0..100 {
        let start = Instant::now();
        near.write_all(b"x").await.unwrap();
        far.read_u8().await.unwrap();
        delays.push(start.elapsed());
    }
    let (lost, prompt): (Vec<Duration>, Vec<Duration>) = delays.into_iter().partition(|delay| *delay >= ms(1_100));
    assert!(!lost.is_empty() && prompt.iter().min() < prompt.iter().max());
    assert!(prompt.iter().all(|delay| (ms(300)..=ms(351)).contains(delay)), "{prompt:?}");
}

#[tokio::test(start_paused = true)]
async fn a_clock_jump_changes_only_the_wall_time() {
    let clock = Machine::new(&World::default(), 1).clock;
    let wall = clock.unix_ms();
    let monotonic = clock.monotonic();
    clock.jump(-3_600_000);
    assert_eq!((clock.unix_ms(), clock.monotonic()), (wall - 3_600_000, monotonic));
}

#[tokio::test(start_paused = true)]
async fn equal_seeds_give_equal_fingerprints() {
    let run = async |seed| {
        let world = World::rough(seed);
        let (mut near, mut far) = connect(&Machine::new(&world, 1).env(), &Machine::new(&world, 2).env()).await;
        near.write_all(b"hello").await.unwrap();
        far.read_exact(&mut [0; 5]).await.unwrap();
        far.write_all(b"world").await.unwrap();
        near.read_exact(&mut [0; 5]).await.unwrap();
        world.fingerprint()
    };
    assert_eq!(run(1).await, run(1).await);
    assert_ne!(run(1).await, run(2).await);
}
