//! The reconciler, key and shard lease that a write carries implicitly. They are task-local, so they apply to
//! everything that a reconciler awaits in its own task: use `join_all`, not `spawn`.

use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;
use trireme_telemetry::TraceParent;

use crate::error::Error;
pub use crate::fence::Fence;
use crate::key::ObjectKey;
use crate::leases::holdings::LeaseGuard;
use crate::object::ApiResource;

/// An acknowledged write, which the informers must see before its key is reconciled again.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) resource: ApiResource,
    pub(crate) key: ObjectKey,
    pub(crate) effect: Effect,
}

/// How an informer recognizes the write.
#[derive(Debug, Clone)]
pub(crate) enum Effect {
    /// A revision.
    Revision(i64),
    /// The object with this UID is deleted or terminating.
    Deleted { uid: Option<String>, revision: i64 },
}

#[derive(Debug, Default)]
struct Scope {
    fence: Option<Fence>,
    guard: Option<Arc<LeaseGuard>>,
    untraced: bool,
    quiet: bool,
    writes: Mutex<Vec<Write>>,
}

tokio::task_local! {
    static SCOPE: Arc<Scope>;
    static CONTINUED: Option<TraceParent>;
}

/// Runs `future` with its calls below a span that may have ended.
pub(crate) fn continuing<F: Future>(span: Option<TraceParent>, future: F) -> impl Future<Output = F::Output> {
    CONTINUED.scope(span, future)
}

pub(crate) fn continued() -> Option<TraceParent> {
    CONTINUED.try_with(|span| *span).ok().flatten()
}

/// Runs `future` with its calls fenced, and returns its writes. No write is sent once the lease is lost. If it is
/// `quiet`, and so has no span, each write starts its own trace.
pub(crate) async fn scoped<F: Future>(
    fence: Option<Fence>,
    guard: Option<Arc<LeaseGuard>>,
    quiet: bool,
    future: F,
) -> (F::Output, Vec<Write>) {
    let scope = Arc::new(Scope { fence, guard, quiet, ..Scope::default() });
    let output = SCOPE.scope(scope.clone(), future).await;
    let writes = std::mem::take(&mut *scope.writes.lock());
    (output, writes)
}

/// Runs `future` so that its calls carry this fence: for single writes outside a controller.
pub async fn fenced<F: Future>(fence: Fence, future: F) -> F::Output {
    scoped(Some(fence), None, false, future).await.0
}

/// Runs `future` without tracing its calls, for example for heartbeats.
pub async fn untraced<F: Future>(future: F) -> F::Output {
    let (fence, guard) = SCOPE.try_with(|scope| (scope.fence.clone(), scope.guard.clone())).unwrap_or_default();
    SCOPE.scope(Arc::new(Scope { fence, guard, untraced: true, ..Scope::default() }), future).await
}

/// Runs `future` untraced and unfenced, for the client's own requests.
pub(crate) async fn detached<F: Future>(future: F) -> F::Output {
    SCOPE.scope(Arc::new(Scope { untraced: true, ..Scope::default() }), future).await
}

/// The fence of the running reconcile.
#[must_use]
pub fn current_fence() -> Option<Fence> {
    SCOPE.try_with(|scope| scope.fence.clone()).ok().flatten()
}

/// Blocks writes after the lease is lost, even if no other worker has it yet. The informers drop the shard's objects,
/// so a decision might rest on objects that only appear deleted.
pub(crate) fn check_lease() -> Result<(), Error> {
    let lost = SCOPE.try_with(|scope| {
        let lost = scope.guard.as_ref().is_some_and(|guard| guard.is_lost());
        scope.fence.as_ref().filter(|_| lost).map(|fence| fence.claim.clone())
    });
    lost.ok().flatten().map_or(Ok(()), |lease| Err(Error::LeaseLost(lease)))
}

pub(crate) fn is_untraced() -> bool {
    SCOPE.try_with(|scope| scope.untraced).unwrap_or(false)
}

pub(crate) fn is_span_skipped() -> bool {
    SCOPE.try_with(|scope| scope.quiet).unwrap_or(false)
}

pub(crate) fn record_write(write: Write) {
    let _ = SCOPE.try_with(|scope| scope.writes.lock().push(write));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn detached_requests_are_unfenced() {
        let (controller, key, lease) = (String::new(), "a/b".to_owned(), "c".to_owned());
        let fence = Fence { controller, key, shard: 1, epoch: 5, claim: lease };
        let seen = fenced(fence.clone(), async {
            let heartbeat = untraced(async { current_fence() }).await;
            (heartbeat, detached(async { current_fence() }).await)
        });
        assert_eq!(seen.await, (Some(fence), None));
    }
}
