//! Checks whether the endpoints of a chain grant the gas limit of the plugin's contract calls.

use eigenshift_chain::{Chain, Error, EthereumChain, MAX_CALL_GAS, Shortfall};
use eigenshift_plugin::manifest::PORTABLE_CALL_GAS;
use eigenshift_plugin::{Import, Manifest};

use super::finding::Finding::{self, Failed, Passed, Warning};
use crate::run::AvsFiles;

/// The clients that lower a call's gas to the cap of a transaction under Amsterdam, as `web3_clientVersion` names them in lower case.
const CAPPING_CLIENTS: [&str; 3] = ["besu", "reth", "nethermind"];

/// `source` is the id of a source chain, or `None` for the AVS's chain.
pub(super) async fn check(chain: &EthereumChain, source: Option<u64>, files: &AvsFiles) -> Vec<Finding> {
    let needed = needed_gas(files.bundle.manifest(), source);
    let mut findings = match needed {
        Some(needed) => judge(needed, chain.granted_gas(needed).await),
        None => Vec::new(),
    };
    if let Some(needed) = needed.filter(|needed| *needed > Shortfall::TRANSACTION_CAP) {
        // After the fork, the probe has the last word.
        if !chain.block_rules().await.is_ok_and(|rules| rules.is_amsterdam) {
            let clients = chain.client_versions().await.into_iter();
            findings.extend(clients.filter_map(|(url, client)| forecast(needed, chain.chain_id(), &url, client)));
        }
    } else if needed.is_none_or(|needed| needed < PORTABLE_CALL_GAS) {
        // The cluster may run another version than the configured one.
        let granted = chain.granted_gas(PORTABLE_CALL_GAS).await.into_iter().filter_map(|(_, gas)| gas.ok());
        if let Some(most) = granted.max().filter(|gas| *gas < PORTABLE_CALL_GAS) {
            findings.push(Warning(format!(
                "the endpoints grant a call at most {most} gas. A plugin version that calls contracts needs {PORTABLE_CALL_GAS}, unless \
                 its `call-gas` differs: check the version that the cluster runs"
            )));
        }
    }
    findings
}

/// Warns of an endpoint that the fork will cap. Only Ethereum has a date for it, so other chains' endpoints need not name their client.
fn forecast(needed: u64, chain_id: u64, url: &str, client: Option<String>) -> Option<Finding> {
    let verdict = match client.map(|client| client.to_lowercase()) {
        Some(client) => format!("runs {}, and will", CAPPING_CLIENTS.iter().find(|name| client.starts_with(*name))?),
        None if chain_id == 1 => "does not name its client, and may".to_owned(),
        None => return None,
    };
    Some(Warning(format!(
        "{url} {verdict} grant at most {} gas from the Amsterdam fork on (26 January 2027 on Ethereum), unless its release has a fix. \
         The plugin's contract calls have {needed}: {}",
        Shortfall::TRANSACTION_CAP,
        Shortfall::TRANSACTION_CAP_REMEDY,
    )))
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
            "{url} grants {gas} gas, but the plugin's contract calls have {needed}. Only these calls avoid this endpoint: {}",
            Shortfall { granted: gas }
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

    #[test]
    fn the_cap_of_a_transaction_gets_another_remedy_than_a_configured_cap() {
        let text = |gas| format!("{:?}", judge(MAX_CALL_GAS, vec![("https://a.example".to_owned(), Ok(gas))]));
        let capped = text(1 << 24);
        assert!(capped.contains("Amsterdam") && capped.contains("call-gas = 16000000"), "{capped}");
        assert!(!capped.contains("--rpc-gas-cap") && text(25_000_000).contains("--rpc-gas-cap"), "{capped}");
    }

    #[test]
    fn only_a_client_that_the_fork_may_cap_is_announced() {
        let warns = |chain_id, client: Option<&str>| {
            forecast(MAX_CALL_GAS, chain_id, "https://a.example", client.map(str::to_owned)).is_some()
        };
        for client in ["besu/v26.12.1/linux-x86_64/openjdk-java-25", "reth/v2.11.0", "Nethermind/v2.3.0"] {
            assert!(warns(1, Some(client)) && warns(31_337, Some(client)), "{client}");
        }
        assert!(!warns(1, Some("Geth/v1.17.8-stable")) && !warns(1, Some("erigon/3.6.0")));
        assert_eq!([warns(1, None), warns(137, None)], [true, false]);
    }
}
