//! A web service whose value has not settled, and endpoints that fail under logic with a fallback.

use eigenshift_chain::{Chain, Error};
use eigenshift_env::sim::Dice;
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, Bytes, keccak256};

use crate::callbacks::unavailable;

/// The contract that the logic reads. Only these reads fail, so the node itself considers its endpoint healthy.
pub const FEED: Address = Address::repeat_byte(0xb0);

/// What the web service replies. No false value reaches more than two of the four operators.
#[derive(Clone, Default)]
pub enum Service {
    #[default]
    Settled,
    /// Most replies are false.
    Changing(Dice),
    /// The first two operators get the same false value.
    Split,
    /// The last operator reports the false value that the first may have seen.
    Misreported,
}

impl Service {
    pub fn reply(&self, operator: u64, truth: B256) -> B256 {
        let false_value = |camp: u64| keccak256([truth.as_slice(), &camp.to_be_bytes()].concat());
        match self {
            Self::Changing(dice) if !dice.once_in(3) => false_value(operator % 3),
            Self::Split if operator <= 2 => false_value(1),
            Self::Misreported if operator == 4 => false_value(1),
            _ => truth,
        }
    }
}

/// An endpoint fails all reads of [`FEED`], or every second one.
pub struct FailingReads {
    error: Error,
    period: u64,
    count: u64,
}

impl FailingReads {
    pub fn draw(dice: &Dice) -> Self {
        let error = match dice.below(5) {
            0 => Error::Unavailable("status 503".to_owned()),
            1 => Error::Timeout { what: "eth_call" },
            2 => Error::UnknownBlock(B256::ZERO),
            3 => Error::Malformed("null".to_owned()),
            _ => Error::Refused { code: -32_000, message: "monthly quota exceeded".to_owned() },
        };
        Self { error, period: 1 + dice.below(2), count: 0 }
    }

    pub fn read(&mut self) -> Result<(), Error> {
        let fails = self.count.is_multiple_of(self.period);
        self.count += 1;
        if fails { Err(self.error.clone()) } else { Ok(()) }
    }
}

/// Plays `chain.call(..).map(..).unwrap_or_default()`. The simulator has no sandbox, so it discards the call itself, by the
/// sandbox's rule.
pub async fn read_or_default(chain: &dyn Chain, value: B256) -> Result<B256, CallError> {
    let head = chain.heads().borrow().block;
    match chain.call(FEED, Bytes::new(), head.hash).await {
        Err(error) if !error.is_deterministic() => Err(unavailable(error)),
        read => Ok(read.map(|_| value).unwrap_or_default()),
    }
}
