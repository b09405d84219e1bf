//! A simulation of the outside world, in memory.
//!
//! - [`World`]: what all simulated machines share: the network, the random number generator and the fingerprint (a hash of all events).
//! - [`Machine`]: one computer. Its files outlive the processes on it, and a crash loses what was not synced.
//! - [`disk`]: files. [`net`]: connections. `threads`: threads as tasks.
//!
//! [`World::default`] has no delays and no faults, for tests of a single component. [`World::rough`] draws delays from a seed: connections
//! are slow, and threads take time for their work. [`World::steady`] has a fixed latency, so that a caller can count round trips.
//!
//! If the caller runs everything on one thread with tokio's paused time, the simulation is deterministic for a given
//! seed. Two runs are identical if their [`World::fingerprint`]s are.

pub mod disk;
pub mod net;
mod threads;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use tokio::time::{Instant, sleep};

use crate::{Clock, Env, Random, processes};
pub use disk::SimDisk;
use net::Life;

/// A seeded random number generator. Clones draw from the same sequence.
#[derive(Clone, Debug)]
pub struct Dice(Arc<Mutex<StdRng>>);

impl Dice {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(StdRng::seed_from_u64(seed))))
    }

    /// A number below `end`, or 0 if `end` is 0.
    #[must_use]
    pub fn below(&self, end: u64) -> u64 {
        self.0.lock().random_range(0..end.max(1))
    }

    /// Returns true with probability `1 / times`.
    #[must_use]
    pub fn once_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    #[must_use]
    pub fn between(&self, min: Duration, max: Duration) -> Duration {
        let range = max.saturating_sub(min).as_micros();
        min + Duration::from_micros(self.below(u64::try_from(range).unwrap_or(u64::MAX)))
    }
}

impl Random for Dice {
    fn fill(&self, buffer: &mut [u8]) {
        self.0.lock().fill_bytes(buffer);
    }
}

/// Latency and message loss that degrade a machine without stopping it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Slowness {
    /// Extra latency of each message to or from the machine.
    pub link: Duration,
    /// One in this many messages to or from the machine is lost. 0 disables loss.
    pub loses_one_in: u64,
    /// Extra disk latency of each job on a thread, except curve arithmetic.
    pub disk: Duration,
}

/// What all simulated machines share. Clones are the same world.
#[derive(Clone)]
pub struct World(Arc<WorldInner>);

struct WorldInner {
    seed: u64,
    start: Instant,
    /// Source of random delays. If `None`, only network messages take time.
    delays: Option<Dice>,
    /// Latency of a message if `delays` is `None`.
    one_way: Duration,
    fingerprint: Mutex<DefaultHasher>,
    net: Mutex<net::State>,
    paused: Mutex<BTreeSet<u64>>,
    slow: Mutex<BTreeMap<u64, Slowness>>,
}

/// How often a paused machine checks whether it may resume.
const RESUME_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Default for World {
    fn default() -> Self {
        Self::steady(Duration::ZERO)
    }
}

impl World {
    fn new(seed: u64, delays: Option<Dice>, one_way: Duration) -> Self {
        Self(Arc::new(WorldInner {
            seed,
            start: Instant::now(),
            delays,
            one_way,
            fingerprint: Mutex::default(),
            net: Mutex::default(),
            paused: Mutex::default(),
            slow: Mutex::default(),
        }))
    }

    /// A world with random delays, which `seed` determines.
    #[must_use]
    pub fn rough(seed: u64) -> Self {
        Self::new(seed, Some(Dice::new(seed)), Duration::ZERO)
    }

    /// A world in which each message takes the same time, and nothing else takes any time.
    #[must_use]
    pub fn steady(one_way: Duration) -> Self {
        Self::new(0, None, one_way)
    }

    /// Time since the world began.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.0.start.elapsed()
    }

    /// Pauses or resumes a machine, like a busy or suspended computer: its timers, threads and connections stall. It
    /// then continues as if no time had passed.
    pub fn pause(&self, machine: u64, paused: bool) {
        self.note(("pause", machine, paused));
        let mut all = self.0.paused.lock();
        if paused {
            all.insert(machine)
        } else {
            all.remove(&machine)
        };
    }

    /// Degrades a machine's network and disk. Thread pools keep the disk latency with which they started.
    pub fn slow_down(&self, machine: u64, slowness: Slowness) {
        self.0.slow.lock().insert(machine, slowness);
    }

    fn slowness(&self, machine: u64) -> Slowness {
        self.0.slow.lock().get(&machine).copied().unwrap_or_default()
    }

    fn is_paused(&self, machine: u64) -> bool {
        self.0.paused.lock().contains(&machine)
    }

    async fn until_resumed(&self, machine: u64) {
        while self.is_paused(machine) {
            sleep(RESUME_POLL_INTERVAL).await;
        }
    }

    /// Adds an event to the fingerprint, with its time.
    pub fn note(&self, event: impl Hash + Debug) {
        let age = self.age();
        tracing::trace!(?age, ?event);
        (age, event).hash(&mut *self.0.fingerprint.lock());
    }

    /// Hash of all events so far: each write and sync of a disk, and all bytes on the network.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.0.fingerprint.lock().finish()
    }
}

fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

/// Tokio's clock, which a test can pause. The wall clock begins on 2026-01-01 and can be set.
#[derive(Clone)]
pub struct SimClock {
    world: World,
    machine: u64,
    /// Skew of the wall clock, in milliseconds.
    error_ms: Arc<AtomicI64>,
}

/// When every simulation begins, in milliseconds since 1970.
pub const WALL_START_MS: u64 = 1_767_225_600_000;

impl Default for SimClock {
    fn default() -> Self {
        Self::new(&World::default(), 0)
    }
}

impl SimClock {
    fn new(world: &World, machine: u64) -> Self {
        Self { world: world.clone(), machine, error_ms: Arc::default() }
    }

    /// Steps the wall clock forward or back. The monotonic clock is unaffected.
    pub fn jump(&self, ms: i64) {
        self.error_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn unix_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.world.age().as_millis()).unwrap_or(u64::MAX);
        WALL_START_MS.saturating_add(elapsed).saturating_add_signed(self.error_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        self.world.age()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let world = self.world.clone();
        let machine = self.machine;
        async move {
            sleep(duration).await;
            world.until_resumed(machine).await;
        }
        .boxed()
    }
}

/// One simulated computer.
pub struct Machine {
    world: World,
    life: Life,
    ip: IpAddr,
    random: Dice,
    pub clock: SimClock,
    pub disk: SimDisk,
}

impl Machine {
    /// Creates a machine. `number` must be unique within the world. It is added to 127.0.0.0 to give the address.
    #[must_use]
    pub fn new(world: &World, number: u64) -> Self {
        let seed = world.0.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(number);
        let [high, low] = u16::try_from(number).unwrap_or(u16::MAX).to_be_bytes();
        Self {
            world: world.clone(),
            life: Life { machine: number, life: 0 },
            ip: IpAddr::V4(Ipv4Addr::new(127, 0, high, low)),
            random: Dice::new(seed),
            clock: SimClock::new(world, number),
            disk: SimDisk::new(world, number),
        }
    }

    #[must_use]
    pub const fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Returns the environment for a process that starts on this machine now.
    #[must_use]
    pub fn env(&self) -> Env {
        Env {
            clock: Arc::new(self.clock.clone()),
            random: Arc::new(self.random.clone()),
            threads: Arc::new(threads::SimThreads { world: self.world.clone(), machine: self.life.machine }),
            processes: Arc::new(processes::Scripted::default()),
            disk: Arc::new(self.disk.clone()),
            net: Arc::new(net::SimNet { world: self.world.clone(), life: self.life, ip: self.ip }),
        }
    }

    /// Kills the processes on this machine. Its connections break, and its files keep their visible content, synced or
    /// not. Code that still runs with an earlier [`Machine::env`] loses its disk and network.
    pub fn kill_processes(&mut self) {
        self.world.note(("kill", self.life.machine));
        self.world.end_life(self.life, true);
        self.life.life += 1;
        self.disk = self.disk.after_process_kill();
    }

    /// Cuts the power and reboots. Peers notice only when they write to a connection, and any part of the unsynced writes can be lost.
    /// Code that still runs with an earlier [`Machine::env`] loses its disk and network.
    pub fn crash(&mut self) {
        self.world.note(("crash", self.life.machine));
        self.world.end_life(self.life, false);
        self.life.life += 1;
        self.disk = self.disk.crash(&self.random);
    }
}
