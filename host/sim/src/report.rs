//! What a run prints: each operator's last log lines, the violated invariant, and the seed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug, Write};
use std::sync::OnceLock;
use std::time::Duration;

use eigenshift_env::sim::World;
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::neighbour;
use crate::truth::{Entry, Truth};

/// How many log lines are kept for each operator.
const MAX_KEPT_LINES: usize = 12;

/// Exit code of a run that violated an invariant.
const EXIT_VIOLATION: i32 = 1;
/// Exit code of a run that never reached the situation under test.
const EXIT_UNTESTED: i32 = 3;

struct Run {
    name: String,
    world: World,
    truth: Truth,
    has_neighbour: bool,
    verbose: bool,
    /// The last log lines, by operator.
    lines: Mutex<BTreeMap<u64, VecDeque<String>>>,
}

static RUN: OnceLock<Run> = OnceLock::new();

/// Reports a violated invariant, and exits.
pub fn fail(rule: &str, what: fmt::Arguments<'_>) -> ! {
    if let Some(run) = RUN.get() {
        let age = run.world.age();
        // A hung thread may hold the lock.
        if let Some(lines) = run.lines.try_lock_for(Duration::from_secs(1)) {
            for (operator, lines) in &*lines {
                println!("last lines of operator {operator}:");
                lines.iter().for_each(|line| println!("  {line}"));
            }
        }
        println!("FAILED after {age:.3?} of simulated time: {}\n  rule: {rule}\n  {what}", run.name);
    } else {
        println!("FAILED: {rule}\n  {what}");
    }
    std::process::exit(EXIT_VIOLATION);
}

/// Exits because the run never reached the situation under test. No invariant is violated, but the run must not pass either.
pub fn untested(what: &str) -> ! {
    println!("UNTESTED: this did not happen: {what}");
    std::process::exit(EXIT_UNTESTED);
}

/// Collects the log lines of this process. `name` is the command that reproduces the run.
pub fn start(name: String, world: &World, truth: &Truth, has_neighbour: bool, verbose: bool) {
    let run = Run { name, world: world.clone(), truth: truth.clone(), has_neighbour, verbose, lines: Mutex::default() };
    if RUN.set(run).is_err() {
        return;
    }
    let level = if verbose { Level::DEBUG } else { Level::INFO };
    let targets = Targets::new()
        .with_target("eigenshift", level)
        .with_target("eigenshift_consensus::applied", Level::TRACE)
        .with_target("eigenshift_engine::signed", Level::TRACE);
    tracing_subscriber::registry().with(Recorder.with_filter(targets)).init();
}

/// The fields of an event or span, as text.
#[derive(Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Fields {
    fn take(&mut self, name: &str) -> String {
        self.0.remove(name).unwrap_or_default()
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}

/// The operator whose span a log line belongs to.
struct Operator(u64);

/// Marks the span of the second AVS.
struct OfNeighbour;

struct Recorder;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Recorder {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let (Ok(operator), Some(span)) = (fields.take("operator").parse(), context.span(id)) {
            span.extensions_mut().insert(Operator(operator));
        }
        if let Some(span) = context.span(id).filter(|_| fields.take("avs") == neighbour::NAME) {
            span.extensions_mut().insert(OfNeighbour);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let Some(run) = RUN.get() else { return };
        let mut fields = Fields::default();
        event.record(&mut fields);
        let mut spans = context.event_scope(event).into_iter().flatten();
        let of_neighbour = spans.any(|span| span.extensions().get::<OfNeighbour>().is_some());
        let truth = if of_neighbour { &neighbour::TRUTH } else { &run.truth };
        match event.metadata().target() {
            // These lines do not say which AVS they are about.
            "eigenshift_consensus::applied" if run.has_neighbour => {}
            "eigenshift_consensus::applied" => {
                let mut number = |name| fields.take(name).parse().unwrap_or_default();
                let node = number("node");
                let index = number("index");
                let term = number("term");
                let leader = number("leader");
                run.truth.applied(node, index, Entry { term, leader, payload: fields.take("payload") });
            }
            "eigenshift_engine::signed" => {
                truth.signed(fields.take("operator"), fields.take("task"), fields.take("key"), fields.take("digest"))
            }
            target => {
                let operator = context.event_scope(event).and_then(|mut scope| {
                    scope.find_map(|span| span.extensions().get::<Operator>().map(|operator| operator.0))
                });
                let mut line = format!("{:.4?} {} {target}: ", run.world.age(), event.metadata().level());
                let message = fields.take("message");
                line.push_str(if of_neighbour { "(neighbour) " } else { "" });
                line.push_str(&message);
                for (name, value) in &fields.0 {
                    let _ = write!(line, " {name}={value}");
                }
                let operator = operator.unwrap_or(0);
                if run.verbose {
                    println!("{operator} {line}");
                }
                let mut lines = run.lines.lock();
                let kept = lines.entry(operator).or_default();
                kept.push_back(line);
                if kept.len() > MAX_KEPT_LINES {
                    kept.pop_front();
                }
            }
        }
    }
}
