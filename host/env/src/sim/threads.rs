//! Threads as tasks of the caller's runtime, so that results do not depend on the system's scheduler.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, mpsc};
use tokio::time::sleep;
use tracing::Instrument;

use super::World;
use crate::threads::Job;
use crate::{Pool, Threads};

/// Simulated threads. If jobs have no simulated latency, a pool runs them on the caller's thread.
pub(super) struct SimThreads {
    pub world: World,
    pub machine: u64,
}

/// Simulates a thread's scheduling latency, which is usually at most two milliseconds, plus the `disk` latency.
fn wake_up(world: &World, machine: u64, disk: Duration) -> BoxFuture<'static, ()> {
    let lateness = world.0.delays.as_ref().map_or(Duration::ZERO, |dice| {
        let max = if dice.once_in(50) { 40_000 } else { 2_000 };
        Duration::from_micros(100 + dice.below(max))
    });
    let world = world.clone();
    async move {
        sleep(lateness + disk).await;
        world.until_resumed(machine).await;
    }
    .boxed()
}

/// Delays each poll of a future. Work that arrives meanwhile is batched, as during a slow fsync.
struct Delayed {
    body: BoxFuture<'static, ()>,
    world: World,
    machine: u64,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl Future for Delayed {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { body, world, machine, waiting } = &mut *self;
        ready!(
            waiting.get_or_insert_with(|| wake_up(world, *machine, world.slowness(*machine).disk)).as_mut().poll(cx)
        );
        *waiting = None;
        body.as_mut().poll(cx)
    }
}

impl SimThreads {
    /// Returns the extra disk latency of each job, or `None` if jobs take no time at all.
    fn disk_time(&self) -> Option<Duration> {
        let disk = self.world.slowness(self.machine).disk;
        (self.world.0.delays.is_some() || !disk.is_zero()).then_some(disk)
    }
}

impl Threads for SimThreads {
    fn serve(&self, _name: &str, body: BoxFuture<'static, ()>) -> io::Result<()> {
        let world = self.world.clone();
        let machine = self.machine;
        match self.disk_time() {
            Some(_) => tokio::spawn(Delayed { body, world, machine, waiting: None }.in_current_span()),
            None => tokio::spawn(body.in_current_span()),
        };
        Ok(())
    }

    fn cores(&self) -> usize {
        2
    }

    fn pool(&self, name: &str, threads: usize, queue: usize) -> io::Result<Pool> {
        let Some(disk) = self.disk_time() else { return Ok(Pool::inline()) };
        // Curve arithmetic does not wait for the disk.
        let disk = if name == "bls" { Duration::ZERO } else { disk };
        let (sender, receiver) = mpsc::channel::<Job>(queue.max(1));
        let receiver = Arc::new(Mutex::new(receiver));
        for _ in 0..threads.max(1) {
            let receiver = Arc::clone(&receiver);
            let world = self.world.clone();
            let machine = self.machine;
            tokio::spawn(async move {
                loop {
                    let job = receiver.lock().await.recv().await;
                    let Some(job) = job else { return };
                    wake_up(&world, machine, disk).await;
                    job();
                }
            });
        }
        Ok(Pool::over(sender))
    }
}
