//! Read the values of the keys that `avs.toml` declares under `[config]`. Operators can set them.
//!
//! The callback determines which values a plugin gets:
//!
//! | Callback | Values |
//! |---|---|
//! | [`on_task_request`](crate::Avs::on_task_request), [`observe`](crate::Observe::observe) | the operator's |
//! | all methods of [`TaskSource`](crate::TaskSource), [`TaskSubmission`](crate::TaskSubmission) and [`OperatorDirectory`](crate::OperatorDirectory) | the operator's |
//! | [`combine`](crate::Observe::combine), and the other methods of [`Avs`](crate::Avs), such as `digest` and `check` | the defaults in `avs.toml`, so that the result is equal on every node |
//! | [`Rotation::next`](crate::Rotation::next) | none: every read fails |
//!
//! The operator's values include the defaults of the keys that the operator does not set. In a golden task,
//! `on_task_request` gets only the defaults.
//!
//! [`on_trigger`](crate::TaskSource::on_trigger) must give the same plan on every node, because operators call it again
//! to verify a task's origin. So the plan must not depend on a key that operators may set to different values.
//!
//! ```
//! use eigenshift_guest::{config, testing::Outside};
//!
//! let (region, _) = Outside::new().config("region", "eu").run(|| config::get("region"));
//! assert_eq!(region, Ok(Some("eu".to_owned())));
//! ```

use crate::OutsideError;

/// Returns the value of a key, or `None` if `avs.toml` does not declare it. In a callback that gets only the defaults, a
/// key without a default is `None` too.
pub fn get(key: &str) -> Result<Option<String>, OutsideError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::outside::config(key);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::outside("config", |outside| Ok(outside.config.get(key).cloned()))
}
