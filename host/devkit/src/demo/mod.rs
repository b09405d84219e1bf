//! `eigenshift demo`: operators in one process put recorded prices on a chain, while the leader changes and one
//! operator crashes.
//!
//! - `prices` reads recorded prices; `contracts` deploys the price oracle and reads its answers.
//! - `stage` has the chain and the operators. `view` prints the run, and `picture` draws it.
//! - `differing` gives each operator slightly different prices.
//! - `develop` is the command `eigenshift devnet`, which deploys the same contracts for real nodes.

pub mod contracts;
mod develop;
mod differing;
mod eigenlayer;
mod picture;
pub mod prices;
mod stage;
mod view;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use eigenshift_config::{FromText, number_parser};
use eigenshift_env::files::file_error;
use eigenshift_node::{Curve, Scheme};
use eigenshift_types::{Bytes, TaskIndex};

use crate::{Error, author};
pub use develop::{DevelopArgs, develop};
use prices::{Feed, Prices, Row};
pub use stage::plugin;
use stage::{Answered, Stage};
use view::View;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ChainKind {
    /// An EVM in this process.
    Embedded,
    /// Foundry's anvil, started for the demo. The environment variable ANVIL names the program.
    Anvil,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SchemeKind {
    /// BLS over BN254. The contract checks one aggregate signature.
    Bls,
    /// ECDSA, with an operator set of EigenLayer. The contract checks each signature.
    Ecdsa,
}

impl From<SchemeKind> for Scheme {
    fn from(kind: SchemeKind) -> Self {
        match kind {
            SchemeKind::Bls => Self::Bls(Curve::Bn254),
            SchemeKind::Ecdsa => Self::Ecdsa,
        }
    }
}

#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Number of tasks. Each task puts one price on the chain.
    #[arg(long, default_value_t = 16, value_parser = number_parser::<u32>(1, Some(10_000)))]
    pub tasks: u32,
    /// Number of operators.
    #[arg(long, default_value_t = 4, value_parser = number_parser::<u32>(1, Some(7)))]
    pub operators: u32,
    /// Time from the start of one task to the start of the next, for example 2s or 500ms.
    #[arg(long, default_value = "2s", value_parser = Duration::from_text)]
    pub every: Duration,
    /// The chain that receives the prices.
    #[arg(long, value_enum, default_value_t = ChainKind::Embedded)]
    pub chain: ChainKind,
    /// Use EigenLayer's own contracts: the operators register with them, and they check the signatures. Only in a clone
    /// of the repository: `cargo xtask demo -- --eigenlayer` downloads the contracts.
    #[arg(long)]
    pub eigenlayer: bool,
    /// The signature scheme of the operators' keys. ECDSA needs --eigenlayer.
    #[arg(long, value_enum, default_value_t = SchemeKind::Bls, requires_if("ecdsa", "eigenlayer"))]
    pub scheme: SchemeKind,
    /// Give each operator slightly different prices, and the last one wildly wrong ones. Their median goes on the chain.
    /// Needs at least 4 operators.
    #[arg(long, conflicts_with = "picture")]
    pub differing: bool,
    /// File of recorded prices, with the columns unix_seconds,FEED@SOURCE,... [default: euro reference rates of the
    /// European Central Bank]
    #[arg(long, value_name = "FILE")]
    pub prices: Option<PathBuf>,
    /// The first row of prices to use, from 1.
    #[arg(long, default_value_t = 1, value_name = "ROW", value_parser = number_parser::<u32>(1, None))]
    pub from: u32,
    /// Draw the run as an SVG picture into this file.
    #[arg(long, value_name = "FILE")]
    pub picture: Option<PathBuf>,
    /// Folder with the plugin price-oracle.wasm. [default: EIGENSHIFT_COMPONENTS, or else the plugin in this program]
    #[arg(long, value_name = "DIR")]
    pub components: Option<PathBuf>,
    /// After the last task, let the operators run until Ctrl-C, so that you can view their status pages in a browser.
    #[arg(long)]
    pub stay: bool,
    /// Keep the operators' data, and print where it is.
    #[arg(long)]
    pub keep: bool,
}

/// The demo kills the leader only if the cluster can continue without it, and enough tasks remain to demonstrate that.
const MIN_OPERATORS: u32 = 4;
const MIN_TASKS: u32 = 6;

/// A task whose answer is on the chain.
#[derive(Clone, Debug)]
pub struct FinishedTask {
    pub index: TaskIndex,
    pub feed: String,
    /// Number of the operator that led the task.
    pub leader: usize,
    /// The price sources that the operators signed.
    pub sources: Vec<String>,
    /// Numbers of the operators that signed.
    pub signers: Vec<usize>,
    pub stake_percent: u64,
    /// Time from the task's creation to its certificate.
    pub to_certificate: Duration,
    pub on_chain: i128,
    /// The median of the recorded prices. Without `--differing`, the price on chain must equal it.
    pub recorded: Option<i128>,
    /// With `--differing`: the numbers of the observers, each with its price.
    pub observed: Vec<(usize, i128)>,
}

impl FinishedTask {
    fn is_right(&self) -> bool {
        match prices::median(self.observed.iter().map(|(_, price)| *price).collect()) {
            None => Some(self.on_chain) == self.recorded,
            Some(median) => {
                self.on_chain == median && self.recorded.is_some_and(|recorded| differing::is_honest(median, recorded))
            }
        }
    }
}

/// The crash that the demo injects.
#[derive(Clone, Copy, Debug)]
pub struct Crash {
    /// Number of the operator that was stopped while it was the leader.
    pub operator: usize,
    /// How many tasks had finished before the crash.
    pub tasks_before: usize,
}

/// The record of a run, for the summary, the picture and the exit code.
#[derive(Clone, Debug, Default)]
pub struct DemoRun {
    pub operators: usize,
    /// Number of tasks that `--tasks` requested.
    pub wanted: usize,
    pub tasks: Vec<FinishedTask>,
    pub problems: Vec<String>,
    pub crash: Option<Crash>,
}

impl DemoRun {
    fn leaders(&self) -> BTreeSet<usize> {
        self.tasks.iter().map(|task| task.leader).collect()
    }

    /// How many different operators must have led a task.
    fn leaders_wanted(&self) -> usize {
        self.operators.min(3).min(self.wanted)
    }

    /// Whether every task was answered exactly once with the right price, and leadership rotated.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.tasks.len() == self.wanted
            && self.problems.is_empty()
            && self.tasks.iter().all(FinishedTask::is_right)
            && self.leaders().len() >= self.leaders_wanted()
    }
}

/// Returns how many of the operators must sign, if all have the same stake.
fn signatures_needed(operators: usize) -> usize {
    (operators * usize::from(contracts::THRESHOLD)).div_ceil(100)
}

/// Runs the demo. An error means that the demo could not run; the record says whether the run succeeded.
pub async fn run(args: DemoArgs) -> Result<DemoRun, Error> {
    author::log("error,openraft=off");
    if args.differing && args.operators < MIN_OPERATORS {
        return Err(Error::TooFewOperators { min: MIN_OPERATORS });
    }
    if let Some(path) = &args.picture {
        // Fail before the run if the file is not writable.
        std::fs::File::create(path).map_err(|error| file_error(path, error))?;
    }
    let prices = Prices::read(args.prices.as_deref())?;
    let first = args.from as usize - 1;
    let last = first + args.tasks as usize;
    let Some(rows) = prices.rows.get(first..last) else {
        return Err(Error::TooFewRows { from: args.from, tasks: args.tasks, needed: last, rows: prices.rows.len() });
    };
    // Stop the leader after 60 % of the tasks.
    let crash_after =
        (args.operators >= MIN_OPERATORS && args.tasks >= MIN_TASKS).then(|| (args.tasks * 6).div_ceil(10));
    let view = View::new(&args, &prices, crash_after.is_some());
    let mut stage = Stage::new(&args, &prices).await?;
    view.note("each of these addresses shows the cluster in a browser");
    view.head();
    let mut run = DemoRun { operators: args.operators as usize, wanted: args.tasks as usize, ..DemoRun::default() };
    let feeds = prices.feeds();
    for ((number, row), feed) in (0..).zip(rows).zip(feeds.iter().cycle()) {
        let began = stage.now();
        let row = if args.differing { differing::widen(row, args.operators) } else { row.clone() };
        match run_task(&mut stage, &view, number, feed, &row).await {
            Ok(task) => {
                view.task(&task);
                run.tasks.push(task);
            }
            Err(error) => {
                view.note(&format!("task {number}: {error}"));
                run.problems.push(format!("task {number}: {error}"));
            }
        }
        if crash_after == Some(number + 1) {
            let (operator, successor) = stage.kill_leader().await?;
            run.crash = Some(Crash { operator, tasks_before: run.tasks.len() });
            view.note(&format!("operator {operator}, the leader, is killed; operator {successor} takes over"));
        }
        if number + 1 < args.tasks {
            stage.sleep_until(began + args.every).await;
        }
    }
    let twice = stage.answered_twice().await?;
    run.problems.extend(twice.into_iter().map(|task| format!("task {task} was answered on chain more than once")));
    if args.stay {
        view.note("all tasks are done; the operators and their pages stay up until Ctrl-C");
        eigenshift_env::real::termination().await;
    }
    let kept = stage.stop(args.keep).await;
    view.summary(&run, kept.as_deref());
    if let Some(path) = &args.picture {
        std::fs::write(path, picture::draw(&run)).map_err(|error| file_error(path, error))?;
        view.note(&format!("the picture of this run is in {}", path.display()));
    }
    Ok(run)
}

/// Runs one task, from writing the new prices to the result on chain.
async fn run_task(stage: &mut Stage, view: &View, number: u32, feed: &Feed, row: &Row) -> Result<FinishedTask, Error> {
    let Feed { name: feed, columns } = feed;
    view.progress(number, feed, "writing the recorded prices to the feed contracts");
    stage.write_row(row).await?;
    view.progress(number, feed, "asking the leader for a task");
    stage.request(number, Bytes::copy_from_slice(feed.as_bytes())).await?;
    let index = stage.wait_created(number).await?;
    let created = stage.now();
    view.progress(number, feed, "the operators read the prices and sign");
    stage.wait_certified(index).await?;
    let to_certificate = stage.now().saturating_sub(created);
    view.progress(number, feed, "the leader sends the certificate to the contract");
    let Answered { leader, sources, signers } = stage.wait_finalized(index).await?;
    Ok(FinishedTask {
        index,
        feed: feed.clone(),
        leader,
        sources,
        signers: signers.operators,
        stake_percent: signers.stake_percent,
        to_certificate,
        on_chain: stage.answer(index).await?,
        observed: stage.observed(index),
        recorded: prices::median(columns.iter().filter_map(|column| row.prices.get(*column).copied()).collect()),
    })
}
