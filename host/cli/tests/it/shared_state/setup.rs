//! `[[before]]` and `[[after]]` in `contract.toml`: sponsored steps over the events of a contract that a factory creates.

use eigenshift_testing::process::{alone, finish};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, root};
use tempfile::TempDir;

use crate::author::{failed, plugin};
use crate::program::eigenshift;

/// Users write such addresses into their manifests, so they must never change.
const FACTORY: &str = "0x924ce742dBcF82C30153cF26A971F5fa208f734E";
const AWARDS: &str = "0x359a622925cC5C0Ac37d5978518b32Be804Eb5ff";

const CONTRACT: &str = r#"
artifact = "SponsoredScores.json"
constructor = ["$checker", "$sender", "$awards"]

[[before]]
name = "factory"
artifact = "AwardsFactory.json"

[[before]]
to = "$factory"
call = "create"
name = "awards"
artifact = "Awards.json"

[[before]]
to = "$awards"
call = "award"
args = ["0x1111111111111111111111111111111111111111", 5]

[[after]]
call = "sponsor"
args = ["1 ether"]
value = "1 ether"
"#;

const TASKS: &str = r#"
[[question]]
name = "an award"
to = "$awards"
call = "award"
args = ["0x1111111111111111111111111111111111111111", 12]
"#;

fn project(contract: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    for name in ["Awards.json", "AwardsFactory.json", "SponsoredScores.json"] {
        std::fs::copy(root().join("testing/support/contracts/out").join(name), path(name)).unwrap();
    }
    std::fs::copy(components().join("shared-scores.wasm"), path("plugin.wasm")).unwrap();
    let manifest = std::fs::read_to_string(root().join("plugins/templates/scores/rust/avs.toml")).unwrap();
    let manifest = manifest.replace("address = \"service-manager\"", &format!("address = \"{AWARDS}\""));
    std::fs::write(path("avs.toml"), manifest).unwrap();
    std::fs::write(path("contract.toml"), contract).unwrap();
    std::fs::write(path("tasks.toml"), TASKS).unwrap();
    folder
}

fn assert_addresses(out: &str) {
    for line in [format!("$factory is at {FACTORY}"), format!("$awards is at {AWARDS}")] {
        assert!(out.contains(&line), "{out}");
    }
}

#[test]
fn a_sponsored_step_gets_the_events_of_the_setups_contracts_at_the_same_addresses_in_test_and_dev() {
    let folder = project(CONTRACT);
    let out = plugin(folder.path(), &["test", "--record"]).success();
    assert_addresses(&out);
    // The setup moves neither the contract nor the question.
    assert!(out.contains("to 0x9173DA25dbe41aB405b0bF54701CFfA8A2867Ad3 in block 101"), "{out}");
    assert!(out.contains("0x1111111111111111111111111111111111111111 = 17"), "{out}");

    let _alone = alone();
    assert_addresses(&finish(&mut eigenshift(folder.path(), ["dev", "--tasks", "1"]), STEP_TIMEOUT).success());
}

#[test]
fn a_step_without_sponsorship_names_the_entry_that_funds_it() {
    let folder = project(CONTRACT.split_once("[[after]]").unwrap().0);
    let finished = plugin(folder.path(), &["test"]);
    failed(&finished, "tasks-failed");
    assert!(finished.out.contains("SponsorshipExhausted") && finished.out.contains("[[after]]"), "{finished:#?}");
}

#[test]
fn a_mistake_in_the_setup_names_its_entry_and_the_fix() {
    let holder = "\"0x1111111111111111111111111111111111111111\"";
    for (from, to, why) in [
        ("name = \"factory\"", "", "[[before]] 1: give `name` and `artifact`"),
        ("name = \"factory\"", "name = \"$factory\"", "and without `$`"),
        ("name = \"factory\"", "name = \"factory\"\nvalue = \"1 wei\"", "(factory): the constructor is not payable"),
        ("name = \"awards\"", "name = \"factory\"", "[[before]] 2 (factory): the name is reserved, or"),
        ("name = \"awards\"", "", "[[before]] 2 (create): give both"),
        ("\"Awards.json\"", "\"Missing.json\"", "Missing.json does not exist"),
        ("to = \"$factory\"", "to = \"factory\"", "set `to` to one of $factory, $awards, $contract"),
        ("to = \"$factory\"", "", "[[before]] 2 (awards): $contract is not deployed yet"),
        (holder, "\"$checker\"", "write one of $awards, $factory, $sender"),
        (
            "call = \"award\"",
            "call = \"award\"\nname = \"a\"\nartifact = \"Awards.json\"",
            "does not return a contract's",
        ),
        (
            "call = \"sponsor\"\nargs = [\"1 ether\"]\nvalue = \"1 ether\"",
            "call = \"advance\"",
            "[[after]] 1 (advance): the transaction failed",
        ),
    ] {
        assert!(CONTRACT.contains(from), "{from}");
        let folder = project(&CONTRACT.replace(from, to));
        let message = failed(&plugin(folder.path(), &["test"]), "contract-setup");
        assert!(message.contains(why), "{why}: {message}");
    }
}
