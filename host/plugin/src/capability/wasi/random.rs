//! Deterministic pseudo-random bytes, derived from the task and the callback.

use eigenshift_types::{B256, keccak256};
use wasmtime_wasi::p2::bindings::random::{insecure, insecure_seed, random};

use crate::capability::CallState;

/// Maximum number of random bytes per call. Generating them is expensive for the host but costs the guest little fuel, so fuel alone would
/// not limit them.
const MAX_BYTES: u64 = 1024 * 1024;

/// A counter-mode generator: each 32-byte block is a keccak256 hash of a seed, a name and a counter. Its output must
/// never change, because operators on different releases must get the same bytes. RNG libraries do not guarantee that
/// across versions.
struct SeededGenerator {
    seed: B256,
    block: B256,
    counter: u64,
    /// Bytes of `block` that were already returned.
    used: usize,
}

impl SeededGenerator {
    fn new(seed: B256, name: &str) -> Self {
        let seed = keccak256([seed.as_slice(), name.as_bytes()].concat());
        Self { seed, block: B256::ZERO, counter: 0, used: B256::len_bytes() }
    }

    fn byte(&mut self) -> u8 {
        if self.used >= B256::len_bytes() {
            let mut input = [0; 40];
            let (seed, counter) = input.split_at_mut(32);
            seed.copy_from_slice(self.seed.as_slice());
            counter.copy_from_slice(&self.counter.to_be_bytes());
            self.block = keccak256(input);
            self.counter += 1;
            self.used = 0;
        }
        let byte = self.block.get(self.used).copied().unwrap_or_default();
        self.used += 1;
        byte
    }

    fn bytes<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.byte())
    }

    fn list(&mut self, len: u64) -> Vec<u8> {
        (0..len).map(|_| self.byte()).collect()
    }

    fn number(&mut self) -> u64 {
        u64::from_be_bytes(self.bytes())
    }
}

/// The random bytes of one call.
pub(super) struct Random {
    secure: SeededGenerator,
    insecure: SeededGenerator,
    seed: (u64, u64),
    left: u64,
}

impl Random {
    pub(super) fn new(seed: B256) -> Self {
        let mut seed_generator = SeededGenerator::new(seed, "seed");
        let guest_seed = (seed_generator.number(), seed_generator.number());
        let secure = SeededGenerator::new(seed, "secure");
        let insecure = SeededGenerator::new(seed, "insecure");
        Self { secure, insecure, seed: guest_seed, left: MAX_BYTES }
    }

    /// Counts bytes that the guest reads. Exceeding the limit traps, because the WASI random interfaces cannot return an error.
    fn charge_bytes(&mut self, len: u64) -> wasmtime::Result<()> {
        match self.left.checked_sub(len) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => Err(wasmtime::Error::msg(format!("a call may read {MAX_BYTES} random bytes"))),
        }
    }
}

impl random::Host for CallState {
    fn get_random_bytes(&mut self, len: u64) -> wasmtime::Result<Vec<u8>> {
        let random = self.random();
        random.charge_bytes(len)?;
        Ok(random.secure.list(len))
    }

    fn get_random_u64(&mut self) -> wasmtime::Result<u64> {
        let random = self.random();
        random.charge_bytes(8)?;
        Ok(random.secure.number())
    }
}

impl insecure::Host for CallState {
    fn get_insecure_random_bytes(&mut self, len: u64) -> wasmtime::Result<Vec<u8>> {
        let random = self.random();
        random.charge_bytes(len)?;
        Ok(random.insecure.list(len))
    }

    fn get_insecure_random_u64(&mut self) -> wasmtime::Result<u64> {
        let random = self.random();
        random.charge_bytes(8)?;
        Ok(random.insecure.number())
    }
}

impl insecure_seed::Host for CallState {
    fn insecure_seed(&mut self) -> wasmtime::Result<(u64, u64)> {
        Ok(self.random().seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_bytes_are_pinned_and_differ_by_seed_and_name() {
        let generate = |seed: u8, name| SeededGenerator::new(B256::repeat_byte(seed), name).list(70);
        assert_eq!(generate(1, "secure"), generate(1, "secure"));
        assert_ne!(generate(1, "secure"), generate(2, "secure"));
        assert_ne!(generate(1, "secure"), generate(1, "insecure"));
        let block = |counter: u64| {
            let seed = keccak256([&[1; 32][..], b"secure"].concat());
            keccak256([seed.as_slice(), &counter.to_be_bytes()].concat())
        };
        let expected = [block(0).0, block(1).0, block(2).0].concat();
        assert_eq!(generate(1, "secure"), expected.get(..70).unwrap(), "across blocks");
    }

    #[test]
    fn a_call_may_read_a_limited_number_of_bytes() {
        let mut random = Random::new(B256::ZERO);
        random.charge_bytes(MAX_BYTES - 1).unwrap();
        assert!(random.charge_bytes(2).is_err());
        random.charge_bytes(1).unwrap();
        assert!(random.charge_bytes(1).is_err() && random.charge_bytes(u64::MAX).is_err());
    }
}
