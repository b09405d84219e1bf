//! `GET /metrics`, in Prometheus's text format.
//!
//! Label cardinality is bounded: `avs` is an AVS of this node; the values of `event`, `phase` and `code` are defined by the node itself.
//! Codes chosen by a plugin or another node are counted under [`OTHER`](eigenshift_engine::counters::OTHER).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use eigenshift_engine::counters::Counter;
use eigenshift_engine::status::{AvsStatus, Cause, MissCause, Party, StateStatus};
use eigenshift_engine::times::{BOUNDS, TimedStep};
use eigenshift_engine::{AvsHandle, RequestTotals};
use eigenshift_types::logic::{Usage, UsageTotals};
use eigenshift_types::{Amount, CollectTree};
use prometheus_client::collector::Collector;
pub(crate) use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::Avss;
use crate::health::HealthReport;

/// Returns the metrics of the node and of all its AVSs. `now` is the time since 1970.
pub(crate) fn text(avss: &Avss, report: &HealthReport, now: Duration) -> String {
    let mut registry = Registry::with_prefix("eigenshift");
    registry.register_collector(Box::new(NodeMetrics { avss: avss.clone(), report: report.clone(), now }));
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = prometheus_text::encode(&mut text, &registry);
    text
}

/// A per-AVS metric: name, help text and accessor.
pub(crate) type Metric<S, V> = (&'static str, &'static str, fn(&S) -> V);

const GAUGES: [Metric<AvsStatus, u64>; 19] = [
    ("settings_proposed", "Pending proposals to change the cluster's settings", |avs| {
        avs.proposed_settings.len() as u64
    }),
    ("raft_term", "Term of the Raft group", |avs| avs.term),
    ("raft_leads", "Whether this node is the leader", |avs| u64::from(avs.leads)),
    ("ledger_applied_index", "Last log entry that this node has applied", |avs| avs.applied),
    ("ledger_members", "Members of the cluster", |avs| avs.members.len() as u64),
    ("tasks_live", "Tasks that have not ended", |avs| avs.live_tasks as u64),
    ("long_calls_running", "Long plugin calls that run on this node", |avs| {
        avs.questions.long_calls.map_or(0, |calls| calls.running as u64)
    }),
    ("long_calls_queued", "Long plugin calls that wait for a slot on this node", |avs| {
        avs.questions.long_calls.map_or(0, |calls| calls.queued as u64)
    }),
    ("long_calls_limit_seconds", "Time limit of a long call of the active plugin version, or 0", |avs| {
        avs.questions.long_calls.map_or(0, |calls| calls.limit_seconds)
    }),
    ("questions_open", "Contract events that need a task and have no result yet", |avs| avs.questions.open as u64),
    ("questions_waiting", "Open questions with a failed attempt", |avs| avs.questions.waiting as u64),
    (
        "questions_oldest_age_seconds",
        "Time since the block of the oldest open question that its plugin has not delayed, or 0",
        |avs| {
            let others = avs.questions.groups.iter().filter(|group| group.diagnosis.cause != Cause::Delayed);
            others.map(|group| group.oldest_age_seconds).max().min(avs.questions.oldest_age_seconds).unwrap_or_default()
        },
    ),
    ("questions_declined", "Questions that the active plugin version rejects", |avs| avs.questions.declined as u64),
    ("questions_intake_paused", "Whether so many questions wait that new ones stay on chain", |avs| {
        u64::from(avs.questions.is_intake_paused)
    }),
    ("questions_logs_pruned", "Whether blocks with pruned logs may hold open questions", |avs| {
        u64::from(avs.questions.has_pruned_logs)
    }),
    ("sweep_remaining_blocks", "Blocks that the running sweep has yet to check, or 0", |avs| {
        avs.questions.sweep.and_then(|sweep| Some(sweep.cursor.saturating_sub(sweep.next?).max(1))).unwrap_or_default()
    }),
    ("triggers_waiting", "Slots and requests with a failed attempt", |avs| avs.questions.waiting_triggers as u64),
    ("plugin_unapproved", "Plugin versions awaiting approval by this node's operator", |avs| {
        avs.bundles.unapproved.len() as u64
    }),
    ("plugin_waiting", "Plugin versions that need a change to this node's configuration", |avs| {
        avs.bundles.waiting.len() as u64
    }),
];

/// Gauges with fractional values, in seconds or ether.
const FLOAT_GAUGES: [Metric<AvsStatus, f64>; 3] = [
    ("chain_head_age_seconds", "Time since the newest block of the AVS's chain arrived", |avs| {
        Duration::from_millis(avs.head_age_ms).as_secs_f64()
    }),
    ("spent_today_ether", "Cost of the AVS's transactions since midnight (UTC)", |avs| ether(avs.spending.today)),
    ("spending_limit_ether", "Daily spending limit for the AVS's transactions", |avs| ether(avs.spending.most_per_day)),
];

/// Only for AVSs with shared state.
const STATE_GAUGES: [Metric<StateStatus, u64>; 8] = [
    ("state_held", "Whether this node has the shared map whose root is on chain", |state| {
        u64::from(state.keys.is_some())
    }),
    ("state_failing", "Whether this node cannot read the checkpoint, or get or store the shared map", |state| {
        u64::from(state.problem.is_some())
    }),
    ("state_copies", "Members that say they have that map, including this node", |state| state.holders.len() as u64),
    ("state_keys", "Keys in the shared map, or 0 if this node lacks it", |state| state.keys.unwrap_or(0)),
    ("state_bytes", "Size of the shared map, or 0 if this node lacks it", |state| state.bytes.unwrap_or(0)),
    ("state_limit_bytes", "Size at which the shared map is full", |state| state.max_bytes),
    ("state_disk_bytes", "Size of all versions of the shared map on this node", |state| state.disk_bytes),
    ("state_blocks_behind", "Blocks whose events the shared map does not include yet", |state| state.blocks_behind),
];

type ReadUpkeep = fn(&eigenshift_engine::status::UpkeepStatus) -> Option<u64>;

const STAKE_GAUGES: [(&str, &str, ReadUpkeep); 3] = [
    (
        "stake_expiry_timestamp_seconds",
        "When the stake registry stops taking questions, unless somebody refreshes it",
        |status| status.expiry,
    ),
    ("stake_sufficient", "Whether the stake registry counts at least its minimum stake", |status| {
        status.has_stake.map(u64::from)
    }),
    (
        "stake_refund_balance_percent",
        "The stake registry's balance for refunds, in percent of their daily cap",
        |status| status.funded_percent,
    ),
];

const RPC_COUNTERS: [Metric<RequestTotals, f64>; 3] = [
    ("rpc_requests", "Requests to the chain's endpoint; AVSs that share an endpoint share this count", |totals| {
        totals.requests as f64
    }),
    ("rpc_failures", "Requests to the chain's endpoint that got no reply", |totals| totals.failures as f64),
    ("rpc_seconds", "Total latency of requests to the chain's endpoint", |totals| totals.time.as_secs_f64()),
];

/// Events with a metric of their own: counter, metric name, help text and label.
const DEDICATED_EVENT_METRICS: [(Counter, &str, &str, &str); 8] = [
    (
        Counter::EarlyEviction,
        "early_evictions",
        "Times that this voter released tasks before their answers were final",
        "reason",
    ),
    (Counter::Loss, "transaction_losses", "Transactions that cost their sender more than came back", "reason"),
    (Counter::TriggerGivenUp, "triggers_given_up", "Slots and requests that ended without a result", "kind"),
    (Counter::Reorg, "deep_reorgs", "Reorgs of final blocks whose questions were already handled", "across"),
    (
        Counter::Question,
        "questions_closed",
        "Questions that ended without a result from this cluster, by reason",
        "reason",
    ),
    (Counter::Outvoted, "outvoted", "Tasks whose result differs from the response of this operator", "kind"),
    (Counter::Task, "tasks", "Ended tasks, by outcome", "outcome"),
    (
        Counter::OwnResponse,
        "own_responses",
        "Tasks with a result, by whether this operator's signature counted",
        "result",
    ),
];

const PLUGIN_GAUGES: [Metric<Usage, u64>; 2] = [
    ("plugin_calls_running", "Plugin calls in progress", |usage| usage.calls_running as u64),
    ("plugin_memory_reserved_bytes", "Memory reserved for plugin calls in progress", |usage| usage.memory_reserved),
];

const PLUGIN_COUNTERS: [Metric<UsageTotals, u64>; 10] = [
    ("plugin_calls", "Calls of the plugin", |totals| totals.calls),
    ("plugin_calls_reused", "Calls in an instance kept from an earlier call", |totals| totals.reused),
    ("plugin_fuel", "Fuel that calls have used", |totals| totals.fuel),
    ("plugin_chain_reads", "Reads of the chain", |totals| totals.chain_reads),
    ("plugin_keyvalue_operations", "Operations on the key-value store", |totals| totals.keyvalue_operations),
    ("plugin_secrets_revealed", "Secrets given to the plugin", |totals| totals.secrets_revealed),
    ("plugin_http_requests", "HTTP requests of the plugin", |totals| totals.http_requests),
    ("plugin_http_refused", "HTTP requests that the host did not send", |totals| totals.http_refused),
    ("plugin_log_lines", "Log lines of the plugin", |totals| totals.log_lines),
    ("plugin_log_lines_dropped", "Log lines over the limit of a call or an AVS", |totals| totals.log_lines_dropped),
];

const PLUGIN_TIMES: [Metric<UsageTotals, f64>; 2] = [
    ("plugin_cpu_seconds", "CPU time of plugin calls", |totals| totals.cpu.as_secs_f64()),
    ("plugin_around_cpu_seconds", "CPU time between plugin calls", |totals| totals.cpu_around.as_secs_f64()),
];

pub(crate) fn ether(amount: Amount) -> f64 {
    f64::from(amount.0) / 1e18
}

/// Collects the metrics of the node and its AVSs on each scrape.
struct NodeMetrics {
    avss: Avss,
    report: HealthReport,
    /// Time since 1970.
    now: Duration,
}

impl fmt::Debug for NodeMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeMetrics")
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let encoder = &mut encoder;
        let Self { avss, report, now } = self;
        let version = ("version", env!("CARGO_PKG_VERSION").to_owned());
        gauge(encoder, "build", "The version of the node", std::iter::once(([version], 1_u64)))?;
        let free = report.disk_free.map(|free| ([], free));
        gauge(encoder, "disk_free_bytes", "Free space on the node's data disk", free.into_iter())?;
        let problems = report.problems().map(|(avs, problems)| ([("avs", avs.to_string())], problems as u64));
        gauge(encoder, "avs_problems", "Health issues of the AVS on this node: see /readyz", problems)?;
        let phases = avss.entries().into_iter().map(|entry| (("avs", entry.avs.to_string()), entry.phase.as_str()));
        gauge(
            encoder,
            "avs_phase",
            "State of the AVS",
            phases.map(|(avs, phase)| ([avs, ("phase", phase.to_owned())], 1_u64)),
        )?;

        let handles = avss.handles();
        let avs_label = |avs: &AvsHandle| ("avs", avs.service().avs.to_string());
        let reversions = handles.iter().map(|avs| ([avs_label(avs)], avs.reverted_at()));
        let help = "When this node last began to recover from an old copy of its data, or 0";
        gauge(encoder, "reverted_timestamp_seconds", help, reversions)?;
        let table_ages = handles
            .iter()
            .filter_map(|avs| Some(([avs_label(avs)], now.as_secs().saturating_sub(u64::from(avs.table_time()?)))));
        let help = "Time since the reference timestamp of the newest operator table";
        gauge(encoder, "operator_table_age_seconds", help, table_ages)?;
        let cadences = handles.iter().filter_map(|avs| Some(([avs_label(avs)], u64::from(avs.table_cadence()?))));
        let help = "Interval between EigenLayer's scheduled operator tables";
        gauge(encoder, "operator_table_cadence_seconds", help, cadences)?;
        let statuses: Vec<_> = handles.iter().map(|avs| ([avs_label(avs)], avs.status())).collect();
        for (name, help, read) in GAUGES {
            gauge(encoder, name, help, statuses.iter().map(|(avs, status)| (avs.clone(), read(status))))?;
        }
        for (name, help, read) in FLOAT_GAUGES {
            gauge(encoder, name, help, statuses.iter().map(|(avs, status)| (avs.clone(), read(status))))?;
        }
        for (name, help, read) in STATE_GAUGES {
            let samples = statuses.iter().filter_map(|(avs, status)| Some((avs.clone(), read(status.state.as_ref()?))));
            gauge(encoder, name, help, samples)?;
        }
        let stuck = statuses.iter().flat_map(|([avs], status)| {
            let mut counts = BTreeMap::new();
            // One series always exists, so that dashboards have a line.
            counts.insert((Cause::Unknown, Party::OtherOperators), 0_u64);
            let incidents = status.questions.groups.iter().filter(|group| group.diagnosis.cause.is_incident());
            counts.extend(incidents.map(|group| ((group.diagnosis.cause, group.diagnosis.party), group.count as u64)));
            counts.into_iter().map(|((cause, party), count)| {
                ([avs.clone(), ("cause", cause.name().to_owned()), ("party", party.name().to_owned())], count)
            })
        });
        gauge(encoder, "questions_stuck", "Open questions for which somebody must act, by cause and party", stuck)?;
        // Unlike its series in `events`, this one starts at 0, so an alert sees the first loss.
        let losses = handles
            .iter()
            .map(|avs| ([avs_label(avs)], avs.counters().get(Counter::EventDropped.name(), "pruned-logs")));
        counter(encoder, "pruned_ranges_given_up", "Block ranges skipped because their logs are pruned", losses)?;
        let balances = statuses.iter().filter_map(|(avs, status)| Some((avs.clone(), ether(status.spending.balance?))));
        gauge(encoder, "balance_ether", "Balance of the account that sends the AVS's transactions", balances)?;
        let silences = statuses.iter().flat_map(|([avs], status)| {
            status.members.iter().filter_map(|member| {
                let silence = Duration::from_millis(member.silent_ms?).as_secs_f64();
                Some(([avs.clone(), ("node", member.node.to_string())], silence))
            })
        });
        gauge(encoder, "member_silent_seconds", "Time since another member last responded to this node", silences)?;
        let endpoints = statuses.iter().flat_map(|([avs], status)| {
            status.endpoints.iter().map(|endpoint| {
                let is_healthy = endpoint.trouble().is_none();
                ([avs.clone(), ("endpoint", endpoint.url.clone())], u64::from(is_healthy))
            })
        });
        gauge(
            encoder,
            "rpc_endpoint_good",
            "Whether an endpoint of the AVS's chain responds and is up to date",
            endpoints,
        )?;
        source_chains(encoder, &statuses, *now)?;
        tally(encoder, &statuses)?;
        let signers = statuses.iter().flat_map(|([avs], status)| {
            status
                .signers
                .iter()
                .map(|(name, trouble)| ([avs.clone(), ("signer", name.clone())], u64::from(trouble.is_none())))
        });
        gauge(encoder, "signer_up", "Whether a remote signer responds and has its key", signers)?;
        let channels = statuses.iter().filter_map(|(avs, status)| {
            let channel = status.bundles.channel.as_ref()?;
            let is_up = channel.error.is_none();
            (!is_up || channel.checked_at_ms.is_some()).then(|| (avs.clone(), u64::from(is_up)))
        });
        gauge(encoder, "plugin_channel_up", "Whether the last check of the plugin's channel succeeded", channels)?;
        for (name, help, read) in STAKE_GAUGES {
            gauge(
                encoder,
                name,
                help,
                handles.iter().filter_map(|avs| Some(([avs_label(avs)], read(&avs.upkeep())?))),
            )?;
        }
        for (name, help, read) in RPC_COUNTERS {
            counter(encoder, name, help, handles.iter().map(|avs| ([avs_label(avs)], read(&avs.request_totals()))))?;
        }
        steps(encoder, &handles)?;

        let counts: Vec<_> = handles.iter().map(|avs| (avs_label(avs), avs.counters().bounded())).collect();
        for (wanted, name, help, label) in DEDICATED_EVENT_METRICS {
            let samples = counts.iter().flat_map(|(avs, counts)| {
                let mut own: BTreeMap<&str, u64> =
                    wanted.initial_codes().into_iter().map(|code| (code, 0)).collect_tree();
                let counted = counts.iter().filter(|((event, _), _)| *event == wanted.name());
                own.extend(counted.map(|((_, code), count)| (code.as_str(), *count)));
                own.into_iter().map(|(code, count)| ([avs.clone(), (label, code.to_owned())], count))
            });
            counter(encoder, name, help, samples)?;
        }
        let events = counts.iter().flat_map(|(avs, counts)| {
            let others = counts
                .iter()
                .filter(|((event, _), _)| DEDICATED_EVENT_METRICS.iter().all(|(own, ..)| own.name() != *event));
            others.map(|((event, code), count)| {
                ([avs.clone(), ("event", String::from(*event)), ("code", code.clone())], *count)
            })
        });
        counter(encoder, "events", "Other events on this node, by outcome", events)?;

        let usages: Vec<_> = handles.iter().filter_map(|avs| Some(([avs_label(avs)], avs.usage()?))).collect();
        for (name, help, read) in PLUGIN_GAUGES {
            gauge(encoder, name, help, usages.iter().map(|(avs, usage)| (avs.clone(), read(usage))))?;
        }
        for (name, help, read) in PLUGIN_COUNTERS {
            counter(encoder, name, help, usages.iter().map(|(avs, usage)| (avs.clone(), read(&usage.totals))))?;
        }
        for (name, help, read) in PLUGIN_TIMES {
            counter(encoder, name, help, usages.iter().map(|(avs, usage)| (avs.clone(), read(&usage.totals))))?;
        }
        let failures = usages.iter().flat_map(|([avs], usage)| {
            usage.failures.iter().map(|(code, count)| ([avs.clone(), ("code", String::from(*code))], *count))
        });
        counter(encoder, "plugin_calls_failed", "Plugin calls that the host aborted, by reason", failures)
    }
}

/// A metric's labels.
pub(crate) type Labels<const N: usize> = [(&'static str, String); N];

/// Encodes the gauges of the source chains.
fn source_chains(
    encoder: &mut DescriptorEncoder<'_>,
    statuses: &[(Labels<1>, AvsStatus)],
    now: Duration,
) -> fmt::Result {
    let mut ages = Vec::new();
    let mut waits = Vec::new();
    for ([avs], status) in statuses {
        for chain in &status.source_chains {
            let labels = [avs.clone(), ("chain", chain.id.to_string())];
            // The timestamp is 0 until the endpoint has replied.
            if chain.head_time > 0 {
                ages.push((labels.clone(), now.as_secs().saturating_sub(chain.head_time)));
            }
            waits.push((labels, u64::from(chain.waiting.is_some())));
        }
    }
    let help = "Time since the timestamp of the newest known block of a source chain";
    gauge(encoder, "source_chain_head_age_seconds", help, ages.into_iter())?;
    let help = "Whether questions and reads of a source chain wait for its next block or its endpoint";
    gauge(encoder, "source_chain_waiting", help, waits.into_iter())
}

/// Encodes what the contracts say about their questions.
fn tally(encoder: &mut DescriptorEncoder<'_>, statuses: &[(Labels<1>, AvsStatus)]) -> fmt::Result {
    let mut asked = Vec::new();
    let mut states = Vec::new();
    let mut ages = Vec::new();
    let mut missed = Vec::new();
    for ([avs], status) in statuses {
        // The block is 0 until a count has succeeded.
        for tally in status.tally.iter().filter(|tally| tally.block > 0) {
            let contract = ("contract", tally.contract.to_string());
            let with = |label: &'static str, value: &str| [avs.clone(), contract.clone(), (label, value.to_owned())];
            let counts = [
                ("answered", tally.answered),
                ("open", tally.open),
                ("expired", tally.expired),
                ("unchecked", tally.unchecked),
            ];
            states.extend(counts.map(|(state, count)| (with("state", state), u64::from(count))));
            for cause in MissCause::ALL {
                let count = tally.missed.iter().find(|found| found.cause == *cause).map_or(0, |found| found.count);
                missed.push((with("cause", cause.name()), u64::from(count)));
            }
            let age = tally.oldest_open_time.map_or(0, |time| status.chain_time.saturating_sub(time));
            ages.push(([avs.clone(), contract.clone()], age));
            asked.push(([avs.clone(), contract], u64::from(tally.asked)));
        }
    }
    gauge(encoder, "tally_asked", "Questions that the contract has", asked.into_iter())?;
    gauge(encoder, "tally_questions", "The contract's questions, by state", states.into_iter())?;
    let help = "Time since the block of the contract's oldest open question, or 0";
    gauge(encoder, "tally_oldest_open_age_seconds", help, ages.into_iter())?;
    gauge(encoder, "tally_missed", "Open questions that the cluster has missed, by cause", missed.into_iter())
}

/// Encodes the duration histograms of the task steps.
fn steps(encoder: &mut DescriptorEncoder<'_>, handles: &[AvsHandle]) -> fmt::Result {
    let help = "Duration of a task's steps as seen by this node: certificate, transaction, confirmation";
    let mut metric = encoder.encode_descriptor("task_step_seconds", help, None, MetricType::Histogram)?;
    for avs in handles {
        for (step, histogram) in TimedStep::ALL.into_iter().zip(avs.steps()) {
            let labels = [("avs", avs.service().avs.to_string()), ("step", step.as_str().to_owned())];
            let bounds = BOUNDS.into_iter().chain([f64::INFINITY]);
            let buckets: Vec<(f64, u64)> = bounds.zip(histogram.buckets).collect();
            let count = histogram.buckets.iter().sum();
            metric.encode_family(&labels)?.encode_histogram::<NoLabelSet>(histogram.sum, count, &buckets, None)?;
        }
    }
    Ok(())
}

pub(crate) fn gauge<const N: usize, V: EncodeGaugeValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    samples: impl Iterator<Item = (Labels<N>, V)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in samples {
        metric.encode_family(&labels)?.encode_gauge(&value)?;
    }
    Ok(())
}

pub(crate) fn counter<const N: usize, V: EncodeCounterValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    samples: impl Iterator<Item = (Labels<N>, V)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, value) in samples {
        metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}
