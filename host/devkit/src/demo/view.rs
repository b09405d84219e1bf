//! Prints the demo: a line for each task, and on a terminal also the current step.

use std::io::{IsTerminal, Write, stdout};
use std::path::Path;

use super::prices::{Feed, Prices, display};
use super::{ChainKind, DemoArgs, DemoRun, FinishedTask, SchemeKind, contracts, signatures_needed};
use crate::say;

pub(super) struct View {
    is_terminal: bool,
    is_differing: bool,
    operators: usize,
    /// Width of the column with the price sources.
    sources: usize,
}

impl View {
    /// Prints the first lines.
    pub fn new(args: &DemoArgs, prices: &Prices, has_crash: bool) -> Self {
        let chain = match args.chain {
            ChainKind::Embedded => "an EVM in this process",
            ChainKind::Anvil => "a local anvil",
        };
        let contracts = if args.eigenlayer { ", with EigenLayer's contracts" } else { "" };
        let operators = args.operators as usize;
        say(&format!(
            "EigenShift demo: {operators} operators with equal stakes, {} tasks, one every {:?}, on {chain}{contracts}",
            args.tasks, args.every
        ));
        say(match args.scheme {
            SchemeKind::Bls => "Signatures: BLS. The contract checks one aggregate signature for each price.",
            SchemeKind::Ecdsa => {
                "Signatures: ECDSA, with an operator set. The contract checks each signer's signature."
            }
        });
        let file = args.prices.as_ref().and_then(|path| path.file_name());
        let file =
            file.map_or("euro reference rates of the European Central Bank".into(), |name| name.to_string_lossy());
        let feeds = prices.feeds();
        let names: Vec<&str> = feeds.iter().map(|feed| feed.name.as_str()).collect();
        say(&format!("Recorded prices: {file}, for {}", names.join(", ")));
        if args.differing {
            say("Each operator reads its own feeds, with slightly different prices. All operators sign the median.");
            say(&format!("The prices of operator {operators} are ten times too high."));
        }
        if !has_crash {
            say("In this run the leader is not killed: that needs at least 4 operators and 6 tasks.");
        }
        let width = |feed: &Feed| {
            feed.columns
                .iter()
                .filter_map(|column| prices.columns.get(*column))
                .map(|column| column.source.len() + 1)
                .sum::<usize>()
        };
        let sources = feeds.iter().map(width).max().unwrap_or(0).max("sources".len());
        Self { is_terminal: stdout().is_terminal(), is_differing: args.differing, operators, sources }
    }

    /// Explains the threshold, and prints the head of the table.
    pub fn head(&self) {
        let threshold = contracts::THRESHOLD;
        let operators = self.operators;
        let needed = signatures_needed(self.operators);
        say("\nFor each task, the operators read a price and sign it. The task's leader collects the signatures.");
        let enough = if needed < operators {
            format!("{needed} of {operators} operators are enough, and the leader does not wait for the rest.")
        } else {
            "here, every operator must sign.".to_owned()
        };
        say(&format!("The contract accepts a price when {threshold} % of the stake has signed it: {enough}\n"));
        let stake = format!("stake (min {threshold} %)");
        self.row(["task", "feed", "leader", "sources", "signed by", &stake, "signed after", "on chain", "recorded"]);
    }

    fn row(&self, [task, feed, leader, sources, signed_by, stake, after, on_chain, recorded]: [&str; 9]) {
        let width = self.sources;
        say(&format!(
            "{task:>4}  {feed:<8} {leader:<10}  {sources:<width$} {signed_by:>9}  {stake:>16}  {after:>12} {on_chain:>11} {recorded:>11}"
        ));
    }

    /// Shows the current step of a task. Only on a terminal, where the next line replaces it.
    pub fn progress(&self, number: u32, feed: &str, step: &str) {
        if self.is_terminal {
            let mut out = stdout();
            let _ = write!(out, "\r\x1b[K{number:>4}  {feed:<8} {step} ...");
            let _ = out.flush();
        }
    }

    fn clear_progress(&self) {
        if self.is_terminal {
            let _ = write!(stdout(), "\r\x1b[K");
        }
    }

    pub fn note(&self, text: &str) {
        self.clear_progress();
        crate::note(text);
    }

    pub fn task(&self, task: &FinishedTask) {
        self.clear_progress();
        self.row([
            &task.index.to_string(),
            &task.feed,
            &format!("operator {}", task.leader),
            &task.sources.join(" "),
            &format!("{} of {}", task.signers.len(), self.operators),
            &format!("{} %", task.stake_percent),
            &format!("{} ms", task.to_certificate.as_millis()),
            &display(task.on_chain),
            &format!(
                "{}{}",
                task.recorded.map_or("none".to_owned(), display),
                if task.is_right() { "" } else { "  DIFFERS" }
            ),
        ]);
        if self.is_differing {
            let seen =
                task.observed.iter().map(|(operator, price)| format!("operator {operator} saw {}", display(*price)));
            say(&format!("      {}", seen.collect::<Vec<_>>().join(", ")));
        }
    }

    pub fn summary(&self, run: &DemoRun, kept: Option<&Path>) {
        self.clear_progress();
        let leaders: Vec<String> = run.leaders().iter().map(ToString::to_string).collect();
        let right = run.tasks.iter().filter(|task| task.is_right()).count();
        say("\nsummary");
        say(&format!("  confirmed once           {} of {} tasks", run.tasks.len(), run.wanted));
        let kind = if self.is_differing { "observed" } else { "recorded" };
        say(&format!("  price = {kind} median  {right} of {} tasks", run.wanted));
        say(&format!("  operators that led       {} (at least {} wanted)", leaders.join(", "), run.leaders_wanted()));
        if let Some(crash) = run.crash {
            say(&format!("  killed                   operator {}, while it led", crash.operator));
        }
        for problem in &run.problems {
            say(&format!("  problem                  {problem}"));
        }
        for task in run.tasks.iter().filter(|task| !task.is_right()) {
            say(&format!("  problem                  task {}: {} on chain", task.index, display(task.on_chain)));
        }
        if let Some(kept) = kept {
            say(&format!("  data directories         {}", kept.display()));
        }
        say(if run.passed() { "  result                   passed" } else { "  result                   FAILED" });
    }
}
