//! The web service of a run with `--slow`. It records every request, as a service that bills for them would.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::sim::World;
use eigenshift_types::logic::{CallError, DEFAULT_CALL_TIME};
use eigenshift_types::{B256, TaskIndex};
use parking_lot::Mutex;

use crate::report;

/// The default of `Callbacks::long_call_capacity`.
pub const DEFAULT_CAPACITY: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// The bundle's `[limits] time`.
    pub time: Duration,
    /// How many long calls or observations a node runs at once.
    pub capacity: usize,
}

/// How the service treats one operator's requests about one question.
#[derive(Clone, Copy, Debug, Default)]
pub struct Behaviour {
    pub latency: Duration,
    /// A request that starts before the world has this age never gets a reply.
    pub hangs_until: Duration,
}

/// One run of an operator's AVS, between a start and a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    pub operator: u64,
    pub since: Duration,
}

/// What the logic sees in a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Input {
    pub question: u64,
    pub bundle: B256,
    pub block: u64,
    /// `None` in `observe`.
    pub task: Option<TaskIndex>,
}

/// Times are ages of the world, as in the log.
#[derive(Clone, Copy)]
pub struct Call {
    pub process: Process,
    pub input: Input,
    pub time_limit: Duration,
    pub started: Duration,
    pub ended: Option<Duration>,
    pub hangs: bool,
    pub has_reply: bool,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Process { operator, since } = self.process;
        let Input { question, bundle, block, task } = self.input;
        write!(f, "operator {operator} (up since {since:.1?}), question {question:#x}, task {task:?}, ")?;
        write!(f, "block {block}, bundle {bundle:#}: called at {:.1?}", self.started)?;
        if self.hangs {
            f.write_str(", hangs")?;
        }
        match self.ended {
            Some(at) if self.has_reply => write!(f, ", replied at {at:.1?}"),
            Some(at) => write!(f, ", dropped at {at:.1?}"),
            None => Ok(()),
        }
    }
}

#[derive(Default)]
pub struct SlowService {
    /// Keyed by question and operator.
    pub behaviours: BTreeMap<(u64, u64), Behaviour>,
    /// For the questions without an entry.
    pub fallback: Behaviour,
    /// In the order of their start.
    pub calls: Vec<Call>,
}

/// One process's access to the service.
#[derive(Clone)]
pub struct Client {
    pub service: Arc<Mutex<SlowService>>,
    pub process: Process,
    pub limits: CallLimits,
    pub world: World,
    pub env: Env,
}

/// Records the end of a call, also if the node cancels it.
struct Connection<'a> {
    client: &'a Client,
    position: usize,
    has_reply: bool,
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.client.service.lock().calls.get_mut(self.position) {
            call.ended = Some(self.client.world.age());
            call.has_reply = self.has_reply;
            report::note(format_args!("{call}"));
        }
    }
}

impl Client {
    /// Records the start of a call. Also returns its latency, unless it hangs.
    fn connect(&self, input: Input, time_limit: Duration) -> (Connection<'_>, Option<Duration>) {
        let process = self.process;
        let started = self.world.age();
        let mut service = self.service.lock();
        let known = service.behaviours.get(&(input.question, process.operator)).copied();
        let behaviour = known.unwrap_or(service.fallback);
        let hangs = started < behaviour.hangs_until;
        let call = Call { process, input, time_limit, started, ended: None, hangs, has_reply: false };
        report::note(format_args!("{call}"));
        let position = service.calls.len();
        service.calls.push(call);
        (Connection { client: self, position, has_reply: false }, (!hangs).then_some(behaviour.latency))
    }

    /// An ordinary bundle's call times out here, as in the sandbox. The engine must end a long call itself.
    pub async fn call(&self, input: Input, time_limit: Duration) -> Result<(), CallError> {
        let (mut connection, latency) = self.connect(input, time_limit);
        if time_limit <= DEFAULT_CALL_TIME && latency.is_none_or(|latency| latency > time_limit) {
            self.env.clock.sleep(time_limit).await;
            return Err(CallError::Deadline);
        }
        let Some(latency) = latency else { return std::future::pending().await };
        self.env.clock.sleep(latency).await;
        connection.has_reply = true;
        drop(connection);
        Ok(())
    }
}
