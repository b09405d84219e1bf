//! Finds out how much gas an endpoint grants a call. Clients lower a call's gas to their cap without an error, and a contract that
//! catches a failure then returns another result.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use alloy::rpc::json_rpc::RpcError;
use alloy::transports::TransportError;
use alloy_primitives::{Bytes, U64, U256};
use serde_json::json;
use tokio::sync::Mutex;

use super::replies::{custom, is_busy};
use super::retention::Probe;
use crate::Error;
use crate::chain::READER;

/// Code that returns its remaining gas: GAS, PUSH 0, MSTORE, PUSH 32, PUSH 0, RETURN.
const GAS_LEFT: Bytes = Bytes::from_static(&[0x5a, 0x60, 0, 0x52, 0x60, 32, 0x60, 0, 0xf3]);
/// What a probe usually costs before its code runs. If more is missing, the cost is measured.
const USUAL_OVERHEAD: u64 = 54_000;
/// Enough for a probe on any chain, and below every cap.
const CALIBRATION_GAS: u64 = 500_000;
/// The servers behind one URL may have different caps, so an endpoint must pass this many probes in a row.
pub(super) const PROBES: u8 = 8;
const VERDICT_TTL: Duration = Duration::from_secs(60);
/// Each plugin version has one limit.
const MAX_LIMITS: usize = 64;

/// Why an endpoint grants a call too little gas, and what to do about it.
#[derive(Clone, Copy, Debug)]
pub struct Shortfall {
    pub granted: u64,
}

impl Shortfall {
    /// The gas cap of a transaction (EIP-7825). Under Amsterdam, some clients apply it to calls too.
    pub const TRANSACTION_CAP: u64 = 1 << 24;
    pub const TRANSACTION_CAP_REMEDY: &str = "add an endpoint of geth or Erigon to `rpc`, or ask the team for a release with `call-gas = 16000000` in avs.toml";
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The measurement includes the probe's state gas, which the cap does not cover.
        if self.granted.abs_diff(Self::TRANSACTION_CAP) < CALIBRATION_GAS {
            let cause = "under Amsterdam, Besu and some releases of reth and Nethermind grant 2^24 gas, whatever their configured cap";
            write!(f, "{cause}; {}", Self::TRANSACTION_CAP_REMEDY)
        } else {
            f.write_str(
                "raise the client's cap (`--rpc.gascap` in geth, Erigon and reth, `--rpc-gas-cap` in Besu, `--JsonRpc.GasCap` in \
                 Nethermind), add another endpoint to `rpc`, or ask the team for a lower `call-gas`",
            )
        }
    }
}

/// What the probes of one endpoint have shown, for each limit. Concurrent calls wait for one probe.
#[derive(Default)]
pub(super) struct Grants(Mutex<BTreeMap<u64, Verdict>>);

#[derive(Default)]
struct Verdict {
    passed: u8,
    granted: u64,
    expires_at: Duration,
}

impl Grants {
    /// Returns the gas that a call with the limit `wanted` gets.
    pub async fn granted(&self, probe: &dyn Probe, wanted: u64, now: Duration) -> Result<u64, TransportError> {
        let mut verdicts = self.0.lock().await;
        if verdicts.len() > MAX_LIMITS {
            verdicts.clear();
        }
        let verdict = verdicts.entry(wanted).or_default();
        while now >= verdict.expires_at {
            verdict.granted = measure(probe, wanted).await?;
            verdict.passed = if verdict.granted < wanted { 0 } else { verdict.passed.saturating_add(1) };
            if !(1..PROBES).contains(&verdict.passed) {
                verdict.expires_at = now.saturating_add(VERDICT_TTL);
            }
        }
        Ok(verdict.granted)
    }
}

async fn measure(probe: &dyn Probe, wanted: u64) -> Result<u64, TransportError> {
    let left = gas_left(probe, wanted).await?;
    if left.saturating_add(USUAL_OVERHEAD) >= wanted {
        return Ok(wanted);
    }
    let overhead = CALIBRATION_GAS.saturating_sub(gas_left(probe, CALIBRATION_GAS).await?);
    Ok(left.saturating_add(overhead).min(wanted))
}

/// Runs the code as a constructor, which needs no state override. Some chains restrict deployments.
async fn gas_left(probe: &dyn Probe, gas: u64) -> Result<u64, TransportError> {
    let limit = U64::from(gas);
    let reply = match probe.ask("eth_call", json!([{ "gas": limit, "data": GAS_LEFT }, "latest"])).await {
        Err(RpcError::ErrorResp(_)) => {
            let code = json!({ READER.to_string(): { "code": GAS_LEFT } });
            probe.ask("eth_call", json!([{ "gas": limit, "to": READER }, "latest", code])).await
        }
        reply => reply,
    };
    // The caller must not mistake the probe's failure for that of its own call.
    let reply = reply.map_err(|error| match error {
        RpcError::ErrorResp(refusal) if is_busy(refusal.code) => {
            custom(Error::Unavailable(format!("code {} for a call with {gas} gas", refusal.code)))
        }
        RpcError::ErrorResp(refusal) => {
            let why = crate::error::sanitize_message(&refusal.message);
            custom(Error::Unusable(format!("it refuses a call with {gas} gas: {why}")))
        }
        error => error,
    })?;
    let word = serde_json::from_value::<Bytes>(reply).ok().filter(|word| word.len() == 32);
    let left = word.ok_or_else(|| custom(Error::malformed("a call does not return its remaining gas")))?;
    Ok(U256::from_be_slice(&left).saturating_to())
}
