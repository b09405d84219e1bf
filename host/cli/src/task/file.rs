//! `eigenshift task verify FILE --rpc URL`: verifies a result without a node. Trusts only the endpoint and the command line.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use eigenshift_chain::registry::verify::{Proof, ProofError};
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_engine::results::{FORMAT, ResultCertificate, TaskResult};
use eigenshift_env::Env;
use eigenshift_env::files::read_text;
use eigenshift_service::join::one_line;
use eigenshift_types::{B256, BlockRef, Bytes, ResponseKey, SigningDomain, TaskIndex};
use serde::{Deserialize, Serialize};

use super::error::ResultFileError;
use super::messages;
use super::terms::{MetThreshold, Terms};
use crate::say;

const MAX_FILE_BYTES: u64 = 32 << 20;

/// Each certificate costs requests to the endpoint.
const MAX_CERTIFICATES: usize = 1024;

/// Covers two missed slots on Ethereum.
const NEXT_BLOCK_TIMEOUT: Duration = Duration::from_secs(40);
/// An endpoint that is further behind the reference block is not waited for.
const MAX_BLOCKS_BEHIND: u64 = 16;

#[derive(Args, Debug)]
pub(super) struct FileArgs {
    /// Verify a result file through this endpoint of the AVS's chain. Needs neither a node nor a configuration.
    #[arg(long, value_name = "URL", requires = "threshold")]
    pub rpc: Option<String>,
    #[command(flatten)]
    terms: Terms,
    /// The AVS's plugin, as a release or a component. Needed only if it does not sign the SDKs' task digest.
    #[arg(long, value_name = "FILE", requires = "service_manager")]
    component: Option<PathBuf>,
    /// The plugin's avs.toml, unless --component is a release.
    #[arg(long, value_name = "FILE", requires = "component")]
    manifest: Option<PathBuf>,
    /// Print JSON.
    #[arg(long, requires = "rpc")]
    json: bool,
}

/// What the command has verified. It is also the output of `--json`.
#[derive(Serialize)]
struct Report {
    chain_id: u64,
    index: TaskIndex,
    reference_block: BlockRef,
    request: Bytes,
    certificates: Vec<VerifiedCertificate>,
}

#[derive(Serialize)]
struct VerifiedCertificate {
    key: ResponseKey,
    payload: Bytes,
    message: B256,
    quorums: Vec<MetThreshold>,
}

/// Prints the report only if every check passes.
pub(super) async fn verify(path: &Path, rpc: &str, avs: Option<&str>, args: &FileArgs) -> Result<(), ResultFileError> {
    let result = parse(&tokio::task::block_in_place(|| read_text(path, MAX_FILE_BYTES))?)?;
    args.terms.check_contracts(&result)?;
    let env = Env::real();
    let chain = EthereumChain::connect(&rpc.parse::<RpcUrl>()?, EthereumOptions::default(), &env).await?;
    if result.chain_id != chain.chain_id() {
        return Err(ResultFileError::Mismatch { flag: "--rpc", found: format!("chain {}", result.chain_id) });
    }
    wait_for_block_after(&chain, result.reference_block.number).await;
    check_block(&chain, &result).await?;
    args.terms.check_age(&result, chain.head().await?.timestamp)?;
    let mut certificates = Vec::new();
    for certificate in &result.certificates {
        certificates.push(check_certificate(&chain, &args.terms, &result, certificate).await?);
    }
    match &args.component {
        Some(component) => messages::check(&env, component, args.manifest.as_deref(), avs, &result).await?,
        None => messages::check_task_digests(&result)?,
    }
    let report = Report {
        chain_id: result.chain_id,
        index: result.index,
        reference_block: result.reference_block,
        request: result.request,
        certificates,
    };
    if args.json {
        say(&crate::json::pretty(&report));
    } else {
        print(&report);
    }
    Ok(())
}

fn parse(text: &str) -> Result<TaskResult, ResultFileError> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    // The parser's message can quote the file.
    let malformed = |why: &str| ResultFileError::Malformed(one_line(&why.chars().take(256).collect::<String>()));
    let Versioned { format } =
        serde_json::from_str::<Versioned>(text).map_err(|error| malformed(&error.to_string()))?;
    if format != FORMAT {
        return Err(malformed(&format!("expected format {FORMAT}, found {format}; upgrade EigenShift")));
    }
    let result: TaskResult = serde_json::from_str(text).map_err(|error| malformed(&error.to_string()))?;
    // The table's time selects the signing domain.
    if result.table_time.is_some() != result.registry.kind().has_tables() {
        return Err(malformed("expected `table_time` with an operator set, and only there"));
    }
    match result.certificates.len() {
        0 => Err(ResultFileError::NoCertificate),
        1..=MAX_CERTIFICATES => Ok(result),
        _ => Err(malformed(&format!("expected at most {MAX_CERTIFICATES} certificates"))),
    }
}

/// Registries verify only for past blocks, and a task is often certified before the next block exists.
async fn wait_for_block_after(chain: &dyn Chain, number: u64) {
    let mut heads = chain.heads();
    let is_over = |head: u64| number.checked_sub(head).is_none_or(|behind| behind > MAX_BLOCKS_BEHIND);
    // After a timeout, the checks report what is missing.
    let _ = tokio::time::timeout(NEXT_BLOCK_TIMEOUT, heads.wait_for(|head| is_over(head.block.number))).await;
}

async fn check_block(chain: &dyn Chain, result: &TaskResult) -> Result<(), ResultFileError> {
    let block = result.reference_block;
    match chain.header_by_number(block.number).await? {
        Some(header) if header.block == block && header.timestamp == result.reference_time => Ok(()),
        _ => Err(ResultFileError::Block(block.number)),
    }
}

async fn check_certificate(
    chain: &dyn Chain,
    terms: &Terms,
    result: &TaskResult,
    ResultCertificate { key, payload, message, digest, proof }: &ResultCertificate,
) -> Result<VerifiedCertificate, ResultFileError> {
    let invalid = |why: ProofError| match why {
        ProofError::Chain(error) => ResultFileError::Chain(error),
        why => ResultFileError::Proof { key: key.clone(), why: Box::new(why) },
    };
    if SigningDomain::of(&result.registry, result.table_time).signed_digest(*message) != *digest {
        return Err(invalid(ProofError::Other("message or signing domain")));
    }
    let proof = Proof {
        registry: result.registry,
        quorums: &result.quorums,
        reference: result.reference_block,
        table_time: result.table_time,
        message: *message,
        bytes: proof,
    };
    let stakes = proof.signed_stakes(chain).await.map_err(invalid)?;
    let quorums = terms.check_stakes(key, &result.quorums, &stakes)?;
    Ok(VerifiedCertificate { key: key.clone(), payload: payload.clone(), message: *message, quorums })
}

fn print(report: &Report) {
    say(&format!("task {} on chain {}, at block {}", report.index, report.chain_id, report.reference_block.number));
    for VerifiedCertificate { key, payload, message, quorums } in &report.certificates {
        say(&format!("{}  {payload}", one_line(&key.to_string())));
        for MetThreshold { quorum, signed, total, threshold } in quorums {
            say(&format!(
                "  verified: the message {message} is signed by a stake of {signed} of {total} in quorum {quorum} (at least {threshold} %)"
            ));
        }
    }
    say(&format!("Verified: each message belongs to its payload and to the request {}.", report.request));
    say("Not verified: the task's state, and that the file has all of the task's certificates.");
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;
    use crate::Cli;

    fn valid() -> Value {
        let address = eigenshift_types::Address::ZERO;
        let certificate =
            json!({ "key": "0x01", "payload": "0x", "message": B256::ZERO, "digest": B256::ZERO, "proof": "0x" });
        json!({
            "format": 1, "chain_id": 1, "service": address, "index": 0, "state": "certified", "request": "0x",
            "reference_block": { "number": 1, "hash": B256::ZERO }, "reference_time": 1,
            "registry": { "kind": "middleware", "address": address }, "scheme": "bn254", "quorums": [0],
            "certificates": [certificate],
        })
    }

    #[test]
    fn a_file_that_is_no_certified_result_gets_a_code_and_cannot_control_the_terminal() {
        assert!(parse(&valid().to_string()).is_ok());
        let too_many = vec![valid()["certificates"][0].clone(); MAX_CERTIFICATES + 1];
        let cases = [
            ("format", json!(2), "result-malformed"),
            ("state", json!("\u{1b}[2J"), "result-malformed"),
            ("table_time", json!(7), "result-malformed"),
            ("certificates", json!(too_many), "result-malformed"),
            ("certificates", json!([]), "result-not-certified"),
        ];
        for (field, value, code) in cases {
            let mut file = valid();
            file[field] = value;
            let error = parse(&file.to_string()).unwrap_err();
            assert_eq!(error.code(), code, "{field}");
            assert!(!error.to_string().contains('\u{1b}'), "{field}");
        }
    }

    #[test]
    fn a_file_needs_the_callers_threshold_and_an_index_needs_no_flag() {
        let parses = |line: &str| Cli::try_parse_from(format!("eigenshift task verify {line}").split(' ')).is_ok();
        assert!(parses("7"));
        assert!(parses("result.json --rpc http://127.0.0.1:1 --threshold 67"));
        assert!(!parses("result.json --rpc http://127.0.0.1:1"));
        assert!(!parses("7 --threshold 67"));
    }

    #[tokio::test]
    async fn a_result_of_the_newest_block_waits_for_the_next_one() {
        use eigenshift_chain::{EmbeddedChain, EmbeddedOptions};

        let options = EmbeddedOptions { block_interval: Duration::from_millis(100), ..EmbeddedOptions::default() };
        let chain = EmbeddedChain::start(options, &Env::real()).unwrap();
        let newest = chain.head().await.unwrap().block.number;
        wait_for_block_after(&chain, newest).await;
        assert!(chain.head().await.unwrap().block.number > newest);
    }
}
