//! Checks an AVS's source chains: the chain id of each endpoint, and whether it serves the state that the plugin reads.

use std::sync::Arc;

use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, Error};
use eigenshift_env::Env;
use eigenshift_plugin::{Manifest, manifest};
use eigenshift_types::{Address, Bytes};

use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use super::finding::Report;
use crate::config::{AvsConfig, ChainConfig};
use crate::operator::Operator;
use crate::run::AvsFiles;

/// Checks each `[[avs.chain]]`. The check of the plugin reports those that are missing.
pub(super) async fn check(operator: &Operator, files: &AvsFiles, report: &mut Report) {
    let Operator { env, avs, chain, .. } = operator;
    let declared = Manifest::parse(files.bundle.manifest()).map(|manifest| manifest.chains).unwrap_or_default();
    let time = chain.heads().borrow().timestamp;
    for configured in &avs.chains {
        let declared = declared.iter().find(|declared| declared.id == configured.id);
        let finding = check_chain(env, avs, configured, declared, time).await;
        report.add(&format!("{} chain {}", avs.id, configured.id), finding);
    }
}

/// `time` is the timestamp of the newest block of the AVS's chain.
async fn check_chain(
    env: &Env,
    avs: &AvsConfig,
    configured: &ChainConfig,
    declared: Option<&manifest::SourceChain>,
    time: u64,
) -> Finding {
    let chain: Arc<dyn Chain> = match avs.connect(&configured.rpc, Some(configured.id), env).await {
        Ok(chain) => Arc::new(chain),
        Err(error) => return Failed(format!("{error}; check `id` and `rpc` in its [[avs.chain]]")),
    };
    let head = chain.heads().borrow().block.number;
    let Some(declared) = declared else {
        return Note(format!("the endpoint is at block {head}, but the configured plugin does not use this chain"));
    };
    let source = SourceChain::new(Arc::clone(&chain), declared.lag, declared.finalized, Arc::clone(&env.clock));
    let anchor = match source.anchor(time).await {
        Ok(Some(anchor)) => anchor.block,
        Ok(None) => return Note(format!("the endpoint is at block {head}, but the chain is younger than its `lag`")),
        Err(error @ (Error::Unavailable(_) | Error::NotFinalized)) => {
            return Warning(format!(
                "its reads and events wait, because the chain has halted, its finality takes longer than `lag`, or the endpoint is \
                 behind (at block {head}): {error}"
            ));
        }
        Err(error) => return Failed(format!("{error}; check `rpc` in its [[avs.chain]]")),
    };
    // Even a call of an account without code needs the block's state.
    match chain.call(Address::ZERO, Bytes::new(), anchor.hash).await {
        Ok(_) | Err(Error::Reverted(_)) => {
            Passed(format!("the endpoint is at block {head}, and has the state of the anchor, block {}", anchor.number))
        }
        Err(error) if error.is_transient() => Failed(error.to_string()),
        Err(error) => Failed(format!(
            "the endpoint lacks the state of the anchor, block {}: add an archive endpoint to its [[avs.chain]] ({error})",
            anchor.number
        )),
    }
}
