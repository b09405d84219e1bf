//! `GET /v1/overview`: the health and the costs of all AVSs.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use eigenshift_engine::AvsHandle;
use eigenshift_engine::status::{Diagnosis, Headline};
use eigenshift_types::{Address, AvsId};
use futures::future::join;
use serde::{Deserialize, Serialize};

use super::Admin;
use crate::avss::{AvsEntry, Phase};
use crate::costs::{AvsCosts, BurnRates, SharedCosts, SubmittedRewards};
use crate::error::{ApiResult, ErrorBody};
use crate::routes::{Routes, route};

const MAX_ROWS: usize = 100;

/// The reply to `GET /v1/overview`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Overview {
    /// Ordered by id.
    pub avss: Vec<AvsOverview>,
    pub shared: SharedCosts,
    /// Number of AVSs on all pages.
    pub total: usize,
    /// The `after` of the next page. Null on the last page.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub next: Option<AvsId>,
    /// The URL of the public listener. Null on an outbound-only node.
    pub public_url: Option<String>,
}

/// One AVS in the overview. An AVS that is not running has only its phase, its totals and its disk usage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AvsOverview {
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub avs: AvsId,
    pub phase: Phase,
    pub failure: Option<ErrorBody>,
    pub headline: Option<Headline>,
    /// What holds up the largest group of questions for which somebody must act.
    pub diagnosis: Option<Diagnosis>,
    /// The health issues that `/readyz` lists. They may be a minute old if a member is slow to reply.
    pub problems: Vec<String>,
    pub open_questions: usize,
    /// Answered tasks for which this operator was eligible.
    pub tasks: u64,
    /// Those of them whose certificate includes this operator's signature.
    pub tasks_signed: u64,
    /// Plugin versions and settings proposals that await this operator's approval.
    pub pending_approvals: usize,
    /// The fees in this node's receipts, in decimal. Includes cancellations, reverts and L1 data fees, but no ether that a
    /// transaction transfers.
    pub gas_paid_wei: String,
    /// What the AVS's contracts have refunded to the sender in those receipts, in decimal.
    pub gas_refunded_wei: String,
    /// What today's transactions have cost, what has come back, and why the two differ. Null before the first receipt.
    #[serde(default)]
    pub margin: Option<String>,
    /// Null if the AVS has no operator set or no rewards coordinator, and until the node has first read that chain.
    pub rewards_submitted: Option<SubmittedRewards>,
    /// The account that sends the AVS's transactions.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub sender: Option<Address>,
    /// In decimal. Null until the node has read it, or if the AVS submits no results on chain.
    pub balance_wei: Option<String>,
    /// How long the balance lasts if all running AVSs with this sender pay for gas as in the last week, less refunds. Null if
    /// they paid nothing on balance, and in the first ten minutes.
    pub days_left: Option<f64>,
    /// Requests that the AVS and its plugin sent to the endpoints of all its chains.
    pub rpc_requests: u64,
    /// CPU time of the AVS's plugin.
    pub cpu_ms: u64,
    /// An estimate: the plugin's compiled code and kept instances, what its calls and its compiler have reserved, and the ledger.
    pub memory_bytes: u64,
    /// The most that the plugin may borrow of the node's `max-memory-bytes`. Null if no plugin runs.
    pub max_memory_bytes: Option<u64>,
    /// The limits that the plugin has reached in the last ten minutes: configuration keys and error codes.
    #[serde(default)]
    pub limits_reached: Vec<String>,
    /// Size of the files in `avs/ID`: signing guard, bundles and key-value store.
    pub disk_bytes: u64,
    /// When the totals began, in milliseconds since 1970.
    pub since_ms: u64,
}

impl AvsOverview {
    fn inactive(entry: AvsEntry, costs: AvsCosts) -> Self {
        Self {
            avs: entry.avs,
            phase: entry.phase,
            failure: entry.failure,
            headline: None,
            diagnosis: None,
            problems: Vec::new(),
            open_questions: 0,
            tasks: costs.tasks,
            tasks_signed: costs.tasks_signed,
            pending_approvals: 0,
            gas_paid_wei: costs.gas_paid.0.to_string(),
            gas_refunded_wei: costs.gas_refunded.0.to_string(),
            rewards_submitted: costs.rewards,
            margin: None,
            sender: None,
            balance_wei: None,
            days_left: None,
            rpc_requests: costs.rpc_requests,
            cpu_ms: costs.cpu_ms,
            memory_bytes: costs.memory_bytes,
            max_memory_bytes: None,
            limits_reached: Vec::new(),
            disk_bytes: costs.disk_bytes,
            since_ms: costs.since_ms,
        }
    }

    fn add_live_state(&mut self, avs: &AvsHandle, rates: &BurnRates) {
        let questions = avs.questions_status();
        let spending = avs.spending();
        self.headline = questions.headline;
        self.open_questions = questions.open;
        self.diagnosis =
            questions.groups.into_iter().map(|group| group.diagnosis).find(|diagnosis| diagnosis.cause.is_incident());
        self.pending_approvals = avs.pending_approvals();
        if let Some(budget) = avs.budget_use() {
            self.max_memory_bytes = Some(budget.max_memory_bytes);
            self.limits_reached = budget.limits_reached.into_iter().map(str::to_owned).collect();
        }
        self.margin = spending.margin;
        self.sender = Some(spending.account);
        self.balance_wei = spending.balance.map(|balance| balance.0.to_string());
        self.days_left = rates.days_left(avs.service().chain_id, spending.account, spending.balance);
    }
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct OverviewQuery {
    /// Only AVSs whose id sorts after this one are returned.
    after: Option<String>,
    /// The maximum number of AVSs. Default: 100. Other values count as at least 1 and at most 100.
    limit: Option<usize>,
}

pub(super) fn routes() -> Routes<Admin> {
    Routes::new().with(route!(get, "/v1/overview", overview))
}

/// Lists the health and the costs of all AVSs.
///
/// The command is `eigenshift status --all`.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/overview",
    operation_id = "getOverview",
    params(OverviewQuery),
    responses(
        (status = 200, description = "One page of AVSs.", body = Overview),
        (status = 400, description = "`malformed`: the query cannot be parsed.", body = ErrorBody),
    )
))]
async fn overview(
    State(admin): State<Admin>,
    query: Result<Query<OverviewQuery>, QueryRejection>,
) -> ApiResult<Overview> {
    let Query(OverviewQuery { after, limit }) = query?;
    let limit = limit.unwrap_or(MAX_ROWS).clamp(1, MAX_ROWS);
    let mut entries = admin.avss.entries();
    let total = entries.len();
    entries.retain(|entry| after.as_deref().is_none_or(|after| entry.avs.as_str() > after));
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    let next = entries.last().filter(|_| has_more).map(|entry| entry.avs.clone());

    let handles: Vec<Option<AvsHandle>> = entries.iter().map(|entry| admin.avss.get(entry.avs.as_str()).ok()).collect();
    let running: Vec<AvsHandle> = handles.iter().flatten().cloned().collect();
    let ((), costs) = join(admin.checks.refresh(&admin.env, running), admin.hosting.costs()).await;
    let rates = BurnRates::of(&admin.avss.handles(), &costs);
    let no_costs = AvsCosts { since_ms: admin.env.clock.unix_ms(), ..AvsCosts::default() };
    let mut avss = Vec::new();
    for (entry, handle) in entries.into_iter().zip(handles) {
        let own_costs = costs.avss.get(&entry.avs).unwrap_or(&no_costs).clone();
        let mut row = AvsOverview::inactive(entry, own_costs);
        if let Some(handle) = handle {
            row.problems = admin.checks.problems(&row.avs);
            row.add_live_state(&handle, &rates);
            // Each AVS may have many open questions to go through.
            tokio::task::yield_now().await;
        }
        avss.push(row);
    }
    Ok(Json(Overview { avss, shared: costs.shared, total, next, public_url: admin.hosting.public_url() }))
}
