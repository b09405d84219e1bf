//! Reads the nodes' log lines: passes applied entries and signatures to the invariants, and the other lines to the report.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use eigenshift_env::sim::World;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::truth::{Entry, Truth};
use crate::{captured, neighbour, report};

/// Collects the log lines of this process. `name` is the command that reproduces the run.
pub fn start(name: String, world: &World, truth: &Truth, has_neighbour: bool, verbose: bool) {
    if !report::start(name, world) {
        return;
    }
    let level = if verbose { Level::DEBUG } else { Level::INFO };
    let targets = Targets::new()
        .with_target("eigenshift", level)
        .with_target("eigenshift_consensus::applied", Level::TRACE)
        .with_target("eigenshift_engine::signed", Level::TRACE);
    let recorder = Recorder { world: world.clone(), truth: truth.clone(), has_neighbour, verbose };
    tracing_subscriber::registry().with(recorder.with_filter(targets)).init();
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

struct Recorder {
    world: World,
    truth: Truth,
    has_neighbour: bool,
    verbose: bool,
}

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
        let mut fields = Fields::default();
        event.record(&mut fields);
        let mut spans = context.event_scope(event).into_iter().flatten();
        let of_neighbour = spans.any(|span| span.extensions().get::<OfNeighbour>().is_some());
        let truth = if of_neighbour { &neighbour::TRUTH } else { &self.truth };
        match event.metadata().target() {
            // These lines do not say which AVS they are about.
            "eigenshift_consensus::applied" if self.has_neighbour => {}
            "eigenshift_consensus::applied" => {
                let mut number = |name| fields.take(name).parse().unwrap_or_default();
                let node = number("node");
                let index = number("index");
                let term = number("term");
                let leader = number("leader");
                self.truth.applied(node, index, Entry { term, leader, payload: fields.take("payload") });
            }
            "eigenshift_engine::signed" => {
                // One answer has a different digest under each operator table.
                let key = format!("{} under table {}", fields.take("key"), fields.take("table"));
                let digest = fields.take("digest");
                captured::judge::note_signature(&fields.take("account"), &digest);
                truth.signed(fields.take("operator"), fields.take("task"), key, digest);
            }
            target => {
                let operator = context.event_scope(event).and_then(|mut scope| {
                    scope.find_map(|span| span.extensions().get::<Operator>().map(|operator| operator.0))
                });
                let mut line = format!("{:.4?} {} {target}: ", self.world.age(), event.metadata().level());
                let message = fields.take("message");
                line.push_str(if of_neighbour { "(neighbour) " } else { "" });
                line.push_str(&message);
                for (name, value) in &fields.0 {
                    let _ = write!(line, " {name}={value}");
                }
                let operator = operator.unwrap_or(0);
                if fields.take("event").contains("batch-signature") {
                    truth.signed_batch(operator, serde_json::from_str(&fields.take("tasks")).unwrap_or_default());
                }
                if self.verbose {
                    println!("{operator} {line}");
                }
                report::keep(operator, line);
            }
        }
    }
}
