//! The checks of `cargo xtask lint` and `cargo xtask test`. A check is finite, and must pass. `search` and `bench` have the rest.
//!
//! # Layout
//! - This file lists the stages. A stage has steps that share a setup, and is the unit that gets a result.
//! - `inputs`: the files on which each stage depends. `patch`: what a patch release may not change.
//! - `needs`: finds or installs the tools, before anything is built.
//! - `run`: runs each stage in a process of its own. `record`: keeps the results.

pub mod inputs;
pub mod needs;
mod patch;
pub mod record;
pub mod run;

use std::fs::File;

use anyhow::{Result, bail, ensure};
use clap::Args;
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::workspace::{self, Workspace};

use self::inputs::{EVERYTHING, Input};
use self::needs::Need;
use self::record::Record;
use crate::suite::{Group, Options, Suite};
use crate::{
    checks, contracts, docs, forge, fuzz, geth, go, go_bindings, languages, openapi, package, packaged, page, releases,
    shipping, sim, walkthroughs,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tier {
    /// `cargo xtask lint`.
    Lint,
    /// `cargo xtask test`. Needs only Rust and npm.
    First,
    /// What CI adds to those two. Together, they must fit into 90 minutes on two slow cores.
    Extended,
    /// What `--patch` adds.
    Patch,
    /// What only `--all` adds.
    Release,
}

/// A name, and the function that does the work.
type Step = (&'static str, fn(&Workspace) -> Result<()>);

pub struct Stage {
    name: &'static str,
    tier: Tier,
    needs: &'static [Need],
    /// A pass counts until one of these files changes.
    inputs: &'static [Input],
    /// A failing step does not stop the later ones.
    steps: &'static [Step],
    /// Builds what the steps would otherwise build first. It runs in the background, during earlier stages.
    prepare: Option<Step>,
    /// Whether the stage may run at idle priority beside another one. Then it must not depend on timeouts.
    background: bool,
}

const fn stage(
    tier: Tier,
    name: &'static str,
    needs: &'static [Need],
    inputs: &'static [Input],
    steps: &'static [Step],
) -> Stage {
    Stage { name, tier, needs, inputs, steps, prepare: None, background: false }
}

impl Stage {
    fn step_names(&self) -> String {
        Vec::from_iter(self.steps.iter().map(|(name, _)| *name)).join(", ")
    }

    const fn in_background(self) -> Self {
        Self { background: true, ..self }
    }

    const fn prepared_by(self, step: Step) -> Self {
        Self { prepare: Some(step), ..self }
    }
}

/// Stages that wait for real time come first in their tier, because the background builds use the idle cores meanwhile.
const STAGES: &[Stage] = {
    use Input::{At, Pages, Product, Simulator};
    use Need::{Go, Linters, Node, Packaging, Promtool, Python, Registry, Tests};
    use Tier::{Extended, First, Lint, Patch, Release};
    const TESTED: Input = Input::Tests;
    const LAUNCH: Input = At("docs/teams/launch.md");
    const REWARDS: Input = At("docs/teams/rewards.md");
    const CHECKLIST: Input = At("docs/reference/team-checklist.md");
    const JOIN: Input = At("docs/operators/join.md");
    const STATE: Input = At("docs/teams/shared-state.md");
    const MIXED: &[Input] = &[Product, TESTED, LAUNCH, At("docs/operators/upgrade.md")];
    const OPERATORS: &[Input] = &[
        Product,
        At("docs/how-to/configure-by-hand.md"),
        At("docs/how-to/register-by-hand.md"),
        At("docs/how-to/rollup.md"),
        At("docs/operators/operate.md"),
        At("docs/operators/risks.md"),
        At("docs/teams/diagnose.md"),
        At("docs/teams/release.md"),
        At("docs/teams/tutorial.md"),
        At("docs/teams/web-service.md"),
        At("examples"),
    ];
    const LONG: &[Input] = &[
        Product,
        TESTED,
        STATE,
        At("README.md"),
        At("docs/how-to/combine-observations.md"),
        At("docs/how-to/recover-a-cluster.md"),
        At("docs/how-to/register-by-hand.md"),
        At("docs/how-to/source-chains.md"),
        At("docs/how-to/timelock.md"),
        At("docs/operators/troubleshoot.md"),
    ];
    const GUESTS: &[Input] = &[At("contracts"), At("host/devkit/demo"), At("plugins"), At("sdk-guest"), At("wit")];
    &[
        stage(
            Lint,
            "lint",
            &[Linters],
            &[Product, TESTED, Simulator],
            &[("fmt", checks::formatting), ("lints", checks::lints)],
        )
        .in_background(),
        stage(First, "docs", &[], EVERYTHING, &[("pages", docs::stage)]),
        stage(
            First,
            "test",
            &[Tests],
            EVERYTHING,
            &[
                ("plugins", guests::build),
                ("releases", releases::check_surface),
                ("inputs", inputs::check),
                ("tests", |workspace| Suite::build(workspace)?.run_default(&Options::default())),
            ],
        ),
        stage(First, "doctests", &[Tests], &[Product, Simulator], &[("examples", checks::doctests)]).in_background(),
        stage(First, "guests", &[], GUESTS, &[("plugin-tests", checks::plugin_tests)]).in_background(),
        stage(
            Extended,
            "http",
            &[Tests, Node, Python, Promtool],
            &[Product, TESTED, At("docs/monitoring")],
            &[("page", page::stage), ("openapi", openapi::stage)],
        ),
        stage(
            Extended,
            "shipping",
            &[Tests, Registry],
            &[Product, TESTED, LAUNCH, REWARDS, CHECKLIST, JOIN],
            &[("registries", shipping::stage)],
        ),
        stage(
            Extended,
            "operators",
            &[Tests, Python, Registry],
            OPERATORS,
            &[
                ("operator-guides", walkthroughs::operators),
                ("tutorial", walkthroughs::tutorial::follow),
                ("rollup", walkthroughs::tutorial::follow_on_rollup),
                ("web-service", walkthroughs::localnet::in_rust),
                ("localnet", walkthroughs::localnet::launch_file),
                ("localnet-state", walkthroughs::localnet::shared_state),
                ("price-mirror", walkthroughs::localnet::price_mirror),
            ],
        ),
        stage(Extended, "mixed", &[Tests], MIXED, &[("previous-release", releases::previous)])
            .prepared_by(("prepare", releases::prepare_previous)),
        stage(
            Extended,
            "features",
            &[Tests, Node, Python, Go],
            &[Product, TESTED, At("docs/monitoring/relay-alerts.yml")],
            &[
                ("feature-tests", |workspace| run_group(workspace, Group::Feature)),
                ("script-plugins", walkthroughs::templates::in_scripting_languages),
                ("geth-outage", geth::in_ci),
            ],
        )
        .prepared_by(("prepare-geth", geth::prepare)),
        stage(Extended, "go", &[Tests, Node, Python, Go], &[Product, TESTED, STATE], &[("go-modules", go::stage)]),
        stage(Extended, "sim", &[Tests], &[Product, Simulator], &[("fixed-seeds", sim::stage)]),
        // The longest background stage, which uses one core, must not be left for the end.
        stage(
            Extended,
            "api",
            &[Tests, Node],
            &[Product],
            &[("solidity-api", releases::solidity::check), ("rust-api", releases::api::check)],
        )
        .in_background(),
        stage(
            Extended,
            "sources",
            &[Node, Python, Linters],
            &[Product, TESTED, Simulator],
            &[
                ("planted", sim::check_patches),
                ("fuzz-lock", fuzz::check_lock_file),
                ("contracts", contracts::check),
                ("licences", checks::licences),
                ("ci-scripts", checks::ci_scripts),
                ("installed-features", checks::installed_features),
            ],
        )
        .in_background(),
        stage(Extended, "script-lints", &[Tests, Node, Python], &[Product], &[("sdks", walkthroughs::lints::stage)])
            .in_background(),
        stage(Extended, "forge", &[Tests, Node], &[Product], &[("solidity", forge::stage)]).in_background(),
        stage(Patch, "modes", &[], &[Product, Simulator], &[("seeds-of-each-mode", sim::each_mode)]),
        stage(
            Patch,
            "advisories",
            &[Python, Need::Advisories],
            &[At("deny.toml"), At("plugins/Cargo.lock")],
            &[("rustsec", checks::advisories)],
        ),
        stage(
            Release,
            "long",
            &[Tests, Node, Go],
            LONG,
            &[
                ("long-tests", |workspace| run_group(workspace, Group::Long)),
                ("extra-long", |workspace| {
                    // Each keeps two cores busy. Side by side, their plugins starve.
                    let options = Options { serial: true, ..Options::default() };
                    Suite::build(workspace)?.run_group(Group::ExtraLong, |_| true, &options)
                }),
            ],
        ),
        stage(
            Release,
            "geth",
            &[Tests, Go],
            &[Product, TESTED, LAUNCH, REWARDS, CHECKLIST, JOIN],
            &[("geth-faults", geth::stage)],
        ),
        stage(
            Release,
            "languages",
            &[Tests, Node, Python, Go],
            &[Product, TESTED, STATE],
            &[("same-bytes", languages::stage), ("go-bindings", |workspace| go_bindings::run(workspace, true))],
        ),
        stage(
            Release,
            "last-release",
            &[Tests, Go],
            MIXED,
            &[("locked-release", releases::locked), ("semver", releases::api::check_with_semver_checks)],
        )
        .prepared_by(("prepare-locked", releases::prepare_locked)),
        stage(
            Release,
            "scenarios",
            &[Tests, Linters],
            &[Product, Simulator],
            &[
                ("long-scenarios", sim::scenarios),
                ("fuzz-lints", |workspace| checks::clippy(workspace, &fuzz::folder(workspace))),
            ],
        )
        .prepared_by(("prepare-sim", |workspace| sim::build_optimised(workspace).map(drop))),
        stage(
            Release,
            "walkthroughs",
            &[Tests, Node, Python, Go],
            &[Product, Pages],
            &[
                ("guides", walkthroughs::run),
                ("web-service-languages", walkthroughs::localnet::in_other_languages),
                ("localnet-eigenlayer", walkthroughs::localnet::launch_file_on_eigenlayer),
                ("book", docs::book),
            ],
        ),
        stage(
            Release,
            "templates",
            &[Tests, Node, Python, Go],
            &[Product],
            &[
                ("new-projects", walkthroughs::templates::stage),
                ("projects", walkthroughs::projects::test_release_projects),
            ],
        ),
        stage(Release, "packages", &[Packaging], &[Product, At("README.md")], &[("demos", packaged::stage)])
            .prepared_by(("prepare-packages", package::prepare)),
        stage(Release, "macos", &[Python, Need::MacosRust], &[Product], &[("type-check", crate::macos::stage)]),
    ]
};

/// Names that are not checks, each with its command.
const OTHER_COMMANDS: [(&str, &str); 6] = [
    ("seeds", "search seeds"),
    ("found", "search planted"),
    ("chaos", "search chaos"),
    ("fuzz", "search fuzz"),
    ("nextest", "search properties"),
    ("timing", "bench timing"),
];

fn run_group(workspace: &Workspace, group: Group) -> Result<()> {
    Suite::build(workspace)?.run_group(group, |_| true, &Options::default())
}

#[derive(Args, Default)]
pub struct TestArgs {
    /// Run only these stages, or steps of stages; an unknown name lists both
    #[arg(value_parser = known_name, conflicts_with_all = ["extended", "all", "patch", "status"])]
    names: Vec<String>,
    /// Run the stages that CI adds to `cargo xtask lint` and `cargo xtask test`
    #[arg(long, conflicts_with_all = ["all", "patch", "status"])]
    extended: bool,
    /// Run every check that has not passed on its present inputs yet
    #[arg(long, conflicts_with_all = ["patch", "status"])]
    all: bool,
    /// Like --all, but only the checks of a patch to this release, such as v0.7.0
    #[arg(long, value_name = "TAG", conflicts_with = "status")]
    patch: Option<String>,
    /// List the stages that have not passed on their present inputs. Fails if there are any
    #[arg(long)]
    status: bool,
    /// Of the stages' Rust tests, run only those with this text in their names. Nothing is recorded
    #[arg(long, value_name = "TEXT", requires = "names")]
    only: Option<String>,
}

fn known_name(name: &str) -> Result<String> {
    if let Some((_, command)) = OTHER_COMMANDS.iter().find(|(other, _)| *other == name) {
        bail!("that is not a check: run `cargo xtask {command}`");
    }
    let is_known = STAGES.iter().any(|stage| stage.name == name || stage.steps.iter().any(|(step, _)| *step == name));
    let list: String = STAGES.iter().map(|stage| format!("\n  {:<14}{}", stage.name, stage.step_names())).collect();
    ensure!(is_known, "name one of these stages, or one of their steps:{list}");
    Ok(name.to_owned())
}

/// A stage, and those of its steps that are to run.
struct Job {
    stage: &'static Stage,
    steps: Vec<&'static str>,
    /// Only a whole stage gets a result in the record.
    is_whole: bool,
}

impl TestArgs {
    /// Whether the run skips what has passed, and judges the record instead of its own results.
    const fn resumes(&self) -> bool {
        self.all || self.patch.is_some()
    }

    /// Whether the record must have a pass of the stage.
    fn requires(&self, stage: &Stage) -> bool {
        self.all || self.status || (self.patch.is_some() && stage.tier != Tier::Release)
    }

    fn jobs(&self, tier: Tier) -> Vec<Job> {
        let is_named = |name: &str| self.names.iter().any(|named| named == name);
        let job = |stage: &'static Stage| {
            let is_selected =
                if self.names.is_empty() { self.requires(stage) || stage.tier == tier } else { is_named(stage.name) };
            let steps: Vec<&str> =
                stage.steps.iter().map(|(name, _)| *name).filter(|name| is_selected || is_named(name)).collect();
            Job { stage, is_whole: steps.len() == stage.steps.len() && self.only.is_none(), steps }
        };
        STAGES.iter().map(job).filter(|job| !job.steps.is_empty()).collect()
    }
}

/// Locks this clone's `target/xtask` against other runs, until the returned file is dropped.
pub fn exclusive(workspace: &Workspace) -> Result<File> {
    workspace::lock(&workspace.root.join("target/xtask/lock"), "running `cargo xtask` in this clone")
}

pub fn test(workspace: &Workspace, arguments: &TestArgs) -> Result<()> {
    if arguments.status {
        return status(workspace, arguments);
    }
    if let Some(base) = &arguments.patch {
        patch::check(&workspace.root, base)?;
    }
    let tier = if arguments.extended { Tier::Extended } else { Tier::First };
    run::jobs(workspace, arguments.jobs(tier), arguments)?;
    if arguments.resumes() { status(workspace, arguments) } else { Ok(()) }
}

pub fn lint(workspace: &Workspace) -> Result<()> {
    let arguments = TestArgs::default();
    run::jobs(workspace, arguments.jobs(Tier::Lint), &arguments)
}

/// Runs one stage or step.
pub fn named(workspace: &Workspace, name: &str) -> Result<()> {
    test(workspace, &TestArgs { names: vec![name.to_owned()], ..TestArgs::default() })
}

/// Lists the required stages that have not passed.
fn status(workspace: &Workspace, arguments: &TestArgs) -> Result<()> {
    let required = Vec::from_iter(STAGES.iter().filter(|stage| arguments.requires(stage)));
    let record = Record::open(&workspace.root, &required)?;
    let missing = Vec::from_iter(required.iter().filter(|stage| !record.has_passed(stage.name)));
    for stage in &missing {
        println!("{:<14}{}", stage.name, record.verdict(stage.name));
    }
    let summary =
        format!("{} of {} stages have passed on their inputs", required.len() - missing.len(), required.len());
    ensure!(missing.is_empty(), "{summary}; `cargo xtask test --all` runs the others");
    println!("{summary}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_name_means_one_thing() {
        let steps = STAGES.iter().flat_map(|stage| stage.steps.iter().chain(&stage.prepare)).map(|(name, _)| *name);
        let others = OTHER_COMMANDS.map(|(name, _)| name);
        let mut seen = BTreeSet::new();
        for name in STAGES.iter().map(|stage| stage.name).chain(steps).chain(others) {
            assert!(seen.insert(name), "{name}");
        }
    }

    #[test]
    fn a_part_of_a_stage_gets_no_result() {
        let jobs = |names: &[&str], only: Option<&str>| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let jobs = TestArgs { names, only: only.map(str::to_owned), ..TestArgs::default() }.jobs(Tier::First);
            Vec::from_iter(jobs.into_iter().map(|job| (job.steps, job.is_whole)))
        };
        assert_eq!(jobs(&["http"], None), [(vec!["page", "openapi"], true)]);
        assert_eq!(jobs(&["openapi"], None), [(vec!["openapi"], false)]);
        assert_eq!(jobs(&["http"], Some("reply")), [(vec!["page", "openapi"], false)]);
    }

    #[test]
    fn a_patch_needs_what_ci_runs_and_two_more_stages() {
        let jobs = TestArgs { patch: Some("v0.7.0".to_owned()), ..TestArgs::default() }.jobs(Tier::First);
        let of_ci = STAGES.iter().filter(|stage| [Tier::Lint, Tier::First, Tier::Extended].contains(&stage.tier));
        let expected = Vec::from_iter(of_ci.map(|stage| stage.name).chain(["modes", "advisories"]));
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.stage.name)), expected);
    }

    #[test]
    fn the_contributors_guide_describes_each_stage() {
        let guide = std::fs::read_to_string(eigenshift_testing::root().join("CONTRIBUTING.md")).unwrap();
        for stage in STAGES {
            assert!(guide.contains(&format!("| `{}` |", stage.name)), "{}", stage.name);
        }
    }
}
