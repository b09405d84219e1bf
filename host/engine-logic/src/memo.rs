//! Remembers what a deterministic callback has returned, so that a node in several roles calls it once for each input.

use eigenshift_env::cache::Cache;
use eigenshift_types::{B256, frame, keccak256};
use serde::Serialize;

/// The default of `max-open-tasks`.
const MAX_RESULTS: usize = 256;

/// Successful results of one callback of one bundle.
pub(crate) struct Memo<T>(Cache<B256, T, MAX_RESULTS>);

/// Identifies a call's input.
#[derive(Clone, Copy)]
pub(crate) struct Key(B256);

impl Key {
    /// A result holds only while `head` is the newest block: an endpoint may have given the plugin incomplete logs, and a retry must
    /// get past that.
    pub fn new(head: B256, input: &impl Serialize) -> Self {
        Self(keccak256(frame::canonical(&(head, input))))
    }
}

impl<T: Clone> Memo<T> {
    pub fn new() -> Self {
        Self(Cache::default())
    }

    /// Returns the result for `key`, or runs `call`. Without a key, or if `is_small` refuses the result, nothing is remembered.
    pub async fn get_or_call<E>(
        &self,
        key: Option<Key>,
        is_small: fn(&T) -> bool,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let Some(Key(key)) = key else { return call.await };
        if let Some(known) = self.0.get(&key) {
            return Ok(known);
        }
        let result = call.await?;
        if is_small(&result) {
            self.0.put(key, result.clone());
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_a_small_success_is_reused_and_only_for_the_same_input_and_head() {
        let memo = Memo::new();
        let call = |head: u8, input: &str, result: Result<u32, ()>| {
            let key = Key::new(B256::repeat_byte(head), &input);
            memo.get_or_call(Some(key), |value| *value < 100, ready(result)).now_or_never().unwrap()
        };
        let results = [Err(()), Ok(100), Ok(1), Ok(2)].map(|result| call(0, "a", result));
        assert_eq!(results, [Err(()), Ok(100), Ok(1), Ok(1)]);
        assert_eq!([call(0, "b", Ok(3)), call(1, "a", Ok(4))], [Ok(3), Ok(4)]);
    }
}
