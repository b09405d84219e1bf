//! Runs a whole cluster in one thread, from a seed, and checks its invariants.
//!
//! The nodes are real: consensus, store, TLS, HTTP, ledger, engine and the embedded chain. Only the outside world is simulated. Each seed
//! needs a process of its own; `cargo xtask sim` starts them. The exit code is 0 if no invariant was violated.
//!
//! # Layout
//! - `options`: the command line. `entropy`: random bytes and time for libraries that ask the operating system.
//! - `cluster`: the operators and their machines. `endpoint`: each one's view of the chain. `contract`: the AVS's
//!   contract. `registry`: the registry of each signature scheme. `logic`: the AVS's logic. `callbacks`: what all test AVSs share.
//! - `storm`: random faults, the load, and the checks at the end. `scenarios`: named scripts instead of random faults.
//! - `pace_change`: a phase of some of `storm`'s seeds, in which the chain has another block time.
//! - `slow_links`: the last phase of `storm`'s seeds: distant operators, and the bound on the terms of a healthy period.
//! - `adversary`: malicious members that act from the seed. `outages`: bursts of questions, unfunded accounts, lost majorities.
//!   `questions`: the AVS for both, whose contract emits questions and accepts answers. `checker`: the invariants of such a run.
//! - `changes`: releases, keys, members and settings change while questions are open. `releases`: the logic for that.
//!   `unsteady`: its web service and its chain reads, when they give operators different results.
//! - `slow`: calls that take minutes. `slow_service`: the web service that they wait for.
//! - `state`: shared state, with faults, changes and attacks. `notes`: the AVS for that.
//! - `providers`: JSON-RPC endpoints that give wrong replies. `reads`: the real client's reads from them, and their judge.
//! - `tally`: questions that a plugin or an endpoint hides, and an answer that a late reorg drops. `tally_plugin`: their logic.
//! - `orphans`: answers from a replaced block, and late answers. `avs_base`: the protocol that `notes` and `tally_plugin` share.
//! - `captured`: a leader overwrites the other nodes' ledgers.
//! - `batches`: the settings and the summary of a run with `--batch`, and the scenarios about batches.
//! - `fees`: the operators' limits, the faults of `--fees`, and their scenarios. `replacements`: checks repricing.
//! - `source_chain`: the second chain of a run with `--source-chain`. `source_faults`: its scenarios.
//! - `settings`: proposals and approvals of new settings. `statements`: joins without the operator's key.
//! - `old_ledger`: a start from the data of an old release.
//! - `tables`: operator tables that expire, and a leader that names the wrong one.
//! - `halts`: a restored disk, a leader that cannot commit, and recovery from a forged membership.
//! - `votes`: whether a vote survives a crash. `ports`: operators that accept no connections.
//! - `observer`: logic whose operators see different values. `observations`: what Byzantine members can do to it.
//! - `versions`: whether correct versions of the logic stay, and faulty ones are rolled back. `rollouts`: activation without a member.
//! - `neighbour`: two AVSs with one account, cancelled workers, and deep reorgs.
//! - `rounds`: counts the network round trips that a task takes. `rotations`: compares the rotation modes.
//! - `traffic`: counts the messages and bytes of each role in a large cluster.
//! - `truth`: the invariants that are checked continuously. `recorder`: reads the log lines. `report`: what a run prints.

mod adversary;
mod avs_base;
mod batches;
mod callbacks;
mod captured;
mod changes;
mod checker;
mod cluster;
mod contract;
mod cosigners;
mod draw;
mod endpoint;
mod entropy;
mod failover;
mod fee_scenarios;
mod fees;
mod halts;
mod logic;
mod neighbour;
mod notes;
mod observations;
mod observer;
mod old_ledger;
mod options;
mod orphans;
mod outages;
mod pace_change;
mod ports;
mod providers;
mod publishers;
mod questions;
mod reads;
mod recorder;
mod registry;
mod releases;
mod replacements;
mod report;
mod rollouts;
mod rotations;
mod rounds;
mod scenarios;
mod settings;
mod slow;
mod slow_links;
mod slow_service;
mod source_chain;
mod source_faults;
mod state;
mod statements;
mod storm;
mod tables;
mod tally;
mod tally_plugin;
mod traffic;
mod truth;
mod unsteady;
mod versions;
mod votes;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_bls::Scheme;
use eigenshift_env::sim::{Dice, World};
use eigenshift_ledger::settings::Mode;

use adversary::scripts;
use changes::Row;
use cluster::limits::{FeeSettings, Limits};
use cluster::{Attack, Cluster, Features, Kind};
use options::Options;
use questions::Style;
use slow::Plan;
use truth::Truth;

const NEIGHBOUR_NEEDS_BLS: &str = "two AVSs share a signing key, which only BLS allows";

/// The last line that a seed prints.
fn last_line(seed: u64, world: &World, summary: &str) -> String {
    let simulated = world.age().as_secs_f64();
    let fingerprint = world.fingerprint();
    format!("seed {seed}: {summary}, {simulated:.1} simulated s, fingerprint {fingerprint:016x}")
}

/// Starts the cluster of a mode with a plan and a judge of its own. `name` is the command that reproduces the run.
async fn start_planned(
    options: &Options,
    name: String,
    attack: Attack,
    scheme: Scheme,
    nodes: u64,
    truth: Truth,
) -> Arc<Cluster> {
    let world = World::rough(options.seed);
    recorder::start(name, &world, &truth, false, options.verbose);
    // Thousands of answers cost more than the default limit.
    let fees = FeeSettings::with(Limits::daily(u64::MAX));
    let features = match attack.manifest {
        Some(manifest) => Features { batch: manifest.batch, fees, ..Features::NONE },
        None => Features::NONE,
    };
    Cluster::start(Kind::Attacked(attack), scheme, features, options.seed, nodes, world, truth).await
}

/// Simulates one cluster with malicious members, or with outages. Returns what the run prints.
async fn attack(options: &Options) -> String {
    let has_outages = options.outages || options.script.is_some_and(|name| outages::NAMES.contains(&name));
    let case = options.script.and_then(batches::find);
    let fee_case = options.script.and_then(fee_scenarios::find);
    let fees = options.fee_settings();
    if fees.neighbour.is_some() && options.scheme == Scheme::Ecdsa {
        report::untested(NEIGHBOUR_NEEDS_BLS);
    }
    let seed = options.seed;
    let nodes = match options.script {
        Some(outages::LEADER_WITHOUT_STAKE) => 7,
        Some(name) if name.starts_with(scripts::RAFT_PREFIX) => options.nodes.max(5),
        _ if has_outages || case.is_some() || fee_case.is_some() => 4,
        _ => options.nodes.max(4),
    };
    // These scenarios measure fractions of a second.
    let is_timed = case.is_some_and(|case| case.cluster().has_default_waits);
    let world = if is_timed { World::steady(batches::ONE_WAY) } else { World::rough(seed) };
    let truth = Truth::default();
    let dice = Dice::new(seed ^ 0xbad);
    let how = match options.script {
        Some(name) => format!(" --scenario {name}"),
        None if options.outages => " --outages".to_owned(),
        None if options.adversary => " --adversary".to_owned(),
        None => String::new(),
    };
    let name = format!("{}{how}", options.command(nodes));
    recorder::start(name, &world, &truth, fees.neighbour.is_some(), options.verbose);
    let (attack, tactics) = options.script.and_then(scripts::find).unzip();
    // The cluster numbers the tasks of a source chain's events.
    let style = options.source_chain.then_some(Style::ClusterNumbered);
    let drawn = || options.outages.then(|| outages::draw(&dice, style));
    let (honest, outages) = options.script.and_then(outages::find).or_else(drawn).unzip();
    let has_only_faults = options.source_chain && !options.adversary && attack.is_none() && honest.is_none();
    let attack = match attack.or(honest).or(case.map(batches::Case::cluster)) {
        Some(attack) => attack,
        None if fee_case.is_some() => fee_scenarios::CLUSTER,
        None if has_only_faults => source_faults::cluster(options.script.is_some(), &dice),
        None => Attack::draw(&dice, nodes),
    };
    let attack = style.map_or(attack, |style| Attack { style, ..attack });
    let features = options.features(false);
    let cluster =
        Cluster::start(Kind::Attacked(attack), options.scheme, features, seed, nodes, world.clone(), truth).await;
    tracing::info!("{attack:?}, {:?}", cluster.settings);
    let summary = match (case, outages) {
        (Some(case), _) => case.run(&cluster).await,
        (None, Some(outages)) => outages::run(&cluster, &dice, &outages).await,
        (None, None) if let Some(case) = fee_case => case.run(&cluster).await,
        (None, None) if has_only_faults => source_faults::run(&cluster, &dice, options.script).await,
        (None, None) => adversary::run(&cluster, &dice, tactics).await,
    };
    fees::check_daily_limits(&cluster).await;
    let summary = format!("{summary}{}", batches::summary(&cluster).await);
    last_line(seed, &world, &format!("{:?} blocks, {summary}", cluster.fees.block_interval))
}

/// Simulates one cluster with changes. Returns what the run prints.
async fn change(options: &Options, row: Row) -> String {
    let seed = options.seed;
    let truth = Truth::default();
    truth.expect_unlocks();
    let scheme = if row.scheme == Scheme::Ecdsa { "ecdsa" } else { "bls" };
    let how =
        options.script.map_or_else(|| format!("--changes --scheme {scheme}"), |name| format!("--scenario {name}"));
    let name = format!("cargo xtask sim --seed {seed} {how} --verbose\n  {row:?}");
    let cluster = start_planned(options, name, row.cluster(), row.scheme, changes::OPERATORS, truth).await;
    let summary = changes::run(&cluster, row, Dice::new(seed ^ 0xbad)).await;
    format!("{row:?}\n{}", last_line(seed, &cluster.world, &summary))
}

/// Simulates one cluster with slow calls. Returns what the run prints.
async fn call_slowly(options: &Options, how: &str, plan: Plan) -> String {
    let seed = options.seed;
    let scheme = if options.scheme == Scheme::Ecdsa { "" } else { " --scheme bls" };
    let name = format!("cargo xtask sim --seed {seed} {how}{scheme} --verbose\n  {plan:?}");
    let cluster =
        start_planned(options, name, plan.cluster(), options.scheme, changes::OPERATORS, Truth::default()).await;
    let summary = slow::run(&cluster, plan, Dice::new(seed ^ 0xbad)).await;
    format!("{plan:?}\n{}", last_line(seed, &cluster.world, &summary))
}

/// Simulates one cluster with shared state. Returns what the run prints.
async fn share_state(options: &Options, plan: state::Plan) -> String {
    let seed = options.seed;
    let scheme = if plan.scheme == Scheme::Ecdsa { "ecdsa" } else { "bls" };
    let how = match (plan.shape.has_providers, options.adversary) {
        (true, _) => "--scenario faulty-endpoints",
        (false, true) => "--state --adversary",
        (false, false) => "--state",
    };
    let name = format!("cargo xtask sim --seed {seed} {how} --scheme {scheme} --verbose\n  {plan:?}");
    let cluster = start_planned(options, name, plan.cluster(), plan.scheme, plan.operators, Truth::default()).await;
    let summary = state::run(&cluster, plan, Dice::new(seed ^ 0xbad)).await;
    format!("{plan:?}\n{}", last_line(seed, &cluster.world, &summary))
}

/// Simulates one captured cluster. Returns what the run prints.
async fn capture(options: &Options, how: &str, plan: captured::Plan) -> String {
    let seed = options.seed;
    let name = format!("cargo xtask sim --seed {seed} {how} --verbose\n  {plan:?}");
    let cluster = start_planned(options, name, plan.cluster(), plan.scheme, plan.operators, Truth::default()).await;
    let summary = captured::run(&cluster, plan, Dice::new(seed ^ 0xbad)).await;
    format!("{plan:?}\n{}", last_line(seed, &cluster.world, &summary))
}

/// Simulates one cluster that could lose questions, or answer them from an orphaned block. Returns what the run prints.
async fn lose_questions(options: &Options, scenario: &str, case: tally::Case) -> String {
    let seed = options.seed;
    let scheme = if options.scheme == Scheme::Ecdsa { "" } else { " --scheme bls" };
    let name = format!("cargo xtask sim --seed {seed} --scenario {scenario}{scheme} --verbose");
    let cluster =
        start_planned(options, name, case.cluster(), options.scheme, tally::OPERATORS, Truth::default()).await;
    let summary = case.run(&cluster, &Dice::new(seed ^ 0xbad)).await;
    last_line(seed, &cluster.world, &summary)
}

/// Simulates one cluster without faults. Returns its traffic.
async fn count_traffic(options: &Options) -> String {
    let world = World::steady(traffic::ONE_WAY_DELAY);
    let truth = Truth::default();
    let scheme = if options.scheme == Scheme::Ecdsa { "" } else { " --scheme bls" };
    let name = format!("eigenshift-sim --traffic --seed {} --nodes {}{scheme} --verbose", options.seed, options.nodes);
    recorder::start(name, &world, &truth, false, options.verbose);
    let cluster =
        Cluster::start(Kind::Large, options.scheme, Features::NONE, options.seed, options.nodes, world, truth).await;
    traffic::measure(&cluster).await
}

/// Simulates one cluster. Returns what the run prints.
async fn simulate(options: &Options) -> String {
    if options.traffic {
        return Box::pin(count_traffic(options)).await;
    }
    if let Some((how, plan)) = &options.captured {
        return Box::pin(capture(options, how, *plan)).await;
    }
    if let Some((scenario, case)) = options.tally {
        return Box::pin(lose_questions(options, scenario, case)).await;
    }
    if let Some(plan) = options.state {
        return Box::pin(share_state(options, plan)).await;
    }
    if let Some((how, plan)) = &options.slow {
        return Box::pin(call_slowly(options, how, *plan)).await;
    }
    if let Some(row) = options.row {
        return Box::pin(change(options, row)).await;
    }
    if options.adversary || options.outages || options.source_chain || options.script.is_some() {
        return attack(options).await;
    }
    let scenario_name = options.scenario.map_or("", |(name, _)| name);
    let measures = options.rounds.or(options.rotation).is_some();
    let world = if measures { World::steady(rounds::ONE_WAY_DELAY) } else { World::rough(options.seed) };
    let truth = Truth::default();
    let name = options.command(options.nodes);
    let has_neighbour = scenario_name == "shared-account";
    if has_neighbour && options.scheme == Scheme::Ecdsa {
        report::untested(NEIGHBOUR_NEEDS_BLS);
    }
    let name = options.scenario.map_or(name.clone(), |(scenario, _)| format!("{name} --scenario {scenario}"));
    recorder::start(name, &world, &truth, has_neighbour, options.verbose);
    let is_about_observations = scenario_name.starts_with("observed-");
    let nodes = if is_about_observations { observations::OPERATORS } else { options.nodes };
    let steady = options.rounds.or((options.versions.is_some() || is_about_observations).then_some(Mode::Assignment));
    let drawn = if has_neighbour { Kind::Shared } else { Kind::Drawn };
    let kind = options.rotation.map(Kind::Rotating).or(steady.map(Kind::Steady)).unwrap_or(drawn);
    let (kind, nodes) = if scenario_name.starts_with("outbound-only") {
        let mode = if options.seed.is_multiple_of(2) { Mode::Assignment } else { Mode::Leadership };
        (Kind::OutboundOnly(mode), ports::OPERATORS)
    } else if scenario_name == "old-ledger" {
        (Kind::Attacked(old_ledger::CLUSTER), old_ledger::OPERATORS)
    } else if scenario_name == "activation-with-a-member-down" {
        (Kind::Steady(Mode::Assignment), rollouts::OPERATORS)
    } else if scenario_name == "failover-with-rotation" {
        (Kind::Rotating(Mode::Leadership), failover::OPERATORS)
    } else if scenario_name.starts_with("failover-") || scenario_name.starts_with(halts::SCENARIO_PREFIX) {
        (Kind::Steady(Mode::Assignment), failover::OPERATORS)
    } else if options.has_tables() {
        let observes = scenario_name == adversary::delegation::SCENARIO;
        (Kind::Attacked(Attack { observes, ..tables::CLUSTER }), tables::OPERATORS)
    } else {
        (kind, nodes)
    };
    if let Some(what) = &options.slow_operator {
        world.slow_down(options.nodes, rounds::slowness(what));
    }
    let is_storm = kind == Kind::Drawn && options.scenario.is_none();
    let observes = options.observes || is_about_observations || (is_storm && options.seed % 5 == 4);
    let features = options.features(observes);
    let cluster = Cluster::start(kind, options.scheme, features, options.seed, nodes, world.clone(), truth).await;
    if options.rounds.is_some() {
        return rounds::count(&cluster).await;
    }
    if options.rotation.is_some() {
        return rotations::measure(&cluster).await;
    }
    if let Some(tasks) = options.versions {
        return versions::check(&cluster, tasks).await;
    }
    if let Some((name, scenario)) = options.scenario {
        scenario(cluster).await;
        return format!("{name} passed");
    }
    // The faults have their own random generator, so changes to the node's code do not affect them.
    let tasks = storm::run(&cluster, &Dice::new(options.seed ^ 0x5eed)).await;
    let mut blocks = format!("{:?} blocks", cluster.fees.block_interval);
    if let Some((_, Some(later))) = options.pace {
        Box::pin(pace_change::run(&cluster, later, &Dice::new(options.seed ^ 0x9ace))).await;
        blocks = format!("{blocks}, then {:?}", later.block_time());
    }
    let round_trip = Box::pin(slow_links::run(&cluster, &Dice::new(options.seed ^ 0xd157))).await;
    fees::check_daily_limits(&cluster).await;
    let batches = batches::summary(&cluster).await;
    last_line(options.seed, &world, &format!("{tasks} tasks{batches}, {blocks}, round trips up to {round_trip:?}"))
}

fn main() -> ExitCode {
    if std::env::args().any(|argument| argument == "--list-slow") {
        slow::scenarios().for_each(|(name, _)| println!("{name}"));
        return ExitCode::SUCCESS;
    }
    let Some(options) = options::parse() else {
        eprintln!(
            "usage: eigenshift-sim [--seed NUMBER] [--nodes 3-9] [--scheme bls|ecdsa] [--batch|--source-chain] [--fees] [--block-time 200-12000 (ms)] [--scenario NAME|--adversary|--outages|--changes|--slow|--list-slow|--state|--captured] [--rounds|--rounds-of-assigned [--slow-operator WHAT]|--rotation MODE|--versions|--short-versions|--traffic (up to 1024 nodes)] [--observe] [--limit SECONDS] [--verbose]"
        );
        return ExitCode::from(2);
    };
    std::panic::set_hook(Box::new(|panic| report::fail("nothing panics", format_args!("{panic}"))));
    let start = Instant::now();
    let limit = options.limit;
    let rounds = options.traffic || options.rounds.or(options.rotation).is_some();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(limit));
        report::fail("a run ends", format_args!("it hangs: stopped after {limit} s of real time"));
    });
    let running = std::thread::Builder::new().stack_size(16 << 20).spawn(move || {
        entropy::seed(options.seed);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_unpark(entropy::follow_tokio)
            .build()?;
        let result = runtime.block_on(simulate(&options));
        // Tasks that are dropped outside the runtime may panic.
        std::mem::forget(runtime);
        Ok::<_, std::io::Error>(result)
    });
    match running.map(std::thread::JoinHandle::join) {
        Ok(Ok(Ok(result))) => {
            // Report the real duration, which the simulated thread's clock cannot show.
            let real = if rounds { String::new() } else { format!(", in {:.2} s", start.elapsed().as_secs_f64()) };
            println!("{result}{real}");
            // Exit although the watchdog thread is still sleeping.
            std::process::exit(0);
        }
        _ => {
            eprintln!("the simulation's thread did not start, or ended early");
            ExitCode::FAILURE
        }
    }
}
