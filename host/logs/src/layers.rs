//! The `tracing` layers of a node: the operator's filter, each AVS's recent lines, and the audit trail.

use std::fmt::{Debug, Write};
use std::path::Path;

use eigenshift_api::Logs;
use eigenshift_types::Printable;
use serde::Deserialize;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{EnvFilter, FilterExt, filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

use crate::audit::{Trail, is_audit};

/// The field of spans and log lines that names their AVS.
const AVS: &str = "avs";

/// The value of `log-format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

/// Whether `metadata` describes a span with an `avs` field.
fn is_avs_span(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && metadata.fields().field(AVS).is_some()
}

/// Returns the first directive that is neither a level nor one of this program's targets. Such a filter would log nothing.
#[must_use]
pub fn unknown_directive(text: &str) -> Option<&str> {
    let is_known = |part: &&str| {
        part.is_empty()
            || part.contains(['=', '['])
            || canonical_level(part).parse::<LevelFilter>().is_ok()
            || ["eigenshift", "openraft"].iter().any(|name| part.starts_with(name))
    };
    text.split(',').map(str::trim).find(|part| !is_known(part))
}

/// Maps alternative level names to those of `tracing`.
fn canonical_level(level: &str) -> &str {
    match level.to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" => "error",
        "none" => "off",
        _ => level,
    }
}

/// Reads the user's filter. The Raft library is silent unless the filter names it.
fn parse_filter(text: &str) -> EnvFilter {
    let part = |part: &str| match part.trim().rsplit_once('=') {
        Some((of, level)) => format!("{of}={}", canonical_level(level)),
        None => canonical_level(part.trim()).to_owned(),
    };
    let mut directives = Vec::new();
    for directive in text.split(',').map(part) {
        // To an operator, the modules of `eigenshift_service` are part of the program: `eigenshift::channel` selects them too.
        directives.extend(directive.strip_prefix("eigenshift::").map(|rest| format!("eigenshift_service::{rest}")));
        directives.push(directive);
    }
    let levels = EnvFilter::new(directives.join(","));
    match "openraft=off".parse() {
        Ok(silence) if !text.contains("openraft") => levels.add_directive(silence),
        _ => levels,
    }
}

/// Applies the user's filter to log lines. Spans with an `avs` field always pass, because they attribute log lines to their AVS.
pub fn filter<S: Subscriber + for<'a> LookupSpan<'a>>(text: &str) -> impl Filter<S> + Send + Sync + 'static + use<S> {
    let is_log = filter_fn(|metadata| !is_audit(metadata));
    parse_filter(text).and(is_log).or(filter_fn(is_avs_span).with_max_level_hint(LevelFilter::ERROR))
}

/// Adds two layers to `subscriber`. One keeps each AVS's lines that pass the filter `text` in `logs`, for the admin
/// listener. The other writes the audit trail to `data_dir/audit`, whatever the filter is.
pub fn with_node_layers<S>(
    subscriber: S,
    text: &str,
    logs: Logs,
    data_dir: &Path,
) -> impl Subscriber + Send + Sync + use<S>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let audit =
        filter_fn(|metadata| is_audit(metadata) || is_avs_span(metadata)).with_max_level_hint(LevelFilter::INFO);
    let trail = Trail::new(data_dir.join("audit"), logs.clone());
    subscriber.with(PerAvsLayer(logs).with_filter(filter(text))).with(trail.with_filter(audit))
}

/// Returns the AVS named by the innermost enclosing span that has an `avs` field.
pub(crate) fn enclosing_avs<S>(event: &Event<'_>, context: &Context<'_, S>) -> Option<String>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let mut scope = context.event_scope(event)?;
    scope.find_map(|span| span.extensions().get::<SpanAvs>().map(|SpanAvs(avs)| avs.clone()))
}

/// Writes each line to the log of its AVS.
struct PerAvsLayer(Logs);

/// The value of a span's `avs` field, stored in the span's extensions.
struct SpanAvs(String);

#[derive(Default)]
struct Fields {
    avs: Option<String>,
    message: String,
    others: String,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            AVS => self.avs = Some(value.to_owned()),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            AVS => self.avs = Some(format!("{value:?}")),
            "message" => self.message = format!("{value:?}"),
            name => self.others += &format!(" {name}={value:?}"),
        }
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for PerAvsLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let (Some(avs), Some(span)) = (fields.avs, context.span(id)) {
            span.extensions_mut().insert(SpanAvs(avs));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        // A line inside an AVS's span belongs to that AVS. The line's own `avs` field is used only outside such
        // spans.
        let Some(avs) = enclosing_avs(event, &context).or(fields.avs).filter(|avs| self.0.keeps(avs)) else { return };
        let mut line = String::new();
        // If formatting the timestamp fails, write the line without it.
        let _ = SystemTime.format_time(&mut Writer::new(&mut line));
        let metadata = event.metadata();
        let _ = write!(line, " {:>5} {}: {}{}", metadata.level(), metadata.target(), fields.message, fields.others);
        self.0.write(&avs, Printable::Blanked.of(&line));
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::Env;
    use tracing::Instrument;

    use super::*;

    fn lines(logs: &Logs, avs: &str) -> Vec<String> {
        let page = logs.page(&avs.parse().unwrap(), 0).unwrap();
        // Cut off the time at the start of each line.
        page.lines.iter().map(|line| line.text.split_once(' ').unwrap().1.trim().to_owned()).collect()
    }

    #[test]
    fn the_raft_library_is_silent_unless_the_filter_names_it() {
        let logs = Logs::default();
        logs.open(&"a".parse().unwrap());
        for text in ["info", "info,eigenshift_engine=debug", "", "info,openraft=error"] {
            let registry = tracing_subscriber::registry().with(PerAvsLayer(logs.clone()).with_filter(filter(text)));
            tracing::subscriber::with_default(registry, || {
                tracing::error!(target: "openraft::engine", avs = "a", "with {text:?}");
                tracing::error!(target: "eigenshift_engine", avs = "a", "with {text:?}");
            });
        }
        let of_raft = lines(&logs, "a").into_iter().filter(|line| line.contains("openraft::engine"));
        assert_eq!(of_raft.collect::<Vec<_>>(), ["ERROR openraft::engine: with \"info,openraft=error\""]);
        assert_eq!(lines(&logs, "a").len(), 5);
    }

    #[test]
    fn a_filter_for_the_engine_covers_its_other_crates() {
        let logs = Logs::default();
        logs.open(&"a".parse().unwrap());
        let layer = PerAvsLayer(logs.clone()).with_filter(filter("info,eigenshift_engine=debug"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::debug!(target: "eigenshift_engine_authority::warrant", avs = "a", "selected");
            tracing::debug!(target: "eigenshift_chain", avs = "a", "not selected");
        });
        assert_eq!(lines(&logs, "a"), ["DEBUG eigenshift_engine_authority::warrant: selected"]);
    }

    #[tokio::test]
    async fn each_avs_gets_its_own_lines_from_tasks_pools_and_fields_with_any_filter() {
        let logs = Logs::default();
        for avs in ["a", "b"] {
            logs.open(&avs.parse().unwrap());
        }
        let text = "eigenshift_logs=info";
        let registry = tracing_subscriber::registry().with(PerAvsLayer(logs.clone()).with_filter(filter(text)));
        let _installed = tracing::subscriber::set_default(registry);
        let env = Env::real();
        let pool = env.threads.pool("test", 1, 1).unwrap();
        // The node makes such a span for each AVS. The filter has no rule for the span's target.
        let span = tracing::error_span!(target: "elsewhere", "avs", avs = %"a");
        let inner = env.clone();
        let work = async move {
            tracing::info!(number = 1, "in the task");
            let spawned = inner.spawn(async { tracing::warn!("in a task that the task started\nwith a second line") });
            spawned.await.unwrap();
            let _ = pool.run(|| tracing::debug!("below the level")).await;
            let dispatch = tracing::dispatcher::get_default(Clone::clone);
            pool.run(move || tracing::dispatcher::with_default(&dispatch, || tracing::info!("on a thread of a pool")))
                .await
                .unwrap();
            tracing::info!(avs = "b", "a field inside a span does not count");
        };
        env.spawn(work.instrument(span)).await.unwrap();
        tracing::info!(avs = "b", "outside of a span");
        tracing::info!(avs = "made-up", "of an unknown AVS");
        tracing::info!("of no AVS");
        let prefix = |level: &str, text: &str| format!("{level} eigenshift_logs::layers::tests: {text}");
        let of_a = [
            prefix("INFO", "in the task number=1"),
            prefix("WARN", "in a task that the task started with a second line"),
            prefix("INFO", "on a thread of a pool"),
            prefix("INFO", "a field inside a span does not count"),
        ];
        assert_eq!(lines(&logs, "a"), of_a);
        assert_eq!(lines(&logs, "b"), [prefix("INFO", "outside of a span")]);
    }

    #[test]
    fn a_filter_for_the_program_covers_the_service_and_never_the_audit_trail() {
        for (text, logged) in
            [("eigenshift=debug", 1), ("eigenshift::logs=debug", 1), ("debug,eigenshift::logs=off", 0), ("off", 0)]
        {
            let folder = tempfile::tempdir().unwrap();
            let logs = Logs::default();
            logs.open(&"a".parse().unwrap());
            let subscriber = with_node_layers(tracing_subscriber::registry(), text, logs.clone(), folder.path());
            tracing::subscriber::with_default(subscriber, || {
                tracing::debug!(target: "eigenshift_service::logs", avs = "a", "a line");
                tracing::info!(target: "eigenshift::audit", event = "signature", avs = "a");
            });
            assert_eq!(lines(&logs, "a").len(), logged, "{text}");
            let trail = std::fs::read_to_string(folder.path().join("audit/00000001.a.jsonl")).unwrap();
            assert_eq!(trail.lines().count(), 1, "{text}");
        }
    }

    #[test]
    fn alternative_level_names_are_accepted() {
        for (written, meant) in
            [("warning", "warn"), ("err", "error"), ("none, eigenshift=warning", "off,eigenshift=warn")]
        {
            assert_eq!(parse_filter(written).to_string(), parse_filter(meant).to_string());
        }
        assert_eq!(parse_filter("warning").max_level_hint(), Some(LevelFilter::WARN));
    }
}
