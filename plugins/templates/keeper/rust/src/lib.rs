//! Run contracts that have `checkUpkeep` and `performUpkeep`. There are no tasks and no certificates: the leader sends a
//! transaction through the service manager, which is `contracts/KeeperForwarder.sol`.
//!
//! Voters replace a leader that sends nothing although their own plugin wants a transaction. So the plan depends only on
//! the slot's block, and an upkeep that fails there is ignored by every member.

use eigenshift_guest::{
    Address, Avs, B256, BlockId, Chain, Plan, Service, SourceError, Task, TaskError, TaskSource, Transaction, Trigger,
    alloy_primitives::Bytes, config, keccak256, sol, task_digest, warn,
};

sol! {
    function checkUpkeep(bytes checkData) returns (bool upkeepNeeded, bytes performData);
    function perform(address target, bytes32 upkeep, uint64 checkedBlock, uint32 gasLimit, bytes performData) returns (bool);
}

/// Together, these limits keep a transaction well within what chains and their transaction pools accept.
const MAX_GAS: u32 = 5_000_000;
const MAX_PERFORM_DATA_BYTES: usize = 10_000;

/// Parses `ADDRESS GAS [CHECK_DATA]`.
fn parse_upkeep(text: &str) -> Option<(Address, u32, Bytes)> {
    let mut words = text.split_whitespace();
    let target = words.next()?.parse().ok()?;
    let gas_limit = words.next()?.parse().ok().filter(|gas| (1..=MAX_GAS).contains(gas))?;
    let check_data = words.next().unwrap_or("0x").parse().ok()?;
    words.next().is_none().then_some((target, gas_limit, check_data))
}

fn plan_upkeep(forwarder: Address, block: u64, name: &str, chain: &Chain) -> Result<Plan<Vec<u8>>, SourceError> {
    let text = config::get(name).map_err(|error| SourceError::Other(error.to_string()))?;
    let (target, gas_limit, check_data) = text.as_deref().and_then(parse_upkeep).ok_or_else(|| {
        SourceError::Other(format!(
            "[config.{name}] in avs.toml needs `ADDRESS GAS [CHECK_DATA]`, GAS at most {MAX_GAS}"
        ))
    })?;
    let checked = chain.call(target, &checkUpkeepCall { checkData: check_data })?;
    if !checked.upkeepNeeded {
        return Ok(Plan::Ignore("the upkeep is not due".to_owned()));
    }
    if checked.performData.len() > MAX_PERFORM_DATA_BYTES {
        return Err(SourceError::Other(format!("performData exceeds {MAX_PERFORM_DATA_BYTES} bytes; return less")));
    }
    let call = performCall {
        target,
        upkeep: keccak256(name),
        checkedBlock: block,
        gasLimit: gas_limit,
        performData: checked.performData,
    };
    if !chain.call(forwarder, &call)? {
        return Err(SourceError::Other(format!(
            "performUpkeep reverts; it must admit {forwarder}, and have enough gas"
        )));
    }
    Ok(Plan::Transact(Transaction::call(forwarder, &call)))
}

pub struct Plugin;

impl Avs for Plugin {
    type Request = Vec<u8>;
    type Response = Vec<u8>;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "no tasks";

    fn on_task_request(_task: &Task<Vec<u8>>, _chain: &Chain) -> Result<Vec<Vec<u8>>, TaskError> {
        Err(TaskError::InvalidTask("a keeper signs nothing".to_owned()))
    }

    fn digest(task: &Task<Vec<u8>>, response: &Vec<u8>) -> B256 {
        task_digest(task, response)
    }
}

impl TaskSource for Plugin {
    fn on_trigger(
        service: &Service,
        block: &BlockId,
        trigger: &Trigger,
        chain: &Chain,
    ) -> Result<Plan<Vec<u8>>, SourceError> {
        let Trigger::Timer { name, .. } = trigger else {
            return Ok(Plan::Ignore("only the schedules in avs.toml run upkeeps".to_owned()));
        };
        match plan_upkeep(service.service_manager, block.number, name, chain) {
            // The host would retry an error, although the same block gives the same result.
            Err(SourceError::Other(why)) => {
                warn!("upkeep {name} skipped: {why}");
                Ok(Plan::Ignore(why))
            }
            plan => plan,
        }
    }
}

eigenshift_guest::export!(Plugin; TaskSource);
