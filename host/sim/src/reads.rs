//! Reads through the real JSON-RPC client and faulty providers, and compares each result with the true chain before it can be signed.

use std::fmt::Debug;
use std::sync::Arc;

use alloy_sol_types::{SolEvent, SolValue};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{
    Chain, EmbeddedChain, Error, EthereumChain, EthereumOptions, LogFilter, LogQuery, MAX_CALL_GAS, RpcUrl,
};
use eigenshift_env::Env;
use eigenshift_env::sim::World;
use eigenshift_types::logic::{CallError, EventFilter};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, keccak256};

use crate::callbacks::{bad_output, unavailable};
use crate::notes::{Checkpoint, Erased, Host, Written};
use crate::providers::{Fault, PORTS, Providers};
use crate::report::{fail, required};

/// A contract that returns its remaining gas, so that every cap changes its result: GAS, PUSH0, MSTORE, PUSH1 32, PUSH0, RETURN.
const GAS_GAUGE: &str = r#"{"bytecode": "0x665a5f5260205ff35f5260076019f3"}"#;
/// The logic reads the contract's events of this many blocks before its task's.
const READ_BLOCKS: u64 = 12;

/// One operator's connection to its endpoints.
#[derive(Clone)]
pub struct Reader {
    pub providers: Arc<Providers>,
    pub for_steps: Arc<dyn Chain>,
    for_plugin: Arc<dyn Chain>,
    urls: Vec<String>,
    gas_gauge: Address,
}

/// Starts the providers, and connects each operator.
pub async fn connect(seed: u64, world: &World, chain: &EmbeddedChain, owner: &Setup<'_>) -> Result<Vec<Reader>, Error> {
    let gas_gauge = owner.deploy(GAS_GAUGE, &[]).await?;
    let providers = Providers::start(seed, world, chain.clone()).await;
    let providers = providers.map_err(|error| Error::Unavailable(error.to_string()))?;
    let mut readers = Vec::new();
    for (machine, ports) in (1..).zip(PORTS) {
        let urls: Vec<String> = ports.iter().map(|port| providers.url(*port)).collect();
        let mut fallbacks = urls.iter().map(|url| url.parse()).collect::<Result<Vec<RpcUrl>, Error>>()?;
        let first = fallbacks.remove(0);
        let options = EthereumOptions { fallbacks, ..EthereumOptions::default() };
        let env = Env::simulated(world, machine);
        let for_steps: Arc<dyn Chain> = Arc::new(EthereumChain::connect(&first, options, &env).await?);
        let for_plugin = for_steps.for_plugin().unwrap_or_else(|| Arc::clone(&for_steps));
        readers.push(Reader { providers: Arc::clone(&providers), for_steps, for_plugin, urls, gas_gauge });
    }
    Ok(readers)
}

impl Reader {
    /// Checks a step from `start` that has folded `events`, or has failed. Returns its response.
    pub async fn judge_step(
        &self,
        host: &Host,
        start: Checkpoint,
        events: Vec<EventLog>,
        response: Result<Bytes, CallError>,
    ) -> Result<Bytes, CallError> {
        let response = response.inspect_err(|error| self.judge_failure(host, error))?;
        let end = Checkpoint::abi_decode(&response).map_err(bad_output)?;
        let topics0 = vec![Written::SIGNATURE_HASH, Erased::SIGNATURE_HASH];
        let filter = LogFilter { address: host.contract, topics0, from: start.nextBlock, to: end.nextBlock };
        let mut truth = required(self.providers.chain.logs(&filter).await);
        let page = (start.nextBlock, start.nextLog)..(end.nextBlock, end.nextLog);
        truth.retain(|log| page.contains(&(log.block.number, log.index)));
        self.judge(host, "judged steps", Ok(events), truth)?;
        Ok(response)
    }

    /// Calls a contract and reads events, as the engine does for a plugin. Returns a hash of the results.
    pub async fn read(&self, host: &Host, at: BlockRef) -> Result<B256, CallError> {
        let gas = self.for_plugin.call_with_gas(self.gas_gauge, Bytes::new(), at.hash, MAX_CALL_GAS).await;
        let truth = required(self.providers.chain.call(self.gas_gauge, Bytes::new(), at.hash).await);
        let gas = self.judge(host, "judged calls", gas, truth);

        let address = host.contract;
        let from = at.number.saturating_sub(READ_BLOCKS);
        let mut query = LogQuery::new(vec![EventFilter { address, topics0: Vec::new() }], from, at.number);
        query.bound = Some(at);
        let logs = self.for_plugin.read_logs(&query).await;
        let filter = LogFilter { address, topics0: Vec::new(), from, to: at.number };
        let truth = required(self.providers.chain.logs(&filter).await);
        let logs = self.judge(host, "judged reads of logs", logs, truth);
        let results = (gas?, logs?);
        Ok(keccak256(format!("{results:?}")))
    }

    fn judge<T: Debug + PartialEq>(
        &self,
        host: &Host,
        kind: &'static str,
        result: Result<T, Error>,
        truth: T,
    ) -> Result<T, CallError> {
        let result = result.map_err(unavailable).inspect_err(|error| self.judge_failure(host, error))?;
        if result != truth {
            let operator = host.operator;
            fail(
                "each read is that of the true chain",
                format_args!("operator {operator} got {result:?}, not {truth:?}"),
            );
        }
        host.notebook.lock().count(kind);
        Ok(result)
    }

    fn judge_failure(&self, host: &Host, error: &CallError) {
        let CallError::Unavailable(why) = error else { return };
        host.notebook.lock().count("failed reads");
        // A block is unknown only if every endpoint lacks it, so the error has no single one to name.
        let all_lag = self.providers.fault() == Some(Fault::Lags) && why.contains("the endpoint does not know block");
        if !all_lag && !self.urls.iter().any(|url| why.contains(url.as_str())) {
            fail("a failed read names its endpoint", format_args!("operator {}: {why}", host.operator));
        }
    }
}
