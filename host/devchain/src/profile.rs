//! Measures the parts of a transaction that ends in a callback.

use alloy_primitives::{Address, B256, Log, U256};
use revm::Inspector;
use revm::bytecode::opcode;
use revm::interpreter::interpreter_types::Jumps;
use revm::interpreter::{CallInputs, CallOutcome, Interpreter};

/// The gas that the callback gets in place of its own limit, so that one which would run out shows what it needs. It also identifies
/// the callback's frame.
const CALLBACK_GAS: u64 = 1 << 23;

/// What marks the parts of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Landmarks {
    /// The first topic of the event at which the measured part starts.
    pub event: B256,
    /// The callback is the first call after the event that goes to this address with exactly `callback_gas`.
    pub consumer: Address,
    pub callback_gas: u64,
}

/// Where a transaction's gas goes, if its callback has all the gas that it needs.
#[derive(Clone, Copy, Debug)]
pub struct GasProfile {
    /// As in a receipt.
    pub total: u64,
    /// From the event to the end, without the callback, and before refunds.
    pub after_event: Option<u64>,
    /// The most gas that the callback had in use. `None` if there was no callback, or it failed.
    pub callback: Option<u64>,
}

pub(crate) struct Meter {
    landmarks: Landmarks,
    left_at_event: Option<u64>,
    /// At the latest instruction. The last one belongs to the outermost frame.
    left: u64,
    has_called: bool,
    /// Can exceed `callback_spent`: under Amsterdam, clearing a new slot returns its gas, as in a reentrancy guard.
    callback_peak: u64,
    callback_spent: u64,
    is_delivered: bool,
}

impl Meter {
    pub(crate) const fn new(landmarks: Landmarks) -> Self {
        Self {
            landmarks,
            left_at_event: None,
            left: 0,
            has_called: false,
            callback_peak: 0,
            callback_spent: 0,
            is_delivered: false,
        }
    }

    pub(crate) fn finish(&self, total: u64) -> GasProfile {
        let own = |start: u64| start.saturating_sub(self.left).saturating_sub(self.callback_spent);
        let callback = self.is_delivered.then_some(self.callback_peak.max(self.callback_spent));
        GasProfile { total, after_event: self.left_at_event.map(own), callback }
    }

    fn is_at_callback(&self, interpreter: &Interpreter) -> bool {
        let Landmarks { consumer, callback_gas, .. } = self.landmarks;
        self.left_at_event.is_some()
            && !self.has_called
            && interpreter.bytecode.opcode() == opcode::CALL
            && interpreter.stack.peek(0).is_ok_and(|gas| gas == U256::from(callback_gas))
            && interpreter.stack.peek(1).is_ok_and(|to| Address::from_word(B256::from(to)) == consumer)
    }
}

impl<CTX> Inspector<CTX> for Meter {
    fn step(&mut self, interpreter: &mut Interpreter, _: &mut CTX) {
        self.left = interpreter.gas.remaining();
        if interpreter.gas.limit() == CALLBACK_GAS {
            self.callback_peak = self.callback_peak.max(interpreter.gas.total_gas_spent());
        }
        if self.is_at_callback(interpreter) {
            self.has_called = interpreter.stack.set(0, U256::from(CALLBACK_GAS)).is_ok();
        }
    }

    fn log_full(&mut self, interpreter: &mut Interpreter, _: &mut CTX, log: Log) {
        if self.left_at_event.is_none() && log.topics().first() == Some(&self.landmarks.event) {
            self.left_at_event = Some(interpreter.gas.remaining());
        }
    }

    fn call_end(&mut self, _: &mut CTX, inputs: &CallInputs, outcome: &mut CallOutcome) {
        if self.has_called && inputs.gas_limit == CALLBACK_GAS {
            let result = &outcome.result;
            self.is_delivered = result.is_ok();
            // A halt burns the remaining gas, too.
            let is_halt = !result.is_ok() && !result.is_revert();
            self.callback_spent = if is_halt { CALLBACK_GAS } else { result.gas.total_gas_spent() };
        }
    }
}
