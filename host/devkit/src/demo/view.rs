//! Prints the demo: a line for each task, and on a terminal also the current step.

use std::io::{IsTerminal, Write, stdout};
use std::path::Path;

use super::prices::{Feed, Prices, display};
use super::{
    ChainKind, Cost, DemoArgs, DemoRun, FinishedTask, MIN_TASKS, SchemeKind, batch, contracts, signatures_needed,
};
use crate::say;

pub(super) struct View {
    is_terminal: bool,
    is_differing: bool,
    is_batch: bool,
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
        let pace =
            if args.batch { format!("up to {} at a time", batch::SIZE) } else { format!("one every {:?}", args.every) };
        say(&format!(
            "EigenShift demo: {operators} operators with equal stakes, {} tasks, {pace}, on {chain}{contracts}",
            args.tasks
        ));
        say(match args.scheme {
            SchemeKind::Bls if args.batch => {
                "Signatures: BLS. The contract checks one aggregate signature for each batch."
            }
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
        if args.batch {
            say(
                "The first answer waits for others in vain, and goes on the chain alone. The others share transactions.",
            );
        }
        if !has_crash {
            let tasks = if args.batch { batch::MIN_TASKS_FOR_CRASH } else { MIN_TASKS };
            say(&format!("In this run the leader is not killed: that needs at least 4 operators and {tasks} tasks."));
        }
        let width = |feed: &Feed| {
            feed.columns
                .iter()
                .filter_map(|column| prices.columns.get(*column))
                .map(|column| column.source.len() + 1)
                .sum::<usize>()
        };
        let sources = feeds.iter().map(width).max().unwrap_or(0).max("sources".len());
        Self {
            is_terminal: stdout().is_terminal(),
            is_differing: args.differing,
            is_batch: args.batch,
            operators,
            sources,
        }
    }

    /// Explains the threshold, and prints the head of the table.
    pub fn head(&self) {
        let threshold = contracts::THRESHOLD;
        let operators = self.operators;
        let needed = signatures_needed(self.operators);
        // With batches, leadership stays, and only the aggregator's role rotates.
        let role = if self.is_batch { "aggregator" } else { "leader" };
        say(&format!(
            "\nFor each task, the operators read a price and sign it. The task's {role} collects the signatures."
        ));
        let enough = if needed < operators {
            format!("{needed} of {operators} operators are enough, and the {role} does not wait for the rest.")
        } else {
            "here, every operator must sign.".to_owned()
        };
        say(&format!("The contract accepts a price when {threshold} % of the stake has signed it: {enough}\n"));
        let stake = format!("stake (min {threshold} %)");
        self.row(["task", "feed", role, "sources", "signed by", &stake, "signed after", "on chain", "recorded"]);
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

    pub fn transaction(&self, cost: &Cost) {
        let Cost { answers, gas } = *cost;
        self.note(&if cost.is_batch() {
            format!("{answers} answers in one transaction: {gas} gas, {} per answer", cost.per_answer())
        } else {
            format!("one answer alone: {gas} gas")
        });
    }

    pub fn summary(&self, run: &DemoRun, kept: Option<&Path>) {
        self.clear_progress();
        let leaders: Vec<String> = run.leaders().iter().map(ToString::to_string).collect();
        let right = run.tasks.iter().filter(|task| task.is_right()).count();
        say("\nsummary");
        say(&format!("  confirmed once           {} of {} tasks", run.tasks.len(), run.wanted));
        let kind = if self.is_differing { "observed" } else { "recorded" };
        say(&format!("  price = {kind} median  {right} of {} tasks", run.wanted));
        let role = if self.is_batch { "aggregators" } else { "operators that led" };
        say(&format!("  {role:<25}{} (at least {} wanted)", leaders.join(", "), run.leaders_wanted()));
        if let Some(crash) = run.crash {
            say(&format!("  killed                   operator {}, while it led", crash.operator));
        }
        if let Some(alone) = Cost::total(&run.transactions, |cost| !cost.is_batch()) {
            say(&format!("  gas per single answer    {}", alone.per_answer()));
        }
        if let Some(batched) = Cost::total(&run.transactions, Cost::is_batch) {
            say(&format!("  gas per batched answer   {} (mean of {} answers)", batched.per_answer(), batched.answers));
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
