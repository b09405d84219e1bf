//! Spaces the repeated calls of all tasks on which the plugin fails, so that they leave the CPU to the other tasks.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use tokio::sync::Notify;

/// Each task that waits to repeat its call delays the next one by this much. Together they make ten calls a second.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Repeats {
    /// Each waiting task holds a clone.
    recovered: Arc<Notify>,
}

impl Repeats {
    pub(super) async fn wait_for_turn(&self, env: &Env) {
        let position = u32::try_from(Arc::strong_count(&self.recovered)).unwrap_or(u32::MAX);
        let recovered = Arc::clone(&self.recovered);
        env.timeout(REPEAT_INTERVAL.saturating_mul(position), recovered.notified()).await;
    }

    /// A successful repeat lets two more start, so the end of an outage reaches all tasks quickly.
    pub(super) fn note_success(&self) {
        self.recovered.notify_one();
        self.recovered.notify_one();
    }
}
