//! `eigenshift avs`: several AVSs in one process.

use eigenshift_testing::process::alone;

use crate::nodes::Workspace;

const FIRST: &str = "price-oracle";
const SECOND: &str = "second";

/// Changes the `[[avs]]` sections of the configuration.
fn change(workspace: &Workspace, change: impl FnOnce(&mut Vec<toml::Value>)) {
    let text = std::fs::read_to_string(workspace.config(1)).unwrap();
    let mut config: toml::Table = text.parse().unwrap();
    change(config["avs"].as_array_mut().unwrap());
    std::fs::write(workspace.config(1), config.to_string()).unwrap();
}

fn set(avs: &mut toml::Value, key: &str, value: impl Into<toml::Value>) {
    avs.as_table_mut().unwrap().insert(key.to_owned(), value.into());
}

/// Returns the words of an AVS's line in `eigenshift avs list`.
fn listed(workspace: &Workspace, avs: &str) -> Vec<String> {
    let list = workspace.command(1, &["avs", "list"]).success();
    let line = list.lines().find(|line| line.split(' ').next() == Some(avs));
    line.unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn avss_are_added_paused_resumed_and_removed_while_the_process_runs() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    change(&workspace, |avss| set(&mut avss[0], "share-bls-key", true));
    let mut operator = workspace.start(1);
    workspace.until("the first runs", async || workspace.status(1).await.filter(|status| status.leads)).await;
    workspace.until("the first has started", async || (started(&workspace) == 1).then_some(())).await;
    assert_eq!(listed(&workspace, FIRST), [FIRST, "running"]);
    let table = workspace.command(1, &["status", "--all"]).success();
    assert!(table.contains(FIRST) && table.contains("(shared)"), "{table}");
    let avs = |words: &[&str]| workspace.command(1, &[&["avs"], words].concat());
    let refused = |words: &[&str], code: &str| {
        let said = avs(words).refused();
        assert!(said.contains(code), "no {code:?} in {said}");
    };

    refused(&["add", SECOND], "not-configured");
    refused(&["add", FIRST], "already-here");
    refused(&["pause", SECOND], "unknown-avs");
    // The second AVS has at first a missing file, then the BLS key of the first AVS.
    change(&workspace, |avss| {
        let mut second = avss[0].clone();
        set(&mut second, "id", SECOND);
        set(&mut second, "share-bls-key", false);
        set(&mut second, "component", "nowhere.wasm");
        avss.push(second);
    });
    refused(&["add", SECOND, "--bootstrap"], "nowhere.wasm");
    let line = listed(&workspace, SECOND).join(" ");
    assert!(line.starts_with("second failed configuration:"), "{line}");
    change(&workspace, |avss| {
        let component = avss[0]["component"].clone();
        set(&mut avss[1], "component", component);
    });
    refused(&["resume", SECOND], "shared-bls-key");
    change(&workspace, |avss| set(&mut avss[1], "share-bls-key", true));
    assert_eq!(avs(&["resume", SECOND]).success(), "second is running\n");

    // Each AVS has its own log.
    let lines = avs(&["logs", SECOND]).success();
    assert!(lines.contains("not started: ") && lines.contains("shared-bls-key"), "{lines}");
    assert!(lines.lines().any(|line| line.contains("INFO") && line.contains("running")), "{lines}");
    let lines = avs(&["logs", FIRST]).success();
    assert!(lines.contains("running") && !lines.contains("not started"), "{lines}");

    assert_eq!(avs(&["pause", SECOND]).success(), "second is paused\n");
    let paused = workspace.command(1, &["plugin", "pause", "--avs", FIRST]).success();
    assert_eq!(paused, "price-oracle is paused\n");
    assert_eq!((listed(&workspace, FIRST)[1].as_str(), listed(&workspace, SECOND)[1].as_str()), ("paused", "paused"));
    // An AVS stays paused after a restart.
    assert_eq!(operator.stop(), Some(0));
    let mut operator = workspace.start(1);
    workspace.until("both have started", async || (started(&workspace) == 2).then_some(())).await;
    assert_eq!((listed(&workspace, FIRST)[1].as_str(), listed(&workspace, SECOND)[1].as_str()), ("paused", "paused"));
    assert_eq!(avs(&["resume", FIRST]).success(), "price-oracle is running\n");
    workspace.until("the first leads", async || workspace.status(1).await.filter(|status| status.leads)).await;

    refused(&["remove", FIRST], "not-paused");
    refused(&["remove", SECOND], "last-member");
    assert!(avs(&["remove", SECOND, "--force"]).success().starts_with("second is removed"));
    assert_eq!(listed(&workspace, SECOND), Vec::<String>::new());
    refused(&["add", SECOND, "--bootstrap"], "founded-before");
    assert_eq!(operator.stop(), Some(0));
}

/// Number of AVSs that a node lists and that are no longer starting; 0 while it does not reply.
fn started(workspace: &Workspace) -> usize {
    let said = workspace.command(1, &["avs", "list"]);
    if said.code == Some(0) { said.out.lines().filter(|line| !line.contains("starting")).count() } else { 0 }
}
