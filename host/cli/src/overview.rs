//! The table of all AVSs that `eigenshift status` prints.

use eigenshift_api::admin::{AvsOverview, Overview};
use eigenshift_api::costs::{SharedCosts, TokenReward};
use eigenshift_engine::status::{Party, Progress};
use eigenshift_node::Phase;
use eigenshift_service::config;
use eigenshift_service::join::one_line;

use crate::CliError;
use crate::client::{AdminClient, AvsArgs, NodeArgs};

const COLUMNS: usize = 14;
const HEADER: [&str; COLUMNS] = [
    "AVS",
    "STATE",
    "OPEN",
    "SIGNED",
    "APPROVALS",
    "GAS (ETH)",
    "REFUNDS",
    "REWARDS",
    "DAYS LEFT",
    "RPC",
    "CPU",
    "MEMORY",
    "DISK",
    "MAX MEMORY",
];
/// The columns after these hold numbers, and are aligned to the right.
const TEXT_COLUMNS: usize = 2;

/// A balance that lasts fewer days needs attention.
const LOW_BALANCE_DAYS: f64 = 7.0;

/// Whether `status` shows the table although `--all` is absent. The table needs the admin listener.
pub fn is_default(args: &AvsArgs) -> Result<bool, CliError> {
    if args.avs.is_some() {
        return Ok(false);
    }
    let config = config::read(&args.node.config)?;
    Ok(config.avss.len() != 1 && config.node.admin.is_some())
}

/// Reads all pages of the overview.
pub async fn fetch(admin: &AdminClient) -> Result<Overview, CliError> {
    let mut overview: Overview = admin.get("/v1/overview").await?;
    while let Some(after) = overview.next.take() {
        let page: Overview = admin.get(&format!("/v1/overview?after={after}")).await?;
        overview.avss.extend(page.avss);
        overview.next = page.next;
    }
    Ok(overview)
}

pub async fn show(node: &NodeArgs, is_json: bool) -> Result<(), CliError> {
    let overview = fetch(&AdminClient::new(&node.config)?).await?;
    if is_json {
        crate::json::print(&overview);
    } else {
        println!("{}", render(&overview));
    }
    Ok(())
}

fn render(overview: &Overview) -> String {
    let mut rows = vec![HEADER.map(str::to_owned)];
    rows.extend(overview.avss.iter().map(cells));
    rows.push(shared_cells(overview.shared));
    let mut widths = [0_usize; COLUMNS];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.len().max(*width);
        }
    }
    let align = |(column, (cell, width)): (usize, (&String, usize))| {
        if column < TEXT_COLUMNS { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
    };
    let mut lines: Vec<String> =
        rows.iter().map(|row| row.iter().zip(widths).enumerate().map(align).collect::<Vec<_>>().join("  ")).collect();
    let margin = |row: &AvsOverview| Some(format!("  {}: {}", row.avs, one_line(row.margin.as_ref()?)));
    let margins: Vec<String> = overview.avss.iter().filter_map(margin).collect();
    if !margins.is_empty() {
        lines.push("\nMargins today (`eigenshift doctor` compares the terms with the chain's prices):".to_owned());
        lines.extend(margins);
    }
    let rewards: Vec<String> = overview.avss.iter().flat_map(reward_lines).collect();
    if !rewards.is_empty() {
        lines.push("\nRewards submitted for you (not claimed, and before your stakers' share):".to_owned());
        lines.extend(rewards);
    }
    let notes: Vec<String> = overview.avss.iter().filter_map(attention).collect();
    if !notes.is_empty() {
        lines.push("\nNeeds attention (`eigenshift status --avs NAME` has the details):".to_owned());
        lines.extend(notes);
    }
    lines.join("\n")
}

fn cells(row: &AvsOverview) -> [String; COLUMNS] {
    let none = || "-".to_owned();
    let ether = |wei: &str| wei.parse::<f64>().ok().map_or_else(none, |wei| format!("{:.6}", wei / 1e18));
    // Rounded down, so that 100% means that no task was missed.
    let signed_percent = row.tasks_signed.saturating_mul(100).checked_div(row.tasks);
    [
        row.avs.to_string(),
        state(row).to_owned(),
        row.open_questions.to_string(),
        signed_percent.map_or_else(none, |percent| format!("{percent}%")),
        row.pending_approvals.to_string(),
        ether(&row.gas_paid_wei),
        ether(&row.gas_refunded_wei),
        row.rewards_submitted.as_ref().map_or_else(none, |rewards| reward_cell(&rewards.tokens)),
        row.days_left.map_or_else(none, days),
        row.rpc_requests.to_string(),
        cpu_time(row.cpu_ms),
        size(row.memory_bytes),
        size(row.disk_bytes),
        row.max_memory_bytes.map_or_else(none, size),
    ]
}

fn reward_cell(tokens: &[TokenReward]) -> String {
    match tokens {
        [] => "0".to_owned(),
        [only] => token_amount(only),
        several => format!("{} tokens", several.len()),
    }
}

/// Names tokens by address, because anybody can deploy one with a well-known symbol.
fn reward_lines(row: &AvsOverview) -> Vec<String> {
    let line = |reward: &TokenReward| format!("  {}: {} of token {}", row.avs, token_amount(reward), reward.token);
    row.rewards_submitted.iter().flat_map(|rewards| &rewards.tokens).map(line).collect()
}

fn token_amount(reward: &TokenReward) -> String {
    let units = reward.amount.parse::<f64>().unwrap_or_default();
    let amount = units / 10_f64.powi(i32::from(reward.decimals.unwrap_or(0)));
    let number = if amount < 1e12 { format!("{amount:.4}") } else { format!("{amount:.3e}") };
    if reward.decimals.is_some() { number } else { format!("{number} units") }
}

fn shared_cells(shared: SharedCosts) -> [String; COLUMNS] {
    let rpc = shared.rpc_requests.to_string();
    let cpu = cpu_time(shared.cpu_ms);
    let memory = size(shared.memory_bytes);
    let disk = size(shared.disk_bytes);
    ["(shared)", "", "", "", "", "", "", "", "", rpc.as_str(), cpu.as_str(), memory.as_str(), disk.as_str(), "-"]
        .map(str::to_owned)
}

fn state(row: &AvsOverview) -> &'static str {
    let progress = row.headline.as_ref().filter(|_| row.phase == Phase::Running).map(|headline| headline.progress);
    match progress {
        None => row.phase.as_str(),
        Some(Progress::Stalled) => "stalled",
        Some(Progress::Degraded) => "degraded",
        Some(_) if !row.problems.is_empty() => "unhealthy",
        Some(Progress::Answering) => "answering",
        Some(Progress::Idle) => "idle",
    }
}

/// Says in one line why an AVS needs attention, if it does.
fn attention(row: &AvsOverview) -> Option<String> {
    let mut reasons: Vec<String> = Vec::new();
    reasons.extend(row.failure.as_ref().map(|failure| format!("{}: {}", failure.code, failure.message)));
    if let Some(diagnosis) = &row.diagnosis {
        let party = match diagnosis.party {
            Party::Team => "the AVS's team",
            Party::ThisOperator => "you",
            Party::OtherOperators => "other operators",
            Party::Nobody => "nobody",
        };
        reasons.push(format!("{} ({party} must act: {})", diagnosis.title, diagnosis.next_step));
    } else if let Some(headline) = row.headline.as_ref().filter(|headline| headline.progress >= Progress::Degraded) {
        reasons.push(headline.text.clone());
    }
    reasons.extend(row.problems.first().cloned());
    if !row.limits_reached.is_empty() {
        reasons.push(format!("limits reached: {}", row.limits_reached.join(", ")));
    }
    if row.pending_approvals > 0 {
        reasons.push(format!("proposals that await your approval: {}", row.pending_approvals));
    }
    let low_balance = row.days_left.filter(|left| *left < LOW_BALANCE_DAYS);
    reasons.extend(low_balance.map(|left| format!("the sender's balance lasts {} days", days(left))));
    (!reasons.is_empty()).then(|| format!("  {}: {}", row.avs, one_line(&reasons.join("; "))))
}

fn days(days: f64) -> String {
    if days >= 1000.0 {
        ">999".to_owned()
    } else if days >= 10.0 {
        format!("{days:.0}")
    } else {
        format!("{days:.1}")
    }
}

fn cpu_time(milliseconds: u64) -> String {
    let seconds = milliseconds as f64 / 1000.0;
    if seconds < 3600.0 { format!("{seconds:.1} s") } else { format!("{:.1} h", seconds / 3600.0) }
}

fn size(bytes: u64) -> String {
    let mebibytes = bytes as f64 / (1024.0 * 1024.0);
    if mebibytes < 1024.0 { format!("{mebibytes:.1} MiB") } else { format!("{:.1} GiB", mebibytes / 1024.0) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn row(avs: &str) -> Value {
        json!({
            "avs": avs, "phase": "running", "problems": [], "open_questions": 2, "tasks": 1000, "tasks_signed": 999,
            "headline": { "progress": "answering", "text": "Questions are being answered.", "stuck": 0 },
            "pending_approvals": 0, "gas_paid_wei": "1310000000000000", "days_left": 41.2, "rpc_requests": 4392,
            "cpu_ms": 800, "memory_bytes": 0, "disk_bytes": 3_145_728, "since_ms": 0, "gas_refunded_wei": "1300000000000000",
            "max_memory_bytes": 1_610_612_736,
        })
    }

    #[test]
    fn rewards_are_listed_by_token_address_and_scaled_only_by_known_decimals() {
        let token = format!("0x{}", "11".repeat(20));
        let scaled = json!({ "token": token, "amount": "12500000", "decimals": 6 });
        let raw = json!({ "token": token, "amount": "3000000000000000000" });
        let mut paid = row("prices");
        paid["rewards_submitted"] = json!({ "until_block": 9, "tokens": [scaled, raw] });
        let paid: AvsOverview = serde_json::from_value(paid).unwrap();
        assert!(cells(&paid).contains(&"2 tokens".to_owned()));
        let lines = ["12.5000", "3.000e18 units"].map(|amount| format!("  prices: {amount} of token {token}"));
        assert_eq!(reward_lines(&paid), lines);
    }

    #[test]
    fn the_table_is_aligned_and_only_troubled_avss_get_a_sanitized_note() {
        let mut troubled = row("weather");
        troubled["problems"] = json!(["bad\n\u{1b}[2J"]);
        troubled["days_left"] = json!(2.5);
        troubled["limits_reached"] = json!(["max-memory-bytes"]);
        let shared = json!({ "rpc_requests": 90, "cpu_ms": 9000, "memory_bytes": 0, "disk_bytes": 0 });
        let overview = json!({ "avss": [row("prices"), troubled], "shared": shared, "total": 2 });
        let text = render(&serde_json::from_value(overview).unwrap());
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[..4].iter().all(|line| line.len() == lines[0].len()), "{text}");
        let words: Vec<&str> = lines[1].split_whitespace().collect();
        assert_eq!(
            words.join(" "),
            "prices answering 2 99% 0 0.001310 0.001300 - 41 4392 0.8 s 0.0 MiB 3.0 MiB 1.5 GiB"
        );
        assert_eq!(
            lines[6..],
            ["  weather: bad; \\u{1b}[2J; limits reached: max-memory-bytes; the sender's balance lasts 2.5 days"]
        );
    }
}
