//! `eigenshift demo`: successful runs, their picture, and arguments that it refuses.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::process::{Finished, alone, finish};
use eigenshift_testing::{anvil_program, eigenlayer_contracts, root};

use crate::program::{PROGRAM, eigenshift};

const TIMEOUT: Duration = Duration::from_secs(600);

fn demo(folder: &Path, arguments: &[&str]) -> Finished {
    let mut command = eigenshift(folder, ["demo", "--every", "100ms"]);
    finish(command.args(arguments), TIMEOUT)
}

/// Returns names and values of the lines after `summary`.
fn summary(out: &str) -> Vec<(String, String)> {
    let (_, summary) = out.split_once("\nsummary\n").unwrap_or_else(|| panic!("no summary:\n{out}"));
    let halves = summary.lines().filter_map(|line| line.trim().split_once("  "));
    halves.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect()
}

fn value<'a>(summary: &'a [(String, String)], name: &str) -> &'a str {
    let line = summary.iter().find(|(found, _)| found == name);
    &line.unwrap_or_else(|| panic!("no {name:?} in {summary:?}")).1
}

fn assert_passed(out: &str, tasks: usize) {
    let summary = summary(out);
    let all = format!("{tasks} of {tasks} tasks");
    assert_eq!(value(&summary, "confirmed once"), all, "{out}");
    assert_eq!(value(&summary, "price = recorded median"), all, "{out}");
    assert_eq!(value(&summary, "result"), "passed", "{out}");
    assert!(!summary.iter().any(|(name, _)| name == "problem"), "{out}");
}

/// Returns the rows of the table: task, feed, price on chain, recorded price.
fn tasks(out: &str) -> Vec<(usize, String, String, String)> {
    let fields = out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let number = |fields: &[&str]| fields.first().is_some_and(|first| first.parse::<usize>().is_ok());
    let tasks = fields.filter(|fields| number(fields) && fields.get(2) == Some(&"operator"));
    tasks
        .map(|fields| {
            let [.., on_chain, recorded] = fields.as_slice() else { panic!("{fields:?}") };
            (fields[0].parse().unwrap(), fields[1].to_owned(), (*on_chain).to_owned(), (*recorded).to_owned())
        })
        .collect()
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_the_default_demo_stops_the_leader_after_the_tenth_task_and_finalizes_all_sixteen() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let out = demo(folder.path(), &[]).success();
    assert_passed(&out, 16);
    assert_shown(&std::fs::read_to_string(root().join("README.md")).unwrap(), "eigenshift demo", &out);
    let summary = summary(&out);
    let stopped = value(&summary, "killed").trim_start_matches("operator ").trim_end_matches(", while it led");
    let led = value(&summary, "operators that led").strip_suffix(" (at least 3 wanted)").unwrap();
    let led: Vec<&str> = led.split(", ").collect();
    assert!(led.len() >= 3, "{out}");

    let (before, after) = out.split_once(&format!("operator {stopped}, the leader, is killed")).unwrap();
    assert_eq!((tasks(before).len(), tasks(after).len()), (10, 6), "{out}");
    assert!(!after.lines().any(|line| line.contains(&format!(" operator {stopped} ")) && line.contains('%')), "{out}");
    let numbers: Vec<usize> = tasks(&out).into_iter().map(|(number, ..)| number).collect();
    assert_eq!(numbers, (0..16).collect::<Vec<_>>());
}

/// Three sources of one feed and two of another, far apart: only the right median matches.
const SOURCES: &str = "\
unix_seconds,BTC/USD@a,BTC/USD@b,BTC/USD@c,ETH/USD@a,ETH/USD@b
1678492800,20000.5,23000,19999.99999999,1500,1700
1678492860,20100,17000.25,19000,1800,1600
1678492920,1,2,3,5,4
1678492980,3,3,1,1600.00000001,1600
";

#[test]
fn a_file_of_prices_gives_the_median_of_its_sources() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("prices.csv"), SOURCES).unwrap();
    let out =
        demo(folder.path(), &["--prices", "prices.csv", "--from", "1", "--tasks", "4", "--operators", "2"]).success();
    assert_passed(&out, 4);
    // The feeds alternate. The median of two sources is the lower price.
    let expected = [("BTC/USD", "20000.50"), ("ETH/USD", "1600.00"), ("BTC/USD", "2.00"), ("ETH/USD", "1600.00")];
    let expected = expected.map(|(feed, price)| (feed.to_owned(), price.to_owned(), price.to_owned()));
    let shown = tasks(&out).into_iter().map(|(_, feed, on_chain, recorded)| (feed, on_chain, recorded));
    assert_eq!(shown.collect::<Vec<_>>(), expected, "{out}");
}

#[test]
fn unusable_prices_are_refused_before_anything_starts() {
    let folder = tempfile::tempdir().unwrap();
    let bad = SOURCES.replace("17000.25", "seventeen thousand");
    std::fs::write(folder.path().join("bad.csv"), bad).unwrap();
    std::fs::write(folder.path().join("prices.csv"), SOURCES).unwrap();
    let cases: [(&[&str], &[&str]); 5] = [
        (&["--prices", "bad.csv"], &["bad.csv", "line 3", "seventeen thousand"]),
        (&["--prices", "prices.csv", "--from", "5", "--tasks", "1"], &["needs 5 rows", "have 4", "--from 5"]),
        (&["--prices", "prices.csv", "--tasks", "5"], &["needs 5 rows", "have 4", "--tasks 5"]),
        (&["--from", "250"], &["needs 265 rows", "have 250"]),
        (&["--prices", "none.csv"], &["none.csv"]),
    ];
    for (arguments, expected) in cases {
        let said = demo(folder.path(), arguments).refused();
        for part in expected {
            assert!(said.contains(part), "{arguments:?}: {said}");
        }
    }
}

#[test]
fn a_folder_without_plugins_is_refused_with_the_way_to_build_them() {
    let folder = tempfile::tempdir().unwrap();
    let ended = demo(folder.path(), &["--operators", "1", "--tasks", "1", "--components", "nowhere"]);
    assert!(ended.code == Some(1) && ended.err.contains("cargo xtask setup"), "{ended:#?}");
}

#[test]
fn the_binary_alone_runs_a_demo_with_one_operator() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let binary = folder.path().join("eigenshift");
    // If this process wrote the copy, a child of another test could inherit the open file, and the copy would not start (ETXTBSY).
    finish(Command::new("cp").arg(PROGRAM).arg(&binary), TIMEOUT).success();
    let mut command = Command::new(&binary);
    command.args(["demo", "--every", "100ms", "--tasks", "2", "--operators", "1"]);
    let out = finish(command.current_dir(folder.path()).env_clear(), TIMEOUT).success();
    assert_passed(&out, 2);
    assert!(out.contains("the leader is not killed"), "{out}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "it left files beside the binary");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_the_picture_names_every_operator_and_marks_the_stopped_one() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let out = demo(folder.path(), &["--tasks", "6", "--picture", "run.svg"]).success();
    assert_passed(&out, 6);
    let picture = std::fs::read_to_string(folder.path().join("run.svg")).unwrap();
    assert!(picture.starts_with("<svg") && picture.ends_with("</svg>\n"), "{picture}");
    // Returns the vertical position of a text in the picture. The text `killed` must be in the row of the stopped
    // operator.
    let row = |text: &str| {
        let line = picture.lines().find(|line| line.contains(&format!(">{text}")));
        let (_, rest) = line.unwrap_or_else(|| panic!("no {text:?} in {picture}")).split_once("y='").unwrap();
        rest.split_once('\'').unwrap().0.to_owned()
    };
    let rows: Vec<String> = (1..=4).map(|operator| row(&format!("Operator {operator}"))).collect();
    let summary = summary(&out);
    let stopped = value(&summary, "killed").trim_start_matches("operator ").trim_end_matches(", while it led");
    assert_eq!(rows[stopped.parse::<usize>().unwrap() - 1], row("killed after task 3"));
}

#[test]
fn the_demo_runs_on_anvil() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let mut command = eigenshift(folder.path(), ["demo", "--every", "100ms", "--chain", "anvil"]);
    command.args(["--tasks", "2", "--operators", "2"]).env("ANVIL", anvil_program());
    let out = finish(&mut command, TIMEOUT).success();
    assert_passed(&out, 2);
    assert!(out.contains("on a local anvil"), "{out}");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_the_demo_runs_on_eigenlayers_contracts() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let mut command = eigenshift(folder.path(), ["demo", "--every", "100ms", "--eigenlayer"]);
    command.args(["--tasks", "3", "--operators", "3"]).env("EIGENSHIFT_EIGENLAYER", eigenlayer_contracts());
    let out = finish(&mut command, TIMEOUT).success();
    assert_passed(&out, 3);
    assert!(out.contains("with EigenLayer's contracts") && out.contains("Signatures: BLS"), "{out}");

    let refused = finish(command.env_remove("EIGENSHIFT_EIGENLAYER"), TIMEOUT);
    assert!(refused.code == Some(1) && refused.err.contains("agree to their download"), "{refused:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_the_demo_runs_on_an_ecdsa_operator_set_also_after_a_crash() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let mut command = eigenshift(folder.path(), ["demo", "--every", "100ms", "--eigenlayer"]);
    command.args(["--scheme", "ecdsa", "--tasks", "6"]).env("EIGENSHIFT_EIGENLAYER", eigenlayer_contracts());
    let out = finish(&mut command, TIMEOUT).success();
    assert_passed(&out, 6);
    assert!(out.contains("Signatures: ECDSA") && !out.contains("BLS"), "{out}");
    assert!(out.contains("the leader, is killed"), "{out}");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_batches_cost_less_than_half_the_gas_of_single_answers_also_after_a_crash() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let out = demo(folder.path(), &["--batch"]).success();
    assert_passed(&out, 49);
    let (_, after) = out.split_once("the leader, is killed").unwrap_or_else(|| panic!("no crash:\n{out}"));
    assert!(after.contains(" answers in one transaction: "), "{out}");
    let summary = summary(&out);
    let gas = |name: &str| value(&summary, name).split(' ').next().unwrap().parse::<u64>().unwrap();
    assert!(gas("gas per batched answer") * 2 < gas("gas per single answer"), "{out}");
}

#[test]
fn batches_need_three_tasks_and_have_no_picture() {
    let folder = tempfile::tempdir().unwrap();
    let said = demo(folder.path(), &["--batch", "--tasks", "2"]).refused();
    assert!(said.contains("--tasks 3"), "{said}");
    let refused = demo(folder.path(), &["--batch", "--picture", "run.svg"]);
    assert!(refused.code == Some(2) && refused.err.contains("--picture"), "{refused:?}");
}

#[test]
fn ecdsa_needs_eigenlayers_contracts() {
    let folder = tempfile::tempdir().unwrap();
    let refused = demo(folder.path(), &["--scheme", "ecdsa"]);
    assert!(refused.code == Some(2) && refused.err.contains("--eigenlayer"), "{refused:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_differing_prices_give_an_honest_median_on_chain_also_after_a_crash() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    // Without the variable, the demo takes the plugin that is in the program.
    let mut command = eigenshift(folder.path(), ["demo", "--differing", "--every", "100ms", "--tasks", "6"]);
    let out = finish(command.env_remove("EIGENSHIFT_COMPONENTS"), TIMEOUT).success();
    assert_eq!(value(&summary(&out), "price = observed median"), "6 of 6 tasks", "{out}");
    assert!(out.ends_with(" passed\n") && out.contains("operator 4 saw "), "{out}");
    // The recorded price is 1.1561. Operator 2 has the median, or operator 3 if another one is late.
    assert!(["1.15633122", "1.15644683"].contains(&tasks(&out)[0].2.as_str()), "{out}");

    let said = demo(folder.path(), &["--differing", "--operators", "3"]).refused();
    assert!(said.contains("--operators 4"), "{said}");
}
