//! `eigenshift plugin test --tx`: simulates the plugin's transactions on the real chain, in the block of their events.

use alloy_json_abi::JsonAbi;
use alloy_primitives::{Address, B256, Bytes, keccak256};
use alloy_sol_types::SolValue;
use async_trait::async_trait;
use eigenshift_chain::{Chain, Error as ChainError, EthereumChain, TransactionRequest};
use eigenshift_types::logic::Task;

use super::diagnosis::{Probe, Refusal, Simulator, accepting_checker, diagnose};
use super::{Contract, SENDER};
use crate::author::runner::{Answer, Run, Step};

/// Functions with which contracts usually expose their checker.
const CHECKER_GETTERS: [&str; 3] = ["registry()", "checker()", "certificateChecker()"];

struct RealChain<'a> {
    chain: &'a EthereumChain,
    at: B256,
    checker: Address,
}

#[async_trait]
impl Simulator for RealChain<'_> {
    async fn with_checker(&self, code: Bytes, request: TransactionRequest) -> Result<(), ChainError> {
        self.chain.call_with_code(SENDER, request, self.at, self.checker, code).await.map(drop)
    }
}

async fn find_checker(chain: &EthereumChain, contract: Address, at: B256) -> Result<Option<Address>, ChainError> {
    for getter in CHECKER_GETTERS {
        let selector = Bytes::copy_from_slice(keccak256(getter).split_at(4).0);
        let reply = match chain.call(contract, selector, at).await {
            Ok(reply) => reply,
            Err(error) if error.is_transient() => return Err(error),
            // Some endpoints report a revert without data as a generic error.
            Err(_) => continue,
        };
        if let Some(found) = Address::abi_decode(&reply).ok().filter(|found| !found.is_zero() && *found != contract) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

async fn try_answer(
    chain: &EthereumChain,
    abi: Option<&JsonAbi>,
    at: B256,
    answer: &Answer,
) -> Result<String, Refusal> {
    let Answer { request, digests } = answer;
    let Some(checker) = find_checker(chain, request.to.unwrap_or_default(), at).await? else {
        return Ok(format!("skipped: none of {} returns the contract's checker", CHECKER_GETTERS.join(", ")));
    };
    let chain = RealChain { chain, at, checker };
    let probe = diagnose(&chain, abi, request, digests).await?;
    chain.with_checker(accepting_checker(&probe.quorums()), request.clone()).await?;
    let remark = if matches!(probe, Probe::Checks { .. }) { "the digests are equal" } else { "its digest is unknown" };
    Ok(format!("the contract accepts the answer with a stub for {checker}; {remark}"))
}

/// Simulates a run's transaction, and fails the run if the contract refuses it.
pub async fn simulate(chain: &EthereumChain, contract: Option<&Contract>, task: &Task, run: &mut Run) {
    let Some(answer) = &run.answer else { return };
    let abi = contract.filter(|_| answer.request.to == Some(task.service.service_manager)).map(Contract::abi);
    let simulated = try_answer(chain, abi, task.reference_block.hash, answer).await;
    let outcome = match simulated {
        Ok(outcome) => outcome,
        // For example, the endpoint has no state overrides. That says nothing about the plugin.
        Err(Refusal::Chain(error)) if !matches!(error, ChainError::Reverted(_)) => format!("skipped: {error}"),
        Err(refusal) => {
            run.refuse(&refusal);
            format!("from {SENDER} in the event's block; if the contract forbids that, give --no-simulation")
        }
    };
    run.steps.push(Step { name: "simulation", outcome });
}
