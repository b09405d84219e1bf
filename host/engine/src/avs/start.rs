//! Constructs the parts of one AVS, and wires them up.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_aggregation::Events;
use eigenshift_engine_outbox::spending::Spending;
use eigenshift_engine_outbox::{Outbox, Setup};
use eigenshift_env::Env;
use eigenshift_env::coalescer::Coalescer;
use eigenshift_env::json_file::JsonFile;
use tokio::sync::watch;
use tracing::Span;

use super::join::Joins;
use super::loops::Loops;
use super::open::{Opened, open};
use super::{AvsHandle, AvsOptions, StartError};
use crate::applications::intake::Intake;
use crate::bundles::Bundles;
use crate::context::AvsContext;
use crate::health::Health;
use crate::peers::screen::LedgerScreen;
use crate::questions::Queue;
use crate::questions::backlog::Backlog;
use crate::results::reader::ResultReader;
use crate::settings::Ballot;
use crate::shared_map::MapKeeper;
use crate::tasks::aggregate::certify::Certifier;
use crate::tasks::aggregate::collect::Collector;
use crate::tasks::create::TaskCreator;
use crate::tasks::create::planned::PlanSender;
use crate::tasks::observe::service::ObservationService;
use crate::tasks::respond::Responder;
use crate::tasks::respond::deliver::ResponseSender;
use crate::tasks::respond::repeats::Repeats;
use crate::tasks::runner::Runner;
use crate::tasks::submit::Submitter;
use crate::tasks::submit::batch::Batcher;
use crate::tasks::validate::origin::OriginChecker;
use crate::tasks::verify::audit::Audit;
use crate::tasks::verify::endings::EndingApprover;

/// How long an aggregator defers signature verification while it waits for enough responses for a certificate. One aggregate signature
/// check then covers all of them, which saves a small cluster a tenth of its CPU time. No certificate waits for this delay. It
/// exceeds the spread between the responses of loaded or distant operators.
const VERIFY_DELAY: Duration = Duration::from_millis(250);

/// Starts the loops of one AVS. Their log lines belong to the caller's tracing span.
#[eigenshift_env::boxed]
pub async fn start(env: &Env, options: AvsOptions) -> Result<AvsHandle, StartError> {
    let Opened { ctx, operator, own_drafts, evidence, result_store } = open(env, &options).await?;
    let outbox = open_outbox(&ctx, &options).await;
    let health = Arc::new(Health::new(ctx.clone(), options.host.peer_heads.clone()));
    ctx.diagnosis.subscribe(Arc::<Health>::downgrade(&health));
    let ballot =
        Ballot::open(ctx.clone(), operator.clone(), options.file(env, "settings.json"), options.settings_pause).await;
    let aggregation_options = eigenshift_aggregation::Options {
        concurrency: env.threads.cores(),
        batch_delay: VERIFY_DELAY,
        ..Default::default()
    };
    let (aggregation, events) = eigenshift_aggregation::Service::start(aggregation_options, env, ctx.pools.bls.clone());
    let observing = Arc::new(ObservationService::new(ctx.clone(), health.clone()));
    let audit = Arc::new(Audit::new(ctx.clone(), health.clone()));
    let creator = TaskCreator::new(ctx.clone(), outbox.clone(), health.clone(), observing.clone(), own_drafts);
    let origins = Arc::new(OriginChecker::new(ctx.clone(), health.clone()));
    let handle = AvsHandle {
        operator,
        replica: options.replica.clone(),
        batcher: Arc::new(Batcher::new(ctx.clone(), outbox.clone())),
        collector: Collector::new(ctx.clone(), aggregation),
        intake: Arc::new(Intake::new(ctx.clone(), creator.clone(), !options.timers.is_empty())),
        results: Arc::new(ResultReader::new(ctx.clone(), audit.own_responses.clone())),
        creator,
        bundles: Arc::new(Bundles::new(ctx.clone(), options.bundles.clone(), options.callbacks.bundle_digest())),
        funds: outbox.funds.clone(),
        evidence,
        times: Arc::default(),
        filters: Arc::default(),
        round: Arc::default(),
        round_lock: Arc::default(),
        joins: Arc::new(Joins::new(ctx.clone(), options.host.http.clone())),
        ballot: Arc::new(ballot),
        observing,
        endings: Arc::new(EndingApprover::new(ctx.clone(), outbox.clone(), origins.clone())),
        queue: Arc::new(Queue::new(ctx.clone(), health.clone())),
        backlog: Arc::new(Backlog::new(audit.clone())),
        channel: Arc::default(),
        upkeep: Arc::default(),
        shared_map: Arc::new(MapKeeper::new(ctx.clone())),
        rotations: Arc::default(),
        payloads: Arc::new(super::repeats::Payloads::new(options.file(env, "payloads.json"))),
        span: Span::current(),
        health,
        ctx,
    };
    handle.ctx.group.screen_with(Arc::new(LedgerScreen(handle.replica.clone())));
    handle.ctx.group.on_ask(handle.request_handler());
    let responder = responder(&handle, &options, origins, audit);
    let runner = Arc::new(runner(&handle, responder, outbox, events));
    Loops::new(&handle, &options, runner).spawn(result_store);
    Ok(handle)
}

async fn open_outbox(ctx: &Arc<AvsContext>, options: &AvsOptions) -> Arc<Outbox> {
    let sender = options.sender.address();
    let file = JsonFile { env: ctx.env.clone(), pool: ctx.pools.io.clone(), path: options.spending.clone() };
    let spending = Spending::open(file, options.max_spending, sender).await;
    let setup = Setup {
        env: ctx.env.clone(),
        chain: ctx.chain.clone(),
        avs: ctx.service.avs.clone(),
        node: ctx.identity.node,
        intents: ctx.clone(),
        counters: ctx.counters().clone(),
        stuck_after: ctx.timeouts.stuck_after,
        retry_delay: ctx.timeouts.tick,
        max_refresh_interval: ctx.timeouts.retry_most,
    };
    Arc::new(Outbox::new(setup, options.sender.clone(), options.host.account(ctx.service.chain_id, sender), spending))
}

fn responder(handle: &AvsHandle, options: &AvsOptions, origins: Arc<OriginChecker>, audit: Arc<Audit>) -> Responder {
    let ctx = &handle.ctx;
    let courier = ResponseSender {
        ctx: ctx.clone(),
        collector: handle.collector.clone(),
        http: options.host.http.clone(),
        groups: Coalescer::new(ctx.env.clone()),
    };
    let queue = handle.queue.clone();
    Responder {
        ctx: ctx.clone(),
        courier,
        bundles: handle.bundles.clone(),
        observing: handle.observing.clone(),
        origins,
        audit,
        repeats: Repeats::default(),
        suggest_closing: Box::new(move |id| queue.suggest_closing(id)),
    }
}

fn runner(handle: &AvsHandle, responder: Responder, outbox: Arc<Outbox>, events: Events) -> Runner {
    let ctx = &handle.ctx;
    let backlog = handle.backlog.clone();
    Runner {
        ctx: ctx.clone(),
        responder: Arc::new(responder),
        certifier: Arc::new(Certifier {
            ctx: ctx.clone(),
            collector: handle.collector.clone(),
            events: events.into(),
            evidence: handle.evidence.clone(),
        }),
        submitter: Arc::new(Submitter {
            ctx: ctx.clone(),
            outbox: outbox.clone(),
            batcher: handle.batcher.clone(),
            contest: tokio::sync::Mutex::default(),
        }),
        plan_sender: Arc::new(PlanSender { ctx: ctx.clone(), outbox }),
        times: handle.times.clone(),
        count_open: Box::new(move |state| backlog.open(state)),
        reorgs: watch::Sender::new(()),
    }
}
