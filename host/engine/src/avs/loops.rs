//! Starts every loop of one AVS.

use std::sync::Arc;

use eigenshift_engine_authority::bls_key::BlsKey;
use eigenshift_engine_logic::long_calls::store::ResultStore;
use eigenshift_engine_outbox::manager;
use eigenshift_engine_reads::reorgs;

use super::old_ledger::WorkerGate;
use super::open::VERSIONS_FILE;
use super::urls::{self, NewUrls};
use super::{AvsHandle, AvsOptions, demand, restored_copy, tables};
use crate::applications::intake::Intake;
use crate::bundles::{activate, disagreements, shadow};
use crate::health::{impeach, inbound, judge, reach};
use crate::leader::{membership, stake, work};
use crate::questions::backlog::Backlog;
use crate::questions::{driver, intake, tally};
use crate::settings::{Ballot, terms};
use crate::shared_map::keeper;
use crate::tasks::aggregate::certify::Certifier;
use crate::tasks::observe::service::ObservationService;
use crate::tasks::respond::{prune, release};
use crate::tasks::runner::Runner;
use crate::tasks::suspects;
use crate::tasks::verify::audit::Audit;

pub(super) struct Loops<'a> {
    avs: &'a AvsHandle,
    options: &'a AvsOptions,
    runner: Arc<Runner>,
    workers: Arc<WorkerGate>,
}

impl<'a> Loops<'a> {
    pub fn new(avs: &'a AvsHandle, options: &'a AvsOptions, runner: Arc<Runner>) -> Self {
        Self { avs, options, runner, workers: WorkerGate::new(avs.ctx.clone()) }
    }

    pub fn spawn(self, result_store: ResultStore) {
        self.spawn_tasks(result_store);
        self.spawn_leadership();
        self.spawn_health();
        self.spawn_membership();
        // Native logic has only one version.
        if self.avs.bundles.store.is_some() {
            self.spawn_versions();
        }
    }

    fn spawn_tasks(&self, result_store: ResultStore) {
        let Self { avs, runner, workers, .. } = self;
        let ctx = &avs.ctx;
        let outbox = &runner.submitter.outbox;
        workers.spawn(runner.certifier.clone(), Certifier::run);
        workers.spawn(runner.clone(), Runner::run);
        workers.spawn(avs.observing.clone(), ObservationService::run);
        workers.spawn(ctx.clone(), prune::run);
        workers.spawn((ctx.clone(), result_store), |(ctx, store)| release::run(ctx, store));
        workers.spawn(ctx.clone(), tables::watch);
        workers.spawn(avs.intake.clone(), Intake::run);
        workers.spawn(avs.shared_map.clone(), keeper::run);
        workers.spawn((ctx.clone(), runner.reorgs.clone()), |(ctx, signal)| {
            reorgs::run(ctx.env.clone(), ctx.chain.clone(), signal)
        });
        let parts = (ctx.clone(), outbox.clone(), avs.backlog.clone(), avs.health.clone());
        workers.spawn(parts, |(ctx, outbox, backlog, health)| demand::run(ctx, outbox, backlog, health));
        workers.spawn((outbox.clone(), runner.reorgs.subscribe()), |(outbox, reorgs)| manager::run(outbox, reorgs));
    }

    /// These loops keep state across terms, so they run whether or not this node leads.
    fn spawn_leadership(&self) {
        let Self { avs, options, runner, workers } = self;
        let ctx = &avs.ctx;
        let sources = intake::TriggerSources {
            ctx: ctx.clone(),
            health: avs.health.clone(),
            backlog: avs.backlog.clone(),
            queue: avs.queue.clone(),
            creator: avs.creator.clone(),
            timers: options.timers.clone(),
            reorgs: runner.reorgs.clone(),
        };
        workers.spawn(sources.clone(), intake::source_chains::run);
        workers.spawn(sources, intake::run);
        let checkpoints = options.file(&ctx.env, "tally.json");
        workers.spawn((avs.queue.clone(), checkpoints), |(queue, file)| tally::run(queue, file));
        workers.spawn((avs.queue.clone(), avs.creator.clone()), |(queue, creator)| driver::run(queue, creator));
        workers.spawn(ctx.clone(), stake::run);
        workers.spawn((ctx.clone(), avs.health.fee_hold.clone()), |(ctx, fee_hold)| work::run(ctx, fee_hold));
        workers.spawn(ctx.clone(), membership::run);
    }

    fn spawn_health(&self) {
        let Self { avs, options, runner, workers } = self;
        let AvsHandle { ctx, health, .. } = avs;
        ctx.spawn_supervised((health.clone(), avs.funds.clone()), |(health, funds)| judge::run(health, funds));
        workers.spawn(runner.responder.audit.clone(), Audit::run);
        workers.spawn(avs.backlog.clone(), Backlog::run);
        workers.spawn(health.clone(), impeach::run);
        ctx.spawn_supervised(health.clone(), reach::run);
        let is_outbound_only = options.urls.is_outbound_only();
        ctx.spawn_supervised(health.clone(), move |health| inbound::run(health, is_outbound_only));
        let bls = if let BlsKey::Elsewhere(signer) = &options.bls { Some(signer.clone()) } else { None };
        ctx.spawn_supervised((health.clone(), options.sender.clone(), bls), |(health, sender, bls)| {
            judge::watch_signers(health, sender, bls)
        });
    }

    fn spawn_membership(&self) {
        let AvsHandle { ctx, health, ballot, .. } = self.avs;
        let AvsOptions { urls, statement, wallet, host, .. } = self.options;
        let new = NewUrls { urls: urls.clone(), statement: statement.clone(), wallet: wallet.clone() };
        let parts = (ctx.clone(), health.clone(), host.http.clone(), new);
        ctx.spawn_supervised(parts, |(ctx, health, http, new)| async move {
            restored_copy::until_no_copy_is_seen(&ctx).await;
            urls::publish(ctx, health, http, new).await;
        });
        ctx.spawn_supervised(ctx.clone(), restored_copy::run);
        ctx.spawn_supervised(ballot.clone(), Ballot::run);
        ctx.spawn_supervised(ctx.clone(), |ctx| async move { ctx.watch_delegations().await });
        ctx.spawn_supervised(ctx.clone(), terms::follow_ledger);
        ctx.spawn_supervised(ctx.clone(), terms::follow_contract);
    }

    fn spawn_versions(&self) {
        let AvsHandle { ctx, bundles, .. } = self.avs;
        let history = self.options.file(&ctx.env, VERSIONS_FILE);
        ctx.spawn_supervised((bundles.clone(), history), |(bundles, history)| activate::run(bundles, history));
        self.workers.spawn(bundles.clone(), suspects::run);
        self.workers.spawn(bundles.clone(), shadow::run);
        self.workers.spawn(ctx.clone(), disagreements::run);
    }
}
