//! A real node runs greedy AVSs beside an ordinary one.

use eigenshift_api::admin::Overview;
use eigenshift_testing::nodes::Node;
use eigenshift_testing::process::{Finished, Running, alone};
use eigenshift_testing::sandbox::attacks::{Attack, FINE, attacks};
use eigenshift_testing::sandbox::greedy::{filling_memory, releases};
use eigenshift_testing::sandbox::guest::Guest;
use eigenshift_testing::wait::Wait;
use eigenshift_types::Bundle;

use crate::nodes::Workspace;

const MIB: u64 = 1 << 20;
const NEIGHBOUR: &str = "neighbour";
/// Enough tasks to exceed an AVS's budget.
const BACKLOG: usize = 4;

struct Rig {
    process: Running,
    workspace: Workspace,
    budget: u64,
}

impl Rig {
    /// `wrapper` is a program that starts the node, with its arguments.
    async fn start(budget: u64, wrapper: &[&str]) -> Self {
        let workspace = Workspace::new().await;
        workspace.edit(1, |config| {
            let limits = format!(
                "max-memory-bytes = {budget}\nmax-chain-reads-per-second = 5\nmax-log-bytes-per-second = 1000\ncompile-cpu-time = \"4s\""
            );
            config["node"].as_table_mut().unwrap().extend(limits.parse::<toml::Table>().unwrap());
            let avs = "share-bls-key = true\npoll = \"300ms\"\ngrants = [\"chain\", \"log\", \"config\", \"http\"]\nsecrets = {}\n\
                       cluster = { thresholds = [1], allow-minority-thresholds = true, expiry = \"10m\", deadline = \"10m\" }";
            config["avs"][0].as_table_mut().unwrap().extend(avs.parse::<toml::Table>().unwrap());
            // One operator answers alone, which the example's contract would not accept. The registry states no threshold.
            config["avs"][0]["service-manager"] = workspace.registry.to_string().into();
        });
        configure(&workspace, NEIGHBOUR, &Guest::default().bundle());
        let wrapper = wrapper.iter().map(|word| (*word).to_owned()).collect();
        let node = Node { wrapper, ..Node::numbered(&workspace.node(1).program, workspace.folder.path(), 1) };
        let mut process = node.spawn(&["--bootstrap", NEIGHBOUR]);
        process.until(&node.log, "the node runs", |_| workspace.node(1).voters(NEIGHBOUR).pop());
        Self { process, workspace, budget }
    }

    fn add(&self, avs: &str, bundle: &Bundle) -> Finished {
        configure(&self.workspace, avs, bundle);
        self.workspace.command(1, &["avs", "add", avs, "--bootstrap"])
    }

    fn send(&self, avs: &str) {
        self.workspace.command(1, &["task", "send", "0x01", "--raw", "--avs", avs]).success();
    }

    /// Checks that the neighbour answers a question, and that the node is within its budget. Returns the table of costs.
    fn check(&self) -> Overview {
        self.workspace.command(1, &["task", "send", "0x01", "--raw", "--wait", "--avs", NEIGHBOUR]).success();
        assert!(self.peak_bytes() <= self.budget + 256 * MIB, "the node has used {} MiB", self.peak_bytes() / MIB);
        let node = self.workspace.node(1);
        serde_json::from_str(&node.request(node.ports.admin, "GET /v1/overview", "").unwrap().body).unwrap()
    }

    fn peak_bytes(&self) -> u64 {
        let status = self.process.proc("status");
        let peak = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
        peak.parse::<u64>().unwrap() * 1024
    }

    /// Runs rows side by side, until each is refused, or is named with its limit.
    fn run(&self, rows: &[Attack]) {
        let mut running = Vec::new();
        for row in rows {
            let avs = row.name.replace(' ', "-");
            let added = self.add(&avs, &row.bundle);
            if row.ends == FINE || row.ends.starts_with("plugin-") {
                added.success();
                running.push((avs, row));
            } else {
                println!("{avs}: {}", added.refused().trim());
                self.workspace.edit(1, |config| drop(config["avs"].as_array_mut().unwrap().pop()));
            }
        }
        let mut round = 0;
        let named = Wait::STEP.until("each AVS is named", || {
            for (avs, _) in running.iter().filter(|(_, row)| round < if row.reaches.is_some() { BACKLOG } else { 1 }) {
                self.send(avs);
            }
            round += 1;
            let overview = self.check();
            running.retain(|(avs, row)| {
                let costs = overview.avss.iter().find(|costs| costs.avs.as_str() == avs).unwrap();
                assert!(costs.memory_bytes <= self.budget / 2 + MIB, "{costs:?}");
                let has_reached = |limit: &str| costs.limits_reached.iter().any(|reached| reached == limit);
                let is_done = match row.reaches.unwrap_or(row.ends) {
                    FINE => costs.tasks > 0,
                    // On a slow machine, the deadline may come before the row's own limit.
                    limit => has_reached(limit) || (row.reaches.is_none() && has_reached("plugin-deadline")),
                };
                if is_done {
                    self.workspace.command(1, &["avs", "pause", avs]).success();
                }
                !is_done
            });
            running.is_empty().then_some(())
        });
        let unnamed: Vec<&String> = running.iter().map(|(avs, _)| avs).collect();
        assert!(named.is_ok(), "{unnamed:?}\n{}", self.workspace.logs());
    }
}

/// Adds an AVS to the configuration, in place of the example's.
fn configure(workspace: &Workspace, avs: &str, bundle: &Bundle) {
    workspace.edit(1, |config| {
        let avss = config["avs"].as_array_mut().unwrap();
        let mut section = avss[0].clone();
        section["id"] = avs.into();
        for (key, bytes) in [("component", &bundle.component()[..]), ("manifest", bundle.manifest().as_bytes())] {
            let file = format!("{avs}.{key}");
            std::fs::write(workspace.folder.path().join(&file), bytes).unwrap();
            section[key] = file.into();
        }
        avss.retain(|other| other["id"].as_str() != Some("price-oracle"));
        avss.push(section);
    });
}

async fn run_table(is_selected: fn(&Attack) -> bool) {
    let _alone = alone();
    let rig = Rig::start(1536 * MIB, &["prlimit", "--data=4294967296"]).await;
    let (alone, others): (Vec<_>, Vec<_>) =
        attacks().into_iter().chain(releases()).filter(is_selected).partition(|row| row.reaches.is_some());
    // These take ten seconds, however many of them run.
    let (endless, brief): (Vec<_>, Vec<_>) = others.into_iter().partition(|row| row.ends == "plugin-deadline");
    for rows in brief.chunks(4).chain([&endless[..]]).chain(alone.chunks(1)) {
        rig.run(rows);
    }
    let overview = rig.check();
    let neighbour = overview.avss.iter().find(|costs| costs.avs.as_str() == NEIGHBOUR).unwrap();
    assert_eq!(neighbour.limits_reached, [""; 0]);
    let log = rig.workspace.node(1).logged();
    for (avs, limit) in
        [("uploads", "max-memory-bytes"), ("copied-names", "interface-weight"), ("chained-defaults", "65536")]
    {
        assert!(log.lines().any(|line| line.contains(avs) && line.contains(limit)), "{avs}");
    }
    println!("the node has used {} MiB", rig.peak_bytes() / MIB);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_node_names_greedy_avss_and_keeps_its_budget_while_a_neighbour_answers() {
    run_table(|row| {
        row.reaches.is_some()
            || ["unrolled output", "chained defaults", "copied names", "large release"].contains(&row.name)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn extra_long_no_greedy_plugin_manifest_or_release_hurts_its_neighbour() {
    run_table(|_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn extra_long_ten_avss_with_full_limits_fit_the_budget_of_a_node_with_4_gib() {
    let _alone = alone();
    let rig = Rig::start(3072 * MIB, &[]).await;
    for number in 0..10 {
        let mut guest = filling_memory("(call $block (call $after (i64.const 2000000000)))");
        guest.manifest += &format!("time = \"{}\"\n[runtime]\nreuse-calls = 10000\n", ["10s", "1m"][number % 2]);
        let said = rig.add(&format!("full-{number}"), &guest.bundle()).success();
        assert!(said.contains("answers no question from before block ") || said.contains("still starting"), "{said}");
    }
    for task in 0..10 * BACKLOG {
        rig.send(&format!("full-{}", task % 10));
    }
    let is_answered = || rig.check().avss.iter().all(|costs| costs.tasks >= BACKLOG as u64).then_some(());
    let wait = Wait { timeout: Wait::STEP.timeout * 4, ..Wait::STEP };
    assert!(wait.until("all tasks are answered", is_answered).is_ok(), "{}", rig.workspace.logs());
    println!("the node has used {} MiB", rig.peak_bytes() / MIB);
}
