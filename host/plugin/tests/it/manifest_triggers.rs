//! The rules of `avs.toml` for source chains, schedules and applications.

use eigenshift_plugin::{LoadError, Manifest, ManifestError};
use eigenshift_testing::sandbox::guest::manifest;

const CONTRACT: &str = "0x2222222222222222222222222222222222222222";

fn parse(tables: &str) -> Result<Manifest, ManifestError> {
    Manifest::parse(&manifest("imports = [\"chains\"]", tables))
}

fn chain(id: u64, lag: &str) -> String {
    format!("[[chain]]\nid = {id}\nlag = \"{lag}\"\n")
}

fn final_chain(id: u64, lag: &str) -> String {
    format!("{}finalized = true\n", chain(id, lag))
}

fn event(id: u64) -> String {
    format!("[[trigger]]\ntype = \"event\"\nchain = {id}\naddress = \"{CONTRACT}\"\ntopics = []\n")
}

fn named(kind: &str, keys: &str) -> String {
    format!("[[trigger]]\ntype = \"{kind}\"\nname = \"a\"\n{keys}\n")
}

#[test]
fn invalid_chains_and_triggers_are_refused_with_their_fix() {
    let chains = |count: u64| (1..=count).map(|id| chain(id, "1m")).collect::<String>();
    parse(&chains(8)).unwrap();
    parse(&named("blocks", "every = 10_000_000")).unwrap();
    for (tables, fix) in [
        (chains(9), "write at most 8"),
        (chain(1, "1m").repeat(2), "two chains have the id 1"),
        ("[[chain]]\nid = 1".to_owned(), "chain[0].lag is missing"),
        ([chain(1, "1m"), event(2)].concat(), "add [[chain]] with id = 2"),
        (named("timer", "every = \"1s\"\nchain = 1"), "chain needs type = \"event\""),
        (named("timer", "every = 5"), "a duration in quotes"),
        (named("timer", "every = \"1s\"\nschedule = \"0 0 * * *\""), "schedule needs type = \"cron\""),
        (named("blocks", ""), "trigger[0].every is missing"),
        (named("blocks", "every = \"5s\""), "a whole number without quotes"),
        (named("blocks", "every = 0"), "from 1 to 10000000"),
        (named("blocks", "every = 10_000_001"), "from 1 to 10000000"),
        (named("cron", ""), "trigger[0].schedule is missing"),
        (named("cron", "schedule = \"0 0 * * *\"\nevery = 5"), "every needs type"),
        (named("cron", "schedule = \"at noon\""), "(trigger[0].schedule)"),
        // 30 February.
        (named("cron", "schedule = \"0 0 30 2 *\""), "(trigger[0].schedule)"),
        ([named("cron", "schedule = \"0 0 * * *\""), named("blocks", "every = 5")].concat(), "have the name \"a\""),
    ] {
        let said = parse(&tables).expect_err(&tables).to_string();
        assert!(said.contains(fix), "{said}\n{tables}");
    }
    let said = Manifest::parse(&manifest("", &chain(1, "1m"))).unwrap_err().to_string();
    assert!(said.contains("has no effect without \"chains\""), "{said}");
}

#[test]
fn the_own_chain_of_an_avs_is_no_source_chain() {
    let parsed = parse(&chain(1, "1m")).unwrap();
    assert_eq!(parsed.check_own_chain(1), Err(LoadError::SourceChainIsOwn { id: 1 }));
    assert_eq!(parsed.check_own_chain(2), Ok(()));
}

#[test]
fn more_chains_weaker_finality_and_more_tasks_count_as_new_asks() {
    let cron = |schedule: &str| named("cron", &format!("schedule = \"{schedule}\""));
    let blocks = |every: u32| named("blocks", &format!("every = {every}"));
    let applications = |rate: u32| format!("[applications]\ntasks-per-minute = {rate}");
    let on_chain_2 = format!("tasks for every event of {CONTRACT} on chain 2");
    let both = [chain(1, "1m"), chain(2, "1m")].concat();
    let cases: Vec<(String, String, Vec<&str>)> = vec![
        (chain(1, "1m"), both.clone(), vec!["reads of chain 2 with a lag of 60s"]),
        (chain(1, "1m"), chain(1, "59s"), vec!["reads of chain 1 with a lag of 59s"]),
        (final_chain(1, "1m"), chain(1, "2m"), vec!["reads of chain 1 with a lag of 120s"]),
        (chain(1, "1m"), chain(1, "2m"), vec![]),
        (chain(1, "1m"), final_chain(1, "1m"), vec![]),
        (format!("{both}{}", event(1)), format!("{both}{}", event(2)), vec![on_chain_2.as_str()]),
        (cron("0 0 * * *"), cron("0 0 * * *"), vec![]),
        (cron("0 0 * * *"), cron("0 * * * *"), vec!["tasks at \"0 * * * *\" (UTC) by the schedule a"]),
        (blocks(10), blocks(9), vec!["tasks every 9 blocks by the schedule a"]),
        (blocks(10), blocks(11), vec![]),
        (
            String::new(),
            "[applications]".to_owned(),
            vec!["tasks that applications request", "applications.tasks-per-minute = 60"],
        ),
        (applications(5), applications(6), vec!["applications.tasks-per-minute = 6"]),
        (applications(5), applications(4), vec![]),
        (String::new(), "[batch]".to_owned(), vec!["batches of answers, through the service manager's submitBatch"]),
    ];
    for (before, after, new) in cases {
        let asks = parse(&after).unwrap().asks_beyond(&parse(&before).unwrap());
        assert_eq!(asks.iter().map(ToString::to_string).collect::<Vec<_>>(), new, "{before}\n->\n{after}");
    }
}

#[test]
fn a_lag_may_change_unless_both_versions_have_events_of_its_chain() {
    let version = |lag: &str, events: u64| parse(&[chain(1, lag), chain(2, "1m"), event(events)].concat()).unwrap();
    for (before, after, changed) in [
        (version("1m", 1), version("2m", 1), Some(1)),
        (version("1m", 1), version("30s", 1), Some(1)),
        (version("1m", 1), version("60s", 1), None),
        (version("1m", 2), version("2m", 1), None),
        (version("1m", 1), version("2m", 2), None),
        (version("1m", 2), version("2m", 2), None),
    ] {
        assert_eq!(after.changed_lag(&before), changed);
    }
}

#[test]
fn a_subscription_needs_ordered_bounds_and_on_a_source_chain_a_trigger() {
    let table = |keys: &str| format!("[[subscription]]\naddress = \"{CONTRACT}\"\n{keys}\n");
    let parsed = parse(&[chain(10, "1m"), event(10), table("chain = 10\nfrom-block = 5")].concat()).unwrap();
    assert_eq!(parsed.subscriptions[0].chain_id, Some(10));
    assert_eq!(parsed.subscriptions[0].blocks, 5..=u64::MAX);
    for (keys, fix) in [("from-block = 5\nuntil-block = 4", "precedes from-block 5"), ("chain = 10", "no [[trigger]]")]
    {
        let error = parse(&table(keys)).unwrap_err().to_string();
        assert!(error.contains(fix), "{error}");
    }
}

#[test]
fn a_manifest_without_the_keys_declares_no_numbering_and_allows_rollback() {
    let parsed = parse("").unwrap();
    assert_eq!((parsed.numbering, parsed.first_index, parsed.rollback), (None, 0, true));
    for invalid in ["numbering = \"plugin\"", "first-index = 1", "rollback = 0"] {
        assert_eq!(Manifest::parse(&manifest(invalid, "")).unwrap_err().code(), "manifest-value", "{invalid}");
    }
}
