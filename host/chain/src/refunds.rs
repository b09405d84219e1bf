//! Reads the gas refunds of `contracts/avs/Fees.sol` from a receipt.

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolEvent, sol};
use eigenshift_types::EventLog;

sol! {
    event Refunded(uint32 indexed index, address indexed sender, uint256 amount);
}

/// Sums the wei that `contract` has refunded to `sender`. Other contracts' events do not count, because a consumer's callback can
/// emit any event.
#[must_use]
pub fn refunded(logs: &[EventLog], contract: Address, sender: Address) -> U256 {
    logs.iter()
        .filter(|log| log.address == contract && log.topics.first() == Some(&Refunded::SIGNATURE_HASH))
        .filter_map(|log| Refunded::decode_raw_log_validate(log.topics.iter().copied(), &log.data).ok())
        .filter(|event| event.sender == sender)
        .fold(U256::ZERO, |sum, event| sum.saturating_add(event.amount))
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{B256, Bytes};
    use eigenshift_types::BlockRef;

    use super::*;

    const CONTRACT: Address = Address::repeat_byte(1);
    const SENDER: Address = Address::repeat_byte(2);
    const OTHER: Address = Address::repeat_byte(3);

    fn log(address: Address, sender: Address, amount: u64) -> EventLog {
        let event = Refunded { index: 0, sender, amount: U256::from(amount) };
        let (topics, data) = event.encode_log_data().split();
        EventLog { address, topics, data, block: BlockRef::default(), tx: B256::ZERO, index: 0 }
    }

    #[test]
    fn only_the_called_contracts_refunds_to_this_sender_count() {
        let logs = [
            log(CONTRACT, SENDER, 1),
            log(OTHER, SENDER, 10),
            log(CONTRACT, OTHER, 100),
            EventLog { data: Bytes::new(), ..log(CONTRACT, SENDER, 1000) },
            log(CONTRACT, SENDER, 2),
        ];
        assert_eq!(refunded(&logs, CONTRACT, SENDER), U256::from(3));
    }
}
