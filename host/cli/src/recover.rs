//! `eigenshift cluster recover`: replace a cluster that has lost its majority, or is captured, with a new cluster, its *successor*.

use clap::{ArgGroup, Args};
use eigenshift_api::hosting::{CapturedStart, RecoverRequest, Recovering};
use eigenshift_config::FromText;
use eigenshift_engine::avs::succession::OpenAtLoss;
use eigenshift_engine::status::AvsStatus;
use eigenshift_types::{B256, ClusterId};

use crate::CliError;
use crate::avs::{print_start_block, wait_until_started};
use crate::client::AvsArgs;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("role").required(true))]
pub struct RecoverArgs {
    /// Bootstrap the successor cluster. Do this on one surviving member: the one with the highest applied log index.
    #[arg(long, group = "role")]
    bootstrap: bool,
    /// Join the successor cluster through the member whose public HTTP API is at this URL.
    #[arg(long, value_name = "URL", group = "role")]
    join: Option<String>,
    /// Join the successor cluster only if it has this id.
    #[arg(long, value_name = "ID", conflicts_with = "bootstrap", value_parser = B256::from_text)]
    cluster_id: Option<B256>,
    /// Leave a cluster that a malicious member controls, even if it still replies or has removed this node. Nothing is taken from its
    /// ledger, and any honest member can bootstrap the successor.
    #[arg(long)]
    captured: bool,
    /// Take the quorums, thresholds, confirmations and ledger version from [avs.cluster], instead of the terms that this node has pinned.
    #[arg(long, requires = "captured", conflicts_with = "join")]
    reset_terms: bool,
    /// Run the checks and list the open questions (unanswered contract events), but change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    avs: AvsArgs,
}

pub async fn run(args: RecoverArgs) -> Result<(), CliError> {
    let (node, avs) = args.avs.connect()?;
    let admin = args.avs.connect()?.0.admin()?;
    let request = RecoverRequest { join: args.join, cluster_id: args.cluster_id.map(ClusterId), dry_run: args.dry_run };
    let route =
        if args.captured { format!("recover/captured?reset_terms={}", args.reset_terms) } else { "recover".to_owned() };
    let Recovering { epoch, open, captured } = admin.post(&format!("/v1/avs/{avs}/{route}"), &request).await?;
    open.iter().for_each(print_open_questions);
    captured.iter().for_each(print_start);
    if args.captured {
        println!("the AVS's team must eject the attacker from the registry: otherwise it can join the successor");
    }
    if args.dry_run {
        println!("nothing was changed; the successor would have epoch {epoch}");
        return Ok(());
    }
    if !wait_until_started(&admin, &avs).await? {
        return Ok(());
    }
    let status: AvsStatus = node.get(&format!("/v1/avs/{avs}/status")).await?;
    let cluster = status.cluster_id;
    println!("this node is in the successor: cluster {cluster}, epoch {epoch}");
    // Only the new ledger has the final start block of a captured cluster's successor.
    if captured.is_some() {
        print_start_block(&args.avs.node.config, &avs).await;
    }
    let section = node.section(&avs)?;
    if section.cluster_id.is_some() {
        println!("in your configuration, set cluster-id = \"{cluster}\"");
    }
    if section.raft_urls().is_ok_and(|urls| !urls.is_empty()) {
        println!("delete raft-urls from your configuration, and restart the node: the members have new node ids");
    }
    if let Some(this_member) = status.members.iter().find(|member| args.bootstrap && member.node == status.node) {
        let url = &this_member.http_url;
        let (who, flag) = if args.captured { ("honest operator", " --captured") } else { ("survivor", "") };
        println!(
            "\neach other {who} runs:\n  eigenshift cluster recover{flag} --avs {avs} --join {url} --cluster-id {cluster}"
        );
        println!(
            "then operators that have lost their data start an empty node with:\n  join = [\"{url}\"]\n  cluster-id = \"{cluster}\""
        );
    }
    Ok(())
}

fn print_start(CapturedStart { terms, bundle, start_block }: &CapturedStart) {
    println!("terms: {terms}");
    println!("plugin version: {bundle}");
    println!(
        "start block: {start_block}; if the plugin submits no results, the successor skips all past events instead"
    );
}

fn print_open_questions(OpenAtLoss { are_answered, count, oldest, start_block }: &OpenAtLoss) {
    let consequence = if *are_answered {
        "The successor answers them, unless the contract has an answer or their deadline has passed. An operator that has lost its signing guard may sign one again"
    } else {
        "The plugin cannot say which are answered, so the successor skips them"
    };
    println!("open questions: {count}. {consequence}.");
    oldest.iter().for_each(|(question, tx)| println!("  question {question:<14} transaction {tx}"));
    if *count > oldest.len() {
        println!("  and {} later ones", count - oldest.len());
    }
    if let Some(block) = start_block {
        println!("the successor answers no question from before block {block}");
    }
}
