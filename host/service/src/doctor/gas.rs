//! Checks whether the endpoints of a chain grant the gas limit of the plugin's contract calls.

use eigenshift_chain::{Error, EthereumChain, MAX_CALL_GAS};
use eigenshift_plugin::{Import, Manifest};

use super::finding::Finding::{self, Failed, Passed, Warning};
use crate::run::AvsFiles;

/// `source` is the id of a source chain, or `None` for the AVS's chain.
pub(super) async fn check(chain: &EthereumChain, source: Option<u64>, files: &AvsFiles) -> Vec<Finding> {
    let needed = needed_gas(files.bundle.manifest(), source);
    let mut findings = match needed {
        Some(needed) => judge(needed, chain.granted_gas(needed).await),
        None => Vec::new(),
    };
    // The cluster may run another version than the configured one.
    if needed != Some(MAX_CALL_GAS) {
        let granted = chain.granted_gas(MAX_CALL_GAS).await;
        if let Some(most) = granted.into_iter().filter_map(|(_, gas)| gas.ok()).max().filter(|gas| *gas < MAX_CALL_GAS)
        {
            findings.push(Warning(format!(
                "the endpoints grant a call at most {most} gas. A plugin version that calls contracts needs {MAX_CALL_GAS}, unless its \
                 `call-gas` is lower: check the version that the cluster runs"
            )));
        }
    }
    findings
}

fn needed_gas(manifest: &str, source: Option<u64>) -> Option<u64> {
    // The node then runs a stored version, which may read any chain.
    let Ok(manifest) = Manifest::parse(manifest) else { return Some(MAX_CALL_GAS) };
    let may_read = match source {
        Some(id) => manifest.source_chain(id).is_some(),
        None => manifest.imports.contains(&Import::Chain),
    };
    may_read.then_some(manifest.call_gas)
}

fn judge(needed: u64, endpoints: Vec<(String, Result<u64, Error>)>) -> Vec<Finding> {
    let is_served = endpoints.iter().any(|(_, granted)| granted.as_ref().is_ok_and(|gas| *gas >= needed));
    let problem = |text: String| if is_served { Warning(text) } else { Failed(text) };
    let describe = |(url, granted): (String, Result<u64, Error>)| match granted {
        Ok(gas) if gas >= needed => Passed(format!("{url} grants the {needed} gas of the plugin's contract calls")),
        Ok(gas) => problem(format!(
            "{url} grants {gas} gas, but the plugin's contract calls have {needed}. Only these calls avoid this endpoint. Raise the \
             client's cap (`--rpc.gascap` in geth, Erigon and reth, `--rpc-gas-cap` in Besu, `--JsonRpc.GasCap` in Nethermind), \
             use another provider, or ask the team for a lower `call-gas` in avs.toml"
        )),
        Err(error) => problem(format!(
            "cannot verify that {url} grants {needed} gas, so the plugin's contract calls avoid it. It must run \
             `eth_call` without `to` ({error})"
        )),
    };
    endpoints.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_chains_that_the_plugin_may_read_need_its_gas() {
        let needed = |keys: &str| {
            let manifest = format!("name = \"a\"\nversion = \"1\"\nworld = \"0.1\"\n{keys}");
            [None, Some(5), Some(6)].map(|source| needed_gas(&manifest, source))
        };
        assert_eq!(needed(""), [None; 3]);
        assert_eq!(needed("imports = [\"chain\"]"), [Some(MAX_CALL_GAS), None, None]);
        let lowered = "imports = [\"chains\"]\ncall-gas = 2_000_000\nchain = [{ id = 5, lag = \"1m\" }]";
        assert_eq!(needed(lowered), [None, Some(2_000_000), None]);
        assert_eq!(needed("not TOML"), [Some(MAX_CALL_GAS); 3]);
    }

    #[test]
    fn too_little_gas_is_a_failure_only_if_no_endpoint_grants_enough() {
        let full = || ("https://full.example".to_owned(), Ok(9));
        let capped = || ("https://capped.example".to_owned(), Ok(5));
        let silent = || ("https://silent.example".to_owned(), Err(Error::Timeout { what: "eth_call" }));
        assert!(matches!(judge(9, vec![capped(), silent(), full()]).as_slice(), [Warning(_), Warning(_), Passed(_)]));
        let findings = judge(9, vec![capped(), silent()]);
        let cause = "https://capped.example grants 5 gas";
        assert!(matches!(findings.as_slice(), [Failed(text), Failed(_)] if text.starts_with(cause)), "{findings:?}");
    }
}
