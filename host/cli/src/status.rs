//! `eigenshift status`: show an AVS on a running node.

use std::collections::BTreeMap;

use clap::Args;
use eigenshift_engine::answers::{Answer, reasons};
use eigenshift_engine::describe_clock_skew;
use eigenshift_engine::status::{
    AvsStatus, Cause, PendingStatus, SpendingStatus, StateStatus, TallyStatus, TaskStatus,
};
use eigenshift_service::diagnosis::{describe_counts, excerpt};
use eigenshift_types::{NodeId, Outcome, Printable, TaskIndex};

use crate::client::AvsArgs;
use crate::{CliError, overview};

#[derive(Args, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// Show the health and the costs of all AVSs in one table. This is the default if the node has several.
    #[arg(long, conflicts_with = "avs")]
    all: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub async fn status(args: StatusArgs) -> Result<(), CliError> {
    if args.all || overview::is_default(&args.avs)? {
        return overview::show(&args.avs.node, args.json).await;
    }
    let (node, avs) = args.avs.connect()?;
    let status: AvsStatus = node.get(&format!("/v1/avs/{avs}/status")).await?;
    let tasks: Vec<TaskStatus> = node.get(&format!("/v1/avs/{avs}/tasks?limit=10")).await?;
    let mut responses = BTreeMap::new();
    for task in tasks.iter().filter(|task| !has_result(task)) {
        let path = format!("/v1/avs/{avs}/tasks/{}/answers", task.index);
        if let Ok(task_responses) = node.get::<BTreeMap<NodeId, Answer>>(&path).await {
            responses.insert(task.index, task_responses);
        }
    }
    if args.json {
        let all = serde_json::json!({ "status": status, "tasks": tasks, "answers": responses });
        crate::json::print(&all);
    } else {
        print(&status, &tasks, &responses);
    }
    Ok(())
}

/// Whether a task is complete, or its result is being submitted.
fn has_result(task: &TaskStatus) -> bool {
    matches!(task.phase.as_str(), "submitting" | "finalized" | "done")
}

fn print_state(state: &StateStatus) {
    if state.root.is_zero() && state.keys.is_none() {
        println!("the root of the shared map is not known yet");
    } else {
        println!("the shared map has the root {}, and is {} blocks behind", state.root, state.blocks_behind);
    }
    if let Some((keys, bytes)) = state.keys.zip(state.bytes) {
        println!("  {keys} keys, {bytes} of {} bytes; {} bytes on disk", state.max_bytes, state.disk_bytes);
    }
    let holders: Vec<String> = state.holders.iter().map(|node| format!("node {node}")).collect();
    println!("  held by {}", if holders.is_empty() { "no member that replies".to_owned() } else { holders.join(", ") });
    if let Some(why) = &state.problem {
        println!("  PROBLEM: {why}");
    }
}

fn print_tally(tally: &TallyStatus, now: u64) {
    println!("\ntally of contract {}", tally.contract);
    // The block is 0 until a count has succeeded.
    if tally.block > 0 {
        println!("  at block {}: {}", tally.block, describe_counts(tally, now));
    }
    for missed in &tally.missed {
        println!("  MISSED ({}) {missed}", missed.cause.name());
    }
    if let Some(error) = &tally.error {
        println!("  CANNOT COUNT: {}", excerpt(error));
    }
}

fn print(status: &AvsStatus, tasks: &[TaskStatus], responses: &BTreeMap<TaskIndex, BTreeMap<NodeId, Answer>>) {
    crate::questions::print_diagnoses(&status.questions, Cause::is_incident);
    println!(
        "{} on chain {}, service manager {}",
        status.service.avs, status.service.chain_id, status.service.service_manager
    );
    println!("cluster {}, epoch {}", status.cluster_id, status.epoch);
    if let Some(terms) = &status.terms {
        terms.pinned.iter().for_each(|pinned| println!("pinned terms: {pinned}"));
        terms.warnings.iter().for_each(|warning| println!("WARNING: {warning}"));
    }
    let leader = status.leader.map_or("there is no leader".to_owned(), |leader| format!("the leader is node {leader}"));
    println!("this is node {}; {leader}; term {}; applied log index {}", status.node, status.term, status.applied);
    let age = status.head_age_ms / 1000;
    println!("the chain is at block {}, {age} s old", status.head.number);
    for endpoint in &status.endpoints {
        println!("  {}: {}", endpoint.url, endpoint.trouble().unwrap_or_else(|| "healthy".to_owned()));
    }
    if let Some(warning) = &status.outvoted {
        println!("WARNING: {warning}");
    }
    for chain in &status.source_chains {
        println!(
            "source chain {} is at block {}, and is read with a lag of {} s",
            chain.id, chain.head, chain.lag_seconds
        );
        if let Some(why) = &chain.waiting {
            println!("  WAITING: {why}");
        }
    }
    if let Some(state) = &status.state {
        print_state(state);
    }
    if let Some(error) = status.clock_error_ms {
        println!("WRONG CLOCK: {}", describe_clock_skew(error));
    }
    if let Some(halted) = &status.halted {
        println!("HALTED: {halted}");
    }
    let SpendingStatus { account, today, most_per_day, most_per_gas, balance, unpaid, unaffordable, pending, margin } =
        &status.spending;
    let price = most_per_gas.map_or(String::new(), |max| format!(", and at most {max} per gas"));
    let balance = balance.map_or(String::new(), |balance| format!(", which has {balance}"));
    println!("transactions come from {account}{balance}; they cost {today} today, of {most_per_day}{price}");
    if let Some(PendingStatus { count, nonce, offered_fee, base_fee }) = pending {
        let offer = offered_fee.map_or(String::new(), |fee| format!(", and offers up to {fee} per gas"));
        let base_fee = base_fee.map_or(String::new(), |fee| format!("; the base fee is {fee}"));
        println!("pending transactions: {count}; the next has nonce {nonce}{offer}{base_fee}");
    }
    if let Some(margin) = margin {
        println!("margin today: {margin}");
    }
    if let Some(why) = unaffordable {
        println!("NOT SENT: {why}");
    }
    if let Some(why) = unpaid {
        println!("NO TRANSACTIONS: {why}");
    }
    let active = status.bundles.active;
    if let Some(why) = &status.bundles.active_why {
        println!("plugin version {active} is active because {why}");
    }
    if let Some(asks) = status.bundles.asks.get(&active) {
        println!("NO RESPONSES: you have not approved the active plugin version; {asks}");
        println!(
            "  `eigenshift plugin list` shows all that it asks for, `eigenshift plugin approve {active}` approves it"
        );
    }
    println!("\nmembers");
    // The replicated state contains no stakes before the first task.
    let no_stake_label = if status.members.iter().any(|member| member.stake_percent.is_some()) {
        "no stake"
    } else {
        "stake not known yet"
    };
    for member in &status.members {
        let role = if member.voter { "voter" } else { "learner" };
        let stake = member.stake_percent.map_or(no_stake_label.to_owned(), |percent| format!("{percent} % of stake"));
        let silence = match member.silent_ms {
            _ if member.node == status.node => "this node".to_owned(),
            Some(ms) => format!("silent for {} s", ms / 1000),
            None if member.is_outbound_only() => "only voters can ask it".to_owned(),
            None => "never asked".to_owned(),
        };
        let node = member.node;
        let operator = member.operator;
        let url = if member.is_outbound_only() { "outbound-only" } else { member.http_url.as_str() };
        let release = member.release.as_deref().unwrap_or("unknown");
        println!("  node {node:<6} {role:<8} {operator} {stake}, {silence}, {url}, release {release}");
        if let Some(trouble) = &member.trouble {
            println!("              {trouble}");
        }
        if let Some(why) = status.bundles.left_behind.get(&node).and_then(|readiness| readiness.describe(node)) {
            println!("              left behind by the active plugin version: {why}");
        }
    }
    if status.members.iter().all(|member| !member.fit) {
        println!("no member is healthy enough to lead, so leadership stays where it is; fix one of the members");
    }
    crate::settings::print_proposals(status);
    for tally in &status.tally {
        print_tally(tally, status.chain_time);
    }
    crate::questions::print(&status.questions);
    println!("\ntasks: {} open, {} ended; the newest:", status.live_tasks, status.ended_tasks);
    for task in tasks {
        let keys: Vec<String> = task.certificates.iter().map(|certificate| certificate.key.to_string()).collect();
        let version = task.bundle.map_or(String::new(), |bundle| {
            let name = status.bundles.names.get(&bundle).map(String::as_str);
            format!("version {}  ", crate::questions::version(name, bundle))
        });
        let certificates = match &task.unverified {
            Some(why) => format!("NOT VERIFIED: {why}"),
            None => format!("{}/{} {}", task.certificates.len(), task.keys_expected, keys.join(" ")),
        };
        println!(
            "  task {:<6} {:<10} {version}aggregator node {:<6} certificates {certificates}",
            task.index, task.phase, task.aggregator
        );
        if let Some(Outcome::Failed { reason }) = &task.outcome {
            println!("              {}", Printable::Blanked.of(reason));
        }
        for reason in responses
            .get(&task.index)
            .iter()
            .flat_map(|task_responses| reasons(task_responses, |node| format!("node {node}")))
        {
            println!("              {}", Printable::Blanked.of(&reason));
        }
    }
    if !status.counters.is_empty() {
        println!("\ncounters");
        for (name, count) in &status.counters {
            println!("  {count:>8}  {name}");
        }
    }
}
