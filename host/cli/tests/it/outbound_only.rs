//! Four node processes, two of them with `outbound-only = true`. A certificate needs three.

use std::collections::BTreeMap;

use eigenshift_testing::process::alone;

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};

const HIDDEN: [usize; 2] = [3, 4];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_operators_with_outbound_only_join_sign_and_restart_without_a_raft_listener() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    for number in HIDDEN {
        workspace.edit(number, |config| {
            let node = config["node"].as_table_mut().unwrap();
            node.remove("raft");
            node.remove("raft-url");
            node.insert("outbound-only".to_owned(), true.into());
        });
    }
    let operators = (1..=OPERATORS).map(|number| (number, workspace.start(number))).collect();
    let mut numbers = BTreeMap::new();
    for number in 1..=OPERATORS {
        let probe = async || {
            let status = workspace.status(number).await?;
            let voters = status.members.iter().filter(|member| member.voter).count();
            let hidden = status.members.iter().filter(|member| member.is_outbound_only() && !member.voter).count();
            (voters == 2 && hidden == 2).then_some(status.node)
        };
        numbers.insert(workspace.until(&format!("operator {number} sees all members"), probe).await, number);
    }
    let mut cluster = Cluster { workspace, operators, numbers, asked: 0 };
    for number in HIDDEN {
        assert_eq!(cluster.operators.remove(&number).unwrap().stop(), Some(0));
        cluster.restart(number).await;
        cluster.ask().await;
        let tasks = cluster.all_answered(number).await;
        assert!(tasks.iter().all(|task| task.signed >= 3 && !HIDDEN.contains(&cluster.numbers[&task.aggregator])));
    }
}
