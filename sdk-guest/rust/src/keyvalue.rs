//! Keep state between tasks. Available only in [`on_task_request`](crate::Avs::on_task_request) and `observe`.
//!
//! Each operator has its own state. It survives restarts and new versions of the plugin. Operators may have different
//! state, so a response must not depend on it alone.

use crate::OutsideError;

/// Returns the value of a key, or `None` if there is none.
pub fn get(key: &str) -> Result<Option<Vec<u8>>, OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::value(key);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("keyvalue", |outside| Ok(outside.state.get(key).cloned()))
}

/// Sets the value of a key.
pub fn set(key: &str, value: &[u8]) -> Result<(), OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::set_value(key, value);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("keyvalue", |outside| {
        outside.state.insert(key.to_owned(), value.to_vec());
        Ok(())
    })
}

/// Removes a key. Succeeds if the key does not exist.
pub fn delete(key: &str) -> Result<(), OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::delete_value(key);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("keyvalue", |outside| {
        outside.state.remove(key);
        Ok(())
    })
}

/// Adds to the number in a key, and returns the sum. The value is the number's decimal text; a missing key counts as 0.
/// Unlike [`get`] followed by [`set`], this is atomic: concurrent tasks lose no updates.
pub fn increment(key: &str, by: i64) -> Result<i64, OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::increment(key, by);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("keyvalue", |outside| {
        let value = outside.state.get(key).map_or(&b"0"[..], Vec::as_slice);
        let number = std::str::from_utf8(value).ok().and_then(|text| text.parse::<i64>().ok());
        let sum = number.and_then(|number| number.checked_add(by));
        let sum =
            sum.ok_or_else(|| OutsideError::new("keyvalue", "the value is not a number, or the sum is too large"))?;
        outside.state.insert(key.to_owned(), sum.to_string().into_bytes());
        Ok(sum)
    })
}
