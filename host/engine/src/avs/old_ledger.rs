//! Keeps a node from working on a ledger below [`FIRST_RUNNABLE_VERSION`](eigenshift_ledger::FIRST_RUNNABLE_VERSION).
//!
//! Raft, reads, the health checks and the [ballot](crate::settings), which raises the version, still run. The other components wait.
//! The ledger client commits nothing else, and the authority signs nothing, even if a component has started.

use std::future::{Future, pending};
use std::sync::Arc;

use tokio::sync::OnceCell;

use crate::context::AvsContext;
use crate::context::claims::guarded_question;

/// Starts the components that need a runnable ledger, and a guard that knows the question of each response.
pub(super) struct WorkerGate {
    ctx: Arc<AvsContext>,
    is_open: OnceCell<()>,
}

impl WorkerGate {
    pub fn new(ctx: Arc<AvsContext>) -> Arc<Self> {
        Arc::new(Self { ctx, is_open: OnceCell::new() })
    }

    /// Like [`AvsContext::spawn_supervised`], once the gate is open.
    pub fn spawn<Component: Clone + Send + 'static, W: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        component: Component,
        work: impl Fn(Component) -> W + Send + 'static,
    ) {
        let gate = Arc::clone(self);
        self.ctx.spawn(async move {
            gate.is_open.get_or_init(|| until_runnable(&gate.ctx)).await;
            gate.ctx.spawn_supervised(component, work);
        });
    }
}

async fn until_runnable(ctx: &AvsContext) {
    let mut changes = ctx.ledger.changes();
    loop {
        // An empty state reports the newest version, although its log may begin with the oldest.
        let is_runnable = ctx.setting(|settings| settings.rules().is_runnable());
        // On an old ledger too, because a successor may give these questions other indexes.
        let questions = ctx.ledger.read(|state| Vec::from_iter(state.tasks.values().map(guarded_question)));
        if let Err(error) = ctx.authority.bind_old_responses(questions).await {
            tracing::warn!("the responses of an earlier release are not bound to their questions: {error}");
        }
        if is_runnable {
            return;
        }
        if changes.changed().await.is_err() {
            return pending().await;
        }
    }
}
