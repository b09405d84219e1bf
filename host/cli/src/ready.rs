//! `eigenshift ready`: query a running node's readiness, for health checks.

use eigenshift_api::health::Ready;

use crate::client::{NodeArgs, NodeClient};
use crate::{CliError, say};

/// Fails with the reasons if the node is not ready.
pub async fn run(args: &NodeArgs) -> Result<(), CliError> {
    let Ready { node, problems, .. } = NodeClient::new(&args.config)?.get("/readyz").await?;
    let avs_problems =
        problems.iter().flat_map(|(avs, problems)| problems.iter().map(move |why| format!("{avs}: {why}")));
    let problems: Vec<String> = node.into_iter().chain(avs_problems).collect();
    if problems.is_empty() {
        say("The node is ready.");
        return Ok(());
    }
    Err(CliError::NotReady(problems))
}
