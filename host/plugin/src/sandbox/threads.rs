//! Run guests on threads of their own.
//!
//! A long-running guest would block I/O on the caller's runtime, so guests have dedicated threads: fast ones and slow
//! ones. A call usually starts on a fast thread, and most calls finish there, however often they wait for I/O. A call
//! that uses more than [`FAST_CPU_BUDGET`] of CPU time moves to the slow threads. These have the lowest scheduling priority, and
//! periodically all pause together so that other programs can run. If other programs starve a call there, the call moves to
//! one extra thread that gets a share of the busy cores.
//!
//! After two costly calls, the tenant's next calls start on the slow threads. Otherwise a tenant could send one costly call
//! after another, and each would spend its first millisecond at the expense of all others. All threads serve
//! tenants round-robin.
//!
//! Every call of an interpreter is costly, and must not wait for an idle core. So while a tenant has credit, its slow calls
//! spend their first [`MEDIUM_CPU_BUDGET`] on the medium threads. These have the normal priority, but are half as many as the
//! fast ones, and no fast call queues behind them.
//!
//! Long calls (see `long`) use only the slow threads. Those that compute run oldest first.
//!
//! One more thread, the ticker, increments the engine's epoch. That preempts guests, so that several can share a thread.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use eigenshift_env::threads::Cores;
use eigenshift_env::{self as env, Env};
use futures::future::{BoxFuture, Either, select};
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, oneshot};
use wasmtime::Engine;

use super::long::{LongCall, LongCalls};
use super::queue::{FairQueue, Lane};
use super::tenant::{SandboxTenant, Speed};
use crate::usage::Totals;

/// Interval between epochs. A CPU-bound guest yields after one to two ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(1);

/// CPU time that a call may use on the fast threads, over all its turns. A *turn* is one poll of the call's future.
const FAST_CPU_BUDGET: Duration = Duration::from_millis(1);

/// CPU time after which a call leaves the medium threads. Python's ordinary callbacks take about a third of it.
const MEDIUM_CPU_BUDGET: Duration = Duration::from_millis(30);

/// Which cores the slow threads may use. An unoptimised build shares the busy cores, because its ordinary calls use more than
/// [`FAST_CPU_BUDGET`], and a busy machine would starve them.
const SLOW_CORES: Cores = if cfg!(debug_assertions) { Cores::Shared } else { Cores::Idle };

/// A turn on a slow thread ends after two ticks of CPU time. If it takes this much wall time, the thread is being starved.
const STARVATION_THRESHOLD: Duration = Duration::from_millis(100);

/// Ticks for which the ticker keeps running after the last call, so that back-to-back calls need not wake it. Each tick
/// costs a wake-up, so a longer time would cost more than it saves.
const LINGER_TICKS: u32 = 2;

/// How often the ticker looks for timeouts while the only calls are long calls that wait.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(100);

/// A starved long call tries the slow threads again after this many seconds of CPU time. Otherwise a short burst of
/// load would confine all long calls to one thread for minutes.
const STARVED_CPU_SECONDS: u64 = 2;

/// Why a call has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfinished {
    #[error("the call timed out")]
    TimedOut,
    #[error("the call timed out behind older calls")]
    CrowdedOut,
    /// The threads are stopping, or the work panicked.
    #[error("a guest thread ended or panicked")]
    Lost,
}

thread_local! {
    /// CPU time of this thread that has already been attributed to a plugin.
    static ATTRIBUTED_CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The threads of one speed, and the jobs that wait for one of them.
#[derive(Default)]
struct ThreadGroup {
    queue: Mutex<FairQueue<Arc<Job>>>,
    work: Condvar,
}

struct Scheduler {
    fast: ThreadGroup,
    medium: ThreadGroup,
    slow: ThreadGroup,
    starved: ThreadGroup,
    stopping: AtomicBool,
    /// Number of calls that have not ended.
    active: AtomicUsize,
    /// Number of [`Ticking`] guards.
    ticking: AtomicUsize,
    /// Whether the ticker is asleep, waiting for the next call.
    ticker_sleeps: AtomicBool,
    wake_ticker: Notify,
    threads: Arc<dyn env::Threads>,
    clock: Arc<dyn env::Clock>,
    /// Mirrors the engine's epoch, which cannot be read.
    epoch: Arc<AtomicU64>,
    /// The calls whose callers wait, by [`Job::key`].
    timeouts: Mutex<BTreeMap<(Duration, usize), Weak<Job>>>,
}

/// Keeps the ticker running. A short call holds one until it ends, and a long call only during its turns.
struct Ticking(Arc<Scheduler>);

impl Ticking {
    fn new(scheduler: &Arc<Scheduler>) -> Self {
        scheduler.ticking.fetch_add(1, Ordering::SeqCst);
        if scheduler.ticker_sleeps.swap(false, Ordering::SeqCst) {
            scheduler.wake_ticker.notify_one();
        }
        Self(Arc::clone(scheduler))
    }
}

impl Drop for Ticking {
    fn drop(&mut self) {
        self.0.ticking.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The scheduling state of one plugin call.
struct Job {
    scheduler: Arc<Scheduler>,
    tenant: Arc<SandboxTenant>,
    /// When the call times out, on the monotonic clock.
    end: Duration,
    /// Counts the CPU time.
    totals: Arc<Totals>,
    /// Runs the call and sends the result to the caller. If the future is dropped before that, the caller gets an
    /// error. `None` once the call has ended.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// One of [`IDLE`], [`QUEUED`], [`RUNNING`], [`WOKEN`].
    state: AtomicU8,
    timed_out: AtomicBool,
    /// The ticker tells the caller about a timeout, so that the caller does not depend on a guest thread.
    timeout: Notify,
    has_begun: AtomicBool,
    /// Whether the caller has stopped waiting.
    is_abandoned: AtomicBool,
    progress: Mutex<Progress>,
    long: Option<LongCall>,
}

/// The job waits for I/O.
const IDLE: u8 = 0;
/// The job is in a queue.
const QUEUED: u8 = 1;
/// A thread runs the job.
const RUNNING: u8 = 2;
/// A thread runs the job, and the job was woken in the meantime. It gets another turn.
const WOKEN: u8 = 3;

struct Progress {
    speed: Speed,
    /// CPU time so far.
    used: Duration,
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        let woken = |state| match state {
            IDLE => Some(QUEUED),
            RUNNING => Some(WOKEN),
            _ => None,
        };
        if self.state.fetch_update(Ordering::AcqRel, Ordering::Acquire, woken) == Ok(IDLE) {
            self.queue();
        } else if self.scheduler.stopping.load(Ordering::Acquire) {
            self.abandon();
        }
    }
}

impl Job {
    fn key(self: &Arc<Self>) -> (Duration, usize) {
        (self.end, Arc::as_ptr(self).addr())
    }

    fn must_end(&self) -> bool {
        self.timed_out.load(Ordering::Acquire) || self.is_abandoned.load(Ordering::Acquire)
    }

    /// Takes the oldest job. Jobs that must end come first, so that they free their slots at once.
    fn take_oldest(jobs: &mut VecDeque<Arc<Self>>) -> Option<Arc<Self>> {
        let (position, _) = jobs.iter().enumerate().min_by_key(|(_, job)| (!job.must_end(), job.end))?;
        let oldest = jobs.remove(position)?;
        let now = oldest.scheduler.clock.monotonic();
        jobs.iter().filter_map(|job| job.long.as_ref()).for_each(|long| long.defer(now));
        Some(oldest)
    }

    /// Drops a job that no thread will run any more. If a thread runs the job now, that thread drops it. This method does not wait for
    /// that thread: the caller may be the ticker, and the job yields only while the ticker runs.
    fn abandon(&self) {
        if let Some(mut future) = self.future.try_lock()
            && future.take().is_some()
        {
            self.scheduler.active.fetch_sub(1, Ordering::Release);
        }
    }

    /// Decides where the next turn runs.
    fn choose_speed(&self) -> Speed {
        let mut progress = self.progress.lock();
        if self.long.is_none() && matches!(progress.speed, Speed::Medium | Speed::Slow) {
            let is_ordinary =
                progress.used < MEDIUM_CPU_BUDGET && self.tenant.has_credit(self.scheduler.clock.monotonic());
            progress.speed = if is_ordinary { Speed::Medium } else { Speed::Slow };
        }
        progress.speed
    }

    fn queue(self: Arc<Self>) {
        let scheduler = Arc::clone(&self.scheduler);
        if let Err(refused) = scheduler.group(self.choose_speed()).push(self, &scheduler.stopping) {
            refused.abandon();
        }
    }

    /// Runs until the guest yields, waits or ends.
    fn run(self: Arc<Self>) {
        self.state.store(RUNNING, Ordering::Release);
        let is_pending = self.poll();
        if is_pending && self.state.compare_exchange(RUNNING, IDLE, Ordering::AcqRel, Ordering::Acquire).is_err() {
            self.state.store(QUEUED, Ordering::Release);
            self.queue();
        }
    }

    /// Returns whether the job needs another turn.
    fn poll(self: &Arc<Self>) -> bool {
        let mut slot = self.future.lock();
        let Some(future) = slot.as_mut() else { return false };
        let begun = self.scheduler.clock.monotonic();
        let _ticking = self.long.is_some().then(|| Ticking::new(&self.scheduler));
        if let Some(long) = &self.long {
            long.begin_turn(begun);
            // The ticker may be late, and the guest must not respond to an HTTP timeout that came after its deadline.
            self.timed_out.fetch_or(begun >= self.end, Ordering::AcqRel);
        }
        if self.must_end() {
            *slot = None;
            self.scheduler.active.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        self.scheduler.count_time(&self.totals.cpu_around);
        self.has_begun.store(true, Ordering::Release);
        let waker = Waker::from(Arc::clone(self));
        let before = ATTRIBUTED_CPU_TIME.get();
        // A host function that panics ends its call, not the thread.
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut Context::from_waker(&waker))));
        let is_pending = matches!(polled, Ok(Poll::Pending)) && !self.scheduler.stopping.load(Ordering::Acquire);
        if is_pending {
            self.scheduler.count_time(&self.totals.cpu_calls);
        } else {
            *slot = None;
            self.scheduler.count_time(&self.totals.cpu_around);
            self.scheduler.active.fetch_sub(1, Ordering::Relaxed);
        }
        let wall_time = self.scheduler.clock.monotonic().saturating_sub(begun);
        self.record_progress(ATTRIBUTED_CPU_TIME.get().saturating_sub(before), wall_time, is_pending);
        is_pending
    }

    /// Records the CPU time and wall time of a turn. Moves the job to the slow threads once it has used up its budget on the fast ones.
    fn record_progress(&self, used: Duration, wall_time: Duration, is_pending: bool) {
        let mut progress = self.progress.lock();
        let before = progress.used;
        progress.used = before.saturating_add(used);
        if progress.speed == Speed::Medium {
            self.tenant.spend_credit(used, self.scheduler.clock.monotonic());
        }
        if let Some(long) = &self.long {
            long.end_turn(progress.used, wall_time, !is_pending);
            if wall_time >= STARVATION_THRESHOLD {
                progress.speed = Speed::Starved;
            } else if before.as_secs() / STARVED_CPU_SECONDS < progress.used.as_secs() / STARVED_CPU_SECONDS {
                progress.speed = Speed::Slow;
            }
        } else if before < FAST_CPU_BUDGET && progress.used >= FAST_CPU_BUDGET {
            progress.speed = Speed::Slow;
            self.tenant.record_costly_call();
        } else if progress.speed == Speed::Slow && wall_time >= STARVATION_THRESHOLD {
            progress.speed = Speed::Starved;
        }
    }
}

impl ThreadGroup {
    /// Queues a job. Returns the job as the error if the threads are stopping, because no thread would run it.
    fn push(&self, job: Arc<Job>, stopping: &AtomicBool) -> Result<(), Arc<Job>> {
        let mut queue = self.queue.lock();
        // Checked under the lock: `GuestThreads::drop` drops every job that is in the queue by then.
        if stopping.load(Ordering::Acquire) {
            return Err(job);
        }
        let lane = job.long.as_ref().map_or(Lane::Short, LongCall::lane);
        queue.push(job.tenant.id, lane, job);
        drop(queue);
        self.work.notify_one();
        Ok(())
    }

    /// Runs jobs until the threads are stopping. Calls `between` before each job.
    fn serve(&self, stopping: &AtomicBool, between: impl Fn()) {
        loop {
            between();
            let job = {
                let mut queue = self.queue.lock();
                loop {
                    if stopping.load(Ordering::Acquire) {
                        return;
                    }
                    match queue.pop(Job::take_oldest) {
                        Some(job) => break job,
                        None => self.work.wait(&mut queue),
                    }
                }
            };
            job.run();
        }
    }
}

impl Scheduler {
    fn group(&self, speed: Speed) -> &ThreadGroup {
        match speed {
            Speed::Fast => &self.fast,
            Speed::Medium => &self.medium,
            Speed::Slow => &self.slow,
            Speed::Starved => &self.starved,
        }
    }

    /// Adds the CPU time that this thread has used since the last count.
    fn count_time(&self, total: &AtomicU64) {
        let now = self.threads.cpu_time();
        let used = now.saturating_sub(ATTRIBUTED_CPU_TIME.replace(now));
        total.fetch_add(u64::try_from(used.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Wakes the calls that have timed out, so that their threads end them.
    fn wake_timed_out_calls(&self, now: Duration) {
        let mut expired = Vec::new();
        {
            let mut timeouts = self.timeouts.lock();
            while let Some(first) = timeouts.first_entry()
                && first.key().0 <= now
            {
                expired.extend(first.remove().upgrade());
            }
        }
        for job in expired {
            job.timed_out.store(true, Ordering::Release);
            job.timeout.notify_one();
            job.wake();
        }
    }
}

/// The threads that run guests. They end when this is dropped.
///
/// The queues need no bound: a call gets a slot from the budget before it is queued.
pub(crate) struct GuestThreads(Arc<Scheduler>);

impl Drop for GuestThreads {
    fn drop(&mut self) {
        self.0.stopping.store(true, Ordering::Release);
        for group in [&self.0.fast, &self.0.medium, &self.0.slow, &self.0.starved] {
            // A thread holds this lock from its check of `stopping` until it waits. So it either sees `stopping` or
            // gets the notification.
            let left = std::mem::take(&mut *group.queue.lock());
            group.work.notify_all();
            left.into_jobs().for_each(|job| job.abandon());
        }
        self.0.wake_ticker.notify_one();
    }
}

impl GuestThreads {
    /// Starts `count` fast and `count` slow threads, half as many medium ones, one for starved calls, and the ticker of the engine.
    pub(crate) fn start(env: &Env, engine: &Engine, count: usize) -> io::Result<Self> {
        let scheduler = Arc::new(Scheduler {
            fast: ThreadGroup::default(),
            medium: ThreadGroup::default(),
            slow: ThreadGroup::default(),
            starved: ThreadGroup::default(),
            stopping: AtomicBool::new(false),
            active: AtomicUsize::new(0),
            ticking: AtomicUsize::new(0),
            ticker_sleeps: AtomicBool::new(false),
            wake_ticker: Notify::new(),
            threads: Arc::clone(&env.threads),
            clock: Arc::clone(&env.clock),
            epoch: Arc::default(),
            timeouts: Mutex::default(),
        });
        // If a later thread does not start, dropping this stops the threads that have started.
        let threads = Self(Arc::clone(&scheduler));
        for number in 0..count.max(1) {
            let fast = Arc::clone(&scheduler);
            env.threads.spawn(&format!("guest-{number}"), Box::new(move || fast.fast.serve(&fast.stopping, || ())))?;
            let slow = Arc::clone(&scheduler);
            let body = Box::new(move || slow.slow.serve(&slow.stopping, || slow.threads.rest()));
            env.threads.spawn_background(&format!("guest-slow-{number}"), SLOW_CORES, body)?;
        }
        for number in 0..(count / 2).max(1) {
            let medium = Arc::clone(&scheduler);
            let body = Box::new(move || medium.medium.serve(&medium.stopping, || ()));
            env.threads.spawn(&format!("guest-medium-{number}"), body)?;
        }
        let starved = Arc::clone(&scheduler);
        let body = Box::new(move || starved.starved.serve(&starved.stopping, || starved.threads.rest()));
        env.threads.spawn_background("guest-starved", Cores::Shared, body)?;
        start_ticker(env, engine, scheduler)?;
        Ok(threads)
    }

    pub(crate) fn epoch(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.epoch)
    }

    /// Runs a tenant's work until it ends or the monotonic clock reaches `end`. The work is dropped when the caller
    /// stops waiting. `totals` counts its CPU time. `long` is set for a long call.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tenant: &Arc<SandboxTenant>,
        long: Option<&Arc<LongCalls>>,
        end: Duration,
        totals: &Arc<Totals>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Unfinished> {
        let (sender, result) = oneshot::channel();
        self.0.active.fetch_add(1, Ordering::SeqCst);
        let future = {
            // A long call only wakes the ticker, which then watches its timeout.
            let ticking = Some(Ticking::new(&self.0)).filter(|_| long.is_none());
            let scheduler = Arc::clone(&self.0);
            let totals = Arc::clone(totals);
            Box::pin(async move {
                let _ticking = ticking;
                let done = work.await;
                // Counted before the caller has the result, so that the caller can read what the call cost.
                scheduler.count_time(&totals.cpu_calls);
                // Fails when the caller has just stopped waiting.
                let _ = sender.send(done);
            })
        };
        let speed = if long.is_some() { Speed::Slow } else { tenant.first_speed() };
        let job = Arc::new(Job {
            scheduler: Arc::clone(&self.0),
            tenant: Arc::clone(tenant),
            end,
            totals: Arc::clone(totals),
            future: Mutex::new(Some(future)),
            state: AtomicU8::new(QUEUED),
            timed_out: AtomicBool::new(false),
            timeout: Notify::new(),
            has_begun: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            progress: Mutex::new(Progress { speed, used: Duration::ZERO }),
            long: long.map(LongCall::new),
        });
        self.0.timeouts.lock().insert(job.key(), Arc::downgrade(&job));
        Arc::clone(&job).queue();
        let mut caller = Caller { job: &job, has_result: false };
        if let Either::Left((Ok(result), _)) = select(result, pin!(job.timeout.notified())).await {
            caller.has_result = true;
            return Ok(result);
        }
        if !job.timed_out.load(Ordering::Acquire) {
            return Err(Unfinished::Lost);
        }
        let was_crowded_out = !job.has_begun.load(Ordering::Acquire)
            || job.long.as_ref().is_some_and(|long| long.was_crowded_out(self.0.clock.monotonic()));
        Err(if was_crowded_out { Unfinished::CrowdedOut } else { Unfinished::TimedOut })
    }
}

/// Wakes a job when its caller stops waiting, so that a thread drops the job even if it waits for I/O.
struct Caller<'a> {
    job: &'a Arc<Job>,
    has_result: bool,
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        self.job.scheduler.timeouts.lock().remove(&self.job.key());
        if !self.has_result {
            self.job.is_abandoned.store(true, Ordering::Release);
            Arc::clone(self.job).wake();
        }
    }
}

/// Starts the thread that increments the engine's epoch every [`TICK_INTERVAL`] while calls run. When the host stops, the thread
/// ends after the last call.
fn start_ticker(env: &Env, engine: &Engine, scheduler: Arc<Scheduler>) -> io::Result<()> {
    // The ticker needs a thread of its own. On a guest thread, a CPU-bound guest would stop the ticks that
    // interrupt it.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let engine = engine.weak();
    let clock = Arc::clone(&env.clock);
    let body = move || {
        runtime.block_on(async move {
            // Start asleep: the first call wakes the ticker.
            let mut idle = LINGER_TICKS;
            // Keep ticking while a guest runs: without epochs the guest would never notice that the threads are stopping.
            while !scheduler.stopping.load(Ordering::Acquire) || scheduler.active.load(Ordering::Acquire) > 0 {
                if idle >= LINGER_TICKS {
                    scheduler.ticker_sleeps.store(true, Ordering::SeqCst);
                    // A call that started before `ticker_sleeps` was set has not notified the ticker, so check again.
                    if scheduler.ticking.load(Ordering::SeqCst) == 0 {
                        let woken = pin!(scheduler.wake_ticker.notified());
                        if scheduler.active.load(Ordering::SeqCst) > 0 || scheduler.stopping.load(Ordering::Acquire) {
                            select(woken, clock.sleep(IDLE_TICK_INTERVAL)).await;
                        } else {
                            woken.await;
                        }
                    }
                    scheduler.ticker_sleeps.store(false, Ordering::Release);
                    idle = 0;
                }
                clock.sleep(TICK_INTERVAL).await;
                let Some(engine) = engine.upgrade() else { return };
                scheduler.epoch.fetch_add(1, Ordering::Relaxed);
                engine.increment_epoch();
                scheduler.wake_timed_out_calls(clock.monotonic());
                idle = if scheduler.ticking.load(Ordering::Acquire) == 0 { idle + 1 } else { 0 };
            }
        });
    };
    env.threads.spawn("guest-epoch", Box::new(body))
}

#[cfg(test)]
mod tests;
