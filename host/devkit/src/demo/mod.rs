//! `eigenshift demo`: operators in one process put recorded prices on a chain, while the leader changes and one
//! operator crashes.
//!
//! - `prices` reads recorded prices; `contracts` deploys the price oracle and reads its answers.
//! - `stage` has the chain and the operators. `view` prints the run, and `picture` draws it.
//! - `differing` gives each operator slightly different prices. `batch` lets answers share transactions.
//! - `develop` is the command `eigenshift devnet`, which deploys the same contracts for real nodes.

mod batch;
pub mod contracts;
mod develop;
mod differing;
pub(crate) mod eigenlayer;
mod picture;
pub mod prices;
mod stage;
mod view;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use eigenshift_config::{FromText, number_parser};
use eigenshift_env::files::file_error;
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_node::{Curve, Scheme};
use eigenshift_types::{B256, Bytes, TaskIndex};

use crate::{Error, author};
pub use batch::Cost;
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
    /// Number of tasks. Each task puts one price on the chain. With --batch, the default is 49.
    #[arg(long, default_value_t = 16, default_value_if("batch", "true", "49"))]
    #[arg(value_parser = number_parser::<u32>(1, Some(10_000)))]
    pub tasks: u32,
    /// Number of operators.
    #[arg(long, default_value_t = 4, value_parser = number_parser::<u32>(1, Some(7)))]
    pub operators: u32,
    /// Time from the start of one task to the start of the next, for example 2s or 500ms. With --batch, from one batch
    /// to the next.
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
    /// Send 16 answers in each transaction, and show the gas per answer. The first answer goes alone, for comparison.
    #[arg(long, conflicts_with = "picture")]
    pub batch: bool,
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
    /// Number of the operator that aggregated the task. Without `--batch`, that is the leader.
    pub leader: usize,
    /// The transaction with the answer.
    pub tx: B256,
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
    /// Number of rounds in which the tasks started. Without `--batch`, each task is a round.
    pub rounds: usize,
    pub tasks: Vec<FinishedTask>,
    /// With `--batch`: the cost of each transaction with answers.
    pub transactions: Vec<Cost>,
    pub problems: Vec<String>,
    pub crash: Option<Crash>,
}

impl DemoRun {
    fn leaders(&self) -> BTreeSet<usize> {
        self.tasks.iter().map(|task| task.leader).collect()
    }

    /// How many different operators must have led a task.
    fn leaders_wanted(&self) -> usize {
        self.operators.min(3).min(self.rounds)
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

/// Returns how many tasks finish before the leader is killed. `None` if the run is too small for a crash.
fn tasks_before_crash(args: &DemoArgs, rounds: &[Range<u32>]) -> Option<u32> {
    if args.operators < MIN_OPERATORS {
        None
    } else if args.batch {
        rounds.last().map(|last| last.start).filter(|_| args.tasks >= batch::MIN_TASKS_FOR_CRASH)
    } else {
        // After 60 % of the tasks.
        (args.tasks >= MIN_TASKS).then(|| (args.tasks * 6).div_ceil(10))
    }
}

/// Runs the demo. An error means that the demo could not run; the record says whether the run succeeded.
#[eigenshift_env::boxed]
pub async fn run(args: DemoArgs) -> Result<DemoRun, Error> {
    author::log("error,openraft=off");
    if args.differing && args.operators < MIN_OPERATORS {
        return Err(Error::TooFewOperators { min: MIN_OPERATORS });
    }
    if args.batch && args.tasks < batch::MIN_TASKS {
        return Err(Error::TooFewTasks { min: batch::MIN_TASKS });
    }
    if let Some(path) = &args.picture {
        // Fail before the run if the file is not writable.
        std::fs::File::create(path).map_err(|error| file_error(path, error))?;
    }
    let prices = Prices::read(args.prices.as_deref())?;
    // Each round uses one row of prices.
    let rounds: Vec<Range<u32>> =
        if args.batch { batch::rounds(args.tasks) } else { (0..args.tasks).map(|number| number..number + 1).collect() };
    let first = args.from as usize - 1;
    let last = first + rounds.len();
    let Some(rows) = prices.rows.get(first..last) else {
        return Err(Error::TooFewRows { from: args.from, tasks: args.tasks, needed: last, rows: prices.rows.len() });
    };
    let crash_after = tasks_before_crash(&args, &rounds);
    let view = View::new(&args, &prices, crash_after.is_some());
    let mut stage = Stage::new(&args, &prices).await?;
    view.note("each of these addresses shows the cluster in a browser");
    view.head();
    let mut run = DemoRun {
        operators: args.operators as usize,
        wanted: args.tasks as usize,
        rounds: rounds.len(),
        ..DemoRun::default()
    };
    let feeds = prices.feeds();
    for ((numbers, row), feed) in rounds.into_iter().zip(rows).zip(feeds.iter().cycle()) {
        let began = stage.now();
        let row = if args.differing { differing::widen(row, args.operators) } else { row.clone() };
        let finished = if args.batch {
            batch::run_round(&stage, &view, numbers.clone(), &feeds, &row).await
        } else {
            run_task(&mut stage, &view, numbers.start, feed, &row).await.map(|task| (vec![task], Vec::new()))
        };
        match finished {
            Ok((tasks, transactions)) => {
                tasks.iter().for_each(|task| view.task(task));
                transactions.iter().for_each(|cost| view.transaction(cost));
                run.tasks.extend(tasks);
                run.transactions.extend(transactions);
            }
            Err(error) => {
                let what = if args.batch { "the round that starts with task" } else { "task" };
                let problem = format!("{what} {}: {error}", numbers.start);
                view.note(&problem);
                run.problems.push(problem);
                // After a failed request, the indices of later tasks would differ from their numbers.
                if args.batch {
                    break;
                }
            }
        }
        if crash_after == Some(numbers.end) {
            let (operator, successor) = stage.kill_leader().await?;
            run.crash = Some(Crash { operator, tasks_before: run.tasks.len() });
            view.note(&format!("operator {operator}, the leader, is killed; operator {successor} takes over"));
        }
        if numbers.end < args.tasks {
            stage.sleep_until(began + args.every).await;
        }
    }
    if args.batch && !run.transactions.iter().any(Cost::is_batch) {
        run.problems.push("no answers shared a transaction".to_owned());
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
        rewrite(path, picture::draw(&run).as_bytes(), Access::Default).map_err(|error| file_error(path, error))?;
        view.note(&format!("the picture of this run is in {}", path.display()));
    }
    Ok(run)
}

/// Runs one task, from writing the new prices to the result on chain.
async fn run_task(stage: &mut Stage, view: &View, number: u32, feed: &Feed, row: &Row) -> Result<FinishedTask, Error> {
    let progress = |step: &str| view.progress(number, &feed.name, step);
    progress("writing the recorded prices to the feed contracts");
    stage.write_row(row).await?;
    progress("asking the leader for a task");
    stage.request(number, Bytes::copy_from_slice(feed.name.as_bytes())).await?;
    let index = stage.wait_created(number).await?;
    follow_task(stage, index, feed, row, progress).await
}

/// Follows a task that has just been created, until its result is on chain.
async fn follow_task(
    stage: &Stage,
    index: TaskIndex,
    feed: &Feed,
    row: &Row,
    progress: impl Fn(&str),
) -> Result<FinishedTask, Error> {
    let Feed { name: feed, columns } = feed;
    let created = stage.now();
    progress("the operators read the prices and sign");
    stage.wait_certified(index).await?;
    let to_certificate = stage.now().saturating_sub(created);
    progress("the leader sends the certificate to the contract");
    let Answered { leader, tx, sources, signers } = stage.wait_finalized(index).await?;
    Ok(FinishedTask {
        index,
        feed: feed.clone(),
        leader,
        tx,
        sources,
        signers: signers.operators,
        stake_percent: signers.stake_percent,
        to_certificate,
        on_chain: stage.answer(index).await?,
        observed: stage.observed(index),
        recorded: prices::median(columns.iter().filter_map(|column| row.prices.get(*column).copied()).collect()),
    })
}
