//! `eigenshift team status`: shows an AVS's contracts and operators, and the production checklist.

use std::path::PathBuf;

use clap::Args;
use eigenshift_service::join::one_line;
use eigenshift_team::operators::rough_duration;
use eigenshift_team::status::{self, Facts, Finding, OperatorFacts, OwnerKind, TableFacts, Verdict};
use serde_json::json;

use super::args::TeamWithMirrorsArgs;
use crate::CliError;

const COLUMNS: [&str; 9] =
    ["OPERATOR", "LISTED", "ALLOWED", "REGISTERED", "KEY", "WEIGHT", "IN TABLE", "REFUNDED", "NODE"];

#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    team: TeamWithMirrorsArgs,
    /// The descriptor that you publish. The command asks the members that it lists. [default: the one that `team launch` writes]
    #[arg(long, value_name = "FILE")]
    descriptor: Option<PathBuf>,
    /// Print the facts and the checklist as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &StatusArgs) -> Result<(), CliError> {
    let mut team = args.team.connect().await?;
    // Deriving the launch's missing steps may print advice, which would break the JSON.
    team.progress = |_| {};
    let facts = status::collect(&team, args.descriptor.as_deref()).await?;
    let findings = status::judge(&facts);
    if args.json {
        println!("{:#}", json!({ "facts": facts, "checks": findings }));
    } else {
        for line in [contracts(&facts), operators(&facts), checklist(&findings)].join(&String::new()) {
            println!("{}", one_line(&line));
        }
    }
    match findings.iter().filter(|finding| finding.verdict == Verdict::Failure).count() {
        0 => Ok(()),
        count => Err(CliError::ChecksFailed { count }),
    }
}

fn contracts(facts: &Facts) -> Vec<String> {
    let kinds = facts.owner.chains.iter().map(|(chain, kind)| match kind {
        OwnerKind::Key => format!("a key on chain {chain}"),
        OwnerKind::Safe { threshold, signers } => format!("a Safe with {threshold} of {signers} on chain {chain}"),
        OwnerKind::OtherContract => format!("a contract on chain {chain}"),
    });
    let has_tables = facts.registry_kind.has_tables();
    let mut rows = vec![
        ("owner", format!("{}: {}", facts.owner.address, kinds.collect::<Vec<_>>().join(", "))),
        ("contract", facts.contract.address.to_string()),
    ];
    match facts.stake.as_ref().and_then(|state| Some((state, state.follower.as_ref()?))) {
        Some((state, follower)) => rows.extend([
            ("registry", format!("{} on chain {}", state.registry, state.chain_id)),
            ("follower", format!("{}, which has adopted snapshot {}", follower.address, follower.adopted)),
        ]),
        None => rows.push((if has_tables { "checker" } else { "registry" }, facts.checker.to_string())),
    }
    rows.extend(facts.registrar.map(|registrar| ("registrar", registrar.to_string())));
    rows.extend(facts.slashing.iter().map(|line| ("slashing", line.clone())));
    rows.extend(facts.authority.lines().into_iter().map(|line| ("admins", line)));
    if has_tables {
        rows.push(("table", facts.table.map_or_else(|| "none".to_owned(), table)));
    }
    if let Some(state) = &facts.stake {
        let left = rough_duration(state.seconds_left());
        rows.push((
            "stake",
            format!(
                "{} shares for {left}, and {} for refunds",
                state.avs_total(),
                eigenshift_types::Amount(state.balance)
            ),
        ));
    }
    rows.into_iter().map(|(label, text)| format!("{label:<10} {text}")).collect()
}

fn table(table: TableFacts) -> String {
    let staleness = match table.staleness_seconds.checked_sub(table.age_seconds) {
        _ if table.is_disabled => "disabled".to_owned(),
        _ if table.staleness_seconds == 0 => "never stale".to_owned(),
        Some(left) => format!("stale in {}", rough_duration(left)),
        None => "stale".to_owned(),
    };
    format!("timestamp {}, {} old, {staleness}", table.time, rough_duration(table.age_seconds))
}

fn operators(facts: &Facts) -> Vec<String> {
    let mut rows = vec![COLUMNS.map(str::to_owned)];
    rows.extend(facts.operators.iter().map(|operator| row(facts, operator)));
    let mut widths = [0; COLUMNS.len()];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.len().max(*width);
        }
    }
    let line = |row: &[String; COLUMNS.len()]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn row(facts: &Facts, operator: &OperatorFacts) -> [String; COLUMNS.len()] {
    let word = |value: Option<bool>| value.map_or("-", |value| if value { "yes" } else { "no" }).to_owned();
    let weights: Vec<String> = operator.weights.iter().map(ToString::to_string).collect();
    let node = match facts.cluster.as_ref().map(|cluster| cluster.member(operator.address)) {
        None => "-".to_owned(),
        Some(None) => "none".to_owned(),
        Some(Some(member)) => format!("{}{}", member.node, if member.is_down { ", down" } else { "" }),
    };
    [
        operator.address.to_string(),
        word(Some(operator.is_listed)),
        if operator.is_ejected && !operator.is_allowed {
            "ejected".to_owned()
        } else {
            word(Some(operator.is_allowed))
        },
        word(Some(operator.is_registered)),
        word(Some(operator.has_key)),
        if weights.is_empty() { "-".to_owned() } else { weights.join(",") },
        word(operator.is_in_table),
        word(operator.is_refunded),
        node,
    ]
}

fn checklist(findings: &[Finding]) -> Vec<String> {
    let mut lines = Vec::new();
    for Finding { name, verdict, text, fix } in findings {
        let verdict = match verdict {
            Verdict::Ok => "ok",
            Verdict::CheckYourself => "check yourself",
            Verdict::Warning => "warning",
            Verdict::Failure => "FAILURE",
        };
        lines.push(format!("{verdict:<14}  {name}: {text}"));
        lines.extend(fix.iter().map(|fix| format!("{:<14}    fix: {fix}", "")));
    }
    lines
}
