//! Checks an AVS's chain: its endpoints, the counts of its blocks, the operator's registration and stake, and the sender.

use eigenshift_chain::Chain;
use eigenshift_chain::networks::Network;
use eigenshift_ledger::Settings;
use eigenshift_types::avs_base::responseWindowCall;
use eigenshift_types::{Address, Amount};

use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use super::finding::Report;
use super::machine::check_clock;
use crate::ServiceError;
use crate::block_time::{BlockTime, ShortCount};
use crate::confirmations::{delay_ms, outlast_window};
use crate::operator::Operator;
use crate::probe::probe;
use crate::run::AvsFiles;

pub(super) async fn check_endpoints(operator: &Operator, report: &mut Report) {
    let Operator { env, avs, chain, .. } = operator;
    let label = |what: &str| format!("{} {what}", avs.id);
    let head = chain.head().await;
    report.add(
        &label("chain"),
        match &head {
            Ok(head) => Passed(format!("the endpoint is at block {}", head.block.number)),
            Err(error) => Failed(format!("{error}; check `rpc`")),
        },
    );
    chain.compare_endpoints().await;
    let endpoints = chain.endpoints();
    for endpoint in endpoints.iter().filter(|_| endpoints.len() > 1) {
        let healthy = || Passed("healthy".to_owned());
        report.add(&label(&format!("endpoint {}", endpoint.url)), endpoint.trouble().map_or_else(healthy, Failed));
    }
    let Ok(head) = head else { return };
    report.add(&label("clock"), check_clock(env.clock.unix_ms() / 1000, head.timestamp));
    if Network::of(avs.chain_id).finalizes()
        && let Err(error) = chain.finalized().await
    {
        let why =
            format!("questions wait until the first healthy endpoint in `rpc` returns the block `finalized`: {error}");
        report.add(&label("finality"), Failed(why));
    }
    let start_block = avs.cluster.as_ref().and_then(|cluster| cluster.start_block);
    if let Some(start) = start_block.filter(|start| *start > head.block.number) {
        report
            .add(&label("start-block"), Note(format!("events create no tasks until the chain reaches block {start}")));
    }
}

/// Warns of each count of blocks that is too short for the chain. `settings` is `None` if the cluster's settings are unknown.
pub(super) async fn check_block_counts(
    operator: &Operator,
    files: &AvsFiles,
    settings: Option<&Settings>,
    time: BlockTime,
    report: &mut Report,
) {
    let label = format!("{} blocks", operator.avs.id);
    let counts = settings.map(|settings| time.short_counts(settings.reassign_grace, settings.expiry));
    for ShortCount { problem, setting } in counts.unwrap_or_default() {
        report.add(&label, Warning(format!("{problem}: run `eigenshift cluster set {setting}`")));
    }
    for warning in time.manifest_warnings(&operator.chain, operator.avs.service_manager, &files.bundle).await {
        report.add(&label, Warning(format!("tell the AVS's team that {warning}")));
    }
}

/// Warns if questions expire before they are confirmed. Other checks report an endpoint that fails.
pub(super) async fn check_confirmations(
    operator: &Operator,
    settings: Option<&Settings>,
    time: Option<BlockTime>,
) -> Option<Finding> {
    let delay = delay_ms(&operator.chain, settings?.confirmations, time).await?;
    let window = probe(&operator.chain, operator.avs.service_manager, responseWindowCall {}).await.ok()??;
    let problem = outlast_window(delay, window)?;
    Some(Warning(format!("{problem}: tell the AVS's team, or lower `confirmations` with `eigenshift cluster set`")))
}

/// `cluster_quorums` is empty if the cluster's settings are unknown.
pub(super) async fn check_registration(operator: &Operator, cluster_quorums: &[u8], report: &mut Report) {
    let label = |what: &str| format!("{} {what}", operator.avs.id);
    let registration = match operator.missing_step().await {
        Ok(None) => Passed("the operator is registered".to_owned()),
        Ok(Some(what)) => Failed(format!("the next step is to {what}: run `eigenshift operator register`")),
        Err(error) => Failed(error.to_string()),
    };
    let is_registered = matches!(registration, Passed(_));
    report.add(&label("registration"), registration);
    if is_registered {
        let stake = match operator.stake_shortfall(cluster_quorums).await {
            Ok(None) => Passed("the operator has stake".to_owned()),
            Ok(Some(shortfall)) => Failed(shortfall.to_string()),
            Err(error) => Failed(error.to_string()),
        };
        report.add(&label("stake"), stake);
    }
}

pub(super) async fn check_sender(operator: &Operator, sender: Address) -> Result<Vec<Finding>, ServiceError> {
    if !operator.sends_transactions() {
        return Ok(vec![Passed("this node submits no results, so it needs no ether for them".to_owned())]);
    }
    let mut findings = vec![match operator.balance_shortfall(sender).await? {
        Some(shortfall) => Failed(shortfall.to_string()),
        None => Passed(format!("{sender} has {}", Amount(operator.chain.balance(sender).await?))),
    }];
    // A contract may reserve only functions that the plugin never calls.
    findings.extend(operator.refusals_of(sender).await?.iter().map(|refusal| Warning(refusal.to_string())));
    Ok(findings)
}
