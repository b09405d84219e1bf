//! The admin listener's `GET /metrics`: the costs, which the public listener does not show.

use std::fmt;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use eigenshift_engine::AvsHandle;
use eigenshift_types::AvsId;
use http::header;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::registry::Registry;

use super::Admin;
use crate::costs::{AvsCosts, BurnRates, Costs};
use crate::metrics::{CONTENT_TYPE, Labels, Metric, counter, ether, gauge};
use crate::routes::{Routes, route};

const COUNTERS: [Metric<AvsCosts, f64>; 6] = [
    ("avs_gas_paid_ether", "Fees in the receipts of the AVS's transactions", |costs| ether(costs.gas_paid)),
    ("avs_gas_refunded_ether", "Refunds in the receipts of the AVS's transactions", |costs| ether(costs.gas_refunded)),
    ("avs_rpc_requests", "RPC requests of the AVS and its plugin", |costs| costs.rpc_requests as f64),
    ("avs_cpu_seconds", "CPU time of the AVS's plugin", |costs| seconds(costs.cpu_ms)),
    ("avs_tasks_eligible", "Answered tasks for which this operator was eligible", |costs| costs.tasks as f64),
    ("avs_tasks_signed", "Answered tasks that include this operator's signature", |costs| costs.tasks_signed as f64),
];

const GAUGES: [Metric<AvsCosts, u64>; 2] = [
    ("avs_memory_bytes", "Memory of the plugin's code, its running calls and the ledger", |costs| costs.memory_bytes),
    ("avs_disk_bytes", "Size of the files in the AVS's directory", |costs| costs.disk_bytes),
];

fn seconds(milliseconds: u64) -> f64 {
    Duration::from_millis(milliseconds).as_secs_f64()
}

fn labels(avs: &AvsId) -> Labels<1> {
    [("avs", avs.to_string())]
}

fn limit_samples(avs: &AvsHandle) -> impl Iterator<Item = (Labels<2>, u64)> {
    let limits = avs.budget_use().unwrap_or_default().limits_reached;
    limits.into_iter().map(|limit| ([("avs", avs.service().avs.to_string()), ("limit", limit.to_owned())], 1))
}

fn unlabelled<V>(value: V) -> impl Iterator<Item = (Labels<0>, V)> {
    std::iter::once(([], value))
}

fn reward_samples(costs: &Costs) -> Vec<(Labels<2>, f64)> {
    let mut samples = Vec::new();
    for (avs, costs) in &costs.avss {
        for reward in costs.rewards.iter().flat_map(|rewards| &rewards.tokens) {
            let labels = [("avs", avs.to_string()), ("token", reward.token.to_string())];
            samples.push((labels, reward.amount.parse::<f64>().unwrap_or_default()));
        }
    }
    samples
}

#[derive(Debug)]
struct CostMetrics {
    costs: Costs,
    days_left: Vec<(Labels<1>, f64)>,
    approvals: Vec<(Labels<1>, u64)>,
    limits_reached: Vec<(Labels<2>, u64)>,
}

impl Collector for CostMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let encoder = &mut encoder;
        let Costs { avss, shared } = &self.costs;
        for (name, help, read) in COUNTERS {
            counter(encoder, name, help, avss.iter().map(|(avs, costs)| (labels(avs), read(costs))))?;
        }
        for (name, help, read) in GAUGES {
            gauge(encoder, name, help, avss.iter().map(|(avs, costs)| (labels(avs), read(costs))))?;
        }
        let help = "Rewards submitted for this operator and its stakers, in the token's smallest unit";
        counter(encoder, "avs_rewards_submitted", help, reward_samples(&self.costs).into_iter())?;
        let help = "Days until the sender account is empty, at the last week's rate";
        gauge(encoder, "avs_balance_days_left", help, self.days_left.iter().cloned())?;
        let help = "Plugin versions and settings that await this operator's approval";
        gauge(encoder, "avs_pending_approvals", help, self.approvals.iter().cloned())?;
        let help = "1 for each limit that the plugin has reached in the last ten minutes";
        gauge(encoder, "avs_limit_reached", help, self.limits_reached.iter().cloned())?;
        counter(encoder, "shared_rpc_requests", "RPC requests that AVSs share", unlabelled(shared.rpc_requests))?;
        counter(encoder, "shared_cpu_seconds", "CPU time outside plugins", unlabelled(seconds(shared.cpu_ms)))?;
        gauge(encoder, "shared_memory_bytes", "The rest of the resident memory", unlabelled(shared.memory_bytes))?;
        gauge(encoder, "shared_disk_bytes", "The rest of the data directory", unlabelled(shared.disk_bytes))
    }
}

pub(super) fn routes() -> Routes<Admin> {
    Routes::new().with(route!(get, "/metrics", cost_metrics))
}

/// Returns the costs of all AVSs in Prometheus's text format.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/metrics",
    operation_id = "getCostMetrics",
    responses((status = 200, description = "The metrics.", body = String, content_type = "text/plain"))
))]
async fn cost_metrics(State(admin): State<Admin>) -> Response {
    let mut costs = admin.hosting.costs().await;
    costs.avss.retain(|avs, _| admin.avss.state(avs).is_some());
    let running = admin.avss.handles();
    let rates = BurnRates::of(&running, &costs);
    let limits_reached = running.iter().flat_map(limit_samples).collect();
    let mut metrics = CostMetrics { costs, days_left: Vec::new(), approvals: Vec::new(), limits_reached };
    for avs in &running {
        let service = avs.service();
        let spending = avs.spending();
        let days_left = rates.days_left(service.chain_id, spending.account, spending.balance);
        metrics.days_left.extend(days_left.map(|days| (labels(&service.avs), days)));
        metrics.approvals.push((labels(&service.avs), avs.pending_approvals() as u64));
    }
    let mut registry = Registry::with_prefix("eigenshift");
    registry.register_collector(Box::new(metrics));
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = prometheus_text::encode(&mut text, &registry);
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}
