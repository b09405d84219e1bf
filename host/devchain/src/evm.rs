//! Run one transaction in the EVM.

use std::convert::Infallible;

use alloy_primitives::Bytes;
use revm::context::result::{EVMError, ExecutionResult, ResultAndState};
use revm::context::{BlockEnv, CfgEnv, TxEnv};
use revm::primitives::hardfork::SpecId;
use revm::{Context, ExecuteEvm, InspectEvm, MainBuilder, MainContext};

use crate::accounts::View;
use crate::profile::{GasProfile, Landmarks, Meter};
use crate::{Error, RefusalReason};

/// The highest gas limit of a transaction (EIP-7825).
pub(crate) const TRANSACTION_GAS: u64 = 1 << 24;

/// Gas limit of a contract read, as on public endpoints (geth's `--rpc.gascap`).
pub(crate) const CALL_GAS: u64 = 50_000_000;

/// The initial base fee, in wei per gas.
pub const BASE_FEE: u64 = 1_000_000_000;

/// The gas prices and opcodes of a chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fork {
    #[default]
    Osaka,
    /// New state costs 1,530 gas per byte (EIP-8037), and each transfer of ether emits a log (EIP-7708).
    Amsterdam,
}

impl Fork {
    pub(crate) const fn block_gas(self) -> u64 {
        match self {
            Self::Osaka => 30_000_000,
            // As on Ethereum. A contract of 24 KiB costs 38 million.
            Self::Amsterdam => 60_000_000,
        }
    }

    /// The highest gas limit of a transaction. Under Amsterdam, the part above [`TRANSACTION_GAS`] pays only for new state.
    pub(crate) const fn transaction_gas(self) -> u64 {
        match self {
            Self::Osaka => TRANSACTION_GAS,
            Self::Amsterdam => self.block_gas(),
        }
    }
}

/// Why the EVM runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Mine,
    Estimate,
    Read,
}

#[derive(Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) chain_id: u64,
    pub(crate) fork: Fork,
    pub(crate) purpose: Purpose,
}

impl Rules {
    fn configure(self, cfg: &mut CfgEnv) {
        let is_amsterdam = self.fork == Fork::Amsterdam;
        cfg.set_spec_and_mainnet_gas_params(if is_amsterdam { SpecId::AMSTERDAM } else { SpecId::OSAKA });
        // Under Amsterdam, the cap splits a transaction's gas from its reservoir. Before, only the pool enforces it.
        let is_capped = is_amsterdam && self.purpose != Purpose::Read;
        cfg.tx_gas_limit_cap = Some(if is_capped { TRANSACTION_GAS } else { u64::MAX });
        cfg.chain_id = self.chain_id;
        cfg.disable_nonce_check = self.purpose != Purpose::Mine;
    }
}

/// Runs a transaction and returns its state changes without committing them.
pub(crate) fn transact(
    view: View<'_>,
    rules: Rules,
    block: BlockEnv,
    transaction: TxEnv,
) -> Result<ResultAndState, EVMError<Infallible>> {
    Context::mainnet()
        .modify_cfg_chained(|cfg| rules.configure(cfg))
        .with_block(block)
        .with_ref_db(view)
        .build_mainnet()
        .transact(transaction)
}

/// Runs a transaction without fees, and measures its parts.
pub(crate) fn profile(
    view: View<'_>,
    rules: Rules,
    mut block: BlockEnv,
    mut transaction: TxEnv,
    landmarks: Landmarks,
) -> Result<GasProfile, Error> {
    block.basefee = 0;
    transaction.chain_id = Some(rules.chain_id);
    let mut evm = Context::mainnet()
        .modify_cfg_chained(|cfg| rules.configure(cfg))
        .with_block(block)
        .with_ref_db(view)
        .build_mainnet_with_inspector(Meter::new(landmarks));
    let result = evm.inspect_one_tx(transaction).map_err(RefusalReason::Evm)?;
    let total = result.gas().tx_gas_used();
    output(result).map(|_| evm.inspector.finish(total))
}

pub(crate) struct Simulation {
    pub(crate) output: Bytes,
    /// Gas that the run used, before refunds.
    pub(crate) gas: u64,
}

/// Runs a transaction without fees and without a nonce check, as public endpoints do for reads and estimates.
pub(crate) fn simulate(
    view: View<'_>,
    rules: Rules,
    mut block: BlockEnv,
    mut transaction: TxEnv,
) -> Result<Simulation, Error> {
    block.basefee = 0;
    // The EVM refuses a transaction with more gas than its block, but a contract read has `CALL_GAS`.
    block.gas_limit = block.gas_limit.max(transaction.gas_limit);
    transaction.chain_id = Some(rules.chain_id);
    let run = transact(view, rules, block, transaction);
    let result = run.map_err(RefusalReason::Evm)?.result;
    // The EVM refunds gas after the run: a transaction's gas limit must cover the gas before refunds.
    let gas = result.gas().total_gas_spent().max(result.gas().tx_gas_used());
    Ok(Simulation { output: output(result)?, gas })
}

fn output(result: ExecutionResult) -> Result<Bytes, Error> {
    match result {
        ExecutionResult::Success { output, .. } => Ok(output.into_data()),
        ExecutionResult::Revert { output, .. } => Err(Error::Reverted(output)),
        ExecutionResult::Halt { reason, .. } => Err(RefusalReason::Halted(reason).into()),
    }
}
