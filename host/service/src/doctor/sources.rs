//! Checks an AVS's source chains: the chain id of each endpoint, and whether it serves the state and logs that the plugin reads.

use std::sync::Arc;

use eigenshift_chain::registry::history::has_state;
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, Error, Header};
use eigenshift_env::Env;
use eigenshift_plugin::{Manifest, manifest};

use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use super::finding::Report;
use super::gas;
use super::history::check_retention;
use crate::operator::Operator;
use crate::run::AvsFiles;

/// Checks each `[[avs.chain]]`. The check of the plugin reports those that are missing.
pub(super) async fn check(operator: &Operator, files: &AvsFiles, deadline_ms: u64, report: &mut Report) {
    let Operator { env, avs, chain, .. } = operator;
    let declared = Manifest::parse(files.bundle.manifest()).map(|manifest| manifest.chains).unwrap_or_default();
    let time = chain.heads().borrow().timestamp;
    for configured in &avs.chains {
        let declared = declared.iter().find(|declared| declared.id == configured.id);
        let label = format!("{} chain {}", avs.id, configured.id);
        let source = match avs.connect(&configured.rpc, Some(configured.id), env).await {
            Ok(source) => source,
            Err(error) => {
                report.add(&label, Failed(format!("{error}; check `id` and `rpc` in its [[avs.chain]]")));
                continue;
            }
        };
        for finding in gas::check(&source, Some(configured.id), files).await {
            report.add(&format!("{label} gas"), finding);
        }
        match find_anchor(env, Arc::new(source), declared, time).await {
            Ok((source, anchor)) => {
                report.add(&label, check_anchor(&*source, anchor).await);
                for finding in check_retention(&*source, anchor, deadline_ms, "its [[avs.chain]]").await {
                    report.add(&label, finding);
                }
            }
            Err(finding) => report.add(&label, finding),
        }
    }
}

/// `time` is the timestamp of the newest block of the AVS's chain.
async fn find_anchor(
    env: &Env,
    chain: Arc<dyn Chain>,
    declared: Option<&manifest::SourceChain>,
    time: u64,
) -> Result<(Arc<dyn Chain>, Header), Finding> {
    let head = chain.heads().borrow().block.number;
    let Some(declared) = declared else {
        let note = format!("the endpoint is at block {head}, but the configured plugin does not use this chain");
        return Err(Note(note));
    };
    let source = SourceChain::new(Arc::clone(&chain), declared.lag, declared.finalized, Arc::clone(&env.clock));
    match source.anchor(time).await {
        Ok(Some(anchor)) => Ok((chain, anchor)),
        Ok(None) => Err(Note(format!("the endpoint is at block {head}, but the chain is younger than its `lag`"))),
        Err(error @ (Error::Unavailable(_) | Error::NotFinalized)) => Err(Warning(format!(
            "its reads and events wait, because the chain has halted, its finality takes longer than `lag`, or the endpoint is \
             behind (at block {head}): {error}"
        ))),
        Err(error) => Err(Failed(format!("{error}; check `rpc` in its [[avs.chain]]"))),
    }
}

async fn check_anchor(chain: &dyn Chain, anchor: Header) -> Finding {
    let head = chain.heads().borrow().block.number;
    let number = anchor.block.number;
    match has_state(chain, anchor.block.hash).await {
        Ok(true) => Passed(format!("the endpoint is at block {head}, and has the state of the anchor, block {number}")),
        Ok(false) => Warning(format!(
            "the endpoint lacks the state of the anchor, block {number}: if the plugin calls contracts on this chain, \
             add an archive endpoint to its [[avs.chain]]"
        )),
        Err(error) => Failed(error.to_string()),
    }
}
