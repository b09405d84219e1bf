//! Keeps a node from working on a ledger below [`FIRST_RUNNABLE_VERSION`](eigenshift_ledger::FIRST_RUNNABLE_VERSION).
//!
//! Raft, reads, the health checks and the [ballot](crate::settings), which raises the version, still run. The other components wait.
//! The ledger client commits nothing else, and the authority signs nothing, even if a component has started.

use std::future::{Future, pending};
use std::sync::Arc;

use super::AvsContext;
use crate::signing::guard::locks::Question;

impl AvsContext {
    /// Like [`Self::spawn_supervised`], but the component starts only once the ledger is runnable, and the guard knows the question of each
    /// response.
    pub fn spawn_worker<Component: Clone + Send + 'static, W: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        component: Component,
        work: impl Fn(Component) -> W + Send + 'static,
    ) {
        let ctx = Arc::clone(self);
        self.spawn(async move {
            ctx.until_runnable().await;
            ctx.spawn_supervised(component, work);
        });
    }

    async fn until_runnable(&self) {
        let wait = async || {
            let mut changes = self.ledger.changes();
            loop {
                // An empty state reports the newest version, although its log may begin with the oldest.
                let is_runnable = self.setting(|settings| settings.rules().is_runnable());
                self.bind_old_responses().await;
                if is_runnable {
                    return;
                }
                if changes.changed().await.is_err() {
                    return pending().await;
                }
            }
        };
        self.runnable.get_or_init(wait).await;
    }

    /// Runs on an old ledger too, because a successor may give these questions other indexes.
    async fn bind_old_responses(&self) {
        let questions = self.ledger.read(|state| Vec::from_iter(state.tasks.values().map(Question::of)));
        let guard = self.guard.clone();
        let bind = move || questions.iter().try_for_each(|question| guard.bind_old_responses(question));
        if let Ok(Err(error)) = self.io_pool.run(bind).await {
            tracing::warn!("the responses of an earlier release are not bound to their questions: {error}");
        }
    }
}
