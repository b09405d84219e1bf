//! The command line, and the plans that it selects.

use eigenshift_bls::Scheme;
use eigenshift_ledger::settings::Mode;
use eigenshift_types::logic::BatchSettings;

use crate::adversary::scripts;
use crate::changes::Row;
use crate::cluster::limits::FeeSettings;
use crate::cluster::{Features, Pace};
use crate::scenarios::{SCENARIOS, Scenario};
use crate::slow::Plan;
use crate::{batches, captured, changes, fee_scenarios, outages, rotations, slow, source_faults, state, tables, tally};

#[derive(Default)]
pub struct Options {
    pub seed: u64,
    pub nodes: u64,
    pub scheme: Scheme,
    /// Whether answers go on chain in batches.
    pub batch: bool,
    /// Whether questions also come from a second chain.
    pub source_chain: bool,
    /// Whether to add the faults of [`crate::fees::faults`].
    pub fees: bool,
    /// The block time, forced or drawn, and the one that the chain changes to. `None` in scripted runs.
    pub pace: Option<(Pace, Option<Pace>)>,
    /// The arguments that force the block time, if any.
    pace_arguments: String,
    /// The scenario to run instead of random faults.
    pub scenario: Option<(&'static str, Scenario)>,
    /// Whether to run malicious members instead of random faults.
    pub adversary: bool,
    /// Whether to run bursts of questions and long outages instead of random faults.
    pub outages: bool,
    /// The changes to play instead of random faults.
    pub row: Option<Row>,
    /// The slow calls to play instead of random faults, and the arguments that select them.
    pub slow: Option<(String, Plan)>,
    /// If set, the AVS has shared state.
    pub state: Option<state::Plan>,
    /// If set, a leader overwrites the ledgers. The text is the arguments that select the plan.
    pub captured: Option<(String, captured::Plan)>,
    /// If set, the run is this scenario about lost questions.
    pub tally: Option<(&'static str, tally::Case)>,
    /// The adversary or the outage follows this script.
    pub script: Option<&'static str>,
    /// If set, the run only counts round trips, in this rotation mode.
    pub rounds: Option<Mode>,
    /// If set, the run only measures task latency, in this rotation mode.
    pub rotation: Option<Mode>,
    /// Whether the run only counts messages and bytes.
    pub traffic: bool,
    /// If set, the run publishes correct and faulty versions of the logic, each for this many tasks.
    pub versions: Option<usize>,
    /// Whether the logic uses observations. It always does in every fifth seed, and in the scenarios about observations.
    pub observes: bool,
    /// What is slow about the last operator: its `link`, a link that loses messages (`loss`), or its `disk`.
    pub slow_operator: Option<String>,
    /// Seconds of real time after which a run counts as hung.
    pub limit: u64,
    pub verbose: bool,
}

impl Options {
    /// The start of the command that reproduces the run.
    pub fn command(&self, nodes: u64) -> String {
        let scheme = if self.scheme == Scheme::Ecdsa { " --scheme ecdsa" } else { "" };
        let batch = if self.batch { " --batch" } else { "" };
        let source_chain = if self.source_chain { " --source-chain" } else { "" };
        let fees = if self.fees { " --fees" } else { "" };
        let Self { seed, pace_arguments: pace, .. } = self;
        format!("cargo xtask sim --seed {seed} --nodes {nodes}{scheme}{batch}{source_chain}{fees}{pace} --verbose")
    }

    pub fn has_tables(&self) -> bool {
        self.scenario.is_some_and(|(name, _)| name.starts_with(tables::SCENARIO_PREFIX))
    }

    pub fn fee_settings(&self) -> FeeSettings {
        let of_case = self.script.and_then(fee_scenarios::find).map(|case| case.settings);
        of_case.unwrap_or(FeeSettings { has_faults: self.fees, ..FeeSettings::DEFAULT })
    }

    pub fn features(&self, observes: bool) -> Features {
        Features {
            observes,
            batch: self.batch_settings(),
            has_source_chain: self.source_chain,
            fees: self.fee_settings(),
            pace: self.pace.map(|(first, _)| first),
        }
    }

    fn batch_settings(&self) -> Option<BatchSettings> {
        let has_batches = self.batch || self.script.is_some_and(|name| name.starts_with(batches::SCENARIO_PREFIX));
        let of_case = self.script.and_then(batches::find).map(|case| case.settings);
        of_case.or_else(|| has_batches.then(|| batches::draw(self.seed)))
    }
}

/// Returns `None` if the arguments are invalid.
pub fn parse() -> Option<Options> {
    let mut options = Options { nodes: 3, limit: 900, ..Options::default() };
    let mut scheme = None;
    let mut has_changes = false;
    let mut has_slow_calls = false;
    let mut has_state = false;
    let mut has_providers = false;
    let mut is_captured = false;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--seed" => options.seed = arguments.next()?.parse().ok()?,
            "--nodes" => options.nodes = arguments.next()?.parse().ok()?,
            "--scheme" => {
                scheme = match arguments.next()?.as_str() {
                    "bls" => Some(Scheme::default()),
                    "ecdsa" => Some(Scheme::Ecdsa),
                    _ => return None,
                };
            }
            "--scenario" => {
                let name = arguments.next()?;
                if let Some((_, plan)) = slow::scenarios().find(|(known, _)| *known == name) {
                    options.slow = Some((format!("--scenario {name}"), plan));
                    continue;
                }
                if let Some((_, script)) = captured::SCENARIOS.into_iter().find(|(known, _)| *known == name) {
                    options.captured = Some((format!("--scenario {name}"), captured::Plan::of(script)));
                    continue;
                }
                options.tally = tally::SCENARIOS.into_iter().find(|(known, _)| *known == name);
                if options.tally.is_some() {
                    continue;
                }
                if name == state::ATTACK_SCENARIO {
                    has_state = true;
                    options.adversary = true;
                    continue;
                }
                if name == state::ENDPOINTS_SCENARIO {
                    has_providers = true;
                    continue;
                }
                let cases = batches::CASES.iter().map(|case| case.name).chain(source_faults::NAMES);
                let cases = cases.chain(fee_scenarios::CASES.iter().map(|case| case.name));
                let cases = cases.chain(changes::CASES.iter().map(|(name, _)| *name)).chain([changes::UNSTEADY]);
                options.row = changes::CASES.iter().find(|(known, _)| *known == name).map(|(_, row)| *row);
                options.script =
                    scripts::NAMES.into_iter().chain(outages::NAMES).chain(cases).find(|known| *known == name);
                options.scenario = SCENARIOS.iter().find(|(known, _)| *known == name).copied();
                options.script.or(options.scenario.map(|(name, _)| name))?;
            }
            "--source-chain" => options.source_chain = true,
            "--fees" => options.fees = true,
            "--block-time" => {
                let milliseconds = arguments.next()?;
                options.pace = Some((Pace::parse(&milliseconds)?, None));
                options.pace_arguments = format!(" --block-time {milliseconds}");
            }
            "--batch" => options.batch = true,
            "--adversary" => options.adversary = true,
            "--changes" => has_changes = true,
            "--slow" => has_slow_calls = true,
            "--captured" => is_captured = true,
            "--state" => has_state = true,
            "--outages" => options.outages = true,
            "--rounds" => options.rounds = Some(Mode::Leadership),
            "--rounds-of-assigned" => options.rounds = Some(Mode::Assignment),
            "--rotation" => {
                let name = arguments.next()?;
                options.rotation = Some(rotations::MODES.into_iter().find(|(known, _)| *known == name)?.1);
            }
            "--traffic" => options.traffic = true,
            "--versions" => options.versions = Some(125),
            "--short-versions" => options.versions = Some(40),
            "--observe" => options.observes = true,
            "--slow-operator" => options.slow_operator = Some(arguments.next()?),
            "--limit" => options.limit = arguments.next()?.parse().ok()?,
            "--verbose" => options.verbose = true,
            _ => return None,
        }
    }
    options.scheme = if options.has_tables() { Scheme::Ecdsa } else { scheme.unwrap_or_default() };
    if has_changes {
        options.row = Some(Row::draw(options.seed, scheme));
    }
    if options.script == Some(changes::UNSTEADY) {
        options.row = Some(changes::unsteady(options.seed));
    }
    if has_slow_calls {
        options.slow = Some(("--slow".to_owned(), Plan::draw(options.seed)));
    }
    if is_captured {
        let plan = captured::Plan::draw(options.seed, scheme);
        let scheme = if plan.scheme == Scheme::Ecdsa { "ecdsa" } else { "bls" };
        options.captured = Some((format!("--captured --scheme {scheme}"), plan));
    }
    options.state = has_state.then(|| state::Plan::draw(options.seed, scheme, options.adversary));
    if has_providers {
        options.state = Some(state::Plan::with_providers(options.seed, scheme));
    }
    let max_nodes = if options.traffic { 1024 } else { 9 };
    if !(3..=max_nodes).contains(&options.nodes) {
        return None;
    }
    if options.slow.is_some() || options.tally.is_some() || options.traffic {
        options.scheme = scheme.unwrap_or(Scheme::Ecdsa);
    }
    options.source_chain |= options.script.is_some_and(|name| name.starts_with(source_faults::SCENARIO_PREFIX));
    // These modes have scripts and judges for one block a second.
    let is_planned = options.row.is_some()
        || options.slow.is_some()
        || options.state.is_some()
        || options.captured.is_some()
        || options.tally.is_some()
        || options.traffic;
    if is_planned && options.pace.is_some() {
        return None;
    }
    let is_scripted = options.script.is_some() || options.scenario.is_some() || options.versions.is_some();
    if options.script == Some(outages::HOUR_AT_200_MS) {
        options.pace.get_or_insert((Pace::FASTEST, None));
    } else if !is_scripted && !options.source_chain && options.rounds.or(options.rotation).is_none() {
        options.pace.get_or_insert(Pace::draw(options.seed));
    }
    Some(options).filter(|options| !(options.source_chain && options.batch))
}
